/*
 * Removes expired records for which no other command would come. In a busy group, ordinary entries
 * do most of this work. server/retention/cleaner.h decides when a Cleanup command is needed.
 */
#include "server/core/apply/apply.h"

#include "server/core/records/usage.h"

/* Removes the record of an abandoned vault restore, which holds a wrapped key and the name of an
 * object. The staged objects are garbage, which Collect removes. */
static enum kl_status remove_restore(struct kl_txn *txn, struct kl_bytes vault_id, size_t *removed)
{
    const struct kl_key key = kl_key_staged_vault(vault_id);
    Kluis__Store__StagedVaultRecord *staged = NULL;
    const enum kl_status st =
        kl_txn_load(txn, key, &kluis__store__staged_vault_record__descriptor, &staged);

    if (st == KL_OK && staged->not_before_ms <= txn->time_ms) {
        kl_txn_del(txn, key);
        (*removed)++;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_apply_cleanup(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                struct kl_outcome *out)
{
    const Kluis__Log__Cleanup *op = cmd->cleanup;
    /* kl_events_finish() removes the expired events at the end of this entry. */
    size_t removed = kl_events_expired(&txn->applied, txn->time_ms);
    enum kl_status st;

    if (op->restored_vault_id.len != 0 && !kl_is_id(op->restored_vault_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "restored_vault_id");
    }
    st = kl_requests_clean(txn, op->requests_before_ms, &removed);
    st = st == KL_OK ? kl_uses_sweep(txn, &removed) : st;
    if (st == KL_OK && op->restored_vault_id.len != 0) {
        st = remove_restore(txn, kl_pb_bytes(op->restored_vault_id), &removed);
    }
    out->count = (uint32_t)removed;
    return st;
}
