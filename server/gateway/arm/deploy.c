/*
 * Serves ARM template deployments. A deployment finishes before its response is sent, and the
 * response contains its outputs. No deployment history is stored, so a later GET returns Azure's
 * DeploymentNotFound error.
 */
#include "server/gateway/arm/deploy_execute.h"
#include "server/template/template.h"

#include "common/names.h"
#include "server/gateway/arm/template_names.h"
#include "server/gateway/gate_impl.h"
#include "server/identity/metadata.h"

#include <assert.h>
#include <stdio.h>
#include <strings.h>

/* Cost of reading one resource, in steps of the work budget; a read needs RPC calls. */
enum { FETCH_WORK = 8192 };
enum { RESERVED_SLOTS = 2 }; /* Deployments that may run beyond KL_DEPLOY_AT_ONCE. */
enum { ALL_MS = 120000 };    /* After this time, a deployment starts no further resources. */
static_assert(ALL_MS + 2 * KL_DEADLINE_MAX_MS < KL_HTTP_IDLE_MS,
              "a deployment must end before its connection times out");

struct deployment {
    struct kl_exchange *x;
    struct kl_deploy d;
    /* The request's parameters, with each Key Vault reference replaced by the secret's value. */
    json_t *parameters;
    json_t *errors; /* JSON array of the errors so far. */
    uint64_t began_us;
    /* For each resource, whether it failed or was skipped because a dependency failed. */
    bool *failed;
};

/* ---- data that template functions can read ---- */

static json_t *objects_of(struct kl_exchange *x, json_t *group)
{
    const char *suffix = kl_gate_text(x, ".%s", kl_gate_host(x, KL_FRONT_VAULT));

    return json_pack("{s:o, s:{s:s, s:s, s:s}, s:{s:s, s:s}, s:{s:s, s:{s:s}}, s:{s:s, s:{s:s}}}",
                     "resourceGroup", group, "subscription", "id",
                     kl_gate_text(x, "/subscriptions/%s", x->args[0]), "subscriptionId", x->args[0],
                     "tenantId", kl_arm_tenant(x), "tenant", "id",
                     kl_gate_text(x, "/tenants/%s", kl_arm_tenant(x)), "tenantId", kl_arm_tenant(x),
                     "deployment", "name", x->args[2], "properties", "mode", "Incremental",
                     "environment", "name", "Kluis", "suffixes", "keyvaultDns", suffix);
}

static json_t *fetch(struct kl_deploy_scope *s, void *arg, const char *id)
{
    struct deployment *p = arg;
    const char *type = strlen(id) > KL_DEPLOY_ID_MAX ? "" : kl_deploy_type_of(p->x, id);
    struct kl_gate_result result;
    const char *why;

    if (type[0] == '\0') {
        return kl_deploy_wrong(s, "'%.200s' is not the id of a vault, secret or key",
                               kl_deploy_told(s, id));
    }
    if (!kl_deploy_pay(s, FETCH_WORK)) {
        return NULL;
    }
    result = kl_deploy_carry(p->x, type, id, p->x->api, NULL);
    if (result.status == 200) {
        return result.body;
    }
    why = json_string_value(json_object_get(json_object_get(result.body, "error"), "message"));
    (void)kl_deploy_wrong(s, "%s",
                          why == NULL ? "the service is not available" : kl_deploy_told(s, why));
    json_decref(result.body);
    return NULL;
}

/* ---- reading the request ---- */

static void refuse(struct kl_exchange *x, const char *path, const char *why)
{
    kl_gate_refuse(x, 400, "InvalidTemplate", NULL,
                   "Deployment template validation failed: '%s%s%s'.", path,
                   path[0] == '\0' ? "" : ": ", why);
}

/* Returns true if the template declares the parameter as secure. Only such a parameter may refer to
 * a secret, because the response shows the values of all others. */
