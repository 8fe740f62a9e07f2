/*
 * Tests the command line against a scripted node: parsing, help, exit codes, output formats and
 * files.
 */
#include "tests/unit/client/cli_run.h"

#include "client/cli/util/util.h"
#include "client/lib/request.h"
#include "common/os/datetime.h"

#include <sys/stat.h>

/* A usage error names the mistake and suggests the closest valid word. */
TEST(cli, wrong_words)
{
    check_usage("", "a command is required");
    check_usage("secret", "kluis secret: a command is required");
    check_usage("secert show", "unknown command \"secert\". Did you mean secret?");
    check_usage("secret lst", "unknown command \"lst\". Did you mean list?");
    check_usage("secret get", "unknown command \"get\". Did you mean show?");
    check_usage("secret ls", "Did you mean list?");
    check_usage("secret create", "Did you mean set?");
    check_usage("vault get", "Did you mean show?");
    check_usage("vault add", "Did you mean create?");
    check_usage("cluster show", "Did you mean status?");
    check_usage("keyvault list", "Did you mean vault?");
    check_usage("secret xyzzy", "unknown command \"xyzzy\"\n");
    check_usage("vault show --name a --ouput json", "\"--ouput\". Did you mean --output?");
    check_usage("secret show --vault v", "Did you mean --vault-name?");
    check_usage("secret show --vault-name v", "--name is required");
    check_usage("secret show --name n", "--vault-name is required");
    check_usage("secret show --name --vault-name v", "--name needs a value");
    check_usage("secret show --name a --name b --vault-name v", "--name is given twice");
    check_usage("secret show --name a --vault-name v b", "unexpected word \"b\"");
    check_usage("secret show --vault-name v -name a", "\"-name\". Did you mean --name?");
    check_usage("secret --name a show", "the command is missing; put it before \"--name\"");
    check_usage("vault show --vault-name v", "\"--vault-name\". Did you mean --name?");
    check_usage("vault list --json", "\"--json\". Did you mean --output?");
    check_usage("-", "unknown option \"-\"");
    check_usage("secret set --name a --vault-name v --expires tomorrow",
                "--expires must be a time, not \"tomorrow\"");
    check_usage("secret set --name a --vault-name v --tags =x", "--tags takes KEY=VALUE or KEY");
    check_usage("secret set --name a --vault-name v --tags --expired 1",
                "--tags takes KEY=VALUE or KEY, not \"--expired\"");
    check_usage("secret set --name a --vault-name v --disabled maybe", "one of: true false");
    check_usage("vault list --maxresults 0", "--maxresults must be a number from 1 to ");
    check_usage("vault list --maxresults 1x", "--maxresults must be a number from 1 to ");
    check_usage("vault create --name a --retention-days abc",
                "--retention-days must be a number from 7 to 90, not \"abc\"");
    check_usage("vault create --name a --retention-days 0",
                "--retention-days must be a number from 7 to 90, not \"0\"");
    check_usage("vault create --name a --retention-days 99999999999",
                "--retention-days must be a number from 7 to 90, not \"99999999999\"");
    check_usage("secret set --name a --vault-name v --expires 1969-12-31T00:00:00Z",
                "1970 to 9999");
    check_usage("secret list --vault-name v --consistency stale --max-age 0s", "1ms to 49d");
    check_usage("vault list --output xml", "one of: table json tsv none");
    check_usage("vault list --timeout 61", "number from 1 to 60");
    check_usage("secret backup --name a --vault-name v --file f --force=1", "takes no value");
    check_usage("vault list --name x", "unknown option \"--name\"");
}

/* An argument that may be a secret never appears in a message, whether it follows a mistyped option
 * or no option. */
TEST(cli, values_stay_out_of_messages)
{
    static const char *const lines[][2] = {
        {"secret set --name a --vault-name v --valeu=hunter2", "\"--valeu\""},
        {"secret set --name a --vault-name v -phunter2", "\"-p\""},
        {"secret set --name a --vault-name v hunter2", "given with --value"},
        {"secret set --name a --vault-name v --value my hunter2", "between quotes"},
    };

    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        struct run r = run(NULL, lines[i][0]);

        CHECK_EQ(r.code, KL_CLI_USAGE);
        CHECK(strstr(r.err, "hunter2") == NULL);
        CHECK(strstr(r.err, lines[i][1]) != NULL);
        run_free(&r);
    }
}

