/*
 * Tests the store after a power failure at any sync: it must open, equal the state after some
 * batch, and hold everything that was reported as durable.
 */
#include "tests/unit/store/disk.h"
#include "tests/unit/store/power.h"

#include "common/alloc.h"
#include "server/store/kv.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { CACHE = 1 << 20, SLOTS = 48, VALUE_MAX = 100000, BATCHES = 2000 };

/* ---- a store whose whole state follows from the number of its last batch ---- */

static struct kl_bytes value_of(unsigned batch, uint8_t *buf)
{
    uint64_t rng = batch * 0x9e3779b97f4a7c15u;
    size_t len = 8 + test_random(&rng) % (VALUE_MAX - 8);

    memset(buf, (int)batch, len);
    kl_put_be64(buf, batch);
    return kl_bytes_of(buf, len);
}

static struct kl_bytes slot_key(unsigned slot, uint8_t buf[1])
{
    buf[0] = (uint8_t)('A' + slot);
    return kl_bytes_of(buf, 1);
}

static const struct kl_bytes count_key = {(const uint8_t *)"count", 5};

static enum kl_status put(struct kl_kv *kv, unsigned batch, bool sync)
{
    static uint8_t value[VALUE_MAX];
    uint8_t key[1];
    uint8_t count[8];
    struct kl_batch b;
    enum kl_status st;

    kl_put_be64(count, batch);
    kl_batch_init(&b, 1 << 20);
    kl_batch_put(&b, count_key, kl_bytes_of(count, sizeof count));
    kl_batch_put(&b, slot_key(batch % SLOTS, key), value_of(batch, value));
    st = kl_kv_write(kv, &b, sync);
    kl_batch_done(&b);
    return st;
}

/* Checks that the store holds exactly the state after its last batch, and returns that batch's
 * number. */
static unsigned check_state(struct kl_kv *kv)
{
    static uint8_t want[VALUE_MAX];
    struct kl_buf got = KL_BUF(VALUE_MAX);
    enum kl_status st = kl_kv_get(kv, NULL, count_key, &got);
    unsigned last = st == KL_NOT_FOUND ? 0 : (unsigned)kl_get_be64(got.ptr);

    CHECK(st == KL_OK || st == KL_NOT_FOUND);
    for (unsigned slot = 0; slot < SLOTS; slot++) {
        uint8_t key[1];
        unsigned batch = last - (last + SLOTS - slot) % SLOTS;

        st = kl_kv_get(kv, NULL, slot_key(slot, key), &got);
        if ((last + SLOTS - slot) % SLOTS >= last) {
            CHECK_STATUS(st, KL_NOT_FOUND);
        } else {
            CHECK_OK(st);
            CHECK(kl_bytes_eq(kl_buf_bytes(&got), value_of(batch, want)));
        }
    }
    kl_buf_wipe(&got);
    return last;
}

/* ---- power failures ---- */

TEST(power, cut_at_any_sync)
{
    power_cuts(&(struct power_subject){disk_open, put, check_state, BATCHES, 4});
}

/* The newest write-ahead log. */
static void last_log(const char *dir, char path[PATH_MAX])
{
    DIR *d = opendir(dir);
    struct dirent *e;
    char best[11] = "";

    CHECK(d != NULL);
    while ((e = readdir(d)) != NULL) {
        if (strlen(e->d_name) == 10 && strcmp(e->d_name + 6, ".log") == 0 &&
            strcmp(e->d_name, best) > 0) {
            memcpy(best, e->d_name, sizeof best);
        }
    }
    (void)closedir(d);
    CHECK(best[0] != 0);
    (void)snprintf(path, PATH_MAX, "%s/%s", dir, best);
}

/* A synced write is durable, also when LevelDB begins a new log with it. */
TEST(power, synced_across_logs)
{
    const char *dir = test_dir();
    char log[2][PATH_MAX];
    struct kl_kv *kv;
    unsigned cuts = 0;

    power_watch(dir, NULL, NULL);
    kv = disk_open(dir);
    last_log(dir, log[0]);
    for (unsigned i = 1; cuts < 4; i++) {
        CHECK(i < BATCHES);
        CHECK_OK(put(kv, i, true));
        last_log(dir, log[1]);
        if (strcmp(log[0], log[1]) != 0) {
            const char *left = test_dir();
            struct kl_kv *after;

            power_cut(left, POWER_LOSE, NULL);
            after = disk_open(left);
            CHECK_EQ(check_state(after), i);
            kl_kv_close(after);
            memcpy(log[0], log[1], PATH_MAX);
            cuts++;
        }
    }
    kl_kv_close(kv);
    power_watch(NULL, NULL, NULL);
}

