/* Implements gets, snapshots and scans across the two instances of a store (see separate.c). */
#include "server/store/leveldb/separate_impl.h"

#include "common/alloc.h"

/* ---- reading single records ---- */

/* Returns KL_NOT_FOUND if the key is above the greatest one that main references, since main then
 * refused its batch. */
static enum kl_status check_refused(struct store *s, struct kl_bytes key)
{
    struct kl_buf needs = KL_BUF(KEY_MAX);
    enum kl_status st = kl_store_needs(s, NULL, &needs);

    if (st == KL_OK && kl_bytes_cmp(key, kl_buf_bytes(&needs)) > 0) {
        st = KL_NOT_FOUND;
    }
    kl_buf_wipe(&needs);
    return st;
}

static enum kl_status get_uncached(struct store *s, struct kl_kv_snap *snap, struct kl_bytes key,
                                   struct kl_buf *out)
{
    struct level *beside = atomic_load(&s->versions);
    bool separate = beside != NULL && is_large(key) && key.len <= KEY_MAX;
    uint8_t buf[NOTE_MAX + KEY_MAX];
    enum kl_status st = KL_NOT_FOUND;

    if (!separate || (snap == NULL ? atomic_load(&s->hiding) : snap->hiding)) {
        st = kl_level_get_uncached(s->main, snap, key, out);
    }
    if (!separate || st != KL_NOT_FOUND) {
        return st;
    }
    if (snap == NULL ? atomic_load(&s->gone) : snap->gone) {
        st = kl_level_get_uncached(s->main, snap, gone_key(key, buf), out);
        if (st != KL_NOT_FOUND) {
            return st == KL_OK ? KL_NOT_FOUND : st;
        }
    }
    if (atomic_load(&s->refused)) {
        st = check_refused(s, key);
        if (st != KL_OK) {
            return st;
        }
    }
    /* no snapshot is needed: records in "versions" are immutable */
    return kl_level_get_uncached(beside, NULL, key, out);
}

/* The cache of main serves both instances. A batch takes effect only when it is written to main,
 * whose cache then sees all of its keys. */
enum kl_status kl_store_get(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                            struct kl_buf *out)
{
    struct store *s = store_of(kv);
    struct kl_recent *recent = s->main->recent;
    const uint64_t now = snap == NULL ? kl_recent_now(recent) : snap->now;
    const enum kl_recent_state state = kl_recent_get(recent, key, now, out);
    enum kl_status st;

    if (state != KL_RECENT_UNKNOWN) {
        return state == KL_RECENT_PRESENT ? KL_OK : KL_NOT_FOUND;
    }
    st = get_uncached(s, snap, key, out);
    if (st == KL_OK) {
        kl_recent_keep(recent, key, kl_buf_bytes(out), now);
    } else if (st == KL_NOT_FOUND) {
        kl_recent_keep_absent(recent, key, now);
    }
    return st;
}

/* ---- snapshots ---- */

static unsigned epoch_enter(struct store *s)
{
    for (;;) {
        unsigned epoch = atomic_load(&s->epoch);

        atomic_fetch_add(&s->snapshots[epoch], 1);
        if (atomic_load(&s->epoch) == epoch) {
            return epoch;
        }
        atomic_fetch_sub(&s->snapshots[epoch], 1); /* a new epoch began meanwhile; retry */
    }
}

/* A snapshot of main is sufficient, because "versions" keeps every record that an open snapshot
 * references. */
struct kl_kv_snap *kl_store_snap_new(struct kl_kv *kv)
{
    struct store *s = store_of(kv);
    unsigned epoch = epoch_enter(s);
    struct kl_kv_snap *snap = kl_level_snap_new(&s->main->kv);

    if (snap == NULL) {
        atomic_fetch_sub(&s->snapshots[epoch], 1);
        return NULL;
    }
    snap->epoch = epoch;
    snap->hiding = atomic_load(&s->hiding);
    snap->gone = atomic_load(&s->gone);
    return snap;
}

void kl_store_snap_free(struct kl_kv *kv, struct kl_kv_snap *snap)
{
    struct store *s = store_of(kv);
    unsigned epoch = snap->epoch;

    kl_level_snap_free(&s->main->kv, snap);
    atomic_fetch_sub(&s->snapshots[epoch], 1);
}

/* ---- scans ---- */

static void cursor_look(struct cursor *c)
{
    struct kl_bytes key = c->it.key;

    c->key = (struct kl_bytes){NULL, 0};
    if (!c->it.valid) {
        return;
    }
    if (key.len < c->prefix.len || memcmp(key.ptr, c->prefix.ptr, c->prefix.len) != 0) {
        return;
    }
    key = kl_bytes_of(key.ptr + c->prefix.len, key.len - c->prefix.len);
    if (kl_bytes_cmp(key, c->to) < 0) {
        c->key = key;
    }
}

void kl_cursor_next(struct cursor *c)
{
    kl_level_iter_next(&c->it);
    cursor_look(c);
}

void kl_cursor_open(struct cursor *c, struct level *level, struct kl_kv_snap *snap,
                    struct kl_bytes prefix, struct kl_bytes from, struct kl_bytes to)
{
    uint8_t buf[NOTE_MAX + KEY_MAX];
    size_t len = from.len < KEY_MAX ? from.len : KEY_MAX;

    *c = (struct cursor){.prefix = prefix, .to = to};
    if (prefix.len != 0) {
        memcpy(buf, prefix.ptr, prefix.len);
    }
    if (len != 0) {
        memcpy(buf + prefix.len, from.ptr, len);
    }
    kl_level_iter_open(&c->it, level, snap, kl_bytes_of(buf, prefix.len + len));
    cursor_look(c);
    while (c->key.ptr != NULL && kl_bytes_cmp(c->key, from) < 0) {
        kl_cursor_next(c); /* needed if `from` was truncated to KEY_MAX */
    }
}

