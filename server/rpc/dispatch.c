/*
 * Implements the dispatcher's call queue, its workers, its concurrency slots and the sweeper thread
 * that enforces deadlines. The steps of a single call are in serve.c.
 * New and resumed calls share one queue, in which the callers take turns (fair.h). A runner is a
 * thread-pool job that serves calls until the queue is empty. Another runner is woken only when
 * more than KL_RUNNER_SHARE calls wait for each busy runner, so a burst costs few wake-ups. One is
 * also woken for a call that would wait for another caller's slow calls, and by the sweeper when
 * all busy runners seem to be blocked on the disk. While calls are quick, no more runners than CPUs
 * are woken, because they would only compete with each other.
 */
#include "server/rpc/call.h"

#include "server/runtime/log.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

/* ---- waking the sweeper ---- */

/* Wakes the sweeper thread. If the pipe is full, a wake-up is already pending. */
static void nudge(struct kl_dispatch *d)
{
    const uint8_t byte = 0;

    while (write(d->wake[1], &byte, 1) < 0 && errno == EINTR) {
    }
}

/* Starts the sweeper's periodic ticks, which stop when there are no calls. The caller holds the
 * lock. */
static void start_sweep(struct kl_dispatch *d)
{
    if (!d->sweeping) {
        d->sweeping = true;
        nudge(d);
    }
}

/* Sleeps until the next tick or a wake-up. If `sweeping` is false, only a wake-up ends the
 * sleep. */
static void wait_tick(struct kl_dispatch *d, bool sweeping)
{
    struct pollfd p = {.fd = d->wake[0], .events = POLLIN};
    uint8_t bytes[16];

    if (poll(&p, 1, sweeping ? KL_SWEEP_MS : -1) > 0) {
        while (read(d->wake[0], bytes, sizeof bytes) == (ssize_t)sizeof bytes) {
        }
    }
}

/* ---- the queue ---- */

enum { SERVED_SLOTS = 64 }; /* Approximate number of calls over which served_us averages. */

static bool calls_are_quick(const struct kl_dispatch *d)
{
    return d->served_us / SERVED_SLOTS < KL_QUICK_CALL_US;
}

/* Returns true if every CPU has a busy runner and calls are quick, so that another runner would not
 * help. The caller holds the lock. */
static bool processors_taken(const struct kl_dispatch *d)
{
    return d->o.processors != 0 && d->busy >= d->o.processors && !d->hanging && calls_are_quick(d);
}

/* Reserves an idle runner if more than `share` calls are queued for each busy one; otherwise
 * returns NULL. The caller holds the lock and submits the runner after unlocking. */
static struct kl_call_runner *want_runner(struct kl_dispatch *d, size_t share)
{
    struct kl_call_runner *r = d->idle;

    if (r == NULL || d->queue.size == 0 || d->queue.size <= share * d->busy ||
        (share != 0 && processors_taken(d))) {
        return NULL;
    }
    d->idle = r->next_idle;
    d->busy++;
    return r;
}

static void submit(struct kl_dispatch *d, struct kl_call_runner *r)
{
    if (r == NULL || kl_pool_submit(d->o.pool, &r->job) == KL_OK) {
        return;
    }
    (void)pthread_mutex_lock(&d->lock); /* The pool refused the job; the sweeper will retry. */
    r->next_idle = d->idle;
    d->idle = r;
    d->busy--;
    (void)pthread_mutex_unlock(&d->lock);
}

/* Adds a call to the queue. One that holds a slot goes before the other calls of its caller,
 * because other callers may be waiting for the slot. The caller holds the lock. */
static void enqueue(struct kl_dispatch *d, struct kl_work *w)
{
    kl_fair_push(&d->queue, &w->share->lanes[KL_SLOT_NONE], w, w->has_slot);
}

/* Works like want_runner() after a call was queued. The caller holds the lock. */
static struct kl_call_runner *want_runner_for(struct kl_dispatch *d, const struct kl_work *w)
{
    const bool behind_others = w != NULL && w->share != d->last_share && !calls_are_quick(d) &&
                               w->share->lanes[KL_SLOT_NONE].first == w;

