/* Signs and reads certificate revocation lists with OpenSSL; see crl.h. */
#include "server/crypto/x509/crl.h"

#include "common/bytes.h"
#include "server/crypto/pkey/impl.h"
#include "server/crypto/private.h"
#include "server/crypto/x509/impl.h"

#include <openssl/err.h>
#include <string.h>
#include <strings.h>
#include <time.h>

/* The index is the reason code. The gaps are reasons for CA certificates, and the temporary hold. */
static const char *const reasons[] = {
    [CRL_REASON_UNSPECIFIED] = "unspecified",
    [CRL_REASON_KEY_COMPROMISE] = "keyCompromise",
    [CRL_REASON_AFFILIATION_CHANGED] = "affiliationChanged",
    [CRL_REASON_SUPERSEDED] = "superseded",
    [CRL_REASON_CESSATION_OF_OPERATION] = "cessationOfOperation",
    [CRL_REASON_PRIVILEGE_WITHDRAWN] = "privilegeWithdrawn",
};
enum { REASONS = sizeof reasons / sizeof reasons[0] };

int kl_crl_reason_of(const char *name)
{
    for (int i = 0; i < REASONS; i++) {
        if (reasons[i] != NULL && strcasecmp(reasons[i], name) == 0) {
            return i;
        }
    }
    return -1;
}

const char *kl_crl_reason_name(int reason)
{
    return reason > 0 && reason < REASONS && reasons[reason] != NULL ? reasons[reason] : reasons[0];
}

/* ---- certificates ---- */

static X509 *parse(struct kl_bytes der)
{
    const uint8_t *at = der.ptr;

    return der.len == 0 ? NULL : d2i_X509(NULL, &at, (long)der.len);
}

enum kl_status kl_crl_key_id(struct kl_bytes authority, uint8_t id[KL_CRL_KEY_ID_LEN])
{
    enum { SUM_LEN = 32 };
    X509 *cert = parse(authority);
    uint8_t parts[2 * SUM_LEN];
    uint8_t sum[SUM_LEN];
    const bool ok = cert != NULL &&
                    X509_NAME_digest(X509_get_subject_name(cert), EVP_sha256(), parts, NULL) == 1 &&
                    X509_pubkey_digest(cert, EVP_sha256(), parts + SUM_LEN, NULL) == 1 &&
                    EVP_Digest(parts, sizeof parts, sum, NULL, EVP_sha256(), NULL) == 1;

    if (ok) {
        memcpy(id, sum, KL_CRL_KEY_ID_LEN);
    }
    X509_free(cert);
    ERR_clear_error();
    return ok ? KL_OK : KL_CORRUPT;
}

static bool read_serial(const ASN1_INTEGER *number, uint8_t serial[KL_SERIAL_LEN])
{
    if (ASN1_STRING_type(number) != V_ASN1_INTEGER || ASN1_STRING_length(number) != KL_SERIAL_LEN) {
        return false;
    }
    memcpy(serial, ASN1_STRING_get0_data(number), KL_SERIAL_LEN);
    return true;
}

bool kl_crl_covers(struct kl_bytes authority, struct kl_bytes certificate)
{
    X509 *signer = parse(authority);
    X509 *cert = parse(certificate);
    const bool ok = signer != NULL && cert != NULL &&
                    X509_NAME_cmp(X509_get_issuer_name(cert), X509_get_subject_name(signer)) == 0 &&
                    X509_verify(cert, X509_get0_pubkey(signer)) == 1;

    X509_free(cert);
    X509_free(signer);
    ERR_clear_error();
    return ok;
}

/* ---- serial numbers ---- */

enum {
    SIGNER_LEN = 2,
    KEY_AT = KL_SERIAL_LEN - KL_FINGERPRINT_LEN,
    SIGNER_AT = KEY_AT - SIGNER_LEN
};

/* Writes the first bytes of the digest of a CA certificate's key. cert may be NULL. */
static bool put_signer(const X509 *cert, uint8_t out[SIGNER_LEN])
{
    uint8_t sum[EVP_MAX_MD_SIZE];
    const bool ok = cert != NULL && X509_pubkey_digest(cert, EVP_sha256(), sum, NULL) == 1;

    if (ok) {
        memcpy(out, sum, SIGNER_LEN);
    }
    return ok;
}

/* Writes the fingerprint of a certificate's key. An EC point has several encodings, so it is hashed
 * in the uncompressed one. cert may be NULL. */
