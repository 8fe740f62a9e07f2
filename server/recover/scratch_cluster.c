/* Implements scratch_cluster.h. */
#include "server/recover/scratch_cluster.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/core/backup_fence.h"
#include "server/core/entry.h"

#include "archive.pb-c.h"

#include <limits.h>
#include <unistd.h>

enum { CACHE_BYTES = 8 << 20, BATCH_BYTES = 1 << 20 };

/* ---- the stores ---- */

struct kl_scratch_cluster *kl_scratch_new(struct kl_why *why)
{
    struct kl_scratch_cluster *c = kl_calloc(1, sizeof *c);

    if (c == NULL) {
        (void)kl_explain(why, "out of memory");
        return NULL;
    }
    c->settings = KL_BUF(KL_RECORD_MAX);
    if (!kl_scratch_dir_create(&c->dir, why)) {
        kl_free(c);
        return NULL;
    }
    return c;
}

static void close_store(struct kl_scratch_group *g)
{
    kl_kv_close(g->store.kv);
    g->store.kv = NULL;
}

void kl_scratch_free(struct kl_scratch_cluster *c)
{
    if (c == NULL) {
        return;
    }
    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        close_store(&c->groups[id]);
    }
    kl_scratch_dir_remove(&c->dir);
    kl_buf_wipe(&c->settings);
    kl_free(c);
}

static enum kl_status open_store(struct kl_scratch_cluster *c, uint16_t group, bool emptied,
                                 struct kl_why *why)
{
    struct kl_scratch_group *g = &c->groups[group];
    char dir[PATH_MAX];

    if (g->store.kv != NULL && !emptied) {
        return KL_OK;
    }
    close_store(g);
    for (size_t id = 1; group != 0 && id < KL_GROUPS_MAX; id++) {
        close_store(&c->groups[id]);
    }
    (void)snprintf(dir, sizeof dir, "%s/g%u", c->dir.path, (unsigned)group);
    if (emptied && g->present && !kl_os_remove_tree(dir)) {
        return KL_IO;
    }
    return kl_kv_leveldb_open(dir, CACHE_BYTES, &g->store.kv, why->text, sizeof why->text);
}

enum kl_status kl_scratch_view(struct kl_scratch_cluster *c, uint16_t group, struct kl_view *out)
{
    struct kl_why ignored;
    const enum kl_status st =
        c->groups[group].present ? open_store(c, group, false, &ignored) : KL_CORRUPT;

    if (st == KL_OK) {
        *out = kl_kv_view(&c->groups[group].store);
    }
    return st;
}

static enum kl_status write_batch(struct kl_scratch_group *g, struct kl_batch *batch)
{
    const enum kl_status st = kl_kv_write(g->store.kv, batch, false);

    kl_batch_clear(batch);
    return st;
}

static enum kl_status load_records(struct kl_scratch_cluster *c, struct kl_scratch_group *g,
                                   struct kl_restore_file *file, struct kl_why *why)
{
    struct kl_batch batch;
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_status st = kl_kv_separate(g->store.kv);

    kl_batch_init(&batch, KL_BATCH_MAX);
    while (st == KL_OK && (st = kl_restore_file_record(file, &key, &value, why->text,
                                                       sizeof why->text)) == KL_OK) {
        if (kl_bytes_eq(key, kl_bytes_str(KL_BACKUP_SETTINGS_KEY))) {
            kl_buf_clear(&c->settings);
            st = kl_buf_put(&c->settings, value.ptr, value.len);
            continue;
        }
        kl_batch_put(&batch, key, value);
        if (batch.ops.len > BATCH_BYTES) {
            st = write_batch(g, &batch);
        }
    }
    if (st == KL_NOT_FOUND) {
        st = write_batch(g, &batch);
    }
    kl_batch_done(&batch);
    return st;
}

enum kl_status kl_scratch_load_group(struct kl_scratch_cluster *c, struct kl_restore_file *file,
                                     uint16_t *group, struct kl_why *why)
{
    const struct kl_archive_head *head = NULL;
    enum kl_status st = kl_restore_file_group(file, group, &head, why->text, sizeof why->text);

    if (st == KL_OK) {
        st = open_store(c, *group, true, why);
    }
    if (st != KL_OK) {
        return st;
    }
    c->groups[*group].present = true;
    c->groups[*group].head = *head;
    return load_records(c, &c->groups[*group], file, why);
}

