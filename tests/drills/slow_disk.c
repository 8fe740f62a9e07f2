/* Delays the disk operations of a node that preloads this library (see slow_disk.h). */
#include "tests/drills/slow_disk.h"

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

/* The replacements have names of their own in C, so that they do not clash with the declarations of
 * the C library. */
#define REPLACES(name) __asm__(name) __attribute__((visibility("default")))
ssize_t slow_write(int fd, const void *bytes, size_t len) REPLACES("write");
ssize_t slow_pwrite(int fd, const void *bytes, size_t len, off_t at) REPLACES("pwrite");
ssize_t slow_pwrite64(int fd, const void *bytes, size_t len, off_t at) REPLACES("pwrite64");
int slow_fsync(int fd) REPLACES("fsync");
int slow_fdatasync(int fd) REPLACES("fdatasync");
int slow_syncfs(int fd) REPLACES("syncfs");
long slow_syscall(long number, ...) REPLACES("syscall");

enum { PATH_LEN = 512, POLL_MS = 10, SYSCALL_ARGUMENTS = 6 };

static struct slow_disks *disks;   /* NULL if the process does not belong to a drill. */
static char data_prefix[PATH_LEN]; /* The path of a data directory without its number. */

void *slow_disk_map(const char *name, size_t len)
{
    const char *dir = getenv(SLOW_DISK_VARIABLE);
    char path[PATH_LEN];
    void *mapped;
    int fd;

    if (dir == NULL) {
        return NULL;
    }
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return NULL;
    }
    mapped = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    (void)close(fd);
    return mapped == MAP_FAILED ? NULL : mapped;
}

__attribute__((constructor)) static void map_control_file(void)
{
    const char *dir = getenv(SLOW_DISK_VARIABLE);

    (void)snprintf(data_prefix, sizeof data_prefix, "%s/data", dir == NULL ? "" : dir);
    disks = slow_disk_map(SLOW_DISK_FILE, sizeof *disks);
}

/* Returns the C library's syscall(). Other libraries may need it before the constructor has run. */
static long (*real_syscall(void))(long, ...)
{
    static void *_Atomic found;
    void *address = atomic_load(&found);
    long (*function)(long, ...);

    if (address == NULL) {
        address = dlsym(RTLD_NEXT, "syscall");
        atomic_store(&found, address);
    }
    memcpy((void *)&function, (const void *)&address, sizeof function);
    return function;
}

/* Returns the number of the disk that holds the file, or -1 if the file is on no faulty disk. */
static int faulty_disk(int fd)
{
    const size_t len = strlen(data_prefix);
    char link[32];
    char path[PATH_LEN + 1];
    bool any = false;
    int disk;

    for (int i = 0; disks != NULL && i < SLOW_DISKS; i++) {
        any = any || atomic_load(&disks->delay_ms[i]) != 0;
    }
    if (!any) {
        return -1;
    }
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path) <= (ssize_t)len || strncmp(path, data_prefix, len) != 0) {
        return -1;
    }
    disk = path[len] - '1';
    return disk >= 0 && disk < SLOW_DISKS && atomic_load(&disks->delay_ms[disk]) != 0 ? disk : -1;
}

/* Waits as long as the file's disk needs for a sync, or for a write into the page cache. */
static void wait_for_disk(int fd, bool sync)
{
    const int disk = faulty_disk(fd);
    const uint32_t ms = disk < 0 ? 0 : atomic_load(&disks->delay_ms[disk]);

    if (ms == 0 || (ms != SLOW_DISK_HUNG && !sync && (fcntl(fd, F_GETFL) & O_DSYNC) == 0)) {
        return;
    }
    atomic_fetch_add(&disks->delayed[disk], 1);
    if (ms != SLOW_DISK_HUNG) {
        (void)poll(NULL, 0, (int)ms);
    }
    while (atomic_load(&disks->delay_ms[disk]) == SLOW_DISK_HUNG) {
        (void)poll(NULL, 0, POLL_MS);
    }
}

ssize_t slow_write(int fd, const void *bytes, size_t len)
{
    wait_for_disk(fd, false);
    return real_syscall()(SYS_write, fd, bytes, len);
}

ssize_t slow_pwrite(int fd, const void *bytes, size_t len, off_t at)
{
    wait_for_disk(fd, false);
    return real_syscall()(SYS_pwrite64, fd, bytes, len, at);
}

ssize_t slow_pwrite64(int fd, const void *bytes, size_t len, off_t at)
{
    return slow_pwrite(fd, bytes, len, at);
}

int slow_fsync(int fd)
{
    wait_for_disk(fd, true);
    return (int)real_syscall()(SYS_fsync, fd);
}

int slow_fdatasync(int fd)
{
    wait_for_disk(fd, true);
    return (int)real_syscall()(SYS_fdatasync, fd);
}

int slow_syncfs(int fd)
{
    wait_for_disk(fd, true);
    return (int)real_syscall()(SYS_syncfs, fd);
}

/* Delays an append to the Raft log. Returns false if the append may not block. A congested device
 * refuses such a write too, and libraft then repeats it on another thread. */
static bool wait_for_append(const struct iocb *request)
{
    const int fd = (int)request->aio_fildes;
    struct stat file;

    if ((request->aio_rw_flags & RWF_NOWAIT) != 0) {
        /* At its start, libraft probes the disk with an unlinked file, and does not repeat that. */
        return faulty_disk(fd) < 0 || (fstat(fd, &file) == 0 && file.st_nlink == 0);
    }
    wait_for_disk(fd, true);
    return true;
}

/* libraft submits its appends with syscall(), because the C library has no io_submit(). */
long slow_syscall(long number, ...)
{
    void *a[SYSCALL_ARGUMENTS];
    va_list args;

    va_start(args, number);
    for (int i = 0; i < SYSCALL_ARGUMENTS; i++) {
        a[i] = va_arg(args, void *);
    }
    va_end(args);
    if (number == SYS_io_submit && a[1] != NULL && !wait_for_append(*(struct iocb **)a[2])) {
        errno = EAGAIN;
        return -1;
    }
    return real_syscall()(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