static bool is_secure(const struct kl_exchange *x, const char *name)
{
    const json_t *template = json_object_get(json_object_get(x->json, "properties"), "template");
    const json_t *declared = kl_deploy_get(json_object_get(template, "parameters"), name);
    const char *type = json_string_value(json_object_get(declared, "type"));

    return type != NULL && strncasecmp(type, "secure", 6) == 0;
}

/* Resolves a reference, {"keyVault": {"id": …}, "secretName": …, "secretVersion": …}, with the
 * caller's permissions and returns {"value": SECRET}. On failure, answers the request and returns
 * NULL. */
static json_t *secret_of(struct kl_exchange *x, const char *name, const json_t *reference)
{
    const char *vault =
        json_string_value(json_object_get(json_object_get(reference, "keyVault"), "id"));
    const char *secret = json_string_value(json_object_get(reference, "secretName"));
    const char *version = json_string_value(json_object_get(reference, "secretVersion"));
    Kluis__V1__SecretGetRequest r = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const Kluis__V1__SecretGetResponse *got;
    struct kl_arm_heard heard;
    json_t *value;

    if (vault == NULL || secret == NULL || strlen(vault) > KL_DEPLOY_ID_MAX ||
        strcasecmp(kl_deploy_type_of(x, vault), "Microsoft.KeyVault/vaults") != 0) {
        refuse(x, kl_gate_text(x, "parameters.%s", name),
               "a reference must have a secretName and a keyVault.id that names a vault");
        return NULL;
    }
    if (!is_secure(x, name)) {
        refuse(x, kl_gate_text(x, "parameters.%s", name),
               "a parameter that refers to a secret must have the type securestring");
        return NULL;
    }
    r.vault = kl_arm_packed(strrchr(vault, '/') + 1);
    r.name = kl_arm_packed(secret);
    r.version = kl_arm_packed(version == NULL ? "" : version);
    heard = kl_arm_call(x, KL_RPC(Secrets, Get), &r.base);
    got = heard.response;
    if (got == NULL) {
        kl_gate_refuse(x, 400, "KeyVaultParameterReferenceSecretRetrieveFailed", NULL,
                       "The secret of KeyVault parameter '%s' cannot be retrieved: %s.", name,
                       strcmp(kl_gate_field(heard.reply), "firewall") == 0
                           ? kl_gate_explanation(heard.reply)
                           : kl_status_info(heard.status)->text);
        return NULL;
    }
    value = json_pack("{s:o}", "value", kl_secret_text(got->secret));
    if (value == NULL) {
        kl_gate_refuse(x, 400, "KeyVaultParameterReferenceSecretRetrieveFailed", NULL,
                       "The secret of KeyVault parameter '%s' cannot be retrieved: its value is "
                       "not text in UTF-8.",
                       name);
    }
    return value;
}

/* Copies the request's parameters and resolves their secret references. On failure, answers the
 * request and returns false. */
static bool read_parameters(struct deployment *p, const json_t *in)
{
    const char *name;
    json_t *one;

    /* Check the count first, because each parameter may cost a secret read. */
    if (json_object_size(in) > KL_DEPLOY_PARAMETERS_MAX) {
        refuse(p->x, "parameters",
               kl_gate_text(p->x, "a request may have at most %d parameters",
                            KL_DEPLOY_PARAMETERS_MAX));
        return false;
    }
    p->parameters = json_object();
    json_object_foreach((json_t *)(uintptr_t)in, name, one)
    {
        const json_t *reference = json_object_get(one, "reference");
        json_t *value = reference == NULL ? json_incref(one) : secret_of(p->x, name, reference);

        if (value == NULL) {
            return false;
        }
        (void)json_object_set_new(p->parameters, name, value);
    }
    return true;
}

static bool is_name(const char *name)
{
    const size_t n =
        strspn(name, "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-._()");

    return n > 0 && n <= 64 && name[n] == '\0';
}

/* Parses the body, which may use ARM's relaxed JSON, into x->json. On failure, answers the request
 * and returns false. */
