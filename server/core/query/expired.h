/*
 * Finds expired records that no client's write has removed. Each function packs one bounded command
 * into *command, and returns KL_OK, KL_NOT_FOUND if it found nothing, or a fault.
 */
#ifndef KL_CORE_QUERY_EXPIRED_H
#define KL_CORE_QUERY_EXPIRED_H

#include "server/core/core.h"

/* Packs a Cleanup command if a stored reply, an event, the use of an HSM key or a vault restore
 * expired before before_ms. Finds nothing below feature level 18. */
KL_MUST_USE enum kl_status kl_core_expired(const struct kl_view *view, uint64_t before_ms,
                                           struct kl_buf *command);

/* The position of a search that visits all vaults, a few at a time. */
struct kl_vault_cursor {
    char after[KL_VAULT_NAME_MAX + 1]; /* The last vault that is finished; empty at the start. */
    size_t budget;                     /* The number of visits that the search may still make. */
};

/* Packs an ItemsChange command that removes one vault's expired requests for a purge. They name
 * their object, also after its purge. After the last vault, the cursor returns to the start and has
 * no budget left. */
KL_MUST_USE enum kl_status kl_core_expired_approvals(const struct kl_view *view, uint64_t before_ms,
                                                     struct kl_vault_cursor *cursor,
                                                     struct kl_buf *command);

#endif
