/* Implements tail.h. */
#include "server/raft/group/tail.h"

#include "common/alloc.h"
#include "common/formats/archive_segment.h"
#include "server/core/entry.h"

#include <stdatomic.h>
#include <stdio.h>

enum {
    PAGE_BYTES = 512 << 10,
    /* The lowest position that any chain reports in a period of this length is kept during the
     * next period. */
    WINDOW_US = 30000000,
    FORGET_MS = 7 * 86400000, /* An archiver that is silent for this long was switched off. */
    /* An archiver reports for each of its chains in turn. The furthest position therefore stands
     * until it has not been repeated for this long, and a problem for the shorter time. */
    FURTHEST_STANDS_MS = 20000,
    PROBLEM_STANDS_MS = 3000,
    CALLING_MS = 60000, /* An archiver that has called within this time still runs. */
};

struct kl_tail_entry {
    uint64_t index, time_ms, added_us;
    size_t len;
    uint8_t bytes[];
};

void kl_tail_init(struct kl_tail *t, const struct kl_clock *clock, size_t bytes_max,
                  uint64_t age_max_us)
{
    *t = (struct kl_tail){.clock = clock, .bytes_max = bytes_max, .age_max_us = age_max_us};
    (void)pthread_mutex_init(&t->lock, NULL);
}

/* ---- entries ---- */

static void drop_first(struct kl_tail *t)
{
    struct kl_tail_entry *e = t->entries[t->first++];

    t->base = e->index;
    t->base_ms = e->time_ms;
    t->bytes -= sizeof *e + e->len;
    kl_wipe(e->bytes, e->len);
    kl_free(e);
}

static void restart_after(struct kl_tail *t, uint64_t index, uint64_t time_ms)
{
    while (t->first < t->n) {
        drop_first(t);
    }
    t->base = t->last = index;
    t->base_ms = time_ms;
}

void kl_tail_done(struct kl_tail *t)
{
    restart_after(t, 0, 0);
    kl_free((void *)t->entries);
    (void)pthread_mutex_destroy(&t->lock);
}

static bool make_room(struct kl_tail *t)
{
    const size_t used = t->n - t->first;
    const size_t room = 2 * used + 64;
    struct kl_tail_entry **entries;

    if (t->n < t->room) {
        return true;
    }
    entries = (struct kl_tail_entry **)kl_calloc(room, sizeof(struct kl_tail_entry *));
    if (entries == NULL) {
        return false;
    }
    for (size_t i = 0; i < used; i++) {
        entries[i] = t->entries[t->first + i];
    }
    kl_free((void *)t->entries);
    t->entries = entries;
    t->first = 0;
    t->n = used;
    t->room = room;
    return true;
}

