/*
 * Applies the commands that set, update, delete, recover and purge an object: a secret, key or
 * certificate with its versions.
 *
 * A deleted object keeps all its versions and its name, and can be recovered until it is purged.
 * Its purge is scheduled for the end of the vault's retention period. Only a deleted object can be
 * purged, and not before that time if the vault has purge protection.
 */
#include "server/core/apply/apply.h"

#include "common/key_types.h"
#include "server/core/apply/guard.h"
#include "server/core/apply/pending.h"
#include "server/core/move/apply.h"
#include "server/core/records/conditions.h"

#include <assert.h>

enum kl_status kl_find_target(struct kl_txn *txn, uint32_t kind, const char *vault,
                              const char *name, struct kl_target *target, struct kl_outcome *out)
{
    struct kl_target t = {NULL, NULL};
    enum kl_status st;

    if (!kl_check_kind(kind)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "kind");
    }
    if (kl_vault_name_check(vault, NULL) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    if (kl_object_name_check(name, NULL) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "name");
    }
    st = kl_txn_vault(txn, kl_key_vault(vault), &t.vault);
    if (st == KL_OK && !kl_is_id(t.vault->vault_id)) {
        return KL_CORRUPT;
    }
    if (st == KL_NOT_FOUND || (st == KL_OK && t.vault->deleted_ms != 0)) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
    }
    if (st != KL_OK) {
        return st;
    }
    st = kl_txn_load(txn, kl_key_object(kl_pb_bytes(t.vault->vault_id), kind, name),
                     &kluis__store__object_record__descriptor, &t.object);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    if (t.object != NULL && !kl_is_id(t.object->object_id)) {
        return KL_CORRUPT;
    }
    if (t.object != NULL && t.object->managed) {
        return kl_refuse(out, KL_NOT_ALLOWED, "name");
    }
    *target = t;
    return KL_OK;
}

