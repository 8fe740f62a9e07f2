/*
 * Reads the batches of a move from the source, and applies them in the target.
 *
 * A batch first follows the journal. It sends the current value of each noted key that the scan has
 * passed. Only a batch that reaches the end of the journal continues the scan, so after such a
 * batch the target equals the source's snapshot in all keys up to the cursor. Once the scan is
 * done, such a batch carries the digest of the next range of keys instead, and the target computes
 * the same digest from its own store. From then on the target also reads back every record that it
 * receives.
 *
 * The digest is the 64-bit FNV-1a hash. It detects faults, not forgeries: both groups belong to one
 * cluster, and the payloads are authenticated by their encryption.
 */
#include "server/core/move/parts.h"

#include "common/alloc.h"

#include <assert.h>

enum {
    BATCH_BYTES = 384 << 10,                                /* a batch ends once it has this size */
    BATCH_BYTES_MAX = KL_COMMAND_LEVEL_19_MAX - (8u << 10), /* it never exceeds this size */
    RECORD_BYTES = 16,       /* the most that encoding adds to a record */
    COMPARE_BYTES = 2 << 20, /* a digest ends once it covers this size */
};

static const struct kl_move_kind *kind_of(struct kl_bytes key)
{
    for (size_t i = 0; key.len != 0 && key.len < KL_KEY_MAX && kl_move_kinds[i] != NULL; i++) {
        if (kl_move_kinds[i]->letter == key.ptr[0]) {
            return kl_move_kinds[i];
        }
    }
    return NULL;
}

/* ---- Walking over all kinds ---- */

struct walk {
    kl_move_fn fn;
    void *arg;
    bool stopped;
};

static bool walk_one(void *arg, struct kl_bytes key, const struct kl_bytes *value)
{
    struct walk *w = arg;

    w->stopped = !w->fn(w->arg, key, value);
    return !w->stopped;
}

static enum kl_status walk(const struct kl_view *view, const Kluis__Log__MoveState *move,
                           struct kl_bytes after, bool only_compared, struct walk *w)
{
    const uint8_t first = after.len == 0 ? 0 : after.ptr[0];
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && !w->stopped && kl_move_kinds[i] != NULL; i++) {
        const struct kl_move_kind *kind = kl_move_kinds[i];

        if (kind->letter >= first && (kind->compared || !only_compared)) {
            st = kind->walk(view, move, kind->letter == first ? after : kl_bytes_of(NULL, 0),
                            walk_one, w);
        }
    }
    return st;
}

/* ---- Digests ---- */

struct digest {
    uint64_t hash;
    size_t records, bytes; /* how many more the digest may cover */
    struct kl_bytes until; /* the last key to cover; empty for no limit */
    struct kl_key last;
};

static void hash(struct digest *d, struct kl_bytes bytes)
{
    uint8_t len[4];

    kl_put_be32(len, (uint32_t)bytes.len);
    for (size_t i = 0; i < sizeof len + bytes.len; i++) {
        d->hash ^= i < sizeof len ? len[i] : bytes.ptr[i - sizeof len];
        d->hash *= UINT64_C(0x100000001b3);
    }
}

static bool digest_record(void *arg, struct kl_bytes key, const struct kl_bytes *value)
{
    struct digest *d = arg;

    if (d->records == 0 || d->bytes == 0 ||
        (d->until.len != 0 && kl_bytes_cmp(key, d->until) > 0)) {
        return false;
    }
    hash(d, key);
    hash(d, *value);
    d->records--;
    d->bytes -= value->len < d->bytes ? value->len : d->bytes;
    d->last = kl_move_key(key);
    return true;
}

/* Hashes the compared records after `after`. Sets *ended if it has reached the last of them. */
static enum kl_status digest(const struct kl_view *view, const Kluis__Log__MoveState *move,
                             struct kl_bytes after, struct digest *d, bool *ended)
{
    struct walk w = {digest_record, d, false};
    enum kl_status st;

    d->hash = UINT64_C(0xcbf29ce484222325);
    d->bytes = COMPARE_BYTES;
    d->last = kl_move_key(after);
    st = walk(view, move, after, true, &w);
    *ended = !w.stopped;
    return st;
}

