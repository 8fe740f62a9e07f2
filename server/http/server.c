/*
 * The HTTP server. Each connection has a session, whose state machine consumes input until a
 * request is complete. The session then waits for the response and buffers a limited amount of
 * further input. One thread at a time processes a session's input: the thread that read it, or the
 * thread that sent a response while input was buffered.
 * A long body must be admitted first (kl_http_options.admit). The connection is paused meanwhile,
 * so the session holds only the reads that were already in progress.
 * Lock order: the server's lock, then a session's lock. No lock is held while a request is served.
 */
#include "server/http/http.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "common/net/pause.h"
#include "server/runtime/log.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    /* Output limit of a connection: room for a whole backup and earlier queued responses. */
    OUT_MAX = 96 << 20,
    LINE_MAX_LEN = 512,
    /* Limit for input that arrives before a pause of the connection takes effect. */
    PAUSED_MAX = 4 * KL_HTTP_AHEAD_MAX,
    HEAD_KEEP = 4096,    /* A head buffer up to this size is reused for the next request. */
    COUNTED_MIN = 16384, /* Smaller amounts of memory are not charged to the connection. */
};

enum state {
    READING_HEAD,
    READING_BODY,
    READING_CHUNK_SIZE,
    READING_CHUNK,
    READING_TRAILER,
    ADMITTING, /* Waiting for the application to decide whether a long body may be read. */
    /* The request was refused; dropping the body that the client may still be sending. */
    DISCARDING,
    SERVING,
    ENDED
};

struct kl_http_exchange {
    /* The exchange is embedded in its session, which serves one request at a time. */
    struct session *session;
};

struct session {
    struct kl_http_exchange exchange;
    struct kl_http_server *server;
    struct kl_conn *conn; /* The session holds a reference to this connection. */
    struct session *prev, *next;
    /* One reference each for the connection, a request being served, and every hold. */
    atomic_size_t refs;
    atomic_bool closed;
    pthread_mutex_t lock;
    /* `lock` protects the following members. */
    enum state state;
    bool working; /* A thread is processing this session's input. */
    /* Pipelined input exceeded the limit, so the connection closes after the response. */
    bool flooded;
    atomic_bool input_ended; /* The client has closed its sending side. */
    bool bodiless;           /* The request is a HEAD, so the response has no body. */
    struct kl_buf text;      /* Raw text of the request head; `head` points into it. */
    struct kl_http_head head;
    /* The request's client according to a trusted proxy's X-Forwarded-For, or "". */
    char forwarded_for[KL_IP_TEXT_SIZE];
    /* The request body. The application may modify it while serving the request. */
    struct kl_buf body;
    size_t body_held;    /* Capacity of `body` when it was handed to the application. */
    struct kl_buf line;  /* The chunk size line or trailer line being read. */
    struct kl_buf ahead; /* Pipelined input that belongs to later requests. */
    size_t came;         /* Number of bytes received for the current request. */
    uint64_t missing;    /* Bytes still expected of the body or the current chunk. */
    bool chunk_ended;    /* The CR LF that ends a chunk is expected next. */
    size_t trailers;
    size_t extensions_len; /* Total length of the request's chunk extensions. */
    size_t body_max;
    bool admitted;      /* The application has allowed a body longer than KL_HTTP_SHORT_MAX. */
    size_t counted;     /* Bytes currently charged to this connection in common/net. */
    uint64_t used_us;   /* Time of the last response, or of the accept if there was none. */
    uint64_t waited_us; /* Time when kl_http_server_close_waiting() last found a request. */
};

struct kl_http_server {
    struct kl_http_options o;
    struct kl_listener *listener;
    atomic_bool draining;
    atomic_bool ending; /* The server is shutting down and no longer reads incomplete requests. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* `lock` protects the following members. */
    struct session *first;
    size_t sessions;
};

/* ---- creating and freeing sessions ---- */

static void free_session(struct session *s)
{
    kl_conn_release(s->conn);
    kl_buf_wipe(&s->text);
    kl_buf_wipe(&s->body);
    kl_buf_wipe(&s->line);
    kl_buf_wipe(&s->ahead);
    (void)pthread_mutex_destroy(&s->lock);
    kl_free(s);
}

