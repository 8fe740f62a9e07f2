/*
 * Writes the command and option sections of the manual page kluis(1) in the mdoc language.
 */
#include "client/cli/reference/reference.h"

#include <ctype.h>
#include <string.h>

enum { WIDTH = 76 };

/* Writes n bytes of text, escaping the characters that roff would interpret or typeset differently,
 * so that options and examples can be copied from the page. */
static void escaped(FILE *out, const char *text, size_t n)
{
    static const char special[] = "\\-'`\"~^";
    static const char *const escapes[] = {"\\e",   "\\-",   "\\(aq", "\\(ga",
                                          "\\(dq", "\\(ti", "\\(ha"};

    for (size_t i = 0; i < n; i++) {
        const char *at = strchr(special, text[i]);

        if (at != NULL) {
            (void)fputs(escapes[at - special], out);
        } else {
            (void)fputc(text[i], out);
        }
    }
}

/* Writes help text as text lines, followed by `end`. Each sentence starts a new line, as roff
 * expects, and a leading dot is guarded so that it is not read as a macro. */
static void prose(FILE *out, const char *text, const char *end)
{
    size_t column = 0;

    while (*text != '\0') {
        const size_t n = strcspn(text, " \n");

        if (column != 0 && (column + n > WIDTH || text[-2] == '.')) {
            (void)fputc('\n', out);
            column = 0;
        }
        (void)fputs(column != 0 ? " " : *text == '.' ? "\\&" : "", out);
        escaped(out, text, n);
        column += n + 1;
        if (text[n] == '\n') {
            (void)fputs("\n.Pp\n", out);
            column = 0;
        }
        text += n + (text[n] != '\0');
    }
    (void)fprintf(out, "%s\n", end);
}

static void option_item(FILE *out, const struct kl_cli_option *o, const char *help)
{
    (void)fprintf(out, ".It Fl %s", o->name + 1);
    if (o->alias != NULL) {
        (void)fprintf(out, " , Fl %s", o->alias + 1);
    }
    if (o->letter != 0) {
        (void)fprintf(out, " , Fl %c", o->letter);
    }
    if (o->metavar != NULL) {
        (void)fprintf(out, " Ar %s", o->metavar);
    }
    (void)fputc('\n', out);
    prose(out, help, "");
}

static void option_list(FILE *out, const struct kl_reference_list *list)
{
    (void)fputs(".Bl -tag -width Ds\n", out);
    for (size_t i = 0; i < list->n; i++) {
        const struct kl_cli_use *use = list->items[i].use;

        option_item(out, &kl_cli_options[use->option], kl_reference_help(use));
    }
    (void)fputs(".El\n", out);
}

/* Names the optional options of a command, and describes the options that it does not share. */
static void command_options(FILE *out, const struct kl_reference_shared *shared,
                            const struct kl_cli_command *c)
{
    bool named = false, described = false;

    for (size_t i = 0; i < c->uses_n; i++) {
        if (!c->uses[i].required) {
            (void)fprintf(out, "%s\n.Fl %s", named ? " ," : ".Pp\nOptional:",
                          kl_cli_options[c->uses[i].option].name + 1);
            named = true;
        }
    }
    (void)fputs(named ? " .\n" : "", out);
    for (size_t i = 0; i < c->uses_n; i++) {
        if (kl_reference_place_of(shared, &c->uses[i]) == KL_REFERENCE_COMMAND) {
            (void)fputs(described ? "" : ".Bl -tag -width Ds\n", out);
            option_item(out, &kl_cli_options[c->uses[i].option], kl_reference_help(&c->uses[i]));
            described = true;
        }
    }
    (void)fputs(described ? ".El\n" : "", out);
}

/* Writes the entry of a command, whose first line has the required options. */
static void command_item(FILE *out, const struct kl_reference_shared *shared,
                         const struct kl_cli_command *c)
{
    (void)fprintf(out, ".It Cm %s%s%s", c->group, c->group[0] == '\0' ? "" : " ", c->name);
    for (size_t i = 0; i < c->uses_n; i++) {
        const struct kl_cli_option *o = &kl_cli_options[c->uses[i].option];

        if (c->uses[i].required) {
            (void)fprintf(out, " Fl %s Ar %s", o->name + 1, o->metavar);
        }
    }
    (void)fprintf(out, " No %s\n", kl_cli_usage_tail(c));
    prose(out, c->summary, ".");
    if (c->details[0] != '\0') {
        prose(out, c->details, "");
    }
    if (kl_reference_ignores_default_vault(c)) {
        prose(out, KL_REFERENCE_NO_DEFAULT_VAULT, "");
    }
    command_options(out, shared, c);
}

/* Writes the commands of a group, which may have only subgroups. A top group starts with the
 * options that its commands share. */
static void group_commands(FILE *out, struct kl_reference_shared *shared, const char *group)
{
    const char *before = "";
    bool listed = false;

    kl_reference_shared_enter(shared, group);
    if (strchr(group, ' ') == NULL && shared->group.n != 0) {
        prose(out, KL_REFERENCE_GROUP_OPTIONS, "");
        option_list(out, &shared->group);
        before = ".Pp\nThe commands are:\n";
    }
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, group) == 0) {
            if (!listed) {
                (void)fprintf(out, "%s.Bl -tag -width Ds\n", before);
            }
            command_item(out, shared, &kl_cli_commands[i]);
            listed = true;
        }
    }
    (void)fputs(listed ? ".El\n" : "", out);
}

void kl_reference_mdoc(FILE *out)
{
    struct kl_reference_shared shared;

    kl_reference_shared_init(&shared);
    (void)fputs(".Sh OPTIONS OF EVERY COMMAND\n.Bl -tag -width Ds\n", out);
    for (size_t i = KL_OPT_FIRST_GLOBAL; i < KL_OPT_N; i++) {
        option_item(out, &kl_cli_options[i], kl_cli_options[i].help);
    }
    (void)fputs(".El\n.Sh SHARED OPTIONS\n", out);
    prose(out, KL_REFERENCE_RULES, "");
    option_list(out, &shared.global);
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        (void)fputs(".Sh ", out);
        for (const char *p = kl_cli_groups[i].name; *p != '\0'; p++) {
            (void)fputc(toupper((unsigned char)*p), out);
        }
        (void)fputs(" COMMANDS\n", out);
        prose(out, kl_cli_groups[i].summary, ".");
        group_commands(out, &shared, kl_cli_groups[i].name);
    }
    (void)fputs(".Sh OTHER COMMANDS\n", out);
    group_commands(out, &shared, "");
}
