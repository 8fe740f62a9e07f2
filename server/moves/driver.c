/* Drives vault moves from the metadata leader; see driver.h. */
#include "server/moves/driver.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/move/move.h"
#include "server/moves/copies.h"
#include "server/moves/plan.h"
#include "server/moves/step.h"
#include "server/topology/record.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

enum {
    PERIOD_MS = 1000,
    RETRY_MS = 60000,
    /* The delay after a failed step grows by this fraction of the period, up to a whole period. */
    DELAY_STEPS = 10,
    /* After this many failures in a row, the move's record says what it waits for. */
    FAILURES_QUIET = 4,
    /* A search that finds no vault to evacuate has read every claim, so it is repeated rarely. */
    SEARCH_PERIODS = 5,
    REPLY_MAX = 16u << 10,
};

enum job_state { IDLE, WAITING, ANSWERED };
enum errand { AT_SOURCE, AT_TARGET, CHECK, FENCE, UPDATE };

/* What this leader knows about one move. Only the tick uses it. */
struct progress {
    uint64_t epoch; /* 0 if the job is free. */
    Kluis__Log__MoveState *at_source, *at_target;
    unsigned checks;    /* The number of checks that the move has passed. */
    bool finished;      /* The step that cleans or discards has been committed. */
    bool failed;        /* The move must be cancelled, for the reason in `detail`. */
    bool stranded;      /* The region of the source or the target was declared lost. */
    bool state_renewed; /* `at_target` was discarded after the loss of the source. */
    bool fenced;        /* The source is lost, and the target has fenced its complete copy. */
    unsigned failures;  /* The number of steps that have failed in a row. */
    uint64_t next_us;   /* No step starts before this time. */
    uint64_t report_us; /* No progress is reported before this time. */
    uint64_t frozen_us; /* When the last freeze was requested, or 0. */
    uint64_t paused_ms;
    char detail[KL_MOVE_DETAIL_MAX + 1];
};

/* The work on one move. While `state` is WAITING, `status` and `reply` belong to the callback. */
struct job {
    struct kl_proposal proposal;
    struct kl_move_driver *driver;
    _Atomic enum job_state state;
    enum errand errand;
    Kluis__Store__MoveRecord__Phase phase; /* The move's phase when the errand began. */
    uint32_t group;                        /* The group that the errand waits for. */
    bool relayed;                          /* That group calls the move's other group in turn. */
    enum kl_status status;
    struct kl_buf reply;
    struct progress p;
};

struct kl_move_driver {
    struct kl_move_driver_options o;
    atomic_uint refs; /* One for the owner, and one for each job that is WAITING. */
    struct job jobs[KL_MOVES_RUNNING_MAX];
    struct job evacuation;             /* Proposes the start of an evacuation's next move. */
    char after[KL_VAULT_NAME_MAX + 1]; /* The next search starts after this vault. */
};

static uint64_t period_us(const struct kl_move_driver *d)
{
    return d->o.period_ms * UINT64_C(1000);
}

static void keep_state(Kluis__Log__MoveState **slot, Kluis__Log__MoveState *state)
{
    kl_pb_wipe_free((ProtobufCMessage *)*slot, &kl_pb_allocator);
    *slot = state;
}

static void clear_job(struct job *j)
{
    keep_state(&j->p.at_source, NULL);
    keep_state(&j->p.at_target, NULL);
    kl_buf_wipe(&j->reply);
    j->p = (struct progress){0};
    atomic_store(&j->state, IDLE);
}

static void release(struct kl_move_driver *d)
{
    if (atomic_fetch_sub(&d->refs, 1) == 1) {
        for (size_t i = 0; i < KL_MOVES_RUNNING_MAX; i++) {
            clear_job(&d->jobs[i]);
        }
        clear_job(&d->evacuation);
        kl_free(d);
    }
}

/* ---- starting calls and proposals ---- */

