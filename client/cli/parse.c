/*
 * Parses the command line into a command and its options. Each mistake is reported in one line,
 * with a suggestion if a valid word is similar.
 */
#include "client/cli/objects/objects.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/names.h"

#include <string.h>

#define WHICH_PROGRAM "no program was given; put it after --, as in kluis exec -- env"

struct parser {
    struct kl_cli *cli;
    int argc;
    char **argv;
    int at;
    bool plain; /* True after "--", which ends the options. */
};

static bool allowed(const struct kl_cli_command *command, const struct kl_cli_option *option)
{
    return option->id >= KL_OPT_FIRST_GLOBAL ||
           (command != NULL && kl_cli_use_of(command, option->id) != NULL);
}

const struct kl_cli_option *kl_cli_option_named(const struct kl_cli_command *command,
                                                const char *word, size_t n)
{
    for (size_t i = 0; i < KL_OPT_N; i++) {
        const struct kl_cli_option *o = &kl_cli_options[i];
        bool named = strlen(o->name) == n && strncmp(o->name, word, n) == 0;

        named |= o->alias != NULL && strlen(o->alias) == n && strncmp(o->alias, word, n) == 0;
        named |= n == 2 && word[1] != '-' && word[1] == o->letter;
        if (named && allowed(command, o)) {
            return o;
        }
    }
    return NULL;
}

/* Reports a usage error of the command or group `name`, such as "kluis secret". `word` is quoted
 * after the problem and `nearest` is suggested; either may be NULL. */
static int usage_of(struct kl_cli *cli, const char *name, const char *what, const char *word,
                    const char *nearest)
{
    const char *message = word == NULL ? what : kl_cli_format(cli, "%s \"%s\"", what, word);

    if (nearest != NULL) {
        message = kl_cli_format(cli, "%s. Did you mean %s?", message, nearest);
    }
    (void)fprintf(cli->world->err, "%s: %s\nTry '%s --help'.\n", name, message, name);
    kl_cli_record_error(cli, KL_CLI_USAGE, NULL, NULL, message);
    return KL_CLI_USAGE;
}

static const char *group_title(struct kl_cli *cli, const char *group)
{
    return group[0] == '\0' ? "kluis" : kl_cli_format(cli, "kluis %s", group);
}

static int usage(struct kl_cli *cli, const char *what, const char *word, const char *nearest)
{
    const struct kl_cli_command *c = cli->command;
    const char *name =
        c == NULL ? "kluis" : kl_cli_format(cli, "%s %s", group_title(cli, c->group), c->name);

    return usage_of(cli, name, what, word, nearest);
}

/* Returns the option that the user probably meant: a synonym, or else the closest spelling. Returns
 * NULL if there is none. */
static const char *meant_option(const struct kl_cli *cli, const char *name)
{
    struct kl_cli_nearest nearest;
    const char *other;

    for (size_t i = 0; (other = kl_cli_other_word(name, i)) != NULL; i++) {
        if (kl_cli_option_named(cli->command, other, strlen(other)) != NULL) {
            return other;
        }
    }
    kl_cli_nearest_init(&nearest, name);
    for (size_t i = 0; i < KL_OPT_N; i++) {
        if (allowed(cli->command, &kl_cli_options[i])) {
            kl_cli_nearest_add(&nearest, kl_cli_options[i].name);
        }
    }
    return kl_cli_nearest(&nearest);
}

/* Reports an unknown option. For "--value=secret" or "-psecret", only the option's name is printed,
 * so that no secret appears in the message. */
static int unknown_option(struct kl_cli *cli, const char *word)
{
    char name[48];
    size_t n = strcspn(word, "=");
    const char *other;

    (void)snprintf(name, sizeof name, "%.*s", (int)(n < sizeof name ? n : sizeof name - 1), word);
    for (size_t i = 0; cli->command == NULL && i < KL_OPT_N; i++) {
        if (strcmp(kl_cli_options[i].name, name) == 0) {
            return usage(cli, "the command is missing; put it before", name, NULL);
        }
    }
    other = meant_option(cli, name);
    if (other == NULL && name[1] != '-') {
        name[2] = '\0';
    }
    return usage(cli, "unknown option", name, other);
}

/* Reports an unexpected positional argument. If the command takes a secret value or a share, the
 * argument may be part of it and is not printed. */
