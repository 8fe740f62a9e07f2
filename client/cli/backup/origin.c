/* Reads and writes the files that prove whose a backup is; see origin.h. */
#include "client/cli/backup/origin.h"

#include "client/cli/util/base.h"
#include "common/names.h"
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define PREFIX ".origin-"
#define SUFFIX ".json"
#define SHAPE  "{s:s,s:I,s:s,s:s,s:b,s:I,s:I,s:I,s:I}"

enum { TEXT_MAX = 1024, NAME_LEN = NAME_MAX + sizeof PREFIX + sizeof SUFFIX };

static const char *name_of(const char *backup, char out[NAME_LEN])
{
    (void)snprintf(out, NAME_LEN, PREFIX "%s" SUFFIX, backup);
    return out;
}

/* Reads up to `len` bytes at an offset. Returns their number, which is 0 after any failure. */
static size_t read_at(int dir, const char *name, void *out, size_t len, off_t at)
{
    const int fd = openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    const ssize_t n = fd < 0 ? -1 : pread(fd, out, len, at);

    if (fd >= 0) {
        (void)close(fd);
    }
    return n < 0 ? 0 : (size_t)n;
}

static bool read_head(int dir, const char *name, uint8_t head[KL_ARCHIVE_HEAD_LEN])
{
    size_t n = read_at(dir, name, head, KL_ARCHIVE_HEAD_LEN, 0);

    if (n == KL_ARCHIVE_HEAD_LEN &&
        kl_bytes_eq(kl_bytes_of(head, 8), kl_bytes_str(KL_ARCHIVE_CLUSTER))) {
        const off_t keyring_len = kl_get_be32(head + KL_ARCHIVE_KEYRING - 4);

        n = read_at(dir, name, head, KL_ARCHIVE_HEAD_LEN, KL_ARCHIVE_KEYRING + keyring_len);
    }
    return n == KL_ARCHIVE_HEAD_LEN;
}

/* Fills file->origin, and returns true, if the origin file is valid and describes this backup. */
static bool read_origin(int dir, struct kl_cli_backup_file *file)
{
    char name[NAME_LEN], text[TEXT_MAX], id[KL_ID_HEX_LEN + 1];
    const size_t len = read_at(dir, name_of(file->name, name), text, sizeof text, 0);
    json_t *root = json_loadb(text, len, 0, NULL);
    const char *backup = "", *cluster = "", *vault = "";
    json_int_t bytes = 0, every = 0, keep_for = 0, written = 0, elapsed = 0;
    int scheduled = 0;
    bool valid = json_unpack(root, SHAPE, "backup", &backup, "bytes", &bytes, "cluster", &cluster,
                             "vault", &vault, "scheduled", &scheduled, "every", &every, "keepFor",
                             &keep_for, "written", &written, "elapsed", &elapsed) == 0;

    kl_hex_encode(file->head + KL_ARCHIVE_AT_ID, KL_ID_LEN, id);
    valid = valid && strcmp(backup, id) == 0 && (uint64_t)bytes == file->bytes &&
            strlen(cluster) == KL_ID_HEX_LEN && strlen(vault) <= KL_ID_HEX_LEN && every >= 0 &&
            keep_for >= 0 && written >= 0 && elapsed >= 0;
    if (valid) {
        file->origin = (struct kl_cli_origin){.scheduled = scheduled != 0,
                                              .every_ms = (uint64_t)every,
                                              .keep_for_ms = (uint64_t)keep_for,
                                              .written_ms = (uint64_t)written,
                                              .elapsed_ms = (uint64_t)elapsed};
        memcpy(file->origin.cluster, cluster, strlen(cluster) + 1);
        memcpy(file->origin.vault, vault, strlen(vault) + 1);
    }
    json_decref(root);
    return valid;
}

bool kl_cli_backup_examine(int dir, const char *name, struct kl_cli_backup_file *out)
{
    struct stat st;

    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) != 0 || !S_ISREG(st.st_mode)) {
        return false;
    }
    *out = (struct kl_cli_backup_file){.name = name, .bytes = (uint64_t)st.st_size};
    out->has_head = read_head(dir, name, out->head);
    out->proven = out->has_head && read_origin(dir, out);
    return true;
}

/* A file that a crash cuts short is not valid JSON, so it needs no temporary name. */
bool kl_cli_origin_write(int dir, const struct kl_cli_backup_file *file)
{
    const struct kl_cli_origin *o = &file->origin;
    char name[NAME_LEN], text[TEXT_MAX], id[KL_ID_HEX_LEN + 1];
    json_t *root;
    size_t len;
    bool written;
    int fd;

    kl_hex_encode(file->head + KL_ARCHIVE_AT_ID, KL_ID_LEN, id);
    root = kl_cli_must(json_pack(SHAPE, "backup", id, "bytes", (json_int_t)file->bytes, "cluster",
                                 o->cluster, "vault", o->vault, "scheduled", (int)o->scheduled,
                                 "every", (json_int_t)o->every_ms, "keepFor",
                                 (json_int_t)o->keep_for_ms, "written", (json_int_t)o->written_ms,
                                 "elapsed", (json_int_t)o->elapsed_ms));
    len = json_dumpb(root, text, sizeof text, 0); /* The members take less than half of it. */
    json_decref(root);
    kl_cli_origin_remove(dir, file->name);
    fd = openat(dir, name_of(file->name, name), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return false;
    }
    written = kl_os_write_all(fd, kl_bytes_of(text, len)) && kl_os_sync_file(fd);
    return close(fd) == 0 && written;
}

void kl_cli_origin_remove(int dir, const char *name)
{
    char own[NAME_LEN];

    (void)unlinkat(dir, name_of(name, own), 0);
}

void kl_cli_origin_tidy(int dir, const char *entry)
{
    const char *suffix = strrchr(entry, '.');
    char backup[NAME_LEN];
    struct stat st;

    if (strncmp(entry, PREFIX, strlen(PREFIX)) != 0 ||
        (strstr(entry, "Z.vault" SUFFIX) == NULL && strstr(entry, "Z.cluster" SUFFIX) == NULL)) {
        return;
    }
    entry += strlen(PREFIX);
    (void)snprintf(backup, sizeof backup, "%.*s", (int)(suffix - entry), entry);
    if (fstatat(dir, backup, &st, AT_SYMLINK_NOFOLLOW) != 0 && errno == ENOENT) {
        kl_cli_origin_remove(dir, backup);
    }
}
