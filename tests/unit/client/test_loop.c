/* Tests that a client with an event loop runs its callbacks only there, and never waits for it. */
#include "client/lib/client.h"
#include "tests/unit/client/fake.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { PATIENCE_MS = 60000, NODE_ID = 7 };

/* Only the test's thread may use this, so the thread sanitizer also detects a stray callback. */
struct loop {
    struct fake node;
    struct kluis_client *client;
    pthread_t thread;
    int fd;
    unsigned ok, missing, cancelled, traces, outages, notices;
};

/* Serves the secret of fake_serve(), except that Delete finds nothing. */
static void answer(struct fake_call *c)
{
    if (strstr(c->call->method, "Delete") != NULL) {
        fake_reason(c, KL_NOT_FOUND, "SECRET_NOT_FOUND", "no such secret");
    } else {
        fake_serve(c);
    }
}

static void open_client(struct loop *l, fake_fn fn)
{
    *l = (struct loop){.thread = pthread_self()};
    fake_start(&l->node, CERT_SERVER, fn, NULL);
    l->node.node_id = NODE_ID;
    l->node.forgetful = true;
    l->client = fake_client((struct fake *const[]){&l->node}, 1, false);
}

static void start(struct loop *l, fake_fn fn)
{
    open_client(l, fn);
    CHECK_EQ(kluis_loop_fd(l->client, &l->fd), KLUIS_OK);
}

static void stop(struct loop *l)
{
    kluis_close(l->client);
    fake_stop(&l->node);
}

static struct loop *on_own_thread(void *arg)
{
    struct loop *l = arg;

    CHECK(pthread_equal(l->thread, pthread_self()));
    return l;
}

static bool readable(const struct loop *l, int timeout_ms)
{
    return poll(&(struct pollfd){.fd = l->fd, .events = POLLIN}, 1, timeout_ms) == 1;
}

static void run_until(struct loop *l, const unsigned *count, unsigned n)
{
    while (*count < n) {
        CHECK(readable(l, PATIENCE_MS));
        CHECK_EQ(kluis_loop_dispatch(l->client), KLUIS_OK);
    }
}

static void count_result(void *arg, enum kluis_status status, struct kluis_secret *secret,
                         const char *message)
{
    struct loop *l = on_own_thread(arg);
    struct kluis_served served;

    kluis_last_served(&served);
    CHECK_STR(kluis_last_error(), message);
    CHECK((secret != NULL) == (status == KLUIS_OK));
    CHECK(status != KLUIS_OK || (served.node_id == NODE_ID && kluis_last_reason()[0] == '\0'));
    CHECK(status != KLUIS_NOT_FOUND || strcmp(kluis_last_reason(), "SECRET_NOT_FOUND") == 0);
    l->ok += status == KLUIS_OK;
    l->missing += status == KLUIS_NOT_FOUND;
    l->cancelled += status == KLUIS_CANCELLED;
    kluis_secret_free(secret);
}

static enum kluis_status get_async(struct loop *l, kluis_secret_fn done)
{
    return kluis_secret_get_async(l->client, "vault", "name", NULL, PATIENCE_MS, done, l);
}

static enum kluis_status get(struct loop *l)
{
    return kluis_secret_get(l->client, "vault", "name", NULL, PATIENCE_MS, NULL);
}

struct numbered {
    struct kl_notice notice;
    struct loop *loop;
    unsigned number;
};

static void count_notice(struct kl_notice *notice)
{
    const struct numbered *n = (struct numbered *)notice;

    CHECK_EQ(on_own_thread(n->loop)->notices++, n->number);
    kl_free(notice);
}

static void queue_notices(struct loop *l, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        struct numbered *notice = kl_malloc(sizeof *notice);

        CHECK(notice != NULL);
        *notice = (struct numbered){.notice.run = count_notice, .loop = l, .number = i};
        kl_dispatch(l->client, &notice->notice);
    }
}

TEST(loop, runs_results_on_the_callers_thread)
{
    struct loop l;

    start(&l, answer);
    CHECK(!readable(&l, 0) && kluis_loop_dispatch(l.client) == KLUIS_OK);
    for (unsigned i = 0; i < 100; i++) {
        CHECK_EQ(get_async(&l, count_result), KLUIS_OK);
        CHECK_EQ(kluis_secret_delete_async(l.client, "vault", "name", 0, count_result, &l),
                 KLUIS_OK);
    }
    CHECK(readable(&l, PATIENCE_MS) && l.ok + l.missing == 0);
    run_until(&l, &l.ok, 100);
    run_until(&l, &l.missing, 100);
    CHECK(!readable(&l, 0));
    CHECK_EQ(get(&l), KLUIS_OK); /* The thread may block again after a dispatch. */
    stop(&l);
}

TEST(loop, one_dispatch_is_bounded_and_signals_a_new_edge)
{
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    const int epoll = epoll_create1(EPOLL_CLOEXEC);
    struct loop l;

    start(&l, answer);
    CHECK_EQ(epoll_ctl(epoll, EPOLL_CTL_ADD, l.fd, &event), 0);
    queue_notices(&l, 3 * KL_CLIENT_DISPATCH_MAX);
    for (unsigned round = 1; round <= 3; round++) {
        CHECK_EQ(epoll_wait(epoll, &event, 1, 0), 1);
        CHECK_EQ(kluis_loop_dispatch(l.client), KLUIS_OK);
        CHECK_EQ(l.notices, round * KL_CLIENT_DISPATCH_MAX);
    }
    CHECK_EQ(epoll_wait(epoll, &event, 1, 0), 0);
    CHECK_EQ(get_async(&l, count_result), KLUIS_OK);
    CHECK_EQ(epoll_wait(epoll, &event, 1, PATIENCE_MS), 1);
    CHECK(kluis_loop_dispatch(l.client) == KLUIS_OK && l.ok == 1);
    CHECK_EQ(close(epoll), 0);
    stop(&l);
}

