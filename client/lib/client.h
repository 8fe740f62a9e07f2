/*
 * Declares the internals of a client: its known nodes, its connections (struct kl_connection), and the
 * routing and retrying of calls. Requests and replies are in request.h.
 *
 * One lock per client protects everything that is not marked otherwise. Functions of common/net and
 * application callbacks are never called with that lock held. Instead, such work is queued in a
 * struct kl_work under the lock, and kl_work_run() performs it afterwards. OpenSSL is not called with
 * the lock held either, and only between kl_fork_block() and kl_fork_unblock().
 *
 * A call goes through these states (call.c, attempt.c):
 *
 *      start -> QUEUED (connection is opening, or is full) -> SENT -> DONE
 *                 ^                                            |
 *                 +------------- PAUSED (back-off) <-----------+
 */
#ifndef KL_CLIENT_CLIENT_H
#define KL_CLIENT_CLIENT_H

#include "client/lib/dispatch.h"
#include "client/lib/request.h"
#include "common/net/net.h"
#include "common/net/socket_transport.h"
#include "common/os/fork.h"

#include <pthread.h>
#include <stdatomic.h>

#define KL_CLIENT_BUCKETS 1024 /* hash buckets for a connection's calls; a power of two */

#define KL_CLIENT_NO_SPACE_MAX 6 /* attempts after KL_NO_SPACE, one second apart */
#define KL_NO_GROUP            UINT32_MAX

struct kl_connection;
struct kl_client_token;
struct kl_login;
struct kl_trace;
struct kl_trust;

/* ---------------------------------------------------------------- calls */

enum kl_call_state { KL_CALL_QUEUED, KL_CALL_SENT, KL_CALL_PAUSED, KL_CALL_DONE };

struct kl_call {
    struct kl_notice notice; /* queues the ended call for the application's event loop */

    /* These members are set when the call starts and are read without the lock. */
    atomic_uint refs;
    char method[KL_METHOD_MAX + 1];
    unsigned method_flags;
    bool write;
    bool internal;
    bool calls_back;
    bool login;
    bool waits;
    bool for_cache;
    bool expensive;         /* It is a key operation that may go to a follower; see spread.c. */
    bool anybody;           /* The method needs no token. */
    struct kluis_read read; /* never KLUIS_READ_DEFAULT */
    uint8_t request_id[KL_ID_LEN];
    struct kl_buf payload;
    uint64_t began_us;    /* on the monotonic clock */
    uint64_t deadline_us; /* on the monotonic clock */
    uint64_t expires_ms;  /* sent as Call.expires_ms; 0 = unknown; changes only between attempts */
    atomic_bool forward;  /* sent as Call.forward; changes only between attempts */
    atomic_bool declines_emergency; /* sent as Call.decline_emergency; changes likewise */
    atomic_bool allows_follower;    /* sent as Call.allow_follower; changes likewise */
    char key[KL_ROUTE_KEY_MAX];
    /* The only endpoint that the call may use, or -1. With `nodes`, it changes under the lock. */
    int pinned;
    char *nodes; /* owned; NULL, or the only addresses to ask, separated by commas */
    kl_call_fn done;
    void *arg;

    /* The client's lock protects the following members. */
    enum kl_call_state state;
    struct kl_connection *connection; /* the connection, while QUEUED or SENT */
    uint32_t stream;                  /* the stream number, while SENT */
    struct kl_call *next, *prev;
    uint64_t wake_us; /* when the timer fires: at the deadline or after a pause */
    size_t heap_at;   /* index in the client's heap */
    int hint;         /* the endpoint to try next, or -1 */
    int avoid;        /* the endpoint that failed last, or -1 */
    int sought;       /* the redirect's endpoint, while `relay` can forward instead; or -1 */
    int relay;        /* the endpoint that sent that redirect */
    uint64_t tried;   /* a bit for each endpoint that was tried in this round */
    unsigned hops;    /* attempts since the last pause */
    unsigned pauses;
    int offer;                /* the first endpoint that offered an emergency read, or -1 */
    uint64_t searched;        /* a bit for each endpoint that was asked since that offer */
    uint64_t search_until_us; /* The search waits for new connections until this time. */
    uint64_t attempt_us;      /* when the last attempt began */
    size_t nodes_at;          /* offset in `nodes` of the address to ask next */
    unsigned changed_n;
    unsigned no_space_n;
    bool at_follower; /* The last attempt went to a follower in place of the leader. */
    bool renewed;     /* expires_ms was recomputed after the cluster's time jumped. */
    bool unknown;     /* An attempt may have applied the write without a reply reaching us. */
    struct kl_client_token *token; /* the token of the last attempt (retained), or NULL */
    unsigned refusals;             /* how often a node has refused the call's token */
    uint64_t refused_us;           /* when that first happened */
    uint64_t waiting_us;           /* since when the call waits for a new token; 0 = it does not */
    struct kl_trace *trace;        /* owned; NULL if tracing is off */

