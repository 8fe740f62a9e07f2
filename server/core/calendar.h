/*
 * Keeps a group's deadlines right when the cluster time and the calendar time differ
 * (server/runtime/cluster_clock.h defines both). The command ClockUpdate, of feature level 18, makes
 * all the changes described here.
 *
 * Due times. Backups, lifetime actions and expiry events are due in the group's calendar time, which
 * is the entry time plus a stored lag. The leader keeps that lag within KL_CLOCK_AGREE_MS of the
 * clocks. Apply and the schedulers use the same stored lag, so finished work is never due again at
 * once. Below level 18 the lag is always 0. When the calendar time is set back, all due times are
 * computed again, so that work which was done under wrong clocks does not postpone the next.
 *
 * Steps. Purges are due in cluster time. Before that time steps forward, every group stores the
 * interval that the step will skip. It then adds the skipped time to the deadline of each earlier
 * deletion, as an allowance. The allowance is in the deleted record, so it moves with its vault. It
 * notes which time it covers, so a repeated step adds nothing twice.
 *
 * Grace. After a cluster restore, no deadline is earlier than a day after the group first has a
 * cluster time that is based on a majority. A vault restore gives a day in the same way. A step
 * postpones the end of that day, even if it gives up the allowances.
 *
 * Deadlines are corrected in batches. Until that has finished, no deadline counts as passed, and no
 * vault leaves the group.
 */
#ifndef KL_CORE_CALENDAR_H
#define KL_CORE_CALENDAR_H

#include "server/core/records/txn.h"

/* Returns how far time_ms is behind calendar_ms, or 0 if they agree within KL_CLOCK_AGREE_MS. */
int64_t kl_lag_between(uint64_t time_ms, uint64_t calendar_ms);
/* Converts a cluster time to the group's calendar time. */
uint64_t kl_calendar_at(const Kluis__Store__AppliedRecord *applied, uint64_t time_ms);
/* Works like kl_calendar_at() on a view. Returns time_ms if the state cannot be read. */
uint64_t kl_core_calendar_ms(const struct kl_view *view, uint64_t time_ms);

/* Returns the last time up to time_ms at which the lag changed, given the stored differed_ms. That
 * value is behind while the leader has taken a prepared step, and its entry is not committed yet. */
uint64_t kl_lag_changed_ms(const Kluis__Store__AppliedRecord *applied, uint64_t differed_ms,
                           uint64_t time_ms);

/* The parts of a group's ClockRecord that are needed outside apply. */
struct kl_clock_state {
    uint64_t restored_ms, differed_ms;
    bool correcting; /* Deadlines or due times remain to be corrected. */
};
/* Reads the state, which is all zeros if the group has no record. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_core_clock(const struct kl_view *view, struct kl_clock_state *out);

/* ---- For apply. These functions report a fault in txn->fault. ---- */

static inline uint64_t kl_txn_calendar_ms(const struct kl_txn *txn)
{
    return kl_calendar_at(&txn->applied, txn->time_ms);
}

/* Loads the ClockRecord into arena memory. Returns NULL below level 18, or if there is none. */
Kluis__Store__ClockRecord *kl_txn_clock(struct kl_txn *txn);
/* Returns the allowance, which may be NULL, for a deadline that this entry sets. Postpones *purge_ms
 * if a step is about to be taken. grace_ms is the end of a restore's day of grace, or 0. */
Kluis__Store__Allowance *kl_allowance_new(struct kl_txn *txn, uint64_t grace_ms,
                                          uint64_t *purge_ms);
/* Applies the last step and the day of grace to a deadline that has been running since since_ms.
 * Returns true if it changed *purge_ms or *allowance. A second call changes nothing. */
bool kl_allowance_update(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                         uint64_t since_ms, uint64_t *purge_ms,
                         Kluis__Store__Allowance **allowance);
/* Corrects the purge deadlines again, because a move may have hidden a vault during a step. */
void kl_recheck_deadlines(struct kl_txn *txn);

#endif