static bool read_body(struct kl_exchange *x)
{
    struct kl_buf text = KL_BUF(6 * KL_HTTP_BODY_MAX);
    char why[128] = "is not JSON: a string or a comment is not closed";

    if (kl_deploy_json(kl_buf_bytes(x->body), &text)) {
        x->json = kl_gate_json(kl_buf_bytes(&text), why, sizeof why);
    }
    kl_buf_wipe(&text);
    kl_buf_wipe(x->body);
    if (x->json == NULL && why[0] == '\0') {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return false;
    }
    if (x->json == NULL) {
        kl_gate_refuse(x, 400, "InvalidRequestContent", NULL,
                       "The request content was invalid and could not be deserialized: it %s.",
                       why);
        return false;
    }
    return true;
}

/* Validates the deployment's name, mode and other properties, and returns the "properties" object.
 * On failure, answers the request and returns NULL. */
static const json_t *read_properties(struct kl_exchange *x)
{
    static const char *const none[] = {"templateLink", "parametersLink", "onErrorDeployment"};
    const json_t *in = json_object_get(x->json, "properties");
    const char *mode = json_string_value(json_object_get(in, "mode"));

    if (!is_name(x->args[2])) {
        kl_gate_refuse(
            x, 400, "InvalidDeploymentName", NULL,
            "The name of a deployment must have 1 to 64 letters, digits or any of -._()");
        return NULL;
    }
    if (mode != NULL && strcasecmp(mode, "Incremental") != 0) {
        kl_gate_refuse(x, 400, "InvalidRequestContent", NULL,
                       "The mode of a deployment must be Incremental: kluis never deletes "
                       "resources that a template omits.");
        return NULL;
    }
    for (size_t i = 0; i < sizeof none / sizeof none[0]; i++) {
        const json_t *value = json_object_get(in, none[i]);

        if (value != NULL && !json_is_null(value)) {
            kl_gate_refuse(
                x, 400, "InvalidRequestContent", NULL,
                "'%s' is not supported: put the template and its parameters in the request itself.",
                none[i]);
            return NULL;
        }
    }
    if (!json_is_object(json_object_get(in, "template"))) {
        kl_gate_refuse(x, 400, "InvalidRequestContent", NULL,
                       "properties.template is required and must be an object.");
        return NULL;
    }
    return in;
}

static const char *refused_member(void *arg, const char *type, json_t *body)
{
    return kl_arm_refused_member(((struct deployment *)arg)->x, type, body);
}

/* Reads and validates the whole request and its template before any resource is changed. On
 * failure, answers the request and returns false. */
static bool begin(struct deployment *p)
{
    struct kl_exchange *x = p->x;
    const json_t *in = read_body(x) && kl_template_names_fix(x) ? read_properties(x) : NULL;
    struct kl_gate_result group;

    if (in == NULL) {
        return false;
    }
    if (strchr(x->args[0], '/') != NULL || strchr(x->args[1], '/') != NULL) {
        kl_gate_refuse(
            x, 400, "InvalidResourceGroup", NULL,
            "The names of a subscription and a resource group must not contain a slash.");
        return false;
    }
    group = kl_deploy_carry(x, "", kl_arm_group_id(x, x->args[0], x->args[1]), x->api, NULL);
    if (group.status != 200) {
        kl_gate_answer(x, group.status, "", group.body);
        return false;
    }
    if (!read_parameters(p, json_object_get(in, "parameters"))) {
        json_decref(group.body);
        return false;
    }
    p->d.s.objects = objects_of(x, group.body);
    p->d.s.now_s = (int64_t)(kl_clock_wall_ms(x->o->calendar) / 1000);
    memcpy(p->d.s.seed, x->rpc->seed, sizeof p->d.s.seed);
    p->d.fetch = fetch;
    p->d.refused_member = refused_member;
    p->d.arg = p;
    if (!kl_deploy_start(&p->d, json_object_get(in, "template"), p->parameters)) {
        refuse(x, p->d.s.path, p->d.s.error);
        return false;
    }
    return true;
}

