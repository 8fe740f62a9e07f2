/* Declares the lookup of a group of principals, for the commands that take --group. */
#ifndef KL_CLI_ACCESS_H
#define KL_CLI_ACCESS_H

#include "client/cli/cli.h"

/* Sets *id to the id of the group that --group names, valid until the command ends. Returns the exit
 * code. */
int kl_cli_group_id(struct kl_cli *cli, const char **id);

#endif
