/*
 * Builds the one-line summary at the top of `kluis cluster status`. It states what is wrong and
 * whether writes still succeed:
 *
 *   all is well
 *   n3 is down; writes go on
 *   n1 and n2 cannot reach n3 and n4; writes go on
 *   no majority in west: writes stopped; n1 and n2 are down
 *   writes in west stopped; no disk space on n1
 *
 * The summary is derived from the merged answers of all nodes (status.c), so the JSON output holds
 * its evidence. It is never "all is well" while a node reports any problem
 * (server/node/metrics/health.c).
 *
 * Scripts compare it with "all is well", so those words must not change.
 */
#include "client/cli/cluster/health_summary.h"

#include "client/cli/util/util.h"
#include "common/buf.h"

#include <string.h>

enum { SOON_DAYS = 30 }; /* certificates that expire within this many days are reported */

/* A set of node or region names. The strings are borrowed. */
struct names {
    const char *list[KL_GROUPS_MAX];
    size_t n;
};

struct verdict {
    struct names down;    /* nodes that are down */
    struct names cut_off; /* nodes that answer this client, but that their peers do not reach */
    struct names outside; /* nodes that run but have not joined the cluster */
    struct names far;     /* nodes that their peers reach but this client does not */
    struct names sealed;  /* nodes that cannot open the keyring */
    struct names full;    /* nodes whose disk is full */
    struct names filling; /* nodes that are still catching up and do not vote yet */
    struct names denying; /* nodes that reject the caller's token or deny it the status */
    struct names ending;  /* nodes whose certificate expires soon */
    struct names unsaved; /* nodes on which scheduled backups fail */
    struct names stopped; /* regions whose vault groups have no majority */
    struct names waiting; /* regions whose vault groups have a majority but no leader */
    struct names refused; /* regions whose leader refuses writes */
    struct names closed;  /* regions whose leader is sealed */
    struct names blind;   /* regions whose leader has no current view of the metadata group */
    struct names growing; /* regions with a new group that cannot accept writes yet */
    bool may_restart;     /* nothing is wrong that makes the restart of a node unsafe */
    struct kl_buf text;
};

/* ---------------------------------------------------------------- names */

static void add(struct names *names, const char *name)
{
    for (size_t i = 0; i < names->n; i++) {
        if (strcmp(names->list[i], name) == 0) {
            return;
        }
    }
    if (names->n < KL_GROUPS_MAX) {
        names->list[names->n++] = name;
    }
}

static void put(struct verdict *v, const char *text)
{
    if (kl_buf_put(&v->text, text, strlen(text)) != KL_OK) {
        (void)kl_cli_must(NULL);
    }
}

/* Appends the names in the form "a, b and c". */
static void put_names(struct verdict *v, const struct names *names)
{
    for (size_t i = 0; i < names->n; i++) {
        put(v, i == 0 ? "" : i + 1 == names->n ? " and " : ", ");
        put(v, names->list[i]);
    }
}

/* Appends one clause: `before`, the names, and the singular or plural ending. Does nothing if there
 * are no names. */
static void put_clause(struct verdict *v, const char *before, const struct names *names,
                       const char *one, const char *several)
{
    if (names->n != 0) {
        put(v, v->text.len == 0 ? "" : "; ");
        put(v, before);
        put_names(v, names);
        put(v, names->n == 1 ? one : several);
    }
}

/* ---------------------------------------------------------------- nodes */

static bool is_true(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

/* Returns the node's name, or "a node" if the answer has none (in tests, or if it is
 * incomplete). */
static const char *name_of(const json_t *node)
{
    const char *name = kl_cli_get_text(node, "name");

    return name[0] == '\0' ? "a node" : name;
}

static const json_t *node_of(const json_t *result, const json_t *id)
{
    const json_t *nodes = json_object_get(result, "nodes");

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);

        if (json_equal(json_object_get(node, "nodeId"), id) != 0) {
            return node;
        }
    }
    return NULL;
}

