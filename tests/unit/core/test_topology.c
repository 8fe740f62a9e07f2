/*
 * Tests topology changes: the real planning and steps drive the real state machine. The groups are
 * modelled by their member lists, which change one member at a time while a majority is up.
 */
#include "server/core/level.h"
#include "server/core/topology.h"
#include "server/topology/effects.h"
#include "server/topology/record.h"
#include "tests/unit/core/world.h"

#include <stdio.h>
#include <string.h>

enum { ROUNDS_MAX = 500 };

static struct {
    struct world w;
    struct kl_topology t;
    struct kl_census c;
    struct kl_topology_command put;
    struct kl_topology_step step;
    uint64_t members[KL_GROUPS_MAX]; /* Bit n stands for node n. */
    uint64_t down;
    uint64_t nodes;
    char why[KL_TOPOLOGY_WHY_LEN];
} s;

#define BIT(n) (UINT64_C(1) << (n))

static enum kl_status put(const struct kl_topology *t)
{
    kl_topology_command_init(&s.put, t);
    return world_apply(&s.w, &s.put.command);
}

static bool has_majority(uint64_t members)
{
    return __builtin_popcountll(members & ~s.down) * 2 > __builtin_popcountll(members);
}

static void observe(void)
{
    CHECK_OK(kl_topology_read(&s.w.view, &s.t));
    CHECK_OK(kl_census_read_nodes(&s.w.view, &s.c));
    CHECK_OK(kl_census_count_vaults(&s.w.view, &s.c));
    for (size_t i = 0; i < s.c.nodes_n; i++) {
        s.c.nodes[i].connected = (s.down & BIT(s.c.nodes[i].id)) == 0;
    }
    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_census_group *g = &s.c.groups[id];

        g->led = g->ready = has_majority(s.members[id]);
        for (uint64_t n = 1; g->led && n <= s.nodes; n++) {
            if ((s.members[id] & BIT(n)) != 0) {
                g->members[g->members_n].id = n;
                g->members[g->members_n++].voter = true;
            }
        }
    }
}

static enum kl_status add_node(const char *region, bool witness)
{
    char name[16];
    Kluis__Log__Command *cmd;
    enum kl_status st;

    (void)snprintf(name, sizeof name, "n%u", (unsigned)s.nodes + 1);
    cmd = node_add(s.nodes + 1, name, region, false);
    cmd->node_add->node->witness = witness;
    st = world_apply(&s.w, cmd);
    if (st == KL_OK) {
        s.nodes++;
        CHECK_OK(world_apply(&s.w, node_register(s.nodes, (unsigned)s.nodes, false)));
    }
    return st;
}

/* Makes one membership change in a group, as its leader would. Returns false if none is possible. */
static bool reconcile(uint16_t group)
{
    const struct kl_shard *shard = kl_topology_shard(&s.t, group);
    uint64_t *members = &s.members[group];
    uint64_t wanted = 0;

    if (*members == 0 && shard != NULL && (s.down & BIT(shard->bootstrap_node)) == 0) {
        *members = BIT(shard->bootstrap_node);
        return true;
    }
    for (size_t i = 0; i < s.c.nodes_n; i++) {
        const struct kl_census_node *n = &s.c.nodes[i];

        wanted |= kl_topology_wants(&s.t, group, n->region, n->witness) ? BIT(n->id) : 0;
    }
    for (uint64_t n = 1; has_majority(*members) && n <= 2 * s.nodes; n++) {
        const uint64_t node = BIT((n - 1) % s.nodes + 1);
        const uint64_t change = n <= s.nodes ? wanted & ~*members & ~s.down : *members & ~wanted;

        if ((change & node) != 0 && has_majority(*members ^ node)) {
            *members ^= node;
            return true;
        }
    }
    return false;
}

