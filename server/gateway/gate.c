/*
 * Receives requests from the HTTP server, has their token verified, parses their body, and passes
 * them to the matching route. gate.h describes the gateway as a whole.
 */
#include "server/gateway/gate_impl.h"

#include "common/concat.h"
#include "common/names.h"
#include "server/crypto/private.h"
#include "server/gateway/api_version.h"
#include "server/gateway/keyvault/data.h"
#include "server/gateway/portal.h"
#include "server/http/fair_queue.h"
#include "server/rpc/permission_check.h"
#include "server/rpc/token_check.h"
#include "server/runtime/log.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <strings.h>

enum {
    WAIT_MS = 30000, /* Deadline of a request; equal to the clients' default timeout. */
    POOL_THREADS = 8,
    RESTORE_THREADS = 2,
    /* Kept small: a queued body stays in memory even if its connection has closed. */
    RESTORE_QUEUE = 16,
    POOL_QUEUE = 256,
    USUAL_TEXT_LEN = 128, /* kl_gate_text() formats a shorter text in one pass. */
    /* Larger bodies are parsed on a pool thread, not on the shared network thread. */
    AT_ONCE_MAX = 64 << 10,
};

/* ---- memory ---- */

char *kl_gate_text(struct kl_exchange *x, const char *format, ...)
{
    static char none[1] = "";
    char *text = kl_arena_alloc(&x->arena, USUAL_TEXT_LEN);
    va_list args;
    int n;

    if (text == NULL) {
        return none;
    }
    va_start(args, format);
    n = vsnprintf(text, USUAL_TEXT_LEN, format, args);
    va_end(args);
    if (n >= 0 && n < USUAL_TEXT_LEN) {
        return text;
    }
    text = n < 0 ? NULL : kl_arena_alloc(&x->arena, (size_t)n + 1);
    if (text == NULL) {
        return none;
    }
    va_start(args, format);
    (void)vsnprintf(text, (size_t)n + 1, format, args);
    va_end(args);
    return text;
}

/* ---- selecting the API by host name ---- */

const char *kl_gate_domain(const struct kl_exchange *x)
{
    return x->o->node->hosts.domain;
}

static struct kl_host host_for(const struct kl_exchange *x, enum kl_front front)
{
    return front == x->host.front ? x->host
                                  : kl_host_of(&x->o->node->hosts, front, x->host.is_alias);
}

const char *kl_gate_host(struct kl_exchange *x, enum kl_front front)
{
    const struct kl_host host = host_for(x, front);

    return kl_gate_text(x, "%s%s", host.name, x->port);
}

const char *kl_gate_url(struct kl_exchange *x, enum kl_front front)
{
    const struct kl_host host = host_for(x, front);

    return kl_gate_text(x, "https://%s%s", host.name, x->port);
}

const char *kl_gate_vault_url(struct kl_exchange *x, const char *vault)
{
    const struct kl_host host = host_for(x, KL_FRONT_VAULT);
    const size_t size = sizeof "https://." + strlen(vault) + strlen(host.name) + sizeof x->port;
    char *url = kl_arena_alloc(&x->arena, size);

    if (url == NULL) {
        return "";
    }
    (void)kl_concat(url, size, KL_PARTS("https://", vault, ".", host.name, x->port));
    return url;
}

/* Reads a host name of the form VAULT.SUFFIX into x->vault and x->host, if it has that form. */
static bool read_vault_host(struct kl_exchange *x, const char *name)
{
    const size_t n = strcspn(name, ".");
    struct kl_host suffix;

    if (name[n] != '.' || n > KL_VAULT_NAME_MAX ||
        !kl_host_find(&x->o->node->hosts, kl_bytes_str(name + n + 1), &suffix) ||
        suffix.front != KL_FRONT_VAULT) {
        return false;
    }
    memcpy(x->vault, name, n);
    x->host = suffix;
    return kl_vault_name_check(x->vault, NULL) == KL_OK;
}

/* Sets the API, vault, port and token audience from the Host header. Returns false if the host is
 * not one of the gateway's. */
