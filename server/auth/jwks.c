/*
 * Manages the public keys that verify tokens, each bound to one algorithm, and parses them from JWK
 * sets (RFC 7517, RFC 7518).
 */
#include "server/auth/jwt_impl.h"

#include "common/alloc.h"
#include "common/base64.h"

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/param_build.h>
#include <openssl/x509.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum { RSA_BITS_MIN = 2048, RSA_BITS_MAX = 8192, MEMBER_MAX = RSA_BITS_MAX / 8 + 64 };

static const struct kl_jwt_scheme schemes[] = {
    {KL_JWT_RS256, KL_JWT_PKCS1, "RS256", EVP_sha256, NULL, NULL, 0},
    {KL_JWT_RS384, KL_JWT_PKCS1, "RS384", EVP_sha384, NULL, NULL, 0},
    {KL_JWT_RS512, KL_JWT_PKCS1, "RS512", EVP_sha512, NULL, NULL, 0},
    {KL_JWT_PS256, KL_JWT_PSS, "PS256", EVP_sha256, NULL, NULL, 0},
    {KL_JWT_PS384, KL_JWT_PSS, "PS384", EVP_sha384, NULL, NULL, 0},
    {KL_JWT_PS512, KL_JWT_PSS, "PS512", EVP_sha512, NULL, NULL, 0},
    {KL_JWT_ES256, KL_JWT_ECDSA, "ES256", EVP_sha256, "P-256", "prime256v1", 32},
    {KL_JWT_ES384, KL_JWT_ECDSA, "ES384", EVP_sha384, "P-384", "secp384r1", 48},
    {KL_JWT_ES512, KL_JWT_ECDSA, "ES512", EVP_sha512, "P-521", "secp521r1", 66},
};
static const size_t schemes_n = sizeof schemes / sizeof schemes[0];

const struct kl_jwt_scheme *kl_jwt_scheme(enum kl_jwt_alg alg)
{
    for (size_t i = 0; i < schemes_n; i++) {
        if (schemes[i].alg == alg) {
            return &schemes[i];
        }
    }
    return NULL;
}

const struct kl_jwt_scheme *kl_jwt_scheme_named(const char *name)
{
    for (size_t i = 0; i < schemes_n; i++) {
        if (kl_jwt_same(schemes[i].name, name)) {
            return &schemes[i];
        }
    }
    return NULL;
}

static const struct kl_jwt_scheme *scheme_of_curve(const char *curve)
{
    for (size_t i = 0; i < schemes_n; i++) {
        if (schemes[i].curve != NULL && kl_jwt_same(schemes[i].curve, curve)) {
            return &schemes[i];
        }
    }
    return NULL;
}

/* ---- keys ---- */

/* Checks the RSA public exponent. An exponent of 1 would let any client forge signatures, and a
 * long one makes verification slow. */
static bool exponent_is_right(const EVP_PKEY *key)
{
    BIGNUM *e = NULL;
    bool ok = EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &e) == 1 && BN_is_odd(e) &&
              !BN_is_one(e) && BN_num_bits(e) <= 64;

    BN_free(e);
    return ok;
}

const char *kl_jwt_misfit(const struct kl_jwt_scheme *scheme, const EVP_PKEY *key)
{
    char group[32];
    size_t n = 0;

    if (scheme->family != KL_JWT_ECDSA) {
        return EVP_PKEY_is_a(key, "RSA") != 1 || EVP_PKEY_get_bits(key) < RSA_BITS_MIN ||
                       EVP_PKEY_get_bits(key) > RSA_BITS_MAX
                   ? "part of an RSA key of 2048 to 8192 bits"
               : !exponent_is_right(key)
                   ? "part of an RSA key with an odd exponent of at least 3 and at most 64 bits"
                   : NULL;
    }
    return EVP_PKEY_is_a(key, "EC") == 1 &&
                   EVP_PKEY_get_group_name(key, group, sizeof group, &n) == 1 &&
                   kl_jwt_same(group, scheme->group)
               ? NULL
               : "part of an EC key on the algorithm's curve";
}

