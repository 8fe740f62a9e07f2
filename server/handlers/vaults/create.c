/*
 * Implements Vaults.Create, which involves two Raft groups: the metadata group, which owns vault
 * names, and the home group, which stores the vault. The metadata leader claims the name, asks the
 * home group's leader to place (store) the vault, and confirms the claim. Every step is idempotent
 * by vault id, and that id is derived from the request id and the name, so a retry continues with
 * the same claim, even at a later leader. After a crash, the metadata leader finishes or undoes the
 * creation.
 *
 * The record that is placed always comes from the claim and is never generated again, so that two
 * attempts cannot place different keys.
 *
 * The reply to the caller stays true: once the vault is placed it exists, even if the later steps
 * fail. If placing fails, the name stays claimed for retries of the same request, which stop after
 * KL_DEADLINE_MAX_MS. Another request may take over a claim that is older than TAKE_OVER_MS, and
 * the vault reconciler (server/retention) removes the remaining claims. Both first withdraw the
 * vault in its home group, so that a delayed message cannot place it.
 */
#include "server/core/move/move.h"
#include "server/handlers/backup/backups.h"
#include "server/handlers/parts.h"
#include "server/handlers/vaults/firewall.h"
#include "server/handlers/vaults/written.h"

#include <openssl/evp.h>

#define PLACE_METHOD KL_RPC(Internal, PlaceVault)
#define SHOW_METHOD  KL_RPC(Internal, ShowVault)

enum { TAKE_OVER_MS = 5000 };

struct create_state {
    uint8_t vault_id[KL_ID_LEN];
    /* id of the vault that has claimed the name, which may be another vault */
    uint8_t claim_id[KL_ID_LEN];
    uint16_t group; /* id of the vault's home group */
    bool pending;   /* true while the claim is unconfirmed; its vault may not be stored yet */
    uint64_t claimed_ms;
    struct kl_bytes vault;                   /* the packed VaultRecord to place, or to withdraw */
    const Kluis__Store__VaultRecord *placed; /* the stored vault, kept for the reply */
};

static enum kl_status derive_id(const uint8_t request_id[KL_ID_LEN], const char *name,
                                uint8_t vault_id[KL_ID_LEN])
{
    static const char label[] = "kluis vault id";
    char in[sizeof label + KL_ID_LEN + KL_VAULT_NAME_MAX + 1];
    uint8_t sum[EVP_MAX_MD_SIZE];

    memset(in, 0, sizeof in);
    memcpy(in, label, sizeof label);
    memcpy(in + sizeof label, request_id, KL_ID_LEN);
    kl_name_fold(name, in + sizeof label + KL_ID_LEN, KL_VAULT_NAME_MAX + 1);
    if (EVP_Digest(in, sizeof in, sum, NULL, EVP_sha256(), NULL) != 1) {
        return KL_CRYPTO;
    }
    memcpy(vault_id, sum, KL_ID_LEN);
    return KL_OK;
}

/* ---- the name is claimed, but its vault does not exist ---- */

static enum kl_status name_in_use(struct kl_call *call)
{
    return kl_call_field(call, KL_ALREADY_EXISTS, "name", "another vault has this name");
}

/* Runs after the name was released, and plans the creation again from the start. */
static enum kl_status released(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_AGAIN;
    /* KL_NOT_FOUND means that another vault has claimed the name already. */
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Proposes the end of the claim to the metadata group: confirms it if `there` (the vault exists),
 * and otherwise releases the name. */
static enum kl_status plan_end(struct kl_call *call, bool there, kl_then_fn then,
                               struct kl_plan *plan)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    const struct create_state *s = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultConfirm confirm = KLUIS__LOG__VAULT_CONFIRM__INIT;
    Kluis__Log__VaultRelease release = KLUIS__LOG__VAULT_RELEASE__INIT;

    confirm.name = release.name = req->name;
    confirm.vault_id = release.vault_id = kl_pb_data(kl_bytes_of(s->claim_id, KL_ID_LEN));
    if (there) {
        command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CONFIRM;
        command.vault_confirm = &confirm;
    } else {
        command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RELEASE;
        command.vault_release = &release;
    }
    return kl_plan_propose(call, &command, true, then, plan);
}

