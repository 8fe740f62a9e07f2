/* Inspects and rewrites the log of a stopped group, for kluisd recover. */
#include "server/raft/log/offline.h"

#include "common/alloc.h"
#include "server/core/core.h"
#include "server/core/entry.h"
#include "server/raft/libraft/no_transport.h"
#include "server/raft/log/archived.h"
#include "server/raft/log/logdir.h"
#include "server/raft/snapshot/snapshot.h"
#include "server/runtime/log.h"
#include "server/store/kv.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <raft.h>
#include <raft/uv.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

enum { PATH_LEN = 1200, ERR_LEN = 2048, PIECE = 16 << 10, TICK_MS = 100, CACHE_BYTES = 1 << 20 };

/* A Raft log opened with its own event loop and no network. */
struct log {
    uv_loop_t loop;
    struct raft_io io;
    struct raft_uv_transport transport;
    bool loop_open, io_open;
    char *err;
    size_t err_len;
    char damage[ERR_LEN]; /* description of the damage that was cut off; "" = none */
    /* The data that libraft's storage has loaded. */
    raft_term term;
    raft_id vote;
    struct raft_snapshot *snapshot;
    raft_index start;
    struct raft_entry *entries;
    size_t entries_n;
    /* The results of the append and the snapshot write in progress. */
    bool appended;
    int append_status;
    bool put;
    int put_status;
};

static enum kl_status say(struct log *l, const char *what, int rv)
{
    (void)snprintf(l->err, l->err_len, "%s: %s%s%s", what, raft_strerror(rv),
                   l->io.errmsg[0] == 0 ? "" : ": ", l->io.errmsg);
    if (rv == RAFT_NOMEM) {
        return KL_NO_MEMORY;
    }
    return rv == RAFT_CORRUPT || rv == RAFT_MALFORMED ? KL_CORRUPT : KL_IO;
}

/* ---- unused libraft callbacks ---- */

static void no_tick(struct raft_io *io)
{
    (void)io;
}

static void no_receive(struct raft_io *io, struct raft_message *m)
{
    (void)io;
    (void)m;
}

/* ---- opening and closing ---- */

static void closed(struct raft_io *io)
{
    (void)io; /* the loop ends once its handles are closed */
}

static void loaded_free(struct log *l)
{
    void *batch = NULL;

    for (size_t i = 0; i < l->entries_n; i++) {
        if (l->entries[i].batch != batch) { /* Consecutive entries share one allocation. */
            batch = l->entries[i].batch;
            raft_free(batch);
        }
    }
    raft_free(l->entries);
    if (l->snapshot != NULL) {
        raft_configuration_close(&l->snapshot->configuration);
        for (unsigned i = 0; i < l->snapshot->n_bufs; i++) {
            raft_free(l->snapshot->bufs[i].base);
        }
        raft_free(l->snapshot->bufs);
        raft_free(l->snapshot);
    }
}

static void log_close(struct log *l)
{
    if (l->io_open) {
        l->io.close(&l->io, closed);
        (void)uv_run(&l->loop, UV_RUN_DEFAULT);
        raft_uv_close(&l->io);
    }
    if (l->loop_open) {
        (void)uv_loop_close(&l->loop);
    }
    loaded_free(l);
}

static enum kl_status log_open(struct log *l, const char *dir, uint64_t node_id, char *err,
                               size_t err_len)
{
    char path[PATH_LEN];
    enum kl_status st;
    int rv;

    memset(l, 0, sizeof *l);
    l->err = err;
    l->err_len = err_len;
    kl_no_transport(&l->transport);
    (void)snprintf(path, sizeof path, "%s/log", dir);
    if (access(path, F_OK) != 0) {
        (void)snprintf(err, err_len, "%s is missing", path);
        return KL_NOT_FOUND;
    }
    /* The other replicas are lost, so salvage as much of a damaged log as possible. */
    st = kl_logdir_rescue(dir, l->damage, sizeof l->damage);
    if (st != KL_OK && st != KL_CORRUPT) {
        (void)snprintf(err, err_len, "%s", l->damage);
        l->damage[0] = 0;
        return st;
    }
    if (uv_loop_init(&l->loop) != 0) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    l->loop_open = true;
    rv = raft_uv_init(&l->io, &l->loop, path, &l->transport);
    if (rv != 0) {
        return say(l, path, rv);
    }
    raft_uv_set_tracer(&l->io, NULL);
    /* libraft's automatic recovery would discard everything after a damaged segment, including
     * acknowledged entries. */
    raft_uv_set_auto_recovery(&l->io, false);
    rv = l->io.init(&l->io, node_id, "");
    if (rv != 0) {
        return say(l, path, rv);
    }
    l->io_open = true;
    rv =
        l->io.load(&l->io, &l->term, &l->vote, &l->snapshot, &l->start, &l->entries, &l->entries_n);
    return rv == 0 ? KL_OK : say(l, path, rv);
}