static bool read_host(struct kl_exchange *x)
{
    const struct kl_host_names *names = &x->o->node->hosts;
    const char *name = x->head->host;
    const char *port = x->head->port;

    if (port[0] != '\0' && strcmp(port, "443") != 0) {
        (void)kl_concat(x->port, sizeof x->port, KL_PARTS(":", port));
    }
    if (!read_vault_host(x, name) &&
        (!kl_host_find(names, kl_bytes_str(name), &x->host) || x->host.front == KL_FRONT_VAULT)) {
        return false;
    }
    kl_host_audience(names, x->host.front, x->rpc->audience);
    return true;
}

/* ---- reading the version and the body ---- */

/* Checks the api-version parameter; answers the request and returns false if it is invalid. The
 * management host accepts any date, and vault hosts follow api_version.h. */
static bool check_version(struct kl_exchange *x)
{
    x->api = kl_gate_query(x, "api-version");
    if (x->host.front == KL_FRONT_LOGIN || x->host.front == KL_FRONT_GRAPH) {
        return true;
    }
    if (x->api[0] == '\0' && x->host.front == KL_FRONT_VAULT) {
        kl_gate_refuse(x, 400, "BadParameter", NULL,
                       "api-version must be specified, for example ?api-version=7.4");
        return false;
    }
    if (x->api[0] == '\0') {
        kl_gate_refuse(x, 400, "MissingApiVersionParameter", NULL,
                       "The api-version query parameter (?api-version=) is required for all "
                       "requests.");
        return false;
    }
    if (x->host.front == KL_FRONT_MANAGEMENT) {
        if (strspn(x->api, "0123456789-") >= 10 && strlen(x->api) <= 32 &&
            strspn(x->api, "0123456789-.abcdefghijklmnopqrstuvwxyz") == strlen(x->api)) {
            return true;
        }
        kl_gate_refuse(x, 400, "InvalidApiVersionParameter", NULL,
                       "The api-version must be a date, such as 2023-07-01.");
        return false;
    }
    if (kl_api_version_valid(x->api)) {
        return true;
    }
    kl_gate_refuse(x, 400, "BadParameter", NULL,
                   "The specified version (%.32s) is not recognized. Use 2016-10-01 or a later "
                   "version, such as 7.6 or 2025-07-01.",
                   x->api);
    return false;
}

/* Returns true for the frequent kind of request. Its route holds no value of the body after the
 * exchange has ended, and derives only request ids from the seed. */
static bool is_short_data_request(const struct kl_exchange *x)
{
    enum { USUAL_BODY_LEN = 4096 };

    return x->host.front == KL_FRONT_VAULT && !x->route->blocks && x->body->len <= USUAL_BODY_LEN;
}

static bool read_json(struct kl_exchange *x)
{
    const char *type = kl_http_header(x->head, "Content-Type");
    char why[128];

    if (x->route->open || x->route->form) {
        return true;
    }
    if (x->body->len == 0) {
        kl_json_use_arena(&x->arena);
        x->json = json_object();
        kl_json_use_arena(NULL);
        return true;
    }
    if (type == NULL || strcasestr(type, "json") == NULL) {
        kl_gate_refuse(x, 415, "UnsupportedMediaType", NULL,
                       "The Content-Type of this request must be application/json.");
        return false;
    }
    /* The arena saves many small blocks that one thread allocates and another frees. */
    kl_json_use_arena(is_short_data_request(x) ? &x->arena : NULL);
    x->json = kl_gate_json(kl_buf_bytes(x->body), why, sizeof why);
    kl_json_use_arena(NULL);
    kl_buf_wipe(x->body);
    if (x->json != NULL) {
        return true;
    }
    if (why[0] == '\0') {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
    } else {
        kl_gate_refuse(x, 400, "BadParameter", NULL, "The body %s.", why);
    }
    return false;
}

/* ---- request ids of writes ---- */

/* Hashes a header if the request has it. A request without it thus gets the same seed as on a node
 * of release 0.19. */
