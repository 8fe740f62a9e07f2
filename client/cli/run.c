/*
 * Runs one invocation of kluis: parses the arguments, loads the settings, connects and calls the
 * command.
 */
#include "client/cli/commands.h"
#include "client/cli/jmespath/jmespath.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <string.h>

/* Prints the help or the version if requested, and returns true if it did. Neither needs valid
 * settings. */
static bool only_text(struct kl_cli *cli, bool version)
{
    FILE *out = cli->world->out;

    if (version) {
        (void)kl_cli_version(cli);
    } else if (cli->args.given[KL_OPT_HELP] && cli->command != NULL) {
        kl_cli_help_command(out, cli->command);
    } else if (cli->args.given[KL_OPT_HELP] && cli->group != NULL) {
        kl_cli_help_group(out, cli->group);
    } else if (cli->args.given[KL_OPT_HELP]) {
        kl_cli_help(out);
    } else {
        return false;
    }
    return true;
}

static int run_command(struct kl_cli *cli)
{
    int code = kl_cli_query_read(cli);

    if (code == KL_CLI_OK) {
        code = kl_cli_query_fits(cli);
    }
    if (code == KL_CLI_OK) {
        code = kl_cli_output_options(cli);
    }
    if (code == KL_CLI_OK) {
        code = kl_cli_settings_load(cli);
    }
    if (code == KL_CLI_OK) {
        code = kl_cli_default_vault(cli);
    }
    if (code == KL_CLI_OK && cli->command->connection != KL_CONNECTION_OFFLINE) {
        code = kl_cli_connect(cli);
    }
    if (code == KL_CLI_OK) {
        code = cli->command->run(cli);
    }
    kl_cli_say_out_of_reach(cli);
    kl_cli_relay_forget(cli);
    kl_jmespath_free(cli->query);
    kluis_close(cli->client);
    kluis_settings_free(cli->settings.found);
    return code;
}

/* Returns true if the command line asks for JSON output. It does not rely on the parser, which
 * stops at the first mistake and may not have reached --output. */
static bool asks_for_json(int argc, char **argv)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        const char *value = argv[i];

        if (kl_cli_skip(&value, "--output") || kl_cli_skip(&value, "-o")) {
            value = value[0] == '\0' && i + 1 < argc ? argv[i + 1] : value + (value[0] == '=');
            if (kl_cli_is_choice("json jsonc", value)) {
                return true;
            }
        }
    }
    return false;
}

static int run(const struct kl_cli_world *world, int argc, char **argv)
{
    struct kl_cli cli = {.world = world};
    bool version = false;
    int code;

    if (argc == 2 && strcmp(argv[1], "__complete") == 0) {
        return kl_cli_complete(world);
    }
    code = kl_cli_parse(&cli, argc, argv, &version);
    if (code == KL_CLI_OK && !only_text(&cli, version)) {
        code = run_command(&cli);
        code = code == KL_CLI_OK ? cli.shortfall : code;
    }
    if (fflush(world->out) != 0 && code == KL_CLI_OK) {
        code = kl_cli_complain(&cli, KL_CLI_LOCAL_IO, "cannot write to standard output");
    }
    /* A result that explains the exit code, such as that of `health`, needs no error beside it. */
    if (code != KL_CLI_OK && (cli.errors != NULL || !cli.printed) &&
        (cli.settings.output == KL_OUTPUT_JSON || asks_for_json(argc, argv))) {
        kl_cli_print_json_error(&cli, code);
    }
    kl_cli_free_all(&cli);
    return code;
}

int kl_cli_run(const struct kl_cli_world *world, int argc, char **argv)
{
    struct kl_cli_world guarded = *world;
    int code;

    kl_cli_terminals_init(&guarded);
    code = run(&guarded, argc, argv);
    kl_cli_terminals_done(&guarded);
    return code;
}
