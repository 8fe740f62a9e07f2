/*
 * Finds the earliest end in a certificate's chain, which all reports treat as its expiry. The chain
 * is encrypted, so the state machine gets that time from here (ObjectRecord.chain_end_s).
 */
#include "server/crypto/private.h"
#include "server/handlers/certificates/certificates.h"

enum kl_status kl_chain_end(const struct kl_call *call, const struct kl_x509_chain *chain,
                            uint64_t *end_s)
{
    struct kl_chain_limits limits;
    enum kl_status st = kl_issuance_limits(chain, call->calendar_ms / 1000, &limits);

    while (st == KL_OK) {
        /* When an issuer ends, another copy of it may take over. */
        *end_s = limits.not_after_s == 0 ? 1 : limits.not_after_s;
        st = kl_issuance_limits(chain, *end_s, &limits);
        if (limits.not_before_s > *end_s || limits.not_after_s <= *end_s) {
            break;
        }
    }
    return st;
}

enum kl_status kl_stored_chain_end(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                   const Kluis__Store__ObjectRecord *object,
                                   const Kluis__Store__VersionRecord *version, uint64_t *end_s)
{
    struct kl_x509_chain chain = {.n = 0};
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st = call->keyring == NULL
                            ? KL_UNAVAILABLE
                            : kl_object_open_private(call, vault, object, version, &plain, &n);

    if (st != KL_OK) {
        return st;
    }
    st = kl_certificate_chain(version->meta, kl_bytes_of(plain, n), &chain);
    kl_private_free(plain, n);
    st = st == KL_OK ? kl_chain_end(call, &chain, end_s) : st;
    kl_chain_wipe(&chain);
    return st;
}

enum kl_status kl_plan_chain_end(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectActed op = KLUIS__LOG__OBJECT_ACTED__INIT;
    struct kl_object_records found;
    enum kl_status st = kl_requested_version(call, "", &found);

    if (st == KL_OK) {
        st = kl_stored_chain_end(call, found.vault, found.object, found.version, &op.chain_end_s);
    }
    if (st != KL_OK) {
        return st;
    }
    op.kind = KL_KIND_CERTIFICATE;
    op.vault = req->vault;
    op.name = req->name;
    op.chain_version = found.object->current_version;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_ACTED;
    command.object_acted = &op;
    return kl_plan_propose(call, &command, true, kl_answer_done, plan);
}
