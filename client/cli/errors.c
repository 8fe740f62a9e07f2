/*
 * Reports a failed library call: prints its message and a hint, and chooses the exit code.
 */
#include "client/cli/hints.h"
#include "client/cli/util/util.h"

#include <string.h>

int kl_cli_exit_of(enum kluis_status status)
{
    switch (status) {
    case KLUIS_OK:
        return KL_CLI_OK;
    case KLUIS_NOT_FOUND:
    case KLUIS_VAULT_NOT_FOUND:
        return KL_CLI_NOT_FOUND;
    case KLUIS_ALREADY_EXISTS:
    case KLUIS_DELETED:
    case KLUIS_VAULT_DELETED:
    case KLUIS_PURGE_PROTECTED:
    case KLUIS_CHANGED:
    case KLUIS_CONDITION_FAILED:
    case KLUIS_QUORUM:
        return KL_CLI_CONFLICT;
    case KLUIS_DISABLED:
    case KLUIS_NOT_ALLOWED:
    case KLUIS_FORBIDDEN:
    case KLUIS_UNAUTHENTICATED:
        return KL_CLI_DENIED;
    case KLUIS_EXHAUSTED:
    case KLUIS_NO_SPACE:
    case KLUIS_UNAVAILABLE:
    case KLUIS_NOT_LEADER:
    case KLUIS_SEALED:
    case KLUIS_TIMEOUT:
    case KLUIS_EXPIRED:
    case KLUIS_CANCELLED:
    case KLUIS_CLOSED:
    case KLUIS_TOO_OLD:
        return KL_CLI_UNAVAILABLE;
    case KLUIS_INVALID_ARGUMENT:
    case KLUIS_TOO_LARGE:
    case KLUIS_FIXED:
    case KLUIS_BLOB_MALFORMED:
    case KLUIS_BLOB_FORMAT:
    case KLUIS_BLOB_TRUNCATED:
    case KLUIS_BLOB_TAMPERED:
    case KLUIS_BLOB_SUBSCRIPTION:
    case KLUIS_BLOB_GEOGRAPHY:
    case KLUIS_BLOB_KIND:
        return KL_CLI_BAD_INPUT;
    case KLUIS_UNIMPLEMENTED:
    case KLUIS_NO_MEMORY:
    case KLUIS_CRYPTO:
    case KLUIS_CORRUPT:
    case KLUIS_IO:
    case KLUIS_PROTOCOL:
    case KLUIS_INTERNAL:
        break;
    }
    return KL_CLI_INTERNAL;
}

struct kl_cli_cause kl_cli_last_cause(void)
{
    struct kl_cli_cause cause = {.outcome_unknown = kluis_last_outcome_unknown()};

    (void)snprintf(cause.reason, sizeof cause.reason, "%s", kluis_last_reason());
    (void)snprintf(cause.field, sizeof cause.field, "%s", kluis_last_field());
    return cause;
}

static const char *message_of(const struct kl_cli *cli, enum kluis_status status)
{
    const char *text = cli->failure != NULL ? cli->failure : kluis_last_error();

    return text[0] == '\0' ? kluis_status_text(status) : text;
}

int kl_cli_login_failed(struct kl_cli *cli, enum kluis_status status)
{
    return status == KLUIS_IO || status == KLUIS_CRYPTO
               ? kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s", message_of(cli, status))
               : kl_cli_failed(cli, status);
}

/* Returns advice if a failure leaves it unknown whether the command's change was made, or NULL. The
 * request may have reached a leader, although no answer came back. */
static const char *unknown_outcome_advice(const struct kl_cli *cli, enum kluis_status status,
                                          const struct kl_cli_cause *cause)
{
    const char *advice = cli->command->outcome_advice;

    if (advice != NULL) {
        return cause->outcome_unknown || status == KLUIS_TIMEOUT ? advice : NULL;
    }
    return cause->outcome_unknown && status == KLUIS_TIMEOUT
               ? "check the current state before you try again with a longer --timeout; run kluis "
                 "health to see which nodes are serving"
               : NULL;
}

int kl_cli_failed(struct kl_cli *cli, enum kluis_status status)
{
    struct kl_cli_cause cause = cli->failure != NULL ? cli->failure_cause : kl_cli_last_cause();
    const enum kl_reason reason = kl_reason_of_reply((enum kl_status)status, cause.reason);
    const char *message = message_of(cli, status);
    const char *unknown = unknown_outcome_advice(cli, status, &cause);
    const char *hint = kl_cli_find_hint(cli, status, reason, cause.field);
    int code = kl_cli_exit_of(status);

    kl_cli_print_prefix(cli);
    (void)fprintf(cli->world->err, "%s: %s\n", kluis_status_name(status), message);
    if (cli->committed) {
        hint = "the change was made, and only the report about it failed; do not repeat it";
        cause.outcome_unknown = false;
    } else if (unknown != NULL) {
        kl_cli_print_prefix(cli);
        (void)fputs("the outcome is unknown: the change may have been made\n", cli->world->err);
        hint = unknown;
        cause.outcome_unknown = true;
        code = KL_CLI_UNAVAILABLE;
    }
    if (hint != NULL) {
        kl_cli_print_hint(cli, reason, hint);
    }
    kl_cli_record_error(cli, code, kluis_status_name(status), &cause, message);
    return code;
}
