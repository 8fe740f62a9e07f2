/*
 * Tests the connection sets of libkluis, which use sockets instead of nng. The program is linked with
 * --wrap for getaddrinfo(), so that no test asks a name server.
 */
#include "tests/unit/net/net_fixture.h"

#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

int __real_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                       struct addrinfo **out);
int __wrap_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                       struct addrinfo **out);

static atomic_uint silent_lookups, slow_lookups;
static const struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};

int __wrap_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                       struct addrinfo **out)
{
    if (strcmp(host, "silent.test") == 0) {
        silent_lookups++;
        (void)poll(NULL, 0, -1);
    }
    if (strcmp(host, "slow.test") == 0) {
        slow_lookups++;
        (void)usleep(1000000);
    }
    if (strcmp(host, "two.test") != 0 || hints->ai_family != AF_INET) {
        return EAI_NONAME;
    }
    /* Nothing listens at the first address. */
    return __real_getaddrinfo("127.0.0.2", service, &numeric, out) != 0
               ? EAI_FAIL
               : __real_getaddrinfo("127.0.0.1", service, &numeric, &(*out)->ai_next);
}

static struct kl_conn *dial(struct fixture *f, struct kl_net *net, const char *host)
{
    const struct kl_conn_options options = fixture_options(&f->client);
    struct kl_conn *conn = NULL;
    char address[64];

    (void)snprintf(address, sizeof address, "%s:%u", host, (unsigned)f->port);
    CHECK_OK(kl_conn_dial(net, f->client_tls, address, &options, &conn));
    return conn;
}

static struct kl_net *begin(struct fixture *f)
{
    struct kl_net *net = NULL;

    fixture_init(f, KL_TLS_SERVER);
    CHECK_OK(kl_net_new_client(&net));
    return net;
}

/* The messages exceed the kernel's buffers, so that sends have to wait in both directions. */
TEST(client_set, tries_each_address_and_carries_long_messages)
{
    enum { ROUNDS = 12 };
    static const uint8_t body[1 << 20];
    const struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, {body, sizeof body}};
    struct fixture f;
    struct kl_net *net = begin(&f);
    struct kl_conn *conn = dial(&f, net, "two.test");

    CHECK(watch_opens(&f.server, 1));
    kl_conn_known(f.server.conn);
    for (int i = 0; i < ROUNDS; i++) {
        CHECK_OK(kl_conn_send(conn, &frame));
    }
    CHECK(watch_bytes(&f.client, ROUNDS * sizeof body));
    kl_conn_release(conn);
    kl_net_free(net);
    CHECK(watch_closes(&f.server, 1));
    fixture_done(&f);
}

/* The kernel ignores connection attempts at the first address, because its queue is full. */
TEST(client_set, moves_past_a_silent_address)
{
    struct fixture f;
    struct kl_net *net = begin(&f);
    const struct sockaddr_in first = {
        .sin_family = AF_INET, .sin_port = htons(f.port), .sin_addr = {htonl(INADDR_LOOPBACK + 1)}};
    const int listener = socket(AF_INET, SOCK_STREAM, 0);
    const int filler = socket(AF_INET, SOCK_STREAM, 0);

    CHECK_EQ(bind(listener, (const struct sockaddr *)&first, sizeof first), 0);
    CHECK_EQ(listen(listener, 0), 0);
    CHECK_EQ(connect(filler, (const struct sockaddr *)&first, sizeof first), 0);
    kl_conn_release(dial(&f, net, "two.test"));
    CHECK(watch_closes(&f.client, 1));
    CHECK_EQ(f.client.status, KL_TIMEOUT);
    kl_conn_release(dial(&f, net, "two.test"));
    CHECK(watch_opens(&f.client, 1));
    kl_net_free(net);
    (void)close(filler);
    (void)close(listener);
    fixture_done(&f);
}

static void hold_thread(void *user, struct kl_conn *conn, uint64_t node)
{
    struct fixture *f = user;
    const struct kl_frame frame = {.type = KL_FRAME_GOAWAY};

    (void)conn, (void)node;
    CHECK(watch_opens(&f->server, 1));
    CHECK_OK(kl_conn_send(f->server.conn, &frame));
    while (kl_conn_queued(f->server.conn) != 0) {
        (void)usleep(1000);
    }
    kl_conn_close(f->server.conn);
}

