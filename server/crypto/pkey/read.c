/*
 * Reads private keys from files. OpenSSL does the decoding; this file detects the format and
 * produces helpful error messages.
 */
#include "server/crypto/pkey/impl.h"

#include "common/fips.h"
#include "common/limits.h"
#include "common/text.h"
#include "server/crypto/private.h"

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/x509.h>
#include <string.h>

/* ---- text ---- */

bool kl_text_plain(struct kl_bytes file, struct kl_buf *room, struct kl_bytes *text)
{
    uint8_t *to = NULL;

    if (kl_buf_grow(room, kl_text_room(file.len), &to) != KL_OK) {
        return false;
    }
    /* A PEM file may be joined from parts in several encodings. */
    if (file.len != 0) {
        memcpy(to, file.ptr, file.len);
    }
    *text = kl_bytes_of(to, kl_pem_reduce(to, file.len));
    return kl_text_holds(*text, "-----BEGIN ") || kl_text_exact(file, (char *)to, &text->len);
}

/* ---- PEM and DER ---- */

/* The state of reading one key file, including the reasons why it may have failed. */
struct reading {
    const char *password; /* NULL if no password was given. */
    bool asked;           /* The key is encrypted. */
    bool too_costly;      /* Decryption would need more than KL_ROUNDS_MAX rounds. */
    bool old_cipher;      /* The key is encrypted with a cipher that OpenSSL no longer supports. */
    bool other;           /* The key is neither RSA nor EC. */
    bool large;
    bool pss;                 /* an RSA key that the file restricts to PSS signatures */
    bool trailing;            /* Further data follows the key's DER. */
    uint64_t left;            /* Remaining budget of key derivation rounds. */
    EVP_PKEY *evp;            /* The first key of a PEM file. */
    struct kl_buf public_key; /* The public part of that key, in DER. */
    struct kl_flaw *flaw;
};

static int give_password(char *out, int size, int writing, void *arg)
{
    struct reading *r = arg;
    size_t n = r->password == NULL ? 0 : strlen(r->password);

    (void)writing;
    r->asked = true;
    if (r->password == NULL || n > (size_t)size) {
        return -1;
    }
    memcpy(out, r->password, n);
    return (int)n;
}

bool kl_text_holds(struct kl_bytes text, const char *words)
{
    return text.len != 0 && memmem(text.ptr, text.len, words, strlen(words)) != NULL;
}

bool kl_lacks_cipher(void)
{
    unsigned long error;
    bool lacks = false;

    while ((error = ERR_get_error()) != 0) {
        const int reason = ERR_GET_REASON(error);

        lacks |= reason == ERR_R_UNSUPPORTED || reason == ERR_R_FETCH_FAILED ||
                 (ERR_GET_LIB(error) == ERR_LIB_PEM && reason == PEM_R_UNSUPPORTED_ENCRYPTION) ||
                 (ERR_GET_LIB(error) == ERR_LIB_EVP &&
                  (reason == EVP_R_UNSUPPORTED_ALGORITHM || reason == EVP_R_UNKNOWN_CIPHER ||
                   reason == EVP_R_UNKNOWN_PBE_ALGORITHM || reason == EVP_R_UNSUPPORTED_CIPHER));
    }
    return lacks;
}

EVP_PKEY *kl_pkcs8_key(const PKCS8_PRIV_KEY_INFO *info, bool *other)
{
    const ASN1_OBJECT *type = NULL;
    int nid;

    if (PKCS8_pkey_get0(&type, NULL, NULL, NULL, info) != 1 ||
        i2d_PKCS8_PRIV_KEY_INFO(info, NULL) > KL_KEY_DER_MAX) {
        return NULL;
    }
    nid = OBJ_obj2nid(type);
    *other = nid != NID_rsaEncryption && nid != NID_X9_62_id_ecPublicKey;
    return *other ? NULL : EVP_PKCS82PKEY(info);
}

