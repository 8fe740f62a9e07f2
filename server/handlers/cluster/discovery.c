/* Implements Discovery.Nodes, which gives clients the addresses of the cluster's nodes. */
#include "server/handlers/parts.h"

#include "server/identity/authority.h"

static void describe_node(struct kl_arena *arena, const struct kl_node_info *from,
                          Kluis__V1__DiscoveryNode *to)
{
    to->node_id = from->node_id;
    to->witness = from->witness;
    to->region = kl_arena_text(arena, from->region);
    to->client_address = kl_arena_text(arena, from->client_address);
}

/* Adds the tenant id if this node knows it. The id never changes, so a local read is enough. */
static void add_tenant(const struct kl_call *call, Kluis__V1__DiscoveryHttps *https)
{
    struct kl_group *metadata = call->node->group(call->node->ctx, 0);
    struct kl_cluster_ids ids;
    struct kl_read read;

    if (metadata == NULL || kl_group_read_local(metadata, &read) != KL_OK) {
        return;
    }
    if (kl_cluster_ids(&read.view, &ids) == KL_OK) {
        https->tenant = kl_arena_text(call->arena, ids.tenant);
    }
    kl_group_read_local_end(metadata, &read);
}

/* Describes this node's HTTPS service, if it has one. */
static enum kl_status add_https(const struct kl_call *call, Kluis__V1__DiscoveryNodesResponse *r)
{
    const struct kl_node_view *node = call->node;
    const uint16_t port = atomic_load(&node->https_port);
    const struct kl_node_layout *layout = kl_node_layout(node);

    if (port == 0) {
        return KL_OK;
    }
    r->https = kl_arena_message(call->arena, &kluis__v1__discovery_https__descriptor);
    if (r->https == NULL) {
        return KL_NO_MEMORY;
    }
    r->https->port = port;
    r->https->domain = kl_arena_text(call->arena, node->hosts.domain);
    r->https->subscription = kl_arena_text(call->arena, node->default_subscription);
    if (layout->locations_n != 0) {
        r->https->location = kl_arena_text(call->arena, layout->locations[0]);
    }
    add_tenant(call, r->https);
    return KL_OK;
}

enum kl_status kl_plan_discovery_nodes(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    Kluis__V1__DiscoveryNodesResponse *r = kl_response(call);
    /* Read the count once, because nodes may be added concurrently. */
    const size_t n = atomic_load(&node->nodes_n);

    (void)plan;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->nodes = kl_arena_messages(call->arena, &kluis__v1__discovery_node__descriptor, n);
    if (r->nodes == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        if ((atomic_load(&node->nodes[i].marks) & KL_NODE_REMOVED) == 0) {
            describe_node(call->arena, &node->nodes[i], r->nodes[r->n_nodes++]);
        }
    }
    r->subscription = kl_arena_text(call->arena, node->default_subscription);
    return add_https(call, r);
}
