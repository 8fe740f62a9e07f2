/*
 * The key hierarchy. The seal wraps the root keys and the geography root (the backup key). A root
 * key wraps vault keys, a vault key wraps object keys, and an object key encrypts payloads.
 * An object never changes its key. So that a leaked seal and disk cannot decrypt versions written
 * later, each reseal adds a value key, wrapped by the new seal. Payloads are then encrypted with
 * HMAC-SHA256(newest value key, object key). Value keys are numbered from 1 and are never removed.
 * Each is derived from the new seal and its number, so repeating a reseal that a recovery has lost
 * gives the same key. Reseals below feature level 12 have left no value key.
 * All wrapped keys and sealed payloads have this layout (AES-256-GCM, SP 800-38D):
 *   offset  size  field
 *        0     1  format: 1
 *        1     1  content: 1 root key, 2 geography root, 3 vault key, 4 object key, 5 payload,
 *                 6 next seal, 7 value key
 *        2     2  generation of the vault key (vault and object keys), else zero; big-endian
 *        4     4  version of the wrapping root key (vault keys), number of the value key
 *                 (payloads), else zero; big-endian
 *        8    12  nonce, random
 *       20     n  ciphertext
 *     20+n    16  tag
 * The first 8 bytes and the owner's identity are associated data, so a ciphertext that is moved to
 * another vault, object or version cannot be decrypted. Long-lived keys are kept in locked memory
 * where the system allows it, are excluded from core dumps, and are wiped when freed. Temporary
 * keys are wiped before each call returns.
 */
#ifndef KL_CRYPTO_KEYRING_KEYRING_H
#define KL_CRYPTO_KEYRING_KEYRING_H

#include "common/buf.h"
#include "common/limits.h"
#include "server/runtime/clock.h"

#include "record.pb-c.h"

#define KL_KEY_LEN             32
#define KL_CIPHERTEXT_OVERHEAD 36
#define KL_SEALED_MAX          (KL_SECRET_VALUE_MAX + KL_CIPHERTEXT_OVERHEAD)

#define KL_SEAL_ID_LEN 8
#define KL_RESEALS_MAX 256 /* Maximum number of value keys, and of remembered earlier seals. */

/* The source of a seal's key. The numbers are stored and must not change. */
enum kl_seal_provider { KL_SEAL_FILE = 0, KL_SEAL_SHARES = 1, KL_SEAL_PKCS11 = 2 };
/* Return the provider of the record's seal, and the label of its key in the HSM. The label is
 * borrowed; "" means the configured label. */
enum kl_seal_provider kl_keyring_provider(const Kluis__Store__KeyringRecord *record);
const char *kl_keyring_label(const Kluis__Store__KeyringRecord *record);
/* Returns the static string "file", "shares" or "pkcs11". */
const char *kl_seal_provider_name(uint32_t provider);

struct kl_seal;    /* The 32-byte key, in locked memory, that wraps root keys. Thread-safe. */
struct kl_keyring; /* The unwrapped root keys and a bounded cache of vault keys. Thread-safe. */

/*
 * Loads a seal from a file that holds one line of 64 hex digits and has mode 0600 or 0400. Fails
 * with KL_IO, KL_FORBIDDEN (the mode is too open) or KL_INVALID_ARGUMENT (bad contents), and a
 * message in err.
 */
KL_MUST_USE enum kl_status kl_seal_file_open(const char *path, struct kl_seal **out, char *err,
                                             size_t err_len);
/* Generates a seal and writes it to a new, synced file. Fails with KL_IO, or with KL_ALREADY_EXISTS
 * instead of overwriting a file. */
KL_MUST_USE enum kl_status kl_seal_file_create(const char *path, const struct kl_entropy *entropy,
                                               char *err, size_t err_len);
/* Creates a seal from the contents of a seal file. On KL_INVALID_ARGUMENT, *why is a static
 * message. */
KL_MUST_USE enum kl_status kl_seal_parse(struct kl_bytes text, struct kl_seal **out,
                                         const char **why);
/* Creates a seal from a key, which is copied. Fails with KL_NO_MEMORY or KL_CRYPTO. */
KL_MUST_USE enum kl_status kl_seal_new(const uint8_t key[KL_KEY_LEN], struct kl_seal **out);
/* Return the seal's key (KL_KEY_LEN bytes) and its id (KL_SEAL_ID_LEN bytes), both borrowed. The id
 * reveals nothing about the key. */
const uint8_t *kl_seal_key(const struct kl_seal *seal);
const uint8_t *kl_seal_id(const struct kl_seal *seal);
void kl_seal_free(struct kl_seal *seal);
/* Reads a geography's shared key from a file in the format of a seal file, with the same errors as
 * kl_seal_file_open(). Wipe *out after use; it is undefined on failure. */
KL_MUST_USE enum kl_status kl_key_file_read(const char *path, uint8_t out[KL_KEY_LEN], char *err,
                                            size_t err_len);

/* Creates the first keyring record, with root key version 1 and a geography root, wrapped by the
 * seal. geography_key is the 32-byte key shared by all clusters of the geography, or NULL to
 * generate one. *out is allocated as if unpacked with kl_pb_allocator. */
