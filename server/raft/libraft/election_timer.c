/*
 * Decides when a follower or candidate starts its next round of an election.
 *
 * libraft starts one after a random time between one and two election timeouts. The wrapper extends
 * that time by withholding ticks, which is safe because the tick of a follower or candidate only
 * starts elections. Leases and the refusal of votes never depend on these extensions.
 *
 * - Placement adds hold_ms on a follower that should not be the first to stand.
 * - A vote needs four syncs in a row: the term and the vote, at the candidate and then at the voter.
 *   libraft's storage cannot write both with one sync. While an election is in progress, the timeout
 *   therefore grows with the measured time of a sync.
 * - The other nodes' disks may be slower than this one, so the timeout also doubles with each term
 *   that passes without a leader.
 *
 * The timeout is back to normal as soon as the node hears a leader.
 *
 * A follower that is not a voter gets no ticks. libraft would only restart its election timer, and
 * the node would take that for a message from its leader (kl_io_wrapper_leader_silent).
 */
#include "server/raft/libraft/io_wrapper.h"

enum {
    SYNCS_PER_VOTE = 4,
    DOUBLINGS_MAX = 3,
    ALLOWANCE_TIMEOUTS_MAX = 8, /* limits the allowance for syncs, in election timeouts */
};

unsigned kl_io_wrapper_sync_allowance_ms(const struct kl_io_wrapper *w, unsigned other_sync_ms)
{
    const uint64_t sync_ms = other_sync_ms > w->sync_ms ? other_sync_ms : w->sync_ms;
    const uint64_t max_ms = (uint64_t)ALLOWANCE_TIMEOUTS_MAX * w->raft->election_timeout;

    return (unsigned)(SYNCS_PER_VOTE * sync_ms < max_ms ? SYNCS_PER_VOTE * sync_ms : max_ms);
}

/* Scales libraft's randomised timeout, so that the spread between the nodes grows with it. */
static uint64_t extended_ms(const struct kl_io_wrapper *w, unsigned randomized_ms)
{
    const struct raft *r = w->raft;
    uint64_t failed_rounds;
    uint64_t timeout_ms;

    if (r->current_term <= w->led_term || !kl_io_wrapper_uses(w, KL_WORKAROUND_PATIENCE)) {
        return randomized_ms;
    }
    failed_rounds = r->current_term - w->led_term - 1;
    timeout_ms = (uint64_t)r->election_timeout
                 << (failed_rounds < DOUBLINGS_MAX ? failed_rounds : DOUBLINGS_MAX);
    timeout_ms += kl_io_wrapper_sync_allowance_ms(w, 0);
    return randomized_ms * timeout_ms / r->election_timeout;
}

bool kl_io_wrapper_tick_is_due(struct kl_io_wrapper *w)
{
    struct raft *r = w->raft;
    const uint64_t waited_ms = w->io->time(w->io) - r->election_timer_start;
    uint64_t timeout_ms;

    if (r->state == RAFT_LEADER ||
        (r->state == RAFT_FOLLOWER && r->follower_state.current_leader.id != 0)) {
        w->led_term = r->current_term;
    }
    if (r->state == RAFT_LEADER || kl_io_wrapper_solo(w)) {
        return true;
    }
    if (r->state == RAFT_FOLLOWER) {
        timeout_ms = extended_ms(w, r->follower_state.randomized_election_timeout) + w->hold_ms;
        return kl_io_wrapper_self_as(w, RAFT_VOTER) != NULL &&
               (timeout_ms == r->follower_state.randomized_election_timeout ||
                waited_ms >= timeout_ms);
    }
    /* A pre-vote writes nothing to a disk, so its rounds need no extension. */
    if (r->candidate_state.in_pre_vote) {
        return true;
    }
    if (waited_ms < extended_ms(w, r->candidate_state.randomized_election_timeout)) {
        return false;
    }
    /* libraft workaround N26. After a failed round, libraft raises the term again without a
     * pre-vote. A candidate that reaches no majority then takes its neighbours' votes in every new
     * term, and keeps the majority from electing a leader. */
    r->candidate_state.in_pre_vote = r->pre_vote && kl_io_wrapper_uses(w, KL_WORKAROUND_PRE_VOTE);
    return true;
}

void kl_io_wrapper_prolong_transfer(struct kl_io_wrapper *w)
{
    if (w->raft->state == RAFT_LEADER) {
        w->raft->leader_state.transfer_start = w->io->time(w->io);
    }
}
