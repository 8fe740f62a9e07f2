/*
 * Runs the real reconciler, moves and replicas tasks (server/node/tasks) in a run with changing
 * regions. The runner has no threads here: ROUND events poll it, by the node's simulated clock.
 */
#include "tests/sim/work.h"

#include "common/alloc.h"
#include "server/core/level.h"

enum {
    DRIVER_PERIOD_MS = 500,
    EVACUATION_RETRY_MS = 2000,
    PURGE_PERIOD_MS = 100,
    WAKE_US = 200, /* A thread takes up to this long to wake. */
};

/* ---- polling the runner ---- */

static void poll_at(void *ctx, uint64_t at_us)
{
    struct sim_node *n = ctx;

    if (at_us < n->work->poll_us) {
        const uint64_t now_us = kl_clock_mono_us(&n->clock);
        const uint64_t delay_us = at_us > now_us ? at_us - now_us : 0;

        n->work->poll_us = at_us;
        sim_schedule(n->w, SIM_EV_ROUND, n, delay_us + sim_range(&n->w->rng, 1, WAKE_US))->a =
            at_us;
    }
}

void sim_tasks_event(struct sim_node *n, const struct sim_event *e)
{
    /* An event is outdated if a later request has asked for an earlier poll. */
    if (!n->closing && e->a == n->work->poll_us) {
        n->work->poll_us = UINT64_MAX;
        sim_view_update(n);
        poll_at(n, kl_runner_poll(n->work->env.runner));
    }
}

/* ---- the callbacks of the tasks ---- */

static struct kl_group *replica_of(void *ctx, uint16_t group)
{
    return ((struct sim_node *)ctx)->work->open[group];
}

static const struct kl_topology *topology_of(void *ctx)
{
    return &((struct sim_node *)ctx)->work->topology;
}

static uint32_t handshake_level(void *ctx, size_t i)
{
    (void)ctx;
    (void)i;
    return KL_LEVEL_NEWEST;
}

static bool accepted_uuid(void *ctx, size_t i, uint8_t out[KL_ID_LEN])
{
    const struct sim_node *n = ctx;

    sim_node_uuid(n->work->nodes[i].id, out);
    return sim_net_connected(n->w, n->id, n->work->nodes[i].id);
}

static void committed(void *ctx, uint16_t group, uint64_t index)
{
    struct sim_node *n = ctx;

    sim_watch_acked(n->w, &n->replicas[sim_group_at(n->w, group)], index);
}

/* Lets the vaults' owners and the operator act at the leader of a group. */
static void visit_replica(void *ctx, const struct kl_reconciler_visit *v)
{
    struct sim_node *n = ctx;
    struct sim_replica *r = &n->replicas[sim_group_at(n->w, kl_group_id(v->group))];
    const struct kl_topology *t = &n->work->topology;
    struct kl_read read;
    unsigned left;

    if (!v->leads || r->errands != 0 || v->record->level != KL_LEVEL_NEWEST || t->revision == 0) {
        return;
    }
    sim_vaults_step(r, v->view, t);
    /* The operator's commands need a lease, so that the operator never acts on an old state. */
    if (r->group_id == 0 && kl_group_read_begin(r->group, &read) == KL_OK) {
        if (read.applied == n->work->learned) {
            sim_operator_step(r, &read.view, t);
        }
        (void)!kl_group_read_end(r->group, &read);
        kl_reconciler_topology_step(n->work->reconciler, n->w->regions->progress,
                                    sizeof n->w->regions->progress, &left);
    }
}

/* ---- starting and stopping ---- */

void sim_tasks_start(struct sim_node *n)
{
    struct sim_work *work = kl_calloc(1, sizeof *work);
    const struct kl_runner_options runner = {.clock = &n->clock, .poll_at = poll_at, .ctx = n};
    const struct kl_move_driver_options moves = {
        .records = n->w->regions->batch,
        .period_ms = DRIVER_PERIOD_MS,
        .retry_ms = EVACUATION_RETRY_MS,
    };
    const struct kl_reconciler_options reconciler = {
        .env = &work->env,
        .nodes = work->nodes,
        .day_ms = n->w->plan.day_ms,
        .purge_period_ms = PURGE_PERIOD_MS,
        .purges_held = sim_clock_held,
        .new_cluster = &work->new_cluster,
        .accepted_uuid = accepted_uuid,
        .begin_round = sim_datadir_erase,
        .visit = visit_replica,
        .end_round = sim_keep_nodes,
        .committed = committed,
    };
    enum kl_status st;

    n->work = work;
    work->new_cluster = true;
    work->poll_us = UINT64_MAX;
    work->env = (struct kl_task_env){
        .view = &work->view,
        .clock = &n->agreed,
        .entropy = &n->entropy,
        .ctx = n,
        .replica = replica_of,
        .topology = topology_of,
        .handshake_level = handshake_level,
        .call_leader = sim_call,
    };
    sim_view_init(n);
    st = kl_runner_new(&runner, &work->env.runner);
    if (st == KL_OK) {
        sim_datadir_open(n);
        st = kl_reconciler_new(&reconciler, &work->reconciler);
    }
    if (st != KL_OK || kl_node_moves_new(&work->env, moves, &work->moves) != KL_OK) {
        sim_fail(n->w, "the background tasks cannot be created");
    }
    poll_at(n, 0);
}

void sim_tasks_free(struct sim_node *n)
{
    struct sim_work *work = n->work;

    if (work == NULL) {
        return;
    }
    kl_reconciler_free(work->reconciler);
    kl_node_moves_free(work->moves);
    kl_replicas_free(work->replicas);
    kl_runner_free(work->env.runner);
    for (struct sim_closed *c = work->closed, *older; c != NULL; c = older) {
        older = c->older;
        kl_group_free(c->group);
        kl_free(c);
    }
    for (struct sim_layout *l = work->layout, *older; l != NULL; l = older) {
        older = l->older;
        kl_free(l);
    }
    kl_free(work);
    n->work = NULL;
}
