/* Checks a request to add, update, remove or evacuate a region, and builds the topology that starts
 * the change. step.c carries the change out. */
#include "common/names.h"
#include "server/topology/parts.h"

#include <stdarg.h>
#include <string.h>

struct planner {
    const struct kl_topology *t;
    const struct kl_census *c;
    const struct kl_region_request *request;
    struct kl_topology *next;
    struct kl_region *region; /* The named region in `next`; NULL if it does not exist. */
    char *why;
};

__attribute__((format(printf, 3, 4))) static enum kl_status
refuse(const struct planner *p, enum kl_status status, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(p->why, KL_TOPOLOGY_WHY_LEN, format, args);
    va_end(args);
    return status;
}

static struct kl_region *find(const struct planner *p, const char *name)
{
    const struct kl_region *r = kl_topology_region(p->next, name);

    return r == NULL ? NULL : &p->next->regions[r - p->next->regions];
}

static enum kl_status check_name(const struct planner *p, const char *field, const char *name)
{
    if (name != NULL && kl_location_check(name, NULL) == KL_OK) {
        return KL_OK;
    }
    return refuse(p, KL_INVALID_ARGUMENT,
                  "%s must be 1 to %d lower-case letters, digits and hyphens, and begin with a "
                  "letter",
                  field, KL_LOCATION_MAX);
}

/* Looks up the region that a field of the request names. */
static enum kl_status lookup(const struct planner *p, const char *field, const char *name,
                             struct kl_region **out)
{
    enum kl_status st = check_name(p, field, name);

    if (st != KL_OK) {
        return st;
    }
    *out = find(p, name);
    if (*out == NULL) {
        (void)refuse(p, KL_NOT_FOUND,
                     "there is no region %s; `kluis region list` shows the regions", name);
        return KL_NOT_FOUND;
    }
    return KL_OK;
}

static bool holds_witnesses(const struct kl_census *c, const char *region)
{
    return (kl_census_nodes_in(c, region) & kl_census_witnesses(c)) != 0;
}

/* Returns true if the region has nodes and none of them is connected. */
static bool is_down(const struct kl_census *c, const char *region)
{
    const uint32_t nodes = kl_census_nodes_in(c, region);

    return nodes != 0 && (nodes & kl_census_connected(c)) == 0;
}

static uint32_t drained_nodes(const struct kl_census *c)
{
    uint32_t set = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        set |= (uint32_t)c->nodes[i].drained << i;
    }
    return set;
}

/* ---- checks that several actions share ---- */

static enum kl_status check_idle(const struct planner *p)
{
    const struct kl_topology *t = p->t;
    const enum kl_region_action action = p->request->action;
    /* An update cannot finish if one of its regions is lost, so it must not block the evacuation
     * and removal of that region. The groups' leaders continue with the rest of the update. */
    const bool rescue = t->change.action == KL_REGION_UPDATE &&
                        (action == KL_REGION_REMOVE || action == KL_REGION_EVACUATE) &&
                        is_down(p->c, p->request->name);

    if (t->change.action != KL_REGION_NO_ACTION && !rescue) {
        return refuse(p, KL_NOT_ALLOWED,
                      "another change is in progress: the %s of region %s; `kluis region list` "
                      "shows its progress",
                      t->change.action == KL_REGION_REMOVE ? "removal" : "update",
                      t->change.region);
    }
    for (size_t i = 0; i < t->regions_n; i++) {
        const struct kl_region *r = &t->regions[i];

        if (r->evacuating && kl_census_vaults_in(p->c, t, r) != 0) {
            return refuse(p, KL_NOT_ALLOWED,
                          "another change is in progress: the evacuation of region %s; wait for "
                          "it, or stop it with `kluis region evacuate --name %s --cancel`",
                          r->name, r->name);
        }
    }
    return KL_OK;
}

/* Checks that enough group ids are left for all groups that the regions of `next` still need. */
static enum kl_status check_ids(const struct planner *p)
{
    const unsigned left = KL_GROUPS_MAX - (unsigned)p->next->next_group;
    unsigned needed = 0;

    for (size_t i = 0; i < p->next->regions_n; i++) {
        const struct kl_region *r = &p->next->regions[i];

        needed += holds_witnesses(p->c, r->name) ? 0 : kl_topology_groups_missing(p->next, r);
    }
    if (needed <= left) {
        return KL_OK;
    }
    return refuse(p, KL_NOT_ALLOWED,
                  "the regions would need %u new groups, but only %u of the %d group ids are left, "
                  "because ids are never reused; use fewer shards",
                  needed, left, KL_GROUPS_MAX - 1);
}

