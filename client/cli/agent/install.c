/*
 * Replaces a group of related files. The steps are ordered so that a crash loses no reload:
 *
 *   1. Each changed file is written and synced under a temporary name in its own folder.
 *   2. The marker .NAME.reload, an empty file beside the group's first file, is created and synced.
 *   3. The temporary files are renamed. If that fails for one, the old files are put back from hard
 *      links, which also have temporary names.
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
#define FORMER    "kluis-former" /* It matches TEMPORARY, so it is removed after a crash. */

struct staged {
    const char *path; /* the file to replace, after following symbolic links */
    char *temporary;  /* NULL if there is none */
    char *old;        /* a link to the file that is replaced, or NULL */
    bool is_new;      /* There is no file to replace. */
    bool renamed;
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

bool kl_agent_read(struct kl_cli *cli, const char *path, size_t max, struct kl_agent_found *out)
{
    char target[PATH_MAX];
    uint8_t *bytes = kl_cli_alloc(cli, max + 1);
    const enum kl_link result = kl_link_follow(path, target);
    const int fd = result == KL_LINK_OK
                       ? open(target, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOFOLLOW | O_NOCTTY)
                       : -1;
    struct stat st = {0};
    size_t n = 0;
    const bool ok = fd >= 0 && fstat(fd, &st) == 0 && kl_os_read_all(fd, bytes, max, &n);
    const int error = result == KL_LINK_OK || result == KL_LINK_FAILED ? errno : EACCES;

    if (fd >= 0) {
        (void)close(fd);
    }
    if (ok) {
        *out = (struct kl_agent_found){kl_bytes_of(bytes, n), st};
    }
    errno = error;
    return ok;
}

static enum difference compare(struct kl_cli *cli, const char *path,
                               const struct kl_agent_file *file)
{
    const struct kl_cli_access *want = &file->access;
    struct kl_agent_found found;

    if (!kl_agent_read(cli, path, file->content.len + 1, &found) ||
        !kl_bytes_eq(found.content, file->content)) {
        return CONTENT;
    }
    return (found.st.st_mode & 07777) == want->mode &&
                   found.st.st_uid == (want->user == UINT32_MAX ? geteuid() : want->user) &&
                   (want->group == UINT32_MAX || want->group == found.st.st_gid)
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

/* Keeps a link to the file that is about to be replaced, if the file system allows that. */
static void keep_old(struct kl_cli *cli, struct staged *staged)
{
    char *old = beside(cli, staged->path, FORMER);

    (void)unlink(old);
    staged->old = link(staged->path, old) == 0 ? old : NULL;
    staged->is_new = staged->old == NULL && errno == ENOENT;
}

static bool can_undo(const struct staged *staged)
{
    return staged->old != NULL || staged->is_new;
}

/* Renames the files with nothing in between, so that old and new ones are mixed only briefly. Files
 * that cannot be linked come first: they are mount points or immutable, so their rename is the one
 * that fails. Returns the file that has failed, with the cause in errno, or NULL. */
static const struct staged *rename_all(struct staged *staged, size_t n)
{
    for (size_t i = 0; i < 2 * n; i++) {
        struct staged *s = &staged[i < n ? i : i - n];

        if (s->temporary != NULL && can_undo(s) == (i >= n)) {
            s->renamed = rename(s->temporary, s->path) == 0;
            if (!s->renamed) {
                return s;
            }
        }
    }
    return NULL;
}

/* Puts the old files back. Returns false if that is impossible for one of them. */
static bool undo_all(struct kl_cli *cli, struct staged *staged, size_t n)
{
    bool undone = true;

    for (struct staged *s = staged; s < staged + n; s++) {
        if (s->renamed && can_undo(s) &&
            (s->is_new ? unlink(s->path) : rename(s->old, s->path)) == 0) {
            s->renamed = false;
            (void)kl_os_sync_parent(s->path);
        } else if (s->renamed) {
            undone = false;
            (void)kl_cli_complain(
                cli, KL_CLI_LOCAL_IO,
                "cannot put the old %s back, so it does not match its related "
                "files; do not restart its program until the update has succeeded",
                s->path);
        }
    }
    return undone;
}

/* Moves all staged files into place, or none of them. */
static int replace_all(struct kl_cli *cli, const struct kl_agent_group *group,
                       struct staged *staged, size_t n, bool changed)
{
    const bool was_marked = kl_agent_needs_reload(cli, group);
    int code = changed ? mark(cli, group) : KL_CLI_OK;
    const struct staged *failed;

    for (size_t i = 0; i < n && n > 1 && code == KL_CLI_OK; i++) {
        if (staged[i].temporary != NULL) {
            keep_old(cli, &staged[i]);
        }
    }
    failed = code == KL_CLI_OK ? rename_all(staged, n) : NULL;
    if (failed == NULL) {
        return code;
    }
    code = errno != EBUSY ? cannot_write(cli, failed->path)
                          : kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                                            "cannot write %s: a mounted file cannot be replaced; "
                                            "mount its folder instead",
                                            failed->path);
    if (undo_all(cli, staged, n) && !was_marked) {
        (void)kl_agent_reloaded(cli, group);
    }
    return code;
}

int kl_agent_install(struct kl_cli *cli, const struct kl_agent_group *group)
{
    struct staged *staged;
    bool changed = false;
    size_t n = 0;
    int code = KL_CLI_OK;

    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        n++;
    }
    staged = kl_cli_alloc(cli, n * sizeof *staged);
    n = 0;
    for (const struct kl_agent_file *file = group->files; file != NULL && code == KL_CLI_OK;
         file = file->next) {
        code = stage(cli, group, file, &staged[n++], &changed);
    }
    code = code == KL_CLI_OK ? replace_all(cli, group, staged, n, changed) : code;
    for (size_t i = 0; i < n; i++) {
        if (staged[i].old != NULL) {
            (void)unlink(staged[i].old);
        }
        if (staged[i].renamed) {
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
