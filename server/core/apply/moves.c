/* Applies MoveUpdate and ClaimRepair in the metadata group, and reads the record of the moves; see
 * server/core/moves.h. */
#include "server/core/moves.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/apply/topology.h"
#include "server/core/query/query.h"

#include <assert.h>

static struct kl_key moves_key(void)
{
    return (struct kl_key){.bytes = {'M'}, .len = 1};
}

/* ---- queries ---- */

enum kl_status kl_core_moves(const struct kl_view *view, Kluis__Store__MovesRecord **out)
{
    const ProtobufCMessageDescriptor *type = &kluis__store__moves_record__descriptor;
    enum kl_status st = kl_query_load(view, moves_key(), type, out);

    return st == KL_NOT_FOUND ? kl_query_unpack(type, kl_bytes_str(""), out) : st;
}

Kluis__Store__MoveRecord *kl_moves_find(const Kluis__Store__MovesRecord *moves,
                                        struct kl_bytes claim_id)
{
    for (size_t i = moves->n_moves; i-- > 0;) {
        if (kl_bytes_eq(kl_pb_bytes(moves->moves[i]->claim_id), claim_id)) {
            return moves->moves[i];
        }
    }
    return NULL;
}

static bool same_vault_name(const char *a, const char *b)
{
    const struct kl_key of_a = kl_key_claim(a);
    const struct kl_key of_b = kl_key_claim(b);

    return kl_bytes_eq(kl_key_bytes(&of_a), kl_key_bytes(&of_b));
}

const Kluis__Store__MoveRecord *kl_moves_obstacle(const Kluis__Store__MovesRecord *moves,
                                                  const char *vault)
{
    for (size_t i = 0; i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *move = moves->moves[i];

        if (move->phase < KL_MOVE_IS(DISCARDING) && same_vault_name(move->vault, vault)) {
            return move;
        }
    }
    return NULL;
}

size_t kl_moves_running(const Kluis__Store__MovesRecord *moves)
{
    size_t n = 0;

    for (size_t i = 0; i < moves->n_moves; i++) {
        n += !kl_move_has_ended(moves->moves[i]);
    }
    return n;
}

struct claim_scan {
    kl_claim_fn fn;
    void *arg;
    enum kl_status st;
};

static bool visit_claim(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct claim_scan *s = arg;
    Kluis__Store__ClaimRecord *claim = NULL;
    bool more;

    (void)key;
    s->st = kl_query_unpack(&kluis__store__claim_record__descriptor, value, &claim);
    more = s->st == KL_OK && s->fn(s->arg, claim);
    kl_pb_wipe_free((ProtobufCMessage *)claim, &kl_pb_allocator);
    return more;
}

enum kl_status kl_core_claims_after(const struct kl_view *view, const char *after, kl_claim_fn fn,
                                    void *arg)
{
    const struct kl_key family = kl_key_family('d');
    const struct kl_key last = kl_key_claim(after);
    const struct kl_key from = kl_key_prefix_end(&last);
    const struct kl_key to = kl_key_prefix_end(&family);
    struct claim_scan s = {fn, arg, KL_OK};
    enum kl_status st =
        view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit_claim, &s);

    return st == KL_OK ? s.st : st;
}

/* ---- the command ---- */

static enum kl_status load_moves(struct kl_txn *txn, Kluis__Store__MovesRecord *out)
{
    Kluis__Store__MovesRecord *stored = NULL;
    enum kl_status st =
        kl_txn_load(txn, moves_key(), &kluis__store__moves_record__descriptor, &stored);

