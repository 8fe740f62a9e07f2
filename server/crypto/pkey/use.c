/*
 * Encrypts, decrypts, signs and verifies with the algorithms of RFC 7518 and Azure's API.
 * RSA1_5 needs special care. OpenSSL 3.0 reveals whether the padding was valid, which lets an
 * attacker decrypt any message with about a million queries. This file therefore removes the
 * padding itself, in constant time. Invalid padding yields a pseudo-random message derived from the
 * key and the ciphertext (implicit rejection), so the result reveals nothing.
 */
#include "server/crypto/pkey/impl.h"

#include "common/alloc.h"
#include "common/fips.h"
#include "common/limits.h"
#include "server/crypto/private.h"

#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/rand.h>
#include <openssl/rsa.h>
#include <string.h>
#include <strings.h>

enum {
    CRYPTS = KL_KEY_ENCRYPT | KL_KEY_DECRYPT,
    WRAPS = KL_KEY_WRAP | KL_KEY_UNWRAP,
    SIGNS = KL_KEY_SIGN | KL_KEY_VERIFY,
    BLOCK = 16,
    GCM_IV = 12,
    GCM_TAG = 16,
    RSA_BYTES_MAX = 4096 / 8,
    EC_BYTES_MAX = 66,
};

struct kl_algorithm {
    const char *name;
    uint32_t type;
    uint32_t operations;
    enum kl_scheme scheme;
    const char *digest; /* OpenSSL's name of the digest and MGF1 hash or, for AES, of the cipher. */
    unsigned size;      /* Digest length in bytes or, for AES, key length in bits. */
    uint32_t curve;
};

static const struct kl_algorithm algorithms[] = {
    {"RSA1_5", KL_KEY_RSA, CRYPTS | WRAPS, KL_SCHEME_PKCS1, NULL, 0, 0},
    {"RSA-OAEP", KL_KEY_RSA, CRYPTS | WRAPS, KL_SCHEME_OAEP, "SHA1", 20, 0},
    {"RSA-OAEP-256", KL_KEY_RSA, CRYPTS | WRAPS, KL_SCHEME_OAEP, "SHA256", 32, 0},
    {"RS256", KL_KEY_RSA, SIGNS, KL_SCHEME_PKCS1, "SHA256", 32, 0},
    {"RS384", KL_KEY_RSA, SIGNS, KL_SCHEME_PKCS1, "SHA384", 48, 0},
    {"RS512", KL_KEY_RSA, SIGNS, KL_SCHEME_PKCS1, "SHA512", 64, 0},
    {"PS256", KL_KEY_RSA, SIGNS, KL_SCHEME_PSS, "SHA256", 32, 0},
    {"PS384", KL_KEY_RSA, SIGNS, KL_SCHEME_PSS, "SHA384", 48, 0},
    {"PS512", KL_KEY_RSA, SIGNS, KL_SCHEME_PSS, "SHA512", 64, 0},
    {"ES256", KL_KEY_EC, SIGNS, KL_SCHEME_ECDSA, NULL, 32, KL_CURVE_P256},
    {"ES256K", KL_KEY_EC, SIGNS, KL_SCHEME_ECDSA, NULL, 32, KL_CURVE_P256K},
    {"ES384", KL_KEY_EC, SIGNS, KL_SCHEME_ECDSA, NULL, 48, KL_CURVE_P384},
    {"ES512", KL_KEY_EC, SIGNS, KL_SCHEME_ECDSA, NULL, 64, KL_CURVE_P521},
    {"A128GCM", KL_KEY_OCT, CRYPTS, KL_SCHEME_GCM, "AES-128-GCM", 128, 0},
    {"A192GCM", KL_KEY_OCT, CRYPTS, KL_SCHEME_GCM, "AES-192-GCM", 192, 0},
    {"A256GCM", KL_KEY_OCT, CRYPTS, KL_SCHEME_GCM, "AES-256-GCM", 256, 0},
    {"A128CBC", KL_KEY_OCT, CRYPTS, KL_SCHEME_CBC, "AES-128-CBC", 128, 0},
    {"A192CBC", KL_KEY_OCT, CRYPTS, KL_SCHEME_CBC, "AES-192-CBC", 192, 0},
    {"A256CBC", KL_KEY_OCT, CRYPTS, KL_SCHEME_CBC, "AES-256-CBC", 256, 0},
    {"A128CBCPAD", KL_KEY_OCT, CRYPTS, KL_SCHEME_CBC_PAD, "AES-128-CBC", 128, 0},
    {"A192CBCPAD", KL_KEY_OCT, CRYPTS, KL_SCHEME_CBC_PAD, "AES-192-CBC", 192, 0},
    {"A256CBCPAD", KL_KEY_OCT, CRYPTS, KL_SCHEME_CBC_PAD, "AES-256-CBC", 256, 0},
    {"A128KW", KL_KEY_OCT, WRAPS, KL_SCHEME_KEY_WRAP, "AES-128-WRAP", 128, 0},
    {"A192KW", KL_KEY_OCT, WRAPS, KL_SCHEME_KEY_WRAP, "AES-192-WRAP", 192, 0},
    {"A256KW", KL_KEY_OCT, WRAPS, KL_SCHEME_KEY_WRAP, "AES-256-WRAP", 256, 0},
};
enum { ALGORITHMS = sizeof algorithms / sizeof algorithms[0] };