/* ---- a temporary copy for inspection ---- */

static enum kl_status failed(const char *path, char *err, size_t err_len)
{
    int code = errno;

    (void)snprintf(err, err_len, "%s: %s", path, strerror(code));
    return code == ENOSPC ? KL_NO_SPACE : KL_IO;
}

/* Copies a file sparsely, since an open segment consists mostly of zeros. */
static bool bytes_copy(int in, int out)
{
    static const uint8_t zeros[PIECE];
    uint8_t piece[PIECE];
    off_t at = 0;
    ssize_t n;

    while ((n = pread(in, piece, sizeof piece, at)) > 0) {
        if (memcmp(piece, zeros, (size_t)n) != 0 && pwrite(out, piece, (size_t)n, at) != n) {
            return false;
        }
        at += n;
    }
    return n == 0 && ftruncate(out, at) == 0;
}

/* Copies a file, or hard-links it if `share` is set. Linking is safe for all log files but open
 * segments, which libraft truncates and renames. */
static enum kl_status file_copy(const char *from, const char *to, bool share, char *err,
                                size_t err_len)
{
    enum kl_status st = KL_OK;
    int out = -1;
    int in;

    if (share && link(from, to) == 0) {
        return KL_OK;
    }
    in = open(from, O_RDONLY | O_CLOEXEC);
    if (in >= 0) {
        out = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    }
    if (out < 0 || !bytes_copy(in, out)) {
        st = failed(from, err, err_len);
    }
    if (in >= 0) {
        (void)close(in);
    }
    if (out >= 0) {
        (void)close(out);
    }
    return st;
}

/* Returns true if the file is never modified, so that a hard link can serve as a copy. This holds
 * for LevelDB tables and all log files but open segments. */
static bool is_constant(const char *part, const char *name)
{
    size_t n = strlen(name);

    return strcmp(part, "log") == 0 ? strncmp(name, "open-", 5) != 0
                                    : n > 4 && strcmp(name + n - 4, ".ldb") == 0;
}

/* Copies each file of DIR/PART into `to`, or deletes it if `to` is NULL. Subdirectories are
 * skipped. */
static enum kl_status each_file(const char *dir, const char *part, const char *to, char *err,
                                size_t err_len)
{
    char log[PATH_LEN];
    enum kl_status st = KL_OK;
    const struct dirent *e;
    struct stat s;
    DIR *d;

    (void)snprintf(log, sizeof log, "%s/%s", dir, part);
    d = opendir(log);
    if (d == NULL) {
        return failed(log, err, err_len);
    }
    while (st == KL_OK && (e = readdir(d)) != NULL) {
        char from[PATH_LEN + 256];
        char copy[PATH_LEN + 256];

        if (e->d_name[0] == '.') {
            continue;
        }
        (void)snprintf(from, sizeof from, "%s/%s", log, e->d_name);
        if (stat(from, &s) == 0 && S_ISDIR(s.st_mode)) {
            continue;
        }
        if (to == NULL) {
            st = unlink(from) == 0 ? KL_OK : failed(from, err, err_len);
        } else {
            (void)snprintf(copy, sizeof copy, "%s/%s", to, e->d_name);
            st = file_copy(from, copy, is_constant(part, e->d_name), err, err_len);
        }
    }
    (void)closedir(d);
    return st;
}

/* Removes the temporary copy, including one left by a killed process. */
static void copy_remove(const char *copy)
{
    static const char *const parts[] = {"log", "state/versions", "state"};
    char path[PATH_LEN];
    char err[ERR_LEN];

    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
        (void)each_file(copy, parts[i], NULL, err, sizeof err);
        (void)snprintf(path, sizeof path, "%s/%s", copy, parts[i]);
        (void)rmdir(path);
    }
    (void)snprintf(path, sizeof path, "%s/stored", copy);
    (void)unlink(path);
    (void)rmdir(copy);
}