/* Reads a key in PKCS#8. An RSA-PSS key has the numbers of an RSA key and is read as one, because
 * Key Vault has no such key type. */
static EVP_PKEY *read_pkcs8(const PKCS8_PRIV_KEY_INFO *info, struct reading *r)
{
    const ASN1_OBJECT *type = NULL;
    const uint8_t *numbers = NULL;
    int n = 0;

    r->pss =
        PKCS8_pkey_get0(&type, &numbers, &n, NULL, info) == 1 && OBJ_obj2nid(type) == NID_rsassaPss;
    return r->pss ? d2i_PrivateKey(EVP_PKEY_RSA, NULL, &numbers, n) : kl_pkcs8_key(info, &r->other);
}

/* Reads an unencrypted key in PKCS#8, or in the traditional RSA or EC format. */
static EVP_PKEY *read_plain(struct kl_bytes der, struct reading *r)
{
    static const int types[] = {EVP_PKEY_RSA, EVP_PKEY_EC};
    const uint8_t *p = der.ptr;
    PKCS8_PRIV_KEY_INFO *info = d2i_PKCS8_PRIV_KEY_INFO(NULL, &p, (long)der.len);
    EVP_PKEY *evp = NULL;

    if (info != NULL) {
        evp = read_pkcs8(info, r);
    }
    for (size_t i = 0; info == NULL && i < sizeof types / sizeof types[0] && evp == NULL; i++) {
        ERR_clear_error(); /* Stale entries in OpenSSL's error queue change how it decodes keys. */
        p = der.ptr;
        evp = d2i_PrivateKey(types[i], NULL, &p, (long)der.len);
    }
    PKCS8_PRIV_KEY_INFO_free(info);
    r->trailing |= evp != NULL && !kl_der_ends_at(der, p);
    return evp;
}

/* Reads a password-protected PKCS#8 key. */
static EVP_PKEY *read_sealed(const X509_SIG *sealed, struct reading *r)
{
    PKCS8_PRIV_KEY_INFO *info = NULL;
    const X509_ALGOR *algorithm = NULL;
    EVP_PKEY *evp;

    X509_SIG_get0(sealed, &algorithm, NULL);
    r->asked = true;
    r->too_costly = !kl_sealed_is_cheap(algorithm, &r->left);
    if (r->password != NULL && !r->too_costly) {
        ERR_clear_error();
        info = PKCS8_decrypt(sealed, r->password, (int)strlen(r->password));
    }
    r->old_cipher = r->password != NULL && info == NULL && kl_lacks_cipher();
    evp = info == NULL ? NULL : read_pkcs8(info, r);
    PKCS8_PRIV_KEY_INFO_free(info);
    return evp;
}

static EVP_PKEY *read_der(struct kl_bytes der, struct reading *r)
{
    const uint8_t *p = der.ptr;
    X509_SIG *sealed;
    EVP_PKEY *evp;

    r->large = der.len > KL_KEY_DER_MAX;
    if (r->large) {
        return NULL;
    }
    sealed = d2i_X509_SIG(NULL, &p, (long)der.len);
    evp = sealed != NULL ? read_sealed(sealed, r) : read_plain(der, r);
    r->trailing |= sealed != NULL && !kl_der_ends_at(der, p);
    X509_SIG_free(sealed);
    return evp;
}

/* Reads the key in one PEM block. If the header says that it is encrypted, `der` is decrypted in
 * place. */
static EVP_PKEY *read_block(char *header, uint8_t *der, long n, struct reading *r)
{
    EVP_CIPHER_INFO cipher;

    ERR_clear_error();
    if (PEM_get_EVP_CIPHER_INFO(header, &cipher) != 1 ||
        PEM_do_header(&cipher, der, &n, give_password, r) != 1) {
        r->old_cipher = kl_lacks_cipher();
        return NULL;
    }
    return read_der(kl_bytes_of(der, (size_t)n), r);
}

/* Takes the first private key of a PEM file, and refuses a different one. Only the block name that
 * OpenSSL reports decides how a block is treated. */
