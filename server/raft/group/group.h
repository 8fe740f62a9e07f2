/*
 * A replicated group consists of one libraft instance, one key-value store and one state machine,
 * all owned by one thread. A node runs the metadata group (id 0) and the vault groups.
 *
 * A write is a proposal: the leader packs it into a log entry, and every replica applies the
 * committed entry to its store. A read uses a snapshot of the store; the read functions below
 * differ in how they prove that the snapshot is recent.
 *
 * The group has no threads, sockets or clocks of its own. Its host supplies the event loop, the
 * transport and the time. server/raft/host_uv.h is the production host; tests/sim has a simulated
 * one.
 *
 * Threading: functions marked [any] may be called from any thread. All others must be called on the
 * group's thread (the host's loop).
 */
#ifndef KL_RAFT_GROUP_GROUP_H
#define KL_RAFT_GROUP_GROUP_H

#include "common/buf.h"
#include "common/limits.h"
#include "server/core/core.h"
#include "server/peers/lane.h"
#include "server/raft/group/placement.h"
#include "server/raft/log/archived.h"
#include "server/runtime/clock.h"
#include "server/runtime/histogram.h"
#include "server/runtime/mailbox.h"
#include "server/store/kv.h"

struct kl_group;
struct kl_assignment_index;
struct kl_fitness;
struct kl_request_ids;
struct kl_rounds;
struct kl_vault_sizes;
struct raft_io;

/* The services that the host provides to a group. The struct is borrowed and must outlive the
 * group. */
struct kl_group_host {
    void *ctx;
    /* The clock whose wall_ms timestamps log entries. While that returns 0 the time is unknown and
     * nothing is proposed. */
    const struct kl_clock *clock;
    /* Random numbers for stream ids and the like. */
    const struct kl_entropy *entropy;
    /* Sends one packed kluis.peer.Message. Never blocks; dropping is allowed. Copies the bytes. */
    void (*send)(void *ctx, struct kl_group *group, uint64_t to_node, enum kl_lane lane,
                 struct kl_bytes message);
    /* Calls fn(arg) on the group's thread in a later loop iteration, in posting order. [any] */
    void (*post)(void *ctx, struct kl_group *group, void (*fn)(void *arg), void *arg);
    /* Runs work(arg) where blocking is allowed, then done(arg) on the group's thread. */
    void (*work)(void *ctx, struct kl_group *group, void (*work)(void *arg),
                 void (*done)(void *arg), void *arg);
    /* Wakes the group's thread soon so that kl_group_step() runs. [any] */
    void (*wake)(void *ctx, struct kl_group *group);
    /* Reports an unrecoverable error and ends the process. The simulation crashes the node
     * instead. */
    void (*fatal)(void *ctx, struct kl_group *group, const char *why);
    /* Called on the group's thread when leadership or progress has changed. May be NULL. */
    void (*changed)(void *ctx, struct kl_group *group);
    /* Returns the election timeout that another voter announced in its handshake, or 0 if it
     * announced none. Must be cheap. If NULL, all voters are assumed to use this node's timeout. */
    unsigned (*timeout_ms)(void *ctx, uint64_t node_id);
    /* Like fatal, but for invalid data on this node's disk, which a restart does not fix. If NULL,
     * fatal is called. */
    void (*damaged)(void *ctx, struct kl_group *group, const char *why);
    /* Reports that another node has lost entries it had acknowledged: its data directory is an old
     * copy, and its process must be excluded. asked_us is the monotonic time of the request that
     * revealed this; a process that connected later is not affected. Called repeatedly on the
     * group's thread while the condition lasts; must not block. May be NULL. */
    void (*outdated)(void *ctx, uint64_t node_id, uint64_t asked_us);
};

