/*
 * Maps permissions to Azure's actions, defines the built-in roles, and makes the access decision.
 * There are two differences from Azure. Contributor cannot purge vaults; only Owner and Key Vault
 * Purge Operator can. And a star between two slashes can also match no path segment at all, so a
 * role that may read every part of a vault may read the vault itself.
 */
#include "server/auth/roles.h"

#include "common/names.h"
#include "server/auth/exclusions.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define KV    "Microsoft.KeyVault/"
#define VAULT KV "vaults/"
#define AUTH  "Microsoft.Authorization/"
#define SUBS  "Microsoft.Resources/subscriptions/"

#define SECRET_UPDATE  VAULT "secrets/update/action"
#define CLUSTER_WRITE  "Kluis.Cluster/nodes/write"
#define CLUSTER_BACKUP "Kluis.Cluster/nodes/backup/action"

#define BIT(permission) KL_PERMISSION_BIT(permission)

/* Names of roles, actions and scopes are not secret, so these comparisons need not take constant
 * time. */
static bool is(const char *a, const char *b)
{
    return strcmp(a, b) == 0; /* not secret */
}

static bool is_word(const char *a, const char *b)
{
    return strcasecmp(a, b) == 0; /* not secret */
}

/* ---- actions ---- */

static const struct {
    enum kl_permission permission;
    bool data;
    const char *action;
} actions[] = {
    {KL_PERMISSION_VAULT_CREATE, false, VAULT "write"},
    {KL_PERMISSION_VAULT_GET, false, VAULT "read"},
    {KL_PERMISSION_VAULT_LIST, false, VAULT "read"},
    {KL_PERMISSION_VAULT_UPDATE, false, VAULT "write"},
    {KL_PERMISSION_VAULT_DELETE, false, VAULT "delete"},
    {KL_PERMISSION_VAULT_LIST_DELETED, false, KV "locations/deletedVaults/read"},
    {KL_PERMISSION_VAULT_RECOVER, false, VAULT "write"},
    {KL_PERMISSION_VAULT_PURGE, false, KV "locations/deletedVaults/purge/action"},
    {KL_PERMISSION_VAULT_SET_POLICY, false, VAULT "accessPolicies/write"},
    {KL_PERMISSION_VAULT_MOVE, false, VAULT "move/action"},
    {KL_PERMISSION_SECRET_GET, true, VAULT "secrets/getSecret/action"},
    {KL_PERMISSION_SECRET_LIST, true, VAULT "secrets/readMetadata/action"},
    {KL_PERMISSION_SECRET_SET, true, VAULT "secrets/setSecret/action"},
    {KL_PERMISSION_SECRET_DELETE, true, VAULT "secrets/delete"},
    {KL_PERMISSION_SECRET_RECOVER, true, VAULT "secrets/recover/action"},
    {KL_PERMISSION_SECRET_BACKUP, true, VAULT "secrets/backup/action"},
    {KL_PERMISSION_SECRET_RESTORE, true, VAULT "secrets/restore/action"},
    {KL_PERMISSION_SECRET_PURGE, true, VAULT "secrets/purge/action"},
    {KL_PERMISSION_KEY_GET, true, VAULT "keys/read"},
    {KL_PERMISSION_KEY_LIST, true, VAULT "keys/read"},
    {KL_PERMISSION_KEY_CREATE, true, VAULT "keys/create/action"},
    {KL_PERMISSION_KEY_IMPORT, true, VAULT "keys/import/action"},
    {KL_PERMISSION_KEY_UPDATE, true, VAULT "keys/update/action"},
    {KL_PERMISSION_KEY_DELETE, true, VAULT "keys/delete"},
    {KL_PERMISSION_KEY_RECOVER, true, VAULT "keys/recover/action"},
    {KL_PERMISSION_KEY_BACKUP, true, VAULT "keys/backup/action"},
    {KL_PERMISSION_KEY_RESTORE, true, VAULT "keys/restore/action"},
    {KL_PERMISSION_KEY_PURGE, true, VAULT "keys/purge/action"},
    {KL_PERMISSION_KEY_ENCRYPT, true, VAULT "keys/encrypt/action"},
    {KL_PERMISSION_KEY_DECRYPT, true, VAULT "keys/decrypt/action"},
    {KL_PERMISSION_KEY_SIGN, true, VAULT "keys/sign/action"},
    {KL_PERMISSION_KEY_VERIFY, true, VAULT "keys/verify/action"},
    {KL_PERMISSION_KEY_WRAP, true, VAULT "keys/wrap/action"},
    {KL_PERMISSION_KEY_UNWRAP, true, VAULT "keys/unwrap/action"},
    {KL_PERMISSION_KEY_ROTATE, true, VAULT "keys/rotate/action"},
    {KL_PERMISSION_KEY_GET_POLICY, true, VAULT "keyrotationpolicies/read"},
    {KL_PERMISSION_KEY_SET_POLICY, true, VAULT "keyrotationpolicies/write"},
    {KL_PERMISSION_CERTIFICATE_GET, true, VAULT "certificates/read"},
    {KL_PERMISSION_CERTIFICATE_LIST, true, VAULT "certificates/read"},
    {KL_PERMISSION_CERTIFICATE_CREATE, true, VAULT "certificates/create/action"},
    {KL_PERMISSION_CERTIFICATE_IMPORT, true, VAULT "certificates/import/action"},
    {KL_PERMISSION_CERTIFICATE_UPDATE, true, VAULT "certificates/update/action"},
    {KL_PERMISSION_CERTIFICATE_DELETE, true, VAULT "certificates/delete"},
    {KL_PERMISSION_CERTIFICATE_RECOVER, true, VAULT "certificates/recover/action"},
    {KL_PERMISSION_CERTIFICATE_BACKUP, true, VAULT "certificates/backup/action"},
    {KL_PERMISSION_CERTIFICATE_RESTORE, true, VAULT "certificates/restore/action"},
    {KL_PERMISSION_CERTIFICATE_PURGE, true, VAULT "certificates/purge/action"},
    {KL_PERMISSION_CONTACTS, true, VAULT "certificatecontacts/write"},
    {KL_PERMISSION_ISSUER_GET, true, VAULT "certificatecas/read"},
    {KL_PERMISSION_ISSUER_LIST, true, VAULT "certificatecas/read"},
    {KL_PERMISSION_ISSUER_SET, true, VAULT "certificatecas/write"},
    {KL_PERMISSION_ISSUER_DELETE, true, VAULT "certificatecas/delete"},
    {KL_PERMISSION_ROLE_READ, false, AUTH "roleAssignments/read"},
    {KL_PERMISSION_ROLE_ASSIGN, false, AUTH "roleAssignments/write"},
    {KL_PERMISSION_ROLE_DEFINE, false, AUTH "roleDefinitions/write"},
    {KL_PERMISSION_PRINCIPAL_READ, false, AUTH "principals/read"},
    {KL_PERMISSION_PRINCIPAL_WRITE, false, AUTH "principals/write"},
    {KL_PERMISSION_SUBSCRIPTION_READ, false, SUBS "resourceGroups/read"},
    {KL_PERMISSION_SUBSCRIPTION_WRITE, false, SUBS "write"},
    {KL_PERMISSION_GROUP_WRITE, false, SUBS "resourceGroups/write"},
    {KL_PERMISSION_CLUSTER_READ, false, "Kluis.Cluster/nodes/read"},
    {KL_PERMISSION_CLUSTER_ADMIN, false, CLUSTER_WRITE},
    {KL_PERMISSION_CLUSTER_BACKUP, false, CLUSTER_BACKUP},
};

