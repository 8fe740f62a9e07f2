/*
 * Asks a member of the cluster for its nodes, regions and settings. A node that joins knows only the
 * member's address, so it cannot use the handshake, which is between nodes that know each other.
 * The exchange has a connection of its own, with mutual TLS. The first frame is an empty PEER frame
 * with the group id KL_PEER_INTRODUCTION_FRAMES. The member answers with a kluis.peer.Introduction
 * in such a frame, or rejects the connection as it would reject a handshake, and then closes it.
 * A request for proof of recoveries differs only in its first frame, which is a kluis.peer.Message
 * with recovery_nonce, and in the content of the answer (server/node/datadir/later_recovery.h).
 */
#ifndef KL_INTRODUCTION_H
#define KL_INTRODUCTION_H

#include "common/net/name_cache.h"

enum { KL_INTRODUCTION_MAX = 128 << 10 }; /* The largest packed kluis.peer.Introduction. */

/* The result of kl_introduction_ask(). The pointers are valid only during the callback. */
struct kl_introduction_answer {
    enum kl_status status;
    bool refused;         /* The member rejected the request; otherwise the connection failed. */
    const char *why;      /* The reason for a status other than KL_OK. */
    uint64_t node;        /* The node id in the member's certificate; 0 if TLS failed. */
    struct kl_bytes body; /* With KL_OK, the packed kluis.peer.Introduction or the proofs. */
};
typedef void (*kl_introduction_fn)(void *arg, const struct kl_introduction_answer *answer);

/* Starts to ask the node at the peer address `address`. `tls` has the role KL_TLS_PEER. If this
 * returns KL_OK, `done` runs once on another thread, at the latest during kl_net_free(), and must
 * not block. `cluster` must stay valid until then. */
KL_MUST_USE enum kl_status kl_introduction_ask(struct kl_net *net, struct kl_tls *tls,
                                               const char *cluster, const char *address,
                                               kl_introduction_fn done, void *arg);

struct kl_peers;
/* Writes a last known numeric address of "host:port", which a running node must ask instead of the
 * name. Consecutive values of `attempt` select each address in turn. Returns KL_NOT_FOUND if the
 * name has not resolved yet. Thread-safe; never waits for DNS. */
KL_MUST_USE enum kl_status kl_peers_resolve(struct kl_peers *peers, const char *address,
                                            size_t attempt, char out[KL_RESOLVED_TEXT_SIZE]);

enum { KL_RECOVERY_NONCE_LEN = 32 };
/* Asks for proof of the recoveries that a node knows, and otherwise works like
 * kl_introduction_ask(). The caller must check which node has answered. */
KL_MUST_USE enum kl_status kl_peers_ask_recoveries(const struct kl_peers *peers,
                                                   const char *address,
                                                   const uint8_t nonce[KL_RECOVERY_NONCE_LEN],
                                                   kl_introduction_fn done, void *arg);

#endif
