/*
 * Tests the digests of cluster-wide settings, and the check of `shards` against a data directory.
 */
#include "tests/lib/test.h"

#include "server/config/settings.h"

static struct kl_config config; /* static because it is large */

/* Loads a cluster with the paired regions west (two groups) and east (one) and a witness in region
 * hill. This node is n1 in west. */
static void paired(void)
{
    static const char text[] =
        "[cluster]\nname = c\ngeography = g\nsubscription = 00000000-0000-0000-0000-000000000001\n"
        "[this]\nnode = n1\ndata_dir = d\nca_file = a\ncert_file = b\nkey_file = c\nseal_file = s\n"
        "[region west]\npair = east\nshards = 2\n[region east]\npair = west\n[region hill]\n"
        "[node n1]\nid = 1\nregion = west\nclient_address = h:1\npeer_address = h:2\n"
        "[node n2]\nid = 2\nregion = east\nclient_address = h:3\npeer_address = h:4\n"
        "[node n3]\nid = 3\nregion = hill\nwitness = yes\nclient_address = h:5\npeer_address = "
        "h:6\n"
        "[principal p]\n"
        "token_sha256 = 00000000000000000000000000000000000000000000000000000000000000aa\n"
        "rights = *\n";
    char err[512] = "";

    if (kl_config_parse("f", text, &config, err, sizeof err) != KL_OK) {
        fail_msg("%s", err);
    }
}

/* A differing cluster-wide setting is identified, and per-node settings are ignored. */
TEST(settings, differences)
{
    uint32_t ours[KL_SETTINGS_N];
    uint32_t theirs[KL_SETTINGS_N];

    paired();
    kl_settings_digest(&config, ours);
    config.regions[0].shards = 3;
    kl_settings_digest(&config, theirs);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, theirs, KL_SETTINGS_N), KL_SETTING_SHARDS);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, theirs, KL_SETTING_SHARDS), KL_SETTINGS_N);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, NULL, 0),
             KL_SETTINGS_N); /* an older release */

    paired();
    config.regions[0] = config.regions[1];
    kl_settings_digest(&config, theirs);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, theirs, KL_SETTINGS_N), KL_SETTING_REGIONS);

    paired();
    config.subscription[35] = '2';
    kl_settings_digest(&config, theirs);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, theirs, KL_SETTINGS_N),
             KL_SETTING_SUBSCRIPTION);

    paired();
    kl_host_names_add_microsoft(&config.hosts);
    kl_settings_digest(&config, theirs);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, theirs, KL_SETTINGS_N), KL_SETTING_ALIASES);

    paired();
    config.workers = 9;
    config.election_timeout_ms = 1000;
    kl_settings_digest(&config, theirs);
    CHECK_EQ(kl_settings_differ(ours, KL_SETTINGS_N, theirs, KL_SETTINGS_N), KL_SETTINGS_N);
    for (unsigned i = 0; i < KL_SETTINGS_N; i++) {
        CHECK(ours[i] != 0 && kl_settings_name((enum kl_setting)i)[0] != '\0');
    }
}

static enum kl_status check(unsigned west_shards, const struct kl_settings_groups *groups,
                            const char *words)
{
    char err[512] = "";
    enum kl_status st;

    paired();
    config.regions[0].shards = west_shards;
    st = kl_settings_check_groups(&config, groups, err, sizeof err);
    CHECK(strstr(err, words) != NULL);
    return st;
}

/* A region's number of groups cannot change after the cluster has been created. */
TEST(settings, shards_stay)
{
    enum { WEST = 1, EAST = 2, WEST_2 = KL_REGIONS_MAX + 1, WEST_3 = 2 * KL_REGIONS_MAX + 1 };
    struct kl_settings_groups g = {.noted = {[0] = false}};

    CHECK_OK(check(2, &g, "")); /* a new data directory accepts any value */
    g.noted[0] = g.noted[WEST] = g.noted[EAST] = g.noted[WEST_2] = true;
    g.has_log[0] = g.has_log[WEST] = g.has_log[EAST] = g.has_log[WEST_2] = true;
    CHECK_OK(check(2, &g, ""));
    CHECK_STATUS(check(3, &g, "region west: shards = 3, but the cluster was made with 2"),
                 KL_INVALID_ARGUMENT);
    CHECK_STATUS(check(1, &g, "put shards = 2 back"), KL_INVALID_ARGUMENT);

    /* A release without this check accepted a higher value, but the extra group has no log, so the
     * original value is accepted again. */
    g.noted[WEST_3] = true;
    CHECK_OK(check(2, &g, ""));

    /* No value is enforced for a region whose groups this node has never held. */
    g = (struct kl_settings_groups){.noted = {[0] = true, [EAST] = true}};
    CHECK_OK(check(3, &g, ""));
}
