/*
 * Tests that --encoding, --id, --overwrite, -g, -l, --subscription, tags and dates have the same
 * meaning as in az. The scripted node stores one secret.
 */
#include "tests/unit/client/cli_run.h"

#include "client/cli/util/util.h"
#include "client/lib/request.h"

#include <string.h>

/* ---------------------------------------------------------------- the scripted node */

/* The last Set request, from which the node answers Get requests. */
static Kluis__V1__SecretSetRequest *kept;

static void keep(struct fake_call *c)
{
    Kluis__V1__SecretSetResponse r = KLUIS__V1__SECRET_SET_RESPONSE__INIT;
    Kluis__V1__Secret secret = KLUIS__V1__SECRET__INIT;

    if (kept != NULL) {
        kluis__v1__secret_set_request__free_unpacked(kept, NULL);
    }
    kept = kluis__v1__secret_set_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    CHECK(kept != NULL);
    secret.name = kept->name;
    secret.vault = kept->vault;
    secret.tags = kept->tags;
    secret.n_tags = kept->n_tags;
    r.secret = &secret;
    fake_ok(c, &r);
}

static void bring(struct fake_call *c)
{
    Kluis__V1__SecretGetRequest *request =
        kluis__v1__secret_get_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__SecretGetResponse r = KLUIS__V1__SECRET_GET_RESPONSE__INIT;
    Kluis__V1__Secret secret = KLUIS__V1__SECRET__INIT;

    CHECK(request != NULL && kept != NULL);
    secret.vault = request->vault;
    secret.name = request->name;
    secret.version = request->version;
    secret.value = kept->value;
    secret.content_type = kept->content_type;
    secret.tags = kept->tags;
    secret.n_tags = kept->n_tags;
    r.secret = &secret;
    fake_ok(c, &r);
    kluis__v1__secret_get_request__free_unpacked(request, NULL);
}

static void serve(struct fake_call *c)
{
    if (strcmp(c->call->method, "/kluis.v1.Secrets/Set") == 0) {
        keep(c);
    } else {
        CHECK_STR(c->call->method, "/kluis.v1.Secrets/Get");
        bring(c);
    }
}

static void stop(struct stage *s)
{
    stage_stop(s);
    kluis__v1__secret_set_request__free_unpacked(kept, NULL);
    kept = NULL;
}

static const char *tag(const char *key)
{
    for (size_t i = 0; i < kept->n_tags; i++) {
        if (strcmp(kept->tags[i]->key, key) == 0) {
            return kept->tags[i]->value;
        }
    }
    return NULL;
}

/* Runs a command line and checks that it succeeds. Standard error must contain `err`, or be empty
 * if that is NULL. */
static struct run done(struct stage *s, const char *line, const char *err)
{
    struct run r = run(&s->env, line);

    if (r.code != KL_CLI_OK || (err == NULL ? r.err_len != 0 : strstr(r.err, err) == NULL)) {
        fail_msg("kluis %s: %d\n%s%s", line, r.code, r.out, r.err);
    }
    return r;
}

static void refused(struct stage *s, const char *line, int code, const char *err)
{
    unsigned calls = s->node.calls;
    struct run r = run(&s->env, line);

    if (r.code != code || strstr(r.err, err) == NULL) {
        fail_msg("kluis %s: %d\n%s%s", line, r.code, r.out, r.err);
    }
    CHECK_EQ(r.out_len, 0);
    CHECK_EQ(s->node.calls, calls);
    run_free(&r);
}

/* ---------------------------------------------------------------- --encoding */

struct way {
    const char *encoding;
    struct kl_bytes file, value;
};
#define BYTES(text)                                                                                \
    {                                                                                              \
        (const uint8_t *)(text), sizeof(text) - 1                                                  \
    }

/* A file is stored as the same value and tag as az would store, and a download recreates the
 * file. */
