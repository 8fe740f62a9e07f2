/*
 * Tests logging in: the credentials that are sent, the token that calls carry, and automatic
 * renewal.
 */
#include "tests/unit/client/fake.h"

#include "common/base64.h"

#include <jansson.h>
#include <openssl/ecdsa.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TEXT_MAX = 4096, LIFE_MS = 3600000 };

/* A fake node that issues the tokens "t1", "t2" and so on, and checks the tokens of calls. */
struct issuer {
    struct fake node;
    struct kluis_client *client;
    atomic_uint logins;
    atomic_uint taken; /* the number of the oldest token that is accepted */
    uint32_t life_ms;
    enum kl_status refusal; /* the error for logins; KL_OK = accept them */
    char method[64], client_id[64], secret[64], password[64], foreign[64], assertion[TEXT_MAX];
};

static void give_token(struct fake_call *c, struct issuer *i)
{
    Kluis__V1__TokenRequest *req =
        kluis__v1__token_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__TokenResponse r = KLUIS__V1__TOKEN_RESPONSE__INIT;
    char token[32];

    CHECK(req != NULL);
    /* The renewal of a closed client can overlap the login of the next client. */
    (void)pthread_mutex_lock(&c->node->lock);
    (void)snprintf(i->method, sizeof i->method, "%s", c->call->method);
    (void)snprintf(i->client_id, sizeof i->client_id, "%s", req->client_id);
    (void)snprintf(i->secret, sizeof i->secret, "%s", req->secret);
    (void)snprintf(i->password, sizeof i->password, "%s", req->password);
    (void)snprintf(i->foreign, sizeof i->foreign, "%s", req->foreign);
    (void)snprintf(i->assertion, sizeof i->assertion, "%s", req->assertion);
    (void)pthread_mutex_unlock(&c->node->lock);
    kluis__v1__token_request__free_unpacked(req, NULL);
    (void)snprintf(token, sizeof token, "t%u", ++i->logins);
    if (i->refusal != KL_OK) {
        fake_field(c, i->refusal, "client_id", "the client id or the secret is wrong");
        return;
    }
    r.access_token = token;
    r.expires_ms = c->node->server_time_ms + i->life_ms;
    r.principal_id = (char *)(uintptr_t) "an-id";
    r.name = (char *)(uintptr_t) "app";
    r.tenant = (char *)(uintptr_t) "a-tenant";
    fake_ok(c, &r);
}

static void answer(struct fake_call *c)
{
    struct issuer *i = c->node->arg;
    const char *token = c->call->n_metadata == 0 ? "" : c->call->metadata[0]->value;

    if (strncmp(c->call->method, "/kluis.v1.Identity/", 19) == 0) {
        give_token(c, i);
    } else if (strncmp(token, "Bearer t", 8) != 0 ||
               strtoul(token + 8, NULL, 10) < (unsigned long)i->taken) {
        fake_field(c, KL_UNAUTHENTICATED, "authorization", "the access token has expired");
    } else {
        fake_serve(c);
    }
}

static void start(struct issuer *i)
{
    struct fake *nodes[1] = {&i->node};

    *i = (struct issuer){.life_ms = LIFE_MS};
    fake_start(&i->node, CERT_SERVER, answer, i);
    i->client = fake_client(nodes, 1, false);
}

static void stop(struct issuer *i)
{
    kluis_close(i->client);
    fake_stop(&i->node);
}

static enum kluis_status set(struct issuer *i)
{
    return kluis_secret_set(i->client, "team", "db", "x", 1, NULL, 0, NULL);
}

static const struct kluis_credentials secret = {.client_id = "an-app", .secret = "s3cret"};

/* The login sends the given credentials, and later calls carry the new token instead of the old
 * one. */
