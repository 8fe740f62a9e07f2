/* Tests the Regions service and Vaults/ListSkip through the dispatcher. The rules of topology
 * changes are tested in tests/unit/core/test_topology.c. */
#include "server/topology/record.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#include <string.h>

#define TEXT(s) ((char *)(uintptr_t)(s))
#define CHANGE  "/kluis.v1.Regions/Change"

static void add_node(struct fix *f, uint64_t id, const char *name, const char *region)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeAdd op = KLUIS__LOG__NODE_ADD__INIT;
    Kluis__Store__NodeRecord node = KLUIS__STORE__NODE_RECORD__INIT;

    node.node_id = id;
    node.name = TEXT(name);
    node.region = TEXT(region);
    node.client_address = node.peer_address = TEXT("127.0.0.1:1");
    op.node = &node;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_ADD;
    command.node_add = &op;
    CHECK_OK(fake_store_apply(f->stores[0], &command));
}

/* Stores two regions without a pair. Each has one node and one group. */
static void adopt(struct fix *f)
{
    static const struct kl_topology t = {
        .regions = {{.name = "north", .geography = "lab", .shards = 1},
                    {.name = "south", .geography = "lab", .shards = 1}},
        .regions_n = 2,
        .groups = {{.id = 1}, {.id = 2, .region = 1}},
        .groups_n = 2,
        .next_group = 3,
    };
    static struct kl_topology_command put;

    add_node(f, 1, "one", "north");
    add_node(f, 2, "two", "south");
    kl_topology_command_init(&put, &t);
    CHECK_OK(fake_store_apply(f->stores[0], &put.command));
    atomic_store(&f->nodes[0].reaches_all, true);
}

static Kluis__V1__RegionChangeRequest change(const char *action, const char *name)
{
    Kluis__V1__RegionChangeRequest req = KLUIS__V1__REGION_CHANGE_REQUEST__INIT;

    req.action = TEXT(action);
    req.name = TEXT(name);
    return req;
}

static const Kluis__V1__RegionListResponse *list(struct fix *f, struct answer *a)
{
    Kluis__V1__RegionListRequest req = KLUIS__V1__REGION_LIST_REQUEST__INIT;

    *a = call(f, "/kluis.v1.Regions/List", &req.base);
    CHECK_OK(a->st);
    return (const void *)a->response;
}

TEST(regions, a_change_needs_a_stored_topology)
{
    struct fix *f = fix_new(2);
    Kluis__V1__RegionChangeRequest req = change("add", "east");

    req.dry_run = true;
    check_call(f, CHANGE, &req.base, KL_UNAVAILABLE, "name", "has not stored its regions");
    fix_free(f);
}

TEST(regions, a_dry_run_shows_the_effects_and_changes_nothing)
{
    struct fix *f = fix_new(2);
    Kluis__V1__RegionChangeRequest req = change("update", "north");
    const Kluis__V1__RegionChangeResponse *r;
    struct answer a;
    uint64_t index;

    adopt(f);
    index = fake_store_index(f->stores[0]);
    req.set_pair = req.dry_run = true;
    req.pair = TEXT("south");
    req.shards = 2;
    a = call(f, CHANGE, &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->revision, 0);
    CHECK_EQ(r->n_groups, 4);
    CHECK(r->groups[1]->n_voters_before == 1 && r->groups[1]->n_voters_after == 2);
    CHECK_STR(r->groups[1]->voters_after[1], "two");
    CHECK(r->groups[3]->group == 3 && r->groups[3]->n_voters_before == 0);
    CHECK(r->n_losses == 2 && !r->losses[0]->survives_after);
    CHECK(strstr(r->losses[0]->detail, "the vaults of north and south are unavailable") != NULL);
    CHECK(r->n_warnings == 2 && strstr(r->warnings[0], "needs a witness") != NULL);
    CHECK_EQ(fake_store_index(f->stores[0]), index);
    answer_free(&a);
    fix_free(f);
}

