/*
 * Writes batches of audit records to the configured sinks, counts lost records, and runs the audit
 * thread.
 */
#include "server/audit/audit.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/audit/coverage.h"
#include "server/audit/file.h"
#include "server/audit/line.h"
#include "server/audit/long_term.h"
#include "server/audit/refused.h"
#include "server/audit/repeats.h"
#include "server/audit/search.h"
#include "server/audit/streams.h"
#include "server/runtime/clock.h"

#include <assert.h>
#include <errno.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

enum sink { TO_FILE, TO_SYSLOG, TO_STDOUT, SINKS };
enum {
    SPACE_CHECK_BYTES = 64 << 10, /* Bytes written between two checks of the free space. */
    /* The records of first reads leave this much of the stores' reserve. */
    RESERVE_MIN = KL_STORE_BALLAST / 3 * 2,
    POSTED_MAX = 4 << 20, /* Bytes of records that may wait for the audit thread. */
};

struct kl_audit {
    enum kl_audit_format format;
    bool refuse;
    bool to[SINKS];        /* The enabled sinks. With none, auditing is off and no thread runs. */
    bool protects_reserve; /* Reads may be summarized to leave disk space for the stores. */
    atomic_bool summarizes_reads;
    struct kl_refusals refusals;
    struct kl_repeats repeats;
    struct kl_long_term *long_term;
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
    atomic_bool hangs;    /* The current writer has been blocked for more than KL_AUDIT_WAIT_MS. */
    atomic_bool owing;    /* Some sink has lost records and still needs a line that reports this. */
    pthread_mutex_t lock; /* Protects the next four members, and is never held during I/O. */
    pthread_cond_t free;  /* Signalled when the writer finishes. It uses CLOCK_MONOTONIC. */
    bool writing;
    size_t waiting;
    struct kl_buf posted;
    /* Only the thread between enter() and leave() uses the remaining members. */
    struct kl_audit_file file;
    bool running;
    unsigned run_flags;     /* The mask of enum kl_run_flag that was saved last. */
    uint64_t lost_since_ms; /* If not 0, the start of the file's unreported loss. */
    size_t unchecked;       /* Bytes written since the last check of the free space. */
    struct kl_audit_streams streams;
    uint64_t
        unreported[SINKS]; /* For each sink, the lost records that no line in it reports yet. */
};

static bool is_on(const struct kl_audit *a)
{
    return a->to[TO_FILE] || a->to[TO_SYSLOG] || a->to[TO_STDOUT];
}

/* ---- one writer at a time ---- */

/* Returns the CLOCK_MONOTONIC time `ms` from now. Waits cannot use struct kl_clock, which keeps
 * counting while the machine is suspended. */
static struct timespec in_ms(unsigned ms)
{
    return kl_os_deadline(ms * UINT64_C(1000));
}

/* Waits until this thread is the only writer. With `limited` it returns false if another writer
 * stays blocked for KL_AUDIT_WAIT_MS. */
static bool enter(struct kl_audit *a, bool limited)
{
    struct timespec until = {.tv_sec = 0};
    int rc = 0;

    (void)pthread_mutex_lock(&a->lock);
    if (a->writing && limited) {
        until = in_ms(KL_AUDIT_WAIT_MS);
        rc = atomic_load(&a->hangs) ? ETIMEDOUT : 0;
    }
    a->waiting++;
    while (a->writing && rc == 0) {
        rc = limited ? pthread_cond_clockwait(&a->free, &a->lock, CLOCK_MONOTONIC, &until)
                     : pthread_cond_wait(&a->free, &a->lock);
    }
    a->waiting--;
    if (a->writing) {
        atomic_store(&a->hangs, true);
    } else {
        a->writing = true;
        rc = 0;
    }
    (void)pthread_mutex_unlock(&a->lock);
    return rc == 0;
}

static void leave(struct kl_audit *a)
{
    (void)pthread_mutex_lock(&a->lock);
    a->writing = false;
    atomic_store(&a->hangs, false);
    if (a->waiting != 0) {
        (void)pthread_cond_signal(&a->free);
    }
    (void)pthread_mutex_unlock(&a->lock);
}

