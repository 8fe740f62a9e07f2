/*
 * Implements the `kluis secret` commands for a single secret, and the secret descriptor for
 * object.c.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/kind_calls.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

/* The punctuation for generated passwords. It omits quotes and characters that a shell expands
 * inside quotes. */
#define SIGNS "#%*+-.:=?@^_~"
enum { RANDOM_LENGTH = 32 };

static const struct kl_cli_column one[] = {
    {"Name", "name"},
    {"Vault", "vault"},
    {"Version", "version"},
    {"Value", "value"},
    {"ContentType", "contentType"},
    KL_CLI_LIFECYCLE_COLUMNS,
    {"Tags", "tags"},
};
static const struct kl_cli_column rows[] = {
    {"NAME", "name"},
    {"VERSION", "version"},
    {"CONTENTTYPE", "contentType"},
    {"ENABLED", "attributes.enabled"},
    {"EXPIRES", "attributes.expires"},
    {"UPDATED", "attributes.updated"},
};
static const struct kl_cli_column version_rows[] = {
    {"VERSION", "version"},
    {"ENABLED", "attributes.enabled"},
    {"CONTENTTYPE", "contentType"},
    {"NOTBEFORE", "attributes.notBefore"},
    {"EXPIRES", "attributes.expires"},
    {"CREATED", "attributes.created"},
};

/* ---------------------------------------------------------------- descriptor for object.c */

static json_t *sample(struct kl_cli *cli, bool whole, bool deleted)
{
    static const uint8_t bytes[1];
    const struct kluis_secret secret = {
        .vault = "v",
        .name = "n",
        .version = "0",
        .value = whole ? bytes : NULL,
        .content_type = "",
        .deleted_ms = deleted,
        .recovery_level = "",
        .managed = true,
    };

    return kl_cli_secret_json(cli, &secret, NULL);
}

static json_t *secret_json(struct kl_cli *cli, const struct kluis_secret *secret)
{
    return kl_cli_secret_json(cli, secret, NULL);
}

/* Lists a secret's versions, or only its newest ones, for which the library has a separate call. */
static enum kluis_status list_versions(struct kluis_client *client, const char *vault,
                                       const char *name, bool newest, uint32_t n, const char *token,
                                       uint32_t timeout_ms, struct kluis_secret_list **page)
{
    return newest ? kluis_secret_list_newest(client, vault, name, n, timeout_ms, page)
                  : kluis_secret_list_versions(client, vault, name, n, token, timeout_ms, page);
}

KL_CLI_KIND_CALLS(secret, secret_json, secret_json, list_versions)

const struct kl_cli_object_kind kl_cli_secrets = {
    .name = "secret",
    .collection = "secrets",
    .one = {KL_CLI_COLUMNS(one)},
    .rows = {KL_CLI_COLUMNS(rows)},
    .version_rows = {KL_CLI_COLUMNS(version_rows)},
    .sample = sample,
    .run = run,
    .list_page = list_page,
    .purge = kluis_secret_purge,
    .backup = kluis_secret_backup,
};

/* ---------------------------------------------------------------- commands specific to secrets */

static int finish(struct kl_cli *cli, enum kluis_status st, struct kluis_secret *secret)
{
    const char *encoding = cli->args.text[KL_OPT_ENCODING];
    int code;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = kl_cli_object_print(cli, kl_cli_secret_json(cli, secret, encoding), &kl_cli_secrets.one);
    kluis_secret_free(secret);
    return code;
}

static int check_dates(struct kl_cli *cli)
{
    uint64_t from = cli->args.number[KL_OPT_NOT_BEFORE];
    uint64_t until = cli->args.number[KL_OPT_EXPIRES];

    return from == 0 || until == 0 || until > from
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "--expires must be later than --not-before: %s is not later than "
                                 "%s",
                                 cli->args.text[KL_OPT_EXPIRES], cli->args.text[KL_OPT_NOT_BEFORE]);
}

/* Returns the version that --if-version names, alone or at the end of an id, or NULL. */
static const char *wanted_version(const struct kl_cli *cli)
{
    const char *text = cli->args.text[KL_OPT_IF_VERSION];
    const char *slash = text == NULL ? NULL : strrchr(text, '/');

    return slash == NULL ? text : slash + 1;
}

static int check_condition(struct kl_cli *cli)
{
    const char *version = wanted_version(cli);
    const size_t digits = 2 * (size_t)KL_ID_LEN;

    if (version != NULL && cli->args.given[KL_OPT_IF_MISSING]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "give either --if-version or --if-missing");
    }
    return version == NULL || (strlen(version) == digits &&
                               strspn(version, "0123456789abcdefABCDEF") == digits)
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "--if-version must be 32 hex digits, or an id that ends with "
                                 "them; kluis secret show --query version prints them");
}

