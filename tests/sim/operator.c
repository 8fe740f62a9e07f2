/*
 * Simulates an operator who follows a procedure of the manual while the faults continue. Like the
 * Regions handlers, each command is checked by kl_topology_plan() at the metadata leader. The
 * operator repeats it, also after a refusal, until the stored topology shows its effect.
 */
#include "tests/sim/work.h"

#include "common/alloc.h"
#include "server/moves/step.h"
#include "server/topology/record.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { SHARDS = 2, REPEAT_US = 300 * SIM_MS };

static const char west[] = "west";
static const char east[] = "east";
static const char north[] = "north";
static const char hill[] = "hill"; /* the region of the witness */

/* ---- procedures ---- */

static void order(struct sim_regions *s, struct sim_order o)
{
    assert(s->script_n < SIM_SCRIPT_MAX);
    s->script[s->script_n++] = o;
}

static void add_region(struct sim_regions *s, const char *region)
{
    order(s, (struct sim_order){SIM_ADD, region, NULL});
    order(s, (struct sim_order){SIM_NODES, region, NULL});
}

static void grow(struct sim_regions *s)
{
    add_region(s, east);
    add_region(s, hill);
    order(s, (struct sim_order){SIM_PAIR, west, east});
}

static void retire(struct sim_regions *s)
{
    order(s, (struct sim_order){SIM_EVACUATE, west, east});
    order(s, (struct sim_order){SIM_REMOVE, west, NULL});
}

static void replace(struct sim_regions *s, bool add_first)
{
    order(s, (struct sim_order){SIM_LOSE, west, NULL});
    if (add_first) {
        add_region(s, north);
    }
    retire(s);
    if (!add_first) {
        add_region(s, north);
    }
    order(s, (struct sim_order){SIM_PAIR, east, north});
}

/* Dissolves the pair and restores it, so that nodes return to groups whose replicas they have
 * shredded or are about to shred. */
static void pair_again(struct sim_regions *s, bool by_way_of_north)
{
    if (by_way_of_north) {
        add_region(s, north);
    }
    order(s, (struct sim_order){SIM_PAIR, west, by_way_of_north ? north : ""});
    order(s, (struct sim_order){SIM_PAIR, west, east});
}

/* Gives the next `count` node ids to a region. */
static void place_nodes(struct sim_world *w, const char *region, unsigned count)
{
    while (count-- > 0) {
        w->regions->region_of[++w->plan.nodes] = region;
    }
}

static void configure_region(struct kl_topology *t, const char *name, const char *pair)
{
    struct kl_region *region = &t->regions[t->regions_n];

    (void)snprintf(region->name, sizeof region->name, "%s", name);
    (void)snprintf(region->geography, sizeof region->geography, "sim");
    (void)snprintf(region->pair, sizeof region->pair, "%s", pair);
    region->shards = 1;
    if (name != hill) {
        t->groups[t->groups_n++] =
            (struct kl_shard){.id = (uint16_t)(t->regions_n + 1), .region = (uint8_t)t->regions_n};
        t->next_group = (uint16_t)(t->regions_n + 2);
    }
    t->regions_n++;
}

static void draw_one_site(struct sim_world *w, unsigned size, bool grows)
{
    struct sim_regions *s = w->regions;

    place_nodes(w, west, size);
    w->plan.voters = w->plan.nodes;
    configure_region(&s->first, west, "");
    if (!grows) {
        order(s, (struct sim_order){SIM_SHARDS, west, NULL});
        return;
    }
    place_nodes(w, east, size == 3 ? 2 : size);
    place_nodes(w, hill, 1);
    grow(s);
    if (size < 3 && sim_chance(&w->rng, 300)) {
        order(s, (struct sim_order){SIM_LOSE, west, NULL});
    }
}

