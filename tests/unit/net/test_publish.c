/*
 * Tests that a connection is retained before it is added to its set. The service thread may close
 * and free a connection at any moment after kl_net_add(), and these tests force that worst case.
 * The program is linked with --wrap=kl_net_add.
 */
#include "tests/unit/net/net_fixture.h"

#include "common/net/conn.h"

#include <unistd.h>

enum kl_status __real_kl_net_add(struct kl_net *net, struct kl_conn *conn);
enum kl_status __wrap_kl_net_add(struct kl_net *net, struct kl_conn *conn);

enum whom { NOBODY, DIALED, ACCEPTED };
static _Atomic int end_at_once;

static size_t conns_of(struct kl_net *net)
{
    size_t n;

    (void)pthread_mutex_lock(&net->lock);
    n = net->conns;
    (void)pthread_mutex_unlock(&net->lock);
    return n;
}

enum kl_status __wrap_kl_net_add(struct kl_net *net, struct kl_conn *conn)
{
    bool it = atomic_load(&end_at_once) == (conn->accepted ? ACCEPTED : DIALED);
    size_t before = conns_of(net);
    enum kl_status st = __real_kl_net_add(net, conn);

    if (it && st == KL_OK) {
        atomic_store(&end_at_once, NOBODY);
        kl_conn_close(conn); /* as kl_net_free does */
        for (int waited = 0; waited < WAIT_MS && conns_of(net) > before; waited++) {
            (void)usleep(1000); /* wait until the set has dropped its reference */
        }
        CHECK_EQ(conns_of(net), before);
    }
    return st;
}

/* The caller gets a valid reference even if the connection closes before kl_conn_dial() returns. */
TEST(publish, dialed)
{
    struct fixture f;
    struct kl_frame ping = {.type = KL_FRAME_PING};
    struct kl_conn *conn;

    fixture_init(&f, KL_TLS_SERVER);
    atomic_store(&end_at_once, DIALED);
    conn = fixture_dial(&f);
    CHECK(watch_closes(&f.client, 1));
    CHECK_EQ(f.client.opens, 0);
    CHECK_STATUS(kl_conn_send(conn, &ping), KL_CLOSED);
    kl_conn_release(conn);
    fixture_done(&f);
}

/* The listener continues after a connection closes while it is being accepted. */
TEST(publish, accepted)
{
    struct fixture f;
    struct kl_conn *conn;

    fixture_init(&f, KL_TLS_SERVER);
    atomic_store(&end_at_once, ACCEPTED);
    conn = fixture_dial(&f);
    CHECK(watch_closes(&f.client, 1));
    CHECK(watch_closes(&f.server, 1));
    kl_conn_release(conn);
    conn = fixture_dial(&f);
    CHECK(watch_opens(&f.client, 1));
    kl_conn_release(conn);
    fixture_done(&f);
}

static void *accept_and_close(void *user, struct kl_conn *conn)
{
    kl_conn_close(conn);
    return user;
}

/* A connection that on_accept closes without refusing it still gets on_close. */
TEST(publish, closed_by_accept)
{
    struct fixture f;
    struct watch w;
    struct kl_listener_options options = {.on_accept = accept_and_close};
    struct kl_listener *listener = NULL;
    char err[256];
    int fd;

    fixture_init(&f, KL_TLS_SERVER);
    watch_init(&w, WATCH_COUNT);
    options.conn = fixture_options(&w);
    CHECK_OK(
        kl_listener_new(f.net, f.server_tls, "127.0.0.1:0", &options, &listener, err, sizeof err));
    fd = raw_connect(kl_listener_port(listener));
    CHECK(raw_closed(fd, WAIT_MS));
    CHECK(watch_closes(&w, 1));
    (void)close(fd);
    fixture_done(&f);
    watch_done(&w);
}
