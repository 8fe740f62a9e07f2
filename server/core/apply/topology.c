/*
 * Applies TopologyPut. server/topology plans each change, but claims and nodes can change before the
 * command is applied. This file therefore checks again that no vault and no node is left in a group
 * or region that goes away, and that a group id never gets a second meaning. The exception is a
 * region that is declared lost: one command drops its groups and removes all its nodes.
 */
#include "server/core/apply/topology.h"

#include "common/alloc.h"
#include "server/core/moves.h"
#include "server/core/query/query.h"

#include <string.h>

static const Kluis__Store__TopologyRegion *region_of(const Kluis__Store__TopologyRecord *t,
                                                     const char *name)
{
    for (size_t i = 0; i < t->n_regions; i++) {
        if (strcmp(t->regions[i]->name, name) == 0) {
            return t->regions[i];
        }
    }
    return NULL;
}

static const Kluis__Store__TopologyGroup *group_of(const Kluis__Store__TopologyRecord *t,
                                                   uint32_t id)
{
    for (size_t i = 0; i < t->n_groups; i++) {
        if (t->groups[i]->id == id) {
            return t->groups[i];
        }
    }
    return NULL;
}

static bool is_active(const Kluis__Store__TopologyGroup *g)
{
    return g != NULL && g->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__ACTIVE;
}

static bool is_lost(const Kluis__Store__TopologyRecord *t, const char *region)
{
    const Kluis__Store__TopologyRegion *r = region_of(t, region);

    return r != NULL && r->lost;
}

static enum kl_status load(struct kl_txn *txn, Kluis__Store__TopologyRecord **out)
{
    return kl_txn_load(txn, kl_key_topology(), &kluis__store__topology_record__descriptor, out);
}

/* ---- the consistency of one record ---- */

static const char *check_region(const Kluis__Store__TopologyRecord *t,
                                const Kluis__Store__TopologyRegion *r)
{
    const Kluis__Store__TopologyRegion *pair = region_of(t, r->pair);

    if (kl_location_check(r->name, NULL) != KL_OK || region_of(t, r->name) != r) {
        return "name";
    }
    if (kl_location_check(r->geography, NULL) != KL_OK) {
        return "geography";
    }
    if (r->shards == 0 || r->shards > KL_SHARDS_MAX) {
        return "shards";
    }
    if (r->pair[0] != 0 && (pair == NULL || pair == r || strcmp(pair->pair, r->name) != 0 ||
                            strcmp(pair->geography, r->geography) != 0)) {
        return "pair";
    }
    if (r->lost && (!r->removing || r->pair[0] != 0)) {
        return "lost";
    }
    if (r->evacuate_to[0] != 0 && region_of(t, r->evacuate_to) == NULL) {
        return "to";
    }
    return NULL;
}

static bool group_valid(const Kluis__Store__TopologyRecord *t, size_t i)
{
    const Kluis__Store__TopologyGroup *g = t->groups[i];
    const bool creating = g->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__CREATING;

    return g->id > (i == 0 ? 0 : t->groups[i - 1]->id) && g->id < t->next_group &&
           region_of(t, g->region) != NULL && !is_lost(t, g->region) &&
           (is_active(g) || creating ||
            g->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__RETIRING) &&
           (g->bootstrap_node == 0 ? !creating && g->bootstrap_uuid.len == 0
                                   : kl_is_id(g->bootstrap_uuid));
}

const char *kl_check_topology(const Kluis__Store__TopologyRecord *t)
{
    bool active = false;

    if (t == NULL || t->revision == 0 || t->n_regions > KL_REGIONS_MAX ||
        t->next_group > KL_GROUPS_MAX) {
        return "topology";
    }
    for (size_t i = 0; i < t->n_regions; i++) {
        const char *field = check_region(t, t->regions[i]);

        if (field != NULL) {
            return field;
        }
    }
    for (size_t i = 0; i < t->n_groups; i++) {
        if (!group_valid(t, i)) {
            return "groups";
        }
        active = active || is_active(t->groups[i]);
    }
    if (t->change != NULL &&
        (region_of(t, t->change->region) == NULL ||
         (strcmp(t->change->action, "update") != 0 && strcmp(t->change->action, "remove") != 0))) {
        return "action";
    }
    return active ? NULL : "groups";
}

/* ---- the step from one record to the next ---- */

