/*
 * Answers the calls between leaders, in place of the handlers of the Internal methods. The steps of
 * a move are planned by the real code in server/moves/step.c.
 */
#include "tests/sim/regions.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/core/move/move.h"
#include "server/moves/driver.h"
#include "server/moves/step.h"

#include <assert.h>
#include <string.h>

static const struct kl_bytes nothing = {NULL, 0};

/* A call that waits for a proposal, or for a call to another leader. */
struct served {
    struct kl_proposal proposal; /* first */
    struct sim_replica *replica;
    struct sim_caller caller;
    bool step; /* True for a step of a move. */
};

static void end(struct served *s, enum kl_status status, struct kl_bytes reply)
{
    sim_answer(s->replica->node, s->caller, status, reply);
    kl_free(s);
}

static void carry_out(struct served *s, enum kl_status st, struct kl_move_step_plan *plan);

static void resume(struct served *s, enum kl_move_step_next done, enum kl_status st,
                   struct kl_bytes result)
{
    struct kl_move_step_plan plan = {.bytes = KL_BUF(0)};

    carry_out(s, st == KL_OK ? kl_move_step_continue(done, result, &plan) : st, &plan);
}

static void proposed(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes result)
{
    struct served *s = (struct served *)p;

    if (status == KL_OK) {
        sim_watch_acked(s->replica->node->w, s->replica, index);
    }
    if (s->step) {
        resume(s, KL_MOVE_STEP_PROPOSE, status, result);
    } else {
        end(s, status, nothing);
    }
}

static void called(void *arg, enum kl_status status, struct kl_bytes reply)
{
    resume(arg, KL_MOVE_STEP_CALL, status, reply);
}

static void propose(struct served *s, struct kl_bytes command)
{
    enum kl_status st = KL_UNAVAILABLE;

    s->proposal = (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX), .done = proposed};
    if (sim_replica_serves(s->replica)) {
        st = kl_buf_put(&s->proposal.command, command.ptr, command.len);
        st = st == KL_OK ? kl_group_propose(s->replica->group, &s->proposal) : st;
    }
    if (st != KL_OK) {
        kl_buf_wipe(&s->proposal.command);
        end(s, st, nothing);
    }
}

/* ---- moves ---- */

static void drop_records(Kluis__Log__MoveBatch *batch, enum sim_sabotage sabotage)
{
    for (size_t i = batch->n_records; i-- > 0;) {
        Kluis__Log__MoveBatch__Record *record = batch->records[i];

        if (sabotage == SIM_SABOTAGE_NO_IDS ? record->key.data[0] == 'q' : record->removed) {
            kl_pb_wipe_free(&record->base, &kl_pb_allocator);
            batch->n_records--;
            for (size_t k = i; k < batch->n_records; k++) {
                batch->records[k] = batch->records[k + 1];
            }
        }
    }
}

/* Turns a packed step into a wrong one, if the run has such a sabotage. */
static void sabotage_step(struct sim_world *w, struct kl_buf *packed)
{
    const enum sim_sabotage sabotage = w->options.sabotage;
    Kluis__Log__Command *command;
    Kluis__Log__MoveStep *step;

    if (sabotage != SIM_SABOTAGE_NO_IDS && sabotage != SIM_SABOTAGE_BAD_COPY) {
        return;
    }
    command = kluis__log__command__unpack(&kl_pb_allocator, packed->len, packed->ptr);
    step = command->move_step;
    if (step->batch != NULL) {
        drop_records(step->batch, sabotage);
    }
    (void)!kl_move_pack(&command->base, packed);
    kl_pb_wipe_free(&command->base, &kl_pb_allocator);
}

/* Activates a complete copy although the source has not switched. */
static void sabotage_target(struct sim_replica *r, const struct kl_view *view)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;
    Kluis__Log__MoveTable *table = NULL;

    if (r->node->w->options.sabotage != SIM_SABOTAGE_TWO_HOMES ||
        kl_move_table(view, &table) != KL_OK) {
        return;
    }
    for (size_t i = 0; i < table->n_moves; i++) {
        const Kluis__Log__MoveState *state = table->moves[i];

        if (state->phase == KL_MOVE_PHASE(STAGING) && state->cursor != NULL) {
            step.action = KL_MOVE_ACTION(ACTIVATE);
            step.vault = state->vault;
            step.epoch = state->epoch;
            step.journal = state->cursor->journal;
            step.switch_index = step.switch_ms = 1;
            command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
            command.move_step = &step;
            sim_propose(r, &command);
        }
    }
    kl_pb_wipe_free(&table->base, &kl_pb_allocator);
}

