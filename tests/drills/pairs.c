/*
 * Runs one round with two faults: the second begins up to 4 s after the first, and they are repaired
 * one after the other. A fault only declares its damage. This file applies the sum of both, so that
 * repairing one fault never ends the other.
 *
 * The first repair comes after 12 s, and the second 4 s later. While a majority fails to serve,
 * each repair waits for up to 45 s more, so that it does not hide the outage. Within two minutes of
 * the last repair, all nodes must vote and have caught up, the serving nodes must be ready, and all
 * streams must write.
 *
 * The changes of withdrawals.h begin after the second fault, and are checked at each repair.
 */
#include "tests/drills/dns.h"
#include "tests/drills/faults.h"
#include "tests/drills/pauses.h"
#include "tests/drills/slow_disk.h"
#include "tests/drills/withdrawals.h"
#include "tests/lib/test.h"

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

enum {
    TICK_MS = 400,
    STAGGER_MS = 4000,
    BOTH_MS = 12000, /* Longer than a call's deadline. */
    ONE_MS = 4000,
    SERVICE_MS = 45000, /* The longest that a repair waits for the end of an outage. */
    STATUS_MS = 3000,
    SYNC_MS = 450,
    DELAY_MS = 80, /* Nodes count as connected up to a round trip of 200 ms. */
    LONG_DELAY_MS = 600,
    LOSS_PPM = 50000,
    HEAVY_LOSS_PPM = 200000,
    NARROW_KBIT = 128,
    JUMBO_BYTES = 8500,
    LARGE_BYTES = 1000,
    BUNDLE_LEN = 10000,
    BUNDLE_MS = 3000,
    BUNDLE_PAUSE_MS = 400
};

struct pair_round {
    struct drill *d;
    uint64_t random;
    struct injection faults[2];
    struct damage applied;
    struct withdrawals *withdrawals;
};

/* A thread that writes values that fill a jumbo frame, because those of the streams are small. */
struct bundler {
    struct kluis_client *client;
    const char *vault;
    atomic_bool stop;
    pthread_t thread;
};

/* ---- applying the damage ---- */

static bool has(const struct damage *damage, enum harm harm, unsigned bit)
{
    return (damage->of[harm] >> bit & 1) != 0;
}

static unsigned without_dns(const struct damage *damage)
{
    return damage->of[HARM_DNS_SILENT] | damage->of[HARM_DNS_FAILING];
}

/* A node that starts knows no addresses yet, and needs dozens of syncs before it is unsealed. */
static unsigned hard_to_start(const struct damage *damage)
{
    return without_dns(damage) | damage->of[HARM_DISK_SLOW];
}

static void apply_to_wire(const struct drill *d, const struct damage *all, unsigned w)
{
    const unsigned delay_ms = has(all, HARM_DELAY, w) ? DELAY_MS : d->delay_ms;
    const int loss_ppm = has(all, HARM_LOSS, w) ? LOSS_PPM : 0;
    const int mtu = has(all, HARM_NO_JUMBO, w) ? JUMBO_BYTES : 0;

    site_rule("%s %s down=%d delay_us=%u loss_ppm=%d kbit=%d mtu=%d", site_name(w / SITES),
              site_name(w % SITES), has(all, HARM_CUT, w),
              (has(all, HARM_LONG_DELAY, w) ? LONG_DELAY_MS : delay_ms) * 1000,
              has(all, HARM_HEAVY_LOSS, w) ? HEAVY_LOSS_PPM : loss_ppm,
              has(all, HARM_NARROW, w) ? NARROW_KBIT : 0,
              has(all, HARM_NO_LARGE, w) ? LARGE_BYTES : mtu);
}

static void apply_to_node(struct pair_round *r, struct damage *all, unsigned n)
{
    struct drill *d = r->d;
    const uint32_t sync_ms = has(all, HARM_DISK_SLOW, n) ? SYNC_MS : 0;

    drill_disk_delay(n, has(all, HARM_DISK_HUNG, n) ? SLOW_DISK_HUNG : sync_ms);
    /* A node frees space, so its disk is filled again at each tick. */
    if (has(all, HARM_DISK_FULL, n)
            ? !drill_disk_fill(d, n)
            : has(&r->applied, HARM_DISK_FULL, n) && !drill_disk_free(d, n)) {
        drill_broken(d, "cannot resize the disk of n%u", n + 1);
    }
    if (has(all, HARM_CLOCK, n) != has(&r->applied, HARM_CLOCK, n)) {
        cluster_set_clock(d->cluster, n, has(all, HARM_CLOCK, n) ? "+100d" : "+0");
    }
    if (has(all, HARM_KILLED, n)) {
        if (cluster_pid(d->cluster, n) != 0 && !cluster_running(d->cluster, n)) {
            drill_broken(d, "n%u ended by itself", n + 1);
        }
        cluster_kill(d->cluster, n);
    } else if (cluster_pid(d->cluster, n) == 0 && (damage_stopped(all) >> n & 1) == 0) {
        cluster_start(d->cluster, n);
        all->of[HARM_STARTING] |= hard_to_start(all) & 1u << n;
    }
    if (has(all, HARM_PAUSED, n) != has(&r->applied, HARM_PAUSED, n) &&
        !has(all, HARM_MACHINE_PAUSED, n)) {
        cluster_signal(d->cluster, n, has(all, HARM_PAUSED, n) ? SIGSTOP : SIGCONT);
    }
}

