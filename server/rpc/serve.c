/*
 * Takes one call through its steps on a worker. The call is prepared (prepare.c), a read is opened,
 * and the handler returns a plan: reply, propose a command, call another node, wait, or plan again.
 * This file carries out each plan, then writes the audit record and replies.
 *
 *   NEW --prepare--+
 *                  v
 *   +---------> RUNNING -----------------------------------------------> audit record and reply
 *   |              |                                                                 ^
 *   |              | before the handler                                              |
 *   +<--plan-------+--> NEEDS_SLOT   another slow call has the slot                  |
 *   +<--prepare----+--> CONFIRMING   a majority must prove that this node is current |
 *   |              | for a step of the plan                                          |
 *   +<--then-------+--> PROPOSING    KL_STEP_PROPOSE                                 |
 *   +<--then-------+--> REMOTE       KL_STEP_REMOTE, again after each redirect       |
 *   +<--then-------+--> OPERATION    KL_STEP_WAIT, KL_STEP_FAN_OUT                   |
 *   |              | instead of the reply                                            |
 *   +<--plan-------+--> HELD         the vault is moving                             |
 *   +<--prepare----+--> CATCHING_UP  this follower can serve it                      |
 *   +<--prepare----+--> WATCHING     there are no events yet                         |
 *                  +--> FORWARDED    another node leads, again after each redirect --+
 *
 * The labels on the left say where a call continues when its wait is over: with the checks of its
 * caller, with its handler, or with the handler's continuation. Only RUNNING occupies a worker.
 *
 * If the caller leaves, the step in progress still completes, and the audit log records the
 * outcome. No new step starts after the deadline; the handler's continuation receives KL_TIMEOUT as
 * if the step had failed.
 */
#include "server/rpc/call.h"

#include "server/rpc/firewall.h"
#include "server/runtime/log.h"

#include <assert.h>

/* ---- replies ---- */

/* Audit records are written first, so that a client that has its reply can find the call in the
 * audit log. */
void kl_runner_flush(struct kl_call_runner *r)
{
    if (r->d->o.audit != NULL) {
        kl_audit_flush(r->d->o.audit, &r->audit);
    }
    for (size_t i = 0; i < r->holds_n; i++) {
        r->holds[i].release(r->holds[i].arg);
    }
    r->holds_n = 0;
}

/* Holds back the call's reply, so that replies to one connection are sent together; replies held
 * longer than KL_HOLD_US are flushed first. Returns false if the origin does not support this and
 * the reply is sent at once. */
static bool hold(struct kl_call_runner *r, const struct kl_work *w)
{
    /* The reply phase has just begun, so this is the current time. */
    const uint64_t now_us = w->entered_us;

    if (r->holds_n == KL_HOLDS_MAX || (r->holds_n > 0 && now_us - r->held_us > KL_HOLD_US)) {
        kl_runner_flush(r);
    }
    if (w->origin.hold == NULL) {
        return false;
    }
    for (size_t i = 0; i < r->holds_n; i++) {
        if (r->holds[i].arg == w->origin.arg) {
            return true;
        }
    }
    if (r->holds_n == 0) {
        r->held_us = now_us;
    }
    w->origin.hold(w->origin.arg);
    r->holds[r->holds_n].arg = w->origin.arg;
    r->holds[r->holds_n].release = w->origin.release;
    r->holds_n++;
    return true;
}

static const char *address_of(const struct kl_node_view *node, uint64_t id)
{
    const struct kl_node_info *info = kl_find_node(node, id);

    return info == NULL ? NULL : info->client_address;
}

/* Adds the group's leader to a KL_NOT_LEADER answer, or a member that knows the leader. */
static void hint(const struct kl_work *w, struct kl_answer *answer)
{
    const struct kl_node_view *node = w->d->o.node;

    if (w->stopped || (w->attempt.hint == NULL && !w->attempt.elsewhere)) {
        return;
    }
    answer->hint = true;
    if (w->attempt.hint != NULL) {
        answer->group = kl_group_id(w->attempt.hint);
        answer->leader_id =
            w->attempt.deferred_to != 0 ? w->attempt.deferred_to : kl_group_leader(w->attempt.hint);
        if (node->witness && answer->leader_id == node->node_id) {
            answer->leader_id = kl_find_member(node, answer->group);
        }
    } else {
        answer->group = w->attempt.elsewhere_id;
        answer->leader_id = kl_find_member(node, w->attempt.elsewhere_id);
    }
    answer->leader_address = address_of(node, answer->leader_id);
}

