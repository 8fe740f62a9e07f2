/*
 * Envelope encryption of vault keys, object keys and payloads. Each ciphertext is bound to its full
 * identity:
 *   vault key    vault id
 *   object key   vault id, object id, kind
 *   payload      vault id, object id, version id, kind
 * Plaintext keys stay on the stack and are wiped before each function returns.
 */
#include "server/crypto/keyring/ring.h"

#include "common/alloc.h"

#include <openssl/hmac.h>

static bool is_id(struct kl_bytes id)
{
    return id.len == KL_ID_LEN;
}

static struct kl_ciphertext_id object_id(const struct kl_identity *id)
{
    struct kl_ciphertext_id ciphertext_id = {.what = KL_CIPHERTEXT_OBJECT_KEY};

    kl_ciphertext_id_add(&ciphertext_id, id->vault_id);
    kl_ciphertext_id_add(&ciphertext_id, id->object_id);
    kl_ciphertext_id_add_be32(&ciphertext_id, id->kind);
    return ciphertext_id;
}

static struct kl_ciphertext_id payload_id(const struct kl_identity *id, uint32_t value_key)
{
    struct kl_ciphertext_id ciphertext_id = {.what = KL_CIPHERTEXT_PAYLOAD,
                                             .root_version = value_key};

    kl_ciphertext_id_add(&ciphertext_id, id->vault_id);
    kl_ciphertext_id_add(&ciphertext_id, id->object_id);
    kl_ciphertext_id_add(&ciphertext_id, id->version_id);
    kl_ciphertext_id_add_be32(&ciphertext_id, id->kind);
    return ciphertext_id;
}

/* Generates a random key and wraps it with the key `with`. */
static enum kl_status wrap_new(struct kl_keyring *ring, const uint8_t *with,
                               const struct kl_ciphertext_id *id, struct kl_buf *wrapped)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = ring->entropy.fill(ring->entropy.ctx, key, sizeof key);

    if (st == KL_OK) {
        st = kl_ciphertext_seal(ring->cipher, &ring->entropy, with, id,
                                kl_bytes_of(key, sizeof key), wrapped);
    }
    kl_wipe(key, sizeof key);
    return st;
}

static struct kl_ciphertext_id vault_key_id(const struct kl_keyring *ring, struct kl_bytes vault_id,
                                            uint16_t generation)
{
    struct kl_ciphertext_id id = {.what = KL_CIPHERTEXT_VAULT_KEY,
                                  .root_version = kl_keyring_root(ring),
                                  .generation = generation};

    kl_ciphertext_id_add(&id, vault_id);
    return id;
}

static enum kl_status vault_key_new(struct kl_keyring *ring, struct kl_bytes vault_id,
                                    uint16_t generation, struct kl_buf *wrapped)
{
    struct kl_ciphertext_id id;

    if (!is_id(vault_id)) {
        return KL_CRYPTO;
    }
    id = vault_key_id(ring, vault_id, generation);
    return wrap_new(ring, ring->secrets->roots[ring->newest], &id, wrapped);
}

enum kl_status kl_vault_key_new(struct kl_keyring *ring, struct kl_bytes vault_id,
                                struct kl_buf *wrapped)
{
    return vault_key_new(ring, vault_id, 0, wrapped);
}

enum kl_status kl_vault_key_next(struct kl_keyring *ring, struct kl_bytes vault_id,
                                 struct kl_bytes wrapped_vault_key, struct kl_buf *wrapped)
{
    return vault_key_new(ring, vault_id,
                         (uint16_t)(kl_wrapped_key_generation(wrapped_vault_key) + 1), wrapped);
}

enum kl_status kl_vault_key_rewrap(struct kl_keyring *ring, struct kl_bytes vault_id,
                                   struct kl_bytes ciphertext, struct kl_buf *wrapped)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = kl_ring_vault_key(ring, vault_id, ciphertext, key);

    if (st == KL_OK) {
        const struct kl_ciphertext_id id =
            vault_key_id(ring, vault_id, kl_wrapped_key_generation(ciphertext));

        st = kl_ciphertext_seal(ring->cipher, &ring->entropy, ring->secrets->roots[ring->newest],
                                &id, kl_bytes_of(key, sizeof key), wrapped);
    }
    kl_wipe(key, sizeof key);
    return st;
}