    *out = st == KL_OK ? *stored : (Kluis__Store__MovesRecord)KLUIS__STORE__MOVES_RECORD__INIT;
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_moves_need_group(struct kl_txn *txn, uint32_t group, bool *yes)
{
    Kluis__Store__MovesRecord moves;
    enum kl_status st = load_moves(txn, &moves);

    *yes = false;
    for (size_t i = 0; i < moves.n_moves; i++) {
        const Kluis__Store__MoveRecord *move = moves.moves[i];

        if (move->phase == KL_MOVE_IS(COPYING) || move->phase == KL_MOVE_IS(CANCELLING)) {
            *yes = *yes || move->from_group == group || move->to_group == group;
        }
    }
    return st;
}

/* Loads the claim of the move's vault. Sets *out to NULL if the vault has been purged. */
static enum kl_status load_claim(struct kl_txn *txn, const Kluis__Store__MoveRecord *move,
                                 Kluis__Store__ClaimRecord **out)
{
    enum kl_status st =
        kl_txn_load(txn, kl_key_claim(move->vault), &kluis__store__claim_record__descriptor, out);

    if (st != KL_OK || !kl_pb_eq((*out)->vault_id, move->claim_id)) {
        *out = NULL;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Stores the moves without those ended ones that a newer move of the same vault has replaced, and
 * without the oldest ones beyond the limit. */
static void store_moves(struct kl_txn *txn, Kluis__Store__MovesRecord *moves)
{
    size_t ended = moves->n_moves - kl_moves_running(moves);
    size_t kept = 0;

    for (size_t i = 0; i < moves->n_moves; i++) {
        Kluis__Store__MoveRecord *move = moves->moves[i];

        if (kl_move_has_ended(move) && kl_moves_find(moves, kl_pb_bytes(move->claim_id)) != move) {
            ended--;
        } else {
            moves->moves[kept++] = move;
        }
    }
    moves->n_moves = kept;
    for (; ended > KL_MOVES_ENDED_MAX; ended--) {
        size_t oldest = moves->n_moves;

        for (size_t i = 0; i < moves->n_moves; i++) {
            if (kl_move_has_ended(moves->moves[i]) &&
                (oldest == moves->n_moves ||
                 moves->moves[i]->ended_ms < moves->moves[oldest]->ended_ms)) {
                oldest = i;
            }
        }
        moves->n_moves--;
        for (size_t i = oldest; i < moves->n_moves; i++) {
            moves->moves[i] = moves->moves[i + 1];
        }
    }
    kl_txn_store(txn, moves_key(), &moves->base);
}

static enum kl_status check_start(struct kl_txn *txn, const Kluis__Store__MovesRecord *moves,
                                  const Kluis__Store__MoveRecord *move, struct kl_outcome *out)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    bool takes = false;
    enum kl_status st;

    if (kl_vault_name_check(move->vault, NULL) != KL_OK || !kl_is_id(move->claim_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    if (kl_location_check(move->from_location, NULL) != KL_OK ||
        kl_location_check(move->to_location, NULL) != KL_OK || move->to_group == 0 ||
        move->to_group >= KL_GROUPS_MAX || move->to_group == move->from_group) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "location");
    }
    st = load_claim(txn, move, &claim);
    st = st == KL_OK ? kl_txn_group_takes_vaults(txn, move->to_group, &takes) : st;
    if (st != KL_OK) {
        return st;
    }
    if (claim == NULL) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, "vault");
    }
    if (claim->state != KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED ||
        claim->group != move->from_group || !takes ||
        kl_moves_obstacle(moves, move->vault) != NULL ||
        kl_moves_running(moves) >= KL_MOVES_RUNNING_MAX) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    return KL_OK;
}

static enum kl_status start(struct kl_txn *txn, Kluis__Store__MovesRecord *moves,
                            const Kluis__Store__MoveRecord *asked, struct kl_outcome *out)
{
    Kluis__Store__MoveRecord move = KLUIS__STORE__MOVE_RECORD__INIT;
    Kluis__Store__MoveRecord *list[KL_MOVES_RUNNING_MAX + KL_MOVES_ENDED_MAX + 1];
    Kluis__Store__MovesRecord longer = *moves;
    enum kl_status st = check_start(txn, moves, asked, out);

    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (moves->n_moves >= sizeof list / sizeof list[0]) {
        return KL_CORRUPT;
    }
    /* The time keeps epochs rising even if this group is restored from an older backup. */
    move.epoch = txn->time_ms > moves->last_epoch ? txn->time_ms : moves->last_epoch + 1;
    move.vault = asked->vault;
    move.claim_id = asked->claim_id;
    move.from_group = asked->from_group;
    move.to_group = asked->to_group;
    move.from_location = asked->from_location;
    move.to_location = asked->to_location;
    move.started_ms = txn->time_ms;
    for (size_t i = 0; i < moves->n_moves; i++) {
        list[i] = moves->moves[i];
    }
    list[longer.n_moves++] = &move;
    longer.moves = list;
    longer.last_epoch = move.epoch;
    store_moves(txn, &longer);
    return KL_OK;
}

