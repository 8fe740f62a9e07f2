/*
 * Restores a whole vault from a backup, and applies the StatePin command that backups use. The
 * parts are staged under an id that no vault has, so they are invisible. The final command gives
 * that id to an empty vault, which makes all content visible atomically.
 *
 * A restore that does not finish within a day accepts no more parts and becomes garbage, like the
 * content of a purged vault. Purges and renewals in the staged content are postponed until that
 * deadline. Only certificate authorities are due at once when the restore finishes, because their
 * revocation lists may have expired.
 */
#include "server/core/apply/apply.h"

#include "server/core/core.h"
#include "server/core/records/feed.h"
#include "server/core/records/firewall.h"

enum kl_status kl_apply_state_pin(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out)
{
    const Kluis__Log__StatePin *op = cmd->state_pin;
    struct kl_pin_ask *ask = &txn->pins[txn->pins_n];

    if (!kl_is_id(op->pin_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "pin_id");
    }
    if (op->key_id.len != 0 && !kl_is_id(op->key_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "key_id");
    }
    if (txn->pins_n == KL_PINS_MAX) {
        return kl_refuse(out, KL_EXHAUSTED, NULL);
    }
    memcpy(ask->id, op->pin_id.data, KL_ID_LEN);
    ask->release = op->release;
    txn->pins_n++;
    return op->release && op->backup_ms != 0 ? kl_backup_note(txn, op) : KL_OK;
}

/* ---- Staging the parts of a backup ---- */

static bool object_valid(const Kluis__Log__VaultStage__Object *o)
{
    const Kluis__Store__ObjectRecord *r = o->object;

    return kl_check_kind(o->kind) && kl_object_name_check(o->name, NULL) == KL_OK && r != NULL &&
           o->current != NULL && kl_is_id(r->object_id) && kl_is_id(r->current_version) &&
           r->wrapped_key.len != 0 && r->wrapped_key.len <= KL_WRAPPED_KEY_MAX &&
           r->version_count != 0 && r->version_count <= KL_VERSIONS_MAX && !r->managed &&
           (r->certificate != NULL) == (o->kind == KL_KIND_CERTIFICATE) &&
           (r->deleted_ms != 0) == (r->purge_ms != 0);
}

static bool item_valid(const Kluis__Store__ItemRecord *item, uint32_t level)
{
    const struct kl_item_rules *rules = kl_item_rules(item->kind);

    return kl_is_id(item->item_id) && kl_item_name_valid(false, item->kind, item->name) &&
           rules->backup != KL_ITEM_BACKUP_OMIT &&
           level >= (rules->backup == KL_ITEM_BACKUP_COPY_20 ? KL_LEVEL_20 : rules->level);
}

static const char *check_part(const Kluis__Log__VaultStage *op, uint32_t level)
{
    if (!kl_is_id(op->vault_id) || !kl_is_id(op->staged_id)) {
        return "vault";
    }
    if (!kl_is_id(op->source) || !kl_is_id(op->tag) || op->wrapped_key.len > KL_WRAPPED_KEY_MAX ||
        (op->part == 0) != (op->wrapped_key.len != 0) || op->keep_ms > KL_STAGE_KEEP_MAX_MS) {
        return "part";
    }
    for (size_t i = 0; i < op->n_objects; i++) {
        if (!object_valid(op->objects[i])) {
            return "objects";
        }
    }
    for (size_t i = 0; i < op->n_versions; i++) {
        if (!kl_is_id(op->versions[i]->object_id) ||
            kl_check_version(op->versions[i]->version, level) != NULL ||
            (op->versions[i]->deleted_ms != 0) != (op->versions[i]->purge_ms != 0)) {
            return "versions";
        }
    }
    for (size_t i = 0; i < op->n_items; i++) {
        if (!item_valid(op->items[i], level)) {
            return "items";
        }
    }
    return NULL;
}

/* Loads the live vault that is being restored and checks its id. Reports a refusal in
 * out->status. */
