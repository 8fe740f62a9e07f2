/*
 * Completes the files of a chain in the spool, and uploads them in order. Each file takes as much of the
 * waiting bases as the destination accepts in a few seconds, so that they hardly delay the entries.
 */
#include "client/cli/archive/spool.h"
#include "client/cli/util/util.h"
#include "common/archive/timeline.h"
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum {
    POLL_US = 200000,
    RETRY_US = 3000000,
    STORE_US = 10000000,
    QUIET_STORE_US = 900000000, /* Marks alone prove that nothing was written. */
    FILE_BYTES = 8 << 20,
    CHUNKS_MIN = 64 << 10,
    CHUNKS_FIRST = 128 << 10,
    CHUNKS_MAX = 64 << 20,
    UPLOAD_US = 4000000, /* The time that a file with chunks should take. */
    /* Each new name may leave a part of a file behind, so only the first few follow without a pause. */
    QUICK_ATTEMPTS = 3,
    NEW_NAME_US = 20000000,
};

struct writer {
    struct kl_cli_chain *chain;
    uint64_t chunks_max; /* The bytes of bases that the next file may take. */
    uint64_t chunks;     /* Those that the last one has taken. */
    uint64_t stored_us, said_us;
};

/* ---- uploads ---- */

static void note_upload(struct writer *w, bool ok, const struct kl_why *why)
{
    struct kl_cli_chain *c = w->chain;
    struct kl_why full;

    if (!ok && !atomic_load(&c->discarded)) {
        (void)kl_explain(&full, "cannot write to the destination: %s", why->text);
        kl_cli_archive_retrying(c->archiver->cli, &w->said_us, &full);
    } else if (ok && w->said_us != 0) {
        w->said_us = 0;
        kl_cli_archive_log(c->archiver->cli, KL_CLI_ARCHIVE_NOTE, "the destination works again");
    }
    kl_cli_chain_lock(c);
    if (ok || c->state.failing_us == 0) {
        c->state.failing_us = ok ? 0 : kl_os_monotonic_us();
    }
    kl_cli_chain_unlock(c);
}

/* Gives a partly stored file another name, because the destination may not let it be overwritten. Only
 * a new chain gives the base one. *named_us is the time at which the file got its present name. */
static void rename_damaged(struct kl_cli_chain *c, struct kl_archive_expected *file,
                           uint64_t *named_us, const struct kl_why *damage)
{
    const bool is_overdue = kl_os_monotonic_us() - *named_us >= NEW_NAME_US;
    struct kl_why ignored; /* After a crash, the file is only uploaded once more. */

    if (strcmp(file->name.text, KL_ARCHIVE_BASE_NAME) == 0) {
        if (is_overdue) {
            kl_cli_archiver_abandon(c->archiver, c->state.folder.text, damage);
        }
        return;
    }
    kl_cli_chain_lock(c);
    if (c->last.attempt < QUICK_ATTEMPTS || is_overdue) {
        c->last.attempt++;
        (void)kl_cli_spool_save(c, &ignored);
        *file = kl_archive_expected_file(&c->last);
        *named_us = kl_os_monotonic_us();
    }
    kl_cli_chain_unlock(c);
}

/* Stores a file of the spool, however long that takes, and removes it there. An upload whose answer was
 * lost is not repeated, because a name may be writable only once. Returns false if the chain was
 * discarded first. */
static bool upload(struct writer *w, const char *source, struct kl_archive_expected file,
                   bool tried)
{
    struct kl_cli_chain *c = w->chain;
    const struct kl_cli_archiver *a = c->archiver;
    const char *folder = c->state.folder.text;
    uint64_t named_us = kl_os_monotonic_us();
    struct kl_why why;
    bool ok = false;

    while (!ok) {
        enum kl_archive_file_state found = KL_FILE_MISSING;

        if (!atomic_load(&a->may_write)) {
            if (!kl_cli_chain_rest(c, POLL_US)) {
                return false;
            }
            continue;
        }
        found = tried ? kl_archive_verify_file(a->destination, folder, &file, &why) : found;
        if (found == KL_FILE_DAMAGED) {
            rename_damaged(c, &file, &named_us, &why);
        }
        ok = found == KL_FILE_INTACT ||
             (found != KL_FILE_UNREADABLE &&
              kl_destination_put(a->destination, folder, file.name.text, source, &why));
        tried = true;
        note_upload(w, ok, &why);
        if (!ok && !kl_cli_chain_rest(c, RETRY_US)) {
            return false;
        }
    }
    (void)unlink(source);
    return true;
}

