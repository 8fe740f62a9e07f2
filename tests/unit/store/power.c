/* Simulates power failures for the files of one directory; see power.h. */
#include "tests/unit/store/power.h"

#include "tests/lib/test.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { FILES_MAX = 4096, NAMES_MAX = 256, LISTINGS_MAX = 64, NAME_LEN = 40, PAGE = 4096 };

struct entry {
    char name[NAME_LEN];
    ino_t ino;
};

struct listing {
    size_t n;
    struct entry entries[NAMES_MAX];
};

struct synced {
    ino_t ino;
    off_t size;
};

static struct {
    pthread_mutex_t lock;
    char dir[PATH_MAX];
    const char *tombstone; /* a directory of links to removed or replaced files, named by inode */
    void (*at_sync)(void *arg);
    void *arg;
    struct synced files[FILES_MAX];
    size_t files_n;
    struct listing listings[LISTINGS_MAX]; /* the durable one first */
    size_t listings_n;
} power = {.lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP};

static void path_in(char path[PATH_MAX], const char *dir, const char *name)
{
    CHECK(snprintf(path, PATH_MAX, "%s/%s", dir, name) < PATH_MAX);
}

static void path_of_ino(char path[PATH_MAX], ino_t ino)
{
    CHECK(snprintf(path, PATH_MAX, "%s/%llu", power.tombstone, (unsigned long long)ino) < PATH_MAX);
}

/* ---- what is durable; the lock is held ---- */

/* Adds the files of a subdirectory ("" for the top) with names relative to the watched
 * directory. */
static void list_folder(struct listing *l, const char *folder)
{
    char path[PATH_MAX];
    struct dirent *e;
    DIR *d;

    path_in(path, power.dir, folder);
    d = opendir(path);
    CHECK(d != NULL);
    while ((e = readdir(d)) != NULL) {
        struct entry *to = &l->entries[l->n];
        int len;

        if (e->d_name[0] == '.' || strncmp(e->d_name, "LO", 2) == 0 /* LOCK, LOG */ ||
            strcmp(e->d_name, "BALLAST") == 0) {
            continue;
        }
        if (e->d_type == DT_DIR) {
            CHECK(folder[0] == 0);
            list_folder(l, e->d_name);
            continue;
        }
        CHECK(l->n < NAMES_MAX);
        len = snprintf(to->name, NAME_LEN, "%s%s%s", folder, folder[0] == 0 ? "" : "/", e->d_name);
        CHECK(len > 0 && len < NAME_LEN);
        to->ino = e->d_ino;
        l->n++;
    }
    (void)closedir(d);
}

static void list(struct listing *l)
{
    l->n = 0;
    list_folder(l, "");
}

static bool is_in(const struct entry *e, const char *folder)
{
    const char *slash = strchr(e->name, '/');
    size_t len = slash == NULL ? 0 : (size_t)(slash - e->name);

    return strlen(folder) == len && memcmp(e->name, folder, len) == 0;
}

/* Records a directory sync: the folder's current entries become part of every listing. */
static void keep_folder(const char *folder)
{
    static struct listing now;

    list(&now);
    for (size_t i = 0; i < power.listings_n; i++) {
        struct listing *l = &power.listings[i];
        size_t n = 0;

        for (size_t j = 0; j < l->n; j++) {
            if (!is_in(&l->entries[j], folder)) {
                l->entries[n++] = l->entries[j];
            }
        }
        for (size_t j = 0; j < now.n; j++) {
            if (is_in(&now.entries[j], folder)) {
                CHECK(n < NAMES_MAX);
                l->entries[n++] = now.entries[j];
            }
        }
        l->n = n;
    }
}

static void note_names(void)
{
    if (power.listings_n == LISTINGS_MAX) { /* drop the oldest listing after the durable one */
        memmove(&power.listings[1], &power.listings[2],
                (LISTINGS_MAX - 2) * sizeof power.listings[0]);
        power.listings_n--;
    }
    list(&power.listings[power.listings_n++]);
}

static off_t *synced_size(ino_t ino)
{
    size_t i = 0;

    while (i < power.files_n && power.files[i].ino != ino) {
        i++;
    }
    if (i == power.files_n) {
        CHECK(i < FILES_MAX);
        power.files[power.files_n++] = (struct synced){.ino = ino};
    }
    return &power.files[i].size;
}

