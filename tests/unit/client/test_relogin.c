/* Tests that a running client survives revoked tokens and replaced credential files. */
#include "tests/unit/client/cluster_fake.h"

#include "client/lib/client.h"

#include <openssl/pem.h>
#include <semaphore.h>
#include <sys/stat.h>
#include <unistd.h>

#define COUNT(array) (sizeof array / sizeof array[0])

static void as_service(struct cluster_fake *c, const struct kluis_options *options)
{
    put_file("secret", "good-1-\n");
    CHECK_EQ(setenv("KLUIS_CLIENT_ID", "app", 1), 0);
    CHECK_EQ(setenv("KLUIS_CLIENT_SECRET_FILE", "secret", 1), 0);
    cluster_fake_open(c, options);
}

static void put_key(const char *path, EVP_PKEY *key)
{
    FILE *f = fopen(path, "we");

    CHECK(f != NULL && PEM_write_PrivateKey(f, key, NULL, NULL, 0, NULL, NULL) == 1);
    CHECK_EQ(fclose(f), 0);
}

/* ---- refused tokens ---- */

struct batch {
    struct cluster_fake *cluster;
    sem_t done;
    atomic_uint failed;
};

static void count_result(void *arg, enum kluis_status status, struct kluis_secret *secret,
                         const char *error)
{
    struct batch *b = arg;

    (void)error;
    b->failed += status != KLUIS_OK;
    kluis_secret_free(secret);
    (void)sem_post(&b->done);
}

/* Makes n concurrent reads, and returns the number of those that failed. */
static unsigned get_many(struct cluster_fake *c, unsigned n, kluis_secret_fn done)
{
    struct batch b = {.cluster = c};

    CHECK_EQ(sem_init(&b.done, 0, 0), 0);
    for (unsigned i = 0; i < n; i++) {
        CHECK_EQ(kluis_secret_get_async(c->client, "team", "db", NULL, 0, done, &b), KLUIS_OK);
    }
    for (unsigned i = 0; i < n; i++) {
        CHECK_EQ(sem_wait(&b.done), 0);
    }
    CHECK_EQ(sem_destroy(&b.done), 0);
    return b.failed;
}

TEST(relogin, concurrent_calls_share_one_login)
{
    struct cluster_fake c;
    unsigned version;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    version = c.client->principal_version;
    for (unsigned logins = 1; logins <= 3; logins++) {
        CHECK_EQ(get_many(&c, 300, count_result), 0);
        CHECK_EQ(c.logins, logins);
        cluster_fake_revoke(&c);
    }
    CHECK_EQ(c.client->principal_version, version);
    cluster_fake_stop(&c);
}

/* A call that must use a replica which lacks the new signing key waits for it to catch up. */
TEST(relogin, lagging_replica)
{
    struct cluster_fake c;
    uint8_t *response = NULL;
    size_t n = 0;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    c.lag = 6;
    CHECK_EQ(kluis_call(c.client, "/kluis.v1.Secrets/Get", "", 0, false, c.follower.address, 0,
                        &response, &n),
             KLUIS_OK);
    kluis_bytes_free(response, n);
    CHECK_EQ(c.lag, 0);
    cluster_fake_stop(&c);
}

/* Nodes that refuse every token get few logins, and the call ends with their refusal. */
TEST(relogin, logins_are_spaced)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    c.revoked = 1000000;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAUTHENTICATED);
    CHECK(c.logins <= 14); /* The pauses double up to 4 s, so the deadline allows no more. */
    cluster_fake_stop(&c);
}

/* A service whose secret was removed stays below the nodes' limit of five failed logins, and
 * recovers with its first call after it gets a new secret. */
TEST(relogin, revoked_service)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    c.oldest_secret = 2;
    cluster_fake_revoke(&c);
    while (c.wrong < 3) {
        CHECK_EQ(get_many(&c, 20, count_result), 20);
    }
    CHECK_EQ(unlink("secret"), 0);
    for (int i = 0; i < 20; i++) {
        CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAUTHENTICATED);
    }
    CHECK(strstr(kluis_last_error(), "cannot log in: ") != NULL);
    CHECK(strstr(kluis_last_error(), "/secret: No such file") != NULL);
    CHECK(c.wrong < 5);
    put_file("secret", "good-2-\n");
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

