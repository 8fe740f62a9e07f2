/*
 * Determines the endpoints and credentials, and connects to the cluster. Options take precedence
 * over the settings that the library finds in the environment and the profile.
 */
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/reason.h"

#include <string.h>
#include <unistd.h>

/* The default timeout of a long-running command, which handles no signals during a call. */
enum { LASTING_TIMEOUT_MS = 10000 };

/* Returns the --endpoint values joined by commas, in the format of KLUIS_ENDPOINT. Returns "" if
 * they do not fit; take_endpoints() uses the option's values directly in any case. */
static const char *given_endpoints(struct kl_cli *cli)
{
    enum { TEXT_MAX = KL_CLI_ENDPOINTS_MAX * KL_CLIENT_ADDRESS_MAX };
    char *text = kl_cli_alloc(cli, TEXT_MAX);
    size_t at = 0;

    for (size_t i = 0; i < cli->args.list_n; i++) {
        const char *one = cli->args.list[i];

        if (at + strlen(one) + 2 > TEXT_MAX) {
            return "";
        }
        at += (size_t)snprintf(text + at, TEXT_MAX - at, "%s%s", i == 0 ? "" : ",", one);
    }
    return text;
}

/* Returns false for a command that must work whatever state the configured credentials are in. */
static bool uses_credentials(const struct kl_cli *cli)
{
    return cli->command->connection != KL_CONNECTION_ANONYMOUS &&
           cli->command->connection != KL_CONNECTION_OWN_LOGIN;
}

/* Looks up an environment variable for the library, but returns the equivalent option if it was
 * given. */
static const char *options_first(void *ctx, const char *name)
{
    static const struct {
        const char *name;
        enum kl_cli_opt option;
    } same[] = {{"KLUIS_PROFILE", KL_OPT_PROFILE},
                {"KLUIS_CA_FILE", KL_OPT_CA_FILE},
                {"KLUIS_TOKEN_FILE", KL_OPT_TOKEN_FILE}};
    struct kl_cli *cli = ctx;

    for (size_t i = 0; i < sizeof same / sizeof same[0]; i++) {
        if (strcmp(name, same[i].name) == 0 && cli->args.text[same[i].option] != NULL) {
            return cli->args.text[same[i].option];
        }
    }
    if (strcmp(name, "KLUIS_TOKEN") == 0 && !uses_credentials(cli)) {
        return ""; /* An empty KLUIS_TOKEN stops the library from looking for other credentials. */
    }
    if (kl_cli_hides_variable(cli, name)) {
        return NULL;
    }
    if (strcmp(name, "KLUIS_ENDPOINT") == 0 && cli->args.list_n != 0) {
        return given_endpoints(cli);
    }
    return kl_cli_env(cli, name);
}

static int set_output(struct kl_cli *cli, const char *text)
{
    static const char *const names[] = {"table", "json", "tsv", "none", "yaml"};

    if (text != NULL && strcmp(text, "jsonc") == 0) {
        cli->settings.coloured =
            cli->world->out_terminal != NULL && kl_cli_env(cli, "NO_COLOR") == NULL;
        text = "json";
    }
    cli->settings.output = KL_OUTPUT_TABLE;
    for (size_t i = 0; text != NULL && i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(text, names[i]) == 0) {
            cli->settings.output = (enum kl_cli_output)i;
            return KL_CLI_OK;
        }
    }
    return text == NULL
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_USAGE,
                                 "output must be table, json, jsonc, yaml, tsv or none, not \"%s\"",
                                 text);
}

static void take_endpoints(struct kl_cli *cli, const struct kluis_settings *found)
{
    struct kl_cli_settings *s = &cli->settings;
    const bool given = cli->args.list_n != 0;

    s->endpoints_n = given ? cli->args.list_n : found->endpoints_n;
    for (size_t i = 0; i < s->endpoints_n; i++) {
        s->endpoints[i] = given ? cli->args.list[i] : kl_cli_strdup(cli, found->endpoints[i]);
    }
}

static int failed(struct kl_cli *cli, enum kluis_status status, const char *why)
{
    switch (status) {
    case KLUIS_INVALID_ARGUMENT:
        return kl_cli_complain(cli, KL_CLI_USAGE, "%s", why);
    case KLUIS_TOO_LARGE:
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "TOO_LARGE: %s", why);
    case KLUIS_IO:
    case KLUIS_CRYPTO:
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s", why);
    default:
        return kl_cli_complain(cli, KL_CLI_INTERNAL, "%s", why);
    }
}

