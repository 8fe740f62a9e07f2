/* Answers questions about a topology: which groups exist, where they are, and who votes in them. */
#include "server/topology/topology.h"

#include <stdio.h>
#include <string.h>

static const char *const action_names[] = {
    [KL_REGION_NO_ACTION] = "",    [KL_REGION_ADD] = "add",           [KL_REGION_UPDATE] = "update",
    [KL_REGION_REMOVE] = "remove", [KL_REGION_EVACUATE] = "evacuate",
};

const char *kl_region_action_name(enum kl_region_action action)
{
    return action_names[action];
}

enum kl_region_action kl_region_action_named(const char *name)
{
    for (size_t i = 0; i < sizeof action_names / sizeof action_names[0]; i++) {
        if (strcmp(action_names[i], name) == 0) {
            return (enum kl_region_action)i;
        }
    }
    return KL_REGION_NO_ACTION;
}

const struct kl_region *kl_topology_region(const struct kl_topology *t, const char *name)
{
    for (size_t i = 0; i < t->regions_n; i++) {
        if (strcmp(t->regions[i].name, name) == 0) {
            return &t->regions[i];
        }
    }
    return NULL;
}

const struct kl_shard *kl_topology_shard(const struct kl_topology *t, uint16_t group)
{
    for (size_t i = 0; i < t->groups_n; i++) {
        if (t->groups[i].id == group) {
            return &t->groups[i];
        }
    }
    return NULL;
}

bool kl_topology_is_active(const struct kl_topology *t, uint16_t group)
{
    const struct kl_shard *shard = kl_topology_shard(t, group);

    return group == 0 || (shard != NULL && shard->state == KL_SHARD_ACTIVE);
}

bool kl_topology_is_retired(const struct kl_topology *t, uint16_t group)
{
    return t->revision != 0 && group != 0 && group < t->next_group &&
           kl_topology_shard(t, group) == NULL;
}

static size_t list_groups(const struct kl_topology *t, bool all, uint16_t out[KL_GROUPS_MAX])
{
    size_t n = 0;

    out[n++] = 0;
    for (size_t i = 0; i < t->groups_n; i++) {
        if (all || t->groups[i].state == KL_SHARD_ACTIVE) {
            out[n++] = t->groups[i].id;
        }
    }
    return n;
}

size_t kl_topology_all_groups(const struct kl_topology *t, uint16_t out[KL_GROUPS_MAX])
{
    return list_groups(t, true, out);
}

size_t kl_topology_active_groups(const struct kl_topology *t, uint16_t out[KL_GROUPS_MAX])
{
    return list_groups(t, false, out);
}

/* Writes the ids of a region's active groups in ascending order, and returns their number. */
static size_t active_in(const struct kl_topology *t, const struct kl_region *r,
                        uint16_t out[KL_GROUPS_MAX])
{
    size_t n = 0;

    for (size_t i = 0; i < t->groups_n; i++) {
        if (&t->regions[t->groups[i].region] == r && t->groups[i].state == KL_SHARD_ACTIVE) {
            out[n++] = t->groups[i].id;
        }
    }
    return n;
}

static bool is_open(const struct kl_topology *t, const struct kl_region *r)
{
    uint16_t ids[KL_GROUPS_MAX];

    return !r->evacuating && !r->removing && active_in(t, r, ids) != 0;
}

const struct kl_region *kl_topology_home_of(const struct kl_topology *t, uint16_t group)
{
    const struct kl_shard *shard = kl_topology_shard(t, group);

    if (group != 0) {
        return shard == NULL ? NULL : &t->regions[shard->region];
    }
    for (size_t i = 0; i < t->regions_n; i++) {
        if (is_open(t, &t->regions[i])) {
            return &t->regions[i];
        }
    }
    return t->groups_n == 0 ? NULL : &t->regions[t->groups[0].region];
}

const struct kl_region *kl_topology_mirror_of(const struct kl_topology *t, uint16_t group)
{
    const struct kl_region *home = group == 0 ? NULL : kl_topology_home_of(t, group);

    return home == NULL ? NULL : kl_topology_region(t, home->pair);
}

size_t kl_topology_open_regions(const struct kl_topology *t, const char *out[KL_REGIONS_MAX])
{
    size_t n = 0;

    for (size_t i = 0; i < t->regions_n; i++) {
        if (is_open(t, &t->regions[i])) {
            out[n++] = t->regions[i].name;
        }
    }
    return n;
}

uint16_t kl_topology_choose_group(const struct kl_topology *t, const char *region,
                                  const uint8_t vault_id[KL_ID_LEN])
{
    const struct kl_region *r = kl_topology_region(t, region);
    const size_t drawn = (size_t)vault_id[0] << 8 | vault_id[1];
    uint16_t ids[KL_GROUPS_MAX];
    const size_t n = r == NULL || r->evacuating || r->removing ? 0 : active_in(t, r, ids);

    return n == 0 ? 0 : ids[drawn % n];
}

bool kl_topology_wants(const struct kl_topology *t, uint16_t group, const char *region,
                       bool witness)
{
    const struct kl_region *home = group == 0 ? NULL : kl_topology_home_of(t, group);

    return group == 0 ||
           (home != NULL && (witness || strcmp(region, home->name) == 0 ||
                             (home->pair[0] != 0 && strcmp(region, home->pair) == 0)));
}

enum kl_topology_distance kl_topology_distance_of(const struct kl_topology *t, uint16_t group,
                                                  const char *region, bool witness)
{
    const struct kl_region *home = kl_topology_home_of(t, group);

    if (witness) {
        return KL_NODE_WITNESS;
    }
    return home != NULL && strcmp(region, home->name) == 0 ? KL_NODE_HOME : KL_NODE_PAIR;
}

const struct kl_region *kl_topology_lost_region(const struct kl_topology *t)
{
    for (size_t i = 0; i < t->regions_n; i++) {
        if (t->regions[i].lost) {
            return &t->regions[i];
        }
    }
    return NULL;
}

void kl_topology_explain_silence(const struct kl_topology *t, uint16_t group,
                                 char out[KL_SILENCE_LEN])
{
    const struct kl_region *home = group == 0 || t == NULL ? NULL : kl_topology_home_of(t, group);

    if (home == NULL) {
        (void)snprintf(out, KL_SILENCE_LEN, "group %u does not answer; run kluis cluster status",
                       (unsigned)group);
    } else {
        (void)snprintf(out, KL_SILENCE_LEN,
                       "group %u of region %s does not answer; start its nodes or, if they are "
                       "permanently lost, see %s",
                       (unsigned)group, home->name,
                       home->pair[0] != 0 ? "kluisd recover" : "kluis region remove --lost");
    }
}
