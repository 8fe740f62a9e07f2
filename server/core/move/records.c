/*
 * Maps a vault's record, its objects with their versions, and its items to logical records (see
 * kind.h), and back into the store. The target derives the indexes of deleted objects, purges,
 * lifetime actions and expiry events from the records that it receives.
 */
#include "server/core/move/parts.h"

#include "common/alloc.h"
#include "server/core/query/query.h"
#include "server/core/records/webhooks.h"

enum {
    OBJECTS = 's',
    VAULT = 'v',
    ITEMS = 'y',
    KIND_AT = 1, /* the offsets of the kind and the name in the logical key of an object or item */
    NAME_AT = 2,
    ID_END = 1 + KL_ID_LEN,      /* the length of a store key's letter and first id */
    VERSION_LEN = 1 + KL_ID_LEN, /* the length by which a version's logical key is longer */
};

/* ---- Keys ---- */

/* Converts the logical key of an object or item to its store key, by inserting the vault's id. */
static struct kl_key store_key_of(const Kluis__Log__MoveState *move, struct kl_bytes key)
{
    struct kl_key stored = {.len = key.len + KL_ID_LEN};

    assert(key.len != 0 && stored.len <= KL_KEY_MAX);
    stored.bytes[0] = key.ptr[0];
    memcpy(stored.bytes + 1, move->vault_id.data, KL_ID_LEN);
    memcpy(stored.bytes + ID_END, key.ptr + 1, key.len - 1);
    return stored;
}

static struct kl_key logical_key_of(struct kl_bytes stored)
{
    struct kl_key key = kl_move_key(kl_bytes_of(stored.ptr + KL_ID_LEN, stored.len - KL_ID_LEN));

    key.bytes[0] = stored.ptr[0];
    return key;
}

/* Returns the length of the letter, kind and terminated name with which a key starts, or 0. */
static size_t named_len(struct kl_bytes key)
{
    const uint8_t *end =
        key.len <= NAME_AT ? NULL : memchr(key.ptr + NAME_AT, 0, key.len - NAME_AT);

    return end == NULL || end - key.ptr > NAME_AT + KL_OBJECT_NAME_MAX
               ? 0
               : (size_t)(end - key.ptr) + 1;
}

size_t kl_move_object_len(struct kl_bytes key)
{
    return key.len != 0 && key.ptr[0] == OBJECTS ? named_len(key) : 0;
}

static char *name_in(struct kl_bytes key)
{
    return (char *)(uintptr_t)(key.ptr + NAME_AT); /* the cast is safe: the name is only read */
}

static bool name_is_folded(struct kl_bytes key)
{
    char folded[KL_OBJECT_NAME_MAX + 1];

    kl_name_fold(name_in(key), folded, sizeof folded);
    return strcmp(folded, name_in(key)) == 0;
}

/* Returns true if a store key can be that of an object or item. */
static bool is_named(struct kl_bytes stored)
{
    return stored.len > ID_END &&
           named_len(kl_bytes_of(stored.ptr + KL_ID_LEN, stored.len - KL_ID_LEN)) ==
               stored.len - KL_ID_LEN;
}

/* Returns the store key of an object's version; `tail` is the end of its logical key. */
static struct kl_key finder_of(const Kluis__Store__ObjectRecord *object, const uint8_t *tail)
{
    const struct kl_bytes id = kl_bytes_of(tail + 1, KL_ID_LEN);

    return tail[0] == KL_MOVE_VERSION ? kl_key_version(kl_pb_bytes(object->object_id), id)
                                      : kl_key_version_deleted(kl_pb_bytes(object->object_id), id);
}

/* Returns the store key at which a walk over the objects or items continues. It is that of the
 * object or item that `after` names, which the walk must skip itself. */
static struct kl_key resume_key(const Kluis__Log__MoveState *move, uint8_t letter,
                                struct kl_bytes after)
{
    const size_t len = named_len(after);

    return store_key_of(move, len == 0 ? kl_bytes_of(&letter, 1) : kl_bytes_of(after.ptr, len));
}

