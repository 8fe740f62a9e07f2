/*
 * Tests authorization: every route with every role, in vaults with RBAC and with access policies,
 * and that changes of permissions apply immediately.
 */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <stdio.h>
#include <stdlib.h>

#define SUBSCRIPTION "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
#define GROUP_SCOPE  "/subscriptions/" SUBSCRIPTION "/resourceGroups/default"
#define VAULT_SCOPE  GROUP_SCOPE "/providers/Microsoft.KeyVault/vaults/"

static enum kl_status get(struct fix *f, const struct person *p, const char *vault)
{
    Kluis__V1__SecretGetRequest req = KLUIS__V1__SECRET_GET_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("db");
    return people_status(f, p, "/kluis.v1.Secrets/Get", &req.base);
}

static enum kl_status set(struct fix *f, const struct person *p, const char *vault)
{
    Kluis__V1__SecretSetRequest req = KLUIS__V1__SECRET_SET_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("db");
    return people_status(f, p, "/kluis.v1.Secrets/Set", &req.base);
}

static void make_role_based(struct fix *f, const char *name)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    req.name = TEXT(name);
    req.role_based = true;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Create", &req.base));
}

/* A vault uses either access policies or, if it is role_based, role assignments, but never both. */
TEST(permissions, two_models)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    char version[33];
    char id[40];

    make_vault(f, "plain", false);
    make_role_based(f, "roles");
    set_secret(f, "plain", "db", "x", version);
    set_secret(f, "roles", "db", "x", version);
    CHECK_EQ(get(f, &p, "plain"), KL_FORBIDDEN);
    CHECK_EQ(get(f, &p, "roles"), KL_FORBIDDEN);
    CHECK_EQ(get(f, &p, "none"), KL_VAULT_NOT_FOUND);
    people_policy(f, &p, "plain", "get");
    people_policy(f, &p, "roles", "get");
    CHECK_OK(get(f, &p, "plain"));
    CHECK_EQ(set(f, &p, "plain"), KL_FORBIDDEN);
    CHECK_EQ(get(f, &p, "roles"), KL_FORBIDDEN);
    people_assign(f, &p, "key vault secrets user", VAULT_SCOPE "roles/secrets/db", id);
    CHECK_OK(get(f, &p, "roles"));
    CHECK_EQ(set(f, &p, "roles"), KL_FORBIDDEN);
    people_policy(f, &p, "plain", "");
    CHECK_EQ(get(f, &p, "plain"), KL_FORBIDDEN);
    fix_free(f);
}

/* A removed role assignment no longer applies to the next request. */
TEST(permissions, unassigned)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__RoleUnassignRequest req = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    char version[33];
    char id[40];

    make_role_based(f, "roles");
    set_secret(f, "roles", "db", "x", version);
    people_assign(f, &p, "Key Vault Secrets User", GROUP_SCOPE, id);
    CHECK_OK(get(f, &p, "roles"));
    req.id = id;
    check_call(f, "/kluis.v1.Roles/Unassign", &req.base, KL_NOT_FOUND, "id", "scope");
    req.scope = TEXT(GROUP_SCOPE);
    CHECK_OK(call_status(f, "/kluis.v1.Roles/Unassign", &req.base));
    CHECK_EQ(get(f, &p, "roles"), KL_FORBIDDEN);
    fix_free(f);
}

/* An Owner can manage and purge a vault, but cannot access or purge the objects in it. */
TEST(permissions, owner_purges_no_object)
{
    struct fix *f = people_new();
    struct person owner = people_first(f);
    Kluis__V1__SecretPurgeRequest object = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    Kluis__V1__VaultPurgeRequest vault = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    char version[33];

    make_role_based(f, "roles");
    set_secret(f, "roles", "db", "x", version);
    CHECK_EQ(get(f, &owner, "roles"), KL_FORBIDDEN);
    CHECK_OK(delete_secret(f, "roles", "db"));
    object.vault = vault.name = TEXT("roles");
    object.name = TEXT("db");
    CHECK_EQ(people_status(f, &owner, "/kluis.v1.Secrets/Purge", &object.base), KL_FORBIDDEN);
    CHECK_OK(people_status(f, &owner, "/kluis.v1.Vaults/Delete", &vault.base));
    CHECK_OK(people_status(f, &owner, "/kluis.v1.Vaults/Purge", &vault.base));
    fix_free(f);
}

