/*
 * Handles the calls for the copies of vaults that a recovery has left: the Internal methods of the
 * check (server/node/tasks/topology/copies.h), and the operator's calls that list and resolve fenced copies.
 */
#include "server/handlers/moves/moves.h"

#include "server/core/move/move.h"
#include "server/core/moves.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/cluster/disaster.h"
#include "server/moves/copies.h"

#include <stdio.h>

#define ACTION(name) KLUIS__LOG__COPY_STEP__ACTION__##name

enum {
    PAGE_RECORDS = 1024,
    /* The first page also has the table of moves. */
    PAGE_FACTS_MAX = PAGE_RECORDS + KL_GROUP_FENCED_MAX + KL_GROUP_MOVES_MAX + KL_MOVES_RUNNING_MAX,
};

/* ---- Internal/CopyFacts ---- */

static enum kl_status add_fact(void *arg, const struct kl_copy *fact)
{
    struct kl_call *call = arg;
    Kluis__V1__CopyFactsResponse *r = (void *)call->response;
    Kluis__V1__CopyFact *to;

    if (r->n_facts == PAGE_FACTS_MAX) {
        return KL_CORRUPT;
    }
    to = kl_arena_message(call->arena, &kluis__v1__copy_fact__descriptor);
    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    r->facts[r->n_facts++] = to;
    to->kind = fact->kind;
    to->owner = fact->owner;
    to->source = fact->source;
    to->epoch = fact->epoch;
    to->rank = fact->rank;
    to->journal = fact->journal;
    to->created_ms = fact->created_ms;
    to->sweeping = fact->sweeping;
    to->vault = kl_arena_text(call->arena, fact->vault);
    to->claim_id = kl_arena_bytes(call->arena, kl_bytes_of(fact->claim_id, KL_ID_LEN));
    return KL_OK;
}

/* A recovered metadata group may have forgotten that a new group became active and took vaults. */
static enum kl_status add_groups(const struct kl_call *call, Kluis__V1__CopyFactsResponse *r)
{
    const struct kl_node_layout *layout = kl_node_layout(call->node);
    const uint16_t *ids = r->unchecked ? layout->all : layout->groups;
    const size_t n = r->unchecked ? layout->all_n : layout->groups_n;

    r->groups = kl_arena_array(call->arena, n, sizeof *r->groups);
    for (size_t i = 1; r->groups != NULL && i < n; i++) {
        r->groups[r->n_groups++] = ids[i];
    }
    return r->groups == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kl_status kl_plan_internal_copy_facts(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CopyFactsRequest *req = (const void *)call->request;
    const uint16_t group = kl_group_id(call->group);
    Kluis__V1__CopyFactsResponse *r = kl_response(call);
    struct kl_buf next = KL_BUF(KL_KEY_MAX);
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r == NULL ||
        (r->facts = kl_arena_array(call->arena, PAGE_FACTS_MAX, sizeof(void *))) == NULL) {
        return KL_NO_MEMORY;
    }
    r->unchecked = atomic_load(&call->node->unchecked[group]);
    st = kl_call_level(call, &r->level);
    st = st == KL_NOT_FOUND ? KL_OK : st;
    st = st == KL_OK && group == 0 ? add_groups(call, r) : st;
    st = st == KL_OK ? kl_copies_list(&call->read->view, group, kl_pb_view(req->after),
                                      PAGE_RECORDS, add_fact, call, &next)
                     : st;
    r->next = kl_arena_take(call->arena, &next);
    return st;
}

/* ---- Internal/CopyStep ---- */

static enum kl_status stepped(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    Kluis__V1__CopyStepResponse *r = status == KL_OK ? kl_response(call) : NULL;

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return status == KL_OK ? KL_NO_MEMORY : status;
    }
    r->result = kl_arena_bytes(call->arena, packed);
    return KL_OK;
}