TEST(login, token_travels)
{
    const struct kluis_credentials user = {.client_id = "ann", .password = "correct horse"};
    const struct kluis_credentials foreign = {.token = "a.b.c"};
    struct kluis_login *login = NULL;
    struct issuer i;

    start(&i);
    CHECK_EQ(set(&i), KLUIS_UNAUTHENTICATED);
    CHECK(strstr(kluis_last_error(), "the access token has expired") != NULL);
    CHECK_EQ(kluis_login(i.client, &secret, 0, &login), KLUIS_OK);
    CHECK_STR(i.method, "/kluis.v1.Identity/Token");
    CHECK_STR(i.client_id, "an-app");
    CHECK_STR(i.secret, "s3cret");
    CHECK_STR(login->token, "t1");
    CHECK_STR(login->principal_id, "an-id");
    CHECK_STR(login->name, "app");
    CHECK_STR(login->tenant, "a-tenant");
    CHECK_EQ(login->expires_ms, i.node.server_time_ms + LIFE_MS);
    kluis_login_free(login);
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_STR(i.node.authorization, "Bearer t1");

    CHECK_EQ(kluis_login(i.client, &user, 0, NULL), KLUIS_OK);
    CHECK_STR(i.method, "/kluis.v1.Identity/UserToken");
    CHECK_STR(i.password, "correct horse");
    CHECK_EQ(kluis_login(i.client, &foreign, 0, NULL), KLUIS_OK);
    CHECK_STR(i.foreign, "a.b.c");
    CHECK_STR(i.client_id, "");
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_STR(i.node.authorization, "Bearer t3");
    stop(&i);
}

/* After a rejected login, the client keeps its previous token. */
TEST(login, refused)
{
    struct kluis_login *login = NULL;
    struct issuer i;

    start(&i);
    CHECK_EQ(kluis_login(i.client, &secret, 0, NULL), KLUIS_OK);
    i.refusal = KL_UNAUTHENTICATED;
    CHECK_EQ(kluis_login(i.client, &secret, 0, &login), KLUIS_UNAUTHENTICATED);
    CHECK(login == NULL);
    CHECK(strstr(kluis_last_error(), "the client id or the secret is wrong") != NULL);
    CHECK_EQ(i.logins, 2);
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_STR(i.node.authorization, "Bearer t1");
    stop(&i);
}

/* The token is renewed before it expires, even without any call. */
TEST(login, renewed_in_time)
{
    struct issuer i;

    start(&i);
    i.life_ms = 400;
    CHECK_EQ(kluis_login(i.client, &secret, 0, NULL), KLUIS_OK);
    /* A request for the third token shows that the client has the second. */
    CHECK(fake_calls(&i.node, 3));
    i.taken = 2;
    CHECK_EQ(set(&i), KLUIS_OK);
    stop(&i);
}

/* A token that expired anyway, as after a suspend, is replaced, and the call is applied once. */
TEST(login, renewed_when_refused)
{
    struct issuer i;

    start(&i);
    CHECK_EQ(kluis_login(i.client, &secret, 0, NULL), KLUIS_OK);
    i.taken = 2;
    i.node.server_time_ms += LIFE_MS;
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_EQ(i.logins, 2);
    CHECK_STR(i.node.authorization, "Bearer t2");
    stop(&i);
}

/* ---- the environment ---- */

static void write_text(const char *path, const char *text)
{
    FILE *f = fopen(path, "we");

    CHECK(f != NULL && fputs(text, f) >= 0);
    CHECK_EQ(fclose(f), 0);
    CHECK_EQ(chmod(path, 0600), 0);
}

static void open_default(struct issuer *i)
{
    char err[512] = "";

    kluis_close(i->client);
    i->client = NULL;
    CHECK_EQ(kluis_open_default(NULL, &i->client, err, sizeof err), KLUIS_OK);
    CHECK_STR(err, "");
}

static void clear_environment(void)
{
    static const char *const names[] = {"KLUIS_TOKEN",
                                        "KLUIS_TOKEN_FILE",
                                        "KLUIS_PROFILE",
                                        "KLUIS_CLIENT_ID",
                                        "KLUIS_CLIENT_SECRET",
                                        "KLUIS_CLIENT_SECRET_FILE",
                                        "KLUIS_CLIENT_CERTIFICATE_FILE",
                                        "XDG_CONFIG_HOME"};

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        CHECK_EQ(unsetenv(names[i]), 0);
    }
}

/* A service configured in the environment logs in on its first call. A wrong secret fails the calls
 * without a new login for each of them. */
