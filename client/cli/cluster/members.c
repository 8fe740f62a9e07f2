/*
 * Implements `kluis cluster add-node`, `promote`, `remove-node`, `replace-node`, `upgrade`, and the
 * commands that drain and undrain a node or region.
 *
 * Each command records the change in the metadata group, and the group leaders carry it out. The
 * command then polls their status and shows the remaining work until it is done.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <string.h>
#include <time.h>

enum {
    POLL_MS = 300,
    ASK_MS = 2000,
    PROBE_MS = 500, /* the timeout for probing a node that its peers cannot reach */
    /* how long replace-node waits for the node to start with a new data directory */
    ABSENT_MS = 30000,
    AGAIN_MS =
        5000, /* how often replace-node repeats its request while the node is not connected */
    LINE_LEN = 1024,
    CAUGHT_UP = 256
};

/* The state that a command waits for: the node has joined, has left, leads no group, or all groups
 * have reached the feature level. */
enum goal { GOAL_IN, GOAL_OUT, GOAL_QUIET, GOAL_LEVEL };

struct watch {
    struct kl_cli *cli;
    enum goal goal;
    uint64_t node_id;   /* the node to watch; 0 if a region is drained */
    bool standby;       /* GOAL_IN: a standby that has caught up is enough */
    bool replacing;     /* GOAL_IN: the command is replace-node */
    bool absent;        /* GOAL_IN: the node was not connected at the last poll */
    bool configured;    /* GOAL_IN: the node's configuration has been printed */
    uint32_t level;     /* GOAL_LEVEL: the feature level to reach */
    const char *region; /* GOAL_QUIET: the region being drained, or NULL */
    /* GOAL_IN: the node's region if the cluster creates its groups with this node, or NULL */
    const char *home;
    struct kl_cli_wait wait;
    /* The result of the latest poll: progress text, table rows, and whether the goal is reached. */
    char line[LINE_LEN];
    json_t *rows;
    bool done;
    char older[LINE_LEN]; /* GOAL_LEVEL: the nodes that keep the cluster from a higher level */
};

typedef Kluis__V1__ClusterStatusResponse Status;

/* Returns the monotonic time in milliseconds. */
static uint64_t now_ms(void)
{
    return kl_os_monotonic_us() / 1000;
}

static void add_text(struct watch *w, const char *text)
{
    size_t n = strlen(w->line);

    (void)snprintf(w->line + n, sizeof w->line - n, "%s%.*s", n == 0 ? "" : "; ", LINE_LEN - 3,
                   text);
}

static void add_name(char names[LINE_LEN], const char *name)
{
    size_t n = strlen(names);

    (void)snprintf(names + n, LINE_LEN - n, "%s%s", n == 0 ? "" : ", ", name);
}

static void say(struct watch *w)
{
    w->wait.cli = w->cli;
    kl_cli_wait_say(&w->wait, "%s", w->line);
}

/* A group's leader, by its own report. If two nodes claim to lead, the higher term counts. */
struct led {
    const Status *by;
    const Kluis__V1__GroupStatus *group; /* NULL if no node claims to lead the group */
};

static struct led leader_of(Status *const *all, size_t n, uint32_t group)
{
    struct led led = {NULL, NULL};

    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; k < all[i]->n_groups; k++) {
            const Kluis__V1__GroupStatus *g = all[i]->groups[k];

            if (g->group == group && strcmp(g->role, "leader") == 0 &&
                (led.group == NULL || g->term > led.group->term)) {
                led = (struct led){all[i], g};
            }
        }
    }
    return led;
}

static const Kluis__V1__GroupStatus__Member *member_of(const Kluis__V1__GroupStatus *g, uint64_t id)
{
    for (size_t i = 0; i < g->n_members; i++) {
        if (g->members[i]->node_id == id) {
            return g->members[i];
        }
    }
    return NULL;
}

