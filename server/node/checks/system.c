/* Probes the system calls that a node needs; see system.h. */
#include "server/node/checks/system.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Each probe has no effect, because its first argument is -1 and its others are 0 by default. */
static const struct {
    const char *name;
    long number;
    long second;      /* The second argument, if the call would otherwise create a descriptor. */
    bool replaceable; /* Another call is used instead, but only after ENOSYS. */
} calls[] = {
#define CALL(call) .name = #call, .number = SYS_##call
    {CALL(io_setup)},
    {CALL(io_submit)},
    {CALL(io_getevents)},
    {CALL(io_destroy)},
    {CALL(epoll_create1)},
    {CALL(epoll_ctl)},
#ifdef SYS_epoll_wait
    {CALL(epoll_wait)},
#else
    {CALL(epoll_pwait)},
#endif
    {CALL(eventfd2), .second = -1},
    {CALL(pipe2), .second = -1},
    {CALL(accept)},
    {CALL(accept4)},
    {CALL(getrandom)},
    {CALL(fallocate)},
    {CALL(flock)},
    {CALL(fsync)},
    {CALL(fdatasync)},
    {CALL(statfs)},
    {CALL(rt_sigtimedwait)},
    {CALL(clone3), .replaceable = true},
    {CALL(renameat2), .replaceable = true},
#undef CALL
};

enum kl_status kl_system_check(char *why, size_t why_len)
{
    char names[320] = "";
    int error = 0;

    for (size_t i = 0; i < sizeof calls / sizeof calls[0]; i++) {
        const size_t n = strlen(names);

        if (syscall(calls[i].number, -1L, calls[i].second, 0L, 0L, 0L, 0L) == -1 &&
            (errno == EPERM || errno == EACCES || (errno == ENOSYS && !calls[i].replaceable))) {
            error = errno;
            (void)snprintf(names + n, sizeof names - n, "%s%s", n == 0 ? "" : ", ", calls[i].name);
        }
    }
    if (error == 0) {
        return KL_OK;
    }
    (void)snprintf(why, why_len,
                   "the kernel or a sandbox refuses system calls that a node needs (%s); allow %s "
                   "in the seccomp profile or the systemd unit, or use a kernel that has them",
                   strerror(error), names);
    return KL_UNAVAILABLE;
}
