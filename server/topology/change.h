/*
 * The rules for changing the topology: whether a change is allowed, what the leader of the metadata
 * group does next to carry it out, and what a node does with its replica of a group. All functions
 * are pure. The node, the handlers and the simulator collect the inputs and act on the results.
 *
 * A group passes through these steps:
 * 1. The leader of the metadata group records it with one node that may bootstrap it. That node
 *    does so once. The other nodes open empty replicas and wait.
 * 2. The group's leader adds and promotes the wanted members, and only then removes the others.
 * 3. The group takes vaults once it has all its voters, the cluster's feature level and the version
 *    of the oldest root key that writes may use.
 * 4. A node shreds its replica when the group is retired, or when its leader confirms that the
 *    node's removal is committed. If the node gets that group again, it takes no part in elections
 *    until its log is back at the index of its removal.
 */
#ifndef KL_TOPOLOGY_CHANGE_H
#define KL_TOPOLOGY_CHANGE_H

#include "server/core/core.h"
#include "server/topology/topology.h"

enum { KL_TOPOLOGY_WHY_LEN = 384 };

/* ---- inputs ---- */

/* A node of the cluster, from its NodeRecord. */
struct kl_census_node {
    uint64_t id;
    char name[KL_LOCATION_MAX + 1];
    char region[KL_LOCATION_MAX + 1];
    bool witness, standby, drained;
    bool registered; /* The node has a registered data directory, whose id is `uuid`. */
    uint8_t uuid[KL_ID_LEN];
    bool connected; /* The node is connected to the observing node, or is that node. */
};

/* The recent state of a group, as its leader reports it. */
struct kl_census_group {
    bool led;   /* The group has a leader, which supplied the fields below. */
    bool ready; /* It has its GroupRecord, the cluster's feature level and the root key floor. */
    size_t members_n;
    struct {
        uint64_t id;
        bool voter;
    } members[KL_NODES_MAX];
};

/* What the leader of the metadata group knows about the cluster. It is about 150 KiB large. */
struct kl_census {
    struct kl_census_node nodes[KL_NODES_MAX]; /* Removed nodes are left out. */
    size_t nodes_n;
    uint64_t nodes_lost; /* The number of times that a node was removed or replaced. */
    struct kl_census_group groups[KL_GROUPS_MAX]; /* Indexed by group id. */
    uint64_t vaults[KL_GROUPS_MAX]; /* The number of claims in each group, indexed by its id. */
    size_t stranded_moves;          /* The number of running moves from or to a retired group. */
};
/* Clears *out and fills in the nodes from a view of the metadata group. The caller then sets
 * `connected` and `groups`. */
KL_MUST_USE enum kl_status kl_census_read_nodes(const struct kl_view *metadata,
                                                struct kl_census *out);
/* Fills in `vaults` by reading every claim. Only kl_topology_plan() and the removal of a lost
 * region need them. */
KL_MUST_USE enum kl_status kl_census_count_vaults(const struct kl_view *metadata,
                                                  struct kl_census *out);
/* Fills in `stranded_moves`, which only the removal of a lost region needs. */
KL_MUST_USE enum kl_status kl_census_count_stranded(const struct kl_view *metadata,
                                                    const struct kl_topology *t,
                                                    struct kl_census *out);
/* Returns the number of claims that name a retired group, which was lost with its region. */
uint64_t kl_census_stranded_vaults(const struct kl_census *c, const struct kl_topology *t);

/* ---- planning a change ---- */

struct kl_region_request {
    enum kl_region_action action;
    const char *name;
    const char *geography; /* For KL_REGION_ADD. */
    unsigned shards;       /* 0 means one for a new region, and no change for an update. */
    const char *pair;      /* For KL_REGION_UPDATE: NULL keeps the pair, and "" dissolves it. */
    const char *to; /* For KL_REGION_EVACUATE: the receiving region; NULL or "" = the pair. */
    bool cancel;    /* For KL_REGION_EVACUATE: the region takes vaults again. */
    bool lost;      /* For KL_REGION_REMOVE: the region is given up with its vaults. */
    uint64_t now_ms;
};
/* Checks a request, and writes the topology that starts the change to *next, for
 * kl_topology_command_init(). On refusal, `why` names the cause and the remedy. The function uses
 * the census's nodes and vaults, but not its groups. */