static int unexpected_word(const struct parser *p, const char *word)
{
    const char *before = p->argv[p->at - 2];
    const struct kl_cli_option *meant = NULL;
    char name[48];

    /* Detects a long option typed with one dash: "-name db" was parsed as "-n ame". */
    if (before[0] == '-' && before[1] != '-') {
        (void)snprintf(name, sizeof name, "-%s", before);
        meant = kl_cli_option_named(p->cli->command, name, strlen(name));
    }
    if (meant == NULL && allowed(p->cli->command, &kl_cli_options[KL_OPT_VALUE])) {
        return usage(p->cli,
                     "unexpected word: a value must be given with --value, between quotes if it "
                     "contains spaces",
                     NULL, NULL);
    }
    if (meant == NULL &&
        (p->cli->args.given[KL_OPT_PASSWORD] || p->cli->args.given[KL_OPT_SECRET])) {
        return usage(p->cli, "unexpected word: put a password that contains spaces between quotes",
                     NULL, NULL);
    }
    if (meant == NULL && p->cli->command->secret_operand_error != NULL) {
        return usage(p->cli, p->cli->command->secret_operand_error, NULL, NULL);
    }
    return meant == NULL ? usage(p->cli, "unexpected word", word, NULL)
                         : usage(p->cli, "unknown option", before, meant->name);
}

/* ---------------------------------------------------------------- option values */

static int bad_value(const struct parser *p, const struct kl_cli_option *o, const char *text)
{
    char what[256];

    switch (o->kind) {
    case KL_KIND_NUMBER:
    case KL_KIND_DAYS:
        (void)snprintf(what, sizeof what, "%s must be a number from %llu to %llu, not", o->name,
                       (unsigned long long)o->min, (unsigned long long)o->max);
        break;
    case KL_KIND_SPAN:
        (void)snprintf(
            what, sizeof what,
            "%s must be a duration from 1ms to %llud, such as 5s, 500ms, 2m, 24h or 7d, not",
            o->name, (unsigned long long)(o->max / KL_CLI_DAY_MS));
        break;
    case KL_KIND_PERIOD:
        (void)snprintf(what, sizeof what,
                       "%s must be a duration of up to %llud, such as 180d, 12h or 90min, not",
                       o->name, (unsigned long long)(o->max / KL_CLI_DAY_MS));
        break;
    case KL_KIND_TAGS:
        (void)snprintf(what, sizeof what, "%s takes KEY=VALUE or KEY, not", o->name);
        break;
    default:
        (void)snprintf(what, sizeof what, "%s must be one of: %s; not", o->name, o->choices);
        break;
    }
    return usage(p->cli, what, text, NULL);
}

/* Refuses a period such as 6m, because other backup programs read it as months. */
static int take_period(const struct parser *p, const struct kl_cli_option *o, const char *text)
{
    enum { MINUTE_MS = 60000, MONTH_DAYS = 30 };
    uint64_t *ms = &p->cli->args.number[o->id];
    unsigned long long n;

    if (!kl_cli_span_parse(text, o->max, ms)) {
        return bad_value(p, o, text);
    }
    if (text[strlen(text) - 1] != 'm') {
        return KL_CLI_OK;
    }
    n = *ms / MINUTE_MS;
    return usage(p->cli,
                 kl_cli_format(p->cli,
                               "%s %s is ambiguous, because m can mean minutes or months, and "
                               "older data is removed; write %llumin for minutes, or %llud for "
                               "months",
                               o->name, text, n, n * MONTH_DAYS),
                 NULL, NULL);
}

static int take_tag(const struct parser *p, const struct kl_cli_option *o, const char *text)
{
    size_t n = strcspn(text, "=");
    char what[64];

    if (o->id == KL_OPT_DEFAULTS && text[n] != '=') {
        return usage(p->cli, "--defaults takes KEY=VALUE, not", text, NULL);
    }
    if (text[0] == '\0') {
        return KL_CLI_OK; /* An empty argument, as in --tags "", adds no tag. */
    }
    /* A word that starts with a dash and has no "=" is a mistyped option, not a tag. */
    if (n == 0 || (text[0] == '-' && text[n] == '\0')) {
        return bad_value(p, o, text);
    }
    if (!kl_cli_tag(&p->cli->args, kl_cli_copy_text(p->cli, text, n),
                    text + n + (text[n] == '='))) {
        (void)snprintf(what, sizeof what, "%s takes at most %d tags, or %d for a vault", o->name,
                       KL_TAGS_MAX, KL_VAULT_TAGS_MAX);
        return usage(p->cli, what, NULL, NULL);
    }
    return KL_CLI_OK;
}

