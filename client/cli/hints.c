/*
 * Holds the shared hints for failed library calls, and the rules that choose one. A hint for one
 * command or group is in its row.
 */
#include "client/cli/hints.h"
#include "client/cli/util/util.h"

#include <string.h>

/* The hints for all commands that manage secrets, keys or certificates. */
static const struct kl_cli_hint object_hints[] = {
    {KLUIS_NOT_FOUND, "check the name with kluis %g list --vault-name %v, or look for a "
                      "deleted %g with kluis %g list-deleted --vault-name %v"},
    {KLUIS_DELETED, "recover the %g with kluis %g recover --vault-name %v --name %n, or "
                    "destroy it permanently with kluis %g purge --vault-name %v --name %n"},
    {KLUIS_PURGE_PROTECTED,
     "run kluis %g show-deleted --vault-name %v --name %n to see the scheduled purge date"},
    {KLUIS_DISABLED, "enable the version with kluis %g set-attributes --vault-name %v "
                     "--name %n%r --enabled true"},
    {KLUIS_BLOB_MALFORMED, "give a file that kluis %g backup wrote"},
    {KLUIS_OK, NULL},
};

static const struct kl_cli_hint general_hints[] = {
    {KLUIS_UNIMPLEMENTED,
     "a node runs an older release; upgrade all nodes, then run kluis cluster upgrade"},
    {KLUIS_VAULT_NOT_FOUND, "check the name with kluis vault list, or look for a deleted "
                            "vault with kluis vault list-deleted"},
    {KLUIS_VAULT_DELETED, "recover the vault with kluis vault recover --name %v, or "
                          "destroy it permanently with kluis vault purge --name %v"},
    {KLUIS_FORBIDDEN, "add the permission to \"rights\" in the token's [principal] section "
                      "of the node configuration"},
    {KLUIS_UNAUTHENTICATED, "log in with kluis login, or give a token with --token-file, "
                            "KLUIS_TOKEN_FILE or KLUIS_TOKEN"},
    {KLUIS_UNAVAILABLE, "check that the endpoints are correct and that a majority of the "
                        "nodes is running, with kluis health and kluis cluster status"},
    {KLUIS_NOT_LEADER, "check with kluis cluster status that a majority of the nodes is running"},
    {KLUIS_TIMEOUT,
     "try again with a longer --timeout; run kluis health to see which nodes are serving"},
    {KLUIS_TOO_OLD, "the replicas cannot reach a leader; allow a greater --max-age, or "
                    "wait until kluis cluster status shows a leader"},
    {KLUIS_EXPIRED, "nothing was changed; try again with a longer --timeout"},
    {KLUIS_SEALED, "run kluis health to see why the node is sealed"},
    {KLUIS_NO_SPACE,
     "free disk space on the nodes, or delete and purge data; reads continue to work"},
    {KLUIS_EXHAUSTED, "the cluster is busy; try again later"},
    {KLUIS_CHANGED, "another client changed the object at the same time; check its current "
                    "state and try again"},
    {KLUIS_QUORUM, "start, unseal or undrain the other nodes first; run kluis cluster "
                   "status to see which nodes are connected, caught up, sealed or drained"},
    {KLUIS_FIXED, "a vault's retention period cannot be changed, and its purge approvals "
                  "cannot be lowered; create a new vault to get other settings"},
    {KLUIS_BLOB_FORMAT,
     "restore the backup with the release of kluisd that wrote it, or a newer one"},
    {KLUIS_BLOB_TRUNCATED, "the backup file is incomplete; use another copy of it"},
    {KLUIS_BLOB_TAMPERED, "the backup file was damaged or modified; use another copy of it"},
    {KLUIS_BLOB_SUBSCRIPTION,
     "restore into a vault of the subscription that the backup was made in"},
    {KLUIS_BLOB_GEOGRAPHY,
     "in a cluster of the backup's geography, run kluis operator import-recovery with the "
     "other cluster's seal, and its recovery file (cluster-ID.recovery) or the backup. If "
     "that fails, use its geography_key_file or a cluster backup that holds the key. A key "
     "that was retired here cannot be imported"},
    {KLUIS_OK, NULL},
};

