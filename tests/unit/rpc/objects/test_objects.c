/* Tests the assumptions and error messages that secrets, keys and certificates share. */
#include "server/handlers/objects/objects.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define SECRETS "/kluis.v1.Secrets/"
#define TEXT(s) ((char *)(uintptr_t)(s))

/* ---- the shared handlers need one message layout and a struct kl_kind for each kind ---- */

static bool same_place(const ProtobufCFieldDescriptor *a, const ProtobufCFieldDescriptor *b)
{
    return a != NULL && b != NULL && a->id == b->id && a->type == b->type && a->label == b->label &&
           a->offset == b->offset && a->quantifier_offset == b->quantifier_offset;
}

/* Returns true if a message type can be cast to the type `model`. It may have additional fields. */
static bool stands_for(const ProtobufCMessageDescriptor *model,
                       const ProtobufCMessageDescriptor *message)
{
    for (unsigned i = 0; i < model->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &model->fields[i];

        /* as_pem is read only from the request for a secret. */
        if (strcmp(f->name, "as_pem") != 0 &&
            !same_place(f, protobuf_c_message_descriptor_get_field(message, f->id))) {
            return false;
        }
    }
    return true;
}

/* Returns the route of the Secrets service that has the same handler, or NULL. */
static const struct kl_route *model_of(const struct kl_route *route)
{
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        if (routes[i].plan == route->plan && routes[i].method->service == kl_kind_secret.service) {
            return &routes[i];
        }
    }
    return NULL;
}

/* Returns the length of the route's service prefix, such as "/kluis.v1.Secrets/". */
static size_t service_len(const struct kl_route *route)
{
    return (size_t)(strrchr(route->method->path, '/') + 1 - route->method->path);
}

/* Returns true if the route belongs to a service that uses the shared object handlers. */
static bool is_of_objects(const struct kl_route *route)
{
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        if (service_len(&routes[i]) == service_len(route) && model_of(&routes[i]) != NULL &&
            strncmp(routes[i].method->path, route->method->path, service_len(route)) == 0) {
            return true;
        }
    }
    return false;
}

/* Routes that share a handler must have messages with the same layout. */
TEST(objects, one_layout)
{
    size_t n = 0;
    size_t shared = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        const struct kl_route *model = model_of(&routes[i]);

        if (model != NULL) {
            CHECK(stands_for(model->method->request, routes[i].method->request));
            CHECK(stands_for(model->method->response, routes[i].method->response));
            shared++;
        }
    }
    CHECK(shared >= 12);
}

/* The handlers for pending certificates pass these calls to the shared handlers, so the layouts
 * must match too. */
TEST(objects, one_layout_behind_pending)
{
    static const char *const methods[] = {"Get", "List", "ListVersions", "Update", "Delete"};

    for (size_t i = 0; i < sizeof methods / sizeof methods[0]; i++) {
        const struct kl_route *model;
        char path[64];

        (void)snprintf(path, sizeof path, "/%s/%s",
                       kl_services[kl_kind_secret.service].descriptor->name, methods[i]);
        model = kl_route_find(path);
        (void)snprintf(path, sizeof path, "/%s/%s",
                       kl_services[kl_kind_certificate.service].descriptor->name, methods[i]);
        CHECK(stands_for(model->method->request, kl_route_find(path)->method->request));
        CHECK(stands_for(model->method->response, kl_route_find(path)->method->response));
    }
}

static bool is_list(const struct kl_route *route)
{
    return protobuf_c_message_descriptor_get_field_by_name(route->method->request, "page_token") !=
           NULL;
}

/* Every object method has the vault and name at the same offsets, and returns its kind's
 * message. */
