/*
 * Cuts a fixed set of links among five nodes: two in west, two in east and a witness. They hold the
 * metadata group and one vault group for each region. The seed modulo 1,024 has one bit for each of
 * the ten links, so 1,024 consecutive seeds try all sets. The seed also chooses the leaders at the
 * moment of the cut.
 *
 * With four regions, north and south are a second pair with the nodes 6 to 9, the second vault group
 * belongs to north, and the set of links is random. With bad links, the links of the set are very
 * slow or drop large messages, instead of being cut.
 *
 * With a joining node, one node has no vote in some groups, as if the cut had interrupted its
 * replacement. Every second seed then cuts only the link between the regions.
 *
 * If the guarantees promise service, the cluster must settle. For longer than a view lease, no
 * election may then take place, and both vault groups must be served: principals write and read
 * them, a node is ready, and every ready node can pass calls to its leaders. With any other set, only
 * the safety properties are checked, as in every run.
 */
#include "tests/sim/parts.h"

#include "server/identity/authority.h"

#include <inttypes.h>

enum {
    FIRST_PAIR = 0x1e,
    SECOND_PAIR = 0x3c0,     /* a bit for each node id */
    SMALL_MESSAGE_MAX = 120, /* more than a heartbeat or a report, and less than a write */
    WITNESS = 5,
    GROUPS = 3,
    STEP_US = 100 * SIM_MS,
    SETTLED_US = 12 * SIM_S,
    /* limits the total time after the cut during which some vault is not served */
    OUTAGE_US = 10 * SIM_S,
};

static bool has(unsigned nodes, uint64_t id)
{
    return (nodes >> id & 1) != 0;
}

static unsigned region_of(uint64_t id)
{
    return id == WITNESS  ? 1u << id
           : id < WITNESS ? 3u << ((id - 1) | 1)
                          : 3u << (id & ~UINT64_C(1));
}

unsigned sim_cuts_voters(const struct sim_world *w, unsigned group)
{
    const unsigned second = w->options.four_regions ? SECOND_PAIR : FIRST_PAIR;

    return (group == 2 ? 0 : FIRST_PAIR) | (group == 1 ? 0 : second) | 1u << WITNESS;
}

uint8_t sim_cuts_distance(const struct sim_world *w, uint16_t group, uint64_t node_id)
{
    const uint64_t home_node = group != 2 ? 1 : w->options.four_regions ? 6 : 3;

    if (node_id == WITNESS) {
        return KL_DISTANCE_WITNESS;
    }
    return has(region_of(home_node), node_id) ? KL_DISTANCE_HOME : KL_DISTANCE_PAIR;
}

/* Returns the node that lacks some of its votes, or 0. */
static uint64_t joining_node(const struct sim_world *w)
{
    return w->options.joining ? 1 + (sim_mix(w->seed) >> 24) % WITNESS : 0;
}

/* Returns true if a majority of the voters reach each other, without the joining node. */
static bool has_connected_majority(const struct sim_world *w, unsigned voters)
{
    for (unsigned some = voters; some != 0; some = (some - 1) & voters) {
        bool connected = __builtin_popcount(some) > __builtin_popcount(voters) / 2 &&
                         !has(some, joining_node(w));

        for (uint64_t id = 1; connected && id <= w->plan.voters; id++) {
            connected = !has(some, id) || (w->cuts.broken[id] & some) == 0;
        }
        if (connected) {
            return true;
        }
    }
    return false;
}

/* Implements the conditions of "Availability" in server/docs/guarantees.md. */
static bool service_is_promised(const struct sim_world *w)
{
    const unsigned all = sim_cuts_voters(w, 0);
    bool promised = !w->options.four_regions;
    unsigned isolated = 0;

    for (uint64_t id = 1; id <= w->plan.voters; id++) {
        isolated |= (w->cuts.broken[id] | 1u << id) == all ? 1u << id : 0;
    }
    for (uint64_t id = 1; id <= w->plan.voters; id++) {
        promised = promised || (id != WITNESS && (w->cuts.broken[id] & ~isolated) == 0);
    }
    for (unsigned g = 0; g < GROUPS; g++) {
        promised = promised && has_connected_majority(w, sim_cuts_voters(w, g));
    }
    return promised;
}

