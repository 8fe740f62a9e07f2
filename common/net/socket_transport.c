/*
 * The transport of libkluis. It has no global state and no threads of its own, apart from those of
 * name lookups: the service thread waits for the sockets and runs all callbacks.
 *
 * An operation may complete on any thread, even inside the call that starts it, whose caller holds
 * the connection's lock. A completion therefore only queues the stream for the service thread.
 */
#include "common/net/conn.h"

#include "common/alloc.h"
#include "common/net/lookup.h"

#include <errno.h>

enum step { BEGIN_DIAL, CONNECTED, RECEIVED, SENT, STEPS };

struct result {
    bool ready;
    int error;
    size_t count;
};

/* A lookup, which all dials of its host share. A silent name server thus causes one thread for each
 * host, and a slow one serves a later dial if the first has timed out. */
struct query {
    struct kl_link link; /* in net->lookups; must be the first member */
    struct kl_lookup *lookup;
    struct kl_link waiting; /* the `waiting` links of streams */
};

struct stream {
    struct kl_link completed;     /* in net->completed; must be the first member */
    struct result results[STEPS]; /* net->lock guards this and `completed`. */
    struct kl_conn *conn;
    struct kl_socket *socket; /* Guarded by conn->lock. */

    /* The state of the dial, which only the service thread uses. */
    struct kl_link waiting;
    char host[KL_NET_HOST_MAX + 1];
    uint16_t port;
    unsigned families; /* how many address families have been looked up; IPv4 comes first */
    struct kl_addresses addresses;
    size_t first, tried; /* The addresses are tried in a circle, starting at `first`. */
    int error;           /* the error of the first address, or 0 if none has been tried */
};

static const char *error_text(int error)
{
    if (error == 0) {
        return NULL;
    }
    return error == KL_SOCKET_END || error == EPIPE ? "the connection was closed by the other side"
                                                    : kl_socket_error_text(error);
}

/* ---- completions ---- */

static void complete(struct stream *s, enum step step, int error, size_t count)
{
    struct kl_net *net = s->conn->net;

    (void)pthread_mutex_lock(&net->lock);
    s->results[step] = (struct result){true, error, count};
    if (kl_link_empty(&s->completed)) {
        kl_link_add(&net->completed, &s->completed);
    }
    (void)pthread_mutex_unlock(&net->lock);
    kl_poller_wake(net->poller);
}

static void on_connected(void *arg, int error, size_t count)
{
    complete(arg, CONNECTED, error, count);
}

static void on_received(void *arg, int error, size_t count)
{
    complete(arg, RECEIVED, error, count);
}

static void on_sent(void *arg, int error, size_t count)
{
    complete(arg, SENT, error, count);
}

/* ---- dialling ---- */

/* Makes the stream wait for the addresses of its next family. Returns false if that fails. */
static bool look_up(struct stream *s)
{
    struct kl_net *net = s->conn->net;
    const bool v6 = s->families++ != 0;
    struct query *query;

    for (struct kl_link *node = net->lookups.next; node != &net->lookups; node = node->next) {
        query = (struct query *)(void *)node;
        if (kl_lookup_is_for(query->lookup, s->host, v6)) {
            kl_link_add(&query->waiting, &s->waiting);
            return true;
        }
    }
    query = kl_malloc(sizeof *query);
    if (query == NULL || (query->lookup = kl_lookup_start(net->poller, s->host, v6)) == NULL) {
        kl_free(query);
        return false;
    }
    kl_link_init(&query->waiting);
    kl_link_add(&query->waiting, &s->waiting);
    kl_link_add(&net->lookups, &query->link);
    return true;
}

/* Connects to the next address, looks for more addresses, or fails the connection. */
static void dial_next_locked(struct stream *s)
{
    struct kl_conn *conn = s->conn;

    if (conn->state != KL_CONN_CONNECTING) {
        return;
    }
    kl_socket_free(s->socket);
    s->socket = NULL;
    while (s->tried < s->addresses.n) {
        const size_t at = (s->first + s->tried++) % s->addresses.n;
        const int error = kl_socket_connect(conn->net->poller, &s->addresses.ips[at], s->port,
                                            (struct kl_socket_done){on_connected, s}, &s->socket);

        if (error == 0) {
            return;
        }
        s->error = s->error == 0 ? error : s->error;
    }
    if (s->families < 2) {
        if (!look_up(s)) {
            kl_conn_fail_locked(conn, KL_CLOSED,
                                "cannot start a thread to resolve the host's name");
        }
    } else if (s->error == 0) {
        kl_conn_fail_locked(conn, KL_NOT_FOUND, KL_NET_UNRESOLVED);
    } else {
        kl_conn_fail_locked(conn, KL_CLOSED, error_text(s->error));
    }
}

static void continue_dial(struct stream *s, enum step step, int error)
{
    kl_conn_lock(s->conn);
    if (step == CONNECTED && error == 0 && s->conn->state == KL_CONN_CONNECTING) {
        kl_conn_start_tls_locked(s->conn);
    } else {
        s->error = s->error == 0 ? error : s->error;
        dial_next_locked(s);
    }
    kl_conn_unlock(s->conn);
}

