/* Tests files with many secrets, templates, YAML output and the --debug log. */
#include "tests/unit/client/cli_run.h"

#include "client/cli/bulk/items.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/text.h"

#include <unistd.h>

#define COUNT(array) (sizeof(array) / sizeof(array)[0])
#define LINE_OF_64   "0123456789abcdefGHIJKLMNOPqrstuv0123456789abcdefGHIJKLMNOPqrstuv"
#define HEX_OF_64    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

struct desk {
    struct kl_cli_world world;
    struct kl_cli cli;
    struct kl_cli_items items;
    struct kl_buf out;
    char *said;
    size_t said_len;
};

static struct desk *desk_new(void)
{
    struct desk *d = kl_cli_must(calloc(1, sizeof *d));

    d->world.err = open_memstream(&d->said, &d->said_len);
    d->cli.world = &d->world;
    d->cli.args.text[KL_OPT_VAULT_NAME] = "team";
    d->out = KL_BUF(SIZE_MAX);
    return d;
}

static void desk_free(struct desk *d)
{
    CHECK_EQ(fclose(d->world.err), 0);
    free(d->said);
    kl_buf_wipe(&d->out);
    kl_cli_items_done(&d->items);
    kl_cli_free_all(&d->cli);
    free(d);
}

static const char *output(struct desk *d)
{
    kl_cli_add(&d->out, "", 1);
    return (const char *)d->out.ptr;
}

static void check_refused(struct desk *d, int code, const char *why)
{
    CHECK_EQ(fflush(d->world.err), 0);
    if (code != KL_CLI_BAD_INPUT || strstr(d->said, why) == NULL ||
        strstr(d->said, "hunter") != NULL) {
        fail_msg("%d, not \"%s\": %s", code, why, d->said);
    }
}

static int import(struct desk *d, struct kl_bytes file)
{
    enum kl_cli_form form;
    const int code = kl_cli_form_read(&d->cli, "f", file, &d->items, &form);

    return code == KL_CLI_OK ? kl_cli_items_name(&d->cli, &d->items) : code;
}

enum { SAVINGS_N = 4 };

/* Returns the text in encoding number `how`: UTF-8 with or without a byte order mark, or either
 * byte order of UTF-16. */
static struct kl_bytes saved(struct desk *d, const char *text, size_t how)
{
    return how < 2
               ? kl_bytes_str(kl_cli_format(&d->cli, "%s%s", how == 0 ? "\xef\xbb\xbf" : "", text))
               : kl_cli_to_utf16(&d->cli, kl_bytes_str(text), how == 3);
}

/* A file gives the same secrets in every supported syntax and encoding. */
TEST(items, files_of_people)
{
    static const char *const cases[][2] = {
        {"A=a=b#c", "a=b#c"},
        {"# title\r\n\r\n  export A = caf\xc3\xa9 x  # why\r\n\x1a", "caf\xc3\xa9 x"},
        {"#\rA=1\r", "1"},
        {"A= # none", ""},
        {"A=#1", "#1"},
        {"A='C:\\new\\$x'", "C:\\new\\$x"},
        {"A=' \\n # \"' # why", " \\n # \""},
        {"A=\"1\r\nB=2\\n\\\"\\$\"\r\n", "1\nB=2\n\"$"},
        {"A=\"\\d+\"", "\\d+"},
        {"\r\n{\"A\":\r\n\"\\u00e9\\r\"}", "\xc3\xa9\r"},
        {"{\"A\": 5432}", "5432"},
        {"{\"A\": false}", "false"},
    };

    for (size_t i = 0; i < COUNT(cases) * SAVINGS_N; i++) {
        struct desk *d = desk_new();

        CHECK_EQ(import(d, saved(d, cases[i / SAVINGS_N][0], i % SAVINGS_N)), KL_CLI_OK);
        CHECK_EQ(d->items.n, 1);
        CHECK_STR(d->items.at[0].key, "A");
        CHECK_STR((const char *)d->items.at[0].value.ptr, cases[i / SAVINGS_N][1]);
        desk_free(d);
    }
}

/* An invalid or ambiguous file is rejected with the position and the cause, and without printing
 * the value. */
