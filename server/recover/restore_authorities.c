/* Reschedules the certificate authorities of a restored group; see restore_authorities.h. */
#include "server/recover/restore_authorities.h"

#include "common/alloc.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"

/* An authority is due at least once a day, so later actions need not be read. */
static const uint64_t horizon_ms = 2 * KL_DAY_MS;

struct waking {
    struct kl_kv *kv;
    struct kl_view view;
    uint64_t time_ms;
    enum kl_status st;
};

static struct kl_bytes bytes_of(ProtobufCBinaryData data)
{
    return kl_bytes_of(data.data, data.len);
}

static enum kl_status pack(const ProtobufCMessage *record, struct kl_buf *out)
{
    uint8_t *p = NULL;
    const enum kl_status st = kl_buf_grow(out, protobuf_c_message_get_packed_size(record), &p);

    if (st == KL_OK) {
        (void)protobuf_c_message_pack(record, p);
    }
    return st;
}

/* Moves the action to w->time_ms, in the schedule and in the authority's record. */
static enum kl_status move_action(const struct waking *w, const Kluis__Store__DueRecord *due,
                                  Kluis__Store__ObjectRecord *object)
{
    const struct kl_bytes id = bytes_of(due->vault_id);
    const struct kl_key from = kl_key_due(object->due_ms, id, due->kind, due->name);
    const struct kl_key to = kl_key_due(w->time_ms, id, due->kind, due->name);
    const struct kl_key key = kl_key_object(id, due->kind, due->name);
    struct kl_buf action = KL_BUF(KL_RECORD_MAX), record = KL_BUF(KL_RECORD_MAX);
    struct kl_batch batch;
    enum kl_status st = pack(&due->base, &action);

    object->due_ms = w->time_ms;
    st = st == KL_OK ? pack(&object->base, &record) : st;
    kl_batch_init(&batch, (size_t)2 * KL_RECORD_MAX);
    kl_batch_del(&batch, kl_key_bytes(&from));
    kl_batch_put(&batch, kl_key_bytes(&to), kl_buf_bytes(&action));
    kl_batch_put(&batch, kl_key_bytes(&key), kl_buf_bytes(&record));
    st = st == KL_OK ? kl_batch_status(&batch) : st;
    st = st == KL_OK ? kl_kv_write(w->kv, &batch, false) : st;
    kl_batch_done(&batch);
    kl_buf_wipe(&action);
    kl_buf_wipe(&record);
    return st;
}

static bool wake(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    struct waking *w = arg;
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st;

    if (due->kind != KL_KIND_CERTIFICATE || due_ms <= w->time_ms) {
        return true;
    }
    st = kl_core_vault(&w->view, NULL, due->vault, KL_WANT_LIVE, &vault);
    /* The ids differ for the content of an unfinished vault restore, which must keep waiting. */
    if (st == KL_OK && kl_bytes_eq(bytes_of(vault->vault_id), bytes_of(due->vault_id))) {
        st = kl_core_object(&w->view, NULL, bytes_of(due->vault_id), due->kind, due->name,
                            KL_WANT_LIVE, &object);
    }
    if (object != NULL && object->certificate != NULL && object->certificate->authority &&
        object->due_ms == due_ms) {
        st = move_action(w, due, object);
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    w->st = st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND ? KL_OK : st;
    return w->st == KL_OK;
}

enum kl_status kl_restore_wake_authorities(struct kl_kv *kv, uint64_t time_ms)
{
    struct kl_kv_view store = {kv, kl_kv_snap_new(kv)};
    struct waking w = {.kv = kv, .view = kl_kv_view(&store), .time_ms = time_ms, .st = KL_OK};
    enum kl_status st;

    if (store.snap == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_core_actions(&w.view, time_ms + horizon_ms, wake, &w);
    kl_kv_snap_free(kv, store.snap);
    return st == KL_OK ? w.st : st;
}
