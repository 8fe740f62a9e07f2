/*
 * Tests the resource budgets of every RPC route, and of large calls that are refused.
 */
#include "server/rpc/transport/rpc_server.h"
#include "tests/unit/gateway/meter.h"
#include "tests/unit/net/net_fixture.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/ssl.h>
#include <semaphore.h>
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

struct site {
    struct fix *f;
    struct kl_tls *tls;
    struct kl_net *net;
    struct kl_rpc_server *server;
};

static struct site site_open(void)
{
    struct site s = {.tls = fixture_tls(KL_TLS_SERVER, CERT_SERVER)};
    char err[200] = "";

    s.f = people_new();
    make_vault(s.f, "team", false);
    CHECK_OK(kl_net_new(&s.net));
    CHECK_OK(kl_rpc_server_new(s.net, s.tls, "127.0.0.1:0", s.f->nodes[0].dispatch, &s.server, err,
                               sizeof err));
    return s;
}

static void site_close(const struct site *s)
{
    kl_rpc_server_free(s->server);
    kl_net_free(s->net);
    kl_tls_free(s->tls);
    fix_free(s->f);
}

static struct raw_tls connect_to(const struct site *s)
{
    const struct timeval wait = {WAIT_MS / 1000, 0};
    struct raw_tls t;

    raw_tls_open(&t, kl_rpc_server_port(s->server));
    (void)setsockopt(t.fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
    return t;
}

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

/* Sends a call, or the rest of one, in frames of this size, and returns its status. */
static enum kl_status finish_call(SSL *ssl, struct kl_bytes packed, size_t frame_len)
{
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
    return read_status(ssl);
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
    st = finish_call(ssl, kl_buf_bytes(&packed), frame_len);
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
    const struct site s = site_open();
    struct fix *f = s.f;
    const struct person app = people_service(f, "app");
    size_t n;
    const struct kl_route *routes = kl_routes(&n);
    struct raw_tls t = connect_to(&s);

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
    site_close(&s);
}

/* ---- frames that arrive while the caller is being checked ---- */

static sem_t worker_blocked, worker_released;

static void block_worker(struct kl_job *job)
{
    free(job);
    (void)sem_post(&worker_blocked);
    (void)sem_wait(&worker_released);
}

static void block_workers(struct fix *f)
{
    for (unsigned i = 0; i < FIX_WORKERS; i++) {
        struct kl_job *job = calloc(1, sizeof *job);

        CHECK(job != NULL);
        job->run = block_worker;
        CHECK_OK(kl_pool_submit(f->pool, job));
        CHECK_EQ(sem_wait(&worker_blocked), 0);
    }
}

static void release_workers(void)
{
    for (unsigned i = 0; i < FIX_WORKERS; i++) {
        CHECK_EQ(sem_post(&worker_released), 0);
    }
}

/* Packs a restore whose method follows the backup. The token precedes it, unless it is "". */
static struct kl_buf pack_out_of_order(const char *token)
{
    static uint8_t blob[2 << 20];
    struct kl_buf metadata = KL_BUF(KL_MESSAGE_MAX);
    struct kl_buf request = KL_BUF(KL_MESSAGE_MAX);
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);

    if (token[0] != '\0') {
        put_field(&metadata, 1, kl_bytes_str("authorization"));
        put_field(&metadata, 2, kl_bytes_str(token));
        put_field(&packed, 4, kl_buf_bytes(&metadata));
    }
    put_field(&request, 1, kl_bytes_str("team"));
    put_field(&request, 2, kl_bytes_of(blob, sizeof blob));
    put_field(&packed, 5, kl_buf_bytes(&request));
    put_field(&packed, 1, kl_bytes_str("/kluis.v1.Secrets/Restore"));
    put_field(&packed, 2, kl_bytes_str("0123456789abcdef"));
    kl_buf_wipe(&metadata);
    kl_buf_wipe(&request);
    return packed;
}

static void put_frame(struct kl_buf *out, struct kl_frame frame)
{
    uint8_t head[KL_FRAME_HEAD];

    kl_frame_head(&frame, head);
    CHECK_OK(kl_buf_put(out, head, sizeof head));
    CHECK_OK(kl_buf_put(out, frame.body.ptr, frame.body.len));
}

/* Sends the next frames of a call and a ping, and waits for the pong. The last 200 bytes form one
 * TLS record, so the server handles all frames that end in them after one read. */
static void send_frames(SSL *ssl, struct kl_bytes *rest, const size_t *lengths, size_t n)
{
    enum { LAST_RECORD = 200 };
    struct kl_buf out = KL_BUF(KL_MESSAGE_MAX);
    uint8_t pong[KL_FRAME_HEAD];

    for (size_t i = 0; i < n; i++) {
        put_frame(&out, (struct kl_frame){.type = KL_FRAME_REQUEST,
                                          .flags = KL_FRAME_MORE,
                                          .stream = 1,
                                          .body = {rest->ptr, lengths[i]}});
        *rest = kl_bytes_of(rest->ptr + lengths[i], rest->len - lengths[i]);
    }
    put_frame(&out, (struct kl_frame){.type = KL_FRAME_PING});
    CHECK(SSL_write(ssl, out.ptr, (int)out.len - LAST_RECORD) > 0);
    CHECK(SSL_write(ssl, out.ptr + out.len - LAST_RECORD, LAST_RECORD) > 0);
    read_exactly(ssl, pong, sizeof pong);
    kl_buf_wipe(&out);
}

/* Begins an out-of-order restore with this token, and makes another as the administrator while the
 * first is incomplete. Checks the status of each. */
static void check_two_out_of_order(const struct site *s, const char *token,
                                   enum kl_status first_status, enum kl_status second_status)
{
    /* The second frame starts the check, and the third exceeds the size of an ordinary call. */
    const size_t during_check[] = {(64 << 10) - 1, KL_FRAME_BODY_MAX, 2, 1};
    const size_t after_check = 1000;
    struct kl_buf first_call = pack_out_of_order(token);
    struct kl_buf second_call = pack_out_of_order(s->f->token);
    struct kl_bytes rest = kl_buf_bytes(&first_call);
    struct raw_tls first = connect_to(s);
    struct raw_tls second = connect_to(s);

    block_workers(s->f);
    send_frames(first.ssl, &rest, during_check, sizeof during_check / sizeof *during_check);
    release_workers();
    send_frames(first.ssl, &rest, &after_check, 1);
    CHECK_STATUS(finish_call(second.ssl, kl_buf_bytes(&second_call), 5000), second_status);
    CHECK_STATUS(finish_call(first.ssl, rest, 5000), first_status);
    raw_tls_close(&first);
    raw_tls_close(&second);
    kl_buf_wipe(&first_call);
    kl_buf_wipe(&second_call);
}

/* A node reads one out-of-order call at a time. An unauthenticated connection must not count. */
TEST(rpc, out_of_order_call_blocks_others_only_after_authentication)
{
    const struct site s = site_open();

    CHECK_EQ(sem_init(&worker_blocked, 0, 0), 0);
    CHECK_EQ(sem_init(&worker_released, 0, 0), 0);
    check_two_out_of_order(&s, "", KL_UNAUTHENTICATED, KL_BLOB_MALFORMED);
    check_two_out_of_order(&s, "Bearer wrong", KL_UNAUTHENTICATED, KL_BLOB_MALFORMED);
    check_two_out_of_order(&s, s.f->token, KL_BLOB_MALFORMED, KL_EXHAUSTED);
    site_close(&s);
    CHECK_EQ(sem_destroy(&worker_blocked), 0);
    CHECK_EQ(sem_destroy(&worker_released), 0);
}
