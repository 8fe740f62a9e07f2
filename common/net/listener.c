/*
 * Accepts connections. kluis runs its own accept loop because nng's stops permanently after some
 * errors. This loop always accepts again: at once after a success, or at the next tick after a
 * failure or while the listener is full.
 *
 * HTTPS always uses the sockets of web_poller.c. RPC and peers use nng, unless nng refuses an
 * address of this machine (socket.h).
 */
#include "common/net/nng_transport.h"

#include "common/alloc.h"

#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/resource.h>

struct kl_acceptor {
    nng_stream_listener *nng;
    struct kl_socket *socket; /* Replaces `nng` for HTTPS, or an address that nng refuses. */
    struct kl_operation accept;
};

/* The caller holds net->lock. */
static void accept_locked(struct kl_listener *listener)
{
    struct kl_acceptor *a = listener->acceptor;
    struct kl_socket_done done;

    listener->retry = kl_listener_must_wait_locked(listener);
    if (listener->closing || listener->retry) {
        return;
    }
    if (a->socket == NULL) {
        nng_stream_listener_accept(a->nng, a->accept.aio);
    } else if (kl_operation_begin(&a->accept, &done)) {
        kl_socket_accept(a->socket, done);
    }
}

/* Finds the other end of an accepted stream, and returns its index in listener->hosts. `remote` has
 * KL_IP_TEXT_SIZE bytes. */
static unsigned identify(struct kl_listener *listener, struct kl_stream stream, struct kl_ip *ip,
                         char *remote)
{
    uint16_t port;

    if (!kl_stream_remote(stream, ip, &port)) {
        (void)snprintf(remote, KL_IP_TEXT_SIZE, "unknown");
        return 0;
    }
    kl_ip_format_remote(ip, port, remote);
    return kl_tls_serves_clients(listener->tls) &&
                   kl_net_trust_of(listener->net, ip) != KL_PROXY_UNTRUSTED
               ? KL_NET_PROXY_HOST
               : kl_address_host(ip, listener->net->seed);
}

/* Takes ownership of an accepted stream, and either makes a connection of it or closes it. */
static void welcome(struct kl_listener *listener, struct kl_stream stream)
{
    const struct kl_listener_options *options = &listener->options;
    struct kl_ip sender = {{0}};
    char remote[KL_IP_TEXT_SIZE];
    const unsigned host = identify(listener, stream, &sender, remote);
    struct kl_conn *conn = NULL;

    if (!kl_listener_admit(listener, host)) {
        if (options->on_refused != NULL) {
            options->on_refused(options->conn.user, remote);
        }
        kl_stream_free(stream);
        return;
    }
    if (kl_conn_new(listener->net, listener->tls, &options->conn, true, &conn) != KL_OK) {
        kl_stream_free(stream);
        return;
    }
    kl_conn_is_unauthenticated(conn, listener, host);
    memcpy(conn->remote, remote, strlen(remote) + 1);
    conn->sender = sender;
    conn->awaits_proxy_header = kl_tls_serves_clients(listener->tls);
    if (options->on_accept != NULL) {
        conn->user = options->on_accept(options->conn.user, conn);
        if (conn->user == NULL) {
            kl_stream_free(stream);
            /* on_accept refused the connection, so on_close is not called. */
            kl_conn_finish(conn, false);
            return;
        }
    }
    /* Take a reference first, because the connection can close as soon as it is in the set. */
    kl_conn_retain(conn);
    if (kl_net_add(listener->net, conn) != KL_OK) {
        kl_stream_free(stream);
        conn->status = KL_CLOSED;
        kl_conn_finish(conn, true);
        kl_conn_release(conn);
        return;
    }
    kl_conn_lock(conn);
    if (conn->state == KL_CONN_CONNECTING) {
        kl_stream_start_locked(conn, stream);
    } else { /* The connection was closed by on_accept or by kl_net_free(). */
        kl_stream_free(stream);
    }
    kl_conn_unlock(conn);
    kl_conn_release(conn);
}