/* The other algorithms that Azure Key Vault defines, up to API version 2026-04-01. */
static const char *const unsupported[] = {
    "RSNULL", "HS256", "HS384", "HS512", "CKM_AES_KEY_WRAP", "CKM_AES_KEY_WRAP_PAD",
};

/* ---- choosing an algorithm ---- */

/* Returns the standard spelling of an algorithm that only Azure supports, or NULL. */
static const char *unsupported_name(const char *name)
{
    for (size_t i = 0; i < sizeof unsupported / sizeof unsupported[0]; i++) {
        if (strcasecmp(unsupported[i], name) == 0) {
            return unsupported[i];
        }
    }
    return NULL;
}

static bool fits(const struct kl_algorithm *a, const Kluis__Store__KeyPart *key)
{
    return a->type == key->type && a->curve == key->curve &&
           (a->type != KL_KEY_OCT || a->size == key->bits);
}

/* Lists the algorithms that suit this key and operation, for an error message. */
static void list_fitting(const Kluis__Store__KeyPart *key, uint32_t operation, bool rsa1_5,
                         char *out, size_t n)
{
    size_t at = 0;

    out[0] = '\0';
    for (size_t i = rsa1_5 ? 0 : 1; i < ALGORITHMS; i++) {
        if (fits(&algorithms[i], key) && (algorithms[i].operations & operation) != 0 &&
            at + strlen(algorithms[i].name) + 3 < n) {
            at +=
                (size_t)snprintf(out + at, n - at, "%s%s", at == 0 ? "" : ", ", algorithms[i].name);
        }
    }
}

const struct kl_algorithm *kl_algorithm_find(const char *name, enum kl_key_operation operation,
                                             const Kluis__Store__KeyPart *key, bool rsa1_5,
                                             struct kl_flaw *flaw)
{
    const char *what = kl_key_operation_name(operation, 0);
    const struct kl_algorithm *a = NULL;
    const char *lacking = unsupported_name(name);
    char cause[64] = "";
    char fitting[120];

    for (size_t i = 0; i < ALGORITHMS && a == NULL; i++) {
        a = strcasecmp(algorithms[i].name, name) == 0 ? &algorithms[i] : NULL;
    }
    if (kl_curve_allowed(key->curve, flaw) != KL_OK) {
        return NULL;
    }
    if (a == &algorithms[0] && kl_fips_only()) {
        (void)kl_flaw(flaw, KL_INVALID_ARGUMENT, "algorithm",
                      KL_FIPS_FORBIDS "RSA1_5; use RSA-OAEP or RSA-OAEP-256");
        return NULL;
    }
    if (a != NULL && a == &algorithms[0] && !rsa1_5) {
        (void)kl_flaw(flaw, KL_INVALID_ARGUMENT, "algorithm",
                      "RSA1_5 is off; use RSA-OAEP or RSA-OAEP-256, or set rsa1_5 = yes in the "
                      "cluster's configuration");
        return NULL;
    }
    if (a != NULL && fits(a, key) && (a->operations & operation) != 0) {
        return a;
    }
    list_fitting(key, operation, rsa1_5 && !kl_fips_only(), fitting, sizeof fitting);
    if (lacking != NULL) {
        (void)snprintf(cause, sizeof cause, "kluis does not support %s; ", lacking);
    }
    if (fitting[0] == '\0') {
        (void)kl_flaw(flaw, KL_INVALID_ARGUMENT, "algorithm",
                      "%san %s key cannot %s with any algorithm", cause,
                      kl_key_type_name(key->type), what);
    } else {
        (void)kl_flaw(flaw, KL_INVALID_ARGUMENT, "algorithm", "%suse %s to %s with this key", cause,
                      fitting, what);
    }
    return NULL;
}

