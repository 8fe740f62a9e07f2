/*
 * Tests that machines which resume after a pause obey the changes that they have missed. pauses.h
 * describes the pause, and withdrawals.h the changes and the calls. The test needs root.
 */
#include "tests/drills/pauses.h"
#include "tests/drills/withdrawals.h"
#include "tests/lib/test.h"

#include <unistd.h>

enum { N1, N2, N3, N4, WAIT_MS = 60000 };

static void open_cluster(struct drill *d, bool paired)
{
    static const char *const regions[] = {"west", "west", "west", "east"};
    const char *missing = site_netns.missing();
    struct cluster_options o;

    if (missing != NULL) {
        (void)printf("SKIPPED: %s\n", missing);
        exit(77);
    }
    *d = (struct drill){
        .site = &site_netns, .owner = getpid(), .disk_faults = true, .begun_us = harness_now_us()};
    o = drill_options(d);
    o.extra_config = "domain = " DRILL_DOMAIN; /* With these defaults, the leaders stay. */
    o.day_ms = 0;
    if (!paired) {
        o.nodes = DRILL_SERVING_NODES;
        o.regions = "[region west]\n[region east]\n";
        o.region = regions;
        o.witnesses = 0;
    }
    drill_open(d, o);
}

static void close_cluster(struct drill *d)
{
    drill_close(d, false);
    if (d->broken) {
        fail_msg("%s", d->why);
    }
}

static void lead(struct drill *d, uint32_t group, unsigned node)
{
    CHECK_EQ(cluster_transfer(d->cluster, d->client, group, node, WAIT_MS), KLUIS_OK);
}

/* `all` is false if the vaults' group cannot acknowledge its changes without the paused nodes. */
static void pause_and_ask(struct drill *d, struct withdrawals *w, unsigned nodes, bool all)
{
    pauses_set(d, nodes);
    withdrawals_begin(w);
    withdrawals_await(w, all);
    withdrawals_ask(w);
    pauses_set(d, 0);
    withdrawals_check(w);
    pauses_correct_clocks();
    withdrawals_end(w);
}

TEST(paused, in_paired_regions)
{
    static const struct {
        const char *what;
        unsigned metadata_leader, vault_leader, nodes;
    } cases[] = {
        {"the leader of both groups", N1, N1, 1u << N1},
        {"that leader and a follower", N1, N1, 1u << N1 | 1u << N2},
        {"the vaults' leader, while another node leads the metadata", N2, N1, 1u << N1},
        {"the leaders of the two groups", N2, N1, 1u << N1 | 1u << N2},
    };
    static struct drill d;

    open_cluster(&d, true);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct withdrawals *w;

        d.round++;
        d.events_n = 0;
        lead(&d, 0, cases[i].metadata_leader);
        lead(&d, DRILL_GROUP_WEST, cases[i].vault_leader);
        w = withdrawals_new(&d, "west", cases[i].nodes);
        /* On a busy machine, the leaders can change during that preparation. */
        lead(&d, 0, cases[i].metadata_leader);
        lead(&d, DRILL_GROUP_WEST, cases[i].vault_leader);
        drill_event(&d, "pausing %s", cases[i].what);
        pause_and_ask(&d, w, cases[i].nodes, true);
    }
    close_cluster(&d);
}

/* The only voter of a group stays its leader, and commits a write without asking any other node. */
TEST(paused, the_only_voter_of_a_group)
{
    static struct drill d;
    struct withdrawals *w;

    open_cluster(&d, false);
    lead(&d, 0, N1);
    w = withdrawals_new(&d, "east", 1u << N4);
    pause_and_ask(&d, w, 1u << N4, false);
    close_cluster(&d);
}
