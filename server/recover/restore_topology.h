/*
 * Adapts the stored topology and the vault moves of a cluster backup to the restored cluster. A
 * backup holds only the active groups, each from another moment, so the restore drops the other
 * groups and cancels the moves that had not switched. The running cluster then creates missing
 * groups again and discards the moves' copies.
 */
#ifndef KL_RESTORE_TOPOLOGY_H
#define KL_RESTORE_TOPOLOGY_H

#include "server/config/config.h"
#include "server/core/backup_fence.h"

/* The two records of the backup's metadata group. Either is NULL if the backup lacks it. */
struct kl_restored_topology {
    Kluis__Store__TopologyRecord *record;
    Kluis__Store__MovesRecord *moves;
};

/* Unpacks and adapts the value of the topology's or the moves' store key. Returns the record to
 * store, borrowed from `t`, or NULL if the value is not valid. */
const ProtobufCMessage *kl_restored_take_topology(struct kl_restored_topology *t,
                                                  struct kl_bytes value);
const ProtobufCMessage *kl_restored_take_moves(struct kl_restored_topology *t,
                                               struct kl_bytes value);
/* Returns true if the fence in the file's header, which is not authenticated, belongs to the
 * records. A backup without a topology has an empty fence. */
bool kl_restored_matches(const struct kl_restored_topology *t, struct kl_bytes fence);
/* Checks that the restored node can serve in its configured region, and that the regions of the
 * other configured nodes that `is_restored` reports exist. Returns KL_INVALID_ARGUMENT, with a
 * message in err, if not. */
KL_MUST_USE enum kl_status kl_restored_check_nodes(const struct kl_restored_topology *t,
                                                   const struct kl_config *config,
                                                   const bool is_restored[KL_NODES_MAX], char *err,
                                                   size_t err_len);
void kl_restored_done(struct kl_restored_topology *t);

#endif
