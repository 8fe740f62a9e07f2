/*
 * Injects crashes, stops, pauses, partitions, network and disk faults, and clock jumps. Each fault
 * event schedules the next one. After plan.fault_us everything is repaired and no more faults
 * occur.
 */
#include "tests/sim/regions.h"

#include <assert.h>
#include <inttypes.h>

enum fault {
    FAULT_DRAW, /* the next fault */
    FAULT_END_CUTS,
    FAULT_END_WEATHER,
    FAULT_END_DISK,
    FAULT_END_STALLS,
    FAULT_FLAP_OFF,
    FAULT_FLAP_TURN,
    FAULT_FLAP_BACK,
    FAULT_TOGETHER,
    FAULT_KILL,
    FAULT_AIMED,
    FAULT_END_TOGETHER,
    FAULT_CUTS,
    FAULT_RESUME,
};

struct sim_faults {
    uint64_t mean_us;  /* between two troubles */
    uint64_t flapping; /* a node; 0 = none */
    unsigned flap_group;
    unsigned paused; /* a bit for each node whose machine was paused last */
    uint64_t paused_until_us;
};

static void schedule(struct sim_world *w, enum fault what, uint64_t node, uint64_t delay_us)
{
    struct sim_event *e = sim_schedule(w, SIM_EV_FAULT, NULL, delay_us);

    e->a = what;
    e->b = node;
}

static void draw_later(struct sim_world *w)
{
    schedule(w, FAULT_DRAW, 0, sim_skewed(&w->rng, 1, 4 * w->faults->mean_us));
}

void sim_faults_init(struct sim_world *w)
{
    w->faults = sim_zalloc(&w->heap, sizeof *w->faults);
    w->faults->mean_us = sim_range(&w->rng, 200, 2500) * SIM_MS;
    for (unsigned i = 0; i < w->plan.voters; i++) {
        struct sim_event *e;

        w->nodes[i].wanted = true;
        w->nodes[i].member = true;
        w->nodes[i].exists = true;
        e = sim_schedule(w, SIM_EV_NODE_START, NULL, sim_below(&w->rng, 300 * SIM_MS));
        e->a = w->nodes[i].id;
    }
    sim_members_init(w);
    if (w->plan.together) {
        schedule(w, FAULT_TOGETHER, 0, 0);
    } else if (w->plan.cuts) {
        schedule(w, FAULT_CUTS, 0, 0);
    } else {
        draw_later(w);
    }
}

void sim_faults_done(struct sim_world *w)
{
    sim_members_done(w);
    sim_free(w->faults);
}

static struct sim_node *any_node(struct sim_world *w)
{
    struct sim_node *n;

    do {
        n = &w->nodes[sim_below(&w->rng, SIM_NODES_DRAWN)];
    } while (!n->exists);
    return n;
}

/* Picks a node, preferably a leader, because faults there have the most effect. */
static struct sim_node *any_leader(struct sim_world *w)
{
    for (unsigned i = 0; i < SIM_NODES_DRAWN && sim_chance(&w->rng, 900); i++) {
        struct sim_node *n = &w->nodes[i];

        for (unsigned g = 0; n->up && g < w->plan.groups; g++) {
            const struct raft *raft = n->replicas[g].io.data;

            if (n->replicas[g].group != NULL && !n->closing && !n->replicas[g].closing &&
                raft != NULL && raft->state == RAFT_LEADER && sim_chance(&w->rng, 600)) {
                return n;
            }
        }
    }
    return any_node(w);
}

/* ---- the network ---- */

static void cut_sides(struct sim_world *w, unsigned side, bool one_way)
{
    for (uint64_t a = 1; a <= SIM_NODES_DRAWN; a++) {
        for (uint64_t b = 1; b <= SIM_NODES_DRAWN; b++) {
            if (a != b && (side >> a & 1) != 0 && (side >> b & 1) == 0) {
                sim_net_cut(w, a, b, true);
                if (!one_way) {
                    sim_net_cut(w, b, a, true);
                }
            }
        }
    }
}