static void note_phase(struct drill *d, struct drill_phase p)
{
    const struct drill_phase *last = d->phases_n == 0 ? NULL : &d->phases[d->phases_n - 1];

    if (d->phases_n < DRILL_EVENTS_MAX &&
        (last == NULL || last->majority != p.majority || last->split != p.split)) {
        d->phases[d->phases_n++] = p;
        drill_event(d, "%s majority exists%s", p.majority ? "a" : "no",
                    p.split ? ", and the regions are split" : "");
    }
}

static void apply(struct pair_round *r)
{
    struct damage all = r->faults[0].damage;

    damage_add(&all, &r->faults[1].damage);
    all.of[HARM_STARTING] = r->applied.of[HARM_STARTING] & hard_to_start(&all);
    /* One signal resumes both the process and the machine, so it waits for the later repair. */
    all.of[HARM_MACHINE_PAUSED] |= r->applied.of[HARM_MACHINE_PAUSED] & all.of[HARM_PAUSED];
    dns_fail(all.of[HARM_DNS_SILENT], all.of[HARM_DNS_FAILING]);
    /* The wires come first, so that a site without power sends no last packet. */
    for (unsigned w = 0; w < WIRES && memcmp(&all, &r->applied, sizeof all) != 0; w++) {
        apply_to_wire(r->d, &all, w);
    }
    pauses_set(r->d, all.of[HARM_MACHINE_PAUSED]);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        apply_to_node(r, &all, n);
    }
    r->applied = all;
    note_phase(r->d, damage_phase(&all, harness_now_us()));
}

/* ---- the steps of a round ---- */

static unsigned draw(struct pair_round *r, unsigned n)
{
    return (unsigned)(test_random(&r->random) >> 32) % n;
}

static void tick(struct pair_round *r)
{
    for (size_t i = 0; i < 2; i++) {
        struct injection *in = &r->faults[i];

        if (in->working && harness_now_us() >= in->due_us &&
            in->fault->proceed(r->d, in, &r->applied)) {
            in->working = false;
            drill_event(r->d, "%s has taken its last step", in->fault->name);
        }
        apply(r);
    }
    harness_sleep_ms(TICK_MS);
}

static void pass(struct pair_round *r, unsigned ms)
{
    for (const uint64_t until = harness_now_us() + ms * 1000ULL; harness_now_us() < until;) {
        tick(r);
    }
}

/* Keeps the damage for a time, and then for as long as a majority fails to serve. A repair would
 * otherwise hide the length of that outage. */
static void hold(struct pair_round *r, unsigned ms)
{
    uint64_t since_us;

    pass(r, ms - TICK_MS);
    since_us = harness_now_us();
    do {
        tick(r);
    } while (r->d->phases[r->d->phases_n - 1].majority &&
             !drill_wrote_since(r->d, since_us, r->d->phases[r->d->phases_n - 1].split) &&
             harness_now_us() < since_us + SERVICE_MS * 1000ULL);
}

static void inject(struct pair_round *r, unsigned i)
{
    const struct fault_kind *f = r->d->faults[i];
    struct injection *in = &r->faults[i];

    *in = (struct injection){.fault = f, .damage = f->damage, .working = f->proceed != NULL};
    if (f->victim == VICTIM_AS_GIVEN) {
        drill_event(r->d, "%s begins", f->name);
    } else {
        /* At the start of a round, the first node of each region leads. */
        const unsigned node =
            f->victim == VICTIM_LEADER ? 2 * draw(r, DRILL_VAULTS) : draw(r, SITE_NODES);

        for (unsigned harm = 0; harm < HARMS; harm++) {
            in->damage.of[harm] &= 1u << node;
        }
        drill_event(r->d, "%s begins at n%u", f->name, node + 1);
    }
    apply(r);
}

