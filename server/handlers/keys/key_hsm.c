/*
 * Opens and imports keys whose private part is protected by an HSM (server/hsm/keys.h), and records
 * which key versions have been used.
 */
#include "server/handlers/keys/keys.h"

#include "server/core/records/usage.h"

#include <stdio.h>

enum kl_status kl_call_hsm(struct kl_call *call, enum kl_status status,
                           const struct kl_hsm_key *key, const struct kl_flaw *flaw)
{
    if (status == KL_OK || status == KL_INVALID_ARGUMENT || status == KL_TOO_LARGE ||
        key->why[0] == '\0') {
        return kl_call_flaw(call, status, flaw);
    }
    /* Report KL_IO instead of KL_UNAVAILABLE, which clients would retry until their deadline and
     * then treat as a write with an unknown outcome. */
    if (status == KL_UNAVAILABLE) {
        status = KL_IO;
    } else if (status != KL_EXHAUSTED && status != KL_NO_MEMORY) {
        status = KL_NOT_ALLOWED;
    }
    if (status == KL_IO) {
        call->alarming = true;
        (void)snprintf(call->note, sizeof call->note, "the HSM cannot be used why=\"%s\"",
                       key->why);
    }
    return kl_object_refuse(call, status, "hsm", "at node %llu, %s",
                            (unsigned long long)call->node->node_id, key->why);
}

enum kl_status kl_call_needs_hsm(struct kl_call *call)
{
    return !kl_hsm_holds_keys(call->node->hsm)
               ? kl_call_reason(
                     call, KL_REASON_HSM_NOT_CONFIGURED,
                     kl_call_field(
                         call, KL_INVALID_ARGUMENT, "key_type",
                         "no token is configured for HSM keys (PKCS#11); use the key type "
                         "RSA, EC or oct, or configure an HSM"))
               : KL_OK;
}

enum kl_status kl_call_open_hsm_key(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                    const Kluis__Store__ObjectRecord *object,
                                    const Kluis__Store__VersionRecord *version,
                                    struct kl_hsm_key *out)
{
    struct kl_buf wrapped = KL_BUF(KL_PAYLOAD_MAX);
    struct kl_flaw flaw;
    enum kl_status st = kl_object_open(call, vault, object, version, &wrapped);

    if (st == KL_OK) {
        st = kl_hsm_key_open(call->node->hsm, version->meta->key, kl_buf_bytes(&wrapped), out,
                             &flaw);
        st = st == KL_INVALID_ARGUMENT ? KL_CORRUPT : st;
    }
    kl_buf_wipe(&wrapped);
    return st;
}

/* ---- bring your own key ---- */

static enum kl_status check_exchange_key(struct kl_call *call,
                                         const Kluis__Store__VersionMeta *meta)
{
    const uint64_t now_s = call->calendar_ms / 1000;
    const Kluis__Store__Attributes *a = meta->attributes;

    if (meta->key == NULL || !meta->key->hsm || meta->key->operations != KL_KEY_IMPORT) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "key_hsm",
                             "the transfer blob must name a key exchange key: an RSA-HSM key whose "
                             "only operation is import");
    }
    if (!a->enabled || a->not_before_s > now_s || (a->expires_s != 0 && a->expires_s <= now_s)) {
        return kl_call_field(call, KL_NOT_ALLOWED, "key_hsm",
                             "the key exchange key must be enabled and within its validity dates");
    }
    return KL_OK;
}

/* Opens the key exchange key that the transfer blob names. That key must be in the importing
 * vault. */
static enum kl_status open_exchange_key(struct kl_call *call,
                                        const Kluis__Store__VaultRecord *vault,
                                        const struct kl_transfer *blob, struct kl_hsm_key *out)
{
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__VersionRecord *version = NULL;
    uint8_t id[KL_ID_LEN];
    bool given = false;
    enum kl_status st = kl_field_version(call, blob->version, id, &given);

    st = st == KL_OK ? kl_object_read(call, vault, blob->name, KL_WANT_LIVE, &object) : st;
    st = st == KL_OK ? kl_object_version(call, object, given ? id : NULL, &version) : st;
    if (st == KL_NOT_FOUND) {
        return kl_object_refuse(
            call, KL_INVALID_ARGUMENT, "key_hsm",
            "the transfer blob names the key exchange key %s%s%s, which is not in this vault",
            blob->name, given ? "/" : "", blob->version);
    }
    st = st == KL_OK ? check_exchange_key(call, version->meta) : st;
    st = st == KL_OK ? kl_call_open_hsm_key(call, vault, object, version, out) : st;
    /* Pass no plan, because the import needs the plan for its own proposal. */
    return st == KL_OK ? kl_call_note_use(call, vault, version, NULL) : st;
}

