/* Tests that a role's exclusions, assignable scopes and condition are enforced. */
#include "server/auth/exclusions.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "tests/unit/rpc/fixtures/old_records.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <ctype.h>
#include <stdio.h>

#define SUBSCRIPTION "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
#define SUB_SCOPE    "/subscriptions/" SUBSCRIPTION
#define GROUP_SCOPE  SUB_SCOPE "/resourceGroups/default"
#define VAULT_SCOPE  GROUP_SCOPE "/providers/Microsoft.KeyVault/vaults/roles"
#define SECRETS      "Microsoft.KeyVault/vaults/secrets/"
#define AUTH         "Microsoft.Authorization/"
#define DATA_ACCESS  "Key Vault Data Access Administrator"
#define BACKUP       "Kluis.Cluster/nodes/backup/action"
#define V1           "/kluis.v1."

/* A role with at most one entry in each list; NULL leaves a list empty. */
struct spec {
    const char *id, *name, *action, *not_action, *data, *not_data, *scope, *condition;
};

static struct answer ask_define(struct fix *f, struct spec s)
{
    Kluis__V1__RoleSetDefinitionRequest req = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *texts[] = {TEXT(s.action), TEXT(s.not_action), TEXT(s.data), TEXT(s.not_data),
                     TEXT(s.scope)};

    role.id = TEXT(s.id == NULL ? "" : s.id);
    role.name = TEXT(s.name == NULL ? "custom" : s.name);
    role.condition = TEXT(s.condition == NULL ? "" : s.condition);
    role.actions = &texts[0];
    role.n_actions = s.action != NULL;
    role.not_actions = &texts[1];
    role.n_not_actions = s.not_action != NULL;
    role.data_actions = &texts[2];
    role.n_data_actions = s.data != NULL;
    role.not_data_actions = &texts[3];
    role.n_not_data_actions = s.not_data != NULL;
    role.assignable_scopes = &texts[4];
    role.n_assignable_scopes = s.scope != NULL;
    req.role = &role;
    return call(f, V1 "Roles/SetDefinition", &req.base);
}

/* Stores the role, checks the scope that it has afterwards, and returns its id. */
static void define(struct fix *f, struct spec s, const char *scope, char id[40])
{
    struct answer a = ask_define(f, s);
    const Kluis__V1__RoleDefinition *role;

    CHECK_OK(a.st);
    role = ((const Kluis__V1__RoleSetDefinitionResponse *)a.response)->role;
    CHECK_EQ(role->n_assignable_scopes, 1);
    CHECK_STR(role->assignable_scopes[0], scope);
    (void)snprintf(id, 40, "%s", role->id);
    answer_free(&a);
}

static void check_refused(struct fix *f, struct spec s, enum kl_status st, const char *field)
{
    struct answer a = ask_define(f, s);

    CHECK_EQ(a.st, st);
    CHECK_STR(a.reply->fields[0]->field, field);
    answer_free(&a);
}

/* Returns a new principal that has the role at "/". */
static struct person holder(struct fix *f, struct spec s)
{
    struct person p = people_service(f, s.name);
    char id[40];

    define(f, s, "/", id);
    people_assign(f, &p, s.name, "/", id);
    return p;
}

/* Assigns a role as the principal `by`, or as the administrator from the configuration if `by` is
 * NULL. */
static enum kl_status assign(struct fix *f, const struct person *by, const struct person *to,
                             const char *role, const char *scope)
{
    Kluis__V1__RoleAssignRequest req = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;

    req.principal_id = TEXT(to->id);
    req.role = TEXT(role);
    req.scope = TEXT(scope);
    return by == NULL ? call_status(f, V1 "Roles/Assign", &req.base)
                      : people_status(f, by, V1 "Roles/Assign", &req.base);
}

static enum kl_status unassign(struct fix *f, const struct person *by, const char *id,
                               const char *scope)
{
    Kluis__V1__RoleUnassignRequest req = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;

    req.id = TEXT(id);
    req.scope = TEXT(scope);
    return people_status(f, by, V1 "Roles/Unassign", &req.base);
}

static void make_role_based(struct fix *f)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    req.name = TEXT("roles");
    req.role_based = true;
    CHECK_OK(call_status(f, V1 "Vaults/Create", &req.base));
}

static void check_writes(struct fix *f, const struct person *p, const char *vault,
                         enum kl_status set_gives, enum kl_status update_gives)
{
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    Kluis__V1__SecretUpdateRequest update = KLUIS__V1__SECRET_UPDATE_REQUEST__INIT;

    set.vault = update.vault = TEXT(vault);
    set.name = update.name = TEXT("db");
    update.set_enabled = update.enabled = true;
    CHECK_EQ(people_status(f, p, V1 "Secrets/Set", &set.base), set_gives);
    CHECK_EQ(people_status(f, p, V1 "Secrets/Update", &update.base), update_gives);
}

