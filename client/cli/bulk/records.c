/*
 * Reads and writes secrets with their metadata, as JSON in the form that `az keyvault secret show`
 * and `kluis secret show` print:
 *
 *   {"name": "db", "value": "...", "valueEncoding": "utf-8", "contentType": null, "tags": {},
 *    "attributes": {"enabled": true, "notBefore": null, "expires": "2040-01-01T00:00:00Z"}}
 *
 * The answers of Azure's REST API work too. They have the name only in "id", and call the dates
 * "nbf" and "exp".
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"
#include "common/json_reader.h"
#include "common/names.h"
#include "common/os/datetime.h"

struct record {
    struct kl_cli *cli;
    struct kl_json_reader reader;
    struct kl_cli_item item;
    const char *wrong; /* The first problem, or NULL. */
};

bool kl_cli_is_records(const json_t *all)
{
    const json_t *one = json_is_array(all) ? json_array_get(all, 0) : all;

    /* An object of only a name and a value is two secrets, so one record needs its attributes. */
    return (json_is_string(json_object_get(one, "name")) ||
            json_is_string(json_object_get(one, "id"))) &&
           (one != all || json_is_object(json_object_get(one, "attributes")));
}

static void note(struct record *r, const char *problem)
{
    r->wrong = r->wrong == NULL ? problem : r->wrong;
}

/* Returns a member, or NULL if it is absent or null. */
static json_t *member(struct record *r, const json_t *object, const char *names)
{
    json_t *value = kl_json_get(&r->reader, object, names);

    return json_is_null(value) ? NULL : value;
}

/* Returns a copy of a JSON string, or NULL if `value` is anything else or contains a NUL. */
static const char *text_of(struct kl_cli *cli, const json_t *value)
{
    const char *text = json_string_value(value);

    return text == NULL || strlen(text) != json_string_length(value) ? NULL
                                                                     : kl_cli_strdup(cli, text);
}

static void read_name(struct record *r, const json_t *from)
{
    const char *name = text_of(r->cli, member(r, from, "name"));
    const char *id = text_of(r->cli, member(r, from, "id"));
    const char *at = id == NULL ? NULL : strstr(id, "://");

    at = at == NULL ? NULL : strchr(at + 3, '/');
    if (name == NULL && at != NULL && kl_cli_skip(&at, "/secrets/")) {
        name = kl_cli_copy_text(r->cli, at, strcspn(at, "/"));
    }
    if (name == NULL) {
        note(r, "it needs a \"name\", or the \"id\" of a secret");
    }
    r->item.spelling = name;
    r->item.key = kl_cli_sections_joined(r->cli, name == NULL ? "" : name);
}

static void read_value(struct record *r, const json_t *from)
{
    const json_t *value = member(r, from, "value");
    const json_t *given = member(r, from, "valueEncoding");
    const char *encoding = given == NULL ? "utf-8" : text_of(r->cli, given);
    const size_t n = json_string_length(value);
    struct kl_bytes text;

    if (!json_is_string(value)) {
        note(r, value == NULL ? "it has no \"value\"; the list commands print none, so use the "
                                "output of secret show or secret export"
                              : "\"value\" must be a string");
        return;
    }
    text = kl_bytes_of(kl_cli_copy_text(r->cli, json_string_value(value), n), n);
    r->item.value = text;
    if (encoding != NULL && (strcmp(encoding, "base64") == 0 || strcmp(encoding, "hex") == 0)) {
        if (!(encoding[0] == 'b' ? kl_cli_from_base64 : kl_cli_from_hex)(r->cli, text,
                                                                         &r->item.value)) {
            note(r, "\"value\" is not in the encoding that \"valueEncoding\" names");
        }
    } else if (encoding == NULL || strcmp(encoding, "utf-8") != 0) {
        note(r, "\"valueEncoding\" must be utf-8, base64 or hex");
    }
}

static void read_content_type(struct record *r, const json_t *from)
{
    const json_t *given = member(r, from, "contentType");
    const char *type = text_of(r->cli, given);

    if (given != NULL && (type == NULL || kl_text_check(type, KL_CONTENT_TYPE_MAX) != KL_OK)) {
        note(r, kl_cli_format(r->cli,
                              "\"contentType\" must be a string of at most %d bytes, without "
                              "control characters",
                              KL_CONTENT_TYPE_MAX));
    }
    r->item.options.content_type = type;
}

static void read_tags(struct record *r, const json_t *from)
{
    json_t *all = member(r, from, "tags");
    struct kluis_tag *tags;
    size_t n = 0;

    kl_json_accept(&r->reader, from, "tags");
    if (all != NULL && (!json_is_object(all) || json_object_size(all) > KL_TAGS_MAX)) {
        note(r, kl_cli_format(r->cli, "\"tags\" must be an object of at most %d members",
                              KL_TAGS_MAX));
        return;
    }
    tags = kl_cli_alloc(r->cli, json_object_size(all) * sizeof *tags);
    for (void *at = json_object_iter(all); at != NULL; at = json_object_iter_next(all, at)) {
        const char *key = kl_cli_format(r->cli, "%s", json_object_iter_key(at));
        const char *value = text_of(r->cli, json_object_iter_value(at));

        if (key[0] == '\0' || kl_characters_check(key, KL_TAG_KEY_MAX) != KL_OK || value == NULL ||
            kl_characters_check(value, KL_SECRET_TAG_VALUE_MAX) != KL_OK) {
            note(r, kl_cli_format(r->cli,
                                  "a tag must have a name of 1 to %d characters and a string of at "
                                  "most %d, without control characters",
                                  KL_TAG_KEY_MAX, KL_SECRET_TAG_VALUE_MAX));
            return;
        }
        tags[n++] = (struct kluis_tag){key, value};
    }
    r->item.options.tags = tags;
    r->item.options.tags_n = n;
}

