/*
 * Runs a step of a call on the leader of another group, through the Internal service. If this node
 * has no replica of that group, it asks a member, which names the leader. The handler's
 * continuation receives only the status and the response, and adds its own field and reason code to
 * an error.
 */
#include "server/rpc/call.h"

/* Runs on any thread, so it only keeps the reply for a worker. */
static void keep_reply(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    struct kl_work *w = arg;

    w->outcome = status == KL_OK ? kl_buf_put(&w->result, response.ptr, response.len) : status;
    w->remote_leader = leader;
    kl_work_resume(w);
}

/* Returns the milliseconds until the step's deadline, but at least 1, because 0 would select the
 * default deadline. */
static unsigned left_ms(const struct kl_work *w)
{
    uint64_t now_us = kl_now_us(w->d);

    return now_us + 1000 < w->remote_deadline_us
               ? (unsigned)((w->remote_deadline_us - now_us) / 1000)
               : 1;
}

/* On KL_OK the call is waiting and must not be touched any more. */
static enum kl_status send_to(struct kl_work *w, uint64_t leader)
{
    enum kl_status st;

    kl_work_park(w, KL_CALL_REMOTE);
    st = kl_leader_ask_follow(&w->remote, w->d, leader, left_ms(w));
    if (st != KL_OK) {
        kl_work_unpark(w);
    }
    return st == KL_CLOSED ? KL_UNAVAILABLE : st;
}

enum kl_status kl_remote_start(struct kl_work *w, struct kl_plan *plan)
{
    const bool sooner = plan->give_up_us != 0 && plan->give_up_us < w->deadline_us;
    enum kl_status st;

    w->remote_deadline_us = sooner ? plan->give_up_us : w->deadline_us;
    st = kl_leader_ask_pack(&w->remote, plan->method, kl_buf_bytes(&plan->command), left_ms(w));
    kl_buf_wipe(&plan->command);
    w->remote.done = keep_reply;
    w->remote.arg = w;
    return st == KL_OK ? send_to(w, kl_leader_find(w->d->o.node, plan->group, 0)) : st;
}

bool kl_remote_continue(struct kl_work *w)
{
    /* A redirect never reaches the client, because this node is the right one for its call. */
    if (w->outcome == KL_NOT_LEADER) {
        const enum kl_status st = w->answered ? KL_TIMEOUT : send_to(w, w->remote_leader);

        if (st == KL_OK) {
            return true;
        }
        w->outcome = st;
    } else if (w->outcome == KL_CLOSED) {
        w->outcome = KL_UNAVAILABLE;
    }
    kl_leader_ask_wipe(&w->remote);
    return false;
}
