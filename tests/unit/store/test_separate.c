/*
 * Tests stores that keep large records in separate tables. They must always hold the same data as a
 * plain store, including after a reopen or a power failure.
 */
#include "tests/unit/store/disk.h"
#include "tests/unit/store/power.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "server/store/kv.h"
#include "tests/lib/test.h"

#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CACHE = 1 << 20, VALUE_MAX = 60000 };

static const struct kl_bytes all = {NULL, 0};

static struct kl_kv *open_separate(const char *dir)
{
    struct kl_kv *kv = disk_open(dir);

    CHECK_OK(kl_kv_separate(kv));
    return kv;
}

static struct kl_bytes large_key(uint32_t i, uint8_t buf[5])
{
    buf[0] = KL_STORE_LARGE;
    kl_put_be32(buf + 1, i);
    return kl_bytes_of(buf, 5);
}

/* ---- comparison with the in-memory store ---- */

enum { SNAPS = 4, SMALL_KEYS = 60 };

struct twins {
    struct kl_kv *kv, *model;
    struct kl_kv_snap *snaps[SNAPS], *model_snaps[SNAPS];
    uint32_t known[SNAPS];
    uint32_t next; /* number of the next large record */
    uint64_t rng;
};

static uint64_t draw(struct twins *t, uint64_t n)
{
    return test_random(&t->rng) % n;
}

/* Returns a random small key that sorts before or after the keys of large records. */
static struct kl_bytes small_key(struct twins *t, uint8_t buf[3])
{
    static const uint8_t letters[] = {0, 'a', KL_STORE_LARGE - 1, KL_STORE_LARGE + 1, 0xfe};
    uint64_t i = draw(t, SMALL_KEYS);

    buf[0] = letters[i % sizeof letters];
    buf[1] = buf[2] = (uint8_t)i;
    return kl_bytes_of(buf, 1 + i % 3);
}

static struct kl_bytes some_value(struct twins *t, uint8_t *buf)
{
    size_t len = draw(t, 3) == 0 ? draw(t, 9) : draw(t, 3000);

    memset(buf, (int)draw(t, 256), len);
    return kl_bytes_of(buf, len);
}

static void random_batch(struct twins *t, struct kl_batch *b)
{
    static uint8_t value[VALUE_MAX];
    uint8_t key[5];

    kl_batch_init(b, 1 << 20);
    for (uint64_t n = draw(t, 12) + 1; n > 0; n--) {
        bool removes = draw(t, 4) == 0;
        struct kl_bytes k = draw(t, 3) == 0 ? small_key(t, key)
                            : t->next == 0 || (!removes && draw(t, 2) == 0)
                                ? large_key(t->next++, key)
                                : large_key((uint32_t)draw(t, t->next), key);

        if (removes) {
            kl_batch_del(b, k);
        } else {
            kl_batch_put(b, k, some_value(t, value));
        }
    }
}

static void write_random(struct twins *t)
{
    struct kl_batch b;

    random_batch(t, &b);
    CHECK_OK(kl_kv_write(t->kv, &b, draw(t, 8) == 0));
    CHECK_OK(kl_kv_write(t->model, &b, false));
    kl_batch_done(&b);
}

struct seen {
    uint32_t sum;
    uint64_t n, stop;
};

static bool see(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct seen *s = arg;

    for (size_t i = 0; i < key.len; i++) {
        s->sum = s->sum * 31 + key.ptr[i];
    }
    s->sum = s->sum * 31 + (uint32_t)value.len + (value.len == 0 ? 0 : value.ptr[0]);
    return ++s->n != s->stop;
}

