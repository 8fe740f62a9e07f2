/*
 * Decides whether a vault may move and to which group, from a view of the metadata group. The
 * functions are pure. They produce the MoveUpdate commands that start and cancel a move.
 */
#ifndef KL_MOVES_PLAN_H
#define KL_MOVES_PLAN_H

#include "server/core/moves.h"

/* A request to move a vault. All members are borrowed. */
struct kl_move_wish {
    const char *vault;
    const char *location; /* The target region, or "" for the region of `group`. */
    uint32_t group; /* The target group, or 0 for the region's group with the fewest vaults. */
};

/* A MoveUpdate command and the storage that it points to. It must not be copied, and needs no
 * cleanup. After a refusal, `field` and `why` explain it. */
struct kl_move_command {
    Kluis__Log__Command command;
    Kluis__Store__MoveUpdate update;
    Kluis__Store__MoveRecord move;
    char vault[KL_VAULT_NAME_MAX + 1];
    uint8_t claim_id[KL_ID_LEN];
    char from[KL_LOCATION_MAX + 1], to[KL_LOCATION_MAX + 1];
    const char *field; /* A static string, or NULL unless the move was refused. */
    char why[KL_MOVE_DETAIL_MAX + 1];
};

/* Makes *c a command with this action, for the move with this epoch. */
void kl_move_command_init(struct kl_move_command *c, Kluis__Store__MoveUpdate__Action action,
                          uint64_t epoch);

/* Fills in the command that starts a move. Returns a refusal if c->field is set, and otherwise
 * KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_move_plan_start(const struct kl_view *metadata,
                                              const struct kl_move_wish *wish,
                                              struct kl_move_command *c);

/* Fills in the command that starts the next move of an evacuation, for the first suitable vault
 * whose name sorts after `after`. A vault whose last move was given up after retry_before_ms is
 * skipped. Returns KL_NOT_FOUND if there is no such vault, and KL_EXHAUSTED if no move may start
 * now. */
KL_MUST_USE enum kl_status kl_move_plan_evacuation(const struct kl_view *metadata,
                                                   const char *after, uint64_t retry_before_ms,
                                                   struct kl_move_command *c);

/* Returns the explanation for a MoveState.failure, as a static string. */
const char *kl_move_failure_text(const char *failure);

#endif
