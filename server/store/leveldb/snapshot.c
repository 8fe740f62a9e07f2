/*
 * Implements snapshots that LevelDB's compactions never see, to avoid a LevelDB bug.
 *
 * A compaction keeps several versions of a key for an open LevelDB snapshot, and may end a table
 * between a deletion and the record that it hides. LevelDB 1.23 can later compact the first table
 * without the second. It then drops the deletion, and the record reappears (fixed upstream in
 * 13e3c4e).
 *
 * A snapshot starts as a LevelDB snapshot, which is cheap and lets reads use the bloom filters.
 * Before each background job, every open snapshot is detached: it is replaced by iterators, which
 * preserve the same state by holding its files and which compactions ignore. A snapshot created
 * after that is harmless to the job, because it is newer than everything in the tables that the job
 * can compact.
 *
 * A detached snapshot cannot create more iterators, so its readers share two: one for gets and one
 * for scans.
 */
#include "server/store/leveldb/impl.h"

#include "common/alloc.h"

enum { GAPS_MAX = 1024 };

/* A key range, excluding both bounds, in which the snapshot has no record. */
struct gap {
    struct kl_bytes after;  /* ptr is NULL if the gap begins before the first key */
    struct kl_bytes before; /* ptr is NULL if the gap extends past the last key */
    uint8_t bytes[];
};

/* ---- creating and detaching ---- */

struct kl_kv_snap *kl_level_snap_new(struct kl_kv *kv)
{
    struct level *l = level_of(kv);
    struct kl_kv_snap *snap = kl_calloc(1, sizeof *snap);

    /* The snapshot counts as a user of the instance until it is freed. */
    if (snap == NULL || kl_level_enter(l) != KL_OK) {
        kl_free(snap);
        return NULL;
    }
    (void)pthread_mutex_init(&snap->lock, NULL);
    snap->now = l->recent == NULL ? 0 : kl_recent_now(l->recent);
    (void)pthread_mutex_lock(&l->attaching);
    snap->snapshot = leveldb_create_snapshot(l->db);
    snap->get = kl_level_read_options(snap->snapshot, true);
    snap->next = l->attached;
    if (snap->next != NULL) {
        snap->next->previous = snap;
    }
    l->attached = snap;
    (void)pthread_mutex_unlock(&l->attaching);
    return snap;
}

/* Creates an iterator for scans, which leaves the block cache alone. The snapshot is attached. */
static leveldb_iterator_t *scan_iterator(struct level *l, const struct kl_kv_snap *snap)
{
    leveldb_readoptions_t *options = kl_level_read_options(snap->snapshot, false);
    /* the iterator copies the options */
    leveldb_iterator_t *it = leveldb_create_iterator(l->db, options);

    leveldb_readoptions_destroy(options);
    return it;
}

/* Releases the LevelDB snapshot. The caller holds `attaching`. */
static void release(struct level *l, struct kl_kv_snap *snap)
{
    if (snap->next != NULL) {
        snap->next->previous = snap->previous;
    }
    *(snap->previous == NULL ? &l->attached : &snap->previous->next) = snap->next;
    leveldb_readoptions_destroy(snap->get);
    leveldb_release_snapshot(l->db, snap->snapshot);
    snap->get = NULL;
    snap->snapshot = NULL;
}

void kl_level_detach_snapshots(struct level *l)
{
    (void)pthread_mutex_lock(&l->attaching);
    while (l->attached != NULL) {
        struct kl_kv_snap *snap = l->attached;

        (void)pthread_mutex_lock(&snap->lock);
        snap->records = leveldb_create_iterator(l->db, snap->get);
        snap->scans = scan_iterator(l, snap);
        release(l, snap);
        (void)pthread_mutex_unlock(&snap->lock);
    }
    (void)pthread_mutex_unlock(&l->attaching);
}

static void forget_gaps(struct kl_kv_snap *snap)
{
    while (snap->gaps_n != 0) {
        kl_free(snap->gaps[--snap->gaps_n]);
    }
}

