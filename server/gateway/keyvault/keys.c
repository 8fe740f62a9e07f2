/*
 * Converts keys to JSON, and serves their creation, import, update, rotation and rotation policies.
 */
#include "server/gateway/keyvault/keys.h"

#include "common/key_types.h"
#include "server/gateway/api_version.h"

#include <string.h>

/* ---- keys as JSON ---- */

void kl_key_add_bytes(json_t *to, const char *name, ProtobufCBinaryData bytes)
{
    if (bytes.len != 0) {
        (void)json_object_set_new(to, name, kl_data_bytes_json(bytes));
    }
}

/* Returns the public part of a key as a JSON Web Key (RFC 7517). */
static json_t *public_json(const Kluis__V1__Key *k, const char *kid)
{
    json_t *out = json_pack("{s:s, s:s}", "kid", kid, "kty", k->key_type);
    json_t *operations = json_array();

    for (size_t i = 0; i < k->n_operations; i++) {
        (void)json_array_append_new(operations, json_string(k->operations[i]));
    }
    (void)json_object_set_new(out, "key_ops", operations);
    if (k->curve[0] != '\0') {
        (void)json_object_set_new(out, "crv",
                                  json_string(k->curve_alias ? KL_CURVE_ALIAS : k->curve));
    }
    kl_key_add_bytes(out, "n", k->n);
    kl_key_add_bytes(out, "e", k->e);
    kl_key_add_bytes(out, "x", k->x);
    kl_key_add_bytes(out, "y", k->y);
    return out;
}

static bool is_hsm(const char *type)
{
    bool hsm = false;

    return kl_key_type_of(type, &hsm) != 0 && hsm;
}

/* Returns a key's attributes. API version 7.3 adds "exportable" and 7.5 adds "hsmPlatform". */
static json_t *attributes_json(const struct kl_exchange *x, const Kluis__V1__Key *k)
{
    json_t *out = kl_data_attributes(k->attributes);

    if (kl_api_version_since(x->api, 3)) {
        (void)json_object_set_new(out, "exportable", json_false());
    }
    if (kl_api_version_since(x->api, 5)) { /* An hsmPlatform of "0" means a software key. */
        (void)json_object_set_new(out, "hsmPlatform", json_string(is_hsm(k->key_type) ? "1" : "0"));
    }
    return out;
}

json_t *kl_key_json(struct kl_exchange *x, const ProtobufCMessage *object, enum kl_shape shape)
{
    const Kluis__V1__Key *k = (const void *)object;
    const char *kid = kl_data_id(x, "keys", k->name, shape == KL_SHAPE_ITEM ? "" : k->version);
    json_t *out = json_pack("{s:o, s:o}", "attributes", attributes_json(x, k), "tags",
                            kl_data_tags_json(k->n_tags, k->tags));

    if (shape < KL_SHAPE_BUNDLE) {
        (void)json_object_set_new(out, "kid", json_string(kid));
    } else {
        (void)json_object_set_new(out, "key", public_json(k, kid));
    }
    if (k->managed) {
        (void)json_object_set_new(out, "managed", json_true());
    }
    if (k->deleted_ms != 0) {
        kl_data_add_deleted(x, out, "keys", k->name, k->deleted_ms, k->scheduled_purge_ms);
    }
    return out;
}

/* ---- errors ---- */

/* Returns the JSON property name for a field of an RPC request. */
static const char *property_of(const char *field, const char *doing)
{
    static const char *const names[][2] = {
        {"key_type", "kty"},
        {"curve", "crv"},
        {"operations", "key_ops"},
        {"not_before_s", "nbf"},
        {"expires_s", "exp"},
        {"file", "key"},
        {"algorithm", "alg"},
        {"signature", "value"},
        {"actions", "lifetimeActions"},
        {"actions.action", "lifetimeActions.action.type"},
        {"actions.after_create", "lifetimeActions.trigger.timeAfterCreate"},
        {"actions.before_expiry", "lifetimeActions.trigger.timeBeforeExpiry"},
        {"expires_after", "attributes.expiryTime"},
    };

    if (strcmp(field, "digest") == 0 && strcmp(doing, "sign") == 0) {
        /* Only sign calls the digest "value"; verify uses that name for the signature. */
        return "value";
    }
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(field, names[i][0]) == 0) {
            return names[i][1];
        }
    }
    return field;
}

