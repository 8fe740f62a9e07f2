/* Tests the configuration of a node that joins, and the settings that it takes from a member. */
#include "tests/lib/test.h"

#include "server/config/settings.h"
#include "server/config/topology.h"

#include <stdio.h>

#define FILES "data_dir = /d\nca_file = /ca\ncert_file = /crt\nkey_file = /key\nseal_file = off\n"
#define NODE  "[node n4]\nid = 4\nregion = east\nclient_address = h:1\npeer_address = h:2\n"
#define PRINCIPAL                                                                                  \
    "[principal ops]\nrights = *\ntoken_sha256 = "                                                 \
    "00000000000000000000000000000000000000000000000000000000000000aa\n"
#define SHARED "geography = g\nsubscription = 0a000000-0000-4000-8000-000000000001\n"

static struct kl_config config;
static char err[1024];

/* Parses a file with further lines in [cluster], [this] and [node]. */
static enum kl_status parse(const char *cluster, const char *own, const char *node)
{
    char text[4096];

    (void)snprintf(text, sizeof text,
                   "[cluster]\nname = c\n%s[this]\nnode = n4\n%s" FILES NODE "%s" PRINCIPAL,
                   cluster, own, node);
    return kl_config_parse("f", text, &config, err, sizeof err);
}

static void check_refused(enum kl_status st, const char *text)
{
    CHECK_EQ(st, KL_INVALID_ARGUMENT);
    if (strstr(err, text) == NULL) {
        fail_msg("no '%s' in: %s", text, err);
    }
}

TEST(join, needs_only_its_own_settings)
{
    static struct kl_topology t;

    CHECK_EQ(parse("", "join = a:1 , [::1]:2,b.example:3\n", "witness = yes\n"), KL_OK);
    CHECK_STR(config.join[0], "a:1");
    CHECK_STR(config.join[1], "[::1]:2");
    CHECK_STR(config.join[2], "b.example:3");
    CHECK_STR(config.join[3], "");
    CHECK_EQ(parse("", "join = a:1\n", "[region east]\npair = west\n"), KL_OK);
    /* Group ids derived from this file would belong to another region. */
    kl_config_topology(&config, &t);
    CHECK_EQ(t.groups_n, 0);
    check_refused(parse("", "", ""), "f:1: geography: this required key is missing in [cluster]");
}

TEST(join, bad_addresses)
{
    char line[256];

    check_refused(parse("", "join = a\n", ""), "f:5: join: \"a\" is not allowed");
    check_refused(parse("", "join = a:1,\n", ""), "several separated by commas");
    check_refused(parse("", "join = a:1,a:2,a:3,a:4,a:5,a:6,a:7,a:8,a:9\n", ""), "at most 8");
    (void)snprintf(line, sizeof line, "join = %0126d:1\n", 0);
    check_refused(parse("", line, ""), "longer than 127 bytes");
}

TEST(join, takes_what_the_file_omits)
{
    uint32_t members[KL_SETTINGS_N];
    uint32_t own[KL_SETTINGS_N];
    char shared[KL_CONFIG_SHARED_LEN];
    char taken[KL_CONFIG_SHARED_LEN];

    CHECK_EQ(parse(SHARED "domain = kv.test\ntest_cluster = yes\nday_ms = 500\nrsa1_5 = yes\n"
                          "shred_within = 20s\n",
                   "", ""),
             KL_OK);
    kl_config_shared(&config, false, shared);
    kl_settings_digest(&config, members);
    CHECK_EQ(parse("rsa1_5 = no\n", "join = a:1\nlisten_https = h:3\n", ""), KL_OK);
    CHECK_EQ(kl_config_inherit(&config, "f", shared, err, sizeof err), KL_OK);
    CHECK_EQ(config.shred_within_ms, 20000);
    CHECK(config.test_cluster && !config.rsa1_5);
    kl_settings_digest(&config, own);
    own[KL_SETTING_REGION_GEOGRAPHIES] = 0; /* A node that knows the topology sends 0. */
    CHECK_EQ(kl_settings_differ(own, KL_SETTINGS_N, members, KL_SETTINGS_N), KL_SETTINGS_N);
    kl_config_shared(&config, true, taken);
    CHECK(strstr(taken, "domain = kv.test\n") != NULL && strstr(taken, "rsa1_5") == NULL);
}

