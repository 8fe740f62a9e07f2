/* Implements the commands that secrets, keys and certificates share; see object.h. */
#include "client/cli/objects/object.h"
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

const char *kl_cli_vault_of(const struct kl_cli *cli)
{
    return cli->args.text[KL_OPT_VAULT_NAME];
}

const char *kl_cli_name_of(const struct kl_cli *cli)
{
    return cli->args.text[KL_OPT_NAME];
}

/* Returns true if the object, or any object in the list, belongs to a certificate. */
static bool has_managed(const json_t *result)
{
    bool found = json_is_true(json_object_get(result, "managed"));

    for (size_t i = 0; !found && i < json_array_size(result); i++) {
        found = json_is_true(json_object_get(json_array_get(result, i), "managed"));
    }
    return found;
}

int kl_cli_object_print(struct kl_cli *cli, json_t *result, const struct kl_cli_columns *columns)
{
    /* Only tables get the extra column. Scripts read TSV, so its columns must not vary. */
    bool mark = cli->settings.output == KL_OUTPUT_TABLE && has_managed(result);
    struct kl_cli_column *all = kl_cli_alloc(cli, (columns->n + 1) * sizeof *all);

    for (size_t i = 0; i < columns->n; i++) {
        all[i] = columns->items[i];
        mark = mark && strcmp(all[i].path, "managed") != 0;
    }
    all[columns->n] =
        (struct kl_cli_column){json_is_array(result) ? "MANAGED" : "Managed", "managed"};
    return kl_cli_print(cli, result, all, columns->n + mark);
}

static int print_one(struct kl_cli *cli, enum kluis_status st, json_t *object)
{
    return st == KLUIS_OK ? kl_cli_object_print(cli, object, &cli->kind->one)
                          : kl_cli_failed(cli, st);
}

static int run_one(struct kl_cli *cli, enum kl_cli_object_call call)
{
    json_t *object = NULL;
    enum kluis_status st = cli->kind->run(cli, call, kl_bytes_of(NULL, 0), &object);

    return print_one(cli, st, object);
}

/* ---------------------------------------------------------------- lists */

/* Fetches pages until the list ends or out->max rows have been collected. */
static enum kluis_status list_pages(struct kl_cli *cli, enum kl_cli_object_list which,
                                    struct kl_cli_found *out)
{
    const char *token = NULL;
    enum kluis_status st;

    do {
        size_t left = out->max - out->n;
        uint32_t size = left < KL_PAGE_MAX ? (uint32_t)left : KL_PAGE_MAX;

        st = cli->kind->list_page(cli, which, size, &token, out);
    } while (st == KLUIS_OK && token != NULL && out->n < out->max);
    return st;
}

/* Fetches the newest out->max versions of the object, newest first. */
static enum kluis_status list_newest(struct kl_cli *cli, struct kl_cli_found *out)
{
    const char *token = NULL;

    return cli->kind->list_page(cli, KL_CLI_LIST_NEWEST, (uint32_t)out->max, &token, out);
}

static int list(struct kl_cli *cli, enum kl_cli_object_list which,
                const struct kl_cli_columns *columns)
{
    const bool newest = which == KL_CLI_LIST_NEWEST;
    const enum kl_cli_opt limit = newest ? KL_OPT_NEWEST : KL_OPT_MAXRESULTS;
    struct kl_cli_progress *progress = kl_cli_progress_start(cli, "listing");
    const size_t max = cli->args.given[limit] ? (size_t)cli->args.number[limit] : SIZE_MAX;
    /* Versions arrive in the order of their ids, so the oldest can be on any page. */
    struct kl_cli_found found = {.max = which == KL_CLI_LIST_VERSIONS ? SIZE_MAX : max};
    enum kluis_status st = newest ? list_newest(cli, &found) : list_pages(cli, which, &found);
    json_t *out;

    kl_cli_progress_end(progress);
    if (which == KL_CLI_LIST_VERSIONS) {
        kl_cli_found_sort(&found);
    }
    while (found.n > max) {
        json_decref(found.items[--found.n].json);
    }
    out = kl_cli_found_take(&found);
    if (st != KLUIS_OK) {
        json_decref(out);
        return kl_cli_failed(cli, st);
    }
    return kl_cli_object_print(cli, out, columns);
}

int kl_cli_object_list(struct kl_cli *cli)
{
    return list(cli, KL_CLI_LIST, &cli->kind->rows);
}

