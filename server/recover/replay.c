/* Implements replay.h. */
#include "server/recover/replay.h"

#include "common/alloc.h"
#include "common/archive/reader.h"
#include "common/os/os.h"
#include "server/core/backup_fence.h"
#include "server/core/calendar.h"
#include "server/core/core.h"
#include "server/core/entry.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/raft/group/request_ids.h"
#include "server/store/kv.h"

#include <limits.h>
#include <unistd.h>

/* The group that is being replayed. */
struct group {
    const struct kl_replay *replay;
    struct kl_replayed_group done;
    struct kl_archive_head head;
    struct kl_kv_view store;
    struct kl_request_ids ids;
    struct kl_batch batch;
    struct kl_buf entries;
    uint64_t cluster_ms; /* The latest cluster time that is known to be before the cut. */
    bool cut;            /* An entry after the cut has been reached. */
};

static enum kl_status write_batch(struct group *g)
{
    enum kl_status st = kl_batch_status(&g->batch);

    return st == KL_OK && g->batch.count != 0 ? kl_kv_write(g->store.kv, &g->batch, false) : st;
}

/* ---- the entries ---- */

/* As on a node, request ids are looked up in memory first. */
static enum kl_status get(void *ctx, struct kl_bytes key, struct kl_buf *out)
{
    const struct group *g = ctx;

    return kl_request_ids_may_hold(&g->ids, key) ? kl_kv_get(g->store.kv, NULL, key, out)
                                                 : KL_NOT_FOUND;
}

static enum kl_status scan(void *ctx, struct kl_bytes from, struct kl_bytes to, kl_scan_fn fn,
                           void *arg)
{
    struct group *g = ctx;
    const struct kl_view store = kl_kv_view(&g->store);

    return from.len != 0 && from.ptr[0] == 'e'
               ? kl_request_ids_expired(&g->ids, &store, from, to, fn, arg)
               : store.scan(store.ctx, from, to, fn, arg);
}

static enum kl_status apply_entry(struct group *g, uint64_t index, struct kl_bytes entry)
{
    const struct kl_view view = {.ctx = g, .get = get, .scan = scan};
    struct kl_results results;
    enum kl_status st;

    kl_results_init(&results);
    kl_batch_clear(&g->batch);
    st = kl_core_apply(index, entry, &view, &g->batch, &results);
    kl_results_done(&results);
    if (st == KL_OK) {
        kl_request_ids_expect(&g->ids, &g->batch);
        st = write_batch(g);
        kl_request_ids_follow(&g->ids, &g->batch);
        g->done.index = index;
        g->done.entries++;
    }
    return st;
}

static bool is_after_cut(struct group *g, const struct kl_archive_segment *s, struct kl_bytes entry)
{
    const struct kl_view view = kl_kv_view(&g->store);

    return s->until_ms > g->replay->to_ms &&
           (int64_t)kl_core_calendar_ms(&view, kl_entry_time_ms(entry)) + s->offset_ms >
               (int64_t)g->replay->to_ms;
}

static enum kl_status apply_segment(void *arg, const struct kl_archive_segment *head,
                                    struct kl_bytes segment)
{
    struct group *g = arg;
    struct kl_archive_segment s;
    enum kl_status st = kl_archive_segment_open(g->replay->chain->ring, segment, &s, &g->entries);
    struct kl_bytes rest = kl_buf_bytes(&g->entries);
    struct kl_bytes entry;
    uint64_t index;

    if (st != KL_OK || g->cut) {
        return st;
    }
    /* The file may have changed since it was checked. */
    if (head->after > g->done.index || memcmp(head->chain, g->head.id, KL_ID_LEN) != 0) {
        return KL_BLOB_TAMPERED;
    }
    while (st == KL_OK && !g->cut && kl_archive_entries_next(&rest, &index, &entry)) {
        if (index > g->done.index) {
            g->cut = is_after_cut(g, &s, entry);
            st = g->cut ? KL_OK : apply_entry(g, index, entry);
        }
    }
    if (s.until_ms <= g->replay->to_ms && s.cluster_ms > g->cluster_ms) {
        g->cluster_ms = s.cluster_ms;
    }
    return st;
}

static enum kl_status apply_files(struct group *g, struct kl_why *why)
{
    const struct kl_checked_chain *chain = g->replay->chain;
    const struct kl_view view = kl_kv_view(&g->store);
    enum kl_status st = kl_request_ids_load(&g->ids, &view, &kl_real_entropy);

