/*
 * Applies the commands that create, update, delete, recover and purge a vault in its home group.
 *
 * A deleted vault keeps its content and its name, and can be recovered until it is purged. Its
 * purge is scheduled for the end of its retention period, which is fixed at creation. Only a
 * deleted vault can be purged, and not before that time if it has purge protection. Purge
 * protection cannot be turned off.
 */
#include "server/core/apply/apply.h"

#include "server/core/core.h"
#include "server/core/move/apply.h"
#include "server/core/records/conditions.h"
#include "server/core/records/firewall.h"

#include <assert.h>

enum kl_status kl_load_vault(struct kl_txn *txn, const char *name, Kluis__Store__VaultRecord **out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    st = kl_txn_load(txn, kl_key_vault(name), &kluis__store__vault_record__descriptor, &vault);
    if (st != KL_OK) {
        return st;
    }
    if (!kl_is_id(vault->vault_id) || kl_vault_name_check(vault->name, NULL) != KL_OK) {
        /* Store keys are built from the id and the name, so both must be valid. */
        return KL_CORRUPT;
    }
    *out = vault;
    return KL_OK;
}

enum kl_status kl_apply_vault_create(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = cmd->vault_create->vault;
    Kluis__Store__VaultRecord *old = NULL;
    struct kl_bytes purged;
    const char *field = kl_check_vault(vault, kl_log_level(txn));
    enum kl_status st;

    if (field == NULL && vault->restore_source != NULL &&
        !kl_backup_schedule_valid(vault->backup)) {
        field = "backup";
    }
    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = kl_load_vault(txn, vault->name, &old);
    if (st == KL_OK && kl_bytes_eq(kl_vault_claim_id(old), kl_pb_bytes(vault->vault_id))) {
        out->vault = old; /* a repeated create succeeds and keeps any changes made since */
        return KL_OK;
    }
    if (st == KL_OK) {
        return kl_refuse(out, old->deleted_ms != 0 ? KL_VAULT_DELETED : KL_ALREADY_EXISTS, NULL);
    }
    if (st != KL_NOT_FOUND) {
        return st;
    }
    st = kl_txn_get(txn, kl_key_outbox(kl_pb_bytes(vault->vault_id)), &purged);
    if (st == KL_OK) {
        /* This is a late duplicate of the create, and the vault was purged since. */
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    st = st == KL_NOT_FOUND ? kl_root_is_current(txn, kl_pb_bytes(vault->wrapped_key), out) : st;
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    vault->created_ms = txn->time_ms;
    vault->updated_ms = txn->time_ms;
    vault->deleted_ms = 0;
    vault->purge_ms = 0;
    /* A restore creates a vault with a schedule. Below level 20, its last command starts that. */
    st = vault->restore_source == NULL ? KL_OK : kl_backup_plan(txn, vault, 0);
    if (st != KL_OK) {
        return st;
    }
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    kl_event_note(txn, KL_EVENT_CREATED, kl_pb_bytes(vault->vault_id), KL_KIND_VAULT, "", NULL);
    out->vault = vault;
    return KL_OK;
}

enum kl_status kl_vault_check_etag(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                   const char *if_match, struct kl_outcome *out)
{
    Kluis__Store__ItemRecord *policies = NULL;
    char etag[KL_VAULT_ETAG_LEN + 1];
    enum kl_status st;

    if (if_match[0] == '\0') {
        return KL_OK;
    }
    st = kl_txn_load(txn, kl_key_item(kl_pb_bytes(vault->vault_id), KL_ITEM_POLICIES, ""),
                     &kluis__store__item_record__descriptor, &policies);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    kl_vault_etag(vault, policies, etag);
    return strcmp(etag, if_match) == 0 ? KL_OK : kl_refuse(out, KL_CONDITION_FAILED, "if_match");
}

/* Validates the name and loads the vault, whose state must match `deleted`. Reports a refusal in
 * out->status. */
static enum kl_status find_vault(struct kl_txn *txn, const char *name, bool deleted,
                                 Kluis__Store__VaultRecord **vault, struct kl_outcome *out)
{
    enum kl_status st;

    if (kl_vault_name_check(name, NULL) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "name");
    }
    st = kl_load_vault(txn, name, vault);
    if (st == KL_NOT_FOUND || (st == KL_OK && ((*vault)->deleted_ms != 0) != deleted)) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
    }
    return st;
}

