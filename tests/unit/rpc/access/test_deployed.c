/*
 * Tests which principals may make the writes of a deployment, what those writes return, and what
 * the audit log records.
 */
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/fixtures/people.h"

#define V1          "/kluis.v1."
#define GROUP       "/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee/resourceGroups/default"
#define VAULTS      GROUP "/providers/Microsoft.KeyVault/vaults/"
#define DATA_ACCESS "Key Vault Data Access Administrator"

static void use_roles(struct fix *f, const char *vault)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;

    req.name = TEXT(vault);
    req.set_role_based = req.role_based = true;
    CHECK_OK(call_status(f, V1 "Vaults/Update", &req.base));
}

/* Returns a cluster with the vaults "policies" and "roles". */
static struct fix *cluster_new(void)
{
    struct fix *f = fix_new(1);

    make_vault(f, "policies", false);
    make_vault(f, "roles", false);
    use_roles(f, "roles");
    return f;
}

static struct person holder(struct fix *f, const char *name, const char *role, const char *scope)
{
    struct person p = people_service(f, name);
    char id[40];

    people_assign(f, &p, role, scope, id);
    return p;
}

/* Defines a role with one action, one excluded action and one data action. NULL leaves a list
 * empty. */
static void define(struct fix *f, const char *name, const char *action, const char *excluded,
                   const char *data)
{
    Kluis__V1__RoleSetDefinitionRequest req = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *texts[] = {TEXT(action), TEXT(excluded), TEXT(data)};

    role.name = TEXT(name);
    role.actions = &texts[0];
    role.n_actions = action != NULL;
    role.not_actions = &texts[1];
    role.n_not_actions = excluded != NULL;
    role.data_actions = &texts[2];
    role.n_data_actions = data != NULL;
    req.role = &role;
    CHECK_OK(call_status(f, V1 "Roles/SetDefinition", &req.base));
}

static Kluis__V1__SecretSetRequest secret_in(const char *vault)
{
    Kluis__V1__SecretSetRequest req = KLUIS__V1__SECRET_SET_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("db");
    req.deploy = true;
    return req;
}

static Kluis__V1__KeyCreateRequest key_in(const char *vault)
{
    Kluis__V1__KeyCreateRequest req = KLUIS__V1__KEY_CREATE_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("k");
    req.key_type = TEXT("EC");
    req.deploy = true;
    return req;
}

static bool last_record_has(const struct fix *f, const char *text)
{
    FILE *file = fopen(f->audit_path, "r");
    char line[4096];
    bool has = false;

    CHECK(file != NULL);
    while (fgets(line, sizeof line, file) != NULL) {
        has = strstr(line, text) != NULL;
    }
    (void)fclose(file);
    return has;
}

/* Deploys a secret. `basis` is the permission basis that the audit record must show, or NULL if the
 * write must be forbidden. */
static void check_secret(struct fix *f, const struct person *p, const char *vault,
                         const char *basis)
{
    Kluis__V1__SecretSetRequest req = secret_in(vault);
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    char detail[64];

    CHECK_STATUS(people_status(f, p, V1 "Secrets/Set", &req.base),
                 basis == NULL ? KL_FORBIDDEN : KL_OK);
    (void)snprintf(detail, sizeof detail, "\"authorized_by\":\"%s", basis == NULL ? "" : basis);
    CHECK_EQ(last_record_has(f, detail), basis != NULL);
    if (basis == NULL || strcmp(basis, "permission") != 0) {
        req.deploy = false;
        get.vault = req.vault;
        get.name = req.name;
        CHECK_STATUS(people_status(f, p, V1 "Secrets/Set", &req.base), KL_FORBIDDEN);
        CHECK_STATUS(people_status(f, p, V1 "Secrets/Get", &get.base), KL_FORBIDDEN);
    }
}

TEST(deployed, who_may_write)
{
    static const struct {
        const char *role, *scope, *in_policies, *in_roles;
    } rows[] = {
        {"Owner", GROUP, "could_set_policy", "could_assign_role"},
        {"Owner", GROUP "2", NULL, NULL},
        {"Owner", VAULTS "policies/secrets/db", NULL, NULL},
        {"Owner", VAULTS "roles/secrets/db", NULL, "could_assign_role"},
        {"Owner", VAULTS "roles/secrets/other", NULL, NULL},
        {"Owner", VAULTS "roles/keys/db", NULL, NULL},
        {"Contributor", "/", "could_set_policy", NULL},
        {"User Access Administrator", "/", NULL, "could_assign_role"},
        {DATA_ACCESS, VAULTS "roles", NULL, "could_assign_role"},
        {"Key Vault Secrets Officer", "/", NULL, "permission"},
        {"Reader", "/", NULL, NULL},
        {"no policies", "/", NULL, "could_assign_role"},
        {"only removes", "/", NULL, NULL},
        {"no secrets", "/", NULL, NULL},
        {"no templates", "/", NULL, NULL},
        {"no keys", "/", "could_set_policy", "permission"},
    };
    struct fix *f = cluster_new();

    define(f, "no policies", "*", "Microsoft.KeyVault/vaults/accessPolicies/write", NULL);
    define(f, "only removes", "Microsoft.Authorization/*", "*/roleAssignments/write", NULL);
    define(f, "no secrets", "*", "Microsoft.KeyVault/vaults/secrets/write", NULL);
    define(f, "no templates", "*", "Microsoft.Resources/deployments/*", NULL);
    define(f, "no keys", "*", "Microsoft.KeyVault/vaults/keys/write", "*");
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        char name[16];
        struct person p;

        (void)snprintf(name, sizeof name, "p%zu", i);
        p = holder(f, name, rows[i].role, rows[i].scope);
        check_secret(f, &p, "policies", rows[i].in_policies);
        check_secret(f, &p, "roles", rows[i].in_roles);
    }
    fix_free(f);
}

