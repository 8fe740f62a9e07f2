/* Declares the lookups of principals and their groups. */
#ifndef KL_CLI_ACCESS_H
#define KL_CLI_ACCESS_H

#include "client/cli/cli.h"
#include "proto/methods.h"

#include "rpc.pb-c.h"

/* Sets *id to the id of the group that --group names, valid until the command ends. Returns the exit
 * code. */
int kl_cli_group_id(struct kl_cli *cli, const char **id);

/* Looks up a principal by id, client id or name. The caller frees *out with
 * kl_pb_wipe_free(). */
enum kluis_status kl_cli_principal_get(struct kl_cli *cli, const char *who,
                                       Kluis__V1__PrincipalGetResponse **out);

/* Handles the status *st of the last call, which named a principal with *who. If the cluster did
 * not know that principal and exactly one service has the name, replaces *who with its id and
 * returns true, so that the caller repeats the call. Otherwise leaves *st ready for
 * kl_cli_failed(). */
bool kl_cli_find_service(struct kl_cli *cli, char **who, enum kluis_status *st);
/* Works like kl_cli_rpc() for a request whose field *who may be the name of a service. */
enum kluis_status kl_cli_principal_rpc(struct kl_cli *cli, const struct kl_method *method,
                                       const void *request, char **who, void **out);

#endif