static bool runs(const json_t *node)
{
    return node != NULL && (strcmp(kl_cli_get_text(node, "state"), "unreachable") != 0 ||
                            is_true(node, "connected") || is_true(node, "connectedToAny"));
}

/* ---------------------------------------------------------------- problems that nodes report */

enum style {
    QUOTED,  /* The node's message is always included in the summary. */
    SYMPTOM, /* The message is included only if the summary names no cause, such as a lost node. */
    WORDED,  /* The summary has its own wording. */
    LATE,    /* The message is always included, after the problems that make a restart unsafe. */
};

/* The problems of scheduled work. They do not affect writes, so the summary ends with them. */
static const struct {
    const char *kind, *clause;
} scheduled[] = {
    {"lifetime_actions_failing", "scheduled renewals or rotations fail on "},
    {"webhooks_failing", "scheduled deliveries to webhooks fail on "},
    {"issuer_keys_stale", "scheduled refreshes of issuer keys fail on "},
};
enum { SCHEDULED = sizeof scheduled / sizeof scheduled[0] };

static enum style style_of(const json_t *problem)
{
    static const struct {
        const char *kind;
        enum style style;
    } kinds[] = {
        {"no_leader", SYMPTOM},
        {"behind", SYMPTOM},
        {"peer_disconnected", SYMPTOM},
        {"not_voting", SYMPTOM},
        {"sealed", SYMPTOM},
        {"disk_full", WORDED},
        {"purges_held", WORDED},
        {"certificate_expiring", WORDED},
        {"backups_failing", WORDED},
        {"https_untrusted", LATE},
    };

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        if (strcmp(kl_cli_get_text(problem, "kind"), kinds[i].kind) == 0) {
            return kinds[i].style;
        }
    }
    for (size_t i = 0; i < SCHEDULED; i++) {
        if (strcmp(kl_cli_get_text(problem, "kind"), scheduled[i].kind) == 0) {
            return WORDED;
        }
    }
    return is_true(problem, "allowsRestart") ? LATE : QUOTED;
}

/* Returns the node's first problem whose `key` has this value, or NULL. */
static const json_t *find_problem(const json_t *node, const char *key, const char *value)
{
    const json_t *problems = json_object_get(node, "problems");

    for (size_t i = 0; !is_true(node, "removed") && i < json_array_size(problems); i++) {
        if (strcmp(kl_cli_get_text(json_array_get(problems, i), key), value) == 0) {
            return json_array_get(problems, i);
        }
    }
    return NULL;
}

/* Appends "n1 and n2: MESSAGE" when nodes[first] is the first node with this message. */
static void quote(struct verdict *v, const json_t *nodes, size_t first, const char *message)
{
    struct names names = {.n = 0};

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        if (find_problem(json_array_get(nodes, i), "message", message) == NULL) {
            continue;
        }
        if (i < first) {
            return;
        }
        add(&names, name_of(json_array_get(nodes, i)));
    }
    put_clause(v, "", &names, ": ", ": ");
    put(v, message);
}

static void quote_all(struct verdict *v, const json_t *nodes, enum style style)
{
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const json_t *problems = json_object_get(node, "problems");

        for (size_t k = 0; !is_true(node, "removed") && k < json_array_size(problems); k++) {
            if (style_of(json_array_get(problems, k)) == style) {
                quote(v, nodes, i, kl_cli_get_text(json_array_get(problems, k), "message"));
            }
        }
    }
}

static void put_scheduled(struct verdict *v, const json_t *nodes)
{
    for (size_t k = 0; k < SCHEDULED; k++) {
        struct names names = {.n = 0};

        for (size_t i = 0; i < json_array_size(nodes); i++) {
            if (find_problem(json_array_get(nodes, i), "kind", scheduled[k].kind) != NULL) {
                add(&names, name_of(json_array_get(nodes, i)));
            }
        }
        put_clause(v, scheduled[k].clause, &names, "", "");
    }
}

