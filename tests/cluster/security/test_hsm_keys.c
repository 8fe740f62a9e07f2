/* Tests HSM keys on real nodes, each of which has its own SoftHSM token. */
#include "common/formats/recovery_file.h"
#include "tests/cluster/harness/tokens.h"
#include "tests/lib/byok.h"
#include "tests/lib/softhsm.h"
#include "tests/lib/test.h"

#include <glob.h>
#include <openssl/ec.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>
#include <signal.h>
#include <unistd.h>

#define VAULT "team"

enum {
    NODES = 3,
    VAULT_GROUP = 1,
    CALL_MS = 60000,
    LOOK_MS = 20,
    TEXT_LEN = 4096,
    PATH_LEN = 1024
};

static const uint8_t digest[32] = "what is signed here";

static void check_says(const char *text, const char *words)
{
    if (strstr(text, words) == NULL) {
        fail_msg("\"%s\" does not say \"%s\"", text, words);
    }
}

static void check_error(enum kluis_status st, enum kluis_status want, const char *words)
{
    check_says(kluis_last_error(), words);
    CHECK_EQ(st, want);
}

static enum kluis_status create(struct tokens *t, const char *name, const char *type)
{
    return kluis_key_create(t->client, VAULT, name, &(struct kluis_key_options){.type = type},
                            CALL_MS, NULL);
}

static enum kluis_status sign(struct tokens *t, const char *name)
{
    struct kluis_crypted *out = NULL;
    enum kluis_status st =
        kluis_key_sign(t->client, VAULT, name, NULL, "ES256", digest, sizeof digest, CALL_MS, &out);

    kluis_crypted_free(out);
    return st;
}

static EVP_PKEY *public_of(struct tokens *t, const char *name)
{
    struct kluis_key *key = NULL;
    EVP_PKEY *public;

    CHECK_EQ(kluis_key_get(t->client, VAULT, name, NULL, CALL_MS, &key), KLUIS_OK);
    CHECK_STR(key->type, "RSA-HSM");
    public = byok_public(kl_bytes_of(key->n, key->n_len), kl_bytes_of(key->e, key->e_len));
    kluis_key_free(key);
    return public;
}

/* Checks with OpenSSL that the key's signature verifies against `public`. */
static void check_signature(struct kluis_client *client, const char *vault, const char *name,
                            const char *version, EVP_PKEY *public)
{
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new(public, NULL);
    struct kluis_crypted *out = NULL;

    CHECK_EQ(
        kluis_key_sign(client, vault, name, version, "RS256", digest, sizeof digest, CALL_MS, &out),
        KLUIS_OK);
    CHECK_EQ(EVP_PKEY_verify_init(ctx), 1);
    CHECK_EQ(EVP_PKEY_CTX_set_signature_md(ctx, EVP_sha256()), 1);
    CHECK_EQ(EVP_PKEY_verify(ctx, out->value, out->value_len, digest, sizeof digest), 1);
    kluis_crypted_free(out);
    EVP_PKEY_CTX_free(ctx);
}

static uint64_t usage(struct tokens *t, const char *vault)
{
    uint64_t n = 0;

    CHECK_EQ(kluis_key_hsm_usage(t->client, vault, CALL_MS, &n), KLUIS_OK);
    return n;
}

/* Waits until the vault's HSM usage count is `want`, because a use may be recorded in the
 * background. */
static void await_usage(struct tokens *t, uint64_t want)
{
    for (unsigned ms = 0; ms < CALL_MS && usage(t, VAULT) != want; ms += LOOK_MS) {
        harness_sleep_ms(LOOK_MS);
    }
    CHECK_EQ(usage(t, VAULT), want);
}

/* Opens a client that is served only by the given node. */
static struct kluis_client *client_of(struct tokens *t, unsigned node)
{
    const char *endpoint = cluster_endpoint(t->cluster, node);
    const struct kluis_options options = {.endpoints = &endpoint,
                                          .endpoints_n = 1,
                                          .ca_file = cluster_ca(t->cluster),
                                          .token = cluster_token(t->cluster),
                                          .read = {.consistency = KLUIS_READ_STALE},
                                          .brief = true};
    struct kluis_client *client = NULL;

    CHECK(cluster_digests_agree(t->cluster, t->client, VAULT_GROUP, CALL_MS));
    CHECK_EQ(kluis_open(&options, &client, NULL, 0), KLUIS_OK);
    return client;
}

static size_t read_file(const char *path, char *out, size_t len)
{
    FILE *f = fopen(path, "re");
    const size_t n = f == NULL ? 0 : fread(out, 1, len - 1, f);

    out[n] = '\0';
    if (f != NULL) {
        (void)fclose(f);
    }
    return n;
}

