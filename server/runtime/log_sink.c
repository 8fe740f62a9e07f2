/*
 * Writes log lines to stderr, a file or journald, in one of these formats:
 *
 *   text      as shown in log.h
 *   JSON      {"time":"…","level":"warn","area":"raft","message":"…","fields":{"group":"1"}}
 *             All values are strings, because a key may hold a name in one line and a number
 *             in another, and log indexers need one type per key.
 *   journald  a datagram of NAME=VALUE lines in its native protocol: PRIORITY,
 *             SYSLOG_IDENTIFIER, MESSAGE, KLUIS_AREA, and one per pair, such as KLUIS_GROUP
 */
#include "server/runtime/log_line.h"

#include "common/alloc.h"
#include "common/fs/rotation.h"

#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <syslog.h>
#include <unistd.h>

struct kl_log_sink {
    enum kl_log_to to;
    enum kl_log_format format;
    int fd;              /* The open file or socket; unused with KL_LOG_TO_STDERR. */
    char path[PATH_MAX]; /* Only set with KL_LOG_TO_FILE. */
    /* journald's address. It is passed with each datagram, so logging survives a restart of
     * journald. */
    struct sockaddr_un journal;
};

/* The current sink, shared by the whole process. */
static struct {
    pthread_mutex_t lock;
    struct kl_log_sink now;
    bool stderr_full; /* The last line did not fit into stderr. */
    bool stderr_torn; /* A part of a line was written there. */
    _Atomic uint64_t dropped;
} log_sink = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- output formats ---- */

/* A formatted output record. It is sized for the worst case, in which a character appears escaped
 * in both the JSON message and a JSON field, and again in a journald field. */
struct record {
    char text[6 * KL_LOG_LINE_MAX];
    size_t len;
};

enum style { PLAIN, JSON, UPPER };

static void put_char(struct record *r, char c)
{
    assert(r->len < sizeof r->text);
    r->text[r->len++] = c;
}

static void put(struct record *r, const char *text)
{
    for (; *text != '\0'; text++) {
        put_char(r, *text);
    }
}

static void put_span(struct record *r, const char *before, const struct kl_log_line *l,
                     struct kl_log_span span, enum style style)
{
    put(r, before);
    for (size_t i = span.from; i < span.to; i++) {
        char c = l->text[i];

        if (span.escaped && c == '\\' && i + 1 < span.to && l->text[i + 1] != 'x') {
            c = l->text[++i];
        }
        if (style == JSON && (c == '"' || c == '\\')) {
            put_char(r, '\\');
        }
        put_char(r, (char)(style == UPPER ? toupper((unsigned char)c) : c));
    }
}

static void put_json(struct record *r, const struct kl_log_line *l)
{
    put_span(r, "{\"time\":\"", l, l->time, JSON);
    put_span(r, "\",\"level\":\"", l, l->level_name, JSON);
    put_span(r, "\",\"area\":\"", l, l->area, JSON);
    put_span(r, "\",\"message\":\"", l, l->message, JSON);
    put(r, "\",\"fields\":{");
    for (size_t i = 0; i < l->pairs_n; i++) {
        put_span(r, i == 0 ? "\"" : ",\"", l, l->pairs[i].key, JSON);
        put_span(r, "\":\"", l, l->pairs[i].value, JSON);
        put(r, "\"");
    }
    put(r, l->cut ? "},\"cut\":true}\n" : "}}\n");
}

/* ---- writing ---- */

static bool to_journal(const struct kl_log_sink *sink, const struct kl_log_line *l)
{
    static const char priorities[] = {[KL_LOG_ERROR] = '0' + LOG_ERR,
                                      [KL_LOG_WARN] = '0' + LOG_WARNING,
                                      [KL_LOG_INFO] = '0' + LOG_INFO,
                                      [KL_LOG_DEBUG] = '0' + LOG_DEBUG};
    struct record r = {.len = 0};

    put(&r, "PRIORITY=");
    put_char(&r, priorities[l->level]);
    put_span(&r, "\nSYSLOG_IDENTIFIER=kluisd\nKLUIS_AREA=", l, l->area, PLAIN);
    for (size_t i = 0; i < l->pairs_n; i++) {
        put_span(&r, "\nKLUIS_", l, l->pairs[i].key, UPPER);
        put_span(&r, "=", l, l->pairs[i].value, PLAIN);
    }
    put(&r, "\nMESSAGE=");
    if (sink->format == KL_LOG_JSON) {
        put_json(&r, l);
    } else {
        put_span(&r, "", l, (struct kl_log_span){.from = l->area.from, .to = l->len}, PLAIN);
    }
    return sendto(sink->fd, r.text, r.len, MSG_DONTWAIT | MSG_NOSIGNAL,
                  (const struct sockaddr *)&sink->journal, sizeof sink->journal) >= 0;
}

