/*
 * Authenticates and authorizes the caller of every call before its handler runs.
 * A principal from the configuration has its permissions at every scope. A principal from the
 * metadata group is checked twice: before the request is decoded, for having the permission at some
 * scope; and then, against the state that the handler will see, for having it on the requested
 * resource.
 */
#include "server/rpc/call.h"

#include "common/names.h"
#include "server/auth/jwt.h"
#include "server/auth/operator.h"
#include "server/handlers/access/effective.h"
#include "server/handlers/access/orphans.h"
#include "server/handlers/access/roles.h"
#include "server/handlers/vaults/events.h"
#include "server/rpc/approvers.h"
#include "server/rpc/details.h"

#include <stdio.h>

#define BIT(permission) KL_PERMISSION_BIT(permission)

/* ---- authentication ---- */

static enum kl_status check_token(struct kl_work *w, struct kl_bytes token, const uint8_t *digest)
{
    const bool stale = w->head.consistency == KLUIS__V1__CONSISTENCY__STALE;
    const struct kl_verified_token shown = {
        .text = token,
        .digest = digest,
        .audience = w->head.audience == NULL ? KL_AUDIENCE : w->head.audience,
    };
    struct kl_token_holder caller = {.reason = KL_REASON_NONE};
    char why[sizeof w->call.explanation] = "";
    const uint64_t now_ms = kl_login_time_ms(w);
    enum kl_status st;

    if (now_ms == 0) {
        /* The node has just started and does not know the cluster time yet. */
        return KL_UNAVAILABLE;
    }
    st = kl_authority_check(w->d->o.authority, &shown, now_ms,
                            stale ? KL_VIEW_LEASE_STALE_US : KL_VIEW_LEASE_US, &caller, why,
                            sizeof why);
    if (st == KL_UNAVAILABLE) {
        st = kl_call_field(&w->call, st, "authorization", why);
        if (!kl_emergency_enter(w, 0, &st)) {
            return st;
        }
        /* kl_emergency_enter() has checked the age of the replica. */
        st = kl_authority_check(w->d->o.authority, &shown, now_ms, UINT64_MAX, &caller, why,
                                sizeof why);
        w->call.field[0] = w->call.explanation[0] = '\0';
    }
    if (st != KL_OK) {
        return kl_call_reason(&w->call, caller.reason,
                              kl_call_field(&w->call, st, "authorization", why));
    }
    w->call.who = caller.who;
    w->call.token_expires_ms = caller.expires_ms;
    return KL_OK;
}

static bool is_of_seal(const struct kl_work *w, struct kl_bytes token, bool backups)
{
    const struct kl_seal_view *seal = w->d->o.node->seal;
    uint8_t key[KL_KEY_LEN];
    bool is;

    if (seal == NULL || token.len != KL_OPERATOR_TOKEN_LEN) {
        return false;
    }
    is = seal->token_key(seal->ctx, backups, key) &&
         kl_operator_token_is(key, backups ? KL_BACKUP_TOKEN_MS : KL_OPERATOR_LIFE_MS, token,
                              kl_login_time_ms(w));
    kl_wipe(key, sizeof key);
    return is;
}

/* Accepts an operator token, which is derived from the seal. Its holder may only manage principals,
 * role assignments and subscriptions (to turn off "not deletable") and read the cluster's state. */
static bool is_operator(struct kl_work *w, struct kl_bytes token)
{
    static const struct kl_principal operator= {
        .name = "operator",
        .permission_mask = BIT(KL_PERMISSION_PRINCIPAL_READ) | BIT(KL_PERMISSION_PRINCIPAL_WRITE) |
                           BIT(KL_PERMISSION_ROLE_READ) | BIT(KL_PERMISSION_ROLE_ASSIGN) |
                           BIT(KL_PERMISSION_CLUSTER_READ) | BIT(KL_PERMISSION_SUBSCRIPTION_WRITE),
    };

    if (!is_of_seal(w, token, false)) {
        return false;
    }
    w->call.principal = &operator;
    w->call.by_seal = true;
    return true;
}

