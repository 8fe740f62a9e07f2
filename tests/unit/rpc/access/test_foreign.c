/*
 * Tests, through the dispatcher, logins with tokens from trusted issuers, and the rejection of the
 * cluster's own tokens that were signed for another purpose.
 */
#include "common/base64.h"
#include "common/pkce.h"
#include "server/auth/login_throttle.h"
#include "server/handlers/access/trust.h"
#include "server/identity/cluster_key.h"
#include "server/identity/sso.h"
#include "tests/unit/auth/jwt_fixture.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/core_names.h>
#include <openssl/x509.h>

/* Writes the fixture's RSA public key as a JWKS document. */
static void write_jwks(char out[1024])
{
    BIGNUM *n = NULL;
    uint8_t bytes[256];
    char text[400];

    CHECK_EQ(EVP_PKEY_get_bn_param(fixture_key(KL_JWT_RS256), OSSL_PKEY_PARAM_RSA_N, &n), 1);
    CHECK_EQ(BN_bn2binpad(n, bytes, sizeof bytes), (int)sizeof bytes);
    BN_free(n);
    kl_base64url_encode(kl_bytes_of(bytes, sizeof bytes), text);
    (void)snprintf(out, 1024, "{\"keys\":[{\"kty\":\"RSA\",\"e\":\"AQAB\",\"n\":\"%s\"}]}", text);
}

/* Trusts the fixture's issuer, and maps its subject "ann" to the principal. */
static void trust(struct fix *f, const struct person *p)
{
    Kluis__V1__TrustSetRequest set = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__Federated federated = KLUIS__V1__FEDERATED__INIT;
    Kluis__V1__Federated *list[1] = {&federated};
    char jwks[1024];

    write_jwks(jwks);
    issuer.name = federated.issuer = TEXT("ci");
    issuer.issuer = TEXT(ISSUER);
    issuer.audience = TEXT(AUDIENCE);
    issuer.jwks = jwks;
    set.issuer = &issuer;
    CHECK_OK(call_status(f, "/kluis.v1.Trust/Set", &set.base));
    federated.value = TEXT("ann");
    update.id = TEXT(p->id);
    update.set_federated = true;
    update.federated = list;
    update.n_federated = 1;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
}

static bool trail_has(const struct fix *f, const char *part)
{
    FILE *file = fopen(f->audit_path, "r");
    char line[4096];
    bool has = false;

    CHECK(file != NULL);
    while (!has && fgets(line, sizeof line, file) != NULL) {
        has = strstr(line, part) != NULL;
    }
    (void)fclose(file);
    return has;
}

/* A client id that is sent with an external token neither resets that id's failed logins nor
 * appears in the audit log. */
TEST(foreign, names_nobody)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    struct kl_buf token =
        fixture_token("{\"alg\":\"RS256\"}", "{\"iss\":\"" ISSUER "\",\"aud\":\"" AUDIENCE
                                             "\",\"exp\":9999999999,\"sub\":\"ann\"}");
    Kluis__V1__TokenRequest guess = KLUIS__V1__TOKEN_REQUEST__INIT;
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;
    char said[120];

    CHECK_OK(kl_buf_put(&token, "", 1));
    trust(f, &p);
    CHECK_OK(kl_login_throttle_new(&f->nodes[0].view.login_throttle));
    guess.client_id = TEXT("somebody");
    guess.secret = TEXT("wrong");
    login.foreign = (char *)token.ptr;
    for (int i = 0; i < 6; i++) {
        CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &guess.base), KL_UNAUTHENTICATED);
    }
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &guess.base), KL_EXHAUSTED);
    atomic_fetch_add(&f->mono_ahead_us, 1000000);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &login.base));
    (void)snprintf(said, sizeof said, "\"method\":\"/kluis.v1.Identity/Token\",\"subject\":\"%s\"",
                   p.app_id);
    CHECK(trail_has(f, said));
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &guess.base), KL_UNAUTHENTICATED);
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &guess.base), KL_EXHAUSTED);
    atomic_fetch_add(&f->mono_ahead_us, 60000000);
    login.client_id = guess.client_id;
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &login.base), KL_UNAUTHENTICATED);
    kl_login_throttle_free(f->nodes[0].view.login_throttle);
    f->nodes[0].view.login_throttle = NULL;
    kl_buf_wipe(&token);
    fix_free(f);
}

