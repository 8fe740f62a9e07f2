/*
 * A work file has a fixed name, such as PATH.part, and one writer, who fills it and then renames or
 * removes it. A lock keeps other writers out, and shows whether the file is left from a crash.
 *
 * Some storage has no locks, and some forbids changing a file once it has been written. A file that
 * cannot be taken over for either reason is left alone, and the first usable name of PATH.part.2,
 * PATH.part.3 and so on takes its place.
 */
#ifndef KL_WORK_FILE_H
#define KL_WORK_FILE_H

#include <limits.h>
#include <stdbool.h>

enum { KL_WORK_NAMES_MAX = 1000 };

enum kl_work_flag {
    KL_WORK_WAIT = 1,   /* Waits for another writer. */
    KL_WORK_RESUME = 2, /* Keeps a file that is left from a crash, instead of creating a new one. */
};

struct kl_work_file {
    char path[PATH_MAX]; /* After a failure, the last name that was tried. */
    int fd;              /* It is open for reading and writing. */
    bool locked;         /* False if the storage has no locks. The file is then new. */
};

/* Opens the file, or creates it with mode 0600. Rename or remove it before closing it, unless it is
 * to be resumed. Returns false with errno set, to EWOULDBLOCK if another writer has the file, and
 * to EEXIST if no name is usable. */
bool kl_work_file_open(const char *path, unsigned flags, struct kl_work_file *out);
/* Removes and closes the file, if it is open. */
void kl_work_file_discard(struct kl_work_file *file);

/* Returns true if an error from changing, replacing or removing a file means that the storage
 * forbids it, as write-once storage does. */
bool kl_file_is_fixed(int error);

#endif
