/*
 * Keeps a vault's event feed continuous when the vault moves to another group. Needs feature level
 * 14.
 *
 * An event's position contains a log index, and the logs of two groups are unrelated. A moved vault
 * therefore numbers its events with a feed index, which continues from the last index that it used
 * in the source group and then advances with the target's log. For a vault that never moved, the
 * feed index is the log index. A move copies the event records unchanged, so every position that a
 * client holds stays valid.
 */
#ifndef KL_CORE_RECORDS_FEED_H
#define KL_CORE_RECORDS_FEED_H

#include "server/core/records/txn.h"

/* Describes how a group numbers the events of one vault. */
struct kl_feed {
    bool stored;     /* the group has a record of this feed; otherwise the defaults apply */
    bool away;       /* the vault left the group with the log entry `start` */
    uint32_t origin; /* the group in which the vault was created; 0 = it never moved */
    uint32_t log_id; /* with `origin`: the first 4 bytes of that group's GroupRecord.cluster_id */
    uint64_t start;  /* the first log index that belongs to the vault's stay in this group */
    uint64_t base;   /* the last feed index before that stay */
    uint64_t lost;   /* positions up to this feed index predate a cluster restore */
    uint64_t due_ms; /* when the oldest event from before the stay expires; 0 = none is left */
};

/* Returns the feed index of a log entry. Entries from before the vault's arrival map to `base`. */
static inline uint64_t kl_feed_index(const struct kl_feed *feed, uint64_t log_index)
{
    return log_index < feed->start ? feed->base : feed->base + 1 + (log_index - feed->start);
}

/* Returns the last feed index that a cluster restore has invalidated. events_gone is the field of
 * the group's AppliedRecord. */
static inline uint64_t kl_feed_lost(const struct kl_feed *feed, uint64_t events_gone)
{
    return events_gone < feed->start ? feed->lost : kl_feed_index(feed, events_gone);
}

/* A restored log starts at no less than this many entries for each second since 1970, so the last
 * invalidated index gives an upper bound for the time of the restore. */
enum { KL_RESTORED_INDEX_RATE = 1 << 16 };

/* These two read the description of a vault's feed. They return KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_core_feed(const struct kl_view *view, struct kl_bytes vault_id,
                                        struct kl_feed *out);
KL_MUST_USE enum kl_status kl_feed_load(struct kl_txn *txn, struct kl_bytes vault_id,
                                        struct kl_feed *out);
/* Removes the description, after the vault's last event in this group has expired. */
void kl_feed_drop(struct kl_txn *txn, struct kl_bytes vault_id);

/* The handover tells the target of a move how the source numbers the vault's events. */
enum { KL_FEED_HANDOVER_LEN = 4 + 3 * 8 + 4 };
/* Writes the handover of a vault in the source. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_feed_handover(const struct kl_view *view, struct kl_bytes vault_id,
                                            uint8_t out[KL_FEED_HANDOVER_LEN]);
/* Returns the key under which the target keeps the handover until the activation. */
struct kl_key kl_key_feed_handover(struct kl_bytes vault_id);
/* Returns true if the vault is frozen for a move, so that its events must not expire now. */
bool kl_feed_is_frozen(const struct kl_txn *txn, struct kl_bytes vault_id);

/* The functions below return KL_OK or a fault. */

/* Ends the feed in the source. Call it at the switch, and again when the source gives up the
 * data. The caller removes the vault's event records. */
KL_MUST_USE enum kl_status kl_feed_leave(struct kl_txn *txn, struct kl_bytes vault_id);
/* Continues the feed in the target, at the activation, and lets the copied events expire.
 * switch_index is the index of the switch in the log of source_group. */
KL_MUST_USE enum kl_status kl_feed_arrive(struct kl_txn *txn, struct kl_bytes vault_id,
                                          uint32_t source_group, uint64_t switch_index);
/* Gives the numbering of a moved vault to the id that the vault gets from a restore. */
KL_MUST_USE enum kl_status kl_feed_inherit(struct kl_txn *txn, struct kl_bytes vault_id,
                                           struct kl_bytes new_id);
/* Adds the vault's departure to the index by age (events.c), so that its description expires with
 * its last event in this group. */
void kl_events_note_departure(struct kl_txn *txn, struct kl_bytes vault_id);
/* Removes a bounded number of expired events that came with moved vaults. Call it after the
 * entry's last command. */
KL_MUST_USE enum kl_status kl_feed_sweep(struct kl_txn *txn);

#endif
