/* Adds the shared settings to a cluster backup, so that kluisd restore can compare them. */
#ifndef KL_HANDLERS_BACKUP_SETTINGS_H
#define KL_HANDLERS_BACKUP_SETTINGS_H

#include "server/handlers/parts.h"

/* Appends Settings to the plaintext of a group's first part. Does nothing for a vault group. */
KL_MUST_USE enum kl_status kl_backup_put_settings(struct kl_call *call, struct kl_buf *plain);

#endif
