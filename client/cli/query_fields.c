/*
 * Lists the fields that each command's result can have, so that a typing error in a plain --query
 * path is reported before the command changes anything. Without this check, [].nmae would silently
 * print nothing.
 */
#include "client/cli/cluster/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <string.h>

static json_t *vault_sample(bool deleted)
{
    static const struct kluis_backup_schedule schedule = {.failure = ""};
    const struct kluis_vault vault = {
        .backup_schedule = &schedule,
        .id = "0",
        .name = "v",
        .subscription = "s",
        .resource_group = "g",
        .location = "l",
        .deleted_ms = deleted,
        .mirror = "m",
        .leader_region = "l",
        .last_backup_ms = 1000,
        .version_deletion = true,
        .restore_left_out = 1,
        .restore_expires_ms = 1000,
    };
    json_t *out = kl_cli_vault_json(&vault);
    json_t *properties = json_object_get(out, "properties");

    /* In a sample, an empty object accepts any field name. */
    kl_cli_put(properties, "accessPolicies", json_object());
    kl_cli_put(properties, "networkAcls", json_object());
    kl_cli_put(properties, "sku", json_object());
    return out;
}

/* Returns true if the command prints one row of progress for each Raft group. */
static bool shows_groups(const struct kl_cli *cli)
{
    static const char *const names[] = {
        "move-leader", "transfer",   "replace-node", "add-node",     "promote",
        "remove-node", "drain-node", "undrain-node", "drain-region", "undrain-region"};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(cli->command->group, "cluster") == 0 &&
            strcmp(cli->command->name, names[i]) == 0) {
            return true;
        }
    }
    return false;
}

static json_t *fields_sample(const char *const *names)
{
    json_t *out = kl_cli_must(json_object());

    for (; *names != NULL; names++) {
        kl_cli_put(out, *names, json_null());
    }
    return out;
}

static json_t *backup_sample(void)
{
    static const char *const names[] = {"file", "bytes", "versions", NULL};

    return fields_sample(names);
}

static json_t *cluster_sample(const struct kl_cli *cli)
{
    static const char *const rows[] = {"group", "role", "entriesBehind", "done", NULL};
    static const char *const upgrade[] = {"before", "level", "result", "groups", NULL};

    return shows_groups(cli)                            ? fields_sample(rows)
           : strcmp(cli->command->name, "upgrade") == 0 ? fields_sample(upgrade)
                                                        : NULL;
}

#define SEAL_FIELDS "node", "address", "state", "seal", "shares", "threshold", "afterRestart"
#define KEYRING_FIELDS                                                                             \
    "rootKey", "created", "olderRootKeys", "rotation", "backupKey", "olderBackupKeys."
#define VAULT_KEY_FIELDS "vault", "rotations", "rootKey", "rotating", "rewrapped"
#define REGION_FIELDS                                                                              \
    "name", "geography", "pair", "shards", "state", "nodes.", "vaults", "groups.", "change."
#define MOVE_FIELDS                                                                                \
    "vault", "epoch", "fromLocation", "toLocation", "fromGroup", "toGroup", "phase", "started",    \
        "ended", "records", "pausedMs", "detail"
#define PRINCIPAL_FIELDS                                                                           \
    "id", "kind", "name", "appId", "accountEnabled", "credentials.", "federated.", "created",      \
        "updated", "password", "tenant"

/* The result fields of commands that print something other than a vault or an object. A NULL
 * command matches the rest of the group. A name that ends with a dot may have any subfields. */
