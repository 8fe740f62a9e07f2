/*
 * Implements the operator calls for the seal and the keyring: unsealing, status, changing the seal,
 * rotating root and backup keys, and importing a recovery file.
 */
#include "server/handlers/items.h"

#include "server/auth/operator.h"
#include "server/crypto/backup/recovery.h"
#include "server/crypto/keyring/change.h"
#include "server/crypto/memory.h"
#include "server/handlers/backup/recovery.h"
#include "server/handlers/cluster/disaster.h"
#include "server/handlers/cluster/reseal_checks.h"

#include <openssl/crypto.h>
#include <stdio.h>

/* ---- the seal state of a node ---- */

static enum kl_status state_of(struct kl_call *call, const Kluis__Store__KeyringRecord *record,
                               Kluis__V1__SealState **out)
{
    const struct kl_node_view *node = call->node;
    Kluis__V1__SealState *s = kl_arena_message(call->arena, &kluis__v1__seal_state__descriptor);
    char space[KL_PROBLEM_SUMMARY_LEN];

    *out = s;
    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->witness = node->witness;
    s->sealed = node->sealed(node->ctx);
    s->shares = node->seal == NULL ? 0 : node->seal->shares(node->seal->ctx);
    s->threshold = record == NULL || record->seal == NULL ? 0 : record->seal->threshold;
    if (s->sealed && node->problem != NULL) {
        s->waits = kl_arena_text(call->arena, node->problem(node->ctx, space));
    }
    for (size_t i = 0; i < node->nodes_n; i++) {
        if (node->nodes[i].node_id == node->node_id) {
            s->node = kl_arena_text(call->arena, node->nodes[i].name);
        }
    }
    if (record != NULL) {
        s->provider =
            kl_arena_text(call->arena, kl_seal_provider_name(kl_keyring_provider(record)));
    }
    return KL_OK;
}

/* Lists the client addresses of the nodes that need the seal (no witnesses or removed nodes). With
 * `away`, lists only those that are not connected. */
static char **addresses_of(struct kl_call *call, bool away, size_t *n)
{
    const struct kl_node_view *node = call->node;
    const size_t all = node->nodes_n;
    char **addresses = kl_arena_array(call->arena, all, sizeof *addresses);

    for (size_t i = 0; addresses != NULL && i < all; i++) {
        if (!node->nodes[i].witness && (node->nodes[i].marks & KL_NODE_REMOVED) == 0 &&
            (!away || (node->nodes[i].node_id != node->node_id &&
                       !node->connected(node->ctx, node->nodes[i].node_id)))) {
            addresses[(*n)++] = kl_arena_text(call->arena, node->nodes[i].client_address);
        }
    }
    return addresses;
}

/* ---- unsealing ---- */

/* Verifies a share against its digest in the keyring. Each share is verified on its own, so an
 * unauthenticated client cannot invalidate the shares that were already entered. */
static enum kl_status check_share(struct kl_call *call, const Kluis__Store__KeyringRecord *record,
                                  const char *text, struct kl_share *share)
{
    const Kluis__Store__KeyringRecord__Seal *seal = record == NULL ? NULL : record->seal;
    uint8_t digest[KL_SHARE_DIGEST_LEN];
    const char *why = NULL;

    if (call->node->seal == NULL) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "share",
            "this node is a witness, which is never unsealed and accepts no shares");
    }
    if (kl_share_parse(kl_bytes_str(text), share, &why) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "share", why);
    }
    (void)snprintf(call->subject, sizeof call->subject, "share %u", (unsigned)share->number);
    if (record == NULL || kl_keyring_provider(record) != KL_SEAL_SHARES) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "share",
            record == NULL ? "this node has not received the cluster's keyring yet"
                           : "the cluster's seal does not use shares, as far as this node knows");
    }
    if (!kl_bytes_eq(kl_pb_view(seal->id), kl_bytes_of(share->set, sizeof share->set))) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "share",
                             "the share belongs to another set: it is from another cluster, or "
                             "from before a reseal");
    }
    if (share->number > seal->n_share_digests || kl_share_digest(share, digest) != KL_OK ||
        seal->share_digests[share->number - 1].len != sizeof digest ||
        CRYPTO_memcmp(seal->share_digests[share->number - 1].data, digest, sizeof digest) != 0) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "share",
            "the share has been altered: it does not match its digest in the keyring");
    }
    return KL_OK;
}

