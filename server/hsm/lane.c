/* Starts, queries and stops one HSM helper process. */
#include "server/hsm/lane.h"

#include "common/os/spawn.h"
#include "server/hsm/hsm.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { GRACE_MS = 200, GONE_MS = 1000 };

/* Starts the helper. Its standard streams go to /dev/null, because a module's output could contain
 * the PIN. It is isolated, so that Ctrl-C does not kill it while the node drains. */
static int spawn(const char *program, int end, pid_t *pid)
{
    char name[] = "kluisd";
    char task[] = KL_HSM_HELPER;
    char *const args[] = {name, task, NULL};
    const struct kl_spawn helper = {
        .program = program,
        .args = args,
        .env = environ,
        .fds = {KL_SPAWN_NULL, KL_SPAWN_NULL, KL_SPAWN_NULL, [KL_HSM_HELPER_FD] = end},
        .fds_n = KL_HSM_HELPER_FD + 1,
        .isolated = true};

    return kl_os_spawn(&helper, pid);
}

/* Waits up to limit_ms for the helper to exit, which closes its socket. Returns true if it did. */
static bool hangs_up(const struct kl_lane *lane, int limit_ms)
{
    struct pollfd end = {.fd = lane->fd};

    return poll(&end, 1, limit_ms) > 0;
}

/* Kills the helper. Returns its waitpid() status, or -1 if it has not exited within limit_ms. */
static int kill_helper(struct kl_lane *lane, int limit_ms)
{
    int status = 0;
    pid_t got;
    int flags;

    (void)kill(-lane->pid, SIGKILL);
    flags = hangs_up(lane, limit_ms) ? 0 : WNOHANG;
    do {
        got = waitpid(lane->pid, &status, flags);
    } while (got < 0 && errno == EINTR);
    if (got == 0) {
        lane->ended = true;
        return -1;
    }
    (void)close(lane->fd);
    *lane = (struct kl_lane){.pid = 0};
    return status;
}

enum kl_status kl_lane_start(struct kl_lane *lane, const char *program, char *err, size_t err_len)
{
    int ends[2] = {-1, -1};
    pid_t pid = 0;
    int rc;

    if (lane->pid != 0 && kill_helper(lane, 0) < 0) {
        (void)snprintf(
            err, err_len,
            "the PKCS#11 module hangs, and its helper process has not exited after being killed");
        return KL_UNAVAILABLE;
    }
    rc = socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0 ? errno : 0;
    if (rc == 0) {
        rc = spawn(program, ends[1], &pid);
        (void)close(ends[1]);
    }
    if (rc == 0) {
        *lane = (struct kl_lane){.pid = pid, .fd = ends[0]};
        return KL_OK;
    }
    if (ends[0] >= 0) {
        (void)close(ends[0]);
    }
    (void)snprintf(err, err_len, "cannot start a helper process for the PKCS#11 module: %s",
                   strerrordesc_np(rc));
    return KL_UNAVAILABLE;
}

enum kl_status kl_lane_ask(struct kl_lane *lane, const Kluis__Hsm__Request *request,
                           unsigned limit_ms, Kluis__Hsm__Answer **out, char *err, size_t err_len)
{
    const uint64_t until_us = kl_hsm_now_us() + limit_ms * 1000ull;
    ProtobufCMessage *answer = NULL;
    enum kl_status st = kl_hsm_send(lane->fd, &request->base, until_us);
    int status;

    if (st == KL_OK) {
        st = kl_hsm_receive(lane->fd, &kluis__hsm__answer__descriptor, until_us, &answer);
    }
    if (st == KL_OK) {
        *out = (Kluis__Hsm__Answer *)answer;
        return KL_OK;
    }
    status = kill_helper(lane, GONE_MS);
    if (st == KL_TIMEOUT) {
        (void)snprintf(err, err_len, "the HSM has not answered within %u ms", limit_ms);
    } else if (st == KL_CLOSED && status >= 0) {
        (void)snprintf(err, err_len, "the PKCS#11 module has crashed (%s %d)",
                       WIFSIGNALED(status) ? "signal" : "exit status",
                       WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status));
    } else {
        (void)snprintf(err, err_len, "cannot communicate with the HSM helper process: %s",
                       kl_status_info(st)->text);
    }
    return st == KL_TIMEOUT || st == KL_NO_MEMORY ? st : KL_UNAVAILABLE;
}

void kl_lane_stop(struct kl_lane *lane)
{
    if (kl_lane_runs(lane)) {
        (void)shutdown(lane->fd, SHUT_WR);
        (void)hangs_up(lane, GRACE_MS);
        (void)kill_helper(lane, GONE_MS);
    }
}
