/*
 * Replaces a group of related files. The steps are ordered so that a crash loses no reload:
 *
 *   1. Each changed file is written and synced under a temporary name in its own folder.
 *   2. The marker .NAME.reload, an empty file beside the group's first file, is created and synced.
 *   3. The temporary files are renamed.
 *   4. The marker is removed after a successful reload, or at once if the group has none.
 */
#include "client/cli/agent/agent.h"
#include "client/cli/util/util.h"
#include "common/fs/files.h"
#include "common/os/os.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define TEMPORARY "kluis-XXXXXX"

struct staged {
    const char *path; /* the file to replace, after following symbolic links */
    char *temporary;  /* NULL if there is none */
};

enum difference { SAME, ACCESS, CONTENT };

/* Returns the path of a hidden file beside `path`, which a wildcard does not match. */
static char *beside(struct kl_cli *cli, const char *path, const char *suffix)
{
    const char *slash = strrchr(path, '/');
    const char *name = slash == NULL ? path : slash + 1;

    return kl_cli_format(cli, "%.*s.%.200s.%s", (int)(name - path), path, name, suffix);
}

static const char *marker_of(struct kl_cli *cli, const struct kl_agent_group *group)
{
    return beside(cli, group->files->path, "reload");
}

static int cannot_write(struct kl_cli *cli, const char *path)
{
    return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write %s: %s", path, strerror(errno));
}

static enum difference compare(struct kl_cli *cli, const char *path,
                               const struct kl_agent_file *file)
{
    const struct kl_cli_access *want = &file->access;
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    uint8_t *there = kl_cli_keep(cli, file->content.len + 1);
    struct stat st = {0};
    size_t n = 0;
    bool same;

    if (fd < 0) {
        return CONTENT;
    }
    same = fstat(fd, &st) == 0 && kl_os_read_all(fd, there, file->content.len + 1, &n) &&
           kl_bytes_eq(kl_bytes_of(there, n), file->content);
    (void)close(fd);
    if (!same) {
        return CONTENT;
    }
    return (st.st_mode & 07777) == want->mode &&
                   st.st_uid == (want->user == UINT32_MAX ? geteuid() : want->user) &&
                   (want->group == UINT32_MAX || want->group == st.st_gid)
               ? SAME
               : ACCESS;
}

/* Returns true if the file may hold newer secrets than the group's emergency reads have returned.
 * Its modification time covers a file from an earlier run, and is rounded up to a second. */
static bool may_be_newer(const struct kl_agent_group *group, const char *path)
{
    struct stat st;

    return group->emergency_ms != 0 && stat(path, &st) == 0 &&
           (group->current_ms >= group->emergency_ms ||
            ((uint64_t)st.st_mtime + 1) * 1000 >= group->emergency_ms);
}

/* Writes the file under a temporary name if it differs. Sets *changed if its content differs. */
static int stage(struct kl_cli *cli, const struct kl_agent_group *group,
                 const struct kl_agent_file *file, struct staged *out, bool *changed)
{
    int code = kl_cli_may_write(cli, file->path, true);
    enum difference difference;
    char *temporary;
    int fd;

    code = code == KL_CLI_OK ? kl_cli_follow(cli, file->path, &out->path) : code;
    difference = code == KL_CLI_OK ? compare(cli, out->path, file) : SAME;
    if (difference == SAME) {
        return code;
    }
    if (difference == CONTENT && may_be_newer(group, out->path)) {
        return kl_cli_complain(cli, KL_CLI_UNAVAILABLE,
                               "UNAVAILABLE: %s is kept, because only a node without a leader has "
                               "answered, and its data may be older than the file",
                               file->path);
    }
    *changed |= difference == CONTENT;
    temporary = beside(cli, out->path, TEMPORARY);
    fd = mkostemp(temporary, O_CLOEXEC);
    if (fd < 0) {
        return cannot_write(cli, file->path);
    }
    out->temporary = temporary;
    code = kl_cli_set_access(cli, fd, file->path, file->access);
    if (code == KL_CLI_OK && (!kl_os_write_all(fd, file->content) || fsync(fd) != 0)) {
        code = cannot_write(cli, file->path);
    }
    if (close(fd) != 0 && code == KL_CLI_OK) {
        code = cannot_write(cli, file->path);
    }
    return code;
}

