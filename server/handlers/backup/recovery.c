/*
 * Exports the recovery file, and keeps track of whether the current backup key has a copy outside
 * the cluster. The import changes the keyring and is in cluster/seal.c.
 */
#include "server/handlers/backup/recovery.h"

#include "server/core/backups.h"
#include "server/crypto/backup/recovery.h"
#include "server/crypto/keyring/change.h"
#include "server/handlers/items.h"
#include "server/identity/metadata.h"

#include <stdio.h>

#define SAVED_KEY_NAME "backup-key"

enum { STATE_LEN = KL_ID_LEN + KL_SEAL_ID_LEN };

const char *kl_backup_refusal(enum kl_status status)
{
    return status != KL_BLOB_GEOGRAPHY ? kl_status_info(status)->text
                                       : "this cluster lacks the key of the backup, or the backup "
                                         "is from another geography; import the recovery file, or "
                                         "the backup itself, with kluis operator import-recovery";
}

enum kl_status kl_local_keyring(struct kl_call *call, Kluis__Store__KeyringRecord **out)
{
    struct kl_group *metadata = call->node->group(call->node->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_keyring(&read.view, call->arena, out);
        kl_group_read_local_end(metadata, &read);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status add_file(struct kl_call *call, const struct kl_view *metadata,
                               const Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                               Kluis__V1__RecoveryExportResponse *r)
{
    struct kl_buf file = KL_BUF(KL_RECOVERY_FILE_MAX);
    uint8_t identity[KL_ID_LEN];
    enum kl_status st = kl_core_cluster_identity(metadata, identity);

    st = st == KL_OK ? kl_recovery_write(record, seal, identity, call->node->geography, &file) : st;
    r->file = kl_arena_take(call->arena, &file);
    return st;
}

static bool is_in_key_file(const struct kl_seal_view *view,
                           const Kluis__Store__KeyringRecord *record)
{
    char why[KL_SEAL_WHY_LEN];
    uint8_t key[KL_KEY_LEN];
    const bool is = view->geography_key(view->ctx, key, why) == KL_OK &&
                    kl_recovery_is_current_key(record, key);

    kl_wipe(key, sizeof key);
    return is;
}

static enum kl_status fill_state(struct kl_call *call, const struct kl_view *metadata,
                                 const Kluis__Store__KeyringRecord *record,
                                 const struct kl_seal *seal, Kluis__V1__RecoveryExportResponse *r)
{
    struct kl_metadata_entry entry = {NULL, NULL};
    const Kluis__Item__SavedKey *saved;
    uint8_t state[STATE_LEN];
    enum kl_status st;

    if (record->geography_root_id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    memcpy(state, record->geography_root_id.data, KL_ID_LEN);
    memcpy(state + KL_ID_LEN, kl_seal_id(seal), KL_SEAL_ID_LEN);
    st = kl_metadata_get(metadata, call->arena, KL_ITEM_SAVED_KEY, SAVED_KEY_NAME, &entry);
    saved = entry.value;
    r->saved = (saved != NULL &&
                kl_bytes_eq(kl_pb_view(saved->state), kl_bytes_of(state, sizeof state))) ||
               is_in_key_file(call->node->seal, record);
    r->state = kl_arena_bytes(call->arena, kl_bytes_of(state, sizeof state));
    return r->state.len == 0 ? KL_NO_MEMORY : st; /* The caller compares the copy. */
}

enum kl_status kl_backup_key_is_saved(struct kl_call *call, const struct kl_view *metadata,
                                      bool *saved)
{
    const struct kl_seal_view *view = call->node->seal;
    Kluis__V1__RecoveryExportResponse r = KLUIS__V1__RECOVERY_EXPORT_RESPONSE__INIT;
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_seal *seal = NULL;
    enum kl_status st = view == NULL ? KL_SEALED : view->held(view->ctx, &seal);

    st = st == KL_OK ? kl_core_keyring(metadata, call->arena, &record) : st;
    st = st == KL_OK ? fill_state(call, metadata, record, seal, &r) : st;
    if (st == KL_OK) {
        *saved = r.saved;
    }
    kl_seal_free(seal);
    return st;
}

/* Exports the recovery file of `record` without the metadata group's leader. */
static enum kl_status export_here(struct kl_call *call, const Kluis__Store__KeyringRecord *record,
                                  Kluis__V1__RecoveryExportResponse *r)
{
    const struct kl_seal_view *view = call->node->seal;
    struct kl_group *metadata = call->node->group(call->node->ctx, 0);
    struct kl_seal *seal = NULL;
    struct kl_read read;
    enum kl_status st = view == NULL ? KL_SEALED : view->held(view->ctx, &seal);

    if (st != KL_OK) {
        return st;
    }
    st = kl_keyring_is_under(record, seal) ? kl_group_read_local(metadata, &read) : KL_SEALED;
    if (st != KL_OK) {
        goto out;
    }
    st = fill_state(call, &read.view, record, seal, r);
    if (st == KL_OK) {
        st = add_file(call, &read.view, record, seal, r);
    }
    kl_group_read_local_end(metadata, &read);
out:
    kl_seal_free(seal);
    return st;
}

static enum kl_status check_and_export(struct kl_call *call, bool only_current,
                                       Kluis__V1__RecoveryExportResponse *export)
{
    Kluis__Store__KeyringRecord *record = NULL;
    Kluis__Store__KeyringRecord keys;
    const enum kl_status st = kl_local_keyring(call, &record);

    if (st != KL_OK || record == NULL) {
        return st;
    }
    if (kl_keyring_backup_key_is_exposed(record)) {
        return kl_call_reason(call, KL_REASON_BACKUP_KEY_EXPOSED,
                              kl_call_field(call, KL_NOT_ALLOWED, "vault",
                                            "backups are refused, because a replaced seal would "
                                            "open them; an administrator must run kluis operator "
                                            "rotate --backup-key"));
    }
    /* The node opens a changed keyring a moment after it has stored it. */
    if (!kl_recovery_is_current_id(call->keyring, kl_pb_view(record->geography_root_id))) {
        return KL_SEALED;
    }
    keys = *record;
    if (only_current) {
        keys.n_older_geography_roots = keys.n_retired_geography_ids = 0;
    }
    return export == NULL ? KL_OK : export_here(call, &keys, export);
}

enum kl_status kl_backup_key_check(struct kl_call *call, Kluis__V1__RecoveryExportResponse *export)
{
    return check_and_export(call, false, export);
}

enum kl_status kl_backup_key_to_carry(struct kl_call *call, const uint8_t **out)
{
    Kluis__V1__RecoveryExportResponse export = KLUIS__V1__RECOVERY_EXPORT_RESPONSE__INIT;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_call_level(call, &level);

    if (st == KL_OK) {
        st = check_and_export(call, true, level >= KL_LEVEL_20 ? &export : NULL);
    }
    *out = export.file.data;
    return st;
}

static enum kl_status recorded(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    Kluis__V1__RecoveryExportResponse *r = kl_response(call);

    r->saved = true;
    return kl_answer_done(call, status, packed, plan);
}

/* Plans to record that the backup key has been saved outside the cluster. The record names the key
 * and the seal, so it does not apply to a newer key from a concurrent rotation. */
static enum kl_status record_saved(struct kl_call *call, ProtobufCBinaryData state,
                                   struct kl_plan *plan)
{
    Kluis__Item__SavedKey saved = KLUIS__ITEM__SAVED_KEY__INIT;
    struct kl_changes *changes = NULL;
    enum kl_status st = kl_call_changes(call, &changes);

    if (st != KL_OK) {
        return st;
    }
    saved.state = state;
    kl_changes_set(changes, KL_ITEM_SAVED_KEY, SAVED_KEY_NAME, &saved.base);
    st = kl_propose_changes(call, changes, true, recorded, plan);
    plan->copy = KL_COPY_CHANGE;
    return st;
}

enum kl_status kl_plan_recovery_export(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RecoveryExportRequest *req = (const void *)call->request;
    const struct kl_seal_view *view = call->node->seal;
    Kluis__V1__RecoveryExportResponse *r = kl_response(call);
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_seal *seal = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : view == NULL ? KL_SEALED : KL_OK;

    plan->step = KL_STEP_REPLY;
    (void)snprintf(call->subject, sizeof call->subject, "%s",
                   req->with_file ? "recovery file" : "backup key");
    st = st == KL_OK ? view->held(view->ctx, &seal) : st;
    st = st == KL_OK ? kl_core_keyring(&call->read->view, call->arena, &record) : st;
    if (st == KL_OK && !kl_keyring_is_under(record, seal)) {
        st = KL_SEALED; /* This node has not switched to the new seal yet. */
    }
    st = st == KL_OK ? fill_state(call, &call->read->view, record, seal, r) : st;
    st = st == KL_OK && req->with_file ? add_file(call, &call->read->view, record, seal, r) : st;
    if (st == KL_OK && !r->saved &&
        kl_bytes_eq(kl_pb_view(req->saved_state), kl_pb_view(r->state))) {
        st = record_saved(call, r->state, plan);
    }
    kl_seal_free(seal);
    return st;
}

static enum kl_status relay(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    return kl_answer_relayed(call, status == KL_NOT_LEADER ? KL_UNAVAILABLE : status, packed, plan);
}

/* Exports the recovery file for a caller who may back up a vault. The vault's group checks the
 * permission and forwards the call to the metadata group, which has the keyring. */
enum kl_status kl_plan_recovery_export_for_vault(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RecoveryExportRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    const enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_ANY, &vault);

    return st == KL_OK
               ? kl_plan_remote(KL_RPC(Internal, ExportRecovery), 0, call->request, relay, plan)
               : st;
}
