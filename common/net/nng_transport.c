/*
 * The transport of the nodes. TCP connections are nng streams, and callbacks run on nng's threads.
 * For HTTPS, and for an address that nng refuses, a socket (socket.h) stands in for the stream.
 */
#include "common/net/nng_transport.h"

#include "common/alloc.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>

enum { DIALERS_MAX = 2 };

struct state { /* The `stream` member of a connection. */
    struct kl_operation dial, read, write;
    nng_aio *at_once_aio;
    nng_stream_dialer *dialers[DIALERS_MAX];
    size_t dialers_n;

    /* conn->lock guards the members below. */
    size_t dialer_next;
    /* The nng error to report: the first that is not a name resolution failure, if there is one. */
    int dial_error;
    bool without_nng; /* True if the current dial uses a socket. */
    struct kl_stream stream;
};

/* ---- streams and sockets ---- */

int kl_nng_error(int error)
{
    switch (error) {
    case 0:
        return 0;
    case EADDRINUSE:
        return NNG_EADDRINUSE;
    case EADDRNOTAVAIL:
    case EAFNOSUPPORT:
        return NNG_EADDRINVAL;
    case ECONNREFUSED:
        return NNG_ECONNREFUSED;
    case ECONNRESET:
        return NNG_ECONNRESET;
    case KL_SOCKET_END:
        return NNG_ECONNSHUT;
    case KL_SOCKET_CLOSED:
    case EPIPE:
        return NNG_ECLOSED;
    default:
        return NNG_ESYSERR + error;
    }
}

/* nng reports getaddrinfo's small negative codes as NNG_ESYSERR + code, some as NNG_EADDRINVAL, and
 * a temporary failure as NNG_EAGAIN. */
bool kl_nng_unresolved(int rv)
{
    return rv == NNG_EADDRINVAL || rv == NNG_EAGAIN || (rv < NNG_ESYSERR && rv > NNG_ESYSERR - 256);
}

static void finish_operation(void *arg, int error, size_t count)
{
    struct kl_operation *op = arg;

    op->count = count;
    nng_aio_finish(op->aio, kl_nng_error(error));
}

bool kl_operation_begin(struct kl_operation *op, struct kl_socket_done *done)
{
    *done = (struct kl_socket_done){finish_operation, op};
    return nng_aio_begin(op->aio);
}

bool kl_stream_remote(struct kl_stream stream, struct kl_ip *ip, uint16_t *port)
{
    nng_sockaddr sa;

    if (stream.socket != NULL) {
        return kl_socket_remote(stream.socket, ip, port);
    }
    if (nng_stream_get_addr(stream.nng, NNG_OPT_REMADDR, &sa) != 0) {
        return false;
    }
    if (sa.s_family == NNG_AF_INET) {
        *ip = kl_ip_v4((const uint8_t *)&sa.s_in.sa_addr);
        *port = ntohs(sa.s_in.sa_port);
    } else if (sa.s_family == NNG_AF_INET6) {
        memcpy(ip->bytes, sa.s_in6.sa_addr, sizeof ip->bytes);
        *port = ntohs(sa.s_in6.sa_port);
    } else {
        return false;
    }
    return true;
}

void kl_stream_free(struct kl_stream stream)
{
    kl_socket_free(stream.socket);
    nng_stream_free(stream.nng);
}

void kl_stream_start_locked(struct kl_conn *conn, struct kl_stream stream)
{
    struct state *s = conn->stream;

    s->stream = stream;
    kl_conn_start_tls_locked(conn);
}

struct kl_stream kl_stream_of(const struct kl_conn *conn)
{
    const struct state *s = conn->stream;

    return s->stream;
}

/* ---- dialling ---- */

static enum kl_status add_dialer(struct state *s, const char *scheme, const char *host, bool v6,
                                 unsigned port)
{
    char url[KL_NET_HOST_MAX + 32];
    nng_stream_dialer *dialer;
    int rv;

    (void)snprintf(url, sizeof url, v6 ? "%s://[%s]:%u" : "%s://%s:%u", scheme, host, port);
    rv = nng_stream_dialer_alloc(&dialer, url);
    if (rv != 0) {
        return rv == NNG_ENOMEM ? KL_NO_MEMORY : KL_INVALID_ARGUMENT;
    }
    s->dialers[s->dialers_n++] = dialer;
    (void)nng_stream_dialer_set_bool(dialer, NNG_OPT_TCP_NODELAY, true);
    (void)nng_stream_dialer_set_bool(dialer, NNG_OPT_TCP_KEEPALIVE, true);
    return KL_OK;
}