/* Returns the same error for every decryption failure, so that it cannot serve as an oracle. */
static enum kl_status does_not_open(struct kl_flaw *flaw)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, "value",
                   "the value cannot be decrypted: it was changed, or was encrypted with another "
                   "key, version or algorithm; to use an older version, name it in the request");
}

/* ---- RSA ---- */

static bool set_padding(EVP_PKEY_CTX *ctx, const struct kl_algorithm *a)
{
    EVP_MD *md = a->digest == NULL ? NULL : EVP_MD_fetch(NULL, a->digest, NULL);
    bool ok = a->digest == NULL || md != NULL;

    if (ok && a->scheme == KL_SCHEME_OAEP) {
        ok = EVP_PKEY_CTX_set_rsa_padding(ctx, RSA_PKCS1_OAEP_PADDING) == 1 &&
             EVP_PKEY_CTX_set_rsa_oaep_md(ctx, md) == 1 &&
             EVP_PKEY_CTX_set_rsa_mgf1_md(ctx, md) == 1;
    } else if (ok && a->digest != NULL) {
        /* Without a digest, PSS would select SHA-1, which a policy may forbid for signatures. */
        ok = EVP_PKEY_CTX_set_signature_md(ctx, md) == 1 &&
             EVP_PKEY_CTX_set_rsa_padding(ctx, a->scheme == KL_SCHEME_PSS
                                                   ? RSA_PKCS1_PSS_PADDING
                                                   : RSA_PKCS1_PADDING) == 1 &&
             (a->scheme != KL_SCHEME_PSS ||
              EVP_PKEY_CTX_set_rsa_pss_saltlen(ctx, RSA_PSS_SALTLEN_DIGEST) == 1);
    }
    EVP_MD_free(md);
    return ok;
}

/* Derives the substitute plaintext for implicit rejection. It depends only on the key and the
 * ciphertext. */
static bool make_up(struct kl_pkey *key, struct kl_bytes cipher_text, uint8_t *out, size_t n)
{
    static const char label[] = "kluis rsa1_5";
    BIGNUM *d = NULL;
    uint8_t *secret = kl_private_alloc(RSA_BYTES_MAX);
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    uint8_t sum[32];
    const struct kl_bytes seed =
        key->holder != NULL ? key->holder->secret : kl_bytes_of(secret, RSA_BYTES_MAX);
    bool ok =
        secret != NULL && ctx != NULL &&
        (key->holder != NULL || (EVP_PKEY_get_bn_param(key->evp, OSSL_PKEY_PARAM_RSA_D, &d) == 1 &&
                                 BN_bn2binpad(d, secret, RSA_BYTES_MAX) == RSA_BYTES_MAX));

    for (size_t at = 0; ok && at < n; at += sizeof sum) {
        uint8_t number = (uint8_t)(at / sizeof sum);
        size_t part = n - at < sizeof sum ? n - at : sizeof sum;

        ok = EVP_DigestInit_ex(ctx, EVP_sha256(), NULL) == 1 &&
             EVP_DigestUpdate(ctx, label, sizeof label) == 1 &&
             EVP_DigestUpdate(ctx, seed.ptr, seed.len) == 1 &&
             EVP_DigestUpdate(ctx, &number, 1) == 1 &&
             EVP_DigestUpdate(ctx, cipher_text.ptr, cipher_text.len) == 1 &&
             EVP_DigestFinal_ex(ctx, sum, NULL) == 1;
        memcpy(out + at, sum, part);
    }
    BN_clear_free(d);
    kl_private_free(secret, RSA_BYTES_MAX);
    EVP_MD_CTX_free(ctx);
    kl_wipe(sum, sizeof sum);
    return ok;
}

/* Returns all ones if a < b, else 0; both must be below 2^31. This function and the next two do not
 * branch on secret data. */
static uint32_t mask_less(uint32_t a, uint32_t b)
{
    return 0 - ((a - b) >> 31);
}

static uint32_t mask_zero(uint32_t a)
{
    return ~(0 - ((a | (0 - a)) >> 31));
}

/*
 * Removes the PKCS#1 v1.5 padding (0, 2, nonzero bytes, 0) from an n-byte block and returns the
 * message length. The message, or the substitute if the padding is invalid, is at the end of the
 * block.
 */