static enum kl_status find_vault(struct kl_txn *txn, const char *name, ProtobufCBinaryData id,
                                 Kluis__Store__VaultRecord **vault, struct kl_outcome *out)
{
    enum kl_status st =
        kl_vault_name_check(name, NULL) == KL_OK ? kl_load_vault(txn, name, vault) : KL_NOT_FOUND;

    if (st == KL_NOT_FOUND || (st == KL_OK && (*vault)->deleted_ms != 0)) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
    }
    return st == KL_OK && !kl_pb_eq((*vault)->vault_id, id) ? kl_refuse(out, KL_CHANGED, NULL) : st;
}

static void garbage_at(struct kl_txn *txn, ProtobufCBinaryData vault_id, uint64_t not_before_ms)
{
    Kluis__Store__GarbageRecord garbage = KLUIS__STORE__GARBAGE_RECORD__INIT;

    garbage.vault_id = vault_id;
    garbage.not_before_ms = not_before_ms;
    kl_txn_store(txn, kl_key_garbage(not_before_ms, kl_pb_bytes(vault_id), kl_bytes_of(NULL, 0)),
                 &garbage.base);
}

static void garbage_not_at(struct kl_txn *txn, const Kluis__Store__StagedVaultRecord *staged)
{
    kl_txn_del(txn, kl_key_garbage(staged->not_before_ms, kl_pb_bytes(staged->staged_id),
                                   kl_bytes_of(NULL, 0)));
}

/* Loads the state of the vault's restore. If there is none or it has expired, *staged has an empty
 * staged_id. */
