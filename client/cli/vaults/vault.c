/* Implements the `kluis vault` commands that create, show, update, delete and list vaults. */
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"
#include "common/ip.h"

#include <string.h>
#include <strings.h>

static const struct kl_cli_column live[] = {
    {"Name", "name"},
    {"Location", "location"},
    {"Mirror", "properties.mirror"},
    {"LeaderRegion", "properties.leaderRegion"},
    {"MirrorCurrent", "properties.mirrorCurrent"},
    {"MirrorLagEntries", "properties.mirrorLagEntries"},
    {"ResourceGroup", "resourceGroup"},
    {"Subscription", "subscription"},
    {"RetentionDays", "properties.softDeleteRetentionInDays"},
    {"PurgeProtection", "properties.enablePurgeProtection"},
    {"Created", "properties.created"},
    {"Updated", "properties.updated"},
    {"LastBackup", "properties.lastBackup"},
    {"Deleted", "properties.deletionDate"},
    {"ScheduledPurge", "properties.scheduledPurgeDate"},
    {"Tags", "tags"},
    {"PurgeApprovals", "properties.purgeApprovals"},         /* shown only if nonzero */
    {"VersionDeletion", "properties.enableVersionDeletion"}, /* shown only if true */
    {"NextBackup", "properties.backupSchedule.next"},
    {"BackupFailed", "properties.backupSchedule.failed"},
    {"BackupFailure", "properties.backupSchedule.failure"},
    {"Restore", "properties.restore.state"},
    {"RestoreObjects", "properties.restore.objects"},
    {"RestoreUpdated", "properties.restore.updated"},
    {"RestoreExpires", "properties.restore.expires"},
    {"SizeBytes", "properties.sizeBytes"},
};
static const struct kl_cli_column rows[] = {
    {"NAME", "name"},
    {"LOCATION", "location"},
    {"RESOURCEGROUP", "resourceGroup"},
    {"RETENTION", "properties.softDeleteRetentionInDays"},
    {"PURGEPROTECTION", "properties.enablePurgeProtection"},
    {"CREATED", "properties.created"},
};
static const struct kl_cli_column deleted_rows[] = {
    {"NAME", "name"},
    {"LOCATION", "location"},
    {"DELETED", "properties.deletionDate"},
    {"SCHEDULEDPURGE", "properties.scheduledPurgeDate"},
    {"PURGEPROTECTION", "properties.enablePurgeProtection"},
};

/* The functions below add the vault fields that need extra requests. Tables do not show these
 * fields. If a request fails, its fields stay null and the command still succeeds. */

static bool is_value(const json_t *json)
{
    return json_is_string(json) || json_is_number(json) || json_is_boolean(json);
}

/*
 * Returns true if the output may show fields that need extra requests. A simple --query path needs
 * them only if it does not already select a value. A stale read never gets them, because the
 * requests may need a leader and would hide the age of the answer.
 */
static bool wants_details(const struct kl_cli *cli, json_t *result)
{
    const enum kl_cli_output output = cli->settings.output;
    const char *query = cli->args.text[KL_OPT_QUERY];
    struct kluis_served served;
    json_t *found;
    bool known;

    kluis_last_served(&served);
    if (served.stale || output == KL_OUTPUT_NONE) {
        return false;
    }
    if (query == NULL || cli->query != NULL) {
        return query != NULL || output == KL_OUTPUT_JSON || output == KL_OUTPUT_YAML;
    }
    found = kl_cli_path(result, query);
    known = is_value(json_is_array(found) ? json_array_get(found, 0) : found);
    json_decref(found);
    return !known;
}

static void put_address(json_t *vault, const Kluis__V1__DiscoveryHttps *https)
{
    enum { HTTPS_PORT = 443 };
    const char *name = json_string_value(json_object_get(vault, "name"));
    json_t *properties = json_object_get(vault, "properties");

    kl_cli_put(properties, "tenantId", kl_cli_text(https->tenant));
    kl_cli_put(properties, "vaultUri",
               https->port == HTTPS_PORT
                   ? json_sprintf("https://%s.vault.%s/", name, https->domain)
                   : json_sprintf("https://%s.vault.%s:%u/", name, https->domain, https->port));
}

