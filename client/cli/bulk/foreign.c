/*
 * Reads the secrets in the output of `vault kv get -format=json`, in Kubernetes Secrets and in the
 * settings files of .NET. Each field or setting becomes one secret.
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/util/util.h"

/* ---------------------------------------------------------------- Vault and OpenBao */

bool kl_cli_is_vault_kv(const json_t *all)
{
    return json_is_object(json_object_get(all, "data")) &&
           json_is_string(json_object_get(all, "request_id")) &&
           json_object_get(all, "lease_duration") != NULL;
}

/* Refuses the members of an object other than `known`, which are separated by blanks. */
static int refuse_others(struct kl_cli *cli, const char *place, const json_t *object,
                         const char *known)
{
    struct kl_json_reader reader = {.exact_case = true};
    int code;

    kl_json_accept(&reader, object, known);
    code = kl_cli_refuse_unread(cli, place, &reader, object);
    kl_json_reader_done(&reader);
    return code;
}

int kl_cli_vault_kv_read(struct kl_cli *cli, const char *path, json_t *all,
                         struct kl_cli_items *items)
{
    json_t *fields = json_object_get(all, "data");
    const json_t *metadata = json_object_get(fields, "metadata");
    int code = refuse_others(
        cli, path, all, "data request_id lease_id lease_duration renewable warnings mount_type");

    /* Version 2 of the KV engine wraps the fields a second time. */
    if (code == KL_CLI_OK && json_is_object(metadata) && json_object_get(fields, "data") != NULL) {
        code = refuse_others(cli, path, fields, "data metadata");
        code = code == KL_CLI_OK
                   ? refuse_others(
                         cli, path, metadata,
                         "created_time deletion_time destroyed version created_by custom_metadata")
                   : code;
        if (code == KL_CLI_OK && !kl_json_is_empty(json_object_get(metadata, "custom_metadata"))) {
            kl_cli_fall_short(cli,
                              "%s: the member custom_metadata is left out; set it as tags with "
                              "kluis secret set-attributes, or remove it from the input",
                              path);
        }
        fields = json_object_get(fields, "data");
    }
    if (code != KL_CLI_OK) {
        return code;
    }
    if (!json_is_object(fields)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s has no fields in \"data\"; %s", path,
                               json_is_null(fields)
                                   ? "this version is deleted or destroyed, so export another one"
                                   : "use the whole output of vault kv get -format=json");
    }
    for (void *at = json_object_iter(fields); at != NULL && code == KL_CLI_OK;
         at = json_object_iter_next(fields, at)) {
        code = kl_cli_member_add(cli, kl_cli_format(cli, "%s, field %zu", path, items->n + 1),
                                 json_object_iter_key(at), json_object_iter_value(at), items);
    }
    return code;
}

/* ---------------------------------------------------------------- Kubernetes */

bool kl_cli_is_kubernetes(const json_t *all)
{
    return json_is_string(json_object_get(all, "apiVersion")) &&
           json_is_string(json_object_get(all, "kind"));
}

/* Returns a string that is safe to print, or `otherwise`. */
static const char *printable(const json_t *value, const char *otherwise)
{
    return json_is_string(value) && kl_cli_is_key(json_string_value(value))
               ? json_string_value(value)
               : otherwise;
}

/* Adds the members of "data" or "stringData". As in Kubernetes, "stringData" has precedence, and
 * null is an empty value. */
static int read_data(struct kl_cli *cli, const char *where, const json_t *secret, bool encoded,
                     struct kl_cli_items *items)
{
    const char *section = encoded ? "data" : "stringData";
    json_t *data = json_object_get(secret, section);
    size_t nth = 0;
    int code = KL_CLI_OK;

