/*
 * Converts a certificate's alternative names between the lists of a policy and the X.509 extension.
 */
#include "common/alloc.h"
#include "server/crypto/x509/impl.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <string.h>

enum { NAME_MAX_LEN = 253 };

/* The object identifier of Microsoft's otherName type for user principal names. */
#define UPN_OID "1.3.6.1.4.1.311.20.2.3"

/* ---- encoding ---- */

bool kl_general_name_add(GENERAL_NAMES *names, int type, ASN1_STRING *value)
{
    GENERAL_NAME *name = GENERAL_NAME_new();

    if (name == NULL || value == NULL) {
        ASN1_STRING_free(value);
        GENERAL_NAME_free(name);
        return false;
    }
    GENERAL_NAME_set0_value(name, type, value);
    if (sk_GENERAL_NAME_push(names, name) <= 0) {
        GENERAL_NAME_free(name);
        return false;
    }
    return true;
}

static bool add_text(GENERAL_NAMES *names, int type, const char *text)
{
    ASN1_IA5STRING *value = ASN1_IA5STRING_new();

    if (value != NULL && ASN1_STRING_set(value, text, -1) != 1) {
        ASN1_IA5STRING_free(value);
        value = NULL;
    }
    return kl_general_name_add(names, type, value);
}

/* Adds a host as a DNS name or, if it is an IP address, as an IP entry, where TLS clients look for
 * it. */
static bool add_host(GENERAL_NAMES *names, const char *text)
{
    uint8_t address[16];
    int n = inet_pton(AF_INET, text, address) == 1    ? 4
            : inet_pton(AF_INET6, text, address) == 1 ? 16
                                                      : 0;
    ASN1_OCTET_STRING *value = n == 0 ? NULL : ASN1_OCTET_STRING_new();

    if (n == 0) {
        return add_text(names, GEN_DNS, text);
    }
    if (value != NULL && ASN1_OCTET_STRING_set(value, address, n) != 1) {
        ASN1_OCTET_STRING_free(value);
        value = NULL;
    }
    return kl_general_name_add(names, GEN_IPADD, value);
}

static bool add_upn(GENERAL_NAMES *names, const char *text)
{
    GENERAL_NAME *name = GENERAL_NAME_new();
    ASN1_OBJECT *oid = OBJ_txt2obj(UPN_OID, 1);
    ASN1_TYPE *type = ASN1_TYPE_new();
    ASN1_UTF8STRING *value = ASN1_UTF8STRING_new();

    if (name == NULL || oid == NULL || type == NULL || value == NULL ||
        ASN1_STRING_set(value, text, -1) != 1) {
        GENERAL_NAME_free(name);
        ASN1_OBJECT_free(oid);
        ASN1_TYPE_free(type);
        ASN1_UTF8STRING_free(value);
        return false;
    }
    ASN1_TYPE_set(type, V_ASN1_UTF8STRING, value);
    if (GENERAL_NAME_set0_othername(name, oid, type) != 1 ||
        sk_GENERAL_NAME_push(names, name) <= 0) {
        GENERAL_NAME_free(name);
        return false;
    }
    return true;
}

/* ---- checks ---- */

static bool is_plain(const char *text, size_t len)
{
    bool plain = len != 0 && len <= NAME_MAX_LEN;

    for (size_t i = 0; plain && i < len; i++) {
        plain = text[i] > ' ' && text[i] <= '~';
    }
    return plain;
}

/* Returns true for a valid name that contains @ if `at` is set (an email address or UPN), and lacks
 * it otherwise (a host name). */
static bool is_name(const char *text, size_t len, bool at)
{
    return is_plain(text, len) && (memchr(text, '@', len) != NULL) == at;
}

/* Returns true for a scheme, a colon and something after it (RFC 5280, 4.2.1.6). */
static bool is_uri(const char *text)
{
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
    const size_t scheme = strspn(text, LETTERS "0123456789+-.");

    return is_plain(text, strlen(text)) && strspn(text, LETTERS) != 0 && text[scheme] == ':' &&
           text[scheme + 1] != '\0';
}

static enum kl_status check_names(size_t n, char *const *names, const char *field, bool at,
                                  struct kl_flaw *flaw)
{
    for (size_t i = 0; i < n; i++) {
        if (!is_name(names[i], strlen(names[i]), at)) {
            return kl_flaw(flaw, KL_INVALID_ARGUMENT, field,
                           "the entries must be %s of at most %d ASCII characters",
                           at ? "addresses like a@example.com" : "host names", NAME_MAX_LEN);
        }
    }
    return n <= KL_POLICY_LIST_MAX
               ? KL_OK
               : kl_flaw(flaw, KL_INVALID_ARGUMENT, field, "the list must have at most %d entries",
                         KL_POLICY_LIST_MAX);
}

