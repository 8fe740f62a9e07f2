/* Opens, appends to and rotates the audit file. */
#include "server/audit/trail.h"

#include "common/alloc.h"
#include "common/formats/chain.h"
#include "common/limits.h"
#include "server/runtime/log.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    NUMBER_LEN = 8,  /* Room for the suffix of a rotated file, such as ".12". */
    RETRY_PART = 16, /* A failed rotation is repeated after this part of file_max. */
};

/* ---- opening ---- */

static void close_file(struct kl_trail *t)
{
    if (t->fd >= 0) {
        kl_log_access_read(t->fd, &t->access);
        (void)fsync(t->fd);
        (void)close(t->fd);
        t->fd = -1;
        t->size = 0;
    }
}

uint64_t kl_trail_reserved(const struct kl_trail *t)
{
    struct stat s;

    return fstat(t->fd, &s) == 0 && s.st_blocks * 512 > s.st_size
               ? (uint64_t)(s.st_blocks * 512 - s.st_size)
               : 0;
}

/* Closes a file that gets no more lines, and frees its reserve for the next one. */
static void leave_file(struct kl_trail *t)
{
    const uint64_t reserved = kl_trail_reserved(t);
    struct stat s;

    if (fstat(t->fd, &s) == 0 && reserved > (uint64_t)s.st_blksize) {
        (void)fsync(t->fd); /* The slow part comes first, so that the space is free only briefly. */
        t->freed =
            ftruncate(t->fd, s.st_size) == 0 ? reserved - reserved % (uint64_t)s.st_blksize : 0;
    }
    close_file(t);
}

/* Returns true if the path still names the open file, and stores that file's status in *own. */
static bool in_place(const struct kl_trail *t, struct stat *own)
{
    return t->fd >= 0 && stat(t->path, own) == 0 && own->st_ino == t->inode &&
           own->st_dev == t->device;
}

/* Removes or terminates a partial line that a crash left at the end, so that the next record starts
 * on a new line. */
static void repair_end(struct kl_trail *t)
{
    char end[KL_AUDIT_LINE_MAX + KL_CHAIN_TAIL_MAX];
    const size_t n = t->size < sizeof end ? t->size : sizeof end;
    size_t half = 0;

    if (n == 0 || pread(t->fd, end, n, (off_t)(t->size - n)) != (ssize_t)n) {
        return;
    }
    while (half < n && end[n - 1 - half] != '\n') {
        half++;
    }
    if (half != 0 && t->cut && (half < n || n == t->size) &&
        ftruncate(t->fd, (off_t)(t->size - half)) == 0) {
        t->size -= half;
    } else if (half != 0 && write(t->fd, "\n", 1) == 1) {
        t->size++;
    }
}

/* Opens the path and replaces the current file. On failure it sets errno, returns false and keeps
 * the current file open. */
static bool open_file(struct kl_trail *t)
{
    struct stat s;
    bool lost;
    int fd;

    kl_log_access_read(t->fd, &t->access);
    /* O_NONBLOCK prevents a hang if the path is a pipe, which is then refused. */
    fd = kl_log_file_open(t->path, O_RDWR | O_APPEND | O_CLOEXEC | O_NOCTTY | O_NONBLOCK, 0600,
                          &t->access, &lost);
    if (fd < 0) {
        return false;
    }
    if (lost) {
        kl_log(KL_LOG_ERROR, "audit",
               "may not give the new audit file the group or ACL of the previous one file=%s "
               "hint=\"" KL_LOG_ACCESS_HINT "\"",
               t->path);
    }
    if (fstat(fd, &s) != 0 || !S_ISREG(s.st_mode)) {
        (void)close(fd);
        errno = EINVAL;
        return false;
    }
    leave_file(t);
    if (t->freed != 0) {
        (void)fallocate(fd, FALLOC_FL_KEEP_SIZE, s.st_size, (off_t)t->freed);
        t->freed = 0;
    }
    t->fd = fd;
    t->device = s.st_dev;
    t->inode = s.st_ino;
    t->size = (size_t)s.st_size;
    repair_end(t);
    return true;
}