static bool hash_header(EVP_MD_CTX *md, const struct kl_exchange *x, const char *name)
{
    const char *value = kl_http_header(x->head, name);

    return value == NULL || (EVP_DigestUpdate(md, name, strlen(name) + 1) == 1 &&
                             EVP_DigestUpdate(md, value, strlen(value) + 1) == 1);
}

/*
 * Sets the seed for the request ids of writes. A client that retries sends the same
 * x-ms-client-request-id, which gives the same seed, so the write is applied only once. The token
 * and the request are hashed too: az uses one id for all requests of a command, and another caller
 * could copy an id from a log. Without the header, the seed is random.
 */
static void seed_ids(struct kl_exchange *x)
{
    const char *id = kl_http_header(x->head, "x-ms-client-request-id");
    const char *token = kl_http_header(x->head, "Authorization");
    const char *const parts[] = {token == NULL ? "" : token,
                                 id,
                                 x->head->method,
                                 x->head->host,
                                 x->head->path,
                                 x->head->query};
    EVP_MD_CTX *md = NULL;
    uint8_t *seed = x->rpc->seed;
    /* Short random values cost much less (clock.h). */
    const size_t random_len = is_short_data_request(x) ? KL_ID_LEN : sizeof x->rpc->seed;
    bool ok;

    if (id != NULL && id[0] != '\0') {
        md = EVP_MD_CTX_new();
        ok = md != NULL && EVP_DigestInit_ex(md, x->gate->sha256, NULL) == 1;
        for (size_t i = 0; ok && i < sizeof parts / sizeof parts[0]; i++) {
            ok = EVP_DigestUpdate(md, parts[i], strlen(parts[i]) + 1) == 1;
        }
        ok = ok && EVP_DigestUpdate(md, x->body->ptr, x->body->len) == 1 &&
             hash_header(md, x, "If-Match") && hash_header(md, x, "If-None-Match") &&
             EVP_DigestFinal_ex(md, seed, NULL) == 1;
        EVP_MD_CTX_free(md);
        if (ok) {
            return;
        }
    }
    x->arena.no_memory =
        x->o->entropy->fill(x->o->entropy->ctx, seed, random_len) != KL_OK || x->arena.no_memory;
}

/* ---- serving ---- */

struct blocking {
    struct kl_fair_job job; /* Must be first, because run() casts the job to this struct. */
    struct kl_exchange *x;
    void (*serve)(struct kl_exchange *x);
};

static void run(struct kl_fair_job *job)
{
    const struct blocking *b = (struct blocking *)job;

    b->serve(b->x);
}

static void refuse_job(struct kl_fair_job *job)
{
    const struct blocking *b = (struct blocking *)job;

    kl_dispatch_note_limited(b->x->o->dispatch, &job->caller, KL_SHARED_SLOW_CALLS);
    kl_gate_failed(b->x, KL_EXHAUSTED, NULL);
}

/*
 * Queues `serve` for a pool thread, as this caller's request. Parsing a restore takes three times
 * its size in memory and up to seconds. Large restores therefore use a small separate pool, where
 * they cannot delay logins and management requests.
 */
static void serve_on_thread(struct kl_exchange *x, void (*serve)(struct kl_exchange *x))
{
    struct kl_gate *gate = x->gate;
    struct blocking *b = kl_arena_alloc(&x->arena, sizeof *b);

    if (b == NULL) {
        kl_gate_failed(x, KL_EXHAUSTED, NULL);
        return;
    }
    *b = (struct blocking){
        .job = {.run = run, .refuse = refuse_job, .caller = kl_http_caller(x->http)},
        .x = x,
        .serve = serve};
    x->rpc->on_thread = true;
    kl_fair_queue_add(x->body->len > KL_HTTP_VAULT_MAX ? gate->restore_queue : gate->queue,
                      &b->job);
}

