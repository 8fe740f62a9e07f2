/* Tests the HTTP server over real TLS. */
#include "tests/unit/gateway/http_site.h"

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
