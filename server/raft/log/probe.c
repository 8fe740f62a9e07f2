/* Implements the test write of probe.h. */
#include "server/raft/log/probe.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

void kl_log_probe_disk(const char *dir)
{
    char path[PATH_MAX];
    int fd;

    (void)snprintf(path, sizeof path, "%s/probe", dir);
    fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return;
    }
    (void)unlink(path);
    if (write(fd, "", 1) == 1) {
        (void)fdatasync(fd);
    }
    (void)close(fd);
}
