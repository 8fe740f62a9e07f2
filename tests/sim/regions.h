/*
 * Declares the parts of a run in which regions change and vaults move (plan.topology). The nodes use
 * the real reconciler, and the real tasks for moves and replicas.
 *
 *   operator.c      follows one of the manual's procedures, such as replacing a lost region
 *   vaults.c        creates, deletes and moves vaults
 *   serve.c         answers the calls between leaders
 *   tasks.c         runs the real background tasks of a node
 *   node_view.c     gives them the node's knowledge of the cluster
 *   datadir.c       gives them the node's replicas
 *   watch_regions.c checks the properties of changes and moves
 */
#ifndef SIM_REGIONS_H
#define SIM_REGIONS_H

#include "tests/sim/parts.h"

#include "server/topology/change.h"

enum { SIM_VAULT_NAME_LEN = 16, SIM_SCRIPT_MAX = 24, SIM_WHY_LEN = 512 };

/* One command of the operator. */
struct sim_order {
    enum {
        SIM_ADD,
        SIM_NODES, /* Adds the region's nodes. */
        SIM_PAIR,
        SIM_SHARDS,
        SIM_EVACUATE,
        SIM_REMOVE,
        SIM_LOSE,         /* Ends the region's nodes permanently. */
        SIM_LOSE_FOUNDER, /* Ends and removes the node that must bootstrap the region's group. */
    } what;
    const char *region, *other;
};

/* The committed state of a vault name. */
struct sim_vault {
    bool claimed, pending;
    uint16_t group;        /* The group in the claim. */
    uint8_t id[KL_ID_LEN]; /* The id in the claim. */
    unsigned writers;      /* A bit for the position of each group that accepts writes. */
    unsigned homes;        /* A bit for the position of each group that the claim has named. */
};

struct sim_regions {
    /* The region of each node, whether or not it has been added; NULL for an unused id. */
    const char *region_of[SIM_NODES_MAX + 1];
    /* The nodes in the file `cluster` of each data directory, with a bit for each node id. */
    unsigned noted[SIM_NODES_MAX + 1];
    struct sim_order script[SIM_SCRIPT_MAX];
    unsigned script_n, script_at;
    unsigned calm_steps; /* The faults begin after this many steps, so that late steps meet them. */
    uint64_t lost_founder; /* The node that SIM_LOSE_FOUNDER has ended, or 0. */
    uint64_t next_order_us;
    char refusal[KL_TOPOLOGY_WHY_LEN];  /* Why the operator's last command was refused. */
    char progress[KL_TOPOLOGY_WHY_LEN]; /* The text of the metadata leader's last step. */
    struct kl_topology first;           /* The topology of the configuration files. */
    unsigned move_1000, cancel_1000;    /* The chance of a request in each round. */
    unsigned aim_1000;                  /* The chance of a fault after a decisive step. */
    unsigned batch;                     /* The most records in one batch of a move. */

    /* watch_regions.c takes these fields from the newest state that any replica has applied. */
    uint64_t newest[SIM_GROUPS_MAX];
    struct kl_topology topology;
    struct sim_vault vaults[SIM_VAULTS_MAX];
    unsigned moves_running;
    uint64_t ended_ms; /* The moves that had ended by this entry time have been counted. */
    uint64_t bootstrapped_by[SIM_GROUPS_MAX];
    uint64_t looked_us; /* When `pending` was last written. */
    char pending[SIM_WHY_LEN];

    /* Scratch space for the node that is running. It is too large for the stack. */
    struct kl_census census;
    struct kl_topology_step step;
};

static inline bool sim_replica_serves(const struct sim_replica *r)
{
    return r->node->up && !r->node->closing && r->group != NULL && !r->closing;
}

/* operator.c */
/* Draws the regions and the procedure, and adjusts the plan to them. */
void sim_regions_init(struct sim_world *w);
void sim_regions_done(struct sim_world *w);
/* Returns true until the faults begin. The other runs cover the faults of a first start. */
bool sim_regions_calm(const struct sim_world *w);
bool sim_is_witness(const struct sim_world *w, uint64_t node_id);
/* Gives the operator's next command at the leader of the metadata group. */
void sim_operator_step(struct sim_replica *r, const struct kl_view *view,
                       const struct kl_topology *t);
/* Proposes a command without waiting for its result. */
void sim_propose(struct sim_replica *r, const Kluis__Log__Command *command);

/* vaults.c */
/* Writes the name of a vault. Vault plan.vaults has no objects, and is deleted and created again. */
void sim_vault_name(unsigned vault, char out[SIM_VAULT_NAME_LEN]);
/* Creates, deletes and moves vaults at the leader of a group. */
void sim_vaults_step(struct sim_replica *r, const struct kl_view *view,
                     const struct kl_topology *t);
/* Returns the group to which this replica would send a client of the vault, or 0 if it knows none. */
uint16_t sim_vault_route(struct sim_replica *r, unsigned vault);

/* serve.c */
#define SIM_STATE_METHOD KL_RPC(Internal, GroupState)
/* Handles a call from another leader. */
void sim_serve(struct sim_replica *r, struct sim_caller caller, const struct kl_method *method,
               struct kl_bytes request);

/* tasks.c */
/* Opens the replicas of a node that starts, and begins its rounds. */
void sim_tasks_start(struct sim_node *n);
void sim_tasks_event(struct sim_node *n, const struct sim_event *e);
/* Frees the tasks of a node that stops, after its replicas have closed. */
void sim_tasks_free(struct sim_node *n);

/* node_view.c */
uint8_t sim_view_distance(const struct sim_node *n, uint16_t group, uint64_t node_id);
/* The NodeRecord with which a node is added, and the texts that it points to. */
struct sim_node_details {
    Kluis__Store__NodeRecord record;
    char name[16], region[16];
};
void sim_node_details(struct sim_node *n, struct sim_node_details *out);
/* Returns false if the node ignores the sender, which it does not know or knows to be removed. */
bool sim_node_hears(const struct sim_node *n, uint64_t from);

/* datadir.c */
/* Returns false if a replica that was created after a shredding must ignore the message. */
bool sim_replica_hears(struct sim_replica *r, struct kl_bytes message);

/* watch_regions.c */
/* Checks a state that no replica of the group has applied before. */
void sim_watch_newest(struct sim_replica *r, const struct kl_batch *batch);
/* Returns true if the removal of this record from the store is the purge of an object or a vault. */
bool sim_watch_is_purge(struct sim_replica *r, const struct kl_batch *batch, struct kl_bytes key);
void sim_watch_bootstrap(struct sim_replica *r);
void sim_watch_shred(struct sim_replica *r);
/* Returns true if the node must have a replica of the group at position g when the run ends. */
bool sim_holds(const struct sim_node *n, unsigned g);
/* Returns true if every group has exactly the voters that the topology wants. */
bool sim_regions_settled(struct sim_world *w);
/* Returns true if the procedure and all moves have ended, and nothing is left to clean up. */
bool sim_regions_idle(struct sim_world *w);

#endif