TEST(items, files_that_are_refused)
{
    static const char *const cases[][2] = {
        {"hunter secrets\nA=1",
         "f:1: expected KEY=VALUE: there is no = in the line; start a title"},
        {"A='1\n2'\nB;hunter", "f:3: expected KEY=VALUE: this looks like a row"},
        {"\"A=hunter\"", "spreadsheet"},
        {"A B=hunter", "a name must have 1 to 127"},
        {"\nA=\"hunter\n", "f:2: A: the quote"},
        {"A='hunter's'", "follows the closing quote"},
        {"A=\"hunter\"#2\"", "follows the closing quote"},
        {"A=" LINE_OF_64 "\nhunter==", "f:1: A: the base64 value seems to continue"},
        {"A=" LINE_OF_64 "0123456789+/\nhunter0=\n", "base64"},
        {"A=\"C:\\hunter\\new\"", "backslashes"},
        {"A=\xe2\x80\x9chunter\xe2\x80\x9d", "typographic"},
        {"A=hunter\xc2\xa0", "no-break"},
        {"A=1\r\nB=hunter\xe9", "f:2: this is not UTF-8"},
        {"A_B=hunter\na.b=2", "f:2: a.b would be the same secret as A_B at f:1"},
        {"{\"A\":\nhunter}", "f:2:6: this is not JSON"},
        {"{\"A\": \"hunter\\x\"}", "backslash"},
        {"{\"A\": \"hunter\", \"sops\": {\"mac\": \"x\"}}", "f is encrypted by sops"},
        {"{\"A\": 1, \"A\": 2}", "twice"},
        {"{\"A\": 1.10}", "fraction"},
        {"{\"A\": null}", "member 1: A must be a string"},
        {"{\"\": \"hunter\"}", "a name must have"},
        {"[{\"A\": 1}]", "one object"},
    };
    struct desk *d;

    for (size_t i = 0; i < COUNT(cases); i++) {
        d = desk_new();
        check_refused(d, import(d, kl_bytes_str(cases[i][0])), cases[i][1]);
        desk_free(d);
    }
    d = desk_new();
    check_refused(d,
                  import(d, kl_bytes_str(kl_cli_format(&d->cli, "A=%025600d\nB=%025601d", 1, 1))),
                  "f:2: B: the value may have at most 25600 bytes");
    check_refused(d, import(d, kl_bytes_of("A\0=\0x\0", 6)), "UTF-16 without a byte order mark");
    desk_free(d);
}

static void check_warned(struct desk *d, const char *text, bool warned)
{
    CHECK_EQ(fflush(d->world.err), 0);
    if ((d->said_len != 0) != warned || strstr(d->said, "hunter") != NULL) {
        fail_msg("%s: \"%s\"", text, d->said);
    }
}

/* A value that a shell, docker compose or python-dotenv would read differently is refused, unless
 * it is between single quotes. */
