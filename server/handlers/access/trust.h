/*
 * Declares how handlers reach the servers of trusted issuers. The node makes the requests on
 * threads of its own (server/node/tasks/issuers/issuers.c), so a handler waits with KL_STEP_WAIT and keeps
 * no worker busy.
 */
#ifndef KL_HANDLERS_ACCESS_TRUST_H
#define KL_HANDLERS_ACCESS_TRUST_H

#include "server/handlers/plan.h"
#include "server/identity/trust.h"

enum { KL_ISSUER_WHY_LEN = 240 };

/* A lookup of an issuer's endpoints and keys. */
struct kl_issuer_lookup {
    /* The settings, allocated with kl_pb_allocator. The lookup fills in the keys and endpoints. */
    Kluis__Item__TrustedIssuer *issuer;
    char why[KL_ISSUER_WHY_LEN];
};

/* Identifies the stored keys among which a login did not find the key of its token. */
struct kl_key_wait {
    char name[KL_ISSUER_NAME_MAX + 1];
    uint8_t item_id[KL_ID_LEN];
};

/* The result of this node's latest refresh of an issuer's keys. */
struct kl_refresh_state {
    uint64_t refreshed_ms;         /* The time of the last success, or 0. */
    char error[KL_ISSUER_WHY_LEN]; /* Empty unless the last refresh failed. */
};

/* The functions never block. Each calls `done` exactly once, on any thread, with KL_EXHAUSTED if
 * too many such operations are in progress, or with KL_UNAVAILABLE if the node is stopping. */
struct kl_issuer_view {
    void *ctx;
    /* Ends with KL_OK, or with KL_IO and a text in `why`. */
    void (*look_up)(void *ctx, struct kl_issuer_lookup *lookup, kl_group_done_fn done, void *arg);
    /* Waits for a refresh, which all waiting calls share. Ends with KL_CHANGED if the stored issuer
     * has changed, KL_NOT_FOUND if the issuer has no new keys, or KL_IO if the refresh failed. */
    void (*await_keys)(void *ctx, const struct kl_key_wait *wait, kl_group_done_fn done, void *arg);
    void (*state)(void *ctx, const Kluis__Store__ItemRecord *issuer, struct kl_refresh_state *out);
};

/* Returns true, and fills in *out for await_keys(), if the token's issuer lacks its key (see
 * kl_jwt_lacks_key()) and the issuer's keys come from a URL. The call's read must be open. */
bool kl_trust_lacks_key(const struct kl_call *call, const char *token, struct kl_key_wait *out);

/*
 * Continues a call whose token was just refused with KL_UNAUTHENTICATED. If kl_trust_lacks_key(),
 * it plans to wait for a refresh and returns KL_OK; the call is then planned again, or fails if the
 * keys did not change. Otherwise it returns KL_UNAUTHENTICATED and keeps the call's explanation.
 * It uses call->state, which must be NULL.
 */
KL_MUST_USE enum kl_status kl_trust_await_key(struct kl_call *call, const char *token,
                                              struct kl_plan *plan);

#endif
