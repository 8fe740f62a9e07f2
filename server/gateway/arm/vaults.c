/*
 * Serves vaults as Resource Manager resources. Settings that kluis cannot enforce, such as
 * virtual network rules and private endpoints, are refused, because a client would otherwise assume
 * that they are in effect.
 */
#include "server/gateway/arm/arm.h"
#include "server/gateway/arm/conditions.h"
#include "server/gateway/arm/firewall.h"
#include "server/gateway/odata.h"

#include "common/names.h"

#include <strings.h>

/* A page has PAGE vaults by default. It ends early at PAGE_POLICIES access policies, because each
 * takes kilobytes as JSON. */
enum { PAGE = 50, PAGE_POLICIES = 4 * KL_ACCESS_POLICIES_MAX };

/* ---- finding vaults ---- */

const char *kl_arm_vault_id(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    return kl_gate_text(x, "%s/providers/Microsoft.KeyVault/vaults/%s",
                        kl_arm_group_id(x, vault->subscription, vault->resource_group),
                        vault->name);
}

static bool is_in(const Kluis__V1__Vault *vault, const char *subscription, const char *group)
{
    return (subscription[0] == '\0' || strcasecmp(vault->subscription, subscription) == 0) &&
           (group[0] == '\0' || strcasecmp(vault->resource_group, group) == 0);
}

static struct kl_arm_heard list(struct kl_exchange *x, const struct kl_arm_walk *walk,
                                const char *token, size_t page_size)
{
    Kluis__V1__VaultListDeletedRequest gone = KLUIS__V1__VAULT_LIST_DELETED_REQUEST__INIT;
    Kluis__V1__VaultListRequest live = KLUIS__V1__VAULT_LIST_REQUEST__INIT;

    gone.page_token = live.page_token = kl_arm_packed(token);
    gone.page_size = live.page_size = (uint32_t)page_size;
    /* The walk filters too, because an invalid name is not sent and ListDeleted has no filters. */
    if (kl_subscription_check(walk->subscription, NULL) == KL_OK) {
        live.subscription = kl_arm_packed(walk->subscription);
    }
    if (kl_resource_group_check(walk->group, NULL) == KL_OK) {
        live.resource_group = kl_arm_packed(walk->group);
    }
    return walk->deleted ? kl_arm_call(x, KL_RPC(Vaults, ListDeleted), &gone.base)
                         : kl_arm_call(x, KL_RPC(Vaults, List), &live.base);
}

/*
 * Returns the token of a walk that stopped after the first n vaults of the RPC page `token`. It has
 * the form "NAME.TOKEN": continue after the vault NAME in the RPC page TOKEN.
 *
 * After vaults have been created, that page could end before NAME, and the next one would repeat
 * vaults. A client therefore gets the RPC page that starts right after NAME.
 */
static const char *walk_token(struct kl_exchange *x, const struct kl_arm_walk *walk,
                              const char *token, size_t n, const char *last)
{
    const Kluis__V1__VaultListResponse *seen =
        walk->paged && n != 0 ? list(x, walk, token, n).response : NULL;

    if (seen != NULL && seen->n_vaults == n && seen->next_page_token[0] != '\0' &&
        strcmp(seen->vaults[n - 1]->name, last) == 0) {
        return kl_gate_text(x, ".%s", seen->next_page_token);
    }
    return kl_gate_text(x, "%s.%s", last, token);
}

struct kl_arm_heard kl_arm_walk(struct kl_exchange *x, struct kl_arm_walk *walk)
{
    const char *dot = strchr(walk->token, '.');
    const char *token = dot == NULL ? "" : dot + 1;
    const char *last =
        dot == NULL ? "" : kl_gate_text(x, "%.*s", (int)(dot - walk->token), walk->token);
    struct kl_arm_heard heard;

    do {
        const Kluis__V1__VaultListResponse *page;

        heard = list(x, walk, token, KL_PAGE_MAX);
        page = heard.response; /* The response of ListDeleted has the same layout. */
        if (page == NULL) {
            return heard;
        }
        for (size_t i = 0; i < page->n_vaults; i++) {
            const Kluis__V1__Vault *vault = page->vaults[i];

            if (strcasecmp(vault->name, last) <= 0) {
                continue;
            }
            if (is_in(vault, walk->subscription, walk->group) && !walk->see(x, vault, walk->arg)) {
                walk->token = walk_token(x, walk, token, i, last);
                return heard;
            }
            last = vault->name;
        }
        token = page->next_page_token;
        last = "";
    } while (token[0] != '\0');
    walk->token = "";
    return heard;
}