static void add_row(struct watch *w, uint32_t group, const char *role, uint64_t behind, bool done)
{
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "group", kl_cli_integer(group));
    kl_cli_put(row, "role", kl_cli_text(role));
    kl_cli_put(row, "entriesBehind", kl_cli_integer(behind));
    kl_cli_put(row, "done", json_boolean(done));
    kl_cli_append(w->rows, row);
    w->done = w->done && done;
}

/* Returns the last log index that a node itself reports for a group, or UINT64_MAX if it did not
 * answer. The leader's record of it lags, and does not reflect entries that the node has lost. */
static uint64_t own_last(Status *const *all, size_t n, uint64_t node_id, uint32_t group)
{
    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; all[i]->node_id == node_id && k < all[i]->n_groups; k++) {
            if (all[i]->groups[k]->group == group) {
                return all[i]->groups[k]->last_index;
            }
        }
    }
    return UINT64_MAX;
}

/* Checks whether the node is a voter of the group, or a standby that has caught up. Only the
 * registered data directory counts: after a replacement, a group lists the former one until it
 * removes it. */
static void check_in(struct watch *w, const Kluis__V1__NodeStatus *node,
                     const Kluis__V1__GroupStatus *g, uint64_t own)
{
    const Kluis__V1__GroupStatus__Member *listed = member_of(g, w->node_id);
    bool former = listed != NULL && node->member_address[0] != '\0' &&
                  strcmp(listed->address, node->member_address) != 0;
    const Kluis__V1__GroupStatus__Member *m = former ? NULL : listed;
    uint64_t have = m == NULL ? 0 : m->match_index < own ? m->match_index : own;
    /* A node behind the leader's snapshot must receive that snapshot first. Its lag is counted from
     * the snapshot, because earlier indexes may have gaps. */
    bool state = have < g->snapshot_index;
    uint64_t from = state ? g->snapshot_index : have;
    uint64_t behind = g->last_index > from ? g->last_index - from : 0;
    bool voter = m != NULL && strcmp(m->role, "voter") == 0;
    bool done = voter || (w->standby && m != NULL && !state && have != 0 && behind <= CAUGHT_UP);
    char text[128];

    if (!done) {
        (void)snprintf(
            text, sizeof text, "group %u: %s, %llu%%, %s%llu entries behind", (unsigned)g->group,
            m != NULL ? m->role
            : former  ? "its former data directory is still a member"
                      : "not a member yet",
            (unsigned long long)(state || g->last_index == 0 ? 0 : have * 100 / g->last_index),
            state ? "a snapshot and " : "", (unsigned long long)behind);
        add_text(w, text);
    }
    add_row(w, g->group, m == NULL ? "" : m->role, behind, done);
}

static void check_out(struct watch *w, const Kluis__V1__GroupStatus *g)
{
    const Kluis__V1__GroupStatus__Member *m = member_of(g, w->node_id);
    char text[64];

    if (m != NULL) {
        (void)snprintf(text, sizeof text, "group %u: still a member (%s)", (unsigned)g->group,
                       m->role);
        add_text(w, text);
    }
    add_row(w, g->group, m == NULL ? "" : m->role, 0, m == NULL);
}

static void check_quiet(struct watch *w, const Status *s, const Kluis__V1__GroupStatus *g)
{
    const Kluis__V1__NodeStatus *leader = kl_cli_node_by_id(s, g->leader_id);
    bool in = leader != NULL && (w->region != NULL ? strcmp(leader->region, w->region) == 0
                                                   : leader->node_id == w->node_id);
    char text[128];

    if (in || leader == NULL) {
        (void)snprintf(text, sizeof text, "group %u: led by %s", (unsigned)g->group,
                       in ? leader->name : "no node now");
        add_text(w, text);
    }
    add_row(w, g->group, leader == NULL ? "" : leader->name, 0, !in && leader != NULL);
}

