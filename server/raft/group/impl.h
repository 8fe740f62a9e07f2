/*
 * The internals of a Raft group, shared by the files in group/ and snapshot/.
 *
 * One thread owns struct kl_group. Other threads use only its mailboxes and atomic members: the
 * proposal queue, the store's gate (a reader count with a "shut" flag), the lease and the published
 * status.
 *
 *   group.c         opening and closing, the step, message dispatch, leadership
 *   apply.c         applying entries and snapshots to the store
 *   write.c         packing proposals into entries
 *   space.c         full disks
 *   demand.c        whether clients are using the group
 *   read.c          the lease, reads, the gate
 *   fresh.c         the age of a replica's state
 *   rounds.c        confirmation by a majority
 *   read_index.c    linearizable reads on a follower
 *   propagation.c   propagation barriers
 *   shred.c         erasing purged data from the disk
 *   overdue.c       shredding before a returning replica serves clients
 *   member.c        leadership transfer and membership changes
 *   placement.c     keeping leadership on a fit node, and in the home region
 *   stall.c         a log that accepts no entries
 *   lag.c           how far followers lag
 *   pin.c           states kept for backups
 *   acknowledged.c  followers that have lost acknowledged entries
 *   status.c        the status published to other threads
 *   ../snapshot/    streaming the store to a follower, outside libraft
 */
#ifndef KL_RAFT_GROUP_IMPL_H
#define KL_RAFT_GROUP_IMPL_H

#include "server/raft/group/fitness.h"
#include "server/raft/group/group.h"
#include "server/raft/group/request_ids.h"
#include "server/raft/group/tail.h"
#include "server/raft/group/vault_sizes.h"
#include "server/raft/libraft/io_wrapper.h"
#include "server/raft/libraft/message.h"
#include "server/raft/snapshot/snapshot.h"
#include "server/raft/snapshot/stream.h"

#include <raft.h>
#include <stdatomic.h>

/* An in-flight entry: submitted to Raft but not yet applied. */
struct kl_flight {
    struct raft_apply req; /* owned by libraft until the entry is applied or leadership is lost */
    struct kl_flight *next;
    uint64_t index;
    uint64_t term;
    uint64_t proposed_us;
    size_t bytes;
    bool awaited;                  /* a client waits for at least one of its proposals */
    struct kl_proposal *proposals; /* in the order of their commands */
};

/* A committed entry that waits because the store's disk is full. */
struct kl_apply_backlog {
    struct kl_apply_backlog *next;
    uint64_t index;
    size_t len;
    uint8_t entry[];
};

struct kl_ack {
    uint64_t node;
    /* send time of the newest AppendEntries that the node answered in this term */
    uint64_t sent_us;
    uint64_t heard_us;           /* arrival time of the node's last reply */
    uint64_t stamp;              /* timestamp in the node's last reply, to be echoed; 0 = none */
    uint64_t stamped_us;         /* arrival time of that timestamp */
    uint16_t capacity;           /* free log space that the node reported, in KiB */
    uint64_t applied;            /* applied index that the node last reported */
    bool wants_entry, withholds; /* reported by the node; see shred.c and overdue.c */
    bool reaches_fit, reaches_reliable; /* reported by the node; see placement.c */
    unsigned sync_ms;                   /* how long a sync takes, as the node last reported */
    enum kl_room room;                  /* store space that the node last reported */
    uint64_t archivers_us; /* earliest time to send it the archivers' positions again */
};

/* The log indexes that a follower acknowledged as stored while this node was leader. */
struct kl_acked_index {
    uint64_t node;
    uint64_t conf;    /* index of the configuration in force at the time */
    uint64_t term;    /* term in which this node was leader */
    uint64_t stored;  /* highest index acknowledged in that term and configuration */
    uint64_t settled; /* highest acknowledged index that was committed; valid in every term */
    uint64_t at_us;   /* when `stored` last increased */
    bool told;        /* the loss of entries has been logged */
};

/* Once index `commit` is applied, the state contains every write acknowledged before local time
 * at_us. */
struct kl_fresh_mark {
    uint64_t commit, at_us;
};

enum kl_steer_kind { KL_STEER_TRANSFER, KL_STEER_CHANGE };

