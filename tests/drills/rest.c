/* Calls Azure's REST API with libcurl (see rest.h). */
#include "tests/drills/rest.h"

#include "common/alloc.h"
#include "tests/cluster/harness/harness.h"
#include "tests/drills/streams.h"

#include <curl/curl.h>
#include <jansson.h>
#include <stdatomic.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum {
    /* HTTP has no pings, so only these timeouts show that a node has vanished or is paused. */
    CONNECT_MS = 500,
    FIRST_ATTEMPT_MS = 1000,
    LATER_ATTEMPT_MS = 2000,
    /* After this many handshakes in a row have failed, the cause may be a busy machine. The client
     * then gives a handshake the whole time of an attempt. */
    QUICK_HANDSHAKES = 4,
    SILENCE_PAUSE_MS = 100, /* The pause after an attempt without a response. */
    REFUSAL_PAUSE_MS = 300, /* The pause after a response that asks for a retry. */
    TEXT_LEN = 512,
    TOKEN_LEN = 4096,
    RESPONSE_LEN = 8192
};

struct rest {
    struct rest_options o;
    CURL *curl;
    size_t host;                /* The index of the address in use. */
    unsigned failed_handshakes; /* The number of attempts in a row that could not connect. */
    char token[TOKEN_LEN];      /* Empty until the client has logged in. */
    char response[RESPONSE_LEN];
    size_t response_len;
    bool emergency; /* The response has the header of an emergency read. */
};

struct request {
    const char *method;
    char url[TEXT_LEN];
    char body[TEXT_LEN];
    struct curl_slist *headers;
    unsigned attempts; /* The number of times that the request has been sent. */
};

struct rest *rest_new(const struct rest_options *options)
{
    struct rest *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return NULL;
    }
    r->o = *options;
    r->curl = curl_easy_init();
    if (r->curl == NULL) {
        kl_free(r);
        return NULL;
    }
    return r;
}

void rest_free(struct rest *r)
{
    if (r != NULL) {
        curl_easy_cleanup(r->curl);
        kl_free(r);
    }
}

/* ---- requests ---- */

static size_t receive(char *bytes, size_t size, size_t n, void *arg)
{
    struct rest *r = arg;

    if (size * n > sizeof r->response - r->response_len) {
        return 0;
    }
    memcpy(r->response + r->response_len, bytes, size * n);
    r->response_len += size * n;
    return size * n;
}

static size_t receive_header(char *line, size_t size, size_t n, void *arg)
{
    static const char name[] = "x-kluis-emergency-age-ms:";
    struct rest *r = arg;

    r->emergency |= size * n >= strlen(name) && strncasecmp(line, name, strlen(name)) == 0;
    return size * n;
}

/* Sends the request once. Returns the HTTP status, or 0 if no response arrived in time. */
static long attempt(struct rest *r, const struct request *q, long timeout_ms)
{
    char route[TEXT_LEN];
    struct curl_slist *routes;
    long sent = 0;
    long status = 0;

    (void)snprintf(route, sizeof route, "::%s:%d", r->o.hosts[r->host], DRILL_HTTPS_PORT);
    routes = curl_slist_append(NULL, route);
    if (routes == NULL) {
        return 0;
    }
    r->response_len = 0;
    r->emergency = false;
    curl_easy_reset(r->curl);
    (void)curl_easy_setopt(r->curl, CURLOPT_URL, q->url);
    (void)curl_easy_setopt(r->curl, CURLOPT_CUSTOMREQUEST, q->method);
    (void)curl_easy_setopt(r->curl, CURLOPT_HTTPHEADER, q->headers);
    if (strcmp(q->method, "PUT") == 0 || strcmp(q->method, "POST") == 0) {
        (void)curl_easy_setopt(r->curl, CURLOPT_POSTFIELDS, q->body);
    }
    (void)curl_easy_setopt(r->curl, CURLOPT_CONNECT_TO, routes);
    (void)curl_easy_setopt(r->curl, CURLOPT_PROXY, "");
    (void)curl_easy_setopt(r->curl, CURLOPT_CAINFO, r->o.ca_file);
    (void)curl_easy_setopt(r->curl, CURLOPT_NOSIGNAL, 1L);
    (void)curl_easy_setopt(r->curl, CURLOPT_FRESH_CONNECT, (long)(q->attempts != 0));
    (void)curl_easy_setopt(r->curl, CURLOPT_MAXCONNECTS, 1L);
    (void)curl_easy_setopt(r->curl, CURLOPT_CONNECTTIMEOUT_MS,
                           r->failed_handshakes < QUICK_HANDSHAKES ? (long)CONNECT_MS : timeout_ms);
    (void)curl_easy_setopt(r->curl, CURLOPT_TIMEOUT_MS, timeout_ms);
    (void)curl_easy_setopt(r->curl, CURLOPT_WRITEFUNCTION, receive);
    (void)curl_easy_setopt(r->curl, CURLOPT_WRITEDATA, r);
    (void)curl_easy_setopt(r->curl, CURLOPT_HEADERFUNCTION, receive_header);
    (void)curl_easy_setopt(r->curl, CURLOPT_HEADERDATA, r);
    if (curl_easy_perform(r->curl) == CURLE_OK) {
        (void)curl_easy_getinfo(r->curl, CURLINFO_RESPONSE_CODE, &status);
    }
    (void)curl_easy_getinfo(r->curl, CURLINFO_REQUEST_SIZE, &sent);
    r->failed_handshakes = sent == 0 ? r->failed_handshakes + 1 : 0;
    curl_slist_free_all(routes);
    return status;
}

