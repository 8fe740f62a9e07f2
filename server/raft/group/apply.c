/*
 * Implements libraft's state machine interface: applies committed entries to the store, and takes
 * and restores snapshots.
 */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "server/core/entry.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/raft/group/assignment_index.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

static struct kl_group *group_of(struct raft_fsm *fsm)
{
    return fsm->data;
}

/* ---- the store ---- */

static struct kl_bytes mark_key(void)
{
    return kl_bytes_of(KL_STREAM_MARK, KL_STREAM_MARK_LEN);
}

/* Deletes the stream marker record, which a staged store still holds when it becomes the live
 * store. */
static enum kl_status mark_remove(struct kl_kv *kv)
{
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    struct kl_batch batch;
    enum kl_status st = kl_kv_get(kv, NULL, mark_key(), &value);

    kl_buf_wipe(&value);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    kl_batch_init(&batch, 1024);
    kl_batch_del(&batch, mark_key());
    st = kl_batch_status(&batch);
    if (st == KL_OK) {
        st = kl_kv_write(kv, &batch, false);
    }
    kl_batch_done(&batch);
    return st;
}

static void assignments_drop(struct kl_group *g)
{
    kl_assignment_index_free(g->assignments);
    g->assignments = NULL;
}

static enum kl_status level_load(struct kl_group *g, const struct kl_view *view)
{
    uint32_t level = 0;
    const enum kl_status st = kl_core_level(view, &level);

    if (st == KL_OK) {
        atomic_store(&g->level, level);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

uint32_t kl_group_level(const struct kl_group *g)
{
    return atomic_load(&g->level);
}

/* Builds the in-memory indexes from the store. */
static enum kl_status indexes_load(struct kl_group *g, const struct kl_view *view)
{
    enum kl_status st;

    /* Other threads may use the sizes at any time, so they outlive a store that is replaced. */
    if (g->sizes == NULL && (g->sizes = kl_vault_sizes_new()) == NULL) {
        return KL_NO_MEMORY;
    }
    kl_vault_sizes_invalidate(g->sizes);
    st = kl_assignment_index_load(view, &g->assignments);
    st = st == KL_OK ? kl_request_ids_load(&g->ids, view, g->host->entropy) : st;
    if (st != KL_OK) {
        assignments_drop(g);
    }
    return st;
}

enum kl_status kl_group_store_open(struct kl_group *g, char *err, size_t err_len)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_kv *kv = NULL;
    struct kl_kv_view v;
    struct kl_view view;
    enum kl_kv_debt owes = KL_KV_OWES_NOTHING;
    enum kl_status st = g->options.store_open(g->host->ctx, g, false, &kv);

    if (st != KL_OK) {
        (void)snprintf(err, err_len, "could not open the store of group %u in %s: %s",
                       (unsigned)g->options.id, g->options.dir, kl_status_info(st)->text);
        return st;
    }
    v = (struct kl_kv_view){.kv = kv};
    view = kl_kv_view(&v);
    st = mark_remove(kv);
    if (st == KL_NO_SPACE && g->options.store_on_reserve != NULL) {
        /* A snapshot was installed on a full disk, and the old store still takes up its space. */
        g->space.on_reserve = g->options.store_on_reserve(g->host->ctx, g, kv, true);
        st = mark_remove(kv);
    }
    if (st == KL_OK) {
        st = kl_core_applied(&view, NULL, &applied);
    }
    if (st == KL_NOT_FOUND) {
        st = KL_OK; /* nothing was ever applied */
    }
    if (st == KL_OK) {
        kv->is_secret = kl_key_is_secret;
        st = kl_kv_owes(kv, &owes);
    }
    if (st == KL_OK) {
        g->separate = false;
        st = kl_group_separate(kv, NULL, &g->separate);
    }
    if (st == KL_OK) {
        st = level_load(g, &view);
    }
    if (st == KL_OK) {
        st = indexes_load(g, &view);
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "could not read the store of group %u in %s: %s",
                       (unsigned)g->options.id, g->options.dir, kl_status_info(st)->text);
        if (applied != NULL) {
            kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
        }
        kl_kv_close(kv);
        return st;
    }
    assert(g->kv == NULL);
    g->kv = kv;
    atomic_store(&g->applied, applied == NULL ? 0 : applied->index);
    g->applied_ms = applied == NULL ? 0 : applied->time_ms;
    kl_group_shred_opened(g, owes);
    if (applied != NULL) {
        kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    }
    return KL_OK;
}

