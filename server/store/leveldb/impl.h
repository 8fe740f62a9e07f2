/*
 * The internals of the LevelDB store. A struct level is one LevelDB instance. leveldb.c opens,
 * writes and recovers an instance, read.c reads it, snapshot.c manages its snapshots, and
 * separate.c combines two instances into one store.
 */
#ifndef KL_STORE_LEVELDB_IMPL_H
#define KL_STORE_LEVELDB_IMPL_H

#include "server/store/gaps.h"
#include "server/store/kv.h"
#include "server/store/leveldb/env.h"
#include "server/store/leveldb/manifest.h"
#include "server/store/recent.h"

#include <leveldb/c.h>
#include <pthread.h>

enum state { READY, FULL, BROKEN };

enum { KL_LEVEL_KEY_MAX = 544 }; /* maximum length of a hidden key that embeds a user key */

/* Links an instance to another one that holds records which it references. */
struct kl_level_bond {
    void *ctx;
    bool (*sync)(void *ctx); /* syncs the other instance; see sync_first in env.h */
    /* last key in the other instance; used only while opening (repair.h) */
    struct kl_bytes reached;
};

struct level {
    struct kl_kv kv;           /* must be the first member */
    struct kl_level_bond bond; /* all zeros if the instance references no other */
    char *dir;
    bool staged;                       /* see kl_kv_leveldb_open_staged() */
    char repaired[KL_LEVELDB_WHY_MAX]; /* message about the data cut off at the last open */
    struct kl_background *background;
    struct kl_manifest manifest;
    leveldb_env_t *env;
    leveldb_options_t *options;
    leveldb_filterpolicy_t *bloom;
    leveldb_readoptions_t *get;   /* options for reading the newest state */
    leveldb_readoptions_t *range; /* the same for scans, which bypass the block cache */
    leveldb_writeoptions_t *lazy;
    leveldb_writeoptions_t *sync;
    struct kl_recent *recent; /* cache of the whole store's records, or NULL */
    struct kl_gaps *gaps;     /* cache of empty key ranges; NULL if `recent` is */
    /* The store that this instance belongs to, or NULL. Scans use `gaps` if it has a clock. */
    const struct kl_kv *owner;

    pthread_mutex_t compacting; /* one flush or manual compaction at a time */

    /* Serialises writes, so that a failure is recorded before the next write: nothing may follow a
     * torn log record. Taken before `lock`. */
    pthread_mutex_t writing;
    leveldb_writebatch_t *batch; /* reused by each write, under `writing` */

    pthread_mutex_t attaching;   /* guards `attached`; taken before a snapshot's lock */
    struct kl_kv_snap *attached; /* snapshots that are still backed by a LevelDB snapshot */

    pthread_mutex_t lock; /* guards the members below */
    pthread_cond_t idle;  /* signalled when `wanted` is cleared */
    leveldb_t *db;        /* replaced only while there are no users; NULL after a failed reopen */
    enum state state;
    uint64_t mark;     /* number of the last flush */
    uint64_t instance; /* how many times db has been opened */
    size_t users;
    bool wanted; /* a reopen is waiting or in progress */
};

struct kl_kv_snap {
    uint64_t now; /* number of the last write that the snapshot certainly includes */
    /* Used only in a store of two instances, where this is a snapshot of main; see
     * separate_impl.h. */
    bool hiding, gone;
    unsigned epoch;
    struct kl_kv_snap *next, *previous; /* links of the list level.attached */

    pthread_mutex_t lock;               /* guards the members below */
    const leveldb_snapshot_t *snapshot; /* NULL once detached; see snapshot.c */
    leveldb_readoptions_t *get;
    /* The members below are used once the snapshot is detached. */
    leveldb_iterator_t *records, *scans;
    const struct kl_level_iter *scanner; /* the scan that last positioned `scans` */
    struct gap **gaps;                   /* key ranges known to be empty, in key order */
    size_t gaps_n;
};

/* A forward scan over one instance, including hidden keys. The struct must not be moved while it is
 * open. */
struct kl_level_iter {
    bool valid;                 /* false at the end or after an error */
    struct kl_bytes key, value; /* borrowed until the next call */

    struct level *level;
    struct kl_kv_snap *snap;
    leveldb_iterator_t *own; /* NULL if the scan shares the snapshot's iterator */
    struct kl_buf copy;
    enum kl_status st;
};

static inline struct level *level_of(struct kl_kv *kv)
{
    return (struct level *)kv;
}

