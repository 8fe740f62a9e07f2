/*
 * The HTTPS gateway, which serves Azure's REST APIs. It translates each HTTP request into one or
 * more RPC calls, and their replies into JSON. The calls carry the caller's token and go to the
 * dispatcher of this node or of the leader. The gateway makes no access decisions itself.
 *
 * The Host header selects the API:
 *   NAME.vault.DOMAIN   secrets, keys, certificates           keyvault/
 *   management.DOMAIN   vaults, access control, deployments   arm/
 *                       the web portal                        portal.c
 *   login.DOMAIN        OAuth 2.0 tokens and login pages      login/
 *   graph.DOMAIN        principals (Microsoft Graph)          graph/
 * Each host may have aliases (common/host_names.h). The URLs in the answer to a request for an alias
 * use aliases too.
 *
 * An exchange is one request and its response. gate.c creates the exchange and finds its route.
 * Unless the route is open, it has the dispatcher verify the token before it parses the body or
 * runs the route's function. That function builds the RPC request, forward.c sends it, and
 * response.c writes the response and frees the exchange.
 */
#ifndef KL_GATE_H
#define KL_GATE_H

#include "common/host_names.h"
#include "common/json_reader.h"
#include "common/limits.h"
#include "server/http/http.h"
#include "server/rpc/dispatch.h"

#include "rpc.pb-c.h"

#include <jansson.h>

struct kl_gate;

struct kl_gate_options {
    struct kl_net *net;
    struct kl_tls *tls;  /* TLS context of kind KL_TLS_WEB. */
    const char *address; /* Address to listen on, as "host:port". */
    bool adfs_challenge; /* Challenges to the SDKs for Go and Java name the tenant "adfs". */
    struct kl_dispatch *dispatch;
    struct kl_authority *authority;
    /* Points to the node's peer connections. *peers is NULL until they have been set up. */
    struct kl_peers *const *peers;
    const struct kl_node_view *node;
    const struct kl_clock *clock;
    const struct kl_clock *agreed;   /* Clock that gives the time the cluster has agreed on. */
    const struct kl_clock *calendar; /* Clock that gives the calendar time. */
    const struct kl_entropy *entropy;
};
KL_MUST_USE enum kl_status kl_gate_new(const struct kl_gate_options *options, struct kl_gate **out,
                                       char *err, size_t err_len);
uint16_t kl_gate_port(const struct kl_gate *gate);
/* Calls kl_http_server_close_waiting(). Accepts NULL. */
void kl_gate_close_waiting(struct kl_gate *gate);
/* Stops accepting connections. Requests in progress are still answered. */
void kl_gate_drain(struct kl_gate *gate);
/* Waits until all requests are answered, then frees the gateway. Call it before freeing the
 * dispatcher and the peers. Accepts NULL. */
void kl_gate_free(struct kl_gate *gate);

/* ---- the state of one request ---- */

enum { KL_GATE_ARGS_MAX = 12, KL_GATE_QUERY_MAX = 32 };

/* A response that is returned to other gateway code instead of being sent to the client. */
struct kl_gate_result {
    unsigned status;
    json_t *body; /* The JSON body, or NULL if the response has none. */
};

struct kl_wrong {       /* The first invalid property that was found in a request body. */
    const char *name;   /* The property's name, or NULL if no property is invalid. */
    const char *wanted; /* Completes the sentence "it must be ...", for example "a string". */
};

struct kl_exchange {
    /* Memory that is wiped and freed when the exchange ends. After a failed allocation, RPC calls
     * fail and a JSON response becomes a 503. */
    struct kl_arena arena;
    struct kl_gate *gate;
    const struct kl_gate_options *o;
    struct kl_http_exchange *http;
    const struct kl_http_head *head;
    struct kl_buf *body; /* The raw request body. A JSON body is wiped once it is parsed. */
    struct kl_host host; /* The API, and its name in the Host header without the vault. */
    /* The vault named in the Host header, or "" for the other hosts. */
    char vault[KL_VAULT_NAME_MAX + 1];
    char port[8]; /* Port suffix for ids and URLs, such as ":8443"; "" for port 443. */
    const char *args
        /* Decoded path segments that matched the route's {…} placeholders, in order. An omitted
         * optional segment is "". */
        [KL_GATE_ARGS_MAX];
    struct {
        const char *name, *value; /* One query parameter, percent-decoded. */
    } query[KL_GATE_QUERY_MAX];
    size_t query_n;
    json_t *json; /* The parsed body, or an empty object if there is none. The exchange owns it. */
    const char *api; /* The api-version parameter, or "" if the route does not need it. */
    uint64_t deadline_us;
    const struct kl_gate_route *route;
    /* If not NULL, the response is stored here instead of being sent. Deployments use this to
     * call other routes. */
    struct kl_gate_result *result;
    struct kl_wrong wrong; /* The first invalid property; see keyvault/data.h. */
    /* Path of the unknown member that kl_data_refuse_unread() found. It is set even if another
     * error was recorded first. */
    const char *unread;
    struct kl_json_reader reader; /* Records which members of `json` the route has read. */
    void *state;                  /* Private state of the route, in the arena. */
    struct kl_gate_rpc *rpc;      /* The gateway's internal state; see gate_impl.h. */
};

