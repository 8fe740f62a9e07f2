/*
 * Gives one group the state that it had at a given time. Its base is loaded into a temporary store, and
 * the real state machine applies the entries at their original indexes.
 */
#ifndef KL_RECOVER_REPLAY_H
#define KL_RECOVER_REPLAY_H

#include "server/recover/chain_check.h"

struct kl_replayed_group {
    uint16_t id;
    uint64_t entries, index;
    uint8_t digest[32]; /* As kl_kv_digest() computes it on a node at that index. */
};

/* Sees an entry and its writes before they change the store. Returns false to end the replay. */
typedef bool (*kl_replay_watch_fn)(void *ctx, const struct kl_view *before, struct kl_bytes entry,
                                   const struct kl_batch *writes);
struct kl_replay_watch {
    kl_replay_watch_fn entry;
    void *ctx;
    bool ended; /* The function has returned false. */
    /* kl_watch_later_entries() marks in this array each group of which it finds a later part. */
    bool *continued;
};

struct kl_replay {
    const struct kl_checked_chain *chain;
    struct kl_archive_run run;
    uint64_t to_ms;          /* The calendar time of the cut, or UINT64_MAX to apply every entry. */
    struct kl_bytes returns; /* The result of kl_moves_find_returns(), or empty. */
    struct kl_scratch_cluster *into;
    void (*replayed)(const struct kl_replayed_group *group); /* May be NULL. */
    struct kl_replay_watch *watch;                           /* May be NULL. */
};

/* Returns KL_BLOB_* if the base is invalid, and KL_UNIMPLEMENTED for entries of a later release. */
KL_MUST_USE enum kl_status kl_replay(const struct kl_replay *replay, struct kl_why *why);

#endif