/* Truncates the last n written bytes off the file, unless another process has changed its size
 * since. */
static bool take_back(int fd, ssize_t n)
{
    const off_t end = lseek(fd, 0, SEEK_CUR);
    struct stat s;

    return fstat(fd, &s) == 0 && s.st_size == end && ftruncate(fd, end - n) == 0;
}

static void put_line(struct record *r, enum kl_log_format format, const struct kl_log_line *l)
{
    if (format == KL_LOG_JSON) {
        put_json(r, l);
    } else {
        put_span(r, "", l, (struct kl_log_span){.to = l->len}, PLAIN);
    }
}

static bool to_file(const struct kl_log_sink *sink, const struct kl_log_line *l)
{
    struct record r = {.len = 0};
    ssize_t n;

    put_line(&r, sink->format, l);
    do {
        n = write(sink->fd, r.text, r.len);
    } while (n < 0 && errno == EINTR);
    if (n > 0 && n < (ssize_t)r.len) {
        /* The disk is full. Remove the partial line, so that the next line is not joined to it. */
        (void)take_back(sink->fd, n);
    }
    return n == (ssize_t)r.len;
}

/* Writes as much as stderr accepts now. O_NONBLOCK on stderr itself would also affect the other
 * processes that have inherited it, so a pipe or terminal is opened a second time. */
