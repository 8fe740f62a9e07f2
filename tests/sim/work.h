/* Declares the state that reconcile.c and replicas.c keep for a running node. A crash loses it. */
#ifndef SIM_WORK_H
#define SIM_WORK_H

#include "tests/sim/regions.h"

#include "server/moves/driver.h"
#include "server/retention/vault_reconciler.h"

#include "rpc.pb-c.h"

/* The work for one group. */
struct sim_group_work {
    struct sim_node *node;
    struct kl_vault_reconciler *vault_reconciler;

    /* The metadata leader's question to this group's leader has this answer, or NULL. */
    Kluis__V1__GroupStateResponse *state;

    /* These fields belong to the question whether this node has left the group. */
    uint64_t ask_us;      /* When the next question is due. */
    uint64_t asked_index; /* The replica's last log index when the question was sent. */
    bool asking, removed;
    struct kl_departure departure;
    bool erase; /* True if the replica is being closed, and must then be erased. */
};

struct sim_work {
    /* The node's knowledge of the cluster, from its own replica of the metadata group. */
    uint64_t learned; /* The applied index at which it was read. */
    struct kl_topology topology;
    unsigned known, registered, removed; /* A bit for each node id. */

    unsigned recorded; /* The known nodes that the replica has a record of. */
    unsigned rounds;

    struct kl_move_driver *driver;
    bool woken;       /* True if an extra tick of the driver is scheduled. */
    unsigned pending; /* The questions of a census that await their answers. */
    uint64_t asked;   /* The revision for which they were asked; 0 if the answers are useless. */
    struct sim_group_work groups[SIM_GROUPS_MAX]; /* By the position of the group. */
};

/* Returns true if the node's topology is that of a replica that has heard from its leader. */
bool sim_has_caught_up(const struct sim_node *n);
/* Returns true if the node's own topology wants another node, or itself, in the group. */
bool sim_wants(const struct sim_node *n, uint16_t group, uint64_t node_id);
/* Writes the id of a node's data directory. */
void sim_node_uuid(uint64_t node_id, uint8_t out[KL_ID_LEN]);

/* Opens the replicas of the vault groups when a node starts. */
void sim_replicas_start(struct sim_node *n);
/* Opens, bootstraps and shreds the node's replicas as its topology demands. */
void sim_replicas_follow(struct sim_node *n);

#endif
