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

static bool is_listed(const char *name, size_t n, char *const *dns_names)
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
    const bool listed = len > 0 && strlen(text) == (size_t)len && is_listed(text, n, dns_names);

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
        if (!is_listed(policy->dns_names[i], n, dns_names)) {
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

static X509 *certificate_at(const struct kl_chain *chain, size_t i)
{
    const uint8_t *p = chain->der[i].ptr;

    return d2i_X509(NULL, &p, (long)chain->der[i].len);
}

/* Returns true if the first certificate, as a CA, exceeds a path length (RFC 5280, 4.2.1.9).
 * The check ends at a certificate that did not issue the one before it. */
static bool is_too_deep(const struct kl_chain *chain)
{
    X509 *below = certificate_at(chain, 0);
    long depth = 0;
    bool deep = false;

    for (size_t i = 1; !deep && below != NULL && i < chain->n; i++) {
        X509 *above = certificate_at(chain, i);

        if (above != NULL && X509_check_issued(above, below) != X509_V_OK) {
            X509_free(above);
            above = NULL;
        }
        depth += (X509_get_extension_flags(below) & EXFLAG_SI) == 0;
        deep = above != NULL && X509_get_pathlen(above) >= 0 && X509_get_pathlen(above) < depth;
        X509_free(below);
        below = above;
    }
    X509_free(below);
    ERR_clear_error();
    return deep;
}

enum kl_status kl_issuance_check_ca(const struct kl_chain *chain, struct kl_flaw *flaw)
{
    const uint32_t usages = KU_KEY_CERT_SIGN | KU_CRL_SIGN;
    X509 *cert = certificate_at(chain, 0);
    const bool usable = cert != NULL && (X509_get_extension_flags(cert) & EXFLAG_CA) != 0 &&
                        (X509_get_key_usage(cert) & usages) == usages &&
                        X509_get0_subject_key_id(cert) != NULL;

    X509_free(cert);
    ERR_clear_error();
    if (!usable) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                       "the signed certificate needs CA:TRUE, the key usages keyCertSign and "
                       "cRLSign, and a subject key identifier; have the request signed as a CA");
    }
    if (is_too_deep(chain)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                       "a path length in the chain forbids another CA, so verifiers would reject "
                       "all its certificates; have a higher CA sign the request");
    }
    return chain->n < KL_CHAIN_MAX
               ? KL_OK
               : kl_flaw(flaw, KL_INVALID_ARGUMENT, "ca_certificate",
                         "the chain of a CA must have at most %d certificates", KL_CHAIN_MAX - 1);
}

enum kl_status kl_issuance_check_constraints(const struct kl_chain *chain, struct kl_flaw *flaw)
{
    X509 *leaf = certificate_at(chain, 0);
    /* NAME_CONSTRAINTS_check() reads the alternative names that the first query of flags caches. */
    enum kl_status st =
        leaf == NULL || (X509_get_extension_flags(leaf) & EXFLAG_INVALID) != 0 ? KL_CRYPTO : KL_OK;

    for (size_t i = 1; st == KL_OK && i < chain->n; i++) {
        X509 *ca = certificate_at(chain, i);
        NAME_CONSTRAINTS *constraints =
            ca == NULL ? NULL : X509_get_ext_d2i(ca, NID_name_constraints, NULL, NULL);

        if (constraints != NULL && NAME_CONSTRAINTS_check(leaf, constraints) != X509_V_OK) {
            st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "dns_names",
                         "a name is outside the name constraints in the chain of the CA, so "
                         "verifiers would reject the certificate; change the name");
        }
        NAME_CONSTRAINTS_free(constraints);
        X509_free(ca);
    }
    X509_free(leaf);
    ERR_clear_error();
    return st;
}
