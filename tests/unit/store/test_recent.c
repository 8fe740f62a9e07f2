/* Tests the cache of recently read records. */
#include "server/store/recent.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "tests/lib/test.h"

static struct kl_bytes text(const char *s)
{
    return kl_bytes_of(s, strlen(s));
}

static bool has(struct kl_recent *r, const char *key, uint64_t now, const char *want)
{
    struct kl_buf out = KL_BUF(KL_RECORD_MAX);
    bool hit = kl_recent_get(r, text(key), now, &out) == KL_RECENT_PRESENT;

    if (hit) {
        CHECK(kl_bytes_eq(kl_buf_bytes(&out), text(want)));
    }
    kl_buf_wipe(&out);
    return hit;
}

/* Fills the batch with a put, or with a deletion if value is NULL. */
static void fill(struct kl_batch *batch, const char *key, const char *value)
{
    kl_batch_init(batch, 1 << 16);
    if (value == NULL) {
        kl_batch_del(batch, text(key));
    } else {
        kl_batch_put(batch, text(key), text(value));
    }
    CHECK_OK(kl_batch_status(batch));
}

static void write_one(struct kl_recent *r, const char *key, const char *value, bool done)
{
    struct kl_batch batch;

    fill(&batch, key, value);
    kl_recent_write_begin(r, &batch);
    kl_recent_write_end(r, &batch, done);
    kl_batch_done(&batch);
}

/* A cached record is found only under its own key and is updated by writes. */
TEST(recent, follows)
{
    struct kl_recent *r = kl_recent_new();

    CHECK(!has(r, "a", kl_recent_now(r), ""));
    kl_recent_keep(r, text("a"), text("1"), kl_recent_now(r));
    CHECK(has(r, "a", kl_recent_now(r), "1"));
    CHECK(!has(r, "b", kl_recent_now(r), ""));
    write_one(r, "a", "2", true);
    CHECK(has(r, "a", kl_recent_now(r), "2"));
    write_one(r, "a", NULL, true);
    CHECK(!has(r, "a", kl_recent_now(r), ""));
    write_one(r, "a", "", true);
    CHECK(has(r, "a", kl_recent_now(r), ""));
    write_one(r, "b", "never read", true);
    CHECK(!has(r, "b", kl_recent_now(r), ""));
    kl_recent_free(r);
}

/* A value that was read before or during a write to its key is not cached. */
TEST(recent, late_reader)
{
    struct kl_recent *r = kl_recent_new();
    struct kl_batch batch;
    uint64_t before = kl_recent_now(r);
    uint64_t during;

    fill(&batch, "a", "2");
    kl_recent_write_begin(r, &batch);
    during = kl_recent_now(r);
    kl_recent_keep(r, text("a"), text("1"), during);
    CHECK(!has(r, "a", during, ""));
    kl_recent_write_end(r, &batch, true);
    kl_batch_done(&batch);
    kl_recent_keep(r, text("a"), text("1"), before);
    kl_recent_keep(r, text("a"), text("1"), during);
    CHECK(!has(r, "a", kl_recent_now(r), ""));
    kl_recent_keep(r, text("a"), text("2"), kl_recent_now(r));
    CHECK(has(r, "a", kl_recent_now(r), "2"));
    kl_recent_free(r);
}

/* A snapshot gets cached records only if they have not changed since it was taken. */
TEST(recent, snapshot)
{
    struct kl_recent *r = kl_recent_new();
    uint64_t snap;

    kl_recent_keep(r, text("a"), text("1"), kl_recent_now(r));
    kl_recent_keep(r, text("b"), text("1"), kl_recent_now(r));
    snap = kl_recent_now(r);
    write_one(r, "a", "2", true);
    CHECK(!has(r, "a", snap, ""));
    CHECK(has(r, "b", snap, "1"));
    kl_recent_keep(r, text("a"), text("1"), snap); /* as read from the snapshot */
    CHECK(has(r, "a", kl_recent_now(r), "2"));
    kl_recent_free(r);
}

/* A missing record is remembered until it is written, but not for an earlier state. */
TEST(recent, absent)
{
    struct kl_recent *r = kl_recent_new();
    struct kl_buf out = KL_BUF(KL_RECORD_MAX);
    const uint64_t before = kl_recent_now(r);
    uint64_t present;

    kl_recent_keep_absent(r, text("a"), before);
    CHECK_EQ(kl_recent_get(r, text("a"), before, &out), KL_RECENT_ABSENT);
    write_one(r, "a", "1", true);
    present = kl_recent_now(r);
    kl_recent_keep_absent(r, text("a"), before);
    CHECK(has(r, "a", present, "1"));
    write_one(r, "a", NULL, true);
    kl_recent_keep_absent(r, text("a"), kl_recent_now(r));
    CHECK_EQ(kl_recent_get(r, text("a"), kl_recent_now(r), &out), KL_RECENT_ABSENT);
    CHECK_EQ(kl_recent_get(r, text("a"), present, &out), KL_RECENT_UNKNOWN);
    write_one(r, "a", "2", false);
    CHECK_EQ(kl_recent_get(r, text("a"), kl_recent_now(r), &out), KL_RECENT_UNKNOWN);
    kl_recent_free(r);
}