static size_t unpad(uint8_t *block, const uint8_t *made_up, uint32_t n)
{
    const uint32_t longest = n - 11;
    const uint32_t drawn = (uint32_t)made_up[n] << 8 | made_up[n + 1];
    uint32_t good = mask_zero(block[0]) & mask_zero(block[1] ^ 2u);
    uint32_t zero_at = 0;
    uint32_t found = 0;
    uint32_t length;

    for (uint32_t i = 2; i < n; i++) {
        uint32_t first = mask_zero(block[i]) & ~found;

        zero_at |= first & i;
        found |= first;
    }
    good &= found & ~mask_less(zero_at, 10);
    for (uint32_t i = 0; i < n; i++) {
        block[i] = (uint8_t)((block[i] & good) | (made_up[i] & ~good));
    }
    length = ((n - 1 - zero_at) & good) | (drawn % (longest + 1) & ~good);
    return length;
}

static enum kl_status decrypt_pkcs1(struct kl_pkey *key, EVP_PKEY_CTX *ctx, struct kl_bytes value,
                                    struct kl_buf *out)
{
    const size_t n = key->part->bits / 8;
    uint8_t *block = kl_private_alloc(RSA_BYTES_MAX);
    uint8_t *made_up = kl_private_alloc(RSA_BYTES_MAX + 2);
    size_t len = RSA_BYTES_MAX;
    enum kl_status st = KL_CRYPTO;

    if (block == NULL || made_up == NULL) {
        st = KL_NO_MEMORY;
    } else if (!make_up(key, value, made_up, n + 2)) {
        st = KL_CRYPTO;
    } else if (key->holder != NULL) {
        st = kl_held_raw(key, value, block);
    } else if (EVP_PKEY_CTX_set_rsa_padding(ctx, RSA_NO_PADDING) == 1 &&
               EVP_PKEY_decrypt(ctx, block, &len, value.ptr, value.len) == 1 && len == n) {
        st = KL_OK;
    }
    if (st == KL_OK) {
        len = unpad(block, made_up, (uint32_t)n);
        st = kl_buf_put(out, block + n - len, len);
    }
    kl_private_free(block, RSA_BYTES_MAX);
    kl_private_free(made_up, RSA_BYTES_MAX + 2);
    return st;
}

static enum kl_status encrypt_rsa(EVP_PKEY_CTX *ctx, const struct kl_algorithm *a, size_t n,
                                  struct kl_bytes value, struct kl_buf *out, struct kl_flaw *flaw)
{
    const size_t longest = a->scheme == KL_SCHEME_OAEP ? n - 2 * a->size - 2 : n - 11;
    size_t len = n;
    uint8_t *to = NULL;
    enum kl_status st;

    if (value.len > longest) {
        return kl_flaw(flaw, KL_TOO_LARGE, "value",
                       "the value must have at most %zu bytes with %s and this key; encrypt larger "
                       "data with a separate key and wrap that key",
                       longest, a->name);
    }
    st = kl_buf_grow(out, n, &to);
    if (st != KL_OK) {
        return st;
    }
    return EVP_PKEY_encrypt_init(ctx) == 1 && set_padding(ctx, a) &&
                   EVP_PKEY_encrypt(ctx, to, &len, value.ptr, value.len) == 1
               ? KL_OK
               : KL_CRYPTO;
}

static enum kl_status decrypt_oaep(EVP_PKEY_CTX *ctx, const struct kl_algorithm *a,
                                   struct kl_bytes value, struct kl_buf *out, struct kl_flaw *flaw)
{
    uint8_t *plain = kl_private_alloc(RSA_BYTES_MAX);
    size_t len = RSA_BYTES_MAX;
    enum kl_status st = plain == NULL ? KL_NO_MEMORY : KL_CRYPTO;

    if (plain != NULL && set_padding(ctx, a)) {
        st = EVP_PKEY_decrypt(ctx, plain, &len, value.ptr, value.len) == 1
                 ? kl_buf_put(out, plain, len)
                 : does_not_open(flaw);
    }
    kl_private_free(plain, RSA_BYTES_MAX);
    return st;
}

static enum kl_status crypt_rsa(struct kl_pkey *key, const struct kl_algorithm *a, bool seal,
                                struct kl_bytes value, struct kl_buf *out, struct kl_flaw *flaw)
{
    const size_t n = key->part->bits / 8;
    EVP_PKEY_CTX *ctx;
    enum kl_status st;

