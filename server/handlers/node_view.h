/*
 * Declares the information and services that a node offers to its request handlers.
 * server/node/node.c fills in the struct kl_node_view.
 */
#ifndef KL_NODE_VIEW_H
#define KL_NODE_VIEW_H

#include "common/host_names.h"
#include "server/handlers/problem.h"
#include "server/handlers/seal_view.h"
#include "server/raft/group/group.h"

#include "command.pb-c.h"
#include "rpc.pb-c.h"

#include <stdatomic.h>

struct kl_audit;
struct kl_issuer_view;
struct kl_pkey_cache;
struct kl_login_throttle;
struct kl_node_findings;
struct kl_redemption;
struct kl_topology;
struct kl_webhook_view;

struct kl_node_info {
    uint64_t node_id;
    const char *name;
    const char *region;
    const char *client_address;
    bool witness;
    _Atomic unsigned marks; /* KL_NODE_* flags, from this node's replica of the metadata group. */
};

/* The buffer size for the address that identifies a node's data directory in a Raft member list. */
enum { KL_MEMBER_ADDRESS_LEN = 48 };
enum { KL_PROBLEM_SUMMARY_LEN = KL_SEAL_WHY_LEN + 32 };
enum { KL_COMPARE_FORMAT = 1 }; /* The format version of the digests in Internal/CompareState. */
/* Returns true while the calling thread reads the store for an Internal/CompareState digest. */
bool kl_comparing_here(void);
enum { KL_NODE_STANDBY = 1, KL_NODE_DRAINED = 2, KL_NODE_REMOVED = 4 };

/* The regions that store a group's vaults. The strings are valid until the node stops.
 * For an unknown group, `home` and `geography` are empty. */
struct kl_placement {
    const char *home;      /* The group's home region. */
    const char *geography; /* The geography that contains the home region. */
    const char *mirror;    /* The paired region, or NULL if there is none. */
};

/* The cluster's groups and regions at one revision of the topology. A layout never changes, and is
 * valid until the node stops. */
struct kl_node_layout {
    const struct kl_topology *topology;
    /* The ids of the metadata group and of the active vault groups, in ascending order. No other
     * group can hold a vault. */
    const uint16_t *groups;
    size_t groups_n;
    /* The same ids, and those of the groups that are being created or retired. */
    const uint16_t *all;
    size_t all_n;
    /* The regions in which a vault may be created; the first is the default. */
    const char *const *locations;
    size_t locations_n;
};

/* This node's view of the cluster time (server/runtime/cluster_clock.h). */
struct kl_clock_view {
    uint64_t time_ms; /* The cluster time, or 0 if it is not known yet. */
    uint64_t wall_ms; /* This node's wall clock. */
    /* The time according to the nodes' wall clocks, which an operator can confirm. */
    uint64_t clocks_ms;
    int64_t lead_ms; /* How far the cluster time was confirmed to be ahead of the wall clocks. */
    uint64_t calendar_ms; /* The calendar time, or 0 if the cluster time is not known. */
    int64_t lag_ms;       /* How far the cluster time is behind that; 0 if the two agree. */
    bool settled;         /* The cluster time is based on a majority of the nodes. */
    bool adjustable;   /* The cluster has feature level 18, so the two times can be made to meet. */
    bool has_differed; /* They have differed before, so the cluster time may have run slower. */
    bool held;         /* Scheduled purges are on hold; `why` gives the reason. */
    /* A static string that says why scheduled purges are on hold; empty if they are not. */
    const char *why;
    size_t heard, majority;
    size_t nodes_n;
    struct {
        uint64_t node_id;
        bool known;
        /* How far the node's clock is ahead of the cluster time, after allowing for lead_ms;
         * negative if it is behind. */
        int64_t ahead_ms;
    } nodes[KL_NODES_MAX];
};