void kl_key_failed(struct kl_exchange *x, const char *doing, enum kl_status status,
                   const Kluis__V1__Reply *reply)
{
    const char *field = kl_gate_field(reply);
    const char *property = property_of(field, doing);

    if ((status != KL_INVALID_ARGUMENT && status != KL_TOO_LARGE) || field[0] == '\0' ||
        strcmp(field, "name") == 0) {
        kl_data_failed(x, KL_DATA_KEY, doing, false, status, reply);
        return;
    }
    kl_gate_refuse(x, 400, "BadParameter",
                   strcmp(property, "kty") == 0 ? "KeyTypeNotSupported" : NULL,
                   "Property %s has an invalid value: %s.", property, kl_gate_explanation(reply));
}

/* ---- creating a key version ---- */

enum { CREATE, IMPORT, UPDATE, ROTATE, GET_POLICY, SET_POLICY };
static const char *const permissions[] = {[CREATE] = "create",
                                          [IMPORT] = "import",
                                          [UPDATE] = "update",
                                          [ROTATE] = "rotate",
                                          [GET_POLICY] = "getrotationpolicy",
                                          [SET_POLICY] = "setrotationpolicy"};

/* Returns the message in the first field of an RPC response, whatever its type. */
static const void *held(const ProtobufCMessage *response)
{
    const void *message;

    memcpy(&message, (const uint8_t *)response + response->descriptor->fields[0].offset,
           sizeof message);
    return message;
}

static void answer_key(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                       const ProtobufCMessage *response)
{
    if (status != KL_OK) {
        kl_key_failed(x, permissions[x->route->what], status, reply);
        return;
    }
    kl_gate_answer(x, 200, "", kl_key_json(x, held(response), KL_SHAPE_BUNDLE));
}

/* The tags and attributes that a client requests for a created, imported or updated key version. */
struct wish {
    size_t n_tags;
    Kluis__V1__Tag **tags;
    bool enabled;
    uint64_t not_before_s, expires_s;
};

/* Reads tags and attributes. A request for an exportable or external key is refused, because
 * ignoring it would create a different key than the client asked for. */
static void read_wish(struct kl_exchange *x, struct wish *w)
{
    const json_t *attributes = kl_data_object(x, x->json, "attributes");
    bool exportable = false;

    kl_data_tags(x, x->json, &w->n_tags, &w->tags);
    kl_data_bool(x, attributes, "enabled", &w->enabled);
    kl_data_number(x, attributes, "nbf", INT64_MAX, &w->not_before_s);
    kl_data_number(x, attributes, "exp", INT64_MAX, &w->expires_s);
    kl_data_bool(x, attributes, "exportable", &exportable);
    if (exportable) {
        kl_data_wrong(x, "exportable", "false, because private keys cannot be exported from kluis");
    }
    if (kl_data_object(x, x->json, "release_policy releasePolicy") != NULL) {
        kl_data_wrong(x, "release_policy",
                      "omitted, because private keys cannot be exported from kluis");
    }
    kl_data_refuse_external_key(x, attributes);
}

