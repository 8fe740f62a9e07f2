/*
 * The raft_io wrapper is the I/O layer that libraft sees. It combines a log storage (libraft's own
 * files, or the simulation's) with kluis's peer transport, and works around every known bug of
 * libraft 0.22.1.
 *
 * The wrapper replaces functions of the given struct raft_io in place and keeps the originals in
 * `inner`. libraft is built without assertions, so the wrapper enforces rules that libraft assumes:
 * - send and append never fail;
 * - send callbacks run in a later step;
 * - each raft_apply has one buffer, whose length is a multiple of 8;
 * - no message is delivered that would make libraft free memory twice.
 */
#ifndef KL_RAFT_LIBRAFT_IO_WRAPPER_H
#define KL_RAFT_LIBRAFT_IO_WRAPPER_H

#include "common/limits.h"
#include "common/status.h"

#include <raft.h>
#include <stdatomic.h>
#include <stdint.h>

/*
 * The workarounds. Comments refer to each libraft bug by its number (N1, N2, ...). All workarounds
 * are enabled; tests disable one to show that the bug still exists and that the workaround prevents
 * it.
 *
 * N16 has no flag: a leadership transfer starts only after the successor has stored the whole log
 * (server/raft/group/member.c). N25 shares the flag of N11: a received configuration in which this
 * node was the only voter is stored with the node as a standby (io_wrapper_receive.c).
 */
enum kl_workaround {
    /* N1: split AppendEntries so that a configuration change is always the first entry. */
    KL_WORKAROUND_SPLIT = 1 << 1,
    /* N2: postpone InstallSnapshot while a local snapshot is being written. */
    KL_WORKAROUND_SERIAL = 1 << 2,
    KL_WORKAROUND_FAULTS = 1 << 3, /* N3: end the process after a failed write. */
    KL_WORKAROUND_STAGED =
        /* N4: deliver InstallSnapshot only once its state is staged, and once per stream. */
    1 << 4,
    /* N5: set the heartbeat timeout to 1 ms, but tick at the real period. */
    KL_WORKAROUND_TICK = 1 << 5,
    KL_WORKAROUND_SINGLE = 1 << 6, /* N6: allow only one buffer per raft_apply. */
    /* N7: never rewrite an unchanged term, and serve snapshot_get from memory. */
    KL_WORKAROUND_META = 1 << 7,
    KL_WORKAROUND_ALIGN = 1 << 8, /* N8: allow only entry lengths that are multiples of 8. */
    KL_WORKAROUND_STUCK = 1 << 9, /* N9: end the process when log appends stop completing. */
    /* N10: make a rejection move the leader back by many entries, not one. */
    KL_WORKAROUND_BACKTRACK = 1 << 10,
    /* N11: make a sole voter start a new term and vote for itself before leading. */
    KL_WORKAROUND_SOLO = 1 << 11,
    KL_WORKAROUND_STALE =
        1 << 12, /* N12: do not append resent entries that have already been compacted. */
    KL_WORKAROUND_STANDBY = 1 << 13, /* N13: let a standby grant votes. */
    KL_WORKAROUND_BLANK = 1 << 14,   /* N14: zero the uninitialised payload of barrier entries. */
    /* N15: take no snapshot between two configurations that commit together. */
    KL_WORKAROUND_CONF = 1 << 15,
    /* N17: ignore a late rejection of entries that the follower has since accepted. */
    KL_WORKAROUND_REJECT = 1 << 17,
    /* N18: do not keep resending unacknowledged entries to a slow follower. */
    KL_WORKAROUND_REPEAT = 1 << 18,
    /* N19: treat a configuration change as committed when the next one arrives. */
    KL_WORKAROUND_CHAIN = 1 << 19,
    KL_WORKAROUND_DISRUPT =
        1 << 20, /* N20: honour disrupt_leader only in the term for which TimeoutNow granted it. */
    /* N23: never acknowledge entries to the leader of an older term. */
    KL_WORKAROUND_DEPOSED = 1 << 23,
    /* N24: answer a pre-vote for an old term with the current term. */
    KL_WORKAROUND_TERM = 1 << 24,
    KL_WORKAROUND_PRE_VOTE = 1 << 26, /* N26: return to the pre-vote after a failed round. */
    /* N27: extend the election timeout after failed rounds, and when syncs are slow. */
    KL_WORKAROUND_PATIENCE = 1 << 27,
    KL_WORKAROUND_COMMIT = 1 << 28, /* N28: never let a repeated message lower the commit index. */
    /* N29: send a heartbeat with every InstallSnapshot that a running stream replaces. */
    KL_WORKAROUND_HEARTBEAT = 1 << 29,
    KL_WORKAROUND_ALL = (1 << 30) - 2
};