int kl_cli_settings_load(struct kl_cli *cli)
{
    const char *output = cli->args.text[KL_OPT_OUTPUT];
    struct kluis_settings *found = NULL;
    char err[KL_CLIENT_MESSAGE_MAX];
    enum kluis_status st;
    int code;

    if (cli->command->connection == KL_CONNECTION_OFFLINE) {
        return set_output(cli, output);
    }
    st = kluis_settings_load(options_first, cli, &found, err, sizeof err);
    if (st != KLUIS_OK) {
        return failed(cli, st, err);
    }
    code = set_output(cli, output == NULL ? found->output : output);
    take_endpoints(cli, found);
    cli->settings.ca_file = kl_cli_strdup(cli, found->ca_file);
    if (found->token != NULL && uses_credentials(cli)) {
        cli->settings.token = kl_cli_strdup(cli, found->token);
    }
    cli->settings.client_id = kl_cli_strdup(cli, found->client_id);
    cli->settings.session = kl_cli_strdup(cli, found->session);
    cli->settings.vault = kl_cli_strdup(cli, found->vault);
    cli->settings.timeout_ms = (uint32_t)cli->args.number[KL_OPT_TIMEOUT] * 1000;
    kl_cli_warn_of_settings(cli, found);
    cli->settings.found = found;
    return code;
}

/* Sets the read consistency from --consistency and --max-age. */
static int set_read(struct kl_cli *cli, struct kluis_read *read)
{
    const char *kind = cli->args.text[KL_OPT_CONSISTENCY];

    *read = (struct kluis_read){KLUIS_READ_LINEARIZABLE, 0};
    if (kind != NULL && strcmp(kind, "quorum") == 0) {
        read->consistency = KLUIS_READ_QUORUM;
    } else if (kind != NULL && strcmp(kind, "stale") == 0) {
        read->consistency = KLUIS_READ_STALE;
        read->max_age_ms = (uint32_t)cli->args.number[KL_OPT_MAX_AGE];
    }
    return cli->args.given[KL_OPT_MAX_AGE] && read->consistency != KLUIS_READ_STALE
               ? kl_cli_complain(cli, KL_CLI_USAGE, "--max-age requires --consistency stale")
               : KL_CLI_OK;
}

/* Hands the credentials to the library, which follows their file from then on. */
static enum kluis_status use_credentials(struct kl_cli *cli)
{
    struct kl_cli_settings *s = &cli->settings;
    enum kluis_status st = KLUIS_OK;

    if (!s->in_use && (s->token != NULL || s->client_id != NULL)) {
        st = kluis_use_settings(cli->client, s->found);
        s->in_use = st == KLUIS_OK;
    }
    return st;
}

/* Returns true if the command keeps files or an archive up to date. It must start while the cluster
 * is down, so it logs in later. */
static bool is_agent(const struct kl_cli *cli)
{
    const bool watches = kl_cli_use_of(cli->command, KL_OPT_ONCE) != NULL
                             ? !cli->args.given[KL_OPT_ONCE]
                             : cli->args.given[KL_OPT_WATCH_SECRETS];

    return cli->command->connection == KL_CONNECTION_SERVICE ||
           (cli->command->connection == KL_CONNECTION_AGENT && watches);
}

int kl_cli_log_in(struct kl_cli *cli)
{
    enum kluis_status st = use_credentials(cli);

    if (st == KLUIS_OK && cli->settings.in_use && cli->settings.token == NULL) {
        st = kluis_login(cli->client, NULL, 0, NULL);
    }
    /* An agent reports its old files as ready during an outage, which this is not. */
    if (cli->command->connection == KL_CONNECTION_AGENT && is_agent(cli) &&
        kl_is_login_throttle((enum kl_status)st, kluis_last_field())) {
        (void)kl_cli_login_failed(cli, st);
        return KL_CLI_DENIED;
    }
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_login_failed(cli, st);
}

/* Returns true if the command uses its client until it is stopped. */
static bool is_lasting(const struct kl_cli *cli)
{
    return is_agent(cli) || cli->args.given[KL_OPT_WATCH_SECRETS] ||
           cli->args.given[KL_OPT_MANAGED_IDENTITY];
}

int kl_cli_connect(struct kl_cli *cli)
{
    const struct kl_cli_settings *s = &cli->settings;
    struct kluis_options options = {
        .endpoints = s->endpoints,
        .endpoints_n = s->endpoints_n,
        .ca_file = s->ca_file,
        .token = s->token,
        .timeout_ms = s->timeout_ms == 0 && is_lasting(cli) ? LASTING_TIMEOUT_MS : s->timeout_ms,
        .brief = !is_lasting(cli)};
    char err[512] = "";
    enum kluis_status st;
    int code = set_read(cli, &options.read);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (s->endpoints_n == 0) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "no endpoint is configured: give --endpoint HOST:PORT, set "
                               "KLUIS_ENDPOINT, or set endpoint in the profile");
    }
    if (s->ca_file == NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "no CA certificate is configured: give --ca-file FILE, set "
                               "KLUIS_CA_FILE, or set ca_file in the profile");
    }
    st = kluis_open(&options, &cli->client, err, sizeof err);
    if (st != KLUIS_OK) {
        return failed(cli, st, err);
    }
    kluis_emergency_guard_writes(cli->client);
    kl_cli_progress_waiting(cli);
    kl_cli_trace(cli);
    if (is_agent(cli)) {
        st = use_credentials(cli);
        /* An agent's first login reports an unusable file, and tries again. */
        return st == KLUIS_OK || cli->command->connection == KL_CONNECTION_AGENT
                   ? KL_CLI_OK
                   : kl_cli_login_failed(cli, st);
    }
    return kl_cli_log_in(cli);
}