/* Runs the cluster until nothing more happens, and returns the last step. */
static enum kl_topology_move run(void)
{
    for (unsigned round = 0; round < ROUNDS_MAX; round++) {
        uint16_t ids[KL_GROUPS_MAX];
        bool moved = false;

        observe();
        kl_topology_next_step(&s.t, &s.c, &s.step);
        if (s.step.what == KL_TOPOLOGY_PUT) {
            CHECK_OK(put(&s.step.next));
            continue;
        }
        if (s.step.what == KL_TOPOLOGY_REMOVE_NODE) {
            CHECK_OK(world_apply(
                &s.w, node_mark(s.step.node_id, 0, KLUIS__LOG__NODE_MARK__MARK__REMOVE)));
            continue;
        }
        for (size_t i = 0, n = kl_topology_all_groups(&s.t, ids); i < n; i++) {
            moved = reconcile(ids[i]) || moved;
        }
        if (!moved) {
            return s.step.what;
        }
    }
    fail_msg("the change does not end: %s", s.step.text);
    return KL_TOPOLOGY_WAIT;
}

static enum kl_status ask(struct kl_region_request request)
{
    static struct kl_topology next;
    enum kl_status st;

    observe();
    st = kl_topology_plan(&s.t, &s.c, &request, &next, s.why);
    CHECK(strlen(s.why) < 240); /* An error reply has no room for more. */
    return st == KL_OK ? put(&next) : st;
}

#define ASK(...)            ask((struct kl_region_request){__VA_ARGS__})
#define ADD(region)         ASK(.action = KL_REGION_ADD, .name = (region), .geography = "europe")
#define PAIR(a, b)          ASK(.action = KL_REGION_UPDATE, .name = (a), .pair = (b))
#define SHARDS(region, n)   ASK(.action = KL_REGION_UPDATE, .name = (region), .shards = (n))
#define REMOVE(region)      ASK(.action = KL_REGION_REMOVE, .name = (region))
#define EVACUATE(from, to_) ASK(.action = KL_REGION_EVACUATE, .name = (from), .to = (to_))

static void said(const char *text, const char *words)
{
    if (strstr(text, words) == NULL) {
        fail_msg("\"%s\" does not say \"%s\"", text, words);
    }
}

#define REFUSED(call, status, words)                                                               \
    do {                                                                                           \
        CHECK_EQ(call, status);                                                                    \
        said(s.why, words);                                                                        \
    } while (0)

static const struct kl_topology one_site = {
    .regions = {{.name = "west", .geography = "europe", .shards = 1}},
    .regions_n = 1,
    .groups = {{.id = 1}},
    .groups_n = 1,
    .next_group = 2,
};

/* Starts with the nodes 1 and 2 in west, which has group 1. */
static void begin(void)
{
    memset(&s, 0, sizeof s);
    world_init(&s.w);
    world_group(&s.w);
    CHECK_OK(world_apply(&s.w, level_raise(KL_LEVEL_14)));
    CHECK_OK(add_node("west", false));
    CHECK_OK(add_node("west", false));
    s.members[0] = s.members[1] = BIT(1) | BIT(2);
    CHECK_OK(put(&one_site));
}

static void add_region(const char *name, unsigned nodes, bool witness)
{
    CHECK_OK(ADD(name));
    while (nodes-- > 0) {
        CHECK_OK(add_node(name, witness));
    }
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
}

/* Adds the nodes 3 and 4 in east, which has group 2 and is the pair of west, and the witness 5. */
static void begin_paired(void)
{
    begin();
    add_region("east", 2, false);
    add_region("hill", 1, true);
    CHECK_OK(PAIR("west", "east"));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
}

TEST(topology, grows_into_a_pair_with_a_witness)
{
    char detail[KL_TOPOLOGY_WHY_LEN];

    begin();
    CHECK_OK(ADD("east"));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK_EQ(s.t.groups_n, 1); /* A region without nodes has no groups. */
    CHECK(!kl_topology_survives(&s.t, &s.c, "west", detail));
    said(detail, "the vaults of west are unavailable, and the metadata group");
    world_done(&s.w);

    begin_paired();
    CHECK_EQ(s.t.groups_n, 2);
    CHECK(!kl_topology_is_changing(&s.t));
    CHECK_STR(kl_topology_mirror_of(&s.t, 2)->name, "west");
    for (size_t group = 0; group <= 2; group++) {
        CHECK_EQ(s.members[group], BIT(6) - 2);
    }
    for (size_t i = 0; i < s.t.regions_n; i++) {
        CHECK(kl_topology_survives(&s.t, &s.c, s.t.regions[i].name, detail));
    }
    CHECK_OK(SHARDS("west", 3));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK_EQ(s.members[4], BIT(6) - 2);
    CHECK_EQ(kl_topology_choose_group(&s.t, "west", (const uint8_t[KL_ID_LEN]){0, 2}), 4);
    world_done(&s.w);
}

