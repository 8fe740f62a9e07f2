/*
 * Builds a group's store from one or two LevelDB instances.
 *
 * Encrypted object versions make up nearly all of a store, and LevelDB rewrites a record whenever
 * it compacts overlapping tables. So after kl_kv_separate(), new large records (keys that begin
 * with KL_STORE_LARGE) go into a second instance in the directory "versions". Their keys only
 * increase, so its tables never overlap and each record is written once to a log and once to a
 * table.
 *
 *   main      All other records, and the large records that predate the switch or were overwritten.
 *             These hide a record with the same key in "versions". A deleted large record leaves a
 *             tombstone (KL_STORE_GONE + key), which hides it until a flush deletes it there.
 *   versions  New large records, each with a greater key than the one before.
 *
 * The greatest large key links the instances: a batch in main that adds large records begins by
 * storing that key under KL_LEVELDB_NEEDS.
 *
 * - A batch is written to "versions" first. Records beyond main's greatest key do not count yet,
 *   which makes batches and snapshots atomic across both instances. After a crash those records are
 *   deleted.
 * - The logs of "versions" are synced before main makes anything durable. A power failure may still
 *   leave main with more unsynced batches than "versions". The end of main's log is then cut off
 *   (repair.h) and replayed from the Raft log. If main still references missing records, "versions"
 *   is damaged.
 * - If main refuses a batch for lack of space, its records are deleted from "versions" before new
 *   ones are written.
 * - A deleted record is removed from "versions" once its deletion and a greater key are durable in
 *   main and no snapshot can reference it. Its tombstone is removed when that is durable. The space
 *   returns only with a compaction, which is requested for ranges that consist largely of deleted
 *   records.
 */
#include "server/store/leveldb/separate_impl.h"

#include "server/store/background.h"
#include "server/store/leveldb/files.h"
#include "server/store/leveldb/reserve.h"

#include "common/alloc.h"

#include <limits.h>
#include <stdio.h>
#include <sys/select.h>
#include <sys/stat.h>

/* ---- "versions" ---- */

/* Syncs the logs of "versions" if they have unsynced writes. May be called from any thread. */
static bool sync_versions(void *ctx)
{
    struct store *s = ctx;
    uint64_t number = atomic_load(&s->written);

    if (atomic_load(&s->versions) == NULL || atomic_load(&s->synced) >= number) {
        return true;
    }
    if (!kl_leveldb_sync_logs(s->dir)) {
        return false;
    }
    if (atomic_load(&s->synced) < number) {
        /* a race may store a lower number, which only costs an extra sync */
        atomic_store(&s->synced, number);
    }
    return true;
}

static void forward(void *ctx, enum kl_status status, const char *why)
{
    struct store *s = ctx;

    if (s->kv.fault != NULL) {
        s->kv.fault(s->kv.fault_ctx, status, why);
    }
}

static enum kl_status versions_open(struct store *s, char *err, size_t err_len)
{
    struct level *l = NULL;
    enum kl_status st = kl_level_open(s->dir, s->cache, false, s->staged, NULL, &l, err, err_len);

    if (st != KL_OK) {
        return st;
    }
    kl_leveldb_sync_dir_of(s->dir); /* the directory may just have been created */
    l->kv.fault = forward;
    l->kv.fault_ctx = s;
    atomic_store(&s->versions, l);
    return KL_OK;
}

/* ---- writing; the caller holds `writing` ---- */

/* Describes how a batch divides between the two instances. */
struct parts {
    const struct store *s;
    struct kl_bytes greatest; /* the greatest large key after this batch */
    size_t fresh;             /* number of new records for "versions" */
    size_t fresh_bytes;
    bool hiding, removes;
    bool notes; /* deletions need tombstones, because "versions" exists */
};

enum kl_status kl_store_versions_written(struct store *s, enum kl_status st)
{
    if (st == KL_OK) {
        atomic_fetch_add(&s->written, 1);
    }
    return st;
}

/* Returns true, and updates *greatest, if the operation puts a large record with a key above
 * *greatest. */
static bool is_fresh(enum kl_batch_op op, struct kl_bytes key, struct kl_bytes *greatest)
{
    if (op != KL_BATCH_PUT || !is_large(key) || kl_bytes_cmp(key, *greatest) <= 0) {
        return false;
    }
    *greatest = key;
    return true;
}