static void answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct job *j = arg;
    struct kl_move_driver *d = j->driver;

    kl_buf_wipe(&j->reply);
    j->reply = KL_BUF(REPLY_MAX);
    j->status = status == KL_OK ? kl_buf_put(&j->reply, reply.ptr, reply.len) : status;
    atomic_store(&j->state, ANSWERED);
    if (d->o.wake != NULL) {
        d->o.wake(d->o.ctx);
    }
    release(d);
}

static void proposed(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes result)
{
    (void)index;
    answered(p->arg, status, result);
}

static void begin(struct job *j, enum errand errand, uint32_t group)
{
    j->errand = errand;
    j->group = group;
    atomic_fetch_add(&j->driver->refs, 1);
    atomic_store(&j->state, WAITING);
}

static void propose(struct job *j, const struct kl_move_command *c)
{
    enum kl_status st;

    j->proposal =
        (struct kl_proposal){.command = KL_BUF(KL_RECORD_MAX), .done = proposed, .arg = j};
    begin(j, UPDATE, 0);
    st = kl_move_pack(&c->command.base, &j->proposal.command);
    st = st == KL_OK ? kl_group_propose(j->driver->o.group, &j->proposal) : st;
    if (st != KL_OK) {
        kl_buf_wipe(&j->proposal.command);
        answered(j, st, kl_bytes_of(NULL, 0));
    }
}

/* Sends a request to a group's leader, or fails the errand with `st` if that is not KL_OK. */
static void call(struct job *j, enum errand errand, uint32_t group, const ProtobufCMessage *request,
                 enum kl_status st)
{
    const struct kl_move_driver_options *o = &j->driver->o;
    const struct kl_method *method = errand == CHECK   ? KL_MOVE_CHECK_METHOD
                                     : errand == FENCE ? KL_COPY_STEP_METHOD
                                                       : KL_MOVE_STEP_METHOD;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);

    begin(j, errand, group);
    st = st == KL_OK ? kl_move_pack(request, &packed) : st;
    st = st == KL_OK ? o->call(o->ctx, (uint16_t)group, method, kl_buf_bytes(&packed), answered, j)
                     : st;
    kl_buf_wipe(&packed);
    if (st != KL_OK) {
        answered(j, st, kl_bytes_of(NULL, 0));
    }
}

/* Has a step proposed in the source or the target. Without a step, the target copies a batch. */
static void send_step(struct job *j, const Kluis__Store__MoveRecord *move, enum errand side,
                      const Kluis__Log__MoveStep *step)
{
    Kluis__V1__MoveStepRequest request = KLUIS__V1__MOVE_STEP_REQUEST__INIT;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_move_pack(step != NULL ? &step->base : &j->p.at_target->base, &packed);

    j->relayed = step == NULL;
    request.group = side == AT_SOURCE ? move->from_group : move->to_group;
    if (step != NULL) {
        request.step = (ProtobufCBinaryData){packed.len, packed.ptr};
    } else {
        request.at_target = (ProtobufCBinaryData){packed.len, packed.ptr};
        request.records = j->driver->o.records;
        request.source = move->from_group;
    }
    call(j, side, request.group, &request.base, st);
    kl_buf_wipe(&packed);
}

static void send_check(struct job *j, const Kluis__Store__MoveRecord *move)
{
    Kluis__V1__MoveCheckRequest request = KLUIS__V1__MOVE_CHECK_REQUEST__INIT;

    j->relayed = true;
    request.group = move->from_group;
    request.vault = move->vault;
    request.target = move->to_group;
    call(j, CHECK, move->from_group, &request.base, KL_OK);
}

static void send_fence(struct job *j, const Kluis__Store__MoveRecord *move)
{
    Kluis__V1__CopyStepRequest request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__CopyStep step = KLUIS__LOG__COPY_STEP__INIT;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;

    step.action = KLUIS__LOG__COPY_STEP__ACTION__FENCE;
    step.vault = move->vault;
    step.claim_id = move->claim_id;
    step.epoch = move->epoch;
    command.op_case = KLUIS__LOG__COMMAND__OP_COPY_STEP;
    command.copy_step = &step;
    st = kl_copy_step_request(move->to_group, &command, &packed, &request);
    j->relayed = false;
    call(j, FENCE, move->to_group, &request.base, st);
    kl_buf_wipe(&packed);
}