static void create_key(struct kl_exchange *x)
{
    enum { EXPONENT = 65537 };
    Kluis__V1__KeyCreateRequest r = KLUIS__V1__KEY_CREATE_REQUEST__INIT;
    struct wish w = {.enabled = true};
    uint64_t exponent = EXPONENT;
    uint64_t size = 0;
    bool hsm;

    kl_data_text(x, x->json, "kty", &r.key_type);
    kl_data_number(x, x->json, "key_size", UINT32_MAX, &size);
    kl_data_text(x, x->json, "crv", &r.curve);
    kl_data_texts(x, x->json, "key_ops", &r.n_operations, &r.operations);
    kl_data_number(x, x->json, "public_exponent", UINT32_MAX, &exponent);
    r.if_updated_ms = kl_data_if_updated(x);
    read_wish(x, &w);
    if (r.key_type[0] == '\0') {
        kl_data_wrong(x, "kty", "present and be RSA, EC or oct");
    }
    if (exponent != EXPONENT) {
        kl_data_wrong(x, "public_exponent", "65537");
    }
    if (kl_data_is_wrong(x)) {
        return;
    }
    /* Azure ignores the curve of an RSA key, and Ansible relies on that. */
    if (kl_key_type_of(r.key_type, &hsm) == KL_KEY_RSA &&
        kl_key_curve_of(r.curve) != KL_CURVE_NONE) {
        r.curve = (char *)(uintptr_t)protobuf_c_empty_string;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.key_size = (uint32_t)size;
    r.n_tags = w.n_tags;
    r.tags = w.tags;
    r.disabled = !w.enabled;
    r.not_before_s = w.not_before_s;
    r.expires_s = w.expires_s;
    kl_gate_ask(x, KL_RPC(Keys, Create), &r.base, answer_key);
}

/* ---- import ---- */

/* Serialises the request's JSON Web Key as a key file for the RPC, without null or unrelated
 * members. Returns false if memory runs out. */
static bool pack_key(struct kl_exchange *x, const json_t *key, const char *type,
                     ProtobufCBinaryData *out)
{
    static const char *const members[] = {"kty", "key_ops", "n",  "e", "d", "p", "q",
                                          "dp",  "dq",      "qi", "k", "x", "y", "crv"};
    json_t *whole = json_object();
    size_t n;

    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++) {
        json_t *value = kl_data_get(x, key, members[i]);

        if (value != NULL && !json_is_null(value)) {
            (void)json_object_set(whole, members[i], value);
        }
    }
    if (is_hsm(type)) {
        bool hsm = false;

        (void)json_object_set_new(whole, "kty",
                                  json_string(kl_key_type_name(kl_key_type_of(type, &hsm))));
    }
    n = json_dumpb(whole, NULL, 0, JSON_COMPACT);
    out->data = n == 0 ? NULL : kl_arena_alloc(&x->arena, n);
    if (out->data != NULL) {
        out->len = json_dumpb(whole, (char *)out->data, n, JSON_COMPACT);
    }
    json_decref(whole);
    return out->data != NULL && out->len == n;
}

static void import_key(struct kl_exchange *x)
{
    Kluis__V1__KeyImportRequest r = KLUIS__V1__KEY_IMPORT_REQUEST__INIT;
    struct wish w = {.enabled = true};
    const json_t *key;
    const char *type;
    bool hsm = false;

    key = kl_data_object(x, x->json, "key");
    kl_data_bool(x, x->json, "Hsm", &hsm);
    r.if_updated_ms = kl_data_if_updated(x);
    read_wish(x, &w);
    if (key == NULL) {
        kl_data_wrong(x, "key", "present and be a JSON Web Key");
    }
    kl_data_bytes(x, key, "key_hsm", &r.key_hsm);
    if (r.key_hsm.len != 0) {
        kl_data_text(x, key, "kty", &r.key_type);
        kl_data_text(x, key, "crv", &r.curve);
        kl_data_texts(x, key, "key_ops", &r.n_operations, &r.operations);
    }
    type = json_string_value(kl_data_get(x, key, "kty"));
    type = type == NULL ? "" : type;
    hsm = hsm || is_hsm(type) || r.key_hsm.len != 0;
    if (r.key_hsm.len == 0 && !pack_key(x, key, type, &r.file)) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.n_tags = w.n_tags;
    r.tags = w.tags;
    r.disabled = !w.enabled;
    r.not_before_s = w.not_before_s;
    r.expires_s = w.expires_s;
    kl_gate_ask(x, hsm ? KL_RPC(Keys, ImportHsm) : KL_RPC(Keys, Import), &r.base, answer_key);
}

/* ---- updates ---- */

static void update_key(struct kl_exchange *x)
{
    Kluis__V1__KeyUpdateRequest r = KLUIS__V1__KEY_UPDATE_REQUEST__INIT;
    struct wish w = {.enabled = false};
    const json_t *attributes;

    attributes = kl_data_object(x, x->json, "attributes");
    r.previous = kl_data_previous(x);
    read_wish(x, &w);
    kl_data_texts(x, x->json, "key_ops", &r.n_operations, &r.operations);
    if (r.n_operations == 0 && json_is_array(kl_data_get(x, x->json, "key_ops"))) {
        kl_data_wrong(x, "key_ops",
                      "a list of one operation or more; to forbid all operations, disable the key");
    }
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = kl_data_arg(x, 1);
    r.set_tags = kl_data_given(x->json, "tags");
    r.n_tags = w.n_tags;
    r.tags = w.tags;
    r.set_enabled = json_is_boolean(kl_data_get(x, attributes, "enabled"));
    r.enabled = w.enabled;
    r.set_not_before = kl_data_given(attributes, "nbf");
    r.not_before_s = w.not_before_s;
    r.set_expires = kl_data_given(attributes, "exp");
    r.expires_s = w.expires_s;
    kl_gate_ask(x, KL_RPC(Keys, Update), &r.base, answer_key);
}

