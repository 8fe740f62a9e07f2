/*
 * Appends lines to the audit file and maintains its hash chain, with the files PATH.key and
 * PATH.chain.
 */
#include "server/audit/file.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/audit/line.h"
#include "server/runtime/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    /* Room for a batch with hashes added. Short lines grow by the largest factor. */
    SEALED_LEN_MAX = 4 * KL_AUDIT_BATCH_MAX,
    LAST_LEN_MAX = KL_AUDIT_LINE_MAX + KL_CHAIN_TAIL_MAX,
    /* Maximum number of records by which PATH.chain may lag behind the log after a machine
     * crash. */
    BEHIND_MAX = 1 << 24,
    ERR_PATH_MAX = 1200,
};

/* ---- the chain's files ---- */

#define CHAIN_ADVICE                                                                               \
    "so the audit log's hash chain cannot continue; if logrotate has rotated this file, put back " \
    "its newest copy that is not empty, or else move "
static const char chain_missing[] = "the file is missing, " CHAIN_ADVICE
                                    "the audit log and its .key file away to start a new chain";
static const char chain_damaged[] = "the file is damaged, " CHAIN_ADVICE
                                    "it, the audit log and its .key file away to start a new chain";

static enum kl_status failed(enum kl_status st, char *err, size_t err_len, const char *path,
                             const char *suffix, const char *why)
{
    (void)snprintf(err, err_len, "%s%s: %s", path, suffix, why);
    return st;
}

static int open_beside(const char *path, const char *suffix, int flags)
{
    char name[PATH_MAX];
    int n = snprintf(name, sizeof name, "%s%s", path, suffix);

    if (n < 0 || (size_t)n >= sizeof name) {
        errno = ENAMETOOLONG;
        return -1;
    }
    return open(name, flags | O_CLOEXEC | O_NOCTTY | O_NOFOLLOW, 0600);
}

/* Generates the first key of the hash chain and writes it to PATH.key, which must not exist. */
static enum kl_status make_key(const char *path, uint8_t key[KL_CHAIN_KEY_LEN])
{
    char text[2 * KL_CHAIN_KEY_LEN + 2];
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, key, KL_CHAIN_KEY_LEN);
    int fd = st == KL_OK ? open_beside(path, ".key", O_WRONLY | O_CREAT | O_EXCL) : -1;

    if (fd < 0) {
        return st == KL_OK ? KL_IO : st;
    }
    kl_hex_encode(key, KL_CHAIN_KEY_LEN, text);
    text[sizeof text - 2] = '\n';
    st = write(fd, text, sizeof text - 1) == (ssize_t)sizeof text - 1 && fsync(fd) == 0 ? KL_OK
                                                                                        : KL_IO;
    kl_wipe(text, sizeof text);
    return close(fd) == 0 ? st : KL_IO;
}

/* Reads PATH.key, or returns KL_NOT_FOUND if it does not exist. */
static enum kl_status read_key(const char *path, uint8_t key[KL_CHAIN_KEY_LEN])
{
    char text[2 * KL_CHAIN_KEY_LEN + 1] = "";
    int fd = open_beside(path, ".key", O_RDONLY);
    ssize_t n;
    enum kl_status st;

    if (fd < 0) {
        return errno == ENOENT ? KL_NOT_FOUND : KL_IO;
    }
    n = read(fd, text, sizeof text - 1);
    st = n == (ssize_t)sizeof text - 1 && kl_hex_decode(text, key, KL_CHAIN_KEY_LEN) == KL_OK
             ? KL_OK
             : KL_CORRUPT;
    kl_wipe(text, sizeof text);
    (void)close(fd);
    return st;
}

static enum kl_status save(struct kl_audit_file *f)
{
    uint8_t saved[KL_CHAIN_SAVED_LEN];
    enum kl_status st = kl_chain_save(&f->chain, saved);

    if (st == KL_OK && pwrite(f->chain_fd, saved, sizeof saved, 0) != (ssize_t)sizeof saved) {
        st = KL_IO;
    }
    kl_wipe(saved, sizeof saved);
    return st;
}

/* Saves the number of each file's first record in PATH.chain. Only these numbers reveal that old
 * files were deleted before rotation would have removed them. */
static enum kl_status save_firsts(struct kl_audit_file *f)
{
    uint8_t out[sizeof f->firsts];

    for (size_t i = 0; i <= KL_AUDIT_FILES_MAX; i++) {
        kl_put_be64(out + 8 * i, f->firsts[i]);
    }
    return pwrite(f->chain_fd, out, sizeof out, KL_CHAIN_SAVED_LEN) == (ssize_t)sizeof out ? KL_OK
                                                                                           : KL_IO;
}

