/* Creates, locks and validates a node's data directory. datadir.h describes the files in it. */
#include "server/node/datadir/datadir.h"

#include "common/bytes.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/os/replace.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

static_assert(KL_GROUPS_MAX * sizeof "group 255" + 512 < 4096,
              "the identity file must have room for all groups");

enum { PATH_LEN = 1200, IDENTITY_MAX = 4096, LINE_MAX_LEN = 128 };

static const char first_line[] = "kluis data directory 1";
static const char unfinished[] = "identity.restoring";

static void say(char *err, size_t err_len, const char *path, const char *what)
{
    (void)snprintf(err, err_len, "%s: %s", path, what);
}

static bool join_path(char out[PATH_LEN], const char *dir, const char *name)
{
    int n = snprintf(out, PATH_LEN, "%s/%s", dir, name);

    return n > 0 && n < PATH_LEN;
}

static bool exists_below(const char *dir, const char *name)
{
    char path[PATH_LEN];

    return join_path(path, dir, name) && access(path, F_OK) == 0;
}

static bool is_unfinished(const char *dir)
{
    return exists_below(dir, unfinished) && !exists_below(dir, "identity");
}

static void say_unfinished(char *err, size_t err_len, const char *dir)
{
    say(err, err_len, dir,
        "an earlier kluisd restore did not finish in this directory; run it again, or remove the "
        "directory");
}

static enum kl_status write_file(const char *dir, const char *name, const char *text)
{
    return kl_os_replace(dir, name, kl_bytes_str(text)) ? KL_OK : KL_IO;
}

enum kl_status kl_datadir_note_read(const char *dir, const char *name, char *text, size_t text_len)
{
    char path[PATH_LEN];
    const int fd = join_path(path, dir, name) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    ssize_t n;

    if (fd < 0) {
        return KL_NOT_FOUND;
    }
    n = read(fd, text, text_len - 1);
    (void)close(fd);
    if (n <= 0 || (size_t)n == text_len - 1) {
        return KL_NOT_FOUND;
    }
    text[n] = 0;
    return KL_OK;
}

enum kl_status kl_datadir_note_write(const char *dir, const char *name, const char *text)
{
    const enum kl_status st = write_file(dir, name, text);
    char path[PATH_LEN];

    if (st != KL_OK && join_path(path, dir, name)) {
        (void)unlink(path);
    }
    return st;
}

static void identity_text(const char *cluster, uint64_t node_id, const uint8_t uuid[KL_ID_LEN],
                          bool initial, char text[IDENTITY_MAX])
{
    char hex[KL_ID_HEX_LEN + 1];

    kl_hex_encode(uuid, KL_ID_LEN, hex);
    (void)snprintf(text, IDENTITY_MAX, "%s\ncluster %s\nnode %llu\nuuid %s\ninitial %s\n",
                   first_line, cluster, (unsigned long long)node_id, hex, initial ? "yes" : "no");
}

enum kl_status kl_datadir_create(const char *dir, const char *cluster, uint64_t node_id,
                                 bool initial, const struct kl_entropy *entropy, char *err,
                                 size_t err_len)
{
    char path[PATH_LEN];
    char text[IDENTITY_MAX];
    uint8_t uuid[KL_ID_LEN];
    enum kl_status st;

    if (mkdir(dir, 0700) != 0 && errno != EEXIST) {
        say(err, err_len, dir, strerror(errno));
        return KL_IO;
    }
    if (!join_path(path, dir, "identity")) {
        say(err, err_len, dir, "path too long");
        return KL_IO;
    }
    if (access(path, F_OK) == 0) {
        say(err, err_len, dir,
            "the data directory is initialised already; to start with an empty one, move it away "
            "first, and keep it until the cluster is healthy");
        return KL_ALREADY_EXISTS;
    }
    if (is_unfinished(dir)) {
        say_unfinished(err, err_len, dir);
        return KL_ALREADY_EXISTS;
    }
    st = entropy->fill(entropy->ctx, uuid, sizeof uuid);
    if (st != KL_OK) {
        say(err, err_len, dir, "cannot get random bytes for the data directory's id");
        return st;
    }
    identity_text(cluster, node_id, uuid, initial, text);
    st = write_file(dir, "identity", text);
    if (st != KL_OK) {
        say(err, err_len, path, strerror(errno));
    }
    return st;
}