struct kl_node_view {
    void *ctx;
    const char *cluster;
    const char *geography;
    const char *default_subscription;
    struct kl_host_names hosts; /* The names that the HTTPS gateway serves. */
    /* The start of the URLs of revocation lists; NULL or "" selects the HTTPS gateway. */
    const char *crl_url;
    /* The port of the HTTPS gateway; 0 until the gateway is serving. */
    _Atomic uint16_t https_port;
    uint64_t node_id;
    /* The cluster's nodes: first those in the configuration, then those added later. Entries are
     * never removed. */
    const struct kl_node_info *nodes;
    _Atomic size_t nodes_n;
    bool witness;        /* This node is a witness, so it serves no vaults. */
    uint64_t started_us; /* The monotonic time at which the node started. */
    /* Returns the current layout, which is at least as new as the local metadata replica. */
    const struct kl_node_layout *(*layout)(void *ctx);
    /* On the metadata leader, writes what a change of the topology is doing or waiting for, or "",
     * and the number of membership changes that remain. May be NULL. */
    void (*topology_step)(void *ctx, char *text, size_t text_len, unsigned *left);
    /* Returns false, with the reason in `why`, if the nodes' configuration files describe different
     * topologies. May be NULL. */
    bool (*files_agree)(void *ctx, char *why, size_t why_len);
    /* Copies the keys of [cluster] into the arena, as lines "key = value". May be NULL. */
    char *(*shared_settings)(void *ctx, struct kl_arena *arena);
    /* Returns this node's replica of a group, or NULL if the node has none or it is not open. The
     * pointer is valid until the node stops, even if the replica is closed before that. */
    struct kl_group *(*group)(void *ctx, uint16_t id);
    /* Returns true if the given node is meant to hold a replica of the group. */
    bool (*votes)(void *ctx, uint16_t group, uint64_t node_id);
    /* Chooses the group for a new vault. Returns 0 if the region takes no new vaults. */
    uint16_t (*place)(void *ctx, const char *location, const uint8_t vault_id[KL_ID_LEN]);
    /* Returns the regions of a group. */
    struct kl_placement (*placement)(void *ctx, uint16_t group);
    bool (*connected)(void *ctx, uint64_t node_id);
    /* Returns true if a peer exchanges messages with this node, has a working disk and hears the
     * metadata leader (server/raft/group/fitness.h). May be NULL. */
    bool (*fit)(void *ctx, uint64_t node_id);
    /* Returns true if a node is connected to this node, or to a peer of this node. May be NULL. */
    bool (*alive)(void *ctx, uint64_t node_id);
    /* Returns true if a member has said that this node was removed, which this node cannot verify
     * without a metadata leader. May be NULL. */
    bool (*told_removed)(void *ctx);
    /* Writes the address by which Raft member lists identify the node's registered data directory,
     * or "" if none is registered. */
    void (*member_address)(void *ctx, uint64_t node_id, char out[KL_MEMBER_ADDRESS_LEN]);
    bool (*sealed)(void *ctx);
    /* Returns a human-readable summary of the node's health problem, or NULL if it has none. The
     * text is static or is written to `space`. The function pointer may be NULL. */
    const char *(*problem)(void *ctx, char space[KL_PROBLEM_SUMMARY_LEN]);
    /* Passes every kind of problem to fn, the worst first. Does not block. May be NULL. */
    void (*problems)(void *ctx, kl_problem_fn fn, void *arg);
    /* The next three block, and may be NULL. at_restart writes why the node could not serve after a
     * restart, and try_seal why its HSM does not provide the seal with this label and id; both
     * write "" if there is no obstacle. examine adds the findings that only the node can make
     * (server/handlers/cluster/findings.h). */
    void (*at_restart)(void *ctx, char *why, size_t why_len);
    void (*try_seal)(void *ctx, const char *label, const uint8_t *seal_id, char *why,
                     size_t why_len);
    void (*examine)(void *ctx, struct kl_node_findings *findings);
    /* Access to the node's seal; NULL if the node has none, as on a witness. */
    const struct kl_seal_view *seal;
    /* Calls fn once for each counter that the cluster status reports. */
    void (*counters)(void *ctx, void (*fn)(void *arg, const char *name, uint64_t value), void *arg);
    /* On the metadata leader, may_add checks whether such a node could join. may_leave checks
     * whether the given nodes could leave their groups (if permanently is set) or give up leadership.
     * On refusal, both write an explanation that names the group to `why`. */
    enum kl_status (*may_add)(void *ctx, const char *region, bool witness, char *why,
                              size_t why_len);
    enum kl_status (*may_leave)(void *ctx, const uint64_t *ids, size_t n, bool permanently,
                                char *why, size_t why_len);
    /* Indexed by group id: kluisd recover has taken over this node's replica, which has not been
     * compared with the other groups yet (server/node/tasks/topology/copies.h). See kl_node_is_held(). */
    atomic_bool unchecked[KL_GROUPS_MAX];
    /* True while a call drains or removes nodes; see kl_call_begin_leaving(). */
    atomic_bool *leaving;
    /* Starts to replace a node whose data directory is new. Calls `done` exactly once, and
     * borrows the copy of the call's audit record, which may be NULL, until then. */
    void (*replace_node)(void *ctx, uint64_t node_id, Kluis__Log__AuditCopy *copy,
                         kl_group_done_fn done, void *arg);
    struct kl_audit *audit; /* The audit log, for searches; NULL if the node has none. */
    /* Tracks failed logins in order to slow them down; NULL disables throttling. */
    struct kl_login_throttle *login_throttle;
    /* Counts failed single sign-ons separately, so that they never delay a password. May be NULL. */
    struct kl_login_throttle *sign_on_throttle;
    /* Fetches the keys of trusted issuers (server/handlers/access/trust.h). May be NULL. */
    const struct kl_issuer_view *issuers;
    /* Delivers events to webhooks (server/handlers/vaults/webhooks.h). May be NULL. */
    const struct kl_webhook_view *webhooks;
    /* Sends an authorization code to an identity provider on another thread
     * (server/identity/sso.h). Calls `done` exactly once. May be NULL. */
    void (*redeem)(void *ctx, struct kl_redemption *redemption, kl_group_done_fn done, void *arg);
    struct kl_pkey_cache *pkeys; /* The cache of decrypted private keys; NULL disables caching. */
    bool rsa1_5;                 /* The configuration allows the RSA1_5 algorithm. */
    struct kl_hsm *hsm;          /* The node's HSM, or NULL if it has none. */
    /* Reports the use of an HSM key to the group's leader without waiting for a reply. May be
     * NULL. */
    void (*key_used)(void *ctx, const Kluis__V1__KeyUsedRequest *request);
    /* Takes the result of a comparison of replicas. May block. May be NULL. */
    void (*compared)(void *ctx, const Kluis__V1__CompareResultRequest *result);
    /* Returns true if a table file of this node's replica of the group is known to be damaged. May
     * be NULL. */
    bool (*damaged)(void *ctx, uint16_t group);
    /* Returns the free bytes on the disk of the data directory, or UINT64_MAX if that is unknown.
     * May be NULL. */
    uint64_t (*free_bytes)(void *ctx);
    /* The next three do not block, and may be NULL. vault_bytes and largest_vault return an
     * estimated size, or 0 if it is unknown. may_grow returns false if a disk of the group has no
     * room for the vault's growth (server/node/tasks/disk_share.h). */
    uint64_t (*vault_bytes)(struct kl_group *group, const char *vault);
    uint64_t (*largest_vault)(struct kl_group *group, char name[KL_VAULT_NAME_MAX + 1]);
    bool (*may_grow)(void *ctx, struct kl_group *group, const char *vault);
    /* Records when a complete cluster backup began, by this node's clock. Blocks. May be NULL. */
    enum kl_status (*backed_up)(void *ctx, uint64_t time_ms);
    void (*clock)(void *ctx, struct kl_clock_view *out);
    /* Returns when a node's TLS certificate or its CA expires, as of the last handshake, or 0 if
     * that is unknown. May be NULL. */
    uint64_t (*certificate_ends_ms)(void *ctx, uint64_t node_id);
    /* Returns the highest feature level that a node's release supports (server/node/membership/level.h), or 0
     * if it is unknown. May be NULL. */
    uint32_t (*level)(void *ctx, uint64_t node_id);
    /* Records an operator's confirmation that the wall clocks are correct. shown_ms is the
     * clocks_ms that the operator saw, or 0. With `step`, the cluster time is set to the clocks'
     * time. Returns KL_UNAVAILABLE if too few clocks are known, and KL_CHANGED if the clocks
     * disagree with shown_ms. */
    enum kl_status (*confirm_time)(void *ctx, uint64_t shown_ms, bool step);
    /* Moves the cluster time forward to to_ms. Every group must have been prepared for that step. */
    void (*step_time)(void *ctx, uint64_t to_ms);
    /* True if a copy of the logs could not be deleted, so that no purge counts as shredded. */
    _Atomic bool keeps_copy;
};

static inline const struct kl_node_layout *kl_node_layout(const struct kl_node_view *node)
{
    return node->layout(node->ctx);
}

/* Returns true if this node's replica of a vault group must do no work before its check. */
static inline bool kl_node_is_held(const struct kl_node_view *node, uint16_t group)
{
    return group != 0 && atomic_load(&node->unchecked[group]);
}

/* Returns the lowest id above `group` that belongs to an active vault group, or 0 if there is none.
 * A call that visits every group keeps an id between its steps, because the layout may change. */
static inline uint16_t kl_node_group_after(const struct kl_node_view *node, uint16_t group)
{
    const struct kl_node_layout *layout = kl_node_layout(node);

    for (size_t i = 0; i < layout->groups_n; i++) {
        if (layout->groups[i] > group) {
            return layout->groups[i];
        }
    }
    return 0;
}

/* Returns true if the cluster has a group with this id, in any state. */
static inline bool kl_node_has_group(const struct kl_node_view *node, uint32_t group)
{
    const struct kl_node_layout *layout = kl_node_layout(node);

    for (size_t i = 0; i < layout->all_n; i++) {
        if (layout->all[i] == group) {
            return true;
        }
    }
    return false;
}

#endif
