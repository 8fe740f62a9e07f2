/*
 * Handles the Internal methods that one group's leader calls on another to create, release or look
 * up a vault.
 */
#include "server/core/move/departed.h"
#include "server/core/move/move.h"
#include "server/handlers/access/orphans.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/backup/original.h"
#include "server/raft/group/assignment_index.h"

#include <openssl/evp.h>
#include <stdio.h>
#include <strings.h>

/* ---- PlaceVault ---- */

/*
 * Derives the request id of a vault's creation from the vault id. The state machine then remembers
 * the outcome for as long as a copy of the request can still arrive, even if the vault is purged
 * meanwhile. To withdraw a creation, a node uses up this id first by proposing a creation that will
 * be refused.
 */
static enum kl_status place_id(ProtobufCBinaryData vault_id, uint8_t id[KL_ID_LEN])
{
    static const char label[] = "kluis place vault";
    uint8_t in[sizeof label + KL_ID_LEN];
    uint8_t sum[EVP_MAX_MD_SIZE];

    memcpy(in, label, sizeof label);
    memcpy(in + sizeof label, vault_id.data, KL_ID_LEN);
    if (EVP_Digest(in, sizeof in, sum, NULL, EVP_sha256(), NULL) != 1) {
        return KL_CRYPTO;
    }
    memcpy(id, sum, KL_ID_LEN);
    return KL_OK;
}

static enum kl_status place_done(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    Kluis__V1__PlaceVaultResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (status != KL_OK) {
        return status;
    }
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    /* The calling node interprets the result, even if it is a refusal. */
    r->result = kl_arena_bytes(call->arena, packed);
    return KL_OK;
}

/* Reads the vault after a withdrawal, without its key. The withdrawal has used up the creation's
 * request id, so a vault that is missing now can never appear. */
static enum kl_status read_after_withdrawal(struct kl_call *call, Kluis__Store__VaultRecord **out)
{
    const Kluis__Store__VaultRecord *withdrawn = call->state;
    struct kl_read read;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_group_read_local(call->group, &read);

    if (st != KL_OK) {
        return st;
    }
    st = kl_core_vault(&read.view, call->arena, call->subject, KL_WANT_ANY, &vault);
    kl_group_read_local_end(call->group, &read);
    if (st == KL_OK && !kl_bytes_eq(kl_vault_claim_id(vault), kl_pb_view(withdrawn->vault_id))) {
        return KL_VAULT_NOT_FOUND;
    }
    if (st == KL_OK) {
        kl_wipe(vault->wrapped_key.data, vault->wrapped_key.len);
        vault->wrapped_key.len = 0;
        *out = vault;
    }
    return st;
}

static enum kl_status withdraw_done(struct kl_call *call, enum kl_status status,
                                    struct kl_bytes packed, struct kl_plan *plan)
{
    Kluis__Log__CommandResult answer = KLUIS__LOG__COMMAND_RESULT__INIT;
    struct kl_bytes result;
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    if (status != KL_OK || (st != KL_OK && kl_status_info(st)->retry_safe)) {
        return st; /* The withdrawal did not take effect. */
    }
    if (st == KL_INVALID_ARGUMENT && strcmp(call->field, "expires_ms") == 0) {
        /* This group's time is behind, so it refused the command without storing the request id. */
        return KL_UNAVAILABLE;
    }
    st = read_after_withdrawal(call, &answer.vault);
    if (st != KL_OK && st != KL_VAULT_NOT_FOUND) {
        return st;
    }
    answer.status = st;
    st = kl_arena_pack(call->arena, &answer.base, &result);
    return st == KL_OK ? place_done(call, KL_OK, result, plan) : st;
}

/* Plans the creation of the vault. With `withdraw`, the command omits the vault key, so it is
 * refused and only uses up the request id. */
static enum kl_status plan_creation(struct kl_call *call, Kluis__Store__VaultRecord *vault,
                                    bool withdraw, struct kl_plan *plan)
{
    const Kluis__V1__PlaceVaultRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultCreate op = KLUIS__LOG__VAULT_CREATE__INIT;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = place_id(vault->vault_id, id);

    st = st == KL_OK ? kl_command_add_copy(call, req->audit, &command) : st;
    if (st != KL_OK) {
        return st;
    }
    if (withdraw) {
        vault->wrapped_key = (ProtobufCBinaryData){0, NULL};
    }
    op.vault = vault;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CREATE;
    command.vault_create = &op;
    command.request_id = kl_pb_data(kl_bytes_of(id, KL_ID_LEN));
    command.expires_ms = req->expires_ms;
    return kl_plan_propose(call, &command, true, withdraw ? withdraw_done : place_done, plan);
}

enum kl_status kl_plan_internal_place_vault(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PlaceVaultRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_arena_unpack(call->arena, &kluis__store__vault_record__descriptor,
                                        kl_pb_view(req->vault), &vault);

    if (st == KL_NO_MEMORY) {
        return st;
    }
    if (st != KL_OK || vault->vault_id.len != KL_ID_LEN ||
        kl_vault_name_check(vault->name, NULL) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "vault",
                             "the field must hold a packed VaultRecord with a valid name and id");
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s", vault->name);
    call->state = vault;
    return plan_creation(call, vault, req->withdraw, plan);
}

