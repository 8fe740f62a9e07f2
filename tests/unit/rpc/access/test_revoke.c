/*
 * Tests which tokens a key revocation invalidates, how client secrets are derived, and the reuse of
 * certificate assertions.
 */
#include "server/auth/credentials.h"
#include "server/identity/cluster_key.h"
#include "tests/unit/auth/jwt_fixture.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/hmac.h>
#include <openssl/x509.h>
#include <stdio.h>
#include <time.h>

#define TOKEN          "/kluis.v1.Identity/Token"
#define ADD_CREDENTIAL "/kluis.v1.Principals/AddCredential"

static const char app[] = "04b07795-8ddb-461a-bbee-02f9e1bf7b46";
static const char password[] = "correct horse battery";
/* The example of RFC 7636, appendix B. */
static const char verifier[] = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
static const char challenge[] = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

static struct answer succeeds(struct fix *f, const char *method, const ProtobufCMessage *request)
{
    struct answer a = call(f, method, request);

    CHECK_OK(a.st);
    return a;
}

/* ---- refresh tokens and codes ---- */

static void add_ann(struct fix *f)
{
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;

    req.kind = TEXT("user");
    req.name = TEXT("ann");
    req.password = TEXT(password);
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Create", &req.base));
    people_tend(f);
}

/* Logs Ann in on the login page: for a device if user_code is not empty, otherwise for a code. */
static struct answer authorize(struct fix *f, const char *user_code)
{
    Kluis__V1__AuthorizeRequest req = KLUIS__V1__AUTHORIZE_REQUEST__INIT;

    req.name = TEXT("ann");
    req.password = TEXT(password);
    req.app = TEXT(app);
    req.redirect = TEXT("http://localhost");
    req.challenge = TEXT(challenge);
    req.user_code = TEXT(user_code);
    return succeeds(f, "/kluis.v1.Identity/Authorize", &req.base);
}

static Kluis__V1__TokenRequest code_request(const struct answer *authorized)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;

    req.app = TEXT(app);
    req.code = ((Kluis__V1__AuthorizeResponse *)authorized->response)->code;
    req.redirect = TEXT("http://localhost");
    req.verifier = TEXT(verifier);
    return req;
}

static void get_refresh_token(struct fix *f, char out[KL_TOKEN_MAX])
{
    struct answer authorized = authorize(f, "");
    const Kluis__V1__TokenRequest req = code_request(&authorized);
    struct answer a = succeeds(f, TOKEN, &req.base);

    (void)snprintf(out, KL_TOKEN_MAX, "%s",
                   ((Kluis__V1__TokenResponse *)a.response)->refresh_token);
    answer_free(&a);
    answer_free(&authorized);
}

static enum kl_status refresh(struct fix *f, const char *token)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;

    req.app = TEXT(app);
    req.refresh_token = TEXT(token);
    return call_status(f, TOKEN, &req.base);
}

/* Returns whether the answer says that refresh tokens have ended on every node. */
static bool rotate_key(struct fix *f, bool revoke)
{
    Kluis__V1__RotateKeyRequest req = KLUIS__V1__ROTATE_KEY_REQUEST__INIT;
    struct answer a;
    bool ended;

    req.revoke = revoke;
    a = succeeds(f, "/kluis.v1.Identity/RotateKey", &req.base);
    ended = ((Kluis__V1__RotateKeyResponse *)a.response)->refresh_tokens_ended;
    answer_free(&a);
    people_tend(f);
    return ended;
}

/* Refresh tokens and client secrets outlive a rotation. Each revocation ends the refresh tokens, the
 * first of which are authenticated with the digest key. */
TEST(revoke, ends_refresh_tokens)
{
    static char token[KL_TOKEN_MAX];
    struct fix *f = fix_new(1);
    struct person service = people_service(f, "job");

    add_ann(f);
    get_refresh_token(f, token);
    CHECK_OK(refresh(f, token));
    CHECK(rotate_key(f, true));
    CHECK_STATUS(refresh(f, token), KL_UNAUTHENTICATED);

    get_refresh_token(f, token);
    CHECK(!rotate_key(f, false));
    CHECK_OK(refresh(f, token));
    CHECK(rotate_key(f, true));
    CHECK_STATUS(refresh(f, token), KL_UNAUTHENTICATED);
    people_login(f, &service);
    fix_free(f);
}

