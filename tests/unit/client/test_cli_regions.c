/*
 * Tests `kluis region`, `kluis vault move` and their part of `kluis cluster status` against a
 * scripted node: the requests, the waiting, the output and the exit codes.
 */
#include "tests/unit/client/cli_run.h"

#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

/* One answer to a poll. A region is described by `state` and `action`, a move by `phase`. */
struct answer {
    enum kl_status status;
    uint64_t revision, epoch, vaults;
    const char *state, *action, *phase;
    uint32_t from_group;
};

static struct {
    const struct answer *answers; /* The last answer is repeated. */
    size_t n;
    atomic_size_t polls;
    uint32_t level;
    const struct fake *lost; /* This node drops every poll, as if it had been removed. */
    char request[256];
} script;

#define SCRIPT(...)                                                                                \
    use_script((const struct answer[]){__VA_ARGS__},                                               \
               sizeof((const struct answer[]){__VA_ARGS__}) / sizeof(struct answer))

static void use_script(const struct answer *answers, size_t n)
{
    script.answers = answers;
    script.n = n;
    script.polls = 0;
}

static const struct answer *answer_at(size_t i)
{
    return &script.answers[i < script.n ? i : script.n - 1];
}

static Kluis__V1__VaultMove move_of(const struct answer *a)
{
    Kluis__V1__VaultMove m = KLUIS__V1__VAULT_MOVE__INIT;

    m.vault = kl_cli_pb("team");
    m.epoch = a->epoch == 0 ? 5 : a->epoch;
    m.from_location = kl_cli_pb("west");
    m.to_location = kl_cli_pb("east");
    m.from_group = a->from_group == 0 ? 1 : a->from_group;
    m.to_group = 2;
    m.phase = kl_cli_pb(a->phase);
    m.records = 42;
    m.ended_ms = kl_cli_is_choice("done cancelled failed", m.phase) ? 9000 : 0;
    m.detail = kl_cli_pb(strcmp(m.phase, "failed") == 0 ? "n2 lacks the HSM key" : "");
    return m;
}

static void list_regions(struct fake_call *c, const struct answer *a)
{
    Kluis__V1__RegionListResponse r = KLUIS__V1__REGION_LIST_RESPONSE__INIT;
    Kluis__V1__RegionChange change = KLUIS__V1__REGION_CHANGE__INIT;
    Kluis__V1__Region west = KLUIS__V1__REGION__INIT;
    Kluis__V1__Region *regions[] = {&west};

    west.name = change.region = kl_cli_pb("west");
    west.state = kl_cli_pb(a->state);
    west.vaults = a->vaults;
    change.action = kl_cli_pb(a->action);
    change.step = kl_cli_pb("n2 is catching up");
    change.steps_left = 3;
    change.started_ms = 8000;
    r.regions = regions;
    r.n_regions = a->state != NULL;
    r.change = a->action == NULL ? NULL : &change;
    r.revision = a->revision;
    fake_ok(c, &r);
}

static void change_region(struct fake_call *c)
{
    Kluis__V1__RegionChangeRequest *q =
        kluis__v1__region_change_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__RegionChangeResponse r = KLUIS__V1__REGION_CHANGE_RESPONSE__INIT;
    Kluis__V1__RegionGroupChange group = KLUIS__V1__REGION_GROUP_CHANGE__INIT;
    Kluis__V1__RegionSiteLoss loss = KLUIS__V1__REGION_SITE_LOSS__INIT;
    Kluis__V1__RegionGroupChange *groups[] = {&group};
    Kluis__V1__RegionSiteLoss *losses[] = {&loss};
    char *voters[] = {kl_cli_pb("n1"), kl_cli_pb("n2")};
    char *warnings[] = {kl_cli_pb("there is no witness")};

    (void)snprintf(script.request, sizeof script.request,
                   "%s %s geography=%s shards=%u pair=%d:%s to=%s cancel=%d dry=%d", q->action,
                   q->name, q->geography, q->shards, q->set_pair, q->pair, q->to, q->cancel,
                   q->dry_run);
    group.voters_before = group.voters_after = voters;
    group.n_voters_before = 1;
    group.n_voters_after = 2;
    group.region = loss.region = kl_cli_pb("west");
    loss.survives_after = true;
    r.groups = groups;
    r.losses = losses;
    r.warnings = warnings;
    r.n_groups = r.n_losses = r.n_warnings = 1;
    r.revision = q->dry_run ? 0 : 7;
    kluis__v1__region_change_request__free_unpacked(q, NULL);
    fake_ok(c, &r);
}

