/*
 * Writes the backup of a whole vault to a file, whose format is in common/formats/archive.h.
 *
 * An unfinished backup is in PATH.part, and its checkpoint is in PATH.part.at. The checkpoint holds
 * the number of bytes of PATH.part that are durable (8 bytes, big-endian), their SHA-256, and the
 * cursor for the next page. It is rewritten after every SAVE_BYTES, and when a call ends before the
 * backup is complete. Data that a crash leaves beyond the checkpoint is discarded.
 * common/fs/work_file.h says when the partial file has another name.
 */
#include "client/lib/backup/backup.h"

#include "client/lib/client.h"
#include "common/fs/files.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    PATIENCE_MS = 600000,
    CURSOR_MAX = 4096,
    SUM_LEN = 32,
    AT_LEN = 8 + SUM_LEN, /* bytes before the cursor in PATH.part.at */
    SAVE_BYTES = 16 << 20,
    CHUNK_LEN = 1 << 20, /* bytes per read when the partial file is hashed again */
    /* The number of times that a backup may start. It restarts when every node that held its
     * snapshot has restarted, so more starts than this point to another problem. */
    BEGINNINGS_MAX = 3,
};

/* ---- results ---- */

struct block { /* a public result and its strings, in one allocation */
    struct kluis_backup backup;
    struct kl_backup_sum sum;
};

void kluis_backup_free(struct kluis_backup *backup)
{
    kl_free(backup);
}

enum kl_status kl_backup_out(const struct kl_backup_sum *sum, struct kluis_backup **out)
{
    struct block *b;

    if (out == NULL) {
        return KL_OK;
    }
    b = kl_calloc(1, sizeof *b);
    if (b == NULL) {
        return KL_NO_MEMORY;
    }
    b->sum = *sum;
    b->backup = (struct kluis_backup){.vault = b->sum.vault,
                                      .index = sum->index,
                                      .time_ms = sum->time_ms,
                                      .objects = sum->objects,
                                      .versions = sum->versions,
                                      .bytes = sum->bytes,
                                      .resumed = sum->resumed,
                                      .vault_created_ms = sum->vault_created_ms,
                                      .vault_id = b->sum.vault_id,
                                      .cluster_identity = b->sum.cluster_identity,
                                      .scheduled = sum->scheduled,
                                      .every_ms = sum->every_ms,
                                      .keep = sum->keep};
    *out = &b->backup;
    return KL_OK;
}

/* ---- retrying ---- */

void kl_patience_new(struct kl_patience *p, const struct kluis_client *client,
                     const struct kluis_backup_options *options)
{
    p->waits = !client->no_wait;
    p->served = false;
    p->ms = options == NULL || options->patience_ms == 0 ? PATIENCE_MS : options->patience_ms;
    p->since_ms = kl_os_monotonic_us() / 1000;
}

bool kl_patience_again(struct kl_patience *p, enum kl_status st)
{
    if (st == KL_OK) {
        p->since_ms = kl_os_monotonic_us() / 1000;
        p->served = true;
        return false;
    }
    return p->waits && p->served && kl_status_info(st)->retry_safe &&
           kl_os_monotonic_us() / 1000 - p->since_ms < p->ms;
}

/* ---- files ---- */

enum kl_status kl_file_failed(const char *path)
{
    kl_client_explain("%s: %s", path, strerror(errno));
    return KL_IO;
}

static bool write_at(int fd, const void *from, size_t n, uint64_t at)
{
    const uint8_t *p = from;

    while (n != 0) {
        ssize_t put = pwrite(fd, p, n, (off_t)at);

        if (put < 0 && errno == EINTR) {
            continue;
        }
        if (put <= 0) {
            errno = put == 0 ? ENOSPC : errno;
            return false;
        }
        p += put;
        n -= (size_t)put;
        at += (uint64_t)put;
    }
    return true;
}

ssize_t kl_file_read_at(int fd, void *to, size_t n, uint64_t at)
{
    uint8_t *p = to;
    size_t got = 0;

    while (got < n) {
        ssize_t r = pread(fd, p + got, n - got, (off_t)(at + got));

        if (r < 0 && errno == EINTR) {
            continue;
        }
        if (r < 0) {
            return -1;
        }
        if (r == 0) {
            break;
        }
        got += (size_t)r;
    }
    return (ssize_t)got;
}

/* ---- writing a backup ---- */

