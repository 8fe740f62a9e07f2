/*
 * Fuzzes the RPC port from the bytes of a connection to the state machine: the PROXY header, the
 * frames, the envelope, the token, the dispatcher and the handlers. The input is a script
 * (harness/script.h) for what one client sends. These options exist besides those of the harness:
 *
 *   <stop N>    the node begins to stop after N bytes
 *   <stalled>   the node closes the connections whose reply is overdue
 *
 * Every complete call that is not cancelled must get exactly one well-formed reply, unless the node
 * closes the connection. Only the methods in `open_methods` may succeed without a valid token, and
 * no login may succeed without a credential.
 */
#include "server/rpc/transport/rpc_server.h"
#include "tests/fuzz/harness/cluster.h"
#include "tests/fuzz/harness/identities.h"

enum { STREAMS_MAX = 64 };

/* Every access token starts like this. */
static const char token_start[] = "eyJhbGciOiJSUzI1NiIsInR5cCI6IkpXVCIs";

/* This list is written independently of the table of methods. */
static const struct {
    const char *name;
    bool needs_credential;
} open_methods[] = {
    {"Certificates/GetCrl", false},
    {"Health/Check", false},
    {"Identity/Authorize", true},
    {"Identity/DeviceCode", false},
    {"Identity/FindDeviceCode", false},
    {"Identity/Keys", false},
    {"Identity/Providers", false},
    {"Identity/SignOnBegin", false},
    {"Identity/SignOnEnd", true},
    {"Identity/SignOnRedeem", false},
    {"Identity/Token", false},
    {"Identity/UserToken", true},
    {"Seal/Unseal", false},
};

/* What the client has sent on one stream, and what it has received. */
struct stream {
    uint32_t id;
    unsigned calls, replies;
    bool cancelled, may_succeed;
};

static unsigned stop_after, stalled;
static struct fix *cluster;
static struct kl_net *network;
static struct kl_rpc_server *server;
static struct stream streams[STREAMS_MAX];
static size_t streams_n;
static bool has_credential;

/* Returns NULL for a stream beyond STREAMS_MAX, whose replies are not counted. */
static struct stream *stream_of(uint32_t id, bool adds)
{
    for (size_t i = 0; i < streams_n; i++) {
        if (streams[i].id == id) {
            return &streams[i];
        }
    }
    if (!adds || streams_n == STREAMS_MAX) {
        MUST(streams_n == STREAMS_MAX);
        return NULL;
    }
    streams[streams_n] = (struct stream){.id = id};
    return &streams[streams_n++];
}

static bool may_succeed(struct kl_bytes call)
{
    for (size_t i = 0; i < sizeof open_methods / sizeof open_methods[0]; i++) {
        if (script_contains(call, kl_bytes_str(open_methods[i].name)) &&
            (has_credential || !open_methods[i].needs_credential)) {
            return true;
        }
    }
    return identities_has_token(call);
}

/* Calls fn for each complete message, up to the first frame that ends a connection. */
static void for_each_message(struct kl_bytes in,
                             void (*fn)(const struct kl_frame *last, struct kl_bytes message))
{
    struct kl_assembler *assembler = NULL;
    enum kl_status st = KL_OK;
    struct kl_frame frame;
    size_t used = 0;

    MUST(kl_assembler_new(KL_MESSAGE_MAX, STREAMS_MAX, &assembler) == KL_OK);
    while ((st == KL_OK || st == KL_NOT_FOUND) && kl_frame_parse(in, &frame, &used) == KL_OK) {
        struct kl_buf whole = KL_BUF(0);

        in = kl_bytes_of(in.ptr + used, in.len - used);
        frame.group = 0;
        st = frame.type == KL_FRAME_REQUEST || frame.type == KL_FRAME_REPLY
                 ? kl_assembler_add(assembler, &frame, &whole)
                 : KL_OK;
        if (st == KL_OK) {
            fn(&frame, whole.ptr == NULL ? frame.body : kl_buf_bytes(&whole));
        }
        kl_buf_wipe(&whole);
    }
    kl_assembler_free(assembler);
}

