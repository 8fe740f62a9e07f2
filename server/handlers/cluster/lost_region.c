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
    enum kl_status st;
};

static enum kl_status append(size_t *n, char **list, const char *text)
{
    const enum kl_status st = kl_pb_string(&list[*n], text);

    *n += st == KL_OK;
    return st;
}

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
        l->st = append(&r->n_returned_vaults, r->returned_vaults, claim->name);
        l->st = l->st == KL_OK ? append(&r->n_warnings, r->warnings, line) : l->st;
    } else if (is_lost(l, claim->group) && r->vaults++ < NAMES_MAX) {
        l->st = append(&r->n_lost_vaults, r->lost_vaults, claim->name);
    }
    if (l->st == KL_OK && leads_out(l, move) && is_lost(l, claim->group)) {
        (void)snprintf(line, sizeof line,
                       "vault %s was moving to region %s, which may have a complete copy; run "
                       "kluis vault list-copies afterwards, before you restore the vault",
                       claim->name, move->to_location);
        l->st = append(&r->n_warnings, r->warnings, line);
    }
    return l->st == KL_OK;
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
static enum kl_status warn_of_replicas(const struct loss *l, const struct kl_census *census)
{
    Kluis__V1__RegionChangeResponse *r = l->r;
    char line[2 * KL_TOPOLOGY_WHY_LEN];
    enum kl_status st = KL_OK;

    if (r->vaults != 0 && l->region->pair[0] != 0) {
        (void)snprintf(line, sizeof line,
                       "the nodes of the paired region %s may hold these vaults, and will shred "
                       "them; if one of them can be started, use kluisd recover there instead",
                       l->region->pair);
        st = append(&r->n_warnings, r->warnings, line);
    }
    if (st == KL_OK && r->vaults != 0 && kl_census_witnesses(census) != 0) {
        st = append(&r->n_warnings, r->warnings,
                    "the witnesses hold encrypted replicas of these vaults, and will shred them; "
                    "to save the vaults, use kluisd recover on a witness instead");
    }
    return st;
}

enum kl_status kl_region_describe_loss(struct kl_call *call, const struct kl_topology *t,
                                       const struct kl_census *census,
                                       const struct kl_region *region,
                                       Kluis__V1__RegionChangeResponse *r)
{
    struct loss l = {.t = t, .region = region, .r = r};
    enum kl_status st = check_leaderless(call, &l);

    r->lost_vaults = kl_calloc(NAMES_MAX, sizeof(char *));
    r->returned_vaults = kl_calloc(KL_MOVES_RUNNING_MAX, sizeof(char *));
    r->fenced_nodes = kl_calloc(KL_NODES_MAX, sizeof(char *));
    if (r->lost_vaults == NULL || r->returned_vaults == NULL || r->fenced_nodes == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; st == KL_OK && i < census->nodes_n; i++) {
        if (strcmp(census->nodes[i].region, region->name) == 0) {
            st = append(&r->n_fenced_nodes, r->fenced_nodes, census->nodes[i].name);
        }
    }
    st = st == KL_OK ? kl_core_moves(&call->read->view, &l.moves) : st;
    st = st == KL_OK ? kl_core_all_claims(&call->read->view, visit_claim, &l) : st;
    st = st == KL_OK ? l.st : st;
    kl_pb_wipe_free((ProtobufCMessage *)l.moves, &kl_pb_allocator);
    return st == KL_OK ? warn_of_replicas(&l, census) : st;
}
