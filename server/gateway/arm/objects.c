/*
 * Serves secrets and keys as Resource Manager resources. They need the same permissions as on the
 * vault's own host, except that a deployment's writes are flagged and the dispatcher applies a
 * separate rule to them. No response contains a secret's value.
 */
#include "server/gateway/arm/arm.h"

#include "common/key_types.h"
#include "common/names.h"

#include <openssl/crypto.h>
#include <strings.h>

/* Returns true if the exchange is part of a deployment. Only deployments set x->result. */
static bool in_deployment(const struct kl_exchange *x)
{
    return x->result != NULL;
}

/* ---- secrets and keys as JSON ---- */

static json_t *object_json(struct kl_exchange *x, const Kluis__V1__Vault *vault, const char *plural,
                           const char *name, json_t *tags, json_t *properties)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:o, s:o}", "id",
                     kl_gate_text(x, "%s/%s/%s", kl_arm_vault_id(x, vault), plural, name), "name",
                     name, "type", kl_gate_text(x, "Microsoft.KeyVault/vaults/%s", plural),
                     "location", vault->location, "tags", tags, "properties", properties);
}

/* Returns "https://VAULT.vault.DOMAIN/PLURAL/NAME", followed by "/VERSION" unless `version` is
 * empty. */
static const char *uri_of(struct kl_exchange *x, const char *vault, const char *plural,
                          const char *name, const char *version)
{
    return kl_gate_text(x, "%s/%s/%s%s%s", kl_gate_vault_url(x, vault), plural, name,
                        version[0] == '\0' ? "" : "/", version);
}

static json_t *secret_json(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                           const Kluis__V1__Secret *s)
{
    json_t *properties =
        json_pack("{s:o, s:s, s:s}", "attributes", kl_data_attributes(s->attributes), "secretUri",
                  uri_of(x, vault->name, "secrets", s->name, ""), "secretUriWithVersion",
                  uri_of(x, vault->name, "secrets", s->name, s->version));

    if (s->content_type[0] != '\0') {
        (void)json_object_set_new(properties, "contentType", json_string(s->content_type));
    }
    return object_json(x, vault, "secrets", s->name, kl_data_tags_json(s->n_tags, s->tags),
                       properties);
}

static json_t *key_json(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                        const Kluis__V1__Key *k)
{
    json_t *operations = json_array();
    json_t *properties;

    for (size_t i = 0; i < k->n_operations; i++) {
        (void)json_array_append_new(operations, json_string(k->operations[i]));
    }
    properties = json_pack(
        "{s:o, s:s, s:o, s:s, s:s}", "attributes", kl_data_attributes(k->attributes), "kty",
        k->key_type, "keyOps", operations, "keyUri", uri_of(x, vault->name, "keys", k->name, ""),
        "keyUriWithVersion", uri_of(x, vault->name, "keys", k->name, k->version));
    if (k->curve[0] != '\0') {
        (void)json_object_set_new(properties, "curveName",
                                  json_string(k->curve_alias ? KL_CURVE_ALIAS : k->curve));
    } else {
        (void)json_object_set_new(properties, "keySize", json_integer(k->key_size));
    }
    return object_json(x, vault, "keys", k->name, kl_data_tags_json(k->n_tags, k->tags),
                       properties);
}

/* ---- errors ---- */

static void object_failed(struct kl_exchange *x, const char *word, const struct kl_arm_heard *heard)
{
    if (heard->status == KL_NOT_FOUND) {
        kl_gate_refuse(
            x, 404, "ResourceNotFound", NULL,
            "The Resource 'Microsoft.KeyVault/vaults/%s/%ss/%s' under resource group '%s' "
            "was not found. For more details please go to "
            "https://aka.ms/ARMResourceNotFoundFix",
            x->args[2], word, x->args[3], x->args[1]);
    } else if (heard->status == KL_DELETED) {
        kl_gate_refuse(x, 409, "Conflict", "ObjectIsDeletedButRecoverable",
                       "The %s %s is currently in a deleted but recoverable state, and its name "
                       "cannot be reused; in this state, the %s can only be recovered or purged.",
                       word, x->args[3], word);
    } else {
        kl_arm_failed(x, heard);
    }
}

