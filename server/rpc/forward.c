/*
 * Forwards a client's call to the leader over the peer connection, if the client has asked for that
 * and this node would otherwise answer KL_NOT_LEADER or KL_SEALED.
 * By then this node has authenticated the caller. The leader checks the token again, serves the
 * call and writes its audit record, and this node passes the reply on. The call waits like any
 * other, so it occupies no worker.
 * The envelope is rebuilt from the call's head. It keeps the request id, the expiry time and the
 * consistency, and it carries the address of the client's connection. No other metadata of the
 * client is copied, because the leader trusts what a node sends.
 * A node never forwards a call from another node. It names the leader, and the first node sends the
 * call there.
 */
#include "server/rpc/call.h"

#include "server/rpc/transport/envelope.h"

enum {
    /* With its reserve and the gateway's calls, this stays below KL_PEER_CALLS_MAX. */
    FORWARDED_MAX = KL_CALLS_PER_CONN_MAX / 4 * 3,
    /* Logins need no token, so they get only a small part of that. */
    ANONYMOUS_MAX = 256,
    /* Calls that wait for events last long, and must leave room for the others. */
    WAITS_MAX = FORWARDED_MAX / 3 * 2,
    RESERVE_PART = 6, /* Each limit has this part in addition, for callers that hold little. */
    LARGE_RETRY_US =
        2000 * 1000, /* How long a refused caller may take to send its request again. */
};

/* Returns the node that the call's redirect would name, or 0. */
static uint64_t first_target(const struct kl_work *w, enum kl_status status)
{
    const struct kl_node_view *node = w->d->o.node;

    if (status == KL_SEALED) {
        const uint64_t leader = kl_leader_find(node, 0, 0);

        return leader == node->node_id ? kl_find_member(node, 0) : leader;
    }
    if (w->attempt.hint != NULL) {
        return w->attempt.deferred_to != 0 ? w->attempt.deferred_to
                                           : kl_group_leader(w->attempt.hint);
    }
    return w->attempt.elsewhere ? kl_find_member(node, w->attempt.elsewhere_id) : 0;
}

bool kl_forward_possible(const struct kl_work *w, enum kl_status status)
{
    const struct kl_dispatch_options *o = &w->d->o;
    uint64_t to;

    if ((status != KL_NOT_LEADER && status != KL_SEALED) || w->origin.from_node != 0 ||
        o->node->witness || o->peers == NULL || w->stopped || w->call.route == NULL ||
        w->call.route->scope == KL_SCOPE_NODE) {
        return false;
    }
    to = first_target(w, status);
    return to != o->node->node_id && kl_leader_may_receive(o->node, w->call.route, to);
}

/* ---- limits ---- */

/* Raft messages share the connection, so requests of several frames go one at a time. The last
 * caller yields to another one that has been refused. */
static bool take_large(const struct kl_work *w)
{
    struct kl_dispatch *d = w->d;
    bool again, fits;

    (void)pthread_mutex_lock(&d->lock);
    again = d->large_forward_key == w->caller.key;
    fits = !d->forwarding_large && (!again || d->large_wanted_us <= w->entered_us);
    if (fits) {
        d->forwarding_large = true;
        d->large_forward_key = w->caller.key;
        d->large_wanted_us = 0;
    } else if (!again) {
        d->large_wanted_us = w->entered_us + LARGE_RETRY_US;
    }
    (void)pthread_mutex_unlock(&d->lock);
    return fits;
}

static bool take(struct kl_work *w, enum kl_held kind, size_t max)
{
    return kl_fair_take(w, kind, 1, max, max / RESERVE_PART);
}

static bool reserve_capacity(struct kl_work *w)
{
    bool fits = true;

    if (!take(w, KL_HELD_FORWARDS, FORWARDED_MAX)) {
        return false;
    }
    if (w->caller.key == 0) {
        fits = take(w, KL_HELD_FORWARDED_LOGINS, ANONYMOUS_MAX);
    } else if (kl_work_may_wait(w)) {
        fits = take(w, KL_HELD_FORWARDED_WAITS, WAITS_MAX);
    } else if (w->head.payload.len > KL_FRAME_BODY_MAX) {
        fits = take_large(w);
    }
    if (!fits) {
        kl_fair_release(w, KL_HELD_FORWARDS, 1);
    }
    return fits;
}

static void release_capacity(struct kl_work *w)
{
    kl_fair_release(w, KL_HELD_FORWARDS, 1);
    if (w->caller.key == 0) {
        kl_fair_release(w, KL_HELD_FORWARDED_LOGINS, 1);
    } else if (kl_work_may_wait(w)) {
        kl_fair_release(w, KL_HELD_FORWARDED_WAITS, 1);
    } else if (w->head.payload.len > KL_FRAME_BODY_MAX) {
        (void)pthread_mutex_lock(&w->d->lock);
        w->d->forwarding_large = false;
        (void)pthread_mutex_unlock(&w->d->lock);
    }
}

