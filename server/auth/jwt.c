/*
 * Verifies JSON web tokens directly with OpenSSL. The signature is always verified before any claim
 * is trusted.
 * Debian 12's JOSE libraries are not used. In libjwt 1.10, cjose 0.6.2 and rhonabwy 1.1 the token's
 * header chooses the algorithm, and every caller must remember to check it afterwards. In addition,
 * libjwt 1.10 has no JWK sets, cjose 0.6.2 is a maintenance fork, and rhonabwy needs GnuTLS and can
 * fetch keys that a token names. kluis needs little: three parts, one signature and five claims.
 */
#include "server/auth/jwt_impl.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/limits.h"
#include "common/names.h"
#include "common/span.h"

#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/rsa.h>
#include <stdarg.h>
#include <stdio.h>

enum { SIGNATURE_MAX = 1024 };    /* Bytes of a signature by an 8192-bit RSA key. */
#define TIME_MAX_S 253402300799LL /* the last second of the year 9999 */

struct kl_jwt {
    json_t *claims;
    char kid[KL_JWT_KID_MAX + 1]; /* The id of the key that has verified the signature. */
    bool text_times;              /* See struct kl_jwt_want. */
};

/* The buffer for the message that explains why a token is refused. */
struct reason {
    char *text;
    size_t len;
};

__attribute__((format(printf, 2, 3))) static enum kl_status refuse(const struct reason *why,
                                                                   const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(why->text, why->len, format, args);
    va_end(args);
    return KL_UNAUTHENTICATED;
}

/* ---- the three parts ---- */

static bool is_digit(uint8_t c)
{
    /* A sum has no branches, which lets kl_span() use vector instructions. */
    return (uint8_t)(((uint8_t)((c | 0x20) - 'a') < 26) + ((uint8_t)(c - '0') < 10) + (c == '-') +
                     (c == '_')) != 0;
}

/* Splits a token at its dots. Returns false unless it has exactly three non-empty base64url
 * parts. */
static bool split(struct kl_bytes token, struct kl_bytes part[3])
{
    size_t n = 0;
    size_t start = 0;

    while (start <= token.len) {
        const size_t i =
            start == token.len
                ? start
                : start + kl_span(kl_bytes_of(token.ptr + start, token.len - start), is_digit);

        if (n == 3 || i == start || (i < token.len && token.ptr[i] != '.')) {
            return false;
        }
        part[n++] = kl_bytes_of(token.ptr + start, i - start);
        start = i + 1;
    }
    return n == 3;
}

bool kl_jwt_is(struct kl_bytes token)
{
    struct kl_bytes part[3];

    return split(token, part);
}

/* Decodes base64url; `out` needs 3 bytes for every 4 characters, rounded up. Only the canonical
 * encoding is accepted, because otherwise a token could be altered and still verify. */
static bool decode(struct kl_bytes digits, uint8_t *out, size_t *n)
{
    const size_t last = digits.len % 4; /* Number of characters in an incomplete final group. */
    char again[5];

    if (!kl_base64url_decode(digits, out, n)) {
        return false;
    }
    if (last == 0) {
        return true;
    }
    kl_base64url_encode(kl_bytes_of(out + *n - (last - 1), last - 1), again);
    return kl_bytes_eq(kl_bytes_of(again, last), kl_bytes_of(digits.ptr + digits.len - last, last));
}

/* Decodes a token part as a JSON object, which the caller frees with forget(). Fails with
 * KL_INVALID_ARGUMENT or KL_NO_MEMORY. */
static enum kl_status part_json(struct kl_bytes part, json_t **out)
{
    const size_t room = part.len / 4 * 3 + 3;
    uint8_t *bytes = kl_malloc(room);
    size_t n = 0;
    enum kl_status st;

    if (bytes == NULL) {
        return KL_NO_MEMORY;
    }
    st = decode(part, bytes, &n) ? kl_jwt_json(kl_bytes_of(bytes, n), out) : KL_INVALID_ARGUMENT;
    kl_wipe(bytes, room);
    kl_free(bytes);
    return st;
}

