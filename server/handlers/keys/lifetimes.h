/*
 * Converts lifetime policies, which schedule the rotation of keys and the renewal of certificates,
 * between their API form and their stored form.
 */
#ifndef KL_HANDLERS_KEYS_LIFETIMES_H
#define KL_HANDLERS_KEYS_LIFETIMES_H

#include "server/core/lifetime.h"
#include "server/handlers/parts.h"

/* A lifetime policy for a command, with storage for its parts. It points into itself, so do not
 * move it. */
struct kl_lifetime {
    Kluis__Store__LifetimePolicy policy;
    Kluis__Store__LifetimeAction actions[2], *list[2];
    Kluis__Store__Span after[2], before[2], expires_after;
};

/* Validates a requested lifetime policy and converts it into *out. On failure, records the field in
 * the call. `certificate` selects the action names of certificates. An empty expires_after means no
 * expiry. */
KL_MUST_USE enum kl_status kl_field_lifetime(struct kl_call *call, bool certificate, size_t n,
                                             Kluis__V1__LifetimeAction *const *actions,
                                             const char *expires_after, struct kl_lifetime *out);
/* Converts the actions of a stored policy, which may be NULL, and sets *n to their number. */
Kluis__V1__LifetimeAction **kl_lifetime_action_messages(struct kl_arena *arena,
                                                        const Kluis__Store__LifetimePolicy *policy,
                                                        bool certificate, size_t *n);
/* Returns a span as an ISO 8601 duration, or "" for NULL. */
char *kl_lifetime_span_text(struct kl_arena *arena, const Kluis__Store__Span *span);
/* Reads the length of a day in the call's group, in milliseconds. Test clusters use short days. */
KL_MUST_USE enum kl_status kl_call_day(struct kl_call *call, uint64_t *day_ms);

/* ---- the outcome of a lifetime action (lifetime_actions.c) ---- */

struct kl_action_failure {
    char text[KL_ACTION_FAILURE_MAX + 1]; /* Empty if nothing has failed. */
};
/* Describes a failure as "WHAT: WHY", shortened to fit. */
void kl_action_failed(struct kl_action_failure *out, const char *what, const char *why);
/* Plans the answer to an ActRequest: a command that marks the action as done if again_ms is 0, and
 * otherwise schedules the next one at again_ms. `failure` may be NULL. It is stored until then,
 * and the leader reports it as a health problem. */
KL_MUST_USE enum kl_status kl_plan_acted(struct kl_call *call, uint64_t again_ms,
                                         struct kl_action_failure *failure, struct kl_plan *plan);

#endif
