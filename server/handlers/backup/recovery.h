/* Declares what other handlers need to know of recovery files (common/formats/recovery_file.h). */
#ifndef KL_HANDLERS_BACKUP_RECOVERY_H
#define KL_HANDLERS_BACKUP_RECOVERY_H

#include "server/handlers/plan.h"

/* Returns the static text that explains why a backup was refused with this status. */
const char *kl_backup_refusal(enum kl_status status);
/* Finds out whether the current backup key has a copy outside the cluster. May return KL_SEALED. */
KL_MUST_USE enum kl_status kl_backup_key_is_saved(struct kl_call *call,
                                                  const struct kl_view *metadata, bool *saved);

#endif
