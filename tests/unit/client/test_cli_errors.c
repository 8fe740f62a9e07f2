/*
 * Tests how the command reports errors: hints chosen by reason code, the JSON error line, and the
 * completeness of client/docs/errors.md.
 */
#include "tests/unit/client/cli_run.h"

#include "client/cli/util/util.h"

#define SHOW "secret show --vault-name team --name db"

static struct {
    enum kl_status status;
    const char *reason, *message;
} scripted;

static void fail_as_scripted(struct fake_call *c)
{
    fake_reason(c, scripted.status, scripted.reason, scripted.message);
}

static void fail_on_name(struct fake_call *c)
{
    fake_field(c, KL_INVALID_ARGUMENT, "name", "the name is too long");
}

static void fail_on_level(struct fake_call *c)
{
    fake_field(c, KL_QUORUM, "level", "this operation needs level 20");
}

static struct run run_against(fake_fn answer, const char *line)
{
    struct stage s;
    struct run r;

    stage_start(&s, answer);
    r = run(&s.env, line);
    stage_stop(&s);
    return r;
}

static struct run run_failing(enum kl_status status, const char *reason, const char *message,
                              const char *line)
{
    scripted.status = status;
    scripted.reason = reason;
    scripted.message = message;
    return run_against(fail_as_scripted, line);
}

TEST(cli_errors, a_missing_level_needs_an_upgrade)
{
    struct run r = run_against(fail_on_level, SHOW);

    CHECK(strstr(r.err, "hint: upgrade all nodes") != NULL);
    run_free(&r);
}

/* Checks that standard output is empty, and that the last line of standard error is a JSON error
 * with the given status, reason and field (NULL for null). Frees the run. */
static void check_json(struct run r, int code, const char *status, const char *reason,
                       const char *field, bool unknown)
{
    const char *line = strstr(r.err, "\n{\"error\":");
    json_t *all = line == NULL ? NULL : json_loads(line, 0, NULL);
    json_t *error = json_object_get(all, "error");
    json_t *wanted = json_pack("{ss?ssss?sisb}", "status", status, "reason", reason, "field", field,
                               "exitCode", code, "outcomeUnknown", unknown);

    CHECK_EQ(r.code, code);
    CHECK_EQ(r.out_len, 0);
    CHECK(line != NULL && strchr(line + 1, '\n') == r.err + r.err_len - 1);
    CHECK(json_string_length(json_object_get(error, "message")) != 0);
    CHECK_EQ(json_object_del(error, "message"), 0);
    if (!json_equal(error, wanted)) {
        fail_msg("unexpected error: %s", r.err);
    }
    json_decref(wanted);
    json_decref(all);
    run_free(&r);
}

static void check_hint(struct run r, const char *hint)
{
    const char *line = strstr(r.err, "\nhint: ");

    if (line == NULL || strstr(line, hint) == NULL) {
        fail_msg("no hint with \"%s\" in: %s", hint, r.err);
    }
    run_free(&r);
}

TEST(cli_errors, hints_follow_the_reason_and_not_the_message)
{
    const char *create = "certificate create --vault-name team --name www";

    check_hint(run_failing(KL_DISABLED, "CERTIFICATE_DISABLED", "reworded", SHOW),
               "kluis certificate set-attributes");
    check_hint(run_failing(KL_DISABLED, "DISABLED", "no certificate is involved", SHOW),
               "kluis secret set-attributes");
    check_hint(run_failing(KL_DELETED, "DELETED_KEY_EXISTS", "reworded", create),
               "kluis key recover --vault-name team --name www");
    check_hint(run_failing(KL_DELETED, "DELETED", "the deleted key", create),
               "kluis certificate recover");
    check_hint(run_failing(KL_DISABLED, "A_FUTURE_REASON", "reworded", SHOW),
               "kluis secret set-attributes");
}