static enum kl_status take_key(void *arg, const struct kl_pem_block *block)
{
    struct reading *r = arg;
    EVP_PKEY *evp;
    bool same;

    if (!kl_pem_is_private_key(block)) {
        return KL_OK;
    }
    r->other = strcmp(block->name, "DSA PRIVATE KEY") == 0;
    evp = r->other ? NULL : read_block(block->header, block->der, block->len, r);
    if (r->evp == NULL) {
        r->evp = evp;
        return evp == NULL ? KL_NOT_FOUND : KL_OK;
    }
    same = evp != NULL && EVP_PKEY_eq(r->evp, evp) == 1;
    EVP_PKEY_free(evp);
    return same ? KL_OK
                : kl_flaw(r->flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                          "PEM block %u is a second private key; import each key from a file of "
                          "its own",
                          block->number);
}

static enum kl_status check_other_block(void *arg, const struct kl_pem_block *block)
{
    struct reading *r = arg;

    if (strcmp(block->name, PEM_STRING_X509) == 0) {
        return kl_flaw(r->flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                       "PEM block %u is a certificate, which a key cannot store; import the file "
                       "as a certificate, or extract the key with openssl pkey -in OLD -out NEW",
                       block->number);
    }
    return kl_pem_is_private_key(block) ? KL_OK
                                        : kl_pem_check_rest(block, &r->public_key, 1, r->flaw);
}

/* Refuses the blocks of a PEM file that do not belong to its key. */
static enum kl_status check_other_blocks(struct kl_bytes text, const EVP_PKEY *evp,
                                         struct reading *r)
{
    const int n = i2d_PUBKEY(evp, NULL);
    uint8_t *to = NULL;
    enum kl_status st;

    r->public_key = KL_BUF(KL_KEY_FILE_MAX);
    st = n <= 0 ? KL_CRYPTO : kl_buf_grow(&r->public_key, (size_t)n, &to);
    if (st == KL_OK) {
        (void)i2d_PUBKEY(evp, &to);
        st = kl_pem_blocks(text, check_other_block, r, "key", r->flaw);
    }
    kl_buf_wipe(&r->public_key);
    return st;
}

static bool is_pkcs12(struct kl_bytes der)
{
    const uint8_t *p = der.ptr;
    PKCS12 *file = d2i_PKCS12(NULL, &p, (long)der.len);

    PKCS12_free(file);
    return file != NULL;
}

/* Returns the reason why a binary file cannot be read, or NULL if its first bytes show none. */
static const char *flaw_of_binary(struct kl_bytes file)
{
    enum { HEAD_LEN = 4, ASN1_ERROR = 0x80 };
    const struct kl_bytes head = kl_bytes_of(file.ptr, HEAD_LEN);
    const uint8_t *p = file.ptr;
    int tag, class;
    long len;

    if (file.len < HEAD_LEN) {
        return NULL;
    }
    if (kl_text_holds(head, "\xfe\xed\xfe\xed") || kl_text_holds(head, "\xce\xce\xce\xce")) {
        return "the file is a Java key store; convert it with keytool -importkeystore "
               "-srckeystore OLD -destkeystore NEW -deststoretype PKCS12, and import that as a "
               "certificate";
    }
    /* A sequence of 128 bytes or more cannot be mistaken for text that starts with a 0. */
    return p[0] == (V_ASN1_CONSTRUCTED | V_ASN1_SEQUENCE) && p[1] > 0x80 && p[1] <= 0x84 &&
                   (ASN1_get_object(&p, &len, &tag, &class, (long)file.len) & ASN1_ERROR) != 0
               ? "the DER or PKCS#12 file is cut off; copy it again, in binary mode"
               : NULL;
}

