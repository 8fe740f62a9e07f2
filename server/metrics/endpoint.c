/* Implements the routes of the metrics and health endpoint. */
#include "server/metrics/endpoint.h"

#include "common/alloc.h"
#include "common/http/listener.h"
#include "common/limits.h"
#include "server/http/http.h"

#include <errno.h>
#include <netdb.h>
#include <stdatomic.h>
#include <stdio.h>

enum { ANSWER_HEAD_MAX = 512, TLS_HANDSHAKE = 0x16 };
enum { REUSE_TIMES = 10, REUSE_MAX_US = 1000000 };

/* A download has two owners, its connection and its producer, and either may end first. */
struct kl_download {
    struct kl_endpoint *endpoint;
    atomic_uint owners;
    atomic_bool ended; /* Once this is set, the endpoint's thread may read `status` and `der`. */
    enum kl_status status;
    struct kl_buf der;
    bool bodiless;
};

struct kl_endpoint {
    struct kl_endpoint_options o;
    struct kl_http_listener *listener;
    atomic_uint downloads;    /* The downloads that exist, including those of closed connections. */
    struct kl_buf exposition; /* The most recently generated metrics text. */
    uint64_t reuse_until_us;
};

static void release(void *download)
{
    struct kl_download *d = download;

    if (atomic_fetch_sub(&d->owners, 1) == 1) {
        atomic_fetch_sub(&d->endpoint->downloads, 1);
        kl_buf_wipe(&d->der);
        kl_free(d);
    }
}

void kl_download_end(struct kl_download *download, enum kl_status status, struct kl_bytes der)
{
    download->status = status == KL_OK ? kl_buf_put(&download->der, der.ptr, der.len) : status;
    atomic_store(&download->ended, true);
    kl_http_listener_wake(download->endpoint->listener);
    release(download);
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
static void read_request(struct kl_endpoint *p, char *request, size_t len, struct answer *a)
{
    const size_t end = kl_http_head_end(kl_bytes_of(request, len));

    if (request[0] == TLS_HANDSHAKE) {
        say(a, 400, "this port speaks plain HTTP: use http://");
    } else if (end != 0) {
        struct kl_http_head head;
        const char *why = "";
        const unsigned refusal = kl_http_line_read(request, end, &head, &why);

        if (refusal == 0) {
            route(p, &head, a);
        } else {
            say(a, refusal, why);
        }
    } else if (len == KL_HTTP_HEAD_MAX) {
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

/* Chooses the response for a download that has ended, and releases the download. */
static void finish_download(struct kl_download *d, struct answer *a)
{
    a->bodiless = d->bodiless;
    if (d->status == KL_OK) {
        a->status = 200;
        a->type = "application/pkix-crl";
        a->body = d->der;
        d->der = KL_BUF(0);
    } else if (d->status == KL_NOT_FOUND) {
        say(a, 404, "no revocation list exists at this path; use /crl/VAULT/AUTHORITY.crl");
    } else {
        say(a, 503, "the revocation list is not available at the moment; try again");
    }
    release(d);
}

static enum kl_http_step handle(void *endpoint, struct kl_http_transfer *t)
{
    struct kl_download *download = t->pending;
    struct answer a = {.body = KL_BUF(KL_METRICS_BYTES_MAX)};
    enum kl_status st;

    if (download == NULL) {
        read_request(endpoint, t->request, t->request_len, &a);
        t->pending = a.download;
    } else if (atomic_load(&download->ended)) {
        finish_download(download, &a);
        t->pending = NULL;
    }
    if (a.status == 0) {
        return t->pending == NULL ? KL_HTTP_READ : KL_HTTP_WAIT;
    }
    t->response = KL_BUF(ANSWER_HEAD_MAX + a.body.len);
    st = pack(&a, &t->response);
    kl_buf_wipe(&a.body);
    return st == KL_OK ? KL_HTTP_SEND : KL_HTTP_CLOSE;
}

/* ---- starting and stopping ---- */

/* The next two functions return NULL on success, or else the reason for the failure. */
static const char *listen_at(struct kl_endpoint *p, const struct addrinfo *at)
{
    const struct kl_http_listener_options options = {
        .connections_max = KL_METRICS_CONNS_MAX,
        .request_max = KL_HTTP_HEAD_MAX,
        .timeout_us = KL_METRICS_EXCHANGE_MS * UINT64_C(1000),
        .now_us = p->o.clock->mono_us,
        .clock = p->o.clock->ctx,
        .handle = handle,
        .release = release,
        .arg = p,
    };

    p->listener = kl_http_listener_new(&options, at->ai_addr, at->ai_addrlen);
    return p->listener == NULL ? strerrordesc_np(errno) : NULL;
}

static const char *open_listener(struct kl_endpoint *p)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    const struct addrinfo *v4;
    char host[KL_NET_HOST_MAX + 1];
    char service[8];
    const char *why;
    uint16_t port;
    int rc;

    if (kl_address_split(p->o.address, host, &port) != KL_OK) {
        return "the address must have the form HOST:PORT";
    }
    (void)snprintf(service, sizeof service, "%u", (unsigned)port);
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
    why = open_listener(p);
    if (why == NULL && !kl_http_listener_start(p->listener, "kluis-metrics")) {
        why = "the thread of the metrics endpoint could not be started";
    }
    if (why != NULL) {
        (void)snprintf(err, err_len, "listen_metrics: cannot listen on %s: %s", options->address,
                       why);
        kl_endpoint_free(p);
        return KL_IO;
    }
    *out = p;
    return KL_OK;
}

uint16_t kl_endpoint_port(const struct kl_endpoint *endpoint)
{
    return kl_http_listener_port(endpoint->listener);
}

void kl_endpoint_free(struct kl_endpoint *endpoint)
{
    if (endpoint != NULL) {
        kl_http_listener_free(endpoint->listener);
        kl_buf_wipe(&endpoint->exposition);
        kl_free(endpoint);
    }
}