TEST(revoke, a_new_password_ends_kept_tokens)
{
    const Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    Kluis__V1__PrincipalRemoveCredentialRequest removal =
        KLUIS__V1__PRINCIPAL_REMOVE_CREDENTIAL_REQUEST__INIT;
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct fix *f = people_new();
    struct person ann;
    struct answer a;

    add_ann(f);
    login.client_id = removal.id = update.id = TEXT("ann");
    login.password = update.password = TEXT(password);
    a = succeeds(f, "/kluis.v1.Identity/UserToken", &login.base);
    (void)snprintf(ann.token, sizeof ann.token, "Bearer %s",
                   ((Kluis__V1__TokenResponse *)a.response)->access_token);
    removal.credential_id = ((Kluis__V1__TokenResponse *)a.response)->credential->id;
    removal.keep_tokens = true;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/RemoveCredential", &removal.base));
    CHECK_OK(people_status(f, &ann, "/kluis.v1.Identity/Whoami", &me.base));
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    CHECK_STATUS(people_status(f, &ann, "/kluis.v1.Identity/Whoami", &me.base), KL_UNAUTHENTICATED);
    answer_free(&a);
    fix_free(f);
}

TEST(revoke, ends_authorization_and_device_codes)
{
    struct fix *f = people_new();
    Kluis__V1__DeviceCodeRequest begin = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__FindDeviceCodeRequest find = KLUIS__V1__FIND_DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__TokenRequest poll = KLUIS__V1__TOKEN_REQUEST__INIT;
    Kluis__V1__TokenRequest redeem;
    struct answer code, allowed, waiting, a;

    add_ann(f);
    code = authorize(f, "");
    redeem = code_request(&code);
    begin.app = poll.app = TEXT(app);
    allowed = succeeds(f, "/kluis.v1.Identity/DeviceCode", &begin.base);
    waiting = succeeds(f, "/kluis.v1.Identity/DeviceCode", &begin.base);
    poll.device_code = ((Kluis__V1__DeviceCodeResponse *)allowed.response)->device_code;
    find.user_code = ((Kluis__V1__DeviceCodeResponse *)waiting.response)->user_code;
    a = authorize(f, ((Kluis__V1__DeviceCodeResponse *)allowed.response)->user_code);
    answer_free(&a);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/FindDeviceCode", &find.base));

    (void)rotate_key(f, true);
    check_call(f, TOKEN, &redeem.base, KL_UNAUTHENTICATED, "code", "revoked");
    CHECK_STATUS(call_status(f, "/kluis.v1.Identity/FindDeviceCode", &find.base), KL_NOT_FOUND);
    a = succeeds(f, TOKEN, &poll.base);
    CHECK_STR(((Kluis__V1__TokenResponse *)a.response)->device, "expired");
    CHECK_STR(((Kluis__V1__TokenResponse *)a.response)->access_token, "");
    answer_free(&a);
    answer_free(&waiting);
    answer_free(&allowed);
    answer_free(&code);
    fix_free(f);
}

/* ---- client secrets ---- */

/* A request for another secret, which can be sent several times. */
struct addition {
    Kluis__V1__PrincipalAddCredentialRequest req;
    uint8_t id[KL_ID_LEN];
    struct ask ask;
};

static void addition_init(struct fix *f, struct person *p, struct addition *add)
{
    kluis__v1__principal_add_credential_request__init(&add->req);
    add->req.id = p->id;
    draw_id(f, add->id);
    add->ask =
        (struct ask){.method = ADD_CREDENTIAL, .request = &add->req.base, .request_id = add->id};
}