static const struct {
    const char *group, *command;
    const char *names[20];
} others[] = {
    {"key", "encrypt", {"algorithm", "kid", "result", "iv", "tag", "aad"}},
    {"key", "decrypt", {"algorithm", "kid", "result"}},
    {"key", "wrap", {"algorithm", "kid", "result", "iv", "tag", "aad"}},
    {"key", "unwrap", {"algorithm", "kid", "result"}},
    {"key", "sign", {"algorithm", "kid", "keyId", "signature"}},
    {"key", "verify", {"algorithm", "isValid", "keyId"}},
    {"key", "random", {"value"}},
    {"key", "hsm-usage", {"vault", "versionsUsed"}},
    {"certificate", "revoke", {"serialNumber", "reason", "revoked"}},
    {"webhook", "create", {"name", "url", "secret"}},
    {"webhook", "test", {"name", "httpStatus"}},
    {"webhook",
     "list",
     {"name", "url", "state", "created", "backlog", "backlogTruncated", "oldestEvent",
      "lastDelivery", "failures", "nextAttempt", "gaps", "error"}},
    {"secret", "import", {"name", "from", "result", "version", "error"}},
    {"secret", "copy", {"name", "from", "result", "version", "error"}},
    {"migrate",
     NULL,
     {"name", "kind", "from", "result", "versionsWritten", "versionsLeftOut", "detail"}},
    {"secret", "export", {"name", "to", "version"}},
    {"secret version", "delete", {"deleted", "scheduledPurgeDate"}},
    {"key version", "delete", {"deleted", "scheduledPurgeDate"}},
    {"certificate version", "delete", {"deleted", "scheduledPurgeDate"}},
    {"key rotation-policy",
     NULL,
     {"attributes.", "lifetimeActions.", "id", "createdOn", "expiresIn", "updatedOn"}},
    {"certificate",
     "create",
     {"id", "name", "issuerParameters.", "cancellationRequested", "csr", "requestId", "status",
      "statusDetails", "target", "error"}},
    {"certificate",
     "get-default-policy",
     {"issuerParameters.", "keyProperties.", "lifetimeActions.", "secretProperties.",
      "x509CertificateProperties."}},
    {"certificate pending", "merge", {NULL}}, /* This command prints an ordinary certificate. */
    {"certificate pending",
     NULL,
     {"id", "name", "issuerParameters.", "cancellationRequested", "csr", "requestId", "status",
      "statusDetails", "target", "error"}},
    {"certificate contact", NULL, {"email", "emailAddress", "name", "phone"}},
    {"certificate issuer",
     NULL,
     {"id", "name", "provider", "authority.", "credentials.", "organizationDetails.",
      "attributes."}},
    {"certificate issuer admin", NULL, {"emailAddress", "firstName", "lastName", "phone"}},
    {"vault", "backup", {"file", "vault", "objects", "versions", "bytes", "time", "index"}},
    {"backup",
     "verify",
     {"file", "vault", "objects", "versions", "bytes", "time", "index", "contents.", "revoked"}},
    {"backup", "run", {"file", "vault", "objects", "versions", "bytes", "time", "index"}},
    {"backup",
     "rehearse",
     {"revoked", "file", "vault", "objects", "versions", "bytes", "time", "index"}},
    {"backup revocation", "list", {"id", "vault", "kind", "name", "created", "revoked"}},
    {"vault",
     "set-policy",
     {"objectId", "permissions.", "id", "name", "location", "resourceGroup", "subscription",
      "properties.", "tags.", "type", "systemData."}},
    {"vault", "list-policies", {"objectId", "permissions."}},
    {"vault",
     "list-purges",
     {"vault", "kind", "name", "requestedBy", "approvedBy.", "approvals", "missing", "requested",
      "expires", "withBackups"}},
    {"", "login", {"name", "principalId", "tenantId", "expires"}},
    {"",
     "whoami",
     {"kind", "name", "principalId", "tenantId", "roles", "assignments.", "rights", "expires",
      "groups."}},
    {"operator", "unseal", {"node", "address", "state", "seal", "shares", "threshold", "note"}},
    {"operator", "seal-status", {SEAL_FIELDS}},
    {"operator", "reseal", {SEAL_FIELDS}},
    {"operator", "rotate", {KEYRING_FIELDS}},
    {"operator", "key-status", {KEYRING_FIELDS}},
    {"operator", "retire", {KEYRING_FIELDS}},
    {"operator", "import-recovery", {KEYRING_FIELDS}},
    {"operator", "export-recovery", {"file"}},
    {"vault", "purge-status", {"node", "region", "state", "purgedBefore"}},
    {"vault", "rotate-key", {VAULT_KEY_FIELDS}},
    {"vault", "key-status", {VAULT_KEY_FIELDS}},
    {"vault", "move", {MOVE_FIELDS}},
    {"vault", "move-status", {MOVE_FIELDS}},
    {"vault", "list-moves", {MOVE_FIELDS}},
    {"region", "list", {REGION_FIELDS}},
    {"region", "show", {REGION_FIELDS}},
    {"region",
     NULL,
     {"action", "name", "dryRun", "done", "result", "revision", "vaults", "groups.", "siteLosses.",
      "warnings."}},
    {"operator", NULL, {PRINCIPAL_FIELDS}},
    {"principal", NULL, {PRINCIPAL_FIELDS}},
    {"principal credential", NULL, {PRINCIPAL_FIELDS}},
    {"group",
     NULL,
     {"id", "name", "kind", "description", "issuer", "claimValue", "members", "created"}},
    {"group member", "check", {"value"}},
    {"group member", "list", {"id", "kind", "name", "appId"}},
    {"role definition",
     NULL,
     {"id", "name", "roleName", "roleType", "description", "permissions.", "assignableScopes.",
      "type", "createdOn", "updatedOn"}},
    {"role assignment",
     NULL,
     {"id", "principalId", "principalName", "roleDefinitionId", "roleDefinitionName", "scope",
      "createdOn", "name", "type", "resourceGroup", "condition", "conditionVersion"}},
    {"subscription", NULL, {"id", "name", "notDeletable", "created"}},
    {"trust",
     NULL,
     {"name", "issuer", "audience", "jwks.", "updated", "keys", "refreshed", "refreshError",
      "jwksUrl", "jwksUri", "ca", "allowedHosts", "groupsClaim", "clientId", "hasClientSecret",
      "scopes", "userClaim", "authorizationEndpoint", "tokenEndpoint"}},
};

