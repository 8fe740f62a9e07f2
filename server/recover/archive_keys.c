/* Implements archive_keys.h. */
#include "server/recover/archive_keys.h"

#include "common/alloc.h"
#include "common/formats/wrapped_key.h"
#include "server/core/records/store_keys.h"
#include "server/core/records/wrapped.h"

static const Kluis__Store__KeyringRecord__RootKey *find_root(const Kluis__Store__KeyringRecord *r,
                                                             uint32_t version)
{
    for (size_t i = 0; i < r->n_roots; i++) {
        if (r->roots[i]->version == version) {
            return r->roots[i];
        }
    }
    return NULL;
}

/* Inserts a copy of a root key that the record lacks. The versions ascend. */
static enum kl_status insert_root(Kluis__Store__KeyringRecord *r,
                                  const Kluis__Store__KeyringRecord__RootKey *root)
{
    Kluis__Store__KeyringRecord__RootKey **roots =
        (Kluis__Store__KeyringRecord__RootKey **)kl_realloc((void *)r->roots,
                                                            (r->n_roots + 1) * sizeof(void *));
    Kluis__Store__KeyringRecord__RootKey *copy = NULL;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    size_t at = r->n_roots;

    if (roots == NULL) {
        return KL_NO_MEMORY;
    }
    r->roots = roots;
    if (kl_pb_pack(&root->base, &packed) == KL_OK) {
        copy = (void *)protobuf_c_message_unpack(root->base.descriptor, &kl_pb_allocator,
                                                 packed.len, packed.ptr);
    }
    kl_buf_wipe(&packed);
    if (copy == NULL) {
        return KL_NO_MEMORY;
    }
    for (; at != 0 && roots[at - 1]->version > copy->version; at--) {
        roots[at] = roots[at - 1];
    }
    roots[at] = copy;
    r->n_roots++;
    return KL_OK;
}

static enum kl_status reopen(struct kl_archive_keys *keys)
{
    struct kl_keyring *ring = NULL;
    const enum kl_status st = kl_keyring_open(keys->seal, &kl_real_entropy, keys->record, &ring);

    if (st == KL_OK) {
        kl_keyring_free(keys->ring);
        keys->ring = ring;
    }
    return st;
}

enum kl_status kl_archive_keys_add(struct kl_archive_keys *keys, struct kl_bytes packed)
{
    Kluis__Store__KeyringRecord *more =
        kluis__store__keyring_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    struct kl_keyring *ring = NULL;
    enum kl_status st =
        more == NULL ? KL_CORRUPT : kl_keyring_open(keys->seal, &kl_real_entropy, more, &ring);

    kl_keyring_free(ring);
    if (st == KL_OK && keys->record == NULL) {
        keys->record = more;
        return reopen(keys);
    }
    for (size_t i = 0; st == KL_OK && i < more->n_roots; i++) {
        if (find_root(keys->record, more->roots[i]->version) == NULL &&
            (st = insert_root(keys->record, more->roots[i])) == KL_OK) {
            st = reopen(keys);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)more, &kl_pb_allocator);
    return st == KL_CRYPTO || st == KL_CORRUPT ? KL_BLOB_TAMPERED : st;
}

struct supply {
    const Kluis__Store__KeyringRecord *from;
    Kluis__Store__KeyringRecord *to;
    enum kl_status st;
};

static bool supply_root(struct supply *s, uint32_t version)
{
    const Kluis__Store__KeyringRecord__RootKey *root = find_root(s->from, version);

    if (version != 0 && find_root(s->to, version) == NULL) {
        s->st = root == NULL ? KL_BLOB_TRUNCATED : insert_root(s->to, root);
    }
    return s->st == KL_OK;
}

static bool supply_for(void *arg, const struct kl_wrapped *wrapped)
{
    const struct kl_bytes keys = wrapped->ciphertexts;
    bool ok = true;

    for (size_t at = 0; ok && at + KL_WRAPPED_KEY_CIPHERTEXT_LEN <= keys.len;
         at += KL_WRAPPED_KEY_CIPHERTEXT_LEN) {
        ok = supply_root(arg, kl_wrapped_key_root(kl_bytes_of(keys.ptr + at, keys.len - at)));
    }
    return ok;
}

static enum kl_status supply_group(struct supply *s, struct kl_scratch_cluster *cluster,
                                   uint16_t id)
{
    Kluis__Store__GroupRecord *group = NULL;
    struct kl_view view;
    enum kl_status st = kl_scratch_view(cluster, id, &view);

    if (st != KL_OK || (st = kl_core_group(&view, NULL, &group)) != KL_OK) {
        return st;
    }
    /* The group refuses keys below its floor, which may be ahead of the metadata group. */
    if (group->root_floor <= s->to->roots[s->to->n_roots - 1]->version ||
        supply_root(s, group->root_floor)) {
        st = kl_core_under_root(&view, kl_bytes_of(NULL, 0), supply_for, s);
    }
    kl_pb_wipe_free(&group->base, &kl_pb_allocator);
    return st == KL_OK ? s->st : st;
}

enum kl_status kl_archive_keys_supply(const struct kl_archive_keys *keys,
                                      struct kl_scratch_cluster *cluster)
{
    const struct kl_key key = kl_key_keyring();
    struct supply s = {.from = keys->record};
    struct kl_view metadata;
    enum kl_status st = kl_scratch_view(cluster, 0, &metadata);

    if (st != KL_OK || (st = kl_core_keyring(&metadata, NULL, &s.to)) != KL_OK) {
        return st;
    }
    for (uint16_t id = 1; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        st = cluster->groups[id].present ? supply_group(&s, cluster, id) : KL_OK;
    }
    if (st == KL_OK) {
        st = kl_scratch_put(cluster, 0, kl_key_bytes(&key), &s.to->base);
    }
    kl_pb_wipe_free(&s.to->base, &kl_pb_allocator);
    return st;
}

void kl_archive_keys_done(struct kl_archive_keys *keys)
{
    kl_pb_wipe_free((ProtobufCMessage *)keys->record, &kl_pb_allocator);
    kl_keyring_free(keys->ring);
}