/* Wipes all strings in a JSON value, because Jansson frees memory without wiping it. kl_jwt_json()
 * bounds the depth of the recursion. */
static void wipe_texts(json_t *value)
{
    const char *name;
    json_t *member;

    if (json_is_string(value)) {
        kl_wipe((void *)(uintptr_t)json_string_value(value), json_string_length(value));
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        wipe_texts(json_array_get(value, i));
    }
    json_object_foreach(value, name, member)
    {
        wipe_texts(member);
    }
}

static void forget(json_t *json)
{
    wipe_texts(json);
    json_decref(json);
}

/* ---- the signature ---- */

/* Converts an ECDSA signature from the token's form, r followed by s, to DER for OpenSSL. Free the
 * result with OPENSSL_free(). Returns NULL if memory runs out. */
static uint8_t *to_der(struct kl_bytes signature, size_t *n)
{
    const int half = (int)signature.len / 2;
    ECDSA_SIG *sig = ECDSA_SIG_new();
    BIGNUM *r = BN_bin2bn(signature.ptr, half, NULL);
    BIGNUM *s = BN_bin2bn(signature.ptr + half, half, NULL);
    uint8_t *der = NULL;
    int len = -1;

    if (sig != NULL && r != NULL && s != NULL && ECDSA_SIG_set0(sig, r, s) == 1) {
        r = s = NULL;
        len = i2d_ECDSA_SIG(sig, &der);
    }
    BN_free(r);
    BN_free(s);
    ECDSA_SIG_free(sig);
    *n = len > 0 ? (size_t)len : 0;
    return len > 0 ? der : NULL;
}

/* Verifies a signature with one key. Returns KL_UNAUTHENTICATED if it does not match. */
static enum kl_status check_with(const struct kl_jwt_key *key, struct kl_bytes text,
                                 struct kl_bytes signature)
{
    const struct kl_jwt_scheme *scheme = key->scheme;
    const size_t len =
        scheme->family == KL_JWT_ECDSA ? 2 * scheme->half : (size_t)EVP_PKEY_get_size(key->evp);
    EVP_PKEY_CTX *options = NULL;
    uint8_t *der = NULL;
    EVP_MD_CTX *ctx;
    enum kl_status st = KL_NO_MEMORY;

    if (signature.len != len) {
        return KL_UNAUTHENTICATED;
    }
    if (scheme->family == KL_JWT_ECDSA) {
        der = to_der(signature, &signature.len);
        signature.ptr = der;
    }
    ctx = EVP_MD_CTX_new();
    if (signature.ptr != NULL && ctx != NULL &&
        EVP_DigestVerifyInit(ctx, &options, scheme->digest(), NULL, key->evp) == 1 &&
        (scheme->family != KL_JWT_PSS ||
         (EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) == 1 &&
          EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) == 1))) {
        st = EVP_DigestVerify(ctx, signature.ptr, signature.len, text.ptr, text.len) == 1
                 ? KL_OK
                 : KL_UNAUTHENTICATED;
    }
    EVP_MD_CTX_free(ctx);
    OPENSSL_free(der);
    ERR_clear_error();
    return st;
}

/* Tries each key that matches the header's "kid" and "alg", and sets *signer to the right one. A key
 * without an id matches any "kid", and a header without "kid" matches any key (RFC 7515, 4.1.4). */
