/* Tests reads that do not rely on a local lease: the age that a replica reports, and the read
 * index of followers. */
#include "tests/unit/raft/lab.h"

#include "server/raft/group/read_index.h"

enum { STEPS = 60 };

/* Returns the age of a node's state as the node reports it, or UINT64_MAX if it is unknown. */
static uint64_t age_of(struct lab *lab, unsigned node)
{
    struct kl_group *g = lab->nodes[node].group;
    struct kl_read read;
    uint64_t us;

    if (kl_group_read_stale(g, &read) != KL_OK) {
        return UINT64_MAX;
    }
    us = kl_group_read_age_us(g, &read);
    kl_group_read_local_end(g, &read);
    return us;
}

/* Vault n was acknowledged at at_us. A node that reports a more recent state must have it. */
struct written {
    unsigned n;
    uint64_t at_us;
};

static void check_promise(struct lab *lab, unsigned nodes, const struct written *w)
{
    for (unsigned i = 1; i <= nodes; i++) {
        uint64_t now = lab_now_us(lab);
        uint64_t us = lab->nodes[i].group == NULL ? UINT64_MAX : age_of(lab, i);

        if (us != UINT64_MAX && us < now - w->at_us) {
            CHECK(lab_has_vault(lab, i, w->n));
        }
    }
}

static bool call_done(struct lab *lab, void *arg)
{
    const struct lab_call *call = arg;

    (void)lab;
    return call->done;
}

/* Writes vault n through the current leader, retrying until the write is acknowledged. */
static struct written write_one(struct lab *lab, unsigned n)
{
    struct written w = {.n = n};

    while (w.at_us == 0) {
        struct lab_call *call = lab_vault(lab, lab_leader(lab), n, 10);

        CHECK(lab_run_until(lab, call_done, call, 20000));
        w.at_us = call->status == KL_OK ? call->done_us : 0;
        lab_call_free(call);
    }
    return w;
}

static bool all_young(struct lab *lab, void *arg)
{
    bool young = true;

    (void)arg;
    for (unsigned i = 1; i <= 3; i++) {
        young = young && age_of(lab, i) < 10ull * LAB_ELECTION_MS * 1000;
    }
    return young;
}

/* After all nodes restart, they learn the age of their state without any client write. */
TEST(fresh, after_all_have_restarted)
{
    struct lab *lab = lab_new();

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    (void)write_one(lab, 1);
    for (unsigned round = 0; round < 2; round++) {
        CHECK(lab_run_until(lab, all_young, NULL, 20000));
        for (unsigned i = 1; i <= 3; i++) {
            lab_node_stop(lab, i);
        }
        for (unsigned i = 1; i <= 3; i++) {
            CHECK_OK(lab_node_start(lab, i, 0));
        }
    }
    CHECK(lab_run_until(lab, all_young, NULL, 20000));
    lab_free(lab);
}

/* In a healthy group every node reports a small age. A restarted node reports no age until it has
 * heard from the leader. */
