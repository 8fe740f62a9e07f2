/*
 * Implements `kluis vault purge-status`. It asks each node for the time before which all purged
 * data has been erased from its disk.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"
#include "common/limits.h"

#include <string.h>

/* Returns the time (Unix milliseconds) before which purged data is erased in all groups of the
 * node, or 0 if the node does not report it. */
static uint64_t gone_until(const Kluis__V1__ClusterStatusResponse *s)
{
    uint64_t until = UINT64_MAX;

    for (size_t i = 0; i < s->n_groups; i++) {
        until = s->groups[i]->shredded_ms < until ? s->groups[i]->shredded_ms : until;
    }
    return until == UINT64_MAX ? 0 : until;
}

/* Returns the state of a node that has answered. */
static const char *state_of(const Kluis__V1__ClusterStatusResponse *s)
{
    for (size_t i = 0; i < s->n_problems; i++) {
        if (strcmp(s->problems[i]->kind, "group_unchecked") == 0) {
            return "holds unchecked vaults";
        }
        if (strcmp(s->problems[i]->kind, "copy_fenced") == 0) {
            return "holds a fenced copy";
        }
    }
    return gone_until(s) == 0 ? "does not say" : "up";
}

static json_t *row_of(const Kluis__V1__NodeStatus *node, const char *state, uint64_t until)
{
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "node", kl_cli_text(node->name));
    kl_cli_put(row, "region", kl_cli_text(node->region));
    kl_cli_put(row, "state", kl_cli_text(state));
    kl_cli_put(row, "purgedBefore", kl_cli_date(until / 1000));
    return row;
}

/* A fenced or unchecked copy may hold data that was purged at any time, so it leaves no date. */
static json_t *row_of_answer(const Kluis__V1__NodeStatus *node,
                             const Kluis__V1__ClusterStatusResponse *s)
{
    const char *state = state_of(s);

    return row_of(node, state, strcmp(state, "up") == 0 ? gone_until(s) : 0);
}

static json_t *ask(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *first,
                   const Kluis__V1__NodeStatus *node)
{
    Kluis__V1__ClusterStatusResponse *s = NULL;
    json_t *row;

    if (node->self) {
        return row_of_answer(node, first);
    }
    if (!node->connected || kl_cli_status_get(cli, node->client_address, 0, &s) != KLUIS_OK) {
        return row_of(node, "unreachable", 0);
    }
    row = row_of_answer(node, s);
    kl_cli_status_free(s);
    return row;
}

/* The nodes report cluster times, which users compare with their own clock. If the cluster time is
 * ahead, they would conclude too early that the data is erased. If it is behind, they only wait
 * longer, and a correction would be wrong for a purge that preceded the lag. */
static void warn_if_ahead(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *s)
{
    const uint64_t now_ms = kl_cli_wall_ms();

    if (s->clock != NULL && s->clock->time_ms > now_ms + KL_CLOCK_AGREE_MS) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "the cluster time is %llu s ahead of this machine's clock; add that "
                              "to the time of a purge before you compare it with PurgedBefore",
                              (unsigned long long)(s->clock->time_ms - now_ms + 500) / 1000);
    }
}

int kl_cli_purge_status(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Node", "node"},
        {"Region", "region"},
        {"State", "state"},
        {"PurgedBefore", "purgedBefore"},
    };
    Kluis__V1__ClusterStatusResponse *first = NULL;
    enum kluis_status st = kl_cli_status_best(cli, NULL, &first);
    json_t *rows;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    warn_if_ahead(cli, first);
    kl_cli_relay_prefetch_status(cli, first, kl_cli_probe_ms(cli));
    rows = kl_cli_must(json_array());
    for (size_t i = 0; i < first->n_nodes; i++) {
        if (!first->nodes[i]->removed &&
            json_array_append_new(rows, ask(cli, first, first->nodes[i])) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    kl_cli_status_free(first);
    return kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
}