enum kl_status kl_call_transfer(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                struct kl_hsm_key *out)
{
    const Kluis__V1__KeyImportRequest *req = (const void *)call->request;
    struct kl_hsm_key exchange_key = {.key = NULL};
    struct kl_flaw flaw = {.field = ""};
    struct kl_transfer blob;
    bool hsm = false;
    const uint32_t type =
        req->key_type[0] == '\0' ? KL_KEY_RSA : kl_key_type_of(req->key_type, &hsm);
    enum kl_status st = type == 0 ? kl_flaw(&flaw, KL_INVALID_ARGUMENT, "key_type",
                                            "the key type must be RSA-HSM, EC-HSM or oct-HSM")
                                  : kl_transfer_read(kl_pb_view(req->key_hsm), &blob, &flaw);

    if (st != KL_OK) {
        return kl_call_flaw(call, st, &flaw);
    }
    st = open_exchange_key(call, vault, &blob, &exchange_key);
    if (st == KL_OK) {
        st = kl_hsm_key_transfer(&exchange_key, type, kl_bytes_of(blob.cipher_text, blob.len), out,
                                 &flaw);
        st = kl_call_hsm(call, st, out, &flaw);
    }
    kl_hsm_key_end(&exchange_key);
    return st;
}

/* ---- usage tracking ---- */

static enum kl_status propose_use(struct kl_call *call, ProtobufCBinaryData claim_id,
                                  ProtobufCBinaryData version_id, kl_then_fn then,
                                  struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__KeyUsed op = KLUIS__LOG__KEY_USED__INIT;

    op.claim_id = claim_id;
    op.version_id = version_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_KEY_USED;
    command.key_used = &op;
    return kl_plan_propose(call, &command, true, then, plan);
}

/* Replies with success even if the usage record failed, for example on a full disk. The next use of
 * the key is recorded instead. */
static enum kl_status noted(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    (void)call;
    (void)status;
    (void)packed;
    plan->step = KL_STEP_REPLY;
    return KL_OK;
}

enum kl_status kl_call_note_use(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                const Kluis__Store__VersionRecord *version, struct kl_plan *plan)
{
    Kluis__V1__KeyUsedRequest request = KLUIS__V1__KEY_USED_REQUEST__INIT;
    uint64_t day_ms = 0;
    bool news = false;
    enum kl_status st = kl_call_day(call, &day_ms);

    if (st == KL_OK) {
        st = kl_core_use_is_news(&call->read->view, kl_vault_claim_id(vault),
                                 kl_pb_view(version->meta->version_id), call->time_ms, day_ms,
                                 &news);
    }
    if (st != KL_OK || !news) {
        return st;
    }
    request.group = kl_group_id(call->group);
    request.claim_id = kl_pb_data(kl_vault_claim_id(vault));
    request.version_id = version->meta->version_id;
    if (plan != NULL && !call->stale && kl_group_leader(call->group) == call->node->node_id) {
        return propose_use(call, request.claim_id, request.version_id, noted, plan);
    }
    /* Report the use to the leader in the background, so that this call does not wait for it. */
    if (call->node->key_used != NULL) {
        call->node->key_used(call->node->ctx, &request);
    }
    return KL_OK;
}

enum kl_status kl_plan_internal_key_used(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__KeyUsedRequest *req = (const void *)call->request;

    return propose_use(call, req->claim_id, req->version_id, kl_answer_done, plan);
}

enum kl_status kl_plan_vault_hsm_usage(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultHsmUsageRequest *req = (const void *)call->request;
    Kluis__V1__VaultHsmUsageResponse *r = kl_response(call);
    Kluis__Store__VaultRecord *vault = NULL;
    uint64_t day_ms = 0;
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    plan->step = KL_STEP_REPLY;
    (void)snprintf(call->subject, sizeof call->subject, "%s", st == KL_OK ? vault->name : "");
    st = st == KL_OK ? kl_call_day(call, &day_ms) : st;
    /* The cluster time is unknown just after the node has started. */
    st = st == KL_OK && call->time_ms == 0 ? KL_UNAVAILABLE : st;
    if (st == KL_OK) {
        r->days = KL_USAGE_DAYS;
        st = kl_core_versions_used(&call->read->view, kl_vault_claim_id(vault), call->time_ms,
                                   day_ms, &r->versions);
    }
    return st;
}
