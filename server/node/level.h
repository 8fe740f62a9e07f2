/*
 * Manages feature levels (defined in server/core/level.h) in a running cluster: rejects nodes that
 * are too old, records each node's level in the metadata group, and raises the levels of the
 * groups.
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

/* Returns the feature level of this node's replica of the group, or KL_LEVEL_1 if it cannot be
 * read. Thread-safe. */
uint32_t kl_node_level_here(struct kl_node *node, uint16_t group);

/* Returns true if the group has reached the feature level that the command needs. Background
 * tasks check this before they propose; request handlers use kl_call_may_propose() instead.
 * Thread-safe. */
bool kl_node_level_allows(struct kl_node *node, uint16_t group, const Kluis__Log__Command *command);

/* Returns true if a peer whose handshake reports feature level `said` is new enough for the
 * cluster. Otherwise writes the reason to `why`. Thread-safe. */
bool kl_node_level_fits(struct kl_node *node, uint32_t said, char *why, size_t why_len);

/* Returns the feature level in the last handshake of the node at infos[i], or 0 if it has not
 * connected to this process. Thread-safe; never reads the disk. */
uint32_t kl_node_handshake_level(struct kl_node *node, size_t i);

/* Returns the highest feature level that a node's release supports, or 0 if unknown. The value
 * comes from the handshake if the node is connected, and otherwise from the metadata group. A
 * callback of struct kl_node_view; thread-safe. */
uint32_t kl_node_level(void *ctx, uint64_t node_id);

/* A log command that raises a group's feature level or records a node's level. It contains pointers
 * to its own members, so it must not be copied or moved. */
struct kl_level_command {
    Kluis__Log__Command command;
    Kluis__Log__LevelRaise raise;
    Kluis__Log__NodeLevel note;
};
/* Fills `out` with the next feature-level command that the group's leader should propose. Returns
 * false if none is needed. Runs on the reconciler thread. */
bool kl_node_level_due(struct kl_node *node, uint16_t group, const struct kl_view *view,
                       struct kl_level_command *out);

/* Exits the process if the metadata group's feature level is higher than this release supports.
 * Also disconnects peers whose level has become too low, so that their next handshake is rejected.
 * Runs on the reconciler thread. */
void kl_node_level_watch(struct kl_node *node, const struct kl_view *metadata);

#endif
