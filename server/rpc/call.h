/*
 * Defines the state of one call inside the dispatcher (struct kl_work) and the functions that the
 * dispatcher's files share. Only server/rpc includes this header.
 * A call has exactly one owner at a time:
 *   queued   the dispatcher owns it until a worker takes it
 *   running  one worker owns it and checks its deadline between steps
 *   waiting  the group or peer that it waits for owns it, and queues it again when done
 * Queued and waiting calls are in the timer wheel. When a deadline passes, the sweeper thread
 * replies with KL_TIMEOUT and marks the call as answered. When the disk hangs, it does the same
 * earlier, with KL_UNAVAILABLE. The awaited operation still completes later; the worker then sees
 * the mark and ends the call without a second reply.
 */
#ifndef KL_RPC_CALL_H
#define KL_RPC_CALL_H

#include "common/alloc.h"
#include "server/rpc/emergency.h"
#include "server/rpc/fair.h"
#include "server/rpc/leader.h"
#include "server/rpc/token_check.h"
#include "server/rpc/wheel.h"

#include <stdalign.h>
#include <stdatomic.h>

struct kl_waits;

/* A reference-counted table of principals or keyring. The node can replace either one while running
 * calls still use the old one. */
struct kl_shared {
    atomic_size_t refs;
    struct kl_auth *auth;
    struct kl_keyring *ring;
};
/* Retain adds a reference; release drops one and frees the contents with the last. Both accept
 * NULL. */
struct kl_shared *kl_shared_retain(struct kl_shared *s);
void kl_shared_release(struct kl_shared *s);

/* The states of a call. The diagram in serve.c shows the transitions. A call that has resumed keeps
 * its state in the queue, so that the worker knows what has completed. */
enum kl_call_state {
    KL_CALL_NEW,         /* It has been admitted, but not decoded yet. */
    KL_CALL_RUNNING,     /* A worker serves it. */
    KL_CALL_NEEDS_SLOT,  /* It waits for a concurrency slot. */
    KL_CALL_CONFIRMING,  /* It waits for a majority; see confirm.c. */
    KL_CALL_PROPOSING,   /* It waits until its command has been applied. */
    KL_CALL_REMOTE,      /* It waits for a step on the leader of another group; see remote.c. */
    KL_CALL_OPERATION,   /* It waits for an operation that its handler has started. */
    KL_CALL_HELD,        /* It waits for a move of its vault; see moved.c. */
    KL_CALL_WATCHING,    /* It waits for events; see wait.c. */
    KL_CALL_CATCHING_UP, /* It waits until this follower is current; see follower.c. */
    KL_CALL_FORWARDED,   /* It waits for the leader's reply; see forward.c. */
};

/* The phases into which the duration of a call is divided for the slow-call log. */
enum kl_phase {
    KL_PHASE_QUEUE,  /* Waiting for a worker. Every call starts here. */
    KL_PHASE_SLOT,   /* Waiting for a concurrency slot. */
    KL_PHASE_WORK,   /* Checking permissions, reading the store and doing cryptography. */
    KL_PHASE_COMMIT, /* Waiting for its Raft proposal to be committed. */
    KL_PHASE_NODES,  /* Waiting for other nodes for any other reason. */
    KL_PHASE_REPLY,  /* Writing the audit record and packing the reply. */
    /* Waiting for events, as the caller asked. This does not count as the call's duration. */
    KL_PHASE_EVENTS,
    KL_PHASES
};

/* Ids and names that were looked up in the store for the call's audit record. An empty string means
 * unknown. */
struct kl_resolved {
    char vault_id[KL_ID_HEX_LEN + 1];
    /* The principal that logs in with a browser, or that the call deletes. */
    char principal_id[KL_UUID_LEN + 1];
    char principal[KL_OBJECT_NAME_MAX + 1];
    char request_id[KL_ID_HEX_LEN + 1]; /* Set for a copy of the record, if the call has no id. */
    bool changes;                       /* kl_audit_change_begin() was called. */
    const char *authorized_by;          /* why a deployment's write was allowed; static, or NULL */
};

