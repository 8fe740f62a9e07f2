/*
 * Parses JSON Web Keys (RFC 7517, RFC 7518). Each member is checked separately, so that an error
 * can name the invalid one. Leading zeros, p smaller than q and any member order are accepted.
 */
#include "server/crypto/pkey/impl.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/limits.h"
#include "server/crypto/private.h"

#include <jansson.h>
#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/param_build.h>
#include <string.h>
#include <strings.h>

enum {
    /* Bytes of the largest key's numbers, with room for leading zeros. */
    MEMBER_MAX = 4096 / 8 + 64,
    JWK_MAX = 16384 /* A 4096-bit RSA key takes about 3,300 bytes. */
};

/* The members of an RSA key as numbers, in the order in which they are checked. */
enum { N, E, D, P, Q, DP, DQ, QI, NUMBERS };
static const char *const names[NUMBERS] = {"n", "e", "d", "p", "q", "dp", "dq", "qi"};

/* ---- members ---- */

/* Decodes a base64url member into `room`, which holds MEMBER_MAX bytes. */
static enum kl_status member(const json_t *jwk, const char *name, uint8_t *room, size_t *n,
                             struct kl_flaw *flaw)
{
    const json_t *value = json_object_get(jwk, name);
    const char *text = json_string_value(value);

    if (value == NULL) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, name,
                       "the JSON Web Key lacks this required member");
    }
    if (text == NULL || json_string_length(value) > MEMBER_MAX / 3 * 4 ||
        !kl_base64url_decode(kl_bytes_str(text), room, n) || *n == 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, name,
                       "the member must be a base64url string of 1 to %d bytes", MEMBER_MAX);
    }
    return KL_OK;
}

static enum kl_status number(const json_t *jwk, const char *name, BIGNUM **out,
                             struct kl_flaw *flaw)
{
    uint8_t *room = kl_private_alloc(MEMBER_MAX + 3);
    size_t n = 0;
    enum kl_status st = room == NULL ? KL_NO_MEMORY : member(jwk, name, room, &n, flaw);

    if (st == KL_OK) {
        *out = BN_secure_new();
        if (*out == NULL || BN_bin2bn(room, (int)n, *out) == NULL) {
            st = KL_NO_MEMORY;
        }
    }
    kl_private_free(room, MEMBER_MAX + 3);
    return st;
}

/* ---- RSA ---- */

/* Returns true if e * d = 1 modulo (prime - 1). */
static bool is_inverse(const BIGNUM *e, const BIGNUM *d, const BIGNUM *prime, BN_CTX *ctx)
{
    BIGNUM *less = BN_CTX_get(ctx);
    BIGNUM *product = BN_CTX_get(ctx);

    return product != NULL && BN_sub(less, prime, BN_value_one()) == 1 &&
           BN_mod_mul(product, e, d, less, ctx) == 1 && BN_is_one(product);
}

/* Returns true if b = d modulo (prime - 1), as dp and dq must be. */
static bool is_remainder(BIGNUM *b, const BIGNUM *d, const BIGNUM *prime, BN_CTX *ctx)
{
    BIGNUM *less = BN_CTX_get(ctx);
    BIGNUM *right = BN_CTX_get(ctx);

    return right != NULL && BN_sub(less, prime, BN_value_one()) == 1 &&
           BN_mod(right, d, less, ctx) == 1 && BN_cmp(right, b) == 0;
}

static bool is_reciprocal(const BIGNUM *qi, const BIGNUM *q, const BIGNUM *p, BN_CTX *ctx)
{
    BIGNUM *product = BN_CTX_get(ctx);

    return product != NULL && BN_mod_mul(product, qi, q, p, ctx) == 1 && BN_is_one(product);
}

static bool is_product(const BIGNUM *n, const BIGNUM *p, const BIGNUM *q, BN_CTX *ctx)
{
    BIGNUM *product = BN_CTX_get(ctx);

    return product != NULL && BN_mul(product, p, q, ctx) == 1 && BN_cmp(product, n) == 0;
}

static enum kl_status check_rsa(BIGNUM *b[NUMBERS], BN_CTX *ctx, struct kl_flaw *flaw)
{
    const char *wrong = NULL;
    const char *must = "the value is inconsistent with the other members of the RSA key";

