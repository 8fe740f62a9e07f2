/*
 * Deletes, recovers and purges individual versions, in vaults that allow it. Any version except the
 * current one is eligible, under the same rules as whole objects.
 *
 * A deleted version is indexed in a separate key family ('z'), so reads and lists of the object
 * skip it. That record keeps its link in the version chain (VersionRecord.previous), so no other
 * version has to be rewritten on deletion or recovery. After a purge only the link remains, and
 * consecutive links are merged into one.
 */
#include "server/core/apply/apply.h"

#include "server/core/move/apply.h"

#include <assert.h>

enum { LINKS_JOINED_MAX = 64 }; /* the most chain links that one purge merges */

static struct kl_key place_of(ProtobufCBinaryData object_id, ProtobufCBinaryData version_id)
{
    return kl_key_version_deleted(kl_pb_bytes(object_id), kl_pb_bytes(version_id));
}

static struct kl_key purge_key(ProtobufCBinaryData object_id, ProtobufCBinaryData version_id,
                               uint64_t purge_ms)
{
    return kl_key_version_purge(purge_ms, kl_pb_bytes(object_id), kl_pb_bytes(version_id));
}

static bool is_link(const Kluis__Store__DeletedVersionRecord *record)
{
    return record->position.len == 0;
}

/* Loads the record of a deleted or purged version. Returns KL_OK, KL_NOT_FOUND or a fault. */
static enum kl_status load(struct kl_txn *txn, ProtobufCBinaryData object_id,
                           ProtobufCBinaryData version_id, Kluis__Store__DeletedVersionRecord **out)
{
    return kl_txn_load(txn, place_of(object_id, version_id),
                       &kluis__store__deleted_version_record__descriptor, out);
}

/* Loads the record of a deleted version that is still recoverable. Returns KL_NOT_FOUND if it was
 * purged. */
static enum kl_status load_deleted(struct kl_txn *txn, ProtobufCBinaryData object_id,
                                   ProtobufCBinaryData version_id,
                                   Kluis__Store__DeletedVersionRecord **out)
{
    enum kl_status st = load(txn, object_id, version_id, out);

    return st == KL_OK && is_link(*out) ? KL_NOT_FOUND : st;
}

/* Loads a live object and one of its deleted versions. Reports a refusal in out->status. */
static enum kl_status find_deleted(struct kl_txn *txn, uint32_t kind, const char *vault,
                                   const char *name, ProtobufCBinaryData version_id,
                                   struct kl_target *t, Kluis__Store__DeletedVersionRecord **record,
                                   struct kl_outcome *out)
{
    enum kl_status st;

    if (!kl_is_id(version_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "version");
    }
    st = kl_find_object(txn, kind, vault, name, false, t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = load_deleted(txn, t->object->object_id, version_id, record);
    return st == KL_NOT_FOUND ? kl_refuse(out, st, "version") : st;
}

/* ---- delete ---- */

enum kl_status kl_version_take_apart(struct kl_txn *txn, const struct kl_owner *owner,
                                     const Kluis__Store__VersionRecord *version,
                                     uint64_t deleted_ms, uint64_t purge_ms, uint64_t grace_ms)
{
    const ProtobufCBinaryData id = version->meta->version_id;
    const struct kl_key finder = kl_key_version(kl_pb_bytes(owner->object_id), kl_pb_bytes(id));
    Kluis__Store__DeletedVersionRecord record = KLUIS__STORE__DELETED_VERSION_RECORD__INIT;
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    struct kl_bytes position;
    enum kl_status st;

    record.allowance = kl_allowance_new(txn, grace_ms, &purge_ms);
    st = kl_txn_get(txn, finder, &position);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    record.previous = version->previous;
    /* The cast is safe: packing only reads the bytes. */
    record.position.data = (uint8_t *)(uintptr_t)position.ptr;
    record.position.len = position.len;
    record.deleted_ms = deleted_ms;
    record.purge_ms = purge_ms;
    kl_txn_store(txn, place_of(owner->object_id, id), &record.base);
    kl_txn_del(txn, finder);
    purge.kind = owner->kind;
    purge.vault_id = owner->vault_id;
    purge.name = owner->name;
    purge.object_id = owner->object_id;
    purge.version_id = id;
    kl_txn_store(txn, purge_key(owner->object_id, id, purge_ms), &purge.base);
    return KL_OK;
}

static const char *check_delete(const Kluis__Log__VersionsDelete *op)
{
    if (op->n_version_ids == 0 || op->n_version_ids > KL_VERSIONS_DELETE_MAX) {
        return "version";
    }
    for (size_t i = 0; i < op->n_version_ids; i++) {
        if (!kl_is_id(op->version_ids[i])) {
            return "version";
        }
    }
    return NULL;
}

/* Builds the result of VersionsDelete. Its object carries the deletion and purge times of the
 * versions, and its version is the last one that the command named. */
static enum kl_status build_delete_result(struct kl_txn *txn, const Kluis__Log__VersionsDelete *op,
                                          const Kluis__Store__ObjectRecord *object,
                                          uint64_t deleted_ms, uint64_t purge_ms,
                                          struct kl_outcome *out)
{
    Kluis__Store__ObjectRecord *shown = kl_arena_alloc(&txn->arena, sizeof *shown);
    Kluis__Store__VersionMeta *last = kl_arena_alloc(&txn->arena, sizeof *last);