KL_MUST_USE enum kl_status kl_topology_plan(const struct kl_topology *t, const struct kl_census *c,
                                            const struct kl_region_request *request,
                                            struct kl_topology *next,
                                            char why[KL_TOPOLOGY_WHY_LEN]);

/* Returns the field to name when kl_topology_plan() has refused the request: "name" if that is at
 * fault, and otherwise the field that asks for the change. */
const char *kl_topology_refused_field(const struct kl_topology *t,
                                      const struct kl_region_request *request);

/* Checks that a node with this region and role may be added. Returns KL_INVALID_ARGUMENT, with the
 * reason in `why`, if it may not. The function uses only the census's nodes. */
KL_MUST_USE enum kl_status kl_topology_may_add(const struct kl_topology *t,
                                               const struct kl_census *c, const char *region,
                                               bool witness, char *why, size_t why_len);

/* ---- carrying out a change ---- */

enum kl_topology_move {
    KL_TOPOLOGY_IDLE,        /* Nothing is left to do. */
    KL_TOPOLOGY_WAIT,        /* The groups' leaders have work to do, or a node is missing. */
    KL_TOPOLOGY_PUT,         /* Propose kl_topology_command_init() of `next`. */
    KL_TOPOLOGY_REMOVE_NODE, /* Propose a NodeMark that removes node_id. */
};
struct kl_topology_step {
    enum kl_topology_move what;
    struct kl_topology next;
    uint64_t node_id;
    unsigned left;                  /* The number of membership changes that remain. */
    char text[KL_TOPOLOGY_WHY_LEN]; /* Says what the cluster is doing or waiting for. */
};
/* Returns true if kl_topology_next_step() needs the census's groups, which are costly to collect. */
bool kl_topology_is_changing(const struct kl_topology *t);
/* Decides what the leader of the metadata group does next. The decision depends only on the stored
 * state and the census, so any leader continues where an earlier one stopped. */
void kl_topology_next_step(const struct kl_topology *t, const struct kl_census *c,
                           struct kl_topology_step *out);

/* ---- a node's replicas ---- */

struct kl_replica_facts {
    uint64_t node_id;
    const char *region;
    bool witness;
    const uint8_t *uuid; /* The id of the node's data directory, KL_ID_LEN bytes. */
    bool exists;         /* The data directory has a replica of the group. */
    bool bootstrapped;   /* The data directory notes that it has bootstrapped the group before. */
    /* The group's current leader has confirmed that the committed member list lacks this node, and
     * the replica has received nothing since the question was sent. */
    bool removal_committed;
};
enum kl_replica_action {
    KL_REPLICA_NONE,      /* The node has no replica and needs none. */
    KL_REPLICA_OPEN,      /* Run the replica. Without one, start empty and wait for the leader. */
    KL_REPLICA_BOOTSTRAP, /* Bootstrap an empty replica, note that durably, then run it. */
    KL_REPLICA_LEAVE,     /* Keep running it, and ask the leader if the removal is committed. */
    KL_REPLICA_KEEP,      /* Leave the files alone: this topology is older than the replica. */
    KL_REPLICA_SHRED,     /* Close the replica and shred its files. */
};
/* Decides what a node does with its replica of a vault group. For a topology from the
 * configuration, the result is never KL_REPLICA_BOOTSTRAP or KL_REPLICA_SHRED. */
enum kl_replica_action kl_topology_replica(const struct kl_topology *t, uint16_t group,
                                           const struct kl_replica_facts *facts);

#endif