    if (BN_num_bits(b[E]) > 64 || !BN_is_odd(b[E]) || BN_is_one(b[E])) {
        wrong = names[E];
        must = "the public exponent must be odd, at least 3, and at most 64 bits long";
    } else if (BN_check_prime(b[P], ctx, NULL) != 1) {
        wrong = names[P];
        must = "the value must be a prime number";
    } else if (BN_check_prime(b[Q], ctx, NULL) != 1) {
        wrong = names[Q];
        must = "the value must be a prime number";
    } else if (!is_product(b[N], b[P], b[Q], ctx)) {
        wrong = names[N];
        must = "the modulus must equal p times q";
    } else if (!is_inverse(b[E], b[D], b[P], ctx) || !is_inverse(b[E], b[D], b[Q], ctx)) {
        wrong = names[D];
    } else if (!is_remainder(b[DP], b[D], b[P], ctx)) {
        wrong = names[DP];
    } else if (!is_remainder(b[DQ], b[D], b[Q], ctx)) {
        wrong = names[DQ];
    } else if (!is_reciprocal(b[QI], b[Q], b[P], ctx)) {
        wrong = names[QI];
    }
    return wrong == NULL ? KL_OK : kl_flaw(flaw, KL_INVALID_ARGUMENT, wrong, "%s", must);
}

static void swap(BIGNUM **a, BIGNUM **b)
{
    BIGNUM *c = *a;

    *a = *b;
    *b = c;
}

static enum kl_status build(const char *type, OSSL_PARAM_BLD *builder, EVP_PKEY **out)
{
    OSSL_PARAM *params = OSSL_PARAM_BLD_to_param(builder);
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new_from_name(NULL, type, NULL);
    bool ok = params != NULL && ctx != NULL && EVP_PKEY_fromdata_init(ctx) == 1 &&
              EVP_PKEY_fromdata(ctx, out, EVP_PKEY_KEYPAIR, params) == 1;

    EVP_PKEY_CTX_free(ctx);
    OSSL_PARAM_free(params);
    return ok ? KL_OK : KL_CRYPTO;
}

/* Builds the RSA key with the larger prime first, as other programs expect. */
static enum kl_status build_rsa(BIGNUM *b[NUMBERS], BN_CTX *ctx, EVP_PKEY **out)
{
    static const char *const params[NUMBERS] = {
        OSSL_PKEY_PARAM_RSA_N,         OSSL_PKEY_PARAM_RSA_E,
        OSSL_PKEY_PARAM_RSA_D,         OSSL_PKEY_PARAM_RSA_FACTOR1,
        OSSL_PKEY_PARAM_RSA_FACTOR2,   OSSL_PKEY_PARAM_RSA_EXPONENT1,
        OSSL_PKEY_PARAM_RSA_EXPONENT2, OSSL_PKEY_PARAM_RSA_COEFFICIENT1};
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    bool ok = builder != NULL;
    enum kl_status st;

    if (BN_cmp(b[P], b[Q]) < 0) {
        swap(&b[P], &b[Q]);
        swap(&b[DP], &b[DQ]);
        ok = ok && BN_mod_inverse(b[QI], b[Q], b[P], ctx) != NULL;
    }
    for (size_t i = 0; ok && i < NUMBERS; i++) {
        ok = OSSL_PARAM_BLD_push_BN(builder, params[i], b[i]) == 1;
    }
    st = ok ? build("RSA", builder, out) : KL_NO_MEMORY;
    OSSL_PARAM_BLD_free(builder);
    return st;
}

static enum kl_status read_rsa(const json_t *jwk, struct kl_pkey **out, struct kl_flaw *flaw)
{
    BIGNUM *b[NUMBERS] = {NULL};
    BN_CTX *ctx = BN_CTX_secure_new();
    enum kl_status st = ctx == NULL ? KL_NO_MEMORY : KL_OK;
    EVP_PKEY *evp = NULL;

    for (size_t i = 0; st == KL_OK && i < NUMBERS; i++) {
        st = number(jwk, names[i], &b[i], flaw);
    }
    if (st == KL_OK && !kl_rsa_bits_fit((uint32_t)BN_num_bits(b[N]))) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "n",
                     "the modulus must have 2048, 3072 or 4096 bits, but it has %d",
                     BN_num_bits(b[N]));
    }
    if (st == KL_OK) {
        BN_CTX_start(ctx);
        st = check_rsa(b, ctx, flaw);
        st = st == KL_OK ? build_rsa(b, ctx, &evp) : st;
        BN_CTX_end(ctx);
    }
    for (size_t i = 0; i < NUMBERS; i++) {
        BN_clear_free(b[i]);
    }
    BN_CTX_free(ctx);
    return st == KL_OK ? kl_pkey_take(evp, out, flaw) : st;
}

