/*
 * Declarations that the Azure Resource Manager (ARM) routes share. These routes store nothing: they
 * present the subscriptions, resource groups, vaults, policies and roles of the RPC API in Azure's
 * format. The functions here may wait for RPC calls, so the routes run on pool threads.
 */
#ifndef KL_GATEWAY_ARM_ARM_H
#define KL_GATEWAY_ARM_ARM_H

#include "server/gateway/keyvault/data.h"
#include "server/handlers/vaults/written.h"

/* ---- calls (arm.c) ---- */

/* The result of an RPC call. `reply` is NULL if no node replied. `response` has the method's
 * response type, and is NULL unless the status is KL_OK. Both stay valid until the exchange
 * ends. */
struct kl_arm_heard {
    const struct kl_method *method;
    enum kl_status status;
    const Kluis__V1__Reply *reply;
    const void *response;
};
struct kl_arm_heard kl_arm_call(struct kl_exchange *x, const struct kl_method *method,
                                const ProtobufCMessage *request);
/* Sends the Resource Manager error that corresponds to a failed RPC call. */
void kl_arm_failed(struct kl_exchange *x, const struct kl_arm_heard *heard);
/* Returns the caller's identity, for routes that need a valid token but no permission. On failure,
 * answers the request and returns NULL. */
const Kluis__V1__WhoamiResponse *kl_arm_who(struct kl_exchange *x);

/* ---- reading ---- */

/* Call this before reading a body with the kl_data_…() functions. If memory has run out, it answers
 * the request and returns false. */
bool kl_arm_read(struct kl_exchange *x);
/* Serves a PATCH. `attempt` reads and writes the resource, and returns false, without an answer, if
 * another request has changed it in between. */
void kl_arm_patch(struct kl_exchange *x, bool (*attempt)(struct kl_exchange *x));
/* Answers the request and returns true if an invalid property was recorded or memory ran out. */
bool kl_arm_is_wrong(struct kl_exchange *x);
/*
 * Returns the path of a member that a PUT of `body` to a resource of this type would refuse as
 * unknown or duplicated, or NULL. Changes nothing. Values are not checked, because in a deployment
 * they may not be known yet.
 */
const char *kl_arm_refused_member(struct kl_exchange *x, const char *type, json_t *body);
/* Each of these reads x->json as the PUT of its resource would, but makes no RPC call.
 * kl_arm_refused_member() uses them. */
void kl_arm_vault_check(struct kl_exchange *x);
void kl_arm_policies_check(struct kl_exchange *x);
void kl_arm_secret_check(struct kl_exchange *x);
void kl_arm_key_check(struct kl_exchange *x);
void kl_arm_assignment_check(struct kl_exchange *x);
/* Drops const from a string for use as a field of an RPC request, which is only serialised. */
static inline char *kl_arm_packed(const char *text)
{
    return (char *)(uintptr_t)text;
}
/* Returns the cluster's region for a location name, ignoring case and spaces ("West Europe" is
 * "westeurope"). Returns NULL if there is no such region. */
const char *kl_arm_region(const struct kl_exchange *x, const char *location);
/* Returns the names of the cluster's regions, separated by commas. */
const char *kl_arm_regions(struct kl_exchange *x);

/* ---- writing ---- */

/* Formats a Unix time in milliseconds as "2026-01-02T03:04:05Z". */
const char *kl_arm_time(struct kl_exchange *x, uint64_t ms);
/* Returns the cluster's tenant id, or "" if this node does not know it yet. */
const char *kl_arm_tenant(struct kl_exchange *x);
const char *kl_arm_group_id(struct kl_exchange *x, const char *subscription, const char *group);
/* Sends one page of a list as {"value": [...], "nextLink": …} and takes ownership of `values`.
 * `token` identifies the next page and may contain only [0-9A-Za-z._-]; it is "" on the last
 * page. */
void kl_arm_answer_list(struct kl_exchange *x, json_t *values, const char *token);
/* Sends an empty list to any caller with a valid token. This serves resource types that Azure has
 * and kluis does not. */
void kl_arm_nothing(struct kl_exchange *x);

/* ---- members that are stored and returned verbatim (written.c) ---- */

/*
 * Reads the verbatim members of this resource kind from the body. On entry, *n and *list hold the
 * stored members (none for a PUT); on return, they hold the members to store. Returns true if the
 * body contains any of them.
 */
bool kl_arm_written_read(struct kl_exchange *x, enum kl_written_kind kind, size_t *n,
                         Kluis__V1__Tag ***list);
/* Returns the value of the verbatim member at `path`, or NULL. */
const char *kl_arm_written_find(size_t n, Kluis__V1__Tag *const *list, const char *path);
/* Writes the verbatim members into a resource's JSON, replacing its defaults, and returns that
 * JSON. */
json_t *kl_arm_written_show(struct kl_exchange *x, json_t *document, size_t n,
                            Kluis__V1__Tag *const *list);

/* ---- vaults (vaults.c) ---- */