enum { ACTIONS = sizeof actions / sizeof actions[0] };

const char *kl_permission_action(enum kl_permission permission, bool *data)
{
    for (size_t i = 0; i < ACTIONS; i++) {
        if (actions[i].permission == permission) {
            *data = actions[i].data;
            return actions[i].action;
        }
    }
    *data = false;
    return "";
}

static bool same(char a, char b)
{
    return a == b || (((a ^ b) & 0xdf) == 0 && (a | 0x20) >= 'a' && (a | 0x20) <= 'z');
}

/* Matches text against a pattern, ignoring case; a star matches any characters. The skip_n bytes of
 * the pattern at `skip` are ignored. */
static bool fits(const char *pattern, const char *skip, size_t skip_n, const char *text)
{
    const char *star = NULL;
    const char *from = NULL;

    for (;;) {
        if (skip != NULL && pattern == skip) {
            pattern += skip_n;
        }
        if (*pattern == '*') {
            star = pattern++;
            from = text;
        } else if (*text != '\0' && same(*pattern, *text)) {
            pattern++;
            text++;
        } else if (*text == '\0' && *pattern == '\0') {
            return true;
        } else if (star != NULL && *from != '\0') {
            pattern = star + 1;
            text = ++from;
        } else {
            return false;
        }
    }
}

bool kl_action_matches(const char *pattern, const char *action)
{
    const char *middle = strstr(pattern, "/*/");

    return fits(pattern, NULL, 0, action) || (middle != NULL && fits(pattern, middle, 2, action));
}

static bool any_covers(const char *const *patterns, size_t n, const char *action)
{
    for (size_t i = 0; i < n; i++) {
        if (kl_action_matches(patterns[i], action)) {
            return true;
        }
    }
    return false;
}

static bool any_means(const char *const *entries, size_t n, bool data, const char *action)
{
    for (size_t i = 0; i < n; i++) {
        if (kl_void_exclusion_means(entries[i], data, action)) {
            return true;
        }
    }
    return false;
}