TEST(login, environment)
{
    struct issuer i;

    start(&i);
    clear_environment();
    CHECK_EQ(setenv("HOME", test_dir(), 1), 0);
    CHECK_EQ(setenv("KLUIS_ENDPOINT", i.node.address, 1), 0);
    CHECK_EQ(setenv("KLUIS_CA_FILE", fixture_files(CERT_SERVER).ca_file, 1), 0);
    CHECK_EQ(setenv("KLUIS_CLIENT_ID", "an-app", 1), 0);
    CHECK_EQ(setenv("KLUIS_CLIENT_SECRET", "s3cret", 1), 0);
    open_default(&i);
    CHECK_EQ(i.logins, 0);
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_STR(i.secret, "s3cret");
    CHECK_EQ(i.logins, 1);

    i.refusal = KL_UNAUTHENTICATED;
    open_default(&i);
    for (int n = 0; n < 10; n++) {
        CHECK_EQ(set(&i), KLUIS_UNAUTHENTICATED);
        CHECK(strstr(kluis_last_error(), "cannot log in: ") != NULL);
        CHECK(strstr(kluis_last_error(), "the client id or the secret is wrong") != NULL);
    }
    CHECK(i.logins < 5);

    CHECK_EQ(setenv("KLUIS_TOKEN", "t9", 1), 0); /* KLUIS_TOKEN takes precedence. */
    open_default(&i);
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_STR(i.node.authorization, "Bearer t9");
    clear_environment();
    stop(&i);
}

/* The session from kluis login has the lowest precedence and applies only to its own endpoints. */
TEST(login, session)
{
    const char *dir = test_dir();
    char path[512], text[512];
    struct issuer i;

    start(&i);
    clear_environment();
    CHECK_EQ(setenv("XDG_CONFIG_HOME", dir, 1), 0);
    CHECK_EQ(setenv("KLUIS_ENDPOINT", i.node.address, 1), 0);
    CHECK_EQ(setenv("KLUIS_CA_FILE", fixture_files(CERT_SERVER).ca_file, 1), 0);
    (void)snprintf(path, sizeof path, "%s/kluis", dir);
    CHECK_EQ(mkdir(path, 0700), 0);
    (void)snprintf(path, sizeof path, "%s/kluis/session", dir);
    (void)snprintf(text, sizeof text, "name = ann\ntoken = t5\nendpoint = 127.0.0.1:1,%s\n",
                   i.node.address);
    write_text(path, text);
    open_default(&i);
    CHECK_EQ(set(&i), KLUIS_OK);
    CHECK_STR(i.node.authorization, "Bearer t5");

    write_text(path, "name = ann\ntoken = t5\nendpoint = 127.0.0.1:1\n");
    open_default(&i);
    i.node.authorization[0] = '\0';
    CHECK_EQ(set(&i), KLUIS_UNAUTHENTICATED);
    CHECK_STR(i.node.authorization, ""); /* The token is not sent to other endpoints. */
    clear_environment();
    stop(&i);
}

/* ---- certificates ---- */

static void write_key(const char *path, EVP_PKEY *key, const char *password)
{
    FILE *f = fopen(path, "we");

    CHECK(f != NULL);
    CHECK_EQ(PEM_write_PrivateKey(f, key, password == NULL ? NULL : EVP_aes_128_cbc(), NULL, 0,
                                  NULL, (void *)(uintptr_t)password),
             1);
    CHECK_EQ(fclose(f), 0);
}

/* Decodes the nth dot-separated part of a JWT. */
static size_t part_of(const char *token, int nth, uint8_t out[TEXT_MAX])
{
    size_t n = 0;

    while (nth-- > 0) {
        token = strchr(token, '.') + 1;
    }
    CHECK(kl_base64url_decode(kl_bytes_of(token, strcspn(token, ".")), out, &n));
    out[n] = '\0';
    return n;
}

/* Converts a signature from r and s to the DER that OpenSSL expects. */
static size_t der_of(uint8_t signature[TEXT_MAX])
{
    ECDSA_SIG *sig = ECDSA_SIG_new();
    unsigned char *at = signature;
    int n;

    CHECK_EQ(
        ECDSA_SIG_set0(sig, BN_bin2bn(signature, 32, NULL), BN_bin2bn(signature + 32, 32, NULL)),
        1);
    n = i2d_ECDSA_SIG(sig, &at);
    ECDSA_SIG_free(sig);
    CHECK(n > 0);
    return (size_t)n;
}

