/*
 * Holds the hints for failed library calls, and the rules that choose one.
 */
#include "client/cli/hints.h"

#include <string.h>

#define OBJECTS "*" /* Matches the groups for secrets, keys and certificates. */
#define PROOF_HINT                                                                                 \
    "run kluisd --operator-token SEAL-FILE (or - for shares, or pkcs11 --config FILE), and pass "  \
    "its output with --proof-file"
#define THROTTLED_HINT                                                                             \
    "logins are throttled after repeated failures; check the credentials, wait up to a minute, "   \
    "and try again"

/* The hints that depend only on the status and the command. The first matching row is used. */
static const struct status_hint {
    enum kluis_status status;
    const char *group;   /* NULL matches any group. */
    const char *command; /* NULL matches any command. */
    const char *text;
} status_hints[] = {
    {KLUIS_BLOB_GEOGRAPHY, "operator", "import-recovery",
     "import the recovery file into a cluster that is configured with the same geography"},
    {KLUIS_NOT_FOUND, "principal", NULL, "run kluis principal list to see the principals"},
    {KLUIS_NOT_FOUND, "principal credential", NULL,
     "run kluis principal list to see the principals, kluis principal show to see their "
     "credentials, or kluis trust list to see the issuers"},
    {KLUIS_NOT_FOUND, "role assignment", NULL,
     "run kluis principal list to see the principals, or kluis role definition list to see the "
     "roles"},
    {KLUIS_NOT_FOUND, "vault", "set-policy", "run kluis principal list to see the principals"},
    {KLUIS_NOT_FOUND, "vault", "delete-policy",
     "run kluis vault list-policies --name %v to see the access policies"},
    {KLUIS_NOT_FOUND, "backup revocation", NULL,
     "run kluis backup revocation list to see the revocations; add --subscription for another "
     "subscription"},
    {KLUIS_UNIMPLEMENTED, NULL, NULL,
     "a node runs an older release; upgrade all nodes, then run kluis cluster upgrade"},
    {KLUIS_CONDITION_FAILED, "secret", NULL,
     "run kluis secret show --vault-name %v --name %n --query version to see the current version"},
    {KLUIS_ALREADY_EXISTS, "region", NULL, "run kluis region list to see the regions"},
    {KLUIS_ALREADY_EXISTS, "vault", "move",
     "run kluis region list to see the regions, and kluis region show to see a region's groups"},
    {KLUIS_FIXED, "region", NULL, "run kluis region list to see each region's shards"},
    {KLUIS_QUORUM, "region", NULL,
     "run kluis region list to see a change in progress, and kluis cluster status to see which "
     "nodes are connected"},
    {KLUIS_QUORUM, "vault", "move",
     "run kluis region list to see the regions, and kluis cluster status to see which nodes are "
     "connected"},
    {KLUIS_NOT_FOUND, "trust", NULL, "run kluis trust list to see the trusted issuers"},
    {KLUIS_NOT_ALLOWED, "role definition", NULL,
     "run kluis role assignment list --role %n to see the assignments of the role"},
    {KLUIS_NOT_ALLOWED, "trust", NULL,
     "run kluis principal list --output json and kluis group list to see which principals and "
     "groups use the issuer"},
    {KLUIS_ALREADY_EXISTS, "operator", NULL,
     "run kluis role assignment list --role Owner to see the existing administrators"},
    {KLUIS_NOT_FOUND, "certificate pending", NULL,
     "run kluis certificate pending list --vault-name %v to see the pending requests"},
    {KLUIS_NOT_FOUND, "certificate issuer admin", NULL,
     "run kluis certificate issuer list --vault-name %v to see the issuers, and kluis certificate "
     "issuer admin list to see an issuer's administrators"},
    {KLUIS_NOT_FOUND, "certificate issuer", NULL,
     "run kluis certificate issuer list --vault-name %v to see the issuers"},
    {KLUIS_NOT_FOUND, "certificate contact", NULL,
     "run kluis certificate contact list --vault-name %v to see the contacts"},
    {KLUIS_NOT_FOUND, OBJECTS, "show-deleted",
     "run kluis %g list-deleted --vault-name %v to see the deleted %gs"},
    {KLUIS_NOT_FOUND, OBJECTS, "recover",
     "run kluis %g list-deleted --vault-name %v to see the deleted %gs"},
    {KLUIS_NOT_FOUND, OBJECTS, "purge",
     "only deleted %gs can be purged; run kluis %g delete first, or check the name with kluis %g "
     "list-deleted --vault-name %v"},
    {KLUIS_NOT_FOUND, OBJECTS, NULL,
     "check the name with kluis %g list --vault-name %v, or look for a deleted %g with kluis %g "
     "list-deleted --vault-name %v"},
    {KLUIS_VAULT_NOT_FOUND, "vault", "purge",
     "only deleted vaults can be purged; run kluis vault list-deleted to see them"},
    {KLUIS_VAULT_NOT_FOUND, NULL, NULL,
     "check the name with kluis vault list, or look for a deleted vault with kluis vault "
     "list-deleted"},
    {KLUIS_ALREADY_EXISTS, OBJECTS, "restore",
     "restore into another vault, or delete and purge the %g of that name first"},
    {KLUIS_ALREADY_EXISTS, "vault", "backup", "use --force to replace the file"},
    {KLUIS_EXHAUSTED, "vault", "backup",
     "wait until one of the running backups has finished, then try again"},
    {KLUIS_NOT_ALLOWED, "vault", "restore", "use --name to restore into a new vault"},
    {KLUIS_ALREADY_EXISTS, "vault", NULL,
     "choose another name; vault names are unique in the cluster"},
    {KLUIS_DELETED, OBJECTS, "restore",
     "recover or purge the deleted %g of that name first; see kluis %g list-deleted --vault-name "
     "%v"},
    {KLUIS_DELETED, OBJECTS, NULL,
     "recover the %g with kluis %g recover --vault-name %v --name %n, or destroy it permanently "
     "with kluis %g purge --vault-name %v --name %n"},
    {KLUIS_VAULT_DELETED, NULL, NULL,
     "recover the vault with kluis vault recover --name %v, or destroy it permanently with kluis "
     "vault purge --name %v"},
    {KLUIS_PURGE_PROTECTED, OBJECTS, NULL,
     "run kluis %g show-deleted --vault-name %v --name %n to see the scheduled purge date"},
    {KLUIS_ALREADY_EXISTS, "cluster", "add-node",
     "if you already started adding this node, the cluster continues automatically; run kluis "
     "cluster status to see the progress"},
    {KLUIS_PURGE_PROTECTED, "vault", NULL,
     "run kluis vault show-deleted --name %v to see the scheduled purge date"},
    {KLUIS_DISABLED, OBJECTS, NULL,
     "enable the version with kluis %g set-attributes --vault-name %v --name %n%r --enabled true"},
    {KLUIS_FORBIDDEN, NULL, "purge",
     "a static token can purge only if \"rights\" in its [principal] section of the node "
     "configuration lists the purge permission explicitly"},
    {KLUIS_FORBIDDEN, NULL, NULL,
     "add the permission to \"rights\" in the token's [principal] section of the node "
     "configuration"},
    {KLUIS_UNAUTHENTICATED, NULL, NULL,
     "log in with kluis login, or give a token with --token-file, KLUIS_TOKEN_FILE or KLUIS_TOKEN"},
    {KLUIS_UNAVAILABLE, NULL, NULL,
     "check that the endpoints are correct and that a majority of the nodes is running, with kluis "
     "health and kluis cluster status"},
    {KLUIS_NOT_LEADER, NULL, NULL,
     "check with kluis cluster status that a majority of the nodes is running"},
    {KLUIS_TIMEOUT, NULL, NULL,
     "try again with a longer --timeout; run kluis health to see which nodes are serving"},
    {KLUIS_TOO_OLD, NULL, NULL,
     "the replicas cannot reach a leader; allow a greater --max-age, or wait until kluis cluster "
     "status shows a leader"},
    {KLUIS_EXPIRED, NULL, NULL, "nothing was changed; try again with a longer --timeout"},
    {KLUIS_SEALED, NULL, NULL, "run kluis health to see why the node is sealed"},
    {KLUIS_NO_SPACE, NULL, NULL,
     "free disk space on the nodes, or delete and purge data; reads continue to work"},
    {KLUIS_EXHAUSTED, NULL, "login", THROTTLED_HINT},
    {KLUIS_EXHAUSTED, NULL, NULL, "the cluster is busy; try again later"},
    {KLUIS_CHANGED, NULL, NULL,
     "another client changed the object at the same time; check its current state and try again"},
    {KLUIS_QUORUM, "cluster", "remove-node",
     "start, unseal, undrain or add other nodes first; run kluis cluster status to see the nodes, "
     "and kluis region list to see a change in progress"},
    {KLUIS_QUORUM, NULL, NULL,
     "start, unseal or undrain the other nodes first; run kluis cluster status to see which nodes "
     "are connected, caught up, sealed or drained"},
    {KLUIS_FIXED, NULL, NULL,
     "a vault's retention period cannot be changed, and its purge approvals cannot be lowered; "
     "create a new vault to get other settings"},
    {KLUIS_BLOB_MALFORMED, "vault", NULL, "give a file that kluis vault backup wrote"},
    {KLUIS_BLOB_MALFORMED, OBJECTS, NULL, "give a file that kluis %g backup wrote"},
    {KLUIS_BLOB_FORMAT, NULL, NULL,
     "restore the backup with the release of kluisd that wrote it, or a newer one"},
    {KLUIS_BLOB_TRUNCATED, NULL, NULL, "the backup file is incomplete; use another copy of it"},
    {KLUIS_BLOB_TAMPERED, NULL, NULL,
     "the backup file was damaged or modified; use another copy of it"},
    {KLUIS_BLOB_SUBSCRIPTION, NULL, NULL,
     "restore into a vault of the subscription that the backup was made in"},
    {KLUIS_BLOB_GEOGRAPHY, NULL, NULL,
     "you need a cluster of the backup's geography, the recovery file of the cluster that made the "
     "backup (cluster-ID.recovery, beside the files of kluis backup run), and that cluster's seal: "
     "run kluis operator import-recovery. Without a recovery file, use that cluster's "
     "geography_key_file or a cluster backup that holds the key. A key that was retired here "
     "cannot be imported"},
};