TEST(objects, described)
{
    const ProtobufCMessageDescriptor *named = &kluis__v1__secret_delete_request__descriptor;
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        struct kl_call call = {.route = &routes[i]};
        const ProtobufCFieldDescriptor *f;

        if (!is_of_objects(&routes[i])) {
            continue;
        }
        for (unsigned k = 0; k < named->n_fields; k++) {
            f = protobuf_c_message_descriptor_get_field_by_name(routes[i].method->request,
                                                                named->fields[k].name);
            /* A method that only one kind has must either name one object or be a list. */
            CHECK((f == NULL && (model_of(&routes[i]) != NULL || is_list(&routes[i]))) ||
                  same_place(f, &named->fields[k]));
        }
        f = protobuf_c_message_descriptor_get_field(routes[i].method->response, 1);
        if (f != NULL && f->type == PROTOBUF_C_TYPE_MESSAGE &&
            (model_of(&routes[i]) != NULL || strcmp(f->name, kl_kind_of(&call)->name) == 0)) {
            CHECK(f->descriptor == kl_kind_of(&call)->message ||
                  f->descriptor == &kluis__v1__deleted_version__descriptor);
            CHECK(f->label == PROTOBUF_C_LABEL_REPEATED ||
                  strcmp(f->name, kl_kind_of(&call)->name) == 0);
        }
    }
}

/* The layout comparison detects a missing field, a moved field and a field of another type. */
TEST(objects, layouts_differ)
{
    const ProtobufCMessageDescriptor *get = &kluis__v1__secret_get_request__descriptor;
    const ProtobufCMessageDescriptor *one = &kluis__v1__secret_delete_request__descriptor;
    const ProtobufCMessageDescriptor *list = &kluis__v1__secret_list_request__descriptor;

    CHECK(stands_for(one, get));
    CHECK(!stands_for(get, one));
    CHECK(!stands_for(one, list));
    CHECK(!stands_for(one, &kluis__v1__vault_delete_request__descriptor));
    CHECK(!stands_for(&kluis__v1__secret_get_response__descriptor,
                      &kluis__v1__secret_list_response__descriptor));
}

/* ---- error messages ---- */

/* Checks that a call on the object vault/s is refused with exactly this text. Without `request`,
 * the request holds only the names. */
static void check_text(struct fix *f, const char *method, const ProtobufCMessage *request,
                       enum kl_status st, const char *field, const char *text)
{
    Kluis__V1__SecretGetRequest named = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    struct answer a;

    named.vault = TEXT("vault");
    named.name = TEXT("s");
    a = call(f, method, request != NULL ? request : &named.base);
    CHECK_STATUS(a.st, st);
    CHECK_EQ(a.reply->n_fields, 1);
    CHECK_STR(a.reply->fields[0]->field, field);
    CHECK_STR(a.reply->fields[0]->limit, text);
    answer_free(&a);
}

/* Error messages name the kind of object that the caller asked for. */
TEST(objects, errors_name_the_kind)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    Kluis__V1__SecretBackupResponse *backup;
    struct answer a;

    make_vault(f, "vault", false);
    check_text(f, SECRETS "Get", NULL, KL_NOT_FOUND, "name", "no secret has this name");
    check_text(f, SECRETS "GetDeleted", NULL, KL_NOT_FOUND, "name",
               "no deleted secret has this name");
    set_secret(f, "vault", "s", "value", NULL);
    get.vault = restore.vault = TEXT("vault");
    get.name = TEXT("s");
    a = call(f, SECRETS "Backup", &get.base);
    CHECK_OK(a.st);
    backup = (void *)a.response;
    restore.blob = backup->blob;
    get.version = TEXT("00000000000000000000000000000000");
    check_text(f, SECRETS "Get", &get.base, KL_NOT_FOUND, "version",
               "no such version of this secret");
    check_text(f, SECRETS "Restore", &restore.base, KL_ALREADY_EXISTS, "blob",
               "the vault already holds a secret of this name");
    CHECK_OK(delete_secret(f, "vault", "s"));
    check_text(f, SECRETS "Set", NULL, KL_DELETED, "name",
               "recover or purge the deleted secret first");
    check_text(f, SECRETS "Restore", &restore.base, KL_DELETED, "blob",
               "recover or purge the deleted secret of this name first");
    answer_free(&a);
    fix_free(f);
}
