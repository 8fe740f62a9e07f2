/* Tests that scans of a LevelDB store cross deleted records only once, and never miss a record. */
#include "server/store/gaps.h"

#include "tests/lib/test.h"
#include "tests/unit/store/disk.h"

#include <leveldb/c.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>

enum { KEY_SIZE = 400, RECORDS = 2000, PINS = 3, STEPS = 1500, FLUSHES = 10 };

/* The number of times that this thread moved an iterator. Each move may cross deleted records. */
static _Thread_local unsigned moves;

/* NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp): the linker's names */
void __real_leveldb_iter_seek(leveldb_iterator_t *it, const char *key, size_t len);
void __wrap_leveldb_iter_seek(leveldb_iterator_t *it, const char *key, size_t len);
void __real_leveldb_iter_next(leveldb_iterator_t *it);
void __wrap_leveldb_iter_next(leveldb_iterator_t *it);

void __wrap_leveldb_iter_seek(leveldb_iterator_t *it, const char *key, size_t len)
{
    moves++;
    __real_leveldb_iter_seek(it, key, len);
}

void __wrap_leveldb_iter_next(leveldb_iterator_t *it)
{
    moves++;
    __real_leveldb_iter_next(it);
}
/* NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp) */

/* A clock by which every move is slow. */
static uint64_t slow_clock(void)
{
    return (uint64_t)moves * 8 * KL_GAP_COST_MIN;
}

static struct kl_kv *open_store(uint64_t (*clock)(void))
{
    struct kl_kv *kv = disk_open(test_dir());

    kv->clock = clock;
    kv->hurries = true;
    return kv;
}

/* Puts or deletes the records with the numbers from `first` to `last`. */
static void change(struct kl_kv *kv, char family, unsigned first, unsigned last, bool put)
{
    struct kl_batch batch;
    char key[16];

    kl_batch_init(&batch, 1 << 20);
    for (unsigned i = first; i <= last; i++) {
        (void)snprintf(key, sizeof key, "%c%05u", family, i);
        if (put) {
            kl_batch_put(&batch, kl_bytes_str(key), kl_bytes_str("v"));
        } else {
            kl_batch_del(&batch, kl_bytes_str(key));
        }
    }
    CHECK_OK(kl_kv_write(kv, &batch, false));
    kl_batch_done(&batch);
}

static bool count(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    (void)key;
    (void)value;
    ++*(unsigned *)arg;
    return true;
}

/* Checks the number of records in [from, to), and returns the number of moves of that scan. */
static unsigned scan(struct kl_kv *kv, struct kl_kv_snap *snap, const char *from, const char *to,
                     unsigned records)
{
    const unsigned before = moves;
    unsigned n = 0;

    CHECK_OK(kl_kv_scan(kv, snap, kl_bytes_str(from), kl_bytes_str(to), count, &n));
    CHECK_EQ(n, records);
    return moves - before;
}

TEST(gaps, deleted_records_are_crossed_once)
{
    struct kl_kv *kv = open_store(slow_clock);

    change(kv, 'q', 0, RECORDS, true);
    change(kv, 'q', 0, RECORDS, false);
    CHECK_EQ(scan(kv, NULL, "p", "q", 0), 1);
    CHECK_EQ(scan(kv, NULL, "p", "q", 0), 0);
    CHECK_EQ(scan(kv, NULL, "q", "r", 0), 0);
    /* A new record divides the gap. A scan reads it without crossing either part. */
    change(kv, 'q', 7, 7, true);
    CHECK_EQ(scan(kv, NULL, "p", "q", 0), 0);
    CHECK_EQ(scan(kv, NULL, "q", "r", 1), 1);
    change(kv, 'q', 7, 7, false);
    CHECK_EQ(scan(kv, NULL, "q", "r", 0), 1);
    CHECK_EQ(scan(kv, NULL, "q", "r", 0), 0);
    kl_kv_close(kv);
}