enum kl_status kl_load_current(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object,
                               Kluis__Store__VersionRecord **out)
{
    enum kl_status st;

    if (!kl_is_id(object->current_version)) {
        return KL_CORRUPT;
    }
    st = kl_version_load(txn, object->object_id, object->current_version, out);
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

/* Loads the current version for a client's command. A resurrected object (query/resurrected.h) has
 * none. From feature level 11 on, the command is then refused, because a fault would stop the node
 * again at every start. */
static enum kl_status find_current(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object,
                                   Kluis__Store__VersionRecord **current, struct kl_outcome *out)
{
    enum kl_status st;

    if (kl_log_level(txn) < KL_LEVEL_11 || !kl_is_id(object->current_version)) {
        return kl_load_current(txn, object, current);
    }
    st = kl_version_load(txn, object->object_id, object->current_version, current);
    return st == KL_NOT_FOUND ? kl_refuse(out, KL_CORRUPT, NULL) : st;
}

void kl_object_named(const struct kl_txn *txn, Kluis__Store__ObjectRecord *object, char *name)
{
    if (kl_log_level(txn) >= KL_LEVEL_3 && object->name[0] == 0) {
        object->name = name;
    }
}

const char *kl_object_name_of(const Kluis__Store__ObjectRecord *object, const char *name)
{
    return object->name[0] != 0 ? object->name : name;
}

/* Links a new version to the previous one, so that the newest versions can be listed without
 * reading all. */
static void chain(const struct kl_txn *txn, const Kluis__Store__ObjectRecord *object,
                  Kluis__Store__VersionRecord *version)
{
    static const uint8_t none[KL_ID_LEN];

    assert(object->deleted_ms == 0 && object->version_count < KL_VERSIONS_MAX);
    if (kl_log_level(txn) >= KL_LEVEL_3) {
        /* The cast is safe: packing only reads the bytes. */
        version->previous = object->version_count != 0
                                ? object->current_version
                                : (ProtobufCBinaryData){KL_ID_LEN, (uint8_t *)(uintptr_t)none};
    }
}

static const char *check_set(const Kluis__Log__ObjectSet *op, uint32_t level)
{
    if (!kl_is_id(op->vault_id)) {
        return "vault_id";
    }
    if (!kl_is_id(op->object_id)) {
        return "object_id";
    }
    if (op->wrapped_key.len > KL_WRAPPED_KEY_MAX) {
        return "wrapped_key";
    }
    if (op->expected_version.len != 0 && !kl_is_id(op->expected_version)) {
        return "expected_version";
    }
    if (level >= KL_LEVEL_5 && (op->kind == KL_KIND_CERTIFICATE) != (op->certificate != NULL)) {
        return "certificate";
    }
    return kl_check_version(op->version, level);
}

/*
 * Returns true if the version was made with a certificate policy that has since been replaced. From
 * feature level 12 on, the handler must then build the version again, so that a renewal cannot
 * create an exportable key after the policy has forbidden that. A merge keeps the policy of its
 * signing request.
 */
static bool policy_was_replaced(const struct kl_txn *txn, const Kluis__Log__ObjectSet *op,
                                const Kluis__Store__CertificatePolicy *stored)
{
    return kl_log_level(txn) >= KL_LEVEL_12 && op->certificate != NULL && stored != NULL &&
           op->policy_ms != 0 && (op->ends_item.len == 0 || op->supersedes_item) &&
           (stored->updated_ms > op->policy_ms ||
            (op->certificate->exportable && !stored->exportable));
}

/* Checks that the version may be added, and fills *object with the existing or new record. Reports
 * a refusal in out->status. */
static enum kl_status plan_set(struct kl_txn *txn, const Kluis__Log__ObjectSet *op,
                               const struct kl_target *t, Kluis__Store__ObjectRecord *object,
                               struct kl_outcome *out)
{
    if (!kl_pb_eq(t->vault->vault_id, op->vault_id)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (t->object != NULL) {
        *object = *t->object;
        if (object->deleted_ms != 0) {
            return kl_refuse(out, KL_DELETED, NULL);
        }
        if (!kl_pb_eq(object->object_id, op->object_id)) {
            return kl_refuse(out, KL_CHANGED, NULL);
        }
        if (op->expected_version.len != 0 &&
            !kl_pb_eq(object->current_version, op->expected_version)) {
            return kl_refuse(out, KL_CHANGED, NULL);
        }
        if (policy_was_replaced(txn, op, object->certificate) ||
            kl_changes_authority(op->certificate, object->certificate)) {
            return kl_refuse(out, KL_CHANGED, NULL);
        }
        if (object->version_count >= KL_VERSIONS_MAX) {
            return kl_refuse(out, KL_EXHAUSTED, NULL);
        }
    } else if (op->wrapped_key.len == 0 || op->expected_version.len != 0) {
        /* The object that the command was built for no longer exists. */
        return kl_refuse(out, KL_CHANGED, NULL);
    } else if (!kl_vault_key_is_current(t->vault, kl_pb_bytes(op->wrapped_key))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    } else {
        object->object_id = op->object_id;
        object->wrapped_key = op->wrapped_key;
        object->created_ms = txn->time_ms;
    }
    /* Check for a duplicate version id against the current version only. Random 128-bit ids do not
     * collide, and a repeated request is caught by its request id, so a store lookup on every write
     * is not worth its cost. */
    if (kl_pb_eq(object->current_version, op->version->meta->version_id)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (t->object != NULL || kl_log_level(txn) < KL_LEVEL_5) {
        return KL_OK;
    }
    return op->certificate != NULL
               ? kl_certificate_fits(txn, kl_pb_bytes(t->vault->vault_id), op->name, out)
               : kl_name_is_free(txn, kl_pb_bytes(t->vault->vault_id), op->name, out);
}

/* Stores the policies that come with a new version, removes the signing request that it completes,
 * and reschedules the object's lifetime action and expiry event. */
static enum kl_status set_policies(struct kl_txn *txn, const Kluis__Log__ObjectSet *op,
                                   const struct kl_target *t, Kluis__Store__ObjectRecord *object)
{
    bool changed;

    if (op->certificate != NULL && (op->policy_ms == 0 || object->certificate == NULL ||
                                    object->certificate->updated_ms < op->policy_ms)) {
        kl_policy_stamp(txn, object->certificate == NULL ? 0 : object->certificate->created_ms,
                        &op->certificate->created_ms, &op->certificate->updated_ms);
        object->certificate = op->certificate;
    }
    if (op->lifetime != NULL && (op->policy_ms == 0 || object->lifetime == NULL ||
                                 object->lifetime->updated_ms < op->policy_ms)) {
        kl_policy_stamp(txn, object->lifetime == NULL ? 0 : object->lifetime->created_ms,
                        &op->lifetime->created_ms, &op->lifetime->updated_ms);
        object->lifetime = op->lifetime;
    }
    if (op->ends_item.len != 0) {
        kl_txn_del(txn, kl_key_item(kl_pb_bytes(t->vault->vault_id), KL_ITEM_REQUEST, op->name));
    }
    kl_expiry_reschedule(txn, t->vault, op->kind, op->name, object);
    if (object->lifetime == NULL) {
        return kl_expiry_schedule(txn, t->vault, op->kind, op->name, object,
                                  op->version->meta->attributes, &changed);
    }
    object->noted_ms = 0;
    return kl_object_schedule(txn, t->vault, op->kind, op->name, object,
                              op->version->meta->attributes, 0);
}

/* Refuses with KL_CHANGED if the signing request that this version completes has changed or is
 * gone. */
static enum kl_status check_item(struct kl_txn *txn, const Kluis__Log__ObjectSet *op,
                                 const struct kl_target *t, Kluis__Store__ItemRecord **item,
                                 struct kl_outcome *out)
{
    enum kl_status st;

    if (op->ends_item.len == 0) {
        return KL_OK;
    }
    st = kl_txn_load(txn, kl_key_item(kl_pb_bytes(t->vault->vault_id), KL_ITEM_REQUEST, op->name),
                     &kluis__store__item_record__descriptor, item);
    if (st == KL_NOT_FOUND || (st == KL_OK && !kl_pb_eq((*item)->item_id, op->ends_item))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    return st;
}

/* Refuses with KL_CHANGED if the issuer or the CA that signed the version has changed since. */
static enum kl_status check_signer(struct kl_txn *txn, const Kluis__Log__ObjectSet__Signer *signer,
                                   const struct kl_target *t, struct kl_outcome *out)
{
    const struct kl_bytes vault_id = kl_pb_bytes(t->vault->vault_id);
    Kluis__Store__ItemRecord *issuer = NULL;
    Kluis__Store__ObjectRecord *ca = NULL;
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st;

    if (kl_object_name_check(signer->issuer, NULL) != KL_OK ||
        kl_object_name_check(signer->ca, NULL) != KL_OK || !kl_is_id(signer->ca_version)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "signer");
    }
    st = kl_txn_load(txn, kl_key_item(vault_id, KL_ITEM_ISSUER, signer->issuer),
                     &kluis__store__item_record__descriptor, &issuer);
    if (st == KL_OK) {
        st = kl_txn_load(txn, kl_key_object(vault_id, KL_KIND_CERTIFICATE, signer->ca),
                         &kluis__store__object_record__descriptor, &ca);
    }
    if (st == KL_OK && (!kl_pb_eq(issuer->item_id, signer->issuer_id) || ca->deleted_ms != 0 ||
                        !kl_pb_eq(ca->current_version, signer->ca_version))) {
        st = KL_NOT_FOUND;
    }
    st = st == KL_OK ? kl_version_load(txn, ca->object_id, ca->current_version, &version) : st;
    return st == KL_NOT_FOUND || (st == KL_OK && !version->meta->attributes->enabled)
               ? kl_refuse(out, KL_CHANGED, NULL)
               : st;
}

/* Refuses with KL_CHANGED if the settings that a conditional version replaces have changed. */
static enum kl_status check_settings(struct kl_txn *txn, const Kluis__Log__ObjectSet *op,
                                     const struct kl_target *t, struct kl_outcome *out)
{
    Kluis__Store__VersionRecord *current = NULL;
    const enum kl_status st =
        t->object == NULL ? KL_OK : find_current(txn, t->object, &current, out);

    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    return current != NULL && kl_settings_updated_ms(t->object, current->meta) == op->if_updated_ms
               ? KL_OK
               : kl_refuse(out, KL_CHANGED, NULL);
}

enum kl_status kl_apply_object_set(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out)
{
    const Kluis__Log__ObjectSet *op = cmd->object_set;
    Kluis__Store__ObjectRecord fresh = KLUIS__STORE__OBJECT_RECORD__INIT;
    Kluis__Store__ObjectRecord *object;
    Kluis__Store__ItemRecord *request = NULL;
    struct kl_target t;
    const char *field = check_set(op, kl_log_level(txn));
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = kl_find_target(txn, op->kind, op->vault, op->name, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    object = kl_arena_alloc(&txn->arena, sizeof *object);
    if (object == NULL) {
        return KL_NO_MEMORY;
    }
    *object = fresh;
    st = plan_set(txn, op, &t, object, out);
    if (st == KL_OK && out->status == KL_OK) {
        st = check_item(txn, op, &t, &request, out);
    }
    if (st == KL_OK && out->status == KL_OK && op->if_updated_ms != 0) {
        st = check_settings(txn, op, &t, out);
    }
    if (st == KL_OK && out->status == KL_OK && op->signer != NULL) {
        st = check_signer(txn, op->signer, &t, out);
    }
    if (st == KL_OK && out->status == KL_OK && op->signer_crls != NULL) {
        st = kl_guard_check_item(txn, t.vault, op->signer_crls, out);
    }
    if (st == KL_OK && out->status == KL_OK && op->key_fingerprint != 0) {
        st = kl_guard_check_key(txn, t.vault, op->key_fingerprint, out);
    }
    if (st == KL_OK && out->status == KL_OK && op->supersedes_item) {
        st = kl_pending_keep_key(txn, op->vault, request, NULL, out);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    chain(txn, object, op->version);
    kl_object_named(txn, object, op->name);
    object->current_version = op->version->meta->version_id;
    object->version_count++;
    op->version->meta->attributes->created_ms = txn->time_ms;
    op->version->meta->attributes->updated_ms = txn->time_ms;
    object->dated_ms = kl_txn_calendar_ms(txn) == txn->time_ms ? 0 : kl_txn_calendar_ms(txn);
    object->misdated = false;
    object->chain_end_s = op->chain_end_s;
    st = set_policies(txn, op, &t, object);
    if (st != KL_OK) {
        return st;
    }
    kl_version_add(txn, op->object_id, op->version);
    kl_object_store(txn, kl_pb_bytes(t.vault->vault_id), op->kind, op->name, object);
    kl_event_note(txn, KL_EVENT_NEW_VERSION, kl_pb_bytes(t.vault->vault_id), op->kind,
                  kl_object_name_of(object, op->name), op->version->meta);
    out->version = op->version->meta;
    out->object = object;
    return KL_OK;
}

/* Merges what the command sets into the version. */
static void merge_update(const Kluis__Log__ObjectUpdate *op, Kluis__Store__VersionMeta *meta)
{
    if (op->set_enabled) {
        meta->attributes->enabled = op->enabled;
    }
    if (op->set_not_before) {
        meta->attributes->not_before_s = op->not_before_s;
    }
    if (op->set_expires) {
        meta->attributes->expires_s = op->expires_s;
    }
    if (op->set_content_type) {
        meta->content_type = op->content_type;
    }
    if (op->set_tags) {
        meta->tags = op->tags;
        meta->n_tags = op->n_tags;
    }
    /* An HSM key exchange key keeps its operations: if it could decrypt, it would expose the keys
     * imported with it. */
    if (op->operations != 0 && meta->key != NULL &&
        !(meta->key->hsm && meta->key->operations == KL_KEY_IMPORT)) {
        meta->key->operations = op->operations;
        /* The old and new operation_order are both 0 below feature level 12. */
        meta->key->operation_order = op->operation_order;
    }
}

/* Reschedules the lifetime action and the expiry event if the update changed the current version's
 * dates. */
static enum kl_status reschedule(struct kl_txn *txn, const Kluis__Log__ObjectUpdate *op,
                                 const struct kl_target *t,
                                 const Kluis__Store__VersionRecord *version)
{
    bool changed = true;
    enum kl_status st;

    if (!(op->set_expires || op->set_not_before) ||
        !kl_pb_eq(t->object->current_version, version->meta->version_id)) {
        return KL_OK;
    }
    st = t->object->lifetime == NULL
             ? kl_expiry_schedule(txn, t->vault, op->kind, op->name, t->object,
                                  version->meta->attributes, &changed)
             : kl_object_schedule(txn, t->vault, op->kind, op->name, t->object,
                                  version->meta->attributes, 0);
    if (st == KL_OK && changed) {
        kl_object_store(txn, kl_pb_bytes(t->vault->vault_id), op->kind, op->name, t->object);
    }
    return st;
}

static const char *check_update(const Kluis__Log__ObjectUpdate *op, uint32_t level)
{
    if (op->version_id.len != 0 && !kl_is_id(op->version_id)) {
        return "version";
    }
    if (op->set_content_type && kl_text_check(op->content_type, KL_CONTENT_TYPE_MAX) != KL_OK) {
        return "content_type";
    }
    return op->set_tags &&
                   !kl_tags_fit(kl_tag_limits(KL_TAGS_OF_SECRET, level), op->tags, op->n_tags)
               ? "tags"
               : NULL;
}

enum kl_status kl_apply_object_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    const Kluis__Log__ObjectUpdate *op = cmd->object_update;
    Kluis__Store__VersionRecord *version = NULL;
    struct kl_target t;
    const char *field = check_update(op, kl_log_level(txn));
    bool toggles;
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = kl_find_target(txn, op->kind, op->vault, op->name, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (t.object == NULL || t.object->deleted_ms != 0) {
        return kl_refuse(out, KL_NOT_FOUND, NULL);
    }
    st = op->version_id.len == 0
             ? find_current(txn, t.object, &version, out)
             : kl_version_load(txn, t.object->object_id, op->version_id, &version);
    if (st == KL_NOT_FOUND) {
        return kl_refuse(out, KL_NOT_FOUND, "version");
    }
    if (st != KL_OK || version == NULL) {
        return st;
    }
    if (!kl_update_is_current(op, version->meta)) {
        return kl_refuse(out, KL_CONDITION_FAILED, "previous");
    }
    toggles = op->set_enabled && !op->enabled != !version->meta->attributes->enabled;
    merge_update(op, version->meta);
    if (!kl_check_dates(version->meta->attributes)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "expires_s");
    }
    if (protobuf_c_message_get_packed_size(&version->base) > KL_RECORD_MAX) {
        return kl_refuse(out, KL_TOO_LARGE, NULL);
    }
    version->meta->attributes->updated_ms = txn->time_ms;
    st = kl_version_put(txn, t.object->object_id, version);
    if (st == KL_OK) {
        st = reschedule(txn, op, &t, version);
    }
    if (st != KL_OK) {
        return st;
    }
    if (toggles && kl_log_level(txn) >= KL_LEVEL_18) {
        kl_event_note(txn, op->enabled ? KL_EVENT_VERSION_ENABLED : KL_EVENT_VERSION_DISABLED,
                      kl_pb_bytes(t.vault->vault_id), op->kind,
                      kl_object_name_of(t.object, op->name), version->meta);
    }
    out->version = version->meta;
    out->object = t.object;
    return KL_OK;
}

enum kl_status kl_find_object(struct kl_txn *txn, uint32_t kind, const char *vault,
                              const char *name, bool deleted, struct kl_target *t,
                              struct kl_outcome *out)
{
    enum kl_status st = kl_find_target(txn, kind, vault, name, t, out);

    if (st == KL_OK && out->status == KL_OK &&
        (t->object == NULL || (t->object->deleted_ms != 0) != deleted)) {
        return kl_refuse(out, KL_NOT_FOUND, NULL);
    }
    return st;
}

enum kl_status kl_apply_object_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    const Kluis__Log__ObjectDelete *op = cmd->object_delete;
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_target t;
    struct kl_bytes vault_id;
    uint64_t day_ms = 0;
    enum kl_status st;

    if (op->placeholder != NULL) {
        return kl_pending_delete(txn, op, out);
    }
    st = kl_find_object(txn, op->kind, op->vault, op->name, false, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = kl_txn_day(txn, &day_ms);
    if (st == KL_OK) {
        st = find_current(txn, t.object, &current, out);
    }
    if (st == KL_OK && current != NULL) {
        st = kl_object_schedule(txn, t.vault, op->kind, op->name, t.object, NULL, 0);
    }
    if (st != KL_OK || current == NULL) {
        return st;
    }
    t.object->deleted_ms = txn->time_ms;
    t.object->purge_ms = kl_time_add(txn->time_ms, t.vault->retention_days * day_ms);
    t.object->allowance = kl_allowance_new(txn, 0, &t.object->purge_ms);
    vault_id = kl_pb_bytes(t.vault->vault_id);
    purge.kind = op->kind;
    purge.vault_id = t.vault->vault_id;
    purge.name = op->name;
    purge.object_id = t.object->object_id;
    kl_object_store(txn, vault_id, op->kind, op->name, t.object);
    kl_object_list_deleted(txn, vault_id, op->kind, op->name, t.object, true);
    kl_txn_store(txn, kl_key_purge(t.object->purge_ms, vault_id, op->kind, op->name), &purge.base);
    kl_event_note(txn, KL_EVENT_DELETED, vault_id, op->kind, kl_object_name_of(t.object, op->name),
                  current->meta);
    out->object = t.object;
    out->version = current->meta;
    return KL_OK;
}

enum kl_status kl_apply_object_recover(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                       struct kl_outcome *out)
{
    const Kluis__Log__ObjectRecover *op = cmd->object_recover;
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_target t;
    struct kl_bytes vault_id;
    enum kl_status st;

    st = kl_find_object(txn, op->kind, op->vault, op->name, true, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = find_current(txn, t.object, &current, out);
    if (st != KL_OK || current == NULL) {
        return st;
    }
    if (t.object->pending) {
        return kl_pending_recover(txn, &t, op->name, current, out);
    }
    st = kl_object_schedule(txn, t.vault, op->kind, op->name, t.object, current->meta->attributes,
                            0);
    if (st != KL_OK) {
        return st;
    }
    vault_id = kl_pb_bytes(t.vault->vault_id);
    kl_txn_del(txn, kl_key_purge(t.object->purge_ms, vault_id, op->kind, op->name));
    kl_object_list_deleted(txn, vault_id, op->kind, op->name, t.object, false);
    t.object->deleted_ms = 0;
    t.object->purge_ms = 0;
    t.object->allowance = NULL;
    kl_object_store(txn, vault_id, op->kind, op->name, t.object);
    kl_event_note(txn, KL_EVENT_RECOVERED, vault_id, op->kind,
                  kl_object_name_of(t.object, op->name), current->meta);
    out->object = t.object;
    out->version = current->meta;
    return KL_OK;
}

enum kl_status kl_apply_object_purge(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    const Kluis__Log__ObjectPurge *op = cmd->object_purge;
    struct kl_target t;
    enum kl_status st;

    st = kl_find_object(txn, op->kind, op->vault, op->name, true, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (op->deleted_ms != 0 && op->deleted_ms != t.object->deleted_ms) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (t.vault->purge_protection &&
        kl_purge_is_early(txn, kl_pb_bytes(t.vault->vault_id), t.object->purge_ms)) {
        return kl_refuse(out, KL_PURGE_PROTECTED, NULL);
    }
    out->object = t.object;
    return kl_purge_object(txn, kl_pb_bytes(t.vault->vault_id), op->kind, op->name, t.object);
}