/* Finds the route. Returns false if the request was refused. */
static bool read_route(struct kl_exchange *x)
{
    struct kl_gate_path path;
    const bool well_formed = kl_gate_find_route(x, &path);

    if ((x->route == NULL || !x->route->open) && x->host.front != KL_FRONT_LOGIN &&
        kl_http_header(x->head, "Authorization") == NULL) {
        /* Azure's SDKs first send a request without a token to learn where to log in. */
        kl_gate_challenge(x, NULL);
        return false;
    }
    if (!well_formed) {
        kl_gate_refuse(x, 400, "BadParameter", NULL,
                       "The path is malformed, has more than 24 segments, or has a segment longer "
                       "than 1024 bytes.");
        return false;
    }
    if (x->route == NULL) {
        kl_gate_refuse_route(x, &path);
        return false;
    }
    return true;
}

/* Reads the query. Returns false if the request was refused. */
static bool read_query(struct kl_exchange *x)
{
    if (kl_gate_read_query(x)) {
        return true;
    }
    kl_gate_refuse(x, 400, "BadParameter", NULL,
                   "The query string is malformed or has more than 32 parameters.");
    return false;
}

/* Refuses a write with a condition that its route would ignore, and then returns false. */
static bool check_conditions(struct kl_exchange *x)
{
    const char *match = kl_http_header(x->head, "If-Match");
    const char *ignored = NULL;

    if (!x->route->if_match && match != NULL && strcmp(match, "*") != 0) {
        ignored = "If-Match";
    } else if (!x->route->if_none_match && kl_http_header(x->head, "If-None-Match") != NULL) {
        ignored = "If-None-Match";
    }
    if (ignored == NULL || x->route->open || strcmp(x->route->method, "GET") == 0) {
        return true;
    }
    kl_gate_refuse(x, 400, "BadParameter", NULL,
                   "This operation does not support %s. Send the request without it.", ignored);
    return false;
}

static void serve_route(struct kl_exchange *x)
{
    if (!read_query(x)) {
        return;
    }
    if (strcmp(x->route->method, "GET") != 0) {
        seed_ids(x);
    }
    if ((!x->route->open && !check_version(x)) || !check_conditions(x) || !read_json(x)) {
        return;
    }
    if (x->arena.no_memory) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
    } else if (x->route->blocks && !x->rpc->on_thread) {
        serve_on_thread(x, x->route->serve);
    } else {
        x->route->serve(x);
    }
}

/* Serves a request whose route is open, or whose token has been verified. */
static void serve_admitted(struct kl_exchange *x)
{
    if (x->body->len > AT_ONCE_MAX) {
        serve_on_thread(x, serve_route);
    } else {
        serve_route(x);
    }
}

/* Hashes the bearer token for the dispatcher, and returns true if that has recently accepted it. */
static bool has_known_token(struct kl_exchange *x)
{
    struct kl_gate_rpc *rpc = x->rpc;
    struct kl_bytes token;

    rpc->has_token_digest =
        kl_auth_bearer(kl_http_header(x->head, "Authorization"), &token) &&
        EVP_Digest(token.ptr, token.len, rpc->token_digest, NULL, x->gate->sha256, NULL) == 1;
    return rpc->has_token_digest &&
           kl_dispatch_knows_token(x->o->dispatch, rpc->token_digest, rpc->audience);
}

/* Returns true if the request would wait for a thread in the name of the wrong caller. The
 * connection does not show the caller if it is new, or if a proxy uses it for several clients. */
static bool must_identify_caller(const struct kl_exchange *x)
{
    return x->route->blocks &&
           (kl_http_caller(x->http).key == 0 ||
            kl_http_header(x->head, "X-Forwarded-For") != NULL) &&
           kl_fair_queue_is_busy(x->gate->queue);
}

/* Returns a new exchange, which an answer or kl_gate_end() frees; NULL if there is no memory. */
static struct kl_exchange *new_exchange(struct kl_gate *gate, struct kl_http_exchange *http,
                                        const struct kl_http_head *head, struct kl_buf *body)
{
    struct {
        struct kl_exchange x;
        struct kl_gate_rpc rpc;
    } *whole = kl_calloc(1, sizeof *whole);
    struct kl_exchange *x;

    if (whole == NULL) {
        return NULL;
    }
    x = &whole->x;
    *x = (struct kl_exchange){.gate = gate,
                              .o = &gate->o,
                              .http = http,
                              .head = head,
                              .body = body,
                              .api = "",
                              .rpc = &whole->rpc};
    x->deadline_us = gate->o.clock->mono_us(gate->o.clock->ctx) + WAIT_MS * UINT64_C(1000);
    kl_arena_init(&x->arena);
    atomic_init(&x->rpc->refs, 1);
    (void)sem_init(&x->rpc->replied, 0, 0);
    return x;
}