/* Copies the directory DIR/PART to `to`, if it exists. */
static enum kl_status folder_copy(const char *dir, const char *part, const char *to, char *err,
                                  size_t err_len)
{
    char path[PATH_LEN + 64];

    (void)snprintf(path, sizeof path, "%s/%s", dir, part);
    if (access(path, F_OK) != 0) {
        return KL_OK;
    }
    return mkdir(to, 0700) == 0 ? each_file(dir, part, to, err, err_len) : failed(to, err, err_len);
}

static enum kl_status state_copy(const char *dir, const char *copy, char *err, size_t err_len)
{
    char path[PATH_LEN + 64];
    char versions[PATH_LEN + 64];
    const char *state = "state";
    enum kl_status st;

    (void)snprintf(path, sizeof path, "%s/state", dir);
    if (access(path, F_OK) != 0) {
        state = "state.old"; /* a crash interrupted the replacement of the store */
    }
    (void)snprintf(path, sizeof path, "%s/state", copy);
    st = folder_copy(dir, state, path, err, err_len);
    (void)snprintf(versions, sizeof versions, "%s/versions", state);
    (void)snprintf(path, sizeof path, "%s/state/versions", copy);
    return st == KL_OK ? folder_copy(dir, versions, path, err, err_len) : st;
}

static enum kl_status copy_make(const char *dir, const char *copy, char *err, size_t err_len)
{
    char from[PATH_LEN + sizeof "/stored"];
    char to[PATH_LEN + sizeof "/stored"];
    enum kl_status st;

    (void)snprintf(from, sizeof from, "%s/log", dir);
    if (access(from, F_OK) != 0) {
        (void)snprintf(err, err_len, "%s is missing", from);
        return KL_NOT_FOUND;
    }
    (void)snprintf(to, sizeof to, "%s/log", copy);
    copy_remove(copy);
    if (mkdir(copy, 0700) != 0 || mkdir(to, 0700) != 0) {
        return failed(copy, err, err_len);
    }
    st = each_file(dir, "log", to, err, err_len);
    if (st == KL_OK) {
        st = state_copy(dir, copy, err, err_len);
    }
    (void)snprintf(from, sizeof from, "%s/stored", dir);
    (void)snprintf(to, sizeof to, "%s/stored", copy);
    return st == KL_OK && access(from, F_OK) == 0 ? file_copy(from, to, true, err, err_len) : st;
}

/* Replaces the temporary copy's path in a message with the original path, since the copy is
 * deleted. */
static void name_original(char *text, const char *dir, const char *copy)
{
    char *at = strstr(text, copy);

    if (at != NULL) {
        const char *rest = at + strlen(copy);

        memmove(at + strlen(dir), rest, strlen(rest) + 1);
    }
}

/* ---- inspecting ---- */

static enum kl_status members_copy(struct log *l, const struct raft_configuration *conf,
                                   struct kl_offline_log *out)
{
    if (conf->n > KL_NODES_MAX) {
        (void)snprintf(l->err, l->err_len,
                       "the Raft log lists %u members, more than the limit of %d", conf->n,
                       KL_NODES_MAX);
        return KL_TOO_LARGE;
    }
    for (unsigned i = 0; i < conf->n; i++) {
        struct kl_offline_member *m = &out->members[out->members_n++];

        m->node_id = conf->servers[i].id;
        m->voter = conf->servers[i].role == RAFT_VOTER;
        (void)snprintf(m->address, sizeof m->address, "%s", conf->servers[i].address);
    }
    return KL_OK;
}

/* Reads the newest configuration, committed or not: Raft uses a configuration as soon as it is in
 * the log. */
static enum kl_status look_members(struct log *l, struct kl_offline_log *out)
{
    struct raft_configuration conf;
    enum kl_status st;

    for (size_t i = l->entries_n; i-- > 0;) {
        int rv;

        if (l->entries[i].type != RAFT_CHANGE) {
            continue;
        }
        rv = raft_configuration_decode(&l->entries[i].buf, &conf);
        if (rv != 0) {
            return say(l, "could not read a configuration in the Raft log", rv);
        }
        st = members_copy(l, &conf, out);
        raft_configuration_close(&conf);
        return st;
    }
    return l->snapshot == NULL ? KL_OK : members_copy(l, &l->snapshot->configuration, out);
}

