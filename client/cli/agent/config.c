/*
 * Reads the configuration of `kluis agent`, a JSON file that client/docs/agent.md describes.
 * Entries with the same command or signal become one group. A mistake in that file stops the agent
 * before it writes anything. Templates, owners and paths depend on the machine, so they are checked
 * later, and stop only their own group.
 */
#include "client/cli/agent/agent.h"
#include "client/cli/bulk/bulk.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/fs/files.h"
#include "common/names.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define COMMON_MEMBERS "mode owner command signal pid_file"

enum { CONFIG_MAX = 1 << 20, ENTRIES_MAX = 1000, REFRESH_MIN_MS = 1000, REFRESH_MAX_MS = 86400000 };

struct reader {
    struct kl_cli *cli;
    struct kl_agent_config *config;
    const char *place; /* the start of a message, such as "agent.json: files[2]" */
    json_t *paths;     /* the files that are written or are templates; true if written */
    const char *owner; /* the member "owner" of the entry that is being read, or NULL */
    int code;          /* the first failure; later ones are not reported */
};

static void refuse(struct reader *r, const char *format, ...) __attribute__((format(printf, 2, 3)));
static void refuse(struct reader *r, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    if (r->code == KL_CLI_OK) {
        r->code = kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: %s", r->place,
                                  kl_cli_vformat(r->cli, format, args));
    }
    va_end(args);
}

/* ---------------------------------------------------------------- members */

static void check_members(struct reader *r, json_t *object, const char *known)
{
    if (!json_is_object(object)) {
        refuse(r, "this must be a JSON object");
    }
    for (void *at = json_object_iter(object); at != NULL; at = json_object_iter_next(object, at)) {
        const char *key = json_object_iter_key(at);

        if (!kl_cli_is_choice(known, key) || strchr(key, ' ') != NULL) {
            refuse(r, "the member \"%.64s\" is not allowed here; the members are: %s", key, known);
        }
    }
}

/* Returns a copy of a string member, or NULL if it is absent or invalid. */
static const char *text_of(struct reader *r, const json_t *object, const char *key)
{
    const json_t *value = json_object_get(object, key);
    const size_t n = json_string_length(value);

    if (value != NULL && (n == 0 || n >= PATH_MAX)) {
        refuse(r, "\"%s\" must be a string of 1 to %d bytes, in double quotes", key, PATH_MAX - 1);
        return NULL;
    }
    return value == NULL ? NULL : kl_cli_copy_text(r->cli, json_string_value(value), n);
}

static const char *folder_of(struct kl_cli *cli, const char *path)
{
    const char *slash = strrchr(path, '/');

    return slash == NULL ? "."
                         : kl_cli_copy_text(cli, path, slash == path ? 1 : (size_t)(slash - path));
}

static const char *path_of(struct reader *r, const json_t *object, const char *key)
{
    const char *path = text_of(r, object, key);

    if (path == NULL || path[0] == '/' ||
        (strcmp(r->config->folder, ".") == 0 && strcmp(path, "-") != 0)) {
        return path;
    }
    return kl_cli_format(r->cli, "%s/%s", r->config->folder, path);
}

/* Refuses a file that would be written twice, or a template that would be overwritten. */
static void claim(struct reader *r, const char *path, bool written)
{
    char end[PATH_MAX], real[PATH_MAX];
    /* realpath() fails for a link to a file that is not written yet. */
    const char *id = kl_link_follow(path, end) == KL_LINK_OK ? end : path;
    const char *slash = strrchr(id, '/');
    const json_t *before;

    if (realpath(id, real) != NULL) {
        id = real;
    } else if (realpath(folder_of(r->cli, id), real) != NULL) {
        id = kl_cli_format(r->cli, "%s/%s", real, slash == NULL ? id : slash + 1);
    }
    before = json_object_get(r->paths, id);
    if (before != NULL && (written || json_is_true(before))) {
        refuse(r, "%s is already in use as %s; give each file its own path", path,
               json_is_true(before) ? "a file to write" : "a template");
    }
    (void)json_object_set_new_nocheck(r->paths, id, json_boolean(written));
}

static char **command_of(struct reader *r, const json_t *list)
{
    const size_t n = json_array_size(list);
    char **words = kl_cli_alloc(r->cli, (n + 1) * sizeof *words);
    bool valid = n <= KL_CLI_WORDS_MAX && json_string_length(json_array_get(list, 0)) != 0;

    for (size_t i = 0; i < n && valid; i++) {
        const char *word = json_string_value(json_array_get(list, i));

        valid = word != NULL;
        words[i] = valid ? kl_cli_strdup(r->cli, word) : NULL;
    }
    if (!valid) {
        refuse(r,
               "\"command\" must be a list of 1 to %d strings, such as [\"systemctl\", "
               "\"reload\", \"nginx\"]",
               KL_CLI_WORDS_MAX);
    }
    return words;
}