static int take_list(const struct parser *p, const char *text)
{
    struct kl_cli_args *args = &p->cli->args;
    char what[64];

    while (*text != '\0') {
        size_t n = strcspn(text, ", ");

        if (n != 0) {
            if (args->list_n == KL_CLI_ENDPOINTS_MAX) {
                (void)snprintf(what, sizeof what, "--endpoint takes %d addresses at most",
                               KL_CLI_ENDPOINTS_MAX);
                return usage(p->cli, what, NULL, NULL);
            }
            args->list[args->list_n++] = kl_cli_copy_text(p->cli, text, n);
        }
        text += n + (text[n] != '\0');
    }
    return KL_CLI_OK;
}

static int take_words(const struct parser *p, const struct kl_cli_option *o, const char *text)
{
    struct kl_cli_args *args = &p->cli->args;
    struct kl_cli_words *own = &args->words_of[o->id];
    char what[64];

    /* An option can be given only once, so its words are contiguous. */
    own->at = own->n == 0 ? args->words_n : own->at;
    while (*text != '\0') {
        size_t n = strcspn(text, ", ");

        if (n != 0) {
            if (args->words_n == KL_CLI_WORDS_MAX) {
                (void)snprintf(what, sizeof what, "%s takes %d words at most", o->name,
                               KL_CLI_WORDS_MAX);
                return usage(p->cli, what, NULL, NULL);
            }
            args->words[args->words_n++] = kl_cli_copy_text(p->cli, text, n);
            own->n++;
        }
        text += n + (text[n] != '\0');
    }
    return KL_CLI_OK;
}

static int take_time(const struct parser *p, const struct kl_cli_option *o, const char *text)
{
    const bool past = o->kind == KL_KIND_PAST;
    struct kl_user_time time = {0, 0};
    const char *why = past              ? kl_cli_past_time_read(text, kl_cli_wall_ms(), &time)
                      : text[0] == '\0' ? NULL
                                        : kl_user_time_read(text, 0, &time);

    if (why != NULL) {
        return usage(p->cli,
                     kl_cli_format(p->cli, "%s must be a time%s, not \"%s\": %s", o->name,
                                   past ? " or an age such as 2h" : "", text, why),
                     NULL, NULL);
    }
    /* The end of a period includes all of the day, minute or second that it names. */
    p->cli->args.number[o->id] = !past                   ? time.ms / 1000
                                 : o->id == KL_OPT_UNTIL ? time.last_ms
                                                         : time.ms;
    return KL_CLI_OK;
}

/* Parses and stores one value of an option. A secret value is copied and then wiped from argv,
 * which removes it from the process list. */
static int take_value(const struct parser *p, const struct kl_cli_option *o, char *text)
{
    struct kl_cli_args *args = &p->cli->args;
    bool ok = true;

    args->text[o->id] = text;
    switch (o->kind) {
    case KL_KIND_NUMBER:
        ok = kl_number_parse(text, o->min, o->max, &args->number[o->id]) == KL_OK;
        break;
    case KL_KIND_DAYS:
        ok = kl_number_parse(text, 1, UINT32_MAX, &args->number[o->id]) == KL_OK;
        break;
    case KL_KIND_TIME:
    case KL_KIND_PAST:
        return take_time(p, o, text);
    case KL_KIND_SPAN:
        ok = kl_cli_span_parse(text, o->max, &args->number[o->id]);
        break;
    case KL_KIND_PERIOD:
        return take_period(p, o, text);
    case KL_KIND_BOOL:
        ok = kl_cli_is_choice(o->choices, text);
        args->number[o->id] = text[0] == 't';
        break;
    case KL_KIND_CHOICE:
        ok = kl_cli_is_choice(o->choices, text);
        break;
    case KL_KIND_TAGS:
        return take_tag(p, o, text);
    case KL_KIND_WORDS:
        return take_words(p, o, text);
    case KL_KIND_LIST:
        return take_list(p, text);
    case KL_KIND_TEXT:
        if (o->secret) {
            args->text[o->id] = kl_cli_strdup(p->cli, text);
            kl_wipe(text, strlen(text));
        }
        break;
    case KL_KIND_FILE:
    case KL_KIND_FLAG:
        break;
    }
    return ok ? KL_CLI_OK : bad_value(p, o, text);
}

