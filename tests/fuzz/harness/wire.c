/* Connects a fuzz target to a listener without sockets (see wire.h). */
#include "tests/fuzz/harness/wire.h"

#include "common/alloc.h"
#include "common/net/conn.h"
#include "server/crypto/x509/ca.h"
#include "server/runtime/log.h"
#include "tests/lib/test.h"

#include <time.h>

enum {
    ROLES = KL_TLS_WEB + 1,
    CROWD_MAX = 8,
    WIRES_MAX = 2 * (CROWD_MAX + 1),
    SHORT_READS_MAX = 600, /* The HTTP server searches the whole head again after each read. */
    PATIENCE_MS = 15000,
    CERTIFICATE_DAYS = 30,
};
enum { CROWD_OLD = 1, CROWD_KNOWN = 2 };

/* The connection's lock guards the members from `recv_to` to `sent_len`, because the node's own
 * threads also answer. */
struct wire {
    struct kl_conn *conn; /* NULL if the listener has refused the connection. */
    void *recv_to, *send_from;
    size_t recv_room, send_len;
    uint8_t *sent;
    size_t sent_len, sent_cap;
    uint8_t *output; /* A copy of `sent` for wire_output(). */
    size_t output_len;
    size_t reads;
    bool cut;
};

static struct {
    unsigned from, reads, pipeline, slow_reader, hang_up, idle_s, crowd, crowd_is, budget_kib;
} option;

static struct kl_net *net;
static struct wire_node node;
static bool encrypts, starting;
static uint64_t peer_node;
static const char *ca_dir;
static struct kl_tls *contexts[ROLES];
static struct kl_listener *listeners[ROLES];
static struct wire wires[WIRES_MAX];
static size_t wires_n;

/* ---- in place of TLS ---- */

int __real_SSL_do_handshake(SSL *ssl);
int __real_SSL_read(SSL *ssl, void *to, int n);
int __real_SSL_write(SSL *ssl, const void *from, int n);
int __real_SSL_get_error(const SSL *ssl, int result);
uint64_t __real_kl_tls_peer_node(const SSL *ssl, const char *cluster);
typeof(__real_SSL_do_handshake) __wrap_SSL_do_handshake;
typeof(__real_SSL_read) __wrap_SSL_read;
typeof(__real_SSL_write) __wrap_SSL_write;
typeof(__real_SSL_get_error) __wrap_SSL_get_error;
typeof(__real_kl_tls_peer_node) __wrap_kl_tls_peer_node;

int __wrap_SSL_do_handshake(SSL *ssl)
{
    return encrypts ? __real_SSL_do_handshake(ssl) : 1;
}

int __wrap_SSL_read(SSL *ssl, void *to, int n)
{
    return encrypts ? __real_SSL_read(ssl, to, n) : BIO_read(SSL_get_rbio(ssl), to, n);
}

int __wrap_SSL_write(SSL *ssl, const void *from, int n)
{
    return encrypts ? __real_SSL_write(ssl, from, n) : BIO_write(SSL_get_wbio(ssl), from, n);
}

int __wrap_SSL_get_error(const SSL *ssl, int result)
{
    return encrypts ? __real_SSL_get_error(ssl, result) : SSL_ERROR_WANT_READ;
}

uint64_t __wrap_kl_tls_peer_node(const SSL *ssl, const char *cluster)
{
    return encrypts ? __real_kl_tls_peer_node(ssl, cluster) : peer_node;
}

void wire_peer_is(uint64_t node_id)
{
    peer_node = node_id;
}

/* ---- in place of the transport ---- */

static enum kl_status attach(struct kl_conn *conn)
{
    conn->stream = &wires[wires_n - 1];
    return KL_OK;
}

static enum kl_status refuse_to_dial(struct kl_conn *, const char *, uint16_t)
{
    MUST(!"no input may make a node dial");
    return KL_INTERNAL;
}

static void start_recv(struct kl_conn *conn, void *to, size_t room)
{
    struct wire *wire = conn->stream;

    MUST(wire->recv_to == NULL && room != 0);
    wire->recv_to = to;
    wire->recv_room = room;
}

