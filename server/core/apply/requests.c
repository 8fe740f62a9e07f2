/*
 * Makes each request execute exactly once. A command's result is stored under its request id until
 * the request expires, and a duplicate gets that result without changing anything. The results are
 * replicated state, so this holds across leader changes, restarts and snapshots.
 *
 * A refusal that is safe to retry (such as CHANGED, EXHAUSTED or UNAVAILABLE) is not stored,
 * because nothing was done and the same request may succeed later.
 *
 * A result is kept for KL_CLOCK_SKEW_MS after its expiry, so that a client's last retry gets the
 * real result instead of a false report that nothing happened.
 *
 * If the entry time advances by more than that, the group may have been idle, or an operator may
 * have confirmed a jump in time (server/runtime/cluster_clock.h). After a jump, a client may still
 * retry a recent request with a new expiry. So no result is removed for the maximum lifetime of a
 * request. In a quiet group that is the case at every entry, so the leader proposes a Cleanup
 * command once its monotonic clock shows that the retries have ended.
 *
 * Results hold names and tags. Shredding each removed result would slow every write, so their whole
 * key family is shredded once after a purge, when the results from before that purge are gone.
 *
 * From feature level 14 on, a result names its vault, so that a move of that vault can take it
 * along (server/core/move/expiring.c).
 */
#include "server/core/apply/apply.h"

#include "server/core/move/kind.h"

static enum kl_status replay_of(struct kl_txn *txn, struct kl_bytes request_id,
                                struct kl_bytes *replay)
{
    Kluis__Store__RequestRecord *record = NULL;
    enum kl_status st = kl_txn_load(txn, kl_key_request(request_id),
                                    &kluis__store__request_record__descriptor, &record);

    if (st == KL_OK) {
        *replay = kl_pb_bytes(record->result);
        /* A packed result is never empty, because it contains a time. */
        return replay->len == 0 ? KL_CORRUPT : KL_OK;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Returns when the command's request id expires. Without expires_ms, the longest deadline
 * applies. */
static uint64_t expiry_of(const struct kl_txn *txn, const Kluis__Log__Command *cmd)
{
    return cmd->expires_ms != 0 ? cmd->expires_ms : kl_time_add(txn->time_ms, KL_DEADLINE_MAX_MS);
}

enum kl_status kl_requests_begin(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out, struct kl_bytes *replay)
{
    uint64_t latest = kl_time_add(txn->time_ms, KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS);
    enum kl_status st;

    *replay = (struct kl_bytes){NULL, 0};
    if (cmd->request_id.len != 0) {
        if (!kl_is_id(cmd->request_id)) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "request_id");
        }
        st = replay_of(txn, kl_pb_bytes(cmd->request_id), replay);
        if (st != KL_OK || replay->len != 0) {
            return st;
        }
    }
    if (cmd->expires_ms != 0 && txn->time_ms > cmd->expires_ms) {
        return kl_refuse(out, KL_EXPIRED, NULL);
    }
    if (cmd->expires_ms > latest) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "expires_ms");
    }
    if (cmd->request_id.len != 0 && txn->applied.requests >= KL_REQUESTS_MAX) {
        return kl_refuse(out, KL_EXHAUSTED, NULL);
    }
    return KL_OK;
}

/* Writes the value of RequestRecord.vault, and notes the request id if that vault is moving. The
 * value is "-" if the result belongs to this group, as that of a StatePin does. */
static void name_vault(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                       char out[KL_VAULT_NAME_MAX + 1])
{
    const struct kl_key key = kl_key_request(kl_pb_bytes(cmd->request_id));
    const char *vault = kl_command_vault(cmd);
    const bool named = vault != NULL && kl_vault_name_check(vault, NULL) == KL_OK;

    kl_name_fold(named ? vault : "-", out, KL_VAULT_NAME_MAX + 1);
    if (named) {
        kl_move_note(txn, kl_move_named(txn, vault), kl_key_bytes(&key));
    }
}

void kl_requests_end(struct kl_txn *txn, const Kluis__Log__Command *cmd, enum kl_status status,
                     struct kl_bytes result)
{
    Kluis__Store__RequestRecord record = KLUIS__STORE__REQUEST_RECORD__INIT;
    char vault[KL_VAULT_NAME_MAX + 1];
    uint32_t level = KL_LEVEL_1;
    enum kl_status st;

    if (cmd->request_id.len == 0 || (status != KL_OK && kl_status_info(status)->retry_safe)) {
        return;
    }
    record.expires_ms = expiry_of(txn, cmd);
    /* The cast is safe: packing only reads the bytes. */
    record.result.data = (uint8_t *)(uintptr_t)result.ptr;
    record.result.len = result.len;
    st = kl_txn_level(txn, &level); /* the command may have raised the level */
    st = st == KL_OK ? kl_buf_put(&txn->ids, cmd->request_id.data, KL_ID_LEN) : st;
    if (st != KL_OK) {
        txn->fault = txn->fault == KL_OK ? st : txn->fault;
        return;
    }
    if (level >= KL_LEVEL_14) {
        name_vault(txn, cmd, vault);
        record.vault = vault;
    }
    kl_txn_store(txn, kl_key_request(kl_pb_bytes(cmd->request_id)), &record.base);
    txn->applied.requests++;
    if (record.expires_ms > txn->ids_expires_ms) {
        txn->ids_expires_ms = record.expires_ms;
    }
}