struct making {
    char target[PATH_MAX]; /* `path` after following symbolic links */
    struct kluis_client *client;
    const char *vault;
    const char *path;
    const struct kluis_backup_options *options;
    struct kl_patience patience;
    struct kl_work_file part;         /* PATH.part */
    char at[PATH_MAX + sizeof ".at"]; /* the path PATH.part.at */
    EVP_MD_CTX *md;                   /* the running SHA-256 of PATH.part */
    uint64_t saved;                   /* bytes of PATH.part that the checkpoint covers */
    unsigned beginnings;
    bool begun; /* This call made the cluster keep a snapshot, which `head` identifies. */
    uint8_t head[KL_ARCHIVE_HEAD_LEN];
    struct kl_buf cursor;
    struct kl_backup_sum sum;
};

/* Starts the checksum again. Updating it takes no lock in OpenSSL, unlike the other steps. */
static enum kl_status restart_digest(struct making *m)
{
    bool ok;

    kl_fork_block();
    m->md = m->md == NULL ? EVP_MD_CTX_new() : m->md;
    ok = m->md != NULL && EVP_DigestInit_ex(m->md, EVP_sha256(), NULL) == 1;
    kl_fork_unblock();
    return ok ? KL_OK : KL_CRYPTO;
}

static enum kl_status append(struct making *m, struct kl_bytes parts)
{
    if (!write_at(m->part.fd, parts.ptr, parts.len, m->sum.bytes)) {
        return kl_file_failed(m->part.path);
    }
    m->sum.bytes += parts.len;
    return EVP_DigestUpdate(m->md, parts.ptr, parts.len) == 1 ? KL_OK : KL_CRYPTO;
}

static bool digest(const struct making *m, uint8_t out[SUM_LEN])
{
    EVP_MD_CTX *md;
    bool ok;

    kl_fork_block();
    md = EVP_MD_CTX_new();
    ok = md != NULL && EVP_MD_CTX_copy_ex(md, m->md) == 1 && EVP_DigestFinal_ex(md, out, NULL) == 1;
    EVP_MD_CTX_free(md);
    kl_fork_unblock();
    return ok;
}

/* Syncs the partial file and writes a checkpoint, from which a later call can resume. */
static enum kl_status save(struct making *m)
{
    uint8_t at[AT_LEN];
    int fd;
    bool ok;

    if (!m->part.locked) {
        return KL_OK; /* A later call could not tell whether this one is still running. */
    }
    if (!kl_os_sync_file(m->part.fd)) {
        return kl_file_failed(m->part.path);
    }
    kl_put_be64(at, m->sum.bytes);
    if (!digest(m, at + 8)) {
        return KL_CRYPTO;
    }
    fd = open(m->at, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd < 0 && kl_file_is_fixed(errno)) {
        return KL_OK; /* The backup can continue without a newer checkpoint. */
    }
    ok = fd >= 0 && write_at(fd, at, sizeof at, 0) &&
         write_at(fd, m->cursor.ptr, m->cursor.len, sizeof at);
    if (fd >= 0) {
        (void)close(fd);
    }
    m->saved = m->sum.bytes;
    return ok ? KL_OK : kl_file_failed(m->at);
}

/* Returns true if the partial file matches the checkpoint's hash. Reading the file also restores
 * the running hash in m->md. */
static bool is_as_left(struct making *m, const uint8_t sum[SUM_LEN])
{
    struct kl_buf chunk = KL_BUF(CHUNK_LEN);
    uint8_t found[SUM_LEN];
    uint8_t *p = NULL;
    bool ok = kl_buf_grow(&chunk, CHUNK_LEN, &p) == KL_OK;

    for (uint64_t at = 0; ok && at < m->sum.bytes; at += CHUNK_LEN) {
        const uint64_t left = m->sum.bytes - at;
        const size_t n = left < CHUNK_LEN ? (size_t)left : CHUNK_LEN;

        ok = kl_file_read_at(m->part.fd, p, n, at) == (ssize_t)n &&
             EVP_DigestUpdate(m->md, p, n) == 1;
    }
    kl_buf_wipe(&chunk);
    return ok && digest(m, found) && memcmp(found, sum, SUM_LEN) == 0; /* not secret */
}