static enum kl_status look_through(struct parts *p, const struct kl_batch *batch)
{
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    p->greatest = kl_buf_bytes(&p->s->greatest);
    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        if (!is_large(key)) {
            continue;
        }
        if (key.len > KEY_MAX) {
            return KL_INVALID_ARGUMENT;
        }
        if (is_fresh(op, key, &p->greatest)) {
            p->fresh++;
            p->fresh_bytes += key.len + value.len;
        } else if (op == KL_BATCH_PUT) {
            p->hiding = true;
        } else {
            p->removes = true;
        }
    }
    return KL_OK;
}

static void put(leveldb_writebatch_t *wb, struct kl_bytes key, struct kl_bytes value)
{
    leveldb_writebatch_put(wb, chars(key), key.len, chars(value), value.len);
}

static void fill_versions(void *ctx, const struct kl_batch *batch, leveldb_writebatch_t *wb)
{
    const struct parts *p = ctx;
    struct kl_bytes greatest = kl_buf_bytes(&p->s->greatest);
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        if (is_fresh(op, key, &greatest)) {
            put(wb, key, value);
        }
    }
}

/* Adds one operation to the write batch, plus a shred note (shred.c) if it deletes a secret
 * record. */
static void fill_one(const struct store *s, leveldb_writebatch_t *wb, enum kl_batch_op op,
                     struct kl_bytes key, struct kl_bytes value)
{
    uint8_t buf[NOTE_MAX + KEY_MAX];

    if (op == KL_BATCH_PUT) {
        put(wb, key, value);
        return;
    }
    leveldb_writebatch_delete(wb, chars(key), key.len);
    if (s->kv.is_secret != NULL && key.len <= KEY_MAX && s->kv.is_secret(key)) {
        put(wb, shred_key(s->round, key, buf), kl_bytes_of(NULL, 0));
    }
}

/* Fills the write batch for a store that keeps all records in main. */
static void fill_plain(void *ctx, const struct kl_batch *batch, leveldb_writebatch_t *wb)
{
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        fill_one(ctx, wb, op, key, value);
    }
}

static void fill_main(void *ctx, const struct kl_batch *batch, leveldb_writebatch_t *wb)
{
    const struct parts *p = ctx;
    struct kl_bytes greatest = kl_buf_bytes(&p->s->greatest);
    uint8_t buf[NOTE_MAX + KEY_MAX];
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    if (p->fresh != 0) {
        put(wb, needs_key(), p->greatest);
    }
    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        struct kl_bytes note;

        if (is_fresh(op, key, &greatest)) {
            continue;
        }
        fill_one(p->s, wb, op, key, value);
        if (!is_large(key) || !p->notes) {
            continue;
        }
        note = gone_key(key, buf);
        if (op == KL_BATCH_PUT) {
            leveldb_writebatch_delete(wb, chars(note), note.len);
        } else {
            put(wb, note, kl_bytes_of(NULL, 0));
        }
    }
}

/* Deletes the records in "versions" whose batch never reached main, because of a full disk or a
 * crash. The batch is either written again or never took effect. */
static enum kl_status remove_rest(struct store *s)
{
    static const uint8_t first[] = {KL_STORE_LARGE};
    static const uint8_t last[] = {KL_STORE_LARGE + 1};
    static const struct kl_bytes none = {(const uint8_t *)"", 0};
    struct level *beside = atomic_load(&s->versions);
    struct kl_bytes from =
        s->greatest.len == 0 ? kl_bytes_of(first, sizeof first) : kl_buf_bytes(&s->greatest);
    struct kl_kv_snap *snap = kl_level_snap_new(&beside->kv);
    struct kl_batch keys;
    struct cursor c;
    enum kl_status st;

    if (snap == NULL) {
        return KL_NO_MEMORY;
    }
    kl_batch_init(&keys, KL_BATCH_MAX);
    kl_cursor_open(&c, beside, snap, none, from, kl_bytes_of(last, sizeof last));
    for (; c.key.ptr != NULL; kl_cursor_next(&c)) {
        if (kl_bytes_cmp(c.key, kl_buf_bytes(&s->greatest)) > 0) {
            kl_batch_del(&keys, c.key);
        }
    }
    st = kl_cursor_close(&c);
    kl_level_snap_free(&beside->kv, snap);
    if (st == KL_OK && keys.count != 0) {
        st = kl_store_versions_written(s, kl_kv_write(&beside->kv, &keys, false));
    }
    kl_batch_done(&keys);
    return st;
}