/* ---------------------------------------------------------------- options */

static bool next_is_option(const struct parser *p)
{
    const char *next = p->at < p->argc ? p->argv[p->at] : NULL;

    return next != NULL && next[0] == '-' && next[1] != '\0' &&
           kl_cli_option_named(p->cli->command, next, strcspn(next, "=")) != NULL;
}

/* Parses --name VALUE or --name=VALUE. `attached` is the text after the "=", or NULL. */
static int take_option(struct parser *p, const struct kl_cli_option *o, char *attached)
{
    struct kl_cli_args *args = &p->cli->args;
    bool repeats = o->kind == KL_KIND_LIST || o->kind == KL_KIND_TAGS;
    char what[128];
    int code = KL_CLI_OK;

    if (args->given[o->id] && !repeats && o->kind != KL_KIND_FLAG) {
        (void)snprintf(what, sizeof what, "%s is given twice", o->name);
        return usage(p->cli, what, NULL, NULL);
    }
    args->given[o->id] = true;
    if (o->kind == KL_KIND_FLAG) {
        args->number[o->id] = 1;
        (void)snprintf(what, sizeof what, "%s takes no value", o->name);
        return attached == NULL ? KL_CLI_OK : usage(p->cli, what, NULL, NULL);
    }
    if (attached != NULL) {
        return take_value(p, o, attached);
    }
    if (o->kind == KL_KIND_BOOL && (p->at == p->argc || next_is_option(p))) {
        args->number[o->id] = 1;
        return KL_CLI_OK;
    }
    if (o->kind == KL_KIND_TAGS && p->cli->command->tags_may_be_empty &&
        (p->at == p->argc || next_is_option(p))) {
        return KL_CLI_OK;
    }
    if (p->at == p->argc || next_is_option(p)) {
        (void)snprintf(what, sizeof what,
                       "%s needs a value (write a value that starts with - as %s=VALUE)", o->name,
                       o->name);
        return usage(p->cli, what, NULL, NULL);
    }
    code = take_value(p, o, p->argv[p->at++]);
    while (code == KL_CLI_OK && (o->kind == KL_KIND_TAGS || o->kind == KL_KIND_WORDS) &&
           p->at < p->argc && p->argv[p->at][0] != '-') {
        code = take_value(p, o, p->argv[p->at++]);
    }
    return code;
}

static int take_dashed(struct parser *p, char *word)
{
    size_t n = strcspn(word, "=");
    const struct kl_cli_option *o = kl_cli_option_named(p->cli->command, word, n);

    if (o != NULL) {
        return take_option(p, o, word[n] == '=' ? word + n + 1 : NULL);
    }
    /* Handles a short option with an attached value, as in -nVALUE. */
    if (word[1] != '-' && strlen(word) > 2) {
        o = kl_cli_option_named(p->cli->command, word, 2);
        if (o != NULL && o->kind != KL_KIND_FLAG) {
            return take_option(p, o, word + 2);
        }
    }
    return unknown_option(p->cli, word);
}

/* ---------------------------------------------------------------- commands */

static const struct kl_cli_command *find_command(const char *group, const char *name)
{
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, group) == 0 &&
            strcmp(kl_cli_commands[i].name, name) == 0) {
            return &kl_cli_commands[i];
        }
    }
    return NULL;
}

/* Returns the subgroup `name` of the group `in`, or the top-level group if `in` is NULL. Returns
 * NULL if there is none. */
static const struct kl_cli_group *find_group(const struct kl_cli_group *in, const char *name)
{
    const size_t n = in == NULL ? 0 : strlen(in->name) + 1;

    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        const char *whole = kl_cli_groups[i].name;

        if ((in == NULL || (strncmp(whole, in->name, n - 1) == 0 && whole[n - 1] == ' ')) &&
            strcmp(whole + n, name) == 0) {
            return &kl_cli_groups[i];
        }
    }
    return NULL;
}

/* Returns the command or group that the user probably meant: a synonym, or else the closest
 * spelling. Returns NULL if there is none. */
