/*
 * Serves reads from the cache, and fetches the secrets that it lacks. A read that misses joins a
 * fetch and waits. The timer thread sends the fetches that no reader could send at once, and ends
 * the waits that pass their deadline.
 */
#include "client/lib/cache/parts.h"
#include "common/names.h"

#include <semaphore.h>
#include <stdio.h>

enum {
    BYTES_MIN = 128 << 10,
    BYTES_DEFAULT = 4 << 20,
    BYTES_MAX = 1 << 30,
    MAX_AGE_DEFAULT_MS = 300000,
    BACKGROUND_MAX = 16,   /* refreshes in progress */
    PATIENCE_US = 1000000, /* how long a read that has a last value waits for the cluster */
    DOWN_US = 5000000,     /* how long the reads after it do not wait at all */
    POSITION_US = 500000,  /* how long a fetch waits for its feed's first position */
};

struct answer {
    struct kluis_secret *secret;
    struct kluis_served served;
    bool emergency;
};

/* A read that the cache could not answer at once, or an asynchronous one. */
struct kl_cache_waiter {
    struct kl_notice notice; /* must be the first member */
    struct kl_cache_waiter *next;
    struct kl_cache_reader reader;
    struct kluis_read read;
    uint64_t deadline_us;
    uint64_t patience_us; /* when it takes the last value if there is one, or UINT64_MAX */
    sem_t ended;          /* wakes a blocking read */
    enum kl_status status;
    struct answer answer;
    struct kl_failure failure;
};

/* ---------------------------------------------------------------- callbacks */

/* Sets the calling thread's result, and returns the read's status. */
static enum kluis_status conclude(const struct kl_cache_waiter *w)
{
    if (w->status == KL_OK) {
        kl_read_set_served(&w->answer.served);
    } else {
        *kl_failure_last() = w->failure;
    }
    return kl_finish(w->status);
}

static void waiter_free(struct kl_cache_waiter *w)
{
    (void)sem_destroy(&w->ended);
    kl_free(w);
}

static void run_done(struct kl_notice *notice)
{
    struct kl_cache_waiter *w = (struct kl_cache_waiter *)notice;
    const enum kluis_status status = conclude(w);

    w->reader.done(w->reader.arg, status, w->answer.secret, w->failure.text);
    waiter_free(w);
}

static void discard_done(struct kl_notice *notice)
{
    struct kl_cache_waiter *w = (struct kl_cache_waiter *)notice;

    kluis_secret_free(w->answer.secret);
    waiter_free(w);
}

/* Queues the callbacks that are ready, releases the lock, and wakes the blocking reads. Callbacks
 * are queued under the lock, because kluis_close() could otherwise finish without them. */
static void unlock(struct kl_cache *cache)
{
    struct kluis_client *client = cache->client;
    struct kl_cache_waiter *blocked = NULL;
    struct kl_cache_waiter *w;

    if (!cache->notifying && !TAILQ_EMPTY(&cache->news)) {
        cache->notifying = true;
        kl_dispatch_locked(client, &cache->notice);
    }
    while ((w = cache->ended) != NULL) {
        cache->ended = w->next;
        if (w->reader.done != NULL) {
            kl_dispatch_locked(client, &w->notice);
        } else {
            w->next = blocked;
            blocked = w;
        }
    }
    (void)pthread_mutex_unlock(&client->lock);
    while ((w = blocked) != NULL) {
        blocked = w->next;
        (void)sem_post(&w->ended);
    }
}

static bool has_news(const struct kl_cache *cache, const struct kl_cache_entry *e)
{
    return cache->options.on_new_version != NULL && e->value != NULL && e->key.version[0] == '\0' &&
           strcmp(e->held, e->seen) != 0;
}

