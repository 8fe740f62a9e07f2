/* Tells the gateway whether an audit search includes the copies on the replicas. */
#ifndef KL_HANDLERS_VAULTS_AUDIT_H
#define KL_HANDLERS_VAULTS_AUDIT_H

#include "server/handlers/node_view.h"

/* Returns false during an upgrade. No copies exist yet, and the next page may go to a node that
 * cannot read their part of $skiptoken. */
bool kl_audit_may_have_copies(const struct kl_node_view *node);

#endif
