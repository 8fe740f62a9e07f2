/*
 * Implements `kluis secret import`, `export` and `copy`. The input is validated before the first
 * write. Secrets that the vault already has are skipped, so repeating an interrupted command
 * completes it.
 */
#include "client/cli/bulk/bulk.h"
#include "client/cli/bulk/items.h"
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/names.h"

#include <strings.h>

static int check_place(struct kl_cli *cli)
{
    const bool *given = cli->args.given;

    if (given[KL_OPT_FILE] == given[KL_OPT_DIRECTORY]) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "give either --file FILE (- is standard input or output) or --directory DIRECTORY");
    }
    return given[KL_OPT_DIRECTORY] && given[KL_OPT_FORM]
               ? kl_cli_complain(cli, KL_CLI_USAGE,
                                 "--format applies only to --file, not to --directory")
               : KL_CLI_OK;
}

/* Returns true if the stored secret has the item's value, content type, tags and dates. */
static bool is_identical(const struct kl_cli_item *item)
{
    const struct kluis_secret_options *o = &item->options;
    const struct kluis_secret *s = item->found;
    bool same = s != NULL && kl_bytes_eq(item->value, kl_bytes_of(s->value, s->value_len)) &&
                strcmp(o->content_type == NULL ? "" : o->content_type, s->content_type) == 0 &&
                o->tags_n == s->tags_n && o->disabled != s->enabled &&
                o->not_before_s == s->not_before_s && o->expires_s == s->expires_s;

    for (size_t i = 0; same && i < o->tags_n; i++) {
        const char *value = kl_cli_tag_of(s, o->tags[i].key);

        same = value != NULL && strcmp(value, o->tags[i].value) == 0;
    }
    return same;
}

/* ---------------------------------------------------------------- import */

static int read_source(struct kl_cli *cli, struct kl_cli_items *items, enum kl_cli_form *form)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    uint8_t *bytes = NULL;
    size_t n = 0;
    int code;

    if (path == NULL) {
        path = cli->args.text[KL_OPT_DIRECTORY];
        *form = KL_FORM_FOLDER;
        code = kl_cli_folder_read(cli, path, items);
    } else if ((code = kl_cli_read(cli, path, KL_CLI_TEXT_MAX, "file", &bytes, &n)) == KL_CLI_OK) {
        path = strcmp(path, "-") == 0 ? "standard input" : path;
        code = kl_cli_form_read(cli, path, kl_bytes_of(bytes, n), items, form);
    }
    return code == KL_CLI_OK && items->n == 0
               ? kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s has no secrets", path)
               : code;
}

/* Refuses a value that sops or dotenvx has encrypted within its file. A directory or an export may
 * hold a whole encrypted file, which a user can want to keep in a vault, so that is only a note. */
static int check_encrypted(struct kl_cli *cli, const struct kl_cli_item *item,
                           enum kl_cli_form form)
{
    enum { DOTENVX_MIN = 128 }; /* Its key, nonce and tag alone have more digits. */
    static const char sops[] = "ENC[AES256_GCM,";
    static const char dotenvx[] = "encrypted:";
    const struct kl_bytes v = item->value;
    const uint8_t *at = v.ptr == NULL ? NULL : memmem(v.ptr, v.len, sops, strlen(sops));
    const char *tool = at == NULL ? "dotenvx" : "sops";

    if (at == NULL && (v.len < DOTENVX_MIN || memcmp(v.ptr, dotenvx, strlen(dotenvx)) != 0)) {
        return KL_CLI_OK;
    }
    if ((at == NULL || at == v.ptr) && form != KL_FORM_FOLDER && form != KL_FORM_RECORDS) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s: the value is encrypted by %s; decrypt the file with %s and import "
            "the result, or store the encrypted text with kluis secret set",
            item->place, tool, tool);
    }
    return kl_cli_complain(
        cli, KL_CLI_OK,
        "%s: the value appears to be encrypted by %s and is stored without decryption; to "
        "store the plaintext, decrypt the file with %s and import it again",
        item->place, tool, tool);
}

