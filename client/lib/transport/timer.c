/*
 * Runs each client's timer thread. The thread handles deadlines and retry pauses, using a binary
 * heap of calls, and checks for silent connections.
 */
#include "client/lib/access/trust.h"
#include "client/lib/cache/cache.h"
#include "client/lib/client.h"
#include "client/lib/dispatch.h"
#include "client/lib/vaults/follow.h"
#include "common/os/os.h"

#include <assert.h>
#include <stdio.h>
#include <time.h>

enum { HEAP_FIRST = 64 };

static void heap_set(struct kluis_client *client, size_t at, struct kl_call *call)
{
    client->heap[at] = call;
    call->heap_at = at;
}

static void heap_up(struct kluis_client *client, size_t at)
{
    struct kl_call *call = client->heap[at];

    while (at != 0) {
        size_t parent = (at - 1) / 2;

        if (client->heap[parent]->wake_us <= call->wake_us) {
            break;
        }
        heap_set(client, at, client->heap[parent]);
        at = parent;
    }
    heap_set(client, at, call);
}

static void heap_down(struct kluis_client *client, size_t at)
{
    struct kl_call *call = client->heap[at];

    for (;;) {
        size_t child = 2 * at + 1;

        if (child >= client->heap_n) {
            break;
        }
        if (child + 1 < client->heap_n &&
            client->heap[child + 1]->wake_us < client->heap[child]->wake_us) {
            child++;
        }
        if (call->wake_us <= client->heap[child]->wake_us) {
            break;
        }
        heap_set(client, at, client->heap[child]);
        at = child;
    }
    heap_set(client, at, call);
}

/* Wakes the timer thread if wake_us is earlier than the end of its current sleep. */
static void wake_for(struct kluis_client *client, uint64_t wake_us)
{
    if (wake_us < client->timer_at_us) {
        (void)pthread_cond_signal(&client->timer_wake);
    }
}

enum kl_status kl_timer_add(struct kluis_client *client, struct kl_call *call)
{
    const uint64_t silent_us = kl_client_now_us() + KL_CLIENT_SILENCE_MS * 1000u;

    if (client->heap_n == KL_CLIENT_CALLS_MAX) {
        return KL_EXHAUSTED;
    }
    if (client->heap_n == client->heap_cap) {
        size_t cap = client->heap_cap == 0 ? HEAP_FIRST : client->heap_cap * 2;
        struct kl_call **heap = kl_realloc(client->heap, cap * sizeof(struct kl_call *));

        if (heap == NULL) {
            return KL_NO_MEMORY;
        }
        client->heap = heap;
        client->heap_cap = cap;
    }
    client->heap_n++;
    heap_set(client, client->heap_n - 1, call);
    heap_up(client, client->heap_n - 1);
    /* The thread also has to notice when the node that gets this call stays silent. */
    wake_for(client, call->wake_us < silent_us ? call->wake_us : silent_us);
    return KL_OK;
}

void kl_timer_move(struct kluis_client *client, struct kl_call *call, uint64_t wake_us)
{
    assert(client->heap[call->heap_at] == call);
    call->wake_us = wake_us;
    heap_up(client, call->heap_at);
    heap_down(client, call->heap_at);
    wake_for(client, wake_us);
}

void kl_timer_remove(struct kluis_client *client, struct kl_call *call)
{
    size_t at = call->heap_at;
    struct kl_call *last = client->heap[client->heap_n - 1];

    assert(client->heap[at] == call);
    client->heap_n--;
    if (last != call) {
        heap_set(client, at, last);
        heap_up(client, at);
        heap_down(client, last->heap_at);
    }
}

static struct timespec timespec_of(uint64_t us)
{
    return (struct timespec){.tv_sec = (time_t)(us / 1000000u),
                             .tv_nsec = (long)(us % 1000000u) * 1000};
}

/* Collects the calls that ended on application threads, so that their callbacks run on the timer
 * thread. */
static void take_ended(struct kluis_client *client, struct kl_work *work)
{
    while (client->ended != NULL && !kl_work_full(work)) {
        struct kl_call *call = client->ended;

        client->ended = call->next;
        work->ends[work->ends_n++] = call;
    }
}