/* The state of a call that is forwarded to the leader; see forward.c. */
struct kl_forward {
    struct kl_hops hops;    /* Its target is 0 unless the call was forwarded. */
    enum kl_status instead; /* The answer if no node accepts the call as the leader. */
    struct kl_buf reply;    /* The packed reply for the client, or empty. */
};

/* The state of a call that waits for a vault move; see moved.c. */
struct kl_hold {
    enum kl_status status; /* The result of the last attempt. */
    uint64_t until_us;     /* When the call stops waiting, or 0 if it was never held. */
    bool looked_again;
};

/* The state of a call that a follower may serve; see follower.c. */
struct kl_follower_call {
    struct kl_group *group; /* The group whose leader was asked for a read index, or NULL. */
    bool current;           /* This node's replica has applied that index. */
    bool reads;             /* The call's last read relied on that. */
};

/* What a majority has proved for a call, and what it has yet to prove; see confirm.c. */
struct kl_proofs {
    struct kl_group *leads[2]; /* At most the metadata group and the vault's home group. */
    bool metadata;
    bool waited;      /* The call has waited for a round. */
    unsigned missing; /* A mask of enum kl_round_proof for `group`, or 0. */
    struct kl_group *group;
    bool by_commit; /* The handler runs without the missing proofs, and is expected to propose. */
};

/* The state of one attempt to serve a call, from the lookup of its group to its result. A call
 * that waits instead of replying gets a new one from begin_attempt() in serve.c. */
struct kl_attempt {
    /* The call's group; see find.c. */
    uint16_t home;  /* The id of the group in which the call looks for its vault, or 0. */
    bool cached;    /* That id was taken from the vault cache. */
    bool fresh;     /* The vault cache was wrong, so lookups must bypass it. */
    bool elsewhere; /* This node has no replica of the group elsewhere_id; used instead of hint. */
    uint16_t elsewhere_id;
    uint64_t deferred_to;  /* The survivor with newer data that gets the call instead, or 0. */
    struct kl_group *hint; /* The group whose leader a KL_NOT_LEADER reply names. */

    /* Read consistency; see read.c. */
    struct kl_proofs proofs;
    bool leased;             /* The open read relies on the leader's lease. */
    uint64_t replica_age_us; /* Like kl_work.age_us, without the age of the permissions. */
    struct kl_follower_call follower;

    /* The handler's plans. */
    unsigned replans;
    bool may_become_outdated;    /* The plan of the step in progress has an outdated_ms. */
    struct kl_proposal proposal; /* Its `done` is NULL until a command has been proposed. */
    uint64_t index; /* Log index of the last committed proposal, or 0 if there is none. */
};

struct kl_work {
    struct kl_call call; /* The part that handlers see. It must be the first member. */
    struct kl_dispatch *d;
    struct kl_work *next; /* The next call in the same queue. */
    struct kl_due due;
    enum kl_call_state state;
    bool checked; /* The call has passed the checks of prepare.c. */
    /* The applied index of the metadata replica when those checks began. */
    uint64_t checked_index;
    /* Another node's calendar time, if its answer has shown that this node's is behind, or 0. */
    uint64_t proven_ms;
    bool answered; /* The sweeper has already replied. */
    bool stopped;  /* The dispatcher has stopped, so the call must not use any group or peer. */
    bool has_slot; /* A concurrency slot has been passed to the waiting call. */

    /* The share for which the call is counted, and its share without a valid token; see fair.h. */
    struct kl_fair_share *share, *unverified_share;
    uint64_t token_hash;
    uint64_t expected_key; /* The key of the principal that the token is thought to belong to. */
    bool rate_counted;     /* The call has been counted against its rate limit. */

    struct kl_arena arena;
    struct kl_arena_mark prepared; /* The end of the request in the arena. */

    struct kl_origin origin;
    const struct kl_front_end *front;
    struct kl_buf body; /* The raw request, kept until the front end has opened it. */
    size_t size;        /* Bytes charged to the call: its body plus the handler's allocations. */
    struct kl_call_head head;
    struct kl_caller caller; /* Set when the call has been authenticated. */
    uint64_t arrived_us, deadline_us;
    enum kl_phase phase;
    uint64_t entered_us; /* Monotonic time at which the current phase began. */
    uint64_t spent_us[KL_PHASES];