/* Reports the first entry of `news`. The notice is queued again for the next one. */
static void run_news(struct kl_notice *notice)
{
    struct kl_cache *cache = (struct kl_cache *)notice;
    struct kluis_secret *secret = NULL;
    struct kl_cache_entry *e;

    (void)pthread_mutex_lock(&cache->client->lock);
    kl_cache_check_principal(cache);
    e = TAILQ_FIRST(&cache->news);
    TAILQ_REMOVE(&cache->news, e, in_news);
    e->news = false;
    if (has_news(cache, e) && !e->source.stale) {
        secret = kl_cache_copy(e);
    }
    if (secret != NULL) {
        memcpy(e->seen, e->held, sizeof e->seen);
        (void)pthread_mutex_unlock(&cache->client->lock);
        cache->options.on_new_version(cache->options.arg, secret);
        kluis_secret_free(secret);
        (void)pthread_mutex_lock(&cache->client->lock);
    }
    cache->notifying = false;
    unlock(cache);
}

/* ---------------------------------------------------------------- answers */

static uint64_t age_ms_of(uint64_t as_of_us, uint64_t now_us)
{
    return now_us <= as_of_us ? 0 : (now_us - as_of_us + 999) / 1000;
}

/* Returns true if the entry has a value that is at most limit_ms old, and that the read accepts. */
static bool is_within(const struct kl_cache_entry *e, const struct kluis_read *read,
                      uint64_t limit_ms, uint64_t now_us)
{
    const uint64_t age_ms = age_ms_of(e->as_of_us, now_us);

    return e->value != NULL && read->consistency != KLUIS_READ_QUORUM && age_ms <= limit_ms &&
           (read->max_age_ms == 0 || age_ms <= read->max_age_ms);
}

static bool is_hit(const struct kl_cache *cache, const struct kl_cache_entry *e,
                   const struct kluis_read *read, uint64_t now_us)
{
    return e->fresh && is_within(e, read, cache->options.max_age_ms, now_us) &&
           !kl_login_is_denied(cache->client);
}

static bool has_last_value(const struct kl_cache *cache, const struct kl_cache_entry *e,
                           const struct kluis_read *read, uint64_t now_us)
{
    const struct kluis_cache_options *o = &cache->options;

    return o->outage_ms != 0 &&
           is_within(e, read, (uint64_t)o->max_age_ms + o->outage_ms, now_us) &&
           !kl_login_is_denied(cache->client);
}

static bool is_cut_off(const struct kl_cache_entry *e, uint64_t now_us)
{
    return e->feed->follower != NULL && kl_follower_is_cut_off(e->feed->follower, now_us);
}

static enum kl_status answer_from(const struct kl_cache_entry *e, bool stale, uint64_t now_us,
                                  struct answer *out)
{
    if (e->emergency) {
        kl_emergency_note(e->feed->cache->client, e->as_of_us, 0);
    }
    out->secret = kl_cache_copy(e);
    out->served = e->source;
    out->served.stale = stale;
    out->served.age_ms = stale ? age_ms_of(e->as_of_us, now_us) : 0;
    return out->secret == NULL ? KL_NO_MEMORY : KL_OK;
}

static void end_wait(struct kl_cache *cache, struct kl_cache_waiter *w, enum kl_status st)
{
    w->status = st;
    w->next = cache->ended;
    cache->ended = w;
    cache->waiters_n--;
}

/* Ends a wait with the entry's last value and returns true, if the read may have that value. */
static bool end_with_last_value(struct kl_cache *cache, struct kl_cache_entry *e,
                                struct kl_cache_waiter *w, uint64_t now_us)
{
    if (!has_last_value(cache, e, &w->read, now_us)) {
        return false;
    }
    e->feed->down_until_us = now_us + DOWN_US;
    end_wait(cache, w, answer_from(e, true, now_us, &w->answer));
    return true;
}

/* ---------------------------------------------------------------- fetches */

/* Returns a fetch whose answer a read that starts now may use, or NULL. */
static struct kl_cache_fetch *fetch_to_join(const struct kl_cache_entry *e,
                                            const struct kluis_read *read)
{
    struct kl_cache_fetch *f = LIST_FIRST(&e->fetches);

    while (f != NULL && (f->invalid || f->read.consistency != read->consistency ||
                         f->read.max_age_ms != read->max_age_ms)) {
        f = LIST_NEXT(f, in_entry);
    }
    return read->consistency == KLUIS_READ_QUORUM ? NULL : f;
}