/* What to do with an InstallSnapshot that a peer sent. */
enum kl_install { KL_INSTALL_DELIVER, KL_INSTALL_HOLD, KL_INSTALL_DROP };

/* The callbacks from the wrapper to the group. All run on the group's thread. */
struct kl_io_wrapper_owner {
    void *ctx;
    /* Called before anything is sent or stored, when the Raft role may have changed, so that the
     * group can drop an invalid lease. Runs inside libraft and must not change its state. */
    void (*before)(void *ctx);
    /* Called after libraft has processed an event. */
    void (*after)(void *ctx);
    /* Sends a message (AppendEntries, a result, a vote or TimeoutNow) to the peer m->server_id. */
    void (*transmit)(void *ctx, const struct raft_message *m);
    /* Called when libraft wants to send InstallSnapshot. The group must first stream the state to
     * the peer. */
    void (*install_wanted)(void *ctx, const struct raft_message *m);
    enum kl_install (*install_arrived)(void *ctx, const struct raft_install_snapshot *m);
    /* Makes all applied entries durable, then calls kl_io_wrapper_flushed(). */
    void (*flush)(void *ctx);
    /* Requests a call of kl_io_wrapper_step(). */
    void (*wake)(void *ctx);
    /* Reports an unrecoverable error. It may return (in the simulation); the wrapper then does
     * nothing more. */
    void (*fatal)(void *ctx, const char *why);
    /* Like fatal, but for a log that contradicts the cluster's, which a restart does not fix. If
     * NULL, fatal is called. */
    void (*damaged)(void *ctx, const char *why);
    /* Reads a monotonic clock in microseconds, to measure syncs; the storage's own time stands still
     * while it blocks. If NULL, syncs are not measured. */
    uint64_t (*now_us)(void *ctx);
    /* Shows the log at startup, if it has a snapshot. May be NULL. */
    void (*loaded)(void *ctx, const struct raft_snapshot *snapshot, raft_index start,
                   const struct raft_entry *entries, size_t n);
};

/* An in-memory copy of a Raft snapshot, so that reading the newest one can neither block nor
 * fail. */
struct kl_io_wrapper_snapshot {
    raft_index index; /* 0 = none */
    raft_term term;
    struct raft_configuration conf;
    raft_index conf_index;
    struct raft_buffer data;
};

/* How much of the log has been sent to one peer. */
struct kl_io_wrapper_sent {
    raft_id to;
    raft_term term;   /* the term in which this node leads */
    raft_index until; /* last index sent; 0 = start again */
    bool accepts;     /* the peer's last reply was an acceptance */
};

struct kl_io_wrapper {
    struct raft_io *io;
    struct raft *raft;
    struct raft_io inner; /* the functions that were replaced */
    struct kl_io_wrapper_owner owner;
    unsigned workarounds; /* enum kl_workaround; changed by tests only */
    unsigned tick_ms;
    unsigned hold_ms;   /* extra delay before this node starts an election */
    unsigned sync_ms;   /* duration of the last write of the vote, or of a lone append */
    raft_term led_term; /* the last term in which this node knew a leader, or else the first */
    bool started, closing, dead;

    raft_io_tick_cb tick_cb;
    raft_io_recv_cb recv_cb;
    raft_io_close_cb close_cb;

    struct raft_io_send **sends; /* sent messages whose callbacks run in the next step */
    size_t sends_n, sends_cap;
    struct raft_io_snapshot_get *gets[KL_IO_WRAPPER_GETS_MAX];
    size_t gets_n;
    struct kl_io_wrapper_sent sent[KL_NODES_MAX];
    size_t sent_n;