static void start_send(struct kl_conn *conn, void *from, size_t n)
{
    struct wire *wire = conn->stream;

    MUST(wire->send_from == NULL && n != 0);
    wire->send_from = from;
    wire->send_len = n;
}

static uint8_t *resized(uint8_t *block, size_t n)
{
    uint8_t *moved = realloc(block, n);

    MUST(moved != NULL);
    return moved;
}

static void keep_sent(struct wire *wire, const void *from, size_t n)
{
    if (wire->sent_len + n > wire->sent_cap) {
        wire->sent_cap = 2 * (wire->sent_len + n);
        wire->sent = resized(wire->sent, wire->sent_cap);
    }
    memcpy(wire->sent + wire->sent_len, from, n);
    wire->sent_len += n;
}

static size_t send_now(struct kl_conn *conn, void *from, size_t n)
{
    if (option.slow_reader != 0) {
        return 0;
    }
    keep_sent(conn->stream, from, n);
    return n;
}

static void cancel(struct kl_conn *conn)
{
    struct wire *wire = conn->stream;

    wire->cut = wire->cut || !conn->lingering;
    wire->recv_to = wire->send_from = NULL;
}

static void detach(struct kl_conn *)
{
}

static const struct kl_transport transport = {
    .attach = attach,
    .set_address = refuse_to_dial,
    .recv = start_recv,
    .send = start_send,
    .send_now = send_now,
    .close = cancel,
    .detach = detach,
};

/* ---- in place of the accept loop ---- */

typeof(kl_listener_new) __wrap_kl_listener_new;
typeof(kl_listener_port) __wrap_kl_listener_port;
typeof(kl_listener_free) __wrap_kl_listener_free;

/* The limits are so low that a small crowd reaches them. */
enum kl_status __wrap_kl_listener_new(struct kl_net *, struct kl_tls *tls, const char *,
                                      const struct kl_listener_options *options,
                                      struct kl_listener **out, char *, size_t)
{
    struct kl_listener *listener = kl_calloc(1, sizeof *listener);

    MUST(listener != NULL && listeners[kl_tls_role(tls)] == NULL);
    atomic_init(&listener->refs, 1);
    listener->net = net;
    listener->tls = tls;
    kl_tls_retain(tls);
    listener->options = *options;
    listener->options.conns_max = 6;
    listener->options.unauthenticated_max = 4;
    listener->options.unauthenticated_per_host = 4;
    kl_link_add(&net->listeners, &listener->link);
    *out = listeners[kl_tls_role(tls)] = listener;
    return KL_OK;
}

uint16_t __wrap_kl_listener_port(const struct kl_listener *)
{
    return 443;
}

void __wrap_kl_listener_free(struct kl_listener *listener)
{
    if (listener != NULL) {
        listeners[kl_tls_role(listener->tls)] = NULL;
        kl_link_remove(&listener->link);
        kl_listener_release(listener);
    }
}

/* Returns a reference to the connection, or NULL if the listener has refused it. */
static struct kl_conn *accept_from(struct kl_listener *listener, struct kl_ip sender)
{
    const struct kl_listener_options *options = &listener->options;
    const bool from_client = kl_tls_serves_clients(listener->tls);
    const unsigned host = from_client && kl_net_trust_of(net, &sender) != KL_PROXY_UNTRUSTED
                              ? KL_NET_PROXY_HOST
                              : kl_address_host(&sender, net->seed);
    char remote[KL_IP_TEXT_SIZE];
    struct kl_conn *conn = NULL;

