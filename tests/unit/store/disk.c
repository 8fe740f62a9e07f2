/* Implements the helpers for tests of LevelDB stores; see disk.h. */
#include "tests/unit/store/disk.h"

#include "tests/lib/test.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

enum { CACHE = 1 << 20 };

struct kl_kv *disk_open(const char *dir)
{
    char err[512] = "";
    struct kl_kv *kv = NULL;

    if (kl_kv_leveldb_open(dir, CACHE, &kv, err, sizeof err) != KL_OK) {
        fail_msg("%s", err);
    }
    return kv;
}

static void filler_of(const char *disk, char path[PATH_MAX])
{
    CHECK(snprintf(path, PATH_MAX, "%s/filler", disk) < PATH_MAX);
}

static char mounted[PATH_MAX]; /* only one tmpfs is mounted at a time */

/* Unmounts the last tmpfs, even after a failed test, before its test directory is removed. */
static void unmount_last(void)
{
    if (mounted[0] != 0) {
        (void)umount2(mounted, MNT_DETACH);
    }
}

const char *disk_small(unsigned mb)
{
    const char *dir = test_dir();
    char options[64];

    (void)snprintf(options, sizeof options, "size=%um", mb);
    if (mount("tmpfs", dir, "tmpfs", 0, options) != 0) {
        print_message("SKIPPED: cannot mount a small tmpfs: %s (needs root)\n", strerror(errno));
        skip();
    }
    if (mounted[0] == 0) {
        (void)atexit(unmount_last);
    } else {
        unmount_last(); /* left by a test that failed */
    }
    (void)snprintf(mounted, sizeof mounted, "%s", dir);
    return dir;
}

void disk_drop(const char *dir)
{
    CHECK_EQ(umount(dir), 0);
}

void disk_fill(const char *disk, size_t left)
{
    static const char zeros[65536];
    char path[PATH_MAX];
    int fd;

    filler_of(disk, path);
    fd = open(path, O_WRONLY | O_CREAT | O_APPEND, 0600);
    assert_true(fd >= 0);
    while (write(fd, zeros, sizeof zeros) == sizeof zeros) {
    }
    if (left != 0) {
        CHECK_EQ(ftruncate(fd, lseek(fd, 0, SEEK_END) - (off_t)left), 0);
    }
    (void)close(fd);
}

void disk_empty(const char *disk)
{
    char path[PATH_MAX];

    filler_of(disk, path);
    CHECK_EQ(unlink(path), 0);
}
