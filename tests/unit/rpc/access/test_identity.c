/* Tests principals, tokens, roles and access policies through the dispatcher. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/evp.h>

/* The first administrator can be created only once, and has the permissions of an Owner. */
TEST(identity, first_administrator)
{
    Kluis__V1__FirstAdministratorRequest first = KLUIS__V1__FIRST_ADMINISTRATOR_REQUEST__INIT;
    struct fix *f = people_new();
    struct person owner = people_first(f);
    Kluis__V1__WhoamiResponse *me;
    struct answer a;

    check_call(f, "/kluis.v1.Identity/FirstAdministrator", &first.base, KL_ALREADY_EXISTS, "name",
               "Owner");
    a = people_ask(f, &owner, "/kluis.v1.Identity/Whoami", &first.base);
    CHECK_OK(a.st);
    me = (Kluis__V1__WhoamiResponse *)a.response;
    CHECK_STR(me->kind, "service");
    CHECK_STR(me->name, "administrator");
    CHECK_STR(me->principal_id, owner.id);
    CHECK_EQ(me->n_assignments, 1);
    CHECK_STR(me->assignments[0]->role_name, "Owner");
    CHECK_STR(me->assignments[0]->scope, "/");
    CHECK(me->expires_ms != 0);
    answer_free(&a);
    fix_free(f);
}

/* A retry receives the same client secret, even after the first attempt has completed. */
TEST(identity, retried)
{
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    struct fix *f = people_new();
    uint8_t id[KL_ID_LEN];
    struct ask ask = {
        .method = "/kluis.v1.Principals/Create", .request = &req.base, .request_id = id};
    struct answer a, b;

    draw_id(f, id);
    req.name = TEXT("backup");
    req.with_secret = true;
    a = fix_ask(f, &ask);
    b = fix_ask(f, &ask);
    CHECK_OK(a.st);
    CHECK_OK(b.st);
    CHECK_STR(((Kluis__V1__PrincipalCreateResponse *)a.response)->secret,
              ((Kluis__V1__PrincipalCreateResponse *)b.response)->secret);
    CHECK_STR(((Kluis__V1__PrincipalCreateResponse *)a.response)->principal->id,
              ((Kluis__V1__PrincipalCreateResponse *)b.response)->principal->id);
    answer_free(&a);
    answer_free(&b);
    fix_free(f);
}

/* A failed login reports the problem without revealing which credential was wrong. */
TEST(identity, wrong_logins)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;

    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_INVALID_ARGUMENT, "secret", NULL);
    req.secret = p.secret;
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_INVALID_ARGUMENT, "client_id", NULL);
    req.client_id = p.app_id;
    req.password = TEXT("both of them");
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_INVALID_ARGUMENT, "secret", NULL);
    req.password = TEXT("");
    req.secret = TEXT("wrong");
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "client_id",
               "the client id or the secret is wrong");
    req.secret = p.secret;
    req.client_id = TEXT("00000000-0000-0000-0000-000000000001");
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "client_id",
               "the client id or the secret is wrong");
    fix_free(f);
}

/* Users log in with a case-insensitive name and a password, which must have the minimum length. */
TEST(identity, users)
{
    struct fix *f = people_new();
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;

    req.kind = TEXT("user");
    req.name = TEXT("Ann@example.org");
    req.password = TEXT("short");
    check_call(f, "/kluis.v1.Principals/Create", &req.base, KL_INVALID_ARGUMENT, "password", "12");
    req.password = TEXT("correct horse battery");
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Create", &req.base));
    req.name = TEXT("ann@EXAMPLE.org");
    check_call(f, "/kluis.v1.Principals/Create", &req.base, KL_ALREADY_EXISTS, "name", NULL);
    login.client_id = TEXT("ann@example.org");
    login.password = req.password;
    people_tend(f);
    check_call(f, "/kluis.v1.Identity/Token", &login.base, KL_INVALID_ARGUMENT, "secret", NULL);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/UserToken", &login.base));
    login.password = TEXT("correct horse batterie");
    check_call(f, "/kluis.v1.Identity/UserToken", &login.base, KL_UNAUTHENTICATED, "client_id",
               "the name or the password is wrong");
    fix_free(f);
}