static bool is_command(const struct kl_cli *cli, const char *name)
{
    return strcmp(cli->command->name, name) == 0;
}

static bool is_group(const struct kl_cli *cli, const char *group)
{
    return group == NULL || strcmp(group, cli->command->group) == 0 ||
           (strcmp(group, OBJECTS) == 0 && cli->kind != NULL);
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
         "send the endpoint only to nodes that are not witnesses and upgrade them, or make the "
         "leader's address reachable"},
        {KL_REASON_PEER_PORT, true, "give the node's client_address, not its peer_address"},
        {KL_REASON_HOST_NOT_RESOLVED, true,
         "check the host name in --endpoint, KLUIS_ENDPOINT or the profile"},
        {KL_REASON_PRINCIPAL_DISABLED, true,
         "ask an administrator to enable the principal with kluis principal update --id ID "
         "--enabled true"},
        {KL_REASON_OPERATOR_PROOF_REQUIRED, is_command(cli, "reseal"),
         PROOF_HINT ". If an earlier reseal was interrupted, the new seal may already be in "
                    "effect: keep both seals"},
        {KL_REASON_OPERATOR_PROOF_REQUIRED, true, PROOF_HINT},
        {KL_REASON_SUBSCRIPTION_NOT_DELETABLE, true,
         "run show-deleted to see the scheduled purge date, and kluis subscription list to see "
         "which subscriptions forbid manual purges"},
        {KL_REASON_VAULT_PURGE_FORBIDDEN, kl_cli_has_logged_in(cli),
         "ask an administrator for the role Owner or Key Vault Purge Operator on the subscription "
         "(kluis role assignment create); run kluis whoami to see your roles"},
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

