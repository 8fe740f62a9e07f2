/* Declares what the stored state says about the origin and the keys of backups. */
#ifndef KL_CORE_BACKUPS_H
#define KL_CORE_BACKUPS_H

#include "common/limits.h"
#include "common/view.h"

#include "record.pb-c.h"

/*
 * Reads the cluster's identity from the metadata group. A restored or recovered cluster keeps its
 * cluster_id, but may lack writes and keys of which the earlier backups and the recovery file are the
 * last copy. It therefore has another identity, and leaves those files alone.
 * Returns KL_OK, KL_NOT_FOUND before GroupInit, or a fault.
 */
KL_MUST_USE enum kl_status kl_core_cluster_identity(const struct kl_view *metadata,
                                                    uint8_t out[KL_ID_LEN]);

/* The key fingerprints of a vault's newest backup and of its newest scheduled one, borrowed from
 * the record. Each is empty if there is no such backup, and all zeros if its key is unknown because
 * it was made before feature level 18. */
struct kl_backup_keys {
    ProtobufCBinaryData newest, scheduled;
};
struct kl_backup_keys kl_backup_keys_of(const Kluis__Store__VaultRecord *vault);

/* Returns true if such a key was retired and not imported again. An unknown key counts as retired
 * once any key is. */
bool kl_backup_key_is_retired(const Kluis__Store__KeyringRecord *ring, ProtobufCBinaryData id);

#endif
