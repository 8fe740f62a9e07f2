/*
 * Checks the propagation barrier (server/raft/group/propagation.c). A replica may make decisions
 * from its local state while it holds a view lease. Once an acknowledged write has passed the
 * barrier at the leader, no replica may decide from a state that lacks that write.
 */
#include "tests/sim/parts.h"

#include "common/alloc.h"

#include <inttypes.h>

enum { PAST = 64 };

struct sim_settled {
    struct {
        uint64_t at_us, index;
    } past[PAST]; /* a ring; some may not have happened yet, since nodes act ahead of one another */
    size_t n;
};

struct propagating {
    struct kl_propagation settle; /* first */
    struct sim_replica *replica;
    uint64_t index;
};

void sim_settle_init(struct sim_world *w)
{
    w->settled = sim_zalloc(&w->heap, SIM_GROUPS_MAX * sizeof *w->settled);
}

void sim_settle_done(struct sim_world *w)
{
    sim_free(w->settled);
}

static void settled(struct kl_propagation *settle, enum kl_status status)
{
    struct propagating *s = (struct propagating *)settle;
    struct sim_world *w = s->replica->node->w;
    struct sim_settled *all = &w->settled[sim_group_at(w, s->replica->group_id)];

    if (status == KL_OK) {
        all->past[all->n % PAST].at_us = sim_now(w);
        all->past[all->n % PAST].index = s->index;
        all->n++;
        w->stats.settled++;
    }
    kl_free(s);
}

void sim_settle_start(struct sim_replica *r, uint64_t index)
{
    const struct sim_world *w = r->node->w;
    struct propagating *s;

    if (w->plan.view_lease_us == 0) {
        return;
    }
    s = kl_calloc(1, sizeof *s);
    s->settle.lease_us = w->options.sabotage == SIM_SABOTAGE_HASTY ? SIM_MS : w->plan.view_lease_us;
    s->settle.done = settled;
    s->replica = r;
    s->index = index;
    if (kl_group_await_propagation(r->group, &s->settle) != KL_OK) {
        kl_free(s);
    }
}

static uint64_t settled_by(const struct sim_settled *all, uint64_t at_us)
{
    uint64_t index = 0;

    for (size_t i = 0; i < PAST && i < all->n; i++) {
        if (all->past[i].at_us <= at_us && all->past[i].index > index) {
            index = all->past[i].index;
        }
    }
    return index;
}

uint64_t sim_settled_index(struct sim_world *w, uint16_t group_id)
{
    return settled_by(&w->settled[sim_group_at(w, group_id)], sim_now(w));
}

void sim_settle_check(struct sim_node *n)
{
    struct sim_world *w = n->w;

    if (w->plan.paused) {
        return; /* A paused machine overstays its lease. requests.c checks each call instead. */
    }
    for (unsigned g = 0; w->plan.view_lease_us != 0 && g < w->plan.groups; g++) {
        const struct sim_replica *r = &n->replicas[g];
        uint64_t applied;
        uint64_t age_us;
        uint64_t must;

        if (r->group == NULL || kl_group_age(r->group, &applied, &age_us) != KL_OK ||
            age_us > w->plan.view_lease_us) {
            continue;
        }
        must = settled_by(&w->settled[g], sim_now(w));
        if (applied < must) {
            sim_fail(w,
                     "n%" PRIu64 " g%u decides by what it has at %" PRIu64 ", but %" PRIu64
                     " has settled",
                     n->id, r->group_id, applied, must);
        }
    }
}
