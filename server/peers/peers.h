/*
 * Manages the connections between nodes. Each pair has a control and a bulk connection, dialled by
 * the node with the lower id. They use mutual TLS with the node id in the certificate, and begin
 * with a handshake (kluis.peer.Hello).
 * Raft messages travel in PEER frames. The control connection also carries REQUEST and REPLY
 * frames, with which a node calls another node's Internal service.
 */
#ifndef KL_PEERS_H
#define KL_PEERS_H

#include "common/limits.h"
#include "common/net/net.h"
#include "server/peers/lane.h"
#include "server/runtime/clock.h"

struct kl_peers;

struct kl_peer_address {
    uint64_t node_id;
    const char *address; /* The "host:port" of the node's peer listener. */
};

enum { KL_PEER_SETTINGS_MAX = 16 };
/* Calls in progress to all peers. The gateway and the dispatcher together forward fewer, so that
 * some remain for the cluster's own work. */
enum { KL_PEER_CALLS_MAX = 8192 };

/* The facts that a node reports about itself in the handshake. A member is 0 if the node did not
 * report it. */
struct kl_peer_facts {
    /* The generation of the node's data directory: how often the node has been replaced. */
    uint64_t generation;
    /* The incarnation counter that the node's process found at start-up. This module fills it
     * in. */
    uint64_t incarnation;
    uint32_t level;               /* The highest feature level that the node supports. */
    uint32_t election_timeout_ms; /* The node's configured election timeout. */
    /* The earlier of the expiry times of the node's certificate and its CA. */
    uint64_t certificate_ends_ms;
    /* Digests of the node's cluster-wide settings, indexed by enum kl_setting. */
    uint32_t settings[KL_PEER_SETTINGS_MAX];
    size_t settings_n; /* The number of digests. */
    bool empty;        /* Its data directory was created with --join and has no log entry yet. */
};

/* Describes whether one peer accepts or rejects this process. */
struct kl_peer_stance {
    uint64_t node;
    bool connected; /* True if the peer has accepted a connection with this process. */
    /* For how long the peer has rejected every handshake of ours; 0 if it does not reject us. */
    uint64_t refusing_ms;
};

/* Describes a peer's rejection of this process. Only rejections on connections that this process
 * dialled are reported, because any holder of a cluster certificate could connect to us and claim
 * anything. */
struct kl_peer_refusal {
    uint64_t by_node;
    /* KL_ALREADY_EXISTS: another data directory or process holds our node id. KL_NOT_FOUND: this
     * node was removed. KL_TOO_OLD: our data directory is an old copy, so this process stops all
     * peer communication. */
    enum kl_status status;
    /* The generation that our rejected handshake reported, which may be outdated by now. */
    uint64_t generation;
    const char *why;
    const struct kl_peer_stance
        *words; /* The current stance of every peer whose address is known. */
    size_t words_n;
};

/* Returns true if enough peers reject this process that it should exit. That takes at least two
 * peers and more than half of all, or else one peer that has rejected it for KL_PEER_WORD_MS while
 * no other is connected. */
bool kl_peers_outvoted(const struct kl_peer_stance *words, size_t n);

struct kl_peers_options {
    const char *cluster; /* Must stay valid until kl_net_free(). */
    uint64_t node_id;
    uint8_t data_uuid[KL_ID_LEN];
    const char *listen;                  /* The "host:port" on which to accept peer connections. */
    const struct kl_peer_address *peers; /* All nodes in the configuration, including this one. */
    size_t peers_n;
    struct kl_net *net;
    struct kl_tls *tls; /* A TLS context of kind KL_TLS_PEER. */
    void *ctx;
    const struct kl_clock *clock;
    /* Receives a PEER frame from an authenticated node. It runs on an nng thread, so it must only
     * queue the work. `message` is borrowed. */
    void (*on_message)(void *ctx, uint64_t from_node, uint16_t group, struct kl_bytes message);
    /* Receives a complete request (kluis.v1.Call) from a node. Send the reply with kl_conn_send()
     * on `conn`. */
    void (*on_request)(void *ctx, uint64_t from_node, struct kl_conn *conn, uint32_t stream,
                       struct kl_bytes call);
    /* Called when the control connection to a node is established or lost. */
    void (*on_peer)(void *ctx, uint64_t node, bool connected);
    /* Returns KL_OK if `uuid` is the node's registered data directory. Any other status rejects the
     * connection; KL_NOT_FOUND means that the node was removed. The callback may write a reason to
     * `why`; otherwise a default for the status is sent. */
    enum kl_status (*check_uuid)(void *ctx, uint64_t node, const uint8_t uuid[KL_ID_LEN],
                                 const struct kl_peer_facts *facts, char *why, size_t why_len);
    /* Fills in the facts that our handshakes report; may be NULL. It is called often, on any
     * thread, and must not block. */
    void (*facts)(void *ctx, struct kl_peer_facts *own);
    /* Called each time a peer rejects this process. Returns false if the rejection should be
     * ignored, as when a removed node still runs at its old address. */
    bool (*on_refused)(void *ctx, const struct kl_peer_refusal *refusal);
    /* Writes a packed kluis.peer.Introduction for `node`, which has a certificate of this cluster
     * (server/peers/introduction.h), or returns an error and may write a reason to `why`. It runs
     * on an nng thread, and may be NULL. */
    enum kl_status (*introduce)(void *ctx, uint64_t node, struct kl_buf *out, char *why,
                                size_t why_len);
    /* Writes the answer to kl_peers_ask_recoveries() for `node`. It runs on an nng thread, and may
     * be NULL. */
    enum kl_status (*prove_recoveries)(void *ctx, uint64_t node, struct kl_bytes nonce,
                                       struct kl_buf *out);
    /* The directory that holds the incarnation counters (server/peers/peers_incarnation.h); NULL
     * disables them. Borrowed during kl_peers_new(). */
    const char *data_dir;
    uint32_t election_timeout_ms;
    /* Returns a value that changes whenever the node has voted or stored log entries. A dedicated
     * thread polls it many times a second until kl_peers_stop(). */
    uint64_t (*progress)(void *ctx);
};