    return want_runner(d, behind_others ? 0 : KL_RUNNER_SHARE);
}

/* Takes the next call from the queue and marks it as running, or returns NULL. The caller holds the
 * lock. */
static struct kl_work *dequeue(struct kl_dispatch *d)
{
    struct kl_work *w = kl_fair_pop(&d->queue);

    while (w != NULL && kl_fair_recognize(w)) {
        enqueue(d, w);
        w = kl_fair_pop(&d->queue);
    }
    if (w == NULL) {
        return NULL;
    }
    d->last_share = w->share;
    d->taken++;
    d->running++;
    w->stopped = d->stopped;
    kl_wheel_remove(&d->wheel, &w->due);
    if (w->auth == NULL) {
        w->auth = kl_shared_retain(d->auth);
    }
    if (w->ring == NULL) {
        w->ring = kl_shared_retain(d->ring);
    }
    return w;
}

void kl_work_park(struct kl_work *w, enum kl_call_state state)
{
    struct kl_dispatch *d = w->d;

    kl_work_set_state(w, state);
    (void)pthread_mutex_lock(&d->lock);
    kl_wheel_add(&d->wheel, &w->due, w->deadline_us);
    (void)pthread_mutex_unlock(&d->lock);
}

void kl_work_unpark(struct kl_work *w)
{
    struct kl_dispatch *d = w->d;

    kl_work_set_state(w, KL_CALL_RUNNING);
    (void)pthread_mutex_lock(&d->lock);
    kl_wheel_remove(&d->wheel, &w->due);
    (void)pthread_mutex_unlock(&d->lock);
}

void kl_work_resume(struct kl_work *w)
{
    struct kl_dispatch *d = w->d;
    struct kl_call_runner *r;

    kl_work_enter(w, KL_PHASE_QUEUE);
    (void)pthread_mutex_lock(&d->lock);
    enqueue(d, w);
    r = want_runner_for(d, w);
    (void)pthread_mutex_unlock(&d->lock);
    submit(d, r);
}

bool kl_work_pause(struct kl_work *w)
{
    struct kl_dispatch *d = w->d;
    bool pauses;

    (void)pthread_mutex_lock(&d->lock);
    pauses = !d->draining;
    if (pauses) {
        kl_work_set_state(w, KL_CALL_HELD);
        kl_wheel_add(&d->wheel, &w->due, w->deadline_us);
        w->next = d->paused;
        d->paused = w;
    }
    (void)pthread_mutex_unlock(&d->lock);
    return pauses;
}

void kl_work_time_again(struct kl_work *w)
{
    w->d->untimed--;
    kl_wheel_add(&w->d->wheel, &w->due, w->deadline_us);
    start_sweep(w->d);
}

/* Queues the paused calls. The caller holds the lock. */
static void resume_paused(struct kl_dispatch *d)
{
    while (d->paused != NULL) {
        struct kl_work *w = d->paused;

        d->paused = w->next;
        enqueue(d, w);
    }
}

static void work_free(struct kl_work *w)
{
    if (w != NULL) {
        kl_arena_done(&w->arena);
        kl_buf_wipe(&w->body);
        kl_free(w);
    }
}

void kl_work_end(struct kl_work *w)
{
    struct kl_dispatch *d = w->d;

    work_free(w);
    (void)pthread_mutex_lock(&d->lock);
    d->active--;
    if (d->active == 0) {
        (void)pthread_cond_broadcast(&d->changed);
    }
    (void)pthread_mutex_unlock(&d->lock);
}

/* ---- concurrency slots for slow calls ---- */

/* Returns true if the node has recently served other calls, to which backups and restores must
 * yield. The caller holds the lock. */
