/* Decides which certificates a CA may sign, and which certificates can be a CA. */
#include "server/crypto/x509/impl.h"

#include <openssl/err.h>
#include <string.h>
#include <strings.h>

/* ---- the names of a policy ---- */

/* Returns true if the name equals the entry, or has one label in place of the entry's "*". */
static bool matches(const char *name, const char *entry)
{
    const size_t label =
        strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_");

    return strcasecmp(name, entry) == 0 ||
           (entry[0] == '*' && label != 0 && strcasecmp(name + label, entry + 1) == 0);
}

bool kl_issuance_lists(const char *name, size_t n, char *const *dns_names)
{
    for (size_t i = 0; i < n; i++) {
        if (matches(name, dns_names[i])) {
            return true;
        }
    }
    return false;
}

static enum kl_status check_common_name(const X509_NAME_ENTRY *entry, size_t n,
                                        char *const *dns_names, struct kl_flaw *flaw)
{
    unsigned char *utf8 = NULL;
    const int len = ASN1_STRING_to_UTF8(&utf8, X509_NAME_ENTRY_get_data(entry));
    const char *text = (const char *)utf8;
    const bool listed =
        len > 0 && strlen(text) == (size_t)len && kl_issuance_lists(text, n, dns_names);

    OPENSSL_free(utf8);
    return listed ? KL_OK
                  : kl_flaw(flaw, KL_INVALID_ARGUMENT, "subject",
                            "each common name must be among the DNS names of the issuer; change "
                            "the name, or add it to the issuer");
}

/* Returns true for an attribute that describes an organization. Verifiers take others, such as an
 * email address or a user id, for the identity of the certificate's holder. */
static bool is_descriptive(int nid)
{
    return nid == NID_organizationName || nid == NID_organizationalUnitName ||
           nid == NID_countryName || nid == NID_stateOrProvinceName || nid == NID_localityName ||
           nid == NID_streetAddress || nid == NID_postalCode;
}

static enum kl_status check_subject(const Kluis__Store__CertificatePolicy *policy, size_t n,
                                    char *const *dns_names, struct kl_flaw *flaw)
{
    X509_NAME *subject = kl_subject_of(policy, NULL);
    bool named = policy->n_dns_names != 0;
    enum kl_status st = subject != NULL ? KL_OK
                                        : kl_flaw(flaw, KL_INVALID_ARGUMENT, "subject",
                                                  "the subject must be an X.500 name");

    for (int i = 0; st == KL_OK && i < X509_NAME_entry_count(subject); i++) {
        const X509_NAME_ENTRY *entry = X509_NAME_get_entry(subject, i);
        const int nid = OBJ_obj2nid(X509_NAME_ENTRY_get_object(entry));

        if (nid == NID_commonName) {
            named = true;
            st = check_common_name(entry, n, dns_names, flaw);
        } else if (!is_descriptive(nid)) {
            st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "subject",
                         "an issuer with the provider Kluis signs only the attributes CN, O, OU, "
                         "C, ST, L, STREET and PostalCode; remove the others");
        }
    }
    X509_NAME_free(subject);
    ERR_clear_error();
    return st == KL_OK && !named
               ? kl_flaw(flaw, KL_INVALID_ARGUMENT, "dns_names",
                         "the certificate needs a DNS name or a common name that the issuer lists")
               : st;
}

enum kl_status kl_issuance_check(const Kluis__Store__CertificatePolicy *policy, size_t n,
                                 char *const *dns_names, struct kl_flaw *flaw)
{
    const char *other = policy->n_ip_addresses != 0 ? "ip_addresses"
                        : policy->n_uris != 0       ? "uris"
                        : policy->n_emails != 0     ? "emails"
                        : policy->n_upns != 0       ? "upns"
                                                    : NULL;

    if (other != NULL) {
        return kl_flaw(
            flaw, KL_INVALID_ARGUMENT, other,
            "an issuer with the provider Kluis signs only DNS names; give an empty list");
    }
    for (size_t i = 0; i < policy->n_dns_names; i++) {
        if (!kl_issuance_lists(policy->dns_names[i], n, dns_names)) {
            return kl_flaw(flaw, KL_INVALID_ARGUMENT, "dns_names",
                           "%.100s is not among the DNS names of the issuer; change the name, or "
                           "add it to the issuer",
                           policy->dns_names[i]);
        }
    }
    /* Other usages are not bound to a DNS name. OCSP signing would even let the holder answer for
     * the CA (RFC 6960, 4.2.2.2). */
    for (size_t i = 0; i < policy->n_ekus; i++) {
        if (strcmp(policy->ekus[i], KL_EKU_SERVER) != 0 &&
            strcmp(policy->ekus[i], KL_EKU_CLIENT) != 0) {
            return kl_flaw(flaw, KL_INVALID_ARGUMENT, "ekus",
                           "an issuer with the provider Kluis signs only for TLS servers "
                           "(" KL_EKU_SERVER ") and clients (" KL_EKU_CLIENT ")");
        }
    }
    return check_subject(policy, n, dns_names, flaw);
}

