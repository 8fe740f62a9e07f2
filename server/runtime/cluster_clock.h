/*
 * Computes two times. The cluster time stamps log entries, never goes back, and decides when purges
 * are due. The calendar time follows the wall clocks in both directions. It decides the validity of
 * tokens, credentials, keys and certificates, and when backups and renewals are due. Doubt about the
 * clocks therefore delays only destruction. This module has no thread, socket or clock of its own;
 * the caller passes in all readings.
 *
 * Every node runs one instance. Its inputs are the node's wall clock and monotonic clock, the other
 * nodes' wall clocks (polled about once a second), and the time of the last log entry. The rules
 * are:
 *
 * Rule 1. The cluster time is a reference point that advances with the monotonic clock. No wall
 * clock sets it directly, so a clock jump cannot reach a log, whose times can never go back.
 *
 * Rule 2. The majority clock ("the clocks" in messages) is the latest time that the wall clocks of
 * a majority of all nodes have reached. This is the median, with a clock that was not read within
 * KL_CLOCK_FRESH_MS counted as slow. While a majority of clocks is correct, the majority clock is
 * never ahead of a correct clock, whichever nodes answer.
 *
 * Rule 3. While the majority clock is within KL_CLOCK_AGREE_MS of the cluster time, the cluster
 * time slews towards it by at most 1 ms per second (KL_CLOCK_SLEW). Small steps and drift are
 * followed slowly, and can make a purge early by at most that fraction of the retention period.
 *
 * Rule 4. If they differ by more, or fewer than a majority of clocks can be read, the cluster time
 * keeps advancing but is in doubt, and scheduled purges are suspended. Doubt is recomputed at every
 * update. It ends in one of three ways. (a) The clocks agree with the cluster time again. (b)
 * Another node offers a cluster time that agrees with the clocks, and this node adopts it. That
 * happens if this node was paused or restarted, or if an operator confirmed the clocks on the other
 * node. (c) An operator confirms on this node that the clocks are right. From feature level 18
 * on, a cluster time that is behind then steps forward, after each group has protected its deletions
 * (server/core/calendar.h). Otherwise the difference is kept as a confirmed offset (lead_ms,
 * negative if the cluster time is behind).
 *
 * Rule 5. A starting node adopts the cluster time of a running node. It waits until all others have
 * answered, or for KL_CLOCK_WAIT_MS. If no node was running, the length of the outage is unknown.
 * The majority clock is then trusted if it is at most KL_CLOCK_GAP_DAYS ahead of the last entry. If
 * it is further ahead, or behind, the cluster time continues from the last entry and is in doubt.
 * KL_CLOCK_GAP_DAYS is less than the shortest retention period, so a restart in the wrong year does
 * not purge objects that were deleted just before the outage. A smaller clock error cannot be
 * detected, so a purge can be early by at most that much. The last entry is the newest that any
 * answering node has, and an idle cluster writes one every hour. If the log records that the cluster
 * time was behind, the clocks are not trusted either, so a restart does not end a hold.
 *
 * Rule 6. A starting node that cannot reach a majority applies rule 5 to the earliest clock that it
 * can read, to have a time for timestamps. It stays in doubt, does not offer that time to other
 * nodes, and replaces it as soon as it can. The same holds for a node without data, which cannot
 * know how long the cluster was off.
 *
 * Rule 7. The cluster time is never earlier than the last log entry.
 *
 * Rule 8. The calendar time is the median of the wall clocks. If missing readings leave a range of
 * possible medians, it moves only as far as it must to stay in that range. Without a majority it
 * advances with the monotonic clock. It is the node's own clock until a majority has been read.
 *
 * Rule 9. From feature level 18 on, a cluster time that is more than KL_CLOCK_AGREE_MS ahead of the
 * calendar time runs 10 % slower until they meet. That can only delay a purge. If the clocks were
 * wrong and are corrected, the time that was lost in this way counts as a confirmed offset. Such an
 * offset shrinks at the rate of rule 3.
 *
 * Consequences:
 *
 *   event                                   result
 *   a minority of clocks jumps              no doubt; purges continue; those clocks are reported
 *   a majority jumps, forward or back       doubt until they are corrected or an operator confirms
 *   a node restarts with a wrong clock      it adopts the other nodes' cluster time
 *   all nodes restart with wrong clocks     rule 5
 *   a machine is suspended and resumed      no doubt, because CLOCK_BOOTTIME counts the suspension
 *   a virtual machine is paused             its node adopts the others' time; doubt if all paused
 *   a clock steps by a second, or drifts    rule 3
 *
 * Two nodes that are not in doubt may differ by KL_CLOCK_AGREE_MS, so the cluster time may step by
 * that much when leadership moves.
 *
 * An instance is not thread-safe.
 */