/* Returns true when a critical problem keeps the node from serving the group. */
static bool refuses_calls(const json_t *node, const json_t *group_id)
{
    const json_t *problems = json_object_get(node, "problems");

    for (size_t i = 0; i < json_array_size(problems); i++) {
        const json_t *problem = json_array_get(problems, i);
        const json_t *groups = json_object_get(problem, "groups");
        bool affected = json_array_size(groups) == 0;

        for (size_t k = 0; k < json_array_size(groups); k++) {
            affected = affected || json_equal(json_array_get(groups, k), group_id) != 0;
        }
        if (affected && style_of(problem) == QUOTED &&
            strcmp(kl_cli_get_text(problem, "severity"), "critical") == 0) {
            return true;
        }
    }
    return false;
}

/* Returns true if the node hears no metadata leader or lags behind it, so that it refuses
 * principals once its view lease has ended. */
static bool lacks_view(const json_t *node)
{
    static const char *const kinds[] = {"no_leader", "behind"};

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        const json_t *groups = json_object_get(find_problem(node, "kind", kinds[i]), "groups");

        if (json_array_size(groups) != 0 && json_integer_value(json_array_get(groups, 0)) == 0) {
            return true;
        }
    }
    return false;
}

/* ---------------------------------------------------------------- the state of a node */

/* The state of a drained node or a standby does not show that it is also sealed. */
static bool is_sealed(const json_t *node)
{
    return strcmp(kl_cli_get_text(node, "state"), "sealed") == 0 ||
           find_problem(node, "kind", "sealed") != NULL;
}

static void classify_node(struct verdict *v, const json_t *node, const char *soon)
{
    const char *name = name_of(node);
    const char *state = kl_cli_get_text(node, "state");
    const char *ends = kl_cli_get_text(node, "certificateEnds");

    if (is_true(node, "removed")) {
        return;
    }
    if (strcmp(state, "unreachable") == 0) {
        add(is_true(node, "outside")  ? &v->outside
            : runs(node)              ? &v->far
            : is_true(node, "cutOff") ? &v->cut_off
                                      : &v->down,
            name);
    } else if (is_sealed(node)) {
        add(&v->sealed, name);
    } else if (strcmp(state, "unauthenticated") == 0 || strcmp(state, "forbidden") == 0) {
        add(&v->denying, name);
    }
    if (is_true(node, "diskFull")) {
        add(&v->full, name);
    }
    if (json_integer_value(json_object_get(node, "backupsFailing")) != 0) {
        add(&v->unsaved, name);
    }
    /* Both dates are RFC 3339 in UTC, so they compare as strings. */
    if (ends[0] != '\0' && soon[0] != '\0' && strcmp(ends, soon) < 0) {
        add(&v->ending, name);
    }
    /* This problem also covers the HTTPS certificate. */
    if (find_problem(node, "kind", "certificate_expiring") != NULL) {
        add(&v->ending, name);
    }
}

/* ---------------------------------------------------------------- links */

static bool cannot_reach(const json_t *node, const char *name)
{
    const json_t *names = json_object_get(node, "cannotReach");

    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *other = json_string_value(json_array_get(names, i));

        if (other != NULL && strcmp(other, name) == 0) {
            return true;
        }
    }
    return false;
}

/* Lists the running nodes that nodes[at] cannot reach, except earlier ones that say the same. */
static void list_unreached(const json_t *nodes, size_t at, struct names *out)
{
    const json_t *node = json_array_get(nodes, at);

    out->n = 0;
    for (size_t i = 0; !is_true(node, "removed") && i < json_array_size(nodes); i++) {
        const json_t *other = json_array_get(nodes, i);

        if (cannot_reach(node, name_of(other)) && !(i < at && cannot_reach(other, name_of(node)))) {
            add(out, name_of(other));
        }
    }
}

/* Appends "n1 and n2 cannot reach n3 and n4" for the first node that misses each set of peers. */
static void put_links(struct verdict *v, const json_t *nodes, size_t at)
{
    struct names from = {.n = 0};
    struct names to;
    struct names other;

    list_unreached(nodes, at, &to);
    for (size_t i = 0; to.n != 0 && i < json_array_size(nodes); i++) {
        list_unreached(nodes, i, &other);
        if (other.n != to.n || memcmp(other.list, to.list, to.n * sizeof to.list[0]) != 0) {
            continue;
        }
        if (i < at) {
            return;
        }
        add(&from, name_of(json_array_get(nodes, i)));
    }
    put_clause(v, "", &from, " cannot reach ", " cannot reach ");
    put_names(v, &to);
}

