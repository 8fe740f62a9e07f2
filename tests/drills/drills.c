/* Defines the drills: the fault that each one injects, and the outage that it may cause. */
#include "tests/drills/drill.h"
#include "tests/drills/pauses.h"
#include "tests/drills/withdrawals.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    WEST = 1u << SITE_WEST,
    EAST = 1u << SITE_EAST,
    BOTH = WEST | EAST,
    WAIT_MS = 30000,
    HEAL_MS = 60000,
    HOME_MS = 120000, /* failback_after is 5 s, and up to 16 times that for a home that flaps */
    HOLD_MS = 5000,   /* how long a fault lasts once the rest has got over it */
    PAUSE_MS = 10000,
    /* Limits of the verdicts, in milliseconds. */
    FAILOVER_MS = 5000, /* a leader or a region is gone: writes and reads again */
    HICCUP_MS = 1500,   /* something that does not lead is gone */
    PLANNED_MS = 2000,  /* a step that was asked for; no call fails */
    SLOW_MS = 4000,     /* wires that are slow or lossy */
    NO_CALLS = 0,
    SOME_CALLS = 1000,
    RESTART_MS = 15000,  /* all nodes start at once */
    NO_SPACE_MS = 60000, /* all disks are full, and writes are refused until that ends */
    ANY_CALLS = 1000000,
    SLOW_DISKS_MS = 15000,   /* a leader is gone, and each sync takes 450 ms */
    EMERGENCY_MS = 10000,    /* the time without a leader after which emergency reads begin */
    NO_MAJORITY_MS = 60000,  /* writes wait until the drill brings the majority back */
    DEFAULT_CALL_MS = 30000, /* the library's default deadline */
    /* Of the drill that fills all disks. */
    PROBE_MS = 100,
    ELECTIONS_MAX = 5
};

void drill_wait_writes(struct drill *d, unsigned sites, const char *when)
{
    if (!drill_writes(d, sites, WAIT_MS)) {
        drill_broken(d, "no writes %s", when);
    } else {
        drill_event(d, "writes %s", when);
    }
}

/* Power fails: nothing leaves the site any more, and then its nodes are gone. */
void drill_power_off(struct drill *d, unsigned site)
{
    site_dark(site, true);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if (site_of_node(n) == site) {
            cluster_kill(d->cluster, n);
        }
    }
}

void drill_power_on(struct drill *d, unsigned site)
{
    drill_event(d, "power is back in %s", site_name(site));
    site_dark(site, false);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_start(d->cluster, n);
    }
}

static void leader_killed(struct drill *d)
{
    int leader = drill_leader(d, WAIT_MS);

    drill_fault(d, "the leader, n%d, is killed with SIGKILL", leader + 1);
    cluster_kill(d->cluster, (unsigned)leader);
    drill_wait_writes(d, BOTH, "under another leader");
    harness_sleep_ms(HOLD_MS);
    drill_event(d, "n%d starts again", leader + 1);
    cluster_start(d->cluster, (unsigned)leader);
}

static void region_lost(struct drill *d, unsigned site)
{
    unsigned others = BOTH & ~(1u << site);

    drill_fault(d, "both nodes in %s lose power", site_name(site));
    drill_power_off(d, site);
    drill_wait_writes(d, others, "from the remaining region");
    harness_sleep_ms(HOLD_MS);
    drill_power_on(d, site);
    drill_wait_writes(d, BOTH, "from both regions");
}

static void home_lost(struct drill *d)
{
    region_lost(d, SITE_WEST);
}

static void pair_lost(struct drill *d)
{
    region_lost(d, SITE_EAST);
}

static void home_cut(struct drill *d)
{
    drill_fault(d, "west is cut off from east and hill; clients continue on both sides");
    site_dark(SITE_WEST, true);
    drill_wait_writes(d, EAST, "in east");
    harness_sleep_ms(HOLD_MS);
    drill_event(d, "west is connected again");
    site_dark(SITE_WEST, false);
    drill_wait_writes(d, BOTH, "from both regions");
}

static void witness_lost(struct drill *d)
{
    drill_fault(d, "the witness site loses power");
    drill_power_off(d, SITE_HILL);
    harness_sleep_ms(HOLD_MS);
    drill_wait_writes(d, BOTH, "without the witness");
    drill_power_on(d, SITE_HILL);
}