static void try_everything(void *arg, enum kluis_status status, struct kluis_secret *secret,
                           const char *message)
{
    struct loop *l = arg;

    count_result(arg, status, secret, message);
    CHECK_EQ(get(l), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_loop_dispatch(l->client), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(get_async(l, count_result), status == KLUIS_OK ? KLUIS_OK : KLUIS_CANCELLED);
}

TEST(loop, a_callback_starts_calls_but_neither_blocks_nor_dispatches)
{
    struct loop l;

    start(&l, answer);
    CHECK_EQ(get_async(&l, try_everything), KLUIS_OK);
    run_until(&l, &l.ok, 2);
    stop(&l);
}

TEST(loop, close_delivers_what_is_pending_and_closes_the_descriptor)
{
    struct loop l;
    int again = -1;

    start(&l, fake_silent);
    CHECK(kluis_loop_fd(l.client, &again) == KLUIS_OK && again == l.fd);
    CHECK_EQ(fcntl(l.fd, F_GETFD), FD_CLOEXEC);
    queue_notices(&l, 200);
    for (unsigned i = 0; i < 200; i++) {
        CHECK_EQ(get_async(&l, try_everything), KLUIS_OK);
    }
    CHECK_EQ(kluis_loop_fd(l.client, NULL), KLUIS_INVALID_ARGUMENT);
    stop(&l);
    CHECK(l.notices == 200 && l.cancelled == 200);
    CHECK_STR(kluis_last_field(), "fd"); /* The callbacks have not replaced the last failure. */
    CHECK(fcntl(l.fd, F_GETFD) == -1 && errno == EBADF);
}

static void count_trace(void *arg, const struct kluis_trace *trace)
{
    struct loop *l = on_own_thread(arg);

    if (strcmp(trace->method, "/kluis.v1.Secrets/Get") == 0) {
        CHECK(trace->status == KLUIS_OK && trace->tries_n != 0);
        CHECK_STR(trace->tries[0]->address, l->node.address);
        l->traces++;
    }
}

TEST(loop, blocking_calls_do_not_wait_for_it_and_their_traces_are_bounded)
{
    struct loop l;

    start(&l, answer);
    CHECK_EQ(get(&l), KLUIS_OK);
    kluis_on_trace(l.client, count_trace, &l);
    for (unsigned i = 0; i < KL_CLIENT_REPORTS_MAX + 50; i++) {
        CHECK_EQ(get(&l), KLUIS_OK);
    }
    CHECK_EQ(l.traces, 0);
    /* The trace of an asynchronous call is never dropped, and arrives with its result. */
    CHECK_EQ(get_async(&l, count_result), KLUIS_OK);
    run_until(&l, &l.ok, 1);
    /* The traces of node discovery may have taken a few of the places. */
    CHECK(l.traces > KL_CLIENT_REPORTS_MAX - 10 && l.traces <= KL_CLIENT_REPORTS_MAX + 1);
    stop(&l);
}

static void count_outage(void *arg, const char *address, const char *why)
{
    struct loop *l = on_own_thread(arg);

    CHECK(strcmp(address, l->node.address) == 0 && why[0] != '\0');
    l->outages++;
}

TEST(loop, reports_an_unreachable_node)
{
    struct loop l;

    start(&l, answer);
    fake_stop(&l.node);
    kluis_on_waiting(l.client, count_outage, &l);
    CHECK_EQ(get_async(&l, count_result), KLUIS_OK);
    run_until(&l, &l.outages, 1);
    kluis_close(l.client);
    CHECK(l.outages == 1 && l.cancelled == 1);
}

TEST(loop, undelivered_results_count_against_the_limit_of_calls)
{
    struct loop l;

    start(&l, answer);
    CHECK_EQ(get_async(&l, count_result), KLUIS_OK);
    CHECK(readable(&l, PATIENCE_MS));
    queue_notices(&l, KL_CLIENT_CALLS_MAX - 1);
    CHECK_EQ(get_async(&l, count_result), KLUIS_EXHAUSTED);
    CHECK(strstr(kluis_last_error(), "65536") != NULL);
    CHECK_EQ(get(&l), KLUIS_OK);
    CHECK(kluis_loop_dispatch(l.client) == KLUIS_OK && l.ok == 1);
    CHECK_EQ(get_async(&l, count_result), KLUIS_OK);
    run_until(&l, &l.ok, 2);
    stop(&l);
}

struct gate {
    struct kl_notice notice;
    pthread_barrier_t barrier;
};

static void hold_thread(struct kl_notice *notice)
{
    struct gate *gate = (struct gate *)notice;

    (void)pthread_barrier_wait(&gate->barrier);
    (void)pthread_barrier_wait(&gate->barrier);
}

TEST(loop, takes_over_the_notices_of_the_timer_thread)
{
    struct gate gate = {.notice.run = hold_thread};
    struct loop l;

    open_client(&l, answer);
    CHECK_EQ(kluis_loop_dispatch(l.client), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_loop_dispatch(NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(pthread_barrier_init(&gate.barrier, NULL, 2), 0);
    kl_dispatch(l.client, &gate.notice);
    (void)pthread_barrier_wait(&gate.barrier);
    queue_notices(&l, 3);
    CHECK_EQ(kluis_loop_fd(l.client, &l.fd), KLUIS_OK);
    (void)pthread_barrier_wait(&gate.barrier);
    run_until(&l, &l.notices, 3);
    stop(&l);
    CHECK_EQ(pthread_barrier_destroy(&gate.barrier), 0);
}
