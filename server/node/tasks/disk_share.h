/*
 * Keeps one vault from filling a disk that other vaults need.
 *
 * Each node derives a size limit for vaults from its free space, and reports it to its peers. A
 * leader refuses the growth of a vault that exceeds the limit of any connected node of its group.
 * The limit is eight times the free space, so the largest vault stops first, in whichever group it
 * is, and the next vault that grows without end also leaves a ninth of the rest.
 *
 * A node has no limit if it holds only one vault. It also has none once its disk is full, because a
 * full minority must not stop writes (server/raft/group/space.c).
 */
#ifndef KL_NODE_TASKS_DISK_SHARE_H
#define KL_NODE_TASKS_DISK_SHARE_H

#include "server/node/tasks/runner.h"
#include "server/raft/group/vault_sizes.h"

struct kl_group;
struct kl_node;

/* The functions are thread-safe, and `ctx` is the node. */

/* Runs a round of KL_TASK_DISK_SHARE, which measures vaults and updates the node's limit. */
struct kl_round kl_disk_share_round(void *ctx);
/* Returns this node's limit in bytes, or 0 if it has none. */
uint64_t kl_disk_share_limit(void *ctx);
/* Combines the summaries of all replicas on the node. */
struct kl_sizes_summary kl_disk_share_summary(struct kl_node *node);
/* Returns false if a disk of the group has no room for the vault's growth. */
bool kl_disk_share_may_grow(void *ctx, struct kl_group *group, const char *vault);
/* Returns false if a backup of the vault in `dir` would take the space that other vaults need.
 * Unlike the three functions above, it waits for the disk. */
bool kl_disk_share_backup_fits(void *ctx, struct kl_group *group, const char *vault,
                               const char *dir);

#endif
