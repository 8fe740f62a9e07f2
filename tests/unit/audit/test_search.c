/* Tests the search of the audit log, with its filter and its gaps. */
#include "tests/unit/audit/trail_files.h"

#include "server/audit/line.h"
#include "server/audit/repeats.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define START_MS   UINT64_C(1767323045678)
#define TEXT(text) ((char *)(uintptr_t)(text))

static const char principal[] = "\",\"subject\":\"team\",\"id\":\"team\" \\";

static void put(struct kl_audit *audit, const char *vault, unsigned number)
{
    char subject[64];

    (void)snprintf(subject, sizeof subject, "%s/s%u", vault, number);
    kl_audit_write(audit, &(struct kl_audit_record){.time_ms = START_MS + number * UINT64_C(1000),
                                                    .principal = principal,
                                                    .method = "/kluis.v1.Secrets/Get",
                                                    .subject = subject,
                                                    .status = "OK"});
}

/* Writes the vault's records `first` to `last`, mixed with records of vaults that have similar
 * names. */
static void put_some(struct kl_audit *audit, unsigned first, unsigned last)
{
    for (unsigned i = first; i <= last; i++) {
        put(audit, "tea", i);
        put(audit, "Team", i);
        put(audit, "team-2", i);
    }
}

struct reader {
    unsigned next; /* The record number that is expected next. */
    unsigned room;
};

static bool see(void *arg, const struct kl_audit_found *found)
{
    struct reader *r = arg;
    char name[16];

    if (r->room == 0) {
        return false;
    }
    r->room--;
    (void)snprintf(name, sizeof name, "s%u", r->next--);
    CHECK_STR(found->record.object, name);
    CHECK_STR(found->record.operation, "SecretGet");
    CHECK_STR(found->record.principal, principal);
    CHECK_STR(found->record.status, "OK");
    return true;
}

/* Searches in small steps while the log grows and is rotated, and returns the number of records
 * found. */
static unsigned read_back(struct kl_audit *audit, unsigned last, uint64_t since_ms)
{
    struct reader r = {.next = last};
    Kluis__V1__AuditFilter f = KLUIS__V1__AUDIT_FILTER__INIT;
    struct kl_audit_query query;
    struct kl_audit_search s = {.query = &query, .bytes_max = 5000, .see = see, .arg = &r};

    f.since_ms = since_ms;
    f.principal = TEXT(principal);
    CHECK(kl_audit_query_read("team", &f, &query));
    do {
        r.room = 3;
        CHECK_OK(kl_audit_search(audit, &s));
        put(audit, "team", last + 1);
    } while (s.more);
    return last - r.next;
}

/* A search returns each record of the vault once, newest first, across files of both formats. */
TEST(search, all_and_no_others)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;

    trail_path(path);
    o = trail_options(path);
    o.format = KL_AUDIT_KLUIS;
    audit = trail_open(&o);
    put_some(audit, 1, 60);
    kl_audit_free(audit);
    o.format = KL_AUDIT_AZURE;
    audit = trail_open(&o);
    put_some(audit, 61, 100);
    CHECK_EQ(read_back(audit, 100, 0), 100);
    kl_audit_free(audit);
}

/* Records older than since_ms, such as those of an earlier vault with the same name, are not
 * returned. */
TEST(search, since)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;

    trail_path(path);
    o = trail_options(path);
    audit = trail_open(&o);
    put_some(audit, 1, 90);
    CHECK_EQ(read_back(audit, 90, START_MS + 81000), 10);
    kl_audit_free(audit);
}

/* A search finds all records despite crash damage: a partial line, or a run of zeros longer than
 * one step. */
TEST(search, damage)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    FILE *f;

    trail_path(path);
    o = trail_options(path);
    o.format = KL_AUDIT_KLUIS;
    audit = trail_open(&o);
    put_some(audit, 1, 2);
    kl_audit_free(audit);
    CHECK_EQ(truncate(path, 15000), 0);
    f = fopen(path, "ae");
    CHECK(f != NULL);
    CHECK(fputs("\n\n{\"time\":\"2026-01-02T03:04:08.000Z\",\"subject\":\"team/s", f) >= 0);
    CHECK_EQ(fclose(f), 0);
    audit = trail_open(&o);
    put_some(audit, 3, 4);
    CHECK_EQ(read_back(audit, 4, 0), 4);
    kl_audit_free(audit);
}

