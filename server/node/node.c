/*
 * Starts and stops a node: opens its files, network, groups and listeners in order, and closes them
 * again. Begin reading at kl_node_start() and kl_node_stop().
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/auth/login_throttle.h"
#include "server/core/level.h"
#include "server/crypto/pkey/cache.h"
#include "server/node/checks/self_check.h"
#include "server/node/datadir/later_recovery.h"
#include "server/node/datadir/temporary.h"
#include "server/node/metrics/expiry_scan.h"
#include "server/node/metrics/monitor.h"
#include "server/node/proxies.h"
#include "server/node/tasks/issuers/issuers.h"
#include "server/node/tasks/issuers/redeemer.h"
#include "server/node/tasks/topology/copies.h"
#include "server/node/tasks/topology/replicas.h"
#include "server/node/tasks/webhooks/webhooks.h"
#include "server/rpc/emergency.h"
#include "server/runtime/log.h"
#include "server/runtime/process.h"

#include <stdio.h>
#include <sys/resource.h>
#include <time.h>

enum {
    /* Each call can queue two jobs: the call itself and its completion. */
    POOL_QUEUE_MAX = KL_CALLS_MAX * 2,
    DRAIN_MS = 10000,
    HANDOVER_MS = 3000,
    POLL_MS = 20,
    FILES_WANTED = 65536,
};

_Static_assert((int)KL_CONFIG_EMERGENCY_AFTER_PCT == (int)KL_EMERGENCY_AFTER_PCT,
               "the configuration must be checked against the dispatcher's delay");

void kl_node_sleep_ms(unsigned ms)
{
    kl_os_sleep_us(ms * 1000ull);
}

/* ---- start-up ---- */

static struct kl_group *view_metadata(void *ctx)
{
    const struct kl_node *node = ctx;

    return node->view.group(ctx, 0);
}

/* Returns the number of expensive key operations that may run at once. */
static unsigned computing_threads(void)
{
    enum { MOST = KL_POOL_THREADS_MAX / 4 * 3 };
    const unsigned n = kl_process_cpus();

    return n == 0 || n > MOST ? MOST : n;
}

/* Adds a thread for each call that may hold a concurrency slot, so that all configured workers stay
 * available for ordinary calls. */
static unsigned pool_threads(const struct kl_config *config)
{
    const unsigned n = config->workers + KL_SLOTS - 2 + computing_threads();

    return n < KL_POOL_THREADS_MAX ? n : KL_POOL_THREADS_MAX;
}

static void view_redeem(void *ctx, struct kl_redemption *redemption, kl_group_done_fn done,
                        void *arg)
{
    kl_redeem(((struct kl_node *)ctx)->redeemer, redemption, done, arg);
}

static enum kl_status open_service(struct kl_node *node, char *err, size_t err_len)
{
    const struct kl_config *c = &node->config;
    const struct kl_authority_options ao = {
        .clock = &kl_real_clock, .metadata = view_metadata, .ctx = node};
    struct kl_dispatch_options o = {
        .pool = node->pool,
        .processors = kl_process_cpus(),
        .threads = pool_threads(c),
        .computing_max = computing_threads(),
        .clock = &kl_real_clock,
        .agreed = kl_node_clock_agreed(node->clock),
        .calendar = kl_node_clock_calendar(node->clock),
        .login = kl_node_clock_calendar(node->clock),
        .entropy = &kl_real_entropy,
        .node = &node->view,
        .audit = node->audit,
        .peers = &node->peers,
        .calls_max = KL_CALLS_MAX,
        .throttle =
            c->throttle == KL_CONFIG_THROTTLE_AZURE ? KL_THROTTLE_AZURE : KL_THROTTLE_GENEROUS,
    };
    struct kl_auth *auth = NULL;
    enum kl_status st = kl_pkey_cache_new(&node->view.pkeys);

