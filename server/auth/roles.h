/*
 * Decides access for the principals of the metadata group. It maps Azure's actions, roles, scopes
 * and access policies to the permissions of auth.h. The functions do no I/O, read no clock and
 * allocate no memory.
 * Managing vaults, roles, principals or the cluster needs a role with the action, assigned at the
 * resource's scope or above. The objects of a vault that uses RBAC (role_based) need such a role
 * with the data action. The objects of any other vault need an access policy for the principal in
 * that vault.
 * An access policy includes purging only if it names it. A role includes purging if its actions
 * match, wildcards included, as in Azure; client/docs/roles.md lists the built-in roles. In a
 * subscription that is marked as not deletable, no principal can purge.
 */
#ifndef KL_ROLES_H
#define KL_ROLES_H

#include "common/limits.h"
#include "proto/methods.h"
#include "server/auth/auth.h"

/* ---- scopes ---- */

enum kl_depth {
    KL_AT_ROOT, /* The scope "/", which contains everything. */
    KL_AT_SUBSCRIPTION,
    KL_AT_GROUP,
    KL_AT_VAULT,
    KL_AT_OBJECT,
};
#define KL_SUBSCRIPTION_LEN 36
#define KL_SCOPE_MAX        400 /* Maximum length of a scope as text, in bytes. */

/* A parsed scope, with all names in lower case. Members below the level `depth` are ignored. */
struct kl_realm {
    enum kl_depth depth;
    char subscription[KL_SUBSCRIPTION_LEN + 1];
    char group[KL_RESOURCE_GROUP_MAX + 1];
    char vault[KL_VAULT_NAME_MAX + 1];
    char kind[16]; /* "secrets", "keys", "certificates" */
    char object[KL_OBJECT_NAME_MAX + 1];
};
/* Parses "/", or
 * "/subscriptions/ID/resourceGroups/NAME/providers/Microsoft.KeyVault/vaults/NAME/secrets/NAME", or
 * a prefix of it that ends with an id or name. With KL_INVALID_ARGUMENT, *limit is a static message
 * that describes the valid forms. */
KL_MUST_USE enum kl_status kl_realm_parse(const char *text, struct kl_realm *out,
                                          const char **limit);
/* Returns true if the scope `place` equals `upper` or lies within it. */
bool kl_realm_within(const struct kl_realm *place, const struct kl_realm *upper);
/* Narrows a vault's scope to an object of the kind to which the data permission applies. */
void kl_realm_narrow(struct kl_realm *place, enum kl_permission permission, const char *object);

/* ---- roles ---- */

struct kl_role {    /* All pointers in a role are borrowed. */
    const char *id; /* The role's UUID. */
    const char *name;
    const char *description;
    const char *const *actions, *const *not_actions, *const *data_actions, *const *not_data_actions;
    size_t actions_n, not_actions_n, data_actions_n, not_data_actions_n;
    /* The assignable scopes. With none, the role can be assigned anywhere. */
    const char *const *scopes;
    size_t scopes_n;
    /* Only built-in roles have a condition. `assigns` is its effect: a NULL-terminated list of
     * the ids of the only roles that a holder may assign and remove. Both are NULL without a
     * condition. */
    const char *condition;
    const char *const *assigns;
    /* True for a role that was stored below feature level 12. Such a role allows a method only
     * through the general action of the method's permission, and loses the method if it excludes
     * the method's own action. */
    bool coarse;
};
/* Returns the static array of Azure's built-in roles. */
const struct kl_role *kl_roles_built_in(size_t *n);
/* Finds a built-in role by id or name, ignoring case. Returns NULL if there is none. */
const struct kl_role *kl_role_built_in(const char *id_or_name);
/* Returns the permissions that the role grants without a condition, as bits of enum
 * kl_permission. */
uint64_t kl_role_permissions(const struct kl_role *role);
/* Returns true if the role allows any call at all. */
bool kl_role_allows_something(const struct kl_role *role);
/* Parses an assignable scope like kl_realm_parse(), but allows a slash at its end, as Azure's role documents do. */
KL_MUST_USE enum kl_status kl_role_scope_parse(const char *text, struct kl_realm *out,
                                               const char **limit);
/* Returns true if the scope `place` is within one of the role's assignable scopes. */
bool kl_role_assignable_at(const struct kl_role *role, const struct kl_realm *place);
/* Returns true if the role cannot be assigned at every scope. */
bool kl_role_is_scoped(const struct kl_role *role);
/* Returns true if an entry of the role's notActions takes away none of its management actions, but
 * matches a data action that it allows. */
