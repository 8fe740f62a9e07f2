/* Deletes and recovers a certificate that has only a pending signing request (see pending.h). */
#include "server/core/apply/pending.h"

#include "server/core/core.h"
#include "server/core/move/apply.h"

#include "item.pb-c.h"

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

/* Builds t->object from the placeholder, and stores it as deleted. */
static enum kl_status add_placeholder(struct kl_txn *txn, const Kluis__Log__ObjectDelete *op,
                                      struct kl_target *t)
{
    const Kluis__Log__ObjectSet *set = op->placeholder;
    uint64_t day_ms = 0;
    const enum kl_status st = kl_txn_day(txn, &day_ms);

    if (st != KL_OK) {
        return st;
    }
    t->object = kl_arena_alloc(&txn->arena, sizeof *t->object);
    if (t->object == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__store__object_record__init(t->object);
    t->object->pending = true;
    t->object->name = op->name;
    t->object->object_id = set->object_id;
    t->object->wrapped_key = set->wrapped_key;
    t->object->current_version = set->version->meta->version_id;
    t->object->version_count = 1;
    t->object->certificate = set->certificate;
    t->object->lifetime = set->lifetime;
    t->object->created_ms = set->version->meta->attributes->created_ms;
    t->object->deleted_ms = txn->time_ms;
    t->object->purge_ms = kl_time_add(txn->time_ms, t->vault->retention_days * day_ms);
    t->object->allowance = kl_allowance_new(txn, 0, &t->object->purge_ms);
    store_deleted(txn, op, t);
    return KL_OK;
}

enum kl_status kl_pending_delete(struct kl_txn *txn, const Kluis__Log__ObjectDelete *op,
                                 struct kl_outcome *out)
{
    struct kl_target t;
    enum kl_status st;

    if (!placeholder_valid(txn, op)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "placeholder");
    }
    st = kl_find_target(txn, op->kind, op->vault, op->name, &t, out);
    st = st == KL_OK && out->status == KL_OK ? check_state(txn, op, &t, out) : st;
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = add_placeholder(txn, op, &t);
    out->object = t.object;
    out->version = op->placeholder->version->meta;
    return st;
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

/* ---- requests that are deleted or replaced ---- */

void kl_core_kept_request_name(const Kluis__Store__ItemRecord *request,
                               char out[KL_OBJECT_NAME_MAX + 1])
{
    static const char infix[] = "-request-";
    enum { ID_BYTES = 4, ROOM = KL_OBJECT_NAME_MAX - (sizeof infix - 1) - (size_t)2 * ID_BYTES };
    const size_t n = strlen(request->name) < ROOM ? strlen(request->name) : ROOM;

    memcpy(out, request->name, n);
    memcpy(out + n, infix, sizeof infix);
    kl_hex_encode(request->item_id.data,
                  request->item_id.len < ID_BYTES ? request->item_id.len : ID_BYTES,
                  out + n + sizeof infix - 1);
}

/* Returns the value of a request, or NULL if it holds no key or memory runs out. */
static Kluis__Item__CertificateRequest *request_of(struct kl_txn *txn,
                                                   const Kluis__Store__ItemRecord *item)
{
    Kluis__Item__CertificateRequest *r = kluis__item__certificate_request__unpack(
        &txn->arena.allocator, item->value.len, item->value.data);

    return r != NULL && r->key != NULL && r->certificate != NULL && r->sealed.len != 0 &&
                   kl_is_id(item->item_id) && kl_is_id(r->object_id) && kl_is_id(r->version_id)
               ? r
               : NULL;
}

static bool is_same_key(const Kluis__Store__KeyPart *a, const Kluis__Store__KeyPart *b)
{
    return b != NULL && kl_pb_eq(a->n, b->n) && kl_pb_eq(a->x, b->x) && kl_pb_eq(a->y, b->y);
}

/* Refuses the command, in out->status, if any object or request has the name. */
static enum kl_status check_unused(struct kl_txn *txn, struct kl_bytes vault_id, const char *name,
                                   struct kl_outcome *out)
{
    const enum kl_status st = kl_name_is_free(txn, vault_id, name, out);

