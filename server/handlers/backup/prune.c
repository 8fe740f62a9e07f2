/* Answers the calls that report the removal of an old backup. Their only effect is the audit record. */
#include "server/handlers/parts.h"

#include "common/names.h"

enum { FILE_NAME_MAX = 255 };

static enum kl_status accept_report(struct kl_call *call, const char *file, struct kl_plan *plan)
{
    plan->step = KL_STEP_REPLY;
    if (file[0] == '\0' || kl_text_check(file, FILE_NAME_MAX) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "file",
                             "use 1 to 255 bytes without control characters");
    }
    return kl_response(call) == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kl_status kl_plan_backup_prune(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupPruneRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    const enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    return st == KL_OK ? accept_report(call, req->file, plan) : st;
}

enum kl_status kl_plan_cluster_backup_prune(struct kl_call *call, struct kl_plan *plan)
{
    return accept_report(call, ((const Kluis__V1__ClusterBackupPruneRequest *)call->request)->file,
                         plan);
}