/* ---- targeted damage to the write-ahead log ---- */

enum { LOGGED = 40, SYNCED = 10 };

struct logged {
    struct kl_kv *kv;
    char log[PATH_MAX];
    off_t ends[LOGGED + 1]; /* the log's size after each batch */
};

/* A store of 40 batches that are in the log only; the tenth was synced. */
static void logged_open(struct logged *l)
{
    const char *dir = test_dir();
    struct stat s;

    power_watch(dir, NULL, NULL);
    l->kv = disk_open(dir);
    last_log(dir, l->log);
    l->ends[0] = 0;
    for (unsigned i = 1; i <= LOGGED; i++) {
        CHECK_OK(put(l->kv, i, i == SYNCED));
        CHECK_EQ(stat(l->log, &s), 0);
        l->ends[i] = s.st_size;
    }
}

static void logged_close(struct logged *l)
{
    kl_kv_close(l->kv);
    power_watch(NULL, NULL, NULL);
}

/* Returns a copy of the store whose log is zeroed from `at` to `end`, or has one bit flipped at
 * `at` if `end` is 0. */
static const char *damaged(off_t at, off_t end)
{
    const char *dir = test_dir();
    size_t len = end == 0 ? 1 : (size_t)(end - at);
    uint8_t *bytes = kl_calloc(1, len);
    char log[PATH_MAX];
    int fd;

    power_cut(dir, POWER_KEEP, NULL);
    last_log(dir, log);
    fd = open(log, O_RDWR | O_CLOEXEC);
    CHECK(fd >= 0 && bytes != NULL);
    if (end == 0) {
        CHECK_EQ(pread(fd, bytes, 1, at), 1);
        bytes[0] ^= 1;
    }
    CHECK_EQ(pwrite(fd, bytes, len, at), (ssize_t)len);
    (void)close(fd);
    kl_free(bytes);
    return dir;
}

/* Zeros after the last sync roll the store back to the batch before them, even if intact records
 * follow. */
TEST(log, unsynced_zeros)
{
    uint64_t rng = test_seed();
    struct logged l;

    logged_open(&l);
    for (unsigned i = 0; i < 12; i++) {
        off_t room = l.ends[LOGGED] - l.ends[SYNCED];
        off_t at = l.ends[SYNCED] + (off_t)(test_random(&rng) % (uint64_t)room);
        off_t end = i % 2 == 0 || at + 4096 > l.ends[LOGGED] ? l.ends[LOGGED] : at + 4096;
        unsigned last = SYNCED;
        struct kl_kv *kv;

        while (last < LOGGED && l.ends[last + 1] <= at) {
            last++;
        }
        kv = disk_open(damaged(at, end));
        CHECK_EQ(check_state(kv), last);
        CHECK_OK(put(kv, last + 1, true)); /* writing continues from that state */
        CHECK_EQ(check_state(kv), last + 1);
        kl_kv_close(kv);
    }
    logged_close(&l);
}

/* Damage to synced data is reported as corruption, not as a power failure, and the log is
 * unchanged. */
TEST(log, synced_damage)
{
    struct logged l;

    logged_open(&l);
    for (unsigned i = 1; i < SYNCED; i++) {
        const char *dir = damaged(l.ends[i] - 4, 0);
        struct kl_kv *kv = NULL;

        for (int again = 0; again < 2; again++) {
            char err[512] = "";
            char log[PATH_MAX];
            struct stat s;

            CHECK_STATUS(kl_kv_leveldb_open(dir, CACHE, &kv, err, sizeof err), KL_CORRUPT);
            CHECK(strstr(err, dir) != NULL && strstr(err, ".log is damaged at byte ") != NULL);
            last_log(dir, log);
            CHECK_EQ(stat(log, &s), 0);
            CHECK_EQ(s.st_size, l.ends[LOGGED]);
        }
    }
    logged_close(&l);
}

/* Builds a store in `dir` that needs two logs, as while LevelDB turns the older one into a table.
 * The newer log ends with a synced batch and an unsynced one. Returns the last batch's number; the
 * returned file names start with a slash. */
