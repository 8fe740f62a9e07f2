/*
 * Tests that a leader detects followers that return without entries they had acknowledged, and
 * raises no false alarms.
 */
#include "tests/unit/raft/lab.h"

enum { TERM = 3, CONF_INDEX = 1, STORED = 20, SETTLED = 15, AT_US = 1000 };

static struct kl_acked_index acked(void)
{
    struct kl_acked_index p = {.node = 2};

    kl_acked_note(&p, TERM, CONF_INDEX, STORED, SETTLED, AT_US);
    return p;
}

/* Returns true if a rejection of a request sent after the acknowledgement proves that entries were
 * lost. `match` is libraft's match index for the node in that term. */
static bool broken(const struct kl_acked_index *p, uint64_t term, uint64_t match, uint64_t conf,
                   uint64_t log_end)
{
    struct kl_acked_case c = {
        .term = term, .match = match, .conf = conf, .log_end = log_end, .asked_us = AT_US + 1};
    bool is = kl_acked_is_lost(p, &c);

    c.asked_us = AT_US; /* a request sent no later than the acknowledgement proves nothing */
    CHECK(!kl_acked_is_lost(p, &c));
    return is;
}

/* Within one term, every acknowledged entry must still exist, even after membership changes. */
TEST(acked, in_its_term)
{
    const struct kl_acked_index p = acked();

    CHECK(broken(&p, TERM, STORED, CONF_INDEX, STORED)); /* the last entry is missing */
    CHECK(broken(&p, TERM, STORED, CONF_INDEX, 1));      /* all entries are missing */
    CHECK(broken(&p, TERM, STORED, CONF_INDEX + 1, STORED));
    CHECK(!broken(&p, TERM, STORED, CONF_INDEX, STORED + 1));
    CHECK(!broken(&p, TERM, STORED, CONF_INDEX, STORED + 100));
}

/* In a later term only committed entries must exist: another leader may have truncated the rest. */
TEST(acked, in_a_later_term)
{
    const struct kl_acked_index p = acked();

    CHECK(broken(&p, TERM + 1, 0, CONF_INDEX, SETTLED));
    CHECK(!broken(&p, TERM + 1, 0, CONF_INDEX, SETTLED + 1));
}

/* No loss is reported if the node does not say where its log ends, may have a new data directory
 * after a membership change, or has never acknowledged anything. */
TEST(acked, proves_nothing)
{
    const struct kl_acked_index p = acked();
    const struct kl_acked_index none = {.node = 2};

    CHECK(!broken(&p, TERM, STORED, CONF_INDEX, 0));
    CHECK(!broken(&p, TERM, 0, CONF_INDEX + 1, 1));
    CHECK(!broken(&p, TERM + 1, 0, CONF_INDEX + 1, 1));
    CHECK(!broken(&none, TERM, 0, 0, 1));
}

/* The recorded committed index never falls under one configuration, and is reset under the next. */
TEST(acked, notes)
{
    struct kl_acked_index p = acked();

    kl_acked_note(&p, TERM, CONF_INDEX, STORED - 5, STORED, AT_US + 10); /* a late answer */
    CHECK_EQ(p.stored, STORED);
    CHECK_EQ(p.settled, STORED);
    CHECK_EQ(p.at_us, AT_US);
    kl_acked_note(&p, TERM + 1, CONF_INDEX, SETTLED, SETTLED, AT_US + 20);
    CHECK_EQ(p.stored, SETTLED);
    CHECK_EQ(p.settled, STORED);
    CHECK_EQ(p.at_us, AT_US + 20);
    kl_acked_note(&p, TERM + 1, CONF_INDEX + 7, 2, STORED, AT_US + 30);
    CHECK_EQ(p.stored, 2);
    CHECK_EQ(p.settled, 2);
    CHECK_EQ(p.node, 2);
}

/* ---- in a group ---- */

static void copy(struct lab *lab, unsigned node, bool back)
{
    const char *dir = lab->nodes[node].dir;
    char command[3 * sizeof lab->nodes[node].dir + 64];

    (void)snprintf(command, sizeof command, "rm -rf '%s%s' && cp -a '%s%s' '%s%s'", dir,
                   back ? "" : ".copy", dir, back ? ".copy" : "", dir, back ? "" : ".copy");
    CHECK_EQ(system(command), 0);
}

static bool is_outdated(struct lab *lab, void *arg)
{
    return lab->nodes[*(unsigned *)arg].outdated != 0;
}

/* Starts three nodes, copies a stopped follower's data directory and lets it store more entries.
 * Returns the id of that follower, which is stopped again. */
