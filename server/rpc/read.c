/*
 * Implements the three read consistencies. Linearizable and quorum reads run on the leader, after
 * the proofs of confirm.c, and a stale read runs on any replica and reports the age of its state. A
 * linearizable read that finds no leader may become an emergency read (emergency.h), and an
 * expensive one may run on a follower (follower.c).
 */
#include "server/rpc/call.h"

#include <inttypes.h>
#include <stdio.h>

enum kl_status kl_read_check(struct kl_work *w)
{
    const struct kl_call_head *head = &w->head;

    switch (head->consistency) {
    case KLUIS__V1__CONSISTENCY__LINEARIZABLE:
        break;
    case KLUIS__V1__CONSISTENCY__QUORUM:
    case KLUIS__V1__CONSISTENCY__STALE:
        if (kl_method_writes(w->call.route->method)) {
            return kl_call_field(
                &w->call, KL_INVALID_ARGUMENT, "consistency",
                "writes are always linearizable; quorum and stale apply only to reads");
        }
        if (w->call.route->login && head->consistency == KLUIS__V1__CONSISTENCY__STALE) {
            return kl_call_field(&w->call, KL_INVALID_ARGUMENT, "consistency",
                                 "a login must be linearizable (0) or quorum (1), because a stale "
                                 "replica may still accept revoked credentials");
        }
        break;
    default:
        return kl_call_field(&w->call, KL_INVALID_ARGUMENT, "consistency",
                             "the consistency must be 0 (linearizable), 1 (quorum) or 2 (stale)");
    }
    if (head->max_age_ms != 0 && head->consistency != KLUIS__V1__CONSISTENCY__STALE) {
        return kl_call_field(&w->call, KL_INVALID_ARGUMENT, "max_age_ms",
                             "a maximum age is allowed only for a stale read");
    }
    return KL_OK;
}

/* The lease is checked even if a round follows, because it shows at once which node to ask. */
static enum kl_status open_linearizable(struct kl_work *w, struct kl_group *group,
                                        struct kl_read *read)
{
    enum kl_status st = kl_group_may_read(group);

    w->attempt.leased = w->attempt.follower.reads = false;
    if (st == KL_OK || (st == KL_NOT_LEADER && w->attempt.follower.current)) {
        const enum kl_status proved = kl_confirm_require(w, st == KL_OK ? group : NULL);

        if (proved != KL_OK) {
            return proved;
        }
    }
    if (st == KL_OK) {
        st = kl_group_read_begin(group, read);
        w->attempt.leased = st == KL_OK;
    } else if (st == KL_NOT_LEADER && kl_follower_open(w, group, read)) {
        w->attempt.follower.reads = true;
        return KL_OK;
    }
    return st == KL_UNAVAILABLE && kl_emergency_enter(w, kl_group_id(group), &st)
               ? kl_group_read_stale(group, read)
               : st;
}

enum kl_status kl_read_open(struct kl_work *w, struct kl_group *group, struct kl_read *read)
{
    enum kl_status st;

    switch (w->head.consistency) {
    case KLUIS__V1__CONSISTENCY__QUORUM:
        st = kl_confirm_require(w, group);
        return st == KL_OK ? kl_group_read_confirmed(group, read) : st;
    case KLUIS__V1__CONSISTENCY__STALE:
        st = kl_group_read_stale(group, read);
        return st != KL_UNAVAILABLE
                   ? st
                   : kl_call_field(&w->call, st, "consistency",
                                   kl_group_quarantined(group)
                                       ? "this replica is quarantined because its data differs "
                                         "from the majority; use another node"
                                   : kl_group_withholds(group)
                                       ? "this replica is catching up after an absence and serves "
                                         "no reads until it has destroyed purged data"
                                       : "this replica cannot determine the age of its state, "
                                         "because it has heard no leader since it started");
    default:
        return open_linearizable(w, group, read);
    }
}

enum kl_status kl_read_check_rules(struct kl_work *w, const struct kl_group *group,
                                   const char *rules)
{
    char limit[sizeof w->call.explanation];
    enum kl_status st = KL_TOO_OLD;

    if (w->head.consistency != KLUIS__V1__CONSISTENCY__STALE ||
        w->attempt.replica_age_us <= KL_VIEW_LEASE_STALE_US ||
        kl_emergency_enter(w, kl_group_id(group), &st)) {
        return KL_OK;
    }
    (void)snprintf(limit, sizeof limit,
                   "this replica's %s may be more than 60 s old, which is the limit for a stale "
                   "read",
                   rules);
    return st == KL_TOO_OLD ? kl_call_field(&w->call, st, "consistency", limit) : st;
}

/* Ends a read and notes its age. */
static enum kl_status end_read(struct kl_work *w, struct kl_group *group, struct kl_read *read)
{
    if (w->attempt.leased) {
        return kl_group_read_end(group, read);
    }
    if (w->head.consistency != KLUIS__V1__CONSISTENCY__QUORUM && !w->attempt.follower.reads) {
        w->attempt.replica_age_us = kl_group_read_age_us(group, read);
        w->age_us = w->emergency && w->age_us > w->attempt.replica_age_us
                        ? w->age_us
                        : w->attempt.replica_age_us;
    }
    kl_group_read_local_end(group, read);
    return KL_OK;
}

enum kl_status kl_read_close(struct kl_work *w, struct kl_group *group, struct kl_read *read)
{
    const uint32_t max_ms = w->head.max_age_ms;
    char limit[sizeof w->call.explanation];
    enum kl_status st = end_read(w, group, read);

    st = st == KL_OK && w->call.who != NULL ? kl_read_check_rules(w, group, "access policies") : st;
    st = st == KL_OK && w->emergency ? kl_emergency_check_age(w) : st;
    if (st != KL_OK || max_ms == 0 || w->age_us <= max_ms * UINT64_C(1000)) {
        return st;
    }
    (void)snprintf(limit, sizeof limit,
                   "the state of node %" PRIu64 " is %" PRIu64 " ms old, the read allows %" PRIu32
                   " ms",
                   w->d->o.node->node_id, (w->age_us + 999) / 1000, max_ms);
    return kl_call_field(&w->call, KL_TOO_OLD, "max_age_ms", limit);
}
