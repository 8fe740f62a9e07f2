/* The task that drives vault moves; see moves.h. */
#include "server/node/tasks/topology/moves.h"

#include "common/alloc.h"
#include "server/runtime/log.h"

enum { TICK_US = 100000, FOLLOWER_TICK_US = 250000 };

struct kl_node_moves {
    const struct kl_task_env *env;
    struct kl_task *task;
    struct kl_move_driver *driver;
};

static enum kl_status call_leader(void *ctx, uint16_t group, const struct kl_method *method,
                                  struct kl_bytes request, kl_move_reply_fn done, void *arg)
{
    const struct kl_node_moves *m = ctx;

    return m->env->call_leader(m->env->ctx, group, method, request, done, arg);
}

static void wake(void *ctx)
{
    const struct kl_node_moves *m = ctx;

    kl_task_wake(m->task);
}

static void log_end(const Kluis__Store__MoveRecord *move)
{
    const bool failed = move->phase == KL_MOVE_IS(FAILED);
    const char *result = move->phase == KL_MOVE_IS(DONE) ? "done" : failed ? "failed" : "cancelled";

    kl_log(failed ? KL_LOG_WARN : KL_LOG_INFO, "moves",
           "a vault move has ended vault=%s result=%s from=%s to=%s paused_ms=%llu why=\"%s\"",
           move->vault, result, move->from_location, move->to_location,
           (unsigned long long)move->paused_ms, move->detail);
}

static struct kl_round run_round(void *ctx)
{
    const struct kl_node_moves *m = ctx;
    const enum kl_status st = kl_env_may_work(m->env, 0) ? kl_move_driver_tick(m->driver) : KL_OK;
    const bool leads = kl_group_leader(kl_env_replica(m->env, 0)) == m->env->view->node_id;

    return (struct kl_round){st, leads ? TICK_US : FOLLOWER_TICK_US};
}

enum kl_status kl_node_moves_new(const struct kl_task_env *env,
                                 struct kl_move_driver_options options, struct kl_node_moves **out)
{
    struct kl_node_moves *m = kl_calloc(1, sizeof *m);

    options.group = kl_env_replica(env, 0);
    options.clock = env->clock;
    options.checks = true;
    options.ctx = m;
    options.call = call_leader;
    options.wake = wake;
    options.ended = log_end;
    if (m == NULL || kl_move_driver_new(&options, &m->driver) != KL_OK) {
        kl_free(m);
        return KL_NO_MEMORY;
    }
    m->env = env;
    m->task = kl_runner_add(env->runner, KL_TASK_MOVES, run_round, m);
    *out = m;
    return KL_OK;
}

void kl_node_moves_free(struct kl_node_moves *m)
{
    if (m != NULL) {
        kl_move_driver_free(m->driver);
        kl_free(m);
    }
}