static void partition(struct sim_world *w)
{
    uint64_t a = any_leader(w)->id;
    uint64_t b = any_node(w)->id;
    bool one_way = sim_chance(&w->rng, 300);

    w->stats.cuts++;
    switch (sim_below(&w->rng, 4)) {
    case 0: /* one node alone */
        sim_say(w, "n%" PRIu64 " is cut off%s", a, one_way ? " (one way)" : "");
        cut_sides(w, 1u << a, one_way);
        break;
    case 1: /* two sides, any two */
        sim_say(w, "the network splits%s", one_way ? " (one way)" : "");
        cut_sides(w, (unsigned)sim_random(&w->rng) & 0x1fe, one_way);
        break;
    case 2: /* one link, one direction */
        if (a != b) {
            sim_say(w, "n%" PRIu64 " no longer reaches n%" PRIu64, a, b);
            sim_net_cut(w, a, b, true);
        }
        break;
    default: /* one link */
        if (a != b) {
            sim_say(w, "n%" PRIu64 " and n%" PRIu64 " lose each other", a, b);
            sim_net_cut(w, a, b, true);
            sim_net_cut(w, b, a, true);
        }
        break;
    }
    schedule(w, FAULT_END_CUTS, 0, sim_skewed(&w->rng, 50 * SIM_MS, 12 * SIM_S));
}

static void weather(struct sim_world *w)
{
    unsigned loss = (unsigned)sim_skewed(&w->rng, 10, 400);
    unsigned jitter = (unsigned)sim_skewed(&w->rng, SIM_MS, 300 * SIM_MS);

    sim_say(w, "the network turns bad: %u per 1,000 lost, up to %u us late", loss, jitter);
    sim_net_weather(w, w->plan.latency_us, jitter, loss);
    schedule(w, FAULT_END_WEATHER, 0, sim_skewed(&w->rng, 100 * SIM_MS, 6 * SIM_S));
}

/*
 * Stages a failed leadership transfer. In a quiet cluster, the target is cut off before it can
 * request votes, and the others continue without it. The partition then moves, so that the target
 * reaches a follower of the new leader while that leader is isolated. Clients resume at this
 * moment.
 */
static uint64_t elections(struct sim_world *w, unsigned from, unsigned to)
{
    return sim_range(&w->rng, from, to) * w->plan.election_ms * SIM_MS / 10;
}

static void flap(struct sim_world *w)
{
    struct sim_faults *f = w->faults;

    if (f->flapping != 0) {
        return;
    }
    f->flapping = 1;
    f->flap_group = (unsigned)sim_below(&w->rng, w->plan.groups);
    w->quiet_until_us = w->now_us + 60 * SIM_S;
    schedule(w, FAULT_FLAP_OFF, 0, sim_range(&w->rng, 200, 800) * SIM_MS);
}

static void flap_end(struct sim_world *w)
{
    w->faults->flapping = 0;
    w->quiet_until_us = 0;
}

static void flap_off(struct sim_world *w)
{
    struct sim_replica *leader = sim_leader(w, w->faults->flap_group);
    uint64_t to;

    if (leader == NULL) {
        flap_end(w);
        return;
    }
    to = leader->node->id % w->plan.voters + 1;
    w->faults->flapping = to;
    w->stats.flaps++;
    sim_hand_over(w, leader, to);
    cut_sides(w, 1u << to, true); /* the target receives the transfer but cannot request votes */
    schedule(w, FAULT_FLAP_TURN, 0, elections(w, 15, 50));
}

/* The two that do not lead; false: it is not so. */
static bool flap_others(struct sim_world *w, uint64_t *leads, uint64_t *hears)
{
    const struct sim_replica *leader = sim_leader(w, w->faults->flap_group);

    if (leader == NULL || leader->node->id == w->faults->flapping || leader->node->id > 3) {
        return false;
    }
    *leads = leader->node->id;
    *hears = 6 - *leads - w->faults->flapping; /* of 1, 2 and 3 */
    return true;
}

static void flap_turn(struct sim_world *w)
{
    uint64_t leads = 0;
    uint64_t hears = 0;

    if (!flap_others(w, &leads, &hears)) {
        flap_end(w);
        schedule(w, FAULT_END_CUTS, 0, 0);
        return;
    }
    sim_net_cut(w, leads, w->faults->flapping, true);
    sim_net_cut(w, w->faults->flapping, hears, false);
    schedule(w, FAULT_FLAP_BACK, 0, elections(w, 0, 15));
}

static void flap_back(struct sim_world *w)
{
    uint64_t leads = 0;
    uint64_t hears = 0;

    if (flap_others(w, &leads, &hears)) {
        sim_say(w, "n%" PRIu64 ", which leads, is cut off", leads);
        sim_net_cut(w, leads, hears, true);
        sim_net_cut(w, hears, leads, true);
    }
    flap_end(w);
    schedule(w, FAULT_END_CUTS, 0, elections(w, 20, 40));
}