static void rotate_key(struct kl_exchange *x)
{
    Kluis__V1__KeyRotateRequest r = KLUIS__V1__KEY_ROTATE_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    kl_gate_ask(x, KL_RPC(Keys, Rotate), &r.base, answer_key);
}

/* ---- rotation policies ---- */

static void add_text(json_t *to, const char *name, const char *value)
{
    if (value[0] != '\0') {
        (void)json_object_set_new(to, name, json_string(value));
    }
}

static json_t *action_json(const Kluis__V1__LifetimeAction *a)
{
    json_t *trigger = json_object();

    add_text(trigger, "timeAfterCreate", a->after_create);
    add_text(trigger, "timeBeforeExpiry", a->before_expiry);
    return json_pack("{s:o, s:{s:s}}", "trigger", trigger, "action", "type", a->action);
}

/* Lists the actions of a policy. Without a Notify action, the event feed still announces a key's
 * expiry some days ahead, and Azure shows that default as an action. */
static json_t *actions_json(struct kl_exchange *x, const Kluis__V1__RotationPolicy *p)
{
    json_t *actions = json_array();
    bool notifies = false;

    for (size_t i = 0; i < p->n_actions; i++) {
        (void)json_array_append_new(actions, action_json(p->actions[i]));
        notifies = notifies || strcmp(p->actions[i]->action, "Notify") == 0;
    }
    if (!notifies) {
        (void)json_array_append_new(
            actions, json_pack("{s:{s:s}, s:{s:s}}", "trigger", "timeBeforeExpiry",
                               kl_gate_text(x, "P%uD", (unsigned)KL_EXPIRY_NOTICE_DAYS), "action",
                               "type", "Notify"));
    }
    return actions;
}

static void answer_policy(struct kl_exchange *x, enum kl_status status,
                          const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__RotationPolicy *p;
    json_t *attributes;
    json_t *actions;

    if (status != KL_OK) {
        kl_key_failed(x, permissions[x->route->what], status, reply);
        return;
    }
    p = held(response);
    actions = actions_json(x, p);
    attributes = json_object();
    add_text(attributes, "expiryTime", p->expires_after);
    if (p->created_ms != 0) { /* Only a policy that was explicitly set has timestamps. */
        (void)json_object_set_new(attributes, "created",
                                  json_integer((json_int_t)(p->created_ms / 1000)));
        (void)json_object_set_new(attributes, "updated",
                                  json_integer((json_int_t)(p->updated_ms / 1000)));
    }
    kl_gate_answer(x, 200, "",
                   json_pack("{s:s, s:o, s:o}", "id",
                             kl_data_id(x, "keys", x->args[0], "rotationpolicy"), "lifetimeActions",
                             actions, "attributes", attributes));
}

static void get_policy(struct kl_exchange *x)
{
    Kluis__V1__KeyGetPolicyRequest r = KLUIS__V1__KEY_GET_POLICY_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    kl_gate_ask(x, KL_RPC(Keys, GetPolicy), &r.base, answer_policy);
}

static void read_actions(struct kl_exchange *x, Kluis__V1__RotationPolicy *p)
{
    const json_t *list = kl_data_get(x, x->json, "lifetimeActions");
    const size_t n = json_array_size(list);
    Kluis__V1__LifetimeAction *each = kl_arena_array(&x->arena, n + 1, sizeof *each);

    p->actions = kl_arena_array(&x->arena, n + 1, sizeof(Kluis__V1__LifetimeAction *));
    if (each == NULL || p->actions == NULL) {
        return; /* The allocation failure is recorded, so kl_gate_ask() will fail. */
    }
    if (list != NULL && !json_is_array(list) && !json_is_null(list)) {
        kl_data_wrong(x, "lifetimeActions", "an array of objects");
    }
    for (; p->n_actions < n; p->n_actions++) {
        const json_t *from = json_array_get(list, p->n_actions);
        Kluis__V1__LifetimeAction *to = &each[p->n_actions];
        const json_t *trigger = kl_data_object(x, from, "trigger");

        if (!json_is_object(from)) {
            kl_data_wrong(x, "lifetimeActions", "an array of objects");
        }
        *to = (Kluis__V1__LifetimeAction)KLUIS__V1__LIFETIME_ACTION__INIT;
        kl_data_text(x, kl_data_object(x, from, "action"), "type", &to->action);
        kl_data_text(x, trigger, "timeAfterCreate", &to->after_create);
        kl_data_text(x, trigger, "timeBeforeExpiry", &to->before_expiry);
        p->actions[p->n_actions] = to;
    }
}

