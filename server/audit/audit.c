/*
 * Writes batches of audit records to the configured sinks, counts lost records, and runs the audit
 * thread.
 */
#include "server/audit/audit.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/audit/copies.h"
#include "server/audit/coverage.h"
#include "server/audit/file.h"
#include "server/audit/line.h"
#include "server/audit/long_term.h"
#include "server/audit/refused.h"
#include "server/audit/repeats.h"
#include "server/audit/search.h"
#include "server/audit/space.h"
#include "server/audit/streams.h"
#include "server/audit/writer.h"
#include "server/runtime/clock.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <errno.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum sink { TO_FILE, TO_SYSLOG, TO_STDOUT, SINKS };
enum {
    RESERVE_BYTES = 16 << 20,
    /* While changes follow each other this quickly, the mark for a crash stays between them. */
    LINGER_MS = 10,
    /* The reserve is checked this often, because a program that truncates the file frees it. */
    RESERVE_CHECK_MS = 1000,
};

struct kl_audit {
    enum kl_audit_format format;
    bool refuse, refuse_values;
    bool to[SINKS]; /* The enabled sinks. With none, auditing is off and no thread runs. */
    atomic_bool summarizes_reads, uses_reserve;
    atomic_bool spent; /* The file is the only sink, and its reserve is spent. */
    struct kl_refusals refusals;
    struct kl_repeats repeats;
    struct kl_long_term *long_term, *copies;
    /* The calls of kl_audit_change_begin() without a record yet, by their `long_term`. */
    atomic_uint changes[2];
    _Atomic uint64_t changed_ms, linger_until_ms; /* Both are monotonic; the second may be 0. */
    atomic_uint marked; /* The flags of `run_flags` that no thread is about to clear. */
    /* The number of summary intervals and pieces of background work whose records are not written
     * yet. The audit thread subtracts `work_ended` after it has written the posted records. */
    atomic_int intervals, work, work_ended;
    _Atomic uint64_t
        unrecorded_reported; /* The part of repeats.unrecorded that the file reports. */
    struct kl_coverage coverage;
    atomic_bool coverage_due; /* The audit thread must update the coverage. */
    atomic_uint interval_ms;  /* The time after which repeated calls are summarized. */
    /* Wakes the audit thread when refusals are counted, the file may have been moved, records are
     * lost, or the log is closed. */
    sem_t wake;
    atomic_bool stop;
    pthread_t thread;
    _Atomic uint64_t lost; /* Number of records that no sink accepted. */
    /* Lost records that were never offered to a sink and are not yet added to unreported[]. */
    _Atomic uint64_t skipped;
    _Atomic uint64_t records; /* Number of the last record in the hash chain. */
    atomic_bool fails;        /* No sink accepted the last record. */
    atomic_bool owing; /* Some sink has lost records and still needs a line that reports this. */
    struct kl_writer writer;
    /* Only the writer uses the remaining members. */
    struct kl_audit_file file;
    bool running;
    unsigned run_flags;     /* The mask of enum kl_run_flag that was saved last. */
    uint64_t lost_since_ms; /* If not 0, the start of the file's unreported loss. */
    struct kl_audit_reserve reserve;
    struct kl_audit_streams streams;
    uint64_t
        unreported[SINKS]; /* For each sink, the lost records that no line in it reports yet. */
};

static bool is_on(const struct kl_audit *a)
{
    return a->to[TO_FILE] || a->to[TO_SYSLOG] || a->to[TO_STDOUT];
}

static uint64_t now_ms(void)
{
    return kl_clock_mono_us(&kl_real_clock) / 1000;
}

/* ---- disk space ---- */

/* Decides whether reads are summarized or refused, after a write of n bytes. A busy reader's
 * records would spend the reserve in seconds. Other sinks and `refuse` get every record. */