/* ---------------------------------------------------------------- groups */

typedef bool (*node_test)(const json_t *node);

/* Counts the group's voters for which the test holds, or all of them if `test` is NULL. */
static size_t count_voters(const json_t *result, const json_t *group, node_test test)
{
    const json_t *members = json_object_get(group, "members");
    size_t n = 0;

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        n += strcmp(kl_cli_get_text(m, "role"), "voter") == 0 &&
             (test == NULL || test(node_of(result, json_object_get(m, "nodeId"))));
    }
    return n;
}

static bool most_voters(const json_t *result, const json_t *group, node_test test)
{
    return 2 * count_voters(result, group, test) > count_voters(result, group, NULL);
}

static bool has_space(const json_t *node)
{
    return !is_true(node, "diskFull");
}

/* Returns true if a leader with a full disk can hand over to the node. */
static bool can_relieve(const json_t *node)
{
    return strcmp(kl_cli_get_text(node, "state"), "up") == 0 && has_space(node);
}

static bool has_keys(const json_t *node)
{
    return runs(node) && !is_true(node, "witness") && !is_sealed(node);
}

static bool disk_makes_progress(const json_t *node)
{
    return find_problem(node, "kind", "disk_stalled") == NULL &&
           find_problem(node, "kind", "disk_hung") == NULL;
}

/* Returns true if the group is still being created, so that it holds no vaults. */
static bool is_new(const json_t *result, json_int_t id)
{
    const json_t *regions = json_object_get(result, "regions");

    for (size_t i = 0; i < json_array_size(regions); i++) {
        const json_t *groups = json_object_get(json_array_get(regions, i), "groups");

        for (size_t k = 0; k < json_array_size(groups); k++) {
            const json_t *group = json_array_get(groups, k);

            if (json_integer_value(json_object_get(group, "group")) == id) {
                return strcmp(kl_cli_get_text(group, "state"), "creating") == 0;
            }
        }
    }
    return false;
}

/* Returns the list of `v` that describes why the group cannot accept writes, or NULL if it can. */
static struct names *standing(struct verdict *v, const json_t *result, const json_t *group)
{
    const json_t *leader = node_of(result, json_object_get(group, "leaderId"));
    const bool from_leader = strcmp(kl_cli_get_text(group, "role"), "leader") == 0;

    if (!runs(leader) || (from_leader && !is_true(group, "lease"))) {
        return most_voters(result, group, runs) ? &v->waiting : &v->stopped;
    }
    if (refuses_calls(leader, json_object_get(group, "group")) || !disk_makes_progress(leader) ||
        !most_voters(result, group, disk_makes_progress) ||
        (v->full.n != 0 && !most_voters(result, group, has_space))) {
        return &v->refused;
    }
    if (!has_space(leader) && count_voters(result, group, can_relieve) == 0) {
        return &v->refused;
    }
    /* A witness hands over as soon as a node with keys can take over. */
    return (is_true(leader, "witness") ? count_voters(result, group, has_keys) != 0
                                       : has_keys(leader))
               ? NULL
               : &v->closed;
}

/* Finds groups that no answering node hosts. All their nodes are down, so those nodes' regions are
 * reported as having no majority. */