void kl_group_store_close(struct kl_group *g)
{
    assert(kl_group_gate_empty(g));
    kl_group_pins_drop(g);
    kl_request_ids_done(&g->ids);
    assignments_drop(g);
    kl_kv_close(g->kv);
    g->kv = NULL;
}

static enum kl_status view_get(void *ctx, struct kl_bytes key, struct kl_buf *out)
{
    struct kl_read *read = ctx; /* ctx points to read->store, the first member */

    return kl_request_ids_may_hold(read->ids, key)
               ? kl_kv_get(read->store.kv, read->store.snap, key, out)
               : KL_NOT_FOUND;
}

void kl_group_view(struct kl_group *g, struct kl_read *read)
{
    read->ids = &g->ids;
    read->assignments = g->assignments;
    read->view = kl_kv_view(&read->store);
    read->view.get = view_get;
}

/* Scans the store for the state machine. Scans for expired request ids, which only the state
 * machine makes, go through the in-memory index. */
static enum kl_status newest_scan(void *ctx, struct kl_bytes from, struct kl_bytes to,
                                  kl_scan_fn fn, void *arg)
{
    struct kl_read *read = ctx; /* ctx points to read->store, the first member */
    const struct kl_key expiries = kl_key_family('e');
    const struct kl_view store = kl_kv_view(&read->store);

    return from.len != 0 && from.ptr[0] == expiries.bytes[0]
               ? kl_request_ids_expired(read->ids, &store, from, to, fn, arg)
               : store.scan(store.ctx, from, to, fn, arg);
}

/* ---- separate tables for version records ---- */