static void release(struct session *s)
{
    struct kl_http_server *server = s->server;

    if (atomic_fetch_sub(&s->refs, 1) != 1) {
        return;
    }
    (void)pthread_mutex_lock(&server->lock);
    if (s->prev != NULL) {
        s->prev->next = s->next;
    } else {
        server->first = s->next;
    }
    if (s->next != NULL) {
        s->next->prev = s->prev;
    }
    (void)pthread_mutex_unlock(&server->lock);
    free_session(s); /* The session is unlinked, so no other thread can reach it. */
    (void)pthread_mutex_lock(&server->lock);
    server->sessions--;
    (void)pthread_cond_broadcast(&server->changed);
    (void)pthread_mutex_unlock(&server->lock);
}

static void *on_accept(void *user, struct kl_conn *conn)
{
    struct kl_http_server *server = user;
    struct session *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return NULL;
    }
    s->exchange.session = s;
    s->server = server;
    atomic_init(&s->refs, 1);
    (void)pthread_mutex_init(&s->lock, NULL);
    s->text = KL_BUF(KL_HTTP_HEAD_MAX);
    s->body = KL_BUF(KL_HTTP_BLOB_MAX);
    s->line = KL_BUF(LINE_MAX_LEN);
    s->ahead = KL_BUF(PAUSED_MAX);
    s->used_us = kl_clock_mono_us(server->o.clock);
    (void)pthread_mutex_lock(&server->lock);
    if (atomic_load(&server->draining)) {
        (void)pthread_mutex_unlock(&server->lock);
        free_session(s);
        return NULL;
    }
    s->conn = conn;
    kl_conn_retain(conn);
    s->next = server->first;
    if (s->next != NULL) {
        s->next->prev = s;
    }
    server->first = s;
    server->sessions++;
    (void)pthread_mutex_unlock(&server->lock);
    return s;
}

static void on_close(void *user, struct kl_conn *conn, enum kl_status status, const char *reason)
{
    struct session *s = user;

    if (status == KL_EXHAUSTED) {
        kl_log(KL_LOG_WARN, "https", "closed a client's connection from=%s why=\"%s\"",
               kl_conn_remote(conn), reason);
    }
    if (kl_conn_limited(conn) != KL_NET_NO_LIMIT && s->server->o.limited != NULL) {
        const struct kl_caller caller = kl_conn_caller(conn);

        s->server->o.limited(s->server->o.arg, &caller, kl_conn_limited(conn));
    }
    atomic_store(&s->closed, true);
    release(s);
}

static void on_refused(void *user, const char *remote)
{
    (void)user;
    kl_log(KL_LOG_WARN, "https",
           "refused a client's connection from=%s why=\"the connection limit was reached\"",
           remote);
}

/* ---- responses ---- */

enum { DIGITS_MAX = 20 };

/* Writes a number at the end of `room`. This takes a fraction of the time of snprintf(). */
static struct kl_bytes decimal(uint8_t room[DIGITS_MAX], uint64_t n)
{
    size_t at = DIGITS_MAX;

    do {
        room[--at] = (uint8_t)('0' + n % 10);
        n /= 10;
    } while (n != 0);
    return kl_bytes_of(room + at, DIGITS_MAX - at);
}

/* Queues a response in a single write, so that a short one fits in one TLS record. */
static enum kl_status write_answer(struct session *s, unsigned status, const char *headers,
                                   const char *type, struct kl_bytes body, bool closes)
{
    /* These statuses have neither a body nor a Content-Length. */
    const bool bare = status == 100 || status == 204;
    uint8_t code[DIGITS_MAX];
    uint8_t length[DIGITS_MAX];
    struct kl_bytes pieces[14];
    size_t n = 0;

    pieces[n++] = kl_bytes_str("HTTP/1.1 ");
    pieces[n++] = decimal(code, status);
    pieces[n++] = kl_bytes_str(" ");
    pieces[n++] = kl_bytes_str(kl_http_reason(status));
    pieces[n++] = kl_bytes_str("\r\n");
    pieces[n++] = kl_bytes_str(headers);
    if (!bare && body.len != 0) {
        pieces[n++] = kl_bytes_str("Content-Type: ");
        pieces[n++] = kl_bytes_str(type);
        pieces[n++] = kl_bytes_str("\r\n");
    }
    if (!bare) {
        pieces[n++] = kl_bytes_str("Content-Length: ");
        pieces[n++] = decimal(length, body.len);
        pieces[n++] = kl_bytes_str("\r\n");
    }
    pieces[n++] = kl_bytes_str(closes ? "Connection: close\r\n\r\n" : "\r\n");
    if (!bare && !s->bodiless) {
        pieces[n++] = body;
    }
    return kl_conn_write(s->conn, pieces, n);
}

