/*
 * Queues application callbacks, and runs them on the timer thread or in the application's event
 * loop (kluis_loop.h).
 *
 * A notice that the timer thread must run counts in client->active, which keeps that thread alive.
 * A notice for the event loop does not, because kluis_close() runs it after the thread has ended.
 */
#include "client/lib/dispatch.h"

#include "client/lib/client.h"

#include <assert.h>
#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

bool kl_dispatch_on_loop(const struct kluis_client *client)
{
    return atomic_load(&client->notices.on_loop);
}

/* Makes the descriptor readable exactly if notices are pending. Every write to an eventfd is a new
 * edge, so an edge-triggered loop also returns for the notices that one dispatch has left. */
static void signal_pending(const struct kl_notices *queue)
{
    eventfd_t count;

    if (queue->n != 0) {
        (void)eventfd_write(queue->fd, 1);
    } else {
        (void)eventfd_read(queue->fd, &count);
    }
}

/* Appends a notice and wakes the thread that runs it. The caller holds the lock. */
static void push(struct kluis_client *client, struct kl_notice *notice, bool is_report)
{
    struct kl_notices *queue = &client->notices;

    notice->next = NULL;
    notice->is_report = is_report;
    *(queue->n == 0 ? &queue->first : &queue->last->next) = notice;
    queue->last = notice;
    queue->n++;
    queue->reports_n += is_report;
    if (!kl_dispatch_on_loop(client)) {
        client->active++;
        (void)pthread_cond_signal(&client->timer_wake);
    } else if (queue->n == 1) {
        signal_pending(queue);
    }
}

void kl_dispatch_locked(struct kluis_client *client, struct kl_notice *notice)
{
    push(client, notice, false);
}

void kl_dispatch(struct kluis_client *client, struct kl_notice *notice)
{
    (void)pthread_mutex_lock(&client->lock);
    push(client, notice, false);
    (void)pthread_mutex_unlock(&client->lock);
}

void kl_dispatch_report(struct kluis_client *client, struct kl_notice *notice)
{
    (void)pthread_mutex_lock(&client->lock);
    if (client->notices.reports_n < KL_CLIENT_REPORTS_MAX) {
        push(client, notice, true);
    } else {
        kl_free(notice);
    }
    (void)pthread_mutex_unlock(&client->lock);
}

enum kl_status kl_dispatch_admit(const struct kluis_client *client)
{
    const size_t results_n = client->notices.n - client->notices.reports_n;

    if (results_n != 0 && client->heap_n + results_n >= KL_CLIENT_CALLS_MAX) {
        kl_client_explain("at most %d calls of one client may be in progress or wait for their "
                          "callbacks; %zu callbacks are pending",
                          KL_CLIENT_CALLS_MAX, results_n);
        return KL_EXHAUSTED;
    }
    return KL_OK;
}

/* Runs the oldest notice. The caller holds the lock, which is released meanwhile. */
static void run_first(struct kluis_client *client)
{
    struct kl_notices *queue = &client->notices;
    struct kl_notice *notice = queue->first;
    const bool could_block = kl_client_may_block();
    const bool is_active = !kl_dispatch_on_loop(client);

    queue->first = notice->next;
    queue->n--;
    queue->reports_n -= notice->is_report;
    (void)pthread_mutex_unlock(&client->lock);
    kl_client_in_callback(true);
    notice->run(notice);
    kl_client_in_callback(!could_block);
    (void)pthread_mutex_lock(&client->lock);
    client->active -= is_active;
}

bool kl_dispatch_on_timer(struct kluis_client *client)
{
    const size_t n = client->notices.n;
    size_t ran = 0;

    for (; ran < n && !kl_dispatch_on_loop(client); ran++) {
        run_first(client);
    }
    return ran != 0;
}

/* Frees the notices of an inherited client. The parent process runs its own copies of them. */
static void discard_all(struct kl_notices *queue)
{
    for (; queue->n != 0; queue->n--) {
        struct kl_notice *notice = queue->first;

        queue->first = notice->next;
        if (notice->discard != NULL) {
            notice->discard(notice);
        } else {
            kl_free(notice);
        }
    }
    queue->dispatching = false;
}