bool sim_cuts_authorizes(const struct sim_node *n)
{
    return n->id != WITNESS && n->replicas[0].group != NULL &&
           kl_group_is_current(n->replicas[0].group, KL_VIEW_LEASE_US);
}

/* ---- the moment of the cut ---- */

/* Returns true once the joining node has no vote in the groups that the seed has chosen. */
static bool withdraw_votes(struct sim_world *w)
{
    const uint64_t groups = 1 + (sim_mix(w->seed) >> 32) % ((1u << GROUPS) - 1);
    bool withdrawn = true;

    for (unsigned g = 0; w->options.joining && g < GROUPS; g++) {
        withdrawn = ((groups >> g & 1) == 0 || sim_demote(w, g, joining_node(w))) && withdrawn;
    }
    return withdrawn;
}

/* Returns true once each group has the leader that the seed has chosen for it. */
static bool place_leaders(struct sim_world *w)
{
    bool placed = true;

    for (unsigned g = 0; g < GROUPS; g++) {
        const uint64_t drawn = (g == 2 && w->options.four_regions ? WITNESS + 1 : 1) +
                               (sim_mix(w->seed) >> (8 * g)) % 4;
        const uint64_t wanted = drawn == joining_node(w) ? ((drawn - 1) ^ 1) + 1 : drawn;
        struct sim_replica *leader = sim_leader(w, g);

        placed = placed && leader != NULL && leader->node->id == wanted;
        if (leader != NULL && leader->node->id != wanted && !leader->steering) {
            sim_hand_over(w, leader, wanted);
        }
    }
    return placed;
}

static void break_links(struct sim_world *w, unsigned these, unsigned those)
{
    for (uint64_t id = 1; id <= w->plan.voters; id++) {
        w->cuts.broken[id] |=
            ((has(these, id) ? those : 0) | (has(those, id) ? these : 0)) & ~(1u << id);
    }
}

/* Separates a few nodes or regions from another node, a region, a pair or all nodes. The first one
 * often has the metadata leader. */
static void choose_random_links(struct sim_world *w)
{
    const uint64_t faults = sim_range(&w->rng, 1, 4);

    for (uint64_t i = 0; i < faults; i++) {
        const uint64_t a = i == 0 && sim_chance(&w->rng, 700)
                               ? sim_leader(w, 0)->node->id
                               : sim_range(&w->rng, 1, w->plan.voters);
        const uint64_t b = sim_range(&w->rng, 1, w->plan.voters);
        const unsigned sets[] = {1u << b,     region_of(b), FIRST_PAIR,
                                 SECOND_PAIR, SECOND_PAIR,  sim_cuts_voters(w, 0)};
        const unsigned these = sim_chance(&w->rng, 700) ? 1u << a : region_of(a);

        break_links(w, these, sets[sim_below(&w->rng, sizeof sets / sizeof sets[0])]);
    }
}

static void choose_links_of_seed(struct sim_world *w)
{
    uint64_t bits = (w->options.joining ? sim_mix(w->seed) >> 40 : w->seed) % SIM_CUT_SETS;

    for (unsigned high = 2; high <= WITNESS; high++) {
        for (unsigned low = 1; low < high; low++, bits >>= 1) {
            break_links(w, 1u << high, (unsigned)(bits & 1) << low);
        }
    }
}

