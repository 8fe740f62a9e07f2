/*
 * Shreds deleted records: erases them from LevelDB's files.
 *
 * LevelDB drops a deleted record only when it compacts the record together with its deletion, which
 * may never happen. So each deletion of a secret key writes a shred note (KL_STORE_SHRED, the round
 * and the key) in the same batch. For each note of a round that has begun:
 *
 *   1. Wait until no snapshot that contains the record is open.
 *   2. Flush both instances, which moves the logs into tables and makes the deletions durable.
 *   3. Write the key again in its current state, deleted or with a newer value. The newest entry
 *      then lies above all older ones, even if the record and its deletion share a table that
 *      would otherwise never be compacted.
 *   4. Compact the tables around the key through all levels, leaving only the newest entry.
 *   5. Delete the note.
 *
 * Keys contain names, so at the end of a round the notes are compacted away too and the keys of
 * removed tables are scrubbed from the manifests.
 *
 * A deletion made after a round has begun belongs to the next round, even for the same key. The
 * caller must also erase the record from the Raft log (server/raft/group/shred.c), and the note
 * keeps that duty across a crash. renew.c handles deletions made by earlier releases.
 *
 * In "versions" a shredded record is deleted, except for the greatest, whose key main references.
 * That one is emptied, and deleted once a greater one exists.
 */
#include "server/store/leveldb/reserve.h"
#include "server/store/leveldb/separate_impl.h"

/* ---- rewriting keys ---- */

/* Adds the current value or absence of the next keys to `again`. The caller holds `writing`, so no
 * newer write can be overwritten. */
static enum kl_status look_again(struct level *l, const struct kl_batch *keys, size_t *pos,
                                 struct kl_batch *again)
{
    struct kl_buf value = KL_BUF(KL_RECORD_MAX + KEY_MAX);
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    enum kl_status st = KL_OK;

    while (st == KL_OK && again->count < KL_STORE_REMOVED_STEP && again->ops.len < KL_RECORD_MAX &&
           kl_batch_next(keys, pos, &op, &key, &none)) {
        st = kl_level_get_uncached(l, NULL, key, &value);
        if (st == KL_OK) {
            kl_batch_put(again, key, kl_buf_bytes(&value));
        } else if (st == KL_NOT_FOUND) {
            kl_batch_del(again, key);
            st = KL_OK;
        }
    }
    kl_buf_wipe(&value);
    return st == KL_OK ? kl_batch_status(again) : st;
}

enum kl_status kl_store_write_again(struct store *s, struct level *l, const struct kl_batch *keys)
{
    struct kl_batch again;
    enum kl_status st = KL_OK;
    size_t pos = 0;

    kl_batch_init(&again, (size_t)KL_STORE_REMOVED_STEP * (KEY_MAX + 16) + 2 * KL_RECORD_MAX);
    do {
        kl_batch_clear(&again);
        (void)pthread_mutex_lock(&s->writing);
        st = look_again(l, keys, &pos, &again);
        if (st == KL_OK && again.count != 0) {
            st = kl_kv_write(&l->kv, &again, false);
            st = l == s->main ? st : kl_store_versions_written(s, st);
        }
        (void)pthread_mutex_unlock(&s->writing);
    } while (st == KL_OK && again.count != 0);
    kl_batch_done(&again);
    return st;
}

/* ---- "versions" ---- */

static enum kl_status empty_greatest(struct store *s, struct kl_bytes key)
{
    struct level *beside = atomic_load(&s->versions);
    struct kl_batch one;
    enum kl_status st;

    kl_batch_init(&one, 2 * KEY_MAX);
    kl_batch_put(&one, key, kl_bytes_of(NULL, 0));
    (void)pthread_mutex_lock(&s->writing);
    st = kl_store_versions_written(s, kl_kv_write(&beside->kv, &one, true));
    (void)pthread_mutex_unlock(&s->writing);
    kl_batch_done(&one);
    return st;
}

/* Removes the large records among `keys` from "versions". `greatest` is the greatest key that main
 * referenced before its flush. */
static enum kl_status remove_large(struct store *s, const struct kl_batch *keys,
                                   struct kl_bytes greatest)
{
    struct kl_batch large;
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    enum kl_status st = KL_OK;
    size_t pos = 0;

    if (atomic_load(&s->versions) == NULL || greatest.len == 0) {
        return KL_OK;
    }
    kl_batch_init(&large, keys->ops.len + 1);
    while (st == KL_OK && kl_batch_next(keys, &pos, &op, &key, &none)) {
        if (!is_large(key)) {
            continue;
        }
        if (kl_bytes_cmp(key, greatest) < 0) {
            kl_batch_del(&large, key);
        } else if (kl_bytes_eq(key, greatest)) {
            st = empty_greatest(s, key);
        }
    }
    if (st == KL_OK) {
        st = kl_batch_status(&large);
    }
    if (st == KL_OK && large.count != 0) {
        st = kl_store_take_out(s, &large);
    }
    kl_batch_done(&large);
    return st;
}

/* ---- compacting ---- */

