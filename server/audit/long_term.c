/* Writes the long-term audit log, keeps it within its size limit, and finds out who fills it. */
#include "server/audit/long_term.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "common/os/os.h"
#include "server/audit/coverage.h"
#include "server/audit/file.h"
#include "server/audit/line.h"
#include "server/audit/space.h"
#include "server/audit/writer.h"
#include "server/runtime/clock.h"
#include "server/runtime/log.h"

#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <semaphore.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum {
    /* The size limit is divided into this many files. More names are in use after the limit was
     * raised, because the earlier files are smaller. */
    PARTS = 16,
    SAMPLES = 100,
    ALLOWANCES = 4096, /* Principals whose names have the same hash share an allowance. */
    REPORT_EVERY_MS = 3600000,
    RESERVE_BYTES = 4 << 20,
    KEPT_BYTES_MAX = 4 << 20,
};

struct kl_long_term {
    enum kl_audit_format format;
    size_t bytes_max;
    uint64_t keep_ms;
    bool leaves_out; /* Records beyond an allowance are lost, instead of their calls refused. */
    bool usable;     /* False if the hash chain could not be opened. */
    struct kl_audit_file file;
    struct kl_audit_reserve reserve;
    struct kl_coverage coverage;
    struct kl_writer writer;
    struct kl_buf kept; /* The lines that the thread could not write yet. */
    atomic_bool keeps;
    pthread_t thread;
    sem_t wake;
    bool started;
    atomic_bool stop;
    _Atomic uint64_t waits_since_ms;  /* When a line was last posted while the log worked. */
    _Atomic uint64_t limits_until_ms; /* The allowances apply until this time. */
    _Atomic uint64_t report_ms; /* The monotonic time before which no further loss is reported. */
    atomic_bool fails;
    bool files_changed;
    pthread_mutex_t lock; /* Guards the members below, and is never held during I/O. */
    _Atomic uint64_t lost, lost_since_ms; /* These two may be read without the lock. */
    uint64_t
        refilled_ms[ALLOWANCES]; /* The monotonic time at which each allowance is full again. */
    struct kl_audit_usage usage;
    uint64_t fills_until_ms; /* At this time, enough records are old enough to be dropped. */
};

/* ---- the size limit ---- */

/* A file ends where the next one begins. Unlike its mtime, that time survives a copy. */
static uint64_t end_ms(const struct kl_trail_files *files, size_t i)
{
    return i == 0 ? files->list[0].changed_ms : files->list[i - 1].first_ms;
}

/* Returns the time until which at least `bytes` are younger than age_ms, or 0. */
static uint64_t holds_until_ms(const struct kl_trail_files *files, uint64_t bytes, uint64_t age_ms)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < files->n; i++) {
        sum += files->list[i].end.end;
        if (sum >= bytes) {
            return end_ms(files, i) + age_ms;
        }
    }
    return 0;
}

/* Removes the oldest files, so that the log is within its limit when the new file is full, and
 * decides whether the allowances apply. */
static void enforce_limit(struct kl_long_term *l)
{
    struct kl_trail_files files;
    uint64_t bytes = l->file.trail.file_max;

    /* The coverage must know the first record before its file is gone. */
    if (kl_coverage_update(&l->coverage, false, NULL) != KL_OK ||
        kl_trail_list(&l->file.trail, &files) != KL_OK) {
        return;
    }
    l->limits_until_ms = holds_until_ms(&files, l->bytes_max / 8 * 5, l->keep_ms / 4);
    for (size_t i = 1; i < files.n; i++) {
        bytes += files.list[i].end.end;
        if (bytes > l->bytes_max) {
            kl_audit_file_drop(&l->file, files.list[i].age);
        }
    }
}

/* Lowers the limit towards fit_bytes, as far as enforce_limit() then still keeps every file. */
static void lower_limit(struct kl_long_term *l, size_t fit_bytes)
{
    const uint64_t open_bytes = l->file.trail.size;
    struct kl_trail_files files;
    uint64_t bytes = 0;

    if (fit_bytes == 0 || kl_trail_list(&l->file.trail, &files) != KL_OK) {
        return;
    }
    for (size_t i = 0; i < files.n; i++) {
        bytes += files.list[i].age == 0 ? 0 : files.list[i].end.end;
    }
    /* The open file has a part of its own, unless the next write would rotate it. */
    bytes += open_bytes > bytes / (PARTS - 1) ? open_bytes : 0;
    bytes = (bytes / (PARTS - 1) + 1) * PARTS;
    bytes = bytes > fit_bytes ? bytes : fit_bytes;
    if (bytes < l->bytes_max) {
        l->bytes_max = (size_t)bytes;
        l->file.trail.file_max = l->bytes_max / PARTS;
        kl_log(KL_LOG_INFO, "audit",
               "the long-term audit log gets a lower size limit, so that it fits the disk "
               "file=%s bytes=%zu",
               l->file.trail.path, l->bytes_max);
    }
}

