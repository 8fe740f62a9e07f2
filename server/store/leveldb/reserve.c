/*
 * The reserve is the larger part of each instance's BALLAST file (leveldb.c). The rest of the file
 * stays allocated, because an instance whose write fails needs space to be opened again.
 *
 * Both instances of a store release and allocate their parts together: merging the tables of one
 * may need the space of both.
 */
#include "server/store/leveldb/reserve.h"

#include "server/store/leveldb/separate_impl.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    INSTANCES = 2,
    /* kept for a reopen, which writes the log into a table */
    KEPT = KL_STORE_WRITE_BUFFER + (1 << 20),
    WORKING_MIN = 1 << 20, /* free bytes that a full instance needs to accept writes again */
    MERGE_PART =
        /* A compaction may cover 1/4 of the free space, as it also rewrites the tables at its
         * ends. */
    4,
};

static bool ballast_path(const struct level *l, char path[PATH_MAX])
{
    return snprintf(path, PATH_MAX, "%s/BALLAST", l->dir) < PATH_MAX;
}

static uint64_t ballast_size(const struct level *l)
{
    char path[PATH_MAX];
    struct stat st;

    return ballast_path(l, path) && stat(path, &st) == 0 ? (uint64_t)st.st_size : 0;
}

static uint64_t free_bytes(const struct level *l)
{
    struct statvfs fs;

    return statvfs(l->dir, &fs) == 0 ? (uint64_t)fs.f_bavail * fs.f_frsize : 0;
}

/* Resizes the ballast file, or leaves it unchanged and returns false. The lock is held. */
static bool ballast_resize(const struct level *l, uint64_t size)
{
    const uint64_t before = ballast_size(l);
    char path[PATH_MAX];
    bool done;
    int fd;

    if (size == before) {
        return true;
    }
    if (!ballast_path(l, path) || (size > before && free_bytes(l) < size - before + WORKING_MIN)) {
        return false;
    }
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return false;
    }
    done =
        size < before ? ftruncate(fd, (off_t)size) == 0 : posix_fallocate(fd, 0, (off_t)size) == 0;
    if (!done) {
        (void)!ftruncate(fd, (off_t)before);
    }
    (void)close(fd);
    return done;
}

/* Resizes the ballast. On success, a FULL instance accepts writes again. */
static bool hold(struct level *l, uint64_t size)
{
    bool done;

    (void)pthread_mutex_lock(&l->lock);
    done = l->db != NULL && ballast_resize(l, size);
    if (done && l->state == FULL) {
        l->state = READY;
    }
    (void)pthread_mutex_unlock(&l->lock);
    return done;
}

static bool accepts_writes(struct level *l)
{
    bool ready;

    (void)pthread_mutex_lock(&l->lock);
    ready = l->state == READY;
    (void)pthread_mutex_unlock(&l->lock);
    return ready;
}

/*
 * Makes an instance notice that a merge in the background has failed. LevelDB keeps the unfinished
 * tables of such a merge until it is opened again, and reports the failure only to the next write.
 */
static void probe(struct store *s, struct level *l)
{
    struct kl_batch empty;

    kl_batch_init(&empty, 1);
    (void)pthread_mutex_lock(&s->writing);
    (void)!kl_kv_write(&l->kv, &empty, false);
    (void)pthread_mutex_unlock(&s->writing);
    kl_batch_done(&empty);
}

/* Allocates the whole ballast of all instances, if that leaves space for writes. */
static bool restore(struct level *const *levels, size_t n)
{
    uint64_t wanted = KL_STORE_HEADROOM;
    bool whole;

    for (size_t i = 0; i < n; i++) {
        const uint64_t size = ballast_size(levels[i]);

        wanted += size < KL_STORE_BALLAST ? KL_STORE_BALLAST - size : 0;
    }
    whole = free_bytes(levels[0]) >= wanted;
    for (size_t i = 0; i < n && whole; i++) {
        whole = hold(levels[i], KL_STORE_BALLAST);
    }
    return whole;
}

void kl_kv_leveldb_release_reserve(struct kl_kv *kv)
{
    struct store *s = store_of(kv);
    struct level *const levels[INSTANCES] = {s->main, atomic_load(&s->versions)};
    const size_t n = levels[1] == NULL ? 1 : INSTANCES;
    bool exhausted = false;

    for (size_t i = 0; i < n; i++) {
        exhausted = !hold(levels[i], KEPT) || exhausted;
    }
    exhausted = exhausted || free_bytes(levels[0]) < WORKING_MIN;
    for (size_t i = 0; i < n && exhausted; i++) {
        probe(s, levels[i]);
    }
}

bool kl_kv_leveldb_on_reserve(struct kl_kv *kv, bool needed)
{
    struct store *s = store_of(kv);
    struct level *const levels[INSTANCES] = {s->main, atomic_load(&s->versions)};
    const size_t n = levels[1] == NULL ? 1 : INSTANCES;

    for (size_t i = 0; i < n; i++) {
        needed = needed || !accepts_writes(levels[i]);
    }
    if (!needed || restore(levels, n)) {
        return false;
    }
    kl_kv_leveldb_release_reserve(kv);
    return true;
}

/* ---- fitting compactions into the free space ---- */

static uint64_t merge_max(const struct level *l)
{
    const uint64_t part = free_bytes(l) / MERGE_PART;

    return part > KL_STORE_MERGE_MIN ? part : KL_STORE_MERGE_MIN;
}

static uint64_t size_between(struct level *l, struct kl_bytes from, struct kl_bytes to)
{
    const char *begin = chars(from);
    const char *end = chars(to);
    uint64_t size = 0;

    if (kl_level_enter(l) == KL_OK) {
        leveldb_approximate_sizes(l->db, 1, &begin, &from.len, &end, &to.len, &size);
        kl_level_leave(l);
    }
    return size;
}

bool kl_level_merge_fits(struct level *l, struct kl_bytes from, struct kl_bytes to)
{
    return size_between(l, from, to) <= merge_max(l);
}

void kl_level_merge_trim(struct level *versions, struct kl_batch *keys)
{
    static const uint8_t behind[] = {KL_STORE_LARGE + 1};
    struct kl_bytes first = {NULL, 0};
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    uint64_t most;
    size_t count = 0;
    size_t pos = 0;

    if (versions == NULL) {
        return;
    }
    most = merge_max(versions);
    for (size_t at = 0; kl_batch_next(keys, &pos, &op, &key, &none); at = pos, count++) {
        if (!is_large(key)) {
            continue;
        }
        if (first.ptr == NULL) {
            first = key;
            if (size_between(versions, first, kl_bytes_of(behind, sizeof behind)) <= most) {
                return; /* the usual case: everything fits, so skip the per-key checks */
            }
        } else if (size_between(versions, first, key) > most) {
            keys->ops.len = at;
            keys->count = count;
            return;
        }
    }
}
