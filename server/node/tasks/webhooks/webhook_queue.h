/*
 * Decides which request to a webhook the next free sender takes. A request is not interrupted for
 * another, so some senders and tests are reserved for vaults that have none. Failing webhooks share
 * half of the senders. The caller provides the locking.
 */
#ifndef KL_NODE_TASKS_WEBHOOK_QUEUE_H
#define KL_NODE_TASKS_WEBHOOK_QUEUE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    KL_SENDERS_MAX = 64,
    KL_SENDERS_SHARED = 48, /* The others are reserved. */
    KL_WEBHOOK_TESTS_MAX = 12,
    KL_WEBHOOK_TESTS_SHARED = 8,
};

/* The kinds of jobs, in the order of their priority. */
enum kl_send_kind { KL_SEND_TEST, KL_SEND_FAILING, KL_SEND_HEALTHY, KL_SEND_KINDS };

struct kl_send_job {
    enum kl_send_kind kind;
    const uint8_t *vault_id; /* Borrowed until the job is finished. */
    struct kl_send_job *next;
};

/* A zeroed queue is empty. */
struct kl_webhook_queue {
    struct kl_send_job *first[KL_SEND_KINDS], *last[KL_SEND_KINDS]; /* The waiting jobs. */
    struct kl_send_job *running;
    size_t jobs_n; /* The jobs that wait or run. */
};

/* Adds a job, which stays borrowed until it is finished. Returns false at the limit of tests. */
bool kl_webhook_queue_add(struct kl_webhook_queue *q, struct kl_send_job *job);
/* Returns the next job that may run, or NULL. Pass it to kl_webhook_queue_finish() afterwards. */
struct kl_send_job *kl_webhook_queue_take(struct kl_webhook_queue *q);
void kl_webhook_queue_finish(struct kl_webhook_queue *q, const struct kl_send_job *job);

#endif