/* Says which secrets do not have the name that the input gives them. */
static void warn_of_changed_names(struct kl_cli *cli, const struct kl_cli_items *items)
{
    enum { SHOWN_MAX = 5 };
    const char *shown = "";
    size_t n = 0;

    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];
        const char *spelling = item->spelling == NULL ? item->key : item->spelling;

        if (strcmp(spelling, item->name + strlen(kl_cli_prefix(cli))) != 0 && n++ < SHOWN_MAX) {
            shown = kl_cli_format(cli, "%s%s%s becomes %s", shown, n == 1 ? "" : ", ", spelling,
                                  item->name);
        }
    }
    if (n != 0) {
        (void)kl_cli_complain(
            cli, KL_CLI_OK, "a secret's name has only letters, digits and dashes, so %s%s", shown,
            n <= SHOWN_MAX ? "" : kl_cli_format(cli, ", and likewise for %zu more", n - SHOWN_MAX));
    }
}

/* Returns true if the stored secret already has the item's value. */
static bool has_value(struct kl_cli *cli, const struct kl_cli_item *item, enum kl_cli_form form)
{
    const struct kluis_secret *s = item->found;
    struct kl_bytes value = kl_bytes_of(s->value, s->value_len);

    return (form != KL_FORM_FOLDER || kl_cli_value_convert(cli, s, &value) == NULL) &&
           kl_bytes_eq(value, item->value);
}

/* Returns true if the stored secret maps to the item's key. */
static bool has_key(struct kl_cli *cli, const struct kl_cli_item *item, enum kl_cli_form form)
{
    const char *tag = kl_cli_tag_of(item->found, KL_CLI_KEY_TAG);

    return (tag != NULL && strcmp(tag, item->key) == 0) ||
           strcmp(kl_cli_key_of(cli, item->found->name, tag, form), item->key) == 0;
}

/* Decides whether the item must be written, and sets its options. The new version keeps the
 * content type and tags of the previous one, but not its encoding. It keeps the dates only
 * with the value that they describe. */
static int plan_import(struct kl_cli *cli, struct kl_cli_item *item, enum kl_cli_form form)
{
    const struct kluis_secret none = {.name = item->name};
    const struct kluis_secret *last = item->found == NULL ? &none : item->found;
    struct kluis_tag *tags = kl_cli_alloc(cli, (last->tags_n + 1) * sizeof *tags);
    const bool same_value = item->found != NULL && has_value(cli, item, form);
    size_t n = 0;

    item->unchanged = same_value && has_key(cli, item, form);
    for (size_t i = 0; i < last->tags_n; i++) {
        if (strcmp(last->tags[i].key, KL_CLI_KEY_TAG) != 0 &&
            strcmp(last->tags[i].key, KL_CLI_ENCODING_TAG) != 0) {
            tags[n++] = last->tags[i];
        }
    }
    if (strchr(item->key, '_') != NULL ||
        strcmp(kl_cli_key_of(cli, last->name, NULL, form), item->key) != 0) {
        tags[n++] = (struct kluis_tag){KL_CLI_KEY_TAG, item->key};
    }
    item->options =
        (struct kluis_secret_options){.content_type = last->content_type,
                                      .tags = tags,
                                      .tags_n = n,
                                      .not_before_s = same_value ? last->not_before_s : 0,
                                      .expires_s = same_value ? last->expires_s : 0};
    return item->unchanged || n <= KL_TAGS_MAX
               ? KL_CLI_OK
               : kl_cli_complain(
                     cli, KL_CLI_BAD_INPUT,
                     "%s: %s already has %d tags, which leaves no room for the tag " KL_CLI_KEY_TAG,
                     item->place, item->name, KL_TAGS_MAX);
}

/* Decides whether an item that has its own metadata must be written. If the name had to change,
 * adds the tag that keeps its spelling. */
