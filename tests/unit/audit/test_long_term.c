/* Tests that rare records outlive the audit files, and that no loss of records stays unreported. */
#include "tests/unit/audit/trail_files.h"

#include "server/audit/repeats.h"
#include "server/audit/space.h"
#include "server/runtime/clock.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

#define TEXT(text) ((char *)(uintptr_t)(text))

enum {
    ROTATED = 1u << KL_GAP_ROTATED,
    DROPPED = 1u << KL_GAP_DROPPED,
    PATH_LEN = 2 * TRAIL_PATH_LEN
};

static _Atomic uint64_t free_bytes = UINT64_MAX;

/* Replaces the C library's function. */
int fstatvfs(int fildes, struct statvfs *buf)
{
    (void)fildes;
    *buf = (struct statvfs){.f_blocks = 1, .f_frsize = 1, .f_bavail = free_bytes};
    return 0;
}

static _Atomic uint64_t disk_bytes; /* 0 means no limit. */

/* Replaces the C library's function. */
int statvfs(const char *file, struct statvfs *buf)
{
    (void)file;
    *buf = (struct statvfs){.f_blocks = disk_bytes, .f_frsize = 1};
    return 0;
}

struct log {
    char path[TRAIL_PATH_LEN], data_dir[TRAIL_PATH_LEN], long_term[PATH_LEN], coverage[PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    uint64_t time_ms;
    unsigned purges;
};

static void prepare(struct log *l, enum kl_audit_format format)
{
    *l = (struct log){.time_ms = 0};
    trail_path(l->path);
    trail_path(l->data_dir);
    CHECK_EQ(mkdir(l->data_dir, 0700), 0);
    (void)snprintf(l->long_term, sizeof l->long_term, "%s/" KL_AUDIT_LONG_TERM_FILE, l->data_dir);
    (void)snprintf(l->coverage, sizeof l->coverage, "%s-coverage", l->path);
    l->o = trail_options(l->path);
    l->o.format = format;
    l->o.files_max = 2;
    l->o.long_term_bytes = 512 << 10;
    l->o.long_term_ms = 400 * KL_DAY_MS;
    l->o.coverage_path = l->coverage;
    l->o.data_dir = l->data_dir;
    free_bytes = UINT64_MAX;
    disk_bytes = 0;
}

static void restart(struct log *l)
{
    struct kl_audit_options fitted = l->o;

    kl_audit_free(l->audit);
    kl_audit_fit_limits(&fitted);
    l->audit = trail_open(&fitted);
}

/* Gives each record a later time, because files this small could begin in the same millisecond. */
static void put(struct log *l, const char *principal, bool purge, unsigned number)
{
    const uint64_t now_ms = kl_clock_wall_ms(&kl_real_clock);
    char subject[32];

    l->time_ms = now_ms > l->time_ms ? now_ms : l->time_ms + 1;
    (void)snprintf(subject, sizeof subject, "team/s%u", number);
    kl_audit_write(l->audit, &(struct kl_audit_record){.time_ms = l->time_ms,
                                                       .principal = principal,
                                                       .remote = "192.0.2.7:1",
                                                       .method = purge ? "/kluis.v1.Secrets/Purge"
                                                                       : "/kluis.v1.Secrets/Get",
                                                       .subject = subject,
                                                       .status = "OK",
                                                       .read_only = !purge,
                                                       .long_term = purge});
}

static void put_reads(struct log *l, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        put(l, "reader", false, 0);
    }
}

static void put_purges(struct log *l, const char *principal, unsigned n, unsigned reads_between)
{
    for (unsigned i = 0; i < n; i++) {
        put(l, principal, true, ++l->purges);
        put_reads(l, reads_between);
    }
}

struct result {
    unsigned next_purge, room, found, gaps;
};

static bool see(void *arg, const struct kl_audit_found *found)
{
    struct result *r = arg;
    char name[16];

    if (r->room-- == 0) {
        return false;
    }
    if (strcmp(found->record.operation, "SecretPurge") == 0) {
        (void)snprintf(name, sizeof name, "s%u", r->next_purge--);
        CHECK_STR(found->record.object, name);
    }
    r->found += strstr(found->record.details, "repeated") == NULL;
    return true;
}