/* ---- the stores' reserve ---- */

/* Returns true if the open file shares the stores' disk, and filling that disk would lose the
 * records of reads anyway. Other sinks and `refuse` must keep a record of every read. */
static bool may_protect_reserve(const struct kl_audit *a, const char *data_dir)
{
    struct stat data;

    return !a->to[TO_SYSLOG] && !a->to[TO_STDOUT] && !a->refuse && data_dir != NULL &&
           stat(data_dir, &data) == 0 && data.st_dev == a->file.trail.device;
}

/* Decides whether reads are summarized, after a write of n bytes. A store on a full disk releases
 * its reserve for revocations and purges, and a busy reader's records would fill it in seconds. */
static void check_space(struct kl_audit *a, size_t n)
{
    const bool was_low = atomic_load(&a->summarizes_reads);
    uint64_t free_bytes = UINT64_MAX;

    a->unchecked += n;
    if (a->protects_reserve && (was_low || a->unchecked >= SPACE_CHECK_BYTES)) {
        a->unchecked = 0;
        atomic_store(&a->summarizes_reads,
                     kl_trail_space_is_low(&a->file.trail, was_low, &free_bytes));
        atomic_store(&a->repeats.no_space, free_bytes < RESERVE_MIN);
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

static void save_run(struct kl_audit *a)
{
    unsigned flags = a->work != 0 ? KL_RUN_RECENT_RECORDS | KL_RUN_RECENT_COPIES : 0;

    flags |= a->intervals != 0 || a->lost_since_ms != 0 ? KL_RUN_RECENT_RECORDS : 0;
    flags |= kl_long_term_has_loss(a->long_term) ? KL_RUN_EARLIER_COPIES : 0;
    if ((flags != a->run_flags || !a->running) && a->to[TO_FILE]) {
        kl_coverage_save_run(&a->coverage, flags, !a->running);
        a->run_flags = flags;
        a->running = true;
    }
}

/* Writes whole lines to every sink; call it between enter() and leave(). With no lines it only
 * reports lost records and reopens the file if necessary. */
static void write_all(struct kl_audit *a, const char *lines, size_t n, size_t records)
{
    const uint64_t skipped = atomic_exchange(&a->skipped, 0);
    size_t fewest = records;
    bool fails = true;
    bool owing = false;

    for (enum sink sink = TO_FILE; sink < SINKS; sink++) {
        size_t left = records;

        if (!a->to[sink]) {
            continue;
        }
        a->unreported[sink] += skipped;
        if (report_losses(a, sink)) {
            left = give(a, sink, lines, n, records);
        }
        a->unreported[sink] += left;
        fewest = left < fewest ? left : fewest;
        fails = fails && a->unreported[sink] != 0;
        owing = owing || a->unreported[sink] != 0;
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

/* Writes one line to every sink and to the long-term log, between enter() and leave(). */
static void write_long_term(struct kl_audit *a, const char *principal, const char *line, size_t n)
{
    write_all(a, line, n, 1);
    kl_long_term_write(a->long_term, principal, line, n,
                       a->unreported[TO_FILE] == 0 ? &a->file.trail : NULL);
    save_run(a);
    if (kl_long_term_needs_update(a->long_term) || kl_long_term_should_retry(a->long_term)) {
        schedule_coverage(a);
    }
}

/* Counts records that could not be passed to the sinks. */
static void skip(struct kl_audit *a, unsigned records)
{
    (void)atomic_fetch_add(&a->lost, records);
    (void)atomic_fetch_add(&a->skipped, records);
    if (!atomic_exchange(&a->owing, true)) {
        (void)sem_post(&a->wake);
    }
}

/* ---- the thread ---- */

static uint64_t now_ms(void)
{
    return kl_clock_mono_us(&kl_real_clock) / 1000;
}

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
    if ((atomic_load(&a->owing) || kl_long_term_should_retry(a->long_term)) &&
        (due_ms < 0 || due_ms > KL_AUDIT_AGAIN_MS)) {
        due_ms = KL_AUDIT_AGAIN_MS;
    }
    if (due_ms < 0) {
        rc = sem_wait(&a->wake);
    } else {
        until = in_ms((unsigned)due_ms);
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
    (void)enter(a, false);
    write_all(a, line, n, 1);
    leave(a);
}

/* Ends the interval of the principals' summaries. First reads that got no record are reported
 * only now, because a report for each of them would use the space that they had to leave. */
static void write_repeats(struct kl_audit *a)
{
    uint64_t unrecorded;

    if (!kl_repeats_take(&a->repeats, write_repeated, a)) {
        return;
    }
    (void)enter(a, false);
    unrecorded = a->repeats.unrecorded - a->unrecorded_reported;
    a->unrecorded_reported += unrecorded;
    if (unrecorded != 0 || a->unreported[TO_FILE] != 0) {
        note_earlier_loss(a, unrecorded);
    }
    (void)atomic_fetch_sub(&a->intervals, 1);
    write_all(a, NULL, 0, 0);
    leave(a);
}

/* Writes the records of kl_audit_post(). Workers can write between two of them. */
static void write_posted(struct kl_audit *a)
{
    const int ended = atomic_exchange(&a->work_ended, 0);
    struct kl_buf lines;

    (void)pthread_mutex_lock(&a->lock);
    lines = a->posted;
    a->posted = KL_BUF(POSTED_MAX);
    (void)pthread_mutex_unlock(&a->lock);
    for (size_t at = 0; at < lines.len;) {
        const char *line = (const char *)lines.ptr + at;
        const size_t n = (size_t)((const char *)memchr(line, '\n', lines.len - at) + 1 - line);

        (void)enter(a, false);
        write_long_term(a, "", line, n);
        leave(a);
        at += n;
    }
    kl_buf_wipe(&lines);
    (void)atomic_fetch_sub(&a->work, ended);
}

static void *run(void *arg)
{
    struct kl_audit *a = arg;
    bool stop;

    kl_long_term_update(a->long_term);
    do {
        wait_for_work(a);
        stop = atomic_load(&a->stop);
        if (stop || repeats_due_ms(a) == 0) {
            write_repeats(a);
        }
        write_posted(a);
        (void)enter(a, false);
        write_refused(a, stop);
        (void)kl_long_term_report(a->long_term, stop);
        write_all(a, NULL, 0, 0);
        leave(a);
        if (atomic_exchange(&a->coverage_due, false) || atomic_load(&a->coverage.unsaved)) {
            (void)kl_coverage_update(&a->coverage, false, NULL);
        }
        kl_long_term_update(a->long_term);
    } while (!stop);
    return NULL;
}

static enum kl_status start(struct kl_audit *a)
{
    sigset_t all;
    sigset_t old;
    int rc;

    /* The audit thread blocks all signals, because another thread handles them. */
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &old);
    rc = pthread_create(&a->thread, NULL, run, a);
    (void)pthread_sigmask(SIG_SETMASK, &old, NULL);
    if (rc != 0) {
        return KL_NO_MEMORY;
    }
    (void)pthread_setname_np(a->thread, "kluis-audit");
    return KL_OK;
}

/* ---- opening and closing ---- */

/* Frees the audit log. Its thread must not be running. */
static void release(struct kl_audit *a)
{
    const uint64_t last_ms = kl_trail_last_ms(&a->file.trail);

    kl_audit_file_close(&a->file);
    kl_long_term_free(a->long_term);
    if (a->running) {
        kl_coverage_end_run(&a->coverage, a->run_flags, last_ms);
    }
    if (a->streams.syslog_fd >= 0) {
        (void)close(a->streams.syslog_fd);
    }
    (void)pthread_cond_destroy(&a->free);
    (void)pthread_mutex_destroy(&a->lock);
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
    const enum kl_status st = o->long_term_bytes == 0 ? KL_OK : kl_long_term_open(o, &a->long_term);

    if (st != KL_OK) {
        (void)snprintf(err, err_len, "cannot open the long-term audit log: %s",
                       st == KL_TOO_LARGE ? "data_dir is too long" : "out of memory");
        return st;
    }
    if ((missing & (KL_RUN_RECENT_COPIES | KL_RUN_EARLIER_COPIES)) != 0) {
        kl_long_term_lose(a->long_term,
                          (missing & KL_RUN_EARLIER_COPIES) != 0 ? 0 : unwritten_since_ms(a));
        (void)kl_long_term_report(a->long_term, true);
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
    a->posted = KL_BUF(POSTED_MAX);
    a->to[TO_FILE] = o->path != NULL;
    a->to[TO_SYSLOG] = o->to_syslog;
    a->to[TO_STDOUT] = o->to_stdout;
    a->file.trail.fd = a->file.chain_fd = -1;
    a->streams = (struct kl_audit_streams){
        .syslog_path = o->syslog_path == NULL ? "/dev/log" : o->syslog_path, .syslog_fd = -1};
    (void)pthread_mutex_init(&a->lock, NULL);
    (void)pthread_cond_init(&a->free, NULL);
    kl_refusals_init(&a->refusals);
    (void)pthread_mutex_init(&a->repeats.lock, NULL);
    (void)pthread_mutex_init(&a->coverage.lock, NULL);
    atomic_store(&a->interval_ms, KL_AUDIT_REFUSED_MS);
    rc = sem_init(&a->wake, 0, 0);
    assert(rc == 0);
    (void)rc;
    if (a->to[TO_FILE]) {
        st = kl_audit_file_open(&a->file, o, err, err_len);
        a->protects_reserve = may_protect_reserve(a, o->data_dir);
        a->unchecked = SPACE_CHECK_BYTES;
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
    if (st == KL_OK && is_on(a) && start(a) != KL_OK) {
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

enum kl_status kl_audit_new(const char *path, size_t file_max, unsigned files_max,
                            struct kl_audit **out, char *err, size_t err_len)
{
    return kl_audit_open(
        &(struct kl_audit_options){.path = path, .file_max = file_max, .files_max = files_max}, out,
        err, err_len);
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
    if (batch->records == 0) {
        return;
    }
    if (enter(audit, true)) {
        write_all(audit, batch->lines, batch->len, batch->records);
        leave(audit);
    } else {
        skip(audit, batch->records);
    }
    batch->len = 0;
    batch->records = 0;
}

/* Writes a record on its own, because its copy names its place in the audit file. */
static void add_long_term(struct kl_audit *a, const struct kl_audit_record *record)
{
    kl_audit_line line;
    const size_t n = kl_line_record(a->format, record, line);

    if (enter(a, true)) {
        write_long_term(a, record->principal == NULL ? "" : record->principal, line, n);
        leave(a);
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
    return false;
}

void kl_audit_write(struct kl_audit *audit, const struct kl_audit_record *record)
{
    struct kl_audit_batch batch;

    batch.len = 0;
    batch.records = 0;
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
    enum kl_status st;

    assert(is_on(audit));
    (void)pthread_mutex_lock(&audit->lock);
    st = kl_buf_put(&audit->posted, line, n);
    (void)pthread_mutex_unlock(&audit->lock);
    if (st != KL_OK) {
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
    return kl_long_term_fails(audit->long_term);
}

bool kl_audit_is_on(const struct kl_audit *audit)
{
    return is_on(audit);
}

bool kl_audit_takes(const struct kl_audit *audit)
{
    return !audit->refuse || !kl_audit_fails(audit);
}

bool kl_audit_fails(const struct kl_audit *audit)
{
    return atomic_load(&audit->fails) || atomic_load(&audit->hangs) ||
           audit->repeats.unrecorded != audit->unrecorded_reported;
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

    if (!enter(a, true)) {
        return false;
    }
    write_refused(a, s->query->vault[0] == '\0');
    check_space(a, 0);
    since_ms = unwritten_since_ms(a);
    leave(a);
    if (!atomic_load(&a->summarizes_reads)) {
        write_repeats(a);
    } else if (repeats_due_ms(a) >= 0) {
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
    search->copied_from_ms = kl_long_term_answers_from_ms(audit->long_term, search->query);
    losing = first && (!write_summaries(audit, search) ||
                       audit->coverage.values[KL_COVERAGE_UNREPORTED] != 0 ||
                       atomic_load(&audit->skipped) != 0);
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
