/* Decides which old backups `kluis backup run --keep` removes; see prune.h. */
#include "client/cli/backup/prune.h"

#include "client/cli/rpc/rpc.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/fs/work_file.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum {
    /* Scheduled backups do not start exactly on time. A promise ends this fraction of an interval
     * early, so that an unchanged schedule keeps N files and not N + 1. */
    SLACK_DIVISOR = 20,
};

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t since(uint64_t then_ms, uint64_t now_ms)
{
    return now_ms > then_ms ? now_ms - then_ms : 0;
}

static uint64_t time_of(const struct kl_cli_backup_file *file)
{
    return kl_get_be64(file->head + KL_ARCHIVE_AT_TIME);
}

static bool has_same_owner(const struct kl_cli_backup_file *file,
                           const struct kl_cli_backup_file *made)
{
    return file->proven && strcmp(file->origin.cluster, made->origin.cluster) == 0 &&
           strcmp(file->origin.vault, made->origin.vault) == 0;
}

/* Orders the backups of one cluster, whose time never goes back. Copies of a backup are equal. */
static int newest_first(const void *left, const void *right)
{
    const struct kl_cli_backup_file *a = left, *b = right;
    const uint64_t x = kl_get_be64(a->head + KL_ARCHIVE_AT_INDEX);
    const uint64_t y = kl_get_be64(b->head + KL_ARCHIVE_AT_INDEX);

    return time_of(a) != time_of(b) ? (time_of(a) < time_of(b) ? 1 : -1) : (x < y) - (x > y);
}

static int last_name_first(const void *a, const void *b)
{
    return strcasecmp(((const struct kl_cli_backup_file *)b)->name,
                      ((const struct kl_cli_backup_file *)a)->name);
}

static int failed(const struct kl_cli_history *h, const char *action, const char *name)
{
    return kl_cli_complain(h->cli, KL_CLI_LOCAL_IO, "cannot %s %s/%s: %s", action, h->dir, name,
                           strerror(errno));
}

/* ---- the promise of a schedule ---- */

struct kl_cli_origin kl_cli_origin_of(const struct kluis_backup *backup, uint64_t keep)
{
    struct kl_cli_origin o = {.scheduled = backup->scheduled, .every_ms = backup->every_ms};

    (void)snprintf(o.cluster, sizeof o.cluster, "%s", backup->cluster_identity);
    (void)snprintf(o.vault, sizeof o.vault, "%s", backup->vault_id);
    /* A backup_command may have a number of its own. */
    keep = keep > backup->keep ? keep : backup->keep;
    if (o.every_ms != 0 && keep != 0 && keep <= INT64_MAX / o.every_ms) {
        o.keep_for_ms = keep * o.every_ms - o.every_ms / SLACK_DIVISOR;
        o.written_ms = kl_cli_wall_ms();
    }
    return o;
}

/*
 * Returns how long the vault's schedules have been running at the new backup. Clocks can jump, and
 * the cluster time can be stepped. The time since the previous backup therefore counts only as far
 * as the cluster and this machine both saw it pass, and at most for about one interval.
 */
static uint64_t elapsed_at(const struct kl_cli_history *h, const struct kl_cli_backup_file *made)
{
    const struct kl_cli_backup_file *previous = NULL;
    uint64_t every_ms, passed_ms;

    for (size_t i = 1; i < h->files_n; i++) {
        const struct kl_cli_backup_file *file = &h->files[i];

        if (has_same_owner(file, made) && file->origin.keep_for_ms != 0 &&
            (previous == NULL || newest_first(file, previous) < 0)) {
            previous = file;
        }
    }
    if (previous == NULL) {
        return 0;
    }
    every_ms = least(previous->origin.every_ms, made->origin.every_ms);
    passed_ms = least(since(time_of(previous), time_of(made)),
                      since(previous->origin.written_ms, made->origin.written_ms));
    return previous->origin.elapsed_ms + least(passed_ms, every_ms + every_ms / SLACK_DIVISOR);
}

static bool is_promised(const struct kl_cli_backup_file *file,
                        const struct kl_cli_backup_file *made)
{
    const uint64_t age_ms = least(since(time_of(file), time_of(made)),
                                  since(file->origin.elapsed_ms, made->origin.elapsed_ms));

    return file->origin.keep_for_ms == 0 || age_ms < file->origin.keep_for_ms;
}

/* ---- adding the new backup ---- */

/* Appends the other files, sorted by name. Names that differ only in case are one file on some file
 * systems, so they are taken once. */