struct kl_group_options {
    uint16_t id; /* 0 = the metadata group, 1.. = vault groups */
    uint64_t node_id;
    const char *address; /* this node's address in the Raft configuration */
    const char *dir;     /* holds the live store (state/) and a store being received (staged/) */
    unsigned election_timeout_ms; /* this node's; leases use the shortest of all voters */
    unsigned tick_ms;             /* heartbeat interval, normally 100 */
    /* Returns a node's distance (enum kl_distance) from the group's home region. Must be cheap; the
     * result may change while the group runs. If NULL, all nodes are in the home region. */
    uint8_t (*distance)(void *ctx, uint16_t group, uint64_t node_id);
    void *distance_ctx;
    /* As in kl_results. It runs on the group's thread, before the store is written. May be NULL. */
    void (*audit)(void *ctx, const char *principal, struct kl_bytes lines);
    void *audit_ctx;
    /* The node's table of fitness reports (fitness.h), borrowed. If NULL, all nodes are fit. */
    struct kl_fitness *fitness;
    /* The node's confirmation rounds (rounds.h), borrowed. It may be NULL in a group without peers
     * and without calls of kl_group_confirm(). */
    struct kl_rounds *rounds;
    /* The monotonic time at which any group of this node last received a chunk of a state stream.
     * It is borrowed, and the groups update it. If NULL, the group knows only of its own chunks. */
    _Atomic uint64_t *last_chunk_us;
    /* How long a home node must be healthy before leadership returns to it; 0 = 30 s. */
    unsigned failback_after_ms;
    /* The most log that is kept behind a snapshot for members that lag; 0 = 32 MiB. */
    size_t log_keep_bytes;
    /* The deadline for shredding, that is, for erasing purged data from this node's files; 0 = 1
     * h. */
    unsigned shred_within_ms;
    unsigned seed; /* raft_seed(); 0 = from entropy */
    /* As kl_log_probe_disk(). NULL: the disk is assumed to respond (stall.c). */
    void (*probe_disk)(const char *dir);
    /* The archive's progress at startup, and kl_archived_save() or NULL. */
    struct kl_archived archived;
    void (*save_archived)(const char *dir, const struct kl_archived *archived);
    /* store_open opens the live store or, with `staged`, the store being received from a leader;
     * the host chooses LevelDB or memory. store_adopt replaces the live store with the staged one,
     * atomically across crashes; both are closed when it is called. */
    enum kl_status (*store_open)(void *ctx, struct kl_group *group, bool staged,
                                 struct kl_kv **out);
    enum kl_status (*store_adopt)(void *ctx, struct kl_group *group);
    enum kl_status (*store_drop_staged)(void *ctx, struct kl_group *group);
    /* Returns true while the files of a replaced store are still being deleted. NULL means that
     * store_adopt deletes them itself. */
    bool (*store_removing)(void *ctx, struct kl_group *group);
    /* As kl_kv_leveldb_on_reserve(), for the live store. NULL: the store has no reserve. */
    bool (*store_on_reserve)(void *ctx, struct kl_group *group, struct kl_kv *kv, bool needed);
    /* As kl_kv_leveldb_release_reserve(). NULL: the reserve cannot make room for a snapshot. */
    void (*store_release_reserve)(struct kl_kv *kv);
};

/*
 * Opens the store and initialises Raft; kl_group_start() starts it. `io` is initialised log storage
 * (from raft_uv_init or the simulation), whose functions the group wraps
 * (server/raft/libraft/io_wrapper.h). On failure err receives a readable message.
 */
KL_MUST_USE enum kl_status kl_group_open(const struct kl_group_host *host,
                                         const struct kl_group_options *options, struct raft_io *io,
                                         struct kl_group **out, char *err, size_t err_len);
/* A voter for kl_group_bootstrap(), which writes the first configuration into an empty log. Call
 * that before kl_group_start(); it returns KL_ALREADY_EXISTS if the log is not empty. */
struct kl_member {
    uint64_t node_id;
    const char *address;
};
KL_MUST_USE enum kl_status kl_group_bootstrap(struct kl_group *group,
                                              const struct kl_member *voters, size_t n);
KL_MUST_USE enum kl_status kl_group_start(struct kl_group *group, char *err, size_t err_len);
/* Fails pending requests with KL_UNAVAILABLE, closes Raft, frees the group and then calls
 * closed(arg). */
void kl_group_close(struct kl_group *group, void (*closed)(void *arg), void *arg);
/* Closes the group like kl_group_close(), but keeps the struct, because other threads may still
 * have the pointer. Their reads and proposals fail, and the status keeps the last log position.
 * After closed(arg), call kl_group_free() when no thread uses the pointer any more. */
void kl_group_retire(struct kl_group *group, void (*closed)(void *arg), void *arg);
void kl_group_free(struct kl_group *group); /* [any] */