/* Sets *flaw to the most specific reason why no key could be read. */
static enum kl_status explain(struct kl_bytes text, bool pem, const struct reading *r,
                              struct kl_flaw *flaw)
{
    if (ERR_GET_REASON(ERR_peek_last_error()) == ERR_R_MALLOC_FAILURE) {
        return KL_NO_MEMORY;
    }
    if (r->other) {
        return kl_other_type(flaw, "key");
    }
    if (r->too_costly) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the key must be encrypted with at most %u rounds of key derivation",
                       KL_ROUNDS_MAX);
    }
    if (r->old_cipher && kl_fips_only()) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       KL_FIPS_FORBIDS "the encryption of this key; decrypt it with openssl pkey "
                                       "-in OLD -out NEW on another machine, and import that");
    }
    if (r->old_cipher) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the key must be encrypted with AES or 3DES; convert it with: openssl pkcs8 "
                       "-topk8 -v2 aes256 -provider legacy -provider default -in OLD -out NEW");
    }
    if (r->asked) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "password",
                       r->password == NULL ? "the key is encrypted, so a password is required"
                                           : "the password does not decrypt the key");
    }
    if (kl_text_holds(text, "-----BEGIN OPENSSH PRIVATE KEY-----")) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "keys in OpenSSH format are not supported; convert the key to PEM with: "
                       "ssh-keygen -p -m PEM -f FILE");
    }
    if (pem && !kl_text_holds(text, "PRIVATE KEY-----")) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       kl_text_holds(text, "CERTIFICATE-----")
                           ? "the file must hold a private key, but it holds certificates only"
                       : kl_text_holds(text, "PUBLIC KEY-----")
                           ? "the file must hold a private key, but it holds a public key"
                           : "the PEM file holds no private key");
    }
    if (!pem && flaw_of_binary(text) != NULL) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key", "%s", flaw_of_binary(text));
    }
    if (!pem && is_pkcs12(text)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       KL_NO_KEY "; this file is PKCS#12, so import it as a certificate");
    }
    if (r->large) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the private key must have at most %d bytes", KL_KEY_DER_MAX);
    }
    return kl_flaw(
        flaw, KL_INVALID_ARGUMENT, "key",
        pem ? "the PEM file does not hold a complete RSA or EC private key; it is damaged"
            : KL_NO_KEY);
}

/* Returns true if a number of the key has more than `bits` bits. An oversized number would make
 * validation arbitrarily slow. */
static bool is_longer(const EVP_PKEY *evp, const char *number, int bits)
{
    BIGNUM *n = NULL;
    bool longer = EVP_PKEY_get_bn_param(evp, number, &n) == 1 && BN_num_bits(n) > bits;

    BN_clear_free(n);
    return longer;
}

/* Checks that the key's numbers are consistent, so that a broken key fails at import and not at
 * first use. */
static bool is_sound(const EVP_PKEY *evp)
{
    static const char *const numbers[] = {OSSL_PKEY_PARAM_RSA_D, OSSL_PKEY_PARAM_RSA_FACTOR1,
                                          OSSL_PKEY_PARAM_RSA_FACTOR2};
    const int bits = EVP_PKEY_get_bits(evp);
    EVP_PKEY_CTX *ctx;
    bool sound = true;

    if (EVP_PKEY_get_base_id(evp) == EVP_PKEY_RSA) {
        for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
            sound = sound && !is_longer(evp, numbers[i], bits);
        }
        sound = sound && !is_longer(evp, OSSL_PKEY_PARAM_RSA_E, 64);
    }
    ctx = !sound ? NULL : EVP_PKEY_CTX_new_from_pkey(NULL, (EVP_PKEY *)(uintptr_t)evp, NULL);
    sound = ctx != NULL && EVP_PKEY_check(ctx) == 1;
    EVP_PKEY_CTX_free(ctx);
    return sound;
}

enum kl_status kl_pkey_take_sound(EVP_PKEY *evp, struct kl_pkey **out, struct kl_flaw *flaw)
{
    struct kl_pkey *key = NULL;
    enum kl_status st = kl_pkey_take(evp, &key, flaw);

