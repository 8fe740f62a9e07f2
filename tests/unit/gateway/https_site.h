/* Provides a real HTTPS server, gateway, dispatcher and handlers, and a client for every route. */
#ifndef TESTS_HTTPS_SITE_H
#define TESTS_HTTPS_SITE_H

#include "server/gateway/gate_impl.h"
#include "tests/unit/gateway/meter.h"
#include "tests/unit/net/net_fixture.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/ssl.h>

#define ID    "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
#define GROUP "/subscriptions/{subscription}/resourceGroups/{group}"

struct site {
    struct fix *f;
    struct kl_net *net;
    struct kl_tls *tls;
    struct kl_gate *gate;
    struct person service;
    char version[KL_ID_HEX_LEN + 1]; /* the version of the test key */
    SSL_CTX *client;
    SSL *ssl; /* NULL: not connected */
    char answer[1 << 18];
};
extern struct site site;

/* The budget of a request at ten times its usual size. */
extern const struct budget usual_budget;

/* The thread that parses a body also draws a random seed, so a test can block that thread here. */
extern atomic_bool holding;
extern atomic_uint held;

struct request {
    enum kl_front front;
    const char *method;
    const char *path;  /* a route's pattern, or a path without placeholders */
    const char *token; /* NULL: the administrator's */
    unsigned query_n;  /* parameters besides api-version */
    struct kl_bytes body;
    size_t announced;   /* not 0: the Content-Length, and no body is sent */
    const char *header; /* one more line */
    bool chunked;
};

typedef void (*route_check)(struct request r, const struct kl_gate_route *route, const void *arg);

void hang_up(void);
void say(const void *text, size_t n);
/* Reads one answer into site.answer and returns its status. */
unsigned hear(bool bodiless);
/* Writes the head of a request, and returns the length of its first line. */
size_t write_head(const struct request *r, struct kl_buf *out);
/* Sends a request under a budget, and returns the status. It must be `expected` unless that is 0. */
unsigned send_request(const struct request *r, struct budget budget, unsigned expected);
/* Expands a row of usual_bodies. A comma before a closing bracket is left out. */
struct kl_buf ten_times(const char *text);
void site_open(void);
void site_close(void);
/* Checks the routes that delete, or all others. */
void check_routes(bool deleting, route_check check, const void *arg);
/* Checks every route. Those that delete come last, so that the others find their objects. */
void check_every_route(route_check check, const void *arg);
bool ends_with(const char *text, const char *end);
/* Sends a route's usual request at ten times its size. It is a route_check. */
void send_usual(struct request r, const struct kl_gate_route *route, const void *arg);

#endif