uint16_t kl_group_id(const struct kl_group *group); /* [any] */
/* Returns the feature level of this replica's store, or 0 before the group's first record. A read
 * that begins afterwards finds at least this level. Cheap. [any] */
uint32_t kl_group_level(const struct kl_group *group);

/* Unpacks, validates and handles a message from a peer. The caller has authenticated from_node. */
void kl_group_receive(struct kl_group *group, uint64_t from_node, struct kl_bytes message);
/* Reports that a peer has connected or disconnected, which resumes or pauses state streams to
 * it. */
void kl_group_peer(struct kl_group *group, uint64_t node, bool connected);
/* Does the group's pending work, such as packing queued proposals into entries for Raft. The host
 * calls it when woken and once per loop iteration. */
void kl_group_step(struct kl_group *group);
/* Returns the monotonic time in microseconds at which the next step is due, apart from ticks and
 * messages; 0 if none is due. */
uint64_t kl_group_due_us(const struct kl_group *group);

/* ---- writing ---- */

struct kl_proposal {
    struct kl_mail mail;   /* must be the first member */
    struct kl_buf command; /* packed kluis.log.Command; the group wipes it */
    uint64_t give_up_us;   /* monotonic deadline for proposing it; 0 = none */
    uint64_t caller;       /* key of the principal (common/caller.h); 0 = the cluster itself */
    bool over_share;       /* set by the group if it refuses because of this caller's own use */
    /* The command gets KL_NO_SPACE if it would enlarge its vault. If it would not, the group clears
     * this flag. */
    bool must_not_grow;
    /* Marks background maintenance that no client waits for. While clients use the group, the
     * proposal joins the next client's entry, which saves a log write and a round trip. If none
     * comes within KL_RIDE_US, it gets its own entry. */
    bool upkeep;
    /*
     * Called once, on the group's thread, with one of these statuses:
     * - KL_OK: committed and applied in entry `index`; `result` is the packed CommandResult
     *   (borrowed).
     * - KL_UNAVAILABLE: leadership was lost and the outcome is unknown; retry with the same request
     *   id.
     * - KL_NOT_LEADER, KL_TIMEOUT, KL_EXHAUSTED, KL_NO_SPACE, KL_TOO_LARGE: nothing was done.
     */
    void (*done)(struct kl_proposal *p, enum kl_status status, uint64_t index,
                 struct kl_bytes result);
    void *arg;
};
/* Queues a proposal. On KL_EXHAUSTED, KL_CLOSED or KL_TOO_LARGE the caller keeps it and done is not
 * called. [any] */
KL_MUST_USE enum kl_status kl_group_propose(struct kl_group *group, struct kl_proposal *p);
/* Returns true if a client has written within KL_DEMAND_MS or the read rate is high; maintenance
 * should then take small steps. Always false while shredding is late. [any] */
bool kl_group_in_demand(struct kl_group *group);

/* ---- reading ---- */

/* A read in progress: begin it with one of the functions below, read through `view`, then end it.
 * [any] */
struct kl_read {
    struct kl_kv_view store;
    struct kl_request_ids *ids; /* internal */
    struct kl_view view;        /* reads one consistent snapshot of the store */
    uint64_t applied;           /* the snapshot includes at least this log index */
    uint64_t epoch;             /* internal */
    uint64_t fresh_us;          /* internal, for stale reads */
    /* For kl_assignment_candidates() (assignment_index.h); NULL if the read has no index. */
    struct kl_assignment_index *assignments;
};
/* Returns KL_OK if this node leads, has applied all acknowledged writes and holds the lease. Returns
 * KL_NOT_LEADER if another leader is known, and KL_UNAVAILABLE (retry) if none is known or the lease
 * has expired. Cheap. [any] */
KL_MUST_USE enum kl_status kl_group_may_read(struct kl_group *group);
/* Begins a read at the leader, with the statuses of kl_group_may_read(). The read is linearizable
 * after kl_group_confirm(), or if the machine was not paused together with its clocks. */
KL_MUST_USE enum kl_status kl_group_read_begin(struct kl_group *group, struct kl_read *read);
/* Ends a read after every successful kl_group_read_begin(). On KL_UNAVAILABLE the lease expired
 * during the read, and the caller must discard the data. */
KL_MUST_USE enum kl_status kl_group_read_end(struct kl_group *group, struct kl_read *read);
/* Begins a read of this replica's state, whose age is unknown. Used for routing, schedulers and
 * status. [any] */