/* Returns true if the role lists an action of this kind that the entry matches or, without
 * `matching`, does not match. */
static bool lists_action(const struct kl_role *role, bool data, const char *entry, bool matching)
{
    struct kl_action action;

    for (size_t i = 0; kl_action_at(i, &action); i++) {
        if (action.data != data || kl_action_matches(entry, action.text) != matching) {
            continue;
        }
        if (data ? any_covers(role->data_actions, role->data_actions_n, action.text) &&
                       !any_covers(role->not_data_actions, role->not_data_actions_n, action.text)
                 : any_covers(role->actions, role->actions_n, action.text)) {
            return true;
        }
    }
    return false;
}

bool kl_role_misplaces_exclusion(const struct kl_role *role, const char *entry)
{
    return !lists_action(role, false, entry, true) && lists_action(role, true, entry, true);
}

/* Returns true if a misplaced entry of notActions, as earlier releases stored them, matches the data
 * action. An entry that matches all of the role's data actions cannot be meant for them. */
static bool any_misplaced(const struct kl_role *role, const char *action)
{
    for (size_t i = 0; i < role->not_actions_n; i++) {
        const char *entry = role->not_actions[i];

        if (kl_action_matches(entry, action) && kl_role_misplaces_exclusion(role, entry) &&
            lists_action(role, true, entry, false)) {
            return true;
        }
    }
    return false;
}

static bool excludes(const struct kl_role *role, bool data, const char *action)
{
    return (data ? any_covers(role->not_data_actions, role->not_data_actions_n, action) ||
                       any_misplaced(role, action)
                 : any_covers(role->not_actions, role->not_actions_n, action)) ||
           any_means(role->not_actions, role->not_actions_n, false, action) ||
           any_means(role->not_data_actions, role->not_data_actions_n, true, action);
}

static bool allows(const struct kl_role *role, bool data, const char *action)
{
    return (data ? any_covers(role->data_actions, role->data_actions_n, action)
                 : any_covers(role->actions, role->actions_n, action)) &&
           !excludes(role, data, action);
}

static bool names_backup(const char *const *patterns, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (is_word(patterns[i], CLUSTER_BACKUP)) {
            return true;
        }
    }
    return false;
}

/* Returns true if the role grants or excludes the action of cluster/backup by its full name. */
static bool names_cluster_backup(const struct kl_role *role)
{
    return names_backup(role->actions, role->actions_n) ||
           names_backup(role->not_actions, role->not_actions_n);
}

/* Roles that were stored below feature level 18 grant a cluster backup through CLUSTER_WRITE. That
 * action therefore decides for a role that does not name the newer one, so that no existing
 * wildcard grants or excludes more. */
static const char *deciding_action(const struct kl_role *role, size_t row)
{
    return actions[row].permission == KL_PERMISSION_CLUSTER_BACKUP && !names_cluster_backup(role)
               ? CLUSTER_WRITE
               : actions[row].action;
}

uint64_t kl_role_permissions(const struct kl_role *role)
{
    uint64_t permission_mask = 0;

    for (size_t i = 0; i < ACTIONS; i++) {
        permission_mask |= allows(role, actions[i].data, deciding_action(role, i))
                               ? BIT(actions[i].permission)
                               : 0;
    }
    /* This permission also allows switching a vault to access policies, so a role with a condition
     * must not get it. */
    return role->assigns == NULL ? permission_mask
                                 : permission_mask & ~BIT(KL_PERMISSION_ROLE_ASSIGN);
}

/* ---- methods with an action of their own ---- */