static void link_slow(struct drill *d)
{
    drill_fault(d, "every link is delayed by 100 ms each way (200 ms round trip)");
    site_rule("* * delay_us=100000");
    harness_sleep_ms(2 * HOLD_MS);
    drill_wait_writes(d, BOTH, "over slow links");
    drill_event(d, "the links are back to normal");
    site_rule("* * delay_us=%u", d->delay_ms * 1000);
}

static void link_lossy(struct drill *d)
{
    drill_fault(d, "every link loses 5 percent of its packets");
    site_rule("* * loss_ppm=50000");
    harness_sleep_ms(2 * HOLD_MS);
    drill_wait_writes(d, BOTH, "over lossy links");
    drill_event(d, "the links are back to normal");
    site_rule("* * loss_ppm=0");
}

static void link_one_way(struct drill *d)
{
    drill_fault(d, "west can send, but receives nothing from east and hill");
    site_rule("* west down=1");
    drill_wait_writes(d, EAST, "in east");
    harness_sleep_ms(HOLD_MS);
    drill_event(d, "west receives packets again");
    site_rule("* west down=0");
    drill_wait_writes(d, BOTH, "from both regions");
}

static void node_paused(struct drill *d)
{
    int leader = drill_leader(d, WAIT_MS);

    drill_fault(d, "the leader, n%d, is paused for 10 s", leader + 1);
    cluster_signal(d->cluster, (unsigned)leader, SIGSTOP);
    harness_sleep_ms(PAUSE_MS);
    drill_event(d, "n%d resumes and still believes that it is the leader", leader + 1);
    cluster_signal(d->cluster, (unsigned)leader, SIGCONT);
    drill_wait_writes(d, BOTH, "from both regions");
}

static void machines_paused(struct drill *d, unsigned nodes, const char *what)
{
    struct withdrawals *w = withdrawals_new(d, site_name(SITE_WEST), nodes);

    drill_fault(d, "%s paused with all clocks", what);
    pauses_set(d, nodes);
    withdrawals_begin(w);
    withdrawals_await(w, true);
    drill_event(d, "a value was replaced, and permissions were withdrawn");
    drill_wait_writes(d, BOTH, "under another leader");
    drill_event(d, "the pause ends");
    withdrawals_ask(w);
    pauses_set(d, 0);
    withdrawals_check(w);
    drill_wait_writes(d, BOTH, "with clocks that are behind");
    pauses_correct_clocks();
    withdrawals_end(w);
}

static void machine_paused(struct drill *d)
{
    machines_paused(d, 1u << 0, "the machine of the leader, n1, is");
}

static void home_paused(struct drill *d)
{
    machines_paused(d, 1u << 0 | 1u << 1, "both machines in west are");
}

static void disk_full(struct drill *d)
{
    enum { REFILL_MS = 500 };
    static const char zeros[65536];
    const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);
    char ballast[512];
    int leader;
    int fd;

    (void)snprintf(ballast, sizeof ballast, "%s/ballast", cluster_data_dir(d->cluster, 0));
    fd = open(ballast, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    drill_fault(d, "the disk of the leader, n1, is full");
    /* The node frees space by releasing its reserve and by shredding, so the disk is filled again
     * until west's group has noticed. */
    do {
        while (fd >= 0 && write(fd, zeros, sizeof zeros) > 0) {
        }
        harness_sleep_ms(REFILL_MS);
    } while (drill_leader(d, WAIT_MS) == 0 && harness_now_us() < until_us);
    (void)close(fd);
    harness_sleep_ms(HOLD_MS);
    drill_wait_writes(d, BOTH, "with the disk full");
    leader = drill_leader(d, WAIT_MS);
    if (leader <= 0) {
        drill_broken(d, "n1 is still the leader although its disk is full");
    } else {
        drill_event(d, "n%d, which has free space, is the leader", leader + 1);
    }
    drill_event(d, "n1 has free space again");
    (void)unlink(ballast);
}

/* Returns the highest term of the west's group that any node reports. */
static uint64_t highest_term(struct drill *d)
{
    uint64_t term = 0;

    for (unsigned n = 0; n < SITE_NODES; n++) {
        Kluis__V1__ClusterStatusResponse *s = cluster_status(d->cluster, d->client, n);

        for (size_t i = 0; s != NULL && i < s->n_groups; i++) {
            if (s->groups[i]->group == DRILL_GROUP_WEST && s->groups[i]->term > term) {
                term = s->groups[i]->term;
            }
        }
        if (s != NULL) {
            kluis__v1__cluster_status_response__free_unpacked(s, NULL);
        }
    }
    return term;
}

