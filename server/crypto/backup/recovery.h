/*
 * Writes recovery files and imports their keys. common/formats/recovery_file.h has the layout.
 */
#ifndef KL_CRYPTO_BACKUP_RECOVERY_H
#define KL_CRYPTO_BACKUP_RECOVERY_H

#include "common/formats/recovery_file.h"
#include "server/crypto/keyring/keyring.h"

/* Appends the recovery file of a keyring to *out. Returns KL_CRYPTO if the seal does not open the
 * record, and KL_CORRUPT if the record is not a valid keyring. */
KL_MUST_USE enum kl_status kl_recovery_write(const Kluis__Store__KeyringRecord *record,
                                             struct kl_seal *seal,
                                             const uint8_t cluster_id[KL_ID_LEN],
                                             const char *geography, struct kl_buf *out);

/*
 * Adds the keys of a file to a record as older backup keys, which can only decrypt backups. Keys
 * that the record holds or has retired are skipped. Keys that the file lists as retired are
 * remembered as retired, unless the record holds them.
 *
 * seal       Opens the record.
 * file_seal  The seal under which the file was written.
 * only_id    The id of the only key to add (KL_ID_LEN bytes), or NULL for all keys.
 *
 * Returns KL_CRYPTO if the file belongs to another seal, KL_BLOB_TAMPERED if it was changed,
 * KL_NOT_FOUND if it lacks only_id, and KL_EXHAUSTED if the record has no room for the keys. After
 * a failure the record may only be freed.
 */
KL_MUST_USE enum kl_status kl_recovery_import(Kluis__Store__KeyringRecord *record,
                                              struct kl_seal *seal,
                                              const struct kl_entropy *entropy,
                                              const struct kl_recovery_file *file,
                                              struct kl_seal *file_seal, const uint8_t *only_id);

/* Returns true if `key` (KL_KEY_LEN bytes) is the record's current backup key. */
bool kl_recovery_is_current_key(const Kluis__Store__KeyringRecord *record, const uint8_t *key);
/* Returns true if the ring encrypts new backups with the key that has this id. */
bool kl_recovery_is_current_id(const struct kl_keyring *ring, struct kl_bytes id);

#endif
