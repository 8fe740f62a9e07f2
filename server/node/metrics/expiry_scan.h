/*
 * The background task that warns about objects and credentials that expire. It counts a replica
 * again only after a write, or when a warning or an expiry is due, and a round reads a bounded
 * number of records. More data therefore delays the counts, but does not raise that bound.
 *
 * On a group's leader, the task also has the chains read whose end is not stored yet, because
 * their certificates were restored or written below feature level 20.
 */
#ifndef KL_NODE_METRICS_EXPIRY_SCAN_H
#define KL_NODE_METRICS_EXPIRY_SCAN_H

#include "server/metrics/exposition.h"
#include "server/node/tasks/env.h"

struct kl_expiry_scan;

/* Adds the task KL_TASK_EXPIRY_SCAN, which keeps the sum of its counts in *total. Its rounds are
 * more frequent in a test cluster. May return KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_expiry_scan_new(const struct kl_task_env *env, bool test_cluster,
                                              _Atomic uint64_t *total, struct kl_expiry_scan **out);
/* Writes the metrics of the last complete counts. Thread-safe; does not wait for the disk. */
void kl_expose_expiry(struct kl_exposition *e, struct kl_expiry_scan *s);
/* Stores a group's last complete count, or returns false if it has none. Thread-safe. */
bool kl_expiry_scan_count(struct kl_expiry_scan *s, uint16_t group, uint64_t *count);
/* Frees a scan whose task has been stopped. Accepts NULL. */
void kl_expiry_scan_free(struct kl_expiry_scan *s);

#endif