/* Loads the checkpoint of an earlier call. Returns false if there is no usable checkpoint. */
static bool find_rest(struct making *m)
{
    uint8_t at[AT_LEN + CURSOR_MAX];
    const int fd = open(m->at, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    const ssize_t n = fd < 0 ? -1 : kl_file_read_at(fd, at, sizeof at, 0);
    struct stat st;

    if (fd >= 0) {
        (void)close(fd);
    }
    if (n <= AT_LEN || fstat(m->part.fd, &st) != 0) {
        return false;
    }
    m->sum.bytes = m->saved = kl_get_be64(at);
    return m->sum.bytes >= KL_ARCHIVE_HEAD_LEN && m->sum.bytes <= (uint64_t)st.st_size &&
           kl_file_read_at(m->part.fd, m->head, sizeof m->head, 0) == sizeof m->head &&
           is_as_left(m, at + 8) &&
           kl_buf_put(&m->cursor, at + AT_LEN, (size_t)n - AT_LEN) == KL_OK;
}

static enum kl_status begin(struct making *m)
{
    Kluis__V1__BackupBeginRequest message = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Backups, Begin), m->vault, 0};
    ProtobufCMessage *answer = NULL;
    const Kluis__V1__BackupBeginResponse *r;
    enum kl_status st;

    m->beginnings++;
    message.vault = kl_pb_text(m->vault);
    do {
        st = kl_ask(m->client, &ask, &message, &answer);
    } while (st != KL_EXHAUSTED && kl_patience_again(&m->patience, st));
    if (st != KL_OK) {
        return st;
    }
    r = (const Kluis__V1__BackupBeginResponse *)answer;
    if (r->head.len != sizeof m->head || r->cursor.len == 0 || r->cursor.len > CURSOR_MAX) {
        st = KL_PROTOCOL;
    } else {
        memcpy(m->head, r->head.data, sizeof m->head);
        m->begun = true;
        kl_buf_clear(&m->cursor);
        st = kl_buf_put(&m->cursor, r->cursor.data, r->cursor.len);
        m->sum.bytes = m->saved = 0;
        st = st == KL_OK ? restart_digest(m) : st;
        st = st == KL_OK ? append(m, kl_bytes_of(m->head, sizeof m->head)) : st;
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st;
}

static enum kl_status read_page(struct making *m, ProtobufCMessage **answer)
{
    Kluis__V1__BackupReadRequest message = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Backups, Read), m->vault, 0};
    enum kl_status st;

    message.vault = kl_pb_text(m->vault);
    message.head = kl_pb_bytes(m->head, sizeof m->head);
    message.cursor = kl_pb_bytes(m->cursor.ptr, m->cursor.len);
    do {
        st = kl_ask(m->client, &ask, &message, answer);
    } while (kl_patience_again(&m->patience, st) &&
             (st = kl_backup_stalled(m->options, &m->sum)) == KL_OK);
    return st;
}

static bool should_continue(const struct kluis_backup_options *o, const struct kl_backup_sum *sum)
{
    return o == NULL || o->progress == NULL ||
           o->progress(o->arg, sum->objects, sum->versions, sum->bytes);
}

enum kl_status kl_backup_stalled(const struct kluis_backup_options *options,
                                 const struct kl_backup_sum *sum)
{
    if (should_continue(options, sum)) {
        return KL_OK;
    }
    kl_client_explain("the operation was stopped by the caller; repeat the same call to resume it");
    return KL_CANCELLED;
}

enum kl_status kl_backup_progress(const struct kluis_backup_options *options,
                                  const struct kl_backup_sum *sum)
{
    kl_failure_clear();
    return kl_backup_stalled(options, sum);
}

/* Fetches the next page and appends it to the file. Sets *last after the final page. */
static enum kl_status take_page(struct making *m, bool *last)
{
    ProtobufCMessage *answer = NULL;
    const Kluis__V1__BackupReadResponse *r;
    enum kl_status st = read_page(m, &answer);

