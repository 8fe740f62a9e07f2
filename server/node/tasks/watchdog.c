/* Implements the thread that reports this node's fitness and acts on hung disks; see watchdog.h. */
#include "server/node/tasks/watchdog.h"

#include "common/alloc.h"
#include "server/gateway/gate.h"
#include "server/node/membership/membership.h"
#include "server/peers/peers.h"
#include "server/rpc/dispatch.h"
#include "server/rpc/transport/rpc_server.h"

/* While the disk hangs, a connection is closed if it has waited for a reply for this many rounds. */
enum { CLOSE_ROUNDS = 3 };

struct kl_watchdog {
    struct kl_watchdog_options o;
    struct kl_fitness_round round;
    char address[KL_MEMBER_ADDRESS_LEN];
    unsigned hung_rounds;
};

static void send_report(void *peers, uint64_t to_node, enum kl_lane lane, struct kl_bytes report)
{
    kl_peers_send(peers, to_node, KL_NODE_FITNESS_FRAMES, lane, report);
}

static void report(struct kl_watchdog *w)
{
    const struct kl_task_env *env = w->o.env;
    struct kl_fitness_round *round = &w->round;
    const size_t nodes_n = env->view->nodes_n;

    round->groups_n = round->peers_n = 0;
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = kl_env_replica(env, id);

        if (group != NULL) {
            round->groups[round->groups_n++] = group;
        }
    }
    for (size_t i = 0; i < nodes_n && round->peers_n < KL_NODES_MAX; i++) {
        const uint64_t id = env->view->nodes[i].node_id;

        if (id != env->view->node_id && kl_peers_connected(w->o.peers, id)) {
            round->peers[round->peers_n++] = id;
        }
    }
    kl_member_address(env->view->node_id, atomic_load(w->o.generation), w->address);
    round->now_us = kl_clock_mono_us(env->clock);
    kl_fitness_report(w->o.fitness, round);
}

/* Ends the calls that wait for a hung disk, on this node or on a peer. The dispatcher answers those
 * that are queued or waiting. A call whose worker is blocked can only lose its connection. */
static void release_callers(struct kl_watchdog *w, bool hung)
{
    for (size_t i = 0; i < w->round.peers_n; i++) {
        if (kl_fitness_disk(w->o.fitness, w->round.peers[i]) == KL_DISK_HUNG) {
            kl_peers_abandon_calls(w->o.peers, w->round.peers[i]);
        }
    }
    kl_dispatch_set_disk_hung(w->o.dispatch, hung);
    if (hung && w->hung_rounds % CLOSE_ROUNDS == 0) {
        kl_rpc_server_close_waiting(w->o.rpc);
        kl_gate_close_waiting(w->o.gate);
    }
    w->hung_rounds = hung ? w->hung_rounds + 1 : 0;
}

static struct kl_round run_round(void *ctx)
{
    struct kl_watchdog *w = ctx;
    enum kl_disk_state disk;

    report(w);
    disk = kl_fitness_disk(w->o.fitness, w->o.env->view->node_id);
    if (disk != KL_DISK_WORKS) {
        atomic_store(w->o.last_stall, disk);
    }
    release_callers(w, disk == KL_DISK_HUNG);
    return (struct kl_round){KL_OK, KL_FITNESS_PERIOD_MS * UINT64_C(1000)};
}

enum kl_status kl_watchdog_new(const struct kl_watchdog_options *options, struct kl_watchdog **out)
{
    struct kl_watchdog *w = kl_calloc(1, sizeof *w);

    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    w->o = *options;
    w->round.address = w->address;
    w->round.send = send_report;
    w->round.ctx = options->peers;
    (void)kl_runner_add(options->env->runner, KL_TASK_WATCHDOG, run_round, w);
    *out = w;
    return KL_OK;
}