void kl_arm_no_vault(struct kl_exchange *x)
{
    kl_gate_refuse(x, 404, "ResourceNotFound", NULL,
                   "The Resource 'Microsoft.KeyVault/vaults/%s' under resource group '%s' was not "
                   "found. For more details please go to "
                   "https://aka.ms/ARMResourceNotFoundFix",
                   x->args[2] == NULL ? "" : x->args[2], x->args[1] == NULL ? "" : x->args[1]);
}

static struct kl_arm_heard get_vault(struct kl_exchange *x, const Kluis__V1__Vault **out)
{
    Kluis__V1__VaultGetRequest r = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.name = kl_data_arg(x, 2);
    heard = kl_arm_call(x, KL_RPC(Vaults, Get), &r.base);
    *out = heard.response == NULL ? NULL
                                  : ((const Kluis__V1__VaultGetResponse *)heard.response)->vault;
    return heard;
}

const Kluis__V1__Vault *kl_arm_vault(struct kl_exchange *x)
{
    const Kluis__V1__Vault *vault;
    const struct kl_arm_heard heard = get_vault(x, &vault);

    if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
        return NULL;
    }
    if (!is_in(vault, x->args[0], x->args[1])) {
        kl_arm_no_vault(x);
        return NULL;
    }
    return vault;
}

/* ---- the enabledFor… flags ---- */

/*
 * A hidden tag that stores which enabledFor… flags are set. In Azure they let virtual machines and
 * deployments read a vault. They have no effect in kluis, but clients compare what they set with
 * what they read.
 */
static const char kept_tag[] = "hidden-enabled-for";
static const struct {
    const char *property, *word;
} flags[] = {{"enabledForDeployment", "deployment"},
             {"enabledForDiskEncryption", "disk-encryption"},
             {"enabledForTemplateDeployment", "template-deployment"}};
enum { FLAGS = sizeof flags / sizeof flags[0] };

static void read_flags(const Kluis__V1__Vault *vault, bool out[FLAGS])
{
    for (size_t i = 0; i < vault->n_tags; i++) {
        for (size_t f = 0; f < FLAGS && strcmp(vault->tags[i]->key, kept_tag) == 0; f++) {
            out[f] = kl_data_is_among(flags[f].word, vault->tags[i]->value);
        }
    }
}

/* ---- writing ---- */

static json_t *tags_json(const Kluis__V1__Vault *vault)
{
    json_t *out = kl_data_tags_json(vault->n_tags, vault->tags);

    (void)json_object_del(out, kept_tag);
    return out;
}

json_t *kl_arm_vault_resource(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:o}", "id", kl_arm_vault_id(x, vault), "name",
                     vault->name, "type", "Microsoft.KeyVault/vaults", "location", vault->location,
                     "tags", tags_json(vault));
}

static json_t *system_data_json(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    json_t *out = json_pack("{s:s, s:s}", "createdAt", kl_arm_time(x, vault->created_ms),
                            "lastModifiedAt", kl_arm_time(x, vault->updated_ms));

    if (vault->created_by[0] != '\0') {
        (void)json_object_set_new(out, "createdBy", json_string(vault->created_by));
        (void)json_object_set_new(out, "createdByType", json_string(vault->created_by_type));
    }
    if (vault->updated_by[0] != '\0') {
        (void)json_object_set_new(out, "lastModifiedBy", json_string(vault->updated_by));
        (void)json_object_set_new(out, "lastModifiedByType", json_string(vault->updated_by_type));
    }
    return out;
}

/* Returns a vault as JSON. Takes ownership of `policies`, which is NULL if the caller may not see
 * them. */