/* Returns true if a move may go from one phase to another, or stay in it. */
static bool may_follow(Kluis__Store__MoveRecord__Phase from, Kluis__Store__MoveRecord__Phase to)
{
    switch (from) {
    case KL_MOVE_IS(COPYING):
    case KL_MOVE_IS(CANCELLING):
        return to <= KL_MOVE_IS(DISCARDING);
    case KL_MOVE_IS(CLEANING):
        return to == from || to == KL_MOVE_IS(DONE);
    case KL_MOVE_IS(DISCARDING):
        return to == from || to == KL_MOVE_IS(CANCELLED) || to == KL_MOVE_IS(FAILED);
    default:
        return false;
    }
}

/* Points the vault's claim at the target, unless the target has purged the vault meanwhile. */
static enum kl_status follow(struct kl_txn *txn, const Kluis__Store__MoveRecord *move)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    enum kl_status st = load_claim(txn, move, &claim);

    assert(move->phase == KL_MOVE_IS(CLEANING));
    if (claim != NULL) {
        claim->group = move->to_group;
        claim->move_epoch = move->epoch;
        kl_txn_store(txn, kl_key_claim(claim->name), &claim->base);
    }
    return st;
}

static enum kl_status advance(struct kl_txn *txn, Kluis__Store__MoveRecord *move,
                              const Kluis__Store__MoveRecord *to, struct kl_outcome *out)
{
    const bool switches = to->phase == KL_MOVE_IS(CLEANING) && move->phase != to->phase;
    bool gone = false;

    if (kl_text_check(to->detail, KL_MOVE_DETAIL_MAX) != KL_OK) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "detail");
    }
    if (switches && !to->failed && kl_log_level(txn) >= KL_LEVEL_16) {
        /* The target's region was declared lost since the driver heard from it. The claim may
         * follow only once the driver has found that the source has no copy any more. */
        const enum kl_status st = kl_txn_group_is_gone(txn, move->to_group, &gone);

        if (st != KL_OK) {
            return st;
        }
    }
    if (gone || !may_follow(move->phase, to->phase)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    /* A report of progress must not undo a cancellation that arrived before it. */
    if (to->phase != KL_MOVE_IS(COPYING)) {
        move->phase = to->phase;
    }
    if (!move->failed || switches) {
        move->failed = to->failed && !switches;
        move->detail = to->detail;
    }
    move->records = to->records;
    move->comparing = to->comparing;
    move->paused_ms = to->paused_ms;
    move->ended_ms = kl_move_has_ended(move) ? txn->time_ms : 0;
    return switches ? follow(txn, move) : KL_OK;
}

enum kl_status kl_apply_move_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out)
{
    const Kluis__Store__MoveUpdate *op = cmd->move_update;
    Kluis__Store__MoveRecord *move = NULL;
    Kluis__Store__MovesRecord moves;
    enum kl_status st = load_moves(txn, &moves);

    if (st != KL_OK) {
        return st;
    }
    if (op->move == NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "move");
    }
    if (op->action == KLUIS__STORE__MOVE_UPDATE__ACTION__START) {
        return start(txn, &moves, op->move, out);
    }
    for (size_t i = 0; i < moves.n_moves; i++) {
        move = moves.moves[i]->epoch == op->move->epoch ? moves.moves[i] : move;
    }
    if (move == NULL) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (op->action == KLUIS__STORE__MOVE_UPDATE__ACTION__ADVANCE) {
        st = advance(txn, move, op->move, out);
    } else if (move->phase == KL_MOVE_IS(COPYING)) {
        move->phase = KL_MOVE_IS(CANCELLING);
    } else {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (st == KL_OK && out->status == KL_OK) {
        store_moves(txn, &moves);
    }
    return st;
}

/* ---- after a disaster ---- */

enum kl_status kl_moves_lose_group(struct kl_txn *txn, uint32_t group)
{
    Kluis__Store__MovesRecord moves;
    enum kl_status st = load_moves(txn, &moves);

