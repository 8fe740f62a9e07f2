/*
 * Handles purges that need the approval of other principals: `kluis vault list-purges`, and the
 * report that a purge is waiting for approval.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <stddef.h>
#include <string.h>
#include <strings.h>

static void add_purges(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__PurgeListResponse *r = answer;

    (void)cli;
    for (size_t i = 0; i < r->n_purges; i++) {
        const Kluis__V1__PurgeRequest *p = r->purges[i];
        const uint32_t have = (uint32_t)p->n_approved_by;

        kl_cli_append(list,
                      json_pack("{s:o,s:o,s:o,s:o,s:o,s:i,s:i,s:o,s:o,s:b}", "vault",
                                kl_cli_text(p->vault), "kind", kl_cli_text(p->kind), "name",
                                kl_cli_text(p->name), "requestedBy", kl_cli_text(p->requested_by),
                                "approvedBy",
                                kl_cli_texts((const char *const *)p->approved_by, p->n_approved_by),
                                "approvals", (int)p->approvals, "missing",
                                p->approvals > have ? (int)(p->approvals - have) : 0, "requested",
                                kl_cli_date(p->requested_ms / 1000), "expires",
                                kl_cli_date(p->expires_ms / 1000), "withBackups", p->with_backups));
    }
}

static enum kluis_status list_purges(struct kl_cli *cli, const char *vault, json_t **out)
{
    Kluis__V1__PurgeListRequest message = KLUIS__V1__PURGE_LIST_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(Purges, List), &message,
        &message.page_token,  offsetof(Kluis__V1__PurgeListResponse, next_page_token),
        add_purges,
    };

    message.vault = kl_cli_pb(vault);
    return kl_cli_pages(cli, &pages, out);
}

int kl_cli_purges_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"KIND", "kind"},
        {"NAME", "name"},
        {"REQUESTEDBY", "requestedBy"},
        {"MISSING", "missing"},
        {"EXPIRES", "expires"},
        {"APPROVEDBY", "approvedBy"},
        {"WITHBACKUPS", "withBackups"},
    };
    json_t *list = NULL;
    enum kluis_status st = list_purges(cli, cli->args.text[KL_OPT_NAME], &list);
    /* The WITHBACKUPS column is shown only if a row uses it, so existing scripts see the same
     * table. */
    bool any = false;

    for (size_t i = 0; i < json_array_size(list); i++) {
        any = any || json_is_true(json_object_get(json_array_get(list, i), "withBackups"));
    }
    return st == KLUIS_OK ? kl_cli_print(cli, list, rows, sizeof rows / sizeof rows[0] - !any)
                          : kl_cli_failed(cli, st);
}

/* Returns the expiry date of the purge request that was just made, or "" if it cannot be read. */
static const char *until(struct kl_cli *cli, const char *vault, const char *kind, const char *name)
{
    const char *expires = NULL;
    json_t *list = NULL;

    if (list_purges(cli, vault, &list) != KLUIS_OK) {
        return "";
    }
    for (size_t i = 0; i < json_array_size(list) && expires == NULL; i++) {
        const json_t *one = json_array_get(list, i);
        const char *called = json_string_value(json_object_get(one, "name"));

        if (strcmp(json_string_value(json_object_get(one, "kind")), kind) == 0 && called != NULL &&
            strcasecmp(called, name) == 0 &&
            json_is_true(json_object_get(one, "withBackups")) ==
                cli->args.given[KL_OPT_WITH_BACKUPS]) {
            expires = json_string_value(json_object_get(one, "expires"));
        }
    }
    expires = expires == NULL ? "" : kl_cli_strdup(cli, expires);
    json_decref(list);
    return expires;
}

int kl_cli_purge_failed(struct kl_cli *cli, enum kluis_status status, const char *vault,
                        const char *kind, const char *name)
{
    const char *why = kluis_last_error();
    const char *detail = strstr(why, kl_cli_format(cli, "%s: ", kluis_last_field()));
    const char *expires;

    if (strcmp(kluis_last_reason(), "PURGE_NEEDS_APPROVAL") != 0) {
        return kl_cli_failed(cli, status);
    }
    /* Leave out the status and the field name, which would make the wait look like an error. */
    why = detail == NULL ? why : detail + strlen(kluis_last_field()) + strlen(": ");
    /* Copy the text, because the next library call overwrites the last error. */
    why = kl_cli_copy_text(cli, why, strcspn(why, ";"));
    expires = until(cli, vault, kind, name);
    (void)kl_cli_complain(cli, KL_CLI_WAITS, "%s%s%s", why,
                          expires[0] == '\0' ? "" : "; the request is valid until ", expires);
    (void)fprintf(cli->world->err,
                  "hint: to see the approvals so far, run kluis vault list-purges --name %s\n",
                  vault);
    return KL_CLI_WAITS;
}