static enum kl_status check_each(size_t n, char *const *names, const char *field,
                                 bool (*valid)(const char *text), const char *wanted,
                                 struct kl_flaw *flaw)
{
    for (size_t i = 0; i < n; i++) {
        if (!valid(names[i])) {
            return kl_flaw(flaw, KL_INVALID_ARGUMENT, field, "entry %zu of the list must be %s",
                           i + 1, wanted);
        }
    }
    return n <= KL_POLICY_LIST_MAX
               ? KL_OK
               : kl_flaw(flaw, KL_INVALID_ARGUMENT, field, "the list must have at most %d entries",
                         KL_POLICY_LIST_MAX);
}

enum kl_status kl_names_check(const Kluis__Store__CertificatePolicy *policy, bool keeps_dns_names,
                              struct kl_flaw *flaw)
{
    enum kl_status st = keeps_dns_names ? KL_OK
                                        : check_names(policy->n_dns_names, policy->dns_names,
                                                      "dns_names", false, flaw);

    st = st == KL_OK ? check_names(policy->n_emails, policy->emails, "emails", true, flaw) : st;
    st = st == KL_OK ? check_names(policy->n_upns, policy->upns, "upns", true, flaw) : st;
    st = st == KL_OK ? check_each(policy->n_ip_addresses, policy->ip_addresses, "ip_addresses",
                                  kl_certificate_is_address, "one IPv4 or IPv6 address", flaw)
                     : st;
    return st == KL_OK ? check_each(policy->n_uris, policy->uris, "uris", is_uri,
                                    "one absolute URI of at most 253 ASCII characters", flaw)
                       : st;
}

const char *kl_names_first(const Kluis__Store__CertificatePolicy *policy)
{
    return policy->n_dns_names != 0      ? policy->dns_names[0]
           : policy->n_emails != 0       ? policy->emails[0]
           : policy->n_upns != 0         ? policy->upns[0]
           : policy->n_ip_addresses != 0 ? policy->ip_addresses[0]
           : policy->n_uris != 0         ? policy->uris[0]
                                         : NULL;
}

bool kl_certificate_is_address(const char *text)
{
    uint8_t address[16];

    return inet_pton(AF_INET, text, address) == 1 || inet_pton(AF_INET6, text, address) == 1;
}

