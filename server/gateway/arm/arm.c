/*
 * Defines the route table of the Azure Resource Manager (ARM) API, and the helpers that its routes
 * share.
 */
#include "server/gateway/arm/arm.h"
#include "server/gateway/arm/conditions.h"

#include "common/hash.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "server/auth/roles.h"
#include "server/gateway/gate_impl.h"

#include <ctype.h>
#include <strings.h>
#include <time.h>

/* ---- calls ---- */

/* Counts an exchange's calls of one write method. x->state points to the list of these counters. */
struct writer {
    const struct kl_method *method;
    uint32_t times;
    struct writer *next;
};

/*
 * Numbers a write by its method and its position among that method's calls; the request id derives
 * from this number. A repeated HTTP request may make different calls, because the first attempt
 * changed the state. Counting per method keeps the ids stable in that case.
 */
static void number_write(struct kl_exchange *x, const struct kl_method *method)
{
    struct writer *w = x->state;

    if (!kl_method_writes(method)) {
        return;
    }
    /* Which variant of an update is needed also depends on the state. */
    if (method->request == KL_RPC(Vaults, Update)->request) {
        method = KL_RPC(Vaults, Update);
    }
    while (w != NULL && w->method != method) {
        w = w->next;
    }
    if (w == NULL) {
        w = kl_arena_alloc(&x->arena, sizeof *w);
        if (w == NULL) {
            return; /* The allocation failure is recorded, so the call will fail. */
        }
        *w = (struct writer){.method = method, .next = x->state};
        x->state = w;
    }
    x->rpc->writes = kl_hash(KL_HASH_START, method->path, strlen(method->path)) + w->times++;
}

struct kl_arm_heard kl_arm_call(struct kl_exchange *x, const struct kl_method *method,
                                const ProtobufCMessage *request)
{
    struct kl_arm_heard heard = {.method = method};
    const ProtobufCMessage *response = NULL;

    number_write(x, method);
    heard.status = kl_gate_call(x, method, request, &heard.reply, &response);
    heard.response = response;
    return heard;
}

const Kluis__V1__WhoamiResponse *kl_arm_who(struct kl_exchange *x)
{
    const Kluis__V1__WhoamiRequest r = KLUIS__V1__WHOAMI_REQUEST__INIT;
    const struct kl_arm_heard heard = kl_arm_call(x, KL_RPC(Identity, Whoami), &r.base);

    if (heard.status != KL_OK) {
        kl_gate_failed(x, heard.status, heard.reply);
    }
    return heard.response;
}

/* ---- errors ---- */

/* Answers 403. Names the Azure action that the caller lacks, unless the reply gives another reason
 * for the refusal. */
static void forbidden(struct kl_exchange *x, const struct kl_arm_heard *heard)
{
    const enum kl_permission permission = kl_route_of(heard->method)->permission;
    const char *limit = kl_gate_explanation(heard->reply);
    const Kluis__V1__WhoamiResponse *who;

    if (limit[0] != '\0' && strcmp(limit, kl_permission_name(permission)) != 0) {
        kl_gate_refuse(x, 403, "Forbidden", NULL, "The operation is not allowed: %s.", limit);
        return;
    }
    who = kl_arm_who(x);
    if (who != NULL) {
        kl_gate_refuse(
            x, 403, "AuthorizationFailed", NULL,
            "The client '%s' with object id '%s' does not have authorization to perform "
            "action '%s' over scope '%s' or the scope is invalid. If access was recently "
            "granted, please refresh your credentials.",
            who->name, who->principal_id, kl_action_of(heard->method, permission), x->head->path);
    }
}

void kl_arm_failed(struct kl_exchange *x, const struct kl_arm_heard *heard)
{
    const char *field = kl_gate_field(heard->reply);
    const char *limit = kl_gate_explanation(heard->reply);

    switch (heard->status) {
    case KL_FORBIDDEN:
        if (strcmp(field, "firewall") == 0) {
            kl_gate_failed(x, heard->status, heard->reply);
        } else {
            forbidden(x, heard);
        }
        return;
    case KL_VAULT_NOT_FOUND:
        kl_arm_no_vault(x);
        return;
    case KL_CONDITION_FAILED:
        kl_arm_condition_failed(x, "The vault has changed since its ETag was read, so nothing was "
                                   "written. Read the vault again and repeat the change.");
        return;
    case KL_INVALID_ARGUMENT:
    case KL_TOO_LARGE:
    case KL_FIXED:
        kl_gate_refuse(x, 400, "BadRequest", NULL, "The value of %s is not valid: %s.", field,
                       limit[0] == '\0' ? kl_status_info(heard->status)->text : limit);
        return;
    default:
        kl_gate_failed(x, heard->status, heard->reply);
    }
}