/* Searches in pages of two records, with reads between the pages. */
static struct result search(struct log *l, const char *operation, const char *object,
                            unsigned reads_between)
{
    Kluis__V1__AuditFilter f = KLUIS__V1__AUDIT_FILTER__INIT;
    struct result r = {.next_purge = l->purges};
    char *operations = TEXT(operation);
    struct kl_audit_query query;
    struct kl_audit_search s = {.query = &query, .bytes_max = 5000, .see = see, .arg = &r};

    f.operations = &operations;
    f.n_operations = 1;
    f.object = TEXT(object);
    f.result = TEXT("OK");
    CHECK(kl_audit_query_read("", &f, &query));
    do {
        r.room = 2;
        memset(s.gaps, 0, sizeof s.gaps);
        CHECK_OK(kl_audit_search(l->audit, &s));
        for (unsigned i = 0; i < KL_GAP_KINDS; i++) {
            r.gaps |= s.gaps[i].code == NULL ? 0 : 1u << i;
        }
        put_reads(l, reads_between);
    } while (s.more);
    return r;
}

static void check_purges(struct log *l, unsigned found, unsigned gaps, unsigned reads_between)
{
    const struct result r = search(l, "SecretPurge", "", reads_between);

    CHECK_EQ(r.found, found);
    CHECK_EQ(r.gaps, gaps);
}

/* The search makes the log note its first record. Files this small could otherwise be rotated out
 * before the audit thread has seen it, which would count as a gap. */
static void put_first_purge(struct log *l)
{
    put_purges(l, "officer", 1, 0);
    check_purges(l, 1, 0, 0);
}

/* Each purge is found once and in order, however fast the files rotate during the search. */
TEST(long_term, reads_displace_nothing)
{
    for (unsigned round = 0; round < 10; round++) {
        struct log l;

        prepare(&l, round % 2 == 0 ? KL_AUDIT_KLUIS : KL_AUDIT_AZURE);
        restart(&l);
        put_purges(&l, "officer", 3, 1);
        check_purges(&l, 3, 0, 0);
        put_purges(&l, "officer", 57, 7);
        restart(&l);
        check_purges(&l, 60, 0, 2 * round * round);
        CHECK_EQ(search(&l, "SecretGet", "s1", 0).gaps, ROTATED);
        kl_audit_free(l.audit);
    }
}

TEST(long_term, the_time_before_it_began_is_a_gap)
{
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    l.o.long_term_bytes = 0;
    restart(&l);
    put_purges(&l, "officer", 1, 0);
    (void)usleep(2000);
    l.o.long_term_bytes = 1 << 20;
    restart(&l);
    put_purges(&l, "officer", 1, 0);
    check_purges(&l, 2, 0, 0);
    put_reads(&l, 500);
    check_purges(&l, 1, ROTATED, 0);
    kl_audit_free(l.audit);
}

static void check_filled_by(const struct log *l, const char *principal)
{
    struct kl_audit_usage usage;

    for (unsigned i = 0; !kl_audit_long_term_fills(l->audit, &usage); i++) {
        CHECK(i < 30000);
        (void)usleep(1000);
    }
    CHECK_STR(usage.principal, principal);
}

TEST(long_term, warns_before_it_drops_records)
{
    struct kl_audit_usage usage;
    struct trail_files files;
    char output[1000];
    size_t bytes = 0;
    struct result r;
    struct log l;

    prepare(&l, KL_AUDIT_AZURE);
    restart(&l);
    put_first_purge(&l);
    put_purges(&l, "officer", 49, 0);
    CHECK(!kl_audit_long_term_fills(l.audit, &usage));
    /* The usage is measured when a file begins, so this must fill more than 9 of the 16 files. */
    put_purges(&l, "loop", 340, 0);
    put_purges(&l, "officer", 30, 0);
    check_filled_by(&l, "loop");
    restart(&l);
    check_filled_by(&l, "loop");
    check_purges(&l, 420, 0, 0);

    /* Only so many principals together can push records out. */
    for (unsigned i = 0; i < 500; i++) {
        (void)snprintf(output, sizeof output, "p%u", i);
        put_purges(&l, output, 1, 0);
    }
    r = search(&l, "SecretPurge", "", 0);
    CHECK_EQ(r.gaps, ROTATED);
    trail_read(l.long_term, &files);
    for (size_t i = 0; i < files.n; i++) {
        bytes += files.list[i].n;
    }
    trail_free(&files);
    CHECK(bytes <= l.o.long_term_bytes && bytes > l.o.long_term_bytes / 8 * 7);
    CHECK_EQ(trail_verify(l.path, output, sizeof output), 0);
    CHECK_EQ(trail_verify(l.long_term, output, sizeof output), 0);

    /* After the limit was raised, no further record is dropped. */
    l.o.long_term_bytes *= 4;
    restart(&l);
    put_purges(&l, "loop", 200, 0);
    check_purges(&l, r.found + 200, ROTATED, 0);
    CHECK(!kl_audit_long_term_fills(l.audit, &usage));
    kl_audit_free(l.audit);
}