static bool is_repair(const Kluis__Log__Command *c, uint16_t group)
{
    if (c->op_case == KLUIS__LOG__COMMAND__OP_MOVE_STEP) {
        return group != 0 && (c->move_step->action == KL_MOVE_ACTION(CANCEL) ||
                              c->move_step->action == KL_MOVE_ACTION(SWEEP));
    }
    return c->op_case ==
           (group == 0 ? KLUIS__LOG__COMMAND__OP_CLAIM_REPAIR : KLUIS__LOG__COMMAND__OP_COPY_STEP);
}

enum kl_status kl_plan_internal_copy_step(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CopyStepRequest *req = (const void *)call->request;
    Kluis__Log__Command *command =
        kluis__log__command__unpack(&call->arena->allocator, req->command.len, req->command.data);
    enum kl_status st;

    if (command == NULL || !is_repair(command, kl_group_id(call->group))) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "command",
                             "the field must hold a packed command that repairs this group");
    }
    st = kl_command_add_copy(call, req->audit, command);
    return st == KL_OK ? kl_plan_propose(call, command, true, stepped, plan) : st;
}

/* ---- Moves/ListCopies ---- */

static void describe_copy(const struct kl_call *call, const Kluis__Log__MoveState *state,
                          Kluis__V1__FencedCopy *copy)
{
    const bool complete = kl_move_is_complete(state);

    copy->group = kl_group_id(call->group);
    copy->copied_ms = complete ? state->time_ms : 0;
    copy->vault = kl_arena_text(call->arena, state->vault);
    copy->location = kl_arena_text(call->arena, kl_call_placement(call).home);
    copy->content = kl_arena_text(call->arena, state->missing ? "missing"
                                               : complete     ? "complete"
                                                              : "partial");
}

enum kl_status kl_plan_move_list_copies(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__MoveListCopiesResponse *r = kl_response(call);
    Kluis__Log__MoveTable *table = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_move_table(&call->read->view, &table);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_arena_adopt(call->arena, table) : st;
    if (st != KL_OK) {
        return st;
    }
    r->copies = kl_arena_messages(call->arena, &kluis__v1__fenced_copy__descriptor, table->n_moves);
    for (size_t i = 0; r->copies != NULL && i < table->n_moves; i++) {
        if (table->moves[i]->fenced) {
            describe_copy(call, table->moves[i], r->copies[r->n_copies++]);
        }
    }
    return KL_OK;
}

/*
 * ---- Moves/Resolve ----
 *
 * Keeping a copy takes four steps. The copy gets a new epoch. The group that the claim names gets it
 * too, which proves that this group does not serve the vault and stops an earlier attempt to keep
 * its copy. The claim is pointed at the copy, and only then is the copy published. An interrupted
 * call can be repeated.
 *
 * A complete copy of a vault that still has its claim is discarded only while a group serves that
 * vault. The copy could otherwise be the last one, and discarding it would bypass purge protection.
 * For the same reason, the claim is not released while another group has a complete copy.
 * An OUTRANK with the epoch 0 changes nothing, and tells what a group has.
 */

struct resolution {
    uint8_t claim_id[KL_ID_LEN];
    uint16_t claimed; /* The group in the vault's claim, or 0 if it has none. */
    uint64_t claimed_epoch;
    uint64_t epoch;
    uint16_t asked; /* The group that was last asked for its copy. */
};

