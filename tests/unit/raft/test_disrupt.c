/*
 * Tests libraft workaround N20: a node that received TimeoutNow may depose only the leader that
 * sent it. With the workaround off, each test shows libraft's bug.
 */
#include "tests/unit/raft/lab.h"

/* Records the vote requests of a candidate whose messages are dropped in both directions. */
struct lost_votes {
    unsigned candidate;
    uint64_t told_term;
    unsigned first; /* requests with disrupt_leader set in term told_term + 1 */
    unsigned later; /* such requests in later terms */
    uint64_t last_term;
};

static bool lose_votes(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                       struct kl_buf *message)
{
    struct lost_votes *l = lab->filter_arg;
    Kluis__Peer__Message *m = NULL;
    bool passes = true;

    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    if (from == l->candidate && m->body_case == KLUIS__PEER__MESSAGE__BODY_REQUEST_VOTE) {
        const Kluis__Peer__RequestVote *v = m->request_vote;

        l->first += v->disrupt_leader && v->term == l->told_term + 1;
        l->later += v->disrupt_leader && v->term > l->told_term + 1;
        l->last_term = v->term;
        passes = false;
    } else if (to == l->candidate && l->last_term != 0) {
        passes = false;
    }
    kl_message_unpacked_free(m);
    return passes;
}

static bool has_asked_again(struct lab *lab, void *arg)
{
    const struct lost_votes *l = arg;

    (void)lab;
    return l->last_term > l->told_term + 3;
}

static struct lost_votes failed_transfer(bool on)
{
    struct lab *lab = lab_new();
    struct lost_votes l = {0};
    unsigned leader;

    /* N26 and N27 would keep the candidate from reaching the later terms. */
    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].workarounds_off =
            KL_WORKAROUND_PRE_VOTE | KL_WORKAROUND_PATIENCE | (on ? 0 : KL_WORKAROUND_DISRUPT);
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_converge(lab);
    leader = lab_leader(lab);
    l.candidate = leader % 3 + 1;
    l.told_term = lab->nodes[leader].group->raft.current_term;
    lab->filter = lose_votes;
    lab->filter_arg = &l;
    CHECK_STATUS(lab_transfer(lab, leader, l.candidate), KL_TIMEOUT);
    CHECK(lab_run_until(lab, has_asked_again, &l, 20000));
    lab->filter = NULL;
    lab_converge(lab);
    lab_free(lab);
    return l;
}

/* N20: disrupt_leader is set only in the term right after TimeoutNow; libraft keeps it set. */
TEST(disrupt, leave_ends_with_its_term)
{
    struct lost_votes with = failed_transfer(true);
    struct lost_votes without = failed_transfer(false);

    CHECK(with.first > 0 && with.later == 0);
    CHECK(without.first > 0 && without.later > 0);
}

/* Sends a vote request with disrupt_leader, `ahead` terms ahead, to the leader or a follower.
 * Returns true if the receiver changes its term. */
static bool is_moved(bool on, bool ask_leader, unsigned ahead)
{
    struct lab *lab = lab_new();
    struct raft_message m = {.type = RAFT_REQUEST_VOTE};
    struct kl_message_extra extra = {0};
    struct kl_buf b = KL_BUF(1024);
    struct raft *r;
    unsigned leader;
    unsigned asked;
    raft_term before;
    bool moved;

    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].workarounds_off = on ? 0 : KL_WORKAROUND_DISRUPT;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_converge(lab);
    lab_run_ms(lab, LAB_ELECTION_MS); /* wait until newly started nodes may vote */
    leader = lab_leader(lab);
    asked = ask_leader ? leader : leader % 3 + 1;
    r = &lab->nodes[asked].group->raft;
    before = r->current_term;
    m.server_id = asked;
    m.request_vote = (struct raft_request_vote){.version = 2,
                                                .term = before + ahead,
                                                .candidate_id = 6 - leader - leader % 3 - 1,
                                                .last_log_index = raft_last_index(r) + 10,
                                                .last_log_term = before,
                                                .disrupt_leader = true};
    CHECK_OK(kl_message_encode(&m, &extra, 0, 0, &b));
    kl_group_receive(lab->nodes[asked].group, m.request_vote.candidate_id, kl_buf_bytes(&b));
    moved = r->current_term != before;
    kl_buf_wipe(&b);
    lab_free(lab);
    return moved;
}

/* A follower honours disrupt_leader only in the term right after that of its current leader. */
TEST(disrupt, not_of_this_leader)
{
    CHECK(!is_moved(true, false, 2));
    CHECK(is_moved(false, false, 2));
    CHECK(is_moved(true, false, 1));
}

/* A leader ignores disrupt_leader from a node to which it has not sent TimeoutNow. */
TEST(disrupt, leader_told_nobody)
{
    CHECK(!is_moved(true, true, 1));
    CHECK(is_moved(false, true, 1));
}
