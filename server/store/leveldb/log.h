/*
 * Reads and writes LevelDB's log format, which its write-ahead logs (*.log) and its manifests have:
 *
 *   file      blocks of 32,768 bytes; the last may be shorter
 *   block     fragments; fewer than 7 bytes that are left at its end are skipped
 *   fragment  le32 checksum, le16 length, u8 type, that many bytes; never across blocks
 *   type      1 a whole record; 2 the first, 3 a middle, 4 the last fragment of one
 *   checksum  CRC-32C of type and bytes, rotated right by 15 bits, plus 0xa282ead8
 */
#ifndef KL_STORE_LEVELDB_LOG_H
#define KL_STORE_LEVELDB_LOG_H

#include "common/buf.h"

struct kl_leveldb_log {
    struct kl_bytes file;   /* borrowed */
    uint64_t origin;        /* the offset of `file` in the log, if it is only a part of it */
    size_t pos;             /* where the next record should start */
    struct kl_bytes record; /* the last record read; valid until the next call */
    struct kl_buf joined;
    uint32_t crc[256];
};

/* Starts reading at the beginning of the file. kl_leveldb_log_done() wipes and frees the buffer. */
void kl_leveldb_log_init(struct kl_leveldb_log *log, struct kl_bytes file);
void kl_leveldb_log_done(struct kl_leveldb_log *log);

/* Reads the record at pos and advances pos. Returns KL_NOT_FOUND, leaving pos unchanged, if no
 * intact record is there. */
KL_MUST_USE enum kl_status kl_leveldb_log_next(struct kl_leveldb_log *log);
/* Reads the next intact record at any offset from pos on. Returns KL_NOT_FOUND if there is none. */
KL_MUST_USE enum kl_status kl_leveldb_log_find(struct kl_leveldb_log *log);
/* Overwrites the record that was read from position `at` with one of the same length. `file` is
 * the log's file. */
void kl_leveldb_log_replace(const struct kl_leveldb_log *log, uint8_t *file, size_t at,
                            struct kl_bytes record);
/* Appends the fragments of a record to *out, whose first byte will be at the offset `origin` of a
 * log. `log` supplies only the table for checksums. */
KL_MUST_USE enum kl_status kl_leveldb_log_put(const struct kl_leveldb_log *log,
                                              struct kl_bytes record, uint64_t origin,
                                              struct kl_buf *out);

/* Takes a varint off the front of *b. Returns false if there is no whole one. */
KL_MUST_USE bool kl_leveldb_take_varint(struct kl_bytes *b, uint64_t *value);

#endif
