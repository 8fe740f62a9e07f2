/*
 * Lists and changes the cluster's regions. server/topology decides whether a change is allowed.
 * These handlers only record it in the metadata group, whose leader then carries it out.
 */
#include "server/core/moves.h"
#include "server/handlers/cluster/disaster.h"
#include "server/topology/effects.h"
#include "server/topology/record.h"

#include <stdio.h>
#include <string.h>

/* The values of one call, which are too large for the stack. */
struct regions {
    struct kl_arena *arena;
    struct kl_topology now;
    struct kl_topology next;
    struct kl_census census;
    struct kl_topology_command put;
};

/* Adds the nodes of the configuration that have no record yet, because they have never started. */
static void add_configured_nodes(const struct kl_node_view *node, struct kl_census *c)
{
    const size_t known = node->nodes_n;

    for (size_t i = 0; i < known; i++) {
        const struct kl_node_info *info = &node->nodes[i];
        size_t at = 0;

        while (at < c->nodes_n && c->nodes[at].id != info->node_id) {
            at++;
        }
        if (at < KL_NODES_MAX && c->nodes[at].name[0] == 0 &&
            (info->marks & KL_NODE_REMOVED) == 0) {
            c->nodes_n += at == c->nodes_n;
            c->nodes[at].id = info->node_id;
            c->nodes[at].witness = info->witness;
            (void)snprintf(c->nodes[at].name, sizeof c->nodes[at].name, "%s", info->name);
            (void)snprintf(c->nodes[at].region, sizeof c->nodes[at].region, "%s", info->region);
        }
    }
}

/* Reads the topology, the nodes and the numbers of vaults. */
static enum kl_status load(struct kl_call *call, struct regions **out)
{
    const struct kl_node_view *node = call->node;
    const struct kl_view *view = &call->read->view;
    struct regions *s = kl_arena_alloc(call->arena, sizeof *s);
    enum kl_status st = s == NULL ? KL_NO_MEMORY : kl_census_read_nodes(view, &s->census);