/* Writes the batch's new large records to "versions". */
static enum kl_status write_fresh(struct store *s, const struct kl_batch *batch, struct parts *p)
{
    /* Check main first, or every attempt that it refuses would use up space in "versions". */
    enum kl_status st = kl_level_ready(s->main);

    if (st == KL_OK && atomic_load(&s->versions) == NULL) {
        st = versions_open(s, NULL, 0);
    }
    if (st == KL_OK && atomic_load(&s->refused)) {
        st = remove_rest(s);
        atomic_store(&s->refused, st != KL_OK);
    }
    return st != KL_OK
               ? st
               : kl_store_versions_written(
                     s, kl_level_write(atomic_load(&s->versions), batch, fill_versions, p, false));
}

static enum kl_status write_both(struct store *s, const struct kl_batch *batch, bool sync)
{
    struct parts p = {.s = s};
    enum kl_status st = look_through(&p, batch);

    if (st == KL_OK && p.fresh != 0) {
        st = write_fresh(s, batch, &p);
    }
    if (st != KL_OK) {
        return st;
    }
    p.notes = atomic_load(&s->versions) != NULL;
    if (p.hiding) {
        atomic_store(&s->hiding, true);
    }
    if (p.removes && p.notes) {
        atomic_store(&s->gone, true);
    }
    st = kl_level_write(s->main, batch, fill_main, &p, sync);
    if (st == KL_NO_SPACE && p.fresh != 0) {
        atomic_store(&s->refused, true); /* only KL_NO_SPACE guarantees that main lacks the batch */
    }
    if (st == KL_OK && p.fresh != 0) {
        s->fresh_n += p.fresh;
        s->fresh_bytes += p.fresh_bytes;
        kl_buf_clear(&s->greatest);
        /* cannot fail: the buffer is preallocated */
        st = kl_buf_put(&s->greatest, p.greatest.ptr, p.greatest.len);
    }
    return st;
}

static enum kl_status store_write(struct kl_kv *kv, const struct kl_batch *batch, bool sync)
{
    struct store *s = store_of(kv);
    struct level *beside = atomic_load(&s->versions);
    enum kl_status st = kl_batch_status(batch);

    if (s->staged && !kl_leveldb_room_for(s->main->dir, KL_STORE_HEADROOM + batch->ops.len)) {
        return KL_NO_SPACE;
    }
    if (!kv->hurries) {
        kl_background_written(s->main->background, batch->ops.len, kv->clock);
    }
    if (!kv->hurries && beside != NULL) {
        kl_background_written(beside->background, batch->ops.len, kv->clock);
    }
    if (st == KL_OK) {
        (void)pthread_mutex_lock(&s->writing);
        st = s->separate ? write_both(s, batch, sync)
                         : kl_level_write(s->main, batch, fill_plain, s, sync);
        (void)pthread_mutex_unlock(&s->writing);
    }
    return st;
}

/* ---- removing deleted records from "versions" ---- */

enum kl_status kl_store_notes(struct store *s, struct kl_bytes prefix, struct kl_bytes from,
                              struct kl_bytes to, size_t max, struct kl_batch *keys)
{
    struct kl_kv_snap *snap = kl_level_snap_new(&s->main->kv);
    struct cursor c;
    enum kl_status st;

    if (snap == NULL) {
        return KL_NO_MEMORY;
    }
    kl_cursor_open(&c, s->main, snap, prefix, from, to);
    for (; c.key.ptr != NULL && keys->count < max; kl_cursor_next(&c)) {
        kl_batch_del(keys, c.key);
    }
    st = kl_cursor_close(&c);
    kl_level_snap_free(&s->main->kv, snap);
    return st == KL_OK ? kl_batch_status(keys) : st;
}

/* Adds to `keys` a deletion for each of up to `max` tombstoned keys below `to`. */
static enum kl_status list_gone(struct store *s, struct kl_bytes to, size_t max,
                                struct kl_batch *keys)
{
    static const uint8_t first[] = {KL_STORE_LARGE};

    return kl_store_notes(s, kl_bytes_of(KL_STORE_GONE, GONE_LEN), kl_bytes_of(first, sizeof first),
                          to, max, keys);
}