/* The new region may come before or after the removal of the lost one. */
TEST(topology, replaces_a_lost_region)
{
    for (int north_first = 0; north_first < 2; north_first++) {
        begin_paired();
        CHECK_OK(world_apply(&s.w, vault_claim("team", 1, 1)));
        s.down = BIT(1) | BIT(2);
        if (north_first) {
            add_region("north", 2, false);
            REFUSED(PAIR("east", "north"), KL_QUORUM, "group 1 of region west would lose its");
        }
        REFUSED(REMOVE("west"), KL_NOT_ALLOWED, "holds 1 vault,");
        CHECK_OK(EVACUATE("west", NULL));
        CHECK_EQ(world_apply(&s.w, vault_claim("late", 2, 1)), KL_CHANGED);
        REFUSED(ADD("south"), KL_NOT_ALLOWED, "the evacuation of region west");
        CHECK_STR(kl_topology_home_of(&s.t, 0)->name, "east");
        CHECK_OK(world_apply(&s.w, vault_release("team", 1)));
        CHECK_OK(REMOVE("west"));
        CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
        CHECK(kl_topology_region(&s.t, "west") == NULL && kl_topology_is_retired(&s.t, 1));
        CHECK_EQ(s.members[2], BIT(3) | BIT(4) | BIT(5));
        if (!north_first) {
            add_region("north", 2, false);
        }
        CHECK_OK(PAIR("east", "north"));
        CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
        CHECK_STR(kl_topology_home_of(&s.t, 3)->name, "north");
        CHECK(s.members[0] == BIT(8) - 8 && s.members[2] == BIT(8) - 8 &&
              s.members[3] == BIT(8) - 8);
        world_done(&s.w);
    }
}

TEST(topology, a_removal_must_leave_a_serving_node)
{
    begin_paired();
    for (unsigned id = 3; id <= 4; id++) { /* the nodes of the east */
        CHECK_OK(world_apply(&s.w, node_mark(id, 0, KLUIS__LOG__NODE_MARK__MARK__REMOVE)));
    }
    REFUSED(REMOVE("west"), KL_QUORUM, "the metadata group would have no serving node");
    world_done(&s.w);
}

/* A running node is not removed while the others need it for a majority. */
TEST(topology, a_removal_waits_for_a_majority)
{
    begin_paired();
    s.down = BIT(3) | BIT(5);
    REFUSED(REMOVE("west"), KL_QUORUM, "the metadata group would lose its majority");
    s.down = 0;
    CHECK_OK(REMOVE("west"));
    CHECK_OK(REMOVE("west"));
    REFUSED(SHARDS("east", 2), KL_NOT_ALLOWED, "the removal of region west");
    CHECK_EQ(add_node("west", false), KL_INVALID_ARGUMENT);
    s.down = BIT(3) | BIT(5);
    CHECK_EQ(run(), KL_TOPOLOGY_WAIT);
    said(s.step.text, "waiting for more nodes");
    CHECK_EQ(s.c.nodes_n, 5);
    s.down = 0;
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK_EQ(s.members[0], BIT(3) | BIT(4) | BIT(5));
    CHECK_STR(kl_topology_region(&s.t, "east")->pair, "");
    world_done(&s.w);
}

TEST(topology, a_witness_is_replaced_by_another_site)
{
    begin_paired();
    s.down = BIT(5);
    REFUSED(REMOVE("hill"), KL_NOT_ALLOWED, "the only witness");
    add_region("dune", 1, true);
    CHECK_OK(REMOVE("hill"));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK_EQ(s.members[1], (BIT(7) - 2) & ~BIT(5));
    world_done(&s.w);
}

