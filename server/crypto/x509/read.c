/*
 * Reads certificates in any format that openssl and browsers write, and sorts them into the order
 * that TLS uses.
 */
#include "server/crypto/x509/impl.h"

#include "common/base64.h"
#include "common/fips.h"
#include "common/os/datetime.h"
#include "server/crypto/pkey/impl.h"
#include "server/crypto/private.h"
#include "server/crypto/x509/old_ciphers.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/pkcs7.h>
#include <openssl/x509v3.h>
#include <string.h>

static enum kl_status damaged(struct kl_flaw *flaw)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, "file", "a certificate in the file is damaged");
}

static bool has(const struct kl_x509_chain *chain, const struct kl_buf *der)
{
    size_t i = 0;

    while (i < chain->n && !kl_bytes_eq(kl_buf_bytes(&chain->der[i]), kl_buf_bytes(der))) {
        i++;
    }
    return i < chain->n;
}

/* Adds a certificate to the chain unless it is a duplicate. */
static enum kl_status add(struct kl_x509_chain *chain, X509 *cert, struct kl_flaw *flaw)
{
    struct kl_buf *der = &chain->der[chain->n];
    int n = i2d_X509(cert, NULL);
    uint8_t *to = NULL;
    enum kl_status st;

    if (chain->n == KL_CHAIN_MAX) {
        return kl_flaw(flaw, KL_TOO_LARGE, "file", "the chain must have at most %d certificates",
                       KL_CHAIN_MAX);
    }
    if (n <= 0) {
        return damaged(flaw);
    }
    *der = KL_BUF(KL_KEY_FILE_MAX);
    st = kl_buf_grow(der, (size_t)n, &to);
    if (st == KL_OK) {
        (void)i2d_X509(cert, &to);
    }
    if (st == KL_OK && !has(chain, der)) {
        chain->n++;
    } else {
        kl_buf_wipe(der);
    }
    return st;
}

static enum kl_status add_all(struct kl_x509_chain *chain, const STACK_OF(X509) * certs,
                              struct kl_flaw *flaw)
{
    enum kl_status st = KL_OK;

    for (int i = 0; st == KL_OK && i < sk_X509_num(certs); i++) {
        st = add(chain, sk_X509_value(certs, i), flaw);
    }
    return st;
}

/* ---- files without a private key ---- */

static enum kl_status left_over(struct kl_flaw *flaw, const char *what)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                   "the file holds %s, which would not be stored; remove that part", what);
}

/* Adds the certificate or the PKCS#7 list at *at, and moves *at behind it. Returns KL_NOT_FOUND if
 * there is neither. */
static enum kl_status read_one(const uint8_t **at, const uint8_t *end, bool trusted,
                               struct kl_x509_chain *chain, struct kl_flaw *flaw)
{
    const uint8_t *p = *at;
    X509 *cert = trusted ? d2i_X509_AUX(NULL, &p, end - p) : d2i_X509(NULL, &p, end - p);
    PKCS7 *p7 = NULL;
    enum kl_status st = KL_NOT_FOUND;

    if (cert != NULL) {
        st = add(chain, cert, flaw);
    } else {
        p = *at;
        p7 = d2i_PKCS7(NULL, &p, end - p);
    }
    if (p7 != NULL && PKCS7_type_is_signed(p7) && p7->d.sign != NULL) {
        st = sk_X509_CRL_num(p7->d.sign->crl) > 0 ? left_over(flaw, "a revocation list")
                                                  : add_all(chain, p7->d.sign->cert, flaw);
    }
    X509_free(cert);
    PKCS7_free(p7);
    *at = st == KL_OK ? p : *at;
    return st;
}

/* Adds all certificates in the data. Returns KL_NOT_FOUND if it does not start with one. */
static enum kl_status read_der(struct kl_bytes der, bool trusted, struct kl_x509_chain *chain,
                               struct kl_flaw *flaw)
{
    const uint8_t *at = der.ptr;
    enum kl_status st;

    do {
        st = read_one(&at, der.ptr + der.len, trusted, chain, flaw);
    } while (st == KL_OK && !kl_der_ends_at(der, at));
    return st == KL_NOT_FOUND && at != der.ptr ? left_over(flaw, "other data after a certificate")
                                               : st;
}

struct pem_reading {
    struct kl_x509_chain *chain;
    bool key_taken; /* The caller has read the file's private key. */
    struct kl_flaw *flaw;
};

