/*
 * Injects the same fault on all nodes at once. Seeds with plan.together have no other faults, so
 * each episode can be checked against limits on elections and on the time without reads. Seeds with
 * plan.topology get such episodes among their other faults, and without these limits.
 *
 * A disk fault must cause no election, and no gap in linearizable reads longer than an election
 * timeout. There is one exception: a leader whose full store has cost it its view of the metadata
 * group may hand over to a node that has one. If the logs are full too, OUTAGE_US then applies,
 * because the successor must commit an entry before it serves. A fault that removes the leader may
 * cause ELECTIONS_MAX elections for each group, and reads must return within OUTAGE_US.
 */
#include "tests/sim/parts.h"

#include "server/raft/group/fitness.h"
#include "server/raft/group/impl.h"

#include <inttypes.h>
#include <string.h>

enum {
    STEP_US = 50 * SIM_MS,
    CALM_ELECTIONS = 3,    /* election timeouts without an election before an episode */
    EPISODE_ELECTIONS = 8, /* its length after reads must be back */
    ELECTIONS_MAX = 4,     /* for each group, where the fault removes the leader */
    OUTAGE_US = 20 * SIM_S,
};

struct fault {
    const char *name;
    bool reserve, exhausted, log, slow; /* what happens to every disk */
    bool pause, power;                  /* and to every process */
    bool kills_leader;                  /* in addition */
};

static const struct fault faults[] = {
    {"stores are on their reserve", .reserve = true},
    {"stores refuse all writes", .exhausted = true},
    {"logs are full", .log = true},
    {"logs and stores are full", .exhausted = true, .log = true},
    {"stores are on their reserve and the leader dies", .reserve = true, .kills_leader = true},
    {"disks are slow", .slow = true},
    {"processes are paused", .pause = true},
    {"machines lose power", .power = true},
    {"machines lose power with full stores", .reserve = true, .power = true},
};

static uint64_t timeouts_us(const struct sim_world *w, unsigned n)
{
    return (uint64_t)n * w->plan.election_ms * SIM_MS;
}

static bool removes_leader(const struct fault *f)
{
    return f->pause || f->power || f->kills_leader;
}

static unsigned nodes_n(const struct sim_world *w)
{
    return w->plan.topology ? w->plan.nodes : w->plan.voters;
}

static void set_disks(struct sim_world *w, const struct fault *f)
{
    for (unsigned i = 0; i < nodes_n(w); i++) {
        for (unsigned g = 0; g < w->plan.groups; g++) {
            struct sim_replica *r = &w->nodes[i].replicas[g];

            r->live.on_reserve = f->reserve;
            r->live.exhausted = f->exhausted;
            r->disk.slow = f->slow ? 50 : 1;
            sim_disk_set_full(&r->disk, f->log);
        }
    }
}

void sim_together_begin(struct sim_world *w)
{
    struct sim_together *t = &w->together;
    const unsigned kind = (unsigned)sim_below(&w->rng, sizeof faults / sizeof faults[0]);
    const struct fault *f = &faults[kind];
    const struct sim_replica *leader = sim_leader(w, 0);

    sim_say(w, "all %s", f->name);
    w->stats.episodes++;
    t->fault = kind + 1;
    memset(t->without_view, 0, sizeof t->without_view);
    memset(t->successors, 0, sizeof t->successors);
    t->since_us = w->now_us;
    t->served_us = removes_leader(f) ? 0 : w->now_us;
    set_disks(w, f);
    for (unsigned i = 0; i < nodes_n(w); i++) {
        struct sim_node *n = &w->nodes[i];

        if (f->pause && n->resume_us < w->now_us + timeouts_us(w, 3)) {
            n->resume_us = w->now_us + timeouts_us(w, 3);
        }
        if (n->up && (f->power || (f->kills_leader && leader != NULL && n == leader->node))) {
            sim_node_crashed(w, n, f->power);
        }
    }
}

/* Returns the time since which every group has answered a read. */
static uint64_t all_read_us(const struct sim_world *w)
{
    uint64_t at_us = UINT64_MAX;

    for (unsigned g = 0; g < w->plan.groups; g++) {
        at_us = w->together.read_us[g] < at_us ? w->together.read_us[g] : at_us;
    }
    return at_us;
}

