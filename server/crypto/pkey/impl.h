/* Internals of struct kl_pkey, for the files in server/crypto that create and use keys. */
#ifndef KL_CRYPTO_PKEY_IMPL_H
#define KL_CRYPTO_PKEY_IMPL_H

#include "server/crypto/pkey/held.h"

#include <openssl/evp.h>
#include <openssl/pkcs12.h>
#include <stdatomic.h>

enum { KL_PKEY_SIGNERS = 4 };

struct kl_pkey {
    atomic_uint refs;
    Kluis__Store__KeyPart *part;
    EVP_PKEY *evp; /* Set for RSA and EC keys. */
    /* The contexts of earlier ECDSA signatures, or NULL. Creating one costs a third as much as a
     * signature. A thread takes a context out of this array while it uses it. */
    _Atomic(EVP_PKEY_CTX *) signers[KL_PKEY_SIGNERS];
    uint8_t *bytes; /* A symmetric key: part->bits / 8 bytes of private memory. */
    /* Set for an HSM key; evp then holds only the public key, and bytes is NULL. */
    const struct kl_pkey_holder *holder;
};

/* Creates a key from evp and takes ownership of evp, even on failure. Returns KL_INVALID_ARGUMENT
 * with *flaw if the type, size or curve is unsupported. */
KL_MUST_USE enum kl_status kl_pkey_take(EVP_PKEY *evp, struct kl_pkey **out, struct kl_flaw *flaw);
/* Works like kl_pkey_take() for an imported key, and also checks that its numbers are
 * consistent. */
KL_MUST_USE enum kl_status kl_pkey_take_sound(EVP_PKEY *evp, struct kl_pkey **out,
                                              struct kl_flaw *flaw);
/* Creates a symmetric key from a copy of the bytes. */
KL_MUST_USE enum kl_status kl_pkey_take_bytes(struct kl_bytes bytes, struct kl_pkey **out,
                                              struct kl_flaw *flaw);
/* Creates a symmetric key without key material, for a key that an HSM holds. */
KL_MUST_USE enum kl_status kl_pkey_take_size(uint32_t bits, struct kl_pkey **out,
                                             struct kl_flaw *flaw);
/* Parses a JSON Web Key (jwk.c). The text need not be NUL-terminated. */
KL_MUST_USE enum kl_status kl_pkey_read_jwk(struct kl_bytes text, struct kl_pkey **out,
                                            uint32_t *operations, struct kl_flaw *flaw);

/* Works like kl_pkey_read(), but leaves the PEM blocks that are no private keys to the caller. */
KL_MUST_USE enum kl_status kl_pkey_read_among(struct kl_bytes file, const char *password,
                                              struct kl_pkey **out, struct kl_flaw *flaw);

/* The error text for a file in which nothing looks like a key. */
#define KL_NO_KEY "the file must hold a private key as JWK, PEM or DER"

/* Returns the RSA or EC key in a PKCS#8 structure, or NULL if it is too long or of another type;
 * *other is set in the latter case. The type is checked before decoding, because for some types
 * OpenSSL computes the public part, at a cost that the file controls. */
EVP_PKEY *kl_pkcs8_key(const PKCS8_PRIV_KEY_INFO *info, bool *other);
/* Empties OpenSSL's error queue, and returns true if it reported an unsupported cipher. */
bool kl_lacks_cipher(void);
/* Sets *flaw to say that the key type is unsupported, and returns KL_INVALID_ARGUMENT. */
enum kl_status kl_other_type(struct kl_flaw *flaw, const char *field);

/* Return OpenSSL's group name and NID of a curve. */
const char *kl_curve_group(uint32_t curve);
int kl_curve_nid(uint32_t curve);
bool kl_rsa_bits_fit(uint32_t bits);

bool kl_text_holds(struct kl_bytes text, const char *words);
/* Sets *text to the file's text without a byte-order mark, in *room. PEM becomes plain lines, and
 * other UTF-16 becomes UTF-8. Returns false if such UTF-16 is not valid. */
KL_MUST_USE bool kl_text_plain(struct kl_bytes file, struct kl_buf *room, struct kl_bytes *text);

/* ---- the parts of a file (pem.c) ---- */

/* The field of a flaw that names a part of a file which would be left over. */
#define KL_FIELD_REST "file_part"

/* One block of a PEM file. The callback of kl_pem_blocks() may decrypt `der` in place. */
struct kl_pem_block {
    unsigned number; /* The first block has the number 1. */
    char *name, *header;
    uint8_t *der;
    long len;
};
typedef enum kl_status (*kl_pem_fn)(void *arg, const struct kl_pem_block *block);
/* Passes each block to `fn` until that fails. Returns KL_INVALID_ARGUMENT with *flaw if the text
 * also holds a damaged block, which is reported for `field`, or a key or certificate in another format. */
KL_MUST_USE enum kl_status kl_pem_blocks(struct kl_bytes text, kl_pem_fn fn, void *arg,
                                         const char *field, struct kl_flaw *flaw);
bool kl_pem_is_private_key(const struct kl_pem_block *block);
/* Checks a block that an import does not store. It accepts EC parameters, and a public key that is
 * part of one of the n DER encodings in `known`. */
KL_MUST_USE enum kl_status kl_pem_check_rest(const struct kl_pem_block *block,
                                             const struct kl_buf *known, size_t n,
                                             struct kl_flaw *flaw);
/* Returns true if only white space and zeros follow `at` in the data. */
bool kl_der_ends_at(struct kl_bytes data, const uint8_t *at);

/* ---- RSA decryption by the HSM (held.c); these return the holder's statuses ---- */

/* Decrypts without removing padding. `block` must be value.len zeroed bytes. */
KL_MUST_USE enum kl_status kl_held_raw(const struct kl_pkey *key, struct kl_bytes value,
                                       uint8_t *block);
KL_MUST_USE enum kl_status kl_held_oaep(const struct kl_pkey *key, unsigned digest_len,
                                        struct kl_bytes value, struct kl_buf *out);

/* ---- cost.c ---- */

/* The total rounds of key derivation allowed for one file, which take a few seconds. Common tools
 * write 2,000 to 600,000. */
#define KL_ROUNDS_MAX 8000000u
/* Subtracts the rounds needed for decryption from *left. Returns false if too few are left. */
KL_MUST_USE bool kl_sealed_is_cheap(const X509_ALGOR *algorithm, uint64_t *left);
/* Subtracts from *left the rounds needed to check a PKCS#12 MAC three times: with the password, an
 * empty one and none. Returns false if too few are left. */
KL_MUST_USE bool kl_pkcs12_mac_is_cheap(const PKCS12 *file, uint64_t *left);

#endif
