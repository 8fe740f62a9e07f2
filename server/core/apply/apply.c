/*
 * Applies one Raft log entry to the state of a group, in three steps:
 *   1. Remove expired request ids.
 *   2. Run each command through the common checks, then through its function in the table `rows`.
 *   3. Write the entry's request ids, its events, the state of moves and the AppliedRecord.
 *
 * A command must produce exactly the same bytes, in the store and in its result, in every release
 * that knows it. Otherwise replicas would diverge permanently. Any change in behaviour needs a new
 * feature level; level.h has the rules.
 */
#include "server/core/apply/apply.h"

#include "server/core/core.h"

#include "common/alloc.h"
#include "server/core/apply/guard.h"
#include "server/core/apply/topology.h"
#include "server/core/entry.h"
#include "server/core/move/apply.h"

#include <assert.h>

struct row {
    bool needs_group; /* the command is refused until GroupInit has been applied */
    /* The maximum size of the packed command, so that its data fits in a record. */
    size_t command_max;
    kl_apply_fn apply;
};

#define ROW(name, needs, max, fn) [KLUIS__LOG__COMMAND__OP_##name] = {(needs), (max), (fn)}

static const struct row rows[] = {
    ROW(GROUP_INIT, false, KL_RECORD_MAX, kl_apply_group_init),
    ROW(NODE_REGISTER, false, KL_RECORD_MAX, kl_apply_node_register),
    ROW(NODE_ADD, false, KL_RECORD_MAX, kl_apply_node_add),
    ROW(NODE_MARK, false, KL_RECORD_MAX, kl_apply_node_mark),
    ROW(LEVEL_RAISE, true, KL_RECORD_MAX, kl_apply_level_raise),
    ROW(NODE_LEVEL, true, KL_RECORD_MAX, kl_apply_node_level),
    ROW(TOPOLOGY_PUT, true, KL_RECORD_MAX, kl_apply_topology_put),
    ROW(KEYRING_PUT, false, KL_RECORD_MAX, kl_apply_keyring_put),
    ROW(KEYRING_CHANGE, true, KL_RECORD_MAX, kl_apply_keyring_change),
    ROW(REWRAP, true, KL_COMMAND_MAX, kl_apply_rewrap),
    ROW(VAULT_REKEY, true, KL_RECORD_MAX, kl_apply_vault_rekey),
    ROW(STATE_PIN, true, KL_RECORD_MAX, kl_apply_state_pin),
    ROW(VAULT_CLAIM, true, KL_RECORD_MAX, kl_apply_vault_claim),
    ROW(MOVE_UPDATE, true, KL_RECORD_MAX, kl_apply_move_update),
    ROW(VAULT_CONFIRM, true, KL_RECORD_MAX, kl_apply_vault_confirm),
    ROW(VAULT_RELEASE, true, KL_RECORD_MAX, kl_apply_vault_release),
    ROW(VAULT_CREATE, true, KL_RECORD_MAX, kl_apply_vault_create),
    ROW(VAULT_UPDATE, true, KL_RECORD_MAX, kl_apply_vault_update),
    ROW(VAULT_DELETE, true, KL_RECORD_MAX, kl_apply_vault_delete),
    ROW(VAULT_RECOVER, true, KL_RECORD_MAX, kl_apply_vault_recover),
    ROW(VAULT_PURGE, true, KL_RECORD_MAX, kl_apply_vault_purge),
    ROW(OUTBOX_DONE, false, KL_RECORD_MAX, kl_apply_outbox_done),
    ROW(VAULT_STAGE, true, KL_COMMAND_MAX, kl_apply_vault_stage),
    ROW(VAULT_SWAP, true, KL_RECORD_MAX, kl_apply_vault_swap),
    ROW(RESTORE_FENCE, true, KL_RECORD_MAX, kl_apply_restore_fence),
    ROW(BACKUP_FAILED, true, KL_RECORD_MAX, kl_apply_backup_failed),
    ROW(OBJECT_SET, true, KL_RECORD_MAX, kl_apply_object_set),
    ROW(OBJECT_UPDATE, true, KL_RECORD_MAX, kl_apply_object_update),
    ROW(OBJECT_DELETE, true, KL_RECORD_MAX, kl_apply_object_delete),
    ROW(OBJECT_RECOVER, true, KL_RECORD_MAX, kl_apply_object_recover),
    ROW(OBJECT_PURGE, true, KL_RECORD_MAX, kl_apply_object_purge),
    ROW(OBJECT_POLICY, true, KL_RECORD_MAX, kl_apply_object_policy),
    ROW(OBJECT_ACTED, true, KL_RECORD_MAX, kl_apply_object_acted),
    ROW(ITEM_PUT, true, KL_RECORD_MAX, kl_apply_item_put),
    ROW(ITEM_DELETE, true, KL_RECORD_MAX, kl_apply_item_delete),
    ROW(ITEMS_CHANGE, true, KL_COMMAND_MAX, kl_apply_items_change),
    ROW(VERSIONS_DELETE, true, KL_RECORD_MAX, kl_apply_versions_delete),
    ROW(VERSION_RECOVER, true, KL_RECORD_MAX, kl_apply_version_recover),
    ROW(VERSION_PURGE, true, KL_RECORD_MAX, kl_apply_version_purge),
    ROW(KEY_USED, true, KL_RECORD_MAX, kl_apply_key_used),
    ROW(RESTORE_STAGE, true, KL_COMMAND_MAX, kl_apply_restore_stage),
    ROW(RESTORE_COMMIT, true, KL_RECORD_MAX, kl_apply_restore_commit),
    ROW(PURGE_DUE, false, KL_COMMAND_MAX, kl_apply_purge_due),
    ROW(COLLECT, false, KL_COMMAND_MAX, kl_apply_collect),
    ROW(CLEANUP, true, KL_RECORD_MAX, kl_apply_cleanup),
    ROW(EXPIRY_DUE, true, KL_COMMAND_MAX, kl_apply_expiry_due),
    ROW(MOVE_STEP, true, KL_COMMAND_MAX, kl_apply_move_step),
    ROW(COPY_STEP, true, KL_RECORD_MAX, kl_apply_copy_step),
    ROW(CLAIM_REPAIR, true, KL_RECORD_MAX, kl_apply_claim_repair),
    ROW(CLOCK_UPDATE, true, KL_RECORD_MAX, kl_apply_clock_update),
};