static void check_space(struct kl_audit *a, size_t n)
{
    const bool alone = !a->to[TO_SYSLOG] && !a->to[TO_STDOUT];
    bool summarizes;

    kl_audit_reserve_update(&a->reserve, &a->file.trail, n);
    a->uses_reserve = a->reserve.in_use && !a->reserve.shares_disk;
    summarizes = alone && !a->refuse && a->reserve.low;
    if (summarizes != a->summarizes_reads) {
        a->summarizes_reads = summarizes;
        if (summarizes) {
            kl_log(KL_LOG_WARN, "audit",
                   "repeated reads are summarized, because the disk is nearly full; free space or "
                   "move audit_file to another file system");
        } else {
            kl_log(KL_LOG_INFO, "audit", "the disk has space, so every read is recorded again");
        }
    }
    if ((summarizes && a->reserve.in_use) != a->repeats.on_reserve) {
        a->repeats.on_reserve = summarizes && a->reserve.in_use;
    }
    if (alone && a->reserve.spent != a->spent) {
        a->spent = a->reserve.spent;
        a->repeats.no_space = a->reserve.spent && !a->refuse;
        (void)sem_post(&a->wake); /* The audit thread watches for free space. */
    }
}

/* ---- sinks ---- */

static void schedule_coverage(struct kl_audit *a)
{
    if (!atomic_exchange(&a->coverage_due, true)) {
        (void)sem_post(&a->wake);
    }
}

static size_t give(struct kl_audit *a, enum sink sink, const char *lines, size_t n, size_t records)
{
    return sink == TO_FILE     ? kl_audit_file_write(&a->file, lines, n, records)
           : sink == TO_SYSLOG ? kl_audit_syslog(&a->streams, lines, n, records)
                               : kl_audit_stdout(&a->streams, lines, n, records);
}

/* Writes the line that reports a sink's lost records, which must precede any new record. Returns
 * false if that is not possible yet. A file gets the line only when the disk has room for more,
 * because otherwise the next record would be lost again. */
static bool report_losses(struct kl_audit *a, enum sink sink)
{
    kl_audit_line line;
    size_t n;

    if (a->unreported[sink] == 0) {
        return true;
    }
    if (sink == TO_FILE && !kl_trail_has_room(&a->file.trail, 2 * KL_AUDIT_BATCH_MAX)) {
        return false;
    }
    n = kl_line_lost(a->format, kl_real_clock.wall_ms(kl_real_clock.ctx), a->unreported[sink],
                     sink == TO_FILE ? a->lost_since_ms : 0, line);
    if (give(a, sink, line, n, 1) != 0) {
        return false;
    }
    a->unreported[sink] = 0;
    a->lost_since_ms = sink == TO_FILE ? 0 : a->lost_since_ms;
    return true;
}

/* Returns the earliest time of a call whose record may still have been in memory when the file's
 * last line was written. */
static uint64_t unwritten_since_ms(const struct kl_audit *a)
{
    const uint64_t line_ms = kl_trail_last_ms(&a->file.trail);
    const uint64_t last_ms = line_ms != 0 ? line_ms : a->coverage.values[KL_COVERAGE_NEWEST];
    const uint64_t known_ms = a->coverage.values[KL_COVERAGE_FIRST];
    const uint64_t first_ms = known_ms != 0 ? known_ms : kl_trail_first_ms(&a->file.trail);
    const uint64_t delay_ms = KL_AUDIT_REFUSED_MS + KL_AUDIT_DISORDER_MS;

    /* Before a new log's first record, there is nothing to lose. */
    return last_ms > first_ms + delay_ms ? last_ms - delay_ms
           : first_ms != 0               ? first_ms
                                         : a->coverage.values[KL_COVERAGE_BEGAN];
}

/* Adds a loss that began before the file's last line. */
static void note_earlier_loss(struct kl_audit *a, uint64_t records)
{
    a->lost_since_ms = a->lost_since_ms == 0 ? unwritten_since_ms(a) : a->lost_since_ms;
    a->unreported[TO_FILE] += records;
}

static unsigned flags_of_change(bool long_term)
{
    return KL_RUN_RECENT_RECORDS | (long_term ? KL_RUN_RECENT_COPIES : 0);
}

static unsigned flags_of_run(struct kl_audit *a)
{
    unsigned flags = a->work != 0 || a->changes[true] != 0 ? flags_of_change(true) : 0;

    if (a->linger_until_ms != 0 && (a->stop || now_ms() >= a->linger_until_ms)) {
        a->linger_until_ms = 0;
    }
    if (a->intervals != 0 || a->lost_since_ms != 0 || a->writer.keeps || a->changes[false] != 0 ||
        a->linger_until_ms != 0) {
        flags |= KL_RUN_RECENT_RECORDS;
    }
    return flags | (kl_long_term_has_loss(a->long_term) ? KL_RUN_EARLIER_COPIES : 0);
}

