/* Tests shredding by searching every byte of the store's files for deleted secret records. */
#include "tests/unit/store/disk.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "server/store/leveldb/env.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <leveldb/c.h>
#include <limits.h>
#include <pthread.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MARK = 24, KEYS = 300, VALUE_MAX = 9000, FILE_MAX = 64 << 20 };

static bool is_secret(struct kl_bytes key)
{
    return key.len != 0 && (key.ptr[0] == KL_STORE_LARGE || key.ptr[0] == 's');
}

static struct kl_kv *open_store(const char *dir)
{
    struct kl_kv *kv = disk_open(dir);
    enum kl_kv_debt owes = KL_KV_OWES_NOTHING;

    kv->is_secret = is_secret;
    CHECK_OK(kl_kv_owes(kv, &owes));
    return kv;
}

/* Derives from the number of a write the unique marker that its value starts with. */
static void mark_of(uint64_t write, uint8_t mark[MARK])
{
    uint64_t rng = write * 0x9e3779b97f4a7c15u + 1;

    for (size_t i = 0; i < MARK; i += 8) {
        kl_put_be64(mark + i, test_random(&rng));
    }
}

static bool file_holds(const char *path, const uint8_t mark[MARK])
{
    struct kl_buf bytes = KL_BUF(FILE_MAX);
    FILE *f = fopen(path, "re");
    uint8_t *p = NULL;
    struct stat st;
    bool found;

    if (f == NULL) {
        return false; /* a compaction has just removed the file */
    }
    CHECK_EQ(fstat(fileno(f), &st), 0);
    CHECK_OK(kl_buf_grow(&bytes, (size_t)st.st_size, &p));
    bytes.len = st.st_size == 0 ? 0 : fread(p, 1, (size_t)st.st_size, f);
    (void)fclose(f);
    found = bytes.len != 0 && memmem(bytes.ptr, bytes.len, mark, MARK) != NULL;
    kl_buf_wipe(&bytes);
    return found;
}

static bool any_holds(const char *dir, const uint8_t mark[MARK])
{
    DIR *d = opendir(dir);
    bool found = false;

    CHECK(d != NULL);
    for (struct dirent *e = readdir(d); e != NULL && !found; e = readdir(d)) {
        char path[PATH_MAX];

        if (e->d_name[0] == '.' || strcmp(e->d_name, "BALLAST") == 0) {
            continue;
        }
        (void)snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        found = e->d_type == DT_DIR ? any_holds(path, mark) : file_holds(path, mark);
    }
    (void)closedir(d);
    return found;
}

static void shred(struct kl_kv *kv)
{
    bool more = true;
    enum kl_kv_debt owes = KL_KV_OWES_ALL;

    kl_kv_shred_begin(kv);
    while (more) {
        CHECK_OK(kl_kv_shred(kv, &more));
    }
    CHECK_OK(kl_kv_owes(kv, &owes));
    CHECK_EQ(owes, KL_KV_OWES_NOTHING);
}

/* ---- one record ---- */

static void put(struct kl_kv *kv, struct kl_bytes key, uint64_t write)
{
    uint8_t value[VALUE_MAX] = {0};
    struct kl_batch b;

    mark_of(write, value);
    kl_batch_init(&b, 2 * VALUE_MAX);
    kl_batch_put(&b, key, kl_bytes_of(value, sizeof value));
    CHECK_OK(kl_kv_write(kv, &b, false));
    kl_batch_done(&b);
}

static void del(struct kl_kv *kv, struct kl_bytes key)
{
    struct kl_batch b;

    kl_batch_init(&b, 4096);
    kl_batch_del(&b, key);
    CHECK_OK(kl_kv_write(kv, &b, false));
    kl_batch_done(&b);
}

static void one_record(bool separate, const char *name)
{
    const char *dir = test_dir();
    const struct kl_bytes key = kl_bytes_of(name, strlen(name));
    struct kl_kv *kv = open_store(dir);
    uint8_t mark[MARK];

    if (separate) {
        CHECK_OK(kl_kv_separate(kv));
    }
    mark_of(1, mark);
    put(kv, key, 1);
    CHECK(any_holds(dir, mark));
    del(kv, key);
    /* value and tombstone now share a table that no compaction would touch */
    CHECK_OK(kl_kv_flush(kv));
    shred(kv);
    CHECK(!any_holds(dir, mark));
    kl_kv_close(kv);
    kv = open_store(dir);
    CHECK(!any_holds(dir, mark));
    put(kv, kl_bytes_of("wz", 2), 2); /* the store still accepts writes */
    CHECK_OK(kl_kv_flush(kv));
    kl_kv_close(kv);
    CHECK_OK(kl_kv_leveldb_destroy(dir));
}