/* Unpacks the result that the home group's state machine returned for PlaceVault. */
static enum kl_status open_placed(struct kl_call *call, enum kl_status status,
                                  struct kl_bytes packed, Kluis__Log__CommandResult **out)
{
    Kluis__V1__PlaceVaultResponse *r = NULL;
    enum kl_status st;

    if (status == KL_NOT_LEADER) {
        /* The home group changed its leader, not this group. The client retries with the same
         * request id. */
        return KL_UNAVAILABLE;
    }
    if (status != KL_OK) {
        return status;
    }
    st = kl_arena_unpack(call->arena, &kluis__v1__place_vault_response__descriptor, packed, &r);
    return st == KL_OK ? kl_result_open(call, KL_OK, kl_pb_view(r->result), out) : st;
}

static enum kl_status withdrawn(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                struct kl_plan *plan)
{
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = open_placed(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        /* The claim's vault was stored just before the withdrawal arrived. */
        return name_in_use(call);
    }
    return st == KL_VAULT_NOT_FOUND || st == KL_INVALID_ARGUMENT
               ? plan_end(call, false, released, plan)
               : st;
}

static enum kl_status plan_place(const struct create_state *s, bool withdraw, kl_then_fn then,
                                 struct kl_plan *plan)
{
    Kluis__V1__PlaceVaultRequest place = KLUIS__V1__PLACE_VAULT_REQUEST__INIT;
    enum kl_status st;

    place.vault = kl_pb_data(s->vault);
    place.group = s->group;
    place.expires_ms = s->claimed_ms + KL_DEADLINE_MAX_MS;
    place.withdraw = withdraw;
    st = kl_plan_remote(PLACE_METHOD, s->group, &place.base, then, plan);
    plan->copy = withdraw ? KL_COPY_NONE : KL_COPY_CHANGE;
    plan->new_vault_id = s->vault_id;
    return st;
}

static enum kl_status purge_finished(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes packed, struct kl_plan *plan)
{
    (void)call;
    (void)packed;
    plan->step = KL_STEP_AGAIN;
    /* KL_NOT_FOUND means that another vault has claimed the name already. */
    return status == KL_NOT_FOUND ? KL_OK : status;
}

/* Releases the name of a purged vault through Internal/ReleaseVault, which first removes the role
 * assignments in the vault. */
static enum kl_status finish_purge(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    const struct create_state *s = call->state;
    Kluis__V1__ReleaseVaultRequest release = KLUIS__V1__RELEASE_VAULT_REQUEST__INIT;

    release.name = req->name;
    release.vault_id = kl_pb_data(kl_bytes_of(s->claim_id, KL_ID_LEN));
    return kl_plan_remote(KL_RPC(Internal, ReleaseVault), 0, &release.base, purge_finished, plan);
}

/* Handles a claimed name whose vault does not exist. If the claim is confirmed, the vault was
 * purged. If it is pending, the creation may still be in progress, so the claim is taken over only
 * after TAKE_OVER_MS. */
static enum kl_status vacant(struct kl_call *call, struct kl_plan *plan)
{
    const struct create_state *s = call->state;

    if (!s->pending) {
        return finish_purge(call, plan);
    }
    return call->time_ms < s->claimed_ms + TAKE_OVER_MS ? name_in_use(call)
                                                        : plan_place(s, true, withdrawn, plan);
}

/* ---- finding the vault that has claimed the name ---- */

static enum kl_status respond_vault(struct kl_call *call, const Kluis__Store__VaultRecord *record)
{
    Kluis__V1__VaultCreateResponse *r = kl_response(call);

    return r == NULL ? KL_NO_MEMORY : kl_vault_message(call->arena, record, &r->vault);
}