TEST(items, other_readers)
{
    static const char *const refused[][2] = {
        {"A=${hunter}", "not expanded"},
        {"A=$hunter/x", "not expanded"},
        {"A=\"hunter$$2\"", "not expanded"},
        {"A=$(hunter)", "not expanded"},
        {"A=`hunter`", "not expanded"},
        {"A=hunter\\ 2", "backslash"},
        {"A=\"hunter\\'s\"", "backslash"},
        {"A=\"hunter\\\n2\"", "backslash"},
        {"A=hunter\\n2", "backslash"},
        {"A=hunter\\:2", "backslash"},
        {"A=\"hunter\\!\"", "backslash"},
        {"A=\"hunter\\u00e9\"", "backslash"},
        {"export A=hunter B=2", "f:1: A: a shell would end the value"},
        {"export A=hunter 2", "its own line"},
        {"export A=hunter;B=2", "its own line"},
        {"export A= b=hunter", "its own line"},
        {"export A=\"hunter\" B=2", "its own line"},
        {"A=hunter b=2", "its own line"},
        {"A = hunter B=", "its own line"},
        {"A=hunter; B=2", "its own line"},
        {"A=hunter;B=2", "its own line"},
        {"A=hunter&&B_2=2", "its own line"},
        {"export A=hunter&&b=2", "its own line"},
        {"export A=hunter&b", "its own line"},
        {"export A=hunter\"s\"", "drop its quotes"},
        {"key:hunter==", "expected KEY=VALUE"},
        {"pass=hunter #1\ndb.url=x", "f:1: the # starts a comment"},
        {"db.pass=hunter #1", "--format properties"},
    };
    static const char *const accepted[][2] = {
        {"A='$a `b` \\c\\\\ B=2'", "$a `b` \\c\\\\ B=2"},
        {"A=\"\\$a\\\\b\\d$\" #why", "$a\\b\\d$"},
        {"A=a$ # $b", "a$"},
        {"export A=1 # B=2", "1"},
        {"export A= # none", ""},
        {"A = b=c", "b=c"},
        {"A=Basic dXNlcjI=", "Basic dXNlcjI="},
        {"A=-Xmx1g -Dport=1", "-Xmx1g -Dport=1"},
        {"A=Data Source=db;User ID=u", "Data Source=db;User ID=u"},
        {"A=DSN=db;UID=u", "DSN=db;UID=u"},
        {"A=jdbc:h2:mem:db;MODE=MySQL", "jdbc:h2:mem:db;MODE=MySQL"},
        {"A=db;port=1 # a;B=2", "db;port=1"},
        {"A=" HEX_OF_64 "\npws=", HEX_OF_64},
        {"A=" LINE_OF_64 "\nurl=", LINE_OF_64},
        {"A=" LINE_OF_64 "\nENV=", LINE_OF_64},
        {"A=" LINE_OF_64 "\nenv=1", LINE_OF_64},
        {"A=" LINE_OF_64 "\n\nenv=", LINE_OF_64},
    };

    for (size_t i = 0; i < COUNT(refused); i++) {
        struct desk *d = desk_new();

        check_refused(d, import(d, kl_bytes_str(refused[i][0])), refused[i][1]);
        desk_free(d);
    }
    for (size_t i = 0; i < COUNT(accepted); i++) {
        struct desk *d = desk_new();

        CHECK_EQ(import(d, kl_bytes_str(accepted[i][0])), KL_CLI_OK);
        CHECK_STR((const char *)d->items.at[0].value.ptr, accepted[i][1]);
        check_warned(d, accepted[i][0], false);
        desk_free(d);
    }
}

/* Exporting a value that no quoting makes portable to all .env readers prints a warning. */
TEST(items, other_readers_of_exports)
{
    static const struct {
        const char *text;
        bool warned;
    } values[] = {
        {"hunter's $5", true}, {"hunter\\`", true}, {"${hunter}", true},
        {"hunter\n", true},    {"$5 `", false},     {"it's \\", false},
    };

    for (size_t i = 0; i < COUNT(values); i++) {
        const struct kl_cli_item item = {.key = "A", .value = kl_bytes_str(values[i].text)};
        struct desk *d = desk_new();

        CHECK_EQ(kl_cli_items_add(&d->cli, &d->items, &item), KL_CLI_OK);
        CHECK_EQ(kl_cli_form_write(&d->cli, &d->items, KL_FORM_ENV, &d->out), KL_CLI_OK);
        check_warned(d, values[i].text, values[i].warned);
        desk_free(d);
    }
}

static struct kl_bytes any_value(struct desk *d, uint64_t *seed)
{
    static const char *const parts[] = {"a",
                                        "n",
                                        " ",
                                        "\t",
                                        "\n",
                                        "\r",
                                        "\\",
                                        "'",
                                        "\"",
                                        "`",
                                        "$",
                                        "{",
                                        "#",
                                        "=",
                                        ":",
                                        "\x1a",
                                        "\xc2\xa0",
                                        "\xef\xbb\xbf",
                                        "\xe2\x80\x9c",
                                        "\xf0\x9f\x94\x91"};
    const char *text = "";

    for (uint64_t n = test_random(seed) % 9; n != 0; n--) {
        text = kl_cli_format(&d->cli, "%s%s", text, parts[test_random(seed) % COUNT(parts)]);
    }
    return kl_bytes_str(text);
}