static const struct kl_method_action methods[] = {
    {KL_RPC(Secrets, Update), KL_PERMISSION_SECRET_SET, KL_ACTION_NEEDED, SECRET_UPDATE},
    {KL_RPC(Roles, Assign), KL_PERMISSION_ROLE_ASSIGN, KL_ACTION_NEEDED,
     AUTH "roleAssignments/write"},
    {KL_RPC(Roles, Unassign), KL_PERMISSION_ROLE_ASSIGN, KL_ACTION_NEEDED,
     AUTH "roleAssignments/delete"},
    {KL_RPC(Subscriptions, DeleteGroup), KL_PERMISSION_GROUP_WRITE, KL_ACTION_NEEDED,
     SUBS "resourceGroups/delete"},
    /* Azure has this action, but documents that roleDefinitions/write is enough to delete a role. */
    {KL_RPC(Roles, DeleteDefinition), KL_PERMISSION_ROLE_DEFINE, KL_ACTION_OR_PERMISSION,
     AUTH "roleDefinitions/delete"},
    /* Existing roles that have only the permission's general action can still use these list
     * methods. */
    {KL_RPC(Roles, ListDefinitions), KL_PERMISSION_ROLE_READ, KL_ACTION_OR_PERMISSION,
     AUTH "roleDefinitions/read"},
    {KL_RPC(Subscriptions, List), KL_PERMISSION_SUBSCRIPTION_READ, KL_ACTION_OR_PERMISSION,
     SUBS "read"},
    {KL_RPC(Vaults, ListDeleted), KL_PERMISSION_VAULT_LIST_DELETED, KL_ACTION_OR_PERMISSION,
     KV "deletedVaults/read"},
    /* Azure has no such actions, so a role written for Azure must not gain them. A role that excludes every delete
     * loses them. */
    {KL_RPC(Principals, Delete), KL_PERMISSION_PRINCIPAL_WRITE, KL_ACTION_EXCLUDES,
     AUTH "principals/delete"},
    {KL_RPC(PrincipalGroups, Delete), KL_PERMISSION_PRINCIPAL_WRITE, KL_ACTION_EXCLUDES,
     AUTH "principals/delete"},
    {KL_RPC(PrincipalGroups, RemoveMember), KL_PERMISSION_PRINCIPAL_WRITE, KL_ACTION_EXCLUDES,
     AUTH "principals/delete"},
    {KL_RPC(Trust, Delete), KL_PERMISSION_PRINCIPAL_WRITE, KL_ACTION_EXCLUDES,
     AUTH "principals/delete"},
    {KL_RPC(Cluster, RemoveNode), KL_PERMISSION_CLUSTER_ADMIN, KL_ACTION_EXCLUDES,
     "Kluis.Cluster/nodes/delete"},
};

enum { METHODS = sizeof methods / sizeof methods[0] };
_Static_assert(METHODS <= 32, "kl_grant.methods needs one bit for each row of methods[]");

const struct kl_method_action *kl_method_actions(size_t *n)
{
    *n = METHODS;
    return methods;
}

bool kl_action_at(size_t i, struct kl_action *out)
{
    if (i < ACTIONS) {
        *out = (struct kl_action){actions[i].action, kl_permission_name(actions[i].permission),
                                  actions[i].data};
    } else if (i < ACTIONS + METHODS) {
        const struct kl_method_action *m = &methods[i - ACTIONS];

        *out = (struct kl_action){m->action, "", kl_permission_is_data(m->permission)};
    }
    return i < ACTIONS + METHODS;
}

/* Returns the method's index in methods[], or METHODS if the permission alone decides. */
static size_t method_row(const struct kl_method *method, enum kl_permission permission)
{
    for (size_t i = 0; method != NULL && i < METHODS; i++) {
        if (methods[i].permission == permission && methods[i].method == method) {
            return i;
        }
    }
    return METHODS;
}

const char *kl_action_of(const struct kl_method *method, enum kl_permission permission)
{
    const size_t row = method_row(method, permission);
    bool data;

    return row == METHODS || methods[row].rule == KL_ACTION_EXCLUDES
               ? kl_permission_action(permission, &data)
               : methods[row].action;
}

static bool allows_method(const struct kl_role *role, const struct kl_method_action *m)
{
    bool data;
    const char *of_permission = kl_permission_action(m->permission, &data);
    const enum kl_action_rule rule = role->coarse ? KL_ACTION_EXCLUDES : m->rule;

    if (rule != KL_ACTION_EXCLUDES && allows(role, data, m->action)) {
        return true;
    }
    return rule != KL_ACTION_NEEDED && allows(role, data, of_permission) &&
           !excludes(role, data, m->action);
}

static uint32_t role_methods(const struct kl_role *role)
{
    uint32_t bits = 0;

    for (size_t i = 0; i < METHODS; i++) {
        bits |= allows_method(role, &methods[i]) ? 1u << i : 0;
    }
    return bits;
}

bool kl_role_allows_something(const struct kl_role *role)
{
    return kl_role_permissions(role) != 0 || role_methods(role) != 0;
}

/* ---- Azure's roles ---- */

static const char *const all[] = {"*"};
static const char *const all_read[] = {"*/read"};
static const char *const contributor_not[] = {AUTH "*/Delete", AUTH "*/Write",
                                              AUTH "elevateAccess/Action",
                                              KV "locations/deletedVaults/purge/action"};
static const char *const access_actions[] = {"*/read", AUTH "*", "Microsoft.Support/*"};
static const char *const role_actions[] = {
    AUTH "roleAssignments/write", AUTH "roleAssignments/delete", "*/read", "Microsoft.Support/*"};
static const char *const vault_manager[] = {AUTH "*/read",
                                            "Microsoft.Insights/alertRules/*",
                                            KV "*",
                                            SUBS "resourceGroups/read",
                                            "Microsoft.Resources/deployments/*",
                                            "Microsoft.Support/*"};
static const char *const vault_manager_not[] = {KV "locations/deletedVaults/purge/action",
                                                KV "hsmPools/*", KV "managedHsms/*"};
