/*
 * Implements the queries of core.h that load a single record.
 */
#include "server/core/query/query.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"

enum { USUAL_RECORD_LEN = 4096 };

enum kl_status kl_query_unpack(const ProtobufCMessageDescriptor *descriptor, struct kl_bytes packed,
                               void *out)
{
    struct kl_pb_budget memory;
    ProtobufCMessage *message;

    kl_pb_budget_init(&memory, SIZE_MAX);
    message = protobuf_c_message_unpack(descriptor, &memory.allocator, packed.len, packed.ptr);
    if (message == NULL) {
        return memory.no_memory ? KL_NO_MEMORY : KL_CORRUPT;
    }
    *(ProtobufCMessage **)out = message;
    return KL_OK;
}

static enum kl_status load(const struct kl_view *view, struct kl_arena *arena, struct kl_key key,
                           const ProtobufCMessageDescriptor *descriptor, void *out)
{
    uint8_t room[USUAL_RECORD_LEN];
    struct kl_buf value = KL_BUF_IN(room, KL_ENTRY_MAX);
    enum kl_status st =
        kl_key_is_malformed(&key) ? KL_CORRUPT : view->get(view->ctx, kl_key_bytes(&key), &value);

    if (st == KL_OK) {
        st = arena == NULL ? kl_query_unpack(descriptor, kl_buf_bytes(&value), out)
                           : kl_arena_unpack(arena, descriptor, kl_buf_bytes(&value), out);
    }
    kl_buf_wipe(&value);
    return st;
}

/* Releases a record of load() that the query does not return. */
static void drop(const struct kl_arena *arena, ProtobufCMessage *record)
{
    if (arena == NULL) {
        kl_pb_wipe_free(record, &kl_pb_allocator);
    }
}

enum kl_status kl_query_load(const struct kl_view *view, struct kl_key key,
                             const ProtobufCMessageDescriptor *descriptor, void *out)
{
    return load(view, NULL, key, descriptor, out);
}

bool kl_query_wanted(enum kl_want want, uint64_t deleted_ms)
{
    return want == KL_WANT_ANY || (deleted_ms != 0) == (want == KL_WANT_DELETED);
}

enum kl_status kl_core_applied(const struct kl_view *view, struct kl_arena *arena,
                               Kluis__Store__AppliedRecord **out)
{
    return load(view, arena, kl_key_applied(), &kluis__store__applied_record__descriptor, out);
}

enum kl_status kl_core_group(const struct kl_view *view, struct kl_arena *arena,
                             Kluis__Store__GroupRecord **out)
{
    return load(view, arena, kl_key_group(), &kluis__store__group_record__descriptor, out);
}

enum kl_status kl_core_keyring(const struct kl_view *view, struct kl_arena *arena,
                               Kluis__Store__KeyringRecord **out)
{
    return load(view, arena, kl_key_keyring(), &kluis__store__keyring_record__descriptor, out);
}

enum kl_status kl_core_node(const struct kl_view *view, struct kl_arena *arena, uint64_t node_id,
                            Kluis__Store__NodeRecord **out)
{
    return load(view, arena, kl_key_node(node_id), &kluis__store__node_record__descriptor, out);
}

enum kl_status kl_core_claim(const struct kl_view *view, struct kl_arena *arena, const char *name,
                             Kluis__Store__ClaimRecord **out)
{
    if (kl_vault_name_check(name, NULL) != KL_OK) {
        return KL_NOT_FOUND;
    }
    return load(view, arena, kl_key_claim(name), &kluis__store__claim_record__descriptor, out);
}

enum kl_status kl_core_vault(const struct kl_view *view, struct kl_arena *arena, const char *name,
                             enum kl_want want, Kluis__Store__VaultRecord **out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    if (kl_vault_name_check(name, NULL) != KL_OK) {
        return KL_VAULT_NOT_FOUND;
    }
    st = load(view, arena, kl_key_vault(name), &kluis__store__vault_record__descriptor, &vault);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_VAULT_NOT_FOUND : st;
    }
    if (!kl_query_wanted(want, vault->deleted_ms)) {
        drop(arena, &vault->base);
        return KL_VAULT_NOT_FOUND;
    }
    *out = vault;
    return KL_OK;
}

enum kl_status kl_core_object(const struct kl_view *view, struct kl_arena *arena,
                              struct kl_bytes vault_id, uint32_t kind, const char *name,
                              enum kl_want want, Kluis__Store__ObjectRecord **out)
{
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st;

    if (vault_id.len != KL_ID_LEN || kind > KL_KIND_CERTIFICATE ||
        kl_object_name_check(name, NULL) != KL_OK) {
        return KL_NOT_FOUND;
    }
    st = load(view, arena, kl_key_object(vault_id, kind, name),
              &kluis__store__object_record__descriptor, &object);
    if (st != KL_OK) {
        return st;
    }
    if (!kl_query_wanted(want, object->deleted_ms)) {
        drop(arena, &object->base);
        return KL_NOT_FOUND;
    }
    *out = object;
    return KL_OK;
}

enum kl_status kl_core_item(const struct kl_view *view, struct kl_arena *arena,
                            struct kl_bytes vault_id, uint32_t kind, const char *name,
                            Kluis__Store__ItemRecord **out)
{
    if (vault_id.len != KL_ID_LEN ||
        !kl_item_name_valid(kl_bytes_eq(vault_id, kl_metadata_id()), kind, name)) {
        return KL_NOT_FOUND;
    }
    return load(view, arena, kl_key_item(vault_id, kind, name),
                &kluis__store__item_record__descriptor, out);
}