static bool holds_certificates(const struct kl_pem_block *block)
{
    static const char *const labels[] = {PEM_STRING_X509,         PEM_STRING_X509_OLD,
                                         PEM_STRING_X509_TRUSTED, PEM_STRING_PKCS7,
                                         PEM_STRING_PKCS7_SIGNED, PEM_STRING_CMS};

    for (size_t i = 0; i < sizeof labels / sizeof labels[0]; i++) {
        if (strcmp(block->name, labels[i]) == 0) {
            return true;
        }
    }
    return false;
}

static enum kl_status take_block(void *arg, const struct kl_pem_block *block)
{
    const struct pem_reading *r = arg;
    enum kl_status st = KL_NOT_FOUND;

    if (!holds_certificates(block)) {
        return KL_OK;
    }
    if (block->header[0] == '\0') { /* Only an encrypted key has a header. */
        st = read_der(kl_bytes_of(block->der, (size_t)block->len),
                      strcmp(block->name, PEM_STRING_X509_TRUSTED) == 0, r->chain, r->flaw);
    }
    return st == KL_NOT_FOUND ? damaged(r->flaw) : st;
}

static enum kl_status check_block(void *arg, const struct kl_pem_block *block)
{
    const struct pem_reading *r = arg;

    return holds_certificates(block) || (r->key_taken && kl_pem_is_private_key(block))
               ? KL_OK
               : kl_pem_check_rest(block, r->chain->der, r->chain->n, r->flaw);
}

static enum kl_status read_pem(struct kl_bytes text, bool key_taken, struct kl_x509_chain *chain,
                               struct kl_flaw *flaw)
{
    struct pem_reading r = {chain, key_taken, flaw};
    const enum kl_status st = kl_pem_blocks(text, take_block, &r, "file", flaw);

    return st == KL_OK && chain->n != 0 ? kl_pem_blocks(text, check_block, &r, "file", flaw) : st;
}

/* Reads DER, or DER in base64, which is PEM without its first and last line. */
static enum kl_status read_bare(struct kl_bytes file, struct kl_x509_chain *chain,
                                struct kl_flaw *flaw)
{
    struct kl_buf room = KL_BUF(4 * KL_KEY_FILE_MAX + 4);
    uint8_t *text = NULL;
    size_t len = 0, n = 0;
    enum kl_status st = kl_buf_grow(&room, 2 * file.len + 4, &text);

    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 0; i < file.len; i++) {
        if (file.ptr[i] == '\0' || strchr(" \t\r\n", file.ptr[i]) == NULL) {
            text[len++] = file.ptr[i];
        }
    }
    st = read_der(kl_base64url_decode(kl_bytes_of(text, len), text + len, &n)
                      ? kl_bytes_of(text + len, n)
                      : file,
                  false, chain, flaw);
    kl_buf_wipe(&room);
    return st;
}

static enum kl_status read_chain(struct kl_bytes file, bool key_taken, struct kl_x509_chain *chain,
                                 struct kl_flaw *flaw)
{
    const size_t before = chain->n;
    struct kl_buf room = KL_BUF(2 * KL_KEY_FILE_MAX);
    struct kl_bytes text;
    enum kl_status st = KL_OK;

    if (file.len > KL_KEY_FILE_MAX) {
        return kl_flaw(flaw, KL_TOO_LARGE, "file", "the file must have at most %d bytes",
                       KL_KEY_FILE_MAX);
    }
    if (file.len != 0 && kl_text_plain(file, &room, &text)) {
        st = kl_text_holds(text, "-----BEGIN ") ? read_pem(text, key_taken, chain, flaw)
                                                : read_bare(text, chain, flaw);
    }
    kl_buf_wipe(&room);
    ERR_clear_error();
    return st == KL_NOT_FOUND || (st == KL_OK && chain->n == before)
               ? kl_flaw(flaw, KL_INVALID_ARGUMENT, "file",
                         "the file holds no certificate in PEM, DER or PKCS#7 format")
               : st;
}

enum kl_status kl_chain_read(struct kl_bytes file, struct kl_x509_chain *chain,
                             struct kl_flaw *flaw)
{
    return read_chain(file, false, chain, flaw);
}

/* ---- ordering the chain ---- */

static X509 *parse(const struct kl_buf *der)
{
    const uint8_t *p = der->ptr;

    return d2i_X509(NULL, &p, (long)der->len);
}

