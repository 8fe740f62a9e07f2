/* Implements `kluis secret backup`, `kluis key backup` and `kluis certificate backup`. */
#include "client/cli/backup/backup.h"
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <string.h>

/* Returns true if a node of release 0.19 wrote the backup. Its response has no recovery file,
 * and does not mention a pending request. */
static bool is_from_old_node(const struct kluis_blob *blob)
{
    return blob->recovery_file_len == 0;
}

/* Works like keep_key() for a node of release 0.19. Fetching its recovery file needs a
 * permission that the caller may lack, so the backup is written in any case. */
static void keep_key_of_old_node(struct kl_cli *cli, const char *path)
{
    const char *vault = kl_cli_vault_of(cli);
    const char *dir = NULL;
    const bool kept = strcmp(path, "-") == 0
                          ? kl_cli_recovery_is_saved(cli, vault)
                          : kl_cli_directory_of(cli, path, &dir) == KL_CLI_OK &&
                                kl_cli_recovery_keep(cli, vault, dir, &path) == KL_CLI_OK;

    if (!kept) {
        kl_cli_fall_short(cli, "the key of this backup may exist only in the cluster, because the "
                               "node runs an earlier release; run kluis operator export-recovery");
    }
}

/* Makes sure that the key of a backup exists outside the cluster, before the backup is written.
 * `seen` is as for kl_cli_recovery_store(). */
static int keep_key(struct kl_cli *cli, const char *path, const struct kluis_blob *blob,
                    uint64_t *seen)
{
    const char *dir = NULL;
    int code;

    if (is_from_old_node(blob)) {
        keep_key_of_old_node(cli, path);
        return KL_CLI_OK;
    }
    if (strcmp(path, "-") == 0) {
        return blob->key_saved
                   ? KL_CLI_OK
                   : kl_cli_complain(cli, KL_CLI_CONFLICT,
                                     "no backup was written, because its key exists only in the "
                                     "cluster; give --file a file name, or first run kluis "
                                     "operator export-recovery");
    }
    code = kl_cli_directory_of(cli, path, &dir);
    return code == KL_CLI_OK
               ? kl_cli_recovery_store(cli, dir,
                                       kl_bytes_of(blob->recovery_file, blob->recovery_file_len),
                                       seen, &path)
               : code;
}

/* The caller frees *blob, also after a failure. */
static int fetch(struct kl_cli *cli, const char *path, struct kluis_blob **blob)
{
    uint64_t seen = 0;
    uint64_t before;
    int code;

    do {
        struct kl_cli_progress *progress = kl_cli_progress_start(cli, "backing up");
        enum kluis_status st;

        kluis_blob_free(*blob);
        *blob = NULL;
        st = cli->kind->backup(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), 0, blob);
        kl_cli_progress_end(progress);
        before = seen;
        code = st == KLUIS_OK ? keep_key(cli, path, *blob, &seen) : kl_cli_failed(cli, st);
    } while (code == KL_CLI_OK && seen != before);
    return code;
}

static int deliver(struct kl_cli *cli, const char *path, const struct kluis_blob *blob)
{
    static const struct kl_cli_column columns[] = {
        {"File", "file"}, {"Bytes", "bytes"}, {"Versions", "versions"}};
    const int code = kl_cli_write(cli, path, blob->data, blob->len, cli->args.given[KL_OPT_FORCE]);
    json_t *result;

    if (code != KL_CLI_OK || strcmp(path, "-") == 0) {
        kl_cli_say_age(cli);
        return code;
    }
    result = kl_cli_must(json_object());
    kl_cli_put(result, "file", kl_cli_text(path));
    kl_cli_put(result, "bytes", json_integer((json_int_t)blob->len));
    kl_cli_put(result, "versions", json_integer(blob->version_count));
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}

static bool has_request(struct kl_cli *cli)
{
    struct kluis_certificate_request *request = NULL;
    const bool found =
        strcmp(cli->kind->name, "certificate") == 0 &&
        kluis_certificate_get_request(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                      kl_cli_probe_ms(cli), &request) == KLUIS_OK &&
        strcmp(request->status, "completed") != 0;

    kluis_certificate_request_free(request);
    return found;
}

int kl_cli_object_backup(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    struct kluis_blob *blob = NULL;
    int code;

    if (strcmp(path, "-") == 0 && cli->world->out_terminal != NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "a backup is binary and is not written to a terminal; redirect the "
                               "output or give --file a file name");
    }
    code = kl_cli_may_write(cli, path, cli->args.given[KL_OPT_FORCE]);
    if (code != KL_CLI_OK) {
        return code;
    }
    code = fetch(cli, path, &blob);
    if (code == KL_CLI_OK) {
        code = deliver(cli, path, blob);
    }
    if (code == KL_CLI_OK && (is_from_old_node(blob) ? has_request(cli) : blob->request_left_out)) {
        kl_cli_fall_short(cli, "the backup lacks the certificate's pending request and its private "
                               "key; merge or delete the request first, or use kluis vault backup");
    }
    kluis_blob_free(blob);
    return code;
}