static void save_run(struct kl_audit *a)
{
    unsigned flags = flags_of_run(a);

    if ((flags != a->run_flags || !a->running) && a->to[TO_FILE]) {
        /* A change that begins now either sees the cleared flag, or is seen by the second look. */
        a->marked &= flags;
        flags |= flags_of_run(a);
        kl_coverage_save_run(&a->coverage, flags, !a->running);
        a->marked = a->run_flags = flags;
        a->running = true;
    }
}

/* Counts records that could not be passed to the sinks. */
static void skip(struct kl_audit *a, size_t records)
{
    (void)atomic_fetch_add(&a->lost, records);
    (void)atomic_fetch_add(&a->skipped, records);
    if (!atomic_exchange(&a->owing, true)) {
        (void)sem_post(&a->wake);
    }
}

/* Keeps the last `records` of the lines in memory, until a sink accepts them. */
static void keep(struct kl_audit *a, const char *lines, size_t n, size_t records)
{
    if (kl_writer_keep(&a->writer, lines, n, records) != KL_OK) {
        skip(a, records);
    }
    (void)sem_post(&a->wake);
}

/* Offers the kept lines to the sinks, one by one. Returns true if none remains. */
static bool write_kept(struct kl_audit *a)
{
    while (a->writer.keeps) {
        kl_audit_line line;
        const size_t n = kl_writer_first_kept(&a->writer, line);
        bool missed[SINKS], taken = false;

        for (enum sink sink = TO_FILE; sink < SINKS; sink++) {
            missed[sink] = a->to[sink] && give(a, sink, line, n, 1) != 0;
            taken = taken || (a->to[sink] && !missed[sink]);
        }
        if (!taken && !a->stop) {
            return false;
        }
        if (!taken) {
            a->lost++;
            kl_long_term_post(a->long_term, "", line, n, NULL);
        }
        for (enum sink sink = TO_FILE; sink < SINKS; sink++) {
            a->unreported[sink] += missed[sink];
        }
        kl_writer_drop_kept(&a->writer, n);
    }
    return true;
}

/* Writes whole lines to every sink; call it as the writer. With no lines it only reports lost
 * records and reopens the file if necessary. With `must_last`, lines that no sink accepts are kept
 * instead of lost. */
static void write_lines(struct kl_audit *a, const char *lines, size_t n, size_t records,
                        bool must_last)
{
    const uint64_t skipped = atomic_exchange(&a->skipped, 0);
    const bool in_order = write_kept(a);
    size_t fewest = records;
    bool fails = true;
    bool owing = false;

    for (enum sink sink = TO_FILE; sink < SINKS; sink++) {
        size_t left = records;

        if (!a->to[sink]) {
            continue;
        }
        a->unreported[sink] += skipped;
        if (in_order && report_losses(a, sink)) {
            left = give(a, sink, lines, n, records);
        }
        a->unreported[sink] += left;
        fewest = left < fewest ? left : fewest;
        fails = fails && a->unreported[sink] != 0;
        owing = owing || a->unreported[sink] != 0;
    }
    if (must_last && fewest != 0) {
        for (enum sink sink = TO_FILE; sink < SINKS; sink++) {
            a->unreported[sink] -= a->to[sink] ? fewest : 0;
        }
        keep(a, lines, n, fewest);
        fewest = 0;
    }
    check_space(a, n);
    save_run(a);
    if (a->file.trail.began_file && a->coverage.path != NULL) {
        a->file.trail.began_file = false;
        schedule_coverage(a);
    }
    kl_coverage_set(&a->coverage, KL_COVERAGE_UNREPORTED, a->unreported[TO_FILE]);
    (void)atomic_fetch_add(&a->lost, fewest);
    atomic_store(&a->records, a->file.chained ? a->file.chain.next - 1 : 0);
    atomic_store(&a->fails, fails);
    if (!atomic_exchange(&a->owing, owing) && owing) {
        (void)sem_post(&a->wake); /* Wake the audit thread, which retries the failed sink. */
    }
}

static void write_all(struct kl_audit *a, const char *lines, size_t n, size_t records)
{
    write_lines(a, lines, n, records, false);
}