static json_t *vault_json(struct kl_exchange *x, const Kluis__V1__Vault *vault, json_t *policies)
{
    json_t *out = kl_arm_vault_resource(x, vault);
    const char *uri = kl_gate_vault_url(x, vault->name);
    bool enabled[FLAGS] = {false};
    json_t *p;

    p = json_pack("{s:s, s:{s:s, s:s}, s:s, s:s, s:s, s:b, s:b, s:i, s:{s:s, s:s, s:[], s:[]}}",
                  "tenantId", kl_arm_tenant(x), "sku", "family", "A", "name", "standard",
                  "vaultUri", kl_gate_text(x, "%s/", uri), "provisioningState", "Succeeded",
                  "publicNetworkAccess", "Enabled", "enableRbacAuthorization", vault->role_based,
                  "enableSoftDelete", true, "softDeleteRetentionInDays", (int)vault->retention_days,
                  "networkAcls", "bypass", "AzureServices", "defaultAction", "Allow", "ipRules",
                  "virtualNetworkRules");
    /* Like Azure, omit the property when it is false, because clients send back what they
     * read. */
    if (vault->purge_protection) {
        (void)json_object_set_new(p, "enablePurgeProtection", json_true());
    }
    read_flags(vault, enabled);
    for (size_t i = 0; i < FLAGS; i++) {
        (void)json_object_set_new(p, flags[i].property, json_boolean(enabled[i]));
    }
    if (policies != NULL) {
        (void)json_object_set_new(p, "accessPolicies", policies);
    }
    (void)json_object_set_new(out, "properties", p);
    (void)json_object_set_new(out, "systemData", system_data_json(x, vault));
    out = kl_arm_written_show(x, out, vault->n_written, vault->written);
    kl_arm_firewall_show(json_object_get(out, "properties"), vault->firewall);
    return out;
}

static void answer_vault(struct kl_exchange *x, const Kluis__V1__Vault *vault, const char *headers)
{
    struct kl_arm_heard failed;
    json_t *policies = kl_arm_policies(x, vault->name, &failed);

    if (policies == NULL && failed.status != KL_FORBIDDEN) {
        kl_arm_failed(x, &failed);
        return;
    }
    kl_gate_answer(x, 200, headers, vault_json(x, vault, policies));
}

void kl_arm_vault_get(struct kl_exchange *x)
{
    const Kluis__V1__Vault *vault = kl_arm_vault(x);

    /* The policies are read after the ETag, so the tag is never newer than the document. */
    if (vault != NULL) {
        answer_vault(x, vault, kl_arm_etag_header(x, vault));
    }
}

/* ---- lists ---- */

struct shown {
    json_t *values;
    size_t max;
    size_t policies_n; /* Total number of access policies of the vaults in `values`. */
    const char *name;  /* List only the vault with this name; NULL lists all. */
    bool whole;        /* Include each vault's properties and access policies. */
    struct kl_arm_heard failed;
};

/* Returns an entry of a resource list. It has only the optional members that $expand names. */
static json_t *listed_resource(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    const char *expand = kl_gate_query(x, "$expand");
    json_t *out = kl_arm_vault_resource(x, vault);

    if (strstr(expand, "createdTime") != NULL) {
        (void)json_object_set_new(out, "createdTime",
                                  json_string(kl_arm_time(x, vault->created_ms)));
    }
    if (strstr(expand, "changedTime") != NULL) {
        (void)json_object_set_new(out, "changedTime",
                                  json_string(kl_arm_time(x, vault->updated_ms)));
    }
    if (strstr(expand, "provisioningState") != NULL) {
        (void)json_object_set_new(out, "provisioningState", json_string("Succeeded"));
    }
    return out;
}

static bool show(struct kl_exchange *x, const Kluis__V1__Vault *vault, void *arg)
{
    struct shown *s = arg;
    json_t *policies;

    if (s->name != NULL && strcasecmp(s->name, vault->name) != 0) {
        return true;
    }
    if (json_array_size(s->values) == s->max || s->policies_n >= PAGE_POLICIES) {
        return false;
    }
    if (!s->whole) {
        (void)json_array_append_new(s->values, listed_resource(x, vault));
        return true;
    }
    policies = kl_arm_policies(x, vault->name, &s->failed);
    if (s->failed.status == KL_VAULT_NOT_FOUND) {
        s->failed.status = KL_OK; /* The vault was deleted after it was listed, so skip it. */
        return true;
    }
    s->failed.status = s->failed.status == KL_FORBIDDEN ? KL_OK : s->failed.status;
    s->policies_n += json_array_size(policies);
    (void)json_array_append_new(s->values, vault_json(x, vault, policies));
    return s->failed.status == KL_OK;
}

/* Reads the page size from $top. Answers 400 and returns false if it is invalid. */
static bool read_top(struct kl_exchange *x, size_t *out)
{
    const char *top = kl_gate_query(x, "$top");
    uint64_t n = PAGE;

    if (top[0] != '\0' && kl_number_parse(top, 1, 1000, &n) != KL_OK) {
        kl_gate_refuse(x, 400, "BadRequest", NULL, "$top must be a number from 1 to 1000.");
        return false;
    }
    *out = n > KL_PAGE_MAX ? KL_PAGE_MAX : (size_t)n;
    return true;
}

/* Returns the resource group in the path, or "" if the route has none. */
static const char *group_of(const struct kl_exchange *x)
{
    return strstr(x->route->path, "{group}") == NULL ? "" : x->args[1];
}

