/*
 * Lets calls to Events.List wait for events without occupying a worker.
 *
 * A call whose plan found no events is handed to one thread, which keeps a watch for each vault
 * that has waiting calls. After a group has applied entries, the thread reads the new events of
 * each watched vault once, and queues only the calls that may want them. It also queues a call when
 * its time is over, its caller has left, this node no longer leads, or the vault is gone.
 *
 * The thread decides nothing about the answer. A queued call is authenticated, authorized and
 * planned again, and then replies, is redirected, or waits on. Waiting calls are not in the timer
 * wheel, because their wait ends before their deadline.
 */
#include "server/rpc/call.h"

#include "common/hash.h"
#include "server/handlers/vaults/events.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum {
    BUCKETS = 256,
    /* Waiting calls may use these parts of the node's limits on calls and on their bytes. */
    CALLS_SHARE = 4,
    BYTES_SHARE = 8,
    MARGIN_US = 1000 * 1000, /* A wait ends this long before the call's deadline. */
    CHECK_US = 1000 * 1000,  /* The interval at which the thread looks for callers that left. */
    /* The thread pauses after each pass, so that it uses about a tenth of a CPU in a busy group. */
    PAUSE_TIMES = 9,
    PAUSE_MIN_US = 10 * 1000,
    PAUSE_MAX_US = 100 * 1000,
};

/* The waiting calls of one vault. */
struct watch {
    struct watch *next;
    struct kl_group *group;
    uint8_t vault_id[KL_ID_LEN];
    uint64_t applied;  /* The group's log index up to which the vault's events were examined. */
    uint64_t index;    /* The feed index after which the next examination starts. */
    uint64_t until_us; /* No call's wait ends before this time. */
    struct kl_work *calls;
};

struct kl_waits {
    struct kl_dispatch *d;
    pthread_t thread;
    int wake; /* An eventfd that wakes the thread. */
    atomic_bool woken;
    /* The dispatcher's lock protects the next two members. */
    struct kl_work *arrivals;
    bool stopping;
    struct watch *buckets[BUCKETS]; /* Only the thread uses the watches. */
};

static void nudge(struct kl_waits *waits)
{
    if (!atomic_exchange(&waits->woken, true)) {
        (void)eventfd_write(waits->wake, 1);
    }
}

void kl_dispatch_group_changed(struct kl_dispatch *d)
{
    if (atomic_load(&d->shares.held[KL_HELD_WAITS]) != 0) {
        nudge(d->waits);
    }
}

/* ---- the worker's side ---- */

bool kl_work_may_wait(const struct kl_work *w)
{
    const Kluis__V1__EventListRequest *req = kl_events_request(&w->call);

    return req != NULL && req->wait_ms != 0;
}

static uint64_t end_of_wait_us(const struct kl_work *w)
{
    const uint64_t wanted_us = w->arrived_us + kl_events_request(&w->call)->wait_ms * 1000ull;
    const uint64_t quarter_us = (w->deadline_us - w->arrived_us) / 4;
    const uint64_t latest_us = w->deadline_us - (quarter_us < MARGIN_US ? quarter_us : MARGIN_US);

    return wanted_us < latest_us ? wanted_us : latest_us;
}

/* Takes a place for a waiting call from its caller's share, or returns false. */
static bool take_place(struct kl_work *w)
{
    const size_t calls = w->d->o.calls_max / CALLS_SHARE;
    const size_t bytes = w->d->o.bytes_max / BYTES_SHARE;

    if (kl_fair_take(w, KL_HELD_WAITS, 1, calls, calls / 2)) {
        if (kl_fair_take(w, KL_HELD_WAIT_BYTES, w->size, bytes, bytes / 2)) {
            return true;
        }
        kl_fair_release(w, KL_HELD_WAITS, 1);
    }
    kl_dispatch_note_limited(w->d, &w->caller, KL_SHARED_EVENT_WAITS);
    return false;
}

/* Hands the call to the thread. Returns false if the node is stopping or too many calls wait. */
static bool hand_over(struct kl_work *w)
{
    struct kl_dispatch *d = w->d;
    struct kl_waits *waits = d->waits;
    bool fits;

    (void)pthread_mutex_lock(&d->lock);
    fits = !waits->stopping && take_place(w);
    if (fits) {
        d->untimed++;
        kl_work_set_state(w, KL_CALL_WATCHING);
        w->next = waits->arrivals;
        waits->arrivals = w;
    }
    (void)pthread_mutex_unlock(&d->lock);
    if (fits) {
        nudge(waits);
    }
    return fits;
}

