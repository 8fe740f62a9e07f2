/*
 * The input path, from the socket to on_frames. One read returns up to 64 KiB of ciphertext, which
 * TLS decrypts straight into the input buffer. Frames are parsed in place, delivered in one call
 * and then wiped. An incomplete frame at the end stays in the buffer and is moved to the front only
 * when space runs out.
 */
#include "common/net/conn.h"

#include "common/alloc.h"
#include "common/net/pause.h"

#include <openssl/err.h>

/* ---- reading ---- */

void kl_conn_read_locked(struct kl_conn *conn)
{
    bool held =
        (conn->throttled || conn->pauses != 0) && !conn->draining && conn->state != KL_CONN_DYING;

    if (conn->reading || conn->pumping || held || conn->state == KL_CONN_CONNECTING ||
        conn->state == KL_CONN_CLOSED) {
        return;
    }
    if (conn->raw_len == conn->raw_cap && conn->raw_cap < KL_NET_READ_MAX) {
        /* The last read filled the buffer, so use a larger one. */
        uint8_t *p = kl_malloc(KL_NET_READ_MAX);

        if (p != NULL) {
            kl_free(conn->raw);
            conn->raw = p;
            conn->raw_cap = KL_NET_READ_MAX;
        }
    }
    if (!conn->awaits_proxy_header) { /* The start of a header stays in the buffer. */
        conn->raw_pos = conn->raw_len = 0;
    }
    conn->reading = true;
    conn->transport->recv(conn, conn->raw + conn->raw_len, conn->raw_cap - conn->raw_len);
}

void kl_conn_pause(struct kl_conn *conn)
{
    kl_conn_lock(conn);
    conn->pauses++;
    kl_conn_unlock(conn);
}

void kl_conn_resume(struct kl_conn *conn)
{
    kl_conn_lock(conn);
    conn->pauses--;
    kl_conn_read_locked(conn);
    kl_conn_unlock(conn);
}

void kl_conn_hear_again_locked(struct kl_conn *conn)
{
    if (conn->frame_ms != 0) {
        conn->frame_ms = kl_net_now_ms();
    }
    kl_conn_read_locked(conn);
}

/* ---- TLS ---- */

static void fail_tls(struct kl_conn *conn)
{
    const bool plain =
        conn->plain_answer != NULL && ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_HTTP_REQUEST;
    const char *text;
    enum kl_status st = kl_tls_failure(conn, &text);

    if (plain) { /* TLS has no alert for plain HTTP, so answer in plain HTTP. */
        (void)BIO_write(SSL_get_wbio(conn->ssl), conn->plain_answer,
                        (int)strlen(conn->plain_answer));
    }
    /* Cork the connection, so that only the TLS alert that explains the failure is sent. */
    conn->corks++;
    kl_conn_flush_locked(conn);
    conn->corks--;
    kl_conn_die_locked(conn, st, text);
}

/* Continues the TLS handshake. Returns true once it is complete, with the node id of the peer's
 * certificate in *node. */
static bool handshake(struct kl_conn *conn, uint64_t *node)
{
    int rc;

    ERR_clear_error();
    rc = SSL_do_handshake(conn->ssl);
    if (rc != 1) {
        if (SSL_get_error(conn->ssl, rc) != SSL_ERROR_WANT_READ) {
            fail_tls(conn);
        }
        return false;
    }
    *node = conn->cluster[0] == 0 ? 0 : kl_tls_peer_node(conn->ssl, conn->cluster);
    if (conn->expect_node != 0 && *node != conn->expect_node) {
        kl_conn_fail_locked(conn, KL_UNAUTHENTICATED,
                            *node == 0
                                ? "the certificate does not identify a node of this cluster"
                                : "the certificate identifies a different node than expected");
        return false;
    }
    conn->state = KL_CONN_OPEN;
    conn->unauthenticated_ms = conn->active_ms;
    if (*node != 0) {
        kl_conn_known_locked(conn);
    }
    return true;
}

/* Makes room for one whole TLS record at the end of the input buffer. Returns false if memory runs
 * out. */
static bool make_room(struct kl_conn *conn)
{
    size_t rest = conn->in_len - conn->in_pos;
    size_t cap = conn->in_cap;
    uint8_t *p;

    if (conn->in_cap - conn->in_len >= KL_NET_RECORD_LEN) {
        return true;
    }
    if (rest + KL_NET_RECORD_LEN <= cap) {
        memmove(conn->in, conn->in + conn->in_pos, rest);
        kl_wipe(conn->in + rest, conn->in_len - rest);
        conn->in_pos = 0;
        conn->in_len = rest;
        return true;
    }
    if (cap == 0) {
        cap = conn->raw_cap;
    }
    while (cap < rest + KL_NET_RECORD_LEN) {
        /* The buffer grows with the bytes received, never with the length that a frame header
         * claims. */
        cap *= 2;
    }
    p = kl_malloc(cap);
    if (p == NULL) {
        return false;
    }
    if (rest != 0) {
        memcpy(p, conn->in + conn->in_pos, rest);
    }
    kl_wipe(conn->in, conn->in_len);
    kl_free(conn->in);
    conn->in = p;
    conn->in_cap = cap;
    conn->in_pos = 0;
    conn->in_len = rest;
    return true;
}