static void tell_status(struct fake_call *c)
{
    Kluis__V1__ClusterStatusResponse r = KLUIS__V1__CLUSTER_STATUS_RESPONSE__INIT;
    Kluis__V1__GroupStatus group = KLUIS__V1__GROUP_STATUS__INIT;
    Kluis__V1__GroupStatus__Member member = KLUIS__V1__GROUP_STATUS__MEMBER__INIT;
    Kluis__V1__NodeStatus node = KLUIS__V1__NODE_STATUS__INIT;
    Kluis__V1__GroupStatus *groups[] = {&group};
    Kluis__V1__GroupStatus__Member *members[] = {&member};
    Kluis__V1__NodeStatus *nodes[] = {&node};

    r.node_id = node.node_id = member.node_id = group.leader_id = 1;
    node.self = group.lease = true;
    node.region = kl_cli_pb("west");
    group.role = kl_cli_pb("leader");
    group.level = script.level;
    group.members = members;
    r.groups = groups;
    r.nodes = nodes;
    r.n_groups = r.n_nodes = group.n_members = 1;
    fake_ok(c, &r);
}

static void list_moves(struct fake_call *c)
{
    const struct answer *a = answer_at(script.polls - 1);
    Kluis__V1__MoveListResponse r = KLUIS__V1__MOVE_LIST_RESPONSE__INIT;
    Kluis__V1__VaultMove move = move_of(a);
    Kluis__V1__VaultMove *moves[] = {&move};

    r.moves = moves;
    r.n_moves = a->phase != NULL && script.polls != 0;
    fake_ok(c, &r);
}

static void take_next(struct fake_call *c)
{
    const struct answer *a = answer_at(script.polls++);
    /* The responses of Start, Cancel and Show have the same fields. */
    Kluis__V1__MoveShowResponse r = KLUIS__V1__MOVE_SHOW_RESPONSE__INIT;
    Kluis__V1__VaultMove move = move_of(a);

    r.move = &move;
    if (a->status != KL_OK) {
        fake_status(c, a->status);
    } else if (strstr(c->call->method, "Regions/") != NULL) {
        list_regions(c, a);
    } else {
        fake_ok(c, &r);
    }
}

static void serve(struct fake_call *c)
{
    const char *method = c->call->method;

    if (strcmp(method, "/kluis.v1.Regions/Change") == 0) {
        change_region(c);
    } else if (strcmp(method, "/kluis.v1.Cluster/Status") == 0) {
        tell_status(c);
    } else if (strcmp(method, "/kluis.v1.Cluster/AddNode") == 0) {
        fake_ok(c, &(Kluis__V1__ClusterAddNodeResponse)KLUIS__V1__CLUSTER_ADD_NODE_RESPONSE__INIT);
    } else if (strcmp(method, "/kluis.v1.Cluster/Relay") == 0) {
        fake_status(c, KL_UNIMPLEMENTED);
    } else if (c->node == script.lost) {
        fake_drop(c);
    } else if (strcmp(method, "/kluis.v1.Moves/List") == 0) {
        list_moves(c);
    } else {
        take_next(c);
    }
}

/* Runs a command, and checks its exit code and that its two streams contain these texts. */
static void check_on(struct stage *s, const char *line, int code, const char *out, const char *err)
{
    struct run r = run(&s->env, line);

    if (r.code != code || strstr(r.out, out) == NULL || strstr(r.err, err) == NULL) {
        fail_msg("kluis %s: %d\n%s%s", line, r.code, r.out, r.err);
    }
    run_free(&r);
}

static void check(const char *line, int code, const char *out, const char *err)
{
    struct stage s;

    stage_start(&s, serve);
    check_on(&s, line, code, out, err);
    stage_stop(&s);
}

TEST(cli_regions, flags_reach_the_cluster)
{
    static const char *const cases[][2] = {
        {"region add -n east --geography asia --shards 3 --no-wait",
         "add east geography=asia shards=3 pair=0: to= cancel=0 dry=0"},
        {"region update -n west --pair east --dry-run",
         "update west geography= shards=0 pair=1:east to= cancel=0 dry=1"},
        {"region update -n west --pair '' --no-wait",
         "update west geography= shards=0 pair=1: to= cancel=0 dry=0"},
        {"region evacuate -n west --to east --no-wait",
         "evacuate west geography= shards=0 pair=0: to=east cancel=0 dry=0"},
        {"region evacuate -n west --cancel",
         "evacuate west geography= shards=0 pair=0: to= cancel=1 dry=0"},
    };

    SCRIPT({.status = KL_INTERNAL});
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        check(cases[i][0], KL_CLI_OK, "n1 n2", "warning: there is no witness");
        CHECK_STR(script.request, cases[i][1]);
    }
    check("region remove -n west --dry-run --query done", KL_CLI_OK, "false", "");
    check("region remove -n west --dry-run --query siteLosses[0].survivesAfter", KL_CLI_OK, "true",
          "");
    CHECK_EQ(script.polls, 0);
}