static void examine_others(struct kl_cli_history *h)
{
    for (size_t i = 0; i < h->names_n; i++) {
        h->files[i + 1].name = h->names[i];
    }
    qsort(h->files + 1, h->names_n, sizeof *h->files, last_name_first);
    for (size_t i = 0; i < h->names_n; i++) {
        const char *name = h->files[i + 1].name;

        if (strcasecmp(name, h->made) != 0 &&
            strcasecmp(name, h->files[h->files_n - 1].name) != 0 &&
            kl_cli_backup_examine(h->fd, name, &h->files[h->files_n])) {
            h->files_n++;
        }
    }
}

int kl_cli_history_add(struct kl_cli_history *h)
{
    struct kl_cli_backup_file *made = kl_cli_alloc(h->cli, (h->names_n + 1) * sizeof *made);

    if (!kl_cli_backup_examine(h->fd, h->made, made) || !made->has_head) {
        return failed(h, "read", h->made);
    }
    h->files = made;
    h->files_n = 1;
    examine_others(h);
    made->origin = h->origin;
    made->origin.elapsed_ms = made->origin.keep_for_ms == 0 ? 0 : elapsed_at(h, made);
    return kl_cli_origin_write(h->fd, made) ? KL_CLI_OK
                                            : failed(h, "write the origin file of", h->made);
}

/* ---- removing old backups ---- */

enum kluis_status kl_cli_audit_removal(struct kl_cli *cli, const char *vault, const char *name)
{
    Kluis__V1__ClusterBackupPruneRequest of_cluster = KLUIS__V1__CLUSTER_BACKUP_PRUNE_REQUEST__INIT;
    Kluis__V1__BackupPruneRequest of_vault = KLUIS__V1__BACKUP_PRUNE_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    of_vault.vault = kl_cli_pb(vault);
    of_vault.file = of_cluster.file = kl_cli_pb(name);
    st = vault == NULL
             ? kl_cli_rpc_direct(cli, KL_RPC(Cluster, BackupPrune), &of_cluster, NULL, 0, &response)
             : kl_cli_rpc_direct(cli, KL_RPC(Backups, Prune), &of_vault, NULL, 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

static int remove_file(const struct kl_cli_history *h, const char *name)
{
    const char *vault = h->origin.vault[0] == '\0' ? NULL : h->subject;
    const enum kluis_status st = kl_cli_audit_removal(h->cli, vault, name);

    if (st != KLUIS_OK) {
        return kl_cli_complain(h->cli, kl_cli_failed(h->cli, st),
                               "%s/%s was kept, because its removal could not be audited", h->dir,
                               name);
    }
    if (unlinkat(h->fd, name, 0) == 0 || errno == ENOENT) {
        kl_cli_origin_remove(h->fd, name);
        return KL_CLI_OK;
    }
    if (!kl_file_is_fixed(errno)) {
        return failed(h, "remove", name);
    }
    kl_cli_warn(
        h->cli,
        "kluis backup run: warning: %s/%s is kept, because the storage forbids removing it: "
        "%s; if it locks files for a period, raise --keep to cover that period\n",
        h->dir, name, strerror(errno));
    return KL_CLI_OK;
}

int kl_cli_history_prune(struct kl_cli_history *h, uint64_t keep)
{
    const struct kl_cli_backup_file *made = h->files;
    const struct kl_cli_backup_file *last = made; /* the last file that was counted */
    uint64_t newer = 0;
    size_t unproven = 0;
    int code = KL_CLI_OK;

    qsort(h->files + 1, h->files_n - 1, sizeof *h->files, newest_first);
    for (size_t i = 1; code == KL_CLI_OK && i < h->files_n; i++) {
        const struct kl_cli_backup_file *file = &h->files[i];

        if (!has_same_owner(file, made)) {
            unproven++;
        } else if (newest_first(file, made) < 0) {
            kl_cli_warn(
                h->cli,
                "kluis backup run: warning: %s/%s is dated later than the new backup, so it is "
                "kept and not counted for --keep\n",
                h->dir, file->name);
        } else if (file->origin.scheduled || !made->origin.scheduled) {
            newer += newest_first(last, file) != 0;
            last = file;
            if (newer >= keep && !(made->origin.scheduled && is_promised(file, made))) {
                code = remove_file(h, file->name);
            }
        }
    }
    if (unproven != 0) {
        kl_cli_warn(h->cli,
                    "kluis backup run: warning: --keep leaves %zu %s named %s-* in %s, for lack of "
                    "proof of a complete backup of this %s; remove such files yourself when you no "
                    "longer need them\n",
                    unproven, unproven == 1 ? "file" : "files", h->subject, h->dir,
                    made->origin.vault[0] == '\0' ? "cluster" : "vault and cluster");
    }
    return code;
}
