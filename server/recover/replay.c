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

enum { CACHE_BYTES = 8 << 20, BATCH_BYTES = 1 << 20 };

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
    /* The output. */
    FILE *out;
    struct kl_archive *archive;
    struct kl_archive_place place;
    struct kl_buf plain;
    enum kl_status st;
};

/* ---- the result ---- */

static enum kl_status write_bytes(struct group *g, struct kl_bytes bytes)
{
    return fwrite(bytes.ptr, 1, bytes.len, g->out) == bytes.len ? KL_OK : KL_IO;
}

static enum kl_status write_part(struct group *g, bool last)
{
    struct kl_buf part = KL_BUF(KL_ARCHIVE_PART_MAX);
    enum kl_status st = kl_archive_put(g->archive, &g->place, last, kl_buf_bytes(&g->plain), &part);

    st = st == KL_OK ? write_bytes(g, kl_buf_bytes(&part)) : st;
    kl_buf_clear(&g->plain);
    kl_buf_wipe(&part);
    return st;
}

static bool write_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct group *g = arg;

    if (!kl_backup_leaves_out(key)) {
        g->st = g->plain.len >= KL_ARCHIVE_PART_FULL ? write_part(g, false) : KL_OK;
        g->st = g->st == KL_OK ? kl_backup_add_record(&g->plain, key, value) : g->st;
    }
    return g->st == KL_OK;
}

static enum kl_status write_group(struct group *g)
{
    static const struct kl_bytes none = {NULL, 0};
    const struct kl_checked_chain *chain = g->replay->chain;
    uint8_t bytes[KL_ARCHIVE_HEAD_LEN] = {0};
    const struct kl_bytes head = kl_bytes_of(bytes, sizeof bytes);
    enum kl_status st;

    g->head.index = g->done.index;
    g->head.time_ms =
        g->replay->to_ms == UINT64_MAX ? chain->groups[g->done.id].until_ms : g->replay->to_ms;
    st = kl_archive_new(chain->ring, &g->head, bytes);
    st = st == KL_OK ? kl_archive_open(chain->ring, head, NULL, &g->archive) : st;
    st = st == KL_OK ? write_bytes(g, head) : st;
    memcpy(g->place.before, bytes + sizeof bytes - sizeof g->place.before, sizeof g->place.before);
    st = st == KL_OK ? kl_kv_scan(g->store.kv, NULL, none, none, write_record, g) : st;
    st = st == KL_OK ? g->st : st;
    return st == KL_OK ? write_part(g, true) : st;
}

/* ---- the base ---- */

static enum kl_status write_batch(struct group *g)
{
    enum kl_status st = kl_batch_status(&g->batch);

    return st == KL_OK && g->batch.count != 0 ? kl_kv_write(g->store.kv, &g->batch, false) : st;
}

static enum kl_status load_base(struct group *g, struct kl_restore_file *base, struct kl_why *why)
{
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_status st = kl_kv_separate(g->store.kv);

    while (st == KL_OK && (st = kl_restore_file_record(base, &key, &value, why->text,
                                                       sizeof why->text)) == KL_OK) {
        if (kl_bytes_eq(key, kl_bytes_str(KL_BACKUP_SETTINGS_KEY))) {
            st = kl_backup_add_record(&g->plain, key, value);
            continue;
        }
        kl_batch_put(&g->batch, key, value);
        if (g->batch.ops.len > BATCH_BYTES) {
            st = write_batch(g);
            kl_batch_clear(&g->batch);
        }
    }
    return st == KL_NOT_FOUND ? write_batch(g) : st;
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

struct fence {
    uint8_t bytes[KL_BACKUP_FENCE_MAX];
    size_t len;
};

static enum kl_status read_fence(struct group *g, struct fence *fence)
{
    const struct kl_view view = kl_kv_view(&g->store);
    Kluis__Store__TopologyRecord *topology = NULL;
    Kluis__Store__MovesRecord *moves = NULL;
    enum kl_status st = kl_core_topology(&view, &topology);

    st = st == KL_OK ? kl_core_moves(&view, &moves) : st;
    fence->len = st == KL_OK ? kl_backup_fence(topology, moves, fence->bytes) : 0;
    kl_pb_wipe_free((ProtobufCMessage *)topology, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status replay_group(struct group *g, struct kl_restore_file *base,
                                   struct fence *fence, struct kl_why *why)
{
    char dir[PATH_MAX];
    uint64_t records = 0;
    enum kl_status st;

    (void)snprintf(dir, sizeof dir, "%s/g%u", g->replay->scratch, (unsigned)g->done.id);
    g->entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX);
    g->plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    kl_batch_init(&g->batch, KL_BATCH_MAX);
    st = kl_kv_leveldb_open(dir, CACHE_BYTES, &g->store.kv, why->text, sizeof why->text);
    st = st == KL_OK ? load_base(g, base, why) : st;
    st = st == KL_OK ? apply_files(g, why) : st;
    if (st == KL_OK && g->replay->replayed != NULL &&
        (st = kl_kv_digest(g->store.kv, NULL, g->done.digest, &records)) == KL_OK) {
        g->replay->replayed(&g->done);
    }
    st = st == KL_OK ? advance_time(g) : st;
    st = st == KL_OK ? write_group(g) : st;
    st = st == KL_OK && g->done.id == 0 ? read_fence(g, fence) : st;
    kl_kv_close(g->store.kv);
    (void)kl_os_remove_tree(dir);
    kl_archive_free(g->archive);
    kl_batch_done(&g->batch);
    kl_buf_wipe(&g->entries);
    kl_buf_wipe(&g->plain);
    return st;
}

/* Reads the head of the base's next group, and checks that the chain's segments follow it. */
static enum kl_status begin_group(struct group *g, struct kl_restore_file *base, struct kl_why *why)
{
    const struct kl_checked_chain *chain = g->replay->chain;
    const struct kl_archive_head *head = NULL;
    enum kl_status st =
        kl_restore_file_group(base, &g->done.id, &head, why->text, sizeof why->text);

    if (st == KL_NOT_FOUND ||
        (st == KL_OK && (head->base_root == 0 || memcmp(head->id, chain->id, KL_ID_LEN) != 0 ||
                         head->index != chain->groups[g->done.id].base))) {
        (void)kl_explain(why, "%s/" KL_ARCHIVE_BASE_NAME " %s", chain->listed->folder.text,
                         st == KL_OK ? "belongs to another chain" : "is truncated");
        return KL_BLOB_TAMPERED;
    }
    if (st == KL_OK) {
        g->head = *head;
        g->done.index = head->index;
    }
    return st;
}

enum kl_status kl_replay(const struct kl_replay *replay, struct kl_restore_file *base,
                         struct kl_why *why)
{
    const int fd = kl_os_temporary_file();
    FILE *out = fd < 0 ? NULL : fdopen(fd, "w+");
    struct fence fence = {.len = 0};
    enum kl_status st = out == NULL ? KL_IO : KL_OK;

    why->text[0] = '\0';
    for (size_t i = 0; st == KL_OK && i < replay->chain->groups_n; i++) {
        struct group g = {.replay = replay, .out = out};

        st = begin_group(&g, base, why);
        st = st == KL_OK ? replay_group(&g, base, &fence, why) : st;
    }
    if (st == KL_OK) {
        st = kl_restore_file_replace(base, out, kl_bytes_of(fence.bytes, fence.len));
    } else if (fd >= 0) {
        (void)(out == NULL ? close(fd) : fclose(out));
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