TEST(foreign, disabled_principal)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    struct kl_buf token =
        fixture_token("{\"alg\":\"RS256\"}", "{\"iss\":\"" ISSUER "\",\"aud\":\"" AUDIENCE
                                             "\",\"exp\":9999999999,\"sub\":\"ann\"}");
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;

    CHECK_OK(kl_buf_put(&token, "", 1));
    trust(f, &p);
    login.foreign = (char *)token.ptr;
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &login.base));
    update.id = p.id;
    update.set_disabled = update.disabled = true;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    check_call(f, "/kluis.v1.Identity/Token", &login.base, KL_UNAUTHENTICATED, "client_id",
               "disabled");
    kl_buf_wipe(&token);
    fix_free(f);
}

/* Pods share an address. One that keeps sending wrong tokens does not lock out the others. */
TEST(foreign, wrong_neighbour)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;

    trust(f, &p);
    CHECK_OK(kl_login_throttle_new(&f->nodes[0].view.login_throttle));
    /* Send more attempts than an address may make before it is throttled. */
    for (int left = 60; left >= 0; left--) {
        char claims[200];
        struct kl_buf token;

        (void)snprintf(claims, sizeof claims,
                       "{\"iss\":\"" ISSUER "\",\"aud\":\"" AUDIENCE
                       "\",\"exp\":9999999999,\"sub\":\"%s\",\"jti\":\"%d\"}",
                       left == 0 ? "ann" : "forgotten", left);
        token = fixture_token("{\"alg\":\"RS256\"}", claims);
        CHECK_OK(kl_buf_put(&token, "", 1));
        login.foreign = (char *)token.ptr;
        CHECK_STATUS(call_status(f, "/kluis.v1.Identity/Token", &login.base),
                     left == 0 ? KL_OK : KL_UNAUTHENTICATED);
        kl_buf_wipe(&token);
    }
    people_login(f, &p);
    kl_login_throttle_free(f->nodes[0].view.login_throttle);
    f->nodes[0].view.login_throttle = NULL;
    fix_free(f);
}

/* The number of trusted issuers is limited, because every external token is compared with all of
 * them. */
TEST(foreign, few_issuers)
{
    struct fix *f = people_new();
    Kluis__V1__TrustSetRequest set = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;
    char jwks[1024];
    char name[16];
    char url[40];

    write_jwks(jwks);
    issuer.name = name;
    issuer.issuer = url;
    issuer.audience = TEXT(AUDIENCE);
    issuer.jwks = jwks;
    set.issuer = &issuer;
    for (unsigned i = 0; i <= 100; i++) {
        (void)snprintf(name, sizeof name, "ci-%u", i);
        (void)snprintf(url, sizeof url, "https://%u.example", i);
        check_call(f, "/kluis.v1.Trust/Set", &set.base, i < 100 ? KL_OK : KL_INVALID_ARGUMENT,
                   i < 100 ? NULL : "issuer", "100");
    }
    issuer.name = TEXT("ci-7"); /* An existing issuer can still be updated at the limit. */
    issuer.issuer = TEXT("https://seven.example");
    CHECK_OK(call_status(f, "/kluis.v1.Trust/Set", &set.base));
    fix_free(f);
}

/* Signs the claims with the cluster's current signing key for access tokens. */
static void sign_ours(struct fix *f, const struct kl_jwt_claim *claims, size_t n,
                      struct kl_buf *out)
{
    struct kl_group *directory = fake_store_group(f->stores[0], 1);
    struct kl_buf der = KL_BUF(8192);
    Kluis__Item__ClusterKey *key = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_keyring *ring = NULL;
    const unsigned char *at;
    struct kl_read read;
    EVP_PKEY *evp;

