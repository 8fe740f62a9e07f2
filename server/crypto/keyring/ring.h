/*
 * Keyring internals, shared by the code for envelopes, backups and record changes. Internal to
 * server/crypto.
 */
#ifndef KL_CRYPTO_KEYRING_RING_H
#define KL_CRYPTO_KEYRING_RING_H

#include "common/formats/wrapped_key.h"
#include "server/crypto/keyring/aead.h"

#include <assert.h>
#include <pthread.h>

#define KL_WRAPPED_KEY_LEN (KL_KEY_LEN + KL_CIPHERTEXT_OVERHEAD)
static_assert(KL_WRAPPED_KEY_LEN == KL_WRAPPED_KEY_CIPHERTEXT_LEN,
              "the state machine must agree on the length of a wrapped key");

/* All plaintext keys of a keyring, in one block of locked memory. */
struct kl_ring_secrets {
    /* The first root encrypts new backups; the others only decrypt. */
    uint8_t geography_roots[1 + KL_GEOGRAPHY_OLDER_MAX][KL_KEY_LEN];
    uint8_t roots[KL_KEYRING_ROOTS_MAX][KL_KEY_LEN];
    uint8_t value_keys[KL_RESEALS_MAX][KL_KEY_LEN]; /* Value key number n is at index n - 1. */
    uint8_t vault_keys[KL_VAULT_KEY_CACHE_MAX][KL_KEY_LEN]; /* Indexed like kl_keyring.slots. */
};

struct kl_ring_slot {
    uint8_t vault_id[KL_ID_LEN];
    uint8_t wrapped[KL_WRAPPED_KEY_LEN];
    uint64_t used; /* Tick of the last use, or 0 if the slot is empty. */
};

struct kl_keyring {
    EVP_CIPHER *cipher;
    struct kl_entropy entropy;
    struct kl_ring_secrets *secrets;
    uint8_t geography_root_ids[1 + KL_GEOGRAPHY_OLDER_MAX][KL_ID_LEN];
    size_t geography_roots_n;
    uint32_t versions[KL_KEYRING_ROOTS_MAX]; /* The version of each key in secrets->roots. */
    size_t roots_n;
    uint32_t value_keys_n;
    size_t newest;        /* Index of the root key with the highest version. */
    pthread_mutex_t lock; /* Guards the members below and secrets->vault_keys. */
    uint64_t tick;
    struct kl_ring_slot slots[KL_VAULT_KEY_CACHE_MAX];
};

/* Return the identities to which the keys wrapped by the seal are bound. */
struct kl_ciphertext_id kl_ring_root_id(uint32_t version);
struct kl_ciphertext_id kl_ring_value_id(uint32_t number);
struct kl_ciphertext_id kl_ring_geography_id(struct kl_bytes fingerprint);
/* Computes the id of a geography root, which reveals nothing about the key. */
KL_MUST_USE enum kl_status kl_ring_fingerprint(const uint8_t root[KL_KEY_LEN],
                                               uint8_t out[KL_ID_LEN]);
/* Returns the root key of that version, borrowed from the ring, or NULL. */
const uint8_t *kl_ring_root(const struct kl_keyring *ring, uint32_t version);
/* Derives the archive root with that id: the root key or, with a value key, HKDF-SHA256 of that key
 * with the root key as the salt. Returns KL_SEALED if the ring lacks one. Wipe *key after use. */
KL_MUST_USE enum kl_status kl_ring_archive_root(const struct kl_keyring *ring, uint32_t id,
                                                uint8_t key[KL_KEY_LEN]);
/* Returns the geography root with that fingerprint, borrowed from the ring, or NULL. */
const uint8_t *kl_ring_geography_root(const struct kl_keyring *ring, const uint8_t id[KL_ID_LEN]);
/* Replace a field of a record with a copy of `from`, or with `key` wrapped by the seal. */
KL_MUST_USE enum kl_status kl_ring_copy(struct kl_bytes from, ProtobufCBinaryData *to);
KL_MUST_USE enum kl_status kl_ring_wrap(struct kl_seal *seal, const struct kl_entropy *entropy,
                                        const struct kl_ciphertext_id *id, const uint8_t *key,
                                        ProtobufCBinaryData *to);

/* Gets the plaintext of one wrapped vault key, from the cache or by unwrapping it. Wipe *key after
 * use. Fails with KL_CRYPTO or KL_SEALED. */
KL_MUST_USE enum kl_status kl_ring_vault_key(struct kl_keyring *ring, struct kl_bytes vault_id,
                                             struct kl_bytes wrapped, uint8_t key[KL_KEY_LEN]);

#endif
