/* Starts, stops and crashes simulated nodes, and runs their events. */
#include "tests/sim/regions.h"

#include "common/alloc.h"
#include "server/raft/group/impl.h"
#include "server/raft/group/rounds.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { SCHEDULER_MS = 100, WALL_START_S = 1700000000 };

/* ---- time and chance of a node ---- */

static uint64_t mono_us(void *ctx)
{
    struct sim_node *n = ctx;
    struct sim_world *w = n->w;
    uint64_t now;

    /* A thread may lose the processor anywhere; between reading a clock and acting on it is worst. */
    if (w->current == n && n->stall_1000 != 0 && w->troubled &&
        sim_below(&w->rng, 100000) < n->stall_1000) {
        uint64_t us = sim_skewed(&w->rng, SIM_MS, 4ULL * w->plan.election_ms * SIM_MS);

        sim_say(w, "stalls for %" PRIu64 " us", us);
        n->lag_us += us;
    }
    now = sim_now(w);
    return n->mono_base_us + now + (uint64_t)((int64_t)(now / 1000) * n->rate_ppm / 1000);
}

uint64_t sim_true_wall_ms(const struct sim_world *w)
{
    return (uint64_t)WALL_START_S * 1000 + sim_now(w) / SIM_MS;
}

uint64_t sim_node_wall_ms(struct sim_node *n)
{
    return (uint64_t)((int64_t)sim_true_wall_ms(n->w) + n->wall_offset_ms);
}

static uint64_t wall_ms(void *ctx)
{
    struct sim_node *n = ctx;

    return sim_node_wall_ms(n);
}

static enum kl_status fill(void *ctx, uint8_t *out, size_t n)
{
    struct sim_node *node = ctx;

    for (size_t i = 0; i < n; i++) {
        out[i] = (uint8_t)(sim_random(&node->rng) >> 32);
    }
    return KL_OK;
}

/* ---- the host of a group ---- */

static void host_send(void *ctx, struct kl_group *group, uint64_t to, enum kl_lane lane,
                      struct kl_bytes message)
{
    struct sim_replica *r = ctx;

    (void)group;
    sim_step(r->node->w);
    sim_net_send(r->node->w, r, to, lane, message);
}

static struct sim_event *replica_event(struct sim_replica *r, enum sim_event_kind kind,
                                       uint64_t delay_us)
{
    struct sim_event *e = sim_schedule(r->node->w, kind, r->node, delay_us);

    e->replica = r;
    return e;
}

static void host_post(void *ctx, struct kl_group *group, void (*fn)(void *arg), void *arg)
{
    struct sim_replica *r = ctx;
    struct sim_event *e = replica_event(r, SIM_EV_POST, 1);

    (void)group;
    e->fn = fn;
    e->arg = arg;
}

/* What one WORK event needs to know of its second half. */
struct job {
    void (*done)(void *arg);
    void *arg;
};

static void host_work(void *ctx, struct kl_group *group, void (*work)(void *arg),
                      void (*done)(void *arg), void *arg)
{
    struct sim_replica *r = ctx;
    struct sim_world *w = r->node->w;
    struct sim_event *e = replica_event(r, SIM_EV_WORK, sim_skewed(&w->rng, 10, 20 * SIM_MS));
    struct job job = {done, arg};

    (void)group;
    e->fn = work;
    e->arg = arg;
    sim_event_data(w, e, &job, sizeof job);
}

static void host_wake(void *ctx, struct kl_group *group)
{
    struct sim_replica *r = ctx;

    (void)group;
    if (!r->step_pending) {
        r->step_pending = true;
        (void)replica_event(r, SIM_EV_TURN, sim_below(&r->node->w->rng, 50));
    }
}

static void host_fatal(void *ctx, struct kl_group *group, const char *why)
{
    struct sim_replica *r = ctx;
    struct sim_world *w = r->node->w;

    (void)group;
    sim_say(w, "g%u ends the process: %s", r->group_id, why);
    w->stats.fatals++;
    sim_watch_fatal(w, r, why);
    sim_crash_here(w);
}