/* ---- lists ---- */

/* Reads the paging parameters $top and $skiptoken. Answers 400 and returns false if $top is
 * invalid. */
static bool read_page(struct kl_exchange *x, uint32_t *size, char **token)
{
    const char *top = kl_gate_query(x, "$top");
    uint64_t n = KL_PAGE_DEFAULT;

    if (top[0] != '\0' && kl_number_parse(top, 1, 1000, &n) != KL_OK) {
        kl_gate_refuse(x, 400, "BadRequest", NULL, "$top must be a number from 1 to 1000.");
        return false;
    }
    *size = n > KL_PAGE_MAX ? KL_PAGE_MAX : (uint32_t)n;
    *token = kl_arm_packed(kl_gate_query(x, "$skiptoken"));
    return true;
}

void kl_arm_secret_list(struct kl_exchange *x)
{
    Kluis__V1__SecretListRequest r = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
    const Kluis__V1__SecretListResponse *page;
    const Kluis__V1__Vault *vault;
    struct kl_arm_heard heard;
    json_t *values;

    if (!read_page(x, &r.page_size, &r.page_token) || (vault = kl_arm_vault(x)) == NULL) {
        return;
    }
    r.vault = vault->name;
    heard = kl_arm_call(x, KL_RPC(Secrets, List), &r.base);
    page = heard.response;
    if (page == NULL) {
        kl_arm_failed(x, &heard);
        return;
    }
    values = json_array();
    for (size_t i = 0; i < page->n_secrets; i++) {
        (void)json_array_append_new(values, secret_json(x, vault, page->secrets[i]));
    }
    kl_arm_answer_list(x, values, page->next_page_token);
}

static void answer_keys(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                        const struct kl_arm_heard *heard)
{
    /* The response of ListVersions starts with the same fields. */
    const Kluis__V1__KeyListResponse *page = heard->response;
    json_t *values;

    if (page == NULL) {
        object_failed(x, "key", heard);
        return;
    }
    values = json_array();
    for (size_t i = 0; i < page->n_keys; i++) {
        (void)json_array_append_new(values, key_json(x, vault, page->keys[i]));
    }
    kl_arm_answer_list(x, values, page->next_page_token);
}

void kl_arm_key_list(struct kl_exchange *x)
{
    Kluis__V1__KeyListRequest r = KLUIS__V1__KEY_LIST_REQUEST__INIT;
    const Kluis__V1__Vault *vault;
    struct kl_arm_heard heard;

    if (read_page(x, &r.page_size, &r.page_token) && (vault = kl_arm_vault(x)) != NULL) {
        r.vault = vault->name;
        heard = kl_arm_call(x, KL_RPC(Keys, List), &r.base);
        answer_keys(x, vault, &heard);
    }
}

void kl_arm_key_versions(struct kl_exchange *x)
{
    Kluis__V1__KeyListVersionsRequest r = KLUIS__V1__KEY_LIST_VERSIONS_REQUEST__INIT;
    const Kluis__V1__Vault *vault;
    struct kl_arm_heard heard;

    if (read_page(x, &r.page_size, &r.page_token) && (vault = kl_arm_vault(x)) != NULL) {
        r.vault = vault->name;
        r.name = kl_data_arg(x, 3);
        heard = kl_arm_call(x, KL_RPC(Keys, ListVersions), &r.base);
        answer_keys(x, vault, &heard);
    }
}

/* ---- secrets ---- */

/* Returns the metadata of a secret's newest version, or NULL on failure. It lists versions instead
 * of getting the secret, so the list permission suffices and disabled secrets are found too. */
