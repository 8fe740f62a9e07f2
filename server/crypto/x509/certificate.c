/*
 * Creates certificates and signing requests from a policy, and derives a policy from a
 * certificate.
 */
#include "server/crypto/x509/certificate.h"

#include "common/alloc.h"
#include "server/crypto/pkey/impl.h"
#include "server/crypto/private.h"
#include "server/crypto/x509/impl.h"

#include <openssl/err.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <string.h>
#include <strings.h>
#include <time.h>

enum {
    MONTHS_DEFAULT = 12,
    MONTHS_MAX = 1200,
};

/* Key usage names, in the bit order of RFC 5280, 4.2.1.3. */
static const char *const usages[] = {
    "digitalSignature", "nonRepudiation", "keyEncipherment", "dataEncipherment", "keyAgreement",
    "keyCertSign",      "cRLSign",        "encipherOnly",    "decipherOnly",
};
enum {
    USAGES = sizeof usages / sizeof usages[0],
    DIGITAL_SIGNATURE = 1 << 0,
    KEY_ENCIPHERMENT = 1 << 2,
    DATA_ENCIPHERMENT = 1 << 3,
};

void kl_chain_wipe(struct kl_x509_chain *chain)
{
    for (size_t i = 0; i < chain->n; i++) {
        kl_buf_wipe(&chain->der[i]);
    }
    chain->n = 0;
}

uint32_t kl_key_usage_of(const char *name)
{
    for (uint32_t i = 0; i < USAGES; i++) {
        if (strcasecmp(usages[i], name) == 0) {
            return 1u << i;
        }
    }
    return 0;
}

const char *kl_key_usage_name(uint32_t set, size_t nth)
{
    for (uint32_t i = 0; i < USAGES; i++) {
        if ((set >> i & 1) != 0 && nth-- == 0) {
            return usages[i];
        }
    }
    return NULL;
}

/* ---- checks ---- */

static enum kl_status check_ekus(const Kluis__Store__CertificatePolicy *policy,
                                 struct kl_flaw *flaw)
{
    for (size_t i = 0; i < policy->n_ekus; i++) {
        ASN1_OBJECT *oid = OBJ_txt2obj(policy->ekus[i], 1);

        if (oid == NULL || i >= KL_POLICY_LIST_MAX) {
            ASN1_OBJECT_free(oid);
            return kl_flaw(
                flaw, KL_INVALID_ARGUMENT, "ekus",
                "the list must have at most 100 object identifiers, such as 1.3.6.1.5.5.7.3.1");
        }
        ASN1_OBJECT_free(oid);
    }
    return KL_OK;
}

enum kl_status kl_certificate_check(Kluis__Store__CertificatePolicy *policy, bool keeps_dns_names,
                                    struct kl_flaw *flaw)
{
    enum kl_status st = kl_pkey_check(policy->key, flaw);

    if (st == KL_OK && policy->key->type == KL_KEY_OCT) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "key_type",
                     "the key type of a certificate must be RSA or EC");
    }
    if (st != KL_OK) {
        return st;
    }
    if (policy->validity_months == 0) {
        policy->validity_months = MONTHS_DEFAULT;
    }
    if (policy->validity_months > MONTHS_MAX) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "validity_months",
                       "the validity must be 1 to %d months", MONTHS_MAX);
    }
    if (policy->key_usage == 0) {
        policy->key_usage = policy->key->type == KL_KEY_RSA ? DIGITAL_SIGNATURE | KEY_ENCIPHERMENT
                                                            : DIGITAL_SIGNATURE;
    }
    st = kl_names_check(policy, keeps_dns_names, flaw);
    st = st == KL_OK ? check_ekus(policy, flaw) : st;
    return st == KL_OK ? kl_subject_check(policy, flaw) : st;
}

/* ---- extensions ---- */

static bool push(STACK_OF(X509_EXTENSION) * *list, int nid, int critical, void *value)
{
    return value != NULL && X509V3_add1_i2d(list, nid, value, critical, X509V3_ADD_APPEND) == 1;
}