/* Ends the damage that a fault declares. Its procedure continues. */
static void repair(struct pair_round *r, unsigned i)
{
    struct injection *in = &r->faults[i];

    for (unsigned harm = 0; harm < HARMS; harm++) {
        in->damage.of[harm] &= ~in->fault->damage.of[harm];
    }
    drill_event(r->d, "%s ends", in->fault->name);
    withdrawals_ask(r->withdrawals);
    apply(r);
    withdrawals_check(r->withdrawals);
}

/* Returns what keeps the cluster from being whole, or NULL. */
static const char *lacking(struct pair_round *r, uint64_t since_us)
{
    struct drill *d = r->d;

    if (r->faults[0].working || r->faults[1].working) {
        return "a procedure cannot finish";
    }
    if (drill_probe(d, "/readyz") != (1u << DRILL_SERVING_NODES) - 1) {
        return "a node is unready";
    }
    for (uint32_t g = 0; g < DRILL_GROUPS; g++) {
        if (!cluster_all_voters(d->cluster, d->client, g, 0)) {
            return "a node does not vote";
        }
    }
    if (!drill_settled(d, STATUS_MS)) {
        return "a node has not caught up";
    }
    return drill_wrote_since(d, since_us, false) ? NULL : "a client cannot write";
}

static void recover(struct pair_round *r)
{
    const uint64_t since_us = harness_now_us();
    const char *lack;

    do {
        tick(r);
        lack = lacking(r, since_us);
        r->d->cost.recovery_ms = (harness_now_us() - since_us) / 1000;
    } while (lack != NULL && r->d->cost.recovery_ms < DRILL_RECOVERY_MS);
    if (lack != NULL) {
        drill_broken(r->d, "%d s after the repair, %s", DRILL_RECOVERY_MS / 1000, lack);
    }
}

static void *write_bundles(void *arg)
{
    static const char value[BUNDLE_LEN] = "bundle";
    struct bundler *b = arg;

    for (; !atomic_load(&b->stop); harness_sleep_ms(BUNDLE_PAUSE_MS)) {
        (void)kluis_secret_set(b->client, b->vault, DRILL_BUNDLE_NAME, value, sizeof value, NULL,
                               BUNDLE_MS, NULL);
    }
    return NULL;
}

static void run_pair(struct drill *d)
{
    struct pair_round r = {.d = d, .random = d->seed << 1 | 1};
    struct bundler bundlers[DRILL_VAULTS];
    unsigned last = draw(&r, 2);

    for (unsigned v = 0; v < DRILL_VAULTS; v++) {
        bundlers[v] = (struct bundler){.client = cluster_client(d->cluster), .vault = d->vaults[v]};
        if (pthread_create(&bundlers[v].thread, NULL, write_bundles, &bundlers[v]) != 0) {
            (void)fprintf(stderr, "drill: cannot start a thread\n");
            exit(1);
        }
    }
    /* DNS matters when nodes connect again, so its failure outlasts the other fault. */
    last = without_dns(&d->faults[1 - last]->damage) != 0 ? 1 - last : last;
    r.withdrawals = withdrawals_new(d, site_name(SITE_WEST), DRILL_ALL_NODES);
    inject(&r, 0);
    pass(&r, draw(&r, STAGGER_MS));
    inject(&r, 1);
    withdrawals_begin(r.withdrawals);
    hold(&r, BOTH_MS);
    repair(&r, 1 - last);
    hold(&r, ONE_MS);
    repair(&r, last);
    pauses_correct_clocks();
    recover(&r);
    withdrawals_end(r.withdrawals);
    d->cost.dns_failures = dns_take_failures();
    for (unsigned v = 0; v < DRILL_VAULTS; v++) {
        atomic_store(&bundlers[v].stop, true);
        (void)pthread_join(bundlers[v].thread, NULL);
        kluis_close(bundlers[v].client);
    }
}

void drill_choose_pair(struct drill *d, const struct fault_kind *const given[2])
{
    if (given[0] == NULL) {
        faults_deal(d->seed, d->round, d->faults);
    } else {
        memcpy(d->faults, given, sizeof d->faults);
    }
    d->seed = (d->seed + d->round - 2) % UINT32_MAX + 1; /* The values that --seed accepts. */
    d->delay_ms = d->seed * 7 % 16;
    (void)snprintf(d->pair_name, sizeof d->pair_name, "%s+%s", d->faults[0]->name,
                   d->faults[1]->name);
    d->pair_kind = (struct drill_kind){.name = d->pair_name,
                                       .what = "Two faults overlap.",
                                       .run = run_pair,
                                       .no_writes_max_ms = DRILL_TARGET_MS,
                                       .no_reads_max_ms = DRILL_TARGET_MS};
    d->kind = &d->pair_kind;
}
