/*
 * Makes a replica that was offline shred (shred.c) the data purged in the meantime before it serves
 * clients.
 *
 * The replica learns of deletions from its own store, from the log as it catches up, and from a
 * received snapshot. If a deletion is older than half of shred_within, a round begins at once. If
 * it is older than shred_within, the replica also withholds service: it answers no read and
 * proposes nothing until the round has ended. It still votes, stores entries and may lead, because
 * the round needs a leader and a majority may need this replica. The round needs only Raft's
 * internal entries from the leader, and those are not withheld. So replicas that all return at once
 * do not wait for each other.
 *
 * The age of a deletion is an estimate. Shredding that was pending when the node stopped counts
 * from a quarter of shred_within before its last log entry. After a received snapshot, the age
 * counts from the last log entry, whether or not anything was purged.
 *
 * Availability takes priority over shredding first. Service is not withheld:
 * - for longer than the lesser of KL_SHRED_WITHHOLD_MS and shred_within, or once the round is known
 *   to be stuck;
 * - by a replica that was recently up to date by the monotonic clock, since a purge can then only
 *   look old because the wall clock jumped;
 * - while the whole store still has to be rewritten (server/store/leveldb/renew.c), which takes
 *   time proportional to its size.
 */
#include "server/raft/group/impl.h"

#include "server/runtime/log.h"

static uint64_t bound_us(const struct kl_group *g)
{
    const uint64_t within_ms = g->options.shred_within_ms;

    return (within_ms < KL_SHRED_WITHHOLD_MS ? within_ms : KL_SHRED_WITHHOLD_MS) * 1000;
}

static bool was_away(const struct kl_group *g)
{
    const uint64_t fresh_us = atomic_load(&g->fresh_us);

    return fresh_us == 0 ||
           kl_group_now_us(g) > fresh_us + (uint64_t)g->options.shred_within_ms * 1000 / 2;
}

/* Returns the wall-clock time, or 0 if it is unknown. */
static uint64_t time_ms(const struct kl_group *g)
{
    return g->host->clock->wall_ms(g->host->clock->ctx);
}

static void release(struct kl_group *g)
{
    g->overdue.certain = false;
    atomic_store(&g->overdue.withholds, false);
    g->changed = true;
}

/* Returns true if a deletion made at at_ms is overdue for shredding. Also requests an immediate
 * round if half of the allowed time has passed. */
static bool judge(struct kl_group *g, uint64_t at_ms, uint64_t now_ms)
{
    struct kl_overdue *o = &g->overdue;
    const uint64_t age_ms = now_ms > at_ms ? now_ms - at_ms : 0;

    o->hurries = o->hurries || age_ms > g->options.shred_within_ms / 2;
    if (age_ms <= g->options.shred_within_ms) {
        return false;
    }
    if (!o->certain) {
        o->certain = true;
        kl_log(KL_LOG_INFO, "raft",
               "shredding of purged data is overdue; this replica serves no clients until it has "
               "finished group=%u age_s=%llu at_most_s=%llu",
               (unsigned)g->options.id, (unsigned long long)age_ms / 1000,
               (unsigned long long)bound_us(g) / 1000000);
    }
    return true;
}

void kl_group_overdue_note(struct kl_group *g, uint64_t index, uint64_t at_ms)
{
    struct kl_overdue *o = &g->overdue;
    uint64_t now_ms;

    if (at_ms == 0 || o->renews || !was_away(g)) {
        return;
    }
    now_ms = time_ms(g);
    if (now_ms != 0 && !judge(g, at_ms, now_ms)) {
        return;
    }
    if (!atomic_load(&o->withholds)) {
        o->at_ms = at_ms;
    }
    o->hurries = o->hurries || o->certain;
    o->index = index;
    o->since_us = kl_group_now_us(g);
    atomic_store(&o->withholds, true);
}

void kl_group_overdue_paid(struct kl_group *g, uint64_t index)
{
    struct kl_overdue *o = &g->overdue;

    o->renews = false;
    o->hurries = o->hurries && g->shred.owed != 0;
    if (!atomic_load(&o->withholds) || index < o->index) {
        return;
    }
    if (o->certain) {
        kl_log(KL_LOG_INFO, "raft",
               "overdue shredding has finished; serving clients again group=%u",
               (unsigned)g->options.id);
    }
    release(g);
}

void kl_group_overdue_give_up(struct kl_group *g, const char *why)
{
    if (atomic_load(&g->overdue.withholds)) {
        kl_log(
            KL_LOG_WARN, "raft",
            "serving clients although purged data has not been shredded yet group=%u reason=\"%s\"",
            (unsigned)g->options.id, why);
        release(g);
    }
}

void kl_group_overdue_step(struct kl_group *g)
{
    struct kl_overdue *o = &g->overdue;
    const uint64_t now_us = kl_group_now_us(g);
    uint64_t now_ms;

    if (!atomic_load(&o->withholds)) {
        return;
    }
    now_ms = o->certain ? 0 : time_ms(g);
    if (now_ms != 0 && !judge(g, o->at_ms, now_ms)) {
        release(g);
    } else if (g->no_space_store || g->no_space_log) {
        kl_group_overdue_give_up(g, kl_status_info(KL_NO_SPACE)->text);
    } else if (atomic_load(&g->fresh_us) == 0) {
        o->since_us = now_us; /* the time limit starts only when the replica could serve */
    } else if (now_us - o->since_us >= bound_us(g)) {
        kl_group_overdue_give_up(g,
                                 o->certain ? "shredding takes too long" : "the time is not known");
    }
}

/* The log is kept briefly for a responsive follower, to spare it a full snapshot. A new leader
 * assumes at first that all followers are responsive. */
bool kl_group_overdue_waits_for(struct kl_group *g, uint64_t node)
{
    const struct kl_ack *ack = kl_group_ack(g, node);
    const uint64_t heard_us = ack == NULL || ack->heard_us == 0 ? g->lead_us : ack->heard_us;
    const uint64_t now_us = kl_group_now_us(g);

    return now_us - g->overdue.since_us < bound_us(g) / 4 &&
           now_us - heard_us <= (uint64_t)g->options.election_timeout_ms * 1000;
}

bool kl_group_withholds(const struct kl_group *g)
{
    return atomic_load(&g->overdue.withholds) || kl_group_quarantined(g);
}

void kl_group_quarantine(struct kl_group *g, bool on)
{
    atomic_store(&g->quarantined, on);
    kl_group_wake(g);
}

bool kl_group_quarantined(const struct kl_group *g)
{
    return atomic_load(&g->quarantined);
}