/* ---- Reading a batch from the source ---- */

struct reader {
    const struct kl_view *view;
    const Kluis__Log__MoveState *move;
    struct kl_arena arena;
    struct kl_buf value;
    Kluis__Log__MoveBatch batch;
    Kluis__Log__MoveCursor cursor;
    struct kl_key scanned, within, compared; /* the keys of the cursor */
    struct kl_key object;                    /* the last object that was added for the journal */
    size_t looks;                            /* how many more keys the batch may look at */
    size_t bytes;
    bool full, advanced;
    enum kl_status st;
};

static bool has_room(const struct reader *r)
{
    return r->st == KL_OK && !r->full && r->looks != 0 && r->bytes < BATCH_BYTES &&
           r->batch.n_records + 2 <= KL_MOVE_BATCH_MAX;
}

static bool is_scanned(const struct reader *r, struct kl_bytes key)
{
    return r->cursor.scan_done || kl_bytes_cmp(key, kl_key_bytes(&r->scanned)) <= 0;
}

/* Adds a record, or its removal if `value` is NULL. Returns false if it does not fit. */
static bool add(struct reader *r, struct kl_bytes key, const struct kl_bytes *value)
{
    const size_t len = key.len + (value == NULL ? 0 : value->len);
    Kluis__Log__MoveBatch__Record *record;
    uint8_t *copy;

    r->full = r->bytes + len + RECORD_BYTES > BATCH_BYTES_MAX;
    record = r->full ? NULL : kl_arena_alloc(&r->arena, sizeof *record + len);
    if (record == NULL) {
        r->st = r->full ? r->st : KL_NO_MEMORY;
        return false;
    }
    kluis__log__move_batch__record__init(record);
    copy = (uint8_t *)(record + 1);
    memcpy(copy, key.ptr, key.len);
    if (value != NULL && value->len != 0) {
        memcpy(copy + key.len, value->ptr, value->len);
    }
    record->key = (ProtobufCBinaryData){key.len, copy};
    record->value = (ProtobufCBinaryData){len - key.len, copy + key.len};
    record->removed = value == NULL;
    r->batch.records[r->batch.n_records++] = record;
    r->bytes += len + RECORD_BYTES;
    return true;
}

/* Adds the current value of a noted key, unless the scan is still to reach it. */
static bool add_current(struct reader *r, struct kl_bytes key)
{
    const struct kl_move_kind *kind = kind_of(key);
    struct kl_bytes value;
    enum kl_status st;

    if (!is_scanned(r, key)) {
        return true;
    }
    st = kind == NULL ? KL_CORRUPT : kind->get(r->view, r->move, key, &r->value);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        r->st = st;
        return false;
    }
    value = kl_buf_bytes(&r->value);
    return add(r, key, st == KL_OK ? &value : NULL);
}

/* Adds a version of the object r->object, for a journal entry that stands for all of them. */
static bool add_version(void *arg, struct kl_bytes key, const struct kl_bytes *value)
{
    struct reader *r = arg;

    if (key.len <= r->object.len || memcmp(key.ptr, r->object.bytes, r->object.len) != 0 ||
        !is_scanned(r, key)) {
        return false;
    }
    /* A batch always takes one version, so that it advances. */
    r->full = r->advanced && !has_room(r);
    if (r->full || !add(r, key, value)) {
        return false;
    }
    r->looks -= r->looks != 0;
    r->within = kl_move_key(key);
    r->advanced = true;
    return true;
}

/* Adds the records of one journal entry. Returns false if they do not all fit. */
static bool add_entry(struct reader *r, struct kl_bytes key)
{
    const struct kl_bytes object = kl_bytes_of(key.ptr, kl_move_object_len(key));
    const struct kl_key within = r->within;
    enum kl_status st;

    /* The target stores a version under its object's id, so the object always comes first. */
    if (object.len != 0 && !kl_bytes_eq(object, kl_key_bytes(&r->object))) {
        if (!add_current(r, object)) {
            return false;
        }
        r->object = kl_move_key(object);
    }
    if (object.len == 0 || key.len != object.len + 1) {
        return key.len == object.len || add_current(r, key);
    }
    st = kl_move_objects.walk(r->view, r->move, within.len != 0 ? kl_key_bytes(&within) : object,
                              add_version, r);
    r->st = r->st == KL_OK ? st : r->st;
    return r->st == KL_OK && !r->full;
}

