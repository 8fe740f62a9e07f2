/*
 * An HTTP server and its clients over real TLS. A small test application answers immediately, from
 * another thread, or on demand.
 */
#ifndef KL_TESTS_HTTP_SITE_H
#define KL_TESTS_HTTP_SITE_H

#include "common/alloc.h"
#include "common/names.h"
#include "common/net/conn.h"
#include "server/http/http.h"
#include "tests/unit/net/net_fixture.h"

#include <poll.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

enum { WAITING_MAX = 64, BODY_MAX = 4 << 20, ANSWER_MAX = 8 << 20 };

struct waiting { /* a request that waits for its answer */
    struct kl_http_exchange *x;
    struct kl_buf *body;
    char text[64];
};

/* ---- the test application ---- */

struct site {
    struct kl_net *net;
    struct kl_tls *tls;
    struct kl_http_server *server;
    struct kl_clock clock;
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* under the lock */
    struct waiting soon[WAITING_MAX]; /* answered by the thread */
    size_t soon_n;
    struct waiting held; /* answered by the test */
    unsigned served;
    bool ending;
};

static inline void answer(struct kl_http_exchange *x, unsigned status, const char *text)
{
    kl_http_answer(x, status, "X-Test: yes\r\n", "text/plain", kl_bytes_str(text));
}

/*
 *   /now/…    is answered with its path and the length of its body, before this returns
 *   /soon/…   the same from another thread
 *   /held/…   when the test says so
 *   /echo     with its body
 *   /empty    with 204
 *   /known    the same as /now, and the client has shown a token
 */
static inline void serve(void *arg, struct kl_http_exchange *x, const struct kl_http_head *head,
                         struct kl_buf *body)
{
    struct site *s = arg;
    struct waiting w = {.x = x, .body = body};

    (void)snprintf(w.text, sizeof w.text, "%s %s %zu", head->method, head->path, body->len);
    (void)pthread_mutex_lock(&s->lock);
    s->served++;
    if (strncmp(head->path, "/soon", 5) == 0) {
        CHECK(s->soon_n < WAITING_MAX);
        s->soon[s->soon_n++] = w;
        w.x = NULL;
    } else if (strncmp(head->path, "/held", 5) == 0) {
        CHECK(s->held.x == NULL);
        s->held = w;
        w.x = NULL;
    }
    (void)pthread_cond_broadcast(&s->changed);
    (void)pthread_mutex_unlock(&s->lock);
    if (w.x == NULL) {
        return;
    }
    if (strcmp(head->path, "/echo") == 0) {
        kl_http_answer(x, 200, "", "application/octet-stream", kl_buf_bytes(body));
    } else if (strcmp(head->path, "/empty") == 0) {
        answer(x, 204, "");
    } else {
        if (strcmp(head->path, "/known") == 0) {
            kl_http_known(x);
        }
        answer(x, 200, w.text);
    }
}

static inline void *answer_soon(void *arg)
{
    struct site *s = arg;

    (void)pthread_mutex_lock(&s->lock);
    while (!s->ending || s->soon_n != 0) {
        struct waiting w;

        if (s->soon_n == 0) {
            (void)pthread_cond_wait(&s->changed, &s->lock);
            continue;
        }
        w = s->soon[--s->soon_n];
        (void)pthread_mutex_unlock(&s->lock);
        kl_buf_wipe(w.body); /* the body is ours until we answer */
        answer(w.x, 200, w.text);
        (void)pthread_mutex_lock(&s->lock);
    }
    (void)pthread_mutex_unlock(&s->lock);
    return NULL;
}

static inline size_t body_max(void *arg, const struct kl_http_head *head)
{
    (void)arg;
    return strcmp(head->path, "/short") == 0 ? 10 : BODY_MAX;
}

static inline void refuse(void *arg, unsigned status, const char *why, struct kl_buf *body)
{
    (void)arg;
    CHECK_OK(kl_buf_printf(body, "{\"%u\": \"%s\"}", status, why));
}

static inline uint64_t site_clock(void *ctx)
{
    (void)ctx;
    return test_now_ms() * 1000;
}

static inline void site_open(struct site *s, unsigned conns_max)
{
    const struct kl_http_options o = {.address = "127.0.0.1:0",
                                      .clock = &s->clock,
                                      .serve = serve,
                                      .body_max = body_max,
                                      .refuse = refuse,
                                      .arg = s,
                                      .conns_max = conns_max};
    char err[256] = "";

    *s = (struct site){.clock = {.ctx = s, .mono_us = site_clock}};
    (void)pthread_mutex_init(&s->lock, NULL);
    (void)pthread_cond_init(&s->changed, NULL);
    s->tls = fixture_tls(KL_TLS_WEB, CERT_SERVER);
    CHECK_OK(kl_net_new(&s->net));
    CHECK_OK(kl_http_server_new(s->net, s->tls, &o, &s->server, err, sizeof err));
    CHECK_EQ(pthread_create(&s->thread, NULL, answer_soon, s), 0);
}