TEST(deployed, an_exclusion_limits_only_deployments_with_its_role)
{
    struct fix *f = cluster_new();
    Kluis__V1__KeyCreateRequest req = key_in("roles");
    struct person p;
    char id[40];

    define(f, "no keys", "*", "*/keys/write", "*");
    p = holder(f, "p", "no keys", "/");
    CHECK_STATUS(people_status(f, &p, V1 "Keys/Create", &req.base), KL_FORBIDDEN);
    req.deploy = false;
    CHECK_OK(people_status(f, &p, V1 "Keys/Create", &req.base));
    req.deploy = true;
    people_assign(f, &p, "Owner", "/", id);
    CHECK_OK(people_status(f, &p, V1 "Keys/Create", &req.base));
    fix_free(f);
}

TEST(deployed, vault_switches_to_roles_before_apply)
{
    struct fix *f = cluster_new();
    const struct person p = holder(f, "manager", "Contributor", "/");
    const Kluis__V1__SecretSetRequest req = secret_in("policies");
    struct delayed write = delayed_start(f, p.token, V1 "Secrets/Set", &req.base);
    char value[8];

    CHECK(write.proposal != NULL);
    use_roles(f, "policies");
    CHECK_STATUS(delayed_status(&write), KL_FORBIDDEN);
    CHECK(!last_record_has(f, "authorized_by"));
    CHECK_STATUS(get_secret(f, "policies", "db", "", value, sizeof value), KL_NOT_FOUND);
    fix_free(f);
}

/* Checks that the answer has no public key, and returns the key's version. */
static void take_version(struct answer a, char version[33])
{
    const Kluis__V1__Key *key;

    CHECK_OK(a.st);
    key = ((const Kluis__V1__KeyCreateResponse *)a.response)->key;
    CHECK_EQ(key->n.len + key->e.len + key->x.len + key->y.len + key->n_tags, 0);
    CHECK_EQ(strlen(key->version), 32);
    (void)snprintf(version, 33, "%s", key->version);
    answer_free(&a);
}

TEST(deployed, key_is_made_once_and_not_handed_out)
{
    struct fix *f = cluster_new();
    const struct person owner = holder(f, "owner", "Owner", "/");
    const Kluis__V1__KeyCreateRequest req = key_in("roles");
    struct delayed late = delayed_start(f, owner.token, V1 "Keys/Create", &req.base);
    char first[33];
    char second[33];

    take_version(people_ask(f, &owner, V1 "Keys/Create", &req.base), first);
    CHECK(!last_record_has(f, "unchanged"));
    take_version(delayed_answer(&late), second);
    CHECK_STR(second, first);
    take_version(people_ask(f, &owner, V1 "Keys/Create", &req.base), second);
    CHECK_STR(second, first);
    CHECK(last_record_has(f, "\"unchanged\":\"true\""));
    fix_free(f);
}

TEST(deployed, rotation_policy_needs_its_own_permission)
{
    struct fix *f = cluster_new();
    Kluis__V1__KeyCreateRequest req = key_in("roles");
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    struct person p;
    char id[40];

    define(f, "creator", NULL, NULL, "Microsoft.KeyVault/vaults/keys/create/action");
    p = holder(f, "creator", "creator", "/");
    policy.expires_after = TEXT("P2Y");
    req.policy = &policy;
    CHECK_STATUS(people_status(f, &p, V1 "Keys/Create", &req.base), KL_FORBIDDEN);
    req.deploy = false;
    CHECK_STATUS(people_status(f, &p, V1 "Keys/Create", &req.base), KL_INVALID_ARGUMENT);
    req.deploy = true;
    people_assign(f, &p, DATA_ACCESS, GROUP, id);
    CHECK_OK(people_status(f, &p, V1 "Keys/Create", &req.base));
    CHECK(last_record_has(f, "could_assign_role"));
    fix_free(f);
}
