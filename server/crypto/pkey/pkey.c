/* Validates key parameters, generates keys, and converts them to and from their stored form. */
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
#include <openssl/x509.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum { RSA_BITS = 2048, OCT_BITS = 256, PUBLIC_EXPONENT = 65537 };

enum kl_status kl_flaw(struct kl_flaw *flaw, enum kl_status status, const char *field,
                       const char *format, ...)
{
    va_list args;

    (void)snprintf(flaw->field, sizeof flaw->field, "%s", field);
    va_start(args, format);
    (void)vsnprintf(flaw->limit, sizeof flaw->limit, format, args);
    va_end(args);
    return status;
}

static const struct {
    const char *group;
    int nid;
} curves[] = {
    [KL_CURVE_NONE] = {"", NID_undef},
    [KL_CURVE_P256] = {"P-256", NID_X9_62_prime256v1},
    [KL_CURVE_P384] = {"P-384", NID_secp384r1},
    [KL_CURVE_P521] = {"P-521", NID_secp521r1},
    [KL_CURVE_P256K] = {"secp256k1", NID_secp256k1},
};
enum { CURVES = sizeof curves / sizeof curves[0] };

const char *kl_curve_group(uint32_t curve)
{
    return curves[curve < CURVES ? curve : KL_CURVE_NONE].group;
}

int kl_curve_nid(uint32_t curve)
{
    return curves[curve < CURVES ? curve : KL_CURVE_NONE].nid;
}

/* ---- supported types and sizes ---- */

bool kl_rsa_bits_fit(uint32_t bits)
{
    return bits == 2048 || bits == 3072 || bits == 4096;
}

static bool oct_bits_fit(uint32_t bits)
{
    return bits == 128 || bits == 192 || bits == 256;
}

enum kl_status kl_curve_allowed(uint32_t curve, struct kl_flaw *flaw)
{
    return curve == KL_CURVE_P256K && kl_fips_only()
               ? kl_flaw(flaw, KL_INVALID_ARGUMENT, "curve",
                         KL_FIPS_FORBIDS "the curve P-256K; use a key on P-256, P-384 or P-521")
               : KL_OK;
}

enum kl_status kl_pkey_check(Kluis__Store__KeyPart *wanted, struct kl_flaw *flaw)
{
    if ((wanted->type == KL_KEY_RSA || wanted->type == KL_KEY_OCT) &&
        wanted->curve != KL_CURVE_NONE) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "curve",
                       "an %s key has no curve; omit the curve, or set the key type to EC",
                       kl_key_type_name(wanted->type));
    }
    switch (wanted->type) {
    case KL_KEY_RSA:
        wanted->bits = wanted->bits == 0 ? RSA_BITS : wanted->bits;
        return kl_rsa_bits_fit(wanted->bits)
                   ? KL_OK
                   : kl_flaw(flaw, KL_INVALID_ARGUMENT, "key_size",
                             "the size of an RSA key must be 2048, 3072 or 4096 bits");
    case KL_KEY_OCT:
        wanted->bits = wanted->bits == 0 ? OCT_BITS : wanted->bits;
        return oct_bits_fit(wanted->bits)
                   ? KL_OK
                   : kl_flaw(flaw, KL_INVALID_ARGUMENT, "key_size",
                             "the size of an oct key must be 128, 192 or 256 bits");
    case KL_KEY_EC:
        wanted->curve = wanted->curve == KL_CURVE_NONE ? KL_CURVE_P256 : wanted->curve;
        if (wanted->bits != 0 &&
            wanted->bits != kl_key_curve_bits((enum kl_key_curve)wanted->curve)) {
            return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key_size",
                           "the size of an EC key is determined by its curve; omit the size, and "
                           "name the curve, such as P-384");
        }
        wanted->bits = kl_key_curve_bits((enum kl_key_curve)wanted->curve);
        return kl_curve_allowed(wanted->curve, flaw);
    default:
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key_type",
                       "the key type must be RSA, EC or oct");
    }
}

