/*
 * The output path, from kl_conn_send() to the socket. Messages are copied as frames into a list of
 * blocks. If no write is in progress, the sender's own thread encrypts and writes a batch at once.
 * During a write, or while the connection is corked, messages accumulate and are then sent
 * together. Plaintext is wiped as soon as it is encrypted.
 */
#include "common/net/conn.h"

#include "common/alloc.h"

#include <assert.h>
#include <openssl/err.h>

static void count_queued(struct kl_conn *conn)
{
    atomic_store_explicit(&conn->queued,
                          conn->out_len + conn->enc.len + conn->wire.len - conn->wire.pos,
                          memory_order_relaxed);
    kl_conn_count_locked(conn);
}

/* ---- blocks ---- */

static void free_chunks(struct kl_conn *conn, struct kl_chunk *chunk)
{
    while (chunk != NULL) {
        struct kl_chunk *next = chunk->next;

        kl_wipe(chunk->data + chunk->pos, chunk->len - chunk->pos);
        kl_free(chunk);
        conn->chunks--;
        chunk = next;
    }
}

static struct kl_chunk *take_chunk(struct kl_conn *conn)
{
    struct kl_chunk *chunk = conn->spare;

    if (chunk != NULL) {
        conn->spare = NULL;
    } else {
        chunk = kl_malloc(sizeof *chunk);
        conn->chunks += chunk != NULL;
    }
    if (chunk != NULL) {
        chunk->next = NULL;
        chunk->pos = chunk->len = 0;
    }
    return chunk;
}

static void drop_head(struct kl_conn *conn)
{
    struct kl_chunk *chunk = conn->out_head;

    conn->out_head = chunk->next;
    if (conn->out_head == NULL) {
        conn->out_tail = NULL;
    }
    if (conn->spare == NULL) {
        conn->spare = chunk;
    } else {
        kl_free(chunk);
        conn->chunks--;
    }
}

/* Appends blocks until n more bytes fit. On failure the list is unchanged. */
static enum kl_status make_room(struct kl_conn *conn, size_t n)
{
    struct kl_chunk *tail = conn->out_tail;
    size_t have = tail == NULL ? 0 : KL_NET_CHUNK_LEN - tail->len;
    struct kl_chunk *first = NULL;
    struct kl_chunk **end = &first;

    while (have < n) {
        *end = take_chunk(conn);
        if (*end == NULL) {
            free_chunks(conn, first);
            return KL_NO_MEMORY;
        }
        end = &(*end)->next;
        have += KL_NET_CHUNK_LEN;
    }
    if (first != NULL && tail == NULL) {
        conn->out_head = conn->out_tail = first;
    } else if (first != NULL) {
        tail->next = first;
    }
    return KL_OK;
}

/* Copies n bytes into the blocks that make_room() has prepared, starting at out_tail. */
static void put(struct kl_conn *conn, const uint8_t *p, size_t n)
{
    conn->out_len += n;
    while (n != 0) {
        struct kl_chunk *tail = conn->out_tail;
        size_t room = KL_NET_CHUNK_LEN - tail->len;
        size_t part = n < room ? n : room;

        memcpy(tail->data + tail->len, p, part);
        tail->len += part;
        p += part;
        n -= part;
        if (tail->len == KL_NET_CHUNK_LEN && tail->next != NULL) {
            conn->out_tail = tail->next;
        }
    }
}

/* ---- encrypting and writing ---- */

static bool encrypt(struct kl_conn *conn)
{
    size_t budget = KL_NET_WRITE_BATCH;

    if (ERR_peek_error() != 0) { /* Clearing costs much more than looking. */
        ERR_clear_error();
    }
    while (conn->out_len != 0 && budget != 0) {
        struct kl_chunk *chunk = conn->out_head;
        size_t n = chunk->len - chunk->pos;
        int rc;

        n = n < KL_NET_RECORD_LEN ? n : KL_NET_RECORD_LEN;
        n = n < budget ? n : budget;
        rc = SSL_write(conn->ssl, chunk->data + chunk->pos, (int)n);
        if (rc <= 0) {
            ERR_clear_error();
            kl_conn_fail_locked(conn, KL_NO_MEMORY, "the outgoing data could not be encrypted");
            return false;
        }
        kl_wipe(chunk->data + chunk->pos, (size_t)rc);
        chunk->pos += (size_t)rc;
        conn->out_len -= (size_t)rc;
        kl_tls_count_locked(conn, (size_t)rc);
        budget -= (size_t)rc;
        if (chunk->pos == chunk->len) {
            drop_head(conn);
        }
    }
    return true;
}