TEST(az, encodings_there_and_back)
{
    static const struct way ways[] = {
        {"utf-8", BYTES("h\xc3\xa9llo\r\n"), BYTES("h\xc3\xa9llo\r\n")},
        {"ascii", BYTES("pw\n"), BYTES("pw\n")},
        {"utf-16le", BYTES("\xff\xfeh\0\xe9\0\x3d\xd8\0\xde\r\0\n\0"),
         BYTES("h\xc3\xa9\xf0\x9f\x98\x80\r\n")},
        {"utf-16be", BYTES("\xfe\xff\0h\x20\xac"), BYTES("h\xe2\x82\xac")},
        {"base64", BYTES("a\0b\377"), BYTES("YQBi/w==")},
        {"hex", BYTES("a\0b\377"), BYTES("610062ff")},
        {"base64", BYTES(""), BYTES("")},
    };
    struct stage s;
    char path[300];
    char line[1024];
    struct run r;

    stage_start(&s, serve);
    (void)snprintf(path, sizeof path, "%s/file", s.dir);
    for (size_t i = 0; i < sizeof ways / sizeof ways[0]; i++) {
        const struct way *w = &ways[i];

        write_file(path, w->file.ptr, w->file.len);
        (void)snprintf(line, sizeof line,
                       "secret set --vault-name t -n n --file %s --encoding %s --tags a=1 -o none",
                       path, w->encoding);
        r = done(&s, line, NULL);
        run_free(&r);
        CHECK_EQ(kept->value.len, w->value.len);
        CHECK(kl_bytes_eq(kl_bytes_of(kept->value.data, kept->value.len), w->value));
        CHECK_STR(tag("file-encoding"), w->encoding);
        CHECK_STR(tag("a"), "1");
        r = done(&s, "secret download --vault-name t -n n --file -", NULL);
        CHECK_EQ(r.out_len, w->file.len);
        CHECK_MEM(r.out, w->file.ptr, w->file.len);
        run_free(&r);
        /* With --encoding utf-8, the download is the stored value, regardless of the tag. */
        r = done(&s, "secret download --vault-name t -n n --file - --encoding utf-8", NULL);
        CHECK_EQ(r.out_len, w->value.len);
        CHECK_MEM(r.out, w->value.ptr, w->value.len);
        run_free(&r);
    }
    stop(&s);
}

/* A download with --encoding base64 decodes a secret that is marked as base64 or PKCS#12. It
 * encodes any other secret, and prints a note. */
TEST(az, base64_as_the_secret_says)
{
    static const struct {
        const char *set, *download, *wanted, *err;
    } cases[] = {
        {"--value c2VjcmV0 --encoding base64", "", "secret", NULL},
        {"--value c2VjcmV0 --encoding base64", "--encoding base64", "secret", NULL},
        {"--value c2VjcmV0 --content-type application/x-pkcs12", "--encoding base64", "secret",
         NULL},
        {"--value c2VjcmV0 --content-type application/x-pkcs12", "", "c2VjcmV0", NULL},
        {"--value c2VjcmV0", "", "c2VjcmV0", NULL},
        {"--value secret", "--encoding base64", "c2VjcmV0", "the secret is not marked as base64"},
        {"--value secret", "--encoding hex", "736563726574", "the secret is not marked as hex"},
        {"--value 736563726574 --encoding hex", "--encoding hex", "secret", NULL},
        {"--value 736563726574 --encoding hex", "--encoding base64", "NzM2NTYzNzI2NTc0",
         "encoded as base64"},
        {"--value pass! --tags file-encoding=base64", "--encoding utf-8", "pass!", NULL},
        {"--value pass! --tags file-encoding=latin1", "", "pass!", NULL},
        {"--value 'c2Vj cmV0' --encoding base64", "", "secret", NULL},
    };
    struct stage s;
    char line[300];
    struct run r;

    stage_start(&s, serve);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        (void)snprintf(line, sizeof line, "secret set --vault-name t -n n -o none %s",
                       cases[i].set);
        r = done(&s, line, NULL);
        run_free(&r);
        (void)snprintf(line, sizeof line, "secret download --vault-name t -n n --file - %s",
                       cases[i].download);
        r = done(&s, line, cases[i].err);
        CHECK_STR(r.out, cases[i].wanted);
        run_free(&r);
    }
    stop(&s);
}