/* Parameters of kl_arm_walk(), which iterates over the vaults that the caller may see. */
struct kl_arm_walk {
    bool deleted;             /* Iterate over deleted vaults instead of active ones. */
    bool paged;               /* A client gets `token`, and may continue at another node. */
    const char *subscription; /* Visit only vaults in this subscription; "" means all. */
    const char *group;        /* Visit only vaults in this resource group; "" means all. */
    const char *
        /* On entry, the position to start at ("" for the first vault). On return, the position to
         * continue from ("" if no vaults remain). */
        token;
    /* Called for each vault. Returning false stops the walk, and the next walk starts with this
     * vault. */
    bool (*see)(struct kl_exchange *x, const Kluis__V1__Vault *vault, void *arg);
    void *arg;
};
struct kl_arm_heard kl_arm_walk(struct kl_exchange *x, struct kl_arm_walk *walk);
const char *kl_arm_vault_id(struct kl_exchange *x, const Kluis__V1__Vault *vault);
/* Returns a vault in the generic form of resource lists: id, name, type, location and tags. */
json_t *kl_arm_vault_resource(struct kl_exchange *x, const Kluis__V1__Vault *vault);
/* Returns the active vault that x->args[0] to [2] name (subscription, group, name). On failure,
 * answers the request and returns NULL. */
const Kluis__V1__Vault *kl_arm_vault(struct kl_exchange *x);
void kl_arm_no_vault(struct kl_exchange *x);

void kl_arm_vault_get(struct kl_exchange *x);
void kl_arm_vault_put(struct kl_exchange *x);
void kl_arm_vault_patch(struct kl_exchange *x);
void kl_arm_vault_delete(struct kl_exchange *x);
void kl_arm_vault_list(struct kl_exchange *x);
void kl_arm_resource_list(struct kl_exchange *x);

/* ---- deleted vaults and name availability (deleted.c) ---- */

void kl_arm_deleted_get(struct kl_exchange *x);
void kl_arm_deleted_list(struct kl_exchange *x);
void kl_arm_deleted_purge(struct kl_exchange *x);
void kl_arm_deleted_purged(struct kl_exchange *x);
void kl_arm_name_check(struct kl_exchange *x);

/* ---- access policies (policies.c) ---- */

/* Returns a vault's access policies as the JSON array of its properties. On failure, including
 * missing permission, returns NULL without answering the request; *failed then holds the failed
 * call. */
json_t *kl_arm_policies(struct kl_exchange *x, const char *vault, struct kl_arm_heard *failed);
/* Reads and validates accessPolicies in `properties`. Returns false if the property is absent or an
 * error was recorded. */
bool kl_arm_policies_read(struct kl_exchange *x, const json_t *properties, size_t *n,
                          Kluis__V1__AccessPolicy ***out);
/* Serves PUT …/accessPolicies/OPERATION, where the operation is add, replace or remove. */
void kl_arm_policies_put(struct kl_exchange *x);

/* ---- other routes, grouped by source file ---- */

/* subscriptions.c */
void kl_arm_subscription_list(struct kl_exchange *x);
void kl_arm_subscription_get(struct kl_exchange *x);
void kl_arm_tenant_list(struct kl_exchange *x);
void kl_arm_location_list(struct kl_exchange *x);

/* cluster.c */
void kl_arm_vault_placement(struct kl_exchange *x);
void kl_arm_cluster_status(struct kl_exchange *x);
void kl_arm_cluster_checks(struct kl_exchange *x);

/* groups.c */
void kl_arm_group_list(struct kl_exchange *x);
void kl_arm_group_get(struct kl_exchange *x); /* This function also serves HEAD. */
void kl_arm_group_put(struct kl_exchange *x);
void kl_arm_group_patch(struct kl_exchange *x);
void kl_arm_group_delete(struct kl_exchange *x);

/* provider.c */
void kl_arm_metadata(struct kl_exchange *x);
void kl_arm_provider_list(struct kl_exchange *x);
/* This function also serves provider registration. */
void kl_arm_provider_get(struct kl_exchange *x);
void kl_arm_operation_list(struct kl_exchange *x);

/* roles.c */
void kl_arm_assignments_get(struct kl_exchange *x);
void kl_arm_assignment_put(struct kl_exchange *x);
void kl_arm_assignment_delete(struct kl_exchange *x);
void kl_arm_roles_get(struct kl_exchange *x);
void kl_arm_role_put(struct kl_exchange *x);
void kl_arm_role_delete(struct kl_exchange *x);

/* objects.c */
void kl_arm_secret_get(struct kl_exchange *x);
void kl_arm_secret_list(struct kl_exchange *x);
void kl_arm_secret_put(struct kl_exchange *x);
void kl_arm_secret_patch(struct kl_exchange *x);
void kl_arm_key_get(struct kl_exchange *x);
void kl_arm_key_list(struct kl_exchange *x);
void kl_arm_key_versions(struct kl_exchange *x);
void kl_arm_key_put(struct kl_exchange *x);

#endif