TEST(shred, one_record)
{
    one_record(false, "s1");
    one_record(false, "w1");
    one_record(true, "s1");
    one_record(true, "w1"); /* the greatest key, which the store itself retains */
}

/* Shredding also erases the key, which contains a name, from LOG, LOG.old, the manifest and the
 * store's deletion notes. */
TEST(shred, the_key_too)
{
    const char *dir = test_dir();
    struct kl_kv *kv = open_store(dir);
    struct kl_buf got = KL_BUF(VALUE_MAX);
    uint8_t name[] = "s'customer-jansen-password";
    const struct kl_bytes key = kl_bytes_of(name, sizeof name - 1);

    put(kv, kl_bytes_of("a", 1), 1);
    for (uint64_t round = 0; round < 3; round++) {
        put(kv, key, 2);
        CHECK_OK(kl_kv_flush(kv));
        CHECK(any_holds(dir, name + 2));
        del(kv, key);
        shred(kv);
        CHECK(!any_holds(dir, name + 2));
        if (round != 0) { /* the first time, LevelDB appends to the manifest that was replaced */
            kl_kv_close(kv);
            kv = open_store(dir);
            CHECK(!any_holds(dir, name + 2));
        }
        CHECK_OK(kl_kv_get(kv, NULL, kl_bytes_of("a", 1), &got));
    }
    kl_buf_wipe(&got);
    kl_kv_close(kv);
}

static unsigned count_lines(const char *dir, const char *name)
{
    char path[PATH_MAX];
    unsigned lines = 0;
    FILE *f;

    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    f = fopen(path, "re");
    if (f == NULL) {
        return 0;
    }
    for (int c = fgetc(f); c != EOF; c = fgetc(f)) {
        lines += c == '\n';
    }
    (void)fclose(f);
    return lines;
}

/* Each shredding adds lines to LOG, which must not grow for as long as the store is open. */
TEST(shred, the_log_file_is_rotated)
{
    const char *dir = test_dir();
    const struct kl_bytes key = kl_bytes_str("s1");
    struct kl_kv *kv = open_store(dir);
    unsigned before = 0;

    for (unsigned rotations = 0; rotations < 2;) {
        unsigned lines;

        put(kv, key, 1);
        del(kv, key);
        shred(kv);
        lines = count_lines(dir, "LOG");
        CHECK(lines != before && lines <= KL_LEVELDB_LOG_LINES);
        rotations += lines < before;
        before = lines;
    }
    kl_kv_close(kv);
    CHECK_EQ(count_lines(dir, "LOG.old"), KL_LEVELDB_LOG_LINES);
}

/* Opening a store erases deleted keys that an earlier release left in LOG and the manifest. */
TEST(shred, keys_that_plain_leveldb_has_kept)
{
    static const char name[] = "s-customer-jansen-password";
    const char *dir = test_dir();
    leveldb_options_t *options = leveldb_options_create();
    leveldb_writeoptions_t *how = leveldb_writeoptions_create();
    char *err = NULL;
    leveldb_t *db;

    leveldb_options_set_create_if_missing(options, 1);
    db = leveldb_open(options, dir, &err);
    CHECK(db != NULL);
    leveldb_put(db, how, name, sizeof name, "v", 1, &err);
    leveldb_compact_range(db, name, sizeof name, name, sizeof name);
    leveldb_delete(db, how, name, sizeof name, &err);
    leveldb_compact_range(db, name, sizeof name, name, sizeof name);
    CHECK(err == NULL);
    leveldb_close(db);
    leveldb_writeoptions_destroy(how);
    leveldb_options_destroy(options);
    CHECK(any_holds(dir, (const uint8_t *)name));
    kl_kv_close(open_store(dir));
    CHECK(!any_holds(dir, (const uint8_t *)name));
}

/* A deleted secret record that was not shredded before a restart is shredded afterwards. */
TEST(shred, after_a_restart)
{
    const char *dir = test_dir();
    struct kl_kv *kv = open_store(dir);
    enum kl_kv_debt owes = KL_KV_OWES_NOTHING;
    uint8_t mark[MARK];

    mark_of(1, mark);
    put(kv, kl_bytes_of("s1", 2), 1);
    put(kv, kl_bytes_of("a1", 2), 2);
    del(kv, kl_bytes_of("a1", 2));
    CHECK_OK(kl_kv_owes(kv, &owes));
    CHECK_EQ(owes, KL_KV_OWES_NOTHING); /* that key is no secret */
    del(kv, kl_bytes_of("s1", 2));
    kl_kv_close(kv);
    kv = open_store(dir);
    CHECK_OK(kl_kv_owes(kv, &owes));
    CHECK(owes == KL_KV_OWES_REMOVED && any_holds(dir, mark));
    shred(kv);
    CHECK(!any_holds(dir, mark));
    kl_kv_close(kv);
}

