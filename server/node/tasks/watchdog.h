/*
 * The watchdog is a thread that exchanges this node's fitness reports with its peers
 * (server/raft/group/fitness.h). It never touches the disk, so it keeps running when the disk hangs.
 * It then sends the node's callers elsewhere: libkluis and the gateways repeat their calls at another
 * node, with the same request id.
 */
#ifndef KL_NODE_TASKS_WATCHDOG_H
#define KL_NODE_TASKS_WATCHDOG_H

#include "common/status.h"

/* The reserved group id that marks peer frames with a kluis.peer.Fitness. */
#define KL_NODE_FITNESS_FRAMES 65531

struct kl_node;
struct kl_watchdog;

/* Starts the thread. The node's groups and listeners must be open. */
KL_MUST_USE enum kl_status kl_watchdog_start(struct kl_node *node, struct kl_watchdog **out);
/* Stops the thread and frees the watchdog, which may be NULL. */
void kl_watchdog_stop(struct kl_watchdog *watchdog);

#endif
