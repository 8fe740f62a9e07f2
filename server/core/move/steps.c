/*
 * Applies the steps of a move (see move.h). A step that comes twice, or has lost a race, succeeds
 * without an effect; the state in its result tells the driver how to continue.
 */
#include "server/core/move/parts.h"

#include <assert.h>

enum {
    TRIM_MAX = 16384, /* the most journal entries that one TRIM removes */
    SWEEP_MAX = KL_COLLECT_BUDGET_MAX,
};

static char *text(const char *constant)
{
    return (char *)(uintptr_t)constant; /* the cast is safe: packing only reads the text */
}

static enum kl_status tell_kinds(struct kl_txn *txn, Kluis__Log__MoveState *move,
                                 Kluis__Log__MoveStep__Action action)
{
    enum kl_status st = KL_OK;

    txn->moves_changed = true;
    for (size_t i = 0; st == KL_OK && kl_move_kinds[i] != NULL; i++) {
        st = kl_move_kinds[i]->stepped == NULL ? KL_OK
                                               : kl_move_kinds[i]->stepped(txn, move, action);
    }
    return st;
}

/* Removes up to `max` journal entries before `until`, and returns their number. */
static size_t trim(struct kl_txn *txn, Kluis__Log__MoveState *move, uint64_t until, size_t max)
{
    size_t n = 0;

    for (; n < max && move->trimmed < until && move->trimmed < move->journal; n++) {
        kl_txn_del(txn, kl_key_journal(kl_pb_bytes(move->vault_id), move->trimmed++));
    }
    return n;
}

/* ---- Ending a move ---- */

enum kl_status kl_move_cancel(struct kl_txn *txn, Kluis__Log__MoveState *move, const char *failure)
{
    assert(move->phase == KL_MOVE_PHASE(COPYING) || move->phase == KL_MOVE_PHASE(SWITCHED));
    move->phase = KL_MOVE_PHASE(CANCELLED);
    move->failure = text(failure);
    move->frozen_until_ms = 0;
    move->sweeping = move->trimmed < move->journal;
    return tell_kinds(txn, move, KL_MOVE_ACTION(CANCEL));
}

enum kl_status kl_move_vault_purged(struct kl_txn *txn, struct kl_bytes vault_id)
{
    Kluis__Log__MoveState *move = kl_move_of(txn, vault_id);

    if (kl_log_level(txn) >= KL_LEVEL_14) {
        kl_txn_del(txn, kl_key_purge_delay(vault_id));
    }
    return move != NULL && move->phase == KL_MOVE_PHASE(COPYING)
               ? kl_move_cancel(txn, move, KL_MOVE_FAILED_MISSING)
               : KL_OK;
}

/* Makes the data of a SWITCHED or STAGING vault garbage. The vault's key is removed at once. */
static enum kl_status give_up(struct kl_txn *txn, Kluis__Log__MoveState *move)
{
    const bool switched = move->phase == KL_MOVE_PHASE(SWITCHED);
    enum kl_status st;

    /* A move never removes a copy that this group serves, or that awaits an operator. */
    assert((switched || move->phase == KL_MOVE_PHASE(STAGING)) && !move->fenced);
    move->phase = switched ? KL_MOVE_PHASE(MOVED) : KL_MOVE_PHASE(DISCARDED);
    move->sweeping = true;
    move->cursor = NULL;
    st = switched ? tell_kinds(txn, move, KL_MOVE_ACTION(CLEAN)) : KL_OK;
    kl_txn_del(txn, kl_key_vault_hidden(move->vault));
    kl_txn_del(txn, kl_key_purge_delay(kl_pb_bytes(move->vault_id)));
    txn->moves_changed = true;
    return st;
}

static enum kl_status sweep(struct kl_txn *txn, Kluis__Log__MoveState *move, struct kl_outcome *out)
{
    struct kl_key *after = kl_arena_alloc(&txn->arena, sizeof *after);
    size_t budget = SWEEP_MAX;
    enum kl_status st = KL_OK;

