/* Checks that the state against which a command was authorized still holds
 * (server/docs/guards.md). */
#ifndef KL_CORE_APPLY_GUARD_H
#define KL_CORE_APPLY_GUARD_H

#include "server/core/apply/apply.h"

/*
 * Runs before every command from feature level 12 on. Refuses with KL_CHANGED and the field "guard",
 * in out->status, if the state differs from Command.guard, or if a purge that needs approvals does not
 * say which state they were counted in. Returns KL_OK or a fault.
 */
enum kl_status kl_guard_check(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                              struct kl_outcome *out);

/* Refuses a command with KL_CHANGED, in out->status, unless the vault's item is still as `seen`. */
KL_MUST_USE enum kl_status kl_guard_check_item(struct kl_txn *txn,
                                               const Kluis__Store__VaultRecord *vault,
                                               const Kluis__Log__Guard__Item *seen,
                                               struct kl_outcome *out);

#endif