static void answer_list(struct kl_exchange *x, const char *name, bool whole)
{
    struct shown s = {.name = name, .whole = whole, .failed = {.status = KL_OK}};
    struct kl_arm_walk walk = {.paged = true,
                               .subscription = x->args[0],
                               .group = group_of(x),
                               .token = kl_gate_query(x, "$skiptoken"),
                               .see = show,
                               .arg = &s};
    struct kl_arm_heard heard;

    if (!read_top(x, &s.max)) {
        return;
    }
    s.values = json_array();
    heard = kl_arm_walk(x, &walk);
    heard = heard.status == KL_OK ? s.failed : heard;
    if (heard.status != KL_OK) {
        json_decref(s.values);
        kl_arm_failed(x, &heard);
        return;
    }
    kl_arm_answer_list(x, s.values, walk.token);
}

void kl_arm_vault_list(struct kl_exchange *x)
{
    answer_list(x, NULL, true);
}

/* Lists the resources of a subscription or group. Vaults are the only resource type in this
 * list. */
void kl_arm_resource_list(struct kl_exchange *x)
{
    static const char *const known[] = {"resourceType", "name", NULL};
    struct kl_odata filter;
    const char *type;

    if (!kl_odata_read(x, known, &filter)) {
        return;
    }
    type = kl_odata_get(&filter, "resourceType");
    if (type != NULL && strcasecmp(type, "Microsoft.KeyVault/vaults") != 0) {
        kl_arm_nothing(x);
        return;
    }
    answer_list(x, kl_odata_get(&filter, "name"), false);
}

/* ---- reading the requested state ---- */

struct wanted {
    const Kluis__V1__Vault *now; /* The existing vault, or NULL if there is none. */
    const char *region;
    bool recover;
    uint64_t retention_days; /* 0 if the request does not set the retention. */
    bool purge_protection;
    bool role_based, has_role_based;
    /* If false, the update leaves the tags alone, so that concurrent changes survive. */
    bool has_tags;
    size_t n_tags;
    Kluis__V1__Tag **tags;
    bool has_written; /* If false, the update leaves the verbatim members (`written`) alone. */
    size_t n_written;
    Kluis__V1__Tag **written;
    size_t n_policies;
    Kluis__V1__AccessPolicy **policies;
    bool has_policies;
    Kluis__V1__FirewallChange *firewall; /* NULL leaves the firewall alone. */
    struct kl_arm_condition condition;   /* All zero if the request cannot have one. */
    bool merges; /* The tags or `written` of a PATCH hold values that were copied from `now`. */
};

/* Validates the properties that kluis cannot vary: SKU and soft delete. */
static void read_fixed(struct kl_exchange *x, const json_t *in)
{
    const json_t *sku = kl_data_object(x, in, "sku");
    char *sku_name = kl_arm_packed("standard");
    bool soft_delete = true;

    kl_data_accept(x, sku, "family");
    /* Templates from Azure's early documentation have this property. */
    kl_data_accept(x, in, "enabledForVolumeEncryption");
    kl_data_text(x, sku, "name", &sku_name);
    kl_data_bool(x, in, "enableSoftDelete", &soft_delete);
    if (strcasecmp(sku_name, "standard") != 0 && strcasecmp(sku_name, "premium") != 0) {
        kl_data_wrong(x, "sku.name", "standard or premium");
    }
    if (!soft_delete) {
        kl_data_wrong(x, "enableSoftDelete", "true, because every vault has soft delete");
    }
}

/* Builds the vault's tags: those in the request, plus a hidden tag for the enabledFor… flags. A
 * PATCH keeps the tags and flags that it omits. */