static void take_secret(struct answer a, char out[80])
{
    CHECK_OK(a.st);
    (void)snprintf(out, 80, "%s",
                   ((Kluis__V1__PrincipalAddCredentialResponse *)a.response)->secret);
    answer_free(&a);
}

static void check_not_shown_again(struct fix *f, const struct ask *ask)
{
    struct answer a = fix_ask(f, ask);

    CHECK_STATUS(a.st, KL_ALREADY_EXISTS);
    answer_free(&a);
}

struct search {
    struct kl_keyring *ring;
    const struct person *person;
    const uint8_t *request_id;
    bool found;
};

static bool try_key(void *arg, const Kluis__Store__ItemRecord *record)
{
    static const char label[] = "kluis client secret";
    struct search *s = arg;
    Kluis__Item__ClusterKey *key =
        kluis__item__cluster_key__unpack(&kl_pb_allocator, record->value.len, record->value.data);
    struct kl_buf plain = KL_BUF(8192);
    uint8_t in[sizeof label + KL_ID_LEN + KL_UUID_LEN];
    uint8_t derived[32];
    char secret[KL_CLIENT_SECRET_LEN + 1];

    CHECK_OK(kl_cluster_key_open(s->ring, key, &plain));
    memcpy(in, label, sizeof label);
    memcpy(in + sizeof label, s->request_id, KL_ID_LEN);
    memcpy(in + sizeof label + KL_ID_LEN, s->person->id, KL_UUID_LEN);
    CHECK(HMAC(EVP_sha256(), plain.ptr, (int)plain.len, in, sizeof in, derived, NULL) != NULL);
    kl_client_secret(derived, secret);
    s->found = s->found || strcmp(secret, s->person->secret) == 0;
    kl_buf_wipe(&plain);
    kl_pb_wipe_free(&key->base, &kl_pb_allocator);
    return true;
}

/* Returns whether the secret can be derived from any key in the metadata group and the request id
 * from the audit log. */
static bool is_derivable(struct fix *f, const struct person *p, const uint8_t *request_id)
{
    struct kl_group *group = fake_store_group(f->stores[0], 1);
    struct search s = {.person = p, .request_id = request_id};
    struct kl_read read;

    CHECK_OK(kl_keyring_open(f->seal, &kl_real_entropy, f->keyring, &s.ring));
    CHECK_OK(kl_group_read_local(group, &read));
    CHECK_OK(kl_core_items(&read.view, kl_metadata_id(), KL_ITEM_KEY, "", try_key, &s));
    kl_group_read_local_end(group, &read);
    kl_keyring_free(s.ring);
    return s.found;
}

/* A retry gets the same client secret. A few minutes later, the secret cannot be derived from any
 * data that the cluster stores. */
TEST(revoke, client_secret_is_not_derivable)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    struct addition add;
    char again[80];

    addition_init(f, &p, &add);
    take_secret(fix_ask(f, &add.ask), p.secret);
    people_tend(f);
    take_secret(fix_ask(f, &add.ask), again);
    CHECK_STR(again, p.secret);
    /* Confirm that is_derivable() finds the secret while its seed exists. */
    CHECK(is_derivable(f, &p, add.id));

    atomic_store(&f->wall_ahead_ms, 6 * 60000);
    people_tend(f);
    CHECK(!is_derivable(f, &p, add.id));
    check_not_shown_again(f, &add.ask);
    people_login(f, &p);
    fix_free(f);
}

/* The client secrets of a new service principal and of the first administrator cannot be derived
 * later either. */