#ifndef KL_CLUSTER_CLOCK_H
#define KL_CLUSTER_CLOCK_H

#include "common/limits.h"
#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum kl_clock_doubt {
    KL_CLOCK_SURE,   /* The majority clock agrees with the cluster time. */
    KL_CLOCK_NONE,   /* The node has just started and has no cluster time yet. */
    KL_CLOCK_FEW,    /* Fewer than a majority of the nodes' clocks can be read. */
    KL_CLOCK_AHEAD,  /* The majority clock is ahead of the cluster time. */
    KL_CLOCK_BEHIND, /* The majority clock is behind the cluster time. */
    /* After a restart of all nodes, the majority clock is too far ahead of the last log entry. */
    KL_CLOCK_GAP
};
/* Returns a static description of the doubt for messages, or "" for KL_CLOCK_SURE. */
const char *kl_clock_doubt_text(enum kl_clock_doubt doubt);

/* Another node's answer to a request for its clock. */
struct kl_clock_reading {
    uint64_t node_id;
    uint64_t wall_ms; /* That node's wall clock, in Unix milliseconds. */
    uint64_t time_ms; /* That node's cluster time, or 0 if it has none to offer. */
    /* The confirmed offset by which that node's cluster time is ahead of the majority clock. */
    int64_t lead_ms;
    uint64_t last_entry_ms; /* The time of that node's last log entry, or 0 if it reports none. */
    bool lagging;           /* That node's log records that the cluster time is behind. */
    uint64_t mono_us;       /* The local monotonic time at which the answer arrived. */
    uint64_t round_trip_us; /* Time between the request and the answer. */
};

struct kl_clock_node {
    uint64_t node_id;
    bool heard, offers;
    uint64_t mono_us; /* The local monotonic time at which the node's clock was last read. */
    int64_t wall_us;  /* Offset of the node's wall clock from the local monotonic clock. */
    /* Offset of the cluster time that the node offers from the local monotonic clock. */
    int64_t time_us;
    int64_t lead_us;
    uint64_t last_entry_ms;
    bool lagging;
};

struct kl_cluster_clock {
    size_t self; /* Index of the local node in nodes[]. */
    size_t nodes_n;
    struct kl_clock_node nodes[KL_NODES_MAX];
    uint64_t gap_max_ms;
    /* The caller sets these two before each look, from its replica of the metadata group. */
    int64_t lag_ms;  /* How far the log records the cluster time to be behind (rule 5). */
    bool adjustable; /* The cluster has feature level 18 (rule 9). */
    bool started;
    /* Monotonic times of the first and the latest kl_cluster_clock_look(). */
    uint64_t started_us, looked_us;
    uint64_t last_entry_ms;
    bool known; /* True once this node has a cluster time. */
    /* True if the cluster time is based on a majority and may be offered to other nodes. */
    bool settled;
    /* True if the cluster time continued from the last log entry after a long outage (rule 5). */
    bool gap;
    int64_t time_us; /* Offset of the cluster time from the monotonic clock. */
    /* The confirmed offset by which the cluster time is ahead of the majority clock. */
    int64_t lead_us;
    size_t heard_n;       /* Number of fresh clock readings at the latest update. */
    int64_t clock_us;     /* Offset of the majority clock (rule 2) from the monotonic clock. */
    bool calendar_agreed; /* The calendar time is based on a majority (rule 8). */
    int64_t calendar_us;  /* Offset of the calendar time from the monotonic clock. */
    /* The time that rule 9 has yet to take off the cluster time, and the time that it has taken. */
    int64_t excess_us, slowed_us;
    enum kl_clock_doubt doubt;
};