/* A queued request, from any thread, for a leadership transfer or a membership change. */
struct kl_steer {
    struct kl_steer *next;
    struct kl_group *group;
    enum kl_steer_kind kind;
    enum kl_member_change change;
    uint64_t node;
    char address[KL_ADDRESS_MAX + 1];
    kl_group_done_fn done;
    void *arg;
};

/* The phase of a transfer or membership change. In KL_STEP_SETTLING a transfer waits until the
 * successor has stored the whole log. */
enum kl_steer_step { KL_STEP_IDLE, KL_STEP_SETTLING, KL_STEP_BARRIER, KL_STEP_RUNNING };

/* The size of the published status in 64-bit words. The words are written between two increments of
 * `version` (a seqlock). */
#define KL_STATUS_WORDS ((sizeof(struct kl_group_status) + 7) / 8)

/* The state of leader placement (placement.c). */
struct kl_placement_state {
    uint64_t leader, since_us; /* the last known leader, and since when it has led */
    uint64_t changes;          /* number of leader changes */
    unsigned doublings;        /* how often the failback delay has been doubled */
    struct {
        uint64_t node, since_us; /* since when the node could take over; 0 = it cannot now */
    } fits[KL_NODES_MAX];
    /* The voters and their fitness, as of the last tick. */
    uint64_t voters[KL_NODES_MAX];
    enum kl_fit fitness[KL_NODES_MAX];
    struct kl_voter_links links[KL_NODES_MAX];
    /* When each voter last asked for a pre-vote with a log that is behind this node's; 0 = never. */
    uint64_t behind_us[KL_NODES_MAX];
    size_t voters_n;
    bool reaches_fit;        /* another voter is fit and can serve clients */
    bool reaches_reliable;   /* the same without any unreliable link */
    bool wants_reliable;     /* a voter that needs an unreliable link counts as unfit */
    uint64_t outreached_us;  /* since when a successor has reached more voters; 0 = none does */
    uint64_t leader_well_us; /* when the leader's links were last no reason to replace it */
    uint64_t unfit_since_us; /* since when this node has been unfit; 0 = it is fit */
    unsigned detours;        /* transfers through another member since this node was last fit */
    uint64_t detour_us;      /* earliest start of the next such transfer */
    uint64_t looked_us, retry_us;
    bool busy;        /* a transfer started by placement is in progress */
    uint64_t told_us; /* when this node last received TimeoutNow; 0 = never */
    /* How and when this node became leader. */
    enum kl_led how;
    uint64_t led_ms, gap_ms;
    struct kl_failover failover;
};

/* The state of a log that waits for the disk (stall.c). */
struct kl_stall {
    _Atomic uint64_t progress; /* see kl_group_progress() */
    uint64_t stored, since_us; /* the last stored index, and since when the log has waited at it */
    uint64_t stepped_us;
    bool handed_over;
    bool tested, testing; /* a test write was begun during this wait; it has not ended */
};

enum { KL_LAG_NOTES = 64 };

/* Samples of the leader's last log index, oldest first. */
struct kl_lag {
    struct {
        uint64_t index, us;
    } notes[KL_LAG_NOTES];
    unsigned n;
};

/* A state that is kept for a backup. */
struct kl_state_pin {
    _Atomic uint64_t users; /* reader count, plus KL_GATE_SHUT when no reader may enter */
    _Atomic uint64_t id[2];
    _Atomic uint64_t read_us; /* when the pin was last read or created */
    struct kl_kv_snap *snap;  /* NULL if the slot is free */
    uint64_t index, since_us;
};

/* The phases of a shredding round; shred.c describes them. */
enum kl_shred_step { KL_SHRED_IDLE, KL_SHRED_CLOSE, KL_SHRED_CUT, KL_SHRED_STORE };
struct kl_shred {
    enum kl_shred_step step;
    _Atomic bool owes; /* for other threads: purged data may remain in the store or its files */
    /* `owed` is the last entry that deleted data not yet shredded (0 = none); since_us is when the
     * oldest such deletion was noted. */
    uint64_t owed, since_us;
    /* The current round covers the deletions up to entry `upto`, or before cluster time upto_ms. */
    uint64_t upto, upto_ms, began_us;
    uint64_t end;     /* last index of the log segments to be removed */
    uint64_t done_ms; /* data deleted before this cluster time has been shredded */
    /* Time of the oldest purge whose records still await collection; UINT64_MAX = none. */
    uint64_t garbage_ms;
    bool garbage_known;
    bool busy, more; /* kl_kv_shred() is running; it needs another call */
    enum kl_status status;
    uint64_t retry_us;
    uint64_t barrier_us, barrier_term, barrier_index;
    struct raft_barrier barrier;
};