static void carry_out(struct served *s, enum kl_status st, struct kl_move_step_plan *plan)
{
    if (st != KL_OK) {
        end(s, st, nothing);
    } else if (plan->next == KL_MOVE_STEP_REPLY) {
        end(s, KL_OK, kl_buf_bytes(&plan->bytes));
    } else if (plan->next == KL_MOVE_STEP_PROPOSE) {
        sabotage_step(s->replica->node->w, &plan->bytes);
        propose(s, kl_buf_bytes(&plan->bytes));
    } else {
        st = sim_call(s->replica->node, plan->group, KL_MOVE_STEP_METHOD,
                      kl_buf_bytes(&plan->bytes), called, s);
        if (st != KL_OK) {
            end(s, st, nothing);
        }
    }
    kl_buf_wipe(&plan->bytes);
}

/* A step needs no lease, so a deposed leader also answers from its old state. */
static void serve_step(struct served *s, struct kl_bytes packed)
{
    struct kl_group *group = s->replica->group;
    Kluis__V1__MoveStepRequest *request =
        kluis__v1__move_step_request__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    struct kl_move_step_plan plan = {.bytes = KL_BUF(0)};
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st == KL_OK) {
        sabotage_target(s->replica, &read.view);
        st = kl_move_step_begin(request, &read.view, &plan);
        kl_group_read_local_end(group, &read);
    }
    kl_pb_wipe_free(&request->base, &kl_pb_allocator);
    s->step = true;
    carry_out(s, st, &plan);
}

/* ---- the other methods ---- */

static void serve_release(struct served *s, struct kl_bytes packed)
{
    Kluis__V1__ReleaseVaultRequest *request =
        kluis__v1__release_vault_request__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultRelease op = KLUIS__LOG__VAULT_RELEASE__INIT;
    struct kl_buf bytes = KL_BUF(KL_COMMAND_MAX);

    op.name = request->name;
    op.vault_id = request->vault_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RELEASE;
    command.vault_release = &op;
    (void)!kl_move_pack(&command.base, &bytes);
    propose(s, kl_buf_bytes(&bytes));
    kl_buf_wipe(&bytes);
    kl_pb_wipe_free(&request->base, &kl_pb_allocator);
}

static void serve_state(struct served *s)
{
    struct kl_group *group = s->replica->group;
    Kluis__V1__GroupStateResponse state = KLUIS__V1__GROUP_STATE_RESPONSE__INIT;
    uint64_t voters[KL_NODES_MAX];
    uint64_t others[KL_NODES_MAX];
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    struct kl_group_status status;
    struct kl_read read;
    enum kl_status st = kl_group_read_begin(group, &read);

    if (st != KL_OK) {
        end(s, st, nothing);
        return;
    }
    kl_group_status(group, &status);
    state.voters = voters;
    state.others = others;
    for (size_t i = 0; i < status.members_n; i++) {
        if (status.members[i].role == RAFT_VOTER) {
            voters[state.n_voters++] = status.members[i].node_id;
        } else {
            others[state.n_others++] = status.members[i].node_id;
        }
    }
    state.committed = status.members_committed;
    state.term = status.term;
    state.commit_index = status.commit_index;
    (void)!kl_core_level(&read.view, &state.level);
    st = kl_group_read_end(group, &read);
    st = st == KL_OK && !status.ready ? KL_UNAVAILABLE : st;
    st = st == KL_OK ? kl_move_pack(&state.base, &packed) : st;
    end(s, st, kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
}

void sim_serve(struct sim_replica *r, struct sim_caller caller, const struct kl_method *method,
               struct kl_bytes request)
{
    struct served *s = kl_calloc(1, sizeof *s);

    s->replica = r;
    s->caller = caller;
    if (method == KL_MOVE_STEP_METHOD) {
        serve_step(s, request);
    } else if (method == SIM_STATE_METHOD) {
        serve_state(s);
    } else if (method == KL_RPC(Internal, ReleaseVault)) {
        serve_release(s, request);
    } else if (method == KL_RPC(Internal, PlaceVault) || method == KL_RPC(Internal, Act)) {
        /* vaults.c completes every claim, and the clients' model has no lifetime actions. */
        end(s, KL_UNAVAILABLE, nothing);
    } else {
        /* The simulation has no HSM keys and no measure of disk space, so every check passes. */
        assert(method == KL_MOVE_CHECK_METHOD);
        end(s, KL_OK, nothing);
    }
}
