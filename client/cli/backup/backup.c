/*
 * Implements `kluis vault backup`, `kluis vault restore`, `kluis backup verify` and `kluis backup
 * revocation`.
 */
#include "client/cli/backup/backup.h"
#include "client/cli/backup/job.h"
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <string.h>

struct activity {
    struct kl_cli *cli;
    struct kl_cli_progress *progress;
    const char *created; /* The vault that this restore has created, or NULL. */
};

/* Updates the progress line on the terminal. Returns true, so that the transfer continues. */
static bool show(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    const struct activity *w = arg;

    (void)versions;
    kl_cli_progress_at(w->progress, "%llu objects, %llu MiB", (unsigned long long)objects,
                       (unsigned long long)(bytes >> 20));
    return true;
}

static void made(void *arg, const char *vault)
{
    struct activity *w = arg;

    w->created = kl_cli_strdup(w->cli, vault);
    kl_cli_policy_of_creator(w->cli, vault);
}

int kl_cli_backup_failed(struct kl_cli *cli, enum kluis_status st)
{
    return st == KLUIS_IO ? kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s", kluis_last_error())
           : st == KLUIS_NOT_ALLOWED ? (kl_cli_failed(cli, st), KL_CLI_CONFLICT)
                                     : kl_cli_failed(cli, st);
}

static int refuse_pipe(struct kl_cli *cli, const char *path)
{
    return strcmp(path, "-") == 0 ? kl_cli_complain(cli, KL_CLI_USAGE,
                                                    "--file must name a file, not -, because a "
                                                    "vault backup is read and written in pieces")
                                  : KL_CLI_OK;
}

void kl_cli_backup_revoked(const struct kl_cli *cli, const char *path, uint64_t objects)
{
    if (objects != 0) {
        kl_cli_warn(cli,
                    "kluis: %s: %llu %s not restored: purged with %s backups\n"
                    "hint: to list the revoked objects, run kluis backup verify FILE --query "
                    "'[0].contents[?revocation]'\n",
                    path, (unsigned long long)objects, objects == 1 ? "object is" : "objects are",
                    objects == 1 ? "its" : "their");
    }
}

json_t *kl_cli_backup_json(const char *path, const struct kluis_backup *backup)
{
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "file", kl_cli_text(path));
    kl_cli_put(out, "vault", kl_cli_text(backup->vault));
    kl_cli_put(out, "objects", json_integer((json_int_t)backup->objects));
    kl_cli_put(out, "versions", json_integer((json_int_t)backup->versions));
    kl_cli_put(out, "bytes", json_integer((json_int_t)backup->bytes));
    kl_cli_put(out, "time", kl_cli_date(backup->time_ms / 1000));
    kl_cli_put(out, "index", json_integer((json_int_t)backup->index));
    return out;
}

static int print(struct kl_cli *cli, json_t *result)
{
    static const struct kl_cli_column columns[] = {
        {"File", "file"},   {"Vault", "vault"}, {"Objects", "objects"}, {"Versions", "versions"},
        {"Bytes", "bytes"}, {"Time", "time"},   {"Index", "index"},
    };
    static const struct kl_cli_column of_cluster[] = {
        {"File", "file"}, {"Bytes", "bytes"}, {"Time", "time"}};

    return cli->args.given[KL_OPT_WHOLE_CLUSTER]
               ? kl_cli_print(cli, result, KL_CLI_COLUMNS(of_cluster))
               : kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}

int kl_cli_backup_print_all(struct kl_cli *cli, json_t *all, int code)
{
    int printed;

    if (code != KL_CLI_OK && json_array_size(all) == 0) {
        json_decref(all);
        return code;
    }
    printed = print(cli, all);
    return code == KL_CLI_OK ? printed : code;
}

int kl_cli_vault_backup(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    struct kluis_backup_options options = {.replace = cli->args.given[KL_OPT_FORCE],
                                           .progress = show};
    struct kluis_backup *backup = NULL;
    struct activity activity;
    enum kluis_status st;
    int code = refuse_pipe(cli, path);

    code = code == KL_CLI_OK ? kl_cli_may_write(cli, path, options.replace) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    activity = (struct activity){.cli = cli, .progress = kl_cli_progress_start(cli, "backing up")};
    options.arg = &activity;
    st = kl_cli_job_backup(cli, cli->args.text[KL_OPT_NAME], path, &options, &backup);
    kl_cli_progress_end(activity.progress);
    if (st != KLUIS_OK) {
        return kl_cli_backup_failed(cli, st);
    }
    code = kl_cli_recovery_beside(cli, backup->vault, path);
    if (code == KL_CLI_OK) {
        code = print(cli, kl_cli_backup_json(path, backup));
    }
    kluis_backup_free(backup);
    return code;
}