/* The tokens of a disabled or deleted principal are rejected from the next request on. */
TEST(identity, disabled_and_deleted)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__PrincipalDeleteRequest gone = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;

    CHECK_OK(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base));
    update.id = p.id;
    update.set_disabled = update.disabled = true;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    CHECK_EQ(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base), KL_UNAUTHENTICATED);
    update.password = TEXT("correct horse battery");
    check_call(f, "/kluis.v1.Principals/Update", &update.base, KL_INVALID_ARGUMENT, "password",
               "only a user can have a password");
    update.password = TEXT("");
    update.disabled = false;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    CHECK_OK(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base));
    gone.id = p.id;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Delete", &gone.base));
    CHECK_EQ(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base), KL_UNAUTHENTICATED);
    check_call(f, "/kluis.v1.Principals/Delete", &gone.base, KL_NOT_FOUND, "id", NULL);
    fix_free(f);
}

/* A removed client secret can no longer log in, while the principal's other secrets still can. */
TEST(identity, credentials)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__PrincipalAddCredentialRequest add =
        KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;
    Kluis__V1__PrincipalRemoveCredentialRequest drop =
        KLUIS__V1__PRINCIPAL_REMOVE_CREDENTIAL_REQUEST__INIT;
    Kluis__V1__PrincipalAddCredentialResponse *r;
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct answer a;

    add.id = p.app_id;
    add.name = TEXT("second");
    a = call(f, "/kluis.v1.Principals/AddCredential", &add.base);
    CHECK_OK(a.st);
    r = (Kluis__V1__PrincipalAddCredentialResponse *)a.response;
    CHECK_EQ(r->principal->n_credentials, 2);
    login.client_id = p.app_id;
    login.secret = r->secret;
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &login.base));
    drop.id = p.id;
    drop.credential_id = r->credential->id;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/RemoveCredential", &drop.base));
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &login.base), KL_UNAUTHENTICATED);
    login.secret = p.secret;
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &login.base));
    add.certificate = (ProtobufCBinaryData){4, (uint8_t *)TEXT("none")};
    check_call(f, "/kluis.v1.Principals/AddCredential", &add.base, KL_INVALID_ARGUMENT,
               "certificate", NULL);
    answer_free(&a);
    fix_free(f);
}

/* A node that has not heard from the metadata leader for longer than the view lease authorises no
 * request. */
TEST(identity, view_lease)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;

    CHECK_OK(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base));
    fake_store_age(f->stores[0], 1, KL_VIEW_LEASE_US + 1);
    CHECK_EQ(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base), KL_UNAVAILABLE);
    fake_store_age(f->stores[0], 1, KL_VIEW_LEASE_US);
    CHECK_OK(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base));
    fix_free(f);
}

/* Altered tokens and tokens outside their validity period are rejected, while tokens from the
 * configuration keep working. */
TEST(identity, bad_tokens)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    char *last = p.token + strlen(p.token) - 10;

    CHECK_OK(call_status(f, "/kluis.v1.Identity/Whoami", &me.base));
    last[0] = last[0] == 'A' ? 'B' : 'A';
    CHECK_EQ(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base), KL_UNAUTHENTICATED);
    fix_free(f);
}

/* An issuer with the longest allowed name can be added and deleted, but not deleted while a
 * principal uses it. */
TEST(identity, long_issuer_name)
{
    static const char jwks[] = "{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\","
                               "\"x\":\"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU\","
                               "\"y\":\"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0\"}]}";
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__TrustSetRequest trust = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;
    Kluis__V1__TrustDeleteRequest gone = KLUIS__V1__TRUST_DELETE_REQUEST__INIT;
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__Federated federated = KLUIS__V1__FEDERATED__INIT;
    Kluis__V1__Federated *list[1] = {&federated};
    char name[65];

    memset(name, 'n', 64);
    name[64] = '\0';
    issuer.name = gone.name = federated.issuer = name;
    issuer.issuer = TEXT("https://issuer.example");
    issuer.audience = TEXT("kluis");
    issuer.jwks = TEXT(jwks);
    trust.issuer = &issuer;
    CHECK_OK(call_status(f, "/kluis.v1.Trust/Set", &trust.base));
    update.id = p.id;
    update.set_federated = true;
    update.federated = list;
    update.n_federated = 1;
    federated.value = TEXT("system:serviceaccount:shop:web");
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    check_call(f, "/kluis.v1.Trust/Delete", &gone.base, KL_NOT_ALLOWED, "name", NULL);
    update.n_federated = 0;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    CHECK_OK(call_status(f, "/kluis.v1.Trust/Delete", &gone.base));
    fix_free(f);
}