static enum kl_status send_step(struct kl_call *call, uint16_t group,
                                Kluis__Log__CopyStep__Action action, kl_then_fn then,
                                struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    struct resolution *s = call->state;
    Kluis__V1__CopyStepRequest request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__CopyStep step = KLUIS__LOG__COPY_STEP__INIT;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;

    step.action = action;
    step.vault = req->vault;
    step.epoch = s->epoch;
    step.group = group;
    if (action == ACTION(KEEP) || s->claimed == group) {
        step.claim_id = (ProtobufCBinaryData){KL_ID_LEN, s->claim_id};
    }
    if (action == ACTION(DISCARD)) { /* A retry of the client's call then gets the same result. */
        command.request_id = (ProtobufCBinaryData){KL_ID_LEN, call->request_id};
        command.expires_ms = call->expires_ms;
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_COPY_STEP;
    command.copy_step = &step;
    st = kl_copy_step_request(group, &command, &packed, &request);
    st = st == KL_OK ? kl_plan_remote(KL_COPY_STEP_METHOD, group, &request.base, then, plan) : st;
    kl_buf_wipe(&packed);
    return st;
}

/* Returns the status of a step, and on KL_OK its result. */
static enum kl_status open_step(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                Kluis__Log__CommandResult **out)
{
    Kluis__V1__CopyStepResponse *r = NULL;
    const enum kl_status st =
        status == KL_OK
            ? kl_arena_unpack(call->arena, &kluis__v1__copy_step_response__descriptor, packed, &r)
            : status;

    return st == KL_OK ? kl_result_open(call, KL_OK, kl_pb_view(r->result), out) : st;
}

static enum kl_status step_status(struct kl_call *call, enum kl_status status,
                                  struct kl_bytes packed)
{
    Kluis__Log__CommandResult *result = NULL;

    return open_step(call, status, packed, &result);
}

static enum kl_status no_such_copy(struct kl_call *call)
{
    return kl_call_field(
        call, KL_NOT_FOUND, "vault",
        "the group has no fenced copy of a vault with this name; run kluis vault list-copies");
}

static enum kl_status resolved(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    const enum kl_status st = step_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? no_such_copy(call) : st;
    }
    (void)snprintf(call->note, sizeof call->note,
                   "resolved a fenced copy of a vault vault=%s group=%u action=%s", req->vault,
                   req->group, req->action);
    return kl_answer_ok(call, plan);
}

static enum kl_status claim_pointed(struct kl_call *call, enum kl_status status,
                                    struct kl_bytes packed, struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    const enum kl_status st = kl_result_status(call, status, packed);

    if (st == KL_CHANGED) {
        return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                             "the vault is being moved, or its name has changed hands; run kluis "
                             "vault list-moves, and try again");
    }
    return st == KL_OK ? send_step(call, (uint16_t)req->group, ACTION(KEEP), resolved, plan) : st;
}

static enum kl_status point_claim(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    struct resolution *s = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__ClaimRepair repair = KLUIS__STORE__CLAIM_REPAIR__INIT;
    enum kl_status st;

    repair.vault = req->vault;
    repair.claim_id = (ProtobufCBinaryData){KL_ID_LEN, s->claim_id};
    repair.seen_group = s->claimed;
    repair.seen_epoch = s->claimed_epoch;
    repair.group = req->group;
    repair.epoch = s->epoch;
    command.op_case = KLUIS__LOG__COMMAND__OP_CLAIM_REPAIR;
    command.claim_repair = &repair;
    st = kl_plan_propose(call, &command, true, claim_pointed, plan);
    plan->copy = KL_COPY_CHANGE;
    return st;
}

static enum kl_status rival_outranked(struct kl_call *call, enum kl_status status,
                                      struct kl_bytes packed, struct kl_plan *plan)
{
    const struct resolution *s = call->state;
    const enum kl_status st = step_status(call, status, packed);
    char why[sizeof call->explanation];

    if (st == KL_ALREADY_EXISTS) {
        (void)snprintf(why, sizeof why,
                       "group %u serves the vault, so this copy is outdated and can only be "
                       "discarded",
                       (unsigned)s->claimed);
        return kl_call_field(call, KL_NOT_ALLOWED, "action", why);
    }
    return st == KL_OK ? point_claim(call, plan) : st;
}

/* Checks that the fenced copy can be kept, and takes its id. `copy` is NULL if there is none. */
static enum kl_status take_copy(struct kl_call *call, const Kluis__Log__MoveState *copy)
{
    struct resolution *s = call->state;

