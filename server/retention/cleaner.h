/*
 * The cleaner is the part of the retention scheduler that removes expired records, so that no
 * cleanup depends on later writes. It proposes nothing once they are gone.
 *
 * The state machine cannot tell a quiet week from a step of the cluster time, after which a client
 * may still retry a request that seems a week old. The leader can, with its monotonic clock. It
 * works in rounds that last as long as a client may retry, and each round removes only the records
 * that had already expired when the previous round began.
 */
#ifndef KL_CLEANER_H
#define KL_CLEANER_H

#include "server/core/query/expired.h"
#include "server/runtime/clock.h"

enum { KL_CLEANER_ROUND_MS = KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS };

/* The state of a cleaner, which starts zeroed. */
struct kl_cleaner {
    uint64_t term;      /* The Raft term in which this round began. */
    uint64_t began_us;  /* The monotonic time at which this round began. */
    uint64_t began_ms;  /* The cluster time at that moment; 0 before the first round. */
    uint64_t before_ms; /* This round removes the records that expired before this time. */
    size_t commands;    /* The number of commands that this round may still propose. */
    struct kl_vault_cursor vaults;
};

/* Begins a round if it is time, and returns true if the round may have work left. Only the leader
 * of `term` may call it. `clock` gives the cluster time. */
bool kl_cleaner_is_due(struct kl_cleaner *c, const struct kl_clock *clock, uint64_t term);
/* Packs the next command of a round that is due. Returns KL_OK, KL_NOT_FOUND or a fault. */
KL_MUST_USE enum kl_status kl_cleaner_next(struct kl_cleaner *c, const struct kl_view *view,
                                           struct kl_buf *command);

#endif
