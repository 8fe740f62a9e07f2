/* Goes through all vaults of a cluster, and continues after a group that does not answer. */
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <string.h>
#include <strings.h>

/* Any node can name the next group. This is enough to get past two nodes that do not answer. */
enum { SKIP_MS = 2 * KL_CONNECT_TIMEOUT_MS + 2000 };

static bool has_failed(const struct kl_cli_vault_walk *w, const char *location)
{
    for (size_t i = 0; i < w->gaps_n; i++) {
        if (strcmp(w->gaps[i].location, location) == 0) {
            return true;
        }
    }
    return false;
}

/* Notes the group that has failed with `status` and moves on to the next. Returns false if no node
 * can name that group. */
static bool skip(struct kl_cli *cli, struct kl_cli_vault_walk *w, enum kluis_status status)
{
    const uint32_t given_ms = cli->settings.timeout_ms;
    const uint32_t timeout_ms = given_ms != 0 && given_ms < SKIP_MS ? given_ms : SKIP_MS;
    struct kluis_vault_gap *gap = NULL;

    if (w->gaps_n == KL_GROUPS_MAX ||
        kluis_vault_list_skip(cli->client, w->deleted, w->token, timeout_ms, &gap) != KLUIS_OK) {
        return false;
    }
    w->gaps[w->gaps_n].group = gap->group;
    w->gaps[w->gaps_n].location = kl_cli_strdup(cli, gap->location);
    w->gaps[w->gaps_n++].status = status;
    w->token = kl_cli_strdup(cli, gap->next);
    w->done = gap->next == NULL;
    /* The groups of a region share their nodes, so after one has failed the others get less time. */
    w->timeout_ms = !w->done && has_failed(w, gap->next_location) ? kl_cli_probe_ms(cli) : 0;
    kluis_vault_gap_free(gap);
    return true;
}

enum kluis_status kl_cli_vault_walk_next(struct kl_cli *cli, struct kl_cli_vault_walk *w,
                                         uint32_t size, struct kluis_vault_list **page)
{
    enum kluis_status st = KLUIS_OK;

    *page = NULL;
    while (!w->done) {
        st = w->deleted ? kluis_vault_list_deleted(cli->client, size, w->token, w->timeout_ms, page)
                        : kluis_vault_list(cli->client, size, w->token, w->timeout_ms, page);
        if (st == KLUIS_OK) {
            w->answered = true;
            w->timeout_ms = 0;
            w->token = kl_cli_strdup(cli, (*page)->next);
            w->done = w->token == NULL;
            return st;
        }
        /* The next call replaces the library's error text, so keep it for kl_cli_failed(). */
        cli->failure = kl_cli_strdup(cli, kluis_last_error());
        cli->failure_cause = kl_cli_last_cause();
        if (kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE || !skip(cli, w, st) ||
            (w->done && !w->answered)) {
            return st;
        }
        cli->failure = NULL;
    }
    return KLUIS_OK;
}

bool kl_cli_vault_is_new(json_t *seen, const char *name)
{
    if (json_object_get(seen, name) != NULL) {
        return false;
    }
    if (json_object_set_new_nocheck(seen, name, json_true()) != 0) {
        (void)kl_cli_must(NULL);
    }
    return true;
}

int kl_cli_vault_walk_report(struct kl_cli *cli, const struct kl_cli_vault_walk *w,
                             const char *location, const char *consequence)
{
    int code = KL_CLI_OK;

    for (size_t i = 0; i < w->gaps_n; i++) {
        if (location == NULL || strcasecmp(location, w->gaps[i].location) == 0) {
            code = kl_cli_complain(cli, KL_CLI_PARTIAL,
                                   "group %u of region %s did not answer (%s), so its vaults %s; "
                                   "`kluis cluster status` shows the cause",
                                   (unsigned)w->gaps[i].group, w->gaps[i].location,
                                   kluis_status_name(w->gaps[i].status), consequence);
        }
    }
    return code;
}