/* Adds the metadata group's leader to a KL_SEALED answer, for a client that knows no other node. */
static void hint_unsealed(const struct kl_work *w, struct kl_answer *answer)
{
    const struct kl_node_view *node = w->d->o.node;

    if (w->stopped) {
        return;
    }
    answer->group = 0;
    answer->leader_id = kl_leader_find(node, answer->group, 0);
    answer->leader_address = address_of(node, answer->leader_id);
    answer->hint = answer->leader_address != NULL && answer->leader_id != node->node_id;
}

static void reply(struct kl_call_runner *r, struct kl_work *w, enum kl_status status,
                  uint64_t time_ms)
{
    struct kl_answer answer = {
        .status = status,
        .server_time_ms = time_ms,
        /* A response from a failed read may be out of date and is not sent. */
        .response = status == KL_OK ? w->call.response : NULL,
        .arena = &w->arena,
        .before_response = w->prepared,
        .scratch = &r->scratch,
        .node_id = w->d->o.node->node_id,
        .region = w->d->region,
        .age_ms = (w->age_us + 999) / 1000,
        .emergency = kl_emergency_answered(w, status),
        .emergency_offered = kl_emergency_was_offered(w, status),
        .reason = w->call.reason,
        .field = w->call.field,
        .explanation = w->call.explanation,
        .can_forward = kl_forward_possible(w, status),
        .relayed = kl_buf_bytes(&w->forward.reply),
    };
    const bool is_short = w->call.slot == KL_SLOT_NONE;

    kl_follower_mark(w, &answer);
    if (answer.emergency) {
        atomic_fetch_add(&w->d->emergency.answers, 1);
    }
    if (status == KL_NOT_LEADER) {
        hint(w, &answer);
    } else if (status == KL_SEALED) {
        hint_unsealed(w, &answer);
    }
    /* Flush first, because packing a large answer would delay the held replies. */
    if (!is_short || !hold(r, w)) {
        kl_runner_flush(r);
    }
    kl_dispatch_answer(w->d, w->front, &w->origin, &answer);
    kl_work_tally(w, answer.status);
    if (r->scratch.cap > KL_SCRATCH_KEEP_MAX) {
        kl_buf_wipe(&r->scratch);
    } else {
        kl_buf_clear(&r->scratch);
    }
}

/* Lets the next drain or removal begin, if this call was one. */
static void end_leaving(struct kl_work *w)
{
    if (w->call.leaving) {
        w->call.leaving = false;
        atomic_store(w->call.node->leaving, false);
    }
}

void kl_work_free_plan(struct kl_work *w)
{
    end_leaving(w);
    kl_arena_rewind(&w->arena, w->prepared);
    w->call.response = NULL;
    w->call.issued = NULL;
    w->call.removed_policies_n = 0;
    w->call.state = NULL;
}

/* Releases the last plan and clears its error, so that the call can be planned again. */
static void discard_plan(struct kl_work *w)
{
    kl_work_free_plan(w);
    w->call.reason = KL_REASON_NONE;
    w->call.field[0] = 0;
    w->call.explanation[0] = 0;
    w->resolved.vault_id[0] = 0;
}

static void release(struct kl_work *w)
{
    kl_work_free_plan(w); /* The handler's cleanups may still use the keyring and the caller. */
    kl_buf_wipe(&w->result);
    kl_leader_ask_wipe(&w->remote);
    kl_buf_wipe(&w->forward.reply);
    kl_shared_release(w->auth);
    kl_shared_release(w->ring);
    kl_who_release((struct kl_who *)(uintptr_t)w->call.who);
    kl_work_end(w);
}

/* Ends a call: writes its audit record, replies unless the sweeper already has, updates the metrics
 * and frees it. */