static enum kl_status check_group(const struct planner *p, uint16_t group, const char *home,
                                  uint32_t before, uint32_t after)
{
    const uint32_t up = kl_census_connected(p->c);
    const uint32_t servers = after & up & ~kl_census_witnesses(p->c);
    char what[KL_LOCATION_MAX + 32] = "the metadata group";

    if (group != 0) {
        (void)snprintf(what, sizeof what, "group %u of region %s", (unsigned)group, home);
    }
    if (before != 0 && !kl_census_can_elect(p->c, before, up)) {
        return refuse(p, KL_QUORUM,
                      "%s has no majority, so it cannot change its voters: %u of its %u voters are "
                      "connected; start the missing nodes",
                      what, kl_nodes_count(before & up), kl_nodes_count(before));
    }
    if ((after & ~kl_census_witnesses(p->c)) == 0) {
        return refuse(p, KL_QUORUM,
                      "%s would have no serving node among its voters; add one first with `kluis "
                      "cluster add-node`",
                      what);
    }
    if (!kl_census_can_elect(p->c, after, up)) {
        return refuse(
            p, KL_QUORUM,
            "%s would lose its majority: %u of its %u voters would be connected, and one "
            "must be a serving node; start the missing nodes or, if their region is lost, "
            "evacuate and remove it first",
            what, kl_nodes_count(after & up), kl_nodes_count(after));
    }
    if ((after & ~before & ~up) != 0) {
        return refuse(p, KL_QUORUM,
                      "node %s would have to join %s, but is not connected; start the node, or "
                      "remove it with `kluis cluster remove-node`",
                      kl_nodes_first(p->c, after & ~before & ~up)->name, what);
    }
    /* A drained node may be stopped at any time, and a witness serves no calls. */
    if ((servers & ~drained_nodes(p->c)) == 0) {
        return refuse(p, KL_QUORUM,
                      "%s would have no node that may lead it, because %s is drained; run `kluis "
                      "cluster undrain-node` first",
                      what, kl_nodes_first(p->c, servers)->name);
    }
    return KL_OK;
}

/* Checks every group whose voters change, including the groups that the change creates. */
static enum kl_status check_majorities(const struct planner *p)
{
    struct kl_topology end = *p->next;
    uint16_t ids[KL_GROUPS_MAX];
    enum kl_status st = KL_OK;
    size_t n;

    kl_topology_anticipate(&end, p->c);
    n = kl_topology_all_groups(&end, ids);
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        const struct kl_region *home = kl_topology_home_of(&end, ids[i]);
        const uint32_t before = kl_topology_voters(p->t, p->c, ids[i]);
        const uint32_t after = kl_topology_voters(&end, p->c, ids[i]);
        const bool updated =
            p->request->action == KL_REGION_UPDATE && strcmp(home->name, p->request->name) == 0;

        if (before != after && (ids[i] == 0 || !home->removing) && (before != 0 || updated)) {
            st = check_group(p, ids[i], home->name, before, after);
        }
    }
    return st;
}

static void begin_change(const struct planner *p)
{
    p->next->change.action = p->request->action;
    kl_location_copy(p->next->change.region, p->region->name);
    p->next->change.started_ms = p->request->now_ms;
    p->next->change.witnesses = holds_witnesses(p->c, p->region->name);
}

/* ---- add ---- */

static enum kl_status plan_add(struct planner *p)
{
    const struct kl_region_request *rq = p->request;
    enum kl_status st = check_name(p, "name", rq->name);

    st = st != KL_OK ? st : check_name(p, "geography", rq->geography);
    if (st != KL_OK) {
        return st;
    }
    if (find(p, rq->name) != NULL) {
        return refuse(p, KL_ALREADY_EXISTS, "region %s already exists", rq->name);
    }
    if (p->next->regions_n == KL_REGIONS_MAX) {
        return refuse(p, KL_NOT_ALLOWED, "a cluster has at most %d regions; remove one first",
                      KL_REGIONS_MAX);
    }
    p->region = &p->next->regions[p->next->regions_n++];
    *p->region = (struct kl_region){.shards = rq->shards == 0 ? 1 : rq->shards};
    kl_location_copy(p->region->name, rq->name);
    kl_location_copy(p->region->geography, rq->geography);
    st = check_idle(p);
    return st != KL_OK ? st : check_ids(p);
}

/* ---- update ---- */

static void dissolve_pair(const struct planner *p, struct kl_region *r)
{
    struct kl_region *pair = find(p, r->pair);

    if (pair != NULL) {
        pair->pair[0] = 0;
    }
    r->pair[0] = 0;
}

