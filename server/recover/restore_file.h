/* Reads a file written by `kluis cluster backup` (common/formats/archive.h) sequentially. */
#ifndef KL_RESTORE_FILE_H
#define KL_RESTORE_FILE_H

#include "server/config/config.h"
#include "server/crypto/backup/archive.h"

#include <stdio.h>

struct kl_restore_file;

/* Opens the file and unlocks its keyring with the configured seal. Fails with KL_IO, KL_CRYPTO
 * (wrong seal), KL_BLOB_* or KL_NO_MEMORY, and a message in err. */
KL_MUST_USE enum kl_status kl_restore_file_open(const char *path, const struct kl_config *config,
                                                struct kl_restore_file **out, char *err,
                                                size_t err_len);
/* Does the same with a descriptor, which it takes over. `name` is copied, for messages. */
KL_MUST_USE enum kl_status kl_restore_file_adopt(int fd, const char *name,
                                                 const struct kl_config *config,
                                                 struct kl_restore_file **out, char *err,
                                                 size_t err_len);
/* Takes over a descriptor that stands at the start of a group, to read groups with a borrowed ring.
 * Returns NULL without memory. */
struct kl_restore_file *kl_restore_file_of_groups(int fd, const char *name,
                                                  struct kl_keyring *ring);
/* Reads only the header of a cluster backup, and appends its keyring and fence to the empty *packed.
 * Returns KL_BLOB_KIND for the backup of a vault. */
KL_MUST_USE enum kl_status kl_restore_file_header(FILE *f, struct kl_buf *packed);
void kl_restore_file_close(struct kl_restore_file *f); /* f may be NULL. */
/* Returns the fence of the header (server/core/backup_fence.h), borrowed from f. It is empty if the
 * cluster did not store its topology. */
struct kl_bytes kl_restore_file_fence(const struct kl_restore_file *f);
bool kl_restore_file_needs_shares(const struct kl_restore_file *f);
/* Returns the keys of the backup, borrowed from f. */
struct kl_keyring *kl_restore_file_keyring(const struct kl_restore_file *f);
/* Returns the seal that has opened them, borrowed from f. */
struct kl_seal *kl_restore_file_seal(const struct kl_restore_file *f);
/* Replaces the keys and the fence with those of another header under the same seal. */
KL_MUST_USE enum kl_status kl_restore_file_replace_header(struct kl_restore_file *f,
                                                          struct kl_bytes packed);
/* Takes over `groups`, also on failure, and reads all groups from the start of that file. */
KL_MUST_USE enum kl_status kl_restore_file_replace_groups(struct kl_restore_file *f, FILE *groups);
/* Writes everything as one cluster backup, and syncs it. Afterwards f can only be closed. Returns
 * false with errno set. */
bool kl_restore_file_save(struct kl_restore_file *f, int fd);

/* Advances to the next group. *head is borrowed until the next call. Returns KL_NOT_FOUND after the
 * last group. */
KL_MUST_USE enum kl_status kl_restore_file_group(struct kl_restore_file *f, uint16_t *group,
                                                 const struct kl_archive_head **head, char *err,
                                                 size_t err_len);
/* Reads the next record of the current group. Key and value are borrowed until the next call.
 * Returns KL_NOT_FOUND after the group's last record. */
KL_MUST_USE enum kl_status kl_restore_file_record(struct kl_restore_file *f, struct kl_bytes *key,
                                                  struct kl_bytes *value, char *err,
                                                  size_t err_len);

#endif