    if (!seal && value.len != n) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "value",
                       "the ciphertext must have %zu bytes, the size of the key", n);
    }
    if (!seal && key->part->n.len == n &&
        memcmp(value.ptr, key->part->n.data, n) >= 0) { /* not secret */
        return does_not_open(flaw);
    }
    if (!seal && key->holder != NULL) {
        st = a->scheme == KL_SCHEME_PKCS1 ? decrypt_pkcs1(key, NULL, value, out)
                                          : kl_held_oaep(key, a->size, value, out);
        return st == KL_INVALID_ARGUMENT ? does_not_open(flaw) : st;
    }
    ctx = EVP_PKEY_CTX_new_from_pkey(NULL, key->evp, NULL);
    if (ctx == NULL) {
        return KL_NO_MEMORY;
    }
    if (seal) {
        st = encrypt_rsa(ctx, a, n, value, out, flaw);
    } else if (EVP_PKEY_decrypt_init(ctx) != 1) {
        st = KL_CRYPTO;
    } else {
        st = a->scheme == KL_SCHEME_PKCS1 ? decrypt_pkcs1(key, ctx, value, out)
                                          : decrypt_oaep(ctx, a, value, out, flaw);
    }
    EVP_PKEY_CTX_free(ctx);
    return st;
}

/* ---- AES ---- */

/* Validates the IV, tag, additional data and value length for an AES algorithm, before the key is
 * used. */
static enum kl_status check_input(const struct kl_algorithm *a, bool seal,
                                  const struct kl_cipher_text *in, struct kl_flaw *flaw)
{
    if (a->scheme != KL_SCHEME_GCM && in->aad.len != 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "aad",
                       "%s does not accept additional authenticated data", a->name);
    }
    if ((a->scheme != KL_SCHEME_GCM || seal) && in->tag.len != 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "tag",
                       seal ? "a tag must not be given when encrypting"
                            : "this algorithm does not use a tag");
    }
    if (a->scheme == KL_SCHEME_GCM && seal) {
        return in->iv.len == 0 ? KL_OK
                               : kl_flaw(flaw, KL_INVALID_ARGUMENT, "iv",
                                         "an IV must not be given: the server generates it, so "
                                         "that it is never reused");
    }
    if (a->scheme == KL_SCHEME_GCM && in->tag.len != GCM_TAG) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "tag", "the tag must have %d bytes", GCM_TAG);
    }
    if (a->scheme == KL_SCHEME_KEY_WRAP) {
        size_t least = seal ? 16 : 24;

        return in->iv.len != 0
                   ? kl_flaw(flaw, KL_INVALID_ARGUMENT, "iv", "%s does not use an IV", a->name)
               : in->value.len % 8 != 0 || in->value.len < least
                   ? kl_flaw(flaw, KL_INVALID_ARGUMENT, "value",
                             "the value must have at least %zu bytes, and its length must be a "
                             "multiple of 8",
                             least)
                   : KL_OK;
    }
    if (in->iv.len != (a->scheme == KL_SCHEME_GCM ? GCM_IV : BLOCK)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "iv", "the IV must have %d bytes%s",
                       a->scheme == KL_SCHEME_GCM ? GCM_IV : BLOCK,
                       seal ? " and be chosen at random for every encryption" : "");
    }
    if ((a->scheme == KL_SCHEME_CBC || !seal) && a->scheme != KL_SCHEME_GCM &&
        in->value.len % BLOCK != 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "value",
                       "the length of the value must be a multiple of %d bytes with %s", BLOCK,
                       a->name);
    }
    return KL_OK;
}

static bool start_aes(EVP_CIPHER_CTX *ctx, const struct kl_algorithm *a, const uint8_t *key,
                      const uint8_t *iv, bool seal)
{
    EVP_CIPHER *cipher = EVP_CIPHER_fetch(NULL, a->digest, NULL);
    bool ok;

    EVP_CIPHER_CTX_set_flags(ctx, EVP_CIPHER_CTX_FLAG_WRAP_ALLOW);
    ok = cipher != NULL && EVP_CipherInit_ex2(ctx, cipher, key, iv, seal, NULL) == 1 &&
         EVP_CIPHER_CTX_set_padding(ctx, a->scheme == KL_SCHEME_CBC_PAD) == 1;
    EVP_CIPHER_free(cipher);
    return ok;
}