/* Every group and command has --help with an example, even if required options are missing. */
TEST(cli, help_everywhere)
{
    struct run r = run(NULL, "--help");

    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.out, "Exit status:") != NULL);
    CHECK(strstr(r.out, "KLUIS_TOKEN_FILE") != NULL);
    run_free(&r);
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        char line[64];

        (void)snprintf(line, sizeof line, "%s --help", kl_cli_groups[i].name);
        r = run(NULL, line);
        CHECK_EQ(r.code, KL_CLI_OK);
        CHECK(strstr(r.out, "Examples:\n  kluis ") != NULL);
        run_free(&r);
    }
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        char line[64];

        (void)snprintf(line, sizeof line, "%s %s -h", kl_cli_commands[i].group,
                       kl_cli_commands[i].name);
        r = run(NULL, line);
        CHECK_EQ(r.code, KL_CLI_OK);
        CHECK(strstr(r.out, "Examples:\n  ") != NULL);
        CHECK(strstr(r.out, kl_cli_commands[i].summary) != NULL);
        CHECK_EQ(r.err_len, 0);
        run_free(&r);
    }
}

/* Every example in the help is a line that the parser accepts. */
TEST(cli, examples_parse)
{
    struct kl_cli_world world = {.in = stdin, .out = stdout, .err = stderr};

    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        const char *p = kl_cli_commands[i].examples;

        while (*p != '\0') {
            size_t n = strcspn(p, "\n");
            char line[512];
            char buffer[512];
            char *words[WORDS_MAX];
            char *cut;
            struct kl_cli cli = {.world = &world};
            bool version = false;

            (void)snprintf(line, sizeof line, "kluis %.*s", (int)n, p);
            cut = strstr(line + 6, "kluis ");
            if (cut != NULL) { /* For a pipeline, parses only the part from "kluis" on. */
                memmove(line, cut, strlen(cut) + 1);
            }
            line[strcspn(line, "|>")] = '\0';
            CHECK_EQ(kl_cli_parse(&cli, split(line, buffer, words), words, &version), KL_CLI_OK);
            CHECK(cli.command == &kl_cli_commands[i]);
            kl_cli_free_all(&cli);
            p += n + (p[n] == '\n');
        }
    }
}

/* Each option's index in the table equals its id, and no two options of one command share a short
 * name. */
TEST(cli, tables_are_sound)
{
    for (size_t i = 0; i < KL_OPT_N; i++) {
        CHECK_EQ(kl_cli_options[i].id, (enum kl_cli_opt)i);
        CHECK(strncmp(kl_cli_options[i].name, "--", 2) == 0);
        CHECK((kl_cli_options[i].kind == KL_KIND_FLAG) == (kl_cli_options[i].metavar == NULL));
    }
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        const struct kl_cli_command *c = &kl_cli_commands[i];
        bool letters[128] = {false};

        for (size_t k = KL_OPT_FIRST_GLOBAL; k < KL_OPT_N; k++) {
            letters[(unsigned char)kl_cli_options[k].letter] = true;
        }
        for (size_t k = 0; k < c->uses_n; k++) {
            unsigned char letter = (unsigned char)kl_cli_options[c->uses[k].option].letter;

            CHECK(letter == 0 || !letters[letter]);
            letters[letter] = true;
        }
    }
}

static void read_source(const char *name, char *text, size_t text_len)
{
    char path[512];
    FILE *file;
    size_t n;

    (void)snprintf(path, sizeof path, "%s/%s", KLUIS_SOURCE_DIR, name);
    file = fopen(path, "r");
    CHECK(file != NULL);
    n = fread(text, 1, text_len - 1, file);
    CHECK_EQ(fclose(file), 0);
    text[n] = '\0';
}

/* The manual page has every command and every option. */
TEST(cli, manual_is_complete)
{
    static char text[1 << 18];

    read_source("deploy/man/kluis.1", text, sizeof text);
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        const struct kl_cli_command *c = &kl_cli_commands[i];
        char name[64];

        (void)snprintf(name, sizeof name, ".It Cm %s%s%s", c->group, c->group[0] == '\0' ? "" : " ",
                       c->name);
        if (strstr(text, name) == NULL) {
            fail_msg("kluis.1 lacks %s", name);
        }
    }
    for (size_t i = 0; i < KL_OPT_N; i++) {
        char name[64];

        (void)snprintf(name, sizeof name, "Fl %s", kl_cli_options[i].name + 1);
        if (strstr(text, name) == NULL) {
            fail_msg("kluis.1 lacks %s", kl_cli_options[i].name);
        }
    }
}

/* The completion scripts in deploy/completion are identical to those that the program prints. */
TEST(cli, completion_is_current)
{
    static const char *const shells[][2] = {{"completion bash", "deploy/completion/kluis.bash"},
                                            {"completion zsh", "deploy/completion/kluis.zsh"},
                                            {"completion fish", "deploy/completion/kluis.fish"}};
    static char text[65536];

    for (size_t i = 0; i < sizeof shells / sizeof shells[0]; i++) {
        struct run r = run(NULL, shells[i][0]);

        CHECK_EQ(r.code, KL_CLI_OK);
        read_source(shells[i][1], text, sizeof text);
        CHECK_STR(r.out, text);
        run_free(&r);
    }
}