/* Setting and updating a secret are two actions of a role, but one permission of an access policy. */
TEST(roles, update_is_its_own_action)
{
    struct fix *f = people_new();
    char version[33];
    struct person p;

    make_role_based(f);
    make_vault(f, "plain", false);
    set_secret(f, "roles", "db", "x", version);
    p = holder(f, (struct spec){.name = "no-update",
                                .data = SECRETS "*",
                                .not_data = SECRETS "update/action"});
    check_writes(f, &p, "roles", KL_OK, KL_FORBIDDEN);
    p = holder(f, (struct spec){.name = "set", .data = SECRETS "setSecret/action"});
    check_writes(f, &p, "roles", KL_OK, KL_FORBIDDEN);
    p = holder(f, (struct spec){.name = "update", .data = SECRETS "update/action"});
    check_writes(f, &p, "roles", KL_FORBIDDEN, KL_OK);
    check_writes(f, &p, "plain", KL_FORBIDDEN, KL_FORBIDDEN);
    people_policy(f, &p, "plain", "set");
    check_writes(f, &p, "plain", KL_OK, KL_OK);
    fix_free(f);
}

TEST(roles, delete_is_its_own_action)
{
    struct fix *f = people_new();
    const struct person keeps =
        holder(f, (struct spec){.name = "keeps", .action = "*", .not_action = "*/delete"});
    const struct person writes =
        holder(f, (struct spec){.name = "writes", .action = AUTH "roleAssignments/write"});
    const struct person deletes =
        holder(f, (struct spec){.name = "deletes", .action = AUTH "roleAssignments/delete"});
    Kluis__V1__PrincipalDeleteRequest gone = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    char id[40];

    CHECK_OK(assign(f, &keeps, &writes, "Reader", SUB_SCOPE));
    CHECK_OK(assign(f, &writes, &keeps, "Reader", SUB_SCOPE));
    CHECK_EQ(assign(f, &deletes, &keeps, "Reader", GROUP_SCOPE), KL_FORBIDDEN);
    people_assign(f, &keeps, "Reader", GROUP_SCOPE, id);
    CHECK_EQ(unassign(f, &keeps, id, GROUP_SCOPE), KL_FORBIDDEN);
    CHECK_EQ(unassign(f, &writes, id, GROUP_SCOPE), KL_FORBIDDEN);
    CHECK_OK(unassign(f, &deletes, id, GROUP_SCOPE));
    gone.id = TEXT(writes.id);
    CHECK_EQ(people_status(f, &keeps, V1 "Principals/Delete", &gone.base), KL_FORBIDDEN);
    fix_free(f);
}

static bool role_allows(const struct kl_role *role, const struct kl_route *route)
{
    const struct kl_resource at = {.role_based = true, .method = route->method};
    struct kl_grant grant = {.at.depth = KL_AT_ROOT};

    kl_role_grant(role, &grant);
    return kl_decide(&grant, 1, route->permission, &at) == KL_OK;
}

/* A role that excludes every delete and update can call no method of such a name, unless Azure itself has no such action
 * for it. A new route has to be added to the table of actions or to the list here. */
TEST(roles, exclusions_hold_for_every_route)
{
    static const char *const all[] = {"*"};
    static const char *const excluded[] = {"*/delete", "*/update/action"};
    static const char others[] =
        V1 "Vaults/Update " V1 "Principals/Update " V1 "AccessPolicies/Delete " V1
           "Vaults/UpdateWithFirewall " V1 "Contacts/Delete " V1 "Backups/DeleteRevocation " V1
           "Principals/RemoveCredential " V1 "Webhooks/Delete " V1 "Vaults/UpdateWithPolicies ";
    const struct kl_role everything = {
        .actions = all, .actions_n = 1, .data_actions = all, .data_actions_n = 1};
    struct kl_role role = everything;
    size_t n, refused = 0;
    const struct kl_route *routes = kl_routes(&n);

    role.not_actions = role.not_data_actions = excluded;
    role.not_actions_n = role.not_data_actions_n = 2;
    for (size_t i = 0; i < n; i++) {
        const char *name = strrchr(routes[i].method->path, '/') + 1;
        char word[80];

        if (routes[i].permission == KL_PERMISSION_NONE ||
            routes[i].permission == KL_PERMISSION_NODE) {
            continue;
        }
        CHECK(role_allows(&everything, &routes[i]));
        (void)snprintf(word, sizeof word, "%s ", routes[i].method->path);
        if ((strncmp(name, "Delete", 6) == 0 || strncmp(name, "Remove", 6) == 0 ||
             strncmp(name, "Update", 6) == 0 || strcmp(name, "Unassign") == 0) &&
            strstr(others, word) == NULL) {
            if (role_allows(&role, &routes[i])) {
                fail_msg("%s is allowed", routes[i].method->path);
            }
            refused++;
        }
    }
    CHECK(refused >= 15);
}