/* Returns the invalid field of an update, or NULL. */
static const char *check_update(struct kl_txn *txn, const Kluis__Log__VaultUpdate *op)
{
    if (op->set_tags &&
        !kl_tags_fit(kl_tag_limits(KL_TAGS_OF_VAULT, kl_log_level(txn)), op->tags, op->n_tags)) {
        return "tags";
    }
    if (op->purge_approvals > KL_PURGE_APPROVALS_MAX) {
        return "purge_approvals";
    }
    if (!kl_firewall_valid(op->firewall) ||
        kl_ip_rules_count(op->remove_ip_rules) > KL_IP_RULES_MAX) {
        return "firewall";
    }
    return kl_backup_schedule_valid(op->backup) ? NULL : "backup";
}

/* Copies the settings of a valid update to the vault, except the firewall and the schedule. */
static void merge_update(struct kl_txn *txn, const Kluis__Log__VaultUpdate *op,
                         Kluis__Store__VaultRecord *vault)
{
    if (op->set_tags) {
        vault->tags = op->tags;
        vault->n_tags = op->n_tags;
    }
    if (op->set_written) {
        vault->written = op->written;
        vault->n_written = op->n_written;
    }
    if (op->author != NULL) {
        vault->updated_by = op->author;
    }
    vault->purge_protection = vault->purge_protection || op->enable_purge_protection;
    vault->role_based = op->set_role_based ? op->role_based : vault->role_based;
    vault->version_deletion =
        op->set_version_deletion ? op->version_deletion : vault->version_deletion;
    if (op->purge_approvals > vault->purge_approvals) {
        vault->purge_approvals = op->purge_approvals;
    }
    if (op->firewall != NULL && vault->restore_source != NULL) {
        vault->restore_source->own_firewall = true;
    }
    vault->updated_ms = txn->time_ms;
    vault->revision += kl_log_level(txn) >= KL_LEVEL_20;
}

/* Applies the policy changes of an update, which must have been planned for this vault. */
static enum kl_status change_policies(struct kl_txn *txn, const Kluis__Log__ItemsChange *op,
                                      const Kluis__Store__VaultRecord *vault,
                                      struct kl_outcome *out)
{
    return kl_pb_eq(op->vault_id, vault->vault_id) ? kl_change_items(txn, op, out)
                                                   : kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
}

enum kl_status kl_apply_vault_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    const Kluis__Log__VaultUpdate *op = cmd->vault_update;
    const char *field = check_update(txn, op);
    Kluis__Store__VaultRecord *vault = NULL;
    bool policy; /* true if the update switches between RBAC and access policies */
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = find_vault(txn, op->name, false, &vault, out);
    if (st == KL_OK && out->status == KL_OK) {
        st = kl_vault_check_etag(txn, vault, op->if_match, out);
    }
    if (st == KL_OK && out->status == KL_OK && op->firewall != NULL) {
        st = kl_firewall_change(&txn->arena, op, vault);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (!kl_firewall_valid(vault->firewall)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "ip_rules");
    }
    policy = op->set_role_based && !op->role_based != !vault->role_based;
    merge_update(txn, op, vault);
    if (protobuf_c_message_get_packed_size(&vault->base) > KL_RECORD_MAX) {
        return kl_refuse(out, KL_TOO_LARGE, NULL);
    }
    /* This is the last step that can refuse the command, and the first that writes. */
    st = op->policies == NULL ? KL_OK : change_policies(txn, op->policies, vault, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (op->set_backup) {
        vault->backup = op->backup;
        st = kl_backup_plan(txn, vault, 0);
        if (st != KL_OK) {
            return st;
        }
    }
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    if (policy) {
        kl_event_note(txn, KL_EVENT_POLICY, kl_pb_bytes(vault->vault_id), KL_KIND_VAULT, "", NULL);
    }
    out->vault = vault;
    return KL_OK;
}

static struct kl_key vault_purge_key(const Kluis__Store__VaultRecord *vault)
{
    return kl_key_purge(vault->purge_ms, kl_pb_bytes(vault->vault_id), KL_KIND_VAULT, vault->name);
}