/* ---- public parts ---- */

static enum kl_status copy_number(const EVP_PKEY *evp, const char *param, size_t len,
                                  ProtobufCBinaryData *out)
{
    BIGNUM *n = NULL;
    enum kl_status st = KL_CRYPTO;

    if (EVP_PKEY_get_bn_param(evp, param, &n) != 1) {
        return KL_CRYPTO;
    }
    len = len == 0 ? (size_t)BN_num_bytes(n) : len;
    out->data = kl_malloc(len);
    if (out->data == NULL) {
        st = KL_NO_MEMORY;
    } else if (BN_bn2binpad(n, out->data, (int)len) == (int)len) {
        out->len = len;
        st = KL_OK;
    }
    BN_free(n);
    return st;
}

static enum kl_key_curve curve_of(const EVP_PKEY *evp)
{
    char group[64] = "";
    enum kl_key_curve c = KL_CURVE_P256K;

    if (EVP_PKEY_get_group_name(evp, group, sizeof group, NULL) != 1) {
        return KL_CURVE_NONE;
    }
    while (c != KL_CURVE_NONE && kl_curve_nid(c) != OBJ_sn2nid(group)) {
        c--;
    }
    return c;
}

static enum kl_status fill_rsa(const EVP_PKEY *evp, Kluis__Store__KeyPart *part,
                               struct kl_flaw *flaw)
{
    enum kl_status st;

    part->type = KL_KEY_RSA;
    part->bits = (uint32_t)EVP_PKEY_get_bits(evp);
    if (!kl_rsa_bits_fit(part->bits)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "an RSA key must have 2048, 3072 or 4096 bits, but this one has %u",
                       part->bits);
    }
    st = copy_number(evp, OSSL_PKEY_PARAM_RSA_N, 0, &part->n);
    return st == KL_OK ? copy_number(evp, OSSL_PKEY_PARAM_RSA_E, 0, &part->e) : st;
}

static enum kl_status fill_ec(const EVP_PKEY *evp, Kluis__Store__KeyPart *part,
                              struct kl_flaw *flaw)
{
    enum kl_status st;
    size_t len;

    part->type = KL_KEY_EC;
    part->curve = curve_of(evp);
    if (part->curve == KL_CURVE_NONE) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the key must be on the curve P-256, P-384, P-521 or P-256K");
    }
    part->bits = kl_key_curve_bits((enum kl_key_curve)part->curve);
    len = (part->bits + 7) / 8;
    st = copy_number(evp, OSSL_PKEY_PARAM_EC_PUB_X, len, &part->x);
    return st == KL_OK ? copy_number(evp, OSSL_PKEY_PARAM_EC_PUB_Y, len, &part->y) : st;
}

static struct kl_pkey *new_key(void)
{
    struct kl_pkey *key = kl_calloc(1, sizeof *key);

    if (key != NULL) {
        atomic_init(&key->refs, 1);
        key->part = kl_malloc(sizeof *key->part);
        if (key->part == NULL) {
            kl_free(key);
            return NULL;
        }
        kluis__store__key_part__init(key->part);
    }
    return key;
}

enum kl_status kl_other_type(struct kl_flaw *flaw, const char *field)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, field,
                   "the key must be an RSA or EC key; other types are not supported");
}

enum kl_status kl_pkey_take(EVP_PKEY *evp, struct kl_pkey **out, struct kl_flaw *flaw)
{
    struct kl_pkey *key = new_key();
    enum kl_status st;

    if (key == NULL) {
        EVP_PKEY_free(evp);
        return KL_NO_MEMORY;
    }
    key->evp = evp;
    switch (EVP_PKEY_get_base_id(evp)) {
    case EVP_PKEY_RSA:
        st = fill_rsa(evp, key->part, flaw);
        break;
    case EVP_PKEY_EC:
        st = fill_ec(evp, key->part, flaw);
        break;
    default:
        st = kl_other_type(flaw, "key");
    }
    if (st != KL_OK) {
        kl_pkey_free(key);
        return st != KL_CRYPTO ? st
                               : kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                                         "the key is incomplete: its public part is missing");
    }
    *out = key;
    return KL_OK;
}

