/*
 * Tests audit sinks that are slow, full or missing. This program overrides the C library's write()
 * to simulate a hanging disk.
 */
#include "tests/unit/audit/trail_files.h"

#include "common/limits.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

/* ---- a simulated disk ---- */

enum disk { GOES, HANGS, FULL };
static _Atomic enum disk disk;
static atomic_uint hanging;

static _Atomic ino_t only_file; /* If not 0, the faults spare all other files. */

static bool is_disk(int fd)
{
    struct stat s;

    return fstat(fd, &s) == 0 && S_ISREG(s.st_mode) && (only_file == 0 || only_file == s.st_ino);
}

ssize_t write(int fd, const void *p, size_t n)
{
    if (atomic_load(&disk) == FULL && is_disk(fd)) {
        errno = ENOSPC;
        return -1;
    }
    if (atomic_load(&disk) == HANGS && is_disk(fd)) {
        atomic_fetch_add(&hanging, 1);
        while (atomic_load(&disk) == HANGS) {
            (void)sched_yield();
        }
        atomic_fetch_sub(&hanging, 1);
    }
    return syscall(SYS_write, fd, p, n);
}

/* Overrides fallocate(), which the audit log uses to test whether a full disk has room again. */
int fallocate(int fd, int mode, off_t offset, off_t len)
{
    (void)fd;
    (void)mode;
    (void)offset;
    (void)len;
    errno = ENOSPC;
    return atomic_load(&disk) == FULL ? -1 : 0;
}

static uint64_t now_ms(void)
{
    struct timespec t;

    (void)clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

static void *write_one(void *arg)
{
    trail_write(arg, 1);
    return NULL;
}

/* Waits until the audit thread has noticed that the disk works again. */
static void wait_for_takes(const struct kl_audit *audit)
{
    while (!kl_audit_takes(audit)) {
        (void)sched_yield();
    }
}

/* While one thread hangs in a write, the others wait only once. Their lost records are counted and
 * reported in the log, and the hash chain stays valid. */
TEST(sinks, disk_that_hangs)
{
    char path[TRAIL_PATH_LEN];
    char said[2000];
    struct kl_audit_options o;
    struct kl_audit *audit;
    pthread_t thread;
    uint64_t began;

    trail_path(path);
    o = trail_options(path);
    o.refuse = true;
    audit = trail_open(&o);
    trail_write(audit, 1);
    atomic_store(&disk, HANGS);
    CHECK_EQ(pthread_create(&thread, NULL, write_one, audit), 0);
    while (atomic_load(&hanging) == 0) {
        (void)sched_yield();
    }
    CHECK(kl_audit_takes(audit));
    began = now_ms();
    trail_write(audit, 1);
    CHECK(now_ms() - began >= KL_AUDIT_WAIT_MS - 1);
    CHECK(!kl_audit_takes(audit));
    CHECK_EQ(kl_audit_lost(audit), 1);
    began = now_ms();
    trail_write(audit, 1000);
    /* This is much less time than waiting for each record would take. */
    CHECK(now_ms() - began < 1000ull * KL_AUDIT_WAIT_MS / 10);
    CHECK_EQ(kl_audit_lost(audit), 1001);
    atomic_store(&disk, GOES);
    CHECK_EQ(pthread_join(thread, NULL), 0);
    wait_for_takes(audit);
    trail_write(audit, 1);
    kl_audit_free(audit);
    CHECK_EQ(trail_verify(path, said, sizeof said), 0);
    /* The log has three records and the line that reports the lost ones. */
    CHECK(strstr(said, "whole\t1\t4\t") != NULL);
}

/* Neither a Raft group nor a call waits long for the long-term log's disk, and the audit file keeps
 * working. The lines wait in memory, and those beyond its limit are reported as lost. */
TEST(sinks, long_term_disk_that_hangs)
{
    enum { LINES = 30000 };

    for (unsigned copies = 0; copies < 2; copies++) {
        char path[TRAIL_PATH_LEN], data_dir[TRAIL_PATH_LEN], hung[2 * TRAIL_PATH_LEN];
        const struct kl_audit_record record = trail_deletion("team/db", 1767323045678);
        struct kl_audit_options o;
        struct kl_audit *audit;
        struct trail_files files;
        struct stat s;

        trail_path(path);
        trail_path(data_dir);
        CHECK_EQ(mkdir(data_dir, 0700), 0);
        o = trail_options(path);
        o.format = KL_AUDIT_KLUIS;
        o.file_max = 64 << 20;
        o.long_term_bytes = 512 << 20;
        o.data_dir = data_dir;
        o.refuse_values = true;
        audit = trail_open(&o);
        (void)snprintf(hung, sizeof hung, "%s/" KL_AUDIT_LONG_TERM_DIR "/%s.log", data_dir,
                       copies ? "copies" : "records");
        CHECK_EQ(stat(hung, &s), 0);
        only_file = s.st_ino;
        disk = HANGS;
        for (unsigned i = 0; i < LINES; i++) {
            if (copies) {
                trail_keep_copy(audit, record.subject, record.time_ms);
            } else {
                kl_audit_write(audit, &record);
            }
        }
        CHECK(kl_audit_long_term_fails(audit) && kl_audit_takes_values(audit));
        disk = GOES;
        only_file = 0;
        while (kl_audit_long_term_fails(audit)) {
            (void)sched_yield();
        }
        CHECK_EQ(kl_audit_lost(audit), 0);
        kl_audit_free(audit);
        trail_read(hung, &files);
        CHECK(files.list[0].n > 3 << 20 && strstr(files.list[0].text, "\"lost\":") != NULL);
        trail_free(&files);
    }
}

/* With the `refuse` option, calls are refused while the disk is full, and are accepted again
 * automatically when it has room. */
TEST(sinks, full_disk)
{
    char path[TRAIL_PATH_LEN];
    char said[2000];
    struct kl_audit_options o;
    struct kl_audit *audit;
    struct trail_files files;

    trail_path(path);
    o = trail_options(path);
    o.refuse = true;
    audit = trail_open(&o);
    trail_write(audit, 2);
    atomic_store(&disk, FULL);
    CHECK(kl_audit_takes(audit));
    trail_write(audit, 1);
    CHECK(!kl_audit_takes(audit));
    trail_write(audit, 9);
    CHECK_EQ(kl_audit_lost(audit), 10);
    atomic_store(&disk, GOES);
    wait_for_takes(audit);
    trail_write(audit, 1);
    kl_audit_free(audit);
    trail_read(path, &files);
    CHECK(strstr(files.list[0].text, "\"properties\":{\"lost\":10}") != NULL);
    trail_free(&files);
    CHECK_EQ(trail_verify(path, said, sizeof said), 0);
    CHECK(strstr(said, "whole\t1\t4\t") != NULL);
}

/* Without the `refuse` option, a full disk only causes records to be counted as lost. */
TEST(sinks, full_disk_that_is_counted)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;

    trail_path(path);
    o = trail_options(path);
    audit = trail_open(&o);
    atomic_store(&disk, FULL);
    trail_write(audit, 3);
    CHECK(kl_audit_takes(audit));
    CHECK(kl_audit_fails(audit));
    CHECK_EQ(kl_audit_lost(audit), 3);
    atomic_store(&disk, GOES);
    kl_audit_free(audit);
}

