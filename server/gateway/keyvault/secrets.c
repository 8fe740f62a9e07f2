/* Converts secrets to JSON, and serves the routes that set, update and roll them back. */
#include "server/gateway/keyvault/data.h"

#include "server/crypto/private.h"
#include "server/gateway/api_version.h"
#include "server/gateway/if_match.h"

#include <assert.h>
#include <string.h>

json_t *kl_secret_text(const Kluis__V1__Secret *s)
{
    json_t *value = kl_data_string(kl_bytes_of(s->value.data, s->value.len));

    if (value != NULL && strlen(json_string_value(value)) != s->value.len) {
        json_decref(value);
        value = NULL;
    }
    return value;
}

static json_t *properties_json(struct kl_exchange *x, const Kluis__V1__Secret *s,
                               enum kl_shape shape)
{
    const char *id = kl_data_id(x, "secrets", s->name, shape == KL_SHAPE_ITEM ? "" : s->version);
    json_t *out = json_object();

    if (!kl_data_set(out, "id", kl_data_string(kl_bytes_str(id))) ||
        !kl_data_set(out, "attributes", kl_data_attributes(s->attributes)) ||
        !kl_data_set(out, "tags", kl_data_tags_json(s->n_tags, s->tags))) {
        json_decref(out);
        return NULL;
    }
    if (s->content_type[0] != '\0') {
        (void)kl_data_set(out, "contentType", json_string(s->content_type));
    }
    if (s->managed) {
        (void)kl_data_set(out, "managed", json_true());
        (void)kl_data_set(out, "kid", json_string(kl_data_id(x, "keys", s->name, s->version)));
    }
    /* The first API version after 7.6 is 2025-07-01. */
    if (s->previous_version[0] != '\0' && kl_api_version_since(x->api, 7)) {
        (void)kl_data_set(out, "previousVersion", json_string(s->previous_version));
    }
    if (s->deleted_ms != 0) {
        kl_data_add_deleted(x, out, "secrets", s->name, s->deleted_ms, s->scheduled_purge_ms);
    }
    return out;
}

/* This is the most frequent answer, so its many small values lie in the exchange's arena. */
json_t *kl_secret_json(struct kl_exchange *x, const ProtobufCMessage *object, enum kl_shape shape)
{
    const Kluis__V1__Secret *s = (const void *)object;
    json_t *out;
    bool complete;

    assert(x->result == NULL); /* Such a result would outlive the exchange. */
    kl_json_use_arena(&x->arena);
    out = properties_json(x, s, shape);
    complete = shape != KL_SHAPE_VALUE || kl_data_set(out, "value", kl_secret_text(s));
    kl_json_use_arena(NULL);
    if (!complete) {
        json_decref(out);
        return NULL;
    }
    return out;
}

/* ---- conditional writes ---- */

enum { VERSION_DIGITS = 2 * KL_ID_LEN };

const char *kl_secret_etag(struct kl_exchange *x, const Kluis__V1__Secret *secret)
{
    if (strlen(secret->version) != VERSION_DIGITS) {
        return "";
    }
    return kl_data_concat(x, KL_PARTS("ETag: \"", secret->version, "\"\r\n"));
}

/* Returns the version that an If-Match header names, or NULL if it is invalid or names several. For
 * weak tags alone it returns a version that no secret has. */
static char *version_of_tag(struct kl_exchange *x, const char *header)
{
    struct kl_if_match tags;

    if (!kl_if_match_parse(x, header, "", &tags) || tags.n > 1) {
        return NULL;
    }
    if (tags.n == 0) {
        return kl_gate_text(x, "%0*d", (int)VERSION_DIGITS, 0);
    }
    return strlen(tags.tag) == VERSION_DIGITS &&
                   strspn(tags.tag, "0123456789abcdefABCDEF") == VERSION_DIGITS
               ? tags.tag
               : NULL;
}

/* Copies If-Match or If-None-Match into the request, and returns the RPC method to call. Answers
 * 400 and returns NULL for a condition that it cannot express, so that none is dropped. */
static const struct kl_method *read_condition(struct kl_exchange *x, Kluis__V1__SecretSetRequest *r)
{
    const char *match[KL_HTTP_HEADERS_MAX];
    const char *none[KL_HTTP_HEADERS_MAX];
    const size_t matches = kl_http_headers(x->head, "If-Match", match);
    const size_t nones = kl_http_headers(x->head, "If-None-Match", none);
    const char *problem = NULL;

    if (matches + nones == 0) {
        return KL_RPC(Secrets, Set);
    }
    if (matches + nones > 1) {
        problem = "A request may have only one If-Match or If-None-Match header.";
    } else if (nones == 1) {
        r->if_missing = true;
        problem = strcmp(none[0], "*") == 0 ? NULL : "If-None-Match must be *.";
    } else if (strcmp(match[0], "*") == 0) {
        r->if_exists = true;
    } else if ((r->if_version = version_of_tag(x, match[0])) == NULL) {
        problem = "If-Match must be * or one strong entity tag: a version of the secret in 32 hex "
                  "digits, between double quotes.";
    }
    if (problem != NULL) {
        kl_gate_refuse(x, 400, "BadParameter", NULL, "%s", problem);
        return NULL;
    }
    return KL_RPC(Secrets, SetIf);
}

/* ---- setting a secret ---- */

enum { SET, ROLL_BACK };