/* Updates s->gone to say whether any tombstone remains. The caller holds `writing`. */
static enum kl_status look_for_gone(struct store *s)
{
    static const uint8_t end[] = {KL_STORE_LARGE + 1};
    struct kl_batch keys;
    enum kl_status st;

    kl_batch_init(&keys, 2 * KEY_MAX);
    st = list_gone(s, kl_bytes_of(end, sizeof end), 1, &keys);
    if (st == KL_OK) {
        atomic_store(&s->gone, keys.count != 0);
    }
    kl_batch_done(&keys);
    return st;
}

/* Deletes `keys` from "versions", syncs it, and then deletes their tombstones (`notes`) from main.
 * The tombstones and a greater key must already be durable in main. */
static enum kl_status take_out_step(struct store *s, const struct kl_batch *keys,
                                    const struct kl_batch *notes)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&s->writing);
    st = kl_store_versions_written(s, kl_kv_write(&atomic_load(&s->versions)->kv, keys, false));
    (void)pthread_mutex_unlock(&s->writing);
    if (st == KL_OK && !sync_versions(s)) {
        st = KL_IO;
    }
    if (st == KL_OK) {
        (void)pthread_mutex_lock(&s->writing);
        st = kl_kv_write(&s->main->kv, notes, false);
        (void)pthread_mutex_unlock(&s->writing);
    }
    return st;
}

enum kl_status kl_store_take_out(struct store *s, const struct kl_batch *all)
{
    uint8_t buf[NOTE_MAX + KEY_MAX];
    struct kl_batch keys;
    struct kl_batch notes;
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    enum kl_status st = KL_OK;
    size_t pos = 0;
    bool more = true;

    kl_batch_init(&keys, (size_t)KL_STORE_REMOVED_STEP * (KEY_MAX + 16));
    kl_batch_init(&notes, (size_t)KL_STORE_REMOVED_STEP * (GONE_LEN + KEY_MAX + 16));
    while (st == KL_OK && more) {
        kl_batch_clear(&keys);
        kl_batch_clear(&notes);
        while (keys.count < KL_STORE_REMOVED_STEP &&
               (more = kl_batch_next(all, &pos, &op, &key, &value))) {
            kl_batch_del(&keys, key);
            kl_batch_del(&notes, gone_key(key, buf));
        }
        if (keys.count != 0) {
            st = take_out_step(s, &keys, &notes);
        }
    }
    kl_batch_done(&keys);
    kl_batch_done(&notes);
    if (st == KL_OK) {
        (void)pthread_mutex_lock(&s->writing);
        st = look_for_gone(s);
        (void)pthread_mutex_unlock(&s->writing);
    }
    return st;
}

/* ---- reclaiming the space of deleted records ---- */

/* Returns true if a range of "versions" with n deleted records is worth compacting: they make up at
 * least a quarter of it and KL_STORE_MERGE_MIN bytes, and the range is small enough to compact
 * quickly. */
static bool is_worth_it(struct store *s, struct kl_bytes first, struct kl_bytes last, uint64_t n)
{
    struct level *l = atomic_load(&s->versions);
    const char *from = chars(first);
    const char *to = chars(last);
    uint64_t size = 0;
    uint64_t mean;

    if (kl_level_enter(l) != KL_OK) {
        return false;
    }
    leveldb_approximate_sizes(l->db, 1, &from, &first.len, &to, &last.len, &size);
    kl_level_leave(l);
    (void)pthread_mutex_lock(&s->writing);
    mean = s->fresh_n == 0 ? 1024 : s->fresh_bytes / s->fresh_n;
    (void)pthread_mutex_unlock(&s->writing);
    return size <= KL_STORE_MERGE_MAX && n * mean >= size / 4 && n * mean >= KL_STORE_MERGE_MIN &&
           kl_level_merge_fits(l, first, last);
}

static enum kl_status keep_key(struct kl_buf *to, struct kl_bytes key)
{
    kl_buf_clear(to);
    return kl_buf_put(to, key.ptr, key.len);
}

/* Compacts "versions" where worthwhile, after the sorted `keys` were deleted from it. */
static enum kl_status give_back(struct store *s, const struct kl_batch *keys)
{
    struct removed *r = &s->removed;
    struct kl_bytes first = {NULL, 0};
    struct kl_bytes key = {NULL, 0};
    struct kl_bytes value;
    enum kl_batch_op op;
    enum kl_status st = KL_OK;
    size_t pos = 0;