    struct kl_io_wrapper_snapshot newest, putting;
    /* This process's snapshots have removed all log segments that end at or before this index. */
    raft_index cut;
    struct {
        bool busy;  /* libraft is waiting for the callback */
        bool inner; /* the snapshot has been passed to the storage */
        unsigned trailing;
        const struct raft_snapshot *snapshot; /* owned by libraft; valid while busy */
        struct raft_io_snapshot_put *req;
        raft_io_snapshot_put_cb cb;
        struct raft_io_snapshot_put sub;
    } put;
    struct raft_message held; /* a postponed InstallSnapshot; type 0 = none */

    _Atomic uint64_t syncs; /* completed writes of the term or the vote; read by any thread */
    unsigned appends;       /* number of appends that the storage has not completed */
    raft_term disk_term;
    raft_term first_term; /* the term loaded at startup */
    raft_id first_vote;
    raft_index loaded; /* last index of the log or snapshot at startup; 0 = both were empty */
    bool loaded_alone; /* at startup this node was the only voter */
    /* Index of an entry that an earlier process on this disk knew to be committed, set before
     * startup; 0 = none. The local log may lack that entry or hold another in its place, because
     * the store can be written before the log. */
    raft_index settled;
    raft_term settled_term;
    raft_index applied;  /* last command entry applied to the store; set by the group */
    raft_term solo_term; /* the term that this node started as the sole voter */
    raft_term told_term; /* the term in which this node last received TimeoutNow */
    raft_term gave_term; /* the term in which this node last sent TimeoutNow (to gave_to) */
    raft_id gave_to;
    /* Counts of how often individual workarounds took effect. */
    uint64_t n_split, n_held, n_term_kept, n_solo, n_stale, n_calmed;
};

/* Replaces the functions of `io`. raft_init() must have been called with it. */
void kl_io_wrapper_init(struct kl_io_wrapper *w, struct raft_io *io, struct raft *raft,
                        const struct kl_io_wrapper_owner *owner, unsigned tick_ms);
/* Frees the wrapper's memory. Call it after raft_close() has run its callback. */
void kl_io_wrapper_done(struct kl_io_wrapper *w);

/* Passes a peer's message to libraft. Always takes ownership of the message's memory. */
void kl_io_wrapper_receive(struct kl_io_wrapper *w, struct raft_message *m);
/* Runs the deferred callbacks and retries a postponed InstallSnapshot. */
void kl_io_wrapper_step(struct kl_io_wrapper *w);
/* Reports that the flush requested through owner.flush has finished. */
void kl_io_wrapper_flushed(struct kl_io_wrapper *w);
/* Calls raft_apply, which must be given one buffer with a length that is a multiple of 8. Takes
 * ownership of the buffer only when it returns 0. */
int kl_io_wrapper_submit(struct kl_io_wrapper *w, struct raft_apply *req,
                         const struct raft_buffer *bufs, unsigned n);
/* Makes a leader step down by delivering a message with a higher term. */
void kl_io_wrapper_step_down(struct kl_io_wrapper *w);
/* Records the last index loaded at startup, and whether this node is the only voter. */
void kl_io_wrapper_loaded(struct kl_io_wrapper *w, const struct raft_snapshot *snapshot,
                          raft_index start, const struct raft_entry *entries, size_t n);
/* Starts a new term and votes for this node if the loaded configuration makes it the only voter
 * (N11). */
int kl_io_wrapper_solo_load(struct kl_io_wrapper *w, const struct raft_snapshot *snapshot,
                            const struct raft_entry *entries, size_t n, raft_term *term,
                            raft_id *voted_for);
/* The first returns true if this node is the only voter; the second if it must also vote for itself
 * now, before libraft makes it leader without an election. */
bool kl_io_wrapper_solo(const struct kl_io_wrapper *w);
bool kl_io_wrapper_solo_due(const struct kl_io_wrapper *w);
/* Returns this node's entry in the Raft configuration if it has the role, or else NULL. */
struct raft_server *kl_io_wrapper_self_as(const struct kl_io_wrapper *w, int role);
/* Returns this node's entry in the Raft configuration if it is a standby, or else NULL. */
struct raft_server *kl_io_wrapper_standby(const struct kl_io_wrapper *w);
/* Returns true if no leader has been heard for an election timeout. */
bool kl_io_wrapper_leader_silent(const struct kl_io_wrapper *w);
/* These clear disrupt_leader in a sent or a received RequestVote that does not result from a
 * TimeoutNow (N20). */
