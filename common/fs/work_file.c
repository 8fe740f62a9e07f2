/* Chooses, opens and locks work files (see work_file.h). */
#include "common/fs/work_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ATTEMPTS_MAX = 10 * KL_WORK_NAMES_MAX };

enum outcome { TAKEN, AGAIN, NEXT_NAME, FAILED };

bool kl_file_is_fixed(int error)
{
    return error == EPERM || error == EACCES || error == EROFS || error == EEXIST;
}

/* Locks the open file, and decides whether to use it. */
static enum outcome claim(struct kl_work_file *f, unsigned flags, bool created)
{
    struct stat opened, named;

    f->locked = flock(f->fd, LOCK_EX | ((flags & KL_WORK_WAIT) != 0 ? 0 : LOCK_NB)) == 0;
    if (!f->locked && (errno == EWOULDBLOCK || errno == EINTR)) {
        return FAILED;
    }
    if (!f->locked) {
        return created ? TAKEN : NEXT_NAME;
    }
    if (fstat(f->fd, &opened) != 0) {
        return errno == ESTALE || errno == ENOENT ? AGAIN : FAILED;
    }
    if (lstat(f->path, &named) != 0 || opened.st_ino != named.st_ino ||
        opened.st_dev != named.st_dev) {
        return AGAIN; /* The previous writer has renamed or removed it. */
    }
    /* A crash can leave a work file as a second name of the finished file. */
    if (created || ((flags & KL_WORK_RESUME) != 0 && opened.st_nlink <= 1)) {
        return TAKEN;
    }
    if (unlink(f->path) == 0) {
        return AGAIN;
    }
    return kl_file_is_fixed(errno) ? NEXT_NAME : FAILED;
}

static enum outcome attempt(struct kl_work_file *f, unsigned flags)
{
    const int how = O_RDWR | O_NOFOLLOW | O_CLOEXEC;
    enum outcome outcome;
    bool created;
    int error;

    f->fd = open(f->path, how | O_CREAT | O_EXCL, 0600);
    created = f->fd >= 0;
    if (!created && errno != EEXIST) {
        return FAILED;
    }
    if (!created && (f->fd = open(f->path, how)) < 0) {
        return errno == ENOENT ? AGAIN : kl_file_is_fixed(errno) ? NEXT_NAME : FAILED;
    }
    outcome = claim(f, flags, created);
    if (outcome != TAKEN) {
        error = errno;
        (void)close(f->fd);
        f->fd = -1;
        errno = error;
    }
    return outcome;
}

bool kl_work_file_open(const char *path, unsigned flags, struct kl_work_file *out)
{
    unsigned number = 1;

    out->fd = -1;
    for (unsigned i = 0; i < ATTEMPTS_MAX && number <= KL_WORK_NAMES_MAX; i++) {
        const int len = number == 1 ? snprintf(out->path, PATH_MAX, "%s", path)
                                    : snprintf(out->path, PATH_MAX, "%s.%u", path, number);
        enum outcome outcome;

        if (len >= PATH_MAX) {
            errno = ENAMETOOLONG;
            return false;
        }
        outcome = attempt(out, flags);
        if (outcome == TAKEN || outcome == FAILED) {
            return outcome == TAKEN;
        }
        number += outcome == NEXT_NAME;
    }
    errno = EEXIST;
    return false;
}

void kl_work_file_discard(struct kl_work_file *file)
{
    if (file->fd >= 0) {
        (void)unlink(file->path);
        (void)close(file->fd);
        file->fd = -1;
    }
}
