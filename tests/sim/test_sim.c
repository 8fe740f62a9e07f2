/*
 * Tests the simulation itself. The same seed must produce the same events, and the checks must
 * detect both deliberately injected bugs and the libraft bugs that appear when a workaround in
 * server/raft is disabled.
 */
#include "tests/sim/run.h"

#include "tests/lib/test.h"
#include "tests/sim/parts.h"
#include "tests/sim/work.h"

#include <string.h>

enum { SEEDS_MAX = 1000, TOPOLOGY_SEEDS = 8 };

/* Looks from a seed on that showed it when this was written. */
static bool found_from(uint64_t from, const struct sim_options *options, const char *words)
{
    for (uint64_t seed = from; seed < from + SEEDS_MAX; seed++) {
        struct sim_outcome out;

        sim_run_seed(seed, options, &out);
        if (out.failed && strstr(out.text, words) != NULL) {
            printf("seed %llu: %.100s\n", (unsigned long long)seed, out.text);
            return true;
        }
    }
    return false;
}

static bool found(const struct sim_options *options, const char *words)
{
    return found_from(1, options, words);
}

static bool finds(enum sim_sabotage sabotage, const char *words)
{
    return found(&(struct sim_options){.sabotage = sabotage}, words);
}

/* Two runs of a seed, with another in between, are the same event for event. */
TEST(sim, same_seed_same_trace)
{
    static const struct sim_options plain = {0};

    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct sim_outcome first;
        struct sim_outcome other;
        struct sim_outcome again;

        sim_run_seed(seed, &plain, &first);
        sim_run_seed(seed + 1, &plain, &other);
        sim_run_seed(seed, &plain, &again);
        CHECK(first.trace == again.trace);
        CHECK(first.trace != other.trace);
        CHECK(first.events == again.events && first.events > 100);
        CHECK(memcmp(&first.stats, &again.stats, sizeof first.stats) == 0);
    }
}

/* The seeds see what they are meant to: crashes, cuts, snapshots, streams, joins, purges, restores. */
TEST(sim, faults_happen)
{
    static const struct sim_options plain = {0};
    struct sim_stats sum = {0};

    for (uint64_t seed = 1; seed <= 100; seed++) {
        struct sim_outcome out;

        sim_run_seed(seed, &plain, &out);
        CHECK(!out.failed);
        sum.crashes += out.stats.crashes;
        sum.cuts += out.stats.cuts;
        sum.snapshots += out.stats.snapshots;
        sum.adopted += out.stats.adopted;
        sum.joins += out.stats.joins;
        sum.purges += out.stats.purges;
        sum.elections += out.stats.elections;
        sum.fatals += out.stats.fatals;
        sum.region_losses += out.stats.region_losses;
        sum.settled += out.stats.settled;
        sum.pins += out.stats.pins;
        sum.restores += out.stats.restores;
        sum.quorum_reads += out.stats.quorum_reads;
        sum.follower_reads += out.stats.follower_reads;
        sum.hung_disks += out.stats.hung_disks;
    }
    CHECK(sum.crashes > 100 && sum.cuts > 100 && sum.snapshots > 100 && sum.elections > 200);
    CHECK(sum.adopted > 10 && sum.joins > 10 && sum.purges > 10 && sum.fatals > 0);
    CHECK(sum.region_losses > 10 && sum.settled > 100 && sum.pins > 100 && sum.restores > 10);
    CHECK(sum.quorum_reads > 100 && sum.follower_reads > 100 && sum.hung_disks > 5);
}

/* In these seeds, a single node is in the middle of a restore when the faults and the load end. */
TEST(sim, restores_finish_on_an_idle_node)
{
    static const uint64_t seeds[] = {6465, 7606};

    for (size_t i = 0; i < sizeof seeds / sizeof seeds[0]; i++) {
        struct sim_outcome out;

        sim_run_seed(seeds[i], &(struct sim_options){0}, &out);
        CHECK(!out.failed && out.stats.restores > 0);
    }
}

