/* Tests membership changes. */
#include "tests/unit/raft/lab.h"

#include "server/raft/libraft/message.h"

static int role(struct lab *lab, unsigned node, unsigned of)
{
    const struct raft_configuration *conf = &lab->nodes[node].group->raft.configuration;

    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].id == of) {
            return conf->servers[i].role;
        }
    }
    return -1;
}

/* A node is added, catches up, becomes voter and leader, and then removes the former leader. */
TEST(member, add_promote_remove)
{
    struct lab *lab = lab_new();
    unsigned leader;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_fill(lab, 0, 50, 100);
    CHECK_OK(lab_node_start(lab, 4, 0));
    leader = lab_leader(lab);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, 4));
    CHECK_STATUS(lab_change(lab, leader, KL_MEMBER_ADD, 4), KL_ALREADY_EXISTS);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_STANDBY, 4));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_VOTER, 4));
    lab_fill(lab, 50, 50, 100);
    lab_converge(lab);
    for (unsigned i = 1; i <= 4; i++) {
        CHECK_EQ(lab->nodes[i].group->raft.configuration.n, 4);
        CHECK_EQ(role(lab, i, 4), RAFT_VOTER);
    }
    CHECK_OK(lab_transfer(lab, leader, 4));
    CHECK_EQ(lab_leader(lab), 4);
    CHECK_OK(lab_change(lab, 4, KL_MEMBER_REMOVE, leader));
    CHECK_EQ(role(lab, 4, leader), -1);
    CHECK_STATUS(lab_change(lab, 4, KL_MEMBER_VOTER, leader), KL_NOT_FOUND);
    lab_node_stop(lab, leader);
    lab_fill(lab, 100, 20, 100);
    lab_converge(lab);
    lab_free(lab);
}

static bool other_leads(struct lab *lab, void *arg)
{
    unsigned other = *(unsigned *)arg;

    return lab->nodes[other].group->ready;
}

/* N21: the leader of two voters must transfer leadership before its removal, and the last voter
 * cannot be removed. */
TEST(member, remove_leader_of_two)
{
    struct lab *lab = lab_new();
    unsigned leader;
    unsigned other;

    lab_start(lab, 2, 2);
    lab_init_group(lab);
    leader = lab_leader(lab);
    other = 3 - leader;
    CHECK_STATUS(lab_change(lab, leader, KL_MEMBER_REMOVE, leader), KL_NOT_LEADER);
    CHECK(lab_run_until(lab, other_leads, &other, 20000));
    CHECK_EQ(role(lab, other, leader), RAFT_VOTER);
    CHECK_OK(lab_change(lab, other, KL_MEMBER_REMOVE, leader));
    lab_node_stop(lab, leader);
    CHECK_STATUS(lab_change(lab, other, KL_MEMBER_REMOVE, other), KL_INVALID_ARGUMENT);
    CHECK_STATUS(lab_change(lab, other, KL_MEMBER_SPARE, other), KL_INVALID_ARGUMENT);
    lab_fill(lab, 0, 5, 100);
    lab_free(lab);
}

/* A leader can remove itself, and the other nodes continue. */
TEST(member, remove_leader)
{
    struct lab *lab = lab_new();
    unsigned leader;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    leader = lab_leader(lab);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_REMOVE, leader));
    lab_node_stop(lab, leader);
    CHECK_NE(lab_leader(lab), leader);
    lab_fill(lab, 0, 10, 10);
    lab_converge(lab);
    lab_free(lab);
}

/* Promoting an unreachable node to voter times out, and a later attempt can succeed. */
TEST(member, silent_voter)
{
    struct lab *lab = lab_new();
    unsigned leader;

    lab_start(lab, 1, 1);
    lab_init_group(lab);
    leader = lab_leader(lab);
    raft_set_max_catch_up_round_duration(&lab->nodes[leader].group->raft, 300);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, 2));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_STANDBY, 2));
    CHECK_STATUS(lab_change(lab, leader, KL_MEMBER_VOTER, 2), KL_TIMEOUT);
    CHECK_EQ(role(lab, 1, 2), RAFT_STANDBY);
    CHECK_OK(lab_node_start(lab, 2, 0));
    raft_set_max_catch_up_round_duration(&lab->nodes[leader].group->raft, 5000);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_VOTER, 2));
    lab_fill(lab, 0, 10, 10);
    lab_converge(lab);
    lab_free(lab);
}