/* Every status maps to the exit code of its class, and only OK maps to 0. */
TEST(cli, exit_codes)
{
    for (int st = 0; st <= KLUIS_INTERNAL; st++) {
        int code = kl_cli_exit_of((enum kluis_status)st);

        CHECK_EQ(code == 0, st == KLUIS_OK);
        CHECK(code <= KL_CLI_LOCAL_IO && code != KL_CLI_USAGE);
        /* Retryable statuses exit as unavailable, except CHANGED and NO_MEMORY, which need a
         * person's attention. */
        if (kl_status_info((enum kl_status)st)->retry_safe && st != KLUIS_CHANGED &&
            st != KLUIS_NO_MEMORY) {
            CHECK_EQ(code, KL_CLI_UNAVAILABLE);
        }
        if (strncmp(kluis_status_name((enum kluis_status)st), "BLOB_", 5) == 0) {
            CHECK_EQ(code, KL_CLI_BAD_INPUT);
        }
    }
    CHECK_EQ(kl_cli_exit_of(KLUIS_NOT_FOUND), KL_CLI_NOT_FOUND);
    CHECK_EQ(kl_cli_exit_of(KLUIS_PURGE_PROTECTED), KL_CLI_CONFLICT);
    CHECK_EQ(kl_cli_exit_of(KLUIS_DISABLED), KL_CLI_DENIED);
}

/* ---------------------------------------------------------------- utility functions */

/* The date parser accepts every format of az and UTC offsets, and rejects impossible dates and
 * times without a zone. */
TEST(cli, times)
{
    static const struct {
        const char *text, *wanted;
    } good[] = {
        {"2026-01-02T03:04:05Z", "2026-01-02T03:04:05Z"},
        {"2030-01-01", "2030-01-01T00:00:00Z"},
        {"2030-1-1", "2030-01-01T00:00:00Z"},
        {"2030-01-01T05Z", "2030-01-01T05:00:00Z"},
        {"2030-01-01T05:06Z", "2030-01-01T05:06:00Z"},
        {"2030-01-01t05:06:07z", "2030-01-01T05:06:07Z"},
        {"2030-01-01T05:06:07.999999Z", "2030-01-01T05:06:07Z"},
        {"2030-01-01T00:30+02:00", "2029-12-31T22:30:00Z"},
        {"2030-01-01T05:06:07.5-0330", "2030-01-01T08:36:07Z"},
        {"2026-01-02T03:04:05+00:00", "2026-01-02T03:04:05Z"},
        {"2028-02-29T23:59:59Z", "2028-02-29T23:59:59Z"},
        {"9999-12-31T23:59:59Z", "9999-12-31T23:59:59Z"},
    };
    static const char *const bad[] = {"",
                                      "2026-01",
                                      "2026-01-02T",
                                      "2026-01-02Z",
                                      "2026-01-02T03:04:05",
                                      "2026-01-02T03:04:05.Z",
                                      "2026-01-02T03:04:05+24:00",
                                      "2026-01-02T03:04:05+2",
                                      "2026-02-30",
                                      "2026-02-30T00:00:00Z",
                                      "2026-13-01T00:00:00Z",
                                      "2026-01-02T24:00:00Z",
                                      "2026-01-02T03:60:05Z",
                                      "1970-01-01T00:00:00Z",
                                      "9999-12-31T23:59:59-00:01",
                                      "2026-01-02T03:04:05Zx",
                                      "02/01/2026",
                                      "26-01-02T03:04:05Z"};
    char text[24];
    uint64_t t = 0;

    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        CHECK(kl_datetime_parse(good[i].text, KL_DATETIME_STRICT, &t));
        (void)kl_datetime_format(t, text);
        CHECK_STR(text, good[i].wanted);
    }
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        if (kl_datetime_parse(bad[i], KL_DATETIME_STRICT, &t)) {
            fail_msg("%s is taken for a time", bad[i]);
        }
    }
}

/* The UTF-8 check rejects overlong forms, surrogates and truncated sequences. */
TEST(cli, utf8)
{
    CHECK(kl_cli_utf8((const uint8_t *)"a\xc3\xa9\xe2\x82\xac\xf0\x9f\x98\x80", 10));
    CHECK(kl_cli_utf8((const uint8_t *)"", 0));
    CHECK(!kl_cli_utf8((const uint8_t *)"\xc0\x80", 2));
    CHECK(!kl_cli_utf8((const uint8_t *)"\xe0\x9f\xbf", 3));
    CHECK(!kl_cli_utf8((const uint8_t *)"\xed\xa0\x80", 3));
    CHECK(!kl_cli_utf8((const uint8_t *)"\xf4\x90\x80\x80", 4));
    CHECK(!kl_cli_utf8((const uint8_t *)"\xe2\x82", 2));
    CHECK(!kl_cli_utf8((const uint8_t *)"\xff", 1));
}

