/*
 * A cache of key ranges in which a LevelDB instance has no record.
 *
 * A LevelDB iterator steps over every deletion marker up to the next record, even beyond the end of
 * the scan, and the markers stay until a compaction happens to reach them. After a mass deletion,
 * each periodic scan of an empty range would repeat that work. A scan therefore reports its slow
 * steps here, and later scans seek past the range that such a step crossed.
 *
 * The cache never hides a record. Writes are numbered, and a reader passes as `now` the number of
 * the last write that its state certainly includes (recent.h). A gap is served only to readers that
 * include all writes which began before it was noted. A later write cuts its keys out of the gaps
 * before it reaches LevelDB.
 *
 * Any thread may call these functions. None blocks for long.
 */
#ifndef KL_GAPS_H
#define KL_GAPS_H

#include "common/batch.h"

enum {
    KL_GAPS_MAX = 64,
    KL_GAP_KEY_MAX = 264, /* the longest bound of a gap, in bytes */
    KL_GAP_COST_MIN = 25, /* in microseconds; a faster step is not worth a gap */
    /* Gaps end before the keys that begin with this byte. Those include the store's hidden keys,
     * which are written without appearing in a batch. */
    KL_GAP_LAST_BYTE = 0xff,
};

struct kl_gaps;

struct kl_gap_key {
    size_t len;
    uint8_t bytes[KL_GAP_KEY_MAX];
};

/* A range without records, which includes `from` and excludes `to`. */
struct kl_gap {
    struct kl_gap_key from, to;
};

static inline struct kl_bytes kl_gap_bytes(const struct kl_gap_key *key)
{
    return kl_bytes_of(key->bytes, key->len);
}
/* Sets *out to the key or, if `after` is set, to the smallest greater key. Returns false if that is
 * too long. */
bool kl_gap_key_set(struct kl_gap_key *out, struct kl_bytes key, bool after);

/* Creates a cache, or returns NULL if out of memory. Free it with kl_gaps_free(). */
struct kl_gaps *kl_gaps_new(void);
void kl_gaps_free(struct kl_gaps *gaps);

/* Copies the first gap that ends after `key`, or returns false if none is known. The reader's
 * snapshot or iterator must exist before this call; the copy then stays true for it. */
bool kl_gaps_next(struct kl_gaps *gaps, struct kl_bytes key, uint64_t now, struct kl_gap *out);

/* Reports that a reader found no record in [from, to), which took `cost_us` microseconds. An empty
 * `to` means no upper bound. A full cache drops a gap that is cheap or was not used recently. */
void kl_gaps_note(struct kl_gaps *gaps, struct kl_bytes from, struct kl_bytes to, uint64_t now,
                  uint64_t cost_us);

/* Takes the batch's new records out of the gaps. Call it before the write with this number. */
void kl_gaps_write(struct kl_gaps *gaps, const struct kl_batch *batch, uint64_t number);

/* Drops all gaps. Call it while the instance has no readers. */
void kl_gaps_clear(struct kl_gaps *gaps);

#endif
