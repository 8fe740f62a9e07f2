/*
 * Behaviour of nng that differs between its versions (server/docs/libraries.md). The program is
 * linked with --wrap=nng_aio_cancel and --wrap=nng_stream_dialer_dial, and has its own setsockopt.
 */
#include "tests/unit/net/net_fixture.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <nng/nng.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

void __real_nng_aio_cancel(nng_aio *aio);
void __wrap_nng_aio_cancel(nng_aio *aio);
void __real_nng_stream_dialer_dial(nng_stream_dialer *dialer, nng_aio *aio);
void __wrap_nng_stream_dialer_dial(nng_stream_dialer *dialer, nng_aio *aio);

/* ---- cancelling a finished send ---- */

static _Atomic unsigned finished_sends_cancelled;

/* Cancels as nng 1.12 does: a finished operation loses its result and keeps its byte count. */
void __wrap_nng_aio_cancel(nng_aio *aio)
{
    __real_nng_aio_cancel(aio);
    nng_aio_wait(aio);
    if (nng_aio_count(aio) != 0) {
        atomic_fetch_add(&finished_sends_cancelled, 1);
        nng_aio_finish(aio, NNG_ECANCELED);
    }
}

/* Bytes that were sent before the cancellation are not sent again, which would end TLS. */
TEST(nng, cancelled_send_is_not_repeated)
{
    enum { ROUNDS = 40 };
    static const uint8_t body[200000];
    struct fixture f;
    struct kl_conn *conn;
    size_t bytes = 0;

    fixture_init(&f, KL_TLS_SERVER);
    conn = fixture_dial(&f);
    CHECK(watch_opens(&f.client, 1));
    for (uint32_t i = 1; i <= ROUNDS; i++) {
        struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, i, {body, i % 4 == 0 ? sizeof body : i}};

        CHECK_OK(kl_conn_send(conn, &frame));
        bytes += frame.body.len;
        CHECK(watch_bytes(&f.client, bytes));
    }
    CHECK(atomic_load(&finished_sends_cancelled) != 0);
    CHECK_EQ(f.client.bytes, bytes);
    CHECK_EQ(f.client.closes, 0);
    kl_conn_release(conn);
    fixture_done(&f);
}

/* ---- closing a connection whose dial is completing ---- */

enum hold { HOLD_OFF, HOLD_NEXT, HOLD_ACTIVE };
static _Atomic int hold;

/* Pauses nng's poller after a connect has succeeded and before the dial has been completed. */
int setsockopt(int fd, int level, int name, const void *value, socklen_t len)
{
    int next = HOLD_NEXT;

    if (level == IPPROTO_TCP && name == TCP_NODELAY &&
        atomic_compare_exchange_strong(&hold, &next, HOLD_ACTIVE)) {
        while (atomic_load(&hold) == HOLD_ACTIVE) {
            (void)usleep(1000);
        }
    }
    return (int)syscall(SYS_setsockopt, fd, level, name, value, len);
}

/* Returns a socket that listens on loopback without nng, and writes its address. */
static int listen_plain(char *address, size_t address_len)
{
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof in;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    CHECK_EQ(bind(fd, (struct sockaddr *)&in, len), 0);
    CHECK_EQ(listen(fd, 1), 0);
    CHECK_EQ(getsockname(fd, (struct sockaddr *)&in, &len), 0);
    (void)snprintf(address, address_len, "127.0.0.1:%u", (unsigned)ntohs(in.sin_port));
    return fd;
}

/* The socket of the dial is closed. With nng 1.10, a cancelled dial is freed while still in use. */
TEST(nng, close_while_dial_completes)
{
    struct fixture f;
    struct kl_conn *conn;
    int listener;
    int accepted;

    fixture_init(&f, KL_TLS_SERVER);
    listener = listen_plain(f.address, sizeof f.address);
    atomic_store(&hold, HOLD_NEXT);
    conn = fixture_dial(&f);
    for (int waited = 0; waited < WAIT_MS && atomic_load(&hold) != HOLD_ACTIVE; waited++) {
        (void)usleep(1000);
    }
    CHECK_EQ(atomic_load(&hold), HOLD_ACTIVE);
    kl_conn_close(conn);
    (void)usleep(200000); /* gives the fault time to occur; correct code waits for the poller */
    atomic_store(&hold, HOLD_OFF);
    CHECK(watch_closes(&f.client, 1));
    accepted = accept(listener, NULL, NULL);
    CHECK(raw_closed(accepted, WAIT_MS));
    (void)close(accepted);
    (void)close(listener);
    kl_conn_release(conn);
    fixture_done(&f);
}

/* ---- a name server that does not answer ---- */

static _Atomic bool resolver_down;

/* Fails the dial with the code that nng 1.x gives to EAI_AGAIN. */
void __wrap_nng_stream_dialer_dial(nng_stream_dialer *dialer, nng_aio *aio)
{
    if (!atomic_load(&resolver_down)) {
        __real_nng_stream_dialer_dial(dialer, aio);
    } else if (nng_aio_begin(aio)) {
        nng_aio_finish(aio, NNG_EAGAIN);
    }
}

/* The reason names the lookup; nng's own text for it is only "Try again". */
TEST(nng, temporary_lookup_failure)
{
    struct fixture f;
    struct kl_conn *conn;

    fixture_init(&f, KL_TLS_SERVER);
    (void)snprintf(f.address, sizeof f.address, "node.invalid:%u", (unsigned)f.port);
    atomic_store(&resolver_down, true);
    conn = fixture_dial(&f);
    CHECK(watch_closes(&f.client, 1));
    atomic_store(&resolver_down, false);
    CHECK_STR(f.client.reason, "the name of the host cannot be resolved");
    kl_conn_release(conn);
    fixture_done(&f);
}
