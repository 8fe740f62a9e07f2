/*
 * The faults of LevelDB 1.23 that the store works around: tables that split a key, and errors during a manual compaction.
 */
#include "tests/unit/store/disk.h"

#include "common/limits.h"
#include "tests/lib/test.h"

#include <errno.h>
#include <leveldb/c.h>
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { KEYS = 8000, KEY_LEN = 500, KEY_STEP = 1000 };

static const struct kl_bytes all = {NULL, 0};

static struct kl_bytes key_of(unsigned i, uint8_t buf[KEY_LEN])
{
    memset(buf, '-', KEY_LEN);
    kl_put_be32(buf + 1, i);
    return kl_bytes_of(buf, KEY_LEN);
}

/* Writes record i, or deletes it if `value` is NULL. */
static enum kl_status write_one(struct kl_kv *kv, unsigned i, const struct kl_bytes *value,
                                bool sync)
{
    uint8_t key[KEY_LEN];
    struct kl_batch batch;
    enum kl_status st;

    kl_batch_init(&batch, KL_BATCH_MAX);
    if (value == NULL) {
        kl_batch_del(&batch, key_of(i, key));
    } else {
        kl_batch_put(&batch, key_of(i, key), *value);
    }
    st = kl_kv_write(kv, &batch, sync);
    kl_batch_done(&batch);
    return st;
}

static bool count(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    (void)key;
    (void)value;
    ++*(unsigned *)arg;
    return true;
}

static unsigned records(struct kl_kv *kv)
{
    unsigned n = 0;

    CHECK_OK(kl_kv_scan(kv, NULL, all, all, count, &n));
    return n;
}

/* ---- split keys ---- */

static leveldb_t *open_plain(const char *dir)
{
    leveldb_options_t *options = leveldb_options_create();
    char *err = NULL;
    leveldb_t *db;

    leveldb_options_set_create_if_missing(options, 1);
    leveldb_options_set_compression(options, leveldb_no_compression);
    leveldb_options_set_write_buffer_size(options, 64 << 20);
    db = leveldb_open(options, dir, &err);
    leveldb_options_destroy(options);
    CHECK(err == NULL);
    return db;
}

static void write_plain(leveldb_t *db, unsigned first, unsigned end, bool deletes)
{
    leveldb_writeoptions_t *how = leveldb_writeoptions_create();
    uint8_t key[KEY_LEN];
    char *err = NULL;

    for (unsigned i = first; i < end; i++) {
        if (deletes) {
            leveldb_delete(db, how, (const char *)key_of(i, key).ptr, KEY_LEN, &err);
        } else {
            leveldb_put(db, how, (const char *)key_of(i, key).ptr, KEY_LEN, "v", 1, &err);
        }
    }
    leveldb_writeoptions_destroy(how);
    CHECK(err == NULL);
}

/* Writes a store as earlier releases did: all keys but the last are deleted, and merged under a LevelDB snapshot. */
static void make_split_store(const char *dir)
{
    leveldb_t *db = open_plain(dir);
    const leveldb_snapshot_t *snapshot;

    write_plain(db, 0, KEYS + 1, false);
    leveldb_close(db);
    db = open_plain(dir);
    snapshot = leveldb_create_snapshot(db);
    write_plain(db, 0, KEYS, true);
    leveldb_compact_range(db, NULL, 0, NULL, 0);
    leveldb_release_snapshot(db, snapshot);
    leveldb_close(db);
}

/* Deleted keys reappear in plain LevelDB, which proves that the store used below has split keys. */
TEST(split_keys, come_back_in_plain_leveldb)
{
    const char *dir = test_dir();
    uint8_t key[KEY_LEN];
    struct kl_kv *kv;
    leveldb_t *db;

    make_split_store(dir);
    db = open_plain(dir);
    for (unsigned i = 1; i < KEYS; i += KEY_STEP) {
        const char *at = (const char *)key_of(i, key).ptr;

        write_plain(db, i, i + 1, true);
        leveldb_compact_range(db, at, KEY_LEN, at, KEY_LEN);
    }
    leveldb_close(db);
    kv = disk_open(dir);
    if (records(kv) == 1) {
        kl_kv_close(kv);
        print_message("SKIPPED: this LevelDB does not have the fault\n");
        skip();
    }
    CHECK(records(kv) < KEYS / 100);
    kl_kv_close(kv);
}

static void merge_one_by_one(const char *dir)
{
    struct kl_kv *kv = disk_open(dir);
    uint8_t key[KEY_LEN];

    for (unsigned i = 1; i < KEYS; i += KEY_STEP) {
        CHECK_OK(write_one(kv, i, NULL, false));
        CHECK_OK(kl_kv_compact(kv, key_of(i, key), key_of(i, key)));
        CHECK_EQ(records(kv), 1);
    }
    kl_kv_close(kv);
}

TEST(split_keys, of_an_earlier_release_stay_deleted)
{
    const char *dir = test_dir();

    make_split_store(dir);
    merge_one_by_one(dir);
}

/* Four tables in level 0 make LevelDB compact as soon as it is opened. */
TEST(split_keys, stay_deleted_when_a_compaction_is_due_at_the_start)
{
    const char *dir = test_dir();

    make_split_store(dir);
    for (unsigned i = 0; i < 4; i++) {
        leveldb_t *db = open_plain(dir);

        write_plain(db, 1, 2, true);
        leveldb_close(db);
    }
    merge_one_by_one(dir);
}

/* ---- snapshots ---- */

struct reader {
    struct kl_kv *kv;
    struct kl_kv_snap *snap;
    unsigned next, wrong;
};