/* Only a copy does that, whatever crashes and the network do. */
static void host_outdated(void *ctx, uint64_t node_id, uint64_t asked_us)
{
    const struct sim_replica *r = ctx;

    (void)asked_us;
    sim_fail(r->node->w, "n%" PRIu64 " g%u lacks what it had acknowledged", node_id, r->group_id);
}

static void host_changed(void *ctx, struct kl_group *group)
{
    (void)ctx;
    (void)group;
}

static bool store_on_reserve(void *ctx, struct kl_group *group, struct kl_kv *kv, bool needed)
{
    const struct sim_replica *r = ctx;

    (void)group;
    (void)kv;
    (void)needed;
    return r->live.on_reserve;
}

static enum kl_status store_open(void *ctx, struct kl_group *group, bool staged, struct kl_kv **out)
{
    struct sim_replica *r = ctx;
    struct sim_store *s = staged ? &r->staged : &r->live;

    (void)group;
    sim_step(r->node->w);
    assert(!s->open);
    s->open = true;
    *out = &s->kv;
    return KL_OK;
}

static enum kl_status store_adopt(void *ctx, struct kl_group *group)
{
    struct sim_replica *r = ctx;

    (void)group;
    sim_step(r->node->w);
    sim_say(r->node->w, "g%u adopts the staged state", r->group_id);
    r->node->w->stats.adopted++;
    sim_store_swap(&r->live, &r->staged);
    sim_step(r->node->w);
    return KL_OK;
}

static enum kl_status store_drop_staged(void *ctx, struct kl_group *group)
{
    struct sim_replica *r = ctx;

    (void)group;
    assert(!r->staged.open);
    sim_step(r->node->w);
    sim_store_clear(&r->staged);
    return KL_OK;
}

static void replica_init(struct sim_world *w, struct sim_node *n, struct sim_replica *r,
                         uint16_t group_id)
{
    r->node = n;
    r->group_id = group_id;
    sim_disk_init(&r->disk, w, r);
    sim_store_init(&r->live, w, r, false);
    sim_store_init(&r->staged, w, r, true);
    r->host = (struct kl_group_host){
        .ctx = r,
        .clock = &n->agreed,
        .entropy = &n->entropy,
        .send = host_send,
        .post = host_post,
        .work = host_work,
        .wake = host_wake,
        .fatal = host_fatal,
        .changed = host_changed,
        .outdated = host_outdated,
    };
}

unsigned sim_group_at(struct sim_world *w, uint16_t group_id)
{
    unsigned g = 0;

    while (g < w->plan.groups && w->nodes[0].replicas[g].group_id != group_id) {
        g++;
    }
    if (g == w->plan.groups) {
        assert(w->plan.topology && g < SIM_GROUPS_MAX);
        for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
            replica_init(w, &w->nodes[i], &w->nodes[i].replicas[g], group_id);
        }
        w->plan.groups++;
    }
    return g;
}

void sim_node_init(struct sim_world *w, struct sim_node *n, uint64_t id)
{
    struct sim_rng spare = w->rng;
    struct sim_rng *rng = id <= SIM_NODES_DRAWN ? &w->rng : &spare;
    unsigned g = 0;

    *n = (struct sim_node){.w = w, .id = id};
    if (w->plan.topology) {
        kl_member_address(id, 0, n->address);
    } else {
        (void)snprintf(n->address, sizeof n->address, "10.0.0.%" PRIu64 ":7000", id);
    }
    n->rng.state = sim_random(rng);
    n->mono_base_us = sim_range(rng, 1, 1000) * SIM_S;
    n->rate_ppm = (int64_t)sim_below(rng, 2001) - 1000; /* a bad quartz: 0.1 % */
    n->wall_offset_ms = (int64_t)sim_below(rng, 101) - 50;
    n->clock = (struct kl_clock){n, mono_us, wall_ms};
    n->entropy = (struct kl_entropy){n, fill};
    if (w->plan.directory) {
        replica_init(w, n, &n->replicas[g++], 0);
    }
    if (w->plan.vault) {
        replica_init(w, n, &n->replicas[g++], 1);
    }
    if (w->plan.cuts) {
        replica_init(w, n, &n->replicas[g++], 2);
    }
    assert(g == w->plan.groups);
}