static bool run_aes(EVP_CIPHER_CTX *ctx, const struct kl_algorithm *a, bool seal,
                    const struct kl_cipher_text *in, struct kl_cipher_out *out, uint8_t *to,
                    size_t *n)
{
    uint8_t tag[GCM_TAG];
    int first = 0;
    int last = 0;

    if (a->scheme == KL_SCHEME_GCM && !seal) {
        memcpy(tag, in->tag.ptr, GCM_TAG);
        if (EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_SET_TAG, GCM_TAG, tag) != 1) {
            return false;
        }
    }
    if ((in->aad.len != 0 &&
         EVP_CipherUpdate(ctx, NULL, &first, in->aad.ptr, (int)in->aad.len) != 1) ||
        (in->value.len != 0 &&
         EVP_CipherUpdate(ctx, to, &first, in->value.ptr, (int)in->value.len) != 1)) {
        return false;
    }
    first = in->value.len == 0 ? 0 : first;
    if (EVP_CipherFinal_ex(ctx, to + first, &last) != 1) {
        return false;
    }
    *n = (size_t)first + (size_t)last;
    if (a->scheme == KL_SCHEME_GCM && seal) {
        out->tag_len = GCM_TAG;
        return EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_GET_TAG, GCM_TAG, out->tag) == 1;
    }
    return true;
}

/* Runs an AES operation in the HSM, which expects the GCM tag at the end of the ciphertext. */
static enum kl_status hold_aes(struct kl_pkey *key, const struct kl_algorithm *a, bool seal,
                               const struct kl_cipher_text *in, struct kl_cipher_out *out)
{
    const size_t before = out->value.len;
    struct kl_buf whole = KL_BUF(in->value.len + in->tag.len);
    struct kl_primitive what = {.operation = seal ? KL_KEY_ENCRYPT : KL_KEY_DECRYPT,
                                .scheme = a->scheme,
                                .iv = out->iv_len != 0 ? kl_bytes_of(out->iv, out->iv_len) : in->iv,
                                .iv_used = out->iv_len != 0 ? out->iv : NULL,
                                .aad = in->aad};
    enum kl_status st = kl_buf_put(&whole, in->value.ptr, in->value.len);

    st = st == KL_OK ? kl_buf_put(&whole, in->tag.ptr, in->tag.len) : st;
    what.value = kl_buf_bytes(&whole);
    if (st == KL_OK && whole.len == 0 && a->scheme == KL_SCHEME_CBC_PAD && !seal) {
        /* An empty ciphertext has no padding. Reject it here, because modules differ on this
         * case. */
        st = KL_INVALID_ARGUMENT;
    }
    st = st == KL_OK ? key->holder->run(key->holder->ctx, &what, &out->value) : st;
    kl_buf_wipe(&whole);
    if (st != KL_OK || !seal || a->scheme != KL_SCHEME_GCM) {
        return st;
    }
    if (out->value.len != before + in->value.len + GCM_TAG) {
        return KL_CRYPTO;
    }
    out->value.len -= GCM_TAG;
    out->tag_len = GCM_TAG;
    memcpy(out->tag, out->value.ptr + out->value.len, GCM_TAG);
    return KL_OK;
}

static enum kl_status crypt_aes(struct kl_pkey *key, const struct kl_algorithm *a, bool seal,
                                const struct kl_cipher_text *in, struct kl_cipher_out *out,
                                struct kl_flaw *flaw)
{
    const uint8_t *iv = in->iv.len == 0 ? NULL : in->iv.ptr;
    const size_t before = out->value.len;
    EVP_CIPHER_CTX *ctx;
    uint8_t *to = NULL;
    size_t n = 0;
    enum kl_status st = check_input(a, seal, in, flaw);

    if (st == KL_OK && a->scheme == KL_SCHEME_GCM && seal) {
        out->iv_len = GCM_IV;
        iv = out->iv;
        st = RAND_bytes(out->iv, GCM_IV) == 1 ? KL_OK : KL_CRYPTO;
    }
    if (st == KL_OK && key->holder != NULL) {
        st = hold_aes(key, a, seal, in, out);
        return st == KL_INVALID_ARGUMENT ? does_not_open(flaw) : st;
    }
    if (st == KL_OK) {
        st = kl_buf_grow(&out->value, in->value.len + 2 * (size_t)BLOCK, &to);
    }
    if (st != KL_OK) {
        return st;
    }
    ctx = EVP_CIPHER_CTX_new();
    if (ctx == NULL || !start_aes(ctx, a, key->bytes, iv, seal)) {
        st = ctx == NULL ? KL_NO_MEMORY : KL_CRYPTO;
    } else if (!run_aes(ctx, a, seal, in, out, to, &n)) {
        st = seal ? KL_CRYPTO : does_not_open(flaw);
        n = 0;
    }
    EVP_CIPHER_CTX_free(ctx);
    /* Wipe the unused bytes, including the output of a failed decryption. */
    kl_wipe(to + n, in->value.len + 2 * (size_t)BLOCK - n);
    out->value.len = before + n;
    return st;
}

