/*
 * The keyring holds the keys that the seal unwrapped, and a cache of recently used vault keys.
 * The cache is four-way set-associative. The set is chosen by four bytes of the wrapped key's tag,
 * which are effectively random. A hit compares the whole wrapped key and the vault id. Only keys
 * that were unwrapped successfully are cached, so a forged ciphertext costs one decryption attempt
 * but never evicts an entry.
 */
#include "server/crypto/keyring/ring.h"

#include "common/alloc.h"
#include "server/crypto/keyring/seal.h"
#include "server/crypto/memory.h"

#include <assert.h>

enum { WAYS = 4, SETS = KL_VAULT_KEY_CACHE_MAX / WAYS };
enum { ROOT_VERSION_BITS = 20 }; /* See kl_keyring_archive_root(). */

static_assert(SETS * WAYS == KL_VAULT_KEY_CACHE_MAX && (SETS & (SETS - 1)) == 0,
              "the number of cache sets must be a power of two");

static const char fingerprint_salt[] = "kluis";
static const char fingerprint_info[] = "kluis geography root id";

struct kl_ciphertext_id kl_ring_root_id(uint32_t version)
{
    struct kl_ciphertext_id id = {.what = KL_CIPHERTEXT_ROOT_KEY};

    kl_ciphertext_id_add_be32(&id, version);
    return id;
}

struct kl_ciphertext_id kl_ring_value_id(uint32_t number)
{
    struct kl_ciphertext_id id = {.what = KL_CIPHERTEXT_VALUE_KEY};

    kl_ciphertext_id_add_be32(&id, number);
    return id;
}

struct kl_ciphertext_id kl_ring_geography_id(struct kl_bytes fingerprint)
{
    struct kl_ciphertext_id id = {.what = KL_CIPHERTEXT_GEOGRAPHY_ROOT};

    kl_ciphertext_id_add(&id, fingerprint);
    return id;
}

enum kl_status kl_ring_fingerprint(const uint8_t root[KL_KEY_LEN], uint8_t out[KL_ID_LEN])
{
    return kl_hkdf(kl_bytes_of(root, KL_KEY_LEN), kl_bytes_str(fingerprint_salt),
                   kl_bytes_str(fingerprint_info), out, KL_ID_LEN);
}

enum kl_status kl_ring_copy(struct kl_bytes from, ProtobufCBinaryData *to)
{
    uint8_t *copy = kl_malloc(from.len == 0 ? 1 : from.len);

    if (copy == NULL) {
        return KL_NO_MEMORY;
    }
    memcpy(copy, from.ptr, from.len);
    kl_free(to->data);
    *to = (ProtobufCBinaryData){from.len, copy};
    return KL_OK;
}

enum kl_status kl_ring_wrap(struct kl_seal *seal, const struct kl_entropy *entropy,
                            const struct kl_ciphertext_id *id, const uint8_t *key,
                            ProtobufCBinaryData *to)
{
    struct kl_buf wrapped = KL_BUF(KL_WRAPPED_MAX);
    enum kl_status st = seal->wrap(seal, entropy, id, key, &wrapped);

    if (st == KL_OK) {
        st = kl_ring_copy(kl_buf_bytes(&wrapped), to);
    }
    kl_buf_wipe(&wrapped);
    return st;
}

/* ---- opening a record ---- */

static enum kl_status open_root(struct kl_seal *seal, const Kluis__Store__KeyringRecord__RootKey *r,
                                struct kl_keyring *ring)
{
    struct kl_ciphertext_id id = kl_ring_root_id(r->version);
    enum kl_status st;

    for (size_t i = 0; i < ring->roots_n; i++) {
        if (ring->versions[i] == r->version) {
            return KL_CORRUPT;
        }
    }
    if (r->version == 0) {
        return KL_CORRUPT;
    }
    st = seal->unwrap(seal, &id, kl_bytes_of(r->wrapped.data, r->wrapped.len),
                      ring->secrets->roots[ring->roots_n]);
    if (st != KL_OK) {
        return st;
    }
    ring->versions[ring->roots_n] = r->version;
    if (r->version > ring->versions[ring->newest]) {
        ring->newest = ring->roots_n;
    }
    ring->roots_n++;
    return KL_OK;
}