    if (data != NULL && !json_is_null(data) && !json_is_object(data)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s must map names to values", where,
                               section);
    }
    for (void *at = json_object_iter(data); at != NULL && code == KL_CLI_OK;
         at = json_object_iter_next(data, at)) {
        const char *key = json_object_iter_key(at);
        const json_t *value = json_object_iter_value(at);
        const size_t n = json_string_length(value);
        struct kl_cli_item item = {
            .key = kl_cli_format(cli, "%s", key),
            .place = kl_cli_format(cli, "%s, member %zu of %s", where, ++nth, section),
            .value =
                kl_bytes_of(kl_cli_copy_text(cli, n == 0 ? "" : json_string_value(value), n), n),
        };

        if (encoded && json_object_get(json_object_get(secret, "stringData"), key) != NULL) {
            (void)kl_cli_complain(cli, KL_CLI_OK,
                                  "%s is ignored, because stringData has its name too", item.place);
            continue;
        }
        if (!json_is_string(value) && !json_is_null(value)) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "%s: the value must be a string; put it between quotes",
                                   item.place);
        } else if (encoded && !kl_cli_from_base64(cli, item.value, &item.value)) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "%s: the value is not base64; put plain text under stringData",
                                   item.place);
        } else {
            code = kl_cli_items_add(cli, items, &item);
        }
    }
    return code;
}

static int read_object(struct kl_cli *cli, const char *path, const json_t *object,
                       const char *default_kind, struct kl_cli_items *items)
{
    const json_t *metadata = json_object_get(object, "metadata");
    const char *kind = printable(json_object_get(object, "kind"), default_kind);
    const char *name = printable(json_object_get(metadata, "name"), "without a name");
    const char *where = kl_cli_format(cli, "%s, %s %s", path, kind, name);
    int code;

    if (json_is_null(object)) { /* An empty YAML document. */
        return KL_CLI_OK;
    }
    if (json_object_get(json_object_get(object, "sops"), "mac") != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, KL_CLI_SOPS_MESSAGE, path);
    }
    if (strcmp(kind, "Secret") != 0) {
        kl_cli_fall_short(
            cli, "%s is left out: it is not a Kubernetes Secret; remove it from the input", where);
        return KL_CLI_OK;
    }
    if (json_object_get(metadata, "data") != NULL ||
        json_object_get(metadata, "stringData") != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: the values under metadata cannot be imported; indent data and "
                               "stringData as far as metadata itself",
                               where);
    }
    code = refuse_others(cli, where, object,
                         "apiVersion kind metadata type immutable data stringData");
    code = code == KL_CLI_OK ? read_data(cli, where, object, true, items) : code;
    return code == KL_CLI_OK ? read_data(cli, where, object, false, items) : code;
}

int kl_cli_kubernetes_read(struct kl_cli *cli, const char *path, json_t *all,
                           struct kl_cli_items *items)
{
    const size_t n = json_is_array(all) ? json_array_size(all) : 1;
    int code = KL_CLI_OK;

    for (size_t i = 0; i < n && code == KL_CLI_OK; i++) {
        const json_t *object = json_is_array(all) ? json_array_get(all, i) : all;
        const json_t *list = json_object_get(object, "items");
        const char *kind = printable(json_object_get(object, "kind"), "");
        /* The API server leaves out the kind of the items in a SecretList. */
        const bool of_secrets = strcmp(kind, "SecretList") == 0;

        if (!of_secrets && strcmp(kind, "List") != 0) {
            code = read_object(cli, path, object, "object", items);
            continue;
        }
        code = refuse_others(cli, kl_cli_format(cli, "%s, %s", path, kind), object,
                             json_is_array(list) ? "apiVersion kind metadata items"
                                                 : "apiVersion kind metadata");
        for (size_t k = 0; k < json_array_size(list) && code == KL_CLI_OK; k++) {
            code = read_object(cli, path, json_array_get(list, k), of_secrets ? "Secret" : "object",
                               items);
        }
    }
    return code;
}

/* ---------------------------------------------------------------- .NET */

/* Returns the length of the JSON string at `p`, including its quotes. */
static size_t string_length(const char *p)
{
    size_t n = 1;

    while (p[n] != '\0' && p[n] != '"') {
        n += p[n] == '\\' && p[n + 1] != '\0' ? 2 : 1;
    }
    return n + (p[n] == '"');
}

/* Returns the length of the comment at `p`, or 0 if there is no complete one. */
static size_t comment_length(const char *p)
{
    const char *end;

    if (p[0] != '/' || (p[1] != '/' && p[1] != '*')) {
        return 0;
    }
    if (p[1] == '/') {
        return strcspn(p, "\n");
    }
    for (end = p + 2; *end != '\0' && (end[0] != '*' || end[1] != '/'); end++) {
    }
    return *end == '\0' ? 0 : (size_t)(end + 2 - p);
}