    st = st != KL_OK ? st : kl_census_count_vaults(view, &s->census);
    if (st != KL_OK) {
        return st;
    }
    *out = s;
    s->arena = call->arena;
    st = kl_topology_read(view, &s->now);
    if (st == KL_NOT_FOUND && kl_node_layout(node)->topology != NULL) {
        s->now = *kl_node_layout(node)->topology;
        s->now.revision = 0; /* The layout may be newer than this read. */
        add_configured_nodes(node, &s->census);
    }
    for (size_t i = 0; i < s->census.nodes_n; i++) {
        struct kl_census_node *n = &s->census.nodes[i];

        n->connected = n->id == node->node_id || node->connected(node->ctx, n->id);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Returns the names of a set of nodes for a repeated field, and counts them in *n. */
static char **node_names(const struct regions *s, uint32_t set, size_t *n)
{
    char **names = kl_arena_array(s->arena, s->census.nodes_n, sizeof *names);

    for (size_t i = 0; names != NULL && i < s->census.nodes_n; i++) {
        if ((set >> i & 1u) != 0) {
            names[(*n)++] = kl_arena_text(s->arena, s->census.nodes[i].name);
        }
    }
    return names;
}

/* ---- Regions/List ---- */

static bool has_group(const struct kl_topology *t, const struct kl_region *r,
                      enum kl_shard_state state)
{
    for (size_t i = 0; i < t->groups_n; i++) {
        if (&t->regions[t->groups[i].region] == r && t->groups[i].state == state) {
            return true;
        }
    }
    return false;
}

static const char *state_of(const struct regions *s, const struct kl_region *r)
{
    if (r->removing) {
        return "removing";
    }
    if (r->evacuating) {
        return kl_census_vaults_in(&s->census, &s->now, r) != 0 ? "evacuating" : "evacuated";
    }
    if (has_group(&s->now, r, KL_SHARD_CREATING)) {
        return "creating";
    }
    if (has_group(&s->now, r, KL_SHARD_ACTIVE)) {
        return "active";
    }
    return (kl_census_nodes_in(&s->census, r->name) & kl_census_witnesses(&s->census)) != 0
               ? "witness"
               : "waiting";
}

static enum kl_status add_groups(const struct regions *s, const struct kl_region *r,
                                 Kluis__V1__Region *to)
{
    static const char *const states[] = {[KL_SHARD_ACTIVE] = "active",
                                         [KL_SHARD_CREATING] = "creating",
                                         [KL_SHARD_RETIRING] = "retiring"};

    to->groups = kl_arena_array(s->arena, s->now.groups_n, sizeof *to->groups);
    if (to->groups == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < s->now.groups_n; i++) {
        const struct kl_shard *from = &s->now.groups[i];
        Kluis__V1__RegionGroup *g;

        if (&s->now.regions[from->region] != r) {
            continue;
        }
        g = kl_arena_message(s->arena, &kluis__v1__region_group__descriptor);
        if (g == NULL) {
            return KL_NO_MEMORY;
        }
        to->groups[to->n_groups++] = g;
        g->group = from->id;
        g->vaults = s->census.vaults[from->id];
        g->state = kl_arena_text(s->arena, states[from->state]);
        g->voters = node_names(s, kl_topology_voters(&s->now, &s->census, from->id), &g->n_voters);
    }
    return KL_OK;
}

static enum kl_status add_region(const struct regions *s, const struct kl_region *r,
                                 Kluis__V1__RegionListResponse *response)
{
    Kluis__V1__Region *to = response->regions[response->n_regions++];
    const uint32_t nodes = kl_census_nodes_in(&s->census, r->name);

    to->shards = (nodes & kl_census_witnesses(&s->census)) != 0 ? 0 : r->shards;
    to->vaults = kl_census_vaults_in(&s->census, &s->now, r);
    to->name = kl_arena_text(s->arena, r->name);
    to->geography = kl_arena_text(s->arena, r->geography);
    to->pair = kl_arena_text(s->arena, r->pair);
    to->state = kl_arena_text(s->arena, state_of(s, r));
    to->nodes = node_names(s, nodes, &to->n_nodes);
    return add_groups(s, r, to);
}

/* Finds the change to show: the removal of a lost region, the stored change, or else an evacuation
 * or the creation of groups. Returns its region, or NULL if there is no change. */
static const struct kl_region *change_shown(const struct regions *s, enum kl_region_action *action)
{
    const struct kl_topology *t = &s->now;
    const struct kl_region *creating = NULL;

    if (kl_topology_lost_region(t) != NULL) {
        *action = KL_REGION_REMOVE;
        return kl_topology_lost_region(t);
    }
    *action = t->change.action;
    if (*action != KL_REGION_NO_ACTION) {
        return kl_topology_region(t, t->change.region);
    }
    for (size_t i = 0; i < t->regions_n; i++) {
        const struct kl_region *r = &t->regions[i];

        if (r->evacuating && kl_census_vaults_in(&s->census, t, r) != 0) {
            *action = KL_REGION_EVACUATE;
            return r;
        }
        creating = creating == NULL && has_group(t, r, KL_SHARD_CREATING) ? r : creating;
    }
    *action = KL_REGION_ADD;
    return creating;
}

/* Says what an evacuation is doing. No move starts during a root key rotation. */
static void describe_evacuation(const struct kl_call *call, const struct kl_region *r, char *step,
                                size_t len)
{
    const struct kl_seal_view *seal = call->node->seal;
    Kluis__Store__KeyringRecord *keyring = NULL;
    struct kl_rotation_view rotation = {.root = 0};

    if (kl_core_keyring(&call->read->view, call->arena, &keyring) == KL_OK &&
        keyring->n_roots > 1) {
        if (seal != NULL) {
            seal->rotation(seal->ctx, &rotation);
        }
        (void)snprintf(step, len, "waiting for the root key rotation to finish%s%s",
                       rotation.waits[0] == 0 ? "" : "; it waits because ", rotation.waits);
    } else {
        (void)snprintf(step, len, "moving the vaults to region %s", r->evacuate_to);
    }
}

/* Says what the removal of a lost region is doing. */
static void describe_loss(const struct kl_call *call, const struct kl_topology *t, char *step,
                          size_t len)
{
    Kluis__Store__MovesRecord *moves = NULL;
    enum kl_status st = kl_core_moves(&call->read->view, &moves);

    st = st == KL_OK ? kl_arena_adopt(call->arena, moves) : st;
    (void)snprintf(step, len, "freeing the names of the lost vaults");
    for (size_t i = 0; st == KL_OK && i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *m = moves->moves[i];

        if (!kl_move_has_ended(m) && (kl_topology_is_retired(t, (uint16_t)m->to_group) ||
                                      kl_topology_is_retired(t, (uint16_t)m->from_group))) {
            (void)snprintf(step, len, "ending the move of vault %s%s%s", m->vault,
                           m->detail[0] == 0 ? "" : ": ", m->detail);
        }
    }
}

static enum kl_status add_change(const struct kl_call *call, const struct regions *s,
                                 Kluis__V1__RegionListResponse *response)
{
    enum kl_region_action action = KL_REGION_NO_ACTION;
    const struct kl_region *r = change_shown(s, &action);
    char step[KL_TOPOLOGY_WHY_LEN] = "";
    Kluis__V1__RegionChange *change;
    unsigned left = 0;

    if (r == NULL) {
        return KL_OK;
    }
    if (action == KL_REGION_EVACUATE) {
        left = (unsigned)kl_census_vaults_in(&s->census, &s->now, r);
        describe_evacuation(call, r, step, sizeof step);
    } else if (r->lost) {
        left = (unsigned)kl_census_stranded_vaults(&s->census, &s->now);
        describe_loss(call, &s->now, step, sizeof step);
    } else if (call->node->topology_step != NULL) {
        call->node->topology_step(call->node->ctx, step, sizeof step, &left);
    }
    change = kl_arena_message(call->arena, &kluis__v1__region_change__descriptor);
    if (change == NULL) {
        return KL_NO_MEMORY;
    }
    response->change = change;
    change->started_ms = r->lost ? 0 : s->now.change.started_ms;
    change->steps_left = left;
    change->action = kl_arena_text(call->arena, kl_region_action_name(action));
    change->region = kl_arena_text(call->arena, r->name);
    change->step = kl_arena_text(call->arena, step[0] == 0 ? "starting" : step);
    return KL_OK;
}

enum kl_status kl_plan_region_list(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__RegionListResponse *response = kl_response(call);
    struct regions *s = NULL;
    enum kl_status st = response == NULL ? KL_NO_MEMORY : load(call, &s);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        response->revision = s->now.revision;
        response->regions =
            kl_arena_messages(call->arena, &kluis__v1__region__descriptor, s->now.regions_n);
        st = response->regions == NULL ? KL_NO_MEMORY : add_change(call, s, response);
    }
    for (size_t i = 0; st == KL_OK && i < s->now.regions_n; i++) {
        st = add_region(s, &s->now.regions[i], response);
    }
    return st;
}

/* ---- the effects of a change ---- */

/* Lists the metadata group and each group whose voters change. A group that is created has no voters
 * before, and a group that is retired has none after. */
static void add_voters(const struct regions *s, Kluis__V1__RegionChangeResponse *response)
{
    uint16_t ids[KL_GROUPS_MAX];
    const size_t n = kl_topology_all_groups(&s->next, ids);

    response->groups = kl_arena_messages(s->arena, &kluis__v1__region_group_change__descriptor, n);
    for (size_t i = 0; response->groups != NULL && i < n; i++) {
        const struct kl_region *home = kl_topology_home_of(&s->next, ids[i]);
        const uint32_t before = kl_topology_voters(&s->now, &s->census, ids[i]);
        const uint32_t after = kl_topology_voters(&s->next, &s->census, ids[i]);
        Kluis__V1__RegionGroupChange *g;

        if (ids[i] != 0 && before == after) {
            continue;
        }
        g = response->groups[response->n_groups++];
        g->group = ids[i];
        g->region = kl_arena_text(s->arena, home->name);
        g->voters_before = node_names(s, before, &g->n_voters_before);
        g->voters_after = node_names(s, after, &g->n_voters_after);
    }
}

static void add_losses(const struct regions *s, Kluis__V1__RegionChangeResponse *response)
{
    response->losses =
        kl_arena_messages(s->arena, &kluis__v1__region_site_loss__descriptor, s->next.regions_n);
    for (size_t i = 0; response->losses != NULL && i < s->next.regions_n; i++) {
        const char *name = s->next.regions[i].name;
        Kluis__V1__RegionSiteLoss *loss = response->losses[response->n_losses++];
        char detail[KL_TOPOLOGY_WHY_LEN];

        loss->survives_before = kl_topology_survives(&s->now, &s->census, name, detail);
        loss->survives_after = kl_topology_survives(&s->next, &s->census, name, detail);
        loss->region = kl_arena_text(s->arena, name);
        loss->detail = kl_arena_text(s->arena, detail);
    }
}

/* Writes a warning if the change takes away the region's pair, or pairs it without automatic
 * failover. Returns false if it does neither. */
static bool warn_about(const struct regions *s, const struct kl_region *r, char *line, size_t len)
{
    const struct kl_region *was = kl_topology_region(&s->now, r->name);
    const struct kl_region *pair = kl_topology_region(&s->next, r->pair);
    char detail[KL_TOPOLOGY_WHY_LEN];

    if (was == NULL || r->removing) {
        return false;
    }
    if (was->pair[0] != 0 && (pair == NULL || pair->removing)) {
        (void)snprintf(line, len,
                       "region %s loses its pair %s: its vaults are unavailable if the region "
                       "fails, and are lost if its disks are lost",
                       r->name, was->pair);
        return true;
    }
    if (pair == NULL || strcmp(was->pair, r->pair) == 0 ||
        kl_topology_survives(&s->next, &s->census, r->name, detail)) {
        return false;
    }
    (void)snprintf(
        line, len,
        "if region %s fails, %s; automatic failover needs a witness in a third site, and "
        "fewer than half of the voters in each region",
        r->name, detail);
    return true;
}

static enum kl_status add_warnings(const struct regions *s,
                                   Kluis__V1__RegionChangeResponse *response)
{
    response->warnings =
        kl_arena_array(s->arena, KL_REGIONS_MAX + KL_LOSS_WARNINGS_MAX, sizeof(char *));
    if (response->warnings == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < s->next.regions_n; i++) {
        char line[2 * KL_TOPOLOGY_WHY_LEN];

        if (warn_about(s, &s->next.regions[i], line, sizeof line)) {
            response->warnings[response->n_warnings++] = kl_arena_text(s->arena, line);
        }
    }
    return KL_OK;
}

/* ---- Regions/Change ---- */

static bool declares_loss(const Kluis__V1__RegionChangeRequest *req)
{
    return strcmp(req->action, "remove-lost") == 0;
}

static enum kl_region_action action_of(const Kluis__V1__RegionChangeRequest *req)
{
    return declares_loss(req) ? KL_REGION_REMOVE : kl_region_action_named(req->action);
}

static enum kl_status recorded(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    Kluis__V1__RegionChangeResponse *response = kl_response(call);
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st =
        response == NULL ? KL_NO_MEMORY : kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        response->revision = result->count;
        if (declares_loss((const void *)call->request)) {
            call->alarming = true;
            (void)snprintf(call->note, sizeof call->note, "%s was declared lost", call->subject);
        }
    } else if (st == KL_NOT_ALLOWED) {
        st = kl_call_field(
            call, st, "name",
            "a vault is being created in the region, or a move into or out of it has "
            "not finished; `kluis vault list-moves` shows the moves, and --lost gives up a "
            "permanently lost region");
    }
    return st;
}