static bool beside_others(struct kl_dispatch *d, struct kl_slots *t, uint64_t now_us)
{
    const uint64_t window_us = now_us - t->window_us;
    const uint64_t calls = atomic_load(&d->calls);

    if (window_us >= KL_REST_WINDOW_MS * 1000) {
        /* A window that began long ago does not describe the current load and is ignored. */
        t->beside_others = window_us < 10ull * KL_REST_WINDOW_MS * 1000 &&
                           calls - t->window_calls > t->window_own + 1ull;
        t->window_us = now_us;
        t->window_calls = calls;
        t->window_own = 0;
    }
    return t->beside_others && !d->draining;
}

/* Passes the slot to the next waiting call, or frees it if none waits. The caller holds the
 * lock. */
static void pass_slot(struct kl_dispatch *d, struct kl_slots *t)
{
    struct kl_work *w = kl_fair_pop(&t->waiting);

    t->paused_until_us = 0;
    if (w == NULL) {
        t->holders--;
    } else {
        w->has_slot = true;
        enqueue(d, w);
    }
}

/* Queues a call for its slot, unless its caller has too many calls there. Each caller has at least
 * one place. Key operations are short enough to wait in any number. The caller holds the lock. */
static enum kl_status wait_for_slot(struct kl_dispatch *d, struct kl_slots *t, struct kl_work *w)
{
    struct kl_fair_lane *lane = &w->share->lanes[w->call.slot];
    const size_t max = (size_t)KL_SLOT_WAITING_MAX * t->holders_max;

    if (lane->size != 0 && !kl_caller_fits(lane->size, t->waiting.size, 1, max, max)) {
        kl_dispatch_note_limited(d, &w->caller, KL_SHARED_SLOW_CALLS);
        if (w->call.slot != KL_SLOT_COMPUTE) {
            return KL_EXHAUSTED;
        }
    }
    kl_work_set_state(w, KL_CALL_NEEDS_SLOT);
    kl_wheel_add(&d->wheel, &w->due, w->deadline_us);
    kl_fair_push(&t->waiting, lane, w, false);
    return KL_OK;
}

/* A runner does not count as busy while it holds a slot, so that other runners are woken for the
 * queue. */
enum kl_status kl_slot_begin(struct kl_call_runner *r, struct kl_work *w, bool *waits)
{
    struct kl_dispatch *d = w->d;
    struct kl_slots *t = &d->slots[w->call.slot];
    struct kl_call_runner *more = NULL;
    const uint64_t now_us = kl_now_us(d);
    enum kl_status st = KL_OK;

    kl_runner_flush(r); /* The slow call must not delay the held replies. */
    kl_confirm_release(r);
    (void)pthread_mutex_lock(&d->lock);
    t->window_own += !w->has_slot && w->attempt.replans == 0; /* Count each call only once. */
    if (t->paused_until_us != 0 && t->paused_until_us <= now_us) {
        pass_slot(d, t); /* The pause is over, but the sweeper has not reopened the slot yet. */
    }
    /* A call that is planned again does not wait, or it would lose to the same conflict again. It
     * is an extra holder, which delays the next call. */
    if (w->has_slot || w->attempt.replans != 0 || t->holders < t->holders_max) {
        t->holders += !w->has_slot;
        w->has_slot = false; /* The call has now used the slot that was passed to it. */
        r->slot_share = w->share;
        r->slot_began_us = now_us;
        d->busy--;
        more = want_runner(d, KL_RUNNER_SHARE);
        *waits = false;
    } else {
        st = wait_for_slot(d, t, w);
        *waits = st == KL_OK;
    }
    (void)pthread_mutex_unlock(&d->lock);
    submit(d, more);
    return st;
}