/* The state of overdue shredding on a replica that was offline (overdue.c). */
struct kl_overdue {
    _Atomic bool withholds; /* no client is served */
    bool certain; /* known to be overdue; false if withholding only because the time is unknown */
    bool hurries; /* the next shredding round begins at once */
    bool renews;  /* the next shredding round rewrites the whole store */
    uint64_t index, at_ms; /* last entry with an overdue deletion; time of the first */
    uint64_t since_us;     /* start of the time limit on withholding service */
};

/* The state of a replica that confirmation rounds use (rounds.c). */
struct kl_round_facts {
    uint64_t term, leader;
    uint64_t last_index, applied; /* only in the metadata group, like voters_committed */
    uint64_t voters[KL_NODES_MAX];
    size_t voters_n;
    bool voters_committed, ready;
};
/* A voter's answer to the newest round that it has answered. */
struct kl_round_answer {
    uint64_t round, term, last_index, calendar_ms;
};
/* The lock of the rounds guards all but `joined`. Only the group's thread writes `facts`. */
struct kl_round_state {
    bool joined;
    struct kl_round_facts facts;
    struct kl_round_answer answers[KL_NODES_MAX]; /* in the order of facts.voters */
    size_t waiting;                               /* number of calls with KL_PROVE_LEADER */
};

/* A follower's requests for a read index (read_index.c). */
struct kl_read_index {
    struct kl_mailbox arrivals;
    struct kl_confirm *head, *last; /* the waiting reads, in order of arrival */
    uint64_t sent, answered;        /* numbers of the newest request and the newest answered one */
    uint64_t sent_us;
    uint64_t confirm;          /* first request that covers all reads with KL_PROVE_LEADER */
    uint64_t leader;           /* the node that the waiting reads depend on */
    uint64_t committed;        /* highest commit index that a leader has sent */
    uint64_t visible;          /* highest index that a leader is known to have applied */
    bool offered;              /* the leader has applied an entry */
    uint64_t retry_us;         /* no reads are accepted before this time, after a timeout */
    _Atomic uint64_t until_us; /* reads are accepted until this time */
    _Atomic bool ahead;        /* the store may have entries beyond `visible` */
};

enum { KL_RESERVE_USERS_MAX = 64, KL_QUEUE_SHARES = 1021 };

/* The part of a shared budget that one caller's commands have used. */
struct kl_reserve_use {
    uint64_t caller;
    size_t bytes;
};
struct kl_reserve_budget {
    size_t used; /* by all callers, in bytes */
    struct kl_reserve_use users[KL_RESERVE_USERS_MAX];
};

/* The timing and state of full-disk handling (space.c). */
enum {
    KL_SHRED_FULL_MS = 2000
}; /* On a full disk, the delay from a purge to its shredding round, and between attempts. */
struct kl_space {
    bool on_reserve;             /* this node's store is using its reserved space */
    bool majority_full;          /* at a leader: fewer than a majority of voters have store space */
    uint64_t no_stream_until_us; /* snapshots are refused until then, because one did not fit */
    uint64_t released_below;     /* the reserve stays released while the applied index is lower */
    uint64_t looked_us;          /* when the store's reserve was last checked */
    uint64_t log_fit_us;         /* when this node's log last had enough capacity */
    uint64_t full_since_us;      /* since when this leader's disk has been full; 0 = not full */
    uint64_t backlog_us;         /* when the current backlog began */
    uint64_t backlog_last;       /* index of the backlog's last entry */

    struct kl_reserve_budget reserve; /* its use since the disk filled */
    struct kl_reserve_budget access;  /* for changes of access to vaults that must not grow */
    uint64_t access_hour;             /* the hour of the cluster's time that `access` counts */
};

