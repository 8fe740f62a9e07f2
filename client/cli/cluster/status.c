/* Implements `kluis cluster status`, which merges the answers of all nodes into one view. */
#include "client/cli/cluster/cluster.h"
#include "client/cli/cluster/health_summary.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>
#include <time.h>
#include <unistd.h>

enum { PROBE_MS = 500 }; /* the timeout for probing a node that its peers cannot reach */

/* ---------------------------------------------------------------- clocks */

/* The dates are rounded down to seconds; the *Ms members hold the exact values. */
json_t *kl_cli_clock_json(const Kluis__V1__ClockStatus *c)
{
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "time", kl_cli_date(c->time_ms / 1000));
    kl_cli_put(out, "clocks", kl_cli_date(c->clocks_ms / 1000));
    kl_cli_put(out, "ownClock", kl_cli_date(c->wall_ms / 1000));
    kl_cli_put(out, "timeMs", kl_cli_integer(c->time_ms));
    kl_cli_put(out, "clocksMs", kl_cli_integer(c->clocks_ms));
    kl_cli_put(out, "leadMs", json_integer((json_int_t)c->lead_ms));
    kl_cli_put(out, "lagMs", json_integer((json_int_t)c->lag_ms));
    kl_cli_put(out, "purgesHeld", json_boolean(c->held));
    kl_cli_put(out, "reason", kl_cli_text(c->reason));
    kl_cli_put(out, "heard", kl_cli_integer(c->heard));
    kl_cli_put(out, "majority", kl_cli_integer(c->majority));
    return out;
}

/* ---------------------------------------------------------------- as JSON */

static json_t *node_name(const Kluis__V1__ClusterStatusResponse *s, uint64_t id)
{
    const Kluis__V1__NodeStatus *node = kl_cli_node_by_id(s, id);

    return node == NULL ? json_null() : kl_cli_text(node->name);
}

static json_t *node_region(const Kluis__V1__ClusterStatusResponse *s, uint64_t id)
{
    const Kluis__V1__NodeStatus *node = kl_cli_node_by_id(s, id);

    return node == NULL ? json_null() : kl_cli_text(node->region);
}

static json_t *member_json(const Kluis__V1__ClusterStatusResponse *s,
                           const Kluis__V1__GroupStatus *g,
                           const Kluis__V1__GroupStatus__Member *member)
{
    json_t *m = kl_cli_must(json_object());
    bool from_leader = strcmp(g->role, "leader") == 0; /* only the leader knows the lag */
    uint64_t lacks = member->match_index < g->last_index ? g->last_index - member->match_index : 0;

    kl_cli_put(m, "nodeId", kl_cli_integer(member->node_id));
    kl_cli_put(m, "name", node_name(s, member->node_id));
    kl_cli_put(m, "region", node_region(s, member->node_id));
    kl_cli_put(m, "role", kl_cli_text(member->role));
    kl_cli_put(m, "matchIndex", kl_cli_integer(member->match_index));
    kl_cli_put(m, "lagEntries", from_leader ? kl_cli_integer(lacks) : json_null());
    kl_cli_put(m, "lagSeconds",
               from_leader ? json_real((double)member->lag_ms / 1000) : json_null());
    kl_cli_put(m, "address", kl_cli_text(member->address));
    return m;
}

/* Returns the group's last failover as JSON, or null if none is known. */
static json_t *failover_json(const Kluis__V1__ClusterStatusResponse *s,
                             const Kluis__V1__GroupStatus *g)
{
    const Kluis__V1__GroupStatus__Failover *f = g->last_failover;
    json_t *out;

    if (f == NULL) {
        return json_null();
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "group", kl_cli_integer(g->group));
    kl_cli_put(out, "at", kl_cli_date(f->at_ms / 1000));
    kl_cli_put(out, "term", kl_cli_integer(f->term));
    kl_cli_put(out, "from", node_name(s, f->from));
    kl_cli_put(out, "fromRegion", node_region(s, f->from));
    kl_cli_put(out, "to", node_name(s, f->to));
    kl_cli_put(out, "toRegion", node_region(s, f->to));
    kl_cli_put(out, "gapMs", kl_cli_integer(f->gap_ms));
    return out;
}

/* Returns a feature level as JSON, or null for 0, which means that the level is unknown. */
static json_t *level_json(uint32_t level)
{
    return level == 0 ? json_null() : kl_cli_integer(level);
}

