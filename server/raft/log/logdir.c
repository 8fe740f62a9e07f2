/* Checks and repairs a group's Raft log directory before libraft opens it. */
#include "server/raft/log/logdir.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "common/limits.h"
#include "common/os/os.h"
#include "server/raft/log/checksum.h"
#include "server/raft/log/segment.h"
#include "server/raft/snapshot/snapshot.h"
#include "server/runtime/log.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 1200, NAME_LEN = 100, META_LEN = 32, SNAPSHOT_HEAD = 32, CUT_MIN = 16 };

enum kind { CLOSED, OPEN, SNAPSHOT, SNAPSHOT_META, OTHER };

struct file {
    enum kind kind;
    /* The numbers in the file name. CLOSED: first and last index; OPEN: sequence number; SNAPSHOT:
     * term, index, time. */
    uint64_t a, b, c;
    char name[NAME_LEN];
    bool gone;  /* the repair must delete this file */
    size_t cut; /* length to truncate the file to; SIZE_MAX = keep it */
    uint64_t n; /* entries that remain in a truncated closed segment */
};

struct vote {
    bool here, fresh; /* fresh: the file was created but not written before a power failure */
    uint64_t version, term, vote;
};

struct look {
    char dir[PATH_LEN]; /* the log directory */
    char *err;
    size_t err_len;
    struct file *files;
    size_t n, cap;
    struct vote votes[2];
    const struct vote *vote;     /* the current term and vote; NULL = none */
    const struct file *snapshot; /* the newest snapshot */
    /* first closed segment after the gap left by an interrupted truncation */
    const struct file *gap;
    uint64_t last_index, last_term; /* of the last log entry, or else of the snapshot */
    struct kl_logdir_mark mark;     /* the contents of DIR/stored */
    bool marked;
    bool rescue;         /* continue after damage, discarding the damaged part */
    bool hurt, log_hurt; /* damage was found; damage was found in the segments */
};

/* ---- helpers ---- */

static enum kl_status damaged(struct look *l, const char *name, const char *what)
{
    if (!l->hurt) { /* Report only the first damage, which may have caused the rest. */
        (void)snprintf(l->err, l->err_len, "%s%s%s: %s", l->dir, name[0] == 0 ? "" : "/", name,
                       what);
    }
    return KL_CORRUPT;
}

static enum kl_status failed(struct look *l, const char *name)
{
    int code = errno;

    l->hurt = false; /* this error ends the check, so report it instead of earlier damage */
    (void)damaged(l, name, strerror(code));
    return code == ENOMEM ? KL_NO_MEMORY : KL_IO;
}

static bool path_of(const struct look *l, const char *name, char out[PATH_LEN])
{
    int n = snprintf(out, PATH_LEN, "%s/%s", l->dir, name);

    return n > 0 && n < PATH_LEN;
}

/* In rescue mode, records damage and returns KL_OK so that the check continues. */
static enum kl_status step(struct look *l, enum kl_status st)
{
    if (st != KL_CORRUPT || !l->rescue) {
        return st;
    }
    l->hurt = true;
    return KL_OK;
}

/* Reads an open file to its end. On failure returns false with errno set. */
static bool take_all(int fd, struct kl_bytes *out)
{
    struct stat info;
    size_t len = 0;
    size_t cap;
    ssize_t n = 0;
    uint8_t *p;

    if (fstat(fd, &info) != 0) {
        return false;
    }
    cap = (size_t)info.st_size + 1; /* one extra byte, so that the loop reads until end of file */
    p = kl_malloc(cap);
    if (p == NULL) {
        errno = ENOMEM;
        return false;
    }
    while (len < cap && (n = pread(fd, p + len, cap - len, (off_t)len)) > 0) {
        len += (size_t)n;
    }
    if (n < 0) {
        int code = errno;

        kl_free(p);
        errno = code;
        return false;
    }
    *out = kl_bytes_of(p, len);
    return true;
}

/* Reads a whole file; free it with let_go(). It is not mapped, because an unreadable sector would
 * kill the process with SIGBUS and no message. */
static enum kl_status get(struct look *l, const char *name, struct kl_bytes *out)
{
    char path[PATH_LEN];
    enum kl_status st = KL_OK;
    int fd;

    *out = (struct kl_bytes){NULL, 0};
    fd = path_of(l, name, path) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) {
        return failed(l, name);
    }
    if (!take_all(fd, out)) {
        st = failed(l, name);
    }
    (void)close(fd);
    return st;
}