TEST(cli_regions, wrong_flags_change_nothing)
{
    SCRIPT({.status = KL_INTERNAL});
    script.request[0] = '\0';
    check("region update -n west", KL_CLI_USAGE, "", "--pair or --shards is required");
    check("region add -n west --shards 16", KL_CLI_USAGE, "", "from 1 to 15");
    check("region add -n west --query revison", KL_CLI_USAGE, "", "did you mean revision");
    check("region evacuate -n west --to east --cancel", KL_CLI_USAGE, "", "cannot be combined");
    check("vault move -n team", KL_CLI_USAGE, "", "--location, --group or --cancel is required");
    check("vault move -n team --group 0", KL_CLI_USAGE, "", "from 1 to 255");
    check("vault move -n team -l east --cancel", KL_CLI_USAGE, "", "cannot be combined");
    CHECK_STR(script.request, "");
    CHECK_EQ(script.polls, 0);
}

/* Neither a list from before the change nor a failed poll ends the waiting. */
TEST(cli_regions, a_change_is_awaited)
{
    SCRIPT({.revision = 6, .state = "active"}, {.status = KL_EXPIRED},
           {.revision = 7, .state = "active", .action = "update"},
           {.revision = 8, .state = "active"});
    check("region update -n west --pair east", KL_CLI_OK, "west was updated",
          "update west, 3 left: n2 is catching up\n");
    CHECK_EQ(script.polls, 4);
    SCRIPT({.revision = 7, .state = "waiting"});
    check("region add -n west", KL_CLI_OK, "kluis cluster add-node --region west", "");
    SCRIPT({.revision = 7, .state = "removing", .action = "remove"}, {.revision = 9});
    check("region list --wait -o json", KL_CLI_OK, "[]", "");
    CHECK_EQ(script.polls, 2);
    SCRIPT({.status = KL_UNAUTHENTICATED});
    check("region remove -n west", KL_CLI_DENIED, "", "the cluster continues");
}

/* The only endpoint belongs to the region that is removed. */
TEST(cli_regions, the_wait_outlasts_its_endpoint)
{
    static struct fake other;
    static const struct fake_region nodes[] = {{&other, "east", false}};
    struct stage s;

    SCRIPT({.revision = 9});
    fake_start(&other, CERT_SERVER, serve, NULL);
    script.lost = &s.node;
    stage_start(&s, serve);
    (void)pthread_mutex_lock(&s.node.lock);
    s.node.regions = nodes;
    s.node.regions_n = 1;
    (void)pthread_mutex_unlock(&s.node.lock);
    check_on(&s, "region remove -n west --timeout 3", KL_CLI_OK, "west was removed",
             "trying again");
    stage_stop(&s);
    fake_stop(&other);
    script.lost = NULL;
}

#define EVACUATING .revision = 7, .state = "evacuating", .action = "evacuate"

TEST(cli_regions, an_evacuation_tells_how_it_ended)
{
    SCRIPT({EVACUATING, .vaults = 2, .phase = "failed"}, {.revision = 8, .state = "evacuated"});
    check("region evacuate -n west", KL_CLI_OK, "west holds no vaults", "evacuate west");
    SCRIPT({EVACUATING, .vaults = 1, .phase = "copying"},
           {EVACUATING, .vaults = 1, .phase = "failed"});
    check("region evacuate -n west", KL_CLI_CONFLICT, "", "team cannot move: n2 lacks the HSM key");
    /* A failure from before the command does not end it, because the cluster tries again. */
    SCRIPT({EVACUATING, .vaults = 1, .phase = "failed"},
           {EVACUATING, .vaults = 1, .phase = "failed"}, {.revision = 7, .state = "evacuated"});
    check("region list --wait", KL_CLI_OK, "evacuated", "; team: n2 lacks the HSM key");
    SCRIPT({EVACUATING, .vaults = 1}, {.revision = 8, .state = "active"});
    check("region evacuate -n west", KL_CLI_CONFLICT, "", "the evacuation of west was cancelled");
}