/* Passes the result of a lookup to the streams that wait for it. Returns false if there is none. */
static bool answer(struct query *query)
{
    struct kl_addresses addresses;
    bool done;

    kl_fork_block();
    done = kl_lookup_result(query->lookup, &addresses);
    while (done && !kl_link_empty(&query->waiting)) {
        struct stream *s = (struct stream *)(void *)((char *)query->waiting.next -
                                                     offsetof(struct stream, waiting));

        kl_link_remove(&s->waiting);
        s->addresses = addresses;
        s->first = s->conn->net->first_address;
        s->tried = 0;
        complete(s, BEGIN_DIAL, 0, 0);
    }
    kl_fork_unblock();
    return done;
}

static void free_query(struct query *query, bool inherited)
{
    kl_fork_block();
    kl_link_remove(&query->link);
    kl_fork_unblock();
    kl_lookup_free(query->lookup, inherited);
    kl_free(query);
}

/* ---- the service thread ---- */

static void run_stream(struct stream *s, const struct result results[STEPS])
{
    const struct result *sent = &results[SENT];

    for (enum step step = BEGIN_DIAL; step <= CONNECTED; step++) {
        if (results[step].ready) {
            continue_dial(s, step, results[step].error);
        }
    }
    if (sent->ready && sent->error == 0) {
        kl_conn_on_write(s->conn, NULL, sent->count);
    }
    if (results[RECEIVED].ready) {
        kl_conn_on_read(s->conn, error_text(results[RECEIVED].error), results[RECEIVED].count);
    }
    if (sent->ready && sent->error != 0) { /* This comes last, so that no reply is lost. */
        kl_conn_on_write(s->conn, error_text(sent->error), 0);
    }
}

static void run_callbacks(struct kl_net *net)
{
    const struct kl_link *last;
    bool more;

    for (struct kl_link *node = net->lookups.next, *next; node != &net->lookups; node = next) {
        next = node->next;
        if (answer((struct query *)(void *)node)) {
            free_query((struct query *)(void *)node, false);
        }
    }
    (void)pthread_mutex_lock(&net->lock);
    /* Streams that are queued meanwhile wait for the next round, so that none starves the rest. */
    last = net->completed.prev;
    for (more = last != &net->completed; more;) {
        struct stream *s = (struct stream *)(void *)net->completed.next;
        struct result results[STEPS];

        more = &s->completed != last;
        kl_link_remove(&s->completed);
        memcpy(results, s->results, sizeof results);
        memset(s->results, 0, sizeof s->results);
        (void)pthread_mutex_unlock(&net->lock);
        run_stream(s, results);
        (void)pthread_mutex_lock(&net->lock);
    }
    (void)pthread_mutex_unlock(&net->lock);
}

static void end_lookups(struct kl_net *net)
{
    while (!kl_link_empty(&net->lookups)) {
        free_query((struct query *)(void *)net->lookups.next, net->inherited);
    }
}

/* ---- streams ---- */

static enum kl_status attach(struct kl_conn *conn)
{
    struct stream *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    kl_link_init(&s->completed);
    kl_link_init(&s->waiting);
    s->conn = conn;
    conn->stream = s;
    return KL_OK;
}

static enum kl_status set_address(struct kl_conn *conn, const char *host, uint16_t port)
{
    struct stream *s = conn->stream;

    memcpy(s->host, host, strlen(host) + 1);
    s->port = port;
    if (kl_ip_parse(kl_bytes_str(host), &s->addresses.ips[0]) == KL_OK) {
        s->addresses.n = 1;
        s->families = 2;
    }
    return KL_OK;
}

static void dial(struct kl_conn *conn)
{
    complete(conn->stream, BEGIN_DIAL, 0, 0);
}

static void receive(struct kl_conn *conn, void *to, size_t room)
{
    struct stream *s = conn->stream;

    kl_socket_recv(s->socket, to, room, (struct kl_socket_done){on_received, s});
}

static void send_later(struct kl_conn *conn, void *from, size_t n)
{
    struct stream *s = conn->stream;

    kl_socket_send(s->socket, from, n, (struct kl_socket_done){on_sent, s});
}

static size_t send_now(struct kl_conn *conn, void *from, size_t n)
{
    const struct stream *s = conn->stream;

    return kl_socket_send_now(s->socket, from, n);
}

static void shut(struct kl_conn *conn)
{
    const struct stream *s = conn->stream;

    if (s->socket != NULL) {
        kl_socket_close(s->socket);
    }
}

static void detach(struct kl_conn *conn)
{
    struct stream *s = conn->stream;

    if (conn->status == KL_TIMEOUT && s->addresses.n > 1) {
        conn->net->first_address = s->first + s->tried;
    }
    kl_socket_free(s->socket);
    kl_link_remove(&s->waiting);
    (void)pthread_mutex_lock(&conn->net->lock);
    kl_link_remove(&s->completed);
    (void)pthread_mutex_unlock(&conn->net->lock);
    kl_free(s);
}

enum kl_status kl_net_new_client(struct kl_net **out)
{
    static const struct kl_transport transport = {
        .survives_fork = true,
        .attach = attach,
        .set_address = set_address,
        .dial = dial,
        .recv = receive,
        .send = send_later,
        .send_now = send_now,
        .close = shut,
        .detach = detach,
        .run_callbacks = run_callbacks,
        .end = end_lookups,
    };

    return kl_net_start(&transport, out);
}
