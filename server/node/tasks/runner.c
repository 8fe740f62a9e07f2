/* Schedules the rounds of background tasks and records their results; see runner.h. */
#include "server/node/tasks/runner.h"

#include "common/alloc.h"
#include "common/os/os.h"

#include <assert.h>
#include <pthread.h>

#define NEVER UINT64_MAX

static const struct {
    const char *task, *thread;
} names[KL_TASKS] = {
    [KL_TASK_SEAL_MANAGER] = {"seal_manager", "kluis-seal"},
    [KL_TASK_RECONCILER] = {"reconciler", "kluis-reconcile"},
    [KL_TASK_COPIES] = {"copies", "kluis-copies"},
    [KL_TASK_MOVES] = {"moves", "kluis-moves"},
    [KL_TASK_REPLICAS] = {"replicas", "kluis-replicas"},
    [KL_TASK_ISSUERS] = {"issuers", "kluis-issuers"},
    [KL_TASK_WEBHOOKS] = {"webhooks", "kluis-webhooks"},
    [KL_TASK_VERIFIER] = {"verifier", "kluis-verify"},
    [KL_TASK_WATCHDOG] = {"watchdog", "kluis-watchdog"},
    [KL_TASK_DISK_SCAN] = {"disk_scan", "kluis-survey"},
    [KL_TASK_EXPIRY_SCAN] = {"expiry_scan", "kluis-expiry"},
    [KL_TASK_DISK_SHARE] = {"disk_share", "kluis-share"},
    [KL_TASK_SELF_CHECK] = {"self_check", "kluis-check"},
};

struct kl_task {
    enum kl_task_id id;
    const struct kl_runner_options *o;
    struct kl_round (*run_round)(void *ctx);
    void *ctx;
    pthread_t thread;
    bool has_thread;

    pthread_mutex_t lock; /* Guards the members below. It is not held during a round. */
    pthread_cond_t changed;
    bool active;          /* The task has been added, and has not been stopped. */
    uint64_t next_us;     /* When the pause after the last round ends. */
    uint64_t wake_us;     /* When a round was asked for, or NEVER. */
    uint64_t progress_us; /* When the running round last made progress; NEVER between rounds. */
    uint64_t failing_us;  /* Since when every round has failed, or NEVER. */
    struct kl_task_report report;
};

struct kl_runner {
    struct kl_runner_options o;
    struct kl_task tasks[KL_TASKS];
};

static _Thread_local enum kl_task_id here = KL_TASKS;

enum kl_task_id kl_task_here(void)
{
    return here;
}

static uint64_t earlier(uint64_t a_us, uint64_t b_us)
{
    return a_us < b_us ? a_us : b_us;
}

static bool is_fault(enum kl_status st)
{
    return st == KL_IO || st == KL_CORRUPT || st == KL_NO_SPACE || st == KL_NO_MEMORY;
}

enum kl_status kl_first_fault(enum kl_status first, enum kl_status second)
{
    return is_fault(first) ? first : is_fault(second) ? second : KL_OK;
}

/* ---- rounds; the caller holds the task's lock ---- */

static uint64_t due_us(const struct kl_task *t)
{
    return t->active ? earlier(t->next_us, t->wake_us) : NEVER;
}

static void record_round(struct kl_task *t, struct kl_round round)
{
    const uint64_t now_us = kl_clock_mono_us(t->o->clock);

    t->next_us = now_us + round.pause_us;
    t->progress_us = NEVER;
    if (is_fault(round.status)) {
        t->failing_us = earlier(t->failing_us, now_us);
        t->report.failing = now_us - t->failing_us >= KL_TASK_FAILING_US;
        t->report.failure_ms = kl_clock_wall_ms(t->o->clock);
        t->report.fault = round.status;
    } else {
        t->failing_us = NEVER;
        t->report.failing = false;
        t->report.success_ms = kl_clock_wall_ms(t->o->clock);
    }
}

/* Runs a round if one is due, and releases the lock meanwhile. */
static void run_if_due(struct kl_task *t, uint64_t now_us)
{
    struct kl_round round;

    if (now_us < due_us(t)) {
        return;
    }
    if (t->wake_us <= now_us) {
        t->wake_us = NEVER;
    }
    t->progress_us = now_us;
    (void)pthread_mutex_unlock(&t->lock);
    here = t->id;
    round = t->run_round(t->ctx);
    here = KL_TASKS;
    (void)pthread_mutex_lock(&t->lock);
    record_round(t, round);
}

/* Waits for a signal or for the given time. Returns false, without waiting, if that time has come
 * or the task has stopped. */
static bool wait_until(struct kl_task *t, uint64_t until_us)
{
    const uint64_t now_us = kl_clock_mono_us(t->o->clock);
    struct timespec deadline;

    if (!t->active || now_us >= until_us) {
        return false;
    }
    deadline = kl_os_deadline(until_us - now_us);
    (void)pthread_cond_clockwait(&t->changed, &t->lock, CLOCK_MONOTONIC, &deadline);
    return true;
}