static bool put_fingerprint(const X509 *cert, uint8_t out[KL_FINGERPRINT_LEN])
{
    EVP_PKEY *key = cert == NULL ? NULL : X509_get0_pubkey(cert);
    uint8_t sum[EVP_MAX_MD_SIZE];
    uint8_t *point = NULL;
    bool ok;

    if (key != NULL && EVP_PKEY_is_a(key, "EC")) {
        const size_t n = EVP_PKEY_get1_encoded_public_key(key, &point);

        ok = n != 0 && EVP_Digest(point, n, sum, NULL, EVP_sha256(), NULL) == 1;
    } else {
        ok = cert != NULL && X509_pubkey_digest(cert, EVP_sha256(), sum, NULL) == 1;
    }
    OPENSSL_free(point);
    if (ok) {
        memcpy(out, sum, KL_FINGERPRINT_LEN);
    }
    return ok;
}

bool kl_serial_add_keys(const X509 *cert, const X509 *signer, uint8_t serial[KL_SERIAL_LEN])
{
    return put_signer(signer, serial + SIGNER_AT) && put_fingerprint(cert, serial + KEY_AT);
}

bool kl_serial_is_from(const uint8_t serial[KL_SERIAL_LEN], struct kl_bytes authority)
{
    X509 *signer = parse(authority);
    uint8_t start[SIGNER_LEN];
    const bool is = put_signer(signer, start) &&
                    memcmp(start, serial + SIGNER_AT, sizeof start) == 0; /* not secret */

    X509_free(signer);
    ERR_clear_error();
    return is;
}

uint64_t kl_serial_fingerprint(const uint8_t serial[KL_SERIAL_LEN])
{
    return kl_get_be64(serial + KL_SERIAL_LEN - 8) & ((UINT64_C(1) << 8 * KL_FINGERPRINT_LEN) - 1);
}

enum kl_status kl_crl_identify(struct kl_bytes certificate, uint8_t serial[KL_SERIAL_LEN],
                               uint64_t *fingerprint)
{
    X509 *cert = parse(certificate);
    uint8_t of_key[KL_SERIAL_LEN] = {0}, found[KL_SERIAL_LEN] = {0};
    const bool ok = put_fingerprint(cert, of_key + KEY_AT);

    if (ok) {
        *fingerprint = kl_serial_fingerprint(of_key);
        (void)read_serial(X509_get0_serialNumber(cert), found);
        memcpy(serial, found, KL_SERIAL_LEN);
    }
    X509_free(cert);
    ERR_clear_error();
    return ok ? KL_OK : KL_CORRUPT;
}

/* ---- signing ---- */

static bool add_entry(X509_CRL *list, const struct kl_crl_entry *entry)
{
    X509_REVOKED *revoked = X509_REVOKED_new();
    ASN1_INTEGER *serial = ASN1_INTEGER_new();
    ASN1_TIME *date = ASN1_TIME_set(NULL, (time_t)entry->revoked_s);
    ASN1_ENUMERATED *reason = ASN1_ENUMERATED_new();
    bool ok = revoked != NULL && serial != NULL && date != NULL && reason != NULL &&
              ASN1_STRING_set(serial, entry->serial, KL_SERIAL_LEN) == 1 &&
              X509_REVOKED_set_serialNumber(revoked, serial) == 1 &&
              X509_REVOKED_set_revocationDate(revoked, date) == 1;

    /* RFC 5280, 5.3.1: the extension is omitted for an unspecified reason. */
    if (ok && entry->reason != CRL_REASON_UNSPECIFIED) {
        ok = ASN1_ENUMERATED_set(reason, entry->reason) == 1 &&
             X509_REVOKED_add1_ext_i2d(revoked, NID_crl_reason, reason, 0, X509V3_ADD_APPEND) == 1;
    }
    ok = ok && X509_CRL_add0_revoked(list, revoked) == 1;
    if (!ok) {
        X509_REVOKED_free(revoked);
    }
    ASN1_ENUMERATED_free(reason);
    ASN1_TIME_free(date);
    ASN1_INTEGER_free(serial);
    return ok;
}

/* Adds the two extensions that RFC 5280, 5.2, requires of every list. */
static bool add_extensions(X509_CRL *list, X509 *signer, uint64_t number)
{
    AUTHORITY_KEYID *id = AUTHORITY_KEYID_new();
    ASN1_INTEGER *n = ASN1_INTEGER_new();
    bool ok = id != NULL && n != NULL && ASN1_INTEGER_set_uint64(n, number) == 1;

    if (ok) {
        id->keyid = ASN1_OCTET_STRING_dup(X509_get0_subject_key_id(signer));
        ok = id->keyid != NULL &&
             X509_CRL_add1_ext_i2d(list, NID_authority_key_identifier, id, 0, X509V3_ADD_APPEND) ==
                 1 &&
             X509_CRL_add1_ext_i2d(list, NID_crl_number, n, 0, X509V3_ADD_APPEND) == 1;
    }
    ASN1_INTEGER_free(n);
    AUTHORITY_KEYID_free(id);
    return ok;
}