TEST(long_term, a_loop_displaces_nothing)
{
    struct kl_audit_usage usage = {.limits_principals = false};
    struct log l;

    prepare(&l, KL_AUDIT_AZURE);
    restart(&l);
    put_first_purge(&l);
    for (unsigned i = 0; i < 2000; i++) {
        put(&l, "loop", true, 0);
    }
    put(&l, "officer", true, 2);
    put_reads(&l, 200);
    for (unsigned i = 0; i < 4; i++) {
        const char *name = i % 2 == 0 ? "s1" : "s2";

        l.purges = 1 + i % 2;
        CHECK_EQ(search(&l, "SecretPurge", name, 0).found, 1);
        CHECK_EQ(search(&l, "SecretPurge", name, 0).gaps, DROPPED);
        restart(&l);
    }
    check_filled_by(&l, "loop");
    CHECK(kl_audit_long_term_fills(l.audit, &usage) && usage.limits_principals);
    kl_audit_free(l.audit);
}

/* The folder's disk may be missing for a run, and an earlier release makes no copies. */
TEST(long_term, a_run_without_it_is_a_gap)
{
    for (unsigned rollback = 0; rollback < 2; rollback++) {
        char folder[PATH_LEN], away[PATH_LEN];
        struct log l;

        prepare(&l, KL_AUDIT_KLUIS);
        restart(&l);
        put_purges(&l, "officer", 1, 0);
        (void)snprintf(folder, sizeof folder, "%s/" KL_AUDIT_LONG_TERM_DIR, l.data_dir);
        (void)snprintf(away, sizeof away, "%s/away", l.data_dir);
        CHECK(rename(folder, away) == 0 && symlink("missing/folder", folder) == 0);
        l.o.coverage_path = rollback ? NULL : l.coverage;
        restart(&l);
        put(&l, "officer", true, 0);
        put_reads(&l, 500);
        kl_audit_free(l.audit);
        CHECK(unlink(folder) == 0 && rename(away, folder) == 0);
        l.o.coverage_path = l.coverage;
        l.audit = trail_open(&l.o);
        check_purges(&l, 1, DROPPED, 0);
        kl_audit_free(l.audit);
    }
}

TEST(long_term, an_unknown_outcome_may_be_a_success)
{
    struct kl_audit_details details = {.len = 0};
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    restart(&l);
    l.purges = 1;
    CHECK(kl_audit_detail(&details, "outcome", "unknown", 0));
    kl_audit_write(l.audit, &(struct kl_audit_record){.time_ms = kl_clock_wall_ms(&kl_real_clock),
                                                      .method = "/kluis.v1.Secrets/Purge",
                                                      .subject = "team/s1",
                                                      .status = "UNAVAILABLE",
                                                      .details = &details,
                                                      .long_term = true});
    check_purges(&l, 1, 0, 0);
    kl_audit_free(l.audit);
}

TEST(long_term, unusable_files_stop_no_call)
{
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    restart(&l);
    CHECK(unlink(l.long_term) == 0 && mkdir(l.long_term, 0700) == 0);
    restart(&l);
    put_purges(&l, "officer", 1, 0);
    CHECK(kl_audit_long_term_fails(l.audit) && !kl_audit_fails(l.audit));
    check_purges(&l, 1, DROPPED, 0);
    CHECK_EQ(rmdir(l.long_term), 0);
    put_purges(&l, "officer", 1, 0);
    CHECK(!kl_audit_long_term_fails(l.audit));
    restart(&l);
    put_reads(&l, 500);
    check_purges(&l, 2, 0, 0);
    kl_audit_free(l.audit);
}

/* ---- disk space ---- */

static size_t bytes_of(const char *path)
{
    struct trail_files files;
    size_t bytes = 0;

    trail_read(path, &files);
    for (size_t i = 0; i < files.n; i++) {
        bytes += files.list[i].n;
    }
    trail_free(&files);
    return bytes;
}