static int mark(struct kl_cli *cli, const struct kl_agent_group *group)
{
    const char *marker = marker_of(cli, group);
    const int fd = open(marker, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

    if (fd < 0) {
        return errno == EEXIST ? KL_CLI_OK : cannot_write(cli, marker);
    }
    (void)close(fd);
    (void)kl_os_sync_parent(marker);
    return KL_CLI_OK;
}

/* Renames the files with nothing in between, so that old and new ones are mixed only briefly.
 * Returns the number of entries that are done; errno explains a number below `n`. */
static size_t rename_all(const struct staged *staged, size_t n)
{
    size_t i = 0;

    while (i < n &&
           (staged[i].temporary == NULL || rename(staged[i].temporary, staged[i].path) == 0)) {
        i++;
    }
    return i;
}

int kl_agent_install(struct kl_cli *cli, const struct kl_agent_group *group)
{
    struct staged *staged;
    bool changed = false;
    size_t n = 0, done = 0;
    int code = KL_CLI_OK;

    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        n++;
    }
    staged = kl_cli_keep(cli, n * sizeof *staged);
    n = 0;
    for (const struct kl_agent_file *file = group->files; file != NULL && code == KL_CLI_OK;
         file = file->next) {
        code = stage(cli, group, file, &staged[n++], &changed);
    }
    code = code == KL_CLI_OK && changed ? mark(cli, group) : code;
    if (code == KL_CLI_OK) {
        done = rename_all(staged, n);
        code = done == n ? KL_CLI_OK : cannot_write(cli, staged[done].path);
    }
    for (size_t i = 0; i < n; i++) {
        if (i < done && staged[i].temporary != NULL) {
            (void)kl_os_sync_parent(staged[i].path);
            (void)kl_cli_complain(cli, KL_CLI_OK, "wrote %s", staged[i].path);
        } else if (staged[i].temporary != NULL) {
            (void)unlink(staged[i].temporary);
        }
    }
    return code;
}

static void remove_leftovers(struct kl_cli *cli, const char *path)
{
    const char *pattern = beside(cli, path, TEMPORARY);
    const char *slash = strrchr(pattern, '/');
    const char *name = slash == NULL ? pattern : slash + 1;
    const size_t n = strlen(name);
    DIR *folder = opendir(kl_cli_format(cli, "%.*s.", (int)(name - pattern), pattern));

    if (folder == NULL) {
        return;
    }
    for (const struct dirent *entry = readdir(folder); entry != NULL; entry = readdir(folder)) {
        if (strlen(entry->d_name) == n && strncmp(entry->d_name, name, n - strlen("XXXXXX")) == 0) {
            (void)unlinkat(dirfd(folder), entry->d_name, 0);
        }
    }
    (void)closedir(folder);
}

void kl_agent_remove_leftovers(struct kl_cli *cli, const struct kl_agent_group *group)
{
    char target[PATH_MAX];

    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        if (kl_link_follow(file->path, target) == KL_LINK_OK) {
            remove_leftovers(cli, target);
        }
    }
}

bool kl_agent_needs_reload(struct kl_cli *cli, const struct kl_agent_group *group)
{
    struct stat st;

    return lstat(marker_of(cli, group), &st) == 0;
}

bool kl_agent_is_installed(struct kl_cli *cli, const struct kl_agent_group *group)
{
    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        if (access(file->path, F_OK) != 0) {
            return false;
        }
    }
    return group->files->next == NULL || !kl_agent_needs_reload(cli, group);
}

int kl_agent_reloaded(struct kl_cli *cli, const struct kl_agent_group *group)
{
    const char *marker = marker_of(cli, group);

    return unlink(marker) == 0 || errno == ENOENT
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot remove %s: %s", marker,
                                 strerror(errno));
}
