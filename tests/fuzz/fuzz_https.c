/*
 * Fuzzes the gateway from request bytes to response. The request is routed as usual, and the
 * resulting calls go to a fake dispatcher, which returns either an error or a response with every
 * field set.
 *
 *   byte 0   how calls are answered: 0 = with a response, else with the error of that number
 *   rest     a request as it would come over the connection, without a coding
 *
 * Every request must get exactly one response. Every call to the dispatcher must be a valid message
 * for a method that clients may call. Response headers must be complete lines and JSON bodies must
 * be valid, whatever names and values the client sent.
 */
#include "common/alloc.h"
#include "server/gateway/gate.h"
#include "server/rpc/token_check.h"
#include "server/rpc/transport/envelope.h"
#include "server/rpc/transport/wire.h"

#include <stdlib.h>

enum { OUTCOMES = 48, CALLS_MAX = 40, FULL_CALLS_MAX = 4, DEPTH_MAX = 6 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct kl_http_exchange {
    unsigned answers, calls;
};
struct kl_http_server {
    struct kl_http_options o;
};

static struct kl_http_server server;
static struct kl_http_exchange exchange;
static enum kl_status outcome; /* of calls */

static void must(bool ok)
{
    if (!ok) {
        abort();
    }
}

/* ---- in place of http/server.c ---- */

enum kl_status kl_http_server_new(struct kl_net *net, struct kl_tls *tls,
                                  const struct kl_http_options *options,
                                  struct kl_http_server **out, char *err, size_t err_len)
{
    (void)net;
    (void)tls;
    (void)err;
    (void)err_len;
    server.o = *options;
    *out = &server;
    return KL_OK;
}

uint16_t kl_http_server_port(const struct kl_http_server *s)
{
    return s == &server ? 443 : 0;
}

void kl_http_server_close_waiting(struct kl_http_server *s)
{
    (void)s;
}

void kl_http_server_drain(struct kl_http_server *s)
{
    (void)s;
}

void kl_http_server_free(struct kl_http_server *s)
{
    (void)s;
}

const char *kl_http_remote(const struct kl_http_exchange *x)
{
    return x->answers == 0 ? "127.0.0.1:1" : "gone";
}

bool kl_http_gone(const struct kl_http_exchange *x)
{
    return x->answers != 0;
}

bool kl_http_input_ended(const struct kl_http_exchange *x)
{
    (void)x;
    return false;
}

void kl_http_known(struct kl_http_exchange *x)
{
    must(x->answers == 0);
}

void kl_http_used_by(struct kl_http_exchange *x, const struct kl_caller *caller)
{
    (void)caller;
    kl_http_known(x);
}

struct kl_caller kl_http_caller(const struct kl_http_exchange *x)
{
    (void)x;
    return (struct kl_caller){.key = 1};
}

void kl_http_hold(struct kl_http_exchange *x)
{
    must(x->answers == 0);
}

void kl_http_let_go(struct kl_http_exchange *x)
{
    (void)x;
}

static void check_headers(const char *text)
{
    while (*text != '\0') {
        const size_t n = strcspn(text, "\r\n");

        must(n != 0 && memchr(text, ':', n) != NULL && text[n] == '\r' && text[n + 1] == '\n');
        text += n + 2;
    }
}

void kl_http_answer(struct kl_http_exchange *x, unsigned status, const char *headers,
                    const char *content_type, struct kl_bytes body)
{
    json_t *json;

    must(x->answers++ == 0);
    must(status >= 200 && status < 600);
    check_headers(headers);
    must(strpbrk(content_type, "\r\n") == NULL);
    if (body.len != 0 && strstr(content_type, "json") != NULL) {
        json = json_loadb((const char *)body.ptr, body.len, JSON_DECODE_ANY, NULL);
        must(json != NULL);
        json_decref(json);
    }
    must(status < 400 || status == 503 || body.len != 0);
}

/* ---- in place of the dispatcher, the pool and the cluster ---- */

static ProtobufCMessage *make(const ProtobufCMessageDescriptor *d, bool full, unsigned depth);

/* One value of a field's type, at `at`. */
static void fill_value(const ProtobufCFieldDescriptor *f, void *at, bool full, unsigned depth)
{
    static const char text[] = "te\"xt";

    switch (f->type) {
    case PROTOBUF_C_TYPE_STRING:
        *(char **)at = kl_malloc(sizeof text);
        memcpy(*(char **)at, text, sizeof text);
        break;
    case PROTOBUF_C_TYPE_BYTES:
        *(ProtobufCBinaryData *)at = (ProtobufCBinaryData){sizeof text, kl_malloc(sizeof text)};
        memcpy(((ProtobufCBinaryData *)at)->data, text, sizeof text);
        break;
    case PROTOBUF_C_TYPE_MESSAGE:
        *(ProtobufCMessage **)at = make(f->descriptor, full, depth + 1);
        break;
    case PROTOBUF_C_TYPE_UINT64:
    case PROTOBUF_C_TYPE_INT64:
        *(uint64_t *)at = 1700000000000;
        break;
    default: /* numbers, enums and truths of 32 bits */
        *(uint32_t *)at = 1;
        break;
    }
}

static void fill_list(const ProtobufCFieldDescriptor *f, uint8_t *message, bool full,
                      unsigned depth)
{
    void *list = kl_calloc(1, sizeof(ProtobufCBinaryData)); /* the largest */

    fill_value(f, list, full, depth);
    *(size_t *)(void *)(message + f->quantifier_offset) = 1;
    *(void **)(void *)(message + f->offset) = list;
}

/* full: something in every field; else only the messages that are in it. */
static ProtobufCMessage *make(const ProtobufCMessageDescriptor *d, bool full, unsigned depth)
{
    ProtobufCMessage *message = kl_calloc(1, d->sizeof_message);

    protobuf_c_message_init(d, message);
    for (unsigned i = 0; i < d->n_fields && depth < DEPTH_MAX; i++) {
        const ProtobufCFieldDescriptor *f = &d->fields[i];

        if ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 ||
            (!full &&
             (f->type != PROTOBUF_C_TYPE_MESSAGE || f->label == PROTOBUF_C_LABEL_REPEATED))) {
            continue;
        }
        if (f->label == PROTOBUF_C_LABEL_REPEATED) {
            fill_list(f, (uint8_t *)message, full, depth);
        } else {
            fill_value(f, (uint8_t *)message + f->offset, full, depth);
        }
    }
    return message;
}