/* Sends the new secret version. Like Azure, the response to a PUT echoes the request's value. */
static void was_set(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                    const ProtobufCMessage *response)
{
    const Kluis__V1__Secret *secret;
    json_t *out;

    if (status == KL_CONDITION_FAILED) {
        kl_gate_refuse(x, 412, "PreconditionFailed", NULL, "Secret %s was not written: %s.",
                       x->args[0], kl_gate_explanation(reply));
        return;
    }
    if (status != KL_OK) {
        kl_data_failed(x, KL_DATA_SECRET, "set", false, status, reply);
        return;
    }
    secret = ((const Kluis__V1__SecretSetResponse *)response)->secret;
    out = kl_secret_json(x, &secret->base, KL_SHAPE_BUNDLE);
    if (x->route->what == SET) {
        (void)json_object_set(out, "value", kl_data_get(x, x->json, "value"));
    }
    kl_gate_answer(x, 200, kl_secret_etag(x, secret), out);
}

static void set_secret(struct kl_exchange *x)
{
    Kluis__V1__SecretSetRequest r = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const json_t *attributes;
    bool enabled = true;
    char *value = NULL;
    const struct kl_method *method;

    attributes = kl_data_object(x, x->json, "attributes");
    kl_data_text(x, x->json, "value", &value);
    kl_data_text(x, x->json, "contentType", &r.content_type);
    kl_data_tags(x, x->json, &r.n_tags, &r.tags);
    kl_data_bool(x, attributes, "enabled", &enabled);
    kl_data_number(x, attributes, "nbf", INT64_MAX, &r.not_before_s);
    kl_data_number(x, attributes, "exp", INT64_MAX, &r.expires_s);
    if (value == NULL) {
        kl_data_wrong(x, "value", "present and be a string");
    }
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.value = (ProtobufCBinaryData){strlen(value), (uint8_t *)value};
    r.disabled = !enabled;
    method = read_condition(x, &r);
    if (method != NULL) {
        kl_gate_ask(x, method, &r.base, was_set);
    }
}

/* ---- rollback ---- */

/* Writes the version that was read as a new one. x->state is the expected current version. */
static void copy_version(struct kl_exchange *x, enum kl_status status,
                         const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    Kluis__V1__SecretSetRequest r = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const Kluis__V1__Secret *old;

    if (status != KL_OK) {
        kl_data_failed(x, KL_DATA_SECRET, "get", false, status, reply);
        return;
    }
    old = ((const Kluis__V1__SecretGetResponse *)response)->secret;
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.value = old->value;
    r.content_type = old->content_type;
    r.n_tags = old->n_tags;
    r.tags = old->tags;
    r.not_before_s = old->attributes->not_before_s;
    r.expires_s = old->attributes->expires_s;
    r.if_version = x->state;
    kl_gate_ask(x, KL_RPC(Secrets, SetIf), &r.base, was_set);
}

/* Copies a version with two ordinary calls, so that the value may be binary and never reaches the
 * client. The query parameter ifVersion is the condition. */
static void roll_back(struct kl_exchange *x)
{
    Kluis__V1__SecretGetRequest r = KLUIS__V1__SECRET_GET_REQUEST__INIT;

    x->state = version_of_tag(x, kl_gate_query(x, "ifVersion"));
    if (x->state == NULL) {
        kl_gate_refuse(x, 400, "BadParameter", NULL,
                       "ifVersion must be the secret's current version, in 32 hex digits.");
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = kl_data_arg(x, 1);
    if (r.version[0] == '\0') { /* A get would read the current version. */
        kl_gate_refuse(x, 400, "BadParameter", NULL,
                       "The path must name the version to roll back to, in 32 hex digits.");
        return;
    }
    kl_gate_ask(x, KL_RPC(Secrets, Get), &r.base, copy_version);
}

/* ---- updates ---- */

static void updated(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                    const ProtobufCMessage *response)
{
    if (status != KL_OK) {
        kl_data_failed(x, KL_DATA_SECRET, "set", false, status, reply);
        return;
    }
    kl_gate_answer(
        x, 200, "",
        kl_secret_json(x, &((const Kluis__V1__SecretUpdateResponse *)response)->secret->base,
                       KL_SHAPE_BUNDLE));
}

static void update_secret(struct kl_exchange *x)
{
    Kluis__V1__SecretUpdateRequest r = KLUIS__V1__SECRET_UPDATE_REQUEST__INIT;
    const json_t *attributes;
    bool enabled = false;

    attributes = kl_data_object(x, x->json, "attributes");
    kl_data_text(x, x->json, "contentType", &r.content_type);
    kl_data_tags(x, x->json, &r.n_tags, &r.tags);
    kl_data_bool(x, attributes, "enabled", &enabled);
    kl_data_number(x, attributes, "nbf", INT64_MAX, &r.not_before_s);
    kl_data_number(x, attributes, "exp", INT64_MAX, &r.expires_s);
    r.previous = kl_data_previous(x);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = kl_data_arg(x, 1);
    r.set_content_type = kl_data_given(x->json, "contentType");
    r.set_tags = kl_data_given(x->json, "tags");
    r.set_enabled = json_is_boolean(kl_data_get(x, attributes, "enabled"));
    r.enabled = enabled;
    r.set_not_before = kl_data_given(attributes, "nbf");
    r.set_expires = kl_data_given(attributes, "exp");
    kl_gate_ask(x, KL_RPC(Secrets, Update), &r.base, updated);
}

const struct kl_gate_route kl_secret_routes[] = {
    {.method = "PUT",
     .path = "/secrets/{name}",
     .serve = set_secret,
     .rpc = KL_RPC(Secrets, Set),
     .if_match = true,
     .if_none_match = true,
     .what = SET},
    {.method = "POST",
     .path = "/secrets/{name}/{version}/rollback",
     .serve = roll_back,
     .rpc = KL_RPC(Secrets, Get),
     .what = ROLL_BACK},
    {.method = "PATCH",
     .path = "/secrets/{name}/{version?}",
     .serve = update_secret,
     .rpc = KL_RPC(Secrets, Update)},
    {.path = NULL},
};