    return st == KL_OK && out->status == KL_OK ? kl_certificate_fits(txn, vault_id, name, out) : st;
}

/* Stores the request again as `name`, in a state in which it can be merged. */
static enum kl_status store_request(struct kl_txn *txn, const struct kl_target *t, char *name,
                                    const Kluis__Store__ItemRecord *old,
                                    Kluis__Item__CertificateRequest *request)
{
    Kluis__Store__ItemRecord item = *old;
    uint8_t id[KL_ID_LEN];

    request->cancelled = false;
    request->automatic = false;
    /* The next name of this request must differ, even if its start is cut off at the same place. */
    memcpy(id, old->item_id.data, sizeof id);
    id[0]++;
    item.item_id.data = id;
    item.name = name;
    item.value.len = protobuf_c_message_get_packed_size(&request->base);
    item.value.data = kl_arena_alloc(&txn->arena, item.value.len);
    if (item.value.data == NULL) {
        return KL_NO_MEMORY;
    }
    (void)protobuf_c_message_pack(&request->base, item.value.data);
    kl_txn_store(txn, kl_key_item(kl_pb_bytes(t->vault->vault_id), KL_ITEM_REQUEST, name),
                 &item.base);
    return KL_OK;
}

/* Stores the request as a deleted pending certificate with a name of its own. */
static enum kl_status keep(struct kl_txn *txn, struct kl_target *t,
                           const Kluis__Store__ItemRecord *old,
                           Kluis__Item__CertificateRequest *request, struct kl_outcome *out)
{
    const struct kl_key addressed = txn->moving_object;
    Kluis__Log__ObjectDelete op = KLUIS__LOG__OBJECT_DELETE__INIT;
    Kluis__Log__ObjectSet set = KLUIS__LOG__OBJECT_SET__INIT;
    Kluis__Store__VersionRecord version = KLUIS__STORE__VERSION_RECORD__INIT;
    Kluis__Store__VersionMeta meta = KLUIS__STORE__VERSION_META__INIT;
    Kluis__Store__Attributes attributes = KLUIS__STORE__ATTRIBUTES__INIT;
    char *name = kl_arena_alloc(&txn->arena, KL_OBJECT_NAME_MAX + 1);
    enum kl_status st;

    if (name == NULL) {
        return KL_NO_MEMORY;
    }
    /* A rotation of the vault's key may already have passed the new name. */
    if (!kl_vault_key_is_current(t->vault, kl_pb_bytes(request->wrapped_key))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    kl_core_kept_request_name(old, name);
    st = check_unused(txn, kl_pb_bytes(t->vault->vault_id), name, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    st = store_request(txn, t, name, old, request);
    if (st != KL_OK) {
        return st;
    }
    attributes.created_ms = old->created_ms;
    attributes.updated_ms = old->updated_ms;
    meta.attributes = &attributes;
    meta.version_id = request->version_id;
    meta.content_type = request->certificate->content_type;
    meta.tags = request->tags;
    meta.n_tags = request->n_tags;
    meta.key = request->key;
    version.meta = &meta;
    /* Apply cannot encrypt, so the placeholder borrows the request's ids and ciphertexts. */
    version.sealed = request->sealed;
    set.object_id = request->object_id;
    set.wrapped_key = request->wrapped_key;
    set.version = &version;
    set.certificate = request->certificate;
    set.lifetime = request->lifetime;
    op.kind = KL_KIND_CERTIFICATE;
    op.name = name;
    op.placeholder = &set;
    kl_move_address(txn, txn->moving, KL_KIND_CERTIFICATE, name);
    st = add_placeholder(txn, &op, t);
    txn->moving_object = addressed;
    return st;
}

enum kl_status kl_pending_keep_key(struct kl_txn *txn, const char *vault,
                                   const Kluis__Store__ItemRecord *old,
                                   const Kluis__Store__ItemRecord *next, struct kl_outcome *out)
{
    Kluis__Item__CertificateRequest *request, *successor;
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_target t;
    enum kl_status st;

    if (kl_log_level(txn) < KL_LEVEL_20 || old == NULL || old->kind != KL_ITEM_REQUEST) {
        return KL_OK;
    }
    request = request_of(txn, old);
    successor = next == NULL ? NULL : request_of(txn, next);
    if (txn->arena.no_memory) {
        return KL_NO_MEMORY;
    }
    if (request == NULL || (successor != NULL && is_same_key(request->key, successor->key))) {
        return KL_OK;
    }
    st = kl_find_target(txn, KL_KIND_CERTIFICATE, vault, old->name, &t, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (t.object != NULL) {
        st = kl_version_load(txn, t.object->object_id, t.object->current_version, &current);
        if (st != KL_OK || is_same_key(request->key, current->meta->key)) {
            return st;
        }
        /* No caller chose the policy of an automatic request, so a stricter one applies. */
        if (request->automatic && t.object->certificate != NULL &&
            !t.object->certificate->exportable) {
            request->certificate->exportable = false;
        }
    }
    return keep(txn, &t, old, request, out);
}