/* The base64 encoder matches the test vectors of RFC 4648. */
TEST(cli, base64)
{
    static const char *const pairs[][2] = {{"", ""},
                                           {"f", "Zg=="},
                                           {"fo", "Zm8="},
                                           {"foo", "Zm9v"},
                                           {"foob", "Zm9vYg=="},
                                           {"fooba", "Zm9vYmE="},
                                           {"foobar", "Zm9vYmFy"}};
    struct kl_cli cli = {.world = NULL};

    for (size_t i = 0; i < sizeof pairs / sizeof pairs[0]; i++) {
        CHECK_STR(kl_cli_base64(&cli, (const uint8_t *)pairs[i][0], strlen(pairs[i][0])),
                  pairs[i][1]);
    }
    kl_cli_free_all(&cli);
}

/* ---------------------------------------------------------------- with a node */

/* If the CA did not sign the node's certificate, the hint is about certificates and not about a
 * missing majority. */
TEST(cli, untrusted_node)
{
    struct stage s;
    struct run r;

    stage_start_as(&s, CERT_ALIEN, fake_serve);
    r = run(&s.env, "secret show --vault-name team --name db");
    CHECK_EQ(r.code, KL_CLI_UNAVAILABLE);
    CHECK(strstr(r.err, "its certificate is not trusted: ") != NULL);
    CHECK(strstr(r.err, "--ca-file") != NULL && strstr(r.err, "majority") == NULL);
    run_free(&r);
    stage_stop(&s);
}

/* The token is sent without its file's trailing newline, and `secret show` returns the value that
 * was set. */
TEST(cli, set_and_show)
{
    struct stage s;
    struct run r;

    stage_start(&s, fake_serve);
    r = run(&s.env,
            "secret set --vault-name team -n db --value 's3 cret' --tags a=1 b=two -o json");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.out, "\"name\": \"db\"") != NULL);
    CHECK(strstr(r.out, "\"b\": \"two\"") != NULL);
    CHECK(strstr(r.out, "s3 cret") == NULL);
    CHECK_STR(s.node.authorization, "Bearer the-token");
    run_free(&r);
    r = run(&s.env, "secret show --vault-name team --name=db --query value");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_STR(r.out, "s3 cret\n");
    CHECK_EQ(r.err_len, 0);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name team --name db -o none");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_EQ(r.out_len, 0);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name team --name db --query valu");
    CHECK_EQ(r.code, KL_CLI_USAGE);
    CHECK(strstr(r.err, "s3 cret") == NULL);
    run_free(&r);
    stage_stop(&s);
}

/* The argument of --value is wiped from argv, so that it leaves the process list. */
TEST(cli, value_is_taken_from_the_words)
{
    char words[7][16] = {"kluis",    "secret",  "set",    "--vault-name=v",
                         "--name=n", "--value", "hunter2"};
    char *argv[8] = {words[0], words[1], words[2], words[3], words[4], words[5], words[6], NULL};
    struct stage s;
    struct run r;

    stage_start(&s, fake_serve);
    r = run_words(&s.env, NULL, 0, 7, argv);
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_MEM(words[6], "\0\0\0\0\0\0\0", 7);
    CHECK_EQ(s.node.value_len, 7);
    CHECK_MEM(s.node.value, "hunter2", 7);
    run_free(&r);
    stage_stop(&s);
}

/* Arbitrary bytes from a file or standard input survive a round trip. A value that is one byte too
 * large is rejected locally with its limit, and a missing file gives exit code 8. */
TEST(cli, files_are_exact)
{
    static uint8_t value[KL_SECRET_VALUE_MAX + 1];
    static uint8_t back[KL_SECRET_VALUE_MAX + 1];
    struct stage s;
    char path[300];
    char copy[300];
    char line[1024];
    char buffer[1024];
    char *words[WORDS_MAX];
    struct stat st;
    struct run r;
    FILE *file;

    for (size_t i = 0; i < sizeof value; i++) {
        value[i] = (uint8_t)(i * 7 + (i >> 8));
    }
    stage_start(&s, fake_serve);
    (void)snprintf(path, sizeof path, "%s/value", s.dir);
    (void)snprintf(copy, sizeof copy, "%s/copy", s.dir);
    write_file(path, value, KL_SECRET_VALUE_MAX);
    (void)snprintf(line, sizeof line, "secret set --vault-name t -n n -o none --file %s", path);
    r = run(&s.env, line);
    CHECK_EQ(r.code, KL_CLI_OK);
    run_free(&r);
    CHECK_EQ(s.node.value_len, KL_SECRET_VALUE_MAX);
    CHECK_MEM(s.node.value, value, KL_SECRET_VALUE_MAX);

    (void)snprintf(line, sizeof line, "secret download --vault-name t -n n --file %s", copy);
    r = run(&s.env, line);
    CHECK_EQ(r.code, KL_CLI_OK);
    run_free(&r);
    CHECK_EQ(stat(copy, &st), 0);
    CHECK_EQ(st.st_mode & 0777, 0600);
    file = fopen(copy, "r");
    CHECK(file != NULL);
    CHECK_EQ(fread(back, 1, sizeof back, file), KL_SECRET_VALUE_MAX);
    CHECK_EQ(fclose(file), 0);
    CHECK_MEM(back, value, KL_SECRET_VALUE_MAX);
    r = run(&s.env, line); /* The second download fails because the file now exists. */
    CHECK_EQ(r.code, KL_CLI_LOCAL_IO);
    CHECK(strstr(r.err, "--force") != NULL);
    run_free(&r);

    write_file(path, value, sizeof value);
    (void)snprintf(line, sizeof line, "secret set --vault-name t -n n --file %s", path);
    r = run(&s.env, line);
    CHECK_EQ(r.code, KL_CLI_BAD_INPUT);
    CHECK(strstr(r.err, "25600") != NULL);
    run_free(&r);
    r = run(&s.env, "secret set --vault-name t -n n --file /nowhere/x");
    CHECK_EQ(r.code, KL_CLI_LOCAL_IO);
    CHECK(strstr(r.err, "/nowhere/x") != NULL);
    run_free(&r);

    r = run_words(&s.env, "a\0b\n", 4,
                  split("kluis secret set --vault-name t -n n --file - -o none", buffer, words),
                  words);
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_EQ(s.node.value_len, 4);
    CHECK_MEM(s.node.value, "a\0b\n", 4);
    run_free(&r);
    r = run(&s.env, "secret download --vault-name t -n n --file - --encoding hex");
    CHECK_STR(r.out, "6100620a");
    run_free(&r);
    stage_stop(&s);
}

