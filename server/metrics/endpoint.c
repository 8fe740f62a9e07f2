/* Implements the metrics and health endpoint as a small single-threaded HTTP server. */
#include "server/metrics/endpoint.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "server/http/http.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum { TICK_MS = 250, ANSWER_HEAD_MAX = 512, TLS_HANDSHAKE = 0x16 };
enum { REUSE_TIMES = 10, REUSE_MAX_US = 1000000 };

/* The state of a connection. LINGERING follows the response: closing with unread input would reset
 * the connection and could lose the response. */
enum state { FREE, READING, WAITING, WRITING, LINGERING };

/* A download has two owners, its connection and its producer, and either may end first. */
struct kl_download {
    struct kl_endpoint *endpoint;
    atomic_uint owners;
    atomic_bool ended; /* Once this is set, the endpoint's thread may read `status` and `der`. */
    enum kl_status status;
    struct kl_buf der;
    bool bodiless;
};

struct visitor {
    enum state state;
    int fd;
    uint64_t came_us;
    struct kl_buf bytes; /* Holds the request, and later the response. */
    size_t sent;
    struct kl_download *download; /* Set in the state WAITING. */
};

struct kl_endpoint {
    struct kl_endpoint_options o;
    int listener;
    int stop;              /* An eventfd that tells the thread to stop. */
    int wake;              /* An eventfd that tells the thread that a download has ended. */
    atomic_uint downloads; /* The downloads that exist, including those of closed connections. */
    uint16_t port;
    pthread_t thread;
    struct kl_buf exposition; /* The most recently generated metrics text. */
    uint64_t reuse_until_us;
    struct visitor visitors[KL_METRICS_CONNS_MAX];
};

static void release(struct kl_download *d)
{
    if (d != NULL && atomic_fetch_sub(&d->owners, 1) == 1) {
        atomic_fetch_sub(&d->endpoint->downloads, 1);
        kl_buf_wipe(&d->der);
        kl_free(d);
    }
}

void kl_download_end(struct kl_download *download, enum kl_status status, struct kl_bytes der)
{
    download->status = status == KL_OK ? kl_buf_put(&download->der, der.ptr, der.len) : status;
    atomic_store(&download->ended, true);
    (void)eventfd_write(download->endpoint->wake, 1);
    release(download);
}

static void dismiss(struct visitor *v)
{
    release(v->download);
    v->download = NULL;
    if (v->state != FREE) {
        (void)close(v->fd);
        kl_buf_wipe(&v->bytes);
        v->state = FREE;
    }
}

/* ---- responses ---- */

struct answer {
    unsigned status;
    const char *type; /* The content type; NULL for plain text. */
    bool bodiless;    /* True for a HEAD request, whose response has no body. */
    struct kl_buf body;
    struct kl_download *download; /* If this is set, the response comes later. */
};

static void say(struct answer *a, unsigned status, const char *line)
{
    kl_buf_clear(&a->body);
    a->status = kl_buf_printf(&a->body, "%s\n", line) == KL_OK ? status : 503;
}

/* Copies the metrics text to out. The text is cached for a multiple of the time that it took to
 * generate, so that a flood of scrapes does not delay health probes. */
static enum kl_status expose(struct kl_endpoint *p, struct kl_buf *out)
{
    const uint64_t began_us = kl_clock_mono_us(p->o.clock);

    if (began_us >= p->reuse_until_us) {
        struct kl_exposition e = {.text = &p->exposition};
        uint64_t reuse_us;

        kl_buf_clear(&p->exposition);
        p->o.expose(p->o.arg, &e);
        if (e.status != KL_OK) {
            return e.status;
        }
        reuse_us = (kl_clock_mono_us(p->o.clock) - began_us) * REUSE_TIMES;
        p->reuse_until_us = began_us + (reuse_us < REUSE_MAX_US ? reuse_us : REUSE_MAX_US);
    }
    return kl_buf_put(out, p->exposition.ptr, p->exposition.len);
}