static void end(struct deployment *p)
{
    kl_deploy_end(&p->d);
    json_decref(p->d.s.objects);
    json_decref(p->parameters);
    json_decref(p->errors);
}

/* ---- deploying the resources ---- */

/* Records a deployment error. `target` is the resource's id, or NULL if the error concerns no
 * resource. If recording fails, the response becomes a 503, so that the deployment does not appear
 * successful. */
static void note_error(struct deployment *p, const char *target, const char *code,
                       const char *message)
{
    json_t *error = json_pack("{s:s, s:o, s:s*}", "code", code, "message", kl_gate_message(message),
                              "target", target);

    if (json_array_append_new(p->errors, error) != 0) {
        p->x->arena.no_memory = true;
    }
}

/* Records the error from a resource's response. The message may quote the request body, so it is
 * hidden if the resource uses secure values. */
static void note_refusal(struct deployment *p, const struct kl_deploy_resource *r,
                         const json_t *answer)
{
    const json_t *error = json_object_get(answer, "error");

    if (error == NULL) {
        note_error(p, r->id, "ServiceUnavailable", "The service is not available.");
        return;
    }
    note_error(p, r->id, json_string_value(json_object_get(error, "code")),
               r->secure ? "The resource was refused. The reason is not shown because it could "
                           "quote a secure parameter. Deploy with plain parameters to see it."
                         : json_string_value(json_object_get(error, "message")));
}

/* Records an expression or budget error, then clears it so that other resources can still be
 * deployed. */
static void note_template_error(struct deployment *p, const struct kl_deploy_resource *r)
{
    note_error(p, r->id, "InvalidTemplate",
               kl_gate_text(p->x, "%s: %s", p->d.s.path, p->d.s.error));
    p->d.s.error[0] = '\0';
}

/* Deploys resource i. Returns false if it fails, which is recorded, or if a resource that it
 * depends on has failed. */
static bool put(struct deployment *p, size_t i)
{
    struct kl_deploy_resource *r = &p->d.resources[i];
    struct kl_gate_result result;
    json_t *body;

    for (size_t k = 0; k < p->d.n; k++) {
        if (p->d.needs[i * p->d.n + k] && p->failed[k]) {
            return false;
        }
    }
    if (kl_clock_mono_us(p->x->o->clock) - p->began_us > ALL_MS * UINT64_C(1000)) {
        note_error(
            p, r->id, "DeploymentTimeout",
            "This resource was not deployed, because the deployment reached its limit of 120 "
            "seconds. Deploy again; resources that are already deployed stay unchanged.");
        return false;
    }
    body = kl_deploy_body(&p->d, r);
    if (body == NULL) {
        note_template_error(p, r);
        return false;
    }
    result = kl_deploy_carry(p->x, r->type, r->id, r->api, body);
    if (result.status / 100 != 2) {
        note_refusal(p, r, result.body);
    } else if (kl_deploy_hold_value(&p->d.s, result.body)) {
        kl_deploy_keep(&p->d.s, 0);
        r->shown = result.body;
        return true;
    } else {
        note_template_error(p, r);
    }
    json_decref(result.body);
    return false;
}

static void carry_out(struct deployment *p)
{
    p->d.doing = true;
    /* Reset the work budget. Validation has evaluated the same expressions, and sharing its budget
     * could stop the deployment halfway. */
    p->d.s.left = KL_DEPLOY_WORK_MAX;
    p->errors = json_array();
    p->failed = kl_arena_alloc(&p->x->arena, p->d.n + 1);
    for (size_t i = 0; i < p->d.n && p->failed != NULL; i++) {
        const size_t next = p->d.order[i];

        p->failed[next] = p->d.resources[next].wanted && !put(p, next);
    }
}

/* ---- responses ---- */