bool kl_role_misplaces_exclusion(const struct kl_role *role, const char *entry);

struct kl_action {
    const char *text;
    const char *permission_name; /* It is "" for the action of a single method. */
    bool data;
};
/* Gets action i of those that kluis checks, which may repeat. Returns false past the last one. */
bool kl_action_at(size_t i, struct kl_action *out);
/* Returns true if an entry of a role matches the action. Case is ignored. */
bool kl_action_matches(const char *pattern, const char *action);
/* Returns Azure's action for a permission, or "" if no role can grant it. Sets *data if it is a
 * data action. */
const char *kl_permission_action(enum kl_permission permission, bool *data);

/* ---- methods with an action of their own ---- */

/* Azure's actions are finer than the permissions: setting and updating a secret need one permission
 * but two actions. Configured tokens and access policies use the permission. Roles use the method's
 * own action, under one of these rules. */
enum kl_action_rule {
    KL_ACTION_NEEDED, /* The role must allow the method's action. */
    /* The role must allow the method's action or the permission's action, and must not exclude the
     * method's action. */
    KL_ACTION_OR_PERMISSION,
    /* The role must allow the permission's action, and must not exclude the method's action. */
    KL_ACTION_EXCLUDES,
};
struct kl_method_action {
    const struct kl_method *method;
    enum kl_permission permission; /* The permission that the method's route needs. */
    enum kl_action_rule rule;
    const char *action;
};
const struct kl_method_action *kl_method_actions(size_t *n);
/* Returns the Azure action to name in the error when a call of the method is refused for that
 * permission. */
const char *kl_action_of(const struct kl_method *method, enum kl_permission permission);

/* ---- access policies ---- */

/* kl_policy_word_permissions() returns the mask for one word of an access policy, such as "get" or
 * "all", ignoring case; `kind` is "keys", "secrets" or "certificates". An unknown word gives 0. A
 * word that is valid but has no effect in kluis ("release") gives this bit. */
#define KL_PERMISSION_IDLE (1ull << 0)
uint64_t kl_policy_word_permissions(const char *kind, const char *word);

/* ---- the decision ---- */

struct kl_grant { /* The permissions that one role assignment gives at its scope. */
    struct kl_realm at;
    uint64_t permission_mask;
    uint64_t not_deployed;      /* The writes for which a deployment cannot use this grant. */
    uint32_t methods;           /* Bit i is set if the grant allows row i of kl_method_actions(). */
    const char *const *assigns; /* The static list from kl_role.assigns. */
};
/* Fills in the permissions that the role grants at grant->at. It grants none outside its assignable
 * scopes. */
void kl_role_grant(const struct kl_role *role, struct kl_grant *grant);
/* Returns the permissions for which the grant allows at least one method. */
uint64_t kl_grant_reach(const struct kl_grant *grant);

struct kl_resource {
    /* The resource's scope. For showing or purging a deleted vault, this is its subscription. */
    struct kl_realm at;
    bool role_based;    /* The vault uses RBAC instead of access policies. */
    bool not_deletable; /* The subscription is marked as not deletable. */
    uint64_t policy; /* The permissions that the vault's access policy grants to the principal. */
    const struct kl_method
        *method; /* The method being called. If NULL, the permission alone decides. */
    /* The id of the role that the call assigns or removes. It is "" if the assignment does not
     * exist, so nothing would change, and NULL for a custom or unknown role. */
    const char *role_id;
    uint64_t deployed; /* For a write by a deployment, the bit of its permission. */
};
/* Returns true for a permission on the contents of a vault, which data actions and access policies
 * grant. */
bool kl_permission_is_data(enum kl_permission permission);
bool kl_permission_is_purge(enum kl_permission permission);
/* Returns true for a purge in a subscription that forbids it, also to static tokens. */
static inline bool kl_purge_is_barred(enum kl_permission permission,
                                      const struct kl_resource *resource)
{
    return resource->not_deletable && kl_permission_is_purge(permission);
}
/* Returns KL_OK if the grants or the access policy give the permission on the resource, and
 * otherwise KL_FORBIDDEN. */
KL_MUST_USE enum kl_status kl_decide(const struct kl_grant *grants, size_t n,
                                     enum kl_permission permission,
                                     const struct kl_resource *resource);
/*
 * Returns true if the principal could get the permission on the object with one call: by setting
 * its own access policy in a vault that uses them, or by assigning itself a built-in role in a
 * vault that uses RBAC.
 */
bool kl_could_grant(const struct kl_grant *grants, size_t n, enum kl_permission permission,
                    const struct kl_resource *object);

#endif
