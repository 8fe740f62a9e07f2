/*
 * Finds damaged or diverged data before a client reads it. Once per verify_interval, a throttled
 * thread reads every table file of this node from disk, and compares the replicas of each group
 * that this node leads (compare.c).
 * A replica that differs from a majority of the voters is quarantined (kl_group_quarantine): it
 * serves no client, but still votes and stores the log, so its group keeps its majority. The file
 * `diverged` in the group's directory keeps the quarantine across restarts.
 */
#ifndef KL_NODE_VERIFIER_VERIFIER_H
#define KL_NODE_VERIFIER_VERIFIER_H

#include "server/node/tasks/env.h"

#include "rpc.pb-c.h"

struct kl_verifier;

enum kl_replica_verdict {
    KL_REPLICA_AGREES,
    KL_REPLICA_DISPUTED, /* The replicas differ, and no state is shared by a majority. */
    /* This replica differs from the state on which a majority of the voters agrees. */
    KL_REPLICA_OUTVOTED,
};

/* The verifier's latest results for one group on this node. */
struct kl_verified {
    /* Monotonic times of the last successful replica comparison and the last verification of all
     * table files. Both start as the time when the replica was opened. */
    uint64_t compared_us, tables_us;
    bool damaged; /* a table file of this node's replica cannot be read */
    /* The number of purged records that have come back in this node's replica. */
    uint64_t resurrected;
    size_t differing_n;
    struct kl_differing {
        uint64_t node_id;
        enum kl_replica_verdict verdict;
    } differing[KL_NODES_MAX];
};

struct kl_verifier_options {
    const struct kl_task_env *env;
    struct kl_dispatch *dispatch;
    const char *data_dir;
    uint64_t interval_ms;
};

/* Adds the task KL_TASK_VERIFIER. Call this before the node's groups are opened. */
KL_MUST_USE enum kl_status kl_verifier_new(const struct kl_verifier_options *options,
                                           struct kl_verifier **out);
/* Starts the results for a new replica of group i, with the verdict that an earlier process stored.
 * Call this before the group serves. */
void kl_verifier_restore(struct kl_verifier *v, size_t i, struct kl_group *group);
/* Ends the thread. Answers may still arrive, so free the verifier after the groups and connections. NULL is allowed. */
void kl_verifier_stop(struct kl_verifier *v);
void kl_verifier_free(struct kl_verifier *v);

/* Copies the latest results for group i. Thread-safe; does not wait for the disk. */
void kl_verifier_findings(struct kl_verifier *v, size_t i, struct kl_verified *out);
/* Applies the verdicts of a replica comparison that the group's leader sent. Thread-safe;
 * may block. */
void kl_verifier_compared(struct kl_verifier *v, const Kluis__V1__CompareResultRequest *result);
/* Schedules an immediate check of the group's table files, because a comparison could not read one.
 * Thread-safe. */
void kl_verifier_suspect(struct kl_verifier *v, uint16_t group);
/* Returns true if this node's replica of the group has a damaged table file. Thread-safe. */
bool kl_verifier_damaged(struct kl_verifier *v, uint16_t group);

#endif
