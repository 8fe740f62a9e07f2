/*
 * Implements `kluis __complete`, which the completion scripts in shells.c call so that they can
 * share the parser and its tables.
 * Standard input holds the words of the line up to the cursor, each terminated by NUL. They are not
 * passed as arguments, because a --value among them would appear in the process list.
 * Standard output has one WORD or WORD TAB DESCRIPTION line for each candidate. The single line
 * :files or :programs asks the shell to complete those itself.
 * Nothing is written to standard error. The only cluster data printed is names, which contain no
 * shell syntax.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/objects/object.h"
#include "client/cli/util/util.h"
#include "common/names.h"

enum { INPUT_MAX = 1 << 20, PAGES_MAX = 100, TIMEOUT_S = 2 };

struct completion {
    struct kl_cli *cli;
    const char *before; /* The prefix to print before each candidate, such as "--name=", or "". */
    const char *begun;
};

static void offer(const struct completion *w, const char *word, const char *about)
{
    const char *stop = strstr(about, ". ");
    size_t n = strcspn(about, ":;");

    if (strncmp(word, w->begun, strlen(w->begun)) != 0) {
        return;
    }
    n = stop != NULL && stop < about + n ? (size_t)(stop - about) : n;
    n -= n != 0 && about[n - 1] == '.';
    (void)fprintf(w->cli->world->out, "%s%s%s%.*s\n", w->before, word, n == 0 ? "" : "\t", (int)n,
                  about);
}

static void offer_choices(const struct completion *w, const char *choices)
{
    while (*choices != '\0') {
        const size_t n = strcspn(choices, " ");

        offer(w, kl_cli_copy_text(w->cli, choices, n), "");
        choices += n + (choices[n] != '\0');
    }
}

static void offer_commands(const struct completion *w, const char *group)
{
    for (size_t i = 0; i < kl_cli_groups_n; i++) {
        const char *name = kl_cli_groups[i].name;

        if ((group[0] == '\0' || (kl_cli_skip(&name, group) && kl_cli_skip(&name, " "))) &&
            strchr(name, ' ') == NULL) {
            offer(w, name, kl_cli_groups[i].summary);
        }
    }
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        if (strcmp(kl_cli_commands[i].group, group) == 0) {
            offer(w, kl_cli_commands[i].name, kl_cli_commands[i].summary);
        }
    }
}

/* Offers the command's unused options. Global options are offered only after a dash is typed. */
static void offer_options(const struct completion *w)
{
    const struct kl_cli_command *command = w->cli->command;

    for (size_t i = 0; i < KL_OPT_N; i++) {
        const struct kl_cli_option *o = &kl_cli_options[i];
        const struct kl_cli_use *use = command == NULL ? NULL : kl_cli_use_of(command, o->id);

        if (!w->cli->args.given[i] &&
            (use != NULL || (i >= KL_OPT_FIRST_GLOBAL && w->begun[0] == '-'))) {
            offer(w, o->name, use == NULL || use->help == NULL ? o->help : use->help);
        }
    }
}

/* ---------------------------------------------------------------- names in the cluster */

static bool reach(struct kl_cli *cli)
{
    if (cli->args.number[KL_OPT_TIMEOUT] == 0) {
        cli->args.number[KL_OPT_TIMEOUT] = TIMEOUT_S;
    }
    return kl_cli_settings_load(cli) == KL_CLI_OK && kl_cli_connect(cli) == KL_CLI_OK;
}

/* Offers a valid object name, unless it starts with a dash and would be parsed as an option. */
static void offer_name(const struct completion *w, const char *name)
{
    if (name != NULL && kl_object_name_check(name, NULL) == KL_OK && name[0] != '-') {
        offer(w, name, "");
    }
}

static void offer_vaults(const struct completion *w, bool deleted)
{
    const char *token = NULL;
    bool more = reach(w->cli);

    for (int pages = 0; more && pages < PAGES_MAX; pages++) {
        struct kluis_vault_list *page = NULL;
        const enum kluis_status st =
            deleted ? kluis_vault_list_deleted(w->cli->client, KL_PAGE_MAX, token, 0, &page)
                    : kluis_vault_list(w->cli->client, KL_PAGE_MAX, token, 0, &page);

        if (st != KLUIS_OK) {
            return;
        }
        for (size_t i = 0; i < page->n; i++) {
            offer_name(w, page->items[i]->name);
        }
        more = page->next != NULL;
        token = more ? kl_cli_format(w->cli, "%s", page->next) : NULL;
        kluis_vault_list_free(page);
    }
}

