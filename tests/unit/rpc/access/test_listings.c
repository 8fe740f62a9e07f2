/*
 * No listing shows a name that the caller may not list, in its items or in its page token. Every
 * route that only reads is called, so a new listing is covered without a change here.
 */
#include "server/handlers/parts.h"
#include "tests/unit/rpc/fixtures/namesakes.h"

#include <stdio.h>

/* These subscription ids sort before and after HOME, so that pages can end on their items. */
#define BEFORE "01234567-89ab-cdef-0123-456789abcdef"
#define AFTER  "fedcba98-89ab-cdef-0123-456789abcdef"
#define SECRET "hidden" /* This text is part of every name that the callers may not list. */

struct world {
    struct fix *f;
    struct person other; /* This principal has roles only in other subscriptions. */
};

/* Deletes a new secret and asks for its purge. */
static enum kl_status purge(struct fix *f, const char *method, const char *vault, const char *name)
{
    Kluis__V1__SecretPurgeRequest req = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    char version[33];

    set_secret(f, vault, name, "x", version);
    CHECK_OK(delete_secret(f, vault, name));
    req.vault = TEXT(vault);
    req.name = TEXT(name);
    return call_status(f, method, &req.base);
}

static struct world world_new(void)
{
    struct fix *f = people_new();
    struct world w = {f, people_service(f, SECRET "-principal")};
    Kluis__V1__SubscriptionSetRequest named = KLUIS__V1__SUBSCRIPTION_SET_REQUEST__INIT;
    char text[40];

    named.id = TEXT(AFTER);
    named.name = TEXT(SECRET "-subscription");
    CHECK_OK(call_status(f, "/kluis.v1.Subscriptions/Set", &named.base));
    CHECK_OK(names_trust(f, SECRET "-issuer", "https://issuer.example"));
    names_group(f, BEFORE, SECRET "-group");
    names_group(f, HOME, "team");
    names_group(f, AFTER, SECRET "-group");
    names_vault(f, HOME, "team", "mine", 1);
    names_vault(f, HOME, "team", "plain", 0);
    names_vault(f, AFTER, SECRET "-group", SECRET "-vault", 0);
    names_vault(f, AFTER, SECRET "-group", SECRET "-deleted", 0);
    CHECK_OK(delete_vault(f, SECRET "-deleted"));
    set_secret(f, "mine", "db", "x", text);
    set_secret(f, "mine", SECRET "-live", "x", text);
    CHECK_EQ(purge(f, "/kluis.v1.Secrets/Purge", "mine", SECRET "-a"), KL_NOT_ALLOWED);
    CHECK_EQ(purge(f, "/kluis.v1.Secrets/Purge", "mine", SECRET "-b"), KL_NOT_ALLOWED);
    CHECK_OK(purge(f, "/kluis.v1.Secrets/PurgeWithBackups", "plain", SECRET "-revoked"));
    people_assign(f, &w.other, "Reader", "/subscriptions/" BEFORE, text);
    people_assign(f, &w.other, "Reader", "/subscriptions/" AFTER, text);
    return w;
}

/* Returns the address of a field of that type, or NULL if the message has none. */
static void *field(ProtobufCMessage *m, const char *name, ProtobufCType type)
{
    const ProtobufCFieldDescriptor *d =
        protobuf_c_message_descriptor_get_field_by_name(m->descriptor, name);

    return d == NULL || d->type != type ? NULL : (uint8_t *)m + d->offset;
}

static void set_text(ProtobufCMessage *m, const char *name, const char *value)
{
    const char **slot = field(m, name, PROTOBUF_C_TYPE_STRING);

    if (slot != NULL) {
        *slot = value;
    }
}

/* Returns true if the reply contains the text, either literally or hex-encoded as in a page
 * token. */
