/*
 * Makes a node's replicas follow the stored topology. A thread opens, bootstraps and shreds them as
 * kl_topology_replica() decides. It is not the reconciler thread, because these steps wait for the
 * disk and for open reads.
 */
#ifndef KL_NODE_TASKS_REPLICAS_H
#define KL_NODE_TASKS_REPLICAS_H

#include "server/raft/group/group.h"

struct kl_node;
struct kl_replicas;

KL_MUST_USE enum kl_status kl_replicas_new(struct kl_node *node, struct kl_replicas **out);
/* Reads which groups the data directory has left, and completes shredding that was interrupted.
 * Call this before any group is opened. Returns KL_CORRUPT or KL_IO, with a message in err. */
KL_MUST_USE enum kl_status kl_replicas_load(struct kl_replicas *r, char *err, size_t err_len);
KL_MUST_USE enum kl_status kl_replicas_start(struct kl_replicas *r);
/* Ends the thread. NULL is allowed. */
void kl_replicas_stop(struct kl_replicas *r);
/* Frees the closed replicas, so call it when all other threads have ended. NULL is allowed. */
void kl_replicas_free(struct kl_replicas *r);

/* Applies kl_may_hear() to a packed message for this node's replica. Thread-safe, and cheap unless
 * the replica replaces a shredded one and has not caught up. */
bool kl_replicas_may_hear(struct kl_replicas *r, struct kl_group *group, struct kl_bytes message);

#endif
