/*
 * Copies the metadata group's list of nodes into the node's table, and checks whether nodes may be
 * added or removed. The rules are in membership.h.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/runtime/log.h"
#include "server/topology/change.h"

#include <stdio.h>
#include <string.h>

void kl_node_describe(struct kl_node *node, size_t i)
{
    const struct kl_config_node *n = &node->config.nodes[i];
    struct kl_node_info *info = &node->infos[i];

    info->node_id = n->id;
    info->name = n->name;
    info->region = n->region;
    info->client_address = n->client_address;
    info->witness = n->witness;
}

/* ---- reading the node list from the metadata group ---- */

static void copy_text(char *to, size_t len, const char *from)
{
    (void)snprintf(to, len, "%s", from);
}

/* Adds a node that is in the metadata group but not in the configuration to the node table, and
 * starts connecting to it. */
static void learn_new(struct kl_node *node, const Kluis__Store__NodeRecord *record)
{
    const size_t i = node->view.nodes_n;
    struct kl_config_node *n = &node->config.nodes[i];

    if (record->name[0] == 0) {
        return;
    }
    if (i == sizeof node->infos / sizeof node->infos[0]) {
        kl_log(KL_LOG_WARN, "node",
               "the node table is full after %zu current and former nodes; restart this process so "
               "that it can connect to the new node node=%llu",
               i, (unsigned long long)record->node_id);
        return;
    }
    n->id = record->node_id;
    copy_text(n->name, sizeof n->name, record->name);
    copy_text(n->region, sizeof n->region, record->region);
    copy_text(n->client_address, sizeof n->client_address, record->client_address);
    copy_text(n->peer_address, sizeof n->peer_address, record->peer_address);
    n->witness = record->witness;
    kl_node_describe(node, i);
    node->view.nodes_n = i + 1;
    if (kl_peers_add_node(node->peers, n->id, n->peer_address) != KL_OK) {
        kl_log(KL_LOG_ERROR, "node",
               "cannot add a new node to the peer table, so this node will not dial it node=%llu",
               (unsigned long long)n->id);
    }
    kl_log(KL_LOG_INFO, "node",
           "a node was added to the cluster node=%llu name=%s region=%s address=%s",
           (unsigned long long)n->id, n->name, n->region, n->peer_address);
}

void kl_node_learn_node(struct kl_node *node, const Kluis__Store__NodeRecord *record)
{
    if (kl_node_position(node, record->node_id) < 0) {
        learn_new(node, record);
    }
}

bool kl_node_is_member(struct kl_node *node, uint64_t id)
{
    struct kl_group_status status;

    for (size_t g = 0; g < KL_GROUPS_MAX; g++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[g]);

        if (host == NULL) {
            continue;
        }
        kl_group_status(kl_host_uv_group(host), &status);
        for (size_t i = 0; i < status.members_n; i++) {
            if (status.members[i].node_id == id) {
                return true;
            }
        }
    }
    return false;
}

/* Disconnects a peer that connected before any data directory was registered for its id, if a
 * different one has been registered since. Its next handshake decides whether it may return.
 * A replica that replays the log passes through earlier registrations, which do not count against a
 * peer of a later generation. */
static void drop_unregistered(struct kl_node *node, size_t at,
                              const Kluis__Store__NodeRecord *record)
{
    uint64_t generation = 0;
    uint64_t claimed;
    struct kl_peer_seen seen;

    (void)pthread_mutex_lock(&node->peers_lock);
    seen = node->seen[at];
    (void)pthread_mutex_unlock(&node->peers_lock);
    claimed = seen.facts.generation > seen.generation ? seen.facts.generation : seen.generation;
    if (seen.handshake_done && kl_peers_connected(node->peers, record->node_id) &&
        kl_may_act_as_node(record, NULL, seen.uuid, claimed, &generation) == KL_FORBIDDEN) {
        kl_log(KL_LOG_WARN, "node",
               "disconnecting a peer: a different data directory was registered for its node id "
               "node=%llu",
               (unsigned long long)record->node_id);
        kl_peers_reconnect(node->peers, record->node_id);
    }
}

static unsigned marks_of(const Kluis__Store__NodeRecord *record)
{
    return (record->standby ? (unsigned)KL_NODE_STANDBY : 0) |
           (record->drained ? (unsigned)KL_NODE_DRAINED : 0) |
           (record->removed ? (unsigned)KL_NODE_REMOVED : 0);
}

static bool learn_one(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct kl_node *node = arg;
    int i = kl_node_position(node, record->node_id);

    if (record->removed) {
        (void)kl_audit_note_removed(node->audit, record->node_id);
    }
    if (i < 0 && !record->removed) {
        learn_new(node, record);
        i = kl_node_position(node, record->node_id);
    }
    if (i < 0) {
        return true;
    }
    node->infos[i].marks = marks_of(record);
    /* A removed node stays connected until every group has dropped it from its member list. */
    if (record->removed && record->node_id != node->view.node_id &&
        kl_peers_connected(node->peers, record->node_id) &&
        !kl_node_is_member(node, record->node_id)) {
        kl_log(KL_LOG_INFO, "node", "disconnecting a peer that was removed node=%llu",
               (unsigned long long)record->node_id);
        kl_peers_drop_node(node->peers, record->node_id);
    }
    if (record->node_id != node->view.node_id) {
        drop_unregistered(node, (size_t)i, record);
    }
    return true;
}