    /* The result of the last attempt. It is final once the call is DONE. */
    enum kl_status status;
    struct kl_failure failure;
    bool refused; /* The status is an error that a node returned, not one of the client. */
    Kluis__V1__Reply *reply;
};

/* ---------------------------------------------------------------- connections */

struct kl_call_list {
    struct kl_call *first, *last;
};

struct kl_connection {
    atomic_uint refs; /* held by common/net until on_close, and by queued work */
    struct kluis_client *client;
    int endpoint;
    char address[KL_CLIENT_ADDRESS_MAX];
    char host[KL_CLIENT_ADDRESS_MAX]; /* the host that the node's certificate must name */
    struct kl_assembler *assembler;   /* joins frames into replies; used only by on_frames */

    struct kl_connection *next, *prev; /* in client->connections */
    struct kl_conn *conn;              /* retained; NULL until dialled */
    struct kl_dial dial;               /* set by on_close */
    bool open;                         /* The TLS handshake is complete. */
    bool leaving;                      /* takes no new calls, after GOAWAY or a failure */
    bool closed;                       /* on_close has run. */
    bool introduced; /* A request was started to authenticate this standby connection. */
    bool awaited;    /* a call was sent, and nothing has arrived since */
    bool overtaken;  /* It was slow to open, and its calls wait for another dial of the address. */
    unsigned withdrawals; /* kl_trust.withdrawals of the CAs that checked the node */
    unsigned redials;     /* the number of slow dials that this one has overtaken */
    uint64_t opened_us;   /* when it opened */
    uint64_t unfit_us;    /* since when its node has been unable to serve calls; 0 = it serves */
    uint32_t last_stream;
    unsigned sent_n;
    unsigned waiting_n;   /* the number of sent calls that wait for events */
    unsigned expensive_n; /* the number of sent calls that are expensive */
    struct kl_call_list buckets[KL_CLIENT_BUCKETS]; /* SENT calls, hashed by stream number */
    struct kl_call_list queue;                      /* QUEUED calls, oldest first */
    uint64_t heard_us;  /* when data last arrived, or the wait for a reply began */
    uint64_t pinged_us; /* when the unanswered PING was sent; 0 = none */
};

struct kl_endpoint {
    char address[KL_CLIENT_ADDRESS_MAX]; /* "host:port" */
    char host[KL_CLIENT_ADDRESS_MAX];
    bool configured;
    unsigned pins;                    /* the number of calls that are pinned to this endpoint */
    struct kl_connection *connection; /* the connection for new calls, or NULL */
    uint64_t blocked_until_us;        /* The endpoint is not tried before this time. */
    unsigned failures;                /* consecutive failures to connect */
    unsigned rejections;              /* consecutive connections that failed for a certificate */
    bool hopeless; /* Retrying is useless: the certificate is untrusted or this is a peer port. */
    bool told;     /* The kluis_on_waiting() callback has reported this outage. */
    bool doubted;  /* The node is suspected to be down; see kl_route_choose(). */
    uint64_t used; /* client->uses when the endpoint was last chosen, for eviction */
    char region[KL_LOCATION_MAX + 1]; /* from node discovery; "" = unknown */
    bool witness;                     /* The node is a witness and serves no vaults. */
    bool kept;                        /* This endpoint has its region's standby connection. */
    uint64_t kept_us;                 /* when it was last dialled as a standby connection */
    bool lost;             /* The node cannot serve calls and should be asked for the node list. */
    uint64_t lost_us;      /* when `lost` was last set; 0 = never */
    bool missed;           /* The last dial failed or was slow. */
    bool passed_over;      /* A search for a leader has waited for this endpoint in vain. */
    bool named;            /* Another node has named this address as the leader's. */
    bool shared;           /* Several nodes have this address, so it is that of a load balancer. */
    uint64_t patient_us;   /* Until this time, a PONG may take the whole KL_CLIENT_PONG_MS. */
    uint64_t opening_us;   /* how long its last connection took to open; 0 = none has opened */
    uint64_t reconnect_us; /* kl_reach_unfit() keeps the connection until this time. */
    uint64_t node_id;      /* from node discovery; valid while `region` is known */
    uint64_t served_us;    /* when it last served an expensive call */
    uint64_t serving_us;   /* the moving average of the duration of those calls; 0 = unknown */
};