static void start_download(struct kl_endpoint *p, const char *path, struct answer *a)
{
    struct kl_download *d =
        atomic_load(&p->downloads) < KL_METRICS_CONNS_MAX ? kl_calloc(1, sizeof *d) : NULL;

    if (d == NULL) {
        say(a, 503, "too many revocation lists are being downloaded; try again");
        return;
    }
    d->endpoint = p;
    d->der = KL_BUF(KL_RECORD_MAX);
    d->bodiless = a->bodiless;
    atomic_init(&d->owners, 2);
    atomic_init(&d->ended, false);
    atomic_fetch_add(&p->downloads, 1);
    a->download = d;
    p->o.download(p->o.arg, path, d);
}

static void probe(const struct kl_endpoint *p, bool (*passes)(void *arg, char *why, size_t why_len),
                  struct answer *a)
{
    char why[160] = "";
    const bool ok = passes(p->o.arg, why, sizeof why);

    say(a, ok ? 200 : 503, ok ? "ok" : why);
}

static void route(struct kl_endpoint *p, const struct kl_http_head *head, struct answer *a)
{
    a->bodiless = strcmp(head->method, "HEAD") == 0;
    if (!a->bodiless && strcmp(head->method, "GET") != 0) {
        say(a, 405, "the method must be GET or HEAD");
    } else if (strcmp(head->path, "/livez") == 0) {
        say(a, 200, "ok");
    } else if (strcmp(head->path, "/readyz") == 0) {
        probe(p, p->o.ready, a);
    } else if (strcmp(head->path, "/emergencyz") == 0) {
        probe(p, p->o.readable, a);
    } else if (strcmp(head->path, "/metrics") == 0) {
        a->status = 200;
        a->type = expose(p, &a->body) == KL_OK ? "text/plain; version=0.0.4; charset=utf-8" : NULL;
        /* Send no partial metrics, because Prometheus would treat the missing series as ended. */
        if (a->type == NULL) {
            say(a, 500, "the node ran out of memory while generating the metrics");
        }
    } else if (strncmp(head->path, "/crl/", 5) == 0) {
        if (p->o.download == NULL) {
            say(a, 404, "this port serves revocation lists only if crl_url is configured");
        } else {
            start_download(p, head->path + 5, a);
        }
    } else {
        say(a, 404, "the path must be /metrics, /livez, /readyz or /emergencyz");
    }
}

/* Parses the request and chooses the response. Leaves a->status at 0 while the request is
 * incomplete, and for a download. */
static void consider(struct kl_endpoint *p, struct kl_buf *request, struct answer *a)
{
    const size_t end = kl_http_head_end(kl_buf_bytes(request));

    if (request->ptr[0] == TLS_HANDSHAKE) {
        say(a, 400, "this port speaks plain HTTP: use http://");
    } else if (end != 0) {
        struct kl_http_head head;
        const char *why = "";
        const unsigned refusal = kl_http_line_read((char *)request->ptr, end, &head, &why);

        if (refusal == 0) {
            route(p, &head, a);
        } else {
            say(a, refusal, why);
        }
    } else if (request->len == request->max) {
        say(a, 431, "request line and headers are longer than 24 KiB");
    }
}

static enum kl_status pack(const struct answer *a, struct kl_buf *out)
{
    enum kl_status st =
        kl_buf_printf(out,
                      "HTTP/1.1 %u %s\r\n"
                      "Content-Type: %s\r\n"
                      "Content-Length: %zu\r\n"
                      "Allow: GET, HEAD\r\n"
                      "Cache-Control: no-store\r\n"
                      "Connection: close\r\n\r\n",
                      a->status, kl_http_reason(a->status),
                      a->type != NULL ? a->type : "text/plain; charset=utf-8", a->body.len);

    return st != KL_OK || a->bodiless ? st : kl_buf_put(out, a->body.ptr, a->body.len);
}

/* The next functions serve one connection, and return false when it must be closed. */

static bool send_more(struct visitor *v)
{
    const ssize_t n = send(v->fd, v->bytes.ptr + v->sent, v->bytes.len - v->sent, MSG_NOSIGNAL);

    if (n < 0) {
        return errno == EAGAIN || errno == EINTR;
    }
    v->sent += (size_t)n;
    if (v->sent < v->bytes.len) {
        return true;
    }
    kl_buf_wipe(&v->bytes);
    v->state = LINGERING;
    return shutdown(v->fd, SHUT_WR) == 0;
}

