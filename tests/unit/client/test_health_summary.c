/* Tests the one-line health summary at the top of `kluis cluster status`. */
#include "client/cli/cluster/health_summary.h"
#include "client/cli/util/util.h"
#include "tests/lib/test.h"

#include <string.h>

enum { NODES = 5, GROUPS = 3, DAY_S = 86400, METADATA = -1 };

/* Describes a cluster by its deviations from full health. n1 and n2 are in west, n3 and n4 in east,
 * and n5 is a witness in a third region. All vote in the metadata group and in both regions'
 * groups. */
struct view {
    const char *state[NODES];        /* NULL means "up" */
    bool reached[NODES];             /* its peers reach the node, although this client does not */
    bool outside[NODES];             /* the node runs with a new data directory */
    bool cut_off[NODES];             /* the node answers this client, but none of its peers */
    const char *cannot_reach[NODES]; /* the names of running peers as a JSON array, or NULL */
    bool disk_full[NODES];
    /* days until the certificate expires; 0 means far in the future */
    unsigned certificate_days[NODES];
    unsigned leader[GROUPS];  /* the leader's id; 0 means node 1, NODES + 1 means none */
    const char *role[GROUPS]; /* the role of the best-informed node; NULL means leader */
    bool no_lease[GROUPS];
    bool lost[GROUPS]; /* no answering node hosts the group */
    unsigned filling;  /* the node that does not vote in west yet, or 0 */
    const char *held;  /* the reason why scheduled purges wait, or NULL */
    bool one_asked;
    bool creating; /* the group of east is still being created */
    struct {
        const char *kind, *severity, *message; /* `kind` is NULL if the node reports no problem */
        int group; /* the affected group or METADATA; 0 means the whole node */
    } problem[NODES];
};

static const char *const regions[NODES] = {"west", "west", "east", "east", "hill"};

static json_t *node_json(const struct view *view, size_t i, uint64_t now_s)
{
    const char *state = view->state[i] == NULL ? "up" : view->state[i];
    const unsigned days = view->certificate_days[i] == 0 ? 800 : view->certificate_days[i];
    json_t *node;
    char name[8];

    (void)snprintf(name, sizeof name, "n%zu", i + 1);
    node =
        json_pack("{s:i, s:s, s:s, s:s, s:b, s:b, s:b, s:b, s:o}", "nodeId", (int)i + 1, "name",
                  name, "region", regions[i], "state", state, "connected",
                  strcmp(state, "unreachable") != 0 || view->reached[i], "removed",
                  strcmp(state, "removed") == 0, "diskFull", view->disk_full[i], "outside",
                  view->outside[i], "certificateEnds", kl_cli_date(now_s + (uint64_t)days * DAY_S));
    kl_cli_put(node, "witness", json_boolean(i == NODES - 1));
    kl_cli_put(node, "cutOff", json_boolean(view->cut_off[i]));
    if (view->cannot_reach[i] != NULL) {
        kl_cli_put(node, "cannotReach", json_loads(view->cannot_reach[i], 0, NULL));
    }
    if (view->problem[i].kind != NULL) {
        const int group = view->problem[i].group;

        kl_cli_put(
            node, "problems",
            json_pack("[{s:s, s:s, s:s, s:o}]", "kind", view->problem[i].kind, "severity",
                      view->problem[i].severity, "message", view->problem[i].message, "groups",
                      group == 0 ? json_array() : json_pack("[i]", group == METADATA ? 0 : group)));
    }
    return node;
}

static json_t *group_json(const struct view *view, size_t g)
{
    const unsigned leader = view->leader[g] == 0 ? 1 : view->leader[g];
    json_t *members = json_array();

    for (unsigned i = 1; i <= NODES; i++) {
        if (view->state[i - 1] == NULL || strcmp(view->state[i - 1], "removed") != 0) {
            CHECK_EQ(json_array_append_new(
                         members, json_pack("{s:i, s:s}", "nodeId", (int)i, "role",
                                            g == 1 && view->filling == i ? "spare" : "voter")),
                     0);
        }
    }
    return json_pack(
        "{s:i, s:s, s:s, s:i, s:b, s:o}", "group", (int)g, "home", g == 2 ? "east" : "west", "role",
        view->role[g] == NULL ? "leader" : view->role[g], "leaderId",
        leader > NODES ? 0 : (int)leader, "lease", !view->no_lease[g], "members", members);
}

