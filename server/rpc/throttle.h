/*
 * Limits the rate of calls with a token bucket for each combination of vault, principal and
 * operation class. A full bucket allows a burst of all the calls permitted in
 * KL_THROTTLE_WINDOW_US, and an empty one refills in that time. Each node counts independently.
 */
#ifndef KL_THROTTLE_H
#define KL_THROTTLE_H

#include "server/handlers/plan.h"

#define KL_THROTTLE_WINDOW_US UINT64_C(10000000)

enum kl_throttle_profile {
    KL_THROTTLE_OFF,
    /* Stops only runaway clients: the limit for cheap calls is more than a node can serve. */
    KL_THROTTLE_GENEROUS,
    KL_THROTTLE_AZURE, /* Azure Key Vault's limits, shared by all callers of a vault. */
};

struct kl_throttle;
/* Creates a throttle. For KL_THROTTLE_OFF, *out is NULL, which admits every call. Fails with
 * KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_throttle_new(enum kl_throttle_profile profile,
                                           struct kl_throttle **out);
void kl_throttle_free(struct kl_throttle *t); /* NULL is allowed */
/* Returns true if all callers of a vault share its buckets. Calls without a vault never do. */
bool kl_throttle_is_per_vault(const struct kl_throttle *t);
/* Charges one call to its bucket. `vault` is "" for a call without a vault; a name that is too long
 * for a vault is not counted. `who` is the principal's id. Returns KL_EXHAUSTED if the bucket is
 * empty; it allows another call within a second. [any thread; never blocks for long] */
KL_MUST_USE enum kl_status kl_throttle_take(struct kl_throttle *t, const char *vault,
                                            const char *who, enum kl_rate_class class_,
                                            uint64_t now_us);

#endif
