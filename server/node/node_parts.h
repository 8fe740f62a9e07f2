/*
 * Defines struct kl_node, which holds all components of a running node, and the functions that the
 * files in server/node share. Code outside server/node uses node.h.
 */
#ifndef KL_NODE_PARTS_H
#define KL_NODE_PARTS_H

#include "server/config/settings.h"
#include "server/config/topology.h"
#include "server/crypto/keyring/keyring.h"
#include "server/crypto/x509/validity.h"
#include "server/gateway/gate.h"
#include "server/node/datadir/datadir.h"
#include "server/node/membership/join.h"
#include "server/node/membership/membership.h"
#include "server/node/node.h"
#include "server/node/node_clock.h"
#include "server/node/node_hsm.h"
#include "server/node/tasks/backups/backups.h"
#include "server/node/tasks/keyring/rotation.h"
#include "server/node/tasks/keyring/seal_manager.h"
#include "server/node/tasks/reconciler/reconciler.h"
#include "server/node/tasks/topology/moves.h"
#include "server/node/tasks/watchdog.h"
#include "server/node/verifier/verifier.h"
#include "server/peers/peers.h"
#include "server/raft/group/fitness.h"
#include "server/raft/group/rounds.h"
#include "server/raft/host_uv.h"
#include "server/rpc/dispatch.h"
#include "server/rpc/transport/rpc_server.h"
#include "server/topology/topology.h"

#include <pthread.h>
#include <stdatomic.h>

/* Records the handshakes of one peer. Guarded by kl_node.peers_lock. */
struct kl_peer_seen {
    uint8_t uuid[KL_ID_LEN]; /* The data directory in the peer's last accepted handshake. */
    bool handshake_done;
    /* The generation of that data directory: how often the node has been replaced. */
    uint64_t generation;
    /* The facts that the peer reported in its last accepted handshake. */
    struct kl_peer_facts facts;
    /* The data directory in the last rejected handshake under this node id. It is kept apart so
     * that a rejected process cannot overwrite the real node's state. `kluis cluster replace-node`
     * registers it. */
    uint8_t refused_uuid[KL_ID_LEN];
    bool refused_empty; /* That handshake had kl_peer_facts.empty. */
    /* Monotonic time of that rejection; 0 if there was none or the directory has since been
     * accepted. */
    uint64_t refused_us;
    /* Indexed by group id: true once the group's member list contains this generation.
     * Until then the peer's votes and acknowledgements are ignored in that group, because a voter
     * that lost its disk has forgotten its earlier ones. Its other messages are delivered, so other
     * nodes' votes can still make it leader. */
    bool admitted[KL_GROUPS_MAX];
};

/* One revision of the topology, with the lists that its layout points to. Readers take no lock, so
 * a revision stays allocated until the node stops. */
struct kl_node_revision {
    struct kl_node_layout layout;
    struct kl_topology topology;
    uint16_t groups[KL_GROUPS_MAX];
    uint16_t all[KL_GROUPS_MAX];
    const char *locations[KL_REGIONS_MAX];
    struct kl_node_revision *older;
};

/* The state of the node's own work in the reconciler's rounds. Only that thread uses it. */
struct kl_node_upkeep {
    unsigned alone_ms; /* The time without any connected peer. */
    uint64_t commands; /* The number of commands that all groups had applied in the last round. */
    uint64_t trimmed;  /* The value of `commands` when the heap was last trimmed. */
    unsigned region_rounds;
    bool regions_noted;
    bool said_keyring, said_no_keyring; /* These events have been logged. */
};

struct kl_issuers;
struct kl_later_recovery;
struct kl_monitor;
struct kl_redeemer;
struct kl_replicas;
struct kl_self_check;
struct kl_webhooks;