static void write_wire(struct kl_conn *conn)
{
    conn->writing = true;
    conn->transport->send(conn, conn->wire.ptr + conn->wire.pos, conn->wire.len - conn->wire.pos);
}

/* Tries to write synchronously and returns true if everything was written. The kernel usually
 * accepts a write at once, and this saves waking a thread for the callback. After an error,
 * write_wire() meets it again and reports it. */
static bool write_at_once(struct kl_conn *conn)
{
    conn->wire.pos = conn->transport->send_now(conn, conn->wire.ptr, conn->wire.len);
    if (conn->wire.pos < conn->wire.len) {
        return false;
    }
    conn->wire.pos = conn->wire.len = 0;
    conn->active_ms = conn->progress_ms;
    return true;
}

/* Returns true if kl_conn_on_write() would have no work, so that the write can be synchronous. A
 * sender that keeps sending without receiving uses the callback instead, because its messages are
 * then batched. */
static bool nothing_follows(const struct kl_conn *conn)
{
    return conn->state == KL_CONN_OPEN && conn->corks == 0 && conn->out_len == 0 &&
           !conn->draining && !conn->throttled && conn->heard;
}

/* Sends the TLS close_notify after all output is written, then starts waiting for the peer to
 * close. */
static void end_drain(struct kl_conn *conn)
{
    if (!conn->shutdown_sent) {
        conn->shutdown_sent = true;
        ERR_clear_error();
        (void)SSL_shutdown(conn->ssl);
        ERR_clear_error();
    }
    if (conn->enc.len == 0 && !conn->lingering) {
        conn->lingering = true;
        conn->linger_ms = kl_net_now_ms();
    }
    if (conn->lingering && conn->input_ended) {
        kl_conn_fail_locked(conn, KL_CLOSED, "the connection was closed by both sides");
    }
}

void kl_conn_flush_locked(struct kl_conn *conn)
{
    struct kl_cipher empty;

    kl_conn_check_trust_locked(conn);
    /* A dying connection is flushed too, because its TLS alert may have waited for an earlier
     * write. */
    if (conn->writing || conn->state == KL_CONN_CONNECTING || conn->state == KL_CONN_CLOSED) {
        return;
    }
    if (conn->state == KL_CONN_OPEN && conn->corks == 0) {
        if (conn->out_len != 0 && !encrypt(conn)) {
            return;
        }
        if (conn->draining && conn->out_len == 0 && conn->enc.len == 0) {
            end_drain(conn);
        }
    }
    if (conn->enc.len != 0) {
        empty = conn->wire; /* Swap the two buffers, so that both allocations are reused. */
        empty.pos = empty.len = 0;
        conn->wire = conn->enc;
        conn->enc = empty;
        conn->progress_ms = kl_net_now_ms();
        if (!nothing_follows(conn) || !write_at_once(conn)) {
            write_wire(conn);
        }
        conn->heard = false;
    }
    count_queued(conn);
}

void kl_conn_on_write(struct kl_conn *conn, const char *error, size_t count)
{
    kl_conn_lock(conn);
    conn->writing = false;
    if (conn->state == KL_CONN_CLOSED) {
        goto out;
    }
    if (error != NULL) {
        kl_conn_fail_locked(conn, KL_CLOSED, error);
        goto out;
    }
    if (count >= KL_NET_RECORD_LEN) {
        kl_conn_mark_used(conn);
    }
    conn->wire.pos += count;
    conn->active_ms = conn->progress_ms = kl_net_now_ms();
    if (conn->wire.pos < conn->wire.len) {
        write_wire(conn);
        count_queued(conn);
        goto out;
    }
    conn->wire.pos = conn->wire.len = 0;
    kl_conn_flush_locked(conn);
    if (conn->throttled && atomic_load(&conn->queued) <= kl_conn_soft(conn) / 2) {
        conn->throttled = false;
        kl_conn_hear_again_locked(conn);
    }
out:
    kl_conn_unlock(conn);
}

/* ---- public functions for sending ---- */