/* Export and then import gives the same names, keys and values. */
TEST(items, round_trip)
{
    static const char *const names[][2] = {{"export", "export"},
                                           {"db-Pass", "db_Pass"},
                                           {"a-b", "a.b"},
                                           {"X--1", NULL},
                                           {"c", "PATH"}};
    uint64_t seed = test_seed();

    for (size_t round = 0; round < 1000; round++) {
        const enum kl_cli_form form = round % 4 == 0 ? KL_FORM_JSON : KL_FORM_ENV;
        struct desk *d = desk_new(), *back = desk_new();

        for (size_t i = 0; i < COUNT(names); i++) {
            const struct kl_cli_item item = {
                .key = kl_cli_key_of(&d->cli, names[i][0], names[i][1], form),
                .value = any_value(d, &seed)};

            CHECK_EQ(kl_cli_items_add(&d->cli, &d->items, &item), KL_CLI_OK);
        }
        CHECK_EQ(kl_cli_form_write(&d->cli, &d->items, form, &d->out), KL_CLI_OK);
        CHECK_EQ(import(back, kl_buf_bytes(&d->out)), KL_CLI_OK);
        CHECK_EQ(back->items.n, COUNT(names));
        for (size_t i = 0; i < COUNT(names); i++) {
            CHECK_EQ(strcasecmp(back->items.at[i].name, names[i][0]), 0);
            CHECK_STR(back->items.at[i].key, d->items.at[i].key);
            CHECK(kl_bytes_eq(back->items.at[i].value, d->items.at[i].value));
        }
        desk_free(back);
        desk_free(d);
    }
}

/* A failed export to a directory leaves no files behind. */
TEST(items, folder_whole_or_not)
{
    const struct kl_cli_item good = {.key = "a", .value = kl_bytes_str("hunter")};
    const struct kl_cli_item bad = {.key = "a/b"};
    struct desk *d = desk_new();
    const char *dir = mkdtemp(kl_cli_format(&d->cli, "%s/XXXXXX", test_dir()));

    CHECK_EQ(kl_cli_items_add(&d->cli, &d->items, &good), KL_CLI_OK);
    CHECK_EQ(kl_cli_items_add(&d->cli, &d->items, &bad), KL_CLI_OK);
    CHECK_EQ(kl_cli_folder_write(&d->cli, kl_cli_format(&d->cli, "%s/out", dir), &d->items),
             KL_CLI_LOCAL_IO);
    CHECK_EQ(rmdir(dir), 0);
    desk_free(d);
}

/* Variables that can run code are recognised in upper and lower case, and common application
 * variables are not flagged. */
TEST(items, variables)
{
    static const char *const steer[] = {
        "PATH",           "path",    "LD_PRELOAD", "BASH_ENV",    "NODE_OPTIONS", "PERL5OPT",
        "PYTHONWARNINGS", "GIT_SSH", "RANDOM",     "https_proxy", "HOME",         "KLUIS_ENDPOINT"};
    static const char *const plain[] = {"DATABASE_URL",          "NODE_ENV",       "PORT",
                                        "GITHUB_TOKEN",          "NPM_TOKEN",      "LDAP_PASSWORD",
                                        "AWS_SECRET_ACCESS_KEY", "SSH_PRIVATE_KEY"};

    for (size_t i = 0; i < COUNT(steer); i++) {
        CHECK(kl_cli_variable_steers(steer[i]));
    }
    for (size_t i = 0; i < COUNT(plain); i++) {
        CHECK(!kl_cli_variable_steers(plain[i]));
    }
}

/* PEM blocks are extracted from any wrapping. An incomplete block is passed on unchanged, so that
 * the cluster reports the error. */
TEST(items, pem)
{
    static const char want[] =
        "-----BEGIN X-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: A-1,0F\n\n" LINE_OF_64
        "\nAAnn/w==\n-----END X-----\n";
    static const char *const cases[] = {
        want,
        "Title\r -----BEGIN X-----\r\r Proc-Type: 4,ENCRYPTED\r DEK-Info: A-1,0F\r " LINE_OF_64
        "AA\r\rnn/w==\r -----END X-----",
        "-----BEGIN X----- Proc-Type: 4,ENCRYPTED DEK-Info: A-1,0F " LINE_OF_64
        " AA nn/w== -----END X-----",
        "K=\"-----BEGIN X-----\\nProc-Type: 4,ENCRYPTED\\nDEK-Info: A-1,0F\\n" LINE_OF_64
        "AA\\nnn/w==\\n-----END X-----\"",
    };
    const struct kl_bytes cut = kl_bytes_of(want, sizeof want - 4);
    struct desk *d = desk_new();

    for (size_t i = 0; i < COUNT(cases) * SAVINGS_N; i++) {
        const struct kl_bytes file = saved(d, cases[i / SAVINGS_N], i % SAVINGS_N);

        CHECK_STR((const char *)kl_cli_saved_pem(&d->cli, file).ptr, want);
    }
    CHECK(kl_cli_saved_pem(&d->cli, cut).ptr == cut.ptr);
    /* No part is lost from files that were joined, whatever their encodings. */
    for (size_t i = 0; i < SAVINGS_N * SAVINGS_N; i++) {
        const char *text = kl_cli_format(&d->cli, "%s" KL_CLI_NBSP "%s", "-----BEGIN X-----\n",
                                         want + strlen("-----BEGIN X-----\n"));
        const struct kl_bytes parts[] = {saved(d, text, i / SAVINGS_N),
                                         saved(d, want, i % SAVINGS_N)};

        kl_buf_clear(&d->out);
        kl_cli_add(&d->out, parts[0].ptr, parts[0].len);
        kl_cli_add(&d->out, parts[1].ptr, parts[1].len);
        CHECK(kl_bytes_eq(kl_cli_saved_pem(&d->cli, kl_buf_bytes(&d->out)),
                          kl_bytes_str(kl_cli_format(&d->cli, "%s%s", want, want))));
    }
    desk_free(d);
}

