/* Computes a group's calendar time and the allowances of deletions; see calendar.h. */
#include "server/core/calendar.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/core/query/query.h"

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

int64_t kl_lag_between(uint64_t time_ms, uint64_t calendar_ms)
{
    const int64_t lag_ms = (int64_t)(calendar_ms - time_ms);

    return lag_ms > KL_CLOCK_AGREE_MS || lag_ms < -KL_CLOCK_AGREE_MS ? lag_ms : 0;
}

uint64_t kl_calendar_at(const Kluis__Store__AppliedRecord *applied, uint64_t time_ms)
{
    const bool stepped = applied->lag_until_ms != 0 && time_ms >= applied->lag_until_ms;

    return time_ms == 0 || stepped ? time_ms : time_ms + (uint64_t)applied->lag_ms;
}

uint64_t kl_lag_changed_ms(const Kluis__Store__AppliedRecord *applied, uint64_t differed_ms,
                           uint64_t time_ms)
{
    return applied->lag_until_ms <= time_ms ? later(applied->lag_until_ms, differed_ms)
                                            : differed_ms;
}

uint64_t kl_core_calendar_ms(const struct kl_view *view, uint64_t time_ms)
{
    Kluis__Store__AppliedRecord *applied = NULL;

    if (kl_core_applied(view, NULL, &applied) == KL_OK) {
        time_ms = kl_calendar_at(applied, time_ms);
        kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    }
    return time_ms;
}

enum kl_status kl_core_clock(const struct kl_view *view, struct kl_clock_state *out)
{
    Kluis__Store__ClockRecord *clock = NULL;
    const enum kl_status st =
        kl_query_load(view, kl_key_clock(), &kluis__store__clock_record__descriptor, &clock);

    *out = (struct kl_clock_state){.correcting = false};
    if (st == KL_OK) {
        out->restored_ms = clock->restored_ms;
        out->differed_ms = clock->differed_ms;
        out->correcting = clock->next_purge.len != 0 || clock->next_action.len != 0;
        kl_pb_wipe_free(&clock->base, &kl_pb_allocator);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static void note_fault(struct kl_txn *txn, enum kl_status st)
{
    txn->fault = txn->fault == KL_OK && st != KL_NOT_FOUND ? st : txn->fault;
}

static bool has_level(struct kl_txn *txn)
{
    uint32_t level = KL_LEVEL_1;

    note_fault(txn, kl_txn_level(txn, &level));
    return level >= KL_LEVEL_18;
}

Kluis__Store__ClockRecord *kl_txn_clock(struct kl_txn *txn)
{
    Kluis__Store__ClockRecord *clock = NULL;

    if (has_level(txn)) {
        note_fault(
            txn, kl_txn_load(txn, kl_key_clock(), &kluis__store__clock_record__descriptor, &clock));
    }
    return clock;
}

static Kluis__Store__Allowance *copy_allowance(struct kl_txn *txn,
                                               const Kluis__Store__Allowance *from)
{
    Kluis__Store__Allowance *copy = kl_arena_alloc(&txn->arena, sizeof *copy);

    if (copy == NULL) {
        note_fault(txn, KL_NO_MEMORY);
        return NULL;
    }
    *copy = *from;
    return copy;
}

static void apply_step(const Kluis__Store__TimeStep *step, uint64_t since_ms, uint64_t *purge_ms,
                       Kluis__Store__Allowance *a)
{
    const uint64_t from_ms = later(step->from_ms, later(since_ms, a->counted_ms));

    if (step->to_ms > from_ms) {
        const uint64_t skipped_ms = step->to_ms - from_ms;

        *purge_ms = kl_time_add(*purge_ms, skipped_ms);
        a->added_ms += skipped_ms;
        a->counted_ms = step->to_ms;
        a->grace_ms = a->grace_ms > from_ms ? kl_time_add(a->grace_ms, skipped_ms) : 0;
    }
    if (step->give_up) {
        *purge_ms -= a->added_ms;
        a->added_ms = 0;
        /* The time of a step that was prepared but never taken is no longer accounted for. */
        a->counted_ms = a->counted_ms < step->to_ms ? a->counted_ms : step->to_ms;
    }
}

bool kl_allowance_update(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                         uint64_t since_ms, uint64_t *purge_ms, Kluis__Store__Allowance **allowance)
{
    static const Kluis__Store__Allowance none = KLUIS__STORE__ALLOWANCE__INIT;
    const Kluis__Store__Allowance *old = *allowance == NULL ? &none : *allowance;
    Kluis__Store__Allowance a = *old;

    if (clock->step != NULL) {
        apply_step(clock->step, since_ms, purge_ms, &a);
    }
    a.grace_ms = later(a.grace_ms, clock->grace_ms);
    *purge_ms = later(*purge_ms, a.grace_ms);
    if (a.added_ms == old->added_ms && a.counted_ms == old->counted_ms &&
        a.grace_ms == old->grace_ms) {
        return false;
    }
    *allowance = copy_allowance(txn, &a);
    return true;
}

Kluis__Store__Allowance *kl_allowance_new(struct kl_txn *txn, uint64_t grace_ms, uint64_t *purge_ms)
{
    const Kluis__Store__ClockRecord *clock = kl_txn_clock(txn);
    Kluis__Store__Allowance *allowance = NULL;

    if (grace_ms != 0 && has_level(txn)) {
        Kluis__Store__Allowance restored = KLUIS__STORE__ALLOWANCE__INIT;

        restored.grace_ms = grace_ms;
        restored.counted_ms = txn->time_ms;
        allowance = copy_allowance(txn, &restored);
    }
    if (clock != NULL) {
        (void)kl_allowance_update(txn, clock, txn->time_ms, purge_ms, &allowance);
    }
    return allowance;
}

void kl_recheck_deadlines(struct kl_txn *txn)
{
    Kluis__Store__ClockRecord *clock = kl_txn_clock(txn);
    struct kl_key first = kl_key_family('f');

    /* The allowances of an older step have all run out. */
    if (clock != NULL && clock->step != NULL &&
        txn->time_ms < kl_time_add(clock->step->to_ms, KL_RETENTION_DAYS_MAX * KL_DAY_MS)) {
        Kluis__Store__ClockRecord again = *clock;

        again.next_purge = (ProtobufCBinaryData){first.len, first.bytes};
        kl_txn_store(txn, kl_key_clock(), &again.base);
    }
}
