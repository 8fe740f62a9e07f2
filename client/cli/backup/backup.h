/* Declares the helpers of the commands that back up, verify and restore vaults and the cluster. */
#ifndef KL_CLI_BACKUP_H
#define KL_CLI_BACKUP_H

#include "client/cli/backup/job.h"
#include "common/limits.h"

#include "rpc.pb-c.h"

/* ---- recovery.c ---- */
/* Updates the cluster's recovery file in `dir`. Needs the permission to back up `vault`, or
 * cluster/backup if `vault` is NULL. *path receives the file's path, valid until the command ends. */
int kl_cli_recovery_keep(struct kl_cli *cli, const char *vault, const char *dir, const char **path);
/* Returns true if the cluster knows of an outside copy of its backup keys. Needs the same permission. */
bool kl_cli_recovery_is_saved(struct kl_cli *cli, const char *vault);
/* Updates the recovery file beside the vault backup `backup`, which has just been written. */
int kl_cli_recovery_beside(struct kl_cli *cli, const char *vault, const char *backup);
/* Stores the recovery file `bytes` in `dir`, and sets *path. *seen starts at 0. If it changes, the
 * directory has a newer file, so fetch the bytes again and repeat the call. */
int kl_cli_recovery_store(struct kl_cli *cli, const char *dir, struct kl_bytes bytes,
                          uint64_t *seen, const char **path);
/* Finds the directory that holds the file `path`, or the target of that symbolic link. */
int kl_cli_directory_of(struct kl_cli *cli, const char *path, const char **dir);

/* ---- backup.c: output and messages about backup files ---- */
/* Reports a failure like kl_cli_failed(), but maps KLUIS_IO to the exit code for local I/O errors
 * and KLUIS_NOT_ALLOWED to the one for conflicts. */
int kl_cli_backup_failed(struct kl_cli *cli, enum kluis_status st);
json_t *kl_cli_backup_json(const char *path, const struct kluis_backup *backup);
/* Warns that `objects` objects in the backup file are revoked and will not be restored. Does
 * nothing if that number is 0. */
void kl_cli_backup_revoked(const struct kl_cli *cli, const char *path, uint64_t objects);
/* Returns true if the name is that of a temporary vault created by `kluis backup rehearse`. */
bool kl_cli_is_rehearsal(const char *vault);
/* Prints the list of backups that succeeded and releases it. Returns `code`, the exit code of the
 * first failure, or else the result of printing. */
int kl_cli_backup_print_all(struct kl_cli *cli, json_t *all, int code);

/* ---- cluster_backup.c ---- */
struct kl_cli_history;
int kl_cli_cluster_backup(struct kl_cli *cli);
/* Writes a cluster backup to STEM.part and renames it to STEM-TIMESTAMP.cluster. *path is valid
 * until the command ends. Appends a description of the file to the list `done`.
 * history->origin.cluster receives the cluster's identity in hex. */
int kl_cli_cluster_backup_dated(struct kl_cli *cli, const char *stem,
                                struct kl_cli_history *history, json_t *done, const char **path);
#define KL_CLI_CLUSTER_ENDING ".cluster"
/* The base of one group in an archive. */
struct kl_cli_base {
    uint32_t group;
    uint8_t id[KL_ID_LEN];
    FILE *to;
    /* Receives the response before the group is read. Returns an exit code. */
    int (*captured)(struct kl_cli_base *base, const Kluis__V1__ClusterBackupBeginResponse *begun);
};
/* Appends the group to the file, and flushes it. The metadata group is preceded by the header of a
 * cluster backup. Returns an exit code. */
int kl_cli_group_base(struct kl_cli *cli, struct kl_cli_job *job, struct kl_cli_base *base);

/* ---- run.c ---- */
/* Returns the time for a new backup's name: `time_ms`, or the second after the newest earlier name.
 * --keep frees names, but a job that copies only new names would miss a backup that reused one. A
 * name more than an hour ahead comes from a wrong clock, and does not count. */
uint64_t kl_cli_backup_time(const struct kl_cli_history *earlier, uint64_t time_ms);
/* Renames the complete backup `from` to STEM-TIMESTAMP and the ending. If that name is taken, the
 * next free second is used. *path is valid until the command ends. Returns an exit code. */
int kl_cli_backup_name(struct kl_cli *cli, const char *from, const char *stem, uint64_t time_ms,
                       const char *ending, const char **path);

/* ---- restore_objects.c ---- */
int kl_cli_restore_objects(struct kl_cli *cli);

#endif
