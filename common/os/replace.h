/*
 * Replaces files atomically: a crash leaves either the old contents or the new ones. A function that
 * returns false leaves the cause in errno, and no temporary file behind.
 */
#ifndef KL_OS_REPLACE_H
#define KL_OS_REPLACE_H

#include "common/bytes.h"

/* Replaces the file `name` in an open directory, durably and with mode 0600. The temporary file is
 * NAME.new, so only one thread may write that name at a time. */
bool kl_os_replace_at(int dir_fd, const char *name, struct kl_bytes content);
bool kl_os_replace(const char *dir, const char *name, struct kl_bytes content);

/* Completes a temporary file that the caller has created with an owner and a mode of its choice:
 * writes and flushes it, closes `fd`, and renames it to `path`. Without `replace`, an existing file
 * causes EEXIST. The caller flushes the directory. */
bool kl_os_complete_file(int fd, struct kl_bytes content, const char *temporary, const char *path,
                         bool replace);

#endif