static void check_level(struct watch *w, const Kluis__V1__GroupStatus *g)
{
    json_t *row = kl_cli_must(json_object());
    bool done = g->level >= w->level;
    char text[64];

    if (!done) {
        (void)snprintf(text, sizeof text, "group %u: still at level %u", (unsigned)g->group,
                       (unsigned)g->level);
        add_text(w, text);
    }
    kl_cli_put(row, "group", kl_cli_integer(g->group));
    kl_cli_put(row, "level", kl_cli_integer(g->level));
    kl_cli_append(w->rows, row);
    w->done = w->done && done;
}

/* Lists the nodes that support only the level to reach, if others support a higher one. An old
 * leader of the metadata group knows no higher level, so it reports the upgrade as complete. */
static void find_older(struct watch *w, const Status *s)
{
    bool newer = false;

    for (size_t i = 0; i < s->n_nodes; i++) {
        newer = newer || (!s->nodes[i]->removed && s->nodes[i]->level > w->level);
    }
    w->older[0] = '\0';
    for (size_t i = 0; newer && i < s->n_nodes; i++) {
        if (!s->nodes[i]->removed && s->nodes[i]->level == w->level) {
            add_name(w->older, s->nodes[i]->name);
        }
    }
}

static bool anybody_holds(const Status *s, uint32_t group)
{
    for (size_t i = 0; i < s->n_nodes; i++) {
        if (kl_cli_holds(s->nodes[i], group)) {
            return true;
        }
    }
    return false;
}

/* Prints the configuration of a node that add-node has registered but that is not running yet. */
static void show_configuration(struct watch *w, const Status *s, const Kluis__V1__NodeStatus *node)
{
    const char *name = node->name;

    w->configured = true;
    w->line[0] = '\0';
    say(w);
    kl_cli_warn(w->cli,
                "%s is not running. On its host, complete this configuration, run kluisd --join "
                "--config FILE, and start kluisd:\n\n"
                "[cluster]\nname = %s\n\n"
                "[this]\nnode = %s\njoin = PEER_ADDRESS_OF_A_MEMBER\ndata_dir = /var/lib/kluis\n"
                "ca_file = ca.crt\ncert_file = %s.crt\nkey_file = %s.key\n%s\n"
                "[node %s]\nid = %llu\nregion = %s\nclient_address = %s\npeer_address = %s\n%s\n"
                "# Copy the [principal] sections from a member.\n\n",
                name, s->cluster, name, name, name,
                node->witness ? ""
                              : "# Copy the seal settings, such as seal_file, from a member.\n",
                name, (unsigned long long)node->node_id, node->region, node->client_address,
                w->cli->args.text[KL_OPT_PEER_ADDRESS], node->witness ? "witness = yes\n" : "");
}

/* Reports a node that its peers cannot reach. It is probed directly, because it may be running and
 * about to be admitted. */
static void check_absent(struct watch *w, const Status *s, const Kluis__V1__NodeStatus *node)
{
    Status *own = NULL;
    char text[LINE_LEN];
    bool runs = kl_cli_status_get(w->cli, node->client_address, PROBE_MS, &own) == KLUIS_OK;

    if (!runs && !w->configured && w->cli->args.given[KL_OPT_PEER_ADDRESS] &&
        kl_cli_stores_regions(s)) {
        show_configuration(w, s, node);
    }
    w->absent = true;
    (void)snprintf(text, sizeof text,
                   runs ? "%s is running, but the other nodes have not admitted it yet"
                        : "%s is not connected: start kluisd there",
                   node->name);
    add_text(w, text);
    kl_cli_status_free(own);
}

/* Evaluates one poll. The node list comes from the metadata group's leader, because other nodes may
 * not have applied the change yet. */