    CHECK_OK(kl_group_read_local(directory, &read));
    CHECK_OK(kl_signing_key(&read.view, UINT64_MAX, &key, name));
    kl_group_read_local_end(directory, &read);
    CHECK_OK(kl_keyring_open(f->seal, &kl_real_entropy, f->keyring, &ring));
    CHECK_OK(kl_cluster_key_open(ring, key, &der));
    at = der.ptr;
    evp = d2i_AutoPrivateKey(NULL, &at, (long)der.len);
    CHECK(evp != NULL);
    CHECK_OK(kl_jwt_sign(evp, KL_JWT_RS256, name + strlen("sign/"), claims, n, out));
    EVP_PKEY_free(evp);
    kl_keyring_free(ring);
    kl_buf_wipe(&der);
    kl_pb_wipe_free((ProtobufCMessage *)key, &kl_pb_allocator);
}

/* A token that the cluster signed for another purpose, such as a refresh token, is not accepted as
 * an access token, whatever its audience. Neither is one for another tenant. */
TEST(foreign, other_purpose)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "app");
    Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    struct kl_cluster_ids ids;
    struct kl_buf token = KL_BUF(KL_TOKEN_MAX);

    CHECK_OK(kl_authority_ids(f->nodes[0].authority, &ids));
    for (int i = 0; i < 3; i++) {
        const char *tenant = i == 2 ? p.id : ids.tenant;
        const struct kl_jwt_claim claims[] = {
            {"iss", ids.issuer, 0}, {"aud", KL_AUDIENCE, 0},      {"tid", tenant, 0},
            {"oid", p.id, 0},       {"exp", NULL, 9999999999000}, {"use", KL_USE_ACCESS, 0},
        };

        kl_buf_clear(&token);
        sign_ours(f, claims, i == 0 ? 5 : 6, &token);
        (void)snprintf(p.token, sizeof p.token, "Bearer %.*s", (int)token.len, (char *)token.ptr);
        CHECK_EQ(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base),
                 i == 1 ? KL_OK : KL_UNAUTHENTICATED);
    }
    kl_buf_wipe(&token);
    fix_free(f);
}

/* ---- issuers whose keys are fetched; tests/cluster/access/test_issuers.py has real servers ---- */

static void look_up(void *ctx, struct kl_issuer_lookup *lookup, kl_group_done_fn done, void *arg)
{
    char jwks[1024];

    atomic_fetch_add((atomic_int *)ctx, 1);
    write_jwks(jwks);
    lookup->issuer->jwks = kl_strdup(jwks);
    lookup->issuer->jwks_uri = kl_strdup("https://issuer.test/keys");
    done(arg, KL_OK);
}

static Kluis__V1__TrustedIssuer fetched_issuer(void)
{
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;

    issuer.name = TEXT("corp");
    issuer.issuer = TEXT("https://issuer.test");
    issuer.audience = TEXT(AUDIENCE);
    return issuer;
}

static bool count_secret(void *arg, const Kluis__Store__ItemRecord *record)
{
    *(int *)arg += strncmp(record->name, "issuer/", 7) == 0;
    return true;
}

static int stored_secrets(struct fix *f)
{
    struct kl_group *group = fake_store_group(f->stores[0], 1);
    struct kl_read read;
    int n = 0;

    CHECK_OK(kl_group_read_local(group, &read));
    CHECK_OK(kl_core_items(&read.view, kl_metadata_id(), KL_ITEM_KEY, "", count_secret, &n));
    kl_group_read_local_end(group, &read);
    return n;
}

/* A retry does not contact the issuer again, and no client secret outlives its setting. */
TEST(foreign, client_secret_follows_its_issuer)
{
    static const uint8_t id[KL_ID_LEN] = {7, 7, 7};
    struct fix *f = people_new();
    atomic_int lookups = 0;
    const struct kl_issuer_view issuers = {.ctx = &lookups, .look_up = look_up};
    Kluis__V1__TrustSetRequest set = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustDeleteRequest remove = KLUIS__V1__TRUST_DELETE_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = fetched_issuer();

    f->nodes[0].view.issuers = &issuers;
    issuer.client_id = TEXT("kluis");
    issuer.client_secret = TEXT("first-secret");
    set.issuer = &issuer;
    for (int attempt = 0; attempt < 2; attempt++) {
        struct answer a = fix_ask(
            f,
            &(struct ask){.method = "/kluis.v1.Trust/Set", .request = &set.base, .request_id = id});

        CHECK_OK(a.st);
        CHECK(((Kluis__V1__TrustSetResponse *)a.response)->issuer->has_client_secret);
        CHECK_STR(((Kluis__V1__TrustSetResponse *)a.response)->issuer->client_secret, "");
        CHECK_EQ(atomic_load(&lookups), 1);
        answer_free(&a);
    }
    CHECK(!trail_has(f, "first-secret"));
    for (int i = 0; i < 3; i++) {
        issuer.client_secret = TEXT(i == 1 ? "" : "next-secret");
        CHECK_OK(call_status(f, "/kluis.v1.Trust/Set", &set.base));
        CHECK_EQ(stored_secrets(f), i == 1 ? 0 : 1);
    }
    remove.name = issuer.name;
    CHECK_OK(call_status(f, "/kluis.v1.Trust/Delete", &remove.base));
    CHECK_EQ(stored_secrets(f), 0);
    fix_free(f);
}