/* The records of values that were on their way when the log failed are written later, in their
 * order. Meanwhile no further value may leave. */
TEST(sinks, no_value_loses_its_record)
{
    static const enum disk faults[] = {FULL, HANGS};

    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++) {
        struct kl_audit_record read = {
            .method = "/kluis.v1.Secrets/Get", .status = "OK", .discloses = true};
        char path[TRAIL_PATH_LEN];
        char said[2000];
        struct kl_audit_options o;
        struct kl_audit *audit;
        struct trail_files files;
        const char *first;
        pthread_t thread;

        trail_path(path);
        o = trail_options(path);
        o.refuse_values = true;
        audit = trail_open(&o);
        CHECK(kl_audit_takes_values(audit));
        atomic_store(&disk, faults[i]);
        CHECK_EQ(pthread_create(&thread, NULL, write_one, audit), 0);
        while (faults[i] == HANGS && atomic_load(&hanging) == 0) {
            (void)sched_yield();
        }
        read.subject = "vault/first";
        kl_audit_write(audit, &read);
        read.subject = "vault/second";
        kl_audit_write(audit, &read);
        CHECK(!kl_audit_takes_values(audit));
        CHECK(kl_audit_takes(audit));
        atomic_store(&disk, GOES);
        CHECK_EQ(pthread_join(thread, NULL), 0);
        while (!kl_audit_takes_values(audit)) {
            (void)sched_yield();
        }
        kl_audit_free(audit);
        trail_read(path, &files);
        first = strstr(files.list[0].text, "secrets/first");
        CHECK(first != NULL && strstr(first, "secrets/second") != NULL);
        trail_free(&files);
        CHECK_EQ(trail_verify(path, said, sizeof said), 0);
    }
}