bool kl_certificate_lists(size_t n, char *const *list, const char *text)
{
    for (size_t i = 0; i < n; i++) {
        if (strcmp(list[i], text) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- names of an existing certificate ---- */

enum name_list { NO_LIST, HOSTS, EMAILS, UPNS, URIS };

/* Returns the user principal name in an otherName, or NULL if it is something else. */
static const ASN1_STRING *upn_of(const OTHERNAME *other)
{
    return OBJ_obj2nid(other->type_id) == NID_ms_upn && other->value->type == V_ASN1_UTF8STRING
               ? other->value->value.utf8string
               : NULL;
}

/* Writes an alternative name as a policy spells it, and returns the list that can hold it. */
static enum name_list policy_text(const GENERAL_NAME *name, char out[NAME_MAX_LEN + 1])
{
    int type = 0;
    const void *inner = GENERAL_NAME_get0_value(name, &type);
    const ASN1_STRING *value =
        type == GEN_OTHERNAME ? upn_of(inner)
        : type == GEN_DNS || type == GEN_EMAIL || type == GEN_IPADD || type == GEN_URI ? inner
                                                                                       : NULL;
    const char *text = value == NULL ? NULL : (const char *)ASN1_STRING_get0_data(value);
    const size_t n = text == NULL ? 0 : (size_t)ASN1_STRING_length(value);

    if (type == GEN_IPADD) {
        return (n == 4 || n == 16) &&
                       inet_ntop(n == 4 ? AF_INET : AF_INET6, text, out, NAME_MAX_LEN) != NULL
                   ? HOSTS
                   : NO_LIST;
    }
    if (n == 0 || !(type == GEN_URI ? is_plain(text, n) : is_name(text, n, type != GEN_DNS))) {
        return NO_LIST;
    }
    memcpy(out, text, n);
    out[n] = '\0';
    if (type == GEN_URI) {
        return is_uri(out) ? URIS : NO_LIST;
    }
    return type == GEN_DNS ? HOSTS : type == GEN_EMAIL ? EMAILS : UPNS;
}

static bool has_name(const GENERAL_NAMES *names, GENERAL_NAME *name)
{
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        if (GENERAL_NAME_cmp(sk_GENERAL_NAME_value(names, i), name) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns true if a renewal takes the name over. A policy that does not mention URIs leaves them as
 * they are. */
static bool is_kept(const GENERAL_NAME *name, const Kluis__Store__CertificatePolicy *policy,
                    bool all)
{
    char text[NAME_MAX_LEN + 1];
    const enum name_list list = policy_text(name, text);

    if (name->type == GEN_URI && (policy->written_empty & KL_EMPTY_URIS) != 0) {
        return false;
    }
    return all || list == NO_LIST || (list == URIS && policy->n_uris == 0);
}

/* Adds the names that a renewal takes over. Returns false when out of memory. */
static bool keep_names(GENERAL_NAMES *names, const Kluis__Store__CertificatePolicy *policy,
                       const struct kl_renewal *renewal)
{
    const uint8_t *p = renewal->der.ptr;
    X509 *cert = d2i_X509(NULL, &p, (long)renewal->der.len);
    GENERAL_NAMES *old =
        cert == NULL ? NULL : X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    bool ok = cert != NULL;

    while (ok && sk_GENERAL_NAME_num(old) > 0) {
        GENERAL_NAME *name = sk_GENERAL_NAME_shift(old);
        const bool keep = is_kept(name, policy, renewal->all) && !has_name(names, name);

        ok = !keep || sk_GENERAL_NAME_push(names, name) > 0;
        if (!keep || !ok) {
            GENERAL_NAME_free(name);
        }
    }
    GENERAL_NAMES_free(old);
    X509_free(cert);
    return ok;
}

GENERAL_NAMES *kl_names_of(const Kluis__Store__CertificatePolicy *policy,
                           const struct kl_renewal *renewal)
{
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    bool ok = names != NULL;

    for (size_t i = 0; ok && i < policy->n_dns_names; i++) {
        ok = add_host(names, policy->dns_names[i]);
    }
    for (size_t i = 0; ok && i < policy->n_emails; i++) {
        ok = add_text(names, GEN_EMAIL, policy->emails[i]);
    }
    for (size_t i = 0; ok && i < policy->n_upns; i++) {
        ok = add_upn(names, policy->upns[i]);
    }
    for (size_t i = 0; ok && i < policy->n_ip_addresses; i++) {
        ok = add_host(names, policy->ip_addresses[i]);
    }
    for (size_t i = 0; ok && i < policy->n_uris; i++) {
        ok = add_text(names, GEN_URI, policy->uris[i]);
    }
    if (ok && (renewal == NULL || renewal->der.len == 0 || keep_names(names, policy, renewal))) {
        return names;
    }
    GENERAL_NAMES_free(names);
    return NULL;
}

/* ---- a policy from a certificate ---- */

bool kl_policy_list_add(size_t *n, char ***list, const char *text, size_t len)
{
    char **longer = kl_realloc(*list, (*n + 1) * sizeof **list);

    if (longer == NULL) {
        return false;
    }
    *list = longer;
    longer[*n] = kl_malloc(len + 1);
    if (longer[*n] == NULL) {
        return false;
    }
    memcpy(longer[*n], text, len);
    longer[(*n)++][len] = '\0';
    return true;
}

/* Returns true if the policy has the address among its IP addresses, in any notation. */
static bool lists_address(const Kluis__Store__CertificatePolicy *policy, const char *text)
{
    const int family = strchr(text, ':') == NULL ? AF_INET : AF_INET6;

    for (size_t i = 0; i < policy->n_ip_addresses; i++) {
        uint8_t a[16] = {0}, b[16] = {0};

        if (inet_pton(family, text, a) == 1 && inet_pton(family, policy->ip_addresses[i], b) == 1 &&
            memcmp(a, b, sizeof a) == 0) { /* not secret */
            return true;
        }
    }
    return false;
}

/* Adds a certificate's name to the policy. Names that a policy cannot express are skipped, so that
 * a client can send the policy back unchanged. */
static bool add_name(const GENERAL_NAME *name, bool uris, Kluis__Store__CertificatePolicy *policy)
{
    char text[NAME_MAX_LEN + 1];
    const enum name_list list = policy_text(name, text);
    size_t *n = list == HOSTS    ? &policy->n_dns_names
                : list == EMAILS ? &policy->n_emails
                : list == URIS   ? &policy->n_uris
                                 : &policy->n_upns;
    char ***names = list == HOSTS    ? &policy->dns_names
                    : list == EMAILS ? &policy->emails
                    : list == URIS   ? &policy->uris
                                     : &policy->upns;

    if (list == NO_LIST || (list == URIS && (!uris || *n >= KL_POLICY_LIST_MAX)) ||
        (list == HOSTS && lists_address(policy, text))) {
        return true;
    }
    return kl_certificate_lists(*n, *names, text) ||
           kl_policy_list_add(n, names, text, strlen(text));
}

bool kl_names_describe(const X509 *cert, bool uris, Kluis__Store__CertificatePolicy *policy)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    bool ok = true;

    for (int i = 0; ok && i < sk_GENERAL_NAME_num(names); i++) {
        ok = add_name(sk_GENERAL_NAME_value(names, i), uris, policy);
    }
    GENERAL_NAMES_free(names);
    return ok;
}

enum kl_status kl_certificate_add_names(struct kl_bytes der,
                                        Kluis__Store__CertificatePolicy *policy)
{
    const uint8_t *p = der.ptr;
    X509 *cert = d2i_X509(NULL, &p, (long)der.len);
    const enum kl_status st = cert == NULL                                           ? KL_CORRUPT
                              : kl_names_describe(cert, policy->n_uris != 0, policy) ? KL_OK
                                                                                     : KL_NO_MEMORY;

    X509_free(cert);
    ERR_clear_error();
    return st;
}