/* ---- single sign-on with a fake clock; tests/integration/gateway/sign_on.py has the pages ---- */

#define SIGN_ON_APP "04b07795-8ddb-461a-bbee-02f9e1bf7b46"
static const char browser[] = "0123456789012345678901234567890123456789012";

/* Plays a provider whose authorization code is the ID token itself. */
static void redeem(void *ctx, struct kl_redemption *r, kl_group_done_fn done, void *arg)
{
    const char *code;

    (void)ctx;
    CHECK_OK(kl_buf_put_u8(&r->form, 0));
    code = strstr((const char *)r->form.ptr, "&code=") + strlen("&code=");
    CHECK_OK(kl_buf_printf(&r->id_token, "%.*s%c", (int)strcspn(code, "&"), code, 0));
    done(arg, KL_OK);
}

/* Starts a sign-on, writes its state, and returns an ID token for it that ends with a NUL. */
static struct kl_buf begin_sign_on(struct fix *f, char state[KL_TOKEN_MAX])
{
    Kluis__V1__SignOnBeginRequest begin = KLUIS__V1__SIGN_ON_BEGIN_REQUEST__INIT;
    char challenge[KL_CHALLENGE_LEN + 1];
    char claims[256];
    struct kl_buf token;
    struct answer a;
    const char *at;

    CHECK_OK(kl_pkce_challenge("verifier", challenge));
    begin.provider = TEXT("corp");
    begin.browser = TEXT(browser);
    begin.callback = TEXT("https://login.kluis.test/sso/corp");
    begin.app = TEXT(SIGN_ON_APP);
    begin.redirect = TEXT("http://localhost/");
    begin.challenge = challenge;
    a = call(f, "/kluis.v1.Identity/SignOnBegin", &begin.base);
    CHECK_OK(a.st);
    at = strstr(((Kluis__V1__SignOnBeginResponse *)a.response)->url, "&state=") + strlen("&state=");
    (void)snprintf(state, KL_TOKEN_MAX, "%.*s", (int)strcspn(at, "&"), at);
    (void)snprintf(claims, sizeof claims,
                   "{\"iss\":\"https://issuer.test\",\"aud\":\"kluis\",\"iat\":1,"
                   "\"exp\":9999999999,\"sub\":\"ann\",\"oid\":\"7\",\"nonce\":\"%.40s\"}",
                   strstr(at, "&nonce=") + strlen("&nonce="));
    answer_free(&a);
    token = fixture_token("{\"alg\":\"RS256\"}", claims);
    CHECK_OK(kl_buf_put_u8(&token, 0));
    return token;
}

