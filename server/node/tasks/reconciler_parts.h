/* Defines the reconciler's state, which reconciler.c shares with members.c and regions.c. */
#ifndef KL_NODE_TASKS_RECONCILER_PARTS_H
#define KL_NODE_TASKS_RECONCILER_PARTS_H

#include "server/node/node_parts.h"
#include "server/node/tasks/backups.h"
#include "server/node/tasks/topology_driver.h"

/* A proposal made by the reconciler. Each group has at most one in progress. */
struct kl_reconciler_proposal {
    /* Must be the first member: the proposal pointer is cast back to this struct. */
    struct kl_proposal p;
    struct kl_reconciler *reconciler;
    atomic_bool busy;
    kl_group_done_fn done; /* Called with the result of the command; may be NULL. */
    void *done_arg;
};

/* The background work for one replica. It stays allocated until the node stops, because its calls
 * may complete after the replica has closed. */
struct kl_group_work {
    uint16_t id;
    struct kl_host_uv *host;
    struct kl_group_work *older; /* The next entry of the list kl_reconciler.works. */
    struct kl_reconciler_proposal errand;
    struct kl_scheduler *scheduler;
    struct kl_vault_reconciler *vault_reconciler;
    struct kl_lifetime_runner *lifetime_runner;
    struct kl_member_work members;
    /* Records which events have been logged, so that each is logged only once. */
    bool said_new, said_keyring, said_no_keyring;
    uint64_t said_level;
};

struct kl_reconciler {
    struct kl_node *node;
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t wake;
    bool stop;
    /* Monotonic time at which a purge scheduler wants an early tick; 0 if none does. */
    uint64_t hurry_us;
    /* The pending `kluis cluster replace-node` request; guarded by `lock`. */
    uint64_t replace_node; /* The id of the node to replace; 0 if no request is pending. */
    uint64_t replace_us;   /* Monotonic time at which the request arrived. */
    kl_group_done_fn replace_done;
    void *replace_arg;
    struct kl_backups *backups; /* NULL on a witness, which makes no backups. */
    struct kl_topology_driver *topology;
    _Atomic(struct kl_group_work *) works; /* The work of all open and closed replicas. */
    /* The work of each open replica, indexed by group id. Only the reconciler thread uses it. */
    struct kl_group_work *groups[KL_GROUPS_MAX];
    /* Time without any connected peer. Only the reconciler thread uses this and the members
     * below. */
    unsigned alone_ms;
    uint64_t commands; /* The number of commands that all groups had applied in the last round. */
    uint64_t trimmed;  /* The value of `commands` when the heap was last trimmed. */
    unsigned region_rounds;
    bool regions_noted;
};

/* Proposes a command to the group. Returns false if the previous one is still in progress or this
 * one cannot be queued. `done` may be NULL. Runs on the reconciler thread. */
bool kl_reconciler_propose(struct kl_reconciler *s, struct kl_group_work *w,
                           const Kluis__Log__Command *command, kl_group_done_fn done, void *arg);

/* ---- members.c ---- */

/* Registers the data directory of a node that has connected but has none registered yet. Runs on
 * the metadata group's leader. */
void kl_registry_fill(struct kl_reconciler *s, struct kl_group_work *w, const struct kl_view *view);
/* Advances the pending replace-node request, if there is one (see kl_reconciler_replace). */
void kl_registry_replace(struct kl_reconciler *s, struct kl_group_work *metadata, bool leads);

/* ---- regions.c ---- */

/* Records the cluster's regions in the data directory. The metadata group's leader also releases
 * vault names that were reserved in a region which does not exist. Runs on the reconciler
 * thread. */
void kl_regions_maintain(struct kl_reconciler *s, struct kl_group_work *w,
                         const struct kl_view *metadata, bool leads);

#endif