    while (kl_batch_next(keys, &pos, &op, &key, &value)) {
        first = first.ptr == NULL ? key : first;
    }
    if (r->n == 0 || kl_bytes_cmp(first, kl_buf_bytes(&r->first)) < 0) {
        st = keep_key(&r->first, first);
    }
    if (st == KL_OK && (r->n == 0 || kl_bytes_cmp(key, kl_buf_bytes(&r->last)) > 0)) {
        st = keep_key(&r->last, key);
    }
    r->n += keys->count;
    if (st == KL_OK && is_worth_it(s, kl_buf_bytes(&r->first), kl_buf_bytes(&r->last), r->n)) {
        r->n = 0;
        return kl_kv_compact(&atomic_load(&s->versions)->kv, kl_buf_bytes(&r->first),
                             kl_buf_bytes(&r->last));
    }
    if (st == KL_OK && is_worth_it(s, first, key, keys->count)) {
        return kl_kv_compact(&atomic_load(&s->versions)->kv, first, key);
    }
    return st;
}

/* ---- flush ---- */

bool kl_store_end_epoch(struct store *s)
{
    enum { STEP_MS = 5, PATIENCE_MS = 100 };
    const unsigned epoch = atomic_load(&s->epoch);

    if (atomic_load(&s->snapshots[1 - epoch]) != 0) {
        return false; /* snapshots of the epoch before this one are still open */
    }
    atomic_store(&s->epoch, 1 - epoch);
    s->epochs++;
    for (int waited = 0; atomic_load(&s->snapshots[epoch]) != 0; waited += STEP_MS) {
        struct timeval step = {.tv_usec = STEP_MS * 1000};

        if (waited >= PATIENCE_MS) {
            return false;
        }
        (void)select(0, NULL, NULL, NULL, &step);
    }
    return true;
}

/* Lists the records that may be deleted from "versions" once main's current state is durable. */
static enum kl_status list_removable(struct store *s, struct kl_batch *keys)
{
    struct kl_buf greatest = KL_BUF(KEY_MAX);
    enum kl_status st;

    if (!atomic_load(&s->gone) || atomic_load(&s->versions) == NULL) {
        return KL_OK;
    }
    st = kl_store_needs(s, NULL, &greatest);
    if (st == KL_OK && greatest.len != 0) {
        st = list_gone(s, kl_buf_bytes(&greatest), KL_STORE_REMOVED_MAX, keys);
        kl_level_merge_trim(atomic_load(&s->versions), keys);
    }
    kl_buf_wipe(&greatest);
    return st;
}

static enum kl_status store_flush(struct kl_kv *kv)
{
    struct store *s = store_of(kv);
    struct kl_batch keys;
    enum kl_status st;

    (void)pthread_mutex_lock(&s->flushing);
    kl_batch_init(&keys, (size_t)KL_STORE_REMOVED_MAX * (KEY_MAX + 16));
    st = list_removable(s, &keys);
    if (st != KL_OK && st != KL_CORRUPT) {
        /* leave them for the next flush; flushing main reports any real error */
        kl_batch_clear(&keys);
        st = KL_OK;
    }
    if (st == KL_OK) {
        st = kl_kv_flush(&s->main->kv);
    }
    if (st == KL_OK && keys.count != 0 && kl_store_end_epoch(s)) {
        st = kl_store_take_out(s, &keys);
        if (st == KL_OK) {
            st = give_back(s, &keys);
        }
        st = st == KL_NO_SPACE || st == KL_NO_MEMORY ? KL_OK : st; /* the next flush tries again */
    }
    kl_batch_done(&keys);
    (void)pthread_mutex_unlock(&s->flushing);
    return st;
}

static enum kl_status store_compact(struct kl_kv *kv, struct kl_bytes from, struct kl_bytes to)
{
    struct store *s = store_of(kv);
    struct level *beside = atomic_load(&s->versions);
    enum kl_status st = kl_kv_compact(&s->main->kv, from, to);

    return st == KL_OK && beside != NULL ? kl_kv_compact(&beside->kv, from, to) : st;
}

/* ---- opening ---- */