/* Tells the cluster clock which nodes' clocks to use: all except those of removed nodes. */
static void learn_clocks(struct kl_node *node)
{
    const size_t known = node->view.nodes_n;
    uint64_t ids[KL_NODES_MAX];
    size_t n = 0;

    for (size_t i = 0; i < known && n < KL_NODES_MAX; i++) {
        if ((node->infos[i].marks & KL_NODE_REMOVED) == 0 ||
            node->infos[i].node_id == node->view.node_id) {
            ids[n++] = node->infos[i].node_id;
        }
    }
    kl_node_clock_members(node->clock, ids, n);
}

void kl_node_learn(struct kl_node *node, const struct kl_view *metadata)
{
    if (kl_core_nodes(metadata, learn_one, node) != KL_OK) {
        kl_log(KL_LOG_WARN, "node", "cannot read the list of nodes from the metadata group");
    }
    learn_clocks(node);
}

/* ---- checks for adding and removing nodes ---- */

enum kl_status kl_node_may_add(void *ctx, const char *region, bool witness, char *why,
                               size_t why_len)
{
    struct kl_node *node = ctx;
    struct kl_group *metadata = kl_host_uv_group(kl_node_host(node, 0));
    struct kl_census *census = kl_calloc(1, sizeof *census);
    struct kl_read read;
    enum kl_status st = census == NULL ? KL_NO_MEMORY : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_census_read_nodes(&read.view, census);
        kl_group_read_local_end(metadata, &read);
    }
    if (st == KL_OK && node->temporary) {
        (void)snprintf(why, why_len, "this node is temporary, so no other node can join it");
        st = KL_NOT_ALLOWED;
    }
    if (st == KL_OK) {
        st = kl_topology_may_add(kl_node_read_layout(node)->topology, census, region, witness, why,
                                 why_len);
    }
    kl_free(census);
    return st;
}

static bool among(const uint64_t *ids, size_t n, uint64_t id)
{
    for (size_t i = 0; i < n; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

/* Reads the marks of the first `known` nodes of the table from the metadata replica. The table's own
 * marks can lack a change that was acknowledged since the reconciler's last round. */
static enum kl_status read_marks(struct kl_node *node, size_t known, unsigned *marks)
{
    struct kl_group *metadata = kl_host_uv_group(kl_node_host(node, 0));
    struct kl_read read;
    enum kl_status st = kl_group_read_local(metadata, &read);

    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 0; st == KL_OK && i < known; i++) {
        Kluis__Store__NodeRecord *record = NULL;

        st = kl_core_node(&read.view, NULL, node->infos[i].node_id, &record);
        marks[i] = st == KL_OK ? marks_of(record) : 0;
        st = st == KL_NOT_FOUND ? KL_OK : st; /* The node has not joined yet. */
        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    }
    kl_group_read_local_end(metadata, &read);
    return st;
}

/* Returns true if the node's region is being removed, and the group remains after that. */
static bool leaves_with_region(const struct kl_topology *t, uint16_t group,
                               const struct kl_node_info *info)
{
    const struct kl_region *region = kl_topology_region(t, info->region);

    return region != NULL && region->removing &&
           (group == 0 || kl_topology_home_of(t, group) != region);
}

enum kl_status kl_node_may_leave(void *ctx, const uint64_t *ids, size_t n, bool permanently,
                                 char *why, size_t why_len)
{
    struct kl_node *node = ctx;
    const struct kl_node_layout *layout = kl_node_read_layout(node);
    const struct kl_heard heard = kl_connected_peers(&node->view);
    const size_t known = node->view.nodes_n;
    struct kl_seat seats[KL_NODES_KNOWN_MAX];
    unsigned marks[KL_NODES_KNOWN_MAX] = {0};
    enum kl_status st = read_marks(node, known, marks);

    for (size_t g = 0; st == KL_OK && g < layout->groups_n; g++) {
        struct kl_host_uv *host = kl_node_host(node, layout->groups[g]);
        struct kl_group_status status = {.id = layout->groups[g]};
        size_t seats_n = 0;

        /* A replica that is still joining or is leaving has an outdated member list. */
        if (host != NULL && atomic_load(&node->expected[status.id])) {
            kl_group_status(kl_host_uv_group(host), &status);
        }
        for (size_t i = 0; i < known; i++) {
            const struct kl_node_info *info = &node->infos[i];

            if ((marks[i] & (KL_NODE_STANDBY | KL_NODE_REMOVED)) == 0 &&
                node->view.votes(node, layout->groups[g], info->node_id)) {
                seats[seats_n++] = (struct kl_seat){
                    .node_id = info->node_id,
                    .may_lead =
                        !info->witness && (marks[i] & KL_NODE_DRAINED) == 0 &&
                        !kl_node_is_known_unable(node, info->node_id) &&
                        !(permanently && leaves_with_region(layout->topology, status.id, info)),
                    .goes = among(ids, n, info->node_id),
                };
            }
        }
        st = kl_may_leave(&status, &heard, seats, seats_n, permanently, why, why_len);
    }
    return st;
}