static bool push_usage(STACK_OF(X509_EXTENSION) * *list, uint32_t set)
{
    ASN1_BIT_STRING *bits = ASN1_BIT_STRING_new();
    bool ok = bits != NULL;

    /* Omit the extension, because a key usage without any bit would forbid every use. */
    if (set == 0) {
        ASN1_BIT_STRING_free(bits);
        return true;
    }
    for (int i = 0; ok && i < USAGES; i++) {
        ok = (set >> i & 1) == 0 || ASN1_BIT_STRING_set_bit(bits, i, 1) == 1;
    }
    ok = ok && push(list, NID_key_usage, 1, bits);
    ASN1_BIT_STRING_free(bits);
    return ok;
}

static bool push_ekus(STACK_OF(X509_EXTENSION) * *list,
                      const Kluis__Store__CertificatePolicy *policy)
{
    static const char *const usual[] = {KL_EKU_SERVER, KL_EKU_CLIENT};
    const size_t n = policy->n_ekus == 0 ? 2 : policy->n_ekus;
    EXTENDED_KEY_USAGE *ekus = EXTENDED_KEY_USAGE_new();
    bool ok = ekus != NULL;

    /* On a CA, the extension would restrict every certificate below it. */
    if (policy->authority && policy->n_ekus == 0) {
        EXTENDED_KEY_USAGE_free(ekus);
        return true;
    }
    for (size_t i = 0; ok && i < n; i++) {
        ASN1_OBJECT *oid = OBJ_txt2obj(policy->n_ekus == 0 ? usual[i] : policy->ekus[i], 1);

        ok = oid != NULL && sk_ASN1_OBJECT_push(ekus, oid) > 0;
        if (!ok) {
            ASN1_OBJECT_free(oid);
        }
    }
    ok = ok && push(list, NID_ext_key_usage, 0, ekus);
    EXTENDED_KEY_USAGE_free(ekus);
    return ok;
}

static bool push_names(STACK_OF(X509_EXTENSION) * *list,
                       const Kluis__Store__CertificatePolicy *policy,
                       const struct kl_renewal *renewal, bool alone)
{
    GENERAL_NAMES *names = kl_names_of(policy, renewal);
    bool ok = names != NULL;

    if (ok && sk_GENERAL_NAME_num(names) != 0) {
        ok = push(list, NID_subject_alt_name, alone, names);
    }
    GENERAL_NAMES_free(names);
    return ok;
}

/* Adds the basic constraints. A CA gets the path length 0, because it signs no other CA. */
static bool push_constraints(STACK_OF(X509_EXTENSION) * *list, bool ca)
{
    BASIC_CONSTRAINTS *constraints = BASIC_CONSTRAINTS_new();
    bool ok = constraints != NULL;

    if (ok && ca) {
        constraints->ca = 0xff;
        constraints->pathlen = ASN1_INTEGER_new();
        ok = constraints->pathlen != NULL && ASN1_INTEGER_set(constraints->pathlen, 0) == 1;
    }
    ok = ok && push(list, NID_basic_constraints, ca, constraints);
    BASIC_CONSTRAINTS_free(constraints);
    return ok;
}

/* Builds the extensions common to certificates and signing requests. Returns NULL when out of
 * memory. */
static STACK_OF(X509_EXTENSION) * extensions_of(const Kluis__Store__CertificatePolicy *policy,
                                                const struct kl_renewal *renewal,
                                                const X509_NAME *subject)
{
    STACK_OF(X509_EXTENSION) *list = NULL;

    if (push_constraints(&list, policy->authority) && push_usage(&list, policy->key_usage) &&
        push_ekus(&list, policy) &&
        push_names(&list, policy, renewal, X509_NAME_entry_count(subject) == 0)) {
        return list;
    }
    sk_X509_EXTENSION_pop_free(list, X509_EXTENSION_free);
    return NULL;
}

const EVP_MD *kl_digest_of(const struct kl_pkey *key)
{
    return key->part->curve == KL_CURVE_P384   ? EVP_sha384()
           : key->part->curve == KL_CURVE_P521 ? EVP_sha512()
                                               : EVP_sha256();
}

