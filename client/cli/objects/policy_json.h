/* Warns about JSON key files, which the command line passes to the server unchanged. */
#ifndef KL_CLI_OBJECTS_POLICY_JSON_H
#define KL_CLI_OBJECTS_POLICY_JSON_H

#include "client/cli/cli.h"

enum kl_cli_key_file { KL_KEY_FILE_JWK, KL_KEY_FILE_JWKS, KL_KEY_FILE_TRANSFER };

/* Warns about the members of a key file that the server ignores. If one may restrict the key, it
 * refuses a JWK and reports a shortfall for a key set. Returns an exit code. Does nothing if the
 * file is not JSON. */
int kl_cli_warn_ignored(struct kl_cli *cli, enum kl_cli_key_file kind, struct kl_bytes file);

#endif
