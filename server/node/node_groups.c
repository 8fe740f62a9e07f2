/* Opens and closes this node's replicas of the Raft groups, and handles their callbacks: leader
 * changes, damage and fatal errors. */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/node/checks/conditions.h"
#include "server/node/tasks/topology/replicas.h"
#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PATH_LEN = 1200, ERR_LEN = 2048 };

/* ---- callbacks from the groups ---- */

static void on_fatal(void *ctx, uint16_t group, const char *why)
{
    (void)ctx;
    kl_log(KL_LOG_ERROR, "node", "fatal error in a Raft group; exiting group=%u why=\"%s\"",
           (unsigned)group, why);
    _exit(KL_EXIT_FATAL);
}

void kl_node_append_recovery_advice(const struct kl_node *node, char *what, size_t len)
{
    size_t n = strlen(what);

    if (node->view.nodes_n > 1) {
        (void)snprintf(what + n, len - n,
                       "; to restore the data from the other nodes: move %s away, run kluisd "
                       "--join, start the node, then run kluis cluster replace-node --node-id %llu",
                       node->config.data_dir, (unsigned long long)node->view.node_id);
    } else {
        (void)snprintf(what + n, len - n,
                       "; this is the only node: put back a copy of %s, or move it away, run "
                       "kluisd --init and restore backups of the vaults",
                       node->config.data_dir);
    }
}

static void on_changed(void *ctx, uint16_t group)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = kl_node_host(node, group);
    struct kl_group_status status;

    if (atomic_load(&node->started)) {
        kl_dispatch_group_changed(node->dispatch);
    }
    if (host == NULL || kl_group_leader(kl_host_uv_group(host)) == node->leaders[group]) {
        return;
    }
    kl_group_status(kl_host_uv_group(host), &status);
    node->leaders[group] = status.leader_id;
    kl_log(KL_LOG_INFO, "node", "the group has a new leader group=%u node=%llu term=%llu",
           (unsigned)group, (unsigned long long)status.leader_id, (unsigned long long)status.term);
}

static void on_damaged(void *ctx, uint16_t group, enum kl_status status, const char *why)
{
    char text[ERR_LEN];

    /* A replica comparison and these two scans read all replicas at once, so exiting on damage that
     * they find could stop a majority. Let the verifier report the damage instead. */
    if (kl_comparing_here() || kl_task_here() == KL_TASK_DISK_SHARE ||
        kl_task_here() == KL_TASK_EXPIRY_SCAN) {
        kl_verifier_suspect(((struct kl_node *)ctx)->verifier, group);
        return;
    }
    (void)snprintf(text, sizeof text, "this node's replica of group %u cannot be used (%s)",
                   (unsigned)group, why);
    if (status != KL_CORRUPT) {
        on_fatal(ctx, group, text);
    }
    kl_node_append_recovery_advice(ctx, text, sizeof text);
    kl_log(KL_LOG_ERROR, "node", "this replica is damaged; exiting why=\"%s\"", text);
    _exit(KL_EXIT_CORRUPT);
}

bool kl_node_is_known_unable(struct kl_node *node, uint64_t node_id)
{
    const int i = kl_node_position(node, node_id);

    if (node_id == node->view.node_id) {
        return kl_node_cannot_serve(node) || kl_join_was_told_removed(node->join);
    }
    return i >= 0 &&
           atomic_load(&node->sealed_until_us[i]) > kl_real_clock.mono_us(kl_real_clock.ctx);
}

static uint8_t node_distance(void *ctx, uint16_t group, uint64_t node_id)
{
    static const uint8_t distances[] = {[KL_NODE_HOME] = KL_DISTANCE_HOME,
                                        [KL_NODE_PAIR] = KL_DISTANCE_PAIR,
                                        [KL_NODE_WITNESS] = KL_DISTANCE_WITNESS};
    struct kl_node *node = ctx;
    const struct kl_topology *t = kl_node_topology(node);
    const int i = kl_node_position(node, node_id);
    const unsigned marks = i < 0 ? 0 : atomic_load(&node->infos[i].marks);
    const bool drained = (marks & KL_NODE_DRAINED) != 0;

    if (kl_node_is_known_unable(node, node_id) || (marks & KL_NODE_REMOVED) != 0 ||
        (drained && node->infos[i].witness)) {
        return KL_DISTANCE_UNABLE;
    }
    if (i < 0) {
        return KL_DISTANCE_PAIR;
    }
    /* A leader cannot remove itself, so one that the topology no longer wants hands over at once,
     * but not to a witness or another leaving member, which would only hand back. A guest does not
     * hand over, because after a restore it may be the only member that can serve. */
    if (t->revision != 0 && !atomic_load(&node->guest[group]) &&
        !node->view.votes(node, group, node->view.node_id) &&
        !node->view.votes(node, group, node_id)) {
        return KL_DISTANCE_WITNESS;
    }
    if (drained || kl_node_should_yield(node, group, node_id)) {
        return KL_DISTANCE_DRAINED;
    }
    return distances[kl_topology_distance_of(t, group, node->infos[i].region,
                                             node->infos[i].witness)];
}