void kl_dispatch_close(struct kluis_client *client)
{
    /* A program may close its client before it reports the failure of its last call. */
    const struct kl_failure failure = *kl_failure_last();

    (void)pthread_mutex_lock(&client->lock);
    if (client->inherited) {
        discard_all(&client->notices);
    }
    while (client->notices.dispatching && !pthread_equal(client->notices.thread, pthread_self())) {
        (void)pthread_cond_wait(&client->timer_wake, &client->lock);
    }
    assert(!client->notices.dispatching); /* A callback must not close its client. */
    client->notices.dispatching = true;
    while (client->notices.n != 0) {
        run_first(client);
    }
    /* fork() must not find the number of a descriptor that is already closed. */
    if (atomic_exchange(&client->notices.on_loop, false) && !client->inherited) {
        (void)close(client->notices.fd);
    }
    (void)pthread_mutex_unlock(&client->lock);
    *kl_failure_last() = failure;
}

/* Creates the descriptor and takes the queue from the timer thread. The caller holds the lock. */
static enum kl_status move_to_loop(struct kluis_client *client)
{
    struct kl_notices *queue = &client->notices;

    queue->fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (queue->fd < 0) {
        kl_client_explain("cannot create the descriptor for the event loop: %s",
                          strerrordesc_np(errno));
        return KL_IO;
    }
    atomic_store(&queue->on_loop, true);
    client->active -= queue->n;
    signal_pending(queue);
    return KL_OK;
}

enum kluis_status kluis_loop_fd(struct kluis_client *client, int *fd)
{
    KL_USE_CLIENT(client);
    enum kl_status st;

    kl_failure_clear();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(fd, "fd") : st;
    st = st == KL_OK ? kl_inherited_check(client) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    (void)pthread_mutex_lock(&client->lock);
    st = kl_client_check_open(client);
    st = st != KL_OK || kl_dispatch_on_loop(client) ? st : move_to_loop(client);
    if (st == KL_OK) {
        *fd = client->notices.fd;
    }
    (void)pthread_mutex_unlock(&client->lock);
    return kl_finish(st);
}

/* Runs one batch, which leaves out the notices that are queued meanwhile. The caller holds the
 * lock. */
static enum kl_status run_batch(struct kluis_client *client)
{
    struct kl_notices *queue = &client->notices;
    const size_t n = queue->n < KL_CLIENT_DISPATCH_MAX ? queue->n : KL_CLIENT_DISPATCH_MAX;

    if (kl_client_may_block() && kl_client_check_open(client) != KL_OK) {
        return KL_CANCELLED;
    }
    if (!kl_dispatch_on_loop(client)) {
        kl_client_refuse("client", "the client has no event loop; call kluis_loop_fd() first");
        return KL_INVALID_ARGUMENT;
    }
    if (queue->dispatching || !kl_client_may_block()) {
        kl_client_explain("kluis_loop_dispatch() is not allowed inside a callback, or on two "
                          "threads at once");
        return KL_INVALID_ARGUMENT;
    }
    queue->dispatching = true;
    queue->thread = pthread_self();
    for (size_t i = 0; i < n; i++) {
        run_first(client);
        if (client->inherited) { /* The callback has forked, and this is the child. */
            return kl_inherited_check(client);
        }
    }
    queue->dispatching = false;
    signal_pending(queue);
    if (client->closing) {
        (void)pthread_cond_broadcast(&client->timer_wake); /* kl_dispatch_close() may be waiting. */
    }
    return KL_OK;
}

enum kluis_status kluis_loop_dispatch(struct kluis_client *client)
{
    KL_USE_CLIENT(client);
    enum kl_status st;

    kl_failure_clear();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_inherited_check(client) : st;
    if (st == KL_OK) {
        (void)pthread_mutex_lock(&client->lock);
        st = run_batch(client);
        (void)pthread_mutex_unlock(&client->lock);
    }
    return kl_finish(st);
}