static bool check(const struct view *view, const char *want)
{
    static uint32_t groups[GROUPS] = {0, 1, 2};
    const uint64_t now_s = 1767323045;
    Kluis__V1__ClusterStatusResponse first = KLUIS__V1__CLUSTER_STATUS_RESPONSE__INIT;
    Kluis__V1__ClockStatus clock = KLUIS__V1__CLOCK_STATUS__INIT;
    Kluis__V1__NodeStatus nodes[NODES];
    Kluis__V1__NodeStatus *listed[NODES];
    json_t *result = json_pack("{s:[], s:[], s:{s:b, s:s?}}", "nodes", "groups", "clock",
                               "purgesHeld", view->held != NULL, "reason", view->held);
    bool may_restart;
    json_t *said;

    clock.wall_ms = now_s * 1000;
    first.clock = &clock;
    first.nodes = listed;
    first.n_nodes = NODES;
    for (size_t i = 0; i < NODES; i++) {
        kluis__v1__node_status__init(&nodes[i]);
        nodes[i].node_id = i + 1;
        nodes[i].removed = view->state[i] != NULL && strcmp(view->state[i], "removed") == 0;
        nodes[i].witness = i == 4;
        nodes[i].groups = groups;
        nodes[i].n_groups = GROUPS;
        listed[i] = &nodes[i];
        kl_cli_append(json_object_get(result, "nodes"), node_json(view, i, now_s));
    }
    for (size_t g = 0; g < GROUPS; g++) {
        if (!view->lost[g]) {
            kl_cli_append(json_object_get(result, "groups"), group_json(view, g));
        }
    }
    kl_cli_put(result, "regions",
               json_pack("[{s:[{s:i, s:s}]}]", "groups", "group", 2, "state",
                         view->creating ? "creating" : "active"));
    said = kl_cli_verdict(result, &first, !view->one_asked);
    CHECK_STR(json_string_value(said), want);
    may_restart = kl_cli_may_restart(result, &first, !view->one_asked);
    json_decref(said);
    json_decref(result);
    return may_restart;
}

#define DOWN "unreachable"

/* A cut link is named once, from the side of the earlier nodes, and no node is called down. */
TEST(verdict, links)
{
    static const char west[] = "[\"n1\", \"n2\"]";
    static const char east[] = "[\"n3\", \"n4\"]";

    check(&(struct view){.cannot_reach = {east, east, west, west}},
          "n1 and n2 cannot reach n3 and n4; writes go on");
    check(&(struct view){.cannot_reach = {"[\"n3\"]", "[\"n5\"]", "[\"n1\"]", NULL, "[\"n2\"]"}},
          "n1 cannot reach n3; n2 cannot reach n5; writes go on");
    check(&(struct view){.state = {DOWN, DOWN},
                         .reached = {true, true},
                         .cannot_reach = {[2] = west, west}},
          "n3 and n4 cannot reach n1 and n2; n1 and n2 do not answer here; writes go on");
    check(&(struct view){.state = {[2] = DOWN, DOWN}, .cut_off = {[2] = true}},
          "n4 is down; n3 runs but is cut off; writes go on");
    check(&(struct view){.leader = {[2] = 3},
                         .cannot_reach = {"[\"n3\"]"},
                         .problem = {[2] = {"no_leader", "critical", "group 0 has no leader",
                                            METADATA}}},
          "n1 cannot reach n3; writes go on; principals cannot use the vaults of east until their "
          "leader hears the metadata leader");
}