KL_MUST_USE enum kl_status kl_keyring_create(struct kl_seal *seal, const struct kl_entropy *entropy,
                                             const uint8_t *geography_key, uint64_t now_ms,
                                             Kluis__Store__KeyringRecord **out);
/* Unwraps the keys of a record into a keyring, after which the seal is no longer needed. entropy is
 * copied; its ctx is borrowed until the ring is freed and may be used from any thread. Returns
 * KL_CRYPTO for the wrong seal and KL_CORRUPT for an invalid record. */
KL_MUST_USE enum kl_status kl_keyring_open(struct kl_seal *seal, const struct kl_entropy *entropy,
                                           const Kluis__Store__KeyringRecord *record,
                                           struct kl_keyring **out);
void kl_keyring_free(struct kl_keyring *ring);
/* Returns true if the seal can unwrap the record's keys. */
bool kl_keyring_is_under(const Kluis__Store__KeyringRecord *record, struct kl_seal *seal);
/* Returns the version of the newest root key. */
uint32_t kl_keyring_root(const struct kl_keyring *ring);
/* Returns the id of the newest archive root, from which the keys of a continuous archive derive.
 * Its low 20 bits are the version of a root key, and the others the number of a value key, or 0. A
 * reseal keeps the root key, so only the value key keeps the old seal out of later archives. */
uint32_t kl_keyring_archive_root(const struct kl_keyring *ring);
/* Returns the number of the value key in such an id. */
uint32_t kl_archive_root_reseals(uint32_t id);

/*
 * ---- envelopes ----
 * wrapped_vault_key comes from the vault's record. It holds one wrapped key or, during a rotation,
 * the new key followed by the old one. KL_SEALED means that this ring lacks the root key or value
 * key needed, which can happen briefly while a rotation reaches the nodes.
 */

/* The full identity of a payload. The ids are borrowed and must have 16 bytes each, or calls fail
 * with KL_CRYPTO. */
struct kl_identity {
    struct kl_bytes vault_id;
    struct kl_bytes object_id;
    struct kl_bytes version_id; /* Needed only for payloads, not for object keys. */
    uint32_t kind;
};

/* Generates a vault key, wraps it with the newest root key and appends it to *wrapped. */
KL_MUST_USE enum kl_status kl_vault_key_new(struct kl_keyring *ring, struct kl_bytes vault_id,
                                            struct kl_buf *wrapped);
/* Generates the next generation of a vault's key, wraps it with the newest root key and appends it
 * to *wrapped. */
KL_MUST_USE enum kl_status kl_vault_key_next(struct kl_keyring *ring, struct kl_bytes vault_id,
                                             struct kl_bytes wrapped_vault_key,
                                             struct kl_buf *wrapped);
/* Rewraps one vault key with the newest root key and appends it to *wrapped. */
KL_MUST_USE enum kl_status kl_vault_key_rewrap(struct kl_keyring *ring, struct kl_bytes vault_id,
                                               struct kl_bytes ciphertext, struct kl_buf *wrapped);
/* Rewraps an object key with the vault's newest key and appends it to *wrapped. */
KL_MUST_USE enum kl_status kl_object_key_rewrap(struct kl_keyring *ring,
                                                const struct kl_identity *id,
                                                struct kl_bytes wrapped_vault_key,
                                                struct kl_bytes wrapped_object_key,
                                                struct kl_buf *wrapped);
/* Generates an object key, wraps it with the vault's key and appends it to *wrapped. */
KL_MUST_USE enum kl_status kl_object_key_new(struct kl_keyring *ring, const struct kl_identity *id,
                                             struct kl_bytes wrapped_vault_key,
                                             struct kl_buf *wrapped);
/* Encrypts a payload with the object's key and appends it to *sealed. Returns KL_CRYPTO if a
 * wrapped key was tampered with or belongs to another vault or object. */
KL_MUST_USE enum kl_status kl_payload_seal(struct kl_keyring *ring, const struct kl_identity *id,
                                           struct kl_bytes wrapped_vault_key,
                                           struct kl_bytes wrapped_object_key,
                                           struct kl_bytes plain, struct kl_buf *sealed);
/* Decrypts a payload and appends it to *plain, which the caller must wipe. On failure *plain is
 * unchanged. */
KL_MUST_USE enum kl_status kl_payload_open(struct kl_keyring *ring, const struct kl_identity *id,
                                           struct kl_bytes wrapped_vault_key,
                                           struct kl_bytes wrapped_object_key,
                                           struct kl_bytes sealed, struct kl_buf *plain);

/* Returns the number of the value key that a payload needs, or 0 if it needs none. */
uint32_t kl_payload_value_key(struct kl_bytes sealed);
/* Decrypts a payload into `plain`, which has room for sealed.len - KL_CIPHERTEXT_OVERHEAD bytes. On
 * failure no plaintext is left there. */
KL_MUST_USE enum kl_status kl_payload_open_at(struct kl_keyring *ring, const struct kl_identity *id,
                                              struct kl_bytes wrapped_vault_key,
                                              struct kl_bytes wrapped_object_key,
                                              struct kl_bytes sealed, uint8_t *plain);

/* Disables core dumps and ptrace for this process, and checks that key memory can be locked. Call
 * it once at startup. Returns NULL on success, or a warning to log about the protection that is
 * missing. */
const char *kl_crypto_harden(void);

#endif