    kl_ip_format_remote(&sender, 50000, remote);
    if (kl_listener_must_wait_locked(listener) || !kl_listener_admit(listener, host)) {
        if (options->on_refused != NULL) {
            options->on_refused(options->conn.user, remote);
        }
        return NULL;
    }
    if (kl_conn_new(net, listener->tls, &options->conn, true, &conn) != KL_OK) {
        return NULL;
    }
    kl_conn_is_unauthenticated(conn, listener, host);
    memcpy(conn->remote, remote, sizeof remote);
    conn->sender = sender;
    conn->awaits_proxy_header = from_client;
    if (options->on_accept != NULL) {
        conn->user = options->on_accept(options->conn.user, conn);
        if (conn->user == NULL) {
            kl_conn_finish(conn, false);
            return NULL;
        }
    }
    kl_conn_retain(conn);
    MUST(kl_net_add(net, conn) == KL_OK);
    kl_conn_lock(conn);
    kl_conn_start_tls_locked(conn);
    kl_conn_unlock(conn);
    return conn;
}

static struct wire *open_wire(enum kl_tls_role role, unsigned from)
{
    static const uint8_t senders[][4] = {{192, 0, 2, 1}, {10, 0, 1, 1}, {10, 0, 2, 1}};
    struct wire *wire = &wires[wires_n++];

    MUST(wires_n <= WIRES_MAX && listeners[role] != NULL);
    wire->conn = accept_from(listeners[role], kl_ip_v4(senders[from % 3]));
    wire->cut = wire->conn == NULL;
    return wire;
}

struct wire *wire_connect(enum kl_tls_role role)
{
    const struct kl_caller other = {.key = 1, .name = "other"};

    net->limits = kl_net_limits;
    if (option.budget_kib != 0) {
        net->limits.bytes_max = (size_t)option.budget_kib << 10;
        net->limits.unauthenticated_bytes_max = net->limits.bytes_max;
    }
    for (unsigned i = 0; i < option.crowd && i < CROWD_MAX; i++) {
        struct kl_conn *conn = open_wire(role, 0)->conn;

        if (conn != NULL && option.crowd_is == CROWD_OLD) {
            conn->born_ms -= KL_UNAUTHENTICATED_GRACE_MS;
        } else if (conn != NULL && option.crowd_is == CROWD_KNOWN) {
            kl_conn_used_by(conn, &other);
        }
    }
    return open_wire(role, option.from);
}

/* ---- in place of the service thread ---- */

bool __real_kl_os_thread_start(pthread_t *thread, void *(*run)(void *), void *arg);
typeof(__real_kl_os_thread_start) __wrap_kl_os_thread_start;

bool __wrap_kl_os_thread_start(pthread_t *thread, void *(*run)(void *), void *arg)
{
    return starting || __real_kl_os_thread_start(thread, run, arg);
}

/* Enforces the limits and finishes one closed connection. Returns false if there is none. */
static bool service(void)
{
    struct kl_conn *conn;

    (void)pthread_mutex_lock(&net->lock);
    if (net->reap == NULL && atomic_load(&net->shortage)) {
        kl_net_relieve_locked(net, kl_net_now_ms());
    }
    if (net->reap == NULL && atomic_load(&net->crowded)) {
        kl_net_share_slots_locked(net);
    }
    conn = net->reap;
    if (conn != NULL) {
        net->reap = conn->reap_next;
        net->reap_tail = net->reap == NULL ? &net->reap : net->reap_tail;
        kl_link_remove(&conn->wheel);
        net->conns--;
    }
    (void)pthread_mutex_unlock(&net->lock);
    if (conn != NULL) {
        kl_conn_finish(conn, true);
    }
    return conn != NULL;
}

/* ---- the client ---- */

/* Completes the node's write, or half of it for a slow reader. Returns false if there is none. */
static bool take_write(struct wire *wire)
{
    size_t n = 0;

    if (wire->conn == NULL) {
        return false;
    }
    kl_conn_lock(wire->conn);
    if (wire->send_from != NULL) {
        n = option.slow_reader != 0 && wire->send_len > 100 ? wire->send_len / 2 : wire->send_len;
        keep_sent(wire, wire->send_from, n);
        wire->send_from = NULL;
    }
    kl_conn_unlock(wire->conn);
    if (n != 0) {
        kl_conn_on_write(wire->conn, NULL, n);
    }
    return n != 0;
}