/* ---- the move's record ---- */

/* Fills in the command that stores this phase and the progress that the job knows. */
static void describe(struct job *j, const Kluis__Store__MoveRecord *move,
                     Kluis__Store__MoveRecord__Phase phase, struct kl_move_command *c)
{
    const Kluis__Log__MoveState *target = j->p.at_target;

    kl_move_command_init(c, KLUIS__STORE__MOVE_UPDATE__ACTION__ADVANCE, move->epoch);
    c->move.phase = phase;
    c->move.records = target != NULL && target->records != 0 ? target->records : move->records;
    c->move.comparing =
        target != NULL && target->cursor != NULL ? target->cursor->scan_done : move->comparing;
    c->move.paused_ms = j->p.paused_ms != 0 ? j->p.paused_ms : move->paused_ms;
    c->move.failed = j->p.failed;
    c->move.detail = j->p.detail;
}

static void enter(struct job *j, const Kluis__Store__MoveRecord *move,
                  Kluis__Store__MoveRecord__Phase phase)
{
    struct kl_move_command c;

    describe(j, move, phase, &c);
    propose(j, &c);
}

/* Stores the progress if that is due and has changed. Returns true if it proposed a command. */
static bool report(struct job *j, const Kluis__Store__MoveRecord *move)
{
    const uint64_t now = kl_clock_mono_us(j->driver->o.clock);
    struct kl_move_command c;

    /* While writes are paused, a report would only prolong the pause. */
    if (now < j->p.report_us || (j->p.frozen_us != 0 && j->p.failures < FAILURES_QUIET)) {
        return false;
    }
    j->p.report_us = now + period_us(j->driver);
    describe(j, move, move->phase, &c);
    if (c.move.records == move->records && c.move.comparing == move->comparing &&
        (move->failed || strcmp(c.move.detail, move->detail) == 0)) {
        return false;
    }
    propose(j, &c);
    return true;
}

/* ---- taking in the results ---- */

static void give_up(struct job *j, const char *why)
{
    if (!j->p.failed) {
        j->p.failed = true;
        (void)snprintf(
            j->p.detail, sizeof j->p.detail, "%s",
            kl_text_check(why, KL_MOVE_DETAIL_MAX) == KL_OK ? why : "the target refused the vault");
    }
}

static enum kl_status take_check(struct job *j)
{
    Kluis__V1__MoveCheckResponse *r =
        kluis__v1__move_check_response__unpack(&kl_pb_allocator, j->reply.len, j->reply.ptr);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    if (r->refusal != NULL) {
        give_up(j, r->refusal->why);
    }
    j->p.checks++;
    /* The check took time, so copy the changes since then before writes are paused. */
    if (j->p.at_target != NULL && j->p.at_target->cursor != NULL) {
        j->p.at_target->cursor->drained = false;
    }
    kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    return KL_OK;
}

/* Returns the status in a packed CommandResult, and keeps the group's state if it has one. */
static enum kl_status take_result(struct job *j, struct kl_bytes packed)
{
    Kluis__Log__CommandResult *r =
        kluis__log__command_result__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_status_info((enum kl_status)r->status)->status;

    if (st == KL_OK && r->move != NULL && j->errand != UPDATE) {
        keep_state(j->errand == AT_SOURCE ? &j->p.at_source : &j->p.at_target, r->move);
        r->move = NULL;
    }
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    return st;
}

