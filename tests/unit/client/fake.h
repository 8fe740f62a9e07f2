/*
 * Provides a scripted node for client tests. It uses real TLS, frames and envelopes, and the test
 * supplies the replies. It records each request, so that tests can check what the client sent.
 */
#ifndef FAKE_H
#define FAKE_H

#include "client/include/kluis.h"
#include "tests/unit/net/net_fixture.h"

#include "rpc.pb-c.h"

enum { FAKE_SEEN_MAX = 65536 };

struct fake_seen {
    char method[64];
    uint8_t request_id[KL_ID_LEN];
    bool has_id;
    uint64_t expires_ms;
    uint32_t deadline_ms;
    Kluis__V1__Consistency consistency;
    uint32_t max_age_ms;
    uint64_t at_ms;
};

struct fake;
struct fake_region { /* one entry of the node list */
    const struct fake *node;
    const char *region;
    bool witness;
};
struct fake_call {
    struct fake *node;
    struct kl_conn *conn;
    uint32_t stream;
    const Kluis__V1__Call *call;
    unsigned nth; /* 1 = the first call this node has seen */
};
/* Handles a call on a thread of common/net. It may reply immediately or not at all. */
typedef void (*fake_fn)(struct fake_call *call);

struct fake {
    struct kl_net *net;
    struct kl_tls *tls;
    struct kl_listener *listener;
    char address[32]; /* "127.0.0.1:port" */
    fake_fn answer;
    void *arg;
    bool mute; /* does not answer PING */
    atomic_bool dark;
    int hole; /* a listening socket that never accepts, during fake_dark(); else -1 */
    const struct fake_region
        *regions; /* the node list to report; NULL = discovery is unimplemented */
    size_t regions_n;
    atomic_uint asked; /* discovery requests, which `calls` does not count */
    bool forgetful;    /* Calls are not recorded, for benchmarks. */

    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* A call is recorded in `seen` before it is counted. */
    atomic_uint calls, conns, cancels, pings;
    struct fake_seen *seen; /* an array of FAKE_SEEN_MAX recorded calls */
    char authorization[128];
    struct kl_conn *last_conn; /* retained */
    uint32_t last_stream;
    _Atomic uint64_t server_time_ms;  /* sent in replies; 0 = omitted */
    _Atomic uint64_t age_ms, node_id; /* sent in replies */
    atomic_bool emergency;            /* marks replies as emergency reads */
    uint8_t value[KL_SECRET_VALUE_MAX];
    size_t value_len;
};

/* Starts a node that handles calls with `answer`. `cert` is a CERT_* name from net_fixture.h. */
void fake_start(struct fake *node, const char *cert, fake_fn answer, void *arg);
void fake_stop(struct fake *node);
/* Makes the node listen at this address instead of its own. */
void fake_move(struct fake *node, const char *address);
/* fake_dark() simulates a power failure: the node ignores all input and new connections, but closes
 * nothing. fake_light() brings it back at the same address. */
void fake_dark(struct fake *node);
void fake_light(struct fake *node);
/* These wait until the node has seen n calls, connections or cancellations. */
bool fake_calls(struct fake *node, unsigned n);
bool fake_conns(struct fake *node, unsigned n);
bool fake_cancels(struct fake *node, unsigned n);

/* These functions reply to a call, or drop or drain its connection. */
void fake_ok(struct fake_call *c, const void *message);
void fake_status(struct fake_call *c, enum kl_status status);
void fake_field(struct fake_call *c, enum kl_status status, const char *field, const char *limit);
void fake_reason_field(struct fake_call *c, enum kl_status status, const char *reason,
                       const char *field, const char *limit);
/* Fails the call with this reason code  and message. */
void fake_reason(struct fake_call *c, enum kl_status status, const char *reason,
                 const char *message);
void fake_retry_after(struct fake_call *c, enum kl_status status, uint32_t ms);
void fake_not_leader(struct fake_call *c, uint32_t group, const struct fake *leader);
void fake_raw(struct fake_call *c, const void *bytes, size_t n);
void fake_drop(struct fake_call *c);
void fake_goaway(struct fake *node);

/* Acts as a node with a single secret: Set stores the value and Get returns it. */
void fake_serve(struct fake_call *c);
void fake_silent(struct fake_call *c);

/* Opens a client with these nodes as its endpoints. */
struct kluis_client *fake_client(struct fake *const *nodes, size_t n, bool no_wait);

#endif
