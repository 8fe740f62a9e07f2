/* Implements the listener for plain HTTP with poll() and non-blocking sockets. */
#include "common/http/listener.h"

#include "common/alloc.h"
#include "common/os/os.h"

#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum { TICK_MS = 100 }; /* The interval for checking timeouts and retrying a failed accept. */

struct connection {
    enum kl_http_step step; /* KL_HTTP_CLOSE marks an unused entry. */
    int fd;
    uint64_t number; /* Counts the accepted connections from 1; 0 in an unused entry. */
    uint64_t accepted_us;
    size_t sent;
    struct kl_http_transfer transfer;
};

struct kl_http_listener {
    struct kl_http_listener_options o;
    int fd, wake_fd;
    uint16_t port;
    /* Accepting pauses when descriptors run out, because the socket stays readable and the loop
     * would spin. */
    bool paused;
    bool has_thread;
    atomic_bool stopping;
    pthread_t thread;
    uint64_t accepted;
    struct connection connections[KL_HTTP_LISTENER_CONNS_MAX];
};

/* Reads the clock. Without a timeout the time stays 0, so that no connection expires. */
static uint64_t now_us(const struct kl_http_listener *l)
{
    return l->o.timeout_us == 0 ? 0 : l->o.now_us(l->o.clock);
}

static void close_connection(const struct kl_http_listener *l, struct connection *c)
{
    if (c->number == 0) {
        return;
    }
    if (c->transfer.pending != NULL) {
        l->o.release(c->transfer.pending);
    }
    (void)close(c->fd);
    kl_wipe(c->transfer.request, c->transfer.request_len);
    kl_free(c->transfer.request);
    kl_buf_wipe(&c->transfer.response);
    *c = (struct connection){.step = KL_HTTP_CLOSE};
}

static enum kl_http_step receive_more(const struct kl_http_listener *l, struct connection *c)
{
    struct kl_http_transfer *t = &c->transfer;
    /* On a TCP socket, MSG_TRUNC discards the input that follows the response. */
    const ssize_t n = c->sent != 0 ? recv(c->fd, t->request, l->o.request_max, MSG_TRUNC)
                                   : recv(c->fd, t->request + t->request_len,
                                          l->o.request_max - t->request_len, 0);

    if (n <= 0) {
        return n < 0 && (errno == EAGAIN || errno == EINTR) ? KL_HTTP_READ : KL_HTTP_CLOSE;
    }
    if (c->sent != 0) {
        return KL_HTTP_READ;
    }
    t->request_len += (size_t)n;
    return l->o.handle(l->o.arg, t);
}

static enum kl_http_step send_more(const struct kl_http_listener *l, struct connection *c)
{
    struct kl_buf *response = &c->transfer.response;
    const ssize_t n = send(c->fd, response->ptr + c->sent, response->len - c->sent, MSG_NOSIGNAL);

    if (n < 0) {
        return errno == EAGAIN || errno == EINTR ? KL_HTTP_SEND : KL_HTTP_CLOSE;
    }
    c->sent += (size_t)n;
    if (c->sent < response->len) {
        return KL_HTTP_SEND;
    }
    kl_buf_wipe(response);
    /* Closing with unread input resets the connection and can lose the response, so the client
     * closes first if a timeout bounds that wait. */
    return l->o.timeout_us != 0 && shutdown(c->fd, SHUT_WR) == 0 ? KL_HTTP_READ : KL_HTTP_CLOSE;
}

static void serve(const struct kl_http_listener *l, struct connection *c, bool ready)
{
    if (c->step == KL_HTTP_WAIT) {
        c->step = l->o.handle(l->o.arg, &c->transfer);
    } else if (c->step == KL_HTTP_READ && ready) {
        c->step = receive_more(l, c);
    }
    if (c->step == KL_HTTP_SEND && ready) {
        c->step = send_more(l, c);
    }
    if (c->step == KL_HTTP_CLOSE || now_us(l) - c->accepted_us > l->o.timeout_us) {
        close_connection(l, c);
    }
}

/* Accepts only one connection, so that a pending request is answered before new connections can
 * evict it. */