/* Starts to send the response, and frees its body. */
static bool respond(struct visitor *v, struct answer *a)
{
    enum kl_status st;

    kl_buf_wipe(&v->bytes);
    v->bytes = KL_BUF(ANSWER_HEAD_MAX + a->body.len);
    v->state = WRITING;
    st = pack(a, &v->bytes);
    kl_buf_wipe(&a->body);
    return st == KL_OK && send_more(v);
}

static bool await_download(struct visitor *v)
{
    struct kl_download *d = v->download;
    struct answer a = {.bodiless = d->bodiless, .body = KL_BUF(KL_RECORD_MAX)};

    if (!atomic_load(&d->ended)) {
        return true;
    }
    if (d->status == KL_OK) {
        a.status = 200;
        a.type = "application/pkix-crl";
        a.body = d->der;
        d->der = KL_BUF(0);
    } else if (d->status == KL_NOT_FOUND) {
        say(&a, 404, "no revocation list exists at this path; use /crl/VAULT/AUTHORITY.crl");
    } else {
        say(&a, 503, "the revocation list is not available at the moment; try again");
    }
    v->download = NULL;
    release(d);
    return respond(v, &a);
}

static bool receive_more(struct kl_endpoint *p, struct visitor *v)
{
    uint8_t in[4096];
    const size_t room = v->bytes.max - v->bytes.len;
    const ssize_t n = recv(v->fd, in, room < sizeof in ? room : sizeof in, 0);
    struct answer a = {.body = KL_BUF(KL_METRICS_BYTES_MAX)};

    if (n <= 0 || v->state == LINGERING) {
        return n > 0 || (n < 0 && (errno == EAGAIN || errno == EINTR));
    }
    if (kl_buf_put(&v->bytes, in, (size_t)n) != KL_OK) {
        return false;
    }
    consider(p, &v->bytes, &a);
    if (a.download != NULL) {
        v->download = a.download;
        v->state = WAITING;
    }
    return a.status == 0 || respond(v, &a);
}

static bool serve(struct kl_endpoint *p, struct visitor *v, bool ready)
{
    if (v->state == WAITING) {
        return await_download(v);
    }
    return !ready || (v->state == WRITING ? send_more(v) : receive_more(p, v));
}

/* Accepts one connection per loop iteration, so that a pending request is answered before new
 * connections can evict it. */
