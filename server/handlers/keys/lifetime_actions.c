/*
 * Runs the due actions of lifetime policies: key rotation, certificate renewal and notification.
 * The leader requests each action from itself (server/retention/lifetime_runner.c), so that it is
 * handled like any other call and appears in the audit log.
 */
#include "server/handlers/certificates/certificates.h"
#include "server/handlers/certificates/crl.h"

#include <stdio.h>

enum { AGAIN_DAYS = 1, HOURS = 24, AHEAD_MAX_MS = 3 * KL_CLOCK_AGREE_MS };

struct due {
    /* The version is new, and is due only because the schedule is ahead of the calendar time. Until
     * the group's time is corrected, that would renew the object in a loop. */
    bool repeats;
    enum kl_lifetime_action action;
    bool request;  /* The notification stands for AutoRenew, which starts with a signing request. */
    bool internal; /* A CA of the vault signs the certificate. */
};

void kl_action_failed(struct kl_action_failure *out, const char *what, const char *why)
{
    (void)snprintf(out->text, sizeof out->text, "%s: %s", what, why);
    /* The text may quote a name, and the cut may have split a character. */
    for (char *c = out->text; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            *c = '?';
        }
    }
}

enum kl_status kl_plan_acted(struct kl_call *call, uint64_t again_ms,
                             struct kl_action_failure *failure, struct kl_plan *plan)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectActed op = KLUIS__LOG__OBJECT_ACTED__INIT;

    if (failure != NULL) {
        op.failure = failure->text;
    }
    op.kind = req->kind;
    op.vault = req->vault;
    op.name = req->name;
    op.vault_id = req->vault_id;
    op.object_id = req->object_id;
    op.due_ms = req->due_ms;
    op.again_ms = again_ms;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_ACTED;
    command.object_acted = &op;
    return kl_plan_propose(call, &command, true, kl_answer_done, plan);
}

/* Returns true if AutoRenew is due for a certificate that is signed outside kluis. */
static bool request_is_due(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                           const Kluis__Store__Attributes *current, uint64_t day_ms)
{
    Kluis__Store__ObjectRecord renewing = *object;
    Kluis__Store__LifetimePolicy only = KLUIS__STORE__LIFETIME_POLICY__INIT;
    enum kl_lifetime_action action;
    uint64_t due_ms;

    for (size_t i = 0; object->lifetime != NULL && i < object->lifetime->n_actions; i++) {
        if (object->lifetime->actions[i]->action == KL_LIFETIME_RENEW) {
            only.actions = &object->lifetime->actions[i];
            only.n_actions = 1;
        }
    }
    renewing.lifetime = &only;
    due_ms = kl_lifetime_due(&renewing, current, day_ms, &action);
    return action == KL_LIFETIME_NOTIFY && due_ms <= kl_call_schedule_ms(call) && current->enabled;
}

/* Determines the due action from the stored object, because the request may be outdated. */
static enum kl_status find_action(struct kl_call *call, uint64_t day_ms, struct due *due)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    struct kl_object_records found;
    enum kl_status st = kl_requested_object_in(call, &call->read->view, KL_WANT_LIVE, &found);
    const Kluis__Store__ObjectRecord *object = found.object;
    const Kluis__Store__Attributes *current;

    if (st != KL_OK) {
        return st;
    }
    if (object->due_ms != req->due_ms) {
        return KL_NOT_FOUND;
    }
    if (object->due_ms > kl_call_schedule_ms(call)) {
        /* The previous leader's clock was ahead; the action is requested again when it is due. */
        return KL_UNAVAILABLE;
    }
    st = kl_core_version(&call->read->view, call->arena, kl_pb_view(object->object_id),
                         kl_pb_view(object->current_version), &found.version);
    if (st != KL_OK) {
        return st;
    }
    current = found.version->meta->attributes;
    (void)kl_lifetime_due(object, current, day_ms, &due->action);
    due->repeats =
        due->action == KL_LIFETIME_RENEW &&
        kl_call_schedule_ms(call) > call->calendar_ms + day_ms / HOURS + KL_CLOCK_AGREE_MS &&
        current->created_ms + day_ms / HOURS > call->time_ms;
    due->request = request_is_due(call, object, current, day_ms);
    due->internal = object->certificate != NULL && object->certificate->internal_issuer;
    return due->action == KL_LIFETIME_RENEW && !current->enabled
               ? kl_call_field(call, KL_DISABLED, "name", "the current version is disabled")
               : KL_OK;
}

