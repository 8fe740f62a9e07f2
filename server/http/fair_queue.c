/*
 * Serves callers in rounds. A new job joins the round after that of its caller's last waiting job.
 * The list is sorted by round, so its last job belongs to a caller that has the most waiting.
 */
#include "server/http/fair_queue.h"

#include "common/alloc.h"

#include <pthread.h>

struct runner {
    struct kl_job base; /* Must be first, because run() casts the job to this struct. */
    struct kl_fair_queue *queue;
    struct kl_fair_job *job;
    struct runner *next_idle;
};

struct kl_fair_queue {
    struct kl_pool *pool;
    size_t waiting_max;
    pthread_mutex_t lock; /* Guards the members below. */
    struct kl_fair_job *first;
    uint64_t round; /* The round of the job that left the list last. */
    struct runner *idle;
    struct runner runners[];
};

/* Gives the runner the next job. Returns false if none waits; the runner is then idle. */
static bool take_next(struct runner *r)
{
    struct kl_fair_queue *queue = r->queue;
    struct kl_fair_job *job;

    (void)pthread_mutex_lock(&queue->lock);
    job = r->job = queue->first;
    if (job != NULL) {
        queue->first = job->next;
        queue->round = job->round;
    } else {
        r->next_idle = queue->idle;
        queue->idle = r;
    }
    (void)pthread_mutex_unlock(&queue->lock);
    return job != NULL;
}

/* Returns to the pool after each job, so that the pool's other users are not starved. */
static void run(struct kl_job *base)
{
    struct runner *r = (struct runner *)base;

    do {
        r->job->run(r->job);
    } while (take_next(r) && kl_pool_submit(r->queue->pool, base) != KL_OK);
}

struct kl_fair_queue *kl_fair_queue_new(struct kl_pool *pool, unsigned threads, size_t waiting_max)
{
    struct kl_fair_queue *queue = kl_calloc(1, sizeof *queue + threads * sizeof(struct runner));

    if (queue == NULL) {
        return NULL;
    }
    queue->pool = pool;
    queue->waiting_max = waiting_max;
    (void)pthread_mutex_init(&queue->lock, NULL);
    for (unsigned i = 0; i < threads; i++) {
        queue->runners[i] =
            (struct runner){.base = {.run = run}, .queue = queue, .next_idle = queue->idle};
        queue->idle = &queue->runners[i];
    }
    return queue;
}

void kl_fair_queue_free(struct kl_fair_queue *queue)
{
    if (queue != NULL) {
        (void)pthread_mutex_destroy(&queue->lock);
        kl_free(queue);
    }
}

bool kl_fair_queue_is_busy(struct kl_fair_queue *queue)
{
    bool busy;

    (void)pthread_mutex_lock(&queue->lock);
    busy = queue->idle == NULL;
    (void)pthread_mutex_unlock(&queue->lock);
    return busy;
}

/* Inserts a job into the list, and returns the job that no longer fits, or NULL. */
static struct kl_fair_job *insert_locked(struct kl_fair_queue *queue, struct kl_fair_job *job)
{
    struct kl_fair_job **at = &queue->first;
    struct kl_fair_job *excess;
    size_t position = 0;

    job->round = queue->round + 1;
    for (; *at != NULL && (*at)->round <= job->round; at = &(*at)->next, position++) {
        if ((*at)->caller.key == job->caller.key) {
            job->round = (*at)->round + 1;
        }
    }
    job->next = *at;
    *at = job;
    for (; *at != NULL && position < queue->waiting_max; position++) {
        at = &(*at)->next;
    }
    excess = *at;
    *at = NULL;
    return excess;
}

void kl_fair_queue_add(struct kl_fair_queue *queue, struct kl_fair_job *job)
{
    struct kl_fair_job *excess = NULL;
    struct runner *r;

    (void)pthread_mutex_lock(&queue->lock);
    r = queue->idle;
    if (r == NULL) {
        excess = insert_locked(queue, job);
    } else {
        queue->idle = r->next_idle;
        r->job = job;
    }
    (void)pthread_mutex_unlock(&queue->lock);
    if (excess != NULL) {
        excess->refuse(excess);
    }
    while (r != NULL && kl_pool_submit(queue->pool, &r->base) != KL_OK) {
        r->job->refuse(r->job);
        r = take_next(r) ? r : NULL;
    }
}