TEST(join, takes_aliases)
{
    char shared[KL_CONFIG_SHARED_LEN];

    CHECK_EQ(parse(SHARED "domain = kv.test\nadfs_challenge = yes\n"
                          "login_aliases = Login.A.example ,\tb.example\n",
                   "", ""),
             KL_OK);
    kl_config_shared(&config, false, shared);
    CHECK_EQ(parse("graph_aliases = c.example\n", "join = a:1\n", ""), KL_OK);
    CHECK_EQ(kl_config_inherit(&config, "f", shared, err, sizeof err), KL_OK);
    CHECK_STR(config.hosts.aliases[KL_FRONT_LOGIN], "login.a.example,b.example");
    CHECK(config.adfs_challenge);
    CHECK_EQ(parse("graph_aliases = b.example\n", "join = a:1\n", ""), KL_OK);
    check_refused(kl_config_inherit(&config, "f", shared, err, sizeof err), "only one API");
    CHECK_EQ(parse("login_aliases = off\n", "join = a:1\n", ""), KL_OK);
    CHECK_EQ(kl_config_inherit(&config, "f", shared, err, sizeof err), KL_OK);
    CHECK_STR(config.hosts.aliases[KL_FRONT_LOGIN], "");
}

TEST(join, bad_aliases)
{
    static const char *const cases[][2] = {
        {"login_aliases = a.example\n", "f:5: login_aliases: this key needs domain"},
        {"domain = d\nvault_aliases = *.vault.azure.net\n", "or a wildcard"},
        {"domain = d\nlogin_aliases = https://a.example\n", "without https://"},
        {"domain = d\nlogin_aliases = a.example:443\n", "a port"},
        {"domain = d\nlogin_aliases = a.example b.example\n", "separated by commas"},
        {"domain = d\nlogin_aliases = a.example,\n", "separated by commas"},
        {"domain = d\ngraph_aliases = login.d\n",
         "f:6: graph_aliases: a host name can serve only one API"},
        {"domain = a.b\nvault_aliases = a.b\n",
         "would have *.a.b and the management API has management.a.b"},
        {"domain = d\nvault_aliases = none\n", "must be off, or DNS names"},
        {"domain = d\nvault_aliases = 10.0.0.1\n", "must be off, or DNS names"},
    };
    char lines[512];

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        (void)snprintf(lines, sizeof lines, SHARED "%s", cases[i][0]);
        check_refused(parse(lines, "", ""), cases[i][1]);
    }
    (void)snprintf(lines, sizeof lines, SHARED "domain = d\nlogin_aliases = %0201d\n", 0);
    check_refused(parse(lines, "", ""), "longer than 200 bytes");
}

TEST(join, checks_what_it_takes)
{
    static const struct {
        const char *shared, *says;
    } cases[] = {
        {"geography = g\n", "subscription: this required key is missing"},
        {SHARED "election_timeout_ms = 1", "election_timeout_ms: \"1\" is not allowed"},
        {SHARED, "listen_https: this key needs domain"},
        {SHARED "domain = d\nday_ms = 5\n", "test_cluster"},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        CHECK_EQ(parse("", "join = a:1\nlisten_https = h:3\n", ""), KL_OK);
        check_refused(kl_config_inherit(&config, "f", cases[i].shared, err, sizeof err),
                      cases[i].says);
    }
    /* A member cannot set the node's own keys, and a later release may send more. */
    CHECK_EQ(parse("", "join = a:1\n", ""), KL_OK);
    CHECK_EQ(kl_config_inherit(&config, "f", SHARED "name = x\nbackup_command = /x\nlater = 1\n",
                               err, sizeof err),
             KL_OK);
    CHECK_STR(config.cluster, "c");
    CHECK_STR(config.backup_command, "");
}
