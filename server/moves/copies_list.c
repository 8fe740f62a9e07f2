/* Lists what one group knows about the places of vaults; see copies.h. */
#include "server/moves/copies.h"

#include "common/alloc.h"
#include "server/core/move/move.h"
#include "server/core/moves.h"

#include <stdio.h>
#include <string.h>

struct lister {
    const struct kl_view *view;
    uint16_t group;
    size_t records; /* The number of records that this page may still read. */
    kl_copy_fn fn;
    void *arg;
    struct kl_buf *next;
    enum kl_status st;
};

static struct kl_bytes bytes_of(ProtobufCBinaryData data)
{
    return kl_bytes_of(data.data, data.len);
}

/* Completes a fact and reports it. A state that a move could not begin has no claim id. */
static enum kl_status report(const struct lister *l, struct kl_copy *fact, const char *vault,
                             struct kl_bytes claim_id)
{
    (void)snprintf(fact->vault, sizeof fact->vault, "%s", vault);
    if (claim_id.len == KL_ID_LEN) {
        memcpy(fact->claim_id, claim_id.ptr, KL_ID_LEN);
    }
    fact->group = l->group;
    return l->fn(l->arg, fact);
}

/* ---- vault groups ---- */

static struct kl_copy describe(uint16_t group, const Kluis__Log__MoveState *state)
{
    struct kl_copy fact = {
        .kind = KL_COPY_TRACE, .owner = group, .epoch = state->epoch, .sweeping = state->sweeping};

    if (state->fenced) {
        fact.kind = KL_COPY_FENCED;
    } else if (state->phase == KL_MOVE_PHASE(STAGING)) {
        fact.kind = kl_move_is_complete(state) ? KL_COPY_STAGED : KL_COPY_PARTIAL;
        fact.journal = state->cursor->journal;
    } else if (state->phase == KL_MOVE_PHASE(SWITCHED) || state->phase == KL_MOVE_PHASE(MOVED)) {
        fact.kind = state->phase == KL_MOVE_PHASE(SWITCHED) ? KL_COPY_SWITCHED : KL_COPY_TRACE;
        fact.owner = (uint16_t)(state->peer % KL_GROUPS_MAX);
        fact.rank = 2 * state->epoch + 1;
        fact.journal = state->journal;
    } else if (state->phase == KL_MOVE_PHASE(ACTIVE)) {
        fact.rank = 2 * state->epoch + 1;
    } else if (state->phase != KL_MOVE_PHASE(DISCARDED) && state->vault_id.len != 0) {
        fact.rank = 2 * state->epoch; /* The move began here, so the vault was here. */
    }
    return fact;
}

static enum kl_status list_state(const struct lister *l, const Kluis__Log__MoveState *state)
{
    struct kl_copy fact = describe(l->group, state);

    return report(l, &fact, state->vault, bytes_of(state->claim_id));
}

static enum kl_status list_vault(const struct lister *l, const Kluis__Store__VaultRecord *vault)
{
    struct kl_copy fact = {
        .kind = KL_COPY_SERVED, .owner = l->group, .created_ms = vault->created_ms};
    Kluis__Log__MoveState *state = NULL;
    const enum kl_status st = kl_move_state(l->view, vault->name, &state);

    if (st == KL_OK) {
        fact.kind = state->phase == KL_MOVE_PHASE(COPYING) ? KL_COPY_LEAVING : KL_COPY_SERVED;
        fact.epoch = state->epoch;
        kl_pb_wipe_free(&state->base, &kl_pb_allocator);
    }
    return st == KL_OK || st == KL_NOT_FOUND
               ? report(l, &fact, vault->name, kl_vault_claim_id(vault))
               : st;
}

static enum kl_status list_purge(const struct lister *l, const Kluis__Store__OutboxRecord *purge)
{
    struct kl_copy fact = {.kind = KL_COPY_PURGED};

    return report(l, &fact, purge->name, bytes_of(purge->vault_id));
}

