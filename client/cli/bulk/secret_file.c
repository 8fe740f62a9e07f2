/*
 * Reads and writes a file that holds many secrets: a .env file (see dotenv.c), a JSON object with
 * one member for each secret, or one of the formats of formats.h.
 *
 * Without --format, a valid .env file and a JSON object of plain values always have that meaning.
 * The other formats are recognised only in files that are neither, except that Java's properties
 * are recognised by the file's name.
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <strings.h>

/* Describes a JSON syntax error. Jansson's own message is not used, because it quotes the file and
 * could reveal a secret. */
static const char *json_fault(const json_error_t *error)
{
    switch (json_error_code(error)) {
    case json_error_duplicate_key:
        return "this name appears twice; keep one of them";
    case json_error_premature_end_of_input:
        return "the JSON ends too early";
    case json_error_end_of_input_expected:
        return "text follows the end of the JSON";
    case json_error_numeric_overflow:
        return "the number is too large; put it between quotes";
    default:
        return strstr(error->text, "'[' or '{' expected") == error->text
                   ? "JSON must begin with {, without a title or comment above it"
               : strstr(error->text, "invalid escape") == error->text
                   ? "invalid escape sequence; write a backslash as \\\\ in JSON"
                   : "this is not JSON; use plain double quotes, no comments, no line break inside "
                     "a string, and a comma between members but not after the last";
    }
}

/* Stores a JSON member as the item's value. Fractions are refused, because parsing would change
 * their spelling (1.10 becomes 1.1). */
static int take_member(struct kl_cli *cli, struct kl_cli_item *item, const json_t *value)
{
    if (json_is_string(value)) {
        const size_t n = json_string_length(value);

        item->value = kl_bytes_of(kl_cli_copy_text(cli, json_string_value(value), n), n);
    } else if (json_is_integer(value)) {
        item->value =
            kl_bytes_str(kl_cli_format(cli, "%lld", (long long)json_integer_value(value)));
    } else if (json_is_boolean(value)) {
        item->value = kl_bytes_str(json_is_true(value) ? "true" : "false");
    } else {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT, "%s: %s must be a string, a whole number, true or false; %s",
            item->place, kl_cli_is_key(item->key) ? item->key : "it",
            json_is_real(value) ? "put a fraction between quotes"
            : json_is_null(value)
                ? "write \"\" for an empty value"
                : "to store a whole document as one secret, use kluis secret set --file");
    }
    return KL_CLI_OK;
}

int kl_cli_member_add(struct kl_cli *cli, const char *place, const char *key, const json_t *value,
                      struct kl_cli_items *items)
{
    struct kl_cli_item item = {.key = kl_cli_sections_joined(cli, key),
                               .spelling = kl_cli_format(cli, "%s", key),
                               .place = place};
    const int code = take_member(cli, &item, value);

    return code == KL_CLI_OK ? kl_cli_items_add(cli, items, &item) : code;
}

int kl_cli_refuse_unread(struct kl_cli *cli, const char *place, struct kl_json_reader *reader,
                         const json_t *root)
{
    struct kl_json_unread unread;

    return kl_json_unread(reader, root, &unread)
               ? kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "%s: the member %s cannot be imported; correct its name or its "
                                 "place, or remove it",
                                 place, unread.path)
               : KL_CLI_OK;
}

/* Refuses an object that seems to describe one secret, and whose members would each become one.
 * `word` is the --format that imports them. */
static int refuse_one_secret(struct kl_cli *cli, const char *path, const json_t *all,
                             const char *word)
{
    const char *name = kl_json_key(all, "name");
    const char *value = kl_json_key(all, "value");

    if (name != NULL && value != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: \"%s\" and \"%s\" may be one secret or two; for two, give "
                               "--format %s, and for one in JSON, --format azure",
                               path, name, value, word);
    }
    if ((name != NULL || json_object_get(all, "ARN") != NULL) &&
        (kl_json_key(all, "SecretString") != NULL || kl_json_key(all, "SecretBinary") != NULL)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s describes one secret of AWS Secrets Manager; store its value "
                               "with kluis secret set, import the JSON object in its SecretString, "
                               "or give --format %s to import each member",
                               path, word);
    }
    return KL_CLI_OK;
}