/* Forgets the existing files, so that the verifiable log starts with the next record. */
static enum kl_status begin_files(struct kl_audit_file *f)
{
    memset(f->firsts, 0, sizeof f->firsts);
    f->firsts[0] = f->chain.next;
    return save_firsts(f);
}

/* Returns the number of the last record in the rotated file that the next rotation deletes, or 0. */
static uint64_t last_to_drop(const struct kl_audit_file *f)
{
    char suffix[16], last[LAST_LEN_MAX];
    struct kl_trail old = {};
    struct stat s;
    size_t n;

    (void)snprintf(suffix, sizeof suffix, ".%u", f->trail.files_max);
    old.fd = f->chained && f->trail.files_max != 0
                 ? open_beside(f->trail.path, suffix, O_RDONLY | O_NONBLOCK)
                 : -1;
    if (old.fd < 0) {
        return 0;
    }
    old.size = fstat(old.fd, &s) == 0 ? (size_t)s.st_size : 0;
    n = kl_trail_last(&old, last, sizeof last);
    (void)close(old.fd);
    return kl_chain_number(kl_bytes_of(last, n));
}

/* Excludes the file that a rotation is about to delete from `firsts`. If another program rotates too,
 * it is not the file that `firsts` expects. A number beyond the chain's own belongs to an earlier
 * chain. */
static void announce_drop(struct kl_audit_file *f)
{
    const uint64_t dropped = last_to_drop(f);

    if (dropped == 0 || dropped >= f->chain.next) {
        return;
    }
    for (size_t i = 0; i <= KL_AUDIT_FILES_MAX; i++) {
        f->firsts[i] = f->firsts[i] == 0 || f->firsts[i] > dropped ? f->firsts[i] : dropped + 1;
    }
    (void)save_firsts(f); /* The process may be killed right after the deletion. */
}

static void rotate(struct kl_audit_file *f)
{
    const unsigned kept = f->trail.files_max;
    int lock;
    uint64_t before[KL_AUDIT_FILES_MAX + 1];

    if (!kl_trail_may_rotate(&f->trail)) {
        return;
    }
    lock = f->chained ? kl_rotation_lock(f->trail.path, LOCK_EX) : -1;
    /* A verifier is opening the files. One that hangs delays the rotation only for a while. */
    if (f->chained && lock < 0 && errno == EWOULDBLOCK &&
        f->trail.size < f->trail.file_max + f->trail.file_max / 2) {
        return;
    }
    memcpy(before, f->firsts, sizeof before);
    announce_drop(f);
    if (kl_trail_rotate(&f->trail)) {
        memmove(f->firsts + 1, f->firsts, kept * sizeof f->firsts[0]);
        memset(f->firsts + 1 + kept, 0, (KL_AUDIT_FILES_MAX - kept) * sizeof f->firsts[0]);
        f->firsts[0] = f->chain.next;
    } else {
        memcpy(f->firsts, before, sizeof before);
    }
    if (f->chained) {
        /* After a failure the next rotation saves them; until then verification reports a missing
         * start. */
        (void)save_firsts(f);
    }
    kl_rotation_unlock(lock);
}

/*
 * Starts a new hash chain, with a new key or with an existing PATH.key. If both the key and records
 * exist, PATH.chain was lost and the function fails: restarting would repeat record numbers and
 * hide a truncated end.
 */
static enum kl_status begin_chain(struct kl_audit_file *f, char *err, size_t err_len)
{
    const char *path = f->trail.path;
    uint8_t key[KL_CHAIN_KEY_LEN];
    enum kl_status st = read_key(path, key);

    if (st == KL_NOT_FOUND) {
        st = make_key(path, key);
    } else if (st == KL_OK && f->trail.size != 0) {
        return failed(KL_CORRUPT, err, err_len, path, ".chain", chain_missing);
    }
    if (st == KL_OK) {
        st = kl_chain_begin(&f->chain, key);
    }
    kl_wipe(key, sizeof key);
    if (st != KL_OK) {
        return failed(st, err, err_len, path, ".key",
                      st == KL_IO        ? strerrordesc_np(errno)
                      : st == KL_CORRUPT ? "the audit key must be 64 hex digits"
                                         : kl_status_info(st)->text);
    }
    f->chain_fd = open_beside(path, ".chain", O_RDWR | O_CREAT | O_EXCL);
    if (f->chain_fd < 0 || flock(f->chain_fd, LOCK_EX | LOCK_NB) != 0 || save(f) != KL_OK ||
        begin_files(f) != KL_OK || fsync(f->chain_fd) != 0) {
        return failed(KL_IO, err, err_len, path, ".chain", strerrordesc_np(errno));
    }
    return KL_OK;
}

