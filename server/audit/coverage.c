/* Keeps the file search-coverage, and derives the gaps of the audit log from it. */
#include "server/audit/coverage.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "common/hash.h"
#include "common/names.h"
#include "server/runtime/clock.h"

#include <fcntl.h>
#include <unistd.h>

#define MAGIC UINT64_C(0x6b6c756973616331)
#define UNKNOWN_BOOT                                                                               \
    UINT64_MAX /* A sandbox hides the id, so any crash may be that of the machine. */

enum {
    HASH_AT = 8 * (1 + KL_COVERAGE_VALUES),
    FILE_LEN = HASH_AT + 8,
    UNKNOWN_MS = 1,
    RUN_LEN = 16
};
_Static_assert(FILE_LEN + RUN_LEN <= 4096, "the file must not need a second block on a full disk");

static uint64_t wall_ms(void)
{
    return kl_real_clock.wall_ms(kl_real_clock.ctx);
}

void kl_coverage_set(struct kl_coverage *c, enum kl_coverage_value which, uint64_t value)
{
    if (atomic_exchange(&c->values[which], value) != value) {
        c->unsaved = true;
    }
}

/* ---- the file ---- */

static bool load(struct kl_coverage *c)
{
    const int fd = c->path == NULL ? -1 : open(c->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    uint8_t bytes[FILE_LEN];
    bool valid;

    if (fd < 0) {
        return false;
    }
    valid = read(fd, bytes, FILE_LEN) == FILE_LEN && kl_get_be64(bytes) == MAGIC &&
            kl_get_be64(bytes + HASH_AT) == kl_hash(KL_HASH_START, bytes, HASH_AT);
    (void)close(fd);
    for (size_t i = 0; valid && i < KL_COVERAGE_VALUES; i++) {
        c->values[i] = kl_get_be64(bytes + 8 * (1 + i));
    }
    return valid;
}

/* Overwrites the file's single block, which also works on a full disk. Like the audit file, it is
 * not synced. */
static bool save(struct kl_coverage *c)
{
    const int fd = open(c->path, O_WRONLY | O_CREAT | O_CLOEXEC | O_NONBLOCK | O_NOFOLLOW, 0600);
    uint8_t bytes[FILE_LEN];
    bool written;

    if (fd < 0) {
        return false;
    }
    kl_put_be64(bytes, MAGIC);
    for (size_t i = 0; i < KL_COVERAGE_VALUES; i++) {
        kl_put_be64(bytes + 8 * (1 + i), c->values[i]);
    }
    kl_put_be64(bytes + HASH_AT, kl_hash(KL_HASH_START, bytes, HASH_AT));
    written = write(fd, bytes, FILE_LEN) == FILE_LEN;
    return close(fd) == 0 && written;
}

/* ---- the state of the run ---- */

static uint64_t boot_id(void)
{
    const int fd = open("/proc/sys/kernel/random/boot_id", O_RDONLY | O_CLOEXEC);
    char text[64];
    const ssize_t n = fd < 0 ? 0 : read(fd, text, sizeof text);

    if (fd >= 0) {
        (void)close(fd);
    }
    return n <= 0 ? UNKNOWN_BOOT : kl_hash(KL_HASH_START, text, (size_t)n) + UINT64_C(1);
}

static void write_run(const struct kl_coverage *c, uint64_t boot, uint64_t state, bool sync)
{
    const int fd =
        c->path == NULL ? -1 : open(c->path, O_WRONLY | O_CLOEXEC | O_NONBLOCK | O_NOFOLLOW);
    uint8_t bytes[RUN_LEN];

    if (fd < 0) {
        return;
    }
    kl_put_be64(bytes, boot);
    kl_put_be64(bytes + 8, state);
    if (pwrite(fd, bytes, RUN_LEN, FILE_LEN) == RUN_LEN && sync) {
        (void)fdatasync(fd);
    }
    (void)close(fd);
}

void kl_coverage_save_run(const struct kl_coverage *c, unsigned flags, bool sync)
{
    write_run(c, c->boot_id, flags, sync);
}

void kl_coverage_end_run(const struct kl_coverage *c, unsigned flags, uint64_t last_ms)
{
    write_run(c, 0, last_ms << 8 | flags, false);
}

unsigned kl_coverage_last_run(const struct kl_coverage *c)
{
    const int fd = c->path == NULL ? -1 : open(c->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    uint8_t bytes[RUN_LEN];
    const bool known = fd >= 0 && pread(fd, bytes, RUN_LEN, FILE_LEN) == RUN_LEN;
    uint64_t boot;
    unsigned flags;

    if (fd >= 0) {
        (void)close(fd);
    }
    if (!known) {
        return 0;
    }
    boot = kl_get_be64(bytes);
    flags = bytes[RUN_LEN - 1];
    if (boot == 0) {
        return kl_trail_last_ms(c->trail) > kl_get_be64(bytes + 8) >> 8
                   ? flags | KL_RUN_EARLIER_COPIES
                   : flags;
    }
    return boot == c->boot_id && boot != UNKNOWN_BOOT
               ? flags
               : flags | KL_RUN_RECENT_RECORDS | KL_RUN_RECENT_COPIES;
}

/* ---- updates ---- */

static void note_missing(struct kl_coverage *c, uint64_t from_ms, uint64_t until_ms)
{
    const uint64_t earlier_ms = c->values[KL_COVERAGE_MISSING_FROM];

    kl_coverage_set(c, KL_COVERAGE_MISSING_FROM,
                    earlier_ms != 0 && earlier_ms < from_ms ? earlier_ms : from_ms);
    kl_coverage_set(c, KL_COVERAGE_MISSING_UNTIL, until_ms);
}

static void note_files(struct kl_coverage *c, const struct kl_trail_files *files)
{
    const uint64_t newest_ms = c->values[KL_COVERAGE_NEWEST];
    size_t newer = 0;
    bool kept = false;

    c->oldest_ms = files->n == 0 ? 0 : files->list[files->n - 1].first_ms;
    if (files->n == 0) {
        return;
    }
    if (c->values[KL_COVERAGE_FIRST] == 0) {
        /* Once the last name is in use, a rotation may have deleted a file unobserved. */
        const bool full = files->list[files->n - 1].age == c->trail->files_max;
        const bool inherited = !c->started && c->oldest_ms < c->values[KL_COVERAGE_BEGAN];

        kl_coverage_set(c, KL_COVERAGE_FIRST,
                        full && (inherited || c->trail->rotations != 0) ? UNKNOWN_MS
                                                                        : c->oldest_ms);
        if (inherited) {
            kl_coverage_set(c, KL_COVERAGE_BEGAN, c->oldest_ms);
        }
    }
    for (size_t i = 0; i < files->n; i++) {
        newer += files->list[i].first_ms > newest_ms;
        kept = kept || files->list[i].first_ms == newest_ms;
    }
    /* The file that was the newest has vanished, although an older one remains. */
    if (!kept && newer < files->n) {
        note_missing(c, newest_ms, newer == 0 ? wall_ms() : files->list[newer - 1].first_ms);
    }
    kl_coverage_set(c, KL_COVERAGE_NEWEST, files->list[0].first_ms);
}

struct listing {
    const struct kl_trail *trail;
    const struct kl_trail_files *files;
    struct kl_audit_search *search;
    bool start_is_reported; /* A gap already covers the time before the oldest readable file. */
};

/* Reports a rotated file that the search does not read, because another program has compressed or
 * renamed it. The time of its last write places it among the readable files. */
static void report_unread(void *arg, const char *path, const char *suffix)
{
    const struct listing *l = arg;
    const struct kl_trail_file *list = l->files->list;
    uint64_t age, changed_ms;
    struct stat s;
    size_t i = 0;

    if (suffix == NULL ||
        (suffix[0] == '.' && kl_number_parse(suffix + 1, 1, l->trail->files_max, &age) == KL_OK) ||
        stat(path, &s) != 0 || s.st_size == 0) {
        return;
    }
    changed_ms = (uint64_t)s.st_mtim.tv_sec * 1000 + (uint64_t)s.st_mtim.tv_nsec / 1000000;
    while (i < l->files->n && list[i].changed_ms >= changed_ms) {
        i++;
    }
    if (i < l->files->n) {
        kl_audit_add_gap(l->search, KL_GAP_FILE_MISSING, list[i].first_ms,
                         i == 0 ? changed_ms : list[i - 1].first_ms);
    } else if (!l->start_is_reported) {
        kl_audit_add_gap(l->search, KL_GAP_ROTATED, 0, i == 0 ? 0 : list[i - 1].first_ms);
    }
}

static void report(struct kl_coverage *c, const struct kl_trail_files *files, bool losing,
                   struct kl_audit_search *s)
{
    const uint64_t first_ms = c->values[KL_COVERAGE_FIRST];
    const uint64_t missing_ms = c->values[KL_COVERAGE_MISSING_FROM];
    const uint64_t began_ms = c->values[KL_COVERAGE_BEGAN];
    const bool rotated = first_ms != 0 && (files->n == 0 || c->oldest_ms > first_ms);

    if (s->replacements > c->values[KL_COVERAGE_CARRIED]) {
        kl_audit_add_gap(s, KL_GAP_REPLACED, 0, began_ms);
    }
    if (rotated) {
        kl_audit_add_gap(s, KL_GAP_ROTATED, first_ms == UNKNOWN_MS ? 0 : first_ms, c->oldest_ms);
    }
    if (missing_ms != 0) {
        kl_audit_add_gap(s, KL_GAP_FILE_MISSING, missing_ms == UNKNOWN_MS ? 0 : missing_ms,
                         c->values[KL_COVERAGE_MISSING_UNTIL]);
    }
    for (size_t i = 0; i < files->n; i++) {
        const struct kl_trail_file *file = &files->list[i];

        if (file->after_hole) {
            kl_audit_add_gap(s, KL_GAP_FILE_MISSING, file->first_ms,
                             i == 0 ? 0 : file[-1].first_ms);
        }
    }
    /* In a directory that cannot be listed, the other checks still notice most rotations. */
    (void)kl_rotated_each(c->trail->path, report_unread,
                          &(struct listing){c->trail, files, s, rotated});
    if (losing) {
        kl_audit_add_gap(s, KL_GAP_DROPPED, files->n == 0 ? 0 : files->list[0].first_ms, 0);
    }
}

enum kl_status kl_coverage_update(struct kl_coverage *c, bool losing, struct kl_audit_search *s)
{
    struct kl_trail_files files = {.n = 0};
    enum kl_status st;

    (void)pthread_mutex_lock(&c->lock);
    st = c->trail == NULL ? KL_NOT_FOUND : kl_trail_list(c->trail, &files);
    if (st == KL_OK) {
        note_files(c, &files);
    }
    if (st == KL_OK && s != NULL) {
        report(c, &files, losing, s);
    }
    if (atomic_exchange(&c->unsaved, false) && c->path != NULL && !save(c)) {
        c->unsaved = true;
    }
    (void)pthread_mutex_unlock(&c->lock);
    return st;
}

enum kl_status kl_coverage_init(struct kl_coverage *c, struct kl_trail *trail,
                                const struct kl_audit_options *o)
{
    bool known;

    c->trail = trail;
    c->boot_id = boot_id();
    if (o->coverage_path != NULL) {
        c->path = kl_strdup(o->coverage_path);
        if (c->path == NULL) {
            return KL_NO_MEMORY;
        }
    }
    known = load(c);
    if (!known) {
        kl_coverage_set(c, KL_COVERAGE_BEGAN, wall_ms());
    } else if (c->values[KL_COVERAGE_DIRECTORY] != o->directory_id) {
        kl_coverage_set(c, KL_COVERAGE_CARRIED, c->values[KL_COVERAGE_CARRIED] + 1);
    }
    kl_coverage_set(c, KL_COVERAGE_DIRECTORY, o->directory_id);
    if (trail == NULL) {
        note_missing(c, known ? wall_ms() : UNKNOWN_MS, 0);
    } else if (!known && o->file_was_missing) {
        note_missing(c, UNKNOWN_MS, wall_ms());
    } else if (c->values[KL_COVERAGE_MISSING_UNTIL] == 0) {
        kl_coverage_set(c, KL_COVERAGE_MISSING_UNTIL, wall_ms());
    }
    (void)kl_coverage_update(c, false, NULL);
    c->started = true;
    return KL_OK;
}

uint64_t kl_coverage_removed(struct kl_coverage *c, uint64_t node_id)
{
    for (size_t i = KL_COVERAGE_REMOVED; i < KL_COVERAGE_VALUES; i += 2) {
        uint64_t id = 0, time_ms = 0;

        if (atomic_compare_exchange_strong(&c->values[i], &id, node_id) || id == node_id) {
            if (atomic_compare_exchange_strong(&c->values[i + 1], &time_ms, wall_ms())) {
                c->unsaved = true;
            }
            return c->values[i + 1];
        }
    }
    return 0;
}
