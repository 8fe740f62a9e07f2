/*
 * Writes the audit records of scheduled purges. They have the method of the same purge by hand, no
 * principal, and the detail "scheduled".
 * A PurgeDue command has only the ids of the vaults, and its result is only a count. The names are
 * therefore looked up before it is proposed.
 */
#ifndef KL_RETENTION_PURGE_AUDIT_H
#define KL_RETENTION_PURGE_AUDIT_H

#include "server/audit/audit.h"
#include "server/raft/group/group.h"

/* One thread at a time may use it. The functions never wait for the audit disk, and accept NULL. */
struct kl_purge_audit;

/* Returns NULL if memory runs out. */
struct kl_purge_audit *kl_purge_audit_new(struct kl_audit *audit, struct kl_group *group);
void kl_purge_audit_free(struct kl_purge_audit *p);

/* Prepares the records for a packed PurgeDue command that this node proposes, and appends their
 * copies for the replicas (server/audit/copies.h). After a failure, do not propose it. */
KL_MUST_USE enum kl_status kl_purge_audit_begin(struct kl_purge_audit *p, uint64_t node_id,
                                                struct kl_buf *command);
/* Writes them, given the proposal's status, its log index and the number of purged items. */
void kl_purge_audit_end(struct kl_purge_audit *p, enum kl_status status, uint64_t index,
                        uint32_t count);

#endif
