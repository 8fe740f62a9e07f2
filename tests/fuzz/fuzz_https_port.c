/*
 * Fuzzes the HTTPS port from the bytes of a connection to the state machine: the PROXY header, the
 * HTTP server, the gateway, the dispatcher and the handlers. The input is a script (harness/script.h)
 * for what one client sends. These options exist besides those of the harness:
 *
 *   <half-close>   the client closes its sending side without waiting for responses
 *   <stop N>       the node begins to stop after N bytes
 *   <stalled>      the node closes the connections whose response is overdue
 *
 * Every request must get exactly one well-formed response. Only the routes that is_open() lists may
 * succeed without a valid token, and no login may succeed without a credential.
 */
#include "server/gateway/gate.h"
#include "tests/fuzz/harness/cluster.h"
#include "tests/fuzz/harness/identities.h"

#include <strings.h>

static unsigned half_close, stop_after, stalled;
static struct fix *cluster;
static struct kl_net *network;
static struct kl_gate *gate;
static struct kl_http_options gateway;
/* The node's own threads also answer, so these are atomic. */
static atomic_uint requests_waiting, responses_due;
static atomic_bool may_succeed;

/* ---- between the HTTP server and the gateway ---- */

static bool has_prefix(const char *text, const char *prefix)
{
    return strncasecmp(text, prefix, strlen(prefix)) == 0;
}

/* Returns true if a request needs no token. The list is written independently of the route tables. */
static bool is_open(const struct kl_http_head *head)
{
    const bool reads = strcmp(head->method, "GET") == 0 || strcmp(head->method, "HEAD") == 0;
    char path[KL_HTTP_TARGET_MAX + 1];

    (void)snprintf(path, sizeof path, "%s", head->path + strspn(head->path, "/"));
    if (strcmp(head->method, "OPTIONS") == 0) {
        return kl_http_header(head, "Origin") != NULL;
    }
    if (!kl_http_decode(path, false)) {
        return false;
    }
    if (strstr(head->host, ".vault.") != NULL) {
        return reads && has_prefix(path, "crl/");
    }
    if (has_prefix(head->host, "management.")) {
        return reads && (path[0] == '\0' || has_prefix(path, "portal") ||
                         has_prefix(path, "metadata/endpoints"));
    }
    return has_prefix(head->host, "login.");
}

static void note_request(const struct kl_http_head *head)
{
    const char *authorization = kl_http_header(head, "Authorization");

    may_succeed = is_open(head) ||
                  (authorization != NULL && identities_has_token(kl_bytes_str(authorization)));
    MUST(requests_waiting++ == 0);
}

static void serve(void *arg, struct kl_http_exchange *x, const struct kl_http_head *head,
                  struct kl_buf *body)
{
    const char *authorization = kl_http_header(head, "Authorization");

    MUST(body->len <= KL_HTTP_SHORT_MAX ||
         (authorization != NULL && identities_has_token(kl_bytes_str(authorization))));
    note_request(head);
    gateway.serve(arg, x, head, body);
}

static void admit(void *arg, struct kl_http_exchange *x, const struct kl_http_head *head)
{
    note_request(head);
    gateway.admit(arg, x, head);
}

static void refuse(void *arg, unsigned status, const char *why, struct kl_buf *body)
{
    MUST(status >= 400 && why[0] != '\0');
    responses_due++;
    gateway.refuse(arg, status, why, body);
}

typeof(kl_http_server_new) __real_kl_http_server_new, __wrap_kl_http_server_new;
typeof(kl_http_answer) __real_kl_http_answer, __wrap_kl_http_answer;

enum kl_status __wrap_kl_http_server_new(struct kl_net *net, struct kl_tls *tls,
                                         const struct kl_http_options *options,
                                         struct kl_http_server **out, char *err, size_t err_len)
{
    struct kl_http_options watched = gateway = *options;

    watched.serve = serve;
    watched.admit = admit;
    watched.refuse = refuse;
    return __real_kl_http_server_new(net, tls, &watched, out, err, err_len);
}

void __wrap_kl_http_answer(struct kl_http_exchange *x, unsigned status, const char *headers,
                           const char *content_type, struct kl_bytes body)
{
    MUST(status >= 400 || may_succeed);
    responses_due += status != 100;
    MUST(requests_waiting-- == 1);
    __real_kl_http_answer(x, status, headers, content_type, body);
}

/* ---- what the client receives ---- */