/* Searching an audit log without a file gives an error instead of an empty result. */
TEST(search, no_file)
{
    struct kl_audit *audit = trail_open(&(struct kl_audit_options){.path = NULL});

    CHECK_STATUS(kl_audit_search(audit, &(struct kl_audit_search){.query = NULL}), KL_NOT_FOUND);
    kl_audit_free(audit);
}

struct result {
    struct kl_audit_query query;
    struct kl_audit_search search;
    unsigned found;
};

static bool count(void *arg, const struct kl_audit_found *found)
{
    (void)found;
    ((struct result *)arg)->found++;
    return true;
}

static void begin(struct result *r, const Kluis__V1__AuditFilter *filter)
{
    *r = (struct result){.search = {.query = &r->query, .bytes_max = 5000, .see = count, .arg = r}};
    CHECK(kl_audit_query_read("team", filter, &r->query));
}

/* Completes a search, and returns a bit for each kind of gap. */
static unsigned finish(struct kl_audit *audit, struct result *r)
{
    unsigned kinds = 0;

    do {
        CHECK_OK(kl_audit_search(audit, &r->search));
    } while (r->search.more);
    for (unsigned i = 0; i < KL_GAP_KINDS; i++) {
        kinds |= r->search.gaps[i].code == NULL ? 0 : 1u << i;
    }
    return kinds;
}

static unsigned gaps_between(struct kl_audit *audit, unsigned first, unsigned last)
{
    Kluis__V1__AuditFilter f = KLUIS__V1__AUDIT_FILTER__INIT;
    struct result r;

    f.since_ms = START_MS + first * UINT64_C(1000);
    f.until_ms = START_MS + last * UINT64_C(1000);
    begin(&r, &f);
    return finish(audit, &r);
}

/* A deleted file is a gap only for its period, whether it was the oldest, the newest or neither. */
TEST(search, deleted_files)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct trail_files files;
    struct kl_audit *audit;

    trail_path(path);
    o = trail_options(path);
    audit = trail_open(&o);
    CHECK_EQ(gaps_between(audit, 0, 99), 0);
    put_some(audit, 1, 60);
    CHECK_EQ(gaps_between(audit, 0, 99), 0);
    trail_read(path, &files);
    CHECK_EQ(unlink(files.list[0].path), 0);
    CHECK_EQ(gaps_between(audit, 0, 99), 1u << KL_GAP_ROTATED);
    CHECK_EQ(gaps_between(audit, 15, 99), 0);
    CHECK_EQ(unlink(files.list[2].path), 0);
    CHECK_EQ(gaps_between(audit, 15, 99), 1u << KL_GAP_FILE_MISSING);
    CHECK_EQ(gaps_between(audit, 40, 99), 0);
    CHECK_EQ(unlink(path), 0);
    put_some(audit, 61, 62);
    CHECK_EQ(gaps_between(audit, 40, 99), 1u << KL_GAP_FILE_MISSING);
    trail_free(&files);
    kl_audit_free(audit);
}

/* Sets the time of a file's last write to that of a record. */
static void date_file(const char *path, const char *suffix, unsigned number)
{
    const struct timespec at = {.tv_sec = (time_t)(START_MS / 1000 + number)};
    char name[TRAIL_PATH_LEN + 16];

    (void)snprintf(name, sizeof name, "%s%s", path, suffix);
    CHECK_EQ(utimensat(AT_FDCWD, name, (struct timespec[]){at, at}, 0), 0);
}

/* A file that another program has compressed or renamed is a gap for its period, even if the
 * remaining files have consecutive numbers. */