/* ---------------------------------------------------------------- client */

/* Describes the followers of one vault for spread.c. The masks have a bit for each endpoint. */
struct kl_spread {
    const struct kl_endpoint *leader; /* NULL unless it has said that its followers serve */
    uint64_t proven;                  /* These have served a call since they were last excluded. */
    uint64_t on_trial;                /* These are not proven, and have a call in progress. */
    uint64_t excluded;                /* These get no calls before excluded_until_us. */
    uint64_t excluded_until_us;
    uint64_t backoff_us; /* the length of the last exclusion */
};

struct kl_route_entry {
    char key[KL_ROUTE_KEY_MAX];
    int endpoint;                /* the cached leader, used while the group is unknown */
    uint32_t group;              /* the vault's Raft group; KL_NO_GROUP = unknown */
    uint64_t emergency_until_us; /* Calls accept emergency reads at once until this time. */
    struct kl_spread spread;
};

struct kluis_client {
    struct kl_net *net;
    struct kl_fork_watch fork;
    bool inherited;         /* This process got the client through fork(). Read without the lock. */
    atomic_uint references; /* the running public functions, plus one until kluis_close() returns */
    uint32_t timeout_ms;
    bool no_wait;
    struct kluis_read read; /* never KLUIS_READ_DEFAULT */

    pthread_mutex_t lock;
    pthread_cond_t timer_wake;
    pthread_t timer;
    bool timer_runs;
    uint64_t timer_at_us;          /* when the timer thread's current sleep ends */
    struct kl_client_token *token; /* the token for new attempts, or NULL */
    struct kl_login *login;        /* renews the token; NULL for a fixed token */
    struct kl_trust *trust;        /* the CAs for new connections */
    uint64_t trust_checked_us;
    bool closing;
    size_t active;         /* unfinished calls, plus threads inside kl_call_start() */
    struct kl_call *ended; /* ended calls whose callbacks the timer thread must run */
    uint64_t started;      /* the total number of calls started */

    struct kl_notices notices;      /* the queue of dispatch.c */
    struct kl_follower *followers;  /* the list of vaults/follow.c */
    struct kl_cache *_Atomic cache; /* NULL until kluis_cache_enable() */

    struct kl_call **heap; /* a min-heap of all unfinished calls, ordered by wake_us */
    size_t heap_n, heap_cap;

    struct kl_connection *connections;
    struct kl_endpoint endpoints[KL_CLIENT_ENDPOINTS_MAX];
    int endpoints_n;
    bool brief;
    bool forwarding;         /* Calls ask to be forwarded to the leader; see reach.c. */
    bool keeps;              /* There are standby connections for the timer thread to maintain. */
    uint64_t answered;       /* the number of application calls that succeeded */
    uint64_t answered_asked; /* `answered` at the time of the last node discovery */
    uint64_t asked_us;
    uint64_t discovered_us; /* when the last node discovery ended */
    int favourite;          /* the endpoint that answered last, or -1 */
    int next_try;           /* the round-robin position in `endpoints` */
    uint64_t uses;
    struct kl_route_entry routes[KL_CLIENT_ROUTES_MAX];
    int leaders[KL_GROUPS_MAX]; /* each Raft group's cached leader endpoint, or -1 */
    uint64_t random;

    unsigned overlaps;          /* the overlapping key operations in this period; see spread.c */
    uint64_t overlaps_until_us; /* the end of that period */
    uint64_t busy_until_us;     /* Key operations are spread until this time. */