static json_t *group_json(const Kluis__V1__ClusterStatusResponse *s,
                          const Kluis__V1__GroupStatus *g)
{
    json_t *out = kl_cli_must(json_object());
    json_t *members = kl_cli_must(json_array());
    bool from_leader = strcmp(g->role, "leader") == 0;

    kl_cli_put(out, "group", kl_cli_integer(g->group));
    kl_cli_put(out, "home", kl_cli_text(g->home));
    kl_cli_put(out, "mirror", kl_cli_text(g->mirror));
    kl_cli_put(out, "role", kl_cli_text(g->role));
    kl_cli_put(out, "leaderId", kl_cli_integer(g->leader_id));
    kl_cli_put(out, "leader", node_name(s, g->leader_id));
    kl_cli_put(out, "leaderRegion", node_region(s, g->leader_id));
    kl_cli_put(out, "term", kl_cli_integer(g->term));
    kl_cli_put(out, "lastIndex", kl_cli_integer(g->last_index));
    kl_cli_put(out, "commitIndex", kl_cli_integer(g->commit_index));
    kl_cli_put(out, "appliedIndex", kl_cli_integer(g->applied_index));
    kl_cli_put(out, "snapshotIndex", kl_cli_integer(g->snapshot_index));
    kl_cli_put(out, "lease", json_boolean(g->lease));
    kl_cli_put(out, "ledHow", kl_cli_text(g->led_how));
    kl_cli_put(out, "ledSince", kl_cli_date(g->led_since_ms / 1000));
    kl_cli_put(out, "gapMs", from_leader ? kl_cli_integer(g->led_gap_ms) : json_null());
    kl_cli_put(out, "leaderChanges", kl_cli_integer(g->leader_changes));
    kl_cli_put(out, "level", level_json(g->level));
    kl_cli_put(out, "lastFailover", failover_json(s, g));
    for (size_t i = 0; i < g->n_members; i++) {
        kl_cli_append(members, member_json(s, g, g->members[i]));
    }
    kl_cli_put(out, "members", members);
    kl_cli_put(out, "largestVault", kl_cli_text(g->largest_vault));
    kl_cli_put(out, "largestVaultBytes", kl_cli_integer(g->largest_vault_bytes));
    return out;
}

static json_t *node_json(const Kluis__V1__NodeStatus *n)
{
    json_t *node = kl_cli_must(json_object());

    kl_cli_put(node, "nodeId", kl_cli_integer(n->node_id));
    kl_cli_put(node, "name", kl_cli_text(n->name));
    kl_cli_put(node, "region", kl_cli_text(n->region));
    kl_cli_put(node, "witness", json_boolean(n->witness));
    kl_cli_put(node, "standby", json_boolean(n->standby));
    kl_cli_put(node, "drained", json_boolean(n->drained));
    kl_cli_put(node, "removed", json_boolean(n->removed));
    kl_cli_put(node, "clientAddress", kl_cli_text(n->client_address));
    kl_cli_put(node, "self", json_boolean(n->self));
    kl_cli_put(node, "connected", json_boolean(n->connected));
    kl_cli_put(node, "clockAheadMs",
               n->clock_known ? json_integer((json_int_t)n->clock_ahead_ms) : json_null());
    kl_cli_put(node, "certificateEnds", kl_cli_date(n->certificate_ends_ms / 1000));
    kl_cli_put(node, "level", level_json(n->level));
    return node;
}

json_t *kl_cli_status_json(const Kluis__V1__ClusterStatusResponse *s)
{
    json_t *out = kl_cli_must(json_object());
    json_t *nodes = kl_cli_must(json_array());
    json_t *groups = kl_cli_must(json_array());
    json_t *counters = kl_cli_must(json_object());

    kl_cli_put(out, "cluster", kl_cli_text(s->cluster));
    kl_cli_put(out, "geography", kl_cli_text(s->geography));
    kl_cli_put(out, "nodeId", kl_cli_integer(s->node_id));
    kl_cli_put(out, "version", kl_cli_text(s->version));
    kl_cli_put(out, "sealed", json_boolean(s->sealed));
    kl_cli_put(out, "level", level_json(s->level));
    kl_cli_put(out, "uptimeSeconds", kl_cli_integer(s->uptime_ms / 1000));
    for (size_t i = 0; i < s->n_nodes; i++) {
        kl_cli_append(nodes, node_json(s->nodes[i]));
    }
    for (size_t i = 0; i < s->n_groups; i++) {
        kl_cli_append(groups, group_json(s, s->groups[i]));
    }
    for (size_t i = 0; i < s->n_counters; i++) {
        kl_cli_put(counters, s->counters[i]->name, kl_cli_integer(s->counters[i]->value));
    }
    if (s->clock != NULL) {
        kl_cli_put(out, "clock", kl_cli_clock_json(s->clock));
    }
    kl_cli_put(out, "nodes", nodes);
    kl_cli_put(out, "groups", groups);
    kl_cli_put(out, "counters", counters);
    return out;
}

/* ---------------------------------------------------------------- merging the answers */

