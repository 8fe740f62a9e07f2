/*
 * Declares the types and functions that the files in server/peers share.
 * A link is one connection, dialled or accepted. It becomes live, and carries messages, once the
 * other side's Hello has been checked. A peer is another node; it has at most one live link for
 * each channel (lane).
 * One lock guards all state. It may be held while calling common/net, which never calls back
 * synchronously, but not while running a callback of the options or of a call.
 * A rejection is a REPLY frame with stream id 0 whose kluis.v1.Reply gives the reason. The
 * connection is then drained.
 */
#ifndef KL_PEERS_INTERNAL_H
#define KL_PEERS_INTERNAL_H

#include "common/limits.h"
#include "common/net/name_cache.h"
#include "server/peers/peers.h"
#include "server/peers/peers_incarnation.h"

#include "peer.pb-c.h"

#include <nng/nng.h>
#include <nng/supplemental/util/platform.h>
#include <pthread.h>
#include <stdatomic.h>

enum {
    KL_LANES = 2,
    KL_CALL_BUCKETS = 256,
    KL_PEER_WHY_MAX = 200, /* The buffer size for the reason of a rejected handshake. */
    KL_PEER_INCARNATIONS_FRAMES =
        65534, /* The reserved group id that marks frames with a kluis.peer.Incarnation. */
    KL_PEER_INTRODUCTION_FRAMES = 65532, /* The reserved group id of introduction.h. */
    /* After this long without a connection, the node with the higher id dials too. */
    KL_PEER_ALONE_MS = 6000,
    /* A peer is pinged when calls are pending and it has been silent for this long. */
    KL_PEER_ASK_MS = 500,
    /* Pending calls fail when the peer stays silent for this long after a ping. */
    KL_PEER_PONG_MS = 1000,
    /* A peer's rejection expires if it is not repeated within this time. */
    KL_PEER_WORD_MS = 10000,
};

struct kl_peer_link {
    struct kl_peer_link *next; /* The next entry in the list kl_peers.links. */
    struct kl_peers *peers;
    struct kl_peer *peer; /* NULL on an accepted link until its handshake has succeeded. */
    struct kl_conn *conn; /* The link holds a reference to this connection. */
    struct kl_assembler *assembler;
    enum kl_lane lane;
    bool dialed;
    bool open; /* True once the TLS handshake is complete. */
    /* True if the peer's Hello was accepted and this is the newest link of its channel. */
    bool live;
    /* True once the peer's Hello was accepted, even after a newer link has replaced this one. */
    bool handshake_done;
    bool ended; /* True once either side has rejected the link. Later frames are ignored. */
    /* The node id in the peer's certificate; 0 until the TLS handshake is complete. */
    uint64_t node;
    uint64_t instance;
    uint8_t uuid[KL_ID_LEN];
    uint64_t generation; /* The generation of the peer's data directory, as its Hello reported. */
    uint64_t found;      /* The incarnation counter that the peer's process found at start-up. */
    uint32_t timeout_ms; /* The peer's election timeout; 0 if it did not report one. */
    uint64_t told;       /* The generation that we reported in our own Hello. */
    uint64_t opened_ms, heard_ms, pinged_ms;
    uint64_t asked_ms; /* When the first unanswered PING was sent; 0 if none is outstanding. */
    bool silent;       /* True while a PING is overdue. The link then accepts no calls. */
};

struct kl_peer_lane {
    char address[KL_RESOLVED_TEXT_SIZE]; /* The numeric address that was dialled last. */
    size_t dials;                        /* The number of dials since one of them became live. */
    /* The link that this node dialled for the channel, whether or not it is live yet. */
    struct kl_peer_link *dialing;
    struct kl_peer_link *live;
    uint64_t next_dial_ms;
    uint64_t backoff_ms;
    uint64_t down_ms; /* When the channel last lost its live link. */
};

struct kl_peer {
    uint64_t node;
    char *address; /* The peer's address; NULL if unknown, in which case it is not dialled. */
    struct kl_resolved_name resolved; /* The last known numeric forms of `address`. */
    struct kl_peer_lane lanes[KL_LANES];
    uint64_t ups; /* Counts how often the control connection has been established. */
    /* The value of `ups` last reported to on_peer; 0 if the peer was reported as down. */
    uint64_t reported_up;
    /* The id of the PING that checks whether the connected process is still alive, sent when
     * another process claims its node id. */
    uint32_t probe;
    /* When that PING was sent and when it was answered; 0 if it was not. */
    uint64_t probed_ms, answered_ms;
    /* The status of the last logged rejection by and of this peer, or KL_OK. Rejections repeat
     * every second, so only the first is logged as a warning. */
    enum kl_status said_refused, said_refusal;
    /* True if the peer has rejected us, so we dial it ourselves to get a reason that we can
     * trust. */
    bool ask;
    /* When the peer first and last rejected a connection that we dialled; 0 if it has not. */
    uint64_t refused_since_ms, refused_ms;
};

struct kl_peer_call {
    struct kl_peer_call *next;
    struct kl_peer_link *link;
    uint32_t stream;
    uint64_t due_ms;
    kl_peer_reply_fn fn;
    void *arg;
};