enum kl_status kl_plan_seal_unseal(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__UnsealRequest *req = (const void *)call->request;
    const struct kl_seal_view *seal = call->node->seal;
    Kluis__V1__UnsealResponse *r = kl_response(call);
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_share share = {.number = 0};
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_local_keyring(call, &record);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && req->share[0] != 0) {
        st = check_share(call, record, req->share, &share);
        if (st == KL_OK) {
            r->repeated = !seal->give(seal->ctx, &share);
            r->addresses = addresses_of(call, false, &r->n_addresses);
        }
    }
    st = st == KL_OK ? state_of(call, record, &r->state) : st;
    kl_wipe(&share, sizeof share);
    return st;
}

/* ---- status ---- */

static enum kl_status backup_keys_of(struct kl_call *call,
                                     const Kluis__Store__KeyringRecord *record,
                                     Kluis__V1__SealStatusResponse *r)
{
    const size_t older = record->n_older_geography_roots;
    enum kl_status st = KL_OK;

    r->backup_keys = kl_arena_messages(call->arena, &kluis__v1__backup_key__descriptor, older + 1);
    for (size_t i = 0; r->backup_keys != NULL && st == KL_OK && i <= older; i++) {
        Kluis__V1__BackupKey *key = r->backup_keys[r->n_backup_keys++];

        key->replaced_ms = i < older ? record->older_geography_roots[i]->replaced_ms : 0;
        st = kl_id_text(
            call->arena,
            i < older ? record->older_geography_roots[i]->id : record->geography_root_id, &key->id);
    }
    return r->backup_keys == NULL ? KL_NO_MEMORY : st;
}

static enum kl_status keyring_of(struct kl_call *call, const Kluis__Store__KeyringRecord *record,
                                 Kluis__V1__SealStatusResponse *r)
{
    const struct kl_node_view *node = call->node;
    struct kl_rotation_view rotation = {.root = 0};
    const Kluis__V1__SealStatusRequest *req = (const void *)call->request;
    char why[KL_PROBLEM_LINE_LEN] = "";

    r->revision = record->revision;
    r->root = record->roots[record->n_roots - 1]->version;
    r->root_ms = record->roots[record->n_roots - 1]->created_ms;
    r->older_roots = (uint32_t)record->n_roots - 1;
    r->handing_over = record->n_handovers != 0;
    if (record->seal != NULL) {
        r->share_count = (uint32_t)record->seal->n_share_digests;
        r->label = kl_arena_text(call->arena, record->seal->label);
    }
    if (node->at_restart != NULL && !req->keys_only) {
        node->at_restart(node->ctx, why, sizeof why);
    }
    if (node->seal != NULL) {
        node->seal->rotation(node->seal->ctx, &rotation);
    }
    if (r->older_roots != 0 && rotation.root == r->root &&
        kl_group_leader(node->group(node->ctx, 0)) == node->node_id) {
        r->groups = (uint32_t)kl_node_layout(node)->groups_n;
        r->groups_done = (uint32_t)rotation.groups_done;
        r->rewrapped = rotation.rewrapped;
        r->rotation_waits = kl_arena_text(call->arena, rotation.waits);
    }
    r->at_restart = kl_arena_text(call->arena, why);
    return backup_keys_of(call, record, r);
}

enum kl_status kl_plan_seal_status(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_seal_view *seal = call->node->seal;
    Kluis__V1__SealStatusResponse *r = kl_response(call);
    Kluis__Store__KeyringRecord *record = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_local_keyring(call, &record);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && seal != NULL) {
        /* Load the latest keyring first, so that the node never uses an older one than it
         * reports. */
        seal->follow(seal->ctx);
    }
    st = st == KL_OK ? state_of(call, record, &r->state) : st;
    if (st != KL_OK) {
        return st;
    }
    r->addresses = addresses_of(call, false, &r->n_addresses);
    r->away = addresses_of(call, true, &r->n_away);
    return record != NULL ? keyring_of(call, record, r) : KL_OK;
}

/* ---- changes of the keyring ---- */

