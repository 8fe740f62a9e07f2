/* Derives the voters of each group, the groups that are yet to be created, and the effect of losing
 * a site. */
#include "server/topology/parts.h"

#include <string.h>

uint32_t kl_topology_voters(const struct kl_topology *t, const struct kl_census *c, uint16_t group)
{
    const struct kl_shard *shard = kl_topology_shard(t, group);
    uint32_t set = 0;

    if (shard != NULL && shard->state == KL_SHARD_RETIRING) {
        return 0;
    }
    for (size_t i = 0; i < c->nodes_n; i++) {
        const struct kl_census_node *n = &c->nodes[i];
        const struct kl_region *r = kl_topology_region(t, n->region);

        if (!n->standby && (r == NULL || !r->removing) &&
            kl_topology_wants(t, group, n->region, n->witness)) {
            set |= UINT32_C(1) << i;
        }
    }
    return set;
}

unsigned kl_topology_groups_in(const struct kl_topology *t, const struct kl_region *r)
{
    unsigned n = 0;

    for (size_t i = 0; i < t->groups_n; i++) {
        n += &t->regions[t->groups[i].region] == r;
    }
    return n;
}

unsigned kl_topology_groups_missing(const struct kl_topology *t, const struct kl_region *r)
{
    const unsigned has = kl_topology_groups_in(t, r);

    return r->removing || has >= r->shards ? 0 : r->shards - has;
}

struct kl_shard *kl_topology_append_group(struct kl_topology *t, const struct kl_region *r)
{
    struct kl_shard *g;

    if (t->next_group >= KL_GROUPS_MAX) {
        return NULL;
    }
    g = &t->groups[t->groups_n++];
    *g = (struct kl_shard){.id = t->next_group++, .region = (uint8_t)(r - t->regions)};
    return g;
}

void kl_topology_anticipate(struct kl_topology *t, const struct kl_census *c)
{
    for (size_t i = 0; i < t->regions_n; i++) {
        const struct kl_region *r = &t->regions[i];
        unsigned missing =
            kl_census_servers_in(c, r->name) == 0 ? 0 : kl_topology_groups_missing(t, r);

        while (missing > 0 && kl_topology_append_group(t, r) != NULL) {
            missing--;
        }
    }
}

/* Returns true if a group of the region cannot elect a leader with only the nodes `up`. */
static bool region_stops(const struct kl_topology *t, const struct kl_census *c,
                         const struct kl_region *r, uint32_t up)
{
    for (size_t i = 0; i < t->groups_n; i++) {
        const struct kl_shard *g = &t->groups[i];

        if (&t->regions[g->region] == r && g->state != KL_SHARD_RETIRING) {
            /* All groups of a region have the same voters. */
            return !kl_census_can_elect(c, kl_topology_voters(t, c, g->id), up);
        }
    }
    return false;
}

bool kl_topology_survives(const struct kl_topology *t, const struct kl_census *c, const char *lost,
                          char detail[KL_TOPOLOGY_WHY_LEN])
{
    static const char metadata_stops[] =
        "the metadata group has no majority, so no vault can be created or purged";
    const uint32_t up = ~kl_census_nodes_in(c, lost);
    const bool metadata = kl_census_can_elect(c, kl_topology_voters(t, c, 0), up);
    const struct kl_region *first = NULL;
    const struct kl_region *last = NULL;
    unsigned stopped = 0;

    for (size_t i = 0; i < t->regions_n; i++) {
        if (region_stops(t, c, &t->regions[i], up)) {
            last = &t->regions[i];
            first = stopped++ == 0 ? last : first;
        }
    }
    if (first == NULL) {
        (void)snprintf(detail, KL_TOPOLOGY_WHY_LEN, "%s", metadata ? "" : metadata_stops);
        return metadata;
    }
    (void)snprintf(detail, KL_TOPOLOGY_WHY_LEN, "the vaults of %s%s%s%s are unavailable%s%s",
                   first->name,
                   stopped == 1   ? ""
                   : stopped == 2 ? " and "
                                  : ", ",
                   stopped == 1 ? "" : last->name, stopped > 2 ? " and other regions" : "",
                   metadata ? "" : ", and ", metadata ? "" : metadata_stops);
    return false;
}