struct kl_group {
    const struct kl_group_host *host;
    struct kl_group_options options;
    char address[KL_ADDRESS_MAX + 1];
    struct raft raft;
    struct raft_fsm fsm;
    struct kl_io_wrapper io_wrapper;
    bool raft_open, started, closing, dead;
    bool brand_new; /* at startup this node had never voted or seen a term beyond the first */
    uint64_t started_us;
    unsigned works; /* host.work jobs in progress */
    void (*closed)(void *arg);
    void *closed_arg;
    bool retired; /* the struct outlives the closing; see kl_group_retire() */

    /* The store. It is replaced only while the gate is shut and no reader is left. */
    struct kl_kv *kv;
    struct kl_request_ids ids; /* index of the request ids in kv */
    /* Index of the role assignments in kv; NULL while the store is closed. */
    struct kl_assignment_index *assignments;
    struct kl_vault_sizes *sizes;
    bool separate;         /* kv keeps version records in separate tables */
    _Atomic uint64_t gate; /* reader count, plus KL_GATE_SHUT when no reader may enter */
    struct kl_state_pin pins[KL_PINS_MAX]; /* pinned snapshots of kv */
    _Atomic unsigned pins_n;               /* number of pins in use */
    _Atomic uint64_t pins_oldest;          /* lowest log index of any pin */
    struct {
        bool busy;         /* a flush is running or waiting for disk space */
        uint64_t retry_us; /* when to retry the flush; 0 = it is running */
        enum kl_status status;
    } flush;

    /* Applying. */
    _Atomic uint64_t applied; /* last index applied to the store; readable from any thread */
    _Atomic uint32_t level;   /* for kl_group_level() */
    uint64_t applied_ms;
    uint64_t audited; /* The last entry whose audit lines were passed on. */
    struct kl_batch batch;
    struct kl_apply_backlog *backlog, **backlog_tail;
    size_t backlog_bytes;
    double entry_bytes; /* moving average of the entry size */

    /* Writing. */
    struct kl_mailbox proposals;
    _Atomic size_t queued; /* number of proposals in the mailbox or the queue */
    _Atomic uint32_t queued_by[KL_QUEUE_SHARES]; /* the same, by a hash of the caller */
    _Atomic bool shut;                           /* the group is closing and accepts no proposals */
    struct kl_proposal *queue, **queue_tail;
    size_t queue_bytes;
    size_t queue_awaited, flights_awaited; /* counts that exclude background maintenance */
    uint64_t queued_us;                    /* when the queue last became non-empty */
    struct kl_flight *flights, **flights_tail, *landed;
    size_t flights_bytes;
    struct kl_buf entry;
    uint64_t stamp_ms;
    uint64_t proposed_us;
    bool no_space_log, no_space_store;
    uint64_t short_since_us; /* since when preallocated log space has been short; 0 = it is not */
    uint64_t probe_us, probe_term, probe_index;
    struct kl_space space;
    struct raft_barrier probe;

    struct {
        _Atomic bool ignored; /* demand is ignored because shredding is late */
        _Atomic uint64_t until_us;
        _Atomic uint64_t reads; /* number of reads since window_us */
        uint64_t window_us;
    } demand;

    /* Leading. */
    uint64_t lead_term; /* 0 = not leading */
    uint64_t lead_floor;
    uint64_t lead_us; /* when this node became leader */
    bool ready;
    /* no lease is held in this term, because a transfer may be in progress */
    uint64_t lease_off_term;
    bool timeout_now_sent;
    struct kl_ack acks[KL_NODES_MAX];
    size_t acks_n;
    struct kl_lag lag;
    struct kl_acked_index acked[KL_NODES_MAX]; /* kept when leadership is lost */
    size_t acked_n;
    struct kl_placement_state placement;
    _Atomic uint64_t lease_until_us; /* end of the leader's lease; 0 = no lease */
    _Atomic uint64_t epoch;          /* incremented whenever the lease is dropped */
    _Atomic uint64_t leader;         /* node id of the last known leader; 0 = unknown */

    /* Following. */
    struct {
        uint64_t term, node, sent_us, at_us, everywhere;
    } heard;
    struct kl_stall stall;
    struct kl_read_index read_index;

