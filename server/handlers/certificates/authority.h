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
    struct kl_chain chain;
};
/* Reads a live CA and its current version. If the name is not that of a CA, records `field` and
 * returns KL_INVALID_ARGUMENT. Always release *out with kl_ca_end(). */
KL_MUST_USE enum kl_status kl_ca_read(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                      const char *name, const char *field, struct kl_ca *out);
/* Decrypts the key and the chain of ca->version, replacing any that were opened before. */
KL_MUST_USE enum kl_status kl_ca_open(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                      struct kl_ca *ca);
void kl_ca_end(struct kl_ca *ca);

#endif
