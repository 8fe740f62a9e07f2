/*
 * Writes the command reference in Markdown.
 */
#include "client/cli/reference/reference.h"

#include <string.h>

enum { WIDTH = 118 };

/* Writes n bytes of text, escaping each character that Markdown could read as markup. */
static void escaped(FILE *out, const char *text, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (strchr("\\`*_[]<>|~&#", text[i]) != NULL) {
            (void)fputc('\\', out);
        }
        (void)fputc(text[i], out);
    }
}

/* Writes help text, with option names as code so that their dashes are not typeset as one. Breaks
 * long lines, but never before a word that could start a list. `column` is the width of the text
 * that the line already has, and `indent` starts each further line. */
static void prose_at(FILE *out, const char *text, size_t column, const char *indent)
{
    while (*text != '\0') {
        const size_t n = strcspn(text, " \n");
        const size_t option =
            strncmp(text, "--", 2) == 0 ? strspn(text, KL_CLI_ALPHANUMERIC "-") : 0;

        if (column != 0) {
            const bool line_break =
                column + n > WIDTH && (option != 0 || strchr("-+=0123456789", *text) == NULL);

            (void)fprintf(out, "%s%s", line_break ? "\n" : " ", line_break ? indent : "");
            column = line_break ? 0 : column;
        }
        if (option != 0) {
            (void)fprintf(out, "`%.*s`", (int)option, text);
        }
        escaped(out, text + option, n - option);
        column += n + 1;
        if (text[n] == '\n') {
            (void)fprintf(out, "\n\n%s", indent);
            column = 0;
        }
        text += n + (text[n] != '\0');
    }
}

static void prose(FILE *out, const char *text)
{
    prose_at(out, text, 0, "");
}

/* Converts the result of fprintf() to a width. */
static size_t width(int written)
{
    return written < 0 ? 0 : (size_t)written;
}

static void option_item(FILE *out, const struct kl_cli_option *o, const char *help)
{
    size_t column = width(fprintf(out, "- `%s%s%s`", o->name, o->metavar == NULL ? "" : " ",
                                  o->metavar == NULL ? "" : o->metavar));

    if (o->alias != NULL) {
        column += width(fprintf(out, ", `%s`", o->alias));
    }
    if (o->letter != 0) {
        column += width(fprintf(out, ", `-%c`", o->letter));
    }
    (void)fputc(':', out);
    prose_at(out, help, column + 1, "  ");
    (void)fputc('\n', out);
}

static void option_list(FILE *out, const struct kl_reference_list *list)
{
    for (size_t i = 0; i < list->n; i++) {
        const struct kl_cli_use *use = list->items[i].use;

        option_item(out, &kl_cli_options[use->option], kl_reference_help(use));
    }
}

/* Formats the name of a command's option, as a link if it is described outside the entry. */
static void option_link(char *text, size_t size, const struct kl_reference_shared *shared,
                        const struct kl_cli_command *c, const struct kl_cli_use *use)
{
    const char *name = kl_cli_options[use->option].name;
    const enum kl_reference_place place = kl_reference_place_of(shared, use);

    if (place == KL_REFERENCE_COMMAND) {
        (void)snprintf(text, size, "`%s`", name);
    } else if (place == KL_REFERENCE_GLOBAL) {
        (void)snprintf(text, size, "[`%s`](#shared-options)", name);
    } else if (c->group[0] == '\0') {
        (void)snprintf(text, size, "[`%s`](#other-commands)", name);
    } else {
        (void)snprintf(text, size, "[`%s`](#kluis-%.*s)", name, (int)strcspn(c->group, " "),
                       c->group);
    }
}

/* Writes a paragraph with the names of the required or the optional options, if there are any. */
static void option_names(FILE *out, const struct kl_reference_shared *shared,
                         const struct kl_cli_command *c, bool required)
{
    size_t column = 0;

    for (size_t i = 0; i < c->uses_n; i++) {
        const char *before = column != 0 ? "," : required ? "\nRequired:" : "\nOptional:";
        char link[WIDTH];

        if (c->uses[i].required != required) {
            continue;
        }
        option_link(link, sizeof link, shared, c, &c->uses[i]);
        column += width(fprintf(out, "%s", before));
        column = column + strlen(link) > WIDTH ? 0 : column;
        column += width(fprintf(out, "%c%s", column == 0 ? '\n' : ' ', link));
    }
    (void)fputs(column == 0 ? "" : ".\n", out);
}

