/* Calls every audited method once, and looks for its record with each filter that should match. */
#include "tests/unit/rpc/fixtures/people.h"

#include "server/handlers/parts.h"

#include <stdio.h>
#include <unistd.h>

#define VAULT  "team"
#define OBJECT "thing"
#define GROUP  "/subscriptions/00000000-0000-0000-0000-000000000000/resourceGroups/default"

struct question {
    const char *vault, *object, *principal, *operation, *result;
    uint64_t since_ms, until_ms;
};

struct trial {
    struct fix *f;
    struct person caller, target;
    const struct kl_route *route;
    ProtobufCMessage *request;
    char status[32]; /* The status and the time of the record that was found last. */
    uint64_t time_ms;
};

static char *or_empty(const char *text)
{
    return TEXT(text == NULL ? "" : text);
}

static bool finds(struct trial *t, struct question q)
{
    Kluis__V1__AuditListRequest req = KLUIS__V1__AUDIT_LIST_REQUEST__INIT;
    Kluis__V1__AuditFilter filter = KLUIS__V1__AUDIT_FILTER__INIT;
    const Kluis__V1__AuditListResponse *page;
    char *operation = or_empty(q.operation);
    bool found = false;
    struct answer a;

    req.vault = or_empty(q.vault);
    req.filter = &filter;
    req.page_size = KL_PAGE_MAX;
    filter.object = or_empty(q.object);
    filter.principal = or_empty(q.principal);
    filter.result = or_empty(q.result);
    filter.operations = &operation;
    filter.n_operations = q.operation != NULL;
    filter.since_ms = q.since_ms;
    filter.until_ms = q.until_ms;
    a = call(t->f, KL_RPC(Audit, Search)->path, &req.base);
    CHECK_OK(a.st);
    page = (const void *)a.response;
    for (size_t i = 0; i < page->n_records; i++) {
        const Kluis__V1__AuditRecord *r = page->records[i];

        /* The fixture's "admin" makes the searches. */
        if (strcmp(r->operation, t->route->method->audit_name) == 0 &&
            strcmp(r->principal, "admin") != 0) {
            found = true;
            t->time_ms = kl_audit_time_ms(r->time);
            (void)snprintf(t->status, sizeof t->status, "%s", r->status);
        }
    }
    answer_free(&a);
    return found;
}

#define EXPECT(t, expected, ...) expect(t, expected, (struct question){__VA_ARGS__}, #__VA_ARGS__)
static void expect(struct trial *t, bool expected, struct question q, const char *text)
{
    if (finds(t, q) != expected) {
        fail_msg("%s is %s by %s", t->route->method->path, expected ? "missed" : "found", text);
    }
}

/* Sets a string of the request. Returns false if the request has no such field. */
static bool set(const struct trial *t, const char *name, const char *value)
{
    const ProtobufCFieldDescriptor *f =
        protobuf_c_message_descriptor_get_field_by_name(t->request->descriptor, name);

    if (f == NULL || f->type != PROTOBUF_C_TYPE_STRING || f->label == PROTOBUF_C_LABEL_REPEATED) {
        return false;
    }
    *(const char **)(void *)((uint8_t *)t->request + f->offset) = value;
    return true;
}

struct named {
    bool vault, target;
    char object[48];
};

/* Makes the request name the vault, an object and another principal, as far as it can. */
static struct named fill(const struct trial *t)
{
    const struct kl_method *m = t->route->method;
    const char *collection = kl_services[m->service].collection;
    const bool has_kind = m->service == KL_SERVICE_Secrets || m->service == KL_SERVICE_Keys ||
                          m->service == KL_SERVICE_Certificates;
    struct named n = {.vault = set(t, "vault", VAULT)};

    if (n.vault && set(t, "name", OBJECT)) {
        (void)snprintf(n.object, sizeof n.object, "%s%s" OBJECT, has_kind ? collection : "",
                       has_kind ? "/" : "");
    } else if (m->service == KL_SERVICE_Vaults || t->route->scope == KL_SCOPE_VAULT) {
        n.vault = n.vault || set(t, "name", VAULT);
    }
    if (set(t, "scope", GROUP "/providers/Microsoft.KeyVault/vaults/" VAULT "/keys/" OBJECT) ||
        (n.vault && (set(t, "object", "key/" OBJECT) || set(t, "kind", "key")))) {
        n.vault = true;
        (void)snprintf(n.object, sizeof n.object, "key/" OBJECT);
    }
    n.target = set(t, "principal_id", t->target.id) || set(t, "member", t->target.id) ||
               set(t, "client_id", t->target.app_id) ||
               (m->service == KL_SERVICE_Principals && set(t, "id", t->target.id));
    return n;
}

