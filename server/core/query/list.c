/*
 * Implements the list queries of core.h. A list of live vaults or objects scans their records and
 * skips deleted ones. A list of deleted ones scans a separate index, so it is cheap even among many
 * live records.
 */
#include "server/core/query/query.h"

#include "common/alloc.h"
#include "common/names.h"

#include <assert.h>

/* The state of a list scan. `descriptor` is the record type, and `call` passes each record to the
 * matching member of `fn`. */
struct walk {
    const struct kl_view *view;
    const ProtobufCMessageDescriptor *descriptor;
    char index; /* when scanning an index, the key family of its records; 0 when scanning records */
    size_t name_at;
    enum kl_want want;
    enum kl_status st;
    bool (*call)(struct walk *w, const char *name, void *record);
    union {
        kl_vault_fn vault;
        kl_object_fn object;
        kl_item_fn item;
        kl_outbox_fn outbox;
        kl_node_fn node;
    } fn;
    void *arg;
};

/* Loads the record that an index entry refers to, whose key differs only in the family letter.
 * Returns KL_NOT_FOUND if the view is not a snapshot and the record was removed meanwhile. */
static enum kl_status follow(struct walk *w, struct kl_bytes key, void *out)
{
    struct kl_key record = {.len = key.len};

    if (key.len > sizeof record.bytes) {
        return KL_CORRUPT;
    }
    memcpy(record.bytes, key.ptr, key.len);
    record.bytes[0] = (uint8_t)w->index;
    return kl_query_load(w->view, record, w->descriptor, out);
}

static bool visit(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct walk *w = arg;
    ProtobufCMessage *record = NULL;
    bool more = true;

    if (w->name_at != 0 && (key.len <= w->name_at || key.ptr[key.len - 1] != 0)) {
        w->st = KL_CORRUPT;
        return false;
    }
    w->st =
        w->index != 0 ? follow(w, key, &record) : kl_query_unpack(w->descriptor, value, &record);
    if (w->st == KL_NOT_FOUND) {
        w->st = KL_OK;
        return true;
    }
    if (w->st != KL_OK) {
        return false;
    }
    more = w->call(w, w->name_at == 0 ? NULL : (const char *)key.ptr + w->name_at, record);
    kl_pb_wipe_free(record, &kl_pb_allocator);
    return more && w->st == KL_OK;
}

static enum kl_status walk(struct walk *w, struct kl_key from, struct kl_key prefix)
{
    struct kl_key to = kl_key_prefix_end(&prefix);
    enum kl_status st;

    st = w->view->scan(w->view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit, w);
    return st != KL_OK ? st : w->st;
}

static bool call_vault(struct walk *w, const char *name, void *record)
{
    const Kluis__Store__VaultRecord *vault = record;

    (void)name;
    return !kl_query_wanted(w->want, vault->deleted_ms) || w->fn.vault(w->arg, vault);
}

enum kl_status kl_core_vaults(const struct kl_view *view, enum kl_want want, const char *after,
                              kl_vault_fn fn, void *arg)
{
    struct walk w = {.view = view,
                     .descriptor = &kluis__store__vault_record__descriptor,
                     .index = want == KL_WANT_DELETED ? 'v' : 0,
                     .want = want,
                     .call = call_vault,
                     .fn = {.vault = fn},
                     .arg = arg};
    struct kl_key prefix = kl_key_family(want == KL_WANT_DELETED ? 'u' : 'v');
    struct kl_key from = prefix;

    assert(want != KL_WANT_ANY);
    if (after[0] != 0) {
        if (kl_vault_name_check(after, NULL) != KL_OK) {
            return KL_INVALID_ARGUMENT;
        }
        from = want == KL_WANT_DELETED ? kl_key_vault_deleted(after) : kl_key_vault(after);
        from = kl_key_prefix_end(&from);
    }
    return walk(&w, from, prefix);
}

static bool call_object(struct walk *w, const char *name, void *record)
{
    const Kluis__Store__ObjectRecord *object = record;

    return !kl_query_wanted(w->want, object->deleted_ms) || w->fn.object(w->arg, name, object);
}

