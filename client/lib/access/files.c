/* Reads the files that a client was configured with again, because any of them may be replaced. */
#include "client/lib/access/files.h"

#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/* Returns true if the path stands for a descriptor, whose number may later belong to any file. */
static bool names_descriptor(const char *path)
{
    return strcmp(path, "/dev/stdin") == 0 || strncmp(path, "/dev/fd/", 8) == 0 ||
           (strncmp(path, "/proc/", 6) == 0 && strstr(path, "/fd/") != NULL);
}

void kl_file_lasting_name(const char *path, char out[PATH_MAX])
{
    char folder[PATH_MAX] = "";
    struct stat info;
    int n = -1;

    if (!names_descriptor(path) && stat(path, &info) == 0 && S_ISREG(info.st_mode) &&
        (path[0] == '/' || getcwd(folder, sizeof folder) != NULL)) {
        n = snprintf(out, PATH_MAX, "%s%s%s", folder, path[0] == '/' ? "" : "/", path);
    }
    if (n < 0 || n >= PATH_MAX) {
        out[0] = '\0';
    }
}

time_t kl_file_now_s(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec;
}

static bool is_quiet(const struct stat *info)
{
    return info->st_mtim.tv_sec < kl_file_now_s() - (time_t)(KL_FILE_CHECK_US / 1000000);
}

/* Reads an open file. Returns 0 or an error number. */
static int read_whole(int fd, size_t max, struct kl_buf *out, struct stat *info)
{
    uint8_t *at = NULL;
    size_t size;

    if (fstat(fd, info) != 0 || !S_ISREG(info->st_mode)) {
        return EINVAL;
    }
    if ((uint64_t)info->st_size > max) {
        return EFBIG;
    }
    size = (size_t)info->st_size;
    if (kl_buf_grow(out, size + 1, &at) != KL_OK) {
        return ENOMEM;
    }
    if (!kl_os_read_all(fd, at, size + 1, &out->len) || fstat(fd, info) != 0) {
        return errno;
    }
    if (out->len != size) {
        return EAGAIN; /* The file is being written. */
    }
    at[size] = '\0';
    return 0;
}

bool kl_file_read_again(const char *path, size_t max, struct kl_buf *out, bool *quiet)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    struct stat info;
    int error;

    *out = KL_BUF(max + 1);
    if (fd < 0) {
        return false;
    }
    error = read_whole(fd, max, out, &info);
    (void)close(fd);
    if (error != 0) {
        kl_buf_wipe(out);
        errno = error;
        return false;
    }
    if (quiet != NULL) {
        *quiet = is_quiet(&info);
    }
    return true;
}