/* Selects the wrapped vault key of that generation. A vault has two while its key is being
 * rotated. */
static struct kl_bytes ciphertext_of(struct kl_bytes ciphertexts, uint16_t generation)
{
    if (ciphertexts.len != (size_t)2 * KL_WRAPPED_KEY_CIPHERTEXT_LEN) {
        return ciphertexts;
    }
    return kl_bytes_of(generation == kl_wrapped_key_generation(ciphertexts)
                           ? ciphertexts.ptr
                           : ciphertexts.ptr + KL_WRAPPED_KEY_CIPHERTEXT_LEN,
                       KL_WRAPPED_KEY_CIPHERTEXT_LEN);
}

/* Wraps an object key with the vault's newest key. If `key` is NULL, generates a new object key. */
static enum kl_status wrap_object_key(struct kl_keyring *ring, const struct kl_identity *id,
                                      struct kl_bytes wrapped_vault_key, const uint8_t *key,
                                      struct kl_buf *wrapped)
{
    const uint16_t generation = kl_wrapped_key_generation(wrapped_vault_key);
    uint8_t vault_key[KL_KEY_LEN];
    struct kl_ciphertext_id ciphertext_id;
    enum kl_status st;

    if (!is_id(id->vault_id) || !is_id(id->object_id)) {
        return KL_CRYPTO;
    }
    st = kl_ring_vault_key(ring, id->vault_id, ciphertext_of(wrapped_vault_key, generation),
                           vault_key);
    if (st == KL_OK) {
        ciphertext_id = object_id(id);
        ciphertext_id.generation = generation;
        st = key == NULL
                 ? wrap_new(ring, vault_key, &ciphertext_id, wrapped)
                 : kl_ciphertext_seal(ring->cipher, &ring->entropy, vault_key, &ciphertext_id,
                                      kl_bytes_of(key, KL_KEY_LEN), wrapped);
    }
    kl_wipe(vault_key, sizeof vault_key);
    return st;
}

enum kl_status kl_object_key_new(struct kl_keyring *ring, const struct kl_identity *id,
                                 struct kl_bytes wrapped_vault_key, struct kl_buf *wrapped)
{
    return wrap_object_key(ring, id, wrapped_vault_key, NULL, wrapped);
}

/* Unwraps the key of the object. Wipe *key after use. */
static enum kl_status object_key(struct kl_keyring *ring, const struct kl_identity *id,
                                 struct kl_bytes wrapped_vault_key,
                                 struct kl_bytes wrapped_object_key, uint8_t key[KL_KEY_LEN])
{
    const uint16_t generation = kl_wrapped_key_generation(wrapped_object_key);
    uint8_t vault_key[KL_KEY_LEN];
    struct kl_ciphertext_id ciphertext_id;
    enum kl_status st;

    if (!is_id(id->vault_id) || !is_id(id->object_id)) {
        return KL_CRYPTO;
    }
    st = kl_ring_vault_key(ring, id->vault_id, ciphertext_of(wrapped_vault_key, generation),
                           vault_key);
    if (st == KL_OK) {
        ciphertext_id = object_id(id);
        ciphertext_id.generation = generation;
        st = kl_ciphertext_open(ring->cipher, vault_key, &ciphertext_id, wrapped_object_key, key,
                                KL_KEY_LEN);
    }
    kl_wipe(vault_key, sizeof vault_key);
    return st;
}

enum kl_status kl_object_key_rewrap(struct kl_keyring *ring, const struct kl_identity *id,
                                    struct kl_bytes wrapped_vault_key,
                                    struct kl_bytes wrapped_object_key, struct kl_buf *wrapped)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = object_key(ring, id, wrapped_vault_key, wrapped_object_key, key);

    st = st == KL_OK ? wrap_object_key(ring, id, wrapped_vault_key, key, wrapped) : st;
    kl_wipe(key, sizeof key);
    return st;
}

/* Derives the key that encrypts payloads from the object key and the numbered value key. With
 * value_key 0 it is the object key itself. Wipe *key after use. */
