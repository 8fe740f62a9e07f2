/*
 * Gives the background tasks their parts of the node, and does the node's own work in each round of
 * the reconciler. kl_node_stop() has the order in which the tasks end.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/node/datadir/later_recovery.h"
#include "server/node/membership/level.h"
#include "server/node/metrics/expiry_scan.h"
#include "server/node/tasks/disk_share.h"
#include "server/node/tasks/issuers/issuers.h"
#include "server/node/tasks/topology/copies.h"
#include "server/node/tasks/webhooks/webhooks.h"
#include "server/rpc/emergency.h"
#include "server/runtime/log.h"

#include <unistd.h>

enum {
    PERIOD_MS = KL_RECONCILER_PERIOD_MS,
    SCHEDULER_MS = 1000,    /* The interval between searches for due purges. */
    SCHEDULER_TEST_MS = 50, /* The interval between searches for due purges in a test cluster. */
    /* Free heap memory is returned to the system after at least this many applied commands. */
    TRIM_COMMANDS = 2000,
    ALONE_MS = 5000, /* A node logs a warning after this long without any peer connection. */
};

/* ---- the node's work in a round of the reconciler ---- */

/* Logs once that the keyring could not be created. Creation is retried in every round. */
static void no_keyring(struct kl_node *node, const char *why)
{
    if (!node->upkeep.said_no_keyring) {
        kl_log(KL_LOG_ERROR, "reconciler", "cannot make the keyring why=\"%s\"", why);
        node->upkeep.said_no_keyring = true;
    }
}

static void propose_keyring(struct kl_node *node, struct kl_group_work *w)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__KeyringPut put = KLUIS__LOG__KEYRING_PUT__INIT;
    Kluis__Store__KeyringRecord *record = NULL;
    char why[KL_SEAL_WHY_LEN] = "";
    enum kl_status st = kl_seal_manager_first_keyring(
        node->seal_manager, kl_clock_wall_ms(node->env.clock), &record, why);

    if (st != KL_OK) {
        /* KL_SEALED without a reason means that the HSM has not answered yet, which is no error. */
        if (why[0] != 0 || st != KL_SEALED) {
            no_keyring(node, why[0] != 0 ? why : kl_status_info(st)->text);
        }
        return;
    }
    node->upkeep.said_no_keyring = false;
    put.keyring = record;
    command.op_case = KLUIS__LOG__COMMAND__OP_KEYRING_PUT;
    command.keyring_put = &put;
    if (kl_reconciler_propose(w, &command, NULL, NULL) && !node->upkeep.said_keyring) {
        kl_log(KL_LOG_INFO, "reconciler", "proposed the first keyring of a new cluster");
        node->upkeep.said_keyring = true;
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}

/* Creates or rotates the cluster's keys, on the leader of the metadata group. */
static void maintain_keys(struct kl_node *node, const struct kl_reconciler_visit *metadata)
{
    Kluis__Store__KeyringRecord *keyring = NULL;
    const enum kl_status st = kl_core_keyring(metadata->view, NULL, &keyring);

    if (st == KL_OK && atomic_load(&node->seal.unsealed)) {
        kl_rotation_of_root(node->rotation, keyring);
    } else if (st == KL_NOT_FOUND && node->seal_manager != NULL) {
        propose_keyring(node, metadata->work);
    }
    kl_pb_wipe_free((ProtobufCMessage *)keyring, &kl_pb_allocator);
    kl_node_maintain_signing_keys(node, metadata->view);
}

static void visit_replica(void *ctx, const struct kl_reconciler_visit *v)
{
    struct kl_node *node = ctx;
    const uint16_t id = kl_group_id(v->group);
    const bool serves = v->leads && atomic_load(&node->seal.unsealed);

    kl_node_compare_record(node, id, v->record);
    if (id == 0) {
        kl_node_learn(node, v->view);
        kl_node_level_watch(node, v->view);
        if (v->leads) {
            maintain_keys(node, v);
        }
        kl_regions_maintain(node, v);
        return;
    }
    if (serves && kl_topology_is_active(kl_node_topology(node), id)) {
        kl_rotation_of_vaults(node->rotation, id, v->view);
    }
    if (node->backups != NULL && !node->temporary) {
        kl_backups_tick(node->backups, v->group, serves);
    }
}

/* Advances the cluster clock, which must never be behind the newest applied log entry, and trims
 * the heap after a burst of writes. */
