/*
 * Tests --query: its output in each format, and which expressions are rejected before the command
 * runs.
 */
#include "tests/unit/client/fake.h"

#include "client/cli/jmespath/jmespath.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>

static const char list[] =
    "[{\"name\": \"db\", \"id\": \"kluis://t/db\", \"contentType\": null, \"size\": 1.25,"
    " \"attributes\": {\"enabled\": true, \"expires\": null},"
    " \"tags\": {\"cost-center\": \"7\", \"two words\": \"x\"}},"
    " {\"name\": \"a\\tb\\u0000c\", \"id\": \"kluis://t/a\", \"contentType\": \"text\", \"size\": "
    "2,"
    " \"attributes\": {\"enabled\": false, \"expires\": null}, \"tags\": {}}]";

static const struct kl_cli_column columns[] = {{"NAME", "name"}, {"SIZE", "size"}};

struct printed {
    char *out, *err;
    size_t out_len, err_len;
    int code;
};

/* Returns what a command with this JSON result prints. A NULL `output` means that --output is not
 * given. */
static struct printed print(const char *result, const char *query, const char *output)
{
    static const char *const names[] = {"table", "json", "tsv", "none"};
    struct printed p = {.code = -1};
    struct kl_cli_world world = {.in = stdin};
    struct kl_cli cli = {.world = &world, .command = &kl_cli_commands[0]};

    world.out = open_memstream(&p.out, &p.out_len);
    world.err = open_memstream(&p.err, &p.err_len);
    CHECK(world.out != NULL && world.err != NULL);
    cli.args.given[KL_OPT_QUERY] = query != NULL;
    cli.args.text[KL_OPT_QUERY] = query;
    cli.args.given[KL_OPT_OUTPUT] = output != NULL;
    for (size_t i = 0; output != NULL && strcmp(output, names[i]) != 0; i++) {
        cli.settings.output = (enum kl_cli_output)(i + 1);
    }
    p.code = kl_cli_query_read(&cli);
    if (p.code == KL_CLI_OK) {
        p.code = kl_cli_print(&cli, json_loads(result, JSON_ALLOW_NUL, NULL), columns, 2);
    }
    kl_jmespath_free(cli.query);
    kl_cli_free_all(&cli);
    CHECK_EQ(fclose(world.out), 0);
    CHECK_EQ(fclose(world.err), 0);
    return p;
}

static void printed_free(struct printed *p)
{
    free(p->out);
    free(p->err);
}

static void check_n(const char *query, const char *output, const char *wanted, size_t n)
{
    struct printed p = print(list, query, output);

    if (p.code != KL_CLI_OK || p.out_len != n || memcmp(p.out, wanted, n) != 0) {
        fail_msg("--query \"%s\" -o %s: %d\n%s%s", query, output, p.code, p.out, p.err);
    }
    CHECK_EQ(p.err_len, 0);
    printed_free(&p);
}
#define CHECK_PRINTED(query, output, wanted) check_n(query, output, wanted, sizeof(wanted) - 1)

/* A single string is printed without quotes as TSV or a table, and with quotes as JSON. */
TEST(query, one_value)
{
    CHECK_PRINTED("[?name=='db'] | [0].id", "tsv", "kluis://t/db\n");
    CHECK_PRINTED("[?name=='db'] | [0].id", "table", "kluis://t/db\n");
    CHECK_PRINTED("[?name=='db'] | [0].id", "json", "\"kluis://t/db\"\n");
    CHECK_PRINTED("[?name=='db'] | [0].id", "none", "");
    CHECK_PRINTED("length(@)", NULL, "2\n");
    CHECK_PRINTED("[0].size", "tsv", "1.25\n");
    CHECK_PRINTED("sum([].size)", "json", "3.25\n");
    CHECK_PRINTED("@[0].attributes.enabled", "tsv", "true\n");
    CHECK_PRINTED("[?name=='none'] | [0].id", "tsv", "\n");
    CHECK_PRINTED("[?name=='none'] | [0].id", "json", "null\n");
    CHECK_PRINTED("[-1].name", "tsv", "a\tb\0c\n");
}