/* ---- the interface of the owner ---- */

static void *run_thread(void *arg)
{
    struct kl_task *t = arg;

    (void)pthread_mutex_lock(&t->lock);
    while (t->active) {
        run_if_due(t, kl_clock_mono_us(t->o->clock));
        (void)wait_until(t, due_us(t));
    }
    (void)pthread_mutex_unlock(&t->lock);
    return NULL;
}

enum kl_status kl_runner_new(const struct kl_runner_options *options, struct kl_runner **out)
{
    struct kl_runner *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->o = *options;
    for (size_t id = 0; id < KL_TASKS; id++) {
        struct kl_task *t = &r->tasks[id];

        t->o = &r->o;
        t->wake_us = t->progress_us = t->failing_us = NEVER;
        t->report.name = names[id].task;
        (void)pthread_mutex_init(&t->lock, NULL);
        (void)pthread_cond_init(&t->changed, NULL);
    }
    *out = r;
    return KL_OK;
}

struct kl_task *kl_runner_add(struct kl_runner *r, enum kl_task_id id,
                              struct kl_round (*run_round)(void *ctx), void *ctx)
{
    struct kl_task *t = &r->tasks[id];

    assert(t->run_round == NULL && t->report.name != NULL);
    t->id = id;
    t->run_round = run_round;
    t->ctx = ctx;
    (void)pthread_mutex_lock(&t->lock);
    t->active = true;
    (void)pthread_mutex_unlock(&t->lock);
    return t;
}

enum kl_status kl_runner_start(struct kl_runner *r)
{
    for (size_t id = 0; id < KL_TASKS; id++) {
        struct kl_task *t = &r->tasks[id];

        if (!t->active || t->has_thread) { /* Only the owner's thread changes these two. */
            continue;
        }
        if (pthread_create(&t->thread, NULL, run_thread, t) != 0) {
            return KL_NO_MEMORY;
        }
        t->has_thread = true;
        (void)pthread_setname_np(t->thread, names[id].thread);
    }
    return KL_OK;
}

uint64_t kl_runner_poll(struct kl_runner *r)
{
    const uint64_t now_us = kl_clock_mono_us(r->o.clock);
    uint64_t next_us = NEVER;

    for (struct kl_task *t = r->tasks; t < r->tasks + KL_TASKS; t++) {
        assert(!t->has_thread);
        (void)pthread_mutex_lock(&t->lock);
        run_if_due(t, now_us);
        next_us = earlier(next_us, due_us(t));
        (void)pthread_mutex_unlock(&t->lock);
    }
    return next_us;
}

void kl_runner_stop(struct kl_runner *r, enum kl_task_id id)
{
    struct kl_task *t = &r->tasks[id];

    (void)pthread_mutex_lock(&t->lock);
    t->active = false;
    (void)pthread_cond_signal(&t->changed);
    (void)pthread_mutex_unlock(&t->lock);
    if (t->has_thread) {
        (void)pthread_join(t->thread, NULL);
        t->has_thread = false;
    }
}

void kl_runner_free(struct kl_runner *r)
{
    for (size_t id = 0; r != NULL && id < KL_TASKS; id++) {
        assert(!r->tasks[id].has_thread);
        (void)pthread_cond_destroy(&r->tasks[id].changed);
        (void)pthread_mutex_destroy(&r->tasks[id].lock);
    }
    kl_free(r);
}

/* ---- the interface of the tasks and of the health model ---- */

void kl_task_wake_at(struct kl_task *t, uint64_t at_us)
{
    (void)pthread_mutex_lock(&t->lock);
    if (at_us < t->wake_us) {
        t->wake_us = at_us;
        (void)pthread_cond_signal(&t->changed);
    }
    (void)pthread_mutex_unlock(&t->lock);
    if (t->o->poll_at != NULL) {
        t->o->poll_at(t->o->ctx, at_us);
    }
}

void kl_task_wake(struct kl_task *t)
{
    kl_task_wake_at(t, 0);
}

bool kl_task_sleep(struct kl_task *t, uint64_t us)
{
    const uint64_t until_us = kl_clock_mono_us(t->o->clock) + us;
    bool active;

    (void)pthread_mutex_lock(&t->lock);
    t->progress_us = until_us;
    while (us != 0 && wait_until(t, until_us)) {
    }
    active = t->active;
    (void)pthread_mutex_unlock(&t->lock);
    return active;
}

bool kl_task_continue(struct kl_task *t)
{
    return kl_task_sleep(t, 0);
}

bool kl_runner_report(struct kl_runner *r, enum kl_task_id id, struct kl_task_report *out)
{
    const uint64_t now_us = kl_clock_mono_us(r->o.clock);
    struct kl_task *t = &r->tasks[id];
    bool active;

    (void)pthread_mutex_lock(&t->lock);
    *out = t->report;
    out->stuck = now_us > t->progress_us && now_us - t->progress_us >= KL_TASK_STUCK_US;
    active = t->active;
    (void)pthread_mutex_unlock(&t->lock);
    return active;
}
