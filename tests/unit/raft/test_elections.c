/* Tests how often, and after how long, a candidate repeats an election (workarounds N26 and N27). */
#include "tests/unit/raft/lab.h"

enum { NODES = 3, ELECTED_MS = 90000, CONTROL_RUNS = 5 };

static struct lab *started(unsigned workarounds_off)
{
    struct lab *lab = lab_new();

    for (unsigned i = 1; i <= NODES; i++) {
        lab->nodes[i].workarounds_off = workarounds_off;
    }
    lab_start(lab, NODES, NODES);
    lab_init_group(lab);
    lab_converge_stored(lab);
    return lab;
}

/* Cuts the node in filter_arg off as soon as it has become a candidate. */
static bool isolate_candidate(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                              struct kl_buf *message)
{
    const struct lab_node *node = lab->filter_arg;

    (void)lane;
    (void)message;
    return node->group->raft.state != RAFT_CANDIDATE || (from != node->id && to != node->id);
}

/* Returns by how much the term rises on a node that is handed leadership and then reaches no other. */
static uint64_t terms_of_lone_candidate(unsigned workarounds_off)
{
    struct lab *lab = started(workarounds_off | KL_WORKAROUND_PATIENCE);
    const unsigned leader = lab_leader(lab);
    struct lab_node *target = &lab->nodes[leader % NODES + 1];
    const uint64_t before = target->group->raft.current_term;
    uint64_t risen;

    lab->filter = isolate_candidate;
    lab->filter_arg = target;
    CHECK_NE(lab_transfer(lab, leader, target->id), KL_OK);
    lab_run_ms(lab, 10 * LAB_ELECTION_MS);
    risen = target->group->raft.current_term - before;
    lab->filter = NULL;
    lab_free(lab);
    return risen;
}

/* N26: after the round that the transfer began, the candidate needs a pre-vote for the next term. */
TEST(elections, failed_candidate_returns_to_the_pre_vote)
{
    CHECK_EQ(terms_of_lone_candidate(0), 1);
    CHECK(terms_of_lone_candidate(KL_WORKAROUND_PRE_VOTE) >= 4);
}

static bool any_leads(struct lab *lab, void *arg)
{
    (void)arg;
    for (unsigned i = 1; i <= NODES; i++) {
        if (lab->nodes[i].group != NULL && lab->nodes[i].group->raft.state == RAFT_LEADER) {
            return true;
        }
    }
    return false;
}

/* Returns true if a new leader is elected although every vote takes longer than libraft waits. */
static bool elects_despite_slow_votes(unsigned workarounds_off, unsigned within_ms)
{
    struct lab *lab = started(workarounds_off);
    bool elected;

    lab_node_stop(lab, lab_leader(lab));
    lab->delay_ms = LAB_ELECTION_MS * 5 / 4;
    elected = lab_run_until(lab, any_leads, NULL, within_ms);
    lab->delay_ms = 0;
    lab_free(lab);
    return elected;
}

/* N27: the timeout doubles with each failed round, until a vote fits into it. */
TEST(elections, timeout_grows_with_failed_rounds)
{
    bool elected = true;

    CHECK(elects_despite_slow_votes(0, ELECTED_MS));
    /* The lab runs in real time. If a busy machine pauses it, a late vote can arrive before the
     * overdue tick and elect a leader even without the workaround, so one run proves nothing. */
    for (unsigned run = 0; elected && run < CONTROL_RUNS; run++) {
        elected = elects_despite_slow_votes(KL_WORKAROUND_PATIENCE, 20 * LAB_ELECTION_MS);
    }
    CHECK(!elected);
}

/* The allowance covers the four syncs of a vote on the slower of two disks, up to a limit. */
TEST(elections, allowance_follows_the_slower_disk)
{
    struct raft raft = {.election_timeout = 800};
    const struct kl_io_wrapper w = {.raft = &raft, .sync_ms = 5};

    CHECK_EQ(kl_io_wrapper_sync_allowance_ms(&w, 0), 20);
    CHECK_EQ(kl_io_wrapper_sync_allowance_ms(&w, 450), 1800);
    CHECK_EQ(kl_io_wrapper_sync_allowance_ms(&w, UINT32_MAX), 8 * 800);
}

TEST(elections, a_standby_forgets_a_silent_leader)
{
    struct lab *lab = lab_new();

    lab_start(lab, 3, 3);
    CHECK_EQ(lab_transfer(lab, lab_leader(lab), 1), KL_OK);
    CHECK_EQ(lab_change(lab, lab_leader(lab), KL_MEMBER_STANDBY, 3), KL_OK);
    lab_converge(lab);
    CHECK_EQ(kl_group_leader(lab->nodes[3].group), 1);
    lab_isolate(lab, 3, true);
    lab_run_ms(lab, LAB_ELECTION_MS + 2 * LAB_TICK_MS);
    for (unsigned ms = 0; ms < 3 * LAB_ELECTION_MS; ms += LAB_TICK_MS) {
        CHECK_EQ(kl_group_leader(lab->nodes[3].group), 0);
        lab_run_ms(lab, LAB_TICK_MS);
    }
    lab_free(lab);
}

/* Drops what node 1 sends to node 3 once it has made that node a voter. */
static bool hide_promotion(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                           struct kl_buf *message)
{
    const struct kl_group *leader = lab->nodes[1].group;

    (void)lane;
    (void)message;
    return from != 1 || to != 3 ||
           (leader != NULL && leader->raft.configuration.servers[2].role != RAFT_VOTER);
}

/* Node 3 misses the entry that promotes it, and then the leader stops. Node 2 needs its vote. Node 2
 * is far from home, so it asks only after node 3's own election timeout has passed. */
TEST(elections, a_standby_votes_while_the_leader_is_silent)
{
    for (unsigned run = 0; run < CONTROL_RUNS; run++) {
        struct lab *lab = started(0);
        const struct raft *standby = &lab->nodes[3].group->raft;

        CHECK_EQ(lab_transfer(lab, lab_leader(lab), 1), KL_OK);
        CHECK_EQ(lab_change(lab, lab_leader(lab), KL_MEMBER_STANDBY, 3), KL_OK);
        lab_converge_stored(lab);
        lab->filter = hide_promotion;
        CHECK_EQ(lab_change(lab, 1, KL_MEMBER_VOTER, 3), KL_OK);
        CHECK_EQ(standby->configuration.servers[2].role, RAFT_STANDBY);
        lab->distance[2] = KL_DISTANCE_PAIR;
        lab_node_stop(lab, 1);
        CHECK(lab_run_until(lab, any_leads, NULL, 3 * LAB_ELECTION_MS + 4 * LAB_TICK_MS));
        lab_free(lab);
    }
}
