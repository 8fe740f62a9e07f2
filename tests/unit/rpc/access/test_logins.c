/* Tests user logins with refresh tokens, authorization codes and device codes. */
#include "tests/unit/rpc/fixtures/people.h"

#include "common/base64.h"
#include "server/auth/login_throttle.h"

#include <openssl/evp.h>
#include <stdio.h>

static const char app[] = "04b07795-8ddb-461a-bbee-02f9e1bf7b46";
static const char other_app[] = "1950a258-227b-4e31-a9cf-717495945fc2";
static const char password[] = "correct horse battery";
static const char verifier[] = "a-verifier-of-at-least-43-characters-that-nobody-guesses";
static const char redirect[] = "http://localhost:8400";

static struct fix *with_ann_and_no_signing_key(void)
{
    struct fix *f = people_new();
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;

    req.kind = TEXT("user");
    req.name = TEXT("ann@example.org");
    req.password = TEXT(password);
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Create", &req.base));
    return f;
}

static struct fix *with_ann(void)
{
    struct fix *f = with_ann_and_no_signing_key();

    people_tend(f);
    return f;
}

static void update_ann(struct fix *f, const char *new_password, bool disabled)
{
    Kluis__V1__PrincipalUpdateRequest req = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;

    req.id = TEXT("ann@example.org");
    req.password = TEXT(new_password);
    req.set_disabled = true;
    req.disabled = disabled;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &req.base));
}

/* Logs in with the password, and returns the refresh token that the application receives. */
static void log_in(struct fix *f, char refresh_token[KL_TOKEN_MAX])
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__TokenResponse *r;
    struct answer a;

    req.client_id = TEXT("Ann@Example.org");
    req.password = TEXT(password);
    req.app = TEXT(app);
    a = call(f, "/kluis.v1.Identity/UserToken", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK(r->id_token[0] != '\0');
    CHECK(strcmp(r->id_token, r->access_token) != 0);
    (void)snprintf(refresh_token, KL_TOKEN_MAX, "%s", r->refresh_token);
    answer_free(&a);
}

static Kluis__V1__TokenRequest refresh(const char *refresh_token)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;

    req.refresh_token = TEXT(refresh_token);
    req.app = TEXT(app);
    return req;
}

/* The status alone would blame a missing leader. */
TEST(logins, missing_signing_key_is_named)
{
    struct fix *f = with_ann_and_no_signing_key();
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct answer a;

    req.client_id = TEXT("ann@example.org");
    req.password = TEXT(password);
    a = call(f, "/kluis.v1.Identity/UserToken", &req.base);
    CHECK_STATUS(a.st, KL_UNAVAILABLE);
    CHECK(strstr(a.reply->message, "signing key is still being created") != NULL);
    answer_free(&a);
    fix_free(f);
}

/* A refresh token is valid only for the application that received it, and only until the password
 * changes. */
TEST(logins, refresh)
{
    static char token[KL_TOKEN_MAX];
    struct fix *f = with_ann();
    Kluis__V1__TokenRequest req;

    log_in(f, token);
    req = refresh(token);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    req.app = TEXT(other_app);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "another program");
    req.app = TEXT("");
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_INVALID_ARGUMENT, "app", NULL);
    req.app = TEXT(app);
    update_ann(f, "", true);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "disabled");
    update_ann(f, "", false);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "revoked");
    log_in(f, token);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    update_ann(f, password, false); /* Setting the same password again also counts as a change. */
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "the password has changed");
    fix_free(f);
}

/* Using a refresh token does not extend its lifetime, and an altered token is rejected. */
TEST(logins, refresh_ends)
{
    static char token[KL_TOKEN_MAX];
    struct fix *f = with_ann();
    Kluis__V1__TokenRequest req;
    struct answer a;

    log_in(f, token);
    atomic_store(&f->wall_ahead_ms, 13 * KL_DAY_MS);
    req = refresh(token);
    a = call(f, "/kluis.v1.Identity/Token", &req.base);
    CHECK_OK(a.st);
    req = refresh(((const Kluis__V1__TokenResponse *)(const void *)a.response)->refresh_token);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    atomic_store(&f->wall_ahead_ms, 14 * KL_DAY_MS);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "expired");
    atomic_store(&f->wall_ahead_ms, 0);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    token[60] = token[60] == 'A' ? 'B' : 'A';
    req = refresh(token);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "or code is not valid");
    answer_free(&a);
    fix_free(f);
}