static bool holds_group(const struct kl_batch *batch)
{
    const struct kl_key group = kl_key_group();
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        if (kl_bytes_eq(key, kl_key_bytes(&group))) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_group_separate(struct kl_kv *kv, const struct kl_batch *written, bool *done)
{
    struct kl_kv_view v = {.kv = kv};
    const struct kl_view view = kl_kv_view(&v);
    uint32_t level = KL_LEVEL_1;
    enum kl_status st;

    if (*done || (written != NULL && !holds_group(written))) {
        return KL_OK;
    }
    st = kl_core_level(&view, &level);
    if (st == KL_OK && level >= KL_LEVEL_4) {
        st = kl_kv_separate(kv);
        *done = st == KL_OK;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* ---- entries ---- */

static void entry_count(struct kl_group *g, size_t len)
{
    g->entry_bytes += ((double)len + 64.0 - g->entry_bytes) / 32.0;
}

/* Applies one log entry to the store. KL_NO_SPACE means that nothing was changed. */
static enum kl_status apply_one(struct kl_group *g, uint64_t index, struct kl_bytes bytes)
{
    struct kl_read newest = {.store = {.kv = g->kv}};
    struct kl_results results;
    struct kl_entry entry;
    enum kl_status st;

    /* An entry is applied only once, and never overtakes one that waits for disk space. */
    assert(index > atomic_load(&g->applied));
    assert(g->backlog == NULL || g->backlog->index == index);
    kl_group_view(g, &newest);
    newest.view.scan = newest_scan;
    kl_results_init(&results);
    kl_vault_sizes_follow(g->sizes, index, &results);
    /* An entry that waits for disk space is tried many times. */
    results.audit = index > g->audited ? g->options.audit : NULL;
    results.audit_ctx = g->options.audit_ctx;
    kl_batch_clear(&g->batch);
    st = kl_entry_parse(bytes, &entry);
    if (st != KL_OK) {
        goto out;
    }
    st = kl_group_read_status(g, kl_core_apply(index, bytes, &newest.view, &g->batch, &results));
    if (st == KL_OK) {
        g->audited = index;
        st = kl_batch_status(&g->batch);
    }
    if (st == KL_OK && g->batch.count != 0) {
        kl_request_ids_expect(&g->ids, &g->batch);
        kl_assignment_index_expect(g->assignments, &g->batch, index);
        st = kl_kv_write(g->kv, &g->batch, false);
    }
    if (st != KL_OK) {
        goto out;
    }
    kl_request_ids_follow(&g->ids, &g->batch);
    st = kl_group_separate(g->kv, &g->batch, &g->separate);
    if (st == KL_OK && kl_group_level(g) < KL_LEVEL_NEWEST && holds_group(&g->batch)) {
        st = level_load(g, &newest.view);
    }
    if (st != KL_OK) {
        goto out;
    }
    atomic_store(&g->applied, index);
    g->io_wrapper.applied = index;
    if (entry.time_ms > g->applied_ms) {
        g->applied_ms = entry.time_ms;
    }
    kl_vault_sizes_applied(g->sizes, g->applied_ms);
    g->entries_applied++;
    g->commands_applied += entry.count;
    g->changed = true;
    kl_group_pins_follow(g, &results, index);
    kl_group_shred_follow(g, index);
    kl_group_landed(g, index, &results);
out:
    kl_results_done(&results);
    return st;
}

static void fault(struct kl_group *g, uint64_t index, enum kl_status st)
{
    if (st == KL_UNIMPLEMENTED) {
        kl_group_fatal(g, KL_LEVEL_STOP, (unsigned long long)index, KL_LEVEL_NEWEST);
        return;
    }
    kl_group_fatal(g,
                   "applying log entry %llu to the store in %s failed: %s; the store or the log is "
                   "damaged, see \"Damaged or lost disk\" in kluisd(8)",
                   (unsigned long long)index, g->options.dir, kl_status_info(st)->text);
}

/*
 * Queues a committed entry while the store's disk is full. The failure cannot be reported to
 * libraft, which does not undo a failed apply and may free the entry twice. While entries wait
 * here, no write is acknowledged and no snapshot is taken, so the log still holds them after a
 * restart.
 */
static void backlog_add(struct kl_group *g, uint64_t index, struct kl_bytes bytes)
{
    struct kl_apply_backlog *b = kl_malloc(sizeof *b + bytes.len);

    if (b == NULL) {
        kl_group_fatal(g, "out of memory while the store's disk is full");
        return;
    }
    b->next = NULL;
    b->index = index;
    b->len = bytes.len;
    memcpy(b->entry, bytes.ptr, bytes.len);
    if (g->backlog == NULL) {
        g->space.backlog_us = kl_group_now_us(g);
        /* A store recovers from a failed write only when it has no readers. Each attempt would wait
         * for a pinned state in vain, and stall reads and heartbeats meanwhile. */
        kl_group_pins_drop(g);
    }
    g->space.backlog_last = index;
    *g->backlog_tail = b;
    g->backlog_tail = &b->next;
    g->backlog_bytes += bytes.len;
    kl_group_room_changed(g);
}

static void backlog_pop(struct kl_group *g)
{
    struct kl_apply_backlog *b = g->backlog;

    g->backlog = b->next;
    if (g->backlog == NULL) {
        g->backlog_tail = &g->backlog;
    }
    g->backlog_bytes -= b->len;
    kl_free(b);
}

void kl_group_backlog_drop(struct kl_group *g)
{
    while (g->backlog != NULL) {
        backlog_pop(g);
    }
}

void kl_group_backlog_retry(struct kl_group *g)
{
    while (g->backlog != NULL && !g->dead) {
        struct kl_apply_backlog *b = g->backlog;
        enum kl_status st = KL_OK;

        if (b->index > atomic_load(&g->applied)) {
            st = apply_one(g, b->index, (struct kl_bytes){b->entry, b->len});
        }
        if (st == KL_NO_SPACE) {
            return;
        }
        if (st != KL_OK) {
            fault(g, b->index, st);
            return;
        }
        backlog_pop(g);
    }
    if (!g->dead) {
        kl_group_room_changed(g);
    }
}

static int fsm_apply(struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
    struct kl_group *g = group_of(fsm);
    uint64_t index = raft_last_applied(&g->raft) + 1;
    struct kl_bytes bytes = {buf->base, buf->len};
    enum kl_status st;

    *result = NULL;
    if (g->dead) {
        return 0; /* the process is exiting; the entry is applied after the restart */
    }
    assert(index <= g->raft.commit_index);
    entry_count(g, buf->len);
    kl_tail_add(&g->archive.tail, index, bytes);
    if (index <= atomic_load(&g->applied)) {
        return 0; /* the store may be newer than the snapshot that Raft started from */
    }
    if (g->backlog != NULL) {
        backlog_add(g, index, bytes);
        return 0;
    }
    st = apply_one(g, index, bytes);
    if (st == KL_NO_SPACE) {
        backlog_add(g, index, bytes);
    } else if (st != KL_OK) {
        fault(g, index, st);
    }
    return 0;
}

/* ---- snapshots ---- */

static int fsm_snapshot(struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n_bufs)
{
    struct kl_group *g = group_of(fsm);
    struct kl_snapshot_ref ref = {atomic_load(&g->applied), raft_last_applied(&g->raft)};
    struct raft_buffer *b;

    /* No snapshot is taken while the state is streamed to a follower, because the follower next
     * needs the log that follows the streamed snapshot. */
    if (g->dead || g->closing || g->backlog != NULL || g->flush.busy || g->io_wrapper.put.busy ||
        kl_stream_sending(g)) {
        return RAFT_BUSY;
    }
    /* libraft workaround N15. When two configurations commit at once, libraft asks for a snapshot
     * between the two and would record the older one in a snapshot that covers the newer. After a
     * restart the newer would stay uncommitted forever, and a receiver of the snapshot would never
     * learn it. Also, after a restart or with workaround N19, the last configuration known to be
     * committed may lie beyond the commit index; no node accepts a snapshot whose configuration
     * index exceeds its own index. */
    if (kl_group_workarounds(g, KL_WORKAROUND_CONF) &&
        ((g->raft.configuration_uncommitted_index != 0 &&
          g->raft.configuration_uncommitted_index <= g->raft.commit_index) ||
         g->raft.configuration_committed_index > ref.index)) {
        return RAFT_BUSY;
    }
    if (ref.applied > ref.index) {
        return RAFT_BUSY; /* the store is ahead of the log that Raft has replayed */
    }
    b = raft_malloc(sizeof *b);
    if (b == NULL) {
        return RAFT_NOMEM;
    }
    b->len = KL_SNAPSHOT_REF_LEN;
    b->base = raft_malloc(b->len);
    if (b->base == NULL) {
        raft_free(b);
        return RAFT_NOMEM;
    }
    kl_snapshot_write(&ref, b->base);
    *bufs = b;
    *n_bufs = 1;
    g->snapshots_taken++;
    return 0;
}

static void restore_failed(struct kl_group *g, enum kl_status st)
{
    static const char text[] =
        "the store in %s has applied only up to entry %llu, which is behind the Raft snapshot: %s";
    const unsigned long long applied = atomic_load(&g->applied);
    const char *reason = kl_status_info(st)->text;

    if (kl_group_may_pass(st)) { /* a restart can retry: the staged store remains */
        kl_group_fatal(g, text, g->options.dir, applied, reason);
    } else {
        kl_group_damaged(g, text, g->options.dir, applied, reason);
    }
}

static int fsm_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
    struct kl_group *g = group_of(fsm);
    struct kl_snapshot_ref ref;
    enum kl_status st = kl_snapshot_parse(kl_bytes_of(buf->base, buf->len), &ref);

    if (st == KL_OK && atomic_load(&g->applied) < ref.applied) {
        st = kl_stream_staged(g) >= ref.applied ? kl_stream_adopt(g) : KL_NOT_FOUND;
    }
    if (st == KL_OK && atomic_load(&g->applied) < ref.applied) {
        st = KL_CORRUPT;
    }
    if (st != KL_OK) {
        if (kl_group_workarounds(g, KL_WORKAROUND_STAGED)) {
            restore_failed(g, st);
        }
        return RAFT_CORRUPT; /* libraft frees the buffer on failure */
    }
    kl_tail_skip(&g->archive.tail, ref.applied);
    /* the new store may already contain the entries that waited for space */
    kl_group_backlog_retry(g);
    raft_free(buf->base);
    if (g->started && !g->closing) {
        kl_group_gate_open(g);
        g->changed = true;
    }
    return 0;
}

static void flush_work(void *arg)
{
    struct kl_group *g = arg;

    g->flush.status = kl_kv_flush(g->kv);
}

static void flush_start(struct kl_group *g);

static void flush_done(void *arg)
{
    struct kl_group *g = arg;

    kl_group_worked(g);
    if (g->flush.status == KL_NO_SPACE && !g->closing) {
        g->flush.retry_us = kl_group_now_us(g) + (uint64_t)KL_LOG_PROBE_MS * 1000;
        return;
    }
    g->flush.busy = false;
    if (g->closing || g->dead) {
        return;
    }
    if (g->flush.status != KL_OK) {
        kl_group_fatal(g, "could not flush the store in %s to disk: %s", g->options.dir,
                       kl_status_info(g->flush.status)->text);
        return;
    }
    kl_io_wrapper_flushed(&g->io_wrapper);
}

static void flush_start(struct kl_group *g)
{
    g->flush.busy = true;
    g->flush.retry_us = 0;
    kl_group_work(g, flush_work, flush_done, g);
}

/* Starts flushing the store. A snapshot may be recorded only after the store is durable up to its
 * index. */
void kl_group_flush(void *ctx)
{
    flush_start(ctx);
}

/* Returns how many trailing log entries to keep, at most `most`. libraft holds its whole log in
 * memory, so only entries that some member lacks are kept. Followers keep them too, since they may
 * lead next. */
static unsigned entries_wanted(struct kl_group *g, unsigned most)
{
    const uint64_t members = kl_group_everywhere(g);
    /* The tail is filled from the log after a restart. */
    const uint64_t everywhere = members < g->archive.kept_after ? members : g->archive.kept_after;
    const uint64_t last = raft_last_index(&g->raft);
    const uint64_t lacked = last > everywhere ? last - everywhere : 0;
    /* allow for new entries meanwhile */
    const uint64_t wanted = 2 * lacked + KL_LOG_KEEP_ENTRIES_MIN;

    return wanted < most ? (unsigned)wanted : most;
}

void kl_group_tune(struct kl_group *g)
{
    double keep = (double)g->options.log_keep_bytes / g->entry_bytes;
    double window = KL_RAFT_WINDOW_BYTES / g->entry_bytes;
    unsigned trailing = keep > KL_LOG_KEEP_ENTRIES_MAX   ? KL_LOG_KEEP_ENTRIES_MAX
                        : keep < KL_LOG_KEEP_ENTRIES_MIN ? KL_LOG_KEEP_ENTRIES_MIN
                                                         : (unsigned)keep;
    unsigned threshold;

    if (g->flush.busy && g->flush.retry_us != 0 && kl_group_now_us(g) >= g->flush.retry_us) {
        flush_start(g);
    }
    if (g->io_wrapper.put.busy) {
        /* Under continuous writes libraft would start the next snapshot as soon as this one ends,
         * leaving no group step between them. */
        raft_set_snapshot_threshold(&g->raft, UINT_MAX);
        /* libraft reads the trailing count before and after writing a snapshot, so it must not
         * change */
        return;
    }
    threshold = trailing / 8 < KL_LOG_KEEP_ENTRIES_MIN ? KL_LOG_KEEP_ENTRIES_MIN : trailing / 8;
    trailing = entries_wanted(g, trailing);
    kl_group_shred_tune(g, &trailing, &threshold);
    raft_set_snapshot_trailing(&g->raft, trailing);
    raft_set_snapshot_threshold(&g->raft, threshold);
    raft_set_max_inflight_entries(&g->raft, window > KL_RAFT_WINDOW_MAX   ? KL_RAFT_WINDOW_MAX
                                            : window < KL_RAFT_WINDOW_MIN ? KL_RAFT_WINDOW_MIN
                                                                          : (unsigned)window);
}

void kl_group_fsm_init(struct kl_group *g)
{
    g->fsm = (struct raft_fsm){
        .version = 3,
        .data = g,
        .apply = fsm_apply,
        .snapshot = fsm_snapshot,
        .restore = fsm_restore,
    };
}