static enum kl_status check_signature(const struct kl_jwt_keys *keys, const json_t *head,
                                      struct kl_bytes text, struct kl_bytes signature,
                                      const struct reason *why, const struct kl_jwt_key **signer)
{
    const char *kid = json_string_value(json_object_get(head, "kid"));
    const char *alg = json_string_value(json_object_get(head, "alg"));
    bool known = false;
    bool fits = false;

    for (size_t i = 0; i < keys->n; i++) {
        const struct kl_jwt_key *key = &keys->keys[i];
        enum kl_status st = KL_UNAUTHENTICATED;

        if (key->kid[0] != '\0' && kid != NULL && !kl_jwt_same(key->kid, kid)) {
            continue;
        }
        known = true;
        if (kl_jwt_same(key->scheme->name, alg)) {
            fits = true;
            st = check_with(key, text, signature);
        }
        if (st != KL_UNAUTHENTICATED) {
            *signer = key;
            return st;
        }
    }
    return refuse(why, !known && kid != NULL ? "the token's \"kid\" matches no key of its issuer"
                       : !fits
                           ? "the token's \"alg\" does not match the algorithm of its issuer's key"
                           : "the token's signature is wrong");
}

/* Checks that the token's header is well-formed and uses no JWS extension. */
static enum kl_status check_head(const json_t *head, const struct reason *why)
{
    const json_t *kid = json_object_get(head, "kid");

    if (json_object_get(head, "crit") != NULL || json_object_get(head, "b64") != NULL) {
        return refuse(
            why,
            "the token's header has \"crit\" or \"b64\", but JWS extensions are not supported");
    }
    if (!json_is_string(json_object_get(head, "alg"))) {
        return refuse(why, "the token's header has no \"alg\"");
    }
    if (kid != NULL && (!json_is_string(kid) || json_string_length(kid) > KL_JWT_KID_MAX)) {
        return refuse(why, "the token's \"kid\" must be a string of at most %d bytes",
                      KL_JWT_KID_MAX);
    }
    return KL_OK;
}

/* ---- claims ---- */

/* Converts a NumericDate (RFC 7519, 2), which is in seconds and may have a fraction, to
 * milliseconds. */
static bool time_of(const struct kl_jwt *jwt, const json_t *value, uint64_t *ms)
{
    uint64_t whole_s;

    if (jwt->text_times && json_is_string(value) &&
        kl_number_parse(json_string_value(value), 0, TIME_MAX_S, &whole_s) == KL_OK) {
        *ms = whole_s * 1000;
        return true;
    }
    if (json_is_integer(value) && json_integer_value(value) >= 0 &&
        json_integer_value(value) <= TIME_MAX_S) {
        *ms = (uint64_t)json_integer_value(value) * 1000;
        return true;
    }
    if (json_is_real(value) && json_real_value(value) >= 0 &&
        json_real_value(value) <= (double)TIME_MAX_S) {
        *ms = (uint64_t)(json_real_value(value) * 1000);
        return true;
    }
    return false;
}

/* Converts milliseconds to seconds, rounding up so that an error message never says "0 s". */
static unsigned long long seconds(uint64_t ms)
{
    return (ms + 999) / 1000;
}

static enum kl_status check_times(const struct kl_jwt *jwt, const struct kl_jwt_want *want,
                                  const struct reason *why)
{
    static const char *const names[] = {"exp", "nbf", "iat"};
    const unsigned leeway_s = KL_JWT_LEEWAY_MS / 1000;
    const uint64_t now = want->now_ms;
    uint64_t times[3] = {0};

    for (size_t i = 0; i < 3; i++) {
        const json_t *value = json_object_get(jwt->claims, names[i]);

        if (value != NULL && !time_of(jwt, value, &times[i])) {
            return refuse(why,
                          "the token's \"%s\" must be a time in seconds from 1970 to the year 9999",
                          names[i]);
        }
    }
    if (json_object_get(jwt->claims, "exp") == NULL) {
        return refuse(why, "the token has no \"exp\" claim and would never expire");
    }
    if (now >= times[0] && now - times[0] >= KL_JWT_LEEWAY_MS) {
        return refuse(why, "the token expired %llu s ago, and clocks may differ by %u s at most",
                      seconds(now - times[0]), leeway_s);
    }
    if (times[1] > now && times[1] - now > KL_JWT_LEEWAY_MS) {
        return refuse(
            why, "the token becomes valid only in %llu s, and clocks may differ by %u s at most",
            seconds(times[1] - now), leeway_s);
    }
    if (want->life_max_ms != 0 && times[0] > now && times[0] - now > KL_JWT_LEEWAY_MS &&
        times[0] - now - KL_JWT_LEEWAY_MS > want->life_max_ms) {
        return refuse(why,
                      "the token is valid for another %llu s, but the limit is %llu s, and clocks "
                      "may differ by %u s at most",
                      seconds(times[0] - now), seconds(want->life_max_ms), leeway_s);
    }
    return KL_OK;
}

