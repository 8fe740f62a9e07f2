/* Turns the decisions of server/auth into the lists of permissions that an access report shows. */
#include "server/handlers/access/effective.h"

#include "server/identity/authority.h"

/* ---- the steps that the dispatcher shares ---- */

void kl_realm_of_vault(const Kluis__Store__VaultRecord *vault, enum kl_permission permission,
                       struct kl_realm *out)
{
    /* As in Azure, listing and purging a deleted vault are authorized at the scope of its
     * subscription. */
    out->depth =
        permission == KL_PERMISSION_VAULT_LIST_DELETED || permission == KL_PERMISSION_VAULT_PURGE
            ? KL_AT_SUBSCRIPTION
            : KL_AT_VAULT;
    kl_name_fold(vault->subscription, out->subscription, sizeof out->subscription);
    kl_name_fold(vault->resource_group, out->group, sizeof out->group);
    kl_name_fold(vault->name, out->vault, sizeof out->vault);
}

const ProtobufCFieldDescriptor *kl_route_object_field(const struct kl_route *route)
{
    const ProtobufCFieldDescriptor *f =
        protobuf_c_message_descriptor_get_field_by_name(route->method->request, "name");

    /* The name of a vault or of an issuer must not be taken for an object's name. A restore is
     * authorized for the whole vault, even if it names one object, which may be of any kind. */
    return route->scope != KL_SCOPE_VAULT || !kl_permission_is_data(route->permission) ||
                   f == NULL || f->offset == kl_route_key_offset(route) ||
                   route->permission == KL_PERMISSION_SECRET_RESTORE ||
                   strstr(kl_permission_name(route->permission), "issuers") != NULL
               ? NULL
               : f;
}

bool kl_call_holds(const struct kl_call *call, enum kl_permission permission,
                   const struct kl_resource *where)
{
    const struct kl_who *who = call->who;

    return who == NULL ? kl_auth_allow(call->principal, permission) == KL_OK
                       : kl_who_may(who, permission, where);
}

/* ---- the report ---- */

/* A list of static names, with more room than the data permissions and "secrets/update" need. */
struct names {
    char *texts[KL_PERMISSION_NODE];
    size_t n;
};

static void add_name(struct names *names, bool wanted, const char *name)
{
    if (wanted) {
        names->texts[names->n++] = kl_pb_text(name);
    }
}

enum kl_status kl_access_target_read(struct kl_call *call, const char *object,
                                     struct kl_access_target *target)
{
    const size_t kind_len = strcspn(object, "/");
    const char *limit = "the object must be secret/NAME, key/NAME or certificate/NAME";
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        if (kl_route_object_field(&routes[i]) != NULL) {
            target->on_objects |= KL_PERMISSION_BIT(routes[i].permission);
        }
    }
    target->kind = KL_KIND_CERTIFICATE;
    while (target->kind != KL_KIND_VAULT &&
           !kl_bytes_eq(kl_bytes_of(object, kind_len), kl_bytes_str(kl_kind_name(target->kind)))) {
        target->kind--;
    }
    if (object[0] == '\0') {
        return KL_OK;
    }
    if (target->kind == KL_KIND_VAULT || object[kind_len] != '/' ||
        kl_object_name_check(object + kind_len + 1, &limit) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "object", limit);
    }
    kl_name_fold(object + kind_len + 1, target->object, sizeof target->object);
    return KL_OK;
}

static bool allows(const struct kl_access_source *source, enum kl_permission permission,
                   const struct kl_resource *where)
{
    if (source->token != NULL) {
        return !kl_purge_is_barred(permission, where) &&
               kl_auth_allow(source->token, permission) == KL_OK;
    }
    return kl_decide(source->grant, source->grant != NULL, permission, where) == KL_OK;
}

/* Finds the resource on which to test a data permission. Returns false if the permission does not
 * concern the target. In a whole vault, a role on one object is tested on that object. */