    bool emergency_seen;        /* see kluis_emergency_seen() */
    int64_t emergency_as_of_ms; /* the monotonic time up to which those answers were current */
    bool guards_writes;         /* see kluis_emergency_guard_writes() */

    kluis_waiting_fn waiting; /* the kluis_on_waiting() callback, or NULL */
    void *waiting_arg;
    kluis_trace_fn tracing; /* the kluis_on_trace() callback, or NULL */
    void *tracing_arg;

    atomic_llong server_ahead_ms; /* server time minus our monotonic time */
    atomic_bool server_time_known;
    /* Increases before the client makes calls as a different principal. */
    atomic_uint principal_version;
};

uint64_t kl_client_now_us(void);
/* For a public call made of several RPCs: the first function returns its monotonic deadline, and
 * the second the milliseconds left until then (at least 1). */
uint64_t kl_client_until_us(const struct kluis_client *client, uint32_t timeout_ms);
uint32_t kl_client_left_ms(uint64_t until_us);
/* Returns a non-cryptographic random number (xorshift64*). The caller holds the lock. */
uint64_t kl_client_random(struct kluis_client *client);
/* Returns an exponential backoff with jitter, so that clients that failed together do not retry
 * together. The caller holds the lock. */
uint64_t kl_client_backoff_us(struct kluis_client *client, unsigned doublings);

/* ---- work that must run without the lock ---- */

struct kl_send {
    struct kl_call *call;             /* holds a reference */
    struct kl_connection *connection; /* holds a reference */
    uint32_t stream;
    struct kl_client_token *token; /* holds a reference; NULL = send no token */
};
struct kl_work {
    bool foreign; /* On an application thread, callbacks are left to the timer thread. */
    size_t sends_n, cancels_n, ends_n, connections_n;
    struct kl_send sends[KL_CLIENT_BATCH_MAX];
    struct kl_send cancels[KL_CLIENT_BATCH_MAX]; /* streams to cancel; `call` is NULL in these */
    struct kl_call *ends[KL_CLIENT_BATCH_MAX];   /* ended calls, with the client's reference */
    struct {
        enum kl_connection_do { KL_CONNECTION_DIAL, KL_CONNECTION_PING, KL_CONNECTION_CLOSE } what;
        struct kl_connection *connection; /* holds a reference */
    } connections[KL_CLIENT_BATCH_MAX];
};
void kl_work_init(struct kl_work *work);
bool kl_work_empty(const struct kl_work *work);
/* Returns true if the batch may lack room for another call's work, so it must be run first. */
bool kl_work_full(const struct kl_work *work);
/* Performs the queued work and any work that results from it. The caller must not hold the lock. */
void kl_work_run(struct kluis_client *client, struct kl_work *work);
/* Releases the lock, runs the work and takes the lock again. The batch is empty afterwards. */
void kl_work_flush(struct kluis_client *client, struct kl_work *work);
void kl_work_send(struct kl_work *work, struct kl_connection *connection, struct kl_call *call);
void kl_work_connection(struct kl_work *work, struct kl_connection *connection,
                        enum kl_connection_do what);
/* Subtracts n finished calls or threads from client->active. The caller must not hold the lock. */
void kl_client_leave(struct kluis_client *client, size_t n);

/* ---- call.c ---- */

/* Returns the cluster time (Unix milliseconds) after which a write with this timeout must not be
 * applied, or 0 if the cluster's time is not known yet. */
uint64_t kl_call_expiry(struct kluis_client *client, uint64_t now_us, uint32_t timeout_ms);
void kl_call_retain(struct kl_call *call);
void kl_call_release(struct kl_call *call);
/* Frees a call of an inherited client, whatever references the parent's threads had. */
void kl_call_discard(struct kl_call *call);
/* Makes the call's next attempt use the client's current token. The caller holds the lock. */
void kl_call_show(const struct kluis_client *client, struct kl_call *call);

/* ---- attempt.c: retries; the caller holds the lock for all of these ---- */

/* Chooses an endpoint and queues the call there, or pauses it. */
void kl_attempt(struct kluis_client *client, struct kl_call *call, struct kl_work *work);
/*
 * Handles an attempt that failed without a reply; the call is already off its connection.
 * KL_UNAVAILABLE means that the connection ended, and other statuses are local failures. `sent`
 * says that the node may have received the request.
 */