enum { ROWS = sizeof rows / sizeof rows[0] };

/* Returns an upper bound for the bytes that the audit record adds to a packed command. */
static size_t audit_size(const Kluis__Log__Command *cmd)
{
    enum { TAG_AND_LENGTH = 8 };

    return cmd->audit == NULL
               ? 0
               : kluis__log__audit_copy__get_packed_size(cmd->audit) + TAG_AND_LENGTH;
}

/* Passes on the audit lines of a successful command, except those of items that were not purged. */
static void pass_audit(const Kluis__Log__Command *cmd, const struct kl_outcome *out,
                       const struct kl_results *results)
{
    struct kl_bytes rest = kl_pb_bytes(cmd->audit->lines);

    if (cmd->op_case != KLUIS__LOG__COMMAND__OP_PURGE_DUE) {
        results->audit(results->audit_ctx, cmd->audit->principal, rest);
        return;
    }
    for (uint64_t purged = out->purged; purged != 0 && rest.len != 0; purged >>= 1) {
        const uint8_t *end = memchr(rest.ptr, '\n', rest.len);
        const size_t n = end == NULL ? rest.len : (size_t)(end + 1 - rest.ptr);

        if ((purged & 1) != 0) {
            results->audit(results->audit_ctx, cmd->audit->principal, kl_bytes_of(rest.ptr, n));
        }
        rest = kl_bytes_of(rest.ptr + n, rest.len - n);
    }
}

/* Returns true if the command can hold all access policies of its vault, which exceed a record. */
static bool may_carry_policies(const Kluis__Log__Command *cmd, uint32_t level)
{
    return level >= KL_LEVEL_20 && (cmd->op_case == KLUIS__LOG__COMMAND__OP_VAULT_SWAP ||
                                    cmd->op_case == KLUIS__LOG__COMMAND__OP_VAULT_UPDATE);
}

