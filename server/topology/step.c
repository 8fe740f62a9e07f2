/*
 * Decides the next step of a topology change, and what a node does with its replicas.
 *
 * A region with a serving voter gets its groups, whether or not a change is in progress. An update
 * is complete when the groups' leaders have reached the wanted voters. A removal drops the region's
 * empty groups, removes its nodes one at a time, and then drops the region and its pairing. A
 * lost region has neither groups nor nodes, and is dropped once no claim or move names its groups.
 */
#include "server/topology/parts.h"

#include <stdarg.h>
#include <string.h>

/* Sets the step's kind and text, unless an earlier call has set a step of the same kind. */
__attribute__((format(printf, 3, 4))) static void
decide(struct kl_topology_step *s, enum kl_topology_move what, const char *format, ...)
{
    va_list args;

    if (s->what == what) {
        return;
    }
    s->what = what;
    va_start(args, format);
    (void)vsnprintf(s->text, sizeof s->text, format, args);
    va_end(args);
}

static int position_of(const struct kl_census *c, uint64_t node_id)
{
    for (size_t i = 0; i < c->nodes_n; i++) {
        if (c->nodes[i].id == node_id) {
            return (int)i;
        }
    }
    return -1;
}

/* Returns the wanted voters that a group's leader does not report as voters. */
static uint32_t missing_voters(const struct kl_topology *t, const struct kl_census *c,
                               uint16_t group)
{
    const struct kl_census_group *g = &c->groups[group];
    uint32_t missing = kl_topology_voters(t, c, group);

    for (size_t i = 0; i < g->members_n; i++) {
        const int at = position_of(c, g->members[i].id);

        if (at >= 0 && g->members[i].voter) {
            missing &= ~(UINT32_C(1) << at);
        }
    }
    return missing;
}

/* ---- creating and dropping groups ---- */

/* Chooses the node that bootstraps a region's new group. Returns NULL if none can now. */
static const struct kl_census_node *founder(const struct kl_census *c, const char *region)
{
    const uint32_t able = kl_census_servers_in(c, region) & kl_census_connected(c);
    const struct kl_census_node *best = NULL;

    for (size_t i = 0; i < c->nodes_n; i++) {
        const struct kl_census_node *n = &c->nodes[i];

        if ((able >> i & 1u) != 0 && n->registered &&
            (best == NULL || (best->drained && !n->drained))) {
            best = n;
        }
    }
    return best;
}

/* Returns true if a data directory that the new group may need has been removed or replaced. A group
 * without a leader does not report its members, so the loss of any node counts. */
static bool may_never_start(const struct kl_census *c, const struct kl_shard *g)
{
    const int at = position_of(c, g->bootstrap_node);

    return at < 0 || c->nodes_lost != g->nodes_lost ||
           memcmp(c->nodes[at].uuid, g->bootstrap_uuid, KL_ID_LEN) != 0;
}

/* Activates the new groups that are complete, and drops the groups that are retiring or can never
 * start. A group that is not active holds no vaults, so dropping it loses nothing. */
static void advance_groups(const struct kl_topology *t, const struct kl_census *c,
                           struct kl_topology_step *s)
{
    s->next.groups_n = 0;
    for (size_t i = 0; i < t->groups_n; i++) {
        struct kl_shard g = t->groups[i];
        const struct kl_census_group *seen = &c->groups[g.id];
        const char *region = t->regions[g.region].name;

        if (g.state == KL_SHARD_RETIRING) {
            decide(s, KL_TOPOLOGY_PUT, "retiring the groups of region %s", region);
            continue;
        }
        if (g.state == KL_SHARD_CREATING && !seen->led && may_never_start(c, &g)) {
            decide(s, KL_TOPOLOGY_PUT,
                   "replacing group %u of region %s, because it has no leader and a node was lost",
                   (unsigned)g.id, region);
            continue;
        }
        if (g.state == KL_SHARD_CREATING && seen->led && seen->ready &&
            missing_voters(t, c, g.id) == 0) {
            decide(s, KL_TOPOLOGY_PUT, "activating group %u of region %s", (unsigned)g.id, region);
            g.state = KL_SHARD_ACTIVE;
        }
        s->next.groups[s->next.groups_n++] = g;
    }
}