    if (after == NULL) {
        return KL_NO_MEMORY;
    }
    *after = kl_move_key(kl_pb_bytes(move->swept));
    budget -= trim(txn, move, move->journal, budget);
    for (size_t i = 0;
         st == KL_OK && budget != 0 && kl_move_is_elsewhere(move) && kl_move_kinds[i] != NULL;
         i++) {
        const struct kl_move_kind *kind = kl_move_kinds[i];

        if (kind->sweep == NULL || (after->len != 0 && after->bytes[0] > kind->letter)) {
            continue;
        }
        if (after->len == 0 || after->bytes[0] < kind->letter) {
            *after = kl_key_family((char)kind->letter);
        }
        st = kind->sweep(txn, move, after, &budget);
    }
    move->sweeping = budget == 0;
    move->swept = kl_move_data(kl_bytes_of(after->bytes, move->sweeping ? after->len : 0));
    out->count = (uint32_t)(SWEEP_MAX - budget);
    return st;
}

/* ---- Starting a move ---- */

/* Sets move->failure if the source cannot move the vault. Otherwise takes the vault's ids. */
static enum kl_status check_source(struct kl_txn *txn, Kluis__Log__MoveState *move)
{
    Kluis__Store__StagedVaultRecord *staged = NULL;
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_bytes value;
    enum kl_status st = kl_load_vault(txn, move->vault, &vault);

