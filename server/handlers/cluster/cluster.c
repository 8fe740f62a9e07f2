/*
 * Implements the Cluster methods that report this node's view of the cluster, transfer leadership
 * and replace a node.
 */
#include "server/core/level.h"
#include "server/handlers/cluster/archive_status.h"
#include "server/handlers/cluster/sites.h"
#include "server/handlers/parts.h"

#include <stdio.h>

/* Copies of libraft's constants, because this layer does not include raft.h. A test in
 * tests/unit/rpc checks that they match. */
enum {
    STATE_CANDIDATE = 2, /* RAFT_CANDIDATE */
    STATE_LEADER = 3,    /* RAFT_LEADER */
    ROLE_STANDBY = 0,    /* RAFT_STANDBY */
};

static const char *role_of(int state)
{
    switch (state) {
    case STATE_LEADER:
        return "leader";
    case STATE_CANDIDATE:
        return "candidate";
    default:
        return "follower";
    }
}

static const char *member_role(int role)
{
    switch (role) {
    case KL_RAFT_VOTER:
        return "voter";
    case ROLE_STANDBY:
        return "standby";
    default:
        return "spare";
    }
}

static const char *led_how(uint64_t led)
{
    switch (led) {
    case KL_LED_FIRST:
        return "first";
    case KL_LED_ELECTED:
        return "elected";
    case KL_LED_HANDED:
        return "handed";
    default:
        return "";
    }
}

/* ---- status ---- */

/* Adds the Raft groups in which the cluster layout makes this node a voter. */
static void add_voter_groups(struct kl_call *call, Kluis__V1__NodeStatus *s)
{
    const struct kl_node_view *node = call->node;
    const struct kl_node_layout *layout = kl_node_layout(node);

    s->groups = kl_arena_array(call->arena, layout->all_n, sizeof *s->groups);
    for (size_t i = 0; s->groups != NULL && i < layout->all_n; i++) {
        if (node->votes(node->ctx, layout->all[i], s->node_id)) {
            s->groups[s->n_groups++] = layout->all[i];
        }
    }
}

static enum kl_status add_nodes(struct kl_call *call, Kluis__V1__ClusterStatusResponse *r)
{
    const struct kl_node_view *node = call->node;
    /* Read the count once, because nodes may be added concurrently. */
    const size_t n = node->nodes_n;
    struct kl_clock_view clock;

    node->clock(node->ctx, &clock);
    r->nodes = kl_arena_messages(call->arena, &kluis__v1__node_status__descriptor, n);
    if (r->nodes == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *info = &node->nodes[i];
        const unsigned marks = info->marks;
        Kluis__V1__NodeStatus *s = r->nodes[r->n_nodes++];
        char address[KL_MEMBER_ADDRESS_LEN];

        s->node_id = info->node_id;
        s->self = info->node_id == node->node_id;
        s->witness = info->witness;
        s->standby = (marks & KL_NODE_STANDBY) != 0;
        s->drained = (marks & KL_NODE_DRAINED) != 0;
        s->removed = (marks & KL_NODE_REMOVED) != 0;
        s->connected = s->self || node->connected(node->ctx, info->node_id);
        node->member_address(node->ctx, info->node_id, address);
        kl_clock_of_node(&clock, s);
        s->certificate_ends_ms = node->certificate_ends_ms == NULL
                                     ? 0
                                     : node->certificate_ends_ms(node->ctx, info->node_id);
        s->level = node->level == NULL ? 0 : node->level(node->ctx, info->node_id);
        s->name = kl_arena_text(call->arena, info->name);
        s->region = kl_arena_text(call->arena, info->region);
        s->client_address = kl_arena_text(call->arena, info->client_address);
        s->member_address = kl_arena_text(call->arena, address);
        add_voter_groups(call, s);
    }
    return kl_clock_message(call->arena, &clock, &r->clock);
}

static void add_members(struct kl_call *call, const struct kl_group_status *from,
                        Kluis__V1__GroupStatus *g)
{
    g->members = kl_arena_messages(call->arena, &kluis__v1__group_status__member__descriptor,
                                   from->members_n);
    for (size_t i = 0; g->members != NULL && i < from->members_n; i++) {
        Kluis__V1__GroupStatus__Member *m = g->members[g->n_members++];

        m->node_id = from->members[i].node_id;
        m->match_index = from->members[i].match_index;
        m->lag_ms = from->members[i].lag_ms;
        m->role = kl_arena_text(call->arena, member_role(from->members[i].role));
        m->address = kl_arena_text(call->arena, from->members[i].address);
    }
}

static Kluis__V1__GroupStatus__Failover *failover_message(struct kl_call *call,
                                                          const struct kl_failover *from)
{
    Kluis__V1__GroupStatus__Failover *f =
        kl_arena_message(call->arena, &kluis__v1__group_status__failover__descriptor);

    if (f != NULL) {
        f->term = from->term;
        f->at_ms = from->at_ms;
        f->gap_ms = from->gap_ms;
        f->from = from->from;
        f->to = call->node->node_id;
    }
    return f;
}