static enum kl_status check_can_pair(const struct planner *p, const struct kl_region *r)
{
    if (holds_witnesses(p->c, r->name)) {
        return refuse(p, KL_INVALID_ARGUMENT,
                      "region %s holds witnesses, so it has no vaults and cannot have a pair",
                      r->name);
    }
    if (kl_census_servers_in(p->c, r->name) == 0) {
        return refuse(p, KL_NOT_ALLOWED,
                      "region %s has no voting node, so it cannot have a pair; add one with `kluis "
                      "cluster add-node`, or promote a standby",
                      r->name);
    }
    return KL_OK;
}

static enum kl_status set_pair(const struct planner *p, const char *name)
{
    struct kl_region *r = p->region;
    struct kl_region *pair = NULL;
    enum kl_status st;

    if (name[0] == 0) {
        dissolve_pair(p, r);
        return KL_OK;
    }
    st = lookup(p, "pair", name, &pair);
    if (st != KL_OK) {
        return st;
    }
    if (pair == r) {
        return refuse(p, KL_INVALID_ARGUMENT, "region %s cannot be its own pair", r->name);
    }
    if (strcmp(pair->geography, r->geography) != 0) {
        return refuse(p, KL_INVALID_ARGUMENT,
                      "paired regions must be in one geography, but %s is in %s and %s is in %s",
                      r->name, r->geography, pair->name, pair->geography);
    }
    st = check_can_pair(p, r);
    st = st != KL_OK ? st : check_can_pair(p, pair);
    if (st == KL_OK) {
        dissolve_pair(p, r);
        dissolve_pair(p, pair);
        kl_location_copy(r->pair, pair->name);
        kl_location_copy(pair->pair, r->name);
    }
    return st;
}

static enum kl_status plan_update(const struct planner *p)
{
    const struct kl_region_request *rq = p->request;
    const struct kl_region *old = kl_topology_region(p->t, rq->name);
    struct kl_region *r = p->region;
    enum kl_status st;

    if (rq->pair == NULL && rq->shards == 0) {
        return refuse(p, KL_INVALID_ARGUMENT, "an update needs a pair or a number of shards");
    }
    if (rq->shards != 0 && rq->shards < r->shards && kl_topology_groups_in(p->next, r) != 0) {
        return refuse(p, KL_FIXED, "region %s has %u shards, and their number can only grow",
                      r->name, r->shards);
    }
    if (rq->shards != 0 && holds_witnesses(p->c, r->name)) {
        return refuse(p, KL_INVALID_ARGUMENT, "region %s holds witnesses, so it has no shards",
                      r->name);
    }
    r->shards = rq->shards == 0 ? r->shards : rq->shards;
    st = rq->pair == NULL ? KL_OK : set_pair(p, rq->pair);
    if (st != KL_OK) {
        return st;
    }
    if (!r->removing && r->shards == old->shards && strcmp(r->pair, old->pair) == 0) {
        return KL_OK; /* The request repeats an earlier one. */
    }
    st = check_idle(p);
    st = st != KL_OK || r->shards <= old->shards ? st : check_ids(p);
    st = st != KL_OK ? st : check_majorities(p);
    begin_change(p);
    return st;
}

/* ---- remove ---- */

static enum kl_status plan_remove(const struct planner *p)
{
    struct kl_region *r = p->region;
    const uint64_t vaults = kl_census_vaults_in(p->c, p->next, r);
    const uint32_t witnesses = kl_census_witnesses(p->c) & kl_topology_voters(p->t, p->c, 0);
    const char *open[KL_REGIONS_MAX];
    enum kl_status st;

    if (r->removing) {
        return KL_OK;
    }
    if (vaults != 0) {
        return refuse(p, KL_NOT_ALLOWED,
                      "region %s holds %llu vault%s, counting deleted ones; move them away with "
                      "`kluis region evacuate --name %s`%s",
                      r->name, (unsigned long long)vaults, vaults == 1 ? "" : "s", r->name,
                      r->pair[0] == 0 && is_down(p->c, r->name)
                          ? ", or give them up with --lost if the region is permanently lost"
                          : "");
    }
    if (witnesses != 0 && (witnesses & ~kl_census_nodes_in(p->c, r->name)) == 0) {
        return refuse(
            p, KL_NOT_ALLOWED,
            "region %s holds the only witness, without which a pair cannot fail over; add "
            "a witness in another region first, or give up the witness with `kluis "
            "cluster remove-node`",
            r->name);
    }
    r->removing = true;
    for (size_t i = 0; i < p->next->groups_n; i++) {
        if (&p->next->regions[p->next->groups[i].region] == r) {
            p->next->groups[i].state = KL_SHARD_RETIRING;
        }
    }
    if (kl_topology_open_regions(p->next, open) == 0) {
        return refuse(p, KL_NOT_ALLOWED,
                      "region %s is the only one that takes vaults; add another region and its "
                      "nodes first",
                      r->name);
    }
    st = check_idle(p);
    st = st != KL_OK ? st : check_majorities(p);
    begin_change(p);
    return st;
}

