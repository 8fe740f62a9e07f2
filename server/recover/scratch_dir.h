/*
 * A temporary directory for a restore. It holds purged data, which nothing would shred, so a child
 * process removes it even if this process is killed. If both are, the next restore removes it.
 */
#ifndef KL_RECOVER_SCRATCH_DIR_H
#define KL_RECOVER_SCRATCH_DIR_H

#include "common/archive/destination.h"

#include <sys/types.h>

struct kl_scratch_dir {
    char path[KL_DESTINATION_MAX + 1]; /* Empty while there is no directory. */
    pid_t cleaner;
    int cleaner_fd, lock_fd;
};

/* Creates the directory in $TMPDIR. `dir` must be zeroed. */
bool kl_scratch_dir_create(struct kl_scratch_dir *dir, struct kl_why *why);
/* Removes it, if it was created. */
void kl_scratch_dir_remove(struct kl_scratch_dir *dir);

#endif