/* Parses the line "KEY VALUE" at *text, copies the value to `out`, and advances *text past it. */
static bool take_line(const char **text, const char *key, char out[LINE_MAX_LEN])
{
    size_t key_len = strlen(key);
    const char *end = strchr(*text, '\n');
    size_t n;

    if (end == NULL || strncmp(*text, key, key_len) != 0 || (*text)[key_len] != ' ') {
        return false;
    }
    n = (size_t)(end - *text) - key_len - 1;
    if (n >= LINE_MAX_LEN) {
        return false;
    }
    memcpy(out, *text + key_len + 1, n);
    out[n] = 0;
    *text = end + 1;
    return true;
}

static enum kl_status check_identity(const char *path, const char *text, const char *cluster,
                                     uint64_t node_id, struct kl_datadir *d, char *err,
                                     size_t err_len)
{
    char value[LINE_MAX_LEN];
    uint64_t group = 0;
    uint64_t id = 0;

    if (strncmp(text, first_line, strlen(first_line)) != 0 || text[strlen(first_line)] != '\n') {
        say(err, err_len, path, "the file is not a kluis identity file of format 1");
        return KL_CORRUPT;
    }
    text += strlen(first_line) + 1;
    if (!take_line(&text, "cluster", value)) {
        goto corrupt;
    }
    if (strcmp(value, cluster) != 0) {
        (void)snprintf(err, err_len, "%s: the data directory belongs to cluster '%s', not '%s'",
                       path, value, cluster);
        return KL_FORBIDDEN;
    }
    if (!take_line(&text, "node", value) ||
        kl_number_parse(value, 1, KL_NODE_ID_MAX, &id) != KL_OK) {
        goto corrupt;
    }
    if (id != node_id) {
        (void)snprintf(err, err_len, "%s: the data directory belongs to node %llu, not %llu", path,
                       (unsigned long long)id, (unsigned long long)node_id);
        return KL_FORBIDDEN;
    }
    if (!take_line(&text, "uuid", value) || kl_hex_decode(value, d->uuid, KL_ID_LEN) != KL_OK ||
        !take_line(&text, "initial", value)) {
        goto corrupt;
    }
    d->initial = strcmp(value, "yes") == 0;
    while (*text != 0) {
        if (!take_line(&text, "group", value) ||
            kl_number_parse(value, 0, KL_GROUPS_MAX - 1, &group) != KL_OK) {
            goto corrupt;
        }
        d->opened[group] = true;
    }
    return KL_OK;
corrupt:
    say(err, err_len, path, "the identity file is damaged");
    return KL_CORRUPT;
}

/* Reads DIR/identity into `text`. Its path is written to `path` even if the file does not exist. */
static enum kl_status load_identity(const char *dir, char path[PATH_LEN], char text[IDENTITY_MAX],
                                    char *err, size_t err_len)
{
    ssize_t n;
    int fd;

    if (!join_path(path, dir, "identity")) {
        say(err, err_len, dir, "path too long");
        return KL_IO;
    }
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT && is_unfinished(dir)) {
        say_unfinished(err, err_len, dir);
        return KL_NOT_FOUND;
    }
    if (fd < 0 && errno == ENOENT) {
        (void)snprintf(
            err, err_len,
            "%s: the data directory is not initialised; run kluisd --init for a node of a new "
            "cluster, or kluisd --join for a new node or a lost disk in a running cluster",
            dir);
        return KL_NOT_FOUND;
    }
    if (fd < 0) {
        say(err, err_len, path, strerror(errno));
        return KL_IO;
    }
    n = read(fd, text, IDENTITY_MAX - 1);
    (void)close(fd);
    if (n < 0) {
        say(err, err_len, path, "the identity file cannot be read");
        return KL_IO;
    }
    text[n] = 0;
    return KL_OK;
}

static enum kl_status read_identity(const char *dir, const char *cluster, uint64_t node_id,
                                    struct kl_datadir *d, char *err, size_t err_len)
{
    char path[PATH_LEN];
    char text[IDENTITY_MAX];
    enum kl_status st = load_identity(dir, path, text, err, err_len);

    return st != KL_OK ? st : check_identity(path, text, cluster, node_id, d, err, err_len);
}

static void guest_path(const char *dir, unsigned group, char path[PATH_LEN])
{
    (void)snprintf(path, PATH_LEN, "%s/g%u/guest", dir, group);
}

