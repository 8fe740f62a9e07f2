/*
 * Packs and unpacks the RPC envelope messages, kluis.v1.Call and kluis.v1.Reply. No other server
 * code does so.
 */
#ifndef KL_RPC_TRANSPORT_ENVELOPE_H
#define KL_RPC_TRANSPORT_ENVELOPE_H

#include "common/alloc.h"
#include "server/rpc/dispatch.h"

/* The dispatcher's front end for packed Call messages. The origin's reply function receives a
 * packed Reply. */
extern const struct kl_front_end kl_rpc_front_end;

/* The `answer` function of that front end. */
enum kl_status kl_reply_send(const struct kl_origin *origin, struct kl_answer *answer);

/* Appends a packed Call, whose request is head->payload. The receiver honours `remote`,
 * `audience` and `caller` only if the call comes from a node. Fails with KL_TOO_LARGE or
 * KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_call_pack(const struct kl_call_head *head, struct kl_buf *out);
/* Works like kl_call_pack(), with a request that is not packed yet. */
KL_MUST_USE enum kl_status kl_call_pack_message(const struct kl_call_head *head,
                                                const ProtobufCMessage *request,
                                                struct kl_buf *out);

/* Unpacks a Reply into the arena. Fails with KL_PROTOCOL or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_reply_unpack(struct kl_bytes packed, struct kl_arena *arena,
                                           Kluis__V1__Reply **out);

/*
 * kl_reply_open() unpacks a Reply and calls this function once before it returns. `response` is the
 * packed response, which is borrowed, wiped afterwards and empty unless the status is KL_OK. With
 * KL_NOT_LEADER, `leader` is the node named as leader, or 0. A malformed Reply gives KL_PROTOCOL.
 */
typedef void (*kl_reply_opened_fn)(void *arg, enum kl_status status, struct kl_bytes response,
                                   uint64_t leader);
void kl_reply_open(struct kl_bytes packed, kl_reply_opened_fn fn, void *arg);

/* ---- reply.c ---- */

/* Appends a message as the bytes of the field with this number, which must be below 16. The message
 * is packed in place, so that a value is copied once. Fails with KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_payload_pack(unsigned field, const ProtobufCMessage *message,
                                           struct kl_buf *out);
/* Packs an error Reply into `out` without allocating memory, and returns its length. */
size_t kl_reply_pack_error(const struct kl_answer *answer, uint8_t out[KL_REPLY_ERROR_MAX]);
/* Returns the Reply for a successful answer, without a payload. It borrows from the answer. */
Kluis__V1__Reply kl_reply_ok(const struct kl_answer *answer);
/* Appends a packed Reply with the response as its payload. Fails with KL_TOO_LARGE or
 * KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_reply_pack_ok(const struct kl_answer *answer, struct kl_buf *out);
/* Adds the node that served a forwarded call to its packed Reply. `address` may be NULL. Fails with
 * KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_reply_add_leader(struct kl_buf *reply, uint64_t node_id,
                                               const char *address);

#endif