static void follow_journal(struct reader *r)
{
    while (r->cursor.journal < r->move->journal && has_room(r)) {
        const struct kl_key at = kl_key_journal(kl_pb_bytes(r->move->vault_id), r->cursor.journal);
        const enum kl_status st = r->view->get(r->view->ctx, kl_key_bytes(&at), &r->value);
        struct kl_key key;

        if (st != KL_OK || r->value.len == 0 || r->value.len >= KL_KEY_MAX) {
            r->st = st == KL_OK || st == KL_NOT_FOUND ? KL_CORRUPT : st;
            return;
        }
        key = kl_move_key(kl_buf_bytes(&r->value));
        if (add_entry(r, kl_key_bytes(&key))) {
            r->cursor.journal++;
            r->within.len = 0;
            r->looks -= r->looks != 0;
            r->advanced = true;
        }
    }
}

static bool scan_record(void *arg, struct kl_bytes key, const struct kl_bytes *value)
{
    struct reader *r = arg;

    if (!has_room(r) || (value != NULL && !add(r, key, value))) {
        return false;
    }
    r->looks--;
    r->scanned = kl_move_key(key);
    r->advanced = true;
    return true;
}

static enum kl_status fill_batch(struct reader *r, size_t records)
{
    const struct kl_key scanned = r->scanned;
    struct walk w = {scan_record, r, false};
    struct digest d = {.records = records};
    bool ended = false;
    enum kl_status st = KL_OK;

    follow_journal(r);
    r->cursor.drained = r->cursor.journal == r->move->journal;
    if (r->st == KL_OK && r->cursor.drained && !r->cursor.scan_done) {
        /* The scan has a budget of its own, so that steady writes cannot starve it. */
        r->looks = records;
        st = walk(r->view, r->move, kl_key_bytes(&scanned), false, &w);
        r->cursor.scan_done = !w.stopped;
    } else if (r->st == KL_OK && r->cursor.drained && !r->cursor.compare_done) {
        st = digest(r->view, r->move, kl_key_bytes(&r->compared), &d, &ended);
        r->compared = d.last;
        r->cursor.compare_done = ended;
        r->batch.compare = true;
        r->batch.digest = d.hash;
    }
    r->cursor.scanned = kl_move_data(kl_key_bytes(&r->scanned));
    r->cursor.within = kl_move_data(kl_key_bytes(&r->within));
    r->cursor.compared = kl_move_data(kl_key_bytes(&r->compared));
    r->batch.cursor = &r->cursor;
    st = st == KL_OK ? r->st : st;
    return st == KL_OK && r->full && !r->advanced ? KL_TOO_LARGE : st;
}

static bool cursor_valid(const Kluis__Log__MoveCursor *cursor)
{
    return cursor->scanned.len < KL_KEY_MAX && cursor->within.len < KL_KEY_MAX &&
           cursor->compared.len < KL_KEY_MAX;
}

/* Sets the fields of the batch that describe the source's snapshot. */
static enum kl_status describe_source(struct reader *r, const Kluis__Log__MoveState *target)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    uint64_t delay_ms = 0;
    enum kl_status st;

    if (r->move->epoch != target->epoch || r->move->phase != KL_MOVE_PHASE(COPYING) ||
        r->move->journal < target->cursor->journal) {
        return KL_CHANGED;
    }
    st = kl_move_purge_delay(r->view, kl_pb_bytes(r->move->vault_id), &delay_ms);
    st = st == KL_OK ? kl_core_applied(r->view, NULL, &applied) : st;
    if (st != KL_OK) {
        return st;
    }
    r->batch.number = target->batches;
    r->batch.source_index = applied->index;
    r->batch.source_ms = applied->time_ms > delay_ms ? applied->time_ms - delay_ms : 0;
    r->batch.freezes = r->move->freezes;
    kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    return r->batch.source_index < target->source_index ? KL_CHANGED : KL_OK;
}

static enum kl_status pack_step(struct reader *r, struct kl_buf *out)
{
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;
    uint8_t *p = NULL;
    enum kl_status st;