/* Returns the most specific hint for a status, or NULL. */
static const char *status_hint(const struct kl_cli *cli, enum kluis_status status)
{
    const struct kl_cli_hint *const lists[] = {
        cli->command->hints,
        cli->group == NULL ? NULL : cli->group->hints,
        cli->kind == NULL ? NULL : object_hints,
        general_hints,
    };

    for (size_t i = 0; i < sizeof lists / sizeof lists[0]; i++) {
        for (const struct kl_cli_hint *h = lists[i]; h != NULL && h->text != NULL; h++) {
            if (h->status == status) {
                return h->text;
            }
        }
    }
    return NULL;
}

/* Returns the hint for a specific reason code, or NULL if the hint for the status is enough. */
static const char *reason_hint(const struct kl_cli *cli, enum kl_reason reason)
{
    const struct {
        enum kl_reason reason;
        bool applies;
        const char *text;
    } hints[] = {
        {KL_REASON_NODE_CERTIFICATE_UNTRUSTED, true,
         "the node's certificate must be signed by the CA of --ca-file (KLUIS_CA_FILE), name the "
         "host of the endpoint, and be valid now; behind a load balancer or a forwarded port, add "
         "that host with kluisd --issue --hosts"},
        {KL_REASON_LEADER_UNREACHABLE, true,
         "send the endpoint only to nodes that are not witnesses, or make the leader's address "
         "reachable"},
        {KL_REASON_PEER_PORT, true, "give the node's client_address, not its peer_address"},
        {KL_REASON_HOST_NOT_RESOLVED, true,
         "check the host name in --endpoint, KLUIS_ENDPOINT or the profile"},
        {KL_REASON_PRINCIPAL_DISABLED, true,
         "ask an administrator to enable the principal with kluis principal update --id ID "
         "--enabled true"},
        {KL_REASON_OPERATOR_PROOF_REQUIRED, cli->command->proof_hint != NULL,
         cli->command->proof_hint},
        {KL_REASON_OPERATOR_PROOF_REQUIRED, true, KL_CLI_PROOF_HINT},
        {KL_REASON_SUBSCRIPTION_NOT_DELETABLE, true,
         "run show-deleted to see the scheduled purge date, and kluis subscription list to see "
         "which subscriptions forbid manual purges"},
        {KL_REASON_VAULT_PURGE_FORBIDDEN, kl_cli_has_logged_in(cli),
         "ask an administrator for the role Owner or Key Vault Purge Operator on the subscription "
         "(kluis role assignment create); run kluis whoami to see your roles"},
        {KL_REASON_VAULT_TOO_LARGE, true,
         "run kluis vault show --name %v to see the vault's size; reading, disabling, deleting "
         "and purging continue to work"},
        {KL_REASON_FIREWALL_DENIED, true,
         "use an address that the firewall admits, or ask an administrator of the vault to run "
         "kluis vault network-rule add"},
        {KL_REASON_PUBLIC_ACCESS_DISABLED, true,
         "ask an administrator of the vault to run kluis vault update --public-network-access "
         "Enabled"},
        {KL_REASON_VERSION_DELETION_DISABLED, true,
         "allow the deletion of versions with kluis vault update --name %v "
         "--enable-version-deletion"},
        {KL_REASON_VERSION_NOT_FOUND, cli->args.text[KL_OPT_VERSION] != NULL,
         "to see the versions, run kluis %g list-versions --vault-name %v --name %n"},
        {KL_REASON_CERTIFICATE_PENDING, cli->args.text[KL_OPT_NAME] != NULL,
         "run kluis certificate pending show --vault-name %v --name %n to see the pending request"},
        {KL_REASON_CERTIFICATE_PENDING, true,
         "run kluis certificate pending list --vault-name %v to see the pending requests"},
        {KL_REASON_CERTIFICATE_POLICY_REQUIRED, cli->kind != NULL,
         "run kluis certificate get-default-policy >policy.json, edit that file, and add --policy "
         "@policy.json"},
        {KL_REASON_BACKUP_REVOKED, true,
         "if the backup was revoked by mistake, a principal with the permission vaults/purge can "
         "undo that with kluis backup revocation delete"},
        {KL_REASON_CERTIFICATE_DISABLED, true,
         "enable the version with kluis certificate set-attributes --vault-name %v --name %n%r "
         "--enabled true"},
    };

    for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++) {
        if (hints[i].reason == reason && hints[i].applies) {
            return hints[i].text;
        }
    }
    return NULL;
}

