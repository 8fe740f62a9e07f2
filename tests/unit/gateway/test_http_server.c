/*
 * Tests the HTTP server over real TLS. A small test application answers immediately, from another
 * thread, or on demand.
 */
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

static void answer(struct kl_http_exchange *x, unsigned status, const char *text)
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
static void serve(void *arg, struct kl_http_exchange *x, const struct kl_http_head *head,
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

static void *answer_soon(void *arg)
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

static size_t body_max(void *arg, const struct kl_http_head *head)
{
    (void)arg;
    return strcmp(head->path, "/short") == 0 ? 10 : BODY_MAX;
}

static void refuse(void *arg, unsigned status, const char *why, struct kl_buf *body)
{
    (void)arg;
    CHECK_OK(kl_buf_printf(body, "{\"%u\": \"%s\"}", status, why));
}

static uint64_t site_clock(void *ctx)
{
    (void)ctx;
    return test_now_ms() * 1000;
}

static void site_open(struct site *s, unsigned conns_max)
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

static void site_close(struct site *s)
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
static struct waiting take_held(struct site *s)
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

static void client_open(struct client *c, const struct site *s)
{
    const struct timeval wait = {WAIT_MS / 1000, 0};

    raw_tls_open(&c->tls, kl_http_server_port(s->server));
    (void)setsockopt(c->tls.fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
    c->in = kl_malloc(ANSWER_MAX);
    c->in_len = 0;
}

static void client_close(struct client *c)
{
    raw_tls_close(&c->tls);
    kl_free(c->in);
}

static void say_bytes(struct client *c, const void *p, size_t n)
{
    CHECK_EQ(SSL_write(c->tls.ssl, p, (int)n), (int)n);
}

static void say(struct client *c, const char *text)
{
    say_bytes(c, text, strlen(text));
}

static bool hear_more(struct client *c)
{
    int n = SSL_read(c->tls.ssl, c->in + c->in_len, (int)(ANSWER_MAX - 1 - c->in_len));

    c->in_len += n > 0 ? (size_t)n : 0;
    c->in[c->in_len] = '\0';
    return n > 0;
}

/* Returns true if the server has closed TLS cleanly and no data is left to read. */
static bool is_over(struct client *c)
{
    int n;

    if (c->in_len != 0) {
        return false;
    }
    n = SSL_read(c->tls.ssl, c->in, 1);
    return n <= 0 && SSL_get_error(c->tls.ssl, n) == SSL_ERROR_ZERO_RETURN;
}

/* Reads one response. Pass false for with_body after a HEAD request. */
static struct answer hear_answer(struct client *c, bool with_body)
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

static void hear(struct client *c, unsigned status, const char *body)
{
    struct answer a = hear_answer(c, true);

    CHECK_EQ(a.status, status);
    CHECK_STR(a.body, body);
    CHECK(!a.closes);
    kl_free(a.body);
}

/* Expects an error response from the server itself, followed by the end of the connection. */
static void hear_refusal(struct client *c, unsigned status)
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

/* ---- requests ---- */

TEST(http_server, serves_one_after_the_other)
{
    struct site s;
    struct client c;
    struct answer a;

    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, GET("/now"));
    hear(&c, 200, "GET /now 0");
    say(&c, "PUT /soon HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\nhello");
    hear(&c, 200, "PUT /soon 5");
    say(&c, "POST /echo HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\nhello");
    hear(&c, 200, "hello");
    say(&c, GET("/empty"));
    hear(&c, 204, "");
    say(&c, "GET /now HTTP/1.1\r\n" HOST "Connection: close\r\n\r\n");
    a = hear_answer(&c, true);
    CHECK(a.closes);
    kl_free(a.body);
    CHECK(is_over(&c));
    client_close(&c);
    site_close(&s);
}

/* Requests are parsed alike whether sent as one TLS record per byte or all in one record. */
TEST(http_server, any_pieces)
{
    static const char text[] =
        "\r\nPOST /echo HTTP/1.1\r\n" HOST "Transfer-Encoding: chunked\r\n\r\n"
        "5;a=b\r\nhello\r\n00000006\r\n world\r\n0;c\r\nX: y\r\nZ:\r\n\r\n" GET("/now");
    struct site s;
    struct client c;

    site_open(&s, 0);
    client_open(&c, &s);
    for (size_t i = 0; i < sizeof text - 1; i++) {
        say_bytes(&c, text + i, 1);
    }
    hear(&c, 200, "hello world");
    hear(&c, 200, "GET /now 0");
    say(&c, text);
    hear(&c, 200, "hello world");
    hear(&c, 200, "GET /now 0");
    client_close(&c);
    site_close(&s);
}

/* Pipelined requests are answered in order, whichever thread produces each response. */
TEST(http_server, pipelined)
{
    enum { ROUNDS = 20, EACH = 50 };
    struct site s;
    struct client c;
    char text[8192];

    site_open(&s, 0);
    client_open(&c, &s);
    for (int round = 0; round < ROUNDS; round++) {
        size_t n = 0;

        for (int i = 0; i < EACH; i++) {
            n += (size_t)snprintf(text + n, sizeof text - n,
                                  "PUT /%s/%d HTTP/1.1\r\n" HOST "Content-Length: 2\r\n\r\n\r\n",
                                  i % 3 == 0 ? "now" : "soon", i);
        }
        say(&c, text);
        for (int i = 0; i < EACH; i++) {
            char want[32];

            (void)snprintf(want, sizeof want, "PUT /%s/%d 2", i % 3 == 0 ? "now" : "soon", i);
            hear(&c, 200, want);
        }
    }
    client_close(&c);
    site_close(&s);
}

/* A response to HEAD has a Content-Length but no body, so the next response follows its head. */
TEST(http_server, head)
{
    struct site s;
    struct client c;
    struct answer a;

    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, "HEAD /now HTTP/1.1\r\n" HOST "\r\n" GET("/now"));
    a = hear_answer(&c, false);
    CHECK_EQ(a.status, 200);
    CHECK(strstr(a.head, "Content-Length: 11\r\n") != NULL);
    kl_free(a.body);
    hear(&c, 200, "GET /now 0");
    client_close(&c);
    site_close(&s);
}

