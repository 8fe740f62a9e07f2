/*
 * The event feed, which lists the changes to a vault and its objects in log order. A command writes
 * its event in the same batch as its change, so each event is recorded exactly once, even across
 * leader changes. Events are kept for KL_EVENTS_KEEP_DAYS.
 */
#ifndef KL_CORE_RECORDS_EVENTS_H
#define KL_CORE_RECORDS_EVENTS_H

#include "common/bytes.h"
#include "common/status.h"
#include "common/view.h"

#include "record.pb-c.h"

/* The types of event. Their numbers are stored on disk and must never change. */
enum kl_event_type {
    KL_EVENT_CREATED = 1,     /* a vault was created */
    KL_EVENT_NEW_VERSION = 2, /* an object was created or got a new version */
    KL_EVENT_NEAR_EXPIRY = 3, /* a version expires soon, by default in KL_EXPIRY_NOTICE_DAYS */
    KL_EVENT_EXPIRED = 4,
    KL_EVENT_DELETED = 5,
    KL_EVENT_RECOVERED = 6,
    KL_EVENT_PURGED = 7,
    KL_EVENT_RESTORED = 8,         /* an object or a whole vault was restored from a backup */
    KL_EVENT_POLICY = 9,           /* the access policies or the RBAC setting of a vault changed */
    KL_EVENT_VERSION_DELETED = 10, /* a single version was deleted */
    KL_EVENT_VERSION_RECOVERED = 11,
    KL_EVENT_VERSION_PURGED = 12,
    /* The two types below need feature level 17. */
    KL_EVENT_REVOKED = 13,        /* a version of a certificate was revoked */
    KL_EVENT_SERIAL_REVOKED = 14, /* a certificate authority has revoked a serial number */
    /* The two types below need feature level 18. */
    KL_EVENT_VERSION_DISABLED = 15,
    KL_EVENT_VERSION_ENABLED = 16,
    KL_EVENT_TYPES,
};

/* The position of an event in a vault's feed: the feed index (feed.h) of its log entry, and the
 * event's number within that entry, starting at 1. All zeros means the start of the feed. */
struct kl_event_place {
    uint64_t index;
    uint32_t n;
};

/* Receives one event, which is valid only during the call. Returning false ends the list without
 * consuming this event. */
typedef bool (*kl_event_fn)(void *arg, struct kl_event_place place, uint64_t time_ms,
                            const Kluis__Store__EventRecord *event);

/*
 * Lists the events of a vault after *place, and advances *place to the last event that `fn`
 * accepted. Reads at most `looks` records, and sets *more if further events may follow. Returns
 * KL_TOO_OLD if some events after *place have already been removed.
 */
KL_MUST_USE enum kl_status kl_core_events(const struct kl_view *view, struct kl_bytes vault_id,
                                          struct kl_event_place *place, size_t looks, bool *more,
                                          kl_event_fn fn, void *arg);

/* Returns true if a log entry with this time would look for expired events. */
bool kl_events_expired(const Kluis__Store__AppliedRecord *applied, uint64_t time_ms);

#endif