static json_int_t number_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static bool leads(const json_t *group)
{
    const char *role = json_string_value(json_object_get(group, "role"));

    return role != NULL && strcmp(role, "leader") == 0;
}

/* Returns true if answer `a` about a group is more reliable than `b`. The higher term wins; within
 * a term the leader wins, and then a node that knows the leader. */
static bool better(const json_t *a, const json_t *b)
{
    if (number_of(a, "term") != number_of(b, "term")) {
        return number_of(a, "term") > number_of(b, "term");
    }
    return leads(a) != leads(b) ? leads(a)
                                : number_of(a, "leaderId") != 0 && number_of(b, "leaderId") == 0;
}

/* Copies the later failover and the higher level into both answers about a group, since either may
 * be the one that is kept. */
static void merge_known(json_t *a, json_t *b)
{
    json_t *higher =
        json_object_get(number_of(a, "level") >= number_of(b, "level") ? a : b, "level");
    json_t *in_a = json_object_get(a, "lastFailover");
    json_t *in_b = json_object_get(b, "lastFailover");
    json_t *later = number_of(in_a, "term") >= number_of(in_b, "term") ? in_a : in_b;

    kl_cli_put(a, "lastFailover", json_incref(later));
    kl_cli_put(b, "lastFailover", json_incref(later));
    kl_cli_put(a, "level", json_incref(higher));
    kl_cli_put(b, "level", json_incref(higher));
}

/* Merges another node's groups into `groups`: adds unknown groups, and keeps the more reliable
 * answer for the rest. */
static void merge_groups(json_t *groups, const json_t *other)
{
    for (size_t k = 0; k < json_array_size(other); k++) {
        json_t *from = json_array_get(other, k);
        size_t i = 0;

        while (i < json_array_size(groups) &&
               number_of(json_array_get(groups, i), "group") < number_of(from, "group")) {
            i++;
        }
        if (i == json_array_size(groups) ||
            number_of(json_array_get(groups, i), "group") != number_of(from, "group")) {
            if (json_array_insert(groups, i, from) != 0) {
                (void)kl_cli_must(NULL);
            }
        } else {
            merge_known(json_array_get(groups, i), from);
            if (better(from, json_array_get(groups, i)) && json_array_set(groups, i, from) != 0) {
                (void)kl_cli_must(NULL);
            }
        }
    }
}

static json_t *find_by(json_t *array, const char *key, json_int_t value)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        if (number_of(json_array_get(array, i), key) == value) {
            return json_array_get(array, i);
        }
    }
    return NULL;
}

/* Records the log indexes that a node reports for itself. They correct the leader's figures, which
 * may count entries that were only sent or that the node has since lost. */
static void note_own(json_t *own, const Kluis__V1__ClusterStatusResponse *s)
{
    for (size_t i = 0; i < s->n_groups; i++) {
        const Kluis__V1__GroupStatus *g = s->groups[i];
        json_t *row = kl_cli_must(json_object());

        kl_cli_put(row, "group", kl_cli_integer(g->group));
        kl_cli_put(row, "nodeId", kl_cli_integer(s->node_id));
        kl_cli_put(row, "lastIndex", kl_cli_integer(g->last_index));
        kl_cli_put(row, "appliedIndex", kl_cli_integer(g->applied_index));
        kl_cli_append(own, row);
    }
}

static void merge_own(json_t *groups, const json_t *own)
{
    for (size_t i = 0; i < json_array_size(own); i++) {
        const json_t *row = json_array_get(own, i);
        json_t *group = find_by(groups, "group", number_of(row, "group"));
        json_t *m = find_by(json_object_get(group, "members"), "nodeId", number_of(row, "nodeId"));
        json_int_t has = number_of(row, "lastIndex");

        if (m == NULL) {
            continue;
        }
        kl_cli_put(m, "appliedIndex", json_incref(json_object_get(row, "appliedIndex")));
        if (leads(group) && has < number_of(m, "matchIndex")) {
            kl_cli_put(m, "matchIndex", json_integer(has));
            kl_cli_put(m, "lagEntries", json_integer(number_of(group, "lastIndex") - has));
        }
    }
}

/* ---------------------------------------------------------------- levels */

/* Fills in the feature levels of nodes that are missing in `nodes` but known in `other`. */
static void merge_levels(json_t *nodes, const json_t *other)
{
    for (size_t i = 0; i < json_array_size(other); i++) {
        const json_t *from = json_array_get(other, i);
        json_t *to = find_by(nodes, "nodeId", number_of(from, "nodeId"));

        if (to != NULL && number_of(to, "level") == 0) {
            kl_cli_put(to, "level", json_incref(json_object_get(from, "level")));
        }
    }
}

/* Sets "level" to the lowest feature level of any group, and "upgrade" to advice on raising it, or
 * null. The level can rise only to the lowest level that all nodes support. */
