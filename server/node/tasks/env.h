/*
 * Declares the services that a node offers to all of its background tasks. A task that needs more
 * takes it in its own options. server/node/node_tasks.c provides both for a real node, and
 * tests/sim for a simulated one.
 */
#ifndef KL_NODE_TASKS_ENV_H
#define KL_NODE_TASKS_ENV_H

#include "server/handlers/node_view.h"
#include "server/node/tasks/runner.h"
#include "server/retention/vault_reconciler.h"
#include "server/topology/topology.h"

/* The environment outlives the tasks. Its callbacks are thread-safe, and never read the disk. */
struct kl_task_env {
    struct kl_runner *runner;
    const struct kl_node_view *view;
    const struct kl_clock *clock; /* Its wall time is the cluster time, or 0 if that is unknown. */
    const struct kl_clock *calendar; /* Its wall time is the calendar time; NULL in simulations. */
    const struct kl_entropy *entropy;
    void *ctx; /* The argument of the callbacks here, and of those in the options of a task. */
    /* Returns the node's open replica of a group, or NULL. Unlike view->group, it includes one that
     * is leaving its group. The pointer is valid until the node stops. */
    struct kl_group *(*replica)(void *ctx, uint16_t group);
    /* Returns the newest topology that the node has read. */
    const struct kl_topology *(*topology)(void *ctx);
    /* Returns the feature level in the last handshake of view->nodes[i], or 0 if there was none. */
    uint32_t (*handshake_level)(void *ctx, size_t i);
    /* Calls an Internal method on a group's leader. Calls `done` once if it returns KL_OK. */
    enum kl_status (*call_leader)(void *ctx, uint16_t group, const struct kl_method *method,
                                  struct kl_bytes request, kl_vault_reconciler_reply_fn done,
                                  void *arg);
};

static inline struct kl_group *kl_env_replica(const struct kl_task_env *env, uint16_t group)
{
    return env->replica(env->ctx, group);
}

/* Returns true if node_id is this node or a connected peer. */
static inline bool kl_env_reaches(const struct kl_task_env *env, uint64_t node_id)
{
    return node_id == env->view->node_id || env->view->connected(env->view->ctx, node_id);
}

/* Returns the feature level of the node's replica, or KL_LEVEL_1 if it has none. */
uint32_t kl_env_level(const struct kl_task_env *env, uint16_t group);
/* Returns true if background tasks may act for the group. They wait until it and the metadata group
 * have reached KL_LEVEL_FLOOR, and until a recovered group has been checked (topology/copies.h). */
bool kl_env_may_work(const struct kl_task_env *env, uint16_t group);
/* Returns true if the local metadata replica has caught up with a leader at least once since this
 * process started. Until then it may lack the stored topology. */
bool kl_env_has_caught_up(const struct kl_task_env *env);
/* Sends Internal/GroupState to a group's leader, like call_leader. */
KL_MUST_USE enum kl_status kl_env_ask_group(const struct kl_task_env *env, uint16_t group,
                                            kl_vault_reconciler_reply_fn done, void *arg);

#endif
