/* Declares the commands that copy the contents of another vault service into a vault. */
#ifndef KL_CLI_MIGRATE_COMMANDS_H
#define KL_CLI_MIGRATE_COMMANDS_H

#include "client/cli/cli.h"

int kl_cli_migrate_azure(struct kl_cli *cli);
int kl_cli_migrate_vault(struct kl_cli *cli);

#endif
