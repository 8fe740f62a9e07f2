/* Checks at startup that proto/methods.def matches the service descriptors. */
#include "server/handlers/plan.h"

#include <stddef.h>
#include <stdio.h>
#include <string.h>

/* Returns true if the request has the route's key field, with the expected type. */
static bool key_fits(const struct kl_route *r)
{
    const ProtobufCFieldDescriptor *f;
    ProtobufCType type =
        r->scope == KL_SCOPE_GROUP ? PROTOBUF_C_TYPE_UINT32 : PROTOBUF_C_TYPE_STRING;

    if (r->scope == KL_SCOPE_NODE || r->scope == KL_SCOPE_METADATA) {
        return true;
    }
    f = protobuf_c_message_descriptor_get_field_by_name(r->method->request, r->key_field);
    return f != NULL && f->type == type && f->label == PROTOBUF_C_LABEL_NONE;
}

static bool row_fits(const struct kl_route *r, const ProtobufCMethodDescriptor *m, bool internal)
{
    return r->method->request == m->input && r->method->response == m->output && key_fits(r) &&
           (!internal || r->method->timeout_ms != 0) &&
           (r->permission == KL_PERMISSION_NODE) == internal &&
           (r->scope != KL_SCOPE_NODE || (!r->barrier && !kl_method_writes(r->method)));
}

static bool names_method(const struct kl_route *r, const ProtobufCServiceDescriptor *s,
                         const ProtobufCMethodDescriptor *m)
{
    char path[KL_METHOD_MAX];

    (void)snprintf(path, sizeof path, "/%s/%s", s->name, m->name);
    return strcmp(r->method->path, path) == 0;
}

enum kl_status kl_routes_check(char *err, size_t err_len)
{
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);
    size_t i = 0;

    for (size_t s = 0; s < KL_SERVICES; s++) {
        const ProtobufCServiceDescriptor *service = kl_services[s].descriptor;

        for (unsigned m = 0; m < service->n_methods; m++, i++) {
            const ProtobufCMethodDescriptor *method = &service->methods[m];

            if (i >= n || !names_method(&routes[i], service, method)) {
                (void)snprintf(err, err_len,
                               "method %s/%s has no row at its position in methods.def",
                               service->name, method->name);
                return KL_INTERNAL;
            }
            if (!row_fits(&routes[i], method, s == KL_SERVICE_Internal)) {
                (void)snprintf(err, err_len,
                               "the route of %s does not match its service descriptor",
                               routes[i].method->path);
                return KL_INTERNAL;
            }
        }
    }
    if (i != n) {
        (void)snprintf(err, err_len, "the route of %s has no method in the service descriptors",
                       routes[i].method->path);
        return KL_INTERNAL;
    }
    return KL_OK;
}