KL_MUST_USE enum kl_status kl_group_read_local(struct kl_group *group, struct kl_read *read);
void kl_group_read_local_end(struct kl_group *group, struct kl_read *read);

/*
 * Begins a stale read at any replica, with a known upper bound on the state's age. Returns
 * KL_UNAVAILABLE if the age is unknown because no leader has been heard since startup. End it with
 * kl_group_read_local_end(). [any]
 */
KL_MUST_USE enum kl_status kl_group_read_stale(struct kl_group *group, struct kl_read *read);
/* Returns the age of a stale read in microseconds: the read sees every write acknowledged longer
 * ago than that. The age grows with time, so call this last, just before ending the read. [any] */
uint64_t kl_group_read_age_us(struct kl_group *group, const struct kl_read *read);

/* What a majority can prove about this node, without relying on clocks. */
enum kl_round_proof {
    /* This node leads the group, and has applied every write that was acknowledged before. */
    KL_PROVE_LEADER = 1,
    /* This node's replica of the metadata group has every write that was acknowledged before. */
    KL_PROVE_METADATA = 2,
};
/* A call that waits for such proofs. */
struct kl_confirm {
    struct kl_mail mail; /* must be the first member */
    unsigned proofs;     /* a mask of enum kl_round_proof */
    /* The caller uses kl_rounds_release() soon after the wait has begun, and after it has ended. */
    bool releases;
    uint64_t give_up_us; /* monotonic deadline; 0 = none */
    /* Called once, on any thread, with KL_OK, KL_NOT_LEADER, KL_UNAVAILABLE or KL_TIMEOUT. */
    void (*done)(struct kl_confirm *c, enum kl_status status);
    void *arg;
    /* Set before done(): the latest calendar time of the nodes that answered, or 0. */
    uint64_t calendar_ms;
    /* The remaining members are internal. */
    struct kl_confirm *next;
    struct kl_group *group;
    uint64_t at_us, request, index;
    enum kl_status status;
};
/* Asks a majority for c->proofs. done may be called before this returns; on KL_EXHAUSTED it is not
 * called. [any] */
KL_MUST_USE enum kl_status kl_group_confirm(struct kl_group *group, struct kl_confirm *c);
/* Begins a read after a successful confirmation. End it with kl_group_read_local_end(). [any] */
KL_MUST_USE enum kl_status kl_group_read_confirmed(struct kl_group *group, struct kl_read *read);

/*
 * View leases. A replica may make decisions from its local state, without asking the leader, while
 * that state is no older than the view lease. The leader can therefore tell when every replica has
 * stopped using the state from before a given entry. Waiting for that moment is a propagation
 * barrier.
 */
/* Returns this replica's applied index and the maximum age of its state in microseconds, without
 * beginning a read. Returns KL_UNAVAILABLE if the age is unknown. Cheap; never blocks. [any] */
KL_MUST_USE enum kl_status kl_group_age(struct kl_group *group, uint64_t *applied,
                                        uint64_t *age_us);
/* Returns true if the age is known and at most lease_us. Cheap; never blocks. [any] */
static inline bool kl_group_is_current(struct kl_group *group, uint64_t lease_us)
{
    uint64_t applied;
    uint64_t age_us;

    return kl_group_age(group, &applied, &age_us) == KL_OK && age_us <= lease_us;
}
struct kl_propagation {
    struct kl_mail mail; /* must be the first member */
    uint64_t lease_us;   /* the view lease that all replicas observe */
    uint64_t give_up_us; /* monotonic deadline; 0 = none */
    uint64_t index;      /* internal */
    uint64_t at_us;      /* internal */
    /* Called once, on the group's thread. KL_OK means that every replica has either applied the
     * entries that this node had applied at the time of the request, or let its view lease expire.
     * KL_UNAVAILABLE means that leadership was lost, and KL_TIMEOUT that the deadline passed. */
    void (*done)(struct kl_propagation *s, enum kl_status status);
    void *arg;
};
/* Starts a propagation barrier at the leader, after a proposal has completed. It ends at once if
 * all replicas have applied the entry, usually within two heartbeats, and after one view lease if a
 * node has recently fallen silent. On KL_EXHAUSTED or KL_CLOSED, done is not called. [any] */