/* Refuses a field that the action does not use, so that it is never silently ignored. */
static enum kl_status check_fields(struct kl_call *call, const Kluis__V1__RegionChangeRequest *req,
                                   enum kl_region_action action)
{
    const char *field = NULL;

    if (action == KL_REGION_NO_ACTION) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "action",
                             "the action must be add, update, remove, remove-lost or evacuate");
    }
    if (req->geography[0] != 0 && action != KL_REGION_ADD) {
        field = "geography";
    } else if (req->shards != 0 && action != KL_REGION_ADD && action != KL_REGION_UPDATE) {
        field = "shards";
    } else if (req->set_pair ? action != KL_REGION_UPDATE : req->pair[0] != 0) {
        field = "pair";
    } else if (req->to[0] != 0 && (action != KL_REGION_EVACUATE || req->cancel)) {
        field = "to";
    } else if (req->cancel && action != KL_REGION_EVACUATE) {
        field = "cancel";
    } else if (req->proof[0] != 0 && !declares_loss(req)) {
        field = "proof";
    }
    return field == NULL ? KL_OK
                         : kl_call_field(call, KL_INVALID_ARGUMENT, field,
                                         "this field does not apply to the requested action");
}

/* Plans the change into s->put, and describes its effects in the response. */
static enum kl_status prepare(struct kl_call *call, struct regions *s,
                              Kluis__V1__RegionChangeResponse *response)
{
    const Kluis__V1__RegionChangeRequest *req = (const void *)call->request;
    const struct kl_region_request request = {
        .action = action_of(req),
        .name = req->name,
        .geography = req->geography[0] != 0 ? req->geography : call->node->geography,
        .shards = req->shards,
        .pair = req->set_pair ? req->pair : NULL,
        .to = req->to,
        .cancel = req->cancel,
        .lost = declares_loss(req),
        .now_ms = call->time_ms,
    };
    char why[KL_TOPOLOGY_WHY_LEN];
    enum kl_status st;

    if (s->now.revision == 0) {
        return kl_call_field(call, KL_UNAVAILABLE, "name",
                             "the cluster has not stored its regions yet; if this persists, read "
                             "the log of the metadata group's leader");
    }
    /* A region is not lost if only its links to this node are cut. */
    for (size_t i = 0; request.lost && call->node->alive != NULL && i < s->census.nodes_n; i++) {
        s->census.nodes[i].connected |= call->node->alive(call->node->ctx, s->census.nodes[i].id);
    }
    st = kl_topology_plan(&s->now, &s->census, &request, &s->next, why);
    if (st != KL_OK) {
        return kl_call_field(call, st, kl_topology_refused_field(&s->now, &request), why);
    }
    kl_topology_command_init(&s->put, &s->next);
    if (request.action == KL_REGION_EVACUATE && !request.cancel) {
        response->vaults =
            kl_census_vaults_in(&s->census, &s->now, kl_topology_region(&s->now, req->name));
    }
    kl_topology_anticipate(&s->next, &s->census);
    add_voters(s, response);
    add_losses(s, response);
    st = add_warnings(s, response);
    return st != KL_OK || !request.lost
               ? st
               : kl_region_describe_loss(call, &s->now, &s->census,
                                         kl_topology_region(&s->now, req->name), response);
}