/* Advances the chain past the file's last record, because after a crash the file may have records
 * that PATH.chain does not include. */
static enum kl_status catch_up(struct kl_audit_file *f)
{
    char last[LAST_LEN_MAX];
    const struct kl_bytes line = {(const uint8_t *)last,
                                  kl_trail_last(&f->trail, last, sizeof last)};
    const uint64_t number = kl_chain_number(line);
    const struct kl_chain before = f->chain;
    enum kl_status st;

    if (number < f->chain.next || number - f->chain.next > BEHIND_MAX) {
        return KL_OK;
    }
    st = kl_chain_forward(&f->chain, number);
    st = st == KL_OK ? kl_chain_check(&f->chain, line) : st;
    /* This node did not write that line; `kluis audit verify` will report it. */
    if (st == KL_CORRUPT) {
        f->chain = before;
        st = KL_OK;
    }
    return st;
}

static enum kl_status load_chain(struct kl_audit_file *f)
{
    uint8_t saved[KL_CHAIN_FILE_LEN];
    enum kl_status st = KL_CORRUPT;

    if (pread(f->chain_fd, saved, sizeof saved, 0) == (ssize_t)sizeof saved) {
        st = kl_chain_load(&f->chain, kl_bytes_of(saved, KL_CHAIN_SAVED_LEN));
    }
    for (size_t i = 0; st == KL_OK && i <= KL_AUDIT_FILES_MAX; i++) {
        f->firsts[i] = kl_get_be64(saved + KL_CHAIN_SAVED_LEN + 8 * i);
    }
    kl_wipe(saved, sizeof saved);
    return st;
}

static enum kl_status continue_chain(struct kl_audit_file *f, char *err, size_t err_len)
{
    const char *path = f->trail.path;
    enum kl_status st;

    if (flock(f->chain_fd, LOCK_EX | LOCK_NB) != 0) {
        return failed(KL_ALREADY_EXISTS, err, err_len, path, "",
                      "another process writes this audit log; give each node its own audit_file");
    }
    st = load_chain(f);
    st = st == KL_OK ? catch_up(f) : st;
    return st == KL_OK ? st
                       : failed(st, err, err_len, path, ".chain",
                                st == KL_CORRUPT ? chain_damaged : kl_status_info(st)->text);
}

static enum kl_status open_chain(struct kl_audit_file *f, char *err, size_t err_len)
{
    f->chain_fd = open_beside(f->trail.path, ".chain", O_RDWR);
    if (f->chain_fd >= 0) {
        return continue_chain(f, err, err_len);
    }
    return errno == ENOENT
               ? begin_chain(f, err, err_len)
               : failed(KL_IO, err, err_len, f->trail.path, ".chain", strerrordesc_np(errno));
}

enum kl_status kl_audit_check_chain(const char *path, char *err, size_t err_len)
{
    struct kl_audit_file f = {.chain_fd = open_beside(path, ".chain", O_RDWR)};
    uint8_t key[KL_CHAIN_KEY_LEN];
    char folder[PATH_MAX];
    enum kl_status st;
    struct stat s;

    if (f.chain_fd >= 0) {
        st = load_chain(&f);
        (void)close(f.chain_fd);
        kl_chain_close(&f.chain);
        return st == KL_OK ? st : failed(st, err, err_len, path, ".chain", chain_damaged);
    }
    if (errno != ENOENT) {
        return failed(KL_IO, err, err_len, path, ".chain", strerrordesc_np(errno));
    }
    (void)snprintf(folder, sizeof folder, "%s", path);
    if (access(dirname(folder), W_OK) != 0) {
        return failed(KL_IO, err, err_len, path, ".chain",
                      "the file cannot be created; let the node's user write to its directory");
    }
    st = read_key(path, key);
    kl_wipe(key, sizeof key);
    return st == KL_OK && stat(path, &s) == 0 && s.st_size != 0
               ? failed(KL_CORRUPT, err, err_len, path, ".chain", chain_missing)
               : KL_OK;
}

/* ---- the file ---- */

/* Rotates the file if audit_format has changed, so that a file never mixes formats. Returns true if
 * it was rotated. */
static bool part_formats(struct kl_audit_file *f)
{
    char last[LAST_LEN_MAX];
    const size_t n = kl_trail_last(&f->trail, last, sizeof last);

    return n != 0 && (kl_chain_number(kl_bytes_of(last, n)) != 0) != f->chained &&
           kl_trail_rotate(&f->trail);
}

