/* Implements `kluis template`. bulk/template.c replaces the placeholders. */
#include "client/cli/agent/agent.h"
#include "client/cli/bulk/bulk.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"

#include <string.h>

int kl_cli_template(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const char *path = a->text[KL_OPT_FILE];
    const char *to = a->given[KL_OPT_OUT_FILE] ? a->text[KL_OPT_OUT_FILE] : "-";
    struct kl_cli_items items = {0};
    struct kl_buf out = KL_BUF(SIZE_MAX);
    const char *text = "";
    int code = kl_cli_delay_check(cli);

    code = code == KL_CLI_OK ? kl_cli_may_write(cli, to, a->given[KL_OPT_FORCE]) : code;
    if (code == KL_CLI_OK && a->given[KL_OPT_WATCH_SECRETS]) {
        return strcmp(to, "-") != 0
                   ? kl_cli_template_watch(cli)
                   : kl_cli_complain(
                         cli, KL_CLI_USAGE,
                         "--watch needs a file, not standard output: give --out-file FILE");
    }
    if (code == KL_CLI_OK && a->program != NULL && a->program[0] != NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "a command after -- requires --watch");
    }
    code = code == KL_CLI_OK ? kl_cli_template_read(cli, &path, &text, &items) : code;
    code = code == KL_CLI_OK ? kl_cli_items_read(cli, &items) : code;
    code = code == KL_CLI_OK ? kl_cli_template_walk(cli, path, text, &items, &out) : code;
    code =
        code == KL_CLI_OK ? kl_cli_write(cli, to, out.ptr, out.len, a->given[KL_OPT_FORCE]) : code;
    kl_buf_wipe(&out);
    kl_cli_items_done(&items);
    return code;
}
