/*
 * Converts vaults and secrets to JSON with the field names of az.
 */
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"

#include <stdlib.h>
#include <string.h>

static json_t *tags_json(const struct kluis_tag *tags, size_t n)
{
    json_t *out = kl_cli_must(json_object());

    for (size_t i = 0; i < n; i++) {
        kl_cli_put(out, tags[i].key, json_string(tags[i].value));
    }
    return out;
}

json_t *kl_cli_id(const char *vault, const char *collection, const char *name, const char *version)
{
    json_t *out = json_sprintf("kluis://%s/%s/%s%s%s", vault, collection, name,
                               version == NULL ? "" : "/", version == NULL ? "" : version);

    return kl_cli_must(out);
}

void kl_cli_put_recovery_id(json_t *object, const char *vault, const char *collection,
                            const char *name)
{
    if (json_object_get(object, "deletedDate") != NULL) {
        kl_cli_put(object, "recoveryId",
                   json_sprintf("kluis://%s/deleted%s/%s", vault, collection, name));
    }
}

void kl_cli_put_nulls(json_t *object, const char *names)
{
    while (*names != '\0') {
        const size_t n = strcspn(names, " ");

        if (json_object_setn_new(object, names, n, json_null()) != 0) {
            (void)kl_cli_must(NULL);
        }
        names += n + (names[n] == ' ');
    }
}

void kl_cli_put_lifecycle(json_t *object, const struct kl_cli_lifecycle *life)
{
    json_t *attributes = kl_cli_must(json_object());

    kl_cli_put(attributes, "enabled", json_boolean(life->enabled));
    kl_cli_put(attributes, "created", kl_cli_date(life->created_ms / 1000));
    kl_cli_put(attributes, "updated", kl_cli_date(life->updated_ms / 1000));
    kl_cli_put(attributes, "notBefore", kl_cli_date(life->not_before_s));
    kl_cli_put(attributes, "expires", kl_cli_date(life->expires_s));
    kl_cli_put(attributes, "recoverableDays", json_integer(life->recoverable_days));
    kl_cli_put(attributes, "recoveryLevel", kl_cli_text(life->recovery_level));
    kl_cli_put(object, "attributes", attributes);
    if (life->deleted_ms != 0) {
        kl_cli_put(object, "deletedDate", kl_cli_date(life->deleted_ms / 1000));
        kl_cli_put(object, "scheduledPurgeDate", kl_cli_date(life->scheduled_purge_ms / 1000));
    }
    kl_cli_put(object, "tags", tags_json(life->tags, life->tags_n));
}

static json_t *restore_json(const struct kluis_vault *v)
{
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "state", kl_cli_text("in progress"));
    kl_cli_put(out, "objects", json_integer((json_int_t)v->restore_objects));
    kl_cli_put(out, "updated", kl_cli_date(v->restore_updated_ms / 1000));
    kl_cli_put(out, "expires", kl_cli_date(v->restore_expires_ms / 1000));
    return out;
}

/* Adds the three enabledFor* properties, which the gateway stores as words in the tag
 * hidden-enabled-for (see server/gateway/arm/vaults.c). */
static void put_enabled_for(json_t *properties, const json_t *tags)
{
    static const struct {
        const char *property, *word;
    } switches[] = {{"enabledForDeployment", "deployment"},
                    {"enabledForDiskEncryption", "disk-encryption"},
                    {"enabledForTemplateDeployment", "template-deployment"}};
    const char *words = json_string_value(json_object_get(tags, "hidden-enabled-for"));

    for (size_t i = 0; i < sizeof switches / sizeof switches[0]; i++) {
        kl_cli_put(properties, switches[i].property,
                   json_boolean(words != NULL && kl_cli_is_choice(words, switches[i].word)));
    }
}

