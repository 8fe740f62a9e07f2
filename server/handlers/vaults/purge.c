/*
 * Implements Vaults.Purge in three steps: the home group purges the vault, the metadata group
 * releases the name, and the home group removes the pending release from its outbox. After the
 * first step the vault is permanently gone and the call succeeds. If a later step fails, the home
 * group's leader repeats it from the outbox.
 *
 * The id of the purged vault is taken from the state machine's result, not from an earlier read: a
 * retry receives the result of the original purge, and by then another vault may have the name.
 */
#include "server/handlers/vaults/purge_approvals.h"

static enum kl_status outbox_cleared(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes result, struct kl_plan *plan)
{
    (void)status; /* If OutboxDone failed, the leader processes the outbox entry again later. */
    (void)result;
    return kl_answer_ok(call, plan);
}

static enum kl_status released(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                               struct kl_plan *plan)
{
    const Kluis__Store__VaultRecord *vault = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__OutboxDone done = KLUIS__LOG__OUTBOX_DONE__INIT;

    (void)result;
    if (status != KL_OK) {
        return kl_answer_ok(call, plan);
    }
    done.vault_id = kl_pb_data(kl_vault_claim_id(vault));
    command.op_case = KLUIS__LOG__COMMAND__OP_OUTBOX_DONE;
    command.outbox_done = &done;
    if (kl_plan_propose(call, &command, true, outbox_cleared, plan) != KL_OK) {
        return kl_answer_ok(call, plan);
    }
    return KL_OK;
}

static enum kl_status purged(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    const Kluis__V1__VaultPurgeRequest *req = (const void *)call->request;
    Kluis__V1__ReleaseVaultRequest release = KLUIS__V1__RELEASE_VAULT_REQUEST__INIT;
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    if (st != KL_OK) {
        return kl_purge_again_if_changed(st, plan);
    }
    if (result->vault == NULL || kl_vault_claim_id(result->vault).len != KL_ID_LEN) {
        return kl_answer_ok(call, plan); /* The leader releases the name later, from its outbox. */
    }
    call->state = result->vault;
    release.name = req->name;
    release.vault_id = kl_pb_data(kl_vault_claim_id(result->vault));
    if (kl_plan_remote(KL_RPC(Internal, ReleaseVault), 0, &release.base, released, plan) != KL_OK) {
        return kl_answer_ok(call, plan);
    }
    return KL_OK;
}

enum kl_status kl_plan_vault_purge(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultPurgeRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultPurge op = KLUIS__LOG__VAULT_PURGE__INIT;
    Kluis__Store__VaultRecord *vault = NULL;
    bool may = true;
    enum kl_status st =
        kl_core_vault(&call->read->view, call->arena, req->name, KL_WANT_DELETED, &vault);

    if (st == KL_OK) {
        const struct kl_purge_of of = {.vault = vault,
                                       .kind = KL_KIND_VAULT,
                                       .name = vault->name,
                                       .id = kl_pb_view(vault->vault_id),
                                       .deleted_ms = vault->deleted_ms};

        st = kl_purge_prepare(call, &of, &op.deleted_ms, &may, plan);
    } else if (st == KL_VAULT_NOT_FOUND) {
        st = kl_purge_prepare(call, NULL, &op.deleted_ms, &may, plan);
    }
    if (st != KL_OK || !may) {
        return st;
    }
    op.name = req->name;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_PURGE;
    command.vault_purge = &op;
    return kl_plan_propose(call, &command, false, purged, plan);
}