static void describe_reseal(const Kluis__Store__KeyringRecord *record, Kluis__V1__ResealResponse *r)
{
    const size_t older = record->n_older_geography_roots;

    r->earlier_seal = kl_keyring_went_back(record);
    r->backups_refused = kl_keyring_backup_key_is_exposed(record);
    /* In a keyring from below feature level 12, only the times show that the key was kept. */
    r->backup_key_replaced =
        !r->backups_refused && older != 0 && record->seal != NULL &&
        record->older_geography_roots[older - 1]->replaced_ms >= record->seal->since_ms;
}

/* Builds the response to a keyring change. The response to a reseal is derived from the stored
 * keyring, so a retry gets the same response. */
static enum kl_status respond_changed(struct kl_call *call)
{
    ProtobufCMessage *r = kl_response(call);
    Kluis__Store__KeyringRecord *record = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : KL_OK;

    if (st == KL_OK && r->descriptor == &kluis__v1__reseal_response__descriptor) {
        st = kl_local_keyring(call, &record);
    }
    if (record != NULL) {
        describe_reseal(record, (Kluis__V1__ResealResponse *)r);
    }
    return st;
}

static enum kl_status everywhere(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes result, struct kl_plan *plan)
{
    (void)result;
    call->node->seal->follow(call->node->seal->ctx);
    plan->step = KL_STEP_REPLY;
    if (status != KL_OK) {
        /* The change is already committed, so return a status that tells clients that it may have
         * been applied. */
        return status == KL_TIMEOUT ? status : KL_UNAVAILABLE;
    }
    return respond_changed(call) == KL_OK ? KL_OK : KL_UNAVAILABLE;
}

static enum kl_status changed(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    if (st == KL_OK) {
        *plan = (struct kl_plan){
            .step = KL_STEP_WAIT, .start = kl_start_propagation, .then = everywhere};
    }
    return st;
}

typedef enum kl_status (*edit_fn)(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                                  struct kl_seal *seal);

/* Plans a change of the keyring, which `edit` makes. A retry of a completed call is answered before
 * any check, because its proof may be for a seal that has been replaced. */
static enum kl_status change(struct kl_call *call, edit_fn edit, struct kl_plan *plan)
{
    const struct kl_seal_view *view = call->node->seal;
    const bool own = !kl_method_writes(call->route->method);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__KeyringChange op = KLUIS__LOG__KEYRING_CHANGE__INIT;
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    struct kl_seal *seal = NULL;
    enum kl_status st = view == NULL ? KL_SEALED : KL_OK;

    st = st != KL_OK ? st : own ? KL_NOT_FOUND : kl_result_stored(call, &stored);
    if (st != KL_NOT_FOUND) {
        st = st == KL_OK ? changed(call, KL_OK, kl_buf_bytes(&stored), plan) : st;
        kl_buf_wipe(&stored);
        return st;
    }
    st = view->held(view->ctx, &seal);
    /* The record is read onto the heap, because the edits free and replace its parts. */
    st = st == KL_OK ? kl_core_keyring(&call->read->view, NULL, &op.keyring) : st;
    if (st == KL_OK && !kl_keyring_is_under(op.keyring, seal)) {
        /* Just after a reseal, this node may not have switched to the new seal yet. */
        st = KL_SEALED;
    }
    st = st == KL_OK ? edit(call, op.keyring, seal) : st;
    if (st == KL_OK) {
        op.keyring->revision++;
        command.op_case = KLUIS__LOG__COMMAND__OP_KEYRING_CHANGE;
        command.keyring_change = &op;
        st = kl_plan_propose(call, &command, own, own ? kl_answer_done : changed, plan);
    }
    kl_pb_wipe_free((ProtobufCMessage *)op.keyring, &kl_pb_allocator);
    kl_seal_free(seal);
    return st;
}

/* Adds a new backup key. If clusters share the key through geography_key_file, it is read from that
 * file instead of being generated. The record is unchanged after KL_ALREADY_EXISTS, KL_EXHAUSTED,
 * and KL_INVALID_ARGUMENT, for which `why` says what is wrong with the file. */
