/*
 * Decides what a majority must prove before a call is answered (server/raft/group/rounds.h), and
 * lets the call wait for that.
 *
 * A call that reads a group needs this node's leadership of it. A call that depends on principals
 * or roles needs a current replica of the metadata group, also if it is refused. Both come from one
 * round, before the handler runs. If the metadata replica has changed meanwhile, or the answers show
 * that this node's time is behind, the caller is checked again.
 *
 * A quick write that depends only on its own group is planned without a round, because its commit
 * proves the same. If its plan turns out to be anything but a proposal, that plan is discarded and
 * the write waits like a read. A commit in a vault's group proves nothing about the metadata replica,
 * even with the same voters: a node that was paused during a withdrawal can be elected afterwards.
 *
 * Stale reads and emergency reads need no proof. With read_leases, only quorum reads do.
 */
#include "server/rpc/call.h"

#include "server/raft/group/rounds.h"

void kl_dispatch_set_read_leases(struct kl_dispatch *d, bool on)
{
    atomic_store(&d->read_leases, on);
}

bool kl_confirm_applies(const struct kl_work *w)
{
    return w->head.consistency == KLUIS__V1__CONSISTENCY__QUORUM ||
           (w->head.consistency == KLUIS__V1__CONSISTENCY__LINEARIZABLE && !w->emergency &&
            !atomic_load(&w->d->read_leases));
}

static struct kl_group *metadata_of(const struct kl_work *w)
{
    return w->d->o.node->group(w->d->o.node->ctx, 0);
}

uint64_t kl_confirm_metadata_index(const struct kl_work *w)
{
    struct kl_group *metadata = metadata_of(w);
    uint64_t applied = 0;
    uint64_t age_us;

    return metadata != NULL && kl_group_age(metadata, &applied, &age_us) == KL_OK ? applied : 0;
}

/* A static token needs no principal, so it keeps working in a region that has lost the metadata
 * group. Its purges, restores and access reports read that group nevertheless. */
static bool depends_on_metadata(const struct kl_work *w)
{
    const enum kl_permission permission = w->call.route->permission;

    return w->call.who != NULL || w->call.reason == KL_REASON_PRINCIPAL_DISABLED ||
           kl_permission_is_purge(permission) || permission == KL_PERMISSION_SECRET_RESTORE ||
           permission == KL_PERMISSION_KEY_RESTORE ||
           permission == KL_PERMISSION_CERTIFICATE_RESTORE || permission == KL_PERMISSION_ROLE_READ;
}

static unsigned missing_proofs(const struct kl_work *w, const struct kl_group *group)
{
    const struct kl_proofs *p = &w->attempt.proofs;
    unsigned missing = 0;

    if (!kl_confirm_applies(w) || w->attempt.index != 0) {
        return 0;
    }
    if (group != NULL && group != p->leads[0] && group != p->leads[1]) {
        missing |= KL_PROVE_LEADER;
    }
    if (!p->metadata && depends_on_metadata(w)) {
        missing |= KL_PROVE_METADATA;
    }
    return missing;
}

static bool commit_may_prove(const struct kl_work *w, const struct kl_group *group,
                             unsigned missing)
{
    return w->call.route->method->effect != KL_EFFECT_READS && w->call.slot == KL_SLOT_NONE &&
           w->head.consistency != KLUIS__V1__CONSISTENCY__QUORUM && !w->attempt.proofs.waited &&
           ((missing & KL_PROVE_METADATA) == 0 ||
            (group == metadata_of(w) && kl_confirm_metadata_index(w) == w->checked_index));
}

enum kl_status kl_confirm_require(struct kl_work *w, struct kl_group *group)
{
    struct kl_proofs *p = &w->attempt.proofs;
    const unsigned missing = missing_proofs(w, group);

    if (missing == 0) {
        return KL_OK;
    }
    if ((missing & KL_PROVE_METADATA) != 0) {
        enum kl_status refusal = KL_UNAVAILABLE;

        if (kl_emergency_enter(w, 0, &refusal)) {
            return KL_OK;
        }
        if (w->emergency || w->emergency_offered) {
            return refusal;
        }
    }
    p->group = group != NULL ? group : metadata_of(w);
    if (p->group == NULL) {
        return KL_UNAVAILABLE;
    }
    p->missing = missing;
    p->by_commit = group != NULL && commit_may_prove(w, group, missing);
    return p->by_commit ? KL_OK : KL_UNAVAILABLE;
}

bool kl_confirm_is_due(struct kl_work *w, enum kl_status status, const struct kl_plan *plan)
{
    struct kl_proofs *p = &w->attempt.proofs;

    if (p->by_commit &&
        (status == KL_OK ? plan->step == KL_STEP_PROPOSE : kl_status_info(status)->retry_safe)) {
        p->missing = 0;
        p->by_commit = false;
    }
    return p->missing != 0;
}

static void round_ended(struct kl_confirm *c, enum kl_status status)
{
    struct kl_work *w = c->arg;

    w->outcome = status;
    kl_work_resume(w);
}

void kl_confirm_hold(struct kl_call_runner *r, const struct kl_work *w)
{
    if (r->round_held_us == 0 && r->d->o.rounds != NULL) {
        r->round_held_us = w->entered_us;
    }
}

void kl_confirm_release(struct kl_call_runner *r)
{
    if (r->round_held_us != 0) {
        r->round_held_us = 0;
        kl_rounds_release(r->d->o.rounds);
    }
}

enum kl_status kl_confirm_start(struct kl_call_runner *r, struct kl_work *w)
{
    struct kl_proofs *p = &w->attempt.proofs;
    enum kl_status st;

    w->confirm = (struct kl_confirm){.proofs = p->missing,
                                     .releases = w->d->o.rounds != NULL,
                                     .give_up_us = w->deadline_us,
                                     .done = round_ended,
                                     .arg = w};
    p->missing = 0;
    p->by_commit = false;
    p->waited = true;
    w->call.reason = KL_REASON_NONE;
    w->call.field[0] = w->call.explanation[0] = '\0';
    if ((w->confirm.proofs & KL_PROVE_LEADER) != 0 && p->leads[1] != NULL) {
        return KL_CHANGED; /* The vault's group changed again during the rounds. */
    }
    kl_confirm_hold(r, w);
    kl_work_park(w, KL_CALL_CONFIRMING);
    st = kl_group_confirm(p->group, &w->confirm);
    if (st != KL_OK) {
        kl_work_unpark(w);
    }
    return st;
}

enum kl_status kl_confirm_finish(struct kl_work *w)
{
    struct kl_proofs *p = &w->attempt.proofs;

    if (w->outcome == KL_UNAVAILABLE) {
        return kl_call_field(&w->call, w->outcome, "consistency",
                             "no majority of the nodes has confirmed that this node's data and "
                             "permissions are current; try again, or use another node");
    }
    if (w->outcome != KL_OK) {
        return w->outcome;
    }
    if ((w->confirm.proofs & KL_PROVE_LEADER) != 0) {
        p->leads[p->leads[0] != NULL] = p->group;
    }
    p->metadata |= (w->confirm.proofs & KL_PROVE_METADATA) != 0;
    if (kl_work_take_proven_time(w) || !w->checked ||
        (w->call.who != NULL && kl_confirm_metadata_index(w) != w->checked_index)) {
        return kl_prepare_again(w);
    }
    return kl_find_group(w, w->attempt.fresh);
}