/* An update whose new pair is lost halfway does not block the removal of that region. */
TEST(topology, a_region_that_is_lost_during_an_update_can_be_removed)
{
    begin();
    add_region("east", 1, false);
    CHECK_OK(PAIR("west", "east"));
    s.down = BIT(3);
    CHECK_EQ(run(), KL_TOPOLOGY_WAIT);
    said(s.step.text, "waiting for node n3");
    CHECK(s.step.left != 0);
    REFUSED(ADD("south"), KL_NOT_ALLOWED, "the update of region west");
    CHECK_OK(REMOVE("east"));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK(s.t.regions_n == 1 && s.members[0] == (BIT(1) | BIT(2)));
    world_done(&s.w);
}

TEST(topology, a_change_keeps_a_node_that_may_lead)
{
    begin_paired();
    CHECK_OK(world_apply(&s.w, node_mark(1, 2, KLUIS__LOG__NODE_MARK__MARK__DRAIN)));
    REFUSED(PAIR("west", ""), KL_QUORUM, "group 1 of region west would have no node that may lead");
    REFUSED(REMOVE("east"), KL_QUORUM, "n1 is drained");
    CHECK_OK(world_apply(&s.w, node_mark(2, 0, KLUIS__LOG__NODE_MARK__MARK__UNDRAIN)));
    CHECK_OK(PAIR("west", ""));
    world_done(&s.w);
}

TEST(topology, a_change_names_the_node_that_it_waits_for)
{
    begin_paired();
    CHECK_OK(PAIR("west", ""));
    s.down = BIT(1) | BIT(2);
    CHECK_EQ(run(), KL_TOPOLOGY_WAIT);
    said(s.step.text, "waiting for node n1, because group 1 needs it");
    s.down = 0;
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);

    CHECK_OK(SHARDS("east", 2));
    observe();
    kl_topology_next_step(&s.t, &s.c, &s.step);
    CHECK_OK(put(&s.step.next));
    s.down = BIT(3) | BIT(4);
    CHECK_EQ(run(), KL_TOPOLOGY_WAIT);
    said(s.step.text, "waiting for node n3");
    world_done(&s.w);
}

static enum kl_replica_action replica(uint16_t group, uint64_t node, const char *region,
                                      struct kl_replica_facts f)
{
    f.node_id = node;
    f.region = region;
    f.uuid = f.uuid != NULL ? f.uuid : id_of((unsigned)node).ptr;
    return kl_topology_replica(&s.t, group, &f);
}

#define REPLICA(group, node, region, ...)                                                          \
    replica(group, node, region, (struct kl_replica_facts){__VA_ARGS__})

/* One data directory bootstraps a group, once. If it is lost first, the group gets a new id. */
TEST(topology, a_group_is_bootstrapped_once)
{
    begin();
    CHECK_OK(ADD("east"));
    CHECK_OK(add_node("east", false));
    CHECK_OK(add_node("east", false));
    observe();
    kl_topology_next_step(&s.t, &s.c, &s.step);
    CHECK_OK(put(&s.step.next));
    observe();
    CHECK_EQ(world_apply(&s.w, vault_claim("early", 1, 2)), KL_CHANGED);
    CHECK_EQ(REPLICA(2, 3, "east", 0), KL_REPLICA_BOOTSTRAP);
    CHECK_EQ(REPLICA(2, 3, "east", .bootstrapped = true), KL_REPLICA_OPEN);
    CHECK_EQ(REPLICA(2, 3, "east", .uuid = id_of(33).ptr), KL_REPLICA_OPEN);
    CHECK_EQ(REPLICA(2, 4, "east", 0), KL_REPLICA_OPEN);
    CHECK_EQ(REPLICA(2, 1, "west", 0), KL_REPLICA_NONE);
    CHECK_EQ(REPLICA(2, 1, "west", .exists = true), KL_REPLICA_LEAVE);
    CHECK_EQ(REPLICA(2, 1, "west", .exists = true, .removal_committed = true), KL_REPLICA_SHRED);
    CHECK_EQ(REPLICA(3, 3, "east", .exists = true), KL_REPLICA_KEEP);

    CHECK_OK(world_apply(&s.w, node_register(3, 33, true)));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK(kl_topology_is_retired(&s.t, 2) && kl_topology_is_active(&s.t, 3));
    CHECK_EQ(REPLICA(2, 4, "east", .exists = true), KL_REPLICA_SHRED);
    CHECK_EQ(REPLICA(3, 3, "east", .uuid = id_of(33).ptr), KL_REPLICA_OPEN);
    CHECK_OK(world_apply(&s.w, vault_claim("early", 1, 3)));
    world_done(&s.w);
}