TEST(verdict, stalled_disks)
{
    check(&(struct view){.problem = {[1] = {"disk_hung", "critical", "the disk hangs", 0}}},
          "n2: the disk hangs; writes go on");
    check(&(struct view){.problem = {{"disk_stalled", "warning", "the disk hangs", 0}}},
          "writes in west and east stopped; n1: the disk hangs");
}

/* Missing nodes do not stop writes as long as each group has a majority and a leader. */
TEST(verdict, nodes)
{
    check(&(struct view){.one_asked = false}, "all is well");
    check(&(struct view){.state = {[2] = "removed", [3] = "drained", [4] = "witness"}},
          "all is well");
    check(&(struct view){.state = {[2] = DOWN}}, "n3 is down; writes go on");
    check(&(struct view){.state = {[2] = DOWN, [3] = DOWN}}, "n3 and n4 are down; writes go on");
    check(&(struct view){.state = {[2] = DOWN}, .reached = {[2] = true}},
          "n3 does not answer here; writes go on");
    check(&(struct view){.state = {[2] = DOWN, [3] = DOWN}, .outside = {[2] = true}},
          "n4 is down; n3 waits to be let in; writes go on");
    check(&(struct view){.state = {[1] = "sealed"}},
          "n2 is sealed, its log says why; writes go on");
    check(&(struct view){.filling = 2}, "n2 does not vote yet");
    check(&(struct view){.state = {[1] = "unauthenticated"}}, "n2 refuses this token");
}

/* A group that is still being created holds no vaults, so it stops no writes. */
TEST(verdict, new_groups)
{
    check(&(struct view){.creating = true}, "all is well");
    check(&(struct view){.creating = true, .no_lease = {[2] = true}},
          "a new group is not ready in east");
    check(&(struct view){.creating = true, .lost = {[2] = true}, .state = {[2] = DOWN}},
          "n3 is down; writes go on; a new group is not ready in east");
}

/* Regions whose vaults cannot be written to are named first. */
TEST(verdict, regions)
{
    struct view view = {.state = {DOWN, DOWN, DOWN},
                        .leader = {6, 6, 6},
                        .role = {"follower", "candidate", "follower"}};

    check(&view, "no majority in west and east: writes stopped; n1, n2 and n3 are down");
    view = (struct view){.leader = {1, 6}, .role = {NULL, "candidate"}};
    check(&view, "no leader in west: writes wait for one");
    /* The leader has lost its lease: it has not heard from a majority recently. */
    check(&(struct view){.no_lease = {[2] = true}}, "no leader in east: writes wait for one");
    /* The followers still name a leader that has just gone down. */
    view = (struct view){.state = {DOWN}, .role = {[1] = "follower"}, .leader = {2, 1, 2}};
    check(&view, "no leader in west: writes wait for one; n1 is down");
    view = (struct view){.leader = {6}, .role = {"follower"}};
    check(&view, "writes go on, but no vault can be made or purged");
    view = (struct view){.state = {"drained", NULL, "drained", "drained", "witness"},
                         .disk_full = {[1] = true},
                         .leader = {2}};
    check(&view, "no disk space on n2; writes go on, but no vault can be made");
    check(&(struct view){.state = {"sealed"}, .leader = {2, 1, 2}},
          "no keys for the vaults of west; n1 is sealed, its log says why");
}

/* A witness that leads has no keys, and can pass leadership only to a node that is not sealed. */
TEST(verdict, leading_witness)
{
    struct view view = {.state = {"sealed", DOWN, "sealed", DOWN}, .leader = {5, 5, 5}};

    check(&view, "no keys for the vaults of west and east; n2 and n4 are down; n1 and n3 are "
                 "sealed, their logs say why");
    view.state[2] = NULL;
    check(&view, "n2 and n4 are down; n1 is sealed, its log says why; writes go on");
}

/* A group whose nodes are all down is missing from the answers. That is reported as a lost
 * majority, unless only one node was asked. */
TEST(verdict, lost_groups)
{
    struct view view = {.state = {[2] = DOWN, [3] = DOWN}, .lost = {[2] = true}};

    view.one_asked = true;
    check(&view, "n3 and n4 are down; writes go on");
    view.one_asked = false;
    check(&view, "no majority in east: writes stopped; n3 and n4 are down");
}

