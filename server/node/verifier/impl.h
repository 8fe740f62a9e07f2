/* Declares the functions that the files in server/node/verifier share. */
#ifndef KL_NODE_VERIFIER_IMPL_H
#define KL_NODE_VERIFIER_IMPL_H

#include "server/core/core.h"
#include "server/node/verifier/verifier.h"

#include <pthread.h>

struct kl_comparison;

/* Sleeps for the given time. Returns false if the verifier is stopping. */
bool kl_verifier_sleep(struct kl_verifier *v, uint64_t us);
/* Sleeps in proportion to the duration of the step that began at began_us, to limit the verifier's
 * load. Returns false if the verifier is stopping. */
bool kl_verifier_throttle(struct kl_verifier *v, uint64_t began_us);

/* Looks for deleted records that came back in this node's replica, and logs them. Sets *count on KL_OK only. */
KL_MUST_USE enum kl_status kl_verifier_resurrected(struct kl_verifier *v,
                                                   const struct kl_clock *clock,
                                                   struct kl_group *group, uint64_t *count);

/* Creates the state for replica comparisons. Returns NULL if memory is exhausted. */
struct kl_comparison *kl_comparison_new(struct kl_verifier *v,
                                        const struct kl_verifier_options *options);
/* Compares the whole state of the group, which this node leads, and sends the result to every voter. Returns false if it
 * could not finish, for example because too few voters answer. The verifier's thread. */
bool kl_comparison_run(struct kl_comparison *c, struct kl_group *group);
/* Makes a running comparison return without waiting for answers. Any thread. */
void kl_comparison_stop(struct kl_comparison *c);
void kl_comparison_free(struct kl_comparison *c); /* NULL is allowed */

#endif