void kl_slot_end(struct kl_call_runner *r, enum kl_slot slot)
{
    struct kl_dispatch *d = r->d;
    struct kl_slots *t = &d->slots[slot];
    const uint64_t now_us = kl_now_us(d);

    r->slot_us = now_us - r->slot_began_us;
    (void)pthread_mutex_lock(&d->lock);
    d->busy++;
    kl_fair_note_cost(&t->waiting, &r->slot_share->lanes[slot], r->slot_us);
    if (t->holders > t->holders_max) {
        t->holders--;
    } else if (slot == KL_SLOT_BLOB && beside_others(d, t, now_us)) {
        const uint64_t pause_us = r->slot_us * KL_REST_TIMES;

        t->paused_until_us =
            now_us + (pause_us < KL_REST_MAX_MS * 1000 ? pause_us : KL_REST_MAX_MS * 1000);
    } else {
        pass_slot(d, t); /* This runner serves the next holder unless another runner does. */
    }
    (void)pthread_mutex_unlock(&d->lock);
}

/* Reopens the slots whose pause after a backup or restore has ended. The caller holds the lock. */
static void end_pauses(struct kl_dispatch *d, uint64_t now_us)
{
    for (size_t i = 0; i < KL_SLOTS; i++) {
        if (d->slots[i].paused_until_us != 0 &&
            (d->draining || d->slots[i].paused_until_us <= now_us)) {
            pass_slot(d, &d->slots[i]);
        }
    }
}

/* Returns true if any concurrency slot is in use. The caller holds the lock. */
static bool slots_taken(const struct kl_dispatch *d)
{
    bool taken = false;

    for (size_t i = 0; i < KL_SLOTS; i++) {
        taken = taken || d->slots[i].holders != 0;
    }
    return taken;
}

/* Runs in the thread pool and serves calls until the queue is empty. */
static void run(struct kl_job *job)
{
    struct kl_call_runner *r =
        (struct kl_call_runner *)job; /* `job` is the first member of kl_runner. */
    struct kl_dispatch *d = r->d;
    struct kl_call_runner *more;
    struct kl_work *w = NULL;
    struct kl_fair_share *share = NULL; /* The share whose turn the last call has used. */
    uint64_t took_us = 0;
    bool flush;

    for (;;) {
        (void)pthread_mutex_lock(&d->lock);
        if (w != NULL) {
            d->running--;
            d->served_us += took_us - d->served_us / SERVED_SLOTS;
            kl_fair_note_cost(&d->queue, &share->lanes[KL_SLOT_NONE], took_us);
        }
        if (d->running == 0 && d->draining) {
            (void)pthread_cond_broadcast(&d->changed);
        }
        w = dequeue(d);
        r->serving = w == NULL ? 0 : d->taken;
        if (w == NULL && r->holds_n == 0 && r->round_held_us == 0) {
            r->next_idle = d->idle;
            d->idle = r;
            d->busy--;
            (void)pthread_cond_broadcast(&d->changed);
            (void)pthread_mutex_unlock(&d->lock);
            return; /* Do not touch `r` again: it may already be reused or freed. */
        }
        /* Held replies must not wait for a slow call of another caller. */
        flush =
            w == NULL || (w->share != share && w->share->lanes[KL_SLOT_NONE].cost_us > KL_HOLD_US);
        more = want_runner(d, KL_RUNNER_SHARE);
        (void)pthread_mutex_unlock(&d->lock);
        submit(d, more);
        if (r->round_held_us != 0 &&
            (flush || kl_now_us(d) >= r->round_held_us + KL_ROUND_GAP_US)) {
            kl_confirm_release(r);
        }
        if (flush) {
            kl_runner_flush(r);
        }
        if (w != NULL) {
            const uint64_t began_us = kl_now_us(d);

            share = w->share;
            r->slot_us = 0;
            kl_serve(r, w);
            took_us = kl_now_us(d) - began_us - r->slot_us;
        }
    }
}

/* ---- answers ---- */

void kl_dispatch_answer(struct kl_dispatch *d, const struct kl_front_end *front,
                        const struct kl_origin *origin, struct kl_answer *answer)
{
    enum kl_status st = answer->status;

    if (st == KL_OK) {
        st = front->answer(origin, answer);
        if (st == KL_OK) {
            return;
        }
        answer->status = st;
        answer->response = NULL;
        if (answer->scratch != NULL) {
            kl_buf_clear(answer->scratch);
        }
    }
    if (!kl_token_check_passed(answer->status, answer->field)) {
        atomic_fetch_add(&d->errors, 1);
    }
    st = front->answer(origin, answer);
    assert(st == KL_OK); /* Packing an error cannot fail. */
}

