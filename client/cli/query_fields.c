/*
 * Checks a plain --query path against the result in the command's row, so that a typing error is
 * reported before the command changes anything. Otherwise, [].nmae would silently print nothing.
 */
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>

static json_t *vault_sample(bool deleted)
{
    static const struct kluis_backup_schedule schedule = {.failure = ""};
    const struct kluis_vault vault = {
        .backup_schedule = &schedule,
        .id = "0",
        .name = "v",
        .subscription = "s",
        .resource_group = "g",
        .location = "l",
        .deleted_ms = deleted,
        .mirror = "m",
        .leader_region = "l",
        .last_backup_ms = 1000,
        .version_deletion = true,
        .restore_left_out = 1,
        .size_bytes = 1,
        .restore_expires_ms = 1000,
    };
    json_t *out = kl_cli_vault_json(&vault);
    json_t *properties = json_object_get(out, "properties");

    /* In a sample, an empty object accepts any field name. */
    kl_cli_put(properties, "accessPolicies", json_object());
    kl_cli_put(properties, "networkAcls", json_object());
    kl_cli_put(properties, "sku", json_object());
    return out;
}

static json_t *fields_sample(struct kl_cli *cli, const char *names)
{
    json_t *out = kl_cli_must(json_object());

    while (*names != '\0') {
        const size_t n = strcspn(names, ". ");

        kl_cli_put(out, kl_cli_copy_text(cli, names, n),
                   names[n] == '.' ? json_object() : json_null());
        names += n + strspn(names + n, ". ");
    }
    return out;
}

static const struct kl_cli_result *result_of(const struct kl_cli *cli)
{
    static const struct kl_cli_result restored_objects = {
        .type = KL_RESULT_FIELDS,
        .fields = "vault kind name versions deletedVersionsLeftOut wasDeleted keyReuseDisabled",
        .list = true};

    return cli->args.given[KL_OPT_RESTORE_OBJECTS] ? &restored_objects : &cli->command->result;
}

/* Returns a sample with every field that the command may print, or NULL if the fields are unknown.
 * For a list, the sample is one element. */
static json_t *sample(struct kl_cli *cli)
{
    const struct kl_cli_result *result = result_of(cli);
    const char *consistency = cli->args.text[KL_OPT_CONSISTENCY];
    json_t *out = NULL;

    switch (result->type) {
    case KL_RESULT_UNCHECKED:
        return NULL;
    case KL_RESULT_FIELDS:
        out = fields_sample(cli, result->fields);
        break;
    case KL_RESULT_VAULT:
        out = vault_sample(result->deleted);
        break;
    case KL_RESULT_OBJECT:
        out = cli->kind->sample(cli, result->whole, result->deleted);
        break;
    }
    if (!result->list && consistency != NULL && strcmp(consistency, "stale") == 0) {
        kl_cli_put(out, "staleRead", json_object());
    }
    return out;
}

/* Returns the first component of `path` that is missing from `in`, and sets *where to its parent.
 * Returns NULL if the whole path exists. */
static const char *missing(json_t *in, const char *path, json_t **where)
{
    while (*path != '\0') {
        size_t n;

        path += *path == '.';
        n = strcspn(path, ".[");
        *where = in;
        if (json_is_object(in) && json_object_size(in) == 0) {
            return NULL; /* An empty object, such as the tags, accepts any field name. */
        }
        if (*path == '[' && (json_is_array(in) || json_is_null(in))) {
            return NULL; /* A sample's lists are empty or null, so their elements are unknown. */
        }
        in = n == 0 ? NULL : json_object_getn(in, path, n);
        if (in == NULL) {
            return path;
        }
        path += n;
    }
    return NULL;
}

static int refuse(struct kl_cli *cli, const char *wrong, json_t *where)
{
    struct kl_cli_nearest nearest;
    const char *key;
    json_t *value;

    kl_cli_nearest_init(&nearest, kl_cli_copy_text(cli, wrong, strcspn(wrong, ".[")));
    json_object_foreach(where, key, value)
    {
        kl_cli_nearest_add(&nearest, key);
    }
    key = kl_cli_nearest(&nearest);
    return kl_cli_complain(cli, KL_CLI_USAGE, "--query: there is no \"%s\" in the result; %s%s",
                           cli->args.text[KL_OPT_QUERY],
                           key == NULL ? "use --output json to see all fields" : "did you mean ",
                           key == NULL ? "" : key);
}

int kl_cli_query_fits(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_QUERY];
    const bool list = result_of(cli)->list;
    json_t *record = path == NULL || cli->query != NULL ? NULL : sample(cli);
    json_t *where = NULL;
    const char *wrong;
    int code = KL_CLI_OK;

    if (record == NULL || path[0] == '\0') {
        json_decref(record);
        return KL_CLI_OK;
    }
    if (list && path[0] != '[') {
        json_decref(record);
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "--query: there is no \"%s\" in the result, which is a list; try [].%s", path, path);
    }
    wrong = missing(record, path + (list ? strcspn(path, "]") + 1 : 0), &where);
    if (wrong != NULL) {
        code = refuse(cli, wrong, where);
    }
    json_decref(record);
    return code;
}
