/*
 * Records the origin of a new backup, and removes the old backups that it makes unnecessary.
 *
 * A file is removed only if its origin file (origin.h) names the same cluster and vault as the new
 * backup's, and --keep newer, complete backups exist. A run with a scheduler's token counts and
 * removes only scheduled backups, and none before the time that its own schedule promised.
 */
#ifndef KL_CLI_BACKUP_PRUNE_H
#define KL_CLI_BACKUP_PRUNE_H

#include "client/cli/backup/origin.h"

struct kl_cli_history {
    struct kl_cli *cli;
    const char *dir;
    int fd;              /* the open directory */
    const char *subject; /* the vault's name, or the stem of the names of cluster backups */
    const char *made;    /* the name of the new backup */
    /* The names of the subject's backups. They may repeat, and their files may be gone. */
    const char *const *names;
    size_t names_n;
    struct kl_cli_origin origin; /* of the new backup */

    /* kl_cli_history_add() sets these: the new backup, followed by the other files. */
    struct kl_cli_backup_file *files;
    size_t files_n;
};

/* Returns the origin of a new vault backup, with the promise of its schedule. `keep` is the value
 * of --keep, or 0. */
struct kl_cli_origin kl_cli_origin_of(const struct kluis_backup *backup, uint64_t keep);
/* Examines the files, and writes the origin file of the new backup. Returns an exit code. */
int kl_cli_history_add(struct kl_cli_history *h);
/* Removes old backups after kl_cli_history_add(), and says how many files lack proof. */
int kl_cli_history_prune(struct kl_cli_history *h, uint64_t keep);
/* Reports the removal of a backup to the audit log. `vault` is NULL for a backup of the cluster. */
enum kluis_status kl_cli_audit_removal(struct kl_cli *cli, const char *vault, const char *name);

#endif
