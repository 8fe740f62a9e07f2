/*
 * Validates the lifetime policies of keys and certificates, and converts them to and from API
 * messages.
 */
#include "server/handlers/keys/lifetimes.h"

#include <stdio.h>
#include <strings.h>

enum { ACTIONS_MAX = 2, DAY_S = 86400, ACTION_DAYS_MIN = 7, EXPIRY_DAYS_MIN = 28 };

/* Action names, indexed by enum kl_lifetime_action: row 0 for keys and row 1 for certificates. */
static const char *const names[2][3] = {{"", "Rotate", "Notify"},
                                        {"", "AutoRenew", "EmailContacts"}};

/* Returns the minimum length of a span in days, counting each month as 28 days. */
static uint64_t days_of(const Kluis__Store__Span *span)
{
    return span->months * 28ull + span->seconds / DAY_S;
}

/* Keeps the text of a span that would be formatted differently. The text is borrowed. Lower case is
 * accepted but not kept, because it is not ISO 8601 and other clients could not read it. */
static void keep_text(Kluis__Store__Span *span, const char *text)
{
    char usual[KL_SPAN_TEXT_MAX];

    kl_span_format(span, usual);
    if (span != NULL && strcmp(text, usual) != 0 && strpbrk(text, "pymwdths") == NULL) {
        span->text = kl_pb_text(text);
    }
}

/* Parses an ISO 8601 duration of at least days_min days into *room and points *slot at it. An empty
 * text sets *slot to NULL. */
static enum kl_status read_span(struct kl_call *call, const char *field, const char *text,
                                unsigned days_min, Kluis__Store__Span *room,
                                Kluis__Store__Span **slot)
{
    char explanation[128];

    *slot = NULL;
    if (text[0] == 0) {
        return KL_OK;
    }
    if (kl_span_parse(text, room) != KL_OK || days_of(room) < days_min) {
        (void)snprintf(
            explanation, sizeof explanation,
            "the value must be an ISO 8601 duration of %u days or more, such as P90D, P3M or P1Y",
            days_min);
        return kl_call_field(call, KL_INVALID_ARGUMENT, field, explanation);
    }
    *slot = room;
    return KL_OK;
}

static enum kl_status read_action(struct kl_call *call, bool certificate,
                                  const Kluis__V1__LifetimeAction *from, struct kl_lifetime *out,
                                  size_t i)
{
    Kluis__Store__LifetimeAction *to = &out->actions[i];
    enum kl_status st;

    *to = (Kluis__Store__LifetimeAction)KLUIS__STORE__LIFETIME_ACTION__INIT;
    for (uint32_t k = KL_LIFETIME_RENEW; k <= KL_LIFETIME_NOTIFY; k++) {
        to->action = strcasecmp(from->action, names[certificate][k]) == 0 ? k : to->action;
    }
    if (to->action == KL_LIFETIME_NONE || (i == 1 && out->actions[0].action == to->action)) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "actions.action",
            certificate ? "the action must be AutoRenew or EmailContacts, each at most once"
                        : "the action must be Rotate or Notify, each at most once");
    }
    st = read_span(call, "actions.after_create", from->after_create, ACTION_DAYS_MIN,
                   &out->after[i], &to->after_create);
    if (st == KL_OK) {
        st = read_span(call, "actions.before_expiry", from->before_expiry,
                       certificate ? 1 : ACTION_DAYS_MIN, &out->before[i], &to->before_expiry);
    }
    if (st == KL_OK && from->percent != 0 && (!certificate || from->percent > 99)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "actions.percent",
                             certificate ? "the percentage must be 1 to 99"
                                         : "a percentage is allowed only in certificate policies");
    }
    to->percent = from->percent;
    if (st == KL_OK &&
        (to->after_create != NULL) + (to->before_expiry != NULL) + (to->percent != 0) != 1) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "actions",
            certificate ? "each action needs exactly one of percent and before_expiry"
                        : "each action needs exactly one of after_create and before_expiry");
    }
    out->list[i] = to;
    return st;
}

/* Returns true if a week of margin remains for every possible creation date. With `before`, the
 * margin runs from creation to `action` before expiry; otherwise from `action` after creation to
 * expiry. Testing four years of dates covers all month lengths. */
static bool leaves_a_week(const Kluis__Store__Span *expires, const Kluis__Store__Span *action,
                          bool before)
{
    enum { DAYS = 4 * 365 + 1, WEEK = 7 };
    const uint64_t week_ms = WEEK * KL_DAY_MS;

    for (uint64_t day = 0; day < DAYS; day++) {
        const uint64_t made_ms = (DAYS * WEEK + day) * KL_DAY_MS;
        const uint64_t end_ms = kl_span_after(made_ms, expires, KL_DAY_MS);
        const uint64_t acted_ms = before ? kl_span_before(end_ms, action, KL_DAY_MS)
                                         : kl_span_after(made_ms, action, KL_DAY_MS);

        if (before ? acted_ms < made_ms + week_ms : end_ms < acted_ms + week_ms) {
            return false;
        }
    }
    return true;
}

