/*
 * Shredding erases purged data from this node's disk: from the Raft log and from the store's files.
 * Each replica shreds its own disk, in rounds, so that the cost does not grow with the number of
 * purges. A round has these phases:
 *
 *   IDLE   Wait until a deletion is a quarter of shred_within old, or overdue.c asks for a round.
 *          The round covers all entries applied by then.
 *   CLOSE  Take a snapshot. libraft then begins a new segment, which closes the older ones.
 *   CUT    Take another snapshot, whose trailing log excludes those segments. This needs a newer
 *          entry. In an idle group the leader appends an empty one, also for followers that ask
 *          (AppendEntriesResult.wants_entry).
 *   STORE  Run kl_kv_shred().
 *
 * Some purges leave records that are collected gradually. The reported shredding time never passes
 * the oldest such purge. Nor does it pass the time since which this group's copy of a moving vault
 * has missed the purges of the group that serves the vault.
 *
 * A leader keeps its log for lagging followers until half of shred_within has passed; after that
 * they get a snapshot.
 */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "server/core/move/move.h"
#include "server/core/records/store_keys.h"
#include "server/raft/group/compare_pin.h"
#include "server/runtime/log.h"

#include <assert.h>

enum { BARRIER_MS = 1000, HASTY_RETRY_MS = 100 };

static uint64_t part_us(const struct kl_group *g, unsigned part)
{
    return (uint64_t)g->options.shred_within_ms * 1000 / part;
}

/* ---- data that awaits shredding ---- */

enum { GARBAGE = 'g', GARBAGE_MS_AT = 1 };

static bool take_first(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    uint64_t *since_ms = arg;

    (void)value;
    *since_ms = key.len < GARBAGE_MS_AT + 8 ? 0 : kl_get_be64(key.ptr + GARBAGE_MS_AT);
    return false;
}

/* Lowers *since_ms to the time since which a copy of a vault that another group serves has missed
 * that group's purges. */
static enum kl_status take_copies(struct kl_group *g, uint64_t *since_ms)
{
    struct kl_kv_view store = {.kv = g->kv};
    const struct kl_view view = kl_kv_view(&store);
    Kluis__Log__MoveTable *table = NULL;
    const enum kl_status st = kl_move_table(&view, &table);

    for (size_t i = 0; st == KL_OK && i < table->n_moves; i++) {
        const Kluis__Log__MoveState *move = table->moves[i];

        if (kl_move_is_elsewhere(move) && move->time_ms < *since_ms) {
            *since_ms = move->time_ms;
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)table, &kl_pb_allocator);
    return st;
}

/* Returns the cluster time before which all purged records have been deleted from the current
 * state. */
static uint64_t removed_until(struct kl_group *g)
{
    struct kl_shred *s = &g->shred;
    const struct kl_key from = kl_key_family(GARBAGE);
    const struct kl_key to = kl_key_family(GARBAGE + 1);

    if (!s->garbage_known) {
        s->garbage_ms = UINT64_MAX;
        s->garbage_known = kl_kv_scan(g->kv, NULL, kl_key_bytes(&from), kl_key_bytes(&to),
                                      take_first, &s->garbage_ms) == KL_OK &&
                           take_copies(g, &s->garbage_ms) == KL_OK;
        if (!s->garbage_known) {
            return 0;
        }
    }
    return s->garbage_ms > g->applied_ms ? g->applied_ms
           : s->garbage_ms == 0          ? 0
                                         : s->garbage_ms - 1;
}

void kl_group_shred_owe(struct kl_group *g, uint64_t index)
{
    struct kl_shred *s = &g->shred;

    if (s->owed == 0) {
        s->since_us = kl_group_now_us(g);
    }
    s->owed = index;
    atomic_store(&s->owes, true);
}

void kl_group_shred_opened(struct kl_group *g, enum kl_kv_debt owes)
{
    const uint64_t waited_ms = part_us(g, 4) / 1000;

    g->shred.garbage_known = false;
    atomic_store(&g->shred.owes, true); /* assume so until the next step checks */
    g->overdue.renews = owes == KL_KV_OWES_ALL;
    if (owes != KL_KV_OWES_NOTHING) {
        kl_group_shred_owe(g, atomic_load(&g->applied));
        /* The store does not record when the data was deleted. Assume the earliest time at which no
         * round would have begun yet. */
        kl_group_overdue_note(g, atomic_load(&g->applied),
                              g->applied_ms > waited_ms ? g->applied_ms - waited_ms : 0);
    }
}