/* ---- creating certificates and requests ---- */

/* Gives a certificate that has its key a serial number. */
static bool set_serial(X509 *cert, const X509 *signer)
{
    uint8_t bytes[KL_SERIAL_LEN];
    BIGNUM *n = NULL;
    bool ok = RAND_bytes(bytes, sizeof bytes) == 1 && kl_serial_add_keys(cert, signer, bytes);

    bytes[0] = (uint8_t)((bytes[0] & 0x7f) | 0x40);
    n = ok ? BN_bin2bn(bytes, sizeof bytes, NULL) : NULL;
    ok = n != NULL && BN_to_ASN1_INTEGER(n, X509_get_serialNumber(cert)) != NULL;
    BN_free(n);
    return ok;
}

/* Adds the subject and authority key identifiers. ca is NULL for a self-signed certificate. */
static bool add_key_ids(X509 *cert, X509 *ca)
{
    ASN1_OCTET_STRING *id = ASN1_OCTET_STRING_new();
    AUTHORITY_KEYID *signer = AUTHORITY_KEYID_new();
    uint8_t sum[EVP_MAX_MD_SIZE];
    unsigned n = 0;
    bool ok = id != NULL && signer != NULL && X509_pubkey_digest(cert, EVP_sha1(), sum, &n) == 1 &&
              ASN1_OCTET_STRING_set(id, sum, (int)n) == 1;

    if (ok) {
        signer->keyid = ASN1_OCTET_STRING_dup(ca == NULL ? id : X509_get0_subject_key_id(ca));
        ok = signer->keyid != NULL &&
             X509_add1_ext_i2d(cert, NID_subject_key_identifier, id, 0, X509V3_ADD_APPEND) == 1 &&
             X509_add1_ext_i2d(cert, NID_authority_key_identifier, signer, 0, X509V3_ADD_APPEND) ==
                 1;
    }
    ASN1_OCTET_STRING_free(id);
    AUTHORITY_KEYID_free(signer);
    return ok;
}

static bool add_distribution_point(X509 *cert, const char *url)
{
    CRL_DIST_POINTS *points = CRL_DIST_POINTS_new();
    DIST_POINT *point = DIST_POINT_new();
    ASN1_IA5STRING *text = NULL;
    bool ok = points != NULL && point != NULL && sk_DIST_POINT_push(points, point) > 0;

    if (!ok) {
        DIST_POINT_free(point);
    } else if ((point->distpoint = DIST_POINT_NAME_new()) != NULL) {
        point->distpoint->type = 0; /* fullName */
        point->distpoint->name.fullname = GENERAL_NAMES_new();
        text = point->distpoint->name.fullname == NULL ? NULL : ASN1_IA5STRING_new();
    }
    ok = text != NULL && kl_general_name_add(point->distpoint->name.fullname, GEN_URI, text) &&
         ASN1_STRING_set(text, url, -1) == 1 &&
         X509_add1_ext_i2d(cert, NID_crl_distribution_points, points, 0, X509V3_ADD_APPEND) == 1;
    CRL_DIST_POINTS_free(points);
    return ok;
}

/* Completes and signs a certificate. ca is NULL if `key` is the certificate's own. */
static bool sign_certificate(X509 *cert, X509 *ca, struct kl_pkey *key)
{
    const X509 *signer = ca == NULL ? cert : ca;

    return set_serial(cert, signer) &&
           X509_set_issuer_name(cert, X509_get_subject_name(signer)) == 1 &&
           add_key_ids(cert, ca) && X509_sign(cert, key->evp, kl_digest_of(key)) > 0;
}