static const char *meant(const char *in, const char *word)
{
    struct kl_cli_nearest nearest;
    const char *other;

    for (size_t i = 0; (other = kl_cli_other_word(word, i)) != NULL; i++) {
        if (find_command(in, other) != NULL || (in[0] == '\0' && find_group(NULL, other) != NULL)) {
            return other;
        }
    }
    kl_cli_nearest_init(&nearest, word);
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, in) == 0) {
            kl_cli_nearest_add(&nearest, kl_cli_commands[i].name);
        }
    }
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        const char *name = kl_cli_groups[i].name;
        const size_t n = strlen(in);

        if (n == 0 || (strncmp(name, in, n) == 0 && name[n] == ' ')) {
            kl_cli_nearest_add(&nearest, name + n + (n != 0));
        }
    }
    return kl_cli_nearest(&nearest);
}

static int unknown_command(struct kl_cli *cli, const struct kl_cli_group *group, const char *word)
{
    const char *in = group == NULL ? "" : group->name;

    return usage_of(cli, group_title(cli, in), "unknown command", word, meant(in, word));
}

/* Parses the leading [GROUP] COMMAND words, or a request for help. Global options may appear
 * between them. */
static int take_command(struct parser *p, bool *version)
{
    struct kl_cli *cli = p->cli;
    int code = KL_CLI_OK;

    while (p->at < p->argc && cli->command == NULL && code == KL_CLI_OK) {
        char *word = p->argv[p->at++];

        if (cli->group == NULL && (strcmp(word, "--version") == 0 || strcmp(word, "-V") == 0)) {
            *version = true;
        } else if (strcmp(word, "help") == 0) {
            cli->args.given[KL_OPT_HELP] = true;
        } else if (word[0] == '-') {
            code = take_dashed(p, word);
        } else if (find_group(cli->group, word) != NULL) {
            cli->group = find_group(cli->group, word);
            cli->kind = cli->group->kind;
        } else {
            cli->command = find_command(cli->group == NULL ? "" : cli->group->name, word);
            code = cli->command == NULL ? unknown_command(cli, cli->group, word) : KL_CLI_OK;
        }
    }
    return code;
}

/* The `kluis vault` commands use --name, which never has a default. */
bool kl_cli_has_default(const struct kl_cli_command *command, enum kl_cli_opt option)
{
    return option == KL_OPT_VAULT_NAME && !command->no_default_vault;
}

static int check_given(struct kl_cli *cli, const struct kl_cli_use *use)
{
    const bool by_id = kl_cli_use_of(cli->command, KL_OPT_ID) != NULL &&
                       (use->option == KL_OPT_VAULT_NAME || use->option == KL_OPT_NAME ||
                        use->option == KL_OPT_VERSION);
    char what[160];

    if (!use->required || cli->args.given[use->option] || (by_id && cli->args.given[KL_OPT_ID])) {
        return KL_CLI_OK;
    }
    (void)snprintf(what, sizeof what, "%s is required%s%s", kl_cli_options[use->option].name,
                   by_id ? ", or --id" : "",
                   use->option != KL_OPT_VAULT_NAME ? ""
                   : kl_cli_has_default(cli->command, use->option)
                       ? ", or set a default with kluis configure --defaults vault=NAME"
                       : ": a purge takes no default vault");
    return usage(cli, what, NULL, NULL);
}

int kl_cli_default_vault(struct kl_cli *cli)
{
    const struct kl_cli_use *use = kl_cli_use_of(cli->command, KL_OPT_VAULT_NAME);
    const char *limit = "";

    if (use == NULL || cli->args.text[KL_OPT_VAULT_NAME] != NULL) {
        return KL_CLI_OK;
    }
    if (cli->settings.vault == NULL || !kl_cli_has_default(cli->command, use->option)) {
        return check_given(cli, use);
    }
    if (kl_vault_name_check(cli->settings.vault, &limit) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "the default vault (KLUIS_VAULT, or vault in the profile) has an "
                               "invalid name: %s",
                               limit);
    }
    cli->args.text[KL_OPT_VAULT_NAME] = cli->settings.vault;
    return KL_CLI_OK;
}

static int check_required(struct kl_cli *cli)
{
    for (size_t i = 0; i < cli->command->uses_n; i++) {
        const struct kl_cli_use *use = &cli->command->uses[i];

        if (!kl_cli_has_default(cli->command, use->option) && check_given(cli, use) != KL_CLI_OK) {
            return KL_CLI_USAGE;
        }
    }
    if (cli->args.given[KL_OPT_QUIET] && kl_cli_is_verbose(cli)) {
        return usage(cli, "--only-show-errors cannot be combined with --verbose or --debug", NULL,
                     NULL);
    }
    if (cli->command->operands == KL_OPERANDS_PROGRAM &&
        (cli->args.program == NULL || cli->args.program[0] == NULL)) {
        return usage(cli, WHICH_PROGRAM, NULL, NULL);
    }
    return cli->command->operands == KL_OPERANDS_FILES && cli->args.files_n == 0
               ? usage(cli, "at least one FILE argument is required", NULL, NULL)
               : KL_CLI_OK;
}

