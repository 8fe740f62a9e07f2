/* Runs an external program with a time limit; see program.h. */
#include "server/node/tasks/backups/program.h"

#include "common/os/spawn.h"
#include "server/runtime/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    LOOK_MS = 50,    /* How often to check whether the program has exited. */
    GRACE_MS = 5000, /* The delay between SIGTERM and SIGKILL. */
    /* A stopping node abandons a program that is still alive this long after SIGTERM. */
    LOST_MS = 10000,
    READ_LEN = 4096,
    /* Limits the reads of stderr after the program has exited, because its children may still
     * write. */
    LAST_READS = 64
};

/* Collects the program's stderr. The first line is kept, and the rest is discarded so that the
 * program does not block. A warning from kluis does not explain a failure, so the next line
 * replaces it. */
struct listener {
    int fd; /* The read end of the stderr pipe; -1 after end of file. */
    char *line;
    size_t len, max;
    bool whole;
};

struct ending {
    uint64_t since_us; /* Monotonic time at which SIGTERM was sent; 0 if it has not been. */
    bool late, killed;
};

/* Starts the program in its own process group, with the pipe `errors` as its stderr. */
static int start(const struct kl_program *p, int errors, pid_t *pid)
{
    const struct kl_spawn program = {.program = p->args[0],
                                     .args = p->args,
                                     .env = p->env,
                                     .fds = {KL_SPAWN_NULL, KL_SPAWN_NULL, errors},
                                     .fds_n = 3,
                                     .isolated = true};

    return kl_os_spawn(&program, pid);
}

bool kl_program_is_warning(const char *line)
{
    return strncmp(line, "kluis ", 6) == 0 && strstr(line, ": warning: ") != NULL;
}

/* Reads once from the program's stderr. Returns false if no data was available. */
static bool hear(struct listener *l)
{
    char bytes[READ_LEN];
    const ssize_t got = l->fd < 0 ? 0 : read(l->fd, bytes, sizeof bytes);

    if (got == 0) {
        l->fd = -1;
    }
    for (ssize_t i = 0; i < got && !l->whole; i++) {
        if (bytes[i] == '\n') {
            l->whole = l->len != 0 && !kl_program_is_warning(l->line);
            l->len = l->whole ? l->len : 0;
        } else if (l->len < l->max) {
            l->line[l->len++] = bytes[i];
            l->line[l->len] = '\0';
        }
    }
    return got > 0;
}

/* Returns true if the program has exited. It is not reaped, so that its process id and group id
 * cannot be reused before the group is killed. */
static bool has_ended(pid_t pid)
{
    siginfo_t info = {.si_pid = 0};

    return waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0 ? errno != EINTR
                                                                             : info.si_pid != 0;
}

/* Sends SIGTERM, and later SIGKILL, when the time limit has passed or the node is stopping. Returns
 * false if the node should stop waiting for the program. */
static bool press(const struct kl_program *p, pid_t pid, uint64_t begun_us, struct ending *e)
{
    const uint64_t now_us = kl_real_clock.mono_us(kl_real_clock.ctx);
    const bool stop = atomic_load(p->stop);

    if (e->since_us == 0 && (stop || now_us - begun_us > p->limit_ms * 1000)) {
        e->since_us = now_us;
        e->late = !stop;
        (void)kill(-pid, SIGTERM);
    } else if (e->since_us != 0 && !e->killed && now_us - e->since_us > GRACE_MS * 1000ull) {
        e->killed = true;
        (void)kill(-pid, SIGKILL);
    }
    return !(e->killed && stop && now_us - e->since_us > LOST_MS * 1000ull);
}

static bool wait_for(const struct kl_program *p, pid_t pid, struct listener *l)
{
    const uint64_t begun_us = kl_real_clock.mono_us(kl_real_clock.ctx);
    struct ending ending = {.since_us = 0};
    int status = 0;

    while (!has_ended(pid)) {
        struct pollfd end = {.fd = l->fd, .events = POLLIN};

        if (!press(p, pid, begun_us, &ending)) {
            (void)snprintf(l->line, l->max + 1, "the program did not exit even after SIGKILL");
            return false;
        }
        if (poll(&end, 1, LOOK_MS) > 0) {
            (void)hear(l);
        }
    }
    (void)kill(-pid, SIGKILL);
    for (unsigned i = 0; i < LAST_READS && hear(l); i++) {
    }
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    if (ending.late) {
        (void)snprintf(l->line, l->max + 1,
                       "the program was stopped at its time limit of %u minutes",
                       (unsigned)(p->limit_ms / 60000));
    } else if (status != 0 && l->len == 0) {
        (void)snprintf(l->line, l->max + 1, "the program ended with %s %d",
                       WIFSIGNALED(status) ? "signal" : "status",
                       WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status));
    }
    return status == 0 && !ending.late;
}

bool kl_program_run(const struct kl_program *p, char *said, size_t said_len)
{
    struct listener l = {.fd = -1, .line = said, .max = said_len - 1};
    int ends[2] = {-1, -1};
    pid_t pid = 0;
    int rc = pipe2(ends, O_CLOEXEC) != 0 ? errno : 0;
    bool ok = false;

    said[0] = '\0';
    if (rc == 0) {
        rc = fcntl(ends[0], F_SETFL, O_NONBLOCK) != 0 ? errno : start(p, ends[1], &pid);
        (void)close(ends[1]);
    }
    if (rc == 0) {
        l.fd = ends[0];
        ok = wait_for(p, pid, &l);
    } else {
        (void)snprintf(said, said_len, "cannot run %s: %s", p->args[0], strerrordesc_np(rc));
    }
    if (ends[0] >= 0) {
        (void)close(ends[0]);
    }
    return ok;
}