/* Fills in tenantId and vaultUri of a vault, or of each in a list, if the node serves HTTPS. */
static void add_addresses(struct kl_cli *cli, json_t *result)
{
    const Kluis__V1__DiscoveryNodesRequest request = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    const Kluis__V1__DiscoveryHttps *https;
    void *response = NULL;

    if (kl_cli_rpc(cli, KL_RPC(Discovery, Nodes), &request, NULL, kl_cli_probe_ms(cli),
                   &response) != KLUIS_OK) {
        return;
    }
    https = ((const Kluis__V1__DiscoveryNodesResponse *)response)->https;
    if (https != NULL && json_is_object(result)) {
        put_address(result, https);
    }
    for (size_t i = 0; https != NULL && i < json_array_size(result); i++) {
        put_address(json_array_get(result, i), https);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
}

/* Replaces the member at a path such as "properties.sku.name", if there is one. */
static void replace_text(json_t *in, const char *path, const char *text)
{
    for (const char *dot = strchr(path, '.'); dot != NULL; dot = strchr(path, '.')) {
        in = json_object_getn(in, path, (size_t)(dot - path));
        path = dot + 1;
    }
    if (json_object_get(in, path) != NULL) {
        kl_cli_put(in, path, kl_cli_text(text));
    }
}

/* Fills in the Azure Resource Manager fields that struct kluis_vault lacks: sku, systemData, and
 * the network settings of a vault without a firewall. */
static void put_recorded(json_t *out, const Kluis__V1__Vault *vault)
{
    json_t *properties = json_object_get(out, "properties");

    kl_cli_put(properties, "sku", json_pack("{s:s,s:s}", "family", "A", "name", "standard"));
    kl_cli_put(properties, "networkAcls", kl_cli_network_acls(NULL));
    for (size_t i = 0; i < vault->n_written; i++) {
        replace_text(out, vault->written[i]->key, vault->written[i]->value);
    }
    replace_text(out, "systemData.createdBy", vault->created_by);
    replace_text(out, "systemData.createdByType", vault->created_by_type);
    replace_text(out, "systemData.lastModifiedBy", vault->updated_by);
    replace_text(out, "systemData.lastModifiedByType", vault->updated_by_type);
}

static void add_details(struct kl_cli *cli, const char *name, json_t *out)
{
    Kluis__V1__VaultGetRequest request = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    json_t *properties = json_object_get(out, "properties");
    const Kluis__V1__VaultGetResponse *r;
    json_t *policies = NULL;
    void *response = NULL;

    add_addresses(cli, out);
    request.name = kl_cli_pb(name);
    if (kl_cli_rpc(cli, KL_RPC(Vaults, Get), &request, NULL, kl_cli_probe_ms(cli), &response) !=
        KLUIS_OK) {
        return;
    }
    r = response;
    if (r->vault != NULL) {
        put_recorded(out, r->vault);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    if (kl_cli_policies(cli, name, &policies) == KLUIS_OK) {
        for (size_t i = 0; i < json_array_size(policies); i++) {
            kl_cli_put(json_array_get(policies, i), "tenantId",
                       json_incref(json_object_get(properties, "tenantId")));
            kl_cli_put(json_array_get(policies, i), "applicationId", json_null());
        }
        kl_cli_put(properties, "accessPolicies", policies);
    }
}

static json_t *detailed_json(struct kl_cli *cli, const struct kluis_vault *vault)
{
    json_t *out = kl_cli_vault_json(vault);

    if (vault->deleted_ms == 0 && wants_details(cli, out)) {
        add_details(cli, vault->name, out);
        kl_cli_put_firewall(json_object_get(out, "properties"), vault->firewall);
    }
    return out;
}

void kl_cli_vault_add(struct kl_cli *cli, const char *name, json_t *to)
{
    struct kluis_vault *vault = NULL;

    if (wants_details(cli, to) && kluis_vault_get(cli->client, name, 0, &vault) == KLUIS_OK) {
        if (json_object_update_missing_new(to, detailed_json(cli, vault)) != 0) {
            (void)kl_cli_must(NULL);
        }
        kluis_vault_free(vault);
    }
}

int kl_cli_vault_print(struct kl_cli *cli, enum kluis_status st, struct kluis_vault *vault)
{
    int code;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    /* Released scripts read the fields of a TSV row by position, so it omits the size at the end. */
    code = kl_cli_print(cli, detailed_json(cli, vault), live,
                        sizeof live / sizeof live[0] - (cli->settings.output == KL_OUTPUT_TSV));
    kluis_vault_free(vault);
    return code;
}

/* ---------------------------------------------------------------- resource group and location */

/* One of the options --resource-group, --location and --subscription, with its name for messages
 * and the vault's actual value. */
struct place {
    enum kl_cli_opt option;
    const char *what;
    const char *has;
};
enum { PLACES_N = 3 };

/* Returns true if the vault does not match --resource-group, --location or --subscription, and sets
 * *where to the first mismatch. */
static bool is_elsewhere(const struct kl_cli *cli, const struct kluis_vault *vault,
                         struct place *where)
{
    const struct place places[PLACES_N] = {
        {KL_OPT_RESOURCE_GROUP, "resource group", vault->resource_group},
        {KL_OPT_LOCATION, "location", vault->location},
        {KL_OPT_SUBSCRIPTION, "subscription", vault->subscription},
    };

    for (size_t i = 0; i < PLACES_N; i++) {
        const char *wanted = cli->args.text[places[i].option];

        if (wanted != NULL && strcasecmp(wanted, places[i].has) != 0) {
            *where = places[i];
            return true;
        }
    }
    return false;
}

static int check_place(struct kl_cli *cli, const struct kluis_vault *vault)
{
    struct place where;

    return is_elsewhere(cli, vault, &where)
               ? kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                                 "VAULT_NOT_FOUND: there is no vault %s in %s %s; it is in %s",
                                 vault->name, where.what, cli->args.text[where.option], where.has)
               : KL_CLI_OK;
}

static bool is_placed(const struct kl_cli *cli)
{
    return cli->args.given[KL_OPT_RESOURCE_GROUP] || cli->args.given[KL_OPT_LOCATION] ||
           cli->args.given[KL_OPT_SUBSCRIPTION];
}

/* Checks, before a change, that the vault matches --resource-group, --location and --subscription.
 * Sends no request if none of them is given. */
static int fetch_and_check_place(struct kl_cli *cli, bool deleted)
{
    const struct kl_cli_args *a = &cli->args;
    struct kluis_vault *vault = NULL;
    enum kluis_status st;
    int code;

    if (!is_placed(cli)) {
        return KL_CLI_OK;
    }
    st = deleted ? kluis_vault_get_deleted(cli->client, a->text[KL_OPT_NAME], 0, &vault)
                 : kluis_vault_get(cli->client, a->text[KL_OPT_NAME], 0, &vault);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = check_place(cli, vault);
    kluis_vault_free(vault);
    return code;
}

/* ---------------------------------------------------------------- the firewall */

/* Returns the call options for the command's firewall options, if it has any. `rules` is the option
 * with the IP rules, and the result points to *firewall. */
static struct kluis_call_options firewall_of(const struct kl_cli *cli, enum kl_cli_opt rules,
                                             uint64_t flags, struct kluis_firewall *firewall)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kluis_call_options none = {.size = sizeof none};
    const struct kluis_call_options call = {
        .size = sizeof call, .flags = flags, .firewall = firewall};

    *firewall = (struct kluis_firewall){
        .default_action = a->text[KL_OPT_DEFAULT_ACTION],
        .bypass = a->text[KL_OPT_BYPASS],
        .public_network_access = a->text[KL_OPT_PUBLIC_NETWORK_ACCESS],
        .ip_rules = a->words + a->words_of[rules].at,
        .ip_rules_n = a->words_of[rules].n,
    };
    return a->given[rules] || a->given[KL_OPT_DEFAULT_ACTION] || a->given[KL_OPT_BYPASS] ||
                   a->given[KL_OPT_PUBLIC_NETWORK_ACCESS]
               ? call
               : none;
}