/* ---- reading ---- */

bool kl_arm_read(struct kl_exchange *x)
{
    if (x->arena.no_memory) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return false;
    }
    return true;
}

void kl_arm_patch(struct kl_exchange *x, bool (*attempt)(struct kl_exchange *x))
{
    for (int tries = 0; tries < KL_PATCH_TRIES_MAX; tries++) {
        if (attempt(x)) {
            return;
        }
    }
    kl_gate_failed(x, KL_CHANGED, NULL);
}

bool kl_arm_is_wrong(struct kl_exchange *x)
{
    const struct kl_wrong *wrong = &x->wrong;

    if (x->reader.no_memory) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return true;
    }
    if (wrong->name == NULL) {
        return false;
    }
    kl_gate_refuse(x, 400, "BadRequest", NULL,
                   "The property \"%s\" has an invalid value: it must be %s.", wrong->name,
                   wrong->wanted);
    return true;
}

const char *kl_arm_refused_member(struct kl_exchange *x, const char *type, json_t *body)
{
    static const struct {
        const char *type;
        void (*check)(struct kl_exchange *x);
    } checks[] = {{"Microsoft.KeyVault/vaults", kl_arm_vault_check},
                  {"Microsoft.KeyVault/vaults/accessPolicies", kl_arm_policies_check},
                  {"Microsoft.KeyVault/vaults/secrets", kl_arm_secret_check},
                  {"Microsoft.KeyVault/vaults/keys", kl_arm_key_check},
                  {"Microsoft.Authorization/roleAssignments", kl_arm_assignment_check}};
    /* An error is recorded from the start, so that the readers skip their costly value checks. */
    struct kl_exchange trial = {.o = x->o, .json = body, .api = x->api, .wrong = {"", ""}};
    const char *path;

    kl_arena_init(&trial.arena);
    for (size_t i = 0; i < sizeof checks / sizeof checks[0]; i++) {
        if (strcasecmp(type, checks[i].type) == 0) {
            checks[i].check(&trial);
        }
    }
    path = trial.reader.twice != NULL ? trial.reader.twice : trial.unread;
    path = path == NULL ? NULL : kl_gate_text(x, "%s", path);
    x->arena.no_memory = x->arena.no_memory || trial.arena.no_memory || trial.reader.no_memory;
    kl_json_reader_done(&trial.reader);
    kl_arena_done(&trial.arena);
    return path;
}

const char *kl_arm_region(const struct kl_exchange *x, const char *location)
{
    const struct kl_node_layout *layout = kl_node_layout(x->o->node);
    char name[KL_LOCATION_MAX + 1];
    size_t n = 0;

    for (; *location != '\0' && n < KL_LOCATION_MAX; location++) {
        if (*location != ' ') {
            name[n++] = (char)tolower((unsigned char)*location);
        }
    }
    name[n] = '\0';
    for (size_t i = 0; i < layout->locations_n && *location == '\0'; i++) {
        if (strcmp(layout->locations[i], name) == 0) {
            return layout->locations[i];
        }
    }
    return NULL;
}

const char *kl_arm_regions(struct kl_exchange *x)
{
    const struct kl_node_layout *layout = kl_node_layout(x->o->node);
    const char *list = "";

    for (size_t i = 0; i < layout->locations_n; i++) {
        list = kl_gate_text(x, "%s%s%s", list, i == 0 ? "" : ",", layout->locations[i]);
    }
    return list;
}

/* ---- writing ---- */

const char *kl_arm_time(struct kl_exchange *x, uint64_t ms)
{
    char text[KL_DATETIME_LEN];

    (void)kl_datetime_format(ms / 1000, text);
    return kl_gate_text(x, "%s", text);
}

const char *kl_arm_tenant(struct kl_exchange *x)
{
    struct kl_cluster_ids ids;

    return kl_authority_ids(x->o->authority, &ids) == KL_OK ? kl_gate_text(x, "%s", ids.tenant)
                                                            : "";
}

const char *kl_arm_group_id(struct kl_exchange *x, const char *subscription, const char *group)
{
    return kl_gate_text(x, "/subscriptions/%s/resourceGroups/%s", subscription, group);
}