enum kl_status kl_datadir_note_guest(const char *dir, uint16_t group)
{
    char path[PATH_LEN];
    int fd;

    guest_path(dir, group, path);
    fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    return fd >= 0 && close(fd) == 0 ? KL_OK : KL_IO;
}

static enum kl_status take_lock(const char *dir, int *fd, char *err, size_t err_len)
{
    char path[PATH_LEN];

    if (!join_path(path, dir, "lock")) {
        say(err, err_len, dir, "path too long");
        return KL_IO;
    }
    *fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (*fd < 0) {
        say(err, err_len, path, strerror(errno));
        return KL_IO;
    }
    if (flock(*fd, LOCK_EX | LOCK_NB) != 0) {
        const bool held = errno == EWOULDBLOCK;

        say(err, err_len, dir,
            held ? "another kluisd uses this data directory"
                 : "the data directory cannot be locked; use a file system that supports flock");
        (void)close(*fd);
        *fd = -1;
        return held ? KL_EXHAUSTED : KL_IO;
    }
    return KL_OK;
}

enum kl_status kl_datadir_open(const char *dir, const char *cluster, uint64_t node_id,
                               struct kl_datadir *out, char *err, size_t err_len)
{
    struct kl_datadir d = {.lock_fd = -1};
    enum kl_status st = read_identity(dir, cluster, node_id, &d, err, err_len);

    st = st == KL_OK ? take_lock(dir, &d.lock_fd, err, err_len) : st;
    for (unsigned i = 0; st == KL_OK && i < KL_GROUPS_MAX; i++) {
        char path[PATH_LEN];

        guest_path(dir, i, path);
        d.guest[i] = d.opened[i] && access(path, F_OK) == 0;
    }
    if (st == KL_OK) {
        *out = d;
    }
    return st;
}

enum kl_status kl_datadir_peek(const char *dir, const char *cluster, uint64_t node_id,
                               struct kl_datadir *out, char *err, size_t err_len)
{
    struct kl_datadir d = {.lock_fd = -1};
    enum kl_status st = read_identity(dir, cluster, node_id, &d, err, err_len);

    if (st == KL_OK) {
        *out = d;
    }
    return st;
}

void kl_datadir_close(struct kl_datadir *d)
{
    if (d->lock_fd >= 0) {
        (void)close(d->lock_fd);
        d->lock_fd = -1;
    }
}

enum kl_status kl_datadir_group(const char *dir, uint16_t group, char *out, size_t out_len)
{
    int n = snprintf(out, out_len, "%s/g%u", dir, (unsigned)group);

    if (n <= 0 || (size_t)n >= out_len) {
        return KL_IO;
    }
    return mkdir(out, 0700) == 0 || errno == EEXIST ? KL_OK : KL_IO;
}

/* Returns true if the replica in this directory was opened empty and has not heard from its group
 * yet. Its file `stored` stays empty until it has a term. */
static bool is_blank(const char *group_dir)
{
    char path[PATH_LEN];
    struct stat st;

    return join_path(path, group_dir, "stored") && stat(path, &st) == 0 && st.st_size == 0;
}

enum kl_status kl_datadir_group_check(const char *dir, const struct kl_datadir *d, uint16_t group,
                                      char *err, size_t err_len)
{
    const char *missing = NULL;
    char path[PATH_LEN];
    char name[16];

    (void)snprintf(name, sizeof name, "g%u", (unsigned)group);
    if (!d->opened[group]) {
        return KL_OK; /* The group has never been opened here, so no files are expected. */
    }
    if (!join_path(path, dir, name)) {
        say(err, err_len, dir, "path too long");
        return KL_IO;
    }
    if (!exists_below(path, "log")) {
        missing = "log";
    } else if (!exists_below(path, "state") && !exists_below(path, "state.old")) {
        missing = "state";
    } else if (d->initial && !exists_below(path, "log/metadata1") &&
               !exists_below(path, "log/metadata2") && !is_blank(path)) {
        /* Raft writes this file before its first vote, so it must exist. */
        missing = "log/metadata1";
    }
    if (missing != NULL) {
        (void)snprintf(err, err_len, "%s/%s is missing", path, missing);
        return KL_CORRUPT;
    }
    return KL_OK;
}