static void find_lost(struct verdict *v, const json_t *result,
                      const Kluis__V1__ClusterStatusResponse *first)
{
    const json_t *groups = json_object_get(result, "groups");
    bool answered[KL_GROUPS_MAX] = {false};

    for (size_t i = 0; i < json_array_size(groups); i++) {
        json_int_t id = json_integer_value(json_object_get(json_array_get(groups, i), "group"));

        if (id >= 0 && id < KL_GROUPS_MAX) {
            answered[id] = true;
        }
    }
    for (size_t i = 0; i < first->n_nodes; i++) {
        const Kluis__V1__NodeStatus *node = first->nodes[i];
        const json_t *row = json_array_get(json_object_get(result, "nodes"), i);
        const bool gone = !node->removed && !node->witness && !runs(row);

        for (size_t k = 0; gone && k < node->n_groups; k++) {
            if (node->groups[k] < KL_GROUPS_MAX && !answered[node->groups[k]]) {
                add(is_new(result, node->groups[k]) ? &v->growing : &v->stopped,
                    kl_cli_get_text(row, "region"));
            }
        }
    }
}

/* Finds the running nodes that should vote in a group but, according to its leader, do not yet. */
static void find_filling(struct verdict *v, const json_t *result, const json_t *group,
                         const Kluis__V1__ClusterStatusResponse *first)
{
    const uint32_t id = (uint32_t)json_integer_value(json_object_get(group, "group"));
    const json_t *members = json_object_get(group, "members");

    for (size_t i = 0; i < first->n_nodes; i++) {
        const Kluis__V1__NodeStatus *node = first->nodes[i];
        const json_t *row = json_array_get(json_object_get(result, "nodes"), i);
        bool votes = !kl_cli_holds(node, id) || node->removed || node->standby || !runs(row);

        for (size_t k = 0; !votes && k < json_array_size(members); k++) {
            const json_t *m = json_array_get(members, k);

            votes = json_equal(json_object_get(m, "nodeId"), json_object_get(row, "nodeId")) != 0 &&
                    strcmp(kl_cli_get_text(m, "role"), "voter") == 0;
        }
        if (!votes) {
            add(&v->filling, name_of(row));
        }
    }
}

/* ---------------------------------------------------------------- the summary */

/* Writes the summary. `metadata` is the list that describes the metadata group's problem, or NULL.
 * That problem is mentioned only if all vault groups accept writes. */
static void compose(struct verdict *v, const json_t *nodes, const struct names *metadata)
{
    /* true if every vault group accepts writes */
    const bool vaults = v->stopped.n + v->waiting.n + v->refused.n + v->closed.n == 0;

    put_clause(v, "no majority in ", &v->stopped, ": writes stopped", ": writes stopped");
    put_clause(v, "no leader in ", &v->waiting, ": writes wait for one", ": writes wait for one");
    put_clause(v, "writes in ", &v->refused, " stopped", " stopped");
    put_clause(v, "no keys for the vaults of ", &v->closed, "", "");
    put_clause(v, "", &v->down, " is down", " are down");
    put_clause(v, "", &v->cut_off, " runs but is cut off", " run but are cut off");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        put_links(v, nodes, i);
    }
    put_clause(v, "", &v->outside, " waits to be let in", " wait to be let in");
    put_clause(v, "", &v->far, " does not answer here", " do not answer here");
    put_clause(v, "", &v->sealed, " is sealed, its log says why",
               " are sealed, their logs say why");
    put_clause(v, "no disk space on ", &v->full, "", "");
    quote_all(v, nodes, QUOTED);
    if (vaults && metadata != NULL) {
        put(v, v->text.len == 0 ? "" : "; ");
        /* A metadata group with full disks still completes purges. */
        put(v, metadata == &v->refused ? "writes go on, but no vault can be made"
                                       : "writes go on, but no vault can be made or purged");
    } else if (vaults && v->text.len != 0) {
        put(v, "; writes go on");
    }
    put_clause(v, "principals cannot use the vaults of ", &v->blind,
               " until their leader hears the metadata leader",
               " until their leaders hear the metadata leader");
    put_clause(v, "a new group is not ready in ", &v->growing, "", "");
    put_clause(v, "", &v->filling, " does not vote yet", " do not vote yet");
    put_clause(v, "", &v->denying, " refuses this token", " refuse this token");
    if (v->text.len == 0) {
        quote_all(v, nodes, SYMPTOM);
    }
    v->may_restart = v->text.len == 0;
    quote_all(v, nodes, LATE);
    put(v, v->may_restart && v->text.len != 0 ? "; writes go on" : "");
    put_clause(v, "the certificate ends soon of ", &v->ending, "", "");
    put_clause(v, "scheduled backups fail on ", &v->unsaved, "", "");
    put_scheduled(v, nodes);
}