static void draw_two_regions(struct sim_world *w, unsigned size, uint64_t procedure)
{
    struct sim_regions *s = w->regions;

    place_nodes(w, west, size);
    place_nodes(w, east, size);
    place_nodes(w, hill, 1);
    w->plan.voters = w->plan.nodes;
    place_nodes(w, north, size);
    configure_region(&s->first, west, east);
    configure_region(&s->first, east, west);
    configure_region(&s->first, hill, "");
    if (sim_chance(&w->rng, 150)) {
        order(s, (struct sim_order){SIM_SHARDS, sim_chance(&w->rng, 500) ? west : east, NULL});
    }
    if (procedure < 2) {
        replace(s, procedure == 0);
    } else if (procedure == 2) {
        retire(s);
    } else if (procedure == 3) {
        pair_again(s, sim_chance(&w->rng, 500));
    } else if (size == 2 && sim_chance(&w->rng, 700)) {
        add_region(s, north);
        order(s, (struct sim_order){SIM_LOSE_FOUNDER, north, NULL});
    } /* Otherwise the vaults only move. */
}

void sim_regions_init(struct sim_world *w)
{
    struct sim_plan *p = &w->plan;
    struct sim_regions *s;
    uint64_t procedure;

    if (!p->topology) {
        return;
    }
    s = w->regions = sim_zalloc(&w->heap, sizeof *s);
    procedure = sim_below(&w->rng, 8);
    p->nodes = 0;
    if (procedure < 5) {
        draw_two_regions(w, sim_chance(&w->rng, 500) ? 2 : 1, procedure);
    } else {
        draw_one_site(w, procedure == 5 ? 3 : (unsigned)sim_range(&w->rng, 1, 3), procedure != 5);
    }
    p->flaps = p->voters == 3 && sim_chance(&w->rng, 150);
    s->topology = s->first;
    s->calm_steps = s->script_n == 0 || sim_chance(&w->rng, 400)
                        ? 0
                        : (unsigned)sim_below(&w->rng, s->script_n);
    s->move_1000 = (unsigned)sim_range(&w->rng, 20, 300);
    s->cancel_1000 = sim_chance(&w->rng, 400) ? 0 : (unsigned)sim_range(&w->rng, 10, 200);
    s->aim_1000 = sim_chance(&w->rng, 300) ? 0 : (unsigned)sim_range(&w->rng, 20, 250);
    s->batch = sim_chance(&w->rng, 500) ? (unsigned)sim_range(&w->rng, 8, 32) : 256;
}

void sim_regions_done(struct sim_world *w)
{
    sim_free(w->regions);
}

bool sim_regions_calm(const struct sim_world *w)
{
    return w->plan.topology &&
           (!sim_clients_ready(w) || w->regions->script_at < w->regions->calm_steps);
}

bool sim_is_witness(const struct sim_world *w, uint64_t node_id)
{
    return w->regions->region_of[node_id] == hill;
}

/* ---- proposing ---- */

struct errand {
    struct kl_proposal proposal; /* first */
    struct sim_replica *replica;
};

static void errand_done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                        struct kl_bytes result)
{
    struct sim_replica *r = ((struct errand *)p)->replica;

    (void)result;
    if (status == KL_OK) {
        sim_watch_acked(r->node->w, r, index);
    }
    r->errands--;
    kl_free(p);
}

void sim_propose(struct sim_replica *r, const Kluis__Log__Command *command)
{
    struct errand *e = kl_calloc(1, sizeof *e);

    e->proposal = (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX), .done = errand_done};
    e->replica = r;
    if (kl_move_pack(&command->base, &e->proposal.command) == KL_OK &&
        kl_group_propose(r->group, &e->proposal) == KL_OK) {
        r->errands++;
        return;
    }
    kl_buf_wipe(&e->proposal.command);
    kl_free(e);
}

/* ---- commands ---- */

/* Fills in the nodes of the world's scratch census as this node sees them. */
static enum kl_status count_nodes(struct sim_node *n, const struct kl_view *metadata)
{
    struct kl_census *c = &n->w->regions->census;
    enum kl_status st = kl_census_read_nodes(metadata, c);