/* A whole region: its power, or its lines. */
static void lose_region(struct sim_world *w)
{
    static const uint8_t regions[] = {KL_DISTANCE_HOME, KL_DISTANCE_PAIR, KL_DISTANCE_WITNESS};
    const bool named = w->plan.topology; /* `which` is then any node of the region */
    uint8_t which = named ? (uint8_t)any_node(w)->id : regions[sim_below(&w->rng, sizeof regions)];
    bool power = w->plan.crashes && sim_chance(&w->rng, 500);
    unsigned side = 0;

    w->stats.region_losses++;
    sim_say(w, "region %u loses its %s", which, power ? "power" : "lines");
    for (uint64_t id = 1; id <= w->plan.nodes; id++) {
        if (named ? w->regions->region_of[id] != w->regions->region_of[which]
                  : sim_distance(id) != which) {
            continue;
        }
        side |= 1u << id;
        if (power && sim_node(w, id)->up) {
            sim_node_crashed(w, sim_node(w, id), true);
        }
    }
    if (!power) {
        cut_sides(w, side, sim_chance(&w->rng, 100));
        schedule(w, FAULT_END_CUTS, 0, sim_skewed(&w->rng, SIM_S, 12 * SIM_S));
    }
}

/* ---- processes ---- */

static void crash(struct sim_world *w)
{
    struct sim_node *n = any_leader(w);

    if (!n->up) {
        return;
    }
    w->stats.crashes++;
    if (sim_chance(&w->rng, 400)) {
        n->crash_after = (unsigned)sim_range(&w->rng, 1, 200);
    } else {
        sim_node_crashed(w, n, sim_chance(&w->rng, 500));
    }
    if (sim_chance(&w->rng, 100)) { /* everybody: the power of the whole site */
        for (unsigned i = 0; i < SIM_NODES_DRAWN; i++) {
            if (w->nodes[i].up) {
                sim_node_crashed(w, &w->nodes[i], true);
            }
        }
    }
}

static void pause_node(struct sim_world *w)
{
    struct sim_node *n = any_leader(w);
    uint64_t us = sim_skewed(&w->rng, 10 * SIM_MS, 8 * SIM_S);

    if (n->up) {
        w->stats.pauses++;
        sim_say(w, "n%" PRIu64 " is paused for %" PRIu64 " ms", n->id, us / SIM_MS);
        /* never shorter than what it is at: its clock must not go back */
        n->resume_us = w->now_us + us > n->resume_us ? w->now_us + us : n->resume_us;
    }
}

/* Pauses one machine or a minority, as a snapshot of virtual machines does. They lose the packets of
 * the others, so after the pause they hear from clients and from each other first. */
static void pause_machines(struct sim_world *w)
{
    const uint64_t us = sim_range(&w->rng, 100 * SIM_MS, 2 * w->plan.view_lease_us);
    const uint64_t count = sim_range(&w->rng, 1, w->plan.voters == 5 ? 2 : 1);
    unsigned side = 0;

    if (w->faults->paused_until_us > w->now_us) {
        return;
    }
    for (uint64_t i = 0; i < count; i++) {
        struct sim_node *n = any_leader(w);

        if (n->up && (side >> n->id & 1) == 0 && n->mono_base_us > us) {
            side |= 1u << n->id;
            sim_pause_machine(n, us);
        }
    }
    w->faults->paused_until_us = w->now_us + us;
    w->faults->paused = side;
    schedule(w, FAULT_RESUME, 0, us - 1);
}

static void resume_machines(struct sim_world *w)
{
    if (w->troubled) {
        cut_sides(w, w->faults->paused, false);
        schedule(w, FAULT_END_CUTS, 0, sim_skewed(&w->rng, SIM_MS, SIM_S));
    }
}

static void stalls(struct sim_world *w)
{
    struct sim_node *n = any_leader(w);

    sim_say(w, "n%" PRIu64 " begins to stall now and then", n->id);
    n->stall_1000 = (unsigned)sim_range(&w->rng, 10, 2000);
    schedule(w, FAULT_END_STALLS, n->id, sim_range(&w->rng, SIM_S, 8 * SIM_S));
}

/* ---- disks and clocks ---- */