    /* Stale reads, confirmation rounds and propagation barriers. */
    /* random offset, so that echoes of an earlier process's timestamps are ignored */
    uint64_t stamp_base;
    struct kl_fresh_mark marks[KL_FRESH_MARKS_MAX];
    size_t marks_n;
    /* the state has every write acknowledged before this time; 0 = unknown */
    _Atomic uint64_t fresh_us;
    struct kl_round_state round;
    struct kl_mailbox propagations;
    struct kl_propagation *propagating;
    /* The members as last seen, and when a member was last removed (0 = never). */
    uint64_t members[KL_NODES_MAX], removed_us;
    unsigned members_n;

    /* Leadership transfers and membership changes. */
    struct kl_steer *steers, **steers_tail;
    size_t steers_n;
    enum kl_steer_step step;
    uint64_t step_index, step_term, step_us;
    struct raft_barrier barrier;
    struct raft_change change;
    struct raft_transfer transfer;
    uint64_t next_transfer_us; /* earliest start of the next leadership transfer */
    uint64_t next_yield_us;    /* earliest start of the next automatic transfer */

    struct kl_shred shred;
    struct kl_overdue overdue;
    _Atomic bool quarantined;

    struct {
        struct kl_tail tail;
        /* The results of kl_tail_trim() in the last step. */
        uint64_t kept_after;
        struct kl_archive_progress progress;
        struct kl_archived saved;
        uint8_t sent[KL_ARCHIVER_POSITIONS_LEN_MAX]; /* see kl_group_archive_send() */
        uint64_t save_us;                            /* earliest start of the next save */
    } archive;

    /* State streams. */
    struct kl_stream_out *out[KL_STREAMS_MAX];
    struct kl_stream_in *in;

    /* Status. */
    struct kl_histogram commits;
    uint64_t entries_applied, commands_applied, snapshots_taken, streams_sent, streams_received;
    bool changed;    /* call host->changed at the end of this step */
    uint64_t due_us; /* when the next step is due; 0 = no deadline */
    _Atomic uint64_t version;
    _Atomic uint64_t words[KL_STATUS_WORDS];
    struct kl_group_status published;
};

#define KL_GATE_SHUT (1ULL << 63)

static inline uint64_t kl_group_now_us(const struct kl_group *g)
{
    return g->host->clock->mono_us(g->host->clock->ctx);
}
static inline void kl_group_wake(struct kl_group *g)
{
    g->host->wake(g->host->ctx, g);
}
/* Requests a step of the group no later than at_us. */
static inline void kl_group_due(struct kl_group *g, uint64_t at_us)
{
    if (g->due_us == 0 || at_us < g->due_us) {
        g->due_us = at_us;
    }
}
static inline bool kl_group_workarounds(const struct kl_group *g, enum kl_workaround workaround)
{
    return (g->io_wrapper.workarounds & (unsigned)workaround) != 0;
}