/* Sends a response, or a 503 if there is no memory to queue it. The caller holds the session's
 * lock. */
static void send_answer(struct session *s, unsigned status, const char *headers, const char *type,
                        struct kl_bytes body, bool closes)
{
    enum kl_status st = write_answer(s, status, headers, type, body, closes);

    /* There is not enough memory to queue this response. */
    if (st == KL_EXHAUSTED || st == KL_NO_MEMORY) {
        closes = true;
        st = write_answer(s, 503, "Retry-After: 1\r\n", "", kl_bytes_of(NULL, 0), closes);
    }
    if (st != KL_OK) {
        s->state = ENDED;
        kl_conn_close(s->conn);
    } else if (closes && s->state != DISCARDING) {
        s->state = ENDED;
        kl_conn_drain(s->conn);
    }
}

/* Rejects an unreadable request and closes the connection, because the start of the next request is
 * unknown. The caller holds the session's lock. */
static void refuse(struct session *s, unsigned status, const char *why)
{
    struct kl_buf body = KL_BUF(64 << 10);

    s->server->o.refuse(s->server->o.arg, status, why, &body);
    send_answer(s, status, status == 429 ? "Retry-After: 1\r\n" : "",
                "application/json; charset=utf-8", kl_buf_bytes(&body), true);
    kl_buf_wipe(&body);
}

/* ---- requests ---- */

static const char body_too_long[] = "the body is larger than the limit for this request";

static size_t take(struct kl_bytes *in, size_t n)
{
    n = n < in->len ? n : in->len;
    in->ptr += n;
    in->len -= n;
    return n;
}

/* Returns true if n more bytes would make the body too long to be read without admission. */
static bool needs_admission(const struct session *s, uint64_t n)
{
    return !s->admitted && s->server->o.admit != NULL && s->body.len + n > KL_HTTP_SHORT_MAX;
}

/* Sets s->forwarded_for. Returns false if that client has reached its connection limit. */
static bool find_client(struct session *s)
{
    const char *values[KL_HTTP_HEADERS_MAX];
    const size_t n = kl_http_headers(&s->head, "X-Forwarded-For", values);

    s->forwarded_for[0] = '\0';
    return kl_conn_forwarded_for(s->conn, values, n, s->forwarded_for) != KL_EXHAUSTED;
}

static void end_head(struct session *s)
{
    const char *why = "";
    const unsigned status = kl_http_head_read((char *)s->text.ptr, s->text.len, &s->head, &why);

    if (status != 0) {
        refuse(s, status, why);
        return;
    }
    s->bodiless = strcmp(s->head.method, "HEAD") == 0;
    if (!find_client(s)) {
        refuse(s, 429, "this address has too many unauthenticated connections; try again later");
        return;
    }
    s->body_max = s->server->o.body_max(s->server->o.arg, &s->head);
    if (s->head.length > s->body_max) {
        refuse(s, 413, body_too_long);
        return;
    }
    s->missing = s->head.length;
    if (needs_admission(s, s->missing)) {
        s->state = ADMITTING;
        return;
    }
    s->state = !s->head.has_body ? SERVING : s->head.chunked ? READING_CHUNK_SIZE : READING_BODY;
    if (s->head.expects && s->head.has_body) {
        send_answer(s, 100, "", "", kl_bytes_of(NULL, 0), false);
    }
}

/* Skips an empty line before a request, as RFC 9112, 2.2 allows. Its CR and LF may arrive in
 * separate reads. */
static bool skip_empty_line(struct session *s, struct kl_bytes *in)
{
    const size_t had = s->text.len;

    if (had == 0 && in->len >= 2 && in->ptr[0] == '\r' && in->ptr[1] == '\n') {
        (void)take(in, 2);
        return true;
    }
    if (had == 1 && s->text.ptr[0] == '\r' && in->ptr[0] == '\n') {
        (void)take(in, 1);
        kl_buf_clear(&s->text);
        return true;
    }
    return false;
}