static bool holds(const struct answer *a, const char *text)
{
    static uint8_t packed[1 << 16];
    char hex[100];
    size_t n;

    CHECK(protobuf_c_message_get_packed_size(&a->reply->base) <= sizeof packed);
    n = protobuf_c_message_pack(&a->reply->base, packed);
    kl_hex_encode((const uint8_t *)text, strlen(text), hex);
    return memmem(packed, n, text, strlen(text)) != NULL ||
           memmem(packed, n, hex, strlen(hex)) != NULL;
}

/* Reads all pages of a route, one item at a time. Returns true if any reply holds the text. */
static bool shows(struct fix *f, const char *token, const struct kl_route *route, const char *scope,
                  const char *text)
{
    ProtobufCMessage *request =
        protobuf_c_message_unpack(route->method->request, &kl_pb_allocator, 0, (const uint8_t *)"");
    const struct ask ask = {.method = route->method->path, .request = request, .token = token};
    uint32_t *page_size = field(request, "page_size", PROTOBUF_C_TYPE_UINT32);
    char page[KL_PAGE_TOKEN_MAX + 1] = "";
    bool shown = false;

    set_text(request, "name", "db");
    if (route->scope == KL_SCOPE_VAULT) {
        set_text(request, route->key_field, "mine");
    }
    if (route->method != KL_RPC(Vaults, List)) { /* Its filter would leave out the hidden vaults. */
        set_text(request, "subscription", HOME);
    }
    set_text(request, "scope", scope);
    set_text(request, "page_token", page);
    if (page_size != NULL) {
        *page_size = 1;
    }
    do {
        struct answer a = fix_ask(f, &ask);
        char **next =
            a.st == KL_OK ? field(a.response, "next_page_token", PROTOBUF_C_TYPE_STRING) : NULL;

        shown = holds(&a, text);
        (void)snprintf(page, sizeof page, "%s", next == NULL ? "" : *next);
        answer_free(&a);
    } while (!shown && page[0] != '\0');
    kl_free(request);
    return shown;
}

static bool list_shows(struct fix *f, const char *token, const char *method, const char *text)
{
    return shows(f, token, kl_route_find(method), AT_HOME, text);
}

static bool only_reads(const struct kl_route *route)
{
    return !kl_method_writes(route->method) && route->permission != KL_PERMISSION_NODE &&
           (route->audit == KL_AUDIT_READ || route->audit == KL_AUDIT_NONE);
}

/* Returns the number of routes that show the text. */
static size_t count_routes(const struct world *w, const char *token, const char *scope,
                           const char *text)
{
    size_t n, found = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        if (only_reads(&routes[i]) && shows(w->f, token, &routes[i], scope, text)) {
            if (token != NULL) {
                (void)fprintf(stderr, "%s shows %s at %s\n", routes[i].method->path, text, scope);
            }
            found++;
        }
    }
    return found;
}

TEST(listings, every_route_with_few_permissions)
{
    static const char *const grants[][2] = {
        {"Owner", AT_HOME},
        {"Key Vault Purge Operator", AT_HOME},
        {"Reader", TEAM},
        {"Key Vault Crypto Officer", IN_TEAM "mine"},
        {"Key Vault Administrator", IN_TEAM "mine/secrets/db"},
    };
    struct world w = world_new();
    size_t leaks = 0;

    CHECK(count_routes(&w, NULL, "/", SECRET) >= 10); /* The administrator does see the names. */
    for (size_t i = 0; i < sizeof grants / sizeof grants[0]; i++) {
        struct person p = people_service(w.f, "caller");
        char id[40];

        people_assign(w.f, &p, grants[i][0], grants[i][1], id);
        leaks += count_routes(&w, p.token, grants[i][1], SECRET);
        leaks += count_routes(&w, p.token, grants[i][1], w.other.id);
    }
    CHECK_EQ(leaks, 0);
    fix_free(w.f);
}