/* Charges n bytes to a principal, or returns false if its allowance is used up. */
static bool take_allowance(struct kl_long_term *l, const char *principal, size_t n)
{
    uint64_t *refilled_ms =
        &l->refilled_ms[kl_hash(KL_HASH_START, principal, strlen(principal)) % ALLOWANCES];
    const uint64_t now_ms = kl_clock_mono_us(&kl_real_clock) / 1000;
    uint64_t debt_ms;
    bool allowed;

    if (kl_clock_wall_ms(&kl_real_clock) >= l->limits_until_ms) {
        return true;
    }
    (void)pthread_mutex_lock(&l->lock);
    debt_ms = *refilled_ms > now_ms ? *refilled_ms - now_ms : 0;
    allowed = debt_ms <= l->keep_ms / 64;
    if (allowed) {
        *refilled_ms = now_ms + debt_ms + 2 * l->keep_ms * n / l->bytes_max;
    }
    (void)pthread_mutex_unlock(&l->lock);
    return allowed;
}

bool kl_long_term_admits(struct kl_long_term *l, const char *principal)
{
    return l == NULL || l->leaves_out || take_allowance(l, principal, 0);
}

/* ---- opening and closing ---- */

static void *run(void *arg);

static void make_folder(const char *path)
{
    char copy[PATH_MAX];

    (void)snprintf(copy, sizeof copy, "%s", path);
    (void)mkdir(dirname(copy), 0700); /* Opening the file reports a failure. */
}

static enum kl_status open_files(struct kl_long_term *l, const struct kl_audit_options *o)
{
    char err[PATH_MAX];
    enum kl_status st;

    make_folder(o->path);
    st = kl_audit_file_open(&l->file, o, err, sizeof err);
    if (st == KL_NO_MEMORY || st == KL_TOO_LARGE) {
        return st;
    }
    if (st != KL_OK) {
        kl_log(KL_LOG_ERROR, "audit", "cannot open the long-term audit log why=\"%s\"", err);
    }
    l->usable = st == KL_OK || !l->file.chained;
    l->fails = st != KL_OK;
    l->files_changed = true;
    return kl_coverage_init(&l->coverage, &l->file.trail, o);
}

enum kl_status kl_long_term_open(const struct kl_audit_options *o, const char *name,
                                 const char *coverage_name, struct kl_long_term **out)
{
    char path[PATH_MAX], coverage_path[PATH_MAX];
    const struct kl_audit_options own = {.path = path,
                                         .file_max = o->long_term_bytes / PARTS,
                                         .files_max = KL_AUDIT_FILES_MAX,
                                         .format = o->format,
                                         .coverage_path =
                                             coverage_name == NULL ? NULL : coverage_path,
                                         .directory_id = o->directory_id};
    struct kl_long_term *l;
    enum kl_status st;

    if (snprintf(path, PATH_MAX, "%s/%s", o->data_dir, name) >= PATH_MAX ||
        (coverage_name != NULL &&
         snprintf(coverage_path, PATH_MAX, "%s/%s", o->data_dir, coverage_name) >= PATH_MAX)) {
        return KL_TOO_LARGE;
    }
    l = kl_calloc(1, sizeof *l);
    if (l == NULL) {
        return KL_NO_MEMORY;
    }
    l->format = o->format;
    l->bytes_max = o->long_term_bytes;
    l->keep_ms = o->long_term_ms;
    l->leaves_out = !o->refuse && !o->refuse_values;
    (void)pthread_mutex_init(&l->lock, NULL);
    (void)pthread_mutex_init(&l->coverage.lock, NULL);
    (void)sem_init(&l->wake, 0, 0);
    kl_writer_init(&l->writer);
    l->kept = KL_BUF(KEPT_BYTES_MAX);
    st = open_files(l, &own);
    if (st == KL_OK) {
        lower_limit(l, o->long_term_fit_bytes);
        enforce_limit(l);
        kl_audit_reserve_init(&l->reserve, &l->file.trail, o->data_dir, RESERVE_BYTES);
        l->started = kl_os_thread_start(&l->thread, run, l);
    }
    if (!l->started) {
        kl_long_term_free(l);
        return st == KL_OK ? KL_NO_MEMORY : st;
    }
    (void)pthread_setname_np(l->thread, "kluis-long-term");
    *out = l;
    return KL_OK;
}