/* Initialises the state. ids lists all nodes of the cluster, including own_id. gap_max_ms is the
 * longest outage of all nodes after which the wall clocks are still trusted (rule 5). */
void kl_cluster_clock_init(struct kl_cluster_clock *c, uint64_t own_id, const uint64_t *ids,
                           size_t n, uint64_t gap_max_ms);
/* Replaces the list of nodes, which must include the local node. The readings of nodes that remain
 * are kept. */
void kl_cluster_clock_members(struct kl_cluster_clock *c, const uint64_t *ids, size_t n);
/* Records another node's answer. It is ignored if the node is unknown or the round trip took too
 * long. */
void kl_cluster_clock_hear(struct kl_cluster_clock *c, const struct kl_clock_reading *reading);
/*
 * Updates the cluster time by the rules above; call it several times a second. mono_us and wall_ms
 * are the current local clocks. last_entry_ms is the time of the last entry that this node has
 * applied in any group, or 0.
 */
void kl_cluster_clock_look(struct kl_cluster_clock *c, uint64_t mono_us, uint64_t wall_ms,
                           uint64_t last_entry_ms);
/* Returns the cluster time in Unix milliseconds, or 0 if it is not known yet. */
uint64_t kl_cluster_clock_time_ms(const struct kl_cluster_clock *c, uint64_t mono_us);
/* Returns the cluster time to offer to other nodes, or 0 while it is not based on a majority. */
uint64_t kl_cluster_clock_offer_ms(const struct kl_cluster_clock *c, uint64_t mono_us);
/* Returns the majority clock (rule 2) in Unix milliseconds, or 0 if no clock has been read. */
uint64_t kl_cluster_clock_clocks_ms(const struct kl_cluster_clock *c, uint64_t mono_us);
/* Returns the calendar time in Unix milliseconds, or 0 while the cluster time is not known. */
uint64_t kl_cluster_clock_calendar_ms(const struct kl_cluster_clock *c, uint64_t mono_us);
/* Sets *ms to how many milliseconds the clock of nodes[i] is fast (negative if slow). Returns false
 * if that clock was not read recently or the cluster time is not known. */
bool kl_cluster_clock_offset(const struct kl_cluster_clock *c, size_t i, int64_t *ms);
/* Returns the number of clocks that form a majority. */
size_t kl_cluster_clock_majority(const struct kl_cluster_clock *c);
/* Returns true if the majority clock matches shown_ms, which an operator was shown, or if that is 0.
 * The match allows KL_CLOCK_AGREE_MS, plus KL_CLOCK_SHOWN_MS for the operator to respond. */
bool kl_clocks_match(uint64_t clocks_ms, uint64_t shown_ms);
/* Moves the cluster time forward to to_ms, unless it is later already or is not known. */
void kl_cluster_clock_step(struct kl_cluster_clock *c, uint64_t mono_us, uint64_t to_ms);
/*
 * Applies an operator's confirmation that the wall clocks are right. If `step` is set and the clocks
 * are ahead, the cluster time jumps to them, which can make purges early. Returns KL_OK (and changes
 * nothing if there was no doubt), KL_UNAVAILABLE if too few clocks are known, or KL_CHANGED if the
 * clocks do not match shown_ms.
 */
KL_MUST_USE enum kl_status kl_cluster_clock_confirm(struct kl_cluster_clock *c, uint64_t mono_us,
                                                    uint64_t shown_ms, bool step);

#endif
