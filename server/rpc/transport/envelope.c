/* Implements the RPC front end of the dispatcher, and packs the calls that nodes make. */
#include "server/rpc/transport/envelope.h"

#include "server/handlers/parts.h"
#include "server/rpc/transport/wire.h"

enum { PAYLOAD_FIELD = 5 }; /* Call.payload */
/* The metadata entry that makes a Whoami call a token check for a method; see token_check.h. */
#define TOKEN_CHECK_KEY "token-check"

/* ---- incoming calls ---- */

/* The front end's state for one call. */
struct envelope {
    Kluis__V1__Call *call;
    bool keep_payload; /* The call may be forwarded, which needs the packed request. */
};

static uint32_t deadline_ms(const struct kl_origin *origin, struct kl_bytes packed)
{
    (void)origin;
    return kl_wire_deadline_ms(packed);
}

static const char *metadata(const Kluis__V1__Call *call, const char *key)
{
    for (size_t i = 0; i < call->n_metadata && i < KL_METADATA_MAX; i++) {
        if (strcmp(call->metadata[i]->key, key) == 0) {
            return call->metadata[i]->value;
        }
    }
    return NULL;
}

static enum kl_status open_call(void *state, const struct kl_origin *origin, struct kl_buf *packed,
                                struct kl_call *call, struct kl_call_head *head)
{
    struct envelope *e = state;
    const char *field = NULL;
    ProtobufCMessage *message = NULL;
    enum kl_status st = kl_wire_unpack(&kluis__v1__call__descriptor, kl_buf_bytes(packed),
                                       call->arena, &message, &field);

    kl_buf_wipe(packed);
    if (st == KL_INVALID_ARGUMENT) {
        return kl_call_field(call, st, field, "a string must not contain zero bytes");
    }
    if (st != KL_OK) {
        return st;
    }
    e->call = (Kluis__V1__Call *)message;
    *head = (struct kl_call_head){
        .method = e->call->method,
        .request_id = kl_bytes_of(e->call->request_id.data, e->call->request_id.len),
        .deadline_ms = e->call->deadline_ms,
        .expires_ms = e->call->expires_ms,
        .consistency = e->call->consistency,
        .max_age_ms = e->call->max_age_ms,
        .forward = e->call->forward,
        .decline_emergency = e->call->decline_emergency,
        .allow_follower = e->call->allow_follower,
    };
    if (origin->from_node != 0) { /* Only a node may call on behalf of a client. */
        const char *checked_for = metadata(e->call, TOKEN_CHECK_KEY);

        if (checked_for != NULL) {
            head->method = checked_for;
            head->token_only = true;
        }
        head->remote = metadata(e->call, "remote");
        head->audience = metadata(e->call, "audience");
        head->caller = metadata(e->call, "caller");
    } else if (head->forward) {
        e->keep_payload = true;
        head->payload = kl_bytes_of(e->call->payload.data, e->call->payload.len);
    }
    return KL_OK;
}

static enum kl_status check_call(void *state, struct kl_call *call, struct kl_call_head *head)
{
    const struct envelope *e = state;

    if (e->call->payload.len > call->route->request_max) {
        return kl_call_field(call, KL_TOO_LARGE, "payload",
                             "the request is larger than the maximum for this method");
    }
    if (e->call->n_metadata > KL_METADATA_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "metadata",
                             "a call may have at most 16 metadata entries");
    }
    head->authorization = metadata(e->call, "authorization");
    return KL_OK;
}

static enum kl_status unpack_request(void *state, struct kl_call *call)
{
    struct envelope *e = state;
    const ProtobufCBinaryData payload = e->call->payload;
    ProtobufCMessage *request = NULL;
    const char *field = NULL;
    enum kl_status st =
        kl_wire_unpack(call->route->method->request, kl_bytes_of(payload.data, payload.len),
                       call->arena, &request, &field);

    if (!e->keep_payload) {
        kl_wipe(payload.data, payload.len);
        kl_arena_discard(call->arena, payload.data); /* A large one must not be in memory twice. */
    }
    switch (st) {
    case KL_OK:
        call->request = request;
        return st;
    case KL_INVALID_ARGUMENT:
        return kl_call_field(call, st, field, "a string must not contain zero bytes");
    case KL_PROTOCOL:
        return kl_call_field(call, KL_INVALID_ARGUMENT, "payload",
                             "the payload is not a valid protobuf request message for this method");
    case KL_TOO_LARGE:
        return kl_call_field(call, st, "payload",
                             "the request has too many repeated fields for its size");
    default:
        return st;
    }
}

