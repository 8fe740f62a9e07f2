/* Tests the log's destinations (stderr, file and journald) and output formats. */
#include "tests/lib/test.h"

#include "common/limits.h"
#include "server/runtime/log.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static void use(enum kl_log_to to, enum kl_log_format format, const char *path)
{
    struct kl_log_sink *sink = NULL;
    char err[256];

    CHECK_OK(kl_log_sink_new((struct kl_log_options){to, format, path}, &sink, err, sizeof err));
    kl_log_sink_take(sink);
}

/* Returns the output written since the last call, starting at the text `from`. */
static const char *next(int fd, const char *from)
{
    static char text[8 * KL_LOG_LINE_MAX];
    const ssize_t n = read(fd, text, sizeof text - 1);

    CHECK(n > 0);
    text[n] = '\0';
    CHECK(strstr(text, from) != NULL);
    return strstr(text, from);
}

/* Pairs become fields, and no value can add one or break the line, not even where the line is cut. */
TEST(log_sink, json)
{
    char quotes[KL_LOG_LINE_MAX] = "";
    char path[512];
    int fd;

    (void)snprintf(path, sizeof path, "%s/log", test_dir());
    use(KL_LOG_TO_FILE, KL_LOG_JSON, path);
    fd = open(path, O_RDONLY);
    kl_log(KL_LOG_ERROR, "raft", "%s lost level=%d why=\"%s\" who=%s none=%s hint=\"a b=%d\"",
           "x=1", 7, "\" y=\"2", "a \"b\\\n", "", 3);
    CHECK_STR(next(fd, "Z\","),
              "Z\",\"level\":\"error\",\"area\":\"raft\",\"message\":\"x=1 lost\","
              "\"fields\":{\"level\":\"7\",\"why\":\"\\\" y=\\\"2\","
              "\"who\":\"a \\\"b\\\\\\\\x0a\",\"none\":\"\",\"hint\":\"a b=3\"}}\n");
    kl_log(KL_LOG_ERROR, "raft", "refused by node=%d permanently", 2);
    CHECK_STR(next(fd, "refused"),
              "refused by node=2 permanently\",\"fields\":{\"node\":\"2\"}}\n");
    memset(quotes, '"', sizeof quotes - 1);
    kl_log(KL_LOG_ERROR, "raft", "long a=\"%s\" b=%s", quotes, "c d");
    CHECK_STR(next(fd, "\\\"\"}"), "\\\"\"},\"cut\":true}\n");
    use(KL_LOG_TO_STDERR, KL_LOG_TEXT, NULL);
    (void)close(fd);
}

static int journal_at(const struct sockaddr_un *at)
{
    const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK, 0);

    (void)unlink(at->sun_path);
    CHECK_EQ(bind(fd, (const struct sockaddr *)at, sizeof *at), 0);
    return fd;
}

/* journald receives the priority and fields. Lines go to stderr only while journald is
 * unavailable. */
TEST(log_sink, journald)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    const int saved = dup(STDERR_FILENO);
    int errors[2];
    int fd;

    (void)snprintf(at.sun_path, sizeof at.sun_path, "%s/journal", test_dir());
    fd = journal_at(&at);
    use(KL_LOG_TO_JOURNALD, KL_LOG_TEXT, at.sun_path);
    kl_log(KL_LOG_ERROR, "rpc", "bad peer from=%s", "a\nPRIORITY=0");
    CHECK_STR(next(fd, ""), "PRIORITY=3\nSYSLOG_IDENTIFIER=kluisd\nKLUIS_AREA=rpc\n"
                            "KLUIS_FROM=a\\x0aPRIORITY=0\n"
                            "MESSAGE=rpc bad peer from=\"a\\x0aPRIORITY=0\"\n");
    (void)close(fd);
    CHECK_EQ(pipe2(errors, O_NONBLOCK), 0);
    (void)dup2(errors[1], STDERR_FILENO);
    kl_log(KL_LOG_ERROR, "rpc", "meanwhile");
    (void)dup2(saved, STDERR_FILENO);
    CHECK_STR(next(errors[0], "error"), "error rpc meanwhile\n");
    fd = journal_at(&at);
    kl_log(KL_LOG_ERROR, "rpc", "afterwards");
    CHECK_STR(next(fd, "MESSAGE"), "MESSAGE=rpc afterwards\n");
    use(KL_LOG_TO_STDERR, KL_LOG_TEXT, NULL);
    (void)close(fd);
    (void)close(saved);
    (void)close(errors[0]);
    (void)close(errors[1]);
}

/* Logging does not block when journald hangs and stderr, which systemd also sends there, is
 * full. */