void kl_attempt_lost(struct kluis_client *client, struct kl_call *call, int endpoint,
                     enum kl_status status, enum kl_reason reason, bool sent, const char *why,
                     struct kl_work *work);
/* Handles a node's reply by ending or retrying the call. Takes over the reply. */
void kl_attempt_replied(struct kluis_client *client, struct kl_call *call, int endpoint,
                        Kluis__V1__Reply *reply, struct kl_work *work);
/* Handles the call's timer, which fires at its deadline, at the end of a pause, or when it has
 * waited long enough for a connection to the leader. */
void kl_attempt_timer(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                      struct kl_work *work);
/* Ends the call and queues its callback. Takes over `reply`, which is NULL unless the status is
 * KL_OK. */
void kl_attempt_end(struct kluis_client *client, struct kl_call *call, enum kl_status status,
                    Kluis__V1__Reply *reply, struct kl_work *work);

/* ---- route.c: addresses and leaders; all but kl_endpoint_split() need the lock ---- */

/* Copies the host from "host:port" or "[v6]:port". Returns KL_INVALID_ARGUMENT for other input. */
KL_MUST_USE enum kl_status kl_endpoint_split(const char *address, char *host, size_t host_len);
/* Returns the endpoint index of an address. A new address is added, evicting an unused discovered
 * one if necessary. Returns -1 if the address is invalid or there is no room. */
int kl_route_endpoint(struct kluis_client *client, const char *address, bool configured);
/*
 * Returns the endpoint for the call's next attempt, or -1 if none may be tried before *at_us.
 *
 * If a node goes silent or a dial hangs, its whole region may be down. All nodes of that region are
 * then suspected (`doubted`), each until it responds itself. A refused or closed connection does
 * not count as silence. While there is a connection to a node that is neither suspected nor a
 * witness, only calls that are pinned to a suspected node use it. If a suspected node would have
 * been chosen, it is returned in *ask for the caller to probe with kl_connection_ask(). Otherwise *ask is
 * -1.
 */
int kl_route_choose(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                    uint64_t *at_us, int *ask);
/* kl_route_silent() marks an endpoint and its region as suspected to be down. kl_route_alive()
 * clears the mark for one endpoint. */
void kl_route_silent(struct kluis_client *client, int endpoint);
void kl_route_alive(struct kluis_client *client, int endpoint);
/* Returns the key's entry in the leader cache, or NULL. */
struct kl_route_entry *kl_route_find_entry(struct kluis_client *client, const char *key);
/* Returns the endpoint of the key's cached leader, or -1. */
int kl_route_leader(struct kluis_client *client, const char *key);
void kl_route_good(struct kluis_client *client, const char *key, int endpoint);
void kl_route_hint(struct kluis_client *client, const char *key, uint32_t group, int endpoint);
void kl_route_bad(struct kluis_client *client, const char *key, int endpoint);

/* ---- reach.c: load balancers and forwarding; the caller holds the lock for all of these ---- */

/* Returns true if each connection to the endpoint may lead to a different node. */
bool kl_reach_may_be_balancer(const struct kl_endpoint *e);
/* Returns true if a call that is free to choose may wait for this endpoint. */
bool kl_reach_callable(const struct kluis_client *client, int endpoint);
/* Returns true if the endpoint may be a load balancer, and calls have no other endpoint. */
bool kl_reach_is_only_way(const struct kluis_client *client, int endpoint);
/* Record that a connection to the endpoint has opened, or that a dial failed or is slow. */
void kl_reach_opened(struct kluis_client *client, int endpoint);
void kl_reach_missed(struct kluis_client *client, int endpoint);
/* Returns true if a redirected call should not wait for a connection to this endpoint. */
bool kl_reach_in_doubt(const struct kluis_client *client, int endpoint);
/* Dials the endpoint in the background if its backoff has passed. `urgent` selects the short
 * backoff, for a call that cannot be served otherwise. */