enum kl_status kl_reply_send(const struct kl_origin *origin, struct kl_answer *answer)
{
    uint8_t error[KL_REPLY_ERROR_MAX];
    struct kl_bytes packed;
    enum kl_status st;

    if (answer->relayed.len != 0) {
        packed = answer->relayed;
    } else if (answer->status != KL_OK) {
        packed = (struct kl_bytes){error, kl_reply_pack_error(answer, error)};
    } else {
        st = kl_reply_pack_ok(answer, answer->scratch);
        if (st != KL_OK) {
            return st;
        }
        packed = kl_buf_bytes(answer->scratch);
        /* Free a large response now that it is packed, so that it is not in memory twice. */
        if (packed.len > KL_SCRATCH_KEEP_MAX) {
            kl_arena_rewind(answer->arena, answer->before_response);
            answer->response = NULL;
        }
    }
    origin->reply(origin->arg, origin->stream, packed);
    return KL_OK;
}

const struct kl_front_end kl_rpc_front_end = {
    .state_size = sizeof(struct envelope),
    .deadline_ms = deadline_ms,
    .metadata = kl_wire_metadata,
    .open = open_call,
    .check = check_call,
    .request = unpack_request,
    .answer = kl_reply_send,
};

/* ---- calls to other nodes ---- */

enum kl_status kl_call_pack(const struct kl_call_head *head, struct kl_buf *out)
{
    const char *const pairs[][2] = {{"authorization", head->authorization},
                                    {"remote", head->remote},
                                    {"audience", head->audience},
                                    {"caller", head->caller},
                                    {TOKEN_CHECK_KEY, head->token_only ? head->method : NULL}};
    enum { PAIRS = sizeof pairs / sizeof pairs[0] };
    Kluis__V1__Call call = KLUIS__V1__CALL__INIT;
    Kluis__V1__Metadata entries[PAIRS];
    Kluis__V1__Metadata *metadata[PAIRS];

    call.method = kl_pb_text(head->token_only ? KL_RPC(Identity, Whoami)->path : head->method);
    call.deadline_ms = head->deadline_ms;
    call.consistency = head->consistency;
    call.max_age_ms = head->max_age_ms;
    call.expires_ms = head->expires_ms;
    call.forward = head->forward;
    call.decline_emergency = head->decline_emergency;
    call.allow_follower = head->allow_follower;
    call.request_id = kl_pb_data(head->request_id);
    call.payload = kl_pb_data(head->payload);
    call.metadata = metadata;
    for (size_t i = 0; i < PAIRS; i++) {
        if (pairs[i][1] != NULL) {
            entries[i] = (Kluis__V1__Metadata)KLUIS__V1__METADATA__INIT;
            entries[i].key = kl_pb_text(pairs[i][0]);
            entries[i].value = kl_pb_text(pairs[i][1]);
            metadata[call.n_metadata++] = &entries[i];
        }
    }
    return kl_pb_pack(&call.base, out);
}

enum kl_status kl_call_pack_message(const struct kl_call_head *head,
                                    const ProtobufCMessage *request, struct kl_buf *out)
{
    const enum kl_status st = kl_call_pack(head, out);

    return st == KL_OK ? kl_payload_pack(PAYLOAD_FIELD, request, out) : st;
}

enum kl_status kl_reply_unpack(struct kl_bytes packed, struct kl_arena *arena,
                               Kluis__V1__Reply **out)
{
    ProtobufCMessage *message = NULL;
    const char *field = NULL;
    enum kl_status st =
        kl_wire_unpack(&kluis__v1__reply__descriptor, packed, arena, &message, &field);

    *out = (Kluis__V1__Reply *)message;
    return st == KL_OK || st == KL_NO_MEMORY ? st : KL_PROTOCOL;
}

void kl_reply_open(struct kl_bytes packed, kl_reply_opened_fn fn, void *arg)
{
    struct kl_arena arena;
    Kluis__V1__Reply *reply = NULL;
    struct kl_bytes response = {NULL, 0};
    uint64_t leader = 0;
    enum kl_status st;

    kl_arena_init(&arena);
    st = kl_reply_unpack(packed, &arena, &reply);
    if (st != KL_OK) {
        goto out;
    }
    st = kl_status_from_name(reply->status);
    if (reply->code != kl_status_info(st)->rpc_code) {
        st = KL_PROTOCOL;
    } else if (st == KL_OK) {
        response = kl_bytes_of(reply->payload.data, reply->payload.len);
    } else if (st == KL_NOT_LEADER && reply->leader != NULL) {
        leader = reply->leader->node_id;
    }
out:
    fn(arg, st, response, leader);
    kl_arena_done(&arena);
}