/* Returns the fetch for a read, which is a new one unless the read can join one. Returns NULL if
 * memory runs out. */
static struct kl_cache_fetch *fetch_for(struct kl_cache *cache, struct kl_cache_entry *e,
                                        const struct kluis_read *read, uint64_t deadline_us)
{
    struct kl_cache_fetch *f = fetch_to_join(e, read);
    const uint64_t now_us = kl_client_now_us();
    const uint64_t quarter_us = deadline_us > now_us ? (deadline_us - now_us) / 4 : 0;

    if (f != NULL || (f = kl_calloc(1, sizeof *f)) == NULL) {
        return f;
    }
    f->entry = e;
    f->read = *read;
    f->created_us = now_us;
    f->deadline_us = deadline_us;
    if (read->consistency == KLUIS_READ_LINEARIZABLE) {
        f->send_by_us = now_us + (quarter_us < POSITION_US ? quarter_us : POSITION_US);
    }
    LIST_INSERT_HEAD(&e->fetches, f, in_entry);
    TAILQ_INSERT_TAIL(&cache->unsent, f, in_cache);
    cache->client->active++; /* The timer thread must not end before this fetch. */
    (void)pthread_cond_signal(&cache->client->timer_wake);
    return f;
}

/* Returns the time at which the timer thread must look at a waiting read. The fetch's own call ends
 * a read that has the same deadline, and has the better message. */
static uint64_t waiter_due_us(const struct kl_cache_fetch *f, const struct kl_cache_waiter *w)
{
    const uint64_t us = w->deadline_us < f->deadline_us ? w->deadline_us : UINT64_MAX;

    return w->patience_us < us ? w->patience_us : us;
}

static void wait_for(struct kl_cache *cache, struct kl_cache_fetch *f, struct kl_cache_waiter *w)
{
    w->next = f->waiters;
    f->waiters = w;
    if (waiter_due_us(f, w) < cache->waiters_us) {
        cache->waiters_us = waiter_due_us(f, w);
        (void)pthread_cond_signal(&cache->client->timer_wake);
    }
}

/* Returns the time before which an answer includes all writes. */
static uint64_t as_of(const struct kl_cache_fetch *f, const struct answer *a)
{
    const uint64_t age_ms = a->served.stale ? a->served.age_ms : 0;

    return age_ms < f->sent_us / 1000 ? f->sent_us - age_ms * 1000 : 0;
}

/* Stores the answer of a leader. */
static void store(struct kl_cache *cache, struct kl_cache_fetch *f, const struct answer *a)
{
    struct kl_cache_entry *e = f->entry;
    const uint64_t unsettled_us = kl_cache_unsettled_us(cache, e);

    for (struct kl_cache_fetch *o = LIST_FIRST(&e->fetches); o != NULL;
         o = LIST_NEXT(o, in_entry)) {
        o->invalid |= o != f && o->sent_us != 0 && o->sent_us <= f->sent_us;
    }
    e->feed->down_until_us = 0;
    if (!kl_cache_put(cache, e, a->secret, f->sent_us)) {
        kl_cache_schedule_retry(cache, e);
        return;
    }
    e->source = a->served;
    e->emergency = false;
    e->fresh = f->sent_us > unsettled_us;
    kl_cache_schedule_usual(cache, e, f->sent_us);
    if (!e->fresh && unsettled_us < e->due_us) {
        kl_cache_schedule(cache, e, unsettled_us);
    }
    if (has_news(cache, e) && !e->news) {
        e->news = true;
        TAILQ_INSERT_TAIL(&cache->news, e, in_news);
    }
}

/* Keeps a stale or emergency answer as the last value, if it is newer than all that the cache
 * knows. It is never fresh, because the feed may be past the changes that it lacks. */
