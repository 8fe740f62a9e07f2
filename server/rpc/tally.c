/* Records the status and duration of calls for the metrics, and logs slow calls. */
#include "server/rpc/call.h"

#include "common/names.h"
#include "server/runtime/log.h"

#include <assert.h>

enum kl_status kl_tallies_init(struct kl_dispatch *d)
{
    d->routes = kl_routes(&d->routes_n);
    d->tallies = kl_calloc(d->routes_n + 1, sizeof *d->tallies);
    if (d->tallies == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < d->routes_n; i++) {
        d->tallies[i].operation = d->routes[i].method->path + strlen("/kluis.v1.");
    }
    d->tallies[d->routes_n].operation = "unknown";
    return KL_OK;
}

static struct kl_tally *tally_of(struct kl_dispatch *d, const struct kl_route *route)
{
    return &d->tallies[route == NULL ? d->routes_n : (size_t)(route - d->routes)];
}

void kl_tally_add(struct kl_dispatch *d, const struct kl_route *route, enum kl_status status,
                  uint64_t us)
{
    struct kl_tally *t = tally_of(d, route);
    const unsigned row = (unsigned)status < KL_STATUSES ? status : KL_INTERNAL;

    kl_histogram_add(&t->duration, us);
    atomic_fetch_add_explicit(&t->answers[row], 1, memory_order_relaxed);
}

const struct kl_tally *kl_dispatch_tallies(const struct kl_dispatch *d, size_t *n)
{
    *n = d->routes_n + 1;
    return d->tallies;
}

void kl_dispatch_set_slow(struct kl_dispatch *d, unsigned slow_ms)
{
    atomic_store(&d->slow_us, slow_ms * UINT64_C(1000));
}

static double spent_ms(const struct kl_work *w, enum kl_phase phase)
{
    return (double)w->spent_us[phase] / 1000;
}

/* Logs a slow call. The line names no vault or object; its request id leads to the audit record,
 * which does. */
static void log_slow(const struct kl_work *w, enum kl_status status, uint64_t total_us)
{
    char id[2 * KL_ID_LEN + 1] = "";

    if (w->call.route != NULL && w->head.request_id.len == KL_ID_LEN) {
        kl_hex_encode(w->head.request_id.ptr, KL_ID_LEN, id);
    }
    kl_log(KL_LOG_WARN, "rpc",
           "slow call operation=%s status=%s total_ms=%.1f queue_ms=%.1f turn_ms=%.1f work_ms=%.1f "
           "commit_ms=%.1f nodes_ms=%.1f reply_ms=%.1f from=%s request_id=%s",
           tally_of(w->d, w->call.route)->operation, kl_status_name(status),
           (double)total_us / 1000, spent_ms(w, KL_PHASE_QUEUE), spent_ms(w, KL_PHASE_SLOT),
           spent_ms(w, KL_PHASE_WORK), spent_ms(w, KL_PHASE_COMMIT), spent_ms(w, KL_PHASE_NODES),
           spent_ms(w, KL_PHASE_REPLY), w->origin.remote, id);
}

void kl_work_tally(struct kl_work *w, enum kl_status answered)
{
    const uint64_t slow_us = atomic_load_explicit(&w->d->slow_us, memory_order_relaxed);
    uint64_t total_us;

    assert(w->phase == KL_PHASE_REPLY);
    /* Entering the phase again adds the time spent on the reply. */
    kl_work_enter(w, KL_PHASE_REPLY);
    total_us = w->entered_us - w->arrived_us - w->spent_us[KL_PHASE_EVENTS];
    /* The sweeper has already counted a call that timed out. */
    if (!w->answered && !kl_token_check_passed(answered, w->call.field)) {
        kl_tally_add(w->d, w->call.route, answered, total_us);
    }
    if (slow_us != 0 && total_us >= slow_us) {
        atomic_fetch_add(&w->d->slow, 1);
        log_slow(w, answered, total_us);
    }
}