static bool is_of_key(X509 *cert, const Kluis__Store__KeyPart *key)
{
    EVP_PKEY *evp = X509_get_pubkey(cert);
    struct kl_pkey *found = NULL;
    struct kl_flaw flaw;
    bool same = false;

    if (evp != NULL && kl_pkey_take(evp, &found, &flaw) == KL_OK) {
        same = kl_key_part_eq(kl_pkey_public(found), key);
    }
    kl_pkey_free(found);
    return same;
}

static void move_to(struct kl_x509_chain *chain, X509 *certs[KL_CHAIN_MAX], size_t from, size_t to)
{
    struct kl_buf der = chain->der[from];
    X509 *cert = certs[from];
    const uint8_t given = chain->given[from];

    memmove(&chain->given[to + 1], &chain->given[to], from - to);
    chain->given[to] = given;
    memmove(&chain->der[to + 1], &chain->der[to], (from - to) * sizeof der);
    memmove(&certs[to + 1], &certs[to], (from - to) * sizeof cert);
    chain->der[to] = der;
    certs[to] = cert;
}

static bool has_expired(const X509 *cert)
{
    return X509_cmp_current_time(X509_get0_notAfter(cert)) < 0;
}

/* Moves each certificate's issuer directly after it, until an issuer is missing. Of several copies,
 * it takes the first that has not expired, because GnuTLS tries no other. */
static void follow(struct kl_x509_chain *chain, X509 *certs[KL_CHAIN_MAX])
{
    for (size_t at = 1; at < chain->n; at++) {
        size_t best = 0;

        for (size_t i = at; i < chain->n; i++) {
            if (X509_check_issued(certs[i], certs[at - 1]) == X509_V_OK &&
                (best == 0 || (has_expired(certs[best]) && !has_expired(certs[i])))) {
                best = i;
            }
        }
        if (best == 0) {
            return;
        }
        move_to(chain, certs, best, at);
    }
}

enum kl_status kl_chain_order(struct kl_x509_chain *chain, const Kluis__Store__KeyPart *key,
                              struct kl_flaw *flaw)
{
    X509 *certs[KL_CHAIN_MAX] = {NULL};
    size_t leaf = chain->n;
    enum kl_status st = KL_OK;

    for (size_t i = 0; i < chain->n; i++) {
        chain->given[i] = (uint8_t)i;
        certs[i] = parse(&chain->der[i]);
        /* The certificate was parsed before, so only memory can be the cause. */
        st = certs[i] == NULL ? KL_NO_MEMORY : st;
        if (certs[i] != NULL && leaf == chain->n && is_of_key(certs[i], key)) {
            leaf = i;
        }
    }
    if (st == KL_OK && leaf < chain->n) {
        move_to(chain, certs, leaf, 0);
        follow(chain, certs);
    }
    for (size_t i = 0; i < chain->n; i++) {
        X509_free(certs[i]);
    }
    ERR_clear_error();
    return st != KL_OK ? st
           : leaf < chain->n
               ? KL_OK
               : kl_flaw(flaw, KL_INVALID_ARGUMENT, "file",
                         chain->n == 0 ? "the file holds no certificate"
                                       : "no certificate in the file matches the key");
}

/* Returns how certs[nth] differs from an issuer of the leaf certs[0], or NULL if it may be one. A
 * bundle may hold CAs that the leaf does not need; the certificate's secret delivers them too. */
static const char *why_left_over(X509 *const *certs, size_t n, size_t nth)
{
    X509 *cert = certs[nth];
    const bool ends = X509_self_signed(certs[0], 1) == 1;

    if (EVP_PKEY_eq(X509_get0_pubkey(certs[0]), X509_get0_pubkey(cert)) == 1) {
        return "a second certificate for the key";
    }
    for (size_t i = 0; !ends && i < n; i++) {
        const int error = i == nth ? X509_V_ERR_UNSPECIFIED : X509_check_issued(cert, certs[i]);

        if (error == X509_V_OK || error == X509_V_ERR_KEYUSAGE_NO_CERTSIGN) {
            return NULL;
        }
    }
    return ends || X509_check_ca(cert) == 0 ||
                   X509_NAME_cmp(X509_get_subject_name(cert), X509_get_subject_name(certs[0])) == 0
               ? "a certificate that is not part of the chain"
               : NULL;
}

enum kl_status kl_chain_check_rest(const struct kl_x509_chain *chain, struct kl_flaw *flaw)
{
    X509 *certs[KL_CHAIN_MAX] = {NULL};
    enum kl_status st = KL_OK;

