/* Problems of real nodes as status, probes, metrics, the portal and kluisd --check report them. */
#include "tests/cluster/harness.h"
#include "tests/lib/test.h"

/* A healthy cluster reports no problems. */
TEST(problems, none)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char out[4096];

    CHECK_EQ(cluster_cli(c, (const char *[]){"health", NULL}, out, sizeof out), 0);
    cluster_free(c);
}
