/*
 * Computes the age of a replica's state, for stale reads and the view lease.
 *
 * A replica's state has age A if it contains every write acknowledged more than A ago.
 *
 * Let F be the time, on the leader's clock, at which the leader sent the latest request that a
 * majority has answered in its term. At F no other leader could have acknowledged a write. So once
 * the leader has committed an entry of its own term, every write acknowledged before F is at or
 * below its commit index. Each AppendEntries carries the age of F. A leader cut off from the
 * majority therefore sends growing ages to the followers that it still reaches.
 *
 * A follower must place F on its own clock. It puts a timestamp into each reply. The leader echoes
 * the latest timestamp and says how long it has held it. The AppendEntries was sent at least that
 * long after the timestamp, so
 *
 *     F >= stamp + held - age of F at sending
 *
 * on the follower's clock, whatever the network delay. Both durations come from the leader's clock
 * and are adjusted for the worst drift, KL_CLOCK_DRIFT_PCT. The follower uses F only after applying
 * the commit index that came with it.
 */
#include "server/raft/group/impl.h"

#include <string.h>

void kl_group_fresh_init(struct kl_group *g)
{
    uint8_t random[sizeof g->stamp_base];

    if (g->host->entropy != NULL &&
        g->host->entropy->fill(g->host->entropy->ctx, random, sizeof random) == KL_OK) {
        memcpy(&g->stamp_base, random, sizeof random);
    }
}

/* Returns the timestamp that a follower puts into its reply. It is never 0, which means "none". */
uint64_t kl_group_stamp(const struct kl_group *g)
{
    uint64_t stamp = g->stamp_base + kl_group_now_us(g);

    return stamp == 0 ? UINT64_MAX : stamp; /* UINT64_MAX wraps to one microsecond earlier */
}

void kl_group_fresh_send(struct kl_group *g, uint64_t to, uint64_t now,
                         struct kl_message_extra *extra)
{
    const struct kl_ack *ack = kl_group_ack(g, to);
    uint64_t confirmed = kl_group_leads_now(g) && g->ready ? kl_group_majority_us(g) : 0;

    if (confirmed != 0 && confirmed <= now) {
        extra->fresh_us = now - confirmed + 1;
    }
    /* Stop echoing the timestamp of a silent follower, so that its state stops counting as fresh.
     * The propagation barrier (propagation.c) relies on this limit. */
    if (ack != NULL && ack->stamp != 0 && now - ack->stamped_us <= KL_FRESH_SILENT_US) {
        extra->echo = ack->stamp;
        extra->held_us = now - ack->stamped_us;
    }
}

static void fresh_raise(struct kl_group *g, uint64_t at_us)
{
    if (at_us > atomic_load(&g->fresh_us)) {
        atomic_store(&g->fresh_us, at_us);
    }
}

/* at_most() and at_least() bound a duration measured on another node's clock, allowing for
 * drift. */
static uint64_t at_most(uint64_t us)
{
    return us + us / 100 * KL_CLOCK_DRIFT_PCT + 1;
}

static uint64_t at_least(uint64_t us)
{
    return us - us / 100 * KL_CLOCK_DRIFT_PCT;
}

static void mark_add(struct kl_group *g, uint64_t commit, uint64_t at_us)
{
    struct kl_fresh_mark *last = g->marks_n == 0 ? NULL : &g->marks[g->marks_n - 1];

    if (last != NULL && last->commit == commit) {
        last->at_us = at_us > last->at_us ? at_us : last->at_us;
    } else if (g->marks_n < KL_FRESH_MARKS_MAX) {
        /* When the list is full, drop the new mark so that the older ones can still take effect. */
        g->marks[g->marks_n++] = (struct kl_fresh_mark){commit, at_us};
    }
}

void kl_group_fresh_heard(struct kl_group *g, uint64_t commit, const struct kl_message_extra *extra)
{
    uint64_t now = kl_group_now_us(g);
    uint64_t stamped = extra->echo - g->stamp_base;
    uint64_t sent;

    if (extra->fresh_us == 0 || extra->echo == 0 || stamped < g->started_us || stamped > now ||
        extra->held_us > now || extra->fresh_us > now) {
        return;
    }
    sent = stamped + at_least(extra->held_us);
    sent = sent < now ? sent : now;
    if (sent > at_most(extra->fresh_us)) {
        mark_add(g, commit, sent - at_most(extra->fresh_us));
    }
}

/* Returns the applied index, including Raft's internal entries. Those do not change the store, so
 * only libraft counts them, and after a restart they may be the only entries beyond the store's
 * index. libraft's count is ignored during a backlog, because it includes the entries that wait for
 * space. */
uint64_t kl_group_applied(const struct kl_group *g)
{
    const uint64_t stored = atomic_load(&g->applied);

    return g->backlog == NULL && g->raft.last_applied > stored ? g->raft.last_applied : stored;
}

void kl_group_fresh_update(struct kl_group *g)
{
    const uint64_t applied = kl_group_applied(g);
    size_t left = 0;

    for (size_t i = 0; i < g->marks_n; i++) {
        if (g->marks[i].commit <= applied) {
            fresh_raise(g, g->marks[i].at_us);
        } else {
            g->marks[left++] = g->marks[i];
        }
    }
    g->marks_n = left;
    /* A leader acknowledges only writes that it has applied, and `ready` means that it has also
     * applied those of earlier leaders. */
    if (kl_group_leads_now(g) && g->ready) {
        fresh_raise(g, kl_group_majority_us(g));
    }
}