TEST(search, unread_files)
{
    static const char *const names[] = {".3", ".2", ".1"}, *const unread[] = {".2.gz", "-20260301"};
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;

    for (size_t k = 0; k < sizeof unread / sizeof unread[0]; k++) {
        trail_path(path);
        o = trail_options(path);
        audit = trail_open(&o);
        for (unsigned i = 0; i < 3; i++) {
            put_some(audit, 10 * i + 1, 10 * i + 2);
            (void)gaps_between(audit, 0, 99);
            trail_move(path, "", names[i]);
            date_file(path, names[i], 10 * i + 2);
        }
        put_some(audit, 31, 32);
        kl_audit_free(audit);
        audit = trail_open(&o);
        CHECK_EQ(gaps_between(audit, 0, 99), 0);
        trail_move(path, ".2", unread[k]);
        trail_move(path, ".3", ".2");
        CHECK_EQ(gaps_between(audit, 11, 12), 1u << KL_GAP_FILE_MISSING);
        CHECK_EQ(gaps_between(audit, 22, 99), 0);
        /* A compressed file may also have the name of a plain one. */
        trail_move(path, ".2", ".3");
        trail_move(path, unread[k], ".2");
        CHECK_EQ(gaps_between(audit, 11, 12), k == 0 ? 1u << KL_GAP_FILE_MISSING : 0);
        /* An empty file is a gap only if it was emptied after its rotation. */
        trail_shell(path, ": >$log.2");
        CHECK_EQ(gaps_between(audit, 11, 12), 1u << KL_GAP_FILE_MISSING);
        date_file(path, ".2", 10);
        CHECK_EQ(gaps_between(audit, 11, 12), 0);
        kl_audit_free(audit);
    }
}

/* Records that are written between a copy and the truncation of the file are a gap, also after a
 * restart. A copy alone repeats no record. */
TEST(search, copied_and_truncated)
{
    for (unsigned destroyed = 0; destroyed <= 1; destroyed++) {
        char path[TRAIL_PATH_LEN];
        struct kl_audit_options o;
        struct kl_audit *audit;
        struct result r;

        trail_path(path);
        o = trail_options(path);
        audit = trail_open(&o);
        put_some(audit, 1, 2);
        trail_shell(path, "cp $log $log.1");
        date_file(path, ".1", 2);
        put_some(audit, 3, 2 + destroyed);
        begin(&r, NULL);
        CHECK_EQ(finish(audit, &r), 0);
        CHECK_EQ(r.found, 2 + destroyed);
        CHECK_EQ(truncate(path, 0), 0);
        CHECK_EQ(gaps_between(audit, 3, 3), destroyed << KL_GAP_DROPPED);
        kl_audit_free(audit);
        audit = trail_open(&o);
        put_some(audit, 4, 5);
        CHECK_EQ(gaps_between(audit, 3, 3), destroyed << KL_GAP_DROPPED);
        kl_audit_free(audit);
    }
}

/* A search whose file is rotated out reports that, even if a new file has the same inode. */
TEST(search, overtaken_by_rotation)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    struct result r;

    trail_path(path);
    o = trail_options(path);
    o.files_max = 0;
    audit = trail_open(&o);
    put_some(audit, 1, 5);
    begin(&r, NULL);
    CHECK_OK(kl_audit_search(audit, &r.search));
    CHECK(r.search.more && r.search.gaps[KL_GAP_ROTATED].code == NULL);
    r.found = 0;
    put_some(audit, 6, 30);
    CHECK_EQ(finish(audit, &r), 1u << KL_GAP_ROTATED);
    CHECK_EQ(r.found, 0);
    kl_audit_free(audit);
}

struct writer {
    struct kl_audit *audit;
    atomic_bool done;
};

static void *write_others(void *arg)
{
    struct writer *w = arg;

    for (unsigned i = 0; i < 150; i++) {
        put(w->audit, "other", 100 + i);
    }
    w->done = true;
    return NULL;
}

