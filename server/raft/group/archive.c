/* Connects a group's tail (tail.h) to its log, its disk and the handlers of the archiver. */
#include "server/raft/group/impl.h"

enum { SAVE_US = 10000000, SEND_US = 1000000, AGE_MIN_MS = 30000 };

void kl_group_archive_init(struct kl_group *g)
{
    const struct kl_archived *saved = &g->options.archived;
    const uint64_t age_ms = g->options.shred_within_ms / 2;

    kl_tail_init(&g->archive.tail, g->host->clock, g->options.log_keep_bytes,
                 1000 * (age_ms < AGE_MIN_MS ? AGE_MIN_MS : age_ms));
    g->archive.saved = *saved;
    kl_tail_learn(&g->archive.tail, &saved->progress);
    kl_tail_learn_positions(&g->archive.tail, kl_bytes_of(saved->positions, saved->positions_len));
    g->archive.kept_after = saved->progress.seen_ms == 0 ? UINT64_MAX : 0;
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
    struct kl_archived *saved = &g->archive.saved;

    g->archive.kept_after = kl_tail_trim(&g->archive.tail, &g->archive.progress);
    if (g->options.save_archived == NULL || kl_group_now_us(g) < g->archive.save_us) {
        return;
    }
    if (kl_tail_positions_changed(&g->archive.tail) ||
        g->archive.progress.seen_ms != saved->progress.seen_ms) {
        saved->progress = g->archive.progress;
        saved->positions_len = kl_tail_write_positions(&g->archive.tail, false, saved->positions);
        g->archive.save_us = UINT64_MAX;
        kl_group_work(g, save_work, save_done, g);
    }
}

void kl_group_archive_send(struct kl_group *g, uint64_t to, struct kl_message_extra *extra)
{
    struct kl_ack *ack = kl_group_ack(g, to);

    extra->archive = g->archive.progress;
    if (ack != NULL && extra->sent_us >= ack->archivers_us) {
        ack->archivers_us = extra->sent_us + SEND_US;
        extra->archivers = kl_bytes_of(
            g->archive.sent, kl_tail_write_positions(&g->archive.tail, true, g->archive.sent));
    }
}

void kl_group_archive_heard(struct kl_group *g, const Kluis__Peer__Message *in)
{
    /* The sender's term does not matter, because only a later call replaces a position. */
    if (in->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES &&
        in->append_entries->archivers.len != 0) {
        kl_tail_learn_positions(&g->archive.tail, kl_bytes_of(in->append_entries->archivers.data,
                                                              in->append_entries->archivers.len));
    }
}

void kl_group_archiver_report(struct kl_group *g, uint64_t archiver,
                              const struct kl_archive_progress *report, const char *problem)
{
    kl_tail_report_position(&g->archive.tail, archiver, report, problem);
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

struct kl_archive_status kl_group_archiver_status(struct kl_group *g, uint64_t archiver,
                                                  uint64_t since_ms)
{
    return kl_tail_position_status(&g->archive.tail, archiver, since_ms);
}
