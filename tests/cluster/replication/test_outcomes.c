/*
 * Tests a reseal that is committed but not yet answered. After a node is lost the reply is delayed
 * by up to ten seconds, which leaves time to replace the leader or to let the command time out.
 */
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include <string.h>

#define RESEAL "kluis operator reseal --provider file --file next --proof-file proof"

static void prepare(struct shell *s)
{
    struct kluis_client *client;

    shell_open(s, &(struct cluster_options){.nodes = 3});
    client = cluster_client(s->c);
    CHECK(cluster_all_voters(s->c, client, 0, 60000));
    CHECK_EQ(cluster_transfer(s->c, client, 0, 0, 60000), KLUIS_OK);
    kluis_close(client);
    DOES(s, "umask 077 && kluisd --make-seal next && kluisd --operator-token seal >proof && "
            "kluisd --operator-token next >next-token");
    SAYS(s, 5, "UNAUTHENTICATED", "kluis operator seal-status --token-file next-token");
    cluster_kill(s->c, 2);
}

TEST(outcomes, reseal_succeeds_across_a_change_of_leader)
{
    struct shell s;

    prepare(&s);
    DOES(&s, "(" RESEAL " --timeout 60; echo exit $?) >said 2>&1 & true");
    CHECK(cluster_log_wait(s.c, 1, "the keyring has changed", 60000));
    cluster_kill(s.c, 0);
    cluster_start(s.c, 0); /* It is sealed now, so the other node must answer. */
    SOON(&s, 0, "exit", "cat said");
    SAYS(&s, 0, "the seal is changed", "cat said && grep -q 'exit 0' said");
    cluster_free(s.c);
}

TEST(outcomes, reseal_says_what_to_keep_when_it_cannot_know)
{
    struct shell s;

    prepare(&s);
    SAYS(&s, 6, "keep BOTH the old and the new seal", RESEAL " --timeout 3");
    CHECK(strstr(s.out, "the outcome is unknown") != NULL);
    SOON(&s, 0, "unsealed", "kluis operator seal-status --token-file next-token");
    SAYS(&s, 5, "already be in effect: keep both seals", RESEAL);
    cluster_free(s.c);
}

/* A command that is killed cannot report anything, so it must have warned before. */
TEST(outcomes, interrupted_reseal_has_said_what_to_keep)
{
    struct shell s;

    prepare(&s);
    DOES(&s, RESEAL " --timeout 60 >said 2>&1 & echo $! >reseal.pid");
    CHECK(cluster_log_wait(s.c, 1, "the keyring has changed", 60000));
    SAYS(&s, 0, "keep both seals", "kill -9 $(cat reseal.pid); cat said");
    cluster_free(s.c);
}