int kl_cli_vault_restore(struct kl_cli *cli)
{
    struct activity activity = {.cli = cli};
    const struct kluis_backup_options options = {.progress = show, .made = made, .arg = &activity};
    struct kluis_vault *vault = NULL;
    enum kluis_status st;
    int code = refuse_pipe(cli, cli->args.text[KL_OPT_FILE]);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (cli->args.given[KL_OPT_RESTORE_OBJECTS] && cli->args.given[KL_OPT_WITH_ACCESS]) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--objects restores no access, so omit --with-access");
    }
    if (cli->args.given[KL_OPT_RESTORE_OBJECTS]) {
        return kl_cli_restore_objects(cli);
    }
    activity.progress = kl_cli_progress_start(cli, "restoring");
    st = kl_cli_job_restore(cli, cli->args.text[KL_OPT_FILE], cli->args.text[KL_OPT_NAME], &options,
                            &vault);
    kl_cli_progress_end(activity.progress);
    if (st == KLUIS_FORBIDDEN && activity.created != NULL) {
        kl_cli_warn(cli,
                    "kluis: the vault %s was created and is still empty; once you have access to "
                    "it, run the same command again\n",
                    activity.created);
    }
    if (st != KLUIS_OK) {
        return kl_cli_backup_failed(cli, st);
    }
    kl_cli_backup_revoked(cli, cli->args.text[KL_OPT_FILE], vault->restore_left_out);
    return kl_cli_vault_print(cli, st, vault);
}

/* ---- verify ---- */

struct contents {
    json_t *rows;
    uint64_t revoked;
};

static void add_object(void *arg, const struct kluis_backup_object *object)
{
    struct contents *contents = arg;
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "kind", kl_cli_text(object->kind));
    kl_cli_put(row, "name", kl_cli_text(object->name));
    kl_cli_put(row, "versions", json_integer((json_int_t)object->versions));
    kl_cli_put(row, "deletedDate", kl_cli_date(object->deleted_ms / 1000));
    kl_cli_put(row, "scheduledPurgeDate", kl_cli_date(object->scheduled_purge_ms / 1000));
    if (object->revocation[0] != '\0') {
        kl_cli_put(row, "revocation", kl_cli_text(object->revocation));
        contents->revoked++;
    }
    kl_cli_append(contents->rows, row);
}

static int verify(struct kl_cli *cli, const char *path, json_t **out)
{
    struct kl_cli_progress *progress = kl_cli_progress_start(cli, "verifying");
    struct contents contents = {kl_cli_must(json_array()), 0};
    struct kluis_backup *backup = NULL;
    enum kluis_status st = kluis_backup_verify(cli->client, path, add_object, &contents, &backup);

    kl_cli_progress_end(progress);
    if (st != KLUIS_OK) {
        json_decref(contents.rows);
        return kl_cli_backup_failed(cli, st);
    }
    *out = kl_cli_backup_json(path, backup);
    kl_cli_put(*out, "contents", contents.rows);
    kl_cli_put(*out, "revoked", json_integer((json_int_t)contents.revoked));
    kl_cli_backup_revoked(cli, path, contents.revoked);
    kluis_backup_free(backup);
    return KL_CLI_OK;
}

int kl_cli_backup_verify(struct kl_cli *cli)
{
    json_t *all = kl_cli_must(json_array());
    int code = KL_CLI_OK;

    for (size_t i = 0; i < cli->args.files_n; i++) {
        json_t *one = NULL;
        int failed = verify(cli, cli->args.files[i], &one);

        if (failed == KL_CLI_OK) {
            kl_cli_append(all, one);
        }
        code = code == KL_CLI_OK ? failed : code;
    }
    return kl_cli_backup_print_all(cli, all, code);
}

/* ---- revocations ---- */

static void add_revocation(void *arg, const struct kluis_revocation *r)
{
    kl_cli_found_add(arg,
                     json_pack("{s:o,s:o,s:o,s:o,s:o,s:o}", "id", kl_cli_text(r->id), "vault",
                               kl_cli_text(r->vault), "kind", kl_cli_text(r->kind), "name",
                               kl_cli_text(r->name), "created", kl_cli_date(r->created_ms / 1000),
                               "revoked", kl_cli_date(r->revoked_ms / 1000)),
                     r->revoked_ms);
}

int kl_cli_revocation_list(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"VAULT", "vault"},
                                                   {"KIND", "kind"},
                                                   {"NAME", "name"},
                                                   {"REVOKED", "revoked"},
                                                   {"ID", "id"}};
    struct kl_cli_found found = {.max = SIZE_MAX};
    enum kluis_status st = kluis_revocation_list(cli->client, cli->args.text[KL_OPT_SUBSCRIPTION],
                                                 0, add_revocation, &found);
    json_t *list;

    kl_cli_found_sort(&found);
    list = kl_cli_found_take(&found);
    if (st != KLUIS_OK) {
        json_decref(list);
        return kl_cli_failed(cli, st);
    }
    return kl_cli_print(cli, list, KL_CLI_COLUMNS(columns));
}

int kl_cli_revocation_delete(struct kl_cli *cli)
{
    enum kluis_status st = kluis_revocation_delete(cli->client, cli->args.text[KL_OPT_SUBSCRIPTION],
                                                   cli->args.text[KL_OPT_REVOCATION], 0);

    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}
