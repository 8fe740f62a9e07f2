/* Writes recovery files, which hold a cluster's backup keys, and imports keys from them. */
#include "server/crypto/backup/recovery.h"

#include "common/alloc.h"
#include "server/crypto/keyring/change.h"
#include "server/crypto/keyring/ring.h"
#include "server/crypto/keyring/seal.h"

#include <openssl/crypto.h>

static_assert(KL_RECOVERY_CIPHERTEXT_LEN == KL_WRAPPED_KEY_LEN &&
                  KL_RECOVERY_SEAL_ID_LEN == KL_SEAL_ID_LEN,
              "the recovery file stores the keyring's wrapped keys and the seal id unchanged");

static struct kl_bytes view(ProtobufCBinaryData data)
{
    return kl_bytes_of(data.data, data.len);
}

static enum kl_status tag_of(const struct kl_seal *seal, struct kl_bytes body,
                             uint8_t tag[KL_RECOVERY_TAG_LEN])
{
    return kl_hkdf(kl_bytes_of(kl_seal_key(seal), KL_KEY_LEN), body,
                   kl_bytes_str("kluis recovery file 1"), tag, KL_RECOVERY_TAG_LEN);
}

/* ---- writing ---- */

static enum kl_status put_field(struct kl_buf *out, ProtobufCBinaryData field, size_t len)
{
    return field.len == len ? kl_buf_put(out, field.data, len) : KL_CORRUPT;
}

static enum kl_status put_key(struct kl_buf *out, ProtobufCBinaryData id,
                              ProtobufCBinaryData wrapped)
{
    const enum kl_status st = put_field(out, id, KL_ID_LEN);

    return st == KL_OK ? put_field(out, wrapped, KL_RECOVERY_CIPHERTEXT_LEN) : st;
}

static enum kl_status put_head(const Kluis__Store__KeyringRecord *record,
                               const struct kl_seal *seal, const uint8_t *cluster_id,
                               const char *geography, struct kl_buf *out)
{
    char padded[KL_LOCATION_MAX] = {0};
    uint8_t revision[8];
    enum kl_status st = kl_buf_put(out, KL_RECOVERY_MAGIC, strlen(KL_RECOVERY_MAGIC));

    memcpy(padded, geography, strnlen(geography, sizeof padded));
    kl_put_be64(revision, record->revision);
    st = st == KL_OK ? kl_buf_put_be32(out, KL_RECOVERY_FORMAT) : st;
    st = st == KL_OK ? kl_buf_put_be32(out, (uint32_t)record->n_older_geography_roots + 1) : st;
    st = st == KL_OK ? kl_buf_put_be32(out, (uint32_t)record->n_retired_geography_ids) : st;
    st = st == KL_OK ? kl_buf_put(out, cluster_id, KL_ID_LEN) : st;
    st = st == KL_OK ? kl_buf_put(out, revision, sizeof revision) : st;
    st = st == KL_OK ? kl_buf_put(out, kl_seal_id(seal), KL_SEAL_ID_LEN) : st;
    return st == KL_OK ? kl_buf_put(out, padded, sizeof padded) : st;
}

enum kl_status kl_recovery_write(const Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                                 const uint8_t cluster_id[KL_ID_LEN], const char *geography,
                                 struct kl_buf *out)
{
    struct kl_buf file = KL_BUF(KL_RECOVERY_FILE_MAX);
    uint8_t tag[KL_RECOVERY_TAG_LEN];
    enum kl_status st = kl_keyring_is_under(record, seal) ? KL_OK : KL_CRYPTO;

