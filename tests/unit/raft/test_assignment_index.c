/* Tests that the index of role assignments follows a group's store and matches old snapshots. */
#include "server/raft/group/assignment_index.h"

#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "tests/unit/raft/lab.h"

#include "item.pb-c.h"

enum { MANY = 500, TEXT_MAX = 160 };

static void commit(struct lab *lab, const Kluis__Log__Command *command)
{
    struct lab_call *call = lab_propose(lab, lab_leader(lab), command);

    CHECK(lab_run_until(lab, lab_is_done, call, 30000));
    CHECK_OK(call->status);
    CHECK_EQ(call->result, KL_OK);
    lab_call_free(call);
}

static struct lab *start(unsigned nodes)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__LevelRaise raise = KLUIS__LOG__LEVEL_RAISE__INIT;
    struct lab *lab = lab_new();

    for (unsigned i = 1; i <= nodes; i++) {
        lab->nodes[i].keep_bytes = 64 << 10;
    }
    lab_start(lab, nodes, nodes);
    lab_init_group(lab);
    raise.level = KL_LEVEL_6;
    command.op_case = KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    command.level_raise = &raise;
    commit(lab, &command);
    return lab;
}

/* Stores n assignments with the ids ID-first and up in the vault, or deletes them if it is NULL. */
static void change(struct lab *lab, unsigned first, unsigned n, const char *vault)
{
    static struct {
        Kluis__Log__ItemsChange__Change change;
        Kluis__Store__ItemRecord item;
        char name[32];
    } all[MANY];
    static Kluis__Log__ItemsChange__Change *changes[MANY];
    static char role[] = "reader";
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Item__RoleAssignment a = KLUIS__ITEM__ROLE_ASSIGNMENT__INIT;
    uint8_t item_id[KL_ID_LEN] = {1};
    uint8_t value[2 * TEXT_MAX];
    char scope[TEXT_MAX];

    (void)snprintf(scope, sizeof scope,
                   "/subscriptions/s/resourceGroups/Group-%s/providers/Microsoft.KeyVault/vaults/"
                   "%s/secrets/name",
                   vault == NULL ? "" : vault, vault == NULL ? "" : vault);
    a.role_id = role;
    a.scope = scope;
    for (unsigned i = 0; i < n; i++) {
        kluis__log__items_change__change__init(&all[i].change);
        kluis__store__item_record__init(&all[i].item);
        (void)snprintf(all[i].name, sizeof all[i].name, "principal/id-%u", first + i);
        all[i].item.kind = KL_ITEM_ASSIGNMENT;
        all[i].item.name = all[i].name;
        all[i].item.item_id = (ProtobufCBinaryData){vault == NULL ? 0 : KL_ID_LEN, item_id};
        all[i].item.value =
            (ProtobufCBinaryData){kluis__item__role_assignment__pack(&a, value), value};
        all[i].change.item = &all[i].item;
        all[i].change.any = true;
        changes[i] = &all[i].change;
    }
    op.n_changes = n;
    op.changes = changes;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command.items_change = &op;
    commit(lab, &command);
}

static bool count(void *arg, const Kluis__Store__ItemRecord *record)
{
    (void)record;
    ++*(unsigned *)arg;
    return true;
}

static unsigned candidates(const struct kl_read *read, enum kl_assignment_term term,
                           const char *value)
{
    unsigned n = 0;

    CHECK_OK(kl_assignment_candidates(read, term, value, count, &n));
    return n;
}

/* Counts the candidates at and above a scope, and optionally below it. */
static unsigned related(const struct kl_read *read, const char *scope, bool below)
{
    struct kl_search search;
    const struct kl_view view = kl_search_items(&search, read, KL_ITEM_ASSIGNMENT, "");
    unsigned n = 0;

    kl_search_scope(&search, scope, true, below);
    CHECK_OK(kl_core_items(&view, kl_metadata_id(), KL_ITEM_ASSIGNMENT, "", count, &n));
    return n;
}

static bool count_vault(void *arg, const Kluis__Store__VaultRecord *record)
{
    (void)record;
    ++*(unsigned *)arg;
    return true;
}

/* Counts the candidates in a resource group, or all stored vaults if it is empty. */
static unsigned vaults_in(const struct kl_read *read, const char *group)
{
    const char *subscription = group[0] == '\0' ? "" : "00000000-0000-0000-0000-000000000001";
    struct kl_search search;
    const struct kl_view view = kl_search_vaults(&search, read, subscription, group);
    unsigned n = 0;

    CHECK_OK(kl_core_vaults(&view, KL_WANT_LIVE, "", count_vault, &n));
    return n;
}

/* Checks a node whose store has MANY assignments in the vault "other" and two in "mine". */
static void check_node(struct lab *lab, unsigned node)
{
    struct kl_read read;

    CHECK_OK(kl_group_read_local(lab->nodes[node].group, &read));
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_ID, "ID-7"), 1);
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_ID, "id-1000"), 0);
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_VAULT, "mine"), 2);
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_VAULT, "other"), MANY);
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_RESOURCE_GROUP, "s/group-mine"), 2);
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_ROLE, "reader"), MANY + 2);
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_ROLE, "owner"), 0);
    CHECK_EQ(related(&read, "/subscriptions/S", true), MANY + 2);
    CHECK_EQ(related(&read, "/subscriptions/s", false), 0);
    CHECK_EQ(related(&read, "/subscriptions/s/resourcegroups/group-mine", true), 2);
    CHECK_EQ(related(&read, "/subscriptions/t/resourcegroups/group-mine", true), 0);
    CHECK_EQ(vaults_in(&read, "RG"), vaults_in(&read, ""));
    CHECK_EQ(vaults_in(&read, "other"), 0);
    kl_group_read_local_end(lab->nodes[node].group, &read);
}

