/*
 * Finishes vault creations and purges that a crash interrupted. Both involve two groups: the
 * metadata group reserves (claims) the vault's name, and the vault's home group stores the vault.
 * The metadata group's leader handles claims that are still pending after claim_age_ms. It asks the
 * home group whether the vault exists, and has the creation withdrawn if not (Internal.PlaceVault).
 * It then confirms or releases the claim. It never creates the vault, because the client has
 * already received an error.
 * The home group's leader handles purged vaults in its outbox. It has the metadata group release
 * the name (Internal.ReleaseVault), then removes the outbox entry.
 * Every step is idempotent for a vault id, so concurrent attempts are harmless and a new leader
 * needs no state. Items are handled one at a time, with exponential backoff after a failure.
 */
#ifndef KL_RETENTION_VAULT_RECONCILER_H
#define KL_RETENTION_VAULT_RECONCILER_H

#include "proto/methods.h"
#include "server/raft/group/group.h"

struct kl_vault_reconciler;

/* Receives the result of a call to a group's leader. `reply` is the method's packed response,
 * borrowed; it is empty unless status is KL_OK. */
typedef void (*kl_vault_reconciler_reply_fn)(void *arg, enum kl_status status,
                                             struct kl_bytes reply);

struct kl_vault_reconciler_options {
    struct kl_group *group; /* The metadata group (id 0) or a vault group. */
    const struct kl_clock *clock;
    unsigned period_ms; /* The interval between searches for unfinished work; 0 means 1,000. */
    /* Younger claims are left to the request that made them; 0 means 70,000. */
    unsigned claim_age_ms;
    void *ctx;
    /*
     * Calls a method of Internal on the leader of a group, which may be this node. It
     * runs inside kl_vault_reconciler_tick() and must not block. If it returns KL_OK, `done` is
     * called exactly once, on any thread; otherwise `done` is not called.
     */
    enum kl_status (*call)(void *ctx, uint16_t group, const struct kl_method *method,
                           struct kl_bytes request, kl_vault_reconciler_reply_fn done, void *arg);
    /* Asks for a tick at the monotonic time at_us, because a step has succeeded and another may
     * follow. It runs on any thread, and must neither block nor tick. May be NULL. */
    void (*again)(void *ctx, uint64_t at_us);
    void *again_ctx;
};

KL_MUST_USE enum kl_status
kl_vault_reconciler_new(const struct kl_vault_reconciler_options *options,
                        struct kl_vault_reconciler **out);
/* Performs the next step, if one is due. Call it often, from one thread at a time; it is cheap
 * between searches. */
void kl_vault_reconciler_tick(struct kl_vault_reconciler *f);
/* Releases the reconciler. If a call or proposal is in progress, the memory is freed when it
 * completes. Accepts NULL. */
void kl_vault_reconciler_free(struct kl_vault_reconciler *f);

#endif