/* Concurrent rotations neither hide nor repeat a record, and are no gap. */
TEST(search, concurrent_rotation)
{
    char path[TRAIL_PATH_LEN];
    struct writer w = {.done = false};
    struct kl_audit_options o;
    pthread_t thread;
    struct result r;

    trail_path(path);
    o = trail_options(path);
    o.file_max = 4000;
    o.files_max = KL_AUDIT_FILES_MAX;
    w.audit = trail_open(&o);
    put_some(w.audit, 1, 10);
    CHECK_EQ(pthread_create(&thread, NULL, write_others, &w), 0);
    do {
        begin(&r, NULL);
        /* A slow sync can make the writer look blocked. */
        CHECK_EQ(finish(w.audit, &r) & ~(1u << KL_GAP_DROPPED), 0);
        CHECK_EQ(r.found, 10);
    } while (!w.done);
    CHECK_EQ(pthread_join(thread, NULL), 0);
    kl_audit_free(w.audit);
}

/* Records were lost between the line that reports the loss and the line before it. */
TEST(search, lost_records)
{
    for (enum kl_audit_format format = KL_AUDIT_KLUIS; format <= KL_AUDIT_AZURE; format++) {
        struct kl_audit_batch batch = {.records = 1};
        char path[TRAIL_PATH_LEN];
        struct kl_audit_options o;
        struct kl_audit *audit;

        trail_path(path);
        o = trail_options(path);
        o.format = format;
        audit = trail_open(&o);
        put_some(audit, 1, 3);
        batch.len = kl_line_lost(format, START_MS + 500000, 17, 0, batch.lines);
        kl_audit_flush(audit, &batch);
        put_some(audit, 501, 502);
        CHECK_EQ(gaps_between(audit, 100, 200), 1u << KL_GAP_DROPPED);
        CHECK_EQ(gaps_between(audit, 0, 2), 0);
        CHECK_EQ(gaps_between(audit, 501, 600), 0);
        kl_audit_free(audit);
    }
}

/* A summary matches by its period and its lists, not by its own time, operation or status. */
TEST(search, mixed_summary)
{
    Kluis__V1__AuditRecord r = KLUIS__V1__AUDIT_RECORD__INIT;
    Kluis__V1__AuditFilter f = KLUIS__V1__AUDIT_FILTER__INIT;
    char *operation = TEXT("keysign");
    struct kl_audit_query q;

    r.time = TEXT("2026-01-02T03:09:00.000Z");
    r.operation = TEXT("SecretGet");
    r.status = TEXT("FORBIDDEN");
    r.details = TEXT("{\"repeated\":\"9\",\"since\":\"2026-01-02T03:04:05.678Z\","
                     "\"until\":\"2026-01-02T03:05:00.000Z\",\"operations\":\"KeyGet,KeySign\","
                     "\"subjects\":\"a\\\"b,team/K,...\"}");
    f.object = TEXT("key/k");
    f.result = TEXT("EXHAUSTED");
    f.operations = &operation;
    f.n_operations = 1;
    f.until_ms = START_MS;
    CHECK(kl_audit_query_read("other", &f, &q) && kl_audit_match(&q, &r) == KL_AUDIT_MAY_MATCH);
    CHECK(kl_audit_query_read("team", &f, &q) && kl_audit_match(&q, &r) == KL_AUDIT_MATCH);
    q.filter.until_ms--;
    CHECK(kl_audit_match(&q, &r) == KL_AUDIT_NO_MATCH);
    f.result = TEXT("OK");
    CHECK(kl_audit_query_read("team", &f, &q) && kl_audit_match(&q, &r) == KL_AUDIT_NO_MATCH);
}

static void put_plain(struct kl_audit *audit, const char *subject, unsigned times)
{
    const struct kl_audit_record record = {
        .time_ms = START_MS, .method = "/kluis.v1.Secrets/Get", .subject = subject, .status = "OK"};

    for (unsigned i = 0; i < times; i++) {
        kl_audit_write(audit, &record);
    }
}