static bool is_empty(const struct kl_cli_args *args, const struct kl_cli_option *o)
{
    const char *text = args->text[o->id];

    return text != NULL && (o->kind == KL_KIND_WORDS  ? args->words_of[o->id].n == 0
                            : o->kind == KL_KIND_LIST ? args->list_n == 0
                                                      : text[0] == '\0');
}

/* Refuses the empty values that the tables do not allow. */
static int check_empty(struct kl_cli *cli)
{
    for (const struct kl_cli_option *o = kl_cli_options; o < kl_cli_options + KL_OPT_N; o++) {
        if (is_empty(&cli->args, o)) {
            const struct kl_cli_use *use = kl_cli_use_of(cli->command, o->id);
            const int code = use != NULL && use->if_empty != 0 ? use->if_empty
                             : o->if_empty != 0                ? o->if_empty
                             : o->kind == KL_KIND_FILE         ? KL_CLI_LOCAL_IO
                                                               : KL_CLI_BAD_INPUT;

            if (code != KL_EMPTY_ALLOWED) {
                return kl_cli_complain(cli, code, "%s must not be empty", o->name);
            }
        }
    }
    return KL_CLI_OK;
}

/* Stores a positional argument: a file, a vault, or the shell of `kluis completion`. Returns false
 * if the command does not accept it. */
static bool takes_word(struct kl_cli *cli, const char *word)
{
    struct kl_cli_args *args = &cli->args;
    const bool shell = cli->command->operands == KL_OPERANDS_SHELL && args->files_n == 0 &&
                       kl_cli_is_choice(KL_CLI_SHELLS, word);

    if ((shell || cli->command->operands == KL_OPERANDS_FILES ||
         cli->command->operands == KL_OPERANDS_VAULTS) &&
        args->files_n < KL_CLI_FILES_MAX) {
        args->files[args->files_n++] = word;
        return true;
    }
    return false;
}

/* Parses the next argument after the command name, together with its values if it is an option. */
static int take_next(struct parser *p)
{
    const bool exec = p->cli->command->operands == KL_OPERANDS_PROGRAM;
    char *word = p->argv[p->at++];

    if (!p->plain && strcmp(word, "--") == 0) {
        p->plain = true;
        if (exec || p->cli->command->operands == KL_OPERANDS_OPTIONAL_PROGRAM) {
            p->cli->args.program = &p->argv[p->at];
            p->at = p->argc;
        }
        return KL_CLI_OK;
    }
    if (!p->plain && word[0] == '-' && word[1] != '\0') {
        return take_dashed(p, word);
    }
    if (exec) {
        return usage(p->cli, WHICH_PROGRAM, NULL, NULL);
    }
    return takes_word(p->cli, word) ? KL_CLI_OK : unexpected_word(p, word);
}

bool kl_cli_parse_begun(struct kl_cli *cli, int argc, char **argv)
{
    struct parser p = {.cli = cli, .argc = argc, .argv = argv, .at = 1};
    bool version = false;
    const int code = take_command(&p, &version);

    while (cli->command != NULL && p.at < p.argc) {
        (void)take_next(&p);
    }
    return code == KL_CLI_OK;
}

int kl_cli_parse(struct kl_cli *cli, int argc, char **argv, bool *version)
{
    struct parser p = {.cli = cli, .argc = argc, .argv = argv, .at = 1};
    int code = take_command(&p, version);

    while (code == KL_CLI_OK && cli->command != NULL && p.at < p.argc) {
        code = take_next(&p);
    }
    if (code == KL_CLI_OK && cli->command == NULL && !cli->args.given[KL_OPT_HELP] && !*version) {
        code = usage_of(cli, group_title(cli, cli->group == NULL ? "" : cli->group->name),
                        "a command is required", NULL, NULL);
    }
    if (code == KL_CLI_OK && cli->command != NULL && !cli->args.given[KL_OPT_HELP]) {
        code = check_empty(cli);
        code = code == KL_CLI_OK ? check_required(cli) : code;
        code = code == KL_CLI_OK ? kl_cli_id_take(cli) : code;
    }
    return code;
}
