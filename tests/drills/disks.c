/*
 * Injects disk faults. To fill a disk, it puts a data directory on a small file system of its own.
 * To delay a disk, it controls the library that slow_disk.h describes.
 */
#include "tests/drills/drill.h"
#include "tests/drills/pauses.h"
#include "tests/drills/slow_disk.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { PATH_LEN = 512, OPTIONS_LEN = 48, TRIES = 1000 };

static void disk_path(const char *dir, unsigned node, const char *suffix, char path[PATH_LEN])
{
    (void)snprintf(path, PATH_LEN, "%s/data%u%s", dir, node + 1, suffix);
}

static bool copy(const char *from, const char *to)
{
    return site_run((const char *[]){"cp", "-a", "-T", from, to, NULL}, NULL, 0) == 0;
}

void drill_disk_make(const char *dir, unsigned node, unsigned mib)
{
    char disk[PATH_LEN];
    char first[PATH_LEN];
    char options[OPTIONS_LEN];

    disk_path(dir, node, "", disk);
    disk_path(dir, node, ".first", first);
    (void)snprintf(options, sizeof options, "size=%um,mode=0700", mib);
    if (rename(disk, first) != 0 || mkdir(disk, 0700) != 0 ||
        mount("tmpfs", disk, "tmpfs", 0, options) != 0 || !copy(first, disk)) {
        perror("drill: a small disk");
        exit(1);
    }
}

void drill_disk_remove(const char *dir, unsigned node, bool keep_files)
{
    char disk[PATH_LEN];
    char kept[PATH_LEN];

    disk_path(dir, node, "", disk);
    disk_path(dir, node, ".kept", kept);
    if (keep_files) {
        (void)copy(disk, kept);
    }
    (void)umount2(disk, MNT_DETACH); /* This fails if it is not a mount point. */
}

static bool resize(const char *disk, uint64_t bytes)
{
    char options[OPTIONS_LEN];

    (void)snprintf(options, sizeof options, "size=%llu", (unsigned long long)bytes);
    return mount(NULL, disk, NULL, MS_REMOUNT, options) == 0;
}

bool drill_disk_fill(const struct drill *d, unsigned node)
{
    const char *disk = cluster_data_dir(d->cluster, node);
    struct statvfs s;

    /* The kernel refuses the size if the node has written more in the meantime. */
    for (int i = 0; i < TRIES && statvfs(disk, &s) == 0; i++) {
        if (resize(disk, (s.f_blocks - s.f_bfree) * s.f_frsize)) {
            return true;
        }
    }
    return false;
}

bool drill_disk_free(const struct drill *d, unsigned node)
{
    return resize(cluster_data_dir(d->cluster, node), (uint64_t)d->disk_mib << 20);
}

/* ---- slow and hung disks ---- */

/* The control file of this process's cluster. A process runs only one cluster. */
static struct slow_disks *slow_disks;

static void *make_control_file(const char *dir, const char *name, size_t len)
{
    char path[PATH_LEN];
    void *mapped = MAP_FAILED;
    int fd;

    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && ftruncate(fd, (off_t)len) == 0) {
        mapped = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    }
    if (mapped == MAP_FAILED) {
        perror(path);
        exit(1);
    }
    (void)close(fd);
    return mapped;
}

void drill_disk_faults_make(struct drill *d, const char *dir)
{
    char *real = realpath(dir, NULL);

    /* The library is copied, because containers see only the cluster's directory. */
    (void)snprintf(d->preload, sizeof d->preload, "%s/" SLOW_DISK_LIBRARY, dir);
    if (real == NULL || !copy(site_program(SLOW_DISK_LIBRARY), d->preload) ||
        setenv(SLOW_DISK_VARIABLE, real, 1) != 0) {
        perror("drill: cannot prepare slow disks");
        exit(1);
    }
    slow_disks = make_control_file(dir, SLOW_DISK_FILE, sizeof *slow_disks);
    pauses_use(make_control_file(dir, PAUSES_FILE, sizeof(struct paused_clocks)));
    free(real);
}

void drill_disk_delay(unsigned node, uint32_t ms)
{
    atomic_store(&slow_disks->delay_ms[node], ms);
}

uint32_t drill_disk_delayed(unsigned node)
{
    return atomic_load(&slow_disks->delayed[node]);
}
