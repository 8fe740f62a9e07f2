/* Implements spool.h. */
#include "client/cli/archive/spool.h"

#include "client/cli/util/util.h"
#include "common/hash.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/os/replace.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define CHAIN_FIELDS "{s:o,s:b,s:o}"
#define GROUP_FIELDS "{s:i,s:i,s:s,s:s,s:I,s:I,s:I,s:I,s:b}"

bool kl_cli_spool_failed(struct kl_why *why)
{
    return kl_explain(
        why, "cannot use a file in %s: %s; make room there, or set TMPDIR to another directory",
        kl_os_temporary_dir(), strerror(errno));
}

/* ---- the directory of a destination ---- */

static void name_directory(struct kl_cli_archiver *a)
{
    char cwd[PATH_MAX] = "";
    size_t len = strlen(a->destination);
    uint32_t hash = KL_HASH_START;
    struct stat shared;

    if (a->destination[0] != '/' && !kl_destination_is_remote(a->destination) &&
        getcwd(cwd, sizeof cwd) != NULL) {
        hash = kl_hash(kl_hash(hash, cwd, strlen(cwd)), "/", 1);
    }
    while (len > 1 && a->destination[len - 1] == '/') {
        len--;
    }
    a->place = hash = kl_hash(hash, a->destination, len);
    /* In a directory of its own, a service can get another user id at each start. */
    if (stat(kl_os_temporary_dir(), &shared) == 0 && (shared.st_mode & S_IWOTH) != 0) {
        hash ^= geteuid();
    }
    (void)snprintf(a->spool, sizeof a->spool, "%s/kluis-archive-%08x", kl_os_temporary_dir(), hash);
}

