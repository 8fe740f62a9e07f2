/*
 * Makes a node's replicas follow the stored topology. A thread opens, bootstraps and shreds them as
 * kl_topology_replica() decides. It is not the reconciler thread, because these steps wait for the
 * disk and for open reads.
 */
#ifndef KL_NODE_TASKS_REPLICAS_H
#define KL_NODE_TASKS_REPLICAS_H

#include "server/node/datadir/datadir.h"
#include "server/node/tasks/env.h"

struct kl_replicas;

struct kl_replicas_options {
    const struct kl_task_env *env;
    const char *region, *data_dir;
    const struct kl_datadir *data;
    bool fresh; /* The metadata group's log was empty at start-up. */
    /* Whether the data directory is known to be registered, and its generation if it is. */
    const atomic_bool *registered;
    const atomic_ullong *generation;
    /* Indexed by group id. The task sets whether the node's readiness depends on the replica. */
    atomic_bool *expected;

    /* Opens a replica, and notes it in `data` before it receives a message. Bootstraps the group
     * with first_voter unless that is NULL. */
    enum kl_status (*open)(void *ctx, uint16_t group, const struct kl_member *first_voter,
                           char *err, size_t err_len);
    /* Closes an open replica, whose status stays readable. Returns false if it is still open. */
    bool (*close)(void *ctx, uint16_t group);
    /* These act like kl_datadir_shred_group(), kl_datadir_note_left() and _read_left(). */
    enum kl_status (*shred)(void *ctx, uint16_t group, char *err, size_t err_len);
    enum kl_status (*note_left)(void *ctx, uint16_t group, const struct kl_datadir_left *left);
    enum kl_status (*read_left)(void *ctx, uint16_t group, struct kl_datadir_left *out);
};

/* Adds the task KL_TASK_REPLICAS. */
KL_MUST_USE enum kl_status kl_replicas_new(const struct kl_replicas_options *options,
                                           struct kl_replicas **out);
/* Reads which groups the data directory has left, and completes shredding that was interrupted.
 * Call this before any group is opened. Returns KL_CORRUPT or KL_IO, with a message in err. */
KL_MUST_USE enum kl_status kl_replicas_load(struct kl_replicas *r, char *err, size_t err_len);
/* Frees the stopped task after its calls have ended. NULL is allowed. */
void kl_replicas_free(struct kl_replicas *r);

/* Applies kl_may_hear() to a packed message for this node's replica. Thread-safe, and cheap unless
 * the replica replaces a shredded one and has not caught up. */
bool kl_replicas_may_hear(struct kl_replicas *r, struct kl_group *group, struct kl_bytes message);
/* Returns true if this node's replica may vouch for a term in a confirmation round. One that
 * replaces a shredded replica has forgotten the votes before its departure. Thread-safe. */
bool kl_replicas_may_confirm(struct kl_replicas *r, uint16_t group, uint64_t term);

#endif