TEST(gaps, snapshots_keep_their_records)
{
    struct kl_kv *kv = open_store(slow_clock);
    struct kl_kv_snap *before = kl_kv_snap_new(kv);
    struct kl_kv_snap *between;

    change(kv, 'q', 1, RECORDS, true);
    between = kl_kv_snap_new(kv);
    /* A gap that an old snapshot finds does not hide newer records. */
    (void)scan(kv, before, "a", "z", 0);
    (void)scan(kv, NULL, "a", "z", RECORDS);
    /* A gap in the newest state does not hide the records of an old snapshot. */
    change(kv, 'q', 1, RECORDS, false);
    (void)scan(kv, NULL, "a", "z", 0);
    (void)scan(kv, between, "a", "z", RECORDS);
    kl_kv_snap_free(kv, before);
    kl_kv_snap_free(kv, between);
    kl_kv_close(kv);
}

/* Many cheap gaps do not evict an expensive one that is in use, but do evict it once it is not. */
TEST(gaps, eviction)
{
    struct kl_gaps *gaps = kl_gaps_new();
    struct kl_gap gap;
    char from[16];
    char to[16];

    kl_gaps_note(gaps, kl_bytes_str("x"), kl_bytes_str("y"), 0, 10 * KL_GAP_COST_MIN);
    for (unsigned i = 0; i < 40 * KL_GAPS_MAX; i++) {
        (void)snprintf(from, sizeof from, "a%05u", i);
        (void)snprintf(to, sizeof to, "a%05u+", i);
        kl_gaps_note(gaps, kl_bytes_str(from), kl_bytes_str(to), 0, KL_GAP_COST_MIN);
        if (i < 20 * KL_GAPS_MAX && i % (4 * KL_GAPS_MAX) == 0) {
            CHECK(kl_gaps_next(gaps, kl_bytes_str("x"), 0, &gap));
        }
    }
    CHECK(!kl_gaps_next(gaps, kl_bytes_str("x"), 0, &gap));
    kl_gaps_free(gaps);
}

/* ---- scans beside a writer ---- */

enum { READERS = 2, PLACES = 40, WRITES = 1000 };

struct race {
    struct kl_kv *kv;
    atomic_bool done;
    atomic_uint scans, wrong;
};

static void *scan_until_done(void *arg)
{
    struct race *race = arg;

    for (unsigned i = 0; !atomic_load(&race->done); i++) {
        struct kl_kv_snap *snap = i % 2 == 0 ? NULL : kl_kv_snap_new(race->kv);
        unsigned n = 0;

        if (kl_kv_scan(race->kv, snap, kl_bytes_str("a"), kl_bytes_str("z"), count, &n) != KL_OK ||
            n != 1) {
            atomic_fetch_add(&race->wrong, 1);
        }
        kl_kv_snap_free(race->kv, snap);
        atomic_fetch_add(&race->scans, 1);
    }
    return NULL;
}

/* Moves the store's only record with one atomic write. */
static void move_record(struct kl_kv *kv, unsigned from, unsigned to)
{
    const uint8_t keys[2][2] = {{(uint8_t)('a' + from % 4), (uint8_t)from},
                                {(uint8_t)('a' + to % 4), (uint8_t)to}};
    struct kl_batch batch;

    kl_batch_init(&batch, 1024);
    kl_batch_del(&batch, kl_bytes_of(keys[0], 2));
    kl_batch_put(&batch, kl_bytes_of(keys[1], 2), kl_bytes_str("v"));
    CHECK_OK(kl_kv_write(kv, &batch, false));
    kl_batch_done(&batch);
}

/* Every scan finds the record, although it keeps moving into ranges that were just found empty. */
TEST(gaps, threads_never_miss_a_moving_record)
{
    struct race race = {.kv = open_store(slow_clock)};
    pthread_t readers[READERS];

    move_record(race.kv, 0, 0);
    for (size_t i = 0; i < READERS; i++) {
        CHECK_EQ(pthread_create(&readers[i], NULL, scan_until_done, &race), 0);
    }
    for (unsigned i = 0; i < WRITES; i++) {
        move_record(race.kv, i % PLACES, (i + 1) % PLACES);
        while (atomic_load(&race.scans) <= i) {
            (void)sched_yield();
        }
    }
    atomic_store(&race.done, true);
    for (size_t i = 0; i < READERS; i++) {
        CHECK_EQ(pthread_join(readers[i], NULL), 0);
    }
    CHECK_EQ(atomic_load(&race.wrong), 0);
    kl_kv_close(race.kv);
}