static void create_groups(const struct kl_census *c, struct kl_topology_step *s)
{
    for (size_t i = 0; i < s->next.regions_n; i++) {
        const struct kl_region *r = &s->next.regions[i];
        const struct kl_census_node *node = founder(c, r->name);

        while (node != NULL && kl_topology_groups_missing(&s->next, r) != 0) {
            struct kl_shard *g = kl_topology_append_group(&s->next, r);

            if (g == NULL) {
                return;
            }
            g->state = KL_SHARD_CREATING;
            g->bootstrap_node = node->id;
            g->nodes_lost = c->nodes_lost;
            memcpy(g->bootstrap_uuid, node->uuid, KL_ID_LEN);
            decide(s, KL_TOPOLOGY_PUT, "creating the groups of region %s", r->name);
        }
    }
}

/* ---- waiting for the groups' leaders ---- */

static bool must_leave(const struct kl_topology *t, const struct kl_census *c, uint16_t group,
                       uint64_t node_id)
{
    const int at = position_of(c, node_id);

    return at < 0 || !kl_topology_wants(t, group, c->nodes[at].region, c->nodes[at].witness);
}

static bool has_leaver(const struct kl_topology *t, const struct kl_census *c, uint16_t group)
{
    for (size_t i = 0; i < c->groups[group].members_n; i++) {
        if (must_leave(t, c, group, c->groups[group].members[i].id)) {
            return true;
        }
    }
    return false;
}

/* Waits for a leader, for the members that must leave and, with `joiners`, for the voters that must
 * join. */
static void await_group(const struct kl_topology *t, const struct kl_census *c, uint16_t group,
                        bool joiners, struct kl_topology_step *s)
{
    const struct kl_census_group *g = &c->groups[group];
    const uint32_t missing = joiners && g->led ? missing_voters(t, c, group) : 0;
    const uint32_t absent = missing & ~kl_census_connected(c);
    const uint32_t voters = kl_topology_voters(t, c, group);
    const uint32_t down = voters & ~kl_census_connected(c);

    /* No leader can be elected, or no member can leave, until a wanted voter is back. */
    if (down != 0 && (!g->led || has_leaver(t, c, group)) &&
        !kl_census_can_elect(c, voters, ~down)) {
        decide(s, KL_TOPOLOGY_WAIT,
               "waiting for node %s, because group %u needs it for a majority; start or replace "
               "the node",
               kl_nodes_first(c, down)->name, (unsigned)group);
    }
    if (!g->led) {
        s->left++;
        decide(s, KL_TOPOLOGY_WAIT, "waiting for group %u to have a leader", (unsigned)group);
        return;
    }
    s->left += kl_nodes_count(missing);
    if (absent != 0) {
        decide(s, KL_TOPOLOGY_WAIT,
               "waiting for node %s, which must join group %u; start the node, or remove it with "
               "`kluis cluster remove-node`",
               kl_nodes_first(c, absent)->name, (unsigned)group);
    } else if (missing != 0) {
        decide(s, KL_TOPOLOGY_WAIT, "adding node %s to group %u", kl_nodes_first(c, missing)->name,
               (unsigned)group);
    }
    for (size_t i = 0; i < g->members_n; i++) {
        if (must_leave(t, c, group, g->members[i].id)) {
            s->left++;
            decide(s, KL_TOPOLOGY_WAIT, "removing the node with id %llu from group %u",
                   (unsigned long long)g->members[i].id, (unsigned)group);
        }
    }
}

/* Returns true if the change in progress cannot be complete while the group has no leader. */
static bool is_affected(const struct kl_topology *t, uint16_t group)
{
    if (group == 0) {
        return t->change.action == KL_REGION_REMOVE;
    }
    return kl_topology_wants(t, group, t->change.region, t->change.witnesses);
}