/* Returns the place of the first entry after `index`, which is t->n if there is none. */
static size_t find_after(const struct kl_tail *t, uint64_t index)
{
    size_t low = t->first;
    size_t high = t->n;

    while (low < high) {
        const size_t middle = low + (high - low) / 2;

        if (t->entries[middle]->index <= index) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Returns the time of the first entry after `stored`, or an earlier time, or 0 if there is none. */
static uint64_t oldest_after(const struct kl_tail *t, uint64_t stored, uint64_t stored_ms)
{
    return stored >= t->last  ? 0
           : stored < t->base ? stored_ms
                              : t->entries[find_after(t, stored)]->time_ms;
}

static void find_oldest(struct kl_tail *t)
{
    t->oldest_ms = oldest_after(t, t->progress.stored, t->progress.stored_ms);
}

static void append(struct kl_tail *t, uint64_t index, uint64_t time_ms, struct kl_bytes entry)
{
    struct kl_tail_entry *e =
        t->progress.seen_ms != 0 && make_room(t) ? kl_malloc(sizeof *e + entry.len) : NULL;

    if (t->oldest_ms == 0 && index > t->progress.stored) {
        t->oldest_ms = time_ms;
    }
    for (struct kl_tail_position *p = t->positions; p < t->positions + t->positions_n; p++) {
        if (p->oldest_ms == 0 && index > p->stored) {
            p->oldest_ms = time_ms;
        }
    }
    if (e == NULL) {
        restart_after(t, index, time_ms);
        return;
    }
    *e = (struct kl_tail_entry){index, time_ms, kl_clock_mono_us(t->clock), entry.len};
    memcpy(e->bytes, entry.ptr, entry.len);
    t->entries[t->n++] = e;
    t->bytes += sizeof *e + e->len;
    t->last = index;
    while (t->bytes > t->bytes_max && t->n - t->first > 1) {
        drop_first(t);
    }
}

void kl_tail_add(struct kl_tail *t, uint64_t index, struct kl_bytes entry)
{
    (void)pthread_mutex_lock(&t->lock);
    if (index > t->last) {
        append(t, index, kl_entry_time_ms(entry), entry);
    }
    (void)pthread_mutex_unlock(&t->lock);
}

void kl_tail_skip(struct kl_tail *t, uint64_t index)
{
    (void)pthread_mutex_lock(&t->lock);
    if (index > t->last) {
        restart_after(t, index, 0);
        find_oldest(t);
        for (struct kl_tail_position *p = t->positions; p < t->positions + t->positions_n; p++) {
            p->oldest_ms = oldest_after(t, p->stored, p->stored_ms);
        }
    }
    (void)pthread_mutex_unlock(&t->lock);
}

uint64_t kl_tail_trim(struct kl_tail *t, struct kl_archive_progress *progress)
{
    uint64_t kept_after = UINT64_MAX;

    (void)pthread_mutex_lock(&t->lock);
    if (t->progress.seen_ms != 0) {
        const uint64_t now_us = kl_clock_mono_us(t->clock);
        const bool forgets = kl_clock_wall_ms(t->clock) > t->progress.seen_ms + FORGET_MS;

        while (t->first < t->n && (forgets || t->entries[t->first]->index <= t->progress.keep ||
                                   now_us - t->entries[t->first]->added_us > t->age_max_us)) {
            drop_first(t);
        }
        if (forgets) {
            t->progress = (struct kl_archive_progress){.seen_ms = 0};
        } else {
            kept_after = t->base;
        }
    }
    *progress = t->progress;
    (void)pthread_mutex_unlock(&t->lock);
    return kept_after;
}

/* Returns true if the entry before the place `at` is the one at the position. The timestamp tells
 * it from another entry with its index, which a recovery has discarded. */
static bool follows(const struct kl_tail *t, size_t at, const struct kl_log_position *position)
{
    const uint64_t index = at == t->first ? t->base : t->entries[at - 1]->index;
    const uint64_t time_ms = at == t->first ? t->base_ms : t->entries[at - 1]->time_ms;

    return index == position->index && (time_ms == 0 || time_ms == position->time_ms);
}

enum kl_status kl_tail_read(struct kl_tail *t, struct kl_log_position *position,
                            struct kl_buf *entries, bool *more)
{
    enum kl_status st;
    size_t at;

    (void)pthread_mutex_lock(&t->lock);
    at = find_after(t, position->index);
    st = follows(t, at, position) ? KL_OK : KL_NOT_FOUND;
    for (; st == KL_OK && at < t->n; at++) {
        const struct kl_tail_entry *e = t->entries[at];
        uint8_t *p = NULL;

        if (entries->len != 0 && entries->len + e->len > PAGE_BYTES) {
            break;
        }
        st = kl_buf_grow(entries, KL_ARCHIVE_ENTRY_HEAD + e->len, &p);
        if (st == KL_OK) {
            kl_put_be64(p, e->index);
            kl_put_be32(p + 8, (uint32_t)e->len);
            memcpy(p + KL_ARCHIVE_ENTRY_HEAD, e->bytes, e->len);
            *position = (struct kl_log_position){e->index, e->time_ms};
        }
    }
    *more = at < t->n;
    (void)pthread_mutex_unlock(&t->lock);
    return st;
}

/* ---- the progress of all archivers together ---- */

static void take(struct kl_tail *t, const struct kl_archive_progress *progress)
{
    if (progress->stored_ms > t->progress.stored_ms) {
        t->progress.stored = progress->stored;
        t->progress.stored_ms = progress->stored_ms;
        find_oldest(t);
    }
    t->progress.keep = progress->keep;
    t->progress.seen_ms = progress->seen_ms;
}

void kl_tail_learn(struct kl_tail *t, const struct kl_archive_progress *progress)
{
    (void)pthread_mutex_lock(&t->lock);
    if (progress->seen_ms > t->progress.seen_ms) {
        take(t, progress);
    }
    (void)pthread_mutex_unlock(&t->lock);
}

static uint64_t lower(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

void kl_tail_report(struct kl_tail *t, const struct kl_archive_progress *report)
{
    struct kl_archive_progress next = *report;
    uint64_t now_us;

    (void)pthread_mutex_lock(&t->lock);
    now_us = kl_clock_mono_us(t->clock);
    if (now_us - t->window_us >= WINDOW_US) {
        t->progress.keep = t->window_keep;
        t->window_keep = report->keep;
        t->window_us = now_us;
    }
    t->window_keep = lower(t->window_keep, report->keep);
    next.keep = lower(t->progress.keep, report->keep);
    /* Followers take only a later time. */
    next.seen_ms = next.seen_ms > t->progress.seen_ms ? next.seen_ms : t->progress.seen_ms + 1;
    if (t->progress.stored_ms == 0 && next.stored_ms == 0) {
        next.stored_ms = report->seen_ms - 1; /* The lag counts from the first call. */
    }
    take(t, &next);
    (void)pthread_mutex_unlock(&t->lock);
}

static struct kl_archive_status status_at(uint64_t now_ms, uint64_t oldest_ms, uint64_t seen_ms)
{
    return (struct kl_archive_status){
        .known = now_ms != 0,
        .lag_ms = oldest_ms == 0 ? 0 : now_ms - lower(now_ms - 1, oldest_ms),
        .silent_ms = now_ms - lower(now_ms, seen_ms)};
}

struct kl_archive_status kl_tail_status(struct kl_tail *t)
{
    const uint64_t now_ms = kl_clock_wall_ms(t->clock);
    struct kl_archive_status status;

    (void)pthread_mutex_lock(&t->lock);
    status = status_at(now_ms, t->oldest_ms, t->progress.seen_ms);
    status.heard = t->progress.seen_ms != 0 && status.silent_ms <= FORGET_MS;
    status.empty = t->progress.stored == 0;
    for (const struct kl_tail_position *p = t->positions; p < t->positions + t->positions_n; p++) {
        if (p->problem[0] != '\0' && p->seen_ms + CALLING_MS > t->progress.seen_ms) {
            memcpy(status.problem, p->problem, sizeof status.problem);
        }
    }
    (void)pthread_mutex_unlock(&t->lock);
    return status.known && status.heard ? status : (struct kl_archive_status){.known = false};
}

/* ---- the position of each archiver ---- */

static struct kl_tail_position *find_position(struct kl_tail *t, uint64_t archiver)
{
    for (struct kl_tail_position *p = t->positions; p < t->positions + t->positions_n; p++) {
        if (p->archiver == archiver) {
            return p;
        }
    }
    return NULL;
}

/* Returns the archiver's position for a call at seen_ms. In a full table, a new position replaces
 * the one that is silent for longest, and the result is NULL if that would be the new one. */
static struct kl_tail_position *claim_position(struct kl_tail *t, uint64_t archiver,
                                               uint64_t seen_ms)
{
    struct kl_tail_position *p = find_position(t, archiver);

    if (p != NULL) {
        return p;
    }
    if (t->positions_n < KL_ARCHIVER_POSITIONS_MAX) {
        p = &t->positions[t->positions_n++];
    } else {
        p = t->positions;
        for (size_t i = 1; i < t->positions_n; i++) {
            p = t->positions[i].seen_ms < p->seen_ms ? &t->positions[i] : p;
        }
        if (p->seen_ms > seen_ms) {
            return NULL;
        }
    }
    *p = (struct kl_tail_position){.archiver = archiver};
    return p;
}

static void move_position(const struct kl_tail *t, struct kl_tail_position *p, uint64_t stored,
                          uint64_t stored_ms, struct kl_bytes problem)
{
    /* Otherwise the known time is kept, because the tail may have dropped its entry. */
    if (stored != p->stored) {
        p->oldest_ms = oldest_after(t, stored, stored_ms);
    }
    p->stored = stored;
    p->stored_ms = stored_ms;
    p->confirmed_ms = p->seen_ms;
    (void)snprintf(p->problem, sizeof p->problem, "%.*s", (int)problem.len,
                   (const char *)problem.ptr);
}

static uint64_t lag_start_ms(const struct kl_tail_position *p)
{
    return p->stored == 0 ? p->stored_ms : p->oldest_ms;
}

static void take_report(struct kl_tail *t, struct kl_tail_position *p,
                        const struct kl_archive_progress *report, const char *problem)
{
    const bool has_problem = problem[0] != '\0';
    const uint64_t stored = has_problem ? 0 : report->stored;
    const uint64_t stands_ms = p->problem[0] != '\0' ? PROBLEM_STANDS_MS
                               : stored < p->stored  ? FURTHEST_STANDS_MS
                                                     : 0;
    uint64_t stored_ms = report->stored_ms;

    /* Followers take only a later time. */
    p->seen_ms = report->seen_ms > p->seen_ms ? report->seen_ms : p->seen_ms + 1;
    t->positions_changed = true;
    if (!has_problem && p->seen_ms - p->confirmed_ms < stands_ms) {
        return;
    }
    if (stored == 0) {
        stored_ms = lag_start_ms(p) != 0 ? lag_start_ms(p) : report->seen_ms;
    }
    move_position(t, p, stored, stored_ms, kl_bytes_of(problem, strlen(problem)));
}

void kl_tail_report_position(struct kl_tail *t, uint64_t archiver,
                             const struct kl_archive_progress *report, const char *problem)
{
    (void)pthread_mutex_lock(&t->lock);
    take_report(t, claim_position(t, archiver, UINT64_MAX), report, problem);
    (void)pthread_mutex_unlock(&t->lock);
}

struct kl_archive_status kl_tail_position_status(struct kl_tail *t, uint64_t archiver,
                                                 uint64_t since_ms)
{
    const uint64_t now_ms = kl_clock_wall_ms(t->clock);
    struct kl_archive_status status = status_at(now_ms, since_ms, since_ms);
    const struct kl_tail_position *p;

    (void)pthread_mutex_lock(&t->lock);
    p = find_position(t, archiver);
    if (p != NULL) {
        status = status_at(now_ms, lag_start_ms(p), p->seen_ms);
        memcpy(status.problem, p->problem, sizeof status.problem);
    }
    status.heard = p != NULL;
    status.empty = p == NULL || p->stored == 0;
    (void)pthread_mutex_unlock(&t->lock);
    return status;
}

size_t kl_tail_write_positions(struct kl_tail *t, bool with_problems, uint8_t *out)
{
    uint8_t *at = out;

    (void)pthread_mutex_lock(&t->lock);
    for (const struct kl_tail_position *p = t->positions; p < t->positions + t->positions_n; p++) {
        const size_t len = with_problems ? strlen(p->problem) : 0;

        kl_put_be64(at, p->archiver);
        kl_put_be64(at + 8, p->stored);
        kl_put_be64(at + 16, p->stored_ms);
        kl_put_be64(at + 24, p->seen_ms);
        at[32] = (uint8_t)len;
        memcpy(at + KL_ARCHIVER_POSITION_HEAD, p->problem, len);
        at += KL_ARCHIVER_POSITION_HEAD + len;
    }
    (void)pthread_mutex_unlock(&t->lock);
    return (size_t)(at - out);
}

void kl_tail_learn_positions(struct kl_tail *t, struct kl_bytes positions)
{
    (void)pthread_mutex_lock(&t->lock);
    while (positions.len >= KL_ARCHIVER_POSITION_HEAD &&
           positions.len - KL_ARCHIVER_POSITION_HEAD >= positions.ptr[32]) {
        const uint8_t *at = positions.ptr;
        const struct kl_bytes problem = kl_bytes_of(at + KL_ARCHIVER_POSITION_HEAD, at[32]);
        const uint64_t seen_ms = kl_get_be64(at + 24);
        struct kl_tail_position *p = claim_position(t, kl_get_be64(at), seen_ms);

        if (p != NULL && seen_ms > p->seen_ms) {
            p->seen_ms = seen_ms;
            move_position(t, p, kl_get_be64(at + 8), kl_get_be64(at + 16), problem);
            t->positions_changed = true;
        }
        positions = kl_bytes_of(problem.ptr + problem.len,
                                positions.len - KL_ARCHIVER_POSITION_HEAD - problem.len);
    }
    (void)pthread_mutex_unlock(&t->lock);
}

bool kl_tail_positions_changed(struct kl_tail *t)
{
    return atomic_exchange(&t->positions_changed, false);
}
