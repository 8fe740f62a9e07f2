/*
 * Keeps the entries of the cache and the schedule of their refreshes. Values are chains of equal
 * chunks in one mapping, so the memory is bounded, does not fragment and stays out of core dumps.
 */
#include "client/lib/cache/parts.h"
#include "common/backoff.h"
#include "common/hash.h"

#include <stdio.h>
#include <sys/mman.h>

enum {
    CHUNK_DATA = 248,
    BYTES_PER_BUCKET = 1024,
    REFRESH_MIN_US = 100000, /* A tiny maximum age must not cause a stream of calls. */
    RETRY_MIN_US = 250000,
    RETRY_MAX_US = 8000000,
    REST_US_PER_ENTRY = 10, /* This limits the share of the time that sweeps take. */
};

struct kl_cache_chunk {
    struct kl_cache_chunk *next;
    uint8_t data[CHUNK_DATA];
};

static uint64_t min_of(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

struct kl_cache *kl_cache_new(struct kluis_client *client,
                              const struct kluis_cache_options *options)
{
    struct kl_cache *cache = kl_calloc(1, sizeof *cache);
    void *chunks;

    if (cache == NULL) {
        return NULL;
    }
    cache->client = client;
    cache->options = *options;
    cache->sweep_us = UINT64_MAX;
    cache->waiters_us = UINT64_MAX;
    TAILQ_INIT(&cache->used);
    TAILQ_INIT(&cache->queue);
    TAILQ_INIT(&cache->news);
    TAILQ_INIT(&cache->unsent);
    TAILQ_INIT(&cache->sent);
    cache->buckets_n = 1;
    while (cache->buckets_n * BYTES_PER_BUCKET < options->max_bytes) {
        cache->buckets_n *= 2;
    }
    cache->buckets = kl_calloc(cache->buckets_n, sizeof(struct kl_cache_entry *));
    chunks =
        mmap(NULL, options->max_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    cache->chunks = chunks == MAP_FAILED ? NULL : chunks;
    if (cache->buckets == NULL || cache->chunks == NULL ||
        madvise(chunks, options->max_bytes, MADV_DONTDUMP) != 0) {
        kl_cache_destroy(cache);
        return NULL;
    }
    return cache;
}

void kl_cache_destroy(struct kl_cache *cache)
{
    for (struct kl_cache_entry *e = TAILQ_FIRST(&cache->used), *next; e != NULL; e = next) {
        next = TAILQ_NEXT(e, by_use);
        kl_free(e);
    }
    for (struct kl_cache_feed *feed = LIST_FIRST(&cache->feeds), *next; feed != NULL; feed = next) {
        next = LIST_NEXT(feed, in_cache);
        kl_free(feed);
    }
    if (cache->chunks != NULL) {
        kl_wipe(cache->chunks, cache->chunks_touched * sizeof *cache->chunks);
        (void)munmap(cache->chunks, cache->options.max_bytes);
    }
    kl_free(cache->buckets);
    kl_free(cache);
}

/* ---------------------------------------------------------------- entries */

/* Copies text in lower case, and adds it to *hash. Returns false if it does not fit. */
static bool fold(const char *text, char *out, size_t size, uint32_t *hash)
{
    for (size_t i = 0; i < size; i++) {
        out[i] = (char)(text[i] >= 'A' && text[i] <= 'Z' ? text[i] - 'A' + 'a' : text[i]);
        if (text[i] == '\0') {
            *hash = kl_hash(*hash, out, i + 1);
            return true;
        }
    }
    return false;
}

bool kl_cache_key(const char *vault, const char *name, const char *version,
                  struct kl_cache_key *out)
{
    uint32_t unused = 0;

    out->hash = KL_HASH_START;
    return fold(vault, out->vault, sizeof out->vault, &out->hash) &&
           fold(name, out->name, sizeof out->name, &out->hash) &&
           fold(version == NULL ? "" : version, out->version, sizeof out->version, &unused);
}

static struct kl_cache_entry **bucket_of(const struct kl_cache *cache, uint32_t hash)
{
    return &cache->buckets[hash & (cache->buckets_n - 1)];
}

struct kl_cache_entry *kl_cache_next(const struct kl_cache *cache, const struct kl_cache_key *key,
                                     const struct kl_cache_entry *after)
{
    struct kl_cache_entry *e = after == NULL ? *bucket_of(cache, key->hash) : after->next;

    while (e != NULL && (e->key.hash != key->hash || strcmp(e->key.name, key->name) != 0 ||
                         strcmp(e->key.vault, key->vault) != 0)) {
        e = e->next;
    }
    return e;
}

struct kl_cache_entry *kl_cache_find(const struct kl_cache *cache, const struct kl_cache_key *key)
{
    struct kl_cache_entry *e = kl_cache_next(cache, key, NULL);

    while (e != NULL && strcmp(e->key.version, key->version) != 0) {
        e = kl_cache_next(cache, key, e);
    }
    return e;
}

/* Evicts the least recently read entries until `bytes` more fit. Returns false if they do not. */
static bool make_room(struct kl_cache *cache, size_t bytes)
{
    struct kl_cache_entry *e = TAILQ_FIRST(&cache->used);

    while (e != NULL && cache->bytes + bytes > cache->options.max_bytes) {
        struct kl_cache_entry *next = TAILQ_NEXT(e, by_use);

        (void)kl_cache_remove(cache, e);
        e = next;
    }
    return cache->bytes + bytes <= cache->options.max_bytes;
}

struct kl_cache_entry *kl_cache_add(struct kl_cache *cache, const struct kl_cache_key *key)
{
    struct kl_cache_entry *e = make_room(cache, sizeof *e) ? kl_calloc(1, sizeof *e) : NULL;

    if (e == NULL) {
        return NULL;
    }
    e->key = *key;
    e->due_us = UINT64_MAX;
    if (!kl_cache_join_feed(cache, e)) {
        kl_free(e);
        return NULL;
    }
    e->next = *bucket_of(cache, key->hash);
    *bucket_of(cache, key->hash) = e;
    TAILQ_INSERT_TAIL(&cache->used, e, by_use);
    cache->bytes += sizeof *e;
    return e;
}

bool kl_cache_remove(struct kl_cache *cache, struct kl_cache_entry *e)
{
    struct kl_cache_entry **at = bucket_of(cache, e->key.hash);

    if (!LIST_EMPTY(&e->fetches) || e->news) {
        return false;
    }
    while (*at != e) {
        at = &(*at)->next;
    }
    *at = e->next;
    if (e->queued) {
        TAILQ_REMOVE(&cache->queue, e, in_queue);
    }
    TAILQ_REMOVE(&cache->used, e, by_use);
    kl_cache_wipe(cache, e);
    kl_cache_leave_feed(cache, e);
    cache->bytes -= sizeof *e;
    kl_free(e);
    return true;
}

/* ---------------------------------------------------------------- values */

void kl_cache_wipe(struct kl_cache *cache, struct kl_cache_entry *e)
{
    while (e->value != NULL) {
        struct kl_cache_chunk *chunk = e->value;

        e->value = chunk->next;
        kl_wipe(chunk->data, sizeof chunk->data);
        chunk->next = cache->spare;
        cache->spare = chunk;
        cache->bytes -= sizeof *chunk;
    }
    e->fresh = false;
}

/* Returns the time after which no read may use the entry's value. */
static uint64_t useless_us(const struct kl_cache *cache, const struct kl_cache_entry *e)
{
    return e->as_of_us + (cache->options.max_age_ms + (uint64_t)cache->options.outage_ms) * 1000;
}

static void sweep_by(struct kl_cache *cache, uint64_t at_us)
{
    if (at_us < cache->sweep_us) {
        cache->sweep_us = at_us;
        (void)pthread_cond_signal(&cache->client->timer_wake);
    }
}

bool kl_cache_put(struct kl_cache *cache, struct kl_cache_entry *e,
                  const struct kluis_secret *secret, uint64_t as_of_us)
{
    const size_t size = kl_secret_size(secret);
    struct kl_cache_chunk **tail = &e->value;

    kl_cache_wipe(cache, e);
    if (!make_room(cache, (size + CHUNK_DATA - 1) / CHUNK_DATA * sizeof **tail)) {
        return false;
    }
    for (size_t at = 0; at < size; at += CHUNK_DATA) {
        struct kl_cache_chunk *chunk =
            cache->spare != NULL ? cache->spare : &cache->chunks[cache->chunks_touched++];

        cache->spare = chunk->next; /* An untouched chunk is all zeros. */
        cache->bytes += sizeof *chunk;
        memcpy(chunk->data, (const uint8_t *)secret + at, (size_t)min_of(size - at, CHUNK_DATA));
        chunk->next = NULL;
        *tail = chunk;
        tail = &chunk->next;
    }
    e->size = size;
    e->base = (uintptr_t)secret;
    e->as_of_us = as_of_us;
    (void)snprintf(e->held, sizeof e->held, "%s", secret->version);
    sweep_by(cache, useless_us(cache, e));
    return true;
}

struct kluis_secret *kl_cache_copy(const struct kl_cache_entry *e)
{
    uint8_t *copy = kl_malloc(e->size);
    size_t at = 0;

    if (copy == NULL) {
        return NULL;
    }
    for (const struct kl_cache_chunk *chunk = e->value; chunk != NULL; chunk = chunk->next) {
        memcpy(copy + at, chunk->data, (size_t)min_of(e->size - at, CHUNK_DATA));
        at += CHUNK_DATA;
    }
    return kl_secret_moved(copy, e->base);
}

/* ---------------------------------------------------------------- the schedule */

/* Returns true if secrets are fetched again although the application does not read them. */
static bool keeps_current(const struct kl_cache *cache)
{
    return cache->options.on_new_version != NULL || cache->options.outage_ms != 0;
}

void kl_cache_refresh(struct kl_cache *cache, struct kl_cache_entry *e)
{
    if (!e->queued) {
        e->queued = true;
        TAILQ_INSERT_TAIL(&cache->queue, e, in_queue);
        (void)pthread_cond_signal(&cache->client->timer_wake);
    }
}

void kl_cache_schedule(struct kl_cache *cache, struct kl_cache_entry *e, uint64_t due_us)
{
    e->due_us = due_us;
    sweep_by(cache, due_us);
}

void kl_cache_schedule_usual(struct kl_cache *cache, struct kl_cache_entry *e, uint64_t as_of_us)
{
    const uint64_t age_us = cache->options.max_age_ms * 1000ull;
    /* A refresh ends before the value expires, and entries do not all refresh together. An entry
     * that is not refreshed stays for a while, so that a secret in use keeps its feed. */
    const uint64_t us = keeps_current(cache)
                            ? age_us * 3 / 4 + kl_client_random(cache->client) % (age_us / 8)
                            : 2 * age_us;

    e->failures = 0;
    kl_cache_schedule(cache, e, as_of_us + (us < REFRESH_MIN_US ? REFRESH_MIN_US : us));
}

void kl_cache_schedule_retry(struct kl_cache *cache, struct kl_cache_entry *e)
{
    const uint64_t us = kl_backoff(RETRY_MIN_US, RETRY_MAX_US, e->failures++);

    kl_cache_schedule(cache, e,
                      kl_client_now_us() + us - kl_client_random(cache->client) % (us / 4));
}

void kl_cache_sweep(struct kl_cache *cache, uint64_t now_us)
{
    if (now_us < cache->sweep_us || now_us < cache->rest_until_us) {
        return;
    }
    cache->sweep_us = UINT64_MAX;
    cache->rest_until_us = now_us;
    for (struct kl_cache_entry *e = TAILQ_FIRST(&cache->used), *next; e != NULL; e = next) {
        next = TAILQ_NEXT(e, by_use);
        cache->rest_until_us += REST_US_PER_ENTRY;
        if (now_us >= useless_us(cache, e)) {
            kl_cache_wipe(cache, e);
        }
        if (now_us >= e->due_us) {
            e->due_us = UINT64_MAX; /* The end of a fetch schedules the entry again. */
            if (keeps_current(cache)) {
                kl_cache_refresh(cache, e);
            } else if (kl_cache_remove(cache, e)) {
                continue;
            }
        }
        cache->sweep_us = min_of(min_of(cache->sweep_us, e->due_us),
                                 e->value == NULL ? UINT64_MAX : useless_us(cache, e));
    }
}