static const char *const purge_actions[] = {AUTH "*/read",
                                            "Microsoft.Insights/alertRules/*",
                                            "Microsoft.Resources/deployments/*",
                                            SUBS "resourceGroups/read",
                                            KV "deletedVaults/read",
                                            KV "locations/deletedVaults/read",
                                            KV "locations/deletedVaults/purge/action",
                                            KV "locations/operationResults/read"};
/* The management actions that most data roles share, mainly for reading vaults and resource
 * groups. */
static const char *const around[] = {AUTH "*/read",
                                     "Microsoft.Insights/alertRules/*",
                                     "Microsoft.Resources/deployments/*",
                                     SUBS "resourceGroups/read",
                                     "Microsoft.Support/*",
                                     KV "checkNameAvailability/read",
                                     KV "deletedVaults/read",
                                     KV "locations/*/read",
                                     VAULT "*/read",
                                     KV "operations/read"};
static const char *const every_object[] = {VAULT "*"};
static const char *const reader_data[] = {VAULT "*/read", VAULT "secrets/readMetadata/action"};
static const char *const secrets_officer[] = {VAULT "secrets/*"};
static const char *const secrets_user[] = {VAULT "secrets/getSecret/action",
                                           VAULT "secrets/readMetadata/action"};
static const char *const certificates_officer[] = {VAULT "certificatecas/*", VAULT "certificates/*",
                                                   VAULT "certificatecontacts/write"};
static const char *const certificate_user[] = {
    VAULT "certificates/read", VAULT "secrets/getSecret/action",
    VAULT "secrets/readMetadata/action", VAULT "keys/read"};
static const char *const crypto_officer[] = {VAULT "keys/*", VAULT "keyrotationpolicies/*"};
static const char *const crypto_user[] = {
    VAULT "keys/read",           VAULT "keys/update/action",  VAULT "keys/backup/action",
    VAULT "keys/encrypt/action", VAULT "keys/decrypt/action", VAULT "keys/wrap/action",
    VAULT "keys/unwrap/action",  VAULT "keys/sign/action",    VAULT "keys/verify/action"};
static const char *const service_encryption[] = {VAULT "keys/read", VAULT "keys/wrap/action",
                                                 VAULT "keys/unwrap/action"};

/* The roles that Key Vault Data Access Administrator may assign and remove. */
#define ADMINISTRATOR        "00482a5a-887f-4fb3-b363-3b7fe8e74483"
#define CERTIFICATES_OFFICER "a4417e6f-fecd-4de8-b567-7b0420556985"
#define CRYPTO_OFFICER       "14b46e9e-c2b7-41b4-b07b-48a6ebf60603"
#define SERVICE_ENCRYPTION   "e147488a-f6f5-4113-8e2d-b22465e65bf6"
#define CRYPTO_USER          "12338af0-0e69-4776-bea7-57ae8d297424"
#define VAULT_READER         "21090545-7ca7-4776-b22c-e363652d74d2"
#define SECRETS_OFFICER      "b86a8fe4-44ce-4948-aee5-eccb2c155cd7"
#define SECRETS_USER         "4633458b-17de-408a-b874-0445c86b69e6"

#define DATA_ROLES                                                                                 \
    ADMINISTRATOR ", " CERTIFICATES_OFFICER ", " CRYPTO_OFFICER ", " SERVICE_ENCRYPTION            \
                  ", " CRYPTO_USER ", " VAULT_READER ", " SECRETS_OFFICER ", " SECRETS_USER
static const char *const data_roles[] = {ADMINISTRATOR,      CERTIFICATES_OFFICER, CRYPTO_OFFICER,
                                         SERVICE_ENCRYPTION, CRYPTO_USER,          VAULT_READER,
                                         SECRETS_OFFICER,    SECRETS_USER,         NULL};
static const char data_access_condition[] =
    "((!(ActionMatches{'" AUTH "roleAssignments/write'})) OR (@Request[" AUTH
    "roleAssignments:RoleDefinitionId] ForAnyOfAnyValues:GuidEquals{" DATA_ROLES "})) AND "
    "((!(ActionMatches{'" AUTH "roleAssignments/delete'})) OR (@Resource[" AUTH
    "roleAssignments:RoleDefinitionId] ForAnyOfAnyValues:GuidEquals{" DATA_ROLES "}))";
static const char *const data_access_actions[] = {AUTH "roleAssignments/write",
                                                  AUTH "roleAssignments/delete",
                                                  AUTH "*/read",
                                                  "Microsoft.Resources/deployments/*",
                                                  SUBS "resourceGroups/read",
                                                  SUBS "read",
                                                  "Microsoft.Management/managementGroups/read",
                                                  "Microsoft.Support/*",
                                                  VAULT "*/read"};

#define LIST(field, array) .field = (array), .field##_n = sizeof(array) / sizeof(array)[0]