    for (size_t i = 0; i < chain->n; i++) {
        certs[i] = parse(&chain->der[i]);
        st = certs[i] == NULL ? KL_NO_MEMORY : st;
    }
    if (st == KL_OK && chain->n != 0 &&
        ASN1_TIME_compare(X509_get0_notAfter(certs[0]), X509_get0_notBefore(certs[0])) == -1) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "file",
                     "the certificate's validity ends before it begins; ask its issuer for "
                     "a new one");
    }
    for (size_t i = 1; st == KL_OK && i < chain->n; i++) {
        const char *why = why_left_over(certs, chain->n, i);
        char subject[56], date[KL_DATETIME_LEN] = "";

        if (why != NULL) {
            (void)kl_subject_print(X509_get_subject_name(certs[i]), KL_SUBJECT_RFC_4514, subject,
                                   sizeof subject);
            (void)!kl_datetime_format(kl_seconds_of(X509_get0_notAfter(certs[i])), date);
            st = kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                         "the file holds %s (%s, valid until %.10s); keep only the certificate "
                         "that you want, and its issuers",
                         why, subject, date);
        }
    }
    for (size_t i = 0; i < chain->n; i++) {
        X509_free(certs[i]);
    }
    ERR_clear_error();
    return st;
}

/* ---- with a private key ---- */

/* Finds the password that verifies the MAC. PKCS#12 distinguishes an absent password from an empty
 * one, so both are tried if the user gave none. */
static bool opens(PKCS12 *p12, const char *password, const char **with)
{
    *with = password;
    if (password == NULL || password[0] == '\0') {
        *with = PKCS12_verify_mac(p12, "", 0) == 1 ? "" : NULL;
        return *with != NULL || PKCS12_verify_mac(p12, NULL, 0) == 1;
    }
    return PKCS12_verify_mac(p12, password, -1) == 1;
}

/* Returns true for PBMAC1 (RFC 9579) before OpenSSL 3.4, where no password verifies it. */
static bool has_unknown_mac(const PKCS12 *p12)
{
    const X509_ALGOR *mac = NULL;

    PKCS12_get0_mac(NULL, &mac, NULL, NULL, p12);
    return mac != NULL && OBJ_obj2nid(mac->algorithm) == NID_pbmac1 &&
           OpenSSL_version_num() < 0x30400000;
}

/* The state of unpacking a PKCS#12 file. Each part is decrypted once. */
struct unpacking {
    const char *password; /* NULL and "" are different passwords in PKCS#12. */
    uint64_t left;        /* Remaining budget of key derivation rounds. */
    EVP_PKEY *key;        /* The private key in the file. */
    bool shut;            /* A part could not be decrypted. */
    struct kl_x509_chain *chain;
    struct kl_flaw *flaw;
};

static enum kl_status refuse_rounds(struct kl_flaw *flaw)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, "file",
                   "the file must be encrypted with at most %u rounds of key derivation in total",
                   KL_ROUNDS_MAX);
}

static enum kl_status refuse_algorithms(struct kl_flaw *flaw)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, "file",
                   "%s; convert it to PEM with openssl pkcs12 -legacy -nodes -in OLD -out NEW%s, "
                   "and import that",
                   kl_fips_only() ? KL_FIPS_FORBIDS "the MAC or the encryption of this PKCS#12 file"
                                  : "the PKCS#12 file must be encrypted with AES or 3DES",
                   kl_fips_only() ? " on another machine" : "");
}

static enum kl_status did_not_open(struct unpacking *u)
{
    u->shut = true;
    if (!kl_lacks_cipher()) {
        return kl_flaw(u->flaw, KL_INVALID_ARGUMENT, "password",
                       u->password == NULL || u->password[0] == '\0'
                           ? "the file is encrypted, so a password is required"
                           : "the password does not decrypt every part of the file");
    }
    return refuse_algorithms(u->flaw);
}

static enum kl_status second_key(struct kl_flaw *flaw)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                   "the PKCS#12 file holds a second private key; export each entry of the key "
                   "store to a file of its own");
}

static enum kl_status take_key(struct unpacking *u, const PKCS8_PRIV_KEY_INFO *info)
{
    bool other = false;
    EVP_PKEY *key = kl_pkcs8_key(info, &other);

    if (u->key != NULL) {
        const bool same = key != NULL && EVP_PKEY_eq(u->key, key) == 1;

        EVP_PKEY_free(key);
        return same ? KL_OK : second_key(u->flaw);
    }
    u->key = key;
    return u->key != NULL ? KL_OK
           : other        ? kl_other_type(u->flaw, "file")
                          : kl_flaw(u->flaw, KL_INVALID_ARGUMENT, "file",
                                    "the private key in the file is damaged");
}

