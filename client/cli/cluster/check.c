/* Implements `kluis cluster check`. The node that it reaches collects the findings. */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"

#include <string.h>

static json_t *finding_json(const Kluis__V1__Finding *f)
{
    json_t *row = kl_cli_must(json_object());
    json_t *nodes = kl_cli_must(json_array());

    for (size_t i = 0; i < f->n_nodes; i++) {
        kl_cli_append(nodes, kl_cli_text(f->nodes[i]));
    }
    kl_cli_put(row, "check", kl_cli_text(f->check));
    kl_cli_put(row, "result", kl_cli_text(f->result));
    kl_cli_put(row, "nodes", nodes);
    kl_cli_put(row, "message", kl_cli_text(f->message));
    kl_cli_put(row, "advice", kl_cli_text(f->advice));
    return row;
}

int kl_cli_cluster_check(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"RESULT", "result"},   {"CHECK", "check"},   {"NODES", "nodes"},
        {"FINDING", "message"}, {"ADVICE", "advice"},
    };
    const Kluis__V1__ClusterCheckRequest request = KLUIS__V1__CLUSTER_CHECK_REQUEST__INIT;
    void *response = NULL;
    const enum kluis_status st =
        kl_cli_rpc(cli, KL_RPC(Cluster, Check), &request, NULL, 0, &response);
    const Kluis__V1__ClusterCheckResponse *r = response;
    size_t failed = 0, unchecked = 0;
    json_t *rows;
    int code;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    rows = kl_cli_must(json_array());
    for (size_t i = 0; i < r->n_findings; i++) {
        kl_cli_append(rows, finding_json(r->findings[i]));
        if (strcmp(r->findings[i]->result, "failed") == 0) {
            failed++;
        } else if (strcmp(r->findings[i]->result, "passed") != 0) {
            unchecked++;
        }
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    code = kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
    return code != KL_CLI_OK || failed + unchecked == 0
               ? code
               : kl_cli_complain(cli, failed != 0 ? KL_CLI_CONFLICT : KL_CLI_PARTIAL,
                                 "not all checks have passed: %zu failed, %zu unchecked", failed,
                                 unchecked);
}