static bool begins_response(struct kl_bytes in)
{
    static const char version[] = "HTTP/1.1 ";

    return in.len >= strlen(version) && memcmp(in.ptr, version, strlen(version)) == 0;
}

/* Checks the lines of a head, which ends with an empty line, and returns its Content-Length. */
static size_t check_head(const char *head)
{
    size_t length = 0;

    for (const char *line = strstr(head, "\r\n") + 2; strcmp(line, "\r\n") != 0;) {
        const size_t n = strcspn(line, "\r\n");

        MUST(line[strcspn(line, ": \r\n")] == ':' && line[n] == '\r' && line[n + 1] == '\n');
        if (has_prefix(line, "Content-Length: ")) {
            length = strtoul(line + strlen("Content-Length: "), NULL, 10);
        }
        line += n + 2;
    }
    return length;
}

static void check_body(const char *head, struct kl_bytes body, struct kl_bytes request)
{
    json_t *json;

    if (strstr(head, "\r\nContent-Type: application/json") == NULL || cluster_lacks_memory()) {
        return;
    }
    json = json_loadb((const char *)body.ptr, body.len, JSON_DECODE_ANY, NULL);
    MUST(json != NULL);
    MUST(json_object_get(json, "access_token") == NULL || identities_has_credential(request));
    json_decref(json);
}

/* Checks all responses, and returns the number of final ones. */
static unsigned check_responses(struct kl_bytes in, struct kl_bytes request)
{
    unsigned count = 0;

    while (in.len != 0) {
        const uint8_t *end = memmem(in.ptr, in.len, "\r\n\r\n", 4);
        size_t length;
        char *head;

        MUST(begins_response(in) && end != NULL);
        head = strndup((const char *)in.ptr, (size_t)(end + 4 - in.ptr));
        MUST(head != NULL && strlen(head) == (size_t)(end + 4 - in.ptr));
        in = kl_bytes_of(end + 4, in.len - strlen(head));
        length = check_head(head);
        if (length != 0 && in.len != 0 && !begins_response(in)) { /* Else the method was HEAD. */
            MUST(length <= in.len);
            check_body(head, kl_bytes_of(in.ptr, length), request);
            in = kl_bytes_of(in.ptr + length, in.len - length);
        }
        count += !has_prefix(head, "HTTP/1.1 100 ");
        free(head);
    }
    return count;
}

/* ---- one input ---- */

static void open_gate(void)
{
    struct fix *f = cluster;
    const struct kl_gate_options options = {.net = network,
                                            .tls = wire_tls(KL_TLS_WEB),
                                            .address = "",
                                            .adfs_challenge = true,
                                            .dispatch = f->nodes[0].dispatch,
                                            .authority = f->nodes[0].authority,
                                            .peers = &f->nodes[0].peers,
                                            .node = &f->nodes[0].view,
                                            .clock = &f->clock,
                                            .agreed = &f->clock,
                                            .calendar = &f->calendar,
                                            .entropy = &kl_real_entropy};
    char err[200];

    MUST(kl_gate_new(&options, &gate, err, sizeof err) == KL_OK);
}

static bool is_answered(void *)
{
    return requests_waiting == 0;
}

int LLVMFuzzerInitialize(int *, char ***)
{
    cluster = cluster_start(&network);
    open_gate();
    script_option("half-close", &half_close);
    script_option("stop", &stop_after);
    script_option("stalled", &stalled);
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct kl_bytes request = cluster_begin(kl_bytes_of(data, size));
    const size_t first_len = stop_after < request.len ? stop_after : request.len;
    struct wire *wire;

    responses_due = 0;
    wire = wire_connect(KL_TLS_WEB);
    wire_send(wire, kl_bytes_of(request.ptr, first_len));
    if (stop_after != 0) {
        kl_gate_drain(gate);
    }
    wire_send(wire, kl_bytes_of(request.ptr + first_len, request.len - first_len));
    for (unsigned i = 0; stalled != 0 && i < 2; i++) {
        cluster_tick();
        kl_gate_close_waiting(gate);
    }
    wire_sent_all(wire);
    if (half_close == 0) {
        wire_await(is_answered, NULL);
    }
    wire_half_close(wire);
    wire_await(wire_is_closed, wire);
    cluster_end_faults();
    if (!wire_was_cut(wire)) {
        MUST(check_responses(wire_output(wire), request) == responses_due);
    }
    cluster_end();
    MUST(requests_waiting == 0);
    if (stop_after != 0) {
        kl_gate_free(gate);
        open_gate();
    }
    return 0;
}