/* A value that is not what its mark says gives no file. */
TEST(az, a_wrong_mark_stops_a_download)
{
    static const char *const cases[][3] = {
        {"pass! --tags file-encoding=base64", "", "n: the value is not base64"},
        {"pass! --content-type application/x-pkcs12", "--encoding base64",
         "download --encoding utf-8"},
        {"\xff --tags file-encoding=utf-16le", "", "the value is not UTF-8 text"},
    };
    struct stage s;
    char line[300];

    stage_start(&s, serve);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct run r;

        (void)snprintf(line, sizeof line, "secret set --vault-name t -n n -o none --value %s",
                       cases[i][0]);
        r = done(&s, line, NULL);
        run_free(&r);
        (void)snprintf(line, sizeof line, "secret download --vault-name t -n n --file - %s",
                       cases[i][1]);
        r = run(&s.env, line);
        CHECK_EQ(r.code, KL_CLI_BAD_INPUT);
        CHECK_EQ(r.out_len, 0);
        CHECK(strstr(r.err, cases[i][2]) != NULL);
        run_free(&r);
    }
    stop(&s);
}

/* A file that is invalid or too large in its encoding is rejected with advice. Without --encoding
 * every file is accepted, with a warning about a byte order mark. */
TEST(az, wrong_encodings)
{
    static const char big[KL_SECRET_VALUE_MAX / 4 * 3 + 1];
    static const struct {
        const char *encoding;
        struct kl_bytes file;
        const char *err;
    } cases[] = {
        {"utf-8", BYTES("\xff"), "is not valid utf-8; omit --encoding to store the file byte"},
        {"ascii", BYTES("\xc3\xa9"), "is not valid ascii"},
        {"utf-16le", BYTES("abc"), "is not valid utf-16le"},
        {"utf-16le", BYTES("\0\xd8"), "is not valid utf-16le"},
        {"utf-16le", BYTES("\xfe\xff\0a"), "is not valid utf-16le"},
        {"utf-16be", BYTES("\xdc\0\0a"), "is not valid utf-16be"},
        {"base64", {(const uint8_t *)big, sizeof big}, "may have at most 19200 bytes"},
        {"hex", {(const uint8_t *)big, sizeof big}, "may have at most 12800 bytes"},
    };
    struct stage s;
    char path[300];
    char line[1024];
    struct run r;

    stage_start(&s, serve);
    (void)snprintf(path, sizeof path, "%s/file", s.dir);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        write_file(path, cases[i].file.ptr, cases[i].file.len);
        (void)snprintf(line, sizeof line, "secret set --vault-name t -n n --file %s --encoding %s",
                       path, cases[i].encoding);
        refused(&s, line, KL_CLI_BAD_INPUT, cases[i].err);
    }
    refused(&s, "secret set --vault-name t -n n --value a! --encoding base64", KL_CLI_BAD_INPUT,
            "must already be in that encoding");
    refused(
        &s,
        "secret set --vault-name t -n n --value a --encoding utf-8 --tags 1 2 3 4 5 6 7 8 9 10 11 "
        "12 13 14 15",
        KL_CLI_BAD_INPUT, "at most 15 tags, and --encoding adds the tag file-encoding");
    refused(&s, "secret show --vault-name t -n n --encoding utf-16le", KL_CLI_USAGE,
            "utf-8, base64 or hex");
    (void)snprintf(line, sizeof line, "secret set --vault-name t -n n -o none --file %s", path);
    write_file(path, "\xff\xfeh\0", 4);
    r = done(&s, line, "--encoding utf-16le to store its text");
    run_free(&r);
    CHECK_EQ(kept->value.len, 4);
    CHECK_EQ(kept->n_tags, 0);
    write_file(path, "\xef\xbb\xbfpw", 5);
    r = done(&s, line, "begins with the byte order mark");
    run_free(&r);
    CHECK_EQ(kept->value.len, 5);
    r = run(&s.env, "secret download --vault-name t -n n --file - --encoding utf-16le");
    CHECK_EQ(r.code, KL_CLI_OK);
    run_free(&r);
    write_file(path, "\xff", 1);
    r = done(&s, line, NULL);
    run_free(&r);
    r = run(&s.env, "secret download --vault-name t -n n --file - --encoding utf-16le");
    CHECK_EQ(r.code, KL_CLI_BAD_INPUT);
    CHECK(strstr(r.err, "the value is not UTF-8 text") != NULL);
    run_free(&r);
    stop(&s);
}

