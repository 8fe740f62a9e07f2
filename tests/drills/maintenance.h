/*
 * Maintenance that runs beside the faults of a random run. One thread writes and purges the secrets
 * of a ledger (ledger.h), backs up that vault, restores each backup and compares it with the ledger;
 * now and then it rotates the backup key. Another thread rotates the root key and vault keys, and
 * backs up the cluster.
 *
 * A fault may make a job fail. The drill fails if a job reports damaged data, or if it cannot
 * succeed once the fault is over.
 */
#ifndef KL_MAINTENANCE_H
#define KL_MAINTENANCE_H

#include "tests/cluster/harness/harness.h"
#include "tests/drills/ledger.h"

enum maintenance_job {
    JOB_PURGE,
    JOB_VAULT_BACKUP, /* Includes the restore and the comparison. */
    JOB_ROOT_KEY,
    JOB_VAULT_KEYS,
    JOB_CLUSTER_BACKUP,
    MAINTENANCE_JOBS
};

/* What happened during one drill. */
struct maintenance_result {
    bool ran;
    uint64_t done[MAINTENANCE_JOBS];
    uint64_t interrupted; /* Jobs that failed without a sign of damage. */
    uint64_t secrets_purged, backup_keys_rotated;
    struct ledger_findings found;
    char error[200]; /* Why the drill fails, apart from findings; empty if it does not. */
};

struct maintenance;

const char *maintenance_job_name(enum maintenance_job job);

/* Creates the ledger's vault. Ends the program with a message if that fails. With `light`, the
 * threads pause for longer between their jobs. */
struct maintenance *maintenance_new(struct cluster *cluster, bool light);
void maintenance_free(struct maintenance *m); /* NULL is allowed. */

/* Starts the threads. They also rotate the key of `busy_vault`, which is borrowed until the stop. */
void maintenance_start(struct maintenance *m, const char *busy_vault);
/* Stops the threads, runs every job that has not succeeded yet, and checks the ledger's vault. */
void maintenance_stop(struct maintenance *m, struct maintenance_result *out);

#endif