static void read_tags(struct kl_exchange *x, const json_t *properties, bool patch, struct wanted *w)
{
    const bool keeps = patch && w->now != NULL && kl_data_object(x, x->json, "tags") == NULL;
    const size_t room =
        (keeps ? w->now->n_tags : json_object_size(kl_data_get(x, x->json, "tags")));
    Kluis__V1__Tag **tags = kl_arena_array(&x->arena, room + 1, sizeof *tags);
    Kluis__V1__Tag *kept = kl_arena_alloc(&x->arena, sizeof *kept);
    Kluis__V1__Tag **from = NULL;
    bool enabled[FLAGS] = {false};
    const char *words = "";
    size_t n = 0;

    if (keeps) {
        from = w->now->tags;
        n = w->now->n_tags;
    } else {
        kl_data_tags(x, x->json, &n, &from);
    }
    if (patch && w->now != NULL) {
        read_flags(w->now, enabled);
    }
    w->has_tags = !keeps;
    for (size_t i = 0; i < FLAGS; i++) {
        w->has_tags = w->has_tags || kl_data_given(properties, flags[i].property);
        kl_data_bool(x, properties, flags[i].property, &enabled[i]);
        words = enabled[i]
                    ? kl_gate_text(x, "%s%s%s", words, words[0] == '\0' ? "" : " ", flags[i].word)
                    : words;
    }
    for (size_t i = 0; i < n && tags != NULL; i++) {
        if (strcmp(from[i]->key, kept_tag) != 0) {
            tags[w->n_tags++] = from[i];
        }
    }
    if (words[0] != '\0' && tags != NULL && kept != NULL) {
        *kept = (Kluis__V1__Tag)KLUIS__V1__TAG__INIT;
        kept->key = kl_arm_packed(kept_tag);
        kept->value = kl_arm_packed(words);
        tags[w->n_tags++] = kept;
    }
    w->tags = tags;
}

static void read_location(struct kl_exchange *x, bool patch, struct wanted *w)
{
    char *location = NULL;

    kl_data_text(x, x->json, "location", &location);
    w->region = location == NULL ? NULL : kl_arm_region(x, location);
    if (location == NULL && !patch) {
        kl_data_wrong(x, "location", "present and be a string");
    } else if (location != NULL && w->region == NULL) {
        kl_data_wrong(x, "location", kl_gate_text(x, "one of %s", kl_arm_regions(x)));
    }
}

static void read_wanted(struct kl_exchange *x, bool patch, struct wanted *w)
{
    const json_t *in = kl_data_object(x, x->json, "properties");
    char *mode = kl_arm_packed("default");

    kl_data_text(x, in, "createMode", &mode);
    w->recover = strcasecmp(mode, "recover") == 0;
    if (!w->recover && strcasecmp(mode, "default") != 0) {
        kl_data_wrong(x, "createMode", "default or recover");
    }
    read_fixed(x, in);
    w->firewall = kl_arm_firewall_read(x, in, patch);
    read_location(x, patch, w);
    read_tags(x, in, patch, w);
    if (patch && w->now != NULL) {
        w->n_written = w->now->n_written;
        w->written = w->now->written;
    }
    w->has_written =
        kl_arm_written_read(x, KL_WRITTEN_OF_VAULT, &w->n_written, &w->written) || !patch;
    w->merges = patch && (w->has_tags || w->has_written);
    kl_data_number(x, in, "softDeleteRetentionInDays", UINT32_MAX, &w->retention_days);
    kl_data_bool(x, in, "enablePurgeProtection", &w->purge_protection);
    kl_data_bool(x, in, "enableRbacAuthorization", &w->role_based);
    w->has_role_based = json_is_boolean(kl_data_get(x, in, "enableRbacAuthorization"));
    /* This default applies only to new vaults; existing ones keep their setting. */
    if (!w->has_role_based && !patch) {
        w->role_based = strcmp(x->api, "2026-02-01") >= 0;
    }
    w->has_policies = kl_arm_policies_read(x, in, &w->n_policies, &w->policies);
    /* Accept the read-only members that clients send back from a GET. tenantId is ignored, because
     * a cluster has only one tenant. */
    kl_data_accept(x, x->json, "id name type resourceGroup systemData");
    kl_data_accept(x, in, "tenantId vaultUri provisioningState");
    kl_data_refuse_unread(x, x->json);
}

void kl_arm_vault_check(struct kl_exchange *x)
{
    struct wanted w = {.now = NULL};

    read_wanted(x, false, &w);
}

/* Checks the retention period, and that the request changes no immutable property of an existing
 * vault. On failure, answers the request and returns false. */