/* Returns a date in Unix seconds, or 0 if it is not set. Some versions of az print a number. */
static uint64_t read_date(struct record *r, const json_t *attributes, const char *names)
{
    const json_t *value = member(r, attributes, names);
    const char *text = text_of(r->cli, value);
    const json_int_t number = json_is_integer(value) ? json_integer_value(value) : -1;
    uint64_t seconds = 0;

    if (number >= 0 && number <= KL_DATETIME_MAX_S) {
        return (uint64_t)number;
    }
    if (value != NULL &&
        (text == NULL || !kl_datetime_parse(text, KL_DATETIME_LENIENT, &seconds))) {
        note(r, kl_cli_format(r->cli,
                              "\"%.*s\" must be a date such as 2040-01-31T12:00:00Z, or Unix "
                              "seconds, between 1970 and 9999",
                              (int)strcspn(names, " "), names));
    }
    return seconds;
}

static void read_attributes(struct record *r, const json_t *from)
{
    const json_t *attributes = member(r, from, "attributes");
    const json_t *enabled = member(r, attributes, "enabled");
    struct kluis_secret_options *o = &r->item.options;

    if (attributes != NULL && !json_is_object(attributes)) {
        note(r, "\"attributes\" must be an object");
    }
    if (enabled != NULL && !json_is_boolean(enabled)) {
        note(r, "\"enabled\" must be true or false");
    }
    o->disabled = json_is_false(enabled);
    o->not_before_s = read_date(r, attributes, "notBefore nbf");
    o->expires_s = read_date(r, attributes, "expires exp");
    /* To the library, an expiry of 0 means that the secret never expires. */
    if (member(r, attributes, "expires exp") != NULL && o->expires_s <= o->not_before_s) {
        note(r, "\"expires\" must be later than \"notBefore\" and the start of 1970, or null");
    }
    kl_json_accept(&r->reader, attributes, "created updated recoverableDays recoveryLevel");
}

/* Adds the item, unless it belongs to a certificate. A member that this reader does not know is
 * refused, because it may be a restriction in the wrong place. */
static int add_record(struct record *r, const json_t *from, struct kl_cli_items *items)
{
    const char *key = kl_cli_is_key(r->item.key) ? r->item.key : "it";
    const bool managed = json_is_true(member(r, from, "managed"));
    int code;

    if (r->reader.twice != NULL) {
        note(r, "a member appears under two spellings; keep one of them");
    }
    if (managed) {
        kl_cli_fall_short(r->cli,
                          "%s: %s is left out: it belongs to a certificate; use kluis "
                          "certificate import",
                          r->item.place, key);
        return KL_CLI_OK;
    }
    if (r->wrong != NULL) {
        return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: %s", r->item.place, r->wrong);
    }
    kl_json_accept(&r->reader, from, "vault version kid");
    code = kl_cli_refuse_unread(r->cli, r->item.place, &r->reader, from);
    return code == KL_CLI_OK ? kl_cli_items_add(r->cli, items, &r->item) : code;
}

int kl_cli_records_read(struct kl_cli *cli, const char *path, json_t *all,
                        struct kl_cli_items *items)
{
    const size_t n = json_is_array(all) ? json_array_size(all) : 1;
    int code = KL_CLI_OK;

    for (size_t i = 0; i < n && code == KL_CLI_OK; i++) {
        const json_t *from = json_is_array(all) ? json_array_get(all, i) : all;
        struct record r = {.cli = cli,
                           .reader = {.skip_underscores = true},
                           .item = {.place = kl_cli_format(cli, "%s, secret %zu", path, i + 1)}};

        read_name(&r, from);
        read_value(&r, from);
        read_content_type(&r, from);
        read_tags(&r, from);
        read_attributes(&r, from);
        code = add_record(&r, from, items);
        kl_json_reader_done(&r.reader);
    }
    return code;
}

json_t *kl_cli_records_json(struct kl_cli *cli, const struct kl_cli_items *items)
{
    json_t *all = kl_cli_must(json_array());

    for (size_t i = 0; i < items->n; i++) {
        struct kluis_secret secret = *items->at[i].found;
        json_t *one;

        secret.value = items->at[i].value.ptr; /* This is not NULL for an empty value either. */
        one = kl_cli_secret_json(cli, &secret, NULL);
        kl_cli_put(one, "name", json_string(items->at[i].key));
        kl_cli_append(all, one);
    }
    return all;
}