/* Compares the two stores. `known` is the number of large records written before the snapshots. */
static void compare(struct twins *t, struct kl_kv_snap *snap, struct kl_kv_snap *model_snap,
                    uint32_t known)
{
    struct kl_buf got = KL_BUF(VALUE_MAX);
    struct kl_buf want = KL_BUF(VALUE_MAX);
    uint8_t sums[2][32];
    uint64_t records[2];

    CHECK_OK(kl_kv_digest(t->kv, snap, sums[0], &records[0]));
    CHECK_OK(kl_kv_digest(t->model, model_snap, sums[1], &records[1]));
    CHECK_EQ(records[0], records[1]);
    CHECK(memcmp(sums[0], sums[1], 32) == 0);
    for (unsigned i = 0; i < 40; i++) {
        uint8_t from[5];
        uint8_t to[5];
        struct kl_bytes a = draw(t, 3) == 0
                                ? small_key(t, from)
                                : large_key((uint32_t)draw(t, known + (known == 0)), from);
        struct kl_bytes b = draw(t, 3) == 0   ? small_key(t, to)
                            : draw(t, 4) == 0 ? all
                                              : large_key((uint32_t)draw(t, t->next + 3), to);
        struct seen x = {.stop = draw(t, 20)};
        struct seen y = {.stop = x.stop};

        if (known != 0) {
            enum kl_status st = kl_kv_get(t->model, model_snap, a, &want);

            CHECK_STATUS(kl_kv_get(t->kv, snap, a, &got), st);
            CHECK(st != KL_OK || kl_bytes_eq(kl_buf_bytes(&got), kl_buf_bytes(&want)));
        }
        CHECK_OK(kl_kv_scan(t->kv, snap, a, b, see, &x));
        CHECK_OK(kl_kv_scan(t->model, model_snap, a, b, see, &y));
        CHECK_EQ(x.n, y.n);
        CHECK_EQ(x.sum, y.sum);
    }
    kl_buf_wipe(&got);
    kl_buf_wipe(&want);
}

static void renew_snapshot(struct twins *t)
{
    size_t i = draw(t, SNAPS);

    kl_kv_snap_free(t->kv, t->snaps[i]);
    kl_kv_snap_free(t->model, t->model_snaps[i]);
    t->known[i] = t->next;
    t->snaps[i] = kl_kv_snap_new(t->kv);
    t->model_snaps[i] = kl_kv_snap_new(t->model);
    CHECK(t->snaps[i] != NULL && t->model_snaps[i] != NULL);
}

static void drop_snapshots(struct twins *t)
{
    for (size_t i = 0; i < SNAPS; i++) {
        if (t->snaps[i] != NULL) {
            compare(t, t->snaps[i], t->model_snaps[i], t->known[i]);
        }
        kl_kv_snap_free(t->kv, t->snaps[i]);
        kl_kv_snap_free(t->model, t->model_snaps[i]);
        t->snaps[i] = t->model_snaps[i] = NULL;
    }
}

/* A store that starts plain, as in an older release, and is then separated always matches the
 * model. */
TEST(separate, against_a_plain_store)
{
    struct twins t = {.rng = test_seed()};
    const char *dir = test_dir();

    t.kv = disk_open(dir);
    CHECK_OK(kl_kv_memory_new(&t.model));
    for (unsigned round = 0; round < test_rounds(800); round++) {
        if (round == 100) {
            CHECK_OK(kl_kv_separate(t.kv));
        }
        write_random(&t);
        if (draw(&t, 10) == 0) {
            renew_snapshot(&t);
        }
        if (draw(&t, 40) == 0) {
            CHECK_OK(kl_kv_flush(t.kv));
        }
        if (draw(&t, 80) == 0) {
            CHECK_OK(kl_kv_compact(t.kv, all, all));
        }
        if (draw(&t, 25) == 0) {
            compare(&t, NULL, NULL, t.next + 3);
        }
        if (draw(&t, 80) == 0) {
            drop_snapshots(&t);
            kl_kv_close(t.kv);
            t.kv = disk_open(dir); /* the separated layout is detected automatically */
            compare(&t, NULL, NULL, t.next + 3);
        }
    }
    drop_snapshots(&t);
    compare(&t, NULL, NULL, t.next + 3);
    kl_kv_close(t.kv);
    kl_kv_close(t.model);
}

static size_t bytes_below(const char *dir, const char *folder)
{
    char command[PATH_MAX + 64];
    char line[64] = "";
    FILE *f;

    (void)snprintf(command, sizeof command, "cat %s/%s/*.ldb %s/%s/*.log 2>/dev/null | wc -c", dir,
                   folder, dir, folder);
    f = popen(command, "re");
    CHECK(f != NULL && fgets(line, sizeof line, f) != NULL);
    (void)pclose(f);
    return strtoull(line, NULL, 10);
}