enum kl_status kl_pkey_crypt(struct kl_pkey *key, const struct kl_algorithm *algorithm,
                             enum kl_key_operation operation, const struct kl_cipher_text *in,
                             struct kl_cipher_out *out, struct kl_flaw *flaw)
{
    const bool seal = operation == KL_KEY_ENCRYPT || operation == KL_KEY_WRAP;
    const size_t longest = seal ? KL_KEY_DATA_MAX : KL_KEY_SEALED_MAX;
    enum kl_status st;

    if (in->value.len > longest || in->aad.len > KL_KEY_DATA_MAX) {
        return in->value.len > longest
                   ? kl_flaw(flaw, KL_TOO_LARGE, "value", "the value must have at most %zu bytes",
                             longest)
                   : kl_flaw(flaw, KL_TOO_LARGE, "aad",
                             "the additional authenticated data must have at most %d bytes",
                             KL_KEY_DATA_MAX);
    }
    if (algorithm->type == KL_KEY_RSA && (in->iv.len | in->aad.len | in->tag.len) != 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT,
                       in->iv.len != 0    ? "iv"
                       : in->aad.len != 0 ? "aad"
                                          : "tag",
                       "%s does not use this parameter", algorithm->name);
    }
    kl_private_enter();
    st = algorithm->type == KL_KEY_RSA
             ? crypt_rsa(key, algorithm, seal, in->value, &out->value, flaw)
             : crypt_aes(key, algorithm, seal, in, out, flaw);
    ERR_clear_error();
    kl_private_leave();
    return kl_private_status(st);
}

/* ---- signatures ---- */

static enum kl_status check_digest(const struct kl_algorithm *a, struct kl_bytes digest,
                                   struct kl_flaw *flaw)
{
    return digest.len == a->size
               ? KL_OK
               : kl_flaw(
                     flaw, KL_INVALID_ARGUMENT, "digest",
                     "the digest must have %u bytes with %s: it is the SHA-%u of the data to sign",
                     a->size, a->name, a->size * 8);
}

/* Converts a DER ECDSA signature to r and s, each padded to `half` bytes. */
static bool fix_length(const uint8_t *der, size_t len, uint8_t *out, size_t half)
{
    ECDSA_SIG *sig = d2i_ECDSA_SIG(NULL, &der, (long)len);
    bool ok = sig != NULL && BN_bn2binpad(ECDSA_SIG_get0_r(sig), out, (int)half) == (int)half &&
              BN_bn2binpad(ECDSA_SIG_get0_s(sig), out + half, (int)half) == (int)half;

    ECDSA_SIG_free(sig);
    return ok;
}

static bool to_der(struct kl_bytes signature, uint8_t **out, size_t *len)
{
    const int half = (int)signature.len / 2;
    ECDSA_SIG *sig = ECDSA_SIG_new();
    BIGNUM *r = BN_bin2bn(signature.ptr, half, NULL);
    BIGNUM *s = BN_bin2bn(signature.ptr + half, half, NULL);
    int n = -1;

    if (sig != NULL && r != NULL && s != NULL && ECDSA_SIG_set0(sig, r, s) == 1) {
        r = s = NULL;
        n = i2d_ECDSA_SIG(sig, out);
    }
    BN_free(r);
    BN_free(s);
    ECDSA_SIG_free(sig);
    *len = n > 0 ? (size_t)n : 0;
    return n > 0;
}

static size_t signature_len(const struct kl_pkey *key)
{
    return key->part->type == KL_KEY_RSA ? key->part->bits / 8
                                         : 2 * (((size_t)key->part->bits + 7) / 8);
}