    if (copy == NULL || copy->claim_id.len != KL_ID_LEN) {
        return no_such_copy(call);
    }
    if (!kl_move_is_complete(copy)) {
        return kl_call_field(call, KL_NOT_ALLOWED, "action",
                             "the group does not have the whole vault, so its copy can only be "
                             "discarded");
    }
    if (s->claimed != 0 && memcmp(copy->claim_id.data, s->claim_id, KL_ID_LEN) != 0) {
        return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                             "another vault has taken this name, so the copy cannot be kept");
    }
    memcpy(s->claim_id, copy->claim_id.data, KL_ID_LEN);
    s->epoch = copy->epoch;
    return KL_OK;
}

static enum kl_status copy_outranked(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes packed, struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    const struct resolution *s = call->state;
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = open_step(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_ALREADY_EXISTS) { /* The group serves the vault, perhaps after an earlier call. */
        return s->claimed != req->group ? no_such_copy(call) : kl_answer_ok(call, plan);
    }
    st = st == KL_OK ? take_copy(call, result->move) : st;
    if (st != KL_OK) {
        return st;
    }
    return s->claimed != 0 && s->claimed != req->group && kl_node_has_group(call->node, s->claimed)
               ? send_step(call, s->claimed, ACTION(OUTRANK), rival_outranked, plan)
               : point_claim(call, plan);
}

static enum kl_status discard_copy(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    const enum kl_status st =
        send_step(call, (uint16_t)req->group, ACTION(DISCARD), resolved, plan);

    plan->copy = KL_COPY_CHANGE;
    return st;
}

static enum kl_status examine(struct kl_call *call, uint16_t group, kl_then_fn then,
                              struct kl_plan *plan)
{
    struct resolution *s = call->state;

    s->asked = group;
    return send_step(call, group, ACTION(OUTRANK), then, plan);
}

/* What a group has of the vault that the name's claim belongs to. */
enum holding {
    HOLDS_NOTHING, /* It has no fenced copy, or only one of another vault with this name. */
    HOLDS_PART,    /* Its fenced copy is partial or missing. */
    HOLDS_WHOLE,   /* Its fenced copy is complete. */
    SERVES,        /* It serves a vault with this name. */
};

/* Reads the answer to examine(). */
static enum kl_status read_holding(struct kl_call *call, enum kl_status status,
                                   struct kl_bytes packed, enum holding *out)
{
    const struct resolution *s = call->state;
    Kluis__Log__CommandResult *result = NULL;
    const enum kl_status st = open_step(call, status, packed, &result);
    const Kluis__Log__MoveState *copy = st == KL_OK ? result->move : NULL;
    char why[sizeof call->explanation];

    *out = st == KL_ALREADY_EXISTS ? SERVES : HOLDS_NOTHING;
    if (copy != NULL && s->claimed != 0 &&
        kl_bytes_eq(kl_pb_view(copy->claim_id), kl_bytes_of(s->claim_id, KL_ID_LEN))) {
        *out = kl_move_is_complete(copy) ? HOLDS_WHOLE : HOLDS_PART;
    }
    if (st == KL_OK || st == KL_ALREADY_EXISTS) {
        return KL_OK;
    }
    (void)snprintf(why, sizeof why,
                   "group %u must first say what it has of the vault, and did not answer; run "
                   "kluis cluster status",
                   (unsigned)s->asked);
    return kl_call_field(call, st, "group", why);
}

static enum kl_status refuse_last_copy(struct kl_call *call, uint32_t group)
{
    char why[sizeof call->explanation];

    (void)snprintf(why, sizeof why,
                   "no group serves the vault, so the complete copy in group %u may be its last; "
                   "keep one copy first, and delete the vault afterwards if it is not needed",
                   (unsigned)group);
    return kl_call_field(call, KL_NOT_ALLOWED, "action", why);
}

