/*
 * Applies the commands that set the policies of keys and certificates, and that record the outcome
 * of a lifetime action. The leader finds due actions (query/due.c) and runs them. The schedule is
 * replicated, so a new leader finds the same actions.
 */
#include "server/core/apply/apply.h"

#include "server/core/lifetime.h"

enum { ACTIONS_MAX = 2 };

static bool lifetime_valid(const Kluis__Store__LifetimePolicy *policy)
{
    return policy == NULL || policy->n_actions <= ACTIONS_MAX;
}

void kl_policy_stamp(const struct kl_txn *txn, uint64_t old_created_ms, uint64_t *created_ms,
                     uint64_t *updated_ms)
{
    /* Stamp only a new policy. A policy with timestamps is a copy of the stored one. */
    if (*created_ms == 0) {
        *created_ms = old_created_ms != 0 ? old_created_ms : txn->time_ms;
        *updated_ms = txn->time_ms;
    }
}

bool kl_changes_authority(const Kluis__Store__CertificatePolicy *policy,
                          const Kluis__Store__CertificatePolicy *stored)
{
    return policy != NULL && stored != NULL && !policy->authority != !stored->authority;
}

enum kl_status kl_apply_object_policy(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    const Kluis__Log__ObjectPolicy *op = cmd->object_policy;
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_target t;
    enum kl_status st;

    if (!lifetime_valid(op->lifetime)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "actions");
    }
    if (op->certificate != NULL && op->kind != KL_KIND_CERTIFICATE) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "certificate");
    }
    st = kl_find_target(txn, op->kind, op->vault, op->name, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (t.object == NULL || t.object->deleted_ms != 0) {
        return kl_refuse(out, KL_NOT_FOUND, NULL);
    }
    st = kl_is_id(t.object->current_version)
             ? kl_version_load(txn, t.object->object_id, t.object->current_version, &current)
             : KL_CORRUPT;
    /* The object is a resurrected record without a version (query/resurrected.h). */
    if (st == KL_NOT_FOUND) {
        return kl_log_level(txn) >= KL_LEVEL_11 ? kl_refuse(out, KL_CORRUPT, NULL) : KL_CORRUPT;
    }
    if (st != KL_OK) {
        return st;
    }
    if (kl_changes_authority(op->certificate, t.object->certificate)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (op->if_updated_ms != 0 && t.object->certificate != NULL &&
        t.object->certificate->updated_ms != op->if_updated_ms) {
        return kl_refuse(out, KL_CONDITION_FAILED, "if_updated_ms");
    }
    if (op->request_deleted.len != 0) {
        if (!kl_pb_eq(op->request_deleted, t.object->current_version)) {
            return kl_refuse(out, KL_CHANGED, NULL);
        }
        t.object->request_deleted = op->request_deleted;
    }
    if (op->lifetime != NULL) {
        kl_policy_stamp(txn, t.object->lifetime == NULL ? 0 : t.object->lifetime->created_ms,
                        &op->lifetime->created_ms, &op->lifetime->updated_ms);
        t.object->lifetime = op->lifetime;
    }
    if (op->certificate != NULL) {
        kl_policy_stamp(txn, t.object->certificate == NULL ? 0 : t.object->certificate->created_ms,
                        &op->certificate->created_ms, &op->certificate->updated_ms);
        t.object->certificate = op->certificate;
    }
    st = kl_object_schedule(txn, t.vault, op->kind, op->name, t.object, current->meta->attributes,
                            0);
    if (st != KL_OK) {
        return st;
    }
    kl_object_store(txn, kl_pb_bytes(t.vault->vault_id), op->kind, op->name, t.object);
    out->object = t.object;
    out->version = current->meta;
    return KL_OK;
}

/* Loads the vault and the object of a lifetime action. Returns KL_NOT_FOUND if that action is no
 * longer scheduled. */
static enum kl_status find_due(struct kl_txn *txn, const Kluis__Log__ObjectActed *op,
                               Kluis__Store__VaultRecord **vault,
                               Kluis__Store__ObjectRecord **object)
{
    enum kl_status st = kl_load_vault(txn, op->vault, vault);

    if (st != KL_OK || !kl_pb_eq((*vault)->vault_id, op->vault_id)) {
        return st == KL_OK ? KL_NOT_FOUND : st;
    }
    st = kl_txn_load(txn, kl_key_object(kl_pb_bytes(op->vault_id), op->kind, op->name),
                     &kluis__store__object_record__descriptor, object);
    return st == KL_OK && ((*object)->due_ms != op->due_ms ||
                           !kl_pb_eq((*object)->object_id, op->object_id))
               ? KL_NOT_FOUND
               : st;
}

/* Notes the failure in the record of the next attempt. Any change that schedules the object again
 * thus clears it. */
static enum kl_status note_failure(struct kl_txn *txn, const Kluis__Log__ObjectActed *op,
                                   uint64_t due_ms)
{
    const struct kl_key key = kl_key_due(due_ms, kl_pb_bytes(op->vault_id), op->kind, op->name);
    Kluis__Store__DueRecord *due = NULL;
    const enum kl_status st = kl_txn_load(txn, key, &kluis__store__due_record__descriptor, &due);

    if (st == KL_OK) {
        due->failure = op->failure;
        kl_txn_store(txn, key, &due->base);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Returns when the next action is due. The leader postpones one by at most a day, so a later time was
 * planned before the clocks were set back, and has missed the correction of the due times. */
static enum kl_status next_action_ms(struct kl_txn *txn, uint64_t again_ms, uint64_t *out)
{
    const uint64_t now_ms = kl_txn_calendar_ms(txn);
    uint64_t day_ms = 0;
    const enum kl_status st = kl_txn_day(txn, &day_ms);
    const bool misdated = kl_lag_between(kl_time_add(now_ms, day_ms), again_ms) > 0;

    *out = misdated && kl_log_level(txn) >= KL_LEVEL_20 ? now_ms : again_ms;
    return st;
}

/* Stores the end of a certificate's chain, and brings its events forward to that time. */
static enum kl_status store_chain_end(struct kl_txn *txn, const Kluis__Log__ObjectActed *op,
                                      struct kl_outcome *out)
{
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_target t;
    enum kl_status st = kl_find_target(txn, op->kind, op->vault, op->name, &t, out);

    if (st != KL_OK || out->status != KL_OK || t.object == NULL || t.object->certificate == NULL ||
        t.object->deleted_ms != 0 || t.object->chain_end_s != 0 || !kl_is_id(op->chain_version) ||
        !kl_pb_eq(t.object->current_version, op->chain_version)) {
        return st;
    }
    st = kl_version_load(txn, t.object->object_id, op->chain_version, &current);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? kl_refuse(out, KL_CORRUPT, NULL) : st;
    }
    t.object->chain_end_s = op->chain_end_s;
    /* If the certificate's own expired event was sent, its chain adds nothing. */
    if (op->chain_end_s < current->meta->attributes->expires_s && t.object->expiry_ms != 0) {
        kl_expiry_reschedule(txn, t.vault, op->kind, op->name, t.object);
        st = kl_object_schedule(txn, t.vault, op->kind, op->name, t.object,
                                current->meta->attributes, 0);
    }
    kl_object_store(txn, kl_pb_bytes(t.vault->vault_id), op->kind, op->name, t.object);
    return st;
}

/* Records the outcome of a lifetime action. It accepts a deleted vault, whose actions are postponed
 * instead of run. */
enum kl_status kl_apply_object_acted(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    const Kluis__Log__ObjectActed *op = cmd->object_acted;
    const struct kl_bytes vault_id = kl_pb_bytes(op->vault_id);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__VersionRecord *current = NULL;
    uint64_t again_ms = 0;
    enum kl_status st;

    if (op->chain_end_s != 0) {
        return store_chain_end(txn, op, out);
    }
    if (!kl_check_kind(op->kind) || !kl_is_id(op->vault_id) ||
        kl_vault_name_check(op->vault, NULL) != KL_OK ||
        kl_object_name_check(op->name, NULL) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "name");
    }
    if (kl_text_check(op->failure, KL_ACTION_FAILURE_MAX) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "failure");
    }
    st = find_due(txn, op, &vault, &object);
    if (st == KL_NOT_FOUND) {
        if (object == NULL || object->due_ms != op->due_ms) {
            /* The DueRecord matches no object. Remove it, or it would stay due forever. */
            kl_txn_del(txn, kl_key_due(op->due_ms, vault_id, op->kind, op->name));
        }
        return KL_OK;
    }
    if (st == KL_OK) {
        st = kl_load_current(txn, object, &current);
    }
    st = st == KL_OK ? next_action_ms(txn, op->again_ms, &again_ms) : st;
    if (st != KL_OK) {
        return st;
    }
    object->noted_ms = op->again_ms == 0 ? op->due_ms : object->noted_ms;
    st = kl_object_schedule(txn, vault, op->kind, op->name, object, current->meta->attributes,
                            again_ms);
    st = st == KL_OK && op->failure[0] != '\0' ? note_failure(txn, op, object->due_ms) : st;
    if (st == KL_OK) {
        kl_object_store(txn, vault_id, op->kind, op->name, object);
        out->count = 1;
    }
    return st;
}