/* ---- one hop ---- */

/* Runs on the peer connection's thread, so it only keeps the reply for a worker. */
static void keep_reply(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct kl_work *w = arg;

    w->outcome = status == KL_OK ? kl_buf_put(&w->forward.reply, reply.ptr, reply.len) : status;
    kl_work_resume(w);
}

/* Sends the call to a node. On KL_OK the call is waiting and must not be touched any more.
 * Otherwise nothing was sent. */
static enum kl_status send_to(struct kl_work *w, uint64_t to)
{
    struct kl_peers *peers = *w->d->o.peers;
    const uint64_t now_us = kl_now_us(w->d);
    struct kl_call_head head = w->head;
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    enum kl_status st;

    head.deadline_ms = now_us < w->deadline_us ? (unsigned)((w->deadline_us - now_us) / 1000) : 0;
    head.remote = w->origin.remote;
    head.allow_follower = false; /* The client takes the node that serves it for the leader. */
    if (peers == NULL || head.deadline_ms == 0 || to == w->d->o.node->node_id ||
        !kl_hops_follow(&w->forward.hops, w->d->o.node, w->call.route, to)) {
        return KL_UNAVAILABLE;
    }
    st = kl_call_pack(&head, &packed);
    if (st == KL_OK) {
        kl_work_park(w, KL_CALL_FORWARDED);
        st = kl_peers_call(peers, to, kl_buf_bytes(&packed), head.deadline_ms, keep_reply, w);
        if (st != KL_OK) {
            kl_work_unpark(w);
        }
    }
    kl_buf_wipe(&packed);
    return st;
}

bool kl_forward_start(struct kl_work *w, enum kl_status *status)
{
    /* A call that has committed a step here needs this node's audit record. */
    if (!w->head.forward || w->answered || w->attempt.index != 0 ||
        !kl_forward_possible(w, *status)) {
        return false;
    }
    if (!reserve_capacity(w)) {
        kl_dispatch_note_limited(w->d, &w->caller, KL_SHARED_FORWARDING);
        *status = kl_call_field(&w->call, KL_EXHAUSTED, "forward",
                                "this node is forwarding too many calls to the leader; nothing was "
                                "done");
        return false;
    }
    w->forward.instead = *status;
    w->forward.reply = KL_BUF(KL_MESSAGE_MAX);
    if (send_to(w, first_target(w, *status)) == KL_OK) {
        return true;
    }
    w->forward.hops.target = 0;
    release_capacity(w);
    return false;
}

/* ---- the reply ---- */

struct verdict {
    enum kl_status status;
    uint64_t leader;
};

static void note_verdict(void *arg, enum kl_status status, struct kl_bytes response,
                         uint64_t leader)
{
    (void)response;
    *(struct verdict *)arg = (struct verdict){status, leader};
}

/* Reads the status of a reply. Only a successful reply can be long, so that is not unpacked. */
static struct verdict verdict_of(const struct kl_buf *reply)
{
    struct verdict verdict = {KL_OK, 0};

    if (reply->len <= KL_REPLY_ERROR_MAX) {
        kl_reply_open(kl_buf_bytes(reply), note_verdict, &verdict);
    }
    return verdict;
}

/* Tells the client which node served the call, so that it can try that node's own address. */
static enum kl_status name_leader(struct kl_work *w)
{
    const struct kl_node_info *info = kl_find_node(w->d->o.node, w->forward.hops.target);

    return kl_reply_add_leader(&w->forward.reply, w->forward.hops.target,
                               info == NULL ? NULL : info->client_address);
}

bool kl_forward_continue(struct kl_work *w, enum kl_status *status)
{
    const struct verdict verdict =
        w->outcome == KL_OK ? verdict_of(&w->forward.reply) : (struct verdict){w->outcome, 0};

    *status = verdict.status;
    if (verdict.status == KL_NOT_LEADER) {
        kl_buf_clear(&w->forward.reply);
        if (!w->stopped && !w->answered && send_to(w, verdict.leader) == KL_OK) {
            return true;
        }
        *status = w->forward.instead;
    } else if (w->outcome != KL_OK || (verdict.status == KL_OK && name_leader(w) != KL_OK)) {
        /* The leader may have served the call, and only these two statuses leave that open. */
        *status = w->outcome == KL_TIMEOUT ? KL_TIMEOUT : KL_UNAVAILABLE;
        *status = kl_call_field(&w->call, *status, "forward",
                                "this node forwarded the call to the leader and got no reply");
        kl_buf_wipe(&w->forward.reply);
    }
    release_capacity(w);
    return false;
}

bool kl_forward_is_recorded_elsewhere(const struct kl_work *w, enum kl_status status)
{
    return w->forward.hops.target != 0 ||
           (status == KL_NOT_LEADER && w->attempt.index == 0 &&
            ((w->head.forward && w->origin.from_node != 0) || kl_follower_may_serve(w)));
}
