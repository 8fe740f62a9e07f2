/* Implements archived.h. */
#include "server/raft/log/archived.h"

#include "common/os/os.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PROGRESS_LEN = 32, FILE_MAX = PROGRESS_LEN + sizeof(struct kl_archived){}.positions };

static_assert(FILE_MAX <= 512, "the file is replaced in place, so it must lie in one sector");

static int open_file(const char *dir, int flags)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/archived", dir);
    return open(path, flags | O_CLOEXEC, 0600);
}

struct kl_archived kl_archived_load(const char *dir)
{
    struct kl_archived archived = {};
    const int fd = open_file(dir, O_RDONLY);
    uint8_t bytes[FILE_MAX];
    size_t len = 0;

    if (fd < 0) {
        return archived;
    }
    if (kl_os_read_all(fd, bytes, sizeof bytes, &len) && len >= PROGRESS_LEN) {
        archived.progress =
            (struct kl_archive_progress){kl_get_be64(bytes), kl_get_be64(bytes + 8),
                                         kl_get_be64(bytes + 16), kl_get_be64(bytes + 24)};
        archived.positions_len = len - PROGRESS_LEN;
        memcpy(archived.positions, bytes + PROGRESS_LEN, archived.positions_len);
    }
    (void)close(fd);
    return archived;
}

void kl_archived_save(const char *dir, const struct kl_archived *archived)
{
    /* Positions are replaced but never removed, so the file never has to shrink. */
    const int fd = open_file(dir, O_WRONLY | O_CREAT);
    uint8_t bytes[FILE_MAX];

    if (fd < 0) {
        return;
    }
    kl_put_be64(bytes, archived->progress.keep);
    kl_put_be64(bytes + 8, archived->progress.stored);
    kl_put_be64(bytes + 16, archived->progress.stored_ms);
    kl_put_be64(bytes + 24, archived->progress.seen_ms);
    memcpy(bytes + PROGRESS_LEN, archived->positions, archived->positions_len);
    (void)kl_os_write_all(fd, kl_bytes_of(bytes, PROGRESS_LEN + archived->positions_len));
    (void)close(fd);
}
