/*
 * Purges objects and collects garbage. A purge immediately removes the record with the name and the
 * wrapped key. The data that this key encrypted becomes garbage, which is removed in bounded
 * batches, so the work of one log entry does not depend on the size of a vault.
 *
 * Every deadline, id and garbage record in a command is checked again here. A scheduled purge
 * therefore never happens early, and never hits a vault or object that was recovered or created
 * again.
 */
#include "server/core/apply/apply.h"

#include "server/core/records/webhooks.h"

#include "server/core/move/apply.h"

#include <assert.h>

enum kl_status kl_purge_object(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind,
                               const char *name, const Kluis__Store__ObjectRecord *object)
{
    Kluis__Store__GarbageRecord garbage = KLUIS__STORE__GARBAGE_RECORD__INIT;
    struct kl_bytes object_id = kl_pb_bytes(object->object_id);

    assert(object->deleted_ms != 0);
    if (object->version_count <= KL_PURGE_INLINE_MAX && !object->versions_apart) {
        enum kl_status st = kl_version_drop_all(txn, object);

        if (st != KL_OK) {
            return st;
        }
    } else {
        /* The cast is safe: packing only reads the id. */
        garbage.vault_id.data = (uint8_t *)(uintptr_t)vault_id.ptr;
        garbage.vault_id.len = vault_id.len;
        garbage.object_id = object->object_id;
        garbage.not_before_ms = txn->time_ms;
        kl_txn_store(txn, kl_key_garbage(txn->time_ms, vault_id, object_id), &garbage.base);
    }
    /* A certificate may have a pending signing request for a new version. */
    if (object->certificate != NULL) {
        kl_txn_del(txn, kl_key_item(vault_id, KL_ITEM_REQUEST, name));
    }
    kl_object_drop(txn, vault_id, kind, name, object);
    kl_txn_del(txn, kl_key_purge(object->purge_ms, vault_id, kind, name));
    kl_event_note(txn, KL_EVENT_PURGED, vault_id, kind, kl_object_name_of(object, name), NULL);
    return KL_OK;
}

/* Purges a vault if it still has this id, is still deleted and still has this deadline. */
static enum kl_status purge_due_vault(struct kl_txn *txn, const Kluis__Store__PurgeRecord *item,
                                      uint64_t due_ms, bool *purged)
{
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_load_vault(txn, item->name, &vault);

    if (st == KL_OK && vault->deleted_ms != 0 && vault->purge_ms == due_ms &&
        kl_pb_eq(vault->vault_id, item->vault_id)) {
        *purged = true;
        return kl_purge_vault(txn, vault);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status purge_due_object(struct kl_txn *txn, const Kluis__Store__PurgeRecord *item,
                                       uint64_t due_ms, bool *purged)
{
    struct kl_bytes vault_id = kl_pb_bytes(item->vault_id);
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st;

    st = kl_txn_load(txn, kl_key_object(vault_id, item->kind, item->name),
                     &kluis__store__object_record__descriptor, &object);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (!kl_is_id(object->object_id)) {
        return KL_CORRUPT;
    }
    if (object->deleted_ms == 0 || object->purge_ms != due_ms ||
        !kl_pb_eq(object->object_id, item->object_id)) {
        return KL_OK;
    }
    *purged = true;
    return kl_purge_object(txn, vault_id, item->kind, item->name, object);
}

bool kl_purge_record_valid(const Kluis__Store__PurgeRecord *item)
{
    if (!kl_is_id(item->vault_id) ||
        (item->version_id.len != 0 && (!kl_is_id(item->version_id) || !kl_is_id(item->object_id) ||
                                       item->kind == KL_KIND_VAULT))) {
        return false;
    }
    if (item->kind == KL_KIND_VAULT) {
        return kl_vault_name_check(item->name, NULL) == KL_OK;
    }
    return kl_check_kind(item->kind) && kl_object_name_check(item->name, NULL) == KL_OK;
}

static enum kl_status purge_due_item(struct kl_txn *txn, const Kluis__Store__PurgeRecord *item,
                                     uint64_t due_ms, struct kl_outcome *out)
{
    const bool version = item->version_id.len != 0;
    struct kl_key key =
        version ? kl_key_version_purge(due_ms, kl_pb_bytes(item->object_id),
                                       kl_pb_bytes(item->version_id))
                : kl_key_purge(due_ms, kl_pb_bytes(item->vault_id), item->kind, item->name);
    Kluis__Store__PurgeRecord *scheduled = NULL;
    Kluis__Log__MoveState *move = kl_move_of(txn, kl_pb_bytes(item->vault_id));
    bool purged = false;
    enum kl_status st;

    if (kl_purge_is_early(txn, kl_pb_bytes(item->vault_id), due_ms)) {
        return KL_OK; /* never purge before the deadline, whatever the proposer's clock said */
    }
    if (kl_move_is_still(move, txn->time_ms)) {
        return KL_OK; /* the purge happens later, in the group that serves the vault */
    }
    kl_move_address(txn, move, item->kind, item->name);
    st = kl_txn_load(txn, key, &kluis__store__purge_record__descriptor, &scheduled);
    if (st != KL_OK) {
        /* A missing PurgeRecord means that the data was already purged or recovered. */
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (!kl_pb_eq(scheduled->object_id, item->object_id)) {
        return KL_OK; /* the scheduled purge is for a newer object with the same name */
    }
    st = version                       ? kl_version_purge_due(txn, item, due_ms, &purged)
         : item->kind == KL_KIND_VAULT ? purge_due_vault(txn, item, due_ms, &purged)
                                       : purge_due_object(txn, item, due_ms, &purged);
    if (st != KL_OK) {
        return st;
    }
    if (purged) {
        out->count++;
    } else {
        kl_txn_del(txn, key); /* the record matches nothing and would otherwise stay due forever */
    }
    return KL_OK;
}

_Static_assert(KL_PURGE_BATCH_MAX <= 64, "kl_outcome.purged needs a bit for each item");

enum kl_status kl_apply_purge_due(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out)
{
    const Kluis__Log__PurgeDue *op = cmd->purge_due;

    if (op->n_items > KL_PURGE_BATCH_MAX || op->n_items != op->n_due_ms) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "items");
    }
    for (size_t i = 0; i < op->n_items; i++) {
        if (!kl_purge_record_valid(op->items[i])) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "items");
        }
    }
    for (size_t i = 0; i < op->n_items; i++) {
        const uint32_t before = out->count;
        enum kl_status st = purge_due_item(txn, op->items[i], op->due_ms[i], out);

        if (st != KL_OK) {
            return st;
        }
        out->purged |= (uint64_t)(out->count - before) << i;
    }
    return KL_OK;
}