/* ---- EC ---- */

/* Checks that (x, y) is the public point of d, and encodes it uncompressed (4, x, y) for
 * OpenSSL. */
static enum kl_status point_of(const EC_GROUP *group, const BIGNUM *x, const BIGNUM *y,
                               const BIGNUM *d, uint8_t *octets, size_t *n, struct kl_flaw *flaw)
{
    EC_POINT *given = EC_POINT_new(group);
    EC_POINT *right = EC_POINT_new(group);
    BIGNUM *order = BN_new();
    enum kl_status st = KL_OK;

    if (given == NULL || right == NULL || order == NULL) {
        st = KL_NO_MEMORY;
    } else if (EC_POINT_set_affine_coordinates(group, given, x, y, NULL) != 1) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "x", "x and y must be a point on the curve");
    } else if (EC_GROUP_get_order(group, order, NULL) != 1 || BN_is_zero(d) ||
               BN_cmp(d, order) >= 0 || EC_POINT_mul(group, right, d, NULL, NULL, NULL) != 1 ||
               EC_POINT_cmp(group, given, right, NULL) != 0) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "d",
                     "d must be the private key that belongs to x and y");
    } else {
        *n = EC_POINT_point2oct(group, given, POINT_CONVERSION_UNCOMPRESSED, octets,
                                2 * (size_t)66 + 1, NULL);
        st = *n == 0 ? KL_CRYPTO : KL_OK;
    }
    BN_free(order);
    EC_POINT_free(given);
    EC_POINT_clear_free(right);
    return st;
}

static enum kl_status build_ec(uint32_t curve, BIGNUM *const b[3], struct kl_flaw *flaw,
                               EVP_PKEY **out)
{
    EC_GROUP *group = EC_GROUP_new_by_curve_name(kl_curve_nid(curve));
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    uint8_t octets[2 * 66 + 1];
    size_t n = 0;
    enum kl_status st = group == NULL || builder == NULL
                            ? KL_NO_MEMORY
                            : point_of(group, b[0], b[1], b[2], octets, &n, flaw);

    if (st == KL_OK &&
        (OSSL_PARAM_BLD_push_utf8_string(builder, OSSL_PKEY_PARAM_GROUP_NAME, kl_curve_group(curve),
                                         0) != 1 ||
         OSSL_PARAM_BLD_push_octet_string(builder, OSSL_PKEY_PARAM_PUB_KEY, octets, n) != 1 ||
         OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_PRIV_KEY, b[2]) != 1)) {
        st = KL_NO_MEMORY;
    }
    st = st == KL_OK ? build("EC", builder, out) : st;
    OSSL_PARAM_BLD_free(builder);
    EC_GROUP_free(group);
    return st;
}

static enum kl_status read_ec(const json_t *jwk, struct kl_pkey **out, struct kl_flaw *flaw)
{
    static const char *const members[3] = {"x", "y", "d"};
    const char *crv = json_string_value(json_object_get(jwk, "crv"));
    uint32_t curve = crv == NULL ? KL_CURVE_NONE : kl_key_curve_of(crv);
    BIGNUM *b[3] = {NULL};
    enum kl_status st = kl_curve_allowed(curve, flaw);
    EVP_PKEY *evp = NULL;

    if (curve == KL_CURVE_NONE) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "crv",
                       "the curve must be P-256, P-384, P-521 or P-256K");
    }
    for (size_t i = 0; st == KL_OK && i < 3; i++) {
        st = number(jwk, members[i], &b[i], flaw);
    }
    if (st == KL_OK) {
        st = build_ec(curve, b, flaw, &evp);
    }
    for (size_t i = 0; i < 3; i++) {
        BN_clear_free(b[i]);
    }
    return st == KL_OK ? kl_pkey_take(evp, out, flaw) : st;
}

/* ---- symmetric keys, and parsing common to all types ---- */

static enum kl_status read_oct(const json_t *jwk, struct kl_pkey **out, struct kl_flaw *flaw)
{
    uint8_t *room = kl_private_alloc(MEMBER_MAX + 3);
    size_t n = 0;
    enum kl_status st = room == NULL ? KL_NO_MEMORY : member(jwk, "k", room, &n, flaw);

    if (st == KL_OK) {
        st = kl_pkey_take_bytes(kl_bytes_of(room, n), out, flaw);
    }
    kl_private_free(room, MEMBER_MAX + 3);
    return st;
}

/* Parses key_ops into a mask. Azure also lists import and export, which are ignored if the list
 * has other operations. */
