/*
 * Checks the validity of the node's TLS certificates. OpenSSL loads an expired certificate without
 * an error, and only the handshakes fail later. Code that loads a certificate therefore checks it
 * here first.
 */
#ifndef KL_CRYPTO_X509_VALIDITY_H
#define KL_CRYPTO_X509_VALIDITY_H

#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define KL_CERT_WARN_DAYS 30 /* A daily warning starts this many days before expiry. */

struct kl_validity {
    uint64_t from_ms, until_ms; /* Unix milliseconds */
};

struct kl_certificates {
    struct kl_validity own;
    /* The last CA of the chain, which is in ca_file. until_ms is 0 if there is none. */
    struct kl_validity ca;
    /* The time in which all CAs below that one are valid. until_ms is 0 if there are none. */
    struct kl_validity intermediates;
    bool named;              /* The certificate is valid for the host that clients connect to. */
    const char *chain_error; /* Why a handshake would reject the chain, or NULL. Static text. */
};

/* Reads the validity of the first certificate in cert_file and of its CAs, following the
 * intermediates in both files. A CA with several certificates is valid as long as any of them is.
 * `address` is the node's client address as "HOST:PORT". Fails with KL_IO or KL_CRYPTO (no
 * certificate) and a message in err. */
KL_MUST_USE enum kl_status kl_certificates_read(const char *cert_file, const char *ca_file,
                                                const char *address, struct kl_certificates *out,
                                                char *err, size_t err_len);

/* Reads the time in which the first certificate of cert_file is valid together with all of its CAs
 * that are in either file. Fails with KL_IO or KL_CRYPTO and a message in err. */
KL_MUST_USE enum kl_status kl_validity_read(const char *cert_file, const char *ca_file,
                                            struct kl_validity *out, char *err, size_t err_len);
/* Checks the dates of a single certificate, with the same results as kl_certificates_check(). */
KL_MUST_USE enum kl_status kl_validity_check(const struct kl_validity *v, const char *cert_file,
                                             uint64_t now_ms, char *line, size_t line_len);

/* Returns true when the first certificate of the file is not valid for the DNS name, which may be
 * a wildcard as "*.example.org". Returns false when the file cannot be read. */
bool kl_certificate_lacks_host(const char *cert_file, const char *host);

/* Returns true when the first certificate of cert_file was issued by a CA that kluisd made for this
 * cluster, but by none of those in ca_file. Returns false for the certificate of any other CA, and
 * when a file cannot be read. */
bool kl_certificate_has_former_ca(const char *cert_file, const char *ca_file, const char *cluster);

/* kl_validity_date() formats a time like "2026-01-02 03:04 UTC". */
enum { KL_DATE_LEN = 32 };
void kl_validity_date(uint64_t ms, char out[KL_DATE_LEN]);

/* Returns the earliest expiry time of the certificate's CAs, or 0 if ca_file has none of them. */
uint64_t kl_certificates_ca_end_ms(const struct kl_certificates *c);
/* Returns the earliest expiry time of the certificate and its CAs. */
uint64_t kl_certificates_end_ms(const struct kl_certificates *c);

/* Checks that the certificate and its CA are usable at now_ms. Returns KL_FORBIDDEN if one is
 * expired or not yet valid; `line` then gives the file, the date and the remedy. On KL_OK, `line`
 * is empty or warns that one expires within KL_CERT_WARN_DAYS, that no CA in ca_file signed the
 * certificate, that its chain is invalid, or that it does not name the node's host. */
KL_MUST_USE enum kl_status kl_certificates_check(const struct kl_certificates *c,
                                                 const char *cert_file, const char *ca_file,
                                                 uint64_t now_ms, char *line, size_t line_len);
/* Returns KL_FORBIDDEN, with the reason in `line`, if clients or nodes that accept the certificates
 * `old` would reject `now`. */
KL_MUST_USE enum kl_status kl_certificates_compare(const struct kl_certificates *old,
                                                   const struct kl_certificates *now,
                                                   const char *cert_file, const char *ca_file,
                                                   char *line, size_t line_len);

#endif