static bool fill_certificate(X509 *cert, const Kluis__Store__CertificatePolicy *policy,
                             const struct kl_renewal *renewal, struct kl_pkey *key, X509_NAME *name,
                             uint64_t not_before_s, uint64_t not_after_s)
{
    STACK_OF(X509_EXTENSION) *extensions = extensions_of(policy, renewal, name);
    bool ok = extensions != NULL && X509_set_version(cert, X509_VERSION_3) == 1 &&
              X509_set_pubkey(cert, key->evp) == 1 && X509_set_subject_name(cert, name) == 1 &&
              ASN1_TIME_adj(X509_getm_notBefore(cert), (time_t)not_before_s, 0, 0) != NULL &&
              ASN1_TIME_adj(X509_getm_notAfter(cert), (time_t)not_after_s, 0, 0) != NULL;

    for (int i = 0; ok && i < sk_X509_EXTENSION_num(extensions); i++) {
        ok = X509_add_ext(cert, sk_X509_EXTENSION_value(extensions, i), -1) == 1;
    }
    sk_X509_EXTENSION_pop_free(extensions, X509_EXTENSION_free);
    return ok;
}

/* Appends the DER encoding of `thing` to `out`, using OpenSSL's function `i2d`. */
#define PUT_DER(out, i2d, thing, st)                                                               \
    do {                                                                                           \
        int der_n = i2d(thing, NULL);                                                              \
        uint8_t *der_to = NULL;                                                                    \
                                                                                                   \
        (st) = der_n <= 0 ? KL_CRYPTO : kl_buf_grow((out), (size_t)der_n, &der_to);                \
        if ((st) == KL_OK) {                                                                       \
            (void)i2d(thing, &der_to);                                                             \
        }                                                                                          \
    } while (0)

enum kl_status kl_certificate_self(const Kluis__Store__CertificatePolicy *policy,
                                   const struct kl_renewal *renewal, struct kl_pkey *key,
                                   uint64_t not_before_s, uint64_t not_after_s, struct kl_buf *der)
{
    enum kl_status st = KL_CRYPTO;
    X509_NAME *name;
    X509 *cert;

    kl_private_enter();
    name = kl_subject_of(policy, renewal);
    cert = X509_new();
    if (name != NULL && cert != NULL && kl_subject_fill_empty(name, policy) &&
        fill_certificate(cert, policy, renewal, key, name, not_before_s, not_after_s) &&
        sign_certificate(cert, NULL, key)) {
        PUT_DER(der, i2d_X509, cert, st);
    }
    X509_free(cert);
    X509_NAME_free(name);
    ERR_clear_error();
    kl_private_leave();
    return st;
}

/* Returns the first common name, to be freed with OPENSSL_free(), or NULL. */
static char *common_name_of(const X509_NAME *name)
{
    const int at = X509_NAME_get_index_by_NID(name, NID_commonName, -1);
    unsigned char *text = NULL;

    return at >= 0 && ASN1_STRING_to_UTF8(
                          &text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(name, at))) >= 0
               ? (char *)text
               : NULL;
}

enum kl_status kl_certificate_issue(const Kluis__Store__CertificatePolicy *policy,
                                    struct kl_pkey *key, const struct kl_signer *signer,
                                    uint64_t not_before_s, uint64_t not_after_s, struct kl_buf *der)
{
    Kluis__Store__CertificatePolicy leaf = *policy;
    const uint8_t *p = signer->der.ptr;
    enum kl_status st = KL_CRYPTO;
    char *host = NULL;
    X509_NAME *name;
    X509 *cert, *ca;

    /* The default policy of az lists the usages of a CA, so they are dropped and not refused. */
    leaf.key_usage &= ~(uint32_t)KL_USAGES_OF_CA;
    leaf.key_usage = leaf.key_usage == 0 ? DIGITAL_SIGNATURE : leaf.key_usage;
    leaf.authority = false;
    kl_private_enter();
    name = kl_subject_of(policy, NULL);
    cert = X509_new();
    ca = d2i_X509(NULL, &p, (long)signer->der.len);
    /* TLS clients ignore the common name, so it becomes the alternative name if there is none. */
    if (name != NULL && leaf.n_dns_names == 0) {
        host = common_name_of(name);
        leaf.dns_names = &host;
        leaf.n_dns_names = host != NULL;
    }
    if (name != NULL && cert != NULL && ca != NULL && leaf.n_dns_names != 0 &&
        fill_certificate(cert, &leaf, NULL, key, name, not_before_s, not_after_s) &&
        (signer->crl_url == NULL || add_distribution_point(cert, signer->crl_url)) &&
        sign_certificate(cert, ca, signer->key)) {
        PUT_DER(der, i2d_X509, cert, st);
    }
    OPENSSL_free(host);
    X509_free(ca);
    X509_free(cert);
    X509_NAME_free(name);
    ERR_clear_error();
    kl_private_leave();
    return st;
}

