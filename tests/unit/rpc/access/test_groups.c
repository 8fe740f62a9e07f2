/* Tests, through the dispatcher, local groups as assignees of roles and access policies. */
#include "server/identity/membership.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/fixtures/groups.h"

#include <poll.h>

#define SUBSCRIPTION "/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"

static bool count_item(void *arg, const Kluis__Store__ItemRecord *record)
{
    (void)record;
    ++*(size_t *)arg;
    return true;
}

static size_t stored(struct fix *f, enum kl_item_kind kind)
{
    struct kl_group *metadata = fake_store_group(f->stores[0], 1);
    struct kl_read read;
    size_t n = 0;

    CHECK_OK(kl_group_read_local(metadata, &read));
    CHECK_OK(kl_core_items(&read.view, kl_metadata_id(), kind, "", count_item, &n));
    kl_group_read_local_end(metadata, &read);
    return n;
}

static uint32_t members_of(struct fix *f, const char *group)
{
    Kluis__V1__PrincipalGroupGetRequest req = KLUIS__V1__PRINCIPAL_GROUP_GET_REQUEST__INIT;
    struct answer a;
    uint32_t n;

    req.group = TEXT(group);
    a = call(f, GROUPS "Get", &req.base);
    CHECK_OK(a.st);
    n = ((Kluis__V1__PrincipalGroupGetResponse *)a.response)->group->members;
    answer_free(&a);
    return n;
}

static enum kl_status next_id(void *ctx, uint8_t *out, size_t n)
{
    CHECK_EQ(n, KL_ID_LEN);
    draw_id(ctx, out);
    return KL_OK;
}

/* Stores n memberships of the empty group directly, because that many calls would take too long. */
static void fill(struct fix *f, struct person *group, const char *name, uint32_t n)
{
    const struct kl_entropy entropy = {.ctx = f, .fill = next_id};
    Kluis__Item__PrincipalGroup record = KLUIS__ITEM__PRINCIPAL_GROUP__INIT;
    Kluis__Item__Membership value = KLUIS__ITEM__MEMBERSHIP__INIT;

    record.id = group->id;
    record.name = TEXT(name);
    while (record.members < n) {
        Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
        struct kl_changes *changes = NULL;

        CHECK_OK(kl_changes_new(&entropy, &changes));
        do {
            char member[40];
            char item[100];

            (void)snprintf(member, sizeof member, "00000000-0000-0000-0000-%012u", record.members);
            (void)snprintf(item, sizeof item, "%s/%s", group->id, member);
            kl_changes_set(changes, KL_ITEM_MEMBERSHIP, item, &value.base);
            (void)snprintf(item, sizeof item, "%s/%s", member, group->id);
            kl_changes_set(changes, KL_ITEM_MEMBERSHIP, item, &value.base);
        } while (++record.members % 500 != 0 && record.members < n);
        kl_changes_set(changes, KL_ITEM_PRINCIPAL_GROUP, group->id, &record.base);
        CHECK_OK(kl_changes_command(changes, &command));
        CHECK_OK(fake_store_apply(f->stores[0], &command));
        kl_changes_free(changes);
    }
}

/* The same token gains and loses the group's role or access policy with each change. */
TEST(groups, give_and_take_access)
{
    for (int role_based = 0; role_based < 2; role_based++) {
        struct fix *f = people_new();
        struct person ann = people_service(f, "ann");
        struct person bob = people_service(f, "bob");
        struct person team = group_new(f, "Team", "");
        char id[40];

        group_vault(f, role_based, 0);
        if (role_based) {
            people_assign(f, &team, "Key Vault Secrets User", "/", id);
        } else {
            people_policy(f, &team, "vault", "get");
            people_policy(f, &ann, "vault", "list");
        }
        CHECK_STATUS(reads_db(f, &ann), KL_FORBIDDEN);
        CHECK_OK(group_member(f, true, "team", ann.app_id));
        CHECK_OK(reads_db(f, &ann));
        CHECK_STATUS(reads_db(f, &bob), KL_FORBIDDEN);
        CHECK_OK(group_member(f, true, team.id, bob.id));
        CHECK_OK(group_member(f, false, team.id, ann.id));
        CHECK_STATUS(reads_db(f, &ann), KL_FORBIDDEN);
        CHECK_OK(reads_db(f, &bob));
        CHECK_OK(group_delete(f, "TEAM"));
        CHECK_STATUS(reads_db(f, &bob), KL_FORBIDDEN);
        CHECK_EQ(stored(f, KL_ITEM_ASSIGNMENT) + stored(f, KL_ITEM_MEMBERSHIP), 0);
        /* A new group with the same name inherits nothing. */
        (void)group_new(f, "Team", "");
        CHECK_OK(group_member(f, true, "team", bob.id));
        CHECK_STATUS(reads_db(f, &bob), KL_FORBIDDEN);
        fix_free(f);
    }
}