/* Returns a sample result from the table above, or NULL if the command prints an ordinary vault or
 * object. */
static json_t *other_sample(const struct kl_cli_command *command)
{
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        const char *const *name = others[i].names;
        json_t *out;

        if (strcmp(others[i].group, command->group) != 0 ||
            (others[i].command != NULL && strcmp(others[i].command, command->name) != 0)) {
            continue;
        }
        if (*name == NULL) {
            return NULL;
        }
        for (out = kl_cli_must(json_object()); *name != NULL; name++) {
            const size_t n = strcspn(*name, ".");
            json_t *value = (*name)[n] == '.' ? json_object() : json_null();

            if (json_object_setn_new(out, *name, n, kl_cli_must(value)) != 0) {
                (void)kl_cli_must(NULL);
            }
        }
        return out;
    }
    return NULL;
}

/* Returns true if the command prints one row for each node. */
static bool shows_nodes(const struct kl_cli_command *command)
{
    return command->run == kl_cli_operator_unseal || command->run == kl_cli_operator_seal_status ||
           command->run == kl_cli_operator_reseal || command->run == kl_cli_purge_status;
}

/* Returns a sample with every field that the command may print, or NULL if the fields are unknown.
 * For a list, the sample is one element with the fields of both live and deleted entries, so that
 * one query works for both. */
static json_t *sample(struct kl_cli *cli, bool list)
{
    const char *name = cli->command->name;
    bool deleted = list || strstr(name, "delete") != NULL;
    const char *consistency = cli->args.text[KL_OPT_CONSISTENCY];
    json_t *out = NULL;

    if (strcmp(name, "purge") == 0 || strcmp(name, "download") == 0) {
        return NULL; /* Purges and downloads print no result. */
    }
    if (strcmp(cli->command->group, "cluster") == 0) {
        return cluster_sample(cli);
    }
    if (strcmp(name, "backup") == 0 && cli->kind != NULL) {
        out = backup_sample();
    } else if ((out = other_sample(cli->command)) != NULL) {
        /* The table of other results has supplied the sample. */
    } else if (strcmp(cli->command->group, "vault") == 0) {
        out = vault_sample(deleted);
    } else if (cli->kind != NULL) {
        out = cli->kind->sample(cli, strcmp(name, "show") == 0, deleted);
    }
    if (out != NULL && !list && consistency != NULL && strcmp(consistency, "stale") == 0) {
        kl_cli_put(out, "staleRead", json_object());
    }
    return out;
}

/* Returns the first component of `path` that is missing from `in`, and sets *where to its parent.
 * Returns NULL if the whole path exists. */
static const char *missing(json_t *in, const char *path, json_t **where)
{
    while (*path != '\0') {
        size_t n;

        path += *path == '.';
        n = strcspn(path, ".[");
        *where = in;
        if (json_is_object(in) && json_object_size(in) == 0) {
            return NULL; /* An empty object, such as the tags, accepts any field name. */
        }
        in = n == 0 ? NULL : json_object_getn(in, path, n);
        if (in == NULL) {
            return path;
        }
        path += n;
    }
    return NULL;
}

static int refuse(struct kl_cli *cli, const char *wrong, json_t *where)
{
    struct kl_cli_nearest nearest;
    const char *key;
    json_t *value;

    kl_cli_nearest_init(&nearest, kl_cli_keep_text(cli, wrong, strcspn(wrong, ".[")));
    json_object_foreach(where, key, value)
    {
        kl_cli_nearest_add(&nearest, key);
    }
    key = kl_cli_nearest(&nearest);
    return kl_cli_complain(cli, KL_CLI_USAGE, "--query: there is no \"%s\" in the result; %s%s",
                           cli->args.text[KL_OPT_QUERY],
                           key == NULL ? "use --output json to see all fields" : "did you mean ",
                           key == NULL ? "" : key);
}

int kl_cli_query_fits(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_QUERY];
    bool list = strncmp(cli->command->name, "list", 4) == 0 || shows_groups(cli) ||
                shows_nodes(cli->command) ||
                (kl_cli_use_of(cli->command, KL_OPT_DRY_RUN) != NULL &&
                 cli->command->run != kl_cli_region_change) ||
                strcmp(cli->command->group, "backup") == 0 ||
                strcmp(cli->command->group, "certificate contact") == 0 ||
                strcmp(cli->command->group, "certificate issuer admin") == 0;
    json_t *record = path == NULL || cli->query != NULL ? NULL : sample(cli, list);
    json_t *where = NULL;
    const char *wrong;
    int code = KL_CLI_OK;

    if (record == NULL || path[0] == '\0') {
        json_decref(record);
        return KL_CLI_OK;
    }
    if (list && path[0] != '[') {
        json_decref(record);
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "--query: there is no \"%s\" in the result, which is a list; try [].%s", path, path);
    }
    wrong = missing(record, path + (list ? strcspn(path, "]") + 1 : 0), &where);
    if (wrong != NULL) {
        code = refuse(cli, wrong, where);
    }
    json_decref(record);
    return code;
}
