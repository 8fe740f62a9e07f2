/* Connects a group's tail (tail.h) to its log, its disk and the handlers of the archiver. */
#include "server/raft/group/impl.h"

enum { SAVE_US = 10000000, AGE_MIN_MS = 30000 };

void kl_group_archive_init(struct kl_group *g)
{
    const uint64_t age_ms = g->options.shred_within_ms / 2;

    kl_tail_init(&g->archive.tail, g->host->clock, g->options.log_keep_bytes,
                 1000 * (age_ms < AGE_MIN_MS ? AGE_MIN_MS : age_ms));
    g->archive.saved = g->options.archived;
    kl_tail_learn(&g->archive.tail, &g->options.archived);
    g->archive.kept_after = g->options.archived.seen_ms == 0 ? UINT64_MAX : 0;
}

void kl_group_archive_loaded(void *ctx, const struct raft_snapshot *snapshot, raft_index start,
                             const struct raft_entry *entries, size_t n)
{
    struct kl_tail *tail = &((struct kl_group *)ctx)->archive.tail;

    /* Only a log that matches the snapshot is known to be committed up to it. */
    if (snapshot->index < start || snapshot->index - start >= n ||
        entries[snapshot->index - start].term != snapshot->term) {
        return;
    }
    for (size_t i = 0; start + i <= snapshot->index; i++) {
        if (entries[i].type == RAFT_COMMAND) {
            kl_tail_skip(tail, start - 1);
            kl_tail_add(tail, start + i, kl_bytes_of(entries[i].buf.base, entries[i].buf.len));
        }
    }
}

static void save_work(void *arg)
{
    const struct kl_group *g = arg;

    g->options.save_archived(g->options.dir, &g->archive.saved);
}

static void save_done(void *arg)
{
    struct kl_group *g = arg;

    kl_group_worked(g);
    g->archive.save_us = kl_group_now_us(g) + SAVE_US;
}

void kl_group_archive_step(struct kl_group *g)
{
    g->archive.kept_after = kl_tail_trim(&g->archive.tail, &g->archive.progress);
    if (g->archive.progress.seen_ms != g->archive.saved.seen_ms &&
        g->options.save_archived != NULL && kl_group_now_us(g) >= g->archive.save_us) {
        g->archive.saved = g->archive.progress;
        g->archive.save_us = UINT64_MAX;
        kl_group_work(g, save_work, save_done, g);
    }
}

void kl_group_archive_report(struct kl_group *g, const struct kl_archive_progress *report)
{
    kl_tail_report(&g->archive.tail, report);
}

enum kl_status kl_group_archive_read(struct kl_group *g, struct kl_log_position *position,
                                     struct kl_buf *entries, bool *more)
{
    return kl_tail_read(&g->archive.tail, position, entries, more);
}

struct kl_archive_status kl_group_archive_status(struct kl_group *g)
{
    return kl_tail_status(&g->archive.tail);
}