/* Arbitrary bytes of any length survive a round trip through each binary encoding. */
TEST(az, values_there_and_back)
{
    uint64_t seed = test_seed();
    struct kl_cli cli = {.world = NULL};
    uint8_t bytes[64];

    for (size_t n = 0; n <= sizeof bytes; n++) {
        struct kl_bytes back;

        for (size_t i = 0; i < n; i++) {
            bytes[i] = (uint8_t)(test_random(&seed) >> 32);
        }
        CHECK(kl_cli_from_base64(&cli, kl_bytes_str(kl_cli_base64(&cli, bytes, n)), &back));
        CHECK(kl_bytes_eq(back, kl_bytes_of(bytes, n)));
        CHECK(kl_cli_from_hex(&cli, kl_bytes_str(kl_cli_hex(&cli, bytes, n)), &back));
        CHECK(kl_bytes_eq(back, kl_bytes_of(bytes, n)));
    }
    kl_cli_free_all(&cli);
}

TEST(az, what_is_no_base64)
{
    static const char *const bad[] = {
        "a", "ab", "abc", "ab=", "a===", "====", "ab=c", "ab==ab==", "ab-_", "abc=d"};
    struct kl_cli cli = {.world = NULL};
    struct kl_bytes out;

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        if (kl_cli_from_base64(&cli, kl_bytes_str(bad[i]), &out)) {
            fail_msg("%s is taken for base64", bad[i]);
        }
    }
    CHECK(!kl_cli_from_hex(&cli, kl_bytes_str("abc"), &out));
    CHECK(!kl_cli_from_hex(&cli, kl_bytes_str("0g"), &out));
    CHECK(!kl_cli_from_hex(&cli, kl_bytes_of("0\0", 2), &out));
    kl_cli_free_all(&cli);
}

/* ---------------------------------------------------------------- tags and dates */

/* Tags are parsed as in az: a key without "=" has an empty value, the last duplicate wins, and an
 * empty list means no tags. */
TEST(az, tags)
{
    struct stage s;
    struct run r;

    stage_start(&s, serve);
    r = done(&s, "secret set --vault-name t -n n --value x --tags owner a=1 a=2 b= c==d -o none",
             NULL);
    run_free(&r);
    CHECK_EQ(kept->n_tags, 4);
    CHECK_STR(tag("owner"), "");
    CHECK_STR(tag("a"), "2");
    CHECK_STR(tag("b"), "");
    CHECK_STR(tag("c"), "=d");
    r = done(&s, "secret set --vault-name t -n n --value x --tags -o none", NULL);
    run_free(&r);
    CHECK_EQ(kept->n_tags, 0);
    /* An update rejects --tags without a value, so that an empty shell variable does not remove
     * existing tags. */
    refused(&s, "secret set-attributes --vault-name t -n n --tags", KL_CLI_USAGE,
            "--tags needs a value");
    refused(&s, "vault update -n t --tags --enable-purge-protection", KL_CLI_USAGE,
            "--tags needs a value");
    stop(&s);
}

