/*
 * The recovery file: the backup keys of a cluster, wrapped by its seal. With this file and that
 * seal, a new cluster of the same geography can open the vault and object backups of a lost one.
 * Integers are big-endian; text is padded with zeros.
 *
 *   offset  size  field
 *        0     8  "KLUISREC"
 *        8     4  format: 1
 *       12     4  number of keys, k: 1 to 16
 *       16     4  number of retired keys, r: 0 to 256
 *       20    16  identity of the cluster
 *       36     8  revision of the keyring
 *       44     8  id of the seal
 *       52    64  geography
 *      116  84*k  for each key, the current one last: its id (16 bytes), and the key as the keyring
 *                 wraps it (68 bytes, server/crypto/keyring/keyring.h)
 *        .  16*r  ids of retired keys
 *        .    32  tag: HKDF-SHA256 of the seal's key, with all bytes before the tag as the salt
 *
 * The same keyring always gives the same bytes. This header only parses the file. Writing it and
 * checking its tag need the seal (server/crypto/backup/recovery.h).
 *
 * From feature level 20 on, the backup of a vault or an object carries a recovery file with only
 * its own key, because clients such as Azure's store nothing but the backup.
 */
#ifndef KL_FORMATS_RECOVERY_FILE_H
#define KL_FORMATS_RECOVERY_FILE_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"

#define KL_RECOVERY_MAGIC "KLUISREC"

enum {
    KL_RECOVERY_FORMAT = 1,
    KL_RECOVERY_HEAD_LEN = 116,
    KL_RECOVERY_SEAL_ID_LEN = 8,
    KL_RECOVERY_CIPHERTEXT_LEN = 68,
    KL_RECOVERY_KEY_LEN = KL_ID_LEN + KL_RECOVERY_CIPHERTEXT_LEN,
    KL_RECOVERY_TAG_LEN = 32,
    KL_RECOVERY_KEYS_MAX = 1 + KL_GEOGRAPHY_OLDER_MAX,
    KL_RECOVERY_FILE_MAX = KL_RECOVERY_HEAD_LEN + KL_RECOVERY_KEYS_MAX * KL_RECOVERY_KEY_LEN +
                           KL_GEOGRAPHY_RETIRED_MAX * KL_ID_LEN + KL_RECOVERY_TAG_LEN,
    KL_CARRIED_KEY_LEN = KL_RECOVERY_HEAD_LEN + KL_RECOVERY_KEY_LEN + KL_RECOVERY_TAG_LEN,
    KL_CARRIES_KEY = 256,         /* Added to the format number of a backup that carries its key. */
    KL_CARRIED_KEY_AT_BLOB = 356, /* The offset of the key in the backup of an object. */
};

/* The pointers are borrowed from the parsed bytes. Nothing here has been authenticated. */
struct kl_recovery_file {
    const uint8_t *cluster_id; /* KL_ID_LEN bytes */
    uint64_t revision;
    const uint8_t *seal_id; /* KL_RECOVERY_SEAL_ID_LEN bytes */
    char geography[KL_LOCATION_MAX + 1];
    const uint8_t *keys; /* KL_RECOVERY_KEY_LEN bytes each */
    size_t keys_n;
    const uint8_t *retired; /* KL_ID_LEN bytes each */
    size_t retired_n;
    struct kl_bytes body; /* everything before the tag */
    const uint8_t *tag;
};

/* Returns KL_BLOB_MALFORMED for anything but a recovery file, KL_BLOB_FORMAT for one of another
 * format, and KL_BLOB_TRUNCATED for one that is too short. */
KL_MUST_USE enum kl_status kl_recovery_parse(struct kl_bytes bytes, struct kl_recovery_file *out);

/* Returns the recovery file that a backup carries, given the start of that backup. Returns any
 * other bytes unchanged. */
struct kl_bytes kl_recovery_within(struct kl_bytes start);

/* Returns the id of key number i. The wrapped key follows it. */
static inline const uint8_t *kl_recovery_key(const struct kl_recovery_file *file, size_t i)
{
    return file->keys + i * KL_RECOVERY_KEY_LEN;
}

/* Returns true if `newer` holds every key of `older` or lists it as retired. */
bool kl_recovery_supersedes(const struct kl_recovery_file *newer,
                            const struct kl_recovery_file *older);

#endif
