/*
 * Keeps many calls of a rollback in flight on one client, so that the cluster commits the writes
 * together. It uses threads, because the library lists and recovers only with blocking calls.
 */
#include "client/cli/rollback/rollback.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

enum { WORKERS_MAX = 128 };

struct pool {
    struct kl_rollback *r;
    kl_rollback_step step;
    struct kl_cli_progress *progress;
    pthread_mutex_t lock; /* Protects the counters, r->stopped, r->status and r->cli's memory. */
    size_t started, succeeded;
};

static bool is_interrupted(const struct kl_rollback *r)
{
    static const int signals[] = {KL_ROLLBACK_SIGNALS};
    sigset_t pending;
    bool found = false;

    if (r->applying && sigpending(&pending) == 0) {
        for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++) {
            found |=
                sigismember(&pending, signals[i]) == 1 && sigismember(&r->signals, signals[i]) == 1;
        }
    }
    return found;
}

/* Records the failure of this thread's last call. Permissions can differ between objects, so a
 * refusal does not stop the others. */
static void note_failure(struct kl_rollback *r, struct kl_rollback_object *o, enum kluis_status st)
{
    const bool stops = st != KLUIS_FORBIDDEN;

    o->status = st;
    o->outcome_unknown = kluis_last_outcome_unknown();
    if (r->status == KLUIS_OK || (stops && !r->stopped) ||
        (o->outcome_unknown && !r->cli->failure_cause.outcome_unknown)) {
        r->status = st;
        r->cli->failure_cause = kl_cli_last_cause();
        r->cli->failure = kl_cli_format(r->cli, "%s/%s: %s", kl_rollback_kinds[o->kind], o->name,
                                        kluis_last_error());
    }
    r->stopped |= stops;
}

/* Runs the step for one object, without holding the lock meanwhile. The workers compete for the
 * caller's rate limit, so a throttled step is repeated for as long as others succeed. */
static void run_step(struct pool *p, struct kl_rollback_object *o)
{
    enum kluis_status st;
    size_t before;

    do {
        bool interrupted;

        before = p->succeeded;
        (void)pthread_mutex_unlock(&p->lock);
        st = p->step(p->r, o);
        interrupted = is_interrupted(p->r);
        (void)pthread_mutex_lock(&p->lock);
        p->r->stopped |= interrupted;
    } while (st == KLUIS_EXHAUSTED && !kluis_last_outcome_unknown() && p->succeeded != before &&
             !p->r->stopped);
    if (st == KLUIS_OK) {
        p->succeeded++;
        kl_cli_progress_at(p->progress, "%zu of %zu", p->succeeded, p->r->n);
    } else {
        note_failure(p->r, o, st);
    }
}

static void *work(void *arg)
{
    struct pool *p = arg;

    (void)pthread_mutex_lock(&p->lock);
    while (p->started < p->r->n && !p->r->stopped) {
        struct kl_rollback_object *o = &p->r->objects[p->started++];

        if (o->status == KLUIS_OK) {
            run_step(p, o);
        }
    }
    (void)pthread_mutex_unlock(&p->lock);
    return NULL;
}

void kl_rollback_each(struct kl_rollback *r, const char *what, kl_rollback_step step)
{
    struct pool p = {.r = r,
                     .step = step,
                     .progress = kl_cli_progress_start(r->cli, what),
                     .lock = PTHREAD_MUTEX_INITIALIZER};
    pthread_t threads[WORKERS_MAX];
    size_t n = 0;

    /* This thread is a worker too, so the work gets done even if no other thread can start. */
    while (n + 1 < WORKERS_MAX && n + 1 < r->n && kl_os_thread_start(&threads[n], work, &p)) {
        n++;
    }
    (void)work(&p);
    while (n > 0) {
        (void)pthread_join(threads[--n], NULL);
    }
    kl_cli_progress_end(p.progress);
    (void)pthread_mutex_destroy(&p.lock);
}