static const Kluis__V1__Secret *newest_secret(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                                              struct kl_arm_heard *heard)
{
    Kluis__V1__SecretListVersionsRequest r = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    const Kluis__V1__SecretListVersionsResponse *page;
    const Kluis__V1__Secret *newest = NULL;

    r.vault = vault->name;
    r.name = kl_data_arg(x, 3);
    r.page_size = 1;
    r.newest_first = true;
    *heard = kl_arm_call(x, KL_RPC(Secrets, ListVersions), &r.base);
    /* Versions that were stored below feature level 3 have no order, so compare all their dates. */
    if (heard->status == KL_UNIMPLEMENTED) {
        r.newest_first = false;
        r.page_size = KL_PAGE_MAX;
        *heard = kl_arm_call(x, KL_RPC(Secrets, ListVersions), &r.base);
    }
    while ((page = heard->response) != NULL) {
        for (size_t i = 0; i < page->n_secrets; i++) {
            if (newest == NULL ||
                page->secrets[i]->attributes->created_ms > newest->attributes->created_ms) {
                newest = page->secrets[i];
            }
        }
        if (r.newest_first || page->next_page_token[0] == '\0') {
            break;
        }
        r.page_token = page->next_page_token;
        *heard = kl_arm_call(x, KL_RPC(Secrets, ListVersions), &r.base);
    }
    if (heard->status == KL_OK && newest == NULL) {
        heard->status = KL_NOT_FOUND;
    }
    return heard->status == KL_OK ? newest : NULL;
}

void kl_arm_secret_get(struct kl_exchange *x)
{
    const Kluis__V1__Vault *vault = kl_arm_vault(x);
    const Kluis__V1__Secret *secret;
    struct kl_arm_heard heard;

    if (vault == NULL) {
        return;
    }
    secret = newest_secret(x, vault, &heard);
    if (secret == NULL) {
        object_failed(x, "secret", &heard);
        return;
    }
    kl_gate_answer(x, 200, "", secret_json(x, vault, secret));
}

/* Copies the properties that a PATCH omits from the current version `now` into the request. A
 * property that is given as null stays cleared. */
static void keep_rest(const json_t *whole, const json_t *in, const json_t *attributes,
                      const Kluis__V1__Secret *now, Kluis__V1__SecretSetRequest *r)
{
    if (!kl_data_given(in, "contentType")) {
        r->content_type = now->content_type;
    }
    if (!kl_data_given(attributes, "nbf")) {
        r->not_before_s = now->attributes->not_before_s;
    }
    if (!kl_data_given(attributes, "exp")) {
        r->expires_s = now->attributes->expires_s;
    }
    if (!kl_data_given(whole, "tags")) {
        r->n_tags = now->n_tags;
        r->tags = now->tags;
    }
}

/* Reads a secret's properties from the body. `now` is the current version for a PATCH, otherwise
 * NULL. Sets *value to NULL if the body has no value. */
static void read_secret(struct kl_exchange *x, const Kluis__V1__Secret *now,
                        Kluis__V1__SecretSetRequest *r, char **value)
{
    const json_t *in = kl_data_object(x, x->json, "properties");
    const json_t *attributes = kl_data_object(x, in, "attributes");
    bool enabled = now == NULL || now->attributes->enabled;

    *value = NULL;
    kl_data_text(x, in, "value", value);
    kl_data_text(x, in, "contentType", &r->content_type);
    kl_data_tags(x, x->json, &r->n_tags, &r->tags);
    kl_data_bool(x, attributes, "enabled", &enabled);
    kl_data_number(x, attributes, "nbf", INT64_MAX, &r->not_before_s);
    kl_data_number(x, attributes, "exp", INT64_MAX, &r->expires_s);
    r->disabled = !enabled;
    if (now != NULL) {
        keep_rest(x->json, in, attributes, now, r);
    }
}

void kl_arm_secret_check(struct kl_exchange *x)
{
    Kluis__V1__SecretSetRequest r = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    char *value;

    read_secret(x, NULL, &r, &value);
}

static bool same_tags(const Kluis__V1__Secret *s, const Kluis__V1__SecretSetRequest *r)
{
    size_t same = 0;

    for (size_t i = 0; i < s->n_tags; i++) {
        for (size_t k = 0; k < r->n_tags; k++) {
            same += strcmp(s->tags[i]->key, r->tags[k]->key) == 0 &&
                    strcmp(s->tags[i]->value, r->tags[k]->value) == 0;
        }
    }
    return same == s->n_tags && s->n_tags == r->n_tags;
}