/* Checks that no token from the sign-on with this authorization code is valid after 8 hours. */
static void check_session_ends(struct fix *f, char *code)
{
    Kluis__V1__TokenRequest first = KLUIS__V1__TOKEN_REQUEST__INIT;
    Kluis__V1__TokenRequest refresh = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct answer a, b;

    first.app = refresh.app = TEXT(SIGN_ON_APP);
    first.code = code;
    first.redirect = TEXT("http://localhost/");
    first.verifier = TEXT("verifier");
    a = call(f, "/kluis.v1.Identity/Token", &first.base);
    CHECK_OK(a.st);
    refresh.refresh_token = ((Kluis__V1__TokenResponse *)a.response)->refresh_token;
    atomic_store(&f->wall_ahead_ms, KL_SIGN_ON_LIFE_MS - KL_TOKEN_LIFE_MS / 2);
    b = call(f, "/kluis.v1.Identity/Token", &refresh.base);
    CHECK_OK(b.st);
    CHECK_EQ(((Kluis__V1__TokenResponse *)b.response)->expires_ms,
             ((Kluis__V1__TokenResponse *)a.response)->expires_ms - KL_TOKEN_LIFE_MS +
                 KL_SIGN_ON_LIFE_MS);
    refresh.refresh_token = ((Kluis__V1__TokenResponse *)b.response)->refresh_token;
    atomic_store(&f->wall_ahead_ms, KL_SIGN_ON_LIFE_MS);
    check_call(f, "/kluis.v1.Identity/Token", &refresh.base, KL_UNAUTHENTICATED, "refresh_token",
               "expired");
    answer_free(&a);
    answer_free(&b);
}

/* Trusts the provider "corp" for single sign-on. */
static void add_provider(struct fix *f)
{
    static atomic_int lookups;
    static const struct kl_issuer_view issuers = {.ctx = &lookups, .look_up = look_up};
    Kluis__V1__TrustSetRequest set = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = fetched_issuer();

    f->nodes[0].view.issuers = &issuers;
    f->nodes[0].view.redeem = redeem;
    f->nodes[0].view.hosts = (struct kl_host_names){.domain = "kluis.test"};
    issuer.client_id = TEXT("kluis");
    set.issuer = &issuer;
    CHECK_OK(call_status(f, "/kluis.v1.Trust/Set", &set.base));
}

TEST(sign_on, needs_its_receipt_and_expires)
{
    struct fix *f = people_new();
    Kluis__V1__SignOnRedeemRequest back = KLUIS__V1__SIGN_ON_REDEEM_REQUEST__INIT;
    Kluis__V1__SignOnEndRequest end = KLUIS__V1__SIGN_ON_END_REQUEST__INIT;
    char ticket[KL_TOKEN_MAX];
    struct answer redeemed, ended;
    struct kl_buf token;

    add_provider(f);
    people_tend(f);
    token = begin_sign_on(f, ticket);
    back.provider = TEXT("corp");
    back.browser = end.browser = TEXT(browser);
    back.state = end.state = ticket;
    back.code = end.id_token = (char *)token.ptr;
    check_call(f, "/kluis.v1.Identity/SignOnEnd", &end.base, KL_UNAUTHENTICATED, "provider",
               "not obtained with SignOnRedeem");
    atomic_store(&f->wall_ahead_ms, KL_SIGN_ON_WAIT_MS);
    check_call(f, "/kluis.v1.Identity/SignOnRedeem", &back.base, KL_UNAUTHENTICATED, "state",
               "15 minutes");
    atomic_store(&f->wall_ahead_ms, 0);
    redeemed = call(f, "/kluis.v1.Identity/SignOnRedeem", &back.base);
    CHECK_OK(redeemed.st);
    end.receipt = ((Kluis__V1__SignOnRedeemResponse *)redeemed.response)->receipt;
    ended = call(f, "/kluis.v1.Identity/SignOnEnd", &end.base);
    CHECK_OK(ended.st);
    check_call(f, "/kluis.v1.Identity/SignOnEnd", &end.base, KL_UNAUTHENTICATED, "state",
               "already completed");
    check_session_ends(f, ((Kluis__V1__SignOnEndResponse *)ended.response)->code);
    answer_free(&ended);
    answer_free(&redeemed);
    kl_buf_wipe(&token);
    fix_free(f);
}

