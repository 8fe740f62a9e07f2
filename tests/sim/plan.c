/* Derives the parameters of a simulation, such as its cluster shape and faults, from the seed. */
#include "tests/sim/parts.h"

#include "server/identity/authority.h"

/* Chooses some seeds for together.c and removes all other faults from their plan, because those
 * would cause extra elections. */
static void plan_together(struct sim_world *w)
{
    struct sim_plan *p = &w->plan;

    if (p->topology || p->paused ||
        (!w->options.together && (w->options.members || w->options.reorder || p->flaps ||
                                  (sim_mix(w->seed) >> 12) % 16 != 0))) {
        return;
    }
    p->together = p->fifo = true;
    p->crashes = p->partitions = p->pauses = p->stalls = p->disk_faults = false;
    p->clock_jumps = p->transfers = p->members = p->flaps = false;
    p->loss_1000 = p->dup_1000 = 0;
    p->fault_us = UINT64_C(40) * p->election_ms * SIM_MS;
}

/* With the option, turns the plan into one with changing regions. operator.c chooses the nodes. */
static void plan_topology(struct sim_world *w)
{
    struct sim_plan *p = &w->plan;

    if (!w->options.topology) {
        return;
    }
    p->topology = p->directory = true;
    p->vault = p->regions = p->members = p->flaps = false;
    p->groups = 1;
    p->partitions = sim_chance(&w->rng, 800);
    p->transfers = sim_chance(&w->rng, 400);
    p->fault_us = sim_range(&w->rng, 8, 20) * SIM_S;
    p->heal_us = 180 * SIM_S; /* Most of a procedure may still lie ahead. */
    p->failback_ms = (unsigned)sim_range(&w->rng, 500, 8000);
    p->vaults = (unsigned)sim_range(&w->rng, 1, p->names);
}

/* With the option, turns the plan into one for cuts.c, with the default timers of kluisd. */
static void plan_cuts(struct sim_world *w)
{
    const struct sim_plan drawn = w->plan;

    if (!w->options.cuts) {
        return;
    }
    w->plan = (struct sim_plan){
        .cuts = true,
        .voters = w->options.four_regions ? 9 : 5,
        .groups = 3,
        .directory = true,
        .vault = true,
        .clients = 4,
        .names = 2,
        .election_ms = 800,
        .tick_ms = 100,
        .failback_ms = 2000,
        .fault_us = 120 * SIM_S,
        .heal_us = 60 * SIM_S,
        .latency_us = drawn.latency_us,
        .jitter_us = drawn.jitter_us,
        .fifo = true,
        .log_keep_bytes = drawn.log_keep_bytes,
        .day_ms = drawn.day_ms,
        .think_us = 300 * SIM_MS,
        .view_lease_us = KL_VIEW_LEASE_US,
    };
}

/* With the option, turns the plan into one with permissions in which machines are paused. */
static void plan_paused(struct sim_world *w)
{
    struct sim_plan *p = &w->plan;

    if (!w->options.paused) {
        return;
    }
    p->paused = p->directory = p->vault = true;
    p->groups = 2;
    p->voters = p->voters == 1 && !p->members ? 5 : p->voters;
    p->view_lease_us = UINT64_C(10) * p->election_ms * SIM_MS;
    p->fault_us = 4 * p->view_lease_us;
    p->clock_jumps = p->flaps = false;
}

static void plan_variants(struct sim_world *w)
{
    struct sim_plan *p = &w->plan;

    plan_paused(w);
    plan_topology(w);
    plan_together(w);
    plan_cuts(w);
    p->leases = !p->paused && (sim_mix(w->seed) >> 56) % 4 == 0;
    /* The tests that look for an injected bug start from known seeds, which must not change. */
    p->followers =
        w->options.followers || (w->seed % 2 == 0 && !p->cuts && w->options.workarounds_off == 0 &&
                                 w->options.sabotage == SIM_SABOTAGE_NONE);
}

/* Each seed selects a different cluster and different faults. Small clusters run for longer, so
 * that all seeds take about the same CPU time. */