/* ---- starting and ending ---- */

/* 2 + 2 + 1 */
static uint8_t distance(void *ctx, uint16_t group, uint64_t node_id)
{
    const struct sim_node *n = ctx;

    if (n->w->plan.topology) {
        return sim_view_distance(n, group, node_id);
    }
    if (n->w->plan.cuts) {
        return sim_cuts_distance(n->w, group, node_id);
    }
    if (!n->w->plan.regions) {
        return KL_DISTANCE_HOME;
    }
    if (n->w->options.sabotage == SIM_SABOTAGE_ASTRAY && n->id == node_id) {
        return KL_DISTANCE_HOME;
    }
    return sim_distance(node_id);
}

/* A node that comes back has all that it told others, or a real one would not start. */
static void check_promises(struct sim_world *w, struct sim_replica *r)
{
    const struct sim_disk *d = &r->disk;
    const struct kl_logdir_mark *m = &d->mark;

    if (d->term < m->term || (d->term == m->term && m->vote != 0 && d->voted_for != m->vote) ||
        (d->term == m->term && d->next - 1 < m->stored)) {
        sim_fail(w,
                 "n%" PRIu64
                 " g%u comes back with term %llu, vote %llu and log %llu; it had %" PRIu64
                 ", %" PRIu64 " and %" PRIu64,
                 r->node->id, r->group_id, d->term, d->voted_for, d->next - 1, m->term, m->vote,
                 m->stored);
    }
    r->group->io_wrapper.settled = m->settled;
    r->group->io_wrapper.settled_term = m->settled_term;
}

static enum kl_status bootstrap(struct sim_replica *r, unsigned voters)
{
    struct kl_member members[SIM_NODES_MAX];
    size_t members_n = 0;

    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if ((voters >> id & 1) != 0) {
            members[members_n++] = (struct kl_member){id, sim_node(r->node->w, id)->address};
        }
    }
    return kl_group_bootstrap(r->group, members, members_n);
}

void sim_replica_open(struct sim_replica *r, unsigned voters)
{
    struct sim_node *n = r->node;
    struct sim_world *w = n->w;
    struct kl_group_options options = {
        .id = r->group_id,
        .node_id = n->id,
        .address = n->address,
        .dir = "",
        .election_timeout_ms = w->plan.election_ms,
        .tick_ms = w->plan.tick_ms,
        .distance = distance,
        .distance_ctx = n,
        .fitness = n->fitness,
        .rounds = n->rounds,
        .last_chunk_us = &n->last_chunk_us,
        .failback_after_ms = w->plan.failback_ms,
        .log_keep_bytes = w->plan.log_keep_bytes,
        .shred_within_ms = w->plan.shred_ms,
        .seed = (unsigned)sim_random(&n->rng) | 1u,
        .store_open = store_open,
        .store_adopt = store_adopt,
        .store_drop_staged = store_drop_staged,
        .store_on_reserve = store_on_reserve,
    };
    struct kl_scheduler_options scheduler = {
        .clock = &n->agreed, .held = sim_clock_held, .held_ctx = n, .period_ms = SCHEDULER_MS};
    char err[256] = "";
    enum kl_status st;

    r->opened_seq = w->seq;
    sim_disk_io(&r->disk, &r->io);
    st = kl_group_open(&r->host, &options, &r->io, &r->group, err, sizeof err);
    if (st == KL_OK) {
        r->group->io_wrapper.workarounds &= ~w->options.workarounds_off;
        check_promises(w, r);
    }
    if (st == KL_OK && (voters >> n->id & 1) != 0 && r->disk.term == 0) {
        st = bootstrap(r, voters);
    }
    st = st == KL_OK ? kl_group_start(r->group, err, sizeof err) : st;
    if (st != KL_OK && n->excused) {
        sim_say(w, "g%u cannot start on this disk: %s", r->group_id, err);
        sim_crash_here(w);
    }
    if (st == KL_OK && !w->plan.topology) { /* Otherwise the reconciler has a scheduler. */
        scheduler.group = r->group;
        st = kl_scheduler_new(&scheduler, &r->scheduler);
    }
    if (st != KL_OK) {
        sim_fail(w, "n%" PRIu64 " g%u does not start: %s: %s", n->id, r->group_id,
                 kl_status_name(st), err);
    }
}