static void finish(struct kl_call_runner *r, struct kl_work *w, enum kl_status status)
{
    struct kl_dispatch *d = w->d;
    uint64_t wall_ms = d->o.clock->wall_ms(d->o.clock->ctx);

    kl_work_enter(w, KL_PHASE_REPLY);
    /* Release the call's share of the limits before replying, because the client may send its next
     * call at once. */
    kl_fair_release(w, KL_HELD_CALLS, 1);
    kl_fair_release(w, KL_HELD_BYTES, w->size);
    end_leaving(w);
    if (status == KL_OK && w->call.response == NULL && w->forward.hops.target == 0) {
        status = KL_INTERNAL; /* The handler reported success without setting a response. */
    }
    if (status == KL_NO_SPACE && w->attempt.proposal.over_share &&
        w->attempt.proposal.must_not_grow) {
        status = kl_call_reason(
            &w->call, KL_REASON_VAULT_TOO_LARGE,
            kl_call_field(&w->call, status, "vault",
                          "this vault is among the largest, counting its events of 7 days, and the "
                          "remaining space is kept for smaller vaults; purge data from it, or ask "
                          "an operator for more space; repeat a refused recovery or change of "
                          "access in an hour"));
    }
    status = kl_record_call(r, w, status, wall_ms);
    /* A large vault has a warning of its own, which does not hold up a rolling restart. */
    if (w->attempt.proposal.over_share && w->call.reason != KL_REASON_VAULT_TOO_LARGE) {
        kl_dispatch_note_limited(d, &w->caller,
                                 status == KL_NO_SPACE ? KL_SHARED_DISK : KL_SHARED_CALLS);
    }
    if (w->call.note[0] != 0 && w->call.route->login) {
        /* The log limits lines by format. Anyone can cause these, so they need their own. */
        kl_log(KL_LOG_WARN, "rpc", "%s status=%s from=%s", w->call.note, kl_status_name(status),
               w->call.remote);
    } else if (w->call.note[0] != 0) {
        kl_log(w->call.alarming ? KL_LOG_WARN : KL_LOG_INFO, "rpc", "%s status=%s", w->call.note,
               kl_status_name(status));
    }
    if (w->answered) {
        kl_runner_flush(r); /* No reply follows that would flush the audit record. */
        kl_work_tally(w, KL_TIMEOUT);
        release(w);
        return;
    }
    if (status == KL_UNAUTHENTICATED || status == KL_FORBIDDEN) {
        atomic_fetch_add(&d->refused, 1);
    }
    reply(r, w, status, kl_time_ms(d));
    release(w);
}

/* ---- plans ---- */

static bool checks_need_vault(const struct kl_work *w)
{
    return kl_permissions_need_view(w) || kl_firewall_applies(w->call.route);
}

enum kl_status kl_work_load_vault(struct kl_work *w, const struct kl_read *read)
{
    enum kl_status st;

    if (!checks_need_vault(w)) {
        return KL_OK;
    }
    st = kl_core_vault(&read->view, &w->arena, kl_work_vault_name(w), KL_WANT_ANY, &w->call.vault);
    return st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

/* Checks the vault's firewall, authorizes the call on its resource and runs the route's handler. A
 * read is opened if one of them needs the group's state. */
static enum kl_status plan_read(struct kl_work *w, struct kl_plan *plan)
{
    const bool barrier = w->call.route->barrier;
    bool closed = false;
    enum kl_status ended;
    enum kl_status st;

