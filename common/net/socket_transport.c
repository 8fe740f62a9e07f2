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

enum {
    /* How long an IPv6 lookup may delay the dials that still have an IPv4 address to try. */
    PATIENCE_MS = 200,
    /* For this long after its start, a lookup that ended too late for its dials serves the next. */
    KEEP_MS = 30000,
};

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
    uint64_t started_ms;
    bool done;
    struct kl_addresses found; /* valid once `done` is set */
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
    unsigned families; /* how many address families are in `ips`; IPv4 comes first */
    struct kl_ip ips[2 * KL_LOOKUP_ADDRESSES_MAX];
    bool tried[2 * KL_LOOKUP_ADDRESSES_MAX];
    size_t ips_n, at; /* `at` is the address in use. */
    bool
        hurries; /* The dial has stopped waiting for IPv6, until its other addresses have failed. */
    int error;   /* the error of ips[0], or else the first error; 0 if there is none */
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

/* ---- choosing an address; see socket_transport.h ---- */

/* Returns the last failure of one of the stream's addresses, or NULL. */
static struct kl_failed_dial *failure_of(const struct stream *s, size_t at)
{
    for (size_t i = 0; i < KL_DIALS_KEPT; i++) {
        struct kl_failed_dial *f = &s->conn->net->dials.failed[i];

        if (f->number != 0 && f->port == s->port &&
            memcmp(&f->ip, &s->ips[at], sizeof f->ip) == 0) {
            return f;
        }
    }
    return NULL;
}

/* Sets s->at to the best address that this dial has not tried. Returns false if there is none. */
static bool choose_address(struct stream *s)
{
    uint64_t oldest = UINT64_MAX;

    for (size_t i = 0; i < s->ips_n; i++) {
        const struct kl_failed_dial *f = failure_of(s, i);
        const uint64_t number = f == NULL ? 0 : f->number;

        if (!s->tried[i] && number < oldest) {
            oldest = number;
            s->at = i;
        }
    }
    return oldest != UINT64_MAX;
}

static void note_attempt(struct stream *s)
{
    struct kl_dials *dials = &s->conn->net->dials;
    struct kl_failed_dial *f = failure_of(s, s->at);

    if (f == NULL) {
        f = &dials->failed[0];
        for (size_t i = 1; i < KL_DIALS_KEPT; i++) {
            f = dials->failed[i].number < f->number ? &dials->failed[i] : f;
        }
    }
    *f = (struct kl_failed_dial){++dials->last_number, s->ips[s->at], s->port};
    s->tried[s->at] = true;
    s->conn->dial = (struct kl_dial){f->number, s->ips_n + (s->families < 2)};
}

/* Keeps the error of the preferred address, so that the message is the same for each dial. */
static void note_error(struct stream *s, int error)
{
    if (error != 0 && (s->error == 0 || s->at == 0)) {
        s->error = error;
    }
}

struct kl_dial kl_conn_last_dial(const struct kl_conn *conn)
{
    return conn->dial;
}

void kl_net_dial_worked(struct kl_net *net, struct kl_dial dial)
{
    for (size_t i = 0; i < KL_DIALS_KEPT; i++) {
        if (net->dials.failed[i].number == dial.number) {
            net->dials.failed[i].number = 0;
        }
    }
}

/* ---- dialling ---- */

/* Makes the stream wait for the addresses of its next family. Returns false if that fails. */
static bool look_up(struct stream *s)
{
    struct kl_net *net = s->conn->net;
    const bool v6 = s->families != 0;
    struct query *query;

    for (struct kl_link *node = net->lookups.next; node != &net->lookups; node = node->next) {
        query = (struct query *)(void *)node;
        if (kl_lookup_is_for(query->lookup, s->host, v6)) {
            kl_link_add(&query->waiting, &s->waiting);
            kl_poller_wake(net->poller); /* The lookup may have ended already. */
            return true;
        }
    }
    query = kl_calloc(1, sizeof *query);
    if (query == NULL || (query->lookup = kl_lookup_start(net->poller, s->host, v6)) == NULL) {
        kl_free(query);
        return false;
    }
    query->started_ms = kl_net_now_ms();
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
    while (choose_address(s)) {
        int error;

        if (s->families < 2 && !s->hurries && failure_of(s, s->at) != NULL && look_up(s)) {
            return;
        }
        note_attempt(s);
        error = kl_socket_connect(conn->net->poller, &s->ips[s->at], s->port,
                                  (struct kl_socket_done){on_connected, s}, &s->socket);
        if (error == 0) {
            return;
        }
        note_error(s, error);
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
        note_error(s, error);
        dial_next_locked(s);
    }
    kl_conn_unlock(s->conn);
}

/* Continues the dials that have waited long enough for a lookup, with its result if there is one.
 * Returns true if the lookup is no longer needed. */
static bool answer(struct query *query)
{
    const uint64_t age_ms = kl_net_now_ms() - query->started_ms;
    const bool wanted = !kl_link_empty(&query->waiting);

    kl_fork_block();
    query->done = query->done || kl_lookup_result(query->lookup, &query->found);
    for (struct kl_link *node = query->waiting.next, *next; node != &query->waiting; node = next) {
        struct stream *s =
            (struct stream *)(void *)((char *)node - offsetof(struct stream, waiting));

        next = node->next;
        if (query->done) {
            memcpy(s->ips + s->ips_n, query->found.ips, query->found.n * sizeof s->ips[0]);
            s->ips_n += query->found.n;
            s->families++;
        } else if (age_ms >= PATIENCE_MS && choose_address(s)) {
            s->hurries = true;
        } else {
            continue;
        }
        kl_link_remove(node);
        complete(s, BEGIN_DIAL, 0, 0);
    }
    kl_fork_unblock();
    return query->done && (wanted || query->found.n == 0 || age_ms >= KEEP_MS);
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
    if (kl_ip_parse(kl_bytes_str(host), &s->ips[0]) == KL_OK) {
        s->ips_n = 1;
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
