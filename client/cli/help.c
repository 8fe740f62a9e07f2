/*
 * Prints --help for the program, a group or a command, from the tables of commands and options.
 */
#include "client/cli/cli.h"
#include "client/cli/util/util.h"

#include <string.h>

enum { WIDTH = 96, LEFT = 30 };

/* Prints text, wrapped at spaces. Each line after the first starts at column `indent`. A newline in
 * the text starts a new paragraph. */
static void wrap(FILE *out, const char *text, size_t indent)
{
    size_t column = indent;

    while (*text != '\0') {
        size_t n = strcspn(text, " \n");

        if (column + n > WIDTH && column > indent) {
            (void)fprintf(out, "\n%*s", (int)indent, "");
            column = indent;
        }
        (void)fprintf(out, "%.*s", (int)n, text);
        text += n;
        column += n;
        if (*text == '\n') {
            (void)fprintf(out, "\n\n%*s", (int)indent, "");
            column = indent;
            text++;
        } else if (*text == ' ') {
            text++;
            if (*text != '\0' && column + 1 + strcspn(text, " \n") <= WIDTH) {
                (void)fputc(' ', out);
                column++;
            } else {
                column = WIDTH + 1; /* Forces a line break before the next word. */
            }
        }
    }
    (void)fputc('\n', out);
}

/* Prints one option. A non-NULL `help` replaces the option's default text, and a non-NULL `required`
 * is appended in parentheses. */
static void print_option(FILE *out, const struct kl_cli_option *o, const char *help,
                         const char *required)
{
    char left[80];
    char letter[8] = "";
    char metavar[40] = "";

    if (o->letter != 0) {
        (void)snprintf(letter, sizeof letter, ", -%c", o->letter);
    }
    if (o->metavar != NULL) {
        (void)snprintf(metavar, sizeof metavar, " %s", o->metavar);
    }
    (void)snprintf(left, sizeof left, "  %s%s%s", o->name, letter, metavar);
    (void)fprintf(out, "%-*s", LEFT, left);
    if (strlen(left) >= LEFT) {
        (void)fprintf(out, "\n%*s", LEFT, "");
    }
    if (required != NULL) {
        char text[1024];

        (void)snprintf(text, sizeof text, "%s (%s)", help == NULL ? o->help : help, required);
        wrap(out, text, LEFT);
    } else {
        wrap(out, help == NULL ? o->help : help, LEFT);
    }
}

static void print_global(FILE *out)
{
    (void)fputs("\nOptions of every command:\n", out);
    for (size_t i = KL_OPT_FIRST_GLOBAL; i < KL_OPT_N; i++) {
        print_option(out, &kl_cli_options[i], NULL, NULL);
    }
}

const char *kl_cli_example_prefix(const char *line)
{
    return memmem(line, strcspn(line, "\n"), "kluis ", 6) != NULL ? "" : "kluis ";
}

static void print_examples(FILE *out, const char *examples)
{
    (void)fputs("\nExamples:\n", out);
    while (*examples != '\0') {
        size_t n = strcspn(examples, "\n");

        (void)fprintf(out, "  %s%.*s\n", kl_cli_example_prefix(examples), (int)n, examples);
        examples += n + (examples[n] == '\n');
    }
}

static void print_exits(FILE *out)
{
    (void)fputs(
        "\nExit status:\n"
        "  0  success\n"
        "  1  internal error in kluis or in the cluster\n"
        "  2  invalid command line or profile\n"
        "  3  not found\n"
        "  4  conflict: the name is in use or deleted, purge protection is on, another client\n"
        "     changed the object, or too few nodes are ready\n"
        "  5  denied: no valid token, no permission, or the object does not allow the operation\n"
        "  6  the cluster is unavailable or did not answer in time\n"
        "  7  bad input: a value is invalid or too large, or a backup was rejected\n"
        "  8  a local file cannot be read or written\n"
        "  9  the purge request was recorded and needs approval by other principals\n"
        " 10  the result is partial: the command says what it left out or could not undo\n",
        out);
}

/* Lists the direct subgroups of the group `in`, or the top-level groups if `in` is "". */
static void print_groups(FILE *out, const char *in)
{
    const size_t n = strlen(in);

    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        const char *name = kl_cli_groups[i].name;

        if (strncmp(name, in, n) == 0 && (n == 0 || name[n] == ' ') &&
            strchr(name + n + (n != 0), ' ') == NULL) {
            (void)fprintf(out, "  %-*s%s\n", n == 0 ? 14 : 20, name + n + (n != 0),
                          kl_cli_groups[i].summary);
        }
    }
}