TEST(revoke, first_client_secrets_are_not_derivable)
{
    struct fix *f = people_new();
    Kluis__V1__PrincipalCreateRequest create = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__FirstAdministratorRequest first = KLUIS__V1__FIRST_ADMINISTRATOR_REQUEST__INIT;
    const Kluis__V1__PrincipalCreateResponse *created;
    const Kluis__V1__FirstAdministratorResponse *owner;
    uint8_t ids[2][KL_ID_LEN];
    struct person people[2];
    struct answer a, b;

    create.name = TEXT("job");
    create.with_secret = true;
    draw_id(f, ids[0]);
    draw_id(f, ids[1]);
    a = fix_ask(f, &(struct ask){.method = "/kluis.v1.Principals/Create",
                                 .request = &create.base,
                                 .request_id = ids[0]});
    b = fix_ask(f, &(struct ask){.method = "/kluis.v1.Identity/FirstAdministrator",
                                 .request = &first.base,
                                 .request_id = ids[1]});
    CHECK_OK(a.st);
    CHECK_OK(b.st);
    created = (const void *)a.response;
    owner = (const void *)b.response;
    (void)snprintf(people[0].id, sizeof people[0].id, "%s", created->principal->id);
    (void)snprintf(people[0].secret, sizeof people[0].secret, "%s", created->secret);
    (void)snprintf(people[1].id, sizeof people[1].id, "%s", owner->principal->id);
    (void)snprintf(people[1].secret, sizeof people[1].secret, "%s", owner->secret);
    CHECK(is_derivable(f, &people[0], ids[0]) && is_derivable(f, &people[1], ids[1]));

    atomic_store(&f->wall_ahead_ms, 6 * 60000);
    people_tend(f);
    CHECK(!is_derivable(f, &people[0], ids[0]) && !is_derivable(f, &people[1], ids[1]));
    answer_free(&a);
    answer_free(&b);
    fix_free(f);
}

/* Request ids are in the audit log, so knowing one must not reveal the secret. */
TEST(revoke, client_secret_is_not_shown_to_another_caller)
{
    struct fix *f = people_new();
    const struct person owner = people_first(f);
    struct person p = people_service(f, "job");
    struct addition add;

    addition_init(f, &p, &add);
    take_secret(fix_ask(f, &add.ask), p.secret);
    add.ask.token = owner.token;
    check_not_shown_again(f, &add.ask);
    people_login(f, &p);
    fix_free(f);
}

/* Two attempts of one request are both planned before either is applied, and must return the same
 * secret. */
TEST(revoke, overlapping_tries_get_one_client_secret)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    struct pending *tries[2];
    struct addition add;
    char second[80];

    addition_init(f, &p, &add);
    fake_store_hold(f->stores[0], true);
    tries[0] = fix_start(f, &add.ask);
    tries[1] = fix_start(f, &add.ask);
    for (int i = 0; i < 30000 && fake_store_waiting(f->stores[0]) < 2; i++) {
        (void)nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    }
    CHECK_EQ(fake_store_waiting(f->stores[0]), 2);
    fake_store_hold(f->stores[0], false);
    take_secret(fix_wait(tries[0]), p.secret);
    take_secret(fix_wait(tries[1]), second);
    CHECK_STR(second, p.secret);
    people_login(f, &p);
    fix_free(f);
}

/* ---- certificate assertions ---- */

static void add_certificate(struct fix *f, struct person *p)
{
    Kluis__V1__PrincipalAddCredentialRequest req =
        KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;
    X509 *x = X509_new();
    int n;

    CHECK(x != NULL && X509_set_pubkey(x, fixture_key(KL_JWT_RS256)) == 1);
    CHECK(X509_gmtime_adj(X509_getm_notBefore(x), 0) != NULL);
    CHECK(X509_gmtime_adj(X509_getm_notAfter(x), 86400) != NULL);
    CHECK(X509_sign(x, fixture_key(KL_JWT_RS256), EVP_sha256()) > 0);
    n = i2d_X509(x, &req.certificate.data);
    CHECK(n > 0);
    req.certificate.len = (size_t)n;
    req.id = p->id;
    CHECK_OK(call_status(f, ADD_CREDENTIAL, &req.base));
    OPENSSL_free(req.certificate.data);
    X509_free(x);
}

static struct kl_buf assertion_of(struct fix *f, const struct person *p, unsigned life_s)
{
    const uint64_t expires_s = f->clock.wall_ms(f->clock.ctx) / 1000 + life_s;
    char claims[256];
    struct kl_buf token;