const char *kl_cli_dotnet_plain(struct kl_cli *cli, const char *text)
{
    struct kl_buf out = KL_BUF(SIZE_MAX);
    size_t comma = SIZE_MAX; /* The position in `out` of a comma that no value has followed yet. */
    const char *plain;

    for (size_t n; *text != '\0'; text += n) {
        if ((n = comment_length(text)) != 0 || (n = strspn(text, " \t\n")) != 0) {
            for (size_t i = 0; i < n; i++) {
                kl_cli_add(&out, text[i] == '\n' ? "\n" : " ", 1);
            }
            continue;
        }
        if ((*text == '}' || *text == ']') && comma != SIZE_MAX) {
            out.ptr[comma] = ' ';
        }
        comma = *text == ',' ? out.len : SIZE_MAX;
        if (*text == '-' || (*text >= '0' && *text <= '9')) {
            n = strspn(text, "0123456789+-.eE");
            kl_cli_add(&out, "\"", 1);
            kl_cli_add(&out, text, n);
            kl_cli_add(&out, "\"", 1);
        } else {
            /* The rest of a file with an unclosed comment is copied, and the parser refuses it. */
            n = *text == '"' ? string_length(text) : *text == '/' ? strlen(text) : 1;
            kl_cli_add(&out, text, n);
        }
    }
    plain = out.len == 0 ? "" : kl_cli_copy_text(cli, (const char *)out.ptr, out.len);
    kl_buf_wipe(&out);
    return plain;
}

struct settings {
    struct kl_cli *cli;
    const char *path;
    struct kl_cli_items *items;
};

/* Adds the settings in and below `value`, whose own name is `key`. Each level makes the name longer,
 * so the limit on names also limits the recursion. */
static int read_section(const struct settings *s, const char *key, json_t *value)
{
    struct kl_cli *cli = s->cli;
    const char *place = kl_cli_format(cli, "%s, setting %zu", s->path, s->items->n + 1);
    int code = KL_CLI_OK;

    if (strlen(key) > KL_OBJECT_NAME_MAX) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: a name may have at most %d characters, including its sections",
                               place, KL_OBJECT_NAME_MAX);
    }
    if (!json_is_object(value) && !json_is_array(value) && !json_is_null(value)) {
        /* In this format, -- is the usual spelling of a colon and not a change of the name. */
        return kl_cli_member_add(cli, place, kl_cli_sections_joined(cli, key), value, s->items);
    }
    if (json_object_size(value) + json_array_size(value) == 0) {
        key = kl_cli_sections_joined(cli, key);
        return kl_cli_complain(cli, KL_CLI_OK, "%s: %s is left out: it is %s", s->path,
                               kl_cli_is_key(key) ? key : "a setting",
                               json_is_null(value) ? "null" : "empty");
    }
    for (size_t i = 0; i < json_array_size(value) && code == KL_CLI_OK; i++) {
        code = read_section(s, kl_cli_format(cli, "%s--%zu", key, i), json_array_get(value, i));
    }
    for (void *at = json_object_iter(value); at != NULL && code == KL_CLI_OK;
         at = json_object_iter_next(value, at)) {
        code = read_section(s, kl_cli_format(cli, "%s--%s", key, json_object_iter_key(at)),
                            json_object_iter_value(at));
    }
    return code;
}

int kl_cli_dotnet_read(struct kl_cli *cli, const char *path, json_t *all,
                       struct kl_cli_items *items)
{
    const struct settings s = {cli, path, items};
    int code = KL_CLI_OK;

    for (void *at = json_object_iter(all); at != NULL && code == KL_CLI_OK;
         at = json_object_iter_next(all, at)) {
        /* Editors use this member to find the file's schema. It is not a setting. */
        code = strcmp(json_object_iter_key(at), "$schema") == 0
                   ? kl_cli_complain(cli, KL_CLI_OK, "%s: the member $schema is ignored", path)
                   : read_section(&s, json_object_iter_key(at), json_object_iter_value(at));
    }
    return code;
}
