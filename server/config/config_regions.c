/* Checks the rules between the regions and the nodes of a configuration. */
#include "server/config/config_parse.h"

#include <stdio.h>
#include <string.h>

static struct kl_config_region *find(struct kl_config *c, const char *name)
{
    for (size_t i = 0; i < c->regions_n; i++) {
        if (strcmp(c->regions[i].name, name) == 0) {
            return &c->regions[i];
        }
    }
    return NULL;
}

/* Counts the region's witnesses or, if `witness` is false, its other nodes. */
static unsigned count(const struct kl_config *c, const char *region, bool witness)
{
    unsigned n = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        n += c->nodes[i].witness == witness && strcmp(c->nodes[i].region, region) == 0;
    }
    return n;
}

static enum kl_status bad_region(struct kl_config_parser *p, const struct kl_config_region *r,
                                 const char *key, const char *why)
{
    p->line = r->line;
    return kl_config_bad(p, key, "region %s: %s", r->name, why);
}

/* Checks each node's region. If the file has no [region] sections, creates an unpaired region for
 * each region name that the nodes use. */
static enum kl_status name_regions(struct kl_config_parser *p)
{
    struct kl_config *c = p->config;
    bool sections = c->regions_n != 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        const struct kl_config_node *n = &c->nodes[i];

        if (find(c, n->region) != NULL) {
            continue;
        }
        p->line = n->line;
        if (sections && !kl_config_joins(c)) {
            return kl_config_bad(p, "region", "there is no [region %s] section for node %s",
                                 n->region, n->name);
        }
        if (c->regions_n == KL_REGIONS_MAX) {
            return kl_config_bad(p, "region", "at most %d regions are allowed", KL_REGIONS_MAX);
        }
        c->regions[c->regions_n] = (struct kl_config_region){.shards = 1};
        memcpy(c->regions[c->regions_n].name, n->region, sizeof n->region);
        c->regions_n++;
    }
    for (size_t i = 0; i < c->regions_n; i++) {
        struct kl_config_region *r = &c->regions[i];

        if (r->geography[0] == '\0' && !kl_config_joins(c)) {
            memcpy(r->geography, c->geography, sizeof r->geography);
        }
    }
    return KL_OK;
}

static enum kl_status check_pair(struct kl_config_parser *p, const struct kl_config_region *r)
{
    const struct kl_config_region *pair = find(p->config, r->pair);
    char why[320];

    if (pair == NULL) {
        (void)snprintf(why, sizeof why, "there is no [region %s] section for its pair", r->pair);
    } else if (pair == r) {
        (void)snprintf(why, sizeof why, "a region cannot be its own pair");
    } else if (strcmp(pair->pair, r->name) != 0) {
        (void)snprintf(why, sizeof why, "pairing must be mutual: [region %s] must have pair = %s",
                       pair->name, r->name);
    } else if (strcmp(pair->geography, r->geography) != 0) {
        (void)snprintf(
            why, sizeof why,
            "paired regions must be in one geography, but %s is in %s and this region in %s",
            pair->name, pair->geography, r->geography);
    } else {
        return KL_OK;
    }
    return bad_region(p, r, "pair", why);
}

static enum kl_status check_region(struct kl_config_parser *p, const struct kl_config_region *r)
{
    unsigned witnesses = count(p->config, r->name, true);
    unsigned others = count(p->config, r->name, false);

    if (witnesses + others == 0 && !kl_config_joins(p->config)) {
        return bad_region(p, r, "region", "no [node NAME] section names this region");
    }
    if (witnesses != 0 && others != 0) {
        return bad_region(p, r, "witness",
                          "a witness needs a region of its own, or it would fail together with the "
                          "nodes that it arbitrates for; move it or the other nodes");
    }
    if (r->pair[0] == '\0' || kl_config_joins(p->config)) {
        return KL_OK;
    }
    return witnesses != 0
               ? bad_region(p, r, "pair",
                            "a region of witnesses holds no vaults and cannot have a pair")
               : check_pair(p, r);
}

enum kl_status kl_config_check_regions(struct kl_config_parser *p)
{
    const struct kl_config *c = p->config;
    enum kl_status st = name_regions(p);
    bool homes = false;

    for (size_t i = 0; st == KL_OK && i < c->regions_n; i++) {
        st = check_region(p, &c->regions[i]);
        homes = homes || count(c, c->regions[i].name, false) != 0;
    }
    if (st == KL_OK && !homes && !kl_config_joins(c)) {
        return kl_config_bad(p, "witness",
                             "all nodes are witnesses, so no node could serve a vault");
    }
    return st;
}