struct kl_node {
    struct kl_config config;
    struct kl_datadir data;
    bool temporary;               /* See temporary.h. */
    struct kl_redeemer *redeemer; /* Sends the token requests of single sign-on. */
    struct kl_hsm *hsm;           /* NULL if no HSM is configured. */
    struct kl_join *join;
    struct kl_later_recovery *later_recovery;
    struct kl_net *net;
    struct kl_tls *client_tls;
    struct kl_tls *peer_tls;
    struct kl_tls *web_tls; /* NULL if HTTPS is not served. */
    struct kl_peers *peers;
    /* True once `peers` is set. Peer callbacks can run earlier, and must check this before using
     * it. */
    atomic_bool peers_open;
    struct kl_node_clock *clock;
    struct kl_fitness *fitness;
    struct kl_rounds *rounds;
    _Atomic uint64_t last_chunk_us; /* shared by the groups; see kl_group_options */
    struct kl_watchdog *watchdog;
    struct kl_pool *pool;
    struct kl_audit *audit;
    struct kl_authority *authority;
    struct kl_dispatch *dispatch;
    struct kl_rpc_server *rpc;
    struct kl_gate *gate;                 /* The HTTPS gateway; NULL if HTTPS is not served. */
    struct kl_seal_manager *seal_manager; /* NULL on a witness, which has no seal. */
    struct kl_rotation *rotation;
    struct kl_issuers *issuers;   /* Refreshes the keys of trusted issuers. */
    struct kl_webhooks *webhooks; /* Delivers events; NULL on a witness. */
    /* Validity of the node and CA certificates. Only the reloading thread uses this and the next
     * two members. */
    struct kl_certificates certificates;
    /* The certificate status that was last logged; the next member is the time of that log line. */
    enum kl_status certificates_told;
    uint64_t certificates_told_ms;
    /* Validity of https_cert_file. Only the reloading thread uses this and the next member. */
    struct kl_validity https;
    uint64_t https_told_ms;
    /* True if the metadata group's log was empty at start-up: the node is new or has not been
     * accepted yet. */
    bool fresh;
    /* A bit mask of the configuration mismatches that agreement.c has already logged. */
    atomic_ullong told_settings;
    /* The earlier of the expiry times of this node's certificate and its CA, in Unix
     * milliseconds. */
    atomic_ullong certificate_ends_ms;
    /* Expiry times of the node, CA and HTTPS certificates; 0 if there is no such certificate. */
    atomic_ullong own_ends_ms, ca_ends_ms, https_ends_ms;
    /* The earliest expiry of an intermediate CA, or 0. ca_ends_ms is never later than this. */
    atomic_ullong intermediate_ends_ms;
    /* Apart from its dates, clients and other nodes accept the node's certificate. */
    atomic_bool certificate_is_accepted;
    struct kl_self_check *self_check;
    atomic_bool hsm_failed, pin_refused; /* The self-check sets these and the next. */
    atomic_uint wrap_check;              /* See kl_hsm_test(). */
    /* Indexed like infos[]: each node's last known mask of enum kl_condition. */
    atomic_uint conditions[KL_NODES_KNOWN_MAX];
    /* Indexed like infos[]: each node's last known size limit for vaults (tasks/disk_share.h). */
    _Atomic uint64_t vault_bytes_max[KL_NODES_KNOWN_MAX];
    atomic_bool vaults_near_limit;
    /* The HTTPS certificate in use comes from a cluster CA that is no longer in ca_file. */
    atomic_bool https_untrusted;
    /* The metrics and health endpoint; NULL if listen_metrics is not set. */
    struct kl_monitor *monitor;
    struct kl_expiry_scan *expiry_scan;
    _Atomic uint64_t expiring; /* The number of things about which the expiry scan warns. */
    struct kl_reconciler *reconciler;
    struct kl_node_upkeep upkeep;
    _Atomic uint64_t
        cluster_backup_ms;      /* See tasks/backups/backup_age.h; 0 if no backup is known. */
    struct kl_backups *backups; /* NULL on a witness, which makes no backups. */
    struct kl_node_moves *moves;
    struct kl_node_copies *copies;
    struct kl_verifier *verifier;
    struct kl_node_view view;
    struct kl_task_env env;
    atomic_bool leaving; /* See view.leaving. */
    /* The known nodes (view.nodes_n entries): first those in the configuration, then those learned
     * from the metadata group. The reconciler thread appends to this array and to config.nodes[],
     * but leaves config.nodes_n unchanged. */
    struct kl_node_info infos[KL_NODES_KNOWN_MAX];
    struct kl_node_revision configured;          /* The topology of the configuration. */
    _Atomic(struct kl_node_revision *) revision; /* The newest topology that this node knows. */
    atomic_ullong topology_index;  /* The metadata group's applied index when it was last read. */
    pthread_mutex_t topology_lock; /* Serialises changes of the two members above. */
    struct kl_replicas *replicas;
    /* The running replicas. This array, like every array of KL_GROUPS_MAX elements, is indexed by
     * group id. An entry is NULL if this node does not host the group. A host that is taken out of
     * the array stays allocated until the node stops. */
    _Atomic(struct kl_host_uv *) hosts[KL_GROUPS_MAX];
    struct kl_closed_replica *closed; /* The hosts that were taken out. */
    /* True if the node's readiness and health depend on its replica. A replica that is added while
     * the node runs counts only once it votes, so that a new pairing takes no node out of service. */
    atomic_bool expected[KL_GROUPS_MAX];
    /* A copy of data.guest for other threads; `data` belongs to tasks/topology/replicas.c after start-up. */
    atomic_bool guest[KL_GROUPS_MAX];
    /* The leader that was last logged for each group. Only that group's thread uses its entry. */
    uint64_t leaders[KL_GROUPS_MAX];
    pthread_mutex_t peers_lock;
    /* The handshake state of each peer, indexed like infos[]. */
    struct kl_peer_seen seen[KL_NODES_KNOWN_MAX];
    /* Indexed like infos[]: the monotonic time until which a peer that reported being sealed is
     * treated as sealed. */
    atomic_ullong sealed_until_us[KL_NODES_KNOWN_MAX];
    /* The last unknown node id that tried to connect, kept so that it is logged only once. */
    atomic_ullong unauthenticated;
    /* The generation of this node's data directory; valid once own_known is set. */
    atomic_ullong own_generation;
    /* True once the local metadata replica shows this data directory as registered. */
    atomic_bool own_known;
    atomic_bool own_empty;    /* The value of kl_peer_facts.empty in this node's handshakes. */
    atomic_bool told_refused; /* True once a peer's rejection of this node has been logged. */
    struct kl_seal_state seal;
    atomic_bool disk_full; /* True once a group has lacked disk space for two seconds. */
    unsigned key_rounds;   /* Reconciler rounds since the last sweep of the private key cache. */
    /* Reconciler rounds since the last check of the keys that sign access tokens. */
    unsigned token_rounds;
    atomic_bool tending; /* True while a call to maintain the token signing keys is in progress. */
    /* The number of KeyUsed calls from kl_node_key_used() that are in progress. */
    atomic_uint uses_told;
    /* Consecutive reconciler rounds in which the observed disk state differed from disk_full. */
    unsigned disk_rounds;
    enum kl_disk_state logged_disk; /* The state that the reconciler logged last. */
    /* The stall that the watchdog has seen since the reconciler's last round, if any. */
    _Atomic(enum kl_disk_state) last_stall;
    /* True if this process created the cluster and has seen no node of an older release. The
     * feature level then rises automatically (server/node/membership/level.h). */
    atomic_bool newborn;
    atomic_bool started; /* True once the groups are open and the background threads run. */
    atomic_bool stopping;
    /* Each group's shredded_ms as last seen by the reconciler. The next
     * member is the monotonic time of the last progress. */
    uint64_t shredded_ms[KL_GROUPS_MAX];
    atomic_ullong shredded_us[KL_GROUPS_MAX];
    /* For groups that this node does not host: the leader id from the last redirect, or 0. */
    atomic_ullong told_leader[KL_GROUPS_MAX];
};

