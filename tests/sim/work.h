/* Declares the state that a node keeps for its background tasks. A crash loses it. */
#ifndef SIM_WORK_H
#define SIM_WORK_H

#include "tests/sim/regions.h"

#include "server/node/tasks/reconciler/reconciler.h"
#include "server/node/tasks/topology/moves.h"
#include "server/node/tasks/topology/replicas.h"

/* As in a real node, old layouts and closed replicas stay allocated until the node stops. */
struct sim_layout {
    struct kl_node_layout layout;
    uint16_t all[SIM_GROUPS_MAX];
    struct sim_layout *older;
};
struct sim_closed {
    struct kl_group *group;
    struct sim_closed *older;
};

struct sim_work {
    /* node_view.c takes the node's knowledge of the cluster from its own metadata replica. */
    uint64_t learned; /* The applied index at which it was read. */
    struct kl_topology topology;
    struct sim_layout *layout;
    unsigned known, registered, removed; /* A bit for each node id. */
    unsigned recorded;                   /* The known nodes that the replica has a record of. */
    unsigned listed;                     /* The known nodes that are in the two tables below. */
    struct kl_config_node nodes[SIM_NODES_MAX];
    struct kl_node_info infos[SIM_NODES_MAX];
    struct kl_node_view view;
    atomic_bool own_registered;
    unsigned rounds;

    /* datadir.c keeps these members. The arrays are indexed by group id. */
    struct kl_datadir data;
    atomic_ullong generation;
    atomic_bool expected[KL_GROUPS_MAX];
    struct kl_group *open[KL_GROUPS_MAX];
    struct sim_closed *closed;
    struct kl_task_env replicas_env;
    struct kl_replicas *replicas;

    /* tasks.c keeps the remaining members. */
    struct kl_task_env env;
    struct kl_reconciler *reconciler;
    struct kl_node_moves *moves;
    atomic_bool new_cluster;
    uint64_t poll_us; /* The node's monotonic time of the next poll of the runner. */
};

/* node_view.c */
/* Fills in the view from the node's configuration and data directory. */
void sim_view_init(struct sim_node *n);
/* Updates the view from the node's replica of the metadata group. */
void sim_view_update(struct sim_node *n);
/* Keeps the list of nodes outside the store, which a power cut may take back to an old state. A
 * node without a leader also asks a known node for the others (server/node/membership/join_member.c). */
void sim_keep_nodes(void *node);
/* Returns true if the node's own topology wants another node, or itself, in the group. */
bool sim_wants(const struct sim_node *n, uint16_t group, uint64_t node_id);
/* Writes the id of a node's data directory. */
void sim_node_uuid(uint64_t node_id, uint8_t out[KL_ID_LEN]);

/* datadir.c */
/* Adds the task that opens and shreds replicas, and opens those with which the node starts. */
void sim_datadir_open(struct sim_node *n);
/* Erases the shredded replicas that have finished closing. */
void sim_datadir_erase(void *node);

#endif