static size_t rules_of(const struct kluis_vault *vault)
{
    return vault->firewall == NULL ? 0 : vault->firewall->ip_rules_n;
}

static bool is_open(const struct kluis_vault *vault)
{
    return vault->firewall == NULL ||
           (strcasecmp(vault->firewall->default_action, "Allow") == 0 &&
            strcasecmp(vault->firewall->public_network_access, "Disabled") != 0);
}

/* Reports rules that were given to a vault whose default action is Allow. `before` is the vault
 * before the change, or NULL. If it had no firewall, the change should have set Deny. */
static void warn_if_open(struct kl_cli *cli, const struct kluis_vault *before,
                         const struct kluis_vault *vault)
{
    if (rules_of(vault) == 0 || !is_open(vault)) {
        return;
    }
    if (before != NULL && before->firewall == NULL) {
        kl_cli_fall_short(cli,
                          "the rules have no effect, because a node of an earlier release has left "
                          "the vault open; run kluis vault update --name %s --default-action Deny",
                          vault->name);
    } else {
        kl_cli_warn(cli,
                    "kluis: warning: the rules have no effect while the default action is Allow; "
                    "run kluis vault update --name %s --default-action Deny\n",
                    vault->name);
    }
}

enum overlap { SAME = 1, WIDER = 2, NARROWER = 4 };