/* ---- Garbage collection ---- */

/* Removes up to *budget versions of an object and reduces *budget. Sets *empty if none remains. */
static enum kl_status collect_versions(struct kl_txn *txn, struct kl_bytes object_id,
                                       size_t *budget, bool *empty)
{
    size_t n = 0;
    enum kl_status st = kl_version_drop(txn, object_id, *budget, &n);

    if (st == KL_OK) {
        *empty = n <= *budget;
        *budget -= n < *budget ? n : *budget;
    }
    if (st == KL_OK && *empty && kl_log_level(txn) >= KL_LEVEL_8) {
        st = kl_version_drop_apart(txn, object_id, *budget, &n);
        *empty = st == KL_OK && n <= *budget;
        *budget -= n < *budget ? n : *budget;
    }
    return st;
}

/* A batch of objects found in a purged vault, each with its store key and record. */
struct content {
    struct kl_arena *arena;
    struct found {
        struct kl_key key;
        Kluis__Store__ObjectRecord *object;
    } * found;
    size_t n;
    size_t max;
    enum kl_status st;
};

static bool take_object(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct content *c = arg;
    struct found *f = &c->found[c->n];

    f->object = kluis__store__object_record__unpack(&c->arena->allocator, value.len, value.ptr);
    if (f->object == NULL || !kl_is_id(f->object->object_id) || key.len > KL_KEY_MAX) {
        c->st = c->arena->no_memory ? KL_NO_MEMORY : KL_CORRUPT;
        return false;
    }
    f->key.len = key.len;
    memcpy(f->key.bytes, key.ptr, key.len);
    c->n++;
    return c->n < c->max;
}

/* The offsets of the kind and the name in an object's store key (family 's'). */
enum { KIND_AT = 1 + KL_ID_LEN, NAME_AT = KIND_AT + 1 };

/* Removes one object of a purged vault within *budget: first its versions, then its other
 * records. */
static enum kl_status collect_object(struct kl_txn *txn, struct kl_bytes vault_id,
                                     const struct found *f, size_t *budget)
{
    const Kluis__Store__ObjectRecord *object = f->object;
    uint32_t kind = f->key.bytes[KIND_AT];
    const char *name = (const char *)f->key.bytes + NAME_AT;
    bool empty = false;
    enum kl_status st;

    st = collect_versions(txn, kl_pb_bytes(object->object_id), budget, &empty);
    if (st != KL_OK || !empty || *budget == 0) {
        return st;
    }
    kl_txn_del(txn, f->key);
    if (object->deleted_ms != 0) {
        kl_txn_del(txn, kl_key_object_deleted(vault_id, kind, name));
        kl_txn_del(txn, kl_key_purge(object->purge_ms, vault_id, kind, name));
    }
    if (object->due_ms != 0) {
        kl_txn_del(txn, kl_key_due(object->due_ms, vault_id, kind, name));
    }
    if (object->expiry_ms != 0) {
        kl_txn_del(txn, kl_key_expiring(object->expiry_ms, vault_id, kind, name));
    }
    (*budget)--;
    return KL_OK;
}