/* Shredding waits until no snapshot can read the deleted record. */
TEST(shred, waits_for_readers)
{
    const char *dir = test_dir();
    struct kl_kv *kv = open_store(dir);
    const struct kl_bytes key = kl_bytes_of("s1", 2);
    struct kl_buf value = KL_BUF(VALUE_MAX);
    struct kl_kv_snap *snap;
    uint8_t mark[MARK];
    bool more = false;
    enum kl_kv_debt owes = KL_KV_OWES_NOTHING;

    mark_of(1, mark);
    put(kv, key, 1);
    snap = kl_kv_snap_new(kv);
    CHECK(snap != NULL);
    del(kv, key);
    kl_kv_shred_begin(kv);
    CHECK_STATUS(kl_kv_shred(kv, &more), KL_UNAVAILABLE);
    CHECK_STATUS(kl_kv_shred(kv, &more), KL_UNAVAILABLE);
    CHECK_OK(kl_kv_get(kv, snap, key, &value));
    CHECK(memcmp(value.ptr, mark, MARK) == 0);
    CHECK_OK(kl_kv_owes(kv, &owes));
    CHECK_EQ(owes, KL_KV_OWES_REMOVED);
    kl_kv_snap_free(kv, snap);
    shred(kv);
    CHECK(!any_holds(dir, mark));
    kl_buf_wipe(&value);
    kl_kv_close(kv);
}

/* Shredding finishes although a snapshot is always open, if it keeps being replaced by a newer one,
 * as during a comparison of replicas. */
TEST(shred, passes_a_snapshot_that_moves)
{
    const char *dir = test_dir();
    struct kl_kv *kv = open_store(dir);
    struct kl_buf value = KL_BUF(VALUE_MAX);

    CHECK_OK(kl_kv_separate(kv));
    for (uint8_t round = 1; round <= 2; round++) {
        const uint8_t name[] = {KL_STORE_LARGE, round};
        const struct kl_bytes key = kl_bytes_of(name, sizeof name);
        enum kl_status st = KL_UNAVAILABLE;
        struct kl_kv_snap *snap;
        uint8_t mark[MARK];
        bool more = true;

        mark_of(round, mark);
        put(kv, key, round);
        snap = kl_kv_snap_new(kv);
        del(kv, key);
        kl_kv_shred_begin(kv);
        CHECK_STATUS(kl_kv_shred(kv, &more), KL_UNAVAILABLE);
        CHECK_STATUS(kl_kv_shred(kv, &more), KL_UNAVAILABLE);
        CHECK_OK(kl_kv_get(kv, snap, key, &value));
        for (unsigned moves = 0; st != KL_OK || more; moves++) {
            CHECK(moves < 10);
            kl_kv_snap_free(kv, snap);
            snap = kl_kv_snap_new(kv);
            st = kl_kv_shred(kv, &more);
        }
        CHECK(!any_holds(dir, mark));
        kl_kv_snap_free(kv, snap);
    }
    kl_buf_wipe(&value);
    kl_kv_close(kv);
}

static struct kl_bytes key_of(size_t i, uint8_t buf[5])
{
    buf[0] = i % 3 == 0 ? 's' : KL_STORE_LARGE;
    kl_put_be32(buf + 1, (uint32_t)i);
    return kl_bytes_of(buf, 5);
}

/* ---- writes during shredding ---- */

struct again {
    struct kl_kv *kv;
    uint64_t write;
    unsigned after_us;
};

static void *remove_again(void *arg)
{
    const struct again *a = arg;

    (void)usleep(a->after_us);
    put(a->kv, kl_bytes_of("s1", 2), a->write);
    del(a->kv, kl_bytes_of("s1", 2));
    return NULL;
}