/* In a subscription that is marked not deletable, no caller can purge, whatever its permissions. */
TEST(permissions, not_deletable)
{
    struct fix *f = people_new();
    Kluis__V1__SubscriptionSetRequest sub = KLUIS__V1__SUBSCRIPTION_SET_REQUEST__INIT;
    Kluis__V1__SecretPurgeRequest purge = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    char version[33];

    make_vault(f, "plain", false);
    set_secret(f, "plain", "db", "x", version);
    CHECK_OK(delete_secret(f, "plain", "db"));
    sub.id = TEXT(SUBSCRIPTION);
    sub.set_not_deletable = sub.not_deletable = true;
    CHECK_OK(call_status(f, "/kluis.v1.Subscriptions/Set", &sub.base));
    purge.vault = TEXT("plain");
    purge.name = TEXT("db");
    check_call(f, "/kluis.v1.Secrets/Purge", &purge.base, KL_FORBIDDEN, "authorization",
               "not deletable");
    fix_free(f);
}

/* A purge that needs approval takes two principals, and the requester cannot approve its own
 * request. */
TEST(permissions, purge_approvals)
{
    struct fix *f = people_new();
    struct person a = people_service(f, "ann");
    struct person b = people_service(f, "bob");
    Kluis__V1__VaultUpdateRequest update = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    Kluis__V1__PurgeListRequest list = KLUIS__V1__PURGE_LIST_REQUEST__INIT;
    Kluis__V1__SecretPurgeRequest purge = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    struct answer r;
    char version[33];

    make_vault(f, "plain", false);
    set_secret(f, "plain", "db", "x", version);
    people_policy(f, &a, "plain", "purge");
    people_policy(f, &b, "plain", "purge");
    update.name = purge.vault = list.vault = TEXT("plain");
    update.purge_approvals = 1;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Update", &update.base));
    CHECK_OK(delete_secret(f, "plain", "db"));
    purge.name = TEXT("db");
    for (int i = 0; i < 2; i++) {
        r = people_ask(f, &a, "/kluis.v1.Secrets/Purge", &purge.base);
        CHECK_EQ(r.st, KL_NOT_ALLOWED);
        CHECK_STR(r.reply->fields[0]->field, "purge_approvals");
        answer_free(&r);
    }
    r = call(f, "/kluis.v1.Purges/List", &list.base);
    CHECK_OK(r.st);
    CHECK_EQ(((Kluis__V1__PurgeListResponse *)r.response)->n_purges, 1);
    CHECK_STR(((Kluis__V1__PurgeListResponse *)r.response)->purges[0]->requested_by, a.id);
    answer_free(&r);
    CHECK_OK(people_status(f, &b, "/kluis.v1.Secrets/Purge", &purge.base));
    CHECK_EQ(people_status(f, &b, "/kluis.v1.Secrets/Purge", &purge.base), KL_NOT_FOUND);
    r = call(f, "/kluis.v1.Purges/List", &list.base);
    CHECK_OK(r.st);
    CHECK_EQ(((Kluis__V1__PurgeListResponse *)r.response)->n_purges, 0);
    answer_free(&r);
    update.purge_approvals = 2;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Update", &update.base));
    update.purge_approvals = 1;
    check_call(f, "/kluis.v1.Vaults/Update", &update.base, KL_FIXED, "purge_approvals", NULL);
    fix_free(f);
}

/* Purge approvals work for an object whose name is too long to fit into the name of the stored
 * request. */
