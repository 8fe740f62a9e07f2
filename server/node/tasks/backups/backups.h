/*
 * Runs scheduled vault backups on the leader of each vault group. A backup runs `kluis backup run`
 * into backup_dir, or the configured backup_command.
 * The replicated state holds each vault's due time, and only a scheduled backup advances it. A new
 * leader therefore continues the schedule, and a failed run never counts as a backup.
 * Backups run one after another, but one that takes over ten seconds lets the next start, up to
 * four at a time. Each node also updates the recovery file in its backup_dir when the keyring
 * changes.
 */
#ifndef KL_NODE_TASKS_BACKUPS_H
#define KL_NODE_TASKS_BACKUPS_H

#include "server/config/config.h"
#include "server/handlers/node_view.h"
#include "server/raft/group/group.h"

struct kl_backups;

struct kl_backups_options {
    const struct kl_clock *clock; /* The cluster time. */
    const struct kl_clock *login; /* The clock by which the nodes judge tokens. */
    const char *node;             /* The name of this node, for error messages. */
    const char *endpoint; /* This node's client address, to which the backup program connects. */
    /* Supplies the key that signs the backup program's token. Borrowed. */
    const struct kl_seal_view *seal;
    /* Gives access to the keyring in the metadata group. Borrowed. */
    const struct kl_node_view *view;
    /* As kl_disk_share_backup_fits(), with view->ctx. May be NULL. */
    bool (*fits)(void *ctx, struct kl_group *group, const char *vault, const char *dir);
};

KL_MUST_USE enum kl_status kl_backups_new(const struct kl_backups_options *options,
                                          struct kl_backups **out);
/* Sets the backup directory, command and CA file for future backups. Call it at start-up and after
 * each reload. Thread-safe. */
void kl_backups_configure(struct kl_backups *b, const struct kl_config *config);
/* Starts a due backup if this node leads the group (`leads`). Call it often for each vault group,
 * from one thread at a time; it is cheap when no backup is due. */
void kl_backups_tick(struct kl_backups *b, struct kl_group *group, bool leads);
/* Returns the number of backups that this process has made, and the number of vaults whose backup
 * failed here and has not succeeded since. Thread-safe; accepts NULL. */
void kl_backups_counts(struct kl_backups *b, uint64_t *made, uint64_t *failing);
/* Terminates running backup programs, which takes at most 15 seconds. Do not call kl_backups_tick()
 * afterwards. A pending proposal may still complete. */
void kl_backups_stop(struct kl_backups *b);
/* Frees `b`, which must have been stopped. Accepts NULL. */
void kl_backups_free(struct kl_backups *b);

#endif