static enum kluis_status write_probe(struct drill *d)
{
    return kluis_secret_set(d->client, d->garden, "probe", "x", 1, NULL, FAILOVER_MS, NULL);
}

/* Fills all disks until a write is refused. A node frees its reserve, so once is not enough. */
static void fill_all_disks(struct drill *d)
{
    const uint64_t until = harness_now_us() + WAIT_MS * 1000ULL;
    enum kluis_status st;

    do {
        for (unsigned n = 0; n < SITE_NODES && !d->broken; n++) {
            if (!drill_disk_fill(d, n)) {
                drill_broken(d, "cannot fill the disk of n%u", n + 1);
            }
        }
        harness_sleep_ms(PROBE_MS);
        st = write_probe(d);
    } while (st != KLUIS_NO_SPACE && !d->broken && harness_now_us() < until);
    if (st == KLUIS_NO_SPACE) {
        drill_event(d, "writes are refused with NO_SPACE");
    } else {
        drill_broken(d, "a write got %s instead of NO_SPACE", kluis_status_name(st));
    }
}

static void read_while_full(struct drill *d)
{
    const uint64_t until = harness_now_us() + HOLD_MS * 1000ULL;

    while (!d->broken && harness_now_us() < until) {
        enum kluis_status st =
            kluis_secret_get(d->client, d->garden, "probe", NULL, FAILOVER_MS, NULL);

        if (st != KLUIS_OK) {
            drill_broken(d, "a read got %s while the disks were full", kluis_status_name(st));
        }
        harness_sleep_ms(PROBE_MS);
    }
}

static void all_disks_full(struct drill *d)
{
    const uint64_t first_term = highest_term(d);
    uint64_t term;

    if (write_probe(d) != KLUIS_OK) {
        drill_broken(d, "cannot write before the fault: %s", kluis_last_error());
        return;
    }
    drill_fault(d, "the disks of all nodes are full");
    fill_all_disks(d);
    read_while_full(d);
    term = highest_term(d);
    if (term > first_term + ELECTIONS_MAX) {
        drill_broken(d, "%llu elections while the disks were full, at most %d are allowed",
                     (unsigned long long)(term - first_term), ELECTIONS_MAX);
    }
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if (!drill_disk_free(d, n)) {
            drill_broken(d, "cannot free the disk of n%u", n + 1);
        }
    }
    drill_event(d, "all nodes have free space again");
    drill_wait_writes(d, BOTH, "from both regions");
}

static void all_killed(struct drill *d)
{
    drill_fault(d, "all nodes are killed with SIGKILL at once");
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_signal(d->cluster, n, SIGKILL);
    }
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_kill(d->cluster, n);
    }
    drill_event(d, "all nodes start again");
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_start(d->cluster, n);
    }
    drill_wait_writes(d, BOTH, "from both regions");
}

static void clocks(struct drill *d, unsigned nodes, const char *what)
{
    drill_fault(d, "+100 days on the clock of %s", what);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((nodes & 1u << n) != 0) {
            cluster_set_clock(d->cluster, n, "+100d");
        }
    }
    harness_sleep_ms(2 * HOLD_MS);
    drill_wait_writes(d, BOTH, "with wrong clocks");
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_set_clock(d->cluster, n, "+0");
    }
    drill_event(d, "the clocks are correct again");
    harness_sleep_ms(HOLD_MS);
}

static void clock_leader(struct drill *d)
{
    clocks(d, 1u << drill_leader(d, WAIT_MS), "the leader");
}

static void clock_minority(struct drill *d)
{
    clocks(d, 1u << 1 | 1u << 4, "n2 and n5");
}

static void clock_all(struct drill *d)
{
    clocks(d, DRILL_ALL_NODES, "all nodes at once");
}

/* Another version: a copy of the program under another path, or what KLUISD_NEXT names. */
static const char *next_version(struct drill *d, char *path, size_t path_len)
{
    const char *given = getenv("KLUISD_NEXT");

    if (given != NULL) {
        return given;
    }
    (void)snprintf(path, path_len, "%s/kluisd.next%.0u", cluster_dir(d->cluster), d->round);
    if (site_run((const char *[]){"cp", cluster_program(d->cluster), path, NULL}, NULL, 0) != 0) {
        drill_broken(d, "cannot create %s", path);
    }
    return path;
}