/* Returns true for the results that client/docs/rest-api.md says to retry. A full disk is among
 * them, as in libkluis. Otherwise it would leave more writes of unknown outcome than the checker
 * can order. */
static bool is_temporary(long status)
{
    return status == 0 || status == 429 || status == 503 || status == 504 || status == 507;
}

/* Repeats the request until it gets a final response, or until the deadline. Returns the last HTTP
 * status, or 0. Frees the request's headers. */
static long send_request(struct rest *r, struct request *q, uint64_t until_us)
{
    long status = 0;

    for (uint64_t now = harness_now_us(); now < until_us; now = harness_now_us()) {
        const long left_ms = (long)((until_us - now) / 1000) + 1;
        const long most_ms = q->attempts == 0 ? FIRST_ATTEMPT_MS : LATER_ATTEMPT_MS;

        status = attempt(r, q, left_ms < most_ms ? left_ms : most_ms);
        q->attempts++;
        if (!is_temporary(status)) {
            break;
        }
        r->host = (r->host + 1) % r->o.hosts_n;
        harness_sleep_ms(status == 0 ? SILENCE_PAUSE_MS : REFUSAL_PAUSE_MS);
    }
    curl_slist_free_all(q->headers);
    q->headers = NULL;
    return status;
}

/* Returns a member of a JSON object, or "" if it is not a string. */
static const char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return text == NULL ? "" : text;
}

static enum kluis_status status_of(long status, const json_t *body)
{
    const json_t *error = json_object_get(body, "error");
    const char *inner = text_of(json_object_get(error, "innererror"), "code");

    switch (status) {
    case 200:
    case 204:
        return KLUIS_OK;
    case 400: /* Where the library finds no deleted secret, Azure's API may report the live one. */
        return strcmp(inner, "RequestNotAllowedOnNonDeletedObject") == 0 ? KLUIS_NOT_FOUND
                                                                         : KLUIS_INVALID_ARGUMENT;
    case 401:
        return KLUIS_UNAUTHENTICATED;
    case 403:
        return KLUIS_FORBIDDEN;
    case 404:
        return strcmp(text_of(error, "code"), "SecretNotFound") == 0 ? KLUIS_NOT_FOUND
                                                                     : KLUIS_VAULT_NOT_FOUND;
    case 409:
        return strcmp(inner, "ObjectIsDeletedButRecoverable") == 0 ? KLUIS_DELETED : KLUIS_CHANGED;
    case 412:
        return KLUIS_CONDITION_FAILED;
    case 429:
        return KLUIS_EXHAUSTED;
    case 503:
        return KLUIS_UNAVAILABLE;
    case 0:
    case 504:
        return KLUIS_TIMEOUT;
    case 507:
        return KLUIS_NO_SPACE;
    default:
        return KLUIS_INTERNAL;
    }
}

/* ---- logging in ---- */

static enum kluis_status log_in(struct rest *r, uint64_t until_us)
{
    struct request q = {.method = "POST",
                        .url = "https://login." DRILL_DOMAIN "/adfs/oauth2/v2.0/token"};
    char *secret = curl_easy_escape(r->curl, r->o.client_secret, 0);
    enum kluis_status st;
    json_t *body;
    long status;

    if (secret == NULL) {
        return KLUIS_NO_MEMORY;
    }
    (void)snprintf(q.body, sizeof q.body,
                   "grant_type=client_credentials&scope=https://vault." DRILL_DOMAIN
                   "/.default&client_id=%s&client_secret=%s",
                   r->o.client_id, secret);
    curl_free(secret);
    status = send_request(r, &q, until_us);
    body = json_loadb(r->response, r->response_len, 0, NULL);
    st = status_of(status, body);
    (void)snprintf(r->token, sizeof r->token, "%s", text_of(body, "access_token"));
    json_decref(body);
    return st;
}

enum kluis_status rest_log_in(struct rest *r, unsigned timeout_ms)
{
    return log_in(r, harness_now_us() + timeout_ms * 1000ULL);
}

/* ---- secrets ---- */

static void add_header(struct request *q, const char *line)
{
    q->headers = curl_slist_append(q->headers, line);
    if (q->headers == NULL) {
        (void)fprintf(stderr, "kluis-drill-client: out of memory\n");
        _exit(2);
    }
}