/* Each row of the action table belongs to a route, and a role with only that action gets no more
 * permissions than the row allows. */
TEST(roles, method_actions_match_routes)
{
    size_t n;
    const struct kl_method_action *rows = kl_method_actions(&n);

    for (size_t i = 0; i < n; i++) {
        const struct kl_route *route = kl_route_of(rows[i].method);
        const struct kl_role role = {.actions = &rows[i].action,
                                     .actions_n = 1,
                                     .data_actions = &rows[i].action,
                                     .data_actions_n = 1};

        CHECK(route != NULL);
        CHECK_EQ(route->permission, rows[i].permission);
        CHECK_EQ(role_allows(&role, route), rows[i].rule != KL_ACTION_EXCLUDES);
    }
}

/* A role stored below level 12 gains no permission from the upgrade, and loses a call only if it
 * excludes that call's action. */
TEST(roles, coarse_roles_gain_nothing)
{
    static const char *const all[] = {"*"};
    size_t n;
    const struct kl_method_action *rows = kl_method_actions(&n);

    for (size_t i = 0; i < n; i++) {
        const struct kl_route *route = kl_route_of(rows[i].method);
        bool data;
        const char *const write = kl_permission_action(rows[i].permission, &data);
        struct kl_role role = {.actions_n = 1, .data_actions_n = 1, .coarse = true};

        role.actions = role.data_actions = &write;
        CHECK(role_allows(&role, route));
        role.actions = role.data_actions = &rows[i].action;
        CHECK_EQ(role_allows(&role, route), strcmp(write, rows[i].action) == 0);
        role.actions = role.data_actions = all;
        role.not_actions_n = role.not_data_actions_n = 1;
        role.not_actions = role.not_data_actions = &write;
        CHECK(!role_allows(&role, route));
        role.not_actions = role.not_data_actions = &rows[i].action;
        CHECK(!role_allows(&role, route));
    }
}

TEST(roles, limits_that_would_not_hold_are_refused)
{
    struct fix *f = people_new();
    char id[40];

    check_refused(f, (struct spec){.action = "*", .condition = "true"}, KL_INVALID_ARGUMENT,
                  "role.condition");
    check_refused(f, (struct spec){.action = "*", .scope = "/subscriptions/*"}, KL_INVALID_ARGUMENT,
                  "role.assignable_scopes");
    check_refused(f, (struct spec){.action = "*", .not_action = "*/delete "}, KL_INVALID_ARGUMENT,
                  "role.not_actions");
    check_refused(f, (struct spec){.data = SECRETS "*", .not_action = SECRETS "getSecret/action"},
                  KL_INVALID_ARGUMENT, "role.not_actions");
    check_refused(f, (struct spec){.data = SECRETS "*", .not_data = SECRETS "get"},
                  KL_INVALID_ARGUMENT, "role.not_data_actions");
    define(f,
           (struct spec){.action = "*",
                         .data = SECRETS "*",
                         .not_action = "Microsoft.KeyVault/vaults/keys/read",
                         .not_data = "Microsoft.KeyVault/vaults/keys/release/action"},
           "/", id);
    fix_free(f);
}