static void store_stale(struct kl_cache *cache, struct kl_cache_fetch *f, const struct answer *a)
{
    struct kl_cache_entry *e = f->entry;
    const uint64_t us = as_of(f, a);

    if (!e->fresh && us > e->as_of_us && us > e->changed_us && us > cache->wrote_us &&
        kl_cache_put(cache, e, a->secret, us)) {
        e->source = a->served;
        e->emergency = a->emergency;
    }
    if (f->read.consistency != KLUIS_READ_STALE) {
        kl_cache_schedule_retry(cache, e);
    } else if (!e->fresh && e->failures == 0) {
        kl_cache_refresh(cache, e);
    }
}

/* Stores an answer unless it may be outdated, and gives it to the reads that wait. */
static void succeed(struct kl_cache *cache, struct kl_cache_fetch *f, const struct answer *a)
{
    struct kl_cache_entry *e = f->entry;
    const uint64_t now_us = kl_client_now_us();

    if (!e->known) {
        e->known = true;
        (void)snprintf(e->seen, sizeof e->seen, "%s", a->secret->version);
    }
    if (!f->invalid) {
        kl_cache_watch(e);
        (a->served.stale ? store_stale : store)(cache, f, a);
    }
    if (a->emergency && f->waiters != NULL) {
        kl_emergency_note(cache->client, f->sent_us, a->served.age_ms);
    }
    for (struct kl_cache_waiter *w = f->waiters, *next; w != NULL; w = next) {
        next = w->next;
        if ((a->served.stale || e->fresh) && e->as_of_us > as_of(f, a) &&
            is_within(e, &w->read, UINT64_MAX, now_us)) { /* The cache has a newer answer. */
            end_wait(cache, w, answer_from(e, a->served.stale, now_us, &w->answer));
        } else {
            if ((f->invalid || a->served.stale) && strcmp(a->secret->version, e->seen) != 0) {
                e->seen[0] = '\0'; /* The reader may be behind, so the next value is reported. */
            }
            w->answer = *a;
            w->answer.secret = kl_secret_copy(a->secret);
            end_wait(cache, w, w->answer.secret == NULL ? KL_NO_MEMORY : KL_OK);
        }
    }
}

/* Evicts after a refusal. Each read that waits gets the last value, another call or the failure. */
static void fail(struct kl_cache *cache, struct kl_cache_fetch *f, enum kl_status st,
                 const struct kl_failure *failure)
{
    struct kl_cache_entry *e = f->entry;
    const uint64_t now_us = kl_client_now_us();
    const bool outage = kl_status_info(st)->retry_safe && !cache->client->closing;
    const bool valid = !f->invalid;
    const bool refused = kl_cache_refused(cache, f, st);
    uint64_t latest_us = 0;

    if (valid && refused && st != KL_UNAUTHENTICATED && f->read.consistency != KLUIS_READ_STALE) {
        kl_cache_schedule_usual(cache, e, now_us);
    } else if (valid) {
        kl_cache_schedule_retry(cache, e);
    }
    f->invalid = true;
    if (failure->emergency && f->waiters != NULL) {
        kl_emergency_note(cache->client, f->sent_us, failure->age_ms);
    }
    for (const struct kl_cache_waiter *w = f->waiters; w != NULL; w = w->next) {
        latest_us = w->deadline_us > latest_us ? w->deadline_us : latest_us;
    }
    for (struct kl_cache_waiter *w = f->waiters, *next; w != NULL; w = next) {
        struct kl_cache_fetch *again = NULL;

        next = w->next;
        if (outage && end_with_last_value(cache, e, w, now_us)) {
            continue;
        }
        /* A read that has more time than the call had gets another call. */
        if (outage && !cache->client->no_wait && w->deadline_us > f->deadline_us &&
            w->deadline_us > now_us + KL_CLIENT_BACKOFF_MIN_MS * 1000ull) {
            again = fetch_for(cache, e, &w->read, latest_us);
        }
        if (again != NULL) {
            wait_for(cache, again, w);
        } else {
            w->failure = *failure;
            end_wait(cache, w, st);
        }
    }
}