/* A node that has just started does not know the cluster time, so it cannot tell whether a token or
 * a credential is valid. Its callers must retry. */
TEST(logins, wait_for_the_cluster_time)
{
    static char token[KL_TOKEN_MAX];
    const Kluis__V1__WhoamiRequest whoami = KLUIS__V1__WHOAMI_REQUEST__INIT;
    struct fix *f = with_ann();
    const struct person service = people_service(f, "service");
    Kluis__V1__DeviceCodeRequest device = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__TokenRequest req;

    log_in(f, token);
    req = refresh(token);
    device.app = TEXT(app);
    atomic_store(&f->wall_ahead_ms, UINT64_MAX);
    CHECK_EQ(people_status(f, &service, "/kluis.v1.Identity/Whoami", &whoami.base), KL_UNAVAILABLE);
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &req.base), KL_UNAVAILABLE);
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/DeviceCode", &device.base), KL_UNAVAILABLE);
    atomic_store(&f->wall_ahead_ms, 0);
    CHECK_OK(people_status(f, &service, "/kluis.v1.Identity/Whoami", &whoami.base));
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    fix_free(f);
}

/* Calls Authorize and writes the authorization code to `code`. */
static void authorize(struct fix *f, char code[KL_TOKEN_MAX])
{
    Kluis__V1__AuthorizeRequest req = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    uint8_t digest[EVP_MAX_MD_SIZE];
    char challenge[64];
    unsigned n = 0;
    struct answer a;

    CHECK_EQ(EVP_Digest(verifier, strlen(verifier), digest, &n, EVP_sha256(), NULL), 1);
    kl_base64url_encode(kl_bytes_of(digest, n), challenge);
    req.name = TEXT("ann@example.org");
    req.password = TEXT("a wrong password");
    req.app = TEXT(app);
    req.redirect = TEXT(redirect);
    req.nonce = TEXT("n-1");
    check_call(f, "/kluis.v1.Identity/Authorize", &req.base, KL_INVALID_ARGUMENT, "challenge",
               NULL);
    req.challenge = challenge;
    check_call(f, "/kluis.v1.Identity/Authorize", &req.base, KL_UNAUTHENTICATED, "name",
               "the name or the password is wrong");
    req.password = TEXT(password);
    a = call(f, "/kluis.v1.Identity/Authorize", &req.base);
    CHECK_OK(a.st);
    (void)snprintf(code, KL_TOKEN_MAX, "%s",
                   ((const Kluis__V1__AuthorizeResponse *)(const void *)a.response)->code);
    answer_free(&a);
}

/* An authorization code allows one login, and only together with the PKCE verifier. */
TEST(logins, code)
{
    static char code[KL_TOKEN_MAX];
    struct fix *f = with_ann();
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;

    authorize(f, code);
    req.code = code;
    req.app = TEXT(app);
    req.redirect = TEXT("http://localhost:8401");
    req.verifier = TEXT(verifier);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "code",
               "redirect URI differs");
    req.redirect = TEXT(redirect);
    req.verifier = TEXT("another one");
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "code", "verifier");
    req.verifier = TEXT(verifier);
    atomic_store(&f->wall_ahead_ms, 300000);
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "code", "expired");
    atomic_store(&f->wall_ahead_ms, 0);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "code", "used before");
    req = refresh(code); /* An authorization code is not accepted as a refresh token. */
    check_call(f, "/kluis.v1.Identity/Token", &req.base, KL_UNAUTHENTICATED, "refresh_token",
               "or code is not valid");
    fix_free(f);
}

static void check_device(struct fix *f, const Kluis__V1__TokenRequest *req, const char *state)
{
    struct answer a = call(f, "/kluis.v1.Identity/Token", &req->base);
    const Kluis__V1__TokenResponse *r = (const void *)a.response;

    CHECK_OK(a.st);
    CHECK_STR(r->device, state);
    CHECK_EQ(r->access_token[0] != '\0', state[0] == '\0');
    CHECK_EQ(r->refresh_token[0] != '\0', state[0] == '\0');
    answer_free(&a);
}

/* A device login stays pending until a user enters its code and logs in. The device can then fetch
 * its tokens once. */