/* ---- chains ---- */

/* Also returns true for an issuer that may not sign certificates, so that the verification fails. */
static bool is_issuer(X509 *issuer, X509 *below)
{
    const int error = issuer == NULL || issuer == below || X509_self_signed(below, 0) == 1
                          ? X509_V_ERR_UNSPECIFIED
                          : X509_check_issued(issuer, below);

    return error == X509_V_OK || error == X509_V_ERR_KEYUSAGE_NO_CERTSIGN;
}

static bool has_begun(const X509 *cert, uint64_t now_s)
{
    return kl_seconds_of(X509_get0_notBefore(cert)) <= now_s;
}

/* Finds until when each certificate is valid together with the best of its issuers. */
static void find_ends(X509 *const *certs, size_t n, uint64_t now_s, uint64_t *ends_s)
{
    bool changed = true;

    for (size_t i = 0; i < n; i++) {
        ends_s[i] = kl_seconds_of(X509_get0_notAfter(certs[i]));
    }
    while (changed) {
        changed = false;
        for (size_t i = 1; i < n; i++) {
            uint64_t best_s = 0;

            for (size_t k = 1; k < n; k++) {
                if (ends_s[k] > best_s && is_issuer(certs[k], certs[i]) &&
                    has_begun(certs[k], now_s)) {
                    best_s = ends_s[k];
                }
            }
            if (best_s != 0 && best_s < ends_s[i]) {
                ends_s[i] = best_s;
                changed = true;
            }
        }
    }
}

/* Ranks the certificates of one issuer: a chain may hold its old copies and cross-signatures. One
 * that is valid now comes first, then an expired one, and last one of the future. Among those, a
 * self-signed one comes first, and then the one that ends last. */
static uint64_t rank_of(X509 *cert, uint64_t end_s, uint64_t now_s)
{
    const bool begun = has_begun(cert, now_s);

    return (uint64_t)begun << 63 | (uint64_t)(begun && now_s < end_s) << 62 |
           (uint64_t)(X509_self_signed(cert, 0) == 1) << 61 | end_s;
}

/* Removes the best issuer of `below` from the certificates and returns it, or returns NULL. */
static X509 *take_issuer(X509 *certs[KL_CHAIN_MAX], const uint64_t *ends_s, X509 *below,
                         uint64_t now_s)
{
    size_t best = 0;
    X509 *issuer;

    for (size_t i = 1; i < KL_CHAIN_MAX; i++) {
        if (is_issuer(certs[i], below) &&
            (best == 0 ||
             rank_of(certs[i], ends_s[i], now_s) > rank_of(certs[best], ends_s[best], now_s))) {
            best = i;
        }
    }
    issuer = certs[best];
    certs[best] = NULL;
    return issuer;
}

/* Returns the first certificate of a chain and its issuers, or NULL on failure. The other
 * certificates are left out. Release the result with path_free(). */
static STACK_OF(X509) * path_of(const struct kl_x509_chain *chain, uint64_t now_s)
{
    STACK_OF(X509) *path = chain->n == 0 ? NULL : sk_X509_new_reserve(NULL, KL_CHAIN_MAX);
    X509 *certs[KL_CHAIN_MAX] = {NULL};
    bool ok = path != NULL;

    for (size_t i = 0; ok && i < chain->n; i++) {
        const uint8_t *p = chain->der[i].ptr;

        certs[i] = d2i_X509(NULL, &p, (long)chain->der[i].len);
        ok = certs[i] != NULL;
    }
    if (ok) {
        uint64_t ends_s[KL_CHAIN_MAX] = {0};
        X509 *cert = certs[0];

        find_ends(certs, chain->n, now_s, ends_s);
        for (certs[0] = NULL; cert != NULL; cert = take_issuer(certs, ends_s, cert, now_s)) {
            (void)sk_X509_push(path, cert); /* It cannot fail, because the room is reserved. */
        }
    } else {
        sk_X509_free(path);
        path = NULL;
    }
    for (size_t i = 0; i < KL_CHAIN_MAX; i++) {
        X509_free(certs[i]);
    }
    return path;
}

static void path_free(STACK_OF(X509) * path)
{
    sk_X509_pop_free(path, X509_free);
    ERR_clear_error();
}

/* Returns true if the first certificate, as a CA, exceeds a path length (RFC 5280, 4.2.1.9). */
static bool is_too_deep(const STACK_OF(X509) * path)
{
    long depth = 0;

    for (int i = 1; i < sk_X509_num(path); i++) {
        const long most = X509_get_pathlen(sk_X509_value(path, i));

        depth += (X509_get_extension_flags(sk_X509_value(path, i - 1)) & EXFLAG_SI) == 0;
        if (most >= 0 && most < depth) {
            return true;
        }
    }
    return false;
}