/* If the audit file still fails when the node stops, the long-term log gets such a record. */
TEST(sinks, a_stop_loses_no_record_of_a_value)
{
    char path[TRAIL_PATH_LEN], data_dir[TRAIL_PATH_LEN], long_term[2 * TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    struct trail_files files;
    struct stat s;

    trail_path(path);
    trail_path(data_dir);
    CHECK_EQ(mkdir(data_dir, 0700), 0);
    o = trail_options(path);
    o.long_term_bytes = 1 << 20;
    o.data_dir = data_dir;
    o.refuse_values = true;
    audit = trail_open(&o);
    CHECK_EQ(stat(path, &s), 0);
    only_file = s.st_ino;
    disk = FULL;
    kl_audit_write(audit, &(struct kl_audit_record){.method = "/kluis.v1.Secrets/Get",
                                                    .subject = "vault/last",
                                                    .status = "OK",
                                                    .discloses = true});
    kl_audit_free(audit);
    disk = GOES;
    only_file = 0;
    (void)snprintf(long_term, sizeof long_term, "%s/" KL_AUDIT_LONG_TERM_FILE, data_dir);
    trail_read(long_term, &files);
    CHECK(strstr(files.list[0].text, "secrets/last") != NULL);
    trail_free(&files);
}

/* ---- syslog ---- */

static int listen_as_syslog(const char *path)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    (void)unlink(path);
    (void)snprintf(at.sun_path, sizeof at.sun_path, "%s", path);
    CHECK(fd >= 0);
    CHECK_EQ(bind(fd, (const struct sockaddr *)&at, sizeof at), 0);
    return fd;
}

/* Returns the next syslog message, or "" if there is none. */
static const char *receive(int fd)
{
    static char text[KL_AUDIT_LINE_MAX + 100];
    ssize_t n = recv(fd, text, sizeof text - 1, 0);

    text[n < 0 ? 0 : n] = '\0';
    return text;
}

/* Each record is one syslog message, also after the daemon restarts. A daemon that stops reading
 * does not block writers, and a record is not lost if any sink accepts it. */
TEST(sinks, syslog)
{
    char path[TRAIL_PATH_LEN];
    char log[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    const char *text;
    unsigned received = 0;
    int fd;

    trail_path(path);
    trail_path(log);
    o = trail_options(path);
    o.format = KL_AUDIT_KLUIS;
    o.to_syslog = true;
    o.syslog_path = log;
    o.path = NULL;
    o.refuse = true;
    fd = listen_as_syslog(log);
    audit = trail_open(&o);
    trail_write(audit, 1);
    text = receive(fd);
    CHECK(strncmp(text, "<86>", 4) == 0);
    CHECK(strstr(text, " kluisd[") != NULL);
    CHECK(strstr(text, "]: {\"time\":\"") != NULL);
    CHECK_EQ(text[strlen(text) - 1], '}');

    CHECK_EQ(close(fd), 0);
    trail_write(audit, 1);
    CHECK_EQ(kl_audit_lost(audit), 1);
    CHECK(!kl_audit_takes(audit));
    fd = listen_as_syslog(log);
    wait_for_takes(audit);
    CHECK(strstr(receive(fd), "\"lost\":1}") != NULL);

    trail_write(audit, 3000); /* These records overflow the socket's buffer. */
    CHECK(kl_audit_lost(audit) > 1);
    while (receive(fd)[0] != '\0') {
        received++;
    }
    CHECK_EQ(received + kl_audit_lost(audit) - 1, 3000);
    kl_audit_free(audit);
    CHECK_EQ(close(fd), 0);
}

/* ---- standard output ---- */

/* A slowly read pipe on standard output gets only whole lines. Lines that do not fit go only to the
 * file. */
TEST(sinks, standard_output)
{
    enum { RECORDS = 1000 };
    static char text[1 << 20];
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    const int before = dup(STDOUT_FILENO);
    int ends[2];
    ssize_t n;

    trail_path(path);
    o = trail_options(path);
    o.file_max = 1 << 20;
    o.to_stdout = true;
    CHECK_EQ(pipe2(ends, O_CLOEXEC), 0);
    (void)fflush(stdout);
    CHECK(dup2(ends[1], STDOUT_FILENO) >= 0);
    audit = trail_open(&o);
    trail_write(audit, RECORDS);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
    CHECK(dup2(before, STDOUT_FILENO) >= 0);
    CHECK_EQ(close(ends[1]), 0);
    CHECK_EQ(close(before), 0);
    n = read(ends[0], text, sizeof text - 1);
    CHECK(n > 50000);
    CHECK_EQ(text[n - 1], '\n');
    CHECK(strncmp(text, "{\"time\":\"", 9) == 0);
    CHECK(memmem(text, (size_t)n, "\"mac\"", 5) == NULL); /* Only the file has the hash chain. */
    CHECK_EQ(close(ends[0]), 0);
}
