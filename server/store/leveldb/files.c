/* Implements the file operations that the store performs next to LevelDB's own. */
#include "server/store/leveldb/files.h"

#include "common/limits.h"
#include "common/names.h"
#include "common/os/os.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

static const char ballast_name[] = "BALLAST";
static const char mark_name[] = "MARK";
static const char mark_new_name[] = "MARK.new";
static const char replacement_name[] = "MANIFEST.new";
static const char first_manifest[] = "MANIFEST-000001";

enum kl_status kl_leveldb_status(const char *err)
{
    /* LevelDB passes on only the strerror() text, so match those of ENOSPC and EDQUOT. */
    if (strstr(err, "No space left on device") != NULL ||
        strstr(err, "Disk quota exceeded") != NULL) {
        return KL_NO_SPACE;
    }
    if (strncmp(err, "IO error", strlen("IO error")) == 0) {
        return KL_IO;
    }
    if (strncmp(err, "NotFound", strlen("NotFound")) == 0) {
        /* a missing table is damage; a missing directory is an I/O error */
        return strstr(err, ".ldb") != NULL ? KL_CORRUPT : KL_IO;
    }
    return KL_CORRUPT; /* "Corruption", and the "Invalid argument" of a damaged manifest */
}

void kl_leveldb_explain(enum kl_status status, const char *dir, const char *why, char *err,
                        size_t err_len)
{
    if (err_len == 0) {
        return;
    }
    if (status == KL_CORRUPT) {
        (void)snprintf(err, err_len, "the store %s is corrupt (%s)", dir,
                       why == NULL ? "the file CURRENT is missing" : why);
    } else if (status == KL_NO_SPACE) {
        (void)snprintf(err, err_len, "the store %s cannot be opened, the disk is full (%s)", dir,
                       why == NULL ? "no details" : why);
    } else {
        (void)snprintf(err, err_len, "the store %s cannot be opened (%s)", dir,
                       why == NULL ? "no details" : why);
    }
}

static bool ends_with(const char *name, const char *end)
{
    size_t n = strlen(name);
    size_t m = strlen(end);

    return n > m && strcmp(name + n - m, end) == 0;
}

/* Returns true for files that can exist only after CURRENT was created. Only the first manifest
 * precedes it. */
static bool needs_current(const char *name)
{
    return ends_with(name, ".ldb") || ends_with(name, ".sst") || ends_with(name, ".log") ||
           (strncmp(name, "MANIFEST-", 9) == 0 && strcmp(name, first_manifest) != 0);
}

enum kl_status kl_leveldb_check_dir(const char *dir)
{
    DIR *d = opendir(dir);
    struct dirent *e;
    bool current = false;
    bool data = false;

    if (d == NULL) {
        return KL_OK; /* LevelDB creates the directory or reports the error */
    }
    while ((e = readdir(d)) != NULL) {
        current = current || strcmp(e->d_name, "CURRENT") == 0;
        data = data || needs_current(e->d_name);
    }
    (void)closedir(d);
    return data && !current ? KL_CORRUPT : KL_OK;
}

static bool path_of(const char *dir, const char *name, char path[PATH_MAX])
{
    int n = snprintf(path, PATH_MAX, "%s/%s", dir, name);

    return n > 0 && n < PATH_MAX;
}

bool kl_leveldb_room_for(const char *dir, uint64_t bytes)
{
    struct statvfs fs;

    return statvfs(dir, &fs) == 0 && (uint64_t)fs.f_bavail * fs.f_frsize >= bytes;
}

bool kl_leveldb_ballast_make(const char *dir)
{
    char path[PATH_MAX];
    struct stat st;
    bool made;
    int fd;

    if (!path_of(dir, ballast_name, path)) {
        return false;
    }
    if (stat(path, &st) == 0 && st.st_size == KL_STORE_BALLAST &&
        (uint64_t)st.st_blocks * 512 >= KL_STORE_BALLAST) {
        return true; /* left by the last run; the next write shows whether there is space */
    }
    if (!kl_leveldb_room_for(dir, (uint64_t)KL_STORE_BALLAST + KL_STORE_HEADROOM)) {
        return false;
    }
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return false;
    }
    made = posix_fallocate(fd, 0, KL_STORE_BALLAST) == 0;
    (void)close(fd);
    if (!made) {
        (void)unlink(path);
    }
    return made;
}

void kl_leveldb_ballast_drop(const char *dir)
{
    char path[PATH_MAX];

    if (path_of(dir, ballast_name, path)) {
        (void)unlink(path);
    }
}

/* ---- the MARK file: 16 hex digits ---- */

enum { MARK_LEN = 16 };

enum kl_status kl_leveldb_mark_read(const char *dir, uint64_t *mark)
{
    char path[PATH_MAX];
    char text[MARK_LEN + 1] = {0};
    uint8_t bytes[MARK_LEN / 2];
    ssize_t n;
    int fd;

    if (!path_of(dir, mark_name, path)) {
        return KL_IO;
    }
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        *mark = 0;
        return errno == ENOENT ? KL_OK : KL_IO;
    }
    n = read(fd, text, MARK_LEN);
    (void)close(fd);
    if (n != MARK_LEN || kl_hex_decode(text, bytes, sizeof bytes) != KL_OK) {
        return KL_CORRUPT;
    }
    *mark = kl_get_be64(bytes);
    return KL_OK;
}