/* Uploads what is complete in the spool. `tried` means that an earlier process may have begun that. */
static bool upload_waiting(struct writer *w, bool tried)
{
    struct kl_cli_chain *c = w->chain;
    const struct kl_cli_spool_path base = kl_cli_spool_base(c, 0);
    const struct kl_cli_spool_path file = kl_cli_spool_file(c, c->last.number);

    if ((access(base.text, F_OK) == 0 &&
         !upload(w, base.text, kl_archive_expected_base(&c->last), tried)) ||
        (access(file.text, F_OK) == 0 &&
         !upload(w, file.text, kl_archive_expected_file(&c->last), tried))) {
        return false;
    }
    kl_cli_chain_lock(c);
    c->state.stored = c->last;
    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        c->groups[id].stored = c->groups[id].filed;
    }
    kl_cli_chain_unlock(c);
    return true;
}

/* ---- completing a file; the lock is held ---- */

static bool has_chunks(const struct kl_cli_chain_group *g)
{
    return g->phase == KL_GROUP_SENDING && g->confirmed && g->base_sent < g->base_bytes;
}

/* Returns true if nothing but its phase keeps the group from counting as restorable again. */
static bool can_resume(const struct kl_cli_chain_group *g)
{
    return g->phase == KL_GROUP_GONE ||
           (g->phase == KL_GROUP_SENDING && g->base_sent == g->base_bytes);
}

/* Returns the time up to which the next file can restore every group. */
static uint64_t shared_until(const struct kl_cli_chain *c)
{
    uint64_t until_ms = UINT64_MAX;

    for (const struct kl_cli_chain_group *g = c->groups; g != c->groups + KL_GROUPS_MAX; g++) {
        const uint64_t ms = g->phase == KL_GROUP_WHOLE ? g->read.head.until_ms : g->covered_ms;

        until_ms = g->phase != KL_GROUP_ABSENT && ms < until_ms ? ms : until_ms;
    }
    return until_ms;
}