static void run(bool client_reads)
{
    bool progress = true;

    while (progress) {
        progress = service() || (node.run != NULL && node.run());
        for (size_t i = 0; client_reads && i < wires_n; i++) {
            progress = take_write(&wires[i]) || progress;
        }
    }
}

void wire_run(void)
{
    run(true);
}

void wire_await(bool (*done)(void *arg), void *arg)
{
    const uint64_t began_ms = kl_net_now_ms();

    for (wire_run(); !done(arg); wire_run()) {
        MUST(kl_net_now_ms() - began_ms < PATIENCE_MS);
        if (node.wait != NULL) {
            node.wait();
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = 500000}, NULL);
    }
}

bool wire_is_closed(void *arg)
{
    const struct wire *wire = arg;
    bool closed;

    if (wire->conn == NULL) {
        return true;
    }
    kl_conn_lock(wire->conn);
    closed = wire->conn->state == KL_CONN_CLOSED || wire->conn->lingering ||
             (wire->conn->state == KL_CONN_DYING && !wire->conn->writing);
    kl_conn_unlock(wire->conn);
    return closed;
}

static bool takes_input(void *arg)
{
    struct wire *wire = arg;
    bool reads;

    if (wire_is_closed(wire)) {
        return true;
    }
    kl_conn_lock(wire->conn);
    reads = wire->recv_to != NULL;
    kl_conn_unlock(wire->conn);
    return reads;
}

/* Completes the node's next read with some of the bytes, or with `error`. Returns the number of
 * bytes, which is 0 if the connection is closed. */
static size_t complete_read(struct wire *wire, struct kl_bytes bytes, const char *error)
{
    size_t n = bytes.len;
    void *to;

    if (!takes_input(wire)) {
        wire_await(takes_input, wire);
    }
    if (wire->conn == NULL) {
        return 0;
    }
    kl_conn_lock(wire->conn);
    to = wire->recv_to;
    wire->recv_to = NULL;
    n = n < wire->recv_room ? n : wire->recv_room;
    kl_conn_unlock(wire->conn);
    if (to == NULL) {
        return 0;
    }
    if (n != 0) {
        memcpy(to, bytes.ptr, n);
    }
    kl_conn_on_read(wire->conn, error, n);
    return n;
}

void wire_send(struct wire *wire, struct kl_bytes bytes)
{
    while (bytes.len != 0 && !wire_is_closed(wire)) {
        const bool is_short =
            option.reads != 0 && option.reads < bytes.len && wire->reads++ < SHORT_READS_MAX;
        const size_t n =
            complete_read(wire, kl_bytes_of(bytes.ptr, is_short ? option.reads : bytes.len), NULL);

        bytes = kl_bytes_of(bytes.ptr + n, bytes.len - n);
        if (option.pipeline == 0) {
            run(option.slow_reader == 0);
        }
    }
}

void wire_half_close(struct wire *wire)
{
    (void)complete_read(wire, kl_bytes_of(NULL, 0), "the other side has closed");
}

static void reset(struct wire *wire)
{
    if (wire->conn != NULL) {
        kl_conn_on_write(wire->conn, "the other side has reset the connection", 0);
    }
}

void wire_sent_all(struct wire *wire)
{
    if (wire->conn != NULL && option.idle_s != 0) {
        (void)kl_conn_check(wire->conn, kl_net_now_ms() + option.idle_s * UINT64_C(1000));
    }
    if (option.hang_up != 0) {
        reset(wire);
    }
}

bool wire_was_cut(struct wire *wire)
{
    return wire->cut;
}

struct kl_bytes wire_output(struct wire *wire)
{
    if (wire->conn == NULL) {
        return kl_bytes_str("");
    }
    kl_conn_lock(wire->conn);
    if (wire->output_len != wire->sent_len) {
        wire->output = resized(wire->output, wire->sent_len);
        memcpy(wire->output + wire->output_len, wire->sent + wire->output_len,
               wire->sent_len - wire->output_len);
        wire->output_len = wire->sent_len;
    }
    kl_conn_unlock(wire->conn);
    return wire->output == NULL ? kl_bytes_str("") : kl_bytes_of(wire->output, wire->output_len);
}

