/* Internal structures and functions that the gateway's source files share. */
#ifndef KL_GATE_IMPL_H
#define KL_GATE_IMPL_H

#include "server/gateway/gate.h"

#include "common/alloc.h"
#include "server/rpc/leader.h"

#include <openssl/types.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>

/* A decoded RPC reply and its response, in the exchange's arena. */
struct kl_decoded_reply {
    Kluis__V1__Reply *reply;
    ProtobufCMessage *response;
};

/* Internal state of an exchange: its current RPC call and the retry state of that call.
 * It is allocated in the same block as the exchange. */
struct kl_gate_rpc {
    /* One reference until the response is sent, plus one for each hold by the dispatcher. */
    atomic_uint refs;
    bool on_thread; /* The exchange runs on a pool thread, where it may block. */
    char audience[KL_AUDIENCE_MAX];
    char remote[64];
    uint8_t token_digest[KL_TOKEN_DIGEST_LEN];
    bool has_token_digest;
    uint8_t seed[32]; /* Seed from which the request ids of writes are derived. */
    uint32_t writes;  /* Counter that is hashed with `seed` to give the next request id. */

    const struct kl_route *route;
    const ProtobufCMessage *request; /* A copy of the request, for retries. */
    uint8_t request_id[KL_ID_LEN];
    kl_gate_then then;
    /* Not NULL if the call is a token check. It continues the exchange if the token is valid. */
    void (*verified)(struct kl_exchange *x);
    struct kl_hops hops; /* Its target is the node that was called last. */
    uint64_t to;         /* The node to call next, or 0 for this node. */
    uint64_t only;       /* If not 0, the call goes only to this node and is not retried. */
    unsigned pause_ms;
    unsigned withheld; /* How often a node without an audit log has refused to return a value. */
    bool redirected;   /* This node's dispatcher has named another node as the leader. */
    bool unknown;      /* An earlier attempt of this write may have been committed. */
    /* The latest reply that made the call wait for another attempt, or NULL. */
    struct kl_decoded_reply *refusal;
    /* The node that has offered an emergency read for this call, or 0. */
    uint64_t offered_by;
    size_t searched;        /* How many of the cluster's nodes were asked or skipped since then. */
    bool accepts_emergency; /* No other node has served the call, so it takes the offer. */
    bool emergency;         /* An answer of this exchange was an emergency read. */
    uint64_t age_ms;        /* The greatest age of those answers. */
    struct kl_exchange *next; /* Link in the list of exchanges that wait for a retry. */
    uint64_t again_us;
    atomic_size_t *share; /* The entry of forwarding_by that counts the call to another node. */

    sem_t replied; /* Posted when the reply arrives; kl_gate_call() waits on it. */
    enum kl_status status;
    struct kl_decoded_reply *last;
};

/* The node that recently answered one client's calls to one vault. Threads may race and mix two
 * entries, which is harmless: a node that does not lead the vault's group redirects the call. */
struct kl_shortcut {
    _Atomic uint64_t key, node_id, until_us;
};
enum { KL_SHORTCUTS = 1024, KL_FORWARDING_SHARES = 1021 };

struct kl_gate {
    struct kl_gate_options o;
    struct kl_http_server *http;
    EVP_MD *sha256; /* Fetched once, because a fetch costs more than a short digest. */
    struct kl_shortcut shortcuts[KL_SHORTCUTS];
    struct kl_pool *pool;     /* Threads for routes that block and for large bodies. */
    struct kl_pool *restores; /* Threads for bodies larger than KL_HTTP_VAULT_MAX. */
    struct kl_fair_queue *queue, *restore_queue; /* The requests that wait for these pools. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    pthread_t thread; /* The thread that retries failed RPC calls. */
    bool has_thread;
    /* Calls that wait for another node's reply: in all, and by a hash of their caller. */
    atomic_size_t forwarding, forwarding_by[KL_FORWARDING_SHARES];
    /* `lock` protects the following members. */
    struct kl_exchange *waiting;
    struct kl_deployer *deployers; /* The callers of the deployments in progress. */
    bool ending;
};

/* ---- route.c ---- */

enum { KL_GATE_SEGMENTS_MAX = 24 };

struct kl_gate_path {
    const char *segments[KL_GATE_SEGMENTS_MAX]; /* The segments of the path, percent-decoded. */
    size_t n;
};

/* Returns the route tables of a host. The list ends with NULL. */
const struct kl_gate_route *const *kl_gate_tables(enum kl_front front);
/* Sets x->route to the matching route or NULL. Returns false if the path is malformed. */
bool kl_gate_find_route(struct kl_exchange *x, struct kl_gate_path *path);
/* Answers a request without a route: 405 if other methods have one for its path, otherwise 404. */
void kl_gate_refuse_route(struct kl_exchange *x, const struct kl_gate_path *path);
/* Fills in x->query. Returns false if the query is malformed or has too many parameters. */
bool kl_gate_read_query(struct kl_exchange *x);

/* ---- json.c ---- */

/* Parses a request body as a JSON object, which the caller owns. Returns NULL if the body is
 * invalid or exceeds a limit; `why` then completes the sentence "The body ...". An empty `why`
 * means that memory ran out. */
json_t *kl_gate_json(struct kl_bytes body, char *why, size_t why_len);
/* Appends the same bytes as jansson's compact format, several times faster: jansson decodes every
 * character of a string and formats numbers with printf. Returns false if they do not fit. */
KL_MUST_USE bool kl_gate_json_write(json_t *json, struct kl_buf *out);

/* ---- forward.c ---- */

/* Has a dispatcher verify the request's token, and then calls `verified` under the rules of
 * kl_gate_then. Otherwise it answers the request. See server/rpc/token_check.h. */
void kl_gate_check_token(struct kl_exchange *x, void (*verified)(struct kl_exchange *x));

KL_MUST_USE enum kl_status kl_gate_again_start(struct kl_gate *gate);
void kl_gate_again_stop(struct kl_gate *gate);

/* ---- response.c ---- */

/* kl_gate_end() frees the memory of an answered exchange and drops its reference. kl_gate_release()
 * drops one reference, and frees the struct itself with the last one. */
void kl_gate_end(struct kl_exchange *x);
void kl_gate_release(struct kl_exchange *x);
/* Returns an error message as a JSON string. If the message is not valid UTF-8, for example after
 * truncation, non-ASCII bytes become '?'. Returns NULL if memory runs out. */
json_t *kl_gate_message(const char *message);
/* Answers 401 with a WWW-Authenticate header that tells the client where to log in. `why` says why
 * the token was rejected, and is NULL if the request had no token. */
void kl_gate_challenge(struct kl_exchange *x, const char *why);
/* Answers 405 with an Allow header. `allowed` is a list such as "GET, HEAD". */
void kl_gate_refuse_method(struct kl_exchange *x, const char *allowed);
/* Writes the JSON error body for a request that the HTTP server rejects before routing. */
void kl_gate_refuse_raw(void *arg, unsigned status, const char *why, struct kl_buf *body);

#endif
