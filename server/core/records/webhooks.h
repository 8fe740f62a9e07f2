/*
 * Stores and reads webhooks, which need feature level 15. A webhook is an item of its vault, and
 * holds a cursor into the vault's event feed. An index lists the webhooks of a group, so that the
 * leader finds them without looking at any other vault.
 */
#ifndef KL_CORE_RECORDS_WEBHOOKS_H
#define KL_CORE_RECORDS_WEBHOOKS_H

#include "server/core/records/events.h"
#include "server/core/records/txn.h"

#include "item.pb-c.h"

enum { KL_WEBHOOKS_MAX = 16 }; /* The number of webhooks in one vault. */

/* Updates the index after the item at this store key was stored or deleted. Ignores other keys. */
void kl_webhook_index(struct kl_txn *txn, struct kl_key item, bool stored);

/* Passes the group's webhooks to `fn` in the order of vault id and name, until it returns false.
 * The arguments are valid only during the call. */
typedef bool (*kl_webhook_fn)(void *arg, struct kl_bytes vault_id, const char *name);
KL_MUST_USE enum kl_status kl_core_webhooks(const struct kl_view *view, kl_webhook_fn fn,
                                            void *arg);

struct kl_webhook {
    Kluis__Store__VaultRecord *vault;
    Kluis__Store__ItemRecord *record;
    Kluis__Item__Webhook *value;
};
/* Loads a webhook. Returns KL_NOT_FOUND also if its vault is deleted or is not served by this group.
 * Always release *out with kl_webhook_done(). */
KL_MUST_USE enum kl_status kl_core_webhook(const struct kl_view *view, struct kl_bytes vault_id,
                                           const char *name, struct kl_webhook *out);
void kl_webhook_done(struct kl_webhook *webhook);

/* Returns the position after the newest event of the vault. */
KL_MUST_USE enum kl_status kl_core_feed_end(const struct kl_view *view, struct kl_bytes vault_id,
                                            struct kl_event_place *out);

/* The events that follow a cursor. */
struct kl_backlog {
    bool suspended; /* The cursor predates a cluster restore. The other members are then zero. */
    bool gap;       /* Events after the cursor have expired. */
    struct kl_event_place after; /* The cursor or, after a gap, the last expired event. */
    uint32_t count;
    bool more;          /* More events follow than were counted. */
    uint64_t oldest_ms; /* The time of the first event; 0 if there is none. */
};
/* Counts up to `max` events after the cursor. */
KL_MUST_USE enum kl_status kl_core_backlog(const struct kl_view *view, struct kl_bytes vault_id,
                                           struct kl_event_place cursor, uint32_t max,
                                           struct kl_backlog *out);

static inline bool kl_place_is_before(struct kl_event_place a, struct kl_event_place b)
{
    return a.index < b.index || (a.index == b.index && a.n < b.n);
}

#endif
