/*
 * Certificate authorities (CAs) in a vault, and the issuers with the provider Kluis that sign with
 * them. A CA is a certificate whose policy has `authority`. Its key is not exportable and permits
 * only verify, so the functions here are the only way to sign with it.
 */
#ifndef KL_HANDLERS_CERTIFICATES_AUTHORITY_H
#define KL_HANDLERS_CERTIFICATES_AUTHORITY_H

#include "server/handlers/certificates/certificates.h"
#include "server/handlers/items.h"

#define KL_PROVIDER_KLUIS "Kluis"

/* The fields that errors name. The gateway recognizes the first one. */
#define KL_FIELD_CA_PERMISSION "ca_permission"
#define KL_FIELD_CA            "policy.x509_props.basic_constraints.ca"
#define KL_LIMIT_NO_SUBORDINATE                                                                    \
    "an issuer with the provider Kluis does not sign CA certificates; omit this property"

/* Returns true if the object, which may be NULL, is a CA. An imported certificate never is. */
static inline bool kl_is_ca(const Kluis__Store__ObjectRecord *object)
{
    return object != NULL && object->certificate != NULL && object->certificate->authority;
}

struct kl_ca {
    Kluis__Store__ObjectRecord *object;
    Kluis__Store__VersionRecord *version;
    /* kl_ca_open() sets the key and the chain, which starts with the CA's own certificate. */
    struct kl_pkey *key;
    struct kl_x509_chain chain;
};
/* Reads a live CA and its current version. If the name is not that of a CA, records `field` and
 * returns KL_INVALID_ARGUMENT. */
KL_MUST_USE enum kl_status kl_ca_read(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                      const char *name, const char *field, struct kl_ca *out);
/* Refuses the call if the FIPS policy forbids this key of a CA. */
KL_MUST_USE enum kl_status kl_ca_key_allowed(struct kl_call *call,
                                             const Kluis__Store__KeyPart *key);
/* Decrypts the key and the chain of ca->version. Always release them with kl_ca_close(). */
KL_MUST_USE enum kl_status kl_ca_open(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                      struct kl_ca *ca);
void kl_ca_close(struct kl_ca *ca);
/* Passes the versions of a certificate, also the deleted ones, to `fn` until it returns false. */
KL_MUST_USE enum kl_status kl_ca_each_version(struct kl_call *call,
                                              const Kluis__Store__ObjectRecord *object,
                                              kl_version_fn fn, void *arg);
/* Returns KL_FORBIDDEN unless the caller may use the CA of that name, which need not exist. */
KL_MUST_USE enum kl_status
kl_ca_permitted(struct kl_call *call, const Kluis__Store__VaultRecord *vault, const char *name);

/* ---- issuers; the call's request must begin with the vault ---- */

/* Sets policy->internal_issuer if the policy's issuer has a CA and the caller may use it. Returns
 * KL_FORBIDDEN if the caller may not. Automatic renewals rely on this check. */
KL_MUST_USE enum kl_status kl_issuer_admit(struct kl_call *call,
                                           Kluis__Store__CertificatePolicy *policy);
/* Checks a complete policy against the rules of its issuer, if it has internal_issuer. */
KL_MUST_USE enum kl_status kl_issuer_check_policy(struct kl_call *call,
                                                  const Kluis__Store__CertificatePolicy *policy);

/* The records with which one certificate is signed. Zero it, and close its `ca` afterwards. */
struct kl_issuing {
    struct kl_item issuer;
    struct kl_ca ca;
    struct kl_chain_limits limits;
    Kluis__Log__ObjectSet__Signer signer; /* Lets apply check that both are unchanged. */
    Kluis__Log__Guard__Item crls;
    uint8_t crls_id[KL_ID_LEN];
};
/* Reads the issuer and the CA of a policy that has internal_issuer, and checks that they may sign
 * it now. */
KL_MUST_USE enum kl_status kl_issuing_begin(struct kl_call *call,
                                            const Kluis__Store__CertificatePolicy *policy,
                                            struct kl_issuing *out);
/* Makes the version depend on the CA's revocation lists, so that a reused key is not certified if it
 * is revoked as compromised before the command is applied. */
KL_MUST_USE enum kl_status kl_issuing_guard_key(struct kl_call *call, struct kl_issuing *issuing,
                                                struct kl_version_new *out);
/* Signs a certificate for the call's key, and fills the empty *chain with it and the CA's chain.
 * The validity, in Unix seconds, is shortened to the issuer's maximum. The validity and the
 * extended key usages are limited to those of the CA's whole chain. */
KL_MUST_USE enum kl_status kl_issuing_sign(struct kl_call *call, struct kl_issuing *issuing,
                                           const Kluis__Store__CertificatePolicy *policy,
                                           uint64_t from_s, uint64_t until_s,
                                           struct kl_x509_chain *chain);
/* Puts the stored version into the call's audit record if an internal CA has signed it. For a retry,
 * that is the version of the first attempt, whose node may have died before it wrote a record. */
KL_MUST_USE enum kl_status kl_issuing_done(struct kl_call *call,
                                           const Kluis__Log__CommandResult *result);

#endif