/* Returns the request's query string without $skiptoken, for use in a nextLink. */
static const char *query_again(struct kl_exchange *x)
{
    const char *at = x->head->query;
    const char *out = "";

    while (*at != '\0') {
        const size_t n = strcspn(at, "&");

        if (n != 0 && strncasecmp(at, "$skiptoken=", 11) != 0 &&
            strncasecmp(at, "%24skiptoken=", 13) != 0) {
            out = kl_gate_text(x, "%s%.*s&", out, (int)n, at);
        }
        at += n + (at[n] != '\0');
    }
    return out;
}

void kl_arm_answer_list(struct kl_exchange *x, json_t *values, const char *token)
{
    json_t *out = json_pack("{s:o}", "value", values);

    if (token[0] != '\0') {
        (void)json_object_set_new(
            out, "nextLink",
            json_string(kl_gate_text(x, "%s%s?%s$skiptoken=%s", kl_gate_url(x, KL_FRONT_MANAGEMENT),
                                     x->head->path, query_again(x), token)));
    }
    kl_gate_answer(x, 200, "", out);
}

void kl_arm_nothing(struct kl_exchange *x)
{
    if (kl_arm_who(x) != NULL) {
        kl_arm_answer_list(x, json_array(), "");
    }
}

/* ---- routes ---- */

#define SUB   "/subscriptions/{subscription}"
#define GROUP SUB "/resourceGroups/{group}"
#define KV    "/providers/Microsoft.KeyVault"
#define VAULT GROUP KV "/vaults/{vault}"
#define AUTH  "/providers/Microsoft.Authorization"

#define ROUTE(verb, place, function, first)                                                        \
    {                                                                                              \
        .method = (verb), .path = (place), .serve = (function), .rpc = (first), .blocks = true     \
    }
#define CONDITIONAL(verb, place, function, first)                                                  \
    {                                                                                              \
        .method = (verb), .path = (place), .serve = (function), .rpc = (first), .blocks = true,    \
        .if_match = true, .if_none_match = true                                                    \
    }

/* Defines the role routes for one scope. The scope is the part of the path before the provider;
 * some clients start it with two slashes. */
#define AT_SCOPE(scope)                                                                            \
    ROUTE("GET", scope AUTH "/roleAssignments/{id?}", kl_arm_assignments_get,                      \
          KL_RPC(Roles, ListAssignments)),                                                         \
        ROUTE("PUT", scope AUTH "/roleAssignments/{id}", kl_arm_assignment_put,                    \
              KL_RPC(Roles, Assign)),                                                              \
        ROUTE("DELETE", scope AUTH "/roleAssignments/{id}", kl_arm_assignment_delete,              \
              KL_RPC(Roles, Unassign)),                                                            \
        ROUTE("GET", scope AUTH "/roleDefinitions/{id?}", kl_arm_roles_get,                        \
              KL_RPC(Roles, ListDefinitions)),                                                     \
        ROUTE("PUT", scope AUTH "/roleDefinitions/{id}", kl_arm_role_put,                          \
              KL_RPC(Roles, ListDefinitions)),                                                     \
        ROUTE("DELETE", scope AUTH "/roleDefinitions/{id}", kl_arm_role_delete,                    \
              KL_RPC(Roles, ListDefinitions))
#define AT_SCOPES(before)                                                                          \
    AT_SCOPE(before ""), AT_SCOPE(before SUB), AT_SCOPE(before GROUP), AT_SCOPE(before VAULT),     \
        AT_SCOPE(before VAULT "/{kind}/{name}")