/* ---- admission ---- */

static void refuse(struct kl_dispatch *d, const struct kl_front_end *front,
                   const struct kl_origin *origin, enum kl_status status)
{
    struct kl_answer answer = {.status = status, .server_time_ms = kl_time_ms(d)};

    atomic_fetch_add(&d->refused, 1);
    kl_tally_add(d, NULL, status, 0);
    kl_dispatch_answer(d, front, origin, &answer);
}

struct kl_work *kl_work_new(struct kl_dispatch *d, const struct kl_front_end *front,
                            const struct kl_origin *origin, uint64_t now_us, uint32_t deadline_ms)
{
    struct kl_work *w = kl_calloc(1, sizeof *w + front->state_size);

    if (w == NULL) {
        return NULL;
    }
    if (deadline_ms == 0 || deadline_ms > KL_DEADLINE_MAX_MS) {
        deadline_ms = KL_DEADLINE_DEFAULT_MS;
    }
    kl_arena_init(&w->arena);
    w->call.arena = &w->arena;
    w->d = d;
    w->origin = *origin;
    w->front = front;
    w->arrived_us = w->entered_us = now_us;
    w->deadline_us = now_us + deadline_ms * UINT64_C(1000);
    w->result = KL_BUF(KL_COMMAND_MAX);
    return w;
}

/* Queues a new call unless the dispatcher is draining or at its limits. The caller holds the
 * lock. */
static enum kl_status admit_one(struct kl_dispatch *d, struct kl_work *w, bool internal)
{
    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    if (d->draining && !internal) {
        return KL_UNAVAILABLE;
    }
    if (!kl_fair_admit(w, internal)) {
        return KL_EXHAUSTED;
    }
    d->active++;
    kl_wheel_add(&d->wheel, &w->due, w->deadline_us);
    enqueue(d, w);
    return KL_OK;
}

void kl_work_admit(struct kl_dispatch *d, const struct kl_front_end *front,
                   struct kl_work *const *works, const struct kl_origin *origins, size_t n,
                   bool internal)
{
    enum kl_status outcome[KL_BURST_MAX];
    struct kl_call_runner *r;

    assert(n >= 1 && n <= KL_BURST_MAX);
    atomic_fetch_add(&d->calls, n);
    (void)pthread_mutex_lock(&d->lock);
    for (size_t i = 0; i < n; i++) {
        outcome[i] = admit_one(d, works[i], internal);
    }
    start_sweep(d);
    r = want_runner_for(d, works[0]);
    (void)pthread_mutex_unlock(&d->lock);
    submit(d, r);
    for (size_t i = 0; i < n; i++) {
        if (outcome[i] != KL_OK) {
            work_free(works[i]);
            refuse(d, front, &origins[i], outcome[i]);
        }
    }
}

static struct kl_bytes metadata_of(const struct kl_work *w, const char *key)
{
    return w->front->metadata == NULL ? kl_bytes_of(NULL, 0)
                                      : w->front->metadata(kl_buf_bytes(&w->body), key);
}

void kl_dispatch_admit(struct kl_dispatch *d, const struct kl_front_end *front,
                       struct kl_buf *bodies, const struct kl_origin *origins, size_t n,
                       bool internal)
{
    while (n > 0) {
        const size_t some = n < KL_BURST_MAX ? n : KL_BURST_MAX;
        const uint64_t now_us = kl_now_us(d);
        struct kl_work *works[KL_BURST_MAX];

        for (size_t i = 0; i < some; i++) {
            works[i] = kl_work_new(d, front, &origins[i], now_us,
                                   front->deadline_ms(&origins[i], kl_buf_bytes(&bodies[i])));
            if (works[i] == NULL) {
                kl_buf_wipe(&bodies[i]);
                continue;
            }
            works[i]->size = bodies[i].len;
            works[i]->body = bodies[i]; /* The call takes ownership of the buffer. */
            bodies[i] = KL_BUF(0);
            kl_fair_init(works[i], metadata_of(works[i], "authorization"),
                         origins[i].from_node == 0 ? kl_bytes_of(NULL, 0)
                                                   : metadata_of(works[i], "remote"));
        }
        kl_work_admit(d, front, works, origins, some, internal);
        bodies += some;
        origins += some;
        n -= some;
    }
}