static enum kl_status take_sealed_key(struct unpacking *u, const X509_SIG *sealed)
{
    const X509_ALGOR *algorithm = NULL;
    PKCS8_PRIV_KEY_INFO *info;
    enum kl_status st;

    X509_SIG_get0(sealed, &algorithm, NULL);
    if (!kl_sealed_is_cheap(algorithm, &u->left)) {
        return refuse_rounds(u->flaw);
    }
    ERR_clear_error();
    info = PKCS8_decrypt(sealed, u->password, -1);
    /* A further key may have a password of its own. */
    st = info != NULL ? take_key(u, info) : u->key != NULL ? second_key(u->flaw) : did_not_open(u);
    PKCS8_PRIV_KEY_INFO_free(info);
    return st;
}

static enum kl_status take_certificate(struct unpacking *u, const PKCS12_SAFEBAG *bag)
{
    X509 *cert;
    enum kl_status st;

    if (PKCS12_SAFEBAG_get_bag_nid(bag) != NID_x509Certificate) {
        return left_over(u->flaw, "a certificate that is not X.509");
    }
    cert = PKCS12_SAFEBAG_get1_cert(bag);
    st = cert == NULL ? damaged(u->flaw) : add(u->chain, cert, u->flaw);
    X509_free(cert);
    return st;
}

static enum kl_status take_bags(struct unpacking *u, const STACK_OF(PKCS12_SAFEBAG) * bags,
                                unsigned depth)
{
    enum { DEPTH_MAX = 4 };
    enum kl_status st = depth < DEPTH_MAX ? KL_OK : damaged(u->flaw);

    for (int i = 0; st == KL_OK && i < sk_PKCS12_SAFEBAG_num(bags); i++) {
        const PKCS12_SAFEBAG *bag = sk_PKCS12_SAFEBAG_value(bags, i);

        switch (PKCS12_SAFEBAG_get_nid(bag)) {
        case NID_keyBag:
            st = take_key(u, PKCS12_SAFEBAG_get0_p8inf(bag));
            break;
        case NID_pkcs8ShroudedKeyBag:
            st = take_sealed_key(u, PKCS12_SAFEBAG_get0_pkcs8(bag));
            break;
        case NID_certBag:
            st = take_certificate(u, bag);
            break;
        case NID_safeContentsBag:
            st = take_bags(u, PKCS12_SAFEBAG_get0_safes(bag), depth + 1);
            break;
        case NID_crlBag:
            st = left_over(u->flaw, "a revocation list");
            break;
        default:
            st = left_over(u->flaw, "a secret key or another entry");
            break;
        }
    }
    return st;
}

static enum kl_status take_safe(struct unpacking *u, PKCS7 *safe)
{
    const int type = OBJ_obj2nid(safe->type);
    STACK_OF(PKCS12_SAFEBAG) *bags = NULL;
    enum kl_status st;

    if (type == NID_pkcs7_encrypted && safe->d.encrypted != NULL) {
        if (!kl_sealed_is_cheap(safe->d.encrypted->enc_data->algorithm, &u->left)) {
            return refuse_rounds(u->flaw);
        }
        ERR_clear_error();
        bags = PKCS12_unpack_p7encdata(safe, u->password, -1);
    } else if (type == NID_pkcs7_data) {
        bags = PKCS12_unpack_p7data(safe);
    }
    st = bags == NULL ? did_not_open(u) : take_bags(u, bags, 0);
    sk_PKCS12_SAFEBAG_pop_free(bags, PKCS12_SAFEBAG_free);
    return st;
}

/* Unpacks every part of the file with u->password. */
static enum kl_status unpack(struct unpacking *u, const PKCS12 *p12)
{
    STACK_OF(PKCS7) *safes = PKCS12_unpack_authsafes(p12);
    enum kl_status st = safes == NULL ? damaged(u->flaw) : KL_OK;

    u->shut = false;
    for (int i = 0; st == KL_OK && i < sk_PKCS7_num(safes); i++) {
        st = take_safe(u, sk_PKCS7_value(safes, i));
    }
    sk_PKCS7_pop_free(safes, PKCS7_free);
    return st;
}

static enum kl_status read_pkcs12(PKCS12 *p12, const char *password, struct kl_pkey **key,
                                  struct kl_x509_chain *chain, struct kl_flaw *flaw)
{
    const bool none = password == NULL || password[0] == '\0';
    struct unpacking u = {
        .password = none ? NULL : password, .left = KL_ROUNDS_MAX, .chain = chain, .flaw = flaw};
    enum kl_status st;