static bool is_near(struct level *l, struct kl_bytes from, struct kl_bytes to)
{
    const char *begin = chars(from);
    const char *end = chars(to);
    uint64_t size = 0;

    if (kl_level_enter(l) != KL_OK) {
        return true;
    }
    leveldb_approximate_sizes(l->db, 1, &begin, &from.len, &end, &to.len, &size);
    kl_level_leave(l);
    return size <= KL_STORE_SHRED_NEAR;
}

/* Compacts the tables around the sorted keys. Keys that are close together share one compaction. */
static enum kl_status merge(struct level *l, const struct kl_batch *keys, bool large_only)
{
    struct kl_bytes first = {NULL, 0};
    struct kl_bytes last = {NULL, 0};
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    enum kl_status st = KL_OK;
    size_t pos = 0;

    while (st == KL_OK && kl_batch_next(keys, &pos, &op, &key, &none)) {
        if (large_only && !is_large(key)) {
            continue;
        }
        if (first.ptr != NULL && (!is_near(l, last, key) || !kl_level_merge_fits(l, first, key))) {
            st = kl_kv_compact(&l->kv, first, last);
            first.ptr = NULL;
        }
        first = first.ptr == NULL ? key : first;
        last = key;
    }
    return st == KL_OK && first.ptr != NULL ? kl_kv_compact(&l->kv, first, last) : st;
}

/* Compacts the whole family of each key that has only one byte. Its rewritten bounds make the
 * newest table overlap all older ones. A lack of space must not hold up the other keys. */
static enum kl_status merge_families(struct level *l, const struct kl_batch *keys)
{
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    enum kl_status st = KL_OK;
    size_t pos = 0;

    while (st == KL_OK && kl_batch_next(keys, &pos, &op, &key, &none)) {
        const uint8_t next = key.len == 1 ? (uint8_t)(key.ptr[0] + 1) : 0;

        if (next != 0 && kl_level_merge_fits(l, key, kl_bytes_of(&next, 1))) {
            st = kl_kv_compact(&l->kv, key, kl_bytes_of(&next, 1));
        }
    }
    return st;
}

/* ---- a step ---- */

/* Returns true once all snapshots are gone that were open at the first call with *since == 0.
 * Later snapshots do not count, so a reader that keeps replacing its snapshot cannot hold up a
 * round. */
static bool readers_gone(struct store *s, uint64_t *since)
{
    if (*since == 0) {
        *since = s->epochs + 1;
    }
    if (s->epochs < *since) {
        return kl_store_end_epoch(s);
    }
    return s->epochs > *since || atomic_load(&s->snapshots[1 - atomic_load(&s->epoch)]) == 0;
}

static enum kl_status flush_both(struct store *s)
{
    struct level *beside = atomic_load(&s->versions);
    enum kl_status st = kl_kv_flush(&s->main->kv);

    return st == KL_OK && beside != NULL ? kl_kv_flush(&beside->kv) : st;
}

static enum kl_status remove_notes(struct store *s, uint32_t round, const struct kl_batch *keys)
{
    uint8_t buf[NOTE_MAX + KEY_MAX];
    struct kl_batch notes;
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    enum kl_status st;
    size_t pos = 0;

    kl_batch_init(&notes, keys->ops.len + keys->count * NOTE_MAX);
    while (kl_batch_next(keys, &pos, &op, &key, &none)) {
        kl_batch_del(&notes, shred_key(round, key, buf));
    }
    (void)pthread_mutex_lock(&s->writing);
    st = kl_kv_write(&s->main->kv, &notes, false);
    (void)pthread_mutex_unlock(&s->writing);
    kl_batch_done(&notes);
    return st;
}

static enum kl_status destroy(struct store *s, uint32_t round, const struct kl_batch *keys)
{
    struct level *beside = atomic_load(&s->versions);
    struct kl_buf greatest = KL_BUF(KEY_MAX);
    enum kl_status st =
        readers_gone(s, &s->after_removals) ? kl_store_needs(s, NULL, &greatest) : KL_UNAVAILABLE;

    if (st == KL_OK) {
        st = flush_both(s);
    }
    if (st == KL_OK) {
        st = remove_large(s, keys, kl_buf_bytes(&greatest));
    }
    if (st == KL_OK) {
        st = kl_store_write_again(s, s->main, keys);
    }
    if (st == KL_OK) {
        st = merge_families(s->main, keys);
    }
    if (st == KL_OK) {
        st = merge(s->main, keys, false);
    }
    if (st == KL_OK && beside != NULL) {
        st = merge(beside, keys, true);
    }
    if (st == KL_OK) {
        s->merged = true;
        s->notes_removed = true;
        st = remove_notes(s, round, keys);
    }
    kl_buf_wipe(&greatest);
    return st;
}

/* ---- rounds ---- */

static const char notes_end[] = KL_LEVEL_HIDDEN "shree";

static enum kl_status end_round(struct store *s)
{
    struct level *beside = atomic_load(&s->versions);
    enum kl_status st = KL_OK;