/* Large records are stored in the folder "versions", which shrinks when they are deleted. */
TEST(separate, where_they_lie)
{
    enum { N = 300, LEN = 40000 };
    static uint8_t value[LEN];
    const char *dir = test_dir();
    struct kl_kv *kv = open_separate(dir);
    struct kl_batch b;
    uint8_t key[5];

    memset(value, 7, sizeof value);
    kl_batch_init(&b, 1 << 20);
    for (uint32_t i = 0; i < N; i++) {
        kl_batch_clear(&b);
        kl_batch_put(&b, large_key(i, key), kl_bytes_of(value, sizeof value));
        CHECK_OK(kl_kv_write(kv, &b, false));
    }
    CHECK(bytes_below(dir, "versions") >= (size_t)N * LEN);
    CHECK(bytes_below(dir, ".") < 100000);
    kl_batch_clear(&b);
    for (uint32_t i = 0; i < N; i++) {
        kl_batch_del(&b, large_key(i, key));
    }
    CHECK_OK(kl_kv_write(kv, &b, false));
    CHECK_OK(kl_kv_flush(kv));
    /* the greatest key is kept until a greater one is written */
    CHECK(bytes_below(dir, "versions") < 100000);
    kl_batch_done(&b);
    kl_kv_close(kv);
    CHECK_OK(kl_kv_leveldb_destroy(dir));
    CHECK(access(dir, F_OK) != 0);
}

/* ---- a full disk ---- */

enum { DISK_MB = 160 };

/* Batches refused for lack of space leave no trace in either database, and writes resume later. */
TEST(separate, full_disk_and_back)
{
    struct twins t = {.rng = test_seed()};
    char dir[PATH_MAX];
    const char *disk = disk_small(DISK_MB);

    (void)snprintf(dir, sizeof dir, "%s/store", disk);
    t.kv = open_separate(dir);
    CHECK_OK(kl_kv_memory_new(&t.model));
    for (unsigned round = 0; round < 4; round++) {
        unsigned refused = 0;

        for (unsigned i = 0; i < 20; i++) {
            write_random(&t);
        }
        disk_fill(disk, draw(&t, 4) * 300000);
        while (refused < 30) {
            struct kl_batch b;

            random_batch(&t, &b);
            if (kl_kv_write(t.kv, &b, false) == KL_OK) {
                CHECK_OK(kl_kv_write(t.model, &b, false));
            } else {
                refused++;
            }
            kl_batch_done(&b);
        }
        compare(&t, NULL, NULL, t.next);
        CHECK_OK(kl_kv_flush(t.kv)); /* the reopening made everything durable */
        disk_empty(disk);
        write_random(&t);
        compare(&t, NULL, NULL, t.next);
    }
    kl_kv_close(t.kv);
    t.kv = disk_open(dir);
    compare(&t, NULL, NULL, t.next);
    kl_kv_close(t.kv);
    kl_kv_close(t.model);
    disk_drop(disk);
}

/* ---- power cuts ---- */

enum { BATCHES = 3000, UPDATED_AFTER = 15, REMOVED_AFTER = 40 };

static const struct kl_bytes count_key = {(const uint8_t *)"count", 5};

static struct kl_bytes value_of(uint32_t i, bool updated, uint8_t *buf)
{
    uint64_t rng = (i + 1) * 0x9e3779b97f4a7c15u;
    size_t len = updated ? 100 + i % 7 : 8 + test_random(&rng) % (VALUE_MAX - 8);

    memset(buf, (int)i + updated, len);
    kl_put_be64(buf, i);
    return kl_bytes_of(buf, len);
}

/* Writes batch i, which adds record i, changes an older record and deletes a still older one. */
static enum kl_status put(struct kl_kv *kv, uint32_t i, bool sync)
{
    static uint8_t value[VALUE_MAX];
    uint8_t count[8];
    uint8_t key[5];
    struct kl_batch b;
    enum kl_status st;

    kl_put_be64(count, i);
    kl_batch_init(&b, 1 << 20);
    kl_batch_put(&b, count_key, kl_bytes_of(count, sizeof count));
    kl_batch_put(&b, large_key(i, key), value_of(i, false, value));
    if (i > UPDATED_AFTER) {
        kl_batch_put(&b, large_key(i - UPDATED_AFTER, key),
                     value_of(i - UPDATED_AFTER, true, value));
    }
    if (i > REMOVED_AFTER) {
        kl_batch_del(&b, large_key(i - REMOVED_AFTER, key));
    }
    st = kl_kv_write(kv, &b, sync);
    kl_batch_done(&b);
    return st;
}