/* Returns true if the group is new with an unused id, or keeps its region and its bootstrap node and
 * does not return to an earlier state. */
static bool group_follows(const Kluis__Store__TopologyRecord *old,
                          const Kluis__Store__TopologyGroup *g)
{
    const Kluis__Store__TopologyGroup *was = group_of(old, g->id);

    if (was == NULL) {
        return g->id >= old->next_group &&
               g->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__CREATING;
    }
    return strcmp(was->region, g->region) == 0 && was->bootstrap_node == g->bootstrap_node &&
           kl_pb_eq(was->bootstrap_uuid, g->bootstrap_uuid) &&
           (g->state == was->state || g->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__RETIRING ||
            was->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__CREATING);
}

static const char *check_succession(const Kluis__Store__TopologyRecord *old,
                                    const Kluis__Store__TopologyRecord *t)
{
    for (size_t i = 0; i < t->n_regions; i++) {
        const Kluis__Store__TopologyRegion *was = region_of(old, t->regions[i]->name);

        if (was != NULL && strcmp(was->geography, t->regions[i]->geography) != 0) {
            return "geography";
        }
    }
    for (size_t i = 0; i < t->n_groups; i++) {
        if (!group_follows(old, t->groups[i])) {
            return "groups";
        }
    }
    return t->next_group < old->next_group ? "groups" : NULL;
}

/* A search for a record of one family that `matches`. */
struct search {
    const ProtobufCMessageDescriptor *descriptor;
    bool (*matches)(const struct search *s, const void *record);
    const Kluis__Store__TopologyRecord *old, *next;
    const Kluis__Store__NodeRecord *node;
    bool found;
    enum kl_status st;
};

static bool look(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct search *s = arg;
    ProtobufCMessage *record = NULL;

    (void)key;
    s->st = kl_query_unpack(s->descriptor, value, &record);
    s->found = s->st == KL_OK && s->matches(s, record);
    kl_pb_wipe_free(record, &kl_pb_allocator);
    return s->st == KL_OK && !s->found;
}

/* Refuses the command with `status` and `field` if a record of the family matches. */
static enum kl_status refuse_if_found(struct kl_txn *txn, char family, struct search *s,
                                      enum kl_status status, const char *field,
                                      struct kl_outcome *out)
{
    const struct kl_key from = kl_key_family(family);
    enum kl_status st = kl_txn_scan(txn, from, kl_key_prefix_end(&from), look, s);

    st = st != KL_OK ? st : s->st;
    return st == KL_OK && s->found ? kl_refuse(out, status, field) : st;
}

static bool claim_loses_group(const struct search *s, const void *record)
{
    const Kluis__Store__ClaimRecord *claim = record;

    return !is_active(group_of(s->next, claim->group));
}

static bool node_loses_region(const struct search *s, const void *record)
{
    const Kluis__Store__NodeRecord *node = record;

    return !node->removed && region_of(s->old, node->region) != NULL &&
           region_of(s->next, node->region) == NULL;
}

/* Refuses a record that leaves a vault without an active group. That includes a first record from a
 * configuration that lacks a region, whose replicas the nodes would otherwise shred. */
static enum kl_status check_vaults(struct kl_txn *txn, const Kluis__Store__TopologyRecord *old,
                                   const Kluis__Store__TopologyRecord *t, struct kl_outcome *out)
{
    struct search claims = {.descriptor = &kluis__store__claim_record__descriptor,
                            .matches = claim_loses_group,
                            .next = t};
    bool closes = old == NULL;

    for (size_t i = 0; old != NULL && i < old->n_groups; i++) {
        if (is_active(old->groups[i]) && !is_active(group_of(t, old->groups[i]->id)) &&
            !is_lost(t, old->groups[i]->region)) {
            bool needed = false;
            enum kl_status st = kl_moves_need_group(txn, old->groups[i]->id, &needed);

            if (st != KL_OK || needed) {
                return st == KL_OK ? kl_refuse(out, KL_NOT_ALLOWED, "vaults") : st;
            }
            closes = true;
        }
    }
    return closes ? refuse_if_found(txn, 'd', &claims, KL_NOT_ALLOWED, "vaults", out) : KL_OK;
}

