/*
 * Goes through the vaults of each group, a few at a time, to keep the monitoring of backups true.
 * The leader makes a vault forget the backups whose key is retired, which also makes a scheduled
 * backup due at once. Every node reports the recorded failures, so that a restart does not hide them.
 *
 * A pass starts when the node starts, when the keyring, the feature level or the leadership
 * changes, and once a minute while the group changes, because a vault may have moved in.
 */
#ifndef KL_NODE_TASKS_BACKUP_REVIEW_H
#define KL_NODE_TASKS_BACKUP_REVIEW_H

#include "server/handlers/node_view.h"

#include "command.pb-c.h"

struct kl_backup_review;

struct kl_backup_review_options {
    const struct kl_clock *clock;
    const struct kl_node_view *view;
    /* Receives each vault whose last scheduled backup has failed. */
    void (*failed)(void *arg, struct kl_group *group, const Kluis__Store__VaultRecord *vault);
    void *arg;
};

/* Returns NULL if memory runs out. */
struct kl_backup_review *kl_backup_review_new(const struct kl_backup_review_options *options);
/* Takes one short step. Call it often for each vault group, from one thread at a time. */
void kl_backup_review_tick(struct kl_backup_review *r, struct kl_group *group, bool leads);
/* Frees `r` once the groups have stopped. Accepts NULL. */
void kl_backup_review_free(struct kl_backup_review *r);

/* Packs the command into `proposal` and proposes it, like kl_group_propose(). */
KL_MUST_USE enum kl_status kl_backup_propose(struct kl_group *group, Kluis__Log__BackupFailed *op,
                                             struct kl_proposal *proposal);

#endif
