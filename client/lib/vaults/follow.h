/*
 * Declares the follower of an event feed, which the cache and kluis_watch_start() share. It keeps
 * the position, replaces a lost one, pauses after failures, and polls if it gets stale reads.
 *
 * The client's timer thread starts a follower's calls. Unless a comment says otherwise, the caller
 * of each function holds the client's lock, and so does the follower when it calls its owner.
 */
#ifndef KL_CLIENT_FOLLOW_H
#define KL_CLIENT_FOLLOW_H

#include "client/lib/request.h"

struct kl_call;
struct kl_follower;
struct kl_notice;

struct kl_follower_owner {
    /* Writes up to KLUIS_EVENT_FILTERS_MAX filters for the next call, and returns their number.
     * After 0, the follower makes no call until kl_follower_refilter(). */
    size_t (*filters)(void *arg, struct kluis_event_filter *out);
    /* Returns true if the owner is about to add a filter that must apply from the current position.
     * The follower then keeps its position after a reply without events. */
    bool (*holds_position)(void *arg);
    /* Receives events, a new position or a failure. The report is borrowed. */
    void (*report)(void *arg, const struct kluis_watch_report *report);
};

/* Starts following a vault from its newest event. Returns NULL if memory runs out. */
struct kl_follower *kl_follower_new(struct kluis_client *client, const char *vault,
                                    const struct kl_follower_owner *owner, void *arg);
/* Stops a follower, which then calls its owner no more. The client frees it. */
void kl_follower_stop(struct kl_follower *f);
/* Makes the follower ask its owner for the filters again. `at_once` ends a pause after a
 * failure. */
void kl_follower_refilter(struct kl_follower *f, bool at_once);
/* Returns true if the follower has no position yet, and has not failed to get one. */
bool kl_follower_is_starting(const struct kl_follower *f);
/* Returns true if the follower's last call failed. */
bool kl_follower_has_failed(const struct kl_follower *f);
/* Returns true if the follower is known to have no contact with the vault's leader. */
bool kl_follower_is_cut_off(const struct kl_follower *f, uint64_t now_us);

/* Starts or cancels one call that is due and returns true, or lowers *next_us to the time of the
 * next one. Only the timer thread calls it. The lock is released meanwhile. */
bool kl_follow_on_timer(struct kluis_client *client, uint64_t *next_us);
/* Frees all followers and watches of a client that is closing. It needs no lock and no thread. */
void kl_follow_free(struct kluis_client *client);
/* Serves as kl_notice.discard for a notice that is part of an object which the client frees. */
void kl_notice_leave(struct kl_notice *notice);
/* Returns the unfinished call that has this callback argument, or NULL. */
struct kl_call *kl_call_find(const struct kluis_client *client, const void *arg);

/* ---- events.c: one call for events; these functions need no lock ---- */

/* Validates the filters of a wait. Records a failure for kluis_last_error(). */
KL_MUST_USE enum kl_status kl_events_check_filters(const struct kluis_event_filter *filters,
                                                   size_t n);
/* Builds the request for a wait. */
KL_MUST_USE enum kl_status kl_events_request(const struct kluis_client *client, const char *vault,
                                             const struct kluis_event_wait *wait,
                                             uint32_t timeout_ms, struct kl_request *request);
/* Converts the reply to that request. Sets *pause_ms to the pause before the next call, which is 0
 * unless the read was stale, so that the node could not wait for events. */
KL_MUST_USE enum kl_status kl_events_page(const Kluis__V1__Reply *reply, struct kluis_events **out,
                                          uint32_t *pause_ms);

#endif