void kl_reach_probe(struct kluis_client *client, int endpoint, bool urgent, struct kl_work *work);
/* Starts forwarding, and directs the call's next attempt to the endpoint `relay`. */
void kl_reach_forward(struct kluis_client *client, struct kl_call *call, int relay);
/* Returns how long a dial may take, judging by the last connection to this endpoint. */
uint64_t kl_reach_dial_us(const struct kl_endpoint *e);
/* Returns how long a redirected call waits for a connection before it is forwarded. */
uint64_t kl_reach_patience_us(const struct kluis_client *client, const struct kl_call *call,
                              uint64_t now_us);
/* Notes that `relay` has forwarded a call with this cache key to the leader at `address`. */
void kl_reach_forwarded(struct kluis_client *client, const char *key, int relay,
                        const char *address, struct kl_work *work);
/* Notes that the endpoint's node could not serve the call, and gives up the connection if another
 * one may lead to a better node. `lasting` says that waiting for an election will not help. */
void kl_reach_unfit(struct kluis_client *client, const struct kl_call *call, int endpoint,
                    bool lasting, struct kl_work *work);

/* ---- spread.c: key operations on followers; the caller holds the lock for all of these ---- */

/* Returns the endpoint for an attempt: the one that kl_route_choose() gave, or a follower. */
int kl_spread_choose(struct kluis_client *client, struct kl_call *call, int endpoint,
                     struct kl_work *work);
/* Returns the time at which a call that waits for this follower goes to the leader instead. */
uint64_t kl_spread_recall_us(const struct kl_call *call, const struct kl_endpoint *follower);
/* Excludes the endpoint for the call's vault for some time, if it had the call as a follower. */
void kl_spread_exclude(struct kluis_client *client, const struct kl_call *call, int endpoint);
/* Learns from a reply. Returns false if a follower has failed a call that the leader may serve. */
bool kl_spread_replied(struct kluis_client *client, const struct kl_call *call, int endpoint,
                       const Kluis__V1__Reply *reply, enum kl_status status);

/* ---- transport/emergency.c: emergency reads; the caller holds the lock for all of these ---- */

/* Decides whether a new call declines emergency reads at first. */
void kl_emergency_begin(struct kluis_client *client, struct kl_call *call);
/* Notes that the endpoint has offered an emergency read, which starts a search for a leader. */
void kl_emergency_offered(struct kluis_client *client, struct kl_call *call, int endpoint);
/* Directs the next attempt of a call that has an offer. Returns false if the call must first wait
 * until *at_us for connections to open. */
bool kl_emergency_search(struct kluis_client *client, struct kl_call *call, uint64_t *at_us,
                         struct kl_work *work);
/* Notes that the program has received an emergency answer that was age_ms old at at_us. */
void kl_emergency_note(struct kluis_client *client, uint64_t at_us, uint64_t age_ms);
/* Notes the age of a reply that is an emergency read. */
void kl_emergency_answered(struct kluis_client *client, const struct kl_call *call,
                           const Kluis__V1__Reply *reply);

/* ---- transport/connection.c: connections ---- */

/* Sends or queues the call on the endpoint's connection, dialling if needed. The caller holds the
 * lock. */
KL_MUST_USE enum kl_status kl_connection_put(struct kluis_client *client, int endpoint,
                                             struct kl_call *call, struct kl_work *work);
/* Dials an endpoint that has no connection, without queuing a call. The caller holds the lock. */
KL_MUST_USE enum kl_status kl_connection_open(struct kluis_client *client, int endpoint,
                                              struct kl_work *work);
/* Probes the endpoint with a dial or a PING, unless a probe is in progress. The caller holds the
 * lock. */
void kl_connection_ask(struct kluis_client *client, int endpoint, struct kl_work *work);
/* Removes a QUEUED or SENT call from its connection, which may then send the next queued call. The
 * caller holds the lock. */
void kl_connection_take(struct kl_call *call, struct kl_work *work);
/* Returns the call that was sent on this stream, or NULL. The caller holds the lock. */
struct kl_call *kl_connection_find(struct kl_connection *connection, uint32_t stream);
/* Sends up to sends_max queued calls, and closes a retired connection that has no calls left. The
 * caller holds the lock. */
void kl_connection_reconcile(struct kl_connection *connection, size_t sends_max,
                             struct kl_work *work);
/* Handles an overtaken connection that has opened after all: it takes its calls back, or is retired
 * if the other dial was faster. The caller holds the lock. */