    if (st != KL_OK) {
        return st;
    }
    r = (const Kluis__V1__BackupReadResponse *)answer;
    kl_buf_clear(&m->cursor);
    st = r->cursor.len > CURSOR_MAX || r->parts.len == 0 ? KL_PROTOCOL : KL_OK;
    st = st == KL_OK ? kl_buf_put(&m->cursor, r->cursor.data, r->cursor.len) : st;
    st = st == KL_OK ? append(m, kl_bytes_of(r->parts.data, r->parts.len)) : st;
    if (st == KL_OK && m->sum.bytes - m->saved >= SAVE_BYTES) {
        st = save(m);
    }
    *last = r->cursor.len == 0;
    m->sum.objects = r->objects;
    m->sum.versions = r->versions;
    m->sum.vault_created_ms = r->vault_created_ms;
    if (r->vault_id.len == KL_ID_LEN && r->cluster_identity.len == KL_ID_LEN) {
        kl_hex_encode(r->vault_id.data, KL_ID_LEN, m->sum.vault_id);
        kl_hex_encode(r->cluster_identity.data, KL_ID_LEN, m->sum.cluster_identity);
        m->sum.scheduled = r->scheduled;
        m->sum.every_ms = r->every_ms;
        m->sum.keep = r->keep;
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st == KL_OK && !*last ? kl_backup_progress(m->options, &m->sum) : st;
}

/*
 * Lets the cluster release the backup's snapshot, which it otherwise does within an hour. Unless
 * the backup is cancelled, the cluster also records that the vault was backed up.
 */
static enum kl_status end(struct making *m, bool cancelled)
{
    Kluis__V1__BackupEndRequest message = KLUIS__V1__BACKUP_END_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Backups, End), m->vault, 0};
    ProtobufCMessage *answer = NULL;
    enum kl_status st;

    message.vault = kl_pb_text(m->vault);
    *(cancelled ? &message.cancelled_head : &message.head) = kl_pb_bytes(m->head, sizeof m->head);
    st = kl_ask(m->client, &ask, &message, &answer);
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st;
}

static enum kl_status taken(const char *path)
{
    kl_client_explain("the file %s already exists", path);
    return KL_ALREADY_EXISTS;
}

/* Gives the finished file its final name. */
static enum kl_status publish(struct making *m)
{
    const bool replace = m->options != NULL && m->options->replace;
    const off_t len = (off_t)m->sum.bytes;

    if ((lseek(m->part.fd, 0, SEEK_END) != len && ftruncate(m->part.fd, len) != 0) ||
        !kl_os_sync_file(m->part.fd)) {
        return kl_file_failed(m->part.path);
    }
    if (replace ? rename(m->part.path, m->path) != 0 : !kl_os_rename_new(m->part.path, m->path)) {
        return errno == EEXIST ? taken(m->path) : kl_file_failed(m->path);
    }
    (void)unlink(m->at);
    (void)kl_os_sync_parent(m->path);
    return KL_OK;
}

/* Fails if PATH.part holds something other than a backup, so an unrelated file is not
 * overwritten. */
static enum kl_status check_part(const struct making *m)
{
    uint8_t magic[8];
    const ssize_t n = kl_file_read_at(m->part.fd, magic, sizeof magic, 0);

    if (n < 0) {
        return kl_file_failed(m->part.path);
    }
    if (n != 0 && (n < 8 || memcmp(magic, KL_ARCHIVE_MAGIC, 8) != 0)) { /* not secret */
        kl_client_explain(
            "%s exists and is not a partial backup; move it away or choose another file name",
            m->part.path);
        return KL_ALREADY_EXISTS;
    }
    return KL_OK;
}

/* Opens the file that name_part() has named, or its substitute. */
static enum kl_status lock_part(struct making *m)
{
    struct kl_work_file part;

    if (kl_work_file_open(m->part.path, KL_WORK_RESUME, &part)) {
        m->part = part;
        (void)snprintf(m->at, sizeof m->at, "%s.at", part.path);
        return check_part(m);
    }
    if (errno != EWOULDBLOCK) {
        return kl_file_failed(part.path);
    }
    kl_client_explain("%s is being written by another backup", part.path);
    return KL_ALREADY_EXISTS;
}

/* Follows symbolic links in the path, and places the partial file next to the target. */
static enum kl_status name_part(struct making *m)
{
    const enum kl_link link = kl_link_follow(m->path, m->target);

    if (link != KL_LINK_OK) {
        kl_client_explain("%s: %s", m->target, kl_link_problem(link));
        return KL_IO;
    }
    m->path = m->target;
    if (snprintf(m->part.path, PATH_MAX, "%s.part", m->path) >= PATH_MAX) {
        errno = ENAMETOOLONG;
        return kl_file_failed(m->path);
    }
    return KL_OK;
}

static enum kl_status open_part(struct making *m)
{
    enum kl_status named;
    struct stat st;

    if ((m->options == NULL || !m->options->replace) && lstat(m->path, &st) == 0) {
        return taken(m->path);
    }
    if (stat(m->path, &st) == 0 && !S_ISREG(st.st_mode)) {
        kl_client_explain("%s is not a regular file, so the backup cannot replace it", m->path);
        return KL_ALREADY_EXISTS;
    }
    named = name_part(m);
    return named == KL_OK ? lock_part(m) : named;
}

