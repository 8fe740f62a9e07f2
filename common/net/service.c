/*
 * The connection set and its service thread. Deadlines are kept in a timer wheel: each connection
 * is in the slot of the tick at which it must next be checked, so a tick touches only the
 * connections that are due. The thread also frees closed connections, retries failed accepts
 * and waits for the sockets of socket.h.
 */
#include "common/net/conn.h"

#include "common/alloc.h"

#include <assert.h>

static void insert(struct kl_net *net, struct kl_conn *conn, uint64_t now_ms, uint64_t delay_ms)
{
    uint64_t tick = (now_ms + delay_ms) / KL_NET_TICK_MS + 1;

    assert(tick - now_ms / KL_NET_TICK_MS < KL_NET_SLOTS);
    kl_link_add(&net->slots[tick % KL_NET_SLOTS], &conn->wheel);
}

static void reap_locked(struct kl_net *net, struct kl_conn *conn)
{
    conn->reap_next = NULL;
    *net->reap_tail = conn;
    net->reap_tail = &conn->reap_next;
    kl_poller_wake(net->poller);
}

enum kl_status kl_net_add(struct kl_net *net, struct kl_conn *conn)
{
    enum kl_status st = KL_CLOSED;

    (void)pthread_mutex_lock(&net->lock);
    if (!net->stopping) {
        conn->in_net = true;
        insert(net, conn, kl_net_now_ms(), KL_NET_CHECK_MS);
        if (net->conns++ == 0) {
            kl_poller_wake(net->poller);
        }
        if (conn->ended) {
            reap_locked(net, conn); /* on_accept closed the connection before it was added. */
        }
        st = KL_OK;
    }
    (void)pthread_mutex_unlock(&net->lock);
    return st;
}

void kl_net_reap(struct kl_net *net, struct kl_conn *conn)
{
    (void)pthread_mutex_lock(&net->lock);
    conn->ended = true;
    if (conn->in_net) {
        reap_locked(net, conn);
    }
    (void)pthread_mutex_unlock(&net->lock);
}

/* The next functions run on the service thread. Each is entered and left with net->lock held. */

static void finish_one(struct kl_net *net)
{
    struct kl_conn *conn = net->reap;

    net->reap = conn->reap_next;
    if (net->reap == NULL) {
        net->reap_tail = &net->reap;
    }
    kl_link_remove(&conn->wheel);
    (void)pthread_mutex_unlock(&net->lock);
    kl_conn_finish(conn, true);
    (void)pthread_mutex_lock(&net->lock);
    net->conns--;
}

static void sweep_slot(struct kl_net *net, struct kl_link *slot, uint64_t now_ms)
{
    struct kl_link due;

    kl_link_init(&due);
    /* Move the entries to a separate list, because a connection may be reinserted into this
     * slot. */
    while (!kl_link_empty(slot)) {
        struct kl_link *node = slot->next;

        kl_link_remove(node);
        kl_link_add(&due, node);
    }
    while (!kl_link_empty(&due)) {
        struct kl_conn *conn = (struct kl_conn *)(void *)due.next;
        uint64_t again;

        kl_link_remove(&conn->wheel);
        (void)pthread_mutex_unlock(&net->lock);
        again = kl_conn_check(conn, now_ms);
        (void)pthread_mutex_lock(&net->lock);
        insert(net, conn, now_ms, again);
    }
}

static void tend_listeners(struct kl_net *net)
{
    if (!kl_link_empty(&net->listeners)) {
        net->transport->tend_listeners(net);
    }
}

static void sweep(struct kl_net *net, uint64_t now_ms)
{
    uint64_t tick = now_ms / KL_NET_TICK_MS;

    if (tick - net->swept > KL_NET_SLOTS) {
        /* After a long sleep, one pass over all slots is enough. */
        net->swept = tick - KL_NET_SLOTS;
    }
    while (net->swept < tick) {
        sweep_slot(net, &net->slots[++net->swept % KL_NET_SLOTS], now_ms);
    }
    if (!net->stopping) {
        tend_listeners(net);
    }
}

static void close_all(struct kl_net *net)
{
    tend_listeners(net);
    for (size_t i = 0; i < KL_NET_SLOTS; i++) {
        /* Closing leaves a connection in its slot until it is finished, and only this thread
         * takes it out: the list stays as it is while the lock is released. */
        for (struct kl_link *node = net->slots[i].next; node != &net->slots[i]; node = node->next) {
            (void)pthread_mutex_unlock(&net->lock);
            kl_conn_close((struct kl_conn *)(void *)node);
            (void)pthread_mutex_lock(&net->lock);
        }
    }
}