static enum kl_status read_reply(const struct kl_cache_fetch *f, const Kluis__V1__Reply *reply,
                                 struct answer *out)
{
    ProtobufCMessage *message = NULL;
    enum kl_status st = kl_message_unpack(
        kl_secrets.one, kl_bytes_of(reply->payload.data, reply->payload.len), &message);

    st = st == KL_OK ? kl_secrets.object_out(message, true, &out->secret) : st;
    kl_pb_wipe_free(message, &kl_pb_allocator);
    out->served = kl_read_served_by(&f->read, reply);
    out->emergency = reply->emergency;
    return st;
}

static void fetch_ended(void *arg, enum kl_status st, Kluis__V1__Reply *reply,
                        const struct kl_failure *failure)
{
    static const struct kl_failure unexplained;
    struct kl_cache_fetch *f = arg;
    struct kl_cache_entry *e = f->entry;
    struct kl_cache *cache = e->feed->cache;
    struct answer a = {0};

    if (st == KL_OK) {
        st = read_reply(f, reply, &a);
        failure = &unexplained;
    }
    kl_reply_free(reply);
    (void)pthread_mutex_lock(&cache->client->lock);
    kl_cache_check_principal(cache);
    if (st == KL_OK) {
        succeed(cache, f, &a);
    } else {
        fail(cache, f, st, failure);
    }
    TAILQ_REMOVE(&cache->sent, f, in_cache);
    LIST_REMOVE(f, in_entry);
    cache->background_n -= f->background;
    kl_free(f);
    if (!e->known) {
        (void)kl_cache_remove(cache, e);
    } else if (e->due_us == UINT64_MAX) {
        kl_cache_schedule_retry(cache, e);
    }
    if (!TAILQ_EMPTY(&cache->queue)) {
        (void)pthread_cond_signal(&cache->client->timer_wake);
    }
    unlock(cache);
    kluis_secret_free(a.secret);
    kl_client_leave(cache->client, 1);
}

/* Returns false while a fetch waits for its feed's first position, which saves a second fetch. */
static bool is_ready(const struct kl_cache_fetch *f, uint64_t now_us)
{
    const struct kl_follower *follower = f->entry->feed->follower;

    return now_us >= f->send_by_us || follower == NULL || !kl_follower_is_starting(follower);
}

/* Starts the call of a fetch. It releases the lock. */
static void send_fetch(struct kl_cache *cache, struct kl_cache_fetch *f)
{
    const struct kl_cache_key *key = &f->entry->key;
    Kluis__V1__SecretGetRequest message = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    struct kl_request request = {.method = kl_secrets.methods[KL_OBJECT_GET],
                                 .timeout_ms = kl_client_left_ms(f->deadline_us),
                                 .for_cache = true,
                                 .read = f->read};
    enum kl_status st;

    f->sent_us = kl_client_now_us();
    TAILQ_REMOVE(&cache->unsent, f, in_cache);
    TAILQ_INSERT_TAIL(&cache->sent, f, in_cache);
    unlock(cache); /* The key never changes, and the fetch keeps its entry. */
    message.vault = kl_pb_text(key->vault);
    message.name = kl_pb_text(key->name);
    message.version = kl_pb_text(key->version);
    kl_route_key('s', key->vault, request.key);
    kl_failure_clear();
    st = kl_request_pack(&request, &message, KL_CLIENT_REQUEST_MAX);
    st = st == KL_OK ? kl_call_start(cache->client, &request, fetch_ended, f) : st;
    kl_buf_wipe(&request.payload);
    if (st != KL_OK) {
        fetch_ended(f, st, NULL, kl_failure_last());
    }
}

/* ---------------------------------------------------------------- the timer thread */

/* Ends a read whose deadline has passed before that of its fetch, with the cause if one is
 * known. */
static void time_out(struct kl_cache *cache, const struct kl_cache_fetch *f,
                     struct kl_cache_waiter *w)
{
    const struct kl_call *call = kl_call_find(cache->client, f);
    enum kl_status st = KL_TIMEOUT;