static void read_head(struct session *s, struct kl_bytes *in)
{
    const size_t had = s->text.len;
    const size_t room = KL_HTTP_HEAD_MAX - had;
    const size_t more = in->len < room ? in->len : room;
    size_t end;

    if (skip_empty_line(s, in)) {
        return;
    }
    if (kl_buf_put(&s->text, in->ptr, more) != KL_OK) {
        refuse(s, 503, "out of memory");
        return;
    }
    /* Search the whole buffer, because the empty line may span two reads. */
    end = kl_http_head_end(kl_buf_bytes(&s->text));
    if (end == 0) {
        (void)take(in, more);
        if (s->text.len == KL_HTTP_HEAD_MAX) {
            refuse(s, 431, "the request line and headers are longer than 24 KiB");
        }
        return;
    }
    (void)take(in, end - had);
    /* The bytes after the head belong to the body or the next request. */
    kl_wipe(s->text.ptr + end, s->text.len - end);
    s->text.len = end;
    end_head(s);
}

static void read_body(struct session *s, struct kl_bytes *in)
{
    const uint8_t *from = in->ptr;
    const size_t n = take(in, s->missing < in->len ? (size_t)s->missing : in->len);

    if (s->body.len + n > s->body_max || kl_buf_put(&s->body, from, n) != KL_OK) {
        refuse(s, 413, body_too_long);
        return;
    }
    s->missing -= n;
    if (s->missing == 0) {
        s->state = s->state == READING_CHUNK ? READING_CHUNK_SIZE : SERVING;
    }
}

/* Collects one line of a chunked body in s->line, without its CR LF. Returns false if the line is
 * incomplete or the request was rejected. */
static bool read_line(struct session *s, struct kl_bytes *in)
{
    const uint8_t *lf = memchr(in->ptr, '\n', in->len);
    const uint8_t *from = in->ptr;
    const size_t n = take(in, lf == NULL ? in->len : (size_t)(lf + 1 - in->ptr));

    if (kl_buf_put(&s->line, from, n) != KL_OK) {
        refuse(s, 400, "a line of the chunked body is longer than 512 bytes");
        return false;
    }
    if (lf == NULL) {
        return false;
    }
    if (s->line.len < 2 ||
        memchr(s->line.ptr, '\r', s->line.len) != s->line.ptr + s->line.len - 2 ||
        memchr(s->line.ptr, '\0', s->line.len) != NULL) {
        refuse(s, 400, "each line of a chunked body must end with CR LF");
        return false;
    }
    s->line.ptr[s->line.len - 2] = '\0';
    return true;
}

/* Reads a chunk's hexadecimal size (RFC 9112, 7.1). Extensions are validated and ignored. */
static void read_chunk_size(struct session *s, struct kl_bytes *in)
{
    const char *text;
    size_t digits;

    if (!read_line(s, in)) {
        return;
    }
    text = (const char *)s->line.ptr;
    digits = strspn(text, "0123456789abcdefABCDEF");
    if (s->chunk_ended && text[0] == '\0') { /* This empty line ends the previous chunk. */
        s->chunk_ended = false;
        kl_buf_clear(&s->line);
        return;
    }
    if (s->chunk_ended || digits == 0 || digits > 8 || !kl_http_extensions_valid(text + digits)) {
        refuse(s, 400, "a chunk must begin with up to 8 hex digits and optional ;name=value pairs");
        return;
    }
    s->extensions_len += strlen(text + digits);
    /* Extensions need their own limit, because they do not count toward the body's. */
    if (s->extensions_len > KL_HTTP_HEAD_MAX) {
        refuse(s, 413, "the chunk extensions of this request are longer than 24 KiB");
        return;
    }
    s->missing = strtoull(text, NULL, 16);
    if (s->missing > s->body_max - s->body.len) {
        refuse(s, 413, body_too_long);
        return;
    }
    s->state = s->missing == 0                  ? READING_TRAILER
               : needs_admission(s, s->missing) ? ADMITTING
                                                : READING_CHUNK;
    s->chunk_ended = s->missing != 0;
    kl_buf_clear(&s->line);
}