/* Sets *out to the greatest large key in an instance, or empties it if there is none. */
static enum kl_status last_large(struct level *l, struct kl_buf *out)
{
    static const char end[] = {KL_STORE_LARGE + 1};
    struct kl_buf key = KL_BUF(SIZE_MAX / 2);
    enum kl_status st = kl_level_key_before(l, kl_bytes_of(end, sizeof end), &key);

    kl_buf_clear(out);
    if (st == KL_OK && is_large(kl_buf_bytes(&key))) {
        st = key.len > KEY_MAX ? KL_TOO_LARGE : kl_buf_put(out, key.ptr, key.len);
    }
    kl_buf_wipe(&key);
    return st;
}

/* Starts sending new large records to "versions". The caller holds `writing`. */
static enum kl_status begin(struct store *s)
{
    enum kl_status st = last_large(s->main, &s->greatest);

    if (st == KL_OK) {
        atomic_store(&s->hiding, s->greatest.len != 0);
        s->separate = true;
    }
    return st;
}

static enum kl_status store_separate(struct kl_kv *kv)
{
    struct store *s = store_of(kv);
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&s->writing);
    if (!s->separate) {
        st = begin(s);
    }
    (void)pthread_mutex_unlock(&s->writing);
    return st;
}

/* Checks that "versions", whose last key is `reached`, has every record that main references, and
 * deletes any beyond those. */
static enum kl_status join(struct store *s, struct kl_bytes reached, char *err, size_t err_len)
{
    struct kl_buf needs = KL_BUF(KEY_MAX);
    enum kl_status st = kl_store_needs(s, NULL, &needs);

    if (st != KL_OK || (needs.len == 0 && atomic_load(&s->versions) == NULL)) {
        return st; /* the store has only the main instance */
    }
    if (kl_bytes_cmp(kl_buf_bytes(&needs), reached) > 0) {
        (void)snprintf(err, err_len, "the store %s is corrupt (records are missing)", s->dir);
        st = KL_CORRUPT;
    }
    if (st == KL_OK) {
        st = begin(s);
    }
    if (st == KL_OK && needs.len != 0) {
        kl_buf_clear(&s->greatest);
        st = kl_buf_put(&s->greatest, needs.ptr, needs.len);
    }
    if (st == KL_OK) {
        st = look_for_gone(s);
    }
    if (st == KL_OK) {
        st = remove_rest(s);
        /* on a full disk, retry before the next write */
        atomic_store(&s->refused, st == KL_NO_SPACE);
        st = st == KL_NO_SPACE ? KL_OK : st;
    }
    kl_buf_wipe(&needs);
    return st;
}

static char *versions_dir(const char *dir)
{
    char path[PATH_MAX];

    return snprintf(path, sizeof path, "%s/versions", dir) < (int)sizeof path ? kl_strdup(path)
                                                                              : NULL;
}

static bool exists(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0;
}

/* Opens both instances. On success err describes any repair that was made. */
static enum kl_status open_both(struct store *s, const char *dir, char *err, size_t err_len)
{
    struct kl_level_bond bond = {.ctx = s, .sync = sync_versions};
    struct kl_buf last = KL_BUF(KEY_MAX);
    char repaired[KL_LEVELDB_WHY_MAX] = "";
    char current[PATH_MAX];
    const bool empty = snprintf(current, sizeof current, "%s/CURRENT", dir) < (int)sizeof current &&
                       !exists(current);
    enum kl_status st = KL_OK;

    /* A power failure cannot remove the whole "versions" directory, so if it is missing, nothing is
     * cut off main. */
    if (exists(s->dir)) {
        st = versions_open(s, err, err_len);
        (void)snprintf(repaired, sizeof repaired, "%s", st == KL_OK && err_len != 0 ? err : "");
        if (st == KL_OK) {
            st = last_large(atomic_load(&s->versions), &last);
        }
        bond.reached = last.len == 0 ? kl_bytes_of("", 0) : kl_buf_bytes(&last);
    }
    if (st == KL_OK) {
        st = kl_level_open(dir, s->cache, true, s->staged, &bond, &s->main, err, err_len);
    }
    if (st == KL_OK) {
        s->main->kv.fault = forward;
        s->main->kv.fault_ctx = s;
        s->main->owner = &s->kv;
        if (err_len != 0 && err[0] == 0) {
            (void)snprintf(err, err_len, "%s", repaired);
        }
        st = join(s, kl_buf_bytes(&last), err, err_len);
    }
    if (st == KL_OK) {
        st = empty ? kl_store_noted_set(s) : KL_OK;
        /* on a full disk the flag is set by a later rewrite (renew.c) */
        st = st == KL_NO_SPACE ? KL_OK : st;
    }
    kl_buf_wipe(&last);
    return st;
}

