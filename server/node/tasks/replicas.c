/*
 * Opens, bootstraps and shreds this node's replicas while it runs; see replicas.h.
 *
 * A new replica is noted in the identity file before it receives a message. Shredding takes these
 * steps, so that a crash leaves either a whole replica or files that the next start deletes:
 *   1. The node writes DIR/left-gN. It never bootstraps the group after that.
 *   2. It closes the replica, and checks that the log has not changed since it asked the leader.
 *   3. It removes the group from the identity file, and then deletes DIR/gN.
 */
#include "server/node/tasks/replicas.h"

#include "common/alloc.h"
#include "server/node/node_parts.h"
#include "server/raft/libraft/message.h"
#include "server/runtime/log.h"
#include "server/topology/change.h"

#include <stdio.h>
#include <unistd.h>

enum {
    PERIOD_US = 100000,
    ASK_US = 500000,    /* The interval between two questions to a group's leader. */
    RETRY_US = 5000000, /* The delay after a failure of the disk. */
    ERR_LEN = 2048,
};

/* The state of one group on this node. */
struct replica {
    const struct kl_node *node;
    bool has_left;               /* DIR/left-gN exists. */
    struct kl_datadir_left left; /* Its contents; guarded by kl_replicas.lock. */
    atomic_bool restricted;      /* kl_may_hear() may refuse messages for the open replica. */
    bool remains;                /* Files of a shredded replica have not been deleted yet. */
    uint64_t retry_us;           /* The monotonic time before which nothing is tried. */
    bool said_failure;

    uint64_t ask_us;      /* The monotonic time at which the next question is due. */
    uint64_t asked_index; /* The replica's last log index when the question was sent. */
    atomic_bool asking;   /* The reply's thread owns the members below while this is set. */
    bool removed;         /* The leader has confirmed the removal. */
    struct kl_departure departure;
};

/* A closed replica, to which other threads may still have pointers. */
struct closed {
    struct kl_host_uv *host;
    struct closed *older;
};

struct kl_replicas {
    struct kl_node *node;
    pthread_t thread;
    bool started;
    bool following; /* The thread has completed a round with the stored topology. */
    struct replica replicas[KL_GROUPS_MAX];
    struct closed *closed;
    pthread_mutex_t lock;
    pthread_cond_t wake;
    bool stop; /* Guarded by the lock. */
};

static uint64_t now_us(void)
{
    return kl_real_clock.mono_us(kl_real_clock.ctx);
}

/* Delays the next attempt, and logs the first failure of a series. */
static void failed(struct kl_replicas *r, uint16_t id, const char *what, const char *why)
{
    struct replica *replica = &r->replicas[id];

    replica->retry_us = now_us() + RETRY_US;
    if (!replica->said_failure) {
        kl_log(KL_LOG_ERROR, "node", "cannot %s a replica; retrying group=%u why=\"%s\"", what,
               (unsigned)id, why);
    }
    replica->said_failure = true;
}

/* ---- opening ---- */

