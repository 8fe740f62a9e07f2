/*
 * Non-blocking sockets under edge-triggered epoll. An operation is tried at once, and
 * again after each event of its socket until it no longer would block.
 * Lock order: the poller's lock, then a socket's lock.
 */
#include "common/net/socket.h"

#include "common/alloc.h"
#include "common/os/fork.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum { EVENTS_MAX = 64, BUCKETS = 256 };

enum kind { ACCEPT, RECV, CONNECT, SEND };

enum waiter { AWAKE, ASLEEP, WOKEN };

struct operation {
    struct kl_socket_done done; /* Its function is NULL if no operation is in progress. */
    enum kind kind;
    void *bytes;
    size_t len;
};

struct kl_socket {
    struct kl_poller *poller;
    struct kl_socket *next; /* The next socket in the bucket. Guarded by the poller's lock. */
    int fd;
    pthread_mutex_t lock; /* Guards the members below. */
    bool closed;
    bool drained; /* A receive has emptied the socket, and no event has come since. */
    bool ending;  /* The peer has closed or failed. No further event will report that. */
    bool ended;   /* A receive has reported KL_SOCKET_END. */
    bool broken;  /* The connection has ended in both directions. */
    struct operation in, out;
};

struct kl_poller {
    pthread_mutex_t lock;
    int epoll, wake; /* Both are -1 after kl_poller_abandon(). */
    _Atomic enum waiter waiter;
    /* An event names a descriptor instead of a socket, which may be freed before it is handled. */
    struct kl_socket *buckets[BUCKETS];
};

union address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

const char *kl_socket_error_text(int error)
{
    const char *text = strerrordesc_np(error);

    return text == NULL ? "the connection was closed by this side" : text;
}

/* ---- operations ---- */

/* Returns 0 if the socket has connected, and otherwise -1 with errno set. */
static int connected(int fd)
{
    struct pollfd ready = {.fd = fd, .events = POLLOUT};
    int error = EAGAIN;
    socklen_t len = sizeof error;

    if (poll(&ready, 1, 0) == 1 && getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0) {
        return -1;
    }
    errno = error;
    return error == 0 ? 0 : -1;
}

