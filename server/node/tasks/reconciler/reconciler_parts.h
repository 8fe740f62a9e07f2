/* Defines the reconciler's state, which its source files share. */
#ifndef KL_NODE_TASKS_RECONCILER_PARTS_H
#define KL_NODE_TASKS_RECONCILER_PARTS_H

#include "server/node/tasks/reconciler/reconciler.h"
#include "server/node/tasks/topology/topology_driver.h"
#include "server/retention/scheduler.h"

#include <pthread.h>

/* A proposal made by the reconciler. Each group has at most one in progress. */
struct kl_reconciler_proposal {
    struct kl_proposal p;
    atomic_bool busy;
    kl_group_done_fn done; /* Called with the result of the command; may be NULL. */
    void *done_arg;
};

/* The background work for one replica. It stays allocated until the node stops, because its calls
 * may complete after the replica has closed. */
struct kl_group_work {
    uint16_t id;
    struct kl_reconciler *reconciler;
    struct kl_group *group;
    struct kl_group_work *older; /* The next entry of the list kl_reconciler.works. */
    struct kl_reconciler_proposal proposal;
    struct kl_scheduler *scheduler;
    struct kl_vault_reconciler *vault_reconciler;
    struct kl_lifetime_runner *lifetime_runner;
    atomic_bool changing; /* True while a membership change is in progress. */
    /* Records which events have been logged, so that each is logged only once. */
    bool said_new;
    uint64_t said_level;
};

struct kl_reconciler {
    struct kl_reconciler_options o;
    struct kl_task *task;
    atomic_ullong round_us; /* The monotonic time at which the next whole round is due. */
    enum kl_status status;  /* The result of the last whole round. */
    pthread_mutex_t lock;
    bool stop; /* Guarded by `lock`. */
    /* The pending `kluis cluster replace-node` request; guarded by `lock`. */
    uint64_t replace_node; /* The id of the node to replace; 0 if no request is pending. */
    uint64_t replace_us;   /* Monotonic time at which the request arrived. */
    Kluis__Log__AuditCopy *replace_copy;
    kl_group_done_fn replace_done;
    void *replace_arg;
    uint64_t filled_vacancy_us; /* Monotonic, or 0. Only the reconciler thread uses it. */
    struct kl_topology_driver *topology;
    _Atomic(struct kl_group_work *) works; /* The work of all open and closed replicas. */
    /* The work of each open replica, indexed by group id. Only the reconciler thread uses it. */
    struct kl_group_work *groups[KL_GROUPS_MAX];
};

/* ---- reconciler_members.c ---- */

/* Registers the data directory of a node that has connected but has none registered yet. Runs on
 * the metadata group's leader. */
void kl_registry_fill(struct kl_reconciler *s, struct kl_group_work *w, const struct kl_view *view);
/* Advances the pending replace-node request, if there is one (see kl_reconciler_replace). */
void kl_registry_replace(struct kl_reconciler *s, struct kl_group_work *metadata, bool leads);
/* Starts the next change that brings a group's Raft members in line with the metadata group, unless
 * one is in progress. Runs on the reconciler thread of the group's leader.
 * The member list identifies each data directory by generation: "ID" for the first, "ID.N" for
 * later ones. A voter that lost its disk must not vote before it has caught up, so the leader
 * removes it and adds it again step by step. The same applies to a survivor that a recovery
 * (server/recover/recover.h) left out. */
void kl_reconcile_members(struct kl_group_work *w, const struct kl_group_status *status);

/* ---- reconciler_clock.c ---- */

/* Proposes what the group must store about the time, if anything. Runs on the group's leader. */
void kl_reconcile_clock(struct kl_group_work *w, const struct kl_view *view);

/* ---- reconciler_levels.c ---- */

/* Proposes the next change of a feature level, if one is due. Runs on the group's leader. */
void kl_reconcile_level(struct kl_group_work *w, const struct kl_view *view);

#endif
