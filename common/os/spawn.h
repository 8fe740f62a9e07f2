/* Starts other programs. */
#ifndef KL_OS_SPAWN_H
#define KL_OS_SPAWN_H

#include <sys/types.h>

enum { KL_SPAWN_FDS_MAX = 4, KL_SPAWN_NULL = -1 };

struct kl_spawn {
    const char *program; /* A name without a slash is searched for in PATH. */
    char *const *args;
    char *const *env;
    /* The program's descriptor N is a copy of fds[N], or /dev/null for KL_SPAWN_NULL. */
    int fds[KL_SPAWN_FDS_MAX];
    int fds_n;
    /* The program gets a process group of its own, which Ctrl-C does not reach, the default action
     * of every signal, and no other descriptors. */
    bool isolated;
};

/* Starts the program with no signal blocked. Returns 0 or an errno. The caller reaps *pid. */
int kl_os_spawn(const struct kl_spawn *spawn, pid_t *pid);

#endif
