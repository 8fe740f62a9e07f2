/* Lists what the cluster loses if a region is declared lost. */
#include "server/handlers/cluster/disaster.h"

#include "server/core/moves.h"
#include "server/core/topology.h"
#include "server/topology/effects.h"

#include <assert.h>
#include <stdio.h>

enum { NAMES_MAX = 10000 };

static_assert(KL_LOSS_WARNINGS_MAX >= KL_MOVES_RUNNING_MAX + 2, "every warning must have room");

struct loss {
    const struct kl_topology *t;
    const struct kl_region *region;
    Kluis__Store__MovesRecord *moves;
    Kluis__V1__RegionChangeResponse *r;
    struct kl_arena *arena;
};

static bool is_lost(const struct loss *l, uint32_t group)
{
    return group != 0 && kl_topology_home_of(l->t, (uint16_t)group) == l->region;
}

/* Returns true if the move, which may be NULL, leads into the region from a source that remains. */
static bool turns_back(const struct loss *l, const Kluis__Store__MoveRecord *move)
{
    return move != NULL && is_lost(l, move->to_group) && !is_lost(l, move->from_group) &&
           kl_topology_is_active(l->t, (uint16_t)move->from_group);
}

/* Returns true if the move, which may be NULL, leads from the region to a target that remains. */
static bool leads_out(const struct loss *l, const Kluis__Store__MoveRecord *move)
{
    return move != NULL && is_lost(l, move->from_group) && !is_lost(l, move->to_group) &&
           kl_topology_is_active(l->t, (uint16_t)move->to_group);
}

static bool visit_claim(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    struct loss *l = arg;
    const Kluis__Store__MoveRecord *move = kl_moves_obstacle(l->moves, claim->name);
    Kluis__V1__RegionChangeResponse *r = l->r;
    char line[2 * KL_TOPOLOGY_WHY_LEN];

    if (turns_back(l, move) && r->n_returned_vaults < KL_MOVES_RUNNING_MAX) {
        (void)snprintf(line, sizeof line,
                       "vault %s was moving to region %s, and returns to region %s if that still "
                       "has it; writes, deletions and purges that region %s accepted after the "
                       "switch are lost",
                       claim->name, move->to_location, move->from_location, move->to_location);
        r->returned_vaults[r->n_returned_vaults++] = kl_arena_text(l->arena, claim->name);
        r->warnings[r->n_warnings++] = kl_arena_text(l->arena, line);
    } else if (is_lost(l, claim->group) && r->vaults++ < NAMES_MAX) {
        r->lost_vaults[r->n_lost_vaults++] = kl_arena_text(l->arena, claim->name);
    }
    if (leads_out(l, move) && is_lost(l, claim->group)) {
        (void)snprintf(line, sizeof line,
                       "vault %s was moving to region %s, which may have a complete copy; run "
                       "kluis vault list-copies afterwards, before you restore the vault",
                       claim->name, move->to_location);
        r->warnings[r->n_warnings++] = kl_arena_text(l->arena, line);
    }
    return true;
}

/* Refuses if this node's own replica shows that a group of the region is alive. */
static enum kl_status check_leaderless(struct kl_call *call, const struct loss *l)
{
    char why[sizeof call->explanation];

    for (size_t i = 0; i < l->t->groups_n; i++) {
        const uint16_t id = l->t->groups[i].id;
        struct kl_group *group = is_lost(l, id) ? call->node->group(call->node->ctx, id) : NULL;

        if (group != NULL && kl_group_leader(group) != 0) {
            (void)snprintf(why, sizeof why,
                           "region %s is not lost, because its group %u has a leader; move its "
                           "vaults away with `kluis region evacuate`",
                           l->region->name, (unsigned)id);
            return kl_call_field(call, KL_NOT_ALLOWED, "name", why);
        }
    }
    return KL_OK;
}

/* Warns of the replicas outside the region, from which the vaults could still be recovered. */
static void warn_of_replicas(const struct loss *l, const struct kl_census *census)
{
    Kluis__V1__RegionChangeResponse *r = l->r;
    char line[2 * KL_TOPOLOGY_WHY_LEN];

    if (r->vaults != 0 && l->region->pair[0] != 0) {
        (void)snprintf(line, sizeof line,
                       "the nodes of the paired region %s may hold these vaults, and will shred "
                       "them; if one of them can be started, use kluisd recover there instead",
                       l->region->pair);
        r->warnings[r->n_warnings++] = kl_arena_text(l->arena, line);
    }
    if (r->vaults != 0 && kl_census_witnesses(census) != 0) {
        r->warnings[r->n_warnings++] = kl_arena_text(
            l->arena, "the witnesses hold encrypted replicas of these vaults, and will shred them; "
                      "to save the vaults, use kluisd recover on a witness instead");
    }
}

enum kl_status kl_region_describe_loss(struct kl_call *call, const struct kl_topology *t,
                                       const struct kl_census *census,
                                       const struct kl_region *region,
                                       Kluis__V1__RegionChangeResponse *r)
{
    struct loss l = {.t = t, .region = region, .r = r, .arena = call->arena};
    enum kl_status st = check_leaderless(call, &l);

    r->lost_vaults = kl_arena_array(call->arena, NAMES_MAX, sizeof(char *));
    r->returned_vaults = kl_arena_array(call->arena, KL_MOVES_RUNNING_MAX, sizeof(char *));
    r->fenced_nodes = kl_arena_array(call->arena, KL_NODES_MAX, sizeof(char *));
    if (r->lost_vaults == NULL || r->returned_vaults == NULL || r->fenced_nodes == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; st == KL_OK && i < census->nodes_n; i++) {
        if (strcmp(census->nodes[i].region, region->name) == 0) {
            r->fenced_nodes[r->n_fenced_nodes++] =
                kl_arena_text(call->arena, census->nodes[i].name);
        }
    }
    st = st == KL_OK ? kl_core_moves(&call->read->view, &l.moves) : st;
    st = st == KL_OK ? kl_arena_adopt(call->arena, l.moves) : st;
    st = st == KL_OK ? kl_core_all_claims(&call->read->view, visit_claim, &l) : st;
    warn_of_replicas(&l, census);
    return st;
}