static void cancel_all(struct kluis_client *client, struct kl_work *work)
{
    while (client->heap_n != 0 && !kl_work_full(work)) {
        struct kl_call *call = client->heap[0];

        kl_failure_format(&call->failure, KL_CANCELLED, KL_REASON_NONE, "the client was closed");
        kl_attempt_end(client, call, KL_CANCELLED, NULL, work);
    }
}

/* Handles everything that is due, and returns the time when more work is due. */
static uint64_t run_due(struct kluis_client *client, bool idle, struct kl_work *work)
{
    uint64_t now = kl_client_now_us();
    uint64_t next = now + (idle ? KL_CLIENT_KEEP_IDLE_MS : KL_CLIENT_SILENCE_MS) * 1000u;

    take_ended(client, work);
    if (client->closing) {
        cancel_all(client, work);
    }
    while (client->heap_n != 0 && client->heap[0]->wake_us <= now && !kl_work_full(work)) {
        kl_attempt_timer(client, client->heap[0], now, work);
    }
    client->keeps = kl_regions_keep(client, now, &next, work);
    kl_connection_sweep(client, now, &next, work);
    if (client->heap_n != 0 && client->heap[0]->wake_us < next) {
        next = client->heap[0]->wake_us;
    }
    return next;
}

/*
 * Sleeps until the given time, or until a call starts if that is UINT64_MAX. The unlimited sleep is
 * used only if the client keeps no standby connections and was idle for a whole iteration.
 * Otherwise, each of a series of calls would pay for waking the thread.
 */
static void sleep_until(struct kluis_client *client, uint64_t us)
{
    struct timespec until = timespec_of(us);

    client->timer_at_us = us;
    if (us == UINT64_MAX) {
        (void)pthread_cond_wait(&client->timer_wake, &client->lock);
    } else {
        (void)pthread_cond_clockwait(&client->timer_wake, &client->lock, CLOCK_MONOTONIC, &until);
    }
    client->timer_at_us = 0; /* While the thread is awake, no signal is needed. */
}

static void *timer_main(void *arg)
{
    struct kluis_client *client = arg;
    char address[KL_CLIENT_ADDRESS_MAX];
    struct kl_work work;
    uint64_t seen = 0;

    (void)pthread_mutex_lock(&client->lock);
    while (!client->closing || client->active != 0) {
        bool idle = client->heap_n == 0 && client->started == seen;
        uint64_t next;
        uint64_t wake;

        kl_work_init(&work);
        next = run_due(client, idle, &work);
        if (!kl_work_empty(&work)) {
            kl_work_flush(client, &work);
            continue;
        }
        if (kl_trust_check(client) || kl_dispatch_on_timer(client)) {
            continue;
        }
        if (kl_regions_ask_due(client, kl_client_now_us())) {
            (void)pthread_mutex_unlock(&client->lock);
            kl_regions_ask(client);
            (void)pthread_mutex_lock(&client->lock);
            continue;
        }
        wake = idle && !client->keeps ? UINT64_MAX : next;
        if (kl_login_due(client, kl_client_now_us(), &wake)) {
            (void)pthread_mutex_unlock(&client->lock);
            kl_login_renew(client);
            (void)pthread_mutex_lock(&client->lock);
            continue;
        }
        if (kl_regions_introduce_due(client, address)) {
            (void)pthread_mutex_unlock(&client->lock);
            kl_regions_introduce(client, address);
            (void)pthread_mutex_lock(&client->lock);
            continue;
        }
        if (kl_cache_on_timer(client, &wake) || kl_follow_on_timer(client, &wake)) {
            continue;
        }
        seen = client->started;
        sleep_until(client, wake);
    }
    (void)pthread_mutex_unlock(&client->lock);
    kl_fork_thread_ends();
    return NULL;
}

enum kl_status kl_timer_start(struct kluis_client *client)
{
    if (!kl_os_thread_start(&client->timer, timer_main, client)) {
        return KL_NO_MEMORY;
    }
    client->timer_runs = true;
    return KL_OK;
}

void kl_timer_stop(struct kluis_client *client)
{
    if (!client->timer_runs) {
        return;
    }
    (void)pthread_mutex_lock(&client->lock);
    client->closing = true;
    (void)pthread_cond_signal(&client->timer_wake);
    (void)pthread_mutex_unlock(&client->lock);
    (void)pthread_join(client->timer, NULL);
    client->timer_runs = false;
}
