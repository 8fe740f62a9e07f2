/* Reads the trusted issuers (TrustedIssuer in proto/item.proto) and their client secrets. */
#ifndef KL_IDENTITY_TRUST_H
#define KL_IDENTITY_TRUST_H

#include "server/crypto/keyring/keyring.h"
#include "server/identity/metadata.h"

#define KL_ISSUER_NAME_MAX   64
#define KL_ISSUERS_MAX       100 /* Every login with an external token scans all issuers. */
#define KL_CLIENT_SECRET_MAX 1024

/* Finds the issuer of tokens with this "iss" claim; the entry's value is the
 * Kluis__Item__TrustedIssuer. Returns KL_NOT_FOUND if there is none. */
KL_MUST_USE enum kl_status kl_trust_find(const struct kl_view *view, struct kl_arena *arena,
                                         const char *iss, struct kl_metadata_entry *out);

/* Returns the claim in which an issuer says that it has verified `claim`, or NULL if there is none
 * (OpenID Connect Core 1.0, 5.1). */
const char *kl_verification_of(const char *claim);
/* Returns false if the claim is an address or a number that the account may have chosen itself. */
struct kl_jwt;
bool kl_trust_vouches(const Kluis__Item__TrustedIssuer *issuer, const struct kl_jwt *jwt,
                      const char *claim);

/* Appends the issuer's client secret, without a NUL, to *out, which the caller must wipe. It
 * appends nothing for a public client. */
KL_MUST_USE enum kl_status kl_trust_secret(const struct kl_view *view, struct kl_arena *arena,
                                           struct kl_keyring *ring,
                                           const Kluis__Item__TrustedIssuer *issuer,
                                           struct kl_buf *out);

#endif