static void keep_audit_copies(void *ctx, const char *principal, struct kl_bytes lines)
{
    const struct kl_node *node = ctx;

    kl_audit_keep_copies(node->audit, principal, lines);
}

/* ---- opening and closing ---- */

/* Starts a replica, which receives no messages until publish_group(). If `voters` is not NULL, an
 * empty log is bootstrapped with them. */
static enum kl_status start_group(struct kl_node *node, uint16_t group,
                                  const struct kl_member *voters, size_t voters_n,
                                  struct kl_host_uv **out, char *err, size_t err_len)
{
    const struct kl_config *c = &node->config;
    char dir[PATH_LEN];
    char address[KL_MEMBER_ADDRESS_LEN];
    const struct kl_host_uv_options o = {
        .group = group,
        .node_id = node->view.node_id,
        .address = address,
        .dir = dir,
        .election_timeout_ms = c->election_timeout_ms,
        .failback_after_ms = c->failback_after_ms,
        .shred_within_ms = c->shred_within_ms,
        .distance = node_distance,
        .audit = keep_audit_copies,
        .fitness = node->fitness,
        .rounds = node->rounds,
        .last_chunk_us = &node->last_chunk_us,
        .cache_bytes = c->cache_bytes,
        .bootstrap = voters,
        .bootstrap_n = voters_n,
        .clock = kl_node_clock_agreed(node->clock),
        .peers = &node->peers,
        .ctx = node,
        .fatal = on_fatal,
        .changed = on_changed,
        .damaged = on_damaged,
    };
    enum kl_status st = kl_datadir_group_check(c->data_dir, &node->data, group, err, err_len);

    if (st != KL_OK) {
        return st;
    }
    st = kl_datadir_group(c->data_dir, group, dir, sizeof dir);
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s: cannot create the directory of group %u", c->data_dir,
                       (unsigned)group);
        return st;
    }
    kl_member_address(o.node_id, 0, address);
    return kl_host_uv_start(&o, out, err, err_len);
}

static void publish_group(struct kl_node *node, uint16_t group, struct kl_host_uv *host)
{
    const size_t n = node->view.nodes_n;

    (void)pthread_mutex_lock(&node->peers_lock);
    for (size_t i = 0; i < n; i++) {
        node->seen[i].admitted[group] = false;
    }
    (void)pthread_mutex_unlock(&node->peers_lock);
    atomic_store(&node->guest[group], node->data.guest[group]);
    kl_verifier_restore(node->verifier, group, kl_host_uv_group(host));
    atomic_store(&node->hosts[group], host);
    for (size_t i = 0; i < n; i++) {
        if (kl_peers_connected(node->peers, node->infos[i].node_id)) {
            /* This peer connected before the group was open, so the group missed the event. */
            kl_host_uv_peer(host, node->infos[i].node_id, true);
        }
    }
}

static enum kl_status open_at_start(struct kl_node *node, uint16_t group, char *err, size_t err_len)
{
    const struct kl_config *c = &node->config;
    /* The groups of the configuration are bootstrapped only on the first start of a new cluster. A
     * group that is assigned to this node later is replicated to it from the other nodes. */
    const bool first = node->data.initial && !node->data.opened[0] && !kl_node_adopted(node);
    char names[KL_NODES_MAX][KL_MEMBER_ADDRESS_LEN];
    struct kl_member voters[KL_NODES_MAX];
    struct kl_host_uv *host = NULL;
    size_t n = 0;
    enum kl_status st;

    for (size_t k = 0; k < c->nodes_n; k++) {
        if (node->view.votes(node, group, c->nodes[k].id)) {
            kl_member_address(c->nodes[k].id, 0, names[n]);
            voters[n] = (struct kl_member){c->nodes[k].id, names[n]};
            n++;
        }
    }
    st = start_group(node, group, first ? voters : NULL, n, &host, err, err_len);
    if (st == KL_OK) {
        publish_group(node, group, host);
    }
    return st;
}

/* Deletes the copies of a recovery, which can no longer be undone once the groups run. A failure
 * must not keep the only survivor of a disaster from starting. */
static void shred_copies(struct kl_node *node)
{
    char why[1400];

    if (kl_datadir_shred_copies(node->config.data_dir, why, sizeof why) != KL_OK) {
        atomic_store(&node->view.keeps_copy, true);
        kl_log(KL_LOG_ERROR, "node",
               "cannot delete a copy that kluisd recover made, so purged data may remain on this "
               "node; delete the copy and restart the node why=\"%s\"",
               why);
    }
}

/* Opens the metadata group first, because its replica may hold the topology. With a stored
 * topology, only existing replicas are opened here, and tasks/topology/replicas.c creates the others. */