/* Writes one line to every sink and posts it to the long-term log, as the writer. */
static void write_long_term(struct kl_audit *a, const char *principal, const char *line, size_t n)
{
    write_all(a, line, n, 1);
    kl_long_term_post(a->long_term, principal, line, n,
                      a->unreported[TO_FILE] == 0 ? &a->file.trail : NULL);
}

/* Saves the flags for a crash, unless they already include these. */
static void mark_run(struct kl_audit *a, unsigned flags)
{
    if (a->to[TO_FILE] && (a->marked & flags) != flags && kl_writer_enter(&a->writer, true)) {
        save_run(a);
        kl_writer_leave(&a->writer);
    }
}

/* ---- the thread ---- */

static int repeats_due_ms(struct kl_audit *a)
{
    return kl_repeats_due_ms(&a->repeats, now_ms(), atomic_load(&a->interval_ms));
}

/* Sleeps until a summary of refused calls is due, a failed sink should be retried, or another
 * thread wakes this one. */
static void wait_for_work(struct kl_audit *a)
{
    const int repeats_ms = repeats_due_ms(a);
    int due_ms = kl_refusals_due_ms(&a->refusals);
    struct timespec until;
    int rc;

    if (repeats_ms >= 0 && (due_ms < 0 || due_ms > repeats_ms)) {
        due_ms = repeats_ms;
    }
    if (a->linger_until_ms != 0 && (due_ms < 0 || due_ms > 5 * LINGER_MS)) {
        due_ms = 5 * LINGER_MS;
    }
    if ((a->owing || a->writer.keeps || a->spent || a->repeats.on_reserve) &&
        (due_ms < 0 || due_ms > KL_AUDIT_AGAIN_MS)) {
        due_ms = KL_AUDIT_AGAIN_MS;
    }
    if (a->reserve.bytes != 0 && (due_ms < 0 || due_ms > RESERVE_CHECK_MS)) {
        due_ms = RESERVE_CHECK_MS;
    }
    if (due_ms < 0) {
        rc = sem_wait(&a->wake);
    } else {
        until = kl_os_deadline((uint64_t)due_ms * 1000);
        rc = sem_clockwait(&a->wake, CLOCK_MONOTONIC, &until);
    }
    assert(rc == 0 || errno == EINTR || errno == ETIMEDOUT);
    (void)rc;
}

/* Writes the summary lines for counted refusals if their interval has ended, or at once if `all` is
 * set. */
static void write_refused(struct kl_audit *a, bool all)
{
    struct kl_refused sums[KL_AUDIT_HOSTS_MAX + 1];
    const size_t n = kl_refusals_take(&a->refusals, all, sums);

    for (size_t i = 0; i < n; i++) {
        kl_audit_line line;

        write_all(a, line, kl_line_refused(a->format, &sums[i], line), 1);
    }
}

/* Writes a principal's summary. It gets the current time, because searches rely on the order of
 * the lines. Workers can write between two summaries. */
static void write_repeated(void *arg, struct kl_audit_record *record)
{
    struct kl_audit *a = arg;
    kl_audit_line line;
    size_t n;

    record->time_ms = kl_real_clock.wall_ms(kl_real_clock.ctx);
    n = kl_line_record(a->format, record, line);
    (void)kl_writer_enter(&a->writer, false);
    write_lines(a, line, n, 1, a->refuse_values && strcmp(record->status, "OK") == 0);
    kl_writer_leave(&a->writer);
}

/* Ends the interval of the principals' summaries. First reads that got no record are reported
 * only now, because a report for each of them would use the space that they had to leave. */
static void write_repeats(struct kl_audit *a)
{
    uint64_t unrecorded;

    if (!kl_repeats_take(&a->repeats, write_repeated, a)) {
        return;
    }
    (void)kl_writer_enter(&a->writer, false);
    unrecorded = a->repeats.unrecorded - a->unrecorded_reported;
    a->unrecorded_reported += unrecorded;
    if (unrecorded != 0 || a->unreported[TO_FILE] != 0) {
        note_earlier_loss(a, unrecorded);
    }
    (void)atomic_fetch_sub(&a->intervals, 1);
    write_all(a, NULL, 0, 0);
    kl_writer_leave(&a->writer);
}

