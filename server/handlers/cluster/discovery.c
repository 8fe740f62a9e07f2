/* Implements Discovery.Nodes, which gives clients the addresses of the cluster's nodes. */
#include "server/handlers/parts.h"

#include "server/identity/authority.h"

static enum kl_status add(const struct kl_node_info *from, Kluis__V1__DiscoveryNodesResponse *r)
{
    Kluis__V1__DiscoveryNode *n = kl_pb_new(&kluis__v1__discovery_node__descriptor);
    enum kl_status st;

    if (n == NULL) {
        return KL_NO_MEMORY;
    }
    r->nodes[r->n_nodes++] = n;
    n->node_id = from->node_id;
    n->witness = from->witness;
    st = kl_pb_string(&n->region, from->region);
    return st == KL_OK ? kl_pb_string(&n->client_address, from->client_address) : st;
}

/* Adds the tenant id if this node knows it. The id never changes, so a local read is enough. */
static enum kl_status add_tenant(const struct kl_node_view *node, Kluis__V1__DiscoveryHttps *https)
{
    struct kl_group *metadata = node->group(node->ctx, 0);
    struct kl_cluster_ids ids;
    struct kl_read read;
    bool known;

    if (metadata == NULL || kl_group_read_local(metadata, &read) != KL_OK) {
        return KL_OK;
    }
    known = kl_cluster_ids(&read.view, &ids) == KL_OK;
    kl_group_read_local_end(metadata, &read);
    return known ? kl_pb_string(&https->tenant, ids.tenant) : KL_OK;
}

/* Describes this node's HTTPS service, if it has one. */
static enum kl_status add_https(const struct kl_call *call, Kluis__V1__DiscoveryNodesResponse *r)
{
    const struct kl_node_view *node = call->node;
    const uint16_t port = atomic_load(&node->https_port);
    const struct kl_node_layout *layout = kl_node_layout(node);
    enum kl_status st;

    if (port == 0) {
        return KL_OK;
    }
    r->https = kl_pb_new(&kluis__v1__discovery_https__descriptor);
    if (r->https == NULL) {
        return KL_NO_MEMORY;
    }
    r->https->port = port;
    st = kl_pb_string(&r->https->domain, node->hosts.domain);
    st = st == KL_OK ? kl_pb_string(&r->https->subscription, node->default_subscription) : st;
    if (st == KL_OK && layout->locations_n != 0) {
        st = kl_pb_string(&r->https->location, layout->locations[0]);
    }
    return st == KL_OK ? add_tenant(node, r->https) : st;
}

enum kl_status kl_plan_discovery_nodes(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    Kluis__V1__DiscoveryNodesResponse *r =
        kl_pb_new(&kluis__v1__discovery_nodes_response__descriptor);
    /* Read the count once, because nodes may be added concurrently. */
    const size_t n = atomic_load(&node->nodes_n);
    enum kl_status st = KL_OK;

    (void)plan;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    call->response = &r->base;
    r->nodes = kl_calloc(n, sizeof(Kluis__V1__DiscoveryNode *));
    if (r->nodes == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n && st == KL_OK; i++) {
        if ((atomic_load(&node->nodes[i].marks) & KL_NODE_REMOVED) == 0) {
            st = add(&node->nodes[i], r);
        }
    }
    return st == KL_OK ? add_https(call, r) : st;
}