static inline const char *chars(struct kl_bytes b)
{
    return b.ptr == NULL ? "" : (const char *)b.ptr;
}

/* The prefix of the store's internal (hidden) keys. They sort after all user keys and scans skip
 * them. */
#define KL_LEVEL_HIDDEN "\xff\xff"

/* Like kl_kv_leveldb_open(), for one instance. `bond` may be NULL, and `cache` must outlive the
 * instance. `recent` enables the caches of small records and of empty key ranges. */
KL_MUST_USE enum kl_status kl_level_open(const char *dir, leveldb_cache_t *cache, bool recent,
                                         bool staged, const struct kl_level_bond *bond,
                                         struct level **out, char *err, size_t err_len);
KL_MUST_USE enum kl_status kl_level_destroy(const char *dir);

/* Converts a batch to a LevelDB write batch for kl_level_write(), which is otherwise like
 * kl_kv_write(). It may be called more than once, and may add only hidden keys to those of
 * `batch`. */
typedef void (*kl_level_fill_fn)(void *ctx, const struct kl_batch *batch, leveldb_writebatch_t *wb);
KL_MUST_USE enum kl_status kl_level_write(struct level *l, const struct kl_batch *batch,
                                          kl_level_fill_fn fill, void *ctx, bool sync);

/* Returns KL_NO_SPACE if the instance currently refuses writes. */
KL_MUST_USE enum kl_status kl_level_ready(struct level *l);

/* Takes the keys of removed tables out of the manifest. */
KL_MUST_USE enum kl_status kl_level_scrub(struct level *l);

/* Registers the caller as a user, which prevents a reopen. After KL_OK, call kl_level_leave(). */
KL_MUST_USE enum kl_status kl_level_enter(struct level *l);
void kl_level_leave(struct level *l);

/* Maps a LevelDB error message to a status, reports damage or I/O errors to the fault callback, and
 * frees the message. */
enum kl_status kl_level_failed(const struct level *l, char *err);

/* Creates read options for a snapshot, or for the newest state if it is NULL. */
leveldb_readoptions_t *kl_level_read_options(const leveldb_snapshot_t *snapshot, bool fill_cache);

/* Like kl_kv_get(), but bypasses the cache of recent records. Use it for hidden keys. */
KL_MUST_USE enum kl_status kl_level_get_uncached(struct level *l, struct kl_kv_snap *snap,
                                                 struct kl_bytes key, struct kl_buf *out);
/* Replaces *out with the greatest key below `end` in the newest state. It is empty if there is
 * none. */
KL_MUST_USE enum kl_status kl_level_key_before(struct level *l, struct kl_bytes end,
                                               struct kl_buf *out);

/* Starts at `from`, in a snapshot that outlives the scan or (NULL) in the newest state. Errors
 * are returned by _close. */
void kl_level_iter_open(struct kl_level_iter *it, struct level *l, struct kl_kv_snap *snap,
                        struct kl_bytes from);
/* These two are the halves of kl_level_iter_open(). The first fixes the state that the scan reads,
 * and the second may be repeated. */
void kl_level_iter_begin(struct kl_level_iter *it, struct level *l, struct kl_kv_snap *snap);
void kl_level_iter_seek(struct kl_level_iter *it, struct kl_bytes from);
void kl_level_iter_next(struct kl_level_iter *it);
/* Returns true if the scan has met an error, so that it may have skipped records. */
bool kl_level_iter_failed(struct kl_level_iter *it);
KL_MUST_USE enum kl_status kl_level_iter_close(struct kl_level_iter *it);

/* Replaces every open LevelDB snapshot with iterators (snapshot.c). Must be called before each
 * background job. */
void kl_level_detach_snapshots(struct level *l);
/* Reads a record of a detached snapshot whose lock the caller holds. If LevelDB sets *err, the
 * result is void. */
KL_MUST_USE enum kl_status kl_level_get_detached(struct kl_kv_snap *snap, struct kl_bytes key,
                                                 struct kl_buf *out, char **err);

/* These implement struct kl_kv_ops for one instance. */
enum kl_status kl_level_get(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                            struct kl_buf *out);
enum kl_status kl_level_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                             struct kl_bytes to, kl_scan_fn fn, void *arg);
struct kl_kv_snap *kl_level_snap_new(struct kl_kv *kv);
void kl_level_snap_free(struct kl_kv *kv, struct kl_kv_snap *snap);

#endif