static void note(struct kl_call *call, bool alarming, const char *what, const char *why)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;

    call->alarming = alarming;
    (void)snprintf(call->note, sizeof call->note, "a %s %s vault=%s name=%s%s%s%s",
                   req->kind == KL_KIND_KEY ? "key" : "certificate", what, req->vault, req->name,
                   why[0] == 0 ? "" : " why=\"", why, why[0] == 0 ? "" : "\"");
}

/* Logs and records a renewal that has failed with `st`, and schedules another attempt. */
static enum kl_status plan_retry(struct kl_call *call, enum kl_status st, const struct due *due,
                                 uint64_t day_ms, struct kl_action_failure *failure,
                                 struct kl_plan *plan)
{
    const char *why = call->explanation[0] != 0 ? call->explanation : kl_status_name(st);

    /* The certificates of an internal issuer may be valid for only a day. */
    note(call, true,
         due->internal ? "cannot be renewed and will be retried in an hour"
                       : "cannot be renewed and will be retried in a day",
         why);
    /* Disabling the current version is the way to stop its renewals. */
    if (st != KL_DISABLED) {
        kl_action_failed(failure, "it cannot be renewed", why);
    }
    call->field[0] = call->explanation[0] = 0;
    return kl_plan_acted(
        call, kl_call_schedule_ms(call) + (due->internal ? day_ms / HOURS : AGAIN_DAYS * day_ms),
        failure, plan);
}

/* Returns true if the call's calendar time is ahead of its group's. That happens for a moment when
 * the clocks change, for example while a follower has not noticed a correction yet. Only a change of
 * the group's time repairs wrong dates, so an action must not use any other. */
static bool is_ahead_of_group(struct kl_call *call)
{
    return call->calendar_ms > kl_call_schedule_ms(call) + AHEAD_MAX_MS;
}

enum kl_status kl_plan_internal_act(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    struct due due = {.action = KL_LIFETIME_NONE};
    struct kl_action_failure failure = {""};
    bool planned = false;
    uint64_t day_ms = 0;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    call->effect = NULL;
    call->effect_status = KL_OK;
    if (st == KL_OK && req->kind != KL_KIND_KEY && req->kind != KL_KIND_CERTIFICATE) {
        st =
            kl_call_field(call, KL_INVALID_ARGUMENT, "kind", "the kind must be key or certificate");
    }
    if (st == KL_OK && req->read_chain) {
        return kl_plan_chain_end(call, plan);
    }
    st = st == KL_OK && is_ahead_of_group(call) ? KL_UNAVAILABLE : st;
    st = st == KL_OK ? kl_call_day(call, &day_ms) : st;
    st = st == KL_OK ? kl_crl_act(call, &failure, plan, &planned) : st;
    if (st != KL_OK || planned) {
        return st;
    }
    st = find_action(call, day_ms, &due);
    /* A deleted vault may be recovered, so try again later. */
    if (st == KL_VAULT_NOT_FOUND || (st == KL_OK && due.repeats)) {
        return kl_plan_acted(call, kl_call_schedule_ms(call) + AGAIN_DAYS * day_ms, NULL, plan);
    }
    /* The schedule entry is outdated. If the object has been recovered meanwhile, the action stays
     * due. */
    if (st == KL_NOT_FOUND) {
        return kl_plan_acted(call, req->due_ms, NULL, plan);
    }
    if (st == KL_OK && due.action == KL_LIFETIME_NONE) {
        return kl_plan_acted(call, 0, NULL, plan);
    }
    st = st == KL_OK && due.request ? kl_certificate_ask_renewal(call, plan, &planned) : st;
    if (st == KL_OK && !planned && due.action == KL_LIFETIME_NOTIFY) {
        note(call, true, "has reached the notification date of its policy",
             due.request ? "its signing request waits to be signed and merged" : "");
        return kl_plan_acted(call, 0, NULL, plan);
    }
    call->effect = req->kind == KL_KIND_KEY ? KL_RPC(Keys, Rotate) : KL_RPC(Certificates, Create);
    if (st == KL_OK && !planned) {
        note(call, false, "is being renewed according to its policy", "");
        st =
            req->kind == KL_KIND_KEY ? kl_key_rotate(call, plan) : kl_certificate_renew(call, plan);
    }
    if (st == KL_OK || kl_status_info(st)->retry_safe) {
        return st;
    }
    call->effect_status = st;
    return plan_retry(call, st, &due, day_ms, &failure, plan);
}
