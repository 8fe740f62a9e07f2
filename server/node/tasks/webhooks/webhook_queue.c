/* Shares the senders of webhooks between vaults; see webhook_queue.h. */
#include "server/node/tasks/webhooks/webhook_queue.h"

#include "common/limits.h"

#include <string.h>

/* Counts the jobs of a kind and a vault in a list. KL_SEND_KINDS and NULL match any. */
static size_t count(const struct kl_send_job *job, enum kl_send_kind kind, const uint8_t *vault_id)
{
    size_t n = 0;

    for (; job != NULL; job = job->next) {
        n += (kind == KL_SEND_KINDS || job->kind == kind) &&
             (vault_id == NULL || memcmp(job->vault_id, vault_id, KL_ID_LEN) == 0);
    }
    return n;
}

static size_t count_tests(const struct kl_webhook_queue *q, const uint8_t *vault_id)
{
    return count(q->first[KL_SEND_TEST], KL_SEND_TEST, vault_id) +
           count(q->running, KL_SEND_TEST, vault_id);
}

bool kl_webhook_queue_add(struct kl_webhook_queue *q, struct kl_send_job *job)
{
    if (job->kind == KL_SEND_TEST &&
        count_tests(q, NULL) >=
            (count_tests(q, job->vault_id) == 0 ? KL_WEBHOOK_TESTS_MAX : KL_WEBHOOK_TESTS_SHARED)) {
        return false;
    }
    job->next = NULL;
    *(q->first[job->kind] == NULL ? &q->first[job->kind] : &q->last[job->kind]->next) = job;
    q->last[job->kind] = job;
    q->jobs_n++;
    return true;
}

/* Starts the oldest job of a kind or, if `reserved`, the oldest one whose vault has no sender. */
static struct kl_send_job *take(struct kl_webhook_queue *q, enum kl_send_kind kind, bool reserved)
{
    struct kl_send_job *before = NULL;
    struct kl_send_job *job = q->first[kind];

    while (job != NULL && reserved && count(q->running, KL_SEND_KINDS, job->vault_id) != 0) {
        before = job;
        job = job->next;
    }
    if (job != NULL) {
        *(before == NULL ? &q->first[kind] : &before->next) = job->next;
        q->last[kind] = job->next == NULL ? before : q->last[kind];
        job->next = q->running;
        q->running = job;
    }
    return job;
}

struct kl_send_job *kl_webhook_queue_take(struct kl_webhook_queue *q)
{
    const bool reserved = count(q->running, KL_SEND_KINDS, NULL) >= KL_SENDERS_SHARED;
    struct kl_send_job *job = take(q, KL_SEND_TEST, false);

    if (job == NULL && count(q->running, KL_SEND_FAILING, NULL) < KL_SENDERS_MAX / 2) {
        job = take(q, KL_SEND_FAILING, reserved);
    }
    return job != NULL ? job : take(q, KL_SEND_HEALTHY, reserved);
}

void kl_webhook_queue_finish(struct kl_webhook_queue *q, const struct kl_send_job *job)
{
    struct kl_send_job **at = &q->running;

    while (*at != job) {
        at = &(*at)->next;
    }
    *at = job->next;
    q->jobs_n--;
}