static enum kl_status add_backup_key(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                                     struct kl_seal *seal, char why[KL_SEAL_WHY_LEN])
{
    const struct kl_seal_view *view = call->node->seal;
    uint8_t key[KL_KEY_LEN];
    const enum kl_status shared = view->geography_key(view->ctx, key, why);
    const enum kl_status st =
        shared == KL_OK || shared == KL_NOT_FOUND
            ? kl_keyring_add_geography(record, seal, call->entropy, shared == KL_OK ? key : NULL,
                                       call->time_ms)
            : KL_INVALID_ARGUMENT;

    kl_wipe(key, sizeof key);
    return st;
}

/* ---- changing the seal ---- */

/* Checks the operator token that proves possession of the current seal. A caller who chooses the
 * next seal can read all data, so only a holder of the current seal may do so. */
static enum kl_status check_proof(struct kl_call *call, const struct kl_seal *seal,
                                  const char *proof)
{
    uint8_t key[KL_KEY_LEN];
    const bool proven =
        kl_operator_key(kl_seal_key(seal), key) == KL_OK &&
        kl_operator_token_is(key, KL_OPERATOR_LIFE_MS, kl_bytes_str(proof), call->login_ms);

    kl_wipe(key, sizeof key);
    return proven
               ? KL_OK
               : kl_call_reason(
                     call, KL_REASON_OPERATOR_PROOF_REQUIRED,
                     kl_call_field(call, KL_FORBIDDEN, "proof",
                                   "this operation needs a token that kluisd --operator-token made "
                                   "from the current seal in the last 15 minutes"));
}

enum kl_status kl_call_check_proof(struct kl_call *call, const char *proof)
{
    const struct kl_seal_view *view = call->node->seal;
    struct kl_seal *seal = NULL;
    enum kl_status st = view == NULL ? KL_SEALED : view->held(view->ctx, &seal);

    st = st == KL_OK ? check_proof(call, seal, proof) : st;
    kl_seal_free(seal);
    return st;
}

/* Builds the new seal from a complete set of shares, and stores the shares in `shares` in the order
 * of their numbers. */
static enum kl_status seal_of_shares(struct kl_call *call, const Kluis__V1__ResealRequest *req,
                                     struct kl_share *shares, struct kl_seal **out)
{
    const char *why = req->n_shares < 2 || req->n_shares > KL_SHARES_MAX
                          ? "a seal must have 2 to 32 shares"
                          : NULL;
    struct kl_share share = {.number = 0};

    for (size_t i = 0; why == NULL && i < req->n_shares; i++) {
        if (kl_share_parse(kl_bytes_str(req->shares[i]), &share, &why) != KL_OK) {
            break;
        }
        why = share.count != req->n_shares
                  ? "all shares of the set are needed, from share-1 to the last"
              : shares[share.number - 1].number != 0 ? "the same share was given twice"
                                                     : NULL;
        shares[share.number - 1] = share;
    }
    kl_wipe(&share, sizeof share);
    return why == NULL && kl_shares_combine(shares, req->n_shares, out, &why) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "shares", why);
}

static enum kl_status seal_of_hsm(struct kl_call *call, const char *label, struct kl_seal **out)
{
    const struct kl_seal_view *view = call->node->seal;
    char line[KL_SEAL_WHY_LEN] = "";

    if (strlen(label) > KL_SEAL_LABEL_MAX || kl_text_check(label, KL_SEAL_LABEL_MAX) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "label",
                             "the label must be text of at most 64 bytes");
    }
    return view->provided(view->ctx, KL_SEAL_PKCS11, label, out, line) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "provider", line);
}

static enum kl_status next_seal(struct kl_call *call, struct kl_share *shares,
                                struct kl_seal_description *to)
{
    const Kluis__V1__ResealRequest *req = (const void *)call->request;
    const char *why = NULL;
    enum kl_status st;

    if (strcmp(req->provider, kl_seal_provider_name(KL_SEAL_SHARES)) == 0) {
        to->provider = KL_SEAL_SHARES;
        to->shares = shares;
        return seal_of_shares(call, req, shares, &to->seal);
    }
    if (strcmp(req->provider, kl_seal_provider_name(KL_SEAL_FILE)) == 0) {
        to->provider = KL_SEAL_FILE;
        st = kl_seal_parse(kl_pb_view(req->file), &to->seal, &why);
        return st == KL_INVALID_ARGUMENT ? kl_call_field(call, st, "file", why) : st;
    }
    if (strcmp(req->provider, kl_seal_provider_name(KL_SEAL_PKCS11)) != 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "provider",
                             "the provider must be file, shares or pkcs11");
    }
    to->provider = KL_SEAL_PKCS11;
    to->label = req->label;
    return seal_of_hsm(call, req->label, &to->seal);
}

