/* The functions through which the rest of server/core takes part in vault moves (see move.h). */
#ifndef KL_CORE_MOVE_APPLY_H
#define KL_CORE_MOVE_APPLY_H

#include "server/core/apply/apply.h"
#include "server/core/move/kind.h"

/* Loads the group's table of moves before an entry's first command, and writes it back after the
 * entry's last change. */
enum kl_status kl_moves_load(struct kl_txn *txn);
void kl_moves_finish(struct kl_txn *txn);

/* Refuses a command, in out->status, if a move does not let it change its vault now. */
enum kl_status kl_move_before_command(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
/* Completes the command's journal entries, and replaces KL_VAULT_NOT_FOUND in *out for a vault that
 * is in another group. */
enum kl_status kl_move_after_command(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
/* Names the object whose versions the following writes change, because the store keys of versions
 * do not. `move` may be NULL, and the name need not be valid. */
void kl_move_address(struct kl_txn *txn, Kluis__Log__MoveState *move, uint32_t kind,
                     const char *name);
/* Reports a write to the kinds of logical record. `value` is NULL for a deletion. */
void kl_move_written(struct kl_txn *txn, struct kl_bytes store_key, const struct kl_bytes *value);
/* Ends the move of a vault that is being purged, and forgets the delay of its purges. */
enum kl_status kl_move_vault_purged(struct kl_txn *txn, struct kl_bytes vault_id);

/* A vault that has moved here keeps its purge dates, which another group's entry time has set. Its
 * purges wait for the most by which this group's time was ahead, up to KL_CLOCK_SKEW_MS. */
enum kl_status kl_move_purge_delay(const struct kl_view *view, struct kl_bytes vault_id,
                                   uint64_t *delay_ms);
/* Returns true if the entry's time is before purge_ms plus that delay. A fault goes to
 * txn->fault. */
bool kl_purge_is_early(struct kl_txn *txn, struct kl_bytes vault_id, uint64_t purge_ms);

/* Works like kl_move_of() on a table, which may be NULL. */
Kluis__Log__MoveState *kl_move_in(const Kluis__Log__MoveTable *table, struct kl_bytes id);

enum kl_status kl_apply_move_step(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out);
enum kl_status kl_apply_copy_step(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out);

#endif