    if (call != NULL && call->state != KL_CALL_SENT && kl_status_info(call->status)->retry_safe) {
        w->failure = call->failure;
        st = call->status;
    } else {
        kl_failure_format(&w->failure, KL_TIMEOUT, KL_REASON_NONE, "no answer in time");
    }
    end_wait(cache, w, kl_login_result(cache->client, st, &w->failure));
}

static void check_waiters(struct kl_cache *cache, struct kl_cache_fetches *fetches, uint64_t now_us)
{
    for (struct kl_cache_fetch *f = TAILQ_FIRST(fetches); f != NULL; f = TAILQ_NEXT(f, in_cache)) {
        struct kl_cache_waiter *w = f->waiters;

        f->waiters = NULL;
        for (struct kl_cache_waiter *next; w != NULL; w = next) {
            next = w->next;
            if (now_us >= waiter_due_us(f, w)) {
                if (end_with_last_value(cache, f->entry, w, now_us)) {
                    continue;
                }
                w->patience_us = UINT64_MAX;
            }
            if (now_us >= waiter_due_us(f, w)) {
                time_out(cache, f, w);
            } else {
                wait_for(cache, f, w);
            }
        }
    }
}

static void start_refreshes(struct kl_cache *cache)
{
    static const struct kluis_read read = {KLUIS_READ_LINEARIZABLE, 0};

    while (!TAILQ_EMPTY(&cache->queue) && cache->background_n < BACKGROUND_MAX) {
        struct kl_cache_entry *e = TAILQ_FIRST(&cache->queue);
        struct kl_cache_fetch *f;

        TAILQ_REMOVE(&cache->queue, e, in_queue);
        e->queued = false;
        if (fetch_to_join(e, &read) != NULL) {
            continue;
        }
        f = fetch_for(cache, e, &read, kl_client_until_us(cache->client, 0));
        if (f == NULL) {
            kl_cache_schedule_retry(cache, e);
        } else {
            f->background = true;
            cache->background_n++;
        }
    }
}

bool kl_cache_on_timer(struct kluis_client *client, uint64_t *next_us)
{
    struct kl_cache *cache = atomic_load(&client->cache);
    uint64_t now_us, at_us;

    if (cache == NULL) {
        return false;
    }
    now_us = kl_client_now_us();
    kl_cache_check_principal(cache);
    if (now_us >= cache->waiters_us) {
        cache->waiters_us = UINT64_MAX;
        check_waiters(cache, &cache->unsent, now_us);
        check_waiters(cache, &cache->sent, now_us);
        unlock(cache);
        (void)pthread_mutex_lock(&client->lock);
        return true;
    }
    kl_cache_sweep(cache, now_us);
    if (!client->closing) {
        start_refreshes(cache);
    }
    at_us = cache->sweep_us > cache->rest_until_us ? cache->sweep_us : cache->rest_until_us;
    at_us = cache->waiters_us < at_us ? cache->waiters_us : at_us;
    for (struct kl_cache_fetch *f = TAILQ_FIRST(&cache->unsent); f != NULL;
         f = TAILQ_NEXT(f, in_cache)) {
        if (client->closing || is_ready(f, now_us)) {
            send_fetch(cache, f);
            (void)pthread_mutex_lock(&client->lock);
            return true;
        }
        at_us = f->send_by_us < at_us ? f->send_by_us : at_us;
    }
    *next_us = at_us < *next_us ? at_us : *next_us;
    return false;
}

/* ---------------------------------------------------------------- reads */

/* Makes a read wait for a fetch, or ends it with the last value during an outage. */
static enum kl_status miss(struct kl_cache *cache, struct kl_cache_entry *e,
                           struct kl_cache_waiter *w, uint64_t now_us)
{
    struct kl_cache_fetch *f = fetch_for(cache, e, &w->read, w->deadline_us);

    if (f == NULL) {
        if (!e->known) {
            (void)kl_cache_remove(cache, e);
        }
        return KL_NO_MEMORY;
    }
    cache->waiters_n++;
    w->patience_us = UINT64_MAX;
    if (has_last_value(cache, e, &w->read, now_us)) {
        w->patience_us = f->created_us + PATIENCE_US;
        if (now_us < e->feed->down_until_us || now_us >= w->patience_us) {
            (void)end_with_last_value(cache, e, w, now_us);
            return KL_OK;
        }
    }
    wait_for(cache, f, w);
    return KL_OK;
}