enum kl_status kl_core_objects(const struct kl_view *view, struct kl_bytes vault_id, uint32_t kind,
                               enum kl_want want, const char *after, kl_object_fn fn, void *arg)
{
    struct walk w = {.view = view,
                     .descriptor = &kluis__store__object_record__descriptor,
                     .index = want == KL_WANT_DELETED ? 's' : 0,
                     .name_at = 1 + KL_ID_LEN + 1,
                     .want = want,
                     .call = call_object,
                     .fn = {.object = fn},
                     .arg = arg};
    bool deleted = want == KL_WANT_DELETED;
    struct kl_key prefix;
    struct kl_key from;

    assert(want != KL_WANT_ANY);
    if (vault_id.len != KL_ID_LEN || kind > KL_KIND_CERTIFICATE) {
        return KL_INVALID_ARGUMENT;
    }
    prefix =
        deleted ? kl_key_objects_deleted_of(vault_id, kind) : kl_key_objects_of(vault_id, kind);
    from = prefix;
    if (after[0] != 0) {
        if (kl_object_name_check(after, NULL) != KL_OK) {
            return KL_INVALID_ARGUMENT;
        }
        from = deleted ? kl_key_object_deleted(vault_id, kind, after)
                       : kl_key_object(vault_id, kind, after);
        from = kl_key_prefix_end(&from);
    }
    return walk(&w, from, prefix);
}

static bool call_item(struct walk *w, const char *name, void *record)
{
    (void)name;
    return w->fn.item(w->arg, record);
}

enum kl_status kl_core_items(const struct kl_view *view, struct kl_bytes vault_id, uint32_t kind,
                             const char *after, kl_item_fn fn, void *arg)
{
    struct walk w = {.view = view,
                     .descriptor = &kluis__store__item_record__descriptor,
                     .name_at = 1 + KL_ID_LEN + 1,
                     .call = call_item,
                     .fn = {.item = fn},
                     .arg = arg};
    struct kl_key prefix;
    struct kl_key from;

    if (vault_id.len != KL_ID_LEN || kind >= KL_ITEM_KINDS ||
        (after[0] != 0 &&
         !kl_item_name_valid(kl_bytes_eq(vault_id, kl_metadata_id()), kind, after))) {
        return KL_INVALID_ARGUMENT;
    }
    prefix = kl_key_items_of(vault_id, kind);
    from = prefix;
    if (after[0] != 0) {
        from = kl_key_item(vault_id, kind, after);
        from = kl_key_prefix_end(&from);
    }
    return walk(&w, from, prefix);
}

struct versions {
    const struct kl_view *view;
    enum kl_status st;
    kl_version_fn fn;
    kl_version_deleted_fn deleted; /* set instead of fn to list deleted versions */
    void *arg;
};

static bool visit_version(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct versions *v = arg;
    Kluis__Store__VersionRecord *version = NULL;
    bool more;

    (void)key;
    v->st = kl_query_version(v->view, NULL, value, &version);
    if (v->st == KL_NOT_FOUND) {
        v->st = KL_OK;
        return true;
    }
    if (v->st != KL_OK) {
        return false;
    }
    more = v->fn(v->arg, version);
    kl_pb_wipe_free(&version->base, &kl_pb_allocator);
    return more;
}

static bool visit_deleted_version(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct versions *v = arg;
    Kluis__Store__DeletedVersionRecord *deleted = NULL;
    Kluis__Store__VersionRecord *version = NULL;
    bool more = true;

    (void)key;
    v->st = kl_query_unpack(&kluis__store__deleted_version_record__descriptor, value, &deleted);
    /* A purged version has no position, and is skipped. */
    if (v->st == KL_OK && deleted->position.len != 0) {
        v->st = kl_query_version(
            v->view, NULL, kl_bytes_of(deleted->position.data, deleted->position.len), &version);
        more = v->st == KL_OK && v->deleted(v->arg, deleted, version);
        v->st = v->st == KL_NOT_FOUND ? KL_OK : v->st;
    }
    kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)deleted, &kl_pb_allocator);
    return v->st == KL_OK && more;
}

