/*
 * Tracks which HSM key versions a vault has used recently, which is how Azure bills them. A version
 * counts even after it has been deleted or purged. Needs feature level 10.
 *
 * A use is recorded at most once an hour per version, so the count covers the last KL_USAGE_DAYS
 * plus one hour. Days and hours are scaled by GroupRecord.day_ms.
 */
#ifndef KL_CORE_RECORDS_USAGE_H
#define KL_CORE_RECORDS_USAGE_H

#include "common/view.h"

enum { KL_USAGE_DAYS = 30 };

/* Returns the time before which usage records no longer count. */
uint64_t kl_uses_horizon_ms(uint64_t now_ms, uint64_t day_ms);

struct kl_txn;
/* Removes some records that no longer count, and adds their number to *removed. txn->day_ms must be
 * loaded. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_uses_sweep(struct kl_txn *txn, size_t *removed);
/* Records a use of a version, unless a later one is recorded. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_use_store(struct kl_txn *txn, struct kl_bytes claim_id,
                                        struct kl_bytes version_id, uint64_t used_ms);

/* Sets *news if this use must be recorded, because the version has no record from the last hour.
 * claim_id is the vault's kl_vault_claim_id(), which a restore does not change. Returns KL_OK or a
 * fault. */
KL_MUST_USE enum kl_status kl_core_use_is_news(const struct kl_view *view, struct kl_bytes claim_id,
                                               struct kl_bytes version_id, uint64_t now_ms,
                                               uint64_t day_ms, bool *news);
KL_MUST_USE enum kl_status kl_core_versions_used(const struct kl_view *view,
                                                 struct kl_bytes claim_id, uint64_t now_ms,
                                                 uint64_t day_ms, uint64_t *count);

#endif
