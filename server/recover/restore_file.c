/* Reads and decrypts a cluster backup file, group by group and record by record. */
#include "server/recover/restore_file.h"

#include "common/alloc.h"
#include "common/arena.h"
#include "common/names.h"
#include "common/os/os.h"
#include "server/node/tasks/keyring/seal_manager.h"

#include "archive.pb-c.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

struct kl_restore_file {
    char path[KL_PATH_MAX];
    FILE *f;
    long groups_at; /* The offset of the first group. */
    struct kl_seal *seal;
    struct kl_keyring *ring; /* It is borrowed if there is no seal. */
    uint8_t id[KL_ID_LEN];   /* The backup's id; valid once `any` is set by the first group. */
    bool any, of_shares;
    Kluis__Archive__ClusterHead *head;
    /* State of the group that is being read. */
    struct kl_archive *archive;
    struct kl_archive_place place;
    bool last; /* The current part is the group's last. */
    struct kl_buf part, plain;
    size_t at; /* Offset of the next record in `plain`. */
    Kluis__Archive__Record *record;
};

static enum kl_status say(const struct kl_restore_file *f, enum kl_status st, char *err,
                          size_t err_len)
{
    (void)snprintf(err, err_len, "%s: %s", f->path,
                   st == KL_IO ? strerror(errno) : kl_status_info(st)->text);
    return st;
}

/* Reads exactly n bytes. Returns KL_NOT_FOUND if the file is already at its end. */
static enum kl_status take(FILE *f, void *to, size_t n)
{
    const size_t got = fread(to, 1, n, f);

    return got == n ? KL_OK : ferror(f) != 0 ? KL_IO : got == 0 ? KL_NOT_FOUND : KL_BLOB_TRUNCATED;
}

/* ---- the file header ---- */

static enum kl_status open_ring(struct kl_restore_file *f, const struct kl_config *config,
                                struct kl_bytes packed, char *err, size_t err_len)
{
    Kluis__Store__KeyringRecord *record =
        kluis__store__keyring_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    enum kl_status st;

    if (record == NULL) {
        return say(f, KL_BLOB_MALFORMED, err, err_len);
    }
    f->of_shares = kl_keyring_provider(record) == KL_SEAL_SHARES;
    st = kl_seal_obtain(kl_keyring_provider(record), config, kl_keyring_label(record), &f->seal,
                        err, err_len);
    if (st != KL_OK) {
        kl_pb_wipe_free(&record->base, &kl_pb_allocator);
        return st;
    }
    st = kl_keyring_open(f->seal, &kl_real_entropy, record, &f->ring);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    if (st == KL_CRYPTO) {
        (void)snprintf(err, err_len,
                       "%s: %s cannot decrypt this backup; use the seal that the original cluster "
                       "had when the backup was made (the given seal has the id %016llx)",
                       f->path,
                       f->of_shares ? "the seal formed by these shares" : "the configured seal",
                       (unsigned long long)kl_get_be64(kl_seal_id(f->seal)));
        return st;
    }
    return st == KL_OK ? st : say(f, st == KL_CORRUPT ? KL_BLOB_TAMPERED : st, err, err_len);
}

enum kl_status kl_restore_file_header(FILE *f, struct kl_buf *packed)
{
    uint8_t head[KL_ARCHIVE_KEYRING];
    uint8_t *p = NULL;
    enum kl_status st = take(f, head, sizeof head);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_BLOB_MALFORMED : st;
    }
    if (memcmp(head, KL_ARCHIVE_CLUSTER, strlen(KL_ARCHIVE_CLUSTER)) != 0) {
        return memcmp(head, KL_ARCHIVE_MAGIC, strlen(KL_ARCHIVE_MAGIC)) == 0 ? KL_BLOB_KIND
                                                                             : KL_BLOB_MALFORMED;
    }
    if (kl_get_be32(head + 8) != KL_ARCHIVE_FORMAT) {
        return KL_BLOB_FORMAT;
    }
    st = kl_buf_grow(packed, kl_get_be32(head + 12), &p);
    if (st == KL_OK && packed->len != 0) {
        st = take(f, p, packed->len);
    }
    return st == KL_NOT_FOUND ? KL_BLOB_TRUNCATED : st == KL_TOO_LARGE ? KL_BLOB_MALFORMED : st;
}