static enum kl_status load_staged(struct kl_txn *txn, ProtobufCBinaryData vault_id,
                                  Kluis__Store__StagedVaultRecord *staged)
{
    static const Kluis__Store__StagedVaultRecord none = KLUIS__STORE__STAGED_VAULT_RECORD__INIT;
    Kluis__Store__StagedVaultRecord *found = NULL;
    enum kl_status st = kl_txn_load(txn, kl_key_staged_vault(kl_pb_bytes(vault_id)),
                                    &kluis__store__staged_vault_record__descriptor, &found);

    if (st == KL_OK && !kl_is_id(found->staged_id)) {
        return KL_CORRUPT;
    }
    *staged = st == KL_OK && txn->time_ms < found->not_before_ms ? *found : none;
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static void discard(struct kl_txn *txn, const Kluis__Store__StagedVaultRecord *staged)
{
    if (staged->staged_id.len != 0) {
        garbage_not_at(txn, staged);
        garbage_at(txn, staged->staged_id, txn->time_ms);
    }
}

enum kl_status kl_staged_vault_discard(struct kl_txn *txn, ProtobufCBinaryData vault_id)
{
    Kluis__Store__StagedVaultRecord staged;
    enum kl_status st = load_staged(txn, vault_id, &staged);

    if (st == KL_OK) {
        discard(txn, &staged);
    }
    return st;
}

/* Starts a restore with its first part, and discards any earlier unfinished restore into the
 * vault. */
static void begin(struct kl_txn *txn, const Kluis__Log__VaultStage *op,
                  Kluis__Store__StagedVaultRecord *staged)
{
    discard(txn, staged);
    *staged = (Kluis__Store__StagedVaultRecord)KLUIS__STORE__STAGED_VAULT_RECORD__INIT;
    staged->staged_id = op->staged_id;
    staged->wrapped_key = op->wrapped_key;
    staged->source = op->source;
    staged->needs_roles = op->needs_roles;
    staged->not_before_ms = kl_time_add(txn->time_ms, op->keep_ms);
    if (kl_txn_calendar_ms(txn) != txn->time_ms) {
        staged->actions_ms = kl_time_add(kl_txn_calendar_ms(txn), op->keep_ms);
    }
    garbage_at(txn, op->staged_id, staged->not_before_ms);
}

/* Refuses the part, in out->status, if one of its objects is already staged. */
static enum kl_status check_free(struct kl_txn *txn, const Kluis__Log__VaultStage *op,
                                 struct kl_outcome *out)
{
    for (size_t i = 0; i < op->n_objects; i++) {
        struct kl_bytes taken;
        enum kl_status st = kl_txn_get(
            txn,
            kl_key_object(kl_pb_bytes(op->staged_id), op->objects[i]->kind, op->objects[i]->name),
            &taken);

        if (st != KL_NOT_FOUND) {
            return st == KL_OK ? kl_refuse(out, KL_INVALID_ARGUMENT, "objects") : st;
        }
    }
    return KL_OK;
}

/* Finds the last object of the earlier parts, whose versions may continue at the start of this
 * part. */
static enum kl_status object_before(struct kl_txn *txn, const Kluis__Log__VaultStage *op,
                                    const Kluis__Store__StagedVaultRecord *staged,
                                    struct kl_owner *owner)
{
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st;

    *owner = (struct kl_owner){op->staged_id, staged->kind, staged->name, {0, NULL}};
    if (op->part == 0 || staged->name[0] == 0) {
        return KL_OK;
    }
    st = kl_txn_load(txn, kl_key_object(kl_pb_bytes(op->staged_id), staged->kind, staged->name),
                     &kluis__store__object_record__descriptor, &object);
    if (st == KL_OK) {
        owner->object_id = object->object_id;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Advances *owner to the object that owns the version, searching the part's objects from index
 * *next. Returns false if none owns it. */
static bool find_owner(const Kluis__Log__VaultStage *op, size_t version, size_t *next,
                       struct kl_owner *owner)
{
    while (!kl_pb_eq(op->versions[version]->object_id, owner->object_id)) {
        const Kluis__Log__VaultStage__Object *o;

        if (*next == op->n_objects) {
            return false;
        }
        o = op->objects[(*next)++];
        *owner = (struct kl_owner){op->staged_id, o->kind, o->name, o->object->object_id};
    }
    return true;
}

/* Refuses the part, in out->status, unless every version belongs to an object, in the order of the
 * objects. */
static enum kl_status check_owners(struct kl_txn *txn, const Kluis__Log__VaultStage *op,
                                   const Kluis__Store__StagedVaultRecord *staged,
                                   struct kl_outcome *out)
{
    struct kl_owner owner;
    size_t next = 0;
    enum kl_status st = object_before(txn, op, staged, &owner);

    for (size_t i = 0; st == KL_OK && i < op->n_versions; i++) {
        if (!find_owner(op, i, &next, &owner)) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "versions");
        }
    }
    return st;
}

/* Returns the calendar time before which no action or expiry event of a staged object is due. */
static uint64_t actions_ms(const Kluis__Store__StagedVaultRecord *staged)
{
    return staged->actions_ms != 0 ? staged->actions_ms : staged->not_before_ms;
}

/* Returns when the staged certificate authorities are due. The time differs from that of other
 * postponed actions, so that wake_authorities() finds them without reading all objects. */
static uint64_t authorities_due_ms(uint64_t not_before_ms)
{
    return kl_time_add(not_before_ms, 1);
}

/* Stages one object. Its deadlines are kept, but any before not_before_ms are postponed to that
 * time. */
static enum kl_status add_object(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                 const Kluis__Log__VaultStage__Object *o,
                                 const Kluis__Store__StagedVaultRecord *staged)
{
    const uint64_t not_before_ms = actions_ms(staged);
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    const Kluis__Store__Attributes *current = o->object->deleted_ms == 0 ? o->current : NULL;
    enum kl_status st;

    o->object->name = o->name;
    o->object->due_ms = 0;
    o->object->expiry_ms = 0;
    o->object->expiry_s = 0;
    if (o->object->deleted_ms != 0) {
        if (o->object->purge_ms < staged->not_before_ms) {
            o->object->purge_ms = staged->not_before_ms;
        }
        o->object->allowance = kl_allowance_new(txn, staged->not_before_ms, &o->object->purge_ms);
    }
    st = kl_object_schedule(txn, vault, o->kind, o->name, o->object, current, 0);
    if (st == KL_OK && o->object->due_ms != 0 && o->object->due_ms < not_before_ms) {
        const bool authority = o->object->certificate != NULL && o->object->certificate->authority;

        st = kl_object_schedule(txn, vault, o->kind, o->name, o->object, current,
                                authority ? authorities_due_ms(not_before_ms) : not_before_ms);
    }
    if (st != KL_OK) {
        return st;
    }
    kl_expiry_not_before(txn, vault, o->kind, o->name, o->object, not_before_ms);
    kl_object_store(txn, vault_id, o->kind, o->name, o->object);
    if (o->object->deleted_ms != 0) {
        purge.kind = o->kind;
        purge.vault_id = vault->vault_id;
        purge.name = o->name;
        purge.object_id = o->object->object_id;
        kl_object_list_deleted(txn, vault_id, o->kind, o->name, o->object, true);
        kl_txn_store(txn, kl_key_purge(o->object->purge_ms, vault_id, o->kind, o->name),
                     &purge.base);
    }
    return KL_OK;
}

/* Stages the part's versions. An individually deleted version is restored as deleted, with its
 * purge deadline. */
static enum kl_status add_versions(struct kl_txn *txn, const Kluis__Log__VaultStage *op,
                                   const Kluis__Store__StagedVaultRecord *staged)
{
    struct kl_owner owner;
    size_t next = 0;
    enum kl_status st = object_before(txn, op, staged, &owner);

    for (size_t i = 0; st == KL_OK && i < op->n_versions; i++) {
        const Kluis__Log__VaultStage__Version *v = op->versions[i];

        kl_version_add(txn, v->object_id, v->version);
        if (v->deleted_ms != 0 && find_owner(op, i, &next, &owner)) {
            const uint64_t purge_ms =
                v->purge_ms < staged->not_before_ms ? staged->not_before_ms : v->purge_ms;

            st = kl_version_take_apart(txn, &owner, v->version, v->deleted_ms, purge_ms,
                                       staged->not_before_ms);
        }
    }
    return st;
}

static enum kl_status add_part(struct kl_txn *txn, const Kluis__Log__VaultStage *op,
                               const Kluis__Store__VaultRecord *vault,
                               const Kluis__Store__StagedVaultRecord *staged)
{
    /* Scheduled records must use the id that the vault will have after the restore. */
    Kluis__Store__VaultRecord as = *vault;
    enum kl_status st = KL_OK;

    as.vault_id = op->staged_id;
    for (size_t i = 0; st == KL_OK && i < op->n_objects; i++) {
        st = add_object(txn, &as, op->objects[i], staged);
    }
    st = st == KL_OK ? add_versions(txn, op, staged) : st;
    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 0; i < op->n_items; i++) {
        kl_txn_store(
            txn, kl_key_item(kl_pb_bytes(op->staged_id), op->items[i]->kind, op->items[i]->name),
            &op->items[i]->base);
    }
    return KL_OK;
}