    st = st == KL_OK ? kl_curve_allowed(key->part->curve, flaw) : st;
    /* This also keeps OpenSSL from testing further primes of any length. */
    if (st == KL_OK && is_longer(key->evp, OSSL_PKEY_PARAM_RSA_FACTOR3, 0)) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                     "RSA keys with more than two primes are not supported; create a key with two");
    }
    if (st == KL_OK && !is_sound(key->evp)) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                     kl_fips_only() ? "the key is damaged, or " KL_FIPS_FORBIDS
                                      "it, as it does RSA exponents below 65537"
                                    : "the key is damaged: its numbers do not fit each other");
    }
    if (st != KL_OK) {
        kl_pkey_free(key);
        return st;
    }
    *out = key;
    return KL_OK;
}

static enum kl_status read_file(struct kl_bytes text, const char *given, bool alone,
                                struct kl_pkey **out, uint32_t *operations, struct kl_flaw *flaw)
{
    const bool pem = kl_text_holds(text, "-----BEGIN ");
    struct reading r = {.password = given, .left = KL_ROUNDS_MAX, .flaw = flaw};
    struct kl_pkey *key = NULL;
    enum kl_status st = KL_OK;

    if (pem) {
        st = kl_pem_blocks(text, take_key, &r, "key", flaw);
    } else {
        r.evp = read_der(text, &r);
    }
    if (r.evp == NULL) {
        return st == KL_OK || st == KL_NOT_FOUND ? explain(text, pem, &r, flaw) : st;
    }
    if (st == KL_OK && r.trailing) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                     "further data follows the private key, and would not be stored; remove it, "
                     "or convert each part of the file to PEM");
    }
    if (st != KL_OK) {
        EVP_PKEY_free(r.evp);
        return st;
    }
    st = kl_pkey_take_sound(r.evp, &key, flaw);
    st = st == KL_OK && pem && alone ? check_other_blocks(text, key->evp, &r) : st;
    if (st != KL_OK) {
        kl_pkey_free(key);
        return st;
    }
    *out = key;
    *operations = r.pss ? KL_KEY_SIGN | KL_KEY_VERIFY : 0;
    return KL_OK;
}

static enum kl_status read_any(struct kl_bytes file, const char *password, bool alone,
                               struct kl_pkey **out, uint32_t *operations, struct kl_flaw *flaw)
{
    struct kl_buf room = KL_BUF(2 * KL_KEY_FILE_MAX);
    struct kl_bytes text;
    size_t blanks = 0;
    enum kl_status st;

    *operations = 0;
    if (file.len > KL_KEY_FILE_MAX) {
        return kl_flaw(flaw, KL_TOO_LARGE, "key", "the key file must have at most %d bytes",
                       KL_KEY_FILE_MAX);
    }
    if (file.len == 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key", "the key file is empty");
    }
    if (!kl_text_plain(file, &room, &text)) {
        kl_buf_wipe(&room);
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the key file is truncated in the middle of a UTF-16 character");
    }
    while (blanks < text.len && memchr(" \t\r\n", text.ptr[blanks], 4) != NULL) {
        blanks++;
    }
    kl_private_enter();
    ERR_clear_error(); /* Stale entries in OpenSSL's error queue change how it decodes keys. */
    st = blanks < text.len && text.ptr[blanks] == '{'
             ? kl_pkey_read_jwk(text, out, operations, flaw)
             : read_file(text, password, alone, out, operations, flaw);
    ERR_clear_error();
    kl_private_leave();
    kl_buf_wipe(&room);
    return kl_private_status(st);
}

enum kl_status kl_pkey_read(struct kl_bytes file, const char *password, struct kl_pkey **out,
                            uint32_t *operations, struct kl_flaw *flaw)
{
    return read_any(file, password, true, out, operations, flaw);
}

enum kl_status kl_pkey_read_among(struct kl_bytes file, const char *password, struct kl_pkey **out,
                                  struct kl_flaw *flaw)
{
    uint32_t operations;

    return read_any(file, password, false, out, &operations, flaw);
}
