/* Sends calls to a group's leader through the local dispatcher or a peer connection. */
#include "server/rpc/leader.h"

#include "server/rpc/call.h"
#include "server/rpc/transport/envelope.h"

const struct kl_node_info *kl_find_node(const struct kl_node_view *node, uint64_t node_id)
{
    for (size_t i = 0; i < node->nodes_n; i++) {
        if (node->nodes[i].node_id == node_id) {
            return &node->nodes[i];
        }
    }
    return NULL;
}

uint64_t kl_leader_find(const struct kl_node_view *node, uint16_t group, uint64_t last_hint)
{
    struct kl_group *held = node->group(node->ctx, group);

    if (held != NULL) {
        return kl_group_leader(held);
    }
    return last_hint != 0 && node->connected(node->ctx, last_hint) ? last_hint
                                                                   : kl_find_member(node, group);
}

bool kl_leader_may_receive(const struct kl_node_view *node, const struct kl_route *route,
                           uint64_t node_id)
{
    const struct kl_node_info *info = kl_find_node(node, node_id);

    if (route->permission == KL_PERMISSION_NODE) {
        /* A node that has just joined may not be listed yet. */
        return node_id != 0 && (info == NULL || !info->witness || route->keyless);
    }
    return info != NULL && !info->witness;
}

bool kl_hops_follow(struct kl_hops *hops, const struct kl_node_view *node,
                    const struct kl_route *route, uint64_t leader)
{
    if (leader == hops->target || hops->count == KL_HOPS_MAX ||
        !kl_leader_may_receive(node, route, leader)) {
        return false;
    }
    hops->target = leader;
    hops->count++;
    return true;
}

static void local_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    const struct kl_leader_ask *ask = arg;

    (void)stream;
    kl_reply_open(reply, ask->done, ask->arg);
}

static void peer_reply(void *arg, enum kl_status status, struct kl_bytes reply)
{
    const struct kl_leader_ask *ask = arg;

    if (status == KL_OK) {
        kl_reply_open(reply, ask->done, ask->arg);
    } else {
        ask->done(ask->arg, status, (struct kl_bytes){NULL, 0}, 0);
    }
}

void kl_leader_ask_wipe(struct kl_leader_ask *ask)
{
    kl_buf_wipe(&ask->packed);
}

enum kl_status kl_leader_ask_pack(struct kl_leader_ask *ask, const struct kl_method *method,
                                  struct kl_bytes request, unsigned deadline_ms)
{
    const struct kl_call_head head = {
        .method = method->path, .deadline_ms = deadline_ms, .payload = request};

    ask->route = kl_route_of(method);
    ask->hops = (struct kl_hops){0};
    kl_leader_ask_wipe(ask);
    ask->packed = KL_BUF(KL_CLIENT_REQUEST_MAX + KL_REPLY_ERROR_MAX);
    return kl_call_pack(&head, &ask->packed);
}

static void send_here(struct kl_leader_ask *ask, struct kl_dispatch *d, struct kl_buf *packed)
{
    const struct kl_origin origin = {
        .from_node = d->o.node->node_id, .remote = "self", .reply = local_reply, .arg = ask};

    kl_dispatch_admit(d, &kl_rpc_front_end, packed, &origin, 1,
                      ask->route->permission == KL_PERMISSION_NODE);
}

enum kl_status kl_leader_ask_send(struct kl_leader_ask *ask, struct kl_dispatch *d, uint64_t to,
                                  unsigned timeout_ms)
{
    struct kl_peers *peers = d->o.peers == NULL ? NULL : *d->o.peers;
    const bool here = to == d->o.node->node_id;
    /* Send a copy, because the reply can arrive and free `ask` before this function returns. */
    struct kl_buf copy = KL_BUF(ask->packed.max);
    enum kl_status st = kl_buf_put(&copy, ask->packed.ptr, ask->packed.len);

    if (st == KL_OK && here) {
        send_here(ask, d, &copy); /* The dispatcher takes ownership of the copy. */
    } else if (st == KL_OK) {
        st = to == 0 || peers == NULL
                 ? KL_UNAVAILABLE
                 : kl_peers_call(peers, to, kl_buf_bytes(&copy), timeout_ms, peer_reply, ask);
    }
    kl_buf_wipe(&copy);
    return st;
}

enum kl_status kl_leader_ask_follow(struct kl_leader_ask *ask, struct kl_dispatch *d,
                                    uint64_t leader, unsigned timeout_ms)
{
    return kl_hops_follow(&ask->hops, d->o.node, ask->route, leader)
               ? kl_leader_ask_send(ask, d, leader, timeout_ms)
               : KL_UNAVAILABLE;
}
