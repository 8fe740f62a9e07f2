/*
 * Implements `kluis backup run`, which is meant for a timer. It backs up each vault to its own file
 * in a directory and removes old backups.
 *
 * A backup in progress is named .kluis-NAME.part. When complete it
 * becomes .kluis-NAME, and is then renamed to include its time: NAME-20261222T164612Z.vault. Files
 * with other names are left alone, except for the cluster's recovery file (recovery.c). No backup
 * replaces a file, and prune.h says which old ones are removed.
 *
 * A run for all vaults locks the directory exclusively. Runs for named vaults share that lock and
 * hold .lock-NAME for the current vault, so that a hung run does not delay the other vaults.
 *
 * The directory holds the files of all vaults, so a run for all vaults lists it only once. A
 * scheduled backup does not list it at all, because the node passes the names of the vault's files in
 * KLUIS_BACKUP_FILES, as /NAME/NAME/ (see server/node/tasks/backups/backup_files.h).
 *
 * With --cluster, the run locks the directory exclusively and writes cluster-ID-TIMESTAMP.cluster.
 * ID is that of the recovery file, so it changes when the cluster is restored or recovered.
 */
#include "client/cli/backup/backup.h"
#include "client/cli/backup/job.h"
#include "client/cli/backup/prune.h"
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"
#include "common/formats/archive.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/os/user_time.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <string.h>
#include <strings.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { STAMP_LEN = 16 }; /* the length of a timestamp such as 20261222T164612Z */
enum { SECONDS_TRIED = 3600 };
#define ENDING ".vault"
#define BEGUN  ".kluis-"

/* A list of file names, which is valid until the command ends. */
struct names {
    const char **at;
    size_t n, cap;
};

/* The known names in the directory. Their files may have been removed since. */
struct listing {
    struct names names; /* all names, sorted by by_name() */
    bool valid;         /* true once `names` has been read */
    const char *given;  /* the value of KLUIS_BACKUP_FILES, or NULL */
};

struct run {
    struct kl_cli *cli;
    struct kl_cli_progress *progress;
    const char *dir;
    int fd;            /* the locked descriptor of `dir` */
    const char *vault; /* the vault that is being backed up */
    bool listed;  /* true if the vaults came from a listing, so one may have been deleted since */
    bool partial; /* true if that listing lacks the vaults of a group that did not answer */
    json_t *done;
    struct listing *listing;
};

static char *path_in(const struct run *r, const char *before, const char *name, const char *ending)
{
    const size_t n = strlen(r->dir) + strlen(before) + strlen(name) + strlen(ending) + 2;
    char *path = kl_cli_alloc(r->cli, n);

    (void)snprintf(path, n, "%s/%s%s%s", r->dir, before, name, ending);
    return path;
}

/* ---- the directory ---- */

static void append(const struct run *r, struct names *names, const char *name, size_t len)
{
    if (names->n == names->cap) {
        const char **more = kl_cli_alloc(r->cli, (2 * names->cap + 16) * sizeof *more);

        if (names->at != NULL) {
            memcpy(more, names->at, names->n * sizeof *more);
        }
        names->at = more;
        names->cap = 2 * names->cap + 16;
    }
    names->at[names->n++] = kl_cli_copy_text(r->cli, name, len);
}

/* Returns the names in the backup directory that `is` accepts, or none if it cannot be read. */
static struct names files(const struct run *r, bool (*is)(const char *name, const char *vault),
                          const char *vault)
{
    DIR *dir = opendir(r->dir);
    struct names names = {NULL, 0, 0};
    const struct dirent *entry;

    while (dir != NULL && (entry = readdir(dir)) != NULL) {
        if (is(entry->d_name, vault)) {
            append(r, &names, entry->d_name, strlen(entry->d_name));
        }
    }
    if (dir != NULL) {
        (void)closedir(dir);
    }
    return names;
}

static bool is_regular(const struct run *r, const char *name)
{
    struct stat st;

    return fstatat(r->fd, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode);
}

