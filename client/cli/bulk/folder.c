/*
 * Reads and writes a directory with one file for each secret, the layout in which Docker,
 * Kubernetes and systemd pass secrets to programs.
 */
#include "client/cli/bulk/items.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static int cannot(struct kl_cli *cli, const char *what, const char *path)
{
    return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot %s %s: %s", what, path, strerror(errno));
}

/* Adds one directory entry as an item. Symbolic links are followed, because Kubernetes mounts
 * secrets as links. */
static int read_entry(struct kl_cli *cli, const char *folder, const char *name,
                      struct kl_cli_items *items)
{
    const char *path = kl_cli_format(cli, "%s/%s", folder, name);
    char *shown = kl_cli_format(cli, "%s", path);
    struct kl_cli_item item = {.key = kl_cli_format(cli, "%s", name), .place = shown};
    uint8_t *bytes = NULL;
    struct stat st;
    int code = KL_CLI_OK;

    for (char *p = shown; *p != '\0'; p++) {
        *p = (char)((unsigned char)*p < ' ' ? '?' : *p);
    }
    if (name[0] != '.' && stat(path, &st) != 0) {
        return cannot(cli, "read", shown);
    }
    /* A volume of Kubernetes has its files once more in ..data and in the target of that link. */
    if (strncmp(name, "..", 2) == 0 && stat(path, &st) == 0 && S_ISDIR(st.st_mode)) {
        return KL_CLI_OK;
    }
    if (name[0] == '.' || !S_ISREG(st.st_mode)) {
        kl_cli_fall_short(cli, "%s is left out: it is %s; move it away, or %s", shown,
                          name[0] == '.' ? "a hidden file" : "not a regular file",
                          name[0] == '.' ? "store it with kluis secret set --file"
                                         : "import it separately");
        return KL_CLI_OK;
    }
    /* A file with an invalid name is not read; kl_cli_items_name() reports it later. */
    if (kl_cli_is_key(name)) {
        code = kl_cli_read(cli, path, KL_SECRET_VALUE_MAX, "value", &bytes, &item.value.len);
        item.value.ptr = bytes;
    }
    return code == KL_CLI_OK ? kl_cli_items_add(cli, items, &item) : code;
}

static int by_key(const void *a, const void *b)
{
    return strcmp(((const struct kl_cli_item *)a)->key, ((const struct kl_cli_item *)b)->key);
}

int kl_cli_folder_read(struct kl_cli *cli, const char *path, struct kl_cli_items *items)
{
    DIR *dir = opendir(path);
    int code = KL_CLI_OK;

    if (dir == NULL) {
        return cannot(cli, "read", path);
    }
    while (code == KL_CLI_OK) {
        const struct dirent *entry;

        errno = 0;
        entry = readdir(dir);
        if (entry == NULL) {
            code = errno == 0 ? KL_CLI_OK : cannot(cli, "read", path);
            break;
        }
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0) {
            code = read_entry(cli, path, entry->d_name, items);
        }
    }
    (void)closedir(dir);
    if (items->n != 0) {
        qsort(items->at, items->n, sizeof items->at[0], by_key);
    }
    return code;
}

int kl_cli_folder_may_write(struct kl_cli *cli, const char *path)
{
    struct stat st;

    return lstat(path, &st) != 0 ? KL_CLI_OK
                                 : kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                                                   "%s already exists; export never replaces or "
                                                   "adds to a directory, so give a new path",
                                                   path);
}

static int write_entry(struct kl_cli *cli, int dir, const char *path,
                       const struct kl_cli_item *item)
{
    const int fd = openat(dir, item->key, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    int code;

    if (fd < 0) {
        return cannot(cli, "write", path);
    }
    code = kl_cli_set_access(cli, fd, path, kl_cli_file_access(cli));
    if (code == KL_CLI_OK && !kl_os_write_all(fd, item->value)) {
        code = cannot(cli, "write", path);
    }
    return close(fd) != 0 && code == KL_CLI_OK ? cannot(cli, "write", path) : code;
}

/* Applies --owner to the directory, and lets every user who may read the files list and enter
 * it. */
static int open_folder(struct kl_cli *cli, int dir, const char *path)
{
    struct kl_cli_access access = kl_cli_file_access(cli);
    const uint32_t readers = access.mode & 0044;

    if (!cli->args.given[KL_OPT_MODE] && !cli->args.given[KL_OPT_OWNER]) {
        return KL_CLI_OK;
    }
    access.mode = 0700 | readers | readers >> 2;
    return kl_cli_set_access(cli, dir, path, access);
}

/* Writes the files into the temporary directory and renames it to `path`. One syncfs() covers all
 * files, because an fsync() for each could take minutes. */
static int fill(struct kl_cli *cli, const char *temporary, const char *path,
                const struct kl_cli_items *items)
{
    const int dir = open(temporary, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    int code = KL_CLI_OK;

    if (dir < 0) {
        return cannot(cli, "write", path);
    }
    for (size_t i = 0; code == KL_CLI_OK && i < items->n; i++) {
        code = write_entry(cli, dir, path, &items->at[i]);
    }
    code = code == KL_CLI_OK ? open_folder(cli, dir, path) : code;
    if (code == KL_CLI_OK) {
        code = syncfs(dir) == 0 ? kl_cli_rename(cli, temporary, path) : cannot(cli, "write", path);
    }
    for (size_t i = 0; code != KL_CLI_OK && i < items->n; i++) {
        (void)unlinkat(dir, items->at[i].key, 0);
    }
    (void)close(dir);
    return code;
}

int kl_cli_folder_write(struct kl_cli *cli, const char *path, const struct kl_cli_items *items)
{
    size_t n = strlen(path);
    sigset_t ending, before;
    char *temporary;
    int code;

    while (n > 1 && path[n - 1] == '/') {
        n--;
    }
    path = kl_cli_copy_text(cli, path, n);
    temporary = kl_cli_format(cli, "%s.XXXXXX", path);
    /* Block Ctrl-C and similar signals, which would leave secrets behind in the temporary
     * directory. */
    kl_cli_ending_signals(&ending);
    (void)sigprocmask(SIG_BLOCK, &ending, &before);
    if (mkdtemp(temporary) == NULL) {
        code = cannot(cli, "write", path);
    } else if ((code = fill(cli, temporary, path, items)) != KL_CLI_OK) {
        (void)rmdir(temporary);
    }
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    return code;
}
