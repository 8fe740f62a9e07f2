/*
 * Emergency reads let a node answer from its own replicas while it has no leader. They are off
 * unless the operator sets emergency_reads; deploy/docs/emergency-reads.md states their price.
 *
 * A replica serves them when it has had no leader for KL_EMERGENCY_AFTER_PCT percent of the
 * election timeout, and until its age or that of the metadata replica exceeds the configured
 * duration. A call uses them only at a point where it would otherwise be refused.
 *
 * Survivors tell each other the applied indexes of the replicas from which they answer. For each
 * group, a node redirects calls to the connected survivor with the newest data, as it would to a
 * leader. The index of the metadata group decides first, because it holds the revocations, and then
 * that of the call's group. That is one order on all nodes, so the first in it always serves. A
 * node reports no group that it redirects, since its peers may not reach the target.
 */
#ifndef KL_RPC_EMERGENCY_H
#define KL_RPC_EMERGENCY_H

#include "server/rpc/dispatch.h"

/* This gives 10 s with the default election timeout, which is several times a failover. */
enum { KL_EMERGENCY_AFTER_PCT = 1250 };
enum { KL_EMERGENCY_NODES_MAX = 256 }; /* The most entries of kl_node_view.nodes. */

/* Sets the greatest age of the data that emergency reads may return; 0 turns them off. [any] */
void kl_emergency_configure(struct kl_dispatch *d, unsigned duration_ms,
                            unsigned election_timeout_ms);
/* Notes which replicas have no leader, and logs when emergency reads start and end. One thread
 * calls it several times a second. It may block on the store. */
void kl_emergency_watch(struct kl_dispatch *d);

#define KL_EMERGENCY_FRAMES 65520 /* The reserved group id of kluis.peer.Survivor. */
/* Packs this node's report for all peers, after kl_emergency_watch() and on its thread. Returns
 * false if there is nothing to send. The caller wipes *out in either case. */
bool kl_emergency_report(struct kl_dispatch *d, struct kl_buf *out);
/* Takes a peer's report. [any; never blocks] */
void kl_emergency_hear(struct kl_dispatch *d, uint64_t from_node, struct kl_bytes packed);
/* Returns the survivor that answers the group's emergency reads in place of this node, or 0.
 * [any; never blocks] */
uint64_t kl_emergency_fresher(struct kl_dispatch *d, uint16_t group);
/* Returns true if more than missing leaders keeps the node unready, such as its seal.
 * [any; never blocks] */
bool kl_emergency_is_hindered(const struct kl_dispatch *d);

/* Returns true, and sets the age of the data, if this node's replica of the group serves emergency
 * reads. [any; never blocks] */
bool kl_emergency_serves(struct kl_dispatch *d, uint16_t group, uint64_t *age_us);

struct kl_emergency_status {
    bool serving;     /* At least one replica serves emergency reads. */
    uint64_t age_us;  /* The greatest age among those replicas, or 0. */
    uint64_t answers; /* The number of calls that emergency reads have answered. */
};
struct kl_emergency_status kl_emergency_status(struct kl_dispatch *d); /* [any; never blocks] */

#endif