enum kl_status kl_audit_file_open(struct kl_audit_file *f, const struct kl_audit_options *o,
                                  char *err, size_t err_len)
{
    const bool chained = o->format == KL_AUDIT_AZURE;
    bool parted;
    enum kl_status st;

    *f = (struct kl_audit_file){
        .chained = chained, .chain_fd = -1, .sealed = KL_BUF(SEALED_LEN_MAX)};
    st = kl_trail_open(&f->trail, o->path, o->file_max, o->files_max, chained);
    if (st != KL_OK) {
        return failed(st, err, err_len, o->path, "",
                      st == KL_TOO_LARGE   ? "the path of the audit file is too long"
                      : st == KL_NO_MEMORY ? "out of memory"
                                           : strerrordesc_np(errno));
    }
    parted = part_formats(f);
    st = chained ? open_chain(f, err, err_len) : KL_OK;
    if (st == KL_OK && chained && parted && begin_files(f) != KL_OK) {
        st = failed(KL_IO, err, err_len, o->path, ".chain", strerrordesc_np(errno));
    }
    return st;
}

static bool write_sealed(struct kl_audit_file *f, const char *lines, size_t n)
{
    struct kl_chain before = f->chain;
    bool ok = true;

    f->sealed.len = 0;
    for (size_t at = 0; ok && at < n;) {
        const char *end = memchr(lines + at, '\n', n - at);
        const size_t len = (size_t)(end - (lines + at)) + 1;

        ok = kl_chain_seal(&f->chain, kl_bytes_of(lines + at, len), &f->sealed) == KL_OK;
        at += len;
    }
    ok = ok && kl_trail_write(&f->trail, f->sealed.ptr, f->sealed.len);
    if (ok) {
        /* If this fails, the next start recovers the position from the audit file. */
        (void)save(f);
    } else {
        f->chain = before;
    }
    kl_wipe(&before, sizeof before);
    return ok;
}

static bool write_lines(struct kl_audit_file *f, const char *lines, size_t n)
{
    return f->chained ? write_sealed(f, lines, n) : kl_trail_write(&f->trail, lines, n);
}

/* Writes a line that makes searches report the records which another program has destroyed. Their
 * number is unknown, so it counts one, as after a crash. */
static void report_destroyed(struct kl_audit_file *f)
{
    kl_audit_line line;

    if (f->trail.destroyed_ms != 0 &&
        write_lines(f, line,
                    kl_line_lost(f->chained ? KL_AUDIT_AZURE : KL_AUDIT_KLUIS,
                                 kl_clock_wall_ms(&kl_real_clock), 1,
                                 f->trail.destroyed_ms - KL_AUDIT_DISORDER_MS, line))) {
        f->trail.destroyed_ms = 0;
    }
}

static bool fits(const struct kl_audit_file *f, size_t n, size_t records)
{
    return f->trail.size + n + (f->chained ? records * KL_CHAIN_TAIL_MAX : 0) <= f->trail.file_max;
}

size_t kl_audit_file_write(struct kl_audit_file *f, const char *lines, size_t n, size_t records)
{
    if (n == 0) {
        (void)kl_trail_look_after(&f->trail);
    }
    while (n != 0) {
        size_t part = n;
        size_t part_records = records;

        /* Write line by line until the file has been rotated. */
        if (!fits(f, part, part_records)) {
            /* Update the size, because another program may have truncated the file. */
            (void)kl_trail_look_after(&f->trail);
            part = (size_t)((const char *)memchr(lines, '\n', n) - lines) + 1;
            part_records = 1;
            if (f->trail.size != 0 && !fits(f, part, 1)) {
                rotate(f);
            }
        }
        if (!write_lines(f, lines, part)) {
            break;
        }
        lines += part;
        n -= part;
        records -= part_records;
    }
    report_destroyed(f);
    return records;
}

void kl_audit_file_drop(struct kl_audit_file *f, unsigned age)
{
    char name[PATH_MAX];

    (void)snprintf(name, sizeof name, "%s.%u", f->trail.path, age);
    if (unlink(name) == 0 && f->chained) {
        f->firsts[age] = 0;
        (void)save_firsts(f);
    }
}

void kl_audit_file_close(struct kl_audit_file *f)
{
    if (f->chain_fd >= 0) {
        (void)fsync(f->chain_fd);
        (void)close(f->chain_fd);
        f->chain_fd = -1;
    }
    kl_trail_close(&f->trail);
    kl_chain_close(&f->chain);
    kl_buf_wipe(&f->sealed);
}