static const struct kl_role roles[] = {
    {"8e3af657-a8ff-443c-a75c-2fe8c4bcb635", "Owner",
     "Manages all resources, assigns roles and purges vaults. Has no access to the objects in a "
     "vault.",
     LIST(actions, all)},
    {"b24988ac-6180-42a0-ab88-20f7382dd24c", "Contributor",
     "Manages all resources. Cannot assign roles, purge vaults or access the objects in a vault.",
     LIST(actions, all), LIST(not_actions, contributor_not)},
    {"acdd72a7-3385-48ef-bd42-f606fba81ae7", "Reader",
     "Reads all resources, but not the objects in a vault.", LIST(actions, all_read)},
    {"18d7d88d-d35e-4fb5-a5c3-7773c20a72d9", "User Access Administrator",
     "Manages access to resources.", LIST(actions, access_actions)},
    {"f58310d9-a9f6-439a-9e8d-f62e7b41a168", "Role Based Access Control Administrator",
     "Assigns roles.", LIST(actions, role_actions)},
    {ADMINISTRATOR, "Key Vault Administrator",
     "Performs every operation on secrets, keys and certificates, including purge. Cannot manage "
     "vaults.",
     LIST(actions, around), LIST(data_actions, every_object)},
    {VAULT_READER, "Key Vault Reader",
     "Reads the metadata of objects, but not the values of secrets.", LIST(actions, around),
     LIST(data_actions, reader_data)},
    {"f25e0fa2-a7c8-4377-a976-54943a77a395", "Key Vault Contributor",
     "Manages vaults. Cannot purge them or access their objects.", LIST(actions, vault_manager),
     LIST(not_actions, vault_manager_not)},
    {"a68e7c17-0ab2-4c09-9a58-125dae29748c", "Key Vault Purge Operator", "Purges deleted vaults.",
     LIST(actions, purge_actions)},
    {SECRETS_OFFICER, "Key Vault Secrets Officer",
     "Performs every operation on secrets, including purge.", LIST(actions, around),
     LIST(data_actions, secrets_officer)},
    {SECRETS_USER, "Key Vault Secrets User", "Reads secrets.", LIST(data_actions, secrets_user)},
    {CERTIFICATES_OFFICER, "Key Vault Certificates Officer",
     "Performs every operation on certificates, including purge.", LIST(actions, around),
     LIST(data_actions, certificates_officer)},
    {"db79e9a7-68ee-4b58-9aeb-b90e7c24fcba", "Key Vault Certificate User",
     "Reads certificates with their secrets and keys.", LIST(data_actions, certificate_user)},
    {CRYPTO_OFFICER, "Key Vault Crypto Officer",
     "Performs every operation on keys, including purge.", LIST(actions, around),
     LIST(data_actions, crypto_officer)},
    {CRYPTO_USER, "Key Vault Crypto User", "Performs cryptographic operations with keys.",
     LIST(data_actions, crypto_user)},
    {SERVICE_ENCRYPTION, "Key Vault Crypto Service Encryption User", "Wraps and unwraps with keys.",
     LIST(data_actions, service_encryption)},
    {"8b54135c-b56d-4d72-a534-26097cfdc8d8", "Key Vault Data Access Administrator",
     "Assigns and removes eight Key Vault roles for objects, and no other role.",
     LIST(actions, data_access_actions), .condition = data_access_condition, .assigns = data_roles},
};

const struct kl_role *kl_roles_built_in(size_t *n)
{
    *n = sizeof roles / sizeof roles[0];
    return roles;
}

const struct kl_role *kl_role_built_in(const char *id_or_name)
{
    for (size_t i = 0; i < sizeof roles / sizeof roles[0]; i++) {
        if (is_word(roles[i].id, id_or_name) || is_word(roles[i].name, id_or_name)) {
            return &roles[i];
        }
    }
    return NULL;
}

/* ---- access policies ---- */

bool kl_permission_is_purge(enum kl_permission permission)
{
    return permission == KL_PERMISSION_VAULT_PURGE || permission == KL_PERMISSION_SECRET_PURGE ||
           permission == KL_PERMISSION_KEY_PURGE || permission == KL_PERMISSION_CERTIFICATE_PURGE;
}

bool kl_permission_is_data(enum kl_permission permission)
{
    bool data;

    (void)kl_permission_action(permission, &data);
    return data;
}

uint64_t kl_policy_word_permissions(const char *kind, const char *word)
{
    const bool all_but_purge = is_word(word, "all");
    const bool issuers = is_word(word, "manageissuers");
    const size_t n = strlen(kind);
    uint64_t permission_mask = 0;

    if (is(kind, "keys") && is_word(word, "release")) {
        return KL_PERMISSION_IDLE;
    }
    for (size_t i = 0; i < ACTIONS; i++) {
        const enum kl_permission permission = actions[i].permission;
        const char *name = kl_permission_name(permission);

        if (!actions[i].data ||
            !kl_bytes_eq(kl_bytes_of(name, strnlen(name, n)), kl_bytes_str(kind)) ||
            name[n] != '/') {
            continue;
        }
        if (is_word(name + n + 1, word) || (all_but_purge && !kl_permission_is_purge(permission)) ||
            (issuers && is(kind, "certificates") && strstr(name, "issuers") != NULL)) {
            permission_mask |= BIT(permission);
        }
    }
    return permission_mask;
}