static bool accept_one(struct kl_http_listener *l)
{
    char *request = kl_calloc(1, l->o.request_max + 1);
    const int fd = request == NULL ? -1 : accept4(l->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    struct connection *oldest = &l->connections[0];

    if (fd < 0) {
        kl_free(request);
        return false;
    }
    for (size_t i = 1; i < l->o.connections_max; i++) {
        if (l->connections[i].number < oldest->number) {
            oldest = &l->connections[i];
        }
    }
    close_connection(l, oldest);
    *oldest = (struct connection){
        .step = KL_HTTP_READ,
        .fd = fd,
        .number = ++l->accepted,
        .accepted_us = now_us(l),
        .transfer = {.request = request},
    };
    return true;
}

void kl_http_listener_poll(struct kl_http_listener *l, int timeout_ms)
{
    enum { LISTENER, WAKE, FIRST };
    struct pollfd fds[FIRST + KL_HTTP_LISTENER_CONNS_MAX] = {
        [LISTENER] = {.fd = l->paused ? -1 : l->fd, .events = POLLIN},
        [WAKE] = {.fd = l->wake_fd, .events = POLLIN},
    };
    bool ticks = l->paused;
    eventfd_t wakes;

    for (size_t i = 0; i < l->o.connections_max; i++) {
        const struct connection *c = &l->connections[i];

        fds[FIRST + i].fd = c->step == KL_HTTP_READ || c->step == KL_HTTP_SEND ? c->fd : -1;
        fds[FIRST + i].events = c->step == KL_HTTP_SEND ? POLLOUT : POLLIN;
        ticks = ticks || (c->number != 0 && l->o.timeout_us != 0);
    }
    (void)poll(fds, FIRST + l->o.connections_max, ticks ? TICK_MS : timeout_ms);
    if (fds[WAKE].revents != 0) {
        (void)eventfd_read(l->wake_fd, &wakes);
    }
    for (size_t i = 0; i < l->o.connections_max && !atomic_load(&l->stopping); i++) {
        serve(l, &l->connections[i], fds[FIRST + i].revents != 0);
    }
    l->paused = fds[LISTENER].revents != 0 && !accept_one(l);
}

static void *run(void *arg)
{
    struct kl_http_listener *l = arg;

    while (!atomic_load(&l->stopping)) {
        kl_http_listener_poll(l, -1);
    }
    return NULL;
}

bool kl_http_listener_start(struct kl_http_listener *l, const char *thread_name)
{
    l->has_thread = kl_os_thread_start(&l->thread, run, l);
    if (l->has_thread) {
        (void)pthread_setname_np(l->thread, thread_name);
    }
    return l->has_thread;
}

struct kl_http_listener *kl_http_listener_new(const struct kl_http_listener_options *options,
                                              const struct sockaddr *address, socklen_t len)
{
    struct kl_http_listener *l = kl_calloc(1, sizeof *l);
    const int yes = 1;
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } bound = {.v6 = {.sin6_port = 0}};
    socklen_t bound_len = sizeof bound;

    assert(options->connections_max <= KL_HTTP_LISTENER_CONNS_MAX);
    if (l == NULL) {
        errno = ENOMEM;
        return NULL;
    }
    l->o = *options;
    l->wake_fd = eventfd(0, EFD_CLOEXEC);
    l->fd = socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (l->wake_fd < 0 || l->fd < 0 ||
        setsockopt(l->fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        bind(l->fd, address, len) != 0 || listen(l->fd, SOMAXCONN) != 0 ||
        getsockname(l->fd, &bound.any, &bound_len) != 0) {
        const int error = errno;

        kl_http_listener_free(l);
        errno = error;
        return NULL;
    }
    l->port = ntohs(address->sa_family == AF_INET ? bound.v4.sin_port : bound.v6.sin6_port);
    return l;
}

struct kl_http_listener *kl_http_listener_new_local(const struct kl_http_listener_options *options,
                                                    uint16_t port)
{
    const struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};

    return kl_http_listener_new(options, (const struct sockaddr *)&address, sizeof address);
}

uint16_t kl_http_listener_port(const struct kl_http_listener *l)
{
    return l->port;
}

void kl_http_listener_wake(const struct kl_http_listener *l)
{
    (void)eventfd_write(l->wake_fd, 1);
}

void kl_http_listener_free(struct kl_http_listener *l)
{
    if (l == NULL) {
        return;
    }
    if (l->has_thread) {
        atomic_store(&l->stopping, true);
        kl_http_listener_wake(l);
        (void)pthread_join(l->thread, NULL);
    }
    for (size_t i = 0; i < l->o.connections_max; i++) {
        close_connection(l, &l->connections[i]);
    }
    if (l->fd >= 0) {
        (void)close(l->fd);
    }
    if (l->wake_fd >= 0) {
        (void)close(l->wake_fd);
    }
    kl_free(l);
}