/* Runs the checks that all commands share, then the command's own function. `needs` is the feature
 * level that the command requires, or the log's level if that is higher. */
static enum kl_status dispatch(struct kl_txn *txn, const Kluis__Log__Command *cmd, size_t len,
                               uint32_t needs, struct kl_outcome *out)
{
    const struct row *row = (size_t)cmd->op_case < ROWS ? &rows[cmd->op_case] : NULL;
    uint32_t level = KL_LEVEL_1;
    uint64_t day_ms;
    enum kl_status st = kl_txn_level(txn, &level);

    if (st != KL_OK) {
        return st;
    }
    if (row == NULL || row->apply == NULL) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, NULL);
    }
    /* No node proposes a command before the log has its feature level. If one did, older releases
     * would refuse the command with this status, so this release must too. */
    if (needs > level && cmd->op_case != KLUIS__LOG__COMMAND__OP_LEVEL_RAISE) {
        return kl_refuse(out, KL_UNIMPLEMENTED, NULL);
    }
    if (len > row->command_max + audit_size(cmd) && !may_carry_policies(cmd, level)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, NULL);
    }
    if (row->needs_group) {
        st = kl_txn_day(txn, &day_ms);
        if (st != KL_OK) {
            return st == KL_NOT_FOUND ? kl_refuse(out, KL_UNAVAILABLE, NULL) : st;
        }
    }
    st = level >= KL_LEVEL_14 ? kl_move_before_command(txn, cmd, out) : KL_OK;
    if (st == KL_OK && out->status == KL_OK && level >= KL_LEVEL_12) {
        st = kl_guard_check(txn, cmd, out);
    }
    st = st == KL_OK && out->status == KL_OK ? row->apply(txn, cmd, out) : st;
    return st == KL_OK && level >= KL_LEVEL_14 ? kl_move_after_command(txn, cmd, out) : st;
}

static const ProtobufCBinaryData no_bytes = {0, NULL};

/* Packs a command's result into arena memory. Wrapped keys are omitted, so that they stay in the
 * store. */
static enum kl_status pack_outcome(struct kl_txn *txn, const struct kl_outcome *out,
                                   struct kl_bytes *packed)
{
    static const char none[1] = "";
    Kluis__Log__CommandResult r = KLUIS__LOG__COMMAND_RESULT__INIT;
    Kluis__Store__ObjectRecord object;
    Kluis__Store__VaultRecord vault;
    uint8_t *p;

    r.status = (uint32_t)out->status;
    /* The cast is safe: packing only reads the string. */
    r.field = (char *)(uintptr_t)(out->field == NULL ? none : out->field);
    r.time_ms = txn->time_ms;
    r.version = (Kluis__Store__VersionMeta *)(uintptr_t)out->version;
    if (out->object != NULL) {
        object = *out->object;
        object.wrapped_key = no_bytes;
        r.object = &object;
    }
    if (out->vault != NULL) {
        vault = *out->vault;
        vault.wrapped_key = no_bytes;
        r.vault = &vault;
    }
    r.count = out->count;
    r.move = (Kluis__Log__MoveState *)(uintptr_t)out->move;
    packed->len = kluis__log__command_result__get_packed_size(&r);
    p = kl_arena_alloc(&txn->arena, packed->len + 1);
    if (p == NULL) {
        return KL_NO_MEMORY;
    }
    (void)kluis__log__command_result__pack(&r, p);
    packed->ptr = p;
    return KL_OK;
}

static enum kl_status refused(struct kl_txn *txn, enum kl_status status, struct kl_bytes *result)
{
    struct kl_outcome out = {.status = status};

    return pack_outcome(txn, &out, result);
}

/* Returns the size limit of all commands. From feature level 11 on, one command can replace all
 * access policies of a vault, and from level 20 on also its tags and firewall. */
static size_t command_max(uint32_t level)
{
    if (level < KL_LEVEL_11) {
        return KL_COMMAND_LEVEL_10_MAX;
    }
    return level < KL_LEVEL_20 ? KL_COMMAND_LEVEL_19_MAX : KL_COMMAND_MAX;
}

