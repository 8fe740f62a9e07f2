/* Implements `kluis archive list`, which needs only the names of the archive's files. */
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/archive/timeline.h"
#include "common/os/datetime.h"

struct table {
    json_t *rows;
    const struct kl_archive_catalog *catalog;
    const struct kl_archive_chain *chain;
    const struct kl_archive_chain *set_back; /* A later chain that starts at an earlier time. */
    uint64_t reached_ms;                     /* The end of the cluster's earlier rows, or 0. */
    bool has_bytes;                          /* A row of the chain has shown its size. */
};

static void add_row(struct table *t, const char *state, uint64_t from_ms, uint64_t until_ms)
{
    const struct kl_archive_chain *chain = t->chain;
    json_t *row =
        kl_cli_must(json_pack("{s:s,s:s,s:s,s:s,s:n,s:n,s:n}", "cluster", chain->cluster, "state",
                              state, "from", kl_exact_time(from_ms).text, "until",
                              kl_exact_time(until_ms).text, "seal", "bytes", "folder"));

    if (strcmp(state, "restorable") == 0 || strcmp(state, "partial") == 0) {
        kl_cli_put(row, "seal", kl_cli_text(chain->seal));
        kl_cli_put(row, "bytes",
                   kl_cli_integer(t->has_bytes ? 0 : chain->base_bytes + chain->segment_bytes));
        kl_cli_put(row, "folder", kl_cli_text(chain->folder.text));
        t->has_bytes = true;
    }
    kl_cli_append(t->rows, row);
    t->reached_ms = until_ms > t->reached_ms ? until_ms : t->reached_ms;
}

static void add_gap(struct table *t, uint64_t until_ms)
{
    if (t->reached_ms != 0 && until_ms > t->reached_ms) {
        add_row(t, "gap", t->reached_ms, until_ms);
    }
}

/* Adds the chain's time up to until_ms in which some group falls short, if it is at least that long. */
static void add_partial(struct table *t, uint64_t until_ms, uint64_t at_least_ms)
{
    const uint64_t from_ms =
        t->reached_ms > t->chain->start_ms ? t->reached_ms : t->chain->start_ms;

    if (until_ms >= from_ms + at_least_ms) {
        add_gap(t, from_ms);
        add_row(t, "partial", from_ms, until_ms);
    }
}

static void add_rows(struct table *t)
{
    const struct kl_archive_chain *chain = t->chain;
    const struct kl_archive_file *last = &chain->files[chain->files_n - 1];
    struct kl_archive_period period;
    struct kl_archive_part part;

    t->has_bytes = false;
    for (size_t at = 0; kl_archive_next_period(chain, &at, &period);) {
        /* Each chain starts with a moment in which its bases are still being taken. */
        add_partial(t, period.from_ms, t->has_bytes ? 1 : KL_ARCHIVE_LAGGING_MS);
        add_gap(t, period.from_ms);
        while (kl_archive_next_part(t->catalog, chain, &period, &part)) {
            add_row(t, part.skipped ? "skipped" : "restorable", part.from_ms, part.until_ms);
        }
    }
    add_partial(t, kl_archive_end_ms(chain), t->has_bytes ? KL_ARCHIVE_LAGGING_MS : 0);
    if (chain->usable_n != chain->files_n) {
        add_gap(t, chain->start_ms);
        add_row(t, "damaged", chain->usable_n == 0 ? chain->start_ms : kl_archive_end_ms(chain),
                last->newest_ms);
    }
}

/* Warns if the chain's last times are ones that the clocks have shown again later. */
static void check_clocks(struct kl_cli *cli, struct table *t)
{
    const struct kl_archive_chain *rival = kl_archive_set_back(t->catalog, t->chain);

    if (rival != NULL) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "warning: the clocks were set back to %s, so the later times of the "
                              "chain %s may be wrong",
                              kl_exact_time(rival->start_ms).text, t->chain->folder.text);
        t->set_back = rival;
    }
}

static int print(struct kl_cli *cli, const struct kl_archive_catalog *catalog)
{
    static const struct kl_cli_column columns[] = {{"State", "state"}, {"From", "from"},
                                                   {"Until", "until"}, {"Seal", "seal"},
                                                   {"Bytes", "bytes"}, {"Cluster", "cluster"}};
    const char *from = cli->args.text[KL_OPT_FROM_ARCHIVE];
    struct table t = {.rows = kl_cli_must(json_array()), .catalog = catalog};
    struct kl_why why;
    int code = KL_CLI_OK;
    int printed;

    for (size_t i = 0; i < catalog->n; i++) {
        t.chain = &catalog->chains[i];
        if (i == 0 || t.chain == t.set_back || strcmp(t.chain->cluster, t.chain[-1].cluster) != 0) {
            t.reached_ms = 0;
        }
        if (t.chain->files_n != 0) {
            add_rows(&t);
            check_clocks(cli, &t);
        }
        if (!kl_archive_ends_cleanly(t.chain, &why)) {
            (void)kl_cli_complain(cli, KL_CLI_OK, "warning: %s", why.text);
        }
        if (!kl_archive_is_intact(t.chain, &why)) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);
        }
    }
    if (catalog->foreign_n != 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "warning: %s", catalog->foreign.text);
    }
    if (!kl_archive_is_not_nested(from, catalog, &why)) {
        code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s", why.text);
    }
    if (json_array_size(t.rows) == 0) {
        json_decref(t.rows);
        return kl_cli_complain(
            cli, KL_CLI_NOT_FOUND,
            "%s holds no complete chain; give the destination of kluis archive run", from);
    }
    printed = kl_cli_print(cli, t.rows, KL_CLI_COLUMNS(columns));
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