static void look_entries(const struct log *l, struct kl_offline_log *out)
{
    struct kl_entry entry;

    if (l->snapshot != NULL) {
        out->last_term = l->snapshot->term;
        out->last_index = l->snapshot->index;
    }
    if (l->entries_n != 0) {
        out->last_term = l->entries[l->entries_n - 1].term;
        out->last_index = l->start + l->entries_n - 1;
    }
    /* If the metadata files are lost, the loaded term is 0, so use at least the last entry's
     * term. */
    out->term = l->term > out->last_term ? l->term : out->last_term;
    for (size_t i = l->entries_n; i-- > 0 && out->last_ms == 0;) {
        const struct raft_entry *e = &l->entries[i];

        if (e->type == RAFT_COMMAND &&
            kl_entry_parse(kl_bytes_of(e->buf.base, e->buf.len), &entry) == KL_OK) {
            out->last_ms = entry.time_ms;
        }
    }
}

/* Reads the store's applied index. With `flush`, also makes the store durable. */
static enum kl_status look_state(const char *dir, bool flush, struct kl_offline_log *out, char *err,
                                 size_t err_len)
{
    Kluis__Store__AppliedRecord *record = NULL;
    struct kl_kv_view store = {NULL, NULL};
    char path[PATH_LEN];
    char why[256] = "";
    struct kl_view view;
    enum kl_status st;

    (void)snprintf(path, sizeof path, "%s/state", dir);
    if (access(path, F_OK) != 0) {
        /* a crash interrupted the replacement of the store */
        (void)snprintf(path, sizeof path, "%s/state.old", dir);
    }
    if (access(path, F_OK) != 0) {
        (void)snprintf(err, err_len, "%s/state is missing", dir);
        return KL_NOT_FOUND;
    }
    st = kl_kv_leveldb_open(path, CACHE_BYTES, &store.kv, why, sizeof why);
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s: %s", path, why);
        return st;
    }
    view = kl_kv_view(&store);
    st = kl_core_applied(&view, NULL, &record);
    if (st == KL_OK) {
        out->applied_index = record->index;
        out->last_ms = record->time_ms > out->last_ms ? record->time_ms : out->last_ms;
    } else if (st == KL_NOT_FOUND) {
        st = KL_OK; /* nothing was ever applied */
    } else {
        (void)snprintf(err, err_len, "%s: %s", path, kl_status_info(st)->text);
    }
    if (st == KL_OK && flush) {
        st = kl_kv_flush(store.kv);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    kl_kv_close(store.kv);
    return st;
}

struct kl_offline_terms kl_offline_terms_of_state(const struct kl_offline_log *log,
                                                  const struct kl_logdir_mark *mark)
{
    struct kl_offline_terms t = {log->last_term, log->term};
    const struct {
        uint64_t index, term;
    } known[] = {{mark == NULL ? 0 : mark->settled, mark == NULL ? 0 : mark->settled_term},
                 {mark == NULL ? 0 : mark->applied, mark == NULL ? 0 : mark->applied_term}};

    if (mark != NULL && mark->term > t.at_most) {
        t.at_most = mark->term;
    }
    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        if (known[i].index != 0 && known[i].index <= log->applied_index &&
            known[i].term > t.at_least) {
            t.at_least = known[i].term;
        }
        if (known[i].index >= log->applied_index && known[i].term < t.at_most) {
            t.at_most = known[i].term;
        }
    }
    t.at_most = t.at_most < t.at_least ? t.at_least : t.at_most;
    return t;
}

/* Returns the bounds on the term of the store's last entry. log->applied_index must be set. */
static struct kl_offline_terms state_terms(const char *dir, const struct kl_offline_log *log)
{
    struct kl_logdir_mark mark;

    return kl_offline_terms_of_state(log, kl_logdir_mark_read(dir, &mark) ? &mark : NULL);
}