/* Returns the exchange of a request for one of our hosts; NULL if the request was refused. */
static struct kl_exchange *begin(struct kl_gate *gate, struct kl_http_exchange *http,
                                 const struct kl_http_head *head, struct kl_buf *body)
{
    struct kl_exchange *x = new_exchange(gate, http, head, body);
    const char *domain = gate->o.node->hosts.domain;

    if (x == NULL) {
        kl_http_answer(http, 503, "Retry-After: 1\r\n", "", kl_bytes_of(NULL, 0));
        return NULL;
    }
    (void)kl_concat(x->rpc->remote, sizeof x->rpc->remote, KL_PARTS(kl_http_remote(http)));
    if (!read_host(x)) {
        kl_gate_refuse(x, 404, "NotFound", NULL,
                       "Unknown host name. Use NAME.vault.%s, management.%s, login.%s or graph.%s.",
                       domain, domain, domain, domain);
        return NULL;
    }
    return x;
}

static void serve(void *arg, struct kl_http_exchange *http, const struct kl_http_head *head,
                  struct kl_buf *body)
{
    struct kl_exchange *x = begin(arg, http, head, body);

    if (x == NULL) {
        return;
    }
    if (strcmp(head->method, "OPTIONS") == 0 && kl_portal_is_origin(x)) {
        kl_portal_preflight(x);
        return;
    }
    if (!read_route(x)) {
        return;
    }
    /* This is the only way from a request to its query, its body and its route's function. */
    if (x->route->open || (has_known_token(x) && !must_identify_caller(x))) {
        serve_admitted(x);
    } else {
        kl_gate_check_token(x, serve_admitted);
    }
}

/* ---- large bodies ---- */

static bool is_restore(const struct kl_gate_route *route)
{
    return strcmp(strrchr(route->path, '/'), "/restore") == 0;
}

static enum kl_data_kind restored_kind(const struct kl_gate_route *route)
{
    return strcmp(route->path, "/secrets/restore") == 0 ? KL_DATA_SECRET
           : strcmp(route->path, "/keys/restore") == 0  ? KL_DATA_KEY
                                                        : KL_DATA_CERTIFICATE;
}

static void permission_checked(struct kl_exchange *x, enum kl_status status,
                               const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    (void)response;
    if (status == KL_PERMISSION_CHECK_PASSED) {
        kl_gate_answer(x, 100, "", NULL);
    } else {
        kl_data_failed(x, restored_kind(x->route), "restore", false, status, reply);
    }
}

/* Admits the large body of a request whose token is valid. A restore also needs its permission. */
static void admit_verified(struct kl_exchange *x)
{
    union kl_permission_check request;

    if (!read_query(x)) {
        return;
    }
    if (!is_restore(x->route)) {
        kl_gate_answer(x, 100, "", NULL);
        return;
    }
    /* The request id matters only for the audit record of a refusal. */
    (void)!x->o->entropy->fill(x->o->entropy->ctx, x->rpc->seed, KL_ID_LEN);
    kl_permission_check_init(&request, x->route->rpc, x->vault);
    kl_gate_ask(x, x->route->rpc, &request.base, permission_checked);
}

/* Decides whether the HTTP server may read a large body. Even a known token is checked, because
 * that charges the connection's memory to the caller. */
static void admit(void *arg, struct kl_http_exchange *http, const struct kl_http_head *head)
{
    struct kl_exchange *x = begin(arg, http, head, NULL);

    if (x != NULL && read_route(x)) {
        kl_gate_check_token(x, admit_verified);
    }
}

/* Returns the size limit for a route's body. The limit depends on the route's pattern, never on the
 * names in the request's path. */