void kl_dispatch_calls(struct kl_dispatch *d, const struct kl_front_end *front,
                       struct kl_buf *bodies, const struct kl_origin *origins, size_t n)
{
    kl_dispatch_admit(d, front, bodies, origins, n, false);
}

/* ---- deadlines ---- */

/* Replies to every queued or waiting call whose timer is due: with KL_TIMEOUT after its deadline,
 * and with KL_UNAVAILABLE if a hung disk made it due earlier. Each call is freed later, when a
 * worker next takes it. */
static void sweep(struct kl_dispatch *d)
{
    struct {
        struct kl_origin origin;
        const struct kl_front_end *front;
        enum kl_status status;
    } late[KL_SWEEP_BATCH_MAX];
    const uint64_t time_ms = kl_time_ms(d);
    uint64_t now_us = kl_now_us(d);
    struct kl_due *due;
    size_t n;

    do {
        n = 0;
        (void)pthread_mutex_lock(&d->lock);
        while (n < KL_SWEEP_BATCH_MAX && (due = kl_wheel_take(&d->wheel, now_us)) != NULL) {
            struct kl_work *w = (struct kl_work *)((char *)due - offsetof(struct kl_work, due));

            w->answered = true;
            late[n].origin = w->origin;
            late[n].front = w->front;
            late[n].status = due->at_us < w->deadline_us ? KL_UNAVAILABLE : KL_TIMEOUT;
            kl_tally_add(d, w->call.route, late[n++].status, due->at_us - w->arrived_us);
        }
        (void)pthread_mutex_unlock(&d->lock);
        for (size_t i = 0; i < n; i++) {
            struct kl_answer answer = {.status = late[i].status, .server_time_ms = time_ms};

            kl_dispatch_answer(d, late[i].front, &late[i].origin, &answer);
        }
    } while (n == KL_SWEEP_BATCH_MAX);
}

void kl_dispatch_set_disk_hung(struct kl_dispatch *d, bool hung)
{
    enum { GRACE_US = 100000 }; /* lets a free worker take a call that has just arrived */

    atomic_store(&d->disk_hung, hung);
    if (hung) {
        (void)pthread_mutex_lock(&d->lock);
        kl_wheel_hasten(&d->wheel, kl_now_us(d) + GRACE_US);
        (void)pthread_mutex_unlock(&d->lock);
    }
}

/* Returns true if a runner is still serving one of the first `taken` calls. The caller holds the
 * lock. */
static bool any_hangs(const struct kl_dispatch *d, uint64_t taken)
{
    bool hangs = false;

    for (size_t i = 0; i < KL_RUNNERS_MAX; i++) {
        hangs = hangs || (d->runners[i].serving != 0 && d->runners[i].serving <= taken);
    }
    return hangs;
}

