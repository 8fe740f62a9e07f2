/*
 * Signs and verifies JSON web tokens (RFC 7519, RFC 7515). Each key is bound to one algorithm; the
 * algorithm in a token's header is only compared with it and never selects it. The functions do no
 * I/O and read no clock.
 */
#ifndef KL_JWT_H
#define KL_JWT_H

#include "common/buf.h"
#include "common/status.h"

#include <openssl/evp.h>

#define KL_JWT_LEEWAY_MS 300000 /* Allowed clock skew at both ends of a token's validity period. */
#define KL_JWT_KID_MAX   255
#define KL_JWKS_MAX      65536 /* Maximum size of a JWK set in bytes. */
#define KL_JWKS_KEYS_MAX 64

enum kl_jwt_alg {
    KL_JWT_RS256 = 1,
    KL_JWT_RS384,
    KL_JWT_RS512,
    KL_JWT_PS256,
    KL_JWT_PS384,
    KL_JWT_PS512,
    KL_JWT_ES256,
    KL_JWT_ES384,
    KL_JWT_ES512,
};

/* ---- keys ---- */

/* A set of public keys. It is thread-safe if no keys are added after it is shared. */
struct kl_jwt_keys;

KL_MUST_USE enum kl_status kl_jwt_keys_new(struct kl_jwt_keys **out);
void kl_jwt_keys_free(struct kl_jwt_keys *keys); /* NULL is allowed */
/* Adds a public key, given as SubjectPublicKeyInfo in DER. A key whose kid is "" is tried for every
 * token. Returns KL_INVALID_ARGUMENT if the key is malformed, does not suit `alg`, or is RSA
 * outside 2,048 to 8,192 bits, and KL_EXHAUSTED if the set is full. */
KL_MUST_USE enum kl_status kl_jwt_keys_add(struct kl_jwt_keys *keys, const char *kid,
                                           enum kl_jwt_alg alg, struct kl_bytes spki);
/* Parses an issuer's JWK set (RFC 7517). It keeps the RSA and EC keys that may verify signatures
 * and skips the others. A key without "alg" gets RS256 or the algorithm of its curve. With
 * KL_INVALID_ARGUMENT or KL_TOO_LARGE, `err` names the wrong key and member, or says that no usable
 * key is left. */
KL_MUST_USE enum kl_status kl_jwt_keys_parse(struct kl_bytes jwks, struct kl_jwt_keys **out,
                                             char *err, size_t err_len);
/* Appends the usable keys of a fetched JWK set to *out, as a JWK set without a NUL. Unlike
 * kl_jwt_keys_parse(), it also skips malformed and weak keys, because the issuer's set cannot be
 * corrected here. The result does not depend on the order of the keys or on unused members. On
 * failure, `err` gives the reason, for example that no usable key is left. */
KL_MUST_USE enum kl_status kl_jwks_select(struct kl_bytes jwks, struct kl_buf *out, char *err,
                                          size_t err_len);
/* Returns true if the JWK set has a key with this id. */
bool kl_jwks_has(struct kl_bytes jwks, const char *kid);
/* Returns true if both JWK sets can be parsed and have no public key in common. */
bool kl_jwks_are_disjoint(struct kl_bytes a, struct kl_bytes b);
/* If `other` lacks a public key of `jwks`, appends the set without those keys. */
KL_MUST_USE enum kl_status kl_jwks_narrow(struct kl_bytes jwks, struct kl_bytes other,
                                          struct kl_buf *out);

/* ---- tokens ---- */

struct kl_jwt_want {
    const struct kl_jwt_keys *keys;
    const char *issuer;   /* The "iss" claim must equal this. */
    const char *audience; /* The "aud" claim must equal this or be a list that contains it. */
    /* Current time in Unix milliseconds, compared with "exp" and "nbf" within KL_JWT_LEEWAY_MS. */
    uint64_t now_ms;
    /* Maximum time from now_ms to "exp", not counting the leeway; 0 means no limit. */
    uint64_t life_max_ms;
    bool text_times; /* Times may also be strings of digits, as in the assertions of .NET. */
};
struct kl_jwt; /* A token that kl_jwt_verify() has accepted. */

/* Verifies a token's signature, issuer, audience and validity period; "exp" is required. With
 * KL_UNAUTHENTICATED, `why` holds a message for the user that never quotes the token. A message
 * about times mentions the clocks and the difference. It can also fail with KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_jwt_verify(struct kl_bytes token, const struct kl_jwt_want *want,
                                         struct kl_jwt **out, char *why, size_t why_len);
void kl_jwt_free(struct kl_jwt *jwt); /* Wipes and frees the token. NULL is allowed. */
/* Returns a string claim, borrowed from the token, or NULL if there is none. */
const char *kl_jwt_text(const struct kl_jwt *jwt, const char *claim);
/* Returns the id of the key that has verified the token, borrowed from it, or "" if it has none. */
const char *kl_jwt_key_id(const struct kl_jwt *jwt);
/* Returns true if the claim is true, or is the string "true", which some issuers send instead. */
bool kl_jwt_flag(const struct kl_jwt *jwt, const char *claim, bool if_absent);
/* Returns a time claim (NumericDate) in Unix milliseconds, or 0 if there is none. */
uint64_t kl_jwt_time_ms(const struct kl_jwt *jwt, const char *claim);
/* Returns true if the claim equals `value` or is a list that contains it. */
bool kl_jwt_has(const struct kl_jwt *jwt, const char *claim, const char *value);
/* Returns element i of a list claim, borrowed from the token, or NULL past its end. A string claim
 * counts as a list of one, and an element that is not a string gives "". */
const char *kl_jwt_item(const struct kl_jwt *jwt, const char *claim, size_t i);

/* Returns true if the token has three base64url parts. This cheap test distinguishes JWTs from
 * other bearer tokens. */
bool kl_jwt_is(struct kl_bytes token);
/* Copies a string claim from an unverified token, or returns KL_NOT_FOUND. Use it only to choose
 * how to verify the token, for example to find the keys for its "iss". */
KL_MUST_USE enum kl_status kl_jwt_peek(struct kl_bytes token, const char *claim, char *out,
                                       size_t out_len);
/* Copies the key id from the header of an unverified token, or returns KL_NOT_FOUND. */
KL_MUST_USE enum kl_status kl_jwt_peek_kid(struct kl_bytes token, char out[KL_JWT_KID_MAX + 1]);
/* Returns true if the token's key is missing from the JWK set: the set has no key with its "kid",
 * or the token has no "kid" and no key verifies its signature. */
bool kl_jwt_lacks_key(struct kl_bytes token, struct kl_bytes jwks);

/* ---- signing ---- */

struct kl_jwt_claim {
    const char *name;
    const char *text; /* The string value, or NULL if the claim is a time. */
    uint64_t time_ms; /* The time value, which is written in whole seconds, rounded down. */
};
/* Signs the claims and appends the token to *out. The key must be RSA, or EC on the algorithm's
 * curve. Returns KL_INVALID_ARGUMENT if a string is not UTF-8 or has control characters, and can
 * fail with KL_CRYPTO, KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_jwt_sign(EVP_PKEY *key, enum kl_jwt_alg alg, const char *kid,
                                       const struct kl_jwt_claim *claims, size_t n,
                                       struct kl_buf *out);

#endif