static const char *login_hint(const struct kl_cli *cli)
{
    if (cli->args.given[KL_OPT_FEDERATED_TOKEN] || cli->args.given[KL_OPT_FEDERATED_TOKEN_FILE]) {
        return "run kluis trust list to see the trusted issuers, and kluis principal list --output "
               "json to see which principals their tokens map to";
    }
    if (cli->args.given[KL_OPT_SERVICE_PRINCIPAL]) {
        return "check the client id with kluis principal list, or create a new secret with kluis "
               "principal credential add";
    }
    return "check the name and the password; to log in as a service, add --service-principal";
}

/* Returns the hint for a refusal of a token that is used instead of a login, or NULL. */
static const char *token_hint(const struct kl_cli *cli, enum kluis_status status)
{
    const struct kluis_settings *found = cli->settings.found;

    if (found == NULL || cli->settings.token == NULL || found->session != NULL) {
        return NULL;
    }
    if (found->unused_login != NULL) {
        return "%o";
    }
    if (!found->token_file_is_fallback || kl_cli_has_logged_in(cli)) {
        return NULL;
    }
    return status == KLUIS_FORBIDDEN
               ? "the static token of the env file was used, because you are not logged in at "
                 "these endpoints; run kluis login as a principal that has the permission"
               : "the node does not accept the static token of the env file, and you are not "
                 "logged in at these endpoints; run kluis login";
}

/* Returns true if a service from KLUIS_CLIENT_ID is used although a login is saved. */
static bool client_overrides_login(const struct kl_cli *cli)
{
    return cli->settings.client_id != NULL && cli->settings.found->unused_login != NULL;
}

/* Returns the hint for rejected credentials, depending on where they came from, or NULL. */
static const char *credentials_hint(const struct kl_cli *cli, enum kl_reason reason)
{
    const struct kl_cli_settings *s = &cli->settings;

    if (cli->command->connection == KL_CONNECTION_OWN_LOGIN) {
        return login_hint(cli);
    }
    if (s->session != NULL && s->found->token_file_is_fallback) {
        return s->token == NULL
                   ? "you logged in at other endpoints; run kluis login for these endpoints, or "
                     "kluis logout to use the static token of the env file"
                   : "log in again: kluis login; to use the static token of the env file instead, "
                     "run kluis logout";
    }
    if (s->session != NULL) {
        return s->token == NULL
                   ? "you logged in at other endpoints; run kluis login for these endpoints"
                   : "log in again: kluis login";
    }
    if (s->client_id != NULL) {
        return client_overrides_login(cli)
                   ? "%o; otherwise check it and the secret or certificate that is set with it"
                   : "check KLUIS_CLIENT_ID and the secret or certificate that is set with it";
    }
    if (s->token != NULL && reason == KL_REASON_TOKEN_UNKNOWN) {
        return "add the token's SHA-256 to a [principal] section in the configuration of every "
               "node, including the one that answered, and send each node SIGHUP";
    }
    return NULL;
}

/* Returns the hint for a principal that logged in and lacks a permission. */
static const char *permission_hint(const struct kl_cli *cli)
{
    if (client_overrides_login(cli)) {
        return "%o; otherwise ask an administrator to grant access to that service";
    }
    if (cli->kind != NULL || cli->command->suggests_access_policy) {
        return "ask an administrator to grant access with kluis vault set-policy, or with kluis "
               "role assignment create if the vault uses RBAC; run kluis whoami to see your "
               "identity";
    }
    return "ask an administrator to grant access with kluis role assignment create; run kluis "
           "whoami to see your roles";
}

const char *kl_cli_find_hint(const struct kl_cli *cli, enum kluis_status status,
                             enum kl_reason reason, const char *field)
{
    const char *hint = reason_hint(cli, reason);