/* Returns true if this error means that the checkpoint of an earlier call can no longer be used. */
static bool is_stale(enum kl_status st)
{
    return st == KL_NOT_FOUND || st == KL_INVALID_ARGUMENT || st == KL_BLOB_GEOGRAPHY ||
           st == KL_BLOB_TAMPERED || st == KL_BLOB_FORMAT || st == KL_BLOB_MALFORMED;
}

/* Releases the snapshot of a failed backup that cannot be resumed, and preserves the error
 * details. */
static void release_unusable(struct making *m)
{
    if (m->begun) {
        const struct kl_failure why = *kl_failure_last();

        (void)end(m, true);
        *kl_failure_last() = why;
    }
}

static enum kl_status make(struct making *m)
{
    bool last = false;
    bool old = false;
    enum kl_status st = open_part(m);

    if (st != KL_OK) {
        return st;
    }
    old = find_rest(m);
    if (!old) {
        kl_buf_clear(&m->cursor);
        st = begin(m);
    }
    while (st == KL_OK && !last) {
        st = take_page(m, &last);
        /* Start over if the old checkpoint is unusable, or if every node that held the snapshot has
         * restarted. */
        if ((old && is_stale(st)) || (st == KL_NOT_FOUND && m->beginnings < BEGINNINGS_MAX)) {
            old = false;
            st = begin(m);
        }
    }
    if (st == KL_OK) {
        st = publish(m);
        if (st == KL_OK) {
            (void)end(m, false);
            kl_failure_clear();
            return st;
        }
    } else if (m->cursor.len != 0 && m->sum.bytes != 0 && st != KL_IO && save(m) != KL_OK) {
        m->saved = 0;
    }
    if (m->saved == 0) { /* Without a checkpoint, a later call must start over. */
        release_unusable(m);
        (void)unlink(m->at);
        (void)unlink(m->part.path);
    }
    return st;
}

static void making_done(struct making *m)
{
    if (m->part.fd >= 0) {
        (void)close(m->part.fd);
    }
    kl_fork_block();
    EVP_MD_CTX_free(m->md);
    kl_fork_unblock();
    kl_buf_wipe(&m->cursor);
}

static enum kl_status backup(struct kluis_client *client, const char *vault, const char *path,
                             const struct kluis_backup_options *options, struct kluis_backup **out)
{
    struct making m = {.client = client,
                       .vault = vault,
                       .path = path,
                       .options = options,
                       .part.fd = -1,
                       .cursor = KL_BUF(CURSOR_MAX)};
    enum kl_status st = kl_object_require(client, vault, "");

    st = st == KL_OK ? kl_require(path, "path") : st;
    if (st != KL_OK) {
        return st;
    }
    kl_patience_new(&m.patience, client, options);
    st = restart_digest(&m);
    st = st == KL_OK ? make(&m) : st;
    if (st == KL_OK) {
        kl_backup_head(m.head, &m.sum);
        m.sum.resumed = m.beginnings == 0;
        st = kl_backup_out(&m.sum, out);
    }
    making_done(&m);
    return st;
}

enum kluis_status kluis_vault_backup(struct kluis_client *client, const char *vault,
                                     const char *path, const struct kluis_backup_options *options,
                                     struct kluis_backup **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(backup(client, vault, path, options, out));
}

/* ---- cancelling a backup ---- */

static enum kl_status cancel(struct making *m)
{
    struct stat part;
    enum kl_status st = name_part(m);

    if (st != KL_OK || (lstat(m->part.path, &part) != 0 && errno == ENOENT)) {
        return st;
    }
    st = lock_part(m);
    if (st == KL_OK && kl_file_read_at(m->part.fd, m->head, sizeof m->head, 0) == sizeof m->head) {
        st = end(m, true);
    }
    if (st == KL_OK) {
        (void)unlink(m->at);
        (void)unlink(m->part.path);
    }
    return st;
}

enum kluis_status kluis_vault_backup_cancel(struct kluis_client *client, const char *vault,
                                            const char *path)
{
    KL_USE_CLIENT(client);
    struct making m = {
        .client = client, .vault = vault, .path = path, .part.fd = -1, .cursor = KL_BUF(0)};
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(path, "path") : st;
    st = st == KL_OK ? cancel(&m) : st;
    making_done(&m);
    return kl_finish(st);
}