const struct kl_gate_route kl_arm_routes[] = {
    {.method = "GET", .path = "/metadata/endpoints", .serve = kl_arm_metadata, .open = true},
    ROUTE("GET", "/tenants", kl_arm_tenant_list, NULL),
    ROUTE("GET", "/subscriptions", kl_arm_subscription_list, NULL),
    ROUTE("GET", SUB, kl_arm_subscription_get, NULL),
    ROUTE("GET", SUB "/locations", kl_arm_location_list, NULL),
    ROUTE("GET", SUB "/resources", kl_arm_resource_list, KL_RPC(Vaults, List)),

    ROUTE("GET", SUB "/resourceGroups", kl_arm_group_list, KL_RPC(Subscriptions, ListGroups)),
    ROUTE("GET", GROUP, kl_arm_group_get, KL_RPC(Subscriptions, ListGroups)),
    ROUTE("HEAD", GROUP, kl_arm_group_get, KL_RPC(Subscriptions, ListGroups)),
    ROUTE("PUT", GROUP, kl_arm_group_put, KL_RPC(Subscriptions, ListGroups)),
    ROUTE("PATCH", GROUP, kl_arm_group_patch, KL_RPC(Subscriptions, ListGroups)),
    ROUTE("DELETE", GROUP, kl_arm_group_delete, KL_RPC(Vaults, List)),
    ROUTE("GET", GROUP "/resources", kl_arm_resource_list, KL_RPC(Vaults, List)),

    ROUTE("GET", "/providers", kl_arm_provider_list, NULL),
    ROUTE("GET", SUB "/providers", kl_arm_provider_list, NULL),
    ROUTE("GET", SUB "/providers/{namespace}", kl_arm_provider_get, NULL),
    ROUTE("POST", SUB "/providers/{namespace}/register", kl_arm_provider_get, NULL),
    ROUTE("GET", KV "/operations", kl_arm_operation_list, NULL),

    ROUTE("GET", VAULT, kl_arm_vault_get, KL_RPC(Vaults, Get)),
    CONDITIONAL("PUT", VAULT, kl_arm_vault_put, KL_RPC(Vaults, Get)),
    CONDITIONAL("PATCH", VAULT, kl_arm_vault_patch, KL_RPC(Vaults, Get)),
    CONDITIONAL("DELETE", VAULT, kl_arm_vault_delete, KL_RPC(Vaults, Get)),
    CONDITIONAL("PUT", VAULT "/accessPolicies/{operation}", kl_arm_policies_put,
                KL_RPC(Vaults, Get)),
    ROUTE("GET", GROUP KV "/vaults", kl_arm_vault_list, KL_RPC(Vaults, List)),
    ROUTE("GET", SUB KV "/vaults", kl_arm_vault_list, KL_RPC(Vaults, List)),
    ROUTE("POST", SUB KV "/checkNameAvailability", kl_arm_name_check, NULL),
    ROUTE("POST", SUB KV "/checkMhsmNameAvailability", kl_arm_name_check, NULL),
    ROUTE("GET", SUB KV "/deletedVaults", kl_arm_deleted_list, KL_RPC(Vaults, ListDeleted)),
    ROUTE("GET", SUB KV "/locations/{location}/deletedVaults/{vault}", kl_arm_deleted_get,
          KL_RPC(Vaults, GetDeleted)),
    ROUTE("POST", SUB KV "/locations/{location}/deletedVaults/{vault}/purge", kl_arm_deleted_purge,
          KL_RPC(Vaults, GetDeleted)),
    ROUTE("GET", SUB KV "/locations/{location}/operationResults/{id}", kl_arm_deleted_purged, NULL),

    ROUTE("GET", VAULT "/secrets", kl_arm_secret_list, KL_RPC(Vaults, Get)),
    ROUTE("GET", VAULT "/secrets/{name}", kl_arm_secret_get, KL_RPC(Vaults, Get)),
    ROUTE("PUT", VAULT "/secrets/{name}", kl_arm_secret_put, KL_RPC(Vaults, Get)),
    ROUTE("PATCH", VAULT "/secrets/{name}", kl_arm_secret_patch, KL_RPC(Vaults, Get)),
    ROUTE("GET", VAULT "/keys", kl_arm_key_list, KL_RPC(Vaults, Get)),
    ROUTE("GET", VAULT "/keys/{name}", kl_arm_key_get, KL_RPC(Vaults, Get)),
    ROUTE("PUT", VAULT "/keys/{name}", kl_arm_key_put, KL_RPC(Vaults, Get)),
    ROUTE("GET", VAULT "/keys/{name}/versions", kl_arm_key_versions, KL_RPC(Vaults, Get)),
    ROUTE("GET", VAULT "/keys/{name}/versions/{version}", kl_arm_key_get, KL_RPC(Vaults, Get)),

    ROUTE("GET", VAULT "/placement", kl_arm_vault_placement, KL_RPC(Vaults, Get)),
    ROUTE("GET", "/providers/Kluis.Cluster/status", kl_arm_cluster_status, KL_RPC(Cluster, Status)),
    ROUTE("GET", "/providers/Kluis.Cluster/checks", kl_arm_cluster_checks, KL_RPC(Cluster, Check)),

    ROUTE("GET", SUB KV "/managedHSMs", kl_arm_nothing, NULL),
    ROUTE("GET", GROUP KV "/managedHSMs", kl_arm_nothing, NULL),
    ROUTE("GET", SUB KV "/deletedManagedHSMs", kl_arm_nothing, NULL),
    ROUTE("GET", VAULT "/privateEndpointConnections", kl_arm_nothing, NULL),
    ROUTE("GET", VAULT "/privateLinkResources", kl_arm_nothing, NULL),

    AT_SCOPES(""),
    AT_SCOPES("/"),
    {.path = NULL},
};