enum kl_status kl_pkey_take_bytes(struct kl_bytes bytes, struct kl_pkey **out, struct kl_flaw *flaw)
{
    struct kl_pkey *key;

    if (bytes.len > 256 || !oct_bits_fit((uint32_t)bytes.len * 8)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "k",
                       "a symmetric key must have 16, 24 or 32 bytes");
    }
    key = new_key();
    if (key == NULL) {
        return KL_NO_MEMORY;
    }
    key->part->type = KL_KEY_OCT;
    key->part->bits = (uint32_t)bytes.len * 8;
    key->bytes = kl_private_alloc(bytes.len);
    if (key->bytes == NULL) {
        kl_pkey_free(key);
        return KL_NO_MEMORY;
    }
    memcpy(key->bytes, bytes.ptr, bytes.len);
    *out = key;
    return KL_OK;
}

enum kl_status kl_pkey_take_size(uint32_t bits, struct kl_pkey **out, struct kl_flaw *flaw)
{
    struct kl_pkey *key;

    if (!oct_bits_fit(bits)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "an AES key must have 128, 192 or 256 bits");
    }
    key = new_key();
    if (key == NULL) {
        return KL_NO_MEMORY;
    }
    key->part->type = KL_KEY_OCT;
    key->part->bits = bits;
    *out = key;
    return KL_OK;
}

struct kl_pkey *kl_pkey_ref(struct kl_pkey *key)
{
    atomic_fetch_add(&key->refs, 1);
    return key;
}

void kl_pkey_free(struct kl_pkey *key)
{
    if (key == NULL || atomic_fetch_sub(&key->refs, 1) != 1) {
        return;
    }
    for (size_t i = 0; i < KL_PKEY_SIGNERS; i++) {
        EVP_PKEY_CTX_free(atomic_load(&key->signers[i]));
    }
    EVP_PKEY_free(key->evp);
    kl_private_free(key->bytes, key->part->bits / 8);
    kl_pb_wipe_free(&key->part->base, &kl_pb_allocator);
    kl_free(key);
}

const Kluis__Store__KeyPart *kl_pkey_public(const struct kl_pkey *key)
{
    return key->part;
}

static bool data_eq(ProtobufCBinaryData a, ProtobufCBinaryData b)
{
    return kl_bytes_eq(kl_bytes_of(a.data, a.len), kl_bytes_of(b.data, b.len));
}

bool kl_key_part_eq(const Kluis__Store__KeyPart *a, const Kluis__Store__KeyPart *b)
{
    return a->type == b->type && a->curve == b->curve && a->bits == b->bits &&
           data_eq(a->n, b->n) && data_eq(a->e, b->e) && data_eq(a->x, b->x) && data_eq(a->y, b->y);
}

/* ---- key generation ---- */

struct watch {
    bool (*proceed)(void *arg);
    void *arg;
    bool stopped;
};

/* OpenSSL calls this between prime candidates. Returning 0 cancels the key generation. */
static int watched(EVP_PKEY_CTX *ctx)
{
    struct watch *w = EVP_PKEY_CTX_get_app_data(ctx);

    w->stopped = w->stopped || (w->proceed != NULL && !w->proceed(w->arg));
    return w->stopped ? 0 : 1;
}

static EVP_PKEY *generate(const Kluis__Store__KeyPart *wanted, struct watch *watch)
{
    bool rsa = wanted->type == KL_KEY_RSA;
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new_from_name(NULL, rsa ? "RSA" : "EC", NULL);
    EVP_PKEY *evp = NULL;

    if (ctx != NULL && EVP_PKEY_keygen_init(ctx) == 1 &&
        (rsa ? EVP_PKEY_CTX_set_rsa_keygen_bits(ctx, (int)wanted->bits)
             : EVP_PKEY_CTX_set_group_name(ctx, kl_curve_group(wanted->curve))) == 1) {
        EVP_PKEY_CTX_set_app_data(ctx, watch);
        EVP_PKEY_CTX_set_cb(ctx, watched);
        (void)EVP_PKEY_generate(ctx, &evp);
    }
    EVP_PKEY_CTX_free(ctx);
    return evp;
}