static enum kl_status begin(struct kl_restore_file *f, const struct kl_config *config, char *err,
                            size_t err_len)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_restore_file_header(f->f, &packed);

    if (st == KL_BLOB_KIND) {
        (void)snprintf(err, err_len,
                       "%s: this is a backup of one vault, not of a cluster; restore it with "
                       "kluis vault restore",
                       f->path);
        return KL_BLOB_MALFORMED;
    }
    if (st == KL_OK) {
        f->head = kluis__archive__cluster_head__unpack(&kl_pb_allocator, packed.len, packed.ptr);
        st = f->head == NULL ? KL_BLOB_MALFORMED : KL_OK;
    }
    st = st == KL_OK ? open_ring(f, config, kl_buf_bytes(&packed), err, err_len)
                     : say(f, st, err, err_len);
    f->groups_at = (long)(KL_ARCHIVE_KEYRING + packed.len);
    kl_buf_wipe(&packed);
    return st;
}

enum kl_status kl_restore_file_open(const char *path, const struct kl_config *config,
                                    struct kl_restore_file **out, char *err, size_t err_len)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0) {
        (void)snprintf(err, err_len, "%s: %s", path, strerror(errno));
        return KL_IO;
    }
    return kl_restore_file_adopt(fd, path, config, out, err, err_len);
}

struct kl_restore_file *kl_restore_file_of_groups(int fd, const char *name, struct kl_keyring *ring)
{
    struct kl_restore_file *f = kl_calloc(1, sizeof *f);
    FILE *stream = f == NULL ? NULL : fdopen(fd, "r");

    if (stream == NULL) {
        (void)close(fd);
        kl_free(f);
        return NULL;
    }
    (void)snprintf(f->path, sizeof f->path, "%s", name);
    f->part = KL_BUF(KL_ARCHIVE_PART_MAX);
    f->plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    f->f = stream;
    f->ring = ring;
    return f;
}

enum kl_status kl_restore_file_adopt(int fd, const char *name, const struct kl_config *config,
                                     struct kl_restore_file **out, char *err, size_t err_len)
{
    struct kl_restore_file *f = kl_restore_file_of_groups(fd, name, NULL);
    enum kl_status st;

    if (f == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    st = begin(f, config, err, err_len);
    if (st != KL_OK) {
        kl_restore_file_close(f);
        return st;
    }
    *out = f;
    return KL_OK;
}

void kl_restore_file_close(struct kl_restore_file *f)
{
    if (f == NULL) {
        return;
    }
    if (f->f != NULL) {
        (void)fclose(f->f);
    }
    kl_pb_wipe_free((ProtobufCMessage *)f->record, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)f->head, &kl_pb_allocator);
    kl_archive_free(f->archive);
    kl_keyring_free(f->seal == NULL ? NULL : f->ring);
    kl_seal_free(f->seal);
    kl_buf_wipe(&f->part);
    kl_buf_wipe(&f->plain);
    kl_free(f);
}

struct kl_bytes kl_restore_file_fence(const struct kl_restore_file *f)
{
    return kl_bytes_of(f->head->fence.data, f->head->fence.len);
}

bool kl_restore_file_needs_shares(const struct kl_restore_file *f)
{
    return f->of_shares;
}

struct kl_keyring *kl_restore_file_keyring(const struct kl_restore_file *f)
{
    return f->ring;
}

struct kl_seal *kl_restore_file_seal(const struct kl_restore_file *f)
{
    return f->seal;
}

enum kl_status kl_restore_file_replace_header(struct kl_restore_file *f, struct kl_bytes packed)
{
    Kluis__Store__KeyringRecord *record =
        kluis__store__keyring_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    enum kl_status st = KL_BLOB_MALFORMED;