TEST(fresh, followers_are_young)
{
    struct lab *lab = lab_new();
    unsigned other;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    for (unsigned i = 1; i <= 3; i++) {
        CHECK(age_of(lab, i) < 5u * LAB_TICK_MS * 1000);
    }
    CHECK_EQ(age_of(lab, lab_leader(lab)), 0); /* it has the lease */
    other = lab_leader(lab) % 3 + 1;
    lab_isolate(lab, other, true);
    lab_node_stop(lab, other);
    CHECK_OK(lab_node_start(lab, other, 3));
    lab_run_ms(lab, 5 * LAB_TICK_MS);
    CHECK_EQ(age_of(lab, other), UINT64_MAX);
    lab_isolate(lab, other, false);
    lab_converge(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    CHECK(age_of(lab, other) < 5u * LAB_TICK_MS * 1000);
    lab_free(lab);
}

/* With delayed links and changing leaders, no node reports its state as fresher than it is. */
TEST(fresh, never_too_young)
{
    struct lab *lab = lab_new();
    unsigned seed = 1;

    lab_start(lab, 5, 5);
    lab_init_group(lab);
    for (unsigned i = 1; i <= 5; i++) {
        /* clocks run at the same rate with different offsets */
        lab->skew_us[i] += i * 1000000000ull;
    }
    lab_run_ms(lab, 3 * LAB_ELECTION_MS);
    for (unsigned step = 0; step < STEPS; step++) {
        struct written w;
        unsigned who = seed % 5 + 1;

        seed = seed * 1103515245u + 12345u;
        lab->delay_ms = seed >> 16 & 15;
        if (step % 6 == 2) {
            lab_isolate(lab, who, true);
        } else if (step % 6 == 5) {
            for (unsigned i = 1; i <= 5; i++) {
                lab_isolate(lab, i, false);
            }
        }
        w = write_one(lab, step);
        for (unsigned i = 0; i < 8; i++) {
            check_promise(lab, 5, &w);
            lab_run_ms(lab, 1 + (seed >> 8 & 15));
        }
    }
    lab_free(lab);
}

/* Node `to` receives only the AppendEntries messages that were sent up to sent_us. */
static struct {
    unsigned to;
    uint64_t sent_us;
} before;

static bool sent_before(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                        struct kl_buf *message)
{
    Kluis__Peer__Message *m = NULL;
    bool early = true;

    (void)lab;
    (void)from;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    if (to == before.to && m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES) {
        early = m->append_entries->sent_us <= before.sent_us;
    }
    kl_message_unpacked_free(m);
    return early;
}

/* The age derived from a delayed heartbeat counts from when it was sent, not from its arrival. */
TEST(fresh, slow_message)
{
    struct lab *lab = lab_new();
    struct written w;
    unsigned leader;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    leader = lab_leader(lab);
    before.to = leader % 3 + 1;
    lab->delay_ms = LAB_ELECTION_MS / 2;
    lab_run_ms(lab, 2 * LAB_TICK_MS);
    lab->delay_ms = 0;
    before.sent_us = kl_group_now_us(lab->nodes[leader].group);
    lab->filter = sent_before;
    w = write_one(lab, 1);
    for (unsigned i = 0; i < LAB_ELECTION_MS; i++) {
        check_promise(lab, 3, &w);
        lab_run_ms(lab, 1);
    }
    lab->filter = NULL;
    lab_converge(lab);
    lab_free(lab);
}

static bool another_leads(struct lab *lab, void *arg)
{
    const unsigned *old = arg;

    for (unsigned i = 1; i <= LAB_NODES; i++) {
        struct kl_group *g = lab->nodes[i].group;

        if (g != NULL && i != *old && g->ready && g->raft.state == RAFT_LEADER) {
            return true;
        }
    }
    return false;
}

/* Counts heartbeats of the first leader. */
static unsigned counted_of, counted;

static bool count_appends(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                          struct kl_buf *message)
{
    Kluis__Peer__Message *m = NULL;

    (void)lab;
    (void)to;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    counted += from == counted_of && m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES;
    kl_message_unpacked_free(m);
    return true;
}

/*
 * A leader in a minority still sends heartbeats to the follower on its side, but the reported ages
 * of both must grow from the start of the partition.
 */
TEST(fresh, minority_grows_old)
{
    struct lab *lab = lab_new();
    struct written w;
    unsigned old;
    unsigned with;
    uint64_t cut_us;

    lab_start(lab, 5, 5);
    lab_init_group(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    old = lab_leader(lab);
    with = old % 5 + 1;
    for (unsigned i = 1; i <= 5; i++) {
        if (i != old && i != with) {
            lab_cut(lab, i, old, true);
            lab_cut(lab, i, with, true);
        }
    }
    cut_us = lab_now_us(lab);
    counted_of = old;
    counted = 0;
    lab->filter = count_appends;
    CHECK(lab_run_until(lab, another_leads, &old, 20000));
    CHECK(counted > 2); /* these heartbeats reached the follower on the old leader's side */
    lab->filter = NULL;
    w = write_one(lab, 7);
    lab_run_ms(lab, 2 * LAB_ELECTION_MS);
    CHECK(!lab_has_vault(lab, old, 7));
    CHECK(!lab_has_vault(lab, with, 7));
    check_promise(lab, 5, &w);
    CHECK(age_of(lab, old) >= lab_now_us(lab) - cut_us);
    CHECK(age_of(lab, with) >= lab_now_us(lab) - cut_us);
    CHECK(age_of(lab, old) < lab_now_us(lab) - cut_us + 10u * LAB_TICK_MS * 1000);
    for (unsigned i = 1; i <= 5; i++) {
        lab_isolate(lab, i, false);
    }
    lab_converge(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    CHECK(age_of(lab, old) < 5u * LAB_TICK_MS * 1000);
    lab_free(lab);
}

/* A follower that receives committed entries but cannot apply them reports a growing age. */
TEST(fresh, applied_not_heard)
{
    struct lab *lab = lab_new();
    struct written w;
    unsigned other;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    other = lab_leader(lab) % 3 + 1;
    lab->nodes[other].full = true;
    w = write_one(lab, 1);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    CHECK(!lab_has_vault(lab, other, 1));
    CHECK(age_of(lab, other) >= lab_now_us(lab) - w.at_us);
    lab->nodes[other].full = false;
    lab_converge(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    CHECK(age_of(lab, other) < 5u * LAB_TICK_MS * 1000);
    lab_free(lab);
}

/* Echoed timestamps that this process did not issue, and impossible delays, are ignored. */
TEST(fresh, echo_of_another_life)
{
    struct lab *lab = lab_new();
    struct kl_message_extra extra = {.fresh_us = 1, .held_us = 0};
    struct kl_group *g;
    unsigned other;
    uint64_t was;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_run_ms(lab, 10 * LAB_TICK_MS);
    other = lab_leader(lab) % 3 + 1;
    g = lab->nodes[other].group;
    CHECK_NE(g->stamp_base, 0);
    kl_group_fresh_update(g);
    was = g->fresh_us;
    lab->skew_us[other] += 1000;
    for (unsigned i = 0; i < 5; i++) {
        const uint64_t echoes[] = {kl_group_stamp(g) + 1, g->stamp_base + g->started_us - 1,
                                   kl_group_now_us(g), 0, kl_group_stamp(g)};

        extra.echo = echoes[i];
        extra.held_us = i == 4 ? UINT64_MAX : 0;
        kl_group_fresh_heard(g, 0, &extra);
        kl_group_fresh_update(g);
        CHECK_EQ(g->fresh_us, was);
    }
    extra.echo = kl_group_stamp(g);
    extra.held_us = 0;
    kl_group_fresh_heard(g, 0, &extra);
    kl_group_fresh_update(g);
    CHECK(g->fresh_us > was); /* control: a valid echo is accepted */
    lab_free(lab);
}

/* ---- the read index ---- */

enum { WAIT_MS = 20000, LEADER = 1, FOLLOWER = 2 };

struct waiter {
    struct kl_confirm confirm; /* first */
    bool done;
    enum kl_status status;
};

static void note_result(struct kl_confirm *c, enum kl_status status)
{
    ((struct waiter *)c)->done = true;
    ((struct waiter *)c)->status = status;
}

static bool is_done(struct lab *lab, void *waiter)
{
    (void)lab;
    return ((struct waiter *)waiter)->done;
}

static bool is_accepted(struct lab *lab, void *waiter)
{
    struct waiter *w = waiter;

    *w = (struct waiter){.confirm.done = note_result};
    return kl_group_catch_up(lab->nodes[FOLLOWER].group, &w->confirm) == KL_OK;
}

static enum kl_status catch_up(struct lab *lab)
{
    struct waiter w;

    CHECK(lab_run_until(lab, is_accepted, &w, WAIT_MS));
    CHECK(lab_run_until(lab, is_done, &w, WAIT_MS));
    return w.status;
}

static bool may_read(struct lab *lab, void *arg)
{
    struct kl_group *g = lab->nodes[FOLLOWER].group;
    struct kl_read read;

    (void)arg;
    if (kl_group_read_caught_up(g, &read) != KL_OK) {
        return false;
    }
    kl_group_read_local_end(g, &read);
    return true;
}

static struct lab *started(void)
{
    struct lab *lab = lab_new();

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    CHECK_OK(lab_transfer(lab, lab_leader(lab), LEADER));
    lab_fill(lab, 0, 1, 10);
    lab_converge_stored(lab);
    return lab;
}

TEST(read_index, sees_each_acknowledged_write)
{
    struct lab *lab = started();

    for (unsigned n = 1; n <= 10; n++) {
        lab_fill(lab, n, 1, 10);
        CHECK_OK(catch_up(lab));
        CHECK(lab_has_vault(lab, FOLLOWER, n));
    }
    lab_free(lab);
}

static void answer(struct kl_group *g, uint64_t id)
{
    Kluis__Peer__ReadIndexResult result = KLUIS__PEER__READ_INDEX_RESULT__INIT;

    result.id = id;
    result.index = kl_group_applied(g);
    kl_group_on_read_index_result(g, &result);
    kl_group_read_index_step(g);
}

TEST(read_index, an_answer_covers_only_earlier_reads)
{
    struct lab *lab = started();
    struct kl_group *g = lab->nodes[FOLLOWER].group;
    struct waiter first, second, late;

    CHECK(lab_run_until(lab, is_accepted, &first, WAIT_MS) && is_accepted(lab, &second));
    lab_isolate(lab, FOLLOWER, true);
    kl_group_read_index_step(g);
    CHECK(is_accepted(lab, &late));
    kl_group_read_index_step(g);
    answer(g, g->stamp_base + 1000); /* This request was never sent. */
    CHECK(!first.done);
    answer(g, g->stamp_base + 1);
    CHECK(first.done && first.status == KL_OK && second.done && !late.done);
    CHECK(lab_run_until(lab, is_done, &late, WAIT_MS));
    CHECK_EQ(late.status, KL_UNAVAILABLE);
    CHECK(!is_accepted(lab, &late));
    lab_isolate(lab, FOLLOWER, false);
    CHECK_OK(catch_up(lab));
    lab_free(lab);
}

static bool follower_has_write(struct lab *lab, void *arg)
{
    (void)arg;
    return lab_has_vault(lab, FOLLOWER, 1);
}

/* The leader's disk fills between the follower's wait and its read. */
TEST(read_index, hides_what_a_full_leader_has_not_applied)
{
    struct lab *lab = started();
    struct lab_call *write;

    lab->nodes[LEADER].group->next_yield_us = UINT64_MAX; /* It must not hand over. */
    CHECK_OK(catch_up(lab));
    CHECK(may_read(lab, NULL));
    lab->nodes[LEADER].full = true;
    write = lab_vault(lab, LEADER, 1, 10);
    CHECK(lab_run_until(lab, follower_has_write, NULL, WAIT_MS));
    CHECK(!lab_has_vault(lab, LEADER, 1) && !may_read(lab, NULL));
    CHECK_EQ(catch_up(lab), KL_UNAVAILABLE);
    lab->nodes[LEADER].full = false;
    CHECK(lab_run_until(lab, may_read, NULL, WAIT_MS));
    CHECK(lab_has_vault(lab, LEADER, 1) && lab_run_until(lab, lab_is_done, write, WAIT_MS));
    lab_call_free(write);
    lab_free(lab);
}

TEST(read_index, ends_with_a_quarantine_or_a_stop)
{
    struct lab *lab = started();
    struct waiter w;

    CHECK_OK(catch_up(lab));
    kl_group_quarantine(lab->nodes[FOLLOWER].group, true);
    CHECK(!may_read(lab, NULL) && !is_accepted(lab, &w));
    kl_group_quarantine(lab->nodes[FOLLOWER].group, false);
    CHECK(is_accepted(lab, &w));
    lab_node_stop(lab, FOLLOWER);
    CHECK(w.done && w.status == KL_UNAVAILABLE);
    lab_free(lab);
}