TEST(permissions, purge_approvals_of_long_names)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "ann");
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__PurgeListRequest list = KLUIS__V1__PURGE_LIST_REQUEST__INIT;
    Kluis__V1__SecretPurgeRequest purge = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    char name[KL_OBJECT_NAME_MAX + 1] = "", version[33];
    struct answer r;

    purge.name = memset(name, 'n', KL_OBJECT_NAME_MAX);
    create.name = purge.vault = list.vault = TEXT("plain");
    create.purge_approvals = 1;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Create", &create.base));
    people_policy(f, &p, "plain", "purge");
    set_secret(f, "plain", name, "x", version);
    CHECK_OK(delete_secret(f, "plain", name));
    check_call(f, "/kluis.v1.Secrets/Purge", &purge.base, KL_NOT_ALLOWED, "purge_approvals", NULL);
    r = call(f, "/kluis.v1.Purges/List", &list.base);
    CHECK_OK(r.st);
    CHECK_EQ(((Kluis__V1__PurgeListResponse *)r.response)->n_purges, 1);
    CHECK_STR(((Kluis__V1__PurgeListResponse *)r.response)->purges[0]->name, name);
    answer_free(&r);
    CHECK_OK(people_status(f, &p, "/kluis.v1.Secrets/Purge", &purge.base));
    fix_free(f);
}

/* Purge approvals also apply to a single version, which needs the same permission as purging the
 * secret. */
TEST(permissions, purge_approvals_of_versions)
{
    struct fix *f = people_new();
    struct person a = people_service(f, "ann");
    struct person b = people_service(f, "bob");
    Kluis__V1__VaultUpdateRequest update = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    Kluis__V1__PurgeListRequest list = KLUIS__V1__PURGE_LIST_REQUEST__INIT;
    Kluis__V1__VersionDeleteRequest delete = KLUIS__V1__VERSION_DELETE_REQUEST__INIT;
    Kluis__V1__VersionPurgeRequest purge = KLUIS__V1__VERSION_PURGE_REQUEST__INIT;
    struct answer r;
    char version[33], current[33], name[64];

    make_vault(f, "plain", false);
    set_secret(f, "plain", "db", "x", version);
    set_secret(f, "plain", "db", "y", current);
    people_policy(f, &a, "plain", "purge");
    people_policy(f, &b, "plain", "purge");
    update.name = purge.vault = delete.vault = list.vault = TEXT("plain");
    update.purge_approvals = 1;
    update.set_version_deletion = update.version_deletion = true;
    purge.name = delete.name = TEXT("db");
    purge.version = delete.version = version;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Update", &update.base));
    CHECK_EQ(people_status(f, &a, "/kluis.v1.Secrets/DeleteVersion", &delete.base), KL_FORBIDDEN);
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/DeleteVersion", &delete.base));
    CHECK_EQ(people_status(f, &a, "/kluis.v1.Secrets/PurgeVersion", &purge.base), KL_NOT_ALLOWED);
    r = call(f, "/kluis.v1.Purges/List", &list.base);
    CHECK_OK(r.st);
    CHECK_EQ(((Kluis__V1__PurgeListResponse *)r.response)->n_purges, 1);
    (void)snprintf(name, sizeof name, "db/%s", version);
    CHECK_STR(((Kluis__V1__PurgeListResponse *)r.response)->purges[0]->name, name);
    answer_free(&r);
    CHECK_OK(people_status(f, &b, "/kluis.v1.Secrets/PurgeVersion", &purge.base));
    r = call(f, "/kluis.v1.Purges/List", &list.base);
    CHECK_EQ(((Kluis__V1__PurgeListResponse *)r.response)->n_purges, 0);
    answer_free(&r);
    fix_free(f);
}

/* Lists leave out the vaults that the caller may not see. */
TEST(permissions, lists)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__VaultListRequest req = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
    struct answer a;
    char id[40];

    make_vault(f, "one", false);
    make_vault(f, "two", false);
    CHECK_EQ(people_status(f, &p, "/kluis.v1.Vaults/List", &req.base), KL_FORBIDDEN);
    people_assign(f, &p, "Reader", VAULT_SCOPE "Two", id);
    a = people_ask(f, &p, "/kluis.v1.Vaults/List", &req.base);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__VaultListResponse *)a.response)->n_vaults, 1);
    CHECK_STR(((Kluis__V1__VaultListResponse *)a.response)->vaults[0]->name, "two");
    answer_free(&a);
    fix_free(f);
}

/* An access administrator of one vault cannot replace an assignment at a higher scope by reusing
 * its id. */