/* Returns a rule of the vault that relates to the range in one of the ways in `wanted`, or NULL. */
static const char *find_rule(const struct kluis_vault *vault, const char *text, unsigned wanted)
{
    struct kl_ip_range range, rule;

    if (kl_ip_range_parse(kl_bytes_str(text), &range) != KL_OK) {
        return NULL;
    }
    for (size_t i = 0; i < rules_of(vault); i++) {
        const char *each = vault->firewall->ip_rules[i];

        if (kl_ip_range_parse(kl_bytes_str(each), &rule) == KL_OK &&
            (kl_ip_range_contains(&rule, &range.first) ||
             kl_ip_range_contains(&range, &rule.first)) &&
            (wanted & (rule.prefix == range.prefix  ? SAME
                       : rule.prefix < range.prefix ? WIDER
                                                    : NARROWER)) != 0) {
            return each;
        }
    }
    return NULL;
}

/* Reports addresses that were to be removed and are still admitted. Narrower rules may replace a
 * removed one, so they count only for a range that was no rule. */
static int check_removed(struct kl_cli *cli, const struct kluis_vault *before,
                         const struct kluis_vault *after, const struct kluis_firewall *removed)
{
    bool unknown = false;

    if (is_open(after)) {
        return kl_cli_complain(cli, KL_CLI_PARTIAL,
                               "the vault still admits every address, because its default action "
                               "is Allow; run kluis vault update --name %s --default-action Deny",
                               after->name);
    }
    for (size_t i = 0; i < removed->ip_rules_n; i++) {
        const char *range = removed->ip_rules[i];
        const bool was_rule = find_rule(before, range, SAME) != NULL;
        const char *wider = find_rule(after, range, WIDER);
        const char *narrower = was_rule ? NULL : find_rule(after, range, NARROWER);

        if (wider != NULL) {
            return kl_cli_complain(cli, KL_CLI_PARTIAL,
                                   "the rule %s still admits %s; replace it with narrower rules",
                                   wider, range);
        }
        if (narrower != NULL) {
            return kl_cli_complain(cli, KL_CLI_PARTIAL,
                                   "the rule %s still admits a part of %s; remove that rule too",
                                   narrower, range);
        }
        unknown = unknown || !was_rule;
    }
    if (unknown) {
        kl_cli_warn(cli, "kluis: warning: a given range is not a rule of the vault; run kluis "
                         "vault network-rule list\n");
    }
    return KL_CLI_OK;
}