/* The workers of one server fail together, so the nodes throttle their secret instead of refusing
 * it. The client still falls back on its previous secret, and takes up a new one at once. */
TEST(relogin, throttled_secret)
{
    struct kluis_secret *secret = NULL;
    struct cluster_fake c;

    cluster_fake_start(&c);
    c.throttles = true;
    as_service(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_revoke(&c); /* This comes first, so that one login serves both changes. */
    put_file("secret", "wrong\n");
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    CHECK_EQ(c.wrong, 1);

    c.oldest_secret = 2;
    cluster_fake_revoke(&c);
    CHECK_NE(kluis_secret_get(c.client, "team", "db", NULL, 2500, &secret), KLUIS_OK);
    CHECK(strstr(kluis_last_error(), "too many wrong tries") != NULL);
    put_file("secret", "good-2-\n");
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

/* A call with no_wait fails only after both secrets have been tried, and then does fail. */
TEST(relogin, no_wait_with_a_throttled_secret)
{
    const struct kluis_options options = {.no_wait = true};
    struct cluster_fake c;

    cluster_fake_start(&c);
    c.throttles = true;
    as_service(&c, &options);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_revoke(&c);
    put_file("secret", "wrong\n");
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);

    c.oldest_secret = 2;
    cluster_fake_revoke(&c);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAUTHENTICATED);
    CHECK(c.wrong <= 6);
    cluster_fake_stop(&c);
}

/* The refusal of the previous secret says nothing about a new one that was only throttled. */
TEST(relogin, valid_secret_is_throttled)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    c.oldest_secret = 2;
    c.busy = 1;
    put_file("secret", "good-2-\n");
    cluster_fake_revoke(&c);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    CHECK_EQ(c.wrong, 1);
    cluster_fake_stop(&c);
}

/* While the previous secret is throttled, a refused new one is tried at the usual long intervals,
 * so that it is neither throttled too nor forgotten. */
TEST(relogin, refused_secret_keeps_its_delays)
{
    struct kluis_secret *secret = NULL;
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    put_file("secret", "good-3-\n");
    cluster_fake_open(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    c.throttled_secret = "good-3-";
    c.oldest_secret = 3;
    cluster_fake_revoke(&c);
    put_file("secret", "good-2-\n");
    CHECK_NE(kluis_secret_get(c.client, "team", "db", NULL, 2500, &secret), KLUIS_OK);
    CHECK(c.wrong <= 3);
    c.oldest_secret = 2;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

/* Every call of a disabled principal names that cause, whether or not the client has a token. */
TEST(relogin, disabled_principal)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    c.disabled = true;
    for (int i = 0; i < 6; i++) {
        if (i == 3) {
            as_service(&c, NULL);
        }
        CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAUTHENTICATED);
        CHECK_STR(kluis_last_reason(), "PRINCIPAL_DISABLED");
    }
    cluster_fake_stop(&c);
}

/* With no_wait, a call reports a login that cannot be served, and the next call tries again. */
TEST(relogin, no_wait_during_an_outage)
{
    const struct kluis_options options = {.no_wait = true};
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, &options);
    c.down = true;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAVAILABLE);
    CHECK(strstr(kluis_last_error(), "cannot log in: ") != NULL);
    c.down = false;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

/* ---- refusals and outages ---- */

/* Fills a cache whose value is too old for a hit, and may be served during an outage. */
static void start_cached(struct cluster_fake *c)
{
    const struct kluis_cache_options options = {
        .size = sizeof options, .max_age_ms = 1, .outage_ms = 3600000};
    struct kluis_secret *secret = NULL;

    cluster_fake_start(c);
    c->waits = UINT32_MAX;
    as_service(c, NULL);
    CHECK_EQ(kluis_cache_enable(c->client, &options), KLUIS_OK);
    CHECK_EQ(kluis_secret_get(c->client, "team", "db", NULL, 0, &secret), KLUIS_OK);
    kluis_secret_free(secret);
}

static enum kluis_status get_briefly(struct cluster_fake *c)
{
    struct kluis_secret *secret = NULL;
    enum kluis_status st;

    (void)usleep(2000);
    st = kluis_secret_get(c->client, "team", "db", NULL, 1200, &secret);
    kluis_secret_free(secret);
    return st;
}

