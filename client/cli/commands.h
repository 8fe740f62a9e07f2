/* Declares the function of every command, from the rows of commands.def. */
#ifndef KL_CLI_COMMANDS_H
#define KL_CLI_COMMANDS_H

#include "client/cli/cli.h"

#define KL_COMMAND(group, name, function, ...) int function(struct kl_cli *cli);
#include "client/cli/commands.def"
#undef KL_COMMAND

#endif
