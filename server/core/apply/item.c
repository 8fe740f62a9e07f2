/*
 * Applies the commands for items (ItemRecord): small records such as a vault's issuers and access
 * policies, or the principals and roles in the metadata group. An item is always replaced as a
 * whole, and deleting it is immediate and permanent, except for a signing request (pending.h).
 */
#include "server/core/apply/apply.h"

#include "server/core/apply/pending.h"
#include "server/core/records/webhooks.h"

/* Validates an item for ItemPut and ItemDelete, which accept only the kinds of feature level 5. */
static bool name_valid(uint32_t kind, const char *name)
{
    return kl_item_rules(kind)->level == KL_LEVEL_5 && kl_item_name_valid(false, kind, name);
}

/* Refuses to change the signing request of a deleted certificate, so that only a purge destroys its
 * key. */
static enum kl_status check_not_deleted(struct kl_txn *txn, ProtobufCBinaryData vault_id,
                                        const char *name, struct kl_outcome *out)
{
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st =
        kl_txn_load(txn, kl_key_object(kl_pb_bytes(vault_id), KL_KIND_CERTIFICATE, name),
                    &kluis__store__object_record__descriptor, &object);

    if (st == KL_OK && object->deleted_ms != 0) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Loads the item from the live vault and checks it against expected_id. Reports a refusal in
 * out->status. */
static enum kl_status find(struct kl_txn *txn, const char *vault, ProtobufCBinaryData vault_id,
                           uint32_t kind, const char *name, ProtobufCBinaryData expected_id,
                           Kluis__Store__ItemRecord **item, struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *record = NULL;
    enum kl_status st;

    if (!kl_is_id(vault_id) || kl_vault_name_check(vault, NULL) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    if (!name_valid(kind, name)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "name");
    }
    st = kl_load_vault(txn, vault, &record);
    if (st == KL_NOT_FOUND ||
        (st == KL_OK && (record->deleted_ms != 0 || !kl_pb_eq(record->vault_id, vault_id)))) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
    }
    if (st != KL_OK) {
        return st;
    }
    st = kl_txn_load(txn, kl_key_item(kl_pb_bytes(vault_id), kind, name),
                     &kluis__store__item_record__descriptor, item);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    if ((*item == NULL) != (expected_id.len == 0) ||
        (*item != NULL && !kl_pb_eq((*item)->item_id, expected_id))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    return kind == KL_ITEM_REQUEST && kl_log_level(txn) >= KL_LEVEL_12
               ? check_not_deleted(txn, vault_id, name, out)
               : KL_OK;
}

enum kl_status kl_apply_item_put(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out)
{
    const Kluis__Log__ItemPut *op = cmd->item_put;
    Kluis__Store__ItemRecord *old = NULL;
    Kluis__Store__VersionMeta *id;
    enum kl_status st;

    if (op->item == NULL || !kl_is_id(op->item->item_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "item");
    }
    st = find(txn, op->vault, op->vault_id, op->item->kind, op->item->name, op->expected_id, &old,
              out);
    if (st == KL_OK && out->status == KL_OK) {
        st = kl_item_key_is_current(txn, op->vault, op->item, out);
    }
    if (st == KL_OK && out->status == KL_OK) {
        st = kl_pending_keep_key(txn, op->vault, old, op->item, out);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    op->item->created_ms = old == NULL ? txn->time_ms : old->created_ms;
    op->item->updated_ms = txn->time_ms;
    kl_txn_store(txn, kl_key_item(kl_pb_bytes(op->vault_id), op->item->kind, op->item->name),
                 &op->item->base);
    id = kl_arena_alloc(&txn->arena, sizeof *id);
    if (id == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__store__version_meta__init(id);
    /* Return the item's id, so that a retry learns which item the first attempt made. */
    id->version_id = op->item->item_id;
    out->version = id;
    out->count = 1;
    return KL_OK;
}

enum kl_status kl_apply_item_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out)
{
    const Kluis__Log__ItemDelete *op = cmd->item_delete;
    Kluis__Store__ItemRecord *old = NULL;
    enum kl_status st;

    if (!kl_is_id(op->expected_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "item");
    }
    st = find(txn, op->vault, op->vault_id, op->kind, op->name, op->expected_id, &old, out);
    if (st == KL_OK && out->status == KL_OK) {
        st = kl_pending_keep_key(txn, op->vault, old, NULL, out);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    kl_txn_del(txn, kl_key_item(kl_pb_bytes(op->vault_id), op->kind, op->name));
    out->count = 1;
    return KL_OK;
}

/* ---- ItemsChange: several items in one command ---- */

/* Checks that the items' vault exists, and reports a refusal in out->status. A deleted vault is
 * accepted only if the kinds of all the items allow it. */
static enum kl_status find_owner(struct kl_txn *txn, const Kluis__Log__ItemsChange *op,
                                 struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    bool may_be_deleted = true;
    enum kl_status st;

    if (op->vault[0] == 0) {
        return op->vault_id.len == 0 ? KL_OK : kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    if (!kl_is_id(op->vault_id) || kl_vault_name_check(op->vault, NULL) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    for (size_t i = 0; i < op->n_changes; i++) {
        const Kluis__Store__ItemRecord *item = op->changes[i]->item;

        may_be_deleted = may_be_deleted && item != NULL &&
                         kl_item_rules(item->kind)->owner == KL_ITEM_OWNER_ANY_VAULT;
    }
    st = kl_load_vault(txn, op->vault, &vault);
    if (st == KL_NOT_FOUND || (st == KL_OK && ((vault->deleted_ms != 0 && !may_be_deleted) ||
                                               !kl_pb_eq(vault->vault_id, op->vault_id)))) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
    }
    return st == KL_OK ? kl_vault_check_etag(txn, vault, op->if_match, out) : st;
}

/* Refuses a new item if its owner has reached the kind's limit since the command was planned. */
static enum kl_status check_count(struct kl_txn *txn, struct kl_bytes owner, uint32_t kind,
                                  struct kl_outcome *out)
{
    const size_t max = kl_item_rules(kind)->count_max;
    const struct kl_key all = kl_key_items_of(owner, kind);
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st;

    if (max == 0) {
        return KL_OK;
    }
    st = kl_txn_keys(txn, all, kl_key_prefix_end(&all), max, &keys, &n);
    return st == KL_OK && n == max ? kl_refuse(out, KL_CHANGED, NULL) : st;
}

/* Validates one change against the stored item, and sets the new item's timestamps. */
static enum kl_status check_change(struct kl_txn *txn, struct kl_bytes owner, bool metadata,
                                   const Kluis__Log__ItemsChange__Change *change,
                                   struct kl_outcome *out)
{
    Kluis__Store__ItemRecord *item = change->item;
    Kluis__Store__ItemRecord *old = NULL;
    enum kl_status st;

    if (item == NULL || !kl_item_name_valid(metadata, item->kind, item->name) ||
        kl_log_level(txn) < kl_item_rules(item->kind)->level ||
        (item->item_id.len != 0 && !kl_is_id(item->item_id)) ||
        protobuf_c_message_get_packed_size(&item->base) > KL_RECORD_MAX) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "item");
    }
    st = kl_txn_load(txn, kl_key_item(owner, item->kind, item->name),
                     &kluis__store__item_record__descriptor, &old);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    if (!change->any && ((old == NULL) != (change->expected_id.len == 0) ||
                         (old != NULL && !kl_pb_eq(old->item_id, change->expected_id)))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    item->created_ms = old == NULL ? txn->time_ms : old->created_ms;
    item->updated_ms = txn->time_ms;
    return old == NULL ? check_count(txn, owner, item->kind, out) : KL_OK;
}

static bool is_revocation(const Kluis__Store__EventRecord *event)
{
    return (event->type == KL_EVENT_REVOKED || event->type == KL_EVENT_SERIAL_REVOKED) &&
           event->kind == KL_KIND_CERTIFICATE && kl_object_name_check(event->name, NULL) == KL_OK &&
           (event->version_id.len == 0 || kl_is_id(event->version_id));
}

static bool events_valid(const Kluis__Log__ItemsChange *op, bool metadata)
{
    for (size_t i = 0; i < op->n_same_key_events; i++) {
        if (metadata || !is_revocation(op->same_key_events[i])) {
            return false;
        }
    }
    return op->event == NULL || (!metadata && is_revocation(op->event));
}

static void note_revocation(struct kl_txn *txn, struct kl_bytes vault_id,
                            const Kluis__Store__EventRecord *event)
{
    Kluis__Store__Attributes dates = KLUIS__STORE__ATTRIBUTES__INIT;
    Kluis__Store__VersionMeta version = KLUIS__STORE__VERSION_META__INIT;

    dates.not_before_s = event->not_before_s;
    dates.expires_s = event->expires_s;
    version.version_id = event->version_id;
    version.attributes = &dates;
    kl_event_note(txn, event->type, vault_id, event->kind, event->name, &version);
}

enum kl_status kl_change_items(struct kl_txn *txn, const Kluis__Log__ItemsChange *op,
                               struct kl_outcome *out)
{
    const bool metadata = op->vault[0] == 0;
    const struct kl_bytes owner = metadata ? kl_metadata_id() : kl_pb_bytes(op->vault_id);
    bool access_changed = false;
    bool policy_changed = false;
    uint8_t index[8];
    enum kl_status st = events_valid(op, metadata) ? find_owner(txn, op, out)
                                                   : kl_refuse(out, KL_INVALID_ARGUMENT, "event");

    for (size_t i = 0; st == KL_OK && out->status == KL_OK && i < op->n_changes; i++) {
        st = check_change(txn, owner, metadata, op->changes[i], out);
        if (st == KL_OK && out->status == KL_OK && op->changes[i]->item->item_id.len != 0) {
            st = kl_item_key_is_current(txn, op->vault, op->changes[i]->item, out);
        }
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    for (size_t i = 0; i < op->n_changes; i++) {
        const Kluis__Store__ItemRecord *item = op->changes[i]->item;
        const struct kl_key key = kl_key_item(owner, item->kind, item->name);
        const enum kl_item_effect effect = kl_item_rules(item->kind)->effect;

        access_changed = access_changed || effect == KL_ITEM_EFFECT_ACCESS;
        policy_changed = policy_changed || effect == KL_ITEM_EFFECT_POLICY_EVENT;
        if (item->item_id.len != 0) {
            kl_txn_store(txn, key, &item->base);
        } else {
            kl_txn_del(txn, key);
        }
        kl_webhook_index(txn, key, item->item_id.len != 0);
    }
    if (access_changed) {
        kl_put_be64(index, txn->index);
        kl_txn_put(txn, kl_key_authority(), kl_bytes_of(index, sizeof index));
    }
    if (policy_changed) {
        kl_event_note(txn, KL_EVENT_POLICY, owner, KL_KIND_VAULT, "", NULL);
    }
    if (op->event != NULL) {
        note_revocation(txn, owner, op->event);
    }
    for (size_t i = 0; i < op->n_same_key_events; i++) {
        note_revocation(txn, owner, op->same_key_events[i]);
    }
    out->count = (uint32_t)op->n_changes;
    return KL_OK;
}

enum kl_status kl_apply_items_change(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    return kl_change_items(txn, cmd->items_change, out);
}