static json_t *resources_json(const struct deployment *p)
{
    json_t *out = json_array();

    for (size_t i = 0; i < p->d.n; i++) {
        const struct kl_deploy_resource *r = &p->d.resources[p->d.order[i]];

        if (r->wanted && (r->shown != NULL || !p->d.doing)) {
            (void)json_array_append_new(out, json_pack("{s:s}", "id", r->id));
        }
    }
    return out;
}

static json_t *deployment_json(struct deployment *p, const char *state)
{
    struct kl_exchange *x = p->x;
    const uint64_t ms = (kl_clock_mono_us(x->o->clock) - p->began_us) / 1000;
    uint8_t random[KL_ID_LEN] = {0};
    char id[KL_UUID_LEN + 1];
    json_t *properties;

    if (x->o->entropy->fill(x->o->entropy->ctx, random, sizeof random) != KL_OK) {
        /* The correlation id is only for logs, so zeros will do. */
        memset(random, 0, sizeof random);
    }
    kl_uuid_format(random, id);
    properties = json_pack(
        "{s:s, s:s, s:s, s:s, s:s, s:o*, s:o}", "mode", "Incremental", "provisioningState", state,
        "timestamp", kl_arm_time(x, kl_clock_wall_ms(x->o->calendar)), "duration",
        kl_gate_text(x, "PT%u.%03uS", (unsigned)(ms / 1000), (unsigned)(ms % 1000)),
        "correlationId", id, "parameters", kl_deploy_shown_parameters(&p->d),
        p->d.doing ? "outputResources" : "validatedResources", resources_json(p));
    return json_pack("{s:s, s:s, s:s, s:o}", "id",
                     kl_gate_text(x, "%s/providers/Microsoft.Resources/deployments/%s",
                                  kl_arm_group_id(x, x->args[0], x->args[1]), x->args[2]),
                     "name", x->args[2], "type", "Microsoft.Resources/deployments", "properties",
                     properties);
}

/* Reports a failed deployment with the body that Azure sends to a polling client. The status is
 * 409, because clients that do not poll check only the HTTP status. */
static void answer_failed(struct deployment *p)
{
    kl_gate_answer(p->x, 409, "",
                   json_pack("{s:s, s:{s:s, s:s, s:O}}", "status", "Failed", "error", "code",
                             "DeploymentFailed", "message",
                             "At least one resource deployment operation failed. Resources that "
                             "were deployed are not rolled back.",
                             "details", p->errors));
}

static void create(struct deployment *p)
{
    struct kl_exchange *x = p->x;
    json_t *outputs;
    json_t *out;

    carry_out(p);
    outputs = json_array_size(p->errors) == 0 ? kl_deploy_outputs(&p->d) : NULL;
    if (outputs == NULL && json_array_size(p->errors) == 0) {
        note_error(p, NULL, "DeploymentOutputEvaluationFailed",
                   kl_gate_text(x, "%s: %s", p->d.s.path, p->d.s.error));
    }
    if (outputs == NULL) {
        answer_failed(p);
    } else {
        out = deployment_json(p, "Succeeded");
        (void)json_object_set_new(json_object_get(out, "properties"), "outputs", outputs);
        kl_gate_answer(x, 200, "", out);
    }
}

static void validate(struct deployment *p)
{
    kl_gate_answer(p->x, 200, "", deployment_json(p, "Succeeded"));
}

/* The caller of a deployment in progress. */
struct kl_deployer {
    char id[KL_OBJECT_NAME_MAX + 1]; /* A principal's id, or the name of a static token. */
    struct kl_deployer *next;
};

/* Takes a concurrency slot, or returns false. A deployment cannot be interrupted, so further slots
 * are reserved for callers that have none. */