void kl_group_shred_follow(struct kl_group *g, uint64_t index)
{
    const struct kl_key moves = kl_key_moves();
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;
    bool removes = false;

    while (kl_batch_next(&g->batch, &pos, &op, &key, &value)) {
        removes = removes || (op == KL_BATCH_DEL && kl_key_is_secret(key));
        if ((key.len != 0 && key.ptr[0] == GARBAGE) || kl_bytes_eq(key, kl_key_bytes(&moves))) {
            g->shred.garbage_known = false;
            atomic_store(&g->shred.owes, true); /* assume so until the next step checks */
        }
    }
    if (removes) {
        kl_group_shred_owe(g, index);
        kl_group_overdue_note(g, index, g->applied_ms);
    }
}

bool kl_group_shred_is_late(struct kl_group *g)
{
    const struct kl_shred *s = &g->shred;

    return atomic_load(&s->owes) &&
           (atomic_load(&g->overdue.withholds) ||
            (s->owed != 0 && kl_group_now_us(g) - s->since_us >= part_us(g, 2)) ||
            g->applied_ms - removed_until(g) >= part_us(g, 4) / 1000);
}

/* ---- the log ---- */

/* Returns true if the log may be cut at shred.end: no follower still needs those entries from this
 * node, or the wait for them is over. */
static bool may_cut(struct kl_group *g)
{
    const struct raft *r = &g->raft;

    if (g->lead_term == 0 || kl_group_now_us(g) - g->shred.since_us >= part_us(g, 2)) {
        return true;
    }
    for (unsigned i = 0; i < r->configuration.n; i++) {
        const uint64_t node = r->configuration.servers[i].id;
        raft_index match = 0;

        if (node != r->id && (!g->overdue.certain || kl_group_overdue_waits_for(g, node)) &&
            (raft_match_index(&g->raft, node, &match) != 0 || match < g->shred.end)) {
            return false;
        }
    }
    return true;
}

void kl_group_shred_tune(struct kl_group *g, unsigned *trailing, unsigned *threshold)
{
    const struct kl_shred *s = &g->shred;
    const uint64_t applied = g->raft.last_applied;

    if (s->step == KL_SHRED_CLOSE) {
        *threshold = 1;
    } else if (s->step == KL_SHRED_CUT && applied > s->end && may_cut(g)) {
        *threshold = 1;
        *trailing = applied - s->end < *trailing ? (unsigned)(applied - s->end) : *trailing;
    }
}

/* The snapshot that cuts the log needs an entry newer than shred.end. The entry must also be newer
 * than the last snapshot, which may have been an ordinary one that cut nothing. */
bool kl_group_shred_wants_entry(struct kl_group *g)
{
    const uint64_t last = raft_last_index(&g->raft);

    return g->shred.step == KL_SHRED_CUT &&
           (last <= g->shred.end || last <= g->io_wrapper.newest.index);
}

/* Appends an empty entry if this leader or a follower needs a new entry to continue shredding. */
static void make_entry(struct kl_group *g, uint64_t now)
{
    struct kl_shred *s = &g->shred;
    bool wanted = kl_group_shred_wants_entry(g);

    if (g->lead_term == 0 || !g->ready || raft_transferee(&g->raft) != 0 || g->no_space_log ||
        now - s->barrier_us < (uint64_t)BARRIER_MS * 1000 ||
        (s->barrier_term == g->lead_term && g->raft.last_applied < s->barrier_index)) {
        return;
    }
    for (size_t i = 0; i < g->acks_n; i++) {
        wanted = wanted || (g->acks[i].wants_entry &&
                            now - g->acks[i].heard_us < 2 * (uint64_t)BARRIER_MS * 1000);
    }
    if (wanted) {
        s->barrier_us = now;
        s->barrier_term = g->lead_term;
        s->barrier_index = raft_last_index(&g->raft) + 1;
        memset(&s->barrier, 0, sizeof s->barrier);
        (void)raft_barrier(&g->raft, &s->barrier, NULL);
    }
}

/* ---- the store ---- */

static void store_work(void *arg)
{
    struct kl_group *g = arg;

    g->shred.status = kl_kv_shred(g->kv, &g->shred.more);
}