/* Returns KL_IO if DIR/NAME exists, and this process could not both read and change it. */
static enum kl_status check_access(const char *dir, const char *name, char *err, size_t err_len)
{
    char path[PATH_LEN];

    if (!join_path(path, dir, name) || access(path, R_OK | W_OK) == 0 || errno == ENOENT) {
        return KL_OK;
    }
    say(err, err_len, path, strerrordesc_np(errno));
    return KL_IO;
}

/* Returns KL_IO if this process could not read one of the files in DIR/NAME. */
static enum kl_status check_readable(const char *dir, const char *name, char *err, size_t err_len)
{
    char path[PATH_LEN];
    DIR *folder = join_path(path, dir, name) ? opendir(path) : NULL;
    const struct dirent *entry;
    enum kl_status st = KL_OK;

    if (folder == NULL) {
        return KL_OK;
    }
    while (st == KL_OK && (entry = readdir(folder)) != NULL) {
        if (faccessat(dirfd(folder), entry->d_name, R_OK, 0) != 0 && errno != ENOENT) {
            (void)snprintf(err, err_len, "%s/%s: %s", path, entry->d_name, strerrordesc_np(errno));
            st = KL_IO;
        }
    }
    (void)closedir(folder);
    return st;
}

enum kl_status kl_datadir_check(const char *dir, const struct kl_datadir *d, char *err,
                                size_t err_len)
{
    static const char *const own[] = {".", "lock", "lives"};
    static const char *const of_group[] = {".",     "log",        "log/metadata1", "log/metadata2",
                                           "state", "state/LOCK", "stored"};
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < sizeof own / sizeof own[0]; i++) {
        st = check_access(dir, own[i], err, err_len);
    }
    for (uint16_t group = 0; st == KL_OK && group < KL_GROUPS_MAX; group++) {
        for (size_t i = 0;
             st == KL_OK && d->opened[group] && i < sizeof of_group / sizeof of_group[0]; i++) {
            char name[32];

            (void)snprintf(name, sizeof name, "g%u/%s", (unsigned)group, of_group[i]);
            st = check_access(dir, name, err, err_len);
            st = st == KL_OK && i != 0 ? check_readable(dir, name, err, err_len) : st;
        }
        st = st == KL_OK ? kl_datadir_group_check(dir, d, group, err, err_len) : st;
    }
    return st;
}

enum kl_status kl_datadir_note_groups(const char *dir, struct kl_datadir *d, const uint16_t *groups,
                                      size_t n, char *err, size_t err_len)
{
    char path[PATH_LEN];
    char text[IDENTITY_MAX];
    size_t len;
    size_t before;
    enum kl_status st = load_identity(dir, path, text, err, err_len);

    if (st != KL_OK) {
        return st;
    }
    len = before = strlen(text);
    for (size_t i = 0; i < n; i++) {
        if (!d->opened[groups[i]]) {
            /* The buffer has room for KL_GROUPS_MAX lines; see the
             * static_assert above. */
            len +=
                (size_t)snprintf(text + len, sizeof text - len, "group %u\n", (unsigned)groups[i]);
        }
    }
    if (len == before) {
        return KL_OK;
    }
    st = write_file(dir, "identity", text);
    if (st != KL_OK) {
        say(err, err_len, path, strerror(errno));
        return st;
    }
    for (size_t i = 0; i < n; i++) {
        d->opened[groups[i]] = true;
    }
    return KL_OK;
}

/* ---- shredding a replica ---- */

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *at)
{
    (void)st;
    (void)type;
    (void)at;
    return remove(path);
}

static bool left_path(char path[PATH_LEN], const char *dir, uint16_t group)
{
    char name[16];

    (void)snprintf(name, sizeof name, "left-g%u", (unsigned)group);
    return join_path(path, dir, name);
}

enum kl_status kl_datadir_note_left(const char *dir, uint16_t group,
                                    const struct kl_datadir_left *left)
{
    char text[LINE_MAX_LEN];
    char path[PATH_LEN];

    (void)snprintf(text, sizeof text, "term %llu\nindex %llu\ngeneration %llu\n",
                   (unsigned long long)left->term, (unsigned long long)left->index,
                   (unsigned long long)left->generation);
    return left_path(path, dir, group) ? write_file(dir, strrchr(path, '/') + 1, text) : KL_IO;
}