static void conclude_levels(json_t *result)
{
    const json_t *groups = json_object_get(result, "groups");
    const json_t *nodes = json_object_get(result, "nodes");
    json_int_t level = 0;
    json_int_t newest = 0;
    json_int_t lowest = INT32_MAX;
    char text[600] = "";

    for (size_t i = 0; i < json_array_size(groups); i++) {
        json_int_t of = number_of(json_array_get(groups, i), "level");

        level = of != 0 && (level == 0 || of < level) ? of : level;
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *n = json_array_get(nodes, i);
        json_int_t of = number_of(n, "level");

        if (!json_is_true(json_object_get(n, "removed"))) {
            newest = of > newest ? of : newest;
            lowest = of < lowest ? of : lowest;
        }
    }
    if (level != 0 && lowest > level) {
        (void)snprintf(text, sizeof text,
                       "all nodes support feature level %d: run kluis cluster upgrade",
                       (int)lowest);
    } else if (level != 0 && newest > level) {
        (void)snprintf(text, sizeof text,
                       "feature level %d is available once these nodes are upgraded and connected:",
                       (int)newest);
        for (size_t i = 0; i < json_array_size(nodes); i++) {
            const json_t *n = json_array_get(nodes, i);
            size_t used = strlen(text);

            if (number_of(n, "level") < newest && !json_is_true(json_object_get(n, "removed"))) {
                (void)snprintf(text + used, sizeof text - used, " %s",
                               json_string_value(json_object_get(n, "name")));
            }
        }
    }
    kl_cli_put(result, "level", level == 0 ? json_null() : json_integer(level));
    kl_cli_put(result, "upgrade", kl_cli_text(text));
}

/* ---------------------------------------------------------------- asking all nodes */

/* Returns a counter's value, or NULL if the node's release does not have that counter. */
static const uint64_t *counter(const Kluis__V1__ClusterStatusResponse *s, const char *name)
{
    for (size_t i = 0; i < s->n_counters; i++) {
        if (strcmp(s->counters[i]->name, name) == 0) {
            return &s->counters[i]->value;
        }
    }
    return NULL;
}

static json_t *disk_full(const Kluis__V1__ClusterStatusResponse *s)
{
    const uint64_t *full = counter(s, "disk_full");

    return full == NULL ? json_null() : json_boolean(*full != 0);
}

/* Returns JSON null if `s` is NULL or lacks the counter. */
static json_t *counter_json(const Kluis__V1__ClusterStatusResponse *s, const char *name)
{
    const uint64_t *n = s == NULL ? NULL : counter(s, name);

    return n == NULL ? json_null() : kl_cli_integer(*n);
}

static json_t *problems_json(const Kluis__V1__ClusterStatusResponse *s)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < s->n_problems + s->n_warnings; i++) {
        const bool warning = i >= s->n_problems;
        const Kluis__V1__ClusterStatusResponse__Problem *p =
            warning ? s->warnings[i - s->n_problems] : s->problems[i];
        json_t *row = kl_cli_must(json_object());
        json_t *groups = kl_cli_must(json_array());

        for (size_t k = 0; k < p->n_groups; k++) {
            kl_cli_append(groups, kl_cli_integer(p->groups[k]));
        }
        kl_cli_put(row, "kind", kl_cli_text(p->kind));
        kl_cli_put(row, "severity", kl_cli_text(p->severity));
        kl_cli_put(row, "message", kl_cli_text(p->message));
        kl_cli_put(row, "advice", kl_cli_text(p->advice));
        kl_cli_put(row, "groups", groups);
        if (warning) {
            kl_cli_put(row, "allowsRestart", json_true());
        }
        kl_cli_append(out, row);
    }
    return out;
}

/* Adds a node's own answer to its row; `s` is NULL if it gave none. Its own certificate expiry
 * replaces the one that peers saw at their last handshake, which may be outdated. */
static void note_answer(json_t *row, const char *state, const Kluis__V1__ClusterStatusResponse *s)
{
    const Kluis__V1__NodeStatus *own = s == NULL ? NULL : kl_cli_node_by_id(s, s->node_id);

    kl_cli_put(row, "state", kl_cli_text(state));
    kl_cli_put(row, "version", s == NULL ? json_null() : kl_cli_text(s->version));
    kl_cli_put(row, "uptimeSeconds", s == NULL ? json_null() : kl_cli_integer(s->uptime_ms / 1000));
    kl_cli_put(row, "diskFull", s == NULL ? json_null() : disk_full(s));
    kl_cli_put(row, "backupsFailing", counter_json(s, "scheduled_backups_failing"));
    kl_cli_put(row, "expiring", counter_json(s, "expiring"));
    kl_cli_put(row, "outside",
               s == NULL ? json_null() : json_boolean(kl_cli_stand_of(s) == KL_CLI_OUTSIDE));
    kl_cli_put(row, "problems", s == NULL ? json_null() : problems_json(s));
    if (own != NULL && own->certificate_ends_ms != 0) {
        kl_cli_put(row, "certificateEnds", kl_cli_date(own->certificate_ends_ms / 1000));
    }
}