static void put_purges_of_many(struct log *l, unsigned n)
{
    char principal[16];

    for (unsigned i = 0; i < n; i++) {
        (void)snprintf(principal, sizeof principal, "p%u", l->purges);
        put_purges(l, principal, 1, 0);
    }
}

TEST(space, the_audit_files_yield_to_the_long_term_log)
{
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    disk_bytes = 15 << 20;
    l.o.file_max = 64 << 20;
    restart(&l);
    put_first_purge(&l);
    put_purges_of_many(&l, 400);
    CHECK(bytes_of(l.long_term) > 400 * 150);
    kl_audit_free(l.audit);
}

/* A log that is too large for its disk keeps its size, however often the node restarts. */
TEST(space, a_lower_limit_deletes_nothing)
{
    size_t bytes;
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    restart(&l);
    put_first_purge(&l);
    put_purges_of_many(&l, 1000);
    bytes = bytes_of(l.long_term);
    disk_bytes = 1 << 20;
    restart(&l);
    put_purges(&l, "officer", 1, 0);
    CHECK(bytes_of(l.long_term) > bytes);
    for (unsigned i = 0; i < 10; i++) {
        put_purges_of_many(&l, 130);
        restart(&l);
    }
    CHECK(bytes_of(l.long_term) < bytes / 4 * 5);
    kl_audit_free(l.audit);
}

static bool has_reserve(const struct log *l)
{
    struct stat s;

    return stat(l->path, &s) == 0 && (size_t)s.st_blocks * 512 >= l->o.file_max / 2;
}

/* logrotate's copytruncate frees the reserve, and the disk may fill before the next record. */
TEST(space, the_reserve_returns_after_a_truncation)
{
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    l.o.file_max = 1 << 20;
    restart(&l);
    put_reads(&l, 1);
    if (has_reserve(&l)) { /* Not every file system can preallocate. */
        CHECK_EQ(truncate(l.path, 0), 0);
        for (unsigned i = 0; !has_reserve(&l); i++) {
            CHECK(i < 30000);
            (void)usleep(1000);
        }
    }
    kl_audit_free(l.audit);
}

/* ---- copies ---- */

TEST(copies, a_failure_is_reported_and_retried)
{
    char path[PATH_LEN];
    struct trail_files files;
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    restart(&l);
    (void)snprintf(path, sizeof path, "%s/" KL_AUDIT_LONG_TERM_DIR "/copies.log", l.data_dir);
    CHECK(unlink(path) == 0 && mkdir(path, 0700) == 0);
    trail_keep_copy(l.audit, "team/db", 1);
    CHECK(kl_audit_long_term_fails(l.audit));
    CHECK_EQ(rmdir(path), 0);
    for (unsigned i = 0; kl_audit_long_term_fails(l.audit); i++) {
        CHECK(i < 30000);
        (void)usleep(1000);
    }
    kl_audit_free(l.audit);
    trail_read(path, &files);
    CHECK(strstr(files.list[0].text, "team/db") != NULL);
    trail_free(&files);
}

struct reader {
    uint64_t numbers[16];
    unsigned n, shown;
};

static bool has_number(void *set, uint64_t number)
{
    const struct reader *r = set;

    return memmem(r->numbers, r->n * sizeof number, &number, sizeof number) != NULL;
}

static void add_number(void *set, uint64_t number)
{
    struct reader *r = set;

    r->numbers[r->n++] = number;
}

static bool show_if_new(void *arg, const struct kl_audit_found *found)
{
    struct reader *r = arg;

    r->shown +=
        kl_audit_is_new(&(struct kl_audit_shown){has_number, add_number, r}, &found->record);
    return true;
}

/* Counts the changes that a reader shows of a node's records and copies. */
static unsigned count_changes(struct log *l, bool copies_first)
{
    struct reader r = {.n = 0};
    struct kl_audit_query all;

    CHECK(kl_audit_query_read("", NULL, &all));
    for (unsigned i = 0; i < 2; i++) {
        struct kl_audit_search s = {.query = &all,
                                    .in_copies = copies_first == (i == 0),
                                    .bytes_max = 1 << 20,
                                    .see = show_if_new,
                                    .arg = &r};

        do {
            CHECK_OK(kl_audit_search(l->audit, &s));
        } while (s.more);
    }
    return r.shown;
}

