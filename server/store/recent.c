/* Implements the cache of recently read records. */
#include "server/store/recent.h"

#include "common/alloc.h"
#include "common/limits.h"

#include <pthread.h>
#include <stdatomic.h>

/* The cache is set-associative. With one slot per key, an eighth of 1,000 records evicted each
 * other. */
enum { LOCKS = 16, WAYS = 4, SETS = KL_RECENT_SLOTS / WAYS };

struct slot {
    uint64_t since; /* number of the write from which the value is valid */
    uint8_t *bytes; /* the key, followed by the value; NULL if the slot was never used */
    uint16_t tag;   /* part of the key's hash, to skip most key comparisons */
    uint16_t key_len;
    uint16_t value_len;
    uint8_t state; /* enum kl_recent_state; unknown once the record is overwritten or deleted */
};

struct set {
    uint64_t changed; /* number of the last write to any key of this set */
    unsigned taken;   /* counts insertions, for round-robin replacement */
    struct slot slots[WAYS];
};

struct kl_recent {
    atomic_ullong done; /* number of completed writes */
    pthread_mutex_t locks[LOCKS];
    struct set sets[SETS];
};

/* The location of a key in the cache. */
struct place {
    struct set *set;
    struct slot *slot; /* the slot that holds the key; NULL = none */
    pthread_mutex_t *lock;
    uint16_t tag;
};

/* Wipes the value, which may be a wrapped key or a ciphertext that is about to be purged. */
static void forget(struct slot *s)
{
    if (s->state == KL_RECENT_PRESENT) {
        kl_wipe(s->bytes + s->key_len, s->value_len);
    }
    s->state = KL_RECENT_UNKNOWN;
}

struct kl_recent *kl_recent_new(void)
{
    struct kl_recent *r = kl_calloc(1, sizeof *r);

    for (size_t i = 0; r != NULL && i < LOCKS; i++) {
        (void)pthread_mutex_init(&r->locks[i], NULL);
    }
    return r;
}

void kl_recent_free(struct kl_recent *r)
{
    if (r == NULL) {
        return;
    }
    for (size_t i = 0; i < KL_RECENT_SLOTS; i++) {
        struct slot *s = &r->sets[i / WAYS].slots[i % WAYS];

        if (s->bytes != NULL) {
            forget(s);
            kl_free(s->bytes);
        }
    }
    for (size_t i = 0; i < LOCKS; i++) {
        (void)pthread_mutex_destroy(&r->locks[i]);
    }
    kl_free(r);
}

uint64_t kl_recent_now(const struct kl_recent *r)
{
    return atomic_load(&r->done);
}

/* Hashes eight bytes at a time, because each key of each write passes here twice. */
static uint32_t hash_of(struct kl_bytes key)
{
    const uint64_t golden_ratio = 0x9e3779b97f4a7c15u;
    uint64_t h = key.len;
    size_t at = 0;

    for (; at + 8 <= key.len; at += 8) {
        uint64_t word;

        memcpy(&word, key.ptr + at, 8);
        h = (h ^ h >> 32 ^ word) * golden_ratio;
    }
    for (; at < key.len; at++) {
        h = (h ^ key.ptr[at]) * golden_ratio;
    }
    return (uint32_t)((h ^ h >> 32) * golden_ratio >> 32);
}

/* Finds the key's set and slot, and locks the set. */
static struct place take(struct kl_recent *r, struct kl_bytes key)
{
    const uint32_t h = hash_of(key);
    const uint32_t set = h % SETS;
    struct place p = {&r->sets[set], NULL, &r->locks[set % LOCKS], (uint16_t)(h >> 16)};

    (void)pthread_mutex_lock(p.lock);
    for (size_t i = 0; i < WAYS && p.slot == NULL; i++) {
        struct slot *s = &p.set->slots[i];

        if (s->tag == p.tag && s->bytes != NULL &&
            kl_bytes_eq(kl_bytes_of(s->bytes, s->key_len), key)) {
            p.slot = s;
        }
    }
    return p;
}

