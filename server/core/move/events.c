/*
 * Moves a vault's event feed. The event records keep their keys and bytes, and
 * server/core/records/feed.h continues their numbering in the target. The logical keys are the
 * store keys without the vault's id:
 *
 *   h 1 index(8) n(4)   an event record
 *   h 2                 the position of the last removed event
 *   h 3                 the handover, which the source computes and the target stores
 */
#include "server/core/apply/apply.h"
#include "server/core/move/departed.h"
#include "server/core/move/kind.h"
#include "server/core/records/feed.h"

enum { LETTER = 'h', RECORD = 1, GONE = 2, HANDOVER = 3 };
enum { HEAD = 2, PLACE_LEN = 12, TIME_LEN = 8 };

static struct kl_key store_key_of(const Kluis__Log__MoveState *move, struct kl_bytes key)
{
    struct kl_key out = kl_key_events_of(kl_pb_bytes(move->vault_id));

    out.bytes[1] = key.ptr[1];
    memcpy(out.bytes + out.len, key.ptr + HEAD, key.len - HEAD);
    out.len += key.len - HEAD;
    return out;
}

static struct kl_key logical_key_of(struct kl_bytes store_key)
{
    struct kl_key out = {.bytes = {LETTER, store_key.ptr[1]}, .len = store_key.len - KL_ID_LEN};

    memcpy(out.bytes + HEAD, store_key.ptr + HEAD + KL_ID_LEN, out.len - HEAD);
    return out;
}

static bool is_key(struct kl_bytes key)
{
    return key.len == HEAD ? key.ptr[1] == GONE || key.ptr[1] == HANDOVER
                           : key.len == HEAD + PLACE_LEN && key.ptr[1] == RECORD;
}

static enum kl_status get(const struct kl_view *view, const Kluis__Log__MoveState *move,
                          struct kl_bytes key, struct kl_buf *value)
{
    uint8_t handover[KL_FEED_HANDOVER_LEN];
    struct kl_key stored;
    enum kl_status st;

    if (!is_key(key)) {
        return KL_NOT_FOUND;
    }
    kl_buf_clear(value);
    if (key.ptr[1] == HANDOVER && move->phase == KL_MOVE_PHASE(COPYING)) {
        st = kl_feed_handover(view, kl_pb_bytes(move->vault_id), handover);
        return st == KL_OK ? kl_buf_put(value, handover, sizeof handover) : st;
    }
    stored = store_key_of(move, key);
    return view->get(view->ctx, kl_key_bytes(&stored), value);
}

struct walker {
    struct kl_bytes after;
    kl_move_fn fn;
    void *arg;
    bool stopped;
    enum kl_status st;
};

static bool visit(void *arg, struct kl_bytes store_key, struct kl_bytes value)
{
    struct walker *w = arg;
    struct kl_key key;

    if (store_key.len != HEAD + KL_ID_LEN + PLACE_LEN) {
        w->st = KL_CORRUPT;
        return false;
    }
    key = logical_key_of(store_key);
    w->stopped = kl_bytes_cmp(kl_key_bytes(&key), w->after) > 0 &&
                 !w->fn(w->arg, kl_key_bytes(&key), &value);
    return !w->stopped;
}

static enum kl_status walk(const struct kl_view *view, const Kluis__Log__MoveState *move,
                           struct kl_bytes after, kl_move_fn fn, void *arg)
{
    const struct kl_key all = kl_key_events_of(kl_pb_bytes(move->vault_id));
    const struct kl_key end = kl_key_prefix_end(&all);
    struct walker w = {.after = after, .fn = fn, .arg = arg, .st = KL_OK};
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = KL_OK;

    if (after.len < HEAD || after.ptr[1] <= RECORD) {
        const struct kl_key from = is_key(after) ? store_key_of(move, after) : all;

        st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&end), visit, &w);
        st = st == KL_OK ? w.st : st;
    }
    for (uint8_t kind = GONE; st == KL_OK && !w.stopped && kind <= HANDOVER; kind++) {
        const uint8_t name[HEAD] = {LETTER, kind};
        const struct kl_bytes key = kl_bytes_of(name, sizeof name);

        st = kl_bytes_cmp(key, after) > 0 ? get(view, move, key, &value) : KL_NOT_FOUND;
        if (st == KL_OK) {
            const struct kl_bytes bytes = kl_buf_bytes(&value);

            w.stopped = !fn(arg, key, &bytes);
        }
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    kl_buf_wipe(&value);
    return st;
}

