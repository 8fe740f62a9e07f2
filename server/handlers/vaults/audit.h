/* Finds the nodes that an audit search must ask. */
#ifndef KL_HANDLERS_VAULTS_AUDIT_H
#define KL_HANDLERS_VAULTS_AUDIT_H

#include "common/arena.h"
#include "proto/audit_search.h"
#include "server/handlers/node_view.h"

/* Fills r->nodes for the vault that r->group and r->earlier_groups describe, or for the whole
 * cluster if r->group is 0. moved_ms is the time of the vault's last move, or 0 if that is unknown.
 * It reads this node's replica of the metadata group. */
KL_MUST_USE enum kl_status kl_audit_list_nodes(const struct kl_node_view *node,
                                               struct kl_arena *arena,
                                               const struct kl_audit_query *query,
                                               uint64_t moved_ms, Kluis__V1__AuditListResponse *r);
/* Returns false during an upgrade. No copies exist yet, and the next page may go to a node that
 * cannot read their part of $skiptoken. */
bool kl_audit_may_have_copies(const struct kl_node_view *node);

#endif
