/*
 * Defines the drills in which a link or a disk fails while the nodes keep running, and the drill in
 * which one site survives alone. drills.c has their limits.
 *
 * No call may fail in these drills, except for the writes in emergency-reads. They also check the
 * following:
 * - link-cut, link-cut-degraded: the leaders of both vaults gather in one region, and only its
 *   nodes are ready. The cut link also carries the clients' traffic, and the witness relays no
 *   calls. The other region's clients therefore count as cut off: their outage has no limit, but
 *   their histories are checked, and they must write again after the repair.
 * - disk-hung: only the node with that disk is unready, and it survives.
 * - emergency-reads: east serves logins and reads, but no write or quorum read. /emergencyz
 *   succeeds there, and /readyz fails. Answers that are marked as emergency reads are left out of
 *   the linearizability check; in any other drill, such an answer is a failure.
 */
#include "tests/drills/drill.h"
#include "tests/drills/slow_disk.h"

#include <signal.h>

enum {
    WEST = 1u << SITE_WEST,
    EAST = 1u << SITE_EAST,
    BOTH = WEST | EAST,
    WAIT_MS = 30000,
    POLL_MS = 100,
    HOLD_MS = 5000,
    /* A cut link and a hung disk last longer than a call's deadline and than failback_after, so that
     * stuck calls and a premature failback show. */
    LONG_HOLD_MS = 12000,
    SYNC_MS = 450,
    WRITE_MS = 2000
};

/* Returns the bit mask of a site's serving nodes. */
static unsigned nodes_of(unsigned site)
{
    return 3u << 2 * site;
}

/* Makes the drill fail unless exactly the wanted nodes among `nodes` soon pass the probe. */
static void expect_probe(struct drill *d, const char *path, unsigned nodes, unsigned wanted)
{
    const uint64_t until = harness_now_us() + HOLD_MS * 1000ULL;
    unsigned wrong = (drill_probe(d, path) & nodes) ^ wanted;

    while (wrong != 0 && harness_now_us() < until) {
        harness_sleep_ms(POLL_MS);
        wrong = (drill_probe(d, path) & nodes) ^ wanted;
    }
    for (unsigned n = 0; n < DRILL_SERVING_NODES; n++) {
        if ((wrong & 1u << n) != 0) {
            drill_broken(d, "%s of n%u %s", path, n + 1,
                         (wanted & 1u << n) != 0 ? "fails" : "succeeds");
        }
    }
}

/* ---- a cut link ---- */

static void cut_link(bool cut)
{
    site_rule("west east down=%d", cut);
    site_rule("east west down=%d", cut);
}

/* Finds the side on which the leaders have gathered. The cut also separates the other side's clients
 * from those nodes, so they count as cut off. */
static void check_gathered(struct drill *d, unsigned running)
{
    const int west = cluster_leader(d->cluster, d->client, DRILL_GROUP_WEST, HOLD_MS);
    const int east = cluster_leader(d->cluster, d->client, DRILL_GROUP_EAST, HOLD_MS);
    const unsigned side =
        west >= 0 && site_of_node((unsigned)west) == SITE_WEST ? SITE_WEST : SITE_EAST;

    d->apart = BOTH & ~(1u << side);
    if (west < 0 || east < 0) {
        drill_broken(d, "a vault group has no leader");
    } else if (site_of_node((unsigned)west) != side || site_of_node((unsigned)east) != side) {
        drill_broken(d, "the leaders, n%d and n%d, have not gathered in one region", west + 1,
                     east + 1);
    } else {
        drill_event(d, "n%d and n%d lead, so %s serves all vaults", west + 1, east + 1,
                    site_name(side));
        expect_probe(d, "/readyz", running, running & nodes_of(side));
    }
}

/* Cuts the link and repairs it. `running` is the bit mask of the nodes that run. */
static void cut_and_repair(struct drill *d, unsigned running)
{
    cut_link(true);
    if (drill_writes_anywhere(d, WAIT_MS)) {
        drill_event(d, "one region writes to both vaults");
        harness_sleep_ms(LONG_HOLD_MS);
    } else {
        drill_broken(d, "no region can write to both vaults");
    }
    check_gathered(d, running);
    drill_event(d, "the link is back");
    cut_link(false);
    drill_wait_writes(d, BOTH, "from both regions");
}

void drill_link_cut(struct drill *d)
{
    drill_fault(d, "the link between west and east is cut; both still reach hill");
    cut_and_repair(d, DRILL_ALL_NODES);
}

void drill_link_cut_node_down(struct drill *d)
{
    drill_fault(d, "n2 is killed");
    cluster_kill(d->cluster, 1);
    drill_wait_writes(d, BOTH, "without n2");
    drill_event(d, "the link between west and east is cut; the leader, n1, reaches only hill");
    cut_and_repair(d, DRILL_ALL_NODES & ~(1u << 1));
    drill_event(d, "n2 starts again");
    cluster_start(d->cluster, 1);
}