/* A value that is not UTF-8 reaches a program only in an encoding that it has asked for. */
TEST(cli, binary_values_are_shown_encoded)
{
    struct stage s;
    struct run r;

    stage_start(&s, fake_serve);
    memcpy(s.node.value, "\xff\x00\x01", 3);
    s.node.value_len = 3;
    r = run(&s.env, "secret show --vault-name t -n n -o json");
    CHECK_EQ(r.code, KL_CLI_BAD_INPUT);
    CHECK_STR(r.out, "");
    CHECK(strstr(r.err, "not UTF-8") != NULL);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name t -n n --encoding base64 -o json");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.out, "\"value\": \"/wAB\"") != NULL);
    CHECK(strstr(r.out, "\"valueEncoding\": \"base64\"") != NULL);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name t -n n --encoding hex --query value");
    CHECK_STR(r.out, "ff0001\n");
    CHECK_EQ(r.err_len, 0);
    run_free(&r);
    /* Terminal control characters in a value are escaped in a table. */
    memcpy(s.node.value, "\x1b[2Jx", 5);
    s.node.value_len = 5;
    r = run(&s.env, "secret show --vault-name t -n n");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strchr(r.out, 0x1b) == NULL);
    run_free(&r);
    r = run(&s.env, "secret set --vault-name t -n n --value 'a' --content-type \"x\ty\" -o tsv");
    CHECK(strstr(r.out, "x\\ty") != NULL);
    run_free(&r);
    stage_stop(&s);
}

static void answer_deleted(struct fake_call *c)
{
    fake_status(c, KL_DELETED);
}

static void answer_limit(struct fake_call *c)
{
    fake_field(c, KL_INVALID_ARGUMENT, "name", "1..127 of letters");
}

static void answer_disabled(struct fake_call *c)
{
    fake_field(c, KL_DISABLED, "version", "it is disabled");
}

static void answer_no_version(struct fake_call *c)
{
    fake_reason_field(c, KL_NOT_FOUND, "VERSION_NOT_FOUND", "version",
                      "no such version of this secret");
}

/* An error names the command, the status, and the field with its limit, and gives a hint. */
TEST(cli, errors_advise)
{
    struct stage s;
    struct run r;

    stage_start(&s, answer_deleted);
    r = run(&s.env, "secret set --vault-name team --name db --value x");
    CHECK_EQ(r.code, KL_CLI_CONFLICT);
    CHECK(strstr(r.err, "kluis secret set: DELETED: ") != NULL);
    CHECK(strstr(r.err, "kluis secret recover --vault-name team --name db") != NULL);
    CHECK(strstr(r.err, "kluis secret purge --vault-name team --name db") != NULL);
    CHECK_EQ(r.out_len, 0);
    run_free(&r);
    s.node.answer = answer_limit;
    r = run(&s.env, "secret show --vault-name team --name d_b");
    CHECK_EQ(r.code, KL_CLI_BAD_INPUT);
    CHECK(strstr(r.err, "INVALID_ARGUMENT: ") != NULL);
    CHECK(strstr(r.err, "name: 1..127 of letters") != NULL);
    run_free(&r);
    s.node.answer = answer_no_version;
    r = run(&s.env, "secret show --id kluis://team/secrets/db/00000000000000000000000000000000");
    CHECK_EQ(r.code, KL_CLI_NOT_FOUND);
    CHECK(strstr(r.err, "kluis secret list-versions --vault-name team --name db\n") != NULL);
    run_free(&r);
    s.node.answer = answer_disabled;
    r = run(&s.env, "secret show --vault-name team --name db --version 0123");
    CHECK_EQ(r.code, KL_CLI_DENIED);
    CHECK(strstr(r.err, "--name db --version 0123 --enabled true\n") != NULL);
    run_free(&r);
    fake_stop(&s.node);
    r = run(&s.env, "secret show --vault-name team --name db --timeout 1");
    CHECK_EQ(r.code, KL_CLI_UNAVAILABLE);
    CHECK(strstr(r.err, "UNAVAILABLE: ") != NULL);
    CHECK(strstr(r.err, "kluis health") != NULL);
    run_free(&r);
}