enum kl_status kl_jwt_keys_new(struct kl_jwt_keys **out)
{
    struct kl_jwt_keys *keys = kl_calloc(1, sizeof *keys);

    if (keys == NULL) {
        return KL_NO_MEMORY;
    }
    *out = keys;
    return KL_OK;
}

void kl_jwt_keys_free(struct kl_jwt_keys *keys)
{
    if (keys != NULL) {
        for (size_t i = 0; i < keys->n; i++) {
            EVP_PKEY_free(keys->keys[i].evp);
        }
        kl_free(keys);
    }
}

enum kl_status kl_jwt_keys_add(struct kl_jwt_keys *keys, const char *kid, enum kl_jwt_alg alg,
                               struct kl_bytes spki)
{
    const struct kl_jwt_scheme *scheme = kl_jwt_scheme(alg);
    const uint8_t *end = spki.ptr;
    struct kl_jwt_key *key;
    EVP_PKEY *evp;

    if (keys->n == KL_JWKS_KEYS_MAX) {
        return KL_EXHAUSTED;
    }
    if (scheme == NULL || strlen(kid) > KL_JWT_KID_MAX || spki.len > KL_JWKS_MAX) {
        return KL_INVALID_ARGUMENT;
    }
    evp = d2i_PUBKEY(NULL, &end, (long)spki.len);
    ERR_clear_error();
    if (evp == NULL || end != spki.ptr + spki.len || kl_jwt_misfit(scheme, evp) != NULL) {
        EVP_PKEY_free(evp);
        return KL_INVALID_ARGUMENT;
    }
    key = &keys->keys[keys->n++];
    (void)snprintf(key->kid, sizeof key->kid, "%s", kid);
    key->scheme = scheme;
    key->evp = evp;
    return KL_OK;
}

/* ---- JSON ---- */

/* Returns true if the text has too many arrays and objects. Parsed, they take about a hundred times
 * their length in memory, and real tokens and key sets have few. */
static bool is_nested(struct kl_bytes text)
{
    enum { NESTED_MAX = 512 };
    size_t n = 0;

    for (size_t i = 0; i < text.len; i++) {
        n += text.ptr[i] == '{' || text.ptr[i] == '[';
    }
    return n > NESTED_MAX;
}

enum kl_status kl_jwt_json(struct kl_bytes text, json_t **out)
{
    json_error_t error;
    json_t *json;

    if (text.len == 0 || is_nested(text)) {
        return KL_INVALID_ARGUMENT;
    }
    json = json_loadb((const char *)text.ptr, text.len, JSON_REJECT_DUPLICATES, &error);
    if (json == NULL && json_error_code(&error) == json_error_out_of_memory) {
        return KL_NO_MEMORY;
    }
    if (!json_is_object(json)) {
        kl_wipe(&error, sizeof error); /* The parser's error message quotes part of the input. */
        json_decref(json);
        return KL_INVALID_ARGUMENT;
    }
    *out = json;
    return KL_OK;
}

/* ---- JWK sets ---- */

/* The position in a JWK set that is being parsed, and the buffer for an error message. */
struct place {
    size_t key; /* Index of the key, starting at 0. */
    char *err;
    size_t err_len;
};

__attribute__((format(printf, 3, 4))) static enum kl_status
wrong(const struct place *at, const char *member, const char *format, ...)
{
    char must[128];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(must, sizeof must, format, args);
    va_end(args);
    (void)snprintf(at->err, at->err_len, "keys[%zu].%s must be %s", at->key, member, must);
    return KL_INVALID_ARGUMENT;
}

/* Reads a string member of a JWK. A missing member gives "". */
static enum kl_status text_of(const json_t *jwk, const char *member, const char **out,
                              const struct place *at)
{
    const json_t *value = json_object_get(jwk, member);

    *out = value == NULL ? "" : json_string_value(value);
    return *out == NULL ? wrong(at, member, "a string") : KL_OK;
}

