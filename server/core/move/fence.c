/*
 * Applies CopyStep. After `kluisd recover`, a group can hold a copy of a vault that belongs to
 * another group or was purged, or lack a vault that belongs to it. server/moves/copies.h finds these
 * cases, and this file fences them.
 *
 * A fenced copy is an entry in the table of moves that stays SWITCHED or STAGING. Like any vault in
 * those phases it is hidden, refuses commands and runs no scheduled work. No step of a move changes
 * it. Only an operator ends it, by keeping or discarding the copy.
 */
#include "server/core/move/departed.h"
#include "server/core/move/parts.h"
#include "server/core/records/feed.h"

#include <assert.h>

#define ACTION(name) KLUIS__LOG__COPY_STEP__ACTION__##name

static bool is_hidden(const Kluis__Log__MoveState *state)
{
    return state != NULL &&
           (state->phase == KL_MOVE_PHASE(SWITCHED) || state->phase == KL_MOVE_PHASE(STAGING));
}

bool kl_move_is_complete(const Kluis__Log__MoveState *state)
{
    return state->phase == KL_MOVE_PHASE(STAGING)
               ? state->cursor->compare_done && state->cursor->drained && state->failure[0] == 0
               : !state->missing;
}

enum kl_status kl_move_reveal(struct kl_txn *txn, const Kluis__Log__MoveState *move, uint32_t group)
{
    const struct kl_bytes id = kl_pb_bytes(move->vault_id);
    const bool staged = move->phase == KL_MOVE_PHASE(STAGING);
    Kluis__Store__VaultRecord *vault = NULL;
    const enum kl_status st = kl_txn_load(txn, kl_key_vault_hidden(move->vault),
                                          &kluis__store__vault_record__descriptor, &vault);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    vault->location = staged ? move->location : vault->location;
    kl_txn_del(txn, kl_key_vault_hidden(move->vault));
    kl_move_publish(txn, vault, true);
    if (staged) {
        return kl_feed_arrive(txn, id, move->peer, move->source_index);
    }
    if (move->switch_index == 0) {
        return KL_OK; /* the copy was fenced without a switch, so its feed never left */
    }
    kl_departed_forget(txn, move->vault);
    return kl_feed_arrive(txn, id, group, move->switch_index);
}

/* ---- Fencing ---- */

static size_t count_fenced(const struct kl_txn *txn)
{
    size_t n = 0;

    for (size_t i = 0; txn->moves != NULL && i < txn->moves->n_moves; i++) {
        n += txn->moves->moves[i]->fenced != 0;
    }
    return n;
}

/* Hides a live or deleted vault, and describes it in *fenced. */
static enum kl_status hide(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                           const Kluis__Log__MoveState *older, Kluis__Log__MoveState *fenced)
{
    const enum kl_status st = kl_staged_vault_discard(txn, vault->vault_id);

    kl_txn_del(txn, kl_key_staged_vault(kl_pb_bytes(vault->vault_id)));
    kl_move_publish(txn, vault, false);
    kl_txn_store(txn, kl_key_vault_hidden(vault->name), &vault->base);
    fenced->vault = vault->name;
    fenced->vault_id = vault->vault_id;
    fenced->time_ms = vault->created_ms; /* the copy may lack any purge of the real vault */
    if (older != NULL && older->phase == KL_MOVE_PHASE(COPYING)) {
        fenced->journal = older->journal;
        fenced->trimmed = older->trimmed;
    }
    return st;
}