/* A key that is written and deleted again during shredding has its new value shredded too. */
TEST(shred, removed_again_meanwhile)
{
    enum { ROUNDS = 20 };
    uint64_t rng = test_seed();
    const char *dir = test_dir();
    struct kl_kv *kv = open_store(dir);

    for (uint64_t i = 1; i < ROUNDS; i++) {
        struct again a = {kv, 2 * i, (unsigned)(test_random(&rng) % 20000)};
        bool more = false;
        uint8_t mark[MARK];
        pthread_t thread;

        put(kv, kl_bytes_of("s1", 2), 2 * i + 1);
        del(kv, kl_bytes_of("s1", 2));
        kl_kv_shred_begin(kv);
        CHECK_EQ(pthread_create(&thread, NULL, remove_again, &a), 0);
        CHECK_OK(kl_kv_shred(kv, &more));
        CHECK_EQ(pthread_join(thread, NULL), 0);
        shred(kv);
        mark_of(2 * i, mark);
        CHECK(!any_holds(dir, mark));
    }
    kl_kv_close(kv);
}

/* ---- earlier releases ---- */

/* Makes the store look like one from an earlier release by deleting its "noted" marker. */
static void make_old(const char *dir)
{
    leveldb_options_t *options = leveldb_options_create();
    leveldb_writeoptions_t *how = leveldb_writeoptions_create();
    static const char noted[] = "\xff\xffnoted";
    char *err = NULL;
    leveldb_t *db = leveldb_open(options, dir, &err);

    CHECK(db != NULL);
    leveldb_delete(db, how, noted, sizeof noted - 1, &err);
    CHECK(err == NULL);
    leveldb_close(db);
    leveldb_writeoptions_destroy(how);
    leveldb_options_destroy(options);
}

/* Checks that shredding erases records that were deleted without a note, wherever they are
 * stored. */
static void removed_long_ago(bool separate, uint64_t *rng)
{
    enum { N = 3000, PART = 50 };
    const char *dir = test_dir();
    struct kl_kv *kv = disk_open(dir); /* no key is secret: nothing is noted */
    bool gone[N] = {false};
    enum kl_kv_debt owes = KL_KV_OWES_NOTHING;
    struct kl_buf got = KL_BUF(VALUE_MAX);
    uint8_t key[5];
    uint8_t mark[MARK];

    if (separate) {
        CHECK_OK(kl_kv_separate(kv));
    }
    for (uint32_t i = 0; i < N; i++) {
        size_t j = test_random(rng) % (i + 1);

        put(kv, key_of(i, key), i + 1);
        if (i + 1 == N || test_random(rng) % 2 == 0) {
            j = i + 1 == N ? i : j;
            del(kv, key_of(j, key));
            gone[j] = true;
        }
        if (i + 1 != N && test_random(rng) % 200 == 0) {
            CHECK_OK(kl_kv_flush(kv));
        }
    }
    kl_kv_close(kv);
    /* Prove that there is something to shred. The store is closed, so that no compaction
     * interferes. */
    mark_of(N, mark);
    CHECK(any_holds(dir, mark));
    make_old(dir);
    kv = open_store(dir);
    CHECK_OK(kl_kv_owes(kv, &owes));
    CHECK_EQ(owes, KL_KV_OWES_ALL);
    shred(kv);
    for (uint32_t i = 0; i < N; i++) {
        mark_of(i + 1, mark);
        CHECK_STATUS(kl_kv_get(kv, NULL, key_of(i, key), &got), gone[i] ? KL_NOT_FOUND : KL_OK);
        CHECK(gone[i] || memcmp(got.ptr, mark, MARK) == 0);
        CHECK((i % PART != 0 && i + 1 != N) || any_holds(dir, mark) == !gone[i]);
    }
    kl_kv_close(kv);
    kv = open_store(dir);
    CHECK_OK(kl_kv_owes(kv, &owes));
    CHECK_EQ(owes, KL_KV_OWES_NOTHING); /* the full rewrite is not repeated */
    kl_kv_close(kv);
    kl_buf_wipe(&got);
}

TEST(shred, what_earlier_releases_removed)
{
    uint64_t rng = test_seed();

    for (unsigned round = 0; round < 4; round++) {
        removed_long_ago(round % 2 != 0, &rng);
    }
}

/* ---- little room ---- */

static void fill(struct kl_kv *kv, size_t n)
{
    static uint8_t value[VALUE_MAX];
    struct kl_batch b;

    kl_batch_init(&b, 1 << 20);
    for (size_t i = 0; i < n; i++) {
        uint8_t key[5] = {'s'};

        kl_put_be32(key + 1, (uint32_t)i);
        mark_of(i, value);
        kl_batch_clear(&b);
        kl_batch_put(&b, kl_bytes_of(key, sizeof key), kl_bytes_of(value, sizeof value));
        CHECK_OK(kl_kv_write(kv, &b, false));
    }
    kl_batch_done(&b);
}

/* Shredding that runs out of space fails instead of reporting success, even if removing its partial
 * output frees the space again at once. */