static enum kl_status read_operations(const json_t *jwk, uint32_t *out, struct kl_flaw *flaw)
{
    const json_t *list = json_object_get(jwk, "key_ops");

    *out = 0;
    if (list != NULL && !json_is_array(list)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key_ops",
                       "the value must be a list of operations");
    }
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *name = json_string_value(json_array_get(list, i));
        uint32_t operation = name == NULL ? 0 : kl_key_operation_of(name);

        if (operation == 0 && (name == NULL || strcmp(name, "export") != 0)) {
            return kl_flaw(
                flaw, KL_INVALID_ARGUMENT, "key_ops",
                "each operation must be encrypt, decrypt, sign, verify, wrapKey or unwrapKey");
        }
        *out |= operation & KL_KEY_OPERATIONS;
    }
    if (*out == 0 && json_array_size(list) != 0) {
        *out = UINT32_MAX; /* The mask 0 would allow every operation. */
    }
    return KL_OK;
}

/* Records the order of key_ops and the spelling of the curve, so that responses can repeat them. */
static void note_spelling(const json_t *jwk, Kluis__Store__KeyPart *part)
{
    const json_t *list = json_object_get(jwk, "key_ops");
    const char *curve = json_string_value(json_object_get(jwk, "crv"));

    for (size_t i = 0; i < json_array_size(list); i++) {
        const uint32_t operation = kl_key_operation_of(json_string_value(json_array_get(list, i)));

        part->operation_order =
            kl_key_order_add(part->operation_order, operation & KL_KEY_OPERATIONS);
    }
    part->curve_alias =
        part->curve == KL_CURVE_P256K && curve != NULL && strcasecmp(curve, KL_CURVE_ALIAS) == 0;
}

static enum kl_status read_object(const json_t *jwk, struct kl_pkey **out, uint32_t *operations,
                                  struct kl_flaw *flaw)
{
    const char *kty = json_string_value(json_object_get(jwk, "kty"));
    bool hsm = false;
    enum kl_key_type type = kty == NULL ? 0 : kl_key_type_of(kty, &hsm);
    enum kl_status st;

    if (json_object_get(jwk, "keys") != NULL) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the file must hold one key, not a set of keys");
    }
    if (hsm) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "kty",
                       "the key type in the file must be RSA, EC or oct; request HSM protection "
                       "with the import option instead");
    }
    if (type == 0) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "kty", "the key type must be RSA, EC or oct");
    }
    if (type != KL_KEY_OCT && json_object_get(jwk, "d") == NULL) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "d",
                       "the private member d is missing; a public key cannot be imported");
    }
    st = read_operations(jwk, operations, flaw);
    if (st != KL_OK) {
        return st;
    }
    st = type == KL_KEY_RSA  ? read_rsa(jwk, out, flaw)
         : type == KL_KEY_EC ? read_ec(jwk, out, flaw)
                             : read_oct(jwk, out, flaw);
    if (st == KL_OK) {
        note_spelling(jwk, (*out)->part);
    }
    return st;
}

/* Returns true if the text has too many lists and objects for a key. Parsing them takes about a
 * hundred times their size in memory. */
static bool is_nested(struct kl_bytes text)
{
    enum { NESTED_MAX = 16 };
    size_t n = 0;

    for (size_t i = 0; i < text.len; i++) {
        n += text.ptr[i] == '{' || text.ptr[i] == '[';
    }
    return n > NESTED_MAX;
}

enum kl_status kl_pkey_read_jwk(struct kl_bytes text, struct kl_pkey **out, uint32_t *operations,
                                struct kl_flaw *flaw)
{
    json_error_t error;
    json_t *jwk;
    enum kl_status st;

    if (text.len > JWK_MAX || is_nested(text)) {
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the file must hold one JSON Web Key of at most %d bytes", JWK_MAX);
    }
    jwk = json_loadb((const char *)text.ptr, text.len, JSON_REJECT_DUPLICATES, &error);
    if (jwk == NULL && json_error_code(&error) == json_error_out_of_memory) {
        return KL_NO_MEMORY;
    }
    if (jwk == NULL) { /* Do not pass on jansson's error text, which could quote part of the key. */
        const int line = error.line;
        const int column = error.column;

        kl_wipe(&error, sizeof error);
        return kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                       "the JSON Web Key is not valid JSON at line %d, column %d", line, column);
    }
    st = read_object(jwk, out, operations, flaw);
    json_decref(jwk);
    return st;
}