static bool take_slot(struct kl_gate *gate, struct kl_deployer *me)
{
    size_t limit = KL_DEPLOY_AT_ONCE + RESERVED_SLOTS;
    size_t n = 0;

    (void)pthread_mutex_lock(&gate->lock);
    for (const struct kl_deployer *d = gate->deployers; d != NULL; d = d->next) {
        n++;
        if (strcmp(d->id, me->id) == 0) {
            limit = KL_DEPLOY_AT_ONCE;
        }
    }
    if (n < limit) {
        me->next = gate->deployers;
        gate->deployers = me;
    }
    (void)pthread_mutex_unlock(&gate->lock);
    return n < limit;
}

static void release_slot(struct kl_gate *gate, const struct kl_deployer *me)
{
    struct kl_deployer **at = &gate->deployers;

    (void)pthread_mutex_lock(&gate->lock);
    while (*at != me) {
        at = &(*at)->next;
    }
    *at = me->next;
    (void)pthread_mutex_unlock(&gate->lock);
}

/* Serves a deployment or its validation. The number running at once is limited, because each can
 * take much time and memory. */
static void serve(struct kl_exchange *x)
{
    struct kl_gate *gate = x->gate;
    struct deployment p = {.x = x, .began_us = kl_clock_mono_us(x->o->clock)};
    const bool creates = strcmp(x->head->method, "PUT") == 0;
    const Kluis__V1__WhoamiResponse *who = kl_arm_who(x);
    struct kl_deployer me = {.next = NULL};

    if (who == NULL) {
        return;
    }
    (void)snprintf(me.id, sizeof me.id, "%s",
                   who->principal_id[0] != '\0' ? who->principal_id : who->name);
    if (!take_slot(gate, &me)) {
        const struct kl_caller caller = kl_http_caller(x->http);

        kl_dispatch_note_limited(x->o->dispatch, &caller, KL_SHARED_SLOW_CALLS);
        kl_gate_refuse(x, 429, "TooManyRequests", NULL,
                       "This node is already running its limit of %d deployments. Retry later.",
                       KL_DEPLOY_AT_ONCE);
        return;
    }
    if (begin(&p)) {
        (creates ? create : validate)(&p);
    }
    end(&p);
    release_slot(gate, &me);
}

/* ---- requests for past deployments ---- */

static void not_found(struct kl_exchange *x)
{
    if (kl_arm_who(x) != NULL) {
        kl_gate_refuse(
            x, 404, "DeploymentNotFound", NULL,
            "Deployment '%s' could not be found: deployments are not kept. A deployment's outputs "
            "appear only in the response to the request that ran it.",
            x->args[2]);
    }
}

static void delete (struct kl_exchange *x)
{
    if (kl_arm_who(x) != NULL) {
        kl_gate_answer(x, 204, "", NULL);
    }
}

#define DEPLOYMENTS "/providers/Microsoft.Resources/deployments"
#define GROUP       "/subscriptions/{subscription}/resourceGroups/{group}"
#define IN_GROUP    GROUP DEPLOYMENTS

#define ROUTE(verb, place, function)                                                               \
    {                                                                                              \
        .method = (verb), .path = (place), .serve = (function), .blocks = true                     \
    }

const struct kl_gate_route kl_deployment_routes[] = {
    {.method = "PUT", .path = IN_GROUP "/{name}", .serve = serve, .blocks = true, .form = true},
    {.method = "POST",
     .path = IN_GROUP "/{name}/validate",
     .serve = serve,
     .blocks = true,
     .form = true},
    ROUTE("GET", IN_GROUP "/{name}", not_found),
    ROUTE("HEAD", IN_GROUP "/{name}", not_found),
    ROUTE("DELETE", IN_GROUP "/{name}", delete),
    ROUTE("GET", IN_GROUP "/{name}/operations", not_found),
    ROUTE("GET", GROUP "/deployments/{name}/operations", not_found),
    ROUTE("GET", IN_GROUP, kl_arm_nothing),
    ROUTE("GET", "/subscriptions/{subscription}" DEPLOYMENTS, kl_arm_nothing),
    {.path = NULL},
};