static enum kl_status walk_versions(struct versions *v, struct kl_bytes object_id,
                                    struct kl_bytes after)
{
    struct kl_key prefix;
    struct kl_key from;
    struct kl_key to;
    enum kl_status st;

    if (object_id.len != KL_ID_LEN || (after.len != 0 && after.len != KL_ID_LEN)) {
        return KL_INVALID_ARGUMENT;
    }
    prefix = v->fn != NULL ? kl_key_versions_of(object_id) : kl_key_versions_deleted_of(object_id);
    from = prefix;
    to = kl_key_prefix_end(&prefix);
    if (after.len != 0) {
        from = v->fn != NULL ? kl_key_version(object_id, after)
                             : kl_key_version_deleted(object_id, after);
        from = kl_key_prefix_end(&from);
    }
    st = v->view->scan(v->view->ctx, kl_key_bytes(&from), kl_key_bytes(&to),
                       v->fn != NULL ? visit_version : visit_deleted_version, v);
    return st != KL_OK ? st : v->st;
}

enum kl_status kl_core_versions(const struct kl_view *view, struct kl_bytes object_id,
                                struct kl_bytes after, kl_version_fn fn, void *arg)
{
    struct versions v = {.view = view, .st = KL_OK, .fn = fn, .arg = arg};

    return walk_versions(&v, object_id, after);
}

enum kl_status kl_core_versions_deleted(const struct kl_view *view, struct kl_bytes object_id,
                                        struct kl_bytes after, kl_version_deleted_fn fn, void *arg)
{
    struct versions v = {.view = view, .st = KL_OK, .deleted = fn, .arg = arg};

    return walk_versions(&v, object_id, after);
}

/* The state of a scan over pending vault claims. Each index entry holds the name by which its claim
 * is loaded. */
struct pending {
    const struct kl_view *view;
    enum kl_status st;
    kl_claim_fn fn;
    void *arg;
};

static bool visit_pending(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct pending *p = arg;
    Kluis__Store__ClaimRecord *claim = NULL;
    char name[KL_VAULT_NAME_MAX + 1] = {0};
    bool more;

    (void)key;
    if (value.len > KL_VAULT_NAME_MAX) {
        p->st = KL_CORRUPT;
        return false;
    }
    memcpy(name, value.ptr, value.len);
    p->st = kl_core_claim(p->view, NULL, name, &claim);
    if (p->st == KL_NOT_FOUND) {
        p->st = KL_OK;
        return true;
    }
    if (p->st != KL_OK) {
        return false;
    }
    more = claim->state != KLUIS__STORE__CLAIM_STATE__CLAIM_PENDING || p->fn(p->arg, claim);
    kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    return more;
}

enum kl_status kl_core_pending_claims(const struct kl_view *view, kl_claim_fn fn, void *arg)
{
    struct pending p = {.view = view, .st = KL_OK, .fn = fn, .arg = arg};
    struct kl_key from = kl_key_family('c');
    struct kl_key to = kl_key_prefix_end(&from);
    enum kl_status st;

    st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit_pending, &p);
    return st != KL_OK ? st : p.st;
}

static bool call_node(struct walk *w, const char *name, void *record)
{
    (void)name;
    return w->fn.node(w->arg, record);
}

enum kl_status kl_core_nodes(const struct kl_view *view, kl_node_fn fn, void *arg)
{
    struct walk w = {.view = view,
                     .descriptor = &kluis__store__node_record__descriptor,
                     .call = call_node,
                     .fn = {.node = fn},
                     .arg = arg};

    return walk(&w, kl_key_family('n'), kl_key_family('n'));
}

static bool call_outbox(struct walk *w, const char *name, void *record)
{
    (void)name;
    return w->fn.outbox(w->arg, record);
}

enum kl_status kl_core_outbox(const struct kl_view *view, kl_outbox_fn fn, void *arg)
{
    struct walk w = {.view = view,
                     .descriptor = &kluis__store__outbox_record__descriptor,
                     .call = call_outbox,
                     .fn = {.outbox = fn},
                     .arg = arg};

    return walk(&w, kl_key_family('x'), kl_key_family('x'));
}
