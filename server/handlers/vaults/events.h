/*
 * Declares what the dispatcher needs from the handler of Events.List, to authorize a call by its
 * filters and to let it wait for events (server/rpc/wait.c).
 */
#ifndef KL_HANDLERS_VAULTS_EVENTS_H
#define KL_HANDLERS_VAULTS_EVENTS_H

#include "server/handlers/plan.h"

/* A hashed set of objects. Two sets that share an object have a bit in common, and two others
 * rarely do. */
enum { KL_EVENT_SET_WORDS = 32 };
struct kl_event_set {
    uint64_t bits[KL_EVENT_SET_WORDS];
};

/* Describes the events that a call waits for. */
struct kl_event_interest {
    uint8_t vault_id[KL_ID_LEN];
    /* No selected event lies between the caller's position and this feed index. The dispatcher may
     * raise it, so that the next plan skips the events in between. */
    uint64_t index;
    struct kl_event_set objects;
};

static inline bool kl_route_is_events(const struct kl_route *route)
{
    return route != NULL && route->method->request == &kluis__v1__event_list_request__descriptor;
}

/* Returns the unpacked request of a call to Events.List, or NULL for any other call. */
static inline const Kluis__V1__EventListRequest *kl_events_request(const struct kl_call *call)
{
    return kl_route_is_events(call->route) ? (const Kluis__V1__EventListRequest *)call->request
                                           : NULL;
}

/* Returns the KL_KIND_* that a filter names, or KL_KIND_VAULT if its kind is invalid. */
uint32_t kl_event_filter_kind(const Kluis__V1__EventFilter *filter);
/* Checks the request's filters and wait_ms, and records an invalid field in the call. */
KL_MUST_USE enum kl_status kl_events_check(struct kl_call *call);

/* Returns what a successful call could wait for, or NULL if its response should be sent now. The
 * interest is the handler's state, and is valid until that is freed. */
struct kl_event_interest *kl_events_interest(const struct kl_call *call);

/* Adds the objects of the vault's events after *index to `changed`, and advances *index. Any error
 * means that the waiting calls must read the feed themselves, for example because the vault has
 * been deleted or has moved. */
KL_MUST_USE enum kl_status kl_events_since(const struct kl_view *view, const char *vault,
                                           const uint8_t vault_id[KL_ID_LEN], uint64_t *index,
                                           struct kl_event_set *changed);

bool kl_event_sets_meet(const struct kl_event_set *a, const struct kl_event_set *b);

#endif