static void rolling_upgrade(struct drill *d)
{
    char path[512];
    const char *next = next_version(d, path, sizeof path);

    drill_fault(d, "the nodes are restarted one by one with another version");
    for (unsigned n = 0; n < SITE_NODES && !d->broken; n++) {
        int code;

        cluster_signal(d->cluster, n, SIGTERM);
        code = cluster_wait(d->cluster, n, WAIT_MS);
        if (code != 0) {
            drill_broken(d, "n%u exited with code %d", n + 1, code);
        }
        if (d->site->upgrade != NULL) {
            d->site->upgrade(n);
        } else {
            cluster_set_program(d->cluster, n, next);
        }
        cluster_start(d->cluster, n);
        if (!drill_settled(d, HEAL_MS)) {
            drill_broken(d, "n%u did not catch up", n + 1);
        }
        drill_event(d, "n%u runs the next version", n + 1);
    }
}

static void node_replaced(struct drill *d)
{
    drill_fault(d, "n2 loses its disk");
    cluster_kill(d->cluster, 1);
    cluster_wipe(d->cluster, 1);
    if (d->site->place.prepare != NULL) {
        d->site->place.prepare(d->site->place.arg, cluster_dir(d->cluster));
    }
    cluster_start(d->cluster, 1);
    if (cluster_replace(d->cluster, d->client, 1, HEAL_MS) != KLUIS_OK) {
        drill_broken(d, "n2 could not rejoin the cluster: %s", kluis_last_error());
    }
    drill_event(d, "replace-node is done");
    for (uint32_t g = 0; g < DRILL_GROUPS; g++) {
        if (!cluster_all_voters(d->cluster, d->client, g, HEAL_MS)) {
            drill_broken(d, "n2 does not vote in group %u", (unsigned)g);
        }
    }
    drill_event(d, "n2 has caught up and is a voter again");
}

static void home_restored(struct drill *d)
{
    uint64_t until;
    int leader;

    region_lost(d, SITE_WEST);
    until = harness_now_us() + HOME_MS * 1000ULL;
    do {
        leader = drill_leader(d, WAIT_MS);
        harness_sleep_ms(100);
    } while ((leader < 0 || site_of_node((unsigned)leader) != SITE_WEST) &&
             harness_now_us() < until);
    if (leader < 0 || site_of_node((unsigned)leader) != SITE_WEST) {
        drill_broken(d, "leadership did not come back to west");
    } else {
        drill_event(d, "n%d is the leader, so west serves its own vaults again", leader + 1);
    }
    harness_sleep_ms(1000);
}