static enum kl_status shown(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    Kluis__V1__ShowVaultResponse *r = NULL;
    Kluis__Store__VaultRecord *v = NULL;
    enum kl_status st = status;
    const struct create_state *s = call->state;

    plan->step = KL_STEP_REPLY;
    if (st == KL_VAULT_NOT_FOUND) {
        return vacant(call, plan);
    }
    if (st == KL_CHANGED) {
        plan->step = KL_STEP_AGAIN; /* The vault has moved since its claim was read. */
        return KL_OK;
    }
    if (st == KL_ALREADY_EXISTS) {
        return kl_call_field(call, st, "name",
                             "the vault with this name is fenced after a recovery; an operator "
                             "must run kluis vault list-copies and resolve it");
    }
    st = st == KL_OK
             ? kl_arena_unpack(call->arena, &kluis__v1__show_vault_response__descriptor, packed, &r)
             : st;
    st = st == KL_OK ? kl_arena_unpack(call->arena, &kluis__store__vault_record__descriptor,
                                       kl_pb_view(r->vault), &v)
                     : st;
    if (st != KL_OK) {
        return st;
    }
    if (kl_bytes_eq(kl_vault_claim_id(v), kl_bytes_of(s->vault_id, KL_ID_LEN))) {
        /* This request created the vault earlier, so the call is a retry. */
        return respond_vault(call, v);
    }
    return v->deleted_ms != 0 ? kl_call_field(call, KL_VAULT_DELETED, "name",
                                              "recover or purge the deleted vault first")
                              : name_in_use(call);
}

static enum kl_status ask_home(const char *name, const struct create_state *s, struct kl_plan *plan)
{
    Kluis__V1__ShowVaultRequest show = KLUIS__V1__SHOW_VAULT_REQUEST__INIT;

    show.name = kl_pb_text(name);
    show.group = s->group;
    show.claim_id = kl_pb_data(kl_bytes_of(s->claim_id, KL_ID_LEN));
    return kl_plan_remote(SHOW_METHOD, s->group, &show.base, shown, plan);
}

/* ---- claim, place, confirm ---- */

static enum kl_status gone_since(struct kl_call *call)
{
    return kl_call_field(call, KL_VAULT_NOT_FOUND, "name",
                         "the vault that this request created no longer exists");
}

/* Runs after the confirmation of the claim was proposed. The vault exists even if that failed; the
 * vault reconciler then confirms the claim. */
static enum kl_status confirmed(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                struct kl_plan *plan)
{
    const struct create_state *s = call->state;

    plan->step = KL_STEP_REPLY;
    return kl_result_status(call, status, packed) == KL_NOT_FOUND ? gone_since(call)
                                                                  : respond_vault(call, s->placed);
}

/* Runs after the claim was released, because the home group has a fenced copy of that name. */
static enum kl_status name_is_fenced(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes packed, struct kl_plan *plan)
{
    (void)status; /* After a failure, the vault reconciler releases the claim. */
    (void)packed;
    plan->step = KL_STEP_REPLY;
    return kl_call_field(call, KL_ALREADY_EXISTS, "name",
                         "the region has a fenced copy of an earlier vault with this name; an "
                         "operator must resolve it first with kluis vault resolve");
}

static enum kl_status placed(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    struct create_state *s = call->state;
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = open_placed(call, status, packed, &result);

    if (st == KL_OK) {
        if (result->vault == NULL) {
            return KL_INTERNAL;
        }
        s->placed = result->vault;
        plan->step = KL_STEP_REPLY;
        return plan_end(call, true, confirmed, plan) == KL_OK ? KL_OK
                                                              : respond_vault(call, s->placed);
    }
    if (st == KL_ALREADY_EXISTS && strcmp(call->field, KL_MOVE_FIELD_FENCED) == 0) {
        return plan_end(call, false, name_is_fenced, plan);
    }
    if (status == KL_OK && !kl_status_info(st)->retry_safe) {
        /* This request can no longer place the vault: it was withdrawn, or the
         * claim expired. */
        return ask_home(req->name, s, plan);
    }
    return st;
}

