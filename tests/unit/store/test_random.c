/*
 * Drives the LevelDB store and the in-memory store with the same random steps, and compares them, and every pinned state,
 * after each step. Keys are long and values short, so that tables often end right behind a deletion.
 */
#include "tests/unit/store/disk.h"

#include "common/limits.h"
#include "tests/lib/test.h"

#include <limits.h>
#include <string.h>

enum { KEYS = 7000, KEY_LEN = 500, VALUE_MAX = 40, BATCH = 500, PINS = 2, STEPS = 120 };

struct pin {
    struct kl_kv_snap *real, *model; /* NULL if the slot is unused */
};

struct run {
    uint64_t rng;
    const char *disk; /* NULL if the disk never fills */
    bool full;
    char dir[PATH_MAX];
    struct kl_kv *real, *model;
    struct pin pins[PINS];
    unsigned end; /* one past the greatest key that was put */
    unsigned step;
    const char *doing;
};

static unsigned draw(struct run *r, unsigned below)
{
    return (unsigned)(test_random(&r->rng) >> 33) % below;
}

/* Most keys are ordinary, the next ones are shredded, and the last ones are also kept in "versions". */
static struct kl_bytes key_of(unsigned i, uint8_t buf[KEY_LEN])
{
    memset(buf, '-', KEY_LEN);
    buf[0] = i < KEYS - 600 ? 'n' : i < KEYS - 300 ? 's' : KL_STORE_LARGE;
    kl_put_be32(buf + 1, i);
    return kl_bytes_of(buf, KEY_LEN);
}

static bool is_secret(struct kl_bytes key)
{
    return key.ptr[0] != 'n';
}

static void open_real(struct run *r)
{
    enum kl_kv_debt owes = KL_KV_OWES_NOTHING;

    r->real = disk_open(r->dir);
    r->real->is_secret = is_secret;
    CHECK_OK(kl_kv_owes(r->real, &owes));
    CHECK_OK(kl_kv_separate(r->real));
}

/* ---- comparing ---- */

struct comparison {
    struct run *run;
    struct pin pin;
    struct kl_buf value;
    unsigned records, wrong;
};

static bool count(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    (void)key;
    (void)value;
    ++*(unsigned *)arg;
    return true;
}

static bool compare_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct comparison *c = arg;
    struct run *r = c->run;

    /* Callers read and scan from inside a scan, and keep using the record afterwards. */
    if (draw(r, 1000) == 0) {
        uint8_t buf[2][KEY_LEN];
        const unsigned i = draw(r, KEYS - 5);
        const struct kl_bytes from = key_of(i, buf[0]);
        const struct kl_bytes to = key_of(i + 5, buf[1]);
        unsigned real = 0;
        unsigned model = 0;

        c->wrong += kl_kv_scan(r->real, c->pin.real, from, to, count, &real) != KL_OK ||
                    kl_kv_scan(r->model, c->pin.model, from, to, count, &model) != KL_OK ||
                    real != model;
    }
    c->records++;
    c->wrong += kl_kv_get(r->model, c->pin.model, key, &c->value) != KL_OK ||
                !kl_bytes_eq(kl_buf_bytes(&c->value), value);
    return true;
}

static void compare(struct run *r, struct pin pin)
{
    static const struct kl_bytes all = {NULL, 0};
    struct comparison c = {.run = r, .pin = pin, .value = KL_BUF(VALUE_MAX)};
    struct kl_buf got = KL_BUF(VALUE_MAX);
    unsigned records = 0;

    CHECK_OK(kl_kv_scan(r->real, pin.real, all, all, compare_record, &c));
    CHECK_OK(kl_kv_scan(r->model, pin.model, all, all, count, &records));
    for (unsigned n = 0; n < 100; n++) {
        uint8_t buf[KEY_LEN];
        const struct kl_bytes key = key_of(draw(r, KEYS), buf);
        const enum kl_status st = kl_kv_get(r->model, pin.model, key, &c.value);

        /* A lookup by key in a snapshot may find large records that were added later (kv.h). */
        if (st == KL_OK || pin.real == NULL || key.ptr[0] != KL_STORE_LARGE) {
            c.wrong += kl_kv_get(r->real, pin.real, key, &got) != st ||
                       (st == KL_OK && !kl_bytes_eq(kl_buf_bytes(&got), kl_buf_bytes(&c.value)));
        }
    }
    kl_buf_wipe(&c.value);
    kl_buf_wipe(&got);
    if (c.wrong != 0 || c.records != records) {
        fail_msg("step %u (%s): the %s state has %u records instead of %u, and %u reads are wrong",
                 r->step, r->doing, pin.real == NULL ? "newest" : "pinned", c.records, records,
                 c.wrong);
    }
}

/* ---- steps ---- */

static bool succeeded(const struct run *r, enum kl_status st)
{
    if (!r->full || st != KL_NO_SPACE) {
        CHECK_OK(st);
    }
    return st == KL_OK;
}