/* Performs every read but a blocking hit. It releases the lock. */
static enum kluis_status read_slowly(struct kl_cache *cache, struct kl_cache_entry *e,
                                     struct kl_cache_waiter *w, uint64_t now_us)
{
    const bool blocks = w->reader.done == NULL;
    struct kl_cache_fetch *f = NULL;
    enum kl_status st = KL_OK;
    enum kluis_status status;

    w->notice = (struct kl_notice){.run = run_done, .discard = discard_done};
    (void)sem_init(&w->ended, 0, 0);
    if (is_hit(cache, e, &w->read, now_us)) {
        const bool stale = w->read.consistency == KLUIS_READ_STALE || is_cut_off(e, now_us);

        cache->waiters_n++;
        end_wait(cache, w, answer_from(e, stale, now_us, &w->answer));
    } else {
        st = miss(cache, e, w, now_us);
        f = st == KL_OK ? LIST_FIRST(&e->fetches) : NULL;
    }
    /* A slow callback on the timer thread should not delay this read. */
    if (f != NULL && f->sent_us == 0 && is_ready(f, now_us)) {
        send_fetch(cache, f);
    } else {
        unlock(cache);
    }
    if (st != KL_OK) {
        waiter_free(w);
    }
    if (st != KL_OK || !blocks) {
        return kl_finish(st);
    }
    while (sem_wait(&w->ended) != 0) {
        /* A signal handler has run. */
    }
    status = conclude(w);
    if (status == KLUIS_OK) {
        *w->reader.out = w->answer.secret;
    }
    waiter_free(w);
    return status;
}

/* Returns the entry for a read, or NULL if the read must bypass the cache. A quorum read uses an
 * entry only to update it. */
static struct kl_cache_entry *entry_for(struct kl_cache *cache, const struct kl_cache_key *key,
                                        const struct kluis_read *read)
{
    struct kl_cache_entry *e = kl_cache_find(cache, key);

    if (cache->client->closing || cache->waiters_n >= KL_CLIENT_CALLS_MAX) {
        return NULL;
    }
    if (e != NULL) {
        TAILQ_REMOVE(&cache->used, e, by_use);
        TAILQ_INSERT_TAIL(&cache->used, e, by_use);
    } else if (read->consistency != KLUIS_READ_QUORUM &&
               kl_vault_name_check(key->vault, NULL) == KL_OK &&
               kl_object_name_check(key->name, NULL) == KL_OK) {
        e = kl_cache_add(cache, key);
    }
    return e;
}

/* Finds the consistency of a read. Returns false if its explicit options are invalid. */
static bool consistency_of(const struct kluis_client *client, const struct kl_object *secret,
                           struct kluis_read *out)
{
    struct kluis_call_options options;

    if (!secret->is_explicit) {
        *out = kl_read_peek(client);
        return true;
    }
    if (kl_begin_explicit(secret->options, KL_CALL_READ, &options) != KL_OK) {
        return false;
    }
    *out = kl_read_explicit(client, &options);
    return true;
}

/* Uses up the thread's settings for its next call, unless the read has explicit options. */
static void begin(const struct kl_object *secret)
{
    if (!secret->is_explicit) {
        kl_begin();
    }
}