static bool resource_of(const struct kl_access_target *target,
                        const struct kl_access_source *source, enum kl_permission permission,
                        struct kl_resource *out)
{
    const bool on_object = (target->on_objects & KL_PERMISSION_BIT(permission)) != 0;
    const char *kind = kl_kind_name(target->kind);

    *out = target->vault;
    out->policy = source->policy;
    if (target->kind != KL_KIND_VAULT) {
        kl_realm_narrow(&out->at, permission, target->object);
        /* A certificate's private key is read as a secret and used as a key of the same name. */
        return on_object && (target->kind == KL_KIND_CERTIFICATE ||
                             strncmp(out->at.kind, kind, strlen(kind)) == 0);
    }
    if (on_object && source->grant != NULL && source->grant->at.depth == KL_AT_OBJECT) {
        kl_realm_narrow(&out->at, permission, source->grant->at.object);
    }
    return true;
}

static void list_permissions(const struct kl_access_target *target,
                             const struct kl_access_source *source, struct names *out)
{
    for (enum kl_permission p = KL_PERMISSION_VAULT_CREATE; p < KL_PERMISSION_NODE; p++) {
        struct kl_resource where;

        if (!kl_permission_is_data(p) || !resource_of(target, source, p, &where)) {
            continue;
        }
        add_name(out, allows(source, p, &where), kl_permission_name(p));
        if (p == KL_PERMISSION_SECRET_SET) { /* Roles have a separate action for an update. */
            where.method = KL_RPC(Secrets, Update);
            add_name(out, allows(source, p, &where), "secrets/update");
        }
    }
}

/* Returns true if the source can assign a role that leads to access. Under access policies, that
 * takes a role that may set them, which a holder with a condition cannot assign. */
static bool can_assign(const struct kl_access_target *target, const struct kl_access_source *source)
{
    static const enum kl_permission gets[] = {KL_PERMISSION_SECRET_GET, KL_PERMISSION_KEY_GET,
                                              KL_PERMISSION_CERTIFICATE_GET};
    struct kl_resource where = target->vault;

    if (!where.role_based || source->grant == NULL) {
        where.method = KL_RPC(Roles, Assign);
        return allows(source, KL_PERMISSION_ROLE_ASSIGN, &where);
    }
    for (size_t i = 0; i < sizeof gets / sizeof gets[0]; i++) {
        if (resource_of(target, source, gets[i], &where) &&
            kl_could_grant(source->grant, 1, gets[i], &where)) {
            return true;
        }
    }
    return false;
}

static void list_can_grant(const struct kl_access_target *target,
                           const struct kl_access_source *source, struct names *out)
{
    /* These allow widening a custom role, and adding a credential to any principal. */
    static const enum kl_permission at_root[] = {KL_PERMISSION_ROLE_DEFINE,
                                                 KL_PERMISSION_PRINCIPAL_WRITE};
    const struct kl_resource root = {.at.depth = KL_AT_ROOT};
    const bool policies = !target->vault.role_based;

    add_name(out, policies && allows(source, KL_PERMISSION_VAULT_SET_POLICY, &target->vault),
             kl_permission_name(KL_PERMISSION_VAULT_SET_POLICY));
    add_name(out, can_assign(target, source), kl_permission_name(KL_PERMISSION_ROLE_ASSIGN));
    for (size_t i = 0; i < sizeof at_root / sizeof at_root[0]; i++) {
        add_name(out, allows(source, at_root[i], &root), kl_permission_name(at_root[i]));
    }
}

bool kl_access_describe(struct kl_arena *arena, const struct kl_access_target *target,
                        const struct kl_access_source *source, Kluis__V1__AccessEntry *entry)
{
    struct names permissions = {.n = 0};
    struct names can_grant = {.n = 0};

    list_permissions(target, source, &permissions);
    list_can_grant(target, source, &can_grant);
    entry->permissions =
        kl_arena_texts(arena, permissions.n, permissions.texts, &entry->n_permissions);
    entry->can_grant = kl_arena_texts(arena, can_grant.n, can_grant.texts, &entry->n_can_grant);
    return permissions.n + can_grant.n != 0;
}