/* Applies FENCE or MISSING. `vault` and `older` may be NULL. */
static enum kl_status fence(struct kl_txn *txn, const Kluis__Log__CopyStep *op,
                            const Kluis__Store__VaultRecord *vault,
                            const Kluis__Log__MoveState *older, struct kl_outcome *out)
{
    const bool has_copy = vault != NULL || is_hidden(older);
    Kluis__Log__MoveState state = KLUIS__LOG__MOVE_STATE__INIT;
    Kluis__Log__MoveState *fenced = &state;
    enum kl_status st = KL_OK;

    if (older != NULL && older->fenced) {
        return KL_OK;
    }
    if ((older != NULL && (older->epoch > op->epoch || older->sweeping)) ||
        has_copy != (op->action == ACTION(FENCE)) ||
        (has_copy &&
         !kl_bytes_eq(vault != NULL ? kl_vault_claim_id(vault) : kl_pb_bytes(older->claim_id),
                      kl_pb_bytes(op->claim_id)))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (count_fenced(txn) >= KL_GROUP_FENCED_MAX) {
        return kl_refuse(out, KL_TOO_LARGE, NULL);
    }
    state.vault = op->vault;
    state.phase = KL_MOVE_PHASE(SWITCHED);
    state.vault_id = state.claim_id = op->claim_id;
    state.epoch = op->epoch == 0 ? 1 : op->epoch;
    if (vault != NULL) {
        st = hide(txn, vault, older, &state);
    } else if (has_copy) {
        state = *older;
        kl_departed_forget(txn, op->vault);
    } else {
        state.missing = true;
        state.time_ms = UINT64_MAX; /* no data here lacks a purge */
    }
    state.fenced = true;
    return st == KL_OK ? kl_move_save(txn, &fenced) : st;
}

/* ---- Resolving ---- */

static enum kl_status outrank(struct kl_txn *txn, const Kluis__Log__CopyStep *op, bool present,
                              Kluis__Log__MoveState *move, struct kl_outcome *out)
{
    if (present || (is_hidden(move) && !move->fenced)) {
        return kl_refuse(out, KL_ALREADY_EXISTS, "vault");
    }
    if (move != NULL && move->fenced) {
        move->epoch = op->epoch > move->epoch ? op->epoch : move->epoch;
        txn->moves_changed = true;
        out->move = move;
    }
    return KL_OK;
}

static enum kl_status keep(struct kl_txn *txn, const Kluis__Log__CopyStep *op,
                           Kluis__Log__MoveState *move, struct kl_outcome *out)
{
    enum kl_status st;

    assert(move->fenced);
    if (move->epoch != op->epoch || !kl_pb_eq(move->claim_id, op->claim_id)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (!kl_move_is_complete(move) || op->group == 0) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "group");
    }
    st = kl_move_reveal(txn, move, op->group);
    move->phase = KL_MOVE_PHASE(ACTIVE);
    move->fenced = false;
    move->cursor = NULL;
    move->sweeping = move->trimmed < move->journal;
    txn->moves_changed = true;
    return st;
}

static enum kl_status discard(struct kl_txn *txn, const Kluis__Log__CopyStep *op,
                              Kluis__Log__MoveState *move)
{
    const struct kl_bytes id = kl_pb_bytes(move->vault_id);
    const bool has_feed = move->phase == KL_MOVE_PHASE(SWITCHED) && !move->missing;
    Kluis__Store__OutboxRecord outbox = KLUIS__STORE__OUTBOX_RECORD__INIT;

    assert(move->fenced);
    if (kl_pb_eq(op->claim_id, move->claim_id)) {
        outbox.name = move->vault;
        outbox.vault_id = move->claim_id;
        outbox.purged_ms = txn->time_ms;
        kl_txn_store(txn, kl_key_outbox(kl_pb_bytes(move->claim_id)), &outbox.base);
    }
    kl_txn_del(txn, kl_key_vault_hidden(move->vault));
    kl_txn_del(txn, kl_key_purge_delay(id));
    move->phase = KL_MOVE_PHASE(DISCARDED);
    move->sweeping = !move->missing;
    move->fenced = move->missing = false;
    move->cursor = NULL;
    txn->moves_changed = true;
    return has_feed ? kl_feed_leave(txn, id) : KL_OK;
}

enum kl_status kl_apply_copy_step(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out)
{
    const Kluis__Log__CopyStep *op = cmd->copy_step;
    const bool fences = op->action == ACTION(FENCE) || op->action == ACTION(MISSING);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Log__MoveState *move = NULL;
    enum kl_status st;

    if (op->action == ACTION(NONE)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "action");
    }
    if (kl_vault_name_check(op->vault, NULL) != KL_OK || (fences && !kl_is_id(op->claim_id))) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    st = kl_load_vault(txn, op->vault, &vault);
    st = st == KL_OK || st == KL_NOT_FOUND ? kl_move_load(txn, op->vault, &move) : st;
    if (st != KL_OK) {
        return st;
    }
    if (fences) {
        return fence(txn, op, vault, move, out);
    }
    if (op->action == ACTION(OUTRANK)) {
        return outrank(txn, op, vault != NULL, move, out);
    }
    if (move == NULL || !move->fenced) {
        return kl_refuse(out, KL_NOT_FOUND, "vault");
    }
    return op->action == ACTION(KEEP) ? keep(txn, op, move, out) : discard(txn, op, move);
}
