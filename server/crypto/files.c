/*
 * Writes key files atomically, keeps old versions, and strips editor artefacts from one-line files.
 */
#include "server/crypto/files.h"
#include "common/os/os.h"
#include "common/os/replace.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum { KEPT_MAX = 100, SUFFIX_LEN = 8 };

/* Syncs the file's directory so that its name survives a crash. A cluster that loses its seal file
 * loses its data. */
static bool sync_directory(const char *path)
{
    /* The caller may be allowed to write to the directory but not to list it. */
    return kl_os_sync_parent(path) || errno == EACCES;
}

/* Copies the owner, group and mode of the file being replaced, because root often renews files that
 * kluisd reads as another user. Other users get no more access than `mode` allows, and group
 * permissions are copied only together with the group. */
static void take_after(int fd, const char *path, mode_t mode)
{
    struct stat old;

    if (stat(path, &old) != 0 ||
        (fchown(fd, old.st_uid, old.st_gid) != 0 && fchown(fd, (uid_t)-1, old.st_gid) != 0)) {
        return;
    }
    (void)fchmod(fd, old.st_mode & (S_IRWXU | S_IRWXG | (mode & S_IRWXO)));
}

static const char exists[] = "File exists; it is not overwritten";

enum kl_status kl_file_write(const char *path, struct kl_bytes content, mode_t mode, bool replace,
                             char *err, size_t err_len)
{
    char temporary[PATH_MAX];
    bool taken;
    int fd;

    if (strlen(path) + SUFFIX_LEN >= sizeof temporary) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(ENAMETOOLONG));
        return KL_IO;
    }
    if (!replace && access(path, F_OK) == 0) {
        (void)snprintf(err, err_len, "%s: %s", path, exists);
        return KL_ALREADY_EXISTS;
    }
    (void)snprintf(temporary, sizeof temporary, "%s.new", path);
    (void)unlink(temporary); /* Remove the leftover of an interrupted attempt. */
    fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
    if (fd < 0) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    if (replace) {
        take_after(fd, path, mode);
    }
    if (kl_os_complete_file(fd, content, temporary, path, replace) && sync_directory(path)) {
        return KL_OK;
    }
    taken = errno == EEXIST;
    (void)snprintf(err, err_len, "%s: %s", path, taken ? exists : strerrordesc_np(errno));
    return taken ? KL_ALREADY_EXISTS : KL_IO;
}

enum kl_status kl_file_keep(const char *path, char *kept, size_t kept_len)
{
    if (access(path, F_OK) != 0) {
        return errno == ENOENT ? KL_NOT_FOUND : KL_IO;
    }
    for (unsigned i = 1; i <= KEPT_MAX; i++) {
        int n = i == 1 ? snprintf(kept, kept_len, "%s.old", path)
                       : snprintf(kept, kept_len, "%s.old%u", path, i);

        if (n < 0 || (size_t)n >= kept_len) {
            return KL_IO;
        }
        if (i == KEPT_MAX) {
            /* Reuse the last name, so that automated renewals never run out of names. */
            (void)unlink(kept);
        }
        if (link(path, kept) == 0) {
            return KL_OK;
        }
        if (errno == EEXIST) {
            continue;
        }
        /* Without hard links, rename the file instead; `path` is then missing for a moment. */
        return access(kept, F_OK) != 0 && rename(path, kept) == 0 ? KL_OK : KL_IO;
    }
    return KL_IO;
}

void kl_file_put_back(const char *kept, const char *path)
{
    /* rename() does nothing if both names are links to the same file, hence the unlink(). */
    if (rename(kept, path) == 0) {
        (void)unlink(kept);
    }
}

char *kl_file_line(char *text)
{
    static const char mark[] = "\xef\xbb\xbf";
    size_t n;

    if (strncmp(text, mark, strlen(mark)) == 0) {
        text += strlen(mark);
    }
    n = strlen(text);
    while (n != 0 && (text[n - 1] == '\n' || text[n - 1] == '\r')) {
        n--;
    }
    text[n] = '\0';
    return text;
}