TEST(shred, on_a_disk_that_is_nearly_full)
{
    enum { N = 7000, STEP = 250, LEFT = 18 << 20 };
    const char *disk = disk_small(200);
    enum kl_status st = KL_OK;
    bool more = true;
    struct kl_kv *kv;
    char dir[PATH_MAX];

    CHECK(snprintf(dir, sizeof dir, "%s/state", disk) < PATH_MAX);
    kv = open_store(dir);
    fill(kv, N);
    CHECK_OK(kl_kv_flush(kv));
    for (uint32_t i = 0; i < N; i += STEP) {
        uint8_t key[5] = {'s'};

        kl_put_be32(key + 1, i);
        del(kv, kl_bytes_of(key, sizeof key));
    }
    CHECK_OK(kl_kv_flush(kv));
    disk_fill(disk, LEFT);
    kl_kv_shred_begin(kv);
    while (more && st == KL_OK) {
        st = kl_kv_shred(kv, &more);
    }
    disk_empty(disk);
    if (st != KL_OK) {
        CHECK_STATUS(st, KL_NO_SPACE);
        shred(kv);
    }
    for (uint64_t i = 0; i < N; i += 4 * (uint64_t)STEP) {
        uint8_t mark[MARK];

        mark_of(i, mark);
        CHECK(!any_holds(dir, mark));
    }
    kl_kv_close(kv);
    disk_drop(disk);
}

/* ---- random operations ---- */

struct thing {
    uint64_t write; /* the write that made its value; 0 if it is absent */
    uint64_t removed[64];
    size_t removed_n;
};

/* Makes a random change. Small keys may be reused after deletion; new large keys only increase. */
static void change(struct kl_kv *kv, struct thing *things, size_t *known, uint64_t write,
                   uint64_t *rng)
{
    static uint8_t value[VALUE_MAX];
    size_t i =
        *known < KEYS && test_random(rng) % 3 == 0 ? (*known)++ : test_random(rng) % (*known + 1);
    struct thing *t = &things[i < KEYS ? i : 0];
    struct kl_batch b;
    uint8_t key[5];

    i = (size_t)(t - things);
    kl_batch_init(&b, 1 << 20);
    if (t->write != 0 && test_random(rng) % 2 == 0) {
        kl_batch_del(&b, key_of(i, key));
        CHECK(t->removed_n < 64);
        t->removed[t->removed_n++] = t->write;
        t->write = 0;
    } else if (t->write != 0 || i % 3 == 0 || i + 1 == *known) {
        t->write = write; /* overwritten values need not be shredded while the key exists */
        mark_of(write, value);
        kl_batch_put(&b, key_of(i, key),
                     kl_bytes_of(value, MARK + test_random(rng) % (VALUE_MAX - MARK)));
    }
    CHECK_OK(kl_kv_write(kv, &b, test_random(rng) % 20 == 0));
    kl_batch_done(&b);
}

static void check_things(const char *dir, struct kl_kv *kv, struct thing *things)
{
    struct kl_buf got = KL_BUF(VALUE_MAX);
    uint8_t mark[MARK];
    uint8_t key[5];

    for (size_t i = 0; i < KEYS; i++) {
        struct thing *t = &things[i];

        CHECK_STATUS(kl_kv_get(kv, NULL, key_of(i, key), &got),
                     t->write == 0 ? KL_NOT_FOUND : KL_OK);
        if (t->write != 0) {
            mark_of(t->write, mark);
            CHECK(memcmp(got.ptr, mark, MARK) == 0);
            CHECK(i % 16 != 0 || any_holds(dir, mark));
        }
        while (t->removed_n != 0) {
            mark_of(t->removed[--t->removed_n], mark);
            CHECK(!any_holds(dir, mark));
        }
    }
    kl_buf_wipe(&got);
}

TEST(shred, everything_that_was_removed)
{
    static struct thing things[KEYS];
    uint64_t rng = test_seed();
    const char *dir = test_dir();
    struct kl_kv *kv = open_store(dir);
    uint64_t write = 0;
    size_t known = 0;

    for (unsigned round = 0; round < 6; round++) {
        if (round == 2) {
            CHECK_OK(kl_kv_separate(kv));
        }
        for (unsigned i = 0; i < test_rounds(400); i++) {
            change(kv, things, &known, ++write, &rng);
            if (test_random(&rng) % 100 == 0) {
                CHECK_OK(kl_kv_flush(kv));
            }
            if (test_random(&rng) % 200 == 0) {
                kl_kv_close(kv);
                kv = open_store(dir);
            }
        }
        shred(kv);
        check_things(dir, kv, things);
    }
    kl_kv_close(kv);
}