static enum kl_status take_step(struct job *j)
{
    Kluis__V1__MoveStepResponse *r =
        kluis__v1__move_step_response__unpack(&kl_pb_allocator, j->reply.len, j->reply.ptr);
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : take_result(j, kl_bytes_of(r->result.data, r->result.len));

    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    if (j->phase == KL_MOVE_IS(CLEANING) || j->phase == KL_MOVE_IS(DISCARDING)) {
        /* With KL_CHANGED, a later move of the vault has already removed the copy. */
        st = st == KL_CHANGED ? KL_OK : st;
        j->p.finished = st == KL_OK;
    }
    return st;
}

static enum kl_status take_fence(struct job *j)
{
    const enum kl_status st = kl_copy_step_status(kl_buf_bytes(&j->reply));

    j->p.fenced = st == KL_OK;
    return st;
}

/* Says in the move's record which group does not answer, with its region and the remedy. */
static void explain_silence(struct job *j, const struct kl_view *view)
{
    struct kl_topology *t = kl_malloc(sizeof *t);
    char why[KL_SILENCE_LEN];

    kl_topology_explain_silence(t != NULL && kl_topology_read(view, t) == KL_OK ? t : NULL,
                                (uint16_t)j->group, why);
    (void)snprintf(j->p.detail, sizeof j->p.detail, "waiting for a leader: %s", why);
    kl_free(t);
}

static void note_failure(struct job *j, const Kluis__Store__MoveRecord *move,
                         const struct kl_view *view, enum kl_status st)
{
    struct progress *p = &j->p;
    const unsigned steps = p->failures < DELAY_STEPS ? p->failures : DELAY_STEPS;

    /* The first retry is immediate, because the reply has usually named the leader. */
    p->next_us = kl_clock_mono_us(j->driver->o.clock) + period_us(j->driver) * steps / DELAY_STEPS;
    p->failures++;
    if (j->errand == UPDATE) {
        return;
    }
    if (st == KL_CHANGED) {
        keep_state(&p->at_source, NULL);
        keep_state(&p->at_target, NULL);
    }
    if (p->failures < FAILURES_QUIET || p->failed) {
        return;
    }
    if (st == KL_NO_SPACE && j->errand == AT_TARGET && j->phase == KL_MOVE_IS(COPYING) &&
        p->at_source != NULL && p->at_source->phase == KL_MOVE_PHASE(COPYING)) {
        give_up(j, "the target region ran out of disk space; free space there and try again");
    } else if (!j->relayed && kl_is_silence(st)) {
        explain_silence(j, view);
    } else if (!j->relayed) {
        (void)snprintf(p->detail, sizeof p->detail, "waiting for group %u: %s", j->group,
                       kl_status_info(st)->text);
    } else {
        /* The failure may be that of the called group's call to the other one. */
        (void)snprintf(p->detail, sizeof p->detail,
                       "waiting for groups %u and %u, of regions %.40s and %.40s: %s; run kluis "
                       "cluster status",
                       move->from_group, move->to_group, move->from_location, move->to_location,
                       kl_status_info(st)->text);
    }
}

static void take_answer(struct job *j, const Kluis__Store__MoveRecord *move,
                        const struct kl_view *view)
{
    enum kl_status st = j->status;

    if (st == KL_OK) {
        st = j->errand == UPDATE  ? take_result(j, kl_buf_bytes(&j->reply))
             : j->errand == CHECK ? take_check(j)
             : j->errand == FENCE ? take_fence(j)
                                  : take_step(j);
    }
    if (st != KL_OK) {
        note_failure(j, move, view, st);
    } else if (j->errand != UPDATE) {
        j->p.failures = 0;
        if (!j->p.failed) {
            j->p.detail[0] = '\0';
        }
    }
    atomic_store(&j->state, IDLE);
}

/* ---- choosing the next step ---- */

static bool is_retired(const struct kl_view *view, uint32_t group)
{
    struct kl_topology *t = kl_malloc(sizeof *t);
    const bool retired = t != NULL && kl_topology_read(view, t) == KL_OK &&
                         !kl_topology_is_active(t, (uint16_t)group);

    kl_free(t);
    return retired;
}

