/* Tests the output of kluis cluster status and kluis health for a cluster of real nodes. */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include "server/crypto/x509/ca.h"

#include <signal.h>
#include <string.h>
#include <unistd.h>

enum { OUT_LEN = 32768, WAIT_MS = 60000 };

/* Waits until the health summary of `kluis cluster status` equals `want`. */
static void check_health(struct cluster *c, const char *want)
{
    const char *const words[] = {"cluster", "status", "--query", "health", "-o", "tsv", NULL};
    uint64_t until = harness_now_us() + WAIT_MS * 1000ull;
    char out[OUT_LEN];

    do {
        CHECK_EQ(cluster_cli(c, words, out, sizeof out), 0);
        out[strcspn(out, "\n")] = '\0';
    } while (strcmp(out, want) != 0 && harness_now_us() < until);
    CHECK_STR(out, want);
}

/* The status starts with the health summary, which changes as nodes fail and return. */
TEST(health, nodes_fail_and_come_back)
{
    static const char well[] = "all is well\n\nCluster ";
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    char out[OUT_LEN];

    check_health(c, "all is well");
    CHECK_EQ(cluster_cli(c, (const char *[]){"cluster", "status", NULL}, out, sizeof out), 0);
    CHECK(strncmp(out, well, sizeof well - 1) == 0);
    cluster_kill(c, 2);
    check_health(c, "n3 is down; writes go on");
    cluster_kill(c, 1);
    check_health(c, "no majority in west: writes stopped; n2 and n3 are down");
    cluster_start(c, 1);
    check_health(c, "n3 is down; writes go on");
    cluster_start(c, 2);
    check_health(c, "all is well");
    cluster_free(c);
}

/* A node that runs with a new disk and has not been readmitted is reported differently from a node
 * that is down. */
TEST(health, node_with_a_new_disk)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);

    check_health(c, "all is well");
    cluster_kill(c, 2);
    cluster_wipe(c, 2);
    cluster_start(c, 2);
    check_health(c, "n3 waits to be let in; writes go on");
    CHECK_EQ(cluster_replace(c, client, 2, WAIT_MS), KLUIS_OK);
    check_health(c, "all is well");
    kluis_close(client);
    cluster_free(c);
}

/* The node lost its disk before the metadata group recorded the first one, which must still be
 * recorded. */
TEST(health, new_disk_in_a_new_cluster)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);

    CHECK(cluster_log_wait(c, 0, "peer connected node=3", WAIT_MS));
    CHECK(cluster_log_wait(c, 1, "peer connected node=3", WAIT_MS));
    cluster_kill(c, 2);
    cluster_wipe(c, 2);
    cluster_start(c, 2);
    CHECK_EQ(cluster_replace(c, client, 2, WAIT_MS), KLUIS_OK);
    check_health(c, "all is well");
    kluis_close(client);
    cluster_free(c);
}

static void certificate_end(struct cluster *c, char out[OUT_LEN])
{
    CHECK_EQ(cluster_cli(c,
                         (const char *[]){"cluster", "status", "--query",
                                          "nodes[2].certificateEnds", "-o", "tsv", NULL},
                         out, OUT_LEN),
             0);
}

/* A renewed certificate is reported by the node that holds it, because the others have had no new
 * handshake with it. */
TEST(health, certificate_renewed)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    char before[OUT_LEN];
    char after[OUT_LEN];
    char err[1024] = "";

    check_health(c, "all is well");
    certificate_end(c, before);
    CHECK_OK(
        kl_ca_issue(cluster_dir(c), "n3", "test", 3, "127.0.0.1,localhost", 20, err, sizeof err));
    cluster_signal(c, 2, SIGHUP);
    CHECK(cluster_log_wait(c, 2, "configuration reloaded", WAIT_MS));
    certificate_end(c, after);
    CHECK(strncmp(before, "20", 2) == 0 && strncmp(after, "20", 2) == 0);
    CHECK(strcmp(after, before) < 0);
    check_health(c, "the certificate ends soon of n3");
    cluster_free(c);
}