static bool fill(X509_CRL *list, X509 *signer, const struct kl_crl *crl)
{
    ASN1_TIME *from = ASN1_TIME_set(NULL, (time_t)crl->this_update_s);
    ASN1_TIME *until = ASN1_TIME_set(NULL, (time_t)crl->next_update_s);
    bool ok =
        from != NULL && until != NULL && X509_CRL_set_version(list, X509_CRL_VERSION_2) == 1 &&
        X509_CRL_set_issuer_name(list, X509_get_subject_name(signer)) == 1 &&
        X509_CRL_set1_lastUpdate(list, from) == 1 && X509_CRL_set1_nextUpdate(list, until) == 1 &&
        add_extensions(list, signer, crl->number);

    for (size_t i = 0; ok && i < crl->n; i++) {
        ok = add_entry(list, &crl->entries[i]);
    }
    ASN1_TIME_free(until);
    ASN1_TIME_free(from);
    return ok;
}

enum kl_status kl_crl_sign(const struct kl_crl *crl, struct kl_bytes authority, struct kl_pkey *key,
                           struct kl_buf *der)
{
    X509 *signer = parse(authority);
    X509_CRL *list = X509_CRL_new();
    enum kl_status st = KL_CRYPTO;
    uint8_t *to = NULL;
    int n = 0;

    /* Only the signature is made in private memory, which is too small for thousands of entries. */
    if (signer != NULL && list != NULL && fill(list, signer, crl)) {
        kl_private_enter();
        st = X509_CRL_sign(list, key->evp, kl_digest_of(key)) > 0 ? KL_OK : KL_CRYPTO;
        kl_private_leave();
        st = kl_private_status(st);
    }
    if (st == KL_OK) {
        n = i2d_X509_CRL(list, NULL);
        st = n <= 0 ? KL_CRYPTO : kl_buf_grow(der, (size_t)n, &to);
    }
    if (st == KL_OK && i2d_X509_CRL(list, &to) != n) {
        st = KL_CRYPTO;
    }
    X509_CRL_free(list);
    X509_free(signer);
    ERR_clear_error();
    return st;
}

/* ---- reading ---- */

static bool read_entry(const X509_REVOKED *revoked, struct kl_crl_entry *out)
{
    int found = 0;
    ASN1_ENUMERATED *reason = X509_REVOKED_get_ext_d2i(revoked, NID_crl_reason, &found, NULL);
    struct tm date;
    const bool ok = (reason != NULL || found == -1) &&
                    read_serial(X509_REVOKED_get0_serialNumber(revoked), out->serial) &&
                    ASN1_TIME_to_tm(X509_REVOKED_get0_revocationDate(revoked), &date) == 1;

    if (ok) {
        out->revoked_s = (uint64_t)timegm(&date);
        out->reason = reason == NULL ? CRL_REASON_UNSPECIFIED : (int)ASN1_ENUMERATED_get(reason);
    }
    ASN1_ENUMERATED_free(reason);
    return ok;
}

enum kl_status kl_crl_read(struct kl_bytes der, size_t n, struct kl_crl_entry *entries)
{
    const uint8_t *at = der.ptr;
    X509_CRL *list = der.len == 0 ? NULL : d2i_X509_CRL(NULL, &at, (long)der.len);
    const STACK_OF(X509_REVOKED) *revoked = list == NULL ? NULL : X509_CRL_get_REVOKED(list);
    bool ok = list != NULL && (revoked == NULL ? 0 : (size_t)sk_X509_REVOKED_num(revoked)) == n;

    for (size_t i = 0; ok && i < n; i++) {
        ok = read_entry(sk_X509_REVOKED_value(revoked, (int)i), &entries[i]);
    }
    X509_CRL_free(list);
    ERR_clear_error();
    return ok ? KL_OK : KL_CORRUPT;
}

enum kl_status kl_crl_find_entries(struct kl_bytes der, struct kl_bytes *out)
{
    /* The entries are inside two sequences, after the version, the algorithm, the issuer and the
     * two dates (RFC 5280, 5.1). */
    enum { DEPTH = 2, SKIPPED = 5 };
    const uint8_t *at = der.ptr;
    long len = 0;
    int tag = 0, class = 0;

    for (int i = 0; i <= DEPTH + SKIPPED; i++) {
        at += i > DEPTH ? len : 0;
        if ((ASN1_get_object(&at, &len, &tag, &class, der.ptr + der.len - at) & 0x80) != 0) {
            ERR_clear_error();
            return KL_CORRUPT;
        }
    }
    if (tag != V_ASN1_SEQUENCE || class != V_ASN1_UNIVERSAL) {
        return KL_CORRUPT;
    }
    *out = kl_bytes_of(at, (size_t)len);
    return KL_OK;
}