/* Removes the copy that is no longer needed, and then ends the move. A group that is being removed
 * from the cluster loses its copy anyway, and may never answer. */
static void tidy_up(struct job *j, const Kluis__Store__MoveRecord *move, const struct kl_view *view)
{
    const bool moved = move->phase == KL_MOVE_IS(CLEANING);
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;

    if (j->p.frozen_us != 0 && moved) {
        j->p.paused_ms = (kl_clock_mono_us(j->driver->o.clock) - j->p.frozen_us + 999) / 1000;
    }
    j->p.frozen_us = 0;
    if (j->p.finished ||
        (j->p.failures != 0 && is_retired(view, moved ? move->from_group : move->to_group))) {
        j->p.detail[0] = '\0';
        enter(j, move,
              moved          ? KL_MOVE_IS(DONE)
              : move->failed ? KL_MOVE_IS(FAILED)
                             : KL_MOVE_IS(CANCELLED));
    } else if (!report(j, move)) {
        step.action = moved ? KL_MOVE_ACTION(CLEAN) : KL_MOVE_ACTION(DISCARD);
        step.vault = move->vault;
        step.epoch = move->epoch;
        step.claim_id = move->claim_id;
        step.peer = moved ? move->to_group : move->from_group;
        send_step(j, move, moved ? AT_SOURCE : AT_TARGET, &step);
    }
}

/* Notes what the states of the two groups say about the move. Returns true once it has switched. */
static bool read_states(struct job *j)
{
    const Kluis__Log__MoveState *source = j->p.at_source;
    const Kluis__Log__MoveState *target = j->p.at_target;
    const uint64_t now = kl_clock_mono_us(j->driver->o.clock);

    if (source != NULL && source->phase != KL_MOVE_PHASE(COPYING) &&
        source->phase != KL_MOVE_PHASE(CANCELLED)) {
        const uint64_t ago_us =
            source->time_ms > source->switch_ms ? (source->time_ms - source->switch_ms) * 1000 : 0;

        if (j->p.frozen_us == 0) { /* An earlier leader froze the vault. */
            j->p.frozen_us = now > ago_us ? now - ago_us : 1;
        }
        if (j->p.failed) {
            j->p.failed = false;
            j->p.detail[0] = '\0';
        }
        return true;
    }
    if (source != NULL && source->failure[0] != '\0') {
        give_up(j, kl_move_failure_text(source->failure));
    } else if (target != NULL && target->failure[0] != '\0') {
        give_up(j, kl_move_failure_text(target->failure));
    }
    return false;
}

/* Gives the move up if its vault has been purged. The source reports a purge only through the
 * target, which may never return, and an operator cannot cancel the move of a purged vault. */
static void notice_purge(struct job *j, const Kluis__Store__MoveRecord *move,
                         const struct kl_view *view)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    const enum kl_status st = kl_core_claim(view, NULL, move->vault, &claim);

    if (st == KL_NOT_FOUND ||
        (st == KL_OK && !kl_bytes_eq(kl_bytes_of(claim->vault_id.data, claim->vault_id.len),
                                     kl_bytes_of(move->claim_id.data, move->claim_id.len)))) {
        give_up(j, kl_move_failure_text(KL_MOVE_FAILED_MISSING));
    }
    kl_pb_wipe_free((ProtobufCMessage *)claim, &kl_pb_allocator);
}

