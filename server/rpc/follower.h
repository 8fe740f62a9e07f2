/* Reports how many key operations this node has handled as a follower; see follower.c. */
#ifndef KL_RPC_FOLLOWER_H
#define KL_RPC_FOLLOWER_H

#include "server/rpc/dispatch.h"

struct kl_follower_counters {
    uint64_t served;   /* Answered from this node's replica, also with a refusal. */
    uint64_t declined; /* Left to the leader, although this node has a replica. */
};
struct kl_follower_counters kl_follower_counters(const struct kl_dispatch *d); /* [any] */

#endif
