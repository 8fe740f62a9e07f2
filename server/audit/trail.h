/*
 * Appends whole lines to the audit file and rotates it by size. Other programs, such as logrotate,
 * may rename, delete or truncate the file, so each write first checks that the path still names it
 * and reopens the path if not. A file that it creates then gets the mode, group and ACL of the
 * previous one. A failure and the recovery from it are each logged once. Only one thread may use it
 * at a time.
 */
#ifndef KL_AUDIT_TRAIL_H
#define KL_AUDIT_TRAIL_H

#include "common/fs/rotation.h"
#include "common/status.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct kl_trail {
    char *path; /* An owned copy of the path. */
    size_t file_max;
    unsigned files_max;
    int fd;       /* -1 if the last attempt to open the file failed. */
    dev_t device; /* The device and the inode identify the open file. */
    ino_t inode;
    size_t size;      /* Size of the file, counting whole lines only. */
    int logged_errno; /* The errno of the failure that was logged, or 0. */
    /* Remove a partial last line instead of terminating it. No reply was sent for such a line. */
    bool cut;
    bool began_file;             /* Set by a write to an empty file. The owner clears it. */
    uint64_t freed;              /* The reserve of the previous file, until the next one is open. */
    struct kl_log_access access; /* The permissions of the previous file, for the next one. */
    /* If not 0, another program has copied and emptied the file, and the lines that were written
     * after this time are in neither. The owner clears it. */
    uint64_t destroyed_ms;
    size_t stuck_size; /* The size at which the last rotation failed, or 0. */
    /* Other threads may use the path, files_max and the next two members. */
    pthread_mutex_t renaming; /* Is held while a rotation renames the files. */
    atomic_uint rotations;    /* The number of rotations that have started. */
};

/* Opens the file, or creates it with mode 0600. The path is copied; the limits are those of struct
 * kl_audit_options. Fails with KL_TOO_LARGE (the path), KL_NO_MEMORY, or KL_IO with errno set. Call
 * kl_trail_close() even after a failure. */
KL_MUST_USE enum kl_status kl_trail_open(struct kl_trail *t, const char *path, size_t file_max,
                                         unsigned files_max, bool cut);
/* Reopens the path if it no longer names the open file, as each write does. Returns false if that
 * fails. */
bool kl_trail_look_after(struct kl_trail *t);
/* Appends one or more whole lines, blocking on the disk. Returns false if nothing was written; the
 * file then still holds only whole lines. */
KL_MUST_USE bool kl_trail_write(struct kl_trail *t, const void *lines, size_t n);
/* Returns true if the disk has room for n more bytes, or if the file system cannot report that. */
bool kl_trail_has_room(struct kl_trail *t, size_t n);
/* Returns the bytes that are allocated beyond the end of the file (space.h). They pass to the next
 * file at a rotation, and stay with a file that is closed. */
uint64_t kl_trail_reserved(const struct kl_trail *t);
/* Copies the last line to `out`, or as much of its end as fits. Returns the length, or 0 if there
 * is no line. */
size_t kl_trail_last(const struct kl_trail *t, char *out, size_t room);
/* Returns false if PATH is not the open file, or if a rotation has failed a short while ago. */
bool kl_trail_may_rotate(const struct kl_trail *t);
/* Renames PATH to PATH.1, PATH.1 to PATH.2 and so on, and drops the oldest file. It does nothing
 * and returns false unless kl_trail_may_rotate(). It also returns false, and logs the first failure,
 * if PATH cannot be renamed.
 * While there is a compressed PATH.1, PATH becomes PATH.2 instead. That file comes from logrotate
 * with `compress`, which would overwrite a plain PATH.1 at its next run. */
bool kl_trail_rotate(struct kl_trail *t);
/* Syncs and closes the file and frees the path. It accepts a struct that is zeroed except that fd
 * is -1. */
void kl_trail_close(struct kl_trail *t);

#endif
