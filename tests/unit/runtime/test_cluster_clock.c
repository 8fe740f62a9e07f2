/*
 * Tests how nodes handle wrong wall clocks, and that no clock error makes the cluster time run
 * ahead.
 */
#include "server/runtime/cluster_clock.h"
#include "tests/lib/test.h"

#include <stdlib.h>
#include <string.h>

enum { NODES = 5, STEP_MS = 250 };
#define DAY_MS   86400000LL
#define START_MS 1700000000000ULL

/* One simulated node. Only struct world knows the true time. */
struct machine {
    struct kl_cluster_clock clock;
    bool up;
    uint64_t mono_us;
    int64_t off_ms;    /* the error of its wall clock */
    int64_t rate_ppm;  /* the drift of its wall clock against true time */
    uint64_t entry_ms; /* the timestamp of its last log entry */
};
struct world {
    size_t n;
    uint64_t true_ms;
    unsigned asks;
    bool adjustable;
    int64_t lag_ms;  /* the lag that the metadata group has stored */
    bool cut[NODES]; /* the node is isolated */
    struct machine m[NODES];
};

static uint64_t wall_of(const struct world *w, const struct machine *m)
{
    int64_t drift = (int64_t)(w->true_ms - START_MS) * m->rate_ppm / 1000000;

    return (uint64_t)((int64_t)w->true_ms + m->off_ms + drift);
}

static void begin(struct world *w, size_t i)
{
    static const uint64_t ids[NODES] = {1, 2, 3, 4, 5};

    w->m[i].up = true;
    kl_cluster_clock_init(&w->m[i].clock, i + 1, ids, w->n, KL_CLOCK_GAP_DAYS * (uint64_t)DAY_MS);
}

static void make(struct world *w, size_t n)
{
    *w = (struct world){.n = n, .true_ms = START_MS};
    for (size_t i = 0; i < n; i++) {
        w->m[i].mono_us = (i + 1) * 1000000000ULL; /* booted at different times */
        w->m[i].entry_ms = START_MS - 600000;
        begin(w, i);
    }
}

static uint64_t time_of(const struct world *w, size_t i)
{
    return kl_cluster_clock_time_ms(&w->m[i].clock, w->m[i].mono_us);
}

static enum kl_clock_doubt doubt_of(const struct world *w, size_t i)
{
    return w->m[i].clock.doubt;
}

/* Lets every running node read every reachable node's clock, with a round trip of 20 ms. */
static void exchange(struct world *w)
{
    for (size_t i = 0; i < w->n; i++) {
        for (size_t k = 0; k < w->n; k++) {
            struct machine *a = &w->m[i];
            struct machine *b = &w->m[k];
            struct kl_clock_reading r = {.node_id = k + 1, .round_trip_us = 20000};

            if (i == k || !a->up || !b->up || w->cut[i] || w->cut[k]) {
                continue;
            }
            r.wall_ms = wall_of(w, b) - 10;
            r.time_ms = kl_cluster_clock_offer_ms(&b->clock, b->mono_us - 10000);
            r.lead_ms = b->clock.lead_us / 1000;
            r.last_entry_ms = b->clock.last_entry_ms;
            r.lagging = b->clock.lag_ms > 0;
            r.mono_us = a->mono_us;
            kl_cluster_clock_hear(&a->clock, &r);
        }
    }
}

static void step(struct world *w)
{
    w->true_ms += STEP_MS;
    for (size_t i = 0; i < w->n; i++) {
        w->m[i].mono_us += STEP_MS * 1000u;
    }
    if (w->asks++ % (1000 / STEP_MS) == 0) {
        exchange(w);
    }
    for (size_t i = 0; i < w->n; i++) {
        if (w->m[i].up) {
            w->m[i].clock.adjustable = w->adjustable;
            w->m[i].clock.lag_ms = w->lag_ms;
            kl_cluster_clock_look(&w->m[i].clock, w->m[i].mono_us, wall_of(w, &w->m[i]),
                                  w->m[i].entry_ms);
        }
    }
}

static void run_s(struct world *w, unsigned seconds)
{
    for (unsigned i = 0; i < seconds * (1000 / STEP_MS); i++) {
        step(w);
    }
}

