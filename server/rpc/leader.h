/*
 * Finds the leader of a Raft group, follows redirects to it, and sends requests there. The gateway,
 * forwarded calls, remote steps, background tasks and downloads of revocation lists all choose
 * their target here. Each has its own policy for retries.
 */
#ifndef KL_LEADER_H
#define KL_LEADER_H

#include "server/rpc/dispatch.h"

/* Returns the cluster's entry for a node, or NULL. [any] */
const struct kl_node_info *kl_find_node(const struct kl_node_view *node, uint64_t node_id);

/*
 * Returns the node to which a request for the group's leader should be sent, or 0 if there is none.
 * With a local replica, this is the leader known to that replica. Otherwise it is `last_hint`, the
 * leader named by the last reply, or a member of the group if that is 0 or not connected. [any]
 */
uint64_t kl_leader_find(const struct kl_node_view *node, uint16_t group, uint64_t last_hint);

/* Returns true if a call of this route may be sent to the node. A witness can lead a group for a
 * moment, but must never see plaintext or a client's token. It therefore receives only those calls
 * between nodes that need no keys. [any] */
bool kl_leader_may_receive(const struct kl_node_view *node, const struct kl_route *route,
                           uint64_t node_id);

/* Allows for the metadata group's leader, a member of the vault's group, its leader, and one change
 * of leader. */
enum { KL_HOPS_MAX = 4 };

/* The way of one request to a leader. A zeroed struct has no target yet. */
struct kl_hops {
    uint64_t target; /* The node that was chosen last. */
    unsigned count;
};
/* Makes `leader`, which a redirect or kl_leader_find() has named, the next target. Returns false if
 * it is 0, is the current target or may not receive the call, and after KL_HOPS_MAX hops. [any] */
bool kl_hops_follow(struct kl_hops *hops, const struct kl_node_view *node,
                    const struct kl_route *route, uint64_t leader);

/* A request to a leader. Embed it in the caller's state, zeroed except for `done` and `arg`. It
 * must stay alive until `done` has been called, and must be wiped afterwards. */
struct kl_leader_ask {
    /*
     * Receives the reply. `response` is the packed response message, which is borrowed and is empty
     * unless the status is KL_OK. With KL_NOT_LEADER, `leader` is the node to ask instead, or 0 if
     * unknown. It is called once for each successful kl_leader_ask_send(), on any thread, possibly
     * before that function returns. It must not block.
     */
    void (*done)(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader);
    void *arg;
    const struct kl_route *route;
    struct kl_hops hops;
    struct kl_buf packed;
};

/* Packs a call into `ask`, replacing any earlier one. The call has no token and no request id, so
 * the method must belong to the Internal service or be open to all. `request` is the packed request
 * message and is borrowed. Fails with KL_TOO_LARGE or KL_NO_MEMORY. [any] */
KL_MUST_USE enum kl_status kl_leader_ask_pack(struct kl_leader_ask *ask,
                                              const struct kl_method *method,
                                              struct kl_bytes request, unsigned deadline_ms);
/*
 * Sends the packed call to node `to`, which may be this node. After a reply it can be sent again to
 * another node. A local call of the Internal service is admitted even during a drain and above the
 * limits, because the node makes it on its own behalf. Returns KL_UNAVAILABLE if `to` is 0 or there
 * are no peer connections, or an error of kl_peers_call(); after an error `done` is not called.
 * [any]
 */
KL_MUST_USE enum kl_status kl_leader_ask_send(struct kl_leader_ask *ask, struct kl_dispatch *d,
                                              uint64_t to, unsigned timeout_ms);
/* Sends the call to `leader` if kl_hops_follow() allows that, and else returns KL_UNAVAILABLE. */
KL_MUST_USE enum kl_status kl_leader_ask_follow(struct kl_leader_ask *ask, struct kl_dispatch *d,
                                                uint64_t leader, unsigned timeout_ms);
/* Wipes the packed call. It is safe to call this twice, or when nothing was packed. */
void kl_leader_ask_wipe(struct kl_leader_ask *ask);

#endif
