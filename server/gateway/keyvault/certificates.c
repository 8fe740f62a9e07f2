/*
 * Converts certificates to JSON, serves their import and update, and defines the certificate
 * routes.
 */
#include "server/gateway/keyvault/certificates.h"

#include "common/alloc.h"
#include "common/base64.h"

#include <openssl/evp.h>
#include <string.h>

/* ---- reading ---- */

/* Returns the body's "attributes" and accepts the read-only members that clients send back. Like
 * Azure, kluis ignores nbf and exp, because the certificate has its own dates. */
static const json_t *attributes_of(struct kl_exchange *x)
{
    const json_t *attributes = kl_data_object(x, x->json, "attributes");

    kl_data_accept(x, attributes, "nbf exp created updated recoverableDays recoveryLevel");
    return attributes;
}

void kl_certificate_enabled(struct kl_exchange *x, bool *disabled)
{
    const json_t *attributes = attributes_of(x);
    bool enabled = true;

    kl_data_bool(x, attributes, "enabled", &enabled);
    *disabled = !enabled;
}

bool kl_certificate_order(struct kl_exchange *x)
{
    bool preserve = false;

    kl_data_bool(x, x->json, "preserveCertOrder", &preserve);
    return preserve;
}

bool kl_certificate_file(struct kl_exchange *x, const json_t *text, ProtobufCBinaryData *out)
{
    const char *from = json_string_value(text);
    const size_t n = json_string_length(text);
    char *whole = kl_arena_alloc(&x->arena, n + 1);
    size_t len = 0;

    if (from == NULL || n == 0) {
        return false;
    }
    out->data = kl_arena_alloc(&x->arena, n);
    if (whole == NULL || out->data == NULL) {
        return true; /* The allocation failure is recorded, so the request will fail with 503. */
    }
    if (strstr(from, "-----BEGIN ") != NULL) {
        memcpy(out->data, from, n);
        out->len = n;
        return true;
    }
    for (size_t i = 0; i < n; i++) {
        if (strchr(" \t\r\n", from[i]) == NULL) {
            whole[len++] = from[i];
        }
    }
    return kl_base64url_decode(kl_bytes_of(whole, len), out->data, &out->len) && out->len != 0;
}

void kl_certificate_patch(struct kl_exchange *x, json_t *to, const json_t *patch)
{
    json_t *added = json_copy((json_t *)(uintptr_t)patch);
    bool failed = added == NULL || json_object_size(added) != json_object_size(patch);
    const char *name;
    json_t *old;

    json_object_foreach(to, name, old)
    {
        json_t *value = kl_data_get(x, patch, name);

        if (value == NULL) {
            continue;
        }
        (void)json_object_del(added, kl_json_key(patch, name));
        if (json_is_object(old) && json_is_object(value)) {
            /* The depth of the existing object bounds this recursion. */
            kl_certificate_patch(x, old, value);
        } else {
            failed = json_object_set(to, name, value) != 0 || failed;
        }
    }
    if (json_object_update(to, added) != 0 || failed) {
        x->reader.no_memory = true;
    }
    json_decref(added);
}

/* ---- writing ---- */

json_t *kl_certificate_base64(ProtobufCBinaryData bytes)
{
    const size_t n = (bytes.len + 2) / 3 * 4;
    uint8_t *text = kl_malloc(n + 1);
    json_t *out;

    if (text == NULL) {
        return NULL;
    }
    (void)EVP_EncodeBlock(text, bytes.data, (int)bytes.len);
    out = json_stringn_nocheck((const char *)text, n);
    kl_free(text);
    return out;
}

void kl_certificate_put(json_t *to, const char *name, const char *text)
{
    if (text[0] != '\0') {
        (void)json_object_set_new(to, name, json_string(text));
    }
}