/* Returns true if a file name has the form STEM-TIMESTAMP, followed by the ending. */
static bool is_dated(const char *name, const char *stem, const char *ending)
{
    static const char shape[STAMP_LEN + 1] = "00000000T000000Z";
    const size_t n = strlen(stem);

    if (strncasecmp(name, stem, n) != 0 || name[n] != '-') {
        return false;
    }
    name += n + 1;
    for (size_t i = 0; i < STAMP_LEN; i++) {
        if (shape[i] == '0' ? name[i] < '0' || name[i] > '9' : name[i] != shape[i]) {
            return false;
        }
    }
    return strcmp(name + STAMP_LEN, ending) == 0;
}

static bool is_backup(const char *name, const char *vault)
{
    return is_dated(name, vault, ENDING);
}

static bool is_cluster_backup(const char *name, const char *stem)
{
    return is_dated(name, stem, KL_CLI_CLUSTER_ENDING);
}

static const char *stamp_of(struct kl_cli *cli, uint64_t time_ms)
{
    const time_t at = (time_t)(time_ms / 1000);
    char *stamp = kl_cli_alloc(cli, STAMP_LEN + 1);
    struct tm tm;

    return gmtime_r(&at, &tm) != NULL && strftime(stamp, STAMP_LEN + 1, "%Y%m%dT%H%M%SZ", &tm) != 0
               ? stamp
               : "99991231T235959Z";
}

uint64_t kl_cli_backup_time(const struct kl_cli_history *earlier, uint64_t time_ms)
{
    uint64_t after_ms = time_ms;

    for (size_t i = 0; i < earlier->names_n; i++) {
        char stamp[STAMP_LEN + 1];
        struct kl_user_time named;

        (void)snprintf(stamp, sizeof stamp, "%s", strrchr(earlier->names[i], '-') + 1);
        if (kl_user_time_read(stamp, 0, &named) == NULL && named.ms + 1000 > after_ms &&
            named.ms < time_ms + 1000 * (uint64_t)SECONDS_TRIED) {
            after_ms = named.ms + 1000;
        }
    }
    return after_ms;
}

int kl_cli_backup_name(struct kl_cli *cli, const char *from, const char *stem, uint64_t time_ms,
                       const char *ending, const char **path)
{
    for (uint64_t i = 0; i < SECONDS_TRIED; i++) {
        const char *to =
            kl_cli_format(cli, "%s-%s%s", stem, stamp_of(cli, time_ms + 1000 * i), ending);

        if (kl_cli_rename_new(from, to)) {
            *path = to;
            return KL_CLI_OK;
        }
        if (errno != EEXIST) {
            return kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                                   "cannot rename the finished file to %s: %s", to,
                                   strerror(errno));
        }
    }
    return kl_cli_complain(cli, KL_CLI_CONFLICT,
                           "%s cannot be renamed, because other files already have the names "
                           "for its timestamp; move them away and run the command again",
                           from);
}

static bool is_begun(const char *name, const char *vault)
{
    (void)vault;
    return strncmp(name, BEGUN, strlen(BEGUN)) == 0;
}

static int by_name(const void *a, const void *b)
{
    return strcasecmp(*(const char *const *)a, *(const char *const *)b);
}

static bool is_any(const char *name, const char *vault)
{
    (void)name;
    (void)vault;
    return true;
}

/* Finds the backups of a vault in the listing of the whole directory, which it makes once. */
static struct names listed_backups(const struct run *r, const char *vault)
{
    struct names *all = &r->listing->names;
    struct names found = {NULL, 0, 0};
    const char *prefix = kl_cli_format(r->cli, "%s-", vault);
    size_t low = 0;

