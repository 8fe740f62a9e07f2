/* Implements the records of recoveries and their file; see recoveries.h. */
#include "server/node/datadir/recoveries.h"

#include "common/buf.h"
#include "common/hash.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "common/os/replace.h"
#include "server/node/datadir/datadir.h"
#include "server/peers/peers_incarnation.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

static const char file_name[] = "recoveries";
static const char magic[] = "kluisrc1";

enum {
    PATH_LEN = 1200,
    MAGIC_LEN = sizeof magic - 1,
    ENTRY_LEN = 1650,
    HASH_LEN = 4,
    FILE_MAX = MAGIC_LEN + KL_RECOVERIES_MAX * ENTRY_LEN + HASH_LEN,
};

static_assert(sizeof(struct kl_known_recovery) == ENTRY_LEN, "the stored layout must not change");

/* ---- one record ---- */

struct kl_named_directory kl_directory_name(uint64_t node, const uint8_t uuid[KL_ID_LEN])
{
    struct kl_named_directory directory;

    kl_put_be64(directory.node, node);
    memcpy(directory.uuid, uuid, KL_ID_LEN);
    return directory;
}

bool kl_recovery_gives_up(const struct kl_recovery_record *r, struct kl_named_directory directory)
{
    for (size_t i = 0; i < KL_GIVEN_UP_MAX; i++) {
        if (memcmp(&r->given_up[i], &directory, sizeof directory) == 0) {
            return true;
        }
    }
    return false;
}

bool kl_recovery_give_up(struct kl_recovery_record *r, struct kl_named_directory directory)
{
    for (size_t i = 0; i < KL_GIVEN_UP_MAX; i++) {
        if (kl_get_be64(r->given_up[i].node) == 0 ||
            memcmp(&r->given_up[i], &directory, sizeof directory) == 0) {
            r->given_up[i] = directory;
            return true;
        }
    }
    return false;
}

bool kl_recovery_give_up_last_met(struct kl_recovery_record *r, const char *data_dir, uint64_t node)
{
    struct kl_incarnations all;
    const struct kl_incarnation *met =
        kl_incarnations_peek(data_dir, &all) ? kl_incarnations_of(&all, node) : NULL;

    return met != NULL && kl_recovery_give_up(r, kl_directory_name(node, met->uuid));
}

/* ---- the list ---- */

struct kl_known_recovery *kl_recoveries_find(struct kl_recoveries *list,
                                             const uint8_t id[KL_ID_LEN])
{
    for (size_t i = 0; i < list->n; i++) {
        if (memcmp(list->known[i].record.id, id, KL_ID_LEN) == 0) {
            return &list->known[i];
        }
    }
    return NULL;
}

const struct kl_recovery_record *kl_recoveries_against(const struct kl_recoveries *list,
                                                       struct kl_named_directory directory)
{
    for (size_t i = 0; i < list->n; i++) {
        if (list->known[i].state == KL_RECOVERY_IN_FORCE &&
            kl_recovery_gives_up(&list->known[i].record, directory)) {
            return &list->known[i].record;
        }
    }
    return NULL;
}

void kl_recoveries_add(struct kl_recoveries *list, const struct kl_recovery_record *record,
                       enum kl_recovery_state state)
{
    size_t oldest = 0;

    for (size_t i = 1; i < list->n; i++) {
        if (kl_get_be64(list->known[i].record.time_ms) <
            kl_get_be64(list->known[oldest].record.time_ms)) {
            oldest = i;
        }
    }
    list->known[list->n < KL_RECOVERIES_MAX ? list->n++ : oldest] =
        (struct kl_known_recovery){.record = *record, .state = (uint8_t)state};
}

void kl_recoveries_undo(struct kl_recoveries *list, uint16_t group)
{
    static const uint8_t none[KL_GROUPS_MAX / 8];

    for (size_t i = list->n; i-- > 0;) {
        struct kl_known_recovery *k = &list->known[i];

        if (k->state != KL_RECOVERY_PENDING) {
            continue;
        }
        k->record.groups[group / 8] &= (uint8_t) ~(1u << group % 8);
        if (memcmp(k->record.groups, none, sizeof none) == 0) {
            memmove(k, k + 1, (--list->n - i) * sizeof *k);
        }
    }
}

