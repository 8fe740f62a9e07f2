/*
 * Hands out a group's due lifetime actions or scheduled backups, earliest first, at a cost that
 * does not depend on how many are due.
 * The queue works in passes. A pass hands out once each item that was due when the pass began, so
 * an item that fails and stays due does not block the others. The next pass finds that item again,
 * and any that were added with an earlier due time. No pass starts while the group's state is
 * unchanged and nothing has become due.
 */
#ifndef KL_RETENTION_DUE_QUEUE_H
#define KL_RETENTION_DUE_QUEUE_H

#include "server/core/query/due.h"
#include "server/raft/group/group.h"

/* Set the first three members and zero the others. One thread at a time may use a queue. */
struct kl_due_queue {
    const struct kl_clock *clock;
    bool backups;       /* True for scheduled backups, false for lifetime actions. */
    unsigned period_ms; /* The shortest time from the start of one pass to that of the next. */

    bool passing; /* True while a pass is in progress. The next four members describe it. */
    struct kl_action_scan scan;
    uint64_t begun_us; /* Monotonic time. */
    uint64_t applied;  /* The log index at which it began. */
    uint64_t others;   /* The number of due records of the other kind that it has skipped. */
    uint64_t rest_us;  /* No pass starts before this monotonic time. */
    uint64_t quiet_ms; /* Before this cluster time, a pass starts only if the state has changed. */
};

/* Calls fn with the next due items until it returns false to take one. Returns true in that case.
 * It reads the local replica, and is cheap between passes. */
bool kl_due_queue_next(struct kl_due_queue *q, struct kl_group *group, kl_due_fn fn, void *arg);

#endif
