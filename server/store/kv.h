/*
 * The store of one group: ordered keys and values, atomic batches, snapshots. LevelDB for nodes,
 * memory for tests and simulations; tests wrap either to lose, tear or refuse writes.
 */
#ifndef KL_KV_H
#define KL_KV_H

#include "common/batch.h"
#include "common/view.h"

struct kl_kv;
struct kl_kv_snap;

/* What kl_kv_shred() has to do. */
enum kl_kv_debt {
    KL_KV_OWES_NOTHING,
    KL_KV_OWES_REMOVED, /* around what was removed */
    KL_KV_OWES_ALL,     /* an earlier release has made the store: all of it is written anew */
};

/* One table file of a store. */
struct kl_kv_table {
    uint64_t number, size;
    bool versions; /* it belongs to the second instance (separate.c) */
};
#define KL_KV_TABLES_LEN_MAX (64u << 20) /* bytes of a list of them */

struct kl_kv_ops {
    enum kl_status (*get)(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                          struct kl_buf *out);
    enum kl_status (*scan)(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                           struct kl_bytes to, kl_scan_fn fn, void *arg);
    enum kl_status (*write)(struct kl_kv *kv, const struct kl_batch *batch, bool sync);
    enum kl_status (*flush)(struct kl_kv *kv);
    enum kl_status (*compact)(struct kl_kv *kv, struct kl_bytes from, struct kl_bytes to);
    struct kl_kv_snap *(*snap_new)(struct kl_kv *kv); /* NULL: out of memory */
    void (*snap_free)(struct kl_kv *kv, struct kl_kv_snap *snap);
    void (*close)(struct kl_kv *kv);
    enum kl_status (*separate)(struct kl_kv *kv); /* NULL: there is nothing to separate */
    /* NULL: what is removed is gone at once. */
    enum kl_status (*owes)(struct kl_kv *kv, enum kl_kv_debt *owes);
    void (*shred_begin)(struct kl_kv *kv);
    enum kl_status (*shred)(struct kl_kv *kv, bool *more);
    /* NULL: the store has no files. */
    enum kl_status (*tables)(struct kl_kv *kv, struct kl_buf *out);
    enum kl_status (*verify)(struct kl_kv *kv, const struct kl_kv_table *table, char *err,
                             size_t err_len);
};

/* Implementations embed this first. */
struct kl_kv {
    const struct kl_kv_ops *ops;
    /* Told when a call finds stored bytes damaged (KL_CORRUPT) or the disk failing (KL_IO), before
     * the call returns that; on any thread. Set it before the store is used; NULL = nobody. */
    void (*fault)(void *ctx, enum kl_status status, const char *why);
    void *fault_ctx;
    /* Is what lies under the key to be destroyed when it is removed (kl_kv_shred)? Pure, for any thread. Set it before the
     * store is written to; NULL = nothing is. */
    bool (*is_secret)(struct kl_bytes key);
    /* Monotonic microseconds, for any thread: by it compactions rest beside writes. Set it before the store is written to;
     * NULL = they never do. */
    uint64_t (*clock)(void);
    /* Compactions do not rest for the sake of writes. Of the thread that writes. */
    bool hurries;
};

/*
 * All calls may block on the disk and are safe from any thread.
 *
 * get    replaces *out. KL_NOT_FOUND; faults KL_IO, KL_CORRUPT, KL_NO_MEMORY. snap NULL = newest.
 * write  all of the batch or nothing; sync: on stable storage when it returns. KL_NO_SPACE when
 *        the disk is full: nothing was done and the store still reads.
 * flush  everything written so far is on stable storage when it returns, whatever `sync` was.
 * snap   an unchanging view until freed. It may keep the files of that state on the disk.
 */