/* Waits until the groups have the members that the change in progress calls for. A group that the
 * change does not affect may be without a leader. */
static void await_change(const struct kl_topology *t, const struct kl_census *c,
                         struct kl_topology_step *s)
{
    const bool update = t->change.action == KL_REGION_UPDATE;
    uint16_t ids[KL_GROUPS_MAX];
    const size_t n = kl_topology_active_groups(t, ids);

    for (size_t i = 0; i < n; i++) {
        /* An update also waits for the groups of a former pair, which only lose members. */
        if (is_affected(t, ids[i]) || (update && ids[i] != 0 && c->groups[ids[i]].led)) {
            await_group(t, c, ids[i], update && is_affected(t, ids[i]), s);
        }
    }
}

/* Waits for the groups that are being created: those of the change in progress, or all of them. */
static void await_new_groups(const struct kl_topology *t, const struct kl_census *c, bool all,
                             struct kl_topology_step *s)
{
    for (size_t i = 0; i < t->groups_n; i++) {
        const struct kl_shard *g = &t->groups[i];

        if (g->state == KL_SHARD_CREATING && (all || is_affected(t, g->id))) {
            await_group(t, c, g->id, true, s);
            decide(s, KL_TOPOLOGY_WAIT, "initialising group %u", (unsigned)g->id);
        }
    }
}

/* ---- updates and removals ---- */

static void continue_update(const struct kl_topology *t, const struct kl_census *c,
                            struct kl_topology_step *s)
{
    await_change(t, c, s);
    await_new_groups(t, c, false, s);
    if (s->what == KL_TOPOLOGY_IDLE) {
        memset(&s->next.change, 0, sizeof s->next.change);
        decide(s, KL_TOPOLOGY_PUT, "completing the update of region %s", t->change.region);
    }
}

static void drop_region(struct kl_topology *t, size_t at)
{
    for (size_t i = 0; i < t->regions_n; i++) {
        struct kl_region *r = &t->regions[i];

        if (strcmp(r->pair, t->regions[at].name) == 0) {
            r->pair[0] = 0;
        }
        if (strcmp(r->evacuate_to, t->regions[at].name) == 0) {
            r->evacuate_to[0] = 0;
        }
    }
    for (size_t i = 0; i < t->groups_n; i++) {
        t->groups[i].region = (uint8_t)(t->groups[i].region - (t->groups[i].region > at));
    }
    if (strcmp(t->change.region, t->regions[at].name) == 0) {
        memset(&t->change, 0, sizeof t->change);
    }
    t->regions_n--;
    memmove(&t->regions[at], &t->regions[at + 1], (t->regions_n - at) * sizeof t->regions[0]);
    memset(&t->regions[t->regions_n], 0, sizeof t->regions[0]);
}

/* Waits if a group would have no connected majority after the removal. That was checked when the
 * removal began, but nodes may have failed since. */
static void await_majorities(const struct kl_topology *t, const struct kl_census *c,
                             struct kl_topology_step *s)
{
    uint16_t ids[KL_GROUPS_MAX];
    const size_t n = kl_topology_active_groups(t, ids);

    for (size_t i = 0; i < n; i++) {
        if (is_affected(t, ids[i]) &&
            !kl_census_can_elect(c, kl_topology_voters(t, c, ids[i]), kl_census_connected(c))) {
            decide(s, KL_TOPOLOGY_WAIT,
                   "waiting for more nodes to connect, because group %u would have no majority "
                   "without region %s",
                   (unsigned)ids[i], t->change.region);
        }
    }
}

static void continue_removal(const struct kl_topology *t, const struct kl_census *c,
                             struct kl_topology_step *s)
{
    const struct kl_region *r = kl_topology_region(t, t->change.region);
    const uint32_t nodes = kl_census_nodes_in(c, r->name);
    /* Nodes that are down go first, because each of them only raises the size of a majority. */
    const uint32_t down = nodes & ~kl_census_connected(c);
    uint16_t ids[KL_GROUPS_MAX];
    const size_t n = kl_topology_active_groups(t, ids);