/* The command rejects --expires before --not-before locally, and names both options. */
TEST(az, dates)
{
    struct stage s;
    struct run r;

    stage_start(&s, serve);
    r = done(&s,
             "secret set --vault-name t -n n --value x --not-before 2030-01-01 --expires "
             "2030-01-01T05+03:00 -o none",
             NULL);
    run_free(&r);
    CHECK_EQ(kept->not_before_s, 1893456000);
    CHECK_EQ(kept->expires_s, 1893463200);
    refused(&s,
            "secret set --vault-name t -n n --value x --expires 2030-01-01 --not-before "
            "2030-01-01T00:00Z",
            KL_CLI_BAD_INPUT, "--expires must be later than --not-before: 2030-01-01 is not later");
    refused(
        &s,
        "secret set-attributes --vault-name t -n n --expires 2030-01-01 --not-before 2031-01-01",
        KL_CLI_BAD_INPUT, "--expires must be later than --not-before");
    stop(&s);
}

/* ---------------------------------------------------------------- --id, --overwrite */

/* An id that kluis prints can replace the vault, name and version options. */
TEST(az, ids_of_secrets)
{
    static const char *const wrong[] = {
        "kluis://team",
        "kluis://team/secrets/",
        "kluis:///secrets/db",
        "kluis://team/keys/db",
        "team/secrets/db",
        "https://team.example.com/secrets/db",
        "db",
        "kluis://team/secrets/db/0/1",
    };
    struct stage s;
    char line[300];
    char id[200];
    struct run r;

    stage_start(&s, serve);
    r = done(&s, "secret set --vault-name team -n db --value x -o none", NULL);
    run_free(&r);
    r = done(&s,
             "secret show --id kluis://team/secrets/db/00000000000000000000000000000001 --query id",
             NULL);
    CHECK_STR(r.out, "kluis://team/secrets/db/00000000000000000000000000000001\n");
    (void)snprintf(id, sizeof id, "%.*s", (int)strcspn(r.out, "\n"), r.out);
    run_free(&r);
    (void)snprintf(line, sizeof line, "secret download --id %s --file -", id);
    r = done(&s, line, NULL);
    CHECK_STR(r.out, "x");
    run_free(&r);
    r = done(&s, "secret show --id kluis://team/secrets/db --query [vault,name,version] -o tsv",
             NULL);
    CHECK_STR(r.out, "team\ndb\n\n");
    run_free(&r);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        (void)snprintf(line, sizeof line, "secret show --id %s", wrong[i]);
        refused(&s, line, KL_CLI_USAGE, "--id must be kluis://VAULT/secrets/NAME");
    }
    refused(&s, "secret show --id kluis://team/secrets/db --vault-name team", KL_CLI_USAGE,
            "--id cannot be combined with");
    refused(&s, "secret show --name db", KL_CLI_USAGE, "--vault-name is required, or --id");
    r = done(&s, "secret show --help", NULL);
    CHECK(strstr(r.out, "Name of the vault. (required, or --id, or a default vault)") != NULL);
    run_free(&r);
    stop(&s);
}

static bool asked_for_db; /* Set when the node was asked for the secret "db" of the vault "team". */

static void note_and_refuse(struct fake_call *c)
{
    const void *payload = c->call->payload.data;
    size_t len = c->call->payload.len;

    asked_for_db = memmem(payload, len, "\x04team", 5) != NULL && memmem(payload, len,
                                                                         "\x02"
                                                                         "db",
                                                                         3) != NULL;
    fake_status(c, KL_FORBIDDEN);
}

/* Every command that names a secret accepts --id. */
TEST(az, ids_everywhere)
{
    static const char *const commands[] = {"set-attributes --enabled true", "show-deleted",
                                           "recover", "list-versions"};
    struct stage s;
    char line[300];

    stage_start(&s, note_and_refuse);
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        struct run r;

        asked_for_db = false;
        (void)snprintf(line, sizeof line, "secret %s --id kluis://team/secrets/db", commands[i]);
        r = run(&s.env, line);
        if (!asked_for_db) {
            fail_msg("%s: %s", line, r.err);
        }
        run_free(&r);
    }
    stage_stop(&s);
}