static int64_t error_of(const struct world *w, size_t i)
{
    return (int64_t)(time_of(w, i) - w->true_ms);
}

static void check_right(const struct world *w, int64_t within_ms)
{
    for (size_t i = 0; i < w->n; i++) {
        if (w->m[i].up) {
            CHECK(error_of(w, i) <= within_ms && error_of(w, i) >= -within_ms);
        }
    }
}

static void check_doubt(const struct world *w, enum kl_clock_doubt doubt)
{
    for (size_t i = 0; i < w->n; i++) {
        if (w->m[i].up) {
            CHECK_EQ(doubt_of(w, i), doubt);
        }
    }
}

/* Gives every node a log entry with the timestamp `ms`. */
static void log_entry(struct world *w, uint64_t ms)
{
    for (size_t i = 0; i < w->n; i++) {
        w->m[i].entry_ms = w->m[i].entry_ms > ms ? w->m[i].entry_ms : ms;
    }
}

static void jump(struct world *w, size_t from, size_t to, int64_t ms)
{
    for (size_t i = from; i < to; i++) {
        w->m[i].off_ms += ms;
    }
}

/* A new cluster takes the median of its clocks, which need not be exact. */
TEST(cluster_clock, starts)
{
    struct world w;

    make(&w, 3);
    jump(&w, 0, 1, -300);
    jump(&w, 2, 3, 900);
    CHECK_EQ(time_of(&w, 0), 0);
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 25);
    make(&w, 1);
    step(&w);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 0);
}

/* A jump in a minority of the clocks does not move the cluster time and shows in their offsets. */
TEST(cluster_clock, minority_jumps)
{
    int64_t ms = 0;
    struct world w;

    make(&w, 5);
    run_s(&w, 5);
    jump(&w, 0, 2, 100 * DAY_MS);
    for (int i = 0; i < 400; i++) {
        step(&w);
        check_doubt(&w, KL_CLOCK_SURE);
        check_right(&w, 25);
    }
    CHECK(kl_cluster_clock_offset(&w.m[4].clock, 0, &ms));
    CHECK(ms > 99 * DAY_MS);
    /* the node detects its own wrong clock */
    CHECK(kl_cluster_clock_offset(&w.m[0].clock, 0, &ms));
    CHECK(ms > 99 * DAY_MS);
    CHECK(kl_cluster_clock_offset(&w.m[0].clock, 4, &ms));
    CHECK(ms < 100 && ms > -100);
    jump(&w, 0, 2, -200 * DAY_MS);
    run_s(&w, 20);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 25);
}

/* Wrong clocks in a minority of the cluster do not move the time even if they are a majority of the
 * running nodes, including after a restart. */
TEST(cluster_clock, most_of_the_heard_jump)
{
    struct world w;

    make(&w, 5);
    run_s(&w, 5);
    log_entry(&w, w.true_ms);
    w.m[3].up = w.m[4].up = false;
    jump(&w, 0, 2, DAY_MS);
    run_s(&w, 15);
    check_right(&w, 25);
    for (size_t i = 0; i < 3; i++) {
        begin(&w, i);
    }
    run_s(&w, 15);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
}

/* The cluster time does not jump when exactly half of the reachable clocks jump ahead. */
TEST(cluster_clock, half_of_the_heard_jump)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    w.m[2].up = false;
    run_s(&w, 15);
    check_doubt(&w, KL_CLOCK_SURE);
    jump(&w, 0, 1, 100 * DAY_MS);
    run_s(&w, 15);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 25);
}

/* When most clocks jump, the cluster time continues unchanged, and all nodes report doubt until the
 * clocks are corrected. */
TEST(cluster_clock, majority_jumps)
{
    struct world w;

    for (size_t jumped = 2; jumped <= 3; jumped++) {
        make(&w, 3);
        run_s(&w, 5);
        jump(&w, 0, jumped, 100 * DAY_MS);
        run_s(&w, 1);
        check_doubt(&w, KL_CLOCK_AHEAD);
        run_s(&w, 1000);
        check_doubt(&w, KL_CLOCK_AHEAD);
        check_right(&w, 25);
        jump(&w, 0, jumped, -100 * DAY_MS);
        run_s(&w, 2);
        check_doubt(&w, KL_CLOCK_SURE);
        check_right(&w, 25);
    }
}