bool kl_wait_start(struct kl_work *w, enum kl_status status)
{
    if (status != KL_OK || kl_events_interest(&w->call) == NULL) {
        return false;
    }
    w->wait_until_us = end_of_wait_us(w);
    if (kl_now_us(w->d) >= w->wait_until_us || kl_caller_gone(w)) {
        return false;
    }
    /* A waiting call must not keep the keys in memory after the node has been sealed. */
    kl_shared_release(w->ring);
    w->ring = NULL;
    w->call.keyring = NULL;
    if (hand_over(w)) {
        return true;
    }
    /* The client then pauses before its next call, as it does for a node that cannot wait. */
    ((Kluis__V1__EventListResponse *)w->call.response)->waited = false;
    return false;
}

/* ---- the thread's side ---- */

/* Queues a call, which the thread must not touch afterwards. */
static void resume(struct kl_waits *waits, struct kl_work *w)
{
    (void)pthread_mutex_lock(&waits->d->lock);
    kl_fair_release(w, KL_HELD_WAITS, 1);
    kl_fair_release(w, KL_HELD_WAIT_BYTES, w->size);
    kl_work_time_again(w);
    (void)pthread_mutex_unlock(&waits->d->lock);
    kl_work_resume(w);
}

/* Releases the response and the records of a call's last plan, because thousands of calls may wait
 * and a vault's record can be large. Returns false if memory runs out. */
static bool keep_only_interest(struct kl_work *w)
{
    const struct kl_event_interest interest = *kl_events_interest(&w->call);

    kl_work_free_plan(w);
    w->call.state = kl_arena_bytes(&w->arena, kl_bytes_of(&interest, sizeof interest)).data;
    return w->call.state != NULL;
}

/* Adds a call to the watch of its vault. The watch goes back to where the call's plan ended, so
 * that it finds the events that were applied since. */
static enum kl_status add(struct kl_waits *waits, struct kl_work *w)
{
    const struct kl_event_interest *interest = w->call.state;
    struct watch **bucket =
        &waits->buckets[kl_hash(KL_HASH_START, interest->vault_id, KL_ID_LEN) % BUCKETS];
    struct watch *watch = *bucket;

    while (watch != NULL && (watch->group != w->call.group ||
                             memcmp(watch->vault_id, interest->vault_id, KL_ID_LEN) != 0)) {
        watch = watch->next;
    }
    if (watch == NULL) {
        watch = kl_malloc(sizeof *watch);
        if (watch == NULL) {
            return KL_NO_MEMORY;
        }
        *watch = (struct watch){.next = *bucket,
                                .group = w->call.group,
                                .applied = UINT64_MAX,
                                .index = UINT64_MAX,
                                .until_us = UINT64_MAX};
        memcpy(watch->vault_id, interest->vault_id, KL_ID_LEN);
        *bucket = watch;
    }
    watch->applied = w->read.applied < watch->applied ? w->read.applied : watch->applied;
    watch->index = interest->index < watch->index ? interest->index : watch->index;
    watch->until_us = w->wait_until_us < watch->until_us ? w->wait_until_us : watch->until_us;
    w->next = watch->calls;
    watch->calls = w;
    return KL_OK;
}

/* Reads the vault's new events into `changed`. An error means that no call may wait on. */
static enum kl_status read_changes(const struct kl_waits *waits, struct watch *watch,
                                   struct kl_event_set *changed)
{
    const char *vault = kl_events_request(&watch->calls->call)->vault;
    uint64_t applied = 0;
    uint64_t age_us = 0;
    struct kl_read read;
    enum kl_status st;

    if (kl_group_leader(watch->group) != waits->d->o.node->node_id ||
        kl_group_withholds(watch->group)) {
        return KL_NOT_LEADER;
    }
    if (kl_group_age(watch->group, &applied, &age_us) == KL_OK && applied == watch->applied) {
        return KL_OK;
    }
    st = kl_group_read_local(watch->group, &read);
    if (st == KL_OK) {
        watch->applied = read.applied;
        st = kl_events_since(&read.view, vault, watch->vault_id, &watch->index, changed);
        kl_group_read_local_end(watch->group, &read);
    }
    return st;
}

struct pass {
    uint64_t now_us;
    bool check;    /* Look for callers that have left. */
    bool stopping; /* Queue every call. */
};

/* Queues those calls of a watch that should not wait on. */
static void examine(struct kl_waits *waits, struct watch *watch, const struct pass *pass)
{
    const uint64_t before = watch->index;
    struct kl_event_set changed = {{0}};
    const bool all = pass->stopping || read_changes(waits, watch, &changed) != KL_OK;
    const bool some = watch->index != before;
    struct kl_work **at = &watch->calls;

    if (!all && !some && !pass->check && pass->now_us < watch->until_us) {
        return;
    }
    watch->until_us = UINT64_MAX;
    while (*at != NULL) {
        struct kl_work *w = *at;
        struct kl_event_interest *interest = w->call.state;

        if (all || pass->now_us >= w->wait_until_us || (pass->check && kl_caller_gone(w)) ||
            (some && kl_event_sets_meet(&changed, &interest->objects))) {
            interest->index = before > interest->index ? before : interest->index;
            *at = w->next;
            resume(waits, w);
        } else {
            watch->until_us =
                w->wait_until_us < watch->until_us ? w->wait_until_us : watch->until_us;
            at = &w->next;
        }
    }
}

