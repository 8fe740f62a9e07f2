/*
 * Opens, bootstraps and shreds a node's replicas while it runs. This file collects the inputs and
 * carries out the decisions in the same order as server/node/tasks/replicas.c. The decisions are the
 * real ones.
 */
#include "tests/sim/work.h"

#include "common/alloc.h"
#include "server/raft/libraft/message.h"

#include <string.h>

enum { ASK_US = 500 * SIM_MS };

static struct sim_group_work *work_of(const struct sim_replica *r)
{
    return &r->node->work->groups[r - r->node->replicas];
}

static void open_replica(struct sim_replica *r, unsigned voters)
{
    struct sim_node *n = r->node;
    /* Claims are left to vaults.c, so the reconciler only releases the names of purged vaults. */
    struct kl_vault_reconciler_options options = {
        .clock = &n->agreed, .period_ms = 500, .ctx = n, .call = sim_call};

    /* Like server/raft/log/logdir.c, forget a bootstrap that a crash has interrupted. */
    if (r->disk.term == 1 && r->disk.entries_n == 0 && r->disk.snapshot.index == 0) {
        r->disk.term = 0;
    }
    sim_replica_open(r, voters);
    if (n->w->failed) {
        return;
    }
    sim_step(n->w);
    r->exists = true;
    options.group = r->group;
    if (kl_vault_reconciler_new(&options, &work_of(r)->vault_reconciler) != KL_OK) {
        sim_fail(n->w, "a vault reconciler cannot be created");
    }
    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if (id != n->id && sim_net_linked(n->w, n->id, id)) {
            kl_group_peer(r->group, id, true);
        }
    }
}

void sim_replicas_start(struct sim_node *n)
{
    const struct kl_topology *t = &n->work->topology;

    for (size_t i = 0; i < t->groups_n && !n->w->failed; i++) {
        struct sim_replica *r = &n->replicas[sim_group_at(n->w, t->groups[i].id)];
        unsigned voters = 0;

        for (uint64_t id = 1; t->revision == 0 && id <= n->w->plan.voters; id++) {
            voters |= sim_wants(n, r->group_id, id) ? 1u << id : 0;
        }
        if (t->revision == 0 ? (voters >> n->id & 1) != 0 : r->exists) {
            open_replica(r, r->left ? 0 : voters);
        }
    }
}

/* As in server/node/node_peers.c, a removed node is heard until it has left every local group. */
bool sim_node_hears(const struct sim_node *n, uint64_t from)
{
    if (!n->up || n->work == NULL || n->closing || from == n->id) {
        return true;
    }
    if ((n->work->removed >> from & 1) == 0) {
        return (n->work->known >> from & 1) != 0;
    }
    for (unsigned g = 0; g < n->w->plan.groups; g++) {
        struct kl_group_status status = {.members_n = 0};

        if (sim_replica_serves(&n->replicas[g])) {
            kl_group_status(n->replicas[g].group, &status);
        }
        for (size_t i = 0; i < status.members_n; i++) {
            if (status.members[i].node_id == from) {
                return true;
            }
        }
    }
    return false;
}

bool sim_replica_hears(struct sim_replica *r, struct kl_bytes message)
{
    Kluis__Peer__Message *unpacked = NULL;
    struct kl_group_status status;
    bool may;

    if (!r->left || r->closing) {
        return true;
    }
    kl_group_status(r->group, &status);
    may = kl_message_unpack(message, &unpacked) == KL_OK &&
          kl_may_hear(&r->departure, status.last_index, unpacked);
    kl_message_unpacked_free(unpacked);
    return may;
}

/* ---- shredding ---- */

static void leader_answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct sim_group_work *work = arg;
    Kluis__V1__GroupStateResponse *state =
        status == KL_OK
            ? kluis__v1__group_state_response__unpack(&kl_pb_allocator, reply.len, reply.ptr)
            : NULL;

    if (state != NULL && kl_removal_is_committed(state, work->node->id)) {
        work->removed = true;
        work->departure = (struct kl_departure){state->term, state->commit_index};
    }
    kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
    work->asking = false;
}

