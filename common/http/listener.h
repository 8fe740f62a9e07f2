/*
 * A small single-threaded listener for plain HTTP, with one request on each connection. It owns the
 * sockets and enforces the limits; its handler parses the request and writes the response.
 *
 * Its clients are not authenticated. At the limit of connections it closes the oldest one, so that
 * idle connections cannot block it. It wipes all requests and responses.
 */
#ifndef KL_HTTP_LISTENER_H
#define KL_HTTP_LISTENER_H

#include "common/buf.h"

#include <sys/socket.h>

enum { KL_HTTP_LISTENER_CONNS_MAX = 64 };

struct kl_http_listener;

/* The request and the response of one connection. */
struct kl_http_transfer {
    char *request; /* The bytes received so far, followed by a NUL. */
    size_t request_len;
    struct kl_buf response; /* The handler puts a buffer with the head and the body here. */
    void *pending;          /* The handler's own state while the response has to wait. */
};

/* The next step on a connection, which the handler chooses. */
enum kl_http_step {
    KL_HTTP_CLOSE,
    KL_HTTP_READ, /* Calls the handler again when more of the request has arrived. */
    KL_HTTP_WAIT, /* Calls the handler again, at the latest after kl_http_listener_wake(). */
    KL_HTTP_SEND,
};

struct kl_http_listener_options {
    size_t connections_max, request_max;
    /* The longest life of a connection, or 0 for no limit. Only a limit needs the clock. */
    uint64_t timeout_us;
    uint64_t (*now_us)(void *clock);
    void *clock;
    enum kl_http_step (*handle)(void *arg, struct kl_http_transfer *transfer);
    void (*release)(void *pending); /* Runs when a connection closes while `pending` is set. */
    void *arg;
};

/* These two listen at an address, or on 127.0.0.1. Port 0 selects a free port. On failure they
 * return NULL with errno set. */
struct kl_http_listener *kl_http_listener_new(const struct kl_http_listener_options *options,
                                              const struct sockaddr *address, socklen_t len);
struct kl_http_listener *kl_http_listener_new_local(const struct kl_http_listener_options *options,
                                                    uint16_t port);
uint16_t kl_http_listener_port(const struct kl_http_listener *l);

/* Waits up to timeout_ms (-1: without limit), and serves the connections that are ready. */
void kl_http_listener_poll(struct kl_http_listener *l, int timeout_ms);
/* Polls on a new thread, which blocks signals. Returns false with errno set. */
bool kl_http_listener_start(struct kl_http_listener *l, const char *thread_name);
/* Ends the current wait, or else the next one. Any thread may call it. */
void kl_http_listener_wake(const struct kl_http_listener *l);
/* Waits for a running handler, closes all connections and frees the listener. Accepts NULL. */
void kl_http_listener_free(struct kl_http_listener *l);

#endif