/* Examines every watch, and returns the time at which the next wait ends, or UINT64_MAX. */
static uint64_t examine_all(struct kl_waits *waits, const struct pass *pass)
{
    uint64_t next_us = UINT64_MAX;

    for (size_t i = 0; i < BUCKETS; i++) {
        struct watch **at = &waits->buckets[i];

        while (*at != NULL) {
            struct watch *watch = *at;

            examine(waits, watch, pass);
            if (watch->calls == NULL) {
                *at = watch->next;
                kl_free(watch);
            } else {
                next_us = watch->until_us < next_us ? watch->until_us : next_us;
                at = &watch->next;
            }
        }
    }
    return next_us;
}

/* Adds the new calls to their watches. Returns true if the thread must stop. */
static bool take_arrivals(struct kl_waits *waits)
{
    struct kl_work *w;
    bool stopping;

    (void)pthread_mutex_lock(&waits->d->lock);
    w = waits->arrivals;
    waits->arrivals = NULL;
    stopping = waits->stopping;
    (void)pthread_mutex_unlock(&waits->d->lock);
    while (w != NULL) {
        struct kl_work *next = w->next;

        w->outcome = keep_only_interest(w) ? add(waits, w) : KL_NO_MEMORY;
        if (w->outcome != KL_OK) {
            resume(waits, w);
        }
        w = next;
    }
    return stopping;
}

/* Pauses after a pass that began at began_us, and then sleeps until next_us or a wake-up. */
static void sleep_after(struct kl_waits *waits, uint64_t began_us, uint64_t next_us)
{
    struct pollfd wake = {.fd = waits->wake, .events = POLLIN};
    uint64_t pause_us = (kl_now_us(waits->d) - began_us) * PAUSE_TIMES;
    uint64_t now_us;
    eventfd_t count;

    pause_us = pause_us < PAUSE_MIN_US ? PAUSE_MIN_US : pause_us;
    (void)poll(NULL, 0, (int)((pause_us < PAUSE_MAX_US ? pause_us : PAUSE_MAX_US) / 1000));
    now_us = kl_now_us(waits->d);
    (void)poll(&wake, 1,
               next_us == UINT64_MAX ? -1
               : next_us <= now_us   ? 0
                                     : (int)((next_us - now_us + 999) / 1000));
    (void)eventfd_read(waits->wake, &count);
    atomic_store(&waits->woken, false);
}

static void *run(void *arg)
{
    struct kl_waits *waits = arg;
    uint64_t check_us = 0;

    for (;;) {
        struct pass pass = {.stopping = take_arrivals(waits), .now_us = kl_now_us(waits->d)};
        uint64_t next_us;

        pass.check = pass.now_us >= check_us;
        check_us = pass.check ? pass.now_us + CHECK_US : check_us;
        next_us = examine_all(waits, &pass);
        if (pass.stopping) {
            return NULL;
        }
        sleep_after(waits, pass.now_us,
                    next_us == UINT64_MAX || next_us < check_us ? next_us : check_us);
    }
}

/* ---- starting and stopping ---- */

enum kl_status kl_waits_new(struct kl_dispatch *d, struct kl_waits **out)
{
    struct kl_waits *waits = kl_calloc(1, sizeof *waits);

    if (waits == NULL) {
        return KL_NO_MEMORY;
    }
    waits->d = d;
    waits->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (waits->wake < 0 || pthread_create(&waits->thread, NULL, run, waits) != 0) {
        if (waits->wake >= 0) {
            (void)close(waits->wake);
        }
        kl_free(waits);
        return KL_NO_MEMORY;
    }
    (void)pthread_setname_np(waits->thread, "kluis-events");
    *out = waits;
    return KL_OK;
}

void kl_waits_stop(struct kl_waits *waits)
{
    bool stopped;

    (void)pthread_mutex_lock(&waits->d->lock);
    stopped = waits->stopping;
    waits->stopping = true;
    (void)pthread_mutex_unlock(&waits->d->lock);
    if (!stopped) {
        nudge(waits);
        (void)pthread_join(waits->thread, NULL);
    }
}

void kl_waits_free(struct kl_waits *waits)
{
    if (waits != NULL) {
        kl_waits_stop(waits);
        (void)close(waits->wake);
        kl_free(waits);
    }
}
