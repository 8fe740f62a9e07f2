/* Implements the scripted cluster of cluster_fake.h. */
#include "tests/unit/client/cluster_fake.h"

#include "common/base64.h"

#include <fcntl.h>
#include <unistd.h>

static bool is_good(const struct cluster_fake *c, const char *proof)
{
    char *end = NULL;

    return strncmp(proof, "good-", 5) == 0 && strtoul(proof + 5, &end, 10) >= c->oldest_secret &&
           *end == '-';
}

static bool is_signed(EVP_PKEY *key, const char *assertion)
{
    const char *dot = strrchr(assertion, '.');
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    uint8_t signature[1024];
    size_t n = 0;
    const bool ok = dot != NULL && kl_base64url_decode(kl_bytes_str(dot + 1), signature, &n) &&
                    EVP_DigestVerifyInit(ctx, NULL, EVP_sha256(), NULL, key) == 1 &&
                    EVP_DigestVerify(ctx, signature, n, (const uint8_t *)assertion,
                                     (size_t)(dot - assertion)) == 1;

    EVP_MD_CTX_free(ctx);
    return ok;
}

static void log_in(struct fake_call *call, struct cluster_fake *c)
{
    Kluis__V1__TokenRequest *request =
        kluis__v1__token_request__unpack(NULL, call->call->payload.len, call->call->payload.data);
    Kluis__V1__TokenResponse r = KLUIS__V1__TOKEN_RESPONSE__INIT;
    const char *throttled = c->throttled_secret;
    char token[32];

    CHECK(request != NULL);
    if (throttled != NULL && strcmp(request->secret, throttled) == 0) {
        fake_status(call, KL_EXHAUSTED);
    } else if (is_good(c, request->secret) || is_good(c, request->password) ||
               is_good(c, request->foreign) || is_signed(c->key, request->assertion)) {
        (void)snprintf(token, sizeof token, "t%u", ++c->logins);
        r.access_token = token;
        r.expires_ms = call->node->server_time_ms + 3600000;
        /* The token of a trusted issuer ends with the name of its principal. */
        r.principal_id =
            request->foreign[0] == '\0' ? request->client_id : strrchr(request->foreign, '-');
        fake_ok(call, &r);
    } else if (c->throttles) {
        c->wrong++;
        fake_field(call, KL_EXHAUSTED, "client_id", "too many wrong tries: the next one in 60 s");
    } else {
        c->wrong++;
        fake_field(call, KL_UNAUTHENTICATED, "client_id", "the client id or the secret is wrong");
    }
    kluis__v1__token_request__free_unpacked(request, NULL);
}

/* Lowers a counter unless it is 0, and returns true if it has done so. */
static bool use_up(atomic_uint *counter)
{
    unsigned n = *counter;

    while (n != 0 && !atomic_compare_exchange_weak(counter, &n, n - 1)) {
    }
    return n != 0;
}

static void serve(struct fake_call *call, struct cluster_fake *c)
{
    const Kluis__V1__Call *in = call->call;
    const char *token = in->n_metadata == 0 ? "" : in->metadata[0]->value + strlen("Bearer ");
    Kluis__V1__EventListResponse events = KLUIS__V1__EVENT_LIST_RESPONSE__INIT;

    events.waited = true;
    if (token[0] != 't' && !is_good(c, token)) {
        fake_status(call, KL_UNAUTHENTICATED);
    } else if (token[0] == 't' && (strtoul(token + 1, NULL, 10) <= c->revoked ||
                                   (call->node == &c->follower && use_up(&c->lag)))) {
        fake_field(call, KL_UNAUTHENTICATED, "authorization", "the signing key is not known");
    } else if (strcmp(in->method, "/kluis.v1.Events/List") != 0) {
        fake_serve(call);
    } else if (!use_up(&c->waits)) {
        fake_ok(call, &events);
    }
}

static void answer(struct fake_call *call)
{
    struct cluster_fake *c = call->node->arg;

    if (c->disabled) {
        fake_reason_field(call, KL_UNAUTHENTICATED, "PRINCIPAL_DISABLED", "authorization",
                          "the principal is disabled or was deleted");
    } else if (strncmp(call->call->method, "/kluis.v1.Identity/", 19) != 0) {
        serve(call, c);
    } else if (call->call->consistency == KLUIS__V1__CONSISTENCY__STALE) {
        fake_field(call, KL_INVALID_ARGUMENT, "consistency", "a login cannot be stale");
    } else if (c->down) {
        fake_status(call, KL_UNAVAILABLE);
    } else if (call->node == &c->follower) {
        fake_not_leader(call, 0, &c->leader);
    } else if (use_up(&c->busy)) {
        fake_status(call, KL_EXHAUSTED);
    } else {
        log_in(call, c);
    }
}

void cluster_fake_start(struct cluster_fake *c)
{
    static const char *const unset[] = {"KLUIS_TOKEN",
                                        "KLUIS_TOKEN_FILE",
                                        "KLUIS_PROFILE",
                                        "KLUIS_CLIENT_ID",
                                        "KLUIS_CLIENT_SECRET",
                                        "KLUIS_CLIENT_SECRET_FILE",
                                        "KLUIS_CLIENT_CERTIFICATE_FILE"};
    const char *folder = test_dir();

    *c = (struct cluster_fake){.oldest_secret = 1};
    fake_start(&c->leader, CERT_SERVER, answer, c);
    fake_start(&c->follower, CERT_SERVER, answer, c);
    for (size_t i = 0; i < sizeof unset / sizeof unset[0]; i++) {
        CHECK_EQ(unsetenv(unset[i]), 0);
    }
    CHECK_EQ(chdir(folder), 0);
    CHECK_EQ(setenv("HOME", folder, 1), 0);
    CHECK_EQ(setenv("XDG_CONFIG_HOME", folder, 1), 0);
    CHECK_EQ(setenv("KLUIS_ENDPOINT", c->follower.address, 1), 0);
    CHECK_EQ(setenv("KLUIS_CA_FILE", fixture_files(CERT_SERVER).ca_file, 1), 0);
}

void cluster_fake_open(struct cluster_fake *c, const struct kluis_options *options)
{
    struct kluis_open_options all = {.size = sizeof all, .flags = KLUIS_OPEN_USE_ENVIRONMENT};
    char err[512] = "";

    all.base = options == NULL ? all.base : *options;
    kluis_close(c->client);
    if (kluis_open_with(&all, &c->client, err, sizeof err) != KLUIS_OK) {
        fail_msg("%s", err);
    }
}

void cluster_fake_stop(struct cluster_fake *c)
{
    kluis_close(c->client);
    fake_stop(&c->leader);
    fake_stop(&c->follower);
    CHECK_EQ(chdir("/"), 0);
}

void cluster_fake_revoke(struct cluster_fake *c)
{
    c->revoked = c->logins;
}

enum kluis_status cluster_fake_get(struct cluster_fake *c)
{
    return kluis_secret_get(c->client, "team", "db", NULL, 0, NULL);
}

void put_file(const char *path, const char *text)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    CHECK(fd >= 0);
    CHECK_EQ(write(fd, text, strlen(text)), strlen(text));
    CHECK_EQ(close(fd), 0);
}

void read_until(struct cluster_fake *c, const atomic_uint *counter, unsigned n)
{
    const uint64_t until_ms = test_now_ms() + WAIT_MS;

    do {
        CHECK_EQ(cluster_fake_get(c), KLUIS_OK);
        CHECK(test_now_ms() < until_ms);
        (void)usleep(5000);
    } while (*counter < n);
}
