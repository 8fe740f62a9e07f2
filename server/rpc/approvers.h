/* Decides whether a principal that has approved a purge could still make that call itself. */
#ifndef KL_RPC_APPROVERS_H
#define KL_RPC_APPROVERS_H

#include "server/handlers/plan.h"

/* Implements kl_call.approver_may. */
KL_MUST_USE enum kl_status kl_approver_may(const struct kl_call *call, const char *approver,
                                           uint64_t serial, bool *yes);

#endif