static void put_message(struct kl_conn *conn, const struct kl_frame *message)
{
    struct kl_frame frame = *message;
    size_t done = 0;

    do {
        uint8_t head[KL_FRAME_HEAD];
        size_t rest = message->body.len - done;
        bool more = rest > KL_FRAME_BODY_MAX;

        frame.flags = more ? message->flags | KL_FRAME_MORE : message->flags;
        frame.body.len = more ? KL_FRAME_BODY_MAX : rest;
        kl_frame_head(&frame, head);
        put(conn, head, sizeof head);
        if (frame.body.len != 0) {
            put(conn, message->body.ptr + done, frame.body.len);
        }
        done += frame.body.len;
    } while (done < message->body.len);
}

/* Checks the limits and reserves space for `total` more bytes of output. The caller holds the
 * lock. */
static enum kl_status admit(struct kl_conn *conn, size_t total)
{
    if (conn->state == KL_CONN_CLOSED || conn->state == KL_CONN_DYING || conn->draining) {
        return KL_CLOSED;
    }
    if (total > conn->out_max || atomic_load(&conn->queued) > conn->out_max - total ||
        !kl_conn_may_queue(conn, total)) {
        return KL_EXHAUSTED;
    }
    return make_room(conn, total);
}

enum kl_status kl_conn_send(struct kl_conn *conn, const struct kl_frame *message)
{
    size_t len = message->body.len;
    size_t frames = len == 0 ? 1 : (len + KL_FRAME_BODY_MAX - 1) / KL_FRAME_BODY_MAX;
    enum kl_status st;

    if (len > KL_MESSAGE_MAX) {
        return KL_TOO_LARGE;
    }
    kl_conn_lock(conn);
    st = admit(conn, len + frames * KL_FRAME_HEAD);
    if (st == KL_OK) {
        put_message(conn, message);
        count_queued(conn);
        kl_conn_flush_locked(conn);
    }
    kl_conn_unlock(conn);
    return st;
}

enum kl_status kl_conn_write(struct kl_conn *conn, const struct kl_bytes *pieces, size_t n)
{
    enum kl_status st;
    size_t total = 0;

    for (size_t i = 0; i < n; i++) {
        total += pieces[i].len;
    }
    kl_conn_lock(conn);
    st = admit(conn, total);
    if (st == KL_OK && total != 0) {
        for (size_t i = 0; i < n; i++) {
            put(conn, pieces[i].ptr, pieces[i].len);
        }
        count_queued(conn);
        kl_conn_flush_locked(conn);
    }
    kl_conn_unlock(conn);
    return st;
}

void kl_conn_cork(struct kl_conn *conn)
{
    kl_conn_lock(conn);
    conn->corks++;
    kl_conn_unlock(conn);
}

void kl_conn_uncork(struct kl_conn *conn)
{
    kl_conn_lock(conn);
    assert(conn->corks != 0);
    conn->corks--;
    kl_conn_flush_locked(conn);
    kl_conn_unlock(conn);
}

bool kl_conn_worn(const struct kl_conn *conn)
{
    return atomic_load_explicit(&conn->worn, memory_order_relaxed);
}

size_t kl_conn_queued(const struct kl_conn *conn)
{
    return atomic_load_explicit(&conn->queued, memory_order_relaxed);
}

/* ---- memory ---- */

static void free_spare(struct kl_conn *conn)
{
    conn->chunks -= conn->spare != NULL;
    kl_free(conn->spare);
    conn->spare = NULL;
}

void kl_conn_trim_out_locked(struct kl_conn *conn)
{
    free_spare(conn);
    if (!conn->writing) {
        kl_free(conn->wire.ptr);
        conn->wire = (struct kl_cipher){NULL, 0, 0, 0};
    }
    if (conn->enc.len == 0) {
        kl_free(conn->enc.ptr);
        conn->enc = (struct kl_cipher){NULL, 0, 0, 0};
    }
    kl_conn_count_locked(conn);
}

void kl_conn_free_out(struct kl_conn *conn)
{
    free_chunks(conn, conn->out_head);
    conn->out_head = conn->out_tail = NULL;
    conn->out_len = 0;
    free_spare(conn);
    kl_free(conn->wire.ptr);
    kl_free(conn->enc.ptr);
    conn->wire = conn->enc = (struct kl_cipher){NULL, 0, 0, 0};
    count_queued(conn);
}