static struct kl_key end_key(const Kluis__Log__MoveState *move, uint8_t letter)
{
    const struct kl_key all = store_key_of(move, kl_bytes_of(&letter, 1));

    return kl_key_prefix_end(&all);
}

/* Notes a write to the store key of an object or item. */
static void note_named(struct kl_txn *txn, struct kl_bytes stored)
{
    if (is_named(stored)) {
        const struct kl_key key = logical_key_of(stored);
        const struct kl_bytes id = kl_bytes_of(stored.ptr + 1, KL_ID_LEN);
        Kluis__Log__MoveState *move = kl_move_of(txn, id);

        /* The claim id of a restored vault is the id of its earlier content, which is garbage. */
        if (move != NULL && kl_bytes_eq(id, kl_pb_bytes(move->vault_id))) {
            kl_move_note(txn, move, kl_key_bytes(&key));
        }
    }
}

/* Stores or removes a record that may hold a key. A changed record is deleted first, because that
 * makes the store erase the old value from the disk. */
static enum kl_status replace(struct kl_txn *txn, struct kl_key key, const struct kl_bytes *value)
{
    struct kl_bytes old;
    enum kl_status st = kl_txn_get(txn, key, &old);

    if (st == KL_OK && value != NULL && kl_bytes_eq(old, *value)) {
        return KL_OK;
    }
    if (st == KL_OK) {
        kl_txn_del(txn, key);
    }
    if (value != NULL) {
        kl_txn_put(txn, key, *value);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static void *unpack(struct kl_txn *txn, const ProtobufCMessageDescriptor *type,
                    struct kl_bytes value)
{
    return protobuf_c_message_unpack(type, &txn->arena.allocator, value.len, value.ptr);
}

/* ---- Reading objects, versions and items ---- */

/* Replaces *out with the logical value of a version, given the value of its 'o' or 'z' record. */
static enum kl_status read_version(const struct kl_view *view, uint8_t family,
                                   struct kl_bytes finder, struct kl_buf *out)
{
    Kluis__Store__DeletedVersionRecord *deleted = NULL;
    struct kl_buf version = KL_BUF(KL_ENTRY_MAX);
    struct kl_bytes position = finder;
    struct kl_key at;
    uint8_t *p = NULL;
    enum kl_status st = KL_OK;

    if (family == KL_MOVE_DELETED_VERSION) {
        st = kl_query_unpack(&kluis__store__deleted_version_record__descriptor, finder, &deleted);
        position = st == KL_OK ? kl_pb_bytes(deleted->position) : position;
    }
    if (st == KL_OK && (deleted == NULL || position.len != 0)) {
        st = kl_key_at(position, &at)
                 ? view->get(view->ctx, kl_key_bytes(&at), deleted == NULL ? out : &version)
                 : KL_CORRUPT;
    }
    if (st == KL_OK && deleted != NULL) {
        Kluis__Store__DeletedVersionRecord inlined = *deleted;

        inlined.position = kl_move_data(kl_buf_bytes(&version));
        kl_buf_clear(out);
        st = kl_buf_grow(out, protobuf_c_message_get_packed_size(&inlined.base), &p);
        if (st == KL_OK && out->len != 0) {
            (void)protobuf_c_message_pack(&inlined.base, p);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)deleted, &kl_pb_allocator);
    kl_buf_wipe(&version);
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

struct walk {
    const struct kl_view *view;
    struct kl_bytes after;
    kl_move_fn fn;
    void *arg;
    struct kl_key key; /* the logical key of the current object or item */
    struct kl_buf value;
    bool stopped;
    enum kl_status st;
};

static bool pass_on(struct walk *w, struct kl_bytes key, struct kl_bytes value)
{
    w->stopped = w->st != KL_OK || (kl_bytes_cmp(key, w->after) > 0 && !w->fn(w->arg, key, &value));
    return !w->stopped;
}

static bool visit_version(void *arg, struct kl_bytes stored, struct kl_bytes finder)
{
    struct walk *w = arg;
    struct kl_key key = w->key;

    w->st = stored.len == ID_END + KL_ID_LEN
                ? read_version(w->view, stored.ptr[0], finder, &w->value)
                : KL_CORRUPT;
    if (w->st == KL_OK) {
        key.bytes[key.len] = stored.ptr[0];
        memcpy(key.bytes + key.len + 1, stored.ptr + ID_END, KL_ID_LEN);
        key.len += VERSION_LEN;
    }
    return pass_on(w, kl_key_bytes(&key), kl_buf_bytes(&w->value));
}

/* Visits the object's versions under the store prefix `all`, from where the walk resumes. */
static void visit_versions(struct walk *w, const Kluis__Store__ObjectRecord *object,
                           struct kl_key all)
{
    const bool resumes = w->after.len == w->key.len + VERSION_LEN &&
                         memcmp(w->after.ptr, w->key.bytes, w->key.len) == 0;
    const uint8_t family = resumes ? w->after.ptr[w->key.len] : 0;
    const struct kl_key from =
        family == all.bytes[0] ? finder_of(object, w->after.ptr + w->key.len) : all;
    const struct kl_key to = kl_key_prefix_end(&all);

    if (!w->stopped && family <= all.bytes[0]) {
        const enum kl_status st =
            w->view->scan(w->view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit_version, w);

        w->st = w->st == KL_OK ? st : w->st;
        w->stopped = w->stopped || w->st != KL_OK;
    }
}

static bool visit_named(void *arg, struct kl_bytes stored, struct kl_bytes value)
{
    struct walk *w = arg;
    Kluis__Store__ObjectRecord *object = NULL;

    if (!is_named(stored)) {
        w->st = KL_CORRUPT;
        return false;
    }
    w->key = logical_key_of(stored);
    if (!pass_on(w, kl_key_bytes(&w->key), value) || stored.ptr[0] != OBJECTS) {
        return !w->stopped;
    }
    w->st = kl_query_unpack(&kluis__store__object_record__descriptor, value, &object);
    w->st = w->st == KL_OK && !kl_is_id(object->object_id) ? KL_CORRUPT : w->st;
    /* A certificate's key and secret share its versions. */
    if (w->st == KL_OK && !object->managed) {
        visit_versions(w, object, kl_key_versions_of(kl_pb_bytes(object->object_id)));
        if (object->versions_apart) {
            visit_versions(w, object, kl_key_versions_deleted_of(kl_pb_bytes(object->object_id)));
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    return w->st == KL_OK && !w->stopped;
}

static enum kl_status walk_named(const Kluis__Log__MoveState *move, uint8_t letter, struct walk w)
{
    const struct kl_key from = resume_key(move, letter, w.after);
    const struct kl_key to = end_key(move, letter);
    enum kl_status st;

    w.value = KL_BUF(KL_ENTRY_MAX);
    st = w.view->scan(w.view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit_named, &w);
    kl_buf_wipe(&w.value);
    return st == KL_OK ? w.st : st;
}

static enum kl_status get_named(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                struct kl_bytes key, struct kl_buf *value)
{
    struct kl_key stored;

    if (named_len(key) != key.len) {
        return KL_CORRUPT;
    }
    stored = store_key_of(move, key);
    return view->get(view->ctx, kl_key_bytes(&stored), value);
}

/* ---- Objects and their versions ---- */

static enum kl_status walk_objects(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                   struct kl_bytes after, kl_move_fn fn, void *arg)
{
    return walk_named(move, OBJECTS,
                      (struct walk){.view = view, .after = after, .fn = fn, .arg = arg});
}

static bool is_version_key(struct kl_bytes key)
{
    const size_t len = named_len(key);

    return len != 0 && key.len == len + VERSION_LEN &&
           (key.ptr[len] == KL_MOVE_VERSION || key.ptr[len] == KL_MOVE_DELETED_VERSION);
}

static enum kl_status get_object(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                 struct kl_bytes key, struct kl_buf *value)
{
    const size_t len = named_len(key);
    Kluis__Store__ObjectRecord *object = NULL;
    struct kl_buf finder = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;

    if (!is_version_key(key)) {
        return get_named(view, move, key, value);
    }
    st = kl_query_load(view, store_key_of(move, kl_bytes_of(key.ptr, len)),
                       &kluis__store__object_record__descriptor, &object);
    if (st == KL_OK && (object->managed || !kl_is_id(object->object_id))) {
        st = object->managed ? KL_NOT_FOUND : KL_CORRUPT;
    }
    if (st == KL_OK) {
        const struct kl_key at = finder_of(object, key.ptr + len);

        st = view->get(view->ctx, kl_key_bytes(&at), &finder);
    }
    st = st == KL_OK ? read_version(view, key.ptr[len], kl_buf_bytes(&finder), value) : st;
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_buf_wipe(&finder);
    return st;
}

static bool version_valid(struct kl_txn *txn, struct kl_bytes id, struct kl_bytes value)
{
    const Kluis__Store__VersionRecord *version =
        unpack(txn, &kluis__store__version_record__descriptor, value);

    return version != NULL && version->meta != NULL && version->meta->attributes != NULL &&
           kl_bytes_eq(kl_pb_bytes(version->meta->version_id), id);
}

static bool object_valid(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value)
{
    const size_t len = named_len(key);
    const Kluis__Store__DeletedVersionRecord *deleted;
    const Kluis__Store__ObjectRecord *object;
    struct kl_bytes id;

    if (len == 0 || (len != key.len && !is_version_key(key)) || !kl_check_kind(key.ptr[KIND_AT]) ||
        kl_object_name_check(name_in(key), NULL) != KL_OK || !name_is_folded(key)) {
        return false;
    }
    if (value == NULL) {
        return true;
    }
    if (len == key.len) {
        object = unpack(txn, &kluis__store__object_record__descriptor, *value);
        return object != NULL && kl_is_id(object->object_id);
    }
    id = kl_bytes_of(key.ptr + len + 1, KL_ID_LEN);
    if (key.ptr[len] == KL_MOVE_VERSION) {
        return version_valid(txn, id, *value);
    }
    deleted = unpack(txn, &kluis__store__deleted_version_record__descriptor, *value);
    return deleted != NULL &&
           (deleted->position.len == 0 || version_valid(txn, id, kl_pb_bytes(deleted->position)));
}

/* Writes or removes an object's entries in the indexes. `key` is its logical key. */
static void index_object(struct kl_txn *txn, const Kluis__Log__MoveState *move, struct kl_bytes key,
                         const Kluis__Store__ObjectRecord *object, bool add)
{
    const struct kl_bytes id = kl_pb_bytes(move->vault_id);
    const uint32_t kind = key.ptr[KIND_AT];
    const char *name = name_in(key);
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    Kluis__Store__DueRecord due = KLUIS__STORE__DUE_RECORD__INIT;
    const struct {
        bool exists;
        struct kl_key key;
        const ProtobufCMessage *record; /* NULL for an empty value */
    } entries[] = {
        {object->deleted_ms != 0, kl_key_object_deleted(id, kind, name), NULL},
        {object->deleted_ms != 0 && !object->managed,
         kl_key_purge(object->purge_ms, id, kind, name), &purge.base},
        {object->due_ms != 0, kl_key_due(object->due_ms, id, kind, name), &due.base},
        {object->expiry_ms != 0, kl_key_expiring(object->expiry_ms, id, kind, name), &due.base},
    };

    purge.kind = due.kind = kind;
    purge.vault_id = due.vault_id = move->vault_id;
    purge.object_id = due.object_id = object->object_id;
    purge.name = due.name = name_in(key);
    due.vault = move->vault;
    for (size_t i = 0; i < sizeof entries / sizeof entries[0]; i++) {
        if (!entries[i].exists) {
            continue;
        }
        if (!add) {
            kl_txn_del(txn, entries[i].key);
        } else if (entries[i].record == NULL) {
            kl_txn_put(txn, entries[i].key, kl_bytes_of(NULL, 0));
        } else {
            kl_txn_store(txn, entries[i].key, entries[i].record);
        }
    }
}

/* Removes up to *budget versions of an object and reduces *budget. None remains if some budget
 * does. */
static enum kl_status drop_versions(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object,
                                    size_t *budget)
{
    const struct kl_bytes id = kl_pb_bytes(object->object_id);
    size_t n = 0;
    enum kl_status st = object->managed ? KL_OK : kl_version_drop(txn, id, *budget, &n);

    *budget -= n < *budget ? n : *budget;
    if (st == KL_OK && *budget != 0 && !object->managed && object->versions_apart) {
        st = kl_version_drop_apart(txn, id, *budget, &n);
        *budget -= n < *budget ? n : *budget;
    }
    return st;
}

/* Removes the versions of an object that the source has purged; many of them become garbage. The
 * id of such an object never returns, so the garbage cannot take versions that arrive later. */
static enum kl_status purge_versions(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                     const Kluis__Store__ObjectRecord *object)
{
    Kluis__Store__GarbageRecord garbage = KLUIS__STORE__GARBAGE_RECORD__INIT;
    size_t budget = KL_PURGE_INLINE_MAX;
    enum kl_status st = drop_versions(txn, object, &budget);

    if (st == KL_OK && budget == 0) {
        garbage.vault_id = move->vault_id;
        garbage.object_id = object->object_id;
        garbage.not_before_ms = txn->time_ms;
        kl_txn_store(txn,
                     kl_key_garbage(txn->time_ms, kl_pb_bytes(move->vault_id),
                                    kl_pb_bytes(object->object_id)),
                     &garbage.base);
    }
    return st;
}

/* Replaces the object `old`, which may be NULL, with `value`. */
static enum kl_status put_record(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                 struct kl_bytes key, const Kluis__Store__ObjectRecord *old,
                                 const struct kl_bytes *value)
{
    const struct kl_key stored = store_key_of(move, key);
    const Kluis__Store__ObjectRecord *object =
        value == NULL ? NULL : unpack(txn, &kluis__store__object_record__descriptor, *value);
    enum kl_status st = KL_OK;

    if (value != NULL && object == NULL) {
        return KL_NO_MEMORY;
    }
    if (old != NULL) {
        index_object(txn, move, key, old, false);
        if (object == NULL || !kl_pb_eq(old->object_id, object->object_id)) {
            st = purge_versions(txn, move, old);
        }
        if (object == NULL || !kl_pb_eq(old->wrapped_key, object->wrapped_key)) {
            kl_txn_del(txn, stored); /* deleting makes the store erase the old key from the disk */
        }
    }
    if (object != NULL) {
        kl_txn_put(txn, stored, *value);
        index_object(txn, move, key, object, true);
    }
    return st;
}

static struct kl_key add_record(struct kl_txn *txn, struct kl_bytes version)
{
    const struct kl_key at = kl_key_record(txn->index, txn->records++);

    kl_txn_put(txn, at, version);
    return at;
}

static enum kl_status put_version(struct kl_txn *txn, struct kl_key finder,
                                  const struct kl_bytes *value)
{
    struct kl_bytes position;
    struct kl_key at;
    enum kl_status st = kl_txn_get(txn, finder, &position);

    if (st == KL_NOT_FOUND && value != NULL) {
        at = add_record(txn, *value);
        kl_txn_put(txn, finder, kl_key_position(&at));
    }
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (!kl_key_at(position, &at)) {
        return KL_CORRUPT;
    }
    if (value != NULL) {
        kl_txn_put(txn, at, *value);
    } else {
        kl_txn_del(txn, at);
        kl_txn_del(txn, finder);
    }
    return KL_OK;
}

/* Stores a deleted version. `purge` is its PurgeRecord, which names the object and the version. */
static enum kl_status put_deleted_version(struct kl_txn *txn, struct kl_key finder,
                                          const Kluis__Store__PurgeRecord *purge,
                                          const struct kl_bytes *value)
{
    const ProtobufCMessageDescriptor *type = &kluis__store__deleted_version_record__descriptor;
    const struct kl_bytes object_id = kl_pb_bytes(purge->object_id);
    const struct kl_bytes version_id = kl_pb_bytes(purge->version_id);
    Kluis__Store__DeletedVersionRecord *record = NULL;
    struct kl_key at;
    enum kl_status st = kl_txn_load(txn, finder, type, &record);

    if (st == KL_OK && record->position.len != 0) {
        if (!kl_key_at(kl_pb_bytes(record->position), &at)) {
            return KL_CORRUPT;
        }
        kl_txn_del(txn, at);
        kl_txn_del(txn, kl_key_version_purge(record->purge_ms, object_id, version_id));
    }
    if (st == KL_OK) {
        kl_txn_del(txn, finder);
    }
    if ((st != KL_OK && st != KL_NOT_FOUND) || value == NULL) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    record = unpack(txn, type, *value);
    if (record == NULL) {
        return KL_NO_MEMORY;
    }
    if (record->position.len != 0) {
        at = add_record(txn, kl_pb_bytes(record->position));
        record->position = kl_move_data(kl_key_position(&at));
        kl_txn_store(txn, kl_key_version_purge(record->purge_ms, object_id, version_id),
                     &purge->base);
    }
    kl_txn_store(txn, finder, &record->base);
    return KL_OK;
}

static enum kl_status put_object(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                 struct kl_bytes key, const struct kl_bytes *value)
{
    const size_t len = named_len(key);
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_txn_load(txn, store_key_of(move, kl_bytes_of(key.ptr, len)),
                                    &kluis__store__object_record__descriptor, &object);

    if (st != KL_NOT_FOUND && (st != KL_OK || !kl_is_id(object->object_id))) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    if (len == key.len) {
        return put_record(txn, move, key, object, value);
    }
    if (object == NULL || object->managed) {
        return KL_OK; /* the versions were removed with their object */
    }
    if (key.ptr[len] == KL_MOVE_VERSION) {
        return put_version(txn, finder_of(object, key.ptr + len), value);
    }
    purge.kind = key.ptr[KIND_AT];
    purge.vault_id = move->vault_id;
    purge.name = name_in(key);
    purge.object_id = object->object_id;
    purge.version_id = kl_move_data(kl_bytes_of(key.ptr + len + 1, KL_ID_LEN));
    return put_deleted_version(txn, finder_of(object, key.ptr + len), &purge, value);
}

static void object_written(struct kl_txn *txn, struct kl_bytes stored, const struct kl_bytes *value)
{
    (void)value;
    if (stored.ptr[0] == OBJECTS) {
        note_named(txn, stored);
    } else if ((stored.ptr[0] == KL_MOVE_VERSION || stored.ptr[0] == KL_MOVE_DELETED_VERSION) &&
               stored.len == ID_END + KL_ID_LEN && txn->moving_object.len != 0) {
        struct kl_key key = txn->moving_object;

        key.bytes[key.len] = stored.ptr[0];
        memcpy(key.bytes + key.len + 1, stored.ptr + ID_END, KL_ID_LEN);
        key.len += VERSION_LEN;
        kl_move_note(txn, txn->moving, kl_key_bytes(&key));
    }
}

/* Removes an object's versions within *budget and then, if some budget remains, the object. */
static enum kl_status sweep_object(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                   struct kl_bytes key, size_t *budget)
{
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_txn_load(txn, store_key_of(move, key),
                                    &kluis__store__object_record__descriptor, &object);

    if (st != KL_OK || !kl_is_id(object->object_id) || !kl_check_kind(key.ptr[KIND_AT])) {
        return st == KL_OK || st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    st = drop_versions(txn, object, budget);
    if (st == KL_OK && *budget != 0) {
        index_object(txn, move, key, object, false);
        kl_txn_del(txn, store_key_of(move, key));
        (*budget)--;
    }
    return st;
}

/* Sweeps objects or items. *after keeps each scan from stepping over the earlier tombstones. */
static enum kl_status sweep_named(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                  struct kl_key *after, size_t *budget)
{
    const uint8_t letter = after->bytes[0];
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, resume_key(move, letter, kl_key_bytes(after)),
                                    end_key(move, letter), *budget, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n && *budget != 0; i++) {
        if (!is_named(keys[i])) {
            return KL_CORRUPT;
        }
        *after = logical_key_of(keys[i]);
        if (letter == OBJECTS) {
            st = sweep_object(txn, move, kl_key_bytes(after), budget);
        } else {
            kl_txn_del(txn, kl_move_key(keys[i]));
            kl_webhook_index(txn, kl_move_key(keys[i]), false);
            (*budget)--;
        }
    }
    return st;
}

const struct kl_move_kind kl_move_objects = {.letter = OBJECTS,
                                             .compared = true,
                                             .walk = walk_objects,
                                             .get = get_object,
                                             .valid = object_valid,
                                             .put = put_object,
                                             .written = object_written,
                                             .sweep = sweep_named};

/* ---- The vault's record, which is hidden in the target ---- */

static enum kl_status get_vault(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                struct kl_bytes key, struct kl_buf *value)
{
    const struct kl_key stored = move->phase == KL_MOVE_PHASE(COPYING)
                                     ? kl_key_vault(move->vault)
                                     : kl_key_vault_hidden(move->vault);

    (void)key;
    return view->get(view->ctx, kl_key_bytes(&stored), value);
}

static enum kl_status walk_vault(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                 struct kl_bytes after, kl_move_fn fn, void *arg)
{
    const struct kl_key key = kl_key_family(VAULT);
    struct kl_buf value = KL_BUF(KL_ENTRY_MAX);
    enum kl_status st =
        after.len != 0 ? KL_NOT_FOUND : get_vault(view, move, kl_key_bytes(&key), &value);

    if (st == KL_OK) {
        const struct kl_bytes bytes = kl_buf_bytes(&value);

        (void)fn(arg, kl_key_bytes(&key), &bytes);
    }
    kl_buf_wipe(&value);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static bool vault_valid(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value)
{
    return key.len == 1 && value != NULL &&
           unpack(txn, &kluis__store__vault_record__descriptor, *value) != NULL;
}

static enum kl_status put_vault(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                struct kl_bytes key, const struct kl_bytes *value)
{
    (void)key;
    return replace(txn, kl_key_vault_hidden(move->vault), value);
}

static void vault_written(struct kl_txn *txn, struct kl_bytes stored, const struct kl_bytes *value)
{
    (void)value;
    if (stored.ptr[0] == VAULT && stored.ptr[stored.len - 1] == 0) {
        kl_move_note(txn, kl_move_named(txn, (const char *)stored.ptr + 1),
                     kl_bytes_of(stored.ptr, 1));
    }
}

const struct kl_move_kind kl_move_vault = {.letter = VAULT,
                                           .compared = true,
                                           .walk = walk_vault,
                                           .get = get_vault,
                                           .valid = vault_valid,
                                           .put = put_vault,
                                           .written = vault_written};

/* ---- Items ---- */

static enum kl_status walk_items(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                 struct kl_bytes after, kl_move_fn fn, void *arg)
{
    return walk_named(move, ITEMS,
                      (struct walk){.view = view, .after = after, .fn = fn, .arg = arg});
}

static bool item_valid(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value)
{
    return named_len(key) == key.len && kl_item_name_valid(false, key.ptr[KIND_AT], name_in(key)) &&
           name_is_folded(key) &&
           (value == NULL || unpack(txn, &kluis__store__item_record__descriptor, *value) != NULL);
}

static enum kl_status put_item(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                               struct kl_bytes key, const struct kl_bytes *value)
{
    kl_webhook_index(txn, store_key_of(move, key), value != NULL);
    return replace(txn, store_key_of(move, key), value);
}

static void item_written(struct kl_txn *txn, struct kl_bytes stored, const struct kl_bytes *value)
{
    (void)value;
    if (stored.ptr[0] == ITEMS) {
        note_named(txn, stored);
    }
}

const struct kl_move_kind kl_move_items = {.letter = ITEMS,
                                           .compared = true,
                                           .walk = walk_items,
                                           .get = get_named,
                                           .valid = item_valid,
                                           .put = put_item,
                                           .written = item_written,
                                           .sweep = sweep_named};