/* Returns the process id of one of the node's kluisd-hsm helpers, which load the PKCS#11 module. */
static long helper_of(pid_t node)
{
    char text[TEXT_LEN];
    glob_t found;
    long helper = 0;

    CHECK_EQ(glob("/proc/[0-9]*/stat", 0, NULL, &found), 0);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        const char *name = read_file(found.gl_pathv[i], text, sizeof text) == 0
                               ? NULL
                               : strstr(text, "(kluisd-hsm) ");

        if (name != NULL && strtol(name + strlen("(kluisd-hsm) S"), NULL, 10) == node) {
            helper = strtol(text, NULL, 10);
        }
    }
    globfree(&found);
    CHECK(helper != 0);
    return helper;
}

static void await_end(long pid)
{
    char path[64];
    char text[TEXT_LEN];
    unsigned ms = 0;

    (void)snprintf(path, sizeof path, "/proc/%ld/stat", pid);
    while (read_file(path, text, sizeof text) != 0 && strstr(text, "(kluisd-hsm) Z") == NULL) {
        CHECK((ms += LOOK_MS) < CALL_MS);
        harness_sleep_ms(LOOK_MS);
    }
}

static void check_backups(struct tokens *t, const char *first, EVP_PKEY *public)
{
    const char *dir = test_dir();
    struct kluis_blob *blob = NULL;
    char path[PATH_LEN];
    char out[TEXT_LEN];

    CHECK_EQ(kluis_key_backup(t->client, VAULT, "rsa", CALL_MS, &blob), KLUIS_OK);
    CHECK_EQ(kl_get_be32((const uint8_t *)blob->data + 8), 4 + KL_CARRIES_KEY);
    cluster_make_vault(t->client, "other");
    CHECK_EQ(kluis_key_restore(t->client, "other", blob->data, blob->len, CALL_MS, NULL), KLUIS_OK);
    kluis_blob_free(blob);
    CHECK_EQ(usage(t, "other"), 0);
    check_signature(t->client, "other", "rsa", first, public);
    CHECK_EQ(usage(t, "other"), 1);

    (void)snprintf(path, sizeof path, "%s/team.backup", dir);
    CHECK_EQ(cluster_cli(t->cluster,
                         (const char *[]){"vault", "backup", "--name", VAULT, "--file", path, NULL},
                         out, sizeof out),
             0);
    cluster_make_vault(t->client, "whole");
    CHECK_EQ(
        cluster_cli(t->cluster,
                    (const char *[]){"vault", "restore", "--name", "whole", "--file", path, NULL},
                    out, sizeof out),
        0);
    check_signature(t->client, "whole", "rsa", first, public);
}

