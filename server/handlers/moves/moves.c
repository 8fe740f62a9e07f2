/*
 * Handles the service Moves. A call for one vault is authorized in the vault's group, like any
 * other, and then asks the metadata group, which records the moves (Internal/MoveControl).
 * Start has three steps: the metadata group chooses the target, the source and the target check
 * that the vault can move, and the metadata group records the move. The driver does the rest.
 */
#include "server/handlers/moves/moves.h"

#include "server/moves/driver.h"
#include "server/moves/plan.h"

#include <stdarg.h>
#include <stdio.h>

#define CONTROL_METHOD KL_RPC(Internal, MoveControl)
#define ACTION(name)   KLUIS__V1__MOVE_CONTROL_REQUEST__ACTION__##name

enum kl_status kl_move_refuse(struct kl_call *call, enum kl_status status, const char *field,
                              const char *format, ...)
{
    Kluis__V1__MoveRefusal *refusal =
        kl_arena_message(call->arena, &kluis__v1__move_refusal__descriptor);
    char why[KL_MOVE_DETAIL_MAX + 1];
    va_list args;

    if (refusal == NULL) {
        return KL_NO_MEMORY;
    }
    va_start(args, format);
    (void)vsnprintf(why, sizeof why, format, args);
    va_end(args);
    refusal->status = status;
    refusal->field = kl_arena_text(call->arena, field);
    refusal->why = kl_arena_text(call->arena, why);
    return kl_respond(call, "refusal", refusal);
}

static enum kl_status refused(struct kl_call *call, const Kluis__V1__MoveRefusal *refusal)
{
    return refusal == NULL
               ? KL_OK
               : kl_call_field(call, kl_status_info((enum kl_status)refusal->status)->status,
                               refusal->field, refusal->why);
}

/* ---- in the vault's group ---- */

/* The state of a client's call. */
struct move_call {
    Kluis__Store__VaultRecord *vault;
    uint32_t target;
};

static enum kl_status ask(struct kl_call *call, Kluis__V1__MoveControlRequest__Action action,
                          kl_then_fn then, struct kl_plan *plan)
{
    struct move_call *state = call->state;
    Kluis__V1__MoveControlRequest request = KLUIS__V1__MOVE_CONTROL_REQUEST__INIT;
    enum kl_status st;

    request.action = action;
    request.vault = state->vault->name;
    request.claim_id = kl_pb_data(kl_vault_claim_id(state->vault));
    if (kl_method_writes(call->route->method)) {
        request.request_id = (ProtobufCBinaryData){KL_ID_LEN, call->request_id};
        request.expires_ms = call->expires_ms;
    }
    if (action == ACTION(PLAN) || action == ACTION(START)) {
        const Kluis__V1__MoveStartRequest *req = (const void *)call->request;

        request.location = req->location;
        request.group = action == ACTION(PLAN) ? req->group : state->target;
    }
    st = kl_plan_remote(CONTROL_METHOD, 0, &request.base, then, plan);
    if (action == ACTION(START) || action == ACTION(CANCEL)) {
        plan->copy = KL_COPY_CHANGE;
    }
    return st;
}

static enum kl_status ask_first(struct kl_call *call, const char *name,
                                Kluis__V1__MoveControlRequest__Action action, kl_then_fn then,
                                struct kl_plan *plan)
{
    struct move_call *state = kl_arena_alloc(call->arena, sizeof *state);
    enum kl_status st =
        state == NULL ? KL_NO_MEMORY : kl_read_vault(call, name, KL_WANT_ANY, &state->vault);

    call->state = state;
    st = st == KL_OK && kl_vault_claim_id(state->vault).len != KL_ID_LEN ? KL_CORRUPT : st;
    return st == KL_OK ? ask(call, action, then, plan) : st;
}

/* Takes the move out of the metadata group's answer, or returns its refusal. */
static enum kl_status take_move(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                Kluis__V1__VaultMove **out)
{
    Kluis__V1__MoveControlResponse *r = NULL;
    enum kl_status st =
        status == KL_OK ? kl_arena_unpack(call->arena,
                                          &kluis__v1__move_control_response__descriptor, packed, &r)
                        : status;

    st = st == KL_OK ? refused(call, r->refusal) : st;
    if (st != KL_OK) {
        return st;
    }
    *out = r->move;
    return r->move == NULL ? KL_PROTOCOL : KL_OK;
}

static enum kl_status answer(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    Kluis__V1__VaultMove *move = NULL;
    enum kl_status st = take_move(call, status, packed, &move);

    plan->step = KL_STEP_REPLY;
    return st == KL_OK ? kl_respond(call, "move", move) : st;
}