    if (!kl_pkcs12_mac_is_cheap(p12, &u.left)) {
        return refuse_rounds(flaw);
    }
    if (PKCS12_mac_present(p12) == 1 && !opens(p12, password, &u.password)) {
        if (kl_fips_only() && kl_lacks_cipher()) {
            return refuse_algorithms(flaw);
        }
        if (has_unknown_mac(p12)) {
            return kl_flaw(
                flaw, KL_INVALID_ARGUMENT, "file",
                "the file's MAC is PBMAC1, which the node's OpenSSL lacks; with OpenSSL 3.4 or "
                "later, convert the file with openssl pkcs12 -nodes -in OLD -out NEW, and import "
                "that");
        }
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "password",
                       password == NULL ? "the file is encrypted, so a password is required"
                                        : "the password is wrong for this file");
    }
    st = unpack(&u, p12);
    /* Without a MAC, absent and empty passwords cannot be told apart, so retry with an empty
     * one. */
    if (u.shut && none && PKCS12_mac_present(p12) != 1) {
        EVP_PKEY_free(u.key);
        u.key = NULL;
        kl_chain_wipe(chain);
        u.password = "";
        st = unpack(&u, p12);
    }
    if (st == KL_OK && u.key == NULL) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "file", "the file holds no private key");
    }
    if (st != KL_OK) {
        EVP_PKEY_free(u.key);
        return st;
    }
    return kl_pkey_take_sound(u.key, key, flaw);
}

static enum kl_status read_both(struct kl_bytes file, const char *password, struct kl_pkey **key,
                                struct kl_x509_chain *chain, struct kl_flaw *flaw)
{
    enum kl_status st = kl_pkey_read_among(file, password, key, flaw);
    const bool jwk = strcmp(flaw->field, "key") != 0 && strcmp(flaw->field, "password") != 0 &&
                     strcmp(flaw->field, "curve") != 0 && strcmp(flaw->field, KL_FIELD_REST) != 0;

    if (st == KL_INVALID_ARGUMENT && (jwk || strcmp(flaw->limit, KL_NO_KEY) == 0)) {
        return kl_flaw(flaw, st, "file",
                       "the file must be PEM or PKCS#12 and include the private key; if it is a "
                       "secret's base64 value, decode it first with base64 -d");
    }
    if (st != KL_OK && strcmp(flaw->field, "key") == 0) {
        (void)snprintf(flaw->field, sizeof flaw->field, "file");
    }
    return st == KL_OK ? read_chain(file, true, chain, flaw) : st;
}

enum kl_status kl_certificate_read(struct kl_bytes file, const char *password, struct kl_pkey **key,
                                   struct kl_x509_chain *chain, bool *pkcs12, struct kl_flaw *flaw)
{
    const uint8_t *p = file.ptr;
    struct kl_pkey *found = NULL;
    struct kl_old_ciphers old;
    enum kl_status st;
    PKCS12 *room;
    PKCS12 *p12;

    chain->n = 0;
    if (file.len > KL_KEY_FILE_MAX) {
        return kl_flaw(flaw, KL_TOO_LARGE, "file", "the file must have at most %d bytes",
                       KL_KEY_FILE_MAX);
    }
    kl_old_ciphers_begin(&old);
    kl_private_enter();
    room = kl_old_pkcs12_new(&old);
    p12 = d2i_PKCS12(&room, &p, (long)file.len); /* This frees `room` if the file is not PKCS#12. */
    /* OpenSSL misreads EC keys while the error from this attempt is still queued. */
    ERR_clear_error();
    *pkcs12 = p12 != NULL;
    st = p12 == NULL               ? read_both(file, password, &found, chain, flaw)
         : kl_der_ends_at(file, p) ? read_pkcs12(p12, password, &found, chain, flaw)
                                   : left_over(flaw, "other data after its PKCS#12 part");
    st = st == KL_OK ? kl_chain_order(chain, kl_pkey_public(found), flaw) : st;
    st = st == KL_OK ? kl_chain_check_rest(chain, flaw) : st;
    PKCS12_free(p12);
    ERR_clear_error();
    kl_private_leave();
    kl_old_ciphers_end(&old);
    st = kl_private_status(st);
    if (st != KL_OK) {
        kl_pkey_free(found);
        kl_chain_wipe(chain);
        return st;
    }
    *key = found;
    return KL_OK;
}
