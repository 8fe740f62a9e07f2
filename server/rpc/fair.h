/*
 * Divides a node's queues and limits among its callers. Each principal has a share, which counts
 * what its calls hold and has a lane in each queue. The cluster's own calls have a share too.
 *
 * A call is queued before its token has been verified. It is therefore counted for the principal
 * that last authenticated with the same token. A call with a new token, or with none, is counted
 * for its client's address until a worker has verified it. None of this affects authentication.
 *
 * The caller holds the dispatcher's lock, unless a function says otherwise.
 */
#ifndef KL_RPC_FAIR_H
#define KL_RPC_FAIR_H

#include "common/caller.h"
#include "server/handlers/plan.h"

#include <stdatomic.h>

struct kl_work;

/* ---- fair queues ---- */

/* One share's calls in one queue, in their order of arrival. */
struct kl_fair_lane {
    struct kl_work *first, *last;
    struct kl_fair_lane *next;
    uint32_t size;
    uint32_t cost_us; /* The moving average of the time that one call takes. */
    uint32_t used_us; /* The time that the lane has used since its turn began. */
};

/* Serves its lanes by deficit round robin, so that each gets the same time whatever its calls cost.
 * Each operation takes constant time on average. */
struct kl_call_queue {
    struct kl_fair_lane *first, *last; /* The lanes that are not empty. */
    size_t size;
    uint32_t quantum_us;  /* The time that a lane gets in each round. */
    uint32_t cost_max_us; /* Limits what a lane pays for a call that a hung disk has delayed. */
};

/* Adds a call to the end of a lane, or to its front if it is `urgent`. */
void kl_fair_push(struct kl_call_queue *q, struct kl_fair_lane *lane, struct kl_work *w,
                  bool urgent);
/* Removes and returns the next call, or returns NULL. */
struct kl_work *kl_fair_pop(struct kl_call_queue *q);
/* Reports how long a call of the lane has taken. */
void kl_fair_note_cost(const struct kl_call_queue *q, struct kl_fair_lane *lane, uint64_t took_us);

/* ---- shares ---- */

/* The things that calls hold, and of which a node has a limited amount. */
enum kl_held {
    KL_HELD_CALLS,
    KL_HELD_BYTES,
    KL_HELD_WAITS, /* This and the next are for calls that wait for events; see wait.c. */
    KL_HELD_WAIT_BYTES,
    KL_HELD_FORWARDS, /* This and the rest are for forwarded calls; see forward.c. */
    KL_HELD_FORWARDED_LOGINS,
    KL_HELD_FORWARDED_WAITS,
    KL_HELD_KINDS
};

struct kl_fair_share {
    struct kl_caller caller; /* Its key is 0 in the shares of addresses and of the cluster. */
    uint64_t used_us;        /* When its last call arrived. */
    atomic_size_t held[KL_HELD_KINDS];
    struct kl_fair_lane lanes[KL_SLOTS]; /* The lane of KL_SLOT_NONE waits for a worker. */
};

enum { KL_FAIR_SETS = 256, KL_FAIR_WAYS = 8, KL_FAIR_ADDRESSES = 16, KL_FAIR_TOKENS = 8192 };

/* All shares of a node. They are never freed: if the table is full, a new principal takes over a
 * share with few calls, and these count for it until they end. */
struct kl_fair_shares {
    uint64_t seed; /* Random, for the hashes of tokens. */
    atomic_size_t held[KL_HELD_KINDS];
    struct kl_fair_share cluster, addresses[KL_FAIR_ADDRESSES];
    struct kl_fair_share principals[KL_FAIR_SETS][KL_FAIR_WAYS];
    struct kl_token_share {
        uint64_t hash, caller_key;
        struct kl_fair_share *share;
    } tokens[KL_FAIR_TOKENS];
};

/* Gives a new call the share of its address or of the cluster, and notes its token. `remote` is the
 * client for which a node calls. Both may be empty. It needs no lock. */
void kl_fair_init(struct kl_work *w, struct kl_bytes authorization, struct kl_bytes remote);
/* Counts a new call and its bytes, and returns true, if they fit or `force` is set. */
bool kl_fair_admit(struct kl_work *w, bool force);
/* Moves an admitted call to its principal's share if its token has become known, and returns true
 * then. The call must not be in a queue. */
bool kl_fair_recognize(struct kl_work *w);
/* Corrects the call's share after authentication has set w->caller or has failed. The caller does
 * not hold the lock. */
void kl_fair_confirm(struct kl_work *w);
/* Takes n units for a call if kl_caller_fits() allows it, and releases them. They need no lock. */
bool kl_fair_take(struct kl_work *w, enum kl_held kind, size_t n, size_t max, size_t reserve);
void kl_fair_release(struct kl_work *w, enum kl_held kind, size_t n);

#endif
