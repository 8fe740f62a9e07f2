/*
 * Serves Resource Manager metadata: the cloud's endpoints, the resource providers with their types,
 * and the actions that roles can grant.
 */
#include "server/gateway/arm/arm.h"

#include "server/auth/roles.h"

#include <strings.h>

/* ---- endpoints ---- */

/*
 * Returns the login metadata. The authority is named adfs, because clients then trust it without
 * asking Microsoft. The identity provider is still "AAD", because Terraform takes any other for
 * Azure Stack and refuses to start.
 */
static json_t *authentication_json(struct kl_exchange *x)
{
    const char *management = kl_gate_url(x, KL_FRONT_MANAGEMENT);

    return json_pack("{s:s, s:[s, s], s:s, s:s}", "loginEndpoint",
                     kl_gate_text(x, "%s/adfs", kl_gate_url(x, KL_FRONT_LOGIN)), "audiences",
                     kl_gate_text(x, "%s/", management), management, "tenant", "common",
                     "identityProvider", "AAD");
}

static json_t *cloud_json(struct kl_exchange *x)
{
    const char *management = kl_gate_url(x, KL_FRONT_MANAGEMENT);
    const char *graph = kl_gate_url(x, KL_FRONT_GRAPH);
    const char *domain = kl_gate_text(x, "%s%s", kl_gate_domain(x), x->port);
    json_t *out = json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "name", "Kluis", "portal",
                            management, "resourceManager", management, "gallery", management,
                            "graph", graph, "graphAudience", kl_gate_text(x, "%s/", graph),
                            "microsoftGraphResourceId", kl_gate_text(x, "%s/", graph));

    (void)json_object_set_new(out, "authentication", authentication_json(x));
    (void)json_object_set_new(out, "suffixes",
                              json_pack("{s:s, s:s, s:s, s:s}", "keyVaultDns",
                                        kl_gate_host(x, KL_FRONT_VAULT), "mhsmDns",
                                        kl_gate_text(x, "managedhsm.%s", domain), "storage",
                                        kl_gate_text(x, "core.%s", domain), "acrLoginServer",
                                        kl_gate_text(x, "azurecr.%s", domain)));
    return out;
}

/* Returns the endpoint metadata in the format of the API versions 1.0 and 2015-01-01, which
 * PowerShell, msrestazure and Ansible read. */
static json_t *endpoints_json(struct kl_exchange *x)
{
    const char *management = kl_gate_text(x, "%s/", kl_gate_url(x, KL_FRONT_MANAGEMENT));

    return json_pack("{s:s, s:s, s:s, s:o}", "galleryEndpoint", management, "graphEndpoint",
                     kl_gate_text(x, "%s/", kl_gate_url(x, KL_FRONT_GRAPH)), "portalEndpoint",
                     management, "authentication", authentication_json(x));
}

/* Serves the endpoint metadata. Its format depends on api-version: a flat object for 1.0 and
 * 2015-01-01, one cloud from 2022-09-01 on, and otherwise a list of clouds. */
void kl_arm_metadata(struct kl_exchange *x)
{
    const char *api = kl_gate_query(x, "api-version");

    if (strcmp(api, "1.0") == 0 || strcmp(api, "2015-01-01") == 0) {
        kl_gate_answer(x, 200, "", endpoints_json(x));
    } else if (strcmp(api, "2022-09-01") < 0) {
        kl_gate_answer(x, 200, "", json_pack("[o]", cloud_json(x)));
    } else {
        kl_gate_answer(x, 200, "", cloud_json(x));
    }
}

/* ---- providers ---- */

static const struct provider {
    const char *name;
    const char *types[10];
} providers[] = {
    {"Microsoft.KeyVault",
     {"vaults", "vaults/secrets", "vaults/keys", "vaults/accessPolicies", "deletedVaults",
      "locations", "locations/deletedVaults", "locations/operationResults", "operations", NULL}},
    {"Microsoft.Authorization", {"roleAssignments", "roleDefinitions", NULL}},
    {"Microsoft.Resources", {"subscriptions", "resourceGroups", "tenants", NULL}},
};
enum { PROVIDERS = sizeof providers / sizeof providers[0] };