static void answer_too_old(struct fake_call *c)
{
    fake_field(c, KL_TOO_OLD, "max_age_ms", "the state of node 2 is 9000 ms old");
}

/* A period after which data is removed cannot be mistaken for months. */
TEST(cli, removal_period)
{
    check_usage("archive run --to a --keep 6m", "write 6min for minutes, or 180d for months");
    check_usage("archive run --to a --keep 6M", "180d, 12h or 90min");
    check_usage("archive run --to a --keep 6", "180d, 12h or 90min");
    /* Only the missing destination is wrong here. */
    check_usage("archive run --keep 6min", "--to");
    check_usage("archive run --keep 2s", "--to");
    check_usage("archive run --keep 30d", "--to");
}

/* The consistency options reach the node, and a stale read reports its age in the JSON or on
 * standard error. */
TEST(cli, consistency)
{
    struct stage s;
    struct run r;

    check_usage("secret show --vault-name v --name n --consistency old",
                "linearizable quorum stale");
    check_usage("secret show --vault-name v --name n --max-age 5", "5s, 500ms");
    check_usage("secret show --vault-name v --name n --max-age 0s", "5s, 500ms");
    check_usage("secret show --vault-name v --name n --max-age 99999999m", "5s, 500ms");
    check_usage("secret set --vault-name v --name n --value x --consistency stale",
                "unknown option");
    stage_start(&s, fake_serve);
    s.node.age_ms = 1042;
    s.node.node_id = 2;
    r = run(&s.env, "secret set --vault-name team --name db --value v");
    CHECK_EQ(r.code, KL_CLI_OK);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name team --name db --max-age 5s");
    CHECK_EQ(r.code, KL_CLI_USAGE);
    CHECK(strstr(r.err, "--consistency stale") != NULL);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name team --name db --consistency stale --max-age 1500ms "
                    "-o json");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.out, "\"ageMs\": 1042") != NULL);
    CHECK_EQ(r.err_len, 0);
    run_free(&r);
    CHECK_EQ(s.node.seen[s.node.calls - 1].consistency, KLUIS__V1__CONSISTENCY__STALE);
    CHECK_EQ(s.node.seen[s.node.calls - 1].max_age_ms, 1500);
    r = run(&s.env, "secret show --vault-name team --name db --consistency stale --query value");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.err, "at most 1.042 s old, read from node 2") != NULL);
    run_free(&r);
    r = run(&s.env, "secret show --vault-name team --name db --consistency quorum");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_EQ(r.err_len, 0);
    run_free(&r);
    CHECK_EQ(s.node.seen[s.node.calls - 1].consistency, KLUIS__V1__CONSISTENCY__QUORUM);
    /* The command opens a short-lived client, which does not ask for the list of nodes. */
    CHECK_EQ(s.node.asked, 0);
    s.node.answer = answer_too_old;
    r = run(&s.env, "secret show --vault-name team --name db --consistency stale --max-age 1s "
                    "--timeout 3");
    CHECK_EQ(r.code, KL_CLI_UNAVAILABLE);
    CHECK(strstr(r.err, "TOO_OLD: ") != NULL && strstr(r.err, "9000 ms old") != NULL);
    CHECK(strstr(r.err, "--max-age") != NULL);
    run_free(&r);
    fake_stop(&s.node);
}

/* Options override the environment, which overrides the profile. An error in the profile is
 * reported with its line number. */