void kl_long_term_free(struct kl_long_term *l)
{
    if (l == NULL) {
        return;
    }
    if (l->started) {
        l->stop = true;
        (void)sem_post(&l->wake);
        (void)pthread_join(l->thread, NULL);
    }
    kl_audit_file_close(&l->file);
    kl_writer_done(&l->writer);
    kl_buf_wipe(&l->kept);
    (void)sem_destroy(&l->wake);
    (void)pthread_mutex_destroy(&l->coverage.lock);
    (void)pthread_mutex_destroy(&l->lock);
    kl_free(l->coverage.path);
    kl_free(l);
}

/* ---- writing ---- */

static bool append(struct kl_long_term *l, const char *line, size_t n)
{
    const bool written = kl_audit_file_write(&l->file, line, n, 1) == 0;

    kl_audit_reserve_update(&l->reserve, &l->file.trail, n);
    if (l->file.trail.began_file) {
        l->file.trail.began_file = false;
        enforce_limit(l);
        l->files_changed = true;
    }
    return written;
}

void kl_long_term_lose(struct kl_long_term *l, uint64_t since_ms)
{
    if (l == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&l->lock);
    if (l->lost == 0 || since_ms < l->lost_since_ms) {
        l->lost_since_ms = since_ms;
    }
    l->lost++;
    (void)pthread_mutex_unlock(&l->lock);
    (void)sem_post(&l->wake);
}

static bool is_behind(const struct kl_long_term *l)
{
    return l->writer.hangs || l->keeps;
}

bool kl_long_term_has_loss(const struct kl_long_term *l)
{
    return l != NULL && (l->lost != 0 || is_behind(l));
}

static bool append_report(struct kl_long_term *l)
{
    const uint64_t last_ms = kl_trail_last_ms(&l->file.trail);
    const uint64_t lost = l->lost;
    uint64_t since_ms = l->lost_since_ms;
    kl_audit_line line;

    if (since_ms == 0) {
        /* A report of any earlier loss would have preceded the last line. */
        since_ms = last_ms > REPORT_EVERY_MS ? last_ms - REPORT_EVERY_MS - KL_AUDIT_DISORDER_MS
                                             : l->coverage.values[KL_COVERAGE_BEGAN];
    }
    if (!append(l, line,
                kl_line_lost(l->format, kl_clock_wall_ms(&kl_real_clock), lost, since_ms, line))) {
        return false;
    }
    l->lost -= lost;
    kl_log(KL_LOG_WARN, "audit", "the long-term audit log lacks records file=%s lost=%" PRIu64,
           l->file.trail.path, lost);
    return true;
}

/* Returns a time that no call with an unwritten line precedes. */
static uint64_t oldest_waiting_ms(const struct kl_long_term *l)
{
    const uint64_t time_ms = l->waits_since_ms;

    return time_ms > KL_AUDIT_DISORDER_MS ? time_ms - KL_AUDIT_DISORDER_MS : 0;
}

/* Writes the kept lines as far as possible. Returns false if the log fails. */
static bool write_kept(struct kl_long_term *l)
{
    bool works = l->usable;
    kl_audit_line line;
    size_t done = 0;

    if (works && l->fails) {
        make_folder(l->file.trail.path);
        works = kl_trail_has_room(&l->file.trail, 2 * KL_AUDIT_LINE_MAX);
    }
    while (works && done < l->kept.len) {
        const size_t n = kl_line_first(kl_bytes_of(l->kept.ptr + done, l->kept.len - done), line);

        works = append(l, line, n);
        done += works ? n : 0;
    }
    if (done != 0) {
        l->kept.len -= done;
        memmove(l->kept.ptr, l->kept.ptr + done, l->kept.len);
    }
    l->keeps = l->kept.len != 0;
    return works;
}

/* Reports the losses if that is due, and returns false if it fails. A report follows the lines that
 * have waited, because searches rely on the order of times. */
static bool report(struct kl_long_term *l)
{
    const bool due = l->stop || kl_clock_mono_us(&kl_real_clock) / 1000 >= l->report_ms;

    return l->lost == 0 || !due || l->writer.hangs || append_report(l);
}

