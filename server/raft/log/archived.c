/* Implements archived.h. */
#include "server/raft/log/archived.h"

#include "common/os/os.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

enum { FILE_LEN = 32 };

static int open_file(const char *dir, int flags)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/archived", dir);
    return open(path, flags | O_CLOEXEC, 0600);
}

struct kl_archive_progress kl_archive_progress_load(const char *dir)
{
    struct kl_archive_progress progress = {.seen_ms = 0};
    const int fd = open_file(dir, O_RDONLY);
    uint8_t bytes[FILE_LEN];
    size_t len = 0;

    if (fd < 0) {
        return progress;
    }
    if (kl_os_read_all(fd, bytes, sizeof bytes, &len) && len == sizeof bytes) {
        progress = (struct kl_archive_progress){kl_get_be64(bytes), kl_get_be64(bytes + 8),
                                                kl_get_be64(bytes + 16), kl_get_be64(bytes + 24)};
    }
    (void)close(fd);
    return progress;
}

void kl_archive_progress_save(const char *dir, const struct kl_archive_progress *progress)
{
    /* The bytes lie in one sector, so they can be replaced in place. */
    const int fd = open_file(dir, O_WRONLY | O_CREAT);
    uint8_t bytes[FILE_LEN];

    if (fd < 0) {
        return;
    }
    kl_put_be64(bytes, progress->keep);
    kl_put_be64(bytes + 8, progress->stored);
    kl_put_be64(bytes + 16, progress->stored_ms);
    kl_put_be64(bytes + 24, progress->seen_ms);
    (void)kl_os_write_all(fd, kl_bytes_of(bytes, sizeof bytes));
    (void)close(fd);
}
