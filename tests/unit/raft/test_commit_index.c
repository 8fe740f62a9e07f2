/* Tests libraft workaround N28: a follower's commit index never decreases. */
#include "tests/unit/raft/lab.h"

enum { OLD_INDEX = 2 };

/* Delivers a message that ends far back in the log but has a new commit index, as a leader sends
 * when it repeats entries. Returns by how much the follower's commit index has decreased. */
static uint64_t decrease_after_repetition(unsigned workarounds_off)
{
    Kluis__Peer__AppendEntries append = KLUIS__PEER__APPEND_ENTRIES__INIT;
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    struct kl_buf packed = KL_BUF(KL_PEER_MESSAGE_MAX);
    struct lab *lab = lab_new();
    struct kl_group *follower;
    unsigned leader;
    uint64_t decrease;

    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].workarounds_off = workarounds_off;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    for (unsigned i = 0; i < 3; i++) {
        lab_fill(lab, i, 1, 10);
    }
    lab_converge_stored(lab);
    leader = lab_leader(lab);
    follower = lab->nodes[leader % 3 + 1].group;
    append.term = follower->raft.current_term;
    append.prev_log_index = OLD_INDEX;
    append.prev_log_term = kl_io_wrapper_term_at(&follower->io_wrapper, OLD_INDEX);
    append.leader_commit = follower->raft.commit_index + 1;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES;
    m.append_entries = &append;
    CHECK_OK(kl_message_pack(&m, &packed));
    kl_group_receive(follower, leader, kl_buf_bytes(&packed));
    decrease = append.leader_commit - 1 - follower->raft.commit_index;
    kl_buf_wipe(&packed);
    lab_free(lab);
    return decrease;
}

TEST(workaround, n28_commit_index)
{
    CHECK_EQ(decrease_after_repetition(0), 0);
    CHECK(decrease_after_repetition(KL_WORKAROUND_COMMIT) >= 3);
}