static void *sweeper(void *arg)
{
    /* Keep ticking for a second after the last call has ended. */
    enum { IDLE_TICKS = 1000 / KL_SWEEP_MS };
    struct kl_dispatch *d = arg;
    struct kl_call_runner *r;
    unsigned idle = 0;
    uint64_t taken = 0;
    bool sweeping = false;
    bool ending = false;

    while (!ending) {
        wait_tick(d, sweeping);
        sweep(d);
        (void)pthread_mutex_lock(&d->lock);
        end_pauses(d, kl_now_us(d));
        resume_paused(d);
        idle = d->active == d->untimed ? idle + 1 : 0;
        if (idle > IDLE_TICKS) {
            d->sweeping = false;
            idle = 0;
        }
        sweeping = d->sweeping;
        d->hanging = any_hangs(d, taken);
        /* If no call was taken since the last tick, the busy runners are probably blocked on the
         * disk, so any queued call wakes another. */
        r = want_runner(d, taken == d->taken ? 0 : KL_RUNNER_SHARE);
        taken = d->taken;
        ending = d->ending;
        if (d->draining) {
            /* This lets kl_dispatch_drain() check its timeout. */
            (void)pthread_cond_broadcast(&d->changed);
        }
        (void)pthread_mutex_unlock(&d->lock);
        submit(d, r);
    }
    return NULL;
}

/* ---- creating and freeing the dispatcher ---- */

static void destroy(struct kl_dispatch *d)
{
    kl_waits_free(d->waits);
    for (size_t i = 0; i < 2; i++) {
        if (d->wake[i] >= 0) {
            (void)close(d->wake[i]);
        }
    }
    for (size_t i = 0; i < KL_RUNNERS_MAX; i++) {
        kl_buf_wipe(&d->runners[i].scratch);
    }
    kl_shared_release(d->auth);
    kl_shared_release(d->ring);
    kl_vault_cache_done(&d->cache);
    kl_throttle_free(d->throttle);
    kl_free(d->tallies);
    (void)pthread_cond_destroy(&d->changed);
    (void)pthread_mutex_destroy(&d->lock);
    (void)pthread_mutex_destroy(&d->limited.lock);
    (void)pthread_mutex_destroy(&d->known_tokens.lock);
    kl_free(d);
}

/* Returns this node's region, or "" if it is unknown. */
static const char *region_of(const struct kl_node_view *node)
{
    const struct kl_node_info *self = kl_find_node(node, node->node_id);

    return self == NULL || self->region == NULL ? "" : self->region;
}

enum kl_status kl_dispatch_new(const struct kl_dispatch_options *options, struct kl_dispatch **out)
{
    struct kl_dispatch *d;
    char err[160];

    if (kl_routes_check(err, sizeof err) != KL_OK) {
        kl_log(KL_LOG_ERROR, "rpc", "internal error: the table of RPC routes is invalid why=\"%s\"",
               err);
        return KL_INTERNAL;
    }
    d = kl_calloc(1, sizeof *d);
    if (d == NULL) {
        return KL_NO_MEMORY;
    }
    d->o = *options;
    if (d->o.bytes_max == 0) {
        d->o.bytes_max = KL_CALL_BYTES_MAX;
    }
    d->queue = (struct kl_call_queue){.quantum_us = KL_QUICK_CALL_US, .cost_max_us = 50 * 1000};
    for (size_t i = 0; i < KL_SLOTS; i++) {
        d->slots[i].waiting =
            (struct kl_call_queue){.quantum_us = 1000, .cost_max_us = 2000 * 1000};
        d->slots[i].holders_max =
            i == KL_SLOT_COMPUTE && d->o.computing_max != 0 ? d->o.computing_max : 1;
    }
    d->region = region_of(options->node);
    (void)pthread_mutex_init(&d->lock, NULL);
    (void)pthread_mutex_init(&d->limited.lock, NULL);
    (void)pthread_mutex_init(&d->known_tokens.lock, NULL);
    (void)pthread_cond_init(&d->changed, NULL);
    kl_vault_cache_init(&d->cache);
    kl_wheel_init(&d->wheel, kl_now_us(d));
    /* A runner without a thread would count as busy, and so keep others from being woken. */
    assert(options->threads <= KL_RUNNERS_MAX);
    for (size_t i = options->threads == 0 ? KL_RUNNERS_MAX : options->threads; i-- > 0;) {
        d->runners[i].job.run = run;
        d->runners[i].d = d;
        d->runners[i].scratch = KL_BUF(KL_MESSAGE_MAX);
        d->runners[i].next_idle = d->idle;
        d->idle = &d->runners[i];
    }
    d->wake[0] = d->wake[1] = -1;
    if (options->entropy->fill(options->entropy->ctx, (uint8_t *)&d->shares.seed,
                               sizeof d->shares.seed) != KL_OK ||
        kl_throttle_new(options->throttle, &d->throttle) != KL_OK || kl_tallies_init(d) != KL_OK ||
        pipe2(d->wake, O_CLOEXEC | O_NONBLOCK) != 0 || kl_waits_new(d, &d->waits) != KL_OK ||
        pthread_create(&d->sweeper, NULL, sweeper, d) != 0) {
        destroy(d);
        return KL_NO_MEMORY; /* This status also covers a lack of threads or file descriptors. */
    }
    (void)pthread_setname_np(d->sweeper, "kluis-deadlines");
    *out = d;
    return KL_OK;
}