/* Does one piece of work. Returns how many milliseconds the thread may then sleep; -1 means until it
 * is woken. */
static int work(struct kl_net *net)
{
    const uint64_t now = kl_net_now_ms();

    if (net->stopping && !net->closed) {
        net->closed = true;
        close_all(net);
    } else if (net->reap != NULL) {
        finish_one(net);
    } else if (atomic_load(&net->shortage) && now >= net->relief_ms && !net->closed) {
        kl_net_relieve_locked(net, now);
    } else if (now / KL_NET_TICK_MS > net->swept) {
        sweep(net, now);
    } else if (atomic_load(&net->crowded)) {
        kl_net_share_slots_locked(net);
    } else if (kl_link_empty(&net->completed)) {
        return net->conns == 0 && kl_link_empty(&net->listeners)
                   ? -1
                   : (int)(KL_NET_TICK_MS - now % KL_NET_TICK_MS);
    }
    return 0;
}

static void *run(void *arg)
{
    struct kl_net *net = arg;

    for (;;) {
        int sleep_ms;
        bool done;

        (void)pthread_mutex_lock(&net->lock);
        sleep_ms = work(net);
        done = net->closed && net->conns == 0;
        (void)pthread_mutex_unlock(&net->lock);
        if (done) {
            break;
        }
        kl_poller_wait(net->poller, sleep_ms);
        if (net->transport->run_callbacks != NULL) {
            net->transport->run_callbacks(net);
        }
    }
    kl_fork_thread_ends();
    return NULL;
}

/* ---- creating and freeing ---- */

static void free_parts(struct kl_net *net)
{
    if (net->transport->end != NULL) {
        net->transport->end(net);
    }
    kl_fork_block();
    kl_fork_unwatch(&net->fork);
    BIO_meth_free(net->bio);
    kl_poller_free(net->poller);
    kl_fork_unblock();
    (void)pthread_mutex_destroy(&net->lock);
    (void)pthread_mutex_destroy(&net->proxies_lock);
    kl_free(net);
}

static void in_child(void *arg)
{
    struct kl_net *net = arg;

    net->inherited = net->stopping = true;
    kl_poller_abandon(net->poller);
}

enum kl_status kl_net_start(const struct kl_transport *transport, struct kl_net **out)
{
    struct kl_net *net = kl_calloc(1, sizeof *net);
    enum kl_status st;

    if (net == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < KL_NET_SLOTS; i++) {
        kl_link_init(&net->slots[i]);
    }
    kl_link_init(&net->listeners);
    kl_link_init(&net->completed);
    kl_link_init(&net->lookups);
    net->transport = transport;
    net->reap_tail = &net->reap;
    net->limits = kl_net_limits;
    net->swept = kl_net_now_ms() / KL_NET_TICK_MS;
    net->fork = (struct kl_fork_watch){.lock = &net->lock, .in_child = in_child, .arg = net};
    (void)pthread_mutex_init(&net->lock, NULL);
    (void)pthread_mutex_init(&net->proxies_lock, NULL);
    kl_fork_block();
    net->bio = kl_tls_bio_method();
    st = net->bio == NULL ? KL_NO_MEMORY : kl_poller_new(&net->poller);
    if (st == KL_OK && transport->survives_fork) {
        kl_fork_watch(&net->fork);
    }
    kl_fork_unblock();
    if (st == KL_OK && !kl_os_random(&net->seed, sizeof net->seed)) {
        st = KL_CRYPTO;
    }
    if (st == KL_OK && !kl_os_thread_start(&net->thread, run, net)) {
        st = KL_NO_MEMORY;
    }
    if (st != KL_OK) {
        free_parts(net);
        return st;
    }
    *out = net;
    return KL_OK;
}

/* Frees the connections of an inherited set, except one that the service thread was working on. */
static void discard_all(struct kl_net *net)
{
    for (size_t i = 0; i < KL_NET_SLOTS; i++) {
        while (!kl_link_empty(&net->slots[i])) {
            struct kl_conn *conn = (struct kl_conn *)(void *)net->slots[i].next;

            kl_link_remove(&conn->wheel);
            kl_conn_finish(conn, false);
        }
    }
}

void kl_net_free(struct kl_net *net)
{
    if (net == NULL) {
        return;
    }
    if (net->inherited) {
        discard_all(net);
    } else {
        (void)pthread_mutex_lock(&net->lock);
        net->stopping = true;
        (void)pthread_mutex_unlock(&net->lock);
        kl_poller_wake(net->poller);
        (void)pthread_join(net->thread, NULL);
    }
    free_parts(net);
}
