/*
 * A test fixture for vault moves: two groups between which the vault "vault" moves, and a third
 * group that gets the same commands but never moves it, to compare with.
 */
#ifndef KL_TEST_MOVE_PAIR_H
#define KL_TEST_MOVE_PAIR_H

#include "server/core/move/kind.h"
#include "tests/unit/core/world.h"

enum { VAULT_ID = 2 };

struct pair {
    struct world group[2], control;
    struct kl_move move; /* source and target are positions in `group` */
    uint8_t claim_id[KL_ID_LEN];
    Kluis__Log__MoveState *state[2]; /* the last state that each group has returned */
    size_t records;                  /* the limit for a batch */
};

/* A packed command and the group that it is meant for. */
struct step {
    struct kl_buf command;
    uint32_t group;
    Kluis__Log__MoveStep__Action action;
};

/* Creates the groups, with the vault in group 0 and in the control group. */
void pair_init(struct pair *p);
void pair_done(struct pair *p);
/* Advances the time of all groups, with a log entry in each. */
void pair_wait(struct pair *p, uint64_t ms);
/* Returns the group that has the vault's record, or NULL. Fails if both have it. */
struct world *pair_home(struct pair *p);
/* Applies a command in the vault's group and in the control group, and returns their common
 * status. */
enum kl_status pair_write(struct pair *p, const Kluis__Log__Command *cmd);

/* Prepares a move of the vault to the other group, with the next epoch. */
void pair_start(struct pair *p);
/* Makes the driver lose its states, as after a change of leader. */
void pair_forget(struct pair *p);
/* Builds the next step. Returns false if the move has ended. Free it with step_done(). */
bool pair_next(struct pair *p, struct step *step);
/* Applies a step, and gives the resulting state to the driver. */
enum kl_status pair_apply(struct pair *p, const struct step *step);
void step_done(struct step *step);
/* Runs the move until `action` is its next step, which it leaves in *step. */
void pair_run_to(struct pair *p, Kluis__Log__MoveStep__Action action, struct step *step);
/* Runs the move to its end, and the scheduled work of both groups. Returns how it ended. */
enum kl_move_turn pair_finish(struct pair *p);

/* Checks that a group holds exactly the vault records and indexes of the control group. */
void pair_check_same(struct pair *p, struct world *w);
/* Checks that a group holds no record of any vault, and no unfinished move. */
void pair_check_empty(struct world *w);

#endif