enum kl_status kl_apply_vault_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    uint64_t day_ms = 0;
    enum kl_status st;

    st = find_vault(txn, cmd->vault_delete->name, false, &vault, out);
    if (st == KL_OK && out->status == KL_OK) {
        st = kl_vault_check_etag(txn, vault, cmd->vault_delete->if_match, out);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = kl_txn_day(txn, &day_ms);
    if (st != KL_OK) {
        return st;
    }
    vault->deleted_ms = txn->time_ms;
    vault->purge_ms = kl_time_add(txn->time_ms, vault->retention_days * day_ms);
    vault->allowance = kl_allowance_new(txn, 0, &vault->purge_ms);
    st = kl_backup_plan(txn, vault, 0);
    if (st != KL_OK) {
        return st;
    }
    purge.kind = KL_KIND_VAULT;
    purge.vault_id = vault->vault_id;
    purge.name = vault->name;
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    kl_txn_put(txn, kl_key_vault_deleted(vault->name), (struct kl_bytes){NULL, 0});
    kl_txn_store(txn, vault_purge_key(vault), &purge.base);
    kl_event_note(txn, KL_EVENT_DELETED, kl_pb_bytes(vault->vault_id), KL_KIND_VAULT, "", NULL);
    out->vault = vault;
    return KL_OK;
}

enum kl_status kl_apply_vault_recover(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    st = find_vault(txn, cmd->vault_recover->name, true, &vault, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    kl_txn_del(txn, vault_purge_key(vault));
    kl_txn_del(txn, kl_key_vault_deleted(vault->name));
    vault->deleted_ms = 0;
    vault->purge_ms = 0;
    vault->allowance = NULL;
    vault->updated_ms = txn->time_ms;
    st = kl_backup_plan(txn, vault, 0);
    if (st != KL_OK) {
        return st;
    }
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    kl_event_note(txn, KL_EVENT_RECOVERED, kl_pb_bytes(vault->vault_id), KL_KIND_VAULT, "", NULL);
    out->vault = vault;
    return KL_OK;
}

enum kl_status kl_purge_vault(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault)
{
    Kluis__Store__OutboxRecord outbox = KLUIS__STORE__OUTBOX_RECORD__INIT;
    Kluis__Store__GarbageRecord garbage = KLUIS__STORE__GARBAGE_RECORD__INIT;
    struct kl_bytes id = kl_pb_bytes(vault->vault_id);
    enum kl_status st;

    assert(vault->deleted_ms != 0);
    assert(!vault->purge_protection || txn->time_ms >= vault->purge_ms);
    /* Below feature level 11, an unfinished restore into the vault stays until its own deadline. */
    st = kl_log_level(txn) >= KL_LEVEL_11 ? kl_staged_vault_discard(txn, vault->vault_id) : KL_OK;
    st = st == KL_OK ? kl_move_vault_purged(txn, id) : st;
    if (st != KL_OK) {
        return st;
    }
    outbox.name = vault->name;
    /* VaultCreate does not check claim_id, and a malformed one must not stop every replica. */
    outbox.vault_id = kl_is_id(vault->claim_id) ? vault->claim_id : vault->vault_id;
    outbox.purged_ms = txn->time_ms;
    garbage.vault_id = vault->vault_id;
    garbage.not_before_ms = txn->time_ms;
    /* Deleting the vault's record also removes the key that protects all of its content. */
    kl_txn_del(txn, kl_key_vault(vault->name));
    kl_txn_del(txn, kl_key_vault_deleted(vault->name));
    kl_txn_del(txn, vault_purge_key(vault));
    kl_txn_store(txn, kl_key_outbox(kl_pb_bytes(outbox.vault_id)), &outbox.base);
    kl_txn_store(txn, kl_key_garbage(txn->time_ms, id, (struct kl_bytes){NULL, 0}), &garbage.base);
    if (kl_log_level(txn) >= KL_LEVEL_7) {
        kl_txn_del(txn, kl_key_staged_vault(id));
    }
    kl_event_note(txn, KL_EVENT_PURGED, id, KL_KIND_VAULT, "", NULL);
    return KL_OK;
}

enum kl_status kl_apply_vault_purge(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    st = find_vault(txn, cmd->vault_purge->name, true, &vault, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (cmd->vault_purge->deleted_ms != 0 && cmd->vault_purge->deleted_ms != vault->deleted_ms) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (vault->purge_protection &&
        kl_purge_is_early(txn, kl_pb_bytes(vault->vault_id), vault->purge_ms)) {
        return kl_refuse(out, KL_PURGE_PROTECTED, NULL);
    }
    out->vault = vault;
    return kl_purge_vault(txn, vault);
}

enum kl_status kl_apply_outbox_done(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out)
{
    if (!kl_is_id(cmd->outbox_done->vault_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "id");
    }
    kl_txn_del(txn, kl_key_outbox(kl_pb_bytes(cmd->outbox_done->vault_id)));
    return KL_OK;
}