static void ask_leader(struct sim_replica *r, const struct kl_group_status *status)
{
    struct sim_group_work *work = work_of(r);

    if (work->asking || sim_now(r->node->w) < work->ask_us) {
        return;
    }
    work->ask_us = sim_now(r->node->w) + ASK_US;
    work->asked_index = status->last_index;
    work->removed = false;
    work->asking = sim_call(r->node, r->group_id, SIM_STATE_METHOD, kl_bytes_of(NULL, 0),
                            leader_answered, work) == KL_OK;
}

/* Closes the replica. A later round erases it, unless the node crashes before. */
static void discard(struct sim_replica *r)
{
    work_of(r)->erase = true;
    sim_replica_close(r);
}

static void shred(struct sim_replica *r)
{
    struct sim_group_work *work = work_of(r);

    sim_watch_shred(r);
    r->left = true;
    r->departure = work->removed ? work->departure : (struct kl_departure){0, 0};
    work->removed = false;
    discard(r);
}

/* ---- deciding ---- */

/* `status` is NULL if the replica is not open. */
static enum kl_replica_action decide(struct sim_replica *r, const struct kl_group_status *status)
{
    const struct sim_node *n = r->node;
    const enum sim_sabotage sabotage = n->w->options.sabotage;
    const struct sim_group_work *work = work_of(r);
    const struct kl_shard *shard = kl_topology_shard(&n->work->topology, r->group_id);
    const bool blank = status != NULL && status->term == 0 && status->last_index == 0;
    uint8_t uuid[KL_ID_LEN];
    struct kl_replica_facts facts = {
        .node_id = n->id,
        .region = n->w->regions->region_of[n->id],
        .witness = sim_is_witness(n->w, n->id),
        .uuid = uuid,
        .exists = r->exists && !blank,
        .bootstrapped = (r->exists && !blank) || r->left,
        .removal_committed =
            sabotage == SIM_SABOTAGE_SHRED || (status != NULL && !work->asking && work->removed &&
                                               status->last_index == work->asked_index),
    };

    if (sabotage == SIM_SABOTAGE_BOOTSTRAP && shard != NULL && shard->state == KL_SHARD_CREATING) {
        facts.node_id = shard->bootstrap_node;
    }
    sim_node_uuid(facts.node_id, uuid);
    return kl_topology_replica(&n->work->topology, r->group_id, &facts);
}

static void follow(struct sim_replica *r)
{
    const bool open = r->group != NULL;
    struct kl_group_status status;
    enum kl_replica_action action;

    if (work_of(r)->erase && !open) {
        work_of(r)->erase = r->exists = false;
        sim_replica_erase(r);
    }
    if (work_of(r)->erase || r->reads != 0) {
        return;
    }
    if (open) {
        kl_group_status(r->group, &status);
    }
    action = decide(r, open ? &status : NULL);
    if (action == KL_REPLICA_SHRED) {
        shred(r);
    } else if (!open && (action == KL_REPLICA_OPEN || action == KL_REPLICA_LEAVE)) {
        open_replica(r, 0);
    } else if (!open && action == KL_REPLICA_BOOTSTRAP) {
        sim_watch_bootstrap(r);
        open_replica(r, 1u << r->node->id);
    } else if (open && action == KL_REPLICA_LEAVE) {
        ask_leader(r, &status);
    } else if (open && (action == KL_REPLICA_NONE || action == KL_REPLICA_BOOTSTRAP)) {
        discard(r); /* The replica is blank. */
    }
}

void sim_replicas_follow(struct sim_node *n)
{
    const struct kl_topology *t = &n->work->topology;

    if (t->revision == 0 || !sim_has_caught_up(n)) {
        return;
    }
    for (size_t i = 0; i < t->groups_n; i++) {
        (void)sim_group_at(n->w, t->groups[i].id);
    }
    for (unsigned g = 1; g < n->w->plan.groups && !n->w->failed; g++) {
        follow(&n->replicas[g]);
    }
}