/* Accepts the token that a node gives to the program that it starts for a scheduled backup. */
static bool is_backup(struct kl_work *w, struct kl_bytes token)
{
    static const struct kl_principal backup = {
        .name = "scheduled-backup",
        .permission_mask = BIT(KL_PERMISSION_SECRET_BACKUP) | BIT(KL_PERMISSION_KEY_BACKUP) |
                           BIT(KL_PERMISSION_CERTIFICATE_BACKUP) | BIT(KL_PERMISSION_VAULT_GET),
    };

    if (!is_of_seal(w, token, true)) {
        return false;
    }
    w->call.principal = &backup;
    w->call.by_schedule = true;
    return true;
}

/* Accepts a static token or an access token. One digest serves both lookups. */
static enum kl_status find_principal(struct kl_work *w, struct kl_bytes token)
{
    const struct kl_auth *auth = w->auth == NULL ? NULL : w->auth->auth;
    uint8_t computed[KL_TOKEN_DIGEST_LEN];
    const uint8_t *digest = w->head.token_digest != NULL ? w->head.token_digest : computed;
    enum kl_status st = digest == computed ? kl_auth_digest(auth, token, computed) : KL_OK;

    if (st == KL_OK) {
        st = auth == NULL ? KL_UNAUTHENTICATED : kl_auth_find(auth, digest, &w->call.principal);
    }
    if (st == KL_UNAUTHENTICATED && w->d->o.authority != NULL && kl_jwt_is(token)) {
        st = check_token(w, token, digest);
    }
    kl_wipe(computed, sizeof computed);
    return st;
}

enum kl_status kl_authenticate(struct kl_work *w)
{
    const char *authorization = w->head.authorization;
    const struct kl_route *route = w->call.route;
    struct kl_bytes token;
    enum kl_status st;

    if (!w->head.token_only && ((route->permission == KL_PERMISSION_NONE && !route->known) ||
                                route->permission == KL_PERMISSION_NODE)) {
        /* The route is open to all, or the node's certificate authenticates the call. */
        return KL_OK;
    }
    if (w->head.caller != NULL) {
        return kl_fan_out_accept(w);
    }
    if (authorization == NULL || strlen(authorization) > KL_TOKEN_MAX ||
        !kl_auth_bearer(authorization, &token)) {
        return KL_UNAUTHENTICATED;
    }
    st = is_operator(w, token) || is_backup(w, token) ? KL_OK : find_principal(w, token);
    if (w->head.token_digest != NULL) {
        kl_known_tokens_note(w, st == KL_OK);
    }
    return st;
}

/* ---- first check: the permission at any scope ---- */

/* Refuses the call for a missing permission. The limit must be exactly the name of the permission,
 * because the gateway compares it. */
static enum kl_status refuse(struct kl_work *w, enum kl_permission permission)
{
    const enum kl_reason reason =
        permission == KL_PERMISSION_VAULT_PURGE ? KL_REASON_VAULT_PURGE_FORBIDDEN : KL_REASON_NONE;

    return kl_call_reason(
        &w->call, reason,
        kl_call_field(&w->call, KL_FORBIDDEN, "authorization", kl_permission_name(permission)));
}

static enum kl_status might(struct kl_work *w, enum kl_permission permission)
{
    /* An access policy can also grant a data permission, so those are checked later. */
    if (w->call.who != NULL) {
        return kl_permission_is_data(permission) ||
                       (w->call.who->permission_mask & BIT(permission)) != 0
                   ? KL_OK
                   : refuse(w, permission);
    }
    return kl_auth_allow(w->call.principal, permission) == KL_OK ? KL_OK : refuse(w, permission);
}

static enum kl_status might_call_route(struct kl_work *w)
{
    const enum kl_permission permission = w->call.route->permission;
    const enum kl_permission *besides = w->call.route->besides;
    enum kl_status st;

    if (permission == KL_PERMISSION_NONE) {
        return KL_OK;
    }
    if (permission == KL_PERMISSION_NODE) {
        return w->origin.from_node != 0 ? KL_OK : KL_FORBIDDEN;
    }
    st = might(w, permission);
    while (st == KL_OK && besides != NULL && *besides != KL_PERMISSION_NONE) {
        st = might(w, *besides++);
    }
    return st;
}