enum kl_status kl_offline_inspect(const char *dir, uint64_t node_id, struct kl_offline_log *out,
                                  char *err, size_t err_len)
{
    struct kl_offline_log found = {.archived = kl_archived_load(dir).progress.seen_ms != 0};
    char copy[PATH_LEN];
    struct log l;
    enum kl_status st;

    (void)snprintf(copy, sizeof copy, "%s/look", dir);
    st = copy_make(dir, copy, err, err_len);
    if (st != KL_OK) {
        copy_remove(copy);
        return st;
    }
    st = log_open(&l, copy, node_id, err, err_len);
    if (l.damage[0] != 0) {
        name_original(l.damage, dir, copy);
        kl_log(KL_LOG_WARN, "recover",
               "the log is damaged; only the entries before the damage are used damage=%s",
               l.damage);
    }
    if (st == KL_OK) {
        look_entries(&l, &found);
        st = look_members(&l, &found);
    }
    log_close(&l);
    if (st == KL_OK) {
        st = look_state(copy, false, &found, err, err_len);
    }
    copy_remove(copy);
    if (st != KL_OK) {
        name_original(err, dir, copy);
    }
    if (st == KL_OK && found.applied_index > found.last_index) {
        found.applied_term = state_terms(dir, &found).at_least;
    }
    if (st == KL_OK) {
        *out = found;
    }
    return st;
}

enum kl_status kl_offline_read(const char *dir,
                               enum kl_status (*fn)(void *arg, const struct kl_view *view),
                               void *arg, char *err, size_t err_len)
{
    struct kl_kv_view store = {NULL, NULL};
    char copy[PATH_LEN];
    char path[PATH_LEN + sizeof "/state"];
    enum kl_status st;

    (void)snprintf(copy, sizeof copy, "%s/look", dir);
    (void)snprintf(path, sizeof path, "%s/state", copy);
    st = copy_make(dir, copy, err, err_len);
    st = st == KL_OK ? kl_kv_leveldb_open(path, CACHE_BYTES, &store.kv, err, err_len) : st;
    if (st == KL_OK) {
        const struct kl_view view = kl_kv_view(&store);

        st = fn(arg, &view);
        (void)snprintf(err, err_len, "%s/state: %s", dir, kl_status_info(st)->text);
        kl_kv_close(store.kv);
    }
    copy_remove(copy);
    return st;
}

void kl_offline_tidy(const char *dir)
{
    char copy[PATH_LEN];

    (void)snprintf(copy, sizeof copy, "%s/look", dir);
    copy_remove(copy);
}

/* ---- taking over ---- */

static void on_appended(struct raft_io_append *req, int status)
{
    struct log *l = req->data;

    l->appended = true;
    l->append_status = status;
    uv_stop(&l->loop);
}

static enum kl_status append(struct log *l, const struct raft_entry *entries, unsigned n)
{
    struct raft_io_append req = {.data = l};
    int rv = l->io.append(&l->io, &req, entries, n, on_appended);

    if (rv != 0) {
        return say(l, "could not write the Raft log", rv);
    }
    while (!l->appended) {
        (void)uv_run(&l->loop, UV_RUN_DEFAULT);
    }
    return l->append_status == 0 ? KL_OK : say(l, "could not write the Raft log", l->append_status);
}

static void on_put(struct raft_io_snapshot_put *req, int status)
{
    struct log *l = req->data;

    l->put = true;
    l->put_status = status;
    uv_stop(&l->loop);
}

/*
 * Replaces the log with a snapshot at the store's applied index. This is needed when the store is
 * ahead of the log, having applied entries that only other nodes had stored. Nodes that replicate
 * from here start with this snapshot.
 *
 * The snapshot's term is that of the entry at its index, so a survivor that has the entry can
 * continue from it. If the term is unknown, the highest possible one is used. That is safe because
 * a leader of a later term had the entry, so no log holds a different entry of that term at this
 * index. A log may hold an uncommitted entry of an earlier term there, which must not be mistaken
 * for it.
 */
static enum kl_status put_state(struct log *l, const struct kl_offline_log *found, raft_term term)
{
    const struct kl_snapshot_ref ref = {found->applied_index, found->applied_index};
    uint8_t bytes[KL_SNAPSHOT_REF_LEN] __attribute__((aligned(8)));
    struct raft_buffer buf = {.base = bytes, .len = sizeof bytes};
    struct raft_snapshot snapshot = {.index = found->applied_index,
                                     .term = term,
                                     .configuration_index = found->applied_index,
                                     .bufs = &buf,
                                     .n_bufs = 1};
    struct raft_io_snapshot_put req = {.data = l};
    int rv = 0;

