/*
 * Carries out changes of the topology on the leader of the metadata group. The driver asks the
 * groups' leaders for their members, and proposes the steps that kl_topology_next_step() chooses.
 * It keeps no state that a later leader would need.
 * It also adopts the topology of the configuration, once every group has reached KL_LEVEL_FLOOR.
 */
#ifndef KL_NODE_TASKS_TOPOLOGY_DRIVER_H
#define KL_NODE_TASKS_TOPOLOGY_DRIVER_H

#include "server/core/core.h"

struct kl_group_work;
struct kl_task_env;
struct kl_topology_driver;

KL_MUST_USE enum kl_status kl_topology_driver_new(const struct kl_task_env *env,
                                                  struct kl_topology_driver **out);
/* Frees the driver after its calls have ended. NULL is allowed. */
void kl_topology_driver_free(struct kl_topology_driver *d);
/* Takes the next step, if this node leads. `w` and `metadata` belong to the metadata group. Runs in
 * every reconciler round. */
void kl_topology_driver_tick(struct kl_topology_driver *d, struct kl_group_work *w,
                             const struct kl_view *metadata, bool leads);
/* Copies the description of the last step, which is empty if there is nothing to do, and the number
 * of membership changes that remain. Thread-safe. */
void kl_topology_driver_step(struct kl_topology_driver *d, char *text, size_t text_len,
                             unsigned *left);

#endif