static bool expect_even(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct reader *r = arg;
    struct kl_buf got = KL_BUF(KEY_LEN);
    uint8_t buf[KEY_LEN];

    r->wrong += kl_kv_get(r->kv, r->snap, key_of(r->next + 1, buf), &got) != KL_NOT_FOUND;
    r->wrong += kl_kv_get(r->kv, r->snap, key, &got) != KL_OK;
    r->wrong += !kl_bytes_eq(key, key_of(r->next, buf)) || !kl_bytes_eq(value, kl_bytes_str("old"));
    r->next += 2;
    kl_buf_wipe(&got);
    return true;
}

static void *read_snapshot(void *arg)
{
    struct reader *r = arg;

    for (unsigned pass = 0; pass < 3; pass++) {
        r->next = 0;
        r->wrong +=
            kl_kv_scan(r->kv, r->snap, all, all, expect_even, r) != KL_OK || r->next != KEYS;
    }
    return NULL;
}

/* Threads can share a snapshot's iterators during compaction, even when they look up more missing
 * keys than the snapshot caches. */
TEST(snapshot, is_shared_by_threads_while_the_store_is_compacted)
{
    const struct kl_bytes old = kl_bytes_str("old");
    struct kl_kv *kv = disk_open(test_dir());
    struct reader readers[2];
    pthread_t threads[2];
    struct kl_kv_snap *snap;

    for (unsigned i = 0; i < KEYS; i += 2) {
        CHECK_OK(write_one(kv, i, &old, false));
    }
    snap = kl_kv_snap_new(kv);
    CHECK(snap != NULL);
    for (size_t i = 0; i < 2; i++) {
        readers[i] = (struct reader){.kv = kv, .snap = snap};
        CHECK_EQ(pthread_create(&threads[i], NULL, read_snapshot, &readers[i]), 0);
    }
    CHECK_OK(kl_kv_flush(kv));
    for (unsigned i = 0; i < KEYS; i++) {
        CHECK_OK(write_one(kv, i, i % 2 == 0 ? NULL : &old, false));
    }
    CHECK_OK(kl_kv_compact(kv, all, all));
    for (size_t i = 0; i < 2; i++) {
        CHECK_EQ(pthread_join(threads[i], NULL), 0);
        (void)read_snapshot(&readers[i]);
        CHECK_EQ(readers[i].wrong, 0);
    }
    kl_kv_snap_free(kv, snap);
    kl_kv_close(kv);
}

/* ---- errors during a manual compaction ---- */

enum disk { WORKS, COUNTS_TABLES, STALLED, FULL };

static _Atomic enum disk disk;
static atomic_uint tables_to_pass;
static atomic_bool logs_fail, written;

/* Stalls a compaction after its first table until the writer is done or seems to wait. The disk is full from then on. */
int fdatasync(int fd)
{
    char link[64];
    char path[PATH_MAX] = "";

    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    (void)!readlink(link, path, sizeof path - 1);
    if (strstr(path, ".ldb") != NULL ? disk == FULL : logs_fail && strstr(path, ".log") != NULL) {
        errno = ENOSPC;
        return -1;
    }
    if (strstr(path, ".ldb") != NULL && disk == COUNTS_TABLES && tables_to_pass-- == 0) {
        disk = STALLED;
        for (unsigned waited_ms = 0; !written && waited_ms < 1500; waited_ms += 10) {
            (void)usleep(10000);
        }
        disk = FULL;
    }
    return (int)syscall(SYS_fdatasync, fd);
}

struct compaction {
    struct kl_kv *kv;
    enum kl_status st;
};

static void *compact_all(void *arg)
{
    struct compaction *c = arg;

    c->st = kl_kv_compact(c->kv, all, all);
    return NULL;
}

static void fail_during_compaction(bool in_log)
{
    enum {
        OLD = 100,
        NEW = 200,
        VALUE_LEN = 30000
    }; /* 3 MB make two tables, and 6 MB overflow the memtable */
    static const uint8_t bytes[VALUE_LEN];
    const struct kl_bytes value = kl_bytes_of(bytes, sizeof bytes);
    struct compaction c = {.kv = disk_open(test_dir())};
    enum kl_status st = KL_OK;
    unsigned n = OLD;
    pthread_t thread;

    for (unsigned i = 0; i < OLD; i++) {
        CHECK_OK(write_one(c.kv, i, &value, false));
    }
    CHECK_OK(kl_kv_flush(c.kv));
    CHECK_OK(write_one(c.kv, 1, &value, false));
    written = false;
    tables_to_pass = 1; /* lets the memtable's table be written */
    disk = COUNTS_TABLES;
    CHECK_EQ(pthread_create(&thread, NULL, compact_all, &c), 0);
    while (disk == COUNTS_TABLES) {
        (void)usleep(1000);
    }
    logs_fail = in_log;
    while (st == KL_OK && n < OLD + NEW) {
        st = in_log ? write_one(c.kv, 1, &value, true) : write_one(c.kv, n, &value, false);
        n += st == KL_OK;
    }
    written = true;
    CHECK_EQ(pthread_join(thread, NULL), 0);
    disk = WORKS;
    logs_fail = false;
    CHECK_STATUS(c.st, KL_NO_SPACE);
    CHECK(st == KL_OK || st == KL_NO_SPACE || (in_log && st == KL_IO));
    CHECK_OK(kl_kv_compact(c.kv, all, all));
    CHECK_EQ(records(c.kv), n);
    kl_kv_close(c.kv);
}

TEST(manual_compaction, survives_a_full_disk_while_the_memtable_fills)
{
    fail_during_compaction(false);
}

TEST(manual_compaction, survives_a_failed_sync_of_the_log)
{
    fail_during_compaction(true);
}