/* Removes up to *budget items of a purged vault. Sets *empty if none remains. */
static enum kl_status collect_items(struct kl_txn *txn, struct kl_bytes vault_id, size_t *budget,
                                    bool *empty)
{
    struct kl_key from = kl_key_items(vault_id);
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, from, kl_key_prefix_end(&from), *budget + 1, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n && *budget != 0; i++) {
        struct kl_key key = {.len = keys[i].len};

        memcpy(key.bytes, keys[i].ptr, keys[i].len);
        kl_txn_del(txn, key);
        kl_webhook_index(txn, key, false);
        (*budget)--;
    }
    *empty = st == KL_OK && n <= *budget;
    return st;
}

static bool key_valid(const struct kl_key *key)
{
    return key->len > NAME_AT + 1 && key->len <= NAME_AT + KL_OBJECT_NAME_MAX + 1 &&
           key->bytes[key->len - 1] == 0 && kl_check_kind(key->bytes[KIND_AT]) &&
           strlen((const char *)key->bytes + NAME_AT) == key->len - NAME_AT - 1;
}

/* Removes objects of a purged vault within *budget. Sets *empty if none remains. */
static enum kl_status collect_vault(struct kl_txn *txn, struct kl_bytes vault_id, size_t *budget,
                                    bool *empty)
{
    struct kl_key from = kl_key_content_of(vault_id);
    struct content c = {.arena = &txn->arena, .max = *budget + 1, .st = KL_OK};
    enum kl_status st;

    c.found = kl_arena_alloc(&txn->arena, c.max * sizeof *c.found);
    if (c.found == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_txn_scan(txn, from, kl_key_prefix_end(&from), take_object, &c);
    st = st == KL_OK ? c.st : st;
    for (size_t i = 0; st == KL_OK && i<c.n && * budget> 0; i++) {
        st = key_valid(&c.found[i].key) ? collect_object(txn, vault_id, &c.found[i], budget)
                                        : KL_CORRUPT;
    }
    *empty = st == KL_OK && c.n<c.max && * budget> 0;
    return st;
}

static enum kl_status collect_item(struct kl_txn *txn, const Kluis__Store__GarbageRecord *item,
                                   size_t *budget)
{
    struct kl_bytes vault_id = kl_pb_bytes(item->vault_id);
    struct kl_bytes object_id = kl_pb_bytes(item->object_id);
    struct kl_key key = kl_key_garbage(item->not_before_ms, vault_id, object_id);
    struct kl_bytes value;
    bool empty = false;
    enum kl_status st;

    if (txn->time_ms < item->not_before_ms) {
        return KL_OK;
    }
    st = kl_txn_get(txn, key, &value);
    if (st != KL_OK) {
        /* A missing GarbageRecord was already collected, or its restore was committed. */
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (object_id.len != 0) {
        /* A staged restore can no longer be committed once its collection starts. */
        kl_txn_del(txn, kl_key_staged(object_id));
        st = collect_versions(txn, object_id, budget, &empty);
    } else {
        st = collect_vault(txn, vault_id, budget, &empty);
        if (st == KL_OK && empty && kl_log_level(txn) >= KL_LEVEL_5) {
            st = collect_items(txn, vault_id, budget, &empty);
        }
    }
    if (st == KL_OK && empty) {
        kl_txn_del(txn, key);
    }
    return st;
}

enum kl_status kl_apply_collect(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                struct kl_outcome *out)
{
    const Kluis__Log__Collect *op = cmd->collect;
    size_t budget = op->budget;

    if (budget == 0 || budget > KL_COLLECT_BUDGET_MAX) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "budget");
    }
    if (op->n_items > KL_PURGE_BATCH_MAX) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "items");
    }
    for (size_t i = 0; i < op->n_items; i++) {
        if (!kl_is_id(op->items[i]->vault_id) ||
            (op->items[i]->object_id.len != 0 && !kl_is_id(op->items[i]->object_id))) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "items");
        }
    }
    for (size_t i = 0; i < op->n_items && budget > 0; i++) {
        enum kl_status st = collect_item(txn, op->items[i], &budget);

        if (st != KL_OK) {
            return st;
        }
    }
    out->count = op->budget - (uint32_t)budget;
    return KL_OK;
}