/* In this seed, all stores fill up between two nodes' applying the same metadata entry. */
TEST(sim, a_full_leader_without_a_view_hands_over_once)
{
    struct sim_outcome out;

    sim_run_seed(56674, &(struct sim_options){0}, &out);
    CHECK(!out.failed && out.stats.episodes > 0);
}

/* In this seed, the successor loses its own view while leadership is transferred to it. */
TEST(sim, a_successor_may_lose_its_view_during_the_transfer)
{
    struct sim_outcome out;

    sim_run_seed(548945257, &(struct sim_options){0}, &out);
    CHECK(!out.failed && out.stats.episodes > 0);
}

/* In this seed, a move cannot keep up with the clients until the network stops losing messages. */
TEST(sim, a_move_may_be_stalled_by_lost_messages)
{
    struct sim_outcome out;

    sim_run_seed(351635208, &(struct sim_options){.topology = true}, &out);
    CHECK(!out.failed && out.stats.moved > 0);
}

/* Here the leader distrusts its links for over ten seconds after their repair, and hands over. */
TEST(sim, a_repaired_link_may_still_move_leadership)
{
    struct sim_outcome out;

    sim_run_seed(548925804, &(struct sim_options){0}, &out);
    CHECK(!out.failed && out.stats.cuts > 0);
}

/* Here the only node with a view cannot take over, so the others must not pass leadership around. */
TEST(sim, no_detour_to_a_full_voter)
{
    struct sim_outcome out;

    sim_run_seed(87594, &(struct sim_options){0}, &out);
    CHECK(!out.failed && out.stats.episodes > 0);
}

/* Reads without a lease are stale sooner or later. */
TEST(sim, finds_stale_reads)
{
    CHECK(finds(SIM_SABOTAGE_STALE_READ, "not linearizable"));
}

/* A paused leader that trusts its lease misses a write. */
TEST(sim, finds_stale_reads_after_a_pause)
{
    CHECK(found(&(struct sim_options){.sabotage = SIM_SABOTAGE_LEASE, .paused = true},
                "begins a read at"));
}

/* A leader that trusts its view lease misses a change of permissions. */
TEST(sim, finds_stale_permissions)
{
    CHECK(found(&(struct sim_options){.sabotage = SIM_SABOTAGE_VIEW_LEASE, .paused = true},
                "with the permissions of"));
}

/* A follower that does not wait for the read index misses an acknowledged change. */
TEST(sim, finds_stale_key_operations)
{
    CHECK(found(&(struct sim_options){.sabotage = SIM_SABOTAGE_NO_WAIT, .followers = true},
                "begins a key operation"));
}

/* A replica that says it is younger than it is. */
TEST(sim, finds_wrong_ages)
{
    CHECK(finds(SIM_SABOTAGE_YOUNG, "the age is not true"));
}

/* Replicas that go by what they have for longer than a leader waits for them. */
TEST(sim, finds_hasty_changes)
{
    CHECK(finds(SIM_SABOTAGE_HASTY, "has settled"));
}

/* A disk that loses what it said it had. */
TEST(sim, finds_lost_writes)
{
    CHECK(finds(SIM_SABOTAGE_AMNESIA, ""));
}

/* A copy of a disk that was made in the last moment before a crash, and put back. */
TEST(sim, finds_old_copies)
{
    const struct sim_options options = {.sabotage = SIM_SABOTAGE_COPY};

    /* In some seeds, Raft itself fails first on such a disk. */
    CHECK(found_from(9, &options, "lacks what it had acknowledged"));
}

/* A node that forgets its vote may give it to two. */
TEST(sim, finds_lost_votes)
{
    CHECK(found_from(95, &(struct sim_options){.sabotage = SIM_SABOTAGE_LOST_VOTE}, ""));
}

/* A retry that is not recognised as one. */
TEST(sim, finds_doubled_writes)
{
    CHECK(finds(SIM_SABOTAGE_TWICE, ""));
}