/* Puts or deletes the keys from `first` up to `end`. */
static void change(struct run *r, unsigned first, unsigned end, bool deletes)
{
    struct kl_batch batch;
    uint8_t key[KEY_LEN];
    uint8_t value[VALUE_MAX] = {0};

    kl_batch_init(&batch, KL_BATCH_MAX);
    for (unsigned i = first; i < end; i++) {
        kl_put_be64(value, test_random(&r->rng));
        if (deletes) {
            /* A new large record must have a greater key than all that were used before it (kv.h). */
            kl_batch_del(&batch, key_of(i < r->end ? i : 0, key));
        } else {
            kl_batch_put(&batch, key_of(i, key), kl_bytes_of(value, draw(r, VALUE_MAX)));
        }
        if (batch.count == BATCH || i + 1 == end) {
            if (succeeded(r, kl_kv_write(r->real, &batch, false))) {
                CHECK_OK(kl_kv_write(r->model, &batch, false));
                r->end = deletes || i < r->end ? r->end : i + 1;
            }
            kl_batch_clear(&batch);
        }
    }
    kl_batch_done(&batch);
}

static void compact_all(struct run *r)
{
    (void)succeeded(r, kl_kv_compact(r->real, kl_bytes_of(NULL, 0), kl_bytes_of(NULL, 0)));
}

static void put_many(struct run *r)
{
    change(r, draw(r, KEYS / 4), KEYS - draw(r, KEYS / 8), false);
}

static void delete_many(struct run *r)
{
    change(r, draw(r, KEYS / 4), KEYS - draw(r, KEYS / 8), true);
}

/* Changes one key and merges the tables that hold it, but not their neighbours. */
static void compact_one(struct run *r)
{
    const unsigned i = draw(r, KEYS);
    uint8_t key[KEY_LEN];

    change(r, i, i + 1, draw(r, 2) == 0);
    (void)succeeded(r, kl_kv_compact(r->real, key_of(i, key), key_of(i, key)));
}

static void unpin(struct run *r, struct pin *pin)
{
    kl_kv_snap_free(r->real, pin->real);
    kl_kv_snap_free(r->model, pin->model);
    *pin = (struct pin){NULL, NULL};
}

static void unpin_all(struct run *r)
{
    for (size_t i = 0; i < PINS; i++) {
        unpin(r, &r->pins[i]);
    }
}

static void pin_one(struct run *r)
{
    struct pin *pin = &r->pins[draw(r, PINS)];

    unpin(r, pin);
    *pin = (struct pin){kl_kv_snap_new(r->real), kl_kv_snap_new(r->model)};
    CHECK(pin->real != NULL && pin->model != NULL);
}

/* Deletes and compacts under a snapshot, as happens when secrets are purged during a backup. */
static void delete_under_a_pin(struct run *r)
{
    put_many(r);
    pin_one(r);
    delete_many(r);
    compact_all(r);
}

static void flush(struct run *r)
{
    (void)succeeded(r, kl_kv_flush(r->real));
}

static void shred(struct run *r)
{
    enum kl_status st = KL_OK;
    bool more = true;

    kl_kv_shred_begin(r->real);
    while (st == KL_OK && more) {
        st = kl_kv_shred(r->real, &more);
    }
    if (st != KL_UNAVAILABLE || (r->pins[0].real == NULL && r->pins[1].real == NULL)) {
        (void)succeeded(r, st);
    }
}

static void fill_or_empty(struct run *r)
{
    if (r->full) {
        unpin_all(r); /* a store cannot recover while a snapshot is open */
        disk_empty(r->disk);
        r->full = false;
        change(r, 0, 1, false);
    } else if (r->disk != NULL) {
        disk_fill(r->disk, draw(r, 6u << 20));
        r->full = true;
    }
}

static void restart(struct run *r)
{
    if (r->full) {
        fill_or_empty(r);
    }
    unpin_all(r);
    kl_kv_close(r->real);
    open_real(r);
}

static void take_step(struct run *r)
{
    static const struct {
        const char *name;
        void (*take)(struct run *r);
        unsigned percent;
    } steps[] = {
        {"put", put_many, 4},
        {"delete", delete_many, 4},
        {"delete under a pin", delete_under_a_pin, 12},
        {"pin", pin_one, 4},
        {"unpin", unpin_all, 20},
        {"compact one key", compact_one, 34},
        {"compact all", compact_all, 2},
        {"flush", flush, 4},
        {"shred", shred, 4},
        {"restart", restart, 5},
        {"fill or empty the disk", fill_or_empty, 7},
    };
    unsigned left = draw(r, 100);
    size_t i = 0;

    while (left >= steps[i].percent) {
        left -= steps[i++].percent;
    }
    r->doing = steps[i].name;
    steps[i].take(r);
}

static void run_steps(const char *dir, bool fills)
{
    struct run r = {.rng = test_seed() + fills, .disk = fills ? dir : NULL};

    CHECK(snprintf(r.dir, sizeof r.dir, "%s/state", dir) < (int)sizeof r.dir);
    CHECK_OK(kl_kv_memory_new(&r.model));
    open_real(&r);
    for (; r.step < test_rounds(STEPS); r.step++) {
        take_step(&r);
        compare(&r, (struct pin){NULL, NULL});
        for (size_t i = 0; i < PINS; i++) {
            if (r.pins[i].real != NULL) {
                compare(&r, r.pins[i]);
            }
        }
    }
    unpin_all(&r);
    kl_kv_close(r.real);
    kl_kv_close(r.model);
}

TEST(random_steps, match_the_memory_store)
{
    run_steps(test_dir(), false);
}

TEST(random_steps, match_the_memory_store_on_a_disk_that_fills)
{
    const char *disk = disk_small(200);

    run_steps(disk, true);
    disk_drop(disk);
}
