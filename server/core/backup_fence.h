/*
 * Summarises what must not change while a cluster backup reads one group after another. A vault that
 * changed its group meanwhile could be in neither group's part, or in both. The client reads the
 * fence before and after the vault groups, and gives up if the two differ. It is also in the header
 * of the backup file, where it tells a restore which groups follow. Integers are big-endian.
 *
 *   offset  size
 *        0     4  hash of the moves that have been switched or given up
 *        4    2n  the ids of the active vault groups, in ascending order
 */
#ifndef KL_CORE_BACKUP_FENCE_H
#define KL_CORE_BACKUP_FENCE_H

#include "server/core/moves.h"
#include "server/core/topology.h"

enum { KL_BACKUP_FENCE_MAX = 4 + 2 * KL_GROUPS_MAX };

/* Writes the fence of these records of the metadata group, and returns its length. `moves` may be
 * NULL before the first move. */
size_t kl_backup_fence(const Kluis__Store__TopologyRecord *topology,
                       const Kluis__Store__MovesRecord *moves, uint8_t out[KL_BACKUP_FENCE_MAX]);
/* Writes the ids of the metadata group and of the fence's groups, and returns their number. Returns
 * 0 if the fence is malformed. */
size_t kl_backup_fence_groups(struct kl_bytes fence, uint16_t out[KL_GROUPS_MAX]);

#endif