    st = st == KL_OK ? kl_login_throttle_new(&node->view.login_throttle) : st;
    st = st == KL_OK ? kl_login_throttle_new(&node->view.sign_on_throttle) : st;
    st = st == KL_OK ? kl_authority_new(&ao, &node->authority) : st;
    st = st == KL_OK ? kl_redeemer_new(&kl_real_clock, &node->redeemer) : st;
    node->view.redeem = view_redeem;
    node->view.audit = node->audit;
    node->view.hsm = node->hsm;
    o.authority = node->authority;
    o.rounds = node->rounds;
    node->view.seal = node->seal_manager == NULL ? NULL : kl_seal_manager_view(node->seal_manager);
    st = st == KL_OK ? kl_dispatch_new(&o, &node->dispatch) : st;
    st = st == KL_OK ? kl_node_add_tasks(node) : st;
    if (st == KL_OK) {
        st = kl_auth_new(c->principals, c->principals_n, &auth);
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s", kl_status_info(st)->text);
        return st;
    }
    kl_dispatch_set_auth(node->dispatch, auth);
    kl_dispatch_set_slow(node->dispatch, c->slow_call_ms);
    kl_dispatch_set_read_leases(node->dispatch, c->read_leases);
    kl_emergency_configure(node->dispatch, c->emergency_reads_ms, c->election_timeout_ms);
    return KL_OK;
}

static enum kl_exit exit_of_datadir(enum kl_status st)
{
    return st == KL_CORRUPT ? KL_EXIT_CORRUPT : KL_EXIT_DATA_DIR;
}

/* Opens everything that needs no socket: the HSM, certificates, seal, data directory and audit
 * log. */
static enum kl_status open_files(struct kl_node *node, enum kl_exit *exit_code, char *err,
                                 size_t err_len)
{
    const struct kl_config *c = &node->config;
    enum kl_status st;

    *exit_code = KL_EXIT_CONFIG;
    st = kl_node_hsm_new(c, &node->hsm, err, err_len);
    st = st == KL_OK ? kl_node_open_credentials(node, err, err_len) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_node_watch(node);
    st = kl_datadir_open(c->data_dir, c->cluster, kl_config_self(c)->id, &node->data, err, err_len);
    if (st != KL_OK) {
        *exit_code = exit_of_datadir(st);
        if (st == KL_CORRUPT) {
            kl_node_append_recovery_advice(node, err, err_len);
        }
        return st;
    }
    st = kl_later_recovery_open(node, err, err_len);
    if (st != KL_OK) {
        *exit_code = st == KL_FORBIDDEN ? KL_EXIT_DUPLICATE : exit_of_datadir(st);
        return st;
    }
    node->fresh = kl_node_is_fresh(c);
    node->temporary = kl_temporary_is_marked(c->data_dir);
    if (node->temporary) {
        kl_log(KL_LOG_WARN, "node",
               "this node is temporary: it has no peers, calls no webhook and runs no schedule");
    }
    st = kl_node_check_groups(c, &node->data, err, err_len);
    return st == KL_OK ? kl_node_audit_open(c, &node->audit, err, err_len) : st;
}

static void send_clock(void *ctx, uint64_t to_node, struct kl_bytes message)
{
    struct kl_node *node = ctx;

    if (atomic_load(&node->peers_open)) {
        kl_peers_send(node->peers, to_node, KL_NODE_CLOCK_FRAMES, KL_LANE_CONTROL, message);
    }
}

static enum kl_status open_clock(struct kl_node *node)
{
    uint64_t ids[KL_NODES_MAX];
    const struct kl_node_clock_options o = {
        .node_id = node->view.node_id,
        .ids = ids,
        .n = node->config.nodes_n,
        .clock = &kl_real_clock,
        .send = send_clock,
        .ctx = node,
    };

    for (size_t i = 0; i < o.n; i++) {
        ids[i] = node->config.nodes[i].id;
    }
    return kl_node_clock_new(&o, &node->clock);
}

