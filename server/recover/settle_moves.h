/*
 * Ends every vault move in a cluster whose groups were restored to different moments, so that one
 * group serves each vault. The facts and their ranks are those of server/moves/copies.h.
 *
 * - A move that has not switched is cancelled.
 * - A move that has switched is finished if the target's copy is complete.
 * - Otherwise the vault returns to the source. If that has deleted its copy, the source is replayed
 *   again, with the step that deleted it replaced.
 * - Of several groups that serve a vault, the one with the highest rank keeps it.
 * - Of several vaults with one name, all but the claimed one are fenced. So is a lagging group's copy
 *   of a vault that was purged.
 *
 * Below feature level 16 these functions do nothing; no archive has a switch at those levels.
 */
#ifndef KL_RECOVER_SETTLE_MOVES_H
#define KL_RECOVER_SETTLE_MOVES_H

#include "server/recover/scratch_cluster.h"

/* Lists in *returns, as an array of struct kl_copy, the moves whose sources must be replayed again. */
KL_MUST_USE enum kl_status kl_moves_find_returns(struct kl_scratch_cluster *cluster,
                                                 struct kl_buf *returns);
/* Returns true if the group is one of those sources. */
bool kl_moves_return_to(struct kl_bytes returns, uint16_t group);
/* Copies a log entry of such a source to *out, so that it takes those vaults back. */
KL_MUST_USE enum kl_status kl_moves_keep_at_source(struct kl_bytes returns, uint16_t group,
                                                   struct kl_bytes entry, struct kl_buf *out);
/* Ends the moves. Appends a line to *notes for each vault that has returned, was fenced or is missing. */
KL_MUST_USE enum kl_status kl_moves_settle(struct kl_scratch_cluster *cluster,
                                           struct kl_bytes returns, struct kl_buf *notes);

#endif
