/*
 * Keeps the schedule of automatic vault backups. The vault's record holds the schedule and the next
 * due time. A DueRecord under that time lets the current leader find the backup
 * (server/node/tasks/backups/backups.c). A completed backup advances the due time. From feature level 18
 * on, it must be a scheduled one, and a failure stays until the backup program has succeeded.
 */
#include "server/core/apply/apply.h"

#include "server/core/backups.h"

enum { DAY_S = 86400 };

bool kl_backup_schedule_valid(const Kluis__Store__BackupSchedule *schedule)
{
    return schedule == NULL ||
           (schedule->every_s >= KL_BACKUP_EVERY_MIN_S &&
            schedule->every_s <= KL_BACKUP_EVERY_MAX_S && schedule->first_s <= UINT64_MAX / 2000);
}

static void clear_failure(Kluis__Store__VaultRecord *vault)
{
    vault->backup_failed_ms = 0;
    vault->backup_failure = (char *)(uintptr_t)protobuf_c_empty_string;
}

/* Returns the first scheduled backup time after now_ms. */
static uint64_t next_of(const Kluis__Store__BackupSchedule *s, uint64_t now_ms, uint64_t day_ms)
{
    const uint64_t first_ms = s->first_s * 1000;
    const uint64_t span_ms = s->every_s * day_ms / DAY_S;
    const uint64_t every_ms = span_ms == 0 ? 1 : span_ms;

    return now_ms < first_ms ? first_ms
                             : first_ms + ((now_ms - first_ms) / every_ms + 1) * every_ms;
}

enum kl_status kl_backup_plan(struct kl_txn *txn, Kluis__Store__VaultRecord *vault, uint64_t at_ms)
{
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    Kluis__Store__DueRecord due = KLUIS__STORE__DUE_RECORD__INIT;
    uint64_t day_ms = 0;
    enum kl_status st;

    if (vault->backup == NULL && vault->backup_due_ms == 0) {
        return KL_OK;
    }
    st = kl_txn_day(txn, &day_ms);
    if (st != KL_OK) {
        return st;
    }
    if (vault->backup_due_ms != 0) {
        kl_txn_del(txn, kl_key_due(vault->backup_due_ms, vault_id, KL_KIND_VAULT, vault->name));
    }
    vault->backup_due_ms = 0;
    if (vault->backup == NULL) {
        clear_failure(vault);
    } else if (vault->deleted_ms == 0) {
        vault->backup_due_ms =
            at_ms != 0 ? at_ms : next_of(vault->backup, kl_txn_calendar_ms(txn), day_ms);
        due.kind = KL_KIND_VAULT;
        due.vault = due.name = vault->name;
        due.vault_id = due.object_id = vault->vault_id;
        kl_txn_store(txn, kl_key_due(vault->backup_due_ms, vault_id, KL_KIND_VAULT, vault->name),
                     &due.base);
    }
    return KL_OK;
}

enum kl_status kl_backup_plan_again(struct kl_txn *txn, Kluis__Store__VaultRecord *vault,
                                    uint64_t wrong_ms)
{
    Kluis__Store__BackupSchedule *s = vault->backup;
    const uint64_t now_ms = kl_txn_calendar_ms(txn);
    uint64_t day_ms = 0;
    enum kl_status st = kl_txn_day(txn, &day_ms);

    if (st != KL_OK || s == NULL || s->every_s == 0) {
        return st;
    }
    /* A schedule that began under the wrong clocks keeps running, at the same times of day. */
    if (s->first_s > now_ms / 1000 && s->first_s <= (wrong_ms + KL_CLOCK_AGREE_MS) / 1000) {
        s->first_s -= (s->first_s - now_ms / 1000) / s->every_s * s->every_s;
    }
    if (next_of(s, now_ms, day_ms) < vault->backup_due_ms) {
        st = kl_backup_plan(txn, vault, 0);
    }
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    return st;
}

enum kl_status kl_backup_note(struct kl_txn *txn, const Kluis__Log__StatePin *op)
{
    const bool before_18 = op->key_id.len == 0;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_vault_name_check(op->vault, NULL) == KL_OK
                            ? kl_load_vault(txn, op->vault, &vault)
                            : KL_NOT_FOUND;

    /* A scheduled backup counts for its schedule even if another backup has overtaken it. */
    if (st != KL_OK || !kl_pb_eq(vault->vault_id, op->vault_id) ||
        (vault->backup_ms >= op->backup_ms && !op->scheduled)) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (before_18) {
        clear_failure(vault);
    } else {
        vault->scheduled_key_id = op->scheduled ? op->key_id : kl_backup_keys_of(vault).scheduled;
    }
    if (vault->backup_ms < op->backup_ms) {
        vault->backup_ms = op->backup_ms;
        vault->backup_key_id = op->key_id;
    }
    st = before_18 || op->scheduled ? kl_backup_plan(txn, vault, 0) : KL_OK;
    if (st == KL_OK) {
        kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Records that the backup program has succeeded. With an again_ms of 0, its backup has not advanced
 * the schedule, because the program used credentials of its own. */
static enum kl_status resolve(struct kl_txn *txn, Kluis__Store__VaultRecord *vault,
                              uint64_t again_ms)
{
    const enum kl_status st = kl_backup_plan(txn, vault, again_ms);

    if (st == KL_OK) {
        clear_failure(vault);
        vault->scheduled_key_id = again_ms == 0 ? vault->backup_key_id : vault->scheduled_key_id;
        kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    }
    return st;
}

/* Forgets the vault's backups with a retired key. Returns true if its schedule needs a new one. */
static bool forget_key(Kluis__Store__VaultRecord *vault, ProtobufCBinaryData key_id)
{
    const struct kl_backup_keys keys = kl_backup_keys_of(vault);

    if (kl_pb_eq(keys.newest, key_id)) {
        vault->backup_ms = 0;
        vault->backup_key_id.len = 0;
    }
    if (!kl_pb_eq(keys.scheduled, key_id)) {
        return false;
    }
    vault->scheduled_key_id.len = 0;
    return vault->backup != NULL;
}

enum kl_status kl_apply_backup_failed(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    const Kluis__Log__BackupFailed *op = cmd->backup_failed;
    const uint64_t now_ms = kl_txn_calendar_ms(txn);
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    if (!kl_is_id(op->vault_id) || kl_vault_name_check(op->vault, NULL) != KL_OK ||
        kl_text_check(op->reason, KL_BACKUP_REASON_MAX) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    st = kl_load_vault(txn, op->vault, &vault);
    if (st == KL_NOT_FOUND || (st == KL_OK && (!kl_pb_eq(vault->vault_id, op->vault_id) ||
                                               vault->backup_due_ms != op->due_ms))) {
        /* The vault is gone or was rescheduled. Remove the stale DueRecord, or it would stay due
         * forever. */
        kl_txn_del(txn,
                   kl_key_due(op->due_ms, kl_pb_bytes(op->vault_id), KL_KIND_VAULT, op->vault));
        return KL_OK;
    }
    if (st != KL_OK) {
        return st;
    }
    if (op->resolved) {
        return resolve(txn, vault, op->again_ms);
    }
    if (op->retired_key_id.len != 0 && !forget_key(vault, op->retired_key_id)) {
        kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
        return KL_OK;
    }
    vault->backup_failed_ms = txn->time_ms;
    vault->backup_failure = op->reason;
    st = kl_backup_plan(txn, vault, op->again_ms > now_ms ? op->again_ms : now_ms + 1);
    if (st == KL_OK) {
        kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
        out->count = 1;
    }
    return st;
}