static void finish(struct kl_group *g)
{
    struct kl_shred *s = &g->shred;

    s->step = KL_SHRED_IDLE;
    s->done_ms = s->upto_ms;
    if (s->owed <= s->upto) {
        s->owed = 0;
    } else {
        s->since_us = s->began_us; /* more data was deleted after this round began */
    }
    g->changed = true;
    kl_log(KL_LOG_INFO, "raft", "shredded purged data group=%u upto=%llu", (unsigned)g->options.id,
           (unsigned long long)s->upto);
    kl_group_overdue_paid(g, s->upto);
}

static void store_done(void *arg)
{
    struct kl_group *g = arg;
    struct kl_shred *s = &g->shred;

    assert(s->busy && s->step == KL_SHRED_STORE);
    kl_group_worked(g);
    kl_group_gate_leave(g);
    s->busy = false;
    if (g->closing || g->dead) {
        return;
    }
    s->status = kl_group_read_status(g, s->status);
    if (s->status == KL_UNAVAILABLE &&
        ((g->overdue.certain && kl_group_pins(g) == 0) || kl_group_pinned_only_to_compare(g))) {
        /* only a short read is in the way */
        s->retry_us = kl_group_now_us(g) + (uint64_t)HASTY_RETRY_MS * 1000;
    } else if (s->status == KL_UNAVAILABLE || s->status == KL_NO_SPACE ||
               s->status == KL_NO_MEMORY) {
        const char *why = s->status == KL_UNAVAILABLE
                              ? "a backup or a transfer to another node is still reading it"
                              : kl_status_info(s->status)->text;
        const uint64_t wait_us =
            g->space.on_reserve ? KL_SHRED_FULL_MS * UINT64_C(1000) : part_us(g, 16);

        s->retry_us = kl_group_now_us(g) + wait_us;
        kl_log(s->status == KL_UNAVAILABLE ? KL_LOG_INFO : KL_LOG_WARN, "raft",
               "cannot shred purged data yet group=%u reason=\"%s\" again_in_s=%llu",
               (unsigned)g->options.id, why, (unsigned long long)wait_us / 1000000);
        kl_group_overdue_give_up(g, why);
    } else if (s->status != KL_OK) {
        kl_group_fatal(g, "shredding purged data in the store in %s failed: %s", g->options.dir,
                       kl_status_info(s->status)->text);
    } else if (!s->more) {
        finish(g);
    }
    kl_group_wake(g);
}

static void store_start(struct kl_group *g)
{
    struct kl_shred *s = &g->shred;

    /* Wait while a store is being received or a replaced store is being deleted, since either may
     * still hold the purged data. Entering the gate prevents the store from being replaced during
     * the work. */
    if (s->busy || kl_group_now_us(g) < s->retry_us || g->in != NULL ||
        (g->options.store_removing != NULL && g->options.store_removing(g->host->ctx, g)) ||
        !kl_group_gate_enter(g)) {
        return;
    }
    s->busy = true;
    kl_group_work(g, store_work, store_done, g);
}

/* ---- the step ---- */

void kl_group_shred_step(struct kl_group *g)
{
    struct kl_shred *s = &g->shred;
    const uint64_t now = kl_group_now_us(g);
    const bool resting = !g->io_wrapper.put.busy && !g->raft.snapshot.installing;

    kl_group_overdue_step(g);
    if (s->owed == 0 && s->step == KL_SHRED_IDLE) {
        s->done_ms = removed_until(g);
        atomic_store(&s->owes, s->done_ms < g->applied_ms);
    } else if (s->step == KL_SHRED_IDLE &&
               (g->overdue.hurries || now - s->since_us >= part_us(g, 4))) {
        g->overdue.hurries = false;
        s->step = KL_SHRED_CLOSE;
        s->upto = atomic_load(&g->applied);
        s->upto_ms = removed_until(g);
        s->began_us = now;
        kl_kv_shred_begin(g->kv);
    }
    if (s->step == KL_SHRED_CLOSE && resting && g->io_wrapper.newest.index >= s->upto) {
        s->step = KL_SHRED_CUT;
        s->end = raft_last_index(&g->raft);
    } else if (s->step == KL_SHRED_CUT && resting && g->io_wrapper.cut >= s->end) {
        s->step = KL_SHRED_STORE;
        s->retry_us = 0;
    }
    if (s->step == KL_SHRED_STORE) {
        store_start(g);
    }
    make_entry(g, now);
}