int kl_cli_object_list_versions(struct kl_cli *cli)
{
    const bool newest = cli->args.given[KL_OPT_NEWEST];

    if (newest && cli->args.given[KL_OPT_MAXRESULTS]) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "--newest cannot be combined with --maxresults, because it already limits the count");
    }
    return list(cli, newest ? KL_CLI_LIST_NEWEST : KL_CLI_LIST_VERSIONS, &cli->kind->version_rows);
}

int kl_cli_object_list_deleted(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"NAME", "name"},
        {"DELETED", "deletedDate"},
        {"SCHEDULEDPURGE", "scheduledPurgeDate"},
        {"RECOVERYLEVEL", "attributes.recoveryLevel"},
    };
    static const struct kl_cli_columns columns = {KL_CLI_COLUMNS(rows)};

    return list(cli, KL_CLI_LIST_DELETED, &columns);
}

/* ---------------------------------------------------------------- delete, recover, purge */

/* Refuses an --id that names an old version. Delete and purge affect all versions, which a user who
 * names an old one probably does not intend. */
static int check_id(struct kl_cli *cli, const json_t *newest, const char *done)
{
    const char *version = json_string_value(json_object_get(newest, "version"));

    return version != NULL && strcasecmp(cli->args.text[KL_OPT_VERSION], version) == 0
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "--id names an old version of %s, but all versions would be %s; "
                                 "to do that, leave the version out of the id",
                                 kl_cli_name_of(cli), done);
}

int kl_cli_object_delete(struct kl_cli *cli)
{
    struct kl_cli_found newest = {.max = 1};
    int code = KL_CLI_OK;

    /* The version check is skipped if listing fails, for example for lack of the list
     * permission. */
    if (cli->args.text[KL_OPT_VERSION] != NULL && list_newest(cli, &newest) == KLUIS_OK &&
        newest.n != 0) {
        code = check_id(cli, newest.items[0].json, "deleted");
    }
    json_decref(kl_cli_found_take(&newest));
    return code == KL_CLI_OK ? run_one(cli, KL_CLI_DELETE) : code;
}

int kl_cli_object_show_deleted(struct kl_cli *cli)
{
    return run_one(cli, KL_CLI_GET_DELETED);
}

int kl_cli_object_recover(struct kl_cli *cli)
{
    return run_one(cli, KL_CLI_RECOVER);
}

int kl_cli_object_purge(struct kl_cli *cli)
{
    json_t *deleted = NULL;
    enum kluis_status st;
    int code = KL_CLI_OK;

    if (cli->args.text[KL_OPT_VERSION] != NULL &&
        cli->kind->run(cli, KL_CLI_GET_DELETED, kl_bytes_of(NULL, 0), &deleted) == KLUIS_OK) {
        code = check_id(cli, deleted, "destroyed");
    }
    json_decref(deleted);
    if (code != KL_CLI_OK) {
        return code;
    }
    st = cli->args.given[KL_OPT_WITH_BACKUPS]
             ? kluis_purge_with_backups(cli->client, cli->kind->name, kl_cli_vault_of(cli),
                                        kl_cli_name_of(cli), 0)
             : cli->kind->purge(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), 0);
    return st == KLUIS_OK ? KL_CLI_OK
                          : kl_cli_purge_failed(cli, st, kl_cli_vault_of(cli), cli->kind->name,
                                                kl_cli_name_of(cli));
}

/* ---------------------------------------------------------------- restore */

struct kluis_call_options kl_cli_restore_options(const struct kl_cli *cli)
{
    return (struct kluis_call_options){
        .size = sizeof(struct kluis_call_options),
        .flags = cli->args.given[KL_OPT_WITH_ACCESS] ? KLUIS_CALL_WITH_ACCESS : 0};
}

int kl_cli_object_restore(struct kl_cli *cli)
{
    struct kl_cli_progress *progress;
    json_t *object = NULL;
    uint8_t *bytes = NULL;
    size_t n = 0;
    enum kluis_status st;
    int code = kl_cli_read(cli, cli->args.text[KL_OPT_FILE], KL_BLOB_MAX, "backup", &bytes, &n);

    if (code != KL_CLI_OK) {
        return code;
    }
    progress = kl_cli_progress_start(cli, "restoring");
    st = cli->kind->run(cli, KL_CLI_RESTORE, kl_bytes_of(bytes, n), &object);
    kl_cli_progress_end(progress);
    return print_one(cli, st, object);
}
