/*
 * Gives the real task of server/node/tasks/topology/replicas.c a simulated data directory. A simulated node
 * cannot block, so a replica finishes closing in later events, and is erased after that.
 */
#include "tests/sim/work.h"

#include "common/alloc.h"
#include "server/moves/step.h"

#include <stdio.h>

static struct sim_replica *replica_of(struct sim_node *n, uint16_t group)
{
    return &n->replicas[sim_group_at(n->w, group)];
}

void sim_datadir_erase(void *node)
{
    struct sim_node *n = node;

    for (struct sim_replica *r = n->replicas; r < n->replicas + n->w->plan.groups; r++) {
        if (r->shredded && r->group == NULL) {
            r->shredded = false;
            sim_replica_erase(r);
        }
    }
}

static void start_replica(struct sim_replica *r, unsigned voters)
{
    struct sim_node *n = r->node;

    sim_datadir_erase(n);
    if (r->closing) {
        sim_replica_closed(r);
    }
    /* Like server/raft/log/logdir.c, forget a bootstrap that a crash has interrupted. */
    if (r->disk.term == 1 && r->disk.entries_n == 0 && r->disk.snapshot.index == 0) {
        r->disk.term = 0;
    }
    sim_replica_open(r, voters);
    if (n->w->failed) {
        return;
    }
    sim_step(n->w);
    r->exists = n->work->data.opened[r->group_id] = true;
    n->work->open[r->group_id] = r->group;
    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if (id != n->id && sim_net_linked(n->w, n->id, id)) {
            kl_group_peer(r->group, id, true);
        }
    }
}

/* ---- the callbacks of the task ---- */

static enum kl_status open_replica(void *ctx, uint16_t group, const struct kl_member *first_voter,
                                   char *err, size_t err_len)
{
    struct sim_node *n = ctx;
    struct sim_replica *r = replica_of(n, group);
    const bool bootstrap =
        first_voter != NULL ||
        (n->w->options.sabotage == SIM_SABOTAGE_BOOTSTRAP && !r->exists && !r->left &&
         kl_topology_shard(&n->work->topology, group)->state == KL_SHARD_CREATING);

    if (r->group != NULL) {
        (void)snprintf(err, err_len, "the replica is still closing");
        return KL_UNAVAILABLE;
    }
    if (bootstrap) {
        sim_watch_bootstrap(r);
    }
    start_replica(r, bootstrap ? 1u << n->id : 0);
    return KL_OK;
}

static bool close_replica(void *ctx, uint16_t group)
{
    struct sim_node *n = ctx;
    struct sim_replica *r = replica_of(n, group);
    struct sim_closed *closed;

    if (r->reads != 0) {
        return false;
    }
    closed = kl_malloc(sizeof *closed);
    *closed = (struct sim_closed){r->group, n->work->closed};
    n->work->closed = closed;
    n->work->open[group] = NULL;
    sim_replica_retire(r);
    return true;
}

static enum kl_status shred_replica(void *ctx, uint16_t group, char *err, size_t err_len)
{
    struct sim_node *n = ctx;
    struct sim_replica *r = replica_of(n, group);

    (void)snprintf(err, err_len, "%s", "");
    sim_step(n->w);
    r->exists = n->work->data.opened[group] = false;
    r->shredded = true;
    return KL_OK;
}

static enum kl_status note_left(void *ctx, uint16_t group, const struct kl_datadir_left *left)
{
    struct sim_replica *r = replica_of(ctx, group);

    sim_watch_shred(r);
    r->left = true;
    r->departure = (struct kl_departure){left->term, left->index};
    sim_step(r->node->w);
    return KL_OK;
}

static enum kl_status read_left(void *ctx, uint16_t group, struct kl_datadir_left *out)
{
    const struct sim_node *n = ctx;

    for (const struct sim_replica *r = n->replicas; r < n->replicas + n->w->plan.groups; r++) {
        if (r->group_id == group && r->left) {
            *out = (struct kl_datadir_left){.term = r->departure.term, .index = r->departure.index};
            return KL_OK;
        }
    }
    return KL_NOT_FOUND;
}

/* Confirms the node's removal without asking the leader, for SIM_SABOTAGE_SHRED. */
static enum kl_status confirm_removal(void *ctx, uint16_t group, const struct kl_method *method,
                                      struct kl_bytes request, sim_reply_fn done, void *arg)
{
    Kluis__V1__GroupStateResponse state = KLUIS__V1__GROUP_STATE_RESPONSE__INIT;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);

    (void)ctx;
    (void)group;
    (void)method;
    (void)request;
    state.committed = true;
    (void)!kl_move_pack(&state.base, &packed);
    done(arg, KL_OK, kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
    return KL_OK;
}

/* ---- starting ---- */

static void open_at_start(struct sim_node *n)
{
    const struct kl_topology *t = &n->work->topology;

    start_replica(&n->replicas[0], (2u << n->w->plan.voters) - 2);
    if (!n->w->failed) {
        sim_view_update(n);
    }
    for (size_t i = 0; i < t->groups_n && !n->w->failed; i++) {
        struct sim_replica *r = replica_of(n, t->groups[i].id);
        unsigned voters = 0;

        for (uint64_t id = 1; t->revision == 0 && id <= n->w->plan.voters; id++) {
            voters |= sim_wants(n, r->group_id, id) ? 1u << id : 0;
        }
        if (t->revision == 0 ? (voters >> n->id & 1) != 0 : r->exists) {
            start_replica(r, r->left ? 0 : voters);
        }
    }
}

void sim_datadir_open(struct sim_node *n)
{
    struct sim_work *work = n->work;
    const struct kl_replicas_options options = {
        .env = &work->replicas_env,
        .region = n->w->regions->region_of[n->id],
        .data_dir = "",
        .data = &work->data,
        .fresh = !n->replicas[0].exists,
        .registered = &work->own_registered,
        .generation = &work->generation,
        .expected = work->expected,
        .open = open_replica,
        .close = close_replica,
        .shred = shred_replica,
        .note_left = note_left,
        .read_left = read_left,
    };
    char err[SIM_WHY_LEN] = "";

    work->replicas_env = work->env;
    if (n->w->options.sabotage == SIM_SABOTAGE_SHRED) {
        work->replicas_env.call_leader = confirm_removal;
    }
    sim_node_uuid(n->id, work->data.uuid);
    for (unsigned g = 0; g < n->w->plan.groups; g++) {
        work->data.opened[n->replicas[g].group_id] = n->replicas[g].exists;
    }
    if (kl_replicas_new(&options, &work->replicas) != KL_OK ||
        kl_replicas_load(work->replicas, err, sizeof err) != KL_OK) {
        sim_fail(n->w, "the replicas cannot be loaded: %s", err);
        return;
    }
    open_at_start(n);
}

bool sim_replica_hears(struct sim_replica *r, struct kl_bytes message)
{
    const struct sim_work *work = r->node->work;

    return work == NULL || r->closing || kl_replicas_may_hear(work->replicas, r->group, message);
}