static unsigned two_logs(const char *dir, char older[PATH_MAX], off_t older_ends[LOGGED + 1],
                         char newer[PATH_MAX])
{
    struct logged l;
    char copy[PATH_MAX];
    char from[PATH_MAX];
    char log[PATH_MAX];
    unsigned i = LOGGED;

    logged_open(&l);
    power_cut(dir, POWER_KEEP, NULL);
    last_log(dir, copy);
    CHECK_EQ(unlink(copy), 0);
    CHECK_EQ(link(l.log, copy), 0); /* this link remains when LevelDB removes the log */
    (void)snprintf(from, sizeof from, "%s", l.log);
    from[strlen(from) - 11] = 0;
    do {
        CHECK_OK(put(l.kv, ++i, false));
        last_log(from, log);
    } while (strcmp(log, l.log) == 0);
    CHECK_OK(put(l.kv, ++i, true));
    CHECK_OK(put(l.kv, ++i, false));
    (void)snprintf(older, PATH_MAX, "%s", l.log + strlen(from));
    (void)snprintf(newer, PATH_MAX, "%s", log + strlen(from));
    (void)snprintf(copy + strlen(dir), sizeof copy - strlen(dir), "%s", newer);
    CHECK_EQ(link(log, copy), 0);
    memcpy(older_ends, l.ends, sizeof l.ends);
    logged_close(&l);
    return i;
}

/* A copy of a store that is not open. */
static const char *copy_of(const char *dir)
{
    const char *copy = test_dir();

    power_watch(dir, NULL, NULL);
    power_cut(copy, POWER_KEEP, NULL);
    power_watch(NULL, NULL, NULL);
    return copy;
}

/* If the older of two logs has lost its tail, the newer log is discarded. */
TEST(log, hole_between_two)
{
    const char *dir = test_dir();
    off_t ends[LOGGED + 1];
    char older[PATH_MAX];
    char newer[PATH_MAX];
    unsigned last = two_logs(dir, older, ends, newer);

    for (unsigned lost = 0; lost < 2; lost++) {
        const char *both = copy_of(dir);
        char path[PATH_MAX];
        struct kl_kv *kv;

        (void)snprintf(path, sizeof path, "%s%s", both, older);
        if (lost != 0) {
            CHECK_EQ(truncate(path, ends[LOGGED - 1]), 0);
        }
        kv = disk_open(both);
        CHECK_EQ(check_state(kv), lost == 0 ? last : LOGGED - 1);
        kl_kv_close(kv);
    }
}

/* ---- damage that cannot be repaired ---- */

/* Returns a hash of the names and contents of the logs, the manifests and CURRENT. */
static uint64_t files_sum(const char *dir)
{
    DIR *d = opendir(dir);
    struct dirent *e;
    uint64_t sum = 0;

    CHECK(d != NULL);
    while ((e = readdir(d)) != NULL) {
        char path[PATH_MAX];
        uint64_t h = 14695981039346656037u;
        FILE *f;
        int c;

        if (strstr(e->d_name, ".log") == NULL && strncmp(e->d_name, "MANIFEST", 8) != 0 &&
            strcmp(e->d_name, "CURRENT") != 0) {
            continue;
        }
        for (const char *p = e->d_name; *p != 0; p++) {
            h = (h ^ (uint8_t)*p) * 1099511628211u;
        }
        (void)snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        f = fopen(path, "re");
        CHECK(f != NULL);
        while ((c = getc(f)) != EOF) {
            h = (h ^ (uint8_t)c) * 1099511628211u;
        }
        (void)fclose(f);
        sum += h;
    }
    (void)closedir(d);
    return sum;
}

/* Checks twice that opening fails with `why` and changes no file. */
static void check_refused(const char *dir, const char *why)
{
    uint64_t sum = files_sum(dir);

    for (int again = 0; again < 2; again++) {
        struct kl_kv *kv = NULL;
        char err[512] = "";

        CHECK_STATUS(kl_kv_leveldb_open(dir, CACHE, &kv, err, sizeof err), KL_CORRUPT);
        if (strstr(err, dir) == NULL || strstr(err, why) == NULL) {
            fail_msg("\"%s\" lacks \"%s\"", err, why);
        }
        CHECK(files_sum(dir) == sum);
    }
}