TEST(cli, settings_have_an_order)
{
    struct stage s;
    struct variables env;
    char profile[300];
    char text[1024];
    char line[1200];
    struct run r;

    stage_start(&s, fake_serve);
    (void)snprintf(profile, sizeof profile, "%s/profile", s.dir);
    (void)snprintf(text, sizeof text,
                   "# mine\nendpoint = %s\n ca_file=%s\ntoken_file = ~/token\noutput = none\n",
                   s.node.address, fixture_files(CERT_SERVER).ca_file);
    write_file(profile, text, strlen(text));
    env = (struct variables){{"HOME", "KLUIS_PROFILE"}, {s.dir, profile}};
    r = run(&env, "secret set --vault-name t -n n --value x");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_EQ(r.out_len, 0);
    CHECK_STR(s.node.authorization, "Bearer the-token");
    run_free(&r);
    env = (struct variables){{"HOME", "KLUIS_PROFILE", "KLUIS_TOKEN", "KLUIS_ENDPOINT"},
                             {s.dir, profile, "other", "127.0.0.1:1"}};
    (void)snprintf(line, sizeof line, "secret show --vault-name t -n n -o json --endpoint %s",
                   s.node.address);
    r = run(&env, line);
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(r.out_len != 0);
    CHECK_STR(s.node.authorization, "Bearer other");
    run_free(&r);
    write_file(profile, "endpoint = a:1\n\nca-file = b\n", 28);
    r = run(&env, "vault list");
    CHECK_EQ(r.code, KL_CLI_USAGE);
    CHECK(
        strstr(r.err, "profile:3: unknown key \"ca-file\"; the valid keys are endpoint, ca_file") !=
        NULL);
    run_free(&r);
    r = run(&s.env, "vault list --profile /nowhere/profile");
    CHECK_EQ(r.code, KL_CLI_LOCAL_IO);
    run_free(&r);
    stage_stop(&s);
}

/* A token file that other users can read is accepted with a warning. */
TEST(cli, open_token_file_warns)
{
    struct stage s;
    struct run r;

    stage_start(&s, fake_serve);
    CHECK_EQ(chmod(s.token_file, 0644), 0);
    r = run(&s.env, "secret show --vault-name t -n n -o none");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.err, "other users can read the token file") != NULL);
    run_free(&r);
    stage_stop(&s);
}

static void serve_pages(struct fake_call *c)
{
    Kluis__V1__SecretListResponse r = KLUIS__V1__SECRET_LIST_RESPONSE__INIT;
    Kluis__V1__SecretListRequest *request =
        kluis__v1__secret_list_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__Secret secrets[2] = {KLUIS__V1__SECRET__INIT, KLUIS__V1__SECRET__INIT};
    Kluis__V1__Secret *list[2] = {&secrets[0], &secrets[1]};
    bool first = request->page_token[0] == '\0';

    secrets[0].name = kl_pb_text(first ? "s1" : "s3");
    secrets[1].name = kl_pb_text(first ? "s2" : "s4");
    r.secrets = list;
    r.n_secrets = request->page_size < 2 ? request->page_size : 2;
    if (first) {
        r.next_page_token = kl_pb_text("2");
    }
    fake_ok(c, &r);
    kluis__v1__secret_list_request__free_unpacked(request, NULL);
}

/* A list command fetches all pages, unless --maxresults limits it. */
TEST(cli, lists_are_complete)
{
    struct stage s;
    struct run r;

    stage_start(&s, serve_pages);
    r = run(&s.env, "secret list --vault-name t --query [].name");
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_STR(r.out, "s1\ns2\ns3\ns4\n");
    run_free(&r);
    r = run(&s.env, "secret list --vault-name t --maxresults 3 --query [].name");
    CHECK_STR(r.out, "s1\ns2\ns3\n");
    run_free(&r);
    r = run(&s.env, "secret list --vault-name t --query [1].name");
    CHECK_STR(r.out, "s2\n");
    run_free(&r);
    r = run(&s.env, "secret list --vault-name t -o tsv --maxresults 1");
    CHECK_STR(r.out, "s1\t\t\tfalse\t\t\n");
    run_free(&r);
    stage_stop(&s);
}

/* Serves four versions on two pages in id order. They were created second, last, first and
 * third, and were stored below feature level 3, so the node cannot sort them. */