    kl_pb_wipe_free((ProtobufCMessage *)f->head, &kl_pb_allocator);
    f->head = kluis__archive__cluster_head__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    kl_keyring_free(f->ring);
    f->ring = NULL;
    if (record != NULL && f->head != NULL) {
        st = kl_keyring_open(f->seal, &kl_real_entropy, record, &f->ring);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st;
}

enum kl_status kl_restore_file_replace_groups(struct kl_restore_file *f, FILE *groups)
{
    (void)fclose(f->f);
    f->f = groups;
    f->groups_at = 0;
    f->any = false;
    return fseek(groups, 0, SEEK_SET) == 0 ? KL_OK : KL_IO;
}

bool kl_restore_file_save(struct kl_restore_file *f, int fd)
{
    struct kl_buf head = KL_BUF(KL_ARCHIVE_KEYRING + KL_RECORD_MAX);
    /* The keyring's fields are unknown to ClusterHead, which keeps them. */
    const size_t packed_len = kluis__archive__cluster_head__get_packed_size(f->head);
    const bool ok =
        kl_buf_put(&head, KL_ARCHIVE_CLUSTER, strlen(KL_ARCHIVE_CLUSTER)) == KL_OK &&
        kl_buf_put_be32(&head, KL_ARCHIVE_FORMAT) == KL_OK &&
        kl_buf_put_be32(&head, (uint32_t)packed_len) == KL_OK &&
        kl_pb_pack(&f->head->base, &head) == KL_OK && kl_os_write_all(fd, kl_buf_bytes(&head)) &&
        lseek(fileno(f->f), f->groups_at, SEEK_SET) >= 0 && kl_os_copy(fileno(f->f), fd);

    kl_buf_wipe(&head);
    return ok;
}

/* ---- groups ---- */

enum kl_status kl_restore_file_group(struct kl_restore_file *f, uint16_t *group,
                                     const struct kl_archive_head **head, char *err, size_t err_len)
{
    uint8_t bytes[KL_ARCHIVE_HEAD_LEN];
    uint64_t id = 0;
    enum kl_status st = take(f->f, bytes, sizeof bytes);

    kl_archive_free(f->archive);
    f->archive = NULL;
    if (st == KL_NOT_FOUND) {
        return st;
    }
    st = st == KL_OK ? kl_archive_open(f->ring, kl_bytes_of(bytes, sizeof bytes), NULL, &f->archive)
                     : st;
    if (st != KL_OK) {
        return say(f, st, err, err_len);
    }
    *head = kl_archive_head(f->archive);
    /* Reject a vault backup posing as a group, and a group from a different backup. */
    if (!(*head)->of_group || strncmp((*head)->vault, "group-", 6) != 0 ||
        kl_number_parse((*head)->vault + 6, 0, KL_GROUPS_MAX - 1, &id) != KL_OK ||
        (f->any && memcmp(f->id, (*head)->id, KL_ID_LEN) != 0)) {
        return say(f, KL_BLOB_TAMPERED, err, err_len);
    }
    memcpy(f->id, (*head)->id, KL_ID_LEN);
    f->any = true;
    *group = (uint16_t)id;
    f->place = (struct kl_archive_place){.number = 0};
    memcpy(f->place.before, bytes + sizeof bytes - sizeof f->place.before, sizeof f->place.before);
    kl_buf_clear(&f->plain);
    f->at = 0;
    f->last = false;
    return KL_OK;
}

static enum kl_status next_part(struct kl_restore_file *f)
{
    uint8_t head[KL_ARCHIVE_PART_HEAD];
    uint8_t *p = NULL;
    size_t len = 0;
    enum kl_status st = take(f->f, head, sizeof head);

    if (st == KL_OK) {
        len = kl_archive_part_len(head);
        st = len == 0 ? KL_BLOB_TAMPERED : KL_OK;
    }
    kl_buf_clear(&f->part);
    st = st == KL_OK ? kl_buf_grow(&f->part, len, &p) : st;
    if (st == KL_OK) {
        memcpy(p, head, sizeof head);
        st = take(f->f, p + sizeof head, len - sizeof head);
    }
    f->at = 0;
    st = st == KL_NOT_FOUND ? KL_BLOB_TRUNCATED : st;
    return st == KL_OK
               ? kl_archive_get(f->archive, &f->place, kl_buf_bytes(&f->part), &f->plain, &f->last)
               : st;
}

enum kl_status kl_restore_file_record(struct kl_restore_file *f, struct kl_bytes *key,
                                      struct kl_bytes *value, char *err, size_t err_len)
{
    enum kl_status st = KL_OK;
    size_t n = 0;

    if (f->at == f->plain.len) {
        if (f->last) {
            return KL_NOT_FOUND;
        }
        st = next_part(f);
    }
    if (st == KL_OK) {
        n = f->plain.len - f->at < 4 ? SIZE_MAX : kl_get_be32(f->plain.ptr + f->at);
        st = n > f->plain.len - f->at - 4 ? KL_BLOB_MALFORMED : KL_OK;
    }
    if (st == KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)f->record, &kl_pb_allocator);
        f->record = kluis__archive__record__unpack(&kl_pb_allocator, n, f->plain.ptr + f->at + 4);
        st = f->record == NULL ? KL_BLOB_MALFORMED : KL_OK;
    }
    if (st != KL_OK) {
        return say(f, st, err, err_len);
    }
    f->at += 4 + n;
    *key = kl_bytes_of(f->record->key.data, f->record->key.len);
    *value = kl_bytes_of(f->record->value.data, f->record->value.len);
    return KL_OK;
}
