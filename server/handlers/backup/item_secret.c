/*
 * Moves the secret of an item into and out of a vault backup. The stored ciphertext is bound to its
 * vault, so the backup holds the plaintext, and a restore encrypts it again.
 */
#include "server/handlers/backup/backups.h"

#include "server/core/records/store_keys.h"

/* An unpacked item. The pointers lead into `value`, and are NULL if its kind has no secret. */
struct holder {
    ProtobufCMessage *value;
    ProtobufCBinaryData *wrapped_key, *sealed;
    struct kl_identity id;
};

static enum kl_status unpack(struct kl_arena *arena, const Kluis__Store__ItemRecord *record,
                             struct kl_bytes vault_id, struct holder *h)
{
    enum kl_status st;

    *h = (struct holder){.id = {.vault_id = vault_id, .kind = KL_KIND_CERTIFICATE}};
    if (record->kind != KL_ITEM_ISSUER && record->kind != KL_ITEM_REQUEST) {
        return KL_OK;
    }
    st = kl_arena_unpack(arena, kl_item_rules(record->kind)->message, kl_pb_view(record->value),
                         &h->value);
    if (st != KL_OK) {
        return st;
    }
    if (record->kind == KL_ITEM_ISSUER) {
        Kluis__Item__Issuer *issuer = (void *)h->value;

        h->wrapped_key = &issuer->wrapped_key;
        h->sealed = &issuer->sealed_password;
        h->id.object_id = h->id.version_id = kl_pb_view(issuer->password_id);
    } else {
        Kluis__Item__CertificateRequest *request = (void *)h->value;

        h->wrapped_key = &request->wrapped_key;
        h->sealed = &request->sealed;
        h->id.object_id = kl_pb_view(request->object_id);
        h->id.version_id = kl_pb_view(request->version_id);
    }
    return KL_OK;
}

static enum kl_status repack(struct kl_arena *arena, const struct holder *h,
                             Kluis__Store__ItemRecord *record)
{
    struct kl_bytes packed = {NULL, 0};
    const enum kl_status st = kl_arena_pack(arena, h->value, &packed);

    record->value = kl_pb_data(packed);
    return st;
}

enum kl_status kl_item_secret_open(struct kl_arena *arena, struct kl_keyring *keyring,
                                   const Kluis__Store__VaultRecord *vault,
                                   Kluis__Store__ItemRecord *record, struct kl_buf *secret)
{
    struct holder h;
    enum kl_status st = unpack(arena, record, kl_pb_view(vault->vault_id), &h);

    if (st != KL_OK || h.sealed == NULL) {
        return st;
    }
    if (h.sealed->len != 0) {
        st = kl_payload_open(keyring, &h.id, kl_pb_view(vault->wrapped_key),
                             kl_pb_view(*h.wrapped_key), kl_pb_view(*h.sealed), secret);
    }
    h.sealed->len = h.wrapped_key->len = 0;
    return st == KL_OK ? repack(arena, &h, record) : st;
}

enum kl_status kl_item_secret_seal(struct kl_call *call, struct kl_arena *arena,
                                   struct kl_bytes vault_id, struct kl_bytes vault_key,
                                   Kluis__Archive__Item *item)
{
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    struct kl_buf sealed = KL_BUF(KL_RECORD_MAX);
    struct holder h;
    enum kl_status st;

    if (item->secret.len == 0) {
        return KL_OK;
    }
    st = unpack(arena, item->record, vault_id, &h);
    if (st != KL_OK || h.sealed == NULL) {
        return st == KL_OK ? KL_BLOB_MALFORMED : st;
    }
    /* The id becomes that of an object if the request is deleted, so no two vaults may share it. */
    if (item->record->kind == KL_ITEM_REQUEST) {
        const ProtobufCBinaryData id = ((Kluis__Item__CertificateRequest *)h.value)->object_id;

        st = call->entropy->fill(call->entropy->ctx, id.data, id.len);
        if (st != KL_OK) {
            return st;
        }
    }
    st = kl_object_key_new(call->keyring, &h.id, vault_key, &wrapped);
    if (st == KL_OK) {
        st = kl_payload_seal(call->keyring, &h.id, vault_key, kl_buf_bytes(&wrapped),
                             kl_pb_view(item->secret), &sealed);
    }
    *h.wrapped_key = kl_arena_take(arena, &wrapped);
    *h.sealed = kl_arena_take(arena, &sealed);
    return st == KL_OK ? repack(arena, &h, item->record) : st;
}