/* Raises the limit on open files. Each connection needs a descriptor, and the default limit is
 * often only 1,024. */
static void ask_for_descriptors(void)
{
    struct rlimit files;

    if (getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < FILES_WANTED) {
        files.rlim_cur = files.rlim_max < FILES_WANTED ? files.rlim_max : FILES_WANTED;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
}

static enum kl_status open_network(struct kl_node *node, enum kl_exit *exit_code, char *err,
                                   size_t err_len)
{
    enum kl_status st;

    *exit_code = KL_EXIT_INTERNAL;
    ask_for_descriptors();
    st = kl_pool_new(pool_threads(&node->config), POOL_QUEUE_MAX, &node->pool);
    if (st == KL_OK) {
        st = open_clock(node);
    }
    if (st == KL_OK) {
        node->env.clock = kl_node_clock_agreed(node->clock);
        node->env.calendar = kl_node_clock_calendar(node->clock);
        st = kl_fitness_new(node->view.node_id, node->config.election_timeout_ms, KL_VIEW_LEASE_US,
                            &node->fitness);
    }
    if (st == KL_OK) {
        st = kl_node_open_rounds(node);
    }
    if (st == KL_OK) {
        st = kl_net_new(&node->net);
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s", kl_status_info(st)->text);
        return st;
    }
    kl_node_trust_proxies(node->net, &node->config);
    st = open_service(node, err, err_len);
    if (st != KL_OK) {
        return st;
    }
    st = kl_node_open_peers(node, err, err_len);
    *exit_code = st == KL_FORBIDDEN ? KL_EXIT_DATA_DIR : KL_EXIT_NETWORK;
    atomic_store(&node->peers_open, st == KL_OK);
    return st;
}

static enum kl_status open_gate(struct kl_node *node, char *err, size_t err_len)
{
    const struct kl_gate_options o = {
        .net = node->net,
        .tls = node->web_tls,
        .address = node->config.listen_https,
        .adfs_challenge = node->config.adfs_challenge,
        .dispatch = node->dispatch,
        .authority = node->authority,
        .peers = &node->peers,
        .node = &node->view,
        .clock = &kl_real_clock,
        .agreed = kl_node_clock_agreed(node->clock),
        .calendar = kl_node_clock_calendar(node->clock),
        .entropy = &kl_real_entropy,
    };
    const enum kl_status st = kl_gate_new(&o, &node->gate, err, err_len);

    if (st == KL_OK) {
        atomic_store(&node->view.https_port, kl_gate_port(node->gate));
        kl_log(KL_LOG_INFO, "node", "HTTPS is served address=%s port=%u", o.address,
               (unsigned)kl_gate_port(node->gate));
    }
    return st;
}

/* Opens the listeners for clients, and starts the watchdog that looks after their connections. */
static enum kl_status open_listeners(struct kl_node *node, enum kl_exit *exit_code, char *err,
                                     size_t err_len)
{
    enum kl_status st = kl_rpc_server_new(node->net, node->client_tls, node->config.listen_client,
                                          node->dispatch, &node->rpc, err, err_len);

    *exit_code = KL_EXIT_NETWORK;
    if (st == KL_OK && node->web_tls != NULL) {
        st = open_gate(node, err, err_len);
    }
    if (st == KL_OK) {
        const struct kl_watchdog_options o = {
            .env = &node->env,
            .fitness = node->fitness,
            .generation = &node->own_generation,
            .peers = node->peers,
            .dispatch = node->dispatch,
            .rpc = node->rpc,
            .gate = node->gate,
            .last_stall = &node->last_stall,
        };

        *exit_code = KL_EXIT_INTERNAL;
        st = kl_watchdog_new(&o, &node->watchdog);
    }
    return st == KL_OK ? kl_runner_start(node->env.runner) : st;
}

enum kl_status kl_node_start(const char *path, const struct kl_config *config, struct kl_node **out,
                             enum kl_exit *exit_code, char *err, size_t err_len)
{
    struct kl_node *node = kl_calloc(1, sizeof *node);
    enum kl_status st;

    if (node != NULL) {
        node->config = *config;
    }
    if (node == NULL || kl_node_init_env(node) != KL_OK ||
        kl_join_new(&node->config, &node->join) != KL_OK) {
        kl_runner_free(node == NULL ? NULL : node->env.runner);
        kl_free(node);
        *exit_code = KL_EXIT_INTERNAL;
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    node->data.lock_fd = -1;
    (void)pthread_mutex_init(&node->peers_lock, NULL);
    kl_node_init_view(node);
    st = open_files(node, exit_code, err, err_len);
    if (st == KL_OK && config->listen_metrics[0] != '\0') {
        *exit_code = KL_EXIT_NETWORK;
        st = kl_monitor_new(node, &node->monitor, err, err_len);
    }
    if (st == KL_OK) {
        st = open_network(node, exit_code, err, err_len);
    }
    if (st == KL_OK) {
        st = kl_node_open_groups(node, exit_code, err, err_len);
    }
    if (st == KL_OK) {
        *exit_code = KL_EXIT_INTERNAL;
        kl_later_recovery_start(node);
        st = kl_self_check_new(node, path, config, &node->self_check);
        st = st == KL_OK ? kl_node_start_tasks(node) : st;
        atomic_store(&node->started, st == KL_OK);
    }
    if (st == KL_OK) {
        st = open_listeners(node, exit_code, err, err_len);
    }
    if (st == KL_OK && node->monitor != NULL) {
        *exit_code = KL_EXIT_INTERNAL;
        st = kl_monitor_attach(node->monitor, err, err_len);
    }
    if (st != KL_OK) {
        kl_node_stop(node);
        return st;
    }
    *out = node;
    *exit_code = KL_EXIT_OK;
    return KL_OK;
}

uint16_t kl_node_client_port(const struct kl_node *node)
{
    return kl_rpc_server_port(node->rpc);
}

uint16_t kl_node_https_port(const struct kl_node *node)
{
    return kl_gate_port(node->gate);
}

/* ---- readiness and shutdown ---- */

static bool group_served(struct kl_node *node, size_t i)
{
    struct kl_host_uv *host = atomic_load(&node->hosts[i]);
    struct kl_group_status status;
    struct kl_group *group;

    if (host == NULL) {
        return false;
    }
    group = kl_host_uv_group(host);
    kl_group_status(group, &status);
    if (status.leader_id == 0 || (status.leader_id == node->view.node_id && !status.ready)) {
        return false;
    }
    return kl_group_level(group) >= KL_LEVEL_FLOOR;
}

bool kl_node_is_ready(struct kl_node *node)
{
    bool ready = atomic_load(&node->seal.unsealed) || node->view.witness;

    for (size_t i = 0; ready && i < KL_GROUPS_MAX; i++) {
        ready = !atomic_load(&node->expected[i]) || group_served(node, i);
    }
    return ready;
}

static void ignore_done(void *arg, enum kl_status status)
{
    (void)arg;
    (void)status;
}

/* Transfers leadership of all groups before shutdown, and waits up to HANDOVER_MS. The node still
 * answers calls meanwhile, so clients are redirected to the new leaders. */
static void hand_over(struct kl_node *node)
{
    struct kl_group_status status;
    bool leads = true;

    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[i]);

        if (host != NULL && node->view.nodes_n > 1 &&
            kl_group_leader(kl_host_uv_group(host)) == node->view.node_id) {
            kl_group_transfer(kl_host_uv_group(host), 0, ignore_done, NULL);
        }
    }
    for (unsigned waited = 0; leads && waited < HANDOVER_MS; waited += POLL_MS) {
        leads = false;
        for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
            struct kl_host_uv *host = atomic_load(&node->hosts[i]);

            if (host != NULL) {
                kl_group_status(kl_host_uv_group(host), &status);
                leads = leads || status.leader_id == node->view.node_id ||
                        (status.leader_id == 0 && atomic_load(&node->expected[i]));
            }
        }
        if (leads) {
            kl_node_sleep_ms(POLL_MS);
        }
    }
}