    struct kl_shared *auth, *ring;
    struct kl_read read;
    struct kl_resolved resolved;

    struct kl_attempt attempt;
    /* These three outlast an attempt, because the next one may rely on the same permissions. */
    uint64_t age_us;        /* Age of the state that a stale read or an emergency read saw. */
    bool emergency;         /* The call has used old permissions or data; see emergency.h. */
    bool emergency_offered; /* The call has declined an emergency read. */

    /* The handler's continuation for the step in progress. The members below hold that step's state
     * and result. */
    enum kl_status (*then)(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                           struct kl_plan *plan);
    struct kl_confirm confirm;
    enum kl_status outcome;
    struct kl_buf result;
    struct kl_leader_ask remote; /* The request for a step that runs on another node. */
    uint64_t remote_leader;      /* The node that the reply to that request names as the leader. */
    uint64_t remote_deadline_us;
    struct kl_forward forward;
    struct kl_hold hold;
    uint64_t wait_until_us; /* When the call stops waiting for events. */

    /* Private state of the front end, state_size bytes long. */
    alignas(max_align_t) unsigned char front_state[];
};

/* A cache entry that maps a vault name to its home group. It can be out of date after the vault was
 * purged or moved. */
struct kl_vault_slot {
    char name[KL_VAULT_NAME_MAX + 1]; /* In lower case; "" marks a free entry. */
    uint16_t group;
};
struct kl_vault_cache {
    struct kl_vault_slot slots[KL_VAULT_CACHE_SLOTS];
    pthread_mutex_t lock;
};

/* The concurrency slot for one kind of slow call. A limited number of calls hold it, and the others
 * queue for it. */
struct kl_slots {
    unsigned holders, holders_max;
    /* If not 0, the slot stays closed until this monotonic time, which leaves capacity for other
     * calls. */
    uint64_t paused_until_us;
    /* Start of the current counting window, and kl_dispatch.calls at that time. */
    uint64_t window_us, window_calls;
    unsigned window_own;          /* Number of calls in this window that asked for this slot. */
    bool beside_others;           /* The node also served other calls in the previous window. */
    struct kl_call_queue waiting; /* The calls that wait for the slot; they occupy no worker. */
};

/* A thread-pool job that serves queued calls. It has a scratch buffer, and holds back replies so
 * that those for one connection are sent together. */
struct kl_call_runner {
    struct kl_job job; /* It must be the first member. */
    struct kl_dispatch *d;
    struct kl_call_runner *next_idle;
    /* The value of kl_dispatch.taken for the current call, or 0 if there is none. Protected by the
     * dispatcher's lock. */
    uint64_t serving;
    /* The share for which the runner holds a concurrency slot, and since when. */
    struct kl_fair_share *slot_share;
    uint64_t slot_began_us;
    uint64_t slot_us; /* The part of the current call's time that it has paid for in a slot. */
    struct kl_buf scratch;
    struct {
        void *arg;
        void (*release)(void *arg);
    } holds[KL_HOLDS_MAX];
    size_t holds_n;
    uint64_t held_us; /* Time at which the first reply was held back. */
    /* Since when the runner has held back a confirmation round, or 0; see kl_rounds_release(). */
    uint64_t round_held_us;
    /* Audit records of the held replies, which are written before the replies are sent. */
    struct kl_audit_batch audit;
};

/* The last kluis.peer.Survivor of a peer. Indexes only rise, so a reader may mix two reports. */
struct kl_survivor {
    _Atomic uint64_t valid_until_us;
    _Atomic uint64_t metadata;
    _Atomic uint64_t applied[KL_GROUPS_MAX]; /* 0 if the peer does not answer for the group. */
};

/* The settings and state of emergency reads; see emergency.h. */
struct kl_emergency {
    _Atomic uint64_t duration_us; /* The greatest age of the data; 0 turns them off. */
    _Atomic uint64_t after_us;    /* How long a replica must have been without a leader. */
    /* The monotonic time since which each replica has had no leader, or 0. */
    _Atomic uint64_t leaderless_us[KL_GROUPS_MAX];
    _Atomic uint64_t answers;
    uint8_t logged[KL_GROUPS_MAX]; /* Each replica's state when kl_emergency_watch() last ran. */
    uint64_t logged_fresher[KL_GROUPS_MAX]; /* The node that it deferred to at that time, or 0. */
    bool reported;                          /* The last report to the peers listed a group. */
    struct kl_survivor survivors[KL_EMERGENCY_NODES_MAX]; /* In the order of kl_node_view.nodes. */
};