/* ---- random steps, compared with the in-memory store ---- */

static struct {
    uint64_t rng;
    struct kl_kv *kv[2]; /* the LevelDB store and the model */
    struct kl_kv_snap *pins[PINS][2];
    bool scanning;
} run;

static unsigned draw(unsigned n)
{
    run.rng = run.rng * 6364136223846793005u + 1442695040888963407u;
    return (unsigned)(run.rng >> 33) % n;
}

/* Draws from few keys, which include direct neighbours and keys too long to bound a gap. */
static struct kl_bytes draw_key(uint8_t buf[KEY_SIZE])
{
    static const size_t lens[] = {1, 2, 2, 2, 3, KL_GAP_KEY_MAX, KEY_SIZE};

    memset(buf, 0, KEY_SIZE);
    buf[0] = (uint8_t)('a' + draw(5));
    buf[1] = (uint8_t)draw(12);
    return kl_bytes_of(buf, lens[draw(sizeof lens / sizeof lens[0])]);
}

static void write_some(void)
{
    const unsigned puts_in_10 = draw(8);
    uint8_t buf[KEY_SIZE];
    struct kl_batch batch;

    kl_batch_init(&batch, 1 << 20);
    for (unsigned n = 1 + draw(8); n != 0; n--) {
        if (draw(10) < puts_in_10) {
            kl_batch_put(&batch, draw_key(buf), kl_bytes_str("v"));
        } else {
            kl_batch_del(&batch, draw_key(buf));
        }
    }
    CHECK_OK(kl_kv_write(run.kv[0], &batch, false));
    CHECK_OK(kl_kv_write(run.kv[1], &batch, false));
    kl_batch_done(&batch);
}

/* Sometimes writes to the stores in the middle of a scan, as another thread would. */
static uint64_t writing_clock(void)
{
    if (run.scanning && draw(100) == 0) {
        write_some();
    }
    return slow_clock();
}

static bool collect(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    kl_batch_put(arg, key, value);
    return true;
}

static void compare_scans(struct kl_kv_snap *const snaps[2])
{
    uint8_t bufs[2][KEY_SIZE];
    const struct kl_bytes from = draw(10) == 0 ? kl_bytes_of(NULL, 0) : draw_key(bufs[0]);
    const struct kl_bytes to = draw(10) == 0 ? kl_bytes_of(NULL, 0) : draw_key(bufs[1]);
    struct kl_batch found[2];

    kl_batch_init(&found[0], 1 << 20);
    kl_batch_init(&found[1], 1 << 20);
    CHECK_OK(kl_kv_scan(run.kv[1], snaps[1], from, to, collect, &found[1]));
    run.scanning = true;
    CHECK_OK(kl_kv_scan(run.kv[0], snaps[0], from, to, collect, &found[0]));
    run.scanning = false;
    CHECK(kl_bytes_eq(kl_buf_bytes(&found[0].ops), kl_buf_bytes(&found[1].ops)));
    kl_batch_done(&found[0]);
    kl_batch_done(&found[1]);
}

static void pin(unsigned i, bool again)
{
    for (size_t k = 0; k < 2; k++) {
        kl_kv_snap_free(run.kv[k], run.pins[i][k]);
        run.pins[i][k] = again ? kl_kv_snap_new(run.kv[k]) : NULL;
    }
}

TEST(gaps, scans_match_the_memory_store)
{
    struct kl_kv_snap *const newest[2] = {NULL, NULL};

    run.rng = test_seed();
    run.kv[0] = open_store(writing_clock);
    CHECK_OK(kl_kv_memory_new(&run.kv[1]));
    for (unsigned step = 1; step <= test_rounds(STEPS); step++) {
        write_some();
        if (draw(10) == 0) {
            pin(draw(PINS), true);
        }
        if (step % (STEPS / FLUSHES) == 0) {
            CHECK_OK(kl_kv_flush(run.kv[0])); /* This detaches the snapshots. */
        }
        compare_scans(run.pins[draw(PINS)]);
        compare_scans(newest);
        compare_scans(newest);
    }
    for (unsigned i = 0; i < PINS; i++) {
        pin(i, false);
    }
    kl_kv_close(run.kv[0]);
    kl_kv_close(run.kv[1]);
}
