/* Tests clients that close their sending side and then wait for their responses. */
#include "tests/unit/gateway/http_site.h"

#include <signal.h>

enum { FIN = 1, CLOSE_NOTIFY = 2, TLS_1_2 = 4 };
static const unsigned ways[] = {FIN, CLOSE_NOTIFY, FIN | CLOSE_NOTIFY, TLS_1_2 | FIN,
                                TLS_1_2 | FIN | CLOSE_NOTIFY};
enum { WAYS = sizeof ways / sizeof ways[0] };

static void begin(struct client *c, const struct site *s, unsigned way)
{
    (void)signal(SIGPIPE, SIG_IGN);
    *c = (struct client){.in = kl_malloc(ANSWER_MAX)};
    c->tls.fd = raw_connect(kl_http_server_port(s->server));
    c->tls.ctx = SSL_CTX_new(TLS_client_method());
    c->tls.ssl = SSL_new(c->tls.ctx);
    CHECK_EQ(SSL_set_max_proto_version(c->tls.ssl, (way & TLS_1_2) != 0 ? TLS1_2_VERSION : 0), 1);
    CHECK_EQ(SSL_set_fd(c->tls.ssl, c->tls.fd), 1);
    CHECK_EQ(SSL_connect(c->tls.ssl), 1);
}

/* The pause lets the server see the end before the test continues. */
static void stop_sending(struct client *c, unsigned way)
{
    CHECK((way & CLOSE_NOTIFY) == 0 || SSL_shutdown(c->tls.ssl) >= 0);
    if ((way & FIN) != 0) {
        (void)shutdown(c->tls.fd, SHUT_WR); /* The server may have closed already. */
    }
    (void)poll(NULL, 0, 20);
}

static bool frees_all_connections(const struct site *s)
{
    for (int i = 0; i < WAIT_MS && atomic_load(&s->net->bytes) != 0; i++) {
        (void)poll(NULL, 0, 1);
    }
    return atomic_load(&s->net->bytes) == 0;
}

static void expect_end(struct client *c, const struct site *s)
{
    CHECK(is_over(c));
    CHECK(frees_all_connections(s));
    client_close(c);
}

TEST(half_close, answers_every_complete_request)
{
    struct site s;

    site_open(&s, 0);
    for (size_t i = 0; i < WAYS; i++) {
        struct client c;
        struct waiting w;

        begin(&c, &s, ways[i]);
        say(&c, GET("/held") GET("/now") GET("/soon") "GET /incomplete");
        stop_sending(&c, ways[i]);
        w = take_held(&s);
        for (int ms = 0; ms < WAIT_MS && !kl_http_input_ended(w.x); ms++) {
            (void)poll(NULL, 0, 1);
        }
        CHECK(kl_http_input_ended(w.x));
        CHECK(!kl_http_gone(w.x));
        answer(w.x, 200, "late");
        hear(&c, 200, "late");
        hear(&c, 200, "GET /now 0");
        hear(&c, 200, "GET /soon 0");
        expect_end(&c, &s);
    }
    site_close(&s);
}

TEST(half_close, drops_a_truncated_request)
{
    struct site s;

    site_open(&s, 0);
    for (size_t i = 0; i < WAYS; i++) {
        struct client c;

        begin(&c, &s, ways[i]);
        say(&c, "PUT /now HTTP/1.1\r\n" HOST "Content-Length: 5\r\n\r\nabc");
        stop_sending(&c, ways[i]);
        expect_end(&c, &s);
    }
    site_close(&s);
    CHECK_EQ(s.served, 0);
}

/* The response exceeds the kernel's buffers, so the input ends while the server is closing. */
TEST(half_close, completes_a_long_last_response)
{
    static uint8_t body[7 << 20];
    struct site s;

    site_open(&s, 0);
    for (size_t i = 0; i < WAYS; i++) {
        struct client c;
        struct waiting w;
        struct answer a;

        begin(&c, &s, ways[i]);
        say(&c, "GET /held HTTP/1.1\r\n" HOST "Connection: close\r\n\r\n");
        w = take_held(&s);
        kl_http_known(w.x);
        kl_http_answer(w.x, 200, "", "text/plain", kl_bytes_of(body, sizeof body));
        stop_sending(&c, ways[i]);
        a = hear_answer(&c, true);
        CHECK_EQ(a.len, sizeof body);
        kl_free(a.body);
        expect_end(&c, &s);
    }
    site_close(&s);
}

TEST(half_close, frees_a_client_that_leaves_afterwards)
{
    struct site s;

    site_open(&s, 0);
    for (size_t i = 0; i < WAYS; i++) {
        struct client c;
        struct waiting w;

        begin(&c, &s, ways[i]);
        say(&c, GET("/held"));
        w = take_held(&s);
        kl_http_known(w.x);
        stop_sending(&c, ways[i]);
        client_close(&c);
        CHECK((ways[i] & TLS_1_2) != 0 || frees_all_connections(&s));
        answer(w.x, 200, "unread");
        CHECK(frees_all_connections(&s));
    }
    site_close(&s);
}