TEST(cli_errors, failed_calls_are_reported_as_json)
{
    check_json(run_failing(KL_NOT_FOUND, "VERSION_NOT_FOUND", "gone", SHOW " -o json"),
               KL_CLI_NOT_FOUND, "NOT_FOUND", "VERSION_NOT_FOUND", NULL, false);
    check_json(run_against(fail_on_name, SHOW " -o jsonc --only-show-errors"), KL_CLI_BAD_INPUT,
               "INVALID_ARGUMENT", "INVALID_ARGUMENT", "name", false);
    /* This command packs its request itself and sends it with kluis_call(). */
    check_json(run_failing(KL_FORBIDDEN, "VAULT_PURGE_FORBIDDEN", "no", "trust list -o json"),
               KL_CLI_DENIED, "FORBIDDEN", "VAULT_PURGE_FORBIDDEN", NULL, false);
    check_json(run_against(fake_silent, "secret purge --vault-name team -n db -o json --timeout 3"),
               KL_CLI_UNAVAILABLE, "TIMEOUT", "TIMEOUT", NULL, true);
}

/* Commands on many secrets get their replies on another thread, and report a failure later. */
TEST(cli_errors, concurrent_calls_keep_their_reason)
{
    check_json(run_failing(KL_DISABLED, "CERTIFICATE_DISABLED", "reworded",
                           "secret export --vault-name team --secrets a --file - -o json"),
               KL_CLI_DENIED, "DISABLED", "CERTIFICATE_DISABLED", NULL, false);
}

TEST(cli_errors, local_failures_are_reported_as_json)
{
    check_json(run(NULL, "vault list -o json"), KL_CLI_USAGE, NULL, "CLI_USAGE", NULL, false);
    /* The parser stops at the mistake, before it reaches --output. */
    check_json(run(NULL, "vault list --wrong --output=json"), KL_CLI_USAGE, NULL, "CLI_USAGE", NULL,
               false);
    check_json(run(NULL, "vault lst -o json"), KL_CLI_USAGE, NULL, "CLI_USAGE", NULL, false);
    /* The file name is not UTF-8, but the JSON must still be valid. */
    check_json(run_against(fake_serve, "secret set --vault-name team -n a -f /none/\xff -o json"),
               KL_CLI_LOCAL_IO, NULL, "CLI_LOCAL_IO", NULL, false);
}

TEST(cli_errors, other_formats_and_successes_get_no_json)
{
    struct run runs[] = {run_failing(KL_NOT_FOUND, "NOT_FOUND", "gone", SHOW),
                         run_failing(KL_NOT_FOUND, "NOT_FOUND", "gone", SHOW " -o yaml"),
                         run(NULL, "exec --wrong -- program -o json"),
                         run(NULL, "version -o json")};

    for (size_t i = 0; i < sizeof runs / sizeof runs[0]; i++) {
        CHECK(strstr(runs[i].err, "{\"error\"") == NULL);
        run_free(&runs[i]);
    }
}

static void answer_not_serving(struct fake_call *c)
{
    Kluis__V1__HealthCheckResponse response = KLUIS__V1__HEALTH_CHECK_RESPONSE__INIT;

    response.status = 2; /* NOT_SERVING */
    fake_ok(c, &response.base);
}

/* Scripts read such a result with 2>&1, and must find a single JSON document. */
TEST(cli_errors, a_result_that_explains_the_exit_code_gets_no_json_error)
{
    struct run r = run_against(answer_not_serving, "health -o json");

    CHECK_EQ(r.code, KL_CLI_UNAVAILABLE);
    CHECK(strstr(r.out, "NOT_SERVING") != NULL);
    CHECK_STR(r.err, "");
    run_free(&r);
}

static void check_row(const char *page, const char *name)
{
    char row[96];

    (void)snprintf(row, sizeof row, "\n| `%s` |", name);
    if (strstr(page, row) == NULL) {
        fail_msg("client/docs/errors.md has no table row for %s; add its meaning", name);
    }
}

