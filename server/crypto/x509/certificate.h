/*
 * Users' X.509 certificates: created from a policy, imported from files, and exported as PKCS#12 or
 * PEM.
 */
#ifndef KL_CRYPTO_X509_CERTIFICATE_H
#define KL_CRYPTO_X509_CERTIFICATE_H

#include "common/limits.h"
#include "server/crypto/pkey/pkey.h"

/* A certificate chain in DER. Once ordered, the leaf comes first, followed by its issuers. */
struct kl_x509_chain {
    struct kl_buf der[KL_CHAIN_MAX];
    size_t n;
    uint8_t given[KL_CHAIN_MAX]; /* Each certificate's position before kl_chain_order(). */
    bool preserve;               /* The certificate's secret must keep that original order. */
};
void kl_chain_wipe(struct kl_x509_chain *chain);

enum { KL_SUBJECT_SIZE = 1024 };

/* Properties read from a certificate. */
struct kl_certificate_facts {
    uint64_t not_before_s, not_after_s; /* Unix seconds */
    uint8_t thumbprint[20];        /* SHA-1 of the DER, the usual way to identify a certificate. */
    char subject[KL_SUBJECT_SIZE]; /* In RFC 4514 form: "CN=example.com, O=Example". */
    bool cut;                      /* The subject was truncated to fit. */
    bool forbids_data; /* The key usage extension is present and lacks dataEncipherment. */
    bool self_issued;  /* The issuer's name is the subject. */
};
/* Reads the properties of a DER certificate. Returns KL_CORRUPT if it cannot be parsed. */
KL_MUST_USE enum kl_status kl_certificate_facts(struct kl_bytes der,
                                                struct kl_certificate_facts *out);

/* ---- certificate policies ---- */

/* The default extended key usages, for a policy that lists none. */
#define KL_EKU_SERVER "1.3.6.1.5.5.7.3.1"
#define KL_EKU_CLIENT "1.3.6.1.5.5.7.3.2"

/* The bits of CertificatePolicy.key_usage for keyCertSign and cRLSign. */
enum { KL_USAGES_OF_CA = 1 << 5 | 1 << 6 };

/* Bits of CertificatePolicy.written_empty. */
enum {
    KL_EMPTY_DNS_NAMES = 1 << 0,
    KL_EMPTY_EMAILS = 1 << 1,
    KL_EMPTY_UPNS = 1 << 2,
    KL_EMPTY_IP_ADDRESSES = 1 << 3,
    KL_EMPTY_URIS = 1 << 4,
    KL_EMPTY_EKUS = 1 << 5,
    KL_EMPTY_KEY_USAGE = 1 << 6,
    KL_EMPTY_NAMES = 1 << 7,
};

/* Returns the CertificatePolicy.key_usage bit for a name such as "digitalSignature", or 0 if the
 * name is unknown. */
uint32_t kl_key_usage_of(const char *name);
/* Returns the name of the nth key usage in a mask, or NULL after the last. */
const char *kl_key_usage_name(uint32_t set, size_t nth);

/* Fills in the defaults of the policy's X.509 and key properties and validates them. policy->key
 * must not be NULL. With keeps_dns_names, the DNS names are accepted as they are. */
KL_MUST_USE enum kl_status kl_certificate_check(Kluis__Store__CertificatePolicy *policy,
                                                bool keeps_dns_names, struct kl_flaw *flaw);
/* Returns false if a value in the subject has a control character, escaped or not. */
bool kl_certificate_subject_is_printable(const char *subject);
/* Compares two subjects without regard to spacing, quoting, case and the names of their types. */
KL_MUST_USE enum kl_status kl_certificate_subject_same(const char *a, const char *b, bool *same);
/* Returns true for an IPv4 or IPv6 address, which a policy may also list among its DNS names. */
bool kl_certificate_is_address(const char *text);
/* Returns true if `text` is one of the n strings in `list`. */
bool kl_certificate_lists(size_t n, char *const *list, const char *text);

/* The names that a renewal takes over from the certificate that it replaces. */
struct kl_renewal {
    struct kl_bytes der; /* The certificate being replaced; empty if this is not a renewal. */
    bool all; /* Copy every name; if false, copy only names that the policy does not cover. */
};
/* Appends a self-signed certificate in DER. The times are Unix seconds. renewal may be NULL. */
KL_MUST_USE enum kl_status kl_certificate_self(const Kluis__Store__CertificatePolicy *policy,
                                               const struct kl_renewal *renewal,
                                               struct kl_pkey *key, uint64_t not_before_s,
                                               uint64_t not_after_s, struct kl_buf *der);
/* A CA that signs a certificate. All members are borrowed. */
struct kl_signer {
    struct kl_bytes der; /* The CA's certificate. */
    struct kl_pkey *key;
    const char *crl_url; /* The CRL distribution point, or NULL for none. */
};
/* Appends a certificate in DER that the CA has signed. It has the policy's names, which the caller
 * must have checked, and never the key usages of a CA. The times are Unix seconds. */