/* Checks that an operator's confirmation at one node reaches all nodes, survives a restart, and is
 * refused if the clocks differ from the confirmed time. The cluster time jumps only if `step` is
 * set. */
static void confirm(bool step)
{
    struct world w;
    uint64_t clocks_ms;

    make(&w, 3);
    run_s(&w, 5);
    jump(&w, 0, 3, 100 * DAY_MS);
    run_s(&w, 5);
    clocks_ms = kl_cluster_clock_clocks_ms(&w.m[1].clock, w.m[1].mono_us);
    CHECK_STATUS(
        kl_cluster_clock_confirm(&w.m[1].clock, w.m[1].mono_us, clocks_ms - (uint64_t)DAY_MS, true),
        KL_CHANGED);
    CHECK_STATUS(
        kl_cluster_clock_confirm(&w.m[1].clock, w.m[1].mono_us, clocks_ms + (uint64_t)DAY_MS, true),
        KL_CHANGED);
    check_doubt(&w, KL_CLOCK_AHEAD);
    check_right(&w, 25);
    CHECK_OK(kl_cluster_clock_confirm(&w.m[1].clock, w.m[1].mono_us, clocks_ms - 60000, step));
    CHECK_EQ(doubt_of(&w, 1), KL_CLOCK_SURE);
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_SURE);
    begin(&w, 0);
    run_s(&w, 5);
    check_doubt(&w, KL_CLOCK_SURE);
    for (size_t i = 0; i < w.n; i++) {
        int64_t error = error_of(&w, i) - (step ? 100 * DAY_MS : 0);

        CHECK(error > -100 && error < 100);
    }
    if (step) {
        return;
    }
    jump(&w, 0, 3, -100 * DAY_MS); /* the clocks were wrong after all */
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_BEHIND);
    CHECK_OK(kl_cluster_clock_confirm(&w.m[2].clock, w.m[2].mono_us, 0, false));
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 50);
}

TEST(cluster_clock, confirmed)
{
    confirm(false);
    confirm(true);
}

/* The cluster time does not follow clocks that jump back. Once an operator accepts the difference,
 * it is kept, even by nodes that restart. */
TEST(cluster_clock, backward)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    log_entry(&w, w.true_ms);
    jump(&w, 0, 3, -100 * DAY_MS);
    run_s(&w, 100);
    check_doubt(&w, KL_CLOCK_BEHIND);
    check_right(&w, 25);
    CHECK_OK(kl_cluster_clock_confirm(&w.m[0].clock, w.m[0].mono_us, 0, true));
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_SURE);
    begin(&w, 2);
    run_s(&w, 200);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
}

/* A node that restarts with a wrong clock adopts the others' time, and a rolling restart does not
 * clear a pending doubt. */
TEST(cluster_clock, restarts_wrong)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    log_entry(&w, w.true_ms);
    jump(&w, 0, 1, 100 * DAY_MS);
    begin(&w, 0);
    run_s(&w, 10);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
    jump(&w, 1, 3, 100 * DAY_MS); /* now all clocks are wrong */
    run_s(&w, 2);
    for (size_t i = 0; i < w.n; i++) {
        begin(&w, i); /* a rolling restart */
        run_s(&w, 5);
        check_doubt(&w, KL_CLOCK_AHEAD);
        check_right(&w, 30);
    }
}

static void restart_all(struct world *w, int64_t later_ms, int64_t jump_ms)
{
    make(w, 3);
    run_s(w, 5);
    log_entry(w, w->true_ms);
    w->true_ms += (uint64_t)later_ms;
    jump(w, 0, 3, jump_ms);
    for (size_t i = 0; i < w->n; i++) {
        w->m[i].mono_us = (i + 1) * 1000000u;
        begin(w, i);
    }
    run_s(w, 5);
}

/* After a short outage of all nodes the clocks are trusted. After a long one, or with wrong clocks,
 * the time continues from the last log entry until an operator confirms. */