/* Table columns are named after the keys of a multi-select, in order. Lists have no keys to use. */
TEST(query, rows)
{
    CHECK_PRINTED("[].{Name:name,enabled:attributes.enabled,Id:id} | [:1]", "table",
                  "Name  Enabled  Id\ndb    true     kluis://t/db\n");
    CHECK_PRINTED("[].{Name:name,Id:id}", "tsv", "db\tkluis://t/db\na\\tb\0c\tkluis://t/a\n");
    CHECK_PRINTED("[].[name,size,contentType]", "tsv", "db\t1.25\t\na\\tb\0c\t2\ttext\n");
    CHECK_PRINTED("[].[id,size]", "table",
                  "Column1       Column2\nkluis://t/db  1.25\nkluis://t/a   2\n");
    CHECK_PRINTED("[0].{a:name,b:tags}", "table", "A   B\ndb  cost-center=7 two words=x\n");
    CHECK_PRINTED("[0].{a:name,b:[size,tags]}", "tsv",
                  "db\t1.25 {\"cost-center\":\"7\",\"two words\":\"x\"}\n");
    CHECK_PRINTED("[0].{\"a.b\":name,\"\":id}", "tsv", "db\tkluis://t/db\n");
    CHECK_PRINTED("[].{b:name,a:id} | [0]", "json",
                  "{\n  \"b\": \"db\",\n  \"a\": \"kluis://t/db\"\n}\n");
    CHECK_PRINTED("[].name | [:1]", "table", "db\n");
    CHECK_PRINTED("[?name=='none'].{Name:name}", "table", "");
    CHECK_PRINTED("[?name=='none'].{Name:name}", "tsv", "");
    CHECK_PRINTED("[?name=='none'].{Name:name}", "json", "[]\n");
    CHECK_PRINTED("[{a:`1`},{b:`2`},`3`]", "tsv", "1\t\t\n\t2\t\n\t\t3\n");
}

/* A NUL byte does not truncate a value, and is escaped in a table. */
TEST(query, nul_bytes)
{
    CHECK_PRINTED("[1].{Name:name}", "table", "Name\na\\x09b\\0c\n");
    CHECK_PRINTED("[1].{Name:name}", "tsv", "a\\tb\0c\n");
    CHECK_PRINTED(NULL, "tsv", "db\t1.2\na\\tb\0c\t2\n");
    CHECK_PRINTED(NULL, "table", "NAME       SIZE\ndb         1.2\na\\x09b\\0c  2\n");
}

/* Control characters in values and column names cannot control the terminal or start a new line or
 * field. */
TEST(query, text_stays_text)
{
    static const char texts[] = "[{\"t\": \"a\\nb\\r\\n\", \"k\": {\"x\\ny\": \"1\\t2\"}},"
                                " {\"t\": \"c:\\\\n\\t\\u001b[2J\", \"k\": {}}]";
    static const struct {
        const char *query, *output, *wanted;
    } cases[] = {
        {"[].t", "tsv", "a\\nb\\r\\n\nc:\\n\t\033[2J\n"},
        {"[*].t", "table", "a\\nb\\r\\n\nc:\\n\t\033[2J\n"},
        {"[0].t", "tsv", "a\nb\r\n\n"},
        {"[].[t]", "tsv", "a\\nb\\r\\n\nc:\\\\n\\t\033[2J\n"},
        {"[].[t]", "table", "Column1\na\\x0ab\\x0d\\x0a\nc:\\n\\x09\\x1b[2J\n"},
        {"[0].{\"a\\n\\u001b[2J\":k}", "table", "A\\x0a\\x1b[2J\nx\\x0ay=1\\x092\n"},
        {"[0].k", "table", "X\\x0ay\n1\\x092\n"},
        {"[0].{k:k}", "tsv", "x\\ny=1\\t2\n"},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct printed p = print(texts, cases[i].query, cases[i].output);

        if (p.code != KL_CLI_OK || strcmp(p.out, cases[i].wanted) != 0) {
            fail_msg("--query \"%s\" -o %s: %d\n%s%s", cases[i].query, cases[i].output, p.code,
                     p.out, p.err);
        }
        printed_free(&p);
    }
}

/* Plain paths keep their released behaviour: nulls are kept, tag keys need no quotes, objects are
 * JSON unless --output is given, and a missing field is an error. */