/* `archivers` is NULL if they could not be read. */
static void add_group(struct kl_call *call, struct kl_group *group,
                      const struct kl_archivers *archivers, Kluis__V1__ClusterStatusResponse *r)
{
    const struct kl_placement place = call->node->placement(call->node->ctx, kl_group_id(group));
    Kluis__V1__GroupStatus *g = r->groups[r->n_groups++];
    struct kl_group_status from;

    kl_group_status(group, &from);
    g->group = from.id;
    g->term = from.term;
    g->leader_id = from.leader_id;
    g->last_index = from.last_index;
    g->commit_index = from.commit_index;
    g->applied_index = from.applied_index;
    g->lease = from.lease;
    g->snapshot_index = from.snapshot_index;
    g->shredded_ms = call->node->keeps_copy ? 0 : from.shredded_ms;
    g->led_since_ms = from.led_since_ms;
    g->led_gap_ms = from.led_gap_ms;
    g->leader_changes = from.leader_changes;
    g->level = kl_group_level(group);
    if (g->level != 0 && (r->level == 0 || g->level < r->level)) {
        r->level = g->level;
    }
    g->role = kl_arena_text(call->arena, role_of(from.state));
    g->led_how = kl_arena_text(call->arena, led_how(from.led));
    g->home = kl_arena_text(call->arena, place.home);
    g->mirror = kl_arena_text(call->arena, place.mirror);
    g->last_failover = from.failover.term == 0 ? NULL : failover_message(call, &from.failover);
    if (from.leader_id == call->node->node_id && archivers != NULL) {
        g->archive = kl_archive_status_message(call->arena, archivers, group);
    }
    if (call->node->largest_vault != NULL) {
        char name[KL_VAULT_NAME_MAX + 1];

        g->largest_vault_bytes = call->node->largest_vault(group, name);
        g->largest_vault = kl_arena_text(call->arena, name);
    }
    add_members(call, &from, g);
}

static void add_groups(struct kl_call *call, Kluis__V1__ClusterStatusResponse *r)
{
    const struct kl_node_layout *layout = kl_node_layout(call->node);
    struct kl_archivers archivers;
    const bool has_archivers = kl_archivers_of_node(call->node, &archivers) == KL_OK;

    r->groups = kl_arena_messages(call->arena, &kluis__v1__group_status__descriptor, layout->all_n);
    for (size_t i = 0; r->groups != NULL && i < layout->all_n; i++) {
        struct kl_group *group = call->node->group(call->node->ctx, layout->all[i]);

        if (group != NULL) {
            add_group(call, group, has_archivers ? &archivers : NULL, r);
        }
    }
}

static void add_counter(void *arg, const char *name, uint64_t value)
{
    struct kl_call *call = arg;
    Kluis__V1__ClusterStatusResponse *r = (void *)call->response;

    if (r->n_counters < KL_COUNTERS_MAX) {
        Kluis__V1__ClusterStatusResponse__Counter *c = r->counters[r->n_counters++];

        c->name = kl_arena_text(call->arena, name);
        c->value = value;
    }
}

enum { PROBLEMS_MAX = 64 }; /* more than the number of kinds of health problem */

static void add_problem(void *arg, const struct kl_problem *from)
{
    struct kl_call *call = arg;
    Kluis__V1__ClusterStatusResponse *r = (void *)call->response;
    Kluis__V1__ClusterStatusResponse__Problem *p;
    char text[KL_PROBLEM_LINE_LEN];

    if (!from->present || r->n_problems + r->n_warnings == PROBLEMS_MAX) {
        return;
    }
    p = from->allows_restart ? r->warnings[r->n_warnings++] : r->problems[r->n_problems++];
    kl_problem_line(from, text);
    p->kind = kl_arena_text(call->arena, from->kind);
    p->severity = kl_arena_text(call->arena, kl_severity_name(from->severity));
    p->message = kl_arena_text(call->arena, text);
    p->advice = kl_arena_text(call->arena, from->advice);
    p->groups = kl_arena_array(call->arena, from->groups_n, sizeof *p->groups);
    for (size_t i = 0; p->groups != NULL && i < from->groups_n; i++) {
        p->groups[p->n_groups++] = from->groups[i];
    }
}

enum kl_status kl_plan_cluster_status(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    Kluis__V1__ClusterStatusResponse *r = kl_response(call);
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->node_id = node->node_id;
    r->sealed = node->sealed(node->ctx);
    r->uptime_ms = (call->clock->mono_us(call->clock->ctx) - node->started_us) / 1000;
    r->cluster = kl_arena_text(call->arena, node->cluster);
    r->geography = kl_arena_text(call->arena, node->geography);
    r->version = kl_arena_text(call->arena, KLUIS_VERSION);
    r->problems = kl_arena_messages(
        call->arena, &kluis__v1__cluster_status_response__problem__descriptor, PROBLEMS_MAX);
    r->warnings = kl_arena_messages(
        call->arena, &kluis__v1__cluster_status_response__problem__descriptor, PROBLEMS_MAX);
    r->counters = kl_arena_messages(
        call->arena, &kluis__v1__cluster_status_response__counter__descriptor, KL_COUNTERS_MAX);
    if (r->problems == NULL || r->warnings == NULL || r->counters == NULL) {
        return KL_NO_MEMORY;
    }
    st = add_nodes(call, r);
    add_groups(call, r);
    if (node->problems != NULL) {
        node->problems(node->ctx, add_problem, call);
    }
    node->counters(node->ctx, add_counter, call);
    return st;
}