    await_change(t, c, s);
    for (size_t i = 0; i < n; i++) {
        s->left += is_affected(t, ids[i]) ? kl_nodes_count(nodes) : 0;
    }
    if (nodes != 0 && down == 0) {
        await_majorities(t, c, s);
    }
    if (s->what != KL_TOPOLOGY_IDLE) {
        return;
    }
    if (nodes != 0) {
        const struct kl_census_node *node = kl_nodes_first(c, down != 0 ? down : nodes);

        s->node_id = node->id;
        decide(s, KL_TOPOLOGY_REMOVE_NODE, "removing node %s", node->name);
    } else {
        drop_region(&s->next, (size_t)(r - t->regions));
        decide(s, KL_TOPOLOGY_PUT, "completing the removal of region %s", r->name);
    }
}

bool kl_topology_is_changing(const struct kl_topology *t)
{
    for (size_t i = 0; i < t->groups_n; i++) {
        if (t->groups[i].state != KL_SHARD_ACTIVE) {
            return true;
        }
    }
    return t->change.action != KL_REGION_NO_ACTION;
}

void kl_topology_next_step(const struct kl_topology *t, const struct kl_census *c,
                           struct kl_topology_step *out)
{
    const struct kl_region *lost = kl_topology_lost_region(t);

    memset(out, 0, sizeof *out);
    out->next = *t;
    if (t->revision == 0) {
        return;
    }
    if (lost != NULL && c->stranded_moves == 0 && kl_census_stranded_vaults(c, t) == 0) {
        drop_region(&out->next, (size_t)(lost - t->regions));
        decide(out, KL_TOPOLOGY_PUT, "completing the removal of the lost region %s", lost->name);
        return;
    }
    advance_groups(t, c, out);
    create_groups(c, out);
    if (out->what == KL_TOPOLOGY_IDLE && t->change.action == KL_REGION_UPDATE) {
        continue_update(t, c, out);
    } else if (out->what == KL_TOPOLOGY_IDLE && t->change.action == KL_REGION_REMOVE) {
        continue_removal(t, c, out);
    } else if (out->what == KL_TOPOLOGY_IDLE) {
        await_new_groups(t, c, true, out);
    }
}

/* ---- a node's replicas ---- */

enum kl_replica_action kl_topology_replica(const struct kl_topology *t, uint16_t group,
                                           const struct kl_replica_facts *f)
{
    const struct kl_shard *g = kl_topology_shard(t, group);
    const struct kl_region *own = kl_topology_region(t, f->region);

    /* A node of a lost region keeps its data, which may be the only copy of the region's vaults. */
    if (g == NULL && group != 0 && f->exists && t->revision != 0 && (own == NULL || own->lost)) {
        return KL_REPLICA_KEEP;
    }
    if (g == NULL && group != 0) {
        return !f->exists                         ? KL_REPLICA_NONE
               : kl_topology_is_retired(t, group) ? KL_REPLICA_SHRED
                                                  : KL_REPLICA_KEEP;
    }
    if (g != NULL && g->state == KL_SHARD_RETIRING) {
        return f->exists ? KL_REPLICA_OPEN : KL_REPLICA_NONE;
    }
    if (g != NULL && g->state == KL_SHARD_CREATING && g->bootstrap_node == f->node_id &&
        !f->bootstrapped && memcmp(g->bootstrap_uuid, f->uuid, KL_ID_LEN) == 0) {
        return KL_REPLICA_BOOTSTRAP;
    }
    if (kl_topology_wants(t, group, f->region, f->witness)) {
        return KL_REPLICA_OPEN;
    }
    if (!f->exists) {
        return KL_REPLICA_NONE;
    }
    if (t->revision == 0) {
        return KL_REPLICA_KEEP;
    }
    return f->removal_committed ? KL_REPLICA_SHRED : KL_REPLICA_LEAVE;
}