static enum kl_status list_table(const struct lister *l)
{
    Kluis__Log__MoveTable *table = NULL;
    enum kl_status st = kl_move_table(l->view, &table);

    for (size_t i = 0; st == KL_OK && i < table->n_moves; i++) {
        st = list_state(l, table->moves[i]);
    }
    kl_pb_wipe_free((ProtobufCMessage *)table, &kl_pb_allocator);
    return st;
}

/* ---- the metadata group ---- */

static enum kl_status list_claim(const struct lister *l, const Kluis__Store__ClaimRecord *claim)
{
    struct kl_copy fact = {
        .kind = claim->state == KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED ? KL_COPY_CLAIM
                                                                           : KL_COPY_PENDING,
        .owner = (uint16_t)(claim->group % KL_GROUPS_MAX),
        .rank = 2 * claim->move_epoch + 1,
        .epoch = claim->move_epoch,
        .created_ms = claim->claimed_ms,
    };

    return report(l, &fact, claim->name, bytes_of(claim->vault_id));
}

static enum kl_status list_moves(const struct lister *l)
{
    Kluis__Store__MovesRecord *moves = NULL;
    enum kl_status st = kl_core_moves(l->view, &moves);

    for (size_t i = 0; st == KL_OK && i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *move = moves->moves[i];
        struct kl_copy fact = {
            .kind = move->phase == KL_MOVE_IS(CLEANING)     ? KL_COPY_CLEANING
                    : move->phase == KL_MOVE_IS(DISCARDING) ? KL_COPY_DISCARDING
                                                            : KL_COPY_MOVING,
            .owner = (uint16_t)(move->to_group % KL_GROUPS_MAX),
            .source = (uint16_t)(move->from_group % KL_GROUPS_MAX),
            .epoch = move->epoch,
        };

        if (!kl_move_has_ended(move)) {
            st = report(l, &fact, move->vault, bytes_of(move->claim_id));
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
    return st;
}

/* ---- pages ---- */

/* The key families are those of server/core/records/store_keys.h. */
static bool visit(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct lister *l = arg;
    const uint8_t family = key.ptr[0];
    const ProtobufCMessageDescriptor *type =
        family == 'V'   ? &kluis__log__move_state__descriptor
        : family == 'v' ? &kluis__store__vault_record__descriptor
        : family == 'x' ? &kluis__store__outbox_record__descriptor
                        : &kluis__store__claim_record__descriptor;
    void *record;

    if (l->records == 0) {
        l->st = kl_buf_put(l->next, key.ptr, key.len);
        return false;
    }
    l->records--;
    record = protobuf_c_message_unpack(type, &kl_pb_allocator, value.len, value.ptr);
    l->st = record == NULL  ? KL_NO_MEMORY
            : family == 'V' ? list_state(l, record)
            : family == 'v' ? list_vault(l, record)
            : family == 'x' ? list_purge(l, record)
                            : list_claim(l, record);
    kl_pb_wipe_free(record, &kl_pb_allocator);
    return l->st == KL_OK;
}

enum kl_status kl_copies_list(const struct kl_view *view, uint16_t group, struct kl_bytes after,
                              size_t records, kl_copy_fn fn, void *arg, struct kl_buf *next)
{
    struct lister l = {view, group, records, fn, arg, next, KL_OK};
    enum kl_status st = after.len != 0 ? KL_OK : group == 0 ? list_moves(&l) : list_table(&l);

    kl_buf_clear(next);
    for (const char *f = group == 0 ? "d" : "Vvx"; st == KL_OK && *f != 0 && next->len == 0; f++) {
        const uint8_t bounds[] = {(uint8_t)*f, (uint8_t)(*f + 1)};

        if (after.len == 0 || after.ptr[0] <= bounds[0]) {
            const bool within = after.len != 0 && after.ptr[0] == bounds[0];

            st = view->scan(view->ctx, within ? after : kl_bytes_of(bounds, 1),
                            kl_bytes_of(bounds + 1, 1), visit, &l);
            st = st == KL_OK ? l.st : st;
        }
    }
    return st;
}