static unsigned copied_follower(struct lab *lab)
{
    unsigned node;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    node = lab_leader(lab) % 3 + 1;
    lab_fill(lab, 0, 5, 10);
    lab_converge(lab);
    lab_node_stop(lab, node);
    copy(lab, node, false);
    CHECK_OK(lab_node_start(lab, node, 3));
    lab_fill(lab, 10, 5, 10);
    lab_converge_stored(lab);
    lab_run_ms(lab, 3 * LAB_TICK_MS);
    lab_node_stop(lab, node);
    return node;
}

/* The leader reports a node that starts from a stale copy, but not one with its current data. */
TEST(acked, old_copy)
{
    struct lab *lab = lab_new();
    unsigned node = copied_follower(lab);

    /* current data; any report would fail the test, as lab.copied is 0 */
    CHECK_OK(lab_node_start(lab, node, 3));
    lab_fill(lab, 20, 2, 10);
    lab_converge(lab);
    lab_node_stop(lab, node);
    copy(lab, node, true);
    lab->copied = node;
    CHECK_OK(lab_node_start(lab, node, 3));
    CHECK(lab_run_until(lab, is_outdated, &node, 10000));
    lab_free(lab);
}

/* A stale copy is detected after a membership change, although libraft would send it no entries. */
TEST(acked, old_copy_after_a_change)
{
    struct lab *lab = lab_new();
    unsigned node = copied_follower(lab);

    CHECK_OK(lab_change(lab, lab_leader(lab), KL_MEMBER_ADD, 4));
    copy(lab, node, true);
    lab->copied = node;
    CHECK_OK(lab_node_start(lab, node, 3));
    CHECK(lab_run_until(lab, is_outdated, &node, 10000));
    lab_free(lab);
}

/* A stale copy is detected by a leader that lost leadership and regained it in a later term. */
TEST(acked, old_copy_after_an_election)
{
    struct lab *lab = lab_new();
    unsigned node = copied_follower(lab);
    unsigned leader = lab_leader(lab);
    unsigned other = 6 - node - leader;

    CHECK_OK(lab_transfer(lab, leader, other));
    CHECK_OK(lab_transfer(lab, other, leader));
    copy(lab, node, true);
    lab->copied = node;
    CHECK_OK(lab_node_start(lab, node, 3));
    CHECK(lab_run_until(lab, is_outdated, &node, 10000));
    lab_free(lab);
}

static const struct kl_acked_index *acked_at(const struct kl_group *g, uint64_t node)
{
    for (size_t i = 0; i < g->acked_n; i++) {
        if (g->acked[i].node == node) {
            return &g->acked[i];
        }
    }
    fail_msg("nothing is noted of node %u", (unsigned)node);
    return NULL;
}

/* During an uncommitted membership change no acknowledged entry is recorded as committed. The
 * change may be replaced by another, and the node may have a new data directory by then. */
TEST(acked, change_in_progress)
{
    struct lab *lab = lab_new();
    struct kl_group *g;
    struct raft *r;
    unsigned node;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_fill(lab, 0, 5, 10);
    lab_converge_stored(lab);
    lab_run_ms(lab, 3 * LAB_TICK_MS);
    node = lab_leader(lab) % 3 + 1;
    g = lab->nodes[lab_leader(lab)].group;
    r = &g->raft;
    CHECK_EQ(acked_at(g, node)->settled, r->commit_index);
    r->configuration_uncommitted_index = raft_last_index(r);
    kl_group_note_acked(g, node, raft_last_index(r));
    CHECK_EQ(acked_at(g, node)->stored, raft_last_index(r));
    CHECK_EQ(acked_at(g, node)->settled, 0);
    r->configuration_uncommitted_index = 0;
    lab_free(lab);
}

/* A node that is removed and rejoins with an empty data directory is not reported as stale. */
TEST(acked, new_directory)
{
    struct lab *lab = lab_new();
    unsigned leader;
    unsigned node;
    char command[sizeof lab->nodes[0].dir + 16];

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    leader = lab_leader(lab);
    node = leader % 3 + 1;
    lab_fill(lab, 0, 10, 10);
    lab_converge(lab);
    lab_node_stop(lab, node);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_REMOVE, node));
    (void)snprintf(command, sizeof command, "rm -rf '%s'", lab->nodes[node].dir);
    CHECK_EQ(system(command), 0);
    CHECK_OK(lab_node_start(lab, node, 0));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, node));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_STANDBY, node));
    lab_converge(lab); /* any report would fail the test, as lab.copied is 0 */
    lab_free(lab);
}