TEST(groups, bad_input)
{
    Kluis__V1__PrincipalGroupCreateRequest req = KLUIS__V1__PRINCIPAL_GROUP_CREATE_REQUEST__INIT;
    Kluis__V1__PrincipalGroupMemberRequest m = KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    char long_name[122] = "";
    const char *const names[] = {"", " a", "a ", "a\nb", "\xff", ann.id, long_name};

    memset(long_name, 'x', 121);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        req.name = TEXT(names[i]);
        check_call(f, GROUPS "Create", &req.base, KL_INVALID_ARGUMENT, "name", "120");
    }
    (void)group_new(f, long_name + 1, "");
    CHECK_STATUS(group_delete(f, long_name), KL_NOT_FOUND);
    (void)group_new(f, "team", "");
    req.name = TEXT("TEAM");
    check_call(f, GROUPS "Create", &req.base, KL_ALREADY_EXISTS, "name", NULL);
    req.name = req.issuer = TEXT("other");
    check_call(f, GROUPS "Create", &req.base, KL_INVALID_ARGUMENT, "claim_value", NULL);
    req.claim_value = TEXT("value");
    check_call(f, GROUPS "Create", &req.base, KL_NOT_FOUND, "issuer", NULL);
    m.group = m.member = TEXT("team");
    check_call(f, GROUPS "AddMember", &m.base, KL_INVALID_ARGUMENT, "member", "nested groups");
    m.member = ann.id;
    check_call(f, GROUPS "RemoveMember", &m.base, KL_NOT_FOUND, "member", "not a member");
    CHECK_OK(call_status(f, GROUPS "AddMember", &m.base));
    check_call(f, GROUPS "AddMember", &m.base, KL_ALREADY_EXISTS, "member", NULL);
    CHECK_EQ(members_of(f, "team"), 1);
    CHECK_EQ(stored(f, KL_ITEM_PRINCIPAL_GROUP), 2);
    fix_free(f);
}

/* A user cannot take the roles that are meant for a group by having its name or its id as a name. */
TEST(groups, user_with_the_same_name)
{
    Kluis__V1__PrincipalCreateRequest user = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__RoleAssignRequest req = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    struct fix *f = people_new();
    struct person team = group_new(f, "team", "");
    struct answer a;

    user.kind = TEXT("user");
    req.role = TEXT("Reader");
    req.scope = TEXT("/");
    req.principal_id = user.name = TEXT("team");
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Create", &user.base));
    check_call(f, "/kluis.v1.Roles/Assign", &req.base, KL_INVALID_ARGUMENT, "principal_id", "both");
    req.principal_id = user.name = team.id;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Create", &user.base));
    a = call(f, "/kluis.v1.Roles/Assign", &req.base);
    CHECK_OK(a.st);
    CHECK_STR(((Kluis__V1__RoleAssignResponse *)a.response)->assignment->principal_type, "Group");
    answer_free(&a);
    fix_free(f);
}

/* Changing members needs both the permission to manage principals and the permission to assign
 * every role at the root scope. */
TEST(groups, permission_to_change_members)
{
    Kluis__V1__RoleSetDefinitionRequest define = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__PrincipalGroupMemberRequest req = KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *actions[] = {TEXT("Microsoft.Authorization/principals/*")};
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    struct person bob = people_service(f, "bob");
    struct person team = group_new(f, "team", "");
    char id[40];

    role.name = TEXT("Registrar");
    role.actions = actions;
    role.n_actions = 1;
    define.role = &role;
    CHECK_OK(call_status(f, "/kluis.v1.Roles/SetDefinition", &define.base));
    req.group = team.id;
    req.member = ann.id;
    people_assign(f, &bob, "Role Based Access Control Administrator", "/", id);
    CHECK_STATUS(people_status(f, &bob, GROUPS "AddMember", &req.base), KL_FORBIDDEN);
    people_assign(f, &ann, "Registrar", "/", id);
    CHECK_STATUS(people_status(f, &ann, GROUPS "AddMember", &req.base), KL_FORBIDDEN);
    people_assign(f, &ann, "Owner", SUBSCRIPTION, id);
    people_assign(f, &ann, "Key Vault Data Access Administrator", "/", id);
    CHECK_STATUS(people_status(f, &ann, GROUPS "AddMember", &req.base), KL_FORBIDDEN);
    people_assign(f, &bob, "Registrar", "/", id);
    CHECK_OK(people_status(f, &bob, GROUPS "AddMember", &req.base));
    people_assign(f, &team, "User Access Administrator", "/", id);
    CHECK_OK(people_status(f, &ann, GROUPS "RemoveMember", &req.base));
    fix_free(f);
}