static int read_members(struct kl_cli *cli, const char *path, json_t *all,
                        struct kl_cli_items *items)
{
    int code = KL_CLI_OK;

    for (void *at = json_object_iter(all); at != NULL && code == KL_CLI_OK;
         at = json_object_iter_next(all, at)) {
        code = kl_cli_member_add(cli, kl_cli_format(cli, "%s, member %zu", path, items->n + 1),
                                 json_object_iter_key(at), json_object_iter_value(at), items);
    }
    return code;
}

/* ---------------------------------------------------------------- choosing the format */

enum format { GUESS, ENV, MEMBERS, RECORDS, VAULT, KUBERNETES, DOTNET, YAML, PROPERTIES };

static enum format format_given(const struct kl_cli *cli)
{
    static const struct {
        const char *word;
        enum format format;
    } words[] = {{"env", ENV},       {"json", MEMBERS}, {"kluis", RECORDS},
                 {"azure", RECORDS}, {"vault", VAULT},  {"kubernetes", KUBERNETES},
                 {"dotnet", DOTNET}, {"yaml", YAML},    {"properties", PROPERTIES}};

    for (size_t i = 0; cli->args.given[KL_OPT_FORM] && i < sizeof words / sizeof words[0]; i++) {
        if (strcasecmp(cli->args.text[KL_OPT_FORM], words[i].word) == 0) {
            return words[i].format;
        }
    }
    return GUESS;
}

static bool has_extension(const char *path, const char *extension)
{
    const char *dot = strrchr(path, '.');

    return dot != NULL && strcasecmp(dot + 1, extension) == 0;
}

/* Returns true if the text begins like JSON, or with a comment of .NET's settings. */
static bool is_json(const char *text)
{
    text += strspn(text, " \t\n");
    if (strncmp(text, "//", 2) == 0 || strncmp(text, "/*", 2) == 0) {
        return strchr(text, '{') != NULL;
    }
    return text[strspn(text, " \t\n[")] == '{';
}

/* Returns true if the first line after the comments is YAML that no .env file can contain, or is
 * neither KEY=VALUE nor JSON in a file whose name says YAML. */
static bool is_yaml(const char *path, const char *text)
{
    const char *p = text + strspn(text, " \t\n");
    size_t n;

    while (*p == '#') {
        p += strcspn(p, "\n");
        p += strspn(p, " \t\n");
    }
    if ((has_extension(path, "yaml") || has_extension(path, "yml")) && !is_json(text) &&
        p[strcspn(p, ":=\n")] != '=') {
        return true;
    }
    n = strspn(p, KL_CLI_ALPHANUMERIC "_.-\"'");
    n += strspn(p + n, " \t");
    return (n != 0 && p[n] == ':' && strchr(" \t\n", p[n + 1]) != NULL) ||
           strncmp(p, "---\n", 4) == 0 || strncmp(p, "--- #", 5) == 0 ||
           strncmp(p, "--- \n", 5) == 0 || strncmp(p, "%YAML", 5) == 0;
}

/* Returns the format of a list of YAML documents. A flat file may have the name "kind" too. */
static enum format format_of_yaml(const json_t *all)
{
    for (size_t i = 0; i < json_array_size(all); i++) {
        const json_t *one = json_array_get(all, i);
        const char *kind = kl_cli_get_text(one, "kind");

        if (kl_cli_is_kubernetes(one) || strcmp(kind, "Secret") == 0 || strcmp(kind, "List") == 0 ||
            strcmp(kind, "SecretList") == 0) {
            return KUBERNETES;
        }
    }
    return YAML;
}

/* Returns the format of a JSON document, or GUESS if it could have several. */
static enum format format_of(json_t *all)
{
    const bool record = kl_cli_is_records(all);
    const bool vault = kl_cli_is_vault_kv(all);
    const bool kubernetes = kl_cli_is_kubernetes(all);
    bool nested = false, sections = false;

