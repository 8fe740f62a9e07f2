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

/* Writes help text, with option names as code so that their dashes are not typeset as one. If
 * `wrap` is true, breaks long lines, but never before a word that could start a list. */
static void prose(FILE *out, const char *text, bool wrap)
{
    size_t column = 0;

    while (*text != '\0') {
        const size_t n = strcspn(text, " \n");
        const size_t option =
            strncmp(text, "--", 2) == 0 ? strspn(text, KL_CLI_ALPHANUMERIC "-") : 0;

        if (column != 0) {
            const bool line_break =
                wrap && column + n > WIDTH && strchr("-+=0123456789", *text) == NULL;

            (void)fputc(line_break ? '\n' : ' ', out);
            column = line_break ? 0 : column;
        }
        if (option != 0) {
            (void)fprintf(out, "`%.*s`", (int)option, text);
        }
        escaped(out, text + option, n - option);
        column += n + 1;
        if (text[n] == '\n') {
            (void)fputs("\n\n", out);
            column = 0;
        }
        text += n + (text[n] != '\0');
    }
}

static void option_row(FILE *out, const struct kl_cli_option *o, const char *help, const char *note)
{
    (void)fprintf(out, "| `%s%s", o->name, o->metavar == NULL ? "" : " ");
    for (const char *p = o->metavar == NULL ? "" : o->metavar; *p != '\0'; p++) {
        (void)fprintf(out, "%s%c", *p == '|' ? "\\" : "", *p); /* A bare bar would end the cell. */
    }
    (void)fputc('`', out);
    if (o->alias != NULL) {
        (void)fprintf(out, ", `%s`", o->alias);
    }
    if (o->letter != 0) {
        (void)fprintf(out, ", `-%c`", o->letter);
    }
    (void)fputs(" | ", out);
    prose(out, help == NULL ? o->help : help, false);
    if (note != NULL) {
        (void)fputs(" (", out);
        prose(out, note, false);
        (void)fputc(')', out);
    }
    (void)fputs(" |\n", out);
}

static void command_section(FILE *out, const struct kl_cli_command *c)
{
    const char *space = c->group[0] == '\0' ? "" : " ";

    (void)fprintf(out, "\n### kluis %s%s%s\n\n", c->group, space, c->name);
    prose(out, c->summary, true);
    (void)fprintf(out, ".\n\n```text\nkluis %s%s%s", c->group, space, c->name);
    for (size_t i = 0; i < c->uses_n; i++) {
        const struct kl_cli_option *o = &kl_cli_options[c->uses[i].option];

        if (c->uses[i].required) {
            (void)fprintf(out, " %s %s", o->name, o->metavar);
        }
    }
    (void)fprintf(out, " %s\n```\n", kl_cli_usage_tail(c));
    if (c->details[0] != '\0') {
        (void)fputc('\n', out);
        prose(out, c->details, true);
        (void)fputc('\n', out);
    }
    (void)fputs(c->uses_n == 0 ? "" : "\n| Option | Description |\n| --- | --- |\n", out);
    for (size_t i = 0; i < c->uses_n; i++) {
        option_row(out, &kl_cli_options[c->uses[i].option], c->uses[i].help,
                   kl_cli_required_note(c, &c->uses[i]));
    }
    (void)fputs("\nExamples:\n\n```text\n", out);
    for (const char *line = c->examples; *line != '\0';) {
        const size_t n = strcspn(line, "\n");

        (void)fprintf(out, "%s%.*s\n", kl_cli_example_prefix(line), (int)n, line);
        line += n + (line[n] != '\0');
    }
    (void)fputs("```\n", out);
}

static void group_commands(FILE *out, const char *group)
{
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, group) == 0) {
            command_section(out, &kl_cli_commands[i]);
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
        prose(out, kl_cli_groups[i].summary, false);
        (void)fputs(" |\n", out);
    }
    (void)fputs("| [Other commands](#other-commands) | Log in, run programs with secrets, and "
                "configure the client |\n",
                out);
}

void kl_reference_markdown(FILE *out)
{
    (void)fputs("# Command reference\n\n"
                "<!-- Generated from the command table in client/cli; do not edit.\n"
                "     To update: " KL_REFERENCE_UPDATE " -->\n\n"
                "This page lists every command and option, with the same text as `--help`. See "
                "[The command line](command-line.md) for an\n"
                "introduction, and [Errors](errors.md) for exit codes and error reasons.\n\n",
                out);
    contents(out);
    (void)fputs("\n## Options of every command\n\n| Option | Description |\n| --- | --- |\n", out);
    for (size_t i = KL_OPT_FIRST_GLOBAL; i < KL_OPT_N; i++) {
        option_row(out, &kl_cli_options[i], NULL, NULL);
    }
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        (void)fprintf(out, "\n## kluis %s\n\n", kl_cli_groups[i].name);
        prose(out, kl_cli_groups[i].summary, true);
        (void)fputs(".\n", out);
        group_commands(out, kl_cli_groups[i].name);
    }
    (void)fputs("\n## Other commands\n", out);
    group_commands(out, "");
}