static void check_assertion(const struct issuer *i, EVP_PKEY *key, const char *algorithm)
{
    const char *text = i->assertion;
    uint8_t bytes[TEXT_MAX];
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    const uint64_t now = i->node.server_time_ms / 1000;
    json_t *head, *claims;
    size_t n;

    (void)part_of(text, 0, bytes);
    head = json_loads((const char *)bytes, 0, NULL);
    CHECK_STR(json_string_value(json_object_get(head, "alg")), algorithm);
    (void)part_of(text, 1, bytes);
    claims = json_loads((const char *)bytes, 0, NULL);
    CHECK_STR(json_string_value(json_object_get(claims, "iss")), "an-app");
    CHECK_STR(json_string_value(json_object_get(claims, "sub")), "an-app");
    CHECK_STR(json_string_value(json_object_get(claims, "aud")), "kluis");
    CHECK(strlen(json_string_value(json_object_get(claims, "jti"))) == 32);
    CHECK((uint64_t)json_integer_value(json_object_get(claims, "exp")) > now);
    CHECK((uint64_t)json_integer_value(json_object_get(claims, "exp")) <= now + 3600);
    n = part_of(text, 2, bytes);
    if (strcmp(algorithm, "ES256") == 0) {
        CHECK_EQ(n, 64);
        n = der_of(bytes);
    }
    CHECK_EQ(EVP_DigestVerifyInit(ctx, NULL, EVP_sha256(), NULL, key), 1);
    CHECK_EQ(
        EVP_DigestVerify(ctx, bytes, n, (const uint8_t *)text, (size_t)(strrchr(text, '.') - text)),
        1);
    EVP_MD_CTX_free(ctx);
    json_decref(head);
    json_decref(claims);
}

/* Each login signs a new assertion with the client id, the audience and the cluster's time. */
TEST(login, certificate)
{
    EVP_PKEY *keys[] = {EVP_RSA_gen(2048), EVP_EC_gen("P-256")};
    static const char *const algorithms[] = {"RS256", "ES256"};
    char path[512], before[TEXT_MAX];
    struct kluis_credentials credentials = {.client_id = "an-app", .certificate_file = path};
    struct issuer i;

    start(&i);
    (void)set(&i); /* The reply gives the cluster's time, which is years behind ours. */
    (void)snprintf(path, sizeof path, "%s/key.pem", test_dir());
    for (int k = 0; k < 2; k++) {
        write_key(path, keys[k], NULL);
        CHECK_EQ(kluis_login(i.client, &credentials, 0, NULL), KLUIS_OK);
        check_assertion(&i, keys[k], algorithms[k]);
        (void)snprintf(before, sizeof before, "%s", i.assertion);
        CHECK_EQ(kluis_login(i.client, &credentials, 0, NULL), KLUIS_OK);
        CHECK(strcmp(before, i.assertion) != 0);
        EVP_PKEY_free(keys[k]);
    }
    i.refusal = KL_UNAUTHENTICATED;
    i.logins = 0;
    CHECK_EQ(kluis_login(i.client, &credentials, 0, NULL), KLUIS_UNAUTHENTICATED);
    CHECK_EQ(i.logins, 2); /* A rejected assertion is retried once. */
    stop(&i);
}

/* ---- invalid credentials ---- */

static void check_wrong(struct issuer *i, const struct kluis_credentials *c,
                        enum kluis_status status, const char *text)
{
    CHECK_EQ(kluis_login(i->client, c, 0, NULL), status);
    if (strstr(kluis_last_error(), text) == NULL) {
        fail_msg("\"%s\" is not in \"%s\"", text, kluis_last_error());
    }
}