static struct kl_agent_reload reload_of(struct reader *r, const json_t *entry)
{
    const json_t *command = json_object_get(entry, "command");
    const char *name = text_of(r, entry, "signal");
    const struct kl_agent_reload reload = {
        .command = command == NULL ? NULL : command_of(r, command),
        .signal = name == NULL ? 0 : kl_cli_signal_named(name),
        .pid_file = path_of(r, entry, "pid_file"),
    };

    if (name != NULL && reload.signal == 0) {
        refuse(r, "\"signal\" must be " KL_CLI_SIGNALS);
    } else if ((name == NULL) != (reload.pid_file == NULL)) {
        refuse(r, "\"signal\" and \"pid_file\" must be given together");
    } else if (name != NULL && command != NULL) {
        refuse(r, "give either \"command\" or \"signal\", not both");
    }
    return reload;
}

/* ---------------------------------------------------------------- groups and files */

static bool is_related(const struct kl_agent_reload *a, const struct kl_agent_reload *b)
{
    size_t i = 0;

    if (a->command == NULL || b->command == NULL) {
        return a->signal != 0 && a->signal == b->signal && strcmp(a->pid_file, b->pid_file) == 0;
    }
    while (a->command[i] != NULL && b->command[i] != NULL &&
           strcmp(a->command[i], b->command[i]) == 0) {
        i++;
    }
    return a->command[i] == NULL && b->command[i] == NULL;
}

/* Returns the group that has this reload, or a new one. Returns NULL after a failure. */
static struct kl_agent_group *group_for(struct reader *r, struct kl_agent_reload reload)
{
    struct kl_agent_group **at = &r->config->groups;

    if (r->code != KL_CLI_OK) {
        return NULL;
    }
    while (*at != NULL && !is_related(&(*at)->reload, &reload)) {
        at = &(*at)->next;
    }
    if (*at == NULL) {
        *at = kl_cli_alloc(r->cli, sizeof **at);
        (*at)->reload = reload;
    }
    return *at;
}

static struct kl_agent_file **end_of(struct kl_agent_group *group)
{
    struct kl_agent_file **at = &group->files;

    while (*at != NULL) {
        at = &(*at)->next;
    }
    return at;
}

/* Appends a file to the group. Returns NULL after a failure. */
static struct kl_agent_file *add_file(struct reader *r, struct kl_agent_group *group,
                                      enum kl_agent_source source, const char *path,
                                      struct kl_cli_access access)
{
    struct kl_agent_file **at;

    if (path == NULL) {
        refuse(r, "\"%s\" is missing; it names the file to write",
               source == KL_AGENT_IDENTITY ? "env_file" : "path");
        return NULL;
    }
    claim(r, path, true);
    if (r->code != KL_CLI_OK || group == NULL) {
        return NULL;
    }
    at = end_of(group);
    *at = kl_cli_alloc(r->cli, sizeof **at);
    **at = (struct kl_agent_file){
        .path = path, .access = access, .owner = r->owner, .place = r->place, .source = source};
    return *at;
}

static void set_template(struct reader *r, struct kl_agent_file *file, const char *path)
{
    if (file == NULL || path == NULL) {
        return;
    }
    claim(r, path, false);
    file->template_path = path;
}

static void set_secret(struct reader *r, struct kl_agent_file *file, const char *reference)
{
    struct kl_cli_item item = {0};
    const char *wrong;

    if (file == NULL || reference == NULL || r->code != KL_CLI_OK) {
        return;
    }
    item.place = file->path;
    wrong = kl_cli_reference_read(r->cli, reference, &item);
    if (wrong != NULL) {
        refuse(r, "%s", wrong);
    } else {
        r->code = kl_cli_items_add(r->cli, &file->items, &item);
    }
}

static struct kl_cli_access access_of(struct reader *r, const json_t *entry)
{
    const char *mode = text_of(r, entry, "mode");
    struct kl_cli_access access = {0};

    r->owner = text_of(r, entry, "owner");
    if (r->code == KL_CLI_OK) {
        r->code = kl_cli_access_read(r->cli, kl_cli_format(r->cli, "%s: ", r->place), mode, NULL,
                                     &access);
    }
    return access;
}