    for (size_t i = 0; st == KL_OK && i < c->nodes_n; i++) {
        c->nodes[i].connected = sim_net_connected(n->w, n->id, c->nodes[i].id);
    }
    return st;
}

static void propose_topology(struct sim_replica *r, const struct kl_topology *next)
{
    struct kl_topology_command *c = kl_malloc(sizeof *c);

    kl_topology_command_init(c, next);
    sim_propose(r, &c->command);
    kl_free(c);
}

static void propose_removal(struct sim_replica *r, uint64_t node_id)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeMark mark = KLUIS__LOG__NODE_MARK__INIT;

    mark.node_ids = &node_id;
    mark.n_node_ids = 1;
    mark.mark = KLUIS__LOG__NODE_MARK__MARK__REMOVE;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_MARK;
    command.node_mark = &mark;
    sim_propose(r, &command);
}

static void request(struct sim_replica *r, const struct kl_view *view, const struct kl_topology *t,
                    struct kl_region_request asked)
{
    struct sim_regions *s = r->node->w->regions;
    struct kl_topology *next = &s->step.next;

    asked.now_ms = sim_true_wall_ms(r->node->w);
    s->refusal[0] = '\0';
    if (count_nodes(r->node, view) == KL_OK && kl_census_count_vaults(view, &s->census) == KL_OK &&
        kl_topology_plan(t, &s->census, &asked, next, s->refusal) == KL_OK) {
        propose_topology(r, next);
    }
    sim_say(r->node->w, "the operator asks to %s %s: %s", kl_region_action_name(asked.action),
            asked.name, s->refusal);
}

static void add_node(struct sim_replica *r, const struct kl_view *view, const struct kl_topology *t,
                     struct sim_node *n)
{
    struct sim_regions *s = n->w->regions;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeAdd add = KLUIS__LOG__NODE_ADD__INIT;
    struct sim_node_details details = {.name = ""};

    sim_node_details(n, &details);
    add.node = &details.record;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_ADD;
    command.node_add = &add;
    if (count_nodes(r->node, view) == KL_OK &&
        kl_topology_may_add(t, &s->census, details.region, details.record.witness, s->refusal,
                            sizeof s->refusal) == KL_OK) {
        sim_propose(r, &command);
    }
}

/* Adds the region's nodes and starts them. Returns true once all of them have a record. */
static bool add_nodes(struct sim_replica *r, const struct kl_view *view,
                      const struct kl_topology *t, const char *region)
{
    struct sim_world *w = r->node->w;

    for (uint64_t id = 1; id <= w->plan.nodes; id++) {
        struct sim_node *n = sim_node(w, id);
        Kluis__Store__NodeRecord *record = NULL;

        if (w->regions->region_of[id] != region || n->member) {
            continue;
        }
        if (kl_core_node(view, NULL, id, &record) != KL_OK) {
            add_node(r, view, t, n);
            return false;
        }
        kl_pb_wipe_free(&record->base, &kl_pb_allocator);
        n->wanted = n->member = true;
        w->regions->noted[id] = r->node->work->known & ~r->node->work->removed;
        w->stats.joins++;
        sim_schedule(w, SIM_EV_NODE_START, NULL, sim_skewed(&w->rng, 1, 2 * SIM_S))->a = id;
    }
    return true;
}

/* Ends the region's nodes permanently. The data of a lost region is never seen again. */
static void switch_off(struct sim_world *w, const char *region, bool lost)
{
    for (uint64_t id = 1; id <= w->plan.nodes; id++) {
        struct sim_node *n = sim_node(w, id);

        if (w->regions->region_of[id] != region || !n->member) {
            continue;
        }
        n->wanted = n->member = false;
        if (lost) {
            sim_faults_kill(w, n);
        } else {
            sim_node_stop(w, n);
        }
    }
}