static enum kl_status number_of(const json_t *jwk, const char *member, BIGNUM **out,
                                const struct place *at)
{
    const json_t *value = json_object_get(jwk, member);
    const char *text = json_string_value(value);
    uint8_t bytes[MEMBER_MAX + 3];
    size_t n = 0;

    if (text == NULL || json_string_length(value) > MEMBER_MAX / 3 * 4 ||
        !kl_base64url_decode(kl_bytes_str(text), bytes, &n) || n == 0) {
        return wrong(at, member, "a number in base64url, of at most %d bytes", MEMBER_MAX);
    }
    *out = BN_bin2bn(bytes, (int)n, NULL);
    return *out == NULL ? KL_NO_MEMORY : KL_OK;
}

/* Sets *may if the key's "use" and "key_ops" members allow it to verify signatures. */
static enum kl_status may_verify(const json_t *jwk, bool *may, const struct place *at)
{
    const json_t *operations = json_object_get(jwk, "key_ops");
    const char *use;
    enum kl_status st = text_of(jwk, "use", &use, at);

    if (st != KL_OK) {
        return st;
    }
    if (operations != NULL && !json_is_array(operations)) {
        return wrong(at, "key_ops", "a list");
    }
    *may = operations == NULL;
    for (size_t i = 0; i < json_array_size(operations); i++) {
        const char *operation = json_string_value(json_array_get(operations, i));

        *may = *may || (operation != NULL && kl_jwt_same(operation, "verify"));
    }
    *may = *may && (use[0] == '\0' || kl_jwt_same(use, "sig"));
    return KL_OK;
}

/* Finds the signature algorithm of a JWK. It sets *out to NULL if the key is unsupported or not for
 * signatures, and should be skipped. */
static enum kl_status scheme_of(const json_t *jwk, const struct kl_jwt_scheme **out,
                                const struct place *at)
{
    const char *kty;
    const char *alg = NULL;
    const char *crv = NULL;
    bool may = false;
    enum kl_status st = text_of(jwk, "kty", &kty, at);

    *out = NULL;
    if (st == KL_OK && kty[0] == '\0') {
        return wrong(at, "kty", "present");
    }
    if (st != KL_OK || (!kl_jwt_same(kty, "RSA") && !kl_jwt_same(kty, "EC"))) {
        return st;
    }
    st = may_verify(jwk, &may, at);
    st = st == KL_OK ? text_of(jwk, "alg", &alg, at) : st;
    st = st == KL_OK ? text_of(jwk, "crv", &crv, at) : st;
    if (st != KL_OK || !may) {
        return st;
    }
    if (alg[0] != '\0') {
        *out = kl_jwt_scheme_named(alg);
    } else {
        *out = kl_jwt_same(kty, "RSA") ? kl_jwt_scheme(KL_JWT_RS256) : scheme_of_curve(crv);
    }
    if (*out != NULL && kl_jwt_same(kty, "RSA") != ((*out)->curve == NULL)) {
        return wrong(at, "alg", "an algorithm that suits the key's \"kty\"");
    }
    return *out == NULL || (*out)->curve == NULL || kl_jwt_same(crv, (*out)->curve)
               ? KL_OK
               : wrong(at, "crv", "%s, the curve of the key's \"alg\"", (*out)->curve);
}

/* Adds the curve and the public point to the OpenSSL parameters, in uncompressed form: the byte 4,
 * then x and y. */
static bool push_point(OSSL_PARAM_BLD *to, const struct kl_jwt_scheme *scheme, const BIGNUM *x,
                       const BIGNUM *y, uint8_t point[2 * 66 + 1])
{
    const int half = (int)scheme->half;

    point[0] = 4;
    return BN_bn2binpad(x, point + 1, half) == half &&
           BN_bn2binpad(y, point + 1 + half, half) == half &&
           OSSL_PARAM_BLD_push_utf8_string(to, OSSL_PKEY_PARAM_GROUP_NAME, scheme->group, 0) == 1 &&
           OSSL_PARAM_BLD_push_octet_string(to, OSSL_PKEY_PARAM_PUB_KEY, point,
                                            2 * scheme->half + 1) == 1;
}

/* Builds a public key from a and b, which are n and e for RSA, or x and y for EC. Returns NULL if
 * they do not form a key. */
