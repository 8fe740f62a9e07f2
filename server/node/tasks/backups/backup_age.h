/*
 * Remembers when the newest complete cluster backup began, for the node's metrics. Only the client
 * knows that the file is on disk, so it reports each backup to every node.
 *
 * The file DATA_DIR/backed-up holds that time as Unix milliseconds of this node's clock, in eight
 * big-endian bytes. It is not replicated, and losing it only makes the age unknown.
 */
#ifndef KL_NODE_TASKS_BACKUP_AGE_H
#define KL_NODE_TASKS_BACKUP_AGE_H

#include "common/status.h"

#include <stdint.h>

struct kl_node;

/* Reads the file, if there is one. */
void kl_backup_age_load(struct kl_node *node);
/* Records a backup that began at `time_ms`; `ctx` is the node. Blocks. After KL_IO, the node knows
 * the time only until it stops. */
KL_MUST_USE enum kl_status kl_backup_age_record(void *ctx, uint64_t time_ms);
/* Returns the age in seconds, or NaN if no time is known or it is in the future. Does not block. */
double kl_backup_age_s(const struct kl_node *node);

#endif
