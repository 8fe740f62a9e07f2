/*
 * Opens, bootstraps and shreds this node's replicas while it runs; see replicas.h.
 *
 * A new replica is noted in the identity file before it receives a message. Shredding takes these
 * steps, so that a crash leaves either a whole replica or files that the next start deletes:
 *   1. The node writes DIR/left-gN. It never bootstraps the group after that.
 *   2. It closes the replica, and checks that the log has not changed since it asked the leader.
 *   3. It removes the group from the identity file, and then deletes DIR/gN.
 */
#include "server/node/tasks/topology/replicas.h"

#include "common/alloc.h"
#include "server/identity/authority.h"
#include "server/node/membership/membership.h"
#include "server/raft/libraft/message.h"
#include "server/runtime/log.h"
#include "server/topology/change.h"

#include <pthread.h>
#include <stdio.h>

enum {
    PERIOD_US = 100000,
    ASK_US = 500000,    /* The interval between two questions to a group's leader. */
    RETRY_US = 5000000, /* The delay after a failure of the disk. */
    ERR_LEN = 2048,
};

/* The state of one group on this node. */
struct replica {
    uint64_t node_id;
    bool has_left;               /* DIR/left-gN exists. */
    struct kl_datadir_left left; /* Its contents; guarded by kl_replicas.lock. */
    atomic_bool restricted;      /* kl_may_hear() may refuse messages for the open replica. */
    bool remains;                /* Files of a shredded replica have not been deleted yet. */
    uint64_t retry_us;           /* When a failed step is tried again; 0 if none has failed. */
    bool said_failure;

    uint64_t ask_us;      /* The monotonic time at which the next question is due. */
    uint64_t asked_index; /* The replica's last log index when the question was sent. */
    atomic_bool asking;   /* The reply's thread owns the members below while this is set. */
    bool removed;         /* The leader has confirmed the removal. */
    struct kl_departure departure;
};

struct kl_replicas {
    struct kl_replicas_options o;
    struct kl_task *task;
    bool following; /* The task has completed a round with the stored topology. */
    struct replica replicas[KL_GROUPS_MAX];
    pthread_mutex_t lock;
};

/* Delays the next attempt, and logs the first failure of a series. */
static void failed(struct kl_replicas *r, uint16_t id, const char *what, const char *why)
{
    struct replica *replica = &r->replicas[id];

    replica->retry_us = kl_clock_mono_us(r->o.env->clock) + RETRY_US;
    if (!replica->said_failure) {
        kl_log(KL_LOG_ERROR, "node", "cannot %s a replica; retrying group=%u why=\"%s\"", what,
               (unsigned)id, why);
    }
    replica->said_failure = true;
}

/* ---- opening ---- */

static void open_replica(struct kl_replicas *r, uint16_t id, bool bootstrap)
{
    struct replica *replica = &r->replicas[id];
    char address[KL_MEMBER_ADDRESS_LEN];
    const struct kl_member self = {replica->node_id, address};
    char err[ERR_LEN] = "";

    kl_member_address(self.node_id, atomic_load(r->o.generation), address);
    atomic_store(&replica->restricted, replica->has_left);
    if (r->o.open(r->o.env->ctx, id, bootstrap ? &self : NULL, err, sizeof err) != KL_OK) {
        failed(r, id, "open", err);
        return;
    }
    replica->said_failure = false;
    kl_log(KL_LOG_INFO, "node", "%s group=%u",
           bootstrap ? "bootstrapped a new group" : "opened a replica", (unsigned)id);
}

bool kl_replicas_may_hear(struct kl_replicas *r, struct kl_group *group, struct kl_bytes message)
{
    struct replica *replica = &r->replicas[kl_group_id(group)];
    Kluis__Peer__Message *unpacked = NULL;
    struct kl_group_status status;
    struct kl_datadir_left left;
    bool may;

    if (!atomic_load(&replica->restricted)) {
        return true;
    }
    (void)pthread_mutex_lock(&r->lock);
    left = replica->left;
    (void)pthread_mutex_unlock(&r->lock);
    kl_group_status(group, &status);
    may = kl_message_unpack(message, &unpacked) == KL_OK &&
          kl_may_hear(&(struct kl_departure){left.term, left.index}, status.last_index, unpacked);
    kl_message_unpacked_free(unpacked);
    return may;
}

bool kl_replicas_may_confirm(struct kl_replicas *r, uint16_t group, uint64_t term)
{
    struct replica *replica = &r->replicas[group];
    bool may;

    if (!atomic_load(&replica->restricted)) {
        return true;
    }
    (void)pthread_mutex_lock(&r->lock);
    may = term >= replica->left.term;
    (void)pthread_mutex_unlock(&r->lock);
    return may;
}

/* Ends the restriction of kl_may_hear() once the replica has caught up. It also ends when a
 * recovery has given this node a new generation, which no outdated member list contains. */
