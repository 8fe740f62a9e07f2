/*
 * Collects the metrics that need disk access in a background thread. The thread scans every
 * KL_DISK_SCAN_MS, or less often if scanning would take more than 2% of its time. A metrics scrape
 * only copies the last results, so its cost does not depend on the amount of data, and a hanging
 * disk does not block it.
 */
#ifndef KL_NODE_METRICS_DISK_SCAN_H
#define KL_NODE_METRICS_DISK_SCAN_H

#include "server/config/config.h"
#include "server/node/tasks/env.h"

struct kl_disk_scan;

/* The scan results of one replica. Each duration is the worst case in the group, measured in
 * cluster time; 0 if it does not apply. */
struct kl_group_findings {
    bool known;
    uint64_t level;
    uint64_t store_bytes, log_bytes;
    uint64_t purges_due, purge_overdue_ms;
    /* The number of vaults that are not deleted. The backup members below count only these. */
    uint64_t vaults;
    uint64_t backups_scheduled, backups_failing, backups_due;
    uint64_t backup_overdue_ms;
    /* The longest time since a vault's last backup (or its creation), for vaults with and without a
     * backup schedule. */
    uint64_t backup_age_ms, unscheduled_age_ms;
};

struct kl_findings {
    /* Monotonic time at which the last complete scan began, or at which the scanner was created. */
    uint64_t whole_us;
    /* Size and free space of the file system of data_dir. disk_bytes is 0 if unknown. */
    uint64_t disk_bytes, disk_free_bytes;
    /* When the key that signs access tokens is due for replacement; 0 if there is no such key. */
    uint64_t token_key_ends_ms;
    struct kl_group_findings groups[KL_GROUPS_MAX]; /* Indexed by group id. */
};

/* Adds and starts the task KL_TASK_DISK_SCAN. The node's groups must stay open until the scanner is
 * freed. Returns KL_NO_MEMORY if memory or a thread is unavailable. */
KL_MUST_USE enum kl_status kl_disk_scan_new(const struct kl_task_env *env,
                                            const struct kl_config *config,
                                            struct kl_disk_scan **out);
/* Copies the results of the last scan. Thread-safe; does not wait for the disk. */
void kl_disk_scan_findings(struct kl_disk_scan *disk_scan, struct kl_findings *out);
void kl_disk_scan_free(struct kl_disk_scan *disk_scan); /* NULL is allowed */

#endif
