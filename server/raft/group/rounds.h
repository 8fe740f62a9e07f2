/*
 * Confirmation rounds, in which a node asks a majority whether its replicas are current.
 *
 * A paused virtual machine loses all its clocks, so no local check can notice the pause. Only an
 * answer to a message that was sent after a call arrived proves that the node is current. A round
 * is one such message to each voter. It serves all waiting calls of all groups. The answer gives
 * the term and the last log index of the voter's replicas, and needs neither its disk nor the
 * threads of its groups.
 *
 * Leadership. If a majority of a group's voters answer with this leader's term, no later leader had
 * been elected when the call arrived.
 *
 * The metadata replica. Every committed entry is on a majority of the voters. If this replica has
 * applied the whole log of each member of some majority, it has every entry that was committed when
 * the call arrived. This needs no leader, and holds even if the nodes that answer were paused too.
 * The replica's list of voters may be outdated. But voters change one at a time, so the majority
 * then includes a node that has the next change, which this replica has not applied. If no majority
 * answers, or its logs are ahead, the replica waits for the read index of its leader instead.
 *
 * The time. A paused node would also accept tokens and keys that expired during the pause. Each
 * answer therefore carries its sender's calendar time, which follows the majority of the clocks.
 *
 * A node has one struct kl_rounds, and gives it to its groups in kl_group_options. Calls wait with
 * kl_group_confirm(). All functions are thread-safe.
 */
#ifndef KL_RAFT_GROUP_ROUNDS_H
#define KL_RAFT_GROUP_ROUNDS_H

#include "server/raft/group/group.h"

#define KL_ROUND_FRAMES 65521 /* The reserved group id of kluis.peer.Round. */

struct kl_rounds_options {
    uint64_t node_id;
    /* A random number, so that answers to an earlier process are ignored. */
    uint64_t first_id;
    const struct kl_clock *clock; /* Supplies the monotonic time of the groups. */
    void *ctx;
    /* Sends a packed kluis.peer.Round if `group` is KL_ROUND_FRAMES, and otherwise a
     * kluis.peer.Message of that group. Never blocks; dropping is allowed. Copies the bytes. */
    void (*send)(void *ctx, uint64_t to_node, uint16_t group, struct kl_bytes message);
    /* Returns true if the replica of a node, which may be this one, can vouch for a term of the
     * group. A replica that has forgotten its votes cannot. If NULL, all replicas can. */
    bool (*vouches)(void *ctx, uint64_t node_id, uint16_t group, uint64_t term);
    /* Returns this node's calendar time for its answers, or 0 if it is unsure. It may be NULL. */
    uint64_t (*calendar_ms)(void *ctx);
};
KL_MUST_USE enum kl_status kl_rounds_new(const struct kl_rounds_options *options,
                                         struct kl_rounds **out);
/* Frees the rounds after all groups have closed. Accepts NULL. */
void kl_rounds_free(struct kl_rounds *rounds);

/* Handles a packed kluis.peer.Round from an authenticated node. It may send an answer or complete
 * waiting calls, and never blocks. */
void kl_rounds_receive(struct kl_rounds *rounds, uint64_t from_node, struct kl_bytes packed);

/* Returns the result of kl_rounds_options.calendar_ms, or 0. */
uint64_t kl_rounds_calendar_ms(const struct kl_rounds *rounds);

/* Starts the round of the calls that have kl_confirm.releases, or lets it start when its time has
 * come. Call it when no more calls are queued, and at least every KL_ROUND_GAP_US. */
void kl_rounds_release(struct kl_rounds *rounds);

/* Notes whether a node is connected and runs release 0.19.2, which ignores rounds. Such a node
 * confirms leaders through kluis.peer.Confirm. It cannot report its metadata log, so the view lease
 * stands in for its answer. */
void kl_rounds_set_without_rounds(struct kl_rounds *rounds, uint64_t node_id, bool yes);

#endif
