/*
 * Derives the Raft groups and their voters from the configuration. The result governs until the
 * metadata group stores it (server/topology/topology.h), so it must be the same on every node.
 *   - Group 0 is the metadata group. Every node votes in it, and its home is the first home region.
 *   - A home region is one with nodes that are not witnesses. It has `shards` vault groups, whose
 *     voters are its own nodes, the nodes of its pair, and every witness.
 *   - A vault group's id is shard * KL_REGIONS_MAX + index of the region + 1. Ids therefore stay
 *     the same when regions are appended or a region gets more shards.
 */
#ifndef KL_TOPOLOGY_H
#define KL_TOPOLOGY_H

#include "server/config/config.h"
#include "server/topology/topology.h"

/* Builds the topology that the configuration describes. Its revision is 0. */
void kl_config_topology(const struct kl_config *config, struct kl_topology *out);

/* Returns a group's home region, borrowed from config, or NULL if the group does not exist. */
const struct kl_config_region *kl_topology_home(const struct kl_config *config, uint16_t group);
/* Returns true if a node with this region and role votes in the group. */
bool kl_topology_votes(const struct kl_config *config, uint16_t group, const char *region,
                       bool witness);

/* Calls fn with a warning for each region whose failure this configuration cannot survive
 * automatically. */
void kl_topology_warn(const struct kl_config *config, void (*fn)(void *arg, const char *line),
                      void *arg);

#endif
