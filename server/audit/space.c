/* Manages the reserves and the size limits of the audit logs; see space.h. */
#include "server/audit/space.h"

#include "server/runtime/log.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    CHECK_BYTES = 64 << 10, /* At most this much is written between two checks. */
    RESERVE_PART = 64,      /* A reserve takes at most this fraction of its disk. */
    /* A store on a full disk releases space for purges and revocations. No reserve takes this much
     * of it. */
    STORE_BYTES = KL_STORE_BALLAST / 3 * 2,
    NODE_BYTES = 256 << 20, /* An empty node needs about this much for Raft logs and ballast. */
    OWN_DISK_PERCENT = 75,  /* The logs' part of a file system that does not have the stores. */
    FILES_PART = 3, /* The audit files keep this fraction of the logs' part, if they need it. */
    FILE_BYTES_MIN = 4 * KL_AUDIT_LINE_MAX,
};

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* Returns UINT64_MAX for a file system without a size limit, which reports no blocks. */
static uint64_t total_of(const char *path)
{
    struct statvfs fs;

    return statvfs(path, &fs) != 0 || fs.f_blocks == 0 ? UINT64_MAX
                                                       : (uint64_t)fs.f_blocks * fs.f_frsize;
}

static bool is_same_disk(const char *a, const char *b)
{
    struct stat first, second;

    return stat(a, &first) != 0 || stat(b, &second) != 0 || first.st_dev == second.st_dev;
}

/* ---- reserves ---- */

static void check(struct kl_audit_reserve *r, const struct kl_trail *t)
{
    const uint64_t held = kl_trail_reserved(t);
    uint64_t free_bytes, usable;
    struct statvfs fs;

    r->unchecked = 0;
    if (fstatvfs(t->fd, &fs) != 0) {
        return;
    }
    free_bytes = fs.f_blocks == 0 ? INT64_MAX : (uint64_t)fs.f_bavail * fs.f_frsize;
    usable = free_bytes - least(free_bytes, r->shares_disk ? STORE_BYTES : 0);
    /* A quota does not show in the free space. */
    if (usable != 0 && held < r->bytes / 8 * 7 &&
        fallocate(t->fd, FALLOC_FL_KEEP_SIZE, (off_t)t->size,
                  (off_t)least(r->bytes, held + usable)) != 0 &&
        (errno == ENOSPC || errno == EDQUOT)) {
        free_bytes = usable = 0;
    }
    r->low = free_bytes < (r->shares_disk ? KL_STORE_BALLAST : r->bytes);
    r->in_use = usable == 0;
    r->spent = held + usable < r->bytes / 4;
}

void kl_audit_reserve_init(struct kl_audit_reserve *r, struct kl_trail *t, const char *data_dir,
                           size_t most)
{
    if (data_dir != NULL) {
        r->bytes = (size_t)least(least(most, t->file_max), total_of(t->path) / RESERVE_PART);
        r->shares_disk = is_same_disk(t->path, data_dir);
        check(r, t);
    }
}

void kl_audit_reserve_update(struct kl_audit_reserve *r, struct kl_trail *t, size_t n)
{
    r->unchecked += n;
    if (r->bytes != 0 && (n == 0 || r->low || r->unchecked >= least(CHECK_BYTES, r->bytes / 8))) {
        check(r, t);
    }
}

/* ---- size limits ---- */

/* Returns the logs' part of a disk. */
static uint64_t part_of(const char *dir, const char *data_dir)
{
    const uint64_t total = total_of(dir);

    return is_same_disk(dir, data_dir) ? (total - least(total / 2, NODE_BYTES)) / KL_AUDIT_DISK_PART
                                       : total / 100 * OWN_DISK_PERCENT;
}

void kl_audit_fit_limits(struct kl_audit_options *o)
{
    const uint64_t files = kl_audit_bytes_max(o->file_max, o->files_max, 0);
    const uint64_t long_term = kl_audit_bytes_max(0, 0, o->long_term_bytes);
    char path[PATH_MAX], long_term_dir[PATH_MAX];
    uint64_t files_room, long_term_room;
    const char *dir;

    if (o->path == NULL || o->data_dir == NULL) {
        return;
    }
    (void)snprintf(path, sizeof path, "%s", o->path);
    (void)snprintf(long_term_dir, sizeof long_term_dir, "%s/" KL_AUDIT_LONG_TERM_DIR, o->data_dir);
    (void)mkdir(long_term_dir, 0700); /* It may also be a link to another disk. */
    dir = dirname(path);
    files_room = part_of(dir, o->data_dir);
    long_term_room = part_of(long_term_dir, o->data_dir);
    if (is_same_disk(dir, long_term_dir)) {
        long_term_room = files_room - least(files, files_room / FILES_PART);
        files_room -= least(long_term, long_term_room);
    }
    if (files > files_room) {
        const size_t file_max = (size_t)(files_room / (o->files_max + 1));

        o->file_max = file_max > FILE_BYTES_MIN ? file_max : FILE_BYTES_MIN;
        kl_log(KL_LOG_INFO, "audit",
               "the audit files get a lower size limit, so that they fit the disk "
               "audit_file_bytes=%zu",
               o->file_max);
    }
    if (long_term > long_term_room) {
        o->long_term_fit_bytes =
            (size_t)(long_term_room / (KL_AUDIT_COPIES_PART + 1) * KL_AUDIT_COPIES_PART);
    }
}

uint64_t kl_audit_bytes_max(uint64_t file_max, unsigned files_max, uint64_t long_term_bytes)
{
    return file_max * (files_max + 1) + long_term_bytes + long_term_bytes / KL_AUDIT_COPIES_PART;
}
