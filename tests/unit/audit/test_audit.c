/*
 * Tests the audit log's kluis format, rotation, recovery from file errors and summaries of refused
 * calls.
 */
#include "tests/lib/test.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "server/audit/audit.h"
#include "tests/lib/plain_audit.h"

#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { TEXT_MAX = 16 << 20, PATH_LEN = 300 };

static const struct kl_audit_record example = {
    .time_ms = 1767323045678,
    .principal = "ops",
    .remote = "127.0.0.1:5000",
    .method = "/kluis.v1.Secrets/Get",
    .subject = "vault/name",
    .status = "OK",
    .duration_us = 412,
    .request_id = "00112233445566778899aabbccddeeff",
};

static void new_path(char path[PATH_LEN])
{
    static const char *dir;
    static unsigned number;

    if (dir == NULL) {
        dir = test_dir();
    }
    (void)snprintf(path, PATH_LEN, "%s/audit-%u.log", dir, ++number);
}

static struct kl_audit *open_trail(const char *path, size_t file_max, unsigned files_max)
{
    struct kl_audit *audit = NULL;
    char err[512] = "";

    CHECK_OK(open_plain_audit(path, file_max, files_max, &audit, err, sizeof err));
    return audit;
}

/* Opens an audit log, writes n records and closes it. */
static void write_trail(const char *path, size_t file_max, unsigned files_max, unsigned n)
{
    struct kl_audit *audit = open_trail(path, file_max, files_max);

    for (unsigned i = 0; i < n; i++) {
        kl_audit_write(audit, &example);
    }
    kl_audit_free(audit);
}

/* Returns the contents of a file and stores their length in *n. */
static const char *read_text(const char *path, size_t *n)
{
    static char text[TEXT_MAX];
    FILE *f = fopen(path, "r");

    *n = 0;
    if (f != NULL) {
        *n = fread(text, 1, sizeof text - 1, f);
        (void)fclose(f);
    }
    text[*n] = '\0';
    return text;
}

/* A record is one line with a fixed order of keys, in a file that only its owner can read. */
TEST(audit, line)
{
    char path[PATH_LEN];
    struct stat s;
    size_t n;
    struct kl_audit *audit;

    new_path(path);
    audit = open_trail(path, 1 << 20, 3);
    kl_audit_write(audit, &example);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
    CHECK_STR(read_text(path, &n),
              "{\"time\":\"2026-01-02T03:04:05.678Z\",\"principal\":\"ops\","
              "\"remote\":\"127.0.0.1:5000\",\"method\":\"/kluis.v1.Secrets/Get\","
              "\"subject\":\"vault/name\",\"status\":\"OK\",\"duration_us\":412,"
              "\"request_id\":\"00112233445566778899aabbccddeeff\"}\n");
    CHECK_EQ(stat(path, &s), 0);
    CHECK_EQ(s.st_mode & 07777, 0600);
}

/* "caller_gone" appears only in a record whose caller had left, after the standard members. */
TEST(audit, caller_gone)
{
    struct kl_audit_record record = example;
    char path[PATH_LEN];
    struct kl_audit *audit;
    const char *text;
    size_t n;

    new_path(path);
    record.caller_gone = true;
    audit = open_trail(path, 1 << 20, 3);
    kl_audit_write(audit, &record);
    kl_audit_free(audit);
    text = read_text(path, &n);
    CHECK(strstr(text,
                 "\"request_id\":\"00112233445566778899aabbccddeeff\",\"caller_gone\":true}\n") !=
          NULL);
}

static void one_line(const char *subject, const char *want)
{
    struct kl_audit_record record = example;
    char path[PATH_LEN];
    struct kl_audit *audit;
    const char *text;
    size_t n;

    new_path(path);
    audit = open_trail(path, 1 << 20, 3);
    record.subject = subject;
    kl_audit_write(audit, &record);
    kl_audit_free(audit);
    text = read_text(path, &n);
    CHECK(strchr(text, '\n') == text + n - 1); /* Any record must be exactly one line. */
    if (strstr(text, want) == NULL) {
        fail_msg("%s is not in %s", want, text);
    }
}