    if (shown == NULL || last == NULL) {
        return KL_NO_MEMORY;
    }
    *shown = *object;
    shown->deleted_ms = deleted_ms;
    shown->purge_ms = purge_ms;
    *last = (Kluis__Store__VersionMeta)KLUIS__STORE__VERSION_META__INIT;
    last->version_id = op->version_ids[op->n_version_ids - 1];
    out->object = shown;
    out->version = last;
    return KL_OK;
}

enum kl_status kl_apply_versions_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                        struct kl_outcome *out)
{
    const Kluis__Log__VersionsDelete *op = cmd->versions_delete;
    const char *field = check_delete(op);
    struct kl_owner owner;
    struct kl_target t;
    uint64_t day_ms = 0;
    uint64_t purge_ms;
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = kl_find_object(txn, op->kind, op->vault, op->name, false, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (!t.vault->version_deletion) {
        return kl_refuse(out, KL_NOT_ALLOWED, "vault");
    }
    for (size_t i = 0; i < op->n_version_ids; i++) {
        if (kl_pb_eq(op->version_ids[i], t.object->current_version)) {
            return kl_refuse(out, KL_NOT_ALLOWED, "version");
        }
    }
    st = kl_txn_day(txn, &day_ms);
    purge_ms = kl_time_add(txn->time_ms, t.vault->retention_days * day_ms);
    owner = (struct kl_owner){t.vault->vault_id, op->kind, op->name, t.object->object_id};
    for (size_t i = 0; st == KL_OK && i < op->n_version_ids; i++) {
        Kluis__Store__VersionRecord *version = NULL;

        st = kl_version_load(txn, t.object->object_id, op->version_ids[i], &version);
        if (st == KL_NOT_FOUND) {
            st = KL_OK;
            continue;
        }
        st = st == KL_OK ? kl_version_take_apart(txn, &owner, version, txn->time_ms, purge_ms, 0)
                         : st;
        if (st == KL_OK) {
            kl_event_note(txn, KL_EVENT_VERSION_DELETED, kl_pb_bytes(t.vault->vault_id), op->kind,
                          kl_object_name_of(t.object, op->name), version->meta);
            out->count++;
        }
    }
    /* If no version was deleted, succeed with deleted_ms 0 and let the handler decide. */
    if (st != KL_OK || out->count == 0) {
        return st != KL_OK ? st : build_delete_result(txn, op, t.object, 0, 0, out);
    }
    t.object->version_count -= out->count;
    t.object->versions_apart = true;
    kl_object_store(txn, kl_pb_bytes(t.vault->vault_id), op->kind, op->name, t.object);
    return build_delete_result(txn, op, t.object, txn->time_ms, purge_ms, out);
}

/* ---- recover ---- */

enum kl_status kl_apply_version_recover(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                        struct kl_outcome *out)
{
    const Kluis__Log__VersionRecover *op = cmd->version_recover;
    Kluis__Store__DeletedVersionRecord *record = NULL;
    Kluis__Store__VersionRecord *version = NULL;
    struct kl_target t;
    enum kl_status st =
        find_deleted(txn, op->kind, op->vault, op->name, op->version_id, &t, &record, out);

    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (t.object->version_count >= KL_VERSIONS_MAX) {
        /* The object is at its version limit. KL_EXHAUSTED would invite a useless retry. */
        return kl_refuse(out, KL_TOO_LARGE, "version");
    }
    kl_txn_put(txn, kl_key_version(kl_pb_bytes(t.object->object_id), kl_pb_bytes(op->version_id)),
               kl_pb_bytes(record->position));
    kl_txn_del(txn, place_of(t.object->object_id, op->version_id));
    kl_txn_del(txn, purge_key(t.object->object_id, op->version_id, record->purge_ms));
    st = kl_version_load(txn, t.object->object_id, op->version_id, &version);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    t.object->version_count++;
    kl_object_store(txn, kl_pb_bytes(t.vault->vault_id), op->kind, op->name, t.object);
    kl_event_note(txn, KL_EVENT_VERSION_RECOVERED, kl_pb_bytes(t.vault->vault_id), op->kind,
                  kl_object_name_of(t.object, op->name), version->meta);
    out->object = t.object;
    out->version = version->meta;
    return KL_OK;
}

/* ---- purge ---- */

static bool is_id_of_one(ProtobufCBinaryData previous)
{
    static const uint8_t none[KL_ID_LEN];

    return kl_is_id(previous) && memcmp(previous.data, none, KL_ID_LEN) != 0;
}

/* Purges a deleted version, leaving only its chain link. Links of purged versions directly before
 * it are merged into that link. */
static enum kl_status purge(struct kl_txn *txn, ProtobufCBinaryData object_id,
                            ProtobufCBinaryData version_id,
                            const Kluis__Store__DeletedVersionRecord *record)
{
    Kluis__Store__DeletedVersionRecord link = KLUIS__STORE__DELETED_VERSION_RECORD__INIT;
    struct kl_key version;

    assert(!is_link(record));
    if (!kl_key_at(kl_pb_bytes(record->position), &version)) {
        return KL_CORRUPT;
    }
    kl_txn_del(txn, version);
    kl_txn_del(txn, purge_key(object_id, version_id, record->purge_ms));
    link.previous = record->previous;
    for (unsigned i = 0; i < LINKS_JOINED_MAX && is_id_of_one(link.previous); i++) {
        Kluis__Store__DeletedVersionRecord *before = NULL;
        enum kl_status st = load(txn, object_id, link.previous, &before);

        if (st == KL_NOT_FOUND || (st == KL_OK && !is_link(before))) {
            break;
        }
        if (st != KL_OK) {
            return st;
        }
        kl_txn_del(txn, place_of(object_id, link.previous));
        link.previous = before->previous;
    }
    kl_txn_store(txn, place_of(object_id, version_id), &link.base);
    return KL_OK;
}

static void note_purge(struct kl_txn *txn, ProtobufCBinaryData vault_id, uint32_t kind,
                       const char *name, ProtobufCBinaryData version_id)
{
    Kluis__Store__VersionMeta meta = KLUIS__STORE__VERSION_META__INIT;

    meta.version_id = version_id;
    kl_event_note(txn, KL_EVENT_VERSION_PURGED, kl_pb_bytes(vault_id), kind, name, &meta);
}

enum kl_status kl_apply_version_purge(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    const Kluis__Log__VersionPurge *op = cmd->version_purge;
    Kluis__Store__DeletedVersionRecord *record = NULL;
    struct kl_target t;
    enum kl_status st =
        find_deleted(txn, op->kind, op->vault, op->name, op->version_id, &t, &record, out);

    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (op->deleted_ms != 0 && op->deleted_ms != record->deleted_ms) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (t.vault->purge_protection &&
        kl_purge_is_early(txn, kl_pb_bytes(t.vault->vault_id), record->purge_ms)) {
        return kl_refuse(out, KL_PURGE_PROTECTED, NULL);
    }
    note_purge(txn, t.vault->vault_id, op->kind, kl_object_name_of(t.object, op->name),
               op->version_id);
    return purge(txn, t.object->object_id, op->version_id, record);
}

enum kl_status kl_version_purge_due(struct kl_txn *txn, const Kluis__Store__PurgeRecord *item,
                                    uint64_t due_ms, bool *purged)
{
    Kluis__Store__DeletedVersionRecord *record = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st =
        kl_txn_load(txn, kl_key_object(kl_pb_bytes(item->vault_id), item->kind, item->name),
                    &kluis__store__object_record__descriptor, &object);

    if (st == KL_OK && !kl_pb_eq(object->object_id, item->object_id)) {
        return KL_OK; /* the object was purged, so its versions are already garbage */
    }
    st = st == KL_OK ? load_deleted(txn, item->object_id, item->version_id, &record) : st;
    if (st != KL_OK || record->purge_ms != due_ms) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    *purged = true;
    note_purge(txn, item->vault_id, item->kind, kl_object_name_of(object, item->name),
               item->version_id);
    return purge(txn, item->object_id, item->version_id, record);
}

enum kl_status kl_version_drop_apart(struct kl_txn *txn, struct kl_bytes object_id, size_t max,
                                     size_t *n)
{
    enum { VERSION_AT = 1 + KL_ID_LEN };
    const struct kl_key from = kl_key_versions_deleted_of(object_id);
    struct kl_bytes *keys = NULL;
    enum kl_status st = kl_txn_keys(txn, from, kl_key_prefix_end(&from), max + 1, &keys, n);

    for (size_t i = 0; st == KL_OK && i < *n && i < max; i++) {
        Kluis__Store__DeletedVersionRecord *record = NULL;
        struct kl_key key = {.len = keys[i].len};
        struct kl_key version;

        memcpy(key.bytes, keys[i].ptr, keys[i].len);
        st = kl_txn_load(txn, key, &kluis__store__deleted_version_record__descriptor, &record);
        if (st == KL_OK && !is_link(record)) {
            st = kl_key_at(kl_pb_bytes(record->position), &version) ? KL_OK : KL_CORRUPT;
            kl_txn_del(txn, version);
            kl_txn_del(txn, kl_key_version_purge(record->purge_ms, object_id,
                                                 kl_bytes_of(key.bytes + VERSION_AT, KL_ID_LEN)));
        }
        kl_txn_del(txn, key);
    }
    return st;
}