enum kl_status kl_recoveries_check(const struct kl_recoveries *list, struct kl_named_directory own,
                                   char *err, size_t err_len)
{
    const struct kl_recovery_record *r = kl_recoveries_against(list, own);
    char id[KL_ID_HEX_LEN + 1];
    char when[32];

    if (r == NULL) {
        return KL_OK;
    }
    kl_hex_encode(r->id, KL_ID_LEN, id);
    (void)snprintf(err, err_len,
                   "this data directory was given up by kluisd recover on node %llu at %s, so it "
                   "must not serve. "
                   "Its data is kept, and may hold writes that the recovered cluster lacks. "
                   "To rejoin, move data_dir away, run kluisd --join --config FILE, start the "
                   "node, and run kluis cluster replace-node --node-id %llu. "
                   "If the recovery was a mistake, stop the recovered nodes and run kluisd recover "
                   "--config FILE --override %s",
                   (unsigned long long)kl_get_be64(r->survivor.node),
                   kl_datetime_format(kl_get_be64(r->time_ms) / 1000, when) ? when
                                                                            : "an unknown time",
                   (unsigned long long)kl_get_be64(own.node), id);
    return KL_FORBIDDEN;
}

/* ---- the file ---- */

static bool parse(const uint8_t *file, size_t len, struct kl_recoveries *out)
{
    if (len < MAGIC_LEN + HASH_LEN || len > FILE_MAX ||
        (len - MAGIC_LEN - HASH_LEN) % ENTRY_LEN != 0 || memcmp(file, magic, MAGIC_LEN) != 0 ||
        kl_get_be32(file + len - HASH_LEN) != kl_hash(KL_HASH_START, file, len - HASH_LEN)) {
        return false;
    }
    out->n = len / ENTRY_LEN;
    memcpy(out->known, file + MAGIC_LEN, out->n * ENTRY_LEN);
    return true;
}

enum kl_status kl_recoveries_read(const char *data_dir, struct kl_recoveries *out, char *err,
                                  size_t err_len)
{
    struct kl_buf file = KL_BUF(FILE_MAX + 1);
    enum kl_status st;
    char path[PATH_LEN];
    uint8_t *bytes = NULL;
    size_t len = 0;
    int fd;

    out->n = 0;
    (void)snprintf(path, sizeof path, "%s/%s", data_dir, file_name);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        return KL_OK;
    }
    st = fd < 0 ? KL_IO : kl_buf_grow(&file, FILE_MAX + 1, &bytes);
    if (st == KL_OK && !kl_os_read_all(fd, bytes, file.len, &len)) {
        st = KL_IO;
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s: %s", path, strerror(st == KL_IO ? errno : ENOMEM));
    } else if (!parse(bytes, len, out)) {
        (void)snprintf(err, err_len,
                       "%s is damaged, so it is unknown whether kluisd recover has given up this "
                       "data directory; "
                       "if this node was never listed in --lost, remove the file, and otherwise "
                       "replace the node",
                       path);
        st = KL_CORRUPT;
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    kl_buf_wipe(&file);
    return st;
}

enum kl_status kl_recoveries_write(const char *data_dir, const struct kl_recoveries *list,
                                   char *err, size_t err_len)
{
    struct kl_buf file = KL_BUF(FILE_MAX);
    enum kl_status st = kl_buf_put(&file, magic, MAGIC_LEN);

    st = st == KL_OK ? kl_buf_put(&file, list->known, list->n * ENTRY_LEN) : st;
    st = st == KL_OK ? kl_buf_put_be32(&file, kl_hash(KL_HASH_START, file.ptr, file.len)) : st;
    if (st == KL_OK && !kl_os_replace(data_dir, file_name, kl_buf_bytes(&file))) {
        st = KL_IO;
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s/%s: %s", data_dir, file_name,
                       strerror(st == KL_IO ? errno : ENOMEM));
    }
    kl_buf_wipe(&file);
    return st;
}
