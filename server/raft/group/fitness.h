/*
 * Tracks which nodes are fit to lead, from reports that the nodes send each other.
 *
 * Each group elects its leader alone. But a node serves a principal only if it both leads the
 * vault's group and has a current view of the metadata group, and a partial failure can separate
 * the two. Every node therefore tells its peers five times a second which nodes it exchanges
 * messages with, which of its links are unreliable (link_trust.h), whether it has such a view, and
 * whether its disk makes progress. Leader placement (placement.c) acts on these reports. They only
 * decide who should lead; the safety of reads and writes never depends on them, and replication
 * continues over every link.
 *
 * A node also reports whether it lacks a vote in any of its groups. Each group promotes a joining
 * node separately, and a cut can interrupt that. One side of the cut may then have a majority of the
 * metadata group, and the other a majority of a vault group, so that neither can serve principals.
 *
 * The module has no thread, socket or clock, and never touches a disk. A node has one table, and any
 * thread may call its functions.
 */
#ifndef KL_RAFT_GROUP_FITNESS_H
#define KL_RAFT_GROUP_FITNESS_H

#include "common/buf.h"
#include "common/limits.h"
#include "server/peers/lane.h"

enum { KL_FITNESS_PERIOD_MS = 200 }; /* the interval between two calls of kl_fitness_report() */

enum { KL_FITNESS_PROBE_BYTES = 10000 }; /* the padding of a probe, which exceeds a jumbo frame */

struct kl_fitness;
struct kl_group;

enum kl_fit {
    KL_FIT,
    /* The node depends on an unreliable link, and another does not. Only placement assigns this. */
    KL_FIT_UNRELIABLE,
    /* The node could lead, but would refuse principals: it has no current view of the metadata
     * group, although another node has. */
    KL_FIT_NO_VIEW,
    /* The node does not exchange messages with this node, or not with a majority of the group. */
    KL_FIT_CUT_OFF,
    KL_FIT_STALLED, /* The node's disk makes no progress. */
};

enum kl_disk_state {
    KL_DISK_WORKS,
    KL_DISK_STALLED, /* The disk makes no progress, and some group has no majority without it. */
    KL_DISK_HUNG,    /* The disk makes no progress, and the other nodes can take over. */
};

/* view_lease_us is the age up to which the node authorizes calls with its metadata replica. */
KL_MUST_USE enum kl_status kl_fitness_new(uint64_t node_id, unsigned election_timeout_ms,
                                          uint64_t view_lease_us, struct kl_fitness **out);
void kl_fitness_free(struct kl_fitness *fitness); /* Accepts NULL. */

/* The inputs of one round of reports. */
struct kl_fitness_round {
    uint64_t now_us;                        /* monotonic */
    struct kl_group *groups[KL_GROUPS_MAX]; /* this node's open replicas, in any order */
    size_t groups_n;
    const char *address;          /* the member address of this node's data directory */
    uint64_t peers[KL_NODES_MAX]; /* the connected peers */
    size_t peers_n;
    /* Sends a packed kluis.peer.Fitness. It may drop the message, and must not block. */
    void (*send)(void *ctx, uint64_t to_node, enum kl_lane lane, struct kl_bytes report);
    void *ctx;
};
/* Examines this node's replicas, and sends the result to its peers. Only one thread may call it. */
void kl_fitness_report(struct kl_fitness *fitness, const struct kl_fitness_round *round);
/* Records a peer's report, or ignores it if it is malformed. */
void kl_fitness_receive(struct kl_fitness *fitness, uint64_t from_node, struct kl_bytes report,
                        uint64_t now_us);

/* Sets out[i] to the fitness of voters[i] to lead the group that has these voters. The list may
 * include this node. The metadata group needs no view, so it never follows the vault groups. */
void kl_fitness_judge(struct kl_fitness *fitness, uint16_t group, const uint64_t *voters, size_t n,
                      uint64_t now_us, enum kl_fit *out);

/* The quality of one voter's links. A link is reliable if both of its ends find it so. */
struct kl_voter_links {
    bool reliable; /* The voter is this node, or has a reliable link to it. */
    bool failing;  /* Its link to this node is late, or was a moment ago. */
    bool flaps;    /* That link keeps failing and returning. */
    /* It reaches a majority of the voters over reliable links, not counting those that lack
     * a vote in another group. */
    bool reliable_majority;
    bool reliable_view; /* It needs no unreliable link to hear the metadata leader. */
    unsigned reach;     /* The number of voters that it reaches over reliable links; 0 = unknown. */
};
#define KL_VOTER_LINKS_UNKNOWN                                                                     \
    ((struct kl_voter_links){.reliable = true, .reliable_majority = true, .reliable_view = true})
/* Describes the links of voters[i] in out[i]. It uses the last reports, however old they are. */
void kl_fitness_links(struct kl_fitness *fitness, const uint64_t *voters, size_t n, uint64_t now_us,
                      struct kl_voter_links *out);
/* Returns true if the link to a peer has failed repeatedly, or has been late for longer than a
 * silent connection stays open. */
bool kl_fitness_link_is_poor(struct kl_fitness *fitness, uint64_t node_id, uint64_t now_us);

/* Returns the fitness of this node or a peer, without regard to the majority of any group. */
enum kl_fit kl_fitness_of(struct kl_fitness *fitness, uint64_t node_id, uint64_t now_us);
/* Returns true if this node hears the given node, or hears a peer that is connected to it. The state
 * of the given node's disk does not matter. */
bool kl_fitness_any_is_connected(struct kl_fitness *fitness, uint64_t node_id, uint64_t now_us);
/* Returns the state of this node's disk, or the state that a peer reported last. */
enum kl_disk_state kl_fitness_disk(struct kl_fitness *fitness, uint64_t node_id);

#endif
