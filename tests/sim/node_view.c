/*
 * Keeps a node's knowledge of the cluster in a run with changing regions, and offers it to the real
 * background tasks as a struct kl_node_view.
 */
#include "tests/sim/work.h"

#include "common/alloc.h"
#include "server/topology/record.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { ASK_ROUNDS = 20 };

void sim_node_uuid(uint64_t node_id, uint8_t out[KL_ID_LEN])
{
    kl_put_be64(out, node_id);
    kl_put_be64(out + 8, sim_mix(node_id));
}

void sim_node_details(struct sim_node *n, struct sim_node_details *out)
{
    (void)snprintf(out->name, sizeof out->name, "n%u", (unsigned)n->id);
    (void)snprintf(out->region, sizeof out->region, "%s", n->w->regions->region_of[n->id]);
    out->record = (Kluis__Store__NodeRecord)KLUIS__STORE__NODE_RECORD__INIT;
    out->record.node_id = n->id;
    out->record.name = out->name;
    out->record.region = out->region;
    out->record.client_address = out->record.peer_address = n->address;
    out->record.witness = sim_is_witness(n->w, n->id);
}

static bool learn_node(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct sim_work *work = arg;
    const unsigned bit = 1u << record->node_id;

    work->known |= bit;
    work->recorded |= bit;
    work->registered |= record->data_uuid.len != 0 ? bit : 0;
    work->removed |= record->removed ? bit : 0;
    return true;
}

static void publish_layout(struct sim_node *n)
{
    struct sim_work *work = n->work;
    struct sim_layout *l = kl_calloc(1, sizeof *l);
    uint16_t all[KL_GROUPS_MAX];

    l->layout = (struct kl_node_layout){.topology = &work->topology,
                                        .all = l->all,
                                        .all_n = kl_topology_all_groups(&work->topology, all)};
    for (size_t i = 0; i < l->layout.all_n; i++) {
        (void)sim_group_at(n->w, all[i]);
        l->all[i] = all[i];
    }
    l->older = work->layout;
    work->layout = l;
}

static void list_node(struct sim_work *work, struct sim_node *other)
{
    const size_t i = work->view.nodes_n++;
    struct kl_config_node *node = &work->nodes[i];
    struct sim_node_details details = {.name = ""};

    sim_node_details(other, &details);
    memcpy(node->name, details.name, sizeof details.name);
    memcpy(node->region, details.region, sizeof details.region);
    memcpy(node->client_address, other->address, sizeof other->address);
    memcpy(node->peer_address, other->address, sizeof other->address);
    work->infos[i].node_id = node->id = other->id;
    work->infos[i].witness = node->witness = details.record.witness;
    work->infos[i].region = node->region;
}

static void list_nodes(struct sim_node *n)
{
    struct sim_work *work = n->work;

    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if (((work->known & ~work->listed) >> id & 1) != 0) {
            list_node(work, sim_node(n->w, id));
        }
    }
    work->listed = work->known;
    for (size_t i = 0; i < work->view.nodes_n; i++) {
        if ((work->removed >> work->infos[i].node_id & 1) != 0) {
            work->infos[i].marks = KL_NODE_REMOVED;
        }
    }
    work->own_registered = (work->registered >> n->id & 1) != 0;
}

void sim_view_update(struct sim_node *n)
{
    struct sim_work *work = n->work;
    uint64_t clocks[SIM_NODES_MAX];
    size_t clocks_n = 0;
    struct kl_read read;
    enum kl_status st;

    if (kl_group_read_local(n->replicas[0].group, &read) != KL_OK) {
        return;
    }
    st = KL_OK;
    if (read.applied != work->learned) {
        struct kl_topology *t = &n->w->regions->step.next;

        work->learned = read.applied;
        st = kl_topology_read(&read.view, t);
        if (st == KL_OK && t->revision > work->topology.revision) {
            work->topology = *t;
            publish_layout(n);
        }
        st = st == KL_OK || st == KL_NOT_FOUND ? kl_core_nodes(&read.view, learn_node, work) : st;
    }
    kl_group_read_local_end(n->replicas[0].group, &read);
    if (st != KL_OK) {
        sim_fail(n->w, "n%" PRIu64 " cannot read its topology: %s", n->id, kl_status_name(st));
    }
    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if (id == n->id || ((work->known & ~work->removed) >> id & 1) != 0) {
            clocks[clocks_n++] = id;
        }
    }
    kl_cluster_clock_members(&n->cluster_clock, clocks, clocks_n);
    list_nodes(n);
}