/* A mistaken exclusion is refused, and in a stored role it takes away exactly what it means. */
TEST(roles, mistaken_exclusions)
{
#define LOSES(name) KL_PERMISSION_BIT(KL_PERMISSION_##name)
    static const char *const all[] = {"*"};
    static const struct {
        const char *entry;
        bool data;
        uint64_t lost;
    } cases[] = {
        {"secrets/purge", true, LOSES(SECRET_PURGE)},
        {"secrets/purge", false, LOSES(SECRET_PURGE)},
        {"secrets/get", true, LOSES(SECRET_GET)},
        {"*/purge", true,
         LOSES(SECRET_PURGE) | LOSES(KEY_PURGE) | LOSES(CERTIFICATE_PURGE) | LOSES(VAULT_PURGE)},
        {"Microsoft.KeyVaults/vaults/secrets/purge/action", true, LOSES(SECRET_PURGE)},
        {"Microsoft.KeyValt/vaults/delete", false, LOSES(VAULT_DELETE)},
        {"KeyVault/vaults/secrets/purge/action", true, LOSES(SECRET_PURGE)},
        {" " SECRETS "purge/action", true, LOSES(SECRET_PURGE)},
        {SECRETS "getSecret/action", false, LOSES(SECRET_GET)},
        {"Microsoft.KeyVault/vaults/delete", true, LOSES(VAULT_DELETE)},
        {"Microsoft.KeyVault/vaults/purge/action", false, LOSES(VAULT_PURGE)},
        {"Microsoft.Authorization/roleAssignment/write", false, LOSES(ROLE_ASSIGN)},
        {"roles/assign", false, LOSES(ROLE_ASSIGN)},
        {"*/secret/purge/action", true, LOSES(SECRET_PURGE)},
        {"*/certificatecontact/*", true, LOSES(CONTACTS)},
        {"Microsoft.KeyVault/vaults/accessPolicy/write", false, LOSES(VAULT_SET_POLICY)},
        {"Microsoft.Authorization/roleAssignment/*", false, LOSES(ROLE_ASSIGN) | LOSES(ROLE_READ)},
        {"Microsoft.Vault/vaults/secrets/purge/action", true, LOSES(SECRET_PURGE)},
        {"Microsoft.KeyVault.vaults/secrets/purge/action", true, LOSES(SECRET_PURGE)},
        {"*/secrets/read", true, LOSES(SECRET_GET)},
        {"*/secrets/write", true, LOSES(SECRET_SET)},
        {"*/keys/write", true, LOSES(KEY_CREATE) | LOSES(KEY_IMPORT)},
        {"Microsoft.KeyVault/vaults/deletedVaults/purge/action", false, LOSES(VAULT_PURGE)},
        {"Kluis.Cluster/nodes/admin/action", false, 0},
        {"*/prge", true, 0},
        {"nonsense", false, 0},
    };
#undef LOSES
    const struct kl_role everything = {
        .actions = all, .actions_n = 1, .data_actions = all, .data_actions_n = 1};
    struct fix *f = people_new();

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const bool data = cases[i].data;
        struct kl_role role = everything;
        struct spec s = {.action = "*", .data = "*"};

        *(data ? &s.not_data : &s.not_action) = cases[i].entry;
        check_refused(f, s, KL_INVALID_ARGUMENT,
                      data ? "role.not_data_actions" : "role.not_actions");
        role.not_actions = role.not_data_actions = &cases[i].entry;
        *(data ? &role.not_data_actions_n : &role.not_actions_n) = 1;
        CHECK_EQ(kl_role_permissions(&everything) ^ kl_role_permissions(&role), cases[i].lost);
    }
    check_refused(f, (struct spec){.action = "*", .data = SECRETS "*", .not_action = SECRETS "*"},
                  KL_INVALID_ARGUMENT, "role.not_actions");
    check_refused(f, (struct spec){.data = SECRETS "*", .not_action = "*/purge/action"},
                  KL_INVALID_ARGUMENT, "role.not_actions");
    fix_free(f);
}

/* In a stored role, a pattern in notActions that has no other effect excludes data actions. */
TEST(roles, misplaced_patterns_of_stored_roles)
{
    static const struct {
        const char *action, *not_action;
        enum kl_permission lost;
    } cases[] = {
        {"*/read", "*/purge/action", KL_PERMISSION_SECRET_PURGE},
        {"*", SECRETS "purge/*", KL_PERMISSION_SECRET_PURGE},
        {"*/read", "*/delete", KL_PERMISSION_SECRET_DELETE},
        {"*/read", "*/purge", KL_PERMISSION_SECRET_PURGE},
        {"*", "*/delete", KL_PERMISSION_NONE},
        {"Microsoft.Compute/*", "Microsoft.KeyVault/*", KL_PERMISSION_NONE},
    };
    static const char *const secrets[] = {SECRETS "*"};
    struct kl_role role = {.data_actions = secrets, .data_actions_n = 1};
    const uint64_t all = kl_role_permissions(&role);

    role.actions_n = role.not_actions_n = 1;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        role.actions = &cases[i].action;
        role.not_actions = &cases[i].not_action;
        CHECK_EQ(all & ~kl_role_permissions(&role),
                 cases[i].lost == KL_PERMISSION_NONE ? 0 : KL_PERMISSION_BIT(cases[i].lost));
    }
}

/* Azure's role documents exclude actions that kluis lacks. Those take nothing away. */
TEST(roles, exclusions_of_other_actions_stay)
{
    static const char *const all[] = {"*"};
    static const char *const management[] = {"Microsoft.Compute/galleries/share/action",
                                             "Microsoft.RecoveryServices/vaults/delete",
                                             "Microsoft.Automation/*",
                                             "Microsoft.ResourceHealth/*",
                                             "Microsoft.Authorization/elevateAccess/Action",
                                             "Microsoft.Authorization/denyAssignments/write",
                                             "Microsoft.Authorization/locks/*",
                                             "Microsoft.Resources/deploymentStacks/delete",
                                             "Microsoft.Resources/deployments/*",
                                             "Microsoft.KeyVault/managedHsms/*",
                                             "Microsoft.KeyVault/vaults/secrets/write",
                                             "*/listKeys/action"};
    static const char *const data[] = {
        "Microsoft.Storage/storageAccounts/blobServices/containers/blobs/delete",
        "Microsoft.ContainerService/managedClusters/secrets/*",
        "Microsoft.AppConfiguration/configurationStores/keyValues/write",
        "Microsoft.KeyVault/vaults/storageaccounts/*", "*/blobs/delete"};
    struct kl_role role = {
        .actions = all, .actions_n = 1, .data_actions = all, .data_actions_n = 1};
    const uint64_t everything = kl_role_permissions(&role);

    role.not_actions = management;
    role.not_actions_n = sizeof management / sizeof management[0];
    role.not_data_actions = data;
    role.not_data_actions_n = sizeof data / sizeof data[0];
    CHECK_EQ(kl_role_permissions(&role), everything);
    for (size_t i = 0; i < role.not_actions_n; i++) {
        CHECK(!kl_exclusion_is_void(management[i], false));
        CHECK(!kl_role_misplaces_exclusion(&role, management[i]));
    }
    for (size_t i = 0; i < role.not_data_actions_n; i++) {
        CHECK(!kl_exclusion_is_void(data[i], true));
    }
}