static int change_rules(struct kl_cli *cli, uint64_t flags)
{
    static const struct kluis_vault_update nothing;
    const char *name = cli->args.text[KL_OPT_NAME];
    struct kluis_firewall firewall;
    const struct kluis_call_options call = firewall_of(cli, KL_OPT_IP_ADDRESS, flags, &firewall);
    struct kluis_vault *before = NULL, *vault = NULL;
    enum kluis_status st = kluis_vault_get(cli->client, name, 0, &before);
    const int code = st == KLUIS_OK ? check_place(cli, before) : kl_cli_failed(cli, st);

    if (st != KLUIS_OK || code != KL_CLI_OK) {
        kluis_vault_free(before);
        return code;
    }
    st = kluis_vault_update_ex(cli->client, name, &nothing, NULL, &call, 0, &vault);
    if (st == KLUIS_OK && flags != 0) {
        cli->shortfall = check_removed(cli, before, vault, &firewall);
    } else if (st == KLUIS_OK && is_open(before) && !is_open(vault)) {
        kl_cli_warn(cli, "kluis: the vault %s now refuses every address that has no rule\n", name);
    } else if (st == KLUIS_OK) {
        warn_if_open(cli, before, vault);
    }
    kluis_vault_free(before);
    return kl_cli_vault_print(cli, st, vault);
}

int kl_cli_network_rule_add(struct kl_cli *cli)
{
    return change_rules(cli, 0);
}

int kl_cli_network_rule_remove(struct kl_cli *cli)
{
    return change_rules(cli, KLUIS_CALL_REMOVE_IP_RULES);
}

int kl_cli_network_rule_list(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"DefaultAction", "defaultAction"}, {"Bypass", "bypass"}, {"IpRules", "ipRules[].value"}};
    struct kluis_vault *vault = NULL;
    const enum kluis_status st =
        kluis_vault_get(cli->client, cli->args.text[KL_OPT_NAME], 0, &vault);
    int code = st == KLUIS_OK ? check_place(cli, vault) : kl_cli_failed(cli, st);

    if (st == KLUIS_OK && code == KL_CLI_OK) {
        json_t *whole = kl_cli_vault_json(vault);

        if (vault->firewall == NULL) {
            add_details(cli, vault->name, whole); /* The vault may store a bypass setting. */
        }
        code = kl_cli_print(cli, kl_cli_path(whole, "properties.networkAcls"),
                            KL_CLI_COLUMNS(columns));
        json_decref(whole);
    }
    kluis_vault_free(vault);
    return code;
}

/* ---------------------------------------------------------------- one vault */

static int show(struct kl_cli *cli, enum kluis_status st, struct kluis_vault *vault)
{
    int code = st == KLUIS_OK ? check_place(cli, vault) : KL_CLI_OK;

    if (code != KL_CLI_OK) {
        kluis_vault_free(vault);
        return code;
    }
    return kl_cli_vault_print(cli, st, vault);
}

static struct kluis_vault_access access_of(const struct kl_cli *cli)
{
    return (struct kluis_vault_access){
        .set_role_based = cli->args.given[KL_OPT_ROLE_BASED],
        .role_based = cli->args.number[KL_OPT_ROLE_BASED] != 0,
        .purge_approvals = (uint32_t)cli->args.number[KL_OPT_PURGE_APPROVALS],
    };
}

