/*
 * Implements `kluis version`.
 */
#include "client/cli/cli.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"
#include "common/commit.h"

int kl_cli_version(struct kl_cli *cli)
{
    (void)fprintf(cli->world->out, "kluis %s\n", kluis_version());
    /* Scripts read the line above, so the commit is logged separately, and only on request. */
    if (kl_cli_is_verbose(cli)) {
        (void)fflush(cli->world->out);
        (void)fprintf(cli->world->err, "commit %s\n", kl_commit);
    }
    return KL_CLI_OK;
}
