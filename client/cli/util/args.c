/*
 * Answers questions about the parsed arguments and the settings of the running command.
 */
#include "client/cli/util/util.h"

#include <string.h>

const struct kl_cli_use *kl_cli_use_of(const struct kl_cli_command *command, enum kl_cli_opt option)
{
    for (size_t i = 0; i < command->uses_n; i++) {
        if (command->uses[i].option == option) {
            return &command->uses[i];
        }
    }
    return NULL;
}

bool kl_cli_is_choice(const char *choices, const char *text)
{
    size_t n = strlen(text);

    for (const char *p = choices; *p != '\0'; p += *p == ' ') {
        size_t len = strcspn(p, " ");

        if (len == n && strncmp(p, text, n) == 0) {
            return true;
        }
        p += len;
    }
    return false;
}

bool kl_cli_tag(struct kl_cli_args *args, const char *key, const char *value)
{
    size_t i = 0;

    while (i < args->tags_n && strcmp(args->tags[i].key, key) != 0) {
        i++;
    }
    if (i == KL_CLI_TAGS_MAX) {
        return false;
    }
    args->tags[i] = (struct kluis_tag){key, value};
    args->tags_n += i == args->tags_n;
    return true;
}

const char *kl_cli_env(const struct kl_cli *cli, const char *name)
{
    const char *value = cli->world->env(cli->world->ctx, name);

    return value == NULL || value[0] == '\0' ? NULL : value;
}

bool kl_cli_hides_variable(const struct kl_cli *cli, const char *name)
{
    return cli->args.text[KL_OPT_TOKEN_FILE] != NULL &&
           (strcmp(name, "KLUIS_TOKEN") == 0 || strcmp(name, "KLUIS_TOKEN_FALLBACK") == 0);
}

struct kl_cli_override kl_cli_login_override(const struct kl_cli *cli)
{
    const char *file = kl_cli_env(cli, "KLUIS_TOKEN_FILE");
    const char *fallback = kl_cli_env(cli, "KLUIS_TOKEN_FALLBACK");

    if (kl_cli_env(cli, "KLUIS_TOKEN") != NULL) {
        return (struct kl_cli_override){"KLUIS_TOKEN", "run unset KLUIS_TOKEN"};
    }
    if (file != NULL && (fallback == NULL || strcmp(file, fallback) != 0)) {
        return (struct kl_cli_override){
            "KLUIS_TOKEN_FILE",
            "run unset KLUIS_TOKEN_FILE, and remove it from any env file that you source"};
    }
    if (kl_cli_env(cli, "KLUIS_CLIENT_ID") != NULL) {
        return (struct kl_cli_override){"KLUIS_CLIENT_ID", "run unset KLUIS_CLIENT_ID"};
    }
    if (file == NULL && cli->settings.found->profile_token_file != NULL) {
        return (struct kl_cli_override){"token_file in the profile",
                                        "run kluis configure --defaults token_file="};
    }
    return (struct kl_cli_override){NULL, NULL};
}

bool kl_cli_has_logged_in(const struct kl_cli *cli)
{
    const char *token = cli->settings.token;
    const char *dot = token == NULL ? NULL : strchr(token, '.');

    return token == NULL ? cli->settings.client_id != NULL
                         : dot != NULL && strchr(dot + 1, '.') != NULL;
}

bool kl_cli_is_verbose(const struct kl_cli *cli)
{
    return cli->args.given[KL_OPT_VERBOSE] || cli->args.given[KL_OPT_DEBUG];
}