    if (s->notes_removed) {
        s->after_merges = 0;
        st = kl_kv_compact(&s->main->kv, kl_bytes_of(KL_STORE_SHRED, SHRED_LEN),
                           kl_bytes_of(notes_end, sizeof notes_end - 1));
        s->notes_removed = st != KL_OK;
    }
    if (st == KL_OK) {
        /* A table that was being read during its compaction is deleted only at the next flush, so
         * flush after the readers have left. */
        st = readers_gone(s, &s->after_merges) ? flush_both(s) : KL_UNAVAILABLE;
    }
    st = st == KL_OK ? kl_level_scrub(s->main) : st;
    return st == KL_OK && beside != NULL ? kl_level_scrub(beside) : st;
}

static const uint8_t behind_all[] = {0xff, 0xff, 0xff, 0xff, 0xff};

/* Lists the keys of up to `max` shred notes of the oldest round that has any. *round is unchanged
 * if there are none. */
static enum kl_status list_owed(struct store *s, size_t max, uint32_t *round, struct kl_batch *keys)
{
    uint8_t buf[NOTE_MAX + KEY_MAX];
    const struct kl_bytes end = kl_bytes_of(behind_all, sizeof behind_all);
    struct kl_batch first;
    struct kl_bytes note;
    struct kl_bytes none;
    enum kl_batch_op op;
    size_t pos = 0;
    enum kl_status st;

    kl_batch_init(&first, 2 * KEY_MAX);
    st = kl_store_notes(s, kl_bytes_of(KL_STORE_SHRED, SHRED_LEN), kl_bytes_of("", 0), end, 1,
                        &first);
    if (st == KL_OK && kl_batch_next(&first, &pos, &op, &note, &none) && note.len > ROUND_LEN) {
        *round = kl_get_be32(note.ptr);
        st = kl_store_notes(s, shred_key(*round, kl_bytes_of("", 0), buf), kl_bytes_of("", 0), end,
                            max, keys);
    }
    kl_batch_done(&first);
    return st;
}

/* Sets the current round above that of every note left by an earlier process, so that the next
 * round covers them all. */
static enum kl_status find_round(struct store *s)
{
    struct kl_buf key = KL_BUF(SIZE_MAX / 2);
    const enum kl_status st =
        kl_level_key_before(s->main, kl_bytes_of(notes_end, sizeof notes_end - 1), &key);

    s->round = 0;
    if (st == KL_OK && key.len > NOTE_MAX && memcmp(key.ptr, KL_STORE_SHRED, SHRED_LEN) == 0) {
        s->round = kl_get_be32(key.ptr + SHRED_LEN) + 1;
    }
    kl_buf_wipe(&key);
    return st;
}

void kl_store_shred_begin(struct kl_kv *kv)
{
    struct store *s = store_of(kv);

    (void)pthread_mutex_lock(&s->writing);
    s->round++;
    (void)pthread_mutex_unlock(&s->writing);
}

enum kl_status kl_store_owes(struct kl_kv *kv, enum kl_kv_debt *owes)
{
    struct store *s = store_of(kv);
    uint32_t round = 0;
    struct kl_batch keys;
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&s->writing);
    if (!s->looked) {
        st = kl_store_noted_look(s);
        st = st == KL_OK ? find_round(s) : st;
        s->looked = st == KL_OK;
    }
    (void)pthread_mutex_unlock(&s->writing);
    kl_batch_init(&keys, 2 * KEY_MAX);
    st = st == KL_OK ? list_owed(s, 1, &round, &keys) : st;
    *owes = !atomic_load(&s->noted) ? KL_KV_OWES_ALL
            : keys.count != 0       ? KL_KV_OWES_REMOVED
                                    : KL_KV_OWES_NOTHING;
    kl_batch_done(&keys);
    return st;
}

enum kl_status kl_store_shred(struct kl_kv *kv, bool *more)
{
    struct store *s = store_of(kv);
    struct kl_batch keys;
    uint32_t current;
    uint32_t round = 0;
    enum kl_status st;

    kl_batch_init(&keys, (size_t)KL_STORE_SHRED_STEP * (KEY_MAX + 16));
    (void)pthread_mutex_lock(&s->flushing);
    (void)pthread_mutex_lock(&s->writing);
    current = s->round;
    (void)pthread_mutex_unlock(&s->writing);
    if (s->removals_round != current) {
        s->removals_round = current;
        s->after_removals = 0;
    }
    st = list_owed(s, KL_STORE_SHRED_STEP, &round, &keys);
    if (st == KL_OK && keys.count != 0 && round < current) {
        kl_level_merge_trim(atomic_load(&s->versions), &keys);
        st = destroy(s, round, &keys);
        *more = st == KL_OK;
    } else if (st == KL_OK && current != 0 && !atomic_load(&s->noted)) {
        /* the rewrite adds notes and compacts, so wait for readers again */
        s->after_removals = s->after_merges = 0;
        st = kl_store_renew(s, current - 1);
        *more = st == KL_OK;
    } else if (st == KL_OK && s->merged) {
        st = end_round(s);
        s->merged = st != KL_OK;
    }
    (void)pthread_mutex_unlock(&s->flushing);
    kl_batch_done(&keys);
    return st;
}