TEST(roles, assignable_scopes)
{
    struct fix *f = people_new();
    const struct person p = people_service(f, "app");
    char id[40];
    struct spec s = {.action = "*/read", .scope = GROUP_SCOPE};

    make_role_based(f);
    define(f, s, GROUP_SCOPE, id);
    CHECK_EQ(assign(f, NULL, &p, "custom", "/"), KL_INVALID_ARGUMENT);
    CHECK_EQ(assign(f, NULL, &p, id, SUB_SCOPE), KL_INVALID_ARGUMENT);
    CHECK_EQ(assign(f, NULL, &p, id, GROUP_SCOPE "2"), KL_INVALID_ARGUMENT);
    CHECK_OK(assign(f, NULL, &p, id, VAULT_SCOPE));
    s.id = id;
    s.scope = NULL; /* The scopes are optional. */
    define(f, s, GROUP_SCOPE, id);
    s.scope = GROUP_SCOPE "2";
    check_refused(f, s, KL_INVALID_ARGUMENT, "role.assignable_scopes");
    s.scope = GROUP_SCOPE "/";
    define(f, s, GROUP_SCOPE "/", id);
    CHECK_OK(assign(f, NULL, &p, id, GROUP_SCOPE));
    CHECK_EQ(assign(f, NULL, &p, id, SUB_SCOPE), KL_INVALID_ARGUMENT);
    s.scope = "/";
    define(f, s, "/", id);
    CHECK_OK(assign(f, NULL, &p, id, "/"));
    fix_free(f);
}

/* An assignment outside the role's assignable scopes, created while they were being narrowed,
 * grants nothing. */
TEST(roles, no_grant_outside_the_scopes)
{
    static const char *const all[] = {"*"};
    static const char *const scopes[] = {GROUP_SCOPE};
    const struct kl_role role = {.actions = all, .actions_n = 1, .scopes = scopes, .scopes_n = 1};
    struct kl_grant grant;
    const char *limit;

    CHECK_OK(kl_realm_parse(SUB_SCOPE, &grant.at, &limit));
    kl_role_grant(&role, &grant);
    CHECK_EQ(kl_grant_reach(&grant), 0);
    CHECK_OK(kl_realm_parse(VAULT_SCOPE, &grant.at, &limit));
    kl_role_grant(&role, &grant);
    CHECK(kl_grant_reach(&grant) != 0);
}

/* Key Vault Data Access Administrator can assign and remove the eight roles in Azure's condition
 * within its scope, and no other role. */
TEST(roles, data_access_administrator)
{
    static const char eight[] =
        "|Key Vault Administrator|Key Vault Certificates Officer|Key Vault Crypto Officer|Key "
        "Vault Crypto Service Encryption User|Key Vault Crypto User|Key Vault Reader|Key Vault "
        "Secrets Officer|Key Vault Secrets User|";
    struct fix *f = people_new();
    const struct person admin = people_service(f, "admin");
    const struct person app = people_service(f, "app");
    Kluis__V1__VaultUpdateRequest update = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    size_t n, allowed = 0;
    const struct kl_role *roles = kl_roles_built_in(&n);
    char id[40];

    make_role_based(f);
    people_assign(f, &admin, "8b54135c-b56d-4d72-a534-26097cfdc8d8", GROUP_SCOPE, id);
    for (size_t i = 0; i < n; i++) {
        char word[80];
        enum kl_status want;

        (void)snprintf(word, sizeof word, "|%s|", roles[i].name);
        want = strstr(eight, word) != NULL ? KL_OK : KL_FORBIDDEN;
        allowed += want == KL_OK;
        CHECK_EQ(assign(f, &admin, &app, roles[i].name, VAULT_SCOPE), want);
        CHECK_EQ(assign(f, &admin, &app, roles[i].id, SUB_SCOPE), KL_FORBIDDEN);
        people_assign(f, &app, roles[i].id, GROUP_SCOPE, id);
        CHECK_EQ(unassign(f, &admin, id, GROUP_SCOPE), want);
        CHECK_EQ(unassign(f, &admin, id, GROUP_SCOPE), want == KL_OK ? KL_NOT_FOUND : want);
    }
    CHECK_EQ(allowed, 8);
    define(f, (struct spec){.action = "*"}, "/", id);
    CHECK_EQ(assign(f, &admin, &admin, "custom", VAULT_SCOPE), KL_FORBIDDEN);
    people_assign(f, &app, "custom", VAULT_SCOPE, id);
    CHECK_EQ(unassign(f, &admin, id, VAULT_SCOPE), KL_FORBIDDEN);

    /* As in Azure, this role does not allow switching a vault to access policies. */
    people_assign(f, &admin, "Key Vault Contributor", GROUP_SCOPE, id);
    update.name = TEXT("roles");
    update.set_role_based = true;
    CHECK_EQ(people_status(f, &admin, V1 "Vaults/Update", &update.base), KL_FORBIDDEN);
    fix_free(f);
}

