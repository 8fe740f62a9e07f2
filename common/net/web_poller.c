/*
 * The thread that waits for the sockets of HTTPS clients. Each request arrives in its own read,
 * for which nng needs two more system calls and a second thread.
 *
 * This thread handles one read of each wait itself, and nng's threads handle the others. A single
 * request thus needs no hand-over, and many requests still use all processors.
 */
#include "common/net/nng_transport.h"

#include "common/alloc.h"

struct kl_web_poller {
    struct kl_poller *poller;
    pthread_t thread;
    atomic_bool ending;
    pthread_mutex_t lock; /* No other lock is taken under it. */
    pthread_cond_t changed;
    /* The connection whose read the thread took. Only the thread changes it, under the lock. */
    struct kl_conn *conn;
    size_t count;
};

static void set_conn(struct kl_web_poller *web, struct kl_conn *conn)
{
    (void)pthread_mutex_lock(&web->lock);
    web->conn = conn;
    (void)pthread_cond_broadcast(&web->changed);
    (void)pthread_mutex_unlock(&web->lock);
}

static void *run(void *arg)
{
    struct kl_web_poller *web = arg;

    while (!atomic_load(&web->ending)) {
        kl_poller_wait(web->poller, -1);
        if (web->conn != NULL) {
            kl_conn_on_read(web->conn, NULL, web->count);
            set_conn(web, NULL);
        }
    }
    kl_fork_thread_ends();
    return NULL;
}

bool kl_web_poller_take_read(struct kl_conn *conn, size_t count)
{
    struct kl_web_poller *web = conn->net->web;

    /* A handshake or a long body would keep the thread from the other sockets. */
    if (web == NULL || !pthread_equal(pthread_self(), web->thread) || web->conn != NULL ||
        atomic_load(&conn->unauthenticated) || count >= KL_NET_READ_MIN) {
        return false;
    }
    web->count = count;
    set_conn(web, conn);
    return true;
}

void kl_web_poller_wait_for(const struct kl_conn *conn)
{
    struct kl_web_poller *web = conn->net->web;

    if (web == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&web->lock);
    while (web->conn == conn) {
        (void)pthread_cond_wait(&web->changed, &web->lock);
    }
    (void)pthread_mutex_unlock(&web->lock);
}

static void destroy(struct kl_web_poller *web)
{
    kl_poller_free(web->poller);
    (void)pthread_cond_destroy(&web->changed);
    (void)pthread_mutex_destroy(&web->lock);
    kl_free(web);
}

static struct kl_web_poller *create(void)
{
    struct kl_web_poller *web = kl_calloc(1, sizeof *web);

    if (web == NULL) {
        return NULL;
    }
    (void)pthread_mutex_init(&web->lock, NULL);
    (void)pthread_cond_init(&web->changed, NULL);
    if (kl_poller_new(&web->poller) != KL_OK || !kl_os_thread_start(&web->thread, run, web)) {
        destroy(web);
        return NULL;
    }
    (void)pthread_setname_np(web->thread, "https-sockets");
    return web;
}

struct kl_poller *kl_web_poller_start(struct kl_net *net)
{
    struct kl_web_poller *web;

    (void)pthread_mutex_lock(&net->lock);
    web = net->web != NULL ? net->web : create();
    net->web = web;
    (void)pthread_mutex_unlock(&net->lock);
    return web == NULL ? NULL : web->poller;
}

void kl_web_poller_end(struct kl_net *net)
{
    struct kl_web_poller *web = net->web;

    if (web != NULL) {
        atomic_store(&web->ending, true);
        kl_poller_wake(web->poller);
        (void)pthread_join(web->thread, NULL);
        destroy(web);
    }
}