TEST(permissions, ids_of_assignments)
{
    struct fix *f = people_new();
    struct person owner = people_first(f);
    struct person local = people_service(f, "local");
    Kluis__V1__RoleAssignRequest req = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    Kluis__V1__RoleUnassignRequest drop = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    struct answer a;
    char id[40];

    people_assign(f, &local, "User Access Administrator", VAULT_SCOPE "vlt", id);
    a = people_ask(f, &owner, "/kluis.v1.Identity/Whoami", &me.base);
    CHECK_OK(a.st);
    (void)snprintf(id, sizeof id, "%s",
                   ((Kluis__V1__WhoamiResponse *)a.response)->assignments[0]->id);
    answer_free(&a);
    req.id = drop.id = id;
    req.role = TEXT("Reader");
    req.scope = drop.scope = TEXT(VAULT_SCOPE "vlt");
    req.principal_id = owner.id;
    CHECK_EQ(people_status(f, &local, "/kluis.v1.Roles/Assign", &req.base), KL_ALREADY_EXISTS);
    /* The id of another principal's assignment is refused too; otherwise a removal by id would
     * be ambiguous. */
    req.principal_id = local.id;
    CHECK_EQ(people_status(f, &local, "/kluis.v1.Roles/Assign", &req.base), KL_ALREADY_EXISTS);
    (void)snprintf(id, sizeof id, "11111111-2222-3333-4444-555555555555");
    CHECK_OK(people_status(f, &local, "/kluis.v1.Roles/Assign", &req.base));
    /* Repeating the assignment unchanged is allowed. */
    CHECK_OK(people_status(f, &local, "/kluis.v1.Roles/Assign", &req.base));
    CHECK_OK(people_status(f, &local, "/kluis.v1.Roles/Unassign", &drop.base));
    fix_free(f);
}

/* A principal that manages vaults but may not assign roles cannot switch a vault from RBAC to
 * access policies, which it could write. */
TEST(permissions, change_of_model)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__VaultUpdateRequest update = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    char id[40];

    make_role_based(f, "roles");
    people_assign(f, &p, "Key Vault Contributor", GROUP_SCOPE, id);
    update.name = TEXT("roles");
    update.set_role_based = true;
    CHECK_EQ(people_status(f, &p, "/kluis.v1.Vaults/Update", &update.base), KL_FORBIDDEN);
    update.role_based = true; /* Repeating the current setting is allowed. */
    CHECK_OK(people_status(f, &p, "/kluis.v1.Vaults/Update", &update.base));
    people_assign(f, &p, "User Access Administrator", VAULT_SCOPE "roles", id);
    update.role_based = false;
    CHECK_OK(people_status(f, &p, "/kluis.v1.Vaults/Update", &update.base));
    fix_free(f);
}

/* Role assignments in a vault are removed with it, and do not apply to a later vault with the same
 * name. */
TEST(permissions, vault_made_again)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__VaultPurgeRequest gone = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    char version[33];
    char id[40];

    make_role_based(f, "roles");
    make_role_based(f, "roles2");
    set_secret(f, "roles", "db", "x", version);
    set_secret(f, "roles2", "db", "x", version);
    people_assign(f, &p, "Key Vault Secrets User", VAULT_SCOPE "Roles", id);
    people_assign(f, &p, "Key Vault Secrets Officer", VAULT_SCOPE "roles/secrets/db", id);
    people_assign(f, &p, "Key Vault Secrets User", VAULT_SCOPE "roles2", id);
    CHECK_OK(get(f, &p, "roles"));
    gone.name = TEXT("roles");
    CHECK_OK(delete_vault(f, "roles"));
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Purge", &gone.base));
    make_role_based(f, "roles");
    set_secret(f, "roles", "db", "y", version);
    CHECK_EQ(get(f, &p, "roles"), KL_FORBIDDEN);
    CHECK_OK(get(f, &p, "roles2"));
    fix_free(f);
}

/* The removal of a permission is acknowledged only once all nodes enforce it. This also holds for a
 * retry. */