/* Lets node 1 receive only the first entry of the log or a snapshot, and nothing after that. */
static bool only_the_start(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                           struct kl_buf *message)
{
    Kluis__Peer__Message *m = NULL;
    bool passes = true;

    (void)from;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    if (to == 1 && m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES) {
        const size_t n = m->append_entries->n_entries;

        passes = raft_last_index(&lab->nodes[1].group->raft) == 0;
        m->append_entries->n_entries = n == 0 ? 0 : 1;
        kl_buf_clear(message);
        CHECK_OK(kl_message_pack(m, message));
        m->append_entries->n_entries = n;
    }
    kl_message_unpacked_free(m);
    return passes;
}

static bool first_has_stored(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[1].group->raft.last_stored != 0;
}

static bool first_leads(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[1].group->raft.state == RAFT_LEADER;
}

/* Node 1 starts a group alone, leaves it, and returns with an empty directory. While it catches up,
 * its newest configuration is again the one in which it was the only voter. */
static void check_first_voter_returns(bool by_snapshot)
{
    struct lab *lab = lab_new();
    char command[400];

    lab->nodes[1].keep_bytes = by_snapshot ? 64 << 10 : 0;
    lab_start(lab, 1, 1);
    lab_init_group(lab);
    lab_fill(lab, 0, 1, 100);
    for (unsigned n = 1; by_snapshot && lab->nodes[1].group->io_wrapper.cut == 0; n++) {
        CHECK(n < 1000);
        lab_fill(lab, n, 1, 4000);
    }
    CHECK_OK(lab_node_start(lab, 2, 0));
    CHECK_OK(lab_change(lab, 1, KL_MEMBER_ADD, 2));
    CHECK_OK(lab_change(lab, 1, KL_MEMBER_STANDBY, 2));
    lab_converge_stored(lab);
    CHECK_OK(lab_change(lab, 1, KL_MEMBER_VOTER, 2));
    CHECK_OK(lab_transfer(lab, lab_leader(lab), 2));
    CHECK_OK(lab_change(lab, lab_leader(lab), KL_MEMBER_REMOVE, 1));
    lab_node_stop(lab, 1);
    (void)snprintf(command, sizeof command, "rm -rf '%s'", lab->nodes[1].dir);
    CHECK_EQ(system(command), 0);

    CHECK_OK(lab_node_start(lab, 1, 0));
    lab->filter = only_the_start;
    CHECK_OK(lab_change(lab, 2, KL_MEMBER_ADD, 1));
    CHECK_OK(lab_change(lab, 2, KL_MEMBER_STANDBY, 1));
    CHECK(lab_run_until(lab, first_has_stored, NULL, 20000));
    CHECK_EQ(lab->nodes[1].group->streams_received, by_snapshot);
    CHECK_NE(role(lab, 1, 2), RAFT_VOTER);
    lab_isolate(lab, 1, true);
    CHECK(!lab_run_until(lab, first_leads, NULL, 4 * LAB_ELECTION_MS));
    lab_node_stop(lab, 1);
    CHECK_OK(lab_node_start(lab, 1, 0));
    CHECK(!first_leads(lab, NULL));

    lab->filter = NULL;
    lab_isolate(lab, 1, false);
    lab_converge_stored(lab);
    CHECK_OK(lab_change(lab, 2, KL_MEMBER_VOTER, 1));
    CHECK_OK(lab_transfer(lab, lab_leader(lab), 1));
    CHECK_OK(lab_node_start(lab, 3, 0));
    CHECK_OK(lab_change(lab, lab_leader(lab), KL_MEMBER_ADD, 3));
    CHECK_OK(lab_change(lab, lab_leader(lab), KL_MEMBER_STANDBY, 3));
    lab_converge(lab);
    CHECK(lab_has_vault(lab, 3, 0));
    lab_free(lab);
}

TEST(member, first_voter_returns_through_the_log)
{
    check_first_voter_returns(false);
}

TEST(member, first_voter_returns_through_a_snapshot)
{
    check_first_voter_returns(true);
}

/* Only the leader changes members, and arguments are checked. */
TEST(member, refused)
{
    struct lab *lab = lab_new();
    unsigned leader;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    leader = lab_leader(lab);
    CHECK_STATUS(lab_change(lab, leader % 3 + 1, KL_MEMBER_ADD, 4), KL_NOT_LEADER);
    CHECK_STATUS(lab_change(lab, leader, KL_MEMBER_ADD, 0), KL_INVALID_ARGUMENT);
    CHECK_STATUS(lab_change(lab, leader, KL_MEMBER_REMOVE, 6), KL_OK);
    lab_free(lab);
}