static void let_go(struct kl_bytes b)
{
    kl_free((void *)(uintptr_t)b.ptr);
}

/* ---- names ---- */

/* Parses a decimal number followed by the text `then`, and advances *p past both. */
static bool take(const char **p, const char *then, uint64_t *out)
{
    size_t len = strlen(then);
    char *end = NULL;

    if (**p < '0' || **p > '9') {
        return false;
    }
    errno = 0;
    *out = strtoull(*p, &end, 10);
    if (errno != 0 || strncmp(end, then, len) != 0) {
        return false;
    }
    *p = end + len;
    return true;
}

static struct file file_of(const char *name)
{
    struct file f = {.kind = OTHER, .cut = SIZE_MAX};
    const char *p = name;

    if (strlen(name) >= sizeof f.name) {
        return f;
    }
    memcpy(f.name, name, strlen(name) + 1);
    if (strncmp(p, "open-", 5) == 0) {
        p += 5;
        f.kind = take(&p, "", &f.a) && *p == 0 ? OPEN : OTHER;
    } else if (strncmp(p, "snapshot-", 9) == 0) {
        p += 9;
        if (take(&p, "-", &f.a) && take(&p, "-", &f.b) && take(&p, "", &f.c)) {
            f.kind = *p == 0 ? SNAPSHOT : strcmp(p, ".meta") == 0 ? SNAPSHOT_META : OTHER;
        }
    } else if (take(&p, "-", &f.a) && take(&p, "", &f.b) && *p == 0 && f.a >= 1 && f.a <= f.b) {
        f.kind = CLOSED;
    }
    return f;
}

static int order(uint64_t a, uint64_t b)
{
    return a < b ? -1 : a > b;
}

/* Orders files by kind, then oldest first. */
static int compare(const void *x, const void *y)
{
    const struct file *a = x;
    const struct file *b = y;
    int by = order(a->kind, b->kind);

    by = by != 0 ? by : order(a->a, b->a);
    by = by != 0 ? by : order(a->b, b->b);
    return by != 0 ? by : order(a->c, b->c);
}

static enum kl_status list(struct look *l)
{
    DIR *d = opendir(l->dir);
    enum kl_status st = KL_OK;
    const struct dirent *e;

    if (d == NULL) {
        return errno == ENOENT ? KL_OK : failed(l, "");
    }
    while (st == KL_OK && (e = readdir(d)) != NULL) {
        struct file f = file_of(e->d_name);

        if (f.kind == OTHER) {
            continue;
        }
        if (l->n == l->cap) {
            size_t cap = l->cap == 0 ? 32 : l->cap * 2;
            struct file *more = kl_realloc(l->files, cap * sizeof *more);

            if (more == NULL) {
                st = KL_NO_MEMORY;
                (void)damaged(l, "", "out of memory");
                break;
            }
            l->files = more;
            l->cap = cap;
        }
        l->files[l->n++] = f;
    }
    (void)closedir(d);
    if (l->n != 0) {
        qsort(l->files, l->n, sizeof *l->files, compare);
    }
    return st;
}

/* ---- term and vote ---- */

static enum kl_status read_vote(struct look *l, unsigned i)
{
    const char *name = i == 0 ? "metadata1" : "metadata2";
    struct vote *v = &l->votes[i];
    char path[PATH_LEN];
    enum kl_status st = KL_OK;
    struct kl_bytes b;

    if (!path_of(l, name, path) || access(path, F_OK) != 0) {
        return KL_OK;
    }
    st = get(l, name, &b);
    if (st != KL_OK) {
        return st;
    }
    v->here = true;
    v->fresh = b.len <= META_LEN && kl_bytes_all_zero(b);
    if (!v->fresh) {
        /* Versions count from 1; odd ones are in metadata1 and even ones in metadata2. */
        if (b.len != META_LEN || kl_get_le64(b.ptr) != 1 || kl_get_le64(b.ptr + 8) % 2 != 1 - i) {
            st = damaged(l, name, "the stored Raft term and vote are damaged");
        } else {
            v->version = kl_get_le64(b.ptr + 8);
            v->term = kl_get_le64(b.ptr + 16);
            v->vote = kl_get_le64(b.ptr + 24);
        }
    }
    let_go(b);
    return st;
}