static void follow_applied(void *ctx)
{
    struct kl_node *node = ctx;
    struct kl_node_upkeep *u = &node->upkeep;
    uint64_t last_entry_ms = 0;
    uint64_t commands = 0;
    struct kl_group *metadata = kl_env_replica(&node->env, 0);
    struct kl_read read;

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_host_uv *host = kl_node_host(node, id);
        struct kl_group_status status;

        if (host != NULL) {
            kl_group_status(kl_host_uv_group(host), &status);
            last_entry_ms = status.applied_ms > last_entry_ms ? status.applied_ms : last_entry_ms;
            commands += status.commands_applied;
        }
    }
    if (metadata != NULL && kl_group_read_local(metadata, &read) == KL_OK) {
        kl_node_clock_learn(node->clock, &read.view);
        kl_group_read_local_end(metadata, &read);
    }
    kl_node_clock_tick(node->clock, last_entry_ms);
    /* Return the heap memory of a burst of writes to the system at the first pause. During the
     * burst it is still being reused. */
    if (commands == u->commands && commands - u->trimmed >= TRIM_COMMANDS) {
        u->trimmed = commands;
        kl_alloc_trim();
    }
    u->commands = commands;
}

/* Warns when no peer has been connected for ALONE_MS, and exits if this node was removed. For a
 * node that normally only accepts connections, this may be the only sign of a wrong address or a
 * duplicate node id. */
static void check_isolation(struct kl_node *node)
{
    struct kl_node_upkeep *u = &node->upkeep;
    const struct kl_config *c = &node->config;
    const size_t n = node->view.nodes_n;
    bool alone = n > 1;

    for (size_t i = 0; alone && i < n; i++) {
        alone = !kl_peers_connected(node->peers, c->nodes[i].id);
    }
    if (!alone) {
        u->alone_ms = 0;
        return;
    }
    if (u->alone_ms < ALONE_MS && u->alone_ms + PERIOD_MS >= ALONE_MS &&
        (node->infos[kl_node_position(node, node->view.node_id)].marks & KL_NODE_REMOVED) != 0) {
        kl_log(KL_LOG_ERROR, "reconciler",
               "this node was removed from the cluster and the other nodes have disconnected; "
               "exiting");
        _exit(KL_EXIT_DUPLICATE);
    }
    if (u->alone_ms < ALONE_MS && u->alone_ms + PERIOD_MS >= ALONE_MS) {
        kl_log(
            KL_LOG_WARN, "reconciler",
            "no other node is connected hint=\"check that the other nodes are running, that their "
            "peer_address for %s points to this node, and that no other process runs as %s\"",
            c->self, c->self);
    }
    u->alone_ms += u->alone_ms < ALONE_MS ? PERIOD_MS : 0;
}

_Static_assert((int)KL_NODES_KNOWN_MAX <= (int)KL_EMERGENCY_NODES_MAX,
               "the dispatcher must have room for a report of each node");

static void watch_emergency(struct kl_node *node)
{
    struct kl_buf report;

    kl_emergency_watch(node->dispatch);
    if (kl_emergency_report(node->dispatch, &report)) {
        for (size_t i = 0; i < node->view.nodes_n; i++) {
            if (node->infos[i].node_id != node->view.node_id) {
                kl_peers_send(node->peers, node->infos[i].node_id, KL_EMERGENCY_FRAMES,
                              KL_LANE_CONTROL, kl_buf_bytes(&report));
            }
        }
    }
    kl_buf_wipe(&report);
}

static void end_round(void *ctx)
{
    struct kl_node *node = ctx;

    check_isolation(node);
    kl_node_watch_space(node);
    kl_node_watch_shredding(node);
    watch_emergency(node);
    kl_dispatch_log_limited(node->dispatch);
    kl_node_sweep_keys(node);
    kl_node_note_own(node);
    kl_join_tick(node);
    kl_later_recovery_tick(node);
}

/* ---- the queries of the tasks ---- */

static struct kl_group *replica_of(void *ctx, uint16_t group)
{
    struct kl_host_uv *host = kl_node_host(ctx, group);

    return host == NULL ? NULL : kl_host_uv_group(host);
}

static const struct kl_topology *topology_of(void *ctx)
{
    return kl_node_topology(ctx);
}

static bool purges_held(void *ctx)
{
    const struct kl_node *node = ctx;

    return node->temporary || kl_node_clock_held(node->clock) ||
           kl_node_clock_in_grace(node->clock);
}