void kl_node_sleep_ms(unsigned ms);
/* Returns this node's running replica of the group, or NULL if it has none. Thread-safe. */
struct kl_host_uv *kl_node_host(struct kl_node *node, uint16_t group);
/* Returns true if this node cannot serve any vault, because its seal is wrong or its replica of the
 * metadata group is quarantined. Such a node gives up leadership of all groups. Thread-safe. */
bool kl_node_cannot_serve(void *ctx);
/* Returns true if the node with this id is known to be unable to serve: this node itself, or another
 * that has recently said so. Thread-safe. */
bool kl_node_is_known_unable(struct kl_node *node, uint64_t node_id);
/* Creates the node's confirmation rounds, before any group is opened. */
KL_MUST_USE enum kl_status kl_node_open_rounds(struct kl_node *node);
/* Listens for the other nodes and dials them. */
KL_MUST_USE enum kl_status kl_node_open_peers(struct kl_node *node, char *err, size_t err_len);
/* Notifies every open group that a peer has connected or disconnected. */
void kl_node_tell_groups(struct kl_node *node, uint64_t node_id, bool connected);
/* Writes the kl_member_address() of the node's registered data directory to `out`, or "" if the
 * local metadata replica has none. */
void kl_node_registered_address(struct kl_node *node, uint64_t node_id,
                                char out[KL_MEMBER_ADDRESS_LEN]);