static ssize_t write_stderr(const char *text, size_t len)
{
    struct pollfd p = {.fd = STDERR_FILENO, .events = POLLOUT};
    struct stat s;
    ssize_t n;
    int fd;

    if (fstat(STDERR_FILENO, &s) != 0 || S_ISREG(s.st_mode)) {
        return write(STDERR_FILENO, text, len);
    }
    if (S_ISSOCK(s.st_mode)) {
        return send(STDERR_FILENO, text, len, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
    fd = open("/proc/self/fd/2", O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0) {
        /* Another user owns the pipe. Once it is ready, it has room for PIPE_BUF bytes. */
        return poll(&p, 1, 0) > 0 ? write(STDERR_FILENO, text, len < PIPE_BUF ? len : PIPE_BUF) : 0;
    }
    n = write(fd, text, len);
    (void)close(fd);
    return n;
}

/* A reader that is only late gets a moment to catch up. After a loss, no line waits until one has
 * fitted again. A fallback never waits, because stderr may lead to the journal that has refused. */
static bool to_stderr(const struct kl_log_sink *sink, const struct kl_log_line *l)
{
    enum { PATIENCE_MS = 20 };
    struct pollfd p = {.fd = STDERR_FILENO, .events = POLLOUT};
    bool may_wait = sink->to == KL_LOG_TO_STDERR && !log_sink.stderr_full;
    struct record r = {.len = 0};
    size_t done = 0;

    put(&r, log_sink.stderr_torn ? "\n" : "");
    put_line(&r, sink->format, l);
    while (done < r.len) {
        const ssize_t n = write_stderr(r.text + done, r.len - done);

        if (n > 0) {
            done += (size_t)n;
            log_sink.stderr_torn = r.text[done - 1] != '\n';
        } else if (may_wait && poll(&p, 1, PATIENCE_MS) > 0) {
            may_wait = false;
        } else {
            break;
        }
    }
    log_sink.stderr_full = done < r.len;
    return done == r.len;
}

bool kl_log_write(const struct kl_log_line *line)
{
    const struct kl_log_sink *sink = &log_sink.now;
    bool taken;

    (void)pthread_mutex_lock(&log_sink.lock);
    taken = (sink->to == KL_LOG_TO_FILE && to_file(sink, line)) ||
            (sink->to == KL_LOG_TO_JOURNALD && to_journal(sink, line)) || to_stderr(sink, line);
    log_sink.dropped += !taken;
    (void)pthread_mutex_unlock(&log_sink.lock);
    return taken;
}

uint64_t kl_log_dropped(void)
{
    return log_sink.dropped;
}

/* ---- sinks ---- */

/* file_fault() and socket_fault() return 0 if the path is usable, or else an errno value. */
static int file_fault(const char *path)
{
    char dir[PATH_MAX];
    struct stat s;

    if (stat(path, &s) == 0) {
        return S_ISDIR(s.st_mode) ? EISDIR : access(path, W_OK) == 0 ? 0 : errno;
    }
    if (errno != ENOENT) {
        return errno;
    }
    (void)snprintf(dir, sizeof dir, "%s", path);
    return access(dirname(dir), W_OK | X_OK) == 0 ? 0 : errno;
}

static int socket_fault(const char *path)
{
    struct stat s;

    if (strlen(path) >= sizeof log_sink.now.journal.sun_path) {
        return ENAMETOOLONG;
    }
    if (stat(path, &s) != 0 || access(path, W_OK) != 0) {
        return errno;
    }
    return S_ISSOCK(s.st_mode) ? 0 : ENOTSOCK;
}

static enum kl_status refuse(const struct kl_log_options *o, int error, char *err, size_t err_len)
{
    (void)snprintf(err, err_len, "%s %s: %s", o->to == KL_LOG_TO_FILE ? "log_file" : "log_socket",
                   o->path, strerrordesc_np(error));
    return KL_IO;
}

enum kl_status kl_log_sink_check(struct kl_log_options o, char *err, size_t err_len)
{
    const int error = o.to == KL_LOG_TO_FILE       ? file_fault(o.path)
                      : o.to == KL_LOG_TO_JOURNALD ? socket_fault(o.path)
                                                   : 0;
    char chain[PATH_MAX];

    /* After a change of audit_file, the node writes the former one until its restart. */
    if (o.to == KL_LOG_TO_FILE && snprintf(chain, sizeof chain, "%s.chain", o.path) < PATH_MAX &&
        access(chain, F_OK) == 0) {
        (void)snprintf(err, err_len,
                       "log_file %s: this is an audit log, which would then fail verification; "
                       "choose a separate file",
                       o.path);
        return KL_INVALID_ARGUMENT;
    }
    return error == 0 ? KL_OK : refuse(&o, error, err, err_len);
}

/* Opens the file. After a rotation, it gets the permissions of the file that is still in use. */
static void open_file(struct kl_log_sink *sink, const char *path)
{
    struct kl_log_access old = {.known = false};
    bool lost;

    (void)snprintf(sink->path, sizeof sink->path, "%s", path);
    (void)pthread_mutex_lock(&log_sink.lock);
    if (strcmp(log_sink.now.path, path) == 0) {
        kl_log_access_read(log_sink.now.fd, &old);
    }
    (void)pthread_mutex_unlock(&log_sink.lock);
    /* Open with O_NONBLOCK, so that a pipe without a reader cannot block the node. */
    sink->fd = kl_log_file_open(path, O_WRONLY | O_APPEND | O_CLOEXEC | O_NOCTTY | O_NONBLOCK, 0640,
                                &old, &lost);
    if (lost) {
        kl_log(KL_LOG_ERROR, "main",
               "may not give the new log file the group or ACL of the previous one file=%s "
               "hint=\"" KL_LOG_ACCESS_HINT "\"",
               path);
    }
}

enum kl_status kl_log_sink_new(struct kl_log_options o, struct kl_log_sink **out, char *err,
                               size_t err_len)
{
    struct kl_log_sink *sink;
    enum kl_status st = kl_log_sink_check(o, err, err_len);

    if (st != KL_OK) {
        return st;
    }
    sink = kl_calloc(1, sizeof *sink);
    if (sink == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    sink->to = o.to;
    sink->format = o.format;
    if (o.to == KL_LOG_TO_FILE) {
        open_file(sink, o.path);
    } else if (o.to == KL_LOG_TO_JOURNALD) {
        sink->journal.sun_family = AF_UNIX;
        memcpy(sink->journal.sun_path, o.path, strlen(o.path) + 1);
        sink->fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    }
    if (sink->fd < 0) {
        st = refuse(&o, errno, err, err_len);
        kl_free(sink);
        return st;
    }
    *out = sink;
    return KL_OK;
}

void kl_log_sink_take(struct kl_log_sink *sink)
{
    const struct kl_log_sink fresh = *sink;

    (void)pthread_mutex_lock(&log_sink.lock);
    *sink = log_sink.now;
    log_sink.now = fresh;
    (void)pthread_mutex_unlock(&log_sink.lock);
    kl_log_sink_free(sink);
}

void kl_log_sink_free(struct kl_log_sink *sink)
{
    if (sink != NULL && sink->to != KL_LOG_TO_STDERR) {
        (void)close(sink->fd);
    }
    kl_free(sink);
}
