/*
 * Generates, imports, stores and uses users' keys. A key is immutable and reference-counted, and
 * any number of threads may use it at once. Its private part is only ever held in private memory
 * (private.h). common/key_types.h defines the names and numbers of key types, curves and
 * operations.
 */
#ifndef KL_CRYPTO_PKEY_PKEY_H
#define KL_CRYPTO_PKEY_PKEY_H

#include "common/buf.h"
#include "common/key_types.h"

#include "record.pb-c.h"

struct kl_pkey;

/* Describes invalid input for an error message: the field, and a statement of the rule that it
 * breaks. It never quotes a secret part of the input. */
struct kl_flaw {
    char field[32];
    char limit[200];
};
/* Fills in *flaw and returns status. */
enum kl_status kl_flaw(struct kl_flaw *flaw, enum kl_status status, const char *field,
                       const char *format, ...) __attribute__((format(printf, 4, 5)));

/* ---- generating, importing and storing ---- */

/* Fills in the defaults (RSA 2048, curve P-256, oct 256) and validates the type, size and curve. */
KL_MUST_USE enum kl_status kl_pkey_check(Kluis__Store__KeyPart *wanted, struct kl_flaw *flaw);

/* Returns KL_INVALID_ARGUMENT with *flaw if the machine's policy forbids keys on this curve. */
KL_MUST_USE enum kl_status kl_curve_allowed(uint32_t curve, struct kl_flaw *flaw);

/* Generates a key with the parameters in `wanted`, which has passed kl_pkey_check(). RSA takes from
 * tenths of a second to several seconds. proceed, unless NULL, is called meanwhile and cancels with
 * KL_CANCELLED by returning false. Also fails with KL_CRYPTO or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_pkey_new(const Kluis__Store__KeyPart *wanted,
                                       bool (*proceed)(void *arg), void *arg, struct kl_pkey **out);

/* Parses a key file: a JWK (RFC 7517), or PEM or DER as openssl writes them, optionally encrypted.
 * Text may have a byte-order mark or any line ends, or be UTF-16. password is NULL if none was
 * given. *operations receives a JWK's key_ops, sign and verify for an RSA-PSS key, and otherwise 0.
 * If key_ops has only import or export, it receives UINT32_MAX, which no type of key supports.
 * Fails with KL_INVALID_ARGUMENT or KL_TOO_LARGE and *flaw, also if the file holds more than that
 * key. */
KL_MUST_USE enum kl_status kl_pkey_read(struct kl_bytes file, const char *password,
                                        struct kl_pkey **out, uint32_t *operations,
                                        struct kl_flaw *flaw);

/* Serialises a key for storage, before encryption: PKCS#8 DER, or the raw bytes of a symmetric key.
 * *out is *n bytes of private memory; free it with kl_private_free(). */
KL_MUST_USE enum kl_status kl_pkey_pack(const struct kl_pkey *key, uint8_t **out, size_t *n);
/* Recreates a key from the output of kl_pkey_pack(). Fails with KL_CORRUPT or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_pkey_unpack(struct kl_bytes packed, uint32_t type,
                                          struct kl_pkey **out);

struct kl_pkey *kl_pkey_ref(struct kl_pkey *key);
/* Releases a reference, and wipes the key when it was the last. key may be NULL. */
void kl_pkey_free(struct kl_pkey *key);

/* Returns the key's public part, borrowed and without permitted operations. A key read from a JWK
 * also has operation_order and curve_alias. */
const Kluis__Store__KeyPart *kl_pkey_public(const struct kl_pkey *key);
/* Returns true if two public parts are equal. For symmetric keys this compares only the size. */
bool kl_key_part_eq(const Kluis__Store__KeyPart *a, const Kluis__Store__KeyPart *b);

/* ---- cryptographic operations (use.c) ---- */

/* An algorithm, named as in Azure's API: for example "RSA-OAEP-256", "ES256" or "A256GCM". */
struct kl_algorithm;
/* Returns the named algorithm if it supports the operation and suits the key. Otherwise returns
 * NULL and sets *flaw for the field "algorithm". rsa1_5 is true if the configuration allows
 * RSA1_5. */
const struct kl_algorithm *kl_algorithm_find(const char *name, enum kl_key_operation operation,
                                             const Kluis__Store__KeyPart *key, bool rsa1_5,
                                             struct kl_flaw *flaw);

struct kl_cipher_text {
    struct kl_bytes value, iv, aad, tag;
};
struct kl_cipher_out {
    struct kl_buf value; /* Initialise it with KL_BUF(maximum size), and wipe it after use. */
    uint8_t iv[16], tag[16];
    size_t iv_len, tag_len;
};
/* Encrypts, decrypts, wraps or unwraps. Fails with KL_INVALID_ARGUMENT or KL_TOO_LARGE and *flaw.
 * The error never reveals why a ciphertext could not be decrypted. */
KL_MUST_USE enum kl_status kl_pkey_crypt(struct kl_pkey *key, const struct kl_algorithm *algorithm,
                                         enum kl_key_operation operation,
                                         const struct kl_cipher_text *in, struct kl_cipher_out *out,
                                         struct kl_flaw *flaw);
/* Signs a digest and appends the signature to *out. An EC signature is r and s at full length (RFC
 * 7518, 3.4). */
KL_MUST_USE enum kl_status kl_pkey_sign(struct kl_pkey *key, const struct kl_algorithm *algorithm,
                                        struct kl_bytes digest, struct kl_buf *out,
                                        struct kl_flaw *flaw);
/* Verifies a signature. A malformed or wrong signature is not an error: it sets *valid to false. */
KL_MUST_USE enum kl_status kl_pkey_verify(struct kl_pkey *key, const struct kl_algorithm *algorithm,
                                          struct kl_bytes digest, struct kl_bytes signature,
                                          bool *valid, struct kl_flaw *flaw);

#endif