static void open_replica(struct kl_replicas *r, uint16_t id, bool bootstrap)
{
    struct kl_node *node = r->node;
    struct replica *replica = &r->replicas[id];
    char address[KL_MEMBER_ADDRESS_LEN];
    const struct kl_member self = {node->view.node_id, address};
    struct kl_host_uv *host = NULL;
    char err[ERR_LEN] = "";
    enum kl_status st;

    kl_member_address(self.node_id, atomic_load(&node->own_generation), address);
    st = kl_node_start_group(node, id, bootstrap ? &self : NULL, 1, &host, err, sizeof err);
    if (st == KL_CORRUPT) {
        kl_node_append_recovery_advice(node, err, sizeof err);
        kl_log(KL_LOG_ERROR, "node", "this replica is damaged; exiting why=\"%s\"", err);
        _exit(KL_EXIT_CORRUPT);
    }
    if (st == KL_OK) {
        st = kl_datadir_note_groups(node->config.data_dir, &node->data, &id, 1, err, sizeof err);
    }
    if (st != KL_OK) {
        if (host != NULL) {
            kl_host_uv_stop(host);
        }
        failed(r, id, "open", err);
        return;
    }
    replica->said_failure = false;
    atomic_store(&replica->restricted, replica->has_left);
    kl_node_publish_group(node, id, host);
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

/* Ends the restriction of kl_may_hear() once the replica has caught up. It also ends when a
 * recovery has given this node a new generation, which no outdated member list contains. */
static void lift_restriction(struct kl_replicas *r, const struct kl_group_status *status)
{
    struct replica *replica = &r->replicas[status->id];

    if (status->last_index >= replica->left.index ||
        atomic_load(&r->node->own_generation) > replica->left.generation) {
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

    if (state != NULL && kl_removal_is_committed(state, replica->node->view.node_id)) {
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

    if (now_us() < replica->ask_us || atomic_exchange(&replica->asking, true)) {
        return;
    }
    replica->ask_us = now_us() + ASK_US;
    replica->asked_index = status->last_index;
    replica->removed = false;
    if (kl_node_ask_group(r->node, status->id, leader_answered, replica) != KL_OK) {
        atomic_store(&replica->asking, false);
    }
}

/* Closes the group's replica if it is open. Returns false if that failed, or if its last log index
 * is no longer the one in `before`, which may be NULL. The next round then opens it again. */
static bool close_replica(struct kl_replicas *r, uint16_t id, const struct kl_group_status *before)
{
    struct kl_host_uv *host = kl_node_host(r->node, id);
    struct closed *closed = host == NULL ? NULL : kl_malloc(sizeof *closed);
    struct kl_group_status status;

    if (closed == NULL) {
        return host == NULL;
    }
    *closed = (struct closed){host, r->closed};
    r->closed = closed;
    atomic_store(&r->node->expected[id], false);
    atomic_store(&r->node->hosts[id], NULL);
    kl_host_uv_retire(host);
    kl_group_status(kl_host_uv_group(host), &status);
    return before == NULL ||
           (status.last_index == before->last_index && status.term == before->term);
}

static void delete_files(struct kl_replicas *r, uint16_t id)
{
    struct kl_node *node = r->node;
    struct replica *replica = &r->replicas[id];
    char err[ERR_LEN] = "";
    const enum kl_status st =
        kl_datadir_shred_group(node->config.data_dir, &node->data, id, err, sizeof err);

    replica->remains = st != KL_OK && !node->data.opened[id];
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
    struct kl_datadir_left left = {.generation = atomic_load(&r->node->own_generation)};

    if (status != NULL) {
        left.term = replica->departure.term;
        left.index = replica->departure.index;
        replica->removed = false;
    }
    if (kl_datadir_note_left(r->node->config.data_dir, id, &left) != KL_OK) {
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

/* ---- the thread ---- */

/* Returns true if this node is in its own member list, and the replica has caught up. */
static bool has_joined(const struct kl_node *node, struct kl_group *group,
                       const struct kl_group_status *status)
{
    uint64_t applied;
    uint64_t age_us;

    for (size_t i = 0; i < status->members_n; i++) {
        if (status->members[i].node_id == node->view.node_id) {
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
    struct kl_node *node = r->node;
    const uint16_t id = status->id;

    lift_restriction(r, status);
    if (!kl_topology_is_active(t, id) || !node->view.votes(node, id, node->view.node_id)) {
        atomic_store(&node->expected[id], false);
    } else if (has_joined(node, group, status)) {
        atomic_store(&node->expected[id], true);
    }
}

/* Decides what to do with the group. `status` is NULL if its replica is not open. */
static enum kl_replica_action decide(const struct kl_replicas *r, const struct kl_topology *t,
                                     uint16_t id, const struct kl_group_status *status)
{
    const struct kl_node *node = r->node;
    const struct kl_config_node *self = kl_config_self(&node->config);
    const struct replica *replica = &r->replicas[id];
    /* A joining node opens the groups of its configuration before it has the stored topology. Such
     * a replica does not count as long as it has never heard from a group. */
    const bool blank = status != NULL && status->term == 0 && status->last_index == 0;
    const bool exists = node->data.opened[id] && !blank;
    const struct kl_replica_facts facts = {
        .node_id = self->id,
        .region = self->region,
        .witness = self->witness,
        .uuid = node->data.uuid,
        .exists = exists,
        .bootstrapped = exists || replica->has_left,
        .removal_committed = status != NULL && !atomic_load(&replica->asking) && replica->removed &&
                             status->last_index == replica->asked_index,
    };

    return kl_topology_replica(t, id, &facts);
}

static void follow_topology(struct kl_replicas *r, const struct kl_topology *t, uint16_t id)
{
    struct kl_host_uv *host = kl_node_host(r->node, id);
    struct kl_group_status status;
    enum kl_replica_action action;

    if (host != NULL) {
        kl_group_status(kl_host_uv_group(host), &status);
        watch_replica(r, t, kl_host_uv_group(host), &status);
    }
    if (now_us() < r->replicas[id].retry_us) {
        return;
    }
    action = decide(r, t, id, host == NULL ? NULL : &status);
    if (r->replicas[id].remains) {
        delete_files(r, id);
    } else if (action == KL_REPLICA_SHRED) {
        shred_replica(r, id, kl_topology_is_retired(t, id) || host == NULL ? NULL : &status);
    } else if (host == NULL && (action == KL_REPLICA_OPEN || action == KL_REPLICA_LEAVE)) {
        open_replica(r, id, false);
    } else if (host == NULL && action == KL_REPLICA_BOOTSTRAP) {
        if (atomic_load(&r->node->own_known)) {
            open_replica(r, id, true);
        }
    } else if (host != NULL && action == KL_REPLICA_LEAVE) {
        ask_leader(r, &status);
    } else if (host != NULL && (action == KL_REPLICA_NONE || action == KL_REPLICA_BOOTSTRAP) &&
               close_replica(r, id, &status)) {
        delete_files(r, id); /* The replica is blank. */
    }
}

static void make_round(struct kl_replicas *r)
{
    struct kl_node *node = r->node;
    const struct kl_topology *t;

    /* A replica of the metadata group that is catching up passes through old topologies. */
    if (!kl_node_has_caught_up(node)) {
        return;
    }
    t = kl_node_read_layout(node)->topology;
    if (t->revision == 0) {
        return;
    }
    for (uint16_t id = 1; id < KL_GROUPS_MAX && !atomic_load(&node->stopping); id++) {
        /* A new data directory is not ready until it has the groups that existed when it joined. */
        if (node->fresh && !r->following && kl_topology_is_active(t, id) &&
            node->view.votes(node, id, node->view.node_id)) {
            atomic_store(&node->expected[id], true);
        }
        if (node->data.opened[id] || r->replicas[id].remains || id < t->next_group) {
            follow_topology(r, t, id);
        }
    }
    r->following = true;
}

static void *run(void *arg)
{
    struct kl_replicas *r = arg;

    (void)pthread_mutex_lock(&r->lock);
    while (!r->stop) {
        (void)pthread_mutex_unlock(&r->lock);
        make_round(r);
        (void)pthread_mutex_lock(&r->lock);
        if (!r->stop) {
            (void)kl_node_wait_us(&r->wake, &r->lock, PERIOD_US);
        }
    }
    (void)pthread_mutex_unlock(&r->lock);
    return NULL;
}

enum kl_status kl_replicas_new(struct kl_node *node, struct kl_replicas **out)
{
    struct kl_replicas *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->node = node;
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        r->replicas[i].node = node;
    }
    (void)pthread_mutex_init(&r->lock, NULL);
    kl_node_cond_init(&r->wake);
    *out = r;
    return KL_OK;
}

enum kl_status kl_replicas_load(struct kl_replicas *r, char *err, size_t err_len)
{
    const char *dir = r->node->config.data_dir;

    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct replica *replica = &r->replicas[id];
        enum kl_status st = kl_datadir_read_left(dir, id, &replica->left);

        if (st == KL_NOT_FOUND) {
            continue;
        }
        if (st != KL_OK) {
            (void)snprintf(err, err_len, "%s/left-g%u is damaged", dir, (unsigned)id);
            return st;
        }
        replica->has_left = true;
        atomic_store(&replica->restricted, true);
        if (!r->node->data.opened[id]) {
            st = kl_datadir_shred_group(dir, &r->node->data, id, err, err_len);
        }
        if (st != KL_OK) {
            return st;
        }
    }
    return KL_OK;
}

enum kl_status kl_replicas_start(struct kl_replicas *r)
{
    r->started = pthread_create(&r->thread, NULL, run, r) == 0;
    if (!r->started) {
        return KL_NO_MEMORY;
    }
    (void)pthread_setname_np(r->thread, "kluis-replicas");
    return KL_OK;
}

void kl_replicas_stop(struct kl_replicas *r)
{
    if (r == NULL || !r->started) {
        return;
    }
    (void)pthread_mutex_lock(&r->lock);
    r->stop = true;
    (void)pthread_cond_signal(&r->wake);
    (void)pthread_mutex_unlock(&r->lock);
    (void)pthread_join(r->thread, NULL);
    r->started = false;
}

void kl_replicas_free(struct kl_replicas *r)
{
    if (r == NULL) {
        return;
    }
    while (r->closed != NULL) {
        struct closed *closed = r->closed;

        r->closed = closed->older;
        kl_host_uv_stop(closed->host);
        kl_free(closed);
    }
    (void)pthread_cond_destroy(&r->wake);
    (void)pthread_mutex_destroy(&r->lock);
    kl_free(r);
}
