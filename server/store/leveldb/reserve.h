/*
 * The reserve of a LevelDB store: disk space that is released when the disk is full, so that
 * deletions can still be written and the tables around them merged.
 */
#ifndef KL_STORE_LEVELDB_RESERVE_H
#define KL_STORE_LEVELDB_RESERVE_H

#include "server/store/kv.h"

/*
 * Releases the reserve when the disk has filled, and allocates it again when there is enough space.
 * Returns true while it is released. The store then accepts writes for as long as they fit, so the
 * caller must admit only those that lead to more space. A store for which this is never called
 * refuses all writes on a full disk.
 *
 * kv      From kl_kv_leveldb_open().
 * needed  The last call returned true, or other files on this disk cannot be allocated. Without it
 *         the call does no I/O unless a write has failed.
 *
 * Call it from the thread that writes.
 */
bool kl_kv_leveldb_on_reserve(struct kl_kv *kv, bool needed);

/* Releases the reserve even if the disk has space for it, until kl_kv_leveldb_on_reserve() is
 * called with `needed`. Call it from the thread that writes. */
void kl_kv_leveldb_release_reserve(struct kl_kv *kv);

/* Opens a store that receives a snapshot. It has no reserve of its own, so that it fits
 * into the space that a live store releases on a full disk. It refuses a write with KL_NO_SPACE
 * unless KL_STORE_HEADROOM bytes stay free. Otherwise it works like kl_kv_leveldb_open(). */
KL_MUST_USE enum kl_status kl_kv_leveldb_open_staged(const char *dir, size_t cache_bytes,
                                                     struct kl_kv **out, char *err, size_t err_len);

/* Frees the reserved space of a closed store at once, ahead of kl_kv_leveldb_destroy(). */
void kl_kv_leveldb_drop_reserve(const char *dir);

/* The rest is internal to the store. A compaction (merge) writes its new tables before removing the
 * old ones, so on a nearly full disk it must cover a narrow key range. */
struct level;

/* Returns true if the free space is ample for merging the tables between two keys. */
bool kl_level_merge_fits(struct level *l, struct kl_bytes from, struct kl_bytes to);
/* Shortens a batch of ordered keys until kl_level_merge_fits() holds for its large records. At
 * least one key stays. versions may be NULL. */
void kl_level_merge_trim(struct level *versions, struct kl_batch *keys);

#endif