TEST(regions, a_retry_gets_the_first_answer)
{
    static const uint8_t id[KL_ID_LEN] = {7};
    struct fix *f = fix_new(2);
    Kluis__V1__RegionChangeRequest req = change("add", "east");
    const struct ask ask = {.method = CHANGE, .request = &req.base, .request_id = id};
    const Kluis__V1__RegionListResponse *r;
    struct answer a;

    adopt(f);
    for (int i = 0; i < 2; i++) {
        a = fix_ask(f, &ask);
        CHECK_OK(a.st);
        CHECK_EQ(((Kluis__V1__RegionChangeResponse *)a.response)->revision, 2);
        answer_free(&a);
    }
    check_call(f, CHANGE, &req.base, KL_ALREADY_EXISTS, "name", "region east already exists");
    r = list(f, &a);
    CHECK(r->revision == 2 && r->n_regions == 3 && r->change == NULL);
    CHECK_STR(r->regions[0]->state, "active");
    CHECK_STR(r->regions[0]->groups[0]->voters[0], "one");
    CHECK_STR(r->regions[2]->state, "waiting");
    CHECK_STR(r->regions[2]->geography, "lab");
    answer_free(&a);
    fix_free(f);
}

TEST(regions, an_evacuation_is_shown_and_blocks_other_changes)
{
    struct fix *f = fix_new(2);
    Kluis__V1__RegionChangeRequest req = change("evacuate", "north");
    Kluis__V1__RegionChangeRequest other = change("remove", "north");
    const Kluis__V1__RegionListResponse *r;
    struct answer a;

    adopt(f);
    make_vault(f, "team", false);
    CHECK_OK(delete_vault(f, "team"));
    check_call(f, CHANGE, &other.base, KL_NOT_ALLOWED, "name", "holds 1 vault");
    check_call(f, CHANGE, &req.base, KL_INVALID_ARGUMENT, "name", "has no pair");
    req.to = TEXT("moon");
    check_call(f, CHANGE, &req.base, KL_NOT_FOUND, "to", "there is no region moon");
    req.to = TEXT("south");
    req.shards = 2;
    check_call(f, CHANGE, &req.base, KL_INVALID_ARGUMENT, "shards", "does not apply");
    req.shards = 0;
    CHECK_OK(call_status(f, CHANGE, &req.base));
    r = list(f, &a);
    CHECK_STR(r->regions[0]->state, "evacuating");
    CHECK_STR(r->change->action, "evacuate");
    CHECK_EQ(r->change->steps_left, 1);
    answer_free(&a);
    other = change("add", "east");
    check_call(f, CHANGE, &other.base, KL_NOT_ALLOWED, "name", "another change is in progress");
    other = change("rename", "east");
    check_call(f, CHANGE, &other.base, KL_INVALID_ARGUMENT, "action", "must be add");
    fix_free(f);
}

/* The list itself fails at a group without a leader, and ListSkip names it and the next page. */
TEST(regions, a_list_continues_after_a_group_without_a_leader)
{
    static const char method[] = "/kluis.v1.Vaults/ListSkip";
    struct fix *f = fix_new(2);
    Kluis__V1__VaultListRequest page = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
    Kluis__V1__VaultListSkipRequest skip = KLUIS__V1__VAULT_LIST_SKIP_REQUEST__INIT;
    const Kluis__V1__VaultListSkipResponse *r;
    struct answer a, last;

    fake_store_lead(f->stores[1], 0);
    CHECK(call_status(f, "/kluis.v1.Vaults/List", &page.base) != KL_OK);
    a = call(f, method, &skip.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->group, 1);
    CHECK_STR(r->location, "north");
    page.page_token = skip.page_token = r->next_page_token;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/List", &page.base));
    last = call(f, method, &skip.base);
    CHECK_OK(last.st);
    r = (const void *)last.response;
    CHECK(r->group == 2 && r->next_page_token[0] == 0);
    skip.deleted = true;
    check_call(f, method, &skip.base, KL_INVALID_ARGUMENT, "page_token", "the same list");
    answer_free(&last);
    answer_free(&a);
    fix_free(f);
}
