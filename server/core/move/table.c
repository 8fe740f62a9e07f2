/*
 * Stores the states of moves and their journals. The unfinished moves of a group share one record,
 * which each log entry reads once, so commands for other vaults need no further reads. A finished
 * move keeps a record under its vault's name. That record tells where the vault went, and makes
 * late steps of the move harmless.
 */
#include "server/core/move/parts.h"

#include "common/alloc.h"
#include "server/core/query/query.h"

enum { DELAY_LEN = 8 };

bool kl_move_is_open(const Kluis__Log__MoveState *move)
{
    return move->sweeping || move->phase == KL_MOVE_PHASE(COPYING) ||
           move->phase == KL_MOVE_PHASE(SWITCHED) || move->phase == KL_MOVE_PHASE(STAGING);
}

bool kl_move_is_elsewhere(const Kluis__Log__MoveState *state)
{
    return state->phase == KL_MOVE_PHASE(SWITCHED) || state->phase == KL_MOVE_PHASE(MOVED) ||
           state->phase == KL_MOVE_PHASE(STAGING) || state->phase == KL_MOVE_PHASE(DISCARDED);
}

bool kl_move_is_still(const Kluis__Log__MoveState *move, uint64_t time_ms)
{
    return move != NULL && (move->phase == KL_MOVE_PHASE(COPYING) ? time_ms < move->frozen_until_ms
                                                                  : kl_move_is_elsewhere(move));
}

/* Checks the fields from which store keys are built. */
static bool state_valid(const Kluis__Log__MoveState *move)
{
    return kl_vault_name_check(move->vault, NULL) == KL_OK &&
           (!kl_move_is_open(move) || (kl_is_id(move->vault_id) && kl_is_id(move->claim_id))) &&
           (move->phase != KL_MOVE_PHASE(STAGING) || move->cursor != NULL) &&
           (move->cursor == NULL || move->cursor->compared.len < KL_KEY_MAX) &&
           move->swept.len < KL_KEY_MAX;
}

static bool table_valid(const Kluis__Log__MoveTable *table)
{
    for (size_t i = 0; i < table->n_moves; i++) {
        if (!state_valid(table->moves[i])) {
            return false;
        }
    }
    return true;
}

/* Returns the position of the vault's move in the table, or table->n_moves. */
static size_t position_of(const Kluis__Log__MoveTable *table, const char *vault)
{
    const struct kl_key sought = kl_key_move(vault);
    size_t i = 0;

    for (; i < table->n_moves; i++) {
        const struct kl_key key = kl_key_move(table->moves[i]->vault);

        if (kl_bytes_eq(kl_key_bytes(&key), kl_key_bytes(&sought))) {
            break;
        }
    }
    return i;
}

Kluis__Log__MoveState *kl_move_in(const Kluis__Log__MoveTable *table, struct kl_bytes id)
{
    for (size_t i = 0; table != NULL && id.len == KL_ID_LEN && i < table->n_moves; i++) {
        Kluis__Log__MoveState *move = table->moves[i];

        if (kl_bytes_eq(id, kl_pb_bytes(move->vault_id)) ||
            kl_bytes_eq(id, kl_pb_bytes(move->claim_id))) {
            return move;
        }
    }
    return NULL;
}

/* ---- In a transaction ---- */

Kluis__Log__MoveState *kl_move_of(const struct kl_txn *txn, struct kl_bytes id)
{
    return kl_move_in(txn->moves, id);
}

Kluis__Log__MoveState *kl_move_named(const struct kl_txn *txn, const char *vault)
{
    size_t i;

    if (txn->moves == NULL || vault == NULL || kl_vault_name_check(vault, NULL) != KL_OK) {
        return NULL;
    }
    i = position_of(txn->moves, vault);
    return i < txn->moves->n_moves ? txn->moves->moves[i] : NULL;
}