/* Returns true for the notice that a key gets when its policy names none. Clients read it as part
 * of every policy and write it back, so it must be valid with every expiry. */
static bool is_default_notice(const Kluis__Store__LifetimeAction *a)
{
    return a->action == KL_LIFETIME_NOTIFY && a->before_expiry->months == 0 &&
           a->before_expiry->seconds == (uint64_t)KL_EXPIRY_NOTICE_DAYS * DAY_S;
}

/* Checks that the actions are consistent with expires_after, so that no version is replaced within
 * a week of its creation or too close to its expiry. */
static enum kl_status check_together(struct kl_call *call, bool certificate,
                                     const struct kl_lifetime *l)
{
    const Kluis__Store__Span *expires = l->policy.expires_after;

    for (size_t i = 0; i < l->policy.n_actions; i++) {
        const Kluis__Store__LifetimeAction *a = &l->actions[i];

        if (!certificate && expires == NULL && a->before_expiry != NULL &&
            a->action == KL_LIFETIME_RENEW) {
            return kl_call_field(
                call, KL_INVALID_ARGUMENT, "expires_after",
                "a Rotate action with before_expiry needs expires_after; otherwise the next "
                "version would never expire and rotation would stop");
        }

        if (expires != NULL && a->before_expiry != NULL && !is_default_notice(a) &&
            !leaves_a_week(expires, a->before_expiry, true)) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, "actions.before_expiry",
                                 "the duration must be at least 7 days less than expires_after");
        }
        if (expires != NULL && a->after_create != NULL &&
            !leaves_a_week(expires, a->after_create, false)) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, "actions.after_create",
                                 "the duration must be at least 7 days less than expires_after");
        }
    }
    return KL_OK;
}

enum kl_status kl_field_lifetime(struct kl_call *call, bool certificate, size_t n,
                                 Kluis__V1__LifetimeAction *const *actions,
                                 const char *expires_after, struct kl_lifetime *out)
{
    enum kl_status st = KL_OK;

    out->policy = (Kluis__Store__LifetimePolicy)KLUIS__STORE__LIFETIME_POLICY__INIT;
    if (n > ACTIONS_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "actions",
                             "a policy can have at most two actions");
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        st = read_action(call, certificate, actions[i], out, i);
    }
    if (st == KL_OK) {
        st = read_span(call, "expires_after", expires_after, EXPIRY_DAYS_MIN, &out->expires_after,
                       &out->policy.expires_after);
    }
    if (st == KL_OK && !certificate) {
        keep_text(out->policy.expires_after, expires_after);
        for (size_t i = 0; i < n; i++) {
            keep_text(out->actions[i].after_create, actions[i]->after_create);
            keep_text(out->actions[i].before_expiry, actions[i]->before_expiry);
        }
    }
    out->policy.actions = out->list;
    out->policy.n_actions = n;
    return st == KL_OK ? check_together(call, certificate, out) : st;
}

/* ---- conversion to API messages ---- */

char *kl_lifetime_span_text(struct kl_arena *arena, const Kluis__Store__Span *span)
{
    char text[KL_SPAN_TEXT_MAX];

    kl_span_format(span, text);
    return kl_arena_text(arena, span != NULL && span->text[0] != 0 ? span->text : text);
}

Kluis__V1__LifetimeAction **kl_lifetime_action_messages(struct kl_arena *arena,
                                                        const Kluis__Store__LifetimePolicy *policy,
                                                        bool certificate, size_t *n)
{
    const size_t count = policy == NULL ? 0 : policy->n_actions;
    Kluis__V1__LifetimeAction **to =
        kl_arena_messages(arena, &kluis__v1__lifetime_action__descriptor, count);

    *n = to == NULL ? 0 : count;
    for (size_t i = 0; i < *n; i++) {
        const Kluis__Store__LifetimeAction *from = policy->actions[i];

        if (from->action <= KL_LIFETIME_NOTIFY) {
            to[i]->action = kl_arena_text(arena, names[certificate][from->action]);
        }
        to[i]->percent = from->percent;
        to[i]->after_create = kl_lifetime_span_text(arena, from->after_create);
        to[i]->before_expiry = kl_lifetime_span_text(arena, from->before_expiry);
    }
    return to;
}

enum kl_status kl_call_day(struct kl_call *call, uint64_t *day_ms)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(&call->read->view, call->arena, &group);

    if (st == KL_OK) {
        *day_ms = group->day_ms;
    }
    kl_arena_rewind(call->arena, mark); /* Lists call this function for each entry. */
    return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
}