/* Stores a role as an earlier release did, without today's checks. */
static void store_old_role(struct fix *f, struct spec s)
{
    Kluis__Item__RoleDefinition role = KLUIS__ITEM__ROLE_DEFINITION__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    char *texts[] = {TEXT(s.action), TEXT(s.not_action), TEXT(s.data), TEXT(s.not_data)};
    struct kl_changes *changes = NULL;

    role.id = TEXT(s.id);
    role.name = TEXT(s.name);
    role.actions = &texts[0];
    role.n_actions = s.action != NULL;
    role.not_actions = &texts[1];
    role.n_not_actions = s.not_action != NULL;
    role.data_actions = &texts[2];
    role.n_data_actions = s.data != NULL;
    role.not_data_actions = &texts[3];
    role.n_not_data_actions = s.not_data != NULL;
    CHECK_OK(kl_changes_new(&kl_real_entropy, &changes));
    kl_changes_put(changes, KL_ITEM_ROLE, s.id, NULL, &role.base);
    CHECK_OK(kl_changes_command(changes, &command));
    CHECK_OK(fake_store_apply(f->stores[0], &command));
    kl_changes_free(changes);
}

/* A stored role's exclusions hold, and its name is not confused with that of the new built-in role. */
TEST(roles, stored_by_an_earlier_release)
{
    static const char old[] = "11111111-2222-3333-4444-555555555555";
    struct fix *f = fix_new_at(1, KL_LEVEL_11);
    struct person p;
    char id[40];

    store_old_role(
        f, (struct spec){.id = old, .name = DATA_ACCESS, .action = "*", .not_action = "*/delete"});
    old_upgrade(f);
    p = people_service(f, "app");
    CHECK_EQ(assign(f, NULL, &p, DATA_ACCESS, "/"), KL_INVALID_ARGUMENT);
    people_assign(f, &p, old, "/", id);
    CHECK_OK(assign(f, &p, &p, "8b54135c-b56d-4d72-a534-26097cfdc8d8", SUB_SCOPE));
    CHECK_EQ(unassign(f, &p, id, "/"), KL_FORBIDDEN);
    define(f, (struct spec){.id = old, .name = DATA_ACCESS, .action = "*/read"}, "/", id);
    check_refused(f, (struct spec){.name = DATA_ACCESS, .action = "*"}, KL_ALREADY_EXISTS,
                  "role.name");
    fix_free(f);
}

/* Raising the feature level changes no stored role. An update switches the role to exact action
 * matching. */
TEST(roles, exact_once_stored_again)
{
    struct fix *f = fix_new_at(1, KL_LEVEL_11);
    const struct spec sets = {.id = "11111111-2222-3333-4444-000000000001",
                              .name = "sets",
                              .data = SECRETS "setSecret/action"};
    const struct spec others = {.id = "11111111-2222-3333-4444-000000000002",
                                .name = "others",
                                .data = SECRETS "*",
                                .not_data = SECRETS "setSecret/action"};
    struct person setter, other;
    char id[40];

    store_old_role(f, sets);
    store_old_role(f, others);
    old_upgrade(f);
    make_role_based(f);
    setter = people_service(f, "setter");
    other = people_service(f, "other");
    people_assign(f, &setter, sets.id, "/", id);
    people_assign(f, &other, others.id, "/", id);
    check_writes(f, &setter, "roles", KL_OK, KL_OK);
    check_writes(f, &other, "roles", KL_FORBIDDEN, KL_FORBIDDEN);
    define(f, sets, "/", id);
    define(f, others, "/", id);
    check_writes(f, &setter, "roles", KL_OK, KL_FORBIDDEN);
    check_writes(f, &other, "roles", KL_FORBIDDEN, KL_OK);
    fix_free(f);
}