static enum kl_status claimed(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    struct create_state *s = call->state;
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    if (st == KL_OK &&
        (result->vault == NULL ||
         !kl_bytes_eq(kl_pb_view(result->vault->vault_id), kl_bytes_of(s->vault_id, KL_ID_LEN)))) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "request_id",
                           "the request id was already used for another request");
    }
    if (st == KL_OK) {
        s->claimed_ms = result->time_ms;
        memcpy(s->claim_id, s->vault_id, KL_ID_LEN);
        s->pending = true;
    }
    if (st == KL_ALREADY_EXISTS) {
        /* Another request claimed the name after this call was planned. */
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    if (status == KL_OK && st == KL_CHANGED) {
        /* The call began before this node had the new root key. A retry will use that key. */
        return KL_SEALED;
    }
    return st == KL_OK ? plan_place(s, false, placed, plan) : st;
}

/* ---- planning the call ---- */

static enum kl_status check_location(struct kl_call *call, const char *location, const char **out)
{
    const struct kl_node_layout *layout = kl_node_layout(call->node);
    char list[sizeof call->explanation] = "the location must be one of ";
    size_t n = strlen(list);

    if (location[0] == 0 && layout->locations_n > 0) {
        *out = layout->locations[0];
        return KL_OK;
    }
    for (size_t i = 0; i < layout->locations_n; i++) {
        if (strcmp(location, layout->locations[i]) == 0) {
            *out = layout->locations[i];
            return KL_OK;
        }
    }
    for (size_t i = 0; i < layout->locations_n && n + KL_LOCATION_MAX + 2 < sizeof list; i++) {
        size_t len = strlen(layout->locations[i]);

        if (i > 0) {
            memcpy(list + n, ", ", 2);
            n += 2;
        }
        memcpy(list + n, layout->locations[i], len + 1);
        n += len;
    }
    return kl_call_field(call, KL_INVALID_ARGUMENT, "location", list);
}

/* Fills the record from the request: checks every field and puts in the defaults. */
static enum kl_status fill_record(struct kl_call *call, Kluis__Store__VaultRecord *v,
                                  struct kl_tag_list *tags)
{
    static char default_group[] = "default";
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    const char *location = NULL;
    const char *why = NULL;
    enum kl_status st;

    if ((req->backup != NULL) != (call->route->method == KL_RPC(Vaults, CreateFromBackup))) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "backup",
                             "CreateFromBackup needs this field, and no other method takes it");
    }
    v->name = req->name;
    v->subscription = req->subscription[0] != 0 ? req->subscription
                                                : kl_pb_text(call->node->default_subscription);
    st = kl_subscription_check(v->subscription, &why);
    if (st != KL_OK) {
        return kl_call_field(call, st, "subscription", why);
    }
    v->resource_group = req->resource_group[0] != 0 ? req->resource_group : default_group;
    st = kl_resource_group_check(v->resource_group, &why);
    if (st != KL_OK) {
        return kl_call_field(call, st, "resource_group", why);
    }
    st = check_location(call, req->location, &location);
    if (st != KL_OK) {
        return st;
    }
    v->location = kl_pb_text(location);
    v->retention_days = req->retention_days == 0 ? KL_RETENTION_DAYS_DEFAULT : req->retention_days;
    st = kl_retention_check(v->retention_days, &why);
    if (st != KL_OK) {
        return kl_call_field(call, st, "retention_days", why);
    }
    st = kl_field_tags(call, KL_TAGS_OF_VAULT, req->n_tags, req->tags);
    if (st != KL_OK) {
        return st;
    }
    if (req->purge_approvals > KL_PURGE_APPROVALS_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "purge_approvals",
                             "the number of purge approvals must be 0 to 10");
    }
    kl_tag_list_fill(tags, req->n_tags, req->tags);
    v->n_tags = req->n_tags;
    v->tags = tags->ptrs;
    v->purge_protection = req->purge_protection;
    v->role_based = req->role_based;
    v->purge_approvals = req->purge_approvals;
    return KL_OK;
}

static enum kl_status plan_claim(struct kl_call *call, Kluis__Store__VaultRecord *v,
                                 struct kl_plan *plan)
{
    struct create_state *s = call->state;
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultClaim claim = KLUIS__LOG__VAULT_CLAIM__INIT;
    enum kl_status st =
        kl_vault_key_new(call->keyring, kl_bytes_of(s->vault_id, KL_ID_LEN), &wrapped);

