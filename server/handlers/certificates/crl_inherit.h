/*
 * Gives a restored certificate authority (CA) the revocations that the cluster still holds for it.
 *
 * Just before a restore becomes visible, it asks each group of the geography for the revocations of
 * each CA. They may be in any live or deleted vault of the subscription: the original, or an earlier
 * copy. The missing ones are stored in the target vault as Crls.inherited, where they wait like
 * those of a purged CA. The CA thus never serves a list without them.
 *
 * A CA may lack revocations if its original is gone, a group does not answer, or they do not fit.
 * Its restore then needs the user's consent. So does a vault whose issuers sign a DNS name that the
 * original no longer signs, which the same search finds out.
 */
#ifndef KL_HANDLERS_CERTIFICATES_CRL_INHERIT_H
#define KL_HANDLERS_CERTIFICATES_CRL_INHERIT_H

#include "server/handlers/parts.h"

struct kl_inheritance;
typedef enum kl_status (*kl_inherited_fn)(struct kl_call *call, struct kl_plan *plan);

/* Starts an empty list of the CAs that are restored into `target`, in the call's arena. vault_tag
 * and backup_ms describe the backup. Returns NULL if memory runs out. */
struct kl_inheritance *kl_inheritance_new(struct kl_call *call, Kluis__Store__VaultRecord *target,
                                          uint32_t vault_tag, uint64_t backup_ms);
/* Adds a CA, whose first version was created at created_ms. */
KL_MUST_USE enum kl_status kl_inheritance_add(struct kl_inheritance *h, const char *name,
                                              uint64_t created_ms);
/* Adds the key of a version to the CA that was added last. Allocates nothing in the arena. */
KL_MUST_USE enum kl_status kl_inheritance_add_key(struct kl_inheritance *h,
                                                  const Kluis__Store__VersionMeta *version);
/* Adds all CAs that are stored under an id, which is borrowed. call->read must be open. */
KL_MUST_USE enum kl_status kl_inheritance_add_vault(struct kl_inheritance *h,
                                                    struct kl_bytes staged_id);

/* Plans the steps that find and store the revocations, and continues with `then`. Unless may_undo is
 * set, a CA that needs consent ends the call with KL_NOT_ALLOWED instead. */
KL_MUST_USE enum kl_status kl_inheritance_plan(struct kl_inheritance *h, bool may_undo,
                                               kl_inherited_fn then, struct kl_plan *plan);
/* Returns the names of the CAs that may lack revocations, or "", and logs them when the call ends.
 * Without kl_inheritance_plan(), these are all CAs. */
char *kl_inheritance_report(const struct kl_inheritance *h);

#endif
