/*
 * The cluster's regions and Raft groups as a value in memory. It is built from the configuration
 * until the metadata group has a TopologyRecord, and from that record afterwards. It contains no
 * pointers, so it can be copied by assignment. All functions are pure.
 *   - Group 0 is the metadata group. It is not listed in `groups`, and every node votes in it.
 *   - A vault group has a home region. Its voters are the nodes of that region, the nodes of the
 *     region's pair, and every witness.
 * Returned pointers and names are borrowed from the value.
 */
#ifndef KL_TOPOLOGY_VALUE_H
#define KL_TOPOLOGY_VALUE_H

#include "common/limits.h"
#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kl_region {
    char name[KL_LOCATION_MAX + 1];
    char geography[KL_LOCATION_MAX + 1];
    char pair[KL_LOCATION_MAX + 1]; /* The paired region, or "". Pairs are mutual. */
    unsigned shards; /* The number of vault groups that it has once it has a serving voter. */
    bool evacuating; /* The region takes no new vaults, and its vaults move to evacuate_to. */
    char evacuate_to[KL_LOCATION_MAX + 1];
    bool removing; /* The region's groups and nodes are being removed. */
    /* With `removing`: the region was declared lost, and has no groups and no nodes any more. */
    bool lost;
};

/* The values are those of TopologyGroup.State. */
enum kl_shard_state { KL_SHARD_ACTIVE = 0, KL_SHARD_CREATING = 1, KL_SHARD_RETIRING = 2 };

/* A vault group. Only an active one can hold vaults. */
struct kl_shard {
    uint16_t id;
    uint8_t region; /* The position of its home region in `regions`. */
    enum kl_shard_state state;
    /* The only node and data directory that may bootstrap the group. The node is 0 for a group
     * that comes from the configuration. */
    uint64_t bootstrap_node;
    uint8_t bootstrap_uuid[KL_ID_LEN];
    uint64_t nodes_lost; /* kl_census.nodes_lost at the time when the group was recorded. */
};

enum kl_region_action {
    KL_REGION_NO_ACTION,
    KL_REGION_ADD,
    KL_REGION_UPDATE,
    KL_REGION_REMOVE,
    KL_REGION_EVACUATE,
};

struct kl_topology {
    uint64_t revision; /* The record's revision, or 0 if the value comes from the configuration. */
    struct kl_region regions[KL_REGIONS_MAX];
    size_t regions_n;
    struct kl_shard groups[KL_GROUPS_MAX]; /* In ascending order of their ids. */
    size_t groups_n;
    uint16_t next_group; /* The id of the next new group; KL_GROUPS_MAX if none is left. */
    /* The update or removal that the cluster is carrying out. An addition is complete at once, and
     * an evacuation is a flag of its region. */
    struct {
        enum kl_region_action action;
        char region[KL_LOCATION_MAX + 1];
        uint64_t started_ms;
        bool witnesses; /* The region that is being removed held witnesses. */
    } change;
};

/* A node's distance from a group's home region. The closest nodes are preferred as leaders. */
enum kl_topology_distance {
    KL_NODE_HOME = 0,
    KL_NODE_PAIR = 1, /* The paired region or, for the metadata group, any other region. */
    KL_NODE_WITNESS = 2,
};

/* Returns the region with this name, or NULL. */
const struct kl_region *kl_topology_region(const struct kl_topology *t, const char *name);
/* Returns a vault group in any state. Returns NULL for an unknown id and for group 0. */
const struct kl_shard *kl_topology_shard(const struct kl_topology *t, uint16_t group);
/* Returns true for the metadata group and for an active vault group. */
bool kl_topology_is_active(const struct kl_topology *t, uint16_t group);
/* Returns true if the stored topology has dropped the id, which will never be used again. */
bool kl_topology_is_retired(const struct kl_topology *t, uint16_t group);

/* Writes the ids of the groups in any state, in ascending order and starting with the metadata
 * group, and returns their number. */
size_t kl_topology_all_groups(const struct kl_topology *t, uint16_t out[KL_GROUPS_MAX]);
/* Does the same for the metadata group and the active groups only. Lists and backups use these. */
size_t kl_topology_active_groups(const struct kl_topology *t, uint16_t out[KL_GROUPS_MAX]);

/* Returns a group's home region, or NULL if the group does not exist. The home of the metadata
 * group is the first region that takes vaults or, if none does, the first that has a group. */
const struct kl_region *kl_topology_home_of(const struct kl_topology *t, uint16_t group);
/* Returns the pair of a vault group's home region. Returns NULL if it has none, and for group 0. */
const struct kl_region *kl_topology_mirror_of(const struct kl_topology *t, uint16_t group);
/* Writes the names of the regions that take new vaults, and returns their number. Such a region has
 * an active group and is not being evacuated or removed. The first is the default. */
size_t kl_topology_open_regions(const struct kl_topology *t, const char *out[KL_REGIONS_MAX]);
/* Returns the active group in which to place a vault, or 0 if the region takes no new vaults. */
uint16_t kl_topology_choose_group(const struct kl_topology *t, const char *region,
                                  const uint8_t vault_id[KL_ID_LEN]);

/* Returns true if a node with this region and role should be a member of the group. */
bool kl_topology_wants(const struct kl_topology *t, uint16_t group, const char *region,
                       bool witness);
/* Returns the distance from the group's home of a node with this region and role. */
enum kl_topology_distance kl_topology_distance_of(const struct kl_topology *t, uint16_t group,
                                                  const char *region, bool witness);

/* Returns the first region that was declared lost and is still in the topology, or NULL. */
const struct kl_region *kl_topology_lost_region(const struct kl_topology *t);

/* Returns true if a call to a group's leader has failed because it reached no leader. */
static inline bool kl_is_silence(enum kl_status status)
{
    return status == KL_UNAVAILABLE || status == KL_CLOSED || status == KL_TIMEOUT ||
           status == KL_NOT_LEADER;
}

enum { KL_SILENCE_LEN = 200 };
/* Writes to `out` that a group does not answer, and what an operator can do about it. */
void kl_topology_explain_silence(const struct kl_topology *t, uint16_t group,
                                 char out[KL_SILENCE_LEN]);

/* Returns "add", "update", "remove" or "evacuate", or "" for KL_REGION_NO_ACTION. */
const char *kl_region_action_name(enum kl_region_action action);
/* Returns the action with this name, or KL_REGION_NO_ACTION. */
enum kl_region_action kl_region_action_named(const char *name);

#endif
