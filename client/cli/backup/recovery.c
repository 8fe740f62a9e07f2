/*
 * Maintains the cluster's recovery file (common/formats/recovery_file.h) in a directory. The import
 * command is in cluster/seal.c.
 *
 * The file is named cluster-ID.recovery. It is written to .cluster-ID.new, which also serves as the
 * lock between writers, and then renamed. Where the storage forbids replacing it, each later revision
 * of the keyring gets a file of its own, cluster-ID.REVISION.recovery.
 */
#include "client/cli/backup/backup.h"
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/formats/recovery_file.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/os/os.h"

#include <errno.h>
#include <libgen.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- the file ---- */

/* Decides whether to replace the recovery file at `path`. A damaged file is replaced. A file that
 * holds a key which would be lost is never replaced.
 *
 * A file with a higher revision may come from a concurrent run. *seen then receives that revision,
 * and the caller asks the cluster again. If the cluster's revision is still lower, the file is
 * damaged or the cluster was restored to an earlier state. */
static int check_existing(struct kl_cli *cli, const char *path, struct kl_bytes bytes,
                          const struct kl_recovery_file *ours, uint64_t *seen, bool *replace)
{
    struct kl_recovery_file old;
    uint8_t *there = NULL;
    size_t n = 0;
    enum kl_status st;
    int code;

    *replace = true;
    if (access(path, F_OK) != 0 && errno == ENOENT) {
        return KL_CLI_OK;
    }
    code = kl_cli_read(cli, path, KL_CLIENT_REQUEST_MAX, "recovery file", &there, &n);
    if (code != KL_CLI_OK) {
        return code;
    }
    st = kl_recovery_parse(kl_bytes_of(there, n), &old);
    if (st != KL_OK && st != KL_BLOB_FORMAT) {
        return KL_CLI_OK;
    }
    if (st == KL_OK && memcmp(old.cluster_id, ours->cluster_id, KL_ID_LEN) == 0) {
        const bool newer = old.revision > ours->revision && old.revision != *seen;

        if (newer || kl_recovery_supersedes(ours, &old)) {
            *seen = newer ? old.revision : *seen;
            *replace = !newer && !kl_bytes_eq(kl_bytes_of(there, n), bytes);
            return KL_CLI_OK;
        }
    }
    return kl_cli_complain(cli, KL_CLI_CONFLICT,
                           "%s was not replaced, because it may hold backup keys that this cluster "
                           "lacks; rename it, keep it, and run the command again",
                           path);
}

int kl_cli_directory_of(struct kl_cli *cli, const char *path, const char **dir)
{
    const int code = kl_cli_follow(cli, path, &path);
    const char *slash = strrchr(path, '/');

    *dir = slash == NULL ? "." : kl_cli_copy_text(cli, path, (size_t)(slash - path));
    return code;
}

static int write_failed(struct kl_cli *cli, const char *path)
{
    return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write %s: %s", path, strerror(errno));
}

/* Lets root give the file to the owner of its directory, such as a node's backup_dir. That user's own
 * backups would otherwise fail, because they must read the file. Only the seal opens it. */
static void hand_over(const struct kl_cli *cli, int fd, const char *dir)
{
    struct stat s;

    if (geteuid() == 0 && !cli->args.given[KL_OPT_OWNER] && stat(dir, &s) == 0) {
        (void)!fchown(fd, s.st_uid, (gid_t)-1);
    }
}

/* Writes the file under the name `path` if check_existing() agrees. Sets *fixed, and changes
 * nothing, if the storage forbids replacing the file that is there. `fixed` may be NULL. */
static int store_as(struct kl_cli *cli, const char *next, const char *path, struct kl_bytes bytes,
                    const struct kl_recovery_file *file, uint64_t *seen, bool *fixed)
{
    struct kl_work_file work;
    bool replace = false;
    int code;

    if (!kl_work_file_open(next, KL_WORK_WAIT, &work)) {
        return write_failed(cli, path);
    }
    code = check_existing(cli, path, bytes, file, seen, &replace);
    if (code != KL_CLI_OK || !replace ||
        (code = kl_cli_set_access(cli, work.fd, path, kl_cli_file_access(cli))) != KL_CLI_OK) {
        goto out;
    }
    hand_over(cli, work.fd, dirname(kl_cli_strdup(cli, path)));
    if (!kl_os_write_all(work.fd, bytes) || !kl_os_sync_file(work.fd)) {
        code = write_failed(cli, path);
    } else if (rename(work.path, path) == 0) {
        (void)kl_os_sync_parent(path);
        (void)close(work.fd);
        return KL_CLI_OK;
    } else if (fixed != NULL && kl_file_is_fixed(errno)) {
        *fixed = true;
    } else {
        code = write_failed(cli, path);
    }
out:
    kl_work_file_discard(&work);
    return code;
}