    if (cli->group != NULL && cli->group->manages_versions &&
        (status == KLUIS_PURGE_PROTECTED ||
         (reason == KL_REASON_VERSION_NOT_FOUND && cli->command->acts_on_deleted))) {
        return "run kluis %g version list-deleted --vault-name %v --name %n to see the deleted "
               "versions and their purge dates";
    }
    if (status == KLUIS_VAULT_NOT_FOUND && cli->settings.vault != NULL &&
        cli->args.text[KL_OPT_VAULT_NAME] == cli->settings.vault) {
        return "%v is the default vault (from KLUIS_VAULT or kluis configure); run kluis vault "
               "list to see the existing vaults";
    }
    /* Any command can begin with a login, and only a login has a client id to throttle. */
    if (status == KLUIS_EXHAUSTED && strcmp(field, "client_id") == 0) {
        return KL_CLI_THROTTLED_HINT;
    }
    if (status == KLUIS_QUORUM && strcmp(field, "level") == 0) {
        return "upgrade all nodes, then run kluis cluster upgrade; kluis cluster status shows "
               "their releases";
    }
    if (hint == NULL && (status == KLUIS_UNAUTHENTICATED || status == KLUIS_FORBIDDEN)) {
        hint = token_hint(cli, status);
    }
    if (hint == NULL && status == KLUIS_UNAUTHENTICATED) {
        hint = credentials_hint(cli, reason);
    }
    if (hint == NULL && status == KLUIS_FORBIDDEN && kl_cli_has_logged_in(cli)) {
        hint = permission_hint(cli);
    }
    return hint != NULL ? hint : status_hint(cli, status);
}

/* Prints the kind of object that a hint is about. A certificate shares its name with a key and a
 * secret, so the conflicting object may be of another kind than the command's. */
static void print_kind(const struct kl_cli *cli, enum kl_reason reason)
{
    const char *kind = cli->command->group;

    /* The commands without a group that get such hints, exec and template, read secrets. */
    if (reason == KL_REASON_SECRET_EXISTS || reason == KL_REASON_DELETED_SECRET_EXISTS ||
        kind[0] == '\0') {
        kind = "secret";
    } else if (reason == KL_REASON_KEY_EXISTS || reason == KL_REASON_DELETED_KEY_EXISTS) {
        kind = "key";
    } else if (reason == KL_REASON_DELETED_CERTIFICATE_EXISTS) {
        kind = "certificate";
    }
    (void)fprintf(cli->world->err, "%.*s", (int)strcspn(kind, " "), kind);
}

/* Prints which setting overrides the saved login, and how to use the login. */
static void print_override(const struct kl_cli *cli)
{
    const struct kl_cli_override override =
        cli->args.given[KL_OPT_TOKEN_FILE]
            ? (struct kl_cli_override){"--token-file", "leave out that option"}
            : kl_cli_login_override(cli);

    (void)fprintf(cli->world->err,
                  "%s takes precedence over your login as %s; to use the login, %s", override.name,
                  cli->settings.found->unused_login, override.remedy);
}

void kl_cli_print_hint(const struct kl_cli *cli, enum kl_reason reason, const char *hint)
{
    const char *name = cli->args.text[KL_OPT_NAME];
    const char *vault = cli->args.text[KL_OPT_VAULT_NAME];
    const char *version = cli->args.text[KL_OPT_VERSION];
    FILE *err = cli->world->err;

    vault = vault == NULL ? name : vault; /* The vault commands name their vault with --name. */
    (void)fputs("hint: ", err);
    for (const char *p = hint; *p != '\0'; p++) {
        if (*p != '%') {
            (void)fputc(*p, err);
        } else if (*++p == 'g') {
            print_kind(cli, reason);
        } else if (*p == 'o') {
            print_override(cli);
        } else if (*p == 'v') {
            (void)fputs(vault == NULL ? "VAULT" : vault, err);
        } else if (*p == 'n') {
            (void)fputs(name == NULL ? "NAME" : name, err);
        } else if (version != NULL) {
            (void)fprintf(err, " --version %s", version);
        }
    }
    (void)fputc('\n', err);
}
