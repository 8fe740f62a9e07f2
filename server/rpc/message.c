/*
 * Implements the front end for calls that are made in this process, such as those of the gateway.
 * The request is copied into the call's arena, because the caller may get a timeout and leave while
 * the call still runs.
 */
#include "server/rpc/call.h"

#include "server/rpc/transport/envelope.h"

#include <assert.h>

/* With this many values in its repeated fields, any request fits the budget of kl_wire_unpack(). */
enum { FEW_VALUES = 64 };

static enum kl_status open_call(void *state, const struct kl_origin *origin, struct kl_buf *body,
                                struct kl_call *call, struct kl_call_head *head)
{
    (void)state;
    (void)origin;
    (void)body;
    (void)head;
    return call->arena->no_memory ? KL_NO_MEMORY : KL_OK;
}

static enum kl_status hand_over_request(void *state, struct kl_call *call)
{
    memcpy(&call->request, state, sizeof(void *));
    return KL_OK;
}

/* Delivers an answer. A large response is packed, which applies the limit on its size and frees the
 * call's copy early. */
static enum kl_status send_answer(const struct kl_origin *origin, struct kl_answer *answer)
{
    if (origin->succeeded == NULL || answer->status != KL_OK || answer->relayed.len != 0 ||
        protobuf_c_message_get_packed_size(answer->response) > KL_SCRATCH_KEEP_MAX) {
        return kl_reply_send(origin, answer);
    }
    origin->succeeded(origin->arg, answer);
    return KL_OK;
}

static const struct kl_front_end front_end = {.state_size = sizeof(void *),
                                              .open = open_call,
                                              .request = hand_over_request,
                                              .answer = send_answer};

static size_t count_repeated_values(const ProtobufCMessage *message)
{
    size_t count = 0;

    for (unsigned i = 0; message != NULL && i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        const struct kl_pb_values values = kl_pb_values((void *)(uintptr_t)message, field);

        count += field->label == PROTOBUF_C_LABEL_REPEATED ? values.n : 0;
        for (size_t k = 0; field->type == PROTOBUF_C_TYPE_MESSAGE && k < values.n; k++) {
            count += count_repeated_values(((ProtobufCMessage **)values.first)[k]);
        }
    }
    return count;
}

static enum kl_status submit_packed(struct kl_dispatch *d, const struct kl_origin *origin,
                                    const struct kl_call_head *head,
                                    const ProtobufCMessage *request)
{
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    const enum kl_status st = kl_call_pack_message(head, request, &packed);

    if (st == KL_OK) {
        kl_dispatch_calls(d, &kl_rpc_front_end, &packed, origin, 1);
    }
    kl_buf_wipe(&packed);
    return st;
}

static const char *copy_optional(struct kl_work *w, const char *text)
{
    return text == NULL ? NULL : kl_arena_text(&w->arena, text);
}

enum kl_status kl_dispatch_message(struct kl_dispatch *d, const struct kl_origin *origin,
                                   const struct kl_call_head *head, const ProtobufCMessage *request)
{
    const struct kl_route *route = kl_route_find(head->method);
    const size_t size = protobuf_c_message_get_packed_size(request);
    struct kl_work *w;
    void *copy;

    assert(route != NULL && route->method->request == request->descriptor);
    /* The limits apply to the packed form. A request that may exceed one is therefore packed, and
     * gets the same answer here as it would from another node. */
    if (size > route->request_max || count_repeated_values(request) > FEW_VALUES) {
        return submit_packed(d, origin, head, request);
    }
    w = kl_work_new(d, &front_end, origin, kl_now_us(d), head->deadline_ms);
    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    w->size = size + (head->authorization == NULL ? 0 : strlen(head->authorization));
    w->head = *head;
    w->head.method = route->method->path;
    w->head.authorization = copy_optional(w, head->authorization);
    w->head.remote = copy_optional(w, head->remote);
    w->head.audience = copy_optional(w, head->audience);
    w->head.request_id = kl_pb_view(kl_arena_bytes(&w->arena, head->request_id));
    if (head->token_digest != NULL) {
        w->head.token_digest =
            kl_arena_bytes(&w->arena, kl_bytes_of(head->token_digest, KL_TOKEN_DIGEST_LEN)).data;
    }
    copy = kl_arena_clone(&w->arena, request);
    memcpy(w->front_state, &copy, sizeof copy);
    kl_fair_init(w, kl_bytes_str(head->authorization == NULL ? "" : head->authorization),
                 kl_bytes_str(head->remote == NULL ? "" : head->remote));
    kl_work_admit(d, &front_end, &w, origin, 1, false);
    return KL_OK;
}