static enum kl_status open_geography(struct kl_seal *seal, ProtobufCBinaryData wrapped,
                                     ProtobufCBinaryData name, struct kl_keyring *ring)
{
    uint8_t *root = ring->secrets->geography_roots[ring->geography_roots_n];
    uint8_t *print = ring->geography_root_ids[ring->geography_roots_n++];
    struct kl_ciphertext_id id;
    enum kl_status st;

    if (name.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    id = kl_ring_geography_id(kl_bytes_of(name.data, name.len));
    st = seal->unwrap(seal, &id, kl_bytes_of(wrapped.data, wrapped.len), root);
    if (st == KL_OK) {
        st = kl_ring_fingerprint(root, print);
    }
    if (st == KL_OK &&
        !kl_bytes_eq(kl_bytes_of(print, KL_ID_LEN), kl_bytes_of(name.data, name.len))) {
        st = KL_CORRUPT;
    }
    return st;
}

static enum kl_status open_value_key(struct kl_seal *seal, ProtobufCBinaryData wrapped,
                                     struct kl_keyring *ring)
{
    uint8_t *key = ring->secrets->value_keys[ring->value_keys_n++];
    const struct kl_ciphertext_id id = kl_ring_value_id(ring->value_keys_n);

    return seal->unwrap(seal, &id, kl_bytes_of(wrapped.data, wrapped.len), key);
}

enum kl_seal_provider kl_keyring_provider(const Kluis__Store__KeyringRecord *record)
{
    return record->seal == NULL ? KL_SEAL_FILE : (enum kl_seal_provider)record->seal->provider;
}

const char *kl_keyring_label(const Kluis__Store__KeyringRecord *record)
{
    return record->seal == NULL ? "" : record->seal->label;
}

bool kl_keyring_is_under(const Kluis__Store__KeyringRecord *record, struct kl_seal *seal)
{
    uint8_t key[KL_KEY_LEN];
    struct kl_ciphertext_id id;
    bool is;

    if (record->n_roots == 0) {
        return false;
    }
    id = kl_ring_root_id(record->roots[0]->version);
    is = seal->unwrap(seal, &id,
                      kl_bytes_of(record->roots[0]->wrapped.data, record->roots[0]->wrapped.len),
                      key) == KL_OK;
    kl_wipe(key, sizeof key);
    return is;
}

enum kl_status kl_keyring_open(struct kl_seal *seal, const struct kl_entropy *entropy,
                               const Kluis__Store__KeyringRecord *record, struct kl_keyring **out)
{
    struct kl_keyring *ring;
    enum kl_status st;
    void *p = NULL;
    int rc;

    if (record->n_roots == 0 || record->n_roots > KL_KEYRING_ROOTS_MAX ||
        record->n_older_geography_roots > KL_GEOGRAPHY_OLDER_MAX ||
        record->n_value_keys > KL_RESEALS_MAX) {
        return KL_CORRUPT;
    }
    ring = kl_calloc(1, sizeof *ring);
    if (ring == NULL) {
        return KL_NO_MEMORY;
    }
    rc = pthread_mutex_init(&ring->lock, NULL);
    assert(rc == 0);
    ring->entropy = *entropy;
    st = kl_key_memory_new(sizeof *ring->secrets, &p);
    if (st != KL_OK) {
        goto out;
    }
    ring->secrets = p;
    ring->cipher = kl_aead_fetch();
    if (ring->cipher == NULL) {
        st = KL_CRYPTO;
        goto out;
    }
    for (size_t i = 0; st == KL_OK && i < record->n_roots; i++) {
        st = open_root(seal, record->roots[i], ring);
    }
    if (st == KL_OK) {
        st = open_geography(seal, record->wrapped_geography_root, record->geography_root_id, ring);
    }
    for (size_t i = 0; st == KL_OK && i < record->n_older_geography_roots; i++) {
        st = open_geography(seal, record->older_geography_roots[i]->wrapped,
                            record->older_geography_roots[i]->id, ring);
    }
    for (size_t i = 0; st == KL_OK && i < record->n_value_keys; i++) {
        st = open_value_key(seal, record->value_keys[i], ring);
    }
    if (st != KL_OK) {
        goto out;
    }
    *out = ring;
    ring = NULL;
out:
    kl_keyring_free(ring);
    return st;
}

void kl_keyring_free(struct kl_keyring *ring)
{
    if (ring == NULL) {
        return;
    }
    EVP_CIPHER_free(ring->cipher);
    kl_key_memory_free(ring->secrets, sizeof *ring->secrets);
    (void)pthread_mutex_destroy(&ring->lock);
    kl_free(ring);
}

uint32_t kl_keyring_root(const struct kl_keyring *ring)
{
    return ring->versions[ring->newest];
}

uint32_t kl_keyring_archive_root(const struct kl_keyring *ring)
{
    return (ring->value_keys_n << ROOT_VERSION_BITS) | kl_keyring_root(ring);
}

uint32_t kl_archive_root_reseals(uint32_t id)
{
    return id >> ROOT_VERSION_BITS;
}

enum kl_status kl_ring_archive_root(const struct kl_keyring *ring, uint32_t id,
                                    uint8_t key[KL_KEY_LEN])
{
    const uint8_t *root = kl_ring_root(ring, id % (1u << ROOT_VERSION_BITS));
    const uint32_t value_key = kl_archive_root_reseals(id);

    if (root == NULL || value_key > ring->value_keys_n) {
        return KL_SEALED;
    }
    if (value_key == 0) {
        memcpy(key, root, KL_KEY_LEN);
        return KL_OK;
    }
    return kl_hkdf(kl_bytes_of(ring->secrets->value_keys[value_key - 1], KL_KEY_LEN),
                   kl_bytes_of(root, KL_KEY_LEN), kl_bytes_str("kluis archive root"), key,
                   KL_KEY_LEN);
}

const uint8_t *kl_ring_geography_root(const struct kl_keyring *ring, const uint8_t id[KL_ID_LEN])
{
    for (size_t i = 0; i < ring->geography_roots_n; i++) {
        if (kl_bytes_eq(kl_bytes_of(ring->geography_root_ids[i], KL_ID_LEN),
                        kl_bytes_of(id, KL_ID_LEN))) {
            return ring->secrets->geography_roots[i];
        }
    }
    return NULL;
}

/* ---- vault keys ---- */

static size_t first_way(struct kl_bytes wrapped)
{
    return (kl_get_be32(wrapped.ptr + wrapped.len - 4) & (SETS - 1)) * WAYS;
}

static bool cache_get(struct kl_keyring *ring, struct kl_bytes vault_id, struct kl_bytes wrapped,
                      uint8_t key[KL_KEY_LEN])
{
    size_t first = first_way(wrapped);
    bool hit = false;

    (void)pthread_mutex_lock(&ring->lock);
    for (size_t i = first; i < first + WAYS && !hit; i++) {
        struct kl_ring_slot *slot = &ring->slots[i];

        hit = slot->used != 0 &&
              kl_bytes_eq(kl_bytes_of(slot->wrapped, sizeof slot->wrapped), wrapped) &&
              kl_bytes_eq(kl_bytes_of(slot->vault_id, sizeof slot->vault_id), vault_id);
        if (hit) {
            slot->used = ++ring->tick;
            memcpy(key, ring->secrets->vault_keys[i], KL_KEY_LEN);
        }
    }
    (void)pthread_mutex_unlock(&ring->lock);
    return hit;
}

static void cache_put(struct kl_keyring *ring, struct kl_bytes vault_id, struct kl_bytes wrapped,
                      const uint8_t key[KL_KEY_LEN])
{
    size_t first = first_way(wrapped);
    size_t oldest = first;

    (void)pthread_mutex_lock(&ring->lock);
    for (size_t i = first + 1; i < first + WAYS; i++) {
        if (ring->slots[i].used < ring->slots[oldest].used) {
            oldest = i;
        }
    }
    memcpy(ring->slots[oldest].vault_id, vault_id.ptr, KL_ID_LEN);
    memcpy(ring->slots[oldest].wrapped, wrapped.ptr, KL_WRAPPED_KEY_LEN);
    ring->slots[oldest].used = ++ring->tick;
    memcpy(ring->secrets->vault_keys[oldest], key, KL_KEY_LEN);
    (void)pthread_mutex_unlock(&ring->lock);
}

const uint8_t *kl_ring_root(const struct kl_keyring *ring, uint32_t version)
{
    for (size_t i = 0; i < ring->roots_n; i++) {
        if (ring->versions[i] == version) {
            return ring->secrets->roots[i];
        }
    }
    return NULL;
}

enum kl_status kl_ring_vault_key(struct kl_keyring *ring, struct kl_bytes vault_id,
                                 struct kl_bytes wrapped, uint8_t key[KL_KEY_LEN])
{
    struct kl_ciphertext_id id = {.what = KL_CIPHERTEXT_VAULT_KEY};
    const uint8_t *root;
    enum kl_status st;

    if (vault_id.len != KL_ID_LEN || wrapped.len != KL_WRAPPED_KEY_LEN) {
        return KL_CRYPTO;
    }
    if (cache_get(ring, vault_id, wrapped, key)) {
        return KL_OK;
    }
    st = kl_ciphertext_root_version(wrapped, &id.root_version);
    if (st != KL_OK) {
        return st;
    }
    root = kl_ring_root(ring, id.root_version);
    if (root == NULL) {
        return id.root_version == 0 ? KL_CRYPTO : KL_SEALED;
    }
    id.generation = kl_wrapped_key_generation(wrapped);
    kl_ciphertext_id_add(&id, vault_id);
    st = kl_ciphertext_open(ring->cipher, root, &id, wrapped, key, KL_KEY_LEN);
    if (st == KL_OK) {
        cache_put(ring, vault_id, wrapped, key);
    }
    return st;
}