/* Writes a version with the attributes of the command line. */
static enum kluis_status write_value(struct kl_cli *cli, struct kl_bytes value, bool if_missing,
                                     struct kluis_secret **out)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kluis_call_options condition = {.size = sizeof condition,
                                                 .flags = if_missing ? KLUIS_CALL_IF_MISSING : 0,
                                                 .if_version = wanted_version(cli)};
    const struct kluis_secret_options options = {
        .content_type = a->text[KL_OPT_CONTENT_TYPE],
        .tags = a->tags,
        .tags_n = a->tags_n,
        .disabled = a->number[KL_OPT_DISABLED] != 0,
        .not_before_s = a->number[KL_OPT_NOT_BEFORE],
        .expires_s = a->number[KL_OPT_EXPIRES],
    };

    return kluis_secret_set_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), value.ptr,
                               value.len, &options, &condition, 0, out);
}

static int set_value(struct kl_cli *cli, struct kl_bytes value)
{
    struct kl_cli_args *a = &cli->args;
    struct kluis_secret *secret = NULL;
    enum kluis_status st;

    if (a->given[KL_OPT_ENCODING] &&
        (!kl_cli_tag(a, KL_CLI_ENCODING_TAG, a->text[KL_OPT_ENCODING]) ||
         a->tags_n > KL_TAGS_MAX)) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "a secret may have at most %d tags, and --encoding adds the tag " KL_CLI_ENCODING_TAG,
            KL_TAGS_MAX);
    }
    st = write_value(cli, value, a->given[KL_OPT_IF_MISSING], &secret);
    return finish(cli, st, secret);
}

int kl_cli_secret_set(struct kl_cli *cli)
{
    struct kl_bytes value = {NULL, 0};
    int code = check_dates(cli);

    code = code == KL_CLI_OK ? check_condition(cli) : code;
    code = code == KL_CLI_OK ? kl_cli_value_read(cli, &value) : code;
    return code == KL_CLI_OK ? set_value(cli, value) : code;
}

/* Fills `out` with `n` random characters of the alphabet. It uses rejection sampling, so that all
 * characters are equally likely. Returns false if getentropy() fails. */
static bool draw(const char *alphabet, char *out, size_t n)
{
    const size_t size = strlen(alphabet);

    for (size_t i = 0; i < n;) {
        if (getentropy(&out[i], 1) != 0) {
            return false;
        }
        if ((uint8_t)out[i] < 256 - 256 % size) {
            out[i] = alphabet[(uint8_t)out[i] % size];
            i++;
        }
    }
    return true;
}