static void manifest_of(const char *dir, char path[PATH_MAX])
{
    char name[64] = "";
    FILE *f;

    (void)snprintf(path, PATH_MAX, "%s/CURRENT", dir);
    f = fopen(path, "re");
    CHECK(f != NULL && fgets(name, sizeof name, f) != NULL);
    (void)fclose(f);
    name[strcspn(name, "\n")] = 0;
    (void)snprintf(path, PATH_MAX, "%s/%s", dir, name);
}

static void flip(const char *path, off_t at)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);
    uint8_t byte = 0;

    CHECK(fd >= 0);
    CHECK_EQ(pread(fd, &byte, 1, at), 1);
    byte ^= 1;
    CHECK_EQ(pwrite(fd, &byte, 1, at), 1);
    (void)close(fd);
}

/* With a missing or damaged manifest, the store refuses to open and leaves its logs unchanged. */
TEST(refused, without_a_manifest)
{
    struct logged l;
    char path[PATH_MAX];
    const char *dir;
    struct stat s;

    logged_open(&l);
    for (unsigned kind = 0; kind < 4; kind++) {
        dir = test_dir();
        power_cut(dir, POWER_KEEP, NULL);
        manifest_of(dir, path);
        CHECK_EQ(stat(path, &s), 0);
        if (kind == 0) {
            CHECK_EQ(unlink(path), 0);
        } else if (kind == 1) {
            CHECK_EQ(truncate(path, 0), 0);
        } else {
            flip(path,
                 kind == 2 ? 8 : s.st_size - 1); /* only the first record has the needed data */
        }
        check_refused(dir, kind == 0 ? " is missing" : " is damaged at byte ");
    }
    logged_close(&l);
}

/* The store refuses to open if the manifest's last record is torn and the log it replaced is
 * gone. */
TEST(refused, without_the_first_log)
{
    const char *dir = test_dir();
    const char *copy;
    struct kl_kv *kv = disk_open(dir);
    char path[PATH_MAX];
    struct stat s;

    CHECK_OK(put(kv, 1, false));
    CHECK_OK(kl_kv_flush(kv));
    kl_kv_close(kv);
    copy = copy_of(dir);
    manifest_of(copy, path);
    CHECK_EQ(stat(path, &s), 0);
    CHECK_EQ(truncate(path, s.st_size - 1), 0);
    check_refused(copy, ".log is missing");
}

/* If the newer log is damaged, the store refuses to open and does not repair the older log's
 * tail. */
TEST(refused, second_log_damaged)
{
    const char *dir = test_dir();
    off_t ends[LOGGED + 1];
    char older[PATH_MAX];
    char newer[PATH_MAX];
    char path[PATH_MAX];
    int fd;

    (void)two_logs(dir, older, ends, newer);
    dir = copy_of(dir);
    (void)snprintf(path, sizeof path, "%s%s", dir, older);
    fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
    CHECK(fd >= 0);
    CHECK_EQ(write(fd, "torn", 4), 4);
    (void)close(fd);
    (void)snprintf(path, sizeof path, "%s%s", dir, newer);
    flip(path, 20);
    check_refused(dir, ".log is damaged at byte 0");
}

/* State for a synced write that is made after LevelDB starts a new log and before its background
 * work syncs. */
struct late_write {
    struct kl_kv *kv;
    const char *dir;
    const char *left; /* the directory left by the power failure */
    char log[PATH_MAX];
    unsigned batch;
    unsigned
        cut; /* the power fails 1: after the write returns; 3: when only its own log is synced */
    atomic_uint syncs;
    atomic_bool armed;
};

static void write_late(void *arg)
{
    struct late_write *w = arg;
    char log[PATH_MAX];
    unsigned sync;

    if (!atomic_load(&w->armed)) {
        return;
    }
    last_log(w->dir, log);
    if (strcmp(log, w->log) == 0) {
        return;
    }
    sync = atomic_fetch_add(&w->syncs, 1) + 1;
    if (sync == 1) {
        CHECK_OK(put(w->kv, w->batch, true)); /* re-enters this function at each of its syncs */
    }
    if (sync == w->cut) {
        power_cut(w->left, POWER_LOSE, NULL);
    }
}

