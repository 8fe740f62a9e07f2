/*
 * Tells which cluster writes a backup. Replies give the cluster's identity (server/core/backups.h).
 * The backup formats have no room for it, so a backup carries a 32-bit hash of it, the cluster's
 * tag, in its authenticated salt.
 */
#ifndef KL_HANDLERS_BACKUP_ORIGIN_H
#define KL_HANDLERS_BACKUP_ORIGIN_H

#include "server/handlers/node_view.h"

/* Reads the identity from this node's replica of the metadata group. Returns KL_UNAVAILABLE if that
 * cannot be read at the moment. */
KL_MUST_USE enum kl_status kl_cluster_identity(const struct kl_node_view *node,
                                               uint8_t out[KL_ID_LEN]);
/* Reads the tag, which is never 0, in the same way. */
KL_MUST_USE enum kl_status kl_cluster_tag(const struct kl_node_view *node, uint32_t *out);
/* Returns the tag of the cluster with this identity. */
uint32_t kl_cluster_tag_of(const uint8_t identity[KL_ID_LEN]);

#endif
