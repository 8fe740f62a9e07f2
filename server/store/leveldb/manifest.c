/* Parses, appends to, compacts and scrubs LevelDB's manifest. */
#include "server/store/leveldb/manifest.h"

#include "server/store/leveldb/files.h"
#include "server/store/leveldb/log.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { KEY_TRAILER = 8, LEVELS_MAX = 8 };

bool kl_edit_take(struct kl_bytes *edit, struct kl_edit_field *out)
{
    static const struct {
        unsigned numbers, texts;
    } shapes[] = {
        [KL_EDIT_COMPARATOR] = {0, 1},      [KL_EDIT_LOG_NUMBER] = {1, 0},
        [KL_EDIT_NEXT_FILE] = {1, 0},       [KL_EDIT_LAST_SEQUENCE] = {1, 0},
        [KL_EDIT_COMPACT_POINTER] = {1, 1}, [KL_EDIT_DELETED_FILE] = {2, 0},
        [KL_EDIT_NEW_FILE] = {3, 2},        [KL_EDIT_PREV_LOG_NUMBER] = {1, 0},
    };
    uint64_t tag = 0;

    if (!kl_leveldb_take_varint(edit, &tag) || tag >= sizeof shapes / sizeof shapes[0] ||
        shapes[tag].numbers + shapes[tag].texts == 0) {
        return false;
    }
    *out = (struct kl_edit_field){.tag = (enum kl_edit_tag)tag};
    for (unsigned i = 0; i < shapes[tag].numbers; i++) {
        if (!kl_leveldb_take_varint(edit, &out->numbers[i])) {
            return false;
        }
    }
    for (unsigned i = 0; i < shapes[tag].texts; i++) {
        uint64_t len = 0;

        if (!kl_leveldb_take_varint(edit, &len) || len > edit->len) {
            return false;
        }
        out->texts[i] = kl_bytes_of(edit->ptr, (size_t)len);
        *edit = kl_bytes_of(edit->ptr + len, edit->len - (size_t)len);
    }
    return true;
}

void kl_manifest_init(struct kl_manifest *m, const char *dir)
{
    *m = (struct kl_manifest){.dir = dir};
    (void)pthread_mutex_init(&m->lock, NULL);
}

void kl_manifest_done(struct kl_manifest *m)
{
    (void)pthread_mutex_destroy(&m->lock);
}

void kl_manifest_freeze(struct kl_manifest *m, bool frozen)
{
    (void)pthread_mutex_lock(&m->lock);
    m->frozen = frozen;
    (void)pthread_mutex_unlock(&m->lock);
}

/* ---- keys that are split between tables ---- */

static struct kl_bytes user_key(struct kl_bytes key)
{
    return kl_bytes_of(key.ptr, key.len < KEY_TRAILER ? 0 : key.len - KEY_TRAILER);
}

/* Finds keys that span two adjacent tables. The first edit lists the tables by level, in key order.
 * Level 0 is skipped, because its overlapping tables are always compacted together. */
static void find_splits(struct kl_bytes edit, struct kl_batch *keys)
{
    struct kl_edit_field former = {.numbers = {0}};
    struct kl_edit_field f;

    while (kl_edit_take(&edit, &f)) {
        if (f.tag != KL_EDIT_NEW_FILE) {
            continue;
        }
        if (f.numbers[0] != 0 && f.numbers[0] == former.numbers[0] &&
            kl_bytes_eq(user_key(former.texts[1]), user_key(f.texts[0]))) {
            kl_batch_del(keys, user_key(f.texts[0]));
        }
        former = f;
    }
}

enum kl_status kl_manifest_split_keys(struct kl_manifest *m, struct kl_batch *keys)
{
    struct kl_buf file = KL_BUF(0);
    struct kl_leveldb_log log;
    enum kl_status st;

