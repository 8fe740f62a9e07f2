/* Derives the groups, their voters and the failover warnings from the configuration. */
#include "server/config/topology.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

static_assert(KL_REGIONS_MAX * KL_SHARDS_MAX + 1 <= KL_GROUPS_MAX,
              "every group must have an id below KL_GROUPS_MAX");

static bool has_vaults(const struct kl_config *c, const struct kl_config_region *r)
{
    for (size_t i = 0; i < c->nodes_n; i++) {
        if (!c->nodes[i].witness && strcmp(c->nodes[i].region, r->name) == 0) {
            return true;
        }
    }
    return false;
}

static const struct kl_config_region *first_home(const struct kl_config *c)
{
    for (size_t i = 0; i < c->regions_n; i++) {
        if (has_vaults(c, &c->regions[i])) {
            return &c->regions[i];
        }
    }
    return NULL;
}

const struct kl_config_region *kl_topology_home(const struct kl_config *c, uint16_t group)
{
    size_t i = (group - 1u) % KL_REGIONS_MAX;
    size_t shard = (group - 1u) / KL_REGIONS_MAX;

    if (group == 0) {
        return first_home(c);
    }
    return i < c->regions_n && shard < c->regions[i].shards && has_vaults(c, &c->regions[i])
               ? &c->regions[i]
               : NULL;
}

void kl_config_topology(const struct kl_config *c, struct kl_topology *out)
{
    memset(out, 0, sizeof *out);
    if (kl_config_joins(c)) {
        return; /* The file describes only this node. */
    }
    out->regions_n = c->regions_n;
    for (size_t i = 0; i < c->regions_n; i++) {
        struct kl_region *r = &out->regions[i];

        (void)snprintf(r->name, sizeof r->name, "%s", c->regions[i].name);
        (void)snprintf(r->geography, sizeof r->geography, "%s", c->regions[i].geography);
        (void)snprintf(r->pair, sizeof r->pair, "%s", c->regions[i].pair);
        r->shards = c->regions[i].shards;
    }
    out->next_group = 1;
    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        const size_t i = (id - 1u) % KL_REGIONS_MAX;
        const size_t shard = (id - 1u) / KL_REGIONS_MAX;

        if (i < c->regions_n && shard < c->regions[i].shards && has_vaults(c, &c->regions[i])) {
            out->groups[out->groups_n++] = (struct kl_shard){.id = id, .region = (uint8_t)i};
            out->next_group = (uint16_t)(id + 1);
        }
    }
}

bool kl_topology_votes(const struct kl_config *c, uint16_t group, const char *region, bool witness)
{
    const struct kl_config_region *home = kl_topology_home(c, group);

    return home != NULL && (group == 0 || witness || strcmp(region, home->name) == 0 ||
                            strcmp(region, home->pair) == 0);
}

/* ---- warnings ---- */

/* Returns the number of voters of the group, and sets *inside to how many are in `region`. */
static unsigned voters(const struct kl_config *c, uint16_t group, const char *region,
                       unsigned *inside)
{
    unsigned all = 0;

    *inside = 0;
    for (size_t i = 0; i < c->nodes_n; i++) {
        const struct kl_config_node *n = &c->nodes[i];

        if (kl_topology_votes(c, group, n->region, n->witness)) {
            all++;
            *inside += strcmp(n->region, region) == 0;
        }
    }
    return all;
}

/* Writes a warning about the effect that losing region i has on its vaults. Returns false if no
 * warning is needed. */
static bool without_home(const struct kl_config *c, size_t i, char *line, size_t len)
{
    const struct kl_config_region *r = &c->regions[i];
    unsigned inside = 0;
    unsigned all = voters(c, (uint16_t)(i + 1), r->name, &inside);

    if (!has_vaults(c, r)) {
        return false;
    }
    if (r->pair[0] == '\0') {
        (void)snprintf(line, len,
                       "region %s has no pair: its vaults are unavailable if the region fails, and "
                       "are lost if its disks are lost",
                       r->name);
        return true;
    }
    (void)snprintf(line, len,
                   "region %s holds %u of the %u voters of its vaults: if it fails, its pair %s "
                   "cannot take over automatically; add a witness in a third site",
                   r->name, inside, all, r->pair);
    return inside * 2 >= all;
}

void kl_topology_warn(const struct kl_config *c, void (*fn)(void *arg, const char *line), void *arg)
{
    char line[512];

    for (size_t i = 0; i < c->regions_n && c->regions_n > 1; i++) {
        unsigned inside = 0;
        unsigned all = voters(c, 0, c->regions[i].name, &inside);

        if (without_home(c, i, line, sizeof line)) {
            fn(arg, line);
        } else if (inside * 2 >= all) {
            (void)snprintf(line, sizeof line,
                           "region %s holds %u of the %u voters of the metadata group: while it is "
                           "down, no vault can be created or purged in any region",
                           c->regions[i].name, inside, all);
            fn(arg, line);
        }
    }
}