enum kl_status kl_trail_open(struct kl_trail *t, const char *path, size_t file_max,
                             unsigned files_max, bool cut)
{
    *t = (struct kl_trail){.fd = -1,
                           .file_max = file_max,
                           .files_max = files_max,
                           .cut = cut,
                           .renaming = PTHREAD_MUTEX_INITIALIZER};
    if (strlen(path) + NUMBER_LEN > PATH_MAX) {
        return KL_TOO_LARGE;
    }
    t->path = kl_strdup(path);
    if (t->path == NULL) {
        return KL_NO_MEMORY;
    }
    return open_file(t) ? KL_OK : KL_IO;
}

/* ---- reopening and reporting failures ---- */

static void failed(struct kl_trail *t, const char *what, int number, const char *then)
{
    if (t->logged_errno != number) {
        kl_log(KL_LOG_ERROR, "audit", "%s file=%s why=\"%s\" then=\"%s\"", what, t->path,
               strerrordesc_np(number), then);
        t->logged_errno = number;
    }
}

/* Compares the bytes that another program has removed from the file with PATH.1, where logrotate's
 * copytruncate puts them. Without that file, the coverage reports the whole period as missing. */
static void note_truncation(struct kl_trail *t, size_t removed)
{
    char copy[PATH_MAX];
    struct stat s;

    (void)snprintf(copy, sizeof copy, "%s.1", t->path);
    if (t->destroyed_ms == 0 && stat(copy, &s) == 0 && (size_t)s.st_size < removed) {
        t->destroyed_ms = (uint64_t)s.st_mtim.tv_sec * 1000;
    }
    kl_log(KL_LOG_WARN, "audit",
           "another program has truncated the audit file, which can destroy records file=%s "
           "hint=\"rotate it by renaming, without logrotate's copytruncate\"",
           t->path);
}

/* If the path cannot be reopened, writing continues in the renamed file. A deleted file is closed
 * instead, because lines written to it would vanish. */
bool kl_trail_look_after(struct kl_trail *t)
{
    struct stat own;
    int number;

    if (in_place(t, &own)) {
        if ((size_t)own.st_size < t->size) {
            note_truncation(t, t->size - (size_t)own.st_size);
        }
        t->size = (size_t)own.st_size;
        return true;
    }
    if (open_file(t)) {
        kl_log(KL_LOG_INFO, "audit", "reopened the audit log file=%s", t->path);
        return true;
    }
    number = errno;
    if (t->fd >= 0 && fstat(t->fd, &own) == 0 && own.st_nlink != 0) {
        failed(t, "cannot reopen the audit log", number,
               "records are still written to the renamed file");
    } else {
        failed(t, "cannot open the audit log", number, "records are lost, and counted");
        close_file(t);
    }
    return false;
}

/* ---- writing ---- */

/* Removes n bytes from the current end of the file. */
static bool take_back(int fd, size_t n)
{
    struct stat s;

    return fstat(fd, &s) == 0 &&
           ftruncate(fd, s.st_size > (off_t)n ? s.st_size - (off_t)n : 0) == 0;
}

/* Appends all n bytes or none. On failure it sets errno and returns false. */
static bool append(struct kl_trail *t, const char *p, size_t n)
{
    size_t done = 0;
    int number = ENOSPC; /* The errno to report if write() returns 0. */

    while (done < n) {
        ssize_t put = write(t->fd, p + done, n - done);

        if (put < 0 && errno == EINTR) {
            continue;
        }
        if (put <= 0) {
            number = put < 0 ? errno : number;
            break;
        }
        done += (size_t)put;
    }
    if (done == n) {
        t->began_file = t->began_file || t->size == 0;
        t->size += n;
        return true;
    }
    if (done != 0 && !take_back(t->fd, done)) {
        close_file(t); /* The next write reopens the file and repairs its end. */
    }
    errno = number;
    return false;
}