static int plan_record(struct kl_cli *cli, struct kl_cli_item *item)
{
    struct kluis_secret_options *o = &item->options;
    const struct kluis_secret tagged = {.tags = o->tags, .tags_n = o->tags_n};

    if (strpbrk(item->key, "_.") != NULL && kl_cli_tag_of(&tagged, KL_CLI_KEY_TAG) == NULL) {
        struct kluis_tag *tags = kl_cli_alloc(cli, (o->tags_n + 1) * sizeof *tags);

        if (o->tags_n == KL_TAGS_MAX) {
            return kl_cli_complain(
                cli, KL_CLI_BAD_INPUT,
                "%s: %s has %d tags, which leaves no room for the tag " KL_CLI_KEY_TAG
                "; remove one, or write the name with dashes",
                item->place, item->key, KL_TAGS_MAX);
        }
        memcpy(tags, o->tags, o->tags_n * sizeof *tags);
        tags[o->tags_n++] = (struct kluis_tag){KL_CLI_KEY_TAG, item->key};
        o->tags = tags;
    }
    item->unchanged = is_identical(item);
    return KL_CLI_OK;
}

int kl_cli_secret_import(struct kl_cli *cli)
{
    struct kl_cli_items items = {0};
    enum kl_cli_form form = KL_FORM_ENV;
    int code = check_place(cli);

    code = code == KL_CLI_OK ? read_source(cli, &items, &form) : code;
    code = code == KL_CLI_OK ? kl_cli_items_name(cli, &items) : code;
    if (code == KL_CLI_OK) {
        warn_of_changed_names(cli, &items);
        code = kl_cli_items_look(cli, &items);
    }
    for (size_t i = 0; i < items.n && code == KL_CLI_OK; i++) {
        code = check_encrypted(cli, &items.at[i], form);
        if (code == KL_CLI_OK) {
            code = form == KL_FORM_RECORDS ? plan_record(cli, &items.at[i])
                                           : plan_import(cli, &items.at[i], form);
        }
    }
    code = code == KL_CLI_OK ? kl_cli_items_write(cli, &items) : code;
    kl_cli_items_done(&items);
    return code;
}

/* ---------------------------------------------------------------- export */

static int print_plan(struct kl_cli *cli, const struct kl_cli_items *items)
{
    static const struct kl_cli_column columns[] = {
        {"NAME", "name"}, {"TO", "to"}, {"VERSION", "version"}};
    json_t *rows = kl_cli_must(json_array());

    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];

        kl_cli_append(rows, kl_cli_must(json_pack("{ssssss}", "name", item->found->name, "to",
                                                  item->key, "version", item->found->version)));
    }
    return kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
}

static int write_out(struct kl_cli *cli, struct kl_cli_items *items, enum kl_cli_form form)
{
    const struct kl_cli_args *a = &cli->args;
    struct kl_buf text = KL_BUF(SIZE_MAX);
    int code = form == KL_FORM_FOLDER ? KL_CLI_OK : kl_cli_form_write(cli, items, form, &text);

    for (size_t i = 0; form == KL_FORM_FOLDER && i < items->n && code == KL_CLI_OK; i++) {
        code = kl_cli_value_file(cli, items->at[i].found, &items->at[i].value);
    }
    if (code == KL_CLI_OK && a->given[KL_OPT_DRY_RUN]) {
        code = print_plan(cli, items);
    } else if (code == KL_CLI_OK && form == KL_FORM_FOLDER) {
        code = kl_cli_folder_write(cli, a->text[KL_OPT_DIRECTORY], items);
    } else if (code == KL_CLI_OK) {
        code = kl_cli_write(cli, a->text[KL_OPT_FILE], text.ptr, text.len, a->given[KL_OPT_FORCE]);
    }
    kl_buf_wipe(&text);
    return code;
}

static int check_export_format(struct kl_cli *cli, const char *file)
{
    const char *word = cli->args.text[KL_OPT_FORM];
    const char *dot = file == NULL ? NULL : strrchr(file, '.');

    if (word == NULL && dot != NULL &&
        kl_cli_is_choice(".properties .yaml .yml", kl_cli_folded(cli, dot))) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "%s would be a .env file, which a reader of %s files misreads; give "
                               "--format env or json, or write the file with kluis template",
                               file, dot);
    }
    return word == NULL || strcasecmp(word, "env") == 0 || strcasecmp(word, "json") == 0 ||
                   strcasecmp(word, "kluis") == 0
               ? KL_CLI_OK
               : kl_cli_complain(
                     cli, KL_CLI_USAGE,
                     "--format must be env, json or kluis for this command; %s can only "
                     "be imported",
                     word);
}