/* Takes the next step of a move whose outcome the metadata group does not know yet. */
static void carry_on(struct job *j, const Kluis__Store__MoveRecord *move)
{
    const bool switched = read_states(j);
    const struct kl_move m = {
        .vault = move->vault,
        .claim_id = kl_bytes_of(move->claim_id.data, move->claim_id.len),
        .epoch = move->epoch,
        .source = move->from_group,
        .target = move->to_group,
        .location = move->to_location,
        .cancel = move->phase == KL_MOVE_IS(CANCELLING),
        .at_source = j->p.at_source,
        .at_target = j->p.at_target,
    };
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;
    const enum kl_move_turn turn = kl_move_next(&m, &step);
    const bool proposes = turn == KL_MOVE_TO_SOURCE || turn == KL_MOVE_TO_TARGET;
    const bool freezes = proposes && step.action == KL_MOVE_ACTION(FREEZE);
    const bool opens = proposes && step.action == KL_MOVE_ACTION(OPEN) && !switched;

    if (turn == KL_MOVE_FINISHED || (proposes && step.action == KL_MOVE_ACTION(CLEAN))) {
        enter(j, move, KL_MOVE_IS(CLEANING));
    } else if (turn == KL_MOVE_ABANDONED ||
               (m.at_source != NULL && m.at_source->phase == KL_MOVE_PHASE(CANCELLED))) {
        enter(j, move, KL_MOVE_IS(DISCARDING));
    } else if (j->p.failed && !m.cancel) {
        enter(j, move, KL_MOVE_IS(CANCELLING));
    } else if (report(j, move)) {
        return;
    } else if (j->driver->o.checks &&
               ((opens && j->p.checks < 1) || (freezes && j->p.checks < 2))) {
        send_check(j, move);
    } else {
        j->p.frozen_us = freezes ? kl_clock_mono_us(j->driver->o.clock) : j->p.frozen_us;
        send_step(j, move, turn == KL_MOVE_TO_SOURCE ? AT_SOURCE : AT_TARGET,
                  proposes ? &step : NULL);
    }
}

/* Sends the next step to the target of a move whose source is lost. A complete copy is the newest
 * state of the vault if the source had switched, so it is fenced for the operator instead of being
 * discarded. `step` names the move. */
static void end_at_target(struct job *j, const Kluis__Store__MoveRecord *move,
                          Kluis__Log__MoveStep *step)
{
    const Kluis__Log__MoveState *state;

    /* The copy may have become complete since the target last reported its state. */
    if (!j->p.state_renewed) {
        keep_state(&j->p.at_target, NULL);
        j->p.state_renewed = true;
    }
    state = j->p.at_target;
    if (state != NULL && state->phase == KL_MOVE_PHASE(STAGING) && kl_move_is_complete(state)) {
        send_fence(j, move);
        return;
    }
    /* A CANCEL leaves a target's copy as it is, and only returns its state. */
    step->action = state == NULL ? KL_MOVE_ACTION(CANCEL) : KL_MOVE_ACTION(DISCARD);
    step->peer = move->from_group;
    send_step(j, move, AT_TARGET, step);
}

/* Ends an undecided move after the region of its source or its target was declared lost. The group
 * that is left decides: a source takes the vault back if it still has it, and a target serves the
 * vault only if it has already activated it. */
static void end_without(struct job *j, const Kluis__Store__MoveRecord *move, bool source_lost,
                        bool target_lost)
{
    const Kluis__Log__MoveState *state = source_lost ? j->p.at_target : j->p.at_source;
    const Kluis__Log__MoveState__Phase phase = state == NULL ? KL_MOVE_PHASE(NONE) : state->phase;
    const bool arrived = phase == KL_MOVE_PHASE(ACTIVE) || phase == KL_MOVE_PHASE(MOVED);
    /* A group with a fenced copy refuses every step, which tells a later driver about the fence. */
    const bool fenced =
        source_lost && !target_lost &&
        (j->p.fenced || (state != NULL && strcmp(state->failure, KL_MOVE_FAILED_FENCED) == 0));
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;

    if (arrived || fenced || phase == KL_MOVE_PHASE(CANCELLED) ||
        phase == KL_MOVE_PHASE(DISCARDED) || (source_lost && target_lost)) {
        j->p.failed = false;
        j->p.detail[0] = '\0';
        if (target_lost || !arrived) {
            give_up(j, fenced ? "the source region was lost, but the target has a fenced copy of "
                                "the vault; run kluis vault list-copies"
                       : source_lost || arrived
                           ? "the vault was lost with its region"
                           : "the target region was lost, with any write that it had accepted");
        }
        enter(j, move, arrived ? KL_MOVE_IS(CLEANING) : KL_MOVE_IS(DISCARDING));
        return;
    }
    if (report(j, move)) {
        return;
    }
    step.vault = move->vault;
    step.epoch = move->epoch;
    step.claim_id = move->claim_id;
    if (source_lost) {
        end_at_target(j, move, &step);
        return;
    }
    step.action = KL_MOVE_ACTION(CANCEL);
    step.peer = move->to_group;
    step.return_to = move->from_group;
    send_step(j, move, AT_SOURCE, &step);
}