/* Invalid credentials are rejected with a specific message before any request is sent. */
TEST(login, wrong_credentials)
{
    EVP_PKEY *p384 = EVP_EC_gen("P-384"), *p256 = EVP_EC_gen("P-256");
    char path[512];
    const struct kluis_credentials none = {.client_id = "a"},
                                   two = {.client_id = "a", .secret = "s", .password = "p"},
                                   empty = {.client_id = "a", .secret = ""},
                                   nobody = {.secret = "s"},
                                   quote = {.client_id = "a\"b", .secret = "s"},
                                   missing = {.client_id = "a", .certificate_file = "/nowhere"},
                                   file = {.client_id = "a", .certificate_file = path},
                                   token = {.token_file = path};
    struct issuer i;
    FILE *wide;

    start(&i);
    (void)snprintf(path, sizeof path, "%s/key.pem", test_dir());
    check_wrong(&i, &none, KLUIS_INVALID_ARGUMENT, "one of secret, password, certificate_file");
    check_wrong(&i, &two, KLUIS_INVALID_ARGUMENT, "one of secret, password, certificate_file");
    check_wrong(&i, &empty, KLUIS_INVALID_ARGUMENT, "the secret is empty");
    check_wrong(&i, &nobody, KLUIS_INVALID_ARGUMENT, "client_id: the client id or user name");
    check_wrong(&i, &quote, KLUIS_INVALID_ARGUMENT, "client_id: the client id or user name");
    check_wrong(&i, &missing, KLUIS_IO, "cannot read /nowhere: No such file");
    write_text(path, "no key\n");
    check_wrong(&i, &file, KLUIS_CRYPTO, "has no private key in PEM");
    write_key(path, p256, "a password");
    check_wrong(&i, &file, KLUIS_CRYPTO, "the private key is encrypted");
    write_key(path, p384, NULL);
    check_wrong(&i, &file, KLUIS_CRYPTO, "the key must be RSA, or EC on P-256");
    write_text(path, "\n");
    check_wrong(&i, &token, KLUIS_IO, "is empty, or does not begin with a token");
    wide = fopen(path, "we"); /* UTF-16 without a mark must not become the token "a". */
    CHECK(wide != NULL && fwrite("a\0b\0", 1, 4, wide) == 4 && fclose(wide) == 0);
    check_wrong(&i, &token, KLUIS_IO, "does not begin with a token in UTF-8");
    CHECK_EQ(kluis_login(i.client, NULL, 0, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_login(i.client, &secret, 60001, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(i.logins, 0);
    EVP_PKEY_free(p256);
    EVP_PKEY_free(p384);
    stop(&i);
}

/* Closing the client ends a login in progress and the calls that wait for it. */
TEST(login, closed_meanwhile)
{
    const struct kluis_credentials foreign = {.token = "a.b.c"};
    struct issuer i;

    start(&i);
    i.life_ms = 1; /* forces a renewal after the minimum delay of 250 ms */
    for (unsigned n = 0; n < 8; n++) {
        struct fake *nodes[1] = {&i.node};

        CHECK_EQ(kluis_login(i.client, &foreign, 0, NULL), KLUIS_OK);
        (void)usleep(248000 + n * 500);
        kluis_close(i.client);
        i.client = fake_client(nodes, 1, false);
    }
    stop(&i);
}

/* Refuses the first read, rejects its token on the retry, logs the client in slowly, and never
 * answers the read with the new token. */
static void slow_login_then_silent(struct fake_call *c)
{
    if (c->nth == 2) {
        fake_status(c, KL_UNAVAILABLE);
    } else if (c->nth == 3) {
        answer(c);
    } else if (c->nth == 4) {
        (void)usleep(700000);
        answer(c);
    }
}

/* A read that times out after a slow login does not blame the login. */
TEST(login, slow_login_is_not_blamed)
{
    struct issuer i;
    enum kluis_status st;

    start(&i);
    CHECK_EQ(kluis_login(i.client, &secret, 0, NULL), KLUIS_OK);
    i.node.server_time_ms += LIFE_MS;
    i.taken = 2;
    i.node.answer = slow_login_then_silent;
    st = kluis_secret_get(i.client, "team", "db", NULL, 1200, NULL);
    /* On a busy machine, the deadline can pass before the login ends. */
    CHECK(st == KLUIS_TIMEOUT || (st == KLUIS_UNAVAILABLE && i.node.calls < 5));
    stop(&i);
}
