/* Expands the server's columns of proto/methods.def into the routes. */
#include "server/handlers/parts.h"

#include "server/handlers/vaults/webhooks.h"

#include <assert.h>

enum {
    SMALL = 4u << 10,    /* Size limit for requests that hold only names, ids and page tokens. */
    TAGGED = 160u << 10, /* Size limit for requests that may also hold tags and other text. */
    LARGE = KL_CLIENT_REQUEST_MAX,
    /* Size limit for a restore request: a backup blob and the vault name. */
    RESTORE_MAX = KL_BLOB_MAX + (4u << 10),
};

#define BARRIER               true
#define NO_BARRIER            false
#define PLACE_AT_NODE         .scope = KL_SCOPE_NODE
#define PLACE_AT_METADATA     .scope = KL_SCOPE_METADATA
#define PLACE_AT_VAULT(field) .scope = KL_SCOPE_VAULT, .key_field = #field
#define PLACE_AT_PAGE(field)  .scope = KL_SCOPE_VAULTS, .key_field = #field
#define PLACE_AT_GROUP(field) .scope = KL_SCOPE_GROUP, .key_field = #field

/* A vault backup also contains keys and certificates, so it needs their backup permissions too. A
 * vault restore also writes access policies. */
static const enum kl_permission backup_besides[] = {
    KL_PERMISSION_KEY_BACKUP, KL_PERMISSION_CERTIFICATE_BACKUP, KL_PERMISSION_NONE};
static const enum kl_permission restore_besides[] = {
    KL_PERMISSION_KEY_RESTORE, KL_PERMISSION_CERTIFICATE_RESTORE, KL_PERMISSION_VAULT_SET_POLICY,
    KL_PERMISSION_NONE};

/* An update that replaces the access policies needs their permission too. */
static const enum kl_permission policy_besides[] = {KL_PERMISSION_VAULT_SET_POLICY,
                                                    KL_PERMISSION_NONE};

/* Revoking backups affects the whole subscription, so it also needs the permission to purge
 * vaults. */
static const enum kl_permission revoke_besides[] = {KL_PERMISSION_VAULT_PURGE, KL_PERMISSION_NONE};

/* The event feed names objects of all kinds, so it needs the list permission for each kind. A call
 * with filters needs other permissions instead; see server/rpc/authorize.c. */
static const enum kl_permission list_besides[] = {
    KL_PERMISSION_KEY_LIST, KL_PERMISSION_CERTIFICATE_LIST, KL_PERMISSION_NONE};

/* A webhook sends the event feed elsewhere, so it needs the permissions of the feed. */
static const enum kl_permission webhook_besides[] = {
    KL_PERMISSION_SECRET_LIST, KL_PERMISSION_KEY_LIST, KL_PERMISSION_CERTIFICATE_LIST,
    KL_PERMISSION_NONE};

/* The audit log names objects of all kinds and shows who uses the vault. In Azure, read access to a
 * vault does not reveal its users, so access-management permissions are required too. */
static const enum kl_permission audit_besides[] = {
    KL_PERMISSION_KEY_LIST, KL_PERMISSION_CERTIFICATE_LIST, KL_PERMISSION_ROLE_READ,
    KL_PERMISSION_VAULT_SET_POLICY, KL_PERMISSION_NONE};

/* A new member gets every role of its group, so a change of groups also needs the permission to
 * assign any role at the root scope. */
static const enum kl_permission group_besides[] = {KL_PERMISSION_ROLE_ASSIGN, KL_PERMISSION_NONE};

/* The access report shows access policies as well as role assignments. */
static const enum kl_permission report_besides[] = {KL_PERMISSION_VAULT_GET, KL_PERMISSION_NONE};

/* A caller that starts or cancels a move must also be able to follow it. */
static const enum kl_permission move_besides[] = {KL_PERMISSION_VAULT_GET, KL_PERMISSION_NONE};

static const struct kl_route routes[KL_METHODS] = {
#define METHOD(service, name, messages, effect, rate, timeout_ms, audit_name, flags, handler,      \
               needed, audit_class, request_fields, response_fields, size, reads_first, ...)       \
    {.method = KL_RPC(service, name),                                                              \
     .plan = kl_plan_##handler,                                                                    \
     .permission = KL_PERMISSION_##needed,                                                         \
     .audit = KL_##audit_class,                                                                    \
     .audited_request = "" request_fields,                                                         \
     .audited_response = "" response_fields,                                                       \
     .request_max = (size),                                                                        \
     .barrier = (reads_first),                                                                     \
     PLACE_##__VA_ARGS__},
#include "proto/methods.def"
};

const struct kl_route *kl_routes(size_t *n)
{
    *n = KL_METHODS;
    return routes;
}

const struct kl_route *kl_route_of(const struct kl_method *method)
{
    return &routes[method - kl_methods];
}

const struct kl_route *kl_route_find(const char *path)
{
    const struct kl_method *method = kl_method_find(path);

    return method == NULL ? NULL : kl_route_of(method);
}

/* Each call needs the offset several times, so each thread remembers those that it has looked
 * up. */
size_t kl_route_key_offset(const struct kl_route *route)
{
    static _Thread_local uint16_t offsets[KL_METHODS];
    uint16_t *offset = &offsets[route->method - kl_methods];

    if (*offset == 0) {
        const ProtobufCFieldDescriptor *field = route->method->request->fields;

        assert(route->key_field != NULL);
        while (strcmp(field->name, route->key_field) != 0) {
            field++; /* kl_routes_check() has found it. */
        }
        *offset = (uint16_t)field->offset;
    }
    return *offset;
}