static void read_certificate(struct reader *r, const json_t *entry, struct kl_agent_group *group,
                             struct kl_cli_access access)
{
    static const struct {
        const char *key;
        enum kl_agent_source source;
    } parts[] = {{"key", KL_AGENT_KEY},
                 {"chain", KL_AGENT_CHAIN},
                 {"path", KL_AGENT_BUNDLE},
                 {"pfx", KL_AGENT_PFX}};
    const char *reference = text_of(r, entry, "certificate");
    bool any = false;

    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
        const char *path = path_of(r, entry, parts[i].key);

        if (path != NULL) {
            set_secret(r, add_file(r, group, parts[i].source, path, access), reference);
            any = true;
        }
    }
    if (!any) {
        refuse(r, "a certificate needs \"key\", \"chain\", \"path\" or \"pfx\" to name the files "
                  "to write");
    }
}

static void read_entry(struct reader *r, json_t *entry)
{
    const bool is_template = json_object_get(entry, "template") != NULL;
    const bool is_secret = json_object_get(entry, "secret") != NULL;
    const bool is_certificate = json_object_get(entry, "certificate") != NULL;
    struct kl_agent_group *group;
    struct kl_agent_file *file;
    struct kl_cli_access access;

    if (is_template + is_secret + is_certificate != 1) {
        refuse(r, "an entry must be an object with exactly one of \"template\", \"secret\" and "
                  "\"certificate\"");
    }
    check_members(r, entry,
                  is_template ? "template path " COMMON_MEMBERS
                  : is_secret ? "secret member decode path " COMMON_MEMBERS
                              : "certificate key chain path pfx " COMMON_MEMBERS);
    access = access_of(r, entry);
    group = group_for(r, reload_of(r, entry));
    if (is_certificate) {
        read_certificate(r, entry, group, access);
        return;
    }
    file = add_file(r, group, is_template ? KL_AGENT_TEMPLATE : KL_AGENT_SECRET,
                    path_of(r, entry, "path"), access);
    if (is_template) {
        set_template(r, file, path_of(r, entry, "template"));
    } else if (file != NULL) {
        const char *decode = text_of(r, entry, "decode");

        set_secret(r, file, text_of(r, entry, "secret"));
        file->member = text_of(r, entry, "member");
        file->base64 = decode != NULL;
        if (decode != NULL && strcmp(decode, "base64") != 0) {
            refuse(r, "\"decode\" must be \"base64\"");
        }
    }
}

static bool is_certificate_file(const struct kl_agent_file *file)
{
    return file->source == KL_AGENT_KEY || file->source == KL_AGENT_CHAIN ||
           file->source == KL_AGENT_BUNDLE || file->source == KL_AGENT_PFX;
}

static bool is_same_secret(const struct kl_cli_item *a, const struct kl_cli_item *b)
{
    return strcasecmp(a->name, b->name) == 0 && strcasecmp(a->vault, b->vault) == 0 &&
           strcasecmp(a->version == NULL ? "" : a->version, b->version == NULL ? "" : b->version) ==
               0;
}

unsigned kl_agent_sources_of(const struct kl_agent_group *group, const struct kl_agent_file *file)
{
    unsigned sources = 0;

    for (const struct kl_agent_file *other = group->files; other != NULL; other = other->next) {
        if (is_certificate_file(other) && is_same_secret(other->items.at, file->items.at)) {
            sources |= 1U << other->source;
        }
    }
    return sources;
}

/* Returns the group that has only the other half of `lone`, which is a key or a chain without a
 * reload. Returns NULL if there is none. */
static struct kl_agent_group *other_half(const struct kl_agent_config *config,
                                         const struct kl_agent_group *lone)
{
    const struct kl_agent_file *file = lone->files;
    const enum kl_agent_source wanted =
        file->source == KL_AGENT_KEY ? KL_AGENT_CHAIN : KL_AGENT_KEY;
    struct kl_agent_group *group = config->groups;

    if (lone->reload.command != NULL || lone->reload.signal != 0 || file->next != NULL ||
        (file->source != KL_AGENT_KEY && file->source != KL_AGENT_CHAIN)) {
        return NULL;
    }
    while (group != NULL && kl_agent_sources_of(group, file) != 1U << wanted) {
        group = group->next;
    }
    return group;
}

/* Relates a key and its chain that have separate entries, as they need for different modes. */
static void join_halves(struct kl_agent_config *config)
{
    for (struct kl_agent_group **at = &config->groups; *at != NULL;) {
        struct kl_agent_group *other = other_half(config, *at);

        if (other == NULL) {
            at = &(*at)->next;
        } else {
            *end_of(other) = (*at)->files;
            *at = (*at)->next;
        }
    }
}

