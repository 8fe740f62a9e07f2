/*
 * What a group's leader does for one call of Internal/MoveStep. The functions are pure, and the
 * caller carries out the plans that they return.
 * The target fetches each batch from the source itself. The vault's records therefore never pass
 * through the metadata leader, which may be in another geography.
 */
#ifndef KL_MOVES_STEP_H
#define KL_MOVES_STEP_H

#include "proto/methods.h"
#include "server/core/core.h"

#include "rpc.pb-c.h"

#define KL_MOVE_STEP_METHOD KL_RPC(Internal, MoveStep)

enum kl_move_step_next {
    KL_MOVE_STEP_REPLY,   /* `bytes` is the packed MoveStepResponse. */
    KL_MOVE_STEP_PROPOSE, /* `bytes` is a packed Command for this group. */
    KL_MOVE_STEP_CALL,    /* `bytes` is a packed MoveStepRequest for the leader of `group`. */
};

struct kl_move_step_plan {
    enum kl_move_step_next next;
    uint16_t group;
    struct kl_buf bytes; /* The caller wipes it, even after a failure. */
};

/* Makes the first plan for a request. `view` is a snapshot of the group, which need not be the
 * newest. Any status but KL_OK is the answer to the call. */
KL_MUST_USE enum kl_status kl_move_step_begin(const Kluis__V1__MoveStepRequest *request,
                                              const struct kl_view *view,
                                              struct kl_move_step_plan *plan);
/* Makes the next plan after the step `done` has succeeded. `result` is the packed CommandResult of
 * a proposal, or the packed response of a call. A step that fails ends the call with its status. */
KL_MUST_USE enum kl_status kl_move_step_continue(enum kl_move_step_next done,
                                                 struct kl_bytes result,
                                                 struct kl_move_step_plan *plan);

/* Replaces the content of *out with a packed message. */
KL_MUST_USE enum kl_status kl_move_pack(const ProtobufCMessage *message, struct kl_buf *out);

#endif