/* Runs work off the loop and counts it; done must call kl_group_worked() first. */
void kl_group_work(struct kl_group *g, void (*work)(void *arg), void (*done)(void *arg), void *arg);
void kl_group_worked(struct kl_group *g);
void kl_group_fatal(struct kl_group *g, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Like kl_group_fatal(), but for damaged data, which a restart does not fix. */
void kl_group_damaged(struct kl_group *g, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Returns true if the status may be temporary (disk space, I/O or memory) rather than caused by
 * damaged data, so that a later start may succeed. */
static inline bool kl_group_may_pass(enum kl_status status)
{
    return status == KL_NO_SPACE || status == KL_IO || status == KL_NO_MEMORY;
}
void kl_group_send(struct kl_group *g, uint64_t to, enum kl_lane lane,
                   const Kluis__Peer__Message *m);
/* Tells a follower the leader's commit index now, instead of with the next entry or heartbeat. */
void kl_group_send_commit(struct kl_group *g, uint64_t to);

/* apply.c */
void kl_group_fsm_init(struct kl_group *g);
/* Switches the store to separate tables for version records once the group reaches feature level 4.
 * Call it with each batch written to kv, or with NULL after opening. Sets *done once switched. */
KL_MUST_USE enum kl_status kl_group_separate(struct kl_kv *kv, const struct kl_batch *written,
                                             bool *done);
/* Opens the live store and loads its applied index. */
KL_MUST_USE enum kl_status kl_group_store_open(struct kl_group *g, char *err, size_t err_len);
void kl_group_store_close(struct kl_group *g);
/* Sets up read->view over read->store. The view skips store lookups of request ids that are known
 * to be absent: they would probe every table, and LevelDB compacts tables that are often probed in
 * vain. An id that expires during the read may already be reported as absent. */
void kl_group_view(struct kl_group *g, struct kl_read *read);
/* Applies the committed entries that were waiting for disk space, as far as possible. */
void kl_group_backlog_retry(struct kl_group *g);
void kl_group_backlog_drop(struct kl_group *g);
/* Adjusts libraft's snapshot threshold, trailing log and in-flight window to the average entry
 * size. */
void kl_group_tune(struct kl_group *g);
void kl_group_flush(void *ctx);

/* write.c */
void kl_group_write_step(struct kl_group *g);
/* Completes the proposals of the entry at `index`, which has just been applied. */
void kl_group_landed(struct kl_group *g, uint64_t index, const struct kl_results *results);
/* Fails the in-flight proposals with KL_UNAVAILABLE after leadership was lost; their outcome is
 * unknown. */
void kl_group_write_lost(struct kl_group *g);
/* Fails the queued proposals, none of which has reached the log. */
void kl_group_write_fail(struct kl_group *g, enum kl_status status);
/* Frees the in-flight records that libraft no longer references. */
void kl_group_landed_free(struct kl_group *g);

/* space.c */
void kl_group_space_step(struct kl_group *g);
/* Returns the state of this node's store. */
enum kl_room kl_group_room(const struct kl_group *g);
/* Updates no_space_store after the backlog has changed. */
void kl_group_room_changed(struct kl_group *g);
/* Returns st, but converts KL_IO to KL_NO_SPACE if the disk is full. A store that lacked the space
 * to reopen after a failed write fails every read until there is space. */
enum kl_status kl_group_read_status(struct kl_group *g, enum kl_status st);
/* Returns true if a follower's store or log is known to lack space. */
bool kl_group_is_full(const struct kl_ack *ack);
/* Returns true while ordinary writes are refused. */
bool kl_group_lacks_space(const struct kl_group *g);
/* Returns true if this full leader is about to hand over, so that proposals should wait. */
bool kl_group_awaits_relief(struct kl_group *g, uint64_t now);
/* Returns true if the packed command is to be refused while the group lacks space. */
bool kl_group_refuses(const struct kl_group *g, struct kl_bytes command, uint64_t now);

/* demand.c */
/* Records that a client is using the group. */
void kl_group_demand_note(struct kl_group *g);
void kl_group_demand_step(struct kl_group *g);

/* read.c */
void kl_group_gate_shut(struct kl_group *g);
void kl_group_gate_open(struct kl_group *g);
bool kl_group_gate_enter(struct kl_group *g);
void kl_group_gate_leave(struct kl_group *g);
/* Returns true if the store's gate is shut and no reader is left. */
bool kl_group_gate_empty(struct kl_group *g);
void kl_group_lease_drop(struct kl_group *g);
void kl_group_lease_renew(struct kl_group *g);
struct kl_ack *kl_group_ack(struct kl_group *g, uint64_t node);
/* Returns the send time of the latest AppendEntries that a majority of voters has answered in this
 * term, or 0. */
uint64_t kl_group_majority_us(struct kl_group *g);

/* archive.c */
void kl_group_archive_init(struct kl_group *g);
void kl_group_archive_step(struct kl_group *g);
/* Adds the archive's progress to an AppendEntries. *extra borrows from g until the next call. */
void kl_group_archive_send(struct kl_group *g, uint64_t to, struct kl_message_extra *extra);
/* Takes the archivers' positions from a peer's message, if it has any. */
void kl_group_archive_heard(struct kl_group *g, const Kluis__Peer__Message *in);
/* Fills the tail with the entries that the snapshot covers, which libraft will not apply again. */
void kl_group_archive_loaded(void *ctx, const struct raft_snapshot *snapshot, raft_index start,
                             const struct raft_entry *entries, size_t n);

/* pin.c */
void kl_group_pins_init(struct kl_group *g);
void kl_group_pins_step(struct kl_group *g);
/* Creates or releases the pins requested by the entry at `index`, which has just been applied. */
void kl_group_pins_follow(struct kl_group *g, const struct kl_results *results, uint64_t index);
/* Releases all pinned states. A state that is being read is freed after its reader leaves. */
void kl_group_pins_drop(struct kl_group *g);

/* fresh.c */
void kl_group_fresh_init(struct kl_group *g);
uint64_t kl_group_applied(const struct kl_group *g);
/* Fills in the fields of an AppendEntries from which the follower computes the age of its state. */
void kl_group_fresh_send(struct kl_group *g, uint64_t to, uint64_t now,
                         struct kl_message_extra *extra);
uint64_t kl_group_stamp(const struct kl_group *g);
/* Records the age information in an AppendEntries from the leader. */
void kl_group_fresh_heard(struct kl_group *g, uint64_t commit,
                          const struct kl_message_extra *extra);
/* Updates fresh_us. Call it after entries were applied or a majority has answered. */
void kl_group_fresh_update(struct kl_group *g);

/* rounds.c */
/* Publishes the replica's state. Call it before a Raft message is sent. */
void kl_group_rounds_publish(struct kl_group *g);
void kl_group_rounds_step(struct kl_group *g);
/* Stops answering for the replica, and fails the calls that wait for it. */
void kl_group_rounds_leave(struct kl_group *g);
/* Sends a small message to several nodes. Unlike kl_group_send(), it needs no group. [any] */
void kl_rounds_send(struct kl_rounds *r, const uint64_t *nodes, size_t nodes_n, uint16_t group,
                    const ProtobufCMessage *message);
void kl_group_on_confirm(struct kl_group *g, uint64_t from, const Kluis__Peer__Confirm *m);
void kl_group_on_confirmed(struct kl_group *g, uint64_t from, const Kluis__Peer__Confirmed *m);

/* read_index.c */
void kl_group_read_index_step(struct kl_group *g);
void kl_group_read_index_close(struct kl_group *g);
/* Notes the leader's indexes in an AppendEntries. Call it before libraft receives the message. */
void kl_group_read_index_heard(struct kl_group *g, uint64_t commit, uint64_t applied);
void kl_group_on_read_index(struct kl_group *g, uint64_t from, const Kluis__Peer__ReadIndex *in);
void kl_group_on_read_index_result(struct kl_group *g, const Kluis__Peer__ReadIndexResult *in);

/* propagation.c */
void kl_group_propagation_step(struct kl_group *g);
void kl_group_propagation_fail(struct kl_group *g);

/* shred.c */
void kl_group_shred_step(struct kl_group *g);
/* Initialises shredding for a newly opened store; `owes` says whether it holds unshredded data. */
void kl_group_shred_opened(struct kl_group *g, enum kl_kv_debt owes);
/* Notes the secret records deleted by the entry at `index`, after its batch has been written. */
void kl_group_shred_follow(struct kl_group *g, uint64_t index);
/* Records that files may still hold data deleted by entries up to `index`. */
void kl_group_shred_owe(struct kl_group *g, uint64_t index);
/* Adjusts the next snapshot's threshold and trailing log as the shredding round requires. */
void kl_group_shred_tune(struct kl_group *g, unsigned *trailing, unsigned *threshold);
/* Returns true if so much of shred_within has passed that garbage collection and shredding must no
 * longer be throttled. May read the store. */
bool kl_group_shred_is_late(struct kl_group *g);
bool kl_group_shred_wants_entry(struct kl_group *g);

/* overdue.c */
/* Notes that entries up to `index` deleted data that is still in files, the first at cluster time
 * at_ms. Must be called before fresh_us advances past those entries. */
void kl_group_overdue_note(struct kl_group *g, uint64_t index, uint64_t at_ms);
void kl_group_overdue_step(struct kl_group *g);
/* Notes the end of a shredding round that covered the entries up to `index`. */
void kl_group_overdue_paid(struct kl_group *g, uint64_t index);
/* Resumes serving clients because the shredding round cannot finish soon. */
void kl_group_overdue_give_up(struct kl_group *g, const char *why);
/* Returns true if a leader that withholds service should still keep its log for this follower. */
bool kl_group_overdue_waits_for(struct kl_group *g, uint64_t node);

/* member.c */
void kl_group_steer_step(struct kl_group *g);
void kl_group_steer_fail(struct kl_group *g);
/* Queues a leadership transfer to the best successor. Returns false if the queue is full. */
bool kl_group_hand_over(struct kl_group *g);
/* Returns true if the rate limit allows kl_group_yield() and no transfer or membership change is
 * pending. */
bool kl_group_may_yield(struct kl_group *g);
/* Begins an automatic leadership transfer. done may be NULL; its argument is g. */
void kl_group_yield(struct kl_group *g, uint64_t to_node, kl_group_done_fn done);
/* Ranks a follower as a successor by its region and disk space; lower is better. */
unsigned kl_group_rank(struct kl_group *g, const struct kl_ack *ack);
/* Returns the best successor among the voters that answer, or 0 if none does. Its disk may be
 * full. */
uint64_t kl_group_successor(struct kl_group *g);

/* placement.c */
uint8_t kl_placement_distance(const struct kl_group *g, uint64_t node);
/* Returns how many milliseconds later than a home node this node starts an election. */
unsigned kl_placement_hold_ms(const struct kl_group *g);
/* Returns true if a voter was fit to lead at the last tick. */
bool kl_placement_is_fit(const struct kl_group *g, uint64_t node);
/* Returns true if the message should be dropped, so that a node with better links is elected. */
bool kl_placement_ignores(const struct kl_group *g, uint64_t from, const struct raft_message *m);
/* Notes a request for a vote that another node has sent. */
void kl_placement_candidate(struct kl_group *g, uint64_t node, const struct raft_request_vote *v);
/* Records the current leader, or 0 if there is none. */
void kl_placement_leader(struct kl_group *g, uint64_t leader);
/* Records that this node has just become leader, and how. */
void kl_placement_led(struct kl_group *g);
void kl_placement_step(struct kl_group *g);

/* stall.c */
void kl_group_stall_step(struct kl_group *g);

/* lag.c */
void kl_group_lag_note(struct kl_group *g);
/* Returns the age in milliseconds of the oldest entry missing from a log that ends at `match`. */
uint64_t kl_group_lag_ms(const struct kl_group *g, uint64_t match);
/* Returns the highest index that every member has stored, as known here or reported by the leader;
 * 0 = unknown. */
uint64_t kl_group_everywhere(struct kl_group *g);

/* acknowledged.c */
/* A follower's rejection of an AppendEntries, with the leader's state when it arrives. */
struct kl_acked_case {
    uint64_t term;     /* the term in which this node leads */
    uint64_t match;    /* libraft's match index for the follower in this term; 0 = none */
    uint64_t conf;     /* index of the newest configuration */
    uint64_t log_end;  /* last index of the follower's log plus one; 0 = not reported */
    uint64_t asked_us; /* send time of the rejected AppendEntries */
};
/* Returns true if the follower has lost an entry that it had acknowledged. Has no side effects. */
bool kl_acked_is_lost(const struct kl_acked_index *p, const struct kl_acked_case *c);
/* Records that the follower has stored the log up to `stored`, with commit index `committed`. */
void kl_acked_note(struct kl_acked_index *p, uint64_t term, uint64_t conf, uint64_t stored,
                   uint64_t committed, uint64_t now_us);
/* The leader calls the first for an accepted AppendEntries and the second for a rejected one. */
void kl_group_note_acked(struct kl_group *g, uint64_t node, uint64_t stored);
void kl_group_check_acked(struct kl_group *g, uint64_t node, const struct kl_message_extra *extra);

/* status.c */
void kl_group_publish(struct kl_group *g);

/* Returns true if this node still leads, also between an event of libraft and the next step. */
static inline bool kl_group_leads_now(const struct kl_group *g)
{
    return g->lead_term != 0 && g->raft.state == RAFT_LEADER &&
           g->raft.current_term == g->lead_term;
}

/* Returns the election timeout in microseconds. */
static inline uint64_t kl_group_timeout_us(const struct kl_group *g)
{
    return (uint64_t)g->options.election_timeout_ms * 1000;
}

/* Returns true if the node is in the Raft configuration, in any role. */
static inline bool kl_group_has_member(const struct raft_configuration *conf, uint64_t node)
{
    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].id == node) {
            return true;
        }
    }
    return false;
}

#endif
