/*
 * Implements `kluis secret version`, `kluis key version` and `kluis certificate version`, which
 * delete, recover and purge individual versions.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>

int kl_cli_version_delete(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"Deleted", "deleted"},
                                                   {"ScheduledPurge", "scheduledPurgeDate"}};
    const char *version = cli->args.text[KL_OPT_VERSION];
    const bool keep = cli->args.given[KL_OPT_KEEP_NEWEST];
    uint64_t deleted = 1;
    uint64_t purge_ms = 0;
    json_t *result;
    enum kluis_status st;

    if (keep == (version != NULL)) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "give either --version or --keep-newest");
    }
    if (keep) {
        struct kl_cli_progress *progress = kl_cli_progress_start(cli, "deleting versions");

        st = kluis_version_keep_newest(cli->client, cli->kind->name, kl_cli_vault_of(cli),
                                       kl_cli_name_of(cli),
                                       (uint32_t)cli->args.number[KL_OPT_KEEP_NEWEST], 0, &deleted);
        kl_cli_progress_end(progress);
    } else {
        st = kluis_version_delete(cli->client, cli->kind->name, kl_cli_vault_of(cli),
                                  kl_cli_name_of(cli), version, 0, &purge_ms);
    }
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    result = kl_cli_must(json_object());
    kl_cli_put(result, "deleted", json_integer((json_int_t)deleted));
    if (purge_ms != 0) {
        kl_cli_put(result, "scheduledPurgeDate", kl_cli_date(purge_ms / 1000));
    }
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}

static json_t *deleted_json(struct kl_cli *cli, const struct kluis_deleted_version *v)
{
    const struct kl_cli_lifecycle life = {
        .enabled = v->enabled,
        .not_before_s = v->not_before_s,
        .expires_s = v->expires_s,
        .created_ms = v->created_ms,
        .updated_ms = v->updated_ms,
        .deleted_ms = v->deleted_ms,
        .scheduled_purge_ms = v->scheduled_purge_ms,
        .recovery_level = "",
        .tags = v->tags,
        .tags_n = v->tags_n,
    };
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(
        out, "id",
        kl_cli_id(kl_cli_vault_of(cli), cli->kind->collection, kl_cli_name_of(cli), v->version));
    kl_cli_put(out, "version", kl_cli_text(v->version));
    kl_cli_put(out, "contentType", kl_cli_text(v->content_type));
    kl_cli_put_lifecycle(out, &life);
    return out;
}

int kl_cli_version_list_deleted(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"VERSION", "version"},
        {"CREATED", "attributes.created"},
        {"DELETED", "deletedDate"},
        {"SCHEDULEDPURGE", "scheduledPurgeDate"},
    };
    struct kluis_deleted_version_list *page = NULL;
    struct kl_cli_found found = {.max = SIZE_MAX};
    json_t *out;
    enum kluis_status st;

    do {
        struct kluis_deleted_version_list *last = page;

        page = NULL;
        st = kluis_version_list_deleted(cli->client, cli->kind->name, kl_cli_vault_of(cli),
                                        kl_cli_name_of(cli), KL_PAGE_MAX,
                                        last == NULL ? NULL : last->next, 0, &page);
        kluis_deleted_version_list_free(last);
        for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
            kl_cli_found_add(&found, deleted_json(cli, &page->items[i]), page->items[i].created_ms);
        }
    } while (st == KLUIS_OK && page->next != NULL);
    kluis_deleted_version_list_free(page);
    kl_cli_found_sort(&found);
    out = kl_cli_found_take(&found);
    if (st != KLUIS_OK) {
        json_decref(out);
        return kl_cli_failed(cli, st);
    }
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}

/* Reports that --id names an object but no version, and returns the exit code. */
static int without_version(struct kl_cli *cli)
{
    return kl_cli_complain(cli, KL_CLI_USAGE,
                           "--id must name a version: kluis://VAULT/%s/NAME/VERSION",
                           cli->kind->collection);
}

int kl_cli_version_recover(struct kl_cli *cli)
{
    const char *version = cli->args.text[KL_OPT_VERSION];
    enum kluis_status st;

    if (version == NULL) {
        return without_version(cli);
    }
    st = kluis_version_recover(cli->client, cli->kind->name, kl_cli_vault_of(cli),
                               kl_cli_name_of(cli), version, 0);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

int kl_cli_version_purge(struct kl_cli *cli)
{
    const char *version = cli->args.text[KL_OPT_VERSION];
    const size_t n = strlen(kl_cli_name_of(cli)) + 1;
    enum kluis_status st;
    char *what; /* NAME/VERSION, as `vault list-purges` shows it */

    if (version == NULL) {
        return without_version(cli);
    }
    st = kluis_version_purge(cli->client, cli->kind->name, kl_cli_vault_of(cli),
                             kl_cli_name_of(cli), version, 0);
    if (st == KLUIS_OK) {
        return KL_CLI_OK;
    }
    what = kl_cli_alloc(cli, n + strlen(version) + 1);
    memcpy(what, kl_cli_name_of(cli), n - 1);
    what[n - 1] = '/';
    memcpy(what + n, version, strlen(version) + 1);
    return kl_cli_purge_failed(cli, st, kl_cli_vault_of(cli), cli->kind->name, what);
}