static bool has_every_class(const char *text)
{
    return strpbrk(text, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != NULL &&
           strpbrk(text, "abcdefghijklmnopqrstuvwxyz") != NULL &&
           strpbrk(text, "0123456789") != NULL && strpbrk(text, SIGNS) != NULL;
}

static int make_random(struct kl_cli *cli, struct kl_bytes *out)
{
    const struct kl_cli_args *a = &cli->args;
    const char *kind = a->given[KL_OPT_CHARACTERS] ? a->text[KL_OPT_CHARACTERS] : "";
    const size_t n = a->given[KL_OPT_LENGTH] ? (size_t)a->number[KL_OPT_LENGTH] : RANDOM_LENGTH;
    const bool password = strcmp(kind, "password") == 0;
    const char *alphabet = password                      ? KL_CLI_ALPHANUMERIC SIGNS
                           : strcmp(kind, "hex") == 0    ? "0123456789abcdef"
                           : strcmp(kind, "digits") == 0 ? "0123456789"
                                                         : KL_CLI_ALPHANUMERIC;
    char *value = kl_cli_alloc(cli, n + 1);

    do {
        if (!draw(alphabet, value, n)) {
            return kl_cli_complain(cli, KL_CLI_INTERNAL,
                                   "cannot get random bytes from the operating system: %s",
                                   strerror(errno));
        }
    } while (password && !has_every_class(value));
    *out = kl_bytes_of(value, n);
    return KL_CLI_OK;
}

/* Reads the secret, and writes `value` if there is none. If another client creates the secret in
 * between, *out is the secret of that client. */
static enum kluis_status get_or_create(struct kl_cli *cli, struct kl_bytes value,
                                       struct kluis_secret **out)
{
    const char *vault = kl_cli_vault_of(cli);
    const char *name = kl_cli_name_of(cli);
    enum kluis_status st = kluis_secret_get(cli->client, vault, name, NULL, 0, out);

    if (st != KLUIS_NOT_FOUND) {
        return st;
    }
    st = write_value(cli, value, true, out);
    return st == KLUIS_CONDITION_FAILED ? kluis_secret_get(cli->client, vault, name, NULL, 0, out)
                                        : st;
}

int kl_cli_secret_generate(struct kl_cli *cli)
{
    struct kl_bytes value = {NULL, 0};
    struct kluis_secret *there = NULL;
    struct kluis_secret shown;
    enum kluis_status st;
    int code = check_dates(cli);

    code = code == KL_CLI_OK ? make_random(cli, &value) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    if (!cli->args.given[KL_OPT_IF_MISSING]) {
        return set_value(cli, value);
    }
    st = get_or_create(cli, value, &there);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    shown = *there;
    shown.value = NULL;
    shown.value_len = 0;
    code = kl_cli_object_print(cli, kl_cli_secret_json(cli, &shown, NULL), &kl_cli_secrets.one);
    kluis_secret_free(there);
    return code;
}

int kl_cli_secret_show(struct kl_cli *cli)
{
    const char *encoding = cli->args.text[KL_OPT_ENCODING];
    struct kluis_secret *secret = NULL;
    enum kluis_status st;
    json_t *result;
    bool disguised;

    if (encoding != NULL && strcmp(encoding, "utf-8") != 0 && strcmp(encoding, "base64") != 0 &&
        strcmp(encoding, "hex") != 0) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--encoding must be utf-8, base64 or hex for this command; use "
                               "kluis secret download to write the value in %s",
                               encoding);
    }
    st = kluis_secret_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                          cli->args.text[KL_OPT_VERSION], 0, &secret);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    result = kl_cli_secret_json(cli, secret, encoding);
    disguised = (encoding == NULL || strcmp(encoding, "utf-8") == 0) &&
                !kl_cli_utf8(secret->value, secret->value_len) &&
                kl_cli_prints_member(cli, result, "value");
    kluis_secret_free(secret);
    /* A program would take the base64 text for the secret. */
    if (disguised && cli->world->out_terminal == NULL) {
        json_decref(result);
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "the value is not UTF-8 text; give --encoding base64 or hex, or get "
                               "its bytes with kluis secret download");
    }
    if (disguised) {
        kl_cli_warn(cli, "kluis secret show: the value is not UTF-8 and is shown as base64; use "
                         "kluis secret download to get the raw bytes\n");
    }
    return kl_cli_object_print(cli, result, &kl_cli_secrets.one);
}

int kl_cli_secret_set_attributes(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    struct kluis_secret_update update = {
        .set_enabled = a->given[KL_OPT_ENABLED],
        .enabled = a->number[KL_OPT_ENABLED] != 0,
        .set_not_before = a->given[KL_OPT_NOT_BEFORE],
        .not_before_s = a->number[KL_OPT_NOT_BEFORE],
        .set_expires = a->given[KL_OPT_EXPIRES],
        .expires_s = a->number[KL_OPT_EXPIRES],
        .content_type = a->text[KL_OPT_CONTENT_TYPE],
        .set_tags = a->given[KL_OPT_TAGS],
        .tags = a->tags,
        .tags_n = a->tags_n,
    };
    struct kluis_secret *secret = NULL;
    enum kluis_status st;
    int code = check_dates(cli);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_secret_update(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                             a->text[KL_OPT_VERSION], &update, 0, &secret);
    code = finish(cli, st, secret);
    if (st == KLUIS_INVALID_ARGUMENT && (update.set_not_before || update.set_expires) &&
        strcmp(kluis_last_field(), "expires_s") == 0) {
        (void)fputs("hint: --expires must be later than --not-before; if you give only one of "
                    "them, the other keeps its stored value\n",
                    cli->world->err);
    }
    return code;
}

int kl_cli_secret_download(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    bool force = cli->args.given[KL_OPT_FORCE] || cli->args.number[KL_OPT_OVERWRITE] != 0;
    struct kluis_secret *secret = NULL;
    struct kl_bytes file = {NULL, 0};
    enum kluis_status st;
    int code = kl_cli_may_write(cli, path, force);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_secret_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                          cli->args.text[KL_OPT_VERSION], 0, &secret);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = kl_cli_value_file(cli, secret, &file);
    if (code == KL_CLI_OK) {
        code = kl_cli_write(cli, path, file.ptr, file.len, force);
    }
    kl_cli_say_age(cli);
    kluis_secret_free(secret);
    return code;
}