/* Waits until all calls have ended or until_us has passed. It keeps the sweeper running, because
 * its ticks wake this wait. Forwarded calls that wait for events are left to end with the peer
 * connections. The caller holds the lock. */
static void wait_until_ended(struct kl_dispatch *d, uint64_t until_us)
{
    while (d->active > atomic_load(&d->shares.held[KL_HELD_FORWARDED_WAITS]) &&
           kl_now_us(d) < until_us) {
        start_sweep(d);
        (void)pthread_cond_wait(&d->changed, &d->lock);
    }
}

void kl_dispatch_drain(struct kl_dispatch *d, unsigned timeout_ms)
{
    uint64_t until_us = kl_now_us(d) + timeout_ms * UINT64_C(1000);

    kl_waits_stop(d->waits);
    (void)pthread_mutex_lock(&d->lock);
    d->draining = true;
    wait_until_ended(d, until_us);
    d->stopped = true;
    while (d->running > 0) { /* These calls are on a worker, so the wait is short. */
        (void)pthread_cond_wait(&d->changed, &d->lock);
    }
    (void)pthread_mutex_unlock(&d->lock);
}

void kl_dispatch_free(struct kl_dispatch *d)
{
    if (d == NULL) {
        return;
    }
    kl_waits_stop(d->waits);
    (void)pthread_mutex_lock(&d->lock);
    d->draining = true;
    while (d->active > 0 || d->busy > 0 || slots_taken(d)) {
        (void)pthread_cond_wait(&d->changed, &d->lock);
    }
    d->ending = true;
    nudge(d);
    (void)pthread_mutex_unlock(&d->lock);
    (void)pthread_join(d->sweeper, NULL);
    destroy(d);
}

void kl_dispatch_counters(struct kl_dispatch *d, struct kl_dispatch_counters *out)
{
    out->active = atomic_load(&d->shares.held[KL_HELD_CALLS]);
    out->calls = atomic_load(&d->calls);
    out->errors = atomic_load(&d->errors);
    out->refused = atomic_load(&d->refused);
    out->reads = atomic_load(&d->reads);
    out->writes = atomic_load(&d->writes);
    out->slow = atomic_load(&d->slow);
    out->held_frozen = atomic_load(&d->held_frozen);
    out->held_switched = atomic_load(&d->held_switched);
    for (size_t i = 0; i < KL_SHARED_LIMITS; i++) {
        out->limited[i] = atomic_load(&d->limited.counts[i]);
    }
    out->event_waits = atomic_load(&d->shares.held[KL_HELD_WAITS]);
    out->event_waits_refused = out->limited[KL_SHARED_EVENT_WAITS];
}

void kl_dispatch_waiting(struct kl_dispatch *d, size_t out[KL_SLOTS])
{
    (void)pthread_mutex_lock(&d->lock);
    for (size_t i = 0; i < KL_SLOTS; i++) {
        out[i] = i == KL_SLOT_NONE ? d->queue.size : d->slots[i].waiting.size;
    }
    (void)pthread_mutex_unlock(&d->lock);
}