void kl_connection_catch_up(struct kl_connection *connection);
/* Stops new calls from using this connection. The caller holds the lock. */
void kl_connection_retire(struct kl_connection *connection);
/* Checks all connections for silence, and lowers *next_us to the time of the next check. The caller
 * holds the lock. */
void kl_connection_sweep(struct kluis_client *client, uint64_t now_us, uint64_t *next_us,
                         struct kl_work *work);
/* Handles a connection that failed to open or has closed: retries its calls elsewhere and releases
 * its initial reference. */
void kl_connection_closed(struct kl_connection *connection, enum kl_status status,
                          const char *reason, bool foreign);
void kl_connection_dial(struct kl_connection *connection, bool foreign);
void kl_connection_ping(struct kl_connection *connection);
void kl_connection_close(struct kl_connection *connection);
void kl_connection_retain(struct kl_connection *connection);
void kl_connection_release(struct kl_connection *connection);
extern const struct kl_conn_handler kl_connection_handler; /* defined in receive.c */

/* ---- regions.c ---- */

/* Returns true if node discovery is due. The caller holds the lock, and releases it to call
 * kl_regions_ask(). */
bool kl_regions_ask_due(struct kluis_client *client, uint64_t now_us);
void kl_regions_ask(struct kluis_client *client);
/* Schedules an immediate request for the node list to an endpoint that cannot serve calls (it is
 * sealed, partitioned or not yet a member), since the client may know no other address. The caller
 * holds the lock. */
void kl_regions_lost(struct kluis_client *client, int endpoint);
/* Returns true and copies an address if that node should be asked for the node list now. This
 * applies after kl_regions_lost(), and to an unused standby connection, which the node would close
 * unless a request authenticates it. The caller holds the lock, and releases it to call
 * kl_regions_introduce(). */
bool kl_regions_introduce_due(struct kluis_client *client, char address[KL_CLIENT_ADDRESS_MAX]);
void kl_regions_introduce(struct kluis_client *client, const char *address);
/* Returns the earliest time at which the endpoint may be dialled in the background. */
uint64_t kl_regions_dial_at(const struct kl_endpoint *e);
/* Maintains one connection per region, and lowers *next_us to the time of the next check. Returns
 * false if no region is known. The caller holds the lock. */
bool kl_regions_keep(struct kluis_client *client, uint64_t now_us, uint64_t *next_us,
                     struct kl_work *work);

/* ---- timer.c ---- */

KL_MUST_USE enum kl_status kl_timer_start(struct kluis_client *client);
void kl_timer_stop(struct kluis_client *client);
/* These three add, reschedule and remove a call's timer. The caller holds the lock. */
KL_MUST_USE enum kl_status kl_timer_add(struct kluis_client *client, struct kl_call *call);
void kl_timer_move(struct kluis_client *client, struct kl_call *call, uint64_t wake_us);
void kl_timer_remove(struct kluis_client *client, struct kl_call *call);

/* ---- inherited.c ---- */

/* Arranges for a child process to find `inherited` set and the lock free. */
void kl_inherited_watch(struct kluis_client *client);
/* Returns KL_CLOSED, with a message, if the client has been inherited. */
KL_MUST_USE enum kl_status kl_inherited_check(const struct kluis_client *client);
/* Wipes and frees the calls and connections of an inherited client, without any callback. */
void kl_inherited_discard(struct kluis_client *client);

/* ---- trace.c ---- */

/* Allocates a call's trace, to be freed with kl_free(). Returns NULL if tracing is off or memory is
 * short; the call then runs untraced. The caller holds the lock. */
struct kl_trace *kl_trace_new(const struct kluis_client *client);
/* Records an attempt that ended with a reply, or without one (NULL) because of `why`. `trace` may
 * be NULL. The caller holds the lock. */
void kl_trace_try(struct kl_trace *trace, const struct kl_endpoint *at, enum kl_status status,
                  const Kluis__V1__Reply *reply, const char *why);
