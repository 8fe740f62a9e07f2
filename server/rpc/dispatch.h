/*
 * The dispatcher serves every call that a node receives. It authenticates and authorizes the
 * caller, finds the Raft group, waits for the read barrier, runs the handler, proposes its
 * commands, writes the audit record and replies.
 * The dispatcher does not know any wire format. A front end (see transport/envelope.h) submits raw
 * calls, decodes them on a worker when asked, and receives exactly one answer for each.
 */
#ifndef KL_DISPATCH_H
#define KL_DISPATCH_H

#include "common/caller.h"
#include "server/audit/audit.h"
#include "server/handlers/node_view.h"
#include "server/handlers/plan.h"
#include "server/identity/authority.h"
#include "server/peers/peers.h"
#include "server/rpc/throttle.h"
#include "server/runtime/histogram.h"
#include "server/runtime/pool.h"

struct kl_dispatch;

struct kl_dispatch_options {
    struct kl_pool *pool;
    const struct kl_clock *clock;
    /* The cluster time, which is the clock of log entries. It reads 0 until it is known, and writes
     * are refused meanwhile. NULL means that `clock` is used. */
    const struct kl_clock *agreed;
    /* The clocks for calendar_ms and login_ms of struct kl_call. NULL means the cluster time. */
    const struct kl_clock *calendar, *login;
    const struct kl_entropy *entropy;
    const struct kl_node_view *node;
    /* Verifies access tokens. If NULL, only configured principals can authenticate. */
    struct kl_authority *authority;
    struct kl_audit *audit;
    struct kl_rounds *rounds; /* The node's confirmation rounds; NULL if the groups have none. */
    /* Peer connections for KL_STEP_REMOTE. It may point to NULL on a single node. */
    struct kl_peers *const *peers;
    /* The number and total size of the calls in progress beyond which the callers that hold the
     * most get KL_EXHAUSTED. The others share half as much again. Size 0 means
     * KL_CALL_BYTES_MAX. */
    size_t calls_max, bytes_max;
    enum kl_throttle_profile throttle;
    unsigned processors;    /* Number of CPUs that the process may use, or 0 if unknown. */
    unsigned threads;       /* Number of threads in the pool, or 0 if unknown. */
    unsigned computing_max; /* Number of calls that may hold KL_SLOT_COMPUTE; 0 means 1. */
};

KL_MUST_USE enum kl_status kl_dispatch_new(const struct kl_dispatch_options *options,
                                           struct kl_dispatch **out);
/* Waits until every call has ended, then frees the dispatcher. */
void kl_dispatch_free(struct kl_dispatch *d);

/* Replace the table of principals or the keyring for later calls, and take ownership of the new
 * one. A NULL keyring seals the node. The old one is freed when the last call that uses it ends. */
void kl_dispatch_set_auth(struct kl_dispatch *d, struct kl_auth *auth);
void kl_dispatch_set_keyring(struct kl_dispatch *d, struct kl_keyring *ring);
/* Calls fn with the current keyring and returns its result, or KL_UNAVAILABLE while the node is
 * sealed. Thread-safe. */
KL_MUST_USE enum kl_status
kl_dispatch_with_keyring(struct kl_dispatch *d,
                         enum kl_status (*fn)(void *arg, struct kl_keyring *ring), void *arg);
/* Sets the duration from which a call is logged as slow, with the time of each phase. The default,
 * 0, logs none. [any] */
void kl_dispatch_set_slow(struct kl_dispatch *d, unsigned slow_ms);
/* Lets default reads rely on leases instead of asking a majority. It is off at first. [any] */
void kl_dispatch_set_read_leases(struct kl_dispatch *d, bool on);
/* Reports whether this node's disk hangs. While it does, the dispatcher refuses all calls except
 * those about the node itself with KL_UNAVAILABLE, so that their callers try another node. Each
 * report of a hung disk also ends the queued and waiting calls that way. [any; never blocks] */
void kl_dispatch_set_disk_hung(struct kl_dispatch *d, bool hung);
/* Refuses new calls with KL_UNAVAILABLE, and waits until the calls in progress have ended or the
 * timeout has passed. Afterwards the dispatcher no longer uses groups or peers. Close them, which
 * ends the calls that still wait for them, and then call kl_dispatch_free(). */
void kl_dispatch_drain(struct kl_dispatch *d, unsigned timeout_ms);

/* Reports that a group has applied entries or has changed its leader, which may end the calls that
 * wait for events. [any; never blocks] */
void kl_dispatch_group_changed(struct kl_dispatch *d);

/* ---- calls ---- */

struct kl_answer;