struct kl_peers {
    struct kl_peers_options options;
    char *cluster;
    struct kl_listener *listener;
    uint64_t instance;

    pthread_mutex_t lock; /* Guards the members below. */
    pthread_cond_t cv;
    nng_thread *thread;
    bool stopping;
    struct kl_name_cache *names;
    struct kl_peer peers[KL_NODES_MAX];
    size_t peers_n;
    /* Indexed like peers[]: the node id in the high 32 bits, and the peer's election timeout in the
     * low 32. It is atomic because a leader reads it for every request, without the lock. */
    _Atomic uint64_t timeouts[KL_NODES_MAX];
    struct kl_peer_link *links;
    size_t links_n;
    struct kl_peer_call *calls[KL_CALL_BUCKETS];
    size_t calls_n;
    uint32_t next_stream;
    uint32_t next_probe;
    uint64_t random; /* The state of a xorshift64* generator that randomises redial delays. */

    struct kl_incarnations incarnations;
    bool incarnations_news; /* True if `incarnations` has changes that are not on disk yet. */
    /* True once this data directory was rejected as an old copy. The node then makes and accepts no
     * peer connections. */
    bool withdrawn;
    pthread_cond_t keeper_cv;
    nng_thread *keeper;
};

/* peers.c */
uint64_t kl_peers_now_ms(const struct kl_peers *peers);
/* Waits on `cv` for at most `ms` milliseconds. The caller holds the lock. */
void kl_peers_wait(struct kl_peers *peers, pthread_cond_t *cv, unsigned ms);
struct kl_peer *kl_peers_find(struct kl_peers *peers, uint64_t node);
/* Returns the node's entry, creating it if needed; NULL if the peer table is full. */
struct kl_peer *kl_peers_add(struct kl_peers *peers, uint64_t node);

/* peers_address.c */
/* Updates peer->resolved, and ends dials to an address that the name no longer has. */
void kl_peer_resolve_locked(struct kl_peers *peers, struct kl_peer *peer, uint64_t now_ms);
/* Returns true if the channel has an address and its retry time has come. */
bool kl_peer_dial_is_due(const struct kl_peer *peer, const struct kl_peer_lane *lane,
                         uint64_t now_ms);
/* Returns the address for a dial that is due, and counts that dial. */
const char *kl_peer_next_address(const struct kl_peer *peer, struct kl_peer_lane *lane);

/* peers_link.c */
extern const struct kl_conn_handler kl_peer_link_handler;
struct kl_peer_link *kl_peer_link_new(struct kl_peers *peers);
void kl_peer_link_free(struct kl_peer_link *link);
void *kl_peer_link_accept(void *user, struct kl_conn *conn);
/* Takes a live link out of service, leaving its channel disconnected. */
void kl_peer_down_locked(struct kl_peer_link *link);

/* peers_handshake.c */
KL_MUST_USE enum kl_status kl_peer_send_hello(struct kl_peer_link *link, uint64_t to_node);
/* Checks the first message received on a link, and either makes the link live or rejects it. */
void kl_peer_check_handshake(struct kl_peer_link *link, struct kl_bytes message);
void kl_peer_pong(struct kl_peer_link *link, uint32_t probe);

/* introduction.c */
/* Answers a request for an introduction, and ends the link. */
void kl_peer_introduce(struct kl_peer_link *link);
/* Answers a request for proof of recoveries, and ends the link. */
void kl_peer_prove_recoveries(struct kl_peer_link *link, struct kl_bytes nonce);

/* peers_refusal.c */
void kl_peer_refuse(struct kl_peer_link *link, enum kl_status status, const char *why);
/* Handles a rejection that the peer sent on this link. */
void kl_peer_refused(struct kl_peer_link *link, struct kl_bytes body);
/* Clears the record of a peer's earlier rejections, because it has now accepted this node. */
void kl_peer_accepted_locked(struct kl_peer *peer);

/* peers_incarnation_writer.c */
/* Opens the incarnation file and starts the thread that updates it. Returns KL_FORBIDDEN, with a
 * message in err, if the file exists but cannot be used. */
KL_MUST_USE enum kl_status kl_peers_start_incarnation_writer(struct kl_peers *peers,
                                                             const char *data_dir, char *err,
                                                             size_t err_len);
void kl_peers_stop_incarnation_writer(struct kl_peers *peers);
/* Sends this data directory's incarnation counter on a live link. Does nothing on a bulk
 * connection. */
void kl_peer_tell_incarnation_locked(struct kl_peer_link *link);
void kl_peer_incarnation(struct kl_peer_link *link, struct kl_bytes message);

/* peers_calls.c */
void kl_peer_reply(struct kl_peer_link *link, uint32_t stream, struct kl_bytes reply);
void kl_peer_fail_calls(struct kl_peers *peers, const struct kl_peer_link *link);
/* Fails calls whose deadline has passed with KL_TIMEOUT, and calls on a silent link with
 * KL_CLOSED. */
void kl_peer_expire_calls(struct kl_peers *peers, uint64_t now_ms);

#endif