/* ---- ReleaseVault ---- */

/* Sets *yes if the vault in the request still holds the claim on its name. */
static enum kl_status has_name(struct kl_call *call, const Kluis__V1__ReleaseVaultRequest *req,
                               bool *yes)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    enum kl_status st = kl_core_claim(&call->read->view, call->arena, req->name, &claim);

    *yes = st == KL_OK && kl_bytes_eq(kl_pb_view(claim->vault_id), kl_pb_view(req->vault_id));
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Releases the name of a vault. The vault's role assignments are removed first, because they would
 * otherwise apply to the next vault of that name. */
enum kl_status kl_plan_internal_release_vault(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ReleaseVaultRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultRelease op = KLUIS__LOG__VAULT_RELEASE__INIT;
    const char *why = NULL;
    bool named = false;
    bool none = true;
    enum kl_status st = kl_vault_name_check(req->name, &why);

    if (st != KL_OK) {
        return kl_call_field(call, st, "name", why);
    }
    if (req->vault_id.len != KL_ID_LEN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "vault_id",
                             "the vault id must be 16 bytes");
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    st = has_name(call, req, &named);
    st = st == KL_OK && named ? kl_plan_vault_unassign(call, req->name, &none, plan) : st;
    if (st != KL_OK || !none) {
        return st;
    }
    op.name = req->name;
    op.vault_id = req->vault_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RELEASE;
    command.vault_release = &op;
    return kl_plan_propose(call, &command, true, kl_answer_done, plan);
}

/* ---- ShowVault ---- */

struct member {
    const Kluis__V1__ShowVaultRequest *req;
    char name[KL_VAULT_NAME_MAX + 1];
};

static bool match_member(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct member *m = arg;

    if (strcasecmp(vault->subscription, m->req->subscription) != 0 ||
        strcasecmp(vault->resource_group, m->req->resource_group) != 0) {
        return true;
    }
    (void)snprintf(m->name, sizeof m->name, "%s", vault->name);
    return false;
}

/* Returns the status for a claimed name whose vault this group does not have. KL_VAULT_NOT_FOUND
 * makes the caller release the claim, so a vault that has only moved gets KL_CHANGED, and one that
 * is fenced gets KL_ALREADY_EXISTS. */
static enum kl_status why_missing(struct kl_call *call, const struct kl_view *view,
                                  const Kluis__V1__ShowVaultRequest *req)
{
    Kluis__Log__MoveState *move = NULL;
    enum kl_status st = kl_move_state(view, req->name, &move);

    st = st == KL_OK ? kl_arena_adopt(call->arena, move) : st;
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_VAULT_NOT_FOUND : st;
    }
    return kl_move_is_elsewhere(move) &&
                   kl_bytes_eq(kl_pb_view(move->claim_id), kl_pb_view(req->claim_id))
               ? (move->fenced ? KL_ALREADY_EXISTS : KL_CHANGED)
               : KL_VAULT_NOT_FOUND;
}

/* Reads the vault that the request names, or the first live one of its resource group. */
static enum kl_status find_shown(struct kl_call *call, Kluis__Store__VaultRecord **out)
{
    const Kluis__V1__ShowVaultRequest *req = (const void *)call->request;
    struct kl_search search;
    struct kl_departed departed = {
        kl_search_vaults(&search, call->read, req->subscription, req->resource_group),
        kl_group_id(call->group), req->since_ms};
    const struct kl_view view = kl_departed_view(&departed);
    struct member m = {.req = req};
    const char *why = NULL;
    enum kl_status st;

    if (req->resource_group[0] != '\0') {
        st = kl_core_vaults(&view, KL_WANT_LIVE, "", match_member, &m);
        st = st == KL_OK && m.name[0] == '\0' ? KL_VAULT_NOT_FOUND : st;
        return st == KL_OK ? kl_core_vault(&view, call->arena, m.name, KL_WANT_LIVE, out) : st;
    }
    st = kl_vault_name_check(req->name, &why);
    if (st != KL_OK) {
        return kl_call_field(call, st, "name", why);
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    st = kl_core_vault(&view, call->arena, req->name, KL_WANT_ANY, out);
    return st == KL_VAULT_NOT_FOUND ? why_missing(call, &view, req) : st;
}

enum kl_status kl_plan_internal_show_vault(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ShowVaultRequest *req = (const void *)call->request;
    Kluis__V1__ShowVaultResponse *r = kl_response(call);
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_bytes packed = {NULL, 0};
    enum kl_status st = r == NULL ? KL_NO_MEMORY : find_shown(call, &vault);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    kl_wipe(vault->wrapped_key.data, vault->wrapped_key.len);
    vault->wrapped_key.len = 0;
    st = kl_arena_pack(call->arena, &vault->base, &packed);
    r->vault = kl_pb_data(packed);
    if (st != KL_OK || !req->with_policies) {
        return st;
    }
    return kl_original_show_policies(call, kl_pb_view(vault->vault_id), r);
}