/* nng takes only the first address of a name, so a name is tried as IPv4 and then as IPv6. */
static enum kl_status set_address(struct kl_conn *conn, const char *host, uint16_t port)
{
    bool v6;
    enum kl_status st;

    if (kl_address_literal(host, &v6)) {
        return add_dialer(conn->stream, "tcp", host, v6, port);
    }
    st = add_dialer(conn->stream, "tcp4", host, false, port);
    return st == KL_OK ? add_dialer(conn->stream, "tcp6", host, false, port) : st;
}

static void dial(struct kl_conn *conn)
{
    struct state *s = conn->stream;

    nng_stream_dialer_dial(s->dialers[s->dialer_next++], s->dial.aio);
}

/* Dials the address family of the last dialer without nng, which could not resolve the host.
 * Returns false if that is not possible; otherwise on_dial() follows. */
static bool dial_socket_locked(struct kl_conn *conn)
{
    struct state *s = conn->stream;
    char host[KL_NET_HOST_MAX + 1];
    struct kl_socket_done done;
    struct kl_ip ip;
    uint16_t port;
    int error;

    if (kl_address_split(conn->remote, host, &port) != KL_OK ||
        !kl_address_local(host, s->dialer_next > 1, &ip) || !kl_operation_begin(&s->dial, &done)) {
        return false;
    }
    s->without_nng = true;
    error = kl_socket_connect(conn->net->poller, &ip, port, done, &s->stream.socket);
    if (error != 0) {
        done.fn(done.arg, error, 0);
    }
    return true;
}

/* Tries the host's next address family, or fails the connection. A resolution failure is reported
 * only if both families had one, because many hosts have only IPv4 or only IPv6. */
static void dial_failed_locked(struct kl_conn *conn, int rv)
{
    struct state *s = conn->stream;

    if (s->without_nng) {
        kl_socket_free(s->stream.socket);
        s->stream.socket = NULL;
        s->without_nng = false;
    } else if (kl_nng_unresolved(rv) && dial_socket_locked(conn)) {
        return;
    }
    if (s->dial_error == 0 || kl_nng_unresolved(s->dial_error)) {
        s->dial_error = rv;
    }
    if (s->dialer_next < s->dialers_n) {
        dial(conn);
    } else if (s->dialers_n > 1 && kl_nng_unresolved(s->dial_error)) {
        kl_conn_fail_locked(conn, KL_NOT_FOUND, KL_NET_UNRESOLVED);
    } else {
        kl_conn_fail_locked(conn, KL_CLOSED, nng_strerror(s->dial_error));
    }
}

static void on_dial(void *arg)
{
    struct kl_conn *conn = arg;
    const struct state *s = conn->stream;
    const int rv = nng_aio_result(s->dial.aio);
    struct kl_stream stream;

    kl_conn_lock(conn);
    stream = s->stream;
    if (rv == 0 && stream.socket == NULL) {
        stream.nng = nng_aio_get_output(s->dial.aio, 0);
    }
    if (conn->state != KL_CONN_CONNECTING) {
        nng_stream_free(stream.nng); /* A socket already belongs to the connection. */
    } else if (rv == 0) {
        kl_stream_start_locked(conn, stream);
    } else {
        dial_failed_locked(conn, rv);
    }
    kl_conn_unlock(conn);
}

/* ---- reading and writing ---- */

static const char *error_of(const struct kl_operation *op)
{
    const int rv = nng_aio_result(op->aio);

    return rv == 0 ? NULL : nng_strerror(rv);
}

static size_t count_of(const struct state *s, const struct kl_operation *op)
{
    return s->stream.socket != NULL ? op->count : nng_aio_count(op->aio);
}

static void on_read(void *arg)
{
    struct kl_conn *conn = arg;
    const struct state *s = conn->stream;

    kl_conn_on_read(conn, error_of(&s->read), count_of(s, &s->read));
}

static void on_write(void *arg)
{
    struct kl_conn *conn = arg;
    const struct state *s = conn->stream;

    kl_conn_on_write(conn, error_of(&s->write), count_of(s, &s->write));
}