/* The permissions that allow a filter of the event feed, for each kind of object. */
static const struct {
    const char *plural;
    enum kl_permission get, list;
} filtered[] = {
    [KL_KIND_SECRET] = {"secrets", KL_PERMISSION_SECRET_GET, KL_PERMISSION_SECRET_LIST},
    [KL_KIND_KEY] = {"keys", KL_PERMISSION_KEY_GET, KL_PERMISSION_KEY_LIST},
    [KL_KIND_CERTIFICATE] = {"certificates", KL_PERMISSION_CERTIFICATE_GET,
                             KL_PERMISSION_CERTIFICATE_LIST},
};

/* Returns true if the caller's static token allows some filter of the event feed. */
static bool might_filter(const struct kl_call *call)
{
    bool might = false;

    for (uint32_t kind = KL_KIND_SECRET; call->who == NULL && kind <= KL_KIND_CERTIFICATE; kind++) {
        might = might || kl_auth_allow(call->principal, filtered[kind].get) == KL_OK ||
                kl_auth_allow(call->principal, filtered[kind].list) == KL_OK;
    }
    return might;
}

enum kl_status kl_authorise(struct kl_work *w)
{
    if (w->head.token_only) {
        return kl_call_field(&w->call, KL_TOKEN_CHECK_PASSED, KL_TOKEN_CHECK_FIELD,
                             "the token is valid");
    }
    return kl_route_is_events(w->call.route) && might_filter(&w->call) ? KL_OK
                                                                       : might_call_route(w);
}

/* ---- second check: the permission on the resource ---- */

/* Narrows the scope to the secret, key or certificate that the request names, if the route needs a
 * data permission. */
static void place_of_object(const struct kl_call *call, struct kl_realm *out)
{
    const ProtobufCFieldDescriptor *f = kl_route_object_field(call->route);
    const char *object = NULL;

    if (f == NULL) {
        return;
    }
    memcpy(&object, (const uint8_t *)call->request + f->offset, sizeof object);
    if (object[0] != '\0' && kl_object_name_check(object, NULL) == KL_OK) {
        kl_realm_narrow(out, call->route->permission, object);
    }
}

/* Adds the permissions of the vault's access policy for one principal or group. */
static enum kl_status add_policy(const struct kl_view *view, const Kluis__Store__VaultRecord *vault,
                                 const struct kl_who *who, uint64_t *permission_mask)
{
    Kluis__Store__ItemRecord *record = NULL;
    Kluis__Item__AccessPolicy *policy;
    enum kl_status st =
        kl_core_item(view, NULL, kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                     KL_ITEM_POLICY, who->id, &record);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    policy =
        kluis__item__access_policy__unpack(&kl_pb_allocator, record->value.len, record->value.data);
    *permission_mask |= policy == NULL ? 0 : policy->permission_mask;
    kl_pb_wipe_free((ProtobufCMessage *)policy, &kl_pb_allocator);
    kl_pb_wipe_free(&record->base, &kl_pb_allocator);
    return policy == NULL ? KL_CORRUPT : KL_OK;
}

/* Adds the permissions that the vault's access policies grant to the caller and to its groups. */
static enum kl_status read_policy(const struct kl_view *view,
                                  const Kluis__Store__VaultRecord *vault, const struct kl_who *who,
                                  uint64_t *permission_mask)
{
    enum kl_status st = add_policy(view, vault, who, permission_mask);

    for (size_t i = 0; st == KL_OK && i < who->groups_n; i++) {
        st = add_policy(view, vault, who->groups[i], permission_mask);
    }
    return st;
}

static enum kl_status allowed(struct kl_work *w, enum kl_permission permission,
                              const struct kl_resource *resource)
{
    if (kl_purge_is_barred(permission, resource)) {
        return kl_call_reason(
            &w->call, KL_REASON_SUBSCRIPTION_NOT_DELETABLE,
            kl_call_field(&w->call, KL_FORBIDDEN, "authorization",
                          "the vault's subscription is marked as not deletable, so data is "
                          "purged only when its retention period ends"));
    }
    return kl_call_holds(&w->call, permission, resource) ? KL_OK : refuse(w, permission);
}

static bool has_filters(const struct kl_call *call)
{
    return kl_events_request(call) != NULL && kl_events_request(call)->n_filters != 0;
}

