/* Replaces libraft's segment allocation and AIO contexts; files.h explains why. */
#include "server/raft/log/files.h"

#include "common/alloc.h"
#include "server/runtime/clock.h"
#include "server/runtime/log.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/aio_abi.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { BLOCK = 4096, PIECE = 256 << 10, FILL_US = 100000 };

/* libraft's original functions and their replacements, under the names that the linker's --wrap
 * uses. */
int real_fallocate(int fd, off_t offset, off_t len) __asm__("__real_UvOsFallocate");
int real_io_setup(unsigned events, aio_context_t *context) __asm__("__real_UvOsIoSetup");
int real_io_destroy(aio_context_t context) __asm__("__real_UvOsIoDestroy");
int log_fallocate(int fd, off_t offset, off_t len) __asm__("__wrap_UvOsFallocate");
int log_io_setup(unsigned events, aio_context_t *context) __asm__("__wrap_UvOsIoSetup");
int log_io_destroy(aio_context_t context) __asm__("__wrap_UvOsIoDestroy");

/* ---- zero-filling segments ---- */

/* Writes zeros from the start of the file. Stops after FILL_US, so as not to burden a busy disk. */
static int fill(int fd, off_t len, const void *zeros)
{
    const uint64_t until = kl_real_clock.mono_us(kl_real_clock.ctx) + FILL_US;

    for (off_t at = 0; at < len && (at == 0 || kl_real_clock.mono_us(kl_real_clock.ctx) < until);) {
        size_t n = len - at < PIECE ? (size_t)(len - at) : PIECE;
        ssize_t done = pwrite(fd, zeros, n, at);

        if (done < 0 && errno == EINTR) {
            continue;
        }
        if (done < 0) {
            return errno;
        }
        if (done == 0 || done % BLOCK != 0) {
            return ENOSPC; /* a short write, which should not happen in preallocated space */
        }
        at += done;
    }
    return 0;
}

/*
 * Zero-fills with direct I/O, because cached pages would also make an append wait. Does nothing if
 * direct I/O is unsupported: libraft then always appends on the thread pool, and zeros do not help.
 */
static int fill_direct(int fd, off_t len)
{
    int flags = fcntl(fd, F_GETFL);
    void *zeros; /* untouched anonymous pages, which take no memory */
    int rc;

    if (flags < 0 || fcntl(fd, F_SETFL, flags | O_DIRECT) != 0) {
        return 0;
    }
    zeros = mmap(NULL, PIECE, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    rc = zeros == MAP_FAILED ? errno : fill(fd, len, zeros);
    if (zeros != MAP_FAILED) {
        (void)munmap(zeros, PIECE);
    }
    if (fcntl(fd, F_SETFL, flags) != 0 && rc == 0) {
        rc = errno;
    }
    /* ignore a file system that needs larger blocks */
    return rc == EINVAL || rc == EOPNOTSUPP ? 0 : rc;
}

/* Allocates and zero-fills a segment. Returns 0 or a negative errno. On failure libraft removes the
 * file, reports a lack of space if that was the cause, and retries later. */
int log_fallocate(int fd, off_t offset, off_t len)
{
    struct stat before;
    int rc;

    if (fstat(fd, &before) != 0) {
        return -errno;
    }
    rc = real_fallocate(fd, offset, len);
    /* Fill only new segments. Snapshots are written in one piece, and existing data must never be
     * overwritten. */
    if (rc != 0 || offset != 0 || before.st_size != 0 || len % BLOCK != 0) {
        return rc;
    }
    return -fill_direct(fd, len);
}

/* ---- AIO contexts ---- */

/* libraft's own error does not say which limit was reached. */
int log_io_setup(unsigned events, aio_context_t *context)
{
    const int rc = real_io_setup(events, context);

    if (rc == -EAGAIN) {
        kl_log(KL_LOG_ERROR, "raft",
               "cannot write the Raft log, because io_setup has reached the machine's limit on "
               "asynchronous I/O; raise fs.aio-max-nr with sysctl");
    }
    return rc;
}

static _Thread_local struct kl_pool *contexts_pool;

struct ending {
    struct kl_job job; /* must be the first member */
    aio_context_t context;
};

static void end_context(struct kl_job *job)
{
    struct ending *e = (struct ending *)job;

    (void)real_io_destroy(e->context);
    kl_free(e);
}

/*
 * Destroys an AIO context on the thread pool. Deferring this is safe: libraft's UvWriterClose has
 * already waited for all writes, so the kernel reads no buffer that libraft frees next, and the
 * kernel does not reuse a context's id until it is destroyed.
 */
int log_io_destroy(aio_context_t context)
{
    struct ending *e = contexts_pool == NULL ? NULL : kl_malloc(sizeof *e);

    if (e != NULL) {
        *e = (struct ending){.job.run = end_context, .context = context};
        if (kl_pool_submit(contexts_pool, &e->job) == KL_OK) {
            return 0;
        }
        kl_free(e);
    }
    return real_io_destroy(context);
}

void kl_log_files_pool(struct kl_pool *pool)
{
    contexts_pool = pool;
}

/* ---- temporary files ---- */

void kl_log_files_close_abandoned(const char *group_dir)
{
    static const char unnamed[] = "/log/#"; /* The kernel shows such a file as "#INODE". */
    char dir[PATH_MAX];
    DIR *descriptors = realpath(group_dir, dir) == NULL ? NULL : opendir("/proc/self/fd");
    const struct dirent *entry;

    if (descriptors == NULL) {
        return;
    }
    while ((entry = readdir(descriptors)) != NULL) {
        char path[PATH_MAX] = "";

        if (readlinkat(dirfd(descriptors), entry->d_name, path, sizeof path - 1) > 0 &&
            strncmp(path, dir, strlen(dir)) == 0 &&
            strncmp(path + strlen(dir), unnamed, strlen(unnamed)) == 0) {
            (void)close((int)strtol(entry->d_name, NULL, 10));
        }
    }
    (void)closedir(descriptors);
}