static bool admit(struct kl_endpoint *p)
{
    const int fd = accept4(p->listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    struct visitor *place = &p->visitors[0];

    if (fd < 0) {
        return false;
    }
    for (size_t i = 1; i < KL_METRICS_CONNS_MAX && place->state != FREE; i++) {
        if (p->visitors[i].state == FREE || p->visitors[i].came_us < place->came_us) {
            place = &p->visitors[i];
        }
    }
    dismiss(place);
    *place = (struct visitor){.state = READING,
                              .fd = fd,
                              .came_us = kl_clock_mono_us(p->o.clock),
                              .bytes = KL_BUF(KL_HTTP_HEAD_MAX)};
    return true;
}

static void *run(void *arg)
{
    enum { LISTENER = KL_METRICS_CONNS_MAX, STOP, WAKE, FDS };
    struct kl_endpoint *p = arg;
    struct pollfd fds[FDS];
    /* Accepting pauses when descriptors run out, because the listener stays readable and the loop
     * would spin. */
    bool pause = false;

    do {
        bool ticks = pause;

        for (size_t i = 0; i < KL_METRICS_CONNS_MAX; i++) {
            const struct visitor *v = &p->visitors[i];

            fds[i] = (struct pollfd){.fd = v->state == FREE || v->state == WAITING ? -1 : v->fd,
                                     .events = v->state == WRITING ? POLLOUT : POLLIN};
            ticks = ticks || v->state != FREE;
        }
        fds[LISTENER] = (struct pollfd){.fd = pause ? -1 : p->listener, .events = POLLIN};
        fds[STOP] = (struct pollfd){.fd = p->stop, .events = POLLIN};
        fds[WAKE] = (struct pollfd){.fd = p->wake, .events = POLLIN};
        (void)poll(fds, FDS, ticks ? TICK_MS : -1);
        if (fds[WAKE].revents != 0) {
            eventfd_t ended;

            (void)eventfd_read(p->wake, &ended);
        }
        for (size_t i = 0; i < KL_METRICS_CONNS_MAX; i++) {
            struct visitor *v = &p->visitors[i];
            const bool goes_on = serve(p, v, fds[i].revents != 0);

            if (!goes_on || kl_clock_mono_us(p->o.clock) - v->came_us >
                                KL_METRICS_EXCHANGE_MS * UINT64_C(1000)) {
                dismiss(v);
            }
        }
        pause = fds[LISTENER].revents != 0 && !admit(p);
    } while (fds[STOP].revents == 0);
    return NULL;
}

/* ---- starting and stopping ---- */

/* The next two functions return NULL on success, or else the reason for the failure. */
static const char *listen_at(struct kl_endpoint *p, const struct addrinfo *at)
{
    const int yes = 1;
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } bound = {.v6 = {.sin6_port = 0}};
    socklen_t len = sizeof bound;

    p->listener = socket(at->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (p->listener < 0 ||
        setsockopt(p->listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        bind(p->listener, at->ai_addr, at->ai_addrlen) != 0 ||
        listen(p->listener, SOMAXCONN) != 0 || getsockname(p->listener, &bound.any, &len) != 0) {
        return strerrordesc_np(errno);
    }
    p->port = ntohs(at->ai_family == AF_INET ? bound.v4.sin_port : bound.v6.sin6_port);
    return NULL;
}

static const char *open_listener(struct kl_endpoint *p)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    const struct addrinfo *v4;
    char host[KL_NET_HOST_MAX + 1];
    char service[8];
    const char *why;
    int rc;

    if (kl_address_split(p->o.address, host, &p->port) != KL_OK) {
        return "the address must have the form HOST:PORT";
    }
    (void)snprintf(service, sizeof service, "%u", (unsigned)p->port);
    rc = getaddrinfo(host, service, &hints, &found);
    if (rc != 0) {
        return gai_strerror(rc);
    }
    /* Prefer IPv4, because "localhost" also resolves to ::1 on hosts where IPv6 is disabled. */
    v4 = found;
    while (v4->ai_family != AF_INET && v4->ai_next != NULL) {
        v4 = v4->ai_next;
    }
    why = listen_at(p, v4->ai_family == AF_INET ? v4 : found);
    freeaddrinfo(found);
    return why;
}

static void destroy(struct kl_endpoint *p)
{
    for (size_t i = 0; i < KL_METRICS_CONNS_MAX; i++) {
        dismiss(&p->visitors[i]);
    }
    if (p->listener >= 0) {
        (void)close(p->listener);
    }
    if (p->stop >= 0) {
        (void)close(p->stop);
    }
    if (p->wake >= 0) {
        (void)close(p->wake);
    }
    kl_buf_wipe(&p->exposition);
    kl_free(p);
}

enum kl_status kl_endpoint_new(const struct kl_endpoint_options *options, struct kl_endpoint **out,
                               char *err, size_t err_len)
{
    struct kl_endpoint *p = kl_calloc(1, sizeof *p);
    const char *why;

    if (p == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    p->o = *options;
    p->exposition = KL_BUF(KL_METRICS_BYTES_MAX);
    p->listener = -1;
    p->stop = eventfd(0, EFD_CLOEXEC);
    p->wake = eventfd(0, EFD_CLOEXEC);
    why = p->stop < 0 || p->wake < 0 ? strerrordesc_np(errno) : open_listener(p);
    if (why == NULL && pthread_create(&p->thread, NULL, run, p) != 0) {
        why = "the thread of the metrics endpoint could not be started";
    }
    if (why != NULL) {
        (void)snprintf(err, err_len, "listen_metrics: cannot listen on %s: %s", options->address,
                       why);
        destroy(p);
        return KL_IO;
    }
    (void)pthread_setname_np(p->thread, "kluis-metrics");
    *out = p;
    return KL_OK;
}

uint16_t kl_endpoint_port(const struct kl_endpoint *endpoint)
{
    return endpoint->port;
}

void kl_endpoint_free(struct kl_endpoint *endpoint)
{
    if (endpoint != NULL) {
        (void)eventfd_write(endpoint->stop, 1);
        (void)pthread_join(endpoint->thread, NULL);
        destroy(endpoint);
    }
}
