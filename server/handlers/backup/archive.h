/* Declares what the base of a continuous archive needs beyond a cluster backup. */
#ifndef KL_HANDLERS_BACKUP_ARCHIVE_H
#define KL_HANDLERS_BACKUP_ARCHIVE_H

#include "server/handlers/parts.h"

/* Finds the id of the key that encrypts the archive of the group whose state is `view`. Below
 * feature level 20 that is the root key alone, so that every node can continue the chain. */
KL_MUST_USE enum kl_status kl_archive_root(const struct kl_call *call, const struct kl_view *view,
                                           uint32_t *id);
/* Makes the replicas keep their log entries. Call it before the state is pinned. */
KL_MUST_USE enum kl_status kl_archive_prepare_chain(struct kl_call *call);
/* Adds the first mark and the id of the seal to the response. */
KL_MUST_USE enum kl_status kl_archive_start_chain(struct kl_call *call, const uint8_t id[KL_ID_LEN],
                                                  const struct kl_view *pinned,
                                                  Kluis__V1__ClusterBackupBeginResponse *r);

#endif
