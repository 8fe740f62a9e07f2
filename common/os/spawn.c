/* Starts other programs with posix_spawn(); see spawn.h. */
#include "common/os/spawn.h"

#include <fcntl.h>
#include <signal.h>
#include <spawn.h>

/* Copies come first, because their sources may have the numbers that are then opened or closed. */
static int arrange_fds(const struct kl_spawn *spawn, posix_spawn_file_actions_t *files)
{
    int error = 0;

    for (int fd = 0; fd < spawn->fds_n && error == 0; fd++) {
        if (spawn->fds[fd] != KL_SPAWN_NULL) {
            error = posix_spawn_file_actions_adddup2(files, spawn->fds[fd], fd);
        }
    }
    for (int fd = 0; fd < spawn->fds_n && error == 0; fd++) {
        if (spawn->fds[fd] == KL_SPAWN_NULL) {
            error = posix_spawn_file_actions_addopen(files, fd, "/dev/null", O_RDWR, 0);
        }
    }
    if (error == 0 && spawn->isolated) {
        error = posix_spawn_file_actions_addclosefrom_np(files, spawn->fds_n);
    }
    return error;
}

int kl_os_spawn(const struct kl_spawn *spawn, pid_t *pid)
{
    const short isolation = spawn->isolated ? POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGDEF : 0;
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t signals;
    int error;

    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawnattr_init(&attributes);
    (void)sigemptyset(&signals);
    (void)posix_spawnattr_setsigmask(&attributes, &signals);
    (void)sigfillset(&signals);
    (void)posix_spawnattr_setsigdefault(&attributes, &signals);
    (void)posix_spawnattr_setflags(&attributes, (short)(POSIX_SPAWN_SETSIGMASK | isolation));
    error = arrange_fds(spawn, &files);
    if (error == 0) {
        error = posix_spawnp(pid, spawn->program, &files, &attributes, spawn->args, spawn->env);
    }
    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&files);
    return error;
}