const struct drill_kind kl_drills[] = {
    {.name = "leader-killed",
     .what = "The leader of the vault group is killed.",
     .run = leader_killed,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .brief = true},
    {.name = "home-lost",
     .what = "The home region loses power, including both nodes and all packets in transit.",
     .run = home_lost,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = WEST,
     .brief = true},
    {.name = "home-cut",
     .what = "The home region is cut off while its nodes and clients keep running.",
     .run = home_cut,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = WEST,
     .brief = true},
    {.name = "pair-lost",
     .what = "The paired region loses power.",
     .run = pair_lost,
     .no_writes_max_ms = HICCUP_MS,
     .no_reads_max_ms = HICCUP_MS,
     .east_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = EAST,
     .brief = true},
    {.name = "witness-lost",
     .what = "The witness site loses power.",
     .run = witness_lost,
     .no_writes_max_ms = HICCUP_MS,
     .no_reads_max_ms = HICCUP_MS,
     .failed_max = NO_CALLS},
    {.name = "link-slow",
     .what = "The links between the sites become slow.",
     .run = link_slow,
     .no_writes_max_ms = SLOW_MS,
     .no_reads_max_ms = SLOW_MS,
     .failed_max = NO_CALLS},
    {.name = "link-lossy",
     .what = "The links between the sites lose packets.",
     .run = link_lossy,
     .no_writes_max_ms = SLOW_MS,
     .no_reads_max_ms = SLOW_MS,
     .failed_max = NO_CALLS},
    {.name = "link-one-way",
     .what = "The home region can send packets but not receive them.",
     .run = link_one_way,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = WEST},
    {.name = "node-paused",
     .what = "The leader is paused, and resumes still believing that it is the leader.",
     .run = node_paused,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS},
    {.name = "machine-paused",
     .what = "The leader's machine is paused with all its clocks, while access is withdrawn.",
     .run = machine_paused,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .disk_faults = true,
     .brief = true},
    {.name = "home-paused",
     .what = "Both machines of the home region are paused in that way, and resume together.",
     .run = home_paused,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .disk_faults = true},
    {.name = "disk-full",
     .what = "The disk of the leader fills up.",
     .run = disk_full,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = NO_CALLS,
     .small_disks = 1u << 0},
    {.name = "all-disks-full",
     .what = "The disks of all nodes fill up at once; reads must continue.",
     .run = all_disks_full,
     .no_writes_max_ms = NO_SPACE_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = ANY_CALLS,
     .small_disks = DRILL_ALL_NODES},
    {.name = "all-killed",
     .what = "All nodes are killed at once and started again.",
     .run = all_killed,
     .no_writes_max_ms = RESTART_MS,
     .no_reads_max_ms = RESTART_MS,
     .failed_max = SOME_CALLS},
    {.name = "clock-leader",
     .what = "The clock of the leader jumps by 100 days.",
     .run = clock_leader,
     .no_writes_max_ms = HICCUP_MS,
     .no_reads_max_ms = HICCUP_MS,
     .failed_max = NO_CALLS,
     .fake_clocks = true},
    {.name = "clock-minority",
     .what = "The clocks of a minority jump by 100 days.",
     .run = clock_minority,
     .no_writes_max_ms = HICCUP_MS,
     .no_reads_max_ms = HICCUP_MS,
     .failed_max = NO_CALLS,
     .fake_clocks = true},
    {.name = "clock-all",
     .what = "The clocks of all nodes jump by 100 days.",
     .run = clock_all,
     .no_writes_max_ms = HICCUP_MS,
     .no_reads_max_ms = HICCUP_MS,
     .failed_max = NO_CALLS,
     .fake_clocks = true},
    {.name = "rolling-upgrade",
     .what = "All nodes are replaced by another version, one by one.",
     .run = rolling_upgrade,
     .no_writes_max_ms = PLANNED_MS,
     .no_reads_max_ms = PLANNED_MS,
     .failed_max = NO_CALLS},
    {.name = "node-replaced",
     .what = "A node loses its disk and rejoins the cluster.",
     .run = node_replaced,
     .no_writes_max_ms = HICCUP_MS,
     .no_reads_max_ms = HICCUP_MS,
     .failed_max = NO_CALLS,
     .brief = true},
    {.name = "home-restored",
     .what = "The home region is lost, comes back, and gets its vaults back.",
     .run = home_restored,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = WEST},
    {.name = "link-cut",
     .what = "West and east cannot reach each other, but both reach the witness.",
     .run = drill_link_cut,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = NO_CALLS,
     .brief = true},
    {.name = "link-cut-degraded",
     .what = "The link between west and east is cut while a node of west is down.",
     .run = drill_link_cut_node_down,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = NO_CALLS},
    {.name = "disk-hung",
     .what = "The disk of the leader hangs, while its network keeps working.",
     .run = drill_disk_hung,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = NO_CALLS,
     .disk_faults = true,
     .brief = true},
    {.name = "disks-slow",
     .what = "Each sync takes 450 ms on all disks, and then the leader is killed.",
     .run = drill_disks_slow,
     .no_writes_max_ms = SLOW_DISKS_MS,
     .no_reads_max_ms = SLOW_DISKS_MS,
     .call_ms = DEFAULT_CALL_MS,
     .failed_max = NO_CALLS,
     .disk_faults = true},
    {.name = "emergency-reads",
     .what = "Only east survives, and answers logins and reads without a majority.",
     .run = drill_alone,
     .no_writes_max_ms = NO_MAJORITY_MS,
     .no_reads_max_ms = EMERGENCY_MS + FAILOVER_MS,
     .call_ms = DEFAULT_CALL_MS,
     .failed_max = NO_CALLS,
     .apart = WEST,
     .emergency = true,
     .brief = true},
};
const size_t kl_drills_n = sizeof kl_drills / sizeof kl_drills[0];