static bool check_wanted(struct kl_exchange *x, const struct wanted *w, bool says_protection)
{
    if (w->retention_days != 0 && kl_retention_check((uint32_t)w->retention_days, NULL) != KL_OK) {
        kl_gate_refuse(x, 400, "BadRequest", NULL,
                       "The property \"softDeleteRetentionInDays\" must be between 7 and 90 days.");
        return false;
    }
    if (w->now == NULL) {
        return true;
    }
    if (w->retention_days != 0 && w->retention_days != w->now->retention_days) {
        kl_gate_refuse(x, 400, "BadRequest", NULL,
                       "The property \"softDeleteRetentionInDays\" has been set already and it "
                       "can't be modified.");
        return false;
    }
    if (w->now->purge_protection && says_protection && !w->purge_protection) {
        kl_gate_refuse(
            x, 400, "BadRequest", NULL,
            "The property \"enablePurgeProtection\" cannot be set to false. Enabling the "
            "purge protection for a vault is an irreversible action.");
        return false;
    }
    if (w->region != NULL && strcmp(w->region, w->now->location) != 0) {
        kl_gate_refuse(
            x, 409, "InvalidResourceLocation", NULL,
            "The resource '%s' already exists in location '%s' in resource group '%s'. A "
            "resource with the same name cannot be created in location '%s'. Please "
            "select a new resource name.",
            w->now->name, w->now->location, w->now->resource_group, w->region);
        return false;
    }
    return true;
}

/* ---- creating, updating and deleting ---- */

static void create_failed(struct kl_exchange *x, const struct kl_arm_heard *heard)
{
    const char *name = x->args[2];

    if (heard->status == KL_VAULT_DELETED) {
        kl_gate_refuse(x, 409, "ConflictError", NULL,
                       "A vault with the same name already exists in deleted state. You need to "
                       "either recover or purge existing key vault. Follow this link "
                       "https://go.microsoft.com/fwlink/?linkid=2149745 for more information on "
                       "soft delete.");
    } else if (heard->status == KL_ALREADY_EXISTS) {
        kl_gate_refuse(
            x, 409, "VaultAlreadyExists", NULL,
            "The vault name '%s' is already in use. Vault names are globally unique so it "
            "is possible that the name is already taken.",
            name);
    } else if (heard->status == KL_INVALID_ARGUMENT &&
               strcmp(kl_gate_field(heard->reply), "name") == 0) {
        kl_gate_refuse(x, 400, "VaultNameNotValid", NULL, "The vault name '%s' is invalid: %s.",
                       name, kl_gate_explanation(heard->reply));
    } else {
        kl_arm_failed(x, heard);
    }
}

static struct kl_arm_heard create(struct kl_exchange *x, const struct wanted *w,
                                  const Kluis__V1__Vault **out)
{
    Kluis__V1__VaultCreateRequest r = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.subscription = kl_data_arg(x, 0);
    r.resource_group = kl_data_arg(x, 1);
    r.name = kl_data_arg(x, 2);
    r.location = kl_arm_packed(w->region);
    r.retention_days = (uint32_t)w->retention_days;
    r.purge_protection = w->purge_protection;
    r.role_based = w->role_based;
    r.n_tags = w->n_tags;
    r.tags = w->tags;
    r.n_written = w->n_written;
    r.written = w->written;
    r.firewall = kl_arm_firewall_needed(w->firewall, NULL) ? w->firewall->settings : NULL;
    heard = kl_arm_call(
        x, r.firewall == NULL ? KL_RPC(Vaults, Create) : KL_RPC(Vaults, CreateWithFirewall),
        &r.base);
    *out = heard.response == NULL ? NULL
                                  : ((const Kluis__V1__VaultCreateResponse *)heard.response)->vault;
    return heard;
}

static bool has_etag(const struct wanted *w)
{
    return w->condition.etag != NULL && w->condition.etag[0] != '\0';
}

static struct kl_arm_heard update(struct kl_exchange *x, const struct wanted *w, bool with_policies,
                                  const Kluis__V1__Vault **out)
{
    Kluis__V1__VaultUpdateRequest r = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    const struct kl_method *method;
    struct kl_arm_heard heard;

    r.name = w->now->name;
    if (has_etag(w)) {
        r.if_match = w->condition.etag;
    } else if (w->merges) {
        r.if_match = w->now->etag;
    }
    r.set_tags = w->has_tags;
    r.n_tags = w->has_tags ? w->n_tags : 0;
    r.tags = w->tags;
    r.set_written = w->has_written;
    r.n_written = w->has_written ? w->n_written : 0;
    r.written = w->written;
    r.enable_purge_protection = w->purge_protection;
    r.set_role_based = w->has_role_based;
    r.role_based = w->has_role_based && w->role_based;
    r.firewall = kl_arm_firewall_needed(w->firewall, w->now) ? w->firewall : NULL;
    method = r.firewall == NULL ? KL_RPC(Vaults, Update) : KL_RPC(Vaults, UpdateWithFirewall);
    if (with_policies) {
        method = KL_RPC(Vaults, UpdateWithPolicies);
        r.n_policies = w->n_policies;
        r.policies = w->policies;
    }
    heard = kl_arm_call(x, method, &r.base);
    *out = heard.response == NULL ? NULL
                                  : ((const Kluis__V1__VaultUpdateResponse *)heard.response)->vault;
    return heard;
}

