/*
 * The checks that precede a reseal, which cannot be undone:
 *
 * - Every node that serves vaults must obtain a new HSM seal from its own HSM. The nodes are asked
 *   one at a time, so that a wrong PIN is tried only once.
 * - A recovery can lose a reseal and keep later versions. Their value key derives from the lost
 *   seal and the next free number, so the new value key must open any version with that number.
 *
 * The state machine refuses the reseal if the keyring has changed in the meantime.
 */
#ifndef KL_HANDLERS_CLUSTER_RESEAL_CHECKS_H
#define KL_HANDLERS_CLUSTER_RESEAL_CHECKS_H

#include "server/handlers/plan.h"

/* Keeps what the checks need in call->state. `record` is already under the seal `next`, and had
 * `value_keys` value keys before. The call's read must be open. */
KL_MUST_USE enum kl_status kl_reseal_checks_prepare(struct kl_call *call,
                                                    const Kluis__Store__KeyringRecord *record,
                                                    struct kl_seal *next, size_t value_keys);
/* Postpones the proposal in *plan until the checks have passed. */
KL_MUST_USE enum kl_status kl_reseal_checks_run(struct kl_call *call, struct kl_plan *plan);

#endif