static void add_bundle(struct kl_exchange *x, const Kluis__V1__Certificate *c, json_t *to)
{
    if (c->der.len != 0) { /* A pending certificate has no key, secret or content yet. */
        kl_certificate_put(to, "kid", kl_data_id(x, "keys", c->name, c->version));
        kl_certificate_put(to, "sid", kl_data_id(x, "secrets", c->name, c->version));
        (void)json_object_set_new(to, "cer", kl_certificate_base64(c->der));
    }
    kl_certificate_put(to, "contentType", c->content_type);
    (void)json_object_set_new(
        to, "pending", json_pack("{s:s}", "id", kl_data_id(x, "certificates", c->name, "pending")));
    if (c->preserve_order) {
        (void)json_object_set_new(to, "preserveCertOrder", json_true());
    }
    if (c->policy != NULL) {
        (void)json_object_set_new(to, "policy", kl_policy_json(x, c->name, c->policy));
    }
    if (c->policy != NULL && c->attributes != NULL && kl_data_wants_details(x)) {
        (void)json_object_set_new(to, "authority", json_boolean(c->policy->authority));
        (void)json_object_set_new(to, "policyChanged",
                                  json_boolean(c->policy->updated_ms > c->attributes->created_ms));
    }
}

json_t *kl_certificate_json(struct kl_exchange *x, const ProtobufCMessage *object,
                            enum kl_shape shape)
{
    const Kluis__V1__Certificate *c = (const void *)object;
    const char *id =
        kl_data_id(x, "certificates", c->name, shape == KL_SHAPE_ITEM ? "" : c->version);
    json_t *out = json_pack(
        "{s:s, s:o, s:o, s:o}", "id", id, "x5t", kl_data_bytes_json(c->thumbprint), "attributes",
        kl_data_attributes(c->attributes), "tags", kl_data_tags_json(c->n_tags, c->tags));

    if (c->der.len == 0) {
        (void)json_object_del(out, "x5t");
    }
    if (shape >= KL_SHAPE_BUNDLE) {
        add_bundle(x, c, out);
    } else {
        (void)json_object_set_new(out, "subject", json_string(c->subject));
    }
    if (c->deleted_ms != 0) {
        kl_data_add_deleted(x, out, "certificates", c->name, c->deleted_ms, c->scheduled_purge_ms);
    }
    return out;
}

/* ---- responses ---- */

/* Returns the JSON property name for a field of an RPC request, or the field's own name if they are
 * the same. */
static const char *json_name(const char *field)
{
    static const char *const names[][2] = {
        {"policy.issuer", "policy.issuer.name"},
        {"policy.content_type", "policy.secret_props.contentType"},
        {"policy.key_usage", "policy.x509_props.key_usage"},
        {"key_type", "policy.key_props.kty"},
        {"key_size", "policy.key_props.key_size"},
        {"curve", "policy.key_props.crv"},
        {"subject", "policy.x509_props.subject"},
        {"dns_names", "policy.x509_props.sans.dns_names"},
        {"emails", "policy.x509_props.sans.emails"},
        {"upns", "policy.x509_props.sans.upns"},
        {"ip_addresses", "policy.x509_props.sans.ipAddresses"},
        {"uris", "policy.x509_props.sans.uris"},
        {"ekus", "policy.x509_props.ekus"},
        {"validity_months", "policy.x509_props.validity_months"},
        {"actions", "policy.lifetime_actions"},
        {"actions.action", "policy.lifetime_actions.action.action_type"},
        {"actions.percent", "policy.lifetime_actions.trigger.lifetime_percentage"},
        {"actions.before_expiry", "policy.lifetime_actions.trigger.days_before_expiry"},
        {"file", "value"},
        {"files", "x5c"},
        {"password", "pwd"},
        {"account_id", "credentials.account_id"},
        {"organization", "org_details.id"},
        {"ca", "authority.ca"},
        {"issuer.dns_names", "authority.dns_names"},
        {"max_lifetime", "authority.max_lifetime"},
        {"ca_certificate", "x5c"},
        {"administrators", "org_details.admin_details"},
        {"administrators.email", "org_details.admin_details.email"},
        {"administrators.first_name", "org_details.admin_details.first_name"},
        {"administrators.last_name", "org_details.admin_details.last_name"},
        {"administrators.phone", "org_details.admin_details.phone"},
    };

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(field, names[i][0]) == 0) {
            return names[i][1];
        }
    }
    return field;
}