enum kl_status kl_moves_load(struct kl_txn *txn)
{
    struct kl_bytes value;
    enum kl_status st =
        kl_log_level(txn) < KL_LEVEL_14 ? KL_NOT_FOUND : kl_txn_get(txn, kl_key_moves(), &value);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    txn->moves = kluis__log__move_table__unpack(&txn->moves_memory.allocator, value.len, value.ptr);
    if (txn->moves == NULL || !table_valid(txn->moves)) {
        return txn->moves_memory.no_memory ? KL_NO_MEMORY : KL_CORRUPT;
    }
    return KL_OK;
}

void kl_moves_finish(struct kl_txn *txn)
{
    Kluis__Log__MoveTable *table = txn->moves;
    size_t open = 0;

    if (!txn->moves_changed) {
        return;
    }
    txn->moves = NULL;
    for (size_t i = 0; i < table->n_moves; i++) {
        Kluis__Log__MoveState *move = table->moves[i];

        if (kl_move_is_open(move)) {
            table->moves[open++] = move;
        } else {
            kl_txn_store(txn, kl_key_move(move->vault), &move->base);
        }
    }
    table->n_moves = open;
    if (open == 0) {
        kl_txn_del(txn, kl_key_moves());
    } else {
        kl_txn_store(txn, kl_key_moves(), &table->base);
    }
}

enum kl_status kl_move_load(struct kl_txn *txn, const char *vault, Kluis__Log__MoveState **out)
{
    enum kl_status st;

