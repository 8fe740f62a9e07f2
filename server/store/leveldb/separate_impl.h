/*
 * The internals of a store with two LevelDB instances. separate.c explains the design and opens and
 * writes the store, separate_read.c reads it, and shred.c erases deleted records.
 */
#ifndef KL_STORE_LEVELDB_SEPARATE_IMPL_H
#define KL_STORE_LEVELDB_SEPARATE_IMPL_H

#include "server/store/leveldb/impl.h"
#include "server/store/leveldb/repair.h"

#include "common/limits.h"

#include <stdatomic.h>

/* The prefix of a tombstone in main. It is followed by the key of a deleted large record. */
#define KL_STORE_GONE KL_LEVEL_HIDDEN "gone"
/* The prefix of a shred note, which says that files may still hold a deleted record. It is followed
 * by the round (be32) and the record's key. */
#define KL_STORE_SHRED KL_LEVEL_HIDDEN "shred"

/* This key is present if every secret deletion since the store was created or fully rewritten has
 * left a shred note. */
#define KL_STORE_NOTED KL_LEVEL_HIDDEN "noted"

enum {
    GONE_LEN = sizeof KL_STORE_GONE - 1,
    SHRED_LEN = sizeof KL_STORE_SHRED - 1,
    ROUND_LEN = 4,
    NOTE_MAX = SHRED_LEN + ROUND_LEN, /* length of the longer prefix: a shred note's */
    KEY_MAX = 512,
};

struct store {
    struct kl_kv kv; /* must be the first member */
    char *dir;       /* the directory of the "versions" instance */
    bool staged;     /* see kl_kv_leveldb_open_staged() */
    leveldb_cache_t *cache;
    struct level *main;
    _Atomic(struct level *) versions; /* NULL until the first record is written to it */
    atomic_bool hiding; /* main may hold large records; set before such a write and never cleared */
    atomic_bool gone;   /* main may hold tombstones of large records */
    atomic_bool noted;  /* KL_STORE_NOTED is set */
    atomic_bool refused; /* "versions" may hold records of a batch that main refused */

    atomic_ullong written; /* number of writes to "versions" */
    atomic_ullong synced;  /* how many of those writes are durable */

    /* A snapshot belongs to the epoch in which it was created. A record deleted in one epoch is
     * removed from "versions" only after that epoch has ended and its snapshots are freed. */
    atomic_uint epoch; /* 0 or 1 */
    atomic_size_t snapshots[2];

    pthread_mutex_t flushing; /* guards the members up to `writing`; taken before `writing` */
    struct removed {
        struct kl_buf first, last; /* range of the keys removed since the last compaction */
        uint64_t n;
    } removed;
    /* Shredding has compacted tables, and readers may have kept the old files from being
     * deleted. */
    bool merged;
    bool notes_removed; /* shred notes were deleted, but tables may still hold them */
    uint64_t epochs;    /* number of epochs that have ended */
    /* Shredding waits only for snapshots that are older than these values of `epochs`; 0: not
     * chosen yet (shred.c). */
    uint64_t after_removals, after_merges;
    uint32_t removals_round; /* the value of `round` that after_removals belongs to */
    struct renewal {
        /* The first and last keys of an instance's tables, as deletions. Those before `pos` have
         * been rewritten. */
        struct kl_batch bounds;
        size_t pos;
        struct kl_buf from; /* the last key rewritten */
        unsigned done;      /* number of instances finished */
        bool emptied; /* the greatest record of "versions" has a shred note, if it was deleted */
    } renewal;        /* progress of renew.c */

    pthread_mutex_t writing; /* serialises writes and guards the members below */
    bool separate;
    bool looked;                   /* the shred notes of earlier processes have been read */
    uint64_t fresh_n, fresh_bytes; /* records written to "versions" by this process */
    uint32_t round;                /* the shredding round that new deletions belong to */
    struct kl_buf greatest;        /* the greatest key of a large record */
};

static inline struct store *store_of(struct kl_kv *kv)
{
    return (struct store *)kv;
}

static inline bool is_large(struct kl_bytes key)
{
    return key.len != 0 && key.ptr[0] == KL_STORE_LARGE;
}

static inline struct kl_bytes needs_key(void)
{
    return kl_bytes_of(KL_LEVELDB_NEEDS, sizeof KL_LEVELDB_NEEDS - 1);
}