/* Skipping blocks of lines misses no match and no loss, wherever they lie in a block. */
TEST(search, sparse_matches)
{
    struct kl_audit_batch batch = {.records = 1};
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    struct result r;

    trail_path(path);
    o = trail_options(path);
    o.file_max = 16u << 20;
    audit = trail_open(&o);
    for (unsigned i = 1; i <= 60; i++) {
        put_plain(audit, "TeAm/db", 1);
        put_plain(audit, "other/db", i);
        if (i == 50) {
            batch.len = kl_line_lost(o.format, START_MS + 5, 17, 0, batch.lines);
            kl_audit_flush(audit, &batch);
            put_plain(audit, "other/db", i);
        }
    }
    begin(&r, NULL);
    r.search.bytes_max = 1u << 20;
    CHECK_EQ(finish(audit, &r), 1u << KL_GAP_DROPPED);
    CHECK_EQ(r.found, 60);
    kl_audit_free(audit);
}

/* A loss stays a gap if the node stops before the file can report it. */
TEST(search, loss_before_a_restart)
{
    char path[TRAIL_PATH_LEN], coverage[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct trail_files files;
    struct kl_audit *audit;
    struct result r;

    trail_path(path);
    trail_path(coverage);
    o = trail_options(path);
    o.coverage_path = coverage;
    audit = trail_open(&o);
    CHECK(unlink(path) == 0 && mkdir(path, 0700) == 0);
    put_plain(audit, "team/db", 7);
    kl_audit_free(audit);
    CHECK_EQ(rmdir(path), 0);
    for (unsigned run = 0; run < 2; run++) {
        audit = trail_open(&o);
        begin(&r, NULL);
        CHECK_EQ(finish(audit, &r), 1u << KL_GAP_DROPPED);
        kl_audit_free(audit);
    }
    trail_read(path, &files);
    CHECK(strstr(files.list[0].text, "\"lost\":7") != NULL);
    CHECK_STR(strchr(files.list[0].text, '\n'), "\n");
    trail_free(&files);
}

/* Damaged values are not believed, because they could hide a replacement. */
TEST(search, damaged_coverage)
{
    char path[TRAIL_PATH_LEN], coverage[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    struct result r;
    FILE *f;

    trail_path(path);
    trail_path(coverage);
    o = trail_options(path);
    o.coverage_path = coverage;
    trail_run(&o, 1);
    f = fopen(coverage, "r+e");
    CHECK(f != NULL && fseek(f, 20, SEEK_SET) == 0 && fputc(1, f) == 1 && fclose(f) == 0);
    audit = trail_open(&o);
    begin(&r, NULL);
    r.search.replacements = 1;
    CHECK_EQ(finish(audit, &r), 1u << KL_GAP_REPLACED);
    kl_audit_free(audit);
}

/* Replaces the C library's function, so that every log with a data_dir finds its disk full. */
int fstatvfs(int fildes, struct statvfs *buf)
{
    (void)fildes;
    *buf = (struct statvfs){.f_blocks = 1};
    return 0;
}

/* Searches do not undo the summaries that protect the reserve of a nearly full disk. */
TEST(search, nearly_full_disk)
{
    const struct kl_audit_record record = {.time_ms = START_MS,
                                           .principal = "reader",
                                           .remote = "192.0.2.7:1000",
                                           .method = "/kluis.v1.Secrets/Get",
                                           .subject = "team/db",
                                           .status = "OK",
                                           .read_only = true};
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    struct result r;

    trail_path(path);
    o = trail_options(path);
    o.file_max = 16u << 20;
    o.data_dir = path;
    audit = trail_open(&o);
    kl_audit_write(audit, &record);
    begin(&r, NULL);
    CHECK_EQ(finish(audit, &r), 0);
    for (unsigned i = 0; i < 2 * KL_REPEATS_BURST; i++) {
        kl_audit_write(audit, &record);
    }
    for (unsigned i = 0; i < 2; i++) {
        begin(&r, NULL);
        CHECK_EQ(finish(audit, &r), 1u << KL_GAP_SUMMARIZED);
    }
    kl_audit_free(audit);
}