static void write_posted(struct kl_long_term *l)
{
    struct kl_buf lines = kl_writer_take_posted(&l->writer);
    kl_audit_line line;

    for (size_t at = 0, n; at < lines.len; at += n) {
        n = kl_line_first(kl_bytes_of(lines.ptr + at, lines.len - at), line);
        if (n > 1 && kl_buf_put(&l->kept, line, n) != KL_OK) {
            kl_long_term_lose(l, oldest_waiting_ms(l));
        }
    }
    kl_buf_wipe(&lines);
    l->fails = !write_kept(l) || !report(l);
    kl_writer_finish_posted(&l->writer);
    l->fails = l->fails || !report(l); /* A hang may have ended only now. */
}

static void post(struct kl_long_term *l, const char *line, size_t n)
{
    if (!is_behind(l)) {
        l->waits_since_ms = kl_clock_wall_ms(&kl_real_clock);
    }
    if (kl_writer_post(&l->writer, line, n) == KL_OK) {
        (void)sem_post(&l->wake);
    } else {
        kl_long_term_lose(l, oldest_waiting_ms(l));
    }
}

void kl_long_term_post(struct kl_long_term *l, const char *principal, const char *line, size_t n,
                       const struct kl_trail *original)
{
    const uint64_t now_ms = kl_clock_wall_ms(&kl_real_clock);
    kl_audit_line copy;
    size_t len = sizeof copy;

    if (l == NULL) {
        return;
    }
    if (!take_allowance(l, principal, n) && l->leaves_out) {
        if (l->lost == 0) {
            l->report_ms = kl_clock_mono_us(&kl_real_clock) / 1000 + REPORT_EVERY_MS;
        }
        kl_long_term_lose(l, now_ms - KL_AUDIT_DISORDER_MS);
        return;
    }
    if (original != NULL) {
        len = (size_t)snprintf(copy, sizeof copy, "%.*s," KL_COPY_OF "%" PRIu64 "-%zu\"}\n",
                               (int)(n - strlen("}\n")), line, kl_trail_first_ms(original),
                               original->size);
    }
    post(l, len < sizeof copy ? copy : line, len < sizeof copy ? len : n);
}

void kl_long_term_await(struct kl_long_term *l)
{
    if (l != NULL && kl_writer_await_posted(&l->writer)) {
        kl_log(KL_LOG_ERROR, "audit",
               "the disk of the long-term audit log does not respond file=%s "
               "then=\"records wait in memory\"",
               l->file.trail.path);
    }
}

void kl_long_term_report(struct kl_long_term *l)
{
    if (l != NULL) {
        l->report_ms = 0;
        post(l, "\n", 1); /* An empty line is not written, but can be awaited. */
        kl_long_term_await(l);
    }
}

bool kl_long_term_fails(const struct kl_long_term *l)
{
    return l != NULL && (l->fails || l->writer.hangs);
}

/* ---- usage ---- */

struct samples {
    char principals[SAMPLES][KL_OBJECT_NAME_MAX + 1];
    size_t n;
};

static bool take_sample(void *arg, const struct kl_audit_found *found)
{
    struct samples *s = arg;

    (void)snprintf(s->principals[s->n++], sizeof s->principals[0], "%s", found->record.principal);
    return false;
}

/* Estimates the most frequent principal from records that are spread over the newest `bytes`. */
static void find_principal(struct kl_long_term *l, const struct kl_trail_file *file, uint64_t bytes,
                           struct kl_audit_usage *out)
{
    struct samples samples = {.n = 0};
    struct kl_audit_query all;
    uint64_t skip = 0;

    (void)kl_audit_query_read("", NULL, &all);
    for (size_t i = 0; i < SAMPLES; i++, skip += bytes / SAMPLES) {
        struct kl_audit_search s = {
            .query = &all, .bytes_max = 3 * KL_AUDIT_LINE_MAX, .see = take_sample, .arg = &samples};

        for (; skip >= file->end.end; file++) {
            skip -= file->end.end;
        }
        s.place = (struct kl_audit_place){file->end.file, file->end.end - skip};
        if (kl_trail_search(&l->file.trail, NULL, &s) != KL_OK) {
            break;
        }
    }
    for (size_t i = 0; i < samples.n; i++) {
        size_t same = 0;

        for (size_t k = i; k < samples.n; k++) {
            same += strcmp(samples.principals[i], samples.principals[k]) == 0;
        }
        if (100 * same / samples.n > out->principal_percent) {
            out->principal_percent = (unsigned)(100 * same / samples.n);
            memcpy(out->principal, samples.principals[i], sizeof out->principal);
        }
    }
}