/* Records the replaced seal in the keyring, and adds a value key under the new seal. */
static enum kl_status leave_behind(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                                   const struct kl_seal *replaced, struct kl_seal *next)
{
    const size_t n = strlen(call->note);
    enum kl_status st = kl_keyring_note_earlier(record, replaced);
    bool back;

    st = st == KL_OK ? kl_keyring_add_value_key(record, next, call->entropy) : st;
    back = kl_keyring_went_back(record);
    call->alarming = back || st == KL_EXHAUSTED;
    if (call->alarming) {
        (void)snprintf(call->note + n, sizeof call->note - n, " warning=\"%s\"",
                       back ? "the cluster has used this seal before"
                            : "the limit of value keys is reached: the old seal and a copy of a "
                              "disk can decrypt later versions of existing objects");
    }
    return st == KL_EXHAUSTED ? KL_OK : st;
}

/* Replaces the backup key, which the old seal opens in every earlier recovery file. This is part of
 * the same command as the reseal, so no crash can separate the two. A leaked seal must always be
 * replaceable, so a key that cannot be replaced is marked instead, which stops backups. */
static enum kl_status replace_backup_key(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                                         struct kl_seal *next)
{
    const size_t n = strlen(call->note);
    char why[KL_SEAL_WHY_LEN];
    enum kl_status st = add_backup_key(call, record, next, why);

    (void)snprintf(call->note + n, sizeof call->note - n, " backup_key=%s",
                   st == KL_OK ? "replaced" : "kept");
    if (st != KL_INVALID_ARGUMENT && st != KL_ALREADY_EXISTS && st != KL_EXHAUSTED) {
        return st;
    }
    call->alarming = true;
    return kl_keyring_note_exposed(record);
}

static enum kl_status reseal(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                             struct kl_seal *seal)
{
    const Kluis__V1__ResealRequest *req = (const void *)call->request;
    const size_t size = KL_SHARES_MAX * sizeof(struct kl_share);
    struct kl_seal_description to = {.now_ms = call->time_ms};
    const size_t value_keys = record->n_value_keys;
    void *shares = NULL;
    enum kl_status st = check_proof(call, seal, req->proof);

    st = st == KL_OK ? kl_key_memory_new(size, &shares) : st;
    st = st == KL_OK ? next_seal(call, shares, &to) : st;
    if (st == KL_OK) {
        (void)snprintf(call->subject, sizeof call->subject, "%s", req->provider);
        (void)snprintf(call->note, sizeof call->note, "changed the seal provider=%s",
                       req->provider);
        st = kl_keyring_reseal(record, seal, call->entropy, &to);
        st = st == KL_OK ? leave_behind(call, record, seal, to.seal) : st;
    }
    if (st == KL_ALREADY_EXISTS || st == KL_EXHAUSTED) {
        st = kl_call_field(call, st == KL_EXHAUSTED ? st : KL_INVALID_ARGUMENT, "provider",
                           st == KL_EXHAUSTED
                               ? "the seal was changed 8 times in a row; wait 10 s and try again"
                               : "the new seal is the same as the current seal");
    }
    if (st == KL_OK) {
        st = replace_backup_key(call, record, to.seal);
    }
    st = st == KL_OK ? kl_reseal_checks_prepare(call, record, to.seal, value_keys) : st;
    kl_seal_free(to.seal);
    kl_key_memory_free(shares, size);
    return st;
}

enum kl_status kl_plan_seal_reseal(struct kl_call *call, struct kl_plan *plan)
{
    const enum kl_status st = change(call, reseal, plan);

    return st == KL_OK && plan->step == KL_STEP_PROPOSE ? kl_reseal_checks_run(call, plan) : st;
}

/* ---- rotation ---- */