/* Authorizes the filters of the event feed, which replace the route's permissions. The permission
 * to get an object allows only a filter that names it, because other events would reveal names. */
static enum kl_status may_filter(struct kl_work *w, const struct kl_resource *vault)
{
    const Kluis__V1__EventListRequest *req = kl_events_request(&w->call);

    for (size_t i = 0; i < req->n_filters; i++) {
        const uint32_t kind = kl_event_filter_kind(req->filters[i]);
        const char *name = req->filters[i]->name;
        struct kl_resource where = *vault;

        if (name[0] != '\0') {
            where.at.depth = KL_AT_OBJECT;
            (void)snprintf(where.at.kind, sizeof where.at.kind, "%s", filtered[kind].plural);
            kl_name_fold(name, where.at.object, sizeof where.at.object);
        }
        if (!kl_call_holds(&w->call, filtered[kind].list, &where) &&
            (name[0] == '\0' || !kl_call_holds(&w->call, filtered[kind].get, &where))) {
            return refuse(w, name[0] == '\0' ? filtered[kind].list : filtered[kind].get);
        }
    }
    return KL_OK;
}

enum kl_status kl_authorise_request(struct kl_work *w)
{
    const struct kl_resource anywhere = {.method = w->call.route->method};
    enum kl_status st;

    if (!kl_route_is_events(w->call.route)) {
        return KL_OK;
    }
    if (!has_filters(&w->call)) {
        st = might_call_route(w);
        return st == KL_OK ? kl_events_check(&w->call) : st;
    }
    st = kl_events_check(&w->call);
    return st == KL_OK && w->call.who == NULL ? may_filter(w, &anywhere) : st;
}

/* Only these two writes can be part of a deployment. Neither returns a value or key material. */
static bool is_deployed(const struct kl_call *call)
{
    if (call->route->method->request == &kluis__v1__secret_set_request__descriptor) {
        return ((const Kluis__V1__SecretSetRequest *)call->request)->deploy;
    }
    return call->route->method->request == &kluis__v1__key_create_request__descriptor &&
           ((const Kluis__V1__KeyCreateRequest *)call->request)->deploy;
}

/*
 * Allows a deployment's write if the caller holds each permission or could grant it to itself, and
 * notes which case applied for the audit record. Any client can mark a write as a deployment, but
 * it gains nothing that it could not get with one more call.
 */
static enum kl_status may_deploy(struct kl_work *w, struct kl_resource *object)
{
    const enum kl_permission permission_mask[] = {w->call.route->permission,
                                                  KL_PERMISSION_KEY_SET_POLICY};
    const size_t n = kl_message_child(w->call.request, "policy") == NULL ? 1 : 2;
    const char *basis = "permission";

    object->deployed = BIT(w->call.route->permission);
    for (size_t i = 0; i < n; i++) {
        if (kl_call_holds(&w->call, permission_mask[i], object)) {
            continue;
        }
        if (w->call.who == NULL || !kl_who_could_grant(w->call.who, permission_mask[i], object)) {
            return refuse(w, permission_mask[i]);
        }
        basis = object->role_based ? "could_assign_role" : "could_set_policy";
    }
    w->resolved.authorized_by = basis;
    return KL_OK;
}

/* Refuses a call whose vault does not exist, so that it cannot act unauthorized on a vault that
 * is created meanwhile. A retry of a completed write, such as the purge of that vault, is let
 * through. */
static enum kl_status no_vault(struct kl_work *w, const struct kl_view *view)
{
    Kluis__Store__RequestRecord *done = NULL;
    enum kl_status st =
        kl_method_writes(w->call.route->method)
            ? kl_core_request(view, &w->arena, kl_bytes_of(w->call.request_id, KL_ID_LEN), &done)
            : KL_NOT_FOUND;

    return st == KL_NOT_FOUND ? kl_call_field(&w->call, KL_VAULT_NOT_FOUND,
                                              w->call.route->key_field, "no vault has this name")
                              : st;
}

/* Requires subscription scope to recover a vault whose resource group was deleted. Roles in a new
 * resource group of the same name must not allow the recovery. */