static void serve_versions(struct fake_call *c)
{
    static const uint64_t created_s[] = {2, 4, 1, 3};
    Kluis__V1__SecretListVersionsResponse r = KLUIS__V1__SECRET_LIST_VERSIONS_RESPONSE__INIT;
    Kluis__V1__SecretListVersionsRequest *request = kluis__v1__secret_list_versions_request__unpack(
        NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__Secret secrets[2] = {KLUIS__V1__SECRET__INIT, KLUIS__V1__SECRET__INIT};
    Kluis__V1__Attributes attributes[2] = {KLUIS__V1__ATTRIBUTES__INIT,
                                           KLUIS__V1__ATTRIBUTES__INIT};
    Kluis__V1__Secret *list[2] = {&secrets[0], &secrets[1]};
    bool first;

    CHECK(request != NULL);
    if (request->newest_first) {
        fake_status(c, KL_UNIMPLEMENTED);
        kluis__v1__secret_list_versions_request__free_unpacked(request, NULL);
        return;
    }
    first = request->page_token[0] == '\0';
    for (size_t i = 0; i < 2; i++) {
        attributes[i].created_ms = created_s[first ? i : i + 2] * 1000;
        secrets[i].attributes = &attributes[i];
    }
    r.secrets = list;
    r.n_secrets = 2;
    if (first) {
        r.next_page_token = kl_pb_text("2");
    }
    fake_ok(c, &r);
    kluis__v1__secret_list_versions_request__free_unpacked(request, NULL);
}

/* Versions are listed oldest first. With --newest, only the newest across all pages are listed,
 * newest first. */
TEST(cli, newest_versions)
{
    static const struct {
        const char *options, *seconds;
    } cases[] = {{"", "1234"}, {"--newest 1", "4"}, {"--newest 3", "432"}, {"--newest 9", "4321"}};
    struct stage s;
    char line[200];
    struct run r;

    stage_start(&s, serve_versions);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char seconds[8] = "";

        (void)snprintf(line, sizeof line,
                       "secret list-versions --vault-name t -n n --query [].attributes.created %s",
                       cases[i].options);
        r = run(&s.env, line);
        CHECK_EQ(r.code, KL_CLI_OK);
        /* Each output line is a time such as 1970-01-01T00:00:04Z, which takes 21 bytes with its
         * newline. */
        for (size_t k = 0; k * 21 < r.out_len && k < 7; k++) {
            seconds[k] = r.out[k * 21 + 18];
        }
        CHECK_STR(seconds, cases[i].seconds);
        run_free(&r);
    }
    check_usage("secret list-versions --vault-name t -n n --newest 0", "--newest");
    r = run(&s.env, "secret list-versions --vault-name t -n n --newest 2 --maxresults 2");
    CHECK_EQ(r.code, KL_CLI_USAGE);
    CHECK(strstr(r.err, "cannot be combined with --maxresults") != NULL);
    run_free(&r);
    stage_stop(&s);
}

/* Answers like a node of release 0.19 that refuses the recovery file, so that each backup exits
 * with KL_CLI_PARTIAL. */
static void serve_backup(struct fake_call *c)
{
    Kluis__V1__SecretBackupResponse r = KLUIS__V1__SECRET_BACKUP_RESPONSE__INIT;

    if (strcmp(c->call->method, "/kluis.v1.Secrets/Backup") != 0) {
        fake_status(c, KL_FORBIDDEN);
        return;
    }
    r.blob = kl_pb_bytes("blob\0bytes", 10);
    r.version_count = 3;
    fake_ok(c, &r);
}

/* A backup file is complete and private to its owner, does not replace an existing file, and leaves
 * no temporary file. */
TEST(cli, backup_files)
{
    struct stage s;
    char path[300];
    char line[512];
    char text[32] = "";
    struct stat st;
    struct run r;
    FILE *file;
    unsigned calls;

    stage_start(&s, serve_backup);
    (void)snprintf(path, sizeof path, "%s/b.blob", s.dir);
    (void)snprintf(line, sizeof line, "secret backup --vault-name t -n n --file %s -o json", path);
    r = run(&s.env, line);
    CHECK_EQ(r.code, KL_CLI_PARTIAL);
    CHECK(strstr(r.out, "\"versions\": 3") != NULL);
    run_free(&r);
    CHECK_EQ(stat(path, &st), 0);
    CHECK_EQ(st.st_mode & 0777, 0600);
    CHECK_EQ(st.st_nlink, 1);
    CHECK_EQ(st.st_size, 10);
    write_file(path, "precious", 8);
    calls = s.node.calls;
    r = run(&s.env, line);
    CHECK_EQ(r.code, KL_CLI_LOCAL_IO);
    CHECK_EQ(s.node.calls, calls); /* The command failed before it requested a second backup. */
    run_free(&r);
    file = fopen(path, "r");
    CHECK(file != NULL && fread(text, 1, sizeof text, file) == 8);
    CHECK_EQ(fclose(file), 0);
    CHECK_STR(text, "precious");
    (void)snprintf(line, sizeof line, "secret backup --vault-name t -n n --file %s --force", path);
    r = run(&s.env, line);
    CHECK_EQ(r.code, KL_CLI_PARTIAL);
    run_free(&r);
    CHECK_EQ(stat(path, &st), 0);
    CHECK_EQ(st.st_size, 10);
    r = run(&s.env, "secret backup --vault-name t -n n --file /nowhere/b.blob");
    CHECK_EQ(r.code, KL_CLI_LOCAL_IO);
    run_free(&r);
    r = run(&s.env, "secret backup --vault-name t -n n --file -");
    CHECK_EQ(r.out_len, 10);
    CHECK_MEM(r.out, "blob\0bytes", 10);
    run_free(&r);
    stage_stop(&s);
}

/* An irreversible cluster command is not sent if its --query names an unknown field. */
TEST(cli, queries_of_the_cluster)
{
    check_usage("cluster remove-node --node-id 1 --no-wait --query foo",
                "the result, which is a list; try [].foo");
    check_usage("cluster drain-node --node-id 1 --query [].rol", "did you mean role");
    check_usage("cluster upgrade --query levl", "did you mean level");
}