/* Writes the records of kl_audit_post(). Workers can write between two of them. */
static void write_posted(struct kl_audit *a)
{
    const int ended = atomic_exchange(&a->work_ended, 0);
    struct kl_buf lines = kl_writer_take_posted(&a->writer);

    for (size_t at = 0; at < lines.len;) {
        const char *line = (const char *)lines.ptr + at;
        const size_t n = (size_t)((const char *)memchr(line, '\n', lines.len - at) + 1 - line);

        (void)kl_writer_enter(&a->writer, false);
        write_long_term(a, "", line, n);
        kl_writer_leave(&a->writer);
        at += n;
    }
    if (lines.len != 0) {
        kl_long_term_await(a->long_term);
    }
    kl_buf_wipe(&lines);
    (void)atomic_fetch_sub(&a->work, ended);
}

static void *run(void *arg)
{
    struct kl_audit *a = arg;
    bool stop;

    (void)pthread_setname_np(pthread_self(), "kluis-audit");
    do {
        wait_for_work(a);
        stop = atomic_load(&a->stop);
        if (stop || repeats_due_ms(a) == 0) {
            write_repeats(a);
        }
        write_posted(a);
        if (stop) {
            kl_long_term_report(a->long_term);
        }
        (void)kl_writer_enter(&a->writer, false);
        write_refused(a, stop);
        write_all(a, NULL, 0, 0);
        kl_writer_leave(&a->writer);
        if (atomic_exchange(&a->coverage_due, false) || atomic_load(&a->coverage.unsaved)) {
            (void)kl_coverage_update(&a->coverage, false, NULL);
        }
    } while (!stop);
    return NULL;
}

/* ---- opening and closing ---- */

/* Frees the audit log. Its thread must not be running. */
static void release(struct kl_audit *a)
{
    const uint64_t last_ms = kl_trail_last_ms(&a->file.trail);

    kl_audit_file_close(&a->file);
    kl_long_term_free(a->long_term);
    kl_long_term_free(a->copies);
    if (a->running) {
        kl_coverage_end_run(&a->coverage, a->run_flags, last_ms);
    }
    if (a->streams.syslog_fd >= 0) {
        (void)close(a->streams.syslog_fd);
    }
    kl_writer_done(&a->writer);
    (void)sem_destroy(&a->wake);
    kl_refusals_done(&a->refusals);
    (void)pthread_mutex_destroy(&a->repeats.lock);
    (void)pthread_mutex_destroy(&a->coverage.lock);
    kl_free(a->coverage.path);
    kl_free(a);
}

/* Opens the long-term log, and reports in both logs what a crash may have lost. */
static enum kl_status begin_run(struct kl_audit *a, const struct kl_audit_options *o, char *err,
                                size_t err_len)
{
    const unsigned missing = kl_coverage_last_run(&a->coverage);
    enum kl_status st = KL_OK;

    kl_audit_reserve_init(&a->reserve, &a->file.trail, o->data_dir, RESERVE_BYTES);
    check_space(a, 0);
    if (o->long_term_bytes != 0) {
        st = kl_long_term_open(o, KL_AUDIT_LONG_TERM_FILE,
                               KL_AUDIT_LONG_TERM_DIR "/search-coverage", &a->long_term);
    }
    if (a->long_term != NULL) {
        st = kl_copies_open(o, &a->copies);
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "cannot open the long-term audit log: %s",
                       st == KL_TOO_LARGE ? "data_dir is too long" : "out of memory");
        return st;
    }
    if ((missing & (KL_RUN_RECENT_COPIES | KL_RUN_EARLIER_COPIES)) != 0) {
        kl_long_term_lose(a->long_term,
                          (missing & KL_RUN_EARLIER_COPIES) != 0 ? 0 : unwritten_since_ms(a));
        kl_long_term_report(a->long_term);
    }
    if ((missing & KL_RUN_RECENT_RECORDS) != 0) {
        note_earlier_loss(a, a->unreported[TO_FILE] == 0);
        write_all(a, NULL, 0, 0);
    }
    save_run(a);
    return KL_OK;
}