void sim_keep_nodes(void *node)
{
    struct sim_node *n = node;
    struct sim_work *work = n->work;
    const struct sim_node *other = sim_node(n->w, work->rounds / ASK_ROUNDS % SIM_NODES_DRAWN + 1);

    if (work->topology.revision != 0 && (work->registered >> n->id & 1) != 0 &&
        kl_env_has_caught_up(&work->env)) {
        n->w->regions->noted[n->id] = work->recorded & ~work->removed;
    }
    if (work->rounds++ % ASK_ROUNDS == 0 && kl_group_leader(n->replicas[0].group) == 0 &&
        (work->known >> other->id & 1) != 0 && other != n &&
        sim_net_linked(n->w, n->id, other->id) && other->up) {
        work->known |= n->w->regions->noted[other->id];
        /* The other node answers a removed node with a refusal that says so. */
        work->removed |= other->work == NULL ? 0 : other->work->removed & 1u << n->id;
    }
}

bool sim_wants(const struct sim_node *n, uint16_t group, uint64_t node_id)
{
    return (n->work->removed >> node_id & 1) == 0 &&
           kl_topology_wants(&n->work->topology, group, n->w->regions->region_of[node_id],
                             sim_is_witness(n->w, node_id));
}

uint8_t sim_view_distance(const struct sim_node *n, uint16_t group, uint64_t node_id)
{
    static const uint8_t distances[] = {[KL_NODE_HOME] = KL_DISTANCE_HOME,
                                        [KL_NODE_PAIR] = KL_DISTANCE_PAIR,
                                        [KL_NODE_WITNESS] = KL_DISTANCE_WITNESS};
    const struct sim_work *work = n->work;

    if (work == NULL || (work->known >> node_id & 1) == 0) {
        return KL_DISTANCE_PAIR;
    }
    if ((work->removed >> node_id & 1) != 0) {
        return KL_DISTANCE_UNABLE;
    }
    if (work->topology.revision != 0 && !sim_wants(n, group, n->id) &&
        !sim_wants(n, group, node_id)) {
        return KL_DISTANCE_WITNESS;
    }
    return distances[kl_topology_distance_of(
        &work->topology, group, n->w->regions->region_of[node_id], sim_is_witness(n->w, node_id))];
}

/* As in server/node/node_peers.c, a removed node is heard until it has left every local group. */
bool sim_node_hears(const struct sim_node *n, uint64_t from)
{
    if (!n->up || n->work == NULL || n->closing || from == n->id) {
        return true;
    }
    if ((n->work->removed >> from & 1) == 0) {
        return (n->work->known >> from & 1) != 0;
    }
    for (unsigned g = 0; g < n->w->plan.groups; g++) {
        struct kl_group_status status = {.members_n = 0};

        if (sim_replica_serves(&n->replicas[g])) {
            kl_group_status(n->replicas[g].group, &status);
        }
        for (size_t i = 0; i < status.members_n; i++) {
            if (status.members[i].node_id == from) {
                return true;
            }
        }
    }
    return false;
}

static const struct kl_node_layout *view_layout(void *ctx)
{
    return &((struct sim_node *)ctx)->work->layout->layout;
}

static bool view_votes(void *ctx, uint16_t group, uint64_t node_id)
{
    return sim_wants(ctx, group, node_id);
}

static bool view_connected(void *ctx, uint64_t node_id)
{
    const struct sim_node *n = ctx;

    return node_id != n->id && sim_net_connected(n->w, n->id, node_id);
}

void sim_view_init(struct sim_node *n)
{
    struct sim_world *w = n->w;
    struct sim_work *work = n->work;

    work->known = w->regions->noted[n->id] | 1u << n->id;
    if (n->id <= w->plan.voters) { /* A node that joins has no nodes or regions in its file. */
        work->known |= (2u << w->plan.voters) - 2;
        work->topology = w->regions->first;
    }
    publish_layout(n);
    work->view = (struct kl_node_view){
        .ctx = n,
        .node_id = n->id,
        .nodes = work->infos,
        .witness = sim_is_witness(w, n->id),
        .layout = view_layout,
        .votes = view_votes,
        .connected = view_connected,
    };
}
