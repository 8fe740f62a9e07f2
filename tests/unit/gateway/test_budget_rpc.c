/*
 * Tests the resource budgets of every RPC route, and of large calls that are refused.
 */
#include "server/rpc/transport/rpc_server.h"
#include "tests/unit/gateway/meter.h"
#include "tests/unit/net/net_fixture.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/ssl.h>
#include <sys/socket.h>
#include <sys/time.h>

/* ---- requests that are generated from the descriptors ---- */

static void put_varint(struct kl_buf *out, size_t n)
{
    for (; n >= 0x80; n >>= 7) {
        CHECK_OK(kl_buf_put_u8(out, (uint8_t)(n | 0x80)));
    }
    CHECK_OK(kl_buf_put_u8(out, (uint8_t)n));
}

static void put_field(struct kl_buf *out, uint32_t id, struct kl_bytes value)
{
    put_varint(out, (size_t)id << 3 | 2);
    put_varint(out, value.len);
    CHECK_OK(kl_buf_put(out, value.ptr, value.len));
}

/* Packs a message with ten elements in its lists, and texts of ten times 8 bytes. */
static void put_message(struct kl_buf *out, const ProtobufCMessageDescriptor *d, unsigned depth)
{
    for (unsigned i = 0; i < d->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &d->fields[i];
        const unsigned times = f->label == PROTOBUF_C_LABEL_REPEATED && depth < 2 ? 10 : 1;
        struct kl_buf value = KL_BUF(1 << 20);

        if (f->type == PROTOBUF_C_TYPE_MESSAGE && depth < 3) {
            put_message(&value, f->descriptor, depth + 1);
        } else if (f->type == PROTOBUF_C_TYPE_STRING || f->type == PROTOBUF_C_TYPE_BYTES) {
            CHECK_OK(strcmp(f->name, "vault") == 0 ? kl_buf_printf(&value, "team")
                                                   : kl_buf_printf(&value, "a%079d", 0));
        }
        for (unsigned n = 0; n < times && value.len != 0; n++) {
            put_field(out, f->id, kl_buf_bytes(&value));
        }
        kl_buf_wipe(&value);
    }
}

/* Makes a call under a budget, and returns its status. */
static enum kl_status send_payload(struct fix *f, const struct kl_route *route,
                                   struct kl_bytes payload, struct budget budget)
{
    const struct ask ask = {.method = route->method->path,
                            .payload = payload,
                            .from_node = route->permission == KL_PERMISSION_NODE ? 2 : 0};
    struct answer a;
    enum kl_status st;

    meter_start(budget);
    a = fix_ask(f, &ask);
    meter_check(route->method->path);
    st = a.st;
    answer_free(&a);
    return st;
}

TEST(rpc, every_route_at_ten_times_its_usual_input)
{
    struct fix *f = people_new();
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    make_vault(f, "team", false);
    for (size_t i = 0; i < n; i++) {
        struct kl_buf payload = KL_BUF(1 << 20);

        put_message(&payload, routes[i].method->request, 0);
        CHECK_NE(
            send_payload(f, &routes[i], kl_buf_bytes(&payload), (struct budget){2 << 20, 5000}),
            KL_INTERNAL);
        kl_buf_wipe(&payload);
    }
    fix_free(f);
}

/* The payload consists of empty fields, which cost the most memory for their size. */
TEST(rpc, every_route_at_and_just_past_its_limit)
{
    struct fix *f = people_new();
    uint8_t *fields = malloc(KL_MESSAGE_MAX);
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    CHECK(fields != NULL);
    memset(fields, 0, KL_MESSAGE_MAX);
    for (size_t i = 0; i < FIX_BYTES_MAX; i += 2) {
        fields[i] = 1 << 3 | 2;
    }
    for (size_t i = 0; i < n; i++) {
        const size_t max = routes[i].request_max;
        /* The fixture's node accepts fewer bytes than the limit for a restore. */
        const size_t most = max < FIX_BYTES_MAX ? max : 2 * KL_CLIENT_REQUEST_MAX;
        const struct budget at_limit = {20 * most + (256 << 10), 1000};
        /* The fixture and the dispatcher have two copies each. */
        const struct budget past_limit = {4 * max + (256 << 10), 100};

        CHECK(max != 0 && max < KL_MESSAGE_MAX);
        CHECK_NE(send_payload(f, &routes[i], kl_bytes_of(fields, most), at_limit), KL_OK);
        CHECK_STATUS(send_payload(f, &routes[i], kl_bytes_of(fields, max + 1), past_limit),
                     max < FIX_BYTES_MAX ? KL_TOO_LARGE : KL_EXHAUSTED);
    }
    free(fields);
    fix_free(f);
}

/* ---- long calls over a real connection ---- */

static void read_exactly(SSL *ssl, uint8_t *to, size_t n)
{
    for (size_t at = 0; at < n;) {
        const int got = SSL_read(ssl, to + at, (int)(n - at));

        CHECK(got > 0);
        at += (size_t)got;
    }
}