static bool valid(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value)
{
    const Kluis__Store__EventsRecord *record;

    if (!is_key(key) || value == NULL) {
        return is_key(key);
    }
    if (key.ptr[1] != RECORD) {
        return value->len == (key.ptr[1] == GONE ? PLACE_LEN : KL_FEED_HANDOVER_LEN);
    }
    record = value->len < TIME_LEN || value->len > KL_RECORD_MAX
                 ? NULL
                 : kluis__store__events_record__unpack(&txn->arena.allocator, value->len - TIME_LEN,
                                                       value->ptr + TIME_LEN);
    return record != NULL && record->n_events != 0;
}

static enum kl_status put(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                          struct kl_bytes key, const struct kl_bytes *value)
{
    if (value == NULL) {
        kl_txn_del(txn, store_key_of(move, key));
    } else {
        kl_txn_put(txn, store_key_of(move, key), *value);
    }
    return KL_OK;
}

static void written(struct kl_txn *txn, struct kl_bytes store_key, const struct kl_bytes *value)
{
    (void)value;
    if (store_key.len >= HEAD + KL_ID_LEN && store_key.ptr[0] == LETTER &&
        (store_key.ptr[1] == RECORD || store_key.ptr[1] == GONE)) {
        const struct kl_bytes id = kl_bytes_of(store_key.ptr + HEAD, KL_ID_LEN);
        Kluis__Log__MoveState *move = kl_move_of(txn, id);
        const struct kl_key key = logical_key_of(store_key);

        /* The claim id of a restored vault is the id of an earlier feed, which stays behind. */
        if (move != NULL && kl_bytes_eq(id, kl_pb_bytes(move->vault_id))) {
            kl_move_note(txn, move, kl_key_bytes(&key));
        }
    }
}

/* Stores the handover in the source too, so that the feed can continue there if the switch is
 * undone. The sweep removes it. */
static enum kl_status keep_handover(struct kl_txn *txn, struct kl_bytes vault_id)
{
    uint8_t handover[KL_FEED_HANDOVER_LEN];
    struct kl_view view;
    enum kl_status st = kl_txn_view(txn, &view);

    st = st == KL_OK ? kl_feed_handover(&view, vault_id, handover) : st;
    if (st == KL_OK) {
        kl_txn_put(txn, kl_key_feed_handover(vault_id), kl_bytes_of(handover, sizeof handover));
    }
    return st;
}

static enum kl_status stepped(struct kl_txn *txn, Kluis__Log__MoveState *move,
                              Kluis__Log__MoveStep__Action action)
{
    const struct kl_bytes vault_id = kl_pb_bytes(move->vault_id);
    enum kl_status st;

    if (action == KL_MOVE_ACTION(ACTIVATE)) {
        return kl_feed_arrive(txn, vault_id, move->peer, move->switch_index);
    }
    if (action != KL_MOVE_ACTION(SWITCH) && action != KL_MOVE_ACTION(CLEAN)) {
        return KL_OK;
    }
    st = action == KL_MOVE_ACTION(SWITCH) && kl_log_level(txn) >= KL_LEVEL_16
             ? keep_handover(txn, vault_id)
             : KL_OK;
    st = st == KL_OK ? kl_feed_leave(txn, vault_id) : st;
    return st == KL_OK ? kl_departed_keep(txn, move) : st;
}

static enum kl_status sweep(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                            struct kl_key *after, size_t *budget)
{
    const struct kl_bytes vault_id = kl_pb_bytes(move->vault_id);
    const struct kl_key all = kl_key_events_of(vault_id);
    const struct kl_key from =
        is_key(kl_key_bytes(after)) ? store_key_of(move, kl_key_bytes(after)) : all;
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, from, kl_key_prefix_end(&all), *budget, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        if (keys[i].len != all.len + PLACE_LEN) {
            return KL_CORRUPT;
        }
        *after = logical_key_of(keys[i]);
        kl_txn_del(txn, store_key_of(move, kl_key_bytes(after)));
    }
    *budget -= n;
    if (st == KL_OK && *budget != 0) {
        kl_txn_del(txn, kl_key_events_gone(vault_id));
        kl_txn_del(txn, kl_key_feed_handover(vault_id));
    }
    return st;
}

const struct kl_move_kind kl_move_events = {.letter = LETTER,
                                            .compared = true,
                                            .walk = walk,
                                            .get = get,
                                            .valid = valid,
                                            .put = put,
                                            .written = written,
                                            .stepped = stepped,
                                            .sweep = sweep};