TEST(http_server, says_continue)
{
    struct site s;
    struct client c;

    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, "PUT /echo HTTP/1.1\r\n" HOST "Expect: 100-continue\r\nContent-Length: 2\r\n\r\n");
    hear(&c, 100, "");
    say(&c, "ok");
    hear(&c, 200, "ok");
    say(&c, "PUT /short HTTP/1.1\r\n" HOST "Expect: 100-continue\r\nContent-Length: 11\r\n\r\n");
    hear_refusal(&c, 413); /* refused before the body is sent */
    client_close(&c);
    site_close(&s);
}

/* A response that is held back is sent only when the last hold is released. */
TEST(http_server, holds)
{
    struct site s;
    struct client c;
    struct waiting w;

    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, GET("/held"));
    w = take_held(&s);
    kl_http_hold(w.x);
    kl_http_hold(w.x);
    answer(w.x, 200, "late");
    kl_http_let_go(w.x);
    CHECK_EQ(poll(&(struct pollfd){c.tls.fd, POLLIN, 0}, 1, 200), 0);
    kl_http_let_go(w.x);
    hear(&c, 200, "late");
    client_close(&c);
    site_close(&s);
}

/* ---- what is refused ---- */

TEST(http_server, refuses)
{
#define CHUNKED "POST /short HTTP/1.1\r\n" HOST "Transfer-Encoding: chunked\r\n\r\n"
    static const struct {
        unsigned status;
        const char *text;
    } cases[] = {
        {400, "hello\r\n\r\n"},
        {400, "GET /now HTTP/1.1\n"
              "Host: a\n\n"},
        {400, "GET /now HTTP/1.1\r\n\r\n"},
        {400, "PUT /now HTTP/1.0\r\n" HOST "Transfer-Encoding: chunked\r\n\r\n"},
        {505, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"},
        {400, "PUT /now HTTP/1.1\r\n" HOST
              "Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"},
        {413, "PUT /short HTTP/1.1\r\n" HOST "Content-Length: 11\r\n\r\n"},
        {413, CHUNKED "b\r\n"},
        {413, CHUNKED "a\r\n0123456789\r\n1\r\n"},
        {413, CHUNKED "ffffffff\r\n"},
        {400, CHUNKED "100000000\r\n"},
        {400, CHUNKED "\r\n"},
        {400, CHUNKED "-1\r\n"},
        {400, CHUNKED "0x1\r\n"},
        {400, CHUNKED " 1\r\n"},
        {400, CHUNKED "1 \r\n"},
        {400, CHUNKED "1;a=\"b\r\n"},
        {400, CHUNKED "1\n"},
        {400, CHUNKED "1\r\nab"
                      "\r\n"},
        {400, CHUNKED "1\r\na\n"},
        {400, CHUNKED "1\r\na\r\n\r\n"},
        {400, CHUNKED "0\r\nA: b\rc\r\n\r\n"},
    };
    struct site s;

    site_open(&s, 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct client c;

        client_open(&c, &s);
        say(&c, cases[i].text);
        hear_refusal(&c, cases[i].status);
        client_close(&c);
    }
    CHECK_EQ(s.served, 0);
    site_close(&s);
#undef CHUNKED
}

TEST(http_server, long_heads_and_lines)
{
    static const char *const begins[] = {
        "GET /now HTTP/1.1\r\n" HOST "A: ",
        "POST /now HTTP/1.1\r\n" HOST "Transfer-Encoding: chunked\r\n\r\n0\r\nA: ",
    };
    static char much[KL_HTTP_HEAD_MAX];
    struct site s;

    memset(much, 'a', sizeof much);
    site_open(&s, 0);
    for (size_t i = 0; i < 2; i++) {
        struct client c;

        client_open(&c, &s);
        say(&c, begins[i]);
        say_bytes(&c, much, sizeof much);
        hear_refusal(&c, i == 0 ? 431 : 400);
        client_close(&c);
    }
    site_close(&s);
}

/* A plain HTTP request receives a plain HTTP error that says the port uses HTTPS. */
TEST(http_server, without_tls)
{
    static const char get[] = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
    char in[1024] = "";
    size_t n = 0;
    struct site s;
    ssize_t more;
    int fd;

    site_open(&s, 0);
    fd = raw_connect(kl_http_server_port(s.server));
    CHECK(send(fd, get, sizeof get - 1, MSG_NOSIGNAL) > 0);
    while ((more = recv(fd, in + n, sizeof in - 1 - n, 0)) > 0) {
        n += (size_t)more;
        in[n] = '\0';
    }
    CHECK_EQ(strncmp(in, "HTTP/1.1 400 Bad Request\r\n", 26), 0);
    CHECK(strstr(in, "\r\n\r\nThis port speaks HTTPS") != NULL);
    CHECK_EQ(strlen(strstr(in, "\r\n\r\n") + 4), 38); /* its Content-Length */
    (void)close(fd);
    site_close(&s);
}

/* ---- memory limits ---- */

/* Discards any remaining data and checks that the server closes the connection. */
static void check_ends(struct client *c)
{
    while (hear_more(c)) {
    }
    c->in_len = 0;
    CHECK(is_over(c));
}

/* Too much pipelined data closes the connection, but only after the pending response is sent. */
TEST(http_server, floods)
{
    static char more[4 * KL_HTTP_AHEAD_MAX];
    struct site s;
    struct client c;
    struct answer a;
    struct waiting w;

    memset(more, 'x', sizeof more);
    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, GET("/held"));
    w = take_held(&s);
    say_bytes(&c, more, sizeof more);
    (void)poll(NULL, 0, 200); /* let the server read most of the data */
    answer(w.x, 200, "held");
    a = hear_answer(&c, true);
    CHECK_EQ(a.status, 200);
    CHECK_STR(a.body, "held");
    kl_free(a.body);
    check_ends(&c);
    CHECK_EQ(s.served, 1);
    client_close(&c);
    site_close(&s);
}