/* The callers that have recently reached a limit; see limited.c. */
enum { KL_LIMITED_CALLERS_MAX = 8 };
struct kl_limited {
    _Atomic uint64_t counts[KL_SHARED_LIMITS];
    pthread_mutex_t lock;
    struct kl_limited_caller {
        struct kl_caller caller;
        enum kl_shared_limit limit;
        uint64_t until_us;
        bool to_log;
    } callers[KL_LIMITED_CALLERS_MAX];
};

struct kl_dispatch {
    struct kl_dispatch_options o;
    pthread_mutex_t lock;
    pthread_cond_t changed; /* Signalled when `active` or `running` decreases. */
    /* The lock protects the members from here to `runners`. */
    struct kl_call_queue queue;
    const struct kl_fair_share *last_share; /* The share of the call that was last taken from it. */
    uint64_t large_forward_key, large_wanted_us; /* See take_large() in forward.c. */
    bool forwarding_large;
    struct kl_work *paused; /* The calls that the sweeper's next tick queues again. */
    size_t active;          /* Number of admitted calls that have not ended. */
    size_t untimed;         /* Number of those that wait for events outside the timer wheel. */
    size_t running;         /* Number of calls that are on a worker now. */
    uint64_t taken;         /* Total number of times that a call was taken from the queue. */
    bool draining;          /* New calls are refused. */
    bool stopped;           /* Calls must no longer use any group or peer. */
    struct kl_wheel wheel;
    struct kl_slots slots[KL_SLOTS];
    struct kl_shared *auth, *ring;
    struct kl_call_runner *idle;
    unsigned busy; /* Number of runners that are awake and hold no concurrency slot. */
    /* Exponentially decaying sum of the time that recent calls spent on a worker. */
    uint64_t served_us;
    bool hanging; /* A call has run for a whole sweeper tick and is not yet counted in served_us. */
    bool sweeping; /* The sweeper wakes periodically; otherwise it sleeps until a call arrives. */
    bool ending;
    struct kl_call_runner runners[KL_RUNNERS_MAX];

    struct kl_vault_cache cache;
    struct kl_emergency emergency;
    struct kl_limited limited;
    struct kl_waits *waits;
    struct kl_throttle *throttle; /* NULL if throttling is off. */
    const char *region;           /* This node's region, or "" if none is configured. */
    pthread_t sweeper;
    int wake[2]; /* A pipe that wakes the sweeper thread. */
    atomic_uint_fast64_t calls, errors, refused, reads, writes, slow, held_frozen, held_switched;
    _Atomic uint64_t slow_us;
    _Atomic bool read_leases;
    _Atomic uint64_t follower_served, follower_declined; /* See follower.h. */
    _Atomic uint64_t follower_hsm_retry_us; /* Until then, HSM keys are left to the leader. */
    atomic_bool disk_hung;
    const struct kl_route *routes;
    size_t routes_n;
    /* One for each entry of routes[], plus one for calls without a route. */
    struct kl_tally *tallies;
    struct kl_fair_shares shares;
    struct kl_known_tokens known_tokens;
};

static inline uint64_t kl_now_us(const struct kl_dispatch *d)
{
    return d->o.clock->mono_us(d->o.clock->ctx);
}

/* Adds the elapsed time to the call's current phase and starts a new phase. Only the owner of the
 * call may use it. */
static inline void kl_work_enter(struct kl_work *w, enum kl_phase phase)
{
    const uint64_t now_us = kl_now_us(w->d);

    w->spent_us[w->phase] += now_us - w->entered_us;
    w->phase = phase;
    w->entered_us = now_us;
}

/* Returns the cluster time in Unix milliseconds, which is the clock of log entries, or 0 if it is
 * not known yet. */