enum kl_status kl_certificate_csr(const Kluis__Store__CertificatePolicy *policy,
                                  const struct kl_renewal *renewal, struct kl_pkey *key,
                                  struct kl_buf *der)
{
    enum kl_status st = KL_CRYPTO;
    STACK_OF(X509_EXTENSION) * extensions;
    X509_NAME *name;
    X509_REQ *req;

    kl_private_enter();
    name = kl_subject_of(policy, renewal);
    extensions = name == NULL ? NULL : extensions_of(policy, renewal, name);
    req = X509_REQ_new();
    if (extensions != NULL && req != NULL && X509_REQ_set_version(req, 0) == 1 &&
        X509_REQ_set_subject_name(req, name) == 1 && X509_REQ_set_pubkey(req, key->evp) == 1 &&
        X509_REQ_add_extensions(req, extensions) == 1 &&
        X509_REQ_sign(req, key->evp, kl_digest_of(key)) > 0) {
        PUT_DER(der, i2d_X509_REQ, req, st);
    }
    sk_X509_EXTENSION_pop_free(extensions, X509_EXTENSION_free);
    X509_REQ_free(req);
    X509_NAME_free(name);
    ERR_clear_error();
    kl_private_leave();
    return st;
}

/* ---- reading a certificate ---- */

uint64_t kl_seconds_of(const ASN1_TIME *time)
{
    ASN1_TIME *epoch = ASN1_TIME_set(NULL, 0);
    int days = 0;
    int seconds = 0;
    uint64_t out = 0;

    if (epoch != NULL && ASN1_TIME_diff(&days, &seconds, epoch, time) == 1 && days >= 0) {
        out = (uint64_t)days * 86400u + (uint64_t)(seconds < 0 ? 0 : seconds);
    }
    ASN1_TIME_free(epoch);
    return out;
}

static uint32_t usage_of(const X509 *cert)
{
    ASN1_BIT_STRING *bits = X509_get_ext_d2i(cert, NID_key_usage, NULL, NULL);
    uint32_t set = 0;

    for (int i = 0; bits != NULL && i < USAGES; i++) {
        set |= ASN1_BIT_STRING_get_bit(bits, i) == 1 ? 1u << i : 0;
    }
    ASN1_BIT_STRING_free(bits);
    return set;
}

static bool forbids_data(const X509 *cert)
{
    const uint32_t usage = usage_of(cert);

    return usage != 0 && (usage & DATA_ENCIPHERMENT) == 0;
}

enum kl_status kl_certificate_facts(struct kl_bytes der, struct kl_certificate_facts *out)
{
    const uint8_t *p = der.ptr;
    X509 *cert = d2i_X509(NULL, &p, (long)der.len);
    unsigned n = 0;

    if (cert == NULL || X509_digest(cert, EVP_sha1(), out->thumbprint, &n) != 1) {
        X509_free(cert);
        ERR_clear_error();
        return KL_CORRUPT;
    }
    out->not_before_s = kl_seconds_of(X509_get0_notBefore(cert));
    out->not_after_s = kl_seconds_of(X509_get0_notAfter(cert));
    out->self_issued = X509_NAME_cmp(X509_get_issuer_name(cert), X509_get_subject_name(cert)) == 0;
    out->forbids_data = forbids_data(cert);
    out->cut = kl_subject_print(X509_get_subject_name(cert), KL_SUBJECT_RFC_4514, out->subject,
                                sizeof out->subject);
    X509_free(cert);
    return KL_OK;
}

