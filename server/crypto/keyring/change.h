/*
 * Modifies a keyring record for a key rotation or a change of seal. The caller owns the record,
 * which must be allocated as if unpacked with kl_pb_allocator. After a failure the record may only
 * be freed. `seal` must open the record, or the function returns KL_CRYPTO. The caller increments
 * the record's revision.
 */
#ifndef KL_CRYPTO_KEYRING_CHANGE_H
#define KL_CRYPTO_KEYRING_CHANGE_H

#include "server/crypto/keyring/shares.h"

/* Adds a root key, which wraps new vault keys from then on. Returns KL_EXHAUSTED if the record
 * already has KL_KEYRING_ROOTS_MAX. */
KL_MUST_USE enum kl_status kl_keyring_add_root(Kluis__Store__KeyringRecord *record,
                                               struct kl_seal *seal,
                                               const struct kl_entropy *entropy, uint64_t now_ms);
/* Removes the root keys older than `version`. The newest root key is always kept. */
void kl_keyring_drop_roots(Kluis__Store__KeyringRecord *record, uint32_t version);

/* Makes `key` (KL_KEY_LEN bytes, or NULL to generate one) the current backup key. Returns
 * KL_ALREADY_EXISTS if the record holds or has retired that key, and KL_EXHAUSTED if it already has
 * KL_GEOGRAPHY_OLDER_MAX older keys. */
KL_MUST_USE enum kl_status kl_keyring_add_geography(Kluis__Store__KeyringRecord *record,
                                                    struct kl_seal *seal,
                                                    const struct kl_entropy *entropy,
                                                    const uint8_t *key, uint64_t now_ms);
/* Does the same with the current backup key of a later record, which must have the same seal. */
KL_MUST_USE enum kl_status kl_keyring_follow_geography(Kluis__Store__KeyringRecord *record,
                                                       const Kluis__Store__KeyringRecord *later,
                                                       uint64_t now_ms);
/* Retires an older backup key. Returns KL_NOT_FOUND if no older key has that id. */
KL_MUST_USE enum kl_status kl_keyring_drop_geography(Kluis__Store__KeyringRecord *record,
                                                     struct kl_bytes id);
/* Adds a key of another cluster in front of the older keys, with replaced_ms 0. Does nothing if the
 * record holds the key or has retired it. Returns KL_EXHAUSTED if the record already has
 * KL_GEOGRAPHY_OLDER_MAX older keys. */
KL_MUST_USE enum kl_status kl_keyring_import_geography(Kluis__Store__KeyringRecord *record,
                                                       struct kl_seal *seal,
                                                       const struct kl_entropy *entropy,
                                                       const uint8_t key[KL_KEY_LEN]);
/* Remembers that another cluster has retired a key. Does nothing if the record knows the key, or if
 * one of the record's own retired keys would have to be forgotten. */
KL_MUST_USE enum kl_status kl_keyring_import_retired(Kluis__Store__KeyringRecord *record,
                                                     struct kl_bytes id);

struct kl_seal_description { /* Describes a seal. All pointers are borrowed. */
    struct kl_seal *seal;
    enum kl_seal_provider provider;
    const struct kl_share *shares; /* All shares in numeric order, or NULL for other providers. */
    const char *label;             /* Label of the seal key in the HSM, or NULL. */
    uint64_t now_ms;
};
/* Records the id and the provider of the seal that protects the record. */
KL_MUST_USE enum kl_status kl_keyring_describe(Kluis__Store__KeyringRecord *record,
                                               const struct kl_seal_description *d);
/* Rewraps all keys with the seal `to`, records that seal, and adds a handover: the new seal wrapped
 * by the old one. Returns KL_ALREADY_EXISTS if the seals are the same, and KL_EXHAUSTED if the
 * record has KL_HANDOVERS_MAX handovers. */
KL_MUST_USE enum kl_status kl_keyring_reseal(Kluis__Store__KeyringRecord *record,
                                             struct kl_seal *seal, const struct kl_entropy *entropy,
                                             const struct kl_seal_description *to);
/* Adds a value key (see keyring.h). Returns KL_EXHAUSTED, with the record unchanged, if it already
 * has KL_RESEALS_MAX. */
KL_MUST_USE enum kl_status kl_keyring_add_value_key(Kluis__Store__KeyringRecord *record,
                                                    struct kl_seal *seal,
                                                    const struct kl_entropy *entropy);
/* Records the id of a replaced seal, dropping the oldest id beyond KL_RESEALS_MAX. */
KL_MUST_USE enum kl_status kl_keyring_note_earlier(Kluis__Store__KeyringRecord *record,
                                                   const struct kl_seal *replaced);
/* Returns true if the record's current seal is one that had been replaced earlier. */
bool kl_keyring_went_back(const Kluis__Store__KeyringRecord *record);
/* Records that the current seal was replaced after the time to which a cluster is restored. */
KL_MUST_USE enum kl_status kl_keyring_demand_reseal(Kluis__Store__KeyringRecord *record,
                                                    struct kl_seal *seal);
/* Returns true if that was recorded, and no reseal has followed. */
bool kl_keyring_needs_reseal(const Kluis__Store__KeyringRecord *record);
/* Records that a replaced seal has protected the current backup key. */
KL_MUST_USE enum kl_status kl_keyring_note_exposed(Kluis__Store__KeyringRecord *record);
/* Returns true if that was recorded or the dates show it, and the backup key has not been rotated
 * since. */
bool kl_keyring_backup_key_is_exposed(const Kluis__Store__KeyringRecord *record);
void kl_keyring_drop_handovers(Kluis__Store__KeyringRecord *record);
/* Recovers the latest seal from an earlier one by following the record's handovers. Returns
 * KL_CRYPTO if the earlier seal opens none of them. */
KL_MUST_USE enum kl_status kl_keyring_follow(const Kluis__Store__KeyringRecord *record,
                                             struct kl_seal *earlier, struct kl_seal **out);

#endif
