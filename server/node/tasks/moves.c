/* The thread that drives vault moves; see moves.h. */
#include "server/node/tasks/moves.h"

#include "common/alloc.h"
#include "server/moves/driver.h"
#include "server/node/node_parts.h"
#include "server/node/tasks/copies.h"
#include "server/runtime/log.h"

#include <sys/statvfs.h>

enum { TICK_US = 100000, FOLLOWER_TICK_US = 250000 };

struct kl_node_moves {
    struct kl_node *node;
    struct kl_group *metadata;
    struct kl_move_driver *driver;
    struct kl_node_copies *copies;
    pthread_t thread;
    pthread_mutex_t lock; /* Guards the two flags. */
    pthread_cond_t changed;
    bool woken, stop;
};

static enum kl_status call_leader(void *ctx, uint16_t group, const char *method,
                                  struct kl_bytes request, kl_move_reply_fn done, void *arg)
{
    const struct kl_node_moves *m = ctx;

    return kl_node_call_leader(m->node, group, method, request, done, arg);
}

static void wake(void *ctx)
{
    struct kl_node_moves *m = ctx;

    (void)pthread_mutex_lock(&m->lock);
    m->woken = true;
    (void)pthread_cond_signal(&m->changed);
    (void)pthread_mutex_unlock(&m->lock);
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

static void *run(void *arg)
{
    struct kl_node_moves *m = arg;

    (void)pthread_mutex_lock(&m->lock);
    while (!m->stop) {
        bool leads;

        m->woken = false;
        (void)pthread_mutex_unlock(&m->lock);
        kl_move_driver_tick(m->driver);
        leads = kl_group_leader(m->metadata) == m->node->view.node_id;
        (void)pthread_mutex_lock(&m->lock);
        if (!m->woken && !m->stop) {
            (void)kl_node_wait_us(&m->changed, &m->lock, leads ? TICK_US : FOLLOWER_TICK_US);
        }
    }
    (void)pthread_mutex_unlock(&m->lock);
    return NULL;
}

enum kl_status kl_node_moves_start(struct kl_node *node, struct kl_node_moves **out)
{
    struct kl_node_moves *m = kl_calloc(1, sizeof *m);
    const struct kl_move_driver_options options = {
        .group = kl_host_uv_group(kl_node_host(node, 0)),
        .clock = kl_node_clock_agreed(node->clock),
        .checks = true,
        .ctx = m,
        .call = call_leader,
        .wake = wake,
        .ended = log_end,
    };
    enum kl_status st;

    if (m == NULL) {
        return KL_NO_MEMORY;
    }
    m->node = node;
    m->metadata = options.group;
    (void)pthread_mutex_init(&m->lock, NULL);
    kl_node_cond_init(&m->changed);
    st = kl_move_driver_new(&options, &m->driver);
    st = st == KL_OK ? kl_node_copies_start(node, &m->copies) : st;
    if (st != KL_OK || pthread_create(&m->thread, NULL, run, m) != 0) {
        kl_node_copies_stop(m->copies);
        kl_node_moves_free(m);
        return KL_NO_MEMORY;
    }
    (void)pthread_setname_np(m->thread, "kluis-moves");
    *out = m;
    return KL_OK;
}

void kl_node_moves_stop(struct kl_node_moves *m)
{
    if (m != NULL) {
        (void)pthread_mutex_lock(&m->lock);
        m->stop = true;
        (void)pthread_cond_signal(&m->changed);
        (void)pthread_mutex_unlock(&m->lock);
        (void)pthread_join(m->thread, NULL);
        kl_node_copies_stop(m->copies);
    }
}

struct kl_node_copies *kl_node_moves_copies(const struct kl_node_moves *m)
{
    return m->copies;
}

void kl_node_moves_free(struct kl_node_moves *m)
{
    if (m != NULL) {
        kl_move_driver_free(m->driver);
        kl_node_copies_free(m->copies);
        (void)pthread_cond_destroy(&m->changed);
        (void)pthread_mutex_destroy(&m->lock);
        kl_free(m);
    }
}

uint64_t kl_node_free_bytes(void *ctx)
{
    const struct kl_node *node = ctx;
    struct statvfs disk;

    return statvfs(node->config.data_dir, &disk) == 0 ? (uint64_t)disk.f_bavail * disk.f_frsize
                                                      : UINT64_MAX;
}
