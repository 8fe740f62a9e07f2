/*
 * Manages feature levels (defined in server/core/level.h) in a running cluster: rejects nodes that
 * are too old, records each node's level in the metadata group, and raises the levels of the
 * groups. The reconciler proposes those commands (tasks/reconciler/reconciler_levels.c).
 * Only the metadata group is raised directly. The leaders of the other groups see that and follow,
 * so a leader change during the upgrade is harmless. There are three causes:
 *
 *   - A cluster below KL_LEVEL_FLOOR is raised to it as soon as it has a leader of this release. The
 *     raise follows the old entries in the log, so every replica applies those by the old rules.
 *     Until then, calls (server/rpc/prepare.c) and background tasks (kl_env_may_work()) wait.
 *   - A cluster that this release created, and that has never seen an older node, is raised to
 *     KL_LEVEL_NEWEST once all nodes are connected.
 *   - Otherwise only `kluis cluster upgrade` raises the level above the floor, so the operator can
 *     return to the previous release until running that command.
 */
#ifndef KL_NODE_LEVEL_H
#define KL_NODE_LEVEL_H

#include "server/core/level.h"
#include "server/node/node_parts.h"

/* Returns true if a peer whose handshake reports feature level `said` is new enough for the
 * cluster. Otherwise writes the reason to `why`. Thread-safe. */
bool kl_node_level_fits(struct kl_node *node, uint32_t said, char *why, size_t why_len);

/* Reacts to a member that is running although it is too old. Exits the process if the data directory
 * is still below the floor, because the raise would lock that member out and cannot be undone.
 * Thread-safe. */
void kl_node_level_yield(struct kl_node *node, uint64_t peer, uint32_t said);

/* Returns the feature level in the last handshake of the node at infos[i], or 0 if it has not
 * connected to this process. Thread-safe; never reads the disk. */
uint32_t kl_node_handshake_level(void *ctx, size_t i);

/* Returns the highest feature level that a node's release supports, or 0 if unknown. The value
 * comes from the handshake if the node is connected, and otherwise from the metadata group. A
 * callback of struct kl_node_view; thread-safe. */
uint32_t kl_node_level(void *ctx, uint64_t node_id);

/* Exits the process if the metadata group's feature level is higher than this release supports.
 * Also disconnects peers whose level has become too low, so that their next handshake is rejected.
 * Runs on the reconciler thread. */
void kl_node_level_watch(struct kl_node *node, const struct kl_view *metadata);

#endif
