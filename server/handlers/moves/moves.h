/* The handlers of the service Moves, and of the Internal methods that carry out a vault move. */
#ifndef KL_HANDLERS_MOVES_MOVES_H
#define KL_HANDLERS_MOVES_MOVES_H

#include "server/handlers/parts.h"

enum kl_status kl_plan_move_start(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_move_cancel(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_move_show(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_move_list(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_move_list_copies(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_move_resolve(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_internal_copy_facts(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_internal_copy_step(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_internal_move_step(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_internal_move_check(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_internal_move_control(struct kl_call *call, struct kl_plan *plan);

/* Makes a refusal the response of an Internal call. Returns KL_OK or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_move_refuse(struct kl_call *call, enum kl_status status,
                                          const char *field, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

#endif