TEST(assignment_index, follows_entries_streams_and_restarts)
{
    struct lab *lab = start(3);
    unsigned vaults = 0;

    if (lab_leader(lab) == 3) {
        CHECK_OK(lab_transfer(lab, 3, 1));
    }
    change(lab, 1000, 2, "other");
    lab_converge(lab);
    lab_isolate(lab, 3, true);
    change(lab, 0, MANY, "other");
    change(lab, 1000, 1, NULL);
    change(lab, 1001, 2, "Mine");
    lab_fill(lab, vaults++, 1, 10);
    lab_leave_behind(lab, 3, &vaults);
    lab_isolate(lab, 3, false);
    lab_converge(lab);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    for (unsigned node = 1; node <= 3; node++) {
        check_node(lab, node);
    }
    lab_node_stop(lab, 3);
    CHECK_OK(lab_node_start(lab, 3, 3));
    lab_converge(lab);
    check_node(lab, 3);
    lab_free(lab);
}

/* An entry that a full disk delays is noted once for each attempt. */
TEST(assignment_index, entry_applied_after_a_full_disk)
{
    struct lab *lab = start(3);
    const unsigned follower = lab_leader(lab) % 3 + 1;

    change(lab, 0, MANY, "other");
    change(lab, 1001, 1, "other");
    lab_converge(lab);
    lab->nodes[follower].full = true;
    change(lab, 1001, 2, "mine");
    lab_run_ms(lab, 1500);
    lab->nodes[follower].full = false;
    lab_converge(lab);
    check_node(lab, follower);
    lab_free(lab);
}

TEST(assignment_index, old_snapshot_finds_removed_assignments)
{
    struct lab *lab = start(1);
    struct kl_group *group = lab->nodes[1].group;
    struct kl_read old;
    struct kl_read read;

    change(lab, 0, MANY, "other");
    change(lab, 1000, 1, "mine");
    CHECK_OK(kl_group_read_local(group, &old));
    change(lab, 1000, 1, NULL);
    change(lab, 1001, 2, "mine");
    CHECK_EQ(candidates(&old, KL_ASSIGNMENT_ID, "id-1000"), 1);
    CHECK_EQ(candidates(&old, KL_ASSIGNMENT_VAULT, "mine"), 1);
    /* After more removals than the index keeps, only the old snapshot needs a scan. */
    for (unsigned n = 0; n <= KL_ASSIGNMENTS_REMOVED_MAX; n += 2 * MANY) {
        change(lab, 0, MANY, "third");
        change(lab, 0, MANY, "other");
    }
    CHECK_EQ(candidates(&old, KL_ASSIGNMENT_ID, "id-1000"), MANY + 1);
    CHECK_OK(kl_group_read_local(group, &read));
    CHECK_EQ(candidates(&read, KL_ASSIGNMENT_ID, "id-1000"), 0);
    kl_group_read_local_end(group, &read);
    kl_group_read_local_end(group, &old);
    check_node(lab, 1);
    lab_free(lab);
}

/* Overlapping ranges are replaced and deleted until many removed entries have been forgotten. */
TEST(assignment_index, matches_a_model)
{
    static const char *const names[] = {NULL, "one", "two", "three"};
    struct lab *lab = start(1);
    unsigned model[2 * MANY] = {0};

    for (unsigned round = 0; round < 40; round++) {
        const unsigned first = round * 137 % MANY;
        unsigned expected[4] = {0};
        struct kl_read read;

        change(lab, first, MANY / 2, names[round % 4]);
        for (unsigned i = 0; i < 2 * MANY; i++) {
            model[i] = i >= first && i < first + MANY / 2 ? round % 4 : model[i];
            expected[model[i]]++;
        }
        CHECK_OK(kl_group_read_local(lab->nodes[1].group, &read));
        for (size_t i = 1; i < 4; i++) {
            CHECK_EQ(candidates(&read, KL_ASSIGNMENT_VAULT, names[i]), expected[i]);
        }
        kl_group_read_local_end(lab->nodes[1].group, &read);
    }
    lab_free(lab);
}

/* Counts the buckets that have changed after a log entry, and advances it to the newest one. */
static unsigned changed_buckets(struct lab *lab, uint64_t *entry)
{
    struct kl_read read;
    unsigned n = 0;

    CHECK_OK(kl_group_read_local(lab->nodes[1].group, &read));
    for (unsigned i = 0; i < KL_VAULT_BUCKETS; i++) {
        n += kl_vault_bucket_changed(&read, i, *entry);
    }
    *entry = read.applied;
    kl_group_read_local_end(lab->nodes[1].group, &read);
    return n;
}

TEST(assignment_index, a_rebuilt_index_hides_no_changed_vault)
{
    struct lab *lab = start(1);
    uint64_t entry = 0;

    lab_fill(lab, 0, 1, 10);
    CHECK_EQ(changed_buckets(lab, &entry), 1);
    CHECK_EQ(changed_buckets(lab, &entry), 0);
    lab_fill(lab, 1, 1, 10);
    lab_node_stop(lab, 1);
    CHECK_OK(lab_node_start(lab, 1, 1));
    lab_converge(lab);
    CHECK(changed_buckets(lab, &entry) != 0);
    CHECK_EQ(changed_buckets(lab, &entry), 0);
    lab_free(lab);
}