/* Reads and ignores one trailer line after the last chunk. */
static void read_trailer(struct session *s, struct kl_bytes *in)
{
    if (read_line(s, in)) {
        s->state = s->line.ptr[0] == '\0' ? SERVING : READING_TRAILER;
        kl_buf_clear(&s->line);
        if (s->state == READING_TRAILER && ++s->trailers > KL_HTTP_HEADERS_MAX) {
            refuse(s, 431, "the request has more than 64 trailers");
        }
    }
}

/* Drops the body of a refused request. Many clients read the response only after sending it all. */
static void discard(struct session *s, struct kl_bytes *in)
{
    s->missing -= take(in, s->missing < in->len ? (size_t)s->missing : in->len);
    if (s->missing == 0) {
        s->state = ENDED;
        kl_conn_drain(s->conn);
    }
}

static void read_on(struct session *s, struct kl_bytes *in)
{
    switch (s->state) {
    case READING_HEAD:
        read_head(s, in);
        return;
    case READING_BODY:
    case READING_CHUNK:
        read_body(s, in);
        return;
    case READING_CHUNK_SIZE:
        read_chunk_size(s, in);
        return;
    case READING_TRAILER:
        read_trailer(s, in);
        return;
    case DISCARDING:
        discard(s, in);
        return;
    default:
        return;
    }
}

/* ---- from bytes to requests ---- */

static bool awaits_answer(const struct session *s)
{
    return s->state == ADMITTING || s->state == SERVING;
}

static bool takes_input(const struct session *s)
{
    return !awaits_answer(s) && s->state != ENDED;
}

/* Buffers input that arrives while a request is being served. If it exceeds the limit, all buffered
 * input is dropped and the connection closes after the response. */
static void keep_ahead(struct session *s, struct kl_bytes in)
{
    const bool too_much = s->state == SERVING && s->ahead.len + in.len > KL_HTTP_AHEAD_MAX;

    if (!s->flooded && in.len != 0 &&
        (too_much || kl_buf_put(&s->ahead, in.ptr, in.len) != KL_OK)) {
        s->flooded = true;
        kl_buf_wipe(&s->ahead);
    }
}

/* Processes input until it is used up, a request awaits its response, or the session has ended. The
 * caller holds the session's lock, which is released during the `admit` and `serve` callbacks. */
static void work(struct session *s, struct kl_bytes in)
{
    s->working = true;
    while (in.len != 0 && takes_input(s)) {
        const size_t had = in.len;

        read_on(s, &in);
        s->came += had - in.len;
    }
    if (s->state == ADMITTING) {
        keep_ahead(s, in);
        kl_conn_pause(s->conn);
        (void)atomic_fetch_add(&s->refs, 1);
        (void)pthread_mutex_unlock(&s->lock);
        s->server->o.admit(s->server->o.arg, &s->exchange, &s->head);
        (void)pthread_mutex_lock(&s->lock);
    } else if (s->state == SERVING) {
        keep_ahead(s, in);
        s->came = 0;
        s->body_held = s->body.cap;
        (void)atomic_fetch_add(&s->refs, 1);
        (void)pthread_mutex_unlock(&s->lock);
        s->server->o.serve(s->server->o.arg, &s->exchange, &s->head, &s->body);
        (void)pthread_mutex_lock(&s->lock);
    }
    s->working = false;
}

/* Processes the input that was buffered while a request was being served. */
static void work_ahead(struct session *s)
{
    while (!s->working && takes_input(s) && s->ahead.len != 0) {
        struct kl_buf ahead = s->ahead;

        s->ahead = KL_BUF(PAUSED_MAX);
        work(s, kl_buf_bytes(&ahead));
        kl_buf_wipe(&ahead);
    }
    /* No further request can arrive and no response is pending, so close the connection now. */
    if ((s->flooded || atomic_load(&s->input_ended)) && !s->working && takes_input(s)) {
        s->state = ENDED;
        kl_conn_drain(s->conn);
    }
}

/* Reports the session's buffer memory to common/net, which charges it to the connection. */
static void count_memory(struct session *s)
{
    const size_t body = s->state == SERVING ? s->body_held : s->body.cap;
    const size_t held = s->text.cap + body + s->ahead.cap;
    const size_t counted = held < COUNTED_MIN ? 0 : held;

    if (counted != s->counted) {
        s->counted = counted;
        kl_conn_keep(s->conn, counted);
    }
}