struct expected {
    uint32_t next, last;
};

static bool expect(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    static uint8_t want[VALUE_MAX];
    struct expected *e = arg;
    uint8_t k[5];

    CHECK(e->next <= e->last);
    CHECK(kl_bytes_eq(key, large_key(e->next, k)));
    CHECK(kl_bytes_eq(value, value_of(e->next, e->next + UPDATED_AFTER <= e->last, want)));
    e->next++;
    return true;
}

/* Checks that the store holds exactly the state after its last batch, and returns that batch's
 * number. */
static uint32_t check_state(struct kl_kv *kv, struct kl_kv_snap *snap)
{
    static const uint8_t first[] = {KL_STORE_LARGE};
    static const uint8_t last[] = {KL_STORE_LARGE + 1};
    struct kl_buf got = KL_BUF(VALUE_MAX);
    enum kl_status st = kl_kv_get(kv, snap, count_key, &got);
    struct expected e = {.last = st == KL_NOT_FOUND ? 0 : (uint32_t)kl_get_be64(got.ptr)};

    CHECK(st == KL_OK || st == KL_NOT_FOUND);
    e.next = e.last > REMOVED_AFTER ? e.last - REMOVED_AFTER + 1 : 1;
    CHECK_OK(kl_kv_scan(kv, snap, kl_bytes_of(first, 1), kl_bytes_of(last, 1), expect, &e));
    CHECK_EQ(e.next, e.last + 1);
    kl_buf_wipe(&got);
    return e.last;
}

static unsigned check_newest(struct kl_kv *kv)
{
    return check_state(kv, NULL);
}

TEST(separate, power_cuts)
{
    power_cuts(&(struct power_subject){open_separate, put, check_newest, BATCHES, 8});
}

/* A missing folder "versions" is reported as corruption, and the store opens again once it is
 * back. */
TEST(separate, versions_lost)
{
    const char *dir = test_dir();
    struct kl_kv *kv = open_separate(dir);
    char from[PATH_MAX];
    char to[PATH_MAX];
    char err[512] = "";

    for (unsigned i = 1; i <= 50; i++) {
        CHECK_OK(put(kv, i, false));
    }
    kl_kv_close(kv);
    (void)snprintf(from, sizeof from, "%s/versions", dir);
    (void)snprintf(to, sizeof to, "%s/elsewhere", test_dir());
    CHECK_EQ(rename(from, to), 0);
    kv = NULL;
    for (unsigned again = 0; again < 2; again++) {
        CHECK_STATUS(kl_kv_leveldb_open(dir, CACHE, &kv, err, sizeof err), KL_CORRUPT);
        CHECK(strstr(err, from) != NULL && strstr(err, "corrupt") != NULL);
    }
    CHECK_EQ(rename(to, from), 0);
    kv = disk_open(dir);
    CHECK_EQ(check_state(kv, NULL), 50);
    kl_kv_close(kv);
}

/* ---- reading during writes ---- */

struct reader {
    struct kl_kv *kv;
    atomic_bool stop;
    unsigned n;
};

/* Each snapshot is the state after one batch, whatever is written meanwhile. */
static void *read_on(void *arg)
{
    struct reader *r = arg;
    uint32_t last = 0;

    while (!atomic_load(&r->stop) || r->n < 20) {
        struct kl_kv_snap *snap = kl_kv_snap_new(r->kv);
        uint32_t now;

        CHECK(snap != NULL);
        now = check_state(r->kv, snap);
        CHECK(now >= last);
        last = now;
        kl_kv_snap_free(r->kv, snap);
        r->n++;
    }
    return NULL;
}

TEST(separate, snapshots_are_whole)
{
    struct reader r = {.kv = open_separate(test_dir())};
    pthread_t thread;

    CHECK_EQ(pthread_create(&thread, NULL, read_on, &r), 0);
    for (unsigned i = 1; i <= 1500; i++) {
        CHECK_OK(put(r.kv, i, false));
        if (i % 100 == 0) {
            CHECK_OK(kl_kv_flush(r.kv));
        }
    }
    atomic_store(&r.stop, true);
    CHECK_EQ(pthread_join(thread, NULL), 0);
    kl_kv_close(r.kv);
}
