/* Implements settle_moves.h. */
#include "server/recover/settle_moves.h"

#include "common/alloc.h"
#include "server/core/entry.h"
#include "server/core/level.h"
#include "server/core/move/move.h"
#include "server/core/moves.h"
#include "server/core/records/store_keys.h"
#include "server/moves/copies.h"

#include <stdlib.h>
#include <strings.h>

/* The facts about one name. */
struct dossier {
    struct kl_scratch_cluster *cluster;
    struct kl_copy *facts, *end;
    const struct kl_copy *claim; /* It may be NULL. */
    struct kl_buf *out;          /* The returns or the notes. */
};

static bool same_vault(const struct kl_copy *a, const struct kl_copy *b)
{
    return memcmp(a->claim_id, b->claim_id, KL_ID_LEN) == 0;
}

static bool is_served(const struct kl_copy *f)
{
    return f->kind == KL_COPY_SERVED || f->kind == KL_COPY_LEAVING;
}

/* Returns true for the state of a source that has switched. */
static bool has_left(const struct kl_copy *f)
{
    return f->group != 0 && f->rank % 2 == 1 && f->owner != f->group;
}

/* ---- collecting the facts ---- */

static enum kl_status add_fact(void *facts, const struct kl_copy *fact)
{
    return kl_buf_put(facts, fact, sizeof *fact);
}

static int by_name(const void *a, const void *b)
{
    return strcasecmp(((const struct kl_copy *)a)->vault, ((const struct kl_copy *)b)->vault);
}

static enum kl_status collect(struct kl_scratch_cluster *cluster, struct kl_buf *facts)
{
    struct kl_buf no_next_page = KL_BUF(KL_KEY_MAX);
    struct kl_view view;
    uint32_t level = 0;
    enum kl_status st = KL_OK;

    for (uint16_t id = 0; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        if (!cluster->groups[id].present || (st = kl_scratch_view(cluster, id, &view)) != KL_OK ||
            (st = kl_core_level(&view, &level)) != KL_OK) {
            continue;
        }
        if (level < KL_LEVEL_16) {
            kl_buf_clear(facts);
            break;
        }
        st = kl_copies_list(&view, id, kl_bytes_of(NULL, 0), SIZE_MAX, add_fact, facts,
                            &no_next_page);
    }
    if (facts->len != 0) {
        qsort(facts->ptr, facts->len / sizeof(struct kl_copy), sizeof(struct kl_copy), by_name);
    }
    kl_buf_wipe(&no_next_page);
    return st;
}

static enum kl_status for_each_name(struct kl_scratch_cluster *cluster, struct kl_buf *facts,
                                    enum kl_status (*fn)(const struct dossier *d),
                                    struct kl_buf *out)
{
    enum kl_status st = collect(cluster, facts);
    struct kl_copy *all = (void *)facts->ptr;
    const size_t n = facts->len / sizeof *all;

    for (size_t i = 0; st == KL_OK && i < n;) {
        struct dossier d = {cluster, &all[i], NULL, NULL, out};

        for (; i < n && by_name(d.facts, &all[i]) == 0; i++) {
            d.claim = all[i].kind == KL_COPY_CLAIM ? &all[i] : d.claim;
        }
        d.end = all + i;
        st = fn(&d);
    }
    return st;
}

/* ---- judging a switch ---- */

/* Returns the target's complete copy for a source that has switched, or NULL. */
static struct kl_copy *staged_for(const struct dossier *d, const struct kl_copy *source)
{
    for (struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->kind == KL_COPY_STAGED && f->group == source->owner && f->epoch == source->epoch &&
            f->journal == source->journal) {
            return f;
        }
    }
    return NULL;
}

/* Returns true if the vault still exists, and no group has got further with it than this source. */
static bool must_return(const struct dossier *d, const struct kl_copy *source)
{
    if (!has_left(source) || d->claim == NULL || !same_vault(source, d->claim) ||
        staged_for(d, source) != NULL) {
        return false;
    }
    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        const bool knows_arrival = f->rank >= source->rank || f->kind == KL_COPY_FENCED;

        /* The state of a later move replaces that of the arrival, and may have no rank. */
        if (f != source && f->group != 0 && f->epoch >= source->epoch &&
            (f->epoch > source->epoch || (same_vault(f, source) && knows_arrival))) {
            return false;
        }
    }
    /* A vault that had arrived in a region which was then given up stays lost. */
    return source->kind == KL_COPY_SWITCHED || d->cluster->groups[d->claim->owner].active;
}

static enum kl_status find_returns(const struct dossier *d)
{
    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->kind == KL_COPY_TRACE && must_return(d, f)) {
            return add_fact(d->out, f);
        }
    }
    return KL_OK;
}

