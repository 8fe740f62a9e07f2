/* Implements both ends of a reload; see reload.h. */
#include "server/node/reload.h"

#include "common/alloc.h"
#include "server/node/checks/self_check.h"
#include "server/node/datadir/cluster_file.h"
#include "server/node/datadir/datadir.h"
#include "server/node/node_parts.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum {
    ERR_LEN = 1024,
    WAITING_MAX = 16,
    ANSWER_MS = 60000, /* This is below the 90 s that systemd allows for a reload. */
};

/* ---- the socket ---- */

/* Returns a socket that is bound or connected to the address of the process `pid`, or -1. */
static int open_socket(pid_t pid, bool listens)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct sockaddr *general = (const struct sockaddr *)&address;
    const int name_len =
        snprintf(address.sun_path + 1, sizeof address.sun_path - 1, "kluisd-reload-%ld", (long)pid);
    const socklen_t len =
        (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)name_len);
    const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (fd >= 0 && (listens ? bind(fd, general, len) != 0 || listen(fd, WAITING_MAX - 1) != 0
                            : connect(fd, general, len) != 0)) {
        (void)close(fd);
        return -1;
    }
    return fd;
}

static struct ucred peer_of(int fd)
{
    struct ucred peer = {.pid = -1, .uid = (uid_t)-1};
    socklen_t len = sizeof peer;

    (void)getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len);
    return peer;
}

int kl_reload_listen(void)
{
    return open_socket(getpid(), true);
}

/* ---- the node ---- */

static void log_change(void *arg, const char *what, bool live)
{
    const struct kl_config *config = arg;

    /* A restart does not apply a region of the file either once the cluster stores its regions. The
     * node has then logged the command that makes the change. */
    if (strncmp(what, "region ", strlen("region ")) == 0 &&
        kl_cluster_file_exists(config->data_dir)) {
        return;
    }
    if (live) {
        kl_log(KL_LOG_INFO, "main", "applied a changed setting what=\"%s\"", what);
    } else {
        kl_log(KL_LOG_WARN, "main",
               "a changed setting takes effect only after a restart what=\"%s\"", what);
    }
}

enum kl_status kl_node_open_log(const struct kl_config *config, char *err, size_t err_len)
{
    struct kl_log_sink *sink = NULL;
    enum kl_status st = kl_log_sink_new(kl_config_log(config), &sink, err, err_len);

    if (st == KL_OK) {
        kl_log_sink_take(sink);
    }
    return st;
}

/* Reopens the audit log and the log file, for log rotation. This happens on every SIGHUP, even if
 * the new configuration is then rejected. */
static void reopen(struct kl_node *node, const struct kl_config *config)
{
    char err[ERR_LEN] = "";

    kl_node_reopen_audit(node);
    if (kl_node_open_log(config, err, sizeof err) != KL_OK) {
        kl_log(KL_LOG_ERROR, "main",
               "cannot reopen the log; the previous destination stays in use why=%s", err);
    }
}

/* Reloads the configuration file. `err` receives the reason for a refusal, or a warning. */
static enum kl_status reload(struct kl_node *node, const char *path, struct kl_config *config,
                             char err[ERR_LEN])
{
    struct kl_config *now = kl_calloc(1, sizeof *now);
    enum kl_status st = KL_NO_MEMORY;

    (void)snprintf(err, ERR_LEN, "out of memory");
    if (now != NULL) {
        st = kl_join_load_config(path, now, err, ERR_LEN);
    }
    if (st == KL_OK) {
        st = kl_node_reload(node, now, err, ERR_LEN);
    }
    kl_self_check_note_reload(node->self_check, st == KL_OK ? "" : err);
    if (st == KL_OK) {
        kl_log(KL_LOG_INFO, "main", "configuration reloaded file=%s", path);
        if (err[0] != 0) {
            kl_log(KL_LOG_WARN, "main", "%s", err);
        }
        kl_config_changes(config, now, log_change, config);
        kl_config_take_live(config, now);
    } else {
        kl_log(KL_LOG_ERROR, "main",
               "configuration reload refused; the previous settings stay in use why=\"%s\"", err);
    }
    kl_free(now);
    return st;
}

void kl_reload(struct kl_node *node, int listener, const char *path, struct kl_config *config)
{
    int waiting[WAITING_MAX];
    char result[1 + ERR_LEN];
    size_t n = 0;

    /* A command that connects later has changed the files later, and sends a signal of its own. */
    while (n < WAITING_MAX && (waiting[n] = accept4(listener, NULL, NULL, SOCK_CLOEXEC)) >= 0) {
        n++;
    }
    reopen(node, config);
    result[0] = reload(node, path, config, result + 1) == KL_OK ? '+' : '-';
    for (size_t i = 0; i < n; i++) {
        const uid_t user = peer_of(waiting[i]).uid;

        if (user == 0 || user == geteuid()) {
            (void)send(waiting[i], result, strlen(result), MSG_DONTWAIT | MSG_NOSIGNAL);
        }
        (void)close(waiting[i]);
    }
}

/* ---- the command ---- */

static int await_result(int fd)
{
    struct pollfd p = {.fd = fd, .events = POLLIN};
    char result[1 + ERR_LEN] = "";

    if (poll(&p, 1, ANSWER_MS) != 1 || recv(fd, result, sizeof result - 1, 0) <= 0) {
        (void)fprintf(stderr, "kluisd: the node has stopped or has not answered for 60 s, so the "
                              "result of the reload is unknown; see the node's log\n");
        return KL_EXIT_INTERNAL;
    }
    if (result[0] != '+') {
        (void)fprintf(stderr, "kluisd: the node refused the reload, and keeps its settings: %s\n",
                      result + 1);
        return KL_EXIT_CONFIG;
    }
    if (result[1] != '\0') {
        (void)fprintf(stderr, "kluisd: warning: %s\n", result + 1);
    }
    return KL_EXIT_OK;
}

/* SIGHUP ends most programs, so a mistyped or outdated process id must not receive it. */
static bool is_another_program(pid_t pid)
{
    char folder[32], name[32];

    (void)snprintf(folder, sizeof folder, "/proc/%ld", (long)pid);
    return kl_datadir_note_read(folder, "comm", name, sizeof name) == KL_OK &&
           strstr(name, "kluisd") == NULL;
}

int kl_reload_main(pid_t pid)
{
    const int fd = open_socket(pid, false);
    int code = KL_EXIT_OK;

    if (fd < 0 && is_another_program(pid)) {
        (void)fprintf(stderr, "kluisd: the process %ld is not kluisd; give the node's process id\n",
                      (long)pid);
        code = KL_EXIT_USAGE;
    } else if (kill(pid, SIGHUP) != 0) {
        (void)fprintf(stderr, "kluisd: cannot send SIGHUP to the process %ld: %s\n", (long)pid,
                      strerrordesc_np(errno));
        code = KL_EXIT_USAGE;
    } else if (fd >= 0 && peer_of(fd).pid == pid) {
        code = await_result(fd);
    } else {
        /* After a package upgrade, the running node is still of the earlier release. */
        (void)fprintf(stderr, "kluisd: warning: sent SIGHUP, but this process does not report the "
                              "result, perhaps because it runs an earlier release; see its log\n");
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    return code;
}
