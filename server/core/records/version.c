/*
 * Stores and removes version records. They are stored in write order (store_keys.h explains why),
 * and an 'o' record maps each object id and version id to its position. An update overwrites the
 * record in place.
 */
#include "server/core/apply/apply.h"

#include "server/core/move/apply.h"

static struct kl_key finder(ProtobufCBinaryData object_id, ProtobufCBinaryData version_id)
{
    return kl_key_version(kl_pb_bytes(object_id), kl_pb_bytes(version_id));
}

/* Resolves the 'o' record at `key` to the key of its version record. Returns KL_OK, KL_NOT_FOUND or
 * a fault. */
static enum kl_status find(struct kl_txn *txn, struct kl_key key, struct kl_key *record)
{
    struct kl_bytes position;
    enum kl_status st = kl_txn_get(txn, key, &position);

    if (st != KL_OK) {
        return st;
    }
    return kl_key_at(position, record) ? KL_OK : KL_CORRUPT;
}

enum kl_status kl_version_load(struct kl_txn *txn, ProtobufCBinaryData object_id,
                               ProtobufCBinaryData version_id, Kluis__Store__VersionRecord **out)
{
    Kluis__Store__VersionRecord *version = NULL;
    struct kl_key record;
    enum kl_status st = find(txn, finder(object_id, version_id), &record);

    if (st != KL_OK) {
        return st;
    }
    st = kl_txn_load(txn, record, &kluis__store__version_record__descriptor, &version);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    if (version->meta == NULL || version->meta->attributes == NULL ||
        !kl_pb_eq(version->meta->version_id, version_id)) {
        return KL_CORRUPT;
    }
    *out = version;
    return KL_OK;
}

void kl_version_add(struct kl_txn *txn, ProtobufCBinaryData object_id,
                    const Kluis__Store__VersionRecord *version)
{
    struct kl_key record = kl_key_record(txn->index, txn->records++);

    kl_txn_put(txn, finder(object_id, version->meta->version_id), kl_key_position(&record));
    kl_txn_store(txn, record, &version->base);
}

enum kl_status kl_version_put(struct kl_txn *txn, ProtobufCBinaryData object_id,
                              const Kluis__Store__VersionRecord *version)
{
    struct kl_key record;
    enum kl_status st = find(txn, finder(object_id, version->meta->version_id), &record);

    if (st == KL_NOT_FOUND) {
        kl_version_add(txn, object_id, version);
        return KL_OK;
    }
    if (st == KL_OK) {
        const struct kl_key changed = finder(object_id, version->meta->version_id);
        const struct kl_bytes position = kl_key_position(&record);

        kl_txn_store(txn, record, &version->base);
        /* A move's journal knows a version by its 'o' record, which stays as it is. */
        kl_move_written(txn, kl_key_bytes(&changed), &position);
    }
    return st;
}

static enum kl_status drop(struct kl_txn *txn, struct kl_key key)
{
    struct kl_key record;
    enum kl_status st = find(txn, key, &record);

    if (st == KL_OK) {
        kl_txn_del(txn, record);
        kl_txn_del(txn, key);
    }
    return st;
}

/* Finds up to `sought` versions of an object, sets *n to the number found, and removes up to
 * `max`. */
static enum kl_status drop_first(struct kl_txn *txn, struct kl_bytes object_id, size_t sought,
                                 size_t max, size_t *n)
{
    struct kl_key from = kl_key_versions_of(object_id);
    struct kl_bytes *keys = NULL;
    enum kl_status st = kl_txn_keys(txn, from, kl_key_prefix_end(&from), sought, &keys, n);

    for (size_t i = 0; st == KL_OK && i < *n && i < max; i++) {
        struct kl_key key = {.len = keys[i].len};

        memcpy(key.bytes, keys[i].ptr, keys[i].len);
        st = drop(txn, key);
    }
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

enum kl_status kl_version_drop(struct kl_txn *txn, struct kl_bytes object_id, size_t max, size_t *n)
{
    return drop_first(txn, object_id, max + 1, max, n);
}

/* The scan stops at the object's last version, because the store would otherwise step over the
 * tombstones of all earlier purges that follow it. */
enum kl_status kl_version_drop_all(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object)
{
    const size_t count = object->version_count;
    size_t n = 0;
    enum kl_status st = count == 1 && kl_is_id(object->current_version)
                            ? drop(txn, finder(object->object_id, object->current_version))
                            : KL_NOT_FOUND;

    return st == KL_NOT_FOUND ? drop_first(txn, kl_pb_bytes(object->object_id), count, count, &n)
                              : st;
}
