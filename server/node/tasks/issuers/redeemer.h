/*
 * Redeems the authorization codes of single sign-on at the providers' token endpoints. It has
 * threads of its own, so a slow provider delays neither other calls nor the refresh of keys. All
 * providers share these threads, so a slow one can delay the logins with the others.
 */
#ifndef KL_NODE_REDEEMER_H
#define KL_NODE_REDEEMER_H

#include "server/identity/sso.h"

struct kl_redeemer;

KL_MUST_USE enum kl_status kl_redeemer_new(const struct kl_clock *clock, struct kl_redeemer **out);
/* Cancels the requests in progress and all later ones. NULL is allowed. */
void kl_redeemer_stop(struct kl_redeemer *redeemer);
/* Frees the redeemer after its last caller has gone. NULL is allowed. */
void kl_redeemer_free(struct kl_redeemer *redeemer);

/* Queues the request without blocking, and calls `done` exactly once, on any thread. */
void kl_redeem(struct kl_redeemer *redeemer, struct kl_redemption *redemption,
               kl_group_done_fn done, void *arg);

#endif
