/*
 * The metadata group's record of the vault moves (proto/move_progress.proto). It needs feature
 * level 14. server/core/move/move.h describes what the source and the target of a move do.
 */
#ifndef KL_CORE_MOVES_H
#define KL_CORE_MOVES_H

#include "server/core/core.h"

#include "move_progress.pb-c.h"

#define KL_MOVE_IS(name) KLUIS__STORE__MOVE_RECORD__PHASE__##name

enum {
    KL_MOVES_RUNNING_MAX = 32, /* The most moves that run in a cluster at a time. */
    KL_MOVES_ENDED_MAX = 100,  /* The most moves that are remembered after their end. */
    KL_MOVE_DETAIL_MAX = 239,  /* The longest MoveRecord.detail, in bytes. */
};

/* Loads the record, which is empty before the first move. Free it like the records of core.h. */
KL_MUST_USE enum kl_status kl_core_moves(const struct kl_view *view,
                                         Kluis__Store__MovesRecord **out);
/* Returns the newest move of the vault with this claim id, borrowed from `moves`, or NULL. */
Kluis__Store__MoveRecord *kl_moves_find(const Kluis__Store__MovesRecord *moves,
                                        struct kl_bytes claim_id);
/* Returns the running move that keeps a vault of this name from moving again, or NULL. A move that
 * only has to discard its copy is no obstacle, because its target may never return. */
const Kluis__Store__MoveRecord *kl_moves_obstacle(const Kluis__Store__MovesRecord *moves,
                                                  const char *vault);
size_t kl_moves_running(const Kluis__Store__MovesRecord *moves);

static inline bool kl_move_has_ended(const Kluis__Store__MoveRecord *move)
{
    return move->phase >= KL_MOVE_IS(DONE);
}

/* Calls fn for the claims whose names sort after `after`, or for all claims if that is empty. */
KL_MUST_USE enum kl_status kl_core_claims_after(const struct kl_view *view, const char *after,
                                                kl_claim_fn fn, void *arg);

struct kl_txn;
/* Sets *yes if a running move cannot end without the group. A move that has only garbage left in
 * the group does not need it. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_moves_need_group(struct kl_txn *txn, uint32_t group, bool *yes);
/* Returns to their sources the claims of vaults that have just moved to a group that is lost. The
 * driver then has each source take its vault back. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_moves_lose_group(struct kl_txn *txn, uint32_t group);

#endif