static bool is_same(const Kluis__V1__Secret *s, const Kluis__V1__SecretSetRequest *r)
{
    return s->value.len == r->value.len &&
           (s->value.len == 0 || CRYPTO_memcmp(s->value.data, r->value.data, s->value.len) == 0) &&
           strcmp(s->content_type, r->content_type) == 0 && same_tags(s, r) &&
           s->attributes->enabled == !r->disabled &&
           s->attributes->not_before_s == r->not_before_s &&
           s->attributes->expires_s == r->expires_s;
}

/* Sets a secret unless its current version is identical, so that repeating a deployment adds no
 * versions. A caller that may not read the value always creates a new version. */
static void set_secret(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                       Kluis__V1__SecretSetRequest *r, char *value)
{
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const Kluis__V1__Secret *secret;
    struct kl_arm_heard heard;

    get.vault = r->vault = vault->name;
    get.name = r->name = kl_data_arg(x, 3);
    r->value = (ProtobufCBinaryData){strlen(value), (uint8_t *)value};
    r->deploy = in_deployment(x);
    heard = kl_arm_call(x, KL_RPC(Secrets, Get), &get.base);
    secret = heard.response == NULL
                 ? NULL
                 : ((const Kluis__V1__SecretGetResponse *)heard.response)->secret;
    if (secret == NULL || !is_same(secret, r)) {
        heard = kl_arm_call(x, KL_RPC(Secrets, Set), &r->base);
        secret = heard.response == NULL
                     ? NULL
                     : ((const Kluis__V1__SecretSetResponse *)heard.response)->secret;
    }
    if (secret == NULL) {
        object_failed(x, "secret", &heard);
        return;
    }
    kl_gate_answer(x, 200, "", secret_json(x, vault, secret));
}

void kl_arm_secret_put(struct kl_exchange *x)
{
    Kluis__V1__SecretSetRequest r = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const Kluis__V1__Vault *vault;
    char *value;

    if (!kl_arm_read(x)) {
        return;
    }
    read_secret(x, NULL, &r, &value);
    if (value == NULL) {
        kl_data_wrong(x, "value", "present and be a string");
    }
    if (!kl_arm_is_wrong(x) && (vault = kl_arm_vault(x)) != NULL) {
        set_secret(x, vault, &r, value);
    }
}

/* Updates the attributes, content type and tags of the current version, but not its value. */
static void update_secret(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                          const Kluis__V1__SecretSetRequest *to)
{
    Kluis__V1__SecretUpdateRequest r = KLUIS__V1__SECRET_UPDATE_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.vault = vault->name;
    r.name = kl_data_arg(x, 3);
    r.set_enabled = r.set_not_before = r.set_expires = r.set_content_type = r.set_tags = true;
    r.enabled = !to->disabled;
    r.not_before_s = to->not_before_s;
    r.expires_s = to->expires_s;
    r.content_type = to->content_type;
    r.n_tags = to->n_tags;
    r.tags = to->tags;
    heard = kl_arm_call(x, KL_RPC(Secrets, Update), &r.base);
    if (heard.status != KL_OK) {
        object_failed(x, "secret", &heard);
        return;
    }
    kl_gate_answer(
        x, 200, "",
        secret_json(x, vault, ((const Kluis__V1__SecretUpdateResponse *)heard.response)->secret));
}

void kl_arm_secret_patch(struct kl_exchange *x)
{
    Kluis__V1__SecretSetRequest r = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const Kluis__V1__Vault *vault = kl_arm_vault(x);
    const Kluis__V1__Secret *now;
    struct kl_arm_heard heard;
    char *value;

    if (vault == NULL || !kl_arm_read(x)) {
        return;
    }
    now = newest_secret(x, vault, &heard);
    if (now == NULL) {
        object_failed(x, "secret", &heard);
        return;
    }
    read_secret(x, now, &r, &value);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    if (value != NULL) {
        set_secret(x, vault, &r, value);
    } else {
        update_secret(x, vault, &r);
    }
}

/* ---- keys ---- */

