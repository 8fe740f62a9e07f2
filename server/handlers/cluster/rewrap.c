/*
 * Rewraps keys during a rotation, one batch per call: vault keys under a new root key, or object
 * keys under a new vault key. server/node/tasks/keyring/rotation.c makes the calls.
 */
#include "server/handlers/parts.h"

#include "common/formats/wrapped_key.h"
#include "server/core/move/move.h"
#include "server/core/records/store_keys.h"
#include "server/core/records/wrapped.h"

#include <stdio.h>

enum {
    /* keys per batch while the group is busy, because client writes wait for the whole batch */
    PACED = 16,
    SCANS_PER_KEY = 8, /* records that one batch may scan for each key that it may rewrap */
};

struct batch {
    struct kl_call *call;
    /* the vault whose object keys are rewrapped; NULL in a root key rotation */
    const Kluis__Store__VaultRecord *vault;
    uint32_t root;
    size_t max, scans_left, size;
    struct kl_key until; /* storage key of the last record that was processed */
    bool more;
    char waits[KL_SEAL_WHY_LEN];
    enum kl_status st;
    Kluis__Log__Rewrap op;
    struct taken {
        Kluis__Log__Rewrap__WrappedKey ciphertext;
        uint8_t key[KL_KEY_MAX];
        uint8_t old[KL_WRAPPED_KEY_CIPHERTEXT_LEN], fresh[KL_WRAPPED_KEY_CIPHERTEXT_LEN];
    } taken[KL_REWRAP_BATCH_MAX];
    Kluis__Log__Rewrap__WrappedKey *list[KL_REWRAP_BATCH_MAX];
};

/* ---- collecting a batch ---- */

/* Rewraps the key `old` and adds it to the batch. `old` is empty for the claim of a vault name,
 * which has no key to rewrap. */
static enum kl_status take(struct batch *b, const struct kl_wrapped *w, struct kl_bytes old)
{
    const struct kl_identity id = {
        .vault_id = w->vault_id, .object_id = w->object_id, .kind = w->kind};
    struct taken *t = &b->taken[b->op.n_ciphertexts];
    struct kl_buf fresh = KL_BUF(KL_WRAPPED_KEY_CIPHERTEXT_LEN);
    enum kl_status st = KL_OK;

    if (old.len != 0) {
        st = b->vault == NULL
                 ? kl_vault_key_rewrap(b->call->keyring, w->vault_id, old, &fresh)
                 : kl_object_key_rewrap(b->call->keyring, &id, kl_pb_view(b->vault->wrapped_key),
                                        old, &fresh);
    }
    if (st == KL_OK && old.len != 0) {
        memcpy(t->old, old.ptr, KL_WRAPPED_KEY_CIPHERTEXT_LEN);
        memcpy(t->fresh, fresh.ptr, KL_WRAPPED_KEY_CIPHERTEXT_LEN);
    }
    if (st == KL_OK) {
        kluis__log__rewrap__wrapped_key__init(&t->ciphertext);
        memcpy(t->key, w->key.ptr, w->key.len);
        t->ciphertext.key = (ProtobufCBinaryData){w->key.len, t->key};
        t->ciphertext.old = (ProtobufCBinaryData){old.len, t->old};
        t->ciphertext.fresh = (ProtobufCBinaryData){old.len, t->fresh};
        b->list[b->op.n_ciphertexts++] = &t->ciphertext;
        b->size += w->size;
    }
    kl_buf_wipe(&fresh);
    return st;
}

/* Adds the claim of a vault name to the batch, or sets b->waits if the rotation must wait. A vault
 * that is being created must reach its group before that group is scanned, and the group of every
 * vault must be scanned. */
static enum kl_status take_claim(struct batch *b, const struct kl_wrapped *w)
{
    if (!kl_node_has_group(b->call->node, w->claim->group)) {
        (void)snprintf(
            b->waits, sizeof b->waits,
            "vault %s is in group %u, which is missing from the metadata leader's configuration",
            w->claim->name, (unsigned)w->claim->group);
    } else if (w->ciphertexts.len != 0 && kl_wrapped_key_root(w->ciphertexts) < b->root) {
        (void)snprintf(b->waits, sizeof b->waits, "vault %s is still being created",
                       w->claim->name);
    }
    return b->waits[0] == 0 ? take(b, w, kl_bytes_of(NULL, 0)) : KL_OK;
}

static bool is_old(const struct batch *b, struct kl_bytes ciphertext)
{
    return b->vault == NULL ? kl_wrapped_key_root(ciphertext) < b->root
                            : kl_wrapped_key_generation(ciphertext) !=
                                  kl_wrapped_key_generation(kl_pb_view(b->vault->wrapped_key));
}