KL_MUST_USE enum kl_status kl_group_await_propagation(struct kl_group *group,
                                                      struct kl_propagation *s);

/*
 * Begins a read of a pinned state: the store as it was after the log entry that held the StatePin
 * with this id. read->applied is that entry's index. Every replica that has applied the entry since
 * its startup keeps the state for KL_PIN_KEEP_MS. Returns KL_NOT_FOUND if this replica does not
 * have it, or KL_UNAVAILABLE. [any]
 */
KL_MUST_USE enum kl_status kl_group_read_pinned(struct kl_group *group, const uint8_t id[KL_ID_LEN],
                                                struct kl_read *read);
/* Ends a read after every successful kl_group_read_pinned(). */
void kl_group_read_pinned_end(struct kl_group *group, struct kl_read *read);
/* Finds the pin that has gone unread on this node for longest. Returns false if no pin has been
 * idle for at least KL_PIN_IDLE_MS. [any] */
bool kl_group_pin_idle(struct kl_group *group, uint8_t id[KL_ID_LEN]);
/* Returns the number of pinned states on this node, at most KL_PINS_MAX. Cheap. [any] */
unsigned kl_group_pins(struct kl_group *group);
/* Returns true if a pinned state is older than the given log entry. Cheap. [any] */
bool kl_group_pins_before(struct kl_group *group, uint64_t index);
/* The id of the pin at which replicas are compared. */
#define KL_COMPARE_PIN "compare replicas"

/* ---- the continuous archive (tail.h) ---- */

/* Records the call of an archiver at the leader, which tells the followers. `stored` and stored_ms
 * are 0 if its chain is not in the destination yet. [any] */
void kl_group_archive_report(struct kl_group *group, const struct kl_archive_progress *report);
/* Records the same call for one archiver. `problem` is "" or says why its
 * destination cannot be restored. [any] */
void kl_group_archiver_report(struct kl_group *group, uint64_t archiver,
                              const struct kl_archive_progress *report, const char *problem);
/* The index and the timestamp of a command entry. */
struct kl_log_position {
    uint64_t index, time_ms;
};
/* Fills an empty buffer with a page of the committed entries after *position, as the plaintext of a
 * segment (common/formats/archive_segment.h), and advances *position. Returns KL_NOT_FOUND if they
 * are no longer kept. [any] */
KL_MUST_USE enum kl_status kl_group_archive_read(struct kl_group *group,
                                                 struct kl_log_position *position,
                                                 struct kl_buf *entries, bool *more);
struct kl_archive_status {
    bool known;      /* false if the cluster time is unknown, or there is no such archiver */
    bool heard;      /* the archiver has called this group */
    bool empty;      /* the group cannot be restored; the lag counts from when that was noticed */
    uint64_t lag_ms; /* age of the oldest entry that the destination lacks; 0 = none */
    uint64_t silent_ms; /* time since the last call */
    char problem[KL_ARCHIVER_TEXT_MAX + 1];
};
/* Describes all archivers as one, which is known for 7 days after the last call. [any] */
struct kl_archive_status kl_group_archive_status(struct kl_group *group);
/* Describes one archiver. Until it is heard, both ages count from the cluster time since_ms. [any] */
struct kl_archive_status kl_group_archiver_status(struct kl_group *group, uint64_t archiver,
                                                  uint64_t since_ms);

/* ---- status, leadership transfer and membership ---- */

