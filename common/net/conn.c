/*
 * The lifecycle of a connection: creation, dialling, the start of TLS, deadlines and closing.
 *
 *   CONNECTING -> HANDSHAKE -> OPEN -> (DYING ->) CLOSED
 *
 * Closing only marks the connection, shuts its stream down and queues it for the service thread.
 * That thread waits for running callbacks, frees the connection's resources and calls on_close. The
 * struct itself is freed with its last reference.
 */
#include "common/net/conn.h"

#include "common/alloc.h"

#include <assert.h>
#include <openssl/err.h>
#include <stdio.h>

static void free_conn(struct kl_conn *conn)
{
    (void)pthread_mutex_destroy(&conn->lock);
    kl_free(conn);
}

static enum kl_status make_parts(struct kl_conn *conn, struct kl_tls *tls)
{
    BIO *bio;

    conn->raw = kl_malloc(KL_NET_READ_MIN);
    conn->raw_cap = KL_NET_READ_MIN;
    if (conn->raw == NULL || conn->transport->attach(conn) != KL_OK) {
        return KL_NO_MEMORY;
    }
    conn->ssl = kl_tls_ssl(tls, &conn->tls_version);
    bio = BIO_new(conn->net->bio);
    if (conn->ssl == NULL || bio == NULL) {
        BIO_free(bio);
        ERR_clear_error();
        return KL_NO_MEMORY;
    }
    BIO_set_data(bio, conn);
    /* The SSL object takes over the BIO for both reading and writing. */
    SSL_set_bio(conn->ssl, bio, bio);
    if (conn->accepted) {
        SSL_set_accept_state(conn->ssl);
    } else {
        SSL_set_connect_state(conn->ssl);
    }
    return KL_OK;
}

enum kl_status kl_conn_new(struct kl_net *net, struct kl_tls *tls,
                           const struct kl_conn_options *options, bool accepted,
                           struct kl_conn **out)
{
    struct kl_conn *conn;
    enum kl_status st;

    if (options->cluster != NULL && strlen(options->cluster) > KL_LOCATION_MAX) {
        return KL_INVALID_ARGUMENT;
    }
    conn = kl_calloc(1, sizeof *conn);
    if (conn == NULL) {
        return KL_NO_MEMORY;
    }
    kl_link_init(&conn->wheel);
    atomic_init(&conn->refs, 1);
    conn->net = net;
    conn->transport = net->transport;
    conn->tls = tls;
    kl_tls_retain(tls);
    conn->handler = options->handler;
    conn->on_bytes = options->on_bytes;
    conn->on_input_end = options->on_input_end;
    conn->plain_answer = options->plain_answer;
    conn->user = options->user;
    conn->expect_node = options->expect_node;
    conn->out_max = options->out_max == 0 ? KL_CONN_OUT_MAX : options->out_max;
    conn->idle_ms = options->idle_timeout_ms;
    conn->born_ms = kl_net_now_ms();
    conn->accepted = accepted;
    /* Only connections from clients are throttled. If both ends stopped reading while they had much
     * to send, they would deadlock. Peers are trusted, and their heartbeats must be read even while
     * a long reply is queued. */
    conn->throttles = accepted && kl_tls_serves_clients(tls);
    if (options->cluster != NULL) {
        (void)snprintf(conn->cluster, sizeof conn->cluster, "%s", options->cluster);
    }
    (void)pthread_mutex_init(&conn->lock, NULL);
    conn->started_ms = conn->active_ms = conn->progress_ms = kl_net_now_ms();
    kl_fork_block();
    st = make_parts(conn, tls);
    if (st == KL_OK && options->expect_host != NULL && !accepted) {
        st = kl_tls_expect_host(conn->ssl, options->expect_host);
    }
    kl_fork_unblock();
    if (st != KL_OK) {
        kl_conn_finish(conn, false);
        return st;
    }
    *out = conn;
    return KL_OK;
}

/* ---- dialling ---- */

enum kl_status kl_conn_dial(struct kl_net *net, struct kl_tls *tls, const char *address,
                            const struct kl_conn_options *options, struct kl_conn **out)
{
    char host[KL_NET_HOST_MAX + 1];
    uint16_t port;
    struct kl_conn *conn = NULL;
    enum kl_status st;

    if (kl_address_split(address, host, &port) != KL_OK || port == 0) {
        return KL_INVALID_ARGUMENT;
    }
    st = kl_conn_new(net, tls, options, false, &conn);
    if (st != KL_OK) {
        return st;
    }
    (void)snprintf(conn->remote, sizeof conn->remote, "%s", address);
    st = conn->transport->set_address(conn, host, port);
    /* Take the caller's reference first, because the connection can close as soon as it is in the
     * set. */
    kl_conn_retain(conn);
    if (st == KL_OK) {
        st = kl_net_add(net, conn);
    }
    if (st != KL_OK) {
        kl_conn_finish(conn, false);
        kl_conn_release(conn);
        return st;
    }
    *out = conn;
    kl_conn_lock(conn);
    if (conn->state == KL_CONN_CONNECTING) { /* The set may already have closed the connection. */
        conn->transport->dial(conn);
    }
    kl_conn_unlock(conn);
    return KL_OK;
}

