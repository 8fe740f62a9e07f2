/* Signs and reads certificate revocation lists (CRLs) as RFC 5280, section 5, defines them. */
#ifndef KL_CRYPTO_X509_CRL_H
#define KL_CRYPTO_X509_CRL_H

#include "server/crypto/pkey/pkey.h"

enum {
    KL_SERIAL_LEN = 16, /* The length of every serial number that kluis generates. */
    KL_CRL_KEY_ID_LEN = 16,
};

struct kl_crl_entry {
    uint8_t serial[KL_SERIAL_LEN];
    uint64_t revoked_s; /* Unix seconds */
    int reason;         /* A CRLReason of RFC 5280, 5.3.1; 0 is unspecified. */
};

struct kl_crl {
    const struct kl_crl_entry *entries;
    size_t n;
    uint64_t number; /* It must be greater than that of every earlier list of the same key. */
    uint64_t this_update_s, next_update_s;
};

/* Returns the code of a reason that applies to an end entity's certificate and is permanent, or -1.
 * The name is that of RFC 5280, in any case. */
int kl_crl_reason_of(const char *name);
const char *kl_crl_reason_name(int reason);

/* Computes the id of the list that covers the certificates of a CA certificate (DER). It is the
 * start of a SHA-256 over the subject and the public key, so renewing with the same key keeps it.
 * Returns KL_CORRUPT if the certificate cannot be parsed. */
KL_MUST_USE enum kl_status kl_crl_key_id(struct kl_bytes authority, uint8_t id[KL_CRL_KEY_ID_LEN]);

/* Reads the serial number of `certificate`. Returns KL_NOT_FOUND unless the CA certificate
 * `authority` has signed it. Both are DER. */
KL_MUST_USE enum kl_status kl_crl_serial(struct kl_bytes authority, struct kl_bytes certificate,
                                         uint8_t serial[KL_SERIAL_LEN]);

/* Signs a list with the key of the CA certificate `authority`, and appends it to *der. The entries
 * keep their order. Fails with KL_CRYPTO, KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_crl_sign(const struct kl_crl *crl, struct kl_bytes authority,
                                       struct kl_pkey *key, struct kl_buf *der);

/* Reads the entries of a list from kl_crl_sign(). Returns KL_CORRUPT unless it has exactly n. */
KL_MUST_USE enum kl_status kl_crl_read(struct kl_bytes der, size_t n, struct kl_crl_entry *entries);

#endif
