/* Declares what other handlers need to know of recovery files (common/formats/recovery_file.h). */
#ifndef KL_HANDLERS_BACKUP_RECOVERY_H
#define KL_HANDLERS_BACKUP_RECOVERY_H

#include "server/handlers/plan.h"

/* Reads the keyring from this node's replica of the metadata group, because a sealed node may not
 * know a leader. *out is in the call's arena, and stays NULL if there is no keyring yet. */
KL_MUST_USE enum kl_status kl_local_keyring(struct kl_call *call,
                                            Kluis__Store__KeyringRecord **out);
/* Checks that call->keyring may encrypt the backup of a vault or an object. Returns KL_NOT_ALLOWED
 * while a replaced seal knows the backup key, and KL_SEALED if the ring is out of date. Unless
 * `export` is NULL, it receives the recovery file for that backup. */
KL_MUST_USE enum kl_status kl_backup_key_check(struct kl_call *call,
                                               Kluis__V1__RecoveryExportResponse *export);
/* Checks like kl_backup_key_check(), and finds the key that a new backup carries: a recovery file
 * of KL_CARRIED_KEY_LEN bytes in the call's arena. *out is NULL below feature level 20, because a
 * node of release 0.19 could not restore such a backup. */
KL_MUST_USE enum kl_status kl_backup_key_to_carry(struct kl_call *call, const uint8_t **out);
/* Returns the static text that explains why a backup was refused with this status. */
const char *kl_backup_refusal(enum kl_status status);
/* Finds out whether the current backup key has a copy outside the cluster. May return KL_SEALED. */
KL_MUST_USE enum kl_status kl_backup_key_is_saved(struct kl_call *call,
                                                  const struct kl_view *metadata, bool *saved);

#endif