/* Strings are escaped according to RFC 8259, so client input cannot end a string or a line. */
TEST(audit, escapes)
{
    one_line("a\"b\\c", "\"subject\":\"a\\\"b\\\\c\",");
    one_line("a\nb\x01\x7f", "\"subject\":\"a\\u000ab\\u0001\\u007f\",");
    one_line("caf\xc3\xa9", "\"subject\":\"caf\xc3\xa9\",");
    one_line("bad\xff\xc3", "\"subject\":\"bad\\ufffd\\ufffd\",");
    one_line("", "\"subject\":\"\",");
    one_line(NULL, "\"subject\":\"\",");
}

/* Long strings are truncated between characters, so the length of a line is bounded. */
TEST(audit, long_strings_are_cut)
{
    static const char *const units[] = {"a", "\"", "\n", "\xff", "\xe2\x82\xac"};
    char subject[8192];

    for (size_t i = 0; i < sizeof units / sizeof units[0]; i++) {
        size_t unit = strlen(units[i]);

        for (size_t len = 480; len < 540; len += unit) {
            for (size_t at = 0; at + unit <= len; at += unit) {
                memcpy(subject + at, units[i], unit);
            }
            subject[len - len % unit] = '\0';
            one_line(subject, "\",\"status\":\"OK\"");
        }
        for (size_t at = 0; at + unit < sizeof subject; at += unit) {
            memcpy(subject + at, units[i], unit);
            subject[at + unit] = '\0';
        }
        one_line(subject, "...\",\"status\":\"OK\"");
    }
}

static unsigned count_lines(const char *path, size_t file_max)
{
    size_t n;
    const char *text = read_text(path, &n);
    unsigned lines = 0;

    CHECK(n <= file_max);
    CHECK(n == 0 || text[n - 1] == '\n');
    for (size_t i = 0; i < n; i++) {
        lines += text[i] == '\n';
    }
    return lines;
}

/* A file is rotated before it exceeds its size limit, no line is split, and the oldest file is
 * deleted. */
TEST(audit, rotation)
{
    enum { RECORDS = 500, FILE_MAX = 4000, FILES = 3 };
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    struct kl_audit_record record = example;
    struct kl_audit *audit;
    unsigned lines;
    size_t n;

    new_path(path);
    audit = open_trail(path, FILE_MAX, FILES);
    for (unsigned i = 0; i < RECORDS; i++) {
        record.duration_us = i;
        kl_audit_write(audit, &record);
    }
    kl_audit_free(audit);
    CHECK(strstr(read_text(path, &n), "\"duration_us\":499,") != NULL);
    lines = count_lines(path, FILE_MAX);
    for (unsigned i = 1; i <= FILES; i++) {
        (void)snprintf(old, sizeof old, "%s.%u", path, i);
        CHECK(count_lines(old, FILE_MAX) > 10); /* The rotated files are full. */
        lines += count_lines(old, FILE_MAX);
    }
    CHECK(lines < RECORDS);
    (void)snprintf(old, sizeof old, "%s.%u", path, FILES + 1);
    CHECK_NE(access(old, F_OK), 0);
}

/* While the audit file cannot be opened, rotation must not delete old files, however many records
 * are lost. */
TEST(audit, no_descriptors)
{
    enum { RECORDS = 500, FILE_MAX = 4000, FILES = 3 };
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    struct kl_audit *audit;
    struct rlimit limit;
    struct rlimit none;

    new_path(path);
    write_trail(path, FILE_MAX, FILES, RECORDS);
    audit = open_trail(path, FILE_MAX, FILES);
    CHECK_EQ(getrlimit(RLIMIT_NOFILE, &limit), 0);
    none = (struct rlimit){1, limit.rlim_max};
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &none), 0);
    for (unsigned i = 0; i < RECORDS; i++) {
        kl_audit_write(audit, &example);
    }
    kl_audit_free(audit);
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &limit), 0);
    for (unsigned i = 1; i <= FILES; i++) {
        (void)snprintf(old, sizeof old, "%s.%u", path, i);
        CHECK(count_lines(old, FILE_MAX) > 10);
    }
}

