/* Decides whether a vault or a version is still as the caller of a conditional write has seen it. */
#ifndef KL_CORE_RECORDS_CONDITIONS_H
#define KL_CORE_RECORDS_CONDITIONS_H

#include "command.pb-c.h"

#include <stdbool.h>

enum { KL_VAULT_ETAG_LEN = 64 };

/*
 * Writes the vault's ETag as hex digits. `policies` is its item KL_ITEM_POLICIES, or NULL.
 *
 * The tag consists of the ids of the vault and of that item, the region, and the number and time of
 * the last update. The number separates updates in one millisecond, and the time separates updates
 * before and after a restore of the cluster. The state machine compares tags, so this never changes.
 */
void kl_vault_etag(const Kluis__Store__VaultRecord *vault, const Kluis__Store__ItemRecord *policies,
                   char out[KL_VAULT_ETAG_LEN + 1]);

/* Returns true if both lists, which have no key twice, hold the same tags in any order. */
bool kl_tags_equal(Kluis__Store__Tag *const *a, size_t a_n, Kluis__Store__Tag *const *b,
                   size_t b_n);
/* Returns true if the update has no condition, or the version meets it. */
bool kl_update_is_current(const Kluis__Log__ObjectUpdate *op,
                          const Kluis__Store__VersionMeta *meta);
/* Returns the time at which the settings that a new version replaces were last changed. They are
 * the policy of a certificate, and the current version of any other object. */
uint64_t kl_settings_updated_ms(const Kluis__Store__ObjectRecord *object,
                                const Kluis__Store__VersionMeta *current);

#endif