TEST(cli_errors, the_manual_lists_every_status_and_reason)
{
    static char page[65536];
    FILE *file = fopen(KLUIS_SOURCE_DIR "/client/docs/errors.md", "r");

    CHECK(file != NULL);
    CHECK(fread(page, 1, sizeof page - 1, file) < sizeof page - 1);
    CHECK_EQ(fclose(file), 0);
#define KL_STATUS(name, ...) check_row(page, #name);
#include "common/status.def"
#undef KL_STATUS
#define KL_REASON(name, ...) check_row(page, #name);
#include "common/reason.def"
#undef KL_REASON
    for (int code = KL_CLI_INTERNAL; code <= KL_CLI_NO_PROGRAM; code++) {
        check_row(page, kl_cli_exit_reason(code));
    }
}

/* Returns true for the options whose empty value neither widens nor skips what a command does. */
static bool may_be_empty(const char *command, const struct kl_cli_option *o)
{
    static const char everywhere[] =
        "--vault-name --value --content-type --tags --not-before --pair --after --allow "
        "--secret-permissions --key-permissions --certificate-permissions --network-acls-ips --aad "
        "--iv --tag --signature --kty --curve --phone --first-name --last-name --display-name "
        "--description --allowed-hosts --namespace --groups-claim --client-id --scopes --audience";
    static const char *const only_in[][2] = {
        {"secret ", "--expires"},
        {"key ", "--expires"},
        {"vault schedule-backup", "--first"},
        {"key import", "--password"},
        {"certificate import", "--password"},
        {"certificate contact add", "--name"},
        {"certificate issuer create",
         "--account-id --organization-id --password --dns-names --max-lifetime"},
        {"group create", "--issuer --claim-value"},
    };
    bool may = kl_cli_is_choice(everywhere, o->name) ||
               (o->id == KL_OPT_VERSION &&
                kl_cli_is_choice("show download copy encrypt decrypt wrap unwrap sign verify",
                                 strrchr(command, ' ') + 1));

    for (size_t i = 0; i < sizeof only_in / sizeof only_in[0]; i++) {
        may |=
            strstr(command, only_in[i][0]) == command && kl_cli_is_choice(only_in[i][1], o->name);
    }
    return o->id == KL_OPT_QUERY || (may && strcmp(command, "audit search") != 0);
}

/* Parses a command with one empty option, and returns true if that is accepted. */
static bool accepts_empty(const char *command, const struct kl_cli_option *o)
{
    char line[256], buffer[256], message[1024] = "", *words[WORDS_MAX];
    const struct kl_cli_world world = {.err = fmemopen(message, sizeof message, "w")};
    struct kl_cli cli = {.world = &world};
    bool version = false;

    (void)snprintf(line, sizeof line, "kluis %s %s=", command, o->name);
    (void)kl_cli_parse(&cli, split(line, buffer, words), words, &version);
    kl_cli_free_all(&cli);
    CHECK_EQ(fclose(world.err), 0);
    return strstr(message, "must not be empty") == NULL && strstr(message, "not \"\"") == NULL;
}

TEST(cli_errors, every_option_of_every_command_with_an_empty_value)
{
    for (size_t i = 0; i < kl_cli_commands_n * KL_OPT_N; i++) {
        const struct kl_cli_command *c = &kl_cli_commands[i / KL_OPT_N];
        const struct kl_cli_option *o = &kl_cli_options[i % KL_OPT_N];
        const struct kl_cli_use *use = kl_cli_use_of(c, o->id);
        const bool ignored = o->id == KL_OPT_SUBSCRIPTION && use != NULL && use->help != NULL &&
                             strstr(use->help, "for compatibility") != NULL;
        char command[128];

        (void)snprintf(command, sizeof command, "%s %s", c->group, c->name);
        if (o->kind != KL_KIND_FLAG && (use != NULL || o->id >= KL_OPT_FIRST_GLOBAL) &&
            accepts_empty(command, o) != (ignored || may_be_empty(command, o))) {
            fail_msg("kluis %s treats an empty %s wrongly", command, o->name);
        }
    }
}