/* Only a loss retires a group of an undecided move. Looking for one reads the topology, so it is
 * done only for a move that has failed a step or is being cancelled. */
static void carry_on_or_end(struct job *j, const Kluis__Store__MoveRecord *move,
                            const struct kl_view *view)
{
    const bool source_lost = is_retired(view, move->from_group);
    const bool target_lost = is_retired(view, move->to_group);

    j->p.stranded = source_lost || target_lost;
    if (j->p.stranded) {
        end_without(j, move, source_lost, target_lost);
    } else {
        carry_on(j, move);
    }
}

/* Returns the move's job, or a free job for it, or NULL. */
static struct job *job_for(struct kl_move_driver *d, uint64_t epoch)
{
    struct job *spare = NULL;

    for (size_t i = 0; i < KL_MOVES_RUNNING_MAX; i++) {
        if (d->jobs[i].p.epoch == epoch) {
            return &d->jobs[i];
        }
        spare = spare == NULL && d->jobs[i].p.epoch == 0 ? &d->jobs[i] : spare;
    }
    if (spare != NULL) {
        spare->p.epoch = epoch;
    }
    return spare;
}

static void drive(struct kl_move_driver *d, const Kluis__Store__MoveRecord *move,
                  const struct kl_view *view, const bool idle[KL_MOVES_RUNNING_MAX])
{
    struct job *j = job_for(d, move->epoch);

    if (j == NULL || !idle[j - d->jobs]) {
        return;
    }
    if (atomic_load(&j->state) == ANSWERED) {
        take_answer(j, move, view);
    }
    if (kl_clock_mono_us(d->o.clock) < j->p.next_us) {
        return;
    }
    j->phase = move->phase;
    if (move->phase == KL_MOVE_IS(COPYING) && j->p.failures != 0) {
        notice_purge(j, move, view);
    }
    if (move->phase == KL_MOVE_IS(CLEANING) || move->phase == KL_MOVE_IS(DISCARDING)) {
        tidy_up(j, move, view);
    } else if (j->p.failures != 0 || j->p.stranded || move->phase == KL_MOVE_IS(CANCELLING)) {
        carry_on_or_end(j, move, view);
    } else {
        carry_on(j, move);
    }
}

static void evacuate(struct kl_move_driver *d, const struct kl_view *view, uint64_t applied_ms)
{
    struct job *j = &d->evacuation;
    const uint64_t wall_ms = d->o.clock->wall_ms(d->o.clock->ctx);
    const uint64_t time_ms = wall_ms > applied_ms ? wall_ms : applied_ms;
    const uint64_t before_ms = time_ms > d->o.retry_ms ? time_ms - d->o.retry_ms : 0;
    struct kl_move_command c;
    enum kl_status st;

    if (atomic_load(&j->state) == ANSWERED) {
        st = j->status == KL_OK ? take_result(j, kl_buf_bytes(&j->reply)) : j->status;
        j->p.next_us = st == KL_OK ? 0 : kl_clock_mono_us(d->o.clock) + period_us(d);
        atomic_store(&j->state, IDLE);
    }
    if (kl_clock_mono_us(d->o.clock) < j->p.next_us) {
        return;
    }
    st = kl_move_plan_evacuation(view, d->after, before_ms, &c);
    if (st == KL_NOT_FOUND && d->after[0] != '\0') {
        d->after[0] = '\0';
        st = kl_move_plan_evacuation(view, d->after, before_ms, &c);
    }
    if (st != KL_OK) {
        j->p.next_us =
            kl_clock_mono_us(d->o.clock) + period_us(d) * (st == KL_NOT_FOUND ? SEARCH_PERIODS : 1);
        return;
    }
    memcpy(d->after, c.vault, sizeof d->after);
    propose(j, &c);
}