static enum kl_status rotate_backup_key(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                                        struct kl_seal *seal)
{
    char why[KL_SEAL_WHY_LEN] = "";
    const enum kl_status st = add_backup_key(call, record, seal, why);

    if (st == KL_INVALID_ARGUMENT) {
        return kl_call_field(call, st, "backup_key", why);
    }
    if (st == KL_ALREADY_EXISTS) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "backup_key",
                             "geography_key_file holds the current or an earlier backup key; first "
                             "put a new key into that file on every node");
    }
    return st == KL_EXHAUSTED
               ? kl_call_field(
                     call, KL_TOO_LARGE, "backup_key",
                     "the cluster has reached the limit of 15 older backup keys; retire one first")
               : st;
}

static enum kl_status rotate(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                             struct kl_seal *seal)
{
    const Kluis__V1__RotateRequest *req = (const void *)call->request;
    const char *what = req->backup_key ? "backup key" : "root key";
    const enum kl_status st = req->backup_key
                                  ? rotate_backup_key(call, record, seal)
                                  : kl_keyring_add_root(record, seal, call->entropy, call->time_ms);

    (void)snprintf(call->subject, sizeof call->subject, "%s", what);
    (void)snprintf(call->note, sizeof call->note, "created a new %s", what);
    return st;
}

enum kl_status kl_plan_seal_rotate(struct kl_call *call, struct kl_plan *plan)
{
    return change(call, rotate, plan);
}

static enum kl_status retire(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                             struct kl_seal *seal)
{
    const Kluis__V1__RetireRequest *req = (const void *)call->request;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = check_proof(call, seal, req->proof);

    if (st != KL_OK) {
        return st;
    }
    if (strlen(req->id) != KL_ID_HEX_LEN || kl_hex_decode(req->id, id, sizeof id) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "id", "the key id must have 32 hex digits");
    }
    (void)snprintf(call->subject, sizeof call->subject, "backup key %s", req->id);
    (void)snprintf(call->note, sizeof call->note, "retired a backup key id=%s", req->id);
    st = kl_keyring_drop_geography(record, kl_bytes_of(id, sizeof id));
    return st == KL_NOT_FOUND ? kl_call_field(call, st, "id",
                                              "no older backup key has this id; only a key that "
                                              "has been replaced can be retired")
                              : st;
}

enum kl_status kl_plan_seal_retire(struct kl_call *call, struct kl_plan *plan)
{
    return change(call, retire, plan);
}

/* ---- importing backup keys from a recovery file ---- */

static enum kl_status seal_of_some_shares(struct kl_call *call,
                                          const Kluis__V1__RecoveryImportRequest *req,
                                          struct kl_seal **out)
{
    const size_t size = KL_SHARES_MAX * sizeof(struct kl_share);
    const char *why = "at most 32 shares can be given";
    void *memory = NULL;
    enum kl_status st =
        req->n_shares > KL_SHARES_MAX ? KL_INVALID_ARGUMENT : kl_key_memory_new(size, &memory);
    struct kl_share *shares = memory;

    for (size_t i = 0; st == KL_OK && i < req->n_shares; i++) {
        st = kl_share_parse(kl_bytes_str(req->shares[i]), &shares[i], &why);
    }
    st = st == KL_OK ? kl_shares_combine(shares, req->n_shares, out, &why) : st;
    kl_key_memory_free(memory, size);
    return st == KL_INVALID_ARGUMENT ? kl_call_field(call, st, "shares", why) : st;
}

/* Builds the seal that the request supplies to open the recovery file. *out stays NULL if the
 * request supplies none. */
static enum kl_status seal_of_import(struct kl_call *call, struct kl_seal **out)
{
    const Kluis__V1__RecoveryImportRequest *req = (const void *)call->request;
    const char *why = NULL;

    if ((req->seal_file.len != 0) + (req->n_shares != 0) + (req->label[0] != 0) > 1) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "seal_file",
                             "give only one of seal_file, shares and label");
    }
    if (req->seal_file.len != 0) {
        const enum kl_status st = kl_seal_parse(kl_pb_view(req->seal_file), out, &why);

        return st == KL_INVALID_ARGUMENT ? kl_call_field(call, st, "seal_file", why) : st;
    }
    if (req->n_shares != 0) {
        return seal_of_some_shares(call, req, out);
    }
    return req->label[0] != 0 ? seal_of_hsm(call, req->label, out) : KL_OK;
}