/* Warns if a key and its chain stay in different groups, because each has a reload of its own. */
static void warn_of_halves(struct kl_cli *cli, const struct kl_agent_config *config,
                           const struct kl_agent_group *group)
{
    for (const struct kl_agent_file *key = group->files; key != NULL; key = key->next) {
        const struct kl_agent_group *other = config->groups;

        if (key->source != KL_AGENT_KEY || kl_agent_sources_of(group, key) != 1U << KL_AGENT_KEY) {
            continue;
        }
        while (other != NULL && kl_agent_sources_of(other, key) != 1U << KL_AGENT_CHAIN) {
            other = other->next;
        }
        if (other != NULL) {
            (void)kl_cli_complain(cli, KL_CLI_OK,
                                  "the key and the chain of %s have different reloads, so one may "
                                  "change without the other; give both entries the same reload",
                                  key->items.at->name);
        }
    }
}

static void read_identity(struct reader *r, json_t *entry)
{
    const json_int_t port = json_integer_value(json_object_get(entry, "port"));
    struct kl_agent_group *group;
    struct kl_cli_access access;

    check_members(r, entry, "port env_file " COMMON_MEMBERS);
    if (port < 1 || port > UINT16_MAX) {
        refuse(r, "\"port\" must be a number from 1 to %d", UINT16_MAX);
    }
    r->config->identity_port = (uint16_t)port;
    access = access_of(r, entry);
    group = group_for(r, reload_of(r, entry));
    r->config->identity =
        add_file(r, group, KL_AGENT_IDENTITY, path_of(r, entry, "env_file"), access);
}

static void read_top(struct reader *r, const char *path, json_t *top)
{
    const json_t *files = json_object_get(top, "files");
    json_t *identity = json_object_get(top, "managed_identity");
    const char *vault = text_of(r, top, "vault");
    const char *refresh = text_of(r, top, "refresh");
    const char *delay = text_of(r, top, "reload_delay");
    uint64_t *ms = &r->config->refresh_ms;
    const char *limit = "";

    check_members(r, top, "vault refresh reload_delay files managed_identity");
    if (vault != NULL && kl_vault_name_check(vault, &limit) != KL_OK) {
        refuse(r, "\"vault\" is not the name of a vault: %s", limit);
    } else if (vault != NULL && !r->cli->args.given[KL_OPT_VAULT_NAME]) {
        r->cli->args.text[KL_OPT_VAULT_NAME] = vault;
    }
    if (refresh != NULL && (!kl_cli_span_parse(refresh, KL_CLI_SPAN_MAX_MS, ms) ||
                            *ms < REFRESH_MIN_MS || *ms > REFRESH_MAX_MS)) {
        refuse(r, "\"refresh\" must be a duration from 1s to 24h, such as \"5m\"");
    }
    if (delay != NULL &&
        (!kl_cli_span_parse(delay, KL_CLI_SPAN_MAX_MS, &r->config->reload_delay_ms) ||
         r->config->reload_delay_ms > KL_CLI_DELAY_MAX_MS)) {
        refuse(r, "\"reload_delay\" must be " KL_CLI_DELAYS);
    }
    if ((files != NULL && !json_is_array(files)) || json_array_size(files) > ENTRIES_MAX) {
        refuse(r, "\"files\" must be a list of at most %d entries", ENTRIES_MAX);
    } else if (json_array_size(files) == 0 && identity == NULL) {
        refuse(r, "there is nothing to do; add an entry to \"files\", or \"managed_identity\"");
    }
    for (size_t i = 0; i < json_array_size(files) && r->code == KL_CLI_OK; i++) {
        r->place = kl_cli_format(r->cli, "%s: files[%zu]", path, i);
        read_entry(r, json_array_get(files, i));
    }
    if (identity != NULL) {
        r->place = kl_cli_format(r->cli, "%s: managed_identity", path);
        read_identity(r, identity);
    }
}

int kl_agent_config_read(struct kl_cli *cli, const char *path, struct kl_agent_config *config)
{
    struct reader r = {.cli = cli, .config = config, .place = path};
    const char *text = NULL;
    uint8_t *bytes = NULL;
    size_t n = 0;
    json_error_t error;
    json_t *top;
    int code = kl_cli_read(cli, path, CONFIG_MAX, "configuration", &bytes, &n);

    code = code == KL_CLI_OK ? kl_cli_saved_text(cli, path, kl_bytes_of(bytes, n), &text) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    top = json_loads(text, JSON_REJECT_DUPLICATES, &error);
    if (top == NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s:%d: the configuration is not JSON: %s",
                               path, error.line, error.text);
    }
    config->folder = folder_of(cli, path);
    config->refresh_ms = KL_CLI_REFRESH_MS;
    r.paths = kl_cli_must(json_object());
    read_top(&r, path, top);
    if (r.code == KL_CLI_OK) {
        join_halves(config);
        for (const struct kl_agent_group *g = config->groups; g != NULL; g = g->next) {
            warn_of_halves(cli, config, g);
        }
    }
    json_decref(r.paths);
    json_decref(top);
    return r.code;
}

