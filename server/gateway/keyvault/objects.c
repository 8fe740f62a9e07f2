/*
 * Serves the operations that secrets, keys and certificates share: get, list, delete, recover,
 * purge, backup and restore. The three RPC services use the same method and field names, so the
 * code finds fields through protobuf descriptors and handles all three kinds.
 */
#include "server/gateway/keyvault/certificates.h"

#include "common/alloc.h"
#include "server/crypto/x509/certificate.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

struct object_kind {
    json_t *(*show)(struct kl_exchange *x, const ProtobufCMessage *object, enum kl_shape shape);
};
static const struct object_kind kinds[] = {
    [KL_DATA_SECRET] = {kl_secret_json},
    [KL_DATA_KEY] = {kl_key_json},
    [KL_DATA_CERTIFICATE] = {kl_certificate_json},
};

/* Describes one shared RPC method and the form in which its result is shown. */
struct method {
    const struct kl_method *of_kind[KL_DATA_CERTIFICATE + 1];
    const char *doing; /* Name of the required permission, for error messages. */
    bool deleted;      /* The method works on deleted objects. */
    enum kl_shape shape;
};
enum {
    GET,
    LIST,
    LIST_VERSIONS,
    LIST_DELETED,
    GET_DELETED,
    DELETE,
    RECOVER,
    PURGE,
    BACKUP,
    RESTORE
};
static const struct method methods[] = {
    [GET] = {{KL_OBJECT_RPCS(Get)}, "get", false, KL_SHAPE_VALUE},
    [LIST] = {{KL_OBJECT_RPCS(List)}, "list", false, KL_SHAPE_ITEM},
    [LIST_VERSIONS] = {{KL_OBJECT_RPCS(ListVersions)}, "list", false, KL_SHAPE_VERSION},
    [LIST_DELETED] = {{KL_OBJECT_RPCS(ListDeleted)}, "list", true, KL_SHAPE_ITEM},
    [GET_DELETED] = {{KL_OBJECT_RPCS(GetDeleted)}, "get", true, KL_SHAPE_BUNDLE},
    [DELETE] = {{KL_OBJECT_RPCS(Delete)}, "delete", false, KL_SHAPE_BUNDLE},
    [RECOVER] = {{KL_OBJECT_RPCS(Recover)}, "recover", true, KL_SHAPE_BUNDLE},
    [PURGE] = {{KL_OBJECT_RPCS(Purge)}, "purge", true, KL_SHAPE_BUNDLE},
    [BACKUP] = {{KL_OBJECT_RPCS(Backup)}, "backup", false, KL_SHAPE_BUNDLE},
    [RESTORE] = {{KL_OBJECT_RPCS(Restore)}, "restore", false, KL_SHAPE_BUNDLE},
};

/* Packs an object kind and a method into a route's `what` member. */
#define WHAT(kind, method) ((int)(kind)*16 + (method))
static enum kl_data_kind kind_of(const struct kl_exchange *x)
{
    return (enum kl_data_kind)(x->route->what / 16);
}

static const struct method *method_of(const struct kl_exchange *x)
{
    return &methods[x->route->what % 16];
}

/* ---- accessing message fields by name ---- */

static void *field(const ProtobufCMessage *message, const char *name)
{
    const ProtobufCFieldDescriptor *f =
        protobuf_c_message_descriptor_get_field_by_name(message->descriptor, name);

    return f == NULL ? NULL : (uint8_t *)(uintptr_t)message + f->offset;
}

static void set_text(ProtobufCMessage *message, const char *name, const char *value)
{
    const char **at = field(message, name);

    if (at != NULL && value != NULL) {
        *at = value;
    }
}

static void set_flag(ProtobufCMessage *message, const char *name, bool value)
{
    protobuf_c_boolean *at = field(message, name);

    if (at != NULL) {
        *at = value;
    }
}

/* ---- responses ---- */