TEST(logins, device)
{
    struct fix *f = with_ann();
    Kluis__V1__DeviceCodeRequest begin = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__FindDeviceCodeRequest find = KLUIS__V1__FIND_DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__AuthorizeRequest allow = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    Kluis__V1__TokenRequest ask = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__DeviceCodeResponse *r;
    struct answer a, b;

    check_call(f, "/kluis.v1.Identity/DeviceCode", &begin.base, KL_INVALID_ARGUMENT, "app", NULL);
    begin.app = ask.app = TEXT(app);
    a = call(f, "/kluis.v1.Identity/DeviceCode", &begin.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    ask.device_code = r->device_code;
    check_device(f, &ask, "pending");
    find.user_code = TEXT("BCDF-GHJK");
    check_call(f, "/kluis.v1.Identity/FindDeviceCode", &find.base, KL_NOT_FOUND, "user_code", NULL);
    find.user_code = r->user_code;
    b = call(f, "/kluis.v1.Identity/FindDeviceCode", &find.base);
    CHECK_OK(b.st);
    CHECK_STR(((const Kluis__V1__FindDeviceCodeResponse *)(const void *)b.response)->app, app);
    answer_free(&b);
    allow.name = TEXT("ann@example.org");
    allow.password = TEXT(password);
    allow.user_code = r->user_code;
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Authorize", &allow.base));
    check_call(f, "/kluis.v1.Identity/Authorize", &allow.base, KL_NOT_FOUND, "user_code", NULL);
    check_device(f, &ask, "");
    check_device(f, &ask, "expired");
    answer_free(&a);
    fix_free(f);
}

/* An approved device code does not count towards throttling, because a whole office may share one
 * address. */
TEST(logins, devices_of_one_address)
{
    enum { PEOPLE = 10 };
    struct fix *f = with_ann();
    Kluis__V1__DeviceCodeRequest begin = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__AuthorizeRequest allow = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    Kluis__V1__TokenRequest ask = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__DeviceCodeResponse *r;

    CHECK_OK(kl_login_throttle_new(&f->nodes[0].view.login_throttle));
    begin.app = ask.app = TEXT(app);
    allow.name = TEXT("ann@example.org");
    allow.password = TEXT(password);
    for (int i = 0; i < PEOPLE; i++) {
        struct answer a = call(f, "/kluis.v1.Identity/DeviceCode", &begin.base);

        CHECK_OK(a.st);
        r = (const void *)a.response;
        allow.user_code = r->user_code;
        ask.device_code = r->device_code;
        CHECK_OK(call_status(f, "/kluis.v1.Identity/Authorize", &allow.base));
        check_device(f, &ask, "");
        answer_free(&a);
    }
    kl_login_throttle_free(f->nodes[0].view.login_throttle);
    f->nodes[0].view.login_throttle = NULL;
    fix_free(f);
}

/* A device code can no longer be approved after 15 minutes. */
TEST(logins, device_expires)
{
    struct fix *f = with_ann();
    Kluis__V1__DeviceCodeRequest begin = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__FindDeviceCodeRequest find = KLUIS__V1__FIND_DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__TokenRequest ask = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__DeviceCodeResponse *r;
    struct answer a;

    begin.app = ask.app = TEXT(app);
    a = call(f, "/kluis.v1.Identity/DeviceCode", &begin.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    ask.device_code = r->device_code;
    find.user_code = r->user_code;
    CHECK_OK(call_status(f, "/kluis.v1.Identity/FindDeviceCode", &find.base));
    atomic_store(&f->wall_ahead_ms, 900000);
    check_call(f, "/kluis.v1.Identity/FindDeviceCode", &find.base, KL_NOT_FOUND, "user_code", NULL);
    check_device(f, &ask, "expired");
    answer_free(&a);
    fix_free(f);
}

/* The cluster publishes the public keys that clients need to verify an id_token. */
TEST(logins, keys)
{
    struct fix *f = with_ann();
    Kluis__V1__KeysRequest req = KLUIS__V1__KEYS_REQUEST__INIT;
    struct answer a = call(f, "/kluis.v1.Identity/Keys", &req.base);
    const Kluis__V1__KeysResponse *r = (const void *)a.response;

    CHECK_OK(a.st);
    CHECK_EQ(r->n_keys, 1);
    CHECK(r->keys[0]->public_key.len > 256);
    CHECK_EQ(strlen(r->keys[0]->kid), 32);
    answer_free(&a);
    fix_free(f);
}