TEST(relogin, revoked_token_is_a_refusal_while_logins_are_unavailable)
{
    struct cluster_fake c;

    start_cached(&c);
    c.down = true;
    cluster_fake_revoke(&c);
    CHECK_EQ(get_briefly(&c), KLUIS_UNAUTHENTICATED);
    c.down = false;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

/* A token also expires during a long outage, so the login decides whether the client is refused. */
TEST(relogin, expired_token_is_a_refusal_only_if_the_login_is_rejected)
{
    for (int outage = 0; outage < 2; outage++) {
        struct cluster_fake c;

        start_cached(&c);
        c.down = outage;
        c.throttles = true;
        c.oldest_secret = 2;
        (void)pthread_mutex_lock(&c.client->lock);
        c.client->token->expires_ms = 1;
        (void)pthread_mutex_unlock(&c.client->lock);
        cluster_fake_revoke(&c);
        CHECK_EQ(get_briefly(&c), outage ? KLUIS_OK : KLUIS_UNAUTHENTICATED);
        cluster_fake_stop(&c);
    }
}

/* ---- replaced files ---- */

enum way { SECRET_FILE, TOKEN_FILE, SESSION, CERTIFICATE, ISSUER_FILE, SECRET, PASSWORD, WAYS };

/* Writes the nth credential of that way to a file. */
static void put_credential(struct cluster_fake *c, enum way way, const char *path, unsigned n,
                           EVP_PKEY *key)
{
    char text[256];

    if (way == CERTIFICATE) {
        put_key(path, key);
        return;
    }
    if (way == SESSION) {
        (void)snprintf(text, sizeof text, "name = ann\ntoken = good-%u-\nendpoint = %s\n", n,
                       c->follower.address);
    } else {
        (void)snprintf(text, sizeof text, "good-%u-ann\n", n);
    }
    put_file(path, text);
}

/* Opens a client that logs in from the file kluis/session, whatever that holds. */
static void open_as(struct cluster_fake *c, enum way way, const struct kluis_options *options)
{
    static const char *const variables[WAYS] = {[SECRET_FILE] = "KLUIS_CLIENT_SECRET_FILE",
                                                [TOKEN_FILE] = "KLUIS_TOKEN_FILE",
                                                [CERTIFICATE] = "KLUIS_CLIENT_CERTIFICATE_FILE"};
    static const struct kluis_credentials explicit[WAYS] = {
        [ISSUER_FILE] = {.token_file = "kluis/session"},
        [SECRET] = {.client_id = "app", .secret = "good-1-"},
        [PASSWORD] = {.client_id = "ann", .password = "good-1-"}};

    if (variables[way] != NULL) {
        CHECK_EQ(setenv(variables[way], "kluis/session", 1), 0);
        CHECK_EQ(setenv("KLUIS_CLIENT_ID", "app", 1), 0);
    }
    cluster_fake_open(c, options);
    if (way == ISSUER_FILE || way == SECRET || way == PASSWORD) {
        CHECK_EQ(kluis_login(c->client, &explicit[way], 0, NULL), KLUIS_OK);
    }
}

/* Lets a credential's file go missing, be empty and be half-written, with a new login each time. */
static void damage(struct cluster_fake *c, const char *path)
{
    static const char *const contents[] = {NULL, "", "goo", "-----BEGIN PRIVATE KEY-----\nMII"};

    for (size_t i = 0; i < COUNT(contents); i++) {
        if (contents[i] == NULL) {
            CHECK_EQ(unlink(path), 0);
        } else {
            put_file(path, contents[i]);
        }
        cluster_fake_revoke(c);
        CHECK_EQ(cluster_fake_get(c), KLUIS_OK);
    }
}

/* Each file is rewritten, renamed into place and swapped as Kubernetes does it, while the old
 * credential and its tokens become invalid. The program has left its folder by then. */
TEST(relogin, files_are_replaced)
{
    EVP_PKEY *keys[] = {EVP_RSA_gen(2048), EVP_RSA_gen(2048)};

    for (enum way way = 0; way <= ISSUER_FILE; way++) {
        struct cluster_fake c;

        cluster_fake_start(&c);
        CHECK(mkdir("one", 0700) == 0 && mkdir("two", 0700) == 0 && symlink("one", "kluis") == 0);
        put_credential(&c, way, "one/session", 1, keys[1]);
        c.key = keys[1];
        open_as(&c, way, NULL);
        CHECK_EQ(chdir("two"), 0);
        CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
        for (unsigned n = 2; n <= 4; n++) {
            put_credential(&c, way, n == 2 ? "../one/session" : "session", n, keys[n % 2]);
            CHECK(n != 3 || rename("session", "../one/session") == 0);
            CHECK(n != 4 || (symlink("two", "../new") == 0 && rename("../new", "../kluis") == 0));
            c.oldest_secret = n;
            c.key = keys[n % 2];
            cluster_fake_revoke(&c);
            CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
        }
        if (way != TOKEN_FILE && way != SESSION) { /* This ends the pauses between logins. */
            CHECK_EQ(kluis_login(c.client, NULL, 0, NULL), KLUIS_OK);
        }
        damage(&c, "session");
        cluster_fake_stop(&c);
    }
    EVP_PKEY_free(keys[0]);
    EVP_PKEY_free(keys[1]);
}

static void check_token(struct cluster_fake *c, const char *authorization)
{
    CHECK_EQ(cluster_fake_get(c), KLUIS_OK);
    CHECK_STR(c->follower.authorization, authorization);
}

/* Repeats a read, which must succeed, until the client makes it with this token. */
static void await_token(struct cluster_fake *c, const char *authorization)
{
    const uint64_t until_ms = test_now_ms() + WAIT_MS;

    do {
        CHECK_EQ(cluster_fake_get(c), KLUIS_OK);
        CHECK(test_now_ms() < until_ms);
        (void)usleep(5000);
    } while (strcmp(c->follower.authorization, authorization) != 0);
}

/* A new token takes effect while the old one is still valid. The old one covers a new one that the
 * nodes refuse, but only until they have accepted it. */
TEST(relogin, token_file_changes_the_principal)
{
    struct cluster_fake c;
    unsigned version;

    cluster_fake_start(&c);
    put_file("token", "good-3-admin");
    CHECK_EQ(setenv("KLUIS_TOKEN_FILE", "token", 1), 0);
    cluster_fake_open(&c, NULL);
    version = c.client->principal_version;
    put_file("token", "goo");
    read_until(&c, &c.client->principal_version, version + 1);
    check_token(&c, "Bearer good-3-admin");
    version = c.client->principal_version;
    put_file("token", "good-1-reader");
    await_token(&c, "Bearer good-1-reader");
    CHECK(c.client->principal_version != version);
    c.oldest_secret = 2;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAUTHENTICATED);
    CHECK_STR(kluis_last_reason(), "TOKEN_UNKNOWN");
    cluster_fake_stop(&c);
}