    step.action = KL_MOVE_ACTION(PUT);
    step.vault = r->move->vault;
    step.epoch = r->move->epoch;
    step.batch = &r->batch;
    kl_buf_clear(out);
    st = kl_buf_grow(out, kluis__log__move_step__get_packed_size(&step), &p);
    if (st == KL_OK) {
        (void)kluis__log__move_step__pack(&step, p);
    }
    return st;
}

enum kl_status kl_move_read(const struct kl_view *source, const Kluis__Log__MoveState *target,
                            size_t records, struct kl_buf *step)
{
    struct reader r = {.view = source,
                       .value = KL_BUF(KL_ENTRY_MAX),
                       .batch = KLUIS__LOG__MOVE_BATCH__INIT,
                       .looks = records};
    Kluis__Log__MoveState *move = NULL;
    enum kl_status st;

    if (target->cursor == NULL || !cursor_valid(target->cursor) || records == 0 ||
        records > KL_MOVE_BATCH_MAX) {
        return KL_INVALID_ARGUMENT;
    }
    st = kl_move_state(source, target->vault, &move);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CHANGED : st;
    }
    kl_arena_init(&r.arena);
    r.move = move;
    r.cursor = *target->cursor;
    r.scanned = kl_move_key(kl_pb_bytes(r.cursor.scanned));
    r.within = kl_move_key(kl_pb_bytes(r.cursor.within));
    r.compared = kl_move_key(kl_pb_bytes(r.cursor.compared));
    r.batch.records =
        kl_arena_alloc(&r.arena, KL_MOVE_BATCH_MAX * sizeof(Kluis__Log__MoveBatch__Record *));
    st = r.batch.records == NULL ? KL_NO_MEMORY : describe_source(&r, target);
    /* If the journal was trimmed beyond the cursor, the batch gets no cursor. The target ignores it
     * if `target` is merely outdated, and otherwise fails the move. */
    if (st == KL_OK && r.cursor.journal >= move->trimmed) {
        st = fill_batch(&r, records);
    }
    st = st == KL_OK ? pack_step(&r, step) : st;
    kl_buf_wipe(&r.value);
    kl_arena_done(&r.arena);
    kl_pb_wipe_free(&move->base, &kl_pb_allocator);
    return st;
}

/* ---- Applying a batch in the target ---- */

static void fail(Kluis__Log__MoveState *move, const char *failure)
{
    move->failure = (char *)(uintptr_t)failure; /* the cast is safe: packing only reads the text */
}

static bool batch_valid(struct kl_txn *txn, const Kluis__Log__MoveBatch *batch)
{
    if (batch->n_records > KL_MOVE_BATCH_MAX || !cursor_valid(batch->cursor)) {
        return false;
    }
    for (size_t i = 0; i < batch->n_records; i++) {
        const Kluis__Log__MoveBatch__Record *record = batch->records[i];
        const struct kl_move_kind *kind = kind_of(kl_pb_bytes(record->key));
        const struct kl_bytes value = kl_pb_bytes(record->value);

        if (kind == NULL ||
            !kind->valid(txn, kl_pb_bytes(record->key), record->removed ? NULL : &value)) {
            return false;
        }
    }
    return true;
}

/* Fails the move unless the vault's record, if it has arrived, can be published in this group. */
static enum kl_status check_vault(struct kl_txn *txn, Kluis__Log__MoveState *move)
{
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_outcome root = {.status = KL_OK};
    enum kl_status st = kl_txn_load(txn, kl_key_vault_hidden(move->vault),
                                    &kluis__store__vault_record__descriptor, &vault);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (!kl_pb_eq(vault->vault_id, move->vault_id) || strcmp(vault->name, move->vault) != 0) {
        kl_txn_del(txn, kl_key_vault_hidden(move->vault));
        fail(move, KL_MOVE_FAILED_DIGEST);
        return KL_OK;
    }
    st = kl_root_is_current(txn, kl_pb_bytes(vault->wrapped_key), &root);
    if (root.status != KL_OK) {
        fail(move, KL_MOVE_FAILED_ROTATION);
    }
    return st;
}

