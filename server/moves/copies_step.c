/* Writes the request of Internal/CopyStep, and reads its response; see copies.h. */
#include "server/moves/copies.h"

#include "common/alloc.h"
#include "server/moves/step.h"

enum kl_status kl_copy_step_request(uint32_t group, const Kluis__Log__Command *command,
                                    struct kl_buf *storage, Kluis__V1__CopyStepRequest *out)
{
    const enum kl_status st = kl_move_pack(&command->base, storage);

    kluis__v1__copy_step_request__init(out);
    out->group = group;
    out->command = kl_pb_data(kl_buf_bytes(storage));
    return st;
}

enum kl_status kl_copy_step_status(struct kl_bytes response)
{
    Kluis__V1__CopyStepResponse *r =
        kluis__v1__copy_step_response__unpack(&kl_pb_allocator, response.len, response.ptr);
    Kluis__Log__CommandResult *result =
        r == NULL
            ? NULL
            : kluis__log__command_result__unpack(&kl_pb_allocator, r->result.len, r->result.data);
    const enum kl_status st =
        result == NULL ? KL_NO_MEMORY : kl_status_info((enum kl_status)result->status)->status;

    kl_pb_wipe_free((ProtobufCMessage *)result, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    return st;
}
