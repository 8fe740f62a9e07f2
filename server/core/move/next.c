/* Decides the next step of a move from the states of its two groups (see move.h). */
#include "server/core/move/parts.h"

/* The journal is trimmed once the target has read this many entries of it. */
enum { TRIM_AFTER = 4096 };

static enum kl_move_turn to_source(const struct kl_move *move, Kluis__Log__MoveStep *step,
                                   Kluis__Log__MoveStep__Action action)
{
    step->action = action;
    step->peer = move->target;
    return KL_MOVE_TO_SOURCE;
}

static enum kl_move_turn to_target(const struct kl_move *move, Kluis__Log__MoveStep *step,
                                   Kluis__Log__MoveStep__Action action)
{
    step->action = action;
    step->peer = move->source;
    return KL_MOVE_TO_TARGET;
}

static enum kl_move_turn while_copying(const struct kl_move *move, Kluis__Log__MoveStep *step)
{
    const Kluis__Log__MoveState *source = move->at_source;
    const Kluis__Log__MoveState *target = move->at_target;
    const bool frozen = source->time_ms < source->frozen_until_ms;

    if (move->cancel || (target != NULL && (target->phase != KL_MOVE_PHASE(STAGING) ||
                                            target->cursor == NULL || target->failure[0] != 0))) {
        /* If at_source is outdated and the vault has switched, the result says so. */
        return to_source(move, step, KL_MOVE_ACTION(CANCEL));
    }
    if (target == NULL) {
        step->vault = source->vault;
        step->vault_id = source->vault_id;
        step->location = (char *)(uintptr_t)move->location;
        return to_target(move, step, KL_MOVE_ACTION(OPEN));
    }
    step->journal = target->cursor->journal;
    if (!frozen && step->journal >= source->trimmed + TRIM_AFTER) {
        return to_source(move, step, KL_MOVE_ACTION(TRIM));
    }
    /* After a TRIM, the source's journal is ahead again, so the freeze follows a fresh batch. */
    if (!target->cursor->compare_done || !target->cursor->drained ||
        step->journal < source->journal || target->freezes < source->freezes) {
        return KL_MOVE_READ;
    }
    step->freeze = source->freezes + 1;
    return to_source(move, step, frozen ? KL_MOVE_ACTION(SWITCH) : KL_MOVE_ACTION(FREEZE));
}

enum kl_move_turn kl_move_next(const struct kl_move *move, Kluis__Log__MoveStep *step)
{
    const Kluis__Log__MoveState *source = move->at_source;
    const Kluis__Log__MoveState__Phase at_target =
        move->at_target == NULL ? KL_MOVE_PHASE(NONE) : move->at_target->phase;

    kluis__log__move_step__init(step);
    step->vault = (char *)(uintptr_t)move->vault; /* the cast is safe: packing only reads it */
    step->epoch = move->epoch;
    step->claim_id = kl_move_data(move->claim_id);
    if (source == NULL) {
        return to_source(move, step, move->cancel ? KL_MOVE_ACTION(CANCEL) : KL_MOVE_ACTION(BEGIN));
    }
    switch (source->phase) {
    case KL_MOVE_PHASE(COPYING):
        return while_copying(move, step);
    case KL_MOVE_PHASE(SWITCHED):
        step->journal = source->journal;
        step->switch_index = source->switch_index;
        step->switch_ms = source->switch_ms;
        return at_target == KL_MOVE_PHASE(ACTIVE) ? to_source(move, step, KL_MOVE_ACTION(CLEAN))
                                                  : to_target(move, step, KL_MOVE_ACTION(ACTIVATE));
    case KL_MOVE_PHASE(MOVED):
        return KL_MOVE_FINISHED;
    case KL_MOVE_PHASE(CANCELLED):
        return at_target == KL_MOVE_PHASE(DISCARDED)
                   ? KL_MOVE_ABANDONED
                   : to_target(move, step, KL_MOVE_ACTION(DISCARD));
    default:
        return KL_MOVE_ABANDONED; /* one group is both the source and the target */
    }
}