    if (!barrier && !checks_need_vault(w)) {
        st = kl_confirm_require(w, NULL);
        st = st == KL_OK ? kl_authorise_here(w, NULL) : st;
        st = st == KL_OK ? kl_count_rate(w) : st;
        return st == KL_OK ? w->call.route->plan(&w->call, plan) : st;
    }
    st = kl_read_open(w, w->call.group, &w->read);
    if (st != KL_OK) {
        return st;
    }
    st = kl_work_load_vault(w, &w->read);
    st = st == KL_OK ? kl_firewall_check(w, &closed) : st;
    st = st == KL_OK ? kl_authorise_here(w, &w->read) : st;
    st = st == KL_OK ? kl_count_rate(w) : st;
    if (st == KL_OK && barrier) {
        w->call.read = &w->read;
        w->call.stale = w->emergency || w->head.consistency == KLUIS__V1__CONSISTENCY__STALE;
        st = w->call.route->plan(&w->call, plan);
        w->call.read = NULL;
    }
    st = kl_follower_result(w, st);
    w->call.vault = NULL;
    kl_record_resolve(w, &w->read.view, st);
    ended = kl_read_close(w, w->call.group, &w->read);
    ended = ended == KL_OK && closed ? kl_firewall_check_age(w) : ended;
    st = ended == KL_OK ? st : ended; /* If the read is no longer valid, discard its result. */
    return st == KL_OK && !barrier ? w->call.route->plan(&w->call, plan) : st;
}

/*
 * Retries once without the vault cache after KL_VAULT_NOT_FOUND or KL_NOT_LEADER, because the
 * cached group may belong to a purged vault of the same name. If the metadata group names another
 * group, the call is planned again for that group.
 */
static enum kl_status retry_without_cache(struct kl_work *w, enum kl_status st,
                                          struct kl_plan *plan)
{
    const struct kl_group *old = w->call.group;
    enum kl_status found;

    if (!w->attempt.cached || w->answered || (st != KL_VAULT_NOT_FOUND && st != KL_NOT_LEADER)) {
        return st;
    }
    w->attempt.fresh = true;
    found = kl_find_group(w, true);
    if (found == KL_OK && w->call.group == old) {
        return st;
    }
    kl_buf_wipe(&plan->command);
    *plan = (struct kl_plan){.step = KL_STEP_REPLY};
    if (found != KL_OK) {
        return found;
    }
    discard_plan(w);
    return plan_read(w, plan);
}

/* Makes the call's first plan. */
static enum kl_status plan_first(struct kl_work *w, struct kl_plan *plan)
{
    /* The vault may have moved while the call was held. */
    const enum kl_status st = w->hold.until_us != 0 ? kl_find_group(w, true) : KL_OK;

    return st == KL_OK ? plan_read(w, plan) : st;
}

static void proposal_done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                          struct kl_bytes result)
{
    struct kl_work *w = p->arg;

    w->outcome = status;
    if (status == KL_OK) {
        w->attempt.index = index;
        w->outcome = kl_buf_put(&w->result, result.ptr, result.len);
    }
    kl_work_resume(w);
}

static void wait_done(void *arg, enum kl_status status)
{
    struct kl_work *w = arg;

    w->outcome = status;
    kl_work_resume(w);
}

/* Returns the monotonic time after which the planned command must not enter the log. */
static uint64_t proposal_deadline_us(const struct kl_work *w, const struct kl_plan *plan)
{
    uint64_t now_us, time_ms, outdated_us;

    if (plan->outdated_ms == 0) {
        return w->deadline_us;
    }
    now_us = kl_now_us(w->d);
    time_ms = kl_time_ms(w->d);
    outdated_us = now_us + (plan->outdated_ms > time_ms ? plan->outdated_ms - time_ms : 0) * 1000;
    return outdated_us < w->deadline_us ? outdated_us : w->deadline_us;
}

/* The cluster's own rotations and renewals continue, because an expiry would cause an outage. */
static bool must_not_grow(const struct kl_work *w)
{
    const struct kl_node_view *node = w->d->o.node;

    return w->caller.key != 0 && w->call.route->scope == KL_SCOPE_VAULT && node->may_grow != NULL &&
           !node->may_grow(node->ctx, w->call.group, kl_work_vault_name(w));
}

/* Proposes the planned command to the call's group. On KL_OK the call is waiting and must not be
 * touched any more. */
static enum kl_status propose(struct kl_work *w, struct kl_plan *plan)
{
    enum kl_status st;