static void cut(struct sim_world *w)
{
    const unsigned bytes_per_s = w->options.bad_links && sim_chance(&w->rng, 500)
                                     ? (unsigned)sim_range(&w->rng, 100, 600)
                                     : 0;

    if (w->options.four_regions) {
        choose_random_links(w);
    } else if (w->options.joining && w->seed % 2 == 0) {
        break_links(w, region_of(1), region_of(3));
    } else {
        choose_links_of_seed(w);
    }
    for (uint64_t a = 1; a <= w->plan.voters; a++) {
        for (uint64_t b = 1; b <= w->plan.voters; b++) {
            if (has(w->cuts.broken[a], b) && w->options.bad_links) {
                sim_say(w, "the link from n%" PRIu64 " to n%" PRIu64 " %s", a, b,
                        bytes_per_s != 0 ? "is slow" : "drops large messages");
                sim_net_degrade(w, a, b, bytes_per_s, bytes_per_s != 0 ? 0 : SMALL_MESSAGE_MAX);
            } else if (has(w->cuts.broken[a], b)) {
                sim_say(w, "n%" PRIu64 " no longer reaches n%" PRIu64, a, b);
                sim_net_cut(w, a, b, true);
            }
        }
    }
    w->cuts.promised = service_is_promised(w);
    w->stats.cuts++;
    w->cuts.cut_us = w->cuts.settled_us = w->now_us;
}

/* ---- service ---- */

static bool is_ready(const struct sim_node *n)
{
    for (unsigned g = 0; g < GROUPS; g++) {
        if (n->replicas[g].group != NULL &&
            kl_group_readiness(n->replicas[g].group, KL_VIEW_LEASE_US) != KL_READY) {
            return false;
        }
    }
    return true;
}

/* Returns true if a principal's call to this node reaches a leader of the group that serves it. */
static bool passes_calls_on(struct sim_world *w, const struct sim_node *n, unsigned g)
{
    const struct sim_node *leader = sim_node(w, kl_group_leader(n->replicas[g].group));
    struct kl_group_status status;

    if (leader == NULL || (has(w->cuts.broken[n->id], leader->id) && !w->options.bad_links) ||
        !sim_cuts_authorizes(leader)) {
        return false;
    }
    kl_group_status(leader->replicas[g].group, &status);
    return status.ready && status.lease && sim_cuts_authorizes(n);
}

/* Returns why the vaults are not served at this moment, or NULL if they are. A node behind a bad
 * link can be ready for a while with old news of a leader. */
static const char *obstacle(struct sim_world *w)
{
    for (unsigned g = 0; g < GROUPS; g++) {
        bool any = false;

        for (uint64_t id = 1; id <= w->plan.voters; id++) {
            const struct sim_node *n = sim_node(w, id);

            if (id == WITNESS || !has(sim_cuts_voters(w, g), id) || !is_ready(n)) {
                continue;
            }
            if (passes_calls_on(w, n, g)) {
                any = true;
            } else if (!w->options.bad_links) {
                return "a ready node cannot serve every vault";
            }
        }
        if (!any) {
            return "no serving node is ready";
        }
    }
    return NULL;
}

static bool clients_were_served(const struct sim_cuts *c)
{
    bool all = true;

    for (unsigned g = 1; g < GROUPS; g++) {
        for (unsigned kind = 0; kind < SIM_SERVED_KINDS; kind++) {
            all = all && c->served_us[g][kind] > c->settled_us;
        }
    }
    return all;
}

static void watch(struct sim_world *w)
{
    struct sim_cuts *c = &w->cuts;
    const char *why = obstacle(w);

    if (why != NULL || c->elections != w->stats.elections) {
        c->elections = w->stats.elections;
        c->settled_us = w->now_us;
    }
    c->outage_us += why != NULL ? STEP_US : 0;
    if (c->outage_us > OUTAGE_US) {
        sim_fail(w, "a connected majority does not serve: %s", why);
    } else if (w->now_us - c->settled_us >= SETTLED_US && clients_were_served(c)) {
        w->stats.majorities++;
        w->stats.outage_ms += c->outage_us / SIM_MS;
        c->done = true;
    }
}

uint64_t sim_cuts_step(struct sim_world *w)
{
    struct sim_cuts *c = &w->cuts;

    if (c->cut_us == 0) {
        if (sim_clients_ready(w) && withdraw_votes(w) && place_leaders(w)) {
            cut(w);
        }
    } else if (c->promised) {
        watch(w);
    } else {
        c->done = w->now_us - c->cut_us >= SETTLED_US;
    }
    return STEP_US;
}

bool sim_cuts_done(struct sim_world *w)
{
    return w->cuts.done;
}