static void answer_list(struct kl_exchange *x, const ProtobufCMessage *response)
{
    const ProtobufCFieldDescriptor *f = &response->descriptor->fields[0];
    const uint8_t *at = (const uint8_t *)response;
    const char *const *next = field(response, "next_page_token");
    ProtobufCMessage *const *objects = NULL;
    json_t *values = json_array();
    size_t n;

    assert(f->label == PROTOBUF_C_LABEL_REPEATED && f->type == PROTOBUF_C_TYPE_MESSAGE);
    memcpy(&n, at + f->quantifier_offset, sizeof n);
    memcpy(&objects, at + f->offset, sizeof objects);
    for (size_t i = 0; i < n; i++) {
        (void)json_array_append_new(values,
                                    kinds[kind_of(x)].show(x, objects[i], method_of(x)->shape));
    }
    kl_data_answer_list(x, values, *next);
}

static void answer_backup(struct kl_exchange *x, const ProtobufCMessage *response)
{
    const ProtobufCBinaryData *blob = field(response, "blob");
    const protobuf_c_boolean *left_out = field(response, "request_left_out");
    json_t *out = json_pack("{s:o}", "value", kl_data_bytes_json(*blob));

    if (left_out != NULL && kl_data_wants_details(x)) {
        (void)json_object_set_new(out, "requestLeftOut", json_boolean(*left_out));
    }
    kl_gate_answer(x, 200, "", out);
}

/* Returns a new RPC request with the vault, name and version from the URL, or NULL if memory runs
 * out. */
static ProtobufCMessage *request_of(struct kl_exchange *x, const struct kl_method *method)
{
    ProtobufCMessage *request = kl_arena_message(&x->arena, method->request);

    if (request != NULL) {
        set_text(request, "vault", x->vault);
        set_text(request, "name", x->args[0]);
        set_text(request, "version", x->args[1]);
        set_flag(request, "include_pending",
                 method_of(x) != &methods[LIST] ||
                     strcasecmp(kl_gate_query(x, "includePending"), "true") == 0);
    }
    return request;
}

static void checked_active(struct kl_exchange *x, enum kl_status status,
                           const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    (void)reply;
    (void)response;
    kl_data_failed(x, kind_of(x), methods[RECOVER].doing, true,
                   status == KL_OK ? KL_ALREADY_EXISTS : KL_NOT_FOUND, x->state);
}

/* Checks whether an active object exists, after a recovery found no deleted one. Azure returns
 * different errors for an active object and a nonexistent one. */
static void check_active(struct kl_exchange *x, const Kluis__V1__Reply *not_found)
{
    const struct kl_method *method = methods[LIST_VERSIONS].of_kind[kind_of(x)];
    ProtobufCMessage *request = request_of(x, method);

    if (request == NULL) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    x->state = (void *)(uintptr_t)not_found; /* The reply stays valid until the exchange ends. */
    kl_gate_ask(x, method, request, checked_active);
}

/* Answers 400 and returns true if a certificate's secret was not converted to the requested
 * outContentType. Other secrets ignore that parameter. */
static bool refuse_content_type(struct kl_exchange *x, const Kluis__V1__Secret *secret)
{
    const char *wanted = kl_gate_query(x, "outContentType");

    if (wanted[0] == '\0' || !secret->managed || strcasecmp(wanted, secret->content_type) == 0) {
        return false;
    }
    kl_gate_refuse(x, 400, "BadParameter", NULL,
                   "Secret %s cannot be converted to this outContentType. Ask for " KL_PEM_TYPE
                   ", or omit the parameter.",
                   secret->name);
    return true;
}

static const char *etag_of(struct kl_exchange *x, const void *object)
{
    if (x->route->what == WHAT(KL_DATA_KEY, GET)) {
        return kl_data_time_etag(x, ((const Kluis__V1__Key *)object)->attributes->updated_ms);
    }
    return x->route->what == WHAT(KL_DATA_SECRET, GET) ? kl_secret_etag(x, object) : "";
}