    for (size_t i = 0; st == KL_OK && !g->cut && i < chain->files_n; i++) {
        const struct kl_archive_name name = kl_archive_file_name(&chain->listed->files[i]);
        int fd = -1;

        st = kl_destination_get(chain->directory, chain->listed->folder.text, name.text, &fd, why)
                 ? kl_archive_read_segments(fd, g->done.id, apply_segment, g)
                 : KL_IO;
    }
    kl_request_ids_done(&g->ids);
    if (st == KL_UNIMPLEMENTED) {
        (void)kl_explain(why,
                         "the archive needs a feature level above %d; use the release that the "
                         "cluster ran, or a later one",
                         KL_LEVEL_NEWEST);
    }
    return st == KL_OK && !g->cut && g->done.index != chain->groups[g->done.id].through
               ? KL_BLOB_TRUNCATED
               : st;
}

/* A restored cluster continues from the time of its last entry, which may be days old in a quiet
 * group. A backup would have added an entry. */
static enum kl_status advance_time(struct group *g)
{
    const struct kl_view view = kl_kv_view(&g->store);
    const struct kl_key key = kl_key_applied();
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_core_applied(&view, NULL, &applied);

    if (st == KL_OK && g->cluster_ms > applied->time_ms) {
        applied->time_ms = g->cluster_ms;
        st = kl_pb_pack(&applied->base, &packed);
        kl_batch_clear(&g->batch);
        kl_batch_put(&g->batch, kl_key_bytes(&key), kl_buf_bytes(&packed));
        st = st == KL_OK ? write_batch(g) : st;
    }
    kl_buf_wipe(&packed);
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    return st;
}

/* ---- all groups ---- */

static enum kl_status replay_group(struct group *g, struct kl_restore_file *base,
                                   struct kl_why *why)
{
    const struct kl_checked_chain *chain = g->replay->chain;
    struct kl_scratch_group *loaded;
    uint64_t records = 0;
    enum kl_status st = kl_scratch_load_group(g->replay->into, base, &g->done.id, why);

    loaded = &g->replay->into->groups[g->done.id];
    g->head = loaded->head;
    if (st == KL_NOT_FOUND ||
        (st == KL_OK && (g->head.base_root == 0 || memcmp(g->head.id, chain->id, KL_ID_LEN) != 0 ||
                         g->head.index != chain->groups[g->done.id].base))) {
        (void)kl_explain(why, "%s/" KL_ARCHIVE_BASE_NAME " %s", chain->listed->folder.text,
                         st == KL_OK ? "belongs to another chain" : "is truncated");
        return KL_BLOB_TAMPERED;
    }
    g->store = loaded->store;
    g->done.index = g->head.index;
    g->entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX);
    kl_batch_init(&g->batch, KL_BATCH_MAX);
    st = st == KL_OK ? apply_files(g, why) : st;
    if (st == KL_OK && g->replay->replayed != NULL &&
        (st = kl_kv_digest(g->store.kv, NULL, g->done.digest, &records)) == KL_OK) {
        g->replay->replayed(&g->done);
    }
    st = st == KL_OK ? advance_time(g) : st;
    loaded->head.index = g->done.index;
    loaded->head.time_ms =
        g->replay->to_ms == UINT64_MAX ? chain->groups[g->done.id].until_ms : g->replay->to_ms;
    kl_batch_done(&g->batch);
    kl_buf_wipe(&g->entries);
    return st;
}

enum kl_status kl_replay(const struct kl_replay *replay, struct kl_restore_file *base,
                         struct kl_why *why)
{
    enum kl_status st = KL_OK;

    why->text[0] = '\0';
    for (size_t i = 0; st == KL_OK && i < replay->chain->groups_n; i++) {
        struct group g = {.replay = replay};

        st = replay_group(&g, base, why);
    }
    if (st != KL_OK && why->text[0] == '\0') {
        (void)kl_explain(why, "the replay of %s failed: %s", replay->chain->listed->folder.text,
                         kl_status_info(st)->text);
    }
    if (st == KL_IO || st == KL_NO_SPACE) {
        (void)kl_explain(why, "%s; check the space in %s, or set TMPDIR to another directory",
                         why->text, kl_os_temporary_dir());
    }
    return st;
}