/* Reads the batch's records back from the store. Clears *same if one of them differs. */
static enum kl_status read_back(const struct kl_view *view, const Kluis__Log__MoveState *move,
                                const Kluis__Log__MoveBatch *batch, bool *same)
{
    struct kl_buf value = KL_BUF(KL_ENTRY_MAX);
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && *same && i < batch->n_records; i++) {
        const Kluis__Log__MoveBatch__Record *record = batch->records[i];
        const struct kl_move_kind *kind = kind_of(kl_pb_bytes(record->key));

        if (kind != NULL && kind->compared) {
            st = kind->get(view, move, kl_pb_bytes(record->key), &value);
            *same = record->removed ? st == KL_NOT_FOUND
                                    : st == KL_OK && kl_bytes_eq(kl_buf_bytes(&value),
                                                                 kl_pb_bytes(record->value));
            st = st == KL_NOT_FOUND ? KL_OK : st;
        }
    }
    kl_buf_wipe(&value);
    return st;
}

/* Compares the target with the source after a batch, and fails the move if they differ. */
static enum kl_status compare(struct kl_txn *txn, Kluis__Log__MoveState *move,
                              const Kluis__Log__MoveBatch *batch)
{
    struct digest d = {.records = KL_MOVE_BATCH_MAX};
    struct kl_view view;
    bool same = true;
    bool ended = false;
    enum kl_status st = kl_txn_view(txn, &view);

    st = st == KL_OK ? read_back(&view, move, batch, &same) : st;
    if (st == KL_OK && same && batch->compare) {
        d.until = batch->cursor->compare_done ? d.until : kl_pb_bytes(batch->cursor->compared);
        st = digest(&view, move, kl_pb_bytes(move->cursor->compared), &d, &ended);
        same = d.hash == batch->digest && (ended || !batch->cursor->compare_done);
    }
    if (!same) {
        fail(move, KL_MOVE_FAILED_DIGEST);
    }
    return st;
}

enum kl_status kl_move_put(struct kl_txn *txn, Kluis__Log__MoveState *move,
                           const Kluis__Log__MoveBatch *batch, struct kl_outcome *out)
{
    const uint64_t lead_ms = txn->time_ms > batch->source_ms ? txn->time_ms - batch->source_ms : 0;
    enum kl_status st = KL_OK;

    assert(move->phase == KL_MOVE_PHASE(STAGING) && !move->fenced);
    if (batch->number != move->batches || batch->source_index < move->source_index ||
        move->failure[0] != 0) {
        return KL_OK;
    }
    if (batch->cursor == NULL) {
        fail(move, KL_MOVE_FAILED_JOURNAL);
        return KL_OK;
    }
    if (!batch_valid(txn, batch)) {
        return txn->arena.no_memory ? KL_NO_MEMORY : kl_refuse(out, KL_INVALID_ARGUMENT, "batch");
    }
    for (size_t i = 0; st == KL_OK && i < batch->n_records; i++) {
        const Kluis__Log__MoveBatch__Record *record = batch->records[i];
        const struct kl_bytes key = kl_pb_bytes(record->key);
        const struct kl_bytes value = kl_pb_bytes(record->value);
        const struct kl_move_kind *kind = kind_of(key);

        assert(kind != NULL);
        st = kind->put(txn, move, key, record->removed ? NULL : &value);
        move->bytes += value.len;
    }
    st = st == KL_OK ? check_vault(txn, move) : st;
    st = st == KL_OK ? txn->fault : st;
    if (st == KL_OK && move->cursor->scan_done) {
        st = compare(txn, move, batch);
    }
    move->records += batch->n_records;
    move->batches++;
    move->source_index = batch->source_index;
    move->freezes = batch->freezes;
    move->lead_ms = lead_ms < KL_CLOCK_SKEW_MS ? lead_ms : KL_CLOCK_SKEW_MS;
    if (move->failure[0] == 0) {
        move->cursor = batch->cursor;
    }
    /* The copy now has all purges that the source had applied when it read the batch. */
    if (move->failure[0] == 0 && batch->cursor->drained && batch->source_ms > move->time_ms) {
        move->time_ms = batch->source_ms < txn->time_ms ? batch->source_ms : txn->time_ms;
    }
    return st;
}