/* Makes a synced file's name durable too, as ext4, XFS and btrfs do. */
static void keep_name(ino_t ino)
{
    static struct listing now;
    const struct entry *e = NULL;

    list(&now);
    for (size_t i = 0; i < now.n && e == NULL; i++) {
        e = now.entries[i].ino == ino ? &now.entries[i] : NULL;
    }
    for (size_t i = 0; i < power.listings_n && e != NULL; i++) {
        struct listing *l = &power.listings[i];
        size_t at = 0;

        while (at < l->n && strcmp(l->entries[at].name, e->name) != 0) {
            at++;
        }
        CHECK(at < NAMES_MAX);
        l->entries[at] = *e;
        l->n += at == l->n;
    }
}

/* If the path is in the watched directory, takes the lock, calls at_sync and returns true. */
static bool begin(const char *path)
{
    size_t len = strlen(power.dir); /* changes only while no store is busy */

    if (len == 0 || strncmp(path, power.dir, len) != 0 || (path[len] != '/' && path[len] != 0)) {
        return false;
    }
    (void)pthread_mutex_lock(&power.lock);
    if (power.at_sync != NULL) {
        power.at_sync(power.arg);
    }
    return true;
}

static void bury(const char *path)
{
    char tombstone[PATH_MAX];
    struct stat s;

    if (stat(path, &s) == 0) {
        path_of_ino(tombstone, s.st_ino);
        (void)!link(path, tombstone); /* the link may exist already */
    }
}

static int sync_fd(int fd, long call)
{
    char self[64];
    char path[PATH_MAX] = "";
    struct stat s;

    (void)snprintf(self, sizeof self, "/proc/self/fd/%d", fd);
    if (readlink(self, path, sizeof path - 1) < 0 || !begin(path)) {
        return (int)syscall(call, fd);
    }
    CHECK_EQ(fstat(fd, &s), 0);
    if (S_ISDIR(s.st_mode)) {
        size_t len = strlen(power.dir);

        note_names();
        keep_folder(path[len] == 0 ? "" : path + len + 1);
    } else {
        *synced_size(s.st_ino) = s.st_size;
        keep_name(s.st_ino);
    }
    (void)pthread_mutex_unlock(&power.lock);
    return 0; /* the real disk does not matter */
}

/* ---- replacements for libc functions ---- */

int fsync(int fd)
{
    return sync_fd(fd, SYS_fsync);
}

int fdatasync(int fd)
{
    return sync_fd(fd, SYS_fdatasync);
}

int rename(const char *from, const char *to)
{
    bool ours = begin(to);
    int result;

    if (ours) {
        note_names();
        bury(from);
        bury(to);
    }
    result = renameat(AT_FDCWD, from, AT_FDCWD, to);
    if (ours) {
        (void)pthread_mutex_unlock(&power.lock);
    }
    return result;
}

int unlink(const char *path)
{
    bool ours = begin(path);
    int result;

    if (ours) {
        note_names();
        bury(path);
    }
    result = unlinkat(AT_FDCWD, path, 0);
    if (ours) {
        (void)pthread_mutex_unlock(&power.lock);
    }
    return result;
}

void power_watch(const char *dir, void (*at_sync)(void *arg), void *arg)
{
    (void)pthread_mutex_lock(&power.lock);
    power.dir[0] = 0;
    power.at_sync = at_sync;
    power.arg = arg;
    power.files_n = 0;
    power.listings_n = 0;
    if (dir != NULL) {
        power.tombstone = test_dir();
        CHECK(realpath(dir, power.dir) != NULL);
        note_names();
    }
    (void)pthread_mutex_unlock(&power.lock);
}

/* ---- simulating one power failure ---- */