static enum kl_status place_of_recovery(struct kl_work *w, const Kluis__Store__VaultRecord *vault,
                                        struct kl_realm *place)
{
    bool outlived = false;
    enum kl_status st = kl_vault_outlived_group(w->d->o.node, vault, &outlived);

    if (outlived) {
        place->depth = KL_AT_SUBSCRIPTION;
    }
    return st;
}

/* Returns true if the route needs a permission that an access policy can grant. */
static bool needs_data_permission(const struct kl_route *route)
{
    bool needs = kl_permission_is_data(route->permission);

    for (const enum kl_permission *p = route->besides; p != NULL && *p != KL_PERMISSION_NONE; p++) {
        needs = needs || kl_permission_is_data(*p);
    }
    return needs;
}

static enum kl_status in_vault(struct kl_work *w, const struct kl_view *view, const char *name)
{
    const struct kl_route *route = w->call.route;
    const enum kl_permission permission = route->permission;
    const enum kl_permission *besides = route->besides;
    struct kl_resource resource = {.method = route->method};
    const Kluis__Store__VaultRecord *vault = w->call.vault;
    enum kl_permission also;
    enum kl_status st = KL_OK;

    if (vault == NULL) {
        st = kl_guard_note(&w->call, view, name, NULL);
        return st == KL_OK ? no_vault(w, view) : st;
    }
    kl_record_vault(w, vault);
    kl_realm_of_vault(vault, permission, &resource.at);
    place_of_object(&w->call, &resource.at);
    resource.role_based = vault->role_based;
    if (w->call.who != NULL && !vault->role_based && needs_data_permission(route)) {
        st = read_policy(view, vault, w->call.who, &resource.policy);
    }
    if (st == KL_OK && kl_permission_is_purge(permission) && w->d->o.authority != NULL) {
        st = kl_authority_not_deletable(w->d->o.authority, resource.at.subscription,
                                        &resource.not_deletable);
    }
    if (st == KL_OK && permission == KL_PERMISSION_VAULT_RECOVER && w->call.who != NULL) {
        st = place_of_recovery(w, vault, &resource.at);
    }
    also = route->also == NULL ? KL_PERMISSION_NONE : route->also(&w->call, vault);
    if (st == KL_OK && has_filters(&w->call)) {
        st = may_filter(w, &resource);
        besides = NULL;
    } else if (st == KL_OK) {
        st = is_deployed(&w->call) ? may_deploy(w, &resource) : allowed(w, permission, &resource);
    }
    st = st == KL_OK && also != KL_PERMISSION_NONE ? allowed(w, also, &resource) : st;
    while (st == KL_OK && besides != NULL && *besides != KL_PERMISSION_NONE) {
        kl_realm_of_vault(vault, *besides, &resource.at);
        st = allowed(w, *besides++, &resource);
    }
    return st == KL_OK ? kl_guard_note(&w->call, view, name, vault) : st;
}

static bool sees(const struct kl_call *call, const Kluis__Store__VaultRecord *vault)
{
    struct kl_resource resource = {.method = call->route->method};

    kl_realm_of_vault(vault, call->route->permission, &resource.at);
    return kl_who_may(call->who, call->route->permission, &resource);
}

/* Decides whether the caller may see a vault or object in a list. The permission to purge an object
 * is enough, because an approver must see the object that it approves. */
static enum kl_status may_list(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               uint32_t kind, const char *name)
{
    static const struct {
        const char *plural;
        enum kl_permission list, purge;
    } kinds[] = {
        [KL_KIND_SECRET] = {"secrets", KL_PERMISSION_SECRET_LIST, KL_PERMISSION_SECRET_PURGE},
        [KL_KIND_KEY] = {"keys", KL_PERMISSION_KEY_LIST, KL_PERMISSION_KEY_PURGE},
        [KL_KIND_CERTIFICATE] = {"certificates", KL_PERMISSION_CERTIFICATE_LIST,
                                 KL_PERMISSION_CERTIFICATE_PURGE},
    };
    const enum kl_permission of_vault =
        vault->deleted_ms != 0 ? KL_PERMISSION_VAULT_LIST_DELETED : KL_PERMISSION_VAULT_LIST;
    struct kl_resource where = {.role_based = vault->role_based};
    enum kl_status st = KL_OK;