/* Verifies a path with its last certificate as the trust anchor. Returns OpenSSL's error code. */
static int verify(STACK_OF(X509) * path)
{
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    STACK_OF(X509) *anchors = sk_X509_new_null();
    int error = X509_V_ERR_OUT_OF_MEM;

    if (path != NULL && ctx != NULL && anchors != NULL &&
        sk_X509_push(anchors, sk_X509_value(path, sk_X509_num(path) - 1)) > 0 &&
        X509_STORE_CTX_init(ctx, NULL, sk_X509_value(path, 0), path) == 1) {
        X509_STORE_CTX_set0_trusted_stack(ctx, anchors);
        X509_STORE_CTX_set_flags(ctx, X509_V_FLAG_PARTIAL_CHAIN | X509_V_FLAG_NO_CHECK_TIME |
                                          X509_V_FLAG_POLICY_CHECK);
        /* Level 1 refuses signatures with SHA-1 or MD5, as TLS libraries do. */
        X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(ctx), 1);
        error = X509_verify_cert(ctx) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(ctx);
    }
    X509_STORE_CTX_free(ctx);
    sk_X509_free(anchors);
    return error;
}

enum kl_status kl_issuance_check_ca(const struct kl_x509_chain *chain, uint64_t now_s,
                                    struct kl_flaw *flaw)
{
    const uint32_t usages = KU_KEY_CERT_SIGN | KU_CRL_SIGN;
    STACK_OF(X509) *path = path_of(chain, now_s);
    X509 *cert = sk_X509_value(path, 0);
    const bool usable = cert != NULL && (X509_get_extension_flags(cert) & EXFLAG_CA) != 0 &&
                        (X509_get_key_usage(cert) & usages) == usages &&
                        X509_get0_subject_key_id(cert) != NULL;
    const bool too_deep = is_too_deep(path);
    struct kl_chain_limits limits = {.not_after_s = 0};
    const enum kl_status st = kl_issuance_limits(chain, now_s, &limits);
    const int error = limits.not_after_s <= now_s          ? X509_V_ERR_CERT_HAS_EXPIRED
                      : !limits.servers && !limits.clients ? X509_V_ERR_INVALID_PURPOSE
                                                           : verify(path);

    path_free(path);
    if (st != KL_OK) {
        return st;
    }
    if (!usable) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                       "the signed certificate needs CA:TRUE, the key usages keyCertSign and "
                       "cRLSign, and a subject key identifier; have the request signed as a CA");
    }
    if (too_deep) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                       "a path length in the chain forbids another CA, so verifiers would reject "
                       "all its certificates; have a higher CA sign the request");
    }
    if (error != X509_V_OK) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                       "verifiers would reject the chain (%s); correct it and merge it again",
                       X509_verify_cert_error_string(error));
    }
    return chain->n < KL_CHAIN_MAX
               ? KL_OK
               : kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                         "the chain of a CA must have at most %d certificates", KL_CHAIN_MAX - 1);
}

enum kl_status kl_issuance_check_chain(const struct kl_x509_chain *chain, uint64_t now_s,
                                       struct kl_flaw *flaw)
{
    STACK_OF(X509) *path = path_of(chain, now_s);
    const int error = verify(path);

    path_free(path);
    switch (error) {
    case X509_V_OK:
        return KL_OK;
    case X509_V_ERR_OUT_OF_MEM:
        return KL_NO_MEMORY;
    case X509_V_ERR_PERMITTED_VIOLATION:
    case X509_V_ERR_EXCLUDED_VIOLATION:
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "dns_names",
                       "a name is outside the name constraints in the chain of the CA, so "
                       "verifiers would reject the certificate; change the name");
    default:
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "issuer",
                       "verifiers would reject the chain of the CA (%s); renew the CA with a "
                       "valid chain",
                       X509_verify_cert_error_string(error));
    }
}

enum kl_status kl_issuance_limits(const struct kl_x509_chain *chain, uint64_t now_s,
                                  struct kl_chain_limits *out)
{
    STACK_OF(X509) *path = path_of(chain, now_s);

    if (path == NULL) {
        return KL_CORRUPT;
    }
    *out = (struct kl_chain_limits){.not_after_s = UINT64_MAX, .servers = true, .clients = true};
    for (int i = 0; i < sk_X509_num(path); i++) {
        X509 *cert = sk_X509_value(path, i);
        const uint64_t from_s = kl_seconds_of(X509_get0_notBefore(cert));
        const uint64_t until_s = kl_seconds_of(X509_get0_notAfter(cert));
        /* All bits are set if the certificate has no such extension. OpenSSL and GnuTLS do not
         * take anyExtendedKeyUsage for these two usages. */
        const uint32_t usages = X509_get_extended_key_usage(cert);

        out->not_before_s = from_s > out->not_before_s ? from_s : out->not_before_s;
        out->not_after_s = until_s < out->not_after_s ? until_s : out->not_after_s;
        out->servers = out->servers && (usages & XKU_SSL_SERVER) != 0;
        out->clients = out->clients && (usages & XKU_SSL_CLIENT) != 0;
    }
    path_free(path);
    return KL_OK;
}