/* A large request counts towards the connection's memory only until it is answered. */
TEST(http_server, counts_memory)
{
    static char body[BODY_MAX];
    struct kl_net_counters held;
    struct kl_net_counters after;
    struct site s;
    struct client c;
    char head[128];

    site_open(&s, 0);
    client_open(&c, &s);
    (void)snprintf(head, sizeof head, "PUT /held HTTP/1.1\r\n" HOST "Content-Length: %d\r\n\r\n",
                   BODY_MAX);
    say(&c, head);
    say_bytes(&c, body, sizeof body);
    {
        struct waiting w = take_held(&s);

        for (int i = 0; i < WAIT_MS / 10; i++) { /* it is counted when the read ends */
            kl_net_counters(s.net, &held);
            if (held.bytes > BODY_MAX) {
                break;
            }
            (void)poll(NULL, 0, 10);
        }
        answer(w.x, 200, "held");
    }
    hear(&c, 200, "held");
    kl_net_counters(s.net, &after);
    CHECK(held.bytes > BODY_MAX);
    CHECK(after.bytes < BODY_MAX / 2);
    client_close(&c);
    site_close(&s);
}

/* ---- slow clients ---- */

static void set_frame_ms(struct site *s, unsigned ms)
{
    s->net->limits.frame_ms = ms; /* set before any client connects */
}