static void decrypt(struct kl_conn *conn)
{
    if (ERR_peek_error() != 0) { /* Clearing costs much more than looking. */
        ERR_clear_error();
    }
    if (!atomic_load_explicit(&conn->unauthenticated, memory_order_relaxed)) {
        /* OpenSSL would allocate and wipe 16 KiB for each record. It keeps its buffers until the
         * connection is idle, and still wipes the plaintext that it hands over. */
        (void)SSL_clear_mode(conn->ssl, SSL_MODE_RELEASE_BUFFERS);
    }
    while (conn->raw_pos != conn->raw_len || SSL_has_pending(conn->ssl) == 1) {
        int rc;

        if (!make_room(conn)) {
            kl_conn_fail_locked(conn, KL_NO_MEMORY, "out of memory");
            return;
        }
        rc = SSL_read(conn->ssl, conn->in + conn->in_len, (int)(conn->in_cap - conn->in_len));
        if (rc > 0) {
            conn->in_len += (size_t)rc;
            kl_tls_count_locked(conn, (size_t)rc);
            continue;
        }
        switch (SSL_get_error(conn->ssl, rc)) {
        case SSL_ERROR_WANT_READ:
            return;
        case SSL_ERROR_ZERO_RETURN:
            if (conn->on_input_end != NULL) {
                conn->input_ended = true;
                return;
            }
            kl_conn_fail_locked(conn, KL_CLOSED,
                                conn->draining ? "the connection was closed by this side"
                                               : "the connection was closed by the other side");
            return;
        default:
            fail_tls(conn);
            return;
        }
    }
}

/* ---- frames ---- */

static void forget_input(struct kl_conn *conn, size_t from)
{
    kl_wipe(conn->in + from, conn->in_pos - from);
    if (conn->in_pos == conn->in_len) {
        conn->in_pos = conn->in_len = 0;
        if (conn->in_cap > KL_NET_INPUT_KEEP) {
            kl_free(conn->in);
            conn->in = NULL;
            conn->in_cap = 0;
        }
    }
}

/* Passes the complete frames in the input buffer to the handler, without holding the lock. Frames
 * that precede a malformed one are still delivered. */
static enum kl_status deliver(struct kl_conn *conn)
{
    struct kl_frame frames[KL_NET_FRAMES_PER_CALL];
    enum kl_status st;
    size_t n;