static void disk(struct sim_world *w)
{
    struct sim_node *n = any_leader(w);
    uint64_t what = sim_below(&w->rng, 3);

    n->excused = true;
    for (unsigned g = 0; g < w->plan.groups; g++) {
        struct sim_replica *r = &n->replicas[g];

        if (what == 0) {
            r->disk.slow = (unsigned)sim_range(&w->rng, 5, 200);
        } else if (what == 1) {
            sim_disk_set_full(&r->disk, true);
            r->live.full = r->staged.full = true;
            r->live.on_reserve = sim_mix(w->seed + n->id) % 2 == 0;
        } else if (sim_chance(&w->rng, 500)) {
            r->disk.fail_next = true;
        } else {
            r->live.fail_next = true;
        }
    }
    sim_say(w, "n%" PRIu64 "'s disk %s", n->id,
            what == 0   ? "is slow"
            : what == 1 ? "is full"
                        : "fails the next write");
    schedule(w, FAULT_END_DISK, n->id, sim_skewed(&w->rng, 200 * SIM_MS, 8 * SIM_S));
}

/* Makes a node's disk hang, or makes each of its syncs take about half a second. */
static void stall_disk(struct sim_world *w)
{
    struct sim_node *n = any_leader(w);
    const bool hangs = sim_chance(&w->rng, 500);
    const uint64_t sync_us = sim_range(&w->rng, 200, 700) * SIM_MS;
    const uint64_t us = sim_range(&w->rng, SIM_S, 8 * SIM_S);

    n->excused = true;
    w->stats.hung_disks += hangs;
    for (unsigned g = 0; g < w->plan.groups; g++) {
        struct sim_disk *d = &n->replicas[g].disk;

        d->hung_until_us = hangs ? w->now_us + us : d->hung_until_us;
        d->sync_us = hangs ? d->sync_us : sync_us;
    }
    sim_say(w, "n%" PRIu64 "'s disk %s", n->id, hangs ? "hangs" : "has slow syncs");
    schedule(w, FAULT_END_DISK, n->id, us);
}

static void end_disk(struct sim_world *w, struct sim_node *n)
{
    for (unsigned g = 0; g < w->plan.groups; g++) {
        struct sim_replica *r = &n->replicas[g];

        r->disk.slow = 1;
        r->disk.sync_us = 0;
        r->disk.fail_next = false;
        r->live.fail_next = false;
        r->live.full = r->staged.full = r->live.on_reserve = false;
        sim_disk_set_full(&r->disk, false);
    }
    (void)w;
}

/* At nodes that are a minority of the cluster, whatever happens. */
static void clock_jump(struct sim_world *w)
{
    unsigned minority = (w->plan.voters - 1) / 2;
    struct sim_node *n;
    int64_t ms;

    if (minority == 0) {
        return;
    }
    n = &w->nodes[sim_below(&w->rng, minority)];
    ms = (int64_t)sim_skewed(&w->rng, 100, 100 * KL_DAY_MS);
    n->wall_offset_ms += sim_chance(&w->rng, 500) ? ms : -ms;
    sim_say(w, "n%" PRIu64 "'s wall clock is now %" PRId64 " ms off", n->id, n->wall_offset_ms);
}

static void everywhere(struct sim_world *w)
{
    for (unsigned i = 0; i < SIM_NODES_DRAWN; i++) {
        w->nodes[i].excused = true; /* A node cannot open a replica on a full disk. */
    }
    sim_together_begin(w);
    schedule(w, FAULT_END_TOGETHER, 0, sim_range(&w->rng, 500 * SIM_MS, 4 * SIM_S));
}

/* ---- drawing ---- */

static void draw(struct sim_world *w)
{
    const struct {
        bool on;
        void (*fn)(struct sim_world *w);
        unsigned weight;
    } kinds[] = {
        {w->plan.crashes, crash, 30},
        {w->plan.partitions, partition, 30},
        {w->plan.partitions, weather, 8},
        {w->plan.pauses, pause_node, 15},
        {w->plan.paused, pause_machines, 60},
        {w->plan.stalls, stalls, 8},
        {w->plan.disk_faults, disk, 12},
        {w->plan.disk_faults, stall_disk, 8},
        {w->plan.clock_jumps, clock_jump, 8},
        {w->plan.transfers, sim_transfer, 12},
        {w->plan.regions || (w->plan.topology && w->plan.partitions), lose_region,
         w->plan.topology ? 8 : 20},
        {w->plan.flaps, flap, 20},
        {w->plan.topology && w->plan.disk_faults, everywhere, 6},
    };
    unsigned total = 0;
    unsigned at;

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        total += kinds[i].on ? kinds[i].weight : 0;
    }
    if (total == 0) {
        return;
    }
    at = (unsigned)sim_below(&w->rng, total);
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        unsigned weight = kinds[i].on ? kinds[i].weight : 0;

        if (at < weight) {
            kinds[i].fn(w);
            return;
        }
        at -= weight;
    }
}