int kl_cli_vault_create(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    struct kluis_vault_options options = {
        .subscription = a->text[KL_OPT_SUBSCRIPTION],
        .resource_group = a->text[KL_OPT_RESOURCE_GROUP],
        .location = a->text[KL_OPT_LOCATION],
        .retention_days = (uint32_t)a->number[KL_OPT_RETENTION_DAYS],
        .purge_protection = a->number[KL_OPT_PURGE_PROTECTION] != 0,
        .tags = a->tags,
        .tags_n = a->tags_n,
    };
    const struct kluis_vault_access access = access_of(cli);
    struct kluis_vault *vault = NULL;
    struct kluis_firewall firewall;
    const struct kluis_call_options call = firewall_of(cli, KL_OPT_NETWORK_ACLS_IPS, 0, &firewall);
    const enum kluis_status st = kluis_vault_create_ex(cli->client, a->text[KL_OPT_NAME], &options,
                                                       &access, &call, 0, &vault);

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    warn_if_open(cli, NULL, vault);
    if (!vault->role_based && a->number[KL_OPT_NO_SELF_PERMS] == 0) {
        kl_cli_policy_of_creator(cli, vault->name);
    }
    return kl_cli_vault_print(cli, st, vault);
}

int kl_cli_vault_show(struct kl_cli *cli)
{
    struct kluis_vault *vault = NULL;
    enum kluis_status st = kluis_vault_get(cli->client, cli->args.text[KL_OPT_NAME], 0, &vault);

    return show(cli, st, vault);
}

int kl_cli_vault_update(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    struct kluis_vault_update update = {
        .set_tags = a->given[KL_OPT_TAGS],
        .tags = a->tags,
        .tags_n = a->tags_n,
        .enable_purge_protection = a->number[KL_OPT_PURGE_PROTECTION] != 0,
        .retention_days = (uint32_t)a->number[KL_OPT_RETENTION_DAYS],
    };
    const struct kluis_vault_access access = access_of(cli);
    struct kluis_firewall firewall;
    const struct kluis_call_options call =
        firewall_of(cli, KL_OPT_NETWORK_ACLS_IPS,
                    a->given[KL_OPT_NETWORK_ACLS_IPS] ? KLUIS_CALL_REPLACE_IP_RULES : 0, &firewall);
    struct kluis_vault *before = NULL, *vault = NULL;
    enum kluis_status st;
    int code;

    if (a->given[KL_OPT_PURGE_PROTECTION] && !update.enable_purge_protection) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--enable-purge-protection accepts only true, because purge "
                               "protection cannot be turned off; omit the option");
    }
    code = fetch_and_check_place(cli, false);
    if (code != KL_CLI_OK) {
        return code;
    }
    if (firewall.ip_rules_n != 0 && firewall.default_action == NULL &&
        kluis_vault_get(cli->client, a->text[KL_OPT_NAME], 0, &before) != KLUIS_OK) {
        before = NULL; /* The update itself does not need vaults/get. */
    }
    st = kluis_vault_update_ex(cli->client, a->text[KL_OPT_NAME], &update, &access, &call, 0,
                               &vault);
    if (st == KLUIS_OK && a->given[KL_OPT_NETWORK_ACLS_IPS]) {
        warn_if_open(cli, before, vault);
    }
    kluis_vault_free(before);
    if (st == KLUIS_OK && a->given[KL_OPT_VERSION_DELETION]) {
        kluis_vault_free(vault);
        vault = NULL;
        st = kluis_vault_set_version_deletion(cli->client, a->text[KL_OPT_NAME],
                                              a->number[KL_OPT_VERSION_DELETION] != 0, 0, &vault);
    }
    if (st == KLUIS_OK && a->given[KL_OPT_PURGE_APPROVALS] &&
        access.purge_approvals < vault->purge_approvals) {
        kl_cli_fall_short(cli,
                          "--purge-approvals stays at %u, because the number cannot be lowered",
                          (unsigned)vault->purge_approvals);
    }
    return kl_cli_vault_print(cli, st, vault);
}

int kl_cli_vault_schedule_backup(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kluis_backup_schedule schedule = {
        .every_s = a->number[KL_OPT_EVERY] / 1000,
        .first_s = a->number[KL_OPT_AT],
        .keep = (uint32_t)a->number[KL_OPT_KEEP],
    };
    struct kluis_vault *vault = NULL;
    enum kluis_status st;

    if (a->given[KL_OPT_EVERY] == a->given[KL_OPT_NEVER]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "give either --every or --never");
    }
    st = kluis_vault_schedule_backup(cli->client, a->text[KL_OPT_NAME],
                                     a->given[KL_OPT_NEVER] ? NULL : &schedule, 0, &vault);
    return kl_cli_vault_print(cli, st, vault);
}

