/*
 * Ties tokens to the credential with which they were obtained.
 *
 * A principal lists its token revocations, each with a credential's id and a rising serial. A token
 * carries the id of its credential and the newest serial that its login saw. Only revocations with a
 * higher serial apply to it, so a federated credential that is added again gets working tokens,
 * while its earlier ones stay revoked. A refresh token that was issued below feature level 18
 * names no credential, so every revocation of its principal ends it.
 *
 * A trusted issuer has a generation, which rises when a change of its settings stops accepting tokens
 * that it accepted before. A token from a federated credential carries the generation that its login
 * saw, and ends with it. Serials and generations both follow the cluster time, so a refresh token or
 * a code carries only the higher of the two.
 *
 * A node without a leader may accept a credential that was revoked elsewhere. Every node therefore
 * accepts such a token only while its own replica still has the credential. Its claim "cred" is:
 *   ID        the id of a client secret or certificate
 *   ID[ KID]  for a federated credential, an id that is derived from it and from its issuer's
 *             settings, and the id of the issuer's key that signed the external token
 */
#ifndef KL_IDENTITY_CREDENTIAL_H
#define KL_IDENTITY_CREDENTIAL_H

#include "server/auth/jwt.h"
#include "server/identity/metadata.h"

#define KL_CLAIM_ORIGIN     "cid"
#define KL_CLAIM_SERIAL     "rev"
#define KL_CLAIM_GENERATION "gen"
#define KL_CLAIM_CREDENTIAL "cred"
enum { KL_CREDENTIAL_CLAIM_SIZE = KL_UUID_LEN + 1 + KL_JWT_KID_MAX + 1 };

/* Writes the claim for the federated credential of `principal` that the verified external token
 * matches. Returns KL_NOT_FOUND if no credential matches. */
KL_MUST_USE enum kl_status kl_credential_name_federated(const Kluis__Item__Principal *principal,
                                                        const Kluis__Item__TrustedIssuer *issuer,
                                                        const struct kl_jwt *jwt,
                                                        char out[KL_CREDENTIAL_CLAIM_SIZE]);

/* Returns KL_OK if the principal still has the credential that the claim names, and
 * KL_UNAUTHENTICATED if it does not. Other errors come from the store. */
KL_MUST_USE enum kl_status kl_credential_confirm(const struct kl_view *view,
                                                 const char *principal_id, const char *claim);

/* These derive the id of a federated credential, from its kl_federated_name() or from itself. */
KL_MUST_USE enum kl_status kl_federated_id_of_name(const char *name, char out[KL_UUID_LEN + 1]);
KL_MUST_USE enum kl_status kl_federated_id(const Kluis__Item__Federated *federated,
                                           char out[KL_UUID_LEN + 1]);

/* Returns the serial of the principal's newest token revocation, or 0. */
uint64_t kl_revocation_serial(const Kluis__Item__Principal *principal);
/* Returns true if a token with this credential id, which may be NULL, and serial is revoked. */
bool kl_token_is_revoked(const Kluis__Item__Principal *principal, const char *credential_id,
                         uint64_t serial);
/* Returns the next serial or generation. The time keeps them rising even if the cluster is restored
 * from an older backup. */
static inline uint64_t kl_serial_after(uint64_t last, uint64_t time_ms)
{
    return time_ms > last ? time_ms : last + 1;
}
/* Reads the generation of the issuer of the principal's federated credential with this id, which may
 * be NULL. It is 0 for any other id. */
KL_MUST_USE enum kl_status kl_issuer_generation(const struct kl_view *view, struct kl_arena *arena,
                                                const Kluis__Item__Principal *principal,
                                                const char *credential_id, uint64_t *out);

#endif