KL_MUST_USE enum kl_status kl_certificate_issue(const Kluis__Store__CertificatePolicy *policy,
                                                struct kl_pkey *key, const struct kl_signer *signer,
                                                uint64_t not_before_s, uint64_t not_after_s,
                                                struct kl_buf *der);
/* Appends a certificate signing request (PKCS#10) in DER. */
KL_MUST_USE enum kl_status kl_certificate_csr(const Kluis__Store__CertificatePolicy *policy,
                                              const struct kl_renewal *renewal, struct kl_pkey *key,
                                              struct kl_buf *der);
/* Adds the certificate's alternative names that the policy can hold and does not have yet. The
 * policy's lists and strings must be allocated with kl_malloc(). */
KL_MUST_USE enum kl_status kl_certificate_add_names(struct kl_bytes der,
                                                    Kluis__Store__CertificatePolicy *policy);
/* Fills in the policy's unset properties from an existing certificate. Strings and lists are
 * allocated with kl_malloc(). */
KL_MUST_USE enum kl_status kl_certificate_describe(struct kl_bytes der,
                                                   const Kluis__Store__KeyPart *key,
                                                   Kluis__Store__CertificatePolicy *policy);

/* ---- the rules of a CA (issuance.c) ---- */

/* Returns true if an issuer with these DNS names may sign the name. */
bool kl_issuance_lists(const char *name, size_t n, char *const *dns_names);
/* Checks that an issuer with these DNS names may sign a certificate with the policy. The policy's
 * syntax must have been checked. */
KL_MUST_USE enum kl_status kl_issuance_check(const Kluis__Store__CertificatePolicy *policy,
                                             size_t n, char *const *dns_names,
                                             struct kl_flaw *flaw);
/* A chain may hold several certificates of one issuer. The functions below follow those that are
 * valid at now_s, in Unix seconds. */

/* Checks that the first certificate of an ordered chain can sign certificates and CRLs. */
KL_MUST_USE enum kl_status kl_issuance_check_ca(const struct kl_x509_chain *chain, uint64_t now_s,
                                                struct kl_flaw *flaw);
/* Checks that verifiers accept the first certificate of an ordered chain, apart from its dates. */
KL_MUST_USE enum kl_status kl_issuance_check_chain(const struct kl_x509_chain *chain,
                                                   uint64_t now_s, struct kl_flaw *flaw);

/* The dates and the extended key usages that a CA and all its issuers have in common. */
struct kl_chain_limits {
    uint64_t not_before_s, not_after_s;
    bool servers, clients; /* The chain permits TLS server and client authentication. */
};
/* Reads the limits of an ordered chain. Returns KL_CORRUPT if it cannot be parsed. */
KL_MUST_USE enum kl_status kl_issuance_limits(const struct kl_x509_chain *chain, uint64_t now_s,
                                              struct kl_chain_limits *out);

/* ---- files (read.c) ---- */

/* Adds the certificates in a file to the chain. Accepts DER, PEM, bare base64 and PKCS#7, in any
 * order. Refuses a file that holds anything else, such as a private key. */
KL_MUST_USE enum kl_status kl_chain_read(struct kl_bytes file, struct kl_x509_chain *chain,
                                         struct kl_flaw *flaw);
/* Orders a chain: the key's certificate first, then each issuer in turn, then unrelated
 * certificates. Returns KL_INVALID_ARGUMENT if no certificate matches the key. */
KL_MUST_USE enum kl_status kl_chain_order(struct kl_x509_chain *chain,
                                          const Kluis__Store__KeyPart *key, struct kl_flaw *flaw);
/* Refuses an ordered chain with a further certificate that cannot serve as an issuer, such as the
 * successor of the first. Chains that earlier releases stored may have one. */
KL_MUST_USE enum kl_status kl_chain_check_rest(const struct kl_x509_chain *chain,
                                               struct kl_flaw *flaw);
/* Reads a private key and its certificates from PKCS#12 or PEM; *pkcs12 reports which. password is
 * NULL if none was given. Refuses a file that holds anything else. */
KL_MUST_USE enum kl_status kl_certificate_read(struct kl_bytes file, const char *password,
                                               struct kl_pkey **key, struct kl_x509_chain *chain,
                                               bool *pkcs12, struct kl_flaw *flaw);

/* ---- as the value of a secret (write.c) ---- */

#define KL_PKCS12_TYPE "application/x-pkcs12"
#define KL_PEM_TYPE    "application/x-pem-file"

/* Exports a certificate as PEM or as base64 PKCS#12 without a password, according to content_type.
 * The output is deterministic. `key` is PKCS#8 DER, or empty to omit the key. `salt` is 16 bytes
 * unique to the version. leaf_at is the number of chain certificates that precede the leaf. */
KL_MUST_USE enum kl_status kl_certificate_write(const char *content_type, struct kl_bytes key,
                                                struct kl_bytes leaf, size_t leaf_at, size_t n,
                                                const ProtobufCBinaryData *chain,
                                                const uint8_t salt[KL_ID_LEN], struct kl_buf *out);

#endif
