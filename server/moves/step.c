/* Plans the work of a group's leader for one step of a vault move; see step.h. */
#include "server/moves/step.h"

#include "common/alloc.h"
#include "server/core/move/move.h"

enum kl_status kl_move_pack(const ProtobufCMessage *message, struct kl_buf *out)
{
    uint8_t *p = NULL;
    enum kl_status st;

    kl_buf_clear(out);
    st = kl_buf_grow(out, protobuf_c_message_get_packed_size(message), &p);
    if (st == KL_OK && p != NULL) {
        (void)protobuf_c_message_pack(message, p);
    }
    return st;
}

static enum kl_status plan_proposal(ProtobufCBinaryData packed, struct kl_move_step_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    enum kl_status st;

    command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    command.move_step = kluis__log__move_step__unpack(&kl_pb_allocator, packed.len, packed.data);
    if (command.move_step == NULL) {
        return KL_INVALID_ARGUMENT;
    }
    plan->next = KL_MOVE_STEP_PROPOSE;
    st = kl_move_pack(&command.base, &plan->bytes);
    kl_pb_wipe_free(&command.move_step->base, &kl_pb_allocator);
    return st;
}

static enum kl_status read_batch(const Kluis__V1__MoveStepRequest *request,
                                 const struct kl_view *view, struct kl_move_step_plan *plan)
{
    Kluis__V1__MoveStepResponse response = KLUIS__V1__MOVE_STEP_RESPONSE__INIT;
    Kluis__Log__MoveState *target = kluis__log__move_state__unpack(
        &kl_pb_allocator, request->at_target.len, request->at_target.data);
    struct kl_buf step = KL_BUF(KL_COMMAND_MAX);
    enum kl_status st =
        target == NULL ? KL_INVALID_ARGUMENT : kl_move_read(view, target, request->records, &step);

    if (st == KL_OK) {
        response.step = (ProtobufCBinaryData){step.len, step.ptr};
        st = kl_move_pack(&response.base, &plan->bytes);
    }
    kl_buf_wipe(&step);
    kl_pb_wipe_free((ProtobufCMessage *)target, &kl_pb_allocator);
    return st;
}

enum kl_status kl_move_step_begin(const Kluis__V1__MoveStepRequest *request,
                                  const struct kl_view *view, struct kl_move_step_plan *plan)
{
    Kluis__V1__MoveStepRequest fetch = KLUIS__V1__MOVE_STEP_REQUEST__INIT;

    *plan = (struct kl_move_step_plan){.bytes = KL_BUF(KL_COMMAND_MAX)};
    if (request->step.len != 0) {
        return plan_proposal(request->step, plan);
    }
    if (request->records == 0 || request->records > KL_MOVE_BATCH_MAX ||
        request->source >= KL_GROUPS_MAX) {
        return KL_INVALID_ARGUMENT;
    }
    if (request->source == 0) {
        return read_batch(request, view, plan);
    }
    fetch.group = request->source;
    fetch.at_target = request->at_target;
    fetch.records = request->records;
    plan->next = KL_MOVE_STEP_CALL;
    plan->group = (uint16_t)request->source;
    return kl_move_pack(&fetch.base, &plan->bytes);
}

enum kl_status kl_move_step_continue(enum kl_move_step_next done, struct kl_bytes result,
                                     struct kl_move_step_plan *plan)
{
    Kluis__V1__MoveStepResponse response = KLUIS__V1__MOVE_STEP_RESPONSE__INIT;
    Kluis__V1__MoveStepResponse *fetched;
    enum kl_status st;

    *plan = (struct kl_move_step_plan){.bytes = KL_BUF(KL_COMMAND_MAX)};
    if (done == KL_MOVE_STEP_PROPOSE) {
        /* The cast is safe, because packing only reads the bytes. */
        response.result = (ProtobufCBinaryData){result.len, (uint8_t *)(uintptr_t)result.ptr};
        return kl_move_pack(&response.base, &plan->bytes);
    }
    fetched = kluis__v1__move_step_response__unpack(&kl_pb_allocator, result.len, result.ptr);
    st = fetched == NULL ? KL_NO_MEMORY : plan_proposal(fetched->step, plan);
    kl_pb_wipe_free((ProtobufCMessage *)fetched, &kl_pb_allocator);
    return st;
}