void kl_level_snap_free(struct kl_kv *kv, struct kl_kv_snap *snap)
{
    struct level *l = level_of(kv);

    (void)pthread_mutex_lock(&l->attaching);
    if (snap->snapshot != NULL) {
        release(l, snap);
    }
    (void)pthread_mutex_unlock(&l->attaching);
    if (snap->records != NULL) {
        leveldb_iter_destroy(snap->records);
        leveldb_iter_destroy(snap->scans);
    }
    kl_level_leave(l);
    forget_gaps(snap);
    kl_free((void *)snap->gaps);
    (void)pthread_mutex_destroy(&snap->lock);
    kl_free(snap);
}

/* ---- single records; the snapshot's lock is held ---- */

static struct kl_bytes key_at(const leveldb_iterator_t *it)
{
    struct kl_bytes key = {NULL, 0};

    if (leveldb_iter_valid(it)) {
        key.ptr = (const uint8_t *)leveldb_iter_key(it, &key.len);
    }
    return key;
}

static struct kl_bytes value_at(const leveldb_iterator_t *it)
{
    struct kl_bytes value;

    value.ptr = (const uint8_t *)leveldb_iter_value(it, &value.len);
    return value;
}

/* Returns the position of the first known gap that ends after the key. */
static size_t find_gap(const struct kl_kv_snap *snap, struct kl_bytes key)
{
    size_t low = 0;
    size_t high = snap->gaps_n;

    while (low < high) {
        const size_t middle = (low + high) / 2;
        const struct kl_bytes before = snap->gaps[middle]->before;

        if (before.ptr != NULL && kl_bytes_cmp(before, key) <= 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static struct kl_bytes copy_to(uint8_t *to, struct kl_bytes key)
{
    if (key.ptr == NULL) {
        return key;
    }
    memcpy(to, key.ptr, key.len);
    return kl_bytes_of(to, key.len);
}

/*
 * Records the gap before the iterator's position as gaps[at]. A seek for a missing key steps over
 * all deletions up to the next record. Without this cache, a backup after a mass purge would step
 * over them again for each object.
 */
static void remember_gap(struct kl_kv_snap *snap, size_t at)
{
    const struct kl_bytes before = key_at(snap->records);
    struct gap *gap = NULL;
    struct kl_bytes after;

    if (snap->gaps == NULL) {
        snap->gaps = (struct gap **)kl_calloc(GAPS_MAX, sizeof(struct gap *));
    }
    if (snap->gaps != NULL && before.len <= KL_LEVEL_KEY_MAX) {
        gap = kl_calloc(1, sizeof *gap + before.len + KL_LEVEL_KEY_MAX);
    }
    if (gap == NULL) {
        return;
    }
    gap->before = copy_to(gap->bytes, before);
    if (before.ptr != NULL) {
        leveldb_iter_prev(snap->records);
    } else {
        leveldb_iter_seek_to_last(snap->records);
    }
    after = key_at(snap->records);
    if (after.len > KL_LEVEL_KEY_MAX) {
        kl_free(gap);
        return;
    }
    gap->after = copy_to(gap->bytes + gap->before.len, after);
    if (snap->gaps_n == GAPS_MAX) {
        forget_gaps(snap);
        at = 0;
    }
    memmove((void *)&snap->gaps[at + 1], (void *)&snap->gaps[at],
            (snap->gaps_n++ - at) * sizeof(struct gap *));
    snap->gaps[at] = gap;
}

enum kl_status kl_level_get_detached(struct kl_kv_snap *snap, struct kl_bytes key,
                                     struct kl_buf *out, char **err)
{
    const size_t at = find_gap(snap, key);
    enum kl_status st = KL_NOT_FOUND;

    if (at == snap->gaps_n ||
        (snap->gaps[at]->after.ptr != NULL && kl_bytes_cmp(key, snap->gaps[at]->after) <= 0)) {
        leveldb_iter_seek(snap->records, chars(key), key.len);
        if (leveldb_iter_valid(snap->records) && kl_bytes_eq(key_at(snap->records), key)) {
            const struct kl_bytes value = value_at(snap->records);

            kl_buf_clear(out);
            st = kl_buf_put(out, value.ptr, value.len);
        } else {
            remember_gap(snap, at);
        }
    }
    /* An iterator skips unreadable data, but its error is permanent, so a false gap caused by that
     * is never trusted. */
    leveldb_iter_get_error(snap->records, err);
    return st;
}

/* ---- scans ---- */

/* Makes the LevelDB iterator's record the scan's current one. It is copied if other scans share
 * that iterator. */
static void take_record(struct kl_level_iter *it, const leveldb_iterator_t *from)
{
    it->valid = leveldb_iter_valid(from) != 0;
    if (it->valid) {
        it->key = key_at(from);
        it->value = value_at(from);
    }
    if (it->own != NULL) {
        return;
    }
    it->snap->scanner = it;
    if (it->valid) {
        kl_buf_clear(&it->copy);
        it->st = kl_buf_put(&it->copy, it->key.ptr, it->key.len);
        it->st = it->st == KL_OK ? kl_buf_put(&it->copy, it->value.ptr, it->value.len) : it->st;
        it->valid = it->st == KL_OK;
    }
    if (it->valid && it->copy.ptr != NULL) {
        it->key.ptr = it->copy.ptr;
        it->value.ptr = it->copy.ptr + it->key.len;
    }
}

void kl_level_iter_begin(struct kl_level_iter *it, struct level *l, struct kl_kv_snap *snap)
{
    *it = (struct kl_level_iter){.level = l, .snap = snap, .copy = KL_BUF(SIZE_MAX / 2)};
    if (snap == NULL) {
        it->st = kl_level_enter(l);
        it->own = it->st == KL_OK ? leveldb_create_iterator(l->db, l->range) : NULL;
    } else {
        (void)pthread_mutex_lock(&snap->lock);
        it->own = snap->snapshot != NULL ? scan_iterator(l, snap) : NULL;
        (void)pthread_mutex_unlock(&snap->lock);
    }
}

void kl_level_iter_seek(struct kl_level_iter *it, struct kl_bytes from)
{
    if (it->own != NULL) {
        leveldb_iter_seek(it->own, chars(from), from.len);
        take_record(it, it->own);
    } else if (it->snap != NULL) {
        (void)pthread_mutex_lock(&it->snap->lock);
        leveldb_iter_seek(it->snap->scans, chars(from), from.len);
        take_record(it, it->snap->scans);
        (void)pthread_mutex_unlock(&it->snap->lock);
    }
}

void kl_level_iter_open(struct kl_level_iter *it, struct level *l, struct kl_kv_snap *snap,
                        struct kl_bytes from)
{
    kl_level_iter_begin(it, l, snap);
    kl_level_iter_seek(it, from);
}

void kl_level_iter_next(struct kl_level_iter *it)
{
    struct kl_kv_snap *snap = it->snap;

    if (it->own != NULL) {
        leveldb_iter_next(it->own);
        take_record(it, it->own);
        return;
    }
    (void)pthread_mutex_lock(&snap->lock);
    if (snap->scanner != it) { /* Another scan has moved the shared iterator. */
        leveldb_iter_seek(snap->scans, chars(it->key), it->key.len);
    }
    if (leveldb_iter_valid(snap->scans)) { /* The iterator may be invalid after a read error. */
        leveldb_iter_next(snap->scans);
    }
    take_record(it, snap->scans);
    (void)pthread_mutex_unlock(&snap->lock);
}

/* Returns LevelDB's error message, which the caller frees, or NULL. */
static char *error_of(struct kl_level_iter *it)
{
    char *err = NULL;

    if (it->own != NULL) {
        leveldb_iter_get_error(it->own, &err);
    } else if (it->snap != NULL) {
        (void)pthread_mutex_lock(&it->snap->lock);
        leveldb_iter_get_error(it->snap->scans, &err);
        (void)pthread_mutex_unlock(&it->snap->lock);
    }
    return err;
}

bool kl_level_iter_failed(struct kl_level_iter *it)
{
    char *err = error_of(it);
    const bool failed = err != NULL || it->st != KL_OK;

    leveldb_free(err);
    return failed;
}

enum kl_status kl_level_iter_close(struct kl_level_iter *it)
{
    char *err = error_of(it);

    if (it->own != NULL) {
        leveldb_iter_destroy(it->own);
        if (it->snap == NULL) {
            kl_level_leave(it->level);
        }
    } else if (it->snap != NULL) {
        (void)pthread_mutex_lock(&it->snap->lock);
        it->snap->scanner = NULL;
        (void)pthread_mutex_unlock(&it->snap->lock);
    }
    kl_buf_wipe(&it->copy);
    return err == NULL ? it->st : kl_level_failed(it->level, err);
}