static bool take_number(const char **text, const char *key, uint64_t *out)
{
    char value[LINE_MAX_LEN];

    return take_line(text, key, value) && kl_number_parse(value, 0, UINT64_MAX, out) == KL_OK;
}

enum kl_status kl_datadir_read_left(const char *dir, uint16_t group, struct kl_datadir_left *out)
{
    struct kl_datadir_left left;
    char text[LINE_MAX_LEN];
    char path[PATH_LEN];
    const char *at = text;

    if (!left_path(path, dir, group) || (access(path, F_OK) != 0 && errno == ENOENT)) {
        return KL_NOT_FOUND;
    }
    if (kl_datadir_note_read(dir, strrchr(path, '/') + 1, text, sizeof text) != KL_OK ||
        !take_number(&at, "term", &left.term) || !take_number(&at, "index", &left.index) ||
        !take_number(&at, "generation", &left.generation) || *at != 0) {
        return KL_CORRUPT;
    }
    *out = left;
    return KL_OK;
}

static enum kl_status forget_group(const char *dir, uint16_t group, char *err, size_t err_len)
{
    char path[PATH_LEN];
    char text[IDENTITY_MAX];
    char line[16];
    const size_t len = (size_t)snprintf(line, sizeof line, "\ngroup %u\n", (unsigned)group);
    enum kl_status st = load_identity(dir, path, text, err, err_len);
    char *at = st == KL_OK ? strstr(text, line) : NULL;

    if (at != NULL) {
        memmove(at + 1, at + len, strlen(at + len) + 1);
        st = write_file(dir, "identity", text);
        if (st != KL_OK) {
            say(err, err_len, path, strerror(errno));
        }
    }
    return st;
}

enum kl_status kl_datadir_shred_group(const char *dir, struct kl_datadir *d, uint16_t group,
                                      char *err, size_t err_len)
{
    char path[PATH_LEN];
    char name[16];
    const enum kl_status st = d->opened[group] ? forget_group(dir, group, err, err_len) : KL_OK;

    if (st != KL_OK) {
        return st;
    }
    d->opened[group] = d->guest[group] = false;
    (void)snprintf(name, sizeof name, "g%u", (unsigned)group);
    if (exists_below(dir, name) &&
        (!join_path(path, dir, name) || nftw(path, remove_one, 16, FTW_DEPTH | FTW_PHYS) != 0 ||
         !kl_os_sync_dir(dir))) {
        say(err, err_len, path, strerror(errno));
        return KL_IO;
    }
    return KL_OK;
}

/* Returns true if the name consists of the prefix and a decimal number. */
static bool is_numbered(const char *name, const char *prefix)
{
    const size_t n = strlen(prefix);
    uint64_t number;

    return strncmp(name, prefix, n) == 0 &&
           kl_number_parse(name + n, 0, UINT64_MAX, &number) == KL_OK;
}

enum kl_status kl_datadir_shred_copies(const char *dir, char *err, size_t err_len)
{
    enum kl_status st = KL_OK;
    const struct dirent *e;
    DIR *d = opendir(dir);

    if (d == NULL) {
        say(err, err_len, dir, strerror(errno));
        return KL_IO;
    }
    while ((e = readdir(d)) != NULL) {
        const bool group = is_numbered(e->d_name, "g");
        char name[sizeof e->d_name + sizeof "/look"];
        char path[PATH_LEN];

        (void)snprintf(name, sizeof name, "%s%s", e->d_name, group ? "/look" : "");
        if ((group || is_numbered(name, "recover-")) && exists_below(dir, name) &&
            (!join_path(path, dir, name) ||
             nftw(path, remove_one, 16, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) != 0 ||
             !kl_os_sync_parent(path))) {
            say(err, err_len, path, strerror(errno));
            st = KL_IO;
        }
    }
    (void)closedir(d);
    return st;
}

/* ---- filling a data directory from a backup ---- */

/* Returns true for directory entries that a restore neither counts as content nor deletes: the
 * lock, the provisional identity (deleted last), and the lost+found of a dedicated file system. */
static bool may_be_there(const char *name)
{
    return strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || strcmp(name, "lock") == 0 ||
           strcmp(name, unfinished) == 0 || strcmp(name, "lost+found") == 0;
}

/* With `empty`, deletes the contents of the directory. Without it, returns KL_ALREADY_EXISTS if
 * there are any. Entries accepted by may_be_there() are ignored. */
