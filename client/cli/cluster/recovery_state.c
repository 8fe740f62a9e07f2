/* Asks whether the backup key has a copy outside the cluster, and warns if it has none. */
#include "client/cli/cluster/cluster.h"
#include "client/cli/util/util.h"

enum kluis_status kl_cli_recovery_ask(struct kl_cli *cli, const char *vault,
                                      Kluis__V1__RecoveryExportRequest *request,
                                      uint32_t timeout_ms, Kluis__V1__RecoveryExportResponse **out)
{
    void *response = NULL;
    enum kluis_status st;

    request->vault = kl_cli_pb(vault);
    st =
        kl_cli_rpc(cli, vault == NULL ? KL_RPC(Recovery, Export) : KL_RPC(Recovery, ExportForVault),
                   request, NULL, timeout_ms, &response);
    *out = response;
    return st;
}

void kl_cli_recovery_warn(struct kl_cli *cli)
{
    Kluis__V1__RecoveryExportRequest request = KLUIS__V1__RECOVERY_EXPORT_REQUEST__INIT;
    Kluis__V1__RecoveryExportResponse *r = NULL;
    const enum kluis_status st = kl_cli_recovery_ask(cli, NULL, &request, kl_cli_probe_ms(cli), &r);

    if (st != KLUIS_OK || !r->saved) {
        (void)kl_cli_complain(
            cli, KL_CLI_OK,
            "warning: %s. The backups that other programs make over HTTPS or with the library need "
            "such a copy once the cluster is lost. Save the key with kluis operator "
            "export-recovery --directory DIR",
            st == KLUIS_OK
                ? "the cluster knows of no recovery file, key file or cluster backup that holds "
                  "the current backup key for the current seal"
                : "could not check whether a recovery file, key file or cluster backup holds the "
                  "current backup key");
    }
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
}