    (void)pthread_mutex_lock(&m->lock);
    st = kl_leveldb_load(m->dir, m->name, &file);
    (void)pthread_mutex_unlock(&m->lock);
    kl_leveldb_log_init(&log, kl_buf_bytes(&file));
    st = st == KL_OK ? kl_leveldb_log_next(&log) : st;
    if (st == KL_OK) {
        find_splits(log.record, keys);
        st = kl_batch_status(keys);
    }
    kl_leveldb_log_done(&log);
    kl_buf_wipe(&file);
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

/*
 * Scrubbing zeroes obsolete keys in place. This is safe: the keys of a table that a later edit
 * deletes have no effect, and a compact pointer only says where the next compaction begins.
 */

static uint64_t table_id(const struct kl_edit_field *f)
{
    return f->numbers[1] * LEVELS_MAX + f->numbers[0];
}

static int by_id(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a;
    const uint64_t y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

/* Fills `ids` with the sorted table_id() of each table that an edit deletes. */
static enum kl_status list_deleted(struct kl_leveldb_log *log, struct kl_buf *ids)
{
    enum kl_status st = KL_OK;

    while (st == KL_OK && (st = kl_leveldb_log_next(log)) == KL_OK) {
        struct kl_bytes edit = log->record;
        struct kl_edit_field f;

        while (st == KL_OK && kl_edit_take(&edit, &f)) {
            const uint64_t id = table_id(&f);

            st = f.tag == KL_EDIT_DELETED_FILE ? kl_buf_put(ids, &id, sizeof id) : KL_OK;
        }
    }
    if (ids->len != 0) {
        qsort(ids->ptr, ids->len / sizeof(uint64_t), sizeof(uint64_t), by_id);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static bool is_deleted(const struct kl_buf *deleted, const struct kl_edit_field *f)
{
    const uint64_t id = table_id(f);

    return deleted->len != 0 &&
           bsearch(&id, deleted->ptr, deleted->len / sizeof id, sizeof id, by_id) != NULL;
}

/* Returns true if an edit deletes the table and its file is gone too. If the file remained, damage
 * to that edit would bring the table back with zeroed keys. */
static bool is_gone(const char *dir, const struct kl_buf *deleted, const struct kl_edit_field *f)
{
    char path[PATH_MAX];

    return is_deleted(deleted, f) &&
           snprintf(path, sizeof path, "%s/%06llu.ldb", dir, (unsigned long long)f->numbers[1]) <
               (int)sizeof path &&
           access(path, F_OK) != 0 && errno == ENOENT;
}

static bool is_zeros(struct kl_bytes text)
{
    return text.len == 0 || (text.ptr[0] == 0 && memcmp(text.ptr, text.ptr + 1, text.len - 1) == 0);
}

/* Zeroes the obsolete keys in an edit. Returns true if it changed anything. */
static bool scrub_edit(const char *dir, const struct kl_buf *deleted, struct kl_buf *edit)
{
    struct kl_bytes rest = kl_buf_bytes(edit);
    struct kl_edit_field f;
    bool changed = false;

    while (kl_edit_take(&rest, &f)) {
        if (is_zeros(f.texts[0]) && is_zeros(f.texts[1])) {
            continue;
        }
        if (f.tag == KL_EDIT_COMPACT_POINTER ||
            (f.tag == KL_EDIT_NEW_FILE && is_gone(dir, deleted, &f))) {
            for (size_t i = 0; i < 2 && f.texts[i].ptr != NULL; i++) {
                memset(edit->ptr + (f.texts[i].ptr - edit->ptr), 0, f.texts[i].len);
            }
            changed = true;
        }
    }
    return changed;
}

static enum kl_status scrub_file(const char *dir, struct kl_buf *file, bool *changed)
{
    struct kl_buf deleted = KL_BUF(SIZE_MAX / 2);
    struct kl_buf edit = KL_BUF(file->len);
    struct kl_leveldb_log log;
    enum kl_status st;

    kl_leveldb_log_init(&log, kl_buf_bytes(file));
    st = list_deleted(&log, &deleted);
    log.pos = 0;
    while (st == KL_OK) {
        const size_t at = log.pos;

        kl_buf_clear(&edit);
        st = kl_leveldb_log_next(&log);
        st = st == KL_OK ? kl_buf_put(&edit, log.record.ptr, log.record.len) : st;
        if (st == KL_OK && scrub_edit(dir, &deleted, &edit)) {
            kl_leveldb_log_replace(&log, file->ptr, at, kl_buf_bytes(&edit));
            *changed = true;
        }
    }
    kl_leveldb_log_done(&log);
    kl_buf_wipe(&deleted);
    kl_buf_wipe(&edit);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_manifest_scrub(struct kl_manifest *m)
{
    struct kl_buf file = KL_BUF(0);
    bool changed = false;
    enum kl_status st;

    (void)pthread_mutex_lock(&m->lock);
    st = kl_leveldb_load(m->dir, m->name, &file);
    st = st == KL_OK ? scrub_file(m->dir, &file, &changed) : st;
    if (st == KL_OK && changed) {
        st = kl_leveldb_replace(m->dir, m->name, kl_buf_bytes(&file));
    }
    (void)pthread_mutex_unlock(&m->lock);
    kl_buf_wipe(&file);
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

/*
 * LevelDB starts a new manifest only when it is opened, so the file is compacted here into two
 * edits. The first has the log and the sequence number of the opening, which repair.c needs. The
 * second has the existing tables and the newest counters. It alone has the next file number, so a
 * manifest that has lost it counts as damaged, and not as that of an empty store.
 */
struct summary {
    struct kl_buf deleted; /* from list_deleted() */
    struct kl_buf opening, current;
    struct kl_buf newest[KL_EDIT_PREV_LOG_NUMBER + 1]; /* the last field with each tag */
};

static enum kl_status put_newest(const struct summary *s, enum kl_edit_tag tag, struct kl_buf *edit)
{
    return kl_buf_put(edit, s->newest[tag].ptr, s->newest[tag].len);
}

static enum kl_status summarize_edit(struct summary *s, struct kl_bytes edit)
{
    enum kl_status st = KL_OK;

    while (st == KL_OK && edit.len != 0) {
        const uint8_t *start = edit.ptr;
        struct kl_edit_field f;

        if (!kl_edit_take(&edit, &f)) {
            return KL_CORRUPT;
        }
        kl_buf_clear(&s->newest[f.tag]);
        st = kl_buf_put(&s->newest[f.tag], start, (size_t)(edit.ptr - start));
        if (st == KL_OK && f.tag == KL_EDIT_NEW_FILE && !is_deleted(&s->deleted, &f)) {
            st = put_newest(s, f.tag, &s->current);
        }
    }
    if (st == KL_OK && s->opening.len == 0 && s->newest[KL_EDIT_LOG_NUMBER].len != 0) {
        st = put_newest(s, KL_EDIT_COMPARATOR, &s->opening);
        st = st == KL_OK ? put_newest(s, KL_EDIT_LOG_NUMBER, &s->opening) : st;
        st = st == KL_OK ? put_newest(s, KL_EDIT_LAST_SEQUENCE, &s->opening) : st;
    }
    return st;
}

/* Returns KL_CORRUPT unless every byte of the file belongs to a valid edit. */
static enum kl_status summarize(struct kl_leveldb_log *log, struct summary *s)
{
    static const enum kl_edit_tag counters[] = {KL_EDIT_LOG_NUMBER, KL_EDIT_PREV_LOG_NUMBER,
                                                KL_EDIT_NEXT_FILE, KL_EDIT_LAST_SEQUENCE};
    enum kl_status st = list_deleted(log, &s->deleted);

    log->pos = 0;
    while (st == KL_OK && log->pos < log->file.len) {
        st = kl_leveldb_log_next(log);
        st = st == KL_OK ? summarize_edit(s, log->record) : st;
    }
    for (size_t i = 0; st == KL_OK && i < sizeof counters / sizeof counters[0]; i++) {
        st = put_newest(s, counters[i], &s->current);
    }
    return st == KL_NOT_FOUND || s->opening.len == 0 ? KL_CORRUPT : st;
}

/* After a failure the manifest stays valid, and only keeps growing until the next attempt. */
static enum kl_status compact(const struct kl_manifest *m)
{
    const struct kl_buf empty = KL_BUF(SIZE_MAX / 2);
    struct summary s = {.deleted = empty, .opening = empty, .current = empty};
    struct kl_buf file = KL_BUF(0);
    struct kl_buf shorter = empty;
    struct kl_leveldb_log log;
    enum kl_status st = kl_leveldb_load(m->dir, m->name, &file);

    for (size_t i = 0; i <= KL_EDIT_PREV_LOG_NUMBER; i++) {
        s.newest[i] = empty;
    }
    kl_leveldb_log_init(&log, kl_buf_bytes(&file));
    st = st == KL_OK ? summarize(&log, &s) : st;
    st = st == KL_OK ? kl_leveldb_log_put(&log, kl_buf_bytes(&s.opening), 0, &shorter) : st;
    st = st == KL_OK ? kl_leveldb_log_put(&log, kl_buf_bytes(&s.current), 0, &shorter) : st;
    st = st == KL_OK ? kl_leveldb_replace(m->dir, m->name, kl_buf_bytes(&shorter)) : st;
    kl_leveldb_log_done(&log);
    for (size_t i = 0; i <= KL_EDIT_PREV_LOG_NUMBER; i++) {
        kl_buf_wipe(&s.newest[i]);
    }
    kl_buf_wipe(&s.deleted);
    kl_buf_wipe(&s.opening);
    kl_buf_wipe(&s.current);
    kl_buf_wipe(&shorter);
    kl_buf_wipe(&file);
    return st;
}

/* ---- appending ---- */

/* Compacts the file if that is due, and stores its size. Returns an errno or 0. */
static int prepare_append(struct kl_manifest *m, const char *path, uint64_t *size)
{
    struct stat s;

    if (stat(path, &s) != 0) {
        return errno;
    }
    if ((uint64_t)s.st_size > 2 * m->compacted_size + KL_MANIFEST_SLACK) {
        const enum kl_status st = compact(m);

        if (stat(path, &s) != 0) {
            return errno;
        }
        /* After a failure, such as a full disk, the next attempt waits only for the slack. */
        m->compacted_size = (uint64_t)s.st_size / (st == KL_OK ? 1 : 2);
    }
    *size = (uint64_t)s.st_size;
    return 0;
}

/* Appends records that were fragmented for `offset` to a file of `size` bytes. */
static int append_at(const struct kl_manifest *m, uint64_t size, uint64_t offset,
                     struct kl_bytes bytes)
{
    struct kl_buf moved = KL_BUF(SIZE_MAX / 2);
    struct kl_leveldb_log log;
    enum kl_status st = KL_OK;
    int error;

    if (size == offset) {
        return kl_leveldb_append(m->dir, m->name, bytes);
    }
    kl_leveldb_log_init(&log, bytes);
    log.origin = offset;
    while (st == KL_OK && log.pos < bytes.len) {
        st = kl_leveldb_log_next(&log);
        st = st == KL_OK ? kl_leveldb_log_put(&log, log.record, size, &moved) : st;
    }
    error = st == KL_OK          ? kl_leveldb_append(m->dir, m->name, kl_buf_bytes(&moved))
            : st == KL_NO_MEMORY ? ENOMEM
                                 : EINVAL;
    kl_leveldb_log_done(&log);
    kl_buf_wipe(&moved);
    return error;
}

int kl_manifest_append(struct kl_manifest *m, const char *path, uint64_t offset,
                       struct kl_bytes bytes)
{
    const char *slash = strrchr(path, '/');
    uint64_t size = 0;
    int error = EROFS;

    (void)pthread_mutex_lock(&m->lock);
    if (!m->frozen) {
        (void)snprintf(m->name, sizeof m->name, "%s", slash == NULL ? path : slash + 1);
        m->compacted_size = offset == 0 ? bytes.len : m->compacted_size;
        error = prepare_append(m, path, &size);
        error = error == 0 ? append_at(m, size, offset, bytes) : error;
    }
    (void)pthread_mutex_unlock(&m->lock);
    return error;
}
