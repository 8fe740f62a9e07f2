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

/*
 * Appends a packed Call from one node to another, without a token or request id. deadline_ms must
 * be 1 to KL_DEADLINE_MAX_MS. `request` is the packed request message and is borrowed. Fails with
 * KL_TOO_LARGE or KL_NO_MEMORY.
 */
KL_MUST_USE enum kl_status kl_call_pack(const char *method, unsigned deadline_ms,
                                        struct kl_bytes request, struct kl_buf *out);

/*
 * Describes a Call that this node makes on behalf of a client. The receiver honours `remote` and
 * `audience` only if the call comes from a node. kl_call_pack_for() appends it, and otherwise works
 * like kl_call_pack().
 */
struct kl_call_for {
    const char *method;
    unsigned deadline_ms;       /* 1..KL_DEADLINE_MAX_MS */
    struct kl_bytes request_id; /* KL_ID_LEN bytes for a write; otherwise empty. */
    const char *authorization;  /* The value that the client sent, or NULL. */
    const char *remote;         /* the client's address */
    const char *audience;       /* The audience that the client's token must have. */
    bool stale;                 /* True for a read that any replica may answer. */
    bool decline_emergency;     /* See Call.decline_emergency. */
    /* The remaining members are used when a client's RPC call is forwarded. */
    bool forwarded;
    bool quorum;
    uint32_t max_age_ms;
    uint64_t expires_ms;
};
KL_MUST_USE enum kl_status kl_call_pack_for(const struct kl_call_for *call, struct kl_bytes request,
                                            struct kl_buf *out);

/* Unpacks a Reply. Free *out with kl_pb_wipe_free() and the allocator of `memory`. Fails with
 * KL_PROTOCOL or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_reply_unpack(struct kl_bytes packed, struct kl_pb_budget *memory,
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

/* Packs an error Reply into `out` without allocating memory, and returns its length. */
size_t kl_reply_pack_error(const struct kl_answer *answer, uint8_t out[KL_REPLY_ERROR_MAX]);
/* Appends a packed Reply with the response as its payload. Fails with KL_TOO_LARGE or
 * KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_reply_pack_ok(const struct kl_answer *answer, struct kl_buf *out);
/* Adds the node that served a forwarded call to its packed Reply. `address` may be NULL. Fails with
 * KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_reply_add_leader(struct kl_buf *reply, uint64_t node_id,
                                               const char *address);

#endif
