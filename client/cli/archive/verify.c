/* Implements `kluis archive verify`, which needs neither the cluster nor the seal. */
#include "common/archive/verify.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/archive/timeline.h"
#include "common/os/datetime.h"

/* While nothing is written, the archiver stores a file every 15 minutes. */
enum { MAX_AGE_MS = 20 * 60000 };

struct checked_files {
    uint64_t base_sum;
    json_t *intact; /* The keys are the names. */
};

static void note_if_intact(void *arg, const char *name, uint64_t sum)
{
    const struct checked_files *files = arg;
    struct kl_archive_file file = {};

    if (strcmp(name, KL_ARCHIVE_BASE_NAME) == 0
            ? files->base_sum == sum
            : kl_archive_parse_file(name, &file) && file.sum == sum) {
        kl_cli_put(files->intact, name, json_true());
    }
}

/* Returns the exit code, and adds the chain's row unless the destination has failed. */
static int verify_chain(struct kl_cli *cli, const struct kl_archive_chain *c, json_t *rows)
{
    const char *from = cli->args.text[KL_OPT_FROM_ARCHIVE];
    uint64_t unchecked = 0;
    struct kl_why why;
    int code = kl_archive_is_intact(c, &why)
                   ? KL_CLI_OK
                   : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);

    /* Starting rclone for each file is slow, so that only explains the files that fail here. */
    json_t *intact = kl_cli_must(json_object());
    if (code == KL_CLI_OK && kl_destination_is_remote(from) && c->files[c->files_n - 1].sum != 0) {
        kl_destination_checksums(from, c->folder.text, note_if_intact,
                                 &(struct checked_files){c->files[0].base_sum, intact});
    }
    for (size_t at = 0; at <= c->files_n && code == KL_CLI_OK; at++) {
        const enum kl_archive_file_state state =
            json_object_get(intact, kl_archive_expected_at(c, at).name.text) != NULL
                ? KL_FILE_INTACT
                : kl_archive_verify_listed(from, c, at, &why);

        if (state == KL_FILE_UNREADABLE) {
            json_decref(intact);
            return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "--from: %s", why.text);
        }
        unchecked += state == KL_FILE_UNCHECKED;
        if (state == KL_FILE_MISSING || state == KL_FILE_DAMAGED) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);
        }
    }
    json_decref(intact);
    if (!kl_archive_ends_cleanly(c, &why)) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "warning: %s", why.text);
    }
    kl_cli_append(rows, kl_cli_must(json_pack("{s:s,s:I,s:I,s:s}", "state",
                                              code != KL_CLI_OK ? "damaged"
                                              : unchecked != 0  ? "unchecked"
                                                                : "intact",
                                              "files", (json_int_t)c->files_n + 1, "unchecked",
                                              (json_int_t)unchecked, "folder", c->folder.text)));
    return code;
}

static int check_age(struct kl_cli *cli, const struct kl_archive_shared *newest)
{
    const uint64_t limit_ms =
        cli->args.given[KL_OPT_MAX_AGE] ? cli->args.number[KL_OPT_MAX_AGE] : MAX_AGE_MS;
    const uint64_t now_ms = kl_cli_wall_ms();

    if (newest->chain == NULL) {
        return kl_cli_complain(
            cli, KL_CLI_UNAVAILABLE,
            "the newest cluster has no moment to which every group can be restored; "
            "run kluis archive list");
    }
    if (newest->until_ms > now_ms + KL_ARCHIVE_CLOCKS_AGREE_MS) {
        return kl_cli_complain(cli, KL_CLI_UNAVAILABLE,
                               "the archive ends in the future, at %s; check the clocks",
                               kl_exact_time(newest->until_ms).text);
    }
    return now_ms <= newest->until_ms + limit_ms
               ? KL_CLI_OK
               : kl_cli_complain(
                     cli, KL_CLI_UNAVAILABLE,
                     "the archive can restore every group only to %s, which is more than %llu s "
                     "ago; check the archiver's log",
                     kl_exact_time(newest->until_ms).text, (unsigned long long)limit_ms / 1000);
}

/* Sets *cluster to the one that the option names, or to the only one. */
static int choose_cluster(struct kl_cli *cli, const struct kl_archive_catalog *catalog,
                          const char **cluster)
{
    const char *wanted =
        cli->args.given[KL_OPT_ARCHIVED_CLUSTER] ? cli->args.text[KL_OPT_ARCHIVED_CLUSTER] : NULL;

    for (const struct kl_archive_chain *c = catalog->chains; c != catalog->chains + catalog->n;
         c++) {
        if (c->files_n == 0 || (wanted != NULL && strcmp(wanted, c->cluster) != 0)) {
            continue;
        }
        if (*cluster != NULL && strcmp(*cluster, c->cluster) != 0) {
            return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "the archive holds several clusters, and one must not hide the "
                                   "age of another; choose one with --cluster ID; the newest is %s",
                                   catalog->chains[catalog->n - 1].cluster);
        }
        *cluster = c->cluster;
    }
    return *cluster != NULL
               ? KL_CLI_OK
               : kl_cli_complain(
                     cli, KL_CLI_NOT_FOUND,
                     "%s holds no complete chain%s; give the destination of kluis archive run",
                     cli->args.text[KL_OPT_FROM_ARCHIVE], wanted == NULL ? "" : " of that cluster");
}

static int verify(struct kl_cli *cli, const struct kl_archive_catalog *catalog)
{
    static const struct kl_cli_column columns[] = {
        {"State", "state"}, {"Files", "files"}, {"Unchecked", "unchecked"}, {"Folder", "folder"}};
    uint64_t left = cli->args.given[KL_OPT_NEWEST] ? cli->args.number[KL_OPT_NEWEST] : UINT64_MAX;
    const char *cluster = NULL;
    struct kl_why why;
    int code = kl_archive_is_not_nested(cli->args.text[KL_OPT_FROM_ARCHIVE], catalog, &why)
                   ? choose_cluster(cli, catalog, &cluster)
                   : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);

    if (code != KL_CLI_OK) {
        return code;
    }
    const struct kl_archive_chain *latest = kl_archive_newest(catalog, cluster);
    const struct kl_archive_shared newest = kl_archive_newest_shared(catalog, cluster);
    json_t *rows = kl_cli_must(json_array());

    /* Reading the files can take longer than the age that is allowed. */
    code = check_age(cli, &newest);
    for (size_t i = catalog->n; i-- > 0 && code != KL_CLI_LOCAL_IO;) {
        const struct kl_archive_chain *c = &catalog->chains[i];

        /* The chain that a restore would take need not be the one that started last. */
        if (c->files_n != 0 && strcmp(c->cluster, cluster) == 0 &&
            (left != 0 || c == latest || c == newest.chain)) {
            const int found = verify_chain(cli, c, rows);

            code = found != KL_CLI_OK ? found : code;
            left -= left != 0;
        }
    }
    cli->shortfall = code;
    return kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
}

int kl_cli_archive_verify(struct kl_cli *cli)
{
    struct kl_archive_catalog catalog;
    struct kl_why why;
    const int code = kl_archive_catalog_read(cli->args.text[KL_OPT_FROM_ARCHIVE], &catalog, &why)
                         ? verify(cli, &catalog)
                         : kl_cli_complain(cli, KL_CLI_LOCAL_IO, "--from: %s", why.text);

    kl_archive_catalog_done(&catalog);
    return code;
}