    if (!r->listing->valid) {
        *all = files(r, is_any, "");
        r->listing->valid = true;
        if (all->n != 0) {
            qsort(all->at, all->n, sizeof *all->at, by_name);
        }
    }
    for (size_t high = all->n; low < high;) {
        const size_t middle = low + (high - low) / 2;

        if (strcasecmp(all->at[middle], prefix) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (; low < all->n && strncasecmp(all->at[low], prefix, strlen(prefix)) == 0; low++) {
        if (is_backup(all->at[low], vault)) {
            append(r, &found, all->at[low], strlen(all->at[low]));
        }
    }
    return found;
}

/* Returns the names of a vault's backups. A name may appear twice, and its file may be gone. For
 * cluster backups, `vault` is the stem of their names. */
static struct names backups_of(const struct run *r, const char *vault)
{
    const char *given = r->listing->given;
    struct names found = {NULL, 0, 0};

    if (r->cli->args.given[KL_OPT_WHOLE_CLUSTER]) {
        found = files(r, is_cluster_backup, vault);
    } else if (r->listed) {
        found = listed_backups(r, vault);
    } else if (given == NULL) {
        found = files(r, is_backup, vault);
    }
    while (given != NULL && *given++ == '/') {
        const size_t len = strcspn(given, "/");

        append(r, &found, given, len);
        found.n -= !is_backup(found.at[found.n - 1], vault);
        given += len;
    }
    return found;
}

/* Removes the origin files of backups that a user has removed. */
static void tidy_origins(const struct run *r)
{
    const struct names all = r->listing->valid ? r->listing->names : files(r, is_any, "");

    for (size_t i = 0; i < all.n; i++) {
        kl_cli_origin_tidy(r->fd, all.at[i]);
    }
}

/* ---- the history of a vault or of the cluster ---- */

/* Returns the value of --keep, or 0 if all backups are kept. */
static uint64_t keep_of(const struct run *r)
{
    return r->cli->args.given[KL_OPT_KEEP] ? r->cli->args.number[KL_OPT_KEEP] : 0;
}

/* Lists the earlier backups of h->subject. */
static void list_history(const struct run *r, struct kl_cli_history *h)
{
    const struct names found = backups_of(r, h->subject);

    h->names = found.at;
    h->names_n = found.n;
}

/* Adds the new backup at `path` to the listed history. */
static int add_to_history(const struct run *r, const char *path, struct kl_cli_history *h)
{
    if (keep_of(r) == 0 && h->origin.keep_for_ms == 0) {
        h->names_n = 0; /* Nothing is removed, so the earlier files need not be read. */
    }
    h->cli = r->cli;
    h->dir = r->dir;
    h->fd = r->fd;
    h->made = strrchr(path, '/') + 1;
    return kl_cli_history_add(h);
}

/* ---- one vault ---- */

static bool show(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    const struct run *r = arg;

    (void)versions;
    kl_cli_progress_at(r->progress, "%s: %" PRIu64 " objects, %" PRIu64 " MiB", r->vault, objects,
                       bytes >> 20);
    return true;
}

/*
 * Renames a new backup to its final name. Old backups are removed only after the recovery file has
 * been updated with the new backup's key.
 */
static int finish(const struct run *r, const char *path, const struct kluis_backup *backup)
{
    struct kl_cli_history history = {.subject = backup->vault,
                                     .origin = kl_cli_origin_of(backup, keep_of(r))};
    int code, added;

    list_history(r, &history);
    code = kl_cli_backup_name(r->cli, path, path_in(r, "", backup->vault, ""),
                              kl_cli_backup_time(&history, backup->time_ms), ENDING, &path);
    if (code != KL_CLI_OK) {
        return code;
    }
    kl_cli_append(r->done, kl_cli_backup_json(path, backup));
    added = add_to_history(r, path, &history);
    code = kl_cli_recovery_beside(r->cli, backup->vault, path);
    code = added == KL_CLI_OK ? code : added;
    return code == KL_CLI_OK && keep_of(r) != 0 ? kl_cli_history_prune(&history, keep_of(r)) : code;
}

/* Gives its final name to a complete backup that a killed run has left. It may be from another
 * vault or cluster, so it gets no origin file, and is kept even if this cluster cannot read it. */
static void name_leftover(const struct run *r, const char *vault)
{
    const char *path = path_in(r, BEGUN, vault, "");
    struct kluis_backup *backup = NULL;
    struct kl_cli_backup_file file;

    if (!kl_cli_backup_examine(r->fd, strrchr(path, '/') + 1, &file) ||
        kl_cli_backup_name(r->cli, path, path_in(r, "", vault, ""),
                           kl_get_be64(file.head + KL_ARCHIVE_AT_TIME), ENDING,
                           &path) != KL_CLI_OK) {
        return;
    }
    r->listing->given = NULL; /* The node has not seen this file. */
    if (kluis_backup_verify(r->cli->client, path, NULL, NULL, &backup) == KLUIS_OK) {
        kl_cli_append(r->done, kl_cli_backup_json(path, backup));
        (void)kl_cli_recovery_beside(r->cli, backup->vault, path);
    } else {
        kl_cli_warn(r->cli,
                    "kluis backup run: warning: an interrupted run left %s, which could not be "
                    "verified: %s\n",
                    path, kluis_last_error());
    }
    kluis_backup_free(backup);
}

/* Cleans up after a killed run: renames complete backups, and removes the partial backups of vaults
 * that no longer exist. */
static void clean_up_leftovers(const struct run *r, json_t *vaults)
{
    const struct names found = files(r, is_begun, "");
    const char **names = found.at;

    for (size_t i = 0; i < found.n; i++) {
        const char *vault = names[i] + strlen(BEGUN);
        const size_t len = strcspn(vault, ".");
        bool there = r->partial; /* A vault that an incomplete listing lacks may still exist. */

        for (size_t k = 0; k < json_array_size(vaults) && !there; k++) {
            const char *name = json_string_value(json_array_get(vaults, k));

            there = strlen(name) == len && strncasecmp(name, vault, len) == 0;
        }
        if (!is_regular(r, names[i])) {
            continue;
        }
        if (!there && (strcmp(vault + len, ".part") == 0 || strcmp(vault + len, ".part.at") == 0)) {
            (void)unlinkat(r->fd, names[i], 0);
        } else if (vault[len] == '\0') {
            name_leftover(r, vault);
        }
    }
}

/* Returns the path for a vault's complete backup before it is dated. It avoids leftovers that
 * name_leftover() could not rename. */
static const char *undated_path(const struct run *r, const char *vault)
{
    const char *path = path_in(r, BEGUN, vault, "");

    for (unsigned i = 2; i <= KL_WORK_NAMES_MAX && is_regular(r, strrchr(path, '/') + 1); i++) {
        path = path_in(r, BEGUN, vault, kl_cli_format(r->cli, ".%u", i));
    }
    return path;
}

static int back_up(struct run *r, const char *vault)
{
    const struct kluis_backup_options options = {.progress = show, .arg = r};
    const char *path = undated_path(r, vault);
    struct kluis_backup *backup = NULL;
    enum kluis_status st;
    int code;

    r->vault = vault;
    r->progress = kl_cli_progress_start(r->cli, "backing up");
    st = kl_cli_job_backup(r->cli, vault, path, &options, &backup);
    kl_cli_progress_end(r->progress);
    if (r->listed && (st == KLUIS_VAULT_NOT_FOUND || st == KLUIS_VAULT_DELETED)) {
        return KL_CLI_OK;
    }
    if (st == KLUIS_OK) {
        code = finish(r, path, backup);
    } else {
        code = kl_cli_backup_failed(r->cli, st);
        (void)fprintf(r->cli->world->err, "kluis: there is no new backup of vault %s\n", vault);
    }
    /* The disk may be full, so remove the partial backup to leave room for the other vaults. */
    if (st == KLUIS_IO) {
        (void)kluis_vault_backup_cancel(r->cli->client, vault, path);
        (void)unlink(kl_cli_format(r->cli, "%s.part", path));
        (void)unlink(kl_cli_format(r->cli, "%s.part.at", path));
    }
    kluis_backup_free(backup);
    return code;
}

/* Backs up a vault while runs for other vaults may be using the directory. */
static int back_up_named(struct run *r, const char *vault)
{
    char folded[KL_VAULT_NAME_MAX + 1];
    struct kl_work_file lock;
    int code;

    kl_name_fold(vault, folded, sizeof folded);
    /* Write-once storage can use up all names for the lock. The partial file has its own. */
    if (!kl_work_file_open(path_in(r, ".lock-", folded, ""),
                           r->cli->args.given[KL_OPT_WAIT] ? KL_WORK_WAIT : 0, &lock) &&
        errno != EEXIST) {
        return errno == EWOULDBLOCK
                   ? kl_cli_complain(r->cli, KL_CLI_CONFLICT, "%s: another run is backing up %s",
                                     r->dir, vault)
                   : kl_cli_complain(r->cli, KL_CLI_LOCAL_IO, "%s: %s", lock.path, strerror(errno));
    }
    name_leftover(r, vault);
    code = back_up(r, vault);
    kl_work_file_discard(&lock);
    return code;
}

/* ---- all vaults ---- */

/* Lists the vaults of the groups that answer, and reports the other groups. */
static int list_all(struct run *r, json_t *names)
{
    struct kl_cli_vault_walk walk = {0};
    json_t *seen = kl_cli_must(json_object());
    enum kluis_status st = KLUIS_OK;

    while (!walk.done && st == KLUIS_OK) {
        struct kluis_vault_list *page = NULL;

        st = kl_cli_vault_walk_next(r->cli, &walk, KL_PAGE_MAX, &page);
        for (size_t i = 0; page != NULL && i < page->n; i++) {
            if (!kl_cli_is_rehearsal(page->items[i]->name) &&
                kl_cli_vault_is_new(seen, page->items[i]->name)) {
                kl_cli_append(names, kl_cli_text(page->items[i]->name));
            }
        }
        kluis_vault_list_free(page);
    }
    json_decref(seen);
    if (st != KLUIS_OK) {
        return kl_cli_failed(r->cli, st);
    }
    /* The recovery file is the same for all vaults, so one vault is enough to update it. */
    r->partial = !r->cli->args.given[KL_OPT_RECOVERY_ONLY] &&
                 kl_cli_vault_walk_report(r->cli, &walk, NULL, "are not backed up") != KL_CLI_OK;
    return KL_CLI_OK;
}

/* Fills `names` with the vaults named on the command line, or with all vaults if none is named. */
static int choose(struct run *r, json_t *names)
{
    const struct kl_cli_args *args = &r->cli->args;

    for (size_t i = 0; i < args->files_n; i++) {
        const char *limit = "";

        if (kl_vault_name_check(args->files[i], &limit) != KL_OK) {
            return kl_cli_complain(r->cli, KL_CLI_USAGE, "\"%s\" is not a valid vault name: %s",
                                   args->files[i], limit);
        }
        kl_cli_append(names, kl_cli_text(args->files[i]));
    }
    return r->listed ? list_all(r, names) : KL_CLI_OK;
}

static int open_dir(struct run *r)
{
    r->fd = open(r->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (r->fd < 0 || faccessat(r->fd, ".", W_OK | X_OK, 0) != 0) {
        return kl_cli_complain(r->cli, KL_CLI_LOCAL_IO, "%s: %s", r->dir, strerror(errno));
    }
    if (r->cli->args.given[KL_OPT_RECOVERY_ONLY]) {
        return KL_CLI_OK; /* The recovery file has a lock of its own. */
    }
    return flock(r->fd, (r->listed ? LOCK_EX : LOCK_SH) |
                            (r->cli->args.given[KL_OPT_WAIT] ? 0 : LOCK_NB)) != 0 &&
                   errno == EWOULDBLOCK
               ? kl_cli_complain(
                     r->cli, KL_CLI_CONFLICT,
                     "%s: another backup run is using this directory; give --wait to wait for it",
                     r->dir)
               : KL_CLI_OK;
}

/* Returns true if the caller's roles are all narrower than a subscription. */
static bool has_narrow_scope(struct kl_cli *cli)
{
    struct kluis_whoami *who = NULL;
    bool narrow = kluis_whoami(cli->client, 0, &who) == KLUIS_OK && strcmp(who->kind, "token") != 0;

    for (size_t i = 0; narrow && i < who->assignments_n; i++) {
        narrow = strcasestr(who->assignments[i].scope, "/resourceGroups/") != NULL;
    }
    kluis_whoami_free(who);
    return narrow;
}

static int back_up_all(struct run *r, json_t *names)
{
    int code = KL_CLI_OK;

    if (r->listed) {
        clean_up_leftovers(r, names);
    }
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *vault = json_string_value(json_array_get(names, i));
        const int one = r->listed ? back_up(r, vault) : back_up_named(r, vault);

        code = code == KL_CLI_OK ? one : code;
    }
    if (code == KL_CLI_OK && !r->partial && json_array_size(r->done) == 0) {
        /* An empty cluster needs no backup, but a mistyped scope must not pass for one. */
        code = kl_cli_complain(
            r->cli, has_narrow_scope(r->cli) ? KL_CLI_PARTIAL : KL_CLI_OK,
            "warning: nothing was backed up, because the caller can see no vault; if the cluster "
            "has vaults, check the scope of the caller's role");
    }
    return code == KL_CLI_OK && r->partial ? KL_CLI_PARTIAL : code;
}

/* Handles --recovery-only, using the permission to back up the first vault. */
static int keep_recovery_only(const struct run *r, json_t *names)
{
    const char *path = NULL;

    return kl_cli_recovery_keep(r->cli, json_string_value(json_array_get(names, 0)), r->dir, &path);
}

/* Handles --cluster. A recovery file that cannot be replaced stops the run before the backup.
 * Otherwise, each retry of the service would add a file, remove none, and keep the alert silent. */
static int back_up_cluster(const struct run *r)
{
    struct kl_cli *cli = r->cli;
    const char *recovery = NULL;
    const char *made = NULL;
    const char *stem;
    struct kl_cli_history history = {};
    int code = kl_cli_recovery_keep(cli, NULL, r->dir, &recovery);

    if (code != KL_CLI_OK) {
        return code;
    }
    stem =
        kl_cli_copy_text(cli, recovery, (size_t)(strchr(strrchr(recovery, '/'), '.') - recovery));
    history.subject = strrchr(stem, '/') + 1;
    list_history(r, &history);
    code = kl_cli_cluster_backup_dated(cli, stem, &history, r->done, &made);
    code = code == KL_CLI_OK ? add_to_history(r, made, &history) : code;
    return code == KL_CLI_OK && keep_of(r) != 0 ? kl_cli_history_prune(&history, keep_of(r)) : code;
}

static int back_up_vaults(struct run *r)
{
    json_t *names = kl_cli_must(json_array());
    int code = choose(r, names);

    if (code == KL_CLI_OK) {
        code = r->cli->args.given[KL_OPT_RECOVERY_ONLY] ? keep_recovery_only(r, names)
                                                        : back_up_all(r, names);
    }
    json_decref(names);
    return code;
}

int kl_cli_backup_run(struct kl_cli *cli)
{
    struct listing listing = {
        .given = cli->args.files_n == 1 ? kl_cli_env(cli, "KLUIS_BACKUP_FILES") : NULL};
    struct run r = {.cli = cli,
                    .listing = &listing,
                    .dir = cli->args.text[KL_OPT_DIRECTORY],
                    .fd = -1,
                    .listed = cli->args.files_n == 0};
    const bool cluster = cli->args.given[KL_OPT_WHOLE_CLUSTER];
    int code;

    if (cluster && (!r.listed || cli->args.given[KL_OPT_RECOVERY_ONLY])) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--cluster cannot be combined with vault names or --recovery-only");
    }
    code = open_dir(&r);
    r.done = kl_cli_must(json_array());
    if (code == KL_CLI_OK) {
        code = cluster ? back_up_cluster(&r) : back_up_vaults(&r);
    }
    /* Only these runs have the directory to themselves, and can afford to go through all of it. */
    if (code == KL_CLI_OK && r.listed && !cli->args.given[KL_OPT_RECOVERY_ONLY]) {
        tidy_origins(&r);
    }
    if (r.fd >= 0) {
        (void)close(r.fd);
    }
    return kl_cli_backup_print_all(cli, r.done, code);
}