    w->attempt.proposal = (struct kl_proposal){
        .command = plan->command, /* The proposal takes ownership of the buffer. */
        .give_up_us = proposal_deadline_us(w, plan),
        .caller = w->caller.key,
        .must_not_grow = must_not_grow(w),
        .upkeep = plan->upkeep,
        .done = proposal_done,
        .arg = w,
    };
    plan->command = KL_BUF(0);
    kl_work_park(w, KL_CALL_PROPOSING);
    st = kl_group_propose(w->call.group, &w->attempt.proposal);
    if (st != KL_OK) {
        kl_work_unpark(w);
        kl_buf_wipe(&w->attempt.proposal.command);
    }
    return st == KL_CLOSED ? KL_UNAVAILABLE : st;
}

/* Starts the planned step. On KL_OK the call is waiting and must not be touched any more. */
static enum kl_status begin_step(struct kl_work *w, struct kl_plan *plan)
{
    enum kl_status st;

    if (w->answered || kl_now_us(w->d) >= w->deadline_us) {
        return KL_TIMEOUT;
    }
    if (w->emergency) {
        return KL_UNAVAILABLE; /* Old permissions must never lead to a change. */
    }
    st = kl_record_step(w, plan);
    if (st != KL_OK) {
        return st;
    }
    w->then = plan->then;
    w->attempt.may_become_outdated = plan->outdated_ms != 0;
    kl_buf_clear(&w->result);
    switch (plan->step) {
    case KL_STEP_PROPOSE:
        return propose(w, plan);
    case KL_STEP_REMOTE:
        return kl_remote_start(w, plan);
    case KL_STEP_FAN_OUT:
        return kl_fan_out_start(w, plan->fan_out);
    default:
        assert(plan->step == KL_STEP_WAIT);
        kl_work_park(w, KL_CALL_OPERATION);
        plan->start(&w->call, wait_done, w);
        return KL_OK;
    }
}

/* ---- states ---- */

/* The stay of a call on a worker. The functions that take it return true if the call is waiting and
 * must not be touched any more. Otherwise `status` is the call's result. */
struct run {
    struct kl_call_runner *runner;
    enum kl_slot slot; /* The concurrency slot that the worker holds. */
    enum kl_status status;
};

void kl_work_set_state(struct kl_work *w, enum kl_call_state state)
{
    static const enum kl_phase phases[] = {
        [KL_CALL_RUNNING] = KL_PHASE_WORK,     [KL_CALL_NEEDS_SLOT] = KL_PHASE_SLOT,
        [KL_CALL_CONFIRMING] = KL_PHASE_NODES, [KL_CALL_PROPOSING] = KL_PHASE_COMMIT,
        [KL_CALL_REMOTE] = KL_PHASE_NODES,     [KL_CALL_OPERATION] = KL_PHASE_NODES,
        [KL_CALL_HELD] = KL_PHASE_NODES,       [KL_CALL_WATCHING] = KL_PHASE_EVENTS,
        [KL_CALL_FORWARDED] = KL_PHASE_NODES,  [KL_CALL_CATCHING_UP] = KL_PHASE_NODES,
    };
    const bool watches_at_leader = state == KL_CALL_FORWARDED && kl_work_may_wait(w);

    assert(state != KL_CALL_NEW && (state == KL_CALL_RUNNING) != (w->state == KL_CALL_RUNNING));
    w->state = state;
    kl_work_enter(w, watches_at_leader ? KL_PHASE_EVENTS : phases[state]);
}

/* Returns KL_OK unless it is too late to run the call's handler. */
static enum kl_status check_deadline(const struct kl_work *w)
{
    return w->answered || w->entered_us >= w->deadline_us ? KL_TIMEOUT : KL_OK;
}

/* Acquires the concurrency slot that a slow call needs, unless the worker already holds it. */
static bool take_slot(struct run *run, struct kl_work *w)
{
    const enum kl_slot slot = w->call.slot;
    bool waits = false;

    if (slot != run->slot) {
        run->status = kl_slot_begin(run->runner, w, &waits);
        run->slot = run->status == KL_OK && !waits ? slot : KL_SLOT_NONE;
    }
    return waits;
}

