/*
 * Keeps copies of the audit records of changes on every replica, so that a record does not depend
 * on the node that served the call. That node may die between the commit and its own record, and
 * its disk may never return.
 *
 * From feature level 20, a command whose record belongs in the long-term log carries that record
 * (AuditCopy in proto/command.proto). Each replica appends it to DATA_DIR/long-term-audit/copies.log
 * when the command succeeds, and before the store has its effect. A crash can therefore repeat a
 * copy, but not skip it, unless the disk of the copies hangs: the group then continues. A replica
 * that receives a snapshot lacks the copies that the sender has.
 *
 * The files follow the rules of the long-term log (long_term.h), with half of its size. Their lines
 * have the format KL_AUDIT_KLUIS, the time of the proposal, and the detail "copied_from" with the
 * id of the proposing node. Groups catch up independently, so the lines are not in time order.
 *
 * Copies reach no other sink. A search returns them only on request, and the reader shows each
 * change once (kl_audit_is_new() in proto/audit_search.h).
 */
#ifndef KL_AUDIT_COPIES_H
#define KL_AUDIT_COPIES_H

#include "server/audit/long_term.h"

/* Opens the files, with the errors of kl_long_term_open(). The functions of long_term.h work on
 * the result, and the next two accept NULL as they do. */
KL_MUST_USE enum kl_status kl_copies_open(const struct kl_audit_options *o,
                                          struct kl_long_term **out);
/* Appends lines, and waits for the disk like kl_long_term_await(). */
void kl_copies_write(struct kl_long_term *c, const char *principal, struct kl_bytes lines);
/* Implements a step of kl_audit_search() in the copies. */
KL_MUST_USE enum kl_status kl_copies_search(struct kl_long_term *c, struct kl_audit_search *s);

#endif