/* Completes a sign-on, which must end with this status and a message that has `text`. */
static void check_sign_on(struct fix *f, enum kl_status want, const char *text)
{
    Kluis__V1__SignOnRedeemRequest back = KLUIS__V1__SIGN_ON_REDEEM_REQUEST__INIT;
    Kluis__V1__SignOnEndRequest end = KLUIS__V1__SIGN_ON_END_REQUEST__INIT;
    char ticket[KL_TOKEN_MAX];
    struct kl_buf token = begin_sign_on(f, ticket);
    struct answer redeemed;

    back.provider = TEXT("corp");
    back.browser = end.browser = TEXT(browser);
    back.state = end.state = ticket;
    back.code = end.id_token = (char *)token.ptr;
    redeemed = call(f, "/kluis.v1.Identity/SignOnRedeem", &back.base);
    CHECK_OK(redeemed.st);
    end.receipt = ((Kluis__V1__SignOnRedeemResponse *)redeemed.response)->receipt;
    check_call(f, "/kluis.v1.Identity/SignOnEnd", &end.base, want,
               want == KL_OK ? NULL : "provider", text);
    answer_free(&redeemed);
    kl_buf_wipe(&token);
}

/* A new user would be a duplicate of the linked one. */
TEST(sign_on, finds_a_linked_user)
{
    struct fix *f = fix_new(1);
    Kluis__V1__PrincipalCreateRequest create = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__Federated link = KLUIS__V1__FEDERATED__INIT;
    Kluis__V1__Federated *links[] = {&link};

    add_provider(f);
    link.issuer = TEXT("corp");
    link.claim = TEXT("oid");
    link.value = TEXT("7");
    create.kind = TEXT("user");
    create.name = TEXT("ann");
    create.federated = links;
    create.n_federated = 1;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Create", &create.base));
    check_sign_on(f, KL_OK, NULL);
    CHECK(!trail_has(f, "ann@corp"));
    fix_free(f);
}

/* ---- failed allocations ---- */

/* Runs a handler of the metadata group once for each of its allocations, which fails. The handler
 * must return `expected` or report a fault. Its plans are not carried out. */
static void fail_each_allocation(struct fix *f, const char *method, const ProtobufCMessage *request,
                                 enum kl_status expected)
{
    static const struct kl_principal caller = {.name = "test"};
    struct kl_group *metadata = fake_store_group(f->stores[0], 1);
    struct kl_keyring *ring = NULL;
    struct kl_arena arena;
    struct kl_read read;
    bool failed = true;

    kl_arena_init(&arena);
    CHECK_OK(kl_keyring_open(f->seal, &kl_real_entropy, f->keyring, &ring));
    CHECK_OK(kl_group_read_local(metadata, &read));
    for (unsigned long n = 1; failed; n++) {
        struct kl_call c = {.route = kl_route_find(method),
                            .request = request,
                            .arena = &arena,
                            .principal = &caller,
                            .remote = "test",
                            .time_ms = f->clock.wall_ms(f->clock.ctx),
                            .calendar_ms = f->clock.wall_ms(f->clock.ctx),
                            .login_ms = f->clock.wall_ms(f->clock.ctx),
                            .group = metadata,
                            .read = &read,
                            .keyring = ring,
                            .entropy = &kl_real_entropy,
                            .clock = &f->clock,
                            .node = &f->nodes[0].view};
        struct kl_plan plan = {.step = KL_STEP_REPLY};
        enum kl_status st;

        kl_alloc_fail_at(n);
        st = c.route->plan(&c, &plan);
        failed = kl_alloc_failed();
        kl_alloc_fail_at(0);
        if (!failed || !(arena.no_memory || st == KL_NO_MEMORY || st == KL_CORRUPT)) {
            CHECK_EQ(st, expected);
        }
        kl_buf_wipe(&plan.command);
        kl_arena_done(&arena);
    }
    kl_group_read_local_end(metadata, &read);
    kl_keyring_free(ring);
}

TEST(no_memory, duplicate_issuer_is_refused)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    Kluis__V1__TrustSetRequest set = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;
    char jwks[1024];

    trust(f, &p);
    write_jwks(jwks);
    issuer.name = TEXT("second");
    issuer.issuer = TEXT(ISSUER);
    issuer.audience = TEXT(AUDIENCE);
    issuer.jwks = jwks;
    set.issuer = &issuer;
    fail_each_allocation(f, "/kluis.v1.Trust/Set", &set.base, KL_ALREADY_EXISTS);
    fix_free(f);
}