static size_t body_max_of(const struct kl_gate_route *route)
{
    if (route->open) {
        return KL_HTTP_SHORT_MAX;
    }
    if (is_restore(route)) {
        return KL_HTTP_BLOB_MAX;
    }
    return strstr(route->path, "/Microsoft.KeyVault/vaults/") != NULL ? KL_HTTP_VAULT_MAX
                                                                      : KL_HTTP_BODY_MAX;
}

static size_t body_max(void *arg, const struct kl_http_head *head)
{
    const bool may_be_long = head->chunked || head->length > KL_HTTP_SHORT_MAX;
    struct kl_exchange *x = may_be_long ? new_exchange(arg, NULL, head, NULL) : NULL;
    size_t max = KL_HTTP_BODY_MAX;
    struct kl_gate_path path;

    if (x == NULL) {
        return max;
    }
    if (read_host(x) && kl_gate_find_route(x, &path) && x->route != NULL) {
        max = body_max_of(x->route);
    }
    kl_gate_end(x);
    return max;
}

static void limited(void *arg, const struct kl_caller *caller, enum kl_net_limit limit)
{
    const struct kl_gate *gate = arg;

    kl_dispatch_note_limited(gate->o.dispatch, caller,
                             limit == KL_NET_LIMIT_SLOTS ? KL_SHARED_CONNECTIONS
                                                         : KL_SHARED_MEMORY);
}

/* ---- startup and shutdown ---- */

enum kl_status kl_gate_new(const struct kl_gate_options *options, struct kl_gate **out, char *err,
                           size_t err_len)
{
    struct kl_gate *gate = kl_calloc(1, sizeof *gate);
    const struct kl_http_options ho = {.address = options->address,
                                       .clock = options->clock,
                                       .serve = serve,
                                       .admit = admit,
                                       .body_max = body_max,
                                       .refuse = kl_gate_refuse_raw,
                                       .limited = limited,
                                       .arg = gate};
    enum kl_status st;

    if (gate == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    gate->o = *options;
    (void)pthread_mutex_init(&gate->lock, NULL);
    st = kl_gate_again_start(gate);
    gate->sha256 = EVP_MD_fetch(NULL, "SHA256", NULL);
    st = gate->sha256 == NULL ? KL_NO_MEMORY : st;
    st = st == KL_OK ? kl_pool_new_slow("https", POOL_THREADS, POOL_QUEUE, &gate->pool) : st;
    if (st == KL_OK) {
        st = kl_pool_new_slow("https-restore", RESTORE_THREADS, RESTORE_QUEUE, &gate->restores);
    }
    if (st == KL_OK) {
        gate->queue = kl_fair_queue_new(gate->pool, POOL_THREADS, POOL_QUEUE);
        gate->restore_queue = kl_fair_queue_new(gate->restores, RESTORE_THREADS, RESTORE_QUEUE);
        st = gate->queue == NULL || gate->restore_queue == NULL ? KL_NO_MEMORY : KL_OK;
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s", kl_status_info(st)->text);
    } else {
        st = kl_http_server_new(options->net, options->tls, &ho, &gate->http, err, err_len);
    }
    if (st != KL_OK) {
        kl_gate_free(gate);
        return st;
    }
    *out = gate;
    return KL_OK;
}

uint16_t kl_gate_port(const struct kl_gate *gate)
{
    return gate == NULL ? 0 : kl_http_server_port(gate->http);
}

void kl_gate_close_waiting(struct kl_gate *gate)
{
    if (gate != NULL) {
        kl_http_server_close_waiting(gate->http);
    }
}

void kl_gate_drain(struct kl_gate *gate)
{
    if (gate != NULL) {
        kl_http_server_drain(gate->http);
    }
}

void kl_gate_free(struct kl_gate *gate)
{
    if (gate == NULL) {
        return;
    }
    kl_gate_again_stop(gate);
    kl_http_server_free(gate->http);
    kl_pool_free(gate->restores);
    kl_pool_free(gate->pool);
    kl_fair_queue_free(gate->restore_queue);
    kl_fair_queue_free(gate->queue);
    EVP_MD_free(gate->sha256);
    (void)pthread_mutex_destroy(&gate->lock);
    kl_free(gate);
}