enum kl_status kl_moves_find_returns(struct kl_scratch_cluster *cluster, struct kl_buf *returns)
{
    struct kl_buf facts = KL_BUF(SIZE_MAX);
    const enum kl_status st = for_each_name(cluster, &facts, find_returns, returns);

    kl_buf_wipe(&facts);
    return st;
}

/* ---- replaying a source again ---- */

/* Returns true if the move returns to the group; with the epoch 0, if any does. */
static bool is_return(struct kl_bytes returns, uint16_t group, uint64_t epoch)
{
    const struct kl_copy *moves = (const void *)returns.ptr;

    for (size_t i = 0; i < returns.len / sizeof *moves; i++) {
        if (moves[i].group == group && (epoch == 0 || moves[i].epoch == epoch)) {
            return true;
        }
    }
    return false;
}

bool kl_moves_return_to(struct kl_bytes returns, uint16_t group)
{
    return is_return(returns, group, 0);
}

static enum kl_status copy_move_step(struct kl_bytes returns, uint16_t group,
                                     struct kl_bytes packed, struct kl_buf *entry)
{
    Kluis__Log__Command *command =
        kluis__log__command__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    struct kl_buf changed = KL_BUF(KL_COMMAND_MAX);
    enum kl_status st = command == NULL ? KL_CORRUPT : KL_OK;

    if (st == KL_OK && command->move_step->action == KL_MOVE_ACTION(CLEAN) &&
        is_return(returns, group, command->move_step->epoch)) {
        command->move_step->action = KL_MOVE_ACTION(CANCEL);
        command->move_step->return_to = group;
        st = kl_pb_pack(&command->base, &changed);
        packed = kl_buf_bytes(&changed);
    }
    if (st == KL_OK) {
        st = kl_entry_add(entry, packed);
    }
    kl_pb_wipe_free((ProtobufCMessage *)command, &kl_pb_allocator);
    kl_buf_wipe(&changed);
    return st;
}

enum kl_status kl_moves_keep_at_source(struct kl_bytes returns, uint16_t group,
                                       struct kl_bytes entry, struct kl_buf *out)
{
    struct kl_entry parsed;
    struct kl_bytes command;
    enum kl_status st = kl_entry_parse(entry, &parsed);

    kl_buf_clear(out);
    if (st == KL_OK) {
        st = kl_entry_begin(out, parsed.time_ms);
    }
    for (uint32_t i = 0; st == KL_OK && i < parsed.count; i++) {
        st = kl_entry_next(&parsed, &command);
        if (st == KL_OK) {
            st = kl_command_is(command, KLUIS__LOG__COMMAND__OP_MOVE_STEP)
                     ? copy_move_step(returns, group, command, out)
                     : kl_entry_add(out, command);
        }
    }
    return st == KL_OK ? kl_entry_end(out) : st;
}

/* ---- commands ---- */

static enum kl_status load_state(const struct dossier *d, const struct kl_copy *f,
                                 Kluis__Log__MoveState **out)
{
    struct kl_view view;
    const enum kl_status st = kl_scratch_view(d->cluster, f->group, &view);

    return st == KL_OK ? kl_move_state(&view, f->vault, out) : st;
}

/* Applies a step to the move of the fact. `source` is the source's state for ACTIVATE. */
static enum kl_status step(const struct dossier *d, struct kl_copy *f,
                           Kluis__Log__MoveStep__Action action, const Kluis__Log__MoveState *source)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep op = KLUIS__LOG__MOVE_STEP__INIT;

    op.action = action;
    op.vault = f->vault;
    op.epoch = f->epoch;
    op.return_to = action == KL_MOVE_ACTION(CANCEL) ? f->group : 0;
    if (source != NULL) {
        op.journal = source->journal;
        op.switch_index = source->switch_index;
        op.switch_ms = source->switch_ms;
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    command.move_step = &op;
    return kl_scratch_apply(d->cluster, f->group, &command);
}

static enum kl_status activate(const struct dossier *d, const struct kl_copy *source,
                               struct kl_copy *staged)
{
    Kluis__Log__MoveState *state = NULL;
    enum kl_status st = load_state(d, source, &state);

    if (st == KL_OK) {
        st = step(d, staged, KL_MOVE_ACTION(ACTIVATE), state);
    }
    kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
    staged->kind = KL_COPY_SERVED;
    staged->rank = source->rank;
    return st;
}

/* Removes the garbage of an earlier move, which would prevent a fence. */
static enum kl_status sweep(const struct dossier *d, struct kl_copy *f)
{
    enum kl_status st = KL_OK;