/* A store that holds something else than the others. */
TEST(sim, finds_divergence)
{
    CHECK(finds(SIM_SABOTAGE_DIVERGE, "differs from another"));
}

/* A stamp from the future, and a secret that goes before its time. */
TEST(sim, finds_early_purges)
{
    CHECK(finds(SIM_SABOTAGE_FAST_CLOCK, "early purge"));
}

/* A node that stops and leaves memory behind. */
TEST(sim, finds_leaks)
{
    CHECK(finds(SIM_SABOTAGE_LEAK, "of memory"));
}

/* Leaders outside of their home that do not go back. */
TEST(sim, finds_astray_leaders)
{
    CHECK(finds(SIM_SABOTAGE_ASTRAY, "does not come home"));
}

TEST(sim, finds_needless_transfers)
{
    CHECK(finds(SIM_SABOTAGE_RESTLESS, "leaves home for no reason"));
}

/* Without fitness reports, some set of cut links stops a connected majority from serving. */
TEST(sim, finds_unfit_leaders)
{
    CHECK(found(&(struct sim_options){.sabotage = SIM_SABOTAGE_NO_FITNESS, .cuts = true},
                "a connected majority does not serve"));
}

/* N11: the only voter leads again in an old term. */
TEST(sim, without_workaround_n11)
{
    CHECK(found(&(struct sim_options){.workarounds_off = 1u << 11}, ""));
}

/* N13: a promotion that a crash interrupts leaves nobody to vote. */
TEST(sim, without_workaround_n13)
{
    CHECK(found_from(508, &(struct sim_options){.workarounds_off = 1u << 13, .members = true},
                     "no recovery"));
}

/* N20: after a failed transfer, followers vote although they hear another leader. N26 and N27 make
 * the repeated rounds that show this rare, so they are disabled too. */
TEST(sim, without_workaround_n20)
{
    const struct sim_options options = {.workarounds_off = 1u << 20 | 1u << 26 | 1u << 27,
                                        .flaps = true};

    CHECK(found_from(1566, &options, "the age is not true"));
}

/* The same faults must occur, and be survived, with the workaround enabled. */
TEST(sim, failed_transfers)
{
    static const struct sim_options flaps = {.flaps = true};
    struct sim_stats sum = {0};

    for (uint64_t seed = 1; seed <= 50; seed++) {
        struct sim_outcome out;

        sim_run_seed(seed, &flaps, &out);
        CHECK(!out.failed);
        sum.flaps += out.stats.flaps;
    }
    CHECK(sum.flaps > 50);
}

/* When all nodes have the same fault at once, elections stay few and reads continue or return. */
TEST(sim, same_fault_everywhere)
{
    static const struct sim_options together = {.together = true};
    uint64_t episodes = 0;

    for (uint64_t seed = 1; seed <= 30; seed++) {
        struct sim_outcome out;

        sim_run_seed(seed, &together, &out);
        CHECK_STR(out.failed ? out.text : "", "");
        episodes += out.stats.episodes;
    }
    CHECK(episodes > 50);
}

/* Leadership that is passed around while no node is better off is noticed. */
TEST(sim, finds_needless_elections)
{
    CHECK(found(&(struct sim_options){.sabotage = SIM_SABOTAGE_RESTLESS, .together = true},
                "elections while all"));
}

/* Regions change and vaults move while faults occur, and such a run is repeatable too. */
TEST(sim, regions_change_and_vaults_move)
{
    static const struct sim_options topology = {.topology = true};
    struct sim_stats sum = {0};
    struct sim_outcome out;
    struct sim_outcome again;

    for (uint64_t seed = 1; seed <= TOPOLOGY_SEEDS; seed++) {
        sim_run_seed(seed, &topology, &out);
        CHECK_STR(out.failed ? out.text : "", "");
        sum.orders += out.stats.orders;
        sum.bootstraps += out.stats.bootstraps;
        sum.shreds += out.stats.shreds;
        sum.moved_troubled += out.stats.moved_troubled;
        sum.cancelled += out.stats.cancelled;
        sum.rerouted += out.stats.rerouted;
        sum.follower_reads += out.stats.follower_reads;
    }
    CHECK(sum.orders > 2 && sum.bootstraps > 0 && sum.shreds > 0 && sum.follower_reads > 0);
    CHECK(sum.moved_troubled > 2 && sum.cancelled > 0 && sum.rerouted > 0);
    sim_run_seed(TOPOLOGY_SEEDS, &topology, &again);
    CHECK(out.trace == again.trace);
}

