/*
 * Lets a caller that visits the groups in ascending order find every vault, even while vaults move.
 * Such a caller would miss a vault that is between its switch and its activation, or that moves to
 * a group that the caller has already visited. The source therefore keeps the vault's record,
 * without its key, for as long as it keeps events, and shows it to such a caller.
 *
 * A vault that moves during the visit may be found in both groups.
 */
#ifndef KL_CORE_MOVE_DEPARTED_H
#define KL_CORE_MOVE_DEPARTED_H

#include "server/core/core.h"
#include "server/core/records/txn.h"

#include "move.pb-c.h"

struct kl_departed {
    struct kl_view under;
    uint32_t group;    /* the id of the group that `under` shows */
    uint64_t since_ms; /* the cluster time before the visit of the first group; 0 = unknown */
};

/* Returns a view for kl_core_vaults() and kl_core_vault() that also has the departed vaults which
 * the caller could otherwise miss. The view borrows *d. */
struct kl_view kl_departed_view(struct kl_departed *d);

/* Serves a caller that needs the vaults' contents. Calls fn for the live and deleted vaults, for those
 * that have switched but are still here, and, if `fenced` is set, for the fenced copies. Returns
 * KL_CHANGED if the caller may have missed a vault whose contents have left. */
KL_MUST_USE enum kl_status kl_departed_search(const struct kl_departed *d, bool fenced,
                                              kl_vault_fn fn, void *arg);

/* Keeps the record of a vault whose move is SWITCHED, and then notes when it became MOVED. Returns
 * KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_departed_keep(struct kl_txn *txn, const Kluis__Log__MoveState *move);
/* Removes the record of a SWITCHED vault that will not arrive in its target. */
void kl_departed_forget(struct kl_txn *txn, const char *vault);
/* Removes the record that the log entry at `index` kept. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_departed_expire(struct kl_txn *txn, struct kl_bytes vault_id,
                                              uint64_t index);

#endif