enum kl_status kl_audit_open(const struct kl_audit_options *o, struct kl_audit **out, char *err,
                             size_t err_len)
{
    struct kl_audit *a = kl_calloc(1, sizeof *a);
    enum kl_status st = KL_OK;
    int rc;

    assert(o->path == NULL || (o->file_max > 0 && o->files_max <= KL_AUDIT_FILES_MAX));
    if (a == NULL) {
        (void)snprintf(err, err_len, "cannot open the audit log: out of memory");
        return KL_NO_MEMORY;
    }
    a->format = o->format;
    a->refuse = o->refuse;
    a->refuse_values = o->refuse || o->refuse_values;
    a->to[TO_FILE] = o->path != NULL;
    a->to[TO_SYSLOG] = o->to_syslog;
    a->to[TO_STDOUT] = o->to_stdout;
    a->file.trail.fd = a->file.chain_fd = -1;
    a->streams = (struct kl_audit_streams){
        .syslog_path = o->syslog_path == NULL ? "/dev/log" : o->syslog_path, .syslog_fd = -1};
    kl_writer_init(&a->writer);
    kl_refusals_init(&a->refusals);
    (void)pthread_mutex_init(&a->repeats.lock, NULL);
    (void)pthread_mutex_init(&a->coverage.lock, NULL);
    atomic_store(&a->interval_ms, KL_AUDIT_REFUSED_MS);
    rc = sem_init(&a->wake, 0, 0);
    assert(rc == 0);
    (void)rc;
    if (a->to[TO_FILE]) {
        st = kl_audit_file_open(&a->file, o, err, err_len);
    }
    if (st == KL_OK &&
        kl_coverage_init(&a->coverage, a->to[TO_FILE] ? &a->file.trail : NULL, o) != KL_OK) {
        (void)snprintf(err, err_len, "cannot open the audit log: out of memory");
        st = KL_NO_MEMORY;
    }
    /* The previous run may have stopped before it could report a loss. */
    a->unreported[TO_FILE] = a->coverage.values[KL_COVERAGE_UNREPORTED];
    atomic_store(&a->owing, a->to[TO_FILE] && a->unreported[TO_FILE] != 0);
    st = st == KL_OK && a->to[TO_FILE] ? begin_run(a, o, err, err_len) : st;
    if (st == KL_OK && is_on(a) && !kl_os_thread_start(&a->thread, run, a)) {
        (void)snprintf(err, err_len, "cannot start the thread that writes the audit log");
        st = KL_NO_MEMORY;
    }
    if (st != KL_OK) {
        release(a);
        return st;
    }
    atomic_store(&a->records, a->file.chained ? a->file.chain.next - 1 : 0);
    *out = a;
    return KL_OK;
}

void kl_audit_free(struct kl_audit *audit)
{
    if (audit == NULL) {
        return;
    }
    if (is_on(audit)) {
        atomic_store(&audit->stop, true);
        (void)sem_post(&audit->wake);
        (void)pthread_join(audit->thread, NULL);
    }
    release(audit);
}

/* ---- records ---- */

void kl_audit_flush(struct kl_audit *audit, struct kl_audit_batch *batch)
{
    const bool must_last = batch->discloses && audit->refuse_values;
    const bool ends_changes = batch->changes[false] != 0 || batch->changes[true] != 0;
    bool entered;

    if (batch->records == 0 && !ends_changes) {
        return;
    }
    entered = kl_writer_enter(&audit->writer, true);
    if (entered) {
        write_lines(audit, batch->lines, batch->len, batch->records, must_last);
    } else if (must_last) {
        keep(audit, batch->lines, batch->len, batch->records);
    } else {
        skip(audit, batch->records);
    }
    if (ends_changes) {
        audit->changes[false] -= batch->changes[false];
        audit->changes[true] -= batch->changes[true];
    }
    if (entered) {
        save_run(audit);
        kl_writer_leave(&audit->writer);
    }
    memset(batch, 0, offsetof(struct kl_audit_batch, lines));
}

void kl_audit_change_begin(struct kl_audit *audit, bool long_term)
{
    const uint64_t time_ms = now_ms();

    audit->changes[long_term]++;
    if (time_ms < atomic_exchange(&audit->changed_ms, time_ms) + LINGER_MS &&
        atomic_exchange(&audit->linger_until_ms, time_ms + LINGER_MS) == 0) {
        (void)sem_post(&audit->wake);
    }
    mark_run(audit, flags_of_change(long_term));
}

void kl_audit_keep_copies(struct kl_audit *audit, const char *principal, struct kl_bytes lines)
{
    kl_copies_write(audit->copies, principal, lines);
}

