/*
 * The reconciler does the work of a group's leader. Ten times a second it examines each group that
 * this node leads. It writes the group's first record, raises its feature level, registers data
 * directories, changes members and the topology, and drives the tasks of server/retention.
 * The node adds work of its own to each round, through the callbacks in the options.
 */
#ifndef KL_NODE_TASKS_RECONCILER_H
#define KL_NODE_TASKS_RECONCILER_H

#include "server/node/membership/membership.h"
#include "server/node/tasks/env.h"
#include "server/retention/lifetime_runner.h"

enum { KL_RECONCILER_PERIOD_MS = 100 };

struct kl_reconciler;

/* One open replica, as a round sees it. */
struct kl_reconciler_visit {
    struct kl_group *group;
    struct kl_group_work *work; /* For kl_reconciler_propose(). */
    const struct kl_view *view;
    const Kluis__Store__GroupRecord *record;
    bool leads; /* This node leads the group, and the group may do work. */
};

struct kl_reconciler_options {
    const struct kl_task_env *env;
    const struct kl_config_node *nodes; /* Indexed like env->view->nodes. */
    uint64_t day_ms;
    unsigned purge_period_ms; /* The interval between searches for due purges. */
    /* Returns true while scheduled purges must wait, because the cluster time is in doubt. */
    bool (*purges_held)(void *ctx);
    bool no_lifetime_actions; /* Rotates no key and renews no certificate by its policy. */
    /* True while the feature level may rise automatically. Seeing an older node clears it. */
    atomic_bool *new_cluster;
    /* Copies the id of the data directory that nodes[i] uses. Returns false if it is unknown. */
    bool (*accepted_uuid)(void *ctx, size_t i, uint8_t out[KL_ID_LEN]);
    /* Returns true if a node has tried to connect with an unregistered data directory after the
     * monotonic time since_us, and copies its id. With only_empty, the directory must never have
     * belonged to a cluster. May be NULL if no node is ever replaced. */
    bool (*refused_uuid)(void *ctx, uint64_t node_id, uint64_t since_us, bool only_empty,
                         uint8_t out[KL_ID_LEN]);

    /* A round calls begin_round, then `visit` for each replica that has its group's record, and
     * then end_round. */
    void (*begin_round)(void *ctx);
    void (*visit)(void *ctx, const struct kl_reconciler_visit *visit);
    void (*end_round)(void *ctx);
    /* Reports the log index of a committed proposal, on the group's thread. May be NULL. */
    void (*committed)(void *ctx, uint16_t group, uint64_t index);
};

/* Adds the task KL_TASK_RECONCILER. */
KL_MUST_USE enum kl_status kl_reconciler_new(const struct kl_reconciler_options *options,
                                             struct kl_reconciler **out);
/* Stops the reconciler thread. Its proposals may still complete, so free it only after the groups
 * have closed. */
void kl_reconciler_stop(struct kl_reconciler *reconciler);
void kl_reconciler_free(struct kl_reconciler *reconciler); /* NULL is allowed */
/* Asks the reconciler to register the new data directory with which node_id tries to connect, and
 * to call `done` with the result. Succeeds only on the metadata group's leader. The command
 * carries `copy`, which is borrowed until then and may be NULL. */
void kl_reconciler_replace(struct kl_reconciler *reconciler, uint64_t node_id,
                           Kluis__Log__AuditCopy *copy, kl_group_done_fn done, void *arg);
uint64_t kl_reconciler_purged(const struct kl_reconciler *reconciler);
/* Finds the failing lifetime actions of a group. There are none unless this node leads it. */
void kl_reconciler_failures(const struct kl_reconciler *reconciler,
                            const struct kl_group_status *group, struct kl_action_failures *out);
/* Describes the change of the topology, as kl_node_view.topology_step does. Thread-safe. */
void kl_reconciler_topology_step(const struct kl_reconciler *reconciler, char *text,
                                 size_t text_len, unsigned *left);

/* Proposes a command to the group, during a round. Returns false if the previous one is still in
 * progress, or if this one needs a higher feature level or cannot be queued. `done` may be NULL. */
bool kl_reconciler_propose(struct kl_group_work *w, const Kluis__Log__Command *command,
                           kl_group_done_fn done, void *arg);
/* Lists the peers that are connected now. Thread-safe. */
struct kl_heard kl_connected_peers(const struct kl_node_view *view);

#endif
