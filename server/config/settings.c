/* Computes and compares digests of the cluster-wide settings. */
#include "server/config/settings.h"

#include "common/hash.h"
#include "server/config/topology.h"

#include <stdio.h>
#include <string.h>

static uint32_t add_text(uint32_t digest, const char *text)
{
    return kl_hash(digest, text, strlen(text) + 1);
}

static uint32_t add_number(uint32_t digest, uint64_t number)
{
    uint8_t bytes[8];

    kl_put_be64(bytes, number);
    return kl_hash(digest, bytes, sizeof bytes);
}

void kl_settings_digest(const struct kl_config *c, uint32_t out[KL_SETTINGS_N])
{
    uint32_t d[KL_SETTINGS_N];

    for (size_t i = 0; i < KL_SETTINGS_N; i++) {
        d[i] = KL_HASH_START;
    }
    d[KL_SETTING_GEOGRAPHY] = add_text(d[KL_SETTING_GEOGRAPHY], c->geography);
    d[KL_SETTING_SUBSCRIPTION] = add_text(d[KL_SETTING_SUBSCRIPTION], c->subscription);
    d[KL_SETTING_DAY_MS] = add_number(d[KL_SETTING_DAY_MS], c->day_ms);
    d[KL_SETTING_DOMAIN] = add_text(d[KL_SETTING_DOMAIN], c->hosts.domain);
    for (size_t i = 0; i < KL_FRONTS_N; i++) {
        d[KL_SETTING_ALIASES] = add_text(d[KL_SETTING_ALIASES], c->hosts.aliases[i]);
    }
    d[KL_SETTING_ADFS_CHALLENGE] = add_number(d[KL_SETTING_ADFS_CHALLENGE], c->adfs_challenge);
    for (size_t i = 0; i < c->regions_n; i++) {
        const struct kl_config_region *r = &c->regions[i];

        d[KL_SETTING_REGIONS] = add_text(d[KL_SETTING_REGIONS], r->name);
        d[KL_SETTING_PAIRS] = add_text(d[KL_SETTING_PAIRS], r->pair);
        d[KL_SETTING_REGION_GEOGRAPHIES] = add_text(d[KL_SETTING_REGION_GEOGRAPHIES], r->geography);
        d[KL_SETTING_SHARDS] = add_number(d[KL_SETTING_SHARDS], r->shards);
    }
    for (size_t i = 0; i < KL_SETTINGS_N; i++) {
        out[i] = d[i] == 0 ? 1 : d[i];
    }
}

bool kl_settings_of_regions(enum kl_setting setting)
{
    return setting == KL_SETTING_REGIONS || setting == KL_SETTING_PAIRS ||
           setting == KL_SETTING_REGION_GEOGRAPHIES || setting == KL_SETTING_SHARDS;
}

static bool differ(uint32_t a, uint32_t b)
{
    return a != b && a != 0 && b != 0;
}

enum kl_setting kl_settings_differ(const uint32_t *a, size_t a_n, const uint32_t *b, size_t b_n)
{
    /* Compare the region list first: if it differs, the per-region settings differ as a
     * consequence. */
    if (KL_SETTING_REGIONS < a_n && KL_SETTING_REGIONS < b_n &&
        differ(a[KL_SETTING_REGIONS], b[KL_SETTING_REGIONS])) {
        return KL_SETTING_REGIONS;
    }
    for (size_t i = 0; i < KL_SETTINGS_N && i < a_n && i < b_n; i++) {
        if (differ(a[i], b[i])) {
            return (enum kl_setting)i;
        }
    }
    return KL_SETTINGS_N;
}

const char *kl_settings_name(enum kl_setting setting)
{
    static const char *const names[KL_SETTINGS_N] = {
        [KL_SETTING_GEOGRAPHY] = "geography in [cluster]",
        [KL_SETTING_SUBSCRIPTION] = "subscription in [cluster]",
        [KL_SETTING_DAY_MS] = "day_ms in [cluster]",
        [KL_SETTING_REGIONS] = "the regions or their order",
        [KL_SETTING_PAIRS] = "pair in a [region]",
        [KL_SETTING_REGION_GEOGRAPHIES] = "geography in a [region]",
        [KL_SETTING_SHARDS] = "shards in a [region]",
        [KL_SETTING_DOMAIN] = "domain in [cluster]",
        [KL_SETTING_ALIASES] = "vault_aliases, management_aliases, login_aliases or graph_aliases",
        [KL_SETTING_ADFS_CHALLENGE] = "adfs_challenge in [cluster]",
    };

    return setting < KL_SETTINGS_N ? names[setting] : "nothing";
}

/* Counts a region's groups for which `there` is set, from its first shard up to the first gap. */
static unsigned count(const bool there[KL_GROUPS_MAX], size_t region)
{
    unsigned n = 0;

    while (n < KL_SHARDS_MAX && there[n * KL_REGIONS_MAX + region + 1]) {
        n++;
    }
    return n;
}

enum kl_status kl_settings_check_groups(const struct kl_config *c,
                                        const struct kl_settings_groups *groups, char *err,
                                        size_t err_len)
{
    const struct kl_config_node *self = kl_config_self(c);

    for (size_t i = 0; i < c->regions_n; i++) {
        const struct kl_config_region *r = &c->regions[i];
        unsigned noted = count(groups->noted, i);
        unsigned with_log = count(groups->has_log, i);

        if (noted == 0 || !kl_topology_votes(c, (uint16_t)(i + 1), self->region, self->witness)) {
            continue; /* This node does not hold the region's groups, or has never opened them. */
        }
        if (r->shards > noted || r->shards < with_log) {
            (void)snprintf(err, err_len,
                           "region %s: shards = %u, but the cluster was made with %u; the file "
                           "cannot change the number of shards: put shards = %u back, then run "
                           "kluis region update",
                           r->name, r->shards, r->shards > noted ? noted : with_log,
                           r->shards > noted ? noted : with_log);
            return KL_INVALID_ARGUMENT;
        }
    }
    return KL_OK;
}