static inline void site_close(struct site *s)
{
    kl_http_server_free(s->server);
    (void)pthread_mutex_lock(&s->lock);
    s->ending = true;
    (void)pthread_cond_broadcast(&s->changed);
    (void)pthread_mutex_unlock(&s->lock);
    (void)pthread_join(s->thread, NULL);
    kl_net_free(s->net);
    kl_tls_free(s->tls);
    (void)pthread_cond_destroy(&s->changed);
    (void)pthread_mutex_destroy(&s->lock);
}

/* Waits for a request that is held, and takes it. */
static inline struct waiting take_held(struct site *s)
{
    struct waiting w;

    (void)pthread_mutex_lock(&s->lock);
    while (s->held.x == NULL) {
        (void)pthread_cond_wait(&s->changed, &s->lock);
    }
    w = s->held;
    s->held.x = NULL;
    (void)pthread_mutex_unlock(&s->lock);
    return w;
}

/* ---- clients ---- */

struct client {
    struct raw_tls tls;
    char *in; /* received but not yet parsed */
    size_t in_len;
};

struct answer {
    unsigned status;
    bool closes;
    char head[1024];
    char *body; /* the caller frees it */
    size_t len;
};

static inline void client_open(struct client *c, const struct site *s)
{
    const struct timeval wait = {WAIT_MS / 1000, 0};

    raw_tls_open(&c->tls, kl_http_server_port(s->server));
    (void)setsockopt(c->tls.fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
    c->in = kl_malloc(ANSWER_MAX);
    c->in_len = 0;
}

static inline void client_close(struct client *c)
{
    raw_tls_close(&c->tls);
    kl_free(c->in);
}

static inline void say_bytes(struct client *c, const void *p, size_t n)
{
    CHECK_EQ(SSL_write(c->tls.ssl, p, (int)n), (int)n);
}

static inline void say(struct client *c, const char *text)
{
    say_bytes(c, text, strlen(text));
}

static inline bool hear_more(struct client *c)
{
    int n = SSL_read(c->tls.ssl, c->in + c->in_len, (int)(ANSWER_MAX - 1 - c->in_len));

    c->in_len += n > 0 ? (size_t)n : 0;
    c->in[c->in_len] = '\0';
    return n > 0;
}

/* Returns true if the server has closed TLS cleanly and no data is left to read. */
static inline bool is_over(struct client *c)
{
    int n;

    if (c->in_len != 0) {
        return false;
    }
    n = SSL_read(c->tls.ssl, c->in, 1);
    return n <= 0 && SSL_get_error(c->tls.ssl, n) == SSL_ERROR_ZERO_RETURN;
}

/* Reads one response. Pass false for with_body after a HEAD request. */
static inline struct answer hear_answer(struct client *c, bool with_body)
{
    static const char length_is[] = "Content-Length: ";
    struct answer a = {0};
    const char *end;
    const char *length;
    size_t head_n;
    uint64_t status = 0;
    char digits[4] = "";

    c->in[c->in_len] = '\0';
    while ((end = strstr(c->in, "\r\n\r\n")) == NULL) {
        CHECK(hear_more(c));
    }
    head_n = (size_t)(end + 4 - c->in);
    CHECK(head_n < sizeof a.head);
    memcpy(a.head, c->in, head_n);
    CHECK_EQ(strncmp(a.head, "HTTP/1.1 ", 9), 0);
    memcpy(digits, a.head + 9, 3);
    CHECK_OK(kl_number_parse(digits, 100, 599, &status));
    a.status = (unsigned)status;
    a.closes = strstr(a.head, "Connection: close\r\n") != NULL;
    length = strstr(a.head, length_is);
    a.len = length == NULL || !with_body ? 0 : strtoul(length + strlen(length_is), NULL, 10);
    CHECK_EQ(length == NULL, a.status == 204 || a.status == 100);
    while (c->in_len < head_n + a.len) {
        CHECK(hear_more(c));
    }
    a.body = kl_malloc(a.len + 1);
    memcpy(a.body, c->in + head_n, a.len);
    a.body[a.len] = '\0';
    c->in_len -= head_n + a.len;
    memmove(c->in, c->in + head_n + a.len, c->in_len);
    return a;
}

static inline void hear(struct client *c, unsigned status, const char *body)
{
    struct answer a = hear_answer(c, true);

    CHECK_EQ(a.status, status);
    CHECK_STR(a.body, body);
    CHECK(!a.closes);
    kl_free(a.body);
}

/* Expects an error response from the server itself, followed by the end of the connection. */
static inline void hear_refusal(struct client *c, unsigned status)
{
    struct answer a = hear_answer(c, true);

    CHECK_EQ(a.status, status);
    CHECK(a.closes);
    CHECK_EQ(a.body[0], '{');
    kl_free(a.body);
    CHECK(is_over(c));
}

#define HOST      "Host: a\r\n"
#define GET(path) "GET " path " HTTP/1.1\r\n" HOST "\r\n"

#endif
