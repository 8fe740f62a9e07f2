/*
 * Finds a copy of a certificate authority (CA) that lacks a new revocation. A restore under another
 * name leaves two vaults that serve lists for the same CA, and a certificate points to only one of
 * them. The caller may have no permission in the other vault, so the response only names it.
 */
#ifndef KL_HANDLERS_CERTIFICATES_COPIES_H
#define KL_HANDLERS_CERTIFICATES_COPIES_H

#include "server/handlers/certificates/crl_item.h"

/* Makes call->state a search for Certificates.Revoke. It lives in the call's arena. */
KL_MUST_USE enum kl_status kl_copies_begin(struct kl_call *call);
/* Copies the CA's identity and the entry into the search. Allocates nothing. */
KL_MUST_USE enum kl_status kl_copies_describe(const struct kl_crls *ca,
                                              const struct kl_crl_entry *entry);
/* Plans to ask the groups of the geography, and then to reply. */
KL_MUST_USE enum kl_status kl_copies_plan(struct kl_call *call, struct kl_plan *plan);

#endif