/* A leader's full disk stops writes only if no serving voter with space can take over. */
TEST(verdict, disks)
{
    check(&(struct view){.disk_full = {[2] = true}}, "no disk space on n3; writes go on");
    check(&(struct view){.disk_full = {true, true}, .leader = {1, 1, 3}},
          "no disk space on n1 and n2; writes go on");
    check(&(struct view){.state = {NULL, NULL, "drained", "drained", "witness"},
                         .disk_full = {true, true},
                         .leader = {3, 1, 3}},
          "writes in west stopped; no disk space on n1 and n2");
    /* A majority of full disks stops writes even if the leader has space. */
    check(&(struct view){.disk_full = {false, true, true, true}},
          "writes in west and east stopped; no disk space on n2, n3 and n4");
}

/* Future problems, such as an expiring certificate, are listed after current ones. */
TEST(verdict, later)
{
    struct view view = {.certificate_days = {[1] = 29}, .held = "the clocks differ"};

    check(&view, "the certificate ends soon of n2; scheduled purges wait: the clocks differ");
    view = (struct view){.certificate_days = {[1] = 31}};
    check(&view, "all is well");
}

/* A kind of problem that this program has never heard of is quoted, once for all nodes that have it.
 * A critical one stops the writes of the affected groups that the node leads. */
TEST(verdict, reported_problems)
{
    check(&(struct view){.problem = {{"new", "warning", "it is hot", 0},
                                     {"newer", "notice", "it is wet", 0},
                                     {"new", "warning", "it is hot", 0}}},
          "n1 and n3: it is hot; n2: it is wet; writes go on");
    check(&(struct view){.problem = {[1] = {"new", "critical", "it burns", 0}}},
          "n2: it burns; writes go on");
    check(&(struct view){.problem = {{"new", "critical", "it burns", 0}}},
          "writes in west and east stopped; n1: it burns");
    check(&(struct view){.problem = {{"new", "critical", "group 2 burns", 2}}},
          "writes in east stopped; n1: group 2 burns");
    check(&(struct view){.state = {[2] = "removed"},
                         .problem = {[2] = {"new", "critical", "it burns", 0}}},
          "all is well");
}

/* A symptom is left out when its cause is named, but it is never reported as "all is well". */
TEST(verdict, symptoms)
{
    struct view view = {.problem = {{"peer_disconnected", "notice", "n3 is not connected", 0}}};

    check(&view, "n1: n3 is not connected");
    view.state[2] = DOWN;
    check(&view, "n3 is down; writes go on");
    check(&(struct view){.problem = {[1] = {"purges_held", "notice", "purges wait", 0}}},
          "n2: purges wait");
    check(&(struct view){.problem = {[1] = {"certificate_expiring", "notice", "HTTPS", 0}}},
          "the certificate ends soon of n2");
}

/* A problem that allows a restart must not hide one that does not. */
TEST(verdict, https_certificate_follows_the_problems_of_replication)
{
    struct view view = {.problem = {{"https_untrusted", "warning", "a former CA", 0}}};

    CHECK(check(&view, "n1: a former CA; writes go on"));
    view.state[2] = DOWN;
    CHECK(!check(&view, "n3 is down; writes go on; n1: a former CA"));
    CHECK(!check(
        &(struct view){.problem = {{"https_untrusted", "warning", "a former CA", 0},
                                   {"peer_disconnected", "notice", "n3 is not connected", 0}}},
        "n2: n3 is not connected; n1: a former CA"));
    CHECK(!check(&(struct view){.problem = {{"https_untrusted", "warning", "a former CA", 0},
                                            {"seal_file_stale", "notice", "an old seal", 0}}},
                 "n2: an old seal; writes go on; n1: a former CA"));
    CHECK(check(&(struct view){}, "all is well"));
    CHECK(!check(&(struct view){.one_asked = true}, "all is well"));
}