static inline uint64_t kl_time_ms(const struct kl_dispatch *d)
{
    const struct kl_clock *clock = d->o.agreed == NULL ? d->o.clock : d->o.agreed;

    return clock->wall_ms(clock->ctx);
}

/* Returns the time by which this node judges tokens, or 0 if it is not known yet. */
static inline uint64_t kl_own_login_time_ms(const struct kl_dispatch *d)
{
    return d->o.login == NULL ? kl_time_ms(d) : kl_clock_wall_ms(d->o.login);
}

/* Returns that time for a call, or the later time that another node has shown to the call. */
static inline uint64_t kl_login_time_ms(const struct kl_work *w)
{
    const uint64_t own_ms = kl_own_login_time_ms(w->d);

    return own_ms > w->proven_ms ? own_ms : w->proven_ms;
}

/* Takes the time from the answers to w->confirm, and returns true, if the call's is far behind. */
static inline bool kl_work_take_proven_time(struct kl_work *w)
{
    const bool behind = w->confirm.calendar_ms > w->call.login_ms + KL_CLOCK_AGREE_MS;

    w->proven_ms = behind ? w->confirm.calendar_ms : w->proven_ms;
    return behind;
}

/* Gives a call the current times. */
static inline void kl_work_read_clocks(struct kl_work *w)
{
    const struct kl_dispatch_options *o = &w->d->o;

    w->call.time_ms = kl_time_ms(w->d);
    w->call.calendar_ms = o->calendar == NULL ? w->call.time_ms : kl_clock_wall_ms(o->calendar);
    w->call.login_ms = o->login == NULL ? w->call.time_ms : kl_clock_wall_ms(o->login);
    if (w->proven_ms > w->call.calendar_ms) {
        w->call.calendar_ms = w->call.login_ms = w->proven_ms;
    }
}

/* Returns true if the caller no longer waits for the reply: it has left, or the sweeper has sent
 * KL_TIMEOUT, after which the origin's pointers may be invalid. Only the call's worker may use
 * this, and only before the reply. */
static inline bool kl_caller_gone(const struct kl_work *w)
{
    return w->answered ||
           (w->origin.gone != NULL && w->origin.gone(w->origin.arg, w->origin.stream));
}

/* ---- dispatch.c ---- */

/* Admits calls like kl_dispatch_calls(). Internal calls are admitted even during a drain and above
 * the limits on calls and bytes. */
void kl_dispatch_admit(struct kl_dispatch *d, const struct kl_front_end *front,
                       struct kl_buf *bodies, const struct kl_origin *origins, size_t n,
                       bool internal);
/* Returns a call without contents that has arrived at now_us, or NULL if memory runs out. */
struct kl_work *kl_work_new(struct kl_dispatch *d, const struct kl_front_end *front,
                            const struct kl_origin *origin, uint64_t now_us, uint32_t deadline_ms);
/* Queues up to KL_BURST_MAX new calls after kl_fair_init(), or refuses and frees them. NULL gets
 * KL_NO_MEMORY. */
void kl_work_admit(struct kl_dispatch *d, const struct kl_front_end *front,
                   struct kl_work *const *works, const struct kl_origin *origins, size_t n,
                   bool internal);
/* Sends an answer and counts it if it is an error. Workers, admission and the sweeper all answer
 * through this function. If the response cannot be packed, it sends an error instead. */
void kl_dispatch_answer(struct kl_dispatch *d, const struct kl_front_end *front,
                        const struct kl_origin *origin, struct kl_answer *answer);
/* Puts the call into a waiting state and its deadline into the timer wheel. Call this before
 * starting the operation that the call will wait for. */
void kl_work_park(struct kl_work *w, enum kl_call_state state);
/* Undoes kl_work_park() when the operation could not be started. The worker owns the call again. */
void kl_work_unpark(struct kl_work *w);
/* Queues a waiting call after its operation has completed. Any thread may use this, and must not
 * touch the call afterwards. */
void kl_work_resume(struct kl_work *w);
/* Holds the call until the sweeper's next tick; it must not be touched afterwards. Returns false
 * and does nothing if the dispatcher is draining. */