/* ---- remove a lost region ---- */

/* Refuses unless the region's vaults are out of reach, so that nobody can destroy vaults this way
 * that purge protection would keep. */
static enum kl_status check_lost(const struct planner *p)
{
    const struct kl_region *r = p->region;
    const uint32_t up = kl_census_connected(p->c);
    const uint32_t answering = kl_census_nodes_in(p->c, r->name) & up;
    const uint32_t mirrors = r->pair[0] == 0 ? 0 : kl_census_nodes_in(p->c, r->pair) & up;
    /* A pair that is still being set up may have no copy, and then nothing could be recovered. */
    const bool pairing =
        p->t->change.action == KL_REGION_UPDATE &&
        (strcmp(p->t->change.region, r->name) == 0 || strcmp(p->t->change.region, r->pair) == 0);

    if (answering != 0) {
        return refuse(p, KL_NOT_ALLOWED,
                      "region %s is not lost, because its node %s answers; evacuate the region and "
                      "remove it without --lost",
                      r->name, kl_nodes_first(p->c, answering)->name);
    }
    if (holds_witnesses(p->c, r->name)) {
        return refuse(p, KL_INVALID_ARGUMENT,
                      "region %s holds witnesses and no vaults; remove it without --lost", r->name);
    }
    if (mirrors != 0 && !pairing && kl_census_vaults_in(p->c, p->next, r) != 0) {
        return refuse(p, KL_NOT_ALLOWED,
                      "the vaults of region %s are not lost, because its pair %s holds them; run "
                      "`kluis region evacuate`, after `kluisd recover` if they have no leader",
                      r->name, r->pair);
    }
    return KL_OK;
}

/* Drops the region's groups at once. The state machine removes its nodes with the same command.
 * This needs nothing from the other groups, so it does not wait for another change either. */
static enum kl_status plan_loss(const struct planner *p)
{
    struct kl_topology *t = p->next;
    struct kl_region *r = p->region;
    const char *open[KL_REGIONS_MAX];
    const enum kl_status st = check_lost(p);
    size_t kept = 0;

    if (st != KL_OK) {
        return st;
    }
    dissolve_pair(p, r);
    r->removing = r->lost = true;
    for (struct kl_region *other = t->regions; other != t->regions + t->regions_n; other++) {
        if (other == r || strcmp(other->evacuate_to, r->name) == 0) {
            other->evacuating = false;
            other->evacuate_to[0] = 0;
        }
    }
    for (size_t i = 0; i < t->groups_n; i++) {
        if (&t->regions[t->groups[i].region] != r) {
            t->groups[kept++] = t->groups[i];
        }
    }
    t->groups_n = kept;
    if (strcmp(t->change.region, r->name) == 0) {
        memset(&t->change, 0, sizeof t->change);
    }
    return kl_topology_open_regions(t, open) != 0
               ? KL_OK
               : refuse(p, KL_NOT_ALLOWED,
                        "region %s is the only one that takes vaults; add another region and its "
                        "nodes first, or cancel an evacuation",
                        r->name);
}

/* ---- evacuate ---- */

static enum kl_status check_destination(const struct planner *p, const struct kl_region *to)
{
    static const uint8_t any_id[KL_ID_LEN];
    const struct kl_region *r = p->region;

    if (to == r) {
        return refuse(p, KL_INVALID_ARGUMENT, "region %s cannot be evacuated to itself", r->name);
    }
    if (strcmp(to->geography, r->geography) != 0) {
        return refuse(p, KL_INVALID_ARGUMENT,
                      "vaults move only within one geography, but %s is in %s and %s is in %s",
                      r->name, r->geography, to->name, to->geography);
    }
    if (kl_topology_choose_group(p->next, to->name, any_id) == 0) {
        return refuse(p, KL_NOT_ALLOWED, "region %s takes no vaults, because %s", to->name,
                      to->removing                                ? "it is being removed"
                      : to->evacuating                            ? "it is evacuated"
                      : holds_witnesses(p->c, to->name)           ? "it holds witnesses"
                      : kl_census_servers_in(p->c, to->name) == 0 ? "it has no voting node"
                                                                  : "its groups are not ready yet");
    }
    if (is_down(p->c, to->name)) {
        return refuse(p, KL_QUORUM,
                      "no node of region %s is connected; start them, or choose another region",
                      to->name);
    }
    return KL_OK;
}