/* ---- scopes ---- */

static const char scope_limit[] =
    "the scope must be \"/\" or \"/subscriptions/ID\", optionally followed in order by "
    "\"/resourceGroups/NAME\", \"/providers/Microsoft.KeyVault/vaults/NAME\" and \"/secrets/NAME\" "
    "(or keys, certificates)";

/* Advances *text past `word` if it starts with it, ignoring case. */
static bool take_word(const char **text, const char *word)
{
    const size_t n = strlen(word);

    if (strncasecmp(*text, word, n) != 0) {
        return false;
    }
    *text += n;
    return true;
}

/* Copies the name up to the next slash to `out` in lower case, and advances *text past it. */
static bool take_name(const char **text, char *out, size_t size)
{
    const size_t n = strcspn(*text, "/");
    char name[KL_OBJECT_NAME_MAX + 1];

    if (n == 0 || n >= size || n >= sizeof name) {
        return false;
    }
    memcpy(name, *text, n);
    name[n] = '\0';
    kl_name_fold(name, out, size);
    *text += n;
    return true;
}

static bool take_object(const char **text, struct kl_realm *out)
{
    static const char *const kinds[] = {"secrets", "keys", "certificates"};

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        const char *at = *text;

        if (take_word(&at, "/") && take_word(&at, kinds[i]) && take_word(&at, "/")) {
            (void)snprintf(out->kind, sizeof out->kind, "%s", kinds[i]);
            *text = at;
            return take_name(text, out->object, sizeof out->object) &&
                   kl_object_name_check(out->object, NULL) == KL_OK;
        }
    }
    return false;
}

static bool parse(const char *text, struct kl_realm *out)
{
    if (is(text, "/")) {
        return true;
    }
    if (!take_word(&text, "/subscriptions/") ||
        !take_name(&text, out->subscription, sizeof out->subscription) ||
        kl_subscription_check(out->subscription, NULL) != KL_OK) {
        return false;
    }
    out->depth = KL_AT_SUBSCRIPTION;
    if (*text == '\0') {
        return true;
    }
    if (!take_word(&text, "/resourcegroups/") || !take_name(&text, out->group, sizeof out->group) ||
        kl_resource_group_check(out->group, NULL) != KL_OK) {
        return false;
    }
    out->depth = KL_AT_GROUP;
    if (*text == '\0') {
        return true;
    }
    if (!take_word(&text, "/providers/microsoft.keyvault/vaults/") ||
        !take_name(&text, out->vault, sizeof out->vault) ||
        kl_vault_name_check(out->vault, NULL) != KL_OK) {
        return false;
    }
    out->depth = KL_AT_VAULT;
    if (*text == '\0') {
        return true;
    }
    out->depth = KL_AT_OBJECT;
    return take_object(&text, out) && *text == '\0';
}

enum kl_status kl_realm_parse(const char *text, struct kl_realm *out, const char **limit)
{
    struct kl_realm place = {.depth = KL_AT_ROOT};

    if (!parse(text, &place)) {
        *limit = scope_limit;
        return KL_INVALID_ARGUMENT;
    }
    *out = place;
    return KL_OK;
}

bool kl_realm_within(const struct kl_realm *place, const struct kl_realm *upper)
{
    return place->depth >= upper->depth &&
           (upper->depth < KL_AT_SUBSCRIPTION || is(place->subscription, upper->subscription)) &&
           (upper->depth < KL_AT_GROUP || is(place->group, upper->group)) &&
           (upper->depth < KL_AT_VAULT || is(place->vault, upper->vault)) &&
           (upper->depth < KL_AT_OBJECT ||
            (is(place->kind, upper->kind) && is(place->object, upper->object)));
}

void kl_realm_narrow(struct kl_realm *place, enum kl_permission permission, const char *object)
{
    const char *name = kl_permission_name(permission);
    const size_t n = strcspn(name, "/");

    assert(n < sizeof place->kind);
    place->depth = KL_AT_OBJECT;
    memcpy(place->kind, name, n);
    place->kind[n] = '\0';
    kl_name_fold(object, place->object, sizeof place->object);
}

enum kl_status kl_role_scope_parse(const char *text, struct kl_realm *out, const char **limit)
{
    char trimmed[512]; /* This is longer than any valid scope. */
    const size_t n = strlen(text);

    if (n > 2 && n <= sizeof trimmed && text[n - 1] == '/') {
        memcpy(trimmed, text, n - 1);
        trimmed[n - 1] = '\0';
        text = trimmed;
    }
    return kl_realm_parse(text, out, limit);
}