/* Records the result and the duration of a finished call in its trace, if it has one. */
void kl_trace_end(const struct kl_call *call);
/* Passes that trace to the trace callback. The caller must not hold the lock. */
void kl_trace_tell(const struct kl_call *call);
/* Hands that trace over to the application's event loop. The caller must not hold the lock. */
void kl_trace_queue(struct kluis_client *client, struct kl_call *call);
/* Queues a kluis_on_waiting() callback for the application's event loop. Returns false if the client
 * has no loop. The caller must not hold the lock. */
bool kl_waiting_queue(struct kluis_client *client, kluis_waiting_fn fn, void *arg,
                      const char *address, const char *why);

/* ---- message.c ---- */

/* Packs the envelope of one attempt. If `token` is NULL, the attempt is sent unauthenticated. */
KL_MUST_USE enum kl_status kl_message_pack(const struct kl_call *call,
                                           const struct kl_client_token *token, uint64_t now_us,
                                           struct kl_buf *out);

/* ---- access/renewal.c: the access token and its renewal ---- */

struct kl_client_token {
    atomic_uint refs;
    uint64_t expires_ms; /* Unix milliseconds on the cluster's clock; 0 = unknown */
    /* What the nodes last said of the token. The client's lock protects it. */
    enum { KL_TOKEN_USABLE, KL_TOKEN_EXPIRED, KL_TOKEN_REVOKED } state;
    size_t size; /* bytes of `text`, including the NUL */
    char text[]; /* "Bearer ..." */
};
/* Allocates a reference-counted token. Returns NULL if memory runs out. */
struct kl_client_token *kl_token_new(const char *token, uint64_t expires_ms);
void kl_token_retain(struct kl_client_token *token); /* Retain and release accept NULL. */
void kl_token_release(struct kl_client_token *token);
/* Returns true if the text can be sent as a bearer token. */
bool kl_token_ok(const char *token);
/*
 * Returns KL_OK if the call can be sent. Otherwise it must wait for a token until *at_us, or, if
 * that is 0, end with the returned status and call->failure. The caller holds the lock.
 */
KL_MUST_USE enum kl_status kl_login_await(struct kluis_client *client, struct kl_call *call,
                                          uint64_t now_us, uint64_t *at_us);
/* Decides what happens to a call whose token a node has refused: it ends, is attempted again with
 * a newer token, or pauses before it uses the same token again. The caller holds the lock. */
enum kl_refused { KL_REFUSED_END, KL_REFUSED_AGAIN, KL_REFUSED_PAUSE };
enum kl_refused kl_login_refused(struct kluis_client *client, struct kl_call *call);
/* Returns true if the cluster has withdrawn the client's access, and has accepted neither a call nor
 * a login since. The caller holds the lock. */
bool kl_login_is_denied(const struct kluis_client *client);
/* Returns the result of a call that is ending with `status` for lack of an accepted token. While
 * the client is denied, a status that suggests an outage becomes KL_UNAUTHENTICATED, also in
 * *failure. The caller holds the lock. */
enum kl_status kl_login_result(const struct kluis_client *client, enum kl_status status,
                               struct kl_failure *failure);
/* Notes that a node has accepted the call's token. The caller holds the lock. */
void kl_login_accepted(struct kluis_client *client, const struct kl_call *call);
/* Returns true if a token request or a check of the credentials' file is due, or lowers *next_us.
 * The caller holds the lock, and releases it to call kl_login_renew(). */
bool kl_login_due(struct kluis_client *client, uint64_t now_us, uint64_t *next_us);
void kl_login_renew(struct kluis_client *client);
/* Frees the token and the credentials when the client closes, after all calls have ended. */
void kl_login_free(struct kluis_client *client);

/* ---- read.c: per-thread read settings and results ---- */

/* Returns the read consistency that applies to this request. */
struct kluis_read kl_read_of(const struct kluis_client *client, const struct kl_request *request);
/* Records which node served a reply, for this thread's kluis_last_served(). */
void kl_read_served(const struct kluis_read *read, const Kluis__V1__Reply *reply);
/* These two split kl_read_served(), for a result that is kept or passed to another thread. */
struct kluis_served kl_read_served_by(const struct kluis_read *read, const Kluis__V1__Reply *reply);
void kl_read_set_served(const struct kluis_served *by);
/* Returns the read consistency of this thread's next public call, without using it up. */
struct kluis_read kl_read_peek(const struct kluis_client *client);

#endif