static ssize_t perform(int fd, const struct operation *op)
{
    switch (op->kind) {
    case ACCEPT:
        return accept4(fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    case RECV:
        return recv(fd, op->bytes, op->len, 0);
    case SEND:
        return send(fd, op->bytes, op->len, MSG_NOSIGNAL);
    default:
        return connected(fd);
    }
}

/* Completes the operation unless it would block. The caller holds the socket's lock. */
static void attempt(struct kl_socket *s, struct operation *op)
{
    const struct kl_socket_done done = op->done;
    int error = KL_SOCKET_CLOSED;
    ssize_t n = 0;

    if (done.fn == NULL) {
        return;
    }
    if (!s->closed) {
        if (op->kind == RECV && (s->ended ? !s->broken : s->drained && !s->ending)) {
            return;
        }
        n = perform(s->fd, op);
        if (n < 0 && errno == EAGAIN) {
            return;
        }
        error = n < 0 ? errno : n == 0 && op->kind == RECV ? KL_SOCKET_END : 0;
        if (op->kind == RECV) {
            s->drained = n > 0 && (size_t)n < op->len;
            s->ended = n == 0;
        }
    }
    op->done.fn = NULL;
    done.fn(done.arg, error, n < 0 ? 0 : (size_t)n);
}

static void begin(struct kl_socket *s, struct operation next)
{
    struct operation *op = next.kind == ACCEPT || next.kind == RECV ? &s->in : &s->out;

    (void)pthread_mutex_lock(&s->lock);
    *op = next;
    attempt(s, op);
    (void)pthread_mutex_unlock(&s->lock);
}

/* Tries both operations again, after epoll has reported `events` or the socket has been closed. */
static void advance(struct kl_socket *s, uint32_t events, bool closing)
{
    (void)pthread_mutex_lock(&s->lock);
    s->closed = s->closed || closing;
    s->drained = false;
    s->ending = s->ending || (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0;
    s->broken = s->broken || (events & (EPOLLHUP | EPOLLERR)) != 0;
    attempt(s, &s->in);
    attempt(s, &s->out);
    (void)pthread_mutex_unlock(&s->lock);
}

void kl_socket_accept(struct kl_socket *listener, struct kl_socket_done done)
{
    begin(listener, (struct operation){done, ACCEPT, NULL, 0});
}

void kl_socket_recv(struct kl_socket *s, void *to, size_t room, struct kl_socket_done done)
{
    begin(s, (struct operation){done, RECV, to, room});
}

void kl_socket_send(struct kl_socket *s, void *from, size_t n, struct kl_socket_done done)
{
    begin(s, (struct operation){done, SEND, from, n});
}

size_t kl_socket_send_now(struct kl_socket *s, const void *from, size_t n)
{
    const ssize_t sent = send(s->fd, from, n, MSG_NOSIGNAL);

    return sent < 0 ? 0 : (size_t)sent;
}

/* ---- the poller ---- */

/* Returns the link to the socket with this descriptor, or the empty link at its bucket's end. */
static struct kl_socket **link_of(struct kl_poller *poller, int fd)
{
    struct kl_socket **link = &poller->buckets[fd % BUCKETS];

    while (*link != NULL && (*link)->fd != fd) {
        link = &(*link)->next;
    }
    return link;
}

void kl_poller_wait(struct kl_poller *poller, int timeout_ms)
{
    struct epoll_event events[EVENTS_MAX];
    const bool woken = atomic_exchange(&poller->waiter, ASLEEP) == WOKEN;
    const int n = epoll_wait(poller->epoll, events, EVENTS_MAX, woken ? 0 : timeout_ms);

    (void)atomic_exchange(&poller->waiter, AWAKE);
    kl_fork_block();
    (void)pthread_mutex_lock(&poller->lock);
    for (int i = 0; i < n; i++) {
        struct kl_socket *s = *link_of(poller, events[i].data.fd);

        if (s != NULL) {
            advance(s, events[i].events, false);
        }
    }
    (void)pthread_mutex_unlock(&poller->lock);
    kl_fork_unblock();
    /* The caller is about to look for all work that has been announced so far. */
    (void)atomic_exchange(&poller->waiter, AWAKE);
}

void kl_poller_wake(struct kl_poller *poller)
{
    /* Each write is an edge, so the counter need not be read. */
    if (atomic_exchange(&poller->waiter, WOKEN) == ASLEEP && poller->wake >= 0) {
        (void)eventfd_write(poller->wake, 1);
    }
}

static int watch(const struct kl_poller *poller, int fd, uint32_t events)
{
    struct epoll_event event = {.events = events, .data.fd = fd};

    return epoll_ctl(poller->epoll, EPOLL_CTL_ADD, fd, &event) == 0 ? 0 : errno;
}

static void close_descriptors(struct kl_poller *poller)
{
    if (poller->epoll >= 0) {
        (void)close(poller->epoll);
    }
    if (poller->wake >= 0) {
        (void)close(poller->wake);
    }
    poller->epoll = poller->wake = -1;
}

enum kl_status kl_poller_new(struct kl_poller **out)
{
    struct kl_poller *poller = kl_calloc(1, sizeof *poller);
    int error;

    if (poller == NULL) {
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_init(&poller->lock, NULL);
    poller->epoll = epoll_create1(EPOLL_CLOEXEC);
    poller->wake = poller->epoll < 0 ? -1 : eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    error = poller->wake < 0 ? errno : watch(poller, poller->wake, EPOLLIN | EPOLLET);
    if (error != 0) {
        kl_poller_free(poller);
        errno = error;
        return KL_IO;
    }
    *out = poller;
    return KL_OK;
}

void kl_poller_free(struct kl_poller *poller)
{
    if (poller != NULL) {
        close_descriptors(poller);
        (void)pthread_mutex_destroy(&poller->lock);
        kl_free(poller);
    }
}

void kl_poller_abandon(struct kl_poller *poller)
{
    close_descriptors(poller);
    for (size_t i = 0; i < BUCKETS; i++) {
        for (const struct kl_socket *s = poller->buckets[i]; s != NULL; s = s->next) {
            (void)close(s->fd);
        }
    }
}

/* ---- opening and closing ---- */

static void enable(int fd, int level, int option)
{
    const int yes = 1;

    (void)setsockopt(fd, level, option, &yes, sizeof yes);
}

/* Makes a socket of the descriptor, or closes the descriptor and returns an error. */
static int adopt(struct kl_poller *poller, int fd, struct kl_socket **out)
{
    struct kl_socket *s = kl_calloc(1, sizeof *s);
    int rv;

    enable(fd, IPPROTO_TCP, TCP_NODELAY);
    enable(fd, SOL_SOCKET, SO_KEEPALIVE);
    (void)pthread_mutex_lock(&poller->lock);
    rv = s == NULL ? ENOMEM : watch(poller, fd, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET);
    if (rv == 0) {
        s->poller = poller;
        s->fd = fd;
        (void)pthread_mutex_init(&s->lock, NULL);
        *link_of(poller, fd) = s;
        *out = s;
    } else {
        kl_free(s);
        (void)close(fd);
    }
    (void)pthread_mutex_unlock(&poller->lock);
    return rv;
}

/* Fills in a socket address and returns a new descriptor of its family, or -1. */
static int open_for(const struct kl_ip *ip, uint16_t port, union address *at, socklen_t *len)
{
    if (kl_ip_is_v4(ip)) {
        at->v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port)};
        memcpy(&at->v4.sin_addr, ip->bytes + 12, 4);
        *len = sizeof at->v4;
    } else {
        at->v6 = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = htons(port)};
        memcpy(&at->v6.sin6_addr, ip->bytes, sizeof ip->bytes);
        *len = sizeof at->v6;
    }
    return socket(at->any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
}

static uint16_t port_of(const union address *at)
{
    return ntohs(at->any.sa_family == AF_INET ? at->v4.sin_port : at->v6.sin6_port);
}

/* Closes the descriptor of a failed call and returns that call's error. */
static int abandon(int fd)
{
    const int rv = errno;

    (void)close(fd);
    return rv;
}

int kl_socket_listen(struct kl_poller *poller, const struct kl_ip *ip, uint32_t zone,
                     uint16_t *port, struct kl_socket **out)
{
    union address at;
    socklen_t len;
    const int fd = open_for(ip, *port, &at, &len);

    if (fd < 0) {
        return errno;
    }
    if (at.any.sa_family == AF_INET6) {
        at.v6.sin6_scope_id = zone;
    }
    enable(fd, SOL_SOCKET, SO_REUSEADDR);
    if (bind(fd, &at.any, len) != 0 || listen(fd, SOMAXCONN) != 0 ||
        getsockname(fd, &at.any, &len) != 0) {
        return abandon(fd);
    }
    *port = port_of(&at);
    return adopt(poller, fd, out);
}

struct kl_socket *kl_socket_accepted(struct kl_socket *listener, size_t count)
{
    struct kl_socket *s = NULL;

    (void)adopt(listener->poller, (int)count, &s);
    return s;
}

int kl_socket_connect(struct kl_poller *poller, const struct kl_ip *ip, uint16_t port,
                      struct kl_socket_done done, struct kl_socket **out)
{
    union address at;
    socklen_t len;
    const int fd = open_for(ip, port, &at, &len);
    int rv;

    if (fd < 0) {
        return errno;
    }
    if (connect(fd, &at.any, len) != 0 && errno != EINPROGRESS) {
        return abandon(fd);
    }
    rv = adopt(poller, fd, out);
    if (rv == 0) {
        begin(*out, (struct operation){done, CONNECT, NULL, 0});
    }
    return rv;
}

struct kl_ip kl_socket_ip_of(const struct sockaddr *address)
{
    union address at;
    struct kl_ip ip;

    if (address->sa_family == AF_INET) {
        memcpy(&at.v4, address, sizeof at.v4);
        return kl_ip_v4((const uint8_t *)&at.v4.sin_addr);
    }
    memcpy(&at.v6, address, sizeof at.v6);
    memcpy(ip.bytes, &at.v6.sin6_addr, sizeof ip.bytes);
    return ip;
}

bool kl_socket_remote(const struct kl_socket *s, struct kl_ip *ip, uint16_t *port)
{
    union address at = {.v6 = {.sin6_port = 0}};
    socklen_t len = sizeof at;

    if (getpeername(s->fd, &at.any, &len) != 0) {
        return false;
    }
    *ip = kl_socket_ip_of(&at.any);
    *port = port_of(&at);
    return true;
}

void kl_socket_close(struct kl_socket *s)
{
    advance(s, 0, true);
    if (s->poller->epoll >= 0) {
        (void)shutdown(s->fd, SHUT_RDWR);
    }
}

void kl_socket_free(struct kl_socket *s)
{
    if (s == NULL) {
        return;
    }
    kl_socket_close(s);
    (void)pthread_mutex_lock(&s->poller->lock);
    *link_of(s->poller, s->fd) = s->next;
    if (s->poller->epoll >= 0) {
        (void)epoll_ctl(s->poller->epoll, EPOLL_CTL_DEL, s->fd, NULL);
        (void)close(s->fd);
    }
    (void)pthread_mutex_unlock(&s->poller->lock);
    (void)pthread_mutex_destroy(&s->lock);
    kl_free(s);
}