TEST(cli_regions, show_names_an_unknown_region)
{
    SCRIPT({.revision = 7, .state = "active", .action = "update"});
    check("region show -n west --query change.stepsLeft", KL_CLI_OK, "3\n", "");
    check("region show -n east", KL_CLI_NOT_FOUND, "", "there is no region \"east\"");
    SCRIPT({.state = "active"});
    check("region list", KL_CLI_OK, "west", "come from the configuration files");
}

TEST(cli_regions, a_move_tells_how_it_ended)
{
    SCRIPT({.phase = "copying"}, {.status = KL_EXPIRED}, {.epoch = 4, .phase = "failed"},
           {.phase = "done"});
    check("vault move -n team -l east --query phase", KL_CLI_OK, "done",
          "team to east: copying, 42 records copied\n");
    SCRIPT({.phase = "copying"}, {.phase = "failed"});
    check("vault move -n team --group 2", KL_CLI_CONFLICT, "failed",
          "the move failed, and the vault stays in west: n2 lacks the HSM key");
    SCRIPT({.phase = "copying"}, {.phase = "cancelled"});
    check("vault move-status -n team --wait", KL_CLI_CONFLICT, "", "the move was cancelled");
    check("vault move-status -n team", KL_CLI_OK, "cancelled", "");
    SCRIPT({.phase = "copying"}, {.status = KL_INTERNAL});
    check("vault move -n team -l east --no-wait", KL_CLI_OK, "copying", "");
    SCRIPT({.phase = "cancelling"}, {.phase = "cancelled"});
    check("vault move -n team --cancel", KL_CLI_OK, "cancelled", "");
    SCRIPT({.phase = "cancelling"}, {.phase = "done"});
    check("vault move -n team --cancel", KL_CLI_CONFLICT, "", "the vault is now in east");
}

/* A later move has replaced the record between two polls. */
TEST(cli_regions, a_later_move_is_not_awaited)
{
    SCRIPT({.phase = "cleaning"}, {.epoch = 6, .phase = "copying", .from_group = 2});
    check("vault move -n team -l east --query phase", KL_CLI_OK, "done", "");
    SCRIPT({.phase = "copying"}, {.epoch = 6, .phase = "done", .from_group = 1});
    check("vault move -n team -l east", KL_CLI_CONFLICT, "", "stays in west");
}

TEST(cli_regions, status_shows_changes_and_moves)
{
    script.level = 13;
    SCRIPT({EVACUATING, .phase = "copying"});
    check("cluster status -o json", KL_CLI_OK, "\"topologyChange\": null", "");
    CHECK_EQ(script.polls, 0);
    script.level = 14;
    check("cluster status", KL_CLI_OK, "n2 is catching up", "");
    check("cluster status", KL_CLI_OK, "copying", "");
    check("cluster status --query regions[0].state", KL_CLI_OK, "evacuating", "");
    SCRIPT({.status = KL_FORBIDDEN});
    check("cluster status -o json", KL_CLI_OK, "\"moves\": null", "");
}

#define ADD_NODE                                                                                   \
    "cluster add-node --node-id 1 -n n1 --region west --client-address a:1 --peer-address a:2"

/* The region still reports "waiting" for a moment after its first node has begun to vote. */
TEST(cli_regions, add_node_waits_for_the_groups_of_its_region)
{
    SCRIPT({.state = "waiting"}, {.state = "creating", .action = "add"}, {.state = "active"});
    script.level = 13;
    check(ADD_NODE, KL_CLI_OK, "", "");
    CHECK_EQ(script.polls, 0);
    script.level = 14;
    check(ADD_NODE, KL_CLI_OK, "", "creating the Raft groups of west");
    CHECK_EQ(script.polls, 3);
    SCRIPT({.state = "creating"}, {.status = KL_UNAUTHENTICATED});
    check(ADD_NODE, KL_CLI_DENIED, "", "only the waiting failed");
}

/* A query that fits the result gets as far as the missing endpoint. */
TEST(cli_regions, queries_name_the_fields_of_fenced_copies)
{
    check_usage("vault list-copies --query [].content", "no endpoint is configured");
    check_usage("vault list-copies --query [].properties", "there is no \"[].properties\"");
    check_usage("vault resolve -n team --group 1 --keep --proof-file p --query result",
                "no endpoint is configured");
    check_usage("vault resolve -n team --group 1 --keep --proof-file p --query name",
                "there is no \"name\"");
}