static bool has_separate_leaders(struct sim_world *w)
{
    const struct sim_replica *metadata = sim_leader(w, 0);
    const struct sim_replica *vaults = sim_leader(w, 1);

    return metadata != NULL && vaults != NULL && metadata->node != vaults->node;
}

/* Returns a running site of three nodes without faults, whose two groups have different leaders. */
static struct sim_world *calm_site(const struct sim_options *options)
{
    for (uint64_t seed = 1; seed <= SEEDS_MAX; seed++) {
        struct sim_world *w = sim_world_new(seed, options);

        if (w->plan.voters == 3 && w->regions->first.regions_n == 1 && !w->plan.flaps) {
            /* Faults begin after the operator's first step, which never comes. */
            w->regions->script_n = 0;
            w->regions->calm_steps = 1;
            sim_world_run(w, w->now_us + 10 * SIM_S, NULL);
            if (sim_clients_ready(w) && has_separate_leaders(w)) {
                return w;
            }
        }
        sim_world_free(w);
    }
    return NULL;
}

/* The leader of a vault group is dropped from the metadata group before it has applied its removal,
 * so it can learn of that only from another node. Fitness reports are off, because they would also
 * move leadership away from a node without a metadata leader. */
TEST(sim, a_removed_node_gives_up_leadership)
{
    struct sim_world *w =
        calm_site(&(struct sim_options){.topology = true, .sabotage = SIM_SABOTAGE_NO_FITNESS});
    const struct sim_replica *leader;
    uint64_t removed;

    CHECK(w != NULL);
    removed = sim_leader(w, 1)->node->id;
    for (uint64_t id = 1; id <= w->plan.voters; id++) {
        if (id != removed) {
            sim_node(w, id)->work->removed |= 1u << removed;
        }
    }
    sim_world_run(w, w->now_us + 30 * SIM_S, NULL);
    CHECK_STR(w->failure, "");
    leader = sim_leader(w, 1);
    CHECK(leader != NULL && leader->node->id != removed);
    sim_world_free(w);
}

static bool finds_with_topology(uint64_t from, enum sim_sabotage sabotage, const char *words)
{
    return found_from(from, &(struct sim_options){.topology = true, .sabotage = sabotage}, words);
}

/* A target serves the vault although the source has not given it up. */
TEST(sim, finds_two_homes)
{
    CHECK(finds_with_topology(4, SIM_SABOTAGE_TWO_HOMES, "two groups accept writes"));
}

/* A write that is retried across a move is applied in both groups. */
TEST(sim, finds_request_ids_left_behind)
{
    CHECK(finds_with_topology(21, SIM_SABOTAGE_NO_IDS, "done twice"));
}

/* The copy keeps a record that the source has removed. The move's own digests must notice that. */
TEST(sim, finds_bad_copies)
{
    CHECK(finds_with_topology(9, SIM_SABOTAGE_BAD_COPY, ": digest"));
}

/* A node shreds a replica before the group has committed its removal. */
TEST(sim, finds_hasty_shredding)
{
    CHECK(finds_with_topology(4, SIM_SABOTAGE_SHRED, "in which it votes"));
}

/* Two nodes bootstrap the same new group. */
TEST(sim, finds_second_bootstraps)
{
    CHECK(finds_with_topology(1, SIM_SABOTAGE_BOOTSTRAP, "a second time"));
}