bool kl_cache_read(struct kluis_client *client, const struct kl_object *secret, uint32_t timeout_ms,
                   const struct kl_cache_reader *reader, enum kluis_status *status)
{
    struct kl_cache *cache = client == NULL ? NULL : atomic_load(&client->cache);
    struct kl_cache_waiter *w;
    struct kl_cache_entry *e;
    struct kl_cache_key key;
    struct kluis_read read;
    uint64_t now_us;

    if (cache == NULL || client->inherited || secret->vault == NULL || secret->name == NULL ||
        timeout_ms > KL_DEADLINE_MAX_MS ||
        (reader->done == NULL && (reader->out == NULL || !kl_client_may_block())) ||
        !kl_cache_key(secret->vault, secret->name, secret->version, &key) ||
        !consistency_of(client, secret, &read)) {
        return false;
    }
    (void)pthread_mutex_lock(&client->lock);
    now_us = kl_client_now_us();
    kl_cache_check_principal(cache);
    e = reader->done == NULL || kl_dispatch_admit(client) == KL_OK ? entry_for(cache, &key, &read)
                                                                   : NULL;
    if (e != NULL && reader->done == NULL && is_hit(cache, e, &read, now_us)) {
        const bool stale = read.consistency == KLUIS_READ_STALE || is_cut_off(e, now_us);
        struct answer a;
        const enum kl_status st = answer_from(e, stale, now_us, &a);

        (void)pthread_mutex_unlock(&client->lock);
        begin(secret);
        if (st == KL_OK) {
            kl_read_set_served(&a.served);
            *reader->out = a.secret;
        }
        *status = kl_finish(st);
        return true;
    }
    w = e == NULL ? NULL : kl_calloc(1, sizeof *w);
    if (w == NULL) {
        if (e != NULL && !e->known) {
            (void)kl_cache_remove(cache, e);
        }
        (void)pthread_mutex_unlock(&client->lock);
        return false;
    }
    begin(secret);
    w->reader = *reader;
    w->read = read;
    w->deadline_us = kl_client_until_us(client, timeout_ms);
    *status = read_slowly(cache, e, w, now_us);
    return true;
}

/* ---------------------------------------------------------------- enabling and freeing */

static enum kl_status take_options(const struct kluis_cache_options *from,
                                   struct kluis_cache_options *o)
{
    const enum kl_status st =
        from == NULL ? KL_OK : kl_options_copy(from, sizeof o->size, o, sizeof *o);

    o->max_bytes = o->max_bytes == 0 ? BYTES_DEFAULT : o->max_bytes;
    o->max_age_ms = o->max_age_ms == 0 ? MAX_AGE_DEFAULT_MS : o->max_age_ms;
    if (st == KL_OK && (o->max_bytes < BYTES_MIN || o->max_bytes > BYTES_MAX)) {
        kl_client_refuse("max_bytes", "the cache must have %d to %d bytes", BYTES_MIN, BYTES_MAX);
        return KL_INVALID_ARGUMENT;
    }
    return st;
}

enum kluis_status kluis_cache_enable(struct kluis_client *client,
                                     const struct kluis_cache_options *options)
{
    KL_USE_CLIENT(client);
    struct kluis_cache_options own = {0};
    struct kl_cache *cache, *none = NULL;
    enum kl_status st;

    kl_failure_clear();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_inherited_check(client) : st;
    st = st == KL_OK ? take_options(options, &own) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    cache = kl_cache_new(client, &own);
    if (cache == NULL) {
        return kl_finish(KL_NO_MEMORY);
    }
    cache->notice = (struct kl_notice){.run = run_news, .discard = kl_notice_leave};
    if (!atomic_compare_exchange_strong(&client->cache, &none, cache)) {
        kl_cache_destroy(cache);
        kl_client_explain("the cache of this client is enabled already");
        return kl_finish(KL_ALREADY_EXISTS);
    }
    return kl_finish(KL_OK);
}

static void free_fetches(struct kl_cache_fetches *fetches)
{
    for (struct kl_cache_fetch *f = TAILQ_FIRST(fetches), *next; f != NULL; f = next) {
        next = TAILQ_NEXT(f, in_cache);
        while (f->waiters != NULL) {
            struct kl_cache_waiter *w = f->waiters;

            f->waiters = w->next;
            kl_free(w);
        }
        kl_free(f);
    }
}

void kl_cache_free(struct kluis_client *client)
{
    struct kl_cache *cache = atomic_exchange(&client->cache, NULL);

    if (cache != NULL) {
        free_fetches(&cache->unsent);
        free_fetches(&cache->sent);
        kl_cache_destroy(cache);
    }
}
