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

/* Returns the exit code, and adds the chain's row unless the destination has failed. */
static int verify_chain(struct kl_cli *cli, const struct kl_archive_chain *c, json_t *rows)
{
    const char *from = cli->args.text[KL_OPT_FROM_ARCHIVE];
    uint64_t unchecked = 0;
    struct kl_why why;
    int code = kl_archive_is_intact(c, &why)
                   ? KL_CLI_OK
                   : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);

    for (size_t at = 0; at <= c->files_n && code == KL_CLI_OK; at++) {
        const enum kl_archive_file_state state = kl_archive_verify_listed(from, c, at, &why);

        if (state == KL_FILE_UNREADABLE) {
            return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "--from: %s", why.text);
        }
        unchecked += state == KL_FILE_UNCHECKED;
        if (state == KL_FILE_MISSING || state == KL_FILE_DAMAGED) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);
        }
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

static int verify(struct kl_cli *cli, const struct kl_archive_catalog *catalog)
{
    static const struct kl_cli_column columns[] = {
        {"State", "state"}, {"Files", "files"}, {"Unchecked", "unchecked"}, {"Folder", "folder"}};
    const char *from = cli->args.text[KL_OPT_FROM_ARCHIVE];
    const struct kl_archive_chain *last = catalog->n == 0 ? NULL : &catalog->chains[catalog->n - 1];
    uint64_t left = cli->args.given[KL_OPT_NEWEST] ? cli->args.number[KL_OPT_NEWEST] : UINT64_MAX;
    struct kl_archive_shared newest;
    struct kl_why why;
    json_t *rows;
    int code;

    if (!kl_archive_is_not_nested(from, catalog, &why)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);
    }
    if (last == NULL || last->files_n == 0) {
        return kl_cli_complain(
            cli, KL_CLI_NOT_FOUND,
            "%s holds no complete chain; give the destination of kluis archive run", from);
    }
    /* Reading the files can take longer than the age that is allowed. */
    newest = kl_archive_newest_shared(catalog, last->cluster);
    code = check_age(cli, &newest);
    rows = kl_cli_must(json_array());
    for (size_t i = catalog->n; i-- > 0 && left != 0 && code != KL_CLI_LOCAL_IO;) {
        if (catalog->chains[i].files_n != 0) {
            const int found = verify_chain(cli, &catalog->chains[i], rows);

            code = found != KL_CLI_OK ? found : code;
            left--;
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