    kl_realm_of_vault(vault, of_vault, &where.at);
    if (kind == KL_KIND_VAULT || kind > KL_KIND_CERTIFICATE) {
        return kind == KL_KIND_VAULT && kl_call_holds(call, of_vault, &where) ? KL_OK
                                                                              : KL_FORBIDDEN;
    }
    where.at.depth = KL_AT_OBJECT;
    (void)snprintf(where.at.kind, sizeof where.at.kind, "%s", kinds[kind].plural);
    kl_name_fold(name, where.at.object, sizeof where.at.object);
    if (call->who != NULL && !vault->role_based) {
        st = read_policy(&call->read->view, vault, call->who, &where.policy);
    }
    return st != KL_OK || kl_call_holds(call, kinds[kind].list, &where) ||
                   kl_call_holds(call, kinds[kind].purge, &where)
               ? st
               : KL_FORBIDDEN;
}

/* Returns KL_OK if the caller may call the method on another object of the vault. */
static enum kl_status may_call(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               const struct kl_method *method, enum kl_permission permission,
                               const char *kind, const char *name)
{
    struct kl_resource where = {.method = method, .role_based = vault->role_based};
    enum kl_status st = KL_OK;

    kl_realm_of_vault(vault, permission, &where.at);
    where.at.depth = KL_AT_OBJECT;
    (void)snprintf(where.at.kind, sizeof where.at.kind, "%s", kind);
    kl_name_fold(name, where.at.object, sizeof where.at.object);
    if (call->who != NULL && !vault->role_based) {
        st = read_policy(&call->read->view, vault, call->who, &where.policy);
    }
    return st != KL_OK || kl_call_holds(call, permission, &where) ? st : KL_FORBIDDEN;
}

static enum kl_status may_sign(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               const char *name)
{
    return may_call(call, vault, KL_RPC(Keys, Sign), KL_PERMISSION_KEY_SIGN, "keys", name);
}

static enum kl_status may_revoke(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 const char *name)
{
    return may_call(call, vault, KL_RPC(Certificates, Revoke), KL_PERMISSION_CERTIFICATE_UPDATE,
                    "certificates", name);
}

bool kl_permissions_need_view(const struct kl_work *w)
{
    const struct kl_route *route = w->call.route;

    /* For a static token, only an extra permission or a ban on purges depends on the vault. */
    return route->scope == KL_SCOPE_VAULT && (w->call.who != NULL || route->also != NULL ||
                                              kl_permission_is_purge(route->permission));
}

enum kl_status kl_authorise_here(struct kl_work *w, const struct kl_read *read)
{
    const struct kl_view *view = read == NULL ? NULL : &read->view;
    const struct kl_route *route = w->call.route;
    struct kl_resource resource = {.method = route->method};
    enum kl_status st = KL_OK;

    w->call.static_tokens = w->auth == NULL ? NULL : w->auth->auth;
    w->call.may_list = may_list;
    w->call.may_sign = may_sign;
    w->call.may_revoke = may_revoke;
    w->call.approver_may = kl_approver_may;
    w->resolved.authorized_by = NULL; /* Clear the result of any earlier planning of this call. */
    if (kl_permissions_need_view(w)) {
        return in_vault(w, view, kl_work_vault_name(w));
    }
    if (is_deployed(&w->call)) { /* The caller uses a token from the configuration. */
        return may_deploy(w, &resource);
    }
    if (w->call.who == NULL || route->permission == KL_PERMISSION_NONE ||
        route->permission == KL_PERMISSION_NODE) {
        return KL_OK;
    }
    if (route->scope == KL_SCOPE_VAULTS) {
        w->call.sees = sees;
        return KL_OK;
    }
    if (route->realm != NULL) {
        st = route->realm(&w->call, &resource.at);
    }
    st = st == KL_OK ? kl_role_of_call(&w->call, read, &resource.role_id) : st;
    st = st == KL_OK ? allowed(w, route->permission, &resource) : st;
    for (const enum kl_permission *besides = route->besides;
         st == KL_OK && besides != NULL && *besides != KL_PERMISSION_NONE; besides++) {
        st = allowed(w, *besides, &resource);
    }
    return st;
}