/* Reports the group's members and progress to another node. The read barrier ensures that the
 * current leader answers. */
enum kl_status kl_plan_internal_group_state(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__GroupStateResponse *r = kl_response(call);
    Kluis__Store__GroupRecord *record = NULL;
    struct kl_group_status status;
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->voters = kl_arena_array(call->arena, KL_NODES_MAX, sizeof *r->voters);
    r->others = kl_arena_array(call->arena, KL_NODES_MAX, sizeof *r->others);
    if (r->voters == NULL || r->others == NULL) {
        return KL_NO_MEMORY;
    }
    kl_group_status(call->group, &status);
    if (!status.ready) {
        return KL_UNAVAILABLE;
    }
    for (size_t i = 0; i < status.members_n; i++) {
        if (status.members[i].role == KL_RAFT_VOTER) {
            r->voters[r->n_voters++] = status.members[i].node_id;
        } else {
            r->others[r->n_others++] = status.members[i].node_id;
        }
    }
    r->committed = status.members_committed;
    r->term = status.term;
    r->commit_index = status.commit_index;
    st = kl_core_group(&call->read->view, call->arena, &record);
    if (st == KL_OK) {
        r->level = kl_level_said(record->level);
        r->root_floor = record->root_floor;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* ---- leadership transfer and node replacement ---- */

static enum kl_status answer_after_wait(struct kl_call *call, enum kl_status status,
                                        struct kl_bytes result, struct kl_plan *plan)
{
    (void)result;
    return status == KL_OK ? kl_answer_ok(call, plan) : status;
}

static enum kl_status check_node(struct kl_call *call, const char *field, uint64_t node_id)
{
    for (size_t i = 0; i < call->node->nodes_n; i++) {
        if (call->node->nodes[i].node_id == node_id) {
            (void)snprintf(call->subject, sizeof call->subject, "node %llu",
                           (unsigned long long)node_id);
            return KL_OK;
        }
    }
    return kl_call_field(call, KL_NOT_FOUND, field, "the cluster has no node with this id");
}

static void start_transfer(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    const Kluis__V1__ClusterTransferRequest *req = (const void *)call->request;

    kl_group_transfer(call->group, req->to_node_id, done, arg);
}

static bool has_one_voter(struct kl_call *call)
{
    struct kl_group_status status;
    size_t voters = 0;

    kl_group_status(call->group, &status);
    for (size_t i = 0; i < status.members_n; i++) {
        voters += status.members[i].role == KL_RAFT_VOTER;
    }
    return voters == 1 && kl_group_leader(call->group) == call->node->node_id;
}

enum kl_status kl_plan_cluster_transfer(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterTransferRequest *req = (const void *)call->request;
    enum kl_status st =
        req->to_node_id == 0 ? KL_OK : check_node(call, "to_node_id", req->to_node_id);

    if (st == KL_OK && req->to_node_id != 0 && req->to_node_id != call->node->node_id &&
        kl_group_leader(call->group) == call->node->node_id &&
        !call->node->connected(call->node->ctx, req->to_node_id)) {
        return kl_call_field(call, KL_QUORUM, "to_node_id",
                             "the leader is not connected to this node");
    }
    if (req->to_node_id == 0 && has_one_voter(call)) {
        return kl_call_field(call, KL_NOT_ALLOWED, "to_node_id",
                             "the group has no other voter that could lead; add a node first");
    }
    if (st == KL_OK) {
        *plan = (struct kl_plan){
            .step = KL_STEP_WAIT, .start = start_transfer, .then = answer_after_wait};
    }
    return st;
}

static void start_replace(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    const Kluis__V1__ClusterReplaceNodeRequest *req = (const void *)call->request;

    call->node->replace_node(call->node->ctx, req->node_id, call->copy, done, arg);
}

static enum kl_status replaced(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                               struct kl_plan *plan)
{
    if (status == KL_NOT_FOUND) {
        return kl_call_field(call, KL_NOT_FOUND, "node_id",
                             "the node is not waiting with a new data directory; run kluisd --join "
                             "on it, then start it");
    }
    if (status == KL_UNAVAILABLE) {
        return kl_call_field(call, status, "node_id",
                             "the leader cannot replace a node now, for example because it is "
                             "still starting; try again");
    }
    return answer_after_wait(call, status, result, plan);
}

enum kl_status kl_plan_cluster_replace_node(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterReplaceNodeRequest *req = (const void *)call->request;
    enum kl_status st = check_node(call, "node_id", req->node_id);

    if (st == KL_OK) {
        *plan = (struct kl_plan){
            .step = KL_STEP_WAIT, .copy = KL_COPY_CHANGE, .start = start_replace, .then = replaced};
    }
    return st;
}