TEST(cluster_clock, all_restart)
{
    struct world w;

    restart_all(&w, 2 * DAY_MS, 0);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);

    restart_all(&w, 1000, 100 * DAY_MS);
    check_doubt(&w, KL_CLOCK_GAP);
    check_right(&w, 10000);
    CHECK_OK(kl_cluster_clock_confirm(&w.m[2].clock, w.m[2].mono_us, 0, true));
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_SURE);
    CHECK(error_of(&w, 0) > 99 * DAY_MS);

    restart_all(&w, 10 * DAY_MS, 0);
    check_doubt(&w, KL_CLOCK_GAP);
    CHECK(error_of(&w, 0) < -9 * DAY_MS);

    restart_all(&w, 1000, -DAY_MS);
    check_doubt(&w, KL_CLOCK_BEHIND);
    check_right(&w, 10000);
}

/* Two nodes that restart after a long outage trust the time again once they reach a third node that
 * kept running. */
TEST(cluster_clock, one_ran_all_along)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    log_entry(&w, w.true_ms);
    w.m[0].up = w.m[1].up = false;
    w.cut[2] = true;
    run_s(&w, 15);
    w.true_ms += 10 * (uint64_t)DAY_MS;
    w.m[2].mono_us += 10 * (uint64_t)DAY_MS * 1000;
    begin(&w, 0);
    begin(&w, 1);
    run_s(&w, 10);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_GAP);
    CHECK_EQ(doubt_of(&w, 2), KL_CLOCK_FEW);
    w.cut[2] = false;
    run_s(&w, 3);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
}

/* A node without a majority stays in doubt and offers no time; it later adopts the majority's
 * time. */
TEST(cluster_clock, alone)
{
    struct world w;

    make(&w, 3);
    jump(&w, 0, 1, -60000);
    w.m[1].up = w.m[2].up = false;
    run_s(&w, 1);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_NONE);
    run_s(&w, 5);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_FEW);
    CHECK(time_of(&w, 0) != 0);
    CHECK_EQ(kl_cluster_clock_offer_ms(&w.m[0].clock, w.m[0].mono_us), 0);
    CHECK_STATUS(kl_cluster_clock_confirm(&w.m[0].clock, w.m[0].mono_us, 0, false), KL_UNAVAILABLE);
    begin(&w, 1);
    begin(&w, 2);
    run_s(&w, 5);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
}

/* An isolated node reports doubt, but its time keeps advancing correctly. */
TEST(cluster_clock, cut_off)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    w.cut[1] = true;
    run_s(&w, 5);
    check_doubt(&w, KL_CLOCK_SURE); /* recent readings are still valid */
    run_s(&w, 20);
    CHECK_EQ(doubt_of(&w, 1), KL_CLOCK_FEW);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_SURE);
    check_right(&w, 25);
    w.cut[1] = false;
    run_s(&w, 2);
    check_doubt(&w, KL_CLOCK_SURE);
}

/* A suspend causes no doubt, because the monotonic clock advances with the wall clock. */
TEST(cluster_clock, suspended)
{
    struct world w;

    make(&w, 1);
    run_s(&w, 5);
    w.true_ms += 5 * (uint64_t)DAY_MS;
    w.m[0].mono_us += 5 * (uint64_t)DAY_MS * 1000;
    step(&w);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 1);
}

/* A paused virtual machine, whose monotonic clock stood still, adopts the others' time. If all
 * nodes were paused, they report doubt. */
TEST(cluster_clock, halted)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    w.true_ms += (uint64_t)DAY_MS;
    w.m[0].mono_us += (uint64_t)DAY_MS * 1000;
    w.m[1].mono_us += (uint64_t)DAY_MS * 1000;
    run_s(&w, 3);
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
    w.true_ms += (uint64_t)DAY_MS;
    run_s(&w, 3);
    check_doubt(&w, KL_CLOCK_AHEAD);
}

/* A step of a second and a drift of 100 ppm are followed, no faster than the slew allows. */
TEST(cluster_clock, followed_slowly)
{
    struct world w;
    uint64_t before;

    make(&w, 3);
    run_s(&w, 5);
    jump(&w, 0, 3, 1000);
    for (int i = 0; i < 5000; i++) {
        before = time_of(&w, 0);
        step(&w);
        CHECK(time_of(&w, 0) - before <= STEP_MS + 2);
        check_doubt(&w, KL_CLOCK_SURE);
    }
    CHECK(error_of(&w, 0) > 970 && error_of(&w, 0) <= 1025);
    for (size_t i = 0; i < w.n; i++) {
        w.m[i].rate_ppm = 100;
    }
    for (int i = 0; i < 100; i++) {
        run_s(&w, 100);
        check_doubt(&w, KL_CLOCK_SURE);
    }
    CHECK(error_of(&w, 0) > 1900); /* the time has followed the drifting clocks */
}