static enum kl_status refuse_import(struct kl_call *call, enum kl_status st)
{
    switch (st) {
    case KL_BLOB_MALFORMED:
        return kl_call_field(call, st, "file", "this is not a recovery file");
    case KL_BLOB_FORMAT:
        return kl_call_field(call, st, "file", "a newer release wrote this recovery file");
    case KL_BLOB_TRUNCATED:
    case KL_BLOB_TAMPERED:
        return kl_call_field(call, st, "file", "the recovery file is damaged");
    case KL_BLOB_GEOGRAPHY:
        return kl_call_field(call, st, "file", "the recovery file is from another geography");
    case KL_CRYPTO:
        return kl_call_field(call, KL_INVALID_ARGUMENT, "file",
                             "the recovery file was written under another seal; give the seal that "
                             "its cluster had at that time");
    case KL_NOT_FOUND:
        return kl_call_field(call, st, "key_id", "the recovery file does not hold this key");
    case KL_EXHAUSTED:
        return kl_call_field(call, KL_TOO_LARGE, "file",
                             "a cluster keeps at most 15 older backup keys; import single keys "
                             "with key_id, and retire those that are no longer needed");
    default:
        return st;
    }
}

/* Imports backup keys from a recovery file. It needs proof of the seal, because a person who knows
 * a backup key of this cluster can forge backups and backup cursors. */
static enum kl_status import(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                             struct kl_seal *seal)
{
    const Kluis__V1__RecoveryImportRequest *req = (const void *)call->request;
    const bool one = req->key_id[0] != 0;
    struct kl_recovery_file file;
    struct kl_seal *given = NULL;
    char cluster[KL_ID_HEX_LEN + 1];
    uint8_t id[KL_ID_LEN];
    enum kl_status st = check_proof(call, seal, req->proof);

    if (st == KL_OK && one &&
        (strlen(req->key_id) != KL_ID_HEX_LEN ||
         kl_hex_decode(req->key_id, id, sizeof id) != KL_OK)) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "key_id",
                           "the key id must have 32 hex digits");
    }
    st = st == KL_OK ? seal_of_import(call, &given) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_recovery_parse(kl_pb_view(req->file), &file);
    st = st == KL_OK && strcmp(file.geography, call->node->geography) != 0 ? KL_BLOB_GEOGRAPHY : st;
    st = st == KL_OK ? kl_recovery_import(record, seal, call->entropy, &file,
                                          given == NULL ? seal : given, one ? id : NULL)
                     : st;
    kl_seal_free(given);
    if (st != KL_OK) {
        return refuse_import(call, st);
    }
    kl_hex_encode(file.cluster_id, KL_ID_LEN, cluster);
    (void)snprintf(call->subject, sizeof call->subject, "recovery file %s", cluster);
    (void)snprintf(call->note, sizeof call->note, "backup keys were imported cluster=%s", cluster);
    return KL_OK;
}

enum kl_status kl_plan_recovery_import(struct kl_call *call, struct kl_plan *plan)
{
    return change(call, import, plan);
}

/* ---- keyring maintenance ---- */

static enum kl_status maintain(struct kl_call *call, Kluis__Store__KeyringRecord *record,
                               struct kl_seal *seal)
{
    const Kluis__V1__TendKeyringRequest *req = (const void *)call->request;
    const uint32_t root = record->roots[record->n_roots - 1]->version;

    (void)seal;
    if (req->revision != record->revision) {
        return KL_CHANGED;
    }
    if (req->handovers) {
        kl_keyring_drop_handovers(record);
    }
    if (req->roots) {
        kl_keyring_drop_roots(record, root);
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s",
                   req->roots ? "older root keys" : "older seals");
    (void)snprintf(call->note, sizeof call->note, "%s root=%u",
                   req->roots ? "destroyed the older root keys"
                              : "older seals can no longer unlock the keyring",
                   (unsigned)root);
    return KL_OK;
}

enum kl_status kl_plan_internal_tend_keyring(struct kl_call *call, struct kl_plan *plan)
{
    return change(call, maintain, plan);
}