static void store_close(struct kl_kv *kv)
{
    struct store *s = store_of(kv);

    if (s->main != NULL) {
        kl_kv_close(&s->main->kv); /* close main first: its background work may sync "versions" */
    }
    if (atomic_load(&s->versions) != NULL) {
        kl_kv_close(&atomic_load(&s->versions)->kv);
    }
    leveldb_cache_destroy(s->cache);
    kl_buf_wipe(&s->greatest);
    kl_buf_wipe(&s->removed.first);
    kl_buf_wipe(&s->removed.last);
    kl_batch_done(&s->renewal.bounds);
    kl_buf_wipe(&s->renewal.from);
    (void)pthread_mutex_destroy(&s->flushing);
    (void)pthread_mutex_destroy(&s->writing);
    kl_free(s->dir);
    kl_free(s);
}

static enum kl_status store_open(const char *dir, size_t cache_bytes, bool staged,
                                 struct kl_kv **out, char *err, size_t err_len)
{
    static const struct kl_kv_ops ops = {
        .get = kl_store_get,
        .scan = kl_store_scan,
        .write = store_write,
        .flush = store_flush,
        .compact = store_compact,
        .snap_new = kl_store_snap_new,
        .snap_free = kl_store_snap_free,
        .close = store_close,
        .separate = store_separate,
        .owes = kl_store_owes,
        .shred_begin = kl_store_shred_begin,
        .shred = kl_store_shred,
        .tables = kl_store_tables,
        .verify = kl_store_verify,
    };
    struct store *s = kl_calloc(1, sizeof *s);
    uint8_t *room = NULL;
    enum kl_status st;

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->kv.ops = &ops;
    s->staged = staged;
    atomic_store(&s->hiding, true); /* assume so until begin() has checked */
    s->cache = leveldb_cache_create_lru(cache_bytes);
    s->greatest = KL_BUF(KEY_MAX);
    /* preallocate, so that storing a key never fails */
    st = kl_buf_grow(&s->greatest, KEY_MAX, &room);
    kl_buf_clear(&s->greatest);
    s->dir = versions_dir(dir);
    kl_batch_init(&s->renewal.bounds, KL_BATCH_MAX);
    s->renewal.from = KL_BUF(KEY_MAX);
    s->removed = (struct removed){.first = KL_BUF(KEY_MAX), .last = KL_BUF(KEY_MAX)};
    (void)pthread_mutex_init(&s->flushing, NULL);
    (void)pthread_mutex_init(&s->writing, NULL);
    st = s->dir == NULL ? KL_NO_MEMORY : st;
    if (st == KL_OK) {
        st = open_both(s, dir, err, err_len);
    }
    if (st != KL_OK) {
        store_close(&s->kv);
        return st;
    }
    *out = &s->kv;
    return KL_OK;
}

enum kl_status kl_kv_leveldb_open(const char *dir, size_t cache_bytes, struct kl_kv **out,
                                  char *err, size_t err_len)
{
    return store_open(dir, cache_bytes, false, out, err, err_len);
}

enum kl_status kl_kv_leveldb_open_staged(const char *dir, size_t cache_bytes, struct kl_kv **out,
                                         char *err, size_t err_len)
{
    return store_open(dir, cache_bytes, true, out, err, err_len);
}

void kl_kv_leveldb_drop_reserve(const char *dir)
{
    char *versions = versions_dir(dir);

    kl_leveldb_ballast_drop(dir);
    if (versions != NULL) {
        kl_leveldb_ballast_drop(versions);
    }
    kl_free(versions);
}

enum kl_status kl_kv_leveldb_destroy(const char *dir)
{
    char *versions = versions_dir(dir);
    enum kl_status st = versions == NULL ? KL_NO_MEMORY : KL_OK;

    if (st == KL_OK && exists(versions)) {
        st = kl_level_destroy(versions);
    }
    kl_free(versions);
    return st == KL_OK ? kl_level_destroy(dir) : st;
}