/* Replaces the key's whole rotation policy. */
static void set_policy(struct kl_exchange *x)
{
    Kluis__V1__KeySetPolicyRequest r = KLUIS__V1__KEY_SET_POLICY_REQUEST__INIT;
    Kluis__V1__RotationPolicy p = KLUIS__V1__ROTATION_POLICY__INIT;
    const json_t *attributes = kl_data_object(x, x->json, "attributes");

    read_actions(x, &p);
    kl_data_text(x, attributes, "expiryTime", &p.expires_after);
    kl_data_accept(x, x->json, "id");
    kl_data_accept(x, attributes, "created updated");
    kl_data_refuse_unread(x, x->json);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.policy = &p;
    kl_gate_ask(x, KL_RPC(Keys, SetPolicy), &r.base, answer_policy);
}

/* ---- routes ---- */

/* Defines the two routes of a key operation: for a given version and for the current version. */
#define USE(name, function, first, number)                                                         \
    {.method = "POST",                                                                             \
     .path = "/keys/{name}/{version}/" name,                                                       \
     .serve = function,                                                                            \
     .rpc = first,                                                                                 \
     .what = number},                                                                              \
    {                                                                                              \
        .method = "POST", .path = "/keys/{name}/" name, .serve = function, .rpc = first,           \
        .what = number                                                                             \
    }

const struct kl_gate_route kl_key_routes[] = {
    {.method = "POST",
     .path = "/keys/{name}/create",
     .serve = create_key,
     .rpc = KL_RPC(Keys, Create),
     .if_match = true,
     .what = CREATE},
    {.method = "PUT",
     .path = "/keys/{name}",
     .serve = import_key,
     .rpc = KL_RPC(Keys, Import),
     .if_match = true,
     .what = IMPORT},
    {.method = "PATCH",
     .path = "/keys/{name}/{version?}",
     .serve = update_key,
     .rpc = KL_RPC(Keys, Update),
     .what = UPDATE},
    {.method = "POST",
     .path = "/keys/{name}/rotate",
     .serve = rotate_key,
     .rpc = KL_RPC(Keys, Rotate),
     .what = ROTATE},
    {.method = "GET",
     .path = "/keys/{name}/rotationpolicy",
     .serve = get_policy,
     .rpc = KL_RPC(Keys, GetPolicy),
     .what = GET_POLICY},
    {.method = "PUT",
     .path = "/keys/{name}/rotationpolicy",
     .serve = set_policy,
     .rpc = KL_RPC(Keys, SetPolicy),
     .what = SET_POLICY},
    USE("encrypt", kl_key_serve_crypt, KL_RPC(Keys, Encrypt), KL_CRYPT_ENCRYPT),
    USE("decrypt", kl_key_serve_crypt, KL_RPC(Keys, Decrypt), KL_CRYPT_DECRYPT),
    USE("wrapkey", kl_key_serve_crypt, KL_RPC(Keys, WrapKey), KL_CRYPT_WRAP),
    USE("unwrapkey", kl_key_serve_crypt, KL_RPC(Keys, UnwrapKey), KL_CRYPT_UNWRAP),
    USE("sign", kl_key_serve_sign, KL_RPC(Keys, Sign), 0),
    USE("verify", kl_key_serve_verify, KL_RPC(Keys, Verify), 0),
    USE("release", kl_key_serve_release, NULL, 0),
    {.method = "POST", .path = "/rng", .serve = kl_key_serve_random, .rpc = KL_RPC(Vaults, Random)},
    {.path = NULL},
};
