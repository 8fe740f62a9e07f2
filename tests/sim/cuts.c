/*
 * Cuts a fixed set of links among five nodes: two in west, two in east and a witness. They hold the
 * metadata group and one vault group for each region. The seed modulo 1,024 has one bit for each of
 * the ten links, so 1,024 consecutive seeds try all sets. The seed also chooses the leaders at the
 * moment of the cut.
 *
 * If three nodes still reach each other, the cluster must settle. For longer than a view lease, no
 * election may then take place, and both regions' vaults must be served: principals write and read
 * them, a node is ready, and every ready node can pass calls to the leaders. With any other set, only
 * the safety properties are checked, as in every run.
 */
#include "tests/sim/parts.h"

#include "server/identity/authority.h"

#include <inttypes.h>

enum {
    NODES = 5,
    WITNESS = 5,
    GROUPS = 3,
    STEP_US = 100 * SIM_MS,
    SETTLED_US = 12 * SIM_S,
    /* limits the total time after the cut during which some vault is not served */
    OUTAGE_US = 10 * SIM_S,
};

static bool is_cut(const struct sim_world *w, uint64_t a, uint64_t b)
{
    const uint64_t low = a < b ? a : b;
    const uint64_t high = a < b ? b : a;

    return a != b && (w->seed % SIM_CUT_SETS >> ((high - 1) * (high - 2) / 2 + low - 1) & 1) != 0;
}

static bool has_connected_majority(const struct sim_world *w)
{
    for (uint64_t a = 1; a <= NODES; a++) {
        for (uint64_t b = a + 1; b <= NODES; b++) {
            for (uint64_t c = b + 1; c <= NODES; c++) {
                if (!is_cut(w, a, b) && !is_cut(w, a, c) && !is_cut(w, b, c)) {
                    return true;
                }
            }
        }
    }
    return false;
}

uint8_t sim_cuts_distance(uint16_t group, uint64_t node_id)
{
    const uint16_t home_group = node_id <= 2 ? 1 : 2;

    if (node_id == WITNESS) {
        return KL_DISTANCE_WITNESS;
    }
    return (group == 0 ? 1 : group) == home_group ? KL_DISTANCE_HOME : KL_DISTANCE_PAIR;
}

bool sim_cuts_authorizes(const struct sim_node *n)
{
    return n->id != WITNESS && n->replicas[0].group != NULL &&
           kl_group_is_current(n->replicas[0].group, KL_VIEW_LEASE_US);
}

/* ---- the moment of the cut ---- */

/* Returns true once each group has the leader that the seed has chosen for it. */
static bool place_leaders(struct sim_world *w)
{
    bool placed = true;

    for (unsigned g = 0; g < GROUPS; g++) {
        const uint64_t wanted = 1 + (sim_mix(w->seed) >> (8 * g)) % (NODES - 1);
        struct sim_replica *leader = sim_leader(w, g);

        placed = placed && leader != NULL && leader->node->id == wanted;
        if (leader != NULL && leader->node->id != wanted && !leader->steering) {
            sim_hand_over(w, leader, wanted);
        }
    }
    return placed;
}

static void cut(struct sim_world *w)
{
    for (uint64_t a = 1; a <= NODES; a++) {
        for (uint64_t b = 1; b <= NODES; b++) {
            if (is_cut(w, a, b)) {
                sim_say(w, "n%" PRIu64 " no longer reaches n%" PRIu64, a, b);
                sim_net_cut(w, a, b, true);
            }
        }
    }
    w->stats.cuts++;
    w->cuts.cut_us = w->cuts.settled_us = w->now_us;
}

/* ---- service ---- */

static bool is_ready(const struct sim_node *n)
{
    for (unsigned g = 0; g < GROUPS; g++) {
        if (kl_group_readiness(n->replicas[g].group, KL_VIEW_LEASE_US) != KL_READY) {
            return false;
        }
    }
    return true;
}

/* Returns true if a principal's call to this node reaches a leader that serves it, in any group. */
static bool passes_calls_on(struct sim_world *w, const struct sim_node *n)
{
    for (unsigned g = 0; g < GROUPS; g++) {
        const struct sim_node *leader = sim_node(w, kl_group_leader(n->replicas[g].group));
        struct kl_group_status status;

        if (leader == NULL || is_cut(w, n->id, leader->id) || !sim_cuts_authorizes(leader)) {
            return false;
        }
        kl_group_status(leader->replicas[g].group, &status);
        if (!status.ready || !status.lease) {
            return false;
        }
    }
    return sim_cuts_authorizes(n);
}

/* Returns why the vaults are not served at this moment, or NULL if they are. */
static const char *obstacle(struct sim_world *w)
{
    bool any = false;

    for (uint64_t id = 1; id < WITNESS; id++) {
        const struct sim_node *n = sim_node(w, id);

        if (is_ready(n) && !passes_calls_on(w, n)) {
            return "a ready node cannot serve every vault";
        }
        any = any || is_ready(n);
    }
    return any ? NULL : "no serving node is ready";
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
        if (sim_clients_ready(w) && place_leaders(w)) {
            cut(w);
        }
    } else if (has_connected_majority(w)) {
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