enum kl_status kl_apply_vault_stage(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out)
{
    const Kluis__Log__VaultStage *op = cmd->vault_stage;
    Kluis__Store__StagedVaultRecord staged;
    Kluis__Store__VaultRecord *vault = NULL;
    const char *field = check_part(op, kl_log_level(txn));
    bool ours;
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = find_vault(txn, op->vault, op->vault_id, &vault, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = load_staged(txn, op->vault_id, &staged);
    if (st != KL_OK) {
        return st;
    }
    ours = kl_pb_eq(staged.staged_id, op->staged_id);
    if (ours && op->part < staged.parts) {
        return KL_OK; /* this part is already staged */
    }
    if (op->part != 0 && (!ours || op->part != staged.parts || staged.whole)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (op->part == 0 && staged.staged_id.len != 0 && !kl_pb_eq(staged.source, op->source) &&
        txn->time_ms < kl_time_add(staged.updated_ms, KL_VAULT_IDLE_MS)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    st = check_free(txn, op, out);
    st = st == KL_OK && out->status == KL_OK ? check_owners(txn, op, &staged, out) : st;
    if (st == KL_OK && out->status == KL_OK && op->part == 0) {
        st = kl_root_is_current(txn, kl_pb_bytes(op->wrapped_key), out);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (op->part == 0) {
        begin(txn, op, &staged);
    }
    st = add_part(txn, op, vault, &staged);
    if (st != KL_OK) {
        return st;
    }
    staged.parts = op->part + 1;
    staged.tag = op->tag;
    staged.updated_ms = txn->time_ms;
    staged.whole = op->last;
    staged.objects += op->n_objects;
    staged.versions += op->n_versions;
    staged.left_out = op->left_out;
    if (op->n_objects != 0) {
        staged.kind = op->objects[op->n_objects - 1]->kind;
        staged.name = op->objects[op->n_objects - 1]->name;
    }
    kl_txn_store(txn, kl_key_staged_vault(kl_pb_bytes(op->vault_id)), &staged.base);
    return KL_OK;
}

/* ---- Swapping the staged content into the vault ---- */

enum { ITEM_KIND_AT = 1 + KL_ID_LEN }; /* the offset of the kind in an item's store key */

enum {
    WOKEN_MAX = 64,              /* the most certificate authorities that a swap makes due */
    KEPT_CRLS_MAX = 4 << 20,     /* the most bytes of revocation lists that a vault keeps */
    JOINED_CRLS_MAX = 224 << 10, /* the most bytes of one joined item; signing needs spare room */
};

/* Collects the items that a vault keeps when a restore replaces its content: its access policies,
 * and the revocation lists of purged certificate authorities. */
struct kept {
    struct kl_txn *txn;
    struct kept_item {
        struct kept_item *next;
        struct kl_key key;
        struct kl_bytes value;
    } * first;
    size_t crl_bytes;
    bool others; /* the vault has other items */
    enum kl_status st;
};

static bool keep_item(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct kept *k = arg;
    struct kept_item *item;
    uint8_t *copy;

    if (key.len <= ITEM_KIND_AT || key.len > KL_KEY_MAX) {
        k->st = KL_CORRUPT;
        return false;
    }
    if (key.ptr[ITEM_KIND_AT] == KL_ITEM_CRL) {
        k->crl_bytes += value.len;
        if (k->crl_bytes > KEPT_CRLS_MAX) {
            return false;
        }
    } else if (kl_item_rules(key.ptr[ITEM_KIND_AT])->backup != KL_ITEM_BACKUP_MERGE) {
        k->others = true;
        return false;
    }
    item = kl_arena_alloc(&k->txn->arena, sizeof *item);
    copy = kl_arena_alloc(&k->txn->arena, value.len + 1);
    if (item == NULL || copy == NULL) {
        k->st = KL_NO_MEMORY;
        return false;
    }
    item->key.len = key.len;
    memcpy(item->key.bytes, key.ptr, key.len);
    memcpy(copy, value.ptr, value.len);
    item->value = kl_bytes_of(copy, value.len);
    item->next = k->first;
    k->first = item;
    return true;
}

/* Refuses the restore, in out->status, unless the vault holds only items that it keeps. Collects
 * those in *kept. */
static enum kl_status check_empty(struct kl_txn *txn, struct kl_bytes vault_id, struct kept *kept,
                                  struct kl_outcome *out)
{
    const struct kl_key objects = kl_key_content_of(vault_id);
    const struct kl_key items = kl_key_items(vault_id);
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, objects, kl_key_prefix_end(&objects), 1, &keys, &n);

    if (st == KL_OK && n == 0) {
        st = kl_txn_scan(txn, items, kl_key_prefix_end(&items), keep_item, kept);
        st = st == KL_OK ? kept->st : st;
    }
    return st == KL_OK && (n != 0 || kept->others) ? kl_refuse(out, KL_NOT_ALLOWED, "vault") : st;
}

/* Appends the backup's revocation lists to the kept ones of the same name, so that neither side
 * loses a revocation. The next signature merges them (server/handlers/certificates/crl.c). Returns
 * KL_TOO_LARGE if they do not fit into one item. */
static enum kl_status join_crls(struct kl_txn *txn, const Kluis__Log__VaultSwap *op,
                                struct kept_item *item)
{
    const ProtobufCMessageDescriptor *descriptor = &kluis__store__item_record__descriptor;
    Kluis__Store__ItemRecord *own = NULL, *staged = NULL;
    struct kl_key key = item->key;
    uint8_t *value, *packed;
    enum kl_status st;

    memcpy(key.bytes + 1, op->staged_id.data, KL_ID_LEN);
    st = kl_txn_load(txn, key, descriptor, &staged);
    st = st == KL_OK ? kl_txn_load(txn, item->key, descriptor, &own) : st;
    if (st != KL_OK || kl_pb_eq(own->value, staged->value)) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (own->value.len + staged->value.len > JOINED_CRLS_MAX) {
        return KL_TOO_LARGE;
    }
    value = kl_arena_alloc(&txn->arena, own->value.len + staged->value.len);
    if (value == NULL) {
        return KL_NO_MEMORY;
    }
    if (own->value.len != 0) {
        memcpy(value, own->value.data, own->value.len);
    }
    if (staged->value.len != 0) {
        memcpy(value + own->value.len, staged->value.data, staged->value.len);
    }
    own->value = (ProtobufCBinaryData){own->value.len + staged->value.len, value};
    packed = kl_arena_alloc(&txn->arena, protobuf_c_message_get_packed_size(&own->base));
    if (packed == NULL) {
        return KL_NO_MEMORY;
    }
    item->value = kl_bytes_of(packed, protobuf_c_message_pack(&own->base, packed));
    return KL_OK;
}

/* Joins all kept revocation lists with those of the backup, and writes nothing. Refuses the
 * restore, in out->status, if they are too large. */
static enum kl_status keep_crls(struct kl_txn *txn, const Kluis__Log__VaultSwap *op,
                                struct kept *kept, struct kl_outcome *out)
{
    size_t bytes = 0;
    enum kl_status st = kept->crl_bytes > KEPT_CRLS_MAX ? KL_TOO_LARGE : KL_OK;

    for (struct kept_item *item = kept->first; st == KL_OK && item != NULL; item = item->next) {
        if (item->key.bytes[ITEM_KIND_AT] == KL_ITEM_CRL) {
            st = join_crls(txn, op, item);
            bytes += item->value.len;
            st = st == KL_OK && bytes > KEPT_CRLS_MAX ? KL_TOO_LARGE : st;
        }
    }
    return st == KL_TOO_LARGE ? kl_refuse(out, KL_NOT_ALLOWED, "crls") : st;
}

/* Writes the kept items over those of the backup. If both have an access policy for a principal,
 * the vault's wins. */
static enum kl_status keep_policies(struct kl_txn *txn, const Kluis__Log__VaultSwap *op,
                                    struct kept *kept, struct kl_outcome *out)
{
    const struct kl_key policies = kl_key_items_of(kl_pb_bytes(op->staged_id), KL_ITEM_POLICY);
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, policies, kl_key_prefix_end(&policies),
                                    KL_ACCESS_POLICIES_MAX + 1, &keys, &n);

    for (struct kept_item *item = kept->first; st == KL_OK && item != NULL; item = item->next) {
        struct kl_bytes there;

        memcpy(item->key.bytes + 1, op->staged_id.data, KL_ID_LEN);
        st = kl_txn_get(txn, item->key, &there);
        n += st == KL_NOT_FOUND && item->key.bytes[ITEM_KIND_AT] == KL_ITEM_POLICY;
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (st != KL_OK || n > KL_ACCESS_POLICIES_MAX) {
        return st == KL_OK ? kl_refuse(out, KL_NOT_ALLOWED, "policies") : st;
    }
    for (struct kept_item *item = kept->first; item != NULL; item = item->next) {
        kl_txn_put(txn, item->key, item->value);
    }
    return KL_OK;
}

static const char *check_swap(const Kluis__Log__VaultSwap *op)
{
    if (!kl_is_id(op->vault_id) || !kl_is_id(op->staged_id)) {
        return "vault";
    }
    for (size_t i = 0; i < op->n_narrowed_policies; i++) {
        const Kluis__Store__ItemRecord *item = op->narrowed_policies[i];

        if (item->kind != KL_ITEM_POLICY || !kl_item_name_valid(false, item->kind, item->name) ||
            (item->item_id.len != 0 && !kl_is_id(item->item_id)) ||
            protobuf_c_message_get_packed_size(&item->base) > KL_RECORD_MAX) {
            return "narrowed_policies";
        }
    }
    return kl_firewall_valid(op->narrowed_firewall) ? NULL : "narrowed_firewall";
}

/* Removes the access that the backed-up vault has withdrawn. Access that was given to the target
 * itself stays. */
static enum kl_status narrow_access(struct kl_txn *txn, const Kluis__Log__VaultSwap *op,
                                    Kluis__Store__VaultRecord *vault)
{
    for (size_t i = 0; i < op->n_narrowed_policies; i++) {
        const Kluis__Store__ItemRecord *item = op->narrowed_policies[i];
        const struct kl_key key = kl_key_item(kl_pb_bytes(op->staged_id), item->kind, item->name);
        struct kl_bytes own;
        const enum kl_status st =
            kl_txn_get(txn, kl_key_item(kl_pb_bytes(op->vault_id), item->kind, item->name), &own);

        if (st == KL_NOT_FOUND && item->item_id.len != 0) {
            kl_txn_store(txn, key, &item->base);
        } else if (st == KL_NOT_FOUND) {
            kl_txn_del(txn, key);
        } else if (st != KL_OK) {
            return st;
        }
    }
    if (op->narrowed_firewall != NULL && vault->restore_source != NULL &&
        !vault->restore_source->own_firewall) {
        vault->firewall = op->narrowed_firewall;
    }
    vault->restore_source = NULL;
    return KL_OK;
}

/* Gives the merged access policies a new revision, which differs from both the vault's and the
 * backup's. */
static enum kl_status new_revision(struct kl_txn *txn, const Kluis__Log__VaultSwap *op)
{
    const struct kl_key key = kl_key_item(kl_pb_bytes(op->staged_id), KL_ITEM_POLICIES, "");
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st = kl_txn_load(txn, key, &kluis__store__item_record__descriptor, &item);

    if (st == KL_OK) {
        item->item_id = op->staged_id;
        item->updated_ms = txn->time_ms;
        kl_txn_store(txn, key, &item->base);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Makes the certificate authorities of a restored vault due at once. */
static enum kl_status wake_authorities(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                       uint64_t not_before_ms)
{
    const struct kl_bytes id = kl_pb_bytes(vault->vault_id);
    const uint64_t due_ms = authorities_due_ms(not_before_ms);
    const struct kl_key from = kl_key_due(due_ms, id, KL_KIND_CERTIFICATE, "");
    struct kl_key prefix = from;
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st;

    prefix.len--; /* This drops the terminator of the empty name. */
    st = kl_txn_keys(txn, from, kl_key_prefix_end(&prefix), WOKEN_MAX, &keys, &n);
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        const char *name = (const char *)keys[i].ptr + prefix.len;
        Kluis__Store__ObjectRecord *object = NULL;
        Kluis__Store__VersionRecord *current = NULL;

        st = kl_txn_load(txn, kl_key_object(id, KL_KIND_CERTIFICATE, name),
                         &kluis__store__object_record__descriptor, &object);
        if (st != KL_OK || object->certificate == NULL || !object->certificate->authority) {
            st = st == KL_NOT_FOUND ? KL_OK : st;
            continue;
        }
        name = kl_object_name_of(object, name);
        st = kl_load_current(txn, object, &current);
        st = st == KL_OK ? kl_object_schedule(txn, vault, KL_KIND_CERTIFICATE, name, object,
                                              current->meta->attributes, 0)
                         : st;
        if (st == KL_OK) {
            kl_object_store(txn, id, KL_KIND_CERTIFICATE, name, object);
        }
    }
    return st;
}

/* Gives the vault the id and the key of the staged content, and stores its record. */
static enum kl_status adopt(struct kl_txn *txn, const Kluis__Log__VaultSwap *op,
                            const Kluis__Store__StagedVaultRecord *staged,
                            Kluis__Store__VaultRecord *vault)
{
    Kluis__Store__BackupSchedule *schedule = vault->backup;
    enum kl_status st = narrow_access(txn, op, vault);

    if (st != KL_OK) {
        return st;
    }
    if (vault->claim_id.len == 0) {
        vault->claim_id = op->vault_id;
    }
    /* The backup's DueRecord is keyed by the vault id, so cancel it and schedule it again. */
    vault->backup = NULL;
    st = kl_backup_plan(txn, vault, 0);
    vault->backup = schedule;
    vault->vault_id = op->staged_id;
    st = st == KL_OK ? kl_backup_plan(txn, vault, 0) : st;
    st = st == KL_OK ? kl_feed_inherit(txn, kl_pb_bytes(op->vault_id), kl_pb_bytes(op->staged_id))
                     : st;
    st = st == KL_OK ? wake_authorities(txn, vault, actions_ms(staged)) : st;
    if (st != KL_OK) {
        return st;
    }
    vault->restored_from = staged->source;
    vault->restored_ms = txn->time_ms;
    vault->restore_left_out = staged->left_out == NULL ? 0 : staged->left_out->objects;
    vault->backup_ms = 0;
    vault->backup_key_id.len = vault->scheduled_key_id.len = 0;
    vault->wrapped_key = staged->wrapped_key;
    vault->updated_ms = txn->time_ms;
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    return KL_OK;
}

enum kl_status kl_apply_vault_swap(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out)
{
    const Kluis__Log__VaultSwap *op = cmd->vault_swap;
    struct kept kept = {.txn = txn, .st = KL_OK};
    Kluis__Store__StagedVaultRecord staged;
    Kluis__Store__VaultRecord *vault = NULL;
    const char *field = check_swap(op);
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = find_vault(txn, op->vault, op->vault_id, &vault, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = load_staged(txn, op->vault_id, &staged);
    if (st == KL_OK && (!kl_pb_eq(staged.staged_id, op->staged_id) || !staged.whole)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    /* needs_roles is never set below feature level 12. */
    if (st == KL_OK && staged.needs_roles && !vault->role_based) {
        return kl_refuse(out, KL_NOT_ALLOWED, "role_based");
    }
    st = st == KL_OK ? kl_restore_fence_check(txn, op->fence, out) : st;
    if (st == KL_OK && out->status == KL_OK) {
        st = check_empty(txn, kl_pb_bytes(op->vault_id), &kept, out);
    }
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = keep_crls(txn, op, &kept, out);
    st = st == KL_OK && out->status == KL_OK ? keep_policies(txn, op, &kept, out) : st;
    st = st == KL_OK && out->status == KL_OK ? new_revision(txn, op) : st;
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    garbage_not_at(txn, &staged);
    garbage_at(txn, op->vault_id, txn->time_ms);
    kl_txn_del(txn, kl_key_staged_vault(kl_pb_bytes(op->vault_id)));
    st = adopt(txn, op, &staged, vault);
    if (st != KL_OK) {
        return st;
    }
    kl_event_note(txn, KL_EVENT_PURGED, kl_pb_bytes(op->vault_id), KL_KIND_VAULT, "", NULL);
    kl_event_note(txn, KL_EVENT_RESTORED, kl_pb_bytes(op->staged_id), KL_KIND_VAULT, "", NULL);
    out->vault = vault;
    out->count = (uint32_t)staged.objects;
    return KL_OK;
}