enum kl_status kl_node_open_groups(struct kl_node *node, enum kl_exit *exit_code, char *err,
                                   size_t err_len)
{
    uint16_t held[KL_GROUPS_MAX] = {0};
    size_t held_n = 1;
    const struct kl_topology *t;
    enum kl_status st = kl_replicas_load(node->replicas, err, err_len);

    st = st == KL_OK ? open_at_start(node, 0, err, err_len) : st;
    atomic_store(&node->expected[0], true);
    t = kl_node_read_layout(node)->topology;
    for (uint16_t id = 1; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        const bool holds = node->view.votes(node, id, node->view.node_id) || node->data.guest[id];

        if (kl_topology_shard(t, id) != NULL &&
            (t->revision == 0 ? holds : node->data.opened[id])) {
            st = open_at_start(node, id, err, err_len);
            held[held_n++] = id;
            atomic_store(&node->expected[id], holds && kl_topology_is_active(t, id));
        }
    }
    if (st == KL_CORRUPT) {
        kl_node_append_recovery_advice(node, err, err_len);
    }
    if (st == KL_OK) {
        shred_copies(node);
        atomic_store(&node->newborn, node->data.initial && !node->data.opened[0]);
        st = kl_datadir_note_groups(node->config.data_dir, &node->data, held, held_n, err, err_len);
    }
    if (st != KL_OK) {
        *exit_code = st == KL_CORRUPT ? KL_EXIT_CORRUPT : KL_EXIT_FATAL;
    }
    return st;
}

void kl_node_close_groups(struct kl_node *node)
{
    /* The metadata group closes last, because the other groups' threads read its state. */
    for (size_t i = KL_GROUPS_MAX; i-- > 0;) {
        struct kl_host_uv *host = atomic_exchange(&node->hosts[i], NULL);

        if (host != NULL) {
            kl_host_uv_stop(host);
        }
    }
}

/* ---- changes while the node runs, which tasks/topology/replicas.c decides ---- */

struct kl_closed_replica {
    struct kl_host_uv *host;
    struct kl_closed_replica *older;
};

static enum kl_status open_replica(void *ctx, uint16_t group, const struct kl_member *first_voter,
                                   char *err, size_t err_len)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = NULL;
    enum kl_status st = start_group(node, group, first_voter, 1, &host, err, err_len);

    if (st == KL_CORRUPT) {
        kl_node_append_recovery_advice(node, err, err_len);
        kl_log(KL_LOG_ERROR, "node", "this replica is damaged; exiting why=\"%s\"", err);
        _exit(KL_EXIT_CORRUPT);
    }
    if (st == KL_OK) {
        st = kl_datadir_note_groups(node->config.data_dir, &node->data, &group, 1, err, err_len);
    }
    if (st == KL_OK) {
        publish_group(node, group, host);
    } else if (host != NULL) {
        kl_host_uv_stop(host);
    }
    return st;
}

static bool close_replica(void *ctx, uint16_t group)
{
    struct kl_node *node = ctx;
    struct kl_closed_replica *closed = kl_malloc(sizeof *closed);

    if (closed == NULL) {
        return false;
    }
    atomic_store(&node->expected[group], false);
    closed->host = atomic_exchange(&node->hosts[group], NULL);
    closed->older = node->closed;
    node->closed = closed;
    kl_host_uv_retire(closed->host);
    return true;
}

static enum kl_status shred_replica(void *ctx, uint16_t group, char *err, size_t err_len)
{
    struct kl_node *node = ctx;

    return kl_datadir_shred_group(node->config.data_dir, &node->data, group, err, err_len);
}

static enum kl_status note_left(void *ctx, uint16_t group, const struct kl_datadir_left *left)
{
    return kl_datadir_note_left(((struct kl_node *)ctx)->config.data_dir, group, left);
}

static enum kl_status read_left(void *ctx, uint16_t group, struct kl_datadir_left *out)
{
    return kl_datadir_read_left(((struct kl_node *)ctx)->config.data_dir, group, out);
}

enum kl_status kl_node_add_replicas_task(struct kl_node *node)
{
    const struct kl_replicas_options o = {
        .env = &node->env,
        .region = kl_config_self(&node->config)->region,
        .data_dir = node->config.data_dir,
        .data = &node->data,
        .fresh = node->fresh,
        .registered = &node->own_known,
        .generation = &node->own_generation,
        .expected = node->expected,
        .open = open_replica,
        .close = close_replica,
        .shred = shred_replica,
        .note_left = note_left,
        .read_left = read_left,
    };

    return kl_replicas_new(&o, &node->replicas);
}

void kl_node_free_closed(struct kl_node *node)
{
    while (node->closed != NULL) {
        struct kl_closed_replica *closed = node->closed;

        node->closed = closed->older;
        kl_host_uv_stop(closed->host);
        kl_free(closed);
    }
}