/* Applies one packed command and returns its packed result in arena memory. */
static enum kl_status apply_command(struct kl_txn *txn, struct kl_bytes bytes,
                                    const struct kl_results *results, struct kl_bytes *result)
{
    struct kl_outcome out = {.status = KL_OK};
    Kluis__Log__Command *cmd = NULL;
    uint32_t level = KL_LEVEL_1;
    uint32_t needs;
    enum kl_status st = kl_txn_level(txn, &level);

    if (st != KL_OK) {
        return st;
    }
    if (bytes.len <= command_max(level)) {
        cmd = kluis__log__command__unpack(&txn->arena.allocator, bytes.len, bytes.ptr);
    }
    if (cmd == NULL) {
        return txn->arena.no_memory ? KL_NO_MEMORY : refused(txn, KL_INVALID_ARGUMENT, result);
    }
    needs = kl_level_with(cmd, level);
    if (needs > KL_LEVEL_NEWEST) {
        /* The command is from a newer release. Fail instead of diverging from other replicas. */
        return KL_UNIMPLEMENTED;
    }
    st = kl_requests_begin(txn, cmd, &out, result);
    if (st != KL_OK || result->len != 0) {
        return st;
    }
    if (out.status != KL_OK) {
        /* The request id or expiry was refused. This result is not stored for retries. */
        return pack_outcome(txn, &out, result);
    }
    st = dispatch(txn, cmd, bytes.len, needs, &out);
    if (st == KL_OK) {
        st = pack_outcome(txn, &out, result);
    }
    if (st == KL_OK) {
        kl_requests_end(txn, cmd, out.status, *result);
        st = txn->fault;
    }
    if (st == KL_OK && out.status == KL_OK && results->observe != NULL) {
        results->observe(results->observe_ctx, cmd, bytes.len, out.object);
    }
    if (st == KL_OK && out.status == KL_OK && cmd->audit != NULL && results->audit != NULL) {
        pass_audit(cmd, &out, results);
    }
    return st;
}

static enum kl_status add_result(struct kl_results *results, struct kl_bytes result)
{
    uint8_t *p = NULL;
    enum kl_status st = kl_buf_grow(&results->bytes, 4 + result.len, &p);

    if (st == KL_OK) {
        kl_put_be32(p, (uint32_t)result.len);
        memcpy(p + 4, result.ptr, result.len);
        results->count++;
    }
    return st;
}

static enum kl_status apply_commands(struct kl_txn *txn, struct kl_entry *entry,
                                     struct kl_results *results)
{
    size_t start = txn->batch->ops.len + results->bytes.len;
    enum kl_status st = KL_OK;

    for (uint32_t i = 0; i < entry->count && st == KL_OK; i++) {
        /* Refuse the remaining commands once the entry's output exceeds KL_EFFECT_MAX. This bounds
         * memory and disk use, and every replica reaches the limit at the same command. */
        bool full = txn->batch->ops.len + results->bytes.len - start > KL_EFFECT_MAX;
        struct kl_bytes command;
        struct kl_bytes result = {NULL, 0};

        kl_arena_reset(&txn->arena);
        st = kl_entry_next(entry, &command);
        if (st == KL_OK) {
            st = full ? refused(txn, KL_EXHAUSTED, &result)
                      : apply_command(txn, command, results, &result);
        }
        if (st == KL_OK) {
            st = add_result(results, result);
        }
    }
    return st;
}

static enum kl_status apply_entry(struct kl_txn *txn, struct kl_entry *entry,
                                  struct kl_results *results)
{
    uint32_t level = KL_LEVEL_1;
    enum kl_status st;

    st = kl_moves_load(txn);
    /* Allow the sweep to remove more request ids than this entry can add, so that it keeps up. */
    st = st == KL_OK ? kl_requests_sweep(txn, KL_REQUEST_SWEEP_MAX + entry->count) : st;
    if (st == KL_OK) {
        st = apply_commands(txn, entry, results);
    }
    /* Reload the level for kl_log_level(), because the last command may have changed it. */
    st = st == KL_OK ? kl_txn_level(txn, &level) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_requests_finish(txn);
    st = kl_events_finish(txn);
    if (st != KL_OK) {
        return st;
    }
    kl_moves_finish(txn);
    assert(txn->index > txn->applied.index && txn->time_ms >= txn->applied.time_ms);
    txn->applied.index = txn->index;
    txn->applied.time_ms = txn->time_ms;
    kl_txn_store(txn, kl_key_applied(), &txn->applied.base);
    if (txn->fault == KL_OK) {
        memcpy(results->pins, txn->pins, sizeof results->pins);
        results->pins_n = txn->pins_n;
    }
    return txn->fault;
}

