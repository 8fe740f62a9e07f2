/*
 * Serves expensive key operations on a follower.
 * Instead of being redirected, such a call waits until this replica has caught up with the leader
 * (server/raft/group/read_index.h). It then starts again from authentication, so the token, the
 * permissions, the firewall and the key are all checked after the wait. If this node cannot serve
 * the call for a reason of its own, the call is redirected or forwarded like any other.
 * The caller must allow this, because it may otherwise take the node that answers for the leader.
 *
 * The call goes to the leader instead in these cases:
 * - At once, if the follower is sealed or quarantined, lacks committed entries, or has throttle =
 *   azure.
 * - After one round trip, if the leader has no lease or its disk is so full that committed entries
 *   wait, if the vault is deleted or has left the group, or if the follower has not loaded a new
 *   root key yet.
 * - After half of the election timeout plus one heartbeat, if the follower gets no answer or
 *   does not catch up. Calls in the next two election timeouts do not wait.
 * - If the follower has no HSM for an HSM key, or its HSM fails. An HSM that is absent or hangs is
 *   not asked again for 30 s.
 */
#include "server/rpc/follower.h"

#include "server/raft/group/read_index.h"
#include "server/rpc/call.h"

/* How long HSM keys are left to the leader after this node's HSM has failed. */
#define HSM_RETRY_US UINT64_C(30000000)

bool kl_follower_may_serve(const struct kl_work *w)
{
    /* Azure's limits apply to a whole vault, so one node must count all of its calls. */
    return w->head.allow_follower && w->checked && !w->emergency &&
           w->head.consistency == KLUIS__V1__CONSISTENCY__LINEARIZABLE &&
           w->d->o.throttle != KL_THROTTLE_AZURE &&
           kl_method_is_expensive(w->call.route->method, w->call.request);
}

static void caught_up(struct kl_confirm *c, enum kl_status status)
{
    struct kl_work *w = c->arg;

    w->attempt.follower.current = status == KL_OK;
    kl_work_resume(w);
}

bool kl_follower_wait(struct kl_work *w, enum kl_status status)
{
    struct kl_group *group = w->call.group;

    if (status != KL_NOT_LEADER || group == NULL || group != w->attempt.hint || w->answered ||
        !kl_follower_may_serve(w)) {
        return false;
    }
    if (group != w->attempt.follower.group) {
        w->attempt.follower = (struct kl_follower_call){.group = group};
        w->confirm = (struct kl_confirm){
            .proofs = kl_confirm_applies(w) ? KL_PROVE_LEADER : 0, .done = caught_up, .arg = w};
        kl_work_park(w, KL_CALL_CATCHING_UP);
        if (kl_group_catch_up(group, &w->confirm) == KL_OK) {
            return true;
        }
        kl_work_unpark(w);
    }
    w->attempt.follower.reads = false;
    atomic_fetch_add(&w->d->follower_declined, 1);
    return false;
}

bool kl_follower_open(struct kl_work *w, struct kl_group *group, struct kl_read *read)
{
    return group == w->attempt.follower.group && w->attempt.follower.current && !w->emergency &&
           kl_group_read_caught_up(group, read) == KL_OK;
}

/* Returns true if the status says nothing about what the leader would answer. */
static bool is_local_failure(const struct kl_work *w, enum kl_status status)
{
    if (status == KL_CHANGED && w->call.slot == KL_SLOT_HSM) {
        return w->d->o.node->hsm == NULL ||
               kl_now_us(w->d) < atomic_load(&w->d->follower_hsm_retry_us);
    }
    /* A missing vault may be in another group. The read index does not cover the metadata group,
     * and unlike a leader, this node keeps its role while it is cut off from that group. */
    return status == KL_VAULT_NOT_FOUND || kl_status_info(status)->http_code >= 500;
}

enum kl_status kl_follower_result(struct kl_work *w, enum kl_status status)
{
    if (!w->attempt.follower.reads || status == KL_OK) {
        return status;
    }
    if (strcmp(w->call.field, "hsm") == 0) {
        /* An HSM that hangs would delay every call by its timeout. */
        if (status == KL_IO) {
            atomic_store(&w->d->follower_hsm_retry_us, kl_now_us(w->d) + HSM_RETRY_US);
        }
    } else if (!is_local_failure(w, status)) {
        return status;
    }
    w->attempt.follower.current = w->attempt.follower.reads = false;
    return kl_call_field(&w->call, KL_NOT_LEADER, "", "");
}

void kl_follower_mark(const struct kl_work *w, struct kl_answer *answer)
{
    answer->followers_serve = answer->status == KL_OK && kl_follower_may_serve(w);
    answer->by_follower = w->attempt.follower.reads && w->forward.hops.target == 0 &&
                          !kl_status_info(answer->status)->retry_safe;
    if (answer->by_follower) {
        atomic_fetch_add(&w->d->follower_served, 1);
    }
}

struct kl_follower_counters kl_follower_counters(const struct kl_dispatch *d)
{
    return (struct kl_follower_counters){atomic_load(&d->follower_served),
                                         atomic_load(&d->follower_declined)};
}