bool kl_role_assignable_at(const struct kl_role *role, const struct kl_realm *place)
{
    for (size_t i = 0; i < role->scopes_n; i++) {
        struct kl_realm scope;
        const char *limit;

        if (kl_role_scope_parse(role->scopes[i], &scope, &limit) == KL_OK &&
            kl_realm_within(place, &scope)) {
            return true;
        }
    }
    return role->scopes_n == 0;
}

bool kl_role_is_scoped(const struct kl_role *role)
{
    return !kl_role_assignable_at(role, &(const struct kl_realm){.depth = KL_AT_ROOT});
}

/* ---- the decision ---- */

/* Azure has management actions for a template, and for the secrets and keys that it writes. No role
 * needs them in kluis, but a role that excludes them does not count for such a write. */
static uint64_t excluded_deployments(const struct kl_role *role)
{
    const char *const *entries = role->not_actions;
    const size_t n = role->not_actions_n;

    if (any_covers(entries, n, "Microsoft.Resources/deployments/write")) {
        return BIT(KL_PERMISSION_SECRET_SET) | BIT(KL_PERMISSION_KEY_CREATE);
    }
    return (any_covers(entries, n, VAULT "secrets/write") ? BIT(KL_PERMISSION_SECRET_SET) : 0) |
           (any_covers(entries, n, VAULT "keys/write") ? BIT(KL_PERMISSION_KEY_CREATE) : 0);
}

void kl_role_grant(const struct kl_role *role, struct kl_grant *grant)
{
    /* An assignment outside the role's assignable scopes grants nothing. The handlers refuse to
     * create one, but it can arise while another call narrows the scopes. */
    const bool valid = kl_role_assignable_at(role, &grant->at);

    grant->permission_mask = valid ? kl_role_permissions(role) : 0;
    grant->methods = valid ? role_methods(role) : 0;
    grant->not_deployed = excluded_deployments(role);
    grant->assigns = role->assigns;
}

uint64_t kl_grant_reach(const struct kl_grant *grant)
{
    uint64_t permission_mask = grant->permission_mask;

    for (size_t i = 0; i < METHODS; i++) {
        permission_mask |= (grant->methods >> i & 1) != 0 ? BIT(methods[i].permission) : 0;
    }
    return permission_mask;
}

static bool meets_condition(const struct kl_grant *grant, const char *role_id)
{
    for (size_t i = 0; grant->assigns != NULL && grant->assigns[i] != NULL; i++) {
        if (role_id != NULL && (role_id[0] == '\0' || is(role_id, grant->assigns[i]))) {
            return true;
        }
    }
    return grant->assigns == NULL;
}

enum kl_status kl_decide(const struct kl_grant *grants, size_t n, enum kl_permission permission,
                         const struct kl_resource *resource)
{
    const size_t row = method_row(resource->method, permission);

    if (kl_purge_is_barred(permission, resource)) {
        return KL_FORBIDDEN;
    }
    if (resource->at.depth >= KL_AT_VAULT && !resource->role_based &&
        kl_permission_is_data(permission)) {
        return (resource->policy & BIT(permission)) != 0 ? KL_OK : KL_FORBIDDEN;
    }
    for (const struct kl_grant *g = grants; n != 0; g++, n--) {
        const bool has = row == METHODS ? (g->permission_mask & BIT(permission)) != 0
                                        : (g->methods >> row & 1) != 0;

        if (has && (g->not_deployed & resource->deployed) == 0 &&
            kl_realm_within(&resource->at, &g->at) &&
            (permission != KL_PERMISSION_ROLE_ASSIGN || meets_condition(g, resource->role_id))) {
            return KL_OK;
        }
    }
    return KL_FORBIDDEN;
}

bool kl_could_grant(const struct kl_grant *grants, size_t n, enum kl_permission permission,
                    const struct kl_resource *object)
{
    struct kl_resource call = {
        .at = object->at, .role_based = object->role_based, .deployed = object->deployed};

    if (!object->role_based) {
        call.at.depth = KL_AT_VAULT;
        call.method = KL_RPC(AccessPolicies, Set);
        return kl_decide(grants, n, KL_PERMISSION_VAULT_SET_POLICY, &call) == KL_OK;
    }
    /* Checking an assignment on the object itself is enough, because the permission to assign at
     * any wider scope includes it. */
    call.method = KL_RPC(Roles, Assign);
    for (size_t i = 0; i < sizeof roles / sizeof roles[0]; i++) {
        call.role_id = roles[i].id;
        if (kl_decide(grants, n, KL_PERMISSION_ROLE_ASSIGN, &call) == KL_OK &&
            (kl_role_permissions(&roles[i]) & BIT(permission)) != 0) {
            return true;
        }
    }
    return false;
}