/* Describes where a call came from and how to deliver its reply. */
struct kl_origin {
    /* Id of the calling node, verified by its certificate, or 0 for a client. */
    uint64_t from_node;
    char remote[64]; /* The caller's address, for the audit log. */
    uint32_t stream;
    /* Delivers the packed reply, which is borrowed. Only the front end calls this. */
    void (*reply)(void *arg, uint32_t stream, struct kl_bytes packed);
    void *arg;
    /* Batch the replies that have the same `arg`. One thread calls `hold` before the first reply
     * and `release` after the last. `hold` must keep `arg` alive, because a reply may drop its last
     * other reference. Set both or neither. */
    void (*hold)(void *arg);
    void (*release)(void *arg);
    /* Returns true if the caller no longer waits for the reply. Slow calls poll this before they
     * reply. It may be NULL and must not block. */
    bool (*gone)(void *arg, uint32_t stream);
    /* Reports that the call carried a valid token. The worker calls this before the handler runs.
     * It may be NULL and must not block. */
    void (*known)(void *arg, const struct kl_caller *caller);
    /* If set, kl_dispatch_message() may deliver a successful answer here, without packing it, in
     * place of `reply`. The answer is borrowed. */
    void (*succeeded)(void *arg, const struct kl_answer *answer);
};

enum { KL_TOKEN_DIGEST_LEN = 32 };

/* The header fields of a call, which is everything except its request message. They stay valid
 * until the call ends. */
struct kl_call_head {
    const char *method;         /* For example "/kluis.v1.Secrets/Set"; never NULL. */
    const char *authorization;  /* "Bearer TOKEN", or NULL if the call has none. */
    struct kl_bytes request_id; /* KL_ID_LEN bytes; required for writes. */
    uint32_t deadline_ms;       /* Counted from arrival; 0 means KL_DEADLINE_DEFAULT_MS. */
    /* Cluster time after which a write is not applied; 0 derives it from the deadline. */
    uint64_t expires_ms;
    Kluis__V1__Consistency consistency;
    uint32_t max_age_ms; /* Maximum age of a stale read; 0 means no limit. */
    /* The next three are set only when a node calls on behalf of a client, and are NULL otherwise. */
    const char *remote;   /* The client's address, used instead of the node's. */
    const char *audience; /* The audience that the token must have; NULL means KL_AUDIENCE. */
    const char *caller;   /* The client's name, which a witness gets instead of its token. */
    /* The client has asked for the call to be forwarded to the leader. `payload` is then the packed
     * request, unless the call came from a node. */
    bool forward;
    struct kl_bytes payload;
    bool decline_emergency; /* The caller wants an offer instead of an emergency read. */
    bool allow_follower;    /* A follower may serve the call; see follower.c. */
    bool token_only;        /* The call only checks its token; see token_check.h. */
    /* The SHA-256 digest of the bearer token, or NULL. Only the gateway of this node sets it, with
     * `audience`, so that the token is hashed once. The dispatcher then remembers a valid token. */
    const uint8_t *token_digest;
};

/* The answer to a call. All pointers are borrowed while the answer is being sent. Errors from
 * admission and from the sweeper have only `status` and `server_time_ms`. */
struct kl_answer {
    enum kl_status status;
    uint64_t server_time_ms;
    const ProtobufCMessage *response; /* For KL_OK only. */
    /* After packing a large response, the front end may rewind the call's arena to this mark, so
     * that the response is not in memory twice. */
    struct kl_arena *arena;
    struct kl_arena_mark before_response;
    /* An empty buffer for packing the response; the worker clears it afterwards. It holds at most
     * KL_MESSAGE_MAX bytes, which is too small for a backup in base64. */
    struct kl_buf *scratch;
    uint64_t node_id; /* Id of the node that answers. */
    const char *region;
    uint64_t age_ms; /* Age of the state that a stale read or an emergency read saw. */
    bool emergency;  /* The answer is an emergency read; see emergency.h. */
    bool by_follower, followers_serve; /* As in the Reply message. */
    /* The remaining members describe an error. */
    enum kl_reason reason;
    const char *field; /* The offending request field; NULL or "" if there is none. */
    const char *explanation;
    bool hint; /* True if the next three members name a node to try instead. */
    uint16_t group;
    uint64_t leader_id;
    const char *leader_address; /* NULL if the address is unknown. */
    bool can_forward;           /* This node would forward the call if the client asked for that. */
    bool emergency_offered;     /* This node would answer if the call accepted an emergency read. */
    /* The packed reply of the node to which the call was forwarded. If it is not empty, it is sent
     * as it is. */
    struct kl_bytes relayed;
};

/*
 * A front end decodes calls and encodes answers for one wire format. It gets state_size bytes of
 * zeroed, maximally aligned state for each call, and allocates from the call's arena. An error from
 * open, check or request ends the call with that status; these functions name the offending field
 * with kl_call_field().
 */
struct kl_front_end {
    size_t state_size;
    /* Returns the deadline_ms in a raw call, or 0 if it has none. It runs before the call is queued
     * and must be cheap. [any; never blocks] */
    uint32_t (*deadline_ms)(const struct kl_origin *origin, struct kl_bytes body);
    /* Returns the value of the metadata entry `key` in a raw call, borrowed and possibly empty. The
     * same rules apply. This member may be NULL. */
    struct kl_bytes (*metadata)(struct kl_bytes body, const char *key);