/* gone_key() builds the tombstone key, and shred_key() the shred note key, of a deleted record in
 * buf. */
static inline struct kl_bytes gone_key(struct kl_bytes key, uint8_t buf[NOTE_MAX + KEY_MAX])
{
    memcpy(buf, KL_STORE_GONE, GONE_LEN);
    memcpy(buf + GONE_LEN, key.ptr, key.len);
    return kl_bytes_of(buf, GONE_LEN + key.len);
}
static inline struct kl_bytes shred_key(uint32_t round, struct kl_bytes key,
                                        uint8_t buf[NOTE_MAX + KEY_MAX])
{
    memcpy(buf, KL_STORE_SHRED, SHRED_LEN);
    kl_put_be32(buf + SHRED_LEN, round);
    if (key.len != 0) {
        memcpy(buf + NOTE_MAX, key.ptr, key.len);
    }
    return kl_bytes_of(buf, NOTE_MAX + key.len);
}

/* Sets *out to the greatest key in "versions" that main references, or empties it if there is
 * none. */
KL_MUST_USE enum kl_status kl_store_needs(struct store *s, struct kl_kv_snap *main_snap,
                                          struct kl_buf *out);

/* Iterates over the keys that begin with `prefix` in one LevelDB database, in a snapshot or (if
 * NULL) the newest state. The bounds [from, to) are given without the prefix. All arguments are
 * borrowed. */
struct cursor {
    struct kl_level_iter it;
    struct kl_bytes prefix;
    struct kl_bytes to;
    struct kl_bytes key; /* the current key without the prefix; ptr is NULL at the end */
};
void kl_cursor_open(struct cursor *c, struct level *level, struct kl_kv_snap *snap,
                    struct kl_bytes prefix, struct kl_bytes from, struct kl_bytes to);
void kl_cursor_next(struct cursor *c);
/* Closes the cursor and returns any error that occurred while iterating. */
KL_MUST_USE enum kl_status kl_cursor_close(struct cursor *c);

/* Adds to `keys` a deletion for each of up to `max` hidden keys with this prefix in [from, to),
 * with the prefix stripped. */
KL_MUST_USE enum kl_status kl_store_notes(struct store *s, struct kl_bytes prefix,
                                          struct kl_bytes from, struct kl_bytes to, size_t max,
                                          struct kl_batch *keys);
/* Counts a write to "versions" if st is KL_OK, and returns st. The caller holds `writing`. */
enum kl_status kl_store_versions_written(struct store *s, enum kl_status st);
/* Removes records from "versions". Their deletion and a greater key must be durable in main. The
 * caller holds `flushing`. */
KL_MUST_USE enum kl_status kl_store_take_out(struct store *s, const struct kl_batch *keys);
/* Begins a new epoch and waits briefly for the previous epoch's snapshots. Returns false if some
 * remain, such as that of a state stream. The caller holds `flushing`. */
KL_MUST_USE bool kl_store_end_epoch(struct store *s);

/* Rewrites each key with its current value, or deletes it again if it is absent. */
KL_MUST_USE enum kl_status kl_store_write_again(struct store *s, struct level *l,
                                                const struct kl_batch *keys);
KL_MUST_USE enum kl_status kl_store_noted_set(struct store *s);
KL_MUST_USE enum kl_status kl_store_noted_look(struct store *s);
/* Does one step of rewriting an old store (renew.c); the last step sets `noted`. New shred notes
 * belong to `round`. The caller holds `flushing`. */
KL_MUST_USE enum kl_status kl_store_renew(struct store *s, uint32_t round);

/* These implement struct kl_kv_ops for the whole store. */
enum kl_status kl_store_tables(struct kl_kv *kv, struct kl_buf *out);
enum kl_status kl_store_verify(struct kl_kv *kv, const struct kl_kv_table *table, char *err,
                               size_t err_len);
enum kl_status kl_store_owes(struct kl_kv *kv, enum kl_kv_debt *owes);
void kl_store_shred_begin(struct kl_kv *kv);
enum kl_status kl_store_shred(struct kl_kv *kv, bool *more);
enum kl_status kl_store_get(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                            struct kl_buf *out);
enum kl_status kl_store_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                             struct kl_bytes to, kl_scan_fn fn, void *arg);
struct kl_kv_snap *kl_store_snap_new(struct kl_kv *kv);
void kl_store_snap_free(struct kl_kv *kv, struct kl_kv_snap *snap);

#endif