/* The text around the blocks is dropped only if it cannot be a key or a certificate. */
TEST(items, text_outside_pem_blocks)
{
    static const char block[] = "-----BEGIN X-----\nAAAA\n-----END X-----\n";
    static const struct {
        const char *text;
        unsigned stray_line;
    } cases[] = {
        {"Copy -----BEGIN X----- to -----END X-----\nIt starts with -----BEGIN X-----\n", 0},
        {" # -----BEGIN X-----\n# " LINE_OF_64 "\n#-----END X-----\n", 0},
        {"sha256:" HEX_OF_64 "\n    friendlyName: \x04\x1f\xe9\x06\n", 0},
        {"\n" LINE_OF_64 "\n", 5},
        {"----BEGIN X-----\nAAAA\n-----END X-----\n", 6},
        {"-----BEGIN X-----\nAAAA\n", 4},
        {"b: \"-----BEGIN X-----\\nMII\\u002B\\n-----END X-----\"\n", 4},
    };
    struct desk *d = desk_new();

    for (size_t i = 0; i < COUNT(cases); i++) {
        const struct kl_bytes file =
            kl_bytes_str(kl_cli_format(&d->cli, "%s%s%s", block, cases[i].text, block));
        struct kl_pem pem;
        const bool whole = kl_pem_extract(file, kl_cli_alloc(&d->cli, kl_pem_room(file.len)), &pem);

        CHECK_EQ(pem.stray_line, cases[i].stray_line);
        CHECK_EQ(whole, cases[i].stray_line == 0);
        CHECK(whole ? pem.n == 2 : kl_cli_saved_pem(&d->cli, file).ptr == file.ptr);
    }
    desk_free(d);
}

/* Each filter prevents a value from being read as syntax, and the rest of the template is
 * unchanged. */