static void lift_restriction(struct kl_replicas *r, const struct kl_group_status *status)
{
    struct replica *replica = &r->replicas[status->id];

    if (status->last_index >= replica->left.index ||
        atomic_load(r->o.generation) > replica->left.generation) {
        atomic_store(&replica->restricted, false);
    }
}

/* ---- shredding ---- */

static void leader_answered(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct replica *replica = arg;
    Kluis__V1__GroupStateResponse *state =
        status == KL_OK
            ? kluis__v1__group_state_response__unpack(&kl_pb_allocator, response.len, response.ptr)
            : NULL;

    if (state != NULL && kl_removal_is_committed(state, replica->node_id)) {
        replica->removed = true;
        replica->departure = (struct kl_departure){state->term, state->commit_index};
    }
    kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
    atomic_store(&replica->asking, false);
}

/* Asks the leader whether this node has left the group. The replica's own log cannot tell, because
 * the leader stops sending to a member as soon as it begins to remove it. */
static void ask_leader(struct kl_replicas *r, const struct kl_group_status *status)
{
    struct replica *replica = &r->replicas[status->id];

    if (kl_clock_mono_us(r->o.env->clock) < replica->ask_us ||
        atomic_exchange(&replica->asking, true)) {
        return;
    }
    replica->ask_us = kl_clock_mono_us(r->o.env->clock) + ASK_US;
    replica->asked_index = status->last_index;
    replica->removed = false;
    if (kl_env_ask_group(r->o.env, status->id, leader_answered, replica) != KL_OK) {
        atomic_store(&replica->asking, false);
    }
}

/* Closes the group's replica if it is open. Returns false if that failed, or if its last log index
 * is no longer the one in `before`, which may be NULL. The next round then opens it again. */
static bool close_replica(struct kl_replicas *r, uint16_t id, const struct kl_group_status *before)
{
    struct kl_group *group = kl_env_replica(r->o.env, id);
    struct kl_group_status status;

    if (group == NULL || !r->o.close(r->o.env->ctx, id)) {
        return group == NULL;
    }
    kl_group_status(group, &status);
    return before == NULL ||
           (status.last_index == before->last_index && status.term == before->term);
}

static void delete_files(struct kl_replicas *r, uint16_t id)
{
    struct replica *replica = &r->replicas[id];
    char err[ERR_LEN] = "";
    const enum kl_status st = r->o.shred(r->o.env->ctx, id, err, sizeof err);

    replica->remains = st != KL_OK && !r->o.data->opened[id];
    if (st != KL_OK) {
        failed(r, id, "shred", err);
        return;
    }
    replica->said_failure = false;
    kl_log(KL_LOG_INFO, "node", "shredded a replica that is no longer needed group=%u",
           (unsigned)id);
}

/* Shreds a replica. `status` is NULL if its group was retired. */
static void shred_replica(struct kl_replicas *r, uint16_t id, const struct kl_group_status *status)
{
    struct replica *replica = &r->replicas[id];
    struct kl_datadir_left left = {.generation = atomic_load(r->o.generation)};

    if (status != NULL) {
        left.term = replica->departure.term;
        left.index = replica->departure.index;
        replica->removed = false;
    }
    if (r->o.note_left(r->o.env->ctx, id, &left) != KL_OK) {
        failed(r, id, "shred", "a file cannot be written in the data directory");
        return;
    }
    replica->has_left = true;
    (void)pthread_mutex_lock(&r->lock);
    replica->left = left;
    (void)pthread_mutex_unlock(&r->lock);
    if (close_replica(r, id, status)) {
        delete_files(r, id);
    }
}

/* ---- the task ---- */

static bool should_vote(const struct kl_replicas *r, const struct kl_topology *t, uint16_t id)
{
    const struct kl_node_view *view = r->o.env->view;

    return kl_topology_is_active(t, id) && view->votes(view->ctx, id, view->node_id);
}

/* Returns true if this node is in its own member list, and the replica has caught up. */
static bool has_joined(uint64_t node_id, struct kl_group *group,
                       const struct kl_group_status *status)
{
    uint64_t applied;
    uint64_t age_us;

    for (size_t i = 0; i < status->members_n; i++) {
        if (status->members[i].node_id == node_id) {
            return status->leader_id != 0 && kl_group_age(group, &applied, &age_us) == KL_OK &&
                   age_us <= KL_VIEW_LEASE_US;
        }
    }
    return false;
}

/* Updates the flags that other threads read about an open replica. */
static void watch_replica(struct kl_replicas *r, const struct kl_topology *t,
                          struct kl_group *group, const struct kl_group_status *status)
{
    const uint16_t id = status->id;

    lift_restriction(r, status);
    if (!should_vote(r, t, id)) {
        atomic_store(&r->o.expected[id], false);
    } else if (has_joined(r->replicas[id].node_id, group, status)) {
        atomic_store(&r->o.expected[id], true);
    }
}