/* ---- corrections ---- */

enum kl_status kl_scratch_put(struct kl_scratch_cluster *c, uint16_t group, struct kl_bytes key,
                              const ProtobufCMessage *record)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    struct kl_batch batch;
    struct kl_view view;
    enum kl_status st = kl_scratch_view(c, group, &view);

    kl_batch_init(&batch, KL_BATCH_MAX);
    if (st == KL_OK && record == NULL) {
        kl_batch_del(&batch, key);
    } else if (st == KL_OK) {
        st = kl_pb_pack(record, &packed);
        kl_batch_put(&batch, key, kl_buf_bytes(&packed));
    }
    if (st == KL_OK) {
        st = write_batch(&c->groups[group], &batch);
    }
    kl_batch_done(&batch);
    kl_buf_wipe(&packed);
    return st;
}

static enum kl_status make_entry(const Kluis__Log__Command *command, uint64_t time_ms,
                                 struct kl_buf *entry)
{
    struct kl_buf packed = KL_BUF(KL_COMMAND_MAX);
    enum kl_status st = kl_pb_pack(&command->base, &packed);

    if (st == KL_OK) {
        st = kl_entry_begin(entry, time_ms);
    }
    if (st == KL_OK) {
        st = kl_entry_add(entry, kl_buf_bytes(&packed));
    }
    kl_buf_wipe(&packed);
    return st == KL_OK ? kl_entry_end(entry) : st;
}

static enum kl_status status_of(const struct kl_results *results)
{
    Kluis__Log__CommandResult *result;
    struct kl_bytes packed;
    size_t at = 0;
    enum kl_status st;

    if (!kl_results_next(results, &at, &packed)) {
        return KL_CORRUPT;
    }
    result = kluis__log__command_result__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    st = result == NULL ? KL_NO_MEMORY : kl_status_info((enum kl_status)result->status)->status;
    kl_pb_wipe_free((ProtobufCMessage *)result, &kl_pb_allocator);
    return st;
}

enum kl_status kl_scratch_apply(struct kl_scratch_cluster *c, uint16_t group,
                                const Kluis__Log__Command *command)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_buf entry = KL_BUF(KL_ENTRY_MAX);
    struct kl_results results;
    struct kl_batch batch;
    struct kl_view view;
    enum kl_status st = kl_scratch_view(c, group, &view);

    kl_results_init(&results);
    kl_batch_init(&batch, KL_BATCH_MAX);
    if (st != KL_OK || (st = kl_core_applied(&view, NULL, &applied)) != KL_OK ||
        (st = make_entry(command, applied->time_ms, &entry)) != KL_OK ||
        (st = kl_core_apply(applied->index + 1, kl_buf_bytes(&entry), &view, &batch, &results)) !=
            KL_OK ||
        (st = write_batch(&c->groups[group], &batch)) != KL_OK) {
        goto out;
    }
    st = status_of(&results);
out:
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    kl_batch_done(&batch);
    kl_results_done(&results);
    kl_buf_wipe(&entry);
    return st;
}

/* ---- the cluster backup ---- */

struct writer {
    FILE *out;
    struct kl_keyring *ring;
    struct kl_archive *archive;
    struct kl_archive_place place;
    struct kl_buf plain;
    enum kl_status st;
};

static enum kl_status write_bytes(struct writer *w, struct kl_bytes bytes)
{
    return fwrite(bytes.ptr, 1, bytes.len, w->out) == bytes.len ? KL_OK : KL_IO;
}

static enum kl_status write_part(struct writer *w, bool last)
{
    struct kl_buf part = KL_BUF(KL_ARCHIVE_PART_MAX);
    enum kl_status st = kl_archive_put(w->archive, &w->place, last, kl_buf_bytes(&w->plain), &part);

    if (st == KL_OK) {
        st = write_bytes(w, kl_buf_bytes(&part));
    }
    kl_buf_clear(&w->plain);
    kl_buf_wipe(&part);
    return st;
}

static bool write_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct writer *w = arg;

    if (kl_backup_leaves_out(key)) {
        return true;
    }
    if (w->plain.len >= KL_ARCHIVE_PART_FULL) {
        w->st = write_part(w, false);
    }
    if (w->st == KL_OK) {
        w->st = kl_backup_add_record(&w->plain, key, value);
    }
    return w->st == KL_OK;
}