TEST(items, templates)
{
    static const struct {
        const char *text, *value, *want, *why;
    } cases[] = {
        {"{{{secret a}}} {{ secret team/A }} {{ other }}", "{{ secret b }}",
         "{{{ secret b }}} {{ secret b }} {{ other }}", NULL},
        {"{{ literal \"{{\" }} secret a }} {{literal \"{\"}}secret a} {{ literal a }}{{ secret a "
         "}}",
         "1", "{{ secret a }} {secret a} {{ literal a }}1", NULL},
        {"{{ secret a | json }}", "\"\n\x7f", "\"\\\"\\n\\u007f\"", NULL},
        {"{{ secret a | shell }}", "a'$b", "'a'\\''$b'", NULL},
        {"{{ secret a | xml }}", "<&", "&#60;&#38;", NULL},
        {"{{ secret a | xml }}", "\t\xef\xbf\xbd", "&#9;\xef\xbf\xbd", NULL},
        {"{{ secret a | xml }}", "hunter\x1b", NULL, "XML cannot hold"},
        {"{{ secret a | xml }}", "hunter\xef\xbf\xbe", NULL, "XML cannot hold"},
        {"{{ secret a|url }} {{ secret a|base64 }} {{ secret a|raw }}", "\xff\n",
         "%FF%0A /wo= \xff\n", NULL},
        {"\n\n{{ secret a }}", "hunter\n", NULL, "f:3: a: the value has a line end"},
        {"{{ secret a | json }}", "hunter\xff", NULL, "not UTF-8 text"},
        {"{{ secret a | jsno }}", "", NULL, "the filter must be"},
        {"{{ secret a | member u }}:{{secret a|member \"x y\"|member p|url}}",
         "{\"u\": \"app\", \"x y\": {\"p\": \"a\\/b\"}}", "app:a%2Fb", NULL},
        {"{{ secret a | member n }} {{ secret a | member l }}",
         "\xef\xbb\xbf{\"n\": 0.1, \"l\": [1, true]}", "0.1 [1,true]", NULL},
        {"{{ secret a | member n }} {{ secret a | member p }}",
         "{\"big\": 18446744073709551615, \"n\": 1.10, \"p\": \"\\\"1.10\\\\\"}", "1.10 \"1.10\\",
         NULL},
        {"{{ secret a | member o }} {{ secret a | member o | member 7 }}",
         "{\"o\": {\"l\": [-0, 1E+999, \"2\", 0.12345678901234567890], \"7\": 1e2}}",
         "{\"l\":[-0,1E+999,\"2\",0.12345678901234567890],\"7\":1e2} 1e2", NULL},
        {"{{ secret a | member p }}", "{\"p\": 01}", NULL, "not a JSON object"},
        {"{{ secret a | member p }}", "{\"p\": 1.}", NULL, "not a JSON object"},
        {"{{ secret a | member p }}", "{\"p\": 1-2}", NULL, "not a JSON object"},
        {"{{ secret a | member p }}", "{\"p\": 1,\n\"hunter\"}", NULL, "invalid JSON in line 2"},
        {"{{ secret a | member p }}", "{\"p\": 1, \"p\": 2}", NULL, "two members with the same"},
        {"{{ secret a | member p }}", "{\"p\": \"hunter\\n\"}", NULL, "the value has a line end"},
        {"{{ secret a | member p }}", "{\"p\": null, \"q\": \"hunter\"}", NULL, "missing or null"},
        {"{{ secret a | member p }}", "hunter", NULL, "not a JSON object"},
        {"{{ secret a | member }}", "", NULL, "the member has no name"},
        {"{{ secret a | json | member p }}", "", NULL, "}} is missing"},
        {"{{ secret a }", "", NULL, "}} is missing"},
        {"{{ secret team/a/1 }}", "", NULL, "32 hex digits"},
    };

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct desk *d = desk_new();
        int code = kl_cli_template_walk(&d->cli, "f", cases[i].text, &d->items, NULL);

        if (code == KL_CLI_OK) {
            CHECK_EQ(d->items.n, 1);
            d->items.at[0].value = kl_bytes_str(cases[i].value);
            code = kl_cli_template_walk(&d->cli, "f", cases[i].text, &d->items, &d->out);
        }
        if (cases[i].want != NULL) {
            CHECK_STR(output(d), cases[i].want);
        } else {
            check_refused(d, code, cases[i].why);
        }
        desk_free(d);
    }
}

/* Returns true if a template's second line is refused. Any other line must be copied unchanged. */
static bool is_doubted(const char *line)
{
    struct desk *d = desk_new();
    const char *text = kl_cli_format(&d->cli, "hunter\n%s hunter", line);
    const int code = kl_cli_template_walk(&d->cli, "f", text, &d->items, NULL);

    if (code == KL_CLI_OK) {
        CHECK_EQ(kl_cli_template_walk(&d->cli, "f", text, &d->items, &d->out), KL_CLI_OK);
        CHECK_STR(output(d), text);
        check_warned(d, text, false);
    } else {
        check_refused(d, code, "f:2: this text looks like a placeholder");
    }
    desk_free(d);
    return code != KL_CLI_OK;
}

TEST(items, mistyped_placeholders)
{
    static const char *const mistyped[] = {
        "{{ secert db }}",
        "{{ Secret db }}",
        "{{SECRET db}}",
        "{{ secrets db }}",
        "{{ secret:db }}",
        "{{ secret\"db\" }}",
        "{{ secret.db }}",
        "{{ secret(db) }}",
        "{{secret}}",
        "{{- secret db -}}",
        "{{\n  secret db }}",
        "{ { secret db } }",
        "{ secret db }}",
        "{secret db | json}",
        "{{{ secre db }}}",
        "{{ with secret \"db\" }}",
        "{{" KL_CLI_NBSP "secret db }}",
        "{{ secret" KL_CLI_NBSP "db }}",
    };
    static const char *const foreign[] = {
        "{{ .Values.secret }}", "{{ .secret }}",       "${{ secrets.TOKEN }}", "{{ secret_key }}",
        "{{ socket path }}",    "{\"secret\": \"x\"}", "{ secret: x }",        "${secret}",
        "a { secret x; }",      "{ secret = x }",      "{\n  secret x\n}",     "{{",
    };

    for (size_t i = 0; i < COUNT(mistyped); i++) {
        if (!is_doubted(mistyped[i])) {
            fail_msg("no refusal of %s", mistyped[i]);
        }
    }
    for (size_t i = 0; i < COUNT(foreign); i++) {
        if (is_doubted(foreign[i])) {
            fail_msg("a refusal of %s", foreign[i]);
        }
    }
}