json_t *kl_cli_network_acls(const struct kluis_firewall *firewall)
{
    json_t *rules = kl_cli_must(json_array());

    for (size_t i = 0; firewall != NULL && i < firewall->ip_rules_n; i++) {
        if (json_array_append_new(
                rules, json_pack("{s:o}", "value", kl_cli_text(firewall->ip_rules[i]))) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    return kl_cli_must(json_pack("{s:o,s:o,s:o,s:[]}", "bypass",
                                 kl_cli_text(firewall == NULL ? "AzureServices" : firewall->bypass),
                                 "defaultAction",
                                 kl_cli_text(firewall == NULL ? "Allow" : firewall->default_action),
                                 "ipRules", rules, "virtualNetworkRules"));
}

void kl_cli_put_firewall(json_t *properties, const struct kluis_firewall *firewall)
{
    if (firewall != NULL) {
        kl_cli_put(properties, "networkAcls", kl_cli_network_acls(firewall));
        kl_cli_put(properties, "publicNetworkAccess", kl_cli_text(firewall->public_network_access));
    }
}

/* Adds the fields of az's vault resource. Those that need another request are set to null here, and
 * vaults/vault.c fills them in. */
static void put_resource_fields(json_t *out, const struct kluis_vault *v)
{
    json_t *properties = json_object_get(out, "properties");
    json_t *system;

    if (v->deleted_ms != 0) {
        kl_cli_put(out, "type", json_string("Microsoft.KeyVault/deletedVaults"));
        kl_cli_put(properties, "location", kl_cli_text(v->location));
        kl_cli_put(properties, "purgeProtectionEnabled", json_boolean(v->purge_protection));
        kl_cli_put(properties, "tags", tags_json(v->tags, v->tags_n));
    } else {
        kl_cli_put(out, "type", json_string("Microsoft.KeyVault/vaults"));
    }
    put_enabled_for(properties, json_object_get(out, "tags"));
    kl_cli_put(properties, "provisioningState", json_string("Succeeded"));
    kl_cli_put(properties, "publicNetworkAccess", json_string("Enabled"));
    kl_cli_put_nulls(properties, "accessPolicies networkAcls sku tenantId vaultUri createMode "
                                 "hsmPoolResourceId privateEndpointConnections");
    kl_cli_put_firewall(properties, v->firewall);
    system = kl_cli_must(json_pack("{s:o,s:o}", "createdAt", kl_cli_date(v->created_ms / 1000),
                                   "lastModifiedAt", kl_cli_date(v->updated_ms / 1000)));
    kl_cli_put_nulls(system, "createdBy createdByType lastModifiedBy lastModifiedByType");
    kl_cli_put(out, "systemData", system);
}

json_t *kl_cli_vault_json(const struct kluis_vault *v)
{
    json_t *out = kl_cli_must(json_object());
    json_t *properties = kl_cli_must(json_object());

    kl_cli_put(out, "id",
               json_sprintf("/subscriptions/%s/resourceGroups/%s/providers/Microsoft.KeyVault/"
                            "vaults/%s",
                            v->subscription, v->resource_group, v->name));
    kl_cli_put(out, "name", kl_cli_text(v->name));
    kl_cli_put(out, "location", kl_cli_text(v->location));
    kl_cli_put(out, "resourceGroup", kl_cli_text(v->resource_group));
    kl_cli_put(out, "subscription", kl_cli_text(v->subscription));
    kl_cli_put(properties, "vaultId", kl_cli_text(v->id));
    kl_cli_put(properties, "enableSoftDelete", json_true());
    kl_cli_put(properties, "softDeleteRetentionInDays", json_integer(v->retention_days));
    kl_cli_put(properties, "enablePurgeProtection", json_boolean(v->purge_protection));
    kl_cli_put(properties, "enableRbacAuthorization", json_boolean(v->role_based));
    if (v->purge_approvals != 0) {
        kl_cli_put(properties, "purgeApprovals", json_integer(v->purge_approvals));
    }
    if (v->backup_schedule != NULL) {
        const struct kluis_backup_schedule *s = v->backup_schedule;
        json_t *backup = kl_cli_must(json_object());

        kl_cli_put(backup, "everyHours", json_real((double)s->every_s / 3600));
        kl_cli_put(backup, "first", kl_cli_date(s->first_s));
        kl_cli_put(backup, "keep", json_integer(s->keep));
        kl_cli_put(backup, "next", kl_cli_date(s->next_ms / 1000));
        kl_cli_put(backup, "failed", kl_cli_date(s->failed_ms / 1000));
        kl_cli_put(backup, "failure", kl_cli_text(s->failure));
        kl_cli_put(properties, "backupSchedule", backup);
    }
    if (v->version_deletion) {
        kl_cli_put(properties, "enableVersionDeletion", json_true());
    }
    kl_cli_put(properties, "created", kl_cli_date(v->created_ms / 1000));
    kl_cli_put(properties, "updated", kl_cli_date(v->updated_ms / 1000));
    if (v->size_bytes != 0) {
        kl_cli_put(properties, "sizeBytes", json_integer((json_int_t)v->size_bytes));
    }
    if (v->restore_left_out != 0) {
        kl_cli_put(properties, "restoreLeftOut", json_integer((json_int_t)v->restore_left_out));
    }
    if (v->restore_expires_ms != 0) {
        kl_cli_put(properties, "restore", restore_json(v));
    }
    if (v->last_backup_ms != 0) {
        kl_cli_put(properties, "lastBackup", kl_cli_date(v->last_backup_ms / 1000));
    }
    if (v->deleted_ms != 0) {
        kl_cli_put(properties, "deletionDate", kl_cli_date(v->deleted_ms / 1000));
        kl_cli_put(properties, "scheduledPurgeDate", kl_cli_date(v->scheduled_purge_ms / 1000));
    }
    if (v->mirror[0] != '\0') {
        kl_cli_put(properties, "mirror", kl_cli_text(v->mirror));
    }
    /* The leader's region is reported for a single vault, but not in a list. */
    if (v->leader_region[0] != '\0') {
        kl_cli_put(properties, "leaderRegion", kl_cli_text(v->leader_region));
    }
    if (v->mirror[0] != '\0' && v->leader_region[0] != '\0') {
        kl_cli_put(properties, "mirrorCurrent", json_boolean(v->mirror_current));
        kl_cli_put(properties, "mirrorLagEntries", json_integer((json_int_t)v->mirror_lag));
    }
    kl_cli_put(out, "properties", properties);
    kl_cli_put(out, "tags", tags_json(v->tags, v->tags_n));
    put_resource_fields(out, v);
    return out;
}

static void put_value(struct kl_cli *cli, json_t *out, const struct kluis_secret *s,
                      const char *encoding)
{
    const char *text = (const char *)s->value;
    size_t n = s->value_len;

    if (encoding == NULL || strcmp(encoding, "utf-8") == 0) {
        encoding = kl_cli_utf8(s->value, s->value_len) ? "utf-8" : "base64";
    }
    if (strcmp(encoding, "utf-8") != 0) {
        text = strcmp(encoding, "hex") == 0 ? kl_cli_hex(cli, s->value, s->value_len)
                                            : kl_cli_base64(cli, s->value, s->value_len);
        n = strlen(text);
    }
    kl_cli_put(out, "value", json_stringn(text, n));
    kl_cli_put(out, "valueEncoding", json_string(encoding));
}

json_t *kl_cli_secret_json(struct kl_cli *cli, const struct kluis_secret *s, const char *encoding)
{
    const struct kl_cli_lifecycle life = KL_CLI_LIFECYCLE(s);
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "id", kl_cli_id(s->vault, "secrets", s->name, s->version));
    kl_cli_put(out, "name", kl_cli_text(s->name));
    kl_cli_put(out, "vault", kl_cli_text(s->vault));
    kl_cli_put(out, "version", kl_cli_text(s->version));
    if (s->value != NULL) {
        put_value(cli, out, s, encoding);
    }
    kl_cli_put(out, "contentType", kl_cli_text(s->content_type));
    kl_cli_put_lifecycle(out, &life);
    kl_cli_put(out, "managed", s->managed ? json_true() : json_null());
    kl_cli_put(out, "kid",
               s->managed ? kl_cli_id(s->vault, "keys", s->name, s->version) : json_null());
    kl_cli_put_recovery_id(out, s->vault, "secrets", s->name);
    return out;
}
