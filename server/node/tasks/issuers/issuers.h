/*
 * Keeps the keys of trusted issuers current. The leader of the metadata group fetches them
 * periodically and when a login names an unknown key id, and writes them to the log if they have
 * changed. Only the keys are replicated, so a new leader starts by refreshing every issuer.
 */
#ifndef KL_NODE_TASKS_ISSUERS_H
#define KL_NODE_TASKS_ISSUERS_H

#include "server/handlers/access/trust.h"
#include "server/node/tasks/env.h"

#include <stdatomic.h>

struct kl_issuers;

/* Adds the task KL_TASK_ISSUERS. A witness has none, so the other functions accept NULL. */
KL_MUST_USE enum kl_status kl_issuers_new(const struct kl_task_env *env, uint64_t day_ms,
                                          struct kl_issuers **out);
/* Returns the interface through which request handlers use the task. */
const struct kl_issuer_view *kl_issuers_view(const struct kl_issuers *s);
/* Cancels all requests and ends the calls that wait. A proposal may still complete, so free the
 * task only after the groups have closed. */
void kl_issuers_stop(struct kl_issuers *s);
void kl_issuers_free(struct kl_issuers *s);
/* Returns the number of issuers whose last refresh failed. It is 0 unless this node leads the
 * metadata group. Thread-safe. */
size_t kl_issuers_failing(struct kl_issuers *s);

/* Fetches an issuer's endpoints and keys, and blocks for at most ten seconds. lookup->why must be
 * empty. It returns KL_IO with the reason there, and the issuer may then be partly updated. */
KL_MUST_USE enum kl_status kl_issuer_look_up(struct kl_issuer_lookup *lookup,
                                             const atomic_bool *stop);

#endif