/* Writes a record on its own, because its copy names its place in the audit file. */
static void add_long_term(struct kl_audit *a, const struct kl_audit_record *record)
{
    kl_audit_line line;
    const size_t n = kl_line_record(a->format, record, line);

    if (kl_writer_enter(&a->writer, true)) {
        write_long_term(a, record->principal == NULL ? "" : record->principal, line, n);
        kl_writer_leave(&a->writer);
        kl_long_term_await(a->long_term);
        mark_run(a, kl_long_term_has_loss(a->long_term) ? KL_RUN_EARLIER_COPIES : 0);
    } else {
        kl_long_term_lose(a->long_term, record->time_ms);
        skip(a, 1);
    }
}

bool kl_audit_add(struct kl_audit *audit, struct kl_audit_batch *batch,
                  const struct kl_audit_record *record)
{
    bool wake = false;
    bool own_line = true;

    if (!is_on(audit)) {
        return false;
    }
    if (record->long_term) {
        kl_audit_flush(audit, batch);
        add_long_term(audit, record);
        return false;
    }
    if (record->repeatable || (record->read_only && atomic_load(&audit->summarizes_reads))) {
        own_line = kl_repeats_add(&audit->repeats, record, now_ms(), &wake);
        /* The call that begins an interval has its own line, whose write saves this state. */
        (void)atomic_fetch_add(&audit->intervals, wake);
    } else if (kl_refusals_match(record)) {
        own_line = kl_refusals_add(&audit->refusals, record, &wake);
    }
    if (wake) {
        (void)sem_post(&audit->wake);
    }
    if (!own_line) {
        return true;
    }
    if (sizeof batch->lines - batch->len < KL_AUDIT_LINE_MAX) {
        kl_audit_flush(audit, batch);
    }
    batch->len += kl_line_record(audit->format, record, batch->lines + batch->len);
    batch->records++;
    batch->discloses = batch->discloses || record->discloses;
    return false;
}

void kl_audit_write(struct kl_audit *audit, const struct kl_audit_record *record)
{
    struct kl_audit_batch batch;

    memset(&batch, 0, offsetof(struct kl_audit_batch, lines));
    (void)kl_audit_add(audit, &batch, record);
    kl_audit_flush(audit, &batch);
}

void kl_audit_work_begin(struct kl_audit *audit)
{
    (void)atomic_fetch_add(&audit->work, 1);
    (void)sem_post(&audit->wake);
}

void kl_audit_post(struct kl_audit *audit, const struct kl_audit_record *record)
{
    kl_audit_line line;
    const size_t n = kl_line_record(audit->format, record, line);

    assert(is_on(audit));
    if (kl_writer_post(&audit->writer, line, n) != KL_OK) {
        kl_long_term_lose(audit->long_term, record->time_ms);
        skip(audit, 1);
    }
}

void kl_audit_work_end(struct kl_audit *audit)
{
    (void)atomic_fetch_add(&audit->work_ended, 1);
    (void)sem_post(&audit->wake);
}

/* ---- queries and settings ---- */

bool kl_audit_long_term_fills(struct kl_audit *audit, struct kl_audit_usage *out)
{
    return kl_long_term_fills(audit->long_term, out);
}

bool kl_audit_long_term_fails(const struct kl_audit *audit)
{
    return kl_long_term_fails(audit->long_term) || kl_long_term_fails(audit->copies);
}

bool kl_audit_admits(struct kl_audit *audit, const char *principal)
{
    return kl_long_term_admits(audit->long_term, principal);
}

bool kl_audit_uses_reserve(const struct kl_audit *audit)
{
    return audit->uses_reserve;
}

bool kl_audit_is_on(const struct kl_audit *audit)
{
    return is_on(audit);
}

bool kl_audit_takes(const struct kl_audit *audit)
{
    return !audit->refuse || !(audit->fails || audit->writer.hangs || audit->writer.keeps);
}

bool kl_audit_takes_values(const struct kl_audit *audit)
{
    return !audit->refuse_values ||
           !(audit->fails || audit->writer.hangs || audit->writer.keeps || audit->spent);
}

bool kl_audit_takes_purges(const struct kl_audit *audit)
{
    return kl_audit_takes_values(audit) || !kl_long_term_fails(audit->long_term);
}