/* The client gets its new token before the nodes know it, and the old token stays valid. */
TEST(relogin, refused_token_is_tried_again)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    c.oldest_secret = 2;
    put_file("token", "good-2-admin");
    CHECK_EQ(setenv("KLUIS_TOKEN_FILE", "token", 1), 0);
    cluster_fake_open(&c, NULL);
    put_file("token", "good-1-reader");
    /* The principal changes with the new token, with the fallback, and twice for a second try. */
    read_until(&c, &c.client->principal_version, c.client->principal_version + 4);
    check_token(&c, "Bearer good-2-admin");
    c.oldest_secret = 1;
    await_token(&c, "Bearer good-1-reader");
    cluster_fake_stop(&c);
}

TEST(relogin, token_of_an_issuer_changes_the_principal)
{
    const struct kluis_credentials credentials = {.token_file = "token"};
    struct cluster_fake c;
    unsigned version;

    cluster_fake_start(&c);
    put_file("token", "good-1-ann");
    cluster_fake_open(&c, NULL);
    CHECK_EQ(kluis_login(c.client, &credentials, 0, NULL), KLUIS_OK);
    version = c.client->principal_version;
    put_file("token", "good-2-ann");
    cluster_fake_revoke(&c);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    CHECK_EQ(c.client->principal_version, version);
    put_file("token", "good-2-bob");
    read_until(&c, &c.client->principal_version, version + 1);
    cluster_fake_stop(&c);
}

TEST(relogin, session_of_another_cluster_is_not_sent)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    CHECK_EQ(mkdir("kluis", 0700), 0);
    put_credential(&c, SESSION, "kluis/session", 1, NULL);
    cluster_fake_open(&c, NULL);
    put_file("kluis/session", "name = ann\ntoken = good-2-\nendpoint = 127.0.0.1:1\n");
    c.oldest_secret = 2;
    CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAUTHENTICATED);
    CHECK_STR(c.follower.authorization, "Bearer good-1-");
    cluster_fake_stop(&c);
}

