/* Implements replay.h. */
#include "server/recover/replay.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/core/calendar.h"
#include "server/core/entry.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/raft/group/request_ids.h"
#include "server/recover/settle_moves.h"

#include <unistd.h>

/* The group that is being replayed. */
struct group {
    const struct kl_replay *replay;
    const struct kl_archive_run *run;
    struct kl_replayed_group done;
    int base_fd; /* The file in which a base is put together from its chunks. */
    struct kl_kv_view store;
    struct kl_request_ids ids;
    struct kl_batch batch;
    struct kl_buf entries, changed_entry;
    uint64_t cluster_ms; /* The latest cluster time that is known to be before the cut. */
    bool cut;            /* An entry after the cut has been reached. */
};

/* Passes the group's records in the files up to `last` to fn. */
static enum kl_status read_files(struct group *g, size_t last, kl_archive_record_fn fn,
                                 struct kl_why *why)
{
    const struct kl_checked_chain *chain = g->replay->chain;
    enum kl_status st = KL_OK;

    for (size_t i = g->run->first_file; st == KL_OK && !g->cut && i <= last; i++) {
        const struct kl_archive_name name = kl_archive_file_name(&chain->listed->files[i]);
        int fd = -1;

        st = kl_destination_get(chain->directory, chain->listed->folder.text, name.text, &fd, why)
                 ? kl_archive_read_records(fd, g->run->group, fn, g)
                 : KL_IO;
    }
    return st;
}

static bool is_of_run(const struct group *g, const struct kl_archive_record *r,
                      enum kl_archive_record_kind kind)
{
    return r->kind == kind && memcmp(r->base, g->run->id, KL_ID_LEN) == 0;
}

/* ---- the base ---- */

static enum kl_status copy_chunk(void *arg, const struct kl_archive_record *r)
{
    const struct group *g = arg;

    return !is_of_run(g, r, KL_ARCHIVE_CHUNK) ||
                   (lseek(g->base_fd, (off_t)r->offset, SEEK_SET) >= 0 &&
                    kl_os_write_all(g->base_fd, r->content))
               ? KL_OK
               : KL_IO;
}

/* Opens g->base_fd at the head of the group. */
static enum kl_status open_base(struct group *g, struct kl_why *why)
{
    const struct kl_checked_chain *chain = g->replay->chain;
    const long at = g->run->base_at != 0 ? g->run->base_at : KL_ARCHIVE_MARK_LEN;
    enum kl_status st;

    if (g->run->base_at != 0) {
        st = kl_destination_get(chain->directory, chain->listed->folder.text, KL_ARCHIVE_BASE_NAME,
                                &g->base_fd, why)
                 ? KL_OK
                 : KL_IO;
    } else {
        g->base_fd = kl_os_temporary_file();
        st = g->base_fd < 0 ? KL_IO : read_files(g, g->run->last_chunk_file, copy_chunk, why);
    }
    if (st == KL_OK && lseek(g->base_fd, at, SEEK_SET) != at) {
        st = KL_IO;
    }
    if (st != KL_OK && g->base_fd >= 0) {
        (void)close(g->base_fd);
    }
    return st;
}

static enum kl_status load_base(struct group *g, struct kl_why *why)
{
    const struct kl_checked_chain *chain = g->replay->chain;
    const struct kl_archive_head *head = &g->replay->into->groups[g->run->group].head;
    char name[KL_ARCHIVE_NAME_LEN + 32];
    struct kl_restore_file *file;
    uint16_t group = 0;
    enum kl_status st = open_base(g, why);

    if (st != KL_OK) {
        return st;
    }
    (void)snprintf(name, sizeof name, "%s%s", chain->listed->folder.text,
                   g->run->base_at != 0 ? "/" KL_ARCHIVE_BASE_NAME : ": the base of a group");
    file = kl_restore_file_of_groups(g->base_fd, name, chain->keys->ring);
    st = file == NULL ? KL_NO_MEMORY : kl_scratch_load_group(g->replay->into, file, &group, why);
    kl_restore_file_close(file);
    if (st == KL_NOT_FOUND || (st == KL_OK && (group != g->run->group || head->base_root == 0 ||
                                               memcmp(head->id, g->run->id, KL_ID_LEN) != 0 ||
                                               head->index != g->run->base))) {
        (void)kl_explain(why, "%s %s", name,
                         st == KL_OK ? "belongs to another chain" : "is truncated");
        return KL_BLOB_TAMPERED;
    }
    return st;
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
    struct kl_replay_watch *watch = g->replay->watch;
    struct kl_results results;
    enum kl_status st;

