/*
 * The format of a segment of the continuous archive: the committed log entries of one Raft group in
 * one range of indexes. Only nodes can decrypt it (server/crypto/backup/segment.h). Integers are
 * big-endian, and times are Unix milliseconds.
 *
 *   offset  size
 *        0     8  "KLUISSEG"
 *        8     4  format: 1
 *       12     4  bytes of ciphertext, n
 *       16    88  the members of struct kl_archive_segment, in their order
 *      104    24  salt, random
 *      128     n  ciphertext; for each entry, index(8), length(4) and the entry (server/core/entry.h)
 *    128+n    16  tag over all of the above
 *
 * A segment without entries is a mark. It proves how far the log had come at a time, and it is the
 * position from which the archiver asks for more.
 */
#ifndef KL_FORMATS_ARCHIVE_SEGMENT_H
#define KL_FORMATS_ARCHIVE_SEGMENT_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"

enum {
    KL_ARCHIVE_SEGMENT_AT_SALT = 104,
    KL_ARCHIVE_SEGMENT_HEAD = 128,
    KL_ARCHIVE_MARK_LEN = KL_ARCHIVE_SEGMENT_HEAD + 16,
    KL_ARCHIVE_ENTRY_HEAD = 12,
    KL_ARCHIVE_ENTRIES_MAX = KL_ARCHIVE_ENTRY_HEAD + KL_ENTRY_MAX,
    KL_ARCHIVE_SEGMENT_MAX = KL_ARCHIVE_MARK_LEN + KL_ARCHIVE_ENTRIES_MAX,
};

struct kl_archive_segment {
    uint8_t chain[KL_ID_LEN]; /* The id of the base. */
    /* Changes when the group is restored. For the metadata group, it is the cluster's identity. */
    uint8_t history[KL_ID_LEN];
    uint32_t group;
    uint32_t root;           /* The id of the archive root (see kl_keyring_archive_root()). */
    uint64_t after, through; /* The segment has every command entry in (after, through]. */
    uint64_t through_ms;     /* The timestamp of entry `through`. */
    /* The log up to `through` has every write that was acknowledged before this calendar time. */
    uint64_t until_ms;
    uint64_t cluster_ms; /* The same moment in cluster time, which never goes back. */
    /* The calendar time less the group's stored calendar time (server/core/calendar.h). */
    int64_t offset_ms;
};

/* Writes a header, except for its salt. */
void kl_archive_segment_write(const struct kl_archive_segment *s, size_t entries_len,
                              uint8_t out[KL_ARCHIVE_SEGMENT_HEAD]);
/* Parses a header WITHOUT authenticating it. *len receives the length of the whole segment. Fails
 * with KL_BLOB_TRUNCATED, KL_BLOB_MALFORMED or KL_BLOB_FORMAT. */
KL_MUST_USE enum kl_status kl_archive_segment_peek(struct kl_bytes in,
                                                   struct kl_archive_segment *out, size_t *len);
/* Removes the first entry from the plaintext of a segment. Returns false if there is no whole one. */
bool kl_archive_entries_next(struct kl_bytes *entries, uint64_t *index, struct kl_bytes *entry);

#endif