static enum kl_status new_bytes(const Kluis__Store__KeyPart *wanted, struct kl_pkey **out)
{
    const size_t n = wanted->bits / 8;
    uint8_t *bytes = kl_private_alloc(n);
    enum kl_status st = bytes == NULL ? KL_NO_MEMORY : KL_CRYPTO;
    struct kl_flaw flaw = {.field = ""};

    if (bytes != NULL && RAND_priv_bytes(bytes, (int)n) == 1) {
        st = kl_pkey_take_bytes(kl_bytes_of(bytes, n), out, &flaw);
    }
    kl_private_free(bytes, n);
    return st;
}

enum kl_status kl_pkey_new(const Kluis__Store__KeyPart *wanted, bool (*proceed)(void *arg),
                           void *arg, struct kl_pkey **out)
{
    struct watch watch = {.proceed = proceed, .arg = arg};
    struct kl_flaw flaw;
    enum kl_status st = KL_CRYPTO;
    EVP_PKEY *evp;

    if (wanted->type == KL_KEY_OCT) {
        return new_bytes(wanted, out);
    }
    kl_private_enter();
    evp = generate(wanted, &watch);
    if (evp != NULL) {
        st = kl_pkey_take(evp, out, &flaw);
    }
    ERR_clear_error();
    kl_private_leave();
    return watch.stopped ? KL_CANCELLED : st;
}

/* ---- the stored form ---- */

enum kl_status kl_pkey_pack(const struct kl_pkey *key, uint8_t **out, size_t *n)
{
    PKCS8_PRIV_KEY_INFO *info = NULL;
    uint8_t *bytes = NULL;
    uint8_t *to;
    int len = key->bytes != NULL ? (int)key->part->bits / 8 : 0;

    kl_private_enter();
    if (key->bytes == NULL) {
        info = EVP_PKEY2PKCS8(key->evp);
        len = info == NULL ? 0 : i2d_PKCS8_PRIV_KEY_INFO(info, NULL);
    }
    bytes = len <= 0 ? NULL : kl_private_alloc((size_t)len);
    to = bytes;
    if (bytes != NULL && info != NULL) {
        (void)i2d_PKCS8_PRIV_KEY_INFO(info, &to);
    } else if (bytes != NULL) {
        memcpy(bytes, key->bytes, (size_t)len);
    }
    PKCS8_PRIV_KEY_INFO_free(info);
    ERR_clear_error();
    kl_private_leave();
    if (bytes == NULL) {
        return KL_NO_MEMORY;
    }
    *out = bytes;
    *n = (size_t)len;
    return KL_OK;
}

enum kl_status kl_pkey_unpack(struct kl_bytes packed, uint32_t type, struct kl_pkey **out)
{
    PKCS8_PRIV_KEY_INFO *info;
    const uint8_t *p = packed.ptr;
    struct kl_flaw flaw;
    enum kl_status st = KL_CORRUPT;
    EVP_PKEY *evp = NULL;

    if (type == KL_KEY_OCT) {
        st = kl_pkey_take_bytes(packed, out, &flaw);
        return st == KL_INVALID_ARGUMENT ? KL_CORRUPT : st;
    }
    kl_private_enter();
    info = d2i_PKCS8_PRIV_KEY_INFO(NULL, &p, (long)packed.len);
    if (info != NULL) {
        evp = EVP_PKCS82PKEY(info);
    }
    if (evp != NULL) {
        st = kl_pkey_take(evp, out, &flaw);
        st = st == KL_INVALID_ARGUMENT ? KL_CORRUPT : st;
    }
    PKCS8_PRIV_KEY_INFO_free(info);
    ERR_clear_error();
    kl_private_leave();
    return kl_private_status(st);
}
