/* Declares a resumable scan of the lifetime actions and scheduled backups that are due. */
#ifndef KL_CORE_QUERY_DUE_H
#define KL_CORE_QUERY_DUE_H

#include "server/core/core.h"
#include "server/core/records/store_keys.h"

/* The position of a scan. To start at the earliest record, zero all members except until_ms. */
struct kl_action_scan {
    uint64_t until_ms;  /* The scan ends at the first record that is due after this time. */
    struct kl_key from; /* The scan continues at this store key. */
    /* The due time of the record at which the scan ended; UINT64_MAX if it found none. */
    uint64_t next_ms;
    bool deferred; /* True if a record was left out because a move has paused its vault. */
};

/* Works like kl_core_actions(), but continues after the last record that `scan` has passed. It thus
 * avoids the tombstones of finished actions, and misses records that were added behind it. */
KL_MUST_USE enum kl_status kl_core_actions_on(const struct kl_view *view, uint64_t now_ms,
                                              struct kl_action_scan *scan, kl_due_fn fn, void *arg);

#endif
