/*
 * Moves a vault's request ids and the uses of its HSM keys. Their logical keys are:
 *
 *   m version_id(16)    used_ms(8): the last recorded use of an HSM key version
 *   q request_id(16)    RequestRecord
 *
 * These records are only ever added to the target, and each group expires them by its own time. A
 * move therefore neither compares nor sweeps them. Those that remain after a cancelled move are
 * harmless: a request id has only one result, and a use did take place.
 */
#include "common/alloc.h"
#include "common/hash.h"
#include "server/core/apply/apply.h"
#include "server/core/move/kind.h"
#include "server/core/query/query.h"
#include "server/core/records/usage.h"

enum {
    KEY_LEN = 1 + KL_ID_LEN,
    TIME_LEN = 8,
    SKIPPED_PER_LOOK = 16, /* this many request ids of other vaults count as one record */
};

static struct kl_bytes id_in(struct kl_bytes key)
{
    return kl_bytes_of(key.ptr + key.len - KL_ID_LEN, KL_ID_LEN);
}

/* Returns the logical key for a store key that ends with the same id. */
static struct kl_key logical_key_of(struct kl_bytes store_key)
{
    struct kl_key key = {.bytes = {store_key.ptr[0]}, .len = KEY_LEN};

    memcpy(key.bytes + 1, id_in(store_key).ptr, KL_ID_LEN);
    return key;
}

struct walker {
    const Kluis__Log__MoveState *move;
    size_t key_len; /* the length that every store key must have */
    kl_move_fn fn;
    void *arg;
    size_t skipped;
    enum kl_status st;
};

/* Scans the store keys that consist of `prefix` and an id above the one in `after`. */
static enum kl_status scan(const struct kl_view *view, struct kl_key prefix, struct kl_bytes after,
                           kl_scan_fn visit, struct walker *w)
{
    const struct kl_key end = kl_key_prefix_end(&prefix);
    enum kl_status st;

    w->key_len = prefix.len + KL_ID_LEN;
    if (after.len == KEY_LEN) {
        memcpy(prefix.bytes + prefix.len, id_in(after).ptr, KL_ID_LEN);
        prefix.len += KL_ID_LEN;
        prefix.bytes[prefix.len++] = 0;
    }
    st = view->scan(view->ctx, kl_key_bytes(&prefix), kl_key_bytes(&end), visit, w);
    return st == KL_OK ? w->st : st;
}

/* ---- the uses of HSM keys ---- */

static bool visit_use(void *arg, struct kl_bytes store_key, struct kl_bytes value)
{
    struct walker *w = arg;
    struct kl_key key;

    if (store_key.len != w->key_len) {
        w->st = KL_CORRUPT;
        return false;
    }
    key = logical_key_of(store_key);
    return w->fn(w->arg, kl_key_bytes(&key), &value);
}

static enum kl_status walk_uses(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                struct kl_bytes after, kl_move_fn fn, void *arg)
{
    struct walker w = {.move = move, .fn = fn, .arg = arg, .st = KL_OK};

    return scan(view, kl_key_uses_of(kl_pb_bytes(move->claim_id)), after, visit_use, &w);
}

static enum kl_status get_use(const struct kl_view *view, const Kluis__Log__MoveState *move,
                              struct kl_bytes key, struct kl_buf *value)
{
    struct kl_key stored;

    if (key.len != KEY_LEN) {
        return KL_NOT_FOUND;
    }
    stored = kl_key_use(kl_pb_bytes(move->claim_id), id_in(key));
    kl_buf_clear(value);
    return view->get(view->ctx, kl_key_bytes(&stored), value);
}

static bool use_valid(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value)
{
    (void)txn;
    return key.len == KEY_LEN && (value == NULL || value->len == TIME_LEN);
}

static enum kl_status put_use(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                              struct kl_bytes key, const struct kl_bytes *value)
{
    return value == NULL ? KL_OK
                         : kl_use_store(txn, kl_pb_bytes(move->claim_id), id_in(key),
                                        kl_get_be64(value->ptr));
}

static void use_written(struct kl_txn *txn, struct kl_bytes store_key, const struct kl_bytes *value)
{
    if (value != NULL && store_key.len == 2 + 2 * KL_ID_LEN && store_key.ptr[0] == 'm' &&
        store_key.ptr[1] == 0) {
        const struct kl_key key = logical_key_of(store_key);

        kl_move_note(txn, kl_move_of(txn, kl_bytes_of(store_key.ptr + 2, KL_ID_LEN)),
                     kl_key_bytes(&key));
    }
}