int kl_cli_secret_export(struct kl_cli *cli)
{
    const char *file = cli->args.text[KL_OPT_FILE];
    const enum kl_cli_form form = file == NULL ? KL_FORM_FOLDER : kl_cli_form_of(cli, file);
    struct kl_cli_items items = {0};
    int code = check_place(cli);

    code = code == KL_CLI_OK ? check_export_format(cli, file) : code;
    if (code == KL_CLI_OK) {
        code = file == NULL ? kl_cli_folder_may_write(cli, cli->args.text[KL_OPT_DIRECTORY])
                            : kl_cli_may_write(cli, file, cli->args.given[KL_OPT_FORCE]);
    }
    code = code == KL_CLI_OK ? kl_cli_items_select(cli, &items) : code;
    code = code == KL_CLI_OK ? kl_cli_items_read(cli, &items) : code;
    code = code == KL_CLI_OK ? kl_cli_items_key(cli, &items, form) : code;
    code = code == KL_CLI_OK ? write_out(cli, &items, form) : code;
    kl_cli_items_done(&items);
    return code;
}

/* ---------------------------------------------------------------- copy */

static int select_originals(struct kl_cli *cli, struct kl_cli_items *items)
{
    const bool *given = cli->args.given;
    const struct kl_cli_item one = {.vault = kl_cli_vault_of(cli),
                                    .name = kl_cli_name_of(cli),
                                    .version = cli->args.text[KL_OPT_VERSION]};

    if ((one.name != NULL) + given[KL_OPT_PREFIX] + given[KL_OPT_ALL] != 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "give exactly one of --name, --prefix and --all");
    }
    if (one.name == NULL && (given[KL_OPT_TO_NAME] || one.version != NULL)) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "--to-name and --version require --name");
    }
    if (!given[KL_OPT_TO_VAULT] && !given[KL_OPT_TO_NAME]) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "no destination is given; give --to-vault, --to-name or both");
    }
    if (given[KL_OPT_TO_NAME] &&
        kl_object_name_check(cli->args.text[KL_OPT_TO_NAME], NULL) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--to-name must have 1 to %d letters, digits or dashes",
                               KL_OBJECT_NAME_MAX);
    }
    return one.name == NULL ? kl_cli_items_select(cli, items) : kl_cli_items_add(cli, items, &one);
}

static int add_copy(struct kl_cli *cli, const struct kl_cli_item *from, struct kl_cli_items *to)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kluis_secret *s = from->found;
    const struct kl_cli_item copy = {
        .key = kl_cli_format(cli, "%s/%s", s->vault, s->name),
        .vault = a->given[KL_OPT_TO_VAULT] ? a->text[KL_OPT_TO_VAULT] : from->vault,
        .name = a->given[KL_OPT_TO_NAME] ? a->text[KL_OPT_TO_NAME] : s->name,
        .value = from->value,
        .options = {.content_type = s->content_type,
                    .tags = s->tags,
                    .tags_n = s->tags_n,
                    .not_before_s = s->not_before_s,
                    .expires_s = s->expires_s},
    };

    return kl_cli_items_add(cli, to, &copy);
}

int kl_cli_secret_copy(struct kl_cli *cli)
{
    struct kl_cli_items from = {0}, to = {0};
    int code = select_originals(cli, &from);

    code = code == KL_CLI_OK ? kl_cli_items_read(cli, &from) : code;
    for (size_t i = 0; i < from.n && code == KL_CLI_OK; i++) {
        code = add_copy(cli, &from.at[i], &to);
    }
    code = code == KL_CLI_OK ? kl_cli_items_look(cli, &to) : code;
    for (size_t i = 0; i < from.n && code == KL_CLI_OK; i++) {
        to.at[i].unchanged = is_identical(&to.at[i]);
    }
    code = code == KL_CLI_OK ? kl_cli_items_write(cli, &to) : code;
    kl_cli_items_done(&to);
    kl_cli_items_done(&from);
    return code;
}