/* Runs the changes that search for assignments, and returns the number of records they scanned. */
static uint64_t scanned_by_changes(struct fix *f, const struct person *owner, const char *name)
{
    static const char id[] = "11111111-2222-3333-4444-55555555AAAA";
    Kluis__V1__RoleAssignRequest give = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    Kluis__V1__RoleDeleteDefinitionRequest drop = KLUIS__V1__ROLE_DELETE_DEFINITION_REQUEST__INIT;
    Kluis__V1__VaultDeleteRequest delete = KLUIS__V1__VAULT_DELETE_REQUEST__INIT;
    Kluis__V1__VaultPurgeRequest purge = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    const struct person p = people_service(f, name);
    char role[40];

    make_role_based(f);
    fake_store_watch(f->stores[0], NULL, NULL);
    define(f, (struct spec){.action = "*/read", .scope = SUB_SCOPE}, SUB_SCOPE, role);
    give.id = TEXT(id);
    give.principal_id = TEXT(p.id);
    give.role = drop.id = role;
    give.scope = TEXT(VAULT_SCOPE);
    CHECK_OK(people_status(f, owner, V1 "Roles/Assign", &give.base));
    CHECK_OK(unassign(f, owner, id, VAULT_SCOPE));
    CHECK_OK(people_status(f, owner, V1 "Roles/Assign", &give.base));
    give.principal_id = TEXT(owner->id);
    CHECK_EQ(people_status(f, owner, V1 "Roles/Assign", &give.base), KL_ALREADY_EXISTS);
    CHECK_EQ(call_status(f, V1 "Roles/DeleteDefinition", &drop.base), KL_NOT_ALLOWED);
    delete.name = purge.name = TEXT("roles");
    CHECK_OK(call_status(f, V1 "Vaults/Delete", &delete.base));
    CHECK_OK(call_status(f, V1 "Vaults/Purge", &purge.base));
    CHECK_OK(call_status(f, V1 "Roles/DeleteDefinition", &drop.base));
    return fake_store_seen();
}

/* Assigning, unassigning, changing a role and purging a vault do not scan unrelated assignments. */
TEST(roles, changes_do_not_scan_other_assignments)
{
    enum { OTHERS = 300 };
    struct fix *f = people_new();
    const struct person owner = people_first(f);
    const struct person other = people_service(f, "other");
    const uint64_t few = scanned_by_changes(f, &owner, "first");
    char scope[200];

    for (unsigned i = 0; i < OTHERS; i++) {
        (void)snprintf(scope, sizeof scope, VAULT_SCOPE "%u", i);
        CHECK_OK(assign(f, NULL, &other, "Reader", scope));
    }
    /* A scan of one principal's assignments also reads the first one of the next principal. */
    CHECK(scanned_by_changes(f, &owner, "second") < few + OTHERS / 4);
    fix_free(f);
}

/* Lists the assignments with the id, one on each page, and returns their number. */
static size_t count_with_id(struct fix *f, const char *id, const char *scope)
{
    Kluis__V1__RoleListAssignmentsRequest req = KLUIS__V1__ROLE_LIST_ASSIGNMENTS_REQUEST__INIT;
    char page[KL_PAGE_TOKEN_MAX + 1] = "";
    size_t n = 0;

    req.id = TEXT(id);
    req.scope = TEXT(scope);
    req.page_size = 1;
    req.page_token = page;
    do {
        struct answer a = call(f, V1 "Roles/ListAssignments", &req.base);
        const Kluis__V1__RoleListAssignmentsResponse *r = (const void *)a.response;

        CHECK_OK(a.st);
        n += r->n_assignments;
        (void)snprintf(page, sizeof page, "%s", r->next_page_token);
        answer_free(&a);
    } while (page[0] != '\0');
    return n;
}

/* Copies an assignment to another principal, as two concurrent calls with one id would. */
static void copy_assignment(struct fix *f, const struct person *from, const struct person *to,
                            const char *id)
{
    struct kl_kv_view kv = {fake_store_kv(f->stores[0]), NULL};
    const struct kl_view view = kl_kv_view(&kv);
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&change};
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    char name[KL_OBJECT_NAME_MAX + 1];

    (void)snprintf(name, sizeof name, "%s/%s", from->id, id);
    CHECK_OK(kl_core_item(&view, NULL, kl_metadata_id(), KL_ITEM_ASSIGNMENT, name, &change.item));
    memcpy(change.item->name, to->id, KL_UUID_LEN);
    change.item->created_ms = change.item->updated_ms = 0;
    change.any = true;
    op.n_changes = 1;
    op.changes = changes;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command.items_change = &op;
    CHECK_OK(fake_store_apply(f->stores[0], &command));
    kl_pb_wipe_free(&change.item->base, &kl_pb_allocator);
}