static enum kl_status after_check(struct kl_call *call, enum kl_status status,
                                  struct kl_bytes packed, struct kl_plan *plan)
{
    const struct move_call *state = call->state;
    Kluis__V1__MoveCheckResponse *r = NULL;
    char why[sizeof call->explanation];

    if (status == KL_UNAVAILABLE || status == KL_SEALED) {
        (void)snprintf(why, sizeof why,
                       "the target group %u has no leader that can serve vaults; run kluis "
                       "cluster status",
                       state->target);
        return kl_call_field(call, KL_UNAVAILABLE, "location", why);
    }
    if (status != KL_OK) {
        return status;
    }
    status = kl_arena_unpack(call->arena, &kluis__v1__move_check_response__descriptor, packed, &r);
    status = status == KL_OK ? refused(call, r->refusal) : status;
    return status == KL_OK ? ask(call, ACTION(START), answer, plan) : status;
}

static enum kl_status after_plan(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    struct move_call *state = call->state;
    Kluis__V1__MoveCheckRequest check = KLUIS__V1__MOVE_CHECK_REQUEST__INIT;
    Kluis__V1__VaultMove *move = NULL;
    enum kl_status st = take_move(call, status, packed, &move);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    if (move->epoch != 0) { /* An earlier copy of this request has started the move. */
        return kl_respond(call, "move", move);
    }
    check.group = move->from_group;
    check.vault = state->vault->name;
    check.target = state->target = move->to_group;
    return kl_plan_remote(KL_MOVE_CHECK_METHOD, (uint16_t)check.group, &check.base, after_check,
                          plan);
}

enum kl_status kl_plan_move_start(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveStartRequest *req = (const void *)call->request;

    return ask_first(call, req->vault, ACTION(PLAN), after_plan, plan);
}

enum kl_status kl_plan_move_cancel(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveCancelRequest *req = (const void *)call->request;

    return ask_first(call, req->vault, ACTION(CANCEL), answer, plan);
}

enum kl_status kl_plan_move_show(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveShowRequest *req = (const void *)call->request;

    return ask_first(call, req->vault, ACTION(SHOW), answer, plan);
}

/* ---- in the metadata group ---- */

static const char *phase_name(const Kluis__Store__MoveRecord *move)
{
    switch (move->phase) {
    case KL_MOVE_IS(COPYING):
        return move->comparing ? "comparing" : "copying";
    case KL_MOVE_IS(CLEANING):
        return "cleaning";
    case KL_MOVE_IS(DONE):
        return "done";
    case KL_MOVE_IS(CANCELLED):
        return "cancelled";
    case KL_MOVE_IS(FAILED):
        return "failed";
    default:
        return "cancelling";
    }
}

static enum kl_status move_message(struct kl_call *call, const Kluis__Store__MoveRecord *move,
                                   Kluis__V1__VaultMove **out)
{
    Kluis__V1__VaultMove *m = kl_arena_message(call->arena, &kluis__v1__vault_move__descriptor);

    if (m == NULL) {
        return KL_NO_MEMORY;
    }
    m->vault = kl_arena_text(call->arena, move->vault);
    m->epoch = move->epoch;
    m->from_group = move->from_group;
    m->to_group = move->to_group;
    m->started_ms = move->started_ms;
    m->ended_ms = move->ended_ms;
    m->records = move->records;
    m->paused_ms = move->paused_ms;
    m->from_location = kl_arena_text(call->arena, move->from_location);
    m->to_location = kl_arena_text(call->arena, move->to_location);
    m->phase = kl_arena_text(call->arena, phase_name(move));
    m->detail = kl_arena_text(call->arena, move->detail);
    *out = m;
    return KL_OK;
}

enum kl_status kl_plan_move_list(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__MoveListResponse *r = kl_response(call);
    Kluis__Store__MovesRecord *moves = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_core_moves(&call->read->view, &moves);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_arena_adopt(call->arena, moves) : st;
    if (st != KL_OK) {
        return st;
    }
    r->moves = kl_arena_array(call->arena, moves->n_moves, sizeof(Kluis__V1__VaultMove *));
    st = r->moves == NULL ? KL_NO_MEMORY : KL_OK;
    for (size_t i = 0; st == KL_OK && i < moves->n_moves; i++) {
        st = move_message(call, moves->moves[i], &r->moves[i]);
        r->n_moves += r->moves[i] != NULL;
    }
    return st;
}

static enum kl_status show(struct kl_call *call, const Kluis__Store__MoveRecord *move)
{
    Kluis__V1__MoveControlResponse *r = kl_response(call);

    return r == NULL ? KL_NO_MEMORY : move_message(call, move, &r->move);
}

/* Runs the handler again, which then sees the command's effect or the reason for its refusal. */
static enum kl_status updated(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_AGAIN;
    return st == KL_CHANGED ? KL_OK : st;
}