TEST(log_sink, journald_hangs)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    const int saved = dup(STDERR_FILENO);
    int errors[2];
    int fd;

    (void)snprintf(at.sun_path, sizeof at.sun_path, "%s/journal", test_dir());
    fd = journal_at(&at);
    use(KL_LOG_TO_JOURNALD, KL_LOG_TEXT, at.sun_path);
    CHECK_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, errors), 0);
    (void)dup2(errors[1], STDERR_FILENO);
    kl_log_set_level(KL_LOG_DEBUG); /* debug lines are not rate limited */
    for (int i = 0; i < 2000; i++) {
        kl_log(KL_LOG_DEBUG, "rpc", "unread n=%01000d", i);
    }
    kl_log_set_level(KL_LOG_INFO);
    (void)dup2(saved, STDERR_FILENO);
    (void)next(errors[0], "debug rpc unread");
    use(KL_LOG_TO_STDERR, KL_LOG_TEXT, NULL);
    (void)close(fd);
    (void)close(saved);
    (void)close(errors[0]);
    (void)close(errors[1]);
}

/* A line that is only partly written to a full disk leaves no fragment before the next line. */
TEST(log_sink, full_disk)
{
    const char *text;
    struct rlimit usual;
    char path[512];
    int fd;

    (void)snprintf(path, sizeof path, "%s/full", test_dir());
    use(KL_LOG_TO_FILE, KL_LOG_JSON, path);
    fd = open(path, O_RDONLY);
    kl_log(KL_LOG_ERROR, "raft", "before");
    (void)signal(SIGXFSZ, SIG_IGN);
    CHECK_EQ(getrlimit(RLIMIT_FSIZE, &usual), 0);
    CHECK_EQ(setrlimit(RLIMIT_FSIZE, &(struct rlimit){strlen(next(fd, "")) + 20, usual.rlim_max}),
             0);
    kl_log(KL_LOG_ERROR, "raft", "no room");
    CHECK_EQ(setrlimit(RLIMIT_FSIZE, &usual), 0);
    kl_log(KL_LOG_ERROR, "raft", "room again");
    /* If stderr is a file, it has refused the line too, and a report of that follows. */
    text = next(fd, "{\"time");
    CHECK(memmem(text + 1, strcspn(text, "\n"), "{\"time", strlen("{\"time")) == NULL);
    use(KL_LOG_TO_STDERR, KL_LOG_TEXT, NULL);
    (void)close(fd);
}

/* The check names the configuration key and the cause. It creates no file, because the node could
 * not write to one that root created. */
TEST(log_sink, check)
{
    struct kl_log_options o = {.to = KL_LOG_TO_JOURNALD, .path = test_dir()};
    char path[512];
    char err[1024];

    CHECK_STATUS(kl_log_sink_check(o, err, sizeof err), KL_IO);
    CHECK(strstr(err, "log_socket ") == err);
    o.to = KL_LOG_TO_FILE;
    CHECK_STATUS(kl_log_sink_check(o, err, sizeof err), KL_IO);
    CHECK(strstr(err, "log_file ") == err && strstr(err, "Is a directory") != NULL);
    (void)snprintf(path, sizeof path, "%s/new", o.path);
    o.path = path;
    CHECK_OK(kl_log_sink_check(o, err, sizeof err));
    CHECK_NE(access(path, F_OK), 0);
}

/* Logs to ends[1] as stderr until lines are dropped, then reads ends[0] and logs again. */
static void overflow_stderr(const int ends[2])
{
    enum { DROPPED = 100 };
    const uint64_t before = kl_log_dropped();
    const int saved = dup(STDERR_FILENO);
    char discarded[4096];

    CHECK_EQ(fcntl(ends[0], F_SETFL, O_NONBLOCK), 0);
    CHECK_EQ(dup2(ends[1], STDERR_FILENO), STDERR_FILENO);
    kl_log_set_level(KL_LOG_DEBUG);
    while (kl_log_dropped() < before + DROPPED) {
        kl_log(KL_LOG_DEBUG, "test", "an unread line");
    }
    while (read(ends[0], discarded, sizeof discarded) > 0) {
    }
    kl_log(KL_LOG_DEBUG, "test", "a later line");
    kl_log_set_level(KL_LOG_INFO);
    CHECK_EQ(dup2(saved, STDERR_FILENO), STDERR_FILENO);
    CHECK(strstr(next(ends[0], "a later line\n"), "was full lines=100\n") != NULL);
    CHECK_EQ(fcntl(ends[1], F_GETFL) & O_NONBLOCK, 0);
    (void)close(saved);
    (void)close(ends[0]);
    (void)close(ends[1]);
}

TEST(log_sink, unread_stderr_drops_and_counts_lines)
{
    int ends[2];

    use(KL_LOG_TO_STDERR, KL_LOG_TEXT, NULL);
    CHECK_EQ(pipe(ends), 0);
    overflow_stderr(ends);
    CHECK_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    overflow_stderr(ends);
}