TEST(query, plain_paths)
{
    struct printed p;

    CHECK_PRINTED("[].contentType", "json", "[\n  null,\n  \"text\"\n]\n");
    CHECK_PRINTED("[*].contentType", "json", "[\n  \"text\"\n]\n");
    CHECK_PRINTED("[].contentType", "tsv", "\ntext\n");
    CHECK_PRINTED("[0].tags.cost-center", NULL, "7\n");
    CHECK_PRINTED("[0].tags.two words", NULL, "x\n");
    CHECK_PRINTED("[].tags.cost-center", "tsv", "7\n");
    CHECK_PRINTED("[0].attributes", NULL, "{\n  \"enabled\": true,\n  \"expires\": null\n}\n");
    CHECK_PRINTED("[0].attributes", "tsv", "true\t\n");
    CHECK_PRINTED("[0].attributes", "table", "Enabled  Expires\ntrue     \n");
    p = print(list, "[0].nam", NULL);
    CHECK_EQ(p.code, KL_CLI_USAGE);
    CHECK(strstr(p.err, "there is no \"[0].nam\" in the result") != NULL);
    printed_free(&p);
    p = print("{\"a\": {\"b\": 1}}", "", NULL);
    CHECK_EQ(p.code, KL_CLI_OK);
    CHECK_STR(p.out, "{\n  \"a\": {\n    \"b\": 1\n  }\n}\n");
    printed_free(&p);
}

static void check_refused(const char *query, const char *wanted)
{
    struct printed p = print(list, query, NULL);

    CHECK_EQ(p.code, KL_CLI_USAGE);
    CHECK_EQ(p.out_len, 0);
    if (strstr(p.err, wanted) == NULL) {
        fail_msg("%s: %s, not %s", query, p.err, wanted);
    }
    printed_free(&p);
}

/* An error shows a caret below the expression, and does not echo terminal control characters. */
TEST(query, mistakes_are_shown)
{
    char long_query[400];
    char wanted[200];

    check_refused("[?name==", "--query: a name, a value or a function is expected here, not the "
                              "end\n  [?name==\n          ^\n");
    check_refused("[?name=='\xc3\xa9\xf0\x9f\x98\x80' x",
                  "\n  [?name=='\xc3\xa9\xf0\x9f\x98\x80' x\n"
                  "               ^\n");
    check_refused("a |\n [?b c]\n| d", "\n   [?b c]\n       ^\n");
    check_refused("'\033[2J\302\233' x", "\n  '?[2J?' x\n          ^\n");
    check_refused("'\233' x", "\n  '?' x\n  ^\n");
    check_refused("length([0].name, a)", "length() takes 1 argument, not 2");
    check_refused(
        "length([0].contentType)",
        "the command succeeded, but its result could not be filtered with --query: length()");
    (void)memset(long_query, 'a', sizeof long_query);
    (void)snprintf(long_query + 200, 200, " %0150d", 0);
    (void)snprintf(wanted, sizeof wanted, "\n  %.59s %030d\n%62s^\n", long_query, 0, "");
    check_refused(long_query, wanted);
}

/* ---------------------------------------------------------------- with a node */

static const char *lookup(void *ctx, const char *name)
{
    const struct fake *node = ctx;

    return strcmp(name, "KLUIS_ENDPOINT") == 0  ? node->address
           : strcmp(name, "KLUIS_CA_FILE") == 0 ? fixture_files(CERT_SERVER).ca_file
           : strcmp(name, "KLUIS_TOKEN") == 0   ? "token"
           : strcmp(name, "HOME") == 0          ? test_dir()
                                                : NULL;
}

/* Runs `kluis secret NAME` with the two extra options a and b. */
static struct printed run(struct fake *node, const char *name, const char *a, const char *b)
{
    char words[6][80];
    char *argv[7] = {words[0], words[1], words[2], words[3], words[4], words[5], NULL};
    const char *const line[6] = {"kluis", "secret", name, "--vault-name=t", "--name=n", a};
    struct kl_cli_world world = {.in = stdin, .env = lookup, .ctx = node};
    struct printed p = {.code = -1};
    char last[80];

    for (size_t i = 0; i < 6; i++) {
        (void)snprintf(words[i], sizeof words[i], "%s", line[i]);
    }
    (void)snprintf(last, sizeof last, "%s", b);
    argv[6] = last;
    world.out = open_memstream(&p.out, &p.out_len);
    world.err = open_memstream(&p.err, &p.err_len);
    CHECK(world.out != NULL && world.err != NULL);
    p.code = kl_cli_run(&world, 7, argv);
    CHECK_EQ(fclose(world.out), 0);
    CHECK_EQ(fclose(world.err), 0);
    return p;
}