/* Listings still show the names that the caller may list, and the purges that it may approve. */
TEST(listings, permitted_names_are_shown)
{
    struct world w = world_new();
    struct person reader = people_service(w.f, "reader");
    struct person owner = people_service(w.f, "owner");
    struct person purger = people_service(w.f, "purger");
    struct person approver = people_service(w.f, "approver");
    Kluis__V1__VaultUpdateRequest model = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    char id[40];

    people_assign(w.f, &reader, "Key Vault Reader", AT_HOME, id);
    people_assign(w.f, &reader, "Key Vault Purge Operator", AT_HOME, id);
    people_assign(w.f, &owner, "Owner", AT_HOME, id);
    CHECK(list_shows(w.f, reader.token, "/kluis.v1.Purges/List", SECRET "-b"));
    CHECK(list_shows(w.f, reader.token, "/kluis.v1.Backups/ListRevocations", SECRET "-revoked"));
    CHECK(list_shows(w.f, owner.token, "/kluis.v1.Backups/ListRevocations", "plain"));
    people_assign(w.f, &purger, "Key Vault Purge Operator", AT_HOME, id);
    CHECK(list_shows(w.f, purger.token, "/kluis.v1.Backups/ListRevocations", "secret"));
    CHECK(!list_shows(w.f, purger.token, "/kluis.v1.Backups/ListRevocations", "plain"));
    CHECK(list_shows(w.f, owner.token, "/kluis.v1.Subscriptions/ListGroups", "team"));
    CHECK(list_shows(w.f, owner.token, "/kluis.v1.Roles/ListAssignments", reader.id));

    model.name = TEXT("mine");
    model.set_role_based = true;
    CHECK_OK(call_status(w.f, "/kluis.v1.Vaults/Update", &model.base));
    people_assign(w.f, &approver, "Reader", TEAM, id);
    people_policy(w.f, &approver, "mine", "purge");
    CHECK(list_shows(w.f, approver.token, "/kluis.v1.Purges/List", SECRET "-b"));
    CHECK(!list_shows(w.f, reader.token, "/kluis.v1.Purges/List", SECRET));
    fix_free(w.f);
}

/* Stores more vaults than the scan for one page covers, as copies of an existing vault. */
static void copy_vault(struct fix *f, const char *name)
{
    struct kl_kv_view kv = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&kv);
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_batch batch;

    CHECK_OK(kl_core_vault(&view, NULL, name, KL_WANT_ANY, &vault));
    kl_batch_init(&batch, KL_BATCH_MAX);
    for (unsigned i = 0; i <= KL_LIST_SCAN_MAX; i++) {
        uint8_t packed[1024];
        struct kl_key key;

        (void)snprintf(vault->name, strlen(name) + 1, SECRET "-%04u", i);
        key = kl_key_vault(vault->name);
        CHECK(protobuf_c_message_get_packed_size(&vault->base) <= sizeof packed);
        kl_batch_put(&batch, kl_key_bytes(&key),
                     kl_bytes_of(packed, protobuf_c_message_pack(&vault->base, packed)));
    }
    CHECK_OK(kl_kv_write(fake_store_kv(f->stores[1]), &batch, false));
    kl_batch_done(&batch);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
}

/* A page that ends among vaults which the caller may not list does not name them in its token. */
TEST(listings, long_run_of_hidden_vaults)
{
    struct world w = world_new();
    struct person p = people_service(w.f, "caller");
    char token[40];
    char id[40];

    copy_vault(w.f, SECRET "-deleted");
    people_assign(w.f, &p, "Reader", AT_HOME, id);
    CHECK(list_shows(w.f, p.token, "/kluis.v1.Vaults/List", "plain"));
    CHECK(!list_shows(w.f, p.token, "/kluis.v1.Vaults/List", SECRET));
    CHECK(!list_shows(w.f, p.token, "/kluis.v1.Vaults/ListDeleted", SECRET));
    (void)snprintf(token, sizeof token, "Bearer without-%d", (int)KL_PERMISSION_VAULT_LIST_DELETED);
    CHECK(!list_shows(w.f, token, "/kluis.v1.Vaults/List", SECRET "-1"));
    fix_free(w.f);
}