/* If no old files are kept, rotation starts the file again from empty. */
TEST(audit, rotation_without_old_files)
{
    char path[PATH_LEN];
    char old[PATH_LEN + 8];

    new_path(path);
    write_trail(path, 1000, 0, 100);
    CHECK(count_lines(path, 1000) > 0);
    (void)snprintf(old, sizeof old, "%s.1", path);
    CHECK_NE(access(old, F_OK), 0);
}

/* After a restart, records are appended. A partial line from a crash stays on a line of its own. */
TEST(audit, appends_after_a_torn_line)
{
    char path[PATH_LEN];
    struct kl_audit *audit;
    const char *text;
    size_t n;
    FILE *f;

    new_path(path);
    f = fopen(path, "w");
    CHECK(f != NULL && fputs("{\"time\":\"torn", f) >= 0);
    (void)fclose(f);
    audit = open_trail(path, 1 << 20, 3);
    kl_audit_write(audit, &example);
    kl_audit_free(audit);
    text = read_text(path, &n);
    CHECK(strstr(text, "{\"time\":\"torn\n{\"time\":\"2026") == text);
}

/* ---- other programs that change the file ---- */

/* Writes a record, and waits until it is in the file that the path names now. */
static void write_through(struct kl_audit *audit, const char *path, unsigned number)
{
    struct kl_audit_record record = example;
    char mark[32];
    size_t n;

    record.duration_us = number;
    (void)snprintf(mark, sizeof mark, "\"duration_us\":%u,", number);
    kl_audit_write(audit, &record);
    while (strstr(read_text(path, &n), mark) == NULL) {
        (void)sched_yield();
    }
}

/* After the file is renamed, deleted, or copied and truncated, each line is whole and appears once.
 * A replacement file that another program created is used as it is. */
TEST(audit, renamed_removed_and_emptied)
{
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    struct kl_audit *audit;
    struct stat s;
    size_t n;

    new_path(path);
    (void)snprintf(old, sizeof old, "%s-old", path);
    audit = open_trail(path, 1 << 20, 3);
    write_through(audit, path, 1);
    CHECK_EQ(rename(path, old), 0);
    write_through(audit, path, 2);
    CHECK_EQ(count_lines(old, 1 << 20), 1);
    CHECK_EQ(count_lines(path, 1 << 20), 1);

    CHECK_EQ(unlink(path), 0);
    write_through(audit, path, 3);
    write_through(audit, path, 4);
    CHECK_EQ(count_lines(path, 1 << 20), 2);

    CHECK_EQ(truncate(path, 0), 0);
    write_through(audit, path, 5);
    /* The truncated file must not start with a hole of zero bytes. */
    CHECK_EQ(read_text(path, &n)[0], '{');
    CHECK_EQ(count_lines(path, 1 << 20), 1);

    CHECK_EQ(rename(path, old), 0);
    CHECK_EQ(close(open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0640)), 0);
    write_through(audit, path, 6);
    CHECK_EQ(stat(path, &s), 0);
    CHECK_EQ(s.st_mode & 07777, 0640);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
}

/* Rotation depends on the file's actual size, so a truncated file has room again. */
TEST(audit, emptied_file_has_room_again)
{
    enum { FILE_MAX = 4000 };
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    struct kl_audit *audit;

    new_path(path);
    (void)snprintf(old, sizeof old, "%s.1", path);
    audit = open_trail(path, FILE_MAX, 3);
    for (unsigned i = 1; i <= 100; i++) {
        write_through(audit, path, i);
        CHECK_EQ(truncate(path, 0), 0);
    }
    kl_audit_free(audit);
    CHECK_NE(access(old, F_OK), 0);
}