/* The bootstrap node survives, but the group's second voter is permanently lost. */
TEST(topology, a_new_group_that_loses_its_majority_is_replaced)
{
    begin();
    CHECK_OK(ADD("east"));
    for (int i = 0; i < 3; i++) {
        CHECK_OK(add_node("east", false));
    }
    observe();
    kl_topology_next_step(&s.t, &s.c, &s.step);
    CHECK_OK(put(&s.step.next));
    s.members[2] = BIT(3) | BIT(4);
    s.down = BIT(4);
    CHECK_EQ(run(), KL_TOPOLOGY_WAIT);
    CHECK(kl_topology_shard(&s.t, 2) != NULL);

    CHECK_OK(world_apply(&s.w, node_mark(4, 0, KLUIS__LOG__NODE_MARK__MARK__REMOVE)));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK(kl_topology_is_retired(&s.t, 2) && kl_topology_is_active(&s.t, 3));
    CHECK_EQ(s.members[3], BIT(3) | BIT(5));
    world_done(&s.w);
}

TEST(topology, bad_requests_are_refused_by_name)
{
    begin_paired();
    CHECK_OK(ASK(.action = KL_REGION_ADD, .name = "far", .geography = "asia"));
    CHECK_OK(ADD("empty"));
    REFUSED(ADD("west"), KL_ALREADY_EXISTS, "region west already exists");
    REFUSED(ADD("West Europe"), KL_INVALID_ARGUMENT, "lower-case");
    REFUSED(REMOVE("moon"), KL_NOT_FOUND, "there is no region moon");
    REFUSED(PAIR("west", "moon"), KL_NOT_FOUND, "there is no region moon");
    REFUSED(PAIR("west", "west"), KL_INVALID_ARGUMENT, "its own pair");
    REFUSED(PAIR("west", "far"), KL_INVALID_ARGUMENT, "west is in europe and far is in asia");
    REFUSED(PAIR("west", "hill"), KL_INVALID_ARGUMENT, "region hill holds witnesses");
    REFUSED(PAIR("west", "empty"), KL_NOT_ALLOWED, "region empty has no voting node");
    REFUSED(PAIR("west", NULL), KL_INVALID_ARGUMENT, "needs a pair or a number of shards");
    REFUSED(SHARDS("west", 16), KL_INVALID_ARGUMENT, "1 to 15");
    REFUSED(SHARDS("hill", 2), KL_INVALID_ARGUMENT, "has no shards");
    REFUSED(EVACUATE("west", "west"), KL_INVALID_ARGUMENT, "to itself");
    REFUSED(EVACUATE("west", "far"), KL_INVALID_ARGUMENT, "one geography");
    REFUSED(EVACUATE("west", "empty"), KL_NOT_ALLOWED, "it has no voting node");
    REFUSED(EVACUATE("hill", "west"), KL_INVALID_ARGUMENT, "nothing to evacuate");
    s.down = BIT(4);
    REFUSED(SHARDS("west", 2), KL_QUORUM, "node n4 would have to join");
    s.down = 0;
    CHECK_OK(SHARDS("west", 2));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    REFUSED(SHARDS("west", 1), KL_FIXED, "can only grow");
    CHECK_OK(EVACUATE("west", NULL));
    REFUSED(EVACUATE("east", NULL), KL_NOT_ALLOWED, "it is evacuated");
    REFUSED(REMOVE("east"), KL_NOT_ALLOWED, "the only one that takes vaults");
    CHECK_OK(ASK(.action = KL_REGION_EVACUATE, .name = "west", .cancel = true));
    CHECK_OK(world_apply(&s.w, vault_claim("team", 1, 1)));

    CHECK_EQ(add_node("moon", false), KL_INVALID_ARGUMENT);
    CHECK_EQ(add_node("hill", false), KL_INVALID_ARGUMENT);
    CHECK_EQ(add_node("west", true), KL_INVALID_ARGUMENT);
    CHECK_EQ(kl_topology_may_add(&s.t, &s.c, "hill", false, s.why, sizeof s.why),
             KL_INVALID_ARGUMENT);
    CHECK_OK(kl_topology_may_add(&s.t, &s.c, "empty", true, s.why, sizeof s.why));
    CHECK_OK(kl_topology_may_add(&s.t, &s.c, "empty", false, s.why, sizeof s.why));
    world_done(&s.w);
}

