/*
 * Chooses the node whose view of the cluster is most reliable. A node with a new data directory
 * answers, but has not joined and knows only its configuration file. A member without a leader may
 * have outdated information.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/util/util.h"

#include <string.h>

enum { ASK_MS = 1000, ADDRESSES_MAX = KL_CLI_ENDPOINTS_MAX + KL_NODES_MAX };

enum kl_cli_stand kl_cli_stand_of(const Kluis__V1__ClusterStatusResponse *status)
{
    for (size_t i = 0; i < status->n_groups; i++) {
        const Kluis__V1__GroupStatus *g = status->groups[i];

        for (size_t k = 0; g->group == 0 && k < g->n_members; k++) {
            if (g->members[k]->node_id == status->node_id) {
                return g->leader_id != 0 ? KL_CLI_INSIDE : KL_CLI_LEADERLESS;
            }
        }
    }
    return KL_CLI_OUTSIDE;
}

struct addresses {
    const char *list[ADDRESSES_MAX];
    size_t n;
};

static void add(struct addresses *a, const char *address)
{
    for (size_t i = 0; i < a->n; i++) {
        if (strcmp(a->list[i], address) == 0) {
            return;
        }
    }
    if (a->n < ADDRESSES_MAX) {
        a->list[a->n++] = address;
    }
}

static const char *self_address(const Kluis__V1__ClusterStatusResponse *s)
{
    for (size_t i = 0; i < s->n_nodes; i++) {
        if (s->nodes[i]->self) {
            return s->nodes[i]->client_address;
        }
    }
    return "";
}

/* Lists the addresses to try, in order: the node that answered, the user's endpoints, and the other
 * nodes that the first one knows. */
static void collect(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *s,
                    struct addresses *out)
{
    const char *self = self_address(s);

    add(out, kl_cli_strdup(cli, self));
    for (size_t i = 0; i < cli->settings.endpoints_n; i++) {
        add(out, cli->settings.endpoints[i]);
    }
    for (size_t i = 0; i < s->n_nodes; i++) {
        const char *address = s->nodes[i]->client_address;

        if (!s->nodes[i]->removed) {
            add(out, kl_cli_strdup(cli, address));
        }
    }
}

enum kluis_status kl_cli_status_best(struct kl_cli *cli, const char *node,
                                     Kluis__V1__ClusterStatusResponse **out)
{
    struct addresses others = {.n = 0};
    enum kluis_status st = kl_cli_status_get(cli, node, 0, out);

    if (st != KLUIS_OK || node != NULL || kl_cli_stand_of(*out) == KL_CLI_INSIDE) {
        return st;
    }
    collect(cli, *out, &others);
    for (size_t i = 1; i < others.n && kl_cli_stand_of(*out) != KL_CLI_INSIDE; i++) {
        Kluis__V1__ClusterStatusResponse *s = NULL;

        if (kl_cli_status_get(cli, others.list[i], ASK_MS, &s) == KLUIS_OK &&
            kl_cli_stand_of(s) > kl_cli_stand_of(*out)) {
            kl_cli_status_free(*out);
            *out = s;
            s = NULL;
        }
        kl_cli_status_free(s);
    }
    return KLUIS_OK;
}

void kl_cli_say_outside(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *status)
{
    if (kl_cli_stand_of(status) == KL_CLI_OUTSIDE) {
        (void)kl_cli_complain(
            cli, KL_CLI_OK,
            "no node that answers belongs to the cluster; this is the view of %s, which is still "
            "waiting to join; ask another node with --endpoint",
            self_address(status));
    }
}