static void stop_some(struct sim_world *w)
{
    struct sim_node *n = any_node(w);

    if (w->plan.crashes && n->up && sim_chance(&w->rng, 100)) {
        w->stats.stops++;
        sim_say(w, "n%" PRIu64 " is asked to stop", n->id);
        sim_node_stop(w, n);
    }
}

/* Crashes, isolates or pauses a node, if the run has that kind of fault. */
static void aimed(struct sim_world *w, struct sim_node *n)
{
    const uint64_t what = sim_below(&w->rng, 3);
    const uint64_t us = sim_range(&w->rng, 500 * SIM_MS, 4 * SIM_S);

    if (what == 0 && w->plan.crashes) {
        w->stats.crashes++;
        sim_node_crashed(w, n, sim_chance(&w->rng, 500));
    } else if (what == 1 && w->plan.partitions) {
        w->stats.cuts++;
        sim_say(w, "n%" PRIu64 " is cut off", n->id);
        cut_sides(w, 1u << n->id, false);
        schedule(w, FAULT_END_CUTS, 0, us);
    } else if (what == 2 && w->plan.pauses && n->up && n->resume_us < w->now_us + us) {
        w->stats.pauses++;
        sim_say(w, "n%" PRIu64 " is paused for %" PRIu64 " ms", n->id, us / SIM_MS);
        n->resume_us = w->now_us + us;
    }
}

void sim_faults_aim(struct sim_world *w, const struct sim_node *n)
{
    if (w->troubled && !sim_regions_calm(w) && sim_chance(&w->rng, w->regions->aim_1000)) {
        /* The other node may be the one that takes the next step. */
        n = sim_chance(&w->rng, 600) ? n : any_leader(w);
        schedule(w, FAULT_AIMED, n->id, sim_skewed(&w->rng, 0, 8ULL * w->plan.latency_us));
    }
}

void sim_faults_event(struct sim_world *w, struct sim_event *e)
{
    if (!w->troubled && e->a != FAULT_KILL) {
        return;
    }
    switch ((enum fault)e->a) {
    case FAULT_DRAW:
        if (!sim_regions_calm(w)) {
            draw(w);
            stop_some(w);
        }
        draw_later(w);
        break;
    case FAULT_END_CUTS:
        sim_say(w, "the network is whole again");
        sim_net_heal(w);
        break;
    case FAULT_END_WEATHER:
        sim_net_weather(w, w->plan.latency_us, w->plan.jitter_us, w->plan.loss_1000);
        break;
    case FAULT_END_DISK:
        end_disk(w, sim_node(w, e->b));
        break;
    case FAULT_END_STALLS:
        sim_node(w, e->b)->stall_1000 = 0;
        break;
    case FAULT_FLAP_OFF:
        flap_off(w);
        break;
    case FAULT_FLAP_TURN:
        flap_turn(w);
        break;
    case FAULT_FLAP_BACK:
        flap_back(w);
        break;
    case FAULT_TOGETHER:
        schedule(w, FAULT_TOGETHER, 0, sim_together_step(w));
        break;
    case FAULT_RESUME:
        resume_machines(w);
        break;
    case FAULT_CUTS:
        schedule(w, FAULT_CUTS, 0, sim_cuts_step(w));
        break;
    case FAULT_END_TOGETHER:
        sim_together_end(w);
        break;
    case FAULT_AIMED:
        aimed(w, sim_node(w, e->b));
        break;
    case FAULT_KILL:
        sim_node_crashed(w, sim_node(w, e->b), true);
        break;
    }
}

void sim_faults_kill(struct sim_world *w, const struct sim_node *n)
{
    schedule(w, FAULT_KILL, n->id, 0);
}

void sim_faults_end(struct sim_world *w)
{
    sim_say(w, "no more trouble");
    w->troubled = false;
    sim_together_end(w);
    flap_end(w);
    sim_net_heal(w);
    sim_net_weather(w, w->plan.latency_us, w->plan.jitter_us, 0);
    for (unsigned i = 0; i < SIM_NODES_DRAWN; i++) {
        struct sim_node *n = &w->nodes[i];

        n->stall_1000 = 0;
        n->crash_after = 0;
        end_disk(w, n);
    }
}
