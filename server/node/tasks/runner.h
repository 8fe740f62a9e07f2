/*
 * Runs a node's background tasks. A task is a function that does one round of work. The runner
 * repeats it, wakes and stops it, and records its results for the health model.
 * In a node, each task has a thread of its own, so that a task which blocks delays no other. The
 * simulation starts no threads, and calls kl_runner_poll() instead.
 */
#ifndef KL_NODE_TASKS_RUNNER_H
#define KL_NODE_TASKS_RUNNER_H

#include "server/runtime/clock.h"

#include <stdbool.h>

/* A new task also needs a name in runner.c, and a place in the order of kl_node_stop(). */
enum kl_task_id {
    KL_TASK_SEAL_MANAGER,
    KL_TASK_RECONCILER,
    KL_TASK_COPIES,
    KL_TASK_MOVES,
    KL_TASK_REPLICAS,
    KL_TASK_ISSUERS,
    KL_TASK_WEBHOOKS,
    KL_TASK_VERIFIER,
    KL_TASK_WATCHDOG,
    KL_TASK_DISK_SCAN,
    KL_TASK_EXPIRY_SCAN,
    KL_TASK_DISK_SHARE,
    KL_TASK_SELF_CHECK,
    KL_TASKS,
};

enum {
    KL_TASK_FAILING_US = 30000000, /* A task is failing if all its rounds fail for this long. */
    KL_TASK_STUCK_US = 120000000,  /* A task is stuck if a round makes no progress for this long. */
};

/* The result of one round. */
struct kl_round {
    /* The round has failed only if this is a fault of the node: KL_IO, KL_CORRUPT, KL_NO_SPACE or
     * KL_NO_MEMORY. A task must not pass on the errors of other nodes or of a user's servers. */
    enum kl_status status;
    uint64_t pause_us; /* The time until the next round, unless the task is woken. */
};

/* Combines the results of two steps of a round. Returns the first fault, or KL_OK. */
enum kl_status kl_first_fault(enum kl_status first, enum kl_status second);

struct kl_runner;
struct kl_task;

/* ---- for the owner of the runner, on one thread ---- */

struct kl_runner_options {
    const struct kl_clock *clock;
    /* Asks for a kl_runner_poll() at the monotonic time at_us, which may have passed. It is NULL if
     * the tasks run on threads. */
    void (*poll_at)(void *ctx, uint64_t at_us);
    void *ctx;
};

KL_MUST_USE enum kl_status kl_runner_new(const struct kl_runner_options *options,
                                         struct kl_runner **out);
/* Adds a task, whose first round is due at once. The result is valid until the runner is freed, so
 * a late reply may wake a task that has stopped. */
struct kl_task *kl_runner_add(struct kl_runner *r, enum kl_task_id id,
                              struct kl_round (*run_round)(void *ctx), void *ctx);
/* Starts a thread for each task that was added since the last call. May return KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_runner_start(struct kl_runner *r);
/* Runs one round of each task that is due. Returns the monotonic time at which the next is due. */
uint64_t kl_runner_poll(struct kl_runner *r);
/* Stops a task, which need not have been added or started, and waits for the end of its round. */
void kl_runner_stop(struct kl_runner *r, enum kl_task_id id);
/* Frees a runner whose threads have been stopped. Accepts NULL. */
void kl_runner_free(struct kl_runner *r);

/* ---- for the tasks ---- */

/* Asks for a round that begins no earlier than this call, at once or at the monotonic time at_us.
 * Only the earliest pending request is kept. Thread-safe; the caller may hold its own locks. */
void kl_task_wake(struct kl_task *t);
void kl_task_wake_at(struct kl_task *t, uint64_t at_us);
/* Notes the progress of a long round. Returns false if the task must stop. */
bool kl_task_continue(struct kl_task *t);
/* Sleeps in a round, and then acts like kl_task_continue(). Only a stop ends the sleep early. */
bool kl_task_sleep(struct kl_task *t, uint64_t us);

/* ---- for the health model ---- */

struct kl_task_report {
    const char *name;
    /* The Unix times at which a round last succeeded and last failed; 0 if none has. */
    uint64_t success_ms, failure_ms;
    enum kl_status fault; /* The cause of the last failure. */
    bool failing, stuck;
};

/* Returns false if the task was not added or has stopped. Thread-safe; never waits for a round. */
bool kl_runner_report(struct kl_runner *r, enum kl_task_id id, struct kl_task_report *out);

/* Returns the task whose round the calling thread is running, or KL_TASKS. */
enum kl_task_id kl_task_here(void);

#endif