/* Reads both metadata files and checks them against each other. */
static enum kl_status look_votes(struct look *l)
{
    const struct vote *one = &l->votes[0];
    const struct vote *two = &l->votes[1];
    enum kl_status st = read_vote(l, 0);

    if (st == KL_OK) {
        st = read_vote(l, 1);
    }
    if (st != KL_OK || (one->version == 0 && two->version == 0)) {
        return st;
    }
    /* metadata2 is created with version 2; from then on both files must exist. */
    if (one->version == 0) {
        return damaged(l, "metadata1",
                       "the Raft term and vote are missing: this node may have voted");
    }
    if (two->version == 0 && one->version != 1) {
        return damaged(l, "metadata2",
                       "the Raft term and vote are missing: this node may have voted");
    }
    l->vote = one->version > two->version ? one : two;
    if (two->version != 0 && (one->version > two->version ? one->version - two->version
                                                          : two->version - one->version) != 1) {
        return damaged(l, "", "the versions in metadata1 and metadata2 are not consecutive");
    }
    if (l->vote->term < (l->vote == one ? two : one)->term || l->vote->term > KL_RAFT_INDEX_MAX) {
        return damaged(l, l->vote == one ? "metadata1" : "metadata2",
                       "the stored Raft term is out of range or lower than the previous one");
    }
    return KL_OK;
}

/* ---- snapshots ---- */

static enum kl_status look_snapshot(struct look *l, const struct file *f)
{
    struct kl_snapshot_ref ref = {0};
    struct kl_bytes b;
    char meta[NAME_LEN + 8];
    enum kl_status st;

    (void)snprintf(meta, sizeof meta, "%s.meta", f->name);
    st = get(l, f->name, &b);
    if (st != KL_OK) {
        return st;
    }
    if (kl_snapshot_parse(b, &ref) != KL_OK || ref.index != f->b) {
        st = damaged(l, f->name,
                     "the snapshot file is damaged: it is not a valid reference to the store");
    }
    let_go(b);
    if (st == KL_OK) {
        st = get(l, meta, &b);
    }
    if (st != KL_OK) {
        return st;
    }
    if (b.len <= SNAPSHOT_HEAD || kl_get_le64(b.ptr) != 1 ||
        kl_get_le64(b.ptr + 24) != b.len - SNAPSHOT_HEAD ||
        kl_get_le64(b.ptr + 8) != kl_checksum(kl_bytes_of(b.ptr + 16, b.len - 16), 0)) {
        st = damaged(l, meta, "the group's membership in this snapshot file is damaged");
    }
    let_go(b);
    return st;
}

/* Checks the newest snapshot that has both its files. A lone file was being created or removed in a
 * crash. */
static enum kl_status look_snapshots(struct look *l)
{
    for (size_t i = 0; i < l->n; i++) {
        const struct file *f = &l->files[i];

        for (size_t j = i; f->kind == SNAPSHOT && j < l->n; j++) {
            const struct file *m = &l->files[j];

            if (m->kind == SNAPSHOT_META && m->a == f->a && m->b == f->b && m->c == f->c) {
                l->snapshot = f;
            }
        }
    }
    if (l->snapshot == NULL) {
        return KL_OK;
    }
    l->last_index = l->snapshot->b;
    l->last_term = l->snapshot->a;
    return look_snapshot(l, l->snapshot);
}

/* ---- closed segments ---- */

/* Marks segment `from` and all later ones for deletion, since a log cannot have gaps. This includes
 * open segments: their indexes continue from the last closed segment and would be wrong. */
static void cut_off(struct look *l, const struct file *from)
{
    l->log_hurt = true;
    for (size_t i = 0; i < l->n; i++) {
        struct file *f = &l->files[i];

        f->gone = f->gone || (f >= from && (f->kind == CLOSED || f->kind == OPEN));
    }
}

static void all_gone(struct look *l)
{
    for (size_t i = 0; i < l->n; i++) {
        l->files[i].gone = l->files[i].gone || l->files[i].kind == CLOSED;
    }
    l->last_index = l->snapshot->b;
    l->last_term = l->snapshot->a;
}

static enum kl_status look_closed(struct look *l, struct file *f, bool *other_log)
{
    struct kl_segment s = {.ask = UINT64_MAX};
    struct kl_bytes b;
    enum kl_status st = get(l, f->name, &b);

