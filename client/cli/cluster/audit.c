/*
 * Implements `kluis audit verify`, which checks that audit log files are unchanged since the node
 * wrote them. The HMAC chain is defined in common/formats/chain.h; this file orders the files,
 * counts lines and explains failures.
 *
 * Files are ordered by their record numbers, not by name. The expected range of records comes from
 * PATH.chain, which the node writes, or from --first and --last when only copies of the log exist.
 * A compressed file is not read. It may fill one gap between the others, which is then reported as
 * not verified instead of as removed. Files that start with the same record are copies, and each of
 * them is verified.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/formats/chain.h"
#include "common/fs/rotation.h"
#include "common/names.h"

#include <errno.h>
#include <poll.h>
#include <stdarg.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

enum {
    LINE_MAX_LEN = KL_AUDIT_LINE_MAX + KL_CHAIN_TAIL_MAX + 2, /* any longer line is invalid */
    SCAN_LINES_MAX =
        1000,            /* how many leading lines of a file are searched for an authentic record */
    AHEAD_MAX = 1 << 30, /* how many records the node may have added since PATH.chain was read */
    KEY_FILE_MAX = 4096,
    PARTS_MAX = 10000,
    LOCK_PAUSE_MS = 10,
    LOCK_ATTEMPTS_MAX = 500,
};

/* How the command came to a file. A guessed name may belong to another log. */
enum origin { NAMED, FOUND, GUESSED };

struct part {
    const char *path;
    FILE *file;
    struct stat status;
    uint64_t first; /* the record number that line 1 should have; 0 if no record is authentic */
    uint64_t end;   /* the number after that of its last record, once it is verified */
    unsigned long line;
    char text[LINE_MAX_LEN];
    size_t len; /* the length of `text`, including the newline */
};

struct check {
    struct kl_cli *cli;
    const char *path; /* the current log file; PATH.key and PATH.chain are next to it */
    bool all;         /* true if only `path` was given, so rotated files are added automatically */
    uint8_t key[KL_CHAIN_KEY_LEN];
    struct kl_chain chain; /* positioned at the next expected record */
    uint64_t first, last;  /* the range of records that must be present */
    uint64_t end;          /* the record after those that check_all() has verified */
    uint64_t kept; /* the oldest record that the node retains; it dropped earlier ones itself */
    struct part *parts[PARTS_MAX];
    size_t parts_n;
    unsigned compressed; /* how many compressed files can still explain a gap */
    int code;            /* the first failure to add a rotated file */
};

static const char other_files[] =
    "; if a file was rotated to another folder or name, name all files of the log";

