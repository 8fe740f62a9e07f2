/* Finds the vaults that have new events, from the event feed's index by age (events.c). */
#ifndef KL_CORE_RECORDS_CHANGED_H
#define KL_CORE_RECORDS_CHANGED_H

#include "common/view.h"

enum { KL_CHANGED_BITS = 65536 };

/* A set of vaults. It has one bit for each hash of a vault id, so it may include other vaults. */
struct kl_changed {
    uint8_t bits[KL_CHANGED_BITS / 8];
};

/* Finds the vaults that got an event, or moved away, after the log entry `index`. The set includes
 * all vaults if some of those events have expired or the store cannot be read. */
void kl_core_changed(const struct kl_view *view, uint64_t index, struct kl_changed *out);
bool kl_changed_has(const struct kl_changed *changed, const uint8_t *vault_id);

#endif
