/* Tests which resource manager members the handlers store as written. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/old_records.h"
#include "tests/unit/rpc/fixtures/people.h"

#define V1     "/kluis.v1."
#define SKU    "properties.sku.name"
#define BYPASS "properties.networkAcls.bypass"
#define CHOSEN "aaaaaaaa-bbbb-4ccc-8ddd-eeeeeeeeeeee"

static struct answer update(struct fix *f, const struct person *who, const char *path,
                            const char *value)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    Kluis__V1__Tag member = KLUIS__V1__TAG__INIT;
    Kluis__V1__Tag *list = &member;

    member.key = TEXT(path);
    member.value = TEXT(value);
    req.name = TEXT("kept");
    req.set_written = true;
    req.n_written = 1;
    req.written = &list;
    return who == NULL ? call(f, V1 "Vaults/Update", &req.base)
                       : people_ask(f, who, V1 "Vaults/Update", &req.base);
}

static void check_refused(struct fix *f, const char *path, const char *value, enum kl_status st)
{
    struct answer a = update(f, NULL, path, value);

    CHECK_EQ(a.st, st);
    answer_free(&a);
}

static const Kluis__V1__Vault *vault_of(const struct answer *a)
{
    CHECK_OK(a->st);
    return ((const Kluis__V1__VaultUpdateResponse *)a->response)->vault;
}

TEST(written, a_vault_from_below_level_12_has_no_creator)
{
    struct fix *f = fix_new_at(1, KL_LEVEL_11);
    struct answer a;

    old_vault(f, "kept");
    old_upgrade(f);
    a = update(f, NULL, SKU, "Premium");
    CHECK_EQ(vault_of(&a)->n_written, 1);
    assert_string_equal(vault_of(&a)->written[0]->value, "Premium");
    assert_string_equal(vault_of(&a)->created_by, "");
    assert_string_equal(vault_of(&a)->updated_by_type, "Application");
    answer_free(&a);
    fix_free(f);
}

TEST(written, a_vault_cannot_report_a_protection_that_it_lacks)
{
    struct fix *f = people_new();

    make_vault(f, "kept", false);
    check_refused(f, "properties.networkAcls.defaultAction", "Deny", KL_INVALID_ARGUMENT);
    check_refused(f, "properties.enablePurgeProtection", "true", KL_INVALID_ARGUMENT);
    check_refused(f, "managedBy", "a member of resource groups", KL_INVALID_ARGUMENT);
    fix_free(f);
}

TEST(written, an_update_names_its_caller_and_keeps_the_creator)
{
    struct fix *f = people_new();
    const struct person first = people_first(f);
    struct answer a;

    make_vault(f, "kept", false);
    a = update(f, &first, BYPASS, "None");
    assert_string_equal(vault_of(&a)->updated_by, first.app_id);
    assert_string_not_equal(vault_of(&a)->created_by, first.app_id);
    assert_string_not_equal(vault_of(&a)->created_by, "");
    answer_free(&a);
    fix_free(f);
}

/* Sets a policy that has only a storage permission, and returns how many policies the vault has then. */
static size_t set_storage_policy(struct fix *f)
{
    Kluis__V1__AccessPolicySetRequest set = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    Kluis__V1__AccessPolicyListRequest list = KLUIS__V1__ACCESS_POLICY_LIST_REQUEST__INIT;
    Kluis__V1__AccessPolicy policy = KLUIS__V1__ACCESS_POLICY__INIT;
    Kluis__V1__AccessPolicy *policies = &policy;
    char *word = TEXT("Get");
    struct answer a;
    size_t n;

    policy.principal_id = TEXT(CHOSEN);
    policy.n_storage = 1;
    policy.storage = &word;
    set.vault = list.vault = TEXT("kept");
    set.as_written = true;
    set.n_policies = 1;
    set.policies = &policies;
    CHECK_OK(call_status(f, V1 "AccessPolicies/Set", &set.base));
    a = call(f, V1 "AccessPolicies/List", &list.base);
    CHECK_OK(a.st);
    n = ((const Kluis__V1__AccessPolicyListResponse *)a.response)->n_policies;
    answer_free(&a);
    return n;
}

TEST(written, a_policy_without_permissions_is_stored)
{
    struct fix *f = fix_new(1);

    make_vault(f, "kept", false);
    CHECK_EQ(set_storage_policy(f), 1);
    fix_free(f);
}

TEST(written, a_new_role_cannot_take_the_id_of_a_built_in_role)
{
    Kluis__V1__RoleSetDefinitionRequest req = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *action = TEXT("Microsoft.KeyVault/vaults/read");
    struct fix *f = people_new();

    role.name = TEXT("custom");
    role.n_actions = 1;
    role.actions = &action;
    req.role = &role;
    req.new_id = TEXT("4633458B-17DE-408A-B874-0445C86B69E6");
    check_call(f, V1 "Roles/SetDefinition", &req.base, KL_INVALID_ARGUMENT, "new_id", NULL);
    req.new_id = TEXT("no UUID");
    check_call(f, V1 "Roles/SetDefinition", &req.base, KL_INVALID_ARGUMENT, "new_id", NULL);
    req.new_id = TEXT(CHOSEN);
    CHECK_OK(call_status(f, V1 "Roles/SetDefinition", &req.base));
    /* Repeating the call with the same id replaces the role. */
    CHECK_OK(call_status(f, V1 "Roles/SetDefinition", &req.base));
    fix_free(f);
}
