/*
 * The key-value store of one group, with ordered keys, atomic batches and snapshots. Nodes use
 * LevelDB; tests and simulations use memory. Tests wrap either kind to lose, tear or refuse writes.
 */
#ifndef KL_KV_H
#define KL_KV_H

#include "common/batch.h"
#include "common/view.h"

struct kl_kv;
struct kl_kv_snap;

/* The work that is pending for kl_kv_shred(). */
enum kl_kv_debt {
    KL_KV_OWES_NOTHING,
    KL_KV_OWES_REMOVED, /* tables that hold deleted records must be compacted */
    KL_KV_OWES_ALL,     /* an earlier release created the store, so all of it must be rewritten */
};

/* One table file of a store. */
struct kl_kv_table {
    uint64_t number, size;
    bool versions; /* the table belongs to the "versions" instance (leveldb/separate.c) */
};
#define KL_KV_TABLES_LEN_MAX (64u << 20) /* size limit in bytes of a list of tables */

struct kl_kv_ops {
    enum kl_status (*get)(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                          struct kl_buf *out);
    enum kl_status (*scan)(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                           struct kl_bytes to, kl_scan_fn fn, void *arg);
    enum kl_status (*write)(struct kl_kv *kv, const struct kl_batch *batch, bool sync);
    enum kl_status (*flush)(struct kl_kv *kv);
    enum kl_status (*compact)(struct kl_kv *kv, struct kl_bytes from, struct kl_bytes to);
    /* Returns NULL if out of memory, or if the store cannot be reopened after a failed write. */
    struct kl_kv_snap *(*snap_new)(struct kl_kv *kv);
    void (*snap_free)(struct kl_kv *kv, struct kl_kv_snap *snap);
    void (*close)(struct kl_kv *kv);
    enum kl_status (*separate)(struct kl_kv *kv); /* NULL if the store has no separate tables */
    /* The shredding functions are NULL if deleted records disappear at once. */
    enum kl_status (*owes)(struct kl_kv *kv, enum kl_kv_debt *owes);
    void (*shred_begin)(struct kl_kv *kv);
    enum kl_status (*shred)(struct kl_kv *kv, bool *more);
    /* These are NULL if the store has no files. */
    enum kl_status (*tables)(struct kl_kv *kv, struct kl_buf *out);
    enum kl_status (*verify)(struct kl_kv *kv, const struct kl_kv_table *table, char *err,
                             size_t err_len);
};

/* The common part of a store. Implementations embed it as their first member. */
struct kl_kv {
    const struct kl_kv_ops *ops;
    /* Called, on any thread, before a call returns KL_CORRUPT for damaged data or KL_IO for a
     * failing disk. Set it before using the store. May be NULL. */
    void (*fault)(void *ctx, enum kl_status status, const char *why);
    void *fault_ctx;
    /* Returns true if the record under this key must be shredded (kl_kv_shred) once deleted. Must
     * be pure and thread-safe. Set it before writing to the store; if NULL, nothing is shredded.
     * Deleting two adjacent secret keys of one byte also compacts all keys between them, if the
     * disk has room for that. */
    bool (*is_secret)(struct kl_bytes key);
    /* A thread-safe monotonic clock in microseconds, used to throttle compactions and to find slow
     * steps of scans (gaps.h). Set it before the store is shared; if NULL, neither is done. */
    uint64_t (*clock)(void);
    /* Disables the throttling of compactions. Only the writing thread uses it. */
    bool hurries;
};

/*
 * All calls below may block on the disk and are safe from any thread.
 *
 *   get    Replaces *out. Returns KL_NOT_FOUND, or fails with KL_IO, KL_CORRUPT or KL_NO_MEMORY.
 *          A NULL snap reads the newest state.
 *   write  Writes the batch atomically, and durably if `sync` is set. KL_NO_SPACE means that the
 *          disk is full: nothing was written and reads still work.
 *   flush  Makes all earlier writes durable, whatever their `sync` was.
 *   snap   Gives an unchanging view until it is freed. It may keep that state's files on the disk.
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
 * Switches to keeping new records whose key begins with KL_STORE_LARGE in separate tables
 * (leveldb/separate.c). Each new such key must be greater than all earlier ones. A get through a
 * snapshot may then also find such a record written after the snapshot; a scan does not. Older
 * releases cannot see these records, so the switch is permanent and requires a feature level.
 * Returns KL_OK also if the store has already switched.
 */
static inline enum kl_status kl_kv_separate(struct kl_kv *kv)
{
    return kv->ops->separate == NULL ? KL_OK : kv->ops->separate(kv);
}
/*
 * Shredding. A deleted record stays in the store's files until they are compacted, which may never
 * happen. Once kl_kv_shred() returns KL_OK with *more false, no file holds any secret record
 * (is_secret) deleted before the last kl_kv_shred_begin(); later deletions wait for the next round.
 * Each call does one step, which may take seconds, and sets *more if another is needed. Retry later
 * after KL_UNAVAILABLE (a snapshot still shows the deleted data) or KL_NO_SPACE (compaction needs
 * space). Pending work survives a crash.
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
/* Reports whether kl_kv_shred() has work to do, now or after another kl_kv_shred_begin(). Call it
 * after opening the store and before writing to it. */
static inline enum kl_status kl_kv_owes(struct kl_kv *kv, enum kl_kv_debt *owes)
{
    *owes = KL_KV_OWES_NOTHING;
    return kv->ops->owes == NULL ? KL_OK : kv->ops->owes(kv, owes);
}
/* Replaces *out with an array of struct kl_kv_table: the files that hold the store's records
 * now. */
static inline enum kl_status kl_kv_tables(struct kl_kv *kv, struct kl_buf *out)
{
    kl_buf_clear(out);
    return kv->ops->tables == NULL ? KL_OK : kv->ops->tables(kv, out);
}
/* Verifies one table file by reading it from the disk. Returns KL_OK, also if the table has since
 * been removed; KL_CORRUPT with a message in err, without calling `fault`; or KL_UNAVAILABLE if it
 * could not be checked now. */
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

/* A store and an optional snapshot, both borrowed, from which kl_kv_view() makes a view for
 * server/core. */
struct kl_kv_view {
    struct kl_kv *kv;
    struct kl_kv_snap *snap;
};
struct kl_view kl_kv_view(struct kl_kv_view *v);

/* Opens or creates a LevelDB store in its own directory. Writes torn by a power failure are cut
 * off, so the store may lose its last unsynced batches but never one in the middle. On KL_CORRUPT,
 * KL_IO or KL_NO_SPACE err receives a message; on KL_OK it describes what was cut off, or is "".
 * cache_bytes limits the block cache. */
KL_MUST_USE enum kl_status kl_kv_leveldb_open(const char *dir, size_t cache_bytes,
                                              struct kl_kv **out, char *err, size_t err_len);
/* Removes a LevelDB directory that is not open. KL_OK also when there is none. */
KL_MUST_USE enum kl_status kl_kv_leveldb_destroy(const char *dir);

/* Creates an empty in-memory store. */
KL_MUST_USE enum kl_status kl_kv_memory_new(struct kl_kv **out);

/* Computes SHA-256 over all records in key order (be32 key length, key, be32 value length,
 * value). */
KL_MUST_USE enum kl_status kl_kv_digest(struct kl_kv *kv, struct kl_kv_snap *snap, uint8_t out[32],
                                        uint64_t *records);

#endif
