/*
 * Handles files that hold secrets: writes them atomically with the right mode from the start, and
 * checks that other users cannot access them.
 */
#ifndef KL_CRYPTO_FILES_H
#define KL_CRYPTO_FILES_H

#include "common/bytes.h"
#include "common/status.h"

#include <sys/types.h>

/*
 * Writes a file atomically: under a temporary name, synced, then renamed. If the file exists and
 * `replace` is false, fails with KL_ALREADY_EXISTS. A replacement keeps the old file's owner, group
 * and their permissions, as far as the caller is allowed to set them. Other failures are KL_IO. err
 * receives a message.
 */
KL_MUST_USE enum kl_status kl_file_write(const char *path, struct kl_bytes content, mode_t mode,
                                         bool replace, char *err, size_t err_len);

/* Keeps a backup of a file under the first free name of PATH.old, PATH.old2 and so on, and writes
 * that name to `kept`. The hundredth name is reused. Returns KL_NOT_FOUND if the file does not
 * exist, or KL_IO. */
KL_MUST_USE enum kl_status kl_file_keep(const char *path, char *kept, size_t kept_len);
/* Undoes kl_file_keep(): moves the kept file back to `path`, replacing any file that is there. */
void kl_file_put_back(const char *kept, const char *path);

/* Strips the byte-order mark and line ends that editors leave around the single line of a key or
 * token file. Returns a pointer to the line inside `text`. */
char *kl_file_line(char *text);

enum kl_guard {
    KL_GUARD_CHANGE, /* Other users must not be able to modify or replace the file. */
    KL_GUARD_READ,   /* Other users must not be able to read the file either. */
};

/*
 * Checks that other users cannot access a file or directory, including through any directory or
 * symbolic link on its path. Other users are everyone except root, `owner` and the owner's private
 * group. Sticky directories such as /tmp are allowed on the path, because only a file's owner can
 * replace it there. Fails with KL_FORBIDDEN (`why` then starts with the offending path),
 * KL_NOT_FOUND or KL_IO. May block while it looks up user names.
 */
KL_MUST_USE enum kl_status kl_file_guard(const char *path, enum kl_guard guard, uid_t owner,
                                         char *why, size_t why_len);

#endif