static void start_inside(struct sim_world *w, struct sim_node *n)
{
    sim_clock_start(n);
    atomic_store(&n->last_chunk_us, 0);
    sim_fitness_start(n);
    sim_rounds_start(n);
    if (w->plan.topology) {
        sim_tasks_start(n);
        return;
    }
    for (unsigned g = 0; g < w->plan.groups && !w->failed; g++) {
        if (!w->plan.cuts) {
            sim_replica_open(&n->replicas[g], (2u << w->plan.voters) - 2);
        } else if ((sim_cuts_voters(w, g) >> n->id & 1) != 0) {
            sim_replica_open(&n->replicas[g], sim_cuts_voters(w, g));
        }
    }
}

void sim_node_start(struct sim_world *w, struct sim_node *n)
{
    if (n->up || !n->wanted) {
        return;
    }
    if (w->now_us < n->acted_us) { /* what it did before it crashed is not in the future */
        sim_schedule(w, SIM_EV_NODE_START, NULL, n->acted_us - w->now_us)->a = n->id;
        return;
    }
    n->exists = true;
    n->up = true;
    n->closing = false;
    n->incarnation++;
    n->resume_us = 0;
    n->lag_us = 0;
    n->crash_after = 0;
    n->reads = 0;
    n->calls = NULL;
    n->work = NULL;
    n->fitness = NULL;
    n->rounds = NULL;
    n->groups_closing = false;
    sim_say(w, "n%" PRIu64 " starts", n->id);
    sim_net_node(w, n->id, true);
    (void)sim_schedule(w, SIM_EV_CLOSED, n, 0)->a; /* a = 0: begin */
}

static void replica_gone(struct sim_replica *r)
{
    r->group = NULL;
    r->scheduler = NULL;
    r->reads = r->errands = 0;
    r->closing = false;
    r->step_pending = false;
    r->steering = false;
    r->led_term = 0;
    r->io.data = NULL;
}

static void node_down(struct sim_world *w, struct sim_node *n)
{
    n->up = false;
    n->closing = false;
    sim_net_node(w, n->id, false);
    if (n->wanted) {
        struct sim_event *e =
            sim_schedule(w, SIM_EV_NODE_START, NULL, sim_skewed(&w->rng, 10 * SIM_MS, 5 * SIM_S));

        e->a = n->id;
    }
}

void sim_node_crashed(struct sim_world *w, struct sim_node *n, bool power)
{
    if (!n->up) {
        return;
    }
    sim_say(w, "n%" PRIu64 " crashes%s", n->id, power ? " with its power" : "");
    for (unsigned g = 0; g < w->plan.groups; g++) {
        struct sim_replica *r = &n->replicas[g];

        sim_disk_crash(&r->disk, &w->rng);
        sim_store_crash(&r->live, &w->rng, power);
        sim_store_crash(&r->staged, &w->rng, power);
        replica_gone(r);
    }
    if (w->options.sabotage == SIM_SABOTAGE_LOST_VOTE) {
        for (unsigned g = 0; g < w->plan.groups; g++) {
            n->replicas[g].disk.voted_for = 0;
        }
    }
    sim_heap_drop(&n->heap);
    if (power) {
        n->mono_base_us = sim_range(&w->rng, 1, 1000) * SIM_S; /* the machine rebooted */
    }
    node_down(w, n);
}