    if (json_is_array(all)) {
        return kl_cli_is_kubernetes(json_array_get(all, 0)) ? KUBERNETES
               : record                                     ? RECORDS
                                                            : MEMBERS;
    }
    for (void *at = json_object_iter(all); at != NULL; at = json_object_iter_next(all, at)) {
        const json_t *value = json_object_iter_value(at);

        nested = nested || json_is_object(value) || json_is_array(value);
        sections = sections || strchr(json_object_iter_key(at), ':') != NULL;
    }
    if (!nested) {
        return sections ? DOTNET : MEMBERS;
    }
    if (record + vault + kubernetes != 0) {
        return record + vault + kubernetes > 1 ? GUESS
               : record                        ? RECORDS
               : vault                         ? VAULT
                                               : KUBERNETES;
    }
    /* These members suggest a part of another tool's output, such as a result of jq. */
    return json_is_object(json_object_get(all, "data")) ||
                   json_is_object(json_object_get(all, "stringData")) ||
                   json_object_get(all, "value") != NULL
               ? GUESS
               : DOTNET;
}

/* ---------------------------------------------------------------- reading */

enum { JSON_FLAGS = JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL };

/* Returns a list of the secrets that a loop has printed one after the other, or NULL if the text is
 * anything else. */
static json_t *load_series(const char *text)
{
    json_t *all = kl_cli_must(json_array());
    json_error_t error;

    while (*text != '\0' && json_array_size(all) <= KL_CLI_ITEMS_MAX) {
        json_t *one = json_loads(text, JSON_FLAGS | JSON_DISABLE_EOF_CHECK, &error);

        if (one == NULL) {
            json_array_clear(all);
            break;
        }
        kl_cli_append(all, one);
        text += error.position;
        text += strspn(text, " \t\n");
    }
    kl_wipe(&error, sizeof error);
    if (!kl_cli_is_records(all)) {
        json_decref(all);
        return NULL;
    }
    return all;
}

/* Parses JSON, and replaces a *format of GUESS if the document shows its format. Returns NULL and
 * sets *error if the text is not valid. */
static json_t *load_json(struct kl_cli *cli, const char *text, enum format *format,
                         json_error_t *error)
{
    const bool guess = *format == GUESS;
    json_t *all =
        json_loads(*format == DOTNET ? kl_cli_dotnet_plain(cli, text) : text, JSON_FLAGS, error);
    json_error_t second;

    if (all == NULL && (guess || *format == RECORDS) &&
        json_error_code(error) == json_error_end_of_input_expected) {
        all = load_series(text);
    }
    *format = guess && all != NULL ? format_of(all) : *format;
    if (!guess || (all != NULL && *format != DOTNET)) {
        return all;
    }
    json_decref(all);
    all = json_loads(kl_cli_dotnet_plain(cli, text), JSON_FLAGS, &second);
    if (all == NULL && second.line > error->line) {
        *error = second; /* The first error was only a comment. */
    } else if (all != NULL && (*format = format_of(all)) != DOTNET) {
        json_decref(all);
        all = NULL;
    }
    kl_wipe(&second, sizeof second);
    return all;
}

/* Says which format was guessed, unless it is a plain object that needs no interpretation. Refuses a
 * file that does not seem to be the collection of values for which it would be taken. */
static int report_guess(struct kl_cli *cli, const char *path, const json_t *all, enum format format)
{
    static const struct {
        const char *what, *word;
    } guesses[] = {[MEMBERS] = {NULL, "json"},
                   [YAML] = {NULL, "yaml"},
                   [RECORDS] = {"secrets with their metadata", "azure"},
                   [VAULT] = {"the output of vault kv get", "vault"},
                   [KUBERNETES] = {"Kubernetes Secrets", "kubernetes"},
                   [DOTNET] = {".NET settings, with one secret for each value in it", "dotnet"}};
    int code = KL_CLI_OK;

    if (cli->args.given[KL_OPT_FORM]) {
        return KL_CLI_OK;
    }
    if (format == MEMBERS || format == DOTNET || format == YAML) {
        code = refuse_one_secret(cli, path, format == YAML ? json_array_get(all, 0) : all,
                                 guesses[format].word);
    }
    if (code != KL_CLI_OK || guesses[format].what == NULL) {
        return code;
    }
    return kl_cli_complain(cli, KL_CLI_OK,
                           "%s: the format is guessed, and the file is read as %s; if that is "
                           "right, --format %s omits this message",
                           path, guesses[format].what, guesses[format].word);
}

static int read_document(struct kl_cli *cli, const char *path, const char *text, json_t *all,
                         enum format format, struct kl_cli_items *items)
{
    const json_t *first = format == YAML ? json_array_get(all, 0) : all;