/* Calls a method of the Internal service on the leader of a group. ctx is the node. If this returns
 * KL_OK, `done` is called exactly once; otherwise it is not called. */
KL_MUST_USE enum kl_status kl_node_call_leader(void *ctx, uint16_t group,
                                               const struct kl_method *method,
                                               struct kl_bytes request,
                                               kl_vault_reconciler_reply_fn done, void *arg);
/* Starts maintenance of the keys that sign access tokens when it is due. Runs on the reconciler
 * thread of the metadata group's leader. */
void kl_node_maintain_signing_keys(struct kl_node *node, const struct kl_view *metadata);
/* Reports the use of an HSM key to the leader of its group, without waiting for the answer. A
 * callback of struct kl_node_view; thread-safe. */
void kl_node_key_used(void *ctx, const Kluis__V1__KeyUsedRequest *request);
/* Reads the generation of this node's data directory from the metadata group, for use in
 * handshakes. */
void kl_node_note_own(struct kl_node *node);
/* Returns the index of a node id in infos[] and config.nodes[], or -1 if the node is unknown. */
int kl_node_position(const struct kl_node *node, uint64_t node_id);

/* ---- node_view.c ---- */

/* Fills in node->view, the table of nodes and the first topology from node->config. */
void kl_node_init_view(struct kl_node *node);

/* ---- node_topology.c ---- */

void kl_node_topology_init(struct kl_node *node);
void kl_node_topology_done(struct kl_node *node);
/* Returns the newest topology that the node has read. It is valid until the node stops. Thread-safe;
 * never blocks. */
const struct kl_topology *kl_node_topology(const struct kl_node *node);
/* Returns true if that topology comes from the metadata group, and not from the configuration. */
bool kl_node_adopted(const struct kl_node *node);
/* Reads the topology again if the local metadata replica has changed, and returns its layout. A
 * callback of struct kl_node_view; thread-safe. */
const struct kl_node_layout *kl_node_read_layout(void *ctx);

/* ---- node_groups.c ---- */

/* Opens the replicas that the node starts with. On failure, sets *exit_code and writes a message to
 * err. */
KL_MUST_USE enum kl_status kl_node_open_groups(struct kl_node *node, enum kl_exit *exit_code,
                                               char *err, size_t err_len);
