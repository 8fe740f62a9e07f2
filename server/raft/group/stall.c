/*
 * Notices when a group's log stops accepting entries, and tells the two causes apart.
 *
 * If the disk has stalled, the node waits: a restart would not help, and a node whose seal consists
 * of shares would come back sealed. Meanwhile, kl_group_progress() stands still, so that leadership
 * moves to other nodes (fitness.h).
 *
 * If the disk completes a test write while the log still waits, the fault is libraft's (workaround
 * N9). It was seen about once in twenty kill tests; the cause is unknown, and a restart cures it. The
 * process then ends. A leader first tries to transfer leadership.
 */
#include "server/raft/group/impl.h"

enum { STUCK_US = KL_STUCK_MS * 1000 };

uint64_t kl_group_progress(const struct kl_group *g)
{
    /* A vote blocks the group's thread for two syncs in a row, and each of them is progress. */
    return atomic_load_explicit(&g->stall.progress, memory_order_relaxed) +
           atomic_load(&g->io_wrapper.syncs);
}

static void test_write(void *arg)
{
    const struct kl_group *g = arg;

    g->options.probe_disk(g->options.dir);
}

static void test_written(void *arg)
{
    struct kl_group *g = arg;
    struct kl_stall *s = &g->stall;

    kl_group_worked(g);
    s->testing = false;
    /* After a stall, the log gets the second half of the time to complete its own writes. */
    if (s->tested && !g->closing) {
        s->since_us = kl_group_now_us(g) - STUCK_US / 2;
    }
}

/* Returns true once a test write has shown that the disk works during the present wait. */
static bool disk_works(struct kl_group *g)
{
    struct kl_stall *s = &g->stall;

    if (g->options.probe_disk != NULL && !s->tested && !s->testing) {
        s->tested = s->testing = true;
        kl_group_work(g, test_write, test_written, g);
    }
    return !s->testing;
}

void kl_group_stall_step(struct kl_group *g)
{
    struct raft *r = &g->raft;
    struct kl_stall *s = &g->stall;
    const uint64_t now = kl_group_now_us(g);
    const bool waits = raft_last_index(r) > r->last_stored && r->last_stored == s->stored &&
                       !r->snapshot.installing &&
                       g->io_wrapper.io->capacity >= KL_LOG_CAPACITY_MIN_KB;
    /* Time during which this thread was suspended or blocked does not count: the storage's
     * completion may arrive in the next loop iteration. */
    const bool away = now - s->stepped_us > STUCK_US / 4;

    s->stepped_us = now;
    if (!waits) {
        atomic_store_explicit(&s->progress, now, memory_order_relaxed);
    }
    if (!waits || away || !kl_group_workarounds(g, KL_WORKAROUND_STUCK)) {
        s->stored = r->last_stored;
        s->since_us = now;
        s->handed_over = s->tested = false;
        return;
    }
    if (now - s->since_us < STUCK_US / 2 || !disk_works(g) || now - s->since_us < STUCK_US) {
        return;
    }
    if (r->state == RAFT_LEADER && !s->handed_over) {
        s->handed_over = true;
        if (kl_group_hand_over(g)) {
            s->since_us = now - STUCK_US / 2;
            return;
        }
    }
    kl_group_fatal(
        g,
        "the log has %llu entries that were not stored within %u ms; restart this node to recover",
        (unsigned long long)(raft_last_index(r) - r->last_stored), KL_STUCK_MS);
}