static void free_node(struct kl_node *node)
{
    kl_dispatch_free(node->dispatch);
    kl_redeemer_free(node->redeemer);
    kl_authority_free(node->authority);
    kl_login_throttle_free(node->view.login_throttle);
    kl_login_throttle_free(node->view.sign_on_throttle);
    kl_pkey_cache_free(node->view.pkeys);
    kl_reconciler_free(node->reconciler);
    kl_backups_free(node->backups);
    kl_peers_free(node->peers);
    kl_fitness_free(node->fitness);
    kl_rounds_free(node->rounds);
    kl_net_free(node->net);
    kl_join_free(node->join);
    kl_later_recovery_free(node->later_recovery);
    kl_pool_free(node->pool);
    /* Late replies may use a task, the runner or the clock until the pool has ended. */
    kl_node_free_closed(node);
    kl_replicas_free(node->replicas);
    kl_rotation_free(node->rotation);
    kl_node_moves_free(node->moves);
    kl_node_copies_free(node->copies);
    kl_issuers_free(node->issuers);
    kl_webhooks_free(node->webhooks);
    kl_verifier_free(node->verifier);
    kl_expiry_scan_free(node->expiry_scan);
    kl_self_check_free(node->self_check);
    kl_free(node->watchdog);
    kl_runner_free(node->env.runner);
    kl_node_clock_free(node->clock);
    kl_audit_free(node->audit);
    kl_node_close_credentials(node);
    kl_hsm_free(node->hsm);
    kl_monitor_free(node->monitor);
    kl_datadir_close(&node->data);
    kl_node_topology_done(node);
    (void)pthread_mutex_destroy(&node->peers_lock);
    kl_free(node);
}