/* Scripts a secret with two versions, which a delete or purge removes together. */
static void serve_two(struct fake_call *c)
{
    Kluis__V1__Secret secret = KLUIS__V1__SECRET__INIT;
    Kluis__V1__Secret *list[1] = {&secret};
    Kluis__V1__SecretListVersionsResponse page = KLUIS__V1__SECRET_LIST_VERSIONS_RESPONSE__INIT;
    Kluis__V1__SecretGetDeletedResponse one = KLUIS__V1__SECRET_GET_DELETED_RESPONSE__INIT;

    secret.version = kl_pb_text("00000000000000000000000000000002");
    if (strcmp(c->call->method, "/kluis.v1.Secrets/ListVersions") == 0) {
        page.secrets = list;
        page.n_secrets = 1;
        page.newest_first = true;
        fake_ok(c, &page);
    } else {
        one.secret = &secret;
        fake_ok(c, &one); /* The same reply serves for Delete; the reply to Purge has no fields. */
    }
}

/* Delete and purge reject the id of an old version, because the user probably does not intend to
 * lose the whole secret. */
TEST(az, ids_of_old_versions)
{
    static const char *const commands[] = {"delete", "purge"};
    struct stage s;
    char line[300];
    struct run r;

    stage_start(&s, serve_two);
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        (void)snprintf(line, sizeof line, "secret %s -o none --id kluis://team/secrets/db/%032d",
                       commands[i], 1);
        r = run(&s.env, line);
        CHECK_EQ(r.code, KL_CLI_BAD_INPUT);
        CHECK(strstr(r.err, "--id names an old version of db, but all versions would be") != NULL);
        run_free(&r);
        CHECK_EQ(s.node.calls, i * 3 + 1);
        line[strlen(line) - 1] = '2';
        r = done(&s, line, NULL);
        run_free(&r);
        CHECK_EQ(s.node.calls, i * 3 + 3);
    }
    stage_stop(&s);
}

static char listed[64]; /* The vault that the last list request named. */

static void serve_list(struct fake_call *c)
{
    Kluis__V1__SecretListRequest *request =
        kluis__v1__secret_list_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__SecretListResponse r = KLUIS__V1__SECRET_LIST_RESPONSE__INIT;

    CHECK(request != NULL);
    (void)snprintf(listed, sizeof listed, "%s", request->vault);
    fake_ok(c, &r);
    kluis__v1__secret_list_request__free_unpacked(request, NULL);
}

/* List commands accept both forms of a vault's id, and the id of a secret in the vault. */
TEST(az, ids_of_vaults)
{
    static const char *const ids[] = {
        "kluis://team",
        "kluis://team/secrets/db/0",
        "/subscriptions/0/resourceGroups/default/providers/Microsoft.KeyVault/vaults/team",
        "/subscriptions/0/resourceGroups/vaults/providers/Microsoft.KeyVault/vaults/team",
    };
    struct stage s;
    char line[300];
    struct run r;

    stage_start(&s, serve_list);
    for (size_t i = 0; i < sizeof ids / sizeof ids[0]; i++) {
        listed[0] = '\0';
        (void)snprintf(line, sizeof line, "secret list --id %s --subscription any", ids[i]);
        r = done(&s, line, NULL);
        run_free(&r);
        CHECK_STR(listed, "team");
    }
    refused(&s, "secret list --id team", KL_CLI_USAGE, "kluis://VAULT or the id of a vault");
    stage_stop(&s);
}