static bool accepted_uuid(void *ctx, size_t i, uint8_t uuid[KL_ID_LEN])
{
    struct kl_node *node = ctx;
    const bool own = node->infos[i].node_id == node->view.node_id;
    bool known;

    (void)pthread_mutex_lock(&node->peers_lock);
    known = own || node->seen[i].handshake_done;
    memcpy(uuid, own ? node->data.uuid : node->seen[i].uuid, KL_ID_LEN);
    (void)pthread_mutex_unlock(&node->peers_lock);
    return known;
}

/* Ignores attempts before since_us, because that directory may have been recreated since. */
static bool refused_uuid(void *ctx, uint64_t id, uint64_t since_us, bool only_empty,
                         uint8_t uuid[KL_ID_LEN])
{
    struct kl_node *node = ctx;
    int i = kl_node_position(node, id);
    bool yes;

    if (i < 0 || id == node->view.node_id) {
        return false;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    yes = node->seen[i].refused_us > since_us && (!only_empty || node->seen[i].refused_empty);
    memcpy(uuid, node->seen[i].refused_uuid, KL_ID_LEN);
    (void)pthread_mutex_unlock(&node->peers_lock);
    return yes;
}

/* ---- creating the tasks ---- */

enum kl_status kl_node_init_env(struct kl_node *node)
{
    node->env = (struct kl_task_env){
        .view = &node->view,
        .entropy = &kl_real_entropy,
        .ctx = node,
        .replica = replica_of,
        .topology = topology_of,
        .handshake_level = kl_node_handshake_level,
        .call_leader = kl_node_call_leader,
    };
    return kl_runner_new(&(struct kl_runner_options){.clock = &kl_real_clock}, &node->env.runner);
}

enum kl_status kl_node_add_tasks(struct kl_node *node)
{
    const struct kl_config *c = &node->config;
    const struct kl_verifier_options verifier = {
        .env = &node->env,
        .dispatch = node->dispatch,
        .data_dir = c->data_dir,
        .interval_ms = c->verify_interval_ms,
    };
    enum kl_status st = kl_rotation_new(&node->env, &node->rotation);

    if (!node->view.witness) {
        kl_seal_manager_add_task(node->seal_manager);
        st = st == KL_OK ? kl_issuers_new(&node->env, c->day_ms, &node->issuers) : st;
        st = st == KL_OK ? kl_webhooks_new(&node->env, node->dispatch, &node->webhooks) : st;
        if (!node->temporary) {
            kl_webhooks_configure(node->webhooks, c);
        }
        node->view.issuers = kl_issuers_view(node->issuers);
        node->view.webhooks = kl_webhooks_view(node->webhooks);
    }
    st = st == KL_OK ? kl_node_add_replicas_task(node) : st;
    return st == KL_OK ? kl_verifier_new(&verifier, &node->verifier) : st;
}

enum kl_status kl_node_start_tasks(struct kl_node *node)
{
    const struct kl_config *c = &node->config;
    const struct kl_task_env *env = &node->env;
    const struct kl_backups_options backups = {
        .fits = kl_disk_share_backup_fits,
        .clock = env->clock,
        .login = kl_node_clock_calendar(node->clock),
        .node = c->self,
        .endpoint = kl_config_self(c)->client_address,
        .seal = node->view.seal,
        .view = &node->view,
    };
    const struct kl_reconciler_options reconciler = {
        .env = env,
        .nodes = c->nodes,
        .day_ms = c->day_ms,
        .purge_period_ms = c->test_cluster ? SCHEDULER_TEST_MS : SCHEDULER_MS,
        .purges_held = purges_held,
        .no_lifetime_actions = node->temporary,
        .new_cluster = &node->newborn,
        .accepted_uuid = accepted_uuid,
        .refused_uuid = refused_uuid,
        .begin_round = follow_applied,
        .visit = visit_replica,
        .end_round = end_round,
    };
    const struct kl_move_driver_options defaults = {0};
    enum kl_status st = backups.seal == NULL ? KL_OK : kl_backups_new(&backups, &node->backups);

    if (node->backups != NULL) {
        kl_backups_configure(node->backups, c);
    }
    st = st == KL_OK ? kl_reconciler_new(&reconciler, &node->reconciler) : st;
    st = st == KL_OK ? kl_node_moves_new(env, defaults, &node->moves) : st;
    st = st == KL_OK ? kl_node_copies_new(env, c->data_dir, node->view.unchecked, &node->copies)
                     : st;
    st = st == KL_OK ? kl_expiry_scan_new(env, c->test_cluster, &node->expiring, &node->expiry_scan)
                     : st;
    (void)kl_runner_add(env->runner, KL_TASK_DISK_SHARE, kl_disk_share_round, node);
    return st == KL_OK ? kl_runner_start(env->runner) : st;
}