TEST(permissions, retried_until_it_holds)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__RoleUnassignRequest role = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    Kluis__V1__PrincipalDeleteRequest gone = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    uint8_t request_id[KL_ID_LEN];
    struct ask ask = {.request_id = request_id};
    char id[40];

    people_assign(f, &p, "Reader", "/", id);
    role.id = id;
    gone.id = p.id;
    for (int i = 0; i < 6; i++) {
        struct answer a;

        ask.method = i < 3 ? "/kluis.v1.Roles/Unassign" : "/kluis.v1.Principals/Delete";
        ask.request = i < 3 ? &role.base : &gone.base;
        if (i % 3 == 0) {
            draw_id(f, request_id);
            fake_store_fail_settles(f->stores[0], 2);
        }
        a = fix_ask(f, &ask);
        CHECK_EQ(a.st, i % 3 == 2 ? KL_OK : KL_UNAVAILABLE);
        answer_free(&a);
    }
    fix_free(f);
}

/* ---- the permissions of the built-in roles ---- */

/* The permissions of each role according to Azure's documentation, for a sample of actions: 'x' is
 * allowed and '-' is denied. */
static const struct expectation {
    const char *role;
    const char *id;
    const char *may; /* one character for each element of `probes` */
} expected[] = {
    {"Owner", "8e3af657-a8ff-443c-a75c-2fe8c4bcb635", "xxxxx------"},
    {"Contributor", "b24988ac-6180-42a0-ab88-20f7382dd24c", "xxx-x------"},
    {"Reader", "acdd72a7-3385-48ef-bd42-f606fba81ae7", "x----------"},
    {"User Access Administrator", "18d7d88d-d35e-4fb5-a5c3-7773c20a72d9", "x----------"},
    {"Key Vault Administrator", "00482a5a-887f-4fb3-b363-3b7fe8e74483", "x----xxxxxx"},
    {"Key Vault Reader", "21090545-7ca7-4776-b22c-e363652d74d2", "x------x---"},
    {"Key Vault Contributor", "f25e0fa2-a7c8-4377-a976-54943a77a395", "xxx-x------"},
    {"Key Vault Purge Operator", "a68e7c17-0ab2-4c09-9a58-125dae29748c", "---x-------"},
    {"Key Vault Secrets Officer", "b86a8fe4-44ce-4948-aee5-eccb2c155cd7", "x----xxx---"},
    {"Key Vault Secrets User", "4633458b-17de-408a-b874-0445c86b69e6", "-----x-x---"},
    {"Key Vault Certificates Officer", "a4417e6f-fecd-4de8-b567-7b0420556985", "x---------x"},
    {"Key Vault Crypto Officer", "14b46e9e-c2b7-41b4-b07b-48a6ebf60603", "x-------xx-"},
    {"Key Vault Crypto User", "12338af0-0e69-4776-bea7-57ae8d297424", "--------x--"},
};
static const enum kl_permission probes[] = {
    KL_PERMISSION_VAULT_GET,    KL_PERMISSION_VAULT_CREATE,       KL_PERMISSION_VAULT_DELETE,
    KL_PERMISSION_VAULT_PURGE,  KL_PERMISSION_VAULT_SET_POLICY,   KL_PERMISSION_SECRET_GET,
    KL_PERMISSION_SECRET_PURGE, KL_PERMISSION_SECRET_LIST,        KL_PERMISSION_KEY_SIGN,
    KL_PERMISSION_KEY_PURGE,    KL_PERMISSION_CERTIFICATE_CREATE,
};

TEST(permissions, roles_as_documented)
{
    for (size_t i = 0; i < sizeof expected / sizeof expected[0]; i++) {
        const struct kl_role *role = kl_role_built_in(expected[i].role);
        char may[sizeof probes / sizeof probes[0] + 1] = {0};

        CHECK(role != NULL);
        CHECK_STR(role->id, expected[i].id);
        for (size_t k = 0; k < sizeof probes / sizeof probes[0]; k++) {
            may[k] = (kl_role_permissions(role) >> probes[k] & 1) != 0 ? 'x' : '-';
        }
        CHECK_STR(may, expected[i].may);
    }
}

/* Checks every route with every role at every scope depth, with RBAC and with access policies,
 * against an independent computation of the documented rules. */
