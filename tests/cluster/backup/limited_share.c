/*
 * A preloaded library that makes every path with the component "share" behave like poor storage.
 * SHARE_LACKS lists what it lacks:
 *
 *   modes    chmod is refused
 *   links    there are no hard links, O_TMPFILE or RENAME_NOREPLACE
 *   sync     neither directories nor files can be flushed
 *   locks    flock() fails
 *   changes  a file that this process has not created cannot be written, renamed, replaced or removed
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define EXPORTED __attribute__((visibility("default")))

enum { OWN_MAX = 256 };

static ino_t own[OWN_MAX];
static _Atomic size_t own_n;

/* Returns true if the path, or the descriptor itself for "", is on a share that lacks the feature. */
static bool lacks(const char *feature, int dir, const char *path)
{
    const char *missing = getenv("SHARE_LACKS");
    char name[64], base[PATH_MAX] = "", full[2 * PATH_MAX];

    (void)snprintf(name, sizeof name, "/proc/self/fd/%d", dir);
    if (missing == NULL || strstr(missing, feature) == NULL ||
        (dir != AT_FDCWD && readlink(name, base, sizeof base - 1) < 0)) {
        return false;
    }
    (void)snprintf(full, sizeof full, "%s/%s/", base, path);
    return strstr(full, "/share/") != NULL;
}

static bool is_fixed(int dir, const char *path)
{
    struct stat st;

    if (!lacks("changes", dir, path) || fstatat(dir, path, &st, 0) != 0 || !S_ISREG(st.st_mode)) {
        return false;
    }
    for (size_t i = 0; i < own_n; i++) {
        if (own[i] == st.st_ino) {
            return false;
        }
    }
    return true;
}

static int created(int fd)
{
    struct stat st;

    if (fd >= 0 && own_n < OWN_MAX && fstat(fd, &st) == 0) {
        own[own_n++] = st.st_ino;
    }
    return fd;
}

static int refuse(int error)
{
    errno = error;
    return -1;
}

static int open_at(int dir, const char *path, int flags, va_list rest)
{
    const bool unnamed = (flags & O_TMPFILE) == O_TMPFILE;
    const mode_t mode = (flags & O_CREAT) != 0 || unnamed ? va_arg(rest, mode_t) : 0;
    int fd;

    if (unnamed && lacks("links", dir, path)) {
        return refuse(EOPNOTSUPP);
    }
    if ((flags & O_ACCMODE) != O_RDONLY && (flags & O_EXCL) == 0 && is_fixed(dir, path)) {
        return refuse(EACCES);
    }
    fd = (int)syscall(SYS_openat, dir, path, flags, mode);
    return (flags & O_CREAT) != 0 ? created(fd) : fd;
}

EXPORTED int open(const char *path, int flags, ...)
{
    va_list rest;
    int fd;

    va_start(rest, flags);
    fd = open_at(AT_FDCWD, path, flags, rest);
    va_end(rest);
    return fd;
}

EXPORTED int openat(int dir, const char *path, int flags, ...)
{
    va_list rest;
    int fd;

    va_start(rest, flags);
    fd = open_at(dir, path, flags, rest);
    va_end(rest);
    return fd;
}

EXPORTED int mkostemp(char *pattern, int flags)
{
    return created(mkostemps(pattern, 0, flags));
}

EXPORTED int fchmod(int fd, mode_t mode)
{
    return lacks("modes", fd, "") ? refuse(EPERM) : (int)syscall(SYS_fchmod, fd, mode);
}

EXPORTED int link(const char *from, const char *to)
{
    return lacks("links", AT_FDCWD, to) ? refuse(EPERM) : linkat(AT_FDCWD, from, AT_FDCWD, to, 0);
}

EXPORTED int renameat2(int from_dir, const char *from, int to_dir, const char *to, unsigned flags)
{
    if (flags != 0 && lacks("links", to_dir, to)) {
        return refuse(EINVAL);
    }
    if (is_fixed(from_dir, from) || (flags == 0 && is_fixed(to_dir, to))) {
        return refuse(EACCES);
    }
    return (int)syscall(SYS_renameat2, from_dir, from, to_dir, to, flags);
}

EXPORTED int rename(const char *from, const char *to)
{
    return renameat2(AT_FDCWD, from, AT_FDCWD, to, 0);
}

EXPORTED int unlinkat(int dir, const char *path, int flags)
{
    return is_fixed(dir, path) ? refuse(EACCES) : (int)syscall(SYS_unlinkat, dir, path, flags);
}

EXPORTED int unlink(const char *path)
{
    return unlinkat(AT_FDCWD, path, 0);
}

EXPORTED int fsync(int fd)
{
    return lacks("sync", fd, "") ? refuse(EINVAL) : (int)syscall(SYS_fsync, fd);
}

EXPORTED int fdatasync(int fd)
{
    return fsync(fd);
}

EXPORTED int flock(int fd, int operation)
{
    return lacks("locks", fd, "") ? refuse(ENOLCK) : (int)syscall(SYS_flock, fd, operation);
}
