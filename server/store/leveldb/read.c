/* Implements gets and scans on one LevelDB instance. */
#include "server/store/leveldb/files.h"
#include "server/store/leveldb/impl.h"

enum { HIDDEN_LEN = sizeof KL_LEVEL_HIDDEN - 1 };

/* Unreadable data was once acknowledged, so the fault callback is called. Writes can report it too,
 * because LevelDB returns the errors of background compactions to the next write. */
enum kl_status kl_level_failed(const struct level *l, char *err)
{
    enum kl_status st = kl_leveldb_status(err);

    if ((st == KL_CORRUPT || st == KL_IO) && l->kv.fault != NULL) {
        l->kv.fault(l->kv.fault_ctx, st, err);
    }
    leveldb_free(err);
    return st;
}

static enum kl_status look(struct level *l, const leveldb_readoptions_t *options,
                           struct kl_bytes key, struct kl_buf *out, char **err)
{
    size_t len = 0;
    char *value = leveldb_get(l->db, options, chars(key), key.len, &len, err);
    enum kl_status st;

    if (value == NULL) {
        return KL_NOT_FOUND;
    }
    kl_buf_clear(out);
    st = kl_buf_put(out, value, len);
    leveldb_free(value);
    return st;
}

enum kl_status kl_level_get_uncached(struct level *l, struct kl_kv_snap *snap, struct kl_bytes key,
                                     struct kl_buf *out)
{
    enum kl_status st = snap == NULL ? kl_level_enter(l) : KL_OK;
    char *err = NULL;

    if (st != KL_OK) {
        return st;
    }
    if (snap == NULL) {
        st = look(l, l->get, key, out, &err);
        kl_level_leave(l);
    } else {
        (void)pthread_mutex_lock(&snap->lock);
        st = snap->snapshot != NULL ? look(l, snap->get, key, out, &err)
                                    : kl_level_get_detached(snap, key, out, &err);
        (void)pthread_mutex_unlock(&snap->lock);
    }
    return err == NULL ? st : kl_level_failed(l, err);
}

static uint64_t now_of(const struct level *l, const struct kl_kv_snap *snap)
{
    return l->recent == NULL ? 0 : snap == NULL ? kl_recent_now(l->recent) : snap->now;
}

enum kl_status kl_level_get(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                            struct kl_buf *out)
{
    return kl_level_get_uncached(level_of(kv), snap, key, out);
}

enum kl_status kl_level_key_before(struct level *l, struct kl_bytes end, struct kl_buf *out)
{
    enum kl_status st = kl_level_enter(l);
    leveldb_iterator_t *it;
    char *err = NULL;

    if (st != KL_OK) {
        return st;
    }
    it = leveldb_create_iterator(l->db, l->range);
    leveldb_iter_seek(it, chars(end), end.len);
    if (leveldb_iter_valid(it)) {
        leveldb_iter_prev(it);
    } else {
        leveldb_iter_seek_to_last(it);
    }
    kl_buf_clear(out);
    if (leveldb_iter_valid(it)) {
        size_t len = 0;
        const char *key = leveldb_iter_key(it, &len);

        st = kl_buf_put(out, key, len);
    }
    leveldb_iter_get_error(it, &err);
    leveldb_iter_destroy(it);
    kl_level_leave(l);
    return err == NULL ? st : kl_level_failed(l, err);
}

/* A scan that jumps over known gaps and reports new ones (gaps.h). */
struct scan {
    struct kl_level_iter it;
    struct kl_bytes to;
    uint64_t now;
    uint64_t (*clock)(void); /* NULL if the scan does not use gaps */
    bool has_gap;
    struct kl_gap gap; /* the nearest known gap */
};

static bool is_past_end(const struct scan *s, struct kl_bytes key)
{
    return s->to.len != 0 && kl_bytes_cmp(key, s->to) >= 0;
}

/* Moves *at past the known gaps that contain it. Returns true if there were any. */
static bool jump_gaps(struct scan *s, struct kl_gap_key *at)
{
    bool jumped = false;

    while (s->has_gap && kl_bytes_cmp(kl_gap_bytes(&s->gap.from), kl_gap_bytes(at)) <= 0) {
        if (kl_bytes_cmp(kl_gap_bytes(at), kl_gap_bytes(&s->gap.to)) < 0) {
            *at = s->gap.to;
            jumped = true;
        }
        s->has_gap = kl_gaps_next(s->it.level->gaps, kl_gap_bytes(at), s->now, &s->gap);
    }
    return jumped;
}

/* Moves to the first record at `key` or, if `after` is set, past the current record, whose key that
 * is. Returns false if there is no such record or it is known to lie past the end of the scan. */
static bool advance(struct scan *s, struct kl_bytes key, bool after)
{
    struct kl_gap_key from;
    struct kl_gap_key at;
    const bool watched =
        s->clock != NULL && kl_gap_key_set(&from, key, after) && kl_gap_key_set(&at, key, after);
    const bool jumped = watched && jump_gaps(s, &at);
    uint64_t start_us;
    uint64_t cost_us;

    if (jumped && is_past_end(s, kl_gap_bytes(&at))) {
        return false;
    }
    start_us = watched ? s->clock() : 0;
    if (after && !jumped) {
        kl_level_iter_next(&s->it);
    } else {
        kl_level_iter_seek(&s->it, jumped ? kl_gap_bytes(&at) : key);
    }
    cost_us = watched ? s->clock() - start_us : 0;
    if (cost_us >= KL_GAP_COST_MIN && !kl_level_iter_failed(&s->it)) {
        const struct kl_bytes found = s->it.valid ? s->it.key : kl_bytes_of(NULL, 0);

        if (!s->it.valid || kl_bytes_cmp(found, kl_gap_bytes(&at)) > 0) {
            kl_gaps_note(s->it.level->gaps, kl_gap_bytes(&from), found, s->now, cost_us);
        }
    }
    return s->it.valid;
}

enum kl_status kl_level_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                             struct kl_bytes to, kl_scan_fn fn, void *arg)
{
    struct level *l = level_of(kv);
    struct scan s = {
        .to = to, .now = now_of(l, snap), .clock = l->owner == NULL ? NULL : l->owner->clock};

    kl_level_iter_begin(&s.it, l, snap);
    s.has_gap = s.clock != NULL && kl_gaps_next(l->gaps, from, s.now, &s.gap);
    for (bool more = advance(&s, from, false); more; more = advance(&s, s.it.key, true)) {
        const struct kl_bytes key = s.it.key;

        if (is_past_end(&s, key) ||
            (key.len >= HIDDEN_LEN && memcmp(key.ptr, KL_LEVEL_HIDDEN, HIDDEN_LEN) == 0) ||
            !fn(arg, key, s.it.value)) {
            break;
        }
    }
    return kl_level_iter_close(&s.it);
}

leveldb_readoptions_t *kl_level_read_options(const leveldb_snapshot_t *snapshot, bool fill_cache)
{
    leveldb_readoptions_t *o = leveldb_readoptions_create();

    leveldb_readoptions_set_verify_checksums(o, 1);
    leveldb_readoptions_set_fill_cache(o, fill_cache);
    leveldb_readoptions_set_snapshot(o, snapshot);
    return o;
}