/* With an invalid --query, the command sends no request. */
TEST(query, checked_before_anything_is_done)
{
    struct fake node;
    struct printed p;

    fake_start(&node, CERT_SERVER, fake_serve, NULL);
    p = run(&node, "set", "--value=x", "--query=[?a");
    CHECK_EQ(p.code, KL_CLI_USAGE);
    CHECK(strstr(p.err, "kluis secret set: --query: ") != NULL);
    CHECK_EQ(node.calls, 0);
    CHECK_EQ(node.conns, 0);
    printed_free(&p);
    p = run(&node, "set", "--value=x", "--query={n: name}.n");
    CHECK_EQ(p.code, KL_CLI_OK);
    CHECK_STR(p.out, "n\n");
    CHECK_EQ(node.calls, 1);
    printed_free(&p);
    fake_stop(&node);
}

static void no_versions(struct fake_call *c)
{
    Kluis__V1__SecretListResponse r = KLUIS__V1__SECRET_LIST_RESPONSE__INIT;

    fake_ok(c, &r);
}

/* A plain path to an impossible field is rejected before any request, even if the list would be
 * empty. */
TEST(query, fields_are_checked_too)
{
    static const struct {
        const char *command, *query, *err;
    } wrong[] = {
        {"set", "--query=valu", "there is no \"valu\" in the result"},
        {"set", "--query=atributes.enabled", "did you mean attributes"},
        {"set", "--query=attributes.enable", "did you mean enabled"},
        {"delete", "--query=[].name", "there is no \"[].name\" in the result"},
        {"list-versions", "--query=name", "in the result, which is a list; try [].name"},
        {"list-versions", "--query=[].nmae", "did you mean name"},
        {"list-versions", "--query=[].value", "there is no \"[].value\" in the result"},
    };
    static const char *const right[] = {"--query=[].tags.cost-center", "--query=[].tags.env",
                                        "--query=[].deletedDate", "--query=[].attributes.expires",
                                        "--query=[]"};
    struct fake node;
    struct printed p;

    fake_start(&node, CERT_SERVER, no_versions, NULL);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        const char *other = strcmp(wrong[i].command, "set") == 0 ? "--value=x" : "--timeout=10";

        p = run(&node, wrong[i].command, other, wrong[i].query);
        CHECK_EQ(p.code, KL_CLI_USAGE);
        if (strstr(p.err, wrong[i].err) == NULL) {
            fail_msg("%s: %s", wrong[i].query, p.err);
        }
        CHECK_EQ(node.calls, 0);
        printed_free(&p);
    }
    for (size_t i = 0; i < sizeof right / sizeof right[0]; i++) {
        p = run(&node, "list-versions", "--output=tsv", right[i]);
        CHECK_EQ(p.code, KL_CLI_OK);
        CHECK_EQ(p.out_len, 0);
        CHECK_EQ(p.err_len, 0);
        CHECK_EQ(node.calls, i + 1);
        printed_free(&p);
    }
    fake_stop(&node);
}

/* A text value is printed unchanged with one newline. A binary value is printed as base64 in every
 * format, with a note on how to get its bytes. */
TEST(query, values_of_secrets)
{
    static const char *const forms[] = {"--output=tsv", "--output=table", "--output=json"};
    struct fake node;
    struct printed p;

    fake_start(&node, CERT_SERVER, fake_serve, NULL);
    memcpy(node.value, "a\tb\\\0\xc3\xa9\r\n", 9);
    node.value_len = 9;
    for (size_t i = 0; i < 2; i++) {
        p = run(&node, "show", "--query=value", forms[i]);
        CHECK_EQ(p.code, KL_CLI_OK);
        CHECK_EQ(p.out_len, 10);
        CHECK_MEM(p.out, "a\tb\\\0\xc3\xa9\r\n\n", 10);
        CHECK_EQ(p.err_len, 0);
        printed_free(&p);
    }
    memcpy(node.value, "\xff\0\x01", 3);
    node.value_len = 3;
    for (size_t i = 0; i < 3; i++) {
        static const char *const options[] = {"--query=value", "--query=[value]", "--timeout=10"};

        for (size_t k = 0; k < 3; k++) {
            p = run(&node, "show", options[k], forms[i]);
            CHECK_EQ(p.code, KL_CLI_BAD_INPUT);
            CHECK_EQ(p.out_len, 0);
            CHECK(strstr(p.err, "get its bytes with kluis secret download") != NULL);
            printed_free(&p);
        }
    }
    fake_stop(&node);
}
