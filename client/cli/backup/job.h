/*
 * A job is a long command that holds resources in the cluster, such as the snapshot that a backup
 * reads. While a job runs, a terminating signal is delayed until the command has cleaned up.
 */
#ifndef KL_CLI_BACKUP_JOB_H
#define KL_CLI_BACKUP_JOB_H

#include "client/cli/cli.h"

#include <pthread.h>
#include <stdatomic.h>

struct kl_cli_job {
    struct kl_cli *cli;
    bool watched;      /* true if the watcher thread runs; otherwise signals are not delayed */
    pthread_t watcher; /* the thread that polls signal_fd and end_fd */
    int signal_fd, end_fd;
    sigset_t before;   /* the signal mask to restore */
    atomic_int signal; /* the first signal received, or 0 */
    char stall[256];   /* the last reported reason for a stall */
};

/*
 * Starts to delay SIGINT, SIGTERM and SIGHUP. Another signal after more than 1 s, or 10 s without
 * kl_cli_job_end(), still ends the process.
 */
void kl_cli_job_begin(struct kl_cli_job *job, struct kl_cli *cli);
/* Returns true if a signal has asked the job to stop. */
bool kl_cli_job_cancelled(struct kl_cli_job *job);
/* Reports a stall on standard error, and returns false if a signal has arrived. Call it from the
 * progress callback (kluis_backup_fn) of a backup or restore. */
bool kl_cli_job_continues(struct kl_cli_job *job);
/* Ends the job. If a signal was delayed, it now terminates the process. */
void kl_cli_job_end(struct kl_cli_job *job);

/* Run kluis_vault_backup() and kluis_vault_restore() as jobs, which a signal cancels. */
enum kluis_status kl_cli_job_backup(struct kl_cli *cli, const char *vault, const char *path,
                                    const struct kluis_backup_options *options,
                                    struct kluis_backup **out);
enum kluis_status kl_cli_job_restore(struct kl_cli *cli, const char *path, const char *vault,
                                     const struct kluis_backup_options *options,
                                     struct kluis_vault **out);

#endif
