/* Implements the cache of empty key ranges as a sorted array of disjoint gaps. */
#include "server/store/gaps.h"

#include "common/alloc.h"

#include <pthread.h>

struct slot {
    struct kl_gap gap;
    uint64_t since; /* number of the write from which the gap is valid */
    uint64_t cost_us;
    /* The gap with the lowest priority is evicted. Each use sets it to the cost plus the priority
     * of the last evicted gap, so unused gaps age (the GreedyDual algorithm). */
    uint64_t priority;
};

struct kl_gaps {
    pthread_mutex_t lock;
    uint64_t begun;                 /* number of the last write that has begun */
    uint64_t put_at[UINT8_MAX + 1]; /* number of the last write that put a key, by its first byte */
    uint64_t evicted;               /* priority of the last evicted gap */
    size_t n;
    struct slot slots[KL_GAPS_MAX + 1]; /* the extra slot is used only during an insertion */
};

bool kl_gap_key_set(struct kl_gap_key *out, struct kl_bytes key, bool after)
{
    if (key.len + after > KL_GAP_KEY_MAX) {
        return false;
    }
    if (key.len != 0) {
        memcpy(out->bytes, key.ptr, key.len);
    }
    if (after) {
        out->bytes[key.len] = 0;
    }
    out->len = key.len + after;
    return true;
}

struct kl_gaps *kl_gaps_new(void)
{
    struct kl_gaps *gaps = kl_calloc(1, sizeof *gaps);

    if (gaps != NULL) {
        (void)pthread_mutex_init(&gaps->lock, NULL);
    }
    return gaps;
}

void kl_gaps_free(struct kl_gaps *gaps)
{
    if (gaps != NULL) {
        (void)pthread_mutex_destroy(&gaps->lock);
        kl_free(gaps);
    }
}

/* ---- the array; the caller holds the lock ---- */

static bool is_before(const struct kl_gap_key *a, const struct kl_gap_key *b)
{
    return kl_bytes_cmp(kl_gap_bytes(a), kl_gap_bytes(b)) < 0;
}

static uint8_t first_byte(struct kl_bytes key)
{
    return key.len == 0 ? 0 : key.ptr[0];
}