TEST(hsm_keys, made_once_used_everywhere)
{
    struct kluis_key *first = NULL;
    struct kluis_key *second = NULL;
    struct kluis_served served;
    struct tokens t;
    EVP_PKEY *public;
    char out[TEXT_LEN];
    unsigned leader;
    long helper;

    tokens_begin(&t, NODES, VAULT);
    CHECK_EQ(kluis_key_create(t.client, VAULT, "rsa",
                              &(struct kluis_key_options){.type = "rsa-hsm"}, CALL_MS, &first),
             KLUIS_OK);
    public = public_of(&t, "rsa");
    CHECK_EQ(usage(&t, VAULT), 0);
    for (unsigned i = 0; i < NODES; i++) {
        struct kluis_client *client = client_of(&t, i);

        check_signature(client, VAULT, "rsa", NULL, public);
        kluis_last_served(&served);
        CHECK_EQ(served.node_id, i + 1);
        kluis_close(client);
    }
    await_usage(&t, 1);
    CHECK_EQ(create(&t, "ec", "EC-HSM"), KLUIS_OK);
    CHECK_EQ(sign(&t, "ec"), KLUIS_OK);

    leader = (unsigned)cluster_leader(t.cluster, t.client, VAULT_GROUP, CALL_MS);
    helper = helper_of(cluster_pid(t.cluster, leader));
    cluster_kill(t.cluster, leader);
    await_end(helper);
    check_signature(t.client, VAULT, "rsa", NULL, public);
    CHECK_EQ(sign(&t, "ec"), KLUIS_OK);
    CHECK_EQ(kluis_key_rotate(t.client, VAULT, "rsa", CALL_MS, &second), KLUIS_OK);
    CHECK_STR(second->type, "RSA-HSM");
    CHECK(memcmp(first->n, second->n, first->n_len) != 0);
    /* A deleted key still counts as used. */
    CHECK_EQ(kluis_key_delete(t.client, VAULT, "ec", CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(cluster_cli(t.cluster,
                         (const char *[]){"key", "hsm-usage", "--vault-name", VAULT, "--query",
                                          "versionsUsed", "-o", "tsv", NULL},
                         out, sizeof out),
             0);
    CHECK_STR(out, "2\n");
    check_backups(&t, first->version, public);
    kluis_key_free(first);
    kluis_key_free(second);
    EVP_PKEY_free(public);
    tokens_end(&t);
}

static void write_file(const char *path, struct kl_bytes content)
{
    FILE *f = fopen(path, "we");

    CHECK(f != NULL);
    CHECK_EQ(fwrite(content.ptr, 1, content.len, f), content.len);
    CHECK_EQ(fclose(f), 0);
}

/* Runs `kluis key import` with the extra arguments `how`, and checks its success and that its
 * output (the key type or an error) contains `words`. */
static void check_import(struct tokens *t, const char *const how[4], int code, const char *words)
{
    const char *const all[] = {"key",  "import",  "--vault-name", VAULT,  "--name",
                               "cli",  "--query", "[key.kty]",    "-o",   "json",
                               how[0], how[1],    how[2],         how[3], NULL};
    char out[TEXT_LEN];
    const int ended = cluster_cli(t->cluster, all, out, sizeof out);

    check_says(out, words);
    CHECK_EQ(ended != 0, code != 0);
}

static const char *pem_file(char path[PATH_LEN])
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    FILE *f;

    (void)snprintf(path, PATH_LEN, "%s/key.pem", test_dir());
    f = fopen(path, "we");
    CHECK_EQ(PEM_write_PrivateKey(f, key, NULL, NULL, 0, NULL, NULL), 1);
    CHECK_EQ(fclose(f), 0);
    EVP_PKEY_free(key);
    return path;
}

static void restart(struct tokens *t, const char *configuration)
{
    cluster_signal(t->cluster, 0, SIGTERM);
    CHECK_EQ(cluster_wait(t->cluster, 0, CALL_MS), 0);
    if (configuration != NULL) {
        write_file(cluster_config(t->cluster, 0), kl_bytes_str(configuration));
    }
    tokens_start(t, 0);
}

static void check_without_token(struct tokens *t)
{
    static char text[16384];
    struct kluis_key *key = NULL;
    char path[PATH_LEN];

    (void)read_file(cluster_config(t->cluster, 0), text, sizeof text);
    for (char *at = text; (at = strstr(at, "\npkcs11_")) != NULL;) {
        *++at = '#';
    }
    restart(t, text);
    check_error(sign(t, "hard"), KLUIS_NOT_ALLOWED, "at node 1, no token is configured");
    check_error(kluis_key_rotate(t->client, VAULT, "hard", CALL_MS, NULL), KLUIS_NOT_ALLOWED,
                "no token is configured");
    check_error(create(t, "more", "EC-HSM"), KLUIS_INVALID_ARGUMENT, "no token is configured");
    CHECK_EQ(kluis_key_get(t->client, VAULT, "hard", NULL, CALL_MS, &key), KLUIS_OK);
    kluis_key_free(key);
    CHECK_EQ(sign(t, "soft"), KLUIS_OK);
    /* Without an HSM, an import that asks for one stores no software key. */
    check_import(t, (const char *[]){"--pem-file", pem_file(path), "--protection", "hsm"}, 1,
                 "no token is configured");
    check_import(t, (const char *[]){"--pem-file", path, "--kty", "EC-HSM"}, 1,
                 "no token is configured");
}

/* The node itself keeps the versions of an HSM key in the HSM, so the caller need not read it. */
static void check_kept_in_token(struct tokens *t, const char *name)
{
    static const struct kluis_key_options options = {.type = "EC"};
    static const struct kluis_call_options call = {.size = sizeof call,
                                                   .flags = KLUIS_CALL_KEEP_HSM};
    struct kluis_key *created = NULL, *imported = NULL;
    char path[PATH_LEN], pem[TEXT_LEN];
    const size_t n = read_file(pem_file(path), pem, sizeof pem);

    CHECK_EQ(kluis_key_create_ex(t->client, VAULT, name, &options, &call, CALL_MS, &created),
             KLUIS_OK);
    CHECK_EQ(
        kluis_key_import_ex(t->client, VAULT, name, pem, n, NULL, NULL, &call, CALL_MS, &imported),
        KLUIS_OK);
    check_says(created->type, "EC-HSM");
    check_says(imported->type, "EC-HSM");
    kluis_key_free(created);
    kluis_key_free(imported);
}

/* Every problem with the PKCS#11 token is reported, and affects only HSM keys. */
TEST(hsm_keys, without_the_right_token)
{
    struct tokens t;

    tokens_begin(&t, 1, VAULT);
    CHECK_EQ(create(&t, "hard", "EC-HSM"), KLUIS_OK);
    CHECK_EQ(create(&t, "soft", "EC"), KLUIS_OK);
    check_kept_in_token(&t, "hard");
    softhsm_pull(t.dirs[0]);
    check_error(sign(&t, "hard"), KLUIS_IO, "no token with the label kluis");
    check_error(create(&t, "more", "RSA-HSM"), KLUIS_IO, "no token with the label kluis");
    CHECK_EQ(sign(&t, "soft"), KLUIS_OK);
    softhsm_write_pin(t.dirs[0], "");
    CHECK_EQ(
        cluster_run(t.cluster, 0,
                    (const char *[]){"--check", "--config", cluster_config(t.cluster, 0), NULL}),
        3);
    CHECK(cluster_log_has(t.cluster, 0, "must hold one line with the PIN"));
    softhsm_write_pin(t.dirs[0], "not-the-pin\n");
    softhsm_insert(t.dirs[0]);
    check_error(sign(&t, "hard"), KLUIS_NOT_ALLOWED, "refused the PIN");
    CHECK_EQ(usage(&t, VAULT), 0);
    softhsm_write_pin(t.dirs[0], SOFTHSM_PIN);
    CHECK_EQ(sign(&t, "hard"), KLUIS_OK);
    CHECK(!cluster_log_has(t.cluster, 0, "not-the-pin") &&
          !cluster_log_has(t.cluster, 0, SOFTHSM_PIN));

    tokens_make(&t, 0);
    restart(&t, NULL);
    check_error(sign(&t, "hard"), KLUIS_NOT_ALLOWED, "another wrap key");
    check_without_token(&t);
    tokens_end(&t);
}

static enum kluis_status import_blob(struct tokens *t, const char *kid, struct kl_bytes wrapped,
                                     const struct kluis_key_options *options)
{
    static char blob[BYOK_MAX];
    const struct kl_bytes file = byok_blob(kid, wrapped, blob);

    return kluis_key_import_byok(t->client, VAULT, "brought", file.ptr, file.len, options, CALL_MS,
                                 NULL);
}

/* Checks that a key exchange key can be used only for imports, and that this cannot be changed. */
static void check_exchange_key(struct tokens *t, struct kl_bytes wrapped)
{
    static const char *const operations[] = {"import", "decrypt"};
    const struct kluis_crypt in = {.algorithm = "RSA-OAEP", .value = wrapped.ptr, .value_len = 256};
    struct kluis_key_options options = {
        .type = "RSA-HSM", .operations = operations, .operations_n = 2};
    struct kluis_key_update update = {.operations = operations + 1, .operations_n = 1};
    struct kluis_crypted *out = NULL;
    struct kluis_key *key = NULL;

    check_error(kluis_key_decrypt(t->client, VAULT, "kek", NULL, &in, CALL_MS, &out),
                KLUIS_NOT_ALLOWED, "for imports only");
    check_error(kluis_key_update(t->client, VAULT, "kek", NULL, &update, CALL_MS, NULL),
                KLUIS_INVALID_ARGUMENT, "cannot be changed");
    update.operations = operations;
    check_error(kluis_key_update(t->client, VAULT, "brought", NULL, &update, CALL_MS, NULL),
                KLUIS_INVALID_ARGUMENT, "import operation is allowed only");
    check_error(kluis_key_create(t->client, VAULT, "k", &options, CALL_MS, NULL),
                KLUIS_INVALID_ARGUMENT, "import operation is allowed only");
    options =
        (struct kluis_key_options){.type = "RSA", .operations = operations, .operations_n = 1};
    check_error(kluis_key_create(t->client, VAULT, "k", &options, CALL_MS, NULL),
                KLUIS_INVALID_ARGUMENT, "import operation is allowed only");
    CHECK_EQ(kluis_key_rotate(t->client, VAULT, "kek", CALL_MS, &key), KLUIS_OK);
    CHECK_EQ(key->operations_n, 1);
    CHECK_STR(key->operations[0], "import");
    kluis_key_free(key);
    check_error(import_blob(t, "kluis://team/keys/kek", wrapped, NULL), KLUIS_INVALID_ARGUMENT,
                "this version of the key exchange key");
    update = (struct kluis_key_update){.set_enabled = true};
    CHECK_EQ(kluis_key_update(t->client, VAULT, "kek", NULL, &update, CALL_MS, NULL), KLUIS_OK);
    check_error(import_blob(t, "kluis://team/keys/kek", wrapped, NULL), KLUIS_NOT_ALLOWED,
                "enabled");
}

/* Checks that a version expires two days after its creation, and frees the key. */
static void check_two_days(struct kluis_key *key)
{
    const uint64_t expected_s = key->created_ms / 1000 + 2 * 86400ull;

    CHECK(key->expires_s > expected_s - 600 && key->expires_s < expected_s + 600);
    kluis_key_free(key);
}

/* A key exchange key expires after two days, unless the caller chose otherwise. */
static void check_exchange_key_expiry(struct tokens *t)
{
    static const char *const import[] = {"import"};
    const struct kluis_key_options dated = {
        .type = "RSA-HSM", .operations = import, .operations_n = 1, .expires_s = 4000000000};
    const struct kluis_key_update never = {.set_expires = true};
    struct kluis_key *key = NULL;

    CHECK_EQ(kluis_key_get(t->client, VAULT, "kek", NULL, CALL_MS, &key), KLUIS_OK);
    check_two_days(key); /* the version that a rotation made */
    CHECK_EQ(kluis_key_create(t->client, VAULT, "kek", &dated, CALL_MS, &key), KLUIS_OK);
    CHECK_EQ(key->expires_s, dated.expires_s);
    kluis_key_free(key);
    CHECK_EQ(kluis_key_update(t->client, VAULT, "kek", NULL, &never, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_key_rotate(t->client, VAULT, "kek", CALL_MS, &key), KLUIS_OK);
    CHECK_EQ(key->expires_s, 0);
    kluis_key_free(key);
}

TEST(hsm_keys, brought_in)
{
    static uint8_t plain[BYOK_MAX], bytes[BYOK_MAX];
    static char blob[BYOK_MAX];
    const char *const kid = "https://team.vault.example/keys/kek";
    EVP_PKEY *key = EVP_RSA_gen(2048);
    struct kl_bytes wrapped;
    struct tokens t;
    struct kluis_key *made = NULL;
    EVP_PKEY *exchange;
    char path[PATH_LEN];
    char out[TEXT_LEN];

    tokens_begin(&t, 1, VAULT);
    CHECK_EQ(cluster_cli(t.cluster,
                         (const char *[]){"key", "create", "--vault-name", VAULT, "--name", "kek",
                                          "--protection", "hsm", "--ops", "import", NULL},
                         out, sizeof out),
             0);
    CHECK_EQ(kluis_key_get(t.client, VAULT, "kek", NULL, CALL_MS, &made), KLUIS_OK);
    check_two_days(made);
    exchange = public_of(&t, "kek");
    wrapped = byok_wrap(exchange, byok_plain(key, plain), bytes);
    CHECK_EQ(import_blob(&t, kid, wrapped, NULL), KLUIS_OK);
    check_signature(t.client, VAULT, "brought", NULL, key);
    await_usage(&t, 2);
    check_error(import_blob(&t, "https://team.vault.example/keys/none", wrapped, NULL),
                KLUIS_INVALID_ARGUMENT, "key none, which is not in this vault");
    check_error(import_blob(&t, "https://team.vault.example/keys/brought", wrapped, NULL),
                KLUIS_INVALID_ARGUMENT, "only operation is import");
    check_error(import_blob(&t, kid, wrapped, &(struct kluis_key_options){.curve = "P-256"}),
                KLUIS_INVALID_ARGUMENT, "curve");

    check_import(&t, (const char *[]){"--pem-file", pem_file(path), "--protection", "hsm"}, 0,
                 "\"EC-HSM\"");
    /* A new version stays in the HSM unless an option says otherwise. */
    check_import(&t, (const char *[]){"--pem-file", path, "--kty", "EC"}, 0, "\"EC-HSM\"");
    check_import(&t, (const char *[]){"--pem-file", path, "--protection", "software"}, 0, "\"EC\"");
    check_import(&t, (const char *[]){"--pem-file", path, "--kty", "RSA-HSM"}, 1,
                 "whose type is EC-HSM");
    write_file(path, byok_blob(kid, byok_wrap(exchange, kl_bytes_of(digest, 24), plain), blob));
    check_import(&t, (const char *[]){"--byok-file", path, "--kty", "oct-HSM"}, 0, "\"oct-HSM\"");
    check_exchange_key(&t, wrapped);
    check_exchange_key_expiry(&t);
    EVP_PKEY_free(exchange);
    EVP_PKEY_free(key);
    tokens_end(&t);
}