static void check_goal(struct watch *w, Status *const *all, size_t n)
{
    const Status *s = leader_of(all, n, 0).by;
    const Kluis__V1__NodeStatus *node;
    char text[LINE_LEN];

    if (w->goal == GOAL_LEVEL) {
        find_older(w, s != NULL ? s : all[0]);
    }
    if (s == NULL) {
        add_text(w, "group 0: no leader answers");
        w->done = false;
        return;
    }
    node = kl_cli_node_by_id(s, w->node_id);
    if (w->home == NULL && node != NULL && !node->witness && !node->standby &&
        kl_cli_stores_regions(s)) {
        w->home = kl_cli_format(w->cli, "%s", node->region);
    }
    if (w->goal == GOAL_IN && node == NULL) {
        add_text(w, "the metadata group does not list the node yet");
        w->done = false;
    } else if (w->goal == GOAL_IN && !node->connected && !node->self) {
        check_absent(w, s, node);
    }
    for (uint32_t group = 0; group < KL_GROUPS_MAX; group++) {
        const Kluis__V1__GroupStatus *g;

        if (w->goal == GOAL_IN ? !kl_cli_holds(node, group) : !anybody_holds(s, group)) {
            continue;
        }
        g = leader_of(all, n, group).group;
        if (g == NULL) {
            (void)snprintf(text, sizeof text, "group %u: no leader answers", (unsigned)group);
            add_text(w, text);
            w->done = false;
        } else if (w->goal == GOAL_IN) {
            check_in(w, node, g, own_last(all, n, w->node_id, group));
        } else if (w->goal == GOAL_LEVEL) {
            check_level(w, g);
        } else if (w->goal == GOAL_OUT) {
            check_out(w, g);
        } else {
            check_quiet(w, s, g);
        }
    }
}

/* Gets the status of one cluster member and of every node connected to it. The caller frees the
 * *count answers in `all`. Fails, with a count of 0, if the first request fails. */
static enum kluis_status ask_all(struct kl_cli *cli, Status *all[KL_NODES_MAX + 1], size_t *count)
{
    const enum kluis_status st = kl_cli_status_best(cli, NULL, &all[0]);
    size_t n = 1;

    if (st != KLUIS_OK) {
        *count = 0;
        return st;
    }
    kl_cli_relay_prefetch_status(cli, all[0], ASK_MS);
    for (size_t i = 0; i < all[0]->n_nodes && n <= KL_NODES_MAX; i++) {
        const Kluis__V1__NodeStatus *node = all[0]->nodes[i];

        if (!node->self && node->connected &&
            kl_cli_status_get(cli, node->client_address, ASK_MS, &all[n]) == KLUIS_OK) {
            n++;
        }
    }
    *count = n;
    return KLUIS_OK;
}

static const struct kl_cli_column rows_of[] = {
    {"GROUP", "group"}, {"ROLE", "role"}, {"BEHIND", "entriesBehind"}, {"DONE", "done"}};
static const struct kl_cli_column leaders_of[] = {
    {"GROUP", "group"}, {"LEADER", "role"}, {"DONE", "done"}};

/* Returns the warning in the response to a change of the voters, or "". */
static const char *warning_of(const struct kl_method *method, const void *r)
{
    return method == KL_RPC(Cluster, AddNode)
               ? ((const Kluis__V1__ClusterAddNodeResponse *)r)->warning
           : method == KL_RPC(Cluster, PromoteNode)
               ? ((const Kluis__V1__ClusterPromoteNodeResponse *)r)->warning
           : method == KL_RPC(Cluster, RemoveNode)
               ? ((const Kluis__V1__ClusterRemoveNodeResponse *)r)->warning
               : "";
}