void kl_leveldb_sync_dir_of(const char *path)
{
    char dir[PATH_MAX];
    const char *slash = strrchr(path, '/');
    size_t len = slash == NULL ? 0 : (size_t)(slash - path);

    if (len < sizeof dir) {
        memcpy(dir, path, len);
        dir[len] = 0;
        (void)kl_os_sync_dir(slash == NULL ? "." : len == 0 ? "/" : dir);
    }
}

bool kl_leveldb_sync_logs(const char *dir)
{
    DIR *d = opendir(dir);
    struct dirent *e;
    bool synced = d != NULL;
    int error = errno;

    while (synced && (e = readdir(d)) != NULL) {
        char path[PATH_MAX];
        int fd;

        if (!ends_with(e->d_name, ".log") || !path_of(dir, e->d_name, path)) {
            continue;
        }
        fd = open(path, O_RDONLY | O_CLOEXEC);
        /* a log that has just been deleted is already in a table */
        synced = fd >= 0 ? fdatasync(fd) == 0 : errno == ENOENT;
        error = errno;
        if (fd >= 0) {
            (void)close(fd);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    if (!synced) {
        errno = error;
    }
    return synced && kl_os_sync_dir(dir);
}

bool kl_leveldb_mark_write(const char *dir, uint64_t mark)
{
    char path[PATH_MAX];
    char fresh[PATH_MAX];
    char text[MARK_LEN + 1];
    uint8_t bytes[MARK_LEN / 2];
    bool written;
    int fd;

    if (!path_of(dir, mark_name, path) || !path_of(dir, mark_new_name, fresh)) {
        return false;
    }
    kl_put_be64(bytes, mark);
    kl_hex_encode(bytes, sizeof bytes, text);
    fd = open(fresh, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return false;
    }
    written = write(fd, text, MARK_LEN) == MARK_LEN && fsync(fd) == 0;
    (void)close(fd);
    if (!written || rename(fresh, path) != 0) {
        (void)unlink(fresh);
        return false;
    }
    return kl_os_sync_dir(dir);
}

void kl_leveldb_mark_drop(const char *dir)
{
    char path[PATH_MAX];

    if (path_of(dir, mark_name, path)) {
        (void)unlink(path);
    }
    if (path_of(dir, mark_new_name, path)) {
        (void)unlink(path);
    }
}

/* ---- whole files ---- */

enum kl_status kl_leveldb_load(const char *dir, const char *name, struct kl_buf *out)
{
    char path[PATH_MAX];
    struct stat s = {.st_size = 0};
    enum kl_status st = KL_IO;
    uint8_t *p = NULL;
    size_t got = 0;
    const int fd = path_of(dir, name, path) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    int error;

    if (fd < 0) {
        return errno == ENOENT ? KL_NOT_FOUND : KL_IO;
    }
    if (fstat(fd, &s) == 0) {
        *out = KL_BUF((size_t)s.st_size);
        st = s.st_size == 0 ? KL_OK : kl_buf_grow(out, (size_t)s.st_size, &p);
    }
    if (st == KL_OK && !kl_os_read_all(fd, p, out->len, &got)) {
        st = KL_IO;
    }
    error = errno;
    (void)close(fd);
    errno = error;
    out->len = got;
    return st;
}

/* Writes to the file and syncs it. Returns an errno or 0. */
static int write_synced(const char *dir, const char *name, int flags, struct kl_bytes bytes)
{
    char path[PATH_MAX];
    int error = 0;
    int fd;

    if (!path_of(dir, name, path)) {
        return ENAMETOOLONG;
    }
    fd = open(path, O_WRONLY | O_CLOEXEC | flags, 0644);
    if (fd < 0) {
        return errno;
    }
    if (!kl_os_write_all(fd, bytes) || fdatasync(fd) != 0) {
        error = errno;
    }
    (void)close(fd);
    return error;
}

int kl_leveldb_append(const char *dir, const char *name, struct kl_bytes bytes)
{
    return kl_os_sync_dir(dir) ? write_synced(dir, name, O_APPEND, bytes) : errno;
}

enum kl_status kl_leveldb_replace(const char *dir, const char *name, struct kl_bytes bytes)
{
    char from[PATH_MAX];
    char to[PATH_MAX];
    int error;

    if (!path_of(dir, replacement_name, from) || !path_of(dir, name, to)) {
        return KL_IO;
    }
    error = write_synced(dir, replacement_name, O_CREAT | O_TRUNC, bytes);
    if (error == 0 && (rename(from, to) != 0 || !kl_os_sync_dir(dir))) {
        error = errno;
    }
    if (error == 0) {
        return KL_OK;
    }
    kl_leveldb_replace_drop(dir);
    return error == ENOSPC || error == EDQUOT ? KL_NO_SPACE : KL_IO;
}

void kl_leveldb_replace_drop(const char *dir)
{
    char path[PATH_MAX];

    if (path_of(dir, replacement_name, path)) {
        (void)unlink(path);
    }
}

enum kl_status kl_leveldb_remove_dir(const char *dir)
{
    return rmdir(dir) == 0 || errno == ENOENT ? KL_OK : KL_IO;
}