void kl_cli_help(FILE *out)
{
    (void)fputs("kluis: secrets in a replicated vault.\n\n"
                "Usage: kluis GROUP COMMAND [OPTIONS]\n\nGroups:\n",
                out);
    print_groups(out, "");
    (void)fputs("\nCommands:\n", out);
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (kl_cli_commands[i].group[0] == '\0') {
            (void)fprintf(out, "  %-14s%s\n", kl_cli_commands[i].name, kl_cli_commands[i].summary);
        }
    }
    print_global(out);
    (void)fputs(
        "\nEnvironment:\n"
        "  KLUIS_ENDPOINT, KLUIS_CA_FILE, KLUIS_TOKEN_FILE, KLUIS_TOKEN, KLUIS_PROFILE, "
        "KLUIS_VAULT\n"
        "  KLUIS_CLIENT_ID with KLUIS_CLIENT_SECRET, KLUIS_CLIENT_SECRET_FILE or\n"
        "  KLUIS_CLIENT_CERTIFICATE_FILE: log in as a service principal for each command\n"
        "\nProfile (~/.config/kluis/profile): lines KEY = VALUE with the keys endpoint, ca_file,\n"
        "token_file, output and vault; kluis configure sets them. Options override the "
        "environment,\n"
        "and the environment overrides the profile.\n",
        out);
    print_exits(out);
    print_examples(out, "vault create --name team\n"
                        "secret set --vault-name team --name db --value s3cret\n"
                        "secret show --vault-name team --name db --query value\n"
                        "secret delete --vault-name team --name db\n"
                        "secret recover --vault-name team --name db\n"
                        "secret --help\n");
}

void kl_cli_help_group(FILE *out, const struct kl_cli_group *group)
{
    (void)fprintf(out, "kluis %s: %s.\n\nUsage: kluis %s COMMAND [OPTIONS]\n\nCommands:\n",
                  group->name, group->summary, group->name);
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, group->name) == 0) {
            (void)fprintf(out, "  %-20s%s\n", kl_cli_commands[i].name, kl_cli_commands[i].summary);
        }
    }
    print_groups(out, group->name);
    (void)fprintf(out, "\nFor details, run: kluis %s COMMAND --help\n", group->name);
    print_examples(out, group->examples);
}

const char *kl_cli_required_note(const struct kl_cli_command *command, const struct kl_cli_use *use)
{
    bool named = use->option == KL_OPT_VAULT_NAME || use->option == KL_OPT_NAME ||
                 use->option == KL_OPT_VERSION;

    if (use->required && kl_cli_has_default(command, use->option)) {
        return kl_cli_use_of(command, KL_OPT_ID) != NULL ? "required, or --id, or a default vault"
                                                         : "required, or a default vault";
    }
    return !use->required                                       ? NULL
           : named && kl_cli_use_of(command, KL_OPT_ID) != NULL ? "required, or --id"
                                                                : "required";
}

const char *kl_cli_usage_tail(const struct kl_cli_command *command)
{
    static const char *const tails[] = {
        [KL_OPERANDS_NONE] = "[OPTIONS]",
        [KL_OPERANDS_FILES] = "[OPTIONS] FILE...",
        [KL_OPERANDS_VAULTS] = "[OPTIONS] [VAULT...]",
        [KL_OPERANDS_SHELL] = "bash|zsh|fish",
        [KL_OPERANDS_PROGRAM] = "[OPTIONS] -- PROGRAM [ARGUMENT...]",
        [KL_OPERANDS_OPTIONAL_PROGRAM] = "[OPTIONS] [-- COMMAND [ARGUMENT...]]",
    };

    return tails[command->operands];
}

void kl_cli_help_command(FILE *out, const struct kl_cli_command *command)
{
    const char *space = command->group[0] == '\0' ? "" : " ";

    (void)fprintf(out, "kluis %s%s%s: %s.\n\nUsage: kluis %s%s%s", command->group, space,
                  command->name, command->summary, command->group, space, command->name);
    for (size_t i = 0; i < command->uses_n; i++) {
        const struct kl_cli_option *o = &kl_cli_options[command->uses[i].option];

        if (command->uses[i].required) {
            (void)fprintf(out, " %s %s", o->name, o->metavar);
        }
    }
    (void)fprintf(out, " %s\n", kl_cli_usage_tail(command));
    if (command->details[0] != '\0') {
        (void)fputc('\n', out);
        wrap(out, command->details, 0);
    }
    if (command->uses_n != 0) {
        (void)fputs("\nOptions:\n", out);
    }
    for (size_t i = 0; i < command->uses_n; i++) {
        print_option(out, &kl_cli_options[command->uses[i].option], command->uses[i].help,
                     kl_cli_required_note(command, &command->uses[i]));
    }
    print_global(out);
    print_exits(out);
    print_examples(out, command->examples);
}
