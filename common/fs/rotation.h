/* Rules for log files that kluis or another program, such as logrotate, has rotated. */
#ifndef KL_ROTATION_H
#define KL_ROTATION_H

#include <stddef.h>
#include <sys/stat.h>
#include <sys/types.h>

/* The permissions that a log passes on to its next file. */
struct kl_log_access {
    bool known;
    mode_t mode;
    gid_t group;
    ssize_t acl_len; /* 0 without an ACL, and -1 if it could not be read. */
    char acl[1024];
};

/* Reads the permissions of an open file. Leaves `out` unchanged unless that is a regular file. */
void kl_log_access_read(int fd, struct kl_log_access *out);

/*
 * Opens a log like open() with O_CREAT. A file that this call creates gets the permissions in `old`,
 * or else those of this user's newest rotated file, or else `mode`. Its owner can always read and
 * write it. Sets *lost if the process may not pass them on; the file then has the group or the ACL
 * that its directory gives it.
 */
int kl_log_file_open(const char *path, int flags, mode_t mode, const struct kl_log_access *old,
                     bool *lost);

/* What the operator can do after kl_log_file_open() has set *lost. */
#define KL_LOG_ACCESS_HINT                                                                         \
    "give the directory that ACL as its default, or leave the file in the node's group"

/* Returns true for the end of a rotated file's name, such as ".1", ".2.gz" or "-20260302". */
bool kl_is_rotation_suffix(const char *suffix);

/* Calls `visit` with the path and the suffix of each rotated file that is next to the log at `path`.
 * The suffix is NULL for a name that may also be another log's, such as audit.1.log or audit.log2
 * beside audit.log. Returns false and sets errno if the directory cannot be listed. */
bool kl_rotated_each(const char *path,
                     void (*visit)(void *arg, const char *file, const char *suffix), void *arg);

/* Calls flock() on the log's directory, without waiting. A rotation holds LOCK_EX, and a reader
 * holds LOCK_SH while it opens the files. Returns a descriptor, or -1 with errno. */
int kl_rotation_lock(const char *path, int operation);
void kl_rotation_unlock(int fd); /* -1 is allowed. */

/* Returns true if the open file starts like the output of gzip, xz, zstd or a similar program. */
bool kl_fd_is_compressed(int fd);

#endif