/* Formats a string in the exchange's arena. Returns "" if memory runs out. */
char *kl_gate_text(struct kl_exchange *x, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Returns the value of a query parameter, or "" if it is absent. Names ignore case. */
const char *kl_gate_query(const struct kl_exchange *x, const char *name);
/* Returns the "HOST:PORT" of an API for this request, without port 443. The request's own API has
 * the name that the request used. */
const char *kl_gate_host(struct kl_exchange *x, enum kl_front front);
/* Return "https://HOST:PORT" for an API or a vault, without a trailing slash. */
const char *kl_gate_url(struct kl_exchange *x, enum kl_front front);
const char *kl_gate_vault_url(struct kl_exchange *x, const char *vault);
/* Returns the cluster's domain, in lower case. */
const char *kl_gate_domain(const struct kl_exchange *x);

/* ---- RPC calls (forward.c) ---- */

/* Callback that receives the result of an RPC call. `reply` holds the details of an error, and is
 * NULL if no node replied. `response` has the method's response type, and is NULL unless the status
 * is KL_OK. Both stay valid until the exchange ends. The callback may run on any thread and must
 * not block. */
typedef void (*kl_gate_then)(struct kl_exchange *x, enum kl_status status,
                             const Kluis__V1__Reply *reply, const ProtobufCMessage *response);
/* Calls an RPC method with the caller's token and passes the result to `then`. Follows redirects to
 * the leader, and retries until the exchange's deadline while no leader is available. `request` is
 * copied before this function returns. */
void kl_gate_ask(struct kl_exchange *x, const struct kl_method *method,
                 const ProtobufCMessage *request, kl_gate_then then);
/* Works like kl_gate_ask(), but waits for the result. Only routes with `blocks` may use it. */
enum kl_status kl_gate_call(struct kl_exchange *x, const struct kl_method *method,
                            const ProtobufCMessage *request, const Kluis__V1__Reply **reply,
                            const ProtobufCMessage **response);
/* Sends a stale read to one given node and waits for the reply, for at most 5 seconds. Does not
 * retry or follow redirects. */
enum kl_status kl_gate_call_node(struct kl_exchange *x, uint64_t node_id,
                                 const struct kl_method *method, const ProtobufCMessage *request,
                                 const ProtobufCMessage **response);

/* ---- responses (response.c): sending a response ends the exchange and frees x ---- */

/* Sends a JSON response and takes ownership of `body`, which may be NULL. `headers` holds extra
 * header lines, each ending in CR LF. */
void kl_gate_answer(struct kl_exchange *x, unsigned status, const char *headers, json_t *body);
void kl_gate_answer_text(struct kl_exchange *x, unsigned status, const char *headers,
                         const char *type, const char *text);
void kl_gate_answer_bytes(struct kl_exchange *x, unsigned status, const char *type,
                          struct kl_bytes body);
/* Sends an error in Azure's format: {"error": {"code": …, "message": …, "innererror": {"code":
 * …}}}. If `inner` is NULL, "innererror" is omitted. */
void kl_gate_refuse(struct kl_exchange *x, unsigned status, const char *code, const char *inner,
                    const char *format, ...) __attribute__((format(printf, 5, 6)));
/* Sends Azure's error for a failure that any RPC call can have: bad credentials, missing
 * permission, throttling, no leader or an invalid field. The route must first handle errors that
 * are specific to its object, such as "not found" or "deleted". */
void kl_gate_failed(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply);
/* Return the explanation and the field name of the first field error in a reply. Both
 * return "" if the reply is NULL or has no field error. */
const char *kl_gate_explanation(const Kluis__V1__Reply *reply);
const char *kl_gate_field(const Kluis__V1__Reply *reply);

/* ---- routes ---- */

struct kl_gate_route {
    const char *method;
    /* Path pattern, such as "/secrets/{name}/{version?}". Literal segments ignore case.
     * Optional segments, marked with "?", must come last. */
    const char *path;
    void (*serve)(struct kl_exchange *x);
    /* The method that the route calls first. The audit log records a request with a bad token as a
     * refused call of it. NULL means Identity/Whoami, which also suits a route that calls none. */
    const struct kl_method *rpc;
    bool blocks; /* The route runs on a pool thread, so it may block. */
    bool open;   /* The route needs no bearer token. Its body is not parsed as JSON. */
    bool form;   /* The gateway does not parse the body as JSON; the route reads `body` itself. */
    /* The route obeys If-Match, and If-None-Match. The gateway refuses them for other writes. */
    bool if_match, if_none_match;
    int what; /* Tells apart routes that share one `serve` function. */
};
/* The route tables. Each ends with a zeroed entry, and the first matching route is used. */
extern const struct kl_gate_route kl_secret_routes[], kl_key_routes[], kl_certificate_routes[],
    kl_lifecycle_routes[], kl_arm_routes[], kl_deployment_routes[], kl_login_routes[],
    kl_graph_routes[], kl_audit_routes[], kl_portal_routes[], kl_crl_routes[];

/* How often a PATCH reads and writes again because another request has changed the same thing. */
enum { KL_PATCH_TRIES_MAX = 16 };

#endif