    v->wrapped_key = kl_pb_data(kl_buf_bytes(&wrapped));
    st = st == KL_OK ? kl_arena_pack(call->arena, &v->base, &s->vault) : st;
    claim.vault = v;
    claim.group = s->group;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CLAIM;
    command.vault_claim = &claim;
    st = st == KL_OK ? kl_plan_propose(call, &command, false, claimed, plan) : st;
    plan->copy = KL_COPY_NONE; /* A claim may never become a vault. */
    kl_buf_wipe(&wrapped);
    return st;
}

/* Plans the next step when the name is already claimed. A pending claim of this request continues
 * where the first attempt stopped. For any other claim, the home group is asked for the state of
 * the vault. */
static enum kl_status plan_known(struct kl_call *call, const Kluis__Store__ClaimRecord *claim,
                                 struct kl_plan *plan)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    struct create_state *s = call->state;
    bool ours = kl_bytes_eq(kl_pb_view(claim->vault_id), kl_bytes_of(s->vault_id, KL_ID_LEN));
    enum kl_status st = KL_OK;

    if (claim->vault_id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    s->group = (uint16_t)claim->group;
    memcpy(s->claim_id, claim->vault_id.data, KL_ID_LEN);
    s->claimed_ms = claim->claimed_ms;
    s->pending = claim->state == KLUIS__STORE__CLAIM_STATE__CLAIM_PENDING && claim->vault != NULL;
    if (s->pending) {
        st = kl_arena_pack(call->arena, &claim->vault->base, &s->vault);
    }
    if (st != KL_OK) {
        return st;
    }
    return ours && s->pending ? plan_place(s, false, placed, plan) : ask_home(req->name, s, plan);
}

/* Plans a new claim for an unclaimed name. If this request has claimed the name before, its vault
 * has since been purged or withdrawn, and the call fails. */
static enum kl_status plan_new(struct kl_call *call, Kluis__Store__VaultRecord *v,
                               struct kl_plan *plan)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_result_stored(call, &stored);

    if (st == KL_NOT_FOUND && call->route->method == KL_RPC(Vaults, CreateFromBackup)) {
        st = kl_restore_plan_settings(call, v, plan_claim, plan);
    } else if (st == KL_NOT_FOUND) {
        st = plan_claim(call, v, plan);
    } else if (st == KL_OK) {
        st = kl_result_status(call, KL_OK, kl_buf_bytes(&stored));
        if (st == KL_OK) {
            st = gone_since(call);
        }
    }
    kl_buf_wipe(&stored);
    return st;
}

enum kl_status kl_plan_vault_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord v = KLUIS__STORE__VAULT_RECORD__INIT;
    Kluis__Store__ClaimRecord *claim = NULL;
    struct create_state *s = kl_arena_alloc(call->arena, sizeof *s);
    struct kl_tag_list tags, written;
    Kluis__Store__Author author = kl_written_author(call);
    const char *why = NULL;
    enum kl_status st = kl_vault_name_check(req->name, &why);

    if (st != KL_OK) {
        return kl_call_field(call, st, "name", why);
    }
    memcpy(call->subject, req->name, strlen(req->name) + 1);
    st = fill_record(call, &v, &tags);
    st = st == KL_OK ? kl_firewall_of_create(call, &v) : st;
    st = st == KL_OK ? kl_written_take(call, KL_WRITTEN_OF_VAULT, req->n_written, req->written,
                                       &written, &v.n_written, &v.written)
                     : st;
    v.created_by = v.updated_by = &author;
    if (st != KL_OK) {
        return st;
    }
    call->state = s;
    st = s == NULL ? KL_NO_MEMORY : derive_id(call->request_id, req->name, s->vault_id);
    if (st != KL_OK) {
        return st;
    }
    v.vault_id = kl_pb_data(kl_bytes_of(s->vault_id, KL_ID_LEN));
    s->group = call->node->place(call->node->ctx, v.location, s->vault_id);
    st = kl_core_claim(&call->read->view, call->arena, req->name, &claim);
    if (st == KL_OK) {
        return plan_known(call, claim, plan);
    }
    return st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND ? plan_new(call, &v, plan) : st;
}