int kl_cli_recovery_store(struct kl_cli *cli, const char *dir, struct kl_bytes bytes,
                          uint64_t *seen, const char **path)
{
    struct kl_recovery_file file;
    char id[KL_ID_HEX_LEN + 1];
    const char *next;
    bool fixed = false;
    int code;

    if (kl_recovery_parse(bytes, &file) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_INTERNAL,
                               "the cluster sent a recovery file that this program cannot read; "
                               "use a kluis program of the same release as the cluster");
    }
    kl_hex_encode(file.cluster_id, KL_ID_LEN, id);
    *path = kl_cli_format(cli, "%s/cluster-%s.recovery", dir, id);
    next = kl_cli_format(cli, "%s/.cluster-%s.new", dir, id);
    code = store_as(cli, next, *path, bytes, &file, seen, &fixed);
    if (!fixed) {
        return code;
    }
    *path = kl_cli_format(cli, "%s/cluster-%s.%llu.recovery", dir, id,
                          (unsigned long long)file.revision);
    return store_as(cli, next, *path, bytes, &file, seen, NULL);
}

/* ---- the cluster ---- */

/* Sends a recovery export request, authorised by the permission to back up `vault`, or by
 * cluster/backup if `vault` is NULL. The caller frees *out with kl_pb_wipe_free(). */
static enum kluis_status ask_export(struct kl_cli *cli, const char *vault,
                                    Kluis__V1__RecoveryExportRequest *request, uint32_t timeout_ms,
                                    Kluis__V1__RecoveryExportResponse **out)
{
    void *response = NULL;
    enum kluis_status st;

    request->vault = kl_cli_pb(vault);
    st =
        kl_cli_rpc(cli, vault == NULL ? KL_RPC(Recovery, Export) : KL_RPC(Recovery, ExportForVault),
                   request, NULL, timeout_ms, &response);
    *out = response;
    return st;
}

/* Records in the cluster that the keys in an earlier response have been saved. A failure is
 * ignored, because it only causes an unnecessary warning later. */
static void report_saved(struct kl_cli *cli, const char *vault,
                         const Kluis__V1__RecoveryExportResponse *earlier)
{
    Kluis__V1__RecoveryExportRequest request = KLUIS__V1__RECOVERY_EXPORT_REQUEST__INIT;
    Kluis__V1__RecoveryExportResponse *r = NULL;

    if (!earlier->saved) {
        request.saved_state = earlier->state;
        (void)ask_export(cli, vault, &request, kl_cli_probe_ms(cli), &r);
        kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    }
}

static int fetch_and_store(struct kl_cli *cli, const char *vault, const char *dir, uint64_t *seen,
                           const char **path)
{
    const uint64_t before = *seen;
    Kluis__V1__RecoveryExportRequest request = KLUIS__V1__RECOVERY_EXPORT_REQUEST__INIT;
    Kluis__V1__RecoveryExportResponse *r = NULL;
    enum kluis_status st;
    int code;

    request.with_file = true;
    st = ask_export(cli, vault, &request, 0, &r);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = kl_cli_recovery_store(cli, dir, kl_bytes_of(r->file.data, r->file.len), seen, path);
    if (code == KL_CLI_OK && *seen == before) {
        report_saved(cli, vault, r);
    }
    kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    return code;
}

int kl_cli_recovery_keep(struct kl_cli *cli, const char *vault, const char *dir, const char **path)
{
    uint64_t seen = 0;
    uint64_t before;
    int code;

    do {
        before = seen;
        code = fetch_and_store(cli, vault, dir, &seen, path);
    } while (code == KL_CLI_OK && seen != before);
    return code;
}

bool kl_cli_recovery_is_saved(struct kl_cli *cli, const char *vault)
{
    Kluis__V1__RecoveryExportRequest request = KLUIS__V1__RECOVERY_EXPORT_REQUEST__INIT;
    Kluis__V1__RecoveryExportResponse *r = NULL;
    const bool saved = ask_export(cli, vault, &request, 0, &r) == KLUIS_OK && r->saved;

    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    return saved;
}

/* The file is fetched after the backup, so that it has the key even if one was rotated meanwhile. */
int kl_cli_recovery_beside(struct kl_cli *cli, const char *vault, const char *backup)
{
    const char *dir = NULL;
    const char *path = NULL;
    int code = kl_cli_directory_of(cli, backup, &dir);

    if (code == KL_CLI_OK) {
        code = kl_cli_recovery_keep(cli, vault, dir, &path);
    }
    return code == KL_CLI_OK
               ? code
               : kl_cli_complain(cli, code,
                                 "%s was written, but the recovery file may lack its key", backup);
}

/* ---- commands ---- */

int kl_cli_operator_export_recovery(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"File", "file"}};
    const char *path = NULL;
    const int code = kl_cli_recovery_keep(cli, NULL, cli->args.text[KL_OPT_DIRECTORY], &path);
    json_t *out;

    if (code != KL_CLI_OK) {
        return code;
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "file", kl_cli_text(path));
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}

/* The key state is read before the backup, so that a key created during the backup is not recorded
 * as saved. */
/* Backs up the cluster, then records in the cluster that its backup key has an external copy. */
int kl_cli_cluster_backup_and_report(struct kl_cli *cli)
{
    Kluis__V1__RecoveryExportRequest request = KLUIS__V1__RECOVERY_EXPORT_REQUEST__INIT;
    Kluis__V1__RecoveryExportResponse *before = NULL;
    const enum kluis_status st = ask_export(cli, NULL, &request, kl_cli_probe_ms(cli), &before);
    const int code = kl_cli_cluster_backup(cli);

    if (st == KLUIS_OK && code == KL_CLI_OK) {
        report_saved(cli, NULL, before);
    }
    kl_pb_wipe_free((ProtobufCMessage *)before, &kl_pb_allocator);
    return code;
}
