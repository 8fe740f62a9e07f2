/*
 * Maintains the cluster time on this node. It exchanges clock readings with the other nodes,
 * applies the rules in server/runtime/cluster_clock.h, logs clock problems, and provides the result
 * as a kl_clock. Functions are thread-safe unless noted.
 */
#ifndef KL_NODE_CLOCK_H
#define KL_NODE_CLOCK_H

#include "common/buf.h"
#include "common/view.h"
#include "server/handlers/node_view.h"
#include "server/runtime/clock.h"

/* The reserved group id that marks peer frames with clock readings. No real group has this id. */
#define KL_NODE_CLOCK_FRAMES UINT16_MAX

struct kl_node_clock;

struct kl_node_clock_options {
    uint64_t node_id;
    const uint64_t *ids; /* The ids of all nodes, including node_id. The array is copied. */
    size_t n;
    const struct kl_clock *clock; /* The machine's own clock. */
    /* Sends one packed kluis.peer.Message on the control connection. It may drop the message, and
     * must not call back into this module. */
    void (*send)(void *ctx, uint64_t to_node, struct kl_bytes message);
    void *ctx;
};

KL_MUST_USE enum kl_status kl_node_clock_new(const struct kl_node_clock_options *options,
                                             struct kl_node_clock **out);
void kl_node_clock_free(struct kl_node_clock *nc); /* NULL is allowed */

/* Returns a clock whose wall_ms is the cluster time (0 while unknown) and whose mono_us is the
 * machine's monotonic time. It is cheap to read, and valid until `nc` is freed. */
const struct kl_clock *kl_node_clock_agreed(const struct kl_node_clock *nc);
/* Returns such a clock for the calendar time. */
const struct kl_clock *kl_node_clock_calendar(const struct kl_node_clock *nc);
/* Returns the calendar time for other nodes to judge their calls by. It is 0 unless it rests on a
 * majority of the clocks. */
uint64_t kl_node_clock_vouched_ms(struct kl_node_clock *nc);
/* Returns true while the cluster time is in doubt, in which case scheduled purges must not run.
 * Cheap to call. ctx is the struct kl_node_clock. */
bool kl_node_clock_held(void *ctx);

/* Handles a clock request or reply that a peer sent in a KL_NODE_CLOCK_FRAMES frame. */
void kl_node_clock_receive(struct kl_node_clock *nc, uint64_t from_node, struct kl_bytes message);
/* Asks a peer for its clock reading immediately. Call it when the peer has just connected. */
void kl_node_clock_connected(struct kl_node_clock *nc, uint64_t node_id);
/* Sets the ids of all nodes in the cluster, including this one. Does nothing if they are unchanged.
 * Call it from the thread that calls kl_node_clock_tick(). */
void kl_node_clock_members(struct kl_node_clock *nc, const uint64_t *ids, size_t n);
/* Takes what the metadata group has stored about the time. Call it before each tick. */
void kl_node_clock_learn(struct kl_node_clock *nc, const struct kl_view *metadata);
/* Returns true during the day after the restore of a cluster backup from below feature level 18, in
 * which no purge may be scheduled. For later backups, the state machine gives the day of grace. */
bool kl_node_clock_in_grace(struct kl_node_clock *nc);
/* Updates the cluster time and polls the peers' clocks. Call it several times a second from one
 * thread. last_entry_ms is the timestamp of the newest log entry applied in any group. */
void kl_node_clock_tick(struct kl_node_clock *nc, uint64_t last_entry_ms);

/* Copies the clock state for `kluis cluster status`. The next functions implement `kluis cluster
 * confirm-time`; see node_view.h. */
void kl_node_clock_view(struct kl_node_clock *nc, struct kl_clock_view *out);
KL_MUST_USE enum kl_status kl_node_clock_confirm(struct kl_node_clock *nc, uint64_t shown_ms,
                                                 bool step);
void kl_node_clock_step(struct kl_node_clock *nc, uint64_t to_ms);
/* Returns how many clock jumps, including a time gap after a restart, this process has detected. */
uint64_t kl_node_clock_jumps(const struct kl_node_clock *nc);

#endif