/* Carries out plans until the call has to wait or ends. */
static bool carry_out(struct run *run, struct kl_work *w, struct kl_plan *plan)
{
    for (;;) {
        struct kl_plan next;

        run->status = retry_without_cache(w, run->status, plan);
        if (w->arena.no_memory) {
            /* With KL_UNAVAILABLE, a handler reports that its change may have been applied. */
            run->status =
                w->attempt.index != 0 && run->status == KL_UNAVAILABLE ? run->status : KL_NO_MEMORY;
        } else if (kl_confirm_is_due(w, run->status, plan)) {
            kl_buf_wipe(&plan->command);
            if (w->attempt.proofs.by_commit) {
                discard_plan(w);
            }
            run->status = kl_confirm_start(run->runner, w);
            if (run->status == KL_OK) {
                return true;
            }
        }
        if (run->status != KL_OK || plan->step == KL_STEP_REPLY) {
            kl_buf_wipe(&plan->command);
            return false;
        }
        next = *plan;
        *plan = (struct kl_plan){.step = KL_STEP_REPLY};
        if (next.step != KL_STEP_AGAIN) {
            run->status = begin_step(w, &next);
            if (run->status == KL_OK) {
                return true;
            }
            kl_buf_wipe(&next.command);
            run->status = next.then(&w->call, run->status, (struct kl_bytes){NULL, 0}, plan);
        } else if (++w->attempt.replans <= KL_REPLANS_MAX) {
            discard_plan(w);
            (void)take_slot(run, w); /* A second plan never waits for its slot. */
            run->status = plan_read(w, plan);
        } else {
            run->status = KL_CHANGED;
        }
    }
}

/* Returns true if a slow call should get its proofs first, so that it queues only once for its slot. */
static bool confirms_before_slot(struct run *run, struct kl_work *w)
{
    struct kl_group *group = w->call.route->barrier ? w->call.group : NULL;

    if (w->call.slot == run->slot || (group != NULL && kl_group_may_read(group) != KL_OK)) {
        return false;
    }
    run->status = kl_confirm_require(w, group);
    return run->status != KL_OK;
}

/* Runs the handler from its start, and carries out its plans. */
static bool run_handler(struct run *run, struct kl_work *w)
{
    struct kl_plan first = {.step = KL_STEP_REPLY};

    run->status = check_deadline(w);
    if (run->status != KL_OK) {
        return false;
    }
    while (!confirms_before_slot(run, w)) {
        if (take_slot(run, w)) {
            return true;
        }
        if (run->status == KL_OK) {
            run->status = retry_without_cache(w, plan_first(w, &first), &first);
        }
        if (run->status != KL_CHANGED || w->call.slot == run->slot) {
            break;
        }
        discard_plan(w); /* The handler asked for a slot, and runs again while holding it. */
        run->status = KL_OK;
    }
    return carry_out(run, w, &first);
}

/* Continues after the checks of prepare.c, whose result is in run->status. They may need a round,
 * or a second lookup of the vault without the cache. */
static bool continue_after_checks(struct run *run, struct kl_work *w)
{
    struct kl_plan none = {.step = KL_STEP_REPLY};

    return run->status == KL_OK ? run_handler(run, w) : carry_out(run, w, &none);
}

/* Passes the result of the completed step to the handler's continuation, which makes the next
 * plan. */
static bool continue_after_step(struct run *run, struct kl_work *w)
{
    struct kl_plan next = {.step = KL_STEP_REPLY};

    if (w->outcome == KL_TIMEOUT && w->attempt.may_become_outdated &&
        kl_now_us(w->d) < w->deadline_us) {
        kl_work_read_clocks(w);
        next.step = KL_STEP_AGAIN;
        run->status = KL_OK;
    } else {
        run->status = w->then(&w->call, w->outcome, kl_buf_bytes(&w->result), &next);
    }
    return carry_out(run, w, &next);
}

/* Forgets the last attempt, and keeps only the result of the wait in the state `after`. */
static void begin_attempt(struct kl_work *w, enum kl_call_state after)
{
    struct kl_attempt next = {.fresh = after == KL_CALL_HELD};

    if (after == KL_CALL_CATCHING_UP) {
        next.follower = w->attempt.follower;
    }
    w->attempt = next;
    if (after == KL_CALL_WATCHING) {
        /* The handler keeps its state, which says how much of the feed it can skip. The time
         * limit for a move starts again. */
        w->hold = (struct kl_hold){.status = KL_OK};
    } else {
        discard_plan(w);
    }
}