/* Replaces all of the vault's access policies with those in the request. */
static struct kl_arm_heard set_policies(struct kl_exchange *x, const struct wanted *w)
{
    Kluis__V1__AccessPolicySetRequest r = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;

    r.vault = kl_data_arg(x, 2);
    r.replace = true;
    r.as_written = true;
    r.n_policies = w->n_policies;
    r.policies = w->policies;
    return kl_arm_call(x, KL_RPC(AccessPolicies, Set), &r.base);
}

/* Returns true if the request's access policies equal the stored ones. Clients send them back when
 * changing another property, which must not require permission to change policies. */
static bool has_same_policies(struct kl_exchange *x, const struct wanted *w)
{
    const json_t *properties = kl_data_get(x, x->json, "properties");
    struct kl_arm_heard failed;
    json_t *now = w->now == NULL ? json_array() : kl_arm_policies(x, w->now->name, &failed);
    const bool same = json_equal(now, kl_data_get(x, properties, "accessPolicies")) != 0;

    json_decref(now);
    return same;
}

/* Returns true if the update could put the vault's present policies into effect, or let their
 * principals in from more addresses. */
static bool may_expose_policies(const struct wanted *w)
{
    const bool role_based = w->has_role_based ? w->role_based : w->now->role_based;

    return !role_based && (w->now->role_based || w->now->firewall != NULL);
}

/* Writes the vault and its access policies. That takes two writes for a new vault, and below feature
 * level 20, where a vault has no ETag. Between them, no replaced policy grants more than before. */
static struct kl_arm_heard write_vault(struct kl_exchange *x, const struct wanted *w,
                                       const Kluis__V1__Vault **out)
{
    const bool with_policies = w->has_policies && !has_same_policies(x, w);
    struct kl_arm_heard heard;

    if (w->now != NULL && (!with_policies || w->now->etag[0] != '\0')) {
        return update(x, w, with_policies, out);
    }
    if (w->now != NULL && may_expose_policies(w)) {
        heard = set_policies(x, w);
        return heard.status == KL_OK ? update(x, w, false, out) : heard;
    }
    heard = w->now == NULL ? create(x, w, out) : update(x, w, false, out);
    return heard.status == KL_OK && with_policies ? set_policies(x, w) : heard;
}

/* Writes the vault and answers. Returns false, without an answer, if the values that the request
 * copied from w->now are outdated. */
static bool apply(struct kl_exchange *x, const struct wanted *w)
{
    const Kluis__V1__Vault *vault = NULL;
    const struct kl_arm_heard heard = write_vault(x, w, &vault);

    if (heard.status == KL_CONDITION_FAILED && !has_etag(w)) {
        return false;
    }
    if (heard.status == KL_ALREADY_EXISTS && w->condition.missing) {
        kl_arm_condition_failed(x, "A vault with this name already exists.");
        return true;
    }
    if (heard.status != KL_OK) {
        create_failed(x, &heard);
    } else {
        answer_vault(x, vault, "");
    }
    return true;
}

/* Enables purge protection and RBAC on a recovered vault, and closes its firewall, if the request
 * asks for that. All its other properties stay as they were. */
static void protect_recovered(struct kl_exchange *x, const struct wanted *asked,
                              const Kluis__V1__Vault *vault)
{
    const bool to_roles = asked->has_role_based && asked->role_based && !vault->role_based;
    const struct wanted w = {.now = vault,
                             .purge_protection =
                                 asked->purge_protection && !vault->purge_protection,
                             .role_based = to_roles,
                             .has_role_based = to_roles,
                             .firewall = kl_arm_firewall_closing(asked->firewall)};

    if (w.purge_protection || to_roles || w.firewall != NULL) {
        (void)apply(x, &w);
    } else {
        answer_vault(x, vault, "");
    }
}