/* A client that stops in the middle of a request head is disconnected. */
TEST(http_server, slow_head)
{
    struct site s;
    struct client c;

    site_open(&s, 0);
    set_frame_ms(&s, 500);
    client_open(&c, &s);
    say(&c, GET("/now") "GET ");
    hear(&c, 200, "GET /now 0");
    say(&c, "/now ");
    CHECK(raw_closed(c.tls.fd, WAIT_MS));
    client_close(&c);
    site_close(&s);
}

/* Sending single bytes does not extend the deadline for a request head. */
TEST(http_server, trickles)
{
    const uint64_t start_ms = test_now_ms();
    struct site s;
    struct client c;
    bool ended = false;

    site_open(&s, 0);
    set_frame_ms(&s, 500);
    client_open(&c, &s);
    say(&c, "GET /now HTTP/1.1\r\n" HOST "A: ");
    while (!ended && test_now_ms() < start_ms + WAIT_MS) {
        ended = SSL_write(c.tls.ssl, "a", 1) != 1 || raw_closed(c.tls.fd, 50);
    }
    CHECK(ended);
    CHECK_EQ(s.served, 0);
    client_close(&c);
    site_close(&s);
}

/* The deadline for a long body is renewed as long as the upload makes enough progress. */
TEST(http_server, long_upload)
{
    enum { PARTS = 8, PART = BODY_MAX / PARTS, PAUSE_MS = 700, TIME_MS = 4000 };
    static char part[PART];
    struct site s;
    struct client c;

    site_open(&s, 0);
    set_frame_ms(&s, TIME_MS);
    client_open(&c, &s);
    say(&c, "PUT /now HTTP/1.1\r\n" HOST "Content-Length: 4194304\r\n\r\n");
    for (int i = 0; i < PARTS; i++) { /* every two parts renew the deadline */
        (void)poll(NULL, 0, PAUSE_MS);
        say_bytes(&c, part, sizeof part);
    }
    hear(&c, 200, "PUT /now 4194304");
    client_close(&c);
    site_close(&s);
}

/* ---- shutting down ---- */

TEST(http_server, drains)
{
    struct site s;
    struct client idle;
    struct client busy;
    struct answer a;
    struct waiting w;

    site_open(&s, 0);
    client_open(&idle, &s);
    client_open(&busy, &s);
    say(&idle, GET("/now"));
    hear(&idle, 200, "GET /now 0");
    say(&busy, GET("/held"));
    w = take_held(&s);
    kl_http_server_drain(s.server);
    CHECK(is_over(&idle));
    answer(w.x, 200, "held");
    a = hear_answer(&busy, true);
    CHECK_STR(a.body, "held");
    CHECK(a.closes);
    kl_free(a.body);
    CHECK(is_over(&busy));
    client_close(&idle);
    client_close(&busy);
    site_close(&s);
}

static void *free_server(void *arg)
{
    struct site *s = arg;

    kl_http_server_free(s->server);
    return NULL;
}

/* Freeing the server waits for a pending request to be answered, even if its client has left. */
TEST(http_server, leaves_and_ends)
{
    struct site s;
    struct client c;
    struct waiting w;
    pthread_t freeing;

    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, GET("/held"));
    w = take_held(&s);
    CHECK(!kl_http_gone(w.x));
    CHECK_EQ(strncmp(kl_http_remote(w.x), "127.0.0.1:", 10), 0);
    client_close(&c);
    for (int i = 0; i < WAIT_MS / 10 && !kl_http_gone(w.x); i++) {
        (void)poll(NULL, 0, 10);
    }
    CHECK(kl_http_gone(w.x));
    CHECK_EQ(pthread_create(&freeing, NULL, free_server, &s), 0);
    (void)poll(NULL, 0, 100);
    answer(w.x, 200, "nobody");
    (void)pthread_join(freeing, NULL);
    s.server = NULL;
    site_close(&s);
}

/* Freeing the server waits for a response that its client is still reading. */
TEST(http_server, ends_behind_long_answers)
{
    enum { LONG = 32 << 20 }; /* far more than the socket buffers hold */
    struct site s;
    struct client c;
    struct waiting w;
    pthread_t freeing;
    char *body = kl_calloc(1, LONG);
    size_t came = 0;
    int n;

    site_open(&s, 0);
    client_open(&c, &s);
    say(&c, GET("/held"));
    w = take_held(&s);
    kl_http_answer(w.x, 200, "", "application/octet-stream", kl_bytes_of(body, LONG));
    CHECK_EQ(pthread_create(&freeing, NULL, free_server, &s), 0);
    (void)poll(NULL, 0, 300);
    while ((n = SSL_read(c.tls.ssl, c.in, ANSWER_MAX)) > 0) {
        came += (size_t)n;
    }
    CHECK(came > LONG);
    client_close(&c);
    (void)pthread_join(freeing, NULL);
    s.server = NULL;
    site_close(&s);
    kl_free(body);
}

