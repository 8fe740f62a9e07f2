/* Implements `kluis archive retire`. */
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

int kl_cli_archive_retire(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Retired", "id"}, {"Principal", "principal"}, {"Destination", "destination"}};
    Kluis__V1__ClusterArchiveRetireRequest request =
        KLUIS__V1__CLUSTER_ARCHIVE_RETIRE_REQUEST__INIT;
    const Kluis__V1__ClusterArchiveRetireResponse *r;
    void *response = NULL;
    enum kluis_status st;
    json_t *out;

    request.id = kl_cli_pb(cli->args.text[KL_OPT_ARCHIVER]);
    st = kl_cli_rpc(cli, KL_RPC(Cluster, ArchiveRetire), &request, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    r = response;
    out = kl_cli_must(json_pack("{s:s,s:s,s:s}", "id", request.id, "principal", r->principal,
                                "destination", r->destination));
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}