static enum kl_status write_head(struct writer *w, const struct kl_scratch_cluster *c,
                                 uint16_t group)
{
    struct kl_archive_head head = c->groups[group].head;
    uint8_t bytes[KL_ARCHIVE_HEAD_LEN] = {0};
    const struct kl_bytes written = kl_bytes_of(bytes, sizeof bytes);
    enum kl_status st;

    memcpy(head.id, c->groups[0].head.id, KL_ID_LEN);
    head.base_root = kl_keyring_archive_root(w->ring);
    kl_archive_free(w->archive);
    w->archive = NULL;
    st = kl_archive_new(w->ring, &head, bytes);
    if (st == KL_OK) {
        st = kl_archive_open(w->ring, written, NULL, &w->archive);
    }
    w->place.number = 0;
    memcpy(w->place.before, bytes + sizeof bytes - sizeof w->place.before, sizeof w->place.before);
    return st == KL_OK ? write_bytes(w, written) : st;
}

static enum kl_status write_group(struct writer *w, struct kl_scratch_cluster *c, uint16_t group)
{
    static const struct kl_bytes none = {NULL, 0};
    struct kl_view view;
    enum kl_status st = kl_scratch_view(c, group, &view);

    if (st == KL_OK) {
        st = write_head(w, c, group);
    }
    if (st == KL_OK && group == 0 && c->settings.len != 0) {
        st = kl_backup_add_record(&w->plain, kl_bytes_str(KL_BACKUP_SETTINGS_KEY),
                                  kl_buf_bytes(&c->settings));
    }
    if (st == KL_OK) {
        st = view.scan(view.ctx, none, none, write_record, w);
    }
    if (st != KL_OK || w->st != KL_OK) {
        return st != KL_OK ? st : w->st;
    }
    return write_part(w, true);
}

static enum kl_status append_fence(const struct kl_view *metadata, struct kl_buf *header)
{
    Kluis__Archive__ClusterHead head = KLUIS__ARCHIVE__CLUSTER_HEAD__INIT;
    Kluis__Store__TopologyRecord *topology = NULL;
    Kluis__Store__MovesRecord *moves = NULL;
    uint8_t fence[KL_BACKUP_FENCE_MAX];
    enum kl_status st = kl_core_topology(metadata, &topology);

    if (st == KL_OK && (st = kl_core_moves(metadata, &moves)) == KL_OK) {
        head.fence = (ProtobufCBinaryData){kl_backup_fence(topology, moves, fence), fence};
        st = kl_pb_pack(&head.base, header);
    }
    kl_pb_wipe_free((ProtobufCMessage *)topology, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status replace_header(struct kl_scratch_cluster *c, struct kl_restore_file *file)
{
    Kluis__Store__KeyringRecord *keyring = NULL;
    struct kl_buf header = KL_BUF(KL_RECORD_MAX);
    struct kl_view metadata;
    enum kl_status st = kl_scratch_view(c, 0, &metadata);

    if (st == KL_OK && (st = kl_core_keyring(&metadata, NULL, &keyring)) == KL_OK &&
        (st = kl_pb_pack(&keyring->base, &header)) == KL_OK &&
        (st = append_fence(&metadata, &header)) == KL_OK) {
        st = kl_restore_file_replace_header(file, kl_buf_bytes(&header));
    }
    kl_pb_wipe_free((ProtobufCMessage *)keyring, &kl_pb_allocator);
    kl_buf_wipe(&header);
    return st;
}

enum kl_status kl_scratch_save(struct kl_scratch_cluster *c, struct kl_restore_file *file)
{
    const int fd = kl_os_temporary_file();
    struct writer w = {.out = fd < 0 ? NULL : fdopen(fd, "w+"),
                       .plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX)};
    enum kl_status st = w.out == NULL ? KL_IO : replace_header(c, file);

    w.ring = kl_restore_file_keyring(file);
    for (int id = KL_GROUPS_MAX - 1; st == KL_OK && id >= 0; id--) {
        st = c->groups[id].present ? write_group(&w, c, (uint16_t)id) : KL_OK;
    }
    kl_archive_free(w.archive);
    kl_buf_wipe(&w.plain);
    if (st == KL_OK) {
        return kl_restore_file_replace_groups(file, w.out);
    }
    if (fd >= 0) {
        (void)(w.out == NULL ? close(fd) : fclose(w.out));
    }
    return st;
}