static enum kl_status load_applied(struct kl_txn *txn)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st;

    txn->applied = (Kluis__Store__AppliedRecord)KLUIS__STORE__APPLIED_RECORD__INIT;
    st = kl_txn_load(txn, kl_key_applied(), &kluis__store__applied_record__descriptor, &applied);
    if (st == KL_OK) {
        txn->applied.index = applied->index;
        txn->applied.time_ms = applied->time_ms;
        txn->applied.requests = applied->requests;
        txn->applied.swept_ms = applied->swept_ms;
        txn->applied.keep_ms = applied->keep_ms;
        txn->applied.erase_first_ms = applied->erase_first_ms;
        txn->applied.erase_last_ms = applied->erase_last_ms;
        txn->applied.events = applied->events;
        txn->applied.events_gone = applied->events_gone;
        txn->applied.events_due_ms = applied->events_due_ms;
        txn->applied.events_swept = applied->events_swept;
        txn->applied.moved_events_due_ms = applied->moved_events_due_ms;
        txn->applied.lag_ms = applied->lag_ms;
        txn->applied.lag_until_ms = applied->lag_until_ms;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Truncates a buffer to `len` bytes and wipes the rest, to undo the output of a failed entry. */
static void cut(struct kl_buf *b, size_t len)
{
    kl_wipe(b->ptr == NULL ? NULL : b->ptr + len, b->len - len);
    b->len = len;
}

enum kl_status kl_core_apply(uint64_t index, struct kl_bytes entry, const struct kl_view *view,
                             struct kl_batch *batch, struct kl_results *results)
{
    size_t ops_len = batch->ops.len;
    size_t ops_count = batch->count;
    size_t results_len = results->bytes.len;
    size_t results_count = results->count;
    struct kl_entry parsed;
    struct kl_txn txn;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st;

    assert(index != 0 && kl_batch_status(batch) == KL_OK);
    st = kl_txn_init(&txn, view, batch);
    if (st == KL_OK) {
        st = load_applied(&txn);
    }
    if (st != KL_OK || index <= txn.applied.index) {
        goto out;
    }
    st = kl_entry_parse(entry, &parsed);
    if (st != KL_OK) {
        goto out;
    }
    /* Fail if the store has a newer feature level, because this release would misread its
     * records. */
    st = kl_txn_level(&txn, &level);
    if (st == KL_OK && level > KL_LEVEL_NEWEST) {
        st = KL_UNIMPLEMENTED;
    }
    if (st != KL_OK) {
        goto out;
    }
    txn.index = index;
    txn.time_ms = parsed.time_ms > txn.applied.time_ms ? parsed.time_ms : txn.applied.time_ms;
    st = apply_entry(&txn, &parsed, results);
    /* The leader matches results to proposals by their position. */
    assert(st != KL_OK || results->count - results_count == parsed.count);
out:
    if (st != KL_OK) {
        cut(&batch->ops, ops_len);
        batch->count = ops_count;
        batch->latched = KL_OK;
        cut(&results->bytes, results_len);
        results->count = results_count;
    }
    kl_txn_done(&txn);
    return st;
}

void kl_results_init(struct kl_results *r)
{
    *r = (struct kl_results){.bytes = KL_BUF(KL_BATCH_MAX), .count = 0};
}

void kl_results_done(struct kl_results *r)
{
    kl_buf_wipe(&r->bytes);
    r->count = 0;
}

bool kl_results_next(const struct kl_results *r, size_t *pos, struct kl_bytes *result)
{
    size_t n;

    if (*pos >= r->bytes.len) {
        return false;
    }
    n = kl_get_be32(r->bytes.ptr + *pos);
    *result = kl_bytes_of(r->bytes.ptr + *pos + 4, n);
    *pos += 4 + n;
    return true;
}