/* Standard input and other descriptors are read once, even if they are regular files. */
TEST(relogin, descriptors_are_read_once)
{
    static const char *const names[] = {"-", "/dev/stdin", "/proc/self/fd/0"};
    const int before = dup(STDIN_FILENO);

    for (size_t i = 0; i < COUNT(names); i++) {
        struct cluster_fake c;

        cluster_fake_start(&c);
        put_file("-", "good-1-");
        CHECK(freopen("-", "r", stdin) != NULL);
        CHECK_EQ(setenv("KLUIS_CLIENT_ID", "app", 1), 0);
        CHECK_EQ(setenv("KLUIS_CLIENT_SECRET_FILE", names[i], 1), 0);
        cluster_fake_open(&c, NULL);
        put_file("-", "something else");
        CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
        CHECK_EQ(c.wrong, 0);
        cluster_fake_stop(&c);
    }
    CHECK(dup2(before, STDIN_FILENO) == STDIN_FILENO && close(before) == 0);
}

TEST(relogin, a_pipe_in_place_of_the_file_does_not_block)
{
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    CHECK(unlink("secret") == 0 && mkfifo("secret", 0600) == 0);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

/* OpenSSL asks for a password for any PEM block with these headers, even for a certificate. */
TEST(relogin, encrypted_certificate_block)
{
    EVP_PKEY *key = EVP_RSA_gen(2048);
    const struct kluis_credentials credentials = {.client_id = "app", .certificate_file = "pem"};
    struct cluster_fake c;
    FILE *f;

    cluster_fake_start(&c);
    c.key = key;
    put_key("pem", key);
    f = fopen("pem", "ae");
    CHECK(f != NULL && fputs("-----BEGIN CERTIFICATE-----\nProc-Type: 4,ENCRYPTED\n"
                             "DEK-Info: AES-128-CBC,00000000000000000000000000000000\n\n"
                             "AAAA\n-----END CERTIFICATE-----\n",
                             f) >= 0);
    CHECK_EQ(fclose(f), 0);
    cluster_fake_open(&c, NULL);
    CHECK_EQ(kluis_login(c.client, &credentials, 0, NULL), KLUIS_OK);
    cluster_fake_stop(&c);
    EVP_PKEY_free(key);
}

/* The managed identity endpoint gets its tokens in this way. */
TEST(relogin, tokens_for_other_services_follow_the_file)
{
    static const char *const contents[] = {"good-1-", "goo", "good-2-"};
    struct cluster_fake c;

    cluster_fake_start(&c);
    as_service(&c, NULL);
    for (size_t i = 0; i < COUNT(contents); i++) {
        struct kluis_login *login = NULL;

        put_file("secret", contents[i]);
        c.oldest_secret = i == 2 ? 2 : 1;
        CHECK_EQ(kluis_login_token(c.client, NULL, "https://vault.example", 0, &login), KLUIS_OK);
        kluis_login_free(login);
    }
    cluster_fake_stop(&c);
}

/* ---- every way to log in, with every option of a call ---- */

static enum kluis_status call_pinned(struct cluster_fake *c, const char *nodes)
{
    uint8_t *response = NULL;
    size_t n = 0;
    const enum kluis_status st =
        kluis_call(c->client, "/kluis.v1.Secrets/Get", "", 0, false, nodes, 0, &response, &n);

    kluis_bytes_free(response, n);
    return st;
}

static enum kluis_status pinned(struct cluster_fake *c)
{
    return call_pinned(c, c->follower.address);
}

static enum kluis_status pinned_to_a_list(struct cluster_fake *c)
{
    char list[80];

    (void)snprintf(list, sizeof list, "%s,%s", c->follower.address, c->leader.address);
    return call_pinned(c, list);
}

/* Returns the number of reads with this consistency that the nodes have seen. */
static unsigned reads_with(struct cluster_fake *c, Kluis__V1__Consistency consistency)
{
    const struct fake *nodes[] = {&c->leader, &c->follower};
    unsigned n = 0;

    for (size_t k = 0; k < COUNT(nodes); k++) {
        for (unsigned i = 0; i < nodes[k]->calls; i++) {
            n += nodes[k]->seen[i].consistency == consistency &&
                 strcmp(nodes[k]->seen[i].method, "/kluis.v1.Secrets/Get") == 0;
        }
    }
    return n;
}

static enum kluis_status quorum_next(struct cluster_fake *c)
{
    const struct kluis_read read = {KLUIS_READ_QUORUM, 0};
    const unsigned others = reads_with(c, KLUIS__V1__CONSISTENCY__LINEARIZABLE) +
                            reads_with(c, KLUIS__V1__CONSISTENCY__STALE);
    const enum kluis_status st =
        kluis_read_next(&read) == KLUIS_OK ? cluster_fake_get(c) : KLUIS_IO;

    CHECK_EQ(reads_with(c, KLUIS__V1__CONSISTENCY__LINEARIZABLE) +
                 reads_with(c, KLUIS__V1__CONSISTENCY__STALE),
             others);
    return st;
}

static enum kluis_status stale_next(struct cluster_fake *c)
{
    const struct kluis_read read = {KLUIS_READ_STALE, 5000};
    const enum kluis_status st =
        kluis_read_next(&read) == KLUIS_OK ? cluster_fake_get(c) : KLUIS_IO;
    struct kluis_served served;

    kluis_last_served(&served);
    CHECK(st != KLUIS_OK || served.stale);
    return st;
}

static enum kluis_status written(struct cluster_fake *c)
{
    return kluis_secret_set(c->client, "team", "db", "x", 1, NULL, 0, NULL);
}

static enum kluis_status asynchronous(struct cluster_fake *c)
{
    return get_many(c, 3, count_result) == 0 ? KLUIS_OK : KLUIS_INTERNAL;
}

static void get_again(void *arg, enum kluis_status status, struct kluis_secret *secret,
                      const char *error)
{
    struct batch *b = arg;

    (void)error;
    b->failed += status != KLUIS_OK;
    kluis_secret_free(secret);
    cluster_fake_revoke(b->cluster);
    CHECK_EQ(kluis_secret_get_async(b->cluster->client, "team", "db", NULL, 0, count_result, b),
             KLUIS_OK);
}

static enum kluis_status in_a_callback(struct cluster_fake *c)
{
    return get_many(c, 1, get_again) == 0 ? KLUIS_OK : KLUIS_INTERNAL;
}

static enum kluis_status event_wait(struct cluster_fake *c)
{
    const struct kluis_event_wait wait = {.size = sizeof wait, .wait_ms = 1000};
    struct kluis_events *events = NULL;
    const enum kluis_status st = kluis_events_wait(c->client, "team", &wait, 0, &events);

    kluis_events_free(events);
    return st;
}

/* Makes each kind of call as a client's first, and again after a revocation. */
TEST(relogin, every_way_with_every_option)
{
    static const struct kluis_options options[] = {{.brief = false},
                                                   {.no_wait = true},
                                                   {.read = {KLUIS_READ_STALE, 5000}},
                                                   {.read = {KLUIS_READ_QUORUM, 0}, .brief = true}};
    static enum kluis_status (*const calls[])(struct cluster_fake *) = {
        cluster_fake_get, pinned,       pinned_to_a_list, quorum_next, stale_next,
        written,          asynchronous, in_a_callback,    event_wait};
    EVP_PKEY *key = EVP_RSA_gen(2048);

    for (enum way way = 0; way < WAYS; way++) {
        struct cluster_fake c;

        cluster_fake_start(&c);
        c.key = key;
        CHECK_EQ(mkdir("kluis", 0700), 0);
        put_credential(&c, way, "kluis/session", 1, key);
        for (size_t i = 0; i < COUNT(options) * COUNT(calls); i++) {
            /* The callback revokes the token itself, and a third login would have to pause. */
            const int rounds = calls[i % COUNT(calls)] == in_a_callback ? 1 : 2;

            open_as(&c, way, &options[i / COUNT(calls)]);
            for (int round = 0; round < rounds; round++) {
                if (calls[i % COUNT(calls)](&c) != KLUIS_OK) {
                    fail_msg("way %d, options %zu, call %zu, round %d: %s", (int)way,
                             i / COUNT(calls), i % COUNT(calls), round, kluis_last_error());
                }
                cluster_fake_revoke(&c);
            }
        }
        cluster_fake_stop(&c);
    }
    EVP_PKEY_free(key);
}