enum kl_status kl_core_staged_vault(const struct kl_view *view, struct kl_arena *arena,
                                    struct kl_bytes vault_id, Kluis__Store__StagedVaultRecord **out)
{
    return load(view, arena, kl_key_staged_vault(vault_id),
                &kluis__store__staged_vault_record__descriptor, out);
}

struct kl_bytes kl_vault_claim_id(const Kluis__Store__VaultRecord *vault)
{
    const ProtobufCBinaryData id = vault->claim_id.len != 0 ? vault->claim_id : vault->vault_id;

    return kl_bytes_of(id.data, id.len);
}

enum kl_status kl_core_authority(const struct kl_view *view, uint64_t *index)
{
    const struct kl_key key = kl_key_authority();
    uint8_t room[KL_KEY_MAX];
    struct kl_buf value = KL_BUF_IN(room, KL_KEY_MAX);
    enum kl_status st = view->get(view->ctx, kl_key_bytes(&key), &value);

    if (st == KL_OK && value.len != sizeof *index) {
        st = KL_CORRUPT;
    }
    if (st == KL_OK || st == KL_NOT_FOUND) {
        *index = st == KL_OK ? kl_get_be64(value.ptr) : 0;
        st = KL_OK;
    }
    kl_buf_wipe(&value);
    return st;
}

enum kl_status kl_query_version(const struct kl_view *view, struct kl_arena *arena,
                                struct kl_bytes position, Kluis__Store__VersionRecord **out)
{
    Kluis__Store__VersionRecord *version = NULL;
    struct kl_key record;
    enum kl_status st;

    if (!kl_key_at(position, &record)) {
        return KL_CORRUPT;
    }
    st = load(view, arena, record, &kluis__store__version_record__descriptor, &version);
    if (st != KL_OK) {
        return st;
    }
    if (version->meta == NULL || version->meta->attributes == NULL) {
        drop(arena, &version->base);
        return KL_CORRUPT; /* checked here so that callers can rely on meta and attributes */
    }
    *out = version;
    return KL_OK;
}

enum kl_status kl_core_version(const struct kl_view *view, struct kl_arena *arena,
                               struct kl_bytes object_id, struct kl_bytes version_id,
                               Kluis__Store__VersionRecord **out)
{
    uint8_t room[KL_KEY_MAX];
    struct kl_buf position = KL_BUF_IN(room, KL_KEY_MAX);
    struct kl_key key;
    enum kl_status st;

    if (object_id.len != KL_ID_LEN || version_id.len != KL_ID_LEN) {
        return KL_NOT_FOUND;
    }
    key = kl_key_version(object_id, version_id);
    st = view->get(view->ctx, kl_key_bytes(&key), &position);
    if (st == KL_OK) {
        st = kl_query_version(view, arena, kl_buf_bytes(&position), out);
    }
    kl_buf_wipe(&position);
    return st;
}

enum kl_status kl_core_version_deleted(const struct kl_view *view, struct kl_arena *arena,
                                       struct kl_bytes object_id, struct kl_bytes version_id,
                                       Kluis__Store__DeletedVersionRecord **out)
{
    if (object_id.len != KL_ID_LEN || version_id.len != KL_ID_LEN) {
        return KL_NOT_FOUND;
    }
    return load(view, arena, kl_key_version_deleted(object_id, version_id),
                &kluis__store__deleted_version_record__descriptor, out);
}

enum kl_status kl_version_place_of(struct kl_bytes previous, struct kl_version_place *out)
{
    if (previous.len != 0 && previous.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    *out = (struct kl_version_place){.known = previous.len != 0};
    if (out->known) {
        memcpy(out->id, previous.ptr, KL_ID_LEN);
    }
    return KL_OK;
}

bool kl_version_place_is_end(const struct kl_version_place *place)
{
    static const uint8_t none[KL_ID_LEN];

    return place->known && memcmp(place->id, none, KL_ID_LEN) == 0;
}

enum kl_status kl_core_version_place(const struct kl_view *view, struct kl_bytes object_id,
                                     bool deleted, size_t *looks, struct kl_version_place *place)
{
    bool there = false;
    enum kl_status st = KL_OK;

    while (st == KL_OK && !there && *looks != 0 && place->known &&
           !kl_version_place_is_end(place)) {
        Kluis__Store__DeletedVersionRecord *record = NULL;

        (*looks)--;
        st = kl_core_version_deleted(view, NULL, object_id, kl_bytes_of(place->id, KL_ID_LEN),
                                     &record);
        if (st == KL_OK && deleted && record->position.len != 0) {
            there = true;
        } else if (st == KL_OK) {
            st = kl_version_place_of(kl_bytes_of(record->previous.data, record->previous.len),
                                     place);
        }
        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    }
    /* No deletion record means that the version is not deleted. */
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_core_request(const struct kl_view *view, struct kl_arena *arena,
                               struct kl_bytes request_id, Kluis__Store__RequestRecord **out)
{
    if (request_id.len != KL_ID_LEN) {
        return KL_NOT_FOUND;
    }
    return load(view, arena, kl_key_request(request_id), &kluis__store__request_record__descriptor,
                out);
}