/* Repeated clock steps just below the jump limit advance the time no faster than the slew rate. */
TEST(cluster_clock, steps_gain_little)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    for (int i = 0; i < 1000; i++) {
        jump(&w, 0, 3, 9000);
        run_s(&w, 10);
        CHECK(error_of(&w, 1) <= (i + 2) * 10 + 25);
    }
}

/* A node's time is never behind the timestamp of its last log entry. */
TEST(cluster_clock, log_is_ahead)
{
    struct world w;

    make(&w, 3);
    run_s(&w, 5);
    log_entry(&w, w.true_ms + (uint64_t)DAY_MS);
    step(&w);
    CHECK(error_of(&w, 0) > DAY_MS - 1000);
    check_doubt(&w, KL_CLOCK_BEHIND);
}

/* A reading with a long round trip neither replaces a more precise one nor hides a jump. */
TEST(cluster_clock, slow_answers)
{
    struct kl_clock_reading r = {.node_id = 2, .wall_ms = START_MS, .mono_us = 1000000000u};
    struct kl_cluster_clock *c;
    struct world w;
    int64_t ms = 0;

    make(&w, 3);
    c = &w.m[0].clock;
    r.round_trip_us = 2000;
    kl_cluster_clock_hear(c, &r);
    kl_cluster_clock_look(c, r.mono_us, START_MS, 0);
    kl_cluster_clock_look(c, r.mono_us + 3000000, START_MS + 3000, 0);
    r.mono_us += 3000000;
    r.wall_ms += 5; /* as if it had been on its way back for most of the four seconds */
    r.round_trip_us = 4000000;
    kl_cluster_clock_hear(c, &r);
    CHECK(kl_cluster_clock_offset(c, 1, &ms));
    CHECK(ms > -5 && ms < 5);
    r.wall_ms = START_MS + 100000;
    kl_cluster_clock_hear(c, &r);
    CHECK(kl_cluster_clock_offset(c, 1, &ms));
    CHECK(ms > 94000 && ms < 98000);
}

/* Readings are ignored if they come from a non-member or the node itself, took too long, or hold
 * impossible values. */
TEST(cluster_clock, readings_refused)
{
    struct world w;
    struct kl_clock_reading r = {.node_id = 2, .wall_ms = START_MS, .mono_us = 1000000000u};
    struct kl_cluster_clock *c = &w.m[0].clock;
    struct kl_clock_reading bad;

    make(&w, 3);
    bad = r;
    bad.node_id = 9;
    kl_cluster_clock_hear(c, &bad);
    bad.node_id = 1;
    kl_cluster_clock_hear(c, &bad);
    bad = r;
    bad.round_trip_us = KL_CLOCK_ROUND_TRIP_MS * 1000u + 1;
    kl_cluster_clock_hear(c, &bad);
    bad = r;
    bad.wall_ms = UINT64_MAX;
    kl_cluster_clock_hear(c, &bad);
    bad = r;
    bad.time_ms = UINT64_MAX;
    kl_cluster_clock_hear(c, &bad);
    bad = r;
    bad.lead_ms = INT64_MIN;
    kl_cluster_clock_hear(c, &bad);
    bad.lead_ms = INT64_MAX;
    kl_cluster_clock_hear(c, &bad);
    /* the node's own wall clock is impossible too */
    kl_cluster_clock_look(c, 1000000000u, UINT64_MAX, 0);
    CHECK_EQ(c->heard_n, 1);
    kl_cluster_clock_hear(c, &r);
    kl_cluster_clock_look(c, 1000000000u, START_MS, 0);
    CHECK_EQ(c->heard_n, 2);
}

/* With a minority of wrong clocks, restarts and partitions, no node's time runs more than a second
 * ahead or steps back by more than 30 ms. */