    /* Fills in `head` and may wipe `body`. The call's worker runs open, check and request in this
     * order. None of them may borrow from origin->arg, which can be freed as soon as the call is
     * answered. */
    enum kl_status (*open)(void *state, const struct kl_origin *origin, struct kl_buf *body,
                           struct kl_call *call, struct kl_call_head *head);
    /* Checks that the call is well-formed and not too large for call->route, which is known by now.
     * It may add to `head`. This member may be NULL. */
    enum kl_status (*check)(void *state, struct kl_call *call, struct kl_call_head *head);
    /* Decodes the request into call->request, a message of the method's type, once the caller is
     * authorized. The memory used must be bounded by the size of the input. Strings are never NULL,
     * and a string with a zero byte is refused. This also runs for the audit record of a small
     * denied call; then only call->route and call->arena are set. */
    enum kl_status (*request)(void *state, struct kl_call *call);

    /*
     * Packs and sends the answer, on any thread and without blocking. Returns KL_OK if it was sent,
     * which must always be so for an error. Any other status means that the response could not be
     * packed and nothing was sent; the dispatcher then calls again with that status as the answer.
     */
    enum kl_status (*answer)(const struct kl_origin *origin, struct kl_answer *answer);
};

/*
 * Submits n calls from a front end, with one worker wake-up for a burst. It takes ownership of the
 * raw calls in `bodies` and wipes them later; only the front end parses them. Each call is answered
 * exactly once, on any thread, by its deadline. [any thread; never blocks]
 */
void kl_dispatch_calls(struct kl_dispatch *d, const struct kl_front_end *front,
                       struct kl_buf *bodies, const struct kl_origin *origins, size_t n);

/* Submits a call that was made in this process, without packing it. The head and the request are
 * copied before this function returns. On KL_OK, origin->reply receives one packed Reply, as it
 * does from another node. Fails with KL_TOO_LARGE or KL_NO_MEMORY. [any thread; never blocks] */
KL_MUST_USE enum kl_status kl_dispatch_message(struct kl_dispatch *d,
                                               const struct kl_origin *origin,
                                               const struct kl_call_head *head,
                                               const ProtobufCMessage *request);

/* Chooses another node that serves the group `id`, for a group of which this node has no replica.
 * It prefers fit nodes, then connected ones, and among them those in the group's home region. The
 * node may not be the leader but knows the leader. Returns 0 if there is none. [any] */
uint64_t kl_find_member(const struct kl_node_view *node, uint16_t id);

/* ---- load ---- */

/* The limits that the callers of a node share. */
enum kl_shared_limit {
    KL_SHARED_CALLS,       /* Calls in progress. */
    KL_SHARED_MEMORY,      /* Bytes of requests and replies. */
    KL_SHARED_EVENT_WAITS, /* Calls that wait for events. */
    KL_SHARED_FORWARDING,  /* Calls that are being forwarded to a leader. */
    KL_SHARED_SLOW_CALLS,  /* Places in the queue for a concurrency slot. */
    KL_SHARED_RATE,        /* Calls in 10 s; see throttle.h. */
    KL_SHARED_CONNECTIONS,
    KL_SHARED_AUDIT, /* Audit records of refused calls. */
    KL_SHARED_DISK,  /* The space that remains for urgent changes on a full disk. */
    KL_SHARED_LIMITS
};
/* Returns the static name of a limit in the status, the log and the metrics. */
const char *kl_shared_limit_name(enum kl_shared_limit limit);
/* Notes that a limit was applied to a caller. [any; never blocks for long] */
void kl_dispatch_note_limited(struct kl_dispatch *d, const struct kl_caller *caller,
                              enum kl_shared_limit limit);
/* Logs the principals that have newly been limited. Call it periodically. [any; may block] */
void kl_dispatch_log_limited(struct kl_dispatch *d);
/* Writes the principals that were limited in the last minute as "NAME (LIMIT), ...". Returns false
 * if there are none. [any] */
bool kl_dispatch_list_limited(struct kl_dispatch *d, char *text, size_t size);

struct kl_dispatch_counters {
    uint64_t limited[KL_SHARED_LIMITS]; /* How often each limit was applied to a caller. */
    uint64_t calls, errors, refused, active, reads, writes, slow;
    /* Calls that were held because their vault was frozen, or was between two groups. */
    uint64_t held_frozen, held_switched;
    /* Calls that wait for events now, and calls that could not wait because of the limit. */
    uint64_t event_waits, event_waits_refused;
};
void kl_dispatch_counters(struct kl_dispatch *d, struct kl_dispatch_counters *out);
/* Returns the number of calls that wait for each concurrency slot. out[KL_SLOT_NONE] is the number
 * that wait for a worker. [any] */
void kl_dispatch_waiting(struct kl_dispatch *d, size_t out[KL_SLOTS]);

/* The metrics of one route: a histogram of call durations and a counter for each status. */
struct kl_tally {
    /* For example "Secrets/Set"; "unknown" for calls that ended before their route was found. */
    const char *operation;
    struct kl_histogram duration;
    _Atomic uint64_t answers[KL_STATUSES];
};
/* Returns the metrics of all routes. The array is borrowed, and its counters keep changing.
 * [any] */
const struct kl_tally *kl_dispatch_tallies(const struct kl_dispatch *d, size_t *n);

#endif