/* Removes the nodes of the regions that `t` declares lost, and turns back the moves to them. */
static enum kl_status lose_regions(struct kl_txn *txn, const Kluis__Store__TopologyRecord *old,
                                   const Kluis__Store__TopologyRecord *t)
{
    enum { NODE_RECORDS_MAX = 4096 };
    const struct kl_key family = kl_key_family('n');
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st =
        kl_txn_keys(txn, family, kl_key_prefix_end(&family), NODE_RECORDS_MAX, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        Kluis__Store__NodeRecord *node = NULL;

        st = keys[i].len != 1 + sizeof(uint64_t)
                 ? KL_CORRUPT
                 : kl_txn_load(txn, kl_key_node(kl_get_be64(keys[i].ptr + 1)),
                               &kluis__store__node_record__descriptor, &node);
        if (st == KL_OK && !node->removed && is_lost(t, node->region)) {
            node->removed = true;
            kl_txn_store(txn, kl_key_node(node->node_id), &node->base);
        }
    }
    for (size_t i = 0; st == KL_OK && i < old->n_groups; i++) {
        st = is_lost(t, old->groups[i]->region) ? kl_moves_lose_group(txn, old->groups[i]->id)
                                                : KL_OK;
    }
    return st;
}

static bool has_lost_region(const Kluis__Store__TopologyRecord *t)
{
    for (size_t i = 0; i < t->n_regions; i++) {
        if (t->regions[i]->lost) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_apply_topology_put(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    const Kluis__Store__TopologyRecord *t = cmd->topology_put->topology;
    Kluis__Store__TopologyRecord *old = NULL;
    const char *field = kl_check_topology(t);
    enum kl_status st;

    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = load(txn, &old);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    if (t->revision != (old == NULL ? 0 : old->revision) + 1) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    field = old == NULL ? NULL : check_succession(old, t);
    if (field != NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, field);
    }
    st = check_vaults(txn, old, t, out);
    if (st == KL_OK && out->status == KL_OK && old != NULL) {
        struct search nodes = {.descriptor = &kluis__store__node_record__descriptor,
                               .matches = node_loses_region,
                               .old = old,
                               .next = t};

        st = refuse_if_found(txn, 'n', &nodes, KL_NOT_ALLOWED, "nodes", out);
    }
    if (st == KL_OK && out->status == KL_OK && old != NULL && has_lost_region(t)) {
        st = lose_regions(txn, old, t);
    }
    if (st == KL_OK && out->status == KL_OK) {
        kl_txn_store(txn, kl_key_topology(), &t->base);
        out->count = (uint32_t)t->revision; /* A retry of the request is answered from this. */
    }
    return st;
}

/* ---- checks for other commands ---- */

enum kl_status kl_txn_group_is_gone(struct kl_txn *txn, uint32_t group, bool *yes)
{
    Kluis__Store__TopologyRecord *t = NULL;
    const enum kl_status st = load(txn, &t);

    *yes = st == KL_OK && !is_active(group_of(t, group));
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_txn_group_takes_vaults(struct kl_txn *txn, uint32_t group, bool *yes)
{
    Kluis__Store__TopologyRecord *t = NULL;
    const enum kl_status st = load(txn, &t);
    const Kluis__Store__TopologyGroup *g = st == KL_OK ? group_of(t, group) : NULL;
    const Kluis__Store__TopologyRegion *r = is_active(g) ? region_of(t, g->region) : NULL;

    *yes = st == KL_NOT_FOUND || (r != NULL && !r->evacuating && !r->removing);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static bool node_has_other_role(const struct search *s, const void *record)
{
    const Kluis__Store__NodeRecord *node = record;

    return !node->removed && strcmp(node->region, s->node->region) == 0 &&
           !node->witness != !s->node->witness;
}

enum kl_status kl_txn_check_new_node(struct kl_txn *txn, const Kluis__Store__NodeRecord *node,
                                     struct kl_outcome *out)
{
    struct search nodes = {.descriptor = &kluis__store__node_record__descriptor,
                           .matches = node_has_other_role,
                           .node = node};
    Kluis__Store__TopologyRecord *t = NULL;
    const enum kl_status st = load(txn, &t);
    const Kluis__Store__TopologyRegion *r;

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    r = region_of(t, node->region);
    if (r == NULL || r->removing) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "region");
    }
    for (size_t i = 0; node->witness && i < t->n_groups; i++) {
        if (strcmp(t->groups[i]->region, r->name) == 0) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "witness");
        }
    }
    return refuse_if_found(txn, 'n', &nodes, KL_INVALID_ARGUMENT, "witness", out);
}