/* Decides what to do with the group. `status` is NULL if its replica is not open. */
static enum kl_replica_action decide(const struct kl_replicas *r, const struct kl_topology *t,
                                     uint16_t id, const struct kl_group_status *status)
{
    const struct replica *replica = &r->replicas[id];
    /* A joining node opens the groups of its configuration before it has the stored topology. Such
     * a replica does not count as long as it has never heard from a group. */
    const bool blank = status != NULL && status->term == 0 && status->last_index == 0;
    const bool exists = r->o.data->opened[id] && !blank;
    const struct kl_replica_facts facts = {
        .node_id = replica->node_id,
        .region = r->o.region,
        .witness = r->o.env->view->witness,
        .uuid = r->o.data->uuid,
        .exists = exists,
        .bootstrapped = exists || replica->has_left,
        .removal_committed = status != NULL && !atomic_load(&replica->asking) && replica->removed &&
                             status->last_index == replica->asked_index,
    };

    return kl_topology_replica(t, id, &facts);
}

static void follow_topology(struct kl_replicas *r, const struct kl_topology *t, uint16_t id)
{
    struct kl_group *group = kl_env_replica(r->o.env, id);
    struct kl_group_status status;
    enum kl_replica_action action;

    if (group != NULL) {
        kl_group_status(group, &status);
        watch_replica(r, t, group, &status);
    }
    if (r->replicas[id].retry_us != 0 &&
        kl_clock_mono_us(r->o.env->clock) < r->replicas[id].retry_us) {
        return;
    }
    r->replicas[id].retry_us = 0;
    action = decide(r, t, id, group == NULL ? NULL : &status);
    if (r->replicas[id].remains) {
        delete_files(r, id);
    } else if (action == KL_REPLICA_SHRED) {
        shred_replica(r, id, kl_topology_is_retired(t, id) || group == NULL ? NULL : &status);
    } else if (group == NULL && (action == KL_REPLICA_OPEN || action == KL_REPLICA_LEAVE)) {
        open_replica(r, id, false);
    } else if (group == NULL && action == KL_REPLICA_BOOTSTRAP) {
        if (atomic_load(r->o.registered)) {
            open_replica(r, id, true);
        }
    } else if (group != NULL && action == KL_REPLICA_LEAVE) {
        ask_leader(r, &status);
    } else if (group != NULL && (action == KL_REPLICA_NONE || action == KL_REPLICA_BOOTSTRAP) &&
               close_replica(r, id, &status)) {
        delete_files(r, id); /* The replica is blank. */
    }
}

static struct kl_round run_round(void *ctx)
{
    struct kl_replicas *r = ctx;
    struct kl_round round = {KL_OK, PERIOD_US};
    const struct kl_topology *t;

    /* A replica of the metadata group that is catching up passes through old topologies. */
    if (!kl_env_has_caught_up(r->o.env)) {
        return round;
    }
    t = kl_node_layout(r->o.env->view)->topology;
    if (t->revision == 0) {
        return round;
    }
    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        /* A new data directory is not ready until it has the groups that existed when it joined. */
        if (r->o.fresh && !r->following && should_vote(r, t, id)) {
            atomic_store(&r->o.expected[id], true);
        }
        if ((r->o.data->opened[id] || r->replicas[id].remains || id < t->next_group) &&
            kl_task_continue(r->task)) {
            follow_topology(r, t, id);
            round.status = r->replicas[id].retry_us != 0 ? KL_IO : round.status;
        }
    }
    r->following = true;
    return round;
}

enum kl_status kl_replicas_new(const struct kl_replicas_options *options, struct kl_replicas **out)
{
    struct kl_replicas *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->o = *options;
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        r->replicas[i].node_id = options->env->view->node_id;
    }
    (void)pthread_mutex_init(&r->lock, NULL);
    r->task = kl_runner_add(options->env->runner, KL_TASK_REPLICAS, run_round, r);
    *out = r;
    return KL_OK;
}

enum kl_status kl_replicas_load(struct kl_replicas *r, char *err, size_t err_len)
{
    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct replica *replica = &r->replicas[id];
        enum kl_status st = r->o.read_left(r->o.env->ctx, id, &replica->left);

        if (st == KL_NOT_FOUND) {
            continue;
        }
        if (st != KL_OK) {
            (void)snprintf(err, err_len, "%s/left-g%u is damaged", r->o.data_dir, (unsigned)id);
            return st;
        }
        replica->has_left = true;
        atomic_store(&replica->restricted, true);
        if (!r->o.data->opened[id]) {
            st = r->o.shred(r->o.env->ctx, id, err, err_len);
        }
        if (st != KL_OK) {
            return st;
        }
    }
    return KL_OK;
}

void kl_replicas_free(struct kl_replicas *r)
{
    if (r == NULL) {
        return;
    }
    (void)pthread_mutex_destroy(&r->lock);
    kl_free(r);
}