TEST(permissions, every_route_and_role)
{
    static const char *const scopes[] = {"/",
                                         "/subscriptions/" SUBSCRIPTION,
                                         GROUP_SCOPE,
                                         VAULT_SCOPE "vlt",
                                         VAULT_SCOPE "vlt/secrets/db",
                                         "/subscriptions/00000000-0000-0000-0000-000000000000"};
    size_t routes_n, roles_n, allowed = 0;
    const struct kl_route *routes = kl_routes(&routes_n);
    const struct kl_role *roles = kl_roles_built_in(&roles_n);
    struct kl_resource at = {.role_based = false};
    const char *limit;

    CHECK_OK(kl_realm_parse(VAULT_SCOPE "VLT/secrets/DB", &at.at, &limit));
    for (size_t r = 0; r < routes_n; r++) {
        const enum kl_permission permission = routes[r].permission;
        const uint64_t bit = KL_PERMISSION_BIT(permission);

        if (permission == KL_PERMISSION_NONE || permission == KL_PERMISSION_NODE) {
            continue;
        }
        for (size_t i = 0; i < roles_n * 6 * 2; i++) {
            struct kl_grant grant = {.permission_mask = kl_role_permissions(&roles[i / 12])};
            const size_t scope = i / 2 % 6;
            bool may = scope != 5 && (grant.permission_mask & bit) != 0;

            CHECK_OK(kl_realm_parse(scopes[scope], &grant.at, &limit));
            at.role_based = i % 2 == 1;
            may = may && (at.role_based || !kl_permission_is_data(permission));
            CHECK_EQ(kl_decide(&grant, 1, permission, &at) == KL_OK, may);
            allowed += may;
            /* The policy must apply only to objects, and only in vaults that use access
             * policies. */
            at.policy = bit;
            CHECK_EQ(kl_decide(NULL, 0, permission, &at) == KL_OK,
                     !at.role_based && kl_permission_is_data(permission));
            at.policy = 0;
            at.not_deletable = true;
            CHECK(!kl_permission_is_purge(permission) ||
                  kl_decide(&grant, 1, permission, &at) == KL_FORBIDDEN);
            at.not_deletable = false;
        }
    }
    CHECK(allowed > 1000);
}

/* Valid scope strings are parsed, and invalid ones are rejected. */
TEST(permissions, scopes)
{
    static const char *const bad[] = {"",
                                      "//",
                                      "subscriptions/" SUBSCRIPTION,
                                      "/subscriptions/1",
                                      "/subscriptions/" SUBSCRIPTION "/",
                                      GROUP_SCOPE "/",
                                      VAULT_SCOPE,
                                      VAULT_SCOPE "vlt/blobs/x",
                                      VAULT_SCOPE "vlt/secrets/",
                                      VAULT_SCOPE "vlt/secrets/a/b",
                                      GROUP_SCOPE "/providers/Microsoft.Storage/vaults/v"};
    struct kl_realm a, b;
    const char *limit = "";

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        CHECK_EQ(kl_realm_parse(bad[i], &a, &limit), KL_INVALID_ARGUMENT);
    }
    CHECK_OK(kl_realm_parse("/SUBSCRIPTIONS/" SUBSCRIPTION "/resourcegroups/Default", &a, &limit));
    CHECK_OK(kl_realm_parse(VAULT_SCOPE "Team", &b, &limit));
    CHECK(kl_realm_within(&b, &a));
    CHECK(!kl_realm_within(&a, &b));
}

/* In an access policy, "all" grants every permission except purge. */
TEST(permissions, permissions)
{
    const uint64_t all = kl_policy_word_permissions("secrets", "all");

    CHECK((all >> KL_PERMISSION_SECRET_SET & 1) != 0);
    CHECK((all >> KL_PERMISSION_SECRET_PURGE & 1) == 0);
    CHECK((all >> KL_PERMISSION_KEY_GET & 1) == 0);
    CHECK_EQ(kl_policy_word_permissions("secrets", "Purge"), 1ull << KL_PERMISSION_SECRET_PURGE);
    CHECK_EQ(kl_policy_word_permissions("keys", "wrapKey"), 1ull << KL_PERMISSION_KEY_WRAP);
    CHECK_EQ(kl_policy_word_permissions("keys", "release"), KL_PERMISSION_IDLE);
    CHECK_EQ(kl_policy_word_permissions("secrets", "sign"), 0);
    CHECK((kl_policy_word_permissions("certificates", "manageissuers") >> KL_PERMISSION_ISSUER_SET &
           1) != 0);
}