/* Sends a write request and prints its warning. A timeout of 0 means the default. */
static enum kluis_status ask(struct watch *w, const struct kl_method *method, const void *request,
                             uint32_t timeout_ms)
{
    void *response = NULL;
    enum kluis_status st = kl_cli_rpc(w->cli, method, request, NULL, timeout_ms, &response);

    if (st == KLUIS_OK && warning_of(method, response)[0] != '\0') {
        (void)kl_cli_complain(
            w->cli, KL_CLI_OK,
            "warning: the cluster no longer survives the loss of every site: %s; add or remove "
            "nodes until each site has fewer than half of the voters",
            warning_of(method, response));
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

/* Sends ReplaceNode. It may need repeating, because the node may have restarted with yet another
 * data directory since it first connected. */
static enum kluis_status ask_replace(struct watch *w, uint32_t timeout_ms)
{
    Kluis__V1__ClusterReplaceNodeRequest request = KLUIS__V1__CLUSTER_REPLACE_NODE_REQUEST__INIT;

    request.node_id = w->node_id;
    return ask(w, KL_RPC(Cluster, ReplaceNode), &request, timeout_ms);
}

/* Polls until the goal is reached or older nodes are found, or once with --no-wait. Reports a
 * failure, and returns an exit code. The caller owns w->rows, the rows of the last poll. */
static int wait_until(struct watch *w)
{
    struct kl_cli *cli = w->cli;
    uint64_t asked_ms = now_ms();

    for (;;) {
        Status *all[KL_NODES_MAX + 1];
        size_t n;
        const enum kluis_status st = ask_all(cli, all, &n);

        /* The change needed cluster/admin, but polling needs cluster/read. The token can also
         * expire or be revoked during the wait. */
        if (kl_cli_exit_of(st) == KL_CLI_DENIED && !cli->args.given[KL_OPT_NO_WAIT]) {
            w->wait.cli = cli;
            return kl_cli_wait_failed(&w->wait, st, "cluster status");
        }
        w->done = n != 0;
        w->absent = false;
        w->line[0] = '\0';
        json_decref(w->rows);
        w->rows = kl_cli_must(json_array());
        if (n == 0) {
            add_text(w, "no node answers");
        } else {
            check_goal(w, all, n);
        }
        for (size_t i = 0; i < n; i++) {
            kl_cli_status_free(all[i]);
        }
        if (w->done || w->older[0] != '\0' || cli->args.given[KL_OPT_NO_WAIT]) {
            break;
        }
        kl_cli_say_out_of_reach(cli);
        say(w);
        kl_os_sleep_us(POLL_MS * 1000ull);
        if (w->replacing && w->absent && now_ms() - asked_ms >= AGAIN_MS) {
            (void)ask_replace(w, AGAIN_MS); /* a failure shows up in the next poll */
            asked_ms = now_ms();
        }
    }
    w->line[0] = '\0';
    say(w);
    return KL_CLI_OK;
}

static int wait_for(struct watch *w)
{
    struct kl_cli *cli = w->cli;
    int code = wait_until(w);

    if (code == KL_CLI_OK && w->goal == GOAL_IN && w->home != NULL &&
        !cli->args.given[KL_OPT_NO_WAIT]) {
        code = kl_cli_region_await_groups(&w->wait, w->home);
    }
    if (code != KL_CLI_OK) {
        json_decref(w->rows);
        return code;
    }
    return w->goal == GOAL_QUIET
               ? kl_cli_print(cli, w->rows, leaders_of, sizeof leaders_of / sizeof leaders_of[0])
               : kl_cli_print(cli, w->rows, KL_CLI_COLUMNS(rows_of));
}

/* Sends the change to the metadata group, then waits for it to complete. */
static int submit(struct watch *w, const struct kl_method *method, const void *request)
{
    enum kluis_status st = ask(w, method, request, 0);

    return st == KLUIS_OK ? wait_for(w) : kl_cli_failed(w->cli, st);
}

int kl_cli_cluster_add_node(struct kl_cli *cli)
{
    Kluis__V1__ClusterAddNodeRequest request = KLUIS__V1__CLUSTER_ADD_NODE_REQUEST__INIT;
    struct watch w = {.cli = cli, .goal = GOAL_IN, .node_id = cli->args.number[KL_OPT_NODE_ID]};

    request.node_id = w.node_id;
    request.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    request.region = kl_cli_pb(cli->args.text[KL_OPT_REGION]);
    request.client_address = kl_cli_pb(cli->args.text[KL_OPT_CLIENT_ADDRESS]);
    request.peer_address = kl_cli_pb(cli->args.text[KL_OPT_PEER_ADDRESS]);
    request.witness = cli->args.given[KL_OPT_WITNESS];
    request.standby = w.standby = cli->args.given[KL_OPT_STANDBY];
    return submit(&w, KL_RPC(Cluster, AddNode), &request);
}

int kl_cli_cluster_promote(struct kl_cli *cli)
{
    Kluis__V1__ClusterPromoteNodeRequest request = KLUIS__V1__CLUSTER_PROMOTE_NODE_REQUEST__INIT;
    struct watch w = {.cli = cli, .goal = GOAL_IN, .node_id = cli->args.number[KL_OPT_NODE_ID]};

    request.node_id = w.node_id;
    return submit(&w, KL_RPC(Cluster, PromoteNode), &request);
}

/* Returns advice on why a node cannot be replaced yet, and what to do on its host. */
static const char *why_absent(struct watch *w, const Kluis__V1__NodeStatus *node)
{
    Status *own = NULL;
    const char *why = "start kluisd there; if its disk was lost, run kluisd --join first";

    if (kl_cli_status_get(w->cli, node->client_address, PROBE_MS, &own) == KLUIS_OK) {
        why = kl_cli_stand_of(own) == KL_CLI_OUTSIDE
                  ? "kluisd runs there; see its log for what it is waiting for"
                  : "it runs with the data directory that the cluster already knows; to replace "
                    "that, stop kluisd there, move data_dir away, run kluisd --join, and start it";
    }
    kl_cli_status_free(own);
    return why;
}

/* Sets the progress line to say that the node has not connected with a new data directory yet.
 * Returns false if there is no such node. */
static bool note_absent(struct watch *w)
{
    Status *s = NULL;
    const Kluis__V1__NodeStatus *node = NULL;

    if (kl_cli_status_best(w->cli, NULL, &s) == KLUIS_OK) {
        node = kl_cli_node_by_id(s, w->node_id);
    }
    if (node != NULL) {
        (void)snprintf(w->line, sizeof w->line,
                       "%s has not connected with a new data directory yet: %s", node->name,
                       why_absent(w, node));
    }
    kl_cli_status_free(s);
    return node != NULL;
}

/* Returns true if no answering node is a cluster member. Only members can admit a node, and without
 * this check the library would search for a leader until the deadline. */
static bool only_outsiders(struct kl_cli *cli)
{
    Status *s = NULL;
    bool only =
        kl_cli_status_best(cli, NULL, &s) == KLUIS_OK && kl_cli_stand_of(s) == KL_CLI_OUTSIDE;

    kl_cli_status_free(s);
    return only;
}

/* Says, after a success, that the node's audit history exists only in its old data directory. */
static int mention_audit_log(const struct watch *w, int code, const char *advice)
{
    if (code == KL_CLI_OK) {
        (void)kl_cli_complain(
            w->cli, KL_CLI_OK,
            "no other node has most audit records of the calls that node %llu served, such as "
            "reads and new versions; %s",
            (unsigned long long)w->node_id, advice);
    }
    return code;
}

/* Retries on NOT_FOUND, because the leader learns of a newly started node with a delay. An unknown
 * node id is sent once more, so that the last error describes it. */
int kl_cli_cluster_replace_node(struct kl_cli *cli)
{
    struct watch w = {.cli = cli,
                      .goal = GOAL_IN,
                      .node_id = cli->args.number[KL_OPT_NODE_ID],
                      .replacing = true};
    uint64_t until = cli->args.given[KL_OPT_NO_WAIT] ? 0 : now_ms() + ABSENT_MS;
    enum kluis_status st;

    if (only_outsiders(cli)) {
        return kl_cli_complain(cli, KL_CLI_UNAVAILABLE,
                               "no node that answers belongs to the cluster, and only members can "
                               "admit a node; start them, or name one with --endpoint");
    }
    while ((st = ask_replace(&w, 0)) == KLUIS_NOT_FOUND && now_ms() < until) {
        until = w.line[0] != '\0' || note_absent(&w) ? until : 0;
        say(&w);
        kl_os_sleep_us(POLL_MS * 1000ull);
    }
    return mention_audit_log(&w, st == KLUIS_OK ? wait_for(&w) : kl_cli_failed(cli, st),
                             "unless you have copied them to the new data directory, keep the old "
                             "audit.log* and long-term-audit/");
}

int kl_cli_cluster_remove_node(struct kl_cli *cli)
{
    Kluis__V1__ClusterRemoveNodeRequest request = KLUIS__V1__CLUSTER_REMOVE_NODE_REQUEST__INIT;
    struct watch w = {.cli = cli, .goal = GOAL_OUT, .node_id = cli->args.number[KL_OPT_NODE_ID]};

    request.node_id = w.node_id;
    return mention_audit_log(
        &w, submit(&w, KL_RPC(Cluster, RemoveNode), &request),
        "save its audit.log* and long-term-audit/ before you delete its files");
}

static int drain(struct kl_cli *cli, bool undrain)
{
    Kluis__V1__ClusterDrainRequest request = KLUIS__V1__CLUSTER_DRAIN_REQUEST__INIT;
    struct watch w = {.cli = cli,
                      .goal = GOAL_QUIET,
                      .node_id = cli->args.number[KL_OPT_NODE_ID],
                      .region = cli->args.text[KL_OPT_REGION]};
    void *response = NULL;
    enum kluis_status st;

    request.node_id = w.node_id;
    request.region = kl_cli_pb(cli->args.text[KL_OPT_REGION]);
    request.undrain = undrain;
    if (!undrain) {
        return submit(&w, KL_RPC(Cluster, Drain), &request);
    }
    st = kl_cli_rpc(cli, KL_RPC(Cluster, Drain), &request, NULL, 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

int kl_cli_cluster_drain(struct kl_cli *cli)
{
    return drain(cli, false);
}

int kl_cli_cluster_undrain(struct kl_cli *cli)
{
    return drain(cli, true);
}

/* ---------------------------------------------------------------- upgrade */

static const struct kl_cli_column upgrade_fields[] = {
    {"Before", "before"}, {"Level", "level"}, {"Result", "result"}};

int kl_cli_cluster_upgrade(struct kl_cli *cli)
{
    Kluis__V1__ClusterUpgradeRequest request = KLUIS__V1__CLUSTER_UPGRADE_REQUEST__INIT;
    const Kluis__V1__ClusterUpgradeResponse *r;
    struct watch w = {.cli = cli, .goal = GOAL_LEVEL};
    void *response = NULL;
    enum kluis_status st = kl_cli_rpc(cli, KL_RPC(Cluster, Upgrade), &request, NULL, 0, &response);
    json_t *result;
    char text[64];
    int code;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    r = response;
    w.level = r->level;
    result = kl_cli_must(json_object());
    kl_cli_put(result, "before", kl_cli_integer(r->before));
    kl_cli_put(result, "level", kl_cli_integer(r->level));
    if (r->before < r->level) {
        (void)snprintf(text, sizeof text, "raised from level %u to %u", (unsigned)r->before,
                       (unsigned)r->level);
    } else {
        (void)snprintf(text, sizeof text, "the cluster was at level %u already",
                       (unsigned)r->level);
    }
    kl_cli_put(result, "result", kl_cli_text(text));
    code = wait_until(&w);
    if (code == KL_CLI_OK && w.older[0] != '\0') {
        const char *prefix =
            r->before < r->level ? kl_cli_format(cli, "the cluster was %s, but ", text) : "";

        code = kl_cli_complain(cli, KL_CLI_CONFLICT,
                               "%sthese nodes run an older release: %s; install the new release on "
                               "them one at a time, then run this command again",
                               prefix, w.older);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    if (code != KL_CLI_OK) {
        json_decref(w.rows);
        json_decref(result);
        return code;
    }
    kl_cli_put(result, "groups", w.rows);
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(upgrade_fields));
}