static enum kl_status look_inside(const char *dir, bool empty, char *err, size_t err_len)
{
    enum kl_status st = KL_OK;
    const struct dirent *e;
    char path[PATH_LEN];
    DIR *d = opendir(dir);

    if (d == NULL) {
        say(err, err_len, dir, strerror(errno));
        return KL_IO;
    }
    while (st == KL_OK && (e = readdir(d)) != NULL) {
        if (may_be_there(e->d_name)) {
            continue;
        }
        if (!empty) {
            say(err, err_len, dir,
                "the data directory is not empty; move it away first, and keep it until the "
                "cluster is healthy");
            st = KL_ALREADY_EXISTS;
        } else if (!join_path(path, dir, e->d_name) ||
                   nftw(path, remove_one, 16, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) != 0) {
            say(err, err_len, dir, strerror(errno));
            st = KL_IO;
        }
    }
    (void)closedir(d);
    return st;
}

static enum kl_status begin_to_fill(const char *dir, const char *text, char *err, size_t err_len)
{
    enum kl_status st = look_inside(dir, is_unfinished(dir), err, err_len);

    if (st == KL_OK && write_file(dir, unfinished, text) != KL_OK) {
        st = errno == ENOSPC ? KL_NO_SPACE : KL_IO;
        say(err, err_len, dir, strerror(errno));
    }
    return st;
}

enum kl_status kl_datadir_fill(const char *dir, const char *cluster, uint64_t node_id,
                               const uint16_t *groups, size_t n, const struct kl_entropy *entropy,
                               struct kl_datadir *out, char *err, size_t err_len)
{
    struct kl_datadir d = {.lock_fd = -1};
    char text[IDENTITY_MAX];
    size_t len;
    enum kl_status st = entropy->fill(entropy->ctx, d.uuid, sizeof d.uuid);

    if (st != KL_OK) {
        say(err, err_len, dir, "cannot get random bytes for the data directory's id");
        return st;
    }
    if (mkdir(dir, 0700) != 0 && errno != EEXIST) {
        say(err, err_len, dir, strerror(errno));
        return KL_IO;
    }
    st = is_unfinished(dir) ? KL_OK : look_inside(dir, false, err, err_len);
    st = st == KL_OK ? take_lock(dir, &d.lock_fd, err, err_len) : st;
    if (st != KL_OK) {
        return st;
    }
    identity_text(cluster, node_id, d.uuid, false, text);
    len = strlen(text);
    for (size_t i = 0; i < n; i++) {
        len += (size_t)snprintf(text + len, sizeof text - len, "group %u\n", (unsigned)groups[i]);
        d.opened[groups[i]] = true;
    }
    st = begin_to_fill(dir, text, err, err_len);
    if (st != KL_OK) {
        if (st != KL_ALREADY_EXISTS) {
            kl_datadir_unfill(dir);
        }
        kl_datadir_close(&d);
        return st;
    }
    *out = d;
    return KL_OK;
}

static bool sync_file_system(const char *dir)
{
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool ok = fd >= 0 && syncfs(fd) == 0;

    if (fd >= 0) {
        (void)close(fd);
    }
    return ok;
}

enum kl_status kl_datadir_filled(const char *dir, char *err, size_t err_len)
{
    char from[PATH_LEN];
    char to[PATH_LEN];
    char above[PATH_LEN];

    if (!join_path(from, dir, unfinished) || !join_path(to, dir, "identity") ||
        !join_path(above, dir, "..")) {
        say(err, err_len, dir, "path too long");
        return KL_IO;
    }
    /* EACCES on the parent directory is harmless: without access to it, this process did not create
     * the data directory there. */
    if (!sync_file_system(dir) || rename(from, to) != 0 || !kl_os_sync_dir(dir) ||
        (!kl_os_sync_dir(above) && errno != EACCES)) {
        say(err, err_len, dir, strerror(errno));
        return KL_IO;
    }
    return KL_OK;
}

void kl_datadir_unfill(const char *dir)
{
    char err[PATH_LEN + 128];
    char path[PATH_LEN];

    if (look_inside(dir, true, err, sizeof err) == KL_OK) {
        if (join_path(path, dir, unfinished)) {
            (void)unlink(path);
        }
        if (join_path(path, dir, "lock")) {
            (void)unlink(path);
        }
    }
}