static bool scan_record(void *arg, const struct kl_wrapped *w)
{
    struct batch *b = arg;

    /* Fill at most half of the byte limit of the state machine: a record may hold two wrapped keys,
     * and may grow before the batch is applied. */
    b->more = b->scans_left == 0 || b->op.n_ciphertexts + 2 > b->max ||
              (b->size != 0 && b->size + 2 * w->size > KL_REWRAP_BYTES_MAX / 2);
    if (b->more) {
        return false;
    }
    b->scans_left--;
    if (w->claim != NULL) {
        b->st = take_claim(b, w);
    } else if (w->ciphertexts.len != 0 && !kl_wrapped_key_is(w->ciphertexts)) {
        b->st = KL_CORRUPT;
    }
    for (size_t at = 0; w->claim == NULL && b->st == KL_OK && at < w->ciphertexts.len;
         at += KL_WRAPPED_KEY_CIPHERTEXT_LEN) {
        const struct kl_bytes ciphertext =
            kl_bytes_of(w->ciphertexts.ptr + at, KL_WRAPPED_KEY_CIPHERTEXT_LEN);

        b->st = is_old(b, ciphertext) ? take(b, w, ciphertext) : KL_OK;
    }
    b->more = b->st != KL_OK || b->waits[0] != 0;
    if (!b->more) {
        memcpy(b->until.bytes, w->key.ptr, w->key.len);
        b->until.len = w->key.len;
    }
    return !b->more;
}

/* ---- one step of a rotation ---- */

static enum kl_status read_rekey(struct kl_call *call, struct kl_bytes vault_id,
                                 Kluis__Store__RekeyRecord **out)
{
    const enum kl_status st = kl_core_rekey(&call->read->view, vault_id, out);

    return st == KL_OK ? kl_arena_adopt(call->arena, *out) : st;
}

static enum kl_status propose(struct batch *b, kl_then_fn then, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    enum kl_status st;

    command.op_case = KLUIS__LOG__COMMAND__OP_REWRAP;
    command.rewrap = &b->op;
    st = kl_plan_propose(b->call, &command, true, then, plan);
    plan->upkeep = true;
    return st;
}

/* Sets b->waits if the old root key is still needed, by a backup of an earlier state or by a
 * replica that lacks the last rewrap entry. That replica might one day be the only surviving copy
 * of the group (kluisd recover), and its disk holds the old key anyway until it catches up. */
static void find_hindrance(struct batch *b, uint64_t index)
{
    const struct kl_node_view *node = b->call->node;
    struct kl_group_status status;

    kl_group_status(b->call->group, &status);
    if (kl_group_pins_before(b->call->group, index)) {
        (void)snprintf(b->waits, sizeof b->waits, "a backup of group %u is being read",
                       (unsigned)status.id);
    }
    for (size_t i = 0; i < status.members_n; i++) {
        const struct kl_group_member *m = &status.members[i];

        for (size_t k = 0;
             m->node_id != node->node_id && m->match_index < index && k < node->nodes_n; k++) {
            if (node->nodes[k].node_id == m->node_id) {
                (void)snprintf(b->waits, sizeof b->waits, "node %s is behind in group %u%s",
                               node->nodes[k].name, (unsigned)status.id,
                               node->connected(node->ctx, m->node_id)
                                   ? ""
                                   : " and is not connected; start it, or run kluis cluster "
                                     "remove-node or kluis region remove --lost if it is lost");
            }
        }
    }
}

/* Sets b->waits if a moving vault is hidden in this group with a key under an older root key. The
 * scan does not see that record, and the vault could appear behind it. The root floor keeps further
 * such records out, so the scan is complete if it starts after the last one is gone. */
static enum kl_status find_hidden(struct batch *b)
{
    const struct kl_view *view = &b->call->read->view;
    Kluis__Log__MoveTable *table = NULL;
    enum kl_status st = kl_move_table(view, &table);

    st = st == KL_OK ? kl_arena_adopt(b->call->arena, table) : st;
    for (size_t i = 0; st == KL_OK && i < table->n_moves; i++) {
        Kluis__Store__VaultRecord *vault = NULL;

        st = kl_move_hidden_vault(view, table->moves[i]->vault, &vault);
        if (st == KL_OK && is_old(b, kl_pb_view(vault->wrapped_key))) {
            (void)snprintf(b->waits, sizeof b->waits,
                           table->moves[i]->fenced
                               ? "vault %s has a fenced copy, which needs the old root key; run "
                                 "kluis vault list-copies, and resolve it"
                               : "vault %s is being moved",
                           vault->name);
        }
        kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    return st;
}

/* Plans one step of a root key rotation in this group. The group is done when a step finds no more
 * keys to rewrap and no backup or replica still needs the old key. */
static enum kl_status step_of_root(struct batch *b, const Kluis__V1__RewrapRequest *req,
                                   struct kl_plan *plan)
{
    struct kl_call *call = b->call;
    Kluis__V1__RewrapResponse *r = kl_response(call);
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(&call->read->view, call->arena, &group);
    const bool fenced = st == KL_OK && group->root_floor >= req->root;
    const uint64_t last_step = fenced ? group->rewrapped_index : 0;

