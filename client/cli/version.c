/*
 * Implements `kluis version`.
 */
#include "client/cli/cli.h"
#include "client/cli/commands.h"

int kl_cli_version(struct kl_cli *cli)
{
    (void)fprintf(cli->world->out, "kluis %s\n", kluis_version());
    return KL_CLI_OK;
}