static const char *state_of(const Kluis__V1__ClusterStatusResponse *s,
                            const Kluis__V1__NodeStatus *n)
{
    return n->removed   ? "removed"
           : n->drained ? "drained"
           : n->standby ? "standby"
           : n->witness ? "witness"
           : s->sealed  ? "sealed"
                        : "up";
}

/* Returns the state of a node that gave no status. If it rejected the token, prints advice on
 * standard error. */
static const char *silent_state(struct kl_cli *cli, const Kluis__V1__NodeStatus *n,
                                enum kluis_status why)
{
    if (n->removed) {
        return "removed";
    }
    if (why != KLUIS_UNAUTHENTICATED && why != KLUIS_FORBIDDEN) {
        return "unreachable";
    }
    (void)kl_cli_complain(
        cli, KL_CLI_OK,
        "%s runs, but %s; give all nodes the same [principal] sections, then send them SIGHUP",
        n->name,
        why == KLUIS_FORBIDDEN
            ? "does not give this token the permission cluster/read, which is needed for its "
              "status"
            : "does not know this token");
    return why == KLUIS_FORBIDDEN ? "forbidden" : "unauthenticated";
}

/* The answers of the nodes, in the order of the first answer's list of nodes. */
struct answers {
    const Kluis__V1__ClusterStatusResponse *first;
    struct answer {
        Kluis__V1__ClusterStatusResponse *status; /* NULL for the first node, or a silent one */
        enum kluis_status outcome;
        bool asked;
        bool apart; /* The node answered, but no node of the working cluster is connected to it. */
    } * of;
};

/* Returns the status that node i gave as a part of the cluster, or NULL. */
static const Kluis__V1__ClusterStatusResponse *status_of(const struct answers *a, size_t i)
{
    return a->first->nodes[i]->self ? a->first : a->of[i].apart ? NULL : a->of[i].status;
}

static bool is_connected_to(const Kluis__V1__ClusterStatusResponse *s, uint64_t node_id)
{
    const Kluis__V1__NodeStatus *peer = s == NULL ? NULL : kl_cli_node_by_id(s, node_id);

    return peer != NULL && peer->connected;
}

/* Returns true if node i has answered, or if a node that has answered is connected to it. */
static bool is_alive(const struct answers *a, size_t i)
{
    bool alive = false;

    for (size_t k = 0; !alive && k < a->first->n_nodes; k++) {
        alive = is_connected_to(status_of(a, k), a->first->nodes[i]->node_id);
    }
    return alive;
}

static bool knows_a_leader(const Kluis__V1__ClusterStatusResponse *s)
{
    bool knows = false;

    for (size_t i = 0; i < s->n_groups; i++) {
        knows = knows || s->groups[i]->leader_id != 0;
    }
    return knows && kl_cli_stand_of(s) != KL_CLI_OUTSIDE;
}

/* Returns the node to ask next, or SIZE_MAX. Nodes that are known to be alive come first, because
 * their answers may show that another one is alive too. */
static size_t next_to_ask(const struct answers *a)
{
    size_t next = SIZE_MAX;

    for (size_t i = 0; i < a->first->n_nodes; i++) {
        const Kluis__V1__NodeStatus *n = a->first->nodes[i];

        if (a->of[i].asked || n->self) {
            continue;
        }
        if (is_alive(a, i)) {
            return i;
        }
        next = next == SIZE_MAX && !n->removed ? i : next;
    }
    return next;
}

/* Asks all nodes. A node that no other is connected to gets only a short time to answer. */
static void collect(struct kl_cli *cli, struct answers *a)
{
    for (size_t i = next_to_ask(a); i != SIZE_MAX; i = next_to_ask(a)) {
        struct answer *answer = &a->of[i];
        const bool alive = is_alive(a, i);
        const enum kluis_status st =
            kl_cli_status_get(cli, a->first->nodes[i]->client_address,
                              alive ? KL_CLI_PROBE_MS : PROBE_MS, &answer->status);

        answer->asked = true;
        answer->apart = st == KLUIS_OK && !alive && !knows_a_leader(answer->status);
        answer->outcome = alive ? st : KLUIS_UNAVAILABLE;
    }
}

/* Returns true if the node behind the endpoint also answers at its own address. The others should
 * then do so too, and a relayed status would hide a client port that is closed. */