void kl_conn_start_tls_locked(struct kl_conn *conn)
{
    conn->state = KL_CONN_HANDSHAKE;
    conn->started_ms = kl_net_now_ms();
    if (!conn->accepted) {
        ERR_clear_error();
        /* This only sends the ClientHello; the handshake cannot finish before the server
         * answers. */
        (void)SSL_do_handshake(conn->ssl);
        kl_conn_flush_locked(conn);
    }
    kl_conn_read_locked(conn);
}

/* ---- closing ---- */

void kl_conn_fail_locked(struct kl_conn *conn, enum kl_status status, const char *reason)
{
    if (conn->state == KL_CONN_CLOSED) {
        return;
    }
    if (conn->state != KL_CONN_DYING) { /* A dying connection already has its status and reason. */
        conn->status = status;
        (void)snprintf(conn->reason, sizeof conn->reason, "%s", reason);
    }
    conn->state = KL_CONN_CLOSED;
    conn->transport->close(conn);
    kl_net_reap(conn->net, conn);
}

void kl_conn_die_locked(struct kl_conn *conn, enum kl_status status, const char *reason)
{
    if (!conn->writing) {
        /* No TLS alert is being sent, so close at once. */
        kl_conn_fail_locked(conn, status, reason);
    } else if (conn->state != KL_CONN_CLOSED) {
        conn->state = KL_CONN_DYING;
        conn->linger_ms = kl_net_now_ms();
        conn->status = status;
        (void)snprintf(conn->reason, sizeof conn->reason, "%s", reason);
    }
}

void kl_conn_check_trust_locked(struct kl_conn *conn)
{
    if (conn->state != KL_CONN_OPEN) {
        return;
    }
    if (!kl_tls_still_trusts_locked(conn)) {
        atomic_store(&conn->deaf, true);
        kl_conn_fail_locked(conn, KL_UNAUTHENTICATED,
                            "the CA of the other side's certificate is no longer trusted");
    } else if (!kl_conn_still_attributed_locked(conn)) {
        atomic_store(&conn->deaf, true);
        kl_conn_fail_locked(conn, KL_CLOSED, "trusted_proxies has changed for this address");
    }
}

void kl_conn_close(struct kl_conn *conn)
{
    atomic_store(&conn->deaf, true);
    kl_conn_lock(conn);
    kl_conn_fail_locked(conn, KL_CLOSED, "the connection was closed by this side");
    kl_conn_unlock(conn);
}

void kl_conn_drain(struct kl_conn *conn)
{
    atomic_store(&conn->deaf, true);
    kl_conn_lock(conn);
    if (conn->state == KL_CONN_OPEN || (conn->state != KL_CONN_CLOSED && conn->out_len != 0)) {
        if (!conn->draining) {
            conn->draining = true;
            conn->drain_ms = kl_net_now_ms();
            kl_conn_flush_locked(conn);
            kl_conn_read_locked(conn); /* Keep reading in order to notice when the peer closes. */
        }
    } else {
        kl_conn_fail_locked(conn, KL_CLOSED, "the connection was closed by this side");
    }
    kl_conn_unlock(conn);
}

void kl_conn_finish(struct kl_conn *conn, bool tell)
{
    struct kl_listener *listener = conn->listener;

    if (conn->stream != NULL && conn->transport->stop != NULL) {
        conn->transport->stop(conn);
    }
    /* Other threads may still call functions such as kl_conn_send(). */
    kl_conn_lock(conn);
    conn->state = KL_CONN_CLOSED;
    if (conn->stream != NULL) {
        conn->transport->detach(conn);
    }
    SSL_free(conn->ssl);
    kl_tls_free(conn->tls);
    conn->stream = NULL;
    conn->ssl = NULL;
    conn->tls = NULL;
    if (conn->pumping) { /* In a child process, the buffer may be in any state. */
        conn->in = NULL;
        conn->in_len = 0;
    }
    kl_free(conn->raw);
    kl_wipe(conn->in, conn->in_len);
    kl_free(conn->in);
    conn->raw = conn->in = NULL;
    conn->raw_cap = conn->in_seen = conn->kept = 0;
    kl_conn_free_out(conn);
    kl_conn_known_locked(conn); /* Stop counting the connection as unauthenticated. */
    kl_conn_unlock(conn);
    /* Release the slot before on_close, whose handler may rely on the slot being free. */
    if (listener != NULL) {
        (void)atomic_fetch_sub(&listener->conns, 1);
        kl_listener_release(listener);
    }
    if (tell && conn->handler->on_close != NULL) {
        conn->handler->on_close(conn->user, conn, conn->status, conn->reason);
    }
    kl_conn_release(conn);
}