static enum kl_status owner_examined(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes packed, struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    enum holding holding;
    const enum kl_status st = read_holding(call, status, packed, &holding);

    return st != KL_OK         ? st
           : holding == SERVES ? discard_copy(call, plan)
                               : refuse_last_copy(call, req->group);
}

/* Asks one group after another for a complete copy, before the claim is released. */
static enum kl_status other_examined(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes packed, struct kl_plan *plan)
{
    const struct resolution *s = call->state;
    const uint16_t next = kl_node_group_after(call->node, s->asked);
    enum holding holding;
    const enum kl_status st = read_holding(call, status, packed, &holding);

    if (st != KL_OK || holding == HOLDS_WHOLE) {
        return st != KL_OK ? st : refuse_last_copy(call, s->asked);
    }
    return next == 0 ? discard_copy(call, plan) : examine(call, next, other_examined, plan);
}

static enum kl_status copy_examined(struct kl_call *call, enum kl_status status,
                                    struct kl_bytes packed, struct kl_plan *plan)
{
    const struct resolution *s = call->state;
    const bool is_owner = s->claimed == s->asked;
    enum holding holding;
    const enum kl_status st = read_holding(call, status, packed, &holding);

    if (st != KL_OK) {
        return st;
    }
    if (holding == HOLDS_WHOLE) {
        return !is_owner && kl_node_has_group(call->node, s->claimed)
                   ? examine(call, s->claimed, owner_examined, plan)
                   : refuse_last_copy(call, s->asked);
    }
    return holding == HOLDS_PART && is_owner
               ? examine(call, kl_node_group_after(call->node, 0), other_examined, plan)
               : discard_copy(call, plan);
}

/* Reads the vault's claim into a new call->state. For a copy that is to be kept, it also chooses an
 * epoch above all earlier ones. */
static enum kl_status read_claim(struct kl_call *call, const char *vault, bool keep)
{
    Kluis__Store__MovesRecord *moves = NULL;
    Kluis__Store__ClaimRecord *claim = NULL;
    struct resolution *s = call->state = kl_arena_alloc(call->arena, sizeof *s);
    enum kl_status st = s == NULL ? KL_NO_MEMORY : kl_core_moves(&call->read->view, &moves);

    st = st == KL_OK ? kl_arena_adopt(call->arena, moves) : st;
    if (st != KL_OK) {
        return st;
    }
    if (keep) {
        s->epoch = call->time_ms > moves->last_epoch ? call->time_ms : moves->last_epoch + 1;
    }
    st = kl_core_claim(&call->read->view, call->arena, vault, &claim);
    if (st == KL_OK && claim->vault_id.len == KL_ID_LEN) {
        memcpy(s->claim_id, claim->vault_id.data, KL_ID_LEN);
        s->claimed = (uint16_t)claim->group;
        s->claimed_epoch = claim->move_epoch;
    }
    return st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_plan_move_resolve(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveResolveRequest *req = (const void *)call->request;
    const bool keep = strcmp(req->action, "keep") == 0;
    const char *why = NULL;
    enum kl_status st = kl_vault_name_check(req->vault, &why);

    if (st != KL_OK) {
        return kl_call_field(call, st, "vault", why);
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s", req->vault);
    if (!keep && strcmp(req->action, "discard") != 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "action",
                             "the action must be keep or discard");
    }
    if (req->group == 0 || !kl_node_has_group(call->node, req->group)) {
        return kl_call_field(call, KL_NOT_FOUND, "group",
                             "the cluster has no vault group with this number");
    }
    st = kl_call_check_proof(call, req->proof);
    st = st == KL_OK ? read_claim(call, req->vault, keep) : st;
    return st != KL_OK
               ? st
               : examine(call, (uint16_t)req->group, keep ? copy_outranked : copy_examined, plan);
}