/* kl_audit_reopen() closes a renamed file even if no record is written. */
TEST(audit, reopen)
{
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    struct kl_audit *audit;

    new_path(path);
    (void)snprintf(old, sizeof old, "%s-old", path);
    audit = open_trail(path, 1 << 20, 3);
    write_through(audit, path, 1);
    CHECK_EQ(rename(path, old), 0);
    kl_audit_reopen(audit);
    while (access(path, F_OK) != 0) {
        (void)sched_yield();
    }
    write_through(audit, path, 2);
    kl_audit_free(audit);
    CHECK_EQ(count_lines(old, 1 << 20), 1);
}

/* While the audit directory is renamed, lines continue in the open file. They return to the
 * configured path once it can be opened. */
TEST(audit, directory_gone_and_back)
{
    char dir[PATH_LEN];
    char moved[PATH_LEN + 8];
    char path[PATH_LEN + 8];
    char there[PATH_LEN + 16];
    struct kl_audit *audit;

    new_path(dir);
    (void)snprintf(moved, sizeof moved, "%s-old", dir);
    (void)snprintf(path, sizeof path, "%s/a", dir);
    (void)snprintf(there, sizeof there, "%s/a", moved);
    CHECK_EQ(mkdir(dir, 0700), 0);
    audit = open_trail(path, 1 << 20, 3);
    write_through(audit, path, 1);
    CHECK_EQ(rename(dir, moved), 0);
    write_through(audit, there, 2);
    CHECK_EQ(mkdir(dir, 0700), 0);
    write_through(audit, path, 3);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
    CHECK_EQ(count_lines(there, 1 << 20), 2);
    CHECK_EQ(count_lines(path, 1 << 20), 1);
}

struct writer {
    struct kl_audit *audit;
    unsigned records;
};

static void *write_many(void *arg)
{
    const struct writer *w = arg;

    for (unsigned i = 0; i < w->records; i++) {
        kl_audit_write(w->audit, &example);
    }
    return NULL;
}

/* With many writing threads, every record is either in the file or counted as lost, and the file
 * reports the losses. */
TEST(audit, many_threads_lose_nothing_unseen)
{
    enum { THREADS = 3, EACH = 8000 };
    char path[PATH_LEN];
    pthread_t threads[THREADS];
    struct writer w = {.records = EACH};
    unsigned told = 0;
    unsigned lines = 0;
    uint64_t lost;
    size_t n;

    new_path(path);
    w.audit = open_trail(path, 64u << 20, 0);
    for (size_t i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_create(&threads[i], NULL, write_many, &w), 0);
    }
    for (size_t i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_join(threads[i], NULL), 0);
    }
    lost = kl_audit_lost(w.audit);
    kl_audit_free(w.audit);
    for (const char *line = read_text(path, &n); *line != '\0'; line = strchr(line, '\n') + 1) {
        const char *said = memmem(line, strcspn(line, "\n"), "\"lost\":", 7);

        if (said != NULL) {
            told += (unsigned)strtoul(said + 7, NULL, 10);
        } else {
            lines++;
        }
    }
    CHECK_EQ(lines + lost, THREADS * EACH);
    CHECK_EQ(told, lost);
}

/* A file that cannot grow loses records, reports their number when it recovers, and never holds a
 * partial line. */