/* ---- a policy from a certificate ---- */

static bool describe_ekus(const X509 *cert, Kluis__Store__CertificatePolicy *policy)
{
    EXTENDED_KEY_USAGE *ekus = X509_get_ext_d2i(cert, NID_ext_key_usage, NULL, NULL);
    bool ok = true;

    for (int i = 0; ok && i < sk_ASN1_OBJECT_num(ekus); i++) {
        char text[80];
        int n = OBJ_obj2txt(text, sizeof text, sk_ASN1_OBJECT_value(ekus, i), 1);

        ok = n <= 0 || n >= (int)sizeof text ||
             kl_policy_list_add(&policy->n_ekus, &policy->ekus, text, (size_t)n);
    }
    EXTENDED_KEY_USAGE_free(ekus);
    return ok;
}

static bool is_ca(const X509 *cert)
{
    BASIC_CONSTRAINTS *constraints = X509_get_ext_d2i(cert, NID_basic_constraints, NULL, NULL);
    const bool ca = constraints != NULL && constraints->ca != 0;

    BASIC_CONSTRAINTS_free(constraints);
    return ca;
}

/* Returns the calendar months of validity, rounded up as Azure does. */
static uint32_t months_of(const X509 *cert)
{
    struct tm from, to;
    int months;

    if (ASN1_TIME_to_tm(X509_get0_notBefore(cert), &from) != 1 ||
        ASN1_TIME_to_tm(X509_get0_notAfter(cert), &to) != 1) {
        return MONTHS_DEFAULT;
    }
    months = (to.tm_year - from.tm_year) * 12 + to.tm_mon - from.tm_mon;
    months += (((to.tm_mday - from.tm_mday) * 24 + to.tm_hour - from.tm_hour) * 60 + to.tm_min -
               from.tm_min) *
                      60 +
                  to.tm_sec - from.tm_sec >
              0;
    return months < 1 ? 1 : months > MONTHS_MAX ? MONTHS_MAX : (uint32_t)months;
}

static bool describe(const X509 *cert, Kluis__Store__CertificatePolicy *policy)
{
    char subject[KL_SUBJECT_SIZE];

    if (kl_names_first(policy) == NULL &&
        !kl_names_describe(cert, (policy->written_empty & KL_EMPTY_URIS) == 0, policy)) {
        return false;
    }
    if (policy->subject[0] == '\0' &&
        !kl_subject_print(X509_get_subject_name(cert), KL_SUBJECT_AZURE, subject, sizeof subject) &&
        subject[0] != '\0') {
        policy->subject = kl_strdup(subject);
        policy->subject_last_first = true;
    }
    if (policy->subject == NULL) {
        policy->subject = (char *)(uintptr_t)protobuf_c_empty_string;
        return false;
    }
    if (policy->key_usage == 0) {
        policy->key_usage = usage_of(cert);
        policy->written_empty &= ~(uint32_t)KL_EMPTY_KEY_USAGE;
        policy->written_empty |= policy->key_usage == 0 ? KL_EMPTY_KEY_USAGE : 0;
    }
    policy->ca = is_ca(cert);
    return policy->n_ekus != 0 || describe_ekus(cert, policy);
}

enum kl_status kl_certificate_describe(struct kl_bytes der, const Kluis__Store__KeyPart *key,
                                       Kluis__Store__CertificatePolicy *policy)
{
    const uint8_t *p = der.ptr;
    X509 *cert = d2i_X509(NULL, &p, (long)der.len);
    enum kl_status st = KL_CORRUPT;

    if (cert != NULL) {
        st = describe(cert, policy) ? KL_OK : KL_NO_MEMORY;
        if (policy->key->curve != key->curve) {
            policy->curve_written = (char *)(uintptr_t)protobuf_c_empty_string;
        }
        policy->key->type = key->type;
        policy->key->bits = key->bits;
        policy->key->curve = key->curve;
        if (policy->validity_months == 0) {
            policy->validity_months = months_of(cert);
        }
    }
    X509_free(cert);
    ERR_clear_error();
    return st;
}