static enum kl_status plan_evacuate(const struct planner *p)
{
    const struct kl_region_request *rq = p->request;
    struct kl_region *r = p->region;
    const char *name = rq->to != NULL && rq->to[0] != 0 ? rq->to : r->pair;
    struct kl_region *to = NULL;
    enum kl_status st;

    if (rq->cancel) {
        r->evacuating = false;
        r->evacuate_to[0] = 0;
        return r->removing ? check_idle(p) : KL_OK;
    }
    if (kl_topology_groups_in(p->next, r) == 0) {
        return refuse(p, KL_INVALID_ARGUMENT,
                      "region %s has no vault groups, so there is nothing to evacuate", r->name);
    }
    if (name[0] == 0) {
        return refuse(p, KL_INVALID_ARGUMENT,
                      "region %s has no pair; name the region that receives its vaults with --to",
                      r->name);
    }
    st = lookup(p, "to", name, &to);
    if (st != KL_OK || (r->evacuating && strcmp(r->evacuate_to, to->name) == 0)) {
        return st;
    }
    st = check_destination(p, to);
    r->evacuating = true;
    kl_location_copy(r->evacuate_to, to->name);
    return st != KL_OK ? st : check_idle(p);
}

enum kl_status kl_topology_plan(const struct kl_topology *t, const struct kl_census *c,
                                const struct kl_region_request *request, struct kl_topology *next,
                                char why[KL_TOPOLOGY_WHY_LEN])
{
    struct kl_topology draft = *t;
    struct planner p = {.t = t, .c = c, .request = request, .next = &draft, .why = why};
    enum kl_status st;

    why[0] = 0;
    if (request->action == KL_REGION_NO_ACTION) {
        return refuse(&p, KL_INVALID_ARGUMENT, "action must be add, update, remove or evacuate");
    }
    if (request->shards > KL_SHARDS_MAX) {
        return refuse(&p, KL_INVALID_ARGUMENT, "shards must be 1 to %d", KL_SHARDS_MAX);
    }
    st = request->action == KL_REGION_ADD ? plan_add(&p)
                                          : lookup(&p, "name", request->name, &p.region);
    if (st == KL_OK && request->action != KL_REGION_ADD) {
        st = request->action == KL_REGION_UPDATE ? plan_update(&p)
             : request->action == KL_REGION_REMOVE
                 ? (request->lost ? plan_loss(&p) : plan_remove(&p))
                 : plan_evacuate(&p);
    }
    if (st == KL_OK) {
        *next = draft;
    }
    return st;
}

const char *kl_topology_refused_field(const struct kl_topology *t,
                                      const struct kl_region_request *request)
{
    const bool exists = kl_topology_region(t, request->name) != NULL;

    if (request->shards > KL_SHARDS_MAX) {
        return "shards";
    }
    if (request->action == KL_REGION_ADD && kl_location_check(request->name, NULL) == KL_OK &&
        kl_location_check(request->geography, NULL) != KL_OK) {
        return "geography";
    }
    if (exists && request->action == KL_REGION_UPDATE && request->pair != NULL) {
        return request->shards == 0 ? "pair" : "name";
    }
    if (exists && request->action == KL_REGION_UPDATE && request->shards != 0) {
        return "shards";
    }
    return exists && request->to != NULL && request->to[0] != 0 ? "to" : "name";
}

enum kl_status kl_topology_may_add(const struct kl_topology *t, const struct kl_census *c,
                                   const char *region, bool witness, char *why, size_t why_len)
{
    const struct kl_region *r = kl_topology_region(t, region);
    bool home;

    if (r == NULL) {
        (void)snprintf(why, why_len, "%s",
                       t->revision == 0
                           ? "the region must be a region of the configuration"
                           : "the region does not exist; add it first with `kluis region add`");
        return KL_INVALID_ARGUMENT;
    }
    if (r->removing) {
        (void)snprintf(why, why_len, "region %s is being removed", region);
        return KL_INVALID_ARGUMENT;
    }
    home = kl_topology_groups_in(t, r) != 0 || r->pair[0] != 0 ||
           (kl_census_nodes_in(c, region) & ~kl_census_witnesses(c)) != 0;
    /* Until the topology is stored, no group can be created for a region that has none. */
    if (witness ? home : !home && (t->revision == 0 || holds_witnesses(c, region))) {
        (void)snprintf(why, why_len, "region %s is %sa home of vaults, so %s", region,
                       home ? "" : "not ",
                       home ? "a witness cannot be added to it" : "it accepts witnesses only");
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}