TEST(audit, disk_full_and_back)
{
    struct rlimit limit = {0, 0};
    struct rlimit small;
    char path[PATH_LEN];
    struct kl_audit *audit;
    const char *text;
    const char *said;
    uint64_t told = 0;
    uint64_t lost;
    size_t n;

    new_path(path);
    (void)sigaction(SIGXFSZ, &(struct sigaction){.sa_handler = SIG_IGN}, NULL);
    audit = open_trail(path, 1 << 20, 3);
    CHECK_EQ(getrlimit(RLIMIT_FSIZE, &limit), 0);
    /* The size limit leaves room for two and a half lines. */
    small = (struct rlimit){600, limit.rlim_max};
    CHECK_EQ(setrlimit(RLIMIT_FSIZE, &small), 0);
    for (unsigned i = 0; i < 50; i++) {
        kl_audit_write(audit, &example);
    }
    while (kl_audit_lost(audit) < 40) {
        kl_audit_write(audit, &example); /* Keep writing until the file size limit is hit. */
    }
    CHECK_EQ(setrlimit(RLIMIT_FSIZE, &limit), 0);
    lost = kl_audit_lost(audit);
    kl_audit_write(audit, &example);
    kl_audit_free(audit);
    text = read_text(path, &n);
    CHECK(n != 0 && text[n - 1] == '\n');
    for (const char *line = text; *line != '\0'; line = strchr(line, '\n') + 1) {
        said = memmem(line, strcspn(line, "\n"), "\"lost\":", 7);
        told += said == NULL ? 0 : strtoul(said + 7, NULL, 10);
        CHECK_EQ(*line, '{');
        CHECK_EQ(strchr(line, '\n')[-1], '}');
    }
    CHECK(told >= 40);
    CHECK(told >= lost);
}

/* Without a path or another sink, auditing is off. */
TEST(audit, off)
{
    struct kl_audit *audit = open_trail(NULL, 0, 0);

    kl_audit_write(audit, &example);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
    kl_audit_free(NULL);
}

/* A file that cannot be opened gives an error message, and writing a record allocates no memory. */
TEST(audit, failures)
{
    char path[PATH_LEN];
    struct kl_audit *audit = NULL;
    char err[512] = "";

    CHECK_STATUS(open_plain_audit("/no/such/dir/audit.log", 1000, 1, &audit, err, sizeof err),
                 KL_IO);
    CHECK_STR(err, "/no/such/dir/audit.log: No such file or directory");
    CHECK_STATUS(open_plain_audit("/dev/null", 1000, 1, &audit, err, sizeof err), KL_IO);
    new_path(path);
    for (unsigned long n = 1; n <= 2; n++) {
        kl_alloc_fail_at(n);
        CHECK_STATUS(open_plain_audit(path, 1000, 1, &audit, err, sizeof err), KL_NO_MEMORY);
        kl_alloc_fail_at(0);
    }
    CHECK(audit == NULL);
    audit = open_trail(path, 1000, 1);
    kl_alloc_fail_at(1);
    kl_audit_write(audit, &example);
    kl_alloc_fail_at(0);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
}

/* ---- unauthenticated callers ---- */

static void refuse(struct kl_audit *audit, const char *remote, unsigned n)
{
    struct kl_audit_record record = example;

    record.principal = "";
    record.remote = remote;
    record.status = "UNAUTHENTICATED";
    for (unsigned i = 0; i < n; i++) {
        record.time_ms = example.time_ms + i;
        kl_audit_write(audit, &record);
    }
}

/* Refused unauthenticated calls from one address give one record and one summary line. Calls of
 * nodes and authenticated callers are each recorded. */
TEST(audit, refused_unauthenticated_are_summed_up)
{
    struct kl_audit_record record = example;
    char path[PATH_LEN];
    struct kl_audit *audit;
    const char *text;
    size_t n;

    new_path(path);
    audit = open_trail(path, 1 << 20, 3);
    refuse(audit, "192.0.2.7:1000", 1);
    refuse(audit, "192.0.2.7:1001", 40000);
    refuse(audit, "[2001:db8::1]:5", 1);
    refuse(audit, "node 3", 2);
    record.status = "FORBIDDEN";
    kl_audit_write(audit, &record);
    kl_audit_write(audit, &record);
    kl_audit_free(audit);
    CHECK_EQ(count_lines(path, 1 << 20), 1 + 1 + 1 + 2 + 2);
    text = read_text(path, &n);
    CHECK(strstr(text, "\"remote\":\"192.0.2.7:1000\"") != NULL);
    CHECK(strstr(text, "\"remote\":\"[2001:db8::1]:5\"") != NULL);
    CHECK(
        strstr(text,
               "{\"time\":\"2026-01-02T03:04:45.677Z\",\"principal\":\"\",\"remote\":\"192.0.2.7\","
               "\"method\":\"/kluis.v1.Secrets/Get\",\"subject\":\"\","
               "\"status\":\"UNAUTHENTICATED\",\"refused\":40000,"
               "\"since\":\"2026-01-02T03:04:05.678Z\"}\n") != NULL);
}