/* ---- hung and slow disks ---- */

/* Makes the drill fail if the fault has not reached a node, because it would then prove nothing. */
static void expect_delays(struct drill *d, unsigned node, uint32_t before)
{
    if (drill_disk_delayed(node) == before) {
        drill_broken(d, "no disk operation of n%u was delayed", node + 1);
    }
}

void drill_disk_hung(struct drill *d)
{
    const uint32_t before = drill_disk_delayed(0);

    drill_fault(d, "the disk of the leader, n1, hangs");
    drill_disk_delay(0, SLOW_DISK_HUNG);
    drill_wait_writes(d, BOTH, "under another leader");
    harness_sleep_ms(LONG_HOLD_MS);
    expect_delays(d, 0, before);
    expect_probe(d, "/readyz", DRILL_ALL_NODES, (nodes_of(SITE_WEST) | nodes_of(SITE_EAST)) & ~1u);
    drill_event(d, "the disk of n1 works again");
    drill_disk_delay(0, 0);
    drill_wait_writes(d, BOTH, "from both regions");
}

void drill_disks_slow(struct drill *d)
{
    uint32_t before[SITE_NODES];
    int leader;

    drill_fault(d, "each sync takes %d ms on all disks", SYNC_MS);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        before[n] = drill_disk_delayed(n);
        drill_disk_delay(n, SYNC_MS);
    }
    drill_wait_writes(d, BOTH, "with slow disks");
    leader = drill_leader(d, WAIT_MS);
    if (leader < 0) {
        drill_broken(d, "the vaults of west have no leader");
    } else {
        drill_event(d, "the leader, n%d, is killed with SIGKILL", leader + 1);
        cluster_kill(d->cluster, (unsigned)leader);
        drill_wait_writes(d, BOTH, "under another leader");
        harness_sleep_ms(HOLD_MS);
    }
    drill_event(d, "the disks are fast again, and all nodes run");
    for (unsigned n = 0; n < SITE_NODES; n++) {
        expect_delays(d, n, before[n]);
        drill_disk_delay(n, 0);
        cluster_start(d->cluster, n);
    }
    drill_wait_writes(d, BOTH, "from both regions");
}

/* ---- one site alone ---- */

/* Edits the configuration of the serving nodes with a sed command, and makes them reload it. Only
 * this drill has the setting, so that every read of the others must be linearizable, also when they
 * share its cluster. */
static void reconfigure(struct drill *d, const char *edit)
{
    for (unsigned n = 0; n < DRILL_SERVING_NODES; n++) {
        const char *config = cluster_config(d->cluster, n);

        if (site_run((const char *[]){"sed", "-i", edit, config, NULL}, NULL, 0) != 0) {
            drill_broken(d, "cannot change the configuration of n%u", n + 1);
        }
        cluster_signal(d->cluster, n, SIGHUP);
    }
}

void drill_alone(struct drill *d)
{
    const char *vault = d->vaults[SITE_EAST];

    reconfigure(d, "/^\\[cluster\\]/a emergency_reads = 600s");
    drill_fault(d, "west and hill lose power, so east has no majority");
    drill_power_off(d, SITE_WEST);
    drill_power_off(d, SITE_HILL);
    if (drill_emergency_reads(d, SITE_EAST, WAIT_MS)) {
        drill_event(d, "east answers logins and reads from its own replicas");
    } else {
        drill_broken(d, "east answers no emergency reads");
    }
    expect_probe(d, "/readyz", DRILL_ALL_NODES, 0);
    expect_probe(d, "/emergencyz", DRILL_ALL_NODES, nodes_of(SITE_EAST));
    if (kluis_secret_set(d->client, vault, "alone", "x", 1, NULL, WRITE_MS, NULL) == KLUIS_OK) {
        drill_broken(d, "a write succeeded without a majority");
    }
    if (kluis_read_next(&(struct kluis_read){.consistency = KLUIS_READ_QUORUM}) != KLUIS_OK ||
        kluis_secret_get(d->client, vault, DRILL_STARTUP_NAME, NULL, WRITE_MS, NULL) == KLUIS_OK) {
        drill_broken(d, "a quorum read succeeded without a majority");
    }
    site_dark(SITE_HILL, false);
    drill_event(d, "power is back in hill");
    drill_power_on(d, SITE_WEST);
    drill_wait_writes(d, BOTH, "from both regions");
    /* A node that is still starting might not yet handle the signal. */
    if (!drill_settled(d, WAIT_MS)) {
        drill_broken(d, "the nodes do not catch up");
    }
    reconfigure(d, "/^emergency_reads/d");
}