/* A client chooses its request ids, and may use one again in another vault, or after it expired. */
TEST(copies, changes_with_one_request_id_are_all_shown)
{
    const uint64_t start_ms = UINT64_C(1767323045678);

    /* The times cover every position of a change in the reader's periods. */
    for (uint64_t ms = start_ms; ms < start_ms + 200000; ms += 40000) {
        struct kl_audit_record record = trail_deletion("team/db", ms + KL_DEADLINE_MAX_MS);
        struct log l;

        prepare(&l, ms == start_ms ? KL_AUDIT_KLUIS : KL_AUDIT_AZURE);
        restart(&l);
        kl_audit_write(l.audit, &record);
        trail_keep_copy(l.audit, "team/db", ms);
        trail_keep_copy(l.audit, "other/db", ms);
        trail_keep_copy(l.audit, "team/db2", ms);
        trail_keep_copy(l.audit, "team/db2", ms + 1);
        trail_keep_copy(l.audit, "team/db", ms + 600000);
        restart(&l);
        CHECK_EQ(count_changes(&l, false), 5);
        CHECK_EQ(count_changes(&l, true), 5);
        kl_audit_free(l.audit);
    }
}

/* ---- summaries and crashes ---- */

static void use_up_allowance(struct log *l)
{
    free_bytes = KL_STORE_BALLAST - 1;
    l->o.file_max = 1 << 20;
    restart(l);
    put_reads(l, KL_REPEATS_BURST + 100);
}

TEST(summaries, each_object_has_a_record)
{
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    use_up_allowance(&l);
    for (unsigned i = 0; i < 300; i++) {
        put(&l, "reader", false, 1 + i % 100);
    }
    restart(&l);
    CHECK_EQ(search(&l, "SecretGet", "s100", 0).found, 1);
    CHECK_EQ(search(&l, "SecretGet", "s100", 0).gaps, 0);
    kl_audit_free(l.audit);
}

/* Every value has its record until the reserve is spent, and values leave again once there is
 * space. */
TEST(summaries, values_stop_when_the_reserve_is_spent)
{
    unsigned served = 0;
    char name[16];
    struct log l;

    prepare(&l, KL_AUDIT_KLUIS);
    l.o.refuse_values = true;
    l.o.file_max = 1 << 18;
    l.o.files_max = 2;
    free_bytes = UINT64_MAX;
    restart(&l);
    free_bytes = 1 << 20;
    while (kl_audit_takes_values(l.audit)) {
        CHECK(++served < 10000);
        put(&l, "reader", false, served);
    }
    (void)snprintf(name, sizeof name, "s%u", served);
    CHECK(served > 100 && kl_audit_lost(l.audit) == 0 && kl_audit_fails(l.audit));
    CHECK_EQ(search(&l, "SecretGet", name, 0).found, 1);
    put_purges(&l, "officer", 1, 0);
    check_purges(&l, 1, 0, 0);
    free_bytes = UINT64_MAX;
    while (!kl_audit_takes_values(l.audit)) {
        (void)usleep(1000);
    }
    kl_audit_free(l.audit);
}

/* A crash is a gap if records were still in memory, or if the machine has restarted. */
TEST(crashes, are_gaps_if_records_may_be_lost)
{
    enum { NOTHING_PENDING, SUMMARIES, BACKGROUND_WORK, REBOOT, CASES };

    for (unsigned i = NOTHING_PENDING; i < CASES; i++) {
        int status = -1;
        struct log l;
        pid_t child;

        prepare(&l, KL_AUDIT_KLUIS);
        child = fork();
        if (child == 0) {
            (i == SUMMARIES ? use_up_allowance : restart)(&l);
            if (i == BACKGROUND_WORK) {
                kl_audit_work_begin(l.audit);
            }
            put(&l, "reader", false, 1);
            _exit(0);
        }
        CHECK(waitpid(child, &status, 0) == child && status == 0);
        if (i == REBOOT) {
            const int fd = open(l.coverage, O_WRONLY | O_CLOEXEC);

            CHECK(lseek(fd, -16, SEEK_END) > 0 && write(fd, "x", 1) == 1 && close(fd) == 0);
        }
        restart(&l);
        restart(&l);
        CHECK_EQ(search(&l, "SecretGet", "s1", 0).found, 1);
        CHECK_EQ(search(&l, "SecretGet", "s1", 0).gaps, i == NOTHING_PENDING ? 0 : DROPPED);
        check_purges(&l, 0, i < BACKGROUND_WORK ? 0 : DROPPED, 0);
        kl_audit_free(l.audit);
    }
}
