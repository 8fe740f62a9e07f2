/*
 * Writes the backup for `kluisd extract-vault`. Values are decrypted only in memory.
 *
 * The backup is the one that the cluster would have made of the restored state: it has that state's
 * cluster time and tag, so later revocations apply to it. Only its key is newer, because the running
 * cluster may have retired the key of that time.
 */
#include "server/recover/extract.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/core/backups.h"
#include "server/core/level.h"
#include "server/crypto/backup/recovery.h"
#include "server/crypto/keyring/change.h"
#include "server/handlers/backup/origin.h"
#include "server/handlers/backup/vault_writer.h"

#include <errno.h>

struct keys {
    struct kl_keyring *of_state, *of_backup;
    struct kl_buf carried; /* It is empty if the cluster could not restore a backup with its key. */
};

static enum kl_status read_keyring(struct kl_scratch_cluster *state,
                                   Kluis__Store__KeyringRecord **out, uint32_t *level)
{
    struct kl_view metadata;
    enum kl_status st = kl_scratch_view(state, 0, &metadata);

    if (st != KL_OK || (st = kl_core_level(&metadata, level)) != KL_OK) {
        return st;
    }
    return kl_core_keyring(&metadata, NULL, out);
}

/* Replaces the backup keys of a record with one that no cluster has. */
static enum kl_status draw_key(Kluis__Store__KeyringRecord *record, struct kl_seal *seal)
{
    record->geography_root_id.len = 0; /* The old key then needs no place among the older ones. */
    return kl_keyring_add_geography(record, seal, &kl_real_entropy, NULL, 0);
}

static enum kl_status open_keys(struct kl_extraction *x, const uint8_t identity[KL_ID_LEN],
                                const char *geography, struct keys *keys)
{
    struct kl_seal *seal = kl_restore_file_seal(x->restored.file);
    struct kl_scratch_cluster *later = x->restored.later.state;
    Kluis__Store__KeyringRecord *then = NULL, *newest = NULL;
    Kluis__Store__KeyringRecord only_current;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st;

    if ((st = read_keyring(x->restored.state, &then, &level)) != KL_OK ||
        (st = read_keyring(later != NULL ? later : x->restored.state, &newest, &level)) != KL_OK ||
        (st = kl_keyring_open(seal, &kl_real_entropy, then, &keys->of_state)) != KL_OK ||
        (x->new_key && (st = draw_key(newest, seal)) != KL_OK) ||
        (st = kl_keyring_open(seal, &kl_real_entropy, newest, &keys->of_backup)) != KL_OK) {
        goto out;
    }
    x->key_is_exposed = !x->new_key && kl_keyring_backup_key_is_exposed(newest);
    if (level >= KL_LEVEL_20 || x->new_key) {
        only_current = *newest;
        only_current.n_older_geography_roots = only_current.n_retired_geography_ids = 0;
        st = kl_recovery_write(&only_current, seal, identity, geography, &keys->carried);
    }
out:
    kl_pb_wipe_free((ProtobufCMessage *)then, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)newest, &kl_pb_allocator);
    return st;
}

/* Fills in the header, except for carries_key. */
static enum kl_status describe(struct kl_extraction *x, const struct kl_view *view,
                               uint8_t identity[KL_ID_LEN], struct kl_archive_head *head)
{
    const struct kl_archive_head *of_group = &x->restored.state->groups[x->group].head;
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_view metadata;
    enum kl_status st;

    if ((st = kl_scratch_view(x->restored.state, 0, &metadata)) != KL_OK ||
        (st = kl_core_cluster_identity(&metadata, identity)) != KL_OK ||
        (st = kl_core_applied(view, &x->arena, &applied)) != KL_OK) {
        return st;
    }
    *head = (struct kl_archive_head){.index = applied->index,
                                     .time_ms = applied->time_ms,
                                     .cluster_tag = kl_cluster_tag_of(identity)};
    (void)snprintf(head->vault, sizeof head->vault, "%s", x->vault->name);
    (void)snprintf(head->subscription, sizeof head->subscription, "%s", x->vault->subscription);
    memcpy(head->geography, of_group->geography, sizeof head->geography);
    return kl_real_entropy.fill(kl_real_entropy.ctx, head->id, sizeof head->id);
}

static enum kl_status put(struct kl_extraction *x, int fd, struct kl_bytes bytes)
{
    if (kl_os_write_all(fd, bytes)) {
        return KL_OK;
    }
    (void)kl_explain(&x->why, "cannot write %s: %s", x->file, strerror(errno));
    return KL_IO;
}

static enum kl_status put_pages(struct kl_extraction *x, struct kl_vault_writer *w, int fd)
{
    struct kl_buf page = KL_BUF(KL_VAULT_PAGE_MAX);
    enum kl_status st = KL_OK;

    for (bool last = false; st == KL_OK && !last;) {
        const struct kl_arena_mark mark = kl_arena_mark(w->arena);

        kl_buf_clear(&page);
        st = kl_vault_writer_page(w, &page, &last);
        if (st == KL_OK) {
            st = put(x, fd, kl_buf_bytes(&page));
        }
        kl_arena_rewind(w->arena, mark);
    }
    kl_buf_wipe(&page);
    x->objects = w->objects;
    x->versions = w->versions;
    return st;
}

enum kl_status kl_extract_write(struct kl_extraction *x, int fd)
{
    Kluis__Store__VaultRecord live = *x->vault;
    struct kl_vault_writer w = {.arena = &x->arena, .vault = &live};
    struct keys keys = {.carried = KL_BUF(KL_CARRIED_KEY_LEN)};
    struct kl_archive *archive = NULL;
    struct kl_archive_head head;
    uint8_t identity[KL_ID_LEN], bytes[KL_ARCHIVE_HEAD_LEN] = {};
    const struct kl_bytes header = kl_bytes_of(bytes, sizeof bytes);
    enum kl_status st;

    /* A deleted vault is saved as a recovery would leave it. */
    live.deleted_ms = live.purge_ms = 0;
    live.allowance = NULL;
    if ((st = kl_scratch_view(x->restored.state, x->group, &w.view)) != KL_OK ||
        (st = describe(x, &w.view, identity, &head)) != KL_OK ||
        (st = open_keys(x, identity, head.geography, &keys)) != KL_OK) {
        goto out;
    }
    head.carries_key = keys.carried.len != 0;
    if ((st = kl_archive_new(keys.of_backup, &head, bytes)) != KL_OK ||
        (st = kl_archive_open(keys.of_backup, header, NULL, &archive)) != KL_OK ||
        (st = put(x, fd, header)) != KL_OK) {
        goto out;
    }
    w.keyring = keys.of_state;
    w.archive = archive;
    w.carried_key = keys.carried.ptr;
    memcpy(w.place.before, bytes + sizeof bytes - sizeof w.place.before, sizeof w.place.before);
    st = put_pages(x, &w, fd);
out:
    kl_archive_free(archive);
    kl_keyring_free(keys.of_state);
    kl_keyring_free(keys.of_backup);
    kl_buf_wipe(&keys.carried);
    return st;
}