/* Returns true if the node holds no reference to any connection. */
static bool all_released(void *)
{
    for (size_t i = 0; i < wires_n; i++) {
        if (wires[i].conn != NULL && atomic_load(&wires[i].conn->refs) != 1) {
            return false;
        }
    }
    return true;
}

void wire_end(void)
{
    for (size_t i = 0; i < wires_n; i++) {
        reset(&wires[i]);
    }
    wire_await(all_released, NULL);
    for (size_t i = 0; i < wires_n; i++) {
        kl_conn_release(wires[i].conn);
        free(wires[i].sent);
        free(wires[i].output);
        wires[i] = (struct wire){.conn = NULL};
    }
    wires_n = 0;
    MUST(atomic_load(&net->bytes) == 0 && atomic_load(&net->unauthenticated_bytes) == 0);
    for (size_t i = 0; i < ROLES; i++) {
        MUST(listeners[i] == NULL || (atomic_load(&listeners[i]->conns) == 0 &&
                                      atomic_load(&listeners[i]->unauthenticated_n) == 0));
    }
}

/* ---- starting ---- */

const char *wire_ca_dir(void)
{
    return ca_dir;
}

struct kl_tls *wire_tls(enum kl_tls_role role)
{
    char ca[300], certificate[300], key[300], err[256];
    const struct kl_tls_files files = {.ca_file = ca, .cert_file = certificate, .key_file = key};

    if (contexts[role] == NULL) {
        (void)snprintf(ca, sizeof ca, "%s/ca.crt", ca_dir);
        (void)snprintf(certificate, sizeof certificate, "%s/node.crt", ca_dir);
        (void)snprintf(key, sizeof key, "%s/node.key", ca_dir);
        MUST(kl_tls_new(role, &files, &contexts[role], err, sizeof err) == KL_OK);
    }
    return contexts[role];
}

static void log_proxy_warning(const char *remote, const char *problem)
{
    kl_log(KL_LOG_WARN, "net", "%s from=%s", problem, remote);
}

/* Log lines contain parts of the input, so they are formatted and then discarded. */
static void discard_log(void)
{
    const struct kl_log_options nowhere = {.to = KL_LOG_TO_FILE, .path = "/dev/null"};
    struct kl_log_sink *sink = NULL;
    char err[256];

    MUST(kl_log_sink_new(nowhere, &sink, err, sizeof err) == KL_OK);
    kl_log_sink_take(sink);
}

struct kl_net *wire_start(struct wire_node with_node, bool with_encryption)
{
    struct kl_proxies proxies;
    char err[256];

    node = with_node;
    encrypts = with_encryption;
    discard_log();
    ca_dir = test_dir();
    MUST(kl_ca_create(ca_dir, WIRE_CLUSTER, CERTIFICATE_DAYS, err, sizeof err) == KL_OK);
    MUST(kl_ca_issue(ca_dir, "node", WIRE_CLUSTER, 1, "localhost", CERTIFICATE_DAYS, err,
                     sizeof err) == KL_OK);
    starting = true;
    MUST(kl_net_start(&transport, &net) == KL_OK);
    starting = false;
    net->seed = 1;
    MUST(kl_proxies_parse("10.0.1.0/24 proxy-protocol, 10.0.2.0/24 x-forwarded-for, "
                          "fd00::/64 x-forwarded-for",
                          &proxies, err, sizeof err) == KL_OK);
    kl_net_trust(net, &proxies, log_proxy_warning);

    script_option("from", &option.from);
    script_option("reads", &option.reads);
    script_option("pipeline", &option.pipeline);
    script_option("slow-reader", &option.slow_reader);
    script_option("hang-up", &option.hang_up);
    script_option("idle", &option.idle_s);
    script_option("crowd", &option.crowd);
    script_option("crowd-is", &option.crowd_is);
    script_option("budget", &option.budget_kib);
    return net;
}