static void pass_frames(void *user, struct kl_conn *conn, const struct kl_frame *frames, size_t n)
{
    watch_handler.on_frames(&((struct fixture *)user)->client, conn, frames, n);
}

static void pass_close(void *user, struct kl_conn *conn, enum kl_status status, const char *reason)
{
    watch_handler.on_close(&((struct fixture *)user)->client, conn, status, reason);
}

/* Both arrive while the service thread is busy, so one event of epoll stands for them. */
TEST(client_set, notices_a_close_directly_behind_data)
{
    static const struct kl_conn_handler handler = {hold_thread, pass_frames, pass_close};
    struct fixture f;
    struct kl_net *net = begin(&f);
    const struct kl_conn_options options = {.handler = &handler, .user = &f};
    struct kl_conn *conn = NULL;

    CHECK_OK(kl_conn_dial(net, f.client_tls, f.address, &options, &conn));
    CHECK(watch_closes(&f.client, 1));
    CHECK_EQ(f.client.frames, 1);
    CHECK_STR(f.client.reason, "the connection was closed by the other side");
    kl_conn_release(conn);
    kl_net_free(net);
    fixture_done(&f);
}

TEST(client_set, errors_name_their_cause)
{
    struct fixture f;
    struct kl_net *net = begin(&f);

    kl_conn_release(dial(&f, net, "missing.test"));
    CHECK(watch_closes(&f.client, 1));
    CHECK_EQ(f.client.status, KL_NOT_FOUND);
    kl_listener_free(f.listener);
    kl_conn_release(dial(&f, net, "a.localhost"));
    CHECK(watch_closes(&f.client, 2));
    CHECK_STR(f.client.reason, "Connection refused");
    kl_net_free(net);
    fixture_done(&f);
}

/* glibc opens a library at the first cancellation, so this case must precede all that cancel. */
TEST(client_set, ends_a_lookup_when_no_file_can_be_opened)
{
    struct fixture f;
    struct kl_net *net = begin(&f);
    struct rlimit files;

    kl_conn_release(dial(&f, net, "slow.test"));
    while (slow_lookups == 0) {
        (void)usleep(1000);
    }
    CHECK_EQ(getrlimit(RLIMIT_NOFILE, &files), 0);
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &(struct rlimit){0, files.rlim_max}), 0);
    kl_net_free(net);
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &files), 0);
    CHECK_EQ(f.client.closes, 1);
    fixture_done(&f);
}

/* The lookup never returns, so kl_net_free() returns only if it can stop the thread. */
TEST(client_set, a_silent_name_server_costs_one_thread_and_blocks_nothing)
{
    enum { DIALS = 10 };
    struct fixture f;
    struct kl_net *net = begin(&f);

    for (int i = 0; i < DIALS; i++) {
        kl_conn_release(dial(&f, net, "silent.test"));
    }
    kl_conn_release(dial(&f, net, "127.0.0.1"));
    CHECK(watch_opens(&f.client, 1));
    CHECK(watch_closes(&f.client, DIALS));
    CHECK_EQ(f.client.status, KL_TIMEOUT);
    kl_net_free(net);
    CHECK_EQ(silent_lookups, 1);
    fixture_done(&f);
}

/* Connections end at every stage of the lookup, the dial and the handshake. */
TEST(client_set, closes_at_any_moment)
{
    enum { ROUNDS = 100 };
    struct fixture f;

    fixture_init(&f, KL_TLS_SERVER);
    for (unsigned i = 0; i < ROUNDS; i++) {
        struct kl_net *net = NULL;
        struct kl_conn *conn;

        CHECK_OK(kl_net_new_client(&net));
        conn = dial(&f, net, i % 2 == 0 ? "two.test" : "127.0.0.1");
        (void)usleep(i * 20);
        if (i % 3 == 0) {
            kl_conn_close(conn);
        }
        kl_net_free(net);
        CHECK_EQ(f.client.closes, i + 1);
        kl_conn_release(conn);
    }
    fixture_done(&f);
}