struct kl_group_member {
    uint64_t node_id;
    int role;             /* RAFT_VOTER, RAFT_STANDBY, RAFT_SPARE */
    uint64_t match_index; /* leader only */
    uint64_t lag_ms;      /* leader only: age of the oldest entry that the member lacks; 0 = none */
    char address[128];
};
/* An election that a node won after the leader before it had fallen silent. */
struct kl_failover {
    uint64_t term;   /* 0 = none since the node started */
    uint64_t at_ms;  /* Unix milliseconds, by the winner's clock */
    uint64_t gap_ms; /* how long the winner had heard no leader */
    uint64_t from;   /* node id of the previous leader; 0 = unknown */
};
struct kl_group_status {
    uint16_t id;
    int state;                /* RAFT_FOLLOWER, RAFT_CANDIDATE, RAFT_LEADER */
    uint64_t term, leader_id; /* leader_id 0 = unknown */
    uint64_t last_index, commit_index, applied_index, snapshot_index;
    uint64_t applied_ms; /* time of the last applied entry; 0 = none */
    /* Data purged before this cluster time has been erased from this replica's log and store files;
     * 0 = unknown. A replica with nothing left to shred reports the time up to which its state is
     * current. */
    uint64_t shredded_ms;
    bool lease, ready; /* ready: leader that serves reads and writes */
    /* writes are refused because this node or, at a leader, a majority lacks disk space */
    bool no_space;
    bool no_space_here;     /* this node's own disk is full */
    bool members_committed; /* the list in `members` is committed */
    uint64_t entries_applied, commands_applied, snapshots_taken, streams_sent, streams_received;
    /* The led fields describe this node's own leadership; led is KL_LED_NOT (0) if it does not
     * lead. */
    uint64_t led;            /* enum kl_led */
    uint64_t led_since_ms;   /* Unix milliseconds */
    uint64_t led_gap_ms;     /* how long this node had heard no leader before it led */
    uint64_t leader_changes; /* number of leader changes that this node has seen */
    /* The last failover that this node won, even if it no longer leads. */
    struct kl_failover failover;
    size_t members_n;
    struct kl_group_member members[KL_NODES_MAX];
};
/* Copies a consistent status that is at most one loop iteration old. [any] */
void kl_group_status(struct kl_group *group, struct kl_group_status *out);
/* The part that a replica has in the readiness of its node. */
enum kl_readiness { KL_READY, KL_READY_NO_LEADER, KL_READY_BEHIND };
/* Returns whether this replica hears a leader, and is at most lease_us behind it. [any] */
enum kl_readiness kl_group_readiness(struct kl_group *group, uint64_t lease_us);
/* Returns a value that changes several times a second, unless the group's thread is blocked or its
 * log waits for the disk. Cheap. [any] */
uint64_t kl_group_progress(const struct kl_group *group);
/* Returns true while this replica withholds service from clients, because it has returned with
 * purged data that is overdue for shredding (overdue.c) or is quarantined. Linearizable and stale
 * reads then return KL_UNAVAILABLE, and proposals and confirmations wait. Cheap. [any] */
bool kl_group_withholds(const struct kl_group *group);
/* Starts or ends the quarantine of a replica whose state differs from the majority's. A quarantined
 * replica serves no clients, gives up leadership, reports no age and sends its state to no other
 * node. It still votes and stores the log. [any] */
void kl_group_quarantine(struct kl_group *group, bool on);
bool kl_group_quarantined(const struct kl_group *group); /* Cheap. [any] */
/* Returns the node id of the last known leader, or 0 if it is unknown. Cheap. [any] */
uint64_t kl_group_leader(struct kl_group *group);
/* Returns the number of proposals that are not yet in a log entry. Cheap. [any] */
size_t kl_group_queued(const struct kl_group *group);
/* Returns the histogram (borrowed) of the time from proposing an entry on this node to applying it.
 * [any] */
const struct kl_histogram *kl_group_commits(const struct kl_group *group);
/* Returns the sizes of the replica's vaults (vault_sizes.h), borrowed. [any] */
struct kl_vault_sizes *kl_group_vault_sizes(struct kl_group *group);

/* kl_group_transfer() drops the lease and transfers leadership to to_node, or to any caught-up
 * voter if that is 0. It is delayed if this node has just made a transfer. done runs on the group's
 * thread with KL_OK, KL_NOT_LEADER, KL_UNAVAILABLE or KL_TIMEOUT, or with KL_NO_SPACE if to_node's
 * store is full and this leader can serve reads. [any] */
typedef void (*kl_group_done_fn)(void *arg, enum kl_status status);
void kl_group_transfer(struct kl_group *group, uint64_t to_node, kl_group_done_fn done, void *arg);

/* The membership changes of kl_group_change(). The leader makes one at a time, each after a barrier
 * entry. [any] */
enum kl_member_change {
    KL_MEMBER_ADD,
    KL_MEMBER_STANDBY,
    KL_MEMBER_VOTER,
    KL_MEMBER_SPARE,
    KL_MEMBER_REMOVE
};
void kl_group_change(struct kl_group *group, enum kl_member_change change, uint64_t node_id,
                     const char *address, kl_group_done_fn done, void *arg);

#endif