void kl_io_wrapper_calm_sent(struct kl_io_wrapper *w, struct raft_request_vote *v);
void kl_io_wrapper_calm_heard(struct kl_io_wrapper *w, struct raft_request_vote *v);
/* Alters an incoming AppendEntries of an older term so that libraft rejects it (N23). */
void kl_io_wrapper_deposed(const struct kl_io_wrapper *w, struct raft_append_entries *a);
/* Clears the commit index of an incoming AppendEntries that would lower this node's (N28). */
void kl_io_wrapper_keep_commit(const struct kl_io_wrapper *w, struct raft_append_entries *a);
/* Puts the current term into the refusal of an outdated pre-vote (N24). */
void kl_io_wrapper_tell_term(const struct kl_io_wrapper *w,
                             struct raft_request_vote_result *result);
/* Sets the index in a rejection from which the leader should retry (N10). */
void kl_io_wrapper_hint(const struct kl_io_wrapper *w, struct raft_append_entries_result *result);
/* Returns true for a late rejection of entries that the follower has since accepted (N17). */
bool kl_io_wrapper_stale_rejection(struct kl_io_wrapper *w, const struct raft_message *m);
/* Returns the first index at which an AppendEntries contradicts an entry committed on this node, or
 * 0. Given such a message, libraft would free its entries twice, or accept them although the store
 * holds different ones. */
raft_index kl_io_wrapper_contradicts(const struct kl_io_wrapper *w,
                                     const struct raft_append_entries *a);
/* Returns the term of an entry in the log or of the snapshot's last entry, or 0 if it is not
 * there. */
raft_term kl_io_wrapper_term_at(const struct kl_io_wrapper *w, raft_index index);
/* Copies a configuration. Returns false and leaves *to empty if memory runs out. */
bool kl_io_wrapper_configuration_copy(const struct raft_configuration *from,
                                      struct raft_configuration *to);
/* Marks the pending configuration as committed if an incoming AppendEntries begins with a newer one
 * (N19). */
void kl_io_wrapper_chain(struct kl_io_wrapper *w, const struct raft_append_entries *a);
/* Removes the already compacted entries from an incoming AppendEntries (N12). */
void kl_io_wrapper_leave_out_stale(struct kl_io_wrapper *w, struct raft_append_entries *a);
/* Removes the entries already sent to the peer from an outgoing AppendEntries, and records the rest
 * as sent (N18). */
void kl_io_wrapper_leave_out_sent(struct kl_io_wrapper *w, raft_id to,
                                  struct raft_append_entries *a);
/* Records a peer's reply. After a rejection, the peer may lack entries sent earlier, so they are
 * sent again. Sending a snapshot counts as a rejection. */
void kl_io_wrapper_sent_answer(struct kl_io_wrapper *w, raft_id to, bool accepts);
/* Reports an unrecoverable error to the owner. Only the first report has an effect. */
void kl_io_wrapper_fatal(struct kl_io_wrapper *w, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void kl_io_wrapper_damaged(struct kl_io_wrapper *w, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Returns true if the workaround is enabled. */
static inline bool kl_io_wrapper_uses(const struct kl_io_wrapper *w, enum kl_workaround workaround)
{
    return (w->workarounds & (unsigned)workaround) != 0;
}

/* ---- election_timer.c ---- */

/* Returns false if libraft must not get this tick, because it would start an election too early. */
bool kl_io_wrapper_tick_is_due(struct kl_io_wrapper *w);
/* Returns the time that the syncs of one vote need, if another node's take other_sync_ms each. */
unsigned kl_io_wrapper_sync_allowance_ms(const struct kl_io_wrapper *w, unsigned other_sync_ms);
/* Restarts the election timeout after which libraft aborts the transfer in progress. */
void kl_io_wrapper_prolong_transfer(struct kl_io_wrapper *w);

/* ---- io_wrapper_receive.c, for use by io_wrapper.c ---- */

/* Passes a message to libraft, which takes ownership of its memory, then calls owner.after. */
void kl_io_wrapper_deliver(struct kl_io_wrapper *w, struct raft_message *m);
/* Frees the postponed InstallSnapshot message, if there is one. */
void kl_io_wrapper_held_drop(struct kl_io_wrapper *w);
/* Tries again to deliver the postponed InstallSnapshot message, if there is one. */
void kl_io_wrapper_held_retry(struct kl_io_wrapper *w);

#endif