/* Copies a file, and keeps, drops, truncates or partly zeroes its unsynced tail as `end` says. */
static void leave(const char *from, const char *to, off_t synced, enum power_end end, uint64_t *rng)
{
    uint8_t page[PAGE];
    int in = open(from, O_RDONLY | O_CLOEXEC);
    int out = open(to, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    struct stat s = {.st_size = 0};
    off_t size;
    off_t at = 0;

    CHECK(in >= 0 && out >= 0 && fstat(in, &s) == 0);
    size = s.st_size;
    synced = synced < size ? synced : size;
    if (end == POWER_LOSE) {
        size = synced;
    } else if (end == POWER_TEAR) {
        size = synced + (off_t)(test_random(rng) % (uint64_t)(size - synced + 1));
    }
    while (at < size) {
        size_t want = size - at < PAGE ? (size_t)(size - at) : PAGE;
        size_t safe = at >= synced ? 0 : synced - at < PAGE ? (size_t)(synced - at) : PAGE;
        ssize_t n = pread(in, page, want, at);

        CHECK(n > 0);
        if (end == POWER_ZERO && safe < (size_t)n && test_random(rng) % 4 == 0) {
            memset(page + safe, 0, (size_t)n - safe);
        }
        CHECK_EQ(write(out, page, (size_t)n), n);
        at += n;
    }
    (void)close(in);
    (void)close(out);
}

static void make_folders(const struct listing *names, const char *to)
{
    for (size_t i = 0; i < names->n; i++) {
        const char *slash = strchr(names->entries[i].name, '/');
        char folder[NAME_LEN] = "";
        char path[PATH_MAX];

        if (slash != NULL) {
            memcpy(folder, names->entries[i].name, (size_t)(slash - names->entries[i].name));
            path_in(path, to, folder);
            (void)!mkdir(path, 0700); /* it may exist already */
        }
    }
}

void power_cut(const char *to, enum power_end end, uint64_t *rng)
{
    const struct listing *names;
    size_t at;

    (void)pthread_mutex_lock(&power.lock);
    note_names();
    at = end == POWER_KEEP   ? power.listings_n - 1
         : end == POWER_LOSE ? 0
                             : test_random(rng) % power.listings_n;
    names = &power.listings[at];
    make_folders(names, to);
    for (size_t i = 0; i < names->n; i++) {
        const struct entry *e = &names->entries[i];
        char from[PATH_MAX];
        char copy[PATH_MAX];
        struct stat s;

        path_in(from, power.dir, e->name);
        path_in(copy, to, e->name);
        if (stat(from, &s) != 0 || s.st_ino != e->ino) {
            path_of_ino(from, e->ino);
        }
        leave(from, copy, *synced_size(e->ino),
              end != POWER_ANY ? end : (enum power_end)(test_random(rng) % POWER_ENDS), rng);
    }
    (void)pthread_mutex_unlock(&power.lock);
}

/* ---- power failures at random syncs ---- */

enum { CUTS = 16, OPENINGS = 3 };

struct cut {
    const char *dir;
    unsigned durable; /* the last batch known to be durable at the failure */
    unsigned begun;
};

struct run {
    uint64_t rng; /* decides when the power fails */
    unsigned one_in;
    atomic_uint durable;
    atomic_uint begun;
    struct cut cuts[CUTS];
    atomic_uint n; /* the store's background thread makes cuts too */
};

static void maybe_cut(void *arg)
{
    struct run *r = arg;

    if (atomic_load(&r->n) < CUTS && test_random(&r->rng) % r->one_in == 0) {
        struct cut *c = &r->cuts[atomic_fetch_add(&r->n, 1)];

        c->dir = test_dir();
        c->durable = atomic_load(&r->durable);
        power_cut(c->dir, POWER_ANY, &r->rng);
        c->begun = atomic_load(&r->begun);
    }
}

/* Reopens and checks the store several times. Writes a batch after every opening if goes_on is set,
 * and otherwise only after the second. */
static void check_cut(const struct power_subject *s, const struct cut *c, bool goes_on)
{
    unsigned more = 0;

    /* a repair must survive further openings */
    for (unsigned again = 0; again < OPENINGS; again++) {
        struct kl_kv *kv = s->open(c->dir);
        unsigned last = s->check(kv);

        if (last < c->durable || last > c->begun + more) {
            fail_msg("state %u, of %u to %u", last, c->durable, c->begun + more);
        }
        if (goes_on || again == 1) {
            CHECK_OK(s->put(kv, last + 1, false));
            CHECK_EQ(s->check(kv), last + 1);
            more++;
        }
        kl_kv_close(kv);
    }
}

void power_cuts(const struct power_subject *s)
{
    uint64_t rng = test_seed();
    struct run r = {.rng = ~rng | 1, .one_in = s->one_in};
    const char *dir = test_dir();
    struct kl_kv *kv;

    power_watch(dir, maybe_cut, &r);
    kv = s->open(dir);
    for (unsigned i = 1; i <= s->batches && atomic_load(&r.n) < CUTS; i++) {
        bool sync = test_random(&rng) % 16 == 0;

        atomic_store(&r.begun, i);
        CHECK_OK(s->put(kv, i, sync));
        if (!sync && test_random(&rng) % 64 == 0) {
            CHECK_OK(kl_kv_flush(kv));
            sync = true;
        }
        if (sync) {
            atomic_store(&r.durable, i);
        }
    }
    kl_kv_close(kv);
    power_watch(NULL, NULL, NULL);
    CHECK(atomic_load(&r.n) > CUTS / 2);
    for (unsigned i = 0; i < test_rounds(atomic_load(&r.n)); i++) {
        check_cut(s, &r.cuts[i], i % 2 == 0);
    }
}
