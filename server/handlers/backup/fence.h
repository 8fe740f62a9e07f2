/* Keeps a cluster backup consistent while vaults move and groups come and go
 * (server/core/backup_fence.h). */
#ifndef KL_BACKUP_FENCE_H
#define KL_BACKUP_FENCE_H

#include "server/handlers/parts.h"

/* Completes the response for the metadata group from its pinned state. Once the topology is stored,
 * it appends the fence to the keyring, replaces the list of groups, and sets `moving`. */
KL_MUST_USE enum kl_status kl_backup_add_fence(struct kl_arena *arena, const struct kl_view *pinned,
                                               Kluis__V1__ClusterBackupBeginResponse *response);

/* Checks the pinned state of a vault group, taken at time_ms. Returns KL_CHANGED if a move in it has
 * passed its switch without the metadata group having recorded that, because the fence would not
 * show that move. */
KL_MUST_USE enum kl_status kl_backup_check_moves(const struct kl_call *call,
                                                 const struct kl_view *pinned, uint64_t time_ms);
/* Releases the pin after kl_backup_check_moves() has refused it. The call then fails with
 * KL_UNAVAILABLE, which makes the client repeat it. */
KL_MUST_USE enum kl_status kl_backup_release_and_retry(struct kl_call *call, ProtobufCBinaryData id,
                                                       struct kl_plan *plan);
/* Lists the metadata group and the active vault groups, unless the topology is not stored. */
KL_MUST_USE enum kl_status kl_backup_active_groups(struct kl_arena *arena,
                                                   const struct kl_view *metadata,
                                                   uint32_t **groups, size_t *n);

#endif