TEST(cluster_clock, random_minority)
{
    uint64_t seed = test_seed() | 1;
    uint64_t last[NODES] = {0};
    struct world w;

    make(&w, 5);
    run_s(&w, 5);
    for (int i = 0; i < 20000; i++) {
        uint64_t x = test_random(&seed);
        size_t node = (size_t)(x >> 8) % w.n;

        if (x % 97 == 0) { /* nodes 0 and 1 have bad clocks */
            w.m[node % 2].off_ms = (int64_t)((x >> 16) % 400) * DAY_MS - 200 * DAY_MS;
        } else if (x % 101 == 0) {
            begin(&w, node);
        } else if (x % 103 == 0) {
            w.cut[node] = !w.cut[node];
        }
        step(&w);
        for (size_t k = 0; k < w.n; k++) {
            if (w.m[k].clock.settled) {
                CHECK(error_of(&w, k) <= 1000);
                log_entry(&w, time_of(&w, k));
                CHECK(time_of(&w, k) + 30 >= last[k]);
                last[k] = time_of(&w, k);
            }
        }
    }
}

/* The required majority follows membership changes, and readings of remaining members are kept. */
TEST(cluster_clock, members_change)
{
    static const uint64_t two[] = {2, 1};
    static const uint64_t four[] = {1, 2, 3, 4};
    struct kl_cluster_clock *c;
    struct world w;

    make(&w, 5);
    run_s(&w, 20);
    for (size_t i = 2; i < 5; i++) {
        w.m[i].up = false;
    }
    run_s(&w, 60);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_FEW);
    for (size_t i = 0; i < 2; i++) {
        kl_cluster_clock_members(&w.m[i].clock, two, 2);
    }
    run_s(&w, 5);
    c = &w.m[0].clock;
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_SURE);
    CHECK_EQ(doubt_of(&w, 1), KL_CLOCK_SURE);
    CHECK_EQ(kl_cluster_clock_majority(c), 2);
    CHECK_EQ(c->nodes[c->self].node_id, 1);
    CHECK(llabs(error_of(&w, 0)) < 1000);
    kl_cluster_clock_members(c, four, 4);
    CHECK_EQ(kl_cluster_clock_majority(c), 3);
    CHECK(c->nodes[1].heard && !c->nodes[2].heard);
    run_s(&w, 5);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_FEW);
    w.m[2].up = true;
    run_s(&w, 5);
    CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_SURE);
}

/* A reading that arrives between two looks does not make the node's offset unknown. */
TEST(cluster_clock, offset_between_looks)
{
    struct world w;
    int64_t ms = 0;

    make(&w, 3);
    run_s(&w, 5);
    w.m[0].mono_us += 50000;
    exchange(&w);
    CHECK(kl_cluster_clock_offset(&w.m[0].clock, 1, &ms));
}

static void check_calendar(const struct world *w, int64_t error_ms)
{
    for (size_t i = 0; i < w->n; i++) {
        const uint64_t ms = kl_cluster_clock_calendar_ms(&w->m[i].clock, w->m[i].mono_us);

        CHECK(!w->m[i].up || llabs((int64_t)(ms - w->true_ms) - error_ms) < 50);
    }
}

/* The calendar time follows the majority in both directions, whatever the cluster time does. */
TEST(cluster_clock, calendar_follows_the_majority)
{
    struct world w;

    restart_all(&w, 10 * DAY_MS, 0);
    check_doubt(&w, KL_CLOCK_GAP);
    check_calendar(&w, 0);
    jump(&w, 0, 2, DAY_MS);
    run_s(&w, 2);
    check_calendar(&w, DAY_MS);
    jump(&w, 1, 2, -DAY_MS);
    run_s(&w, 2);
    check_calendar(&w, 0);
    /* The wrong clock decides nothing when it is one of two, nor on its own isolated node. */
    w.m[2].up = false;
    jump(&w, 0, 1, -2 * DAY_MS);
    run_s(&w, 20);
    check_calendar(&w, 0);
    w.cut[0] = true;
    run_s(&w, 20);
    check_calendar(&w, 0);
}

