/*
 * Keeps a restore to an earlier time from reviving access without the operator's choice.
 *
 * A withdrawal is anything that gives less access in the archive's newest state than in the restored
 * one. No choice is always right, because an intruder may be the one who removed the access. "keep"
 * reduces the restored state to the access that both states give, and "undo" leaves it as it was.
 *
 * The newest state lacks a vault that was purged meanwhile, so a second replay finds the vault's last
 * state and the role assignments that the purge removed. If the archive lacks the purge, the vault's
 * withdrawals are unknown, and the operator must choose too. The exception is a vault whose region was
 * given up, if the archive has nothing later of its group. A vault that was restored under the purged
 * one's name is compared too.
 */
#ifndef KL_RECOVER_WITHDRAWALS_H
#define KL_RECOVER_WITHDRAWALS_H

#include "server/recover/restore_archive.h"

/* Prints the withdrawals, and applies source->withdrawals to restored->state. Returns
 * KL_INVALID_ARGUMENT if the operator must still choose, or if `config` has a static token whose
 * withdrawal is to be kept. A failure of the temporary stores may leave `why` empty. */
KL_MUST_USE enum kl_status kl_withdrawals_decide(const struct kl_restore_source *source,
                                                 const struct kl_config *config,
                                                 struct kl_restored_state *restored,
                                                 struct kl_why *why);

#endif
