/* Implements `kluis archive list`, which needs only the names of the archive's files. */
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/archive/catalog.h"
#include "common/os/datetime.h"

static json_t *row_of(const struct kl_archive_chain *chain, const char *state, uint64_t from_ms,
                      uint64_t until_ms)
{
    return kl_cli_must(json_pack("{s:s,s:s,s:s,s:s,s:n,s:n,s:n}", "cluster", chain->cluster,
                                 "state", state, "from", kl_exact_time(from_ms).text, "until",
                                 kl_exact_time(until_ms).text, "seal", "bytes", "folder"));
}

/* Adds the rows of a chain. *reached_ms is the end of its cluster's earlier rows, or 0. */
static void add_rows(json_t *rows, const struct kl_archive_chain *chain, uint64_t *reached_ms)
{
    const struct kl_archive_period period = kl_archive_period_of(chain);
    const uint64_t from_ms = chain->usable_n != 0 ? period.from_ms : chain->start_ms;
    uint64_t until_ms = chain->usable_n != 0 ? period.until_ms : from_ms;

    if (*reached_ms != 0 && from_ms > *reached_ms) {
        kl_cli_append(rows, row_of(chain, "gap", *reached_ms, from_ms));
    }
    if (chain->usable_n != 0) {
        json_t *row = row_of(chain, "restorable", from_ms, until_ms);

        kl_cli_put(row, "seal", kl_cli_text(chain->seal));
        kl_cli_put(row, "bytes", kl_cli_integer(chain->base_bytes + chain->segment_bytes));
        kl_cli_put(row, "folder", kl_cli_text(chain->folder.text));
        kl_cli_append(rows, row);
    }
    if (chain->usable_n != chain->files_n) {
        const uint64_t end_ms = chain->files[chain->files_n - 1].until_ms;

        kl_cli_append(rows, row_of(chain, "damaged", until_ms, end_ms));
        until_ms = end_ms;
    }
    *reached_ms = until_ms > *reached_ms ? until_ms : *reached_ms;
}

static int print(struct kl_cli *cli, const struct kl_archive_catalog *catalog)
{
    static const struct kl_cli_column columns[] = {{"State", "state"}, {"From", "from"},
                                                   {"Until", "until"}, {"Seal", "seal"},
                                                   {"Bytes", "bytes"}, {"Cluster", "cluster"}};
    json_t *rows = kl_cli_must(json_array());
    uint64_t reached_ms = 0;
    struct kl_why why;
    int code = KL_CLI_OK;
    int printed;

    for (size_t i = 0; i < catalog->n; i++) {
        const struct kl_archive_chain *chain = &catalog->chains[i];

        reached_ms = i != 0 && strcmp(chain->cluster, chain[-1].cluster) == 0 ? reached_ms : 0;
        if (chain->files_n != 0) {
            add_rows(rows, chain, &reached_ms);
        }
        if (!kl_archive_ends_cleanly(chain, &why)) {
            (void)kl_cli_complain(cli, KL_CLI_OK, "warning: %s", why.text);
        }
        if (!kl_archive_is_intact(chain, &why)) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);
        }
    }
    if (catalog->foreign_n != 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "warning: %s", catalog->foreign.text);
    }
    if (json_array_size(rows) == 0) {
        json_decref(rows);
        return kl_cli_complain(
            cli, KL_CLI_NOT_FOUND,
            "%s holds no complete chain; give the destination of kluis archive run",
            cli->args.text[KL_OPT_FROM_ARCHIVE]);
    }
    printed = kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
    return code != KL_CLI_OK ? code : printed;
}

int kl_cli_archive_list(struct kl_cli *cli)
{
    struct kl_archive_catalog catalog;
    struct kl_why why;
    const int code = kl_archive_catalog_read(cli->args.text[KL_OPT_FROM_ARCHIVE], &catalog, &why)
                         ? print(cli, &catalog)
                         : kl_cli_complain(cli, KL_CLI_LOCAL_IO, "--from: %s", why.text);

    kl_archive_catalog_done(&catalog);
    return code;
}