bool kl_audit_fails(const struct kl_audit *audit)
{
    return audit->fails || audit->writer.hangs || audit->writer.keeps ||
           !kl_audit_takes_values(audit) || audit->repeats.unrecorded != audit->unrecorded_reported;
}

void kl_audit_sum_up_every(struct kl_audit *audit, unsigned interval_ms)
{
    atomic_store(&audit->interval_ms, interval_ms);
    (void)pthread_mutex_lock(&audit->refusals.lock);
    audit->refusals.interval_ms = interval_ms;
    (void)pthread_mutex_unlock(&audit->refusals.lock);
}

void kl_audit_reopen(struct kl_audit *audit)
{
    if (is_on(audit)) {
        (void)sem_post(&audit->wake);
    }
}

uint64_t kl_audit_lost(const struct kl_audit *audit)
{
    return atomic_load(&audit->lost) + audit->repeats.unrecorded;
}

uint64_t kl_audit_records(const struct kl_audit *audit)
{
    return atomic_load(&audit->records);
}

/* ---- searches ---- */

/* Writes the pending summaries, so that a search finds their calls. Only a search without a vault
 * can match unauthenticated calls. On a nearly full disk, the principals' summaries become a gap
 * instead, because repeated searches would fill the reserve. Returns false if the writer is
 * blocked. */
static bool write_summaries(struct kl_audit *a, struct kl_audit_search *s)
{
    static const char pending[] = "the node's disk is nearly full, so it writes the summaries of "
                                  "repeated calls only every five minutes";
    uint64_t since_ms;

    if (!kl_writer_enter(&a->writer, true)) {
        return false;
    }
    write_refused(a, s->query->vault[0] == '\0');
    write_all(a, NULL, 0, 0); /* This notices a truncated file, and a full disk. */
    since_ms = unwritten_since_ms(a);
    kl_writer_leave(&a->writer);
    if (!atomic_load(&a->summarizes_reads)) {
        write_repeats(a);
    } else if (a->repeats.has_calls) {
        kl_audit_add_gap(s, KL_GAP_SUMMARIZED, since_ms, 0);
        s->gaps[KL_GAP_SUMMARIZED].reason = (char *)(uintptr_t)pending;
    }
    return true;
}

enum kl_status kl_audit_search(struct kl_audit *audit, struct kl_audit_search *search)
{
    const bool first = search->place.file == 0;
    enum kl_status st;
    bool losing;

    if (!audit->to[TO_FILE]) {
        return KL_NOT_FOUND;
    }
    if (search->in_copies) {
        return kl_copies_search(audit->copies, search);
    }
    search->copied_from_ms = kl_long_term_answers_from_ms(audit->long_term, search->query);
    losing = first && (!write_summaries(audit, search) ||
                       audit->coverage.values[KL_COVERAGE_UNREPORTED] != 0 ||
                       atomic_load(&audit->skipped) != 0 || audit->writer.keeps);
    st = kl_trail_search(&audit->file.trail, kl_long_term_trail(audit->long_term), search);
    /* The last step checks again, because a rotation may have deleted a file during the search. */
    st = st == KL_OK && (first || !search->more)
             ? kl_coverage_update(&audit->coverage, losing, search)
             : st;
    return st == KL_OK ? kl_long_term_add_gaps(audit->long_term, first || !search->more, search)
                       : st;
}

uint64_t kl_audit_note_removed(struct kl_audit *audit, uint64_t node_id)
{
    const uint64_t time_ms = kl_coverage_removed(&audit->coverage, node_id);

    if (atomic_load(&audit->coverage.unsaved)) {
        schedule_coverage(audit);
    }
    return time_ms;
}

uint64_t kl_audit_span_ms(struct kl_audit *audit)
{
    const uint64_t oldest_ms = atomic_load(&audit->coverage.oldest_ms);
    const uint64_t wall_ms = kl_real_clock.wall_ms(kl_real_clock.ctx);

    schedule_coverage(audit);
    return oldest_ms == 0 || oldest_ms > wall_ms ? 0 : wall_ms - oldest_ms;
}

bool kl_audit_has_dropped_files(const struct kl_audit *audit)
{
    const uint64_t first_ms = audit->coverage.values[KL_COVERAGE_FIRST];

    return first_ms != 0 && audit->coverage.oldest_ms > first_ms;
}