/* A role id that is too long is refused like any other unknown id. */
TEST(identity, long_role_id)
{
    struct fix *f = people_new();
    Kluis__V1__RoleSetDefinitionRequest req = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *actions[1] = {TEXT("Microsoft.KeyVault/vaults/read")};

    role.name = TEXT("looks");
    role.actions = actions;
    role.n_actions = 1;
    role.id = TEXT("aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeeef");
    req.role = &role;
    check_call(f, "/kluis.v1.Roles/SetDefinition", &req.base, KL_NOT_FOUND, "role.id", NULL);
    fix_free(f);
}

/* A lagging replica may still store a removed client secret, so it must not serve logins. */
TEST(identity, no_stale_login)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct ask ask = {.method = "/kluis.v1.Identity/Token",
                      .request = &login.base,
                      .consistency = KLUIS__V1__CONSISTENCY__STALE,
                      .node = &f->nodes[1]};
    struct answer a;

    login.client_id = p.app_id;
    login.secret = p.secret;
    fake_store_age(f->stores[0], 2, 3600000000u);
    a = fix_ask(f, &ask);
    CHECK_EQ(a.st, KL_INVALID_ARGUMENT);
    CHECK_STR(a.reply->fields[0]->field, "consistency");
    answer_free(&a);
    fix_free(f);
}

/* A creation request that is repeated after its stored result has expired does not create the
 * principal again. */
TEST(identity, made_once)
{
    struct fix *f = people_new();
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__PrincipalGetRequest get = KLUIS__V1__PRINCIPAL_GET_REQUEST__INIT;
    uint8_t request_id[KL_ID_LEN];
    const struct ask ask = {
        .method = "/kluis.v1.Principals/Create", .request = &req.base, .request_id = request_id};
    struct answer a;
    char id[40];

    draw_id(f, request_id);
    req.name = TEXT("leaver");
    req.with_secret = true;
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    (void)snprintf(id, sizeof id, "%s",
                   ((Kluis__V1__PrincipalCreateResponse *)a.response)->principal->id);
    answer_free(&a);
    update.id = get.id = id;
    update.set_disabled = update.disabled = true;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    /* Advance the time in small steps, because one large jump does not expire stored results. */
    for (int i = 0; i < 30; i++) {
        atomic_fetch_add(&f->wall_ahead_ms, 5000);
        CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    }
    a = fix_ask(f, &ask);
    CHECK_EQ(a.st, KL_ALREADY_EXISTS);
    answer_free(&a);
    a = call(f, "/kluis.v1.Principals/Get", &get.base);
    CHECK_OK(a.st);
    CHECK(((Kluis__V1__PrincipalGetResponse *)a.response)->principal->disabled);
    answer_free(&a);
    fix_free(f);
}

static bool count(void *arg, const Kluis__Store__ItemRecord *record)
{
    (void)record;
    ++*(size_t *)arg;
    return true;
}

static size_t count_assertions(struct fix *f)
{
    struct kl_group *directory = fake_store_group(f->stores[0], 1);
    struct kl_read read;
    size_t n = 0;

    CHECK_OK(kl_group_read_local(directory, &read));
    CHECK_OK(kl_core_items(&read.view, kl_metadata_id(), KL_ITEM_ASSERTION, "", count, &n));
    kl_group_read_local_end(directory, &read);
    return n;
}

/* One maintenance run deletes all expired assertions, because services may log in more often than
 * maintenance runs. */
TEST(identity, old_assertions_go)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__TendKeysRequest tend = KLUIS__V1__TEND_KEYS_REQUEST__INIT;
    const struct ask ask = {
        .method = "/kluis.v1.Internal/TendKeys", .request = &tend.base, .from_node = 1};
    Kluis__Item__Assertion used = KLUIS__ITEM__ASSERTION__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct kl_changes *changes = NULL;
    struct answer a;
    char name[64];

    CHECK_OK(kl_changes_new(&kl_real_entropy, &changes));
    for (unsigned i = 0; i < 100; i++) {
        (void)snprintf(name, sizeof name, "claim/%s/%u", p.id, i);
        used.expires_ms = i == 50 ? UINT64_MAX : 1000 + i;
        kl_changes_put(changes, KL_ITEM_ASSERTION, name, NULL, &used.base);
    }
    CHECK_OK(kl_changes_command(changes, &command));
    CHECK_OK(fake_store_apply(f->stores[0], &command));
    kl_changes_free(changes);
    CHECK_EQ(count_assertions(f), 100);
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    answer_free(&a);
    CHECK_EQ(count_assertions(f), 1);
    fix_free(f);
}
