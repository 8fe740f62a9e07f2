/*
 * Deletion of a certificate that has only a pending request.
 *
 * While such a certificate is live, it consists of its request item alone, as in every release.
 * Deleting it stores a deleted placeholder object under its name (ObjectRecord.pending). Retention,
 * purge protection and approvals apply to that object as to any other, and its purge removes the
 * request. Recovery removes the placeholder, so a live object never lacks a certificate.
 *
 * From feature level 20 on, a request that is deleted or replaced becomes such a deleted
 * certificate too, because a CA may still sign its CSR. It gets a name of its own, which leaves the
 * original name free for the next request. Only a purge therefore destroys a private key. The
 * placeholder takes the request's object id, so no two requests may have the same one.
 */
#ifndef KL_CORE_APPLY_PENDING_H
#define KL_CORE_APPLY_PENDING_H

#include "server/core/apply/apply.h"

/* Applies an ObjectDelete that has a placeholder. */
KL_MUST_USE enum kl_status kl_pending_delete(struct kl_txn *txn, const Kluis__Log__ObjectDelete *op,
                                             struct kl_outcome *out);
/* Removes the placeholder t->object, whose version is `current`. */
KL_MUST_USE enum kl_status kl_pending_recover(struct kl_txn *txn, const struct kl_target *t,
                                              const char *name,
                                              const Kluis__Store__VersionRecord *current,
                                              struct kl_outcome *out);
/* Keeps the request `old` as a deleted certificate, unless its key stays in the request `next` or
 * in the certificate's current version. Both items may be NULL, or of another kind. Call it after
 * all other checks and before all other writes; it reports a refusal in out->status. The caller
 * then removes or replaces `old`. */
KL_MUST_USE enum kl_status kl_pending_keep_key(struct kl_txn *txn, const char *vault,
                                               const Kluis__Store__ItemRecord *old,
                                               const Kluis__Store__ItemRecord *next,
                                               struct kl_outcome *out);

#endif