static int wrong(const struct check *c, const struct part *p, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Reports a verification failure with its file and line, and returns the exit code. */
static int wrong(const struct check *c, const struct part *p, const char *format, ...)
{
    char text[256];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    return kl_cli_complain(c->cli, KL_CLI_BAD_INPUT, "%s:%lu: %s", p->path, p->line, text);
}

/* ---------------------------------------------------------------- lines */

static bool next_line(struct part *p)
{
    int byte = 0;

    p->len = 0;
    while (p->len < sizeof p->text && byte != '\n' && (byte = getc_unlocked(p->file)) != EOF) {
        p->text[p->len++] = (char)byte;
    }
    p->line += p->len != 0;
    return p->len != 0;
}

static struct kl_bytes line_of(const struct part *p)
{
    return kl_bytes_of(p->text, p->len);
}

static void rewind_part(struct part *p)
{
    rewind(p->file);
    p->line = 0;
}

/* Positions the chain just before record `number`, restarting it if it is already past that. */
static enum kl_status go_to(const struct check *c, struct kl_chain *chain, uint64_t number)
{
    enum kl_status st = KL_OK;

    if (chain->hmac == NULL || number < chain->next) {
        kl_chain_close(chain);
        st = kl_chain_begin(chain, c->key);
    }
    return st == KL_OK ? kl_chain_forward(chain, number) : st;
}

/* Returns true if the line is an authentic record, regardless of its position in the file. */
static bool is_authentic(const struct check *c, struct kl_chain *chain, struct kl_bytes line)
{
    const uint64_t number = kl_chain_number(line);

    return number != 0 && number <= c->last + AHEAD_MAX && go_to(c, chain, number) == KL_OK &&
           kl_chain_check(chain, line) == KL_OK;
}

/* ---------------------------------------------------------------- verification */

static int explain(const struct check *c, const struct part *p)
{
    const unsigned long long number = kl_chain_number(line_of(p));
    const unsigned long long next = c->chain.next;
    struct kl_chain chain = {.hmac = NULL};
    const bool is_old = is_authentic(c, &chain, line_of(p));

    kl_chain_close(&chain);
    if (is_old && number > next) {
        return wrong(c, p, "found record %llu instead of record %llu, which was removed or moved%s",
                     number, next, p->line == 1 ? other_files : "");
    }
    if (is_old) {
        return wrong(c, p,
                     "found record %llu instead of record %llu; this line was duplicated or moved",
                     number, next);
    }
    return number == next
               ? wrong(c, p, "record %llu was changed", next)
               : wrong(c, p, "this is not record %llu: the line was changed or inserted", next);
}

/* Returns true if an incomplete line may be a new record that the node is writing now. */
static bool is_being_written(const struct check *c, const struct part *p)
{
    struct stat now;

    return c->chain.next > c->last && feof(p->file) && fstat(fileno(p->file), &now) == 0 &&
           now.st_size > p->status.st_size;
}

/* Verifies a file whose first line must be record `first`. */
static int check_part(struct check *c, struct part *p, uint64_t first)
{
    enum kl_status st = go_to(c, &c->chain, first) == KL_OK ? KL_OK : KL_CRYPTO;

    rewind_part(p);
    while (st == KL_OK && next_line(p)) {
        st = p->text[p->len - 1] == '\n' ? kl_chain_check(&c->chain, line_of(p)) : KL_CORRUPT;
    }
    if (ferror(p->file)) {
        return kl_cli_complain(c->cli, KL_CLI_LOCAL_IO, "cannot read %s: %s", p->path,
                               strerror(errno));
    }
    if (st == KL_CORRUPT && p->text[p->len - 1] != '\n') {
        return is_being_written(c, p) ? KL_CLI_OK
                                      : wrong(c, p, "the line is incomplete or too long");
    }
    return st == KL_OK ? KL_CLI_OK
           : st == KL_CORRUPT
               ? explain(c, p)
               : kl_cli_complain(c->cli, KL_CLI_INTERNAL,
                                 "OpenSSL failed to compute the HMAC of an audit record");
}

/* Returns true, and reports the gap, if a compressed file may hold the records from `next` up to,
 * but not including, `end`. */
static bool may_be_compressed(struct check *c, uint64_t next, uint64_t end)
{
    if (next >= end || c->compressed == 0) {
        return false;
    }
    c->compressed--;
    kl_cli_fall_short(c->cli,
                      "records %llu to %llu were not verified; a compressed file may hold them",
                      (unsigned long long)next, (unsigned long long)end - 1);
    return true;
}

/* Returns true for PATH and PATH.N, which a search reads. */
static bool is_searched(const struct check *c, const struct part *p)
{
    const char *end = p->path;

    return kl_cli_skip(&end, c->path) &&
           (*end == '\0' || (*end == '.' && end[1 + strspn(end + 1, "0123456789")] == '\0' &&
                             strlen(end) <= sizeof "100"));
}

/* Refuses a file of the node that is shorter than a copy, which would otherwise hide the cut. The
 * node may have written to the current file since it was read. */
static int check_against_copies(struct check *c, struct part *p)
{
    for (size_t i = 0; is_searched(c, p) && p->end <= c->last && i < c->parts_n; i++) {
        const struct part *copy = c->parts[i];

        if (copy->first == p->first && copy->end > p->end && !is_searched(c, copy)) {
            return wrong(
                c, p,
                "the file ends with record %llu, but its copy %s continues: the end was cut off",
                (unsigned long long)p->end - 1, copy->path);
        }
    }
    return KL_CLI_OK;
}

static int check_all(struct check *c)
{
    struct part *oldest = c->parts[0];
    int code = KL_CLI_OK;

    oldest->line = 1;
    if (oldest->first > c->first && !may_be_compressed(c, c->first, oldest->first)) {
        return wrong(c, oldest,
                     "the audit log begins with record %llu, but must begin with %llu: older "
                     "records are missing%s",
                     (unsigned long long)oldest->first, (unsigned long long)c->first, other_files);
    }
    for (size_t i = 0; code == KL_CLI_OK && i < c->parts_n; i++) {
        struct part *p = c->parts[i];
        const bool starts_again =
            i == 0 || p->first == c->parts[i - 1]->first || may_be_compressed(c, c->end, p->first);

        code = check_part(c, p, starts_again ? p->first : c->end);
        p->end = c->chain.next;
        c->end = p->end > c->end ? p->end : c->end;
    }
    for (size_t i = 0; code == KL_CLI_OK && i < c->parts_n; i++) {
        code = check_against_copies(c, c->parts[i]);
    }
    if (code == KL_CLI_OK && c->end <= c->last && !may_be_compressed(c, c->end, c->last + 1)) {
        return wrong(
            c, c->parts[c->parts_n - 1],
            "the audit log ends with record %llu, but must continue to %llu: the end was cut off%s",
            (unsigned long long)c->end - 1, (unsigned long long)c->last, other_files);
    }
    return code;
}

/* ---------------------------------------------------------------- files */

/* Derives the file's first record number from the authentic records among its first lines. It looks
 * for two records that agree, because a single one may have been moved here. */
static void find_first(const struct check *c, struct part *p)
{
    struct kl_chain chain = {.hmac = NULL};
    bool agreed = false;

    while (!agreed && p->line < SCAN_LINES_MAX && next_line(p)) {
        if (is_authentic(c, &chain, line_of(p))) {
            const uint64_t number = chain.next - 1;
            const uint64_t first = number > p->line ? number - p->line + 1 : 1;

            agreed = first == p->first;
            p->first = first;
        }
    }
    kl_chain_close(&chain);
}

/* Reports a file that cannot be verified. With --first, the user asks for a range of records, so a
 * file that was not named matters only if records are missing. */
static void leave_out(struct check *c, const struct part *p, enum origin origin)
{
    const bool looked_for = origin != NAMED;
    const bool compressed = kl_fd_is_compressed(fileno(p->file));
    const char *why = compressed ? "it is compressed; copy the log, and decompress this file there"
                                 : "no record in it was made with this key; files written with "
                                   "audit_format = kluis cannot be verified";

    /* With logrotate's `extension`, the log's own ending follows the number. */
    if (origin == GUESSED && (!compressed || strncmp(p->path, c->path, strlen(c->path)) == 0)) {
        return;
    }
    c->compressed += compressed;
    if (looked_for && c->cli->args.given[KL_OPT_FIRST]) {
        kl_cli_warn(c->cli, "%s: left out, because %s\n", p->path, why);
    } else {
        kl_cli_fall_short(c->cli, "%s: left out, because %s%s", p->path, why,
                          looked_for && !compressed ? "; give --first to verify only the others"
                                                    : "");
    }
}

/* Returns true if the file is already open, as after a rotation during this command. */
static bool is_open(const struct check *c, const struct part *p)
{
    for (size_t i = 0; i < c->parts_n; i++) {
        if (c->parts[i]->status.st_ino == p->status.st_ino &&
            c->parts[i]->status.st_dev == p->status.st_dev) {
            return true;
        }
    }
    return false;
}

/* Handles a file that another program has kept, although the node has dropped later records. Its
 * lines can be verified, but nothing shows whether it is complete. */
static int check_older(struct check *c, struct part *p)
{
    int code = KL_CLI_OK;

    if (c->cli->args.given[KL_OPT_FIRST]) {
        kl_cli_warn(c->cli, "%s: left out, because the node's log now begins with record %llu\n",
                    p->path, (unsigned long long)c->kept);
    } else if ((code = check_part(c, p, p->first)) == KL_CLI_OK) {
        kl_cli_fall_short(c->cli,
                          "%s: its records are unchanged, but others may be missing, because the "
                          "node's log now begins with record %llu; give that number as --first to "
                          "leave this file out",
                          p->path, (unsigned long long)c->kept);
    }
    return code;
}

/* Inserts an open file in record order, and returns true. Otherwise reports the file unless it is
 * empty, and stores any failure in *code. */
static bool take_part(struct check *c, struct part *p, enum origin origin, int *code)
{
    size_t i;

    find_first(c, p);
    if (ferror(p->file)) {
        *code = kl_cli_complain(c->cli, KL_CLI_LOCAL_IO, "cannot read %s: %s", p->path,
                                strerror(errno));
        return false;
    }
    if (p->first == 0) {
        if (p->line != 0) {
            leave_out(c, p, origin);
        }
        return false;
    }
    if (origin != NAMED && p->first < c->kept && c->first >= c->kept) {
        *code = check_older(c, p);
        return false;
    }
    for (i = c->parts_n++; i > 0 && c->parts[i - 1]->first > p->first; i--) {
        c->parts[i] = c->parts[i - 1];
    }
    c->parts[i] = p;
    return true;
}

static int add_part(struct check *c, const char *path, enum origin origin)
{
    int code = KL_CLI_OK;
    struct part *p;

    if (c->parts_n == PARTS_MAX) {
        return kl_cli_complain(c->cli, KL_CLI_USAGE,
                               "the log has more than %d files; verify it in parts, with --first "
                               "and --last",
                               PARTS_MAX);
    }
    p = kl_cli_alloc(c->cli, sizeof *p);
    *p = (struct part){.path = path, .file = fopen(path, "re")};
    if (p->file == NULL) {
        return origin == GUESSED || (origin == FOUND && errno == ENOENT)
                   ? KL_CLI_OK
                   : kl_cli_complain(c->cli, KL_CLI_LOCAL_IO, "cannot read %s: %s", path,
                                     strerror(errno));
    }
    if ((fstat(fileno(p->file), &p->status) == 0 && is_open(c, p)) ||
        !take_part(c, p, origin, &code)) {
        (void)fclose(p->file);
    }
    return code;
}

static bool ends_with(const char *text, const char *end)
{
    const size_t n = strlen(text);

    return n >= strlen(end) && strcmp(text + n - strlen(end), end) == 0;
}

static const char *beside(const struct check *c, const char *suffix)
{
    const size_t len = strlen(c->path) + strlen(suffix) + 1;
    char *path = kl_cli_alloc(c->cli, len);

    (void)snprintf(path, len, "%s%s", c->path, suffix);
    return path;
}

static void add_rotated(void *check, const char *file, const char *suffix)
{
    struct check *c = check;

    if (c->code == KL_CLI_OK) {
        c->code = add_part(c, kl_cli_format(c->cli, "%s", file), suffix == NULL ? GUESSED : FOUND);
    }
}

/* Opens the log files. The current file is opened first, so that a rotation in the meantime cannot
 * hide records. After a rotation, it may be missing until the node's next record. */
static int open_parts(struct check *c)
{
    const struct kl_cli_args *args = &c->cli->args;
    const bool missing = c->all && access(c->path, F_OK) != 0 && errno == ENOENT;
    int code = KL_CLI_OK;

    for (size_t i = 0; code == KL_CLI_OK && !missing && i < args->files_n; i++) {
        if (!ends_with(args->files[i], ".key") && !ends_with(args->files[i], ".chain")) {
            /* The .key and .chain files are skipped, because the pattern audit.log* matches them
             * too. */
            code = add_part(c, args->files[i], NAMED);
        }
    }
    if (code == KL_CLI_OK && c->all) {
        code = kl_rotated_each(c->path, add_rotated, c)
                   ? c->code
                   : kl_cli_complain(c->cli, KL_CLI_LOCAL_IO,
                                     "cannot list the folder of %s: %s; name all files of the log",
                                     c->path, strerror(errno));
    }
    if (code != KL_CLI_OK || c->parts_n != 0) {
        return code;
    }
    if (c->compressed != 0) {
        return kl_cli_complain(c->cli, KL_CLI_PARTIAL,
                               "%s: nothing was verified, because only compressed files remain",
                               c->path);
    }
    if (missing) {
        return kl_cli_complain(c->cli, KL_CLI_LOCAL_IO, "cannot read %s: %s%s", c->path,
                               strerror(ENOENT), other_files);
    }
    /* Only PATH.chain, which this key confirms, can show that the log has never had a record. */
    if (c->kept != 0 && c->chain.next == 1 && c->last == 0) {
        return KL_CLI_OK;
    }
    return kl_cli_complain(c->cli, KL_CLI_BAD_INPUT, "%s: there is no record%s", c->path,
                           c->kept != 0 ? kl_cli_format(c->cli, " of the log in it%s", other_files)
                                        : " that was made with this key");
}

/* ---------------------------------------------------------------- key and expected records */

/* Derives the base path from an argument: "audit.log" for audit.log.3, audit.log.key or
 * audit.log.chain. A name such as audit.log-20260302 could also be that of a current file, so it
 * is shortened only if a .chain file confirms the result. Returns true if there is such a file. */
static bool derive_path(struct check *c, const char *path)
{
    size_t n = strlen(path);

    while (n > 1 && path[n - 1] >= '0' && path[n - 1] <= '9') {
        n--;
    }
    n = path[n] != '\0' && path[n - 1] == '.' ? n - 1 : strlen(path);
    n -= ends_with(path, ".key") ? 4 : ends_with(path, ".chain") ? 6 : 0;
    for (size_t i = n; i > 0; i--) {
        if ((i == n || kl_is_rotation_suffix(path + i)) &&
            access(kl_cli_format(c->cli, "%.*s.chain", (int)i, path), F_OK) == 0) {
            n = i;
            break;
        }
    }
    c->path = kl_cli_copy_text(c->cli, path, n);
    c->all = c->cli->args.files_n == 1 && path[n] == '\0';
    return access(beside(c, ".chain"), F_OK) == 0;
}

/* Takes the base path of the first argument that has a .chain file, or else of the first one. */
static void find_path(struct check *c)
{
    const struct kl_cli_args *args = &c->cli->args;

    for (size_t i = 0; i < args->files_n; i++) {
        if (derive_path(c, args->files[i])) {
            return;
        }
    }
    (void)derive_path(c, args->files[0]);
}

static int read_key(struct check *c)
{
    const char *path = c->cli->args.text[KL_OPT_KEY_FILE];
    const char *hex;
    uint8_t *text = NULL;
    size_t n = 0;
    int code;

    path = path == NULL ? beside(c, ".key") : path;
    code = kl_cli_read(c->cli, path, KEY_FILE_MAX, "audit log key", &text, &n);
    if (code != KL_CLI_OK) {
        return code;
    }
    hex = kl_cli_text_of(c->cli, kl_bytes_of(text, n));
    n = hex == NULL ? 0 : strlen(hex);
    while (n != 0 && strchr(" \n", hex[n - 1]) != NULL) {
        n--;
    }
    return n != 0 && kl_hex_decode(kl_cli_copy_text(c->cli, hex, n), c->key, sizeof c->key) == KL_OK
               ? KL_CLI_OK
               : kl_cli_complain(c->cli, KL_CLI_BAD_INPUT,
                                 "%s: an audit log key must be %d hex digits", path,
                                 2 * KL_CHAIN_KEY_LEN);
}

/* Takes the expected record range from the .chain file, and checks that it was written with this
 * key. */
static int take_saved(struct check *c, const char *path, struct kl_bytes file)
{
    struct kl_chain saved;
    enum kl_status st = kl_chain_load(
        &saved, kl_bytes_of(file.ptr,
                            file.len < KL_CHAIN_SAVED_LEN ? file.len : (size_t)KL_CHAIN_SAVED_LEN));
    int code = KL_CLI_OK;

    if (st != KL_OK || kl_chain_oldest(file) == 0) {
        code =
            kl_cli_complain(c->cli, KL_CLI_BAD_INPUT, "%s: the chain state file is damaged", path);
    } else if (go_to(c, &c->chain, saved.next) != KL_OK || !kl_chain_same(&c->chain, &saved)) {
        code =
            kl_cli_complain(c->cli, KL_CLI_BAD_INPUT,
                            "%s: the node uses a different audit log key than the one given", path);
    }
    c->first = c->kept = kl_chain_oldest(file);
    c->last = saved.next - 1;
    kl_chain_close(&saved);
    return code;
}

static int find_ends(struct check *c)
{
    const struct kl_cli_args *args = &c->cli->args;
    const char *path = beside(c, ".chain");
    uint8_t *file = NULL;
    size_t n = 0;
    int code = KL_CLI_OK;

    c->first = 1;
    if (access(path, F_OK) == 0) {
        code = kl_cli_read(c->cli, path, KL_CHAIN_FILE_LEN, "audit chain state", &file, &n);
        code = code == KL_CLI_OK ? take_saved(c, path, kl_bytes_of(file, n)) : code;
    } else if (!args->given[KL_OPT_LAST]) {
        code =
            kl_cli_complain(c->cli, KL_CLI_BAD_INPUT,
                            "%s does not exist, so the expected end of the audit log is unknown; "
                            "give --last with the number from kluis cluster status --node "
                            "HOST:PORT --query counters.audit_records",
                            path);
    }
    c->first = args->given[KL_OPT_FIRST] ? args->number[KL_OPT_FIRST] : c->first;
    c->last = args->given[KL_OPT_LAST] ? args->number[KL_OPT_LAST] : c->last;
    return code;
}

/* Reads the expected range and opens the files between two rotations of a running node. */
static int open_log(struct check *c)
{
    int lock = kl_rotation_lock(c->path, LOCK_SH);
    int code;

    for (unsigned i = 0; lock < 0 && errno == EWOULDBLOCK && i < LOCK_ATTEMPTS_MAX; i++) {
        (void)poll(NULL, 0, LOCK_PAUSE_MS);
        lock = kl_rotation_lock(c->path, LOCK_SH);
    }
    code = find_ends(c);
    code = code == KL_CLI_OK ? open_parts(c) : code;
    kl_rotation_unlock(lock);
    return code;
}

/* ---------------------------------------------------------------- the command */

static int print_result(const struct check *c)
{
    static const struct kl_cli_column columns[] = {
        {"RESULT", "result"}, {"FIRST", "firstRecord"}, {"LAST", "lastRecord"}, {"FILES", "files"}};
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "result", kl_cli_text(c->cli->shortfall == KL_CLI_OK ? "whole" : "partial"));
    kl_cli_put(out, "firstRecord", kl_cli_integer(c->parts_n == 0 ? 1 : c->parts[0]->first));
    kl_cli_put(out, "lastRecord", kl_cli_integer(c->end - 1));
    kl_cli_put(out, "files", kl_cli_integer(c->parts_n));
    return kl_cli_print(c->cli, out, KL_CLI_COLUMNS(columns));
}

int kl_cli_audit_verify(struct kl_cli *cli)
{
    struct check *c = kl_cli_alloc(cli, sizeof *c);
    int code;

    *c = (struct check){.cli = cli, .end = 1};
    find_path(c);
    code = read_key(c);
    code = code == KL_CLI_OK ? open_log(c) : code;
    code = code == KL_CLI_OK && c->parts_n != 0 ? check_all(c) : code;
    code = code == KL_CLI_OK ? print_result(c) : code;
    for (size_t i = 0; i < c->parts_n; i++) {
        (void)fclose(c->parts[i]->file);
    }
    kl_chain_close(&c->chain);
    return code;
}
