/*
 * Writes and splits the numbered files of a continuous archive, WITHOUT authenticating them. A file
 * is a sequence of segments (common/formats/archive_segment.h) and of these records, whose integers
 * are big-endian:
 *
 *   offset  size
 *        0     8  "KLUISREC"
 *        8     4  kind
 *       12     4  bytes of content, n
 *       16    16  id of a base
 *       32     4  group
 *       36     4  zero
 *       40     8  offset of the content in that base
 *       48     8  size of that base
 *       56     n  content
 *
 * A vault group's base is its first mark, followed by the group as in a cluster backup. It is cut into
 * chunks, so that a large base delays no other group's entries. Its id starts like the chain's, and is
 * in the segments that follow it, which may be stored before its last chunk.
 *
 * The first file of a chain starts with the marks of the file `base`. Each file ends with a mark or an
 * AWAITED record of every active group, in descending order. Release 0.19 wrote only segments.
 */
#ifndef KL_ARCHIVE_RECORDS_H
#define KL_ARCHIVE_RECORDS_H

#include "common/formats/archive_segment.h"

#define KL_ARCHIVE_ALL_GROUPS UINT32_MAX

enum {
    KL_ARCHIVE_RECORD_HEAD = 56,
    KL_ARCHIVE_CONTENT_MAX = 1 << 20,
    KL_ARCHIVE_SHARED_ID_LEN = 8, /* The bytes that a base's id has in common with its chain's. */
};

enum kl_archive_record_kind {
    KL_ARCHIVE_SEGMENT = 0, /* It has its own header. */
    KL_ARCHIVE_KEYS = 1,    /* A packed KeyringRecord, before any segment that needs its keys. */
    KL_ARCHIVE_CHUNK = 2,
    KL_ARCHIVE_AWAITED = 3, /* The chain has no complete base for the group's present log. */
};

struct kl_archive_record {
    enum kl_archive_record_kind kind;
    uint32_t group;
    uint8_t base[KL_ID_LEN];
    uint64_t offset, base_bytes;
    struct kl_archive_segment segment; /* Only for a segment, */
    struct kl_bytes content;           /* whose content includes its header and its tag. */
};

/* Writes the header of a record that is not a segment. */
void kl_archive_record_write(const struct kl_archive_record *record,
                             uint8_t out[KL_ARCHIVE_RECORD_HEAD]);

/* The record is borrowed. Any status but KL_OK ends the reading. */
typedef enum kl_status (*kl_archive_record_fn)(void *arg, const struct kl_archive_record *record);
/* Calls fn for each record of the group, and closes fd. Returns the status of fn or of
 * kl_archive_segment_peek(), KL_IO or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_archive_read_records(int fd, uint32_t group, kl_archive_record_fn fn,
                                                   void *arg);

/* Computes the checksum of a whole file: the first 8 bytes of its SHA-256, with the lowest bit set so
 * that it is not 0. Leaves the file's position alone. Returns false with errno set. */
bool kl_archive_checksum(int fd, uint64_t *bytes, uint64_t *sum);

#endif
