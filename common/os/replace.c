/* Implements the atomic replacement of files; see replace.h. */
#include "common/os/replace.h"

#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

/* Closes `fd` after a step whose result is `ok`. The errno of the first failure stays. */
static bool close_after(int fd, bool ok)
{
    const int error = errno;
    const bool closed = close(fd) == 0;

    errno = ok ? errno : error;
    return ok && closed;
}

static bool write_and_close(int fd, struct kl_bytes content)
{
    return close_after(fd, kl_os_write_all(fd, content) && kl_os_sync_file(fd));
}

/* Removes a temporary file after a failure, and returns false with errno unchanged. */
static bool discard(int dir_fd, const char *temporary)
{
    const int error = errno;

    (void)unlinkat(dir_fd, temporary, 0);
    errno = error;
    return false;
}

bool kl_os_replace_at(int dir_fd, const char *name, struct kl_bytes content)
{
    char temporary[NAME_MAX + sizeof ".new"];
    int fd;

    (void)snprintf(temporary, sizeof temporary, "%s.new", name);
    fd = openat(dir_fd, temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return false;
    }
    if (!write_and_close(fd, content) || renameat(dir_fd, temporary, dir_fd, name) != 0) {
        return discard(dir_fd, temporary);
    }
    return fsync(dir_fd) == 0;
}

bool kl_os_replace(const char *dir, const char *name, struct kl_bytes content)
{
    const int dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    return dir_fd >= 0 && close_after(dir_fd, kl_os_replace_at(dir_fd, name, content));
}

bool kl_os_complete_file(int fd, struct kl_bytes content, const char *temporary, const char *path,
                         bool replace)
{
    if (!write_and_close(fd, content) ||
        !(replace ? rename(temporary, path) == 0 : kl_os_rename_new(temporary, path))) {
        return discard(AT_FDCWD, temporary);
    }
    return true;
}
