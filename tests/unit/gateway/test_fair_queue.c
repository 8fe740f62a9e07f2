/* Tests the queue in which callers take turns at the threads of a pool. */
#include "server/http/fair_queue.h"
#include "tests/lib/test.h"

#include <pthread.h>
#include <string.h>

struct named_job {
    struct kl_fair_job job;
    char name;
};
static pthread_mutex_t may_run = PTHREAD_MUTEX_INITIALIZER;
static char jobs_run[16], jobs_refused[16];

static void run_job(struct kl_fair_job *job)
{
    (void)pthread_mutex_lock(&may_run);
    jobs_run[strlen(jobs_run)] = ((struct named_job *)job)->name;
    (void)pthread_mutex_unlock(&may_run);
}

static void refuse_job(struct kl_fair_job *job)
{
    jobs_refused[strlen(jobs_refused)] = ((struct named_job *)job)->name;
}

/* One caller, with digits, may fill the queue. Another, with letters, still gets half of it and
 * every second turn. */
TEST(fair_queue, serves_callers_in_turn)
{
    static const char names[] = "012345abc";
    struct named_job jobs[sizeof names - 1];
    struct kl_fair_queue *queue;
    struct kl_pool *pool = NULL;

    CHECK_OK(kl_pool_new_slow("test", 1, 1, &pool));
    queue = kl_fair_queue_new(pool, 1, 4);
    CHECK(queue != NULL && !kl_fair_queue_is_busy(queue));
    (void)pthread_mutex_lock(&may_run);
    for (size_t i = 0; i < sizeof names - 1; i++) {
        jobs[i] = (struct named_job){
            {.run = run_job, .refuse = refuse_job, .caller.key = names[i] < 'a' ? 1 : 2}, names[i]};
        kl_fair_queue_add(queue, &jobs[i].job);
    }
    CHECK(kl_fair_queue_is_busy(queue));
    (void)pthread_mutex_unlock(&may_run);
    kl_pool_free(pool);
    kl_fair_queue_free(queue);
    CHECK_STR(jobs_run, "01a2b");
    CHECK_STR(jobs_refused, "543c");
}