    *out = kl_move_named(txn, vault);
    if (*out != NULL) {
        return KL_OK;
    }
    st = kl_txn_load(txn, kl_key_move(vault), &kluis__log__move_state__descriptor, out);
    /* Open moves and fenced copies belong in the table, where their steps change them. */
    if (st == KL_OK && (!state_valid(*out) || kl_move_is_open(*out) || (*out)->fenced)) {
        return KL_CORRUPT;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Adds a place at the end of the transaction's table. */
static enum kl_status grow_table(struct kl_txn *txn)
{
    const size_t n = txn->moves == NULL ? 0 : txn->moves->n_moves;
    Kluis__Log__MoveTable *table = kl_arena_alloc(&txn->moves_memory, sizeof *table);
    Kluis__Log__MoveState **moves =
        kl_arena_alloc(&txn->moves_memory, (n + 1) * sizeof(Kluis__Log__MoveState *));

    if (table == NULL || moves == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        moves[i] = txn->moves->moves[i];
    }
    kluis__log__move_table__init(table);
    table->moves = moves;
    table->n_moves = n + 1;
    txn->moves = table;
    return KL_OK;
}

enum kl_status kl_move_save(struct kl_txn *txn, Kluis__Log__MoveState **move)
{
    const size_t len = kluis__log__move_state__get_packed_size(*move);
    const size_t i = txn->moves == NULL ? 0 : position_of(txn->moves, (*move)->vault);
    uint8_t *packed = kl_arena_alloc(&txn->arena, len + 1);
    Kluis__Log__MoveState *copy;

    if (packed == NULL) {
        return KL_NO_MEMORY;
    }
    (void)kluis__log__move_state__pack(*move, packed);
    copy = kluis__log__move_state__unpack(&txn->moves_memory.allocator, len, packed);
    if (copy == NULL ||
        ((txn->moves == NULL || i == txn->moves->n_moves) && grow_table(txn) != KL_OK)) {
        return KL_NO_MEMORY;
    }
    txn->moves->moves[i] = copy;
    txn->moves_changed = true;
    *move = copy;
    return KL_OK;
}

void kl_move_note(struct kl_txn *txn, Kluis__Log__MoveState *move, struct kl_bytes key)
{
    if (move != NULL && move->phase == KL_MOVE_PHASE(COPYING)) {
        assert(key.len != 0 && key.len < KL_KEY_MAX);
        txn->moves_changed = true;
        kl_txn_put(txn, kl_key_journal(kl_pb_bytes(move->vault_id), move->journal++), key);
    }
}

void kl_move_written(struct kl_txn *txn, struct kl_bytes store_key, const struct kl_bytes *value)
{
    for (size_t i = 0; txn->moves != NULL && kl_move_kinds[i] != NULL; i++) {
        if (kl_move_kinds[i]->written != NULL) {
            kl_move_kinds[i]->written(txn, store_key, value);
        }
    }
}

static enum kl_status delay_of(enum kl_status found, struct kl_bytes value, uint64_t *delay_ms)
{
    if (found == KL_OK && value.len != DELAY_LEN) {
        return KL_CORRUPT;
    }
    *delay_ms = found == KL_OK ? kl_get_be64(value.ptr) : 0;
    return found == KL_NOT_FOUND ? KL_OK : found;
}

bool kl_purge_is_early(struct kl_txn *txn, struct kl_bytes vault_id, uint64_t purge_ms)
{
    const Kluis__Store__ClockRecord *clock = kl_txn_clock(txn);
    struct kl_bytes value = {NULL, 0};
    uint64_t delay_ms = 0;
    enum kl_status st;

    if (clock != NULL && (clock->restored_ms != 0 || clock->next_purge.len != 0)) {
        return true; /* The deadline may still be postponed (server/core/calendar.h). */
    }
    if (txn->time_ms < purge_ms || txn->time_ms - purge_ms >= KL_CLOCK_SKEW_MS ||
        kl_log_level(txn) < KL_LEVEL_14) {
        return txn->time_ms < purge_ms;
    }
    st = kl_txn_get(txn, kl_key_purge_delay(vault_id), &value);
    st = delay_of(st, value, &delay_ms);
    txn->fault = txn->fault == KL_OK ? st : txn->fault;
    return st != KL_OK || txn->time_ms - purge_ms < delay_ms;
}

/* ---- Queries ---- */

enum kl_status kl_move_purge_delay(const struct kl_view *view, struct kl_bytes vault_id,
                                   uint64_t *delay_ms)
{
    const struct kl_key key = kl_key_purge_delay(vault_id);
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = view->get(view->ctx, kl_key_bytes(&key), &value);

    st = delay_of(st, kl_buf_bytes(&value), delay_ms);
    kl_buf_wipe(&value);
    return st;
}

enum kl_status kl_move_table(const struct kl_view *view, Kluis__Log__MoveTable **out)
{
    const ProtobufCMessageDescriptor *type = &kluis__log__move_table__descriptor;
    Kluis__Log__MoveTable *table = NULL;
    enum kl_status st = kl_query_load(view, kl_key_moves(), type, &table);

    st = st == KL_NOT_FOUND ? kl_query_unpack(type, kl_bytes_of("", 0), &table) : st;
    if (st == KL_OK && !table_valid(table)) {
        kl_pb_wipe_free(&table->base, &kl_pb_allocator);
        return KL_CORRUPT;
    }
    *out = st == KL_OK ? table : *out;
    return st;
}

enum kl_status kl_move_state(const struct kl_view *view, const char *vault,
                             Kluis__Log__MoveState **out)
{
    Kluis__Log__MoveTable *table = NULL;
    Kluis__Log__MoveState *move = NULL;
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st =
        kl_vault_name_check(vault, NULL) == KL_OK ? kl_move_table(view, &table) : KL_NOT_FOUND;
    const size_t i = st == KL_OK ? position_of(table, vault) : 0;

    if (st == KL_OK && i < table->n_moves) {
        move = table->moves[i];
        table->moves[i] = table->moves[--table->n_moves];
    } else if (st == KL_OK) {
        st = kl_query_load(view, kl_key_move(vault), &kluis__log__move_state__descriptor, &move);
    }
    st = st == KL_OK ? kl_core_applied(view, NULL, &applied) : st;
    if (st == KL_OK) {
        move->time_ms = applied->time_ms;
        *out = move;
        move = NULL;
    }
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)move, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)table, &kl_pb_allocator);
    return st;
}

enum kl_status kl_move_hidden_vault(const struct kl_view *view, const char *vault,
                                    Kluis__Store__VaultRecord **out)
{
    if (kl_vault_name_check(vault, NULL) != KL_OK) {
        return KL_NOT_FOUND;
    }
    return kl_query_load(view, kl_key_vault_hidden(vault), &kluis__store__vault_record__descriptor,
                         out);
}
