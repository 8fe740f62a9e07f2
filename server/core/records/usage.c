/* Records and counts the recent uses of HSM key versions (see usage.h). */
#include "server/core/records/usage.h"

#include "server/core/apply/apply.h"

enum {
    HOURS = 24,
    SWEPT_MAX = 16, /* the most expired usage records that one command removes */
    TIME_LEN = 8,
    IDS_AT = 2 + TIME_LEN, /* the offset of the two ids in a key of the index by time */
};

uint64_t kl_uses_horizon_ms(uint64_t now_ms, uint64_t day_ms)
{
    const uint64_t span_ms = KL_USAGE_DAYS * day_ms + day_ms / HOURS;

    return now_ms > span_ms ? now_ms - span_ms : 0;
}

enum kl_status kl_uses_sweep(struct kl_txn *txn, size_t *removed)
{
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(
        txn, kl_key_uses_since(0), kl_key_uses_since(kl_uses_horizon_ms(txn->time_ms, txn->day_ms)),
        SWEPT_MAX, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        struct kl_bytes claim_id, version_id;

        if (keys[i].len != IDS_AT + 2 * KL_ID_LEN) {
            return KL_CORRUPT;
        }
        claim_id = kl_bytes_of(keys[i].ptr + IDS_AT, KL_ID_LEN);
        version_id = kl_bytes_of(claim_id.ptr + KL_ID_LEN, KL_ID_LEN);
        kl_txn_del(txn, kl_key_use(claim_id, version_id));
        kl_txn_del(txn, kl_key_use_at(kl_get_be64(keys[i].ptr + 2), claim_id, version_id));
    }
    *removed += n;
    return st;
}

enum kl_status kl_use_store(struct kl_txn *txn, struct kl_bytes claim_id,
                            struct kl_bytes version_id, uint64_t used_ms)
{
    uint8_t used[TIME_LEN];
    struct kl_bytes last;
    enum kl_status st = kl_txn_get(txn, kl_key_use(claim_id, version_id), &last);

    if (st == KL_OK && last.len == TIME_LEN) {
        if (kl_get_be64(last.ptr) > used_ms) {
            return KL_OK; /* a move has brought a later use */
        }
        kl_txn_del(txn, kl_key_use_at(kl_get_be64(last.ptr), claim_id, version_id));
    } else if (st != KL_NOT_FOUND) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    kl_put_be64(used, used_ms);
    kl_txn_put(txn, kl_key_use(claim_id, version_id), kl_bytes_of(used, sizeof used));
    kl_txn_put(txn, kl_key_use_at(used_ms, claim_id, version_id), kl_bytes_of(used, 0));
    return KL_OK;
}

enum kl_status kl_apply_key_used(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out)
{
    const struct kl_bytes claim_id = kl_pb_bytes(cmd->key_used->claim_id);
    const struct kl_bytes version_id = kl_pb_bytes(cmd->key_used->version_id);
    size_t removed = 0;
    enum kl_status st;

    if (claim_id.len != KL_ID_LEN || version_id.len != KL_ID_LEN) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "version");
    }
    st = kl_uses_sweep(txn, &removed);
    return st == KL_OK ? kl_use_store(txn, claim_id, version_id, txn->time_ms) : st;
}

enum kl_status kl_core_use_is_news(const struct kl_view *view, struct kl_bytes claim_id,
                                   struct kl_bytes version_id, uint64_t now_ms, uint64_t day_ms,
                                   bool *news)
{
    const struct kl_key key = kl_key_use(claim_id, version_id);
    struct kl_buf last = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = view->get(view->ctx, kl_key_bytes(&key), &last);

    *news = st != KL_OK || last.len != TIME_LEN ||
            kl_time_add(kl_get_be64(last.ptr), day_ms / HOURS) <= now_ms;
    kl_buf_wipe(&last);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

struct tally {
    uint64_t since_ms, count;
};

static bool count_use(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct tally *t = arg;

    (void)key;
    t->count += value.len == TIME_LEN && kl_get_be64(value.ptr) >= t->since_ms;
    return true;
}

enum kl_status kl_core_versions_used(const struct kl_view *view, struct kl_bytes claim_id,
                                     uint64_t now_ms, uint64_t day_ms, uint64_t *count)
{
    const struct kl_key from = kl_key_uses_of(claim_id);
    const struct kl_key to = kl_key_prefix_end(&from);
    struct tally t = {.since_ms = kl_uses_horizon_ms(now_ms, day_ms)};
    enum kl_status st =
        view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), count_use, &t);

    *count = t.count;
    return st;
}
