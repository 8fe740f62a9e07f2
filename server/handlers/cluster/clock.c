/*
 * Reports the cluster's time, and implements Cluster.ConfirmTime, with which an operator confirms
 * that the nodes' clocks are right.
 *
 * A step forward has two phases. First every group commits an allowance for it. Then the leader of
 * the metadata group takes the step and writes an entry, which all nodes follow. Only after that does
 * --step ask the groups to give up their allowances. An interrupted step thus only delays purges, and
 * can be repeated.
 */
#include "server/handlers/parts.h"

#include "server/core/calendar.h"
#include "server/runtime/cluster_clock.h"

#include <inttypes.h>
#include <stdio.h>

uint64_t kl_call_schedule_ms(const struct kl_call *call)
{
    return kl_core_calendar_ms(&call->read->view, call->time_ms);
}

enum kl_status kl_clock_message(struct kl_arena *arena, const struct kl_clock_view *view,
                                Kluis__V1__ClockStatus **out)
{
    Kluis__V1__ClockStatus *s = kl_arena_message(arena, &kluis__v1__clock_status__descriptor);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->time_ms = view->time_ms;
    s->wall_ms = view->wall_ms;
    s->clocks_ms = view->clocks_ms;
    s->lead_ms = view->lead_ms;
    s->lag_ms = view->lag_ms;
    s->held = view->held;
    s->heard = (uint32_t)view->heard;
    s->majority = (uint32_t)view->majority;
    s->reason = kl_arena_text(arena, view->why);
    *out = s;
    return KL_OK;
}

void kl_clock_of_node(const struct kl_clock_view *view, Kluis__V1__NodeStatus *node)
{
    for (size_t i = 0; i < view->nodes_n; i++) {
        if (view->nodes[i].node_id == node->node_id) {
            node->clock_known = view->nodes[i].known;
            node->clock_ahead_ms = view->nodes[i].ahead_ms;
        }
    }
}

/* ---- confirming the time ---- */

/* Answers with the node's new state. `what` says for the audit log what happened to the time. */
static enum kl_status answer(struct kl_call *call, const char *what, struct kl_plan *plan)
{
    Kluis__V1__ClusterConfirmTimeResponse *r = kl_response(call);
    struct kl_clock_view view;

    plan->step = KL_STEP_REPLY;
    call->node->clock(call->node->ctx, &view);
    (void)snprintf(call->subject, sizeof call->subject, "%s lead_ms %" PRId64, what, view.lead_ms);
    return r == NULL ? KL_NO_MEMORY : kl_clock_message(call->arena, &view, &r->clock);
}

/* Clients would retry KL_CHANGED automatically, but the operator must check the clocks again. */
static enum kl_status refuse_mismatch(struct kl_call *call)
{
    return kl_call_field(call, KL_INVALID_ARGUMENT, "clocks_ms",
                         "the confirmed time does not match the nodes' current clocks; check "
                         "the clocks and confirm again");
}

/* Confirms the clocks on this node, from which the other nodes adopt the result. */
static enum kl_status confirm_here(struct kl_call *call, bool step, const char *what,
                                   struct kl_plan *plan)
{
    const Kluis__V1__ClusterConfirmTimeRequest *req = (const void *)call->request;
    const enum kl_status st = call->node->confirm_time(call->node->ctx, req->clocks_ms, step);

    return st == KL_CHANGED ? refuse_mismatch(call) : st == KL_OK ? answer(call, what, plan) : st;
}

static enum kl_status continue_step(struct kl_call *call, enum kl_status status,
                                    struct kl_bytes packed, struct kl_plan *plan)
{
    const Kluis__V1__ClusterConfirmTimeRequest *req = (const void *)call->request;
    const struct kl_node_view *node = call->node;
    Kluis__V1__StepTimeRequest *ask = call->state;
    char why[sizeof call->explanation];
    enum kl_status st;