static enum kl_status check_claims(const struct kl_jwt *jwt, const struct kl_jwt_want *want,
                                   const struct reason *why)
{
    const char *issuer = kl_jwt_text(jwt, "iss");

    if (issuer == NULL || !kl_jwt_same(issuer, want->issuer)) {
        return refuse(why, "the token's issuer \"iss\" is not %s", want->issuer);
    }
    if (!kl_jwt_has(jwt, "aud", want->audience)) {
        return refuse(why, "the token's audience \"aud\" is not %s", want->audience);
    }
    return check_times(jwt, want, why);
}

const char *kl_jwt_text(const struct kl_jwt *jwt, const char *claim)
{
    return json_string_value(json_object_get(jwt->claims, claim));
}

const char *kl_jwt_key_id(const struct kl_jwt *jwt)
{
    return jwt->kid;
}

bool kl_jwt_flag(const struct kl_jwt *jwt, const char *claim, bool if_absent)
{
    const json_t *value = json_object_get(jwt->claims, claim);

    if (value == NULL) {
        return if_absent;
    }
    return json_is_true(value) ||
           (json_is_string(value) && kl_jwt_same(json_string_value(value), "true"));
}

uint64_t kl_jwt_time_ms(const struct kl_jwt *jwt, const char *claim)
{
    uint64_t ms = 0;

    return time_of(jwt, json_object_get(jwt->claims, claim), &ms) ? ms : 0;
}

bool kl_jwt_has(const struct kl_jwt *jwt, const char *claim, const char *value)
{
    const json_t *in = json_object_get(jwt->claims, claim);
    bool has = json_is_string(in) && kl_jwt_same(json_string_value(in), value);

    for (size_t i = 0; i < json_array_size(in) && !has; i++) {
        const char *one = json_string_value(json_array_get(in, i));

        has = one != NULL && kl_jwt_same(one, value);
    }
    return has;
}

const char *kl_jwt_item(const struct kl_jwt *jwt, const char *claim, size_t i)
{
    const json_t *in = json_object_get(jwt->claims, claim);
    const json_t *one = json_is_string(in) && i == 0 ? in : json_array_get(in, i);

    if (one == NULL) {
        return NULL;
    }
    return json_is_string(one) ? json_string_value(one) : "";
}

/* ---- verifying a whole token ---- */

/* Checks the header and the signature of a token that has been split into its three parts. */
static enum kl_status check_signed(const struct kl_bytes part[3], const struct kl_jwt_keys *keys,
                                   const struct reason *why, const struct kl_jwt_key **signer)
{
    const struct kl_bytes text = {part[0].ptr, part[0].len + 1 + part[1].len};
    uint8_t signature[SIGNATURE_MAX + 3];
    json_t *head = NULL;
    size_t n = 0;
    enum kl_status st = part_json(part[0], &head);

    if (st == KL_INVALID_ARGUMENT) {
        return refuse(why, "the token's header is not a JSON object in base64url");
    }
    st = st == KL_OK ? check_head(head, why) : st;
    if (st == KL_OK &&
        (part[2].len > kl_base64url_len(SIGNATURE_MAX) || !decode(part[2], signature, &n))) {
        st = refuse(why, "the token's signature must be base64url and have at most %d bytes",
                    SIGNATURE_MAX);
    }
    if (st == KL_OK) {
        st = check_signature(keys, head, text, kl_bytes_of(signature, n), why, signer);
    }
    kl_wipe(signature, sizeof signature);
    forget(head);
    return st;
}