/* Ends the node that must bootstrap the region's group, and then removes it from the cluster.
 * Returns true once that is done, or if the group has become active first. */
static bool lose_founder(struct sim_replica *r, const struct kl_view *view,
                         const struct kl_topology *t, const char *region)
{
    struct sim_world *w = r->node->w;
    struct sim_regions *s = w->regions;
    const struct kl_shard *newest = &t->groups[t->groups_n - 1];
    Kluis__Store__NodeRecord *record = NULL;
    bool removed;

    if (s->lost_founder == 0) {
        struct sim_node *n = sim_node(w, newest->bootstrap_node);

        if (n == NULL || s->region_of[n->id] != region) {
            return false;
        }
        if (newest->state == KL_SHARD_CREATING) {
            s->lost_founder = n->id;
            n->wanted = n->member = false;
            sim_faults_kill(w, n);
        }
        return s->lost_founder == 0;
    }
    removed = kl_core_node(view, NULL, s->lost_founder, &record) == KL_OK && record->removed;
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    if (!removed) {
        propose_removal(r, s->lost_founder);
    }
    return removed;
}

/* Returns true if the order has had its effect. Otherwise it gives the command again. */
static bool follow(struct sim_replica *r, const struct kl_view *view, const struct kl_topology *t,
                   const struct sim_order *o)
{
    struct sim_world *w = r->node->w;
    const struct kl_region *region = kl_topology_region(t, o->region);
    struct kl_region_request asked = {.action = KL_REGION_UPDATE, .name = o->region};
    bool done = false;

    switch (o->what) {
    case SIM_NODES:
        return add_nodes(r, view, t, o->region);
    case SIM_LOSE_FOUNDER:
        return lose_founder(r, view, t, o->region);
    case SIM_LOSE:
        /* A cluster survives the loss of a region only when its groups have all their voters. */
        if (!sim_regions_settled(w)) {
            return false;
        }
        w->stats.region_losses++;
        switch_off(w, o->region, true);
        return true;
    case SIM_ADD:
        asked.action = KL_REGION_ADD;
        asked.geography = "sim";
        done = region != NULL;
        break;
    case SIM_PAIR:
        asked.pair = o->other;
        done = region != NULL && strcmp(region->pair, o->other) == 0;
        break;
    case SIM_SHARDS:
        asked.shards = SHARDS;
        done = region != NULL && region->shards == SHARDS;
        break;
    case SIM_EVACUATE:
        asked.action = KL_REGION_EVACUATE;
        asked.to = o->other;
        done = region != NULL && region->evacuating;
        break;
    case SIM_REMOVE:
        asked.action = KL_REGION_REMOVE;
        if (region == NULL) {
            w->stats.removals++;
            switch_off(w, o->region, false);
        }
        done = region == NULL;
        break;
    }
    if (!done) {
        request(r, view, t, asked);
    }
    return done;
}

void sim_operator_step(struct sim_replica *r, const struct kl_view *view,
                       const struct kl_topology *t)
{
    struct sim_world *w = r->node->w;
    struct sim_regions *s = w->regions;

    if (s->script_at == s->script_n || !sim_clients_ready(w) || sim_now(w) < s->next_order_us) {
        return;
    }
    if (s->next_order_us == 0) {
        s->next_order_us =
            sim_now(w) + (sim_regions_calm(w) ? 1 : sim_skewed(&w->rng, 1, w->plan.fault_us));
    } else if (follow(r, view, t, &s->script[s->script_at])) {
        sim_say(w, "the operator has finished step %u of %u", s->script_at + 1, s->script_n);
        s->script_at++;
        w->stats.orders += w->troubled && s->script_at > s->calm_steps;
        s->next_order_us =
            sim_now(w) + (sim_regions_calm(w) ? 1 : sim_skewed(&w->rng, 1, 4 * SIM_S));
    } else {
        s->next_order_us = sim_now(w) + REPEAT_US;
    }
}