static size_t on_bytes(void *user, struct kl_conn *conn, struct kl_bytes in)
{
    struct session *s = user;
    size_t came;

    (void)conn;
    (void)pthread_mutex_lock(&s->lock);
    if (s->working || awaits_answer(s)) {
        keep_ahead(s, in);
    } else {
        work(s, in);
        work_ahead(s);
    }
    count_memory(s);
    came = s->state == ENDED ? 0 : s->came;
    (void)pthread_mutex_unlock(&s->lock);
    return came;
}

static void on_input_end(void *user, struct kl_conn *conn)
{
    struct session *s = user;

    (void)conn;
    (void)pthread_mutex_lock(&s->lock);
    atomic_store(&s->input_ended, true);
    work_ahead(s);
    (void)pthread_mutex_unlock(&s->lock);
}

/* Makes the session ready for the next request. */
static void forget_request(struct session *s)
{
    kl_buf_wipe(&s->body);
    if (s->text.cap > HEAD_KEEP) {
        kl_buf_wipe(&s->text);
    } else {
        kl_buf_clear(&s->text); /* The head may have contained a bearer token. */
    }
    s->chunk_ended = s->bodiless = s->admitted = false;
    s->trailers = s->extensions_len = 0;
    s->used_us = kl_clock_mono_us(s->server->o.clock);
}

/* Resumes reading a body that was admitted. The caller holds the session's lock. */
static void admit_body(struct session *s)
{
    s->admitted = true;
    s->state = s->head.chunked ? READING_CHUNK : READING_BODY;
    /* For a chunked request, end_head() has already sent 100 Continue. */
    if (s->head.expects && !s->head.chunked) {
        send_answer(s, 100, "", "", kl_bytes_of(NULL, 0), false);
    }
}

/* Sends the response to a request whose body was not admitted. The caller holds the session's
 * lock. */
static void refuse_body(struct session *s, unsigned status, const char *headers, const char *type,
                        struct kl_bytes body)
{
    /* The client waits for 100 Continue, so it will not send the body. */
    const bool withheld = s->head.expects && !s->head.chunked;

    s->state = withheld || atomic_load(&s->server->draining) ? ENDED : DISCARDING;
    s->missing = s->head.chunked ? s->body_max : s->head.length;
    send_answer(s, status, headers, type, body, true);
    forget_request(s);
}

void kl_http_answer(struct kl_http_exchange *x, unsigned status, const char *headers,
                    const char *content_type, struct kl_bytes body)
{
    struct session *s = x->session;
    bool paused;

    (void)pthread_mutex_lock(&s->lock);
    paused = s->state == ADMITTING;
    if (!paused) {
        /* send_answer() changes the state to ENDED if the connection closes. */
        s->state = READING_HEAD;
        send_answer(s, status, headers, content_type, body,
                    s->head.closes || s->flooded || atomic_load(&s->server->draining) ||
                        kl_conn_worn(s->conn));
        forget_request(s);
    } else if (status != 100) {
        refuse_body(s, status, headers, content_type, body);
    } else if (atomic_load(&s->server->ending)) {
        s->state = ENDED;
        kl_conn_drain(s->conn);
    } else {
        admit_body(s);
    }
    work_ahead(s);
    count_memory(s);
    (void)pthread_mutex_unlock(&s->lock);
    if (paused) {
        kl_conn_resume(s->conn);
    }
    release(s);
}

const char *kl_http_remote(const struct kl_http_exchange *x)
{
    const struct session *s = x->session;

    return s->forwarded_for[0] != '\0' ? s->forwarded_for : kl_conn_remote(s->conn);
}

bool kl_http_gone(const struct kl_http_exchange *x)
{
    return atomic_load(&x->session->closed);
}

bool kl_http_input_ended(const struct kl_http_exchange *x)
{
    return atomic_load(&x->session->input_ended);
}

void kl_http_known(struct kl_http_exchange *x)
{
    kl_conn_known(x->session->conn);
}

void kl_http_used_by(struct kl_http_exchange *x, const struct kl_caller *caller)
{
    kl_conn_used_by(x->session->conn, caller);
}

struct kl_caller kl_http_caller(const struct kl_http_exchange *x)
{
    return kl_conn_caller(x->session->conn);
}

void kl_http_hold(struct kl_http_exchange *x)
{
    /* Keep the session alive, because x is embedded in it. */
    (void)atomic_fetch_add(&x->session->refs, 1);
    kl_conn_cork(x->session->conn);
}