bool kl_work_pause(struct kl_work *w);
/* Returns a call that was counted in `untimed` to the timer wheel. The caller holds the lock. */
void kl_work_time_again(struct kl_work *w);
/* Frees a finished call and removes it from the count of active calls. */
void kl_work_end(struct kl_work *w);
/*
 * Acquires the concurrency slot of a slow call (kl_route.slot). On KL_OK the call holds the slot
 * until kl_slot_end(), unless *waits is set: then the call is queued for the slot and must not be
 * touched any more. Returns KL_EXHAUSTED if the caller has too many calls waiting.
 */
KL_MUST_USE enum kl_status kl_slot_begin(struct kl_call_runner *r, struct kl_work *w, bool *waits);
void kl_slot_end(struct kl_call_runner *r, enum kl_slot slot);

/* ---- tally.c ---- */

KL_MUST_USE enum kl_status kl_tallies_init(struct kl_dispatch *d);
/* Records the status and duration of an answer in the metrics of its route, which may be NULL. Any
 * thread may use this; it takes no lock. */
void kl_tally_add(struct kl_dispatch *d, const struct kl_route *route, enum kl_status status,
                  uint64_t us);
/* Records an answered call in the metrics, and logs it if it was slow. */
void kl_work_tally(struct kl_work *w, enum kl_status answered);

/* ---- prepare.c ---- */

/* Prepares a call for its handler: decodes it, finds its route, authenticates and authorizes the
 * caller, applies throttling and finds the Raft group. */
KL_MUST_USE enum kl_status kl_prepare(struct kl_work *w);
/* Repeats those checks for a call that has waited, because its token, the configuration or the seal
 * may have changed. It does not count the call against the rate limit again. */
KL_MUST_USE enum kl_status kl_prepare_again(struct kl_work *w);

/* Counts an authorized call against its rate limit, unless it has been counted already. */
KL_MUST_USE enum kl_status kl_count_rate(struct kl_work *w);

/* ---- record.c ---- */

/* Notes the unique id of the call's vault. */
void kl_record_vault(struct kl_work *w, const Kluis__Store__VaultRecord *vault);
/* Looks up the unique ids that the record still lacks, in the view that the plan saw. `planned` is the plan's status. */
void kl_record_resolve(struct kl_work *w, const struct kl_view *view, enum kl_status planned);
/* Unpacks the request of an authenticated caller who was denied before that, if it is small. */
void kl_record_denied(struct kl_work *w);
/* Prepares for a crash during the planned step: the search then finds a gap and, for a long-term
 * record, the copy that this function appends to the command. After a failure, do not start it. */
KL_MUST_USE enum kl_status kl_record_step(struct kl_work *w, struct kl_plan *plan);
/* Adds the record of a call that has ended to the runner's batch. Returns the status for the
 * reply, which is KL_UNAVAILABLE if a value would leave without a record. */
KL_MUST_USE enum kl_status kl_record_call(struct kl_call_runner *r, struct kl_work *w,
                                          enum kl_status status, uint64_t wall_ms);

/* ---- authorize.c ---- */

/* Authenticates the caller. It sets call.principal for a configured, operator or backup token, and
 * call.who for an access token from a login. */
KL_MUST_USE enum kl_status kl_authenticate(struct kl_work *w);
/* Checks, before the request is decoded, that the caller could have the route's permission at some
 * scope. A token check ends here, with KL_TOKEN_CHECK_PASSED. */
KL_MUST_USE enum kl_status kl_authorise(struct kl_work *w);
/* Completes that check after decoding, for a call whose permissions depend on its request. */
KL_MUST_USE enum kl_status kl_authorise_request(struct kl_work *w);
/* Checks that the caller has the permission on the specific resource of the request. `read` is the
 * state of the call's group that the handler will see; it may be NULL unless
 * kl_permissions_need_view() is true. If it is not NULL, call kl_work_load_vault() first. */
KL_MUST_USE enum kl_status kl_authorise_here(struct kl_work *w, const struct kl_read *read);
/* Returns true if kl_authorise_here() needs to read the state of the call's group. */
bool kl_permissions_need_view(const struct kl_work *w);

/* ---- serve.c ---- */

/* Loads the request's vault into w->call.vault if the firewall or the permission check needs it. A
 * missing vault leaves it NULL and is not an error. */
