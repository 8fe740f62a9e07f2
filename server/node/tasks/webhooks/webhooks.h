/*
 * Delivers events to the webhooks of the vaults that this node leads, in order and at least once.
 * The cursor of each webhook is written to the log at most once a second, so a new leader repeats
 * the deliveries since then.
 */
#ifndef KL_NODE_TASKS_WEBHOOKS_H
#define KL_NODE_TASKS_WEBHOOKS_H

#include "server/node/tasks/env.h"

struct kl_config;
struct kl_dispatch;
struct kl_webhooks;

/* Adds the task KL_TASK_WEBHOOKS, which uses the dispatcher's keyring. A witness has none, so the
 * other functions accept NULL. */
KL_MUST_USE enum kl_status kl_webhooks_new(const struct kl_task_env *env,
                                           struct kl_dispatch *dispatch, struct kl_webhooks **out);
/* Returns the interface through which request handlers use the task. */
const struct kl_webhook_view *kl_webhooks_view(const struct kl_webhooks *s);
/* Cancels all requests and ends the calls that wait. A proposal may still complete, so free the
 * task only after the groups have closed. */
void kl_webhooks_stop(struct kl_webhooks *s);
void kl_webhooks_free(struct kl_webhooks *s);
/* Takes the allow-list of the configuration, at start-up and after a reload. Thread-safe. */
void kl_webhooks_configure(struct kl_webhooks *s, const struct kl_config *config);

/* The state of the webhooks that this node delivers to. */
struct kl_webhook_counts {
    uint64_t active, failing, suspended;
    /* A failing or suspended webhook as "VAULT/NAME"; empty if there is none. */
    char example[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
    uint64_t backlog, backlog_age_ms;
    uint64_t delivered, failed, gaps; /* Totals since the node started. */
};
/* Thread-safe. */
void kl_webhooks_count(struct kl_webhooks *s, struct kl_webhook_counts *out);

#endif