    (void)packed;
    plan->step = KL_STEP_REPLY;
    if (status != KL_OK) {
        (void)snprintf(why, sizeof why,
                       "group %u of region %s did not record the step of the cluster time; repeat "
                       "the command when that group has a leader",
                       (unsigned)ask->group, node->placement(node->ctx, (uint16_t)ask->group).home);
        return kl_call_field(call, status, "group", why);
    }
    if (ask->take) {
        node->step_time(node->ctx, ask->to_ms);
        if (!req->step) {
            return confirm_here(call, false, "allowance", plan);
        }
        ask->take = false;
        ask->give_up = true;
    }
    ask->group = kl_node_group_after(node, (uint16_t)ask->group);
    if (ask->group == 0 && ask->give_up) {
        return confirm_here(call, false, "step", plan);
    }
    ask->take = ask->group == 0;
    st = kl_plan_remote(KL_RPC(Internal, StepTime), (uint16_t)ask->group, &ask->base, continue_step,
                        plan);
    plan->copy = ask->take ? KL_COPY_CHANGE : KL_COPY_NONE;
    return st;
}

enum kl_status kl_plan_cluster_confirm_time(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterConfirmTimeRequest *req = (const void *)call->request;
    Kluis__V1__StepTimeRequest *ask;
    struct kl_clock_view view;
    enum kl_status st;
    bool behind;

    plan->step = KL_STEP_REPLY;
    (void)snprintf(call->subject, sizeof call->subject, "clocks_ms %" PRIu64, req->clocks_ms);
    call->node->clock(call->node->ctx, &view);
    behind = kl_lag_between(view.time_ms, view.clocks_ms) > 0;
    if (!view.adjustable) {
        return KL_UNAVAILABLE; /* The node's clock has not seen the raise to the floor yet. */
    }
    /* While the cluster time is ahead, the time that an earlier step skipped has not passed. */
    if (!behind && (!req->step || kl_lag_between(view.time_ms, view.clocks_ms) < 0)) {
        return confirm_here(call, false, "kept", plan);
    }
    if (!view.settled || view.heard < view.majority) {
        return KL_UNAVAILABLE;
    }
    if (!kl_clocks_match(view.clocks_ms, req->clocks_ms)) {
        return refuse_mismatch(call);
    }
    call->state = ask = kl_arena_message(call->arena, &kluis__v1__step_time_request__descriptor);
    if (ask == NULL) {
        return KL_NO_MEMORY;
    }
    ask->from_ms = view.time_ms;
    ask->to_ms = behind ? view.clocks_ms : view.time_ms;
    ask->give_up = !behind; /* There is no step to take first. */
    st = kl_plan_remote(KL_RPC(Internal, StepTime), 0, &ask->base, continue_step, plan);
    plan->copy = ask->give_up ? KL_COPY_CHANGE : KL_COPY_NONE;
    return st;
}

enum kl_status kl_plan_internal_step_time(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__StepTimeRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ClockUpdate update = KLUIS__LOG__CLOCK_UPDATE__INIT;
    Kluis__Store__TimeStep step = KLUIS__STORE__TIME_STEP__INIT;
    enum kl_status st = kl_command_add_copy(call, req->audit, &command);

    if (st != KL_OK) {
        return st;
    }
    /* This node must agree that the time has come, because a step cannot be undone. */
    if (call->time_ms == 0 || (req->to_ms > call->calendar_ms + KL_CLOCK_AGREE_MS &&
                               req->to_ms > call->time_ms + KL_CLOCK_AGREE_MS)) {
        return KL_UNAVAILABLE;
    }
    /* The group's deletions are measured by this node's time, which may be a little earlier. */
    step.from_ms = call->time_ms < req->from_ms ? call->time_ms : req->from_ms;
    step.to_ms = req->to_ms;
    step.give_up = req->give_up;
    if (req->take && call->node->step_time != NULL) {
        call->node->step_time(call->node->ctx, req->to_ms);
    }
    update.step = req->take ? NULL : &step;
    update.calendar_ms = call->calendar_ms;
    command.op_case = KLUIS__LOG__COMMAND__OP_CLOCK_UPDATE;
    command.clock_update = &update;
    return kl_plan_propose(call, &command, true, kl_answer_done, plan);
}