enum kl_status kl_cursor_close(struct cursor *c)
{
    return kl_level_iter_close(&c->it);
}

/* Wraps a scan callback and records whether it has ended the scan. */
struct listener {
    kl_scan_fn fn;
    void *arg;
    bool ended;
};

static bool listen(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct listener *l = arg;

    l->ended = !l->fn(l->arg, key, value);
    return !l->ended;
}

static bool tell(struct listener *l, const struct cursor *c)
{
    return listen(l, c->key, c->it.value);
}

enum kl_status kl_store_needs(struct store *s, struct kl_kv_snap *snap, struct kl_buf *out)
{
    enum kl_status st = kl_level_get_uncached(s->main, snap, needs_key(), out);

    if (st == KL_NOT_FOUND) {
        kl_buf_clear(out);
        st = KL_OK;
    }
    return st;
}

/* Scans the large records in [from, to), merging both instances. Both bounds lie within the large
 * keys. */
static enum kl_status scan_large(struct store *s, struct kl_kv_snap *snap, struct kl_bytes from,
                                 struct kl_bytes to, struct listener *l)
{
    static const struct kl_bytes none = {(const uint8_t *)"", 0};
    struct kl_buf needs = KL_BUF(KEY_MAX);
    struct cursor main;
    struct cursor beside;
    struct cursor gone;
    struct kl_bytes greatest;
    enum kl_status st = kl_store_needs(s, snap, &needs);
    enum kl_status closed[3];

    if (st != KL_OK) {
        return st;
    }
    greatest = kl_buf_bytes(&needs);
    kl_cursor_open(&main, s->main, snap, none, from, to);
    kl_cursor_open(&gone, s->main, snap, kl_bytes_of(KL_STORE_GONE, GONE_LEN), from, to);
    kl_cursor_open(&beside, atomic_load(&s->versions), NULL, none, from, to);
    while (!l->ended && (main.key.ptr != NULL || beside.key.ptr != NULL)) {
        int order = main.key.ptr == NULL     ? 1
                    : beside.key.ptr == NULL ? -1
                                             : kl_bytes_cmp(main.key, beside.key);

        if (order <= 0) {
            (void)tell(l, &main);
            kl_cursor_next(&main);
            if (order == 0) {
                kl_cursor_next(&beside);
            }
            continue;
        }
        if (kl_bytes_cmp(beside.key, greatest) > 0) {
            beside.key.ptr = NULL; /* this record's batch is not in the snapshot of main */
            continue;
        }
        while (gone.key.ptr != NULL && kl_bytes_cmp(gone.key, beside.key) < 0) {
            kl_cursor_next(&gone);
        }
        if (gone.key.ptr == NULL || !kl_bytes_eq(gone.key, beside.key)) {
            (void)tell(l, &beside);
        }
        kl_cursor_next(&beside);
    }
    closed[0] = kl_cursor_close(&main);
    closed[1] = kl_cursor_close(&gone);
    closed[2] = kl_cursor_close(&beside);
    kl_buf_wipe(&needs);
    for (size_t i = 0; i < 3 && st == KL_OK; i++) {
        st = closed[i];
    }
    return st;
}

static enum kl_status scan_parts(struct store *s, struct kl_kv_snap *snap, struct kl_bytes from,
                                 struct kl_bytes to, struct listener *l)
{
    static const uint8_t letters[] = {KL_STORE_LARGE, KL_STORE_LARGE + 1};
    const struct kl_bytes begin = kl_bytes_of(&letters[0], 1);
    const struct kl_bytes end = kl_bytes_of(&letters[1], 1);
    const bool open = to.len == 0;
    enum kl_status st = KL_OK;

    if (kl_bytes_cmp(from, begin) < 0) {
        st = kl_level_scan(&s->main->kv, snap, from,
                           open || kl_bytes_cmp(to, begin) > 0 ? begin : to, listen, l);
        from = begin;
    }
    if (st == KL_OK && !l->ended && kl_bytes_cmp(from, end) < 0 &&
        (open || kl_bytes_cmp(from, to) < 0)) {
        st = scan_large(s, snap, from, open || kl_bytes_cmp(to, end) > 0 ? end : to, l);
        from = end;
    }
    if (st == KL_OK && !l->ended && (open || kl_bytes_cmp(from, to) < 0)) {
        st = kl_level_scan(&s->main->kv, snap, from, to, listen, l);
    }
    return st;
}

/* Returns true if [from, to) contains no key of a large record. */
static bool is_apart(struct kl_bytes from, struct kl_bytes to)
{
    return (to.len != 0 && to.ptr[0] < KL_STORE_LARGE) ||
           (from.len != 0 && from.ptr[0] > KL_STORE_LARGE);
}

enum kl_status kl_store_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                             struct kl_bytes to, kl_scan_fn fn, void *arg)
{
    struct store *s = store_of(kv);
    struct listener l = {fn, arg, false};
    struct kl_kv_snap *own = NULL;
    enum kl_status st;

    if (is_apart(from, to) || atomic_load(&s->versions) == NULL) {
        return kl_level_scan(&s->main->kv, snap, from, to, fn, arg);
    }
    if (snap == NULL) {
        own = kl_store_snap_new(kv);
        if (own == NULL) {
            return KL_NO_MEMORY;
        }
    }
    st = scan_parts(s, snap == NULL ? own : snap, from, to, &l);
    if (own != NULL) {
        kl_store_snap_free(kv, own);
    }
    return st;
}
