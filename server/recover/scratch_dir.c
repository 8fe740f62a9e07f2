/* Implements scratch_dir.h. */
#include "server/recover/scratch_dir.h"

#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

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

bool kl_scratch_dir_create(struct kl_scratch_dir *dir, struct kl_why *why)
{
    int ends[2];

    (void)snprintf(dir->path, sizeof dir->path, "%s/kluis-restore-XXXXXX", kl_os_temporary_dir());
    if (mkdtemp(dir->path) == NULL || pipe2(ends, O_CLOEXEC) != 0) {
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
    dir->path[0] = '\0';
}