void kl_node_stop(struct kl_node *node)
{
    atomic_store(&node->stopping, true);
    kl_runner_stop(node->env.runner, KL_TASK_REPLICAS);
    kl_verifier_stop(node->verifier);
    kl_runner_stop(node->env.runner, KL_TASK_MOVES);
    kl_runner_stop(node->env.runner, KL_TASK_COPIES);
    kl_runner_stop(node->env.runner, KL_TASK_EXPIRY_SCAN);
    kl_runner_stop(node->env.runner, KL_TASK_DISK_SHARE);
    if (node->rpc != NULL && node->view.nodes_n > 1) {
        hand_over(node);
    }
    if (node->rpc != NULL) {
        kl_rpc_server_drain(node->rpc);
    }
    kl_gate_drain(node->gate);
    if (node->dispatch != NULL) {
        kl_dispatch_drain(node->dispatch, DRAIN_MS);
    }
    kl_redeemer_stop(node->redeemer);
    kl_monitor_detach(node->monitor);
    if (node->reconciler != NULL) {
        kl_reconciler_stop(node->reconciler);
    }
    kl_backups_stop(node->backups);
    kl_issuers_stop(node->issuers);
    kl_webhooks_stop(node->webhooks);
    kl_runner_stop(node->env.runner, KL_TASK_SELF_CHECK);
    kl_runner_stop(node->env.runner, KL_TASK_SEAL_MANAGER);
    kl_runner_stop(node->env.runner, KL_TASK_WATCHDOG);
    kl_gate_free(node->gate);
    if (node->rpc != NULL) {
        kl_rpc_server_free(node->rpc);
    }
    /* Stop delivering peer messages before the groups close. Messages that they still send are
     * dropped. */
    kl_peers_stop(node->peers);
    kl_node_close_groups(node);
    free_node(node);
}
