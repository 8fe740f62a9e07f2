/*
 * Chooses and prints the hint that follows the error message of a failed library call. The choice
 * depends on the status, the reason code and the command, never on the text of the message.
 */
#ifndef KL_CLI_HINTS_H
#define KL_CLI_HINTS_H

#include "client/cli/cli.h"
#include "common/reason.h"

#define KL_CLI_PROOF_HINT                                                                          \
    "run kluisd --operator-token SEAL-FILE (or - for shares, or pkcs11 --config FILE), and pass "  \
    "its output with --proof-file"
#define KL_CLI_THROTTLED_HINT                                                                      \
    "logins are throttled after repeated failures; check the credentials, wait up to a minute, "   \
    "and try again"

/* The hint for one status. A list of hints ends with a NULL text. */
struct kl_cli_hint {
    enum kluis_status status;
    const char *text;
};

/* Returns the static template of the hint for a failure, or NULL if there is no hint. `field` is
 * the request field at fault, or "". */
const char *kl_cli_find_hint(const struct kl_cli *cli, enum kluis_status status,
                             enum kl_reason reason, const char *field);

/* Prints a hint to standard error. In the template, %v is the vault, %n the object's name, %g the
 * kind of object, %r the --version option if it was given, and %o a sentence about the setting that
 * overrides the saved login. */
void kl_cli_print_hint(const struct kl_cli *cli, enum kl_reason reason, const char *hint);

#endif