/* With any number of addresses, an interval has a bounded number of lines, and every refused call
 * is counted. */
TEST(audit, many_unauthenticated)
{
    enum { HOSTS = 5000 };
    char path[PATH_LEN];
    struct kl_audit *audit;
    char others[64];
    size_t n;

    new_path(path);
    audit = open_trail(path, 1 << 20, 3);
    for (unsigned i = 0; i < HOSTS; i++) {
        char remote[32];

        (void)snprintf(remote, sizeof remote, "10.0.%u.%u:9", i / 256, i % 256);
        refuse(audit, remote, 1);
    }
    kl_audit_free(audit);
    CHECK_EQ(count_lines(path, 1 << 20), KL_AUDIT_HOSTS_MAX + 1);
    (void)snprintf(others, sizeof others, "\"refused\":%u,", HOSTS - KL_AUDIT_HOSTS_MAX);
    CHECK(strstr(read_text(path, &n), others) != NULL);
}

/* Returns true if the summary line is written when its interval ends, without any further
 * record. */
static bool sum_comes(const char *path)
{
    struct kl_audit *audit = NULL;
    char err[512] = "";
    bool comes = false;
    size_t n;

    if (open_plain_audit(path, 1 << 20, 3, &audit, err, sizeof err) != KL_OK) {
        return false;
    }
    kl_audit_sum_up_every(audit, 50);
    refuse(audit, "192.0.2.7:1000", 100);
    for (unsigned waited = 0; waited < 30000 && !comes; waited++) {
        (void)usleep(1000);
        comes = strstr(read_text(path, &n), "\"refused\":") != NULL;
    }
    kl_audit_free(audit);
    return comes;
}

TEST(audit, summary_is_written_automatically)
{
    char path[PATH_LEN];

    new_path(path);
    CHECK(sum_comes(path));
}

/* Makes the clocks of future child processes look as if the machine had been suspended for a
 * day. */
static bool sleep_for_a_day(void)
{
    FILE *f = unshare(CLONE_NEWTIME) == 0 ? fopen("/proc/self/timens_offsets", "w") : NULL;
    bool written = f != NULL && fputs("boottime 86400 0\n", f) >= 0;

    return f != NULL && fclose(f) == 0 && written;
}

/* The summary still appears on time after a suspend, when the boot clock and the monotonic clock
 * differ. */
TEST(audit, sum_comes_after_a_sleep)
{
    char path[PATH_LEN];
    int status = 0;
    pid_t child;

    new_path(path);
    if (!sleep_for_a_day()) {
        skip(); /* The test needs root and a kernel with time namespaces. */
    }
    child = fork();
    if (child == 0) {
        _exit(sum_comes(path) ? 0 : 1);
    }
    CHECK_EQ(waitpid(child, &status, 0), child);
    CHECK_EQ(status, 0);
}

/* Rotation leaves files numbered above files_max alone. */
TEST(audit, other_files_stay)
{
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    FILE *f;
    size_t n;

    new_path(path);
    (void)snprintf(old, sizeof old, "%s.3", path);
    f = fopen(old, "w");
    CHECK(f != NULL);
    CHECK(fputs("last year\n", f) >= 0);
    CHECK_EQ(fclose(f), 0);
    write_trail(path, 500, 2, 20);
    CHECK_STR(read_text(old, &n), "last year\n");
    (void)snprintf(old, sizeof old, "%s.2", path);
    CHECK_EQ(access(old, F_OK), 0);
}
