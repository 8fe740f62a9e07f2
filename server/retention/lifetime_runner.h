/*
 * Runs the actions of lifetime policies (server/core/lifetime.h): rotating keys, renewing
 * certificates and giving expiry notices. The leader of a group requests the due actions one at a
 * time. Each result is a log entry, so a new leader continues where the last one stopped. A failed
 * action is retried later and does not block the others.
 * The next action starts as soon as one has succeeded. An action waits in the same queue for key
 * generation as the calls of clients, so a backlog delays each of them by one action at most.
 */
#ifndef KL_RETENTION_LIFETIME_RUNNER_H
#define KL_RETENTION_LIFETIME_RUNNER_H

#include "server/retention/vault_reconciler.h"

struct kl_lifetime_runner;

/* Creates a runner with the same options as a vault reconciler; claim_age_ms is ignored.
 * options->call is invoked with the method Internal/Act. */
KL_MUST_USE enum kl_status kl_lifetime_runner_new(const struct kl_vault_reconciler_options *options,
                                                  struct kl_lifetime_runner **out);
/* Starts the next due action, if there is one. Call it often, from one thread at a time; it is
 * cheap between searches. */
void kl_lifetime_runner_tick(struct kl_lifetime_runner *a);

enum { KL_ACTION_TEXT_LEN = 384 };
struct kl_action_failures {
    uint64_t n;                     /* The keys and certificates whose last action has failed. */
    char first[KL_ACTION_TEXT_LEN]; /* One of them and the cause, as "VAULT/NAME: WHY". */
};
/* Copies what the runner has found. The result is a few seconds old while the runner gets ticks,
 * and means nothing otherwise. Thread-safe; does not read the store. */
void kl_lifetime_runner_failures(struct kl_lifetime_runner *a, struct kl_action_failures *out);

/* Releases the runner. If a call is in progress, the memory is freed when its reply arrives.
 * Accepts NULL. */
void kl_lifetime_runner_free(struct kl_lifetime_runner *a);

#endif