    (void)snprintf(claims, sizeof claims,
                   "{\"iss\":\"%s\",\"sub\":\"%s\",\"aud\":\"kluis\",\"jti\":\"%u\",\"exp\":%llu}",
                   p->app_id, p->app_id, life_s, (unsigned long long)expires_s);
    token = fixture_token("{\"alg\":\"RS256\"}", claims);
    CHECK_OK(kl_buf_put(&token, "", 1));
    return token;
}

/* MSAL signs an assertion for ten minutes and reuses it for nine, so short assertions may be
 * reused. An assertion that lasts an hour is accepted only once, even near its expiry. */
TEST(revoke, short_assertion_can_be_reused)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    struct kl_buf brief = assertion_of(f, &p, 600);
    struct kl_buf lasting = assertion_of(f, &p, 3600);
    Kluis__V1__TokenRequest reuse = KLUIS__V1__TOKEN_REQUEST__INIT;
    Kluis__V1__TokenRequest once = KLUIS__V1__TOKEN_REQUEST__INIT;

    add_certificate(f, &p);
    reuse.client_id = once.client_id = p.app_id;
    reuse.assertion = (char *)brief.ptr;
    once.assertion = (char *)lasting.ptr;
    CHECK_OK(call_status(f, TOKEN, &reuse.base));
    CHECK_OK(call_status(f, TOKEN, &once.base));
    atomic_store(&f->wall_ahead_ms, 9 * 60000);
    CHECK_OK(call_status(f, TOKEN, &reuse.base));
    check_call(f, TOKEN, &once.base, KL_UNAUTHENTICATED, "client_id", "used before");
    atomic_store(&f->wall_ahead_ms, 55 * 60000);
    check_call(f, TOKEN, &reuse.base, KL_UNAUTHENTICATED, "client_id", "expired");
    check_call(f, TOKEN, &once.base, KL_UNAUTHENTICATED, "client_id", "used before");
    kl_buf_wipe(&brief);
    kl_buf_wipe(&lasting);
    fix_free(f);
}

/* ---- the tokens of one credential ---- */

TEST(revoke, a_removal_ends_tokens_or_is_refused)
{
    static const char remove[] = "/kluis.v1.Principals/RemoveCredential";
    const Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    Kluis__V1__PrincipalRemoveCredentialRequest req =
        KLUIS__V1__PRINCIPAL_REMOVE_CREDENTIAL_REQUEST__INIT;
    struct fix *f = fix_new(1);
    struct person rotated = people_service(f, "job");
    struct person stolen = people_with_new_secret(f, rotated);

    req.id = rotated.id;
    req.credential_id = rotated.credential_id;
    req.keep_tokens = true;
    CHECK_OK(call_status(f, remove, &req.base));
    req.credential_id = stolen.credential_id;
    req.keep_tokens = false;
    CHECK_OK(call_status(f, remove, &req.base));
    CHECK_STATUS(people_status(f, &stolen, "/kluis.v1.Identity/Whoami", &me.base),
                 KL_UNAUTHENTICATED);
    CHECK_OK(people_status(f, &rotated, "/kluis.v1.Identity/Whoami", &me.base));
    fix_free(f);
}

TEST(revoke, a_full_list_revives_no_token)
{
    const Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    struct fix *f = fix_new(1);
    const struct person first = people_service(f, "job");
    struct person kept = people_with_new_secret(f, first);

    CHECK_OK(people_revoke(f, &first));
    for (int i = 0; i < 42; i++) {
        const struct person next = people_with_new_secret(f, first);

        people_login(f, &kept);
        CHECK_OK(people_revoke(f, &next));
        CHECK_STATUS(people_status(f, &first, "/kluis.v1.Identity/Whoami", &me.base),
                     KL_UNAUTHENTICATED);
        CHECK_OK(people_status(f, &kept, "/kluis.v1.Identity/Whoami", &me.base));
    }
    CHECK_STATUS(people_revoke(f, &first), KL_NOT_FOUND);
    fix_free(f);
}