bool kl_cli_spool_open(struct kl_cli_archiver *a, bool *known, struct kl_why *why)
{
    struct stat info;
    size_t len = 0;
    int fd;

    name_directory(a);
    (void)mkdir(a->spool, 0700);
    a->spool_fd = open(a->spool, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (a->spool_fd < 0 || fstat(a->spool_fd, &info) != 0) {
        return kl_cli_spool_failed(why);
    }
    if (info.st_uid != geteuid()) {
        return kl_explain(
            why, "%s belongs to another user; remove it, or set TMPDIR to another directory",
            a->spool);
    }
    (void)flock(a->spool_fd, LOCK_SH); /* systemd-tmpfiles leaves a locked directory alone. */
    fd = openat(a->spool_fd, "marker", O_RDONLY | O_CLOEXEC);
    *known = fd >= 0 && kl_os_read_all(fd, a->id, sizeof a->id, &len) && len == sizeof a->id;
    if (fd >= 0) {
        (void)close(fd);
    }
    return true;
}

bool kl_cli_spool_remember(const struct kl_cli_archiver *a, struct kl_why *why)
{
    return kl_os_replace_at(a->spool_fd, "marker", kl_bytes_of(a->id, sizeof a->id)) ||
           kl_cli_spool_failed(why);
}

struct listing {
    struct kl_cli_archiver *archiver;
    void (*fn)(struct kl_cli_archiver *a, const char *folder);
};

static void take_folder(void *arg, const char *name, uint64_t bytes)
{
    const struct listing *l = arg;
    struct kl_archive_chain chain = {};
    char folder[KL_ARCHIVE_NAME_LEN];
    char *slash;

    (void)bytes;
    (void)snprintf(folder, sizeof folder, "%s", name);
    slash = strchr(folder, '+');
    if (slash != NULL) {
        *slash = '/';
    }
    if (kl_archive_parse_folder(folder, &chain)) {
        l->fn(l->archiver, chain.folder.text);
    }
}

void kl_cli_spool_list(struct kl_cli_archiver *a,
                       void (*fn)(struct kl_cli_archiver *a, const char *folder))
{
    struct listing listing = {a, fn};
    struct kl_why ignored;

    (void)kl_destination_list_folder(a->spool, "", take_folder, &listing, &ignored);
}

void kl_cli_spool_close(struct kl_cli_archiver *a)
{
    if (a->spool_fd >= 0) {
        (void)rmdir(a->spool);
        (void)close(a->spool_fd);
    }
}

/* ---- the files of a chain ---- */

static struct kl_cli_spool_path path_of(const struct kl_cli_chain *c, const char *prefix,
                                        uint64_t number)
{
    const char *folder = c->state.folder.text;
    const int cluster_len = (int)strcspn(folder, "/");
    struct kl_cli_spool_path path;

    (void)snprintf(path.text, sizeof path.text, "%s/%.*s+%.80s/%.8s%.0llu", c->archiver->spool,
                   cluster_len, folder, folder + cluster_len + 1, prefix,
                   (unsigned long long)number);
    return path;
}

struct kl_cli_spool_path kl_cli_spool_base(const struct kl_cli_chain *c, uint32_t group)
{
    return path_of(c, group == 0 ? "base-0" : "base-", group);
}

struct kl_cli_spool_path kl_cli_spool_file(const struct kl_cli_chain *c, uint64_t number)
{
    return path_of(c, number == 0 ? "0" : "", number);
}

bool kl_cli_spool_claim(struct kl_cli_chain *c, struct kl_why *why)
{
    const struct kl_cli_spool_path dir = path_of(c, "", 0);
    int error;

    (void)mkdir(dir.text, 0700);
    c->dir_fd = open(dir.text, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    /* A network file system cannot lock a directory. */
    if (c->dir_fd >= 0 && (flock(c->dir_fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK)) {
        return true;
    }
    error = errno;
    if (c->dir_fd >= 0) {
        (void)close(c->dir_fd);
        c->dir_fd = -1;
    }
    errno = error;
    return error == EWOULDBLOCK ? kl_explain(why, "another archiver on this machine extends it")
                                : kl_cli_spool_failed(why);
}

void kl_cli_spool_remove(const struct kl_cli_chain *c)
{
    (void)unlinkat(c->dir_fd, "state", 0);
    (void)kl_os_remove_tree(path_of(c, "", 0).text);
}

bool kl_cli_spool_append(struct kl_cli_chain *c, struct kl_bytes bytes, struct kl_why *why)
{
    const int fd = open(kl_cli_spool_file(c, c->last.number + 1).text,
                        O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    /* A failed write or a crash may have left further bytes. */
    const bool ok =
        (fd >= 0 && ftruncate(fd, (off_t)c->pending_bytes) == 0 && kl_os_write_all(fd, bytes)) ||
        kl_cli_spool_failed(why);

    if (fd >= 0) {
        (void)close(fd);
    }
    c->pending_bytes += ok ? bytes.len : 0;
    return ok;
}

/* ---- the state of a chain ---- */

#define NUMBER(name, member)                                                                       \
    {                                                                                              \
        name, offsetof(struct kl_cli_chain, member)                                                \
    }

/* The members of a chain that have 64 bits. */
static const struct {
    const char *name;
    size_t at;
} saved_numbers[] = {
    NUMBER("last.number", last.number),
    NUMBER("last.until", last.until_ms),
    NUMBER("last.cluster", last.cluster_ms),
    NUMBER("last.bytes", last.bytes),
    NUMBER("last.base_bytes", last.base_bytes),
    NUMBER("last.from", last.from_ms),
    NUMBER("last.newest", last.newest_ms),
    NUMBER("last.base_sum", last.base_sum),
    NUMBER("last.sum", last.sum),
    NUMBER("last.attempt", last.attempt),
    NUMBER("last.previous", last.previous_ms),
    NUMBER("pending", pending_bytes),
    NUMBER("from", from_ms),
    NUMBER("written", written_ms),
    NUMBER("bases", state.base_bytes),
    NUMBER("log", state.log_bytes),
};

static bool sync_file(const struct kl_cli_chain *c, uint64_t number)
{
    const int fd = open(kl_cli_spool_file(c, number).text, O_WRONLY | O_CLOEXEC);
    const bool ok = fd < 0 ? errno == ENOENT : fdatasync(fd) == 0;

    return (fd < 0 || close(fd) == 0) && ok;
}

static json_t *describe_group(const struct kl_cli_chain_group *g, uint32_t id)
{
    char read[2 * KL_ARCHIVE_MARK_LEN + 1];
    char filed[sizeof read];

    kl_hex_encode(g->read.bytes, sizeof g->read.bytes, read);
    kl_hex_encode(g->filed.bytes, sizeof g->filed.bytes, filed);
    return kl_cli_must(json_pack(GROUP_FIELDS, "id", (int)id, "phase", (int)g->phase, "read", read,
                                 "filed", filed, "covered", (json_int_t)g->covered_ms, "resumes",
                                 (json_int_t)g->resumes_ms, "base", (json_int_t)g->base_bytes,
                                 "sent", (json_int_t)g->base_sent, "confirmed", g->confirmed));
}

static int add_text(const char *text, size_t len, void *buf)
{
    kl_cli_add(buf, text, len);
    return 0;
}

bool kl_cli_spool_save(const struct kl_cli_chain *c, struct kl_why *why)
{
    json_t *numbers = kl_cli_must(json_object());
    json_t *groups = kl_cli_must(json_array());
    struct kl_buf text = KL_BUF(SIZE_MAX);
    json_t *state;
    bool ok;

    for (size_t i = 0; i < sizeof saved_numbers / sizeof saved_numbers[0]; i++) {
        json_int_t n;

        memcpy(&n, (const char *)c + saved_numbers[i].at, sizeof n);
        kl_cli_put(numbers, saved_numbers[i].name, kl_cli_must(json_integer(n)));
    }
    for (uint32_t id = 0; id < KL_GROUPS_MAX; id++) {
        if (c->groups[id].phase != KL_GROUP_ABSENT) {
            kl_cli_append(groups, describe_group(&c->groups[id], id));
        }
    }
    state = kl_cli_must(
        json_pack(CHAIN_FIELDS, "numbers", numbers, "closed", c->closed, "groups", groups));
    ok = (json_dump_callback(state, add_text, &text, JSON_COMPACT) == 0 &&
          sync_file(c, c->last.number) && sync_file(c, c->last.number + 1) &&
          kl_os_replace_at(c->dir_fd, "state", kl_buf_bytes(&text))) ||
         kl_cli_spool_failed(why);
    json_decref(state);
    kl_buf_wipe(&text);
    return ok;
}

static bool has_size(struct kl_cli_spool_path path, uint64_t at_least)
{
    struct stat info;

    return at_least == 0 || (stat(path.text, &info) == 0 && (uint64_t)info.st_size >= at_least);
}

static bool load_mark(const char *hex, struct kl_cli_mark *mark)
{
    uint8_t bytes[KL_ARCHIVE_MARK_LEN];

    return kl_hex_decode(hex, bytes, sizeof bytes) == KL_OK &&
           (bytes[0] == 0 || kl_cli_mark_take(kl_bytes_of(bytes, sizeof bytes), mark));
}

static bool load_group(struct kl_cli_chain *c, json_t *saved)
{
    const char *read = NULL;
    const char *filed = NULL;
    json_int_t n[4];
    struct kl_cli_chain_group *g;
    int id = 0;
    int phase = 0;
    int confirmed = 0;

    if (json_unpack(saved, GROUP_FIELDS, "id", &id, "phase", &phase, "read", &read, "filed", &filed,
                    "covered", &n[0], "resumes", &n[1], "base", &n[2], "sent", &n[3], "confirmed",
                    &confirmed) != 0 ||
        id < 0 || id >= KL_GROUPS_MAX || phase < 0 || phase > KL_GROUP_GONE) {
        return false;
    }
    g = &c->groups[id];
    *g = (struct kl_cli_chain_group){.phase = (enum kl_cli_chain_phase)phase,
                                     .covered_ms = (uint64_t)n[0],
                                     .resumes_ms = (uint64_t)n[1],
                                     .base_bytes = (uint64_t)n[2],
                                     .base_sent = (uint64_t)n[3],
                                     .confirmed = confirmed != 0};
    if (!load_mark(read, &g->read) || !load_mark(filed, &g->filed)) {
        return false;
    }
    if (phase == KL_GROUP_CAPTURED ||
        (phase == KL_GROUP_SENDING &&
         !has_size(kl_cli_spool_base(c, (uint32_t)id), g->base_bytes))) {
        kl_cli_chain_needs_base(c, (uint32_t)id);
    }
    return true;
}

bool kl_cli_spool_load(struct kl_cli_chain *c)
{
    json_t *state = json_load_file(path_of(c, "state", 0).text, 0, NULL);
    json_t *numbers = NULL;
    json_t *groups = NULL;
    int closed = 0;
    bool ok = json_unpack(state, CHAIN_FIELDS, "numbers", &numbers, "closed", &closed, "groups",
                          &groups) == 0;

    for (size_t i = 0; ok && i < sizeof saved_numbers / sizeof saved_numbers[0]; i++) {
        json_int_t n = 0;

        ok = json_unpack(numbers, "{s:I}", saved_numbers[i].name, &n) == 0;
        memcpy((char *)c + saved_numbers[i].at, &n, sizeof n);
    }
    c->closed = closed != 0;
    for (size_t i = 0; ok && i < json_array_size(groups); i++) {
        ok = load_group(c, json_array_get(groups, i));
    }
    json_decref(state);
    return ok && c->groups[0].phase == KL_GROUP_WHOLE &&
           has_size(kl_cli_spool_file(c, c->last.number + 1), c->pending_bytes);
}
