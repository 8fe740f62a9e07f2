/* Deletes and recovers a certificate that has only a pending signing request (see pending.h). */
#include "server/core/apply/pending.h"

#include <assert.h>

static bool placeholder_valid(const struct kl_txn *txn, const Kluis__Log__ObjectDelete *op)
{
    const Kluis__Log__ObjectSet *set = op->placeholder;

    return op->kind == KL_KIND_CERTIFICATE && set->certificate != NULL &&
           kl_is_id(set->object_id) && set->wrapped_key.len != 0 &&
           set->wrapped_key.len <= KL_WRAPPED_KEY_MAX &&
           kl_check_version(set->version, kl_log_level(txn)) == NULL;
}

/* Refuses the command with KL_CHANGED if the request, the object or the vault has changed since the
 * command was built. */
static enum kl_status check_state(struct kl_txn *txn, const Kluis__Log__ObjectDelete *op,
                                  const struct kl_target *t, struct kl_outcome *out)
{
    const Kluis__Log__ObjectSet *set = op->placeholder;
    const struct kl_bytes vault_id = kl_pb_bytes(t->vault->vault_id);
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st = kl_txn_load(txn, kl_key_item(vault_id, KL_ITEM_REQUEST, op->name),
                                    &kluis__store__item_record__descriptor, &item);

    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    if (item == NULL || !kl_pb_eq(item->item_id, set->ends_item) || t->object != NULL ||
        !kl_pb_eq(t->vault->vault_id, set->vault_id) ||
        !kl_vault_key_is_current(t->vault, kl_pb_bytes(set->wrapped_key))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    return kl_certificate_fits(txn, vault_id, op->name, out);
}

static void store_deleted(struct kl_txn *txn, const Kluis__Log__ObjectDelete *op,
                          const struct kl_target *t)
{
    const Kluis__Store__VersionRecord *version = op->placeholder->version;
    const struct kl_bytes vault_id = kl_pb_bytes(t->vault->vault_id);
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;

    purge.kind = op->kind;
    purge.vault_id = t->vault->vault_id;
    purge.name = op->name;
    purge.object_id = t->object->object_id;
    kl_version_add(txn, t->object->object_id, version);
    kl_object_store(txn, vault_id, op->kind, op->name, t->object);
    kl_object_list_deleted(txn, vault_id, op->kind, op->name, t->object, true);
    kl_txn_store(txn, kl_key_purge(t->object->purge_ms, vault_id, op->kind, op->name), &purge.base);
    kl_event_note(txn, KL_EVENT_DELETED, vault_id, op->kind, op->name, version->meta);
}

enum kl_status kl_pending_delete(struct kl_txn *txn, const Kluis__Log__ObjectDelete *op,
                                 struct kl_outcome *out)
{
    const Kluis__Log__ObjectSet *set = op->placeholder;
    struct kl_target t;
    uint64_t day_ms = 0;
    enum kl_status st;

    if (!placeholder_valid(txn, op)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "placeholder");
    }
    st = kl_find_target(txn, op->kind, op->vault, op->name, &t, out);
    st = st == KL_OK && out->status == KL_OK ? check_state(txn, op, &t, out) : st;
    st = st == KL_OK ? kl_txn_day(txn, &day_ms) : st;
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    t.object = kl_arena_alloc(&txn->arena, sizeof *t.object);
    if (t.object == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__store__object_record__init(t.object);
    t.object->pending = true;
    t.object->name = op->name;
    t.object->object_id = set->object_id;
    t.object->wrapped_key = set->wrapped_key;
    t.object->current_version = set->version->meta->version_id;
    t.object->version_count = 1;
    t.object->certificate = set->certificate;
    t.object->lifetime = set->lifetime;
    t.object->created_ms = set->version->meta->attributes->created_ms;
    t.object->deleted_ms = txn->time_ms;
    t.object->purge_ms = kl_time_add(txn->time_ms, t.vault->retention_days * day_ms);
    t.object->allowance = kl_allowance_new(txn, 0, &t.object->purge_ms);
    store_deleted(txn, op, &t);
    out->object = t.object;
    out->version = set->version->meta;
    return KL_OK;
}

enum kl_status kl_pending_recover(struct kl_txn *txn, const struct kl_target *t, const char *name,
                                  const Kluis__Store__VersionRecord *current,
                                  struct kl_outcome *out)
{
    const struct kl_bytes vault_id = kl_pb_bytes(t->vault->vault_id);
    enum kl_status st = kl_version_drop_all(txn, t->object);

    /* Only a placeholder may lose its versions without a purge. */
    assert(t->object->pending && t->object->deleted_ms != 0);
    if (st != KL_OK) {
        return st;
    }
    kl_object_drop(txn, vault_id, KL_KIND_CERTIFICATE, name, t->object);
    kl_txn_del(txn, kl_key_purge(t->object->purge_ms, vault_id, KL_KIND_CERTIFICATE, name));
    kl_event_note(txn, KL_EVENT_RECOVERED, vault_id, KL_KIND_CERTIFICATE,
                  kl_object_name_of(t->object, name), current->meta);
    t->object->deleted_ms = 0;
    t->object->purge_ms = 0;
    out->object = t->object;
    out->version = current->meta;
    return KL_OK;
}