/* Returns the position of the first gap that ends after the key. */
static size_t find(const struct kl_gaps *gaps, struct kl_bytes key)
{
    size_t low = 0;
    size_t high = gaps->n;

    while (low < high) {
        const size_t middle = (low + high) / 2;

        if (kl_bytes_cmp(kl_gap_bytes(&gaps->slots[middle].gap.to), key) <= 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static void drop(struct kl_gaps *gaps, size_t at)
{
    memmove(&gaps->slots[at], &gaps->slots[at + 1], (--gaps->n - at) * sizeof gaps->slots[0]);
}

/* Inserts a gap that overlaps no other, unless it is empty or cheap. */
static void insert(struct kl_gaps *gaps, const struct slot *slot)
{
    const size_t at = find(gaps, kl_gap_bytes(&slot->gap.from));
    size_t lowest = 0;

    if (slot->cost_us < KL_GAP_COST_MIN || !is_before(&slot->gap.from, &slot->gap.to)) {
        return;
    }
    memmove(&gaps->slots[at + 1], &gaps->slots[at], (gaps->n++ - at) * sizeof gaps->slots[0]);
    gaps->slots[at] = *slot;
    gaps->slots[at].priority = gaps->evicted + slot->cost_us;
    if (gaps->n <= KL_GAPS_MAX) {
        return;
    }
    for (size_t i = 1; i < gaps->n; i++) {
        lowest = gaps->slots[i].priority < gaps->slots[lowest].priority ? i : lowest;
    }
    gaps->evicted = gaps->slots[lowest].priority;
    drop(gaps, lowest);
}

/* Inserts a gap, united with those that it overlaps. */
static void unite(struct kl_gaps *gaps, struct slot *slot)
{
    const size_t at = find(gaps, kl_gap_bytes(&slot->gap.from));

    while (at < gaps->n && is_before(&gaps->slots[at].gap.from, &slot->gap.to)) {
        const struct slot *old = &gaps->slots[at];

        if (is_before(&old->gap.from, &slot->gap.from)) {
            slot->gap.from = old->gap.from;
        }
        if (is_before(&slot->gap.to, &old->gap.to)) {
            slot->gap.to = old->gap.to;
        }
        slot->cost_us = old->cost_us > slot->cost_us ? old->cost_us : slot->cost_us;
        drop(gaps, at);
    }
    insert(gaps, slot);
}

/* Splits the gap that contains the key, if there is one. Each part gets half of the cost, so a gap
 * that is being filled soon leaves the cache. */
static void cut(struct kl_gaps *gaps, struct kl_bytes key)
{
    const size_t at = find(gaps, key);
    struct slot left;
    struct slot right;

    if (at == gaps->n || kl_bytes_cmp(key, kl_gap_bytes(&gaps->slots[at].gap.from)) < 0) {
        return;
    }
    left = gaps->slots[at];
    left.cost_us /= 2;
    right = left;
    drop(gaps, at);
    if (kl_gap_key_set(&left.gap.to, key, false)) {
        insert(gaps, &left);
    }
    if (kl_gap_key_set(&right.gap.from, key, true)) {
        insert(gaps, &right);
    }
}

/* ---- readers and the writer ---- */

bool kl_gaps_next(struct kl_gaps *gaps, struct kl_bytes key, uint64_t now, struct kl_gap *out)
{
    size_t at;
    bool found;

    (void)pthread_mutex_lock(&gaps->lock);
    at = find(gaps, key);
    while (at < gaps->n && gaps->slots[at].since > now) {
        at++;
    }
    found = at < gaps->n;
    if (found) {
        struct slot *slot = &gaps->slots[at];

        *out = slot->gap;
        if (kl_bytes_cmp(kl_gap_bytes(&slot->gap.from), key) <= 0) {
            slot->priority = gaps->evicted + slot->cost_us;
        }
    }
    (void)pthread_mutex_unlock(&gaps->lock);
    return found;
}

void kl_gaps_note(struct kl_gaps *gaps, struct kl_bytes from, struct kl_bytes to, uint64_t now,
                  uint64_t cost_us)
{
    struct slot slot = {.cost_us = cost_us};
    uint8_t changed = first_byte(from);

    (void)pthread_mutex_lock(&gaps->lock);
    /* The reader may have missed the records that were put after write `now`. So the gap must end
     * before the first byte with which any of their keys begins. */
    while (changed < KL_GAP_LAST_BYTE && gaps->put_at[changed] <= now) {
        changed++;
    }
    if (to.len == 0 || first_byte(to) >= changed) {
        to = kl_bytes_of(&changed, 1);
    }
    to.len = to.len < KL_GAP_KEY_MAX ? to.len : KL_GAP_KEY_MAX; /* this only shortens the gap */
    slot.since = gaps->begun;
    if (changed != first_byte(from) && kl_bytes_cmp(from, to) < 0 &&
        kl_gap_key_set(&slot.gap.from, from, false) && kl_gap_key_set(&slot.gap.to, to, false)) {
        unite(gaps, &slot);
    }
    (void)pthread_mutex_unlock(&gaps->lock);
}

void kl_gaps_write(struct kl_gaps *gaps, const struct kl_batch *batch, uint64_t number)
{
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    (void)pthread_mutex_lock(&gaps->lock);
    gaps->begun = number;
    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        if (op == KL_BATCH_PUT) {
            gaps->put_at[first_byte(key)] = number;
            cut(gaps, key);
        }
    }
    (void)pthread_mutex_unlock(&gaps->lock);
}

void kl_gaps_clear(struct kl_gaps *gaps)
{
    (void)pthread_mutex_lock(&gaps->lock);
    gaps->n = 0;
    (void)pthread_mutex_unlock(&gaps->lock);
}