/* A role that is assigned at "/" cannot be duplicated, deleted or limited to a subscription. */
TEST(no_memory, role_conflicts_are_refused)
{
    struct fix *f = people_new();
    struct person p = people_service(f, "job");
    Kluis__V1__RoleSetDefinitionRequest set = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDeleteDefinitionRequest del = KLUIS__V1__ROLE_DELETE_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *actions[] = {TEXT("Microsoft.KeyVault/vaults/read")};
    char *scopes[] = {TEXT("/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee")};
    char id[40];

    role.name = TEXT("viewer");
    role.actions = actions;
    role.n_actions = 1;
    set.role = &role;
    set.new_id = del.id = TEXT("01234567-89ab-cdef-0123-456789abcdef");
    CHECK_OK(call_status(f, "/kluis.v1.Roles/SetDefinition", &set.base));
    people_assign(f, &p, "viewer", "/", id);
    set.new_id = TEXT("");
    fail_each_allocation(f, "/kluis.v1.Roles/SetDefinition", &set.base, KL_ALREADY_EXISTS);
    fail_each_allocation(f, "/kluis.v1.Roles/DeleteDefinition", &del.base, KL_NOT_ALLOWED);
    role.id = del.id;
    role.assignable_scopes = scopes;
    role.n_assignable_scopes = 1;
    fail_each_allocation(f, "/kluis.v1.Roles/SetDefinition", &set.base, KL_INVALID_ARGUMENT);
    fix_free(f);
}

TEST(no_memory, logins_and_principals_report_it)
{
    struct fix *f = people_new();
    struct person p = people_first(f);
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;
    Kluis__V1__PrincipalAddCredentialRequest add =
        KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;
    Kluis__V1__PrincipalDeleteRequest del = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    static const char *const reads[] = {
        "/kluis.v1.Principals/List",       "/kluis.v1.Roles/ListAssignments",
        "/kluis.v1.Roles/ListDefinitions", "/kluis.v1.Trust/List",
        "/kluis.v1.Identity/Keys",         "/kluis.v1.Identity/Whoami",
    };
    struct kl_arena arena;

    trust(f, &p);
    login.client_id = add.id = del.id = p.app_id;
    login.secret = p.secret;
    fail_each_allocation(f, "/kluis.v1.Identity/Token", &login.base, KL_OK);
    fail_each_allocation(f, "/kluis.v1.Principals/AddCredential", &add.base, KL_OK);
    fail_each_allocation(f, "/kluis.v1.Principals/Delete", &del.base, KL_OK);
    kl_arena_init(&arena);
    for (size_t i = 0; i < sizeof reads / sizeof reads[0]; i++) {
        fail_each_allocation(
            f, reads[i], kl_arena_message(&arena, kl_route_find(reads[i])->method->request), KL_OK);
    }
    kl_arena_done(&arena);
    fix_free(f);
}

/* A request that does not mention tokens, as those of release 0.19 do not, ends them. */
TEST(foreign, a_replaced_list_ends_the_tokens_of_its_credentials)
{
    const Kluis__V1__WhoamiRequest me = KLUIS__V1__WHOAMI_REQUEST__INIT;
    struct kl_buf token =
        fixture_token("{\"alg\":\"RS256\"}", "{\"iss\":\"" ISSUER "\",\"aud\":\"" AUDIENCE
                                             "\",\"exp\":9999999999,\"sub\":\"ann\"}");
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__TokenRequest login = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct fix *f = people_new();
    const struct person by_secret = people_service(f, "job");
    struct person p = by_secret;
    struct answer a;

    CHECK_OK(kl_buf_put(&token, "", 1));
    trust(f, &p);
    login.foreign = (char *)token.ptr;
    a = call(f, "/kluis.v1.Identity/Token", &login.base);
    CHECK_OK(a.st);
    (void)snprintf(p.token, sizeof p.token, "Bearer %s",
                   ((Kluis__V1__TokenResponse *)a.response)->access_token);
    trust(f, &p);
    CHECK_OK(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base));
    update.id = p.id;
    update.set_federated = true;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &update.base));
    CHECK_STATUS(people_status(f, &p, "/kluis.v1.Identity/Whoami", &me.base), KL_UNAUTHENTICATED);
    CHECK_OK(people_status(f, &by_secret, "/kluis.v1.Identity/Whoami", &me.base));
    answer_free(&a);
    kl_buf_wipe(&token);
    fix_free(f);
}