KL_MUST_USE enum kl_status kl_work_load_vault(struct kl_work *w, const struct kl_read *read);

/* Releases all that the handler has read and built, and keeps the request. */
void kl_work_free_plan(struct kl_work *w);
/* Moves a call out of KL_CALL_RUNNING or back into it, and starts the phase of the new state. */
void kl_work_set_state(struct kl_work *w, enum kl_call_state state);
/* Runs a call on a worker until it ends or has to wait. */
void kl_serve(struct kl_call_runner *r, struct kl_work *w);
/* Writes the runner's batched audit records and then sends the replies that it held back. */
void kl_runner_flush(struct kl_call_runner *r);

/* ---- find.c ---- */

/* Returns the name of the vault that the request addresses. The route's scope must be
 * KL_SCOPE_VAULT. */
const char *kl_work_vault_name(const struct kl_work *w);
/* Finds the call's Raft group and sets call.group, and the hint for a KL_NOT_LEADER reply. With
 * `fresh` it bypasses the vault cache. */
KL_MUST_USE enum kl_status kl_find_group(struct kl_work *w, bool fresh);
void kl_vault_cache_init(struct kl_vault_cache *c);
void kl_vault_cache_done(struct kl_vault_cache *c);

/* ---- read.c ---- */

/* Checks that the consistency and max_age_ms of the call are valid for its route. */
KL_MUST_USE enum kl_status kl_read_check(struct kl_work *w);
/* Opens a read of the group with the consistency that the call asks for. It may fail like
 * kl_confirm_require(). */
KL_MUST_USE enum kl_status kl_read_open(struct kl_work *w, struct kl_group *group,
                                        struct kl_read *read);
/* Closes a read that kl_read_open() opened. On an error the data may be too old and must be
 * discarded. */
KL_MUST_USE enum kl_status kl_read_close(struct kl_work *w, struct kl_group *group,
                                         struct kl_read *read);
/* Refuses a stale read that has been closed if the vault's `rules` may be too old to decide access,
 * unless it may be an emergency read. `rules` names them for the message. */
KL_MUST_USE enum kl_status kl_read_check_rules(struct kl_work *w, const struct kl_group *group,
                                               const char *rules);

/* ---- confirm.c ---- */

/* Returns true if the call relies on a majority instead of leases. */
bool kl_confirm_applies(const struct kl_work *w);
/* Returns the applied index of the metadata replica, or 0 if it is unknown. */
uint64_t kl_confirm_metadata_index(const struct kl_work *w);
/* Returns KL_OK if the call may rely on its caller's permissions and, unless `group` is NULL, on
 * this node's leadership of that group. Otherwise return the error to serve.c, which lets the call
 * wait for the missing proofs. */
KL_MUST_USE enum kl_status kl_confirm_require(struct kl_work *w, struct kl_group *group);
/* Returns true if a call that has this status and plan must first wait for missing proofs. */
bool kl_confirm_is_due(struct kl_work *w, enum kl_status status, const struct kl_plan *plan);
/* Starts that wait. On KL_OK the call is waiting and must not be touched any more. */
KL_MUST_USE enum kl_status kl_confirm_start(struct kl_call_runner *r, struct kl_work *w);
/* A runner that has served a call before or after such a wait holds back the next round, so that the
 * calls in the queue share it. It releases that round when the queue is empty or it must wait. */
void kl_confirm_hold(struct kl_call_runner *r, const struct kl_work *w);
void kl_confirm_release(struct kl_call_runner *r);
/* Takes the result of that wait, and repeats those checks of prepare.c that it may have outdated. */
KL_MUST_USE enum kl_status kl_confirm_finish(struct kl_work *w);

/* ---- emergency.c ---- */

/* Returns true if a call that would be refused with *status, because this node has no leader of the
 * group, may continue as an emergency read. Otherwise it may change *status and its explanation. */
bool kl_emergency_enter(struct kl_work *w, uint16_t group, enum kl_status *status);
/* Replaces the result of an emergency read with a redirect if another survivor has newer data. */
void kl_emergency_defer(struct kl_work *w, enum kl_status *status);
/* Raises the age of an emergency read to that of the metadata replica. Returns KL_UNAVAILABLE if
 * the data has become too old, and must be discarded. */