TEST(topology, regions_and_group_ids_have_limits)
{
    char name[16];

    begin();
    observe();
    s.t.next_group = KL_GROUPS_MAX - 2;
    CHECK_OK(put(&s.t));
    REFUSED(SHARDS("west", 4), KL_NOT_ALLOWED, "need 3 new groups, but only 2");
    CHECK_OK(SHARDS("west", 3));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    CHECK(kl_topology_is_active(&s.t, KL_GROUPS_MAX - 1));
    world_done(&s.w);

    begin();
    for (unsigned i = 1; i < KL_REGIONS_MAX; i++) {
        (void)snprintf(name, sizeof name, "r%u", i);
        CHECK_OK(ADD(name));
    }
    REFUSED(ADD("more"), KL_NOT_ALLOWED, "at most 16 regions");
    world_done(&s.w);
}

/* The state can change between planning and applying, so apply protects vaults, nodes and ids. */
TEST(topology, apply_checks_the_change_again)
{
    static struct kl_topology next;
    const struct kl_region_request remove = {.action = KL_REGION_REMOVE, .name = "east"};
    uint8_t before[32], after[32];

    begin_paired();
    CHECK_OK(kl_topology_plan(&s.t, &s.c, &remove, &next, s.why));
    CHECK_OK(world_apply(&s.w, vault_claim("team", 1, 2)));
    world_digest(&s.w, before);
    CHECK_EQ(put(&next), KL_NOT_ALLOWED);
    next = s.t;
    next.revision--;
    CHECK_EQ(put(&next), KL_CHANGED);
    next = s.t;
    next.regions_n--; /* The witness's region goes, but its node stays. */
    CHECK_EQ(put(&next), KL_NOT_ALLOWED);
    next = s.t;
    next.groups[0].region = 1;
    CHECK_EQ(put(&next), KL_INVALID_ARGUMENT);
    next = s.t;
    next.groups[1].state = KL_SHARD_CREATING;
    CHECK_EQ(put(&next), KL_INVALID_ARGUMENT);
    next = s.t;
    next.regions[0].pair[0] = 0;
    CHECK_EQ(put(&next), KL_INVALID_ARGUMENT);
    world_digest(&s.w, after);
    CHECK(memcmp(before, after, sizeof before) == 0);

    CHECK_OK(REMOVE("west"));
    CHECK_EQ(run(), KL_TOPOLOGY_IDLE);
    next = s.t;
    next.groups[1] = next.groups[0];
    next.groups[0].id = 1; /* The id is retired. */
    next.groups[0].state = KL_SHARD_CREATING;
    next.groups_n = 2;
    CHECK_EQ(put(&next), KL_INVALID_ARGUMENT);
    world_done(&s.w);
}

/* A configuration that lacks a region with vaults is not adopted, or its replicas would be
 * shredded. */
TEST(topology, adoption_needs_the_level_and_every_group_with_vaults)
{
    memset(&s, 0, sizeof s);
    world_init(&s.w);
    world_group(&s.w);
    CHECK_OK(world_apply(&s.w, level_raise(KL_LEVEL_13)));
    CHECK(put(&one_site) != KL_OK);
    CHECK_EQ(kl_topology_read(&s.w.view, &s.t), KL_NOT_FOUND);
    CHECK_OK(world_apply(&s.w, level_raise(KL_LEVEL_14)));
    CHECK_OK(world_apply(&s.w, vault_claim("team", 1, 2)));
    CHECK_EQ(put(&one_site), KL_NOT_ALLOWED);
    CHECK_OK(world_apply(&s.w, vault_release("team", 1)));
    CHECK_OK(put(&one_site));
    CHECK_EQ(put(&one_site), KL_CHANGED);
    world_done(&s.w);
}
