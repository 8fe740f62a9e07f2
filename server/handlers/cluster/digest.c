/*
 * Computes digests of a replica's state: of the whole state for Cluster.Digest, and slice by slice
 * for the background comparison of replicas.
 */
#include "server/handlers/parts.h"

#include "server/core/records/store_keys.h"

/* Reads the applied index from the store snapshot itself. read->applied may be one entry behind it,
 * which would make two equal replicas seem to differ at that index. */
static enum kl_status digest_index(struct kl_call *call, const struct kl_read *read, uint64_t *out)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st = kl_core_applied(&read->view, call->arena, &applied);

    *out = st == KL_OK ? applied->index : 0;
    /* KL_NOT_FOUND means that no entry has been applied yet. */
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/*
 * A wrapper around the store whose scan stops when the call is cancelled or times out. It
 * implements only the scan operation.
 */
struct watched {
    struct kl_kv kv; /* must be the first member */
    struct kl_kv *under;
    const struct kl_call *call;
    kl_scan_fn fn;
    void *arg;
    uint64_t seen;
    enum kl_status st;
};

static bool watch(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    enum { ASK_EVERY = 256 };
    struct watched *w = arg;

    if (w->seen++ % ASK_EVERY == 0) {
        w->st = kl_call_awaited(w->call);
    }
    return w->st == KL_OK && w->fn(w->arg, key, value);
}

static enum kl_status watched_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                                   struct kl_bytes to, kl_scan_fn fn, void *arg)
{
    /* The cast is valid because kv is the first member. */
    struct watched *w = (struct watched *)kv;
    enum kl_status st;

    w->fn = fn;
    w->arg = arg;
    st = kl_kv_scan(w->under, snap, from, to, watch, w);
    return st == KL_OK ? w->st : st;
}

enum kl_status kl_plan_cluster_digest(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__ClusterDigestResponse *r = kl_response(call);
    static const struct kl_kv_ops ops = {.scan = watched_scan};
    struct watched watched = {.kv = {.ops = &ops}, .call = call, .st = KL_OK};
    struct kl_read read;
    uint8_t sum[32] = {0};
    uint64_t records = 0;
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_group_read_local(call->group, &read);
    if (st != KL_OK) {
        return st;
    }
    st = digest_index(call, &read, &r->applied_index);
    if (st == KL_OK) {
        watched.under = read.store.kv;
        st = kl_kv_digest(&watched.kv, read.store.snap, sum, &records);
    }
    kl_group_read_local_end(call->group, &read);
    r->records = records;
    r->sha256 = kl_arena_bytes(call->arena, kl_bytes_of(sum, sizeof sum));
    return st;
}

/* ---- Internal.CompareState and Internal.CompareResult ---- */

enum { SLICE_BYTES = 1 << 20 }; /* Changing the slice size needs a new KL_COMPARE_FORMAT. */

static _Thread_local bool comparing;

bool kl_comparing_here(void)
{
    return comparing;
}

/*
 * A wrapper that exposes one slice of a store; it implements only the scan operation. Slices
 * overlap by one record, so that equal digests also mean that the next slice begins at the same
 * key.
 */
struct slice {
    struct kl_kv kv; /* must be the first member */
    struct kl_kv *under;
    struct kl_bytes from;
    kl_scan_fn fn;
    void *arg;
    size_t bytes;
    struct kl_key next;
};

static bool take_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct slice *s = arg;
    const bool first = s->bytes == 0;

    s->bytes += key.len + value.len;
    if (!first && s->bytes >= SLICE_BYTES && key.len <= sizeof s->next.bytes) {
        memcpy(s->next.bytes, key.ptr, key.len);
        s->next.len = key.len;
    }
    return s->fn(s->arg, key, value) && s->next.len == 0;
}

static enum kl_status slice_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                                 struct kl_bytes to, kl_scan_fn fn, void *arg)
{
    struct slice *s = (struct slice *)kv; /* The cast is valid because kv is the first member. */

    (void)from;
    s->fn = fn;
    s->arg = arg;
    return kl_kv_scan(s->under, snap, s->from, to, take_record, s);
}

enum kl_status kl_plan_internal_compare_state(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CompareStateRequest *req = (const void *)call->request;
    Kluis__V1__CompareStateResponse *r = kl_response(call);
    const struct kl_node_view *node = call->node;
    static const struct kl_kv_ops ops = {.scan = slice_scan};
    struct slice slice = {.kv = {.ops = &ops}, .from = kl_pb_view(req->from)};
    struct kl_read read;
    uint8_t sum[32] = {0};
    uint64_t records = 0;
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    if (req->format != KL_COMPARE_FORMAT) {
        return kl_call_field(call, KL_UNIMPLEMENTED, "format",
                             "this node supports only comparison format 1");
    }
    if (node->damaged != NULL && node->damaged(node->ctx, kl_group_id(call->group))) {
        return KL_UNAVAILABLE; /* A damaged replica could not read all of its state. */
    }
    st = kl_group_read_pinned(call->group, (const uint8_t *)KL_COMPARE_PIN, &read);
    if (st != KL_OK) {
        return st;
    }
    slice.under = read.store.kv;
    comparing = true;
    st = read.applied == req->index ? kl_kv_digest(&slice.kv, read.store.snap, sum, &records)
                                    : KL_NOT_FOUND;
    comparing = false;
    kl_group_read_pinned_end(call->group, &read);
    r->quarantined = kl_group_quarantined(call->group);
    r->next = kl_arena_bytes(call->arena, kl_key_bytes(&slice.next));
    r->sha256 = kl_arena_bytes(call->arena, kl_bytes_of(sum, sizeof sum));
    return st;
}

enum kl_status kl_plan_internal_compare_result(struct kl_call *call, struct kl_plan *plan)
{
    plan->step = KL_STEP_REPLY;
    if (kl_response(call) == NULL) {
        return KL_NO_MEMORY;
    }
    if (call->node->compared != NULL) {
        call->node->compared(call->node->ctx, (const void *)call->request);
    }
    return KL_OK;
}