int kl_agent_config_of_options(struct kl_cli *cli, struct kl_agent_config *config)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kl_agent_reload reload = {
        .command = a->program == NULL || a->program[0] == NULL ? NULL : a->program};
    struct reader r = {
        .cli = cli, .config = config, .place = "--out-file", .paths = kl_cli_must(json_object())};

    config->folder = ".";
    config->reload_delay_ms = a->number[KL_OPT_RELOAD_DELAY];
    config->refresh_ms = KL_CLI_REFRESH_MS;
    set_template(&r,
                 add_file(&r, group_for(&r, reload), KL_AGENT_TEMPLATE, a->text[KL_OPT_OUT_FILE],
                          kl_cli_file_access(cli)),
                 a->text[KL_OPT_FILE]);
    json_decref(r.paths);
    return r.code;
}

/* ---------------------------------------------------------------- templates and owners */

static void free_template(struct kl_cli *cli, struct kl_agent_file *file)
{
    struct kl_cli owner = kl_cli_scratch(cli);

    owner.blocks = file->memory;
    file->memory = NULL;
    kl_cli_free_all(&owner);
    kl_cli_items_done(&file->items);
}

/* Gives the file its own copy of a template that has been checked. */
static int copy_template(struct kl_cli *cli, struct kl_agent_file *file, const char *text)
{
    struct kl_cli owner = kl_cli_scratch(cli);
    int code;

    free_template(cli, file);
    owner.args.given[KL_OPT_QUIET] = true; /* The check has printed the warnings. */
    file->text = kl_cli_strdup(&owner, text);
    code = kl_cli_template_walk(&owner, file->template_path, file->text, &file->items, NULL);
    file->memory = owner.blocks;
    return code;
}

static int read_template(struct kl_cli *cli, struct kl_agent_file *file, bool *changed)
{
    struct kl_cli_items items = {0};
    const char *text = NULL;
    int code = kl_cli_template_read(cli, &file->template_path, &text, &items);

    if (code == KL_CLI_OK && (file->text == NULL || strcmp(text, file->text) != 0)) {
        code = copy_template(cli, file, text);
        *changed = true;
    }
    kl_cli_items_done(&items);
    return code;
}

static int prepare(struct kl_cli *cli, struct kl_agent_file *file, bool *changed)
{
    int code = kl_cli_may_write(cli, file->path, true);
    struct kl_cli_access named;
    struct stat st;

    if (code == KL_CLI_OK && file->owner != NULL) {
        code = kl_cli_access_read(cli, kl_cli_format(cli, "%s: ", file->place), NULL, file->owner,
                                  &named);
        file->access.user = named.user;
        file->access.group = named.group;
    }
    if (code == KL_CLI_OK && file->source == KL_AGENT_TEMPLATE) {
        file->can_reread = strcmp(file->template_path, "-") != 0 &&
                           stat(file->template_path, &st) == 0 && S_ISREG(st.st_mode);
        code = read_template(cli, file, changed);
    }
    file->prepared = code == KL_CLI_OK;
    return code;
}

int kl_agent_prepare(struct kl_cli *cli, struct kl_agent_group *group, bool *changed)
{
    int code = KL_CLI_OK;

    for (struct kl_agent_file *file = group->files; file != NULL && code == KL_CLI_OK;
         file = file->next) {
        code = file->prepared ? KL_CLI_OK : prepare(cli, file, changed);
    }
    return code;
}

int kl_agent_reread(struct kl_cli *cli, struct kl_agent_config *config, bool *changed)
{
    int code = KL_CLI_OK;

    for (struct kl_agent_group *group = config->groups; group != NULL; group = group->next) {
        for (struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
            if (file->prepared && file->can_reread &&
                read_template(cli, file, changed) != KL_CLI_OK) {
                code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                       "the earlier text of %s stays in use; correct the template, "
                                       "and send SIGHUP again",
                                       file->template_path);
            }
        }
    }
    return code;
}

void kl_agent_config_done(struct kl_cli *cli, struct kl_agent_config *config)
{
    for (struct kl_agent_group *group = config->groups; group != NULL; group = group->next) {
        for (struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
            free_template(cli, file);
        }
    }
}