static bool reaches_directly(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *first)
{
    const Kluis__V1__ClusterStatusRequest request = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    void *response = NULL;
    bool reached = false;

    for (size_t i = 0; i < first->n_nodes; i++) {
        const char *address = first->nodes[i]->client_address;

        if (first->nodes[i]->node_id == first->node_id) {
            reached = kl_cli_is_given_address(cli, address) ||
                      kl_cli_rpc_direct(cli, KL_RPC(Cluster, Status), &request, address, PROBE_MS,
                                        &response) == KLUIS_OK;
            break;
        }
    }
    kl_cli_status_free(response);
    return reached;
}

/* Returns the names of the running nodes to which node i is not connected. */
static json_t *unreached_json(const struct answers *a, size_t i)
{
    const Kluis__V1__ClusterStatusResponse *s = status_of(a, i);
    json_t *names = kl_cli_must(json_array());

    for (size_t k = 0; s != NULL && k < a->first->n_nodes; k++) {
        const Kluis__V1__NodeStatus *peer = a->first->nodes[k];

        if (!peer->removed && !is_connected_to(s, peer->node_id) && is_alive(a, k)) {
            kl_cli_append(names, kl_cli_text(peer->name));
        }
    }
    return names;
}

/* Fills in the row of node i, and merges what that node knows into `result`. */
static void merge_answer(struct kl_cli *cli, json_t *result, const struct answers *a, size_t i)
{
    const Kluis__V1__ClusterStatusResponse *s = status_of(a, i);
    const Kluis__V1__NodeStatus *n = a->first->nodes[i];
    json_t *rows = json_object_get(result, "nodes");
    json_t *row = json_array_get(rows, i);
    const bool outside = a->of[i].apart && kl_cli_stand_of(a->of[i].status) == KL_CLI_OUTSIDE;

    if (s != NULL) {
        note_answer(row, state_of(s, n), s);
    } else if (cli->args.given[KL_OPT_NODE]) {
        note_answer(row, n->connected ? "connected" : "unreachable", NULL);
    } else {
        note_answer(row, silent_state(cli, n, a->of[i].outcome), NULL);
        kl_cli_put(row, "outside", json_boolean(outside));
        if (a->of[i].apart && !outside) {
            kl_cli_put(row, "problems", problems_json(a->of[i].status));
        }
    }
    kl_cli_put(row, "connectedToAny", json_boolean(is_alive(a, i)));
    kl_cli_put(row, "cutOff", json_boolean(a->of[i].apart && !outside));
    kl_cli_put(row, "cannotReach", unreached_json(a, i));
    if (s != NULL && !n->self) {
        json_t *other = kl_cli_status_json(s);

        merge_levels(rows, json_object_get(other, "nodes"));
        merge_groups(json_object_get(result, "groups"), json_object_get(other, "groups"));
        json_decref(other);
    }
}

/* Asks the other nodes, and merges their answers into `result`. With --node, no other is asked. */
static void ask_others(struct kl_cli *cli, json_t *result,
                       const Kluis__V1__ClusterStatusResponse *first)
{
    struct answers a = {first, kl_cli_must(kl_calloc(first->n_nodes + 1, sizeof *a.of))};
    json_t *own = kl_cli_must(json_array());

    if (!cli->args.given[KL_OPT_NODE]) {
        if (!reaches_directly(cli, first)) {
            kl_cli_relay_prefetch_status(cli, first, KL_CLI_PROBE_MS);
        }
        collect(cli, &a);
    }
    for (size_t i = 0; i < first->n_nodes; i++) {
        merge_answer(cli, result, &a, i);
        if (status_of(&a, i) != NULL) {
            note_own(own, status_of(&a, i));
        }
    }
    for (size_t i = 0; i < first->n_nodes; i++) {
        kl_cli_status_free(a.of[i].status);
    }
    kl_free(a.of);
    merge_own(json_object_get(result, "groups"), own);
    json_decref(own);
    conclude_levels(result);
}

/* Adds the regions, the change in progress and the moves, which only the metadata group's leader
 * reports. They stay null if it cannot, so that the status appears quickly during an outage. */