void kl_certificate_failed(struct kl_exchange *x, const char *doing, enum kl_status status,
                           const Kluis__V1__Reply *reply)
{
    const struct kl_status_info *info = kl_status_info(status);
    const char *field = kl_gate_field(reply);
    const char *limit = kl_gate_explanation(reply);

    if (status == KL_ALREADY_EXISTS && limit[0] != '\0') {
        kl_gate_refuse(x, 409, "Conflict", NULL, "The name of certificate %s is in use: %s.",
                       x->args[0], limit);
    } else if ((status == KL_INVALID_ARGUMENT || status == KL_TOO_LARGE) && limit[0] != '\0' &&
               strcmp(field, "name") != 0) {
        kl_gate_refuse(x, info->http_code, info->azure, NULL,
                       "Property %s has an invalid value: %s.", json_name(field), limit);
    } else {
        kl_data_failed(x, KL_DATA_CERTIFICATE, doing, false, status, reply);
    }
}

/* Returns the certificate in an RPC response. All these responses have it as their first field. */
static const Kluis__V1__Certificate *certificate_of(const ProtobufCMessage *response)
{
    return ((const Kluis__V1__CertificateGetResponse *)response)->certificate;
}

void kl_certificate_answer(struct kl_exchange *x, unsigned http, const ProtobufCMessage *response)
{
    kl_gate_answer(x, http, "",
                   kl_certificate_json(x, &certificate_of(response)->base, KL_SHAPE_BUNDLE));
}

/* ---- import ---- */

static void imported(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                     const ProtobufCMessage *response)
{
    const char *field = kl_gate_field(reply);

    if (status == KL_OK) {
        kl_certificate_answer(x, 200, response);
    } else if (status == KL_INVALID_ARGUMENT &&
               (strcmp(field, "file") == 0 || strcmp(field, "password") == 0)) {
        kl_gate_refuse(x, 400, "BadParameter", NULL,
                       "The specified X.509 certificate content can not be read. Property %s has "
                       "an invalid value: %s.",
                       json_name(field), kl_gate_explanation(reply));
    } else {
        kl_certificate_failed(x, "import", status, reply);
    }
}

static void import_certificate(struct kl_exchange *x)
{
    Kluis__V1__CertificateImportRequest r = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy;
    const json_t *attributes = attributes_of(x);
    const json_t *asked;
    bool enabled = true;

    r.preserve_order = kl_certificate_order(x);
    if (!kl_certificate_file(x, kl_data_get(x, x->json, "value"), &r.file)) {
        kl_data_wrong(x, "value", "present and be a PKCS#12 file in base64, or PEM text");
    }
    kl_data_text(x, x->json, "pwd", &r.password);
    kl_data_tags(x, x->json, &r.n_tags, &r.tags);
    kl_data_bool(x, attributes, "enabled", &enabled);
    asked = kl_data_object(x, x->json, "policy");
    if (asked != NULL) {
        kl_policy_read(x, asked, &policy);
        r.policy = &policy;
    }
    kl_data_refuse_unread(x, x->json);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.has_password = json_is_string(kl_data_get(x, x->json, "pwd"));
    r.disabled = !enabled;
    kl_gate_ask(x, KL_RPC(Certificates, Import), &r.base, imported);
}

/* ---- updates ---- */

/* Checks that the version exists before its policy is changed. If the check fails, answers the
 * request and returns false. */
static bool check_version(struct kl_exchange *x)
{
    Kluis__V1__CertificateGetRequest r = KLUIS__V1__CERTIFICATE_GET_REQUEST__INIT;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = kl_data_arg(x, 1);
    r.include_pending = true;
    st = kl_gate_call(x, KL_RPC(Certificates, Get), &r.base, &reply, &response);
    if (st != KL_OK) {
        kl_certificate_failed(x, "get", st, reply);
    }
    return st == KL_OK;
}