static const Kluis__V1__Key *get_key(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                                     const char *version, struct kl_arm_heard *heard)
{
    Kluis__V1__KeyGetRequest r = KLUIS__V1__KEY_GET_REQUEST__INIT;

    r.vault = vault->name;
    r.name = kl_data_arg(x, 3);
    r.version = kl_arm_packed(version);
    *heard = kl_arm_call(x, KL_RPC(Keys, Get), &r.base);
    return heard->response == NULL ? NULL
                                   : ((const Kluis__V1__KeyGetResponse *)heard->response)->key;
}

void kl_arm_key_get(struct kl_exchange *x)
{
    const bool versioned = strstr(x->route->path, "{version}") != NULL;
    const Kluis__V1__Vault *vault = kl_arm_vault(x);
    const Kluis__V1__Key *key;
    struct kl_arm_heard heard;

    if (vault == NULL) {
        return;
    }
    key = get_key(x, vault, versioned ? x->args[4] : "", &heard);
    if (key == NULL) {
        object_failed(x, "key", &heard);
        return;
    }
    kl_gate_answer(x, 200, "", key_json(x, vault, key));
}

static void read_key(struct kl_exchange *x, const json_t *in, Kluis__V1__KeyCreateRequest *r)
{
    const json_t *attributes = kl_data_object(x, in, "attributes");
    bool exportable = false;
    bool enabled = true;
    uint64_t bits = 0;

    kl_data_text(x, in, "kty", &r->key_type);
    kl_data_text(x, in, "curveName", &r->curve);
    kl_data_number(x, in, "keySize", UINT32_MAX, &bits);
    kl_data_texts(x, in, "keyOps", &r->n_operations, &r->operations);
    kl_data_tags(x, x->json, &r->n_tags, &r->tags);
    kl_data_bool(x, attributes, "enabled", &enabled);
    kl_data_bool(x, attributes, "exportable", &exportable);
    kl_data_number(x, attributes, "nbf", INT64_MAX, &r->not_before_s);
    kl_data_number(x, attributes, "exp", INT64_MAX, &r->expires_s);
    /* Ignore an RSA size on an EC key. Templates that support both key types, such as Microsoft's,
     * always send it. */
    r->key_size = strncasecmp(r->key_type, "EC", 2) == 0 && bits >= 2048 ? 0 : (uint32_t)bits;
    r->disabled = !enabled;
    r->key_type = r->key_type[0] == '\0' ? kl_arm_packed("RSA") : r->key_type;
    if (exportable || json_is_object(kl_data_get(x, in, "release_policy releasePolicy"))) {
        kl_data_wrong(x, exportable ? "exportable" : "release_policy",
                      "omitted, because private keys cannot be exported from kluis");
    }
    kl_data_refuse_external_key(x, attributes);
}

/* Reads the body's rotationPolicy into *out and records any errors. Returns false if the body has
 * none or memory runs out. */
static bool read_rotation(struct kl_exchange *x, const json_t *in, Kluis__V1__RotationPolicy *out)
{
    const json_t *policy = kl_data_object(x, in, "rotationPolicy");
    const json_t *attributes = kl_data_object(x, policy, "attributes");
    const json_t *list = kl_data_get(x, policy, "lifetimeActions");
    const size_t n = json_array_size(list);
    Kluis__V1__LifetimeAction *each = kl_arena_array(&x->arena, n + 1, sizeof *each);

    out->actions = kl_arena_array(&x->arena, n + 1, sizeof *out->actions);
    if (policy == NULL || each == NULL || out->actions == NULL) {
        return false;
    }
    if (list != NULL && !json_is_null(list) && !json_is_array(list)) {
        kl_data_wrong(x, "lifetimeActions", "an array of objects");
    }
    kl_data_text(x, attributes, "expiryTime", &out->expires_after);
    kl_data_accept(x, attributes, "created updated");
    for (size_t i = 0; i < n; i++) {
        const json_t *action = json_array_get(list, i);
        const json_t *trigger = kl_data_object(x, action, "trigger");

        if (!json_is_object(action)) {
            kl_data_wrong(x, "lifetimeActions", "an array of objects");
        }
        each[i] = (Kluis__V1__LifetimeAction)KLUIS__V1__LIFETIME_ACTION__INIT;
        kl_data_text(x, kl_data_object(x, action, "action"), "type", &each[i].action);
        kl_data_text(x, trigger, "timeAfterCreate", &each[i].after_create);
        kl_data_text(x, trigger, "timeBeforeExpiry", &each[i].before_expiry);
        out->actions[out->n_actions++] = &each[i];
    }
    kl_data_refuse_unread(x, policy);
    return true;
}