/* Starts a call again that was held for a vault move, unless it must wait longer. */
static bool continue_after_hold(struct run *run, struct kl_work *w)
{
    if (kl_moved_resume(w, &run->status)) {
        return true;
    }
    if (run->status != KL_OK) {
        w->attempt.home = 0; /* The call must not be held again. */
        return false;
    }
    begin_attempt(w, KL_CALL_HELD);
    return run_handler(run, w);
}

/* Starts a call again that has waited for events. */
static bool continue_after_events(struct run *run, struct kl_work *w)
{
    begin_attempt(w, KL_CALL_WATCHING);
    run->status = w->outcome == KL_OK ? kl_prepare_again(w) : w->outcome;
    return continue_after_checks(run, w);
}

/* Starts a call again that has waited for this follower. If the wait has failed, the call is
 * redirected this time. */
static bool continue_after_catch_up(struct run *run, struct kl_work *w)
{
    begin_attempt(w, KL_CALL_CATCHING_UP);
    (void)kl_work_take_proven_time(w);
    run->status = check_deadline(w);
    run->status = run->status == KL_OK ? kl_prepare_again(w) : run->status;
    return continue_after_checks(run, w);
}

/* Continues a call that has left `state`. */
static bool continue_from(enum kl_call_state state, struct run *run, struct kl_work *w)
{
    switch (state) {
    case KL_CALL_NEW:
        run->status = check_deadline(w);
        run->status = run->status == KL_OK ? kl_prepare(w) : run->status;
        return continue_after_checks(run, w);
    case KL_CALL_CONFIRMING:
        run->status = check_deadline(w);
        run->status = run->status == KL_OK ? kl_confirm_finish(w) : run->status;
        return continue_after_checks(run, w);
    case KL_CALL_NEEDS_SLOT:
        return run_handler(run, w);
    case KL_CALL_PROPOSING:
    case KL_CALL_OPERATION:
        return continue_after_step(run, w);
    case KL_CALL_REMOTE:
        return kl_remote_continue(w) || continue_after_step(run, w);
    case KL_CALL_HELD:
        return continue_after_hold(run, w);
    case KL_CALL_WATCHING:
        return continue_after_events(run, w);
    case KL_CALL_CATCHING_UP:
        return continue_after_catch_up(run, w);
    case KL_CALL_FORWARDED:
        return kl_forward_continue(w, &run->status);
    case KL_CALL_RUNNING:
        break;
    }
    assert(!"a running call is never in the queue");
    return false;
}

/* Lets a call wait that has a result, if a later attempt or another node can give a better one. */
static bool postpone_reply(struct run *run, struct kl_work *w)
{
    kl_emergency_defer(w, &run->status);
    return kl_moved_hold(w, &run->status) || kl_follower_wait(w, run->status) ||
           kl_forward_start(w, &run->status) || kl_wait_start(w, run->status);
}

void kl_serve(struct kl_call_runner *r, struct kl_work *w)
{
    const enum kl_call_state state = w->state;
    struct run run = {.runner = r, .slot = KL_SLOT_NONE, .status = KL_UNAVAILABLE};
    bool waits = false;

    kl_work_set_state(w, KL_CALL_RUNNING);
    if (state == KL_CALL_CONFIRMING) {
        kl_confirm_hold(r, w);
    }
    /* A slot that was passed to this call must be taken and released even after a timeout. */
    if (state == KL_CALL_NEEDS_SLOT && kl_slot_begin(r, w, &waits) == KL_OK) {
        run.slot = w->call.slot;
    }
    if (state == KL_CALL_FORWARDED) {
        waits = continue_from(state, &run, w); /* The leader's reply is final. */
    } else if (!w->stopped) {
        waits = continue_from(state, &run, w) || postpone_reply(&run, w);
    }
    if (!waits) {
        finish(r, w, run.status);
    }
    if (run.slot != KL_SLOT_NONE) {
        kl_slot_end(r, run.slot);
    }
}
