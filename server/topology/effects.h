/* Works out what a topology means for the cluster's nodes: who votes where, and which failures the
 * groups survive. All functions are pure. */
#ifndef KL_TOPOLOGY_EFFECTS_H
#define KL_TOPOLOGY_EFFECTS_H

#include "server/topology/change.h"

#include <assert.h>

/* A set of nodes is a uint32_t in which bit i stands for nodes[i] of the census. */
static_assert(KL_NODES_MAX <= 32, "a set of nodes must fit in 32 bits");

/* Returns the nodes of a region, including standbys. */
uint32_t kl_census_nodes_in(const struct kl_census *c, const char *region);
/* Returns the witnesses. */
uint32_t kl_census_witnesses(const struct kl_census *c);
/* Returns the number of vaults in a region, including deleted ones. */
uint64_t kl_census_vaults_in(const struct kl_census *c, const struct kl_topology *t,
                             const struct kl_region *region);

/* Returns the nodes that vote in a group once the change in progress is complete. The set is empty
 * for a group that is retiring or does not exist. */
uint32_t kl_topology_voters(const struct kl_topology *t, const struct kl_census *c, uint16_t group);
/* Adds, as active groups, the groups that the cluster is going to create for *t. */
void kl_topology_anticipate(struct kl_topology *t, const struct kl_census *c);
/* Returns true if every group can elect a leader while all nodes of the region `lost` are down.
 * Otherwise, `detail` says what would stop. It is "" if nothing would. */
bool kl_topology_survives(const struct kl_topology *t, const struct kl_census *c, const char *lost,
                          char detail[KL_TOPOLOGY_WHY_LEN]);

#endif