    if (st != KL_OK) {
        return st;
    }
    if (l->snapshot != NULL && l->snapshot->b >= f->a && l->snapshot->b <= f->b) {
        s.ask = l->snapshot->b - f->a;
    }
    kl_segment_scan(b, !l->rescue, &s);
    if (s.n != f->b - f->a + 1 || s.end != b.len) {
        st = damaged(l, f->name, "the log segment is truncated or damaged");
        if (s.n == f->b - f->a + 1) { /* All entries are intact, but extra bytes follow them. */
            st = step(l, st);
        } else {
            cut_off(l, f + 1);
        }
        f->gone = s.n == 0 || s.n > f->b - f->a + 1;
        f->cut = s.end;
        f->n = s.n;
    }
    let_go(b);
    *other_log = s.ask_term != 0 && s.ask_term != l->snapshot->a;
    l->last_index = f->b;
    l->last_term = s.term;
    return st;
}

/*
 * Returns true if the gap before segment f can result from an interrupted truncation, which removes
 * segments from first to last. The segments after the gap may be deleted if none of their entries
 * is committed or was acknowledged to the leader of the current term.
 */
static bool may_end_before(const struct look *l, const struct file *last, const struct file *f)
{
    uint64_t snapshot = l->snapshot == NULL ? 0 : l->snapshot->b;
    uint64_t end = last == NULL || last->b < snapshot ? snapshot : last->b;

    return end != 0 && f->a > end + 1 && l->marked && l->vote != NULL &&
           l->mark.term == l->vote->term && l->mark.stored <= end && l->mark.settled <= end;
}

static void truncate_at(struct look *l, const struct file *gap)
{
    l->gap = gap;
    for (size_t i = 0; i < l->n; i++) {
        l->files[i].gone = l->files[i].gone || (&l->files[i] >= gap && l->files[i].kind == CLOSED);
    }
}

/*
 * Checks the closed segments that libraft will read: all from index 1 if there is no snapshot, or
 * else the last gapless run. A crash can leave these remains, which are deleted:
 * - A shortened copy of a segment, which an unfinished truncation was about to substitute for the
 *   original.
 * - Segments after a gap, if that truncation had begun to remove segments.
 * - Old segments next to a leader's snapshot that was to replace the whole log. They all end before
 *   the snapshot, or hold a different entry at its index.
 */
static enum kl_status look_log(struct look *l)
{
    struct file *last = NULL;
    struct file *first = NULL;
    bool other_log = false;
    enum kl_status st = KL_OK;

    for (size_t i = 0; i < l->n && l->files[i].kind == CLOSED; i++) {
        struct file *f = &l->files[i];

        if (last != NULL && last->a == f->a) {
            last->gone = true;
            first = first == last ? f : first;
        } else if (may_end_before(l, last, f)) {
            truncate_at(l, f);
            break;
        } else if (last == NULL || f->a != last->b + 1) {
            if (last != NULL && l->snapshot == NULL) {
                cut_off(l, f);
                return damaged(l, f->name, "the segment before this one is missing");
            }
            first = f;
        }
        last = f;
    }
    if (last == NULL) {
        return KL_OK;
    }
    if (l->snapshot != NULL && last->b < l->snapshot->b) {
        all_gone(l);
        return KL_OK;
    }
    if (first->a > (l->snapshot == NULL ? 0 : l->snapshot->b) + 1) {
        cut_off(l, first);
        return damaged(l, first->name, "the log entries before this segment are missing");
    }
    for (struct file *f = first; f <= last && st == KL_OK && !other_log; f++) {
        if (!f->gone) {
            st = look_closed(l, f, &other_log);
        }
    }
    if (other_log) {
        all_gone(l);
    }
    return st;
}

/* ---- open segments ---- */

static enum kl_status look_open(struct look *l, struct file *f, const struct file **unfinished)
{
    struct kl_segment s = {.ask = UINT64_MAX};
    char what[160];
    struct kl_bytes b;
    enum kl_status st = get(l, f->name, &b);