/* Compacts the store and returns the number of the last batch that survives the power failure. */
static unsigned cut_late(struct late_write *w)
{
    static const struct kl_bytes all = {NULL, 0};
    unsigned last;

    w->left = test_dir();
    last_log(w->dir, w->log);
    atomic_store(&w->armed, true);
    CHECK_OK(kl_kv_compact(w->kv, all, all));
    CHECK(atomic_load(&w->syncs) >= w->cut);
    kl_kv_close(w->kv);
    power_watch(NULL, NULL, NULL);
    w->kv = disk_open(w->left);
    last = check_state(w->kv);
    kl_kv_close(w->kv);
    return last;
}

/* If the first needed log has lost all its data, which predates the manifest's last record, the
 * next log is discarded. */
TEST(log, first_one_lost)
{
    struct late_write w = {.dir = test_dir(), .cut = 3};
    char first[PATH_MAX];
    unsigned i = 0;

    power_watch(w.dir, write_late, &w);
    w.kv = disk_open(w.dir);
    last_log(w.dir, first);
    do {
        CHECK_OK(put(w.kv, ++i, false));
        last_log(w.dir, w.log);
    } while (strcmp(first, w.log) == 0);
    /* wait until the log has become a table */
    for (unsigned waited = 0; access(first, F_OK) == 0; waited++) {
        CHECK(waited < 2000);
        (void)usleep(10000);
    }
    w.batch = i + 1;
    CHECK_EQ(cut_late(&w), i - 1);
}

/* If the first needed log was always empty, the next log is kept. */
TEST(log, first_one_empty)
{
    struct late_write w = {.dir = test_dir(), .cut = 1, .batch = 3};

    power_watch(w.dir, write_late, &w);
    w.kv = disk_open(w.dir);
    CHECK_OK(put(w.kv, 1, false));
    CHECK_OK(put(w.kv, 2, false));
    kl_kv_close(w.kv);
    w.kv = disk_open(w.dir);
    CHECK_EQ(cut_late(&w), 3);
}

/* ---- neighbours ---- */

enum { PATIENCE_S = 20 };

struct slow_disk {
    struct kl_kv *kv;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool stalled;
    bool released;
    bool gave_up;
};

/* Blocks a sync until the test releases it or PATIENCE_S has passed. */
static void stall(void *arg)
{
    struct slow_disk *d = arg;
    struct timespec end;

    (void)clock_gettime(CLOCK_REALTIME, &end);
    end.tv_sec += PATIENCE_S;
    (void)pthread_mutex_lock(&d->lock);
    d->stalled = true;
    (void)pthread_cond_broadcast(&d->changed);
    while (!d->released && !d->gave_up) {
        d->gave_up = pthread_cond_timedwait(&d->changed, &d->lock, &end) != 0;
    }
    (void)pthread_mutex_unlock(&d->lock);
}

static void *flush_slowly(void *arg)
{
    struct slow_disk *d = arg;

    CHECK_OK(kl_kv_flush(d->kv));
    return NULL;
}

/* While the background work of one store stands still, another one writes, flushes and compacts. */
TEST(neighbours, do_not_wait)
{
    static const struct kl_bytes all = {NULL, 0};
    struct slow_disk d = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};
    const char *dir = test_dir();
    struct kl_kv *other = disk_open(test_dir());
    pthread_t thread;

    d.kv = disk_open(dir);
    CHECK_OK(put(d.kv, 1, false));
    power_watch(dir, stall, &d);
    CHECK_EQ(pthread_create(&thread, NULL, flush_slowly, &d), 0);
    (void)pthread_mutex_lock(&d.lock);
    while (!d.stalled) {
        (void)pthread_cond_wait(&d.changed, &d.lock);
    }
    (void)pthread_mutex_unlock(&d.lock);

    for (unsigned i = 1; i <= SLOTS * 5; i++) { /* more than one write buffer */
        CHECK_OK(put(other, i, false));
    }
    CHECK_OK(kl_kv_flush(other));
    CHECK_OK(kl_kv_compact(other, all, all));

    (void)pthread_mutex_lock(&d.lock);
    d.released = true;
    (void)pthread_cond_broadcast(&d.changed);
    (void)pthread_mutex_unlock(&d.lock);
    CHECK_EQ(pthread_join(thread, NULL), 0);
    CHECK(!d.gave_up);
    kl_kv_close(other);
    kl_kv_close(d.kv);
    power_watch(NULL, NULL, NULL);
}
