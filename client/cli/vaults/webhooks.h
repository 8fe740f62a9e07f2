/* Declares the commands that manage webhooks. */
#ifndef KL_CLI_VAULTS_WEBHOOKS_H
#define KL_CLI_VAULTS_WEBHOOKS_H

#include "client/cli/cli.h"

int kl_cli_webhook_create(struct kl_cli *cli);
int kl_cli_webhook_list(struct kl_cli *cli);
int kl_cli_webhook_delete(struct kl_cli *cli);
int kl_cli_webhook_test(struct kl_cli *cli);

#endif