static EVP_PKEY *build(const struct kl_jwt_scheme *scheme, const BIGNUM *a, const BIGNUM *b)
{
    const bool rsa = scheme->curve == NULL;
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new_from_name(NULL, rsa ? "RSA" : "EC", NULL);
    OSSL_PARAM *params = NULL;
    EVP_PKEY *key = NULL;
    uint8_t point[2 * 66 + 1];

    if (builder != NULL && ctx != NULL &&
        (rsa ? OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_N, a) == 1 &&
                   OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_E, b) == 1
             : push_point(builder, scheme, a, b, point))) {
        params = OSSL_PARAM_BLD_to_param(builder);
    }
    if (params == NULL || EVP_PKEY_fromdata_init(ctx) != 1 ||
        EVP_PKEY_fromdata(ctx, &key, EVP_PKEY_PUBLIC_KEY, params) != 1) {
        key = NULL;
    }
    OSSL_PARAM_free(params);
    EVP_PKEY_CTX_free(ctx);
    OSSL_PARAM_BLD_free(builder);
    ERR_clear_error();
    return key;
}

/* Reads the public key of a JWK and checks that it suits the algorithm. */
static enum kl_status read_key(const json_t *jwk, const struct kl_jwt_scheme *scheme,
                               EVP_PKEY **out, const struct place *at)
{
    const bool rsa = scheme->curve == NULL;
    BIGNUM *a = NULL;
    BIGNUM *b = NULL;
    const char *misfit = NULL;
    EVP_PKEY *key = NULL;
    enum kl_status st = number_of(jwk, rsa ? "n" : "x", &a, at);

    st = st == KL_OK ? number_of(jwk, rsa ? "e" : "y", &b, at) : st;
    if (st == KL_OK) {
        key = build(scheme, a, b);
        misfit = key == NULL && rsa ? "a modulus that forms a valid RSA public key with \"e\""
                 : key == NULL      ? "a coordinate that forms a point on the curve with \"y\""
                                    : kl_jwt_misfit(scheme, key);
    }
    if (misfit != NULL) {
        EVP_PKEY_free(key);
        st = wrong(at, rsa ? "n" : "x", "%s", misfit);
    } else {
        *out = key;
    }
    BN_free(a);
    BN_free(b);
    return st;
}

/* Adds one key of a JWK set, or skips it if it is not a supported signature key. */
static enum kl_status add_jwk(struct kl_jwt_keys *keys, const json_t *jwk, const struct place *at)
{
    const struct kl_jwt_scheme *scheme = NULL;
    struct kl_jwt_key *key;
    const char *kid;
    enum kl_status st;

    if (!json_is_object(jwk)) {
        return wrong(at, "kty", "present, but this entry is not a JSON object");
    }
    st = scheme_of(jwk, &scheme, at);
    if (st != KL_OK || scheme == NULL) {
        return st;
    }
    st = text_of(jwk, "kid", &kid, at);
    if (st == KL_OK && strlen(kid) > KL_JWT_KID_MAX) {
        return wrong(at, "kid", "a string of at most %d bytes", KL_JWT_KID_MAX);
    }
    if (st == KL_OK && keys->n == KL_JWKS_KEYS_MAX) {
        (void)snprintf(at->err, at->err_len, "a JWK set may have at most %d keys for signatures",
                       KL_JWKS_KEYS_MAX);
        return KL_TOO_LARGE;
    }
    key = &keys->keys[keys->n];
    st = st == KL_OK ? read_key(jwk, scheme, &key->evp, at) : st;
    if (st == KL_OK) {
        (void)snprintf(key->kid, sizeof key->kid, "%s", kid);
        key->scheme = scheme;
        keys->n++;
    }
    return st;
}

static enum kl_status add_set(struct kl_jwt_keys *keys, const json_t *set, char *err,
                              size_t err_len)
{
    const json_t *list = json_object_get(set, "keys");
    enum kl_status st = KL_OK;

    if (!json_is_array(list)) {
        (void)snprintf(err, err_len, "the JWK set must have a list \"keys\"");
        return KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; st == KL_OK && i < json_array_size(list); i++) {
        const struct place at = {i, err, err_len};

        st = add_jwk(keys, json_array_get(list, i), &at);
    }
    if (st == KL_OK && keys->n == 0) {
        (void)snprintf(err, err_len,
                       "the JWK set is unusable: none of its %zu keys is an RSA or EC key that may "
                       "verify signatures",
                       json_array_size(list));
        st = KL_INVALID_ARGUMENT;
    }
    return st;
}

