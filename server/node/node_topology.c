/*
 * Publishes the topology to the node's threads. It comes from the configuration until the local
 * replica of the metadata group has a TopologyRecord, and from that record afterwards.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/runtime/log.h"
#include "server/topology/record.h"

static void fill_layout(struct kl_node_revision *r)
{
    r->locations[0] = ""; /* Callers take the first location as the default. */
    r->layout = (struct kl_node_layout){
        .topology = &r->topology,
        .groups = r->groups,
        .groups_n = kl_topology_active_groups(&r->topology, r->groups),
        .all = r->all,
        .all_n = kl_topology_all_groups(&r->topology, r->all),
        .locations = r->locations,
        .locations_n = kl_topology_open_regions(&r->topology, r->locations),
    };
}

void kl_node_topology_init(struct kl_node *node)
{
    (void)pthread_mutex_init(&node->topology_lock, NULL);
    kl_config_topology(&node->config, &node->configured.topology);
    fill_layout(&node->configured);
    atomic_store(&node->revision, &node->configured);
}

void kl_node_topology_done(struct kl_node *node)
{
    struct kl_node_revision *r = atomic_load(&node->revision);

    while (r != &node->configured) {
        struct kl_node_revision *older = r->older;

        kl_free(r);
        r = older;
    }
    (void)pthread_mutex_destroy(&node->topology_lock);
}

const struct kl_topology *kl_node_topology(const struct kl_node *node)
{
    const struct kl_node_revision *r = atomic_load(&node->revision);

    return &r->topology;
}

bool kl_node_adopted(const struct kl_node *node)
{
    return kl_node_topology(node)->revision != 0;
}

/* Publishes the stored topology if it is newer than the current one. After a failure, the next
 * caller tries again. The caller holds topology_lock. */
static void read_topology(struct kl_node *node, struct kl_group *metadata)
{
    struct kl_node_revision *r = kl_calloc(1, sizeof *r);
    struct kl_read read;
    enum kl_status st;

    if (r == NULL || kl_group_read_local(metadata, &read) != KL_OK) {
        kl_free(r);
        return;
    }
    st = kl_topology_read(&read.view, &r->topology);
    kl_group_read_local_end(metadata, &read);
    if (st == KL_OK && r->topology.revision > kl_node_topology(node)->revision) {
        fill_layout(r);
        r->older = atomic_exchange(&node->revision, r);
        kl_log(KL_LOG_INFO, "node",
               "using the stored topology revision=%llu regions=%zu groups=%zu",
               (unsigned long long)r->topology.revision, r->topology.regions_n, r->layout.all_n);
    } else {
        kl_free(r);
    }
    if (st == KL_OK || st == KL_NOT_FOUND) {
        atomic_store(&node->topology_index, read.applied);
    }
}

static uint64_t applied_index(struct kl_group *group)
{
    uint64_t applied = 0;
    uint64_t age_us;
    const enum kl_status st = kl_group_age(group, &applied, &age_us);

    (void)st; /* The index is valid even if the age is unknown. */
    return applied;
}

const struct kl_node_layout *kl_node_read_layout(void *ctx)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = kl_node_host(node, 0);
    const struct kl_node_revision *r;
    const uint64_t applied = host == NULL ? 0 : applied_index(kl_host_uv_group(host));

    if (host != NULL && applied != atomic_load(&node->topology_index)) {
        (void)pthread_mutex_lock(&node->topology_lock);
        if (applied != atomic_load(&node->topology_index)) {
            read_topology(node, kl_host_uv_group(host));
        }
        (void)pthread_mutex_unlock(&node->topology_lock);
    }
    r = atomic_load(&node->revision);
    return &r->layout;
}