static void note_sent(const struct kl_frame *last, struct kl_bytes message)
{
    struct stream *stream = stream_of(last->stream, true);

    if (stream != NULL && last->type == KL_FRAME_REQUEST) {
        stream->calls++;
        stream->may_succeed = stream->may_succeed || may_succeed(message);
    } else if (stream != NULL && last->type == KL_FRAME_CANCEL) {
        stream->cancelled = true;
    }
}

static void check_received(const struct kl_frame *last, struct kl_bytes message)
{
    struct stream *stream;
    Kluis__V1__Reply *reply;

    if (last->type == KL_FRAME_GOAWAY && stop_after != 0) {
        return;
    }
    stream = stream_of(last->stream, false);
    MUST(last->type == KL_FRAME_REPLY || last->type == KL_FRAME_PONG);
    if (stream == NULL || last->type == KL_FRAME_PONG) {
        return;
    }
    MUST(++stream->replies <= stream->calls);
    reply = kluis__v1__reply__unpack(NULL, message.len, message.ptr);
    MUST(reply != NULL);
    if (kl_status_from_name(reply->status) == KL_OK) {
        MUST(stream->may_succeed);
        MUST(!script_contains(kl_pb_view(reply->payload), kl_bytes_str(token_start)) ||
             has_credential);
    } else {
        MUST(reply->message[0] != '\0' && reply->payload.len == 0);
    }
    kluis__v1__reply__free_unpacked(reply, NULL);
}

static bool all_answered(void *wire)
{
    const bool closed = wire_is_closed(wire);
    bool answered = true;

    cluster_end_faults();
    for (size_t i = 0; i < streams_n; i++) {
        streams[i].replies = 0;
    }
    for_each_message(wire_output(wire), check_received);
    for (size_t i = 0; i < streams_n; i++) {
        answered = answered && (streams[i].cancelled || streams[i].replies == streams[i].calls);
    }
    return answered || closed;
}

static void open_server(void)
{
    char err[200];

    MUST(kl_rpc_server_new(network, wire_tls(KL_TLS_SERVER), "", cluster->nodes[0].dispatch,
                           &server, err, sizeof err) == KL_OK);
}

int LLVMFuzzerInitialize(int *, char ***)
{
    cluster = cluster_start(&network);
    open_server();
    script_option("stop", &stop_after);
    script_option("stalled", &stalled);
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct kl_bytes sent = cluster_begin(kl_bytes_of(data, size));
    const size_t first_len = stop_after < sent.len ? stop_after : sent.len;
    struct wire *wire = wire_connect(KL_TLS_SERVER);
    struct kl_proxy_header header = {.len = 0};

    wire_send(wire, kl_bytes_of(sent.ptr, first_len));
    if (stop_after != 0) {
        kl_rpc_server_drain(server);
    }
    wire_send(wire, kl_bytes_of(sent.ptr + first_len, sent.len - first_len));
    for (unsigned i = 0; stalled != 0 && i < 2; i++) {
        cluster_tick();
        kl_rpc_server_close_waiting(server);
    }
    wire_sent_all(wire);
    wire_run();
    cluster_end_faults();
    streams_n = 0;
    /* A reply may repeat a token that the client has sent. */
    has_credential =
        identities_has_credential(sent) || script_contains(sent, kl_bytes_str(token_start));
    if (kl_proxy_header_parse(sent, &header) == KL_OK) {
        for_each_message(kl_bytes_of(sent.ptr + header.len, sent.len - header.len), note_sent);
    }
    wire_await(all_answered, wire);
    cluster_end();
    if (stop_after != 0) {
        kl_rpc_server_free(server);
        open_server();
    }
    return 0;
}