/* Two empty nodes are a majority before they meet the restored node, but supply no time. */
TEST(cluster_clock, empty_nodes_end_no_hold)
{
    struct world w;

    make(&w, 3);
    w.true_ms += 10 * (uint64_t)DAY_MS;
    w.m[1].entry_ms = w.m[2].entry_ms = 0;
    w.cut[0] = true;
    run_s(&w, 10);
    w.cut[0] = false;
    run_s(&w, 5);
    log_entry(&w, w.m[0].entry_ms);
    run_s(&w, 5);
    for (size_t i = 0; i < w.n; i++) {
        CHECK(doubt_of(&w, i) != KL_CLOCK_SURE && error_of(&w, i) < -9 * DAY_MS);
    }
}

/* The nodes of a new cluster have a time for their first entry, and are sure of it afterwards. */
TEST(cluster_clock, new_cluster)
{
    struct world w;

    make(&w, 3);
    w.m[0].entry_ms = w.m[1].entry_ms = w.m[2].entry_ms = 0;
    run_s(&w, 1);
    check_right(&w, 25);
    log_entry(&w, time_of(&w, 0));
    step(&w);
    check_doubt(&w, KL_CLOCK_SURE);
}

TEST(cluster_clock, restart_ends_no_stored_hold)
{
    struct world w;

    make(&w, 3);
    log_entry(&w, w.true_ms);
    jump(&w, 0, 3, 2 * DAY_MS);
    w.lag_ms = 2 * DAY_MS;
    run_s(&w, 5);
    check_doubt(&w, KL_CLOCK_GAP);
    check_right(&w, 10000);
}

/* A node whose data is weeks old does not take a short restart for a long outage. */
TEST(cluster_clock, stale_node_sees_no_gap)
{
    struct world w;

    make(&w, 3);
    w.m[0].entry_ms -= 20 * (uint64_t)DAY_MS;
    for (int i = 0; i < 20; i++) {
        step(&w);
        CHECK(doubt_of(&w, 0) != KL_CLOCK_GAP);
    }
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 30);
}

/* A cluster time that is ahead meets the clocks, also under constant writes, and never goes back. */
TEST(cluster_clock, runs_slower_while_ahead)
{
    struct world w;

    restart_all(&w, 1000, 100000);
    jump(&w, 0, 3, -100000);
    run_s(&w, 100);
    CHECK(error_of(&w, 0) > 99000); /* The rate is fixed below feature level 18. */
    w.adjustable = true;
    CHECK_OK(kl_cluster_clock_confirm(&w.m[0].clock, w.m[0].mono_us, 0, false));
    for (int i = 0; i < 1010 * (1000 / STEP_MS); i++) {
        const uint64_t before_ms = time_of(&w, 0);

        log_entry(&w, kl_cluster_clock_time_ms(&w.m[0].clock, w.m[0].mono_us + STEP_MS * 999u));
        step(&w);
        CHECK(time_of(&w, 0) >= before_ms + STEP_MS * 9 / 10 - 2);
        CHECK_EQ(doubt_of(&w, 0), KL_CLOCK_SURE);
    }
    check_doubt(&w, KL_CLOCK_SURE);
    check_right(&w, 300);
}

/* The time that is lost under slow clocks needs no operator, and is not made up with a jump. */
TEST(cluster_clock, slowed_by_mistake)
{
    struct world w;

    make(&w, 3);
    w.adjustable = true;
    run_s(&w, 5);
    w.cut[2] = true;
    run_s(&w, 15);
    jump(&w, 0, 3, -DAY_MS);
    run_s(&w, 300);
    w.cut[2] = false;
    run_s(&w, 3);
    CHECK(llabs(error_of(&w, 2) - error_of(&w, 0)) <= 1100);
    jump(&w, 0, 3, DAY_MS);
    run_s(&w, 3);
    check_doubt(&w, KL_CLOCK_SURE);
    CHECK(error_of(&w, 0) < -29000);
    run_s(&w, 32000);
    check_right(&w, 300);
}

/* A node that starts with a slow clock beside one running node takes that node's calendar time. */
TEST(cluster_clock, calendar_of_a_starting_node)
{
    struct world w;

    restart_all(&w, 10 * DAY_MS, 0);
    w.lag_ms = 10 * DAY_MS;
    w.m[2].up = false;
    run_s(&w, 3000);
    jump(&w, 1, 2, -1800000);
    begin(&w, 1);
    run_s(&w, 5);
    check_calendar(&w, 0);
}