static void answered(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                     const ProtobufCMessage *response)
{
    const struct method *m = method_of(x);
    const bool gets_secret = x->route->what == WHAT(KL_DATA_SECRET, GET);
    const ProtobufCMessage *object;
    json_t *out;

    if (status == KL_NOT_FOUND && m == &methods[RECOVER]) {
        check_active(x, reply);
    } else if (status == KL_NOT_FOUND && m == &methods[LIST_VERSIONS]) {
        kl_data_answer_list(x, json_array(), "");
    } else if (status != KL_OK) {
        kl_data_failed(x, kind_of(x), m->doing, m->deleted, status, reply);
    } else if (m == &methods[PURGE]) {
        kl_gate_answer(x, 204, "", NULL);
    } else if (m == &methods[BACKUP]) {
        answer_backup(x, response);
    } else if (m->shape < KL_SHAPE_BUNDLE) {
        answer_list(x, response);
    } else {
        memcpy(&object, (const uint8_t *)response + response->descriptor->fields[0].offset,
               sizeof object);
        if (gets_secret && refuse_content_type(x, (const void *)object)) {
            return;
        }
        out = kinds[kind_of(x)].show(x, object, m->shape);
        if (out != NULL) {
            kl_gate_answer(x, 200, etag_of(x, object), out);
        } else if (gets_secret && !x->arena.no_memory) {
            kl_gate_refuse(
                x, 400, "BadParameter", NULL,
                "The value of secret %s is not text in UTF-8: read it with the kluis command.",
                ((const Kluis__V1__Secret *)object)->name);
        } else {
            kl_gate_failed(x, KL_NO_MEMORY, NULL);
        }
    }
}

/* ---- requests ---- */

static bool add_blob(struct kl_exchange *x, ProtobufCMessage *request)
{
    ProtobufCBinaryData *blob = field(request, "blob");

    kl_data_bytes(x, x->json, "value", blob);
    if (blob->data == NULL) {
        kl_data_wrong(x, "value", "present and be a backup in base64url");
    }
    return !kl_data_is_wrong(x);
}

static void serve(struct kl_exchange *x)
{
    const struct method *m = method_of(x);
    const struct kl_method *method = m->of_kind[kind_of(x)];
    ProtobufCMessage *request = request_of(x, method);
    uint32_t *page_size;
    char **page_token;

    if (request == NULL) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    set_text(request, "search", kl_gate_query(x, "$search"));
    set_flag(request, "newest_first", kl_data_newest_first(x));
    set_flag(request, "as_pem", strcasecmp(kl_gate_query(x, "outContentType"), KL_PEM_TYPE) == 0);
    page_size = field(request, "page_size");
    page_token = field(request, "page_token");
    if ((page_size != NULL && !kl_data_page(x, page_size, page_token)) ||
        (m == &methods[RESTORE] && !add_blob(x, request))) {
        return;
    }
    kl_gate_ask(x, method, request, answered);
}

#define ROUTE(verb, place, first, number)                                                          \
    {                                                                                              \
        .method = (verb), .path = (place), .serve = serve, .rpc = (first), .what = (number)        \
    }
#define LIFECYCLE(kind, service, plural)                                                           \
    ROUTE("GET", "/" plural "/{name}/versions", KL_RPC(service, ListVersions),                     \
          WHAT(kind, LIST_VERSIONS)),                                                              \
        ROUTE("GET", "/" plural "/{name}/{version?}", KL_RPC(service, Get), WHAT(kind, GET)),      \
        ROUTE("GET", "/" plural, KL_RPC(service, List), WHAT(kind, LIST)),                         \
        ROUTE("DELETE", "/" plural "/{name}", KL_RPC(service, Delete), WHAT(kind, DELETE)),        \
        ROUTE("POST", "/" plural "/restore", KL_RPC(service, Restore), WHAT(kind, RESTORE)),       \
        ROUTE("POST", "/" plural "/{name}/backup", KL_RPC(service, Backup), WHAT(kind, BACKUP)),   \
        ROUTE("GET", "/deleted" plural, KL_RPC(service, ListDeleted), WHAT(kind, LIST_DELETED)),   \
        ROUTE("GET", "/deleted" plural "/{name}", KL_RPC(service, GetDeleted),                     \
              WHAT(kind, GET_DELETED)),                                                            \
        ROUTE("DELETE", "/deleted" plural "/{name}", KL_RPC(service, Purge), WHAT(kind, PURGE)),   \
        ROUTE("POST", "/deleted" plural "/{name}/recover", KL_RPC(service, Recover),               \
              WHAT(kind, RECOVER))

const struct kl_gate_route kl_lifecycle_routes[] = {
    LIFECYCLE(KL_DATA_SECRET, Secrets, "secrets"),
    LIFECYCLE(KL_DATA_KEY, Keys, "keys"),
    LIFECYCLE(KL_DATA_CERTIFICATE, Certificates, "certificates"),
    {.path = NULL},
};