    for (bool sweeping = true; st == KL_OK && sweeping;) {
        Kluis__Log__MoveState *state = NULL;

        st = load_state(d, f, &state);
        sweeping = st == KL_OK && state->sweeping;
        kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
        if (sweeping) {
            st = step(d, f, KL_MOVE_ACTION(SWEEP), NULL);
        }
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status fence(const struct dossier *d, struct kl_copy *f, bool discards)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__CopyStep op = KLUIS__LOG__COPY_STEP__INIT;
    enum kl_status st = sweep(d, f);

    op.action = KLUIS__LOG__COPY_STEP__ACTION__FENCE;
    op.vault = f->vault;
    op.claim_id = (ProtobufCBinaryData){KL_ID_LEN, f->claim_id};
    op.epoch = f->epoch;
    command.op_case = KLUIS__LOG__COMMAND__OP_COPY_STEP;
    command.copy_step = &op;
    f->kind = KL_COPY_FENCED;
    if (st != KL_OK || (st = kl_scratch_apply(d->cluster, f->group, &command)) != KL_OK) {
        return st;
    }
    if (!discards) {
        return kl_buf_printf(d->out,
                             "group %u has a vault %s that no longer owns the name, which is "
                             "fenced; see kluis vault "
                             "list-copies\n",
                             (unsigned)f->group, f->vault);
    }
    op.action = KLUIS__LOG__COPY_STEP__ACTION__DISCARD;
    op.claim_id.len = 0; /* The name stays in use. */
    return kl_scratch_apply(d->cluster, f->group, &command);
}

static enum kl_status note_return(struct kl_buf *notes, const struct kl_copy *source)
{
    return kl_buf_printf(notes,
                         "the vault %s is restored as it was when it left group %u, because the "
                         "archive lacks its arrival in group %u\n",
                         source->vault, (unsigned)source->group, (unsigned)source->owner);
}

/* ---- settling one name ---- */

static enum kl_status end_switch(const struct dossier *d, struct kl_copy *source)
{
    struct kl_copy *staged = staged_for(d, source);
    enum kl_status st = staged == NULL ? KL_OK : activate(d, source, staged);

    if (st != KL_OK || source->kind != KL_COPY_SWITCHED) {
        return st;
    }
    if (!must_return(d, source)) {
        return step(d, source, KL_MOVE_ACTION(CLEAN), NULL);
    }
    st = note_return(d->out, source);
    source->kind = KL_COPY_SERVED;
    source->owner = source->group;
    source->rank--;
    return st == KL_OK ? step(d, source, KL_MOVE_ACTION(CANCEL), NULL) : st;
}

static enum kl_status end_moves(const struct dossier *d)
{
    enum kl_status st = KL_OK;

    for (struct kl_copy *f = d->facts; st == KL_OK && f != d->end; f++) {
        st = has_left(f) ? end_switch(d, f) : KL_OK;
    }
    for (struct kl_copy *f = d->facts; st == KL_OK && f != d->end; f++) {
        if (f->kind == KL_COPY_LEAVING) {
            st = step(d, f, KL_MOVE_ACTION(CANCEL), NULL);
        } else if (f->kind == KL_COPY_STAGED || f->kind == KL_COPY_PARTIAL) {
            st = step(d, f, KL_MOVE_ACTION(DISCARD), NULL);
        }
    }
    return st;
}

/* Returns the rank at which the group of a served copy is known to have had it. */
static uint64_t rank_of(const struct dossier *d, const struct kl_copy *copy)
{
    uint64_t rank = 2 * copy->epoch;

    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->group == copy->group && f->owner == copy->group && same_vault(f, copy) &&
            f->rank > rank) {
            rank = f->rank;
        }
    }
    return rank;
}

static bool is_better(const struct dossier *d, const struct kl_copy *a, const struct kl_copy *b)
{
    if (same_vault(a, b)) {
        return rank_of(d, a) > rank_of(d, b);
    }
    if (d->claim != NULL && (same_vault(a, d->claim) || same_vault(b, d->claim))) {
        return same_vault(a, d->claim);
    }
    return a->created_ms > b->created_ms;
}

static enum kl_status point_claim(const struct dossier *d, const struct kl_copy *owner)
{
    const struct kl_key key = kl_key_claim(owner->vault);
    const uint64_t rank = rank_of(d, owner);
    Kluis__Store__ClaimRecord *claim = NULL;
    struct kl_view view;
    enum kl_status st;

    if (d->claim == NULL || !same_vault(d->claim, owner) ||
        (d->claim->owner == owner->group && (rank % 2 == 0 || d->claim->rank >= rank))) {
        return KL_OK;
    }
    if ((st = kl_scratch_view(d->cluster, 0, &view)) != KL_OK ||
        (st = kl_core_claim(&view, NULL, owner->vault, &claim)) != KL_OK) {
        return st;
    }
    claim->group = owner->group;
    claim->move_epoch = rank == 0 ? 0 : (rank - 1) / 2;
    st = kl_scratch_put(d->cluster, 0, kl_key_bytes(&key), &claim->base);
    kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    return st;
}

