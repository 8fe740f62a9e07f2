/*
 * Finds out what one role assignment, access policy or static token allows in a vault. It asks the
 * functions with which the dispatcher authorizes calls, once for each permission.
 */
#ifndef KL_HANDLERS_ACCESS_EFFECTIVE_H
#define KL_HANDLERS_ACCESS_EFFECTIVE_H

#include "server/auth/roles.h"
#include "server/handlers/parts.h"

/* ---- the steps that the dispatcher shares ---- */

/* Sets the scope at which a permission on the vault is checked. */
void kl_realm_of_vault(const Kluis__Store__VaultRecord *vault, enum kl_permission permission,
                       struct kl_realm *out);
/* Returns the request field with the name of the object at whose scope the route's permission is
 * checked, or NULL if the route has none. */
const ProtobufCFieldDescriptor *kl_route_object_field(const struct kl_route *route);
/* Returns true if the caller, a principal or a static token, has the permission on the resource. */
bool kl_call_holds(const struct kl_call *call, enum kl_permission permission,
                   const struct kl_resource *where);

/* ---- the report ---- */

/* The vault, or the object in it, that an access report is about. */
struct kl_access_target {
    struct kl_resource vault;
    uint32_t kind; /* The object's kind, or KL_KIND_VAULT for the whole vault. */
    char object[KL_OBJECT_NAME_MAX + 1];
    uint64_t on_objects; /* The permissions that some route checks at the scope of an object. */
};
/* Fills in all members but `vault` from the request's field "object", and records it if invalid. */
KL_MUST_USE enum kl_status kl_access_target_read(struct kl_call *call, const char *object,
                                                 struct kl_access_target *target);

/* A source of permissions. Set one member. */
struct kl_access_source {
    const struct kl_grant *grant;
    uint64_t policy;
    const struct kl_principal *token;
};
/* Sets the entry's `permissions` and `can_grant`. Returns false if both are empty. */
bool kl_access_describe(struct kl_arena *arena, const struct kl_access_target *target,
                        const struct kl_access_source *source, Kluis__V1__AccessEntry *entry);

#endif
