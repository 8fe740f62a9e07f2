/* Counts voters by site; see sites.h. */
#include "server/handlers/cluster/sites.h"

#include "server/topology/topology.h"

struct kl_voters kl_voters_of(const struct kl_node_view *node, uint64_t without)
{
    struct kl_voters v = {.layout = kl_node_layout(node)};

    for (size_t i = 0; i < node->nodes_n && v.n < KL_NODES_MAX; i++) {
        const struct kl_node_info *info = &node->nodes[i];

        if (info->node_id != without && (info->marks & (KL_NODE_REMOVED | KL_NODE_STANDBY)) == 0) {
            v.list[v.n++] = (struct kl_voter){info->region, info->witness};
        }
    }
    return v;
}

size_t kl_voters_count(const struct kl_voters *v, uint16_t group, const char *region)
{
    size_t n = 0;

    for (const struct kl_voter *voter = v->list; voter < v->list + v->n; voter++) {
        n += (region == NULL || strcmp(voter->region, region) == 0) &&
             kl_topology_wants(v->layout->topology, group, voter->region, voter->witness);
    }
    return n;
}

static bool survives(const struct kl_voters *v, uint16_t group, const char *region)
{
    return 2 * kl_voters_count(v, group, region) < kl_voters_count(v, group, NULL);
}

bool kl_voters_depend_on_site(const struct kl_voters *v, const struct kl_voters *before, char *why,
                              size_t why_len)
{
    for (size_t g = 0; g < v->layout->groups_n; g++) {
        const uint16_t group = v->layout->groups[g];

        for (size_t i = 0; i < v->n; i++) {
            const char *region = v->list[i].region;

            if (!survives(v, group, region) &&
                (before == NULL || survives(before, group, region))) {
                (void)snprintf(why, why_len,
                               "the site %s has %zu of the %zu voters of group %u, which would "
                               "have no majority without that site",
                               region, kl_voters_count(v, group, region),
                               kl_voters_count(v, group, NULL), (unsigned)group);
                return true;
            }
        }
    }
    return false;
}