    if (json_object_get(json_object_get(first, "sops"), "mac") != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, KL_CLI_SOPS_MESSAGE, path);
    }
    if (format == YAML) {
        return kl_cli_yaml_read(cli, path, text, items);
    }
    if (format == GUESS) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s could have several formats; give --format azure, kluis, vault, "
                               "kubernetes or dotnet",
                               path);
    }
    if (format == RECORDS) {
        return kl_cli_records_read(cli, path, all, items);
    }
    if (format == KUBERNETES) {
        return kl_cli_kubernetes_read(cli, path, all, items);
    }
    if (!json_is_object(all)) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s: the file must hold one object, such as {\"NAME\": \"value\"}, not a list", path);
    }
    return (format == VAULT    ? kl_cli_vault_kv_read
            : format == DOTNET ? kl_cli_dotnet_read
                               : read_members)(cli, path, all, items);
}

enum kl_cli_form kl_cli_form_of(const struct kl_cli *cli, const char *path)
{
    const enum format format = format_given(cli);

    if (format == GUESS) {
        return has_extension(path, "json") ? KL_FORM_JSON : KL_FORM_ENV;
    }
    return format == ENV ? KL_FORM_ENV : format == RECORDS ? KL_FORM_RECORDS : KL_FORM_JSON;
}

int kl_cli_form_read(struct kl_cli *cli, const char *path, struct kl_bytes file,
                     struct kl_cli_items *items, enum kl_cli_form *form)
{
    enum format format = format_given(cli);
    const char *text = "";
    json_t *all = NULL;
    json_error_t error = {0};
    int code = kl_cli_saved_text(cli, path, file, &text);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (format == PROPERTIES || (format == GUESS && has_extension(path, "properties"))) {
        *form = KL_FORM_ENV;
        return kl_cli_properties_read(cli, path, text, items);
    }
    if (format == YAML || (format == KUBERNETES && !is_json(text)) ||
        (format == GUESS && is_yaml(path, text))) {
        code = kl_cli_yaml_load(cli, path, text, &all);
        format = format == GUESS ? format_of_yaml(all) : format;
    } else if (format == ENV ||
               (format == GUESS && !is_json(text) && !has_extension(path, "json"))) {
        *form = KL_FORM_ENV;
        return kl_cli_dotenv_read(cli, path, text, items);
    } else if ((all = load_json(cli, text, &format, &error)) == NULL) {
        code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s:%d:%d: %s", path, error.line,
                               error.column, json_fault(&error));
    }
    kl_wipe(&error, sizeof error);
    *form = format == RECORDS ? KL_FORM_RECORDS : KL_FORM_JSON;
    code = code == KL_CLI_OK ? report_guess(cli, path, all, format) : code;
    code = code == KL_CLI_OK ? read_document(cli, path, text, all, format, items) : code;
    json_decref(all);
    return code;
}

/* ---------------------------------------------------------------- writing */

int kl_cli_form_write(struct kl_cli *cli, const struct kl_cli_items *items, enum kl_cli_form form,
                      struct kl_buf *out)
{
    const bool records = form == KL_FORM_RECORDS;
    json_t *all = records ? kl_cli_records_json(cli, items) : kl_cli_must(json_object());
    int code = KL_CLI_OK;

    for (size_t i = 0; !records && i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];
        const struct kl_bytes v = item->value;

        if (!kl_cli_utf8(v.ptr, v.len)) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "%s: the value is not UTF-8; use --directory or --format kluis "
                                   "to export binary values",
                                   item->name);
        } else if (form == KL_FORM_JSON) {
            kl_cli_put(all, item->key, json_stringn((const char *)v.ptr, v.len));
        } else {
            const char *doubt = kl_cli_dotenv_doubt(v);

            kl_cli_dotenv_add(out, item->key, v);
            if (doubt != NULL) {
                (void)kl_cli_complain(cli, KL_CLI_OK, "%s: %s", item->key, doubt);
            }
        }
    }
    if (form != KL_FORM_ENV) {
        kl_cli_add_json(out, all, JSON_INDENT(2));
        kl_cli_add(out, "\n", 1);
    }
    json_decref(all);
    return code;
}