enum kl_status kl_jwt_keys_parse(struct kl_bytes jwks, struct kl_jwt_keys **out, char *err,
                                 size_t err_len)
{
    struct kl_jwt_keys *keys = NULL;
    json_t *set = NULL;
    enum kl_status st;

    if (jwks.len > KL_JWKS_MAX) {
        (void)snprintf(err, err_len, "a JWK set may have at most %d bytes", KL_JWKS_MAX);
        return KL_TOO_LARGE;
    }
    st = kl_jwt_json(jwks, &set);
    if (st == KL_INVALID_ARGUMENT) {
        (void)snprintf(err, err_len,
                       "the JWK set must be a JSON object without duplicate member names");
    }
    st = st == KL_OK ? kl_jwt_keys_new(&keys) : st;
    st = st == KL_OK ? add_set(keys, set, err, err_len) : st;
    json_decref(set);
    if (st == KL_NO_MEMORY) {
        (void)snprintf(err, err_len, "out of memory");
    }
    if (st != KL_OK) {
        kl_jwt_keys_free(keys);
        return st;
    }
    *out = keys;
    return KL_OK;
}

/* ---- fetched JWK sets ---- */

static int compare_texts(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b); /* Public keys are not secret. */
}

/* Returns the members of a usable JWK that verification needs, as text, or NULL if memory runs out.
 * Free it with kl_free(). */
static char *essential_text(const json_t *jwk)
{
    static const char *const rsa[] = {"kty", "kid", "alg", "n", "e", NULL};
    static const char *const ec[] = {"kty", "kid", "alg", "crv", "x", "y", NULL};
    const bool is_rsa = kl_jwt_same(json_string_value(json_object_get(jwk, "kty")), "RSA");
    json_t *kept = json_object();
    bool ok = kept != NULL;
    char *text = NULL;
    size_t n;

    for (const char *const *member = is_rsa ? rsa : ec; ok && *member != NULL; member++) {
        json_t *value = json_object_get(jwk, *member);

        ok = value == NULL || json_object_set(kept, *member, value) == 0;
    }
    n = ok ? json_dumpb(kept, NULL, 0, JSON_COMPACT) : 0;
    text = n == 0 ? NULL : kl_calloc(1, n + 1);
    if (text != NULL && json_dumpb(kept, text, n, JSON_COMPACT) != n) {
        kl_free(text);
        text = NULL;
    }
    json_decref(kept);
    return text;
}

/* Adds the usable keys of the list to `keys`, and their texts to `texts` at the same positions. */
static enum kl_status select_keys(const json_t *list, struct kl_jwt_keys *keys, char **texts,
                                  char *err, size_t err_len)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < json_array_size(list); i++) {
        const struct place at = {i, err, err_len};
        const size_t n = keys->n;

        st = add_jwk(keys, json_array_get(list, i), &at);
        st = st == KL_INVALID_ARGUMENT ? KL_OK : st;
        if (keys->n > n) {
            texts[n] = essential_text(json_array_get(list, i));
            st = texts[n] == NULL ? KL_NO_MEMORY : KL_OK;
        }
    }
    if (st == KL_OK && keys->n == 0) {
        (void)snprintf(err, err_len,
                       "the JWK set has no signature key that is RSA with 2048 to 8192 bits, or EC "
                       "on P-256, P-384 or P-521");
        st = KL_INVALID_ARGUMENT;
    }
    return st;
}

enum kl_status kl_jwks_select(struct kl_bytes jwks, struct kl_buf *out, char *err, size_t err_len)
{
    char *texts[KL_JWKS_KEYS_MAX] = {NULL};
    struct kl_jwt_keys *keys = NULL;
    json_t *set = NULL;
    enum kl_status st = kl_jwt_json(jwks, &set);