const struct kl_move_kind kl_move_uses = {.letter = 'm',
                                          .walk = walk_uses,
                                          .get = get_use,
                                          .valid = use_valid,
                                          .put = put_use,
                                          .written = use_written};

/* ---- request ids; kl_requests_end() notes the new ones ---- */

/* Passes on the request ids of the moving vault, and those from before feature level 14, which do
 * not name their vault. */
static bool visit_request(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct walker *w = arg;
    Kluis__Store__RequestRecord *record = NULL;
    char vault[KL_VAULT_NAME_MAX + 1];
    bool wanted;

    w->st = key.len != w->key_len
                ? KL_CORRUPT
                : kl_query_unpack(&kluis__store__request_record__descriptor, value, &record);
    if (w->st != KL_OK) {
        return false;
    }
    kl_name_fold(w->move->vault, vault, sizeof vault);
    wanted = record->vault[0] == '\0' || strcmp(record->vault, vault) == 0;
    kl_pb_wipe_free(&record->base, &kl_pb_allocator);
    if (wanted) {
        return w->fn(w->arg, key, &value);
    }
    return ++w->skipped % SKIPPED_PER_LOOK != 0 || w->fn(w->arg, key, NULL);
}

static enum kl_status walk_requests(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                    struct kl_bytes after, kl_move_fn fn, void *arg)
{
    struct walker w = {.move = move, .fn = fn, .arg = arg, .st = KL_OK};

    return scan(view, kl_key_family('q'), after, visit_request, &w);
}

static enum kl_status get_request(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                  struct kl_bytes key, struct kl_buf *value)
{
    (void)move;
    kl_buf_clear(value);
    return view->get(view->ctx, key, value);
}

static const Kluis__Store__RequestRecord *unpack(struct kl_txn *txn, struct kl_bytes value)
{
    return kluis__store__request_record__unpack(&txn->arena.allocator, value.len, value.ptr);
}

static bool request_valid(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value)
{
    const Kluis__Store__RequestRecord *record = value == NULL ? NULL : unpack(txn, *value);

    return key.len == KEY_LEN && (value == NULL || (record != NULL && record->result.len != 0));
}

/* Adds the id to an expiry record ('e'). In place of a log index, its key has a hash of the id with
 * the highest bit set, because one entry may copy more ids than its own record can hold. */
static enum kl_status expire_at(struct kl_txn *txn, struct kl_bytes id, uint64_t expires_ms)
{
    const struct kl_key key =
        kl_key_expiry(expires_ms, UINT64_C(1) << 63 | kl_hash(KL_HASH_START, id.ptr, id.len));
    struct kl_bytes others = {NULL, 0};
    enum kl_status st = kl_txn_get(txn, key, &others);
    uint8_t *ids;

    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    ids = kl_arena_alloc(&txn->arena, KL_ID_LEN + others.len);
    if (ids == NULL) {
        return KL_NO_MEMORY;
    }
    memcpy(ids, id.ptr, KL_ID_LEN);
    if (others.len != 0) {
        memcpy(ids + KL_ID_LEN, others.ptr, others.len);
    }
    kl_txn_put(txn, key, kl_bytes_of(ids, KL_ID_LEN + others.len));
    return KL_OK;
}

/* Keeps a copied id for the longest lifetime of a request from now on. Its own expiry time will not
 * do, because the entry times of the two groups differ. */
static enum kl_status put_request(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                                  struct kl_bytes key, const struct kl_bytes *value)
{
    const Kluis__Store__RequestRecord *record;
    const uint64_t least_ms = kl_time_add(txn->time_ms, KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS);
    struct kl_bytes there;
    enum kl_status st = value == NULL ? KL_OK : kl_txn_get(txn, kl_key_request(id_in(key)), &there);

    (void)move;
    if (st != KL_NOT_FOUND) {
        return st;
    }
    record = unpack(txn, *value);
    if (record == NULL) {
        return KL_NO_MEMORY;
    }
    kl_txn_put(txn, kl_key_request(id_in(key)), *value);
    txn->applied.requests++;
    return expire_at(txn, id_in(key),
                     record->expires_ms > least_ms ? record->expires_ms : least_ms);
}

const struct kl_move_kind kl_move_requests = {.letter = 'q',
                                              .walk = walk_requests,
                                              .get = get_request,
                                              .valid = request_valid,
                                              .put = put_request};