    st = st == KL_OK ? put_head(record, seal, cluster_id, geography, &file) : st;
    for (size_t i = 0; st == KL_OK && i < record->n_older_geography_roots; i++) {
        st = put_key(&file, record->older_geography_roots[i]->id,
                     record->older_geography_roots[i]->wrapped);
    }
    st = st == KL_OK ? put_key(&file, record->geography_root_id, record->wrapped_geography_root)
                     : st;
    for (size_t i = 0; st == KL_OK && i < record->n_retired_geography_ids; i++) {
        st = put_field(&file, record->retired_geography_ids[i], KL_ID_LEN);
    }
    st = st == KL_OK ? tag_of(seal, kl_buf_bytes(&file), tag) : st;
    st = st == KL_OK ? kl_buf_put(&file, tag, sizeof tag) : st;
    st = st == KL_OK ? kl_buf_put(out, file.ptr, file.len) : st;
    kl_buf_wipe(&file);
    return st;
}

/* ---- importing ---- */

static enum kl_status authenticate(const struct kl_recovery_file *file, const struct kl_seal *seal)
{
    uint8_t tag[KL_RECOVERY_TAG_LEN];
    enum kl_status st;

    if (CRYPTO_memcmp(file->seal_id, kl_seal_id(seal), KL_SEAL_ID_LEN) != 0) {
        return KL_CRYPTO;
    }
    st = tag_of(seal, file->body, tag);
    return st == KL_OK && CRYPTO_memcmp(tag, file->tag, sizeof tag) != 0 ? KL_BLOB_TAMPERED : st;
}

/* Unwraps one entry of a file. The id must be the key's own: a keyring that holds a key under any
 * other id does not open, and every node would be sealed. */
static enum kl_status unwrap(struct kl_seal *seal, const uint8_t *entry, uint8_t key[KL_KEY_LEN])
{
    const struct kl_ciphertext_id id = kl_ring_geography_id(kl_bytes_of(entry, KL_ID_LEN));
    uint8_t print[KL_ID_LEN];
    enum kl_status st;

    if (seal->unwrap(seal, &id, kl_bytes_of(entry + KL_ID_LEN, KL_RECOVERY_CIPHERTEXT_LEN), key) !=
        KL_OK) {
        return KL_BLOB_TAMPERED;
    }
    st = kl_ring_fingerprint(key, print);
    return st == KL_OK && CRYPTO_memcmp(print, entry, KL_ID_LEN) != 0 ? KL_BLOB_TAMPERED : st;
}

enum kl_status kl_recovery_import(Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                                  const struct kl_entropy *entropy,
                                  const struct kl_recovery_file *file, struct kl_seal *file_seal,
                                  const uint8_t *only_id)
{
    uint8_t key[KL_KEY_LEN];
    bool found = false;
    enum kl_status st = authenticate(file, file_seal);

    /* Each key goes to the front of the list, so going backwards keeps the file's order. */
    for (size_t i = file->keys_n; st == KL_OK && i-- > 0;) {
        const uint8_t *entry = kl_recovery_key(file, i);

        if (only_id == NULL || CRYPTO_memcmp(entry, only_id, KL_ID_LEN) == 0) {
            found = true;
            st = unwrap(file_seal, entry, key);
            st = st == KL_OK ? kl_keyring_import_geography(record, seal, entropy, key) : st;
        }
    }
    kl_wipe(key, sizeof key);
    for (size_t i = file->retired_n; st == KL_OK && i-- > 0;) {
        st = kl_keyring_import_retired(record,
                                       kl_bytes_of(file->retired + i * KL_ID_LEN, KL_ID_LEN));
    }
    return st == KL_OK && !found ? KL_NOT_FOUND : st;
}

bool kl_recovery_is_current_key(const Kluis__Store__KeyringRecord *record, const uint8_t *key)
{
    uint8_t print[KL_ID_LEN];

    return kl_ring_fingerprint(key, print) == KL_OK &&
           kl_bytes_eq(kl_bytes_of(print, sizeof print), view(record->geography_root_id));
}

bool kl_recovery_is_current_id(const struct kl_keyring *ring, struct kl_bytes id)
{
    return kl_bytes_eq(kl_bytes_of(ring->geography_root_ids[0], KL_ID_LEN), id);
}