int kl_cli_vault_delete(struct kl_cli *cli)
{
    struct kluis_vault *vault = NULL;
    int code = fetch_and_check_place(cli, false);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_vault_delete(cli->client, cli->args.text[KL_OPT_NAME], 0, &vault);
    return kl_cli_vault_print(cli, st, vault);
}

int kl_cli_vault_show_deleted(struct kl_cli *cli)
{
    struct kluis_vault *vault = NULL;
    enum kluis_status st =
        kluis_vault_get_deleted(cli->client, cli->args.text[KL_OPT_NAME], 0, &vault);

    return show(cli, st, vault);
}

int kl_cli_vault_recover(struct kl_cli *cli)
{
    struct kluis_vault *vault = NULL;
    int code = fetch_and_check_place(cli, true);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_vault_recover(cli->client, cli->args.text[KL_OPT_NAME], 0, &vault);
    return kl_cli_vault_print(cli, st, vault);
}

int kl_cli_vault_purge(struct kl_cli *cli)
{
    int code = fetch_and_check_place(cli, true);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_vault_purge(cli->client, cli->args.text[KL_OPT_NAME], 0);
    return st == KLUIS_OK ? KL_CLI_OK
                          : kl_cli_purge_failed(cli, st, cli->args.text[KL_OPT_NAME], "vault",
                                                cli->args.text[KL_OPT_NAME]);
}

/* Lists the vaults that match --resource-group, --location and --subscription, up to
 * --maxresults. */
static int list(struct kl_cli *cli, bool deleted)
{
    uint64_t left =
        cli->args.given[KL_OPT_MAXRESULTS] ? cli->args.number[KL_OPT_MAXRESULTS] : UINT64_MAX;
    json_t *out = kl_cli_must(json_array());
    struct kl_cli_progress *progress = kl_cli_progress_start(cli, "listing vaults");
    struct kl_cli_vault_walk walk = {.deleted = deleted};
    json_t *seen = kl_cli_must(json_object());
    enum kluis_status st = KLUIS_OK;
    int code;

    while (!walk.done && left != 0 && st == KLUIS_OK) {
        uint32_t size = left < KL_PAGE_MAX && !is_placed(cli) ? (uint32_t)left : KL_PAGE_MAX;
        struct kluis_vault_list *page = NULL;

        st = kl_cli_vault_walk_next(cli, &walk, size, &page);
        for (size_t i = 0; page != NULL && i < page->n && left != 0; i++) {
            struct place where;

            if (is_elsewhere(cli, page->items[i], &where) ||
                !kl_cli_vault_is_new(seen, page->items[i]->name)) {
                continue;
            }
            left--;
            if (json_array_append_new(out, kl_cli_vault_json(page->items[i])) != 0) {
                (void)kl_cli_must(NULL);
            }
        }
        kluis_vault_list_free(page);
    }
    json_decref(seen);
    kl_cli_progress_end(progress);
    if (st != KLUIS_OK) {
        json_decref(out);
        return kl_cli_failed(cli, st);
    }
    if (!deleted && wants_details(cli, out)) {
        add_addresses(cli, out);
    }
    code = deleted ? kl_cli_print(cli, out, KL_CLI_COLUMNS(deleted_rows))
                   : kl_cli_print(cli, out, KL_CLI_COLUMNS(rows));
    return code != KL_CLI_OK ? code
                             : kl_cli_vault_walk_report(cli, &walk, cli->args.text[KL_OPT_LOCATION],
                                                        "are missing from this list");
}

int kl_cli_vault_list(struct kl_cli *cli)
{
    return list(cli, false);
}

int kl_cli_vault_list_deleted(struct kl_cli *cli)
{
    return list(cli, true);
}