    for (size_t i = 0; st == KL_OK && i < moves.n_moves; i++) {
        Kluis__Store__MoveRecord *move = moves.moves[i];
        Kluis__Store__ClaimRecord *claim = NULL;

        if (move->phase == KL_MOVE_IS(CLEANING) && move->to_group == group) {
            st = load_claim(txn, move, &claim);
        }
        if (claim != NULL) {
            move->phase = KL_MOVE_IS(CANCELLING);
            claim->group = move->from_group;
            kl_txn_store(txn, kl_key_claim(claim->name), &claim->base);
            kl_txn_store(txn, moves_key(), &moves.base);
        }
    }
    return st;
}

static void end_move(struct kl_txn *txn, Kluis__Store__MovesRecord *moves, uint64_t epoch)
{
    static const char why[] = "kluisd recover has interrupted the move; check where the vault is, "
                              "and run kluis vault list-copies";

    for (size_t i = 0; i < moves->n_moves; i++) {
        Kluis__Store__MoveRecord *move = moves->moves[i];

        if (move->epoch == epoch && !kl_move_has_ended(move)) {
            move->phase = KL_MOVE_IS(FAILED);
            move->failed = true;
            move->detail = (char *)(uintptr_t)why; /* the cast is safe: packing only reads it */
            move->ended_ms = txn->time_ms;
            store_moves(txn, moves);
            return;
        }
    }
}

static enum kl_status repair_claim(struct kl_txn *txn, const Kluis__Store__ClaimRepair *op,
                                   Kluis__Store__MovesRecord *moves, struct kl_outcome *out)
{
    Kluis__Store__ClaimRecord fresh = KLUIS__STORE__CLAIM_RECORD__INIT;
    Kluis__Store__ClaimRecord *claim = &fresh;
    bool gone = false;
    enum kl_status st;

    fresh.name = op->vault;
    fresh.vault_id = op->claim_id;
    fresh.state = KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED;
    fresh.claimed_ms = txn->time_ms;
    st = kl_txn_load(txn, kl_key_claim(op->vault), &kluis__store__claim_record__descriptor, &claim);
    st = st == KL_OK || st == KL_NOT_FOUND ? kl_txn_group_is_gone(txn, op->group, &gone) : st;
    if (st != KL_OK) {
        return st;
    }
    if (gone || claim->group != op->seen_group || claim->move_epoch != op->seen_epoch ||
        !kl_pb_eq(claim->vault_id, op->claim_id) || kl_moves_obstacle(moves, op->vault) != NULL) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (claim->state != KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED) {
        kl_txn_del(txn, kl_key_pending(kl_pb_bytes(claim->vault_id)));
    }
    claim->state = KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED;
    claim->vault = NULL;
    claim->group = op->group;
    claim->move_epoch = op->epoch;
    kl_txn_store(txn, kl_key_claim(op->vault), &claim->base);
    if (op->epoch > moves->last_epoch) {
        moves->last_epoch = op->epoch;
        store_moves(txn, moves);
    }
    return KL_OK;
}

static enum kl_status set_history(struct kl_txn *txn, uint64_t history_id)
{
    Kluis__Store__GroupRecord *group = NULL;
    const enum kl_status st =
        kl_txn_load(txn, kl_key_group(), &kluis__store__group_record__descriptor, &group);

    if (st == KL_OK) {
        group->history_id = history_id;
        kl_txn_store(txn, kl_key_group(), &group->base);
    }
    return st;
}

enum kl_status kl_apply_claim_repair(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    const Kluis__Store__ClaimRepair *op = cmd->claim_repair;
    Kluis__Store__MovesRecord moves;
    const enum kl_status st = load_moves(txn, &moves);

    if (st != KL_OK) {
        return st;
    }
    if (op->history_id != 0) {
        return set_history(txn, op->history_id);
    }
    if (op->ends_move != 0) {
        end_move(txn, &moves, op->ends_move);
        return KL_OK;
    }
    if (kl_vault_name_check(op->vault, NULL) != KL_OK || !kl_is_id(op->claim_id)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    if (op->group == 0 || op->group >= KL_GROUPS_MAX) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "group");
    }
    return repair_claim(txn, op, &moves, out);
}