/* Adds the task that opens and closes replicas while the node runs. */
KL_MUST_USE enum kl_status kl_node_add_replicas_task(struct kl_node *node);
/* Frees the replicas that this task has closed. Call it when all other threads have ended. */
void kl_node_free_closed(struct kl_node *node);
/* Stops and closes every open group. */
void kl_node_close_groups(struct kl_node *node);
/* Appends recovery instructions for a damaged data directory to the error message in `what`. */
void kl_node_append_recovery_advice(const struct kl_node *node, char *what, size_t len);

/* ---- credentials.c ---- */

/* Loads the files that the configuration names: certificates, seal, keys. */
KL_MUST_USE enum kl_status kl_node_open_credentials(struct kl_node *node, char *err,
                                                    size_t err_len);
void kl_node_close_credentials(struct kl_node *node);
/* Returns the whole days until the node or CA certificate expires; 0 if one has expired or will
 * within a day. Thread-safe. */
uint64_t kl_node_certificate_days(const struct kl_node *node);
/* Checks that the configured regions and `shards` match the groups in the data directory. Returns
 * KL_INVALID_ARGUMENT if they do not. */
KL_MUST_USE enum kl_status kl_node_check_groups(const struct kl_config *config,
                                                const struct kl_datadir *data, char *err,
                                                size_t err_len);

/* Checks that the configured data directory belongs to this node and that its groups match the
 * configuration. A missing or unreadable directory gives KL_OK with a warning in err. Other errors
 * are those of kl_datadir_peek() and kl_node_check_groups(). */
KL_MUST_USE enum kl_status kl_node_check_data(const struct kl_config *config, char *err,
                                              size_t err_len);

/* Returns true when the data directory has files of the group's log. */
bool kl_node_has_log(const struct kl_config *config, unsigned group);
/* Returns true if the data directory has no log files of the metadata group yet. */
bool kl_node_is_fresh(const struct kl_config *config);

/* ---- node_audit.c ---- */

enum { KL_NODE_PATH_LEN = 1200 };
/* Writes the path of the audit file. Returns false if the node keeps no such file. */
bool kl_node_audit_file(const struct kl_config *c, char path[KL_NODE_PATH_LEN]);
/* Checks that the configured audit file could be opened. Fails like kl_node_audit_open(). */
KL_MUST_USE enum kl_status kl_node_check_audit(const struct kl_config *config, char *err,
                                               size_t err_len);

/* ---- node_keys.c ---- */

/* Evicts cached private keys whose key version or vault has been deleted, purged or disabled. */
void kl_node_sweep_keys(struct kl_node *node);

/* ---- health.c ---- */

/* Runs all health checks, and calls fn once for each kind of problem, present or not. A callback of
 * struct kl_node_view; thread-safe until the groups close. */
void kl_node_problems(void *ctx, kl_problem_fn fn, void *arg);
/* Records when each group last made progress with shredding (erasing purged data from disk). Runs
 * on the reconciler thread. */
void kl_node_watch_shredding(struct kl_node *node);

/* ---- regions.c ---- */

/* Returns KL_INVALID_ARGUMENT, with a line in err, when the configuration has a region with vaults
 * that the cluster was not created with. Reads data_dir, but does not need its lock. */
KL_MUST_USE enum kl_status kl_node_check_regions(const struct kl_config *config, char *err,
                                                 size_t err_len);
/* Records the cluster's regions in the data directory. The metadata group's leader also releases
 * vault names that were reserved in a region which does not exist. Runs on the reconciler
 * thread. */
void kl_regions_maintain(struct kl_node *node, const struct kl_reconciler_visit *metadata);

/* ---- metrics/problems.c ---- */

/* Updates disk_full, and logs once when the disk has been full for two seconds and once when it has
 * space again. Also logs the start and the end of a stall. Runs on the reconciler thread. */
void kl_node_watch_space(struct kl_node *node);
/* Returns a one-line reason why the node is sealed or out of disk space, or NULL if it is neither.
 * The text may be stored in `space`. A callback of struct kl_node_view. */
