/*
 * The retention scheduler runs on the leader of each group. It proposes purges of deleted items
 * whose retention has ended, and then the garbage collection of purged records. A new leader needs
 * none of its state, and each deadline is checked again against the log entry's timestamp when the
 * command is applied.
 * Call it from one thread at a time. Interrupted vault creations and purges are finished by
 * vault_reconciler.h.
 */
#ifndef KL_SCHEDULER_H
#define KL_SCHEDULER_H

#include "server/raft/group/group.h"

struct kl_audit;
struct kl_scheduler;

struct kl_scheduler_options {
    struct kl_group *group;
    const struct kl_clock *clock;
    struct kl_audit *audit; /* Receives a record of each purge. May be NULL. */
    /* Returns true while the cluster time is in doubt. Nothing is purged then, but records that
     * were purged earlier are still collected. If NULL, purges are never held. */
    bool (*held)(void *ctx);
    void *held_ctx;
    /* The maximum interval between searches for due items; 0 means 1,000. Test clusters use
     * less. */
    unsigned period_ms;
    /*
     * Requests an early tick at the monotonic time at_us, because more work may be due. That time
     * is now unless the group is busy. Runs on the group's thread and must not block. May be NULL.
     */
    void (*again)(void *ctx, uint64_t at_us);
    void *again_ctx;
};

/* Creates a scheduler. It does nothing while this node does not lead the group. */
KL_MUST_USE enum kl_status kl_scheduler_new(const struct kl_scheduler_options *options,
                                            struct kl_scheduler **out);
/* Reads the store and proposes the next due command, unless one is in progress. Call it often; it
 * is cheap between searches. */
void kl_scheduler_tick(struct kl_scheduler *s);
/* Returns the number of items that this scheduler's proposals have purged. Thread-safe. */
uint64_t kl_scheduler_purged(const struct kl_scheduler *s);
/* Releases the scheduler. If a proposal is in progress, the memory is freed when it completes,
 * which happens before the group closes. Accepts NULL. */
void kl_scheduler_free(struct kl_scheduler *s);

#endif