/* Names a claimed vault of which no group has a copy, or a record of its purge. */
static enum kl_status note_if_missing(const struct dossier *d)
{
    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->kind == KL_COPY_PURGED || f->kind == KL_COPY_FENCED) {
            return KL_OK;
        }
    }
    return d->claim == NULL
               ? KL_OK
               : kl_buf_printf(d->out,
                               "the vault %s is left out, because group %u lacks it by then\n",
                               d->claim->vault, (unsigned)d->claim->owner);
}

/* Returns true if a lagging group serves a vault whose name the metadata group has released since. */
static bool was_purged(const struct dossier *d, const struct kl_copy *f)
{
    const struct kl_scratch_group *groups = d->cluster->groups;

    return d->claim == NULL &&
           groups[f->group].head.time_ms + KL_CLOCK_AGREE_MS < groups[0].head.time_ms;
}

static enum kl_status settle_name(const struct dossier *d)
{
    const struct kl_copy *owner = NULL;
    enum kl_status st = end_moves(d);

    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        owner = is_served(f) && !was_purged(d, f) && (owner == NULL || is_better(d, f, owner))
                    ? f
                    : owner;
    }
    for (struct kl_copy *f = d->facts; st == KL_OK && f != d->end; f++) {
        st =
            is_served(f) && f != owner ? fence(d, f, owner != NULL && same_vault(f, owner)) : KL_OK;
    }
    if (st != KL_OK) {
        return st;
    }
    return owner != NULL ? point_claim(d, owner) : note_if_missing(d);
}

/* ---- the metadata group's record of the moves ---- */

static void end_in_record(Kluis__Store__MoveRecord *move, const struct kl_copy *facts, size_t n,
                          uint64_t time_ms)
{
    move->phase = KL_MOVE_IS(CANCELLED);
    move->ended_ms = time_ms;
    for (const struct kl_copy *f = facts; f != facts + n; f++) {
        if (is_served(f) && f->group == move->to_group && f->epoch == move->epoch) {
            move->phase = KL_MOVE_IS(DONE);
        }
    }
}

static enum kl_status end_records(struct kl_scratch_cluster *cluster, const struct kl_copy *facts,
                                  size_t n)
{
    const struct kl_key key = kl_key_family('M');
    Kluis__Store__AppliedRecord *applied = NULL;
    Kluis__Store__MovesRecord *moves = NULL;
    struct kl_view view;
    enum kl_status st = kl_scratch_view(cluster, 0, &view);

    if (st != KL_OK || (st = kl_core_applied(&view, NULL, &applied)) != KL_OK ||
        (st = kl_core_moves(&view, &moves)) != KL_OK) {
        goto out;
    }
    for (size_t i = 0; i < moves->n_moves; i++) {
        if (!kl_move_has_ended(moves->moves[i])) {
            end_in_record(moves->moves[i], facts, n, applied->time_ms);
        }
    }
    /* A group may know of a move that the metadata group has not started yet. */
    for (size_t i = 0; i < n; i++) {
        moves->last_epoch = facts[i].epoch > moves->last_epoch ? facts[i].epoch : moves->last_epoch;
    }
    if (moves->last_epoch != 0) {
        st = kl_scratch_put(cluster, 0, kl_key_bytes(&key), &moves->base);
    }
out:
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
    return st;
}

/* Returns true if the second replay has brought the vault back. */
static bool has_returned(const struct kl_copy *source, const struct kl_copy *facts, size_t n)
{
    for (const struct kl_copy *f = facts; f != facts + n; f++) {
        if (is_served(f) && f->group == source->group && same_vault(f, source)) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_moves_settle(struct kl_scratch_cluster *cluster, struct kl_bytes returns,
                               struct kl_buf *notes)
{
    const struct kl_copy *sources = (const void *)returns.ptr;
    struct kl_buf collected = KL_BUF(SIZE_MAX);
    enum kl_status st = for_each_name(cluster, &collected, settle_name, notes);
    const struct kl_copy *facts = (const void *)collected.ptr;
    const size_t n = collected.len / sizeof *facts;

    for (size_t i = 0; st == KL_OK && i < returns.len / sizeof *sources; i++) {
        st = has_returned(&sources[i], facts, n) ? note_return(notes, &sources[i]) : KL_OK;
    }
    if (st == KL_OK && n != 0) {
        st = end_records(cluster, facts, n);
    }
    kl_buf_wipe(&collected);
    return st;
}