/* YAML output quotes strings that would otherwise be read as another type. */
TEST(items, yaml)
{
    json_t *value = json_loads("[{\"a\": \"No\", \"on\": {\"b\": [\"007\", 7, \"x: y\", \"\", "
                               "null]}, \"c\": {}}, [\"kluis://v\", \"\\u2028\"]]",
                               0, NULL);
    struct desk *d = desk_new();

    kl_cli_add_yaml(&d->out, value);
    CHECK_STR(output(d),
              "- a: \"No\"\n  \"on\":\n    b:\n      - \"007\"\n      - 7\n      - \"x: y\"\n      "
              "- \"\"\n      - null\n  c: {}\n- - kluis://v\n  - \"\\u2028\"");
    json_decref(value);
    desk_free(d);
}

/* ---------------------------------------------------------------- with a node */

static void takes_one_write(struct fake_call *c)
{
    /* The first call lists the deleted secrets, so the second call is the first write. */
    if (c->nth == 2) {
        fake_serve(c);
    } else {
        fake_status(c, KL_FORBIDDEN);
    }
}

/* An import stops at the first failure, and reports the result for each secret. */
TEST(items, broken_off)
{
    struct desk *d = desk_new();
    const char *path;
    struct stage s;
    struct run r;

    stage_start(&s, takes_one_write);
    for (int i = 0; i < 200; i++) {
        CHECK_OK(kl_buf_printf(&d->out, "K%d=hunter\n", i));
    }
    path = kl_cli_format(&d->cli, "%s/many.env", s.dir);
    write_file(path, d->out.ptr, d->out.len);
    r = run(&s.env,
            kl_cli_format(
                &d->cli,
                "secret import --vault-name team -f %s --force --query [[0],[1],[-1]][].result",
                path));
    CHECK_EQ(r.code, KL_CLI_DENIED);
    CHECK_STR(r.out, "written\nfailed\nnot tried\n");
    CHECK(strstr(r.err, "1 of 200 secrets are done") != NULL && strstr(r.err, "hunter") == NULL);
    run_free(&r);
    stage_stop(&s);
    desk_free(d);
}

static void lists_no_versions(struct fake_call *c)
{
    if (strcmp(c->call->method, "/kluis.v1.Secrets/Get") == 0) {
        fake_serve(c);
    } else {
        fake_status(c, KL_INTERNAL);
    }
}

/* The program does not start if a variable may be missing. */
TEST(items, exec_needs_the_spellings)
{
    struct stage s;
    struct run r;

    stage_start(&s, lists_no_versions);
    r = run(&s.env, "exec --vault-name team --secrets db -- /nowhere");
    CHECK_EQ(r.code, kl_cli_exit_of(KLUIS_INTERNAL));
    CHECK(strstr(r.err, "--secrets VARIABLE=NAME") != NULL);
    run_free(&r);
    stage_stop(&s);
}

static void busy_at_first(struct fake_call *c)
{
    c->node->node_id = 7;
    if (c->nth == 1) {
        fake_status(c, KL_EXHAUSTED);
    } else {
        fake_serve(c);
    }
}

/* --debug logs each attempt and the node that answered, but never a value or a token. */
TEST(items, debug)
{
    struct stage s;
    struct run r;

    stage_start(&s, busy_at_first);
    r = run(&s.env, "secret set --vault-name team -n db --value hunter --debug");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.err, "EXHAUSTED after") != NULL && strstr(r.err, "OK after") != NULL);
    CHECK(strstr(r.err, "from node 7") != NULL);
    CHECK(strstr(r.err, "hunter") == NULL && strstr(r.err, "the-token") == NULL);
    run_free(&r);
    stage_stop(&s);
}