/* Frees the jobs of moves that no longer run. `moves` is NULL if this node does not lead. */
static void clear_ended(struct kl_move_driver *d, const Kluis__Store__MovesRecord *moves,
                        const bool idle[KL_MOVES_RUNNING_MAX])
{
    for (size_t i = 0; i < KL_MOVES_RUNNING_MAX; i++) {
        const Kluis__Store__MoveRecord *move = NULL;

        if (d->jobs[i].p.epoch == 0 || !idle[i]) {
            continue;
        }
        for (size_t k = 0; moves != NULL && k < moves->n_moves; k++) {
            move = moves->moves[k]->epoch == d->jobs[i].p.epoch ? moves->moves[k] : move;
        }
        if (move != NULL && kl_move_has_ended(move) && d->o.ended != NULL) {
            d->o.ended(move);
        }
        if (move == NULL || kl_move_has_ended(move)) {
            clear_job(&d->jobs[i]);
            d->evacuation.p.next_us = 0; /* An evacuation can now start its next move. */
        }
    }
}

enum kl_status kl_move_driver_tick(struct kl_move_driver *d)
{
    const bool may_evacuate = atomic_load(&d->evacuation.state) != WAITING;
    Kluis__Store__MovesRecord *moves = NULL;
    bool idle[KL_MOVES_RUNNING_MAX];
    struct kl_group_status status;
    struct kl_read read;
    enum kl_status st;

    /* A job acts only if its proposal ended before the snapshot, which then shows its effect. */
    for (size_t i = 0; i < KL_MOVES_RUNNING_MAX; i++) {
        idle[i] = atomic_load(&d->jobs[i].state) != WAITING;
    }
    kl_group_status(d->o.group, &status);
    if (!status.ready) {
        clear_ended(d, NULL, idle);
        return KL_OK;
    }
    st = kl_group_read_local(d->o.group, &read);
    if (st != KL_OK) {
        return st;
    }
    st = kl_core_moves(&read.view, &moves);
    if (st == KL_OK) {
        clear_ended(d, moves, idle);
        for (size_t i = 0; i < moves->n_moves; i++) {
            if (!kl_move_has_ended(moves->moves[i])) {
                drive(d, moves->moves[i], &read.view, idle);
            }
        }
        if (may_evacuate) {
            evacuate(d, &read.view, status.applied_ms);
        }
        kl_pb_wipe_free(&moves->base, &kl_pb_allocator);
    }
    kl_group_read_local_end(d->o.group, &read);
    return st;
}

enum kl_status kl_move_driver_new(const struct kl_move_driver_options *options,
                                  struct kl_move_driver **out)
{
    struct kl_move_driver *d = kl_calloc(1, sizeof *d);

    if (d == NULL) {
        return KL_NO_MEMORY;
    }
    d->o = *options;
    d->o.records = options->records == 0 ? KL_MOVE_BATCH_MAX : options->records;
    d->o.period_ms = options->period_ms == 0 ? PERIOD_MS : options->period_ms;
    d->o.retry_ms = options->retry_ms == 0 ? RETRY_MS : options->retry_ms;
    atomic_init(&d->refs, 1);
    for (size_t i = 0; i < KL_MOVES_RUNNING_MAX; i++) {
        d->jobs[i].driver = d;
    }
    d->evacuation.driver = d;
    *out = d;
    return KL_OK;
}

void kl_move_driver_free(struct kl_move_driver *d)
{
    if (d != NULL) {
        release(d);
    }
}