/* ---- deadlines ---- */

static bool passed(uint64_t since_ms, uint64_t limit_ms, uint64_t now_ms, uint64_t *again)
{
    uint64_t age = now_ms > since_ms ? now_ms - since_ms : 0;

    if (age >= limit_ms) {
        return true;
    }
    *again = limit_ms - age < *again ? limit_ms - age : *again;
    return false;
}

/* Frees the buffers that an idle connection does not need. */
static void trim(struct kl_conn *conn)
{
    if (!conn->pumping && conn->in_pos == conn->in_len) {
        kl_free(conn->in); /* The content was wiped when it was consumed. */
        conn->in = NULL;
        conn->in_pos = conn->in_len = conn->in_cap = conn->in_seen = 0;
    }
    kl_tls_trim_locked(conn);
    kl_conn_trim_out_locked(conn);
}

/* Returns the reason to close an accepted connection that has not completed a frame or
 * authenticated in time, or NULL. The frame deadline is suspended while reading is throttled. The
 * authentication deadline is not, because the client causes throttling by not reading. */
static const char *check_input(struct kl_conn *conn, uint64_t now_ms, uint64_t *again)
{
    if (!conn->accepted || conn->draining) {
        return NULL;
    }
    if (conn->frame_ms != 0 && !conn->throttled &&
        passed(conn->frame_ms, conn->net->limits.frame_ms, now_ms, again)) {
        return "timed out waiting for the rest of a frame";
    }
    if (conn->known_ms != 0 && atomic_load(&conn->unauthenticated) &&
        passed(conn->unauthenticated_ms, conn->known_ms, now_ms, again)) {
        return "the client did not present a valid token in time";
    }
    return NULL;
}

static void check_open(struct kl_conn *conn, uint64_t now_ms, uint64_t *again)
{
    const char *why = check_input(conn, now_ms, again);

    if (why != NULL) {
        kl_conn_fail_locked(conn, KL_TIMEOUT, why);
    } else if (conn->writing &&
               passed(conn->progress_ms, KL_WRITE_STALL_TIMEOUT_MS, now_ms, again)) {
        kl_conn_fail_locked(conn, KL_TIMEOUT,
                            "timed out sending data because the other side is not reading");
    } else if (conn->idle_ms != 0 && passed(conn->active_ms, conn->idle_ms, now_ms, again)) {
        kl_conn_fail_locked(conn, KL_TIMEOUT, "the connection was idle for too long");
    } else if ((conn->lingering && passed(conn->linger_ms, KL_NET_LINGER_MS, now_ms, again)) ||
               (conn->draining &&
                passed(conn->drain_ms, KL_WRITE_STALL_TIMEOUT_MS, now_ms, again))) {
        kl_conn_fail_locked(conn, KL_CLOSED, "the connection was closed by this side");
    } else if (now_ms > conn->active_ms + KL_NET_CHECK_MS) {
        trim(conn);
    }
}

uint64_t kl_conn_check(struct kl_conn *conn, uint64_t now_ms)
{
    uint64_t again = KL_NET_CHECK_MS;

    kl_conn_lock(conn);
    kl_conn_check_trust_locked(conn);
    switch (conn->state) {
    case KL_CONN_CONNECTING:
        if (passed(conn->started_ms, KL_CONNECT_TIMEOUT_MS, now_ms, &again)) {
            kl_conn_fail_locked(conn, KL_TIMEOUT, "the connection attempt timed out");
        }
        break;
    case KL_CONN_HANDSHAKE:
        if (passed(conn->started_ms, KL_HANDSHAKE_TIMEOUT_MS, now_ms, &again)) {
            kl_conn_fail_locked(conn, KL_TIMEOUT, "the TLS handshake timed out");
        }
        break;
    case KL_CONN_OPEN:
        check_open(conn, now_ms, &again);
        break;
    case KL_CONN_DYING:
        if (passed(conn->linger_ms, KL_NET_LINGER_MS, now_ms, &again)) {
            kl_conn_fail_locked(conn, conn->status, "");
        }
        break;
    case KL_CONN_CLOSED:
        break;
    }
    kl_conn_unlock(conn);
    return again;
}

/* ---- references and accessors ---- */

void kl_conn_retain(struct kl_conn *conn)
{
    (void)atomic_fetch_add(&conn->refs, 1);
}

void kl_conn_release(struct kl_conn *conn)
{
    if (conn != NULL && atomic_fetch_sub(&conn->refs, 1) == 1) {
        free_conn(conn);
    }
}

bool kl_conn_was_delivering(const struct kl_conn *conn)
{
    return conn->pumping;
}

const char *kl_conn_remote(const struct kl_conn *conn)
{
    return conn->remote;
}