/* Starts listening for peers and dialling them. If the previous process on this data directory had
 * a longer election timeout, this blocks until its lease promises have expired. Returns
 * KL_FORBIDDEN if the incarnation file in data_dir exists but cannot be used. */
KL_MUST_USE enum kl_status kl_peers_new(const struct kl_peers_options *options,
                                        struct kl_peers **out, char *err, size_t err_len);
/* Closes every connection, fails every call in progress, and waits until no callback runs. Later
 * sends are dropped, so the groups can then be closed. Idempotent; must not be called from a
 * callback. */
void kl_peers_stop(struct kl_peers *peers);
/* Stops `peers` if necessary, and frees it. Call it before kl_net_free(). Accepts NULL. */
void kl_peers_free(struct kl_peers *peers);
/* Returns the port of the peer listener, which is useful when options.listen says port 0. Returns 0
 * if there is no listener. */
uint16_t kl_peers_port(const struct kl_peers *peers);

/* Adds a node that joined after start-up, so that it is dialled from now on. Does nothing if its
 * address is already known. Returns KL_EXHAUSTED if the peer table is full, or KL_NO_MEMORY.
 * Thread-safe. */
KL_MUST_USE enum kl_status kl_peers_add_node(struct kl_peers *peers, uint64_t node,
                                             const char *address);
/* Closes the connections to a node and stops dialling it. check_uuid decides whether it may connect
 * again. Thread-safe. */
void kl_peers_drop_node(struct kl_peers *peers, uint64_t node);
/* Closes the connections to a node but keeps dialling it, so that check_uuid decides again.
 * Thread-safe. */
void kl_peers_reconnect(struct kl_peers *peers, uint64_t node);

/* Sends a packed kluis.peer.Message to a node. The message is dropped if there is no connection or
 * its queue is full. Thread-safe. */
void kl_peers_send(struct kl_peers *peers, uint64_t to_node, uint16_t group, enum kl_lane lane,
                   struct kl_bytes message);
bool kl_peers_connected(struct kl_peers *peers, uint64_t node);
/* Marks a peer's data directory as an old copy, which its reply to a message sent at asked_us
 * (monotonic) has revealed. The peer is disconnected, and every process on that directory is
 * then rejected with KL_TOO_OLD. Does nothing if the peer has reconnected since asked_us.
 * Thread-safe. */
void kl_peers_outdated(struct kl_peers *peers, uint64_t node, uint64_t asked_us);
/* Returns the election timeout in the node's last handshake, or 0 if it is unknown. Thread-safe. */
unsigned kl_peers_timeout_ms(struct kl_peers *peers, uint64_t node);

/* kl_peers_call() calls a method on another node, authenticated as this node. This callback then
 * runs once, on another thread, with a borrowed, packed kluis.v1.Reply, or with an error status and
 * an empty reply. KL_CLOSED, returned at once or passed as the status, means that there is no
 * connection or the node has been silent for 1.5 s. Thread-safe. */
typedef void (*kl_peer_reply_fn)(void *arg, enum kl_status status, struct kl_bytes reply);
KL_MUST_USE enum kl_status kl_peers_call(struct kl_peers *peers, uint64_t to_node,
                                         struct kl_bytes call, unsigned timeout_ms,
                                         kl_peer_reply_fn fn, void *arg);
/* Fails the calls that wait for this node with KL_CLOSED, on the calling thread. Thread-safe. */
void kl_peers_abandon_calls(struct kl_peers *peers, uint64_t node);

#endif