void kl_http_let_go(struct kl_http_exchange *x)
{
    kl_conn_uncork(x->session->conn);
    release(x->session);
}

/* ---- the server ---- */

static const struct kl_conn_handler handler = {.on_close = on_close};

/* The response to a client that sends plain HTTP to the TLS port. Its Content-Length must match the
 * body. */
static const char needs_tls[] = "HTTP/1.1 400 Bad Request\r\n"
                                "Content-Type: text/plain\r\n"
                                "Content-Length: 38\r\n"
                                "Connection: close\r\n\r\n"
                                "This port speaks HTTPS: use https://.\n";

enum kl_status kl_http_server_new(struct kl_net *net, struct kl_tls *tls,
                                  const struct kl_http_options *options,
                                  struct kl_http_server **out, char *err, size_t err_len)
{
    struct kl_http_server *server = kl_calloc(1, sizeof *server);
    const struct kl_listener_options lo = {
        .conn = {.handler = &handler,
                 .on_bytes = on_bytes,
                 .on_input_end = on_input_end,
                 .user = server,
                 .plain_answer = needs_tls,
                 .idle_timeout_ms = KL_HTTP_IDLE_MS,
                 .out_max = OUT_MAX},
        .on_accept = on_accept,
        .shares_slots = true,
        .on_refused = on_refused,
        .conns_max = options->conns_max,
        .known_within_ms = KL_UNAUTHENTICATED_MS,
    };
    enum kl_status st;

    if (server == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    server->o = *options;
    (void)pthread_mutex_init(&server->lock, NULL);
    (void)pthread_cond_init(&server->changed, NULL);
    st = kl_listener_new(net, tls, options->address, &lo, &server->listener, err, err_len);
    if (st != KL_OK) {
        kl_http_server_free(server);
        return st;
    }
    *out = server;
    return KL_OK;
}

uint16_t kl_http_server_port(const struct kl_http_server *server)
{
    return kl_listener_port(server->listener);
}

/* Returns true if no request is being received or served. The caller holds the session's lock. */
static bool is_idle(const struct session *s)
{
    return s->state == READING_HEAD && !s->working && s->text.len == 0 && s->ahead.len == 0;
}

/* Closes idle sessions, or with `all` every session that awaits no response, after their queued
 * output is sent. A session that is serving a request closes when its response sees the `draining`
 * flag. The caller holds the server's lock. */
static void end_sessions(struct kl_http_server *server, bool all)
{
    atomic_store(&server->draining, true);
    atomic_store(&server->ending, all);
    for (struct session *s = server->first; s != NULL; s = s->next) {
        (void)pthread_mutex_lock(&s->lock);
        if (is_idle(s) || (all && !awaits_answer(s))) {
            s->state = ENDED;
            kl_conn_drain(s->conn);
        }
        (void)pthread_mutex_unlock(&s->lock);
    }
}

void kl_http_server_close_waiting(struct kl_http_server *server)
{
    (void)pthread_mutex_lock(&server->lock);
    for (struct session *s = server->first; s != NULL; s = s->next) {
        const bool waits = atomic_load(&s->refs) > 1;
        bool still_waits;

        (void)pthread_mutex_lock(&s->lock);
        still_waits = waits && s->waited_us > s->used_us;
        s->waited_us = waits ? kl_clock_mono_us(server->o.clock) : 0;
        (void)pthread_mutex_unlock(&s->lock);
        if (still_waits) {
            kl_conn_close(s->conn);
        }
    }
    (void)pthread_mutex_unlock(&server->lock);
}

void kl_http_server_drain(struct kl_http_server *server)
{
    (void)pthread_mutex_lock(&server->lock);
    end_sessions(server, false);
    (void)pthread_mutex_unlock(&server->lock);
}

void kl_http_server_free(struct kl_http_server *server)
{
    if (server == NULL) {
        return;
    }
    kl_listener_free(server->listener);
    (void)pthread_mutex_lock(&server->lock);
    end_sessions(server, true);
    while (server->sessions != 0) {
        (void)pthread_cond_wait(&server->changed, &server->lock);
    }
    (void)pthread_mutex_unlock(&server->lock);
    (void)pthread_cond_destroy(&server->changed);
    (void)pthread_mutex_destroy(&server->lock);
    kl_free(server);
}