static void offer_regions(const struct completion *w)
{
    Kluis__V1__RegionListResponse *list = NULL;

    if (reach(w->cli) && kl_cli_regions_get(w->cli, 0, &list) == KLUIS_OK) {
        for (size_t i = 0; i < list->n_regions; i++) {
            offer_name(w, list->regions[i]->name);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
}

static void offer_objects(const struct completion *w, const struct kl_cli_object_kind *kind,
                          enum kl_cli_object_list which)
{
    const char *field = which == KL_CLI_LIST_VERSIONS ? "version" : "name";
    const char *token = NULL;
    bool more = reach(w->cli) && kl_cli_default_vault(w->cli) == KL_CLI_OK &&
                kl_cli_vault_of(w->cli) != NULL;

    for (int pages = 0; more && pages < PAGES_MAX; pages++) {
        struct kl_cli_found found = {.max = SIZE_MAX};

        more = kind->list_page(w->cli, which, KL_PAGE_MAX, &token, &found) == KLUIS_OK &&
               token != NULL;
        for (size_t i = 0; i < found.n; i++) {
            offer_name(w, json_string_value(json_object_get(found.items[i].json, field)));
        }
        json_decref(kl_cli_found_take(&found));
    }
}

static enum kl_cli_names names_for(const struct kl_cli *cli, enum kl_cli_opt id)
{
    const struct kl_cli_use *use = kl_cli_use_of(cli->command, id);

    if (use != NULL && use->completes != KL_NAMES_DEFAULT) {
        return use->completes;
    }
    return id == KL_OPT_NAME && cli->group != NULL ? cli->group->names
                                                   : kl_cli_options[id].completes;
}

static void offer_names(const struct completion *w, enum kl_cli_opt id)
{
    const struct kl_cli *cli = w->cli;
    const enum kl_cli_names names = names_for(cli, id);
    const bool deleted = cli->command->acts_on_deleted;

    if (names == KL_NAMES_VAULTS) {
        offer_vaults(w, deleted && id == KL_OPT_NAME);
    } else if (names == KL_NAMES_REGIONS) {
        offer_regions(w);
    } else if (names == KL_NAMES_SECRETS && !cli->args.given[KL_OPT_PREFIX]) {
        offer_objects(w, &kl_cli_secrets, KL_CLI_LIST);
    } else if (names == KL_NAMES_OBJECTS) {
        offer_objects(w, cli->kind,
                      deleted && !cli->group->manages_versions ? KL_CLI_LIST_DELETED : KL_CLI_LIST);
    } else if (names == KL_NAMES_VERSIONS && cli->kind != NULL && kl_cli_name_of(cli) != NULL &&
               !deleted) {
        offer_objects(w, cli->kind, KL_CLI_LIST_VERSIONS);
    }
}

/* ---------------------------------------------------------------- analysis of the command line */

/* Returns the option whose value is being typed at the cursor, or NULL. */
static const struct kl_cli_option *option_at(struct completion *w, int argc, char **argv)
{
    const struct kl_cli_command *command = w->cli->command;
    const size_t n = strcspn(w->begun, "=");
    const struct kl_cli_option *o;
    int at = argc - 1;

    if (w->begun[0] == '-') {
        o = w->begun[n] == '=' ? kl_cli_option_named(command, w->begun, n) : NULL;
        if (o != NULL) {
            w->before = kl_cli_copy_text(w->cli, w->begun, n + 1);
            w->begun += n + 1;
        }
        return o;
    }
    while (at > 0 && argv[at][0] != '-') {
        at--;
    }
    o = at == 0 ? NULL : kl_cli_option_named(command, argv[at], strlen(argv[at]));
    return o != NULL && o->kind != KL_KIND_FLAG && (at == argc - 1 || o->kind == KL_KIND_WORDS)
               ? o
               : NULL;
}

static void complete(struct kl_cli *cli, int argc, char **argv, const char *begun)
{
    struct completion w = {.cli = cli, .before = "", .begun = begun};
    const bool known = kl_cli_parse_begun(cli, argc, argv);
    const struct kl_cli_command *command = cli->command;
    const struct kl_cli_option *o = option_at(&w, argc, argv);
    const bool word = o == NULL && begun[0] != '-';

    if (cli->args.program != NULL) {
        (void)fputs(cli->args.program[0] == NULL ? ":programs\n" : ":files\n", cli->world->out);
    } else if ((o != NULL && o->kind == KL_KIND_FILE) ||
               (word && command != NULL && command->operands == KL_OPERANDS_FILES)) {
        (void)fputs(":files\n", cli->world->out);
    } else if (o != NULL && (o->choices != NULL || command == NULL)) {
        offer_choices(&w, o->choices == NULL ? "" : o->choices);
    } else if (o != NULL) {
        offer_names(&w, o->id);
    } else if (word && command == NULL && known) {
        offer_commands(&w, cli->group == NULL ? "" : cli->group->name);
    } else if (word && command != NULL && command->operands == KL_OPERANDS_SHELL) {
        offer_choices(&w, KL_CLI_SHELLS);
    } else if (word && command != NULL && command->operands == KL_OPERANDS_VAULTS) {
        offer_vaults(&w, false);
    } else {
        offer_options(&w);
    }
}

/* Removes the quotes around a word, because bash passes words exactly as they were typed. */
static char *unquoted(char *word)
{
    const size_t n = strlen(word);

    if (word[0] != '"' && word[0] != '\'') {
        return word;
    }
    if (n > 1 && word[n - 1] == word[0]) {
        word[n - 1] = '\0';
    }
    return word + 1;
}

int kl_cli_complete(const struct kl_cli_world *world)
{
    struct kl_cli_world quiet = *world;
    struct kl_cli cli = {.world = &quiet};
    uint8_t *input = NULL;
    size_t n = 0;
    int argc = 0;
    char **argv;
    int code;

    /* This stream discards all error messages. */
    quiet.err_terminal = NULL;
    quiet.err = kl_cli_must(fopencookie(NULL, "w", (cookie_io_functions_t){0}));
    code = kl_cli_read(&cli, "-", INPUT_MAX, "line", &input, &n);
    argv = kl_cli_alloc(&cli, (n + 1) * sizeof *argv);
    for (size_t at = 0; at < n;) {
        char *word = (char *)input + at;

        at += strlen(word) + 1;
        argv[argc++] = unquoted(word);
    }
    if (argc >= 2) {
        const char *begun = argv[--argc];

        argv[argc] = NULL;
        complete(&cli, argc, argv, begun);
    }
    kluis_close(cli.client);
    kluis_settings_free(cli.settings.found);
    kl_cli_free_all(&cli);
    (void)fclose(quiet.err);
    return code;
}