static enum kl_status read_status(SSL *ssl)
{
    uint8_t in[KL_FRAME_HEAD + KL_REPLY_ERROR_MAX];
    struct kl_frame frame;
    Kluis__V1__Reply *reply;
    enum kl_status st;
    size_t n = 0;
    size_t used;

    do {
        CHECK(n < sizeof in);
        read_exactly(ssl, in + n++, 1);
    } while (kl_frame_parse(kl_bytes_of(in, n), &frame, &used) == KL_NOT_FOUND);
    reply = kluis__v1__reply__unpack(NULL, frame.body.len, frame.body.ptr);
    CHECK(reply != NULL);
    st = kl_status_from_name(reply->status);
    kluis__v1__reply__free_unpacked(reply, NULL);
    return st;
}

/* Sends a restore in frames of this size, and returns its status. token: as in struct ask. */
static enum kl_status restore_as(const char *method, struct fix *f, SSL *ssl, const char *token,
                                 size_t frame_len, size_t peak_bytes)
{
    static uint8_t blob[6 << 20];
    Kluis__V1__SecretRestoreRequest r = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    const struct ask ask = {method, &r.base, .token = token};
    struct kl_buf packed;
    enum kl_status st;

    r.vault = TEXT("team");
    r.blob = (ProtobufCBinaryData){token == NULL ? 2 << 20 : sizeof blob, blob};
    packed = fix_pack(f, &ask);
    meter_start((struct budget){peak_bytes, 1000});
    for (size_t at = 0; at < packed.len; at += frame_len) {
        const bool more = packed.len - at > frame_len;
        const struct kl_frame frame = {
            .type = KL_FRAME_REQUEST,
            .flags = more ? KL_FRAME_MORE : 0,
            .stream = 1,
            .body = {packed.ptr + at, more ? frame_len : packed.len - at}};
        uint8_t head[KL_FRAME_HEAD];

        kl_frame_head(&frame, head);
        CHECK(SSL_write(ssl, head, sizeof head) > 0);
        CHECK(SSL_write(ssl, frame.body.ptr, (int)frame.body.len) > 0);
    }
    st = read_status(ssl);
    meter_check("a long restore");
    kl_buf_wipe(&packed);
    return st;
}

static enum kl_status restore(struct fix *f, SSL *ssl, const char *token, size_t frame_len,
                              size_t peak_bytes)
{
    return restore_as("/kluis.v1.Secrets/Restore", f, ssl, token, frame_len, peak_bytes);
}

TEST(rpc, long_call_is_not_kept_without_its_permission)
{
    const struct timeval wait = {WAIT_MS / 1000, 0};
    struct kl_tls *tls = fixture_tls(KL_TLS_SERVER, CERT_SERVER);
    struct fix *f = people_new();
    const struct person app = people_service(f, "app");
    size_t n;
    const struct kl_route *routes = kl_routes(&n);
    struct kl_rpc_server *server = NULL;
    struct kl_net *net = NULL;
    struct raw_tls t;
    char err[200] = "";

    make_vault(f, "team", false);
    CHECK_OK(kl_net_new(&net));
    CHECK_OK(
        kl_rpc_server_new(net, tls, "127.0.0.1:0", f->nodes[0].dispatch, &server, err, sizeof err));
    raw_tls_open(&t, kl_rpc_server_port(server));
    (void)setsockopt(t.fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
    /* One frame is in the connection's buffer, and one waits for the check. */
    CHECK_STATUS(restore(f, t.ssl, "Bearer wrong", KL_FRAME_BODY_MAX, 5 << 20), KL_UNAUTHENTICATED);
    CHECK_STATUS(restore(f, t.ssl, "", KL_FRAME_BODY_MAX, 5 << 20), KL_UNAUTHENTICATED);
    CHECK_STATUS(restore(f, t.ssl, "Bearer wrong", 5000, 1 << 20), KL_UNAUTHENTICATED);
    /* The first call with a valid token may be a long one. It gets as far as its handler. */
    CHECK_STATUS(restore(f, t.ssl, NULL, KL_FRAME_BODY_MAX, 32 << 20), KL_BLOB_MALFORMED);
    /* The connection is authenticated now, and each call is still checked. */
    CHECK_STATUS(restore(f, t.ssl, "Bearer wrong", 5000, 1 << 20), KL_UNAUTHENTICATED);
    people_policy(f, &app, "team", "get");
    for (size_t i = 0; i < n; i++) {
        if (routes[i].request_max > KL_CLIENT_REQUEST_MAX) {
            CHECK_STATUS(restore_as(routes[i].method->path, f, t.ssl, app.token, 5000, 1 << 20),
                         KL_FORBIDDEN);
        }
    }
    CHECK_STATUS(restore_as("/kluis.v1.Secrets/Set", f, t.ssl, app.token, 5000, 5 << 20),
                 KL_TOO_LARGE);
    raw_tls_close(&t);
    kl_rpc_server_free(server);
    kl_net_free(net);
    kl_tls_free(tls);
    fix_free(f);
}