static void on_accept(void *arg)
{
    struct kl_listener *listener = arg;
    struct kl_net *net = listener->net;
    const struct kl_acceptor *a = listener->acceptor;
    int rv = nng_aio_result(a->accept.aio);

    if (rv == 0 && a->socket == NULL) {
        welcome(listener, (struct kl_stream){.nng = nng_aio_get_output(a->accept.aio, 0)});
    } else if (rv == 0) {
        struct kl_socket *accepted = kl_socket_accepted(a->socket, a->accept.count);

        if (accepted != NULL) {
            welcome(listener, (struct kl_stream){.socket = accepted});
        }
    }
    (void)pthread_mutex_lock(&net->lock);
    if (listener->closing) {
        /* kl_listener_free() is waiting for this callback, so do not accept again. */
    } else if (rv == 0) {
        accept_locked(listener);
    } else {
        /* Descriptors or memory have probably run out, so wait for the next tick. */
        listener->retry = true;
    }
    (void)pthread_mutex_unlock(&net->lock);
}

/* Finds the address at which to listen, by the same rules as nng: a name means its first address.
 * *zone is the interface of a link-local address. */
static bool resolve(const char *host, struct kl_ip *ip, uint32_t *zone)
{
    const struct addrinfo hints = {.ai_flags = AI_ADDRCONFIG, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found;

    if (getaddrinfo(host, NULL, &hints, &found) != 0) {
        return false;
    }
    *ip = kl_socket_ip_of(found->ai_addr);
    if (found->ai_family == AF_INET6) {
        *zone = ((const struct sockaddr_in6 *)(const void *)found->ai_addr)->sin6_scope_id;
    }
    freeaddrinfo(found);
    return true;
}

/* The next two functions listen at listener->port, update it, and return an nng error. */

static int listen_with_socket(struct kl_listener *listener, struct kl_poller *poller,
                              const char *host)
{
    struct kl_ip ip;
    uint32_t zone = 0;

    if (poller == NULL) {
        return NNG_ENOMEM;
    }
    if (!resolve(host, &ip, &zone) && !kl_address_local(host, false, &ip) &&
        !kl_address_local(host, true, &ip)) {
        return NNG_EADDRINVAL;
    }
    return kl_nng_error(
        kl_socket_listen(poller, &ip, zone, &listener->port, &listener->acceptor->socket));
}

static int listen_with_nng(struct kl_listener *listener, const char *host)
{
    struct kl_acceptor *a = listener->acceptor;
    char url[KL_NET_HOST_MAX + 32];
    int bound = 0;
    int rv;

    (void)snprintf(url, sizeof url, strchr(host, ':') != NULL ? "tcp://[%s]:%u" : "tcp://%s:%u",
                   host, (unsigned)listener->port);
    rv = nng_stream_listener_alloc(&a->nng, url);
    if (rv != 0) {
        return kl_nng_unresolved(rv) ? listen_with_socket(listener, listener->net->poller, host)
                                     : rv;
    }
    (void)nng_stream_listener_set_bool(a->nng, NNG_OPT_TCP_NODELAY, true);
    (void)nng_stream_listener_set_bool(a->nng, NNG_OPT_TCP_KEEPALIVE, true);
    rv = nng_stream_listener_listen(a->nng);
    if (rv == 0) {
        rv = nng_stream_listener_get_int(a->nng, NNG_OPT_TCP_BOUND_PORT, &bound);
    }
    listener->port = (uint16_t)bound;
    return rv;
}

static enum kl_status start(struct kl_listener *listener, const char *address, char *err,
                            size_t err_len)
{
    char host[KL_NET_HOST_MAX + 1];
    int rv;

    if (kl_address_split(address, host, &listener->port) != KL_OK) {
        (void)snprintf(err, err_len, "%s is not an address of the form HOST:PORT", address);
        return KL_INVALID_ARGUMENT;
    }
    rv = kl_tls_role(listener->tls) == KL_TLS_WEB
             ? listen_with_socket(listener, kl_web_poller_start(listener->net), host)
             : listen_with_nng(listener, host);
    if (rv != 0) {
        (void)snprintf(err, err_len, "cannot listen on %s: %s", address, nng_strerror(rv));
        return KL_IO;
    }
    return KL_OK;
}

static void stop(struct kl_listener *listener)
{
    struct kl_acceptor *a = listener->acceptor;

    if (a->nng != NULL) {
        nng_stream_listener_close(a->nng);
    }
    if (a->socket != NULL) {
        kl_socket_close(a->socket);
    }
    nng_aio_stop(a->accept.aio);
    nng_aio_free(a->accept.aio);
    nng_stream_listener_free(a->nng);
    kl_socket_free(a->socket);
    kl_free(a);
    kl_listener_release(listener);
}

static unsigned least(unsigned a, unsigned b)
{
    return a < b ? a : b;
}

/* Returns the default number of connection slots. It is at most about a third of the descriptor
 * limit, so that two listeners leave descriptors for files and outgoing connections. */
static unsigned default_slots(void)
{
    struct rlimit files;

    if (getrlimit(RLIMIT_NOFILE, &files) != 0 || files.rlim_cur / 3 >= KL_CONNS_MAX) {
        return KL_CONNS_MAX;
    }
    return (unsigned)(files.rlim_cur / 3) + 1;
}

static void set_slots(struct kl_listener_options *options)
{
    bool given = options->conns_max != 0;
    unsigned all = given ? options->conns_max : default_slots();

    options->conns_max = all;
    if (options->unauthenticated_max == 0) {
        options->unauthenticated_max = given ? all : least(KL_UNAUTHENTICATED_MAX, all - all / 4);
    }
    if (options->unauthenticated_per_host == 0) {
        options->unauthenticated_per_host =
            given ? all : least(KL_UNAUTHENTICATED_PER_HOST, (all + 1) / 2);
    }
}

static enum kl_status add_to_set(struct kl_net *net, struct kl_listener *listener)
{
    enum kl_status st = KL_CLOSED;

    (void)pthread_mutex_lock(&net->lock);
    if (!net->stopping) {
        kl_link_add(&net->listeners, &listener->link);
        accept_locked(listener);
        kl_poller_wake(net->poller);
        st = KL_OK;
    }
    (void)pthread_mutex_unlock(&net->lock);
    return st;
}

enum kl_status kl_listener_new(struct kl_net *net, struct kl_tls *tls, const char *address,
                               const struct kl_listener_options *options, struct kl_listener **out,
                               char *err, size_t err_len)
{
    struct kl_listener *listener = kl_calloc(1, sizeof *listener);
    struct kl_acceptor *a = kl_calloc(1, sizeof *a);
    enum kl_status st;

    if (listener == NULL || a == NULL) {
        kl_free(listener);
        kl_free(a);
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    kl_link_init(&listener->link);
    atomic_init(&listener->refs, 1);
    listener->net = net;
    listener->acceptor = a;
    listener->tls = tls;
    kl_tls_retain(tls);
    listener->options = *options;
    /* Copy the cluster name, which is valid only during this call. */
    if (options->conn.cluster != NULL) {
        (void)snprintf(listener->cluster, sizeof listener->cluster, "%s", options->conn.cluster);
        listener->options.conn.cluster = listener->cluster;
    }
    listener->options.conn.expect_host = NULL;
    set_slots(&listener->options);
    if (nng_aio_alloc(&a->accept.aio, on_accept, listener) != 0) {
        (void)snprintf(err, err_len, "out of memory");
        st = KL_NO_MEMORY;
    } else {
        st = start(listener, address, err, err_len);
    }
    if (st == KL_OK) {
        st = add_to_set(net, listener);
        if (st != KL_OK) {
            (void)snprintf(err, err_len,
                           "cannot listen because the network layer is shutting down");
        }
    }
    if (st != KL_OK) {
        stop(listener);
        return st;
    }
    *out = listener;
    return KL_OK;
}

uint16_t kl_listener_port(const struct kl_listener *listener)
{
    return listener->port;
}

void kl_listener_free(struct kl_listener *listener)
{
    if (listener == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&listener->net->lock);
    listener->closing = true;
    kl_link_remove(&listener->link);
    (void)pthread_mutex_unlock(&listener->net->lock);
    stop(listener);
}

void kl_listeners_tend_locked(struct kl_net *net)
{
    while (net->stopping && !kl_link_empty(&net->listeners)) {
        struct kl_listener *listener = (struct kl_listener *)(void *)net->listeners.next;

        (void)pthread_mutex_unlock(&net->lock);
        kl_listener_free(listener);
        (void)pthread_mutex_lock(&net->lock);
    }
    for (struct kl_link *node = net->listeners.next; node != &net->listeners; node = node->next) {
        struct kl_listener *listener = (struct kl_listener *)(void *)node;

        if (listener->retry) {
            accept_locked(listener);
        }
    }
}