static enum kl_status payload_key(struct kl_keyring *ring, const struct kl_identity *id,
                                  struct kl_bytes wrapped_vault_key,
                                  struct kl_bytes wrapped_object_key, uint32_t value_key,
                                  uint8_t key[KL_KEY_LEN])
{
    uint8_t own[KL_KEY_LEN];
    enum kl_status st;

    if (!is_id(id->version_id)) {
        return KL_CRYPTO;
    }
    if (value_key == 0) {
        return object_key(ring, id, wrapped_vault_key, wrapped_object_key, key);
    }
    if (value_key > ring->value_keys_n) {
        return KL_SEALED; /* This node has not yet loaded the keyring of the latest reseal. */
    }
    st = object_key(ring, id, wrapped_vault_key, wrapped_object_key, own);
    if (st == KL_OK && HMAC(EVP_sha256(), ring->secrets->value_keys[value_key - 1], KL_KEY_LEN, own,
                            sizeof own, key, NULL) == NULL) {
        st = KL_CRYPTO;
    }
    kl_wipe(own, sizeof own);
    return st;
}

enum kl_status kl_payload_seal(struct kl_keyring *ring, const struct kl_identity *id,
                               struct kl_bytes wrapped_vault_key,
                               struct kl_bytes wrapped_object_key, struct kl_bytes plain,
                               struct kl_buf *sealed)
{
    uint8_t key[KL_KEY_LEN];
    struct kl_ciphertext_id ciphertext_id;
    enum kl_status st;

    if (plain.len > KL_SEALED_MAX - KL_CIPHERTEXT_OVERHEAD) {
        return KL_TOO_LARGE;
    }
    st = payload_key(ring, id, wrapped_vault_key, wrapped_object_key, ring->value_keys_n, key);
    if (st == KL_OK) {
        ciphertext_id = payload_id(id, ring->value_keys_n);
        st = kl_ciphertext_seal(ring->cipher, &ring->entropy, key, &ciphertext_id, plain, sealed);
    }
    kl_wipe(key, sizeof key);
    return st;
}

uint32_t kl_payload_value_key(struct kl_bytes sealed)
{
    return sealed.len < KL_CIPHERTEXT_OVERHEAD ? 0 : kl_get_be32(sealed.ptr + 4);
}

enum kl_status kl_payload_open_at(struct kl_keyring *ring, const struct kl_identity *id,
                                  struct kl_bytes wrapped_vault_key,
                                  struct kl_bytes wrapped_object_key, struct kl_bytes sealed,
                                  uint8_t *plain)
{
    uint8_t key[KL_KEY_LEN];
    uint32_t value_key;
    struct kl_ciphertext_id ciphertext_id;
    enum kl_status st;

    if (sealed.len < KL_CIPHERTEXT_OVERHEAD || sealed.len > KL_SEALED_MAX) {
        return KL_CRYPTO;
    }
    value_key = kl_payload_value_key(sealed);
    st = payload_key(ring, id, wrapped_vault_key, wrapped_object_key, value_key, key);
    if (st == KL_OK) {
        ciphertext_id = payload_id(id, value_key);
        st = kl_ciphertext_open(ring->cipher, key, &ciphertext_id, sealed, plain,
                                sealed.len - KL_CIPHERTEXT_OVERHEAD);
    }
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_payload_open(struct kl_keyring *ring, const struct kl_identity *id,
                               struct kl_bytes wrapped_vault_key,
                               struct kl_bytes wrapped_object_key, struct kl_bytes sealed,
                               struct kl_buf *plain)
{
    size_t before = plain->len;
    enum kl_status st;
    uint8_t *out;

    if (sealed.len < KL_CIPHERTEXT_OVERHEAD || sealed.len > KL_SEALED_MAX) {
        return KL_CRYPTO;
    }
    st = kl_buf_grow(plain, sealed.len - KL_CIPHERTEXT_OVERHEAD, &out);
    if (st != KL_OK) {
        return st;
    }
    st = kl_payload_open_at(ring, id, wrapped_vault_key, wrapped_object_key, sealed, out);
    if (st != KL_OK) {
        plain->len = before; /* A failed decryption must leave the output buffer unchanged. */
    }
    return st;
}
