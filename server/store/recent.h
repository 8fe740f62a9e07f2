/*
 * A cache of small, recently read records. LevelDB searches every table that may hold a key, and
 * each miss counts towards compacting that table. Records read with every write, such as a vault's
 * or an object's, would otherwise trigger useless compactions. The cache also remembers missing
 * records, such as the table of moves, which each log entry looks for.
 *
 * The cache never returns stale data. Writes are numbered, and each set of slots records the last
 * write to any of its keys. A reader's result is cached only if no write has touched the set since
 * the read began. A snapshot is served only values that were written before it and have not changed
 * since.
 *
 * Any thread may call these functions, but only one writer at a time may call write_begin and
 * write_end. None blocks for long.
 */
#ifndef KL_RECENT_H
#define KL_RECENT_H

#include "common/batch.h"

struct kl_recent;

/* Replaces KL_RECENT_RECORD_MAX for keys that begin with KL_STORE_LARGE, in bytes. */
enum { KL_RECENT_LARGE_MAX = 2048 };

enum kl_recent_state { KL_RECENT_UNKNOWN, KL_RECENT_ABSENT, KL_RECENT_PRESENT };

/* Creates a cache, or returns NULL if out of memory. Free it with kl_recent_free(). */
struct kl_recent *kl_recent_new(void);
void kl_recent_free(struct kl_recent *r);

/* Returns the number of the last completed write. Call it before reading the store or creating a
 * snapshot. */
uint64_t kl_recent_now(const struct kl_recent *r);
/* Looks up the record as of write `now`, and replaces *out if it is present. */
enum kl_recent_state kl_recent_get(struct kl_recent *r, struct kl_bytes key, uint64_t now,
                                   struct kl_buf *out);
/* Caches a record that was read from the store as of write `now`, unless it is too long. */
void kl_recent_keep(struct kl_recent *r, struct kl_bytes key, struct kl_bytes value, uint64_t now);
/* Notes that the store had no such record as of write `now`. */
void kl_recent_keep_absent(struct kl_recent *r, struct kl_bytes key, uint64_t now);

/* Call these before and after each write to the store. If `done` is false, the write may or may not
 * have taken effect. */
void kl_recent_write_begin(struct kl_recent *r, const struct kl_batch *batch);
void kl_recent_write_end(struct kl_recent *r, const struct kl_batch *batch, bool done);

#endif
