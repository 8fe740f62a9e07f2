/*
 * Manages feature levels (defined in server/core/level.h) in a running cluster: rejects nodes that
 * are too old, records each node's level in the metadata group, and raises the levels of the
 * groups. The reconciler proposes those commands (tasks/reconciler/reconciler_levels.c).
 * `kluis cluster upgrade` raises the level of the metadata group. The leaders of the other groups
 * see that and follow, so a leader change during the upgrade is harmless. A cluster that this
 * release created, and that has never seen an older node, is raised automatically once all nodes
 * are connected. No other level rises automatically, so the operator can return to the previous
 * release until running that command.
 */
#ifndef KL_NODE_LEVEL_H
#define KL_NODE_LEVEL_H

#include "server/core/level.h"
#include "server/node/node_parts.h"

/* Returns true if a peer whose handshake reports feature level `said` is new enough for the
 * cluster. Otherwise writes the reason to `why`. Thread-safe. */
bool kl_node_level_fits(struct kl_node *node, uint32_t said, char *why, size_t why_len);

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
