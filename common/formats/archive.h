/*
 * The file format of a vault backup: a header followed directly by encrypted parts, of which the
 * last is marked. Integers are big-endian and text is padded with zeros. Only servers read the
 * content of the parts (server/crypto/backup/archive.h); clients need only their lengths.
 *
 *   offset  size  head
 *        0     8  "KLUISVLT"
 *        8     4  format: 1, or 257 if the backup carries its key
 *       12     4  zero
 *       16    16  id of the backup, random
 *       32    16  fingerprint of the geography root
 *       48    32  salt, random; the first 4 bytes may be the tag of the cluster
 *       80    64  geography
 *      144    36  subscription, lower case
 *      180    28  name of the vault
 *      208     8  index of the log entry at which the backup was taken
 *      216     8  time of that entry, Unix milliseconds
 *      224    16  tag over bytes 0..223
 *
 *        0     4  part: bytes of ciphertext, n
 *        4     4  1 in the last part, otherwise 0
 *        8    12  nonce, random
 *       20     n  ciphertext
 *     20+n    16  tag
 *
 * A carried key (recovery_file.h) precedes the first part's ciphertext as associated data. It counts
 * towards n, so clients of earlier releases write and restore such a backup like any other.
 *
 * In a cluster backup (kluis cluster backup), each Raft group has the same form, with the magic
 * "KLUISGRP", "group-N" as the vault name, and the cluster's own subscription. The file contains
 * all groups, with the metadata group last:
 *
 *        0     8  "KLUISCLS"
 *        8     4  format: 1
 *       12     4  length of the next field, n
 *       16     n  the keyring, packed: wrapped by the seal; then, if the cluster stores its
 *                 topology, a packed kluis.archive.ClusterHead
 *     16+n        head and parts of each group; all heads have one id
 *
 * The bases of a continuous archive are such groups with every record. Their heads have the magic
 * "KLUISBAS", and the id of an archive root in the first four bytes of the fingerprint. A cluster
 * backup has that form too while a replaced seal knows the backup key.
 *
 * Each part's tag also authenticates the part number, the header and the preceding tag. A part
 * therefore cannot be omitted, duplicated, moved or taken from another backup, and truncation is
 * detected.
 */
#ifndef KL_FORMATS_ARCHIVE_H
#define KL_FORMATS_ARCHIVE_H

#include "common/bytes.h"
#include "common/limits.h"

#define KL_ARCHIVE_MAGIC     "KLUISVLT"
#define KL_ARCHIVE_GROUP     "KLUISGRP"
#define KL_ARCHIVE_BASE      "KLUISBAS"
#define KL_ARCHIVE_CLUSTER   "KLUISCLS"
#define KL_ARCHIVE_FORMAT    1
#define KL_ARCHIVE_KEYRING   16 /* Offset of the keyring in a cluster backup file. */
#define KL_ARCHIVE_HEAD_LEN  240
#define KL_ARCHIVE_TAG_LEN   16
#define KL_ARCHIVE_PART_HEAD 20
/* Offsets in a head. */
#define KL_ARCHIVE_AT_ID     16
#define KL_ARCHIVE_AT_KEY_ID 32
#define KL_ARCHIVE_AT_INDEX  208
#define KL_ARCHIVE_AT_TIME   216
/* The maximum size of a part. A part ends once it holds KL_ARCHIVE_PART_FULL bytes, but the last
 * item added to it may be of the largest size. */
#define KL_ARCHIVE_PART_MAX (KL_ARCHIVE_PART_HEAD + KL_ARCHIVE_PLAIN_MAX + KL_ARCHIVE_TAG_LEN)

/* Returns the total length of the part that begins with these KL_ARCHIVE_PART_HEAD bytes, or 0 if
 * they are not a valid part header. */
static inline size_t kl_archive_part_len(const uint8_t *head)
{
    const size_t n = kl_get_be32(head);

    return n == 0 || n > KL_ARCHIVE_PLAIN_MAX || kl_get_be32(head + 4) > 1
               ? 0
               : KL_ARCHIVE_PART_HEAD + n + KL_ARCHIVE_TAG_LEN;
}

static inline bool kl_archive_part_is_last(const uint8_t *head)
{
    return kl_get_be32(head + 4) == 1;
}

#endif