    kl_snapshot_write(&ref, bytes);
    raft_configuration_init(&snapshot.configuration);
    for (size_t i = 0; rv == 0 && i < found->members_n; i++) {
        rv = raft_configuration_add(&snapshot.configuration, found->members[i].node_id,
                                    found->members[i].address,
                                    found->members[i].voter ? RAFT_VOTER : RAFT_SPARE);
    }
    if (rv == 0) {
        rv = l->io.snapshot_put(&l->io, 0, &req, &snapshot, on_put);
    }
    while (rv == 0 && !l->put) {
        (void)uv_run(&l->loop, UV_RUN_DEFAULT);
    }
    raft_configuration_close(&snapshot.configuration);
    rv = rv == 0 ? l->put_status : rv;
    return rv == 0 ? KL_OK : say(l, "could not write a snapshot of the store", rv);
}

/* Prepares for entries of the new term: preserves a store that is ahead of the log, and deletes
 * DIR/stored, which describes the old log. */
static enum kl_status prepare_new_term(struct log *l, const char *dir, struct kl_offline_log *found,
                                       uint64_t new_term)
{
    enum kl_status st = KL_OK;

    if (l->term == 0) {
        /* the stored term is lost, so the new term is the only certain upper bound */
        found->term = new_term;
    }
    if (found->applied_index > found->last_index) {
        st = put_state(l, found, state_terms(dir, found).at_most);
    }
    if (st == KL_OK && kl_logdir_mark_forget(dir) != KL_OK) {
        (void)snprintf(l->err, l->err_len, "could not remove %s/stored", dir);
        st = KL_IO;
    }
    return st;
}

enum kl_status kl_offline_take_over(const char *dir, uint64_t node_id, uint64_t term,
                                    const char *address, struct kl_bytes entry, char *err,
                                    size_t err_len)
{
    struct raft_entry entries[2] = {{.term = term, .type = RAFT_CHANGE},
                                    {.term = term, .type = RAFT_COMMAND}};
    struct kl_offline_log found = {.term = 0};
    struct raft_configuration conf;
    struct log l;
    enum kl_status st;
    int rv;

    raft_configuration_init(&conf);
    st = log_open(&l, dir, node_id, err, err_len);
    if (st != KL_OK) {
        goto out;
    }
    if (term <= l.term) {
        (void)snprintf(err, err_len,
                       "the log has seen term %llu already; the new term must be higher",
                       (unsigned long long)l.term);
        st = KL_INVALID_ARGUMENT;
        goto out;
    }
    look_entries(&l, &found);
    st = look_members(&l, &found);
    /* The log is empty, so use this node as the only member. */
    if (st == KL_OK && found.members_n == 0) {
        found.members[found.members_n++] = (struct kl_offline_member){node_id, true, ""};
        (void)snprintf(found.members[0].address, sizeof found.members[0].address, "%s", address);
    }
    if (st == KL_OK) {
        st = look_state(dir, true, &found, err, err_len);
    }
    if (st != KL_OK) {
        goto out;
    }
    rv = raft_configuration_add(&conf, node_id, address, RAFT_VOTER);
    if (rv == 0) {
        rv = raft_configuration_encode(&conf, &entries[0].buf);
    }
    if (rv == 0) {
        entries[1].buf.base = raft_malloc(entry.len == 0 ? 8 : entry.len);
        entries[1].buf.len = entry.len;
        rv = entries[1].buf.base == NULL ? RAFT_NOMEM : 0;
    }
    if (rv == 0) {
        if (entry.len != 0) {
            memcpy(entries[1].buf.base, entry.ptr, entry.len);
        }
        rv = l.io.set_term(&l.io, term);
    }
    if (rv == 0) {
        rv = l.io.set_vote(&l.io, node_id);
    }
    if (rv == 0) {
        rv = l.io.start(&l.io, TICK_MS, no_tick, no_receive);
    }
    st = rv != 0 ? say(&l, "could not write the Raft log", rv) : KL_OK;
    if (st == KL_OK) {
        st = prepare_new_term(&l, dir, &found, term);
    }
    if (st == KL_OK) {
        st = append(&l, entries, entry.len == 0 ? 1 : 2);
    }
out:
    log_close(&l);
    raft_configuration_close(&conf);
    raft_free(entries[0].buf.base);
    raft_free(entries[1].buf.base);
    return st;
}