    if (st != KL_OK || kl_keyring_root(call->keyring) < req->root) {
        return st != KL_OK ? st : KL_SEALED;
    }
    b->root = b->op.root_floor = req->root;
    if (!fenced) {
        return propose(b, kl_answer_done, plan);
    }
    st = find_hidden(b);
    b->more = b->waits[0] != 0;
    if (st == KL_OK && !b->more) {
        st = kl_core_under_root(&call->read->view, kl_pb_view(req->after), scan_record, b);
    }
    st = st == KL_OK ? b->st : st;
    if (!b->more && b->op.n_ciphertexts == 0) {
        find_hindrance(b, last_step);
    }
    r->waits = kl_arena_text(call->arena, b->waits);
    r->after = kl_arena_bytes(call->arena,
                              b->until.len == 0 ? kl_pb_view(req->after) : kl_key_bytes(&b->until));
    r->count = req->group == 0 ? 0 : (uint32_t)b->op.n_ciphertexts;
    r->done = !b->more && b->waits[0] == 0 && b->op.n_ciphertexts == 0;
    return st == KL_OK && b->op.n_ciphertexts != 0 ? propose(b, kl_answer_done, plan) : st;
}

static enum kl_status step_of_vault(struct batch *b, struct kl_bytes vault_id, struct kl_plan *plan)
{
    struct kl_call *call = b->call;
    Kluis__Store__RekeyRecord *rekey = NULL;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st =
        vault_id.len == KL_ID_LEN ? read_rekey(call, vault_id, &rekey) : KL_INVALID_ARGUMENT;

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = kl_core_vault(&call->read->view, call->arena, rekey->vault, KL_WANT_ANY, &vault);
    if (st == KL_OK && kl_bytes_eq(kl_pb_view(vault->vault_id), kl_pb_view(rekey->vault_id))) {
        b->vault = vault;
        st = kl_core_under_vault(&call->read->view, kl_pb_view(vault->vault_id),
                                 kl_pb_view(rekey->after), scan_record, b);
        st = st == KL_OK ? b->st : st;
    }
    if (st == KL_OK || st == KL_VAULT_NOT_FOUND) {
        b->op.vault_id = rekey->vault_id;
        b->op.generation = rekey->generation;
        b->op.after = rekey->after;
        b->op.until = (ProtobufCBinaryData){b->more ? b->until.len : 0, b->until.bytes};
        st = propose(b, kl_answer_done, plan);
    }
    if (st == KL_OK && !b->more && b->vault != NULL) {
        (void)snprintf(call->note, sizeof call->note, "destroyed the old key of a vault vault=%s",
                       rekey->vault);
    }
    return st;
}

enum kl_status kl_plan_internal_rewrap(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RewrapRequest *req = (const void *)call->request;
    Kluis__V1__RewrapResponse *r = kl_response(call);
    struct batch *b = r == NULL ? NULL : kl_arena_alloc(call->arena, sizeof *b);
    enum kl_status st;

    if (b == NULL) {
        return KL_NO_MEMORY;
    }
    b->call = call;
    b->max = kl_group_in_demand(call->group) ? PACED : KL_REWRAP_BATCH_MAX;
    b->scans_left = b->max * SCANS_PER_KEY;
    kluis__log__rewrap__init(&b->op);
    b->op.ciphertexts = b->list;
    plan->step = KL_STEP_REPLY;
    st = req->root != 0 ? step_of_root(b, req, plan)
                        : step_of_vault(b, kl_pb_view(req->vault_id), plan);
    kl_arena_discard(call->arena, b);
    return st;
}

/* ---- rotating the key of one vault ---- */

enum kl_status kl_plan_seal_rotate_vault(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RotateVaultRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultRekey op = KLUIS__LOG__VAULT_REKEY__INIT;
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_buf wrapped = KL_BUF(KL_WRAPPED_KEY_CIPHERTEXT_LEN);
    enum kl_status st = kl_read_vault(call, req->name, KL_WANT_LIVE, &vault);

    if (st != KL_OK) {
        return st;
    }
    /* Two wrapped keys mean that a rotation is already in progress. */
    if (vault->wrapped_key.len != KL_WRAPPED_KEY_CIPHERTEXT_LEN) {
        return kl_answer_ok(call, plan);
    }
    st = kl_vault_key_next(call->keyring, kl_pb_view(vault->vault_id),
                           kl_pb_view(vault->wrapped_key), &wrapped);
    op.vault = vault->name;
    op.vault_id = vault->vault_id;
    op.wrapped_key = kl_pb_data(kl_buf_bytes(&wrapped));
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_REKEY;
    command.vault_rekey = &op;
    st = st == KL_OK ? kl_plan_propose(call, &command, false, kl_answer_done, plan) : st;
    kl_buf_wipe(&wrapped);
    return st;
}

enum kl_status kl_plan_seal_vault_key(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultKeyRequest *req = (const void *)call->request;
    Kluis__V1__VaultKeyResponse *r = kl_response(call);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__RekeyRecord *rekey = NULL;
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_read_vault(call, req->name, KL_WANT_LIVE, &vault);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        r->rotations = kl_wrapped_key_generation(kl_pb_view(vault->wrapped_key));
        r->root = kl_wrapped_key_root(kl_pb_view(vault->wrapped_key));
        st = read_rekey(call, kl_pb_view(vault->vault_id), &rekey);
        r->rotating = st == KL_OK;
        r->rewrapped = st == KL_OK ? rekey->rewrapped : 0;
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    return st;
}