    if (st != KL_OK) {
        return st;
    }
    kl_segment_scan(b, false, &s);
    if (s.tail == KL_SEGMENT_DAMAGED) {
        (void)snprintf(what, sizeof what,
                       "damaged after byte %zu: %" PRIu64 " entries before the damage and %" PRIu64
                       " after it are intact",
                       s.end, s.n, s.behind);
        st = damaged(l, f->name, what);
        cut_off(l, f + 1);
        f->gone = s.n == 0;
        f->cut = s.end;
    } else if (l->gap != NULL && (s.n != 0 || s.tail != KL_SEGMENT_WHOLE)) {
        /* Nothing is appended until a truncation has finished, so this gap is not from one. */
        st = damaged(l, l->gap->name, "the segment before this one is missing");
        cut_off(l, f);
    } else if (*unfinished != NULL && (s.n != 0 || s.tail != KL_SEGMENT_WHOLE)) {
        /* libraft begins the next segment only after this one is completely written. */
        st = damaged(l, (*unfinished)->name,
                     "the end of this segment is missing although newer segments exist");
        cut_off(l, f);
    }
    /* Cut off a torn write, or a tail so short that libraft would hit the end of the file while
     * reading another batch. */
    if (s.tail == KL_SEGMENT_UNFINISHED || (s.end != 0 && b.len - s.end < CUT_MIN)) {
        f->cut = s.end;
    }
    if (s.tail == KL_SEGMENT_UNFINISHED) {
        *unfinished = f;
    }
    if (s.n != 0 && !f->gone) {
        l->last_index += s.n;
        l->last_term = s.term;
    }
    let_go(b);
    return st;
}

/* ---- checking the whole directory ---- */

/* Checks that the log still has the term, vote and entries that this node has promised to
 * others. */
static enum kl_status look_promises(struct look *l)
{
    const struct kl_logdir_mark *m = &l->mark;
    char what[200];

    if (l->vote == NULL && l->last_index != 0) {
        return damaged(l, "", "metadata1 and metadata2 are missing: this node may have voted");
    }
    if (l->vote != NULL && l->vote->term < l->last_term) {
        return damaged(l, l->vote == &l->votes[0] ? "metadata1" : "metadata2",
                       "the log holds entries of a later term than this file records");
    }
    if (!l->marked) {
        return KL_OK;
    }
    if (l->vote == NULL || l->vote->term < m->term ||
        (l->vote->term == m->term && m->vote != 0 && l->vote->vote != m->vote)) {
        return damaged(
            l, "",
            "the Raft term or vote has gone back from the values that this node last recorded");
    }
    if (l->vote->term == m->term && l->last_index < m->stored) {
        (void)snprintf(what, sizeof what,
                       "the log ends at entry %" PRIu64
                       ", but this node had stored it up to entry %" PRIu64 ": files are missing",
                       l->last_index, m->stored);
        /* The missing file may have preceded the open segments, so their indexes cannot be
         * trusted. */
        for (size_t i = 0; i < l->n && !l->log_hurt; i++) {
            l->files[i].gone = l->files[i].gone || l->files[i].kind == OPEN;
        }
        return damaged(l, "", what);
    }
    return KL_OK;
}

/*
 * Returns true if the very first start was interrupted. libraft writes term 1 before the first
 * segment and would then consider the node bootstrapped. No leader is elected in term 1, so a
 * joining node never stores it; and a node that has run has open segments, DIR/stored or a second
 * metadata version.
 */