/* When authenticated clients fill all slots, the least recently used one is evicted, and those that
 * were used recently stay connected. */
TEST(http_server, makes_room)
{
    enum { PLACES = 3 };
    struct site s;
    struct client clients[PLACES];
    struct client late;

    site_open(&s, PLACES);
    for (int i = 0; i < PLACES; i++) {
        client_open(&clients[i], &s);
        say(&clients[i], GET("/known"));
        hear(&clients[i], 200, "GET /known 0");
    }
    say(&clients[0], GET("/known"));
    hear(&clients[0], 200, "GET /known 0");
    client_open(&late, &s);
    say(&late, GET("/known"));
    hear(&late, 200, "GET /known 0");
    CHECK(raw_closed(clients[1].tls.fd, WAIT_MS));
    for (int i = 0; i < PLACES; i += 2) {
        say(&clients[i], GET("/now"));
        hear(&clients[i], 200, "GET /now 0");
    }
    for (int i = 0; i < PLACES; i++) {
        client_close(&clients[i]);
    }
    client_close(&late);
    site_close(&s);
}

/* TLS 1.2 cannot update its keys, so the connection is closed at the keys' record limit. */
TEST(http_server, old_tls)
{
    struct site s;
    struct client c = {.in = kl_malloc(ANSWER_MAX)};
    unsigned answers = 0;
    struct answer a = {0};

    site_open(&s, 0);
    s.net->limits.key_records = 20;
    c.tls.fd = raw_connect(kl_http_server_port(s.server));
    c.tls.ctx = SSL_CTX_new(TLS_client_method());
    CHECK_EQ(SSL_CTX_set_max_proto_version(c.tls.ctx, TLS1_2_VERSION), 1);
    c.tls.ssl = SSL_new(c.tls.ctx);
    CHECK_EQ(SSL_set_fd(c.tls.ssl, c.tls.fd), 1);
    CHECK_EQ(SSL_connect(c.tls.ssl), 1);
    while (!a.closes) {
        say(&c, GET("/now"));
        a = hear_answer(&c, true);
        CHECK_EQ(a.status, 200);
        kl_free(a.body);
        CHECK(++answers <= 20);
    }
    CHECK(answers > 5);
    CHECK(is_over(&c));
    client_close(&c);
    site_close(&s);
}

/* ---- concurrent clients ---- */

struct crowd {
    struct site *site;
    uint64_t seed;
    unsigned answers;
};

/* Repeatedly connects, pipelines a few requests, reads some responses and disconnects. */
static void *visit(void *arg)
{
    enum { VISITS = 12 };
    struct crowd *crowd = arg;

    for (int i = 0; i < VISITS; i++) {
        const unsigned requests = 1 + (unsigned)(test_random(&crowd->seed) % 8);
        const unsigned heard = (unsigned)(test_random(&crowd->seed) % (requests + 1));
        struct client c;

        client_open(&c, crowd->site);
        for (unsigned k = 0; k < requests; k++) {
            say(&c, k % 2 == 0 ? GET("/soon") : GET("/now"));
        }
        for (unsigned k = 0; k < heard; k++) {
            hear(&c, 200, k % 2 == 0 ? "GET /soon 0" : "GET /now 0");
            crowd->answers++;
        }
        client_close(&c);
    }
    return NULL;
}

TEST(http_server, crowd)
{
    enum { THREADS = 4 };
    pthread_t threads[THREADS];
    struct crowd crowds[THREADS];
    uint64_t seed = test_seed();
    struct site s;
    unsigned answers = 0;

    site_open(&s, 0);
    for (int i = 0; i < THREADS; i++) {
        crowds[i] = (struct crowd){.site = &s, .seed = test_random(&seed) | 1};
        CHECK_EQ(pthread_create(&threads[i], NULL, visit, &crowds[i]), 0);
    }
    for (int i = 0; i < THREADS; i++) {
        (void)pthread_join(threads[i], NULL);
        answers += crowds[i].answers;
    }
    (void)pthread_mutex_lock(&s.lock); /* abandoned requests may still be running */
    CHECK(answers <= s.served && answers != 0);
    (void)pthread_mutex_unlock(&s.lock);
    site_close(&s);
}