    do {
        size_t from = conn->in_pos;

        st = KL_OK;
        for (n = 0; n < KL_NET_FRAMES_PER_CALL; n++) {
            size_t used;

            st = kl_frame_parse(kl_bytes_of(conn->in + conn->in_pos, conn->in_len - conn->in_pos),
                                &frames[n], &used);
            if (st != KL_OK) {
                break;
            }
            conn->in_pos += used;
            conn->frames++;
            conn->full_frames +=
                frames[n].body.len == KL_FRAME_BODY_MAX && (frames[n].flags & KL_FRAME_MORE) != 0;
        }
        if (n != 0 && !atomic_load(&conn->deaf)) {
            conn->handler->on_frames(conn->user, conn, frames, n);
        }
        forget_input(conn, from);
    } while (n == KL_NET_FRAMES_PER_CALL);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Passes the input buffer to on_bytes, for protocols without frames. net.h describes how the frame
 * deadline applies to them. */
static void deliver_bytes(struct kl_conn *conn)
{
    const size_t from = conn->in_pos;
    const struct kl_bytes in = {conn->in + from, conn->in_len - from};
    size_t part = 0;

    conn->in_pos = conn->in_len;
    if (!atomic_load(&conn->deaf)) {
        part = conn->on_bytes(conn->user, conn, in);
    }
    /* The previous message has ended, so the deadline restarts. */
    if (part != conn->part + in.len) {
        conn->part_timed = 0;
        conn->frames++;
    } else if (part - conn->part_timed >= KL_FRAME_BODY_MAX) {
        conn->part_timed = part;
        conn->frames++;
        conn->full_frames++;
    }
    conn->part = part;
    forget_input(conn, from);
}

/* Updates the frame and authentication deadlines after input has been delivered. */
static void note_frames(struct kl_conn *conn)
{
    if (conn->in_pos == conn->in_len && conn->part == 0) {
        conn->frame_ms = 0;
    } else if (conn->frame_ms == 0 || conn->frames != 0) {
        conn->frame_ms = conn->active_ms;
    }
    if (conn->full_frames != 0) {
        conn->unauthenticated_ms = conn->active_ms;
    }
    conn->in_seen = conn->in_cap;
    kl_conn_count_locked(conn);
}

/* Processes the bytes of one read: handshake, decryption and delivery. The caller holds the lock,
 * which is released during the callbacks. */
static void pump(struct kl_conn *conn)
{
    bool opened = false;
    uint64_t node = 0;
    enum kl_status st = KL_OK;

    if (conn->awaits_proxy_header && !kl_conn_take_proxy_header_locked(conn)) {
        return;
    }
    if (conn->state == KL_CONN_HANDSHAKE) {
        opened = handshake(conn, &node);
    }
    kl_conn_check_trust_locked(conn);
    opened = opened && conn->state == KL_CONN_OPEN;
    if (conn->state == KL_CONN_OPEN) {
        decrypt(conn);
    }
    /* Send any handshake messages or key updates that TLS has produced. */
    kl_conn_flush_locked(conn);
    if (!opened && conn->in_pos == conn->in_len) {
        return;
    }
    conn->pumping = true;
    conn->corks++;
    conn->frames = conn->full_frames = 0;
    conn->in_seen = conn->in_cap;
    kl_conn_count_locked(conn);
    kl_conn_unlock(conn);
    if (opened && conn->handler->on_open != NULL) {
        conn->handler->on_open(conn->user, conn, node);
    }
    if (conn->in_pos != conn->in_len && conn->on_bytes != NULL) {
        deliver_bytes(conn);
    } else if (conn->in_pos != conn->in_len) {
        st = deliver(conn);
    }
    kl_conn_lock(conn);
    conn->corks--;
    conn->pumping = false;
    note_frames(conn);
    if (st != KL_OK) {
        kl_conn_fail_locked(conn, st,
                            st == KL_TOO_LARGE ? "a received frame exceeds the size limit"
                                               : "the received data is not a valid kluis frame");
    }
    kl_conn_flush_locked(conn);
}

uint64_t kl_conn_silent_ms(const struct kl_conn *conn)
{
    const uint64_t heard_ms = atomic_load_explicit(&conn->heard_ms, memory_order_relaxed);
    const uint64_t now_ms = kl_net_now_ms();

    return now_ms > heard_ms ? now_ms - heard_ms : 0;
}

/*
 * Reports the end of the input to the handler, without holding the lock.
 *
 * A client that has left looks like one that only waits for its response, until it answers some
 * output with a reset. A key update is output that the client's application does not see. TLS 1.2
 * has none, so there the reset comes only after the next response.
 */
static void end_input(struct kl_conn *conn)
{
    conn->pumping = true;
    kl_conn_unlock(conn);
    conn->on_input_end(conn->user, conn);
    kl_conn_lock(conn);
    conn->pumping = false;
    if (conn->state == KL_CONN_OPEN && !conn->draining) {
        if (SSL_key_update(conn->ssl, SSL_KEY_UPDATE_NOT_REQUESTED) == 1) {
            (void)SSL_do_handshake(conn->ssl);
        }
        ERR_clear_error();
    }
    kl_conn_flush_locked(conn);
}

static void read_failed(struct kl_conn *conn, const char *error)
{
    if (conn->on_input_end != NULL && conn->state == KL_CONN_OPEN && !conn->stream_ended) {
        /* The next read fails as soon as the client cannot receive either (socket.h). */
        conn->input_ended = conn->stream_ended = true;
        return;
    }
    kl_conn_fail_locked(conn, KL_CLOSED,
                        conn->draining ? "the connection was closed by this side"
                        : conn->state == KL_CONN_HANDSHAKE
                            ? "the connection was closed during the TLS handshake"
                            : error);
}

static void read_succeeded(struct kl_conn *conn, size_t count)
{
    conn->raw_len += count;
    conn->heard = true;
    conn->active_ms = kl_net_now_ms();
    atomic_store_explicit(&conn->heard_ms, conn->active_ms, memory_order_relaxed);
    if (conn->state != KL_CONN_DYING && !conn->input_ended) {
        pump(conn);
    }
}

void kl_conn_on_read(struct kl_conn *conn, const char *error, size_t count)
{
    bool had_ended;

    kl_conn_lock(conn);
    conn->reading = false;
    if (conn->state == KL_CONN_CLOSED) {
        goto out;
    }
    had_ended = conn->input_ended;
    if (error != NULL) {
        read_failed(conn, error);
    } else {
        read_succeeded(conn, count);
    }
    if (conn->input_ended && !had_ended && conn->state == KL_CONN_OPEN) {
        end_input(conn);
    }
    if (conn->throttles && atomic_load(&conn->queued) > kl_conn_soft(conn)) {
        conn->throttled = true; /* kl_conn_on_write() resumes reading once the queue has shrunk. */
    }
    kl_conn_read_locked(conn);
out:
    kl_conn_unlock(conn);
}