TEST(roles, assignments_are_listed_by_id_without_a_scan)
{
    struct fix *f = people_new();
    const struct person one = people_service(f, "one");
    const struct person two = people_service(f, "two");
    char other[40];
    char id[40];

    people_assign(f, &one, "Reader", VAULT_SCOPE, id);
    people_assign(f, &one, "Reader", GROUP_SCOPE, other);
    fake_store_watch(f->stores[0], NULL, NULL);
    CHECK_EQ(count_with_id(f, id, "/"), 1);
    for (char *c = id; *c != '\0'; c++) {
        *c = (char)toupper((unsigned char)*c);
    }
    CHECK_EQ(count_with_id(f, id, GROUP_SCOPE), 1);
    CHECK_EQ(count_with_id(f, other, VAULT_SCOPE), 0);
    CHECK_EQ(count_with_id(f, SUBSCRIPTION, "/"), 0);
    CHECK_EQ(count_with_id(f, "not an id", "/"), 0);
    CHECK_EQ(fake_store_seen(), 0);
    copy_assignment(f, &one, &two, other);
    CHECK_EQ(count_with_id(f, other, "/"), 2);
    fix_free(f);
}

static size_t count_groups(struct fix *f, const char *subscription, const char *name)
{
    Kluis__V1__SubscriptionListGroupsRequest req =
        KLUIS__V1__SUBSCRIPTION_LIST_GROUPS_REQUEST__INIT;
    struct answer a;
    size_t n;

    req.subscription = TEXT(subscription);
    req.resource_group = TEXT(name);
    a = call(f, V1 "Subscriptions/ListGroups", &req.base);
    CHECK_OK(a.st);
    n = ((const Kluis__V1__SubscriptionListGroupsResponse *)a.response)->n_groups;
    answer_free(&a);
    return n;
}

TEST(roles, resource_groups_are_listed_by_name_without_a_scan)
{
    static const char *const names[] = {"Team", "team-2", "Team_(old).1"};
    Kluis__V1__SubscriptionSetGroupRequest req = KLUIS__V1__SUBSCRIPTION_SET_GROUP_REQUEST__INIT;
    Kluis__V1__ResourceGroup group = KLUIS__V1__RESOURCE_GROUP__INIT;
    struct fix *f = people_new();

    req.group = &group;
    group.subscription = TEXT(SUBSCRIPTION);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        group.name = TEXT(names[i]);
        CHECK_OK(call_status(f, V1 "Subscriptions/SetGroup", &req.base));
    }
    CHECK_EQ(count_groups(f, SUBSCRIPTION, ""), 3);
    fake_store_watch(f->stores[0], NULL, NULL);
    CHECK_EQ(count_groups(f, SUBSCRIPTION, "tEAM"), 1);
    CHECK_EQ(count_groups(f, SUBSCRIPTION, "team_(OLD).1"), 1);
    CHECK_EQ(count_groups(f, SUBSCRIPTION, "tea"), 0);
    CHECK_EQ(count_groups(f, SUBSCRIPTION, "not/a name"), 0);
    CHECK_EQ(count_groups(f, "bbbbbbbb-bbbb-cccc-dddd-eeeeeeeeeeee", "team"), 0);
    CHECK_EQ(count_groups(f, "00000000-0000-0000-0000-000000000000", ""), 0);
    CHECK_EQ(fake_store_seen(), 2); /* Only the two matches were read. */
    fix_free(f);
}

/* The backup action allows the methods of cluster backups and the archive, and no others. */
TEST(roles, cluster_backup_allows_nothing_else)
{
    const struct kl_role role = {.actions = (const char *[]){BACKUP}, .actions_n = 1};
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        const struct kl_method *m = routes[i].method;
        const bool wanted = strstr(m->path, V1 "Cluster/Backup") != NULL ||
                            m == KL_RPC(Cluster, ArchiveBegin) ||
                            m == KL_RPC(Cluster, ArchiveRead) || m == KL_RPC(Recovery, Export);

        if (role_allows(&role, &routes[i]) != wanted) {
            fail_msg("%s is %s", m->path, wanted ? "refused" : "allowed");
        }
    }
}

/* A role that does not name the backup action allows a backup only if earlier releases did. */
TEST(roles, cluster_backup_changes_no_wildcard)
{
    static const struct {
        const char *action, *not_action;
        bool allowed;
    } cases[] = {
        {"Kluis.Cluster/nodes/write", NULL, true},
        {"*/write", NULL, true},
        {"*", "*/action", true},
        {"*", "*/backup/action", true},
        {"*", "*/write", false},
        {"Kluis.Cluster/*", "Kluis.Cluster/nodes/write", false},
        {"*/action", NULL, false},
        {"*/backup/action", NULL, false},
        {"*/read", NULL, false},
        {"kluis.cluster/NODES/backup/action", "*/write", true},
        {BACKUP, "Kluis.Cluster/*", false},
        {"*", BACKUP, false},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const struct kl_role role = {.actions = &cases[i].action,
                                     .actions_n = 1,
                                     .not_actions = &cases[i].not_action,
                                     .not_actions_n = cases[i].not_action != NULL};

        CHECK_EQ(role_allows(&role, kl_route_of(KL_RPC(Cluster, BackupBegin))), cases[i].allowed);
    }
}
