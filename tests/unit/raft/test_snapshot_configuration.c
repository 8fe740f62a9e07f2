/* Tests libraft workaround N15: a snapshot records the newest configuration that it covers. */
#include "tests/unit/raft/lab.h"

/* Clears the commit index in every AppendEntries to the node that filter_arg points to. */
static bool hide_commit(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                        struct kl_buf *message)
{
    const unsigned *follower = lab->filter_arg;
    Kluis__Peer__Message *m = NULL;

    (void)from;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    if (to == *follower && m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES) {
        m->append_entries->leader_commit = 0;
        kl_buf_clear(message);
        CHECK_OK(kl_message_pack(m, message));
    }
    kl_message_unpacked_free(m);
    return true;
}

struct awaited {
    const struct kl_group *group;
    raft_index index;
};

static bool has_stored(struct lab *lab, void *arg)
{
    const struct awaited *a = arg;

    (void)lab;
    return a->group->raft.last_stored >= a->index;
}

static bool has_snapshot(struct lab *lab, void *arg)
{
    const struct awaited *a = arg;

    (void)lab;
    return a->group->io_wrapper.newest.index != 0;
}

/* A follower learns in one message that two membership changes have committed, together with enough
 * entries to make a snapshot due. Returns the number of members in that snapshot. */
static unsigned members_in_snapshot(unsigned workarounds_off)
{
    struct lab *lab = lab_new();
    struct awaited awaited;
    unsigned leader;
    unsigned follower;
    unsigned members;

    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].keep_bytes = 1;
        lab->nodes[i].workarounds_off = workarounds_off;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_converge(lab);
    leader = lab_leader(lab);
    follower = leader % 3 + 1;
    lab->filter = hide_commit;
    lab->filter_arg = &follower;
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, 4));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, 5));
    for (unsigned i = 0; i < KL_LOG_KEEP_ENTRIES_MIN; i++) {
        lab_fill(lab, i, 1, 10);
    }
    awaited = (struct awaited){lab->nodes[follower].group,
                               raft_last_index(&lab->nodes[leader].group->raft)};
    CHECK(lab_run_until(lab, has_stored, &awaited, 20000));
    CHECK(!awaited.group->io_wrapper.put.busy && !has_snapshot(lab, &awaited));
    lab->filter = NULL;
    CHECK(lab_run_until(lab, has_snapshot, &awaited, 20000));
    members = awaited.group->io_wrapper.newest.conf.n;
    lab_free(lab);
    return members;
}

/* libraft alone takes the snapshot between the two changes, and records only the first. */
TEST(workaround, n15_two_changes_commit_together)
{
    CHECK_EQ(members_in_snapshot(0), 5);
    CHECK_EQ(members_in_snapshot(KL_WORKAROUND_CONF), 4);
}