static void expect_principal(struct trial *t, bool expected, const char *name,
                             const struct person *p)
{
    EXPECT(t, expected, .principal = name);
    EXPECT(t, expected, .principal = p->id);
    EXPECT(t, expected, .principal = p->app_id);
}

static void try_route(struct trial *t)
{
    const struct kl_route *route = t->route;
    const char *operation = route->method->audit_name;
    const bool by_node = route->permission == KL_PERMISSION_NODE;
    const struct named n = fill(t);
    struct answer a;

    CHECK_EQ(truncate(t->f->audit_path, 0), 0);
    a = fix_ask(t->f, &(struct ask){.method = route->method->path,
                                    .request = t->request,
                                    .token = by_node ? "" : t->caller.token,
                                    .from_node = by_node});
    answer_free(&a);
    EXPECT(t, true, .operation = operation);
    EXPECT(t, false, .operation = "kluisdRestore");
    EXPECT(t, true, .result = t->status);
    EXPECT(t, strcmp(t->status, "OK") != 0, .result = "Failed");
    EXPECT(t, true, .since_ms = t->time_ms, .until_ms = t->time_ms);
    EXPECT(t, false, .since_ms = t->time_ms + 1);
    expect_principal(t, !by_node && (route->known || route->permission != KL_PERMISSION_NONE),
                     "caller", &t->caller);
    expect_principal(t, n.target, "target", &t->target);
    if (route->method == KL_RPC(Recovery, Export)) {
        return; /* It shares its request with ExportForVault, and ignores the vault. */
    }
    EXPECT(t, n.vault, .vault = VAULT, .operation = operation);
    EXPECT(t, n.vault && route->method != KL_RPC(Audit, Search), .vault = VAULT);
    EXPECT(t, false, .vault = "tea");
    EXPECT(t, n.object[0] != '\0', .object = OBJECT);
    EXPECT(t, n.vault, .vault = VAULT, .object = n.object, .operation = operation);
    EXPECT(t, false, .object = "hing");
}

/* These would remove what the later calls need, so only their refusals are tried. */
static bool is_destructive(const struct kl_method *m)
{
    return m == KL_RPC(Vaults, Delete) || m == KL_RPC(Principals, Delete) ||
           m == KL_RPC(Cluster, Transfer);
}

TEST(record_search, every_method_is_found_by_every_filter)
{
    struct trial t = {.f = people_new()};
    struct kl_arena arena;
    char id[40];
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    kl_arena_init(&arena);
    t.f->nodes[0].view.audit = t.f->audit;
    kl_audit_sum_up_every(t.f->audit, 0); /* Each failed login gets its own record. */
    t.caller = people_service(t.f, "caller");
    t.target = people_service(t.f, "target");
    make_vault(t.f, VAULT, false);
    for (unsigned permitted = 0; permitted < 2; permitted++) {
        if (permitted) {
            people_assign(t.f, &t.caller, "Owner", "/", id);
        }
        for (t.route = routes; t.route < routes + n; t.route++) {
            if (t.route->audit != KL_AUDIT_NONE &&
                !(permitted && is_destructive(t.route->method))) {
                t.request = kl_arena_message(&arena, t.route->method->request);
                try_route(&t);
            }
        }
    }
    kl_arena_done(&arena);
    fix_free(t.f);
}

TEST(record_search, a_total_may_count_the_failed_logins_of_any_principal)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct trial t = {.f = people_new(), .route = kl_route_of(KL_RPC(Identity, Token))};

    t.f->nodes[0].view.audit = t.f->audit;
    req.secret = TEXT("wrong");
    for (unsigned i = 0; i < 2; i++) {
        req.client_id = TEXT(i == 0 ? "first" : "second");
        CHECK(call_status(t.f, t.route->method->path, &req.base) != KL_OK);
    }
    EXPECT(&t, true, .principal = "second", .operation = "IdentityToken");
    EXPECT(&t, false, .principal = "second", .operation = "SecretGet");
    fix_free(t.f);
}

/* A new method with one of these words in its name needs an audit class that lasts. */
TEST(record_search, rare_methods_reach_the_long_term_log)
{
    static const char *const words[] = {"Delete", "Purge", "Restore",  "Remove",
                                        "Revoke", "Role",  "Principal"};

    for (const struct kl_method *m = kl_methods; m < kl_methods + KL_METHODS; m++) {
        for (size_t i = 0; kl_method_writes(m) && i < sizeof words / sizeof words[0]; i++) {
            if (strstr(m->path, words[i]) != NULL && !kl_method_has(m, KL_METHOD_LONG_TERM)) {
                fail_msg("%s is not kept", m->path);
            }
        }
    }
    CHECK(!kl_method_has(KL_RPC(Secrets, Set), KL_METHOD_LONG_TERM));
    CHECK(!kl_method_has(KL_RPC(Identity, Token), KL_METHOD_LONG_TERM));
}
