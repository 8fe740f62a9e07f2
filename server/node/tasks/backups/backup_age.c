/* Keeps the time of the newest cluster backup; see backup_age.h. */
#include "server/node/tasks/backups/backup_age.h"

#include "common/os/os.h"
#include "server/node/node_parts.h"

#include <fcntl.h>
#include <math.h>
#include <stdio.h>
#include <unistd.h>

#define FILE_NAME "/backed-up"

static int open_file(const struct kl_node *node, int flags)
{
    char path[KL_PATH_MAX + sizeof FILE_NAME];

    (void)snprintf(path, sizeof path, "%s" FILE_NAME, node->config.data_dir);
    return open(path, flags | O_CLOEXEC, 0600);
}

void kl_backup_age_load(struct kl_node *node)
{
    const int fd = open_file(node, O_RDONLY);
    uint8_t bytes[sizeof(uint64_t)];
    size_t len = 0;

    if (fd < 0) {
        return;
    }
    if (kl_os_read_all(fd, bytes, sizeof bytes, &len) && len == sizeof bytes) {
        atomic_store(&node->cluster_backup_ms, kl_get_be64(bytes));
    }
    (void)close(fd);
}

enum kl_status kl_backup_age_record(void *ctx, uint64_t time_ms)
{
    struct kl_node *node = ctx;
    /* The bytes lie in one sector, so they can be replaced in place. */
    const int fd = open_file(node, O_WRONLY | O_CREAT);
    uint8_t bytes[sizeof time_ms];
    bool written;

    atomic_store(&node->cluster_backup_ms, time_ms);
    if (fd < 0) {
        return KL_IO;
    }
    kl_put_be64(bytes, time_ms);
    written = kl_os_write_all(fd, kl_bytes_of(bytes, sizeof bytes)) && fsync(fd) == 0 &&
              kl_os_sync_dir(node->config.data_dir);
    (void)close(fd);
    return written ? KL_OK : KL_IO;
}

double kl_backup_age_s(const struct kl_node *node)
{
    const uint64_t time_ms = atomic_load(&node->cluster_backup_ms);
    const uint64_t now_ms = kl_clock_wall_ms(&kl_real_clock);

    return time_ms == 0 || time_ms > now_ms ? NAN : (double)(now_ms - time_ms) / 1e3;
}
