/* Implements scratch_dir.h. */
#include "server/recover/scratch_dir.h"

#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define PREFIX "kluis-restore-"

/* Runs in the child, and waits until the parent has closed the pipe. */
static void clean_at_end(const char *path, const int ends[2])
{
    sigset_t all;
    size_t n;
    char byte;

    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_BLOCK, &all, NULL);
    (void)close(ends[1]);
    (void)kl_os_read_all(ends[0], &byte, 1, &n);
    _exit(kl_os_remove_tree(path) ? 0 : 1);
}

/* Removes a directory that a killed restore of this user has left. */
static void remove_if_abandoned(void *, const char *name, uint64_t)
{
    char path[PATH_MAX];
    struct stat info;
    int fd;

    if (strncmp(name, PREFIX, strlen(PREFIX)) != 0) {
        return;
    }
    (void)snprintf(path, sizeof path, "%s/%.*s", kl_os_temporary_dir(), (int)strcspn(name, "/"),
                   name);
    fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return;
    }
    if (fstat(fd, &info) == 0 && info.st_uid == geteuid() && flock(fd, LOCK_EX | LOCK_NB) == 0) {
        (void)kl_os_remove_tree(path);
    }
    (void)close(fd);
}

/* Creates and locks the directory. Another restore may remove it between those two steps. */
static bool create_locked(struct kl_scratch_dir *dir)
{
    for (;;) {
        (void)snprintf(dir->path, sizeof dir->path, "%s/" PREFIX "XXXXXX", kl_os_temporary_dir());
        if (mkdtemp(dir->path) == NULL) {
            return false;
        }
        dir->lock_fd = open(dir->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        if (dir->lock_fd < 0 && errno != ENOENT) {
            return false;
        }
        /* Where a directory cannot be locked, no restore removes it either. */
        (void)flock(dir->lock_fd, LOCK_EX);
        if (access(dir->path, F_OK) == 0) {
            return true;
        }
        (void)close(dir->lock_fd);
    }
}

bool kl_scratch_dir_create(struct kl_scratch_dir *dir, struct kl_why *why)
{
    struct kl_why ignored;
    int ends[2];

    (void)kl_destination_list_folder(kl_os_temporary_dir(), "", remove_if_abandoned, NULL,
                                     &ignored);
    /* rclone inherits the pipe, so that it cannot fill the directory again after the cleaning. */
    if (!create_locked(dir) || pipe(ends) != 0) {
        dir->path[0] = '\0';
        return kl_explain(why, "cannot create a directory in %s: %s; set TMPDIR to another one",
                          kl_os_temporary_dir(), strerror(errno));
    }
    dir->cleaner = fork();
    if (dir->cleaner == 0) {
        clean_at_end(dir->path, ends);
    }
    (void)close(ends[0]);
    dir->cleaner_fd = ends[1];
    return true;
}

void kl_scratch_dir_remove(struct kl_scratch_dir *dir)
{
    if (dir->path[0] == '\0') {
        return;
    }
    /* The module of an HSM may have started a process that also holds the pipe. */
    if (dir->cleaner > 0 && kill(dir->cleaner, SIGKILL) == 0) {
        (void)waitpid(dir->cleaner, NULL, 0);
    }
    (void)close(dir->cleaner_fd);
    (void)kl_os_remove_tree(dir->path);
    (void)close(dir->lock_fd);
    dir->path[0] = '\0';
}