/* A heap that never reuses or clears a block, so that a test can search all that it ever held. */
struct lasting_heap {
    size_t used;
    uint8_t bytes[4 * KL_RECENT_LARGE_MAX];
};

static void *lasting_realloc(void *ctx, void *p, size_t n)
{
    struct lasting_heap *h = ctx;

    (void)p; /* The cache overwrites the whole block. */
    h->used += n;
    return h->bytes + h->used - n;
}

static void lasting_free(void *ctx, void *p)
{
    const struct lasting_heap *h = ctx;

    if ((uintptr_t)p - (uintptr_t)h->bytes >= sizeof h->bytes) {
        kl_alloc_use(NULL); /* This is the cache itself, which is freed last. */
        kl_free(p);
    }
}

/* The ciphertext of a version leaves the cache's memory when the record is deleted, and when the
 * store is closed. */
TEST(recent, wiped)
{
    static const char key[] = {KL_STORE_LARGE, 0};
    struct lasting_heap h = {0};
    const struct kl_heap heap = {.ctx = &h, .realloc = lasting_realloc, .free = lasting_free};
    struct kl_recent *r = kl_recent_new();
    char value[KL_RECENT_LARGE_MAX] = {0};

    memset(value, 'x', sizeof value - 1);
    kl_alloc_use(&heap);
    kl_recent_keep(r, text(key), text(value), kl_recent_now(r));
    kl_alloc_use(NULL);
    CHECK(memchr(h.bytes, 'x', h.used) != NULL);
    write_one(r, key, NULL, true);
    CHECK(memchr(h.bytes, 'x', h.used) == NULL);
    kl_alloc_use(&heap);
    kl_recent_keep(r, text(key), text(value), kl_recent_now(r));
    kl_recent_free(r);
    CHECK(memchr(h.bytes, 'x', h.used) == NULL);
}

/* A failed write invalidates the cached record, since the stored value is then unknown. */
TEST(recent, failed_write)
{
    struct kl_recent *r = kl_recent_new();
    uint64_t before = kl_recent_now(r);

    kl_recent_keep(r, text("a"), text("1"), before);
    write_one(r, "a", "2", false);
    CHECK(!has(r, "a", kl_recent_now(r), ""));
    kl_recent_keep(r, text("a"), text("1"), before);
    CHECK(!has(r, "a", kl_recent_now(r), ""));
    kl_recent_free(r);
}

/* Large records are not cached, and a cached record is dropped when it becomes large. */
TEST(recent, large)
{
    struct kl_recent *r = kl_recent_new();
    char large[KL_RECENT_RECORD_MAX + 1] = {0};

    memset(large, 'x', KL_RECENT_RECORD_MAX - 1);
    kl_recent_keep(r, text("a"), text(large), kl_recent_now(r));
    CHECK(has(r, "a", kl_recent_now(r), large));
    large[KL_RECENT_RECORD_MAX - 1] = 'x';
    write_one(r, "a", large, true);
    CHECK(!has(r, "a", kl_recent_now(r), ""));
    kl_recent_keep(r, text("a"), text(large), kl_recent_now(r));
    CHECK(!has(r, "a", kl_recent_now(r), ""));
    write_one(r, "a", "small", true);
    CHECK(has(r, "a", kl_recent_now(r), "small"));
    kl_recent_free(r);
}

/* With an eighth of the slots in use, at most 1% of the records are evicted. */
TEST(recent, roomy)
{
    enum { KEYS = KL_RECENT_SLOTS / 8 };
    struct kl_recent *r = kl_recent_new();
    unsigned hits = 0;
    char key[16];

    for (unsigned i = 0; i < 2 * KEYS; i++) {
        (void)snprintf(key, sizeof key, "k%u", i % KEYS * 7919);
        if (i < KEYS) {
            kl_recent_keep(r, text(key), text(key), kl_recent_now(r));
        } else {
            hits += has(r, key, kl_recent_now(r), key);
        }
    }
    CHECK(hits >= KEYS - KEYS / 100);
    kl_recent_free(r);
}

/* With more keys than slots, some records are evicted but no wrong value is returned. */
TEST(recent, crowded)
{
    struct kl_recent *r = kl_recent_new();
    unsigned hits = 0;
    char key[16];

    for (unsigned i = 0; i < 4 * KL_RECENT_SLOTS; i++) {
        (void)snprintf(key, sizeof key, "k%u", i);
        kl_recent_keep(r, text(key), text(key), kl_recent_now(r));
    }
    for (unsigned i = 0; i < 4 * KL_RECENT_SLOTS; i++) {
        (void)snprintf(key, sizeof key, "k%u", i);
        hits += has(r, key, kl_recent_now(r), key);
    }
    CHECK(hits > KL_RECENT_SLOTS / 2 && hits <= KL_RECENT_SLOTS);
    kl_recent_free(r);
}
