/* Checks at startup that the table of routes.c matches the service descriptors. */
#include "server/handlers/plan.h"

#include <stddef.h>
#include <stdio.h>
#include <string.h>

static const ProtobufCServiceDescriptor *const services[] = {
    &kluis__v1__vaults__descriptor,     &kluis__v1__secrets__descriptor,
    &kluis__v1__backups__descriptor,    &kluis__v1__events__descriptor,
    &kluis__v1__webhooks__descriptor,   &kluis__v1__audit__descriptor,
    &kluis__v1__keys__descriptor,       &kluis__v1__certificates__descriptor,
    &kluis__v1__contacts__descriptor,   &kluis__v1__issuers__descriptor,
    &kluis__v1__principals__descriptor, &kluis__v1__principal_groups__descriptor,
    &kluis__v1__roles__descriptor,      &kluis__v1__access_policies__descriptor,
    &kluis__v1__purges__descriptor,     &kluis__v1__subscriptions__descriptor,
    &kluis__v1__trust__descriptor,      &kluis__v1__identity__descriptor,
    &kluis__v1__cluster__descriptor,    &kluis__v1__regions__descriptor,
    &kluis__v1__seal__descriptor,       &kluis__v1__recovery__descriptor,
    &kluis__v1__moves__descriptor,      &kluis__v1__health__descriptor,
    &kluis__v1__discovery__descriptor,  &kluis__v1__internal__descriptor,
};

/* Returns true if the request has the route's key field, with the expected type and offset. Scopes
 * that need no key field must not name one. */
static bool key_fits(const struct kl_route *r)
{
    const ProtobufCFieldDescriptor *f;
    ProtobufCType type =
        r->scope == KL_SCOPE_GROUP ? PROTOBUF_C_TYPE_UINT32 : PROTOBUF_C_TYPE_STRING;

    if (r->scope == KL_SCOPE_NODE || r->scope == KL_SCOPE_METADATA) {
        return r->key_field == NULL;
    }
    if (r->key_field == NULL) {
        return false;
    }
    f = protobuf_c_message_descriptor_get_field_by_name(r->request, r->key_field);
    return f != NULL && f->offset == r->key_at && f->type == type &&
           f->label == PROTOBUF_C_LABEL_NONE;
}

static bool row_fits(const struct kl_route *r, const ProtobufCMethodDescriptor *m, bool internal)
{
    return r->request == m->input && r->response == m->output && key_fits(r) && r->plan != NULL &&
           r->request_max != 0 && (r->permission == KL_PERMISSION_NODE) == internal &&
           (r->scope != KL_SCOPE_NODE || (!r->barrier && !r->write));
}

static bool names_method(const struct kl_route *r, const ProtobufCServiceDescriptor *s,
                         const ProtobufCMethodDescriptor *m)
{
    char path[KL_METHOD_MAX];

    (void)snprintf(path, sizeof path, "/%s/%s", s->name, m->name);
    return strcmp(r->method, path) == 0;
}

enum kl_status kl_routes_check(char *err, size_t err_len)
{
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);
    size_t i = 0;

    for (size_t s = 0; s < sizeof services / sizeof services[0]; s++) {
        for (unsigned m = 0; m < services[s]->n_methods; m++, i++) {
            const ProtobufCMethodDescriptor *method = &services[s]->methods[m];

            if (i >= n || !names_method(&routes[i], services[s], method)) {
                (void)snprintf(err, err_len,
                               "method %s/%s has no row at its position in the route table",
                               services[s]->name, method->name);
                return KL_INTERNAL;
            }
            if (!kl_route_is_guarded(&routes[i])) {
                (void)snprintf(err, err_len, "the route of %s has no permission or no audit class",
                               routes[i].method);
                return KL_INTERNAL;
            }
            if (!row_fits(&routes[i], method, services[s] == &kluis__v1__internal__descriptor)) {
                (void)snprintf(err, err_len,
                               "the route of %s does not match its service descriptor",
                               routes[i].method);
                return KL_INTERNAL;
            }
        }
    }
    if (i != n) {
        (void)snprintf(err, err_len, "the route of %s has no method in the service descriptors",
                       routes[i].method);
        return KL_INTERNAL;
    }
    return KL_OK;
}
