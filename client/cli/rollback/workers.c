/*
 * Keeps many calls of a rollback in flight on one client, so that the cluster commits the writes
 * together. It uses threads, because the library lists and recovers only with blocking calls.
 */
#include "client/cli/rollback/rollback.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

enum { WORKERS_MIN = 16, WORKERS_MAX = 128 };

struct pool {
    struct kl_rollback *r;
    kl_rollback_step step;
    struct kl_cli_progress *progress;
    pthread_mutex_t lock; /* Protects the counters, r->stopped, r->status and r->cli's memory. */
    size_t workers, started, succeeded;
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
    if (r->status == KLUIS_OK || (stops && !r->stopped) ||
        (o->outcome_unknown && !r->cli->failure_cause.outcome_unknown)) {
        r->status = st;
        r->cli->failure_cause = kl_cli_last_cause();
        r->cli->failure_cause.outcome_unknown = o->outcome_unknown;
        r->cli->failure = kl_cli_format(r->cli, "%s/%s: %s", kl_rollback_kinds[o->kind], o->name,
                                        kluis_last_error());
    }
    r->stopped |= stops;
}

/* Records that the change which a repeated step has found may be its own earlier write. */
static void note_doubt(struct kl_rollback *r, struct kl_rollback_object *o)
{
    o->status = KLUIS_TIMEOUT;
    if (r->status == KLUIS_OK) {
        r->status = KLUIS_TIMEOUT;
        r->cli->failure_cause = (struct kl_cli_cause){.reason = "TIMEOUT", .outcome_unknown = true};
        r->cli->failure = kl_cli_format(r->cli, "%s/%s: the write was not confirmed in time",
                                        kl_rollback_kinds[o->kind], o->name);
    }
}

/* Runs the step for one object, without holding the lock meanwhile. The workers compete for the
 * caller's rate limit, so a step that runs out of time is repeated for as long as others succeed.
 * Returns the number of attempts. */
static unsigned run_step(struct pool *p, struct kl_rollback_object *o)
{
    enum kluis_status st;
    unsigned attempts = 0;
    size_t before;

    do {
        bool interrupted;

        before = p->succeeded;
        (void)pthread_mutex_unlock(&p->lock);
        st = p->step(p->r, o);
        o->outcome_unknown |= st != KLUIS_OK && kluis_last_outcome_unknown();
        interrupted = is_interrupted(p->r);
        (void)pthread_mutex_lock(&p->lock);
        p->r->stopped |= interrupted;
        attempts++;
    } while ((st == KLUIS_EXHAUSTED || st == KLUIS_TIMEOUT || st == KLUIS_EXPIRED) &&
             p->succeeded != before && !p->r->stopped);
    if (st != KLUIS_OK) {
        note_failure(p->r, o, st);
    } else if (o->outcome_unknown && o->reason == KL_ROLLBACK_CHANGED) {
        note_doubt(p->r, o);
    } else {
        o->outcome_unknown = false;
        p->succeeded++;
        kl_cli_progress_at(p->progress, "%zu of %zu", p->succeeded, p->r->n);
    }
    return attempts;
}

/* Works through the objects. A worker that had to repeat a step ends, to reduce the competition. */
static void *work(void *arg)
{
    struct pool *p = arg;

    (void)pthread_mutex_lock(&p->lock);
    p->workers++;
    while (p->started < p->r->n && !p->r->stopped) {
        struct kl_rollback_object *o = &p->r->objects[p->started++];

        if (o->status == KLUIS_OK && run_step(p, o) > 1 && p->workers > WORKERS_MIN) {
            break;
        }
    }
    p->workers--;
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