static void recover(struct kl_exchange *x, const struct wanted *w)
{
    Kluis__V1__VaultGetDeletedRequest get = KLUIS__V1__VAULT_GET_DELETED_REQUEST__INIT;
    Kluis__V1__VaultRecoverRequest r = KLUIS__V1__VAULT_RECOVER_REQUEST__INIT;
    const Kluis__V1__VaultGetDeletedResponse *there;
    struct kl_arm_heard heard;

    get.name = r.name = kl_data_arg(x, 2);
    heard = kl_arm_call(x, KL_RPC(Vaults, GetDeleted), &get.base);
    there = heard.response;
    /* Try the recovery even if the lookup failed: the caller may lack read permission, or a
     * repeated request may find the vault already recovered. */
    if (there == NULL || is_in(there->vault, x->args[0], x->args[1])) {
        heard = kl_arm_call(x, KL_RPC(Vaults, Recover), &r.base);
    } else {
        heard.status = KL_VAULT_NOT_FOUND;
    }
    if (heard.status == KL_VAULT_NOT_FOUND || heard.status == KL_ALREADY_EXISTS) {
        kl_gate_refuse(x, 400, "SoftDeletedVaultDoesNotExist", NULL,
                       "A soft deleted vault with the given name does not exist. Ensure that the "
                       "name for the vault that is being attempted to recover is in a recoverable "
                       "state.");
    } else if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
    } else {
        protect_recovered(x, w, ((const Kluis__V1__VaultRecoverResponse *)heard.response)->vault);
    }
}

void kl_arm_vault_put(struct kl_exchange *x)
{
    const json_t *properties = kl_data_get(x, x->json, "properties");
    struct wanted w = {.now = NULL};
    struct kl_arm_heard heard;

    if (!kl_arm_read(x)) {
        return;
    }
    read_wanted(x, false, &w);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    if (w.recover) {
        if (kl_arm_condition_read(x, NULL, false, &w.condition)) {
            recover(x, &w);
        }
        return;
    }
    heard = get_vault(x, &w.now);
    if (heard.status == KL_OK && !is_in(w.now, x->args[0], x->args[1])) {
        heard.status = KL_ALREADY_EXISTS;
        create_failed(x, &heard);
        return;
    }
    /* Treat a vault that the caller may not see like a free name; the attempt to create it then
     * fails. */
    if (heard.status != KL_OK && heard.status != KL_VAULT_NOT_FOUND &&
        heard.status != KL_FORBIDDEN) {
        create_failed(x, &heard);
        return;
    }
    if (!kl_arm_condition_read(x, w.now, true, &w.condition)) {
        return;
    }
    w.now = w.condition.missing ? NULL : w.now; /* The creation then decides. */
    if (check_wanted(x, &w, json_is_boolean(kl_data_get(x, properties, "enablePurgeProtection")))) {
        (void)apply(x, &w);
    }
}

/* Makes one attempt at a PATCH, and returns true if it has answered. */
static bool try_patch(struct kl_exchange *x)
{
    const json_t *properties = kl_data_get(x, x->json, "properties");
    struct wanted w = {.now = kl_arm_vault(x)};

    if (w.now == NULL || !kl_arm_read(x)) {
        return true;
    }
    read_wanted(x, true, &w);
    if (kl_arm_is_wrong(x) || !kl_arm_condition_read(x, w.now, false, &w.condition) ||
        !check_wanted(x, &w,
                      json_is_boolean(kl_data_get(x, properties, "enablePurgeProtection")))) {
        return true;
    }
    return apply(x, &w);
}

void kl_arm_vault_patch(struct kl_exchange *x)
{
    kl_arm_patch(x, try_patch);
}

void kl_arm_vault_delete(struct kl_exchange *x)
{
    Kluis__V1__VaultDeleteRequest r = KLUIS__V1__VAULT_DELETE_REQUEST__INIT;
    const Kluis__V1__Vault *vault;
    struct kl_arm_condition condition;
    struct kl_arm_heard heard = get_vault(x, &vault);

    if (vault == NULL && heard.status != KL_VAULT_NOT_FOUND && heard.status != KL_FORBIDDEN) {
        kl_arm_failed(x, &heard);
        return;
    }
    if (!kl_arm_condition_read(x, vault, false, &condition)) {
        return;
    }
    r.if_match = condition.etag;
    /* A caller may be allowed to delete a vault but not read it. The name alone then identifies the
     * vault. */
    if (heard.status == KL_FORBIDDEN || (vault != NULL && is_in(vault, x->args[0], x->args[1]))) {
        r.name = kl_data_arg(x, 2);
        heard = kl_arm_call(x, KL_RPC(Vaults, Delete), &r.base);
    } else if (vault != NULL) {
        heard.status = KL_VAULT_NOT_FOUND;
    }
    if (heard.status == KL_OK) {
        kl_gate_answer(x, 200, "", NULL);
    } else if (heard.status == KL_VAULT_NOT_FOUND || heard.status == KL_VAULT_DELETED) {
        kl_gate_answer(x, 204, "", NULL);
    } else {
        kl_arm_failed(x, &heard);
    }
}