static bool add_chunk(struct writer *w, uint32_t id, struct kl_why *why)
{
    struct kl_cli_chain *c = w->chain;
    struct kl_cli_chain_group *g = &c->groups[id];
    const uint64_t left = g->base_bytes - g->base_sent;
    const uint64_t room =
        w->chunks_max < KL_ARCHIVE_CONTENT_MAX ? w->chunks_max : KL_ARCHIVE_CONTENT_MAX;
    const size_t len = (size_t)(left < room ? left : room);
    struct kl_archive_record chunk = {.kind = KL_ARCHIVE_CHUNK,
                                      .group = id,
                                      .offset = g->base_sent,
                                      .base_bytes = g->base_bytes,
                                      .content.len = len};
    uint8_t *bytes = kl_cli_must(kl_malloc(KL_ARCHIVE_RECORD_HEAD + len));
    const int fd = open(kl_cli_spool_base(c, id).text, O_RDONLY | O_CLOEXEC);
    bool ok = fd >= 0 &&
              pread(fd, bytes + KL_ARCHIVE_RECORD_HEAD, len, (off_t)g->base_sent) == (ssize_t)len;

    memcpy(chunk.base, g->read.head.chain, KL_ID_LEN);
    kl_archive_record_write(&chunk, bytes);
    if (!ok) {
        (void)kl_cli_spool_failed(why);
        kl_cli_chain_needs_base(c, id);
    } else if ((ok = kl_cli_spool_append(c, kl_bytes_of(bytes, KL_ARCHIVE_RECORD_HEAD + len),
                                         why))) {
        g->base_sent += len;
        w->chunks += len;
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    kl_free(bytes);
    return ok;
}

/* The smallest base goes first, so that most groups are protected soon. */
static bool add_chunks(struct writer *w, struct kl_why *why)
{
    const struct kl_cli_chain_group *groups = w->chain->groups;

    while (w->chunks < w->chunks_max) {
        uint32_t next = 0;

        for (uint32_t id = 1; id < KL_GROUPS_MAX; id++) {
            if (has_chunks(&groups[id]) &&
                (next == 0 || groups[id].base_bytes < groups[next].base_bytes)) {
                next = id;
            }
        }
        if (next == 0) {
            break;
        }
        if (!add_chunk(w, next, why)) {
            return false;
        }
    }
    return true;
}

/* Starts a new period after a group's gap. A file names only one period, so this waits until an earlier
 * file has named the end of the previous one. */
static void resume_groups(struct kl_cli_chain *c)
{
    const uint64_t until_ms = shared_until(c);

    if (until_ms > c->last.until_ms && until_ms >= c->from_ms) {
        return;
    }
    for (uint32_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct kl_cli_chain_group *g = &c->groups[id];

        if (can_resume(g)) {
            c->from_ms = g->resumes_ms > c->from_ms ? g->resumes_ms : c->from_ms;
            g->phase = g->phase == KL_GROUP_GONE ? KL_GROUP_ABSENT : KL_GROUP_WHOLE;
            (void)unlink(kl_cli_spool_base(c, id).text);
        }
    }
}

static bool add_marks(struct kl_cli_chain *c, struct kl_why *why)
{
    struct kl_buf marks = KL_BUF(SIZE_MAX);
    bool ok;

    for (uint32_t id = KL_GROUPS_MAX; id-- > 0;) {
        const struct kl_cli_chain_group *g = &c->groups[id];

        if (g->phase == KL_GROUP_WHOLE) {
            kl_cli_add(&marks, g->read.bytes, sizeof g->read.bytes);
        } else if (g->phase != KL_GROUP_ABSENT && g->phase != KL_GROUP_GONE) {
            kl_cli_add_record(&marks,
                              &(struct kl_archive_record){.kind = KL_ARCHIVE_AWAITED, .group = id});
        }
    }
    ok = kl_cli_spool_append(c, kl_buf_bytes(&marks), why);
    kl_buf_wipe(&marks);
    return ok;
}

static bool describe_file(const struct kl_cli_chain *c, struct kl_archive_file *file,
                          struct kl_why *why)
{
    const int fd = open(kl_cli_spool_file(c, c->last.number + 1).text, O_RDONLY | O_CLOEXEC);
    bool ok;

    *file = (struct kl_archive_file){.number = c->last.number + 1,
                                     .until_ms = shared_until(c),
                                     .cluster_ms = c->groups[0].read.head.cluster_ms,
                                     .base_bytes = c->last.base_bytes,
                                     .from_ms = c->from_ms,
                                     .newest_ms = c->groups[0].read.head.until_ms,
                                     .base_sum = c->last.base_sum,
                                     .previous_ms = c->last.cluster_ms};
    ok = (fd >= 0 && kl_archive_checksum(fd, &file->bytes, &file->sum)) || kl_cli_spool_failed(why);
    if (fd >= 0) {
        (void)close(fd);
    }
    return ok;
}

/* Makes the pending file c->last. After a failure it stays pending, and is still valid. */
static bool complete_file(struct writer *w, struct kl_why *why)
{
    struct kl_cli_chain *c = w->chain;
    const struct kl_archive_file before = c->last;
    struct kl_archive_file file;

    if (!add_chunks(w, why)) {
        return false;
    }
    resume_groups(c);
    if (!add_marks(c, why) || !describe_file(c, &file, why)) {
        return false;
    }
    c->last = file;
    c->pending_bytes = 0;
    if (!kl_cli_spool_save(c, why)) {
        c->last = before;
        c->pending_bytes = file.bytes;
        return false;
    }
    /* The spool has the previous marks until its next update, which only understates the progress. */
    for (struct kl_cli_chain_group *g = c->groups; g != c->groups + KL_GROUPS_MAX; g++) {
        g->filed = g->phase == KL_GROUP_WHOLE ? g->read : g->filed;
    }
    /* A restore asks for a decision until a later file shows that the lagging group has caught up. */
    if (file.until_ms + KL_ARCHIVE_LAGGING_MS / 3 < file.newest_ms) {
        c->written_ms = file.newest_ms > c->written_ms ? file.newest_ms : c->written_ms;
    }
    return true;
}

/* ---- deciding when ---- */

static bool has_bases(const struct kl_cli_chain *c)
{
    for (const struct kl_cli_chain_group *g = c->groups; g != c->groups + KL_GROUPS_MAX; g++) {
        if (has_chunks(g) || can_resume(g)) {
            return true;
        }
    }
    return false;
}

static bool has_news(const struct kl_cli_chain *c)
{
    return c->pending_bytes != 0 || has_bases(c) || shared_until(c) > c->last.until_ms ||
           c->groups[0].read.head.until_ms > c->last.newest_ms;
}

/* Returns true while a small base is about to arrive, which would need a file of its own. */
static bool expects_base(const struct kl_cli_chain *c)
{
    for (const struct kl_cli_chain_group *g = c->groups; g != c->groups + KL_GROUPS_MAX; g++) {
        if (g->failed_us == 0 &&
            (g->phase == KL_GROUP_NEEDS_BASE || g->phase == KL_GROUP_CAPTURED ||
             (g->phase == KL_GROUP_SENDING && !g->confirmed))) {
            return true;
        }
    }
    return false;
}

/* Returns true if a group lags, and the last file does not show it. A restore would then go back to
 * that group's time without asking. */
static bool hides_lag(const struct kl_cli_chain *c)
{
    return c->last.newest_ms < c->last.until_ms + KL_ARCHIVE_LAGGING_MS &&
           c->groups[0].read.head.until_ms >= shared_until(c) + KL_ARCHIVE_LAGGING_MS;
}

static bool is_due(const struct writer *w, bool is_first)
{
    const struct kl_cli_chain *c = w->chain;
    const uint64_t waited_us = kl_os_monotonic_us() - w->stored_us;
    /* A stored write can be restored without a decision only when every group has a later mark. */
    const bool lacks_marks = c->last.until_ms <= c->written_ms || c->last.until_ms < c->from_ms;
    const bool has_writes =
        c->pending_bytes != 0 || (lacks_marks && shared_until(c) > c->last.until_ms);

    if (!has_news(c) || (!c->has_read && !c->state.ended && c->pending_bytes == 0)) {
        return false;
    }
    if (c->state.ended || c->flushing || c->pending_bytes >= FILE_BYTES ||
        (lacks_marks && hides_lag(c))) {
        return true;
    }
    if (is_first || has_bases(c)) {
        return (c->has_read && !expects_base(c)) || w->chunks >= w->chunks_max / 4 ||
               waited_us >= UPLOAD_US;
    }
    return waited_us >= (has_writes ? STORE_US : QUIET_STORE_US);
}

static void adapt_chunks(struct writer *w, uint64_t took_us)
{
    const uint64_t fitting = w->chunks * UPLOAD_US / (took_us + 1);

    if (w->chunks < w->chunks_max) {
        w->chunks_max = CHUNKS_FIRST; /* The link may be slower when the next base comes. */
        return;
    }
    w->chunks_max = fitting > 8 * w->chunks_max ? 8 * w->chunks_max : fitting;
    w->chunks_max = w->chunks_max > CHUNKS_MAX ? CHUNKS_MAX : w->chunks_max;
    w->chunks_max = w->chunks_max < CHUNKS_MIN ? CHUNKS_MIN : w->chunks_max;
}

/* Waits for the next file, and completes it. Returns false if there will be none. */
static bool next_file(struct writer *w, bool is_first)
{
    struct kl_cli_chain *c = w->chain;
    struct kl_why why;
    bool ok = false;

    kl_cli_chain_lock(c);
    while (!ok && !atomic_load(&c->discarded) && (!c->state.ended || has_news(c))) {
        const bool due = is_due(w, is_first);
        const struct timespec until = kl_os_deadline(due ? RETRY_US : POLL_US);

        w->chunks = due ? 0 : w->chunks;
        ok = due && complete_file(w, &why);
        if (due && !ok) {
            kl_cli_archive_retrying(c->archiver->cli, &w->said_us, &why);
        }
        while (!ok && kl_cli_chain_wait(c, &until) && due) {
        }
    }
    c->state.finished = !ok && !atomic_load(&c->discarded);
    kl_cli_chain_unlock(c);
    return ok;
}

void *kl_cli_chain_run_writer(void *chain)
{
    struct kl_cli_chain *c = chain;
    struct writer w = {.chain = c, .chunks_max = CHUNKS_FIRST};
    bool goes_on;

    kl_destination_cancel_on(&c->discarded);
    goes_on = upload_waiting(&w, c->reopened);
    w.stored_us = kl_os_monotonic_us();
    for (bool is_first = true; goes_on && next_file(&w, is_first); is_first = false) {
        w.stored_us = kl_os_monotonic_us();
        goes_on = upload_waiting(&w, false);
        adapt_chunks(&w, kl_os_monotonic_us() - w.stored_us);
    }
    return NULL;
}