static void ask_topology(struct kl_cli *cli, json_t *result,
                         const Kluis__V1__ClusterStatusResponse *first)
{
    const json_t *metadata = find_by(json_object_get(result, "groups"), "group", 0);
    Kluis__V1__RegionListResponse *regions = NULL;
    Kluis__V1__MoveListResponse *moves = NULL;

    if (!cli->args.given[KL_OPT_NODE] && kl_cli_stores_regions(first) && leads(metadata) &&
        json_is_true(json_object_get(metadata, "lease")) &&
        kl_cli_regions_get(cli, kl_cli_probe_ms(cli), &regions) == KLUIS_OK) {
        (void)kl_cli_moves_get(cli, kl_cli_probe_ms(cli), &moves);
    }
    kl_cli_put(result, "regions", regions == NULL ? json_null() : kl_cli_regions_json(regions));
    kl_cli_put(result, "topologyChange",
               kl_cli_region_change_json(regions == NULL ? NULL : regions->change));
    kl_cli_put(result, "moves", moves == NULL ? json_null() : kl_cli_moves_json(moves));
    kl_pb_wipe_free((ProtobufCMessage *)regions, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
}

/* ---------------------------------------------------------------- tables */

/* Scripts select columns by position, so new columns go at the end. In table output the last field,
 * Health, is printed first, on its own line. */
static const struct kl_cli_column status_fields[] = {
    {"Cluster", "cluster"},     {"Geography", "geography"}, {"Asked", "nodeId"},
    {"Version", "version"},     {"Time", "clock.time"},     {"PurgesHeld", "clock.purgesHeld"},
    {"Reason", "clock.reason"}, {"Level", "level"},         {"Upgrade", "upgrade"},
    {"Health", "health"},
};
static const struct kl_cli_column node_rows[] = {
    {"NODE", "nodeId"},
    {"NAME", "name"},
    {"REGION", "region"},
    {"STATE", "state"},
    {"ADDRESS", "clientAddress"},
    {"VERSION", "version"},
    {"UPTIME_S", "uptimeSeconds"},
    {"CLOCK_AHEAD_MS", "clockAheadMs"},
    {"LEVEL", "level"},
    {"CERTIFICATE_ENDS", "certificateEnds"},
};
static const struct kl_cli_column group_rows[] = {
    {"GROUP", "group"},
    {"HOME", "home"},
    {"MIRROR", "mirror"},
    {"LEADER", "leader"},
    {"IN", "leaderRegion"},
    {"TERM", "term"},
    {"COMMITTED", "commitIndex"},
    {"APPLIED", "appliedIndex"},
    {"LEASE", "lease"},
    {"SINCE", "ledSince"},
    {"HOW", "ledHow"},
    {"GAP_MS", "gapMs"},
    {"LEVEL", "level"},
};
static const struct kl_cli_column failover_rows[] = {
    {"GROUP", "group"}, {"LAST_FAILOVER", "at"}, {"FROM", "from"},    {"IN", "fromRegion"},
    {"TO", "to"},       {"IN", "toRegion"},      {"GAP_MS", "gapMs"}, {"TERM", "term"},
};
static const struct kl_cli_column member_rows[] = {
    {"GROUP", "group"},       {"NODE", "nodeId"},         {"NAME", "name"},
    {"REGION", "region"},     {"ROLE", "role"},           {"MATCHED", "matchIndex"},
    {"BEHIND", "lagEntries"}, {"BEHIND_S", "lagSeconds"}, {"APPLIED", "appliedIndex"},
};

static const struct kl_cli_column problem_rows[] = {
    {"NAME", "name"}, {"SEVERITY", "severity"}, {"PROBLEM", "message"}, {"ADVICE", "advice"}};

/* Returns the items of each parent's `list` as rows of one table, with the parent's `key` added. */
static json_t *flatten(const json_t *parents, const char *list, const char *key)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t p = 0; p < json_array_size(parents); p++) {
        const json_t *parent = json_array_get(parents, p);
        const json_t *items = json_object_get(parent, list);

        for (size_t i = 0; i < json_array_size(items); i++) {
            json_t *row = kl_cli_must(json_copy(json_array_get(items, i)));

            kl_cli_put(row, key, json_incref(json_object_get(parent, key)));
            kl_cli_append(out, row);
        }
    }
    return out;
}

/* Returns the last failover of each group that has had one. */
static json_t *failovers(const json_t *groups)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t g = 0; g < json_array_size(groups); g++) {
        json_t *last = json_object_get(json_array_get(groups, g), "lastFailover");

        if (json_is_object(last)) {
            kl_cli_append(out, json_incref(last));
        }
    }
    return out;
}

/* Prints the moves that are running. `kluis vault list-moves` also shows those that have ended. */
static void print_moves(FILE *out, const json_t *moves)
{
    json_t *running = kl_cli_must(json_array());

    for (size_t i = 0; i < json_array_size(moves); i++) {
        if (json_is_null(json_object_get(json_array_get(moves, i), "ended"))) {
            kl_cli_append(running, json_incref(json_array_get(moves, i)));
        }
    }
    if (json_array_size(running) != 0) {
        (void)fputc('\n', out);
        kl_cli_moves_table(out, running);
    }
    json_decref(running);
}

/* Prints a note if objects or credentials expire. It is not a part of the health summary, because
 * scripts wait for "all is well". Each node counts only the groups that it holds. */
