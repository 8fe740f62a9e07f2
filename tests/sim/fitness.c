/*
 * Runs a node's fitness reports, as the watchdog of kluisd does. The reports share the links with
 * Raft messages and start with the byte 1, which no Raft message does.
 */
#include "tests/sim/parts.h"

#include "server/identity/authority.h"
#include "server/raft/group/fitness.h"

#include <assert.h>
#include <string.h>

enum { MARK = 1, LETTER_MAX = 256 + KL_FITNESS_PROBE_BYTES };

void sim_fitness_start(struct sim_node *n)
{
    const struct sim_plan *p = &n->w->plan;
    enum kl_status st;

    n->fitness = NULL;
    /* Reports cost events, so runs with a single group of one region do without them. */
    if (n->w->options.sabotage == SIM_SABOTAGE_NO_FITNESS || !(p->directory || p->regions)) {
        return;
    }
    st = kl_fitness_new(n->id, p->election_ms, KL_VIEW_LEASE_US, &n->fitness);
    assert(st == KL_OK);
    (void)sim_schedule(n->w, SIM_EV_REPORT, n, 0);
}

static void send(void *ctx, uint64_t to_node, enum kl_lane lane, struct kl_bytes report)
{
    struct sim_node *n = ctx;
    uint8_t letter[LETTER_MAX];

    assert(report.len < sizeof letter);
    letter[0] = MARK;
    memcpy(letter + 1, report.ptr, report.len);
    sim_net_send(n->w, &n->replicas[0], to_node, lane, kl_bytes_of(letter, report.len + 1));
}

void sim_fitness_report(struct sim_node *n)
{
    struct sim_world *w = n->w;
    struct kl_fitness_round round = {
        .now_us = n->clock.mono_us(n), .address = n->address, .send = send, .ctx = n};

    for (unsigned g = 0; g < w->plan.groups; g++) {
        if (n->replicas[g].group != NULL && !n->replicas[g].closing) {
            round.groups[round.groups_n++] = n->replicas[g].group;
        }
    }
    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if (id != n->id && sim_net_connected(w, n->id, id)) {
            round.peers[round.peers_n++] = id;
        }
    }
    kl_fitness_report(n->fitness, &round);
    (void)sim_schedule(w, SIM_EV_REPORT, n, (uint64_t)KL_FITNESS_PERIOD_MS * SIM_MS);
}

bool sim_fitness_home_distrusts_a_link(struct sim_world *w)
{
    for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
        struct sim_node *n = &w->nodes[i];

        if (!n->up || n->fitness == NULL || sim_distance(n->id) != KL_DISTANCE_HOME) {
            continue;
        }
        for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
            struct kl_voter_links links;

            kl_fitness_links(n->fitness, &id, 1, n->clock.mono_us(n), &links);
            if (sim_net_connected(w, n->id, id) && !links.reliable) {
                return true;
            }
        }
    }
    return false;
}

bool sim_fitness_letter(struct sim_node *n, uint64_t from, struct kl_bytes message)
{
    if (message.len == 0 || message.ptr[0] != MARK) {
        return false;
    }
    if (n->fitness != NULL) {
        kl_fitness_receive(n->fitness, from, kl_bytes_of(message.ptr + 1, message.len - 1),
                           n->clock.mono_us(n));
    }
    return true;
}
