/* Tests the feature level of running clusters. tests/compat covers clusters with older releases. */
#include "server/core/level.h"
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <string.h>

enum { NEWEST = KL_LEVEL_NEWEST, NODES = 3, SETTLE_MS = 60000, EXIT_CONFLICT = 4, STOP_MS = 30000 };

/* Returns the lowest feature level of the groups as a node sees them, or 0 if the node does not
 * answer. */
static uint32_t level_at(struct cluster *c, struct kluis_client *client, unsigned node)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(c, client, node);
    uint32_t level = s == NULL ? 0 : s->level;

    if (s != NULL) {
        kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    }
    return level;
}

/* Waits until the first `nodes` nodes show the level. */
static bool first_at(struct cluster *c, struct kluis_client *client, unsigned nodes, uint32_t level)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    unsigned n = 0;

    while (n < nodes && harness_now_us() < until) {
        if (level_at(c, client, n) == level) {
            n++;
        } else {
            harness_sleep_ms(50);
        }
    }
    return n == nodes;
}

static void check_cli(struct cluster *c, const char *const *words, int code, const char *text)
{
    char out[4096];

    CHECK_EQ(cluster_cli(c, words, out, sizeof out), code);
    if (strstr(out, text) == NULL) {
        print_error("no \"%s\" in: %s\n", text, out);
    }
    CHECK(strstr(out, text) != NULL);
}

/* Checks that the original columns of the status stay first, because scripts select columns by
 * position. */
static void check_columns(struct cluster *c)
{
    static const char *const status[] = {"cluster", "status", NULL};
    static const char *const heads[] = {
        "\nNODE NAME REGION STATE ADDRESS VERSION UPTIME_S CLOCK_AHEAD_MS ",
        "\nGROUP HOME MIRROR LEADER IN TERM COMMITTED APPLIED LEASE SINCE HOW GAP_MS ",
        "\nGROUP NODE NAME REGION ROLE MATCHED BEHIND BEHIND_S ",
    };
    static const char *const tsv[] = {"cluster", "status", "--output", "tsv", NULL};
    char out[8192];
    char *to = out;

    CHECK_EQ(cluster_cli(c, status, out, sizeof out), 0);
    for (const char *from = out; *from != 0; from++) { /* runs of spaces become one */
        if (from[0] != ' ' || from[1] != ' ') {
            *to++ = *from;
        }
    }
    *to = 0;
    for (size_t i = 0; i < sizeof heads / sizeof heads[0]; i++) {
        CHECK(strstr(out, heads[i]) != NULL);
    }
    CHECK_EQ(cluster_cli(c, tsv, out, sizeof out), 0);
    to = out;
    for (int i = 0; i < 5; i++) {
        to = strchr(to, '\t');
        CHECK(to != NULL);
        to++;
    }
    CHECK_EQ(strncmp(to, "false\t", 6), 0); /* PurgesHeld */
}

/* A new cluster reaches the newest feature level only when all its nodes are up, and names the
 * missing node until then. The level survives a restart. */
TEST(level, new_cluster)
{
    static const char *const upgrade[] = {"cluster", "upgrade", NULL};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = NODES, .only_files = true});
    struct kluis_client *client = cluster_client(c);

    cluster_start(c, 0);
    cluster_start(c, 1);
    cluster_make_vault(client, "early");
    CHECK(first_at(c, client, 2, KL_LEVEL_FLOOR));
    check_cli(c, upgrade, EXIT_CONFLICT, "not connected: n3");
    cluster_start(c, 2);
    CHECK(first_at(c, client, NODES, NEWEST));
    check_cli(c, upgrade, 0, "already");
    check_columns(c);
    for (unsigned i = 0; i < NODES; i++) {
        cluster_signal(c, i, SIGTERM);
        CHECK_EQ(cluster_wait(c, i, STOP_MS), 0);
    }
    for (unsigned i = 0; i < NODES; i++) {
        cluster_start(c, i);
    }
    CHECK(first_at(c, client, NODES, NEWEST));
    CHECK(cluster_digests_agree(c, client, 0, SETTLE_MS));
    CHECK(cluster_digests_agree(c, client, 1, SETTLE_MS));
    kluis_close(client);
    cluster_free(c);
}

/* A majority raises a cluster to the floor, and the client retries until then. Once the cluster
 * exists, only the command raises it further. */
TEST(level, existing_cluster_stays_at_the_floor)
{
    static const char *const upgrade[] = {"cluster", "upgrade", NULL};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = NODES, .only_files = true});
    struct kluis_client *client = cluster_client(c);
    enum { ROUNDS_MS = 1000 }; /* ten rounds of the reconciler */

    cluster_start(c, 0);
    cluster_start(c, 1);
    cluster_make_vault(client, "early");
    for (unsigned i = 0; i < 2; i++) {
        cluster_signal(c, i, SIGTERM);
        CHECK_EQ(cluster_wait(c, i, STOP_MS), 0);
    }
    for (unsigned i = 0; i < NODES; i++) {
        cluster_start(c, i);
    }
    cluster_make_vault(client, "later");
    CHECK(first_at(c, client, NODES, KL_LEVEL_FLOOR));
    harness_sleep_ms(ROUNDS_MS);
    CHECK(first_at(c, client, NODES, KL_LEVEL_FLOOR));
    check_cli(c, upgrade, 0, "raised from level 19");
    CHECK(first_at(c, client, NODES, NEWEST));
    kluis_close(client);
    cluster_free(c);
}