enum kl_status kl_plan_region_change(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RegionChangeRequest *req = (const void *)call->request;
    Kluis__V1__RegionChangeResponse *response = kl_response(call);
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    struct regions *s = NULL;
    enum kl_status st = response == NULL ? KL_NO_MEMORY : kl_result_stored(call, &stored);

    plan->step = KL_STEP_REPLY;
    (void)snprintf(call->subject, sizeof call->subject, "region %.*s", KL_LOCATION_MAX,
                   kl_location_check(req->name, NULL) == KL_OK ? req->name : "");
    if (st != KL_NOT_FOUND) {
        st = st != KL_OK ? st : recorded(call, KL_OK, kl_buf_bytes(&stored), plan);
        kl_buf_wipe(&stored);
        return st;
    }
    st = check_fields(call, req, action_of(req));
    if (st == KL_OK && declares_loss(req) && (!req->dry_run || req->proof[0] != 0)) {
        st = kl_call_check_proof(call, req->proof);
    }
    if (st == KL_OK && !req->dry_run && action_of(req) == KL_REGION_REMOVE) {
        st = kl_call_begin_leaving(call, "name");
    }
    st = st != KL_OK ? st : load(call, &s);
    st = st != KL_OK ? st : prepare(call, s, response);
    if (st == KL_OK && !req->dry_run) {
        st = kl_plan_propose(call, &s->put.command, false, recorded, plan);
    }
    return st;
}