static json_t *type_json(const struct kl_exchange *x, const char *type)
{
    const struct kl_node_layout *layout = kl_node_layout(x->o->node);
    json_t *locations = json_array();

    for (size_t i = 0; i < layout->locations_n; i++) {
        (void)json_array_append_new(locations, json_string(layout->locations[i]));
    }
    return json_pack("{s:s, s:o, s:[s, s, s, s, s], s:s, s:s}", "resourceType", type, "locations",
                     locations, "apiVersions", "2024-11-01", "2023-07-01", "2023-02-01",
                     "2022-07-01", "2021-10-01", "defaultApiVersion", "2023-07-01", "capabilities",
                     "None");
}

static json_t *provider_json(struct kl_exchange *x, const struct provider *p)
{
    const bool of_subscription = strstr(x->route->path, "{subscription}") != NULL;
    json_t *types = json_array();

    for (size_t i = 0; p->types[i] != NULL; i++) {
        (void)json_array_append_new(types, type_json(x, p->types[i]));
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:o}", "id",
                     of_subscription
                         ? kl_gate_text(x, "/subscriptions/%s/providers/%s", x->args[0], p->name)
                         : kl_gate_text(x, "/providers/%s", p->name),
                     "namespace", p->name, "registrationPolicy", "RegistrationFree",
                     "registrationState", "Registered", "resourceTypes", types);
}

void kl_arm_provider_list(struct kl_exchange *x)
{
    json_t *values;

    if (kl_arm_who(x) == NULL) {
        return;
    }
    values = json_array();
    for (size_t i = 0; i < PROVIDERS; i++) {
        (void)json_array_append_new(values, provider_json(x, &providers[i]));
    }
    kl_arm_answer_list(x, values, "");
}

/* Shows a resource provider. This also serves registration, because every provider is always
 * registered. */
void kl_arm_provider_get(struct kl_exchange *x)
{
    if (kl_arm_who(x) == NULL) {
        return;
    }
    for (size_t i = 0; i < PROVIDERS; i++) {
        if (strcasecmp(x->args[1], providers[i].name) == 0) {
            kl_gate_answer(x, 200, "", provider_json(x, &providers[i]));
            return;
        }
    }
    kl_gate_refuse(x, 404, "InvalidResourceNamespace", NULL,
                   "The resource namespace '%s' is invalid.", x->args[1]);
}

/* ---- actions ---- */

static json_t *operation_json(struct kl_exchange *x, const char *action, bool data)
{
    const char *resource = strchr(action, '/') + 1;
    const char *operation = resource + strcspn(resource, "/");

    return json_pack("{s:s, s:b, s:{s:s, s:s, s:s, s:s}}", "name", action, "isDataAction", data,
                     "display", "provider", "Microsoft Key Vault", "resource",
                     kl_gate_text(x, "%.*s", (int)(operation - resource), resource), "operation",
                     operation + (*operation == '/'), "description", action);
}

/* Adds the action to `values` if it is a Key Vault action that is not yet in `seen`. */
static void add_operation(struct kl_exchange *x, const char *action, bool data, json_t *seen,
                          json_t *values)
{
    static const char provider[] = "Microsoft.KeyVault/";

    if (strncmp(action, provider, strlen(provider)) == 0 && json_object_get(seen, action) == NULL) {
        (void)json_object_set_new(seen, action, json_true());
        (void)json_array_append_new(values, operation_json(x, action, data));
    }
}

void kl_arm_operation_list(struct kl_exchange *x)
{
    size_t n;
    const struct kl_method_action *methods = kl_method_actions(&n);
    json_t *seen;
    json_t *values;

    if (kl_arm_who(x) == NULL) {
        return;
    }
    seen = json_object(); /* Avoid duplicates, because several permissions can map to one action. */
    values = json_array();
    for (unsigned permission = 1; permission < 64; permission++) {
        bool data = false;
        const char *action = kl_permission_action((enum kl_permission)permission, &data);

        add_operation(x, action, data, seen, values);
    }
    for (size_t i = 0; i < n; i++) {
        add_operation(x, methods[i].action, kl_permission_is_data(methods[i].permission), seen,
                      values);
    }
    json_decref(seen);
    kl_arm_answer_list(x, values, "");
}