/* Returns the hint for rejected credentials, depending on where they came from, or NULL. */
static const char *credentials_hint(const struct kl_cli *cli, enum kl_reason reason)
{
    const struct kl_cli_settings *s = &cli->settings;

    if (is_command(cli, "login")) {
        return login_hint(cli);
    }
    if (s->session != NULL) {
        return s->token == NULL
                   ? "you logged in at other endpoints; run kluis login for these endpoints"
                   : "log in again: kluis login";
    }
    if (s->client_id != NULL) {
        return "check KLUIS_CLIENT_ID and the secret or certificate that is set with it";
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
    if (cli->kind != NULL || is_command(cli, "backup") || is_command(cli, "restore")) {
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

    if (strstr(cli->command->group, " version") != NULL &&
        (status == KLUIS_PURGE_PROTECTED ||
         (reason == KL_REASON_VERSION_NOT_FOUND && !is_command(cli, "delete")))) {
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
        return THROTTLED_HINT;
    }
    if (hint == NULL && status == KLUIS_UNAUTHENTICATED) {
        hint = credentials_hint(cli, reason);
    }
    if (hint == NULL && status == KLUIS_FORBIDDEN && kl_cli_has_logged_in(cli)) {
        hint = permission_hint(cli);
    }
    for (size_t i = 0; hint == NULL && i < sizeof status_hints / sizeof status_hints[0]; i++) {
        const struct status_hint *row = &status_hints[i];

        if (row->status == status && is_group(cli, row->group) &&
            (row->command == NULL || is_command(cli, row->command))) {
            hint = row->text;
        }
    }
    return hint;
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