const char *kl_node_problem_text(void *ctx, char space[KL_PROBLEM_SUMMARY_LEN]);

/* ---- next_start.c ---- */

/* Checks that the running node could restart with this configuration. err receives the error, or
 * with KL_OK a warning or "". Reads files and the groups' stores, but does not check
 * certificates. */
KL_MUST_USE enum kl_status kl_node_next_start(struct kl_node *node, const struct kl_config *config,
                                              char *err, size_t err_len);

/* ---- agreement.c ---- */

/* Returns true unless the configuration or its data directory shows that the cluster stores its
 * topology. Until then, the regions of the file must match the data. */
bool kl_node_file_governs(const struct kl_config *config);
/* Computes the digests for a handshake. Those of regions are 0 once the topology is stored. */
void kl_node_settings(struct kl_node *node, uint32_t out[KL_SETTINGS_N]);
/* Returns true if the regions of this node's configuration may be stored: the connected nodes have
 * the same ones, and they fit the registered nodes and vaults. Otherwise writes the reason to `why`.
 * A callback of struct kl_node_view. */
bool kl_node_files_agree(void *ctx, char *why, size_t why_len);
/* Compares the cluster-wide settings in a peer's accepted handshake with this node's, and logs a
 * difference once. Exits the process if this node is new and has a different `shards`.
 * Thread-safe. */
void kl_node_compare_settings(struct kl_node *node, uint64_t id, const struct kl_peer_facts *facts);
/* Checks that the configuration assigns the group to the region in its stored record. Returns
 * KL_INVALID_ARGUMENT if not, in which case the node must not run. kl_topology_home() must know the
 * group. */
KL_MUST_USE enum kl_status kl_node_check_region(const struct kl_config *config, uint16_t group,
                                                const Kluis__Store__GroupRecord *record, char *err,
                                                size_t err_len);
/* Returns true if the configured geography and day_ms match the group's stored record. Otherwise
 * writes a warning to `line`. */
bool kl_node_check_fixed(const struct kl_config *config, uint16_t group,
                         const Kluis__Store__GroupRecord *record, char *line, size_t line_len);
/* Logs an error, once, if the configured geography or day_ms differs from the group's stored
 * record. While the file governs, it exits if kl_node_check_region() fails. */
void kl_node_compare_record(struct kl_node *node, uint16_t group,
                            const Kluis__Store__GroupRecord *record);

/* ---- members.c ---- */

/* Fills infos[i] from config.nodes[i]. */
void kl_node_describe(struct kl_node *node, size_t i);
/* Adds a node to the table and starts to dial it, unless it is known already. */
void kl_node_learn_node(struct kl_node *node, const Kluis__Store__NodeRecord *record);
/* Returns true if node_id is in the member list of any group that is open on this node.
 * Thread-safe. */
bool kl_node_is_member(struct kl_node *node, uint64_t node_id);
/* Updates the node table from the metadata group: adds new nodes and copies the standby, drained
 * and removed flags. Runs on the reconciler thread. */
void kl_node_learn(struct kl_node *node, const struct kl_view *metadata);
/* These two callbacks of struct kl_node_view check whether a node may be added, and whether nodes
 * may be drained or removed. See membership.h. */
enum kl_status kl_node_may_add(void *ctx, const char *region, bool witness, char *why,
                               size_t why_len);
enum kl_status kl_node_may_leave(void *ctx, const uint64_t *ids, size_t n, bool permanently,
                                 char *why, size_t why_len);

/* ---- node_tasks.c ---- */

/* Fills in node->env, except for its clock, and creates the runner. May return KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_node_init_env(struct kl_node *node);
/* Adds the tasks that must exist before a peer connects or a group opens. Needs the dispatcher. */
KL_MUST_USE enum kl_status kl_node_add_tasks(struct kl_node *node);
/* Adds the tasks that need open groups, and starts all tasks. */
KL_MUST_USE enum kl_status kl_node_start_tasks(struct kl_node *node);

#endif