static void build_request(const struct rest *r, const char *vault, const struct workload_op *op,
                          struct request *q)
{
    static const struct {
        const char *method, *collection, *suffix;
    } routes[KL_HISTORY_KINDS] = {
        [KL_HISTORY_SET] = {"PUT", "secrets", ""},
        [KL_HISTORY_GET] = {"GET", "secrets", ""},
        [KL_HISTORY_GET_VERSION] = {"GET", "secrets", "/"},
        [KL_HISTORY_DELETE] = {"DELETE", "secrets", ""},
        [KL_HISTORY_RECOVER] = {"POST", "deletedsecrets", "/recover"},
        [KL_HISTORY_PURGE] = {"DELETE", "deletedsecrets", ""},
        [KL_HISTORY_GET_DELETED] = {"GET", "deletedsecrets", ""},
    };
    static atomic_uint requests;
    char line[TOKEN_LEN + TEXT_LEN];

    *q = (struct request){.method = routes[op->kind].method};
    (void)snprintf(q->url, sizeof q->url,
                   "https://%s.vault." DRILL_DOMAIN "/%s/%s%s%s?api-version=7.4", vault,
                   routes[op->kind].collection, op->name, routes[op->kind].suffix, op->version);
    if (op->kind == KL_HISTORY_SET) {
        (void)snprintf(q->body, sizeof q->body, "{\"value\": \"%s\"}", op->value);
    }
    if (strcmp(op->condition, KL_HISTORY_MISSING) == 0) {
        add_header(q, "If-None-Match: *");
    } else if (op->condition[0] != 0) {
        (void)snprintf(line, sizeof line, "If-Match: \"%s\"", op->condition);
        add_header(q, line);
    }
    add_header(q, "Content-Type: application/json");
    (void)snprintf(line, sizeof line, "Authorization: Bearer %s", r->token);
    add_header(q, line);
    (void)snprintf(line, sizeof line, "x-ms-client-request-id: %08x-0000-4000-8000-%012llx",
                   atomic_fetch_add(&requests, 1),
                   (unsigned long long)harness_now_us() & 0xffffffffffffULL);
    add_header(q, line);
}

static enum kluis_status read_answer(struct rest *r, long status, const struct workload_op *op,
                                     struct workload_answer *out)
{
    json_t *body = json_loadb(r->response, r->response_len, 0, NULL);
    const enum kluis_status st = status_of(status, body);
    const char *version = strrchr(text_of(body, "id"), '/');

    out->emergency = r->emergency;
    if (st == KLUIS_OK && version != NULL) {
        (void)snprintf(out->version, sizeof out->version, "%s", version + 1);
    }
    if (st == KLUIS_OK && (op->kind == KL_HISTORY_GET || op->kind == KL_HISTORY_GET_VERSION)) {
        (void)snprintf(out->value, sizeof out->value, "%s", text_of(body, "value"));
    }
    json_decref(body);
    return st;
}

enum kluis_status rest_call(struct rest *r, const char *vault, unsigned timeout_ms,
                            const struct workload_op *op, struct workload_answer *out)
{
    const uint64_t until_us = harness_now_us() + timeout_ms * 1000ULL;
    enum kluis_status st = r->token[0] == 0 ? log_in(r, until_us) : KLUIS_OK;
    struct request q;

    if (st != KLUIS_OK) {
        return st;
    }
    build_request(r, vault, op, &q);
    st = read_answer(r, send_request(r, &q, until_us), op, out);
    if (st != KLUIS_UNAUTHENTICATED || r->o.keeps_token) {
        return st;
    }
    /* The token has expired. With a new token the request counts as a new one, so it is repeated
     * only if no earlier attempt can have been applied. */
    st = log_in(r, until_us);
    if (st != KLUIS_OK || (q.attempts > 1 && strcmp(q.method, "GET") != 0)) {
        return KLUIS_UNAUTHENTICATED;
    }
    build_request(r, vault, op, &q);
    return read_answer(r, send_request(r, &q, until_us), op, out);
}

/* ---- keys ---- */

enum kluis_status rest_sign(struct rest *r, const char *vault, const char *key, unsigned timeout_ms)
{
    const uint64_t until_us = harness_now_us() + timeout_ms * 1000ULL;
    const struct workload_op post = {.kind = KL_HISTORY_RECOVER}; /* It supplies the headers. */
    struct workload_answer answer = {.emergency = false};
    struct request q;
    enum kluis_status st;

    if (r->token[0] == 0 && log_in(r, until_us) != KLUIS_OK) {
        return KLUIS_UNAVAILABLE;
    }
    build_request(r, vault, &post, &q);
    (void)snprintf(q.url, sizeof q.url,
                   "https://%s.vault." DRILL_DOMAIN "/keys/%s/sign?api-version=7.4", vault, key);
    (void)snprintf(q.body, sizeof q.body, "{\"alg\": \"ES384\", \"value\": \"%064d\"}", 0);
    st = read_answer(r, send_request(r, &q, until_us), &post, &answer);
    if (st == KLUIS_UNAUTHENTICATED) {
        r->token[0] = 0;
    }
    return answer.emergency ? KLUIS_UNAVAILABLE : st;
}
