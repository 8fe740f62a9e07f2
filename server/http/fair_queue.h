/*
 * A queue in front of a thread pool that serves callers in turn. In each round, it runs one job of
 * every caller that has some waiting.
 */
#ifndef KL_HTTP_FAIR_QUEUE_H
#define KL_HTTP_FAIR_QUEUE_H

#include "common/caller.h"
#include "server/runtime/pool.h"

struct kl_fair_queue;

struct kl_fair_job {
    /* Exactly one of these two is called, and takes ownership of the job. */
    void (*run)(struct kl_fair_job *job);    /* Runs on the pool. */
    void (*refuse)(struct kl_fair_job *job); /* Runs on any thread, and must not block. */
    struct kl_caller caller;
    /* Only the queue uses the remaining members. */
    struct kl_fair_job *next;
    uint64_t round;
};

/* Creates a queue that runs `threads` jobs at once on the pool, while `waiting_max` more may wait.
 * Returns NULL if memory runs out. */
struct kl_fair_queue *kl_fair_queue_new(struct kl_pool *pool, unsigned threads, size_t waiting_max);
/* Frees the queue, which may be NULL. Free its pool first. */
void kl_fair_queue_free(struct kl_fair_queue *queue);
/* Returns true if a new job would have to wait. */
bool kl_fair_queue_is_busy(struct kl_fair_queue *queue);
/* Adds a job from any thread. If there is no room, it refuses the newest job of the caller that has
 * the most waiting, which may be `job` itself. */
void kl_fair_queue_add(struct kl_fair_queue *queue, struct kl_fair_job *job);

#endif