static void measure(struct kl_long_term *l, const struct kl_trail_files *files)
{
    const uint64_t now_ms = kl_clock_wall_ms(&kl_real_clock);
    struct kl_audit_usage usage = {.percent = 0};
    const uint64_t until_ms = holds_until_ms(files, l->bytes_max / 2, l->keep_ms);
    const uint64_t oldest_ms = l->coverage.oldest_ms;
    uint64_t bytes = 0;

    for (size_t i = 0; i < files->n && end_ms(files, i) + l->keep_ms > now_ms; i++) {
        bytes += files->list[i].end.end;
    }
    if (until_ms > now_ms && bytes != 0) {
        usage.has_dropped =
            oldest_ms > l->coverage.values[KL_COVERAGE_FIRST] && oldest_ms + l->keep_ms > now_ms;
        usage.percent = (unsigned)(100 * bytes / l->bytes_max);
        find_principal(l, files->list, bytes, &usage);
    }
    (void)pthread_mutex_lock(&l->lock);
    l->usage = usage;
    l->fills_until_ms = until_ms;
    (void)pthread_mutex_unlock(&l->lock);
}

/* Saves the coverage and measures the usage, if necessary. */
static void update(struct kl_long_term *l)
{
    struct kl_trail_files files;

    if (l->files_changed || l->coverage.unsaved) {
        (void)kl_coverage_update(&l->coverage, false, NULL);
    }
    if (l->files_changed && kl_trail_list(&l->file.trail, &files) == KL_OK) {
        measure(l, &files);
    }
    l->files_changed = false;
}

static void *run(void *arg)
{
    struct kl_long_term *l = arg;

    for (update(l); !l->stop; update(l)) {
        const struct timespec until = kl_os_deadline(KL_AUDIT_AGAIN_MS * UINT64_C(1000));

        (void)(l->fails && l->usable ? sem_clockwait(&l->wake, CLOCK_MONOTONIC, &until)
                                     : sem_wait(&l->wake));
        write_posted(l);
    }
    write_posted(l);
    if (l->keeps) {
        kl_log(KL_LOG_ERROR, "audit",
               "the records that waited for the long-term audit log are lost file=%s",
               l->file.trail.path);
    }
    return NULL;
}

bool kl_long_term_fills(struct kl_long_term *l, struct kl_audit_usage *out)
{
    uint64_t until_ms = 0;

    if (l != NULL) {
        (void)pthread_mutex_lock(&l->lock);
        *out = l->usage;
        out->limits_principals = kl_clock_wall_ms(&kl_real_clock) < l->limits_until_ms;
        until_ms = l->fills_until_ms;
        (void)pthread_mutex_unlock(&l->lock);
    }
    return kl_clock_wall_ms(&kl_real_clock) < until_ms;
}

/* ---- searches ---- */

struct kl_trail *kl_long_term_trail(struct kl_long_term *l)
{
    return l == NULL ? NULL : &l->file.trail;
}

uint64_t kl_long_term_answers_from_ms(const struct kl_long_term *l, const struct kl_audit_query *q)
{
    return l != NULL && kl_audit_selects_only_long_term(q) ? l->coverage.values[KL_COVERAGE_BEGAN]
                                                           : 0;
}

enum kl_status kl_long_term_add_gaps(struct kl_long_term *l, bool check_files,
                                     struct kl_audit_search *s)
{
    const char *reason =
        "the node's older audit files were deleted, compressed or renamed, and its long-term log "
        "has no reads, sets, logins or refused calls";
    enum kl_status st = KL_OK;

    if (l == NULL) {
        return KL_OK;
    }
    if (s->copied_from_ms != 0) {
        s->copied_from_ms = 0;
        reason = "the node's long-term audit log began later, or has reached audit_long_term_bytes";
        st = check_files ? kl_coverage_update(&l->coverage, false, s) : st;
        if (l->lost != 0) {
            kl_audit_add_gap(s, KL_GAP_DROPPED, l->lost_since_ms, 0);
        }
        if (is_behind(l)) {
            kl_audit_add_gap(s, KL_GAP_DROPPED, oldest_waiting_ms(l), 0);
        }
    }
    s->gaps[KL_GAP_ROTATED].reason = (char *)(uintptr_t)reason;
    return st;
}