/* A principal in two groups is one approver, and its approval ends with its last membership. */
TEST(groups, purge_approvals_count_principals)
{
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    struct person bob = people_service(f, "bob");
    struct person both[] = {group_new(f, "one", ""), group_new(f, "two", "")};

    group_vault(f, false, 1);
    for (size_t i = 0; i < 2; i++) {
        people_policy(f, &both[i], "vault", "purge");
        CHECK_OK(group_member(f, true, both[i].id, ann.id));
    }
    CHECK_OK(group_member(f, true, "one", bob.id));
    CHECK_OK(delete_secret(f, "vault", "db"));
    CHECK_STATUS(purges_db(f, &ann), KL_NOT_ALLOWED);
    CHECK_STATUS(purges_db(f, &ann), KL_NOT_ALLOWED);
    CHECK_OK(group_member(f, false, "one", ann.id));
    CHECK_OK(group_member(f, false, "two", ann.id));
    CHECK_STATUS(purges_db(f, &bob), KL_NOT_ALLOWED);
    CHECK_OK(group_member(f, true, "two", ann.id));
    CHECK_OK(purges_db(f, &ann));
    fix_free(f);
}

/* The group loses its access policy between the planning of a member's write and its apply. */
TEST(groups, guard_covers_the_policy_of_a_group)
{
    Kluis__V1__SecretDeleteRequest req = KLUIS__V1__SECRET_DELETE_REQUEST__INIT;
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    struct person team = group_new(f, "team", "");
    struct delayed write;

    group_vault(f, false, 0);
    people_policy(f, &team, "vault", "delete");
    CHECK_OK(group_member(f, true, team.id, ann.id));
    req.vault = TEXT("vault");
    req.name = TEXT("db");
    write = delayed_start(f, ann.token, "/kluis.v1.Secrets/Delete", &req.base);
    CHECK(write.proposal != NULL);
    people_policy(f, &team, "vault", "");
    CHECK_STATUS(delayed_status(&write), KL_FORBIDDEN);
    /* A change of another policy only makes the call start again. */
    people_policy(f, &team, "vault", "delete");
    write = delayed_start(f, ann.token, "/kluis.v1.Secrets/Delete", &req.base);
    people_policy(f, &ann, "vault", "list");
    CHECK_OK(delayed_status(&write));
    fix_free(f);
}

/* Plans two calls from the same state, and applies them in the given order. */
static void race(struct fix *f, const struct ask asks[2], enum kl_status second)
{
    struct pending *pending[2];

    fake_store_hold(f->stores[0], true);
    for (size_t i = 0; i < 2; i++) {
        pending[i] = fix_start(f, &asks[i]);
        while (fake_store_waiting(f->stores[0]) <= i) {
            CHECK(!fix_answered(pending[i]));
            (void)poll(NULL, 0, 1);
        }
    }
    fake_store_hold(f->stores[0], false);
    for (size_t i = 0; i < 2; i++) {
        struct answer a = fix_wait(pending[i]);

        CHECK_STATUS(a.st, i == 0 ? KL_OK : second);
        answer_free(&a);
    }
}

TEST(groups, no_membership_outlives_its_group_or_principal)
{
    struct fix *f = people_new();

    for (int order = 0; order < 4; order++) {
        Kluis__V1__PrincipalGroupMemberRequest add =
            KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
        Kluis__V1__PrincipalGroupDeleteRequest group =
            KLUIS__V1__PRINCIPAL_GROUP_DELETE_REQUEST__INIT;
        Kluis__V1__PrincipalDeleteRequest principal = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
        struct person ann = people_service(f, "ann");
        struct person team = group_new(f, order < 3 ? "team" : "other", "");
        struct ask asks[2];

        add.group = group.group = team.id;
        add.member = principal.id = ann.id;
        asks[order % 2] = (struct ask){.method = GROUPS "AddMember", .request = &add.base};
        asks[1 - order % 2] =
            order < 2
                ? (struct ask){.method = GROUPS "Delete", .request = &group.base}
                : (struct ask){.method = "/kluis.v1.Principals/Delete", .request = &principal.base};
        race(f, asks, order % 2 == 0 ? KL_OK : KL_NOT_FOUND);
        CHECK_EQ(stored(f, KL_ITEM_MEMBERSHIP), 0);
        CHECK(order < 2 || members_of(f, team.id) == 0);
    }
    fix_free(f);
}

