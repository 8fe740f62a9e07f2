/* Tests how feature levels affect the calls of clients. */
#include "server/core/level.h"
#include "server/handlers/parts.h"
#include "tests/unit/rpc/fixtures/fixture.h"

static atomic_uint level_of_two; /* node 2's feature level; 0 = not connected */

static uint32_t view_level(void *ctx, uint64_t node_id)
{
    (void)ctx;
    return node_id == 2 ? atomic_load(&level_of_two) : KL_LEVEL_NEWEST;
}

static struct fix *fixture(uint32_t two)
{
    struct fix *f = fix_new(1);

    f->nodes[0].view.level = view_level;
    atomic_store(&level_of_two, two);
    return f;
}

static uint32_t status_level(struct fix *f)
{
    Kluis__V1__ClusterStatusRequest req = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    struct answer a = call(f, "/kluis.v1.Cluster/Status", &req.base);
    const Kluis__V1__ClusterStatusResponse *r = (const void *)a.response;
    uint32_t level;

    CHECK_OK(a.st);
    CHECK_EQ(r->nodes[0]->level, KL_LEVEL_NEWEST);
    CHECK_EQ(r->nodes[1]->level, atomic_load(&level_of_two));
    CHECK_EQ(r->groups[1]->level, KL_LEVEL_FLOOR);
    level = r->groups[0]->level;
    CHECK_EQ(r->level, KL_LEVEL_FLOOR); /* the level of the group that is furthest behind */
    answer_free(&a);
    return level;
}

static void check_raised(struct fix *f, uint32_t before)
{
    Kluis__V1__ClusterUpgradeRequest req = KLUIS__V1__CLUSTER_UPGRADE_REQUEST__INIT;
    struct answer a = call(f, "/kluis.v1.Cluster/Upgrade", &req.base);
    const Kluis__V1__ClusterUpgradeResponse *r = (const void *)a.response;

    CHECK_OK(a.st);
    CHECK_EQ(r->before, before);
    CHECK_EQ(r->level, KL_LEVEL_NEWEST);
    answer_free(&a);
}

/* The feature level rises only when every node supports it, the error names the nodes that block
 * it, and the new level is permanent. */
TEST(upgrade, when_all_can)
{
    static const char method[] = "/kluis.v1.Cluster/Upgrade";
    Kluis__V1__ClusterUpgradeRequest req = KLUIS__V1__CLUSTER_UPGRADE_REQUEST__INIT;
    struct fix *f = fixture(KL_LEVEL_FLOOR);

    check_call(f, method, &req.base, KL_QUORUM, "level", "install this release on two");
    atomic_store(&level_of_two, 0);
    check_call(f, method, &req.base, KL_QUORUM, "level", "not connected: two");
    req.level = KL_LEVEL_NEWEST + 1;
    check_call(f, method, &req.base, KL_INVALID_ARGUMENT, "level", "1 to ");
    CHECK_EQ(status_level(f), KL_LEVEL_FLOOR);
    atomic_store(&level_of_two, KL_LEVEL_NEWEST);
    check_raised(f, KL_LEVEL_FLOOR);
    CHECK_EQ(status_level(f), KL_LEVEL_NEWEST);
    atomic_store(&level_of_two, 0);
    check_raised(f, KL_LEVEL_NEWEST);
    fix_free(f);
}

/* A command that needs a higher feature level is not proposed, and the error says what to do. */
TEST(upgrade, too_early)
{
    struct fix *f = fixture(KL_LEVEL_FLOOR);
    struct kl_kv_view store = {.kv = fake_store_kv(f->stores[0])};
    struct kl_read read = {.view = kl_kv_view(&store)};
    struct kl_call c = {.node = &f->nodes[0].view, .read = &read};
    Kluis__V1__ClusterUpgradeRequest req = KLUIS__V1__CLUSTER_UPGRADE_REQUEST__INIT;
    Kluis__Log__ObjectSet op = KLUIS__LOG__OBJECT_SET__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;

    op.if_updated_ms = 1;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_SET;
    command.object_set = &op;
    CHECK_OK(kl_call_needs_level(&c, KL_LEVEL_FLOOR));
    CHECK_STATUS(kl_call_may_propose(&c, &command), KL_QUORUM);
    CHECK_STR(c.explanation, "this operation needs level 20: install this release on two");
    atomic_store(&level_of_two, KL_LEVEL_20);
    CHECK_STATUS(kl_call_may_propose(&c, &command), KL_QUORUM);
    CHECK_STR(c.explanation, "this operation needs level 20: run kluis cluster upgrade");
    CHECK_STATUS(kl_call_needs_level(&c, KL_LEVEL_UNKNOWN), KL_QUORUM);
    CHECK(strstr(c.explanation, "release does not support") != NULL);
    atomic_store(&level_of_two, KL_LEVEL_NEWEST);
    check_call(f, "/kluis.v1.Cluster/Upgrade", &req.base, KL_OK, NULL, NULL);
    CHECK_OK(kl_call_may_propose(&c, &command));
    CHECK_STATUS(kl_call_needs_level(&c, KL_LEVEL_UNKNOWN), KL_QUORUM);
    fix_free(f);
}

/* If the metadata group has a new feature level but the vault group does not yet, the caller is
 * asked to retry, not to upgrade. */