void kl_arm_key_check(struct kl_exchange *x)
{
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    Kluis__V1__KeyCreateRequest r = KLUIS__V1__KEY_CREATE_REQUEST__INIT;
    const json_t *in = kl_data_object(x, x->json, "properties");

    read_key(x, in, &r);
    (void)read_rotation(x, in, &policy);
}

/* Creates a key and sets its rotation policy, if one is given. SetPolicy is tried first, so that an
 * invalid or forbidden policy fails before the key exists; a retry would leave an existing key
 * without its policy. */
static struct kl_arm_heard make_key(struct kl_exchange *x, const Kluis__V1__Vault *vault,
                                    const Kluis__V1__KeyCreateRequest *r,
                                    Kluis__V1__RotationPolicy *policy, const Kluis__V1__Key **key)
{
    Kluis__V1__KeySetPolicyRequest set = KLUIS__V1__KEY_SET_POLICY_REQUEST__INIT;
    struct kl_arm_heard heard = {.status = KL_NOT_FOUND};

    set.vault = r->vault;
    set.name = r->name;
    set.policy = policy;
    if (policy != NULL) {
        heard = kl_arm_call(x, KL_RPC(Keys, SetPolicy), &set.base);
    }
    if (heard.status == KL_OK) { /* Another request has created the key since the lookup. */
        *key = get_key(x, vault, "", &heard);
        return heard;
    }
    if (heard.status == KL_NOT_FOUND) {
        heard = kl_arm_call(x, KL_RPC(Keys, Create), &r->base);
        *key = heard.response == NULL ? NULL
                                      : ((const Kluis__V1__KeyCreateResponse *)heard.response)->key;
    }
    return *key != NULL && policy != NULL ? kl_arm_call(x, KL_RPC(Keys, SetPolicy), &set.base)
                                          : heard;
}

/* Creates the key with its policy unless it exists. The caller needs no permission to get the
 * key. */
static struct kl_arm_heard deploy_key(struct kl_exchange *x, Kluis__V1__KeyCreateRequest *r,
                                      Kluis__V1__RotationPolicy *policy, const Kluis__V1__Key **key)
{
    struct kl_arm_heard heard;

    r->deploy = true;
    r->policy = policy;
    heard = kl_arm_call(x, KL_RPC(Keys, Create), &r->base);
    *key =
        heard.response == NULL ? NULL : ((const Kluis__V1__KeyCreateResponse *)heard.response)->key;
    return heard;
}

/* Creates the first version of a key. As in Azure's API, an existing key is returned unchanged. */
void kl_arm_key_put(struct kl_exchange *x)
{
    Kluis__V1__KeyCreateRequest r = KLUIS__V1__KEY_CREATE_REQUEST__INIT;
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    const Kluis__V1__Vault *vault;
    const Kluis__V1__Key *key;
    struct kl_arm_heard heard;
    const json_t *in;
    bool rotates;

    if (!kl_arm_read(x)) {
        return;
    }
    in = kl_data_object(x, x->json, "properties");
    read_key(x, in, &r);
    rotates = read_rotation(x, in, &policy);
    if (kl_arm_is_wrong(x) || (vault = kl_arm_vault(x)) == NULL) {
        return;
    }
    key = get_key(x, vault, "", &heard);
    r.vault = vault->name;
    r.name = kl_data_arg(x, 3);
    if ((heard.status == KL_NOT_FOUND || heard.status == KL_FORBIDDEN) && in_deployment(x)) {
        heard = deploy_key(x, &r, rotates ? &policy : NULL, &key);
    } else if (heard.status == KL_NOT_FOUND) {
        heard = make_key(x, vault, &r, rotates ? &policy : NULL, &key);
    }
    if (heard.status != KL_OK) {
        object_failed(x, "key", &heard);
        return;
    }
    kl_gate_answer(x, 200, "", key_json(x, vault, key));
}