static void update_certificate(struct kl_exchange *x)
{
    Kluis__V1__CertificateUpdateRequest r = KLUIS__V1__CERTIFICATE_UPDATE_REQUEST__INIT;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    const json_t *attributes, *policy;
    bool enabled = false;
    enum kl_status st;

    attributes = attributes_of(x);
    policy = kl_data_object(x, x->json, "policy");
    kl_data_tags(x, x->json, &r.n_tags, &r.tags);
    kl_data_bool(x, attributes, "enabled", &enabled);
    r.previous = kl_data_previous(x);
    kl_data_accept(x, x->json, "policy"); /* kl_policy_change() checks the policy's members. */
    kl_data_refuse_unread(x, x->json);
    if (kl_data_is_wrong(x) ||
        (policy != NULL && (!check_version(x) || kl_policy_change(x, policy) == NULL))) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = kl_data_arg(x, 1);
    r.set_tags = kl_data_given(x->json, "tags");
    r.set_enabled = json_is_boolean(kl_data_get(x, attributes, "enabled"));
    r.enabled = enabled;
    st = kl_gate_call(x, KL_RPC(Certificates, Update), &r.base, &reply, &response);
    if (st == KL_OK) {
        kl_certificate_answer(x, 200, response);
    } else {
        kl_certificate_failed(x, "update", st, reply);
    }
}

/* ---- routes ---- */

#define ROUTE(verb, where, function, first)                                                        \
    {                                                                                              \
        .method = verb, .path = "/certificates/" where, .serve = function, .rpc = first            \
    }
#define SLOW(verb, where, function, first)                                                         \
    {                                                                                              \
        .method = verb, .path = "/certificates/" where, .serve = function, .rpc = first,           \
        .blocks = true                                                                             \
    }

/* The first matching route wins, so the literal segments "contacts", "issuers", "pending" and
 * "policy" come before the patterns that would take them for a name or version. */
const struct kl_gate_route kl_certificate_routes[] = {
    ROUTE("GET", "contacts", kl_contacts_get, KL_RPC(Contacts, Get)),
    ROUTE("PUT", "contacts", kl_contacts_set, KL_RPC(Contacts, Set)),
    ROUTE("DELETE", "contacts", kl_contacts_delete, KL_RPC(Contacts, Delete)),
    ROUTE("GET", "issuers", kl_issuers_list, KL_RPC(Issuers, List)),
    ROUTE("GET", "issuers/{name}", kl_issuer_get, KL_RPC(Issuers, Get)),
    SLOW("PUT", "issuers/{name}", kl_issuer_put, KL_RPC(Issuers, Get)),
    SLOW("PATCH", "issuers/{name}", kl_issuer_update, KL_RPC(Issuers, Get)),
    ROUTE("DELETE", "issuers/{name}", kl_issuer_delete, KL_RPC(Issuers, Delete)),
    {.method = "POST",
     .path = "/certificates/{name}/create",
     .serve = kl_request_create,
     .rpc = KL_RPC(Certificates, Create),
     .if_match = true},
    ROUTE("POST", "{name}/import", import_certificate, KL_RPC(Certificates, Import)),
    ROUTE("GET", "{name}/pending", kl_request_get, KL_RPC(Certificates, GetRequest)),
    SLOW("PATCH", "{name}/pending", kl_request_update, KL_RPC(Certificates, GetRequest)),
    ROUTE("DELETE", "{name}/pending", kl_request_delete, KL_RPC(Certificates, DeleteRequest)),
    ROUTE("POST", "{name}/pending/merge", kl_request_merge, KL_RPC(Certificates, Merge)),
    ROUTE("GET", "{name}/policy", kl_policy_get, KL_RPC(Certificates, GetPolicy)),
    SLOW("PATCH", "{name}/policy", kl_policy_update, KL_RPC(Certificates, GetPolicy)),
    SLOW("PATCH", "{name}/{version?}", update_certificate, KL_RPC(Certificates, Update)),
    {.path = NULL},
};
