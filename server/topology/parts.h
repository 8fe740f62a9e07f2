/* The helpers that the files of server/topology share. effects.h explains sets of nodes. */
#ifndef KL_TOPOLOGY_PARTS_H
#define KL_TOPOLOGY_PARTS_H

#include "server/topology/effects.h"

#include <stdio.h>

static inline void kl_location_copy(char to[KL_LOCATION_MAX + 1], const char *from)
{
    (void)snprintf(to, KL_LOCATION_MAX + 1, "%s", from);
}

unsigned kl_nodes_count(uint32_t set);
/* Returns the first node of a set, which must not be empty. */
const struct kl_census_node *kl_nodes_first(const struct kl_census *c, uint32_t set);
uint32_t kl_census_connected(const struct kl_census *c);
/* Returns the nodes of a region that are neither witnesses nor standbys. */
uint32_t kl_census_servers_in(const struct kl_census *c, const char *region);
/* Returns true if those of the voters that are `up` are a majority, and one of them can lead. */
bool kl_census_can_elect(const struct kl_census *c, uint32_t voters, uint32_t up);

/* Returns the number of groups that a region has, in any state. */
unsigned kl_topology_groups_in(const struct kl_topology *t, const struct kl_region *r);
/* Returns the number of groups that a region still needs once it has a serving voter. */
unsigned kl_topology_groups_missing(const struct kl_topology *t, const struct kl_region *r);
/* Appends a group with the next id to a region of *t. Returns NULL if no id is left. */
struct kl_shard *kl_topology_append_group(struct kl_topology *t, const struct kl_region *r);

#endif