/* A removal is acknowledged only after the propagation barrier, also when it is retried. The retry
 * of a deletion spares a new group with the same name. */
TEST(groups, retries)
{
    static const uint8_t ids[2][KL_ID_LEN] = {{1}, {2}};
    Kluis__V1__PrincipalGroupMemberRequest member = KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
    Kluis__V1__PrincipalGroupDeleteRequest group = KLUIS__V1__PRINCIPAL_GROUP_DELETE_REQUEST__INIT;
    const struct ask asks[] = {
        {.method = GROUPS "RemoveMember", .request = &member.base, .request_id = ids[0]},
        {.method = GROUPS "Delete", .request = &group.base, .request_id = ids[1]}};
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");

    member.group = group.group = TEXT("team");
    member.member = ann.id;
    (void)group_new(f, "team", "");
    CHECK_OK(group_member(f, true, "team", ann.id));
    for (size_t i = 0; i < 2; i++) {
        fake_store_fail_settles(f->stores[0], 2);
        for (int attempt = 0; attempt < 3; attempt++) {
            struct answer a;

            if (attempt == 2) {
                if (i == 1) {
                    (void)group_new(f, "team", "");
                }
                CHECK_OK(group_member(f, true, "team", ann.id));
            }
            a = fix_ask(f, &asks[i]);
            CHECK_EQ(a.st == KL_OK, attempt == 2);
            answer_free(&a);
        }
        CHECK_EQ(members_of(f, "team"), 1);
    }
    fix_free(f);
}

/* The largest group can be filled and deleted, and its size does not make a call read more. */
TEST(groups, largest_group)
{
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    struct person bob = people_service(f, "bob");
    struct person team = group_new(f, "team", "");
    char id[40];

    group_vault(f, true, 0);
    people_assign(f, &team, "Key Vault Secrets User", "/", id);
    fill(f, &team, "team", KL_MEMBERS_MAX - 1);
    fake_store_watch(f->stores[0], NULL, NULL);
    CHECK_OK(group_member(f, true, "team", ann.id));
    CHECK_OK(reads_db(f, &ann));
    CHECK(fake_store_seen() < 50);
    CHECK_STATUS(group_member(f, true, "team", bob.id), KL_INVALID_ARGUMENT);
    CHECK_OK(group_delete(f, "team"));
    CHECK_EQ(stored(f, KL_ITEM_MEMBERSHIP), 0);
    CHECK_STATUS(reads_db(f, &ann), KL_FORBIDDEN);
    fix_free(f);
}

TEST(groups, most_groups_of_a_principal)
{
    Kluis__V1__PrincipalGroupListRequest list = KLUIS__V1__PRINCIPAL_GROUP_LIST_REQUEST__INIT;
    Kluis__V1__PrincipalDeleteRequest gone = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    Kluis__V1__WhoamiRequest whoami = KLUIS__V1__WHOAMI_REQUEST__INIT;
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    size_t listed = 0;
    struct answer a;

    for (int i = 0; i <= KL_LOCAL_GROUPS_MAX; i++) {
        char name[24];

        (void)snprintf(name, sizeof name, "team %d", i);
        (void)group_new(f, name, "");
        CHECK_STATUS(group_member(f, true, name, ann.id),
                     i < KL_LOCAL_GROUPS_MAX ? KL_OK : KL_INVALID_ARGUMENT);
    }
    a = people_ask(f, &ann, "/kluis.v1.Identity/Whoami", &whoami.base);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__WhoamiResponse *)a.response)->n_groups, KL_LOCAL_GROUPS_MAX);
    answer_free(&a);
    list.member = gone.id = ann.id;
    list.page_size = 30;
    list.page_token = token;
    do {
        const Kluis__V1__PrincipalGroupListResponse *r;

        a = call(f, GROUPS "List", &list.base);
        CHECK_OK(a.st);
        r = (const void *)a.response;
        listed += r->n_groups;
        (void)snprintf(token, sizeof token, "%s", r->next_page_token);
        answer_free(&a);
    } while (token[0] != '\0');
    CHECK_EQ(listed, KL_LOCAL_GROUPS_MAX);
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Delete", &gone.base));
    CHECK_EQ(stored(f, KL_ITEM_MEMBERSHIP), 0);
    CHECK_EQ(members_of(f, "team 99"), 0);
    fix_free(f);
}
