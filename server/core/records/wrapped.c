/* Finds the wrapped keys in a group's state for a key rotation (see wrapped.h). */
#include "server/core/records/wrapped.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/query/query.h"

enum kl_status kl_item_wrapped(const Kluis__Store__ItemRecord *item, ProtobufCAllocator *allocator,
                               ProtobufCMessage **value, struct kl_wrapped *out)
{
    const struct kl_item_rules *rules = kl_item_rules(item->kind);

    *out = (struct kl_wrapped){.kind = KL_KIND_CERTIFICATE};
    *value = NULL;
    if (rules->find_key == NULL) {
        return KL_OK;
    }
    *value =
        protobuf_c_message_unpack(rules->message, allocator, item->value.len, item->value.data);
    if (*value == NULL) {
        return KL_CORRUPT;
    }
    out->object_id = kl_pb_bytes(item->item_id);
    rules->find_key(*value, out);
    return KL_OK;
}

/* ---- Scanning for wrapped keys ---- */

struct walk {
    struct kl_bytes vault_id; /* the vault that owns the scanned objects and items */
    kl_wrapped_fn fn;
    void *arg;
    enum kl_status st;
    bool stopped;
};

static const ProtobufCMessageDescriptor *type_at(struct kl_bytes key)
{
    switch (key.ptr[0]) {
    case 'b':
        return &kluis__store__staged_vault_record__descriptor;
    case 'd':
        return &kluis__store__claim_record__descriptor;
    case 's':
        return &kluis__store__object_record__descriptor;
    case 'v':
        return &kluis__store__vault_record__descriptor;
    default:
        return &kluis__store__item_record__descriptor;
    }
}

static void of_vault(const Kluis__Store__VaultRecord *vault, struct kl_wrapped *out)
{
    if (vault != NULL) {
        out->ciphertexts = kl_pb_bytes(vault->wrapped_key);
        out->vault_id = kl_pb_bytes(vault->vault_id);
    }
}

static bool visit_record(void *arg, struct kl_bytes key, struct kl_bytes packed)
{
    struct walk *w = arg;
    struct kl_wrapped found = {.vault_id = w->vault_id};
    ProtobufCMessage *value = NULL;
    void *record = NULL;

    w->st = kl_query_unpack(type_at(key), packed, &record);
    if (w->st != KL_OK) {
        return false;
    }
    if (key.ptr[0] == 'b') {
        const Kluis__Store__StagedVaultRecord *staged = record;

        found.ciphertexts = kl_pb_bytes(staged->wrapped_key);
        found.vault_id = kl_pb_bytes(staged->staged_id);
    } else if (key.ptr[0] == 'd') {
        found.claim = record;
        of_vault(found.claim->vault, &found);
    } else if (key.ptr[0] == 'v') {
        of_vault(record, &found);
    } else if (key.ptr[0] == 's') {
        const Kluis__Store__ObjectRecord *object = record;

        found.ciphertexts =
            object->managed ? kl_bytes_of(NULL, 0) : kl_pb_bytes(object->wrapped_key);
        found.object_id = kl_pb_bytes(object->object_id);
        found.kind = key.ptr[1 + KL_ID_LEN];
    } else {
        w->st = kl_item_wrapped(record, &kl_pb_allocator, &value, &found);
        found.vault_id = w->vault_id;
    }
    found.key = key;
    found.size = packed.len;
    w->stopped = w->st != KL_OK || !w->fn(w->arg, &found);
    kl_pb_wipe_free(value, &kl_pb_allocator);
    kl_pb_wipe_free(record, &kl_pb_allocator);
    return !w->stopped;
}

/* Scans the records under the prefixes, starting after the key `after`. The prefixes must be in
 * ascending order. */
static enum kl_status walk(const struct kl_view *view, const struct kl_key *prefixes, size_t n,
                           struct kl_bytes after, struct walk *w)
{
    /* Appending a zero byte gives the smallest key after `after`. */
    struct kl_key next = {.len = after.len + 1};
    enum kl_status st = after.len < KL_KEY_MAX ? KL_OK : KL_INVALID_ARGUMENT;