static inline enum kl_status kl_kv_get(struct kl_kv *kv, struct kl_kv_snap *snap,
                                       struct kl_bytes key, struct kl_buf *out)
{
    return kv->ops->get(kv, snap, key, out);
}
static inline enum kl_status kl_kv_scan(struct kl_kv *kv, struct kl_kv_snap *snap,
                                        struct kl_bytes from, struct kl_bytes to, kl_scan_fn fn,
                                        void *arg)
{
    return kv->ops->scan(kv, snap, from, to, fn, arg);
}
static inline enum kl_status kl_kv_write(struct kl_kv *kv, const struct kl_batch *batch, bool sync)
{
    return kv->ops->write(kv, batch, sync);
}
static inline enum kl_status kl_kv_flush(struct kl_kv *kv)
{
    return kv->ops->flush(kv);
}
static inline enum kl_status kl_kv_compact(struct kl_kv *kv, struct kl_bytes from,
                                           struct kl_bytes to)
{
    return kv->ops->compact(kv, from, to);
}
static inline struct kl_kv_snap *kl_kv_snap_new(struct kl_kv *kv)
{
    return kv->ops->snap_new(kv);
}
static inline void kl_kv_snap_free(struct kl_kv *kv, struct kl_kv_snap *snap)
{
    if (snap != NULL) {
        kv->ops->snap_free(kv, snap);
    }
}
/*
 * From now on, and after each opening, new records whose key begins with KL_STORE_LARGE are kept in tables of
 * their own (separate.c). Each of them must have a greater key than all before it. Asked for one of them by its
 * key, a snapshot may also know those that came after it; a scan does not. To a release that knows
 * nothing of this they are lost: so it is for good, and needs a feature level. KL_OK also when it is so already.
 */
static inline enum kl_status kl_kv_separate(struct kl_kv *kv)
{
    return kv->ops->separate == NULL ? KL_OK : kv->ops->separate(kv);
}
/*
 * A removed record stays in files of the store until these are merged, which may never happen. After kl_kv_shred() has
 * returned KL_OK and *more = false, no file of the store holds anything that was removed under a secret key (is_secret) before
 * the last kl_kv_shred_begin(). It works in steps, of which each may take seconds: *more asks for the next one.
 * KL_UNAVAILABLE: a snapshot still shows what was removed; KL_NO_SPACE: merging takes room. Then again later. What was
 * removed since is owed still. Survives a crash.
 */
static inline void kl_kv_shred_begin(struct kl_kv *kv)
{
    if (kv->ops->shred_begin != NULL) {
        kv->ops->shred_begin(kv);
    }
}
static inline enum kl_status kl_kv_shred(struct kl_kv *kv, bool *more)
{
    *more = false;
    return kv->ops->shred == NULL ? KL_OK : kv->ops->shred(kv, more);
}
/* Is there anything for kl_kv_shred() to do, now or after another kl_kv_shred_begin()? To be asked once the store is open,
 * before it is written to. */
static inline enum kl_status kl_kv_owes(struct kl_kv *kv, enum kl_kv_debt *owes)
{
    *owes = KL_KV_OWES_NOTHING;
    return kv->ops->owes == NULL ? KL_OK : kv->ops->owes(kv, owes);
}
/* Replaces *out with an array of struct kl_kv_table: the files that hold the store's records now. */
static inline enum kl_status kl_kv_tables(struct kl_kv *kv, struct kl_buf *out)
{
    kl_buf_clear(out);
    return kv->ops->tables == NULL ? KL_OK : kv->ops->tables(kv, out);
}
/* Reads one of these files from the disk. Returns KL_OK, also if it has left the store since; KL_CORRUPT with a line in
 * err, without calling `fault`; or KL_UNAVAILABLE if it could not be checked now. */
static inline enum kl_status kl_kv_verify(struct kl_kv *kv, const struct kl_kv_table *table,
                                          char *err, size_t err_len)
{
    return kv->ops->verify(kv, table, err, err_len);
}
static inline void kl_kv_close(struct kl_kv *kv)
{
    if (kv != NULL) {
        kv->ops->close(kv);
    }
}

/* A view for server/core over a store (snap may be NULL). Borrows both. */
struct kl_kv_view {
    struct kl_kv *kv;
    struct kl_kv_snap *snap;
};
struct kl_view kl_kv_view(struct kl_kv_view *v);

/* LevelDB in a directory of its own (made when missing). What a power cut tore is cut off: the store may
 * then lack its last unsynced batches, never one between others. err gets a line for people: KL_CORRUPT
 * with what to do, KL_IO, KL_NO_SPACE; on KL_OK what was cut off, or "". cache_bytes bounds the block
 * cache. */
KL_MUST_USE enum kl_status kl_kv_leveldb_open(const char *dir, size_t cache_bytes,
                                              struct kl_kv **out, char *err, size_t err_len);
/* Removes a LevelDB directory that is not open. KL_OK also when there is none. */
KL_MUST_USE enum kl_status kl_kv_leveldb_destroy(const char *dir);

/* An empty store in memory. */
KL_MUST_USE enum kl_status kl_kv_memory_new(struct kl_kv **out);

/* SHA-256 over all records in key order (be32 key length, key, be32 value length, value). */
KL_MUST_USE enum kl_status kl_kv_digest(struct kl_kv *kv, struct kl_kv_snap *snap, uint8_t out[32],
                                        uint64_t *records);

#endif
