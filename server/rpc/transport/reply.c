/*
 * Packs answers into Reply messages. An error's message has the form "STATUS TEXT: FIELD: LIMIT".
 */
#include "server/rpc/transport/envelope.h"

#include "server/handlers/parts.h"

#include <assert.h>
#include <stdio.h>

enum { TEXT_MAX = 448, PAYLOAD_FIELD = 6, WIRE_BYTES = 2, VARINT_MAX = 10 };

static uint32_t retry_after_ms(enum kl_status st)
{
    switch (st) {
    case KL_EXHAUSTED:
    case KL_NO_MEMORY:
        return KL_RETRY_AFTER_MS;
    case KL_NO_SPACE:
        return 10 * KL_RETRY_AFTER_MS;
    case KL_UNAVAILABLE:
    case KL_SEALED:
    case KL_TOO_OLD:
        return KL_RETRY_SOON_MS;
    default:
        return 0;
    }
}

size_t kl_reply_pack_error(const struct kl_answer *answer, uint8_t out[KL_REPLY_ERROR_MAX])
{
    const struct kl_status_info *info = kl_status_info(answer->status);
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;
    Kluis__V1__FieldError error = KLUIS__V1__FIELD_ERROR__INIT;
    Kluis__V1__FieldError *errors[1] = {&error};
    Kluis__V1__LeaderHint hint = KLUIS__V1__LEADER_HINT__INIT;
    char message[TEXT_MAX];

    (void)snprintf(message, TEXT_MAX, "%s", info->text);
    if (answer->field != NULL && answer->field[0] != 0) {
        error.field = kl_pb_text(answer->field);
        error.limit = kl_pb_text(answer->explanation == NULL ? "" : answer->explanation);
        reply.fields = errors;
        reply.n_fields = 1;
        /* A detail that only repeats the status text is given once, and for a backup blob without
         * its field. */
        if (answer->reason == KL_REASON_VAULT_TOO_LARGE) { /* The disk is not full yet. */
            (void)snprintf(message, TEXT_MAX, "disk space is low: %s", error.limit);
        } else if (answer->status == KL_UNAVAILABLE && strcmp(error.field, "audit") == 0) {
            (void)snprintf(message, TEXT_MAX, "%s", error.limit); /* There is a leader. */
        } else if (strcmp(error.limit, info->text) != 0) {
            (void)snprintf(message, TEXT_MAX, "%s: %s: %s", info->text, error.field, error.limit);
        } else if (strcmp(error.field, "blob") != 0) {
            (void)snprintf(message, TEXT_MAX, "%s: %s", error.field, error.limit);
        }
    }
    if (answer->hint) {
        hint.group = answer->group;
        hint.node_id = answer->leader_id;
        hint.address = kl_pb_text(answer->leader_address == NULL ? "" : answer->leader_address);
        reply.leader = &hint;
    }
    reply.can_forward = answer->can_forward;
    reply.by_follower = answer->by_follower;
    reply.emergency_offered = answer->emergency_offered;
    reply.emergency = answer->emergency;
    reply.age_ms = answer->emergency ? answer->age_ms : 0;
    reply.code = info->rpc_code;
    reply.status = kl_pb_text(info->name);
    reply.reason = kl_pb_text(kl_reason_name(answer->status, answer->reason));
    reply.message = message;
    reply.server_time_ms = answer->server_time_ms;
    reply.retry_after_ms = retry_after_ms(answer->status);
    assert(kluis__v1__reply__get_packed_size(&reply) <= KL_REPLY_ERROR_MAX);
    return kluis__v1__reply__pack(&reply, out);
}

static size_t put_varint(uint8_t *p, uint64_t v)
{
    size_t n = 0;

    while (v >= 0x80) {
        p[n++] = (uint8_t)(v | 0x80);
        v >>= 7;
    }
    p[n++] = (uint8_t)v;
    return n;
}

enum kl_status kl_payload_pack(unsigned field, const ProtobufCMessage *message, struct kl_buf *out)
{
    const size_t len = protobuf_c_message_get_packed_size(message);
    uint8_t head[1 + VARINT_MAX] = {(uint8_t)(field << 3 | WIRE_BYTES)};
    const size_t head_len = 1 + put_varint(head + 1, len);
    uint8_t *p = NULL;
    const enum kl_status st = kl_buf_grow(out, head_len + len, &p);

    if (st == KL_OK) {
        memcpy(p, head, head_len);
        (void)protobuf_c_message_pack(message, p + head_len);
    }
    return st;
}

Kluis__V1__Reply kl_reply_ok(const struct kl_answer *answer)
{
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;

    reply.status = kl_pb_text(kl_status_name(KL_OK));
    reply.server_time_ms = answer->server_time_ms;
    reply.age_ms = answer->age_ms;
    reply.emergency = answer->emergency;
    reply.node_id = answer->node_id;
    reply.by_follower = answer->by_follower;
    reply.followers_serve = answer->followers_serve;
    reply.region = kl_pb_text(answer->region);
    return reply;
}

enum kl_status kl_reply_pack_ok(const struct kl_answer *answer, struct kl_buf *out)
{
    const Kluis__V1__Reply reply = kl_reply_ok(answer);
    const enum kl_status st = kl_pb_pack(&reply.base, out);

    return st == KL_OK ? kl_payload_pack(PAYLOAD_FIELD, answer->response, out) : st;
}

/* Protobuf merges messages that follow each other, so the reply need not be unpacked. */
enum kl_status kl_reply_add_leader(struct kl_buf *reply, uint64_t node_id, const char *address)
{
    Kluis__V1__Reply more = KLUIS__V1__REPLY__INIT;
    Kluis__V1__LeaderHint hint = KLUIS__V1__LEADER_HINT__INIT;

    hint.node_id = node_id;
    hint.address = kl_pb_text(address == NULL ? "" : address);
    more.leader = &hint;
    return kl_pb_pack(&more.base, reply);
}
