/* Implements the thread that reports this node's fitness and acts on hung disks; see watchdog.h. */
#include "server/node/tasks/watchdog.h"

#include "common/alloc.h"
#include "server/node/level.h"

/* While the disk hangs, a connection is closed if it has waited for a reply for this many rounds. */
enum { CLOSE_ROUNDS = 3 };

struct kl_watchdog {
    struct kl_node *node;
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t wake;
    bool stop; /* protected by the lock */
    /* Only the thread uses the remaining members. */
    struct kl_fitness_round round;
    unsigned hung_rounds;
};

static void send_report(void *ctx, uint64_t to_node, struct kl_bytes report)
{
    const struct kl_node *node = ctx;

    kl_peers_send(node->peers, to_node, KL_NODE_FITNESS_FRAMES, KL_LANE_CONTROL, report);
}

static void report(struct kl_node *node, struct kl_fitness_round *round)
{
    const size_t nodes_n = node->view.nodes_n;

    round->groups_n = round->peers_n = 0;
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_host_uv *host = kl_node_host(node, id);

        if (host != NULL) {
            round->groups[round->groups_n++] = kl_host_uv_group(host);
        }
    }
    for (size_t i = 0; i < nodes_n && round->peers_n < KL_NODES_MAX; i++) {
        const uint64_t id = node->infos[i].node_id;

        if (id != node->view.node_id && kl_peers_connected(node->peers, id)) {
            round->peers[round->peers_n].node_id = id;
            round->peers[round->peers_n++].older = kl_node_handshake_level(node, i) < KL_LEVEL_16;
        }
    }
    round->now_us = kl_real_clock.mono_us(kl_real_clock.ctx);
    kl_fitness_report(node->fitness, round);
}

/* Ends the calls that wait for a hung disk, on this node or on a peer. The dispatcher answers those
 * that are queued or waiting. A call whose worker is blocked can only lose its connection. */
static void release_callers(struct kl_watchdog *w, bool hung)
{
    struct kl_node *node = w->node;

    for (size_t i = 0; i < w->round.peers_n; i++) {
        if (kl_fitness_disk(node->fitness, w->round.peers[i].node_id) == KL_DISK_HUNG) {
            kl_peers_abandon_calls(node->peers, w->round.peers[i].node_id);
        }
    }
    kl_dispatch_set_disk_hung(node->dispatch, hung);
    if (hung && w->hung_rounds % CLOSE_ROUNDS == 0) {
        kl_rpc_server_close_waiting(node->rpc);
        kl_gate_close_waiting(node->gate);
    }
    w->hung_rounds = hung ? w->hung_rounds + 1 : 0;
}

static void *run(void *arg)
{
    struct kl_watchdog *w = arg;
    struct kl_node *node = w->node;
    bool stop = false;

    while (!stop) {
        report(node, &w->round);
        release_callers(w, kl_fitness_disk(node->fitness, node->view.node_id) == KL_DISK_HUNG);
        (void)pthread_mutex_lock(&w->lock);
        if (!w->stop) {
            (void)kl_node_wait_us(&w->wake, &w->lock, KL_FITNESS_PERIOD_MS * UINT64_C(1000));
        }
        stop = w->stop;
        (void)pthread_mutex_unlock(&w->lock);
    }
    return NULL;
}

static void watchdog_free(struct kl_watchdog *w)
{
    (void)pthread_cond_destroy(&w->wake);
    (void)pthread_mutex_destroy(&w->lock);
    kl_free(w);
}

enum kl_status kl_watchdog_start(struct kl_node *node, struct kl_watchdog **out)
{
    struct kl_watchdog *w = kl_calloc(1, sizeof *w);

    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    w->node = node;
    w->round.send = send_report;
    w->round.ctx = node;
    (void)pthread_mutex_init(&w->lock, NULL);
    kl_node_cond_init(&w->wake);
    if (pthread_create(&w->thread, NULL, run, w) != 0) {
        watchdog_free(w);
        return KL_NO_MEMORY;
    }
    (void)pthread_setname_np(w->thread, "kluis-watchdog");
    *out = w;
    return KL_OK;
}

void kl_watchdog_stop(struct kl_watchdog *w)
{
    if (w != NULL) {
        (void)pthread_mutex_lock(&w->lock);
        w->stop = true;
        (void)pthread_cond_signal(&w->wake);
        (void)pthread_mutex_unlock(&w->lock);
        (void)pthread_join(w->thread, NULL);
        watchdog_free(w);
    }
}
