/* Declares the lookups of principals and their groups. */
#ifndef KL_CLI_ACCESS_H
#define KL_CLI_ACCESS_H

#include "client/cli/cli.h"

#include "rpc.pb-c.h"

/* Sets *id to the id of the group that --group names, valid until the command ends. Returns the exit
 * code. */
int kl_cli_group_id(struct kl_cli *cli, const char **id);

/* Looks up a principal by id, client id or user name. The caller frees *out with
 * kl_pb_wipe_free(). */
enum kluis_status kl_cli_principal_get(struct kl_cli *cli, const char *who,
                                       Kluis__V1__PrincipalGetResponse **out);

#endif