    if (st == KL_OK && after.len != 0) {
        memcpy(next.bytes, after.ptr, after.len);
    }
    for (size_t i = 0; st == KL_OK && !w->stopped && i < n; i++) {
        const struct kl_key end = kl_key_prefix_end(&prefixes[i]);
        const struct kl_key *from =
            kl_bytes_cmp(kl_key_bytes(&next), kl_key_bytes(&prefixes[i])) > 0 ? &next
                                                                              : &prefixes[i];

        if (kl_bytes_cmp(kl_key_bytes(from), kl_key_bytes(&end)) < 0) {
            st = view->scan(view->ctx, kl_key_bytes(from), kl_key_bytes(&end), visit_record, w);
            st = st == KL_OK ? w->st : st;
        }
    }
    return st;
}

/* Lists the prefixes of the owner's items that hold wrapped keys, and returns their number. */
static size_t item_prefixes(bool metadata, struct kl_bytes owner, struct kl_key out[KL_ITEM_KINDS])
{
    size_t n = 0;

    for (uint32_t kind = 0; kind < KL_ITEM_KINDS; kind++) {
        if (kl_item_kind_valid(metadata, kind) && kl_item_rules(kind)->find_key != NULL) {
            out[n++] = kl_key_items_of(owner, kind);
        }
    }
    return n;
}

enum kl_status kl_core_under_root(const struct kl_view *view, struct kl_bytes after,
                                  kl_wrapped_fn fn, void *arg)
{
    struct kl_key prefixes[3 + KL_ITEM_KINDS] = {kl_key_family('b'), kl_key_family('d'),
                                                 kl_key_family('v')};
    const size_t n = 3 + item_prefixes(true, kl_metadata_id(), prefixes + 3);
    struct walk w = {kl_metadata_id(), fn, arg, KL_OK, false};

    return walk(view, prefixes, n, after, &w);
}

enum kl_status kl_core_under_vault(const struct kl_view *view, struct kl_bytes vault_id,
                                   struct kl_bytes after, kl_wrapped_fn fn, void *arg)
{
    struct kl_key prefixes[1 + KL_ITEM_KINDS] = {kl_key_content_of(vault_id)};
    const size_t n = 1 + item_prefixes(false, vault_id, prefixes + 1);
    struct walk w = {vault_id, fn, arg, KL_OK, false};

    return walk(view, prefixes, n, after, &w);
}

/* ---- Vault key rotations in progress ---- */

struct first {
    Kluis__Store__RekeyRecord **out;
    enum kl_status st;
};

static bool take_first(void *arg, struct kl_bytes key, struct kl_bytes packed)
{
    struct first *f = arg;

    if (key.len != 1 + KL_ID_LEN) {
        return true; /* skip the keyring, which shares the key family 'k' */
    }
    f->st = kl_query_unpack(&kluis__store__rekey_record__descriptor, packed, f->out);
    return false;
}

enum kl_status kl_core_rekey(const struct kl_view *view, struct kl_bytes vault_id,
                             Kluis__Store__RekeyRecord **out)
{
    return kl_query_load(view, kl_key_rekey(vault_id), &kluis__store__rekey_record__descriptor,
                         out);
}

enum kl_status kl_core_rekey_next(const struct kl_view *view, struct kl_bytes vault_id,
                                  Kluis__Store__RekeyRecord **out)
{
    const struct kl_key all = kl_key_family('k');
    const struct kl_key to = kl_key_prefix_end(&all);
    struct kl_key behind = kl_key_rekey(vault_id);
    struct first f = {out, KL_NOT_FOUND};
    enum kl_status st;

    behind.bytes[behind.len++] = 0;
    st = view->scan(view->ctx, kl_key_bytes(&behind), kl_key_bytes(&to), take_first, &f);
    if (st == KL_OK && f.st == KL_NOT_FOUND) {
        st = view->scan(view->ctx, kl_key_bytes(&all), kl_key_bytes(&behind), take_first, &f);
    }
    return st == KL_OK ? f.st : st;
}