static void wait_for_calm(struct sim_world *w)
{
    struct sim_together *t = &w->together;

    if (t->elections != w->stats.elections || sim_leader(w, 0) == NULL ||
        w->now_us > all_read_us(w) + timeouts_us(w, 1) || (w->plan.regions && !sim_watch_home(w))) {
        t->elections = w->stats.elections;
        t->since_us = w->now_us;
    } else if (w->now_us - t->since_us >= timeouts_us(w, CALM_ELECTIONS)) {
        sim_together_begin(w);
    }
}

static enum kl_fit fitness_seen_by(struct sim_node *n, uint64_t id)
{
    return kl_fitness_of(n->fitness, id, n->clock.mono_us(n));
}

/* Returns a bit for the id of each node that the leader now considers fit. */
static unsigned fit_nodes(struct sim_node *leader)
{
    unsigned fit = 0;

    for (unsigned id = 1; id <= nodes_n(leader->w); id++) {
        fit |= fitness_seen_by(leader, id) == KL_FIT ? 1u << id : 0;
    }
    return fit;
}

/* A store that refuses all writes may miss a metadata entry that another store has just applied. A
 * leader of vaults on that node loses its view, and must hand over to a node that has one. That
 * node may lose its own view before the transfer has finished. */
static void allow_required_transfer(struct sim_world *w, unsigned g)
{
    struct sim_together *t = &w->together;
    const struct sim_replica *r = sim_leader(w, g);
    enum kl_fit fit;

    if (r == NULL || r->group_id == 0 || r->node->fitness == NULL || !r->live.exhausted) {
        return;
    }
    fit = fitness_seen_by(r->node, r->node->id);
    if (t->without_view[g] != 0 && t->without_view[g] != r->node->id &&
        (fit == KL_FIT || (t->successors[g] >> r->node->id & 1) != 0)) {
        t->without_view[g] = 0;
        t->elections++;
        if (r->disk.full) { /* The successor serves only after the logs have taken an entry. */
            t->since_us = w->now_us;
            t->served_us = 0;
        }
    } else if (fit == KL_FIT_NO_VIEW) {
        t->without_view[g] = r->node->id;
    }
    if (r->group->step == KL_STEP_IDLE) {
        t->successors[g] = fit_nodes(r->node);
    }
}

static void watch_episode(struct sim_world *w)
{
    struct sim_together *t = &w->together;
    const struct fault *f = &faults[t->fault - 1];
    const uint64_t elections = w->stats.elections - t->elections;
    const uint64_t read_us = all_read_us(w);
    struct sim_replica *leader = sim_leader(w, 0);

    if (w->options.sabotage == SIM_SABOTAGE_RESTLESS && leader != NULL) {
        sim_hand_over(w, leader, 0);
    }
    if (t->served_us == 0 && read_us > t->since_us + timeouts_us(w, 4)) {
        t->served_us = w->now_us;
    }
    if (elections > (removes_leader(f) ? ELECTIONS_MAX * w->plan.groups : 0)) {
        sim_fail(w, "%" PRIu64 " elections while all %s", elections, f->name);
    } else if (t->served_us == 0 ? w->now_us > t->since_us + OUTAGE_US
                                 : w->now_us > read_us + timeouts_us(w, 1)) {
        sim_fail(w, "no reads while all %s", f->name);
    } else if (t->served_us != 0 && w->now_us - t->served_us >= timeouts_us(w, EPISODE_ELECTIONS)) {
        sim_together_end(w);
    }
}

uint64_t sim_together_step(struct sim_world *w)
{
    if (w->together.fault == 0) {
        wait_for_calm(w);
    } else {
        for (unsigned g = 0; g < w->plan.groups; g++) {
            allow_required_transfer(w, g);
        }
        watch_episode(w);
    }
    return STEP_US;
}

void sim_together_end(struct sim_world *w)
{
    if (w->together.fault != 0) {
        sim_say(w, "the common fault ends");
        set_disks(w, &(struct fault){.name = NULL});
        w->together.fault = 0;
        w->together.since_us = w->now_us;
    }
}

void sim_together_read(struct sim_node *n)
{
    struct sim_world *w = n->w;

    for (unsigned g = 0; w->plan.together && w->troubled && g < w->plan.groups; g++) {
        struct kl_group *group = n->replicas[g].group;
        struct kl_read read;

        if (group != NULL && w->now_us >= w->together.read_us[g] + STEP_US &&
            kl_group_read_begin(group, &read) == KL_OK &&
            kl_group_read_end(group, &read) == KL_OK) {
            w->together.read_us[g] = w->now_us;
        }
    }
}
