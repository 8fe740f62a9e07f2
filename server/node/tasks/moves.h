/*
 * Runs the driver of vault moves (server/moves/driver.h) on a thread of its own, so that the node's
 * other background work cannot prolong the pause of a vault's writes.
 */
#ifndef KL_NODE_TASKS_MOVES_H
#define KL_NODE_TASKS_MOVES_H

#include "common/status.h"

#include <stdint.h>

struct kl_node;
struct kl_node_moves;

/* Starts the thread. The node's metadata group and its dispatcher must exist. */
KL_MUST_USE enum kl_status kl_node_moves_start(struct kl_node *node, struct kl_node_moves **out);
/* Stops the thread. Accepts NULL. */
void kl_node_moves_stop(struct kl_node_moves *moves);
/* Frees the stopped task after the node's calls and proposals have ended. Accepts NULL. */
void kl_node_moves_free(struct kl_node_moves *moves);

/* Measures the free disk space, which the target of a move needs. A callback of struct
 * kl_node_view. */
uint64_t kl_node_free_bytes(void *ctx);
/* Returns the check of recovered groups (copies.h), which starts and stops with the moves. */
struct kl_node_copies *kl_node_moves_copies(const struct kl_node_moves *moves);

#endif
