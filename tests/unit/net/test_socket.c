/*
 * Tests the sockets that replace nng's streams for addresses that nng refuses. The program is
 * linked with --wrap for the two functions that pass an address to nng, so that the tests do not
 * depend on the addresses of this machine.
 */
#include "tests/unit/net/net_fixture.h"

#include "common/net/nng_transport.h"

#include <unistd.h>

int __wrap_nng_stream_listener_alloc(nng_stream_listener **out, const char *url);
void __wrap_nng_stream_dialer_dial(nng_stream_dialer *dialer, nng_aio *aio);

int __wrap_nng_stream_listener_alloc(nng_stream_listener **out, const char *url)
{
    (void)out;
    (void)url;
    return NNG_EADDRINVAL;
}

void __wrap_nng_stream_dialer_dial(nng_stream_dialer *dialer, nng_aio *aio)
{
    (void)dialer;
    if (nng_aio_begin(aio)) {
        nng_aio_finish(aio, NNG_EADDRINVAL);
    }
}

/* The messages exceed the kernel's buffers, so that sends have to wait in both directions. */
TEST(socket, carries_long_messages_and_reports_the_close)
{
    enum { ROUNDS = 12 };
    static const uint8_t body[1 << 20];
    const struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, {body, sizeof body}};
    struct fixture f;
    struct kl_conn *conn;

    fixture_init(&f, KL_TLS_SERVER);
    (void)snprintf(f.address, sizeof f.address, "LocalHost:%u", (unsigned)f.port);
    conn = fixture_dial(&f);
    CHECK(watch_opens(&f.server, 1));
    CHECK(kl_stream_of(conn).socket != NULL && kl_stream_of(f.server.conn).socket != NULL);
    CHECK_MEM(kl_conn_remote(f.server.conn), "127.0.0.1:", 10);
    kl_conn_known(f.server.conn);
    for (int i = 0; i < ROUNDS; i++) {
        CHECK_OK(kl_conn_send(conn, &frame));
    }
    CHECK(watch_bytes(&f.client, ROUNDS * sizeof body));
    kl_conn_close(conn);
    CHECK(watch_closes(&f.server, 1));
    kl_conn_release(conn);
    fixture_done(&f);
}

TEST(socket, errors_name_their_cause)
{
    const struct kl_listener_options options = {.conn = {.handler = &watch_handler}};
    struct kl_listener *second;
    struct fixture f;
    char err[256];

    fixture_init(&f, KL_TLS_SERVER);
    CHECK_STATUS(
        kl_listener_new(f.net, f.server_tls, f.address, &options, &second, err, sizeof err), KL_IO);
    CHECK(strstr(err, "Address in use") != NULL);
    kl_listener_free(f.listener);
    (void)snprintf(f.address, sizeof f.address, "a.localhost:%u", (unsigned)f.port);
    kl_conn_release(fixture_dial(&f));
    CHECK(watch_closes(&f.client, 1));
    CHECK_STR(f.client.reason, "Connection refused");
    (void)snprintf(f.address, sizeof f.address, "notlocalhost:%u", (unsigned)f.port);
    kl_conn_release(fixture_dial(&f));
    CHECK(watch_closes(&f.client, 2));
    CHECK_STR(f.client.reason, "the name of the host cannot be resolved");
    fixture_done(&f);
}

/* Only the HTTPS path starts the web poller. */
TEST(socket, https_has_one_path_for_every_spelling)
{
    static const char *const addresses[] = {"127.0.0.1:0", "0.0.0.0:0", "LocalHost:0"};
    const struct kl_listener_options options = {.conn = {.handler = &watch_handler}};
    struct kl_tls *tls = fixture_tls(KL_TLS_WEB, CERT_SERVER);

    for (size_t i = 0; i < sizeof addresses / sizeof addresses[0]; i++) {
        struct kl_listener *listener;
        struct kl_net *net;
        char err[256];

        CHECK_OK(kl_net_new(&net));
        CHECK_OK(kl_listener_new(net, tls, addresses[i], &options, &listener, err, sizeof err));
        CHECK(net->web != NULL && kl_listener_port(listener) != 0);
        kl_net_free(net);
    }
    kl_tls_free(tls);
}

/* Connections end at every stage of the dial and the handshake, and leave no descriptor behind. */
TEST(socket, closes_at_any_moment)
{
    enum { ROUNDS = 100 };
    struct fixture f;
    unsigned files;

    fixture_init(&f, KL_TLS_SERVER); /* nng opens its own descriptors on first use. */
    fixture_done(&f);
    files = test_open_files();
    fixture_init(&f, KL_TLS_SERVER);
    for (unsigned i = 0; i < ROUNDS; i++) {
        struct kl_conn *conn = fixture_dial(&f);

        (void)usleep(i * 20);
        if (i % 10 != 0) { /* The others are still open when the set is freed. */
            kl_conn_close(conn);
        }
        kl_conn_release(conn);
    }
    fixture_done(&f);
    CHECK_EQ(test_open_files(), files);
}
