/*
 * The watchdog is a thread that exchanges this node's fitness reports with its peers
 * (server/raft/group/fitness.h). It never touches the disk, so it keeps running when the disk hangs.
 * It then sends the node's callers elsewhere: libkluis and the gateways repeat their calls at another
 * node, with the same request id.
 */
#ifndef KL_NODE_TASKS_WATCHDOG_H
#define KL_NODE_TASKS_WATCHDOG_H

#include "server/node/tasks/env.h"
#include "server/raft/group/fitness.h"

/* The reserved group id that marks peer frames with a kluis.peer.Fitness. */
#define KL_NODE_FITNESS_FRAMES 65531

struct kl_watchdog;

struct kl_watchdog_options {
    const struct kl_task_env *env;
    struct kl_fitness *fitness;
    const atomic_ullong *generation; /* The generation of this node's data directory. */
    struct kl_peers *peers;
    struct kl_dispatch *dispatch;
    struct kl_rpc_server *rpc;
    struct kl_gate *gate;                    /* NULL if HTTPS is not served. */
    _Atomic(enum kl_disk_state) *last_stall; /* Receives each state other than KL_DISK_WORKS. */
};

/* Adds the task KL_TASK_WATCHDOG. Once that has stopped, free the watchdog with kl_free(). */
KL_MUST_USE enum kl_status kl_watchdog_new(const struct kl_watchdog_options *options,
                                           struct kl_watchdog **out);

#endif
