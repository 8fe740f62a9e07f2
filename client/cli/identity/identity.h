/*
 * Declares the managed identity endpoint of `kluis exec` and `kluis agent`. It speaks the protocol
 * of Azure App Service on 127.0.0.1, and hands out expiring access tokens of the service principal
 * that the command logged in as.
 */
#ifndef KL_CLI_IDENTITY_H
#define KL_CLI_IDENTITY_H

#include "client/cli/cli.h"

struct kl_cli_identity;

/* Starts the endpoint on a thread of its own, which blocks all signals and uses cli->client. Port 0
 * selects a free port. `saved` is NULL, or an earlier result of kl_cli_identity_file(), whose
 * IDENTITY_HEADER and, if possible, port are then kept. Does not contact the cluster. Prints
 * failures and returns an exit code. */
int kl_cli_identity_start(struct kl_cli *cli, uint16_t port, const char *saved,
                          struct kl_cli_identity **out);
/* Requests a first token, so that wrong credentials or a cluster without HTTPS are reported before
 * a program starts. Prints failures and returns an exit code. */
int kl_cli_identity_check(struct kl_cli *cli, struct kl_cli_identity *identity);
/* Returns a copy of a NULL-terminated environment with IDENTITY_ENDPOINT and IDENTITY_HEADER, and
 * without the variables that make an Azure SDK use another credential. The copy borrows the strings
 * and is freed when the command ends. */
char **kl_cli_identity_environment(struct kl_cli *cli, const struct kl_cli_identity *identity,
                                   char *const *environment);
/* Returns the two variables as NAME=VALUE lines, for a shell or for systemd's EnvironmentFile. The
 * text is a secret, and is valid until kl_cli_identity_stop(). */
const char *kl_cli_identity_file(const struct kl_cli_identity *identity);
/* Stops and frees the endpoint. Call it before cli->client is closed. Accepts NULL. */
void kl_cli_identity_stop(struct kl_cli_identity *identity);

#endif