static void group_closed(void *arg)
{
    struct sim_replica *r = arg;

    r->group = NULL;
}

static void close_replica(struct sim_replica *r)
{
    if (r->group == NULL || r->closing) {
        return;
    }
    r->closing = true;
    kl_scheduler_free(r->scheduler);
    r->scheduler = NULL;
    kl_group_close(r->group, group_closed, r);
}

void sim_replica_retire(struct sim_replica *r)
{
    r->closing = true;
    kl_group_retire(r->group, group_closed, r);
}

void sim_replica_closed(struct sim_replica *r)
{
    struct sim_world *w = r->node->w;

    replica_gone(r);
    sim_disk_crash(&r->disk, &w->rng);
    sim_store_crash(&r->live, &w->rng, false);
    sim_store_crash(&r->staged, &w->rng, false);
}

void sim_replica_erase(struct sim_replica *r)
{
    struct sim_world *w = r->node->w;

    assert(r->group == NULL && !r->live.open && !r->staged.open);
    replica_gone(r);
    sim_disk_crash(&r->disk, &w->rng);
    sim_disk_clear(&r->disk);
    sim_store_clear(&r->live);
    sim_store_clear(&r->staged);
}

static bool all_closed(const struct sim_node *n)
{
    for (unsigned g = 0; g < n->w->plan.groups; g++) {
        if (n->replicas[g].group != NULL) {
            return false;
        }
    }
    return true;
}

/* In the node's context. Like a real one, a node first lets its calls end. */
static void stop_inside(struct sim_world *w, struct sim_node *n)
{
    n->closing = true;
    if (w->options.sabotage == SIM_SABOTAGE_LEAK) {
        (void)kl_malloc(10);
    }
    if (n->reads != 0) {
        sim_schedule(w, SIM_EV_CLOSED, n, SIM_MS)->a = 1;
        return;
    }
    n->groups_closing = true;
    for (unsigned g = 0; g < w->plan.groups; g++) {
        close_replica(&n->replicas[g]);
    }
    sim_calls_fail(n);
}

void sim_node_stop(struct sim_world *w, struct sim_node *n)
{
    if (n->up && !n->closing) {
        sim_schedule(w, SIM_EV_CLOSED, n, 0)->a = 1; /* a = 1: stop */
    }
}

/* All groups have closed: the process ends, and everything must have been given back. */
static void stopped(struct sim_world *w, struct sim_node *n)
{
    struct sim_heap *heap = &n->heap;

    sim_say(w, "n%" PRIu64 " has stopped", n->id);
    sim_tasks_free(n);
    kl_rounds_free(n->rounds);
    kl_fitness_free(n->fitness);
    n->fitness = NULL;
    if (heap->blocks != 0) {
        sim_heap_print(heap);
        sim_fail(w, "n%" PRIu64 " stopped and left %zu blocks (%zu bytes) of memory", n->id,
                 heap->blocks, heap->bytes);
    }
    for (unsigned g = 0; g < w->plan.groups; g++) {
        struct sim_replica *r = &n->replicas[g];

        if (r->live.open || r->staged.open) {
            sim_fail(w, "n%" PRIu64 " g%u stopped with an open store", n->id, r->group_id);
        }
        sim_replica_closed(r);
    }
    sim_heap_drop(heap);
    node_down(w, n);
}

void sim_node_done(struct sim_world *w, struct sim_node *n)
{
    for (unsigned g = 0; g < w->plan.groups; g++) {
        struct sim_replica *r = &n->replicas[g];

        sim_disk_crash(&r->disk, &w->rng);
        sim_disk_clear(&r->disk);
        sim_store_clear(&r->live);
        sim_store_clear(&r->staged);
    }
    sim_heap_drop(&n->heap);
}