/* Returns true if a serving node of the region is connected. */
static bool region_is_up(const struct kl_node_view *node, const char *region)
{
    for (size_t i = 0; i < node->nodes_n; i++) {
        const struct kl_node_info *n = &node->nodes[i];

        if (!n->witness && (n->marks & KL_NODE_REMOVED) == 0 && n->region != NULL &&
            strcmp(n->region, region) == 0 &&
            (n->node_id == node->node_id || node->connected(node->ctx, n->node_id))) {
            return true;
        }
    }
    return false;
}

/* Proposes a command under the client's request id, so that a late copy has no effect. */
static enum kl_status propose(struct kl_call *call, struct kl_move_command *c, struct kl_plan *plan)
{
    const Kluis__V1__MoveControlRequest *req = (const void *)call->request;
    const enum kl_status st = kl_command_add_copy(call, req->audit, &c->command);

    c->command.request_id = req->request_id;
    c->command.expires_ms = req->expires_ms;
    return st == KL_OK ? kl_plan_propose(call, &c->command, true, updated, plan) : st;
}

static enum kl_status start(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveControlRequest *req = (const void *)call->request;
    const struct kl_move_wish wish = {req->vault, req->location, req->group};
    struct kl_move_command c;
    enum kl_status st = kl_move_plan_start(&call->read->view, &wish, &c);

    if (st != KL_OK) {
        return c.field != NULL ? kl_move_refuse(call, st, c.field, "%s", c.why) : st;
    }
    if (!kl_bytes_eq(kl_pb_view(c.move.claim_id), kl_pb_view(req->claim_id))) {
        return kl_move_refuse(call, KL_VAULT_NOT_FOUND, "vault", "the vault was purged");
    }
    if (!region_is_up(call->node, c.to)) {
        return kl_move_refuse(call, KL_NOT_ALLOWED, "location",
                              "region %s has no running node; run kluis cluster status", c.to);
    }
    return req->action == ACTION(PLAN) ? show(call, &c.move) : propose(call, &c, plan);
}

static enum kl_status cancel(struct kl_call *call, const Kluis__Store__MoveRecord *move,
                             struct kl_plan *plan)
{
    struct kl_move_command c;

    if (move == NULL || kl_move_has_ended(move)) {
        return kl_move_refuse(call, KL_NOT_ALLOWED, "vault",
                              "the vault is not being moved; run kluis vault move-status");
    }
    if (move->phase == KL_MOVE_IS(CLEANING)) {
        return kl_move_refuse(call, KL_NOT_ALLOWED, "vault",
                              "the vault has already switched to region %s; start another move "
                              "to bring it back",
                              move->to_location);
    }
    if (move->phase != KL_MOVE_IS(COPYING)) {
        return show(call, move);
    }
    kl_move_command_init(&c, KLUIS__STORE__MOVE_UPDATE__ACTION__CANCEL, move->epoch);
    return propose(call, &c, plan);
}

/* Sets *yes if a command with the client's request id has succeeded. */
static enum kl_status was_applied(struct kl_call *call, ProtobufCBinaryData request_id, bool *yes)
{
    Kluis__Store__RequestRecord *record = NULL;
    enum kl_status st =
        request_id.len != KL_ID_LEN
            ? KL_NOT_FOUND
            : kl_core_request(&call->read->view, call->arena, kl_pb_view(request_id), &record);

    *yes = st == KL_OK && kl_result_status(call, KL_OK, kl_pb_view(record->result)) == KL_OK;
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_plan_internal_move_control(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveControlRequest *req = (const void *)call->request;
    const Kluis__Store__MoveRecord *move;
    Kluis__Store__MovesRecord *moves = NULL;
    const char *why = NULL;
    bool repeated = false;
    enum kl_status st = kl_vault_name_check(req->vault, &why);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return kl_call_field(call, st, "vault", why);
    }
    st = was_applied(call, req->request_id, &repeated);
    st = st == KL_OK ? kl_core_moves(&call->read->view, &moves) : st;
    st = st == KL_OK ? kl_arena_adopt(call->arena, moves) : st;
    if (st != KL_OK) {
        return st;
    }
    move = kl_moves_find(moves, kl_pb_view(req->claim_id));
    if (req->action == ACTION(SHOW) || repeated) {
        return move != NULL ? show(call, move)
                            : kl_move_refuse(call, KL_NOT_FOUND, "vault",
                                             "the vault is not being moved, and is not among the "
                                             "last %d that were",
                                             KL_MOVES_ENDED_MAX);
    }
    return req->action == ACTION(CANCEL) ? cancel(call, move, plan) : start(call, plan);
}