static void reply(const struct kl_route *route, const struct kl_origin *origin)
{
    struct kl_answer answer = {.status = ++exchange.calls > CALLS_MAX ? KL_INTERNAL : outcome,
                               .field = "name",
                               .explanation = "a \"limit\""};
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    uint8_t error[KL_REPLY_ERROR_MAX];

    if (answer.status != KL_OK) {
        origin->reply(origin->arg, origin->stream,
                      kl_bytes_of(error, kl_reply_pack_error(&answer, error)));
        return;
    }
    /* Who asks for page after page comes to an end, since the last ones are empty. */
    answer.response = make(route->method->response, exchange.calls <= FULL_CALLS_MAX, 0);
    must(kl_reply_pack_ok(&answer, &packed) == KL_OK);
    kl_pb_wipe_free((void *)(uintptr_t)answer.response, &kl_pb_allocator);
    origin->reply(origin->arg, origin->stream, kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
}

enum kl_status __wrap_kl_dispatch_message(struct kl_dispatch *d, const struct kl_origin *origin,
                                          const struct kl_call_head *head,
                                          const ProtobufCMessage *request);
enum kl_status __wrap_kl_dispatch_message(struct kl_dispatch *d, const struct kl_origin *origin,
                                          const struct kl_call_head *head,
                                          const ProtobufCMessage *request)
{
    const struct kl_route *route = kl_route_find(head->method);
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    struct kl_arena arena;
    ProtobufCMessage *message = NULL;
    const Kluis__V1__Call *call;
    const char *field = NULL;

    (void)d;
    must(route != NULL && route->permission != KL_PERMISSION_NODE);
    must(route->method->request == request->descriptor);
    /* The call must also survive the way to another node. */
    kl_arena_init(&arena);
    must(kl_call_pack_message(head, request, &packed) == KL_OK);
    must(kl_wire_unpack(&kluis__v1__call__descriptor, kl_buf_bytes(&packed), &arena, &message,
                        &field) == KL_OK);
    call = (const void *)message;
    must(call->request_id.len == (kl_method_writes(route->method) ? KL_ID_LEN : 0));
    must(kl_wire_unpack(route->method->request, kl_pb_view(call->payload), &arena, &message,
                        &field) == KL_OK);
    kl_arena_done(&arena);
    kl_buf_wipe(&packed);
    reply(route, origin);
    return KL_OK;
}

typeof(kl_dispatch_knows_token) __wrap_kl_dispatch_knows_token;

/* Every token is valid here, so that the routes behind the login are reached. */
bool __wrap_kl_dispatch_knows_token(struct kl_dispatch *, const uint8_t *, const char *)
{
    return true;
}

enum kl_status __wrap_kl_pool_submit(struct kl_pool *pool, struct kl_job *job);
enum kl_status __wrap_kl_pool_submit(struct kl_pool *pool, struct kl_job *job)
{
    (void)pool;
    job->run(job);
    return KL_OK;
}

enum kl_status __wrap_kl_authority_ids(struct kl_authority *authority, struct kl_cluster_ids *out);
enum kl_status __wrap_kl_authority_ids(struct kl_authority *authority, struct kl_cluster_ids *out)
{
    (void)authority;
    (void)snprintf(out->tenant, sizeof out->tenant, "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee");
    (void)snprintf(out->issuer, sizeof out->issuer, "urn:kluis:%s", out->tenant);
    return KL_OK;
}

/* ---- one input ---- */

static const struct kl_node_layout *view_layout(void *ctx)
{
    static const struct kl_node_layout empty;

    (void)ctx;
    return &empty;
}

static void open_gate(void)
{
    static const struct kl_node_view node = {
        .node_id = 1,
        .hosts = {.domain = "kluis.test",
                  .aliases = {"vault.azure.net", "management.azure.com",
                              "login.microsoftonline.com,login.windows.net"}},
        .layout = view_layout,
        .default_subscription = "00000000-0000-0000-0000-000000000000"};
    static struct kl_peers *peers;
    const struct kl_gate_options o = {.peers = &peers,
                                      .node = &node,
                                      .clock = &kl_real_clock,
                                      .agreed = &kl_real_clock,
                                      .calendar = &kl_real_clock,
                                      .entropy = &kl_real_entropy};
    static struct kl_gate *gate; /* as long as the process */
    char err[200];

    must(kl_gate_new(&o, &gate, err, sizeof err) == KL_OK);
}

/* These are asked again later, by another thread. */
static bool is_asked_again(enum kl_status status)
{
    return status == KL_NOT_LEADER || status == KL_UNAVAILABLE || status == KL_CLOSED ||
           status == KL_SEALED || status == KL_TOO_OLD;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct kl_buf text = KL_BUF(KL_HTTP_HEAD_MAX);
    struct kl_buf body = KL_BUF(KL_HTTP_BLOB_MAX);
    struct kl_http_head head;
    const char *why;
    size_t end;

    if (server.o.serve == NULL) {
        open_gate();
    }
    end = size == 0 ? 0 : kl_http_head_end(kl_bytes_of(data + 1, size - 1));
    if (end == 0 || kl_buf_put(&text, data + 1, end) != KL_OK) {
        return 0;
    }
    outcome = (enum kl_status)(data[0] % OUTCOMES);
    outcome = is_asked_again(outcome) ? KL_INTERNAL : outcome;
    exchange = (struct kl_http_exchange){0, 0};
    /* fuzz_https_port has the login host, which needs a cluster that issues tokens. */
    if (kl_http_head_read((char *)text.ptr, text.len, &head, &why) == 0 &&
        strncmp(head.host, "login.", 6) != 0 &&
        kl_buf_put(&body, data + 1 + end, size - 1 - end) == KL_OK &&
        body.len <= server.o.body_max(server.o.arg, &head)) {
        server.o.serve(server.o.arg, &exchange, &head, &body);
        must(exchange.answers == 1);
    }
    kl_buf_wipe(&text);
    kl_buf_wipe(&body);
    return 0;
}