KL_MUST_USE enum kl_status kl_emergency_check_age(struct kl_work *w);
/* These return true if a call that ends with this status has only declined an emergency read, or
 * was answered by one. */
bool kl_emergency_was_offered(const struct kl_work *w, enum kl_status status);
bool kl_emergency_answered(const struct kl_work *w, enum kl_status status);

/* ---- follower.c ---- */

/* Returns true if the call is one that followers serve. */
bool kl_follower_may_serve(const struct kl_work *w);
/* Lets a call that would be redirected wait for this replica instead, once for each group. Returns
 * true if the call is waiting and must not be touched any more. */
bool kl_follower_wait(struct kl_work *w, enum kl_status status);
/* Opens a read of the group and returns true, if that wait has made this possible. */
bool kl_follower_open(struct kl_work *w, struct kl_group *group, struct kl_read *read);
/* Returns the handler's status, or KL_NOT_LEADER if it failed on a follower and the leader may do
 * better. */
KL_MUST_USE enum kl_status kl_follower_result(struct kl_work *w, enum kl_status status);
/* Sets the answer's flags about followers, and counts a call that this follower has served. */
void kl_follower_mark(const struct kl_work *w, struct kl_answer *answer);

/* ---- forward.c ---- */

/* Returns true if this node can forward a call instead of answering it with this status. */
bool kl_forward_possible(const struct kl_work *w, enum kl_status status);
/* Forwards a call that would end with *status, if that is a redirect and the client has asked for
 * it. Returns true if the call is waiting and must not be touched any more. Otherwise *status is
 * its result. */
bool kl_forward_start(struct kl_work *w, enum kl_status *status);
/* Handles the reply to a forwarded call that has resumed, and returns like kl_forward_start(). */
bool kl_forward_continue(struct kl_work *w, enum kl_status *status);
/* Returns true if this node only passed the call on, so that the leader writes its audit record. */
bool kl_forward_is_recorded_elsewhere(const struct kl_work *w, enum kl_status status);

/* ---- fan_out.c ---- */

/* Starts a KL_STEP_FAN_OUT. On KL_OK the call is waiting and must not be touched any more. */
KL_MUST_USE enum kl_status kl_fan_out_start(struct kl_work *w, struct kl_fan_out *fan_out);
/* Authenticates a call that a node has relayed to this witness without the caller's token. */
KL_MUST_USE enum kl_status kl_fan_out_accept(struct kl_work *w);

/* ---- moved.c ---- */

/* Holds a call that would end with *status, if a move of its vault explains that status. Returns
 * true if the call is waiting and must not be touched any more. Otherwise *status is its result. */
bool kl_moved_hold(struct kl_work *w, enum kl_status *status);
/* Examines a held call that has resumed, and returns like kl_moved_hold(). With KL_OK, the call
 * must be started again. */
bool kl_moved_resume(struct kl_work *w, enum kl_status *status);

/* ---- wait.c ---- */

KL_MUST_USE enum kl_status kl_waits_new(struct kl_dispatch *d, struct kl_waits **out);
/* Queues all calls that wait for events, and lets no further call wait. */
void kl_waits_stop(struct kl_waits *waits);
void kl_waits_free(struct kl_waits *waits); /* Accepts NULL. */
/* Returns true if the decoded request asks to wait for events. */
bool kl_work_may_wait(const struct kl_work *w);
/* Lets a call that would end with `status` wait, if it has found no events and asks for that.
 * Returns true if the call is waiting and must not be touched any more. */
bool kl_wait_start(struct kl_work *w, enum kl_status status);

/* ---- remote.c ---- */

/* Sends the planned request to the leader of plan->group, and consumes plan->command. On KL_OK the
 * call is waiting and must not be touched any more. */
KL_MUST_USE enum kl_status kl_remote_start(struct kl_work *w, struct kl_plan *plan);
/* Handles the reply to that request. Returns true if it was a redirect and the call waits again.
 * Otherwise w->outcome and w->result are the result of the step. */
bool kl_remote_continue(struct kl_work *w);

#endif