static void command_options(FILE *out, const struct kl_reference_shared *shared,
                            const struct kl_cli_command *c)
{
    const char *before = "\n";

    option_names(out, shared, c, true);
    if (kl_reference_ignores_default_vault(c)) {
        (void)fputs(KL_REFERENCE_NO_DEFAULT_VAULT "\n", out);
    }
    option_names(out, shared, c, false);
    for (size_t i = 0; i < c->uses_n; i++) {
        if (kl_reference_place_of(shared, &c->uses[i]) == KL_REFERENCE_COMMAND) {
            (void)fputs(before, out);
            option_item(out, &kl_cli_options[c->uses[i].option], kl_reference_help(&c->uses[i]));
            before = "";
        }
    }
}

static void command_section(FILE *out, const struct kl_reference_shared *shared,
                            const struct kl_cli_command *c)
{
    const char *space = c->group[0] == '\0' ? "" : " ";

    (void)fprintf(out, "\n### kluis %s%s%s\n\n", c->group, space, c->name);
    prose(out, c->summary);
    (void)fputs(".\n", out);
    if (c->details[0] != '\0') {
        (void)fputc('\n', out);
        prose(out, c->details);
        (void)fputc('\n', out);
    }
    if (c->operands != KL_OPERANDS_NONE) {
        (void)fprintf(out, "\nArguments: `%s`\n", kl_cli_usage_tail(c));
    }
    command_options(out, shared, c);
    (void)fputs("\n```text\n", out);
    for (const char *line = c->examples; *line != '\0';) {
        const size_t n = strcspn(line, "\n");

        (void)fprintf(out, "%s%.*s\n", kl_cli_example_prefix(line), (int)n, line);
        line += n + (line[n] != '\0');
    }
    (void)fputs("```\n", out);
}

/* Writes the commands of a group. A top group starts with the options that they share. */
static void group_commands(FILE *out, struct kl_reference_shared *shared, const char *group)
{
    kl_reference_shared_enter(shared, group);
    if (strchr(group, ' ') == NULL && shared->group.n != 0) {
        (void)fputs("\n" KL_REFERENCE_GROUP_OPTIONS "\n\n", out);
        option_list(out, &shared->group);
    }
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, group) == 0) {
            command_section(out, shared, &kl_cli_commands[i]);
        }
    }
}

static void contents(FILE *out)
{
    (void)fputs("| Group | Purpose |\n| --- | --- |\n", out);
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        (void)fprintf(out, "| [%s](#kluis-", kl_cli_groups[i].name);
        for (const char *p = kl_cli_groups[i].name; *p != '\0'; p++) {
            (void)fputc(*p == ' ' ? '-' : *p, out);
        }
        (void)fputs(") | ", out);
        escaped(out, kl_cli_groups[i].summary, strlen(kl_cli_groups[i].summary));
        (void)fputs(" |\n", out);
    }
    (void)fputs("| [Other commands](#other-commands) | Log in, run programs with secrets, and "
                "configure the client |\n",
                out);
}

void kl_reference_markdown(FILE *out)
{
    struct kl_reference_shared shared;

    kl_reference_shared_init(&shared);
    (void)fputs("# Command reference\n\n"
                "<!-- Generated from the command table in client/cli; do not edit.\n"
                "     To update: " KL_REFERENCE_UPDATE " -->\n\n"
                "This page lists every command and option, with the same text as `--help`. See "
                "[The command line](command-line.md) for an\n"
                "introduction, and [Errors](errors.md) for exit codes and error reasons.\n\n",
                out);
    contents(out);
    (void)fputs("\n## Options of every command\n\n", out);
    for (size_t i = KL_OPT_FIRST_GLOBAL; i < KL_OPT_N; i++) {
        option_item(out, &kl_cli_options[i], kl_cli_options[i].help);
    }
    (void)fputs("\n## Shared options\n\n", out);
    prose(out, KL_REFERENCE_RULES);
    (void)fputs("\n\n", out);
    option_list(out, &shared.global);
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        (void)fprintf(out, "\n## kluis %s\n\n", kl_cli_groups[i].name);
        prose(out, kl_cli_groups[i].summary);
        (void)fputs(".\n", out);
        group_commands(out, &shared, kl_cli_groups[i].name);
    }
    (void)fputs("\n## Other commands\n", out);
    group_commands(out, &shared, "");
}