static bool only_begun(const struct look *l, const char *dir)
{
    const struct vote *v = &l->votes[0];
    char path[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/stored", dir);
    return l->n == 0 && v->version == 1 && v->term == 1 && v->vote == 0 && !l->votes[1].here &&
           access(path, F_OK) != 0 && errno == ENOENT;
}

static enum kl_status cut(struct look *l, const struct file *f)
{
    char path[PATH_LEN];
    int fd = path_of(l, f->name, path) ? open(path, O_WRONLY | O_CLOEXEC) : -1;
    enum kl_status st = KL_OK;

    if (fd < 0 || ftruncate(fd, (off_t)f->cut) != 0 || fsync(fd) != 0) {
        st = failed(l, f->name);
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    return st;
}

static enum kl_status drop(struct look *l, const char *name)
{
    char path[PATH_LEN];

    if (!l->rescue) {
        kl_log(KL_LOG_INFO, "raft", "removing a file left over from a crash file=%s/%s", l->dir,
               name);
    }
    return path_of(l, name, path) && unlink(path) == 0 ? KL_OK : failed(l, name);
}

/* Truncates a closed segment by writing a shorter copy, named for its new last index. The original
 * is not modified, because it may be hard-linked elsewhere. */
static enum kl_status shorten(struct look *l, const struct file *f)
{
    /* libraft deletes leftover files with this prefix */
    static const char unfinished[] = "tmp-shorter";
    char name[NAME_LEN];
    char temp[PATH_LEN];
    char path[PATH_LEN];
    struct kl_bytes b;
    enum kl_status st = get(l, f->name, &b);
    int fd = -1;

    if (st != KL_OK) {
        return st;
    }
    (void)snprintf(name, sizeof name, "%016" PRIu64 "-%016" PRIu64, f->a, f->a + f->n - 1);
    if (path_of(l, unfinished, temp) && path_of(l, name, path)) {
        fd = open(temp, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    }
    errno = fd < 0 ? errno : ENOSPC; /* a short write means that the disk is full */
    if (fd < 0 || write(fd, b.ptr, f->cut) != (ssize_t)f->cut || fsync(fd) != 0 ||
        rename(temp, path) != 0) {
        st = failed(l, name);
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    let_go(b);
    return st == KL_OK && strcmp(name, f->name) != 0 ? drop(l, f->name) : st;
}

/* Deletes and truncates the files that the checks have marked. */
static enum kl_status repair(struct look *l)
{
    enum kl_status st = KL_OK;

    for (unsigned i = 0; i < 2 && st == KL_OK; i++) {
        if (l->votes[i].here && l->votes[i].fresh) {
            st = drop(l, i == 0 ? "metadata1" : "metadata2");
        }
    }
    /* Delete the newest first, so that a crash here leaves no gap. */
    for (size_t i = l->n; i-- > 0 && st == KL_OK;) {
        if (l->files[i].gone) {
            st = drop(l, l->files[i].name);
        }
    }
    for (size_t i = 0; i < l->n && st == KL_OK; i++) {
        if (!l->files[i].gone && l->files[i].cut != SIZE_MAX) {
            st = l->files[i].kind == OPEN ? cut(l, &l->files[i]) : shorten(l, &l->files[i]);
        }
    }
    return st;
}

static enum kl_status inspect_and_repair(struct look *l, const char *dir)
{
    const struct file *unfinished = NULL;
    enum kl_status st;

    if (snprintf(l->dir, sizeof l->dir, "%s/log", dir) >= (int)sizeof l->dir) {
        (void)snprintf(l->err, l->err_len, "the path of the Raft log directory is too long");
        return KL_INVALID_ARGUMENT;
    }
    l->marked = kl_logdir_mark_read(dir, &l->mark);
    st = list(l);
    if (st == KL_OK) {
        st = step(l, look_votes(l));
    }
    if (st == KL_OK) {
        st = step(l, look_snapshots(l));
    }
    if (st == KL_OK) {
        st = step(l, look_log(l));
    }
    for (size_t i = 0; i < l->n && st == KL_OK; i++) {
        if (l->files[i].kind == OPEN && !l->files[i].gone) {
            st = step(l, look_open(l, &l->files[i], &unfinished));
        }
    }
    if (st == KL_OK) {
        st = step(l, look_promises(l));
    }
    if (st == KL_OK && !l->rescue && only_begun(l, dir)) {
        l->votes[0].fresh = true; /* delete metadata1, so that the node bootstraps again */
    }
    if (st == KL_OK) {
        st = repair(l);
    }
    kl_free(l->files);
    return st == KL_OK && l->hurt ? KL_CORRUPT : st;
}

enum kl_status kl_logdir_check(const char *dir, char *err, size_t err_len)
{
    struct look l = {.err = err, .err_len = err_len};

    return inspect_and_repair(&l, dir);
}

bool kl_logdir_reserve_votes(const char *dir)
{
    char path[PATH_LEN];
    bool created = false;

    for (unsigned i = 1; i <= 2; i++) {
        int fd;

        (void)snprintf(path, sizeof path, "%s/log/metadata%u", dir, i);
        fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (fd >= 0) {
            (void)fallocate(fd, FALLOC_FL_KEEP_SIZE, 0, META_LEN);
            (void)close(fd);
            created = true;
        }
    }
    /* libraft syncs the directory only for a file that it has created itself. */
    (void)snprintf(path, sizeof path, "%s/log", dir);
    return !created || kl_os_sync_dir(path);
}

enum kl_status kl_logdir_rescue(const char *dir, char *err, size_t err_len)
{
    struct look l = {.err = err, .err_len = err_len, .rescue = true};

    return inspect_and_repair(&l, dir);
}