bool kl_trail_write(struct kl_trail *t, const void *lines, size_t n)
{
    const bool there = kl_trail_look_after(t);

    if (t->fd < 0) {
        return false;
    }
    if (!append(t, lines, n)) {
        failed(t, "cannot write the audit log", errno, "records are lost, and counted");
        return false;
    }
    if (there && t->logged_errno != 0) {
        kl_log(KL_LOG_INFO, "audit", "the audit log can be written again file=%s", t->path);
        t->logged_errno = 0;
    }
    return true;
}

/* Tests for space by preallocating blocks, which does not change the file's size. */
bool kl_trail_has_room(struct kl_trail *t, size_t n)
{
    return kl_trail_look_after(t) &&
           (fallocate(t->fd, FALLOC_FL_KEEP_SIZE, (off_t)t->size, (off_t)n) == 0 ||
            (errno != ENOSPC && errno != EDQUOT && errno != EIO && errno != EROFS));
}

size_t kl_trail_last(const struct kl_trail *t, char *out, size_t room)
{
    const size_t n = t->size < room ? t->size : room;
    size_t at = n;

    if (n == 0 || pread(t->fd, out, n, (off_t)(t->size - n)) != (ssize_t)n) {
        return 0;
    }
    for (at--; at > 0 && out[at - 1] != '\n';) {
        at--;
    }
    memmove(out, out + at, n - at);
    return n - at;
}

/* Renames PATH to PATH.age, and returns 0 or errno. With `shift`, it first makes room by raising
 * the numbers from `age` on. Files numbered above files_max are left alone, because they come from
 * an earlier setting or an operator keeps them there. */
static int rename_files(struct kl_trail *t, unsigned age, bool shift)
{
    char from[PATH_MAX];
    char to[PATH_MAX];
    int number;

    (void)pthread_mutex_lock(&t->renaming);
    t->rotations++;
    for (unsigned i = t->files_max; shift && i > age; i--) {
        (void)snprintf(to, sizeof to, "%s.%u", t->path, i);
        (void)snprintf(from, sizeof from, "%s.%u", t->path, i - 1);
        (void)rename(from, to); /* Missing files are skipped. */
    }
    (void)snprintf(to, sizeof to, "%s.%u", t->path, age);
    number = (age > t->files_max ? unlink(t->path) : rename(t->path, to)) == 0 ? 0 : errno;
    (void)pthread_mutex_unlock(&t->renaming);
    return number;
}

static void find_compressed_first(void *found, const char *file, const char *suffix)
{
    (void)file;
    *(bool *)found |= suffix != NULL && fnmatch(".1.*z*", suffix, 0) == 0; /* gz, xz, zst, bz2 */
}

bool kl_trail_may_rotate(const struct kl_trail *t)
{
    struct stat own;

    /* Rotating without the current file would delete another old file at each attempt. */
    return (t->stuck_size == 0 || t->size < t->stuck_size ||
            t->size - t->stuck_size > t->file_max / RETRY_PART) &&
           in_place(t, &own);
}

bool kl_trail_rotate(struct kl_trail *t)
{
    const size_t size = t->size;
    char newest[PATH_MAX];
    bool compressed = false;
    unsigned age;
    int number;

    if (!kl_trail_may_rotate(t)) {
        return false;
    }
    leave_file(t);
    (void)kl_rotated_each(t->path, find_compressed_first, &compressed);
    age = compressed && t->files_max >= 2 ? 2 : 1;
    (void)snprintf(newest, sizeof newest, "%s.%u", t->path, age);
    /* If a failed attempt has made room, this one must not delete another old file. */
    number = rename_files(t, age, t->stuck_size == 0 || access(newest, F_OK) == 0);
    (void)open_file(t); /* If this fails, the next write retries and logs the error. */
    if (number != 0 && t->stuck_size == 0) {
        kl_log(KL_LOG_ERROR, "audit",
               "cannot rotate the audit file, so it grows beyond its limit file=%s why=\"%s\" "
               "hint=\"let the node's user write to its directory\"",
               t->path, strerrordesc_np(number));
    }
    t->stuck_size = number == 0 ? 0 : size;
    return number == 0;
}

void kl_trail_close(struct kl_trail *t)
{
    close_file(t);
    kl_free(t->path);
    t->path = NULL;
}