void kl_requests_finish(struct kl_txn *txn)
{
    Kluis__Store__AppliedRecord *a = &txn->applied;

    if (txn->purges && kl_log_level(txn) >= KL_LEVEL_18) {
        a->erase_last_ms = kl_time_add(txn->time_ms, KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS);
        a->erase_first_ms = a->erase_first_ms == 0 ? a->erase_last_ms : a->erase_first_ms;
    }
    if (txn->ids.len != 0) {
        kl_txn_put(txn, kl_key_expiry(txn->ids_expires_ms, txn->index), kl_buf_bytes(&txn->ids));
    }
}

/* Holds copies of the expiry records ('e') that one sweep will process, until they cover `left`
 * request ids. */
struct sweep {
    struct kl_arena *arena;
    size_t left;
    struct item {
        struct item *next;
        struct kl_key key;
        struct kl_bytes ids;
    } * first, **last;
    enum kl_status st;
};

enum { EXPIRY_KEY_LEN = 1 + 8 + 8 };

static bool take_ids(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct sweep *s = arg;
    size_t n = value.len / KL_ID_LEN;
    struct item *item;

    if (key.len != EXPIRY_KEY_LEN || value.len == 0 || value.len % KL_ID_LEN != 0) {
        s->st = KL_CORRUPT;
        return false;
    }
    item = kl_arena_alloc(s->arena, sizeof *item + value.len);
    if (item == NULL) {
        s->st = KL_NO_MEMORY;
        return false;
    }
    *item = (struct item){.key = {.len = key.len}};
    memcpy(item->key.bytes, key.ptr, key.len);
    memcpy(item + 1, value.ptr, value.len);
    item->ids = kl_bytes_of(item + 1, value.len);
    *s->last = item;
    s->last = &item->next;
    s->left -= n < s->left ? n : s->left;
    return s->left > 0;
}

/* Removes up to *max request ids of one expiry record, and writes any remaining ids back. */
static void forget(struct kl_txn *txn, const struct item *item, size_t *max)
{
    size_t n = item->ids.len / KL_ID_LEN;
    size_t gone = n < *max ? n : *max;

    for (size_t i = 0; i < gone; i++) {
        kl_txn_del(txn, kl_key_request(kl_bytes_of(item->ids.ptr + i * KL_ID_LEN, KL_ID_LEN)));
    }
    txn->applied.requests -= gone < txn->applied.requests ? gone : txn->applied.requests;
    *max -= gone;
    if (gone == n) {
        kl_txn_del(txn, item->key);
        return;
    }
    kl_txn_put(txn, item->key,
               kl_bytes_of(item->ids.ptr + gone * KL_ID_LEN, (n - gone) * KL_ID_LEN));
}

/* Removes up to `max` request ids that expired before `until`. */
static enum kl_status sweep_until(struct kl_txn *txn, uint64_t until, size_t max)
{
    struct sweep s = {.arena = &txn->arena, .left = max, .last = &s.first, .st = KL_OK};
    uint64_t reached = until;
    enum kl_status st;

    /* Start the scan where the previous one ended. The earlier range holds only tombstones, which
     * the store would have to step over one by one. */
    if (until <= txn->applied.swept_ms) {
        return KL_OK;
    }
    st = kl_txn_scan(txn, kl_key_expiry(txn->applied.swept_ms, 0), kl_key_expiry(until, 0),
                     take_ids, &s);
    st = st == KL_OK ? s.st : st;
    if (st != KL_OK) {
        return st;
    }
    for (const struct item *item = s.first; item != NULL && max > 0; item = item->next) {
        forget(txn, item, &max);
        if (max == 0) {
            reached = kl_get_be64(item->key.bytes + 1);
        }
    }
    txn->applied.swept_ms = reached;
    return KL_OK;
}

/* Returns the time before which a request must have expired for its result to be removed. */
static uint64_t horizon_ms(const struct kl_txn *txn)
{
    return txn->time_ms < KL_CLOCK_SKEW_MS ? 0 : txn->time_ms - KL_CLOCK_SKEW_MS;
}

enum kl_status kl_requests_sweep(struct kl_txn *txn, size_t max)
{
    const uint64_t until = horizon_ms(txn);

    if (txn->applied.time_ms != 0 && until > txn->applied.time_ms) {
        txn->applied.keep_ms = kl_time_add(txn->time_ms, KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS);
    }
    if (txn->time_ms < txn->applied.keep_ms) {
        return KL_OK;
    }
    return sweep_until(txn, until, max);
}

enum kl_status kl_requests_clean(struct kl_txn *txn, uint64_t before_ms, size_t *removed)
{
    Kluis__Store__AppliedRecord *a = &txn->applied;
    const uint64_t stored = a->requests;
    const uint64_t until = before_ms < horizon_ms(txn) ? before_ms : horizon_ms(txn);
    const enum kl_status st = sweep_until(txn, until, KL_REQUEST_SWEEP_MAX);

    *removed += stored - a->requests;
    if (st == KL_OK && a->erase_first_ms != 0 && a->erase_first_ms < a->swept_ms) {
        /* Deleting the bounds of a key family makes the store shred it (server/store/kv.h). */
        kl_txn_del(txn, kl_key_family('q'));
        kl_txn_del(txn, kl_key_family('q' + 1));
        a->erase_last_ms = a->erase_last_ms < a->swept_ms ? 0 : a->erase_last_ms;
        a->erase_first_ms = a->erase_last_ms;
    }
    return st;
}