TEST(upgrade, group_follows)
{
    struct fix *f = fixture(KL_LEVEL_NEWEST);
    const struct kl_node_view *node = &f->nodes[0].view;
    struct kl_call c = {.node = node, .group = node->group(node->ctx, 1)};

    CHECK_STATUS(kl_call_needs_level(&c, KL_LEVEL_20), KL_QUORUM);
    check_raised(f, KL_LEVEL_FLOOR);
    CHECK_STATUS(kl_call_needs_level(&c, KL_LEVEL_20), KL_UNAVAILABLE);
    CHECK_STATUS(kl_call_needs_level(&c, KL_LEVEL_UNKNOWN), KL_QUORUM);
    fix_free(f);
}

/* Reports an older release for nodes with odd ids, and no connection for the others. */
static uint32_t view_mixed(void *ctx, uint64_t node_id)
{
    (void)ctx;
    return node_id % 2 == 1 ? KL_LEVEL_FLOOR : 0;
}

/* For any number and length of node names, the error names both outdated and disconnected nodes,
 * and is never cut inside a character. */
TEST(upgrade, many_in_the_way)
{
    struct kl_node_info infos[12] = {{0}};
    struct kl_node_view view = {.nodes = infos, .level = view_mixed};
    struct fix *f = fixture(KL_LEVEL_FLOOR);
    struct kl_kv_view store = {.kv = fake_store_kv(f->stores[0])};
    struct kl_read read = {.view = kl_kv_view(&store)};
    char name[KL_LOCATION_MAX + 1] = "";

    for (size_t i = 0; i < 12; i++) {
        infos[i].node_id = i + 1;
        infos[i].name = name;
    }
    for (size_t len = 1; len <= KL_LOCATION_MAX; len++) {
        name[len - 1] = 'n';
        for (view.nodes_n = 2; view.nodes_n <= 12; view.nodes_n++) {
            struct kl_call c = {.node = &view, .read = &read};
            const char *away;

            CHECK_STATUS(kl_call_needs_level(&c, KL_LEVEL_20), KL_QUORUM);
            CHECK_OK(kl_text_check(c.explanation, sizeof c.explanation));
            CHECK(strstr(c.explanation, "install this release on n") != NULL);
            away = strstr(c.explanation, "; not connected: n");
            CHECK(away != NULL && strstr(away, name) != NULL);
        }
    }
    fix_free(f);
}

/* Until the metadata group has reached the floor, only the methods that watch or raise a cluster
 * answer. */
TEST(upgrade, calls_wait_for_the_floor)
{
    Kluis__V1__VaultListRequest list = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
    Kluis__V1__ClusterStatusRequest status = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    Kluis__V1__HealthCheckRequest health = KLUIS__V1__HEALTH_CHECK_REQUEST__INIT;
    Kluis__V1__DiscoveryNodesRequest nodes = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    Kluis__V1__ClusterRemoveNodeRequest removal = KLUIS__V1__CLUSTER_REMOVE_NODE_REQUEST__INIT;
    Kluis__V1__ClusterUpgradeRequest upgrade = KLUIS__V1__CLUSTER_UPGRADE_REQUEST__INIT;
    Kluis__V1__ProvidersRequest providers = KLUIS__V1__PROVIDERS_REQUEST__INIT;
    struct fix *f = fix_new_at(1, KL_LEVEL_1);

    f->nodes[0].view.level = view_level;
    atomic_store(&level_of_two, KL_LEVEL_FLOOR);
    check_call(f, "/kluis.v1.Vaults/List", &list.base, KL_UNAVAILABLE, "level", "level 19");
    check_call(f, "/kluis.v1.Identity/Providers", &providers.base, KL_UNAVAILABLE, "level", NULL);
    CHECK_OK(call_status(f, "/kluis.v1.Cluster/Status", &status.base));
    CHECK_OK(call_status(f, "/kluis.v1.Health/Check", &health.base));
    CHECK_OK(call_status(f, "/kluis.v1.Discovery/Nodes", &nodes.base));
    removal.node_id = 2;
    CHECK(call_status(f, "/kluis.v1.Cluster/RemoveNode", &removal.base) != KL_UNAVAILABLE);
    upgrade.level = KL_LEVEL_FLOOR;
    CHECK_OK(call_status(f, "/kluis.v1.Cluster/Upgrade", &upgrade.base));
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Providers", &providers.base));
    fix_free(f);
}

/* A vault group follows the metadata group a moment later. Meanwhile it serves no call, whether
 * that is a stale read or a step of another group's call. */
TEST(upgrade, calls_wait_for_their_group)
{
    Kluis__V1__VaultListRequest list = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    const struct ask stale = {.method = "/kluis.v1.Vaults/List",
                              .request = &list.base,
                              .consistency = KLUIS__V1__CONSISTENCY__STALE};
    struct fix *f = fix_new_at(1, KL_LEVEL_18);
    char name[] = "early";
    struct answer a;
    uint64_t index;

    fix_raise(f, 0, KL_LEVEL_FLOOR);
    index = fake_store_index(f->stores[1]);
    check_call(f, stale.method, &list.base, KL_UNAVAILABLE, "level", "group");
    a = fix_ask(f, &stale);
    CHECK_STATUS(a.st, KL_UNAVAILABLE);
    answer_free(&a);
    create.name = name;
    CHECK_STATUS(call_status(f, "/kluis.v1.Vaults/Create", &create.base), KL_UNAVAILABLE);
    CHECK_EQ(fake_store_index(f->stores[1]), index);
    fake_store_lead(f->stores[1], 2);
    CHECK_STATUS(call_status(f, stale.method, &list.base), KL_NOT_LEADER);
    fake_store_lead(f->stores[1], 1);
    fix_raise(f, 1, KL_LEVEL_FLOOR);
    CHECK_OK(call_status(f, stale.method, &list.base));
    make_vault(f, "vault", false);
    fix_free(f);
}