void sim_plan_draw(struct sim_world *w)
{
    struct sim_rng *r = &w->rng;
    struct sim_plan *p = &w->plan;
    static const unsigned sizes[] = {1, 3, 3, 3, 3, 3, 5, 5};
    uint64_t groups = sim_below(r, 8);

    p->voters = sizes[sim_below(r, sizeof sizes / sizeof sizes[0])];
    if (w->options.members && p->voters > 3) {
        p->voters = 1; /* changes tell most in small clusters */
    }
    p->vault = groups != 0;
    p->directory = groups < 2;
    p->groups = (p->vault ? 1u : 0u) + (p->directory ? 1u : 0u);
    p->clients = (unsigned)sim_range(r, 2, 6);
    p->names = (unsigned)sim_range(r, 1, 3);
    p->election_ms = sim_chance(r, 500) ? 1000 : (unsigned)sim_range(r, 300, 1500);
    p->tick_ms = p->election_ms >= 600 ? 100 : 50;
    p->fault_us = sim_range(r, 8, p->voters == 5 || p->groups == 2 ? 16 : 24) * SIM_S;
    p->heal_us = 60 * SIM_S;
    p->latency_us = (unsigned)sim_skewed(r, 50, 20 * SIM_MS);
    p->jitter_us = (unsigned)sim_skewed(r, 50, 20 * SIM_MS);
    p->fifo = sim_chance(r, 600);
    p->loss_1000 = p->fifo || sim_chance(r, 500) ? 0 : (unsigned)sim_below(r, 50);
    p->dup_1000 = p->fifo ? 0 : (unsigned)sim_below(r, 50);
    p->bulk_us = sim_chance(r, 700) ? 0 : (unsigned)sim_skewed(r, SIM_MS, 2 * SIM_S);
    p->log_keep_bytes = sim_chance(r, 700) ? 1024 : 0;
    p->day_ms = sim_range(r, 50, 1000);
    p->think_us = (unsigned)sim_range(r, 20, 400) * SIM_MS;
    p->crashes = sim_chance(r, 800);
    p->partitions = p->voters > 1 && sim_chance(r, 800);
    p->pauses = sim_chance(r, 600);
    p->stalls = sim_chance(r, 300);
    p->disk_faults = sim_chance(r, 400);
    p->clock_jumps = sim_chance(r, 250);
    p->transfers = p->voters > 1 && sim_chance(r, 400);
    p->members = sim_chance(r, 300);
    if (w->options.members) {
        p->members = true;
        p->crashes = true;
    }
    if (w->options.reorder) {
        p->fifo = false;
        p->loss_1000 = 50;
        p->dup_1000 = 50;
        p->partitions = p->voters > 1;
    }
    if (p->voters == 5 && sim_chance(r, 700)) {
        p->regions = true;
        p->members = false;
        p->election_ms = 1000; /* round trips are well within it: who is slow is not handed to */
        p->tick_ms = 100;
        p->failback_ms = (unsigned)sim_range(r, 500, 4000);
    }
    if (w->options.flaps) {
        p->crashes = p->partitions = p->pauses = p->stalls = p->disk_faults = false;
        p->clock_jumps = p->transfers = p->members = false;
    }
    /* Not drawn: whoever has none tells the same story as before there were any. */
    p->flaps = p->voters == 3 && !p->members && (w->options.flaps || sim_mix(w->seed) % 10 == 0);
    p->certificates = p->vault && (sim_mix(w->seed) >> 20) % 4 == 0;
    if (w->options.sabotage == SIM_SABOTAGE_HASTY || (sim_mix(w->seed) >> 28) % 3 == 0) {
        p->view_lease_us = ((sim_mix(w->seed) >> 34) % 8 + 2) * p->election_ms * SIM_MS;
    }
    p->shred_ms =
        (sim_mix(w->seed) >> 40) % 2 == 0 ? (unsigned)(sim_mix(w->seed) >> 44) % 8000 + 400 : 0;
    plan_variants(w);
    p->nodes = p->voters + (p->members ? 3 : 0);
}

uint8_t sim_distance(uint64_t node_id)
{
    return node_id <= 2 ? KL_DISTANCE_HOME : node_id <= 4 ? KL_DISTANCE_PAIR : KL_DISTANCE_WITNESS;
}