enum kl_status kl_jwt_verify(struct kl_bytes token, const struct kl_jwt_want *want,
                             struct kl_jwt **out, char *why, size_t why_len)
{
    const struct reason reason = {why, why_len};
    const struct kl_jwt_key *signer = NULL;
    struct kl_bytes part[3];
    struct kl_jwt *jwt;
    enum kl_status st;

    if (token.len > KL_FOREIGN_TOKEN_MAX) {
        return refuse(&reason, "the token is longer than %d bytes", KL_FOREIGN_TOKEN_MAX);
    }
    if (!split(token, part)) {
        return refuse(&reason,
                      "the token must consist of three parts in base64url, separated by dots");
    }
    st = check_signed(part, want->keys, &reason, &signer);
    if (st != KL_OK) {
        return st;
    }
    jwt = kl_calloc(1, sizeof *jwt);
    if (jwt == NULL) {
        return KL_NO_MEMORY;
    }
    (void)snprintf(jwt->kid, sizeof jwt->kid, "%s", signer == NULL ? "" : signer->kid);
    jwt->text_times = want->text_times;
    st = part_json(part[1], &jwt->claims);
    st = st == KL_OK ? check_claims(jwt, want, &reason)
         : st == KL_INVALID_ARGUMENT
             ? refuse(&reason, "the token's claims are not a JSON object in base64url")
             : st;
    if (st != KL_OK) {
        kl_jwt_free(jwt);
        return st;
    }
    *out = jwt;
    return KL_OK;
}

bool kl_jwt_lacks_key(struct kl_bytes token, struct kl_bytes jwks)
{
    const struct kl_jwt_key *signer = NULL;
    char kid[KL_JWT_KID_MAX + 1];
    char text[200];
    const struct reason why = {text, sizeof text};
    struct kl_jwt_keys *keys = NULL;
    struct kl_bytes part[3];
    bool lacks;

    if (kl_jwt_peek_kid(token, kid) == KL_OK) {
        return !kl_jwks_has(jwks, kid);
    }
    lacks = token.len <= KL_FOREIGN_TOKEN_MAX && split(token, part) &&
            kl_jwt_keys_parse(jwks, &keys, text, sizeof text) == KL_OK &&
            check_signed(part, keys, &why, &signer) == KL_UNAUTHENTICATED;
    kl_jwt_keys_free(keys);
    return lacks;
}

void kl_jwt_free(struct kl_jwt *jwt)
{
    if (jwt != NULL) {
        forget(jwt->claims);
        kl_free(jwt);
    }
}

/* Copies a string member of the header (index 0) or of the claims (index 1). */
static enum kl_status peek(struct kl_bytes token, size_t index, const char *claim, char *out,
                           size_t out_len)
{
    struct kl_bytes part[3];
    json_t *claims = NULL;
    const json_t *value;
    enum kl_status st = KL_NOT_FOUND;

    if (token.len > KL_FOREIGN_TOKEN_MAX || !split(token, part) ||
        part_json(part[index], &claims) != KL_OK) {
        return KL_NOT_FOUND;
    }
    value = json_object_get(claims, claim);
    if (json_is_string(value) && json_string_length(value) < out_len) {
        (void)snprintf(out, out_len, "%s", json_string_value(value));
        st = KL_OK;
    }
    forget(claims);
    return st;
}

enum kl_status kl_jwt_peek(struct kl_bytes token, const char *claim, char *out, size_t out_len)
{
    return peek(token, 1, claim, out, out_len);
}

enum kl_status kl_jwt_peek_kid(struct kl_bytes token, char out[KL_JWT_KID_MAX + 1])
{
    return peek(token, 0, "kid", out, KL_JWT_KID_MAX + 1);
}