static void give(const struct place *p)
{
    (void)pthread_mutex_unlock(p->lock);
}

static bool fits(struct kl_bytes key, struct kl_bytes value)
{
    const bool large = key.len != 0 && key.ptr[0] == KL_STORE_LARGE;

    return key.len + value.len <= (large ? KL_RECENT_LARGE_MAX : KL_RECENT_RECORD_MAX);
}

static void fill(const struct place *p, struct kl_bytes key, struct kl_bytes value,
                 enum kl_recent_state state, uint64_t since)
{
    struct slot *s = p->slot;
    size_t len = key.len + value.len;
    uint8_t *bytes = NULL;

    forget(s);
    bytes = kl_realloc(s->bytes, len == 0 ? 1 : len);
    if (bytes == NULL) {
        return; /* out of memory: leave the record uncached */
    }
    memcpy(bytes, key.ptr, key.len);
    if (value.len != 0) {
        memcpy(bytes + key.len, value.ptr, value.len);
    }
    s->bytes = bytes;
    s->tag = p->tag;
    s->key_len = (uint16_t)key.len;
    s->value_len = (uint16_t)value.len;
    s->since = since;
    s->state = (uint8_t)state;
}

enum kl_recent_state kl_recent_get(struct kl_recent *r, struct kl_bytes key, uint64_t now,
                                   struct kl_buf *out)
{
    const struct place p = take(r, key);
    const struct slot *s = p.slot;
    enum kl_recent_state state = KL_RECENT_UNKNOWN;

    if (s != NULL && s->since <= now) {
        state = (enum kl_recent_state)s->state;
    }
    if (state == KL_RECENT_PRESENT) {
        kl_buf_clear(out);
        if (kl_buf_put(out, s->bytes + s->key_len, s->value_len) != KL_OK) {
            state = KL_RECENT_UNKNOWN;
        }
    }
    give(&p);
    return state;
}

static void keep(struct kl_recent *r, struct kl_bytes key, struct kl_bytes value,
                 enum kl_recent_state state, uint64_t now)
{
    struct place p = take(r, key);

    if (p.set->changed <= now && fits(key, value)) {
        if (p.slot == NULL) {
            p.slot = &p.set->slots[p.set->taken++ % WAYS];
        }
        fill(&p, key, value, state, p.set->changed);
    }
    give(&p);
}

void kl_recent_keep(struct kl_recent *r, struct kl_bytes key, struct kl_bytes value, uint64_t now)
{
    keep(r, key, value, KL_RECENT_PRESENT, now);
}

void kl_recent_keep_absent(struct kl_recent *r, struct kl_bytes key, uint64_t now)
{
    keep(r, key, kl_bytes_of(NULL, 0), KL_RECENT_ABSENT, now);
}

void kl_recent_write_begin(struct kl_recent *r, const struct kl_batch *batch)
{
    uint64_t number = atomic_load(&r->done) + 1;
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        const struct place p = take(r, key);

        p.set->changed = number;
        if (p.slot != NULL) {
            forget(p.slot);
        }
        give(&p);
    }
}

void kl_recent_write_end(struct kl_recent *r, const struct kl_batch *batch, bool done)
{
    uint64_t number = atomic_load(&r->done) + 1;
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    while (done && kl_batch_next(batch, &pos, &op, &key, &value)) {
        const struct place p = take(r, key);

        if (p.slot != NULL) { /* Update a cached record, since it is likely to be read again. */
            if (op == KL_BATCH_PUT && fits(key, value)) {
                fill(&p, key, value, KL_RECENT_PRESENT, number);
            } else {
                /* A deletion proves no absence: shredding deletes from one instance at a time. */
                forget(p.slot);
            }
        }
        give(&p);
    }
    atomic_store(&r->done, number);
}
