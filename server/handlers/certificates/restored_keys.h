/*
 * Keeps a restore from bringing back a valid certificate for a key that the target vault knows to be
 * compromised. The revocation has missed such a version if it was purged at that time.
 */
#ifndef KL_HANDLERS_CERTIFICATES_RESTORED_KEYS_H
#define KL_HANDLERS_CERTIFICATES_RESTORED_KEYS_H

#include "server/handlers/parts.h"

/* A list of the revocations and compromised keys of several CAs, in the call's arena. NULL is the
 * empty list. */
struct kl_known_crls;

/* Adds those that are stored under a vault id to *list. */
KL_MUST_USE enum kl_status kl_known_crls_add(struct kl_call *call, const struct kl_view *view,
                                             struct kl_bytes vault_id, struct kl_known_crls **list);
/* Refuses an unexpired version from kluis that has a compromised key and is not revoked. */
KL_MUST_USE enum kl_status kl_restored_key_check(struct kl_call *call,
                                                 const struct kl_known_crls *list,
                                                 const Kluis__Store__VersionMeta *version);
/* Checks all versions of a staged vault in that way, in a read of its own. */
KL_MUST_USE enum kl_status kl_restored_keys_check(struct kl_call *call, struct kl_bytes vault_id,
                                                  struct kl_bytes staged_id);

#endif