    kl_results_init(&results);
    kl_batch_clear(&g->batch);
    st = kl_core_apply(index, entry, &view, &g->batch, &results);
    kl_results_done(&results);
    if (st == KL_OK && watch != NULL && !watch->entry(watch->ctx, &view, entry, &g->batch)) {
        g->cut = watch->ended = true;
    }
    if (st == KL_OK) {
        kl_request_ids_expect(&g->ids, &g->batch);
        st = kl_kv_write(g->store.kv, &g->batch, false);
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

static enum kl_status take_entry(struct group *g, uint64_t index, struct kl_bytes entry)
{
    enum kl_status st;

    if (g->replay->returns.len == 0) {
        return apply_entry(g, index, entry);
    }
    st = kl_moves_keep_at_source(g->replay->returns, g->run->group, entry, &g->changed_entry);
    return st == KL_OK ? apply_entry(g, index, kl_buf_bytes(&g->changed_entry)) : st;
}

static enum kl_status apply_segment(void *arg, const struct kl_archive_record *r)
{
    struct group *g = arg;
    struct kl_archive_segment s;
    struct kl_bytes rest;
    struct kl_bytes entry;
    uint64_t index;
    enum kl_status st;

    if (g->cut || !is_of_run(g, r, KL_ARCHIVE_SEGMENT)) {
        return KL_OK;
    }
    st = kl_archive_segment_open(g->replay->chain->keys->ring, r->content, &s, &g->entries);
    /* The file may have changed since it was checked. */
    if (st != KL_OK || s.after > g->done.index) {
        return st != KL_OK ? st : KL_BLOB_TAMPERED;
    }
    rest = kl_buf_bytes(&g->entries);
    while (st == KL_OK && !g->cut && kl_archive_entries_next(&rest, &index, &entry)) {
        if (index > g->done.index) {
            g->cut = is_after_cut(g, &s, entry);
            st = g->cut ? KL_OK : take_entry(g, index, entry);
        }
    }
    if (s.until_ms <= g->replay->to_ms && s.cluster_ms > g->cluster_ms) {
        g->cluster_ms = s.cluster_ms;
    }
    return st;
}

static enum kl_status apply_files(struct group *g, struct kl_why *why)
{
    const struct kl_view view = kl_kv_view(&g->store);
    enum kl_status st = kl_request_ids_load(&g->ids, &view, &kl_real_entropy);

    if (st == KL_OK) {
        st = read_files(g, g->replay->chain->files_n - 1, apply_segment, why);
    }
    kl_request_ids_done(&g->ids);
    if (st == KL_UNIMPLEMENTED) {
        (void)kl_explain(why,
                         "the archive needs a feature level above %d; use the release that the "
                         "cluster ran, or a later one",
                         KL_LEVEL_NEWEST);
    }
    return st == KL_OK && !g->cut && g->done.index < g->run->through ? KL_BLOB_TRUNCATED : st;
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
        st = st == KL_OK ? kl_kv_write(g->store.kv, &g->batch, false) : st;
    }
    kl_buf_wipe(&packed);
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    return st;
}

static enum kl_status replay_group(struct group *g, struct kl_why *why)
{
    struct kl_scratch_group *loaded = &g->replay->into->groups[g->run->group];
    const uint64_t to_ms = g->replay->to_ms;
    uint64_t records = 0;
    enum kl_status st = load_base(g, why);

    g->store = loaded->store;
    if (st != KL_OK || (st = apply_files(g, why)) != KL_OK) {
        return st;
    }
    if (g->replay->replayed != NULL) {
        st = kl_kv_digest(g->store.kv, NULL, g->done.digest, &records);
        if (st != KL_OK) {
            return st;
        }
        g->replay->replayed(&g->done);
    }
    loaded->head.index = g->done.index;
    loaded->head.time_ms = to_ms < g->run->until_ms ? to_ms : g->run->until_ms;
    return advance_time(g);
}

enum kl_status kl_replay(const struct kl_replay *replay, struct kl_why *why)
{
    struct group g = {.replay = replay,
                      .run = &replay->run,
                      .done = {.id = replay->run.group, .index = replay->run.base},
                      .base_fd = -1,
                      .entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX),
                      .changed_entry = KL_BUF(KL_ENTRY_MAX + KL_ARCHIVE_CONTENT_MAX)};
    enum kl_status st;

    why->text[0] = '\0';
    kl_batch_init(&g.batch, KL_BATCH_MAX);
    st = replay_group(&g, why);
    kl_batch_done(&g.batch);
    kl_buf_wipe(&g.entries);
    kl_buf_wipe(&g.changed_entry);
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