static enum kl_status hold_sign(struct kl_pkey *key, const struct kl_algorithm *a,
                                struct kl_bytes digest, struct kl_buf *out)
{
    const struct kl_primitive what = {
        .operation = KL_KEY_SIGN, .scheme = a->scheme, .digest_len = a->size, .value = digest};
    const size_t before = out->len;
    enum kl_status st = key->holder->run(key->holder->ctx, &what, out);

    if (st == KL_OK && out->len != before + signature_len(key)) {
        out->len = before;
        st = KL_CRYPTO;
    }
    return st;
}

/* Returns a context that is ready to sign, or NULL. An EC key has only one algorithm, and OpenSSL
 * draws a new nonce for each signature, so its context can be used again. */
static EVP_PKEY_CTX *take_signer(struct kl_pkey *key, const struct kl_algorithm *algorithm)
{
    EVP_PKEY_CTX *ctx = NULL;

    for (size_t i = 0; i < KL_PKEY_SIGNERS && ctx == NULL; i++) {
        ctx = atomic_exchange(&key->signers[i], NULL);
    }
    if (ctx != NULL) {
        return ctx;
    }
    ctx = EVP_PKEY_CTX_new_from_pkey(NULL, key->evp, NULL);
    if (ctx != NULL && (EVP_PKEY_sign_init(ctx) != 1 || !set_padding(ctx, algorithm))) {
        EVP_PKEY_CTX_free(ctx);
        return NULL;
    }
    return ctx;
}

enum kl_status kl_pkey_sign(struct kl_pkey *key, const struct kl_algorithm *algorithm,
                            struct kl_bytes digest, struct kl_buf *out, struct kl_flaw *flaw)
{
    uint8_t raw[RSA_BYTES_MAX];
    size_t raw_len = sizeof raw;
    EVP_PKEY_CTX *ctx = NULL;
    uint8_t *to = NULL;
    enum kl_status st = check_digest(algorithm, digest, flaw);

    if (st == KL_OK && key->holder != NULL) {
        return hold_sign(key, algorithm, digest, out);
    }
    if (st == KL_OK) {
        st = kl_buf_grow(out, signature_len(key), &to);
    }
    if (st != KL_OK) {
        return st;
    }
    kl_private_enter();
    ctx = take_signer(key, algorithm);
    if (ctx == NULL || EVP_PKEY_sign(ctx, raw, &raw_len, digest.ptr, digest.len) != 1) {
        st = KL_CRYPTO;
    } else if (algorithm->scheme == KL_SCHEME_ECDSA) {
        st = fix_length(raw, raw_len, to, signature_len(key) / 2) ? KL_OK : KL_CRYPTO;
    } else {
        memcpy(to, raw, raw_len);
    }
    if (st == KL_OK && algorithm->scheme == KL_SCHEME_ECDSA) {
        for (size_t i = 0; i < KL_PKEY_SIGNERS && ctx != NULL; i++) {
            ctx = atomic_exchange(&key->signers[i], ctx);
        }
    }
    EVP_PKEY_CTX_free(ctx);
    if (ERR_peek_error() != 0) { /* Clearing costs much more than looking. */
        ERR_clear_error();
    }
    kl_private_leave();
    if (st != KL_OK) {
        out->len -= signature_len(key);
    }
    return kl_private_status(st);
}

enum kl_status kl_pkey_verify(struct kl_pkey *key, const struct kl_algorithm *algorithm,
                              struct kl_bytes digest, struct kl_bytes signature, bool *valid,
                              struct kl_flaw *flaw)
{
    EVP_PKEY_CTX *ctx = NULL;
    uint8_t *der = NULL;
    enum kl_status st = check_digest(algorithm, digest, flaw);

    *valid = false;
    if (st != KL_OK || signature.len != signature_len(key)) {
        return st;
    }
    if (algorithm->scheme == KL_SCHEME_ECDSA && !to_der(signature, &der, &signature.len)) {
        return KL_NO_MEMORY;
    }
    signature.ptr = der == NULL ? signature.ptr : der;
    ctx = EVP_PKEY_CTX_new_from_pkey(NULL, key->evp, NULL);
    if (ctx == NULL || EVP_PKEY_verify_init(ctx) != 1 || !set_padding(ctx, algorithm)) {
        st = KL_CRYPTO;
    } else {
        *valid = EVP_PKEY_verify(ctx, signature.ptr, signature.len, digest.ptr, digest.len) == 1;
    }
    EVP_PKEY_CTX_free(ctx);
    OPENSSL_free(der);
    ERR_clear_error();
    return st;
}