static void on_socket_read(void *arg, int error, size_t count)
{
    struct kl_conn *conn = arg;
    struct state *s = conn->stream;

    if ((error != 0 || !kl_web_poller_take_read(conn, count)) && nng_aio_begin(s->read.aio)) {
        finish_operation(&s->read, error, count);
    }
}

static void receive(struct kl_conn *conn, void *to, size_t room)
{
    struct state *s = conn->stream;

    if (s->stream.socket == NULL) {
        (void)nng_aio_set_iov(s->read.aio, 1, &(nng_iov){to, room});
        nng_stream_recv(s->stream.nng, s->read.aio);
    } else {
        kl_socket_recv(s->stream.socket, to, room, (struct kl_socket_done){on_socket_read, conn});
    }
}

static void send_later(struct kl_conn *conn, void *from, size_t n)
{
    struct state *s = conn->stream;
    struct kl_socket_done done;

    if (s->stream.socket == NULL) {
        (void)nng_aio_set_iov(s->write.aio, 1, &(nng_iov){from, n});
        nng_stream_send(s->stream.nng, s->write.aio);
    } else if (kl_operation_begin(&s->write, &done)) {
        kl_socket_send(s->stream.socket, from, n, done);
    }
}

/*
 * An operation without a callback is either complete when the send returns, or is cancelled here
 * with nothing written. Newer nng may end the wait while its poller still uses the operation, so the
 * stream is closed before the operation is freed.
 */
static size_t send_now(struct kl_conn *conn, void *from, size_t n)
{
    const struct state *s = conn->stream;

    if (s->stream.socket != NULL) {
        return kl_socket_send_now(s->stream.socket, from, n);
    }
    (void)nng_aio_set_iov(s->at_once_aio, 1, &(nng_iov){from, n});
    nng_stream_send(s->stream.nng, s->at_once_aio);
    nng_aio_cancel(s->at_once_aio);
    nng_aio_wait(s->at_once_aio);
    /* Only the count is reliable: nng 1.12 reports a finished send as cancelled. A send that failed
     * or was really cancelled has a count of 0. */
    return nng_aio_count(s->at_once_aio);
}

/* ---- the life of a connection ---- */

static enum kl_status attach(struct kl_conn *conn)
{
    struct state *s = kl_calloc(1, sizeof *s);

    conn->stream = s;
    return s == NULL || nng_aio_alloc(&s->read.aio, on_read, conn) != 0 ||
                   nng_aio_alloc(&s->write.aio, on_write, conn) != 0 ||
                   nng_aio_alloc(&s->at_once_aio, NULL, NULL) != 0 ||
                   (!conn->accepted && nng_aio_alloc(&s->dial.aio, on_dial, conn) != 0)
               ? KL_NO_MEMORY
               : KL_OK;
}

static void shut(struct kl_conn *conn)
{
    const struct kl_stream stream = kl_stream_of(conn);

    if (stream.socket != NULL) {
        kl_socket_close(stream.socket);
    } else if (stream.nng != NULL) {
        nng_stream_close(stream.nng);
    }
}

static void stop(struct kl_conn *conn)
{
    const struct state *s = conn->stream;

    /* End a dial by closing its dialer, not by cancelling it. If a cancelled dial is just
     * completing, nng 1.10 frees it while it is in use, and nng 1.12 can leak its socket. */
    for (size_t i = 0; i < s->dialers_n; i++) {
        nng_stream_dialer_close(s->dialers[i]);
    }
    kl_web_poller_wait_for(conn);
    nng_aio_stop(s->dial.aio);
    nng_aio_stop(s->read.aio);
    nng_aio_stop(s->write.aio);
}

static void detach(struct kl_conn *conn)
{
    struct state *s = conn->stream;

    nng_aio_free(s->dial.aio);
    nng_aio_free(s->read.aio);
    nng_aio_free(s->write.aio);
    nng_aio_free(s->at_once_aio);
    for (size_t i = 0; i < s->dialers_n; i++) {
        nng_stream_dialer_free(s->dialers[i]);
    }
    kl_stream_free(s->stream);
    kl_free(s);
}

enum kl_status kl_net_new(struct kl_net **out)
{
    static const struct kl_transport transport = {
        .attach = attach,
        .set_address = set_address,
        .dial = dial,
        .recv = receive,
        .send = send_later,
        .send_now = send_now,
        .close = shut,
        .stop = stop,
        .detach = detach,
        .tend_listeners = kl_listeners_tend_locked,
        .end = kl_web_poller_end,
    };

    return kl_net_start(&transport, out);
}