/* Appends the state of the cluster time. */
static void put_clock(struct verdict *v, const json_t *result)
{
    enum { MINUTE_S = 60, HOUR_S = 3600 };
    const json_t *clock = json_object_get(result, "clock");
    const long long lag_s = json_integer_value(json_object_get(clock, "lagMs")) / 1000;
    const long long s = lag_s < 0 ? -lag_s : lag_s;
    char text[256];

    if (is_true(clock, "purgesHeld")) {
        put(v, v->text.len == 0 ? "" : "; ");
        put(v, "scheduled purges wait: ");
        put(v, kl_cli_get_text(clock, "reason"));
    }
    if (s == 0) {
        return;
    }
    (void)snprintf(
        text, sizeof text,
        "%sscheduled purges and stored dates use a cluster time that is %lldd %lldh %lldm "
        "%llds %s the clocks",
        v->text.len == 0 ? "" : "; ", s / HOUR_S / 24, s / HOUR_S % 24, s % HOUR_S / MINUTE_S,
        s % MINUTE_S, lag_s < 0 ? "ahead of" : "behind");
    put(v, text);
    put(v, " (see kluis cluster confirm-time --help)");
}

/* Judges the status, and returns the summary. */
static json_t *summarize(const json_t *result, const Kluis__V1__ClusterStatusResponse *first,
                         bool all, bool *may_restart)
{
    const json_t *nodes = json_object_get(result, "nodes");
    const json_t *groups = json_object_get(result, "groups");
    const uint64_t now_ms = first->clock == NULL ? 0 : first->clock->wall_ms;
    json_t *soon = kl_cli_date(now_ms == 0 ? 0 : now_ms / 1000 + SOON_DAYS * 86400u);
    struct verdict *v = kl_cli_must(kl_calloc(1, sizeof *v));
    const struct names *metadata = NULL;
    json_t *out;

    v->text = KL_BUF(SIZE_MAX);
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const char *date = json_string_value(soon);

        classify_node(v, json_array_get(nodes, i), date == NULL ? "" : date);
    }
    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *group = json_array_get(groups, i);
        const json_int_t id = json_integer_value(json_object_get(group, "group"));
        struct names *to = standing(v, result, group);

        if (id == 0) {
            metadata = to;
        } else if (to != NULL) {
            add(is_new(result, id) ? &v->growing : to, kl_cli_get_text(group, "home"));
        }
        if (id != 0 && to == NULL &&
            lacks_view(node_of(result, json_object_get(group, "leaderId")))) {
            add(&v->blind, kl_cli_get_text(group, "home"));
        }
        if (to == NULL && strcmp(kl_cli_get_text(group, "role"), "leader") == 0) {
            find_filling(v, result, group, first);
        }
    }
    if (all) {
        find_lost(v, result, first);
    }
    compose(v, nodes, metadata);
    put_clock(v, result);
    if (v->text.len == 0) {
        /* A node other than the first may be the only one that holds back purges. */
        quote_all(v, nodes, WORDED);
    }
    put(v, v->text.len == 0 ? "all is well" : "");
    out = kl_cli_must(json_stringn((const char *)v->text.ptr, v->text.len));
    json_decref(soon);
    kl_buf_wipe(&v->text);
    *may_restart = v->may_restart;
    kl_free(v);
    return out;
}

json_t *kl_cli_verdict(const json_t *result, const Kluis__V1__ClusterStatusResponse *first,
                       bool all)
{
    bool may_restart;

    return summarize(result, first, all, &may_restart);
}

bool kl_cli_may_restart(const json_t *result, const Kluis__V1__ClusterStatusResponse *first,
                        bool all)
{
    bool may_restart;

    json_decref(summarize(result, first, all, &may_restart));
    return all && may_restart;
}
