/* Passes a log's permissions on to its next file, and finds its rotated files (see rotation.h). */
#include "common/fs/rotation.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <libgen.h>
#include <limits.h>
#include <linux/xattr.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/xattr.h>
#include <unistd.h>

/* ---- permissions ---- */

void kl_log_access_read(int fd, struct kl_log_access *out)
{
    struct stat s;

    if (fstat(fd, &s) != 0 || !S_ISREG(s.st_mode)) {
        return;
    }
    /* A rotated file may have been made read-only. */
    *out = (struct kl_log_access){
        .known = true, .mode = (s.st_mode & 0777) | S_IRUSR | S_IWUSR, .group = s.st_gid};
    out->acl_len = fgetxattr(fd, XATTR_NAME_POSIX_ACL_ACCESS, out->acl, sizeof out->acl);
    if (out->acl_len < 0 && (errno == ENODATA || errno == ENOTSUP)) {
        out->acl_len = 0;
    }
}

/* systemd's sandbox refuses fchown(), and an ACL that names another user. There, only the group and
 * the ACL that the file has inherited from its directory can work. It also hides the ids in both
 * ACLs, so that only their lengths can be compared. */
static bool pass_on(int fd, const struct kl_log_access *old)
{
    struct kl_log_access now = {.known = false};
    bool has_group, has_acl, same_acl = true;

    kl_log_access_read(fd, &now);
    has_group = now.group == old->group || fchown(fd, (uid_t)-1, old->group) == 0;
    if (old->acl_len == 0) {
        has_acl = now.acl_len == 0 || fremovexattr(fd, XATTR_NAME_POSIX_ACL_ACCESS) == 0;
    } else if (has_group && old->acl_len > 0 &&
               fsetxattr(fd, XATTR_NAME_POSIX_ACL_ACCESS, old->acl, (size_t)old->acl_len, 0) == 0) {
        has_acl = true;
    } else {
        has_acl = now.acl_len != 0;
        same_acl = now.acl_len == old->acl_len;
    }
    /* The group bits are also the ACL's mask, and must not open the file to other readers. */
    if (!has_acl || (!has_group && old->acl_len == 0)) {
        (void)fchmod(fd, old->mode & ~(mode_t)S_IRWXG);
        return (old->mode & S_IRWXG) == 0;
    }
    return fchmod(fd, old->mode) == 0 && ((has_group && same_acl) || (old->mode & S_IRWXG) == 0);
}

struct newest {
    struct kl_log_access access;
    time_t changed_s;
    long changed_ns;
};

/* Another user's file does not count, because that user could choose the log's readers with it. */
static void read_if_newer(void *arg, const char *file, const char *suffix)
{
    struct newest *n = arg;
    const int fd =
        suffix == NULL ? -1 : open(file, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK | O_NOFOLLOW);
    struct stat s;

    if (fd < 0) {
        return;
    }
    if (fstat(fd, &s) == 0 && s.st_uid == geteuid() &&
        (s.st_mtim.tv_sec > n->changed_s ||
         (s.st_mtim.tv_sec == n->changed_s && s.st_mtim.tv_nsec > n->changed_ns))) {
        n->changed_s = s.st_mtim.tv_sec;
        n->changed_ns = s.st_mtim.tv_nsec;
        kl_log_access_read(fd, &n->access);
    }
    (void)close(fd);
}

int kl_log_file_open(const char *path, int flags, mode_t mode, const struct kl_log_access *old,
                     bool *lost)
{
    struct newest rotated = {};
    int fd;

    if (!old->known && access(path, F_OK) != 0 && kl_rotated_each(path, read_if_newer, &rotated)) {
        old = &rotated.access;
    }
    fd = old->known ? open(path, flags | O_CREAT | O_EXCL, 0600) : -1;
    *lost = fd >= 0 && !pass_on(fd, old);
    return fd >= 0 ? fd : open(path, flags | O_CREAT, mode);
}

/* ---- rotated files ---- */

bool kl_is_rotation_suffix(const char *suffix)
{
    /* The files with a key or a chain belong to another log, whose name starts like this one's. */
    return fnmatch("[-._][0-9]*", suffix, FNM_PATHNAME) == 0 && fnmatch("*.key", suffix, 0) != 0 &&
           fnmatch("*.chain", suffix, 0) != 0;
}

/* Returns true for the names of logrotate's `extension`, and of a date without a separator. */
static bool may_be_rotated(const char *log, const char *name)
{
    const char *dot = strrchr(log, '.');
    const size_t n = strlen(log), stem = dot == NULL ? n : (size_t)(dot - log);
    const char *end = strncmp(name, log, stem) == 0 ? strstr(name + stem, log + stem) : NULL;

    if (end == NULL) {
        return false;
    }
    if (end == name + stem) {
        return fnmatch("[0-9]*", name + n, 0) == 0;
    }
    end += n - stem;
    return kl_is_rotation_suffix(name + stem) && (*end == '\0' || fnmatch(".[!0-9]*", end, 0) == 0);
}

bool kl_rotated_each(const char *path,
                     void (*visit)(void *arg, const char *file, const char *suffix), void *arg)
{
    const char *slash = strrchr(path, '/');
    const char *name = slash == NULL ? path : slash + 1;
    const size_t n = strlen(name);
    const struct dirent *entry;
    char file[PATH_MAX];
    DIR *dir;

    (void)snprintf(file, sizeof file, "%.*s.", (int)(name - path), path);
    dir = opendir(file);
    if (dir == NULL) {
        return false;
    }
    while ((entry = readdir(dir)) != NULL) {
        const bool has_suffix =
            strncmp(entry->d_name, name, n) == 0 && kl_is_rotation_suffix(entry->d_name + n);

        if (entry->d_type != DT_DIR && (has_suffix || may_be_rotated(name, entry->d_name))) {
            (void)snprintf(file, sizeof file, "%.*s%s", (int)(name - path), path, entry->d_name);
            visit(arg, file, has_suffix ? entry->d_name + n : NULL);
        }
    }
    (void)closedir(dir);
    return true;
}

int kl_rotation_lock(const char *path, int operation)
{
    char folder[PATH_MAX];
    int fd, number;

    (void)snprintf(folder, sizeof folder, "%s", path);
    fd = open(dirname(folder), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || flock(fd, operation | LOCK_NB) == 0) {
        return fd;
    }
    number = errno;
    (void)close(fd);
    errno = number;
    return -1;
}

void kl_rotation_unlock(int fd)
{
    if (fd >= 0) {
        (void)flock(fd, LOCK_UN); /* A child process may share the descriptor. */
        (void)close(fd);
    }
}

bool kl_fd_is_compressed(int fd)
{
    /* gzip, compress, bzip2, xz, zstd, lz4, lzip and zip */
    static const char starts[][5] = {"\x1f\x8b",         "\x1f\x9d",  "BZh",  "\3757zX",
                                     "\x28\xb5\x2f\xfd", "\4\"M\x18", "LZIP", "PK\3\4"};
    char head[sizeof starts[0]] = "";
    const bool was_read = pread(fd, head, sizeof head - 1, 0) > 0;

    for (size_t i = 0; was_read && i < sizeof starts / sizeof starts[0]; i++) {
        if (strncmp(head, starts[i], strlen(starts[i])) == 0) {
            return true;
        }
    }
    return false;
}
