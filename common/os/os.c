/* Implements the wrappers of system calls that os.h declares. */
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <libgen.h>
#include <limits.h>
#include <openssl/bio.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { US_PER_S = 1000000, NS_PER_US = 1000 };

bool kl_os_sync_dir(const char *dir)
{
    const int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    const bool synced = fd >= 0 && fsync(fd) == 0;
    const int error = errno;

    if (fd >= 0) {
        (void)close(fd);
    }
    errno = error;
    return synced;
}

static bool is_unsupported(int error)
{
    return error == EINVAL || error == ENOTSUP || error == ENOSYS;
}

bool kl_os_sync_parent(const char *path)
{
    char copy[PATH_MAX];

    if (snprintf(copy, sizeof copy, "%s", path) >= (int)sizeof copy) {
        errno = ENAMETOOLONG;
        return false;
    }
    /* EBADF comes from file systems that flush only what is open for writing. */
    return kl_os_sync_dir(dirname(copy)) || is_unsupported(errno) || errno == EBADF;
}

bool kl_os_sync_file(int fd)
{
    int copy;

    if (fsync(fd) == 0) {
        return true;
    }
    copy = is_unsupported(errno) ? fcntl(fd, F_DUPFD_CLOEXEC, 0) : -1;
    return copy >= 0 && close(copy) == 0;
}

bool kl_os_rename_new(const char *from, const char *to)
{
    struct stat there;

    if (renameat2(AT_FDCWD, from, AT_FDCWD, to, RENAME_NOREPLACE) == 0) {
        return true;
    }
    if (errno != EEXIST && link(from, to) == 0) {
        (void)unlink(from);
        return true;
    }
    if (errno == EEXIST || lstat(to, &there) == 0) {
        errno = EEXIST;
        return false;
    }
    return errno == ENOENT && rename(from, to) == 0;
}

bool kl_os_write_all(int fd, struct kl_bytes bytes)
{
    while (bytes.len != 0) {
        const ssize_t n = write(fd, bytes.ptr, bytes.len);

        if (n > 0) {
            bytes = kl_bytes_of(bytes.ptr + n, bytes.len - (size_t)n);
        } else if (n == 0) {
            errno = EIO;
            return false;
        } else if (errno != EINTR) {
            return false;
        }
    }
    return true;
}

bool kl_os_read_all(int fd, void *out, size_t room, size_t *len)
{
    *len = 0;
    while (*len < room) {
        const ssize_t n = read(fd, (char *)out + *len, room - *len);

        if (n > 0) {
            *len += (size_t)n;
        } else if (n == 0) {
            break;
        } else if (errno != EINTR) {
            return false;
        }
    }
    return true;
}

BIO *kl_os_open_bio(const char *path)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    BIO *file = fd < 0 ? NULL : BIO_new_fd(fd, BIO_CLOSE);

    if (fd >= 0 && file == NULL) {
        (void)close(fd);
        errno = ENOMEM;
    }
    return file;
}

bool kl_os_copy(int from, int to)
{
    uint8_t block[32768];
    size_t n = sizeof block;
    bool ok = true;

    while (ok && n == sizeof block) {
        ok = kl_os_read_all(from, block, sizeof block, &n) &&
             kl_os_write_all(to, kl_bytes_of(block, n));
    }
    explicit_bzero(block, sizeof block);
    return ok && kl_os_sync_file(to);
}

const char *kl_os_temporary_dir(void)
{
    const char *dir = secure_getenv("TMPDIR");

    return dir == NULL || dir[0] == '\0' ? "/var/tmp" : dir;
}

int kl_os_temporary_file(void)
{
    char path[PATH_MAX];
    int fd;

    (void)snprintf(path, sizeof path, "%s/kluis-XXXXXX", kl_os_temporary_dir());
    fd = mkostemp(path, O_CLOEXEC);
    if (fd >= 0) {
        (void)unlink(path);
    }
    return fd;
}

static int remove_entry(const char *path, const struct stat *info, int kind, struct FTW *place)
{
    (void)info;
    (void)kind;
    (void)place;
    return remove(path);
}

bool kl_os_remove_tree(const char *dir)
{
    return nftw(dir, remove_entry, 16, FTW_DEPTH | FTW_PHYS) == 0;
}

uint64_t kl_os_monotonic_us(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * US_PER_S + (uint64_t)now.tv_nsec / NS_PER_US;
}

void kl_os_sleep_us(uint64_t us)
{
    const struct timespec pause = {(time_t)(us / US_PER_S), (long)(us % US_PER_S) * NS_PER_US};

    (void)nanosleep(&pause, NULL);
}

struct timespec kl_os_deadline(uint64_t us)
{
    const uint64_t until = kl_os_monotonic_us() + us;

    return (struct timespec){.tv_sec = (time_t)(until / US_PER_S),
                             .tv_nsec = (long)(until % US_PER_S) * NS_PER_US};
}

bool kl_os_random(void *out, size_t n)
{
    return getentropy(out, n) == 0;
}

bool kl_os_thread_start(pthread_t *thread, void *(*run)(void *), void *arg)
{
    static const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT, SIGTRAP, SIGSYS};
    sigset_t all, before;
    int error;

    (void)sigfillset(&all);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++) {
        (void)sigdelset(&all, faults[i]);
    }
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    error = pthread_create(thread, NULL, run, arg);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    errno = error;
    return error == 0;
}
