/*
 * The rules for adding, replacing and removing nodes, and for counting their votes. All functions
 * are pure: members.c and node_peers.c collect the inputs and carry out the decisions.
 */
#ifndef KL_MEMBERSHIP_H
#define KL_MEMBERSHIP_H

#include "server/config/config.h"
#include "server/core/core.h"
#include "server/handlers/node_view.h"
#include "server/raft/group/group.h"

#include "peer.pb-c.h"

/* The set of nodes that this node is connected to. The node itself always counts as connected. */
struct kl_heard {
    uint64_t self;
    uint64_t ids[KL_NODES_KNOWN_MAX];
    size_t n;
};

/* ---- matching a data directory to a node id ---- */

/* Decides whether a peer with the data directory `uuid` may act as the node in `record` (NULL if
 * the metadata group has no record of it).
 * `said` is the generation in the peer's handshake; a higher one than the record's means that our
 * replica is behind. `first` is the uuid of a data directory that has already connected and awaits
 * registration, or NULL.
 * Returns KL_OK (also while no data directory is registered), KL_FORBIDDEN until an operator
 * replaces the node, or KL_NOT_FOUND if the node was removed. *generation receives the generation
 * of the permitted data directory, or 0 if none is registered. */
KL_MUST_USE enum kl_status kl_may_act_as_node(const Kluis__Store__NodeRecord *record,
                                              const uint8_t *first, const uint8_t uuid[KL_ID_LEN],
                                              uint64_t said, uint64_t *generation);

/* `kluisd restore` registers this id, which no data directory has, for each of the other nodes. Their
 * old directories are therefore rejected, and the leader replaces the id with that of the first
 * empty directory. The state machine sees an ordinary replacement, at every feature level. */
#define KL_VACANT_UUID "vacant (restore)"
bool kl_place_is_vacant(const Kluis__Store__NodeRecord *record);

/* The inputs for deciding how to answer a pending `kluis cluster replace-node` request. */
struct kl_replacement {
    /* This node leads the metadata group, which is where the request must be handled. */
    bool leads;
    /* The node has tried to connect with a new data directory since the request arrived. */
    bool knocks;
    /* This node has filled a vacancy within the last day, by its monotonic clock. */
    bool filled_vacancy;
    bool connected;     /* The node is this one, or is connected with its registered directory. */
    bool readable;      /* This node's replica of the metadata group could be read. */
    uint64_t now_ms;    /* The cluster time, in Unix milliseconds. */
    uint64_t waited_ms; /* The time since the replacement was requested. */
    /* The record of the node to replace; NULL if there is none. */
    const Kluis__Store__NodeRecord *record;
};
enum kl_replace_step {
    KL_REPLACE_WAIT,   /* Keep waiting: the node may still connect. */
    KL_REPLACE_TAKE,   /* Register the new data directory that tried to connect. */
    KL_REPLACE_ANSWER, /* Answer the request with the returned status. */
};
/* Decides the next step of a replace-node request. For KL_REPLACE_ANSWER, *status is
 * KL_NOT_LEADER; KL_NOT_FOUND if no new data directory has tried to connect; KL_OK if the node
 * was just replaced and this request is a retry; or KL_UNAVAILABLE if it was just replaced but
 * has not reconnected. In a restored cluster, it is also KL_OK for a connected node that was
 * registered within the last day, because scripts still replace the nodes that filled a vacancy. */
enum kl_replace_step kl_may_be_replaced(const struct kl_replacement *r, enum kl_status *status);

/* ---- voting ---- */

/* Formats the address under which a Raft member list identifies a node's data directory: "ID" for
 * the first one, and "ID.N" after the Nth replacement (its generation). */
void kl_member_address(uint64_t node_id, uint64_t generation, char out[KL_MEMBER_ADDRESS_LEN]);

/* Returns true if the group's member list contains this generation of the node's data directory.
 * Only then do its votes and acknowledgements count, because a voter that lost its disk has
 * forgotten its earlier votes and entries. */
bool kl_may_vote(const struct kl_group_status *status, uint64_t node_id, uint64_t generation);

/* The desired membership of one node in one group, according to the metadata group. */
struct kl_place {
    uint64_t node_id;
    /* The member address of the node's registered data directory. */
    char address[KL_MEMBER_ADDRESS_LEN];
    bool member;  /* True if the node should be a member of the group. */
    bool standby; /* True if the node should replicate the log but not vote yet. */
    /* True if `member` is false only because of the topology, and the node stays in the cluster. */
    bool leaves;
};
/* Chooses the leader's next membership change towards `place`. Returns false if no change is needed
 * or safe now.
 * A node is added as a spare, then promoted to standby, then to voter, and only while it is
 * connected. A voter is removed only if the remaining voters have a majority that is connected and
 * caught up. *address receives the address for the change, borrowed from `status` or `place`. */
bool kl_next_change(const struct kl_group_status *status, const struct kl_heard *heard,
                    const struct kl_place *place, enum kl_member_change *change,
                    const char **address);

/* Chooses the leader's next membership change among the places of all other nodes, and returns the
 * place that it concerns, or NULL if no change is needed or safe now.
 * Removed nodes and replaced data directories go first. Then new members start to replicate, and
 * then they are promoted. A member that `leaves` goes last, when every connected node that should
 * vote does. */
const struct kl_place *kl_next_group_change(const struct kl_group_status *status,
                                            const struct kl_heard *heard,
                                            const struct kl_place *places, size_t n,
                                            enum kl_member_change *change, const char **address);

/* ---- groups that come and go ---- */

/* Returns true if a group has the feature level and the root key floor of the metadata group, whose
 * record is `metadata`. A new group takes no vaults before that. */
bool kl_group_is_ready(const Kluis__V1__GroupStateResponse *state,
                       const Kluis__Store__GroupRecord *metadata);
/* Returns true if the leader's answer proves that the node has left the group. The node may then
 * shred its replica, provided that the replica's log has not changed since the node asked. */
bool kl_removal_is_committed(const Kluis__V1__GroupStateResponse *state, uint64_t node_id);

/* The term and commit index of the leader that confirmed a node's removal from a group. The node
 * stores them before it shreds its replica. */
struct kl_departure {
    uint64_t term, index;
};
/* Returns true if a replica that was created after such a departure may receive a message.
 * The new replica has the member address of the old one, but not its log. A node that missed the
 * removal still counts that address as a voter, and could form a majority of an outdated member
 * list with it. Until its log is back at the index of the departure, the replica therefore takes no
 * part in elections and ignores the leaders of earlier terms. */
bool kl_may_hear(const struct kl_departure *departure, uint64_t last_index,
                 const Kluis__Peer__Message *message);

/* ---- removing and draining nodes ---- */

/* Describes one intended voter of a group, as input for kl_may_leave(). */
struct kl_seat {
    uint64_t node_id;
    bool may_lead; /* False for a witness, a drained node and others that should not lead. */
    bool goes;
};
/* Checks that the voters marked `goes` can be drained, or removed if permanently is set. A remaining
 * voter must be able to lead; for a removal, a majority of the remaining voters must also be
 * connected and caught up. Returns KL_QUORUM, with the reason in `why`, otherwise.
 * If this node does not host the group, `status` has no members, and every connected node counts as
 * caught up. */
KL_MUST_USE enum kl_status kl_may_leave(const struct kl_group_status *status,
                                        const struct kl_heard *heard, const struct kl_seat *seats,
                                        size_t n, bool permanently, char *why, size_t why_len);

#endif
