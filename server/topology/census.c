/* Reads the nodes and the numbers of vaults from the metadata group, and selects sets of nodes. */
#include "common/alloc.h"
#include "server/core/moves.h"
#include "server/core/topology.h"
#include "server/topology/parts.h"

#include <string.h>

struct reading {
    struct kl_census *census;
    bool overflow;
};

static bool read_node(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct reading *r = arg;
    struct kl_census_node *n;

    r->census->nodes_lost += record->generation + (record->removed ? 1 : 0);
    /* A record without a name only reserves the id of a node that has not joined yet. */
    if (record->removed || record->name[0] == '\0') {
        return true;
    }
    if (r->census->nodes_n == KL_NODES_MAX) {
        r->overflow = true;
        return false;
    }
    n = &r->census->nodes[r->census->nodes_n++];
    n->id = record->node_id;
    kl_location_copy(n->name, record->name);
    kl_location_copy(n->region, record->region);
    n->witness = record->witness;
    n->standby = record->standby;
    n->drained = record->drained;
    n->registered = record->data_uuid.len == KL_ID_LEN;
    if (n->registered) {
        memcpy(n->uuid, record->data_uuid.data, KL_ID_LEN);
    }
    return true;
}

enum kl_status kl_census_read_nodes(const struct kl_view *metadata, struct kl_census *out)
{
    struct reading r = {.census = out};
    enum kl_status st;

    memset(out, 0, sizeof *out);
    st = kl_core_nodes(metadata, read_node, &r);
    return st == KL_OK && r.overflow ? KL_EXHAUSTED : st;
}

static bool count_claim(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    struct kl_census *c = arg;

    if (claim->group < KL_GROUPS_MAX) {
        c->vaults[claim->group]++;
    }
    return true;
}

enum kl_status kl_census_count_vaults(const struct kl_view *metadata, struct kl_census *out)
{
    memset(out->vaults, 0, sizeof out->vaults);
    return kl_core_all_claims(metadata, count_claim, out);
}

enum kl_status kl_census_count_stranded(const struct kl_view *metadata, const struct kl_topology *t,
                                        struct kl_census *out)
{
    Kluis__Store__MovesRecord *moves = NULL;
    const enum kl_status st = kl_core_moves(metadata, &moves);

    out->stranded_moves = 0;
    for (size_t i = 0; st == KL_OK && i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *move = moves->moves[i];

        out->stranded_moves +=
            !kl_move_has_ended(move) && (kl_topology_is_retired(t, (uint16_t)move->to_group) ||
                                         kl_topology_is_retired(t, (uint16_t)move->from_group));
    }
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
    return st;
}

uint64_t kl_census_stranded_vaults(const struct kl_census *c, const struct kl_topology *t)
{
    uint64_t n = 0;

    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        n += kl_topology_is_retired(t, id) ? c->vaults[id] : 0;
    }
    return n;
}

uint64_t kl_census_vaults_in(const struct kl_census *c, const struct kl_topology *t,
                             const struct kl_region *region)
{
    uint64_t n = 0;

    for (size_t i = 0; i < t->groups_n; i++) {
        n += &t->regions[t->groups[i].region] == region ? c->vaults[t->groups[i].id] : 0;
    }
    return n;
}

/* ---- sets of nodes ---- */

unsigned kl_nodes_count(uint32_t set)
{
    return (unsigned)__builtin_popcount(set);
}

const struct kl_census_node *kl_nodes_first(const struct kl_census *c, uint32_t set)
{
    assert(set != 0);
    return &c->nodes[__builtin_ctz(set)];
}

uint32_t kl_census_nodes_in(const struct kl_census *c, const char *region)
{
    uint32_t set = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        set |= (uint32_t)(strcmp(c->nodes[i].region, region) == 0) << i;
    }
    return set;
}

uint32_t kl_census_witnesses(const struct kl_census *c)
{
    uint32_t set = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        set |= (uint32_t)c->nodes[i].witness << i;
    }
    return set;
}

uint32_t kl_census_connected(const struct kl_census *c)
{
    uint32_t set = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        set |= (uint32_t)c->nodes[i].connected << i;
    }
    return set;
}

uint32_t kl_census_servers_in(const struct kl_census *c, const char *region)
{
    uint32_t set = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        set |= (uint32_t)(!c->nodes[i].witness && !c->nodes[i].standby) << i;
    }
    return set & kl_census_nodes_in(c, region);
}

bool kl_census_can_elect(const struct kl_census *c, uint32_t voters, uint32_t up)
{
    return kl_nodes_count(voters & up) * 2 > kl_nodes_count(voters) &&
           (voters & up & ~kl_census_witnesses(c)) != 0;
}