TEST(az, overwrite)
{
    struct stage s;
    char path[300];
    char line[1024];
    char text[8] = "";
    struct run r;
    FILE *file;

    stage_start(&s, serve);
    (void)snprintf(path, sizeof path, "%s/there", s.dir);
    write_file(path, "old", 3);
    r = done(&s, "secret set --vault-name t -n n --value new! -o none", NULL);
    run_free(&r);
    (void)snprintf(line, sizeof line,
                   "secret download --vault-name t -n n --file %s --overwrite false", path);
    refused(&s, line, KL_CLI_LOCAL_IO, "already exists");
    (void)snprintf(line, sizeof line, "secret download --vault-name t -n n --file %s --overwrite",
                   path);
    r = done(&s, line, NULL);
    run_free(&r);
    file = fopen(path, "r");
    CHECK(file != NULL && fread(text, 1, sizeof text, file) == 4);
    CHECK_EQ(fclose(file), 0);
    CHECK_STR(text, "new!");
    stop(&s);
}

/* ---------------------------------------------------------------- vault filters */

static char changed[64]; /* The last called method that changes a vault. */

static void serve_vaults(struct fake_call *c)
{
    /* All methods that return a vault have this reply layout. */
    Kluis__V1__VaultGetResponse one = KLUIS__V1__VAULT_GET_RESPONSE__INIT;
    Kluis__V1__VaultListResponse all = KLUIS__V1__VAULT_LIST_RESPONSE__INIT;
    Kluis__V1__Vault vaults[2] = {KLUIS__V1__VAULT__INIT, KLUIS__V1__VAULT__INIT};
    Kluis__V1__Vault *list[2] = {&vaults[0], &vaults[1]};
    const char *method = strrchr(c->call->method, '/') + 1;

    for (size_t i = 0; i < 2; i++) {
        vaults[i].name = kl_pb_text(i == 0 ? "team" : "prod");
        vaults[i].resource_group = kl_pb_text(i == 0 ? "default" : "live");
        vaults[i].location = kl_pb_text("west");
        vaults[i].subscription = kl_pb_text("s1");
    }
    one.vault = &vaults[0];
    all.vaults = list;
    all.n_vaults = 2;
    if (strncmp(method, "List", 4) == 0) {
        fake_ok(c, &all);
        return;
    }
    if (strncmp(method, "Get", 3) != 0) {
        (void)snprintf(changed, sizeof changed, "%s", method);
    }
    fake_ok(c, &one);
}

/* A vault that does not match -g, -l or --subscription is not changed, and is omitted from
 * lists. */
TEST(az, places_of_vaults)
{
    static const char *const changes[] = {"update --tags a=1", "delete", "recover", "purge"};
    static const char *const methods[] = {"Update", "Delete", "Recover", "Purge"};
    struct stage s;
    char line[300];
    struct run r;

    stage_start(&s, serve_vaults);
    for (size_t i = 0; i < sizeof changes / sizeof changes[0]; i++) {
        changed[0] = '\0';
        (void)snprintf(line, sizeof line, "vault %s --name team -g other", changes[i]);
        r = run(&s.env, line);
        CHECK_EQ(r.code, KL_CLI_NOT_FOUND);
        CHECK(strstr(r.err, "there is no vault team in resource group other; it is in default") !=
              NULL);
        run_free(&r);
        CHECK_STR(changed, "");
        (void)snprintf(line, sizeof line,
                       "vault %s --name team -g Default -l west --subscription s1 -o none",
                       changes[i]);
        r = done(&s, line, NULL);
        run_free(&r);
        CHECK_STR(changed, methods[i]);
    }
    refused(&s, "vault delete --name team --query properties.vaultid", KL_CLI_USAGE,
            "did you mean vaultId");
    r = run(&s.env, "vault show --name team -l east");
    CHECK_EQ(r.code, KL_CLI_NOT_FOUND);
    CHECK(strstr(r.err, "in location east; it is in west") != NULL);
    run_free(&r);
    r = done(&s, "vault list -g live --query [].name", NULL);
    CHECK_STR(r.out, "prod\n");
    run_free(&r);
    r = done(&s, "vault list --subscription s1 --maxresults 1 --query [].name", NULL);
    CHECK_STR(r.out, "team\n");
    run_free(&r);
    r = done(&s, "vault list --subscription s2 --query [].name", NULL);
    CHECK_STR(r.out, "");
    run_free(&r);
    stage_stop(&s);
}