static void print_expiring(FILE *out, const json_t *nodes)
{
    json_int_t most = 0;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_int_t n = number_of(json_array_get(nodes, i), "expiring");

        most = n > most ? n : most;
    }
    if (most != 0) {
        (void)fprintf(out,
                      "\nObjects and credentials that expire soon or have expired: at least %lld. "
                      "Run kluis expiring.\n",
                      (long long)most);
    }
}

/* Names the largest vault of all groups, unless its size is negligible. */
static void print_largest_vault(FILE *out, const json_t *groups)
{
    const json_t *largest = NULL;

    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *group = json_array_get(groups, i);

        if (number_of(group, "largestVaultBytes") > number_of(largest, "largestVaultBytes")) {
            largest = group;
        }
    }
    if (number_of(largest, "largestVaultBytes") >> 20 != 0) {
        (void)fprintf(out, "\nThe largest vault is %s, with about %lld MiB.\n",
                      kl_cli_get_text(largest, "largestVault"),
                      (long long)number_of(largest, "largestVaultBytes") >> 20);
    }
}

static int print_tables(struct kl_cli *cli, json_t *result)
{
    FILE *out = cli->world->out;
    json_t *members = flatten(json_object_get(result, "groups"), "members", "group");
    json_t *problems = flatten(json_object_get(result, "nodes"), "problems", "name");
    json_t *lost = failovers(json_object_get(result, "groups"));
    int code;

    (void)fprintf(out, "%s\n\n", json_string_value(json_object_get(result, "health")));
    code = kl_cli_print(cli, json_incref(result), status_fields,
                        sizeof status_fields / sizeof status_fields[0] - 1);
    (void)fputc('\n', out);
    kl_cli_table(out, json_object_get(result, "nodes"), KL_CLI_COLUMNS(node_rows));
    (void)fputc('\n', out);
    kl_cli_table(out, json_object_get(result, "groups"), KL_CLI_COLUMNS(group_rows));
    (void)fputc('\n', out);
    kl_cli_table(out, members, KL_CLI_COLUMNS(member_rows));
    if (json_array_size(lost) != 0) {
        (void)fputc('\n', out);
        kl_cli_table(out, lost, KL_CLI_COLUMNS(failover_rows));
    }
    kl_cli_region_change_table(out, json_object_get(result, "topologyChange"));
    print_moves(out, json_object_get(result, "moves"));
    if (json_array_size(problems) != 0) {
        (void)fputc('\n', out);
        kl_cli_table(out, problems, KL_CLI_COLUMNS(problem_rows));
    }
    print_largest_vault(out, json_object_get(result, "groups"));
    print_expiring(out, json_object_get(result, "nodes"));
    json_decref(problems);
    json_decref(lost);
    json_decref(members);
    return code;
}

static int show(struct kl_cli *cli)
{
    Kluis__V1__ClusterStatusResponse *status = NULL;
    enum kluis_status st = kl_cli_status_best(cli, cli->args.text[KL_OPT_NODE], &status);
    json_t *result;
    int code;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    if (!cli->args.given[KL_OPT_NODE]) {
        kl_cli_say_outside(cli, status);
    }
    result = kl_cli_status_json(status);
    ask_others(cli, result, status);
    ask_topology(cli, result, status);
    kl_cli_put(result, "health", kl_cli_verdict(result, status, !cli->args.given[KL_OPT_NODE]));
    kl_cli_put(result, "mayRestart",
               json_boolean(kl_cli_may_restart(result, status, !cli->args.given[KL_OPT_NODE])));
    kl_cli_status_free(status);
    if (cli->settings.output != KL_OUTPUT_TABLE || cli->args.given[KL_OPT_QUERY]) {
        return kl_cli_print(cli, result, KL_CLI_COLUMNS(status_fields));
    }
    code = print_tables(cli, result);
    json_decref(result);
    return code;
}

/* Shows the status repeatedly until a signal arrives or the output is closed. It keeps running
 * while the cluster is unavailable, which is when operators watch it. */
static int watch(struct kl_cli *cli)
{
    FILE *out = cli->world->out;
    bool terminal = cli->world->out_terminal != NULL;
    const struct timespec pause = {(time_t)cli->args.number[KL_OPT_WATCH], 0};
    int code = KL_CLI_OK;

    while (ferror(out) == 0) {
        kl_cli_control(cli->world, "\033[H\033[2J");
        code = show(cli);
        (void)fputs(terminal ? "" : "\n", out);
        if (fflush(out) != 0 || nanosleep(&pause, NULL) != 0) {
            break;
        }
    }
    return code;
}

int kl_cli_cluster_status(struct kl_cli *cli)
{
    return cli->args.given[KL_OPT_WATCH] ? watch(cli) : show(cli);
}