/* ---- events ---- */

static void deliver(struct sim_node *n, struct sim_event *e)
{
    struct kl_bytes message = {e->data, e->data_len};

    if (e->replica->group == NULL || !sim_net_arrives(n->w, e->a, n->id, e->b)) {
        return;
    }
    if (!sim_clock_letter(e->replica, e->a, message) && !sim_fitness_letter(n, e->a, message) &&
        !sim_rounds_letter(n, e->a, message) && sim_replica_hears(e->replica, message)) {
        kl_group_receive(e->replica->group, e->a, message);
    }
}

static void tick(struct sim_replica *r)
{
    sim_disk_tick(&r->disk);
    sim_clock_tick(r);
    if (r->scheduler != NULL) {
        kl_scheduler_tick(r->scheduler);
    }
}

static void run_work(struct sim_node *n, struct sim_event *e)
{
    struct sim_event *after;
    const struct job *job = (const void *)e->data;

    e->fn(e->arg);
    after = replica_event(e->replica, SIM_EV_WORK_DONE, sim_skewed(&n->w->rng, 10, 5 * SIM_MS));
    after->fn = job->done;
    after->arg = job->arg;
}

static void peer(struct sim_node *n, uint64_t id, bool connected)
{
    for (unsigned g = 0; g < n->w->plan.groups; g++) {
        if (n->replicas[g].group != NULL) {
            kl_group_peer(n->replicas[g].group, id, connected);
        }
    }
}

/* Returns true if the event's group has closed since the event was scheduled. Messages from the
 * network still reach a replica that was opened again. */
static bool is_outdated(const struct sim_replica *r, const struct sim_event *e)
{
    return r->group == NULL || (r->node->w->plan.topology && e->first_seq <= r->opened_seq &&
                                e->kind != SIM_EV_MESSAGE);
}

/* Everything a node does begins here, in its own memory. */
void sim_node_event(struct sim_node *n, struct sim_event *e)
{
    struct sim_replica *r = e->replica;

    if (r != NULL && is_outdated(r, e)) {
        return;
    }
    sim_settle_check(n);
    sim_pins_check(n);
    sim_together_read(n);
    sim_restores_step(n);
    switch (e->kind) {
    case SIM_EV_TICK:
        tick(r);
        break;
    case SIM_EV_TURN:
        r->step_pending = false;
        break; /* below */
    case SIM_EV_POST:
    case SIM_EV_WORK_DONE:
        e->fn(e->arg);
        break;
    case SIM_EV_WORK:
        run_work(n, e);
        break;
    case SIM_EV_MESSAGE:
        deliver(n, e);
        break;
    case SIM_EV_DISK:
        sim_disk_complete(&r->disk, e->a, e->arg);
        break;
    case SIM_EV_PEER:
        peer(n, e->a, e->b != 0);
        break;
    case SIM_EV_CLOSED:
        if (e->a == 0) {
            start_inside(n->w, n);
        } else if (!n->groups_closing) {
            stop_inside(n->w, n);
        }
        break;
    case SIM_EV_REQUEST:
    case SIM_EV_READ_STEP:
        sim_request_event(n, e);
        break;
    case SIM_EV_STEER:
        sim_steer_event(n, e);
        break;
    case SIM_EV_REPORT:
        sim_fitness_report(n);
        break;
    case SIM_EV_ROUND:
        sim_tasks_event(n, e);
        break;
    case SIM_EV_CALL:
    case SIM_EV_ANSWER:
        sim_calls_event(n, e);
        break;
    default:
        assert(!"an event of no node");
    }
    if (r != NULL && r->group != NULL && !n->closing && !r->closing) {
        kl_group_step(r->group); /* once per iteration of the event loop */
    }
    if (n->groups_closing && all_closed(n)) {
        struct sim_heap *outside = sim_heap_enter(&n->w->heap);

        stopped(n->w, n);
        (void)sim_heap_enter(outside);
    }
}