    if (st == KL_NOT_FOUND ||
        (st == KL_OK && !kl_bytes_eq(kl_vault_claim_id(vault), kl_pb_bytes(move->claim_id)))) {
        move->failure = text(KL_MOVE_FAILED_MISSING);
        return KL_OK;
    }
    if (st != KL_OK) {
        return st;
    }
    move->vault = vault->name;
    move->vault_id = vault->vault_id;
    st = kl_txn_get(txn, kl_key_rekey(kl_pb_bytes(vault->vault_id)), &value);
    if (st != KL_NOT_FOUND) {
        move->failure = text(KL_MOVE_FAILED_ROTATION);
        return st;
    }
    st = kl_txn_load(txn, kl_key_staged_vault(kl_pb_bytes(vault->vault_id)),
                     &kluis__store__staged_vault_record__descriptor, &staged);
    if (st == KL_OK && txn->time_ms < staged->not_before_ms) {
        move->failure = text(KL_MOVE_FAILED_RESTORE);
    } else if (st == KL_OK) {
        /* The restore was abandoned. Its record holds a key, and nothing would remove it later. */
        kl_txn_del(txn, kl_key_staged_vault(kl_pb_bytes(vault->vault_id)));
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status open_target(struct kl_txn *txn, const Kluis__Log__MoveStep *op,
                                  Kluis__Log__MoveState *move)
{
    struct kl_bytes value;
    enum kl_status st = kl_txn_get(txn, kl_key_vault(op->vault), &value);

    if (st != KL_NOT_FOUND) {
        move->failure = text(KL_MOVE_FAILED_NAME);
        move->claim_id.len = 0; /* kl_move_of() must not find this state for the existing vault */
        return st;
    }
    move->cursor = kl_arena_alloc(&txn->arena, sizeof *move->cursor);
    if (move->cursor == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__log__move_cursor__init(move->cursor);
    move->phase = KL_MOVE_PHASE(STAGING);
    move->time_ms = txn->time_ms;
    move->vault_id = op->vault_id;
    move->location = op->location;
    return KL_OK;
}

static bool table_is_full(const struct kl_txn *txn)
{
    size_t open = 0;

    for (size_t i = 0; txn->moves != NULL && i < txn->moves->n_moves; i++) {
        open += kl_move_is_open(txn->moves->moves[i]) && !txn->moves->moves[i]->fenced;
    }
    return open >= KL_GROUP_MOVES_MAX;
}

/*
 * Handles a step that finds an open move of an older epoch, whose driver has given up. Cancelling
 * is always safe. An OPEN follows a successful BEGIN, which proves that another group serves the
 * vault, so it may also make the data here garbage. The step is then repeated after the sweep. Any
 * other step must leave that data alone, and returns `fresh` without storing it. No step changes
 * a fenced copy.
 */
static enum kl_status replace_older(struct kl_txn *txn, const Kluis__Log__MoveStep *op,
                                    Kluis__Log__MoveState *older, Kluis__Log__MoveState *fresh,
                                    struct kl_outcome *out)
{
    enum kl_status st = KL_OK;

    assert(older->fenced || older->epoch < fresh->epoch);
    if (older->fenced) {
        fresh->failure = text(KL_MOVE_FAILED_FENCED);
        out->move = fresh;
        return KL_OK;
    }
    if (older->phase == KL_MOVE_PHASE(COPYING)) {
        st = kl_move_cancel(txn, older, "");
    } else if (!older->sweeping && op->action == KL_MOVE_ACTION(OPEN)) {
        st = give_up(txn, older);
    } else if (!older->sweeping) {
        fresh->failure = text(op->action == KL_MOVE_ACTION(BEGIN) ? KL_MOVE_FAILED_MISSING : "");
        out->move = fresh;
        return KL_OK;
    }
    return st == KL_OK ? kl_refuse(out, KL_EXHAUSTED, "vault") : st;
}

/* Applies the first step of an epoch that this group sees. A CANCEL or DISCARD only stores its
 * phase, so that a BEGIN or OPEN that it has overtaken does nothing. */
static enum kl_status first_step(struct kl_txn *txn, const Kluis__Log__MoveStep *op,
                                 Kluis__Log__MoveState *older, struct kl_outcome *out)
{
    const bool begins = op->action == KL_MOVE_ACTION(BEGIN);
    const bool opens = op->action == KL_MOVE_ACTION(OPEN);
    const bool source = begins || op->action == KL_MOVE_ACTION(CANCEL);
    Kluis__Log__MoveState *move = kl_arena_alloc(&txn->arena, sizeof *move);
    enum kl_status st;

    if (move == NULL) {
        return KL_NO_MEMORY;
    }
    if (!source && !opens && op->action != KL_MOVE_ACTION(DISCARD)) {
        return kl_refuse(out, KL_CHANGED, "epoch");
    }
    kluis__log__move_state__init(move);
    move->vault = op->vault;
    move->epoch = op->epoch;
    move->peer = op->peer;
    move->claim_id = op->claim_id;
    move->phase = source ? KL_MOVE_PHASE(CANCELLED) : KL_MOVE_PHASE(DISCARDED);
    if (older != NULL && kl_move_is_open(older)) {
        return replace_older(txn, op, older, move, out);
    }
    if ((begins || opens) && table_is_full(txn)) {
        return kl_refuse(out, KL_EXHAUSTED, NULL);
    }
    st = begins ? check_source(txn, move) : opens ? open_target(txn, op, move) : KL_OK;
    if (begins && move->failure[0] == 0) {
        move->phase = KL_MOVE_PHASE(COPYING);
    }
    st = st == KL_OK ? kl_move_save(txn, &move) : st;
    out->move = move;
    return st == KL_OK && move->phase == KL_MOVE_PHASE(COPYING) ? tell_kinds(txn, move, op->action)
                                                                : st;
}

/* ---- Handing the vault over ---- */

void kl_move_publish(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, bool visible)
{
    const struct kl_bytes id = kl_pb_bytes(vault->vault_id);
    Kluis__Store__PurgeRecord purge = KLUIS__STORE__PURGE_RECORD__INIT;
    Kluis__Store__DueRecord due = KLUIS__STORE__DUE_RECORD__INIT;
    const struct {
        bool exists;
        struct kl_key key;
        const ProtobufCMessage *record; /* NULL for an empty value */
    } records[] = {
        {true, kl_key_vault(vault->name), &vault->base},
        {vault->deleted_ms != 0, kl_key_vault_deleted(vault->name), NULL},
        {vault->deleted_ms != 0, kl_key_purge(vault->purge_ms, id, KL_KIND_VAULT, vault->name),
         &purge.base},
        {vault->backup_due_ms != 0,
         kl_key_due(vault->backup_due_ms, id, KL_KIND_VAULT, vault->name), &due.base},
    };

    purge.vault_id = due.vault_id = due.object_id = vault->vault_id;
    purge.name = due.vault = due.name = vault->name;
    for (size_t i = 0; i < sizeof records / sizeof records[0]; i++) {
        if (!records[i].exists) {
            continue;
        }
        if (!visible) {
            kl_txn_del(txn, records[i].key);
        } else if (records[i].record == NULL) {
            kl_txn_put(txn, records[i].key, kl_bytes_of(NULL, 0));
        } else {
            kl_txn_store(txn, records[i].key, records[i].record);
        }
    }
    if (visible) {
        kl_recheck_deadlines(txn);
    }
}

static enum kl_status freeze(struct kl_txn *txn, Kluis__Log__MoveState *move)
{
    uint64_t ms = KL_MOVE_FREEZE_MS;

    for (uint32_t i = 0; i < move->freezes && ms < KL_MOVE_FREEZE_MAX_MS; i++) {
        ms *= 2;
    }
    move->freezes++;
    move->frozen_until_ms = kl_time_add(txn->time_ms, ms);
    return tell_kinds(txn, move, KL_MOVE_ACTION(FREEZE));
}

static enum kl_status switch_over(struct kl_txn *txn, Kluis__Log__MoveState *move)
{
    const Kluis__Store__ClockRecord *clock = kl_txn_clock(txn);
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_load_vault(txn, move->vault, &vault);

    assert(move->phase == KL_MOVE_PHASE(COPYING) && move->freezes != 0);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    if (clock != NULL && (clock->next_purge.len != 0 || clock->next_action.len != 0)) {
        return KL_OK; /* The driver tries again, and then the vault has its corrected deadlines. */
    }
    move->phase = KL_MOVE_PHASE(SWITCHED);
    move->switch_index = txn->index;
    move->switch_ms = move->time_ms = txn->time_ms;
    kl_move_publish(txn, vault, false);
    kl_txn_store(txn, kl_key_vault_hidden(move->vault), &vault->base);
    return tell_kinds(txn, move, KL_MOVE_ACTION(SWITCH));
}

/* Publishes the copy. It ignores move->failure, because the source has switched already. */
static enum kl_status activate(struct kl_txn *txn, const Kluis__Log__MoveStep *op,
                               Kluis__Log__MoveState *move, struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    uint8_t delay[8];
    enum kl_status st = kl_txn_load(txn, kl_key_vault_hidden(move->vault),
                                    &kluis__store__vault_record__descriptor, &vault);

    assert(move->phase == KL_MOVE_PHASE(STAGING));
    if (st == KL_NOT_FOUND || !move->cursor->compare_done || move->cursor->journal != op->journal) {
        return st == KL_OK || st == KL_NOT_FOUND ? kl_refuse(out, KL_CHANGED, "journal") : st;
    }
    if (st != KL_OK || !kl_pb_eq(vault->vault_id, move->vault_id) ||
        strcmp(vault->name, move->vault) != 0) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    move->phase = KL_MOVE_PHASE(ACTIVE);
    move->failure = text("");
    move->cursor = NULL;
    move->switch_index = op->switch_index;
    move->switch_ms = op->switch_ms;
    vault->location = move->location;
    kl_txn_del(txn, kl_key_vault_hidden(move->vault));
    kl_move_publish(txn, vault, true);
    if (move->lead_ms != 0) {
        kl_put_be64(delay, move->lead_ms);
        kl_txn_put(txn, kl_key_purge_delay(kl_pb_bytes(move->vault_id)),
                   kl_bytes_of(delay, sizeof delay));
    }
    return tell_kinds(txn, move, KL_MOVE_ACTION(ACTIVATE));
}

/* ---- Choosing the step's function ---- */

static enum kl_status while_copying(struct kl_txn *txn, const Kluis__Log__MoveStep *op,
                                    Kluis__Log__MoveState *move)
{
    switch (op->action) {
    case KL_MOVE_ACTION(TRIM):
        (void)trim(txn, move, op->journal, TRIM_MAX);
        return KL_OK;
    case KL_MOVE_ACTION(FREEZE):
        return op->freeze == move->freezes + 1 ? freeze(txn, move) : KL_OK;
    case KL_MOVE_ACTION(SWITCH):
        return move->freezes != 0 && op->journal == move->journal ? switch_over(txn, move) : KL_OK;
    case KL_MOVE_ACTION(CANCEL):
        return kl_move_cancel(txn, move, "");
    default:
        return KL_OK;
    }
}

/* Applies a step to an open move of the same epoch. */
static enum kl_status next_step(struct kl_txn *txn, const Kluis__Log__MoveStep *op,
                                Kluis__Log__MoveState *move, struct kl_outcome *out)
{
    const bool staging = move->phase == KL_MOVE_PHASE(STAGING);
    enum kl_status st = KL_OK;

    assert(move->epoch == op->epoch && kl_move_is_open(move) && !move->fenced);
    if (move->sweeping) {
        st = op->action == KL_MOVE_ACTION(SWEEP) ? sweep(txn, move, out) : KL_OK;
    } else if (move->phase == KL_MOVE_PHASE(COPYING)) {
        st = while_copying(txn, op, move);
    } else if (op->action == (staging ? KL_MOVE_ACTION(DISCARD) : KL_MOVE_ACTION(CLEAN))) {
        st = give_up(txn, move);
    } else if (!staging && op->action == KL_MOVE_ACTION(CANCEL) && op->return_to != 0) {
        st = kl_move_reveal(txn, move, op->return_to);
        st = st == KL_OK ? kl_move_cancel(txn, move, "") : st;
    } else if (staging && op->action == KL_MOVE_ACTION(PUT)) {
        st = kl_move_put(txn, move, op->batch, out);
    } else if (staging && op->action == KL_MOVE_ACTION(ACTIVATE)) {
        st = activate(txn, op, move, out);
    }
    if (st == KL_OK && out->status == KL_OK) {
        st = kl_move_save(txn, &move);
        out->move = move;
    }
    return st;
}

/* Returns the invalid field of a step, or NULL. */
static const char *check_step(const Kluis__Log__MoveStep *op)
{
    const bool opens = op->action == KL_MOVE_ACTION(OPEN);

    if (op->action == KL_MOVE_ACTION(NONE)) {
        return "action";
    }
    if (kl_vault_name_check(op->vault, NULL) != KL_OK) {
        return "vault";
    }
    if (op->epoch == 0) {
        return "epoch";
    }
    if (!kl_is_id(op->claim_id) &&
        (op->claim_id.len != 0 || opens || op->action == KL_MOVE_ACTION(BEGIN))) {
        return "claim_id";
    }
    if (opens && !kl_is_id(op->vault_id)) {
        return "vault_id";
    }
    if (opens && kl_location_check(op->location, NULL) != KL_OK) {
        return "location";
    }
    return op->action == KL_MOVE_ACTION(PUT) && op->batch == NULL ? "batch" : NULL;
}

enum kl_status kl_apply_move_step(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out)
{
    const Kluis__Log__MoveStep *op = cmd->move_step;
    const char *field = check_step(op);
    Kluis__Log__MoveState *move = NULL;
    Kluis__Log__MoveState *shown = kl_arena_alloc(&txn->arena, sizeof *shown);
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = shown == NULL ? KL_NO_MEMORY : kl_move_load(txn, op->vault, &move);
    if (st != KL_OK) {
        return st;
    }
    if (move == NULL || move->epoch < op->epoch || move->fenced) {
        st = first_step(txn, op, move, out);
    } else if (move->epoch > op->epoch) {
        return kl_refuse(out, KL_CHANGED, "epoch");
    } else if (kl_move_is_open(move)) {
        st = next_step(txn, op, move, out);
    } else {
        out->move = move;
    }
    if (st == KL_OK && out->move != NULL) {
        *shown = *out->move;
        shown->time_ms = txn->time_ms;
        out->move = shown;
    }
    return st;
}
