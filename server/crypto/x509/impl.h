/* Internal functions shared by the files that create and describe certificates. */
#ifndef KL_CRYPTO_X509_IMPL_H
#define KL_CRYPTO_X509_IMPL_H

#include "server/crypto/x509/certificate.h"
#include "server/crypto/x509/crl.h"

#include <openssl/x509v3.h>

enum { KL_POLICY_LIST_MAX = 100 }; /* Maximum number of entries in each list of a policy. */

/* Returns the digest with which the key signs certificates, requests and CRLs. */
const EVP_MD *kl_digest_of(const struct kl_pkey *key);

/* Writes the keys of a certificate and its signer into the end of a serial number (crl.h). */
bool kl_serial_add_keys(const X509 *cert, const X509 *signer, uint8_t serial[KL_SERIAL_LEN]);
/* Returns a time of a certificate in Unix seconds, or 0 if it is before 1970. */
uint64_t kl_seconds_of(const ASN1_TIME *time);

/* ---- subjects (subject.c) ---- */

/* Checks the subject, which may be empty only if the policy has an alternative name. */
KL_MUST_USE enum kl_status kl_subject_check(const Kluis__Store__CertificatePolicy *policy,
                                            struct kl_flaw *flaw);
/* Returns the policy's subject or, if it has none, the subject that a renewal copies. Returns NULL
 * on failure. */
X509_NAME *kl_subject_of(const Kluis__Store__CertificatePolicy *policy,
                         const struct kl_renewal *renewal);
/* Gives an empty name the policy's first alternative name, because an issuer must not be empty
 * (RFC 5280, 4.1.2.4). Returns false when out of memory. */
bool kl_subject_fill_empty(X509_NAME *name, const Kluis__Store__CertificatePolicy *policy);
enum kl_subject_style {
    KL_SUBJECT_RFC_4514, /* Components in reverse order. */
    KL_SUBJECT_AZURE,    /* Reverse order, with Azure's attribute names, such as S for ST. */
};
/* Writes a name as text. Returns true if it was truncated, which happens at a character
 * boundary. */
bool kl_subject_print(const X509_NAME *name, enum kl_subject_style style, char *out, size_t size);

/* ---- alternative names (names.c) ---- */

/* Returns the policy's first alternative name, or NULL if it has none. */
const char *kl_names_first(const Kluis__Store__CertificatePolicy *policy);
KL_MUST_USE enum kl_status kl_names_check(const Kluis__Store__CertificatePolicy *policy,
                                          bool keeps_dns_names, struct kl_flaw *flaw);
/* Returns the policy's alternative names plus those that a renewal copies, or NULL on failure. */
GENERAL_NAMES *kl_names_of(const Kluis__Store__CertificatePolicy *policy,
                           const struct kl_renewal *renewal);
/* Adds the certificate's alternative names to the policy, including URIs only if `uris` is set.
 * Returns false when out of memory. */
bool kl_names_describe(const X509 *cert, bool uris, Kluis__Store__CertificatePolicy *policy);
/* Appends a copy of the text to a list allocated with kl_malloc(). Returns false when out of
 * memory. */
bool kl_policy_list_add(size_t *n, char ***list, const char *text, size_t len);

/* Appends a name of that type and takes ownership of `value`, even on failure. Fails if `value` is
 * NULL. */
bool kl_general_name_add(GENERAL_NAMES *names, int type, ASN1_STRING *value);

#endif
