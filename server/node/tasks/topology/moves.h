/*
 * Runs the driver of vault moves (server/moves/driver.h) on a thread of its own, so that the node's
 * other background work cannot prolong the pause of a vault's writes.
 */
#ifndef KL_NODE_TASKS_MOVES_H
#define KL_NODE_TASKS_MOVES_H

#include "server/moves/driver.h"
#include "server/node/tasks/env.h"

struct kl_node_moves;

/* Adds the task KL_TASK_MOVES. The metadata group must be open. `options` may set the driver's
 * batch size and intervals; the task sets its other members. */
KL_MUST_USE enum kl_status kl_node_moves_new(const struct kl_task_env *env,
                                             struct kl_move_driver_options options,
                                             struct kl_node_moves **out);
/* Frees the stopped task after the node's calls and proposals have ended. Accepts NULL. */
void kl_node_moves_free(struct kl_node_moves *moves);

#endif
