/*
 * Encryption of whole-vault and group backups. common/formats/archive.h describes the file layout,
 * and proto/archive.proto the contents of the parts.
 * HKDF-SHA256 derives three AES-256-GCM keys: for the header, for the parts, and for the cursors
 * that clients hold between pages. Its key is the geography root, and its salt is in the header.
 * Its info is "kluis vault backup 1" or "kluis group backup 1", followed by the geography and the
 * subscription, padded as in the header. Every node in the geography can derive the keys, so
 * another node can continue a backup. That node may encrypt the same part again, so nonces are
 * random. The base of a continuous archive uses an archive root, which no other cluster shares.
 */
#ifndef KL_CRYPTO_BACKUP_ARCHIVE_H
#define KL_CRYPTO_BACKUP_ARCHIVE_H

#include "common/buf.h"
#include "common/formats/archive.h"
#include "server/crypto/keyring/keyring.h"

struct kl_archive_head {
    bool of_group;      /* True for the backup of a group, false for that of a vault. */
    uint32_t base_root; /* In the base of an archive, the id of the archive root; otherwise 0. */
    uint8_t id[KL_ID_LEN];
    char geography[KL_LOCATION_MAX + 1];
    char subscription[37];
    char vault[KL_VAULT_NAME_MAX + 1];
    uint64_t index, time_ms;
    /* Identifies the cluster that wrote the backup. If 0 was written, a random number is read. */
    uint32_t cluster_tag;
    bool carries_key; /* The first part holds the backup's key, wrapped by the seal. */
};

struct kl_archive; /* Holds the derived keys of one backup. */

/* Writes the header of a new backup. Returns KL_INVALID_ARGUMENT if a name in it is invalid. */
KL_MUST_USE enum kl_status kl_archive_new(struct kl_keyring *ring,
                                          const struct kl_archive_head *head,
                                          uint8_t out[KL_ARCHIVE_HEAD_LEN]);
/* Authenticates a header and derives the backup's keys. Fails with KL_BLOB_MALFORMED,
 * KL_BLOB_FORMAT, KL_BLOB_TRUNCATED, KL_BLOB_TAMPERED, or KL_BLOB_GEOGRAPHY if the backup is from
 * another geography. If `geography` is NULL, any geography whose root is in the ring is accepted.
 * ring is borrowed until *out is freed. */
KL_MUST_USE enum kl_status kl_archive_open(struct kl_keyring *ring, struct kl_bytes head,
                                           const char *geography, struct kl_archive **out);
/* Parses a header WITHOUT authenticating it. */
KL_MUST_USE enum kl_status kl_archive_peek(struct kl_bytes in, struct kl_archive_head *head);
const struct kl_archive_head *kl_archive_head(const struct kl_archive *a);
void kl_archive_free(struct kl_archive *a); /* a may be NULL. */

/* The position of a part in a backup, which is part of its associated data. */
struct kl_archive_place {
    uint64_t number;
    uint8_t
        before[KL_ARCHIVE_TAG_LEN]; /* The tag that precedes this part; updated after each part. */
};
/* Returns the length of the carried key in the part at this place, or 0. */
size_t kl_archive_carried_len(const struct kl_archive *a, const struct kl_archive_place *place);
/* Encrypts a part, appends it to *out and advances *place. `plain` begins with any carried key,
 * which is not encrypted again, and which kl_archive_get() leaves out. */
KL_MUST_USE enum kl_status kl_archive_put(const struct kl_archive *a,
                                          struct kl_archive_place *place, bool last,
                                          struct kl_bytes plain, struct kl_buf *out);
/* Decrypts exactly one part into *plain and advances *place. Returns KL_BLOB_TRUNCATED if the part
 * is incomplete, and KL_BLOB_TAMPERED if it was modified or belongs elsewhere. */
KL_MUST_USE enum kl_status kl_archive_get(const struct kl_archive *a,
                                          struct kl_archive_place *place, struct kl_bytes part,
                                          struct kl_buf *plain, bool *last);

/* Encrypt and decrypt a paging cursor, which only nodes of the geography can read or create.
 * Decryption fails with KL_BLOB_TAMPERED. */
KL_MUST_USE enum kl_status kl_archive_seal_cursor(const struct kl_archive *a, struct kl_bytes plain,
                                                  struct kl_buf *out);
KL_MUST_USE enum kl_status kl_archive_open_cursor(const struct kl_archive *a,
                                                  struct kl_bytes cursor, struct kl_buf *plain);

/* The key of the record Settings (proto/archive.proto) in a cluster backup. No store has it. */
#define KL_BACKUP_SETTINGS_KEY "#"

/* Appends a record of a store to the plaintext of a part. */
KL_MUST_USE enum kl_status kl_backup_add_record(struct kl_buf *plain, struct kl_bytes key,
                                                struct kl_bytes value);
/* Returns true for the keys of remembered requests and events, which no restored cluster has. */
static inline bool kl_backup_leaves_out(struct kl_bytes key)
{
    return key.len != 0 && (key.ptr[0] == 'q' || key.ptr[0] == 'e' || key.ptr[0] == 'h');
}

#endif