    if (st != KL_NO_MEMORY && !json_is_array(json_object_get(set, "keys"))) {
        (void)snprintf(err, err_len, "the JWK set is not a JSON object with a list 'keys'");
        st = KL_INVALID_ARGUMENT;
    }
    st = st == KL_OK ? kl_jwt_keys_new(&keys) : st;
    st = st == KL_OK ? select_keys(json_object_get(set, "keys"), keys, texts, err, err_len) : st;
    if (st == KL_OK) {
        qsort(texts, keys->n, sizeof texts[0], compare_texts);
        for (size_t i = 0; st == KL_OK && i < keys->n; i++) {
            st = kl_buf_printf(out, "%s%s%s", i == 0 ? "{\"keys\":[" : ",", texts[i],
                               i + 1 == keys->n ? "]}" : "");
        }
        (void)snprintf(err, err_len, "%s",
                       st == KL_OK ? "" : "the usable keys of the JWK set are too large");
    }
    if (st == KL_NO_MEMORY) {
        (void)snprintf(err, err_len, "out of memory");
    }
    for (size_t i = 0; i < KL_JWKS_KEYS_MAX; i++) {
        kl_free(texts[i]);
    }
    kl_jwt_keys_free(keys);
    json_decref(set);
    return st;
}

bool kl_jwks_has(struct kl_bytes jwks, const char *kid)
{
    json_t *set = NULL;
    const json_t *list = kl_jwt_json(jwks, &set) == KL_OK ? json_object_get(set, "keys") : NULL;
    bool has = false;

    for (size_t i = 0; i < json_array_size(list) && !has; i++) {
        const char *id = json_string_value(json_object_get(json_array_get(list, i), "kid"));

        has = id != NULL && kl_jwt_same(id, kid);
    }
    json_decref(set);
    return has;
}

bool kl_jwks_are_disjoint(struct kl_bytes a, struct kl_bytes b)
{
    struct kl_jwt_keys *first = NULL;
    struct kl_jwt_keys *second = NULL;
    char err[200];
    bool disjoint = kl_jwt_keys_parse(a, &first, err, sizeof err) == KL_OK &&
                    kl_jwt_keys_parse(b, &second, err, sizeof err) == KL_OK;

    for (size_t i = 0; disjoint && i < first->n; i++) {
        for (size_t k = 0; disjoint && k < second->n; k++) {
            disjoint = EVP_PKEY_eq(first->keys[i].evp, second->keys[k].evp) != 1;
        }
    }
    kl_jwt_keys_free(first);
    kl_jwt_keys_free(second);
    ERR_clear_error();
    return disjoint;
}

static enum kl_status put_json(const json_t *value, struct kl_buf *out)
{
    const size_t n = json_dumpb(value, NULL, 0, JSON_COMPACT);
    uint8_t *text = NULL;
    const enum kl_status st = n == 0 ? KL_NO_MEMORY : kl_buf_grow(out, n, &text);

    if (st != KL_OK) {
        return st;
    }
    return json_dumpb(value, (char *)text, n, JSON_COMPACT) == n ? KL_OK : KL_NO_MEMORY;
}

enum kl_status kl_jwks_narrow(struct kl_bytes jwks, struct kl_bytes other, struct kl_buf *out)
{
    json_t *set = NULL;
    enum kl_status st = kl_jwt_json(jwks, &set);
    json_t *list = json_object_get(set, "keys");
    const size_t had = json_array_size(list);

    for (size_t i = had; st == KL_OK && i-- > 0;) {
        json_t *one = json_pack("{s:[O]}", "keys", json_array_get(list, i));
        struct kl_buf text = KL_BUF(out->max);

        st = put_json(one, &text);
        if (st == KL_OK && kl_jwks_are_disjoint(kl_buf_bytes(&text), other)) {
            (void)json_array_remove(list, i);
        }
        kl_buf_wipe(&text);
        json_decref(one);
    }
    if (st == KL_OK && json_array_size(list) != had) {
        st = put_json(set, out);
    }
    json_decref(set);
    return st;
}
